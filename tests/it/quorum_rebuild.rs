//! `rookery quorum rebuild`: a voter with a damaged metadata log keeps its partition data, and
//! counts for a majority only after the others have added it again.

use crate::harness::{Cluster, Role, expected, metadata, refused, rookery, server_args};
use serde_json::Value;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

/// Runs the command on a node's directory: its JSON result, or its error message.
fn rebuild(cluster: &Cluster, i: usize, more: &[&str]) -> Result<Value, String> {
    let data = cluster.data_dir(i);
    let command = ["quorum", "rebuild", "--output", "json", "--data-dir", data.to_str().unwrap()];
    let output = rookery(&[&command, more].concat(), "");
    match output.status.code() {
        Some(0) => Ok(serde_json::from_slice(&output.stdout).unwrap()),
        Some(1) => Err(String::from_utf8(output.stderr).unwrap()),
        _ => panic!("{output:?}"),
    }
}

/// The error with which a node refuses to start.
fn refusal(cluster: &Cluster, i: usize) -> String {
    let (node, data) = (&cluster.nodes[i], cluster.data_dir(i));
    let ports = [node.kafka, node.peer, node.http];
    refused(&server_args(i + 1, node.role, &data, ports, &cluster.voters())).0
}

fn assert_start_names_the_command(cluster: &Cluster, i: usize) {
    let (error, data) = (refusal(cluster, i), cluster.data_dir(i));
    assert!(error.contains(&format!("`rookery quorum rebuild --data-dir {}`", data.display())), "{error}");
}

fn wait_for_recorded_voters(cluster: &Cluster, i: usize, voters: &str) {
    let file = cluster.data_dir(i).join("voters.json");
    cluster.until("the voters are recorded", || (fs::read_to_string(&file).ok()? == voters).then_some(()));
}

/// The voters' identities, `NODE@DIRECTORY`, as a node knows them.
fn voters(cluster: &Cluster, i: usize) -> Option<Vec<String>> {
    serde_json::from_value(cluster.view(i)?["quorum"]["voters"].clone()).ok()
}

fn wait_until_voter(cluster: &mut Cluster, i: usize, rebuilt: &Value) {
    let identity = format!("{}@{}", i + 1, rebuilt["directory_id"].as_str().unwrap());
    cluster.until("the new identity replaces the old one", || {
        voters(cluster, i).filter(|voters| voters.len() == 3 && voters.contains(&identity))
    });
    cluster.wait_ready(i);
}

fn old_logs(cluster: &Cluster, i: usize) -> Vec<PathBuf> {
    let paths = fs::read_dir(cluster.data_dir(i)).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.to_str().unwrap().contains("quorum.old-")).collect()
}

#[test]
fn a_damaged_log_is_kept_aside_and_rebuilt_once_the_others_have_a_majority() {
    let mut cluster = Cluster::start(3);
    cluster.rookery(&["topic", "create", "single", "--partitions", "3", "--replication-factor", "1"], "");
    cluster.produce("single", 0..300);
    let damaged = cluster.leader("single", "0");
    assert_eq!(cluster.produce_once(damaged, "single", 0), "NONE");
    let records = cluster.consume("single");
    let other = (damaged + 1) % 3;
    for (rebuilds, file) in ["log/CURRENT", "snapshots/metadata.snapshot"].into_iter().enumerate() {
        cluster.kill(damaged);
        cluster.kill(other);
        fs::write(cluster.data_dir(damaged).join("quorum").join(file), "garbage").unwrap();
        cluster.launch(damaged);
        cluster.wait_for_reason(damaged, "once the other voters have a majority");
        cluster.until("the wait is a stall", || {
            cluster.metrics(damaged).contains("rookery_stalls{kind=\"metadata\"} 1").then_some(())
        });
        assert_eq!(old_logs(&cluster, damaged).len(), rebuilds);
        cluster.launch(other);
        (0..3).for_each(|i| cluster.wait_ready(i));
        let is_kept = |log: &PathBuf| fs::read(log.join(file)).is_ok_and(|content| content == b"garbage");
        assert!(old_logs(&cluster, damaged).iter().any(is_kept));
        cluster.wait_in_sync(damaged);
        assert_eq!(cluster.consume("single"), records);
    }

    // The command still works on a node that has healed.
    cluster.kill(damaged);
    let rebuilt = rebuild(&cluster, damaged, &[]).unwrap();
    cluster.launch(damaged);
    wait_until_voter(&mut cluster, damaged, &rebuilt);
}

#[test]
fn a_newer_format_or_an_io_error_is_not_rebuilt() {
    let mut cluster = Cluster::planned(&[Role::Controller; 3]);
    cluster.launch_all();
    cluster.kill(2);
    let snapshot = cluster.data_dir(2).join("quorum/snapshots/metadata.snapshot");
    fs::write(&snapshot, b"RKSN\x63 and more").unwrap();
    let error = refusal(&cluster, 2);
    assert!(error.contains("format 99"), "{error}");
    fs::remove_file(&snapshot).unwrap();

    let unreadable = cluster.data_dir(2).join("quorum/voter.id");
    fs::create_dir(&unreadable).unwrap();
    assert_start_names_the_command(&cluster, 2);
    fs::remove_dir(&unreadable).unwrap();
    cluster.launch(2);
    cluster.wait_ready(2);
    assert!(old_logs(&cluster, 2).is_empty());
}

#[test]
fn a_rebuilt_voter_keeps_unreplicated_partitions_and_votes_again() {
    let mut cluster = Cluster::start(3);
    cluster.rookery(&["topic", "create", "single", "--partitions", "3", "--replication-factor", "1"], "");
    cluster.produce("single", 0..300);
    let damaged = cluster.leader("single", "0");
    assert_eq!(cluster.produce_once(damaged, "single", 0), "NONE");
    let records = cluster.consume("single");
    wait_for_recorded_voters(&cluster, damaged, "[1,2,3]");
    assert!(rebuild(&cluster, damaged, &[]).unwrap_err().contains("running node"));

    cluster.kill(damaged);
    fs::write(cluster.data_dir(damaged).join("quorum/log/CURRENT"), "garbage").unwrap();
    let rebuilt = rebuild(&cluster, damaged, &[]).unwrap();
    let old_log = PathBuf::from(rebuilt["old_logs"][0].as_str().unwrap());
    assert_eq!(fs::read(old_log.join("log/CURRENT")).unwrap(), b"garbage");
    cluster.launch(damaged);
    wait_until_voter(&mut cluster, damaged, &rebuilt);
    cluster.wait_in_sync(damaged);
    assert_eq!(cluster.consume("single"), records);

    // The majority needs its vote.
    let other = (damaged + 1) % 3;
    cluster.kill(other);
    // Until the killed broker is fenced, the controller may place a replica on it.
    cluster.until("it is fenced", || (cluster.view(damaged)?["brokers"][other]["fenced"] == true).then_some(()));
    cluster.rookery(&["topic", "create", "after", "--replication-factor", "2"], "");
    cluster.produce("after", 0..10);
    assert_eq!(cluster.consume("after"), expected(10));
}

#[test]
fn a_rebuilt_voter_does_not_elect_a_voter_that_lacks_committed_metadata() {
    let mut cluster = Cluster::start(3);
    let (damaged, complete, stale) = (0, 1, 2);
    wait_for_recorded_voters(&cluster, damaged, "[1,2,3]");
    cluster.kill(stale);
    cluster.rookery(&["topic", "create", "committed", "--replication-factor", "2"], "");
    cluster.kill(damaged);
    cluster.kill(complete);
    fs::remove_dir_all(cluster.data_dir(damaged).join("quorum")).unwrap();
    assert_start_names_the_command(&cluster, damaged);
    let rebuilt = rebuild(&cluster, damaged, &[]).unwrap();

    // Only the stopped voter has the topic. The other two run for several election timeouts.
    cluster.launch(stale);
    cluster.until("the stale voter is up", || voters(&cluster, stale).filter(|voters| !voters.is_empty()));
    cluster.launch(damaged);
    let log = cluster.log(damaged);
    cluster.until("a request to the controller times out", || {
        fs::read_to_string(&log).unwrap().contains("cannot rejoin the metadata quorum yet").then_some(())
    });
    let quorum = cluster.until("the stale voter responds", || Some(cluster.view(stale)?["quorum"].clone()));
    assert!(quorum["has_majority"] == false && quorum["controller"].is_null(), "{quorum}");
    let why = cluster.not_ready(damaged).unwrap();
    assert!(why.contains("was rebuilt") && why.contains("majority") && !why.contains("quorum add"), "{why}");

    cluster.launch(complete);
    wait_until_voter(&mut cluster, damaged, &rebuilt);
    for i in 0..3 {
        cluster.wait_ready(i);
        let topics = metadata(cluster.nodes[i].kafka).topics;
        assert!(topics.iter().any(|topic| topic.name.as_deref() == Some("committed")), "node {}", i + 1);
    }
}

#[test]
fn the_documented_undo_is_safe_at_every_step_and_keeps_committed_metadata() {
    let mut cluster = Cluster::start(3);
    let (undone, lost, stale) = (0, 1, 2);
    wait_for_recorded_voters(&cluster, undone, "[1,2,3]");
    cluster.kill(stale);
    cluster.rookery(&["topic", "create", "committed", "--replication-factor", "2"], "");
    cluster.kill(undone);
    cluster.kill(lost);
    let data = cluster.data_dir(undone);
    let output = rookery(&["quorum", "rebuild", "--data-dir", data.to_str().unwrap()], "");
    let printed = String::from_utf8(output.stdout).unwrap();
    assert!(printed.contains("only if a majority") && printed.contains("`rookery quorum status`"), "{printed}");
    let old_log = PathBuf::from(printed.lines().last().unwrap().trim());

    // The old identity with the empty log would elect the stale voter.
    let properties = data.join("directory.json");
    let renewed = fs::read(&properties).unwrap();
    fs::copy(old_log.join("directory.json"), &properties).unwrap();
    let error = refusal(&cluster, undone);
    assert!(error.contains("undoing a rebuild"), "{error}");
    fs::write(&properties, renewed).unwrap();

    let steps: Vec<_> = include_str!("../../docs/operate/operations.md")
        .lines()
        .filter(|line| line.starts_with("mv -T quorum"))
        .collect();
    assert_eq!(steps.len(), 3);
    for (done, step) in steps.iter().enumerate() {
        if done > 0 {
            assert_start_names_the_command(&cluster, undone);
        }
        let step = step.replace("quorum.old-<id>", old_log.file_name().unwrap().to_str().unwrap());
        let words = step.split_whitespace().skip(1);
        assert!(Command::new("mv").args(words).current_dir(&data).status().unwrap().success(), "{step}");
    }

    // Of these two, only the restored log has the topic.
    cluster.launch(undone);
    cluster.launch(stale);
    cluster.wait_ready(stale);
    let topics = metadata(cluster.nodes[stale].kafka).topics;
    assert!(topics.iter().any(|topic| topic.name.as_deref() == Some("committed")));
}

#[test]
fn a_rebuilt_controller_rejoins_unless_it_was_removed() {
    let mut cluster = Cluster::planned(&[Role::Controller; 3]);
    cluster.launch_all();
    wait_for_recorded_voters(&cluster, 2, "[1,2,3]");
    cluster.kill(2);
    fs::remove_file(cluster.data_dir(2).join("voters.json")).unwrap();
    assert!(rebuild(&cluster, 2, &[]).unwrap_err().contains("--voter-ids"));
    let rebuilt = rebuild(&cluster, 2, &["--voter-ids", "1,2,3"]).unwrap();
    cluster.launch(2);
    wait_until_voter(&mut cluster, 2, &rebuilt);

    let removed = cluster.quorum(&["remove", "3"], 0);
    assert!(removed.status.success(), "{removed:?}");
    cluster.kill(2);
    cluster.launch(2);
    let log = cluster.log(2);
    cluster.until("it decides not to rejoin", || {
        fs::read_to_string(&log).unwrap().contains("was removed from the voters").then_some(())
    });
    wait_for_recorded_voters(&cluster, 0, "[1,2]");
    cluster.kill(0);
    assert!(rebuild(&cluster, 0, &[]).unwrap_err().contains("one of two voters"));
}

#[test]
fn the_only_voter_is_not_rebuilt() {
    let mut cluster = Cluster::start(1);
    wait_for_recorded_voters(&cluster, 0, "[1]");
    cluster.kill(0);
    assert!(rebuild(&cluster, 0, &[]).unwrap_err().contains("node 1 is the only voter"));
    cluster.launch_all();
}
