//! `rookery restore` from the bucket: a whole cluster, a rehearsal and one topic.
//!
//! A restore point is a state of the cluster in the bucket. One cluster owns the bucket and may
//! write to it. A restored cluster takes it over, except in a rehearsal (`--read-only`). The sweep
//! deletes objects that are no longer needed.

use super::*;
use crate::backup::{back_up, restore_args, succeed};
use crate::harness::{BINARY, rookery};
use crate::quorum_recover::{recover, replace_with_copy};
use crate::raw_clients::Producer;
use rookery_api::rfc3339;
use rookery_remote::point::{self, PointKeys};
use serde_json::{Value, json};
use std::process::Command;

const WRONG_KEY: &str = "--set remote.storage.restore.key=another-key-0123456789abcdef01234567";

/// Checks the exit code. Returns standard output on success, and otherwise standard error.
#[track_caller]
fn restore(bucket: &TestBucket, flags: &str, code: i32) -> String {
    let line = format!("restore --from {} --config {} --yes {flags}", bucket.url, bucket.config());
    let output = rookery(&line.split_whitespace().collect::<Vec<_>>(), "");
    assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
    String::from_utf8(if code == 0 { output.stdout } else { output.stderr }).unwrap()
}

fn node_flags(cluster: &Cluster, i: usize) -> String {
    let data_dir = cluster.data_dir(i);
    format!("--data-dir {} --node-id {} --peer 127.0.0.1:{}", data_dir.display(), i + 1, cluster.nodes[i].peer)
}

/// Restores the last node, so that the one that would form a new cluster starts empty.
pub(super) fn restored(bucket: &TestBucket, nodes: usize, flags: &str) -> Cluster {
    let mut cluster = Cluster::planned(&vec![Role::Both; nodes]);
    restore(bucket, &format!("{} {flags}", node_flags(&cluster, nodes - 1)), 0);
    (0..nodes).for_each(|i| bucket.launch(&mut cluster, i));
    (0..nodes).for_each(|i| cluster.wait_ready(i));
    cluster.until("all partitions have leaders", || (cluster.view(0)?["partitions"]["offline"] == 0).then_some(()));
    cluster
}

fn json_of(cluster: &Cluster, line: &str) -> Value {
    let arguments: Vec<_> = line.split(' ').chain(["--output", "json"]).collect();
    serde_json::from_slice(&cluster.rookery(&arguments, "").stdout).unwrap()
}

/// `orders` has 10 records at the returned time, and 20 at the newest restore point.
fn with_orders(bucket: &TestBucket, nodes: usize) -> (Cluster, String) {
    let cluster = bucket.start(nodes);
    create_tiered(&cluster, "orders");
    cluster.produce("orders", 0..10);
    let time = rfc3339(json_of(&cluster, "tiering flush")["time_ms"].as_i64().unwrap());
    cluster.produce("orders", 10..20);
    run(&cluster, "group reset billing orders --to 7 --yes");
    flush(&cluster);
    (cluster, time)
}

fn assert_billing_resumes(cluster: &Cluster) {
    assert_contains(&run(cluster, "consume orders --group billing --max-messages 1"), &["record-000007"]);
}

fn contents(dir: &Path) -> Vec<(Vec<u8>, PathBuf)> {
    files(dir).into_iter().map(|file| (fs::read(&file).unwrap(), file)).collect()
}

#[test]
fn a_lost_cluster_returns_with_its_records_metadata_and_groups() {
    // With ACLs, a peer port without a secret is a health finding.
    let secret = tempfile::NamedTempFile::new().unwrap();
    fs::write(&secret, "b25seS1mb3ItdGVzdHMtZmVkY2JhOTg3NjU0MzIxMFo=").unwrap();
    let secret_setting = format!("cluster.secret.file={}", secret.path().display());
    let bucket = TestBucket::new(&[&secret_setting, "authorizer.class.name=standard", "super.users=User:ANONYMOUS"]);
    let (original, _) = with_orders(&bucket, 3);
    create_tiered(&original, "jobs");
    for line in [
        "topic create prices --partitions 1 --config remote.storage.enable=true --config cleanup.policy=compact",
        "topic create single --partitions 3 --replication-factor 1 --config remote.storage.enable=true",
        "topic create plain --config remote.storage.enable=false --config max.message.bytes=123456",
        "user create alice --generate",
        "acl allow alice write --topic orders",
        "queue create jobs",
        "queue send jobs finished",
    ] {
        run(&original, line);
    }
    await_text(&original, "queue receive jobs --accept", "finished");
    run(&original, "queue send jobs waiting");
    original.rookery(&["produce", "prices", "--key-separator", "="], "book=1\nlamp=2\n");
    original.rookery(&["schema", "register", "orders-value", "-", "--type", "avro"], r#""long""#);
    original.produce("single", 0..5);
    original.produce("plain", 0..5);
    flush(&original);
    let old_id = original.view(0).unwrap()["cluster_id"].take();
    drop(original);

    let cluster = restored(&bucket, 3, "");
    assert_ne!(cluster.view(0).unwrap()["cluster_id"], old_id);
    for (topic, count) in [("orders", 20), ("single", 5), ("plain", 0)] {
        assert_eq!(cluster.consume(topic), expected(count), "{topic}");
    }
    assert_eq!(cluster.consume("prices"), ["1", "2"]);
    for (line, part) in [
        ("config get topic plain", "123456"),
        ("user list", "alice"),
        ("acl list", "alice"),
        ("schema get orders-value", "long"),
    ] {
        await_text(&cluster, line, part);
    }
    assert_billing_resumes(&cluster);
    assert_eq!(json_of(&cluster, "queue receive jobs --wait 1m --accept")[0]["offset"], 1);

    for i in 0..2 {
        cluster.until("the node is a voter", || cluster.add_voter(i, 2).status.success().then_some(()));
    }
    run(&cluster, "quorum recover --finish --yes");
    // Its replication factor is a health finding.
    run(&cluster, "topic delete single");
    flush(&cluster);
    cluster.until("the cluster is healthy", || attempt(&cluster, "health --cluster").status.success().then_some(()));
}

#[test]
fn a_point_is_complete_while_schemas_change_faster_than_they_are_uploaded() {
    let bucket = TestBucket::new(&[]);
    let original = bucket.start(1);
    original.rookery(&["schema", "register", "first", "-", "--type", "avro"], r#""long""#);
    let keys = PointKeys::new(&["only-for-tests-0123456789abcdef0123".into()]);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let later_schemas = || {
        let name = json_of(&original, "tiering flush")["name"].as_str().unwrap().parse().unwrap();
        runtime.block_on(async { point::read_as_written(&bucket.open(), &keys, &name).await }).unwrap().later_schemas
    };
    let later = std::thread::scope(|scope| {
        let flushing = scope.spawn(|| original.until("a point needs later schemas", later_schemas));
        let agent = original.agent();
        for number in (0..).take_while(|_| !flushing.is_finished()) {
            let url = original.url(0, &format!("/subjects/s{number}/versions"));
            agent.post(url).send_json(json!({ "schema": r#""long""# })).unwrap();
        }
        flushing.join().unwrap()
    });
    let records = |cluster: &Cluster| {
        run(cluster, &format!("consume _schemas --from-beginning --exit-at-end --max-messages {}", later.end))
    };
    let expected = records(&original);
    drop(original);
    assert_eq!(records(&restored(&bucket, 1, "")), expected);
}

#[test]
fn transactions_keep_their_outcomes_and_producers_continue() {
    let bucket = TestBucket::new(&[]);
    let original = bucket.start(1);
    create_tiered(&original, "payments");
    Producer::init(&original, "a").produce("payments", "aborted").abort();
    Producer::init(&original, "b").produce("payments", "committed").commit();
    await_text(&original, "consume payments --from-beginning --exit-at-end", "committed");
    flush(&original);
    drop(original);

    let cluster = restored(&bucket, 1, "");
    assert_eq!(cluster.consume("payments"), ["committed"]);
    Producer::init(&cluster, "b").produce("payments", "later").commit();
    await_text(&cluster, "consume payments --from-beginning --exit-at-end", "committed\nlater");
}

#[test]
fn the_records_after_a_restored_point_leave_the_bucket_and_the_rest_is_counted() {
    let bucket = TestBucket::new(&[]);
    let (original, _) = with_orders(&bucket, 1);
    create_tiered(&original, "empty");
    let time = rfc3339(json_of(&original, "tiering flush")["time_ms"].as_i64().unwrap());
    create_tiered(&original, "later");
    for topic in ["orders", "empty", "later"] {
        original.rookery(&["produce", topic], "unwanted\n");
    }
    flush(&original);
    drop(original);
    // As if the lost cluster had run for much longer, and had added partitions.
    let name = "00000000000009000000-0000000000000001.segment";
    for topic in fs::read_dir(bucket.path().join("topics")).unwrap() {
        let topic = topic.unwrap().path();
        for folder in [topic.join("0"), topic.join("1")] {
            fs::create_dir_all(&folder).unwrap();
            fs::write(folder.join(name), "unwanted".repeat(100_000)).unwrap();
        }
    }

    bucket.configure(&[SHORT_INTERVAL, "remote.storage.restore.retention.ms=1000"]);
    let cluster = restored(&bucket, 1, &format!("--at {time}"));
    // The sweep deletes no key that it does not know.
    fs::write(bucket.path().join("points/notes"), vec![0; 500_000]).unwrap();
    cluster.until("the recovery ends", || {
        attempt(&cluster, "quorum recover --finish --yes").status.success().then_some(())
    });
    let is_unwanted = |path: &PathBuf| fs::read(path).is_ok_and(|it| memchr::memmem::find(&it, b"unwanted").is_some());
    cluster.until("the sweep", || (!files(&bucket.path()).iter().any(is_unwanted)).then_some(()));
    cluster
        .until("the size", || status(&cluster, "")?.sweep?.stored_bytes.filter(|it| (500_000..800_000).contains(it)));
    assert_eq!(cluster.consume("orders"), expected(20));
    cluster.produce("empty", 0..1);
    offload(&cluster, "empty");
    assert_eq!(cluster.consume("empty"), expected(1));
}

#[test]
fn a_restore_to_an_earlier_time_stops_the_uploads_of_the_original() {
    let bucket = TestBucket::new(&[]);
    let (original, time) = with_orders(&bucket, 1);
    assert_contains(&run(&original, "tiering points"), &[&time]);
    // A restore whose node never starts can be repeated.
    let abandoned = Cluster::planned(&[Role::Both]);
    restore(&bucket, &node_flags(&abandoned, 0), 0);
    await_node(&original, 0, "the takeover", |node| node.access.state == BucketState::Foreign);
    let before = contents(&bucket.path());
    original.produce("orders", 100..110);
    assert!(!attempt(&original, "tiering flush").status.success());
    assert_contains(&run(&original, "tiering status"), &["foreign", "taken it over"]);
    assert!(contents(&bucket.path()) == before);

    let cluster = restored(&bucket, 1, &format!("--at {time}"));
    cluster.produce("orders", 10..12);
    assert_eq!(cluster.consume("orders"), expected(12));
    cluster.until("a restore point", || attempt(&cluster, "tiering flush").status.success().then_some(()));
    assert_eq!(restored(&bucket, 1, "--read-only").consume("orders"), expected(12));
}

#[test]
fn a_rehearsal_on_one_node_leaves_the_bucket_unchanged_until_it_takes_over() {
    let bucket = TestBucket::new(&[]);
    drop(with_orders(&bucket, 3));
    let before = contents(&bucket.path());
    bucket.configure(&[SHORT_INTERVAL]);
    let cluster = restored(&bucket, 1, "--read-only --brokers 1");
    await_node(&cluster, 0, "read access", |node| node.access.state == BucketState::ReadOnly);
    run(&cluster, "quorum recover --finish --yes");
    cluster.produce("orders", 20..30);
    assert_eq!(cluster.consume("orders"), expected(30));
    assert_billing_resumes(&cluster);
    assert!(!attempt(&cluster, "tiering flush").status.success());
    assert!(contents(&bucket.path()) == before);

    run(&cluster, "tiering take-over --yes");
    await_text(&cluster, "why tiering", "rehearsal → claimed");
    await_partition(&cluster, "orders", "an upload", |partition| partition.remote_end == Some(30));
}

#[test]
fn a_deleted_topic_returns_under_its_own_or_another_name() {
    let bucket = TestBucket::new(&[]);
    let (cluster, time) = with_orders(&bucket, 1);
    assert_contains(&exits(1, &cluster, "restore --topic orders"), &["exists"]);
    exits(3, &cluster, "restore --topic typo");
    run(&cluster, "topic delete orders");
    flush(&cluster);
    assert_eq!(json_of(&cluster, "restore --topic orders --dry-run")["partitions"][0]["end"], 20);
    run(&cluster, &format!("restore --topic orders --as earlier --at {time}"));
    run(&cluster, "restore --topic orders");
    assert_eq!([cluster.consume("earlier"), cluster.consume("orders")], [expected(10), expected(20)]);
}

#[test]
fn dry_runs_and_refusals_change_neither_the_bucket_nor_the_directory() {
    let bucket = TestBucket::new(&[]);
    assert_contains(&restore(&bucket, "--dry-run", 3), &["no cluster has used"]);
    let (mut original, _) = with_orders(&bucket, 1);
    let doctor = format!("doctor --config {} --data-dir {}", bucket.config(), bucket.dir.path().display());
    await_text(&original, &doctor, "decrypts the restore point");
    assert_contains(&exits(1, &original, &format!("{doctor} {WRONG_KEY}")), &["is writable", "another key"]);
    original.kill(0);
    let plan: Value = serde_json::from_str(&restore(&bucket, "--dry-run --output json", 0)).unwrap();
    assert_eq!(json!([plan["topics"][0]["partitions"][0]["end"], plan["group_offsets"]]), json!([20, 1]));

    let manifests =
        files(&bucket.path()).into_iter().filter(|file| file.extension().is_some_and(|it| it == "manifest"));
    manifests.for_each(|file| fs::remove_file(file).unwrap());
    let before = contents(&bucket.path());
    let cluster = Cluster::planned(&[Role::Both]);
    let node = node_flags(&cluster, 0);
    for (flags, code, part) in [
        (format!("{node} {WRONG_KEY}"), 1, "another key"),
        (format!("{node} --at 1000h"), 3, "the oldest is"),
        (format!("{node} --cluster-id q1Sh-9_ISia_zwGINzRvyQ"), 1, "is of cluster"),
        (node_flags(&original, 0), 1, "already holds a node's data"),
        (format!("{node} --set controller.quorum.voters=2@127.0.0.1:{}", original.nodes[0].peer), 2, "must list"),
        ("--node-id 1".to_owned(), 2, "--data-dir"),
        (node, 1, "orders-0: object"),
        ("--dry-run".to_owned(), 1, "1 partition cannot be read"),
        ("--dry-run --allow-damage".to_owned(), 0, "is missing"),
    ] {
        assert_contains(&restore(&bucket, &flags, code), &[part]);
        assert!(contents(&bucket.path()) == before && files(&cluster.data_dir(0)).is_empty(), "{flags}");
    }

    let data_dir = format!("log.dirs={}", cluster.data_dir(0).display());
    bucket.configure(&["node.id=1", &data_dir, &format!("controller.quorum.voters={}", cluster.voters())]);
    assert_contains(&restore(&bucket, "--allow-damage", 0), &[&cluster.voters(), "quorum recover --finish"]);
}

#[test]
fn health_compares_the_restore_keys_of_the_controllers() {
    let bucket = TestBucket::new(&[]);
    let mut cluster = bucket.start(2);
    assert!(!run(&cluster, "why tiering").contains("restore keys"));
    cluster.kill(1);
    cluster.launch_with(1, &["--config", &bucket.config(), "--set", WRONG_KEY.trim_start_matches("--set ")]);
    await_text(&cluster, "why tiering", "different restore keys");
}

#[test]
fn a_takeover_or_a_restore_replaces_a_damaged_owner_object() {
    let bucket = TestBucket::new(&[SHORT_INTERVAL]);
    let damage = || fs::write(files(&bucket.path().join("owner")).pop().unwrap(), "").unwrap();
    let (original, _) = with_orders(&bucket, 1);
    damage();
    await_text(&original, "why tiering", "`rookery tiering take-over` replaces it");
    run(&original, "tiering take-over --yes");
    flush(&original);
    drop(original);

    damage();
    let cluster = restored(&bucket, 1, "");
    await_node(&cluster, 0, "write access", |node| node.access.state == BucketState::Writable);
    assert_eq!(cluster.consume("orders"), expected(20));
}

/// Flushes, and returns the one new file with this extension.
fn flushed_file(bucket: &TestBucket, cluster: &Cluster, extension: &str) -> PathBuf {
    let before = files(&bucket.path());
    flush(cluster);
    let is_new = |file: &PathBuf| file.extension().is_some_and(|it| it == extension) && !before.contains(file);
    files(&bucket.path()).into_iter().find(is_new).unwrap()
}

#[test]
fn a_dry_run_names_lost_objects_and_a_restore_that_allows_them_serves_the_rest() {
    let bucket = TestBucket::new(&[]);
    let original = bucket.start(1);
    let mut topics = Vec::new();
    let mut lost = Vec::new();
    for policy in ["delete", "compact"] {
        for (extension, offset) in [("segment", 0), ("segment", 1), ("segment", 2), ("manifest", 2)] {
            let topic = format!("{policy}-{extension}-{offset}");
            let configs = format!("--config remote.storage.enable=true --config cleanup.policy={policy}");
            run(&original, &format!("topic create {topic} --partitions 1 {configs}"));
            for value in 0..3 {
                original.rookery(&["produce", &topic, "--key-separator", "="], &format!("{value}={value}\n"));
                let file = flushed_file(&bucket, &original, extension);
                lost.extend((value == offset).then_some(file));
            }
            topics.push((topic, offset));
        }
    }
    lost.iter().for_each(|file| fs::remove_file(file).unwrap());
    let refusal = exits(1, &original, "restore --topic delete-segment-0 --as copy --dry-run");
    assert_contains(&refusal, &[lost[0].file_name().unwrap().to_str().unwrap()]);
    drop(original);
    assert_contains(&restore(&bucket, "--dry-run", 1), &["8 partitions cannot be read"]);
    assert_contains(&restore(&bucket, "--dry-run --allow-damage", 0), &["offsets 1 to 1 are lost"]);

    let cluster = restored(&bucket, 1, "--allow-damage");
    for (topic, offset) in topics {
        let mut left: Vec<_> = (0..3).filter(|value| *value != offset).map(|value| value.to_string()).collect();
        assert_eq!(cluster.consume(&topic), left, "{topic}");
        cluster.rookery(&["produce", &topic, "--key-separator", "="], "3=3\n");
        left.push("3".to_owned());
        assert_eq!(cluster.consume(&topic), left, "{topic}");
    }
    cluster.until("a restore point", || attempt(&cluster, "tiering flush").status.success().then_some(()));
    let plan: Value = serde_json::from_str(&restore(&bucket, "--dry-run --output json", 0)).unwrap();
    assert!(plan["topics"].as_array().unwrap().iter().all(|topic| topic["partitions"][0]["end"] == 4), "{plan}");
}

#[test]
fn transactions_keep_their_outcomes_although_their_markers_are_lost() {
    let bucket = TestBucket::new(&["remote.storage.segment.bytes=1024"]);
    let original = bucket.start(1);
    run(&original, "topic create t --partitions 1 --config remote.storage.enable=false");
    // Each record fills a segment, so each marker has its own.
    let values = ["a", "b", "c", "d"].map(|letter| letter.repeat(1024));
    let mut producer = Producer::init(&original, "p");
    for pair in values.chunks(2) {
        producer.produce("t", &pair[0]).abort();
        producer.produce("t", &pair[1]).commit();
    }
    await_text(&original, "consume t --from-beginning --exit-at-end", &values[3]);
    // A compacted log is downloaded, and derives the outcomes from the markers alone.
    let compacted = "cleanup.policy=compact min.compaction.lag.ms=3600000";
    run(&original, &format!("config set topic t {compacted} --yes"));
    run(&original, "config set topic t remote.storage.enable=true");
    flush(&original);
    drop(original);
    let mut markers = contents(&bucket.path());
    markers.retain(|(content, file)| content.len() < 1024 && file.extension().is_some_and(|it| it == "segment"));
    assert_eq!(markers.len(), 4);
    markers.iter().for_each(|(_, file)| fs::remove_file(file).unwrap());

    assert_eq!(restored(&bucket, 1, "--allow-damage").consume("t"), [values[1].as_str(), values[3].as_str()]);
}

#[test]
fn an_offline_restore_ignores_the_variables_of_clients() {
    let bucket = TestBucket::new(&[]);
    for name in ["ROOKERY_HTTP", "ROOKERY_BOOTSTRAP", "ROOKERY_COMMAND_CONFIG"] {
        let arguments = ["restore", "--dry-run", "--from", &bucket.url, "--config", &bucket.config()];
        let output = Command::new(BINARY).args(arguments).env(name, "x://").output().unwrap();
        assert_contains(&String::from_utf8_lossy(&output.stderr), &["no cluster has used"]);
    }
}

#[test]
fn a_restored_cluster_keeps_expired_records_until_the_operator_accepts_their_loss() {
    let bucket = TestBucket::new(&[SHORT_INTERVAL]);
    drop(with_orders(&bucket, 1));
    let cluster = restored(&bucket, 1, "");
    run(&cluster, "config set topic orders retention.ms=1 --yes");
    assert_contains(&exits(1, &cluster, "quorum recover --finish"), &["past retention.ms", "--yes"]);
    assert_eq!(cluster.consume("orders"), expected(20));
    run(&cluster, "quorum recover --finish --yes");
    await_partition(&cluster, "orders", "retention", |p| p.log_start == 20);
}

#[test]
fn only_a_topic_that_is_restored_under_its_own_name_keeps_its_retention() {
    let bucket = TestBucket::new(&[]);
    let (cluster, _) = with_orders(&bucket, 1);
    run(&cluster, "config set topic orders retention.ms=987654321 --yes");
    flush(&cluster);
    run(&cluster, "topic delete orders");
    for name in ["orders", "copy"] {
        run(&cluster, &format!("restore --topic orders --as {name}"));
        let configs = json_of(&cluster, &format!("config get topic {name}")).to_string();
        assert_eq!(configs.contains("987654321"), name == "orders");
    }
}

#[test]
fn a_copy_gets_the_longest_retention_that_the_topic_rules_allow_or_is_refused() {
    let bucket = TestBucket::new(&[]);
    let (cluster, _) = with_orders(&bucket, 1);
    run(&cluster, "config set topic orders retention.ms=987654321 --yes");
    flush(&cluster);
    run(&cluster, "config set broker all topic.rules.max.retention.ms=1d");
    let refusal = exits(1, &cluster, "restore --topic orders --as copy --dry-run");
    assert_contains(&refusal, &["topic.rules.max.retention.ms"]);
    run(&cluster, "config set broker all topic.rules.max.retention.ms=30d");
    run(&cluster, "restore --topic orders --as copy");
    assert_contains(&json_of(&cluster, "config get topic copy").to_string(), &["2592000000"]);
    assert_eq!(cluster.consume("copy"), expected(20));
}

#[test]
fn a_quorum_recovery_from_before_a_topic_was_tiered_keeps_its_history() {
    for is_adopted in [true, false] {
        let bucket = TestBucket::new(&[]);
        let mut cluster = bucket.start_planned(Cluster::planned(&[Role::Controller, Role::Broker]));
        let create = "topic create t --partitions 1 --config remote.storage.enable=false";
        if !is_adopted {
            run(&cluster, create);
        }
        cluster.kill(0);
        let backup = cluster.data_dir(0).with_extension("backup");
        replace_with_copy(&cluster.data_dir(0), &backup);
        bucket.launch(&mut cluster, 0);
        await_node(&cluster, 0, "write access", |node| node.access.state == BucketState::Writable);
        if is_adopted {
            run(&cluster, create);
        }
        run(&cluster, "config set topic t remote.storage.enable=true local.retention.ms=1");
        cluster.produce("t", 0..10);
        offload(&cluster, "t");
        cluster.terminate(1);
        cluster.kill(0);
        replace_with_copy(&backup, &cluster.data_dir(0));
        recover(&cluster.data_dir(0), &[]).unwrap();

        let cluster = bucket.start_planned(cluster);
        if is_adopted {
            let status = json_of(&cluster, "quorum recover --finish --dry-run");
            let id = status["unknown_logs"][0]["topic_id"].as_str().unwrap();
            run(&cluster, &format!("quorum recover --adopt={id}=t"));
        }
        cluster.until("a leader", || (cluster.view(1)?["partitions"]["offline"] == 0).then_some(()));
        run(&cluster, "quorum recover --finish --yes");
        assert_eq!(cluster.consume("t"), expected(10));
    }
}

#[test]
fn a_restored_backup_reports_the_newer_restore_points_and_can_copy_from_them() {
    let bucket = TestBucket::new(&[]);
    let (mut cluster, _) = with_orders(&bucket, 1);
    let backup = back_up(&cluster, 0, "backup");
    cluster.produce("orders", 20..30);
    let time = rfc3339(json_of(&cluster, "tiering flush")["time_ms"].as_i64().unwrap());
    assert!(!run(&cluster, "why tiering").contains("newer than"));
    cluster.terminate(0);
    cluster.wipe(0);
    succeed(&restore_args(&backup, &cluster.data_dir(0), &[]));

    let mut cluster = bucket.start_planned(cluster);
    await_text(&cluster, "why tiering", &format!("--at {time}"));
    flush(&cluster);
    // The next controller finds them too, although its own point is the newest.
    cluster.terminate(0);
    let cluster = bucket.start_planned(cluster);
    await_text(&cluster, "tiering status", "newer than");
    run(&cluster, &format!("restore --topic orders --as later --at {time}"));
    assert_eq!([cluster.consume("orders"), cluster.consume("later")], [expected(20), expected(30)]);
}

#[test]
fn groups_wait_for_a_point_that_is_damaged_during_the_restore() {
    let bucket = TestBucket::new(&[]);
    drop(with_orders(&bucket, 1));
    let cluster = Cluster::planned(&[Role::Both]);
    restore(&bucket, &node_flags(&cluster, 0), 0);
    let (saved, point) = contents(&bucket.path().join("points")).pop().unwrap();
    fs::write(&point, "damaged").unwrap();

    // An earlier point lacks new groups and rewinds, so its offsets could make consumers skip.
    let cluster = bucket.start_planned(cluster);
    await_text(&cluster, "why tiering", "is damaged");
    assert_contains(&run(&cluster, "why tiering"), &["put it back or restore again"]);
    fs::write(&point, saved).unwrap();
    cluster.until("the groups are loaded", || attempt(&cluster, "tiering flush").status.success().then_some(()));
    assert_billing_resumes(&cluster);
}

#[test]
fn a_compacted_topic_that_lacks_a_segment_waits_until_it_returns_or_the_loss_is_accepted() {
    let bucket = TestBucket::new(&[]);
    let original = bucket.start(1);
    let configs = "--config remote.storage.enable=true --config cleanup.policy=compact";
    let mut lost = Vec::new();
    for topic in ["repaired", "accepted"] {
        run(&original, &format!("topic create {topic} --partitions 1 {configs}"));
        for value in 0..3 {
            let before = files(&bucket.path());
            original.rookery(&["produce", topic, "--key-separator", "="], &format!("key{value}={value}\n"));
            flush(&original);
            let is_new_segment =
                |file: &PathBuf| file.extension().is_some_and(|it| it == "segment") && !before.contains(file);
            lost.extend(files(&bucket.path()).into_iter().filter(|file| value == 1 && is_new_segment(file)));
        }
    }
    drop(original);
    let saved = fs::read(&lost[0]).unwrap();
    let cluster = Cluster::planned(&[Role::Both]);
    restore(&bucket, &node_flags(&cluster, 0), 0);
    lost.iter().for_each(|file| fs::remove_file(file).unwrap());

    let cluster = bucket.start_planned(cluster);
    await_node(&cluster, 0, "both downloads fail", |node| node.rebuilding.count == 2 && node.damaged.count == 2);
    fs::write(&lost[0], saved).unwrap();
    await_node(&cluster, 0, "one download ends", |node| node.rebuilding.count == 1);
    assert_eq!(cluster.consume("repaired"), ["0", "1", "2"]);

    let switch_off = "remote.storage.enable=false remote.log.delete.on.disable=true local.retention.bytes=0";
    assert_contains(&run(&cluster, "why tiering"), &[switch_off]);
    run(&cluster, &format!("config set topic accepted {switch_off} --yes"));
    await_node(&cluster, 0, "the other leader serves", |node| node.rebuilding.count == 0);
    cluster.rookery(&["produce", "accepted", "--key-separator", "="], "key9=9\n");
    assert_eq!(cluster.consume("accepted"), ["0", "9"]);
}
