//! Finalizing an upgrade, starting from a data directory of the first release.
//! `make test-upgrade` covers clusters in which the previous release's binary is running.
//!
//! Finalizing raises `metadata.version` and the other feature levels, which enables new features
//! and rules out a rollback.

use crate::harness::{Cluster, Role, agent, call, expected, rookery};
use crate::http::Api;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::update_features::FeatureUpdateKey;
use rookery_protocol::messages::{ApiVersionsRequest, UpdateFeaturesRequest};
use serde_json::{Value, json};
use std::process::Command;

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/data/directory-2-metadata-1.tar.gz");

/// A stopped cluster whose only voter, node 1, last ran the first release.
fn released(roles: &[Role]) -> Cluster {
    let mut cluster = Cluster::planned(roles);
    cluster.listed = 1;
    let data = cluster.data_dir(0);
    std::fs::create_dir(&data).unwrap();
    assert!(Command::new("tar").args(["-xzf", FIXTURE]).current_dir(data).status().unwrap().success());
    cluster
}

/// Runs a command against node `i`: its output, or its error message if it exits with 1.
fn run(cluster: &Cluster, i: usize, line: &str) -> Result<String, String> {
    let line = format!("{line} --http 127.0.0.1:{}", cluster.nodes[i].http);
    let output = rookery(&line.split(' ').collect::<Vec<_>>(), "");
    match output.status.code() {
        Some(0) => Ok(String::from_utf8(output.stdout).unwrap()),
        Some(1) => Err(String::from_utf8(output.stderr).unwrap()),
        _ => panic!("{output:?}"),
    }
}

fn run_json(cluster: &Cluster, i: usize, line: &str) -> Value {
    serde_json::from_str(&run(cluster, i, &format!("{line} --output json")).unwrap()).unwrap()
}

fn wait_for_state(cluster: &Cluster, i: usize, state: &str) -> Value {
    cluster.until(state, || cluster.get(i, "/admin/v1/upgrade").filter(|status| status["state"] == state))
}

/// The doctor's findings of one kind, regardless of what it finds about this machine.
fn doctor(cluster: &Cluster, what: &str) -> Vec<Value> {
    let data = cluster.data_dir(0);
    let http = format!("127.0.0.1:{}", cluster.nodes[0].http);
    let output = rookery(&["doctor", "--data-dir", data.to_str().unwrap(), "--http", &http, "--output", "json"], "");
    let findings: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap();
    findings.into_iter().filter(|finding| finding["what"] == what).collect()
}

/// The headings of the upgrade steps that the doctor lists.
fn upgrade_steps(cluster: &Cluster) -> Vec<String> {
    let heading = |finding: &Value| finding["found"].as_str().unwrap().split('"').nth(1).unwrap().to_owned();
    doctor(cluster, "upgrade step").iter().map(heading).collect()
}

fn metadata_version(cluster: &Cluster) -> i16 {
    let request = ApiVersionsRequest {
        client_software_name: "test".into(),
        client_software_version: "1".into(),
        ..Default::default()
    };
    let features = call(cluster.nodes[0].kafka, 3, &request).finalized_features;
    features.iter().find(|feature| feature.name == "metadata.version").unwrap().max_version_level
}

/// The message with which UpdateFeatures refuses to move `metadata.version` to `level`.
fn refused_update(cluster: &Cluster, level: i16) -> String {
    let update = FeatureUpdateKey {
        feature: "metadata.version".into(),
        max_version_level: level,
        allow_downgrade: level < metadata_version(cluster),
        ..Default::default()
    };
    let request = UpdateFeaturesRequest { feature_updates: vec![update], ..Default::default() };
    let response = call(cluster.nodes[0].kafka, 0, &request);
    assert_eq!(response.error_code, ErrorCode::InvalidUpdateVersion.code(), "{response:?}");
    response.error_message.unwrap().to_string()
}

/// Finalizes queues with dead letters, but not `metadata.version` 7.
fn finalize_queues(cluster: &Cluster) {
    let updates = [("metadata.version", 6), ("share.version", 2)].map(|(name, level)| FeatureUpdateKey {
        feature: name.into(),
        max_version_level: level,
        ..Default::default()
    });
    let request = UpdateFeaturesRequest { feature_updates: updates.into(), ..Default::default() };
    let response = call(cluster.nodes[0].kafka, 0, &request);
    assert_eq!(response.error_code, 0, "{response:?}");
    cluster.until("version 6", || (metadata_version(cluster) == 6).then_some(()));
}

/// Whether a receive creates `queue`, which it does only with a dead-letter topic.
fn receive_adds_dead_letters(cluster: &Cluster, queue: &str) -> bool {
    let api = Api::of(cluster, 0);
    let receive = || api.request("POST", &format!("/share-groups/{queue}/receive"), r#"{"topics":["topic-0"]}"#);
    let status = cluster.until("a receive", || Some(receive().0).filter(|status| [200, 404].contains(status)));
    assert_eq!(api.request("GET", &format!("/topics/dlq.{queue}"), "").0, status);
    status == 200
}

fn set_lock(cluster: &Cluster, millis: u32) -> Result<(), String> {
    let config = format!("share.record.lock.duration.ms={millis}");
    let output = cluster.rookery_fallible(&["config", "set", "group", "early", &config], "");
    if output.status.success() { Ok(()) } else { Err(String::from_utf8(output.stderr).unwrap()) }
}

#[test]
fn a_new_cluster_has_nothing_to_finalize() {
    let cluster = Cluster::start(1);
    assert_eq!(metadata_version(&cluster), 9);
    assert!(!run(&cluster, 0, "cluster").unwrap().contains("upgrade"));
    assert!(doctor(&cluster, "upgrade").is_empty() && upgrade_steps(&cluster).is_empty());
}

#[test]
fn an_upgrade_waits_for_the_brokers_and_the_operator_and_is_then_permanent() {
    // Without the broker role, node 1 keeps the registration that the first release wrote.
    let mut cluster = released(&[Role::Controller]);
    cluster.launch_all();
    assert_eq!(wait_for_state(&cluster, 0, "blocked")["outdated_nodes"], json!([1]));
    assert!(run(&cluster, 0, "cluster").unwrap().contains("nodes on an older version: 1"));
    assert!(run(&cluster, 0, "cluster finalize-upgrade").unwrap_err().contains("nodes on an older version: 1"));

    cluster.kill(0);
    cluster.nodes[0].role = Role::Both;
    cluster.launch_all();
    assert!(run(&cluster, 0, "cluster").unwrap().contains("`rookery cluster finalize-upgrade`"));
    assert_eq!(run_json(&cluster, 0, "cluster")["upgrade"]["state"], "ready");
    assert_eq!(doctor(&cluster, "upgrade")[0]["verdict"], "warning");
    let steps = upgrade_steps(&cluster);
    assert!(steps.contains(&"Scripts".into()) && !steps.contains(&"Compacted topics".into()), "{steps:?}");
    cluster.rookery(&["topic", "create", "table", "--config", "cleanup.policy=compact"], "");
    assert!(upgrade_steps(&cluster).contains(&"Compacted topics".into()));
    let dry_run = cluster.rookery(&["cluster", "finalize-upgrade", "--dry-run"], "");
    assert!(
        String::from_utf8_lossy(&dry_run.stderr).contains("superseded records from:\nrookery: topic table"),
        "{dry_run:?}"
    );
    assert_eq!(run_json(&cluster, 0, "cluster finalize-upgrade --dry-run")["state"], "ready");
    assert_eq!(metadata_version(&cluster), 1);

    finalize_queues(&cluster);
    assert!(!receive_adds_dead_letters(&cluster, "early"));
    let created = cluster.rookery(&["queue", "create", "unrecorded"], "");
    assert!(String::from_utf8_lossy(&created.stderr).contains("needs metadata.version 9"), "{created:?}");
    let held = cluster.rookery_fallible(&["config", "set", "topic", "table", "rookery.retention.hold.groups=g"], "");
    assert!(String::from_utf8_lossy(&held.stderr).contains("is not available yet"), "{held:?}");
    assert_eq!(set_lock(&cluster, 3_600_000), Ok(()));
    assert!(set_lock(&cluster, 3_600_001).unwrap_err().contains("cannot exceed 3600000 yet"));

    for _ in 0..2 {
        assert_eq!(run_json(&cluster, 0, "cluster finalize-upgrade --yes")["state"], "finalized");
    }
    cluster.kill(0);
    cluster.launch_all();
    assert!(refused_update(&cluster, 1).contains("cannot be downgraded"));
    assert_eq!(metadata_version(&cluster), 9);
    assert_eq!(cluster.consume("topic-0"), expected(10));
    assert!(receive_adds_dead_letters(&cluster, "late"));
    assert_eq!(set_lock(&cluster, 3_600_001), Ok(()));
}

#[test]
fn a_stopped_standby_controller_blocks_every_way_to_finalize() {
    let mut cluster = released(&[Role::Both, Role::Controller, Role::Controller]);
    (0..3).for_each(|i| cluster.launch(i));
    cluster.wait_ready(0);
    for i in 1..3 {
        let add = ["add", &(i + 1).to_string(), "--peer", &format!("127.0.0.1:{}", cluster.nodes[i].peer)];
        cluster.until("the voter is added", || cluster.quorum(&add, 0).status.success().then_some(()));
    }
    cluster.kill(2);

    let url = format!("http://127.0.0.1:{}/admin/v1/upgrade/finalize", cluster.nodes[0].http);
    let mut response = agent().post(url).config().http_status_as_error(false).build().send_json(json!({})).unwrap();
    assert_eq!(response.status(), 409);
    for error in [
        response.body_mut().read_to_string().unwrap(),
        run(&cluster, 0, "cluster finalize-upgrade --dry-run").unwrap_err(),
        refused_update(&cluster, 2),
    ] {
        assert!(error.contains("unreachable voters: 3"), "{error}");
    }
    assert_eq!(metadata_version(&cluster), 1);

    cluster.launch(2);
    cluster.until("a controller-only node finalizes", || run(&cluster, 1, "cluster finalize-upgrade").ok());
    wait_for_state(&cluster, 2, "finalized");
    assert_eq!(metadata_version(&cluster), 9);
}

#[test]
fn groups_in_acls_wait_for_the_upgrade() {
    use crate::mirroring::{assert_contains, exits};
    let mut cluster = released(&[Role::Both]);
    cluster.launch_with(0, &["--set=authorizer.class.name=standard", "--set=super.users=User:ANONYMOUS"]);
    cluster.wait_ready(0);
    finalize_queues(&cluster);
    let changes = ["user add-group alice interns", "acl deny Group:interns read --topic t"];
    for change in changes {
        assert_contains(&exits(1, &cluster, change), &["metadata.version", "8"]);
    }
    exits(0, &cluster, "acl allow Group:ops read --topic t");
    exits(1, &cluster, "acl check alice read --topic t --member-of ops");

    run_json(&cluster, 0, "cluster finalize-upgrade --yes");
    cluster.until("the level applies", || (metadata_version(&cluster) == 9).then_some(()));
    exits(0, &cluster, "acl check alice read --topic t --member-of ops");
    for change in changes {
        exits(0, &cluster, change);
    }
    exits(1, &cluster, "acl check alice read --topic t --member-of ops");
}
