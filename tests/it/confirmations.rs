//! Destructive commands print what will be lost, and prompt on a terminal. Elsewhere, a loss needs
//! `--yes`.

use crate::harness::{Cluster, rookery};
use crate::mirroring::{assert_contains, both_streams, exits, run};
use crate::terminal::{in_background, on_terminal};
use serde_json::{Value, json};

fn start_with_ten_records() -> Cluster {
    let cluster = Cluster::start(1);
    cluster.rookery(&["topic", "create", "t", "--partitions", "1"], "");
    cluster.produce("t", 0..10);
    cluster
}

/// Runs a command on a terminal, and requires its exit code and a part of its output.
fn expect(cluster: &Cluster, command: &str, reply: Option<&str>, code: i32, part: &str) {
    let (found, screen) = on_terminal(&format!("{command} --bootstrap {}", cluster.bootstrap()), reply);
    assert!(found == code && screen.contains(part), "{command}: exit code {found}: {screen}");
}

fn has_topic(cluster: &Cluster, name: &str) -> bool {
    cluster.rookery_fallible(&["topic", "describe", name], "").status.success()
}

#[test]
fn records_are_deleted_on_a_terminal_only_after_confirmation() {
    let cluster = start_with_ten_records();
    let shorten = "config set topic t retention.ms=3600000";
    expect(&cluster, shorten, Some("n\n"), 1, "from 604800000 to 3600000 deletes records");
    expect(&cluster, &format!("{shorten} --dry-run"), None, 0, "from 604800000 to 3600000 deletes records");
    expect(&cluster, "config unset topic t retention.ms", None, 0, "");
    expect(&cluster, "config set topic t retention.ms=-1", None, 0, "");
    expect(&cluster, "config unset topic t retention.ms", Some("y\n"), 0, "from -1 to 604800000 deletes records");
    expect(&cluster, "config set topic t cleanup.policy=compact", Some("n\n"), 1, "all but the latest record");
    cluster.rookery(&["config", "set", "topic", "t", "cleanup.policy=compact", "retention.ms=2h", "--yes"], "");
    // Retention does not apply to a topic that is only compacted.
    expect(&cluster, "config set topic t retention.ms=1h", None, 0, "");
    expect(&cluster, "config set topic t cleanup.policy=delete", Some("y\n"), 0, "beyond the retention limits");

    const CTRL_D: &str = "\x04";
    for reply in ["n\n", "\n", "yesterday\n", CTRL_D] {
        expect(&cluster, "topic delete t", Some(reply), 1, "nothing was changed");
    }
    expect(&cluster, "topic delete t", Some("Y\n"), 0, "removes 10 records in 1 partition,");
    cluster.until("the topic is deleted", || (!has_topic(&cluster, "t")).then_some(()));
    expect(&cluster, "topic delete t", None, 3, "UNKNOWN_TOPIC_OR_PARTITION");

    for (name, unattended, part) in [
        ("a", "--yes", "0 records"),
        ("b", "</dev/null", "0 records"),
        ("c", "2>/dev/null", ""),
        ("d", ">/dev/null", "0 records"),
    ] {
        cluster.rookery(&["topic", "create", name], "");
        cluster.consume(name); // waits for the leader
        expect(&cluster, &format!("topic delete {name} {unattended}"), None, 0, part);
        cluster.until("the topic is deleted", || (!has_topic(&cluster, name)).then_some(()));
    }
}

#[test]
fn without_a_terminal_a_loss_needs_the_flag() {
    let cluster = start_with_ten_records();
    // Neither a first commit nor a rewind loses anything.
    run(&cluster, "group reset g t --to 4");
    run(&cluster, "group reset g t --to 2");
    let losing =
        ["config set topic t retention.ms=1h", "group reset g t --to latest", "topic delete __consumer_offsets"];
    for command in losing {
        assert_contains(&exits(1, &cluster, command), &["nothing was changed", "--yes"]);
    }
    assert!(!run(&cluster, "config get topic t").contains("3600000"));
    assert_contains(&run(&cluster, "group reset g t --to latest --dry-run"), &["skips 8 records"]);
    for command in losing {
        run(&cluster, &format!("{command} --yes"));
    }
}

#[test]
fn without_a_terminal_a_purge_and_a_quorum_recovery_need_the_flag() {
    let mut cluster = start_with_ten_records();
    run(&cluster, "queue create jobs --topic t");
    assert_contains(&exits(1, &cluster, "queue purge jobs"), &["nothing was changed", "--yes"]);
    assert_contains(&run(&cluster, "queue receive jobs --wait 30s"), &["record-000000"]);

    assert!(cluster.terminate(0).success());
    let refused = rookery(&["quorum", "recover", "--data-dir", cluster.data_dir(0).to_str().unwrap()], "");
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");
    assert_contains(&both_streams(&refused), &["nothing was changed", "--yes"]);
}

#[test]
fn a_signed_position_shifts_a_group_and_is_never_an_offset() {
    let cluster = start_with_ten_records();
    run(&cluster, "group reset g t --to 5");
    assert_contains(&exits(1, &cluster, "group reset g t --to +1"), &["offset 5 -> 6", "--yes"]);
    run(&cluster, "group reset g t --to +1 --yes");
    assert_contains(&run(&cluster, "group reset g t --to -2"), &["offset 6 -> 4"]);
    exits(2, &cluster, "consume t --offset +1 --exit-at-end");
}

#[test]
fn a_background_job_does_not_prompt() {
    let cluster = start_with_ten_records();
    let (code, screen) = in_background(&format!("topic delete t --bootstrap {}", cluster.bootstrap()));
    assert!(code == 0 && screen.contains("removes 10 records"), "exit code {code}: {screen}");
    cluster.until("the topic is deleted", || (!has_topic(&cluster, "t")).then_some(()));
}

#[test]
fn offsets_are_shown_before_they_are_replaced_or_deleted() {
    let cluster = start_with_ten_records();
    let state = || {
        let output = cluster.rookery(&["group", "reset", "g", "t", "--to", "0", "--dry-run", "--output", "json"], "");
        let plan: Value = serde_json::from_slice(&output.stdout).unwrap();
        json!([plan["group_existed"], plan["partitions"][0]["old_offset"]])
    };
    expect(&cluster, "group reset g t --to 4 --dry-run", None, 0, "group g does not exist");
    assert!(!has_topic(&cluster, "__consumer_offsets"), "a dry run creates nothing");
    expect(&cluster, "group reset g t --to 4 --yes", None, 0, "group g does not exist");
    expect(&cluster, "group reset g t --to latest", Some("n\n"), 1, "t-0: offset 4 -> 10 (skips 6 records)");
    expect(&cluster, "group reset g t --to 1", Some("yes\n"), 0, "t-0: offset 4 -> 1 (rewinds by 3 records)");
    expect(&cluster, "group delete g", Some("n\n"), 1, "t-0: offset 1");
    expect(&cluster, "topic delete __consumer_offsets", Some("y\n"), 1, "every consumer group loses");
    assert_eq!(state(), json!([true, 1]));

    expect(&cluster, "group delete g", Some("y\n"), 0, "removes 1 committed offset;");
    assert_eq!(state(), json!([false, null]));
    expect(&cluster, "group delete g", None, 3, "GROUP_ID_NOT_FOUND");
    expect(&cluster, "topic delete __consumer_offsets", Some("__consumer_offsets\n"), 0, "internal topic");
}
