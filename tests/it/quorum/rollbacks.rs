//! Tests the metadata quorum when a voter returns with an older copy of its data directory.
//!
//! The metadata forks if that voter and one that lags form a majority, and commit new entries in
//! the place of those that only the intact voter has.

use crate::harness::{Cluster, metadata, rookery};
use std::fs;
use std::process::Command;

const INTACT: usize = 0;
const RESTORED: usize = 1;
const LAGGING: usize = 2;
const FORKED: &str = "the metadata has forked";

fn start(cluster: &mut Cluster, nodes: &[usize]) {
    nodes.iter().for_each(|i| cluster.launch(*i));
    nodes.iter().for_each(|i| cluster.wait_ready(*i));
}

fn kill(cluster: &mut Cluster, nodes: &[usize]) {
    nodes.iter().for_each(|i| cluster.kill(*i));
}

/// Takes the older copy, to which `commit_and_roll_back` returns.
fn save(cluster: &Cluster) {
    let directory = cluster.data_dir(RESTORED);
    let paths = [&directory, &directory.with_extension("older")];
    assert!(Command::new("cp").args(["-a", "--sparse=always"]).args(paths).status().unwrap().success());
}

/// Creates the topic `kept` without the lagging node, stops the other two and rolls one back.
fn commit_and_roll_back(cluster: &mut Cluster) {
    create(cluster, "kept");
    wait_for_topics(cluster, INTACT, &["kept"]);
    kill(cluster, &[INTACT, RESTORED]);
    let directory = cluster.data_dir(RESTORED);
    fs::remove_dir_all(&directory).unwrap();
    fs::rename(directory.with_extension("older"), &directory).unwrap();
}

fn create(cluster: &Cluster, topic: &str) {
    let is_fenced = |broker: &serde_json::Value| broker["fenced"] == true;
    cluster.until("the stopped node is fenced", || {
        cluster.view(RESTORED)?["brokers"].as_array()?.iter().any(is_fenced).then_some(())
    });
    cluster.rookery(&["topic", "create", topic, "--replication-factor", "2"], "");
}

fn wait_for_topics(cluster: &Cluster, i: usize, expected: &[&str]) {
    cluster.until(&format!("node {} lists {expected:?}", i + 1), || {
        let topics = metadata(cluster.nodes[i].kafka).topics;
        let names = topics.iter().filter_map(|topic| topic.name.as_deref()).filter(|name| !name.starts_with('_'));
        names.eq(expected.iter().copied()).then_some(())
    });
}

#[test]
fn an_intact_voter_stays_out_of_a_forked_quorum_and_the_remedy_keeps_its_metadata() {
    let mut cluster = Cluster::start(3);
    kill(&mut cluster, &[LAGGING, RESTORED, INTACT]);
    save(&cluster);
    start(&mut cluster, &[INTACT, RESTORED]);
    commit_and_roll_back(&mut cluster);
    start(&mut cluster, &[RESTORED, LAGGING]);
    create(&cluster, "later");

    cluster.launch(INTACT);
    cluster.wait_for_reason(INTACT, FORKED);
    cluster.until("it logs an error", || {
        let log = fs::read_to_string(cluster.log(INTACT)).unwrap();
        log.lines().any(|line| line.contains("ERROR") && line.contains(FORKED)).then_some(())
    });
    cluster.until("health on the other side names the remedy", || {
        let health = rookery(&["health", "--cluster", "--http", &cluster.url(LAGGING, "")], "");
        let text = String::from_utf8(health.stdout).unwrap();
        (text.contains("voter 1 refuses the log") && text.contains("`rookery quorum recover --join`")).then_some(())
    });
    wait_for_topics(&cluster, LAGGING, &["later"]);

    kill(&mut cluster, &[INTACT, RESTORED, LAGGING]);
    for (i, options) in [(INTACT, &[][..]), (RESTORED, &["--join"]), (LAGGING, &["--join"])] {
        let directory = cluster.data_dir(i);
        let output = rookery(
            &[&["quorum", "recover", "--yes", "--data-dir", directory.to_str().unwrap()], options].concat(),
            "",
        );
        assert!(output.status.success(), "{output:?}");
        start(&mut cluster, &[i]);
        wait_for_topics(&cluster, i, &["kept"]);
    }
}

#[test]
fn a_voter_whose_rollback_the_lagging_one_can_prove_waits_for_the_intact_one() {
    let mut cluster = Cluster::start(3);
    cluster.kill(RESTORED);
    save(&cluster);
    // The controller records a stamp that the copy lacks, at the latest during the shutdown. A
    // stamp identifies the last controller decision that a data directory has seen.
    start(&mut cluster, &[RESTORED]);
    cluster.terminate(RESTORED);
    start(&mut cluster, &[RESTORED]);
    cluster.terminate(LAGGING);
    commit_and_roll_back(&mut cluster);

    cluster.launch(RESTORED);
    cluster.launch(LAGGING);
    cluster.wait_for_reason(RESTORED, "does not vote until voter 1 responds");
    cluster.launch(INTACT);
    for i in 0..3 {
        cluster.wait_ready(i);
        wait_for_topics(&cluster, i, &["kept"]);
    }
}

#[test]
fn a_voter_that_is_ahead_of_a_rolled_back_majority_marks_its_state_as_outdated() {
    let mut cluster = Cluster::start(3);
    let all = [0, 1, 2];
    let directories = [0, 1].map(|i| cluster.data_dir(i));
    kill(&mut cluster, &all);
    for directory in &directories {
        assert!(
            Command::new("cp")
                .arg("-a")
                .args([directory, &directory.with_extension("old")])
                .status()
                .unwrap()
                .success()
        );
    }
    start(&mut cluster, &all);
    for n in 0..20 {
        cluster.rookery(&["topic", "create", &format!("t{n}")], "");
    }
    kill(&mut cluster, &all);
    for directory in &directories {
        fs::remove_dir_all(directory).unwrap();
        fs::rename(directory.with_extension("old"), directory).unwrap();
    }
    start(&mut cluster, &[0, 1]);

    cluster.launch(2);
    cluster.wait_for_reason(2, FORKED);
    let why = cluster.get(2, "/admin/v1/why/partitions/t0/0").unwrap();
    assert!(why["summary"].as_str().unwrap().contains("last known"), "{why}");
}
