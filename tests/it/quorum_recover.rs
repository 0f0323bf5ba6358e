//! `rookery quorum recover`: a minority of the voters continues the cluster.
//!
//! The command runs offline on the survivor's data directory, and with `--join` on those of the
//! other nodes. Partition logs that the recovered metadata lacks (unknown logs) are kept: `--adopt`
//! makes them a topic again, and `--finish` ends the recovery and deletes the rest.

use crate::harness::{BINARY, Cluster, Role, expected, refused, rookery, server_args};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

/// The JSON result, or the error message.
fn outcome(output: Output) -> Result<Value, String> {
    match output.status.code() {
        Some(0) => Ok(serde_json::from_slice(&output.stdout).unwrap()),
        Some(1) => Err(String::from_utf8(output.stderr).unwrap()),
        _ => panic!("{output:?}"),
    }
}

/// Runs the command on a stopped node's data directory.
pub fn recover(data: &Path, more: &[&str]) -> Result<Value, String> {
    let command = ["quorum", "recover", "--yes", "--output", "json", "--data-dir", data.to_str().unwrap()];
    outcome(rookery(&[&command, more].concat(), ""))
}

/// Runs the command through the admin API of the running node `i`.
fn online(cluster: &Cluster, i: usize, more: &[&str]) -> Result<Value, String> {
    outcome(cluster.quorum(&[&["recover", "--yes", "--output", "json"], more].concat(), i))
}

/// The checksum of every file but the reserve, a large file that only sets disk space aside.
fn files(path: &Path) -> BTreeMap<PathBuf, u32> {
    if path.is_dir() {
        return fs::read_dir(path).unwrap().flat_map(|entry| files(&entry.unwrap().path())).collect();
    }
    let is_reserve = path.file_name().unwrap().to_string_lossy().contains("reserve");
    let checksum = if is_reserve { 0 } else { rookery_protocol::checksum::crc32c(&fs::read(path).unwrap()) };
    BTreeMap::from([(path.to_owned(), checksum)])
}

#[track_caller]
fn assert_refused(data: &Path, more: &[&str], cause: &str) {
    let before = files(data);
    let error = recover(data, more).unwrap_err();
    assert!(error.contains(cause), "{error}");
    assert_eq!(files(data), before);
}

fn assert_start_is_refused(cluster: &Cluster, i: usize, cause: &str) {
    let node = &cluster.nodes[i];
    let ports = [node.kafka, node.peer, node.http];
    let (error, _) = refused(&server_args(i + 1, node.role, &cluster.data_dir(i), ports, &cluster.voters()));
    assert!(error.contains(cause), "{error}");
}

pub fn replace_with_copy(from: &Path, to: &Path) {
    if to.exists() {
        fs::remove_dir_all(to).unwrap();
    }
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

/// The remedy that a health check of node `i` suggests.
fn repair(cluster: &Cluster, i: usize, check: &str) -> Option<String> {
    let health = cluster.get(i, "/admin/v1/health")?;
    let check = health["checks"].as_array()?.iter().find(|found| found["name"] == check)?;
    check["repair"].as_str().map(str::to_owned)
}

fn create(cluster: &Cluster, topic: &str, replicas: &str) {
    cluster.rookery(&["topic", "create", topic, "--partitions", "3", "--replication-factor", replicas], "");
    // The last partition stays empty.
    for (partition, records) in ["0", "1"].into_iter().zip(expected(300).chunks(150)) {
        cluster.rookery(&["produce", topic, "--partition", partition], &(records.join("\n") + "\n"));
    }
}

fn wait_for_records(cluster: &Cluster, i: usize, topic: &str) {
    cluster.until("the partitions have leaders", || {
        let why = |number| cluster.get(i, &format!("/admin/v1/why/partitions/{topic}/{number}"));
        let leads = |number| why(number).is_some_and(|why| why["summary"].to_string().contains("(epoch "));
        (0..3).all(leads).then_some(())
    });
    cluster.until("all records are readable", || (cluster.consume(topic) == expected(300)).then_some(()));
}

fn start(cluster: &mut Cluster, i: usize) {
    cluster.launch(i);
    cluster.wait_ready(i);
}

fn start_as_voter(cluster: &mut Cluster, i: usize, controller: usize) {
    start(cluster, i);
    let added = cluster.add_voter(i, controller);
    assert!(added.status.success(), "{added:?}");
}

#[test]
fn one_disk_of_three_serves_every_record_and_grows_back_to_three_voters() {
    let mut cluster = Cluster::start(3);
    let survivor = 2;
    create(&cluster, "t", "3");
    create(&cluster, "single", "1");
    cluster.wait_in_sync(survivor);
    (0..3).for_each(|i| cluster.kill(i));
    (0..2).for_each(|i| cluster.wipe(i));
    (0..3).for_each(|i| cluster.launch(i));
    let advice = cluster.until("health advises a recovery", || {
        let states = cluster.view(survivor)?["quorum"]["voter_states"].clone();
        (states[0]["state"] == "no vote" && states[1]["state"] == "no vote").then_some(())?;
        repair(&cluster, survivor, "voters")
    });
    assert!(advice.contains("`rookery quorum recover") && !advice.contains("quorum add"), "{advice}");
    (0..3).for_each(|i| cluster.kill(i));
    // One replacement has met the old quorum, and the other has not.
    cluster.wipe(0);

    let data = cluster.data_dir(survivor);
    let before = files(&data);
    let plan = recover(&data, &["--dry-run"]).unwrap();
    assert_eq!(files(&data), before);
    assert_eq!([&plan["removed_voters"], &plan["missing_brokers"]], [&json!([1, 2]); 2]);
    assert_eq!(plan["partitions_without_replica"].as_array().unwrap().len(), 2, "{plan}");
    let recovered = recover(&data, &[]).unwrap();
    assert_eq!(recover(&data, &[]).unwrap(), recovered);
    assert_refused(&data, &["--join"], "must keep its metadata log");
    start(&mut cluster, survivor);
    wait_for_records(&cluster, survivor, "t");
    assert!(repair(&cluster, survivor, "recovery").unwrap().contains("--finish"));

    cluster.rookery(&["topic", "delete", "single"], "");
    (0..2).for_each(|i| start_as_voter(&mut cluster, i, survivor));
    cluster.wait_in_sync(survivor);
    online(&cluster, 0, &["--finish"]).unwrap();
    cluster.until("it is healthy", || (cluster.get(0, "/admin/v1/health")?["status"] == "healthy").then_some(()));
    cluster.kill(survivor);
    cluster.produce("t", 300..600);
    assert_eq!(cluster.consume("t"), expected(600));
}

#[test]
fn an_old_majority_stays_out_until_it_joins_with_its_partition_logs() {
    let mut cluster = Cluster::start(3);
    create(&cluster, "known", "1");
    cluster.wait_in_sync(0);
    cluster.kill(0);
    cluster.until("it is fenced", || (cluster.view(1)?["brokers"][0]["fenced"] == true).then_some(()));
    create(&cluster, "newer", "2");
    (1..3).for_each(|i| cluster.kill(i));
    recover(&cluster.data_dir(0), &[]).unwrap();
    start(&mut cluster, 0);

    for i in 1..3 {
        assert_start_is_refused(&cluster, i, "`rookery quorum recover --join --data-dir");
        let data = cluster.data_dir(i);
        assert_refused(&data, &[], "add --join");
        recover(&data, &["--join"]).unwrap();
        // As after a kill before its last step.
        fs::rename(data.join("quorum"), data.join("quorum.new")).unwrap();
        recover(&data, &["--join"]).unwrap();
        start_as_voter(&mut cluster, i, 0);
    }
    wait_for_records(&cluster, 0, "known");
    let unknown = online(&cluster, 0, &["--finish", "--dry-run"]).unwrap()["unknown_logs"][0].clone();
    assert_eq!([&unknown["brokers"], &unknown["partitions"]], [&json!([2, 3]), &json!([0, 1, 2])]);
    let id = unknown["topic_id"].as_str().unwrap();
    let adopt = |name: &str| online(&cluster, 0, &["--adopt", &format!("{id}={name}")]);
    assert!(adopt("known").unwrap_err().contains("already exists"));
    adopt("newer").unwrap();
    wait_for_records(&cluster, 0, "newer");
    adopt("newer").unwrap();
    assert_eq!(online(&cluster, 0, &["--finish"]).unwrap()["unknown_logs"], json!([]));
    assert_eq!(cluster.consume("newer"), expected(300));
}

#[test]
fn the_elections_prefer_the_longer_logs_of_a_node_that_joins_before_the_start() {
    let mut cluster = Cluster::start(3);
    cluster.rookery(&["topic", "create", "t", "--partitions", "3"], "");
    cluster.produce("t", 0..100);
    cluster.kill(0);
    cluster.produce("t", 100..300);
    (1..3).for_each(|i| cluster.kill(i));
    recover(&cluster.data_dir(0), &[]).unwrap();
    recover(&cluster.data_dir(1), &["--join"]).unwrap();
    cluster.launch(1);
    cluster.wait_for_reason(1, "controller");
    start(&mut cluster, 0);
    wait_for_records(&cluster, 0, "t");
}

#[test]
fn either_side_of_forked_metadata_can_be_kept() {
    for (kept, lost_topic) in [(0, "second"), (2, "first")] {
        let mut cluster = Cluster::start(3);
        (0..3).for_each(|i| cluster.kill(i));
        let older = cluster.data_dir(1).with_extension("older");
        replace_with_copy(&cluster.data_dir(1), &older);
        for (nodes, topic) in [([0, 1], "first"), ([2, 1], "second")] {
            replace_with_copy(&older, &cluster.data_dir(1));
            nodes.into_iter().for_each(|i| cluster.launch(i));
            nodes.into_iter().for_each(|i| cluster.wait_ready(i));
            let absent = 2 - nodes[0];
            cluster.until("it is fenced", || (cluster.view(1)?["brokers"][absent]["fenced"] == true).then_some(()));
            create(&cluster, topic, "2");
            nodes.into_iter().for_each(|i| cluster.kill(i));
        }
        (0..3).rev().for_each(|i| cluster.launch(i));
        cluster.until("a node reports the fork", || {
            (0..3).filter_map(|i| cluster.not_ready(i)).find(|why| why.contains("rookery quorum recover"))
        });
        (0..3).for_each(|i| cluster.kill(i));

        recover(&cluster.data_dir(kept), &[]).unwrap();
        for i in [1, 2 - kept] {
            recover(&cluster.data_dir(i), &["--join"]).unwrap();
        }
        cluster.launch_all();
        let status = online(&cluster, kept, &["--finish", "--dry-run"]).unwrap();
        let adoption = format!("{}={lost_topic}", status["unknown_logs"][0]["topic_id"].as_str().unwrap());
        online(&cluster, kept, &["--adopt", &adoption]).unwrap();
        wait_for_records(&cluster, kept, "first");
        wait_for_records(&cluster, kept, "second");
    }
}

#[test]
fn joining_too_early_and_recovering_two_nodes_can_both_be_corrected() {
    let mut cluster = Cluster::start(3);
    create(&cluster, "t", "3");
    cluster.wait_in_sync(0);
    (0..3).for_each(|i| cluster.kill(i));
    recover(&cluster.data_dir(0), &["--join"]).unwrap();
    for i in 0..2 {
        recover(&cluster.data_dir(i), &[]).unwrap();
    }
    start(&mut cluster, 0);
    wait_for_records(&cluster, 0, "t");
    assert_start_is_refused(&cluster, 1, "recovered on another node");
    recover(&cluster.data_dir(1), &["--join"]).unwrap();
    start_as_voter(&mut cluster, 1, 0);
}

/// A running broker with the topics `a` and `b`, and a stopped controller from before them.
fn with_restored_controller() -> Cluster {
    let mut cluster = Cluster::planned(&[Role::Controller, Role::Broker]);
    cluster.launch_all();
    cluster.kill(0);
    let backup = cluster.data_dir(0).with_extension("backup");
    replace_with_copy(&cluster.data_dir(0), &backup);
    start(&mut cluster, 0);
    create(&cluster, "a", "1");
    create(&cluster, "b", "1");
    cluster.kill(0);
    replace_with_copy(&backup, &cluster.data_dir(0));
    cluster
}

#[test]
fn a_restored_controller_takes_the_newer_metadata_of_a_running_broker() {
    let mut cluster = with_restored_controller();
    assert_refused(&cluster.data_dir(0), &[], "keep it with --from 2");
    assert_refused(&cluster.data_dir(0), &["--from", "9"], "node 9 does not respond");
    recover(&cluster.data_dir(0), &["--from", "2"]).unwrap();
    cluster.launch(0);
    restart_when_it_stops(&mut cluster, 1);
    wait_for_records(&cluster, 1, "a");
    wait_for_records(&cluster, 1, "b");
}

fn restart_when_it_stops(cluster: &mut Cluster, i: usize) {
    cluster.until("the broker stops", || {
        fs::read_to_string(cluster.log(i)).unwrap().contains("recovered while this node was running").then_some(())
    });
    cluster.kill(i);
    start(cluster, i);
}

#[test]
fn a_broker_that_runs_through_a_recovery_keeps_the_logs_that_the_metadata_lacks() {
    let mut cluster = with_restored_controller();
    recover(&cluster.data_dir(0), &["--from", "1"]).unwrap();
    cluster.launch(0);
    restart_when_it_stops(&mut cluster, 1);
    let status = online(&cluster, 1, &["--finish", "--dry-run"]).unwrap();
    assert_eq!(status["unknown_logs"].as_array().unwrap().len(), 2, "{status}");
}

#[test]
fn a_broker_that_stays_out_joins_and_loses_only_the_logs_that_finishing_lists() {
    let mut cluster = with_restored_controller();
    cluster.kill(1);
    start(&mut cluster, 0);
    cluster.launch(1);
    cluster.wait_for_reason(1, "rookery quorum recover");
    cluster.kill(0);
    recover(&cluster.data_dir(0), &[]).unwrap();
    start(&mut cluster, 0);
    cluster.wait_ready(1);

    let unknown = online(&cluster, 0, &["--finish", "--dry-run"]).unwrap()["unknown_logs"].clone();
    let adoption = |at: usize| format!("{}=adopted{at}", unknown[at]["topic_id"].as_str().unwrap());
    online(&cluster, 1, &["--adopt", &adoption(0)]).unwrap();
    let deletions = || fs::read_to_string(cluster.log(1)).unwrap().matches("deleted a stray log").count();
    wait_for_records(&cluster, 1, "adopted0");
    assert_eq!(deletions(), 0);
    assert_eq!(online(&cluster, 1, &["--finish"]).unwrap()["unknown_logs"], json!([unknown[1]]));
    cluster.until("the other topic is deleted", || (deletions() == 3).then_some(()));
    assert_eq!(cluster.consume("adopted0"), expected(300));
    assert!(online(&cluster, 1, &["--adopt", &adoption(1)]).unwrap_err().contains("no quorum recovery"));
    assert_eq!(online(&cluster, 1, &["--finish"]).unwrap()["in_progress"], false);
}

#[test]
fn a_broker_that_a_finished_recovery_never_listed_resumes_it_and_keeps_its_logs() {
    let mut cluster = Cluster::planned(&[Role::Controller, Role::Broker]);
    start(&mut cluster, 0);
    cluster.kill(0);
    let backup = cluster.data_dir(0).with_extension("backup");
    replace_with_copy(&cluster.data_dir(0), &backup);
    cluster.launch_all();
    create(&cluster, "a", "1");
    (0..2).for_each(|i| cluster.kill(i));
    replace_with_copy(&backup, &cluster.data_dir(0));
    recover(&cluster.data_dir(0), &[]).unwrap();
    start(&mut cluster, 0);
    assert_eq!(online(&cluster, 0, &["--finish"]).unwrap()["unknown_logs"], json!([]));

    start(&mut cluster, 1);
    let status = online(&cluster, 1, &["--finish", "--dry-run"]).unwrap();
    assert_eq!(status["in_progress"], true);
    online(&cluster, 1, &["--adopt", &format!("{}=a", status["unknown_logs"][0]["topic_id"].as_str().unwrap())])
        .unwrap();
    wait_for_records(&cluster, 1, "a");
}

#[test]
fn an_adopted_topic_keeps_the_offsets_of_its_groups_and_queues() {
    let mut cluster = Cluster::planned(&[Role::Controller, Role::Broker]);
    cluster.launch_all();
    let commit = |cluster: &Cluster, topic| {
        cluster.until("the offset is committed", || (cluster.commit_offset(1, topic, 17) == "NONE").then_some(()));
    };
    create(&cluster, "known", "1");
    commit(&cluster, "known");
    cluster.kill(0);
    let backup = cluster.data_dir(0).with_extension("backup");
    replace_with_copy(&cluster.data_dir(0), &backup);
    start(&mut cluster, 0);
    create(&cluster, "a", "1");
    commit(&cluster, "a");
    cluster.rookery(&["queue", "create", "jobs", "--topic", "a", "--no-dead-letter-topic"], "");
    cluster.rookery(&["queue", "receive", "jobs", "--wait", "1m", "--accept"], "");
    let has_offsets = |cluster: &Cluster, group, topic: &str| {
        let output = cluster.rookery_fallible(&["group", "describe", group], "");
        String::from_utf8_lossy(&output.stdout).split_whitespace().any(|word| word == format!("{topic}-0"))
    };
    assert!(has_offsets(&cluster, "g", "a") && has_offsets(&cluster, "jobs", "a"));
    (0..2).for_each(|i| cluster.kill(i));
    replace_with_copy(&backup, &cluster.data_dir(0));
    recover(&cluster.data_dir(0), &[]).unwrap();
    cluster.launch_all();
    cluster.until("the group is loaded", || has_offsets(&cluster, "g", "known").then_some(()));

    let status = online(&cluster, 1, &["--finish", "--dry-run"]).unwrap();
    let id = status["unknown_logs"][0]["topic_id"].as_str().unwrap();
    online(&cluster, 1, &["--adopt", &format!("{id}=a")]).unwrap();
    wait_for_records(&cluster, 1, "a");
    online(&cluster, 1, &["--finish"]).unwrap();
    assert!(has_offsets(&cluster, "g", "a") && has_offsets(&cluster, "jobs", "a"));
}

#[test]
fn finishing_is_refused_until_each_silent_broker_is_named() {
    let mut cluster = Cluster::start(3);
    create(&cluster, "t", "3");
    cluster.wait_in_sync(0);
    (0..3).for_each(|i| cluster.kill(i));
    recover(&cluster.data_dir(0), &[]).unwrap();
    start(&mut cluster, 0);
    for options in [&["--finish"][..], &["--finish", "--without-brokers=2"]] {
        let error = online(&cluster, 0, options).unwrap_err();
        assert!(error.contains("--without-brokers 2,3`"), "{error}");
    }
    let url = cluster.url(0, "/admin/v1/quorum/recovery/finish");
    let response = cluster.agent().post(&url).header("content-type", "application/json").send("{}");
    assert!(matches!(response, Err(ureq::Error::StatusCode(409))), "{response:?}");
    let status = || online(&cluster, 0, &["--finish", "--dry-run"]).unwrap();
    assert_eq!(status()["in_progress"], true);
    online(&cluster, 0, &["--finish", "--without-brokers", "2,3"]).unwrap();
    cluster.until("it is finished", || (status()["in_progress"] == false).then_some(()));
}

#[test]
fn a_refusal_names_its_cause_and_changes_nothing() {
    let mut cluster = Cluster::planned(&[Role::Controller, Role::Controller, Role::Controller, Role::Broker]);
    cluster.launch_all();
    let data = cluster.data_dir(0);
    assert!(recover(&data, &[]).unwrap_err().contains("running node"));
    cluster.kill(3);
    assert_refused(&cluster.data_dir(3), &[], "run this command on a controller");
    cluster.kill(0);
    assert_refused(&data, &[], "the quorum is alive");
    assert_refused(&data, &["--join"], "nothing to join");
    cluster.kill(1);
    assert_refused(&data, &[], "the quorum is alive");
    cluster.pause(2);
    assert_refused(&data, &[], "does not identify itself");
    cluster.kill(2);

    let mut other = Cluster::start(1);
    assert_refused(&data, &["--nodes", &format!("127.0.0.1:{}", other.nodes[0].peer)], "belongs to cluster");
    other.kill(0);
    assert_refused(&data.join("quorum"), &[], "directory.json");
    fs::write(data.join("quorum/snapshots/metadata.snapshot"), "not a snapshot").unwrap();
    assert_refused(&data, &[], "snapshot");
    fs::write(data.join("quorum/log/CURRENT"), "garbage").unwrap();
    assert_refused(&data, &[], "metadata log");
    replace_with_copy(&other.data_dir(0).join("quorum"), &data.join("quorum"));
    assert_refused(&data, &[], "but its metadata log to cluster");
}

#[test]
fn an_interrupted_recovery_is_completed_by_running_it_again() {
    let mut cluster = Cluster::start(1);
    create(&cluster, "t", "1");
    let data = cluster.data_dir(0);
    let staged = data.join("quorum.recovered");
    for steps_to_undo in 1..=5 {
        cluster.kill(0);
        let old_logs = recover(&data, &[]).unwrap()["old_logs"].clone();
        let old = PathBuf::from(old_logs.as_array().unwrap().last().unwrap().as_str().unwrap());
        // Undoing the last steps of a complete run gives the state after a crash before them.
        let undo: [&dyn Fn() -> std::io::Result<()>; 5] = [
            &|| fs::rename(data.join("quorum"), &staged),
            &|| fs::copy(old.join("directory.json"), data.join("directory.json")).map(drop),
            &|| fs::remove_file(old.join("directory.json")),
            &|| fs::rename(&old, data.join("quorum")),
            &|| fs::remove_file(staged.join("voter.id")),
        ];
        undo[..steps_to_undo].iter().for_each(|step| step().unwrap());
        if !data.join("quorum").exists() {
            assert_start_is_refused(&cluster, 0, "recovery was interrupted");
        }
        assert_eq!(recover(&data, &[]).unwrap()["old_logs"], old_logs);
        assert!(old.join("log/CURRENT").exists() && old.join("directory.json").exists());
        start(&mut cluster, 0);
        wait_for_records(&cluster, 0, "t");
    }

    cluster.kill(0);
    for file in ["quorum.scratch", "quorum.recovered/log/CURRENT", "quorum.recovered/voter.id"] {
        let mut command = Command::new(BINARY);
        command
            .args(["quorum", "recover", "--yes", "--data-dir"])
            .arg(&data)
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        let mut child = command.spawn().unwrap();
        while !data.join(file).exists() && child.try_wait().unwrap().is_none() {
            std::thread::yield_now();
        }
        child.kill().unwrap();
        child.wait().unwrap();
    }
    recover(&data, &[]).unwrap();
    start(&mut cluster, 0);
    wait_for_records(&cluster, 0, "t");
}
