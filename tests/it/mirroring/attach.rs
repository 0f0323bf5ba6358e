//! Tests `rookery mirror attach`, after which a mirror follows its source again without a new copy.
//!
//! It comes after a drill (a trial failover while the source keeps running), a promotion, or a
//! return (`mirror reverse`, which sends the target's new records back to the source). The fence is
//! what stops writes on the source of a promoted topic. The mirror is named `old`.

use super::*;
use crate::harness::{expected, rookery};
use crate::http_security::Client;
use crate::raw_clients::share::{ACCEPT, ShareConsumer, configure_group};
use crate::raw_clients::{Producer, join_consumer_group};
use crate::terminal::on_terminal;

/// Attaches the whole mirror, and waits until it has caught up.
fn attach(target: &Cluster, flags: &str) -> String {
    let printed = run(target, &format!("mirror attach old --yes{flags}"));
    run(target, "mirror status old --wait");
    printed
}

/// The values of the records that the node has saved and removed.
fn saved(cluster: &Cluster) -> String {
    let files = std::fs::read_dir(cluster.data_dir(0).join("saved-tails")).unwrap();
    let export = |file: std::fs::DirEntry| rookery(&["saved-tails", "export", file.path().to_str().unwrap()], "");
    files.map(|file| String::from_utf8(export(file.unwrap()).stdout).unwrap()).collect()
}

fn await_offset(cluster: &Cluster, group: &str, offset: i64) {
    cluster.until(&format!("{group} is at {offset}"), || (committed(cluster, group) == Some(offset)).then_some(()));
}

#[test]
fn a_drill_is_saved_and_removed_and_the_standby_follows_again() {
    let [source, mut target] = pair(&["orders"]);
    let mut unfinished = Producer::init(&source, "unfinished");
    run(&source, "group reset billing orders --to 1 --yes");
    mirror(&source, &target);
    unfinished.produce("orders", "spans the drill");
    await_end(&target, "orders", 4);
    run(&target, "mirror failover old --yes");
    target.rookery(&["produce", "orders"], "drill-1\ndrill-2\n");
    run(&target, "group reset billing orders --to 7 --yes");
    run(&target, "group reset only-here orders --to 7 --yes");
    Producer::init(&target, "drill").produce("orders", "left open");
    unfinished.commit();
    source.produce("orders", 3..6);
    create_topic(&source, "later");

    // The abort marker of the failover, two records, and the open transaction.
    let loss = "topic orders (failed over) loses 4 records";
    assert_contains(&exits(1, &target, "mirror attach old --yes"), &[loss, "--discard"]);
    let refusal = Client::plain(&target, 0).send("POST", "/admin/v1/mirrors/old/attach", "{}");
    assert_eq!(refusal.status, 409);
    let replaced = "group billing, only-here: the source's offsets";
    assert_contains(&run(&target, "mirror attach old --discard --dry-run"), &[loss, replaced, "0 obstacles"]);
    let (code, screen) = on_terminal(&format!("mirror attach old --discard --http {}", target.url(0, "")), Some("n\n"));
    assert_eq!(code, 1, "{screen}");
    assert_contains(&screen, &[loss]);
    assert_contains(&run(&target, "mirror status old"), &["closed"]);

    run(&target, "mirror attach old --discard --yes");
    target.kill(0);
    start(&mut target, &source);
    await_end(&target, "later", 3);
    run(&target, "mirror status old --wait");
    assert_same_batches(&source, &target, "orders");
    assert_eq!(target.consume("orders"), source.consume("orders"));
    let saved = saved(&target);
    assert!(saved.contains("drill-2") && !saved.contains("record-"), "{saved}");
    await_offset(&target, "billing", 1);
    assert_eq!(committed(&target, "only-here"), Some(4));
    assert_eq!(target.produce_once(0, "orders", 0), "POLICY_VIOLATION");
    assert_contains(&run(&target, "mirror attach old"), &["No topic"]);
    run(&target, "mirror verify old");
    run(&target, "mirror promote old");
    assert_eq!(target.produce_once(0, "orders", 0), "NONE");
}

#[test]
fn a_failover_names_the_offsets_of_a_drill_until_the_source_has_replaced_them() {
    const LOSS: &str = "from before an `attach`";
    let [source, target] = pair(&["orders"]);
    run(&source, "group reset billing orders --to 1 --yes");
    mirror(&source, &target);
    let preview = || exits(1, &target, "mirror failover old");
    assert!(!preview().contains(LOSS));
    for _drill in 0..2 {
        run(&target, "mirror failover old --yes");
        run(&target, "group reset billing orders --to 3 --yes");
        // It holds the source's offsets back.
        let mut unfinished = Producer::init(&source, "unfinished");
        unfinished.produce("orders", "open");
        run(&target, "mirror attach old --discard --yes");
        await_topic(&target, "orders", |topic| topic["state"] == "mirroring");
        run(&target, "mirror pause old");
        let printed = preview();
        assert!(printed.contains(LOSS) || committed(&target, "billing") == Some(0), "{printed}");

        unfinished.commit();
        run(&target, "mirror resume old");
        await_offset(&target, "billing", 1);
        target.until("a preview without that loss", || (!preview().contains(LOSS)).then_some(()));
    }
}

#[test]
fn a_returned_topic_attaches_without_discard_and_can_move_and_return_again() {
    let [old, new] = pair(&["orders"]);
    mirror(&old, &new);
    for records in [3..6, 9..12] {
        let end = records.end;
        run(&new, "mirror promote old");
        Producer::init(&new, "aborting").produce("orders", "aborted").abort();
        new.produce("orders", records);
        run(&new, "group reset billing orders --to latest --yes");
        run(&new, "mirror reverse old");
        assert_contains(&exits(1, &new, "mirror attach old --discard"), &["finish the return"]);
        let printed = run(&new, "mirror reverse old --finish");
        assert!(!printed.contains("records differ"), "{printed}");
        assert_eq!(old.consume("orders"), expected(end));
        old.produce("orders", end..end + 3);

        assert_contains(&attach(&new, ""), &["topic orders (returned) replaces 5 records"]);
        assert_same_batches(&old, &new, "orders");
        await_offset(&new, "billing", committed(&old, "billing").unwrap());
    }
    assert!(!saved(&new).contains("record-000002"));
}

#[test]
fn a_promoted_topic_is_rewound_only_on_request_and_then_its_fence_is_lifted() {
    let [source, target] = pair(&["orders", "other"]);
    mirror(&source, &target);
    run(&target, "mirror promote old");
    assert_contains(&exits(1, &target, "mirror attach old orders --yes"), &["loses 0 records", "production", "fence"]);
    assert_eq!([&source, &target].map(|it| it.produce_once(0, "orders", 0)), ["POLICY_VIOLATION", "NONE"]);
    join_consumer_group(&target, "running", "other");
    assert_contains(&exits(1, &target, "mirror attach old --discard"), &["group running: has members here"]);
    exits(3, &target, "mirror attach old missing --discard");

    attach(&target, " orders --discard");
    source.until("the fence is lifted", || (source.produce_once(0, "orders", 0) == "NONE").then_some(()));
    await_end(&target, "orders", 4);
    assert_same_batches(&source, &target, "orders");
    assert_eq!([&source, &target].map(|it| it.produce_once(0, "other", 0)), ["POLICY_VIOLATION", "NONE"]);
}

#[test]
fn a_topic_that_is_another_one_on_the_source_is_refused_and_can_be_copied_whole() {
    let [source, target] = pair(&["deleted", "recreated"]);
    mirror(&source, &target);
    run(&target, "mirror failover old --yes");
    run(&source, "topic delete deleted");
    run(&source, "topic delete recreated");
    create_topic(&source, "recreated");
    let printed = exits(1, &target, "mirror attach old --discard");
    assert_contains(&printed, &["deleted: the source no longer has it", "recreated: the source's topic was recreated"]);
    assert_eq!(target.consume("recreated"), expected(3));
    run(&target, "topic delete deleted");
    run(&target, "topic delete recreated");
    attach(&target, "");
    await_end(&target, "recreated", 3);
    assert_same_batches(&source, &target, "recreated");
}

#[test]
fn a_key_that_the_drill_has_compacted_away_comes_back() {
    let [source, target] = pair(&[]);
    let produce = |cluster: &Cluster, records| cluster.rookery(&["produce", "table", "--key-separator", ":"], records);
    run(&source, "topic create table --partitions 1 --config cleanup.policy=compact --config max.compaction.lag.ms=1");
    produce(&source, "a:kept\n");
    produce(&source, "b:other\n");
    mirror(&source, &target);
    run(&target, "mirror failover old --yes");
    produce(&target, "a:drill\n");
    target.until("compaction", || (target.consume("table") == ["drill", "other"]).then_some(()));
    let printed = attach(&target, " --discard");
    assert!(printed.contains("is compacted") && !printed.contains("log start"), "{printed}");
    assert_eq!(target.consume("table"), ["kept", "other"]);
}

#[test]
fn local_retention_keeps_the_records_that_the_source_has_deleted_during_the_drill() {
    let [source, target] = pair(&["orders"]);
    run(&target, &format!("mirror create old --source {} --local-retention", source.bootstrap()));
    run(&target, "mirror status old --wait");
    run(&target, "mirror failover old --yes");
    target.rookery(&["produce", "orders"], "drill\n");
    source.produce("orders", 3..5);
    source.produce("orders", 5..6);
    assert_eq!(delete_records(&source, "orders", 5), 0);
    assert_contains(&attach(&target, " --discard"), &["the source has deleted 2 offsets"]);
    assert_eq!(target.consume("orders"), [0, 1, 2, 5].map(|number| format!("record-{number:06}")));
}

#[test]
fn an_attach_stops_before_it_removes_the_only_copy_of_an_older_record() {
    let [source, target] = pair(&["orders"]);
    let mut unfinished = Producer::init(&source, "unfinished");
    unfinished.produce("orders", "open");
    run(&target, &format!("mirror create old --source {} --local-retention", source.bootstrap()));
    await_end(&target, "orders", 4);
    run(&target, "mirror failover old --yes");
    unfinished.commit();
    source.produce("orders", 3..4);
    source.until("the marker", || (source.consume("orders").len() == 5).then_some(()));
    assert_eq!(delete_records(&source, "orders", 6), 0);
    run(&target, "mirror attach old --discard --yes");
    assert_contains(&await_stop(&target, "orders"), &["offsets 3 to 3", "`resync`"]);
    assert_eq!(batches(&target, "orders").last().unwrap().next_offset(), 5);
    run(&target, "mirror resync old --yes");
    await_end(&target, "orders", 6);
    assert_eq!(target.consume("orders"), expected(3));
}

#[test]
fn a_returned_topic_needs_discard_once_the_source_has_deleted_its_records() {
    let [old, new] = pair(&["orders"]);
    mirror(&old, &new);
    run(&new, "mirror promote old");
    new.produce("orders", 3..6);
    run(&new, "mirror reverse old --finish");
    run(&new, "mirror attach old --dry-run");
    run(&old, "group delete rookery-mirror-old");
    assert_contains(&exits(1, &new, "mirror attach old --dry-run"), &["--discard"]);
    run(&old, "group reset rookery-mirror-old orders --to 6 --yes");
    run(&new, "mirror attach old --dry-run");
    assert_eq!(delete_records(&old, "orders", 5), 0);
    assert_contains(&exits(1, &new, "mirror attach old"), &["--discard", "the source has deleted 2 offsets"]);
}

#[test]
fn a_queue_delivers_again_what_only_the_drill_has_finished() {
    let [source, target] = pair(&["jobs"]);
    let finish = |cluster: &Cluster, offsets: &[i64]| {
        let mut worker = ShareConsumer::join(cluster, "workers", "member", "jobs");
        assert_eq!(Vec::from_iter(worker.take(offsets.len()).into_iter().map(|(offset, _)| offset)), offsets);
        worker.close(&offsets.iter().map(|offset| (*offset, ACCEPT)).collect::<Vec<_>>());
        worker.heartbeat(cluster, -1);
    };
    configure_group(&source, "workers", &["share.auto.offset.reset=earliest"]);
    finish(&source, &[0, 1, 2]);
    source.produce("jobs", 3..5);
    mirror(&source, &target);
    run(&target, "mirror failover old --yes");
    target.produce("jobs", 5..6);
    finish(&target, &[3, 4, 5]);
    attach(&target, " --discard");
    run(&target, "mirror promote old");
    finish(&target, &[3, 4]);
}

#[test]
fn the_registry_forgets_the_schemas_of_a_drill() {
    let [source, target] = pair(&["orders"]);
    let register = |cluster: &Cluster, subject: &str, schema: &str| {
        let body = serde_json::json!({ "schema": format!("\"{schema}\"") });
        cluster.until("the registry responds", || cluster.get(0, "/subjects"));
        Client::plain(cluster, 0).ok("POST", &format!("/subjects/{subject}/versions"), body);
    };
    register(&source, "before", "int");
    mirror(&source, &target);
    run(&target, "mirror failover old --yes");
    run(&target, "schema adopt --yes");
    register(&target, "drill", "long");
    register(&source, "during", "string");
    assert_contains(
        &exits(1, &target, "mirror attach old _schemas --discard"),
        &["only schemas for records of orders"],
    );
    assert_contains(&attach(&target, " --discard"), &["registry becomes read-only"]);
    let subjects = serde_json::json!(["before", "during"]);
    target.until("the source's subjects", || target.get(0, "/subjects").filter(|found| *found == subjects));
}

#[test]
fn a_topic_is_not_attached_while_the_source_mirrors_it_back() {
    let [old, new] = pair(&["orders"]);
    mirror(&old, &new);
    run(&new, "mirror promote old");
    new.produce("orders", 3..6);
    run(&new, &format!("mirror reverse old orders --to-http {} --yes", old.url(0, "")));
    run(&old, "mirror status old --wait");

    for flag in ["--dry-run", "--yes"] {
        let printed = exits(1, &new, &format!("mirror attach old --discard {flag}"));
        assert_contains(&printed, &["topic orders: the source mirrors it"]);
    }
    assert_eq!(new.consume("orders"), expected(6));
    assert_eq!(new.produce_once(0, "orders", 0), "NONE");

    run(&old, "mirror failover old --yes");
    assert_contains(&run(&new, "mirror attach old --discard --dry-run"), &["0 obstacles"]);
}
