//! A rolling upgrade from the previous release, a rollback, and a second upgrade.
//!
//! A node of that release chooses its requests by the cluster's `metadata.version`, so the nodes
//! also roll in clusters whose earlier upgrades were never finalized.

use super::{FINALIZE, LoadedCluster, NODES, check, form_old_cluster, new_binary, old_binary, supported_version};
use crate::harness::{Cluster, call};
use crate::released::{command, extract_to, fixtures, metadata_version, planned, try_command, try_command_at};
use crate::support_bundle::Bundle;
use rookery_protocol::ErrorCode;
use rookery_protocol::messages::update_features::FeatureUpdateKey;
use rookery_protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};
use std::path::Path;

#[test]
#[ignore = "needs a released binary: make test-upgrade"]
fn a_finalized_cluster_loses_nothing() {
    roll(form_old_cluster());
}

#[test]
#[ignore = "needs a released binary: make test-upgrade"]
fn a_cluster_at_metadata_version_1_loses_nothing() {
    roll(grow_first_release(&[("metadata.version", 1)]));
}

#[test]
#[ignore = "needs a released binary: make test-upgrade"]
fn a_cluster_at_metadata_version_7_loses_nothing() {
    roll(grow_first_release(&[
        ("metadata.version", 7),
        ("transaction.version", 2),
        ("group.version", 1),
        ("streams.version", 1),
        ("share.version", 2),
    ]));
}

#[test]
#[ignore = "needs a released binary: make test-upgrade"]
fn a_cluster_with_acls_and_a_secret_loses_nothing() {
    let mut cluster = old_cluster_with_acls();
    cluster.share_secret();
    cluster.launch_all();
    let mut test = LoadedCluster::start(cluster);
    let level = metadata_version(&test.cluster, 0);
    (0..NODES).for_each(|i| restart(&mut test, i, &new_binary()));
    test.check_before_finalizing(level);
}

#[test]
#[ignore = "needs a released binary: make test-upgrade"]
fn the_previous_release_replays_the_journal_of_killed_nodes() {
    let mut test = LoadedCluster::start(form_old_cluster());
    (0..NODES).for_each(|i| restart(&mut test, i, &new_binary()));
    let LoadedCluster { mut cluster, load, mut acknowledged, .. } = test;
    // The previous release would store such small batches in the index instead.
    command(&cluster, "topic create small --partitions 1 --replication-factor 3 --bootstrap");
    (0..19).for_each(|record| cluster.produce("small", record..record + 1));
    load.finish(&mut acknowledged);
    cluster.produce("small", 19..20);
    acknowledged.topics.push(("small".into(), 20));

    (0..NODES).for_each(|i| cluster.kill(i));
    cluster.binary = old_binary();
    cluster.launch_all();
    (0..NODES).for_each(|i| cluster.wait_in_sync(i));
    check(&cluster, &acknowledged);
}

/// Follows the release notes.
#[test]
#[ignore = "needs a released binary: make test-upgrade"]
fn a_cluster_with_acls_gets_its_secret_in_three_rounds() {
    let mut cluster = old_cluster_with_acls();
    cluster.launch_all();
    let mut test = LoadedCluster::start(cluster);
    let level = metadata_version(&test.cluster, 0);
    test.cluster.share_secret();
    for mode in ["accept", "send", "require"] {
        test.cluster.settings.retain(|setting| !setting.starts_with("peer.security"));
        test.cluster.settings.push(format!("peer.security={mode}"));
        (0..NODES).for_each(|i| restart(&mut test, i, &new_binary()));
    }
    test.check_before_finalizing(level);
}

#[test]
#[ignore = "needs a released binary: make test-upgrade"]
fn a_support_bundle_names_the_nodes_that_are_not_upgraded() {
    let mut cluster = form_old_cluster();
    cluster.terminate(0);
    cluster.binary = new_binary();
    cluster.launch(0);
    cluster.wait_ready(0);
    let bundle = Bundle::collect(&cluster, 0);
    let missing = bundle.missing();
    assert!(missing.keys().eq(["nodes/2", "nodes/3"]), "{missing:?}");
    assert!(missing.values().all(|reason| reason.contains("release 0.4.0")), "{missing:?}");
    let error = try_command_at(&cluster, 1, "support-bundle --http").unwrap_err();
    assert!(error.contains("select an upgraded node"), "{error}");
}

fn old_cluster_with_acls() -> Cluster {
    let mut cluster = planned(NODES);
    cluster.binary = old_binary();
    cluster.settings = ["authorizer.class.name=standard", "super.users=User:ANONYMOUS"].map(String::from).into();
    cluster
}

/// Three nodes of the old binary with these feature levels, `metadata.version` first. A new cluster
/// has the newest levels, so this one grows from the data directory of 0.1.0.
fn grow_first_release(levels: &[(&str, i16)]) -> Cluster {
    let mut cluster = planned(NODES);
    cluster.binary = old_binary();
    extract_to(&fixtures().join("data/directory-2-metadata-1.tar.gz"), &cluster.data_dir(0));
    cluster.listed = 1;
    cluster.launch_all();
    for i in 1..NODES {
        cluster.until("the voter is added", || cluster.add_voter(i, 0).status.success().then_some(()));
    }
    cluster.listed = NODES;
    command(&cluster, "reassign replication-factor 3 --yes --http");
    let response = update_features(&cluster, levels);
    assert_eq!(response.error_code, ErrorCode::None.code(), "{response:?}");
    cluster.until("every node has the level", || {
        (0..NODES).all(|i| metadata_version(&cluster, i) == levels[0].1).then_some(())
    });
    cluster
}

fn update_features(cluster: &Cluster, levels: &[(&str, i16)]) -> UpdateFeaturesResponse {
    let update = |&(name, level): &(&str, i16)| FeatureUpdateKey {
        feature: name.into(),
        max_version_level: level,
        ..Default::default()
    };
    let request = UpdateFeaturesRequest { feature_updates: levels.iter().map(update).collect(), ..Default::default() };
    call(cluster.nodes[0].kafka, 2, &request)
}

fn roll(cluster: Cluster) {
    let old = old_binary();
    let new = new_binary();
    let level = metadata_version(&cluster, 0);
    let mut test = LoadedCluster::start(cluster);

    for binary in [&new, &old] {
        (0..NODES).for_each(|i| restart(&mut test, i, binary));
    }
    restart(&mut test, 0, &new);
    restart(&mut test, 1, &new);
    // The controller moves in both directions between the versions.
    for old_node_leads in [true, false, true] {
        move_controller(&test.cluster, |i| (i == 2) == old_node_leads);
        test.use_every_node();
        if supported_version(&test.cluster, 0) > test.old_supported {
            check_finalizing_is_refused(&test.cluster, test.old_supported);
        }
    }
    restart(&mut test, 2, &new);
    test.check_before_finalizing(level);
    test.finalize_and_check();
}

fn restart(test: &mut LoadedCluster, i: usize, binary: &Path) {
    test.stop(i);
    test.launch(i, binary);
}

fn move_controller(cluster: &Cluster, is_wanted: impl Fn(usize) -> bool) {
    cluster.until("the controller moves", || {
        let controller = cluster.controller(0)?;
        if !is_wanted(controller) {
            cluster.quorum(&["transfer"], controller);
        }
        is_wanted(controller).then_some(())
    });
    (0..NODES).for_each(|i| cluster.wait_in_sync(i));
}

/// Node 3 runs the old binary.
fn check_finalizing_is_refused(cluster: &Cluster, old_supported: i16) {
    let error = try_command(cluster, FINALIZE).expect_err("finalized beside an old node");
    eprintln!("finalizing is refused: {}", error.trim());
    assert!(error.contains("older version: 3"), "{error}");
    let error = try_command_at(cluster, 2, FINALIZE).expect_err("finalized through an old node");
    assert!(error.contains("upgrade every node first"), "{error}");
    // The command checks before it asks the controller; Kafka's tools do not.
    let response = update_features(cluster, &[("metadata.version", old_supported + 1)]);
    assert_eq!(response.error_code, ErrorCode::InvalidUpdateVersion.code(), "{response:?}");
}
