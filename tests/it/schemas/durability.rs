//! An id keeps its schema through restarts, compaction, failover, restore, mirroring and adoption.
//!
//! Adoption (`rookery schema adopt`) makes Rookery's registry the writer of a `_schemas` topic that
//! another registry or a mirror wrote, and a release hands the topic back. Whenever ids may have
//! been assigned that the topic lacks, the registry starts a new id epoch, which skips ahead.

use super::{avro, referencing, refused, register};
use crate::backup::{back_up, restore_args, succeed};
use crate::harness::{Cluster, Role};
use crate::http_security::Client;
use crate::raw_clients::Producer;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

const STATUS: &str = "/admin/v1/schemas";
/// The least number of ids that a new id epoch skips.
const SKIPPED: i64 = 100_000;

fn start(cluster: &mut Cluster, settings: &[&str]) -> Client {
    cluster.launch_with(0, settings);
    cluster.wait_ready(0);
    let client = Client::plain(cluster, 0);
    cluster.until("the registry responds", || cluster.get(0, "/subjects"));
    client
}

fn run(cluster: &Cluster, line: &str, input: &str) -> String {
    String::from_utf8(cluster.rookery(&line.split(' ').collect::<Vec<_>>(), input).stdout).unwrap()
}

/// Registers a schema with the field `name` under the subject `name`.
#[track_caller]
fn add(client: &Client, name: &str) -> i64 {
    register(client, name, "AVRO", &avro(&[name]))
}

#[track_caller]
fn name_of(client: &Client, id: i64) -> Value {
    let response = client.get(&format!("/schemas/ids/{id}"));
    serde_json::from_str::<Value>(response["schema"].as_str().unwrap()).unwrap()["fields"][0]["name"].clone()
}

#[track_caller]
fn assert_read_only(client: &Client, ownership: &str) {
    let message = refused(client, "POST /subjects/refused/versions", json!({ "schema": avro(&["refused"]) }), 42205);
    assert!(message.contains("rookery schema adopt"), "{message}");
    assert_eq!(client.get(STATUS)["ownership"], ownership);
}

/// Writes what an external registry writes for [`add`].
fn add_externally(cluster: &Cluster, schemas: &[(&str, i64)]) {
    let line = |&(name, id): &(&str, i64)| {
        let key = json!({ "keytype": "SCHEMA", "subject": name, "version": 1, "magic": 1 });
        format!("{key}={}\n", json!({ "subject": name, "version": 1, "id": id, "schema": avro(&[name]) }))
    };
    run(
        cluster,
        "produce _schemas --key-separator = --compression gzip",
        &schemas.iter().map(line).collect::<String>(),
    );
}

fn values(cluster: &Cluster) -> String {
    run(cluster, "consume _schemas --from-beginning -e", "")
}

#[test]
fn a_deleted_id_is_not_reused_after_compaction_and_a_crash() {
    let mut cluster = Cluster::planned(&[Role::Both]);
    let client =
        start(&mut cluster, &["--set=log.cleaner.backoff.ms=100", "--set=log.cleaner.max.compaction.lag.ms=100"]);
    assert_eq!(["kept", "erased"].map(|name| add(&client, name)), [1, 2]);
    let stored = r#"\"erased\""#;
    assert!(values(&cluster).contains(stored));
    client.ok("DELETE", "/subjects/erased", "");
    client.ok("DELETE", "/subjects/erased?permanent=true", "");
    cluster.until("compaction removes the schema", || (!values(&cluster).contains(stored)).then_some(()));

    cluster.kill(0);
    let client = start(&mut cluster, &[]);
    assert_eq!(client.get("/subjects?deleted=true"), json!(["kept"]));
    refused(&client, "GET /schemas/ids/2", "", 40403);
    assert_eq!(add(&client, "kept"), 1);
    assert!((1003..SKIPPED).contains(&add(&client, "next")));
}

fn take_snapshot(cluster: &mut Cluster) -> PathBuf {
    let snapshot = cluster.data_dir(0).with_extension("snapshot");
    cluster.pause(0);
    let copied = std::process::Command::new("cp").arg("-a").arg(cluster.data_dir(0)).arg(&snapshot).status();
    assert!(copied.unwrap().success());
    cluster.resume(0);
    snapshot
}

fn start_from(cluster: &mut Cluster, snapshot: &Path) -> Client {
    cluster.kill(0);
    std::fs::remove_dir_all(cluster.data_dir(0)).unwrap();
    std::fs::rename(snapshot, cluster.data_dir(0)).unwrap();
    start(cluster, &[])
}

#[test]
fn a_snapshot_from_before_the_first_registration_reuses_no_id() {
    let mut cluster = Cluster::planned(&[Role::Both]);
    let client = start(&mut cluster, &[]);
    let snapshot = take_snapshot(&mut cluster);
    assert_eq!(add(&client, "lost"), 1);

    let client = start_from(&mut cluster, &snapshot);
    let next = add(&client, "next");
    assert!(next > SKIPPED, "{next}");
    assert_eq!(add(&client, "last"), next + 1);
    refused(&client, "GET /schemas/ids/1", "", 40403);
}

#[test]
fn a_start_from_a_snapshot_reuses_no_id_and_an_import_returns_the_lost_ones() {
    let mut cluster = Cluster::planned(&[Role::Both]);
    let client = start(&mut cluster, &[]);
    add(&client, "kept");
    let snapshot = take_snapshot(&mut cluster);
    let names = ["changed", "repeated", "untouched"];
    let lost = names.map(|name| add(&client, name));
    let second = register(&client, "repeated", "AVRO", &avro(&["repeated", "more?"]));
    for name in names {
        client.ok("POST", &format!("/subjects/uses-{name}/versions"), referencing("Outer", "Order", name));
    }
    let export = run(&cluster, "schema export", "");

    let client = start_from(&mut cluster, &snapshot);
    assert!(add(&client, "repeated") > 1000);
    let current = register(&client, "changed", "AVRO", &avro(&["other"]));
    for expected in ["imported 7 versions", "imported 0 versions"] {
        let output = run(&cluster, "schema import -", &export);
        assert!(output.contains(expected), "{output}");
        assert_eq!(lost.map(|id| name_of(&client, id)), names);
    }
    let latest = |subject: &str| client.get(&format!("/subjects/{subject}/versions/latest"));
    assert_eq!(["changed", "repeated"].map(|name| latest(name)["id"].clone()), [current, second]);
    assert_eq!(names.map(|name| latest(&format!("uses-{name}"))["references"][0]["version"].clone()), [2, 1, 1]);
}

#[test]
fn a_conflict_in_an_import_holds_back_only_the_versions_that_reference_it() {
    let cluster = Cluster::start(1);
    let client = Client::plain(&cluster, 0);
    add(&client, "a");
    let outer = referencing("Outer", "Order", "a");
    let export = json!({ "schemas": [
        { "subject": "a", "version": 1, "id": 1, "schema": avro(&["other"]) },
        { "subject": "b", "version": 1, "id": 2, "schema": outer["schema"], "references": outer["references"] },
        { "subject": "c", "version": 1, "id": 3, "schema": avro(&["c"]) },
    ] });
    let output = cluster.rookery_fallible(&["schema", "import", "-"], &export.to_string());
    assert_eq!(output.status.code(), Some(1));
    assert_eq!(client.get("/subjects"), json!(["a", "c"]));
    assert!(String::from_utf8_lossy(&output.stderr).contains("2 versions refused"), "{output:?}");
}

#[test]
fn requests_outlast_a_hung_and_a_killed_leader() {
    let mut cluster = Cluster::start(3);
    let clients = [0, 1, 2].map(|i| Client::plain(&cluster, i));
    assert_eq!(add(&clients[0], "first"), 1);
    assert_eq!(name_of(&clients[1], 1), "first");
    assert_eq!(register(&clients[2], "first", "AVRO", &avro(&["first", "more?"])), 2);

    cluster.wait_in_sync(0);
    let hung = cluster.leader("_schemas", "0");
    let other = (hung + 1) % 3;
    cluster.pause(hung);
    assert_eq!(name_of(&clients[other], 1), "first");
    assert_eq!(add(&clients[other], "second"), 3);
    cluster.resume(hung);
    assert_ne!(clients[hung].send("GET", "/schemas/ids/3", "").status, 404);

    cluster.wait_in_sync(other);
    let killed = cluster.leader("_schemas", "0");
    let [one, another] = [1, 2].map(|step| &clients[(killed + step) % 3]);
    cluster.kill(killed);
    assert_eq!(one.ok("DELETE", "/subjects/first/versions/latest", ""), 2);
    assert_eq!(another.get("/subjects/first/versions"), json!([1]));
    assert_eq!(add(another, "third"), 4);
    assert_eq!(name_of(one, 4), "third");
}

#[test]
fn a_dedicated_controller_forwards_writes_and_reads_continue_without_it() {
    let mut cluster = Cluster::planned(&[Role::Controller, Role::Broker]);
    cluster.launch_all();
    let [controller, broker] = [0, 1].map(|i| Client::plain(&cluster, i));
    assert_eq!(add(&controller, "first"), 1);
    assert_eq!(name_of(&controller, add(&broker, "second")), "second");
    cluster.kill(0);
    assert_eq!(broker.get("/subjects"), json!(["first", "second"]));
}

#[test]
fn a_known_id_is_served_when_the_claim_changes_without_a_leader() {
    let mut cluster = Cluster::planned(&[Role::Controller, Role::Broker]);
    cluster.launch_all();
    let controller = Client::plain(&cluster, 0);
    assert_eq!(name_of(&controller, add(&controller, "first")), "first");
    cluster.kill(1);
    controller.ok("POST", "/admin/v1/schemas/release", "{}");
    assert_eq!(name_of(&controller, 1), "first");
    assert_eq!(controller.get("/schemas/ids/1?subject=dead-letters-value"), controller.get("/schemas/ids/1"));
}

#[test]
fn an_external_topic_is_written_only_between_adoption_and_release() {
    let mut cluster = Cluster::planned(&[Role::Both]);
    let client = start(&mut cluster, &[]);
    run(&cluster, "topic create _schemas --partitions 1 --config cleanup.policy=compact", "");
    add_externally(&cluster, &[("theirs", 7)]);
    let before = values(&cluster);
    assert!(!cluster.metrics(0).contains("rookery_schema_registry_schemas"));
    assert_eq!(add(&client, "theirs"), 7);
    assert_read_only(&client, "external");
    assert_eq!(values(&cluster), before);
    add_externally(&cluster, &[("later", 8)]);
    assert_eq!(name_of(&client, 8), "later");
    assert!(cluster.metrics(0).contains("rookery_schema_registry_schemas 2\n"));

    cluster.post(0, "/admin/v1/schemas/adopt");
    let ours = add(&client, "ours");
    assert!(ours > SKIPPED, "{ours}");
    assert!(!cluster.rookery_fallible(&["produce", "_schemas", "--key", "k"], "v\n").status.success());

    cluster.post(0, "/admin/v1/schemas/release");
    assert_read_only(&client, "external");
    add_externally(&cluster, &[("last", ours + 1)]);
    assert_eq!([7, ours, ours + 1].map(|id| name_of(&client, id)), ["theirs", "ours", "last"]);
}

#[test]
fn an_oversized_topic_is_an_error_and_its_successor_is_read_without_aborted_records() {
    let mut cluster = Cluster::planned(&[Role::Both]);
    let settings = ["--set=schema.registry.max.bytes=64KiB", "--set=transaction.state.log.num.partitions=1"];
    let client = start(&mut cluster, &settings);
    run(&cluster, "topic create _schemas --partitions 1", "");
    let names: Vec<String> = (0..2000).map(|number| format!("s{number}")).collect();
    add_externally(&cluster, &names.iter().map(String::as_str).zip(1..).collect::<Vec<_>>());
    assert!(refused(&client, "GET /schemas/ids/1", "", 503).contains("schema.registry.max.bytes"));
    assert_eq!(client.send("POST", "/admin/v1/schemas/adopt", "{}").status, 503);

    run(&cluster, "topic delete _schemas --yes", "");
    run(&cluster, "topic create _schemas --partitions 1", "");
    Producer::init(&cluster, "aborting").produce("_schemas", "invalid").abort();
    Producer::init(&cluster, "committing").produce("_schemas", "invalid").commit();
    add_externally(&cluster, &[("valid", 1)]);
    cluster.until("both transactions have ended", || (client.get("/subjects") == json!(["valid"])).then_some(()));
    assert_eq!(client.get(STATUS)["skipped_records"], 1);
}

#[test]
fn a_restored_cluster_does_not_reuse_the_ids_after_its_backup() {
    let [mut cluster, mut drill] = [(); 2].map(|()| Cluster::planned(&[Role::Both]));
    let client = start(&mut cluster, &[]);
    let before_any = back_up(&cluster, 0, "empty");
    assert_eq!(add(&client, "kept"), 1);
    let backup = back_up(&cluster, 0, "backup");
    assert_eq!(add(&client, "lost"), 2);
    let check = |cluster: &mut Cluster, subjects: Value| {
        let client = start(cluster, &[]);
        assert_eq!(client.get("/subjects"), subjects);
        let next = add(&client, "next");
        assert!(next > SKIPPED, "{next}");
        assert_eq!(add(&client, "last"), next + 1);
        refused(&client, "GET /schemas/ids/2", "", 40403);
    };

    let peer = format!("127.0.0.1:{}", drill.nodes[0].peer);
    succeed(&restore_args(&backup, &drill.data_dir(0), &["--new-cluster", "--peer", &peer]));
    check(&mut drill, json!(["kept"]));
    for (backup, subjects) in [(backup, json!(["kept"])), (before_any, json!([]))] {
        cluster.kill(0);
        cluster.wipe(0);
        succeed(&restore_args(&backup, &cluster.data_dir(0), &[]));
        check(&mut cluster, subjects);
    }
}

#[test]
fn a_mirrored_topic_is_served_and_adopted_after_its_promotion() {
    let [mut source, mut target] = [(); 2].map(|()| Cluster::planned(&[Role::Both]));
    let old = start(&mut source, &[]);
    let new = start(&mut target, &[&format!("--set=mirror.sources={}", source.bootstrap())]);
    assert_eq!(add(&old, "first"), 1);
    run(&target, &format!("mirror create old --source {}", source.bootstrap()), "");
    target.until("the schema is copied", || target.get(0, "/schemas/ids/1"));
    assert_eq!(add(&new, "first"), 1);
    assert_read_only(&new, "mirrored");
    assert_eq!(new.send("POST", "/admin/v1/schemas/adopt", "{}").status, 422);

    assert_eq!(add(&old, "second"), 2);
    run(&target, "mirror promote old", "");
    target.post(0, "/admin/v1/schemas/adopt");
    assert_eq!([1, 2].map(|id| name_of(&new, id)), ["first", "second"]);
    assert!(add(&new, "third") > SKIPPED);
}

#[test]
fn every_skip_adds_to_a_pending_one() {
    let cluster = Cluster::start(1);
    let client = Client::plain(&cluster, 0);
    add(&client, "first");
    for action in ["release", "adopt", "skip-ids", "skip-ids"] {
        client.ok("POST", &format!("{STATUS}/{action}"), "{}");
    }
    assert_eq!(add(&client, "next") / SKIPPED, 3);
}

#[test]
fn an_import_leaves_a_gap_for_the_other_ids_of_its_source() {
    let cluster = Cluster::start(1);
    let client = Client::plain(&cluster, 0);
    for (id, name, next) in [(7, "early", 10_008), (8, "late", 10_009)] {
        let version = json!({ "subject": name, "version": 1, "id": id, "schema": avro(&[name]) });
        client.ok("POST", "/admin/v1/schemas/import", json!({ "schemas": [version] }));
        assert_eq!(add(&client, &format!("after_{name}")), next);
    }
    assert_eq!(register(&client, ":.other:s", "AVRO", &avro(&[])), 1);
}
