//! `rookery group pause|resume|skip|reset` on a running group. `tests/clients` has real clients.
//!
//! A reset or skip first takes the partitions from the group's members, and removes a member that
//! does not release them. Then a guard refuses late commits that would undo the change, until the
//! new owner has read the new offset.

use crate::harness::{Cluster, Role, call};
use crate::raw_clients::{Producer, join_consumer_group};
use rookery_protocol::ErrorCode;
use rookery_protocol::messages::OffsetCommitRequest;
use rookery_protocol::messages::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

/// A `rookery consume` of the topic `t` in the group `g`.
struct Member {
    process: Child,
    printed: PathBuf,
}

impl Member {
    fn start(cluster: &Cluster) -> Self {
        let printed = cluster.log(0).with_file_name("member.txt");
        let config = printed.with_extension("properties");
        fs::write(&config, "heartbeat.interval.ms=200\n").unwrap();
        let process = Command::new(&cluster.binary)
            .args(["consume", "t", "--group", "g", "--from-beginning", "--format", "%o\\n"])
            .args(["--bootstrap", &cluster.bootstrap(), "--command-config", config.to_str().unwrap()])
            .stdin(Stdio::null())
            .stdout(File::create(&printed).unwrap())
            .spawn()
            .unwrap();
        Self { process, printed }
    }

    /// Waits until it has printed exactly these offsets.
    fn has_read(&self, cluster: &Cluster, offsets: &[i64]) {
        let read = || -> Vec<i64> {
            fs::read_to_string(&self.printed).unwrap().lines().filter_map(|line| line.parse().ok()).collect()
        };
        cluster.until("the member has read its records", || (read().len() >= offsets.len()).then_some(()));
        assert_eq!(read(), offsets);
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The exit code, the JSON output if there is any, and the messages of a command.
fn run(cluster: &Cluster, line: &str) -> (i32, Value, String) {
    let output = cluster.rookery_fallible(&Vec::from_iter(line.split(' ').chain(["--output", "json"])), "");
    let result = serde_json::from_slice(&output.stdout).unwrap_or_default();
    (output.status.code().unwrap(), result, String::from_utf8_lossy(&output.stderr).into_owned())
}

/// Runs a command that must succeed and report the only member with this progress.
#[track_caller]
fn run_expecting_progress(cluster: &Cluster, line: &str, progress: &str) -> Value {
    let (code, result, messages) = run(cluster, line);
    assert_eq!((code, &result["members"][0]["progress"]), (0, &json!(progress)), "{line}: {result} {messages}");
    result
}

/// The committed offset of the group `g` in its first partition.
fn offset(cluster: &Cluster) -> Value {
    cluster.until("the group is described", || cluster.get(0, "/admin/v1/groups/g"))["partitions"][0]["offset"].clone()
}

fn one_node() -> Cluster {
    let mut cluster = Cluster::planned(&[Role::Both]);
    cluster.launch_all();
    cluster.rookery(&["topic", "create", "t", "--partitions", "1"], "");
    cluster
}

#[test]
fn a_running_group_is_rewound_and_its_pause_survives_a_failover() {
    let mut cluster = Cluster::start(3);
    cluster.rookery(&["topic", "create", "t", "--partitions", "1", "--replication-factor", "3"], "");
    cluster.produce("t", 0..3);
    let member = Member::start(&cluster);
    member.has_read(&cluster, &[0, 1, 2]);
    let reset = run_expecting_progress(&cluster, "group reset g t --to 1", "moved");
    assert_eq!(reset["partitions"], json!([{ "partition": 0, "offset": 1, "old_offset": 3 }]));
    member.has_read(&cluster, &[0, 1, 2, 1, 2]);

    assert_eq!(run_expecting_progress(&cluster, "group pause g", "released")["paused"], true);
    cluster.produce("t", 3..6);
    let coordinator = cluster.get(0, "/admin/v1/groups/g").unwrap()["coordinator"].as_u64().unwrap() as usize - 1;
    cluster.kill(coordinator);
    let others = [(coordinator + 1) % 3, (coordinator + 2) % 3];
    cluster.until("the new coordinator reports the pause", || {
        others.iter().any(|i| cluster.metrics(*i).contains("rookery_group_paused{group=\"g\"} 1")).then_some(())
    });
    cluster.until("the list shows the pause", || {
        let list = cluster.get(others[0], "/admin/v1/groups?state=PAUSED")?;
        (list["groups"][0]["members"] == 1).then_some(())
    });
    for line in ["group list", "group describe g", "why group g"] {
        cluster.until(line, || run(&cluster, line).1.to_string().to_lowercase().find("paused"));
    }

    assert_eq!(run(&cluster, "group skip g t:0").0, 1, "a skip needs --yes");
    let skip = run_expecting_progress(&cluster, "group skip g t:0 --yes", "released");
    assert_eq!([&skip["old_offset"], &skip["offset"], &skip["paused"]], [&json!(3), &json!(4), &json!(true)]);
    run_expecting_progress(&cluster, "group resume g", "moved");
    member.has_read(&cluster, &[0, 1, 2, 1, 2, 4, 5]);
}

#[test]
fn a_member_that_keeps_its_partitions_is_reported_and_no_late_commit_undoes_the_reset() {
    let cluster = one_node();
    cluster.produce("t", 0..10);
    join_consumer_group(&cluster, "g", "t");
    let mut producer = Producer::init(&cluster, "writer");
    producer.send_offset("g", "t", 9);
    let (code, result, messages) = run(&cluster, "group reset g t --to 2 --timeout 1s --yes");
    assert_eq!((code, &result["members"][0]["progress"]), (1, &json!("removed")), "{messages}");
    for part in ["member member of client", "the offsets were changed", "nothing more is needed", "has crashed"] {
        assert!(messages.contains(part), "{messages}");
    }
    producer.commit();
    assert_eq!(cluster.commit_offset(0, "t", 9), "UNKNOWN_MEMBER_ID");
    assert_eq!(offset(&cluster), 2);
    assert_eq!(run(&cluster, "group reset g t --to 1").0, 0);
    assert_eq!(offset(&cluster), 1);
}

#[test]
fn a_reset_of_a_running_group_without_a_commit_needs_yes_unless_it_skips_nothing() {
    let cluster = one_node();
    cluster.produce("t", 0..3);
    join_consumer_group(&cluster, "g", "t");
    for (flag, expected) in [("--timeout=1s", 1), ("--dry-run", 0)] {
        let (code, _, messages) = run(&cluster, &format!("group reset g t --partition 0 --to 1 {flag}"));
        assert!(code == expected && messages.contains("may skip up to 1 unread record"), "{messages}");
        assert!(messages.contains("nothing was changed"), "{messages}");
    }
    let (_, result, messages) = run(&cluster, "group reset g t --to earliest --timeout 1s");
    assert_eq!(result["partitions"], json!([{ "partition": 0, "offset": 0, "old_offset": null }]), "{messages}");
}

#[test]
fn a_skip_counts_records_and_not_transaction_markers() {
    let cluster = one_node();
    let mut producer = Producer::init(&cluster, "writer");
    for value in ["done", "poison"] {
        producer.produce("t", value).commit();
    }
    cluster.until("the markers are written", || (cluster.consume("t").len() == 2).then_some(()));
    assert_eq!(run(&cluster, "group skip g t:0 --yes").0, 3);
    cluster.rookery(&["group", "reset", "g", "t", "--to", "1"], "");
    assert_eq!(run(&cluster, "group skip g t:0 --dry-run").1["first_skipped_offset"], 2);
    assert_eq!(run(&cluster, "group skip g t:0 --count 2 --yes").0, 1);
    assert_eq!(offset(&cluster), 1);
    assert_eq!(run(&cluster, "group skip g t:0 --yes").0, 0);
    assert_eq!(offset(&cluster), 3);
}

#[test]
fn a_removed_member_cannot_undo_a_reset_in_a_transaction_after_the_new_owner_has_fetched() {
    let cluster = one_node();
    cluster.produce("t", 0..10);
    join_consumer_group(&cluster, "g", "t");
    let (code, result, messages) = run(&cluster, "group reset g t --to 8 --timeout 1s --yes");
    assert_eq!((code, &result["members"][0]["progress"]), (1, &json!("removed")), "{messages}");
    let member = Member::start(&cluster);
    member.has_read(&cluster, &[8, 9]);
    cluster.until("the guard has ended", || (offset(&cluster) == 10).then_some(()));

    let removed = Producer::init(&cluster, "removed");
    let error = cluster.until("the commit gets a final response", || {
        let response = call(cluster.nodes[0].kafka, 5, &removed.offset_request("g", "t", 3));
        let error = ErrorCode::from_code(response.topics[0].partitions[0].error_code).unwrap();
        (!error.is_retriable()).then_some(error)
    });
    assert_eq!(error, ErrorCode::UnknownMemberId);
    Producer::init(&cluster, "healthy").send_offset("g", "t", 11).commit();
}

#[test]
fn a_removed_member_that_rejoins_cannot_commit_to_a_moved_partition_that_it_has_lost() {
    let cluster = one_node();
    cluster.rookery(&["topic", "create", "u", "--partitions", "1"], "");
    cluster.produce("t", 0..10);
    join_consumer_group(&cluster, "g", "t");
    assert_eq!(run(&cluster, "group reset g t --to 8 --timeout 1s --yes").1["members"][0]["progress"], "removed");
    let _member = Member::start(&cluster);
    cluster.until("the guard has ended", || (offset(&cluster) == 10).then_some(()));

    let epoch = join_consumer_group(&cluster, "g", "u");
    let commit = |topic: &str| {
        let partitions = vec![OffsetCommitRequestPartition { committed_offset: 3, ..Default::default() }];
        let request = OffsetCommitRequest {
            group_id: "g".into(),
            member_id: "member".into(),
            generation_id_or_member_epoch: epoch,
            topics: vec![OffsetCommitRequestTopic { name: topic.into(), partitions, ..Default::default() }],
            ..Default::default()
        };
        ErrorCode::from_code(call(cluster.nodes[0].kafka, 9, &request).topics[0].partitions[0].error_code).unwrap()
    };
    assert_eq!([commit("t"), commit("u")], [ErrorCode::StaleMemberEpoch, ErrorCode::None]);
}
