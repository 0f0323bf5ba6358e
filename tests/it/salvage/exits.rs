//! Targeted damage on a single node: the data and the report after a salvage or a quorum recovery
//! are correct.
//!
//! A salvage rebuilds a damaged store from what is readable, and reports what is lost.

use super::{accept_losses, files, reported, warnings};
use crate::harness::{Cluster, Role, call, expected};
use crate::mirroring::run;
use crate::quorum_recover::recover;
use crate::raw_clients::{Producer, send};
use rookery_protocol::ErrorCode;
use rookery_protocol::messages::add_partitions_to_txn::AddPartitionsToTxnTopic;
use rookery_protocol::messages::{AddPartitionsToTxnRequest, DescribeTransactionsRequest, EndTxnRequest};
use serde_json::json;
use std::fs;

/// Zeroes the last `count` copies of `text` in the journal.
pub fn erase_last(cluster: &Cluster, text: &str, count: usize) {
    let mut erased = 0;
    for path in files(cluster, 0, ".journal") {
        let mut bytes = fs::read(&path).unwrap();
        let found: Vec<_> = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(text.as_bytes())).collect();
        for at in found.iter().rev().take(count) {
            bytes[*at..][..64].fill(0);
            erased += 1;
        }
        fs::write(path, bytes).unwrap();
    }
    assert_eq!(erased, count);
}

pub fn create(cluster: &Cluster, topic: &str, more: &[&str]) {
    cluster.rookery(&[&["topic", "create", topic, "--partitions", "1"], more].concat(), "");
}

#[test]
fn a_lost_coordinator_record_commits_no_later_transaction() {
    let mut cluster = Cluster::planned(&[Role::Both]);
    cluster.launch_with(0, &["--set=transaction.state.log.num.partitions=1"]);
    cluster.wait_ready(0);
    create(&cluster, "t", &[]);
    // Batches of this size lie in the journal.
    let id = "p".repeat(300) + &"q".repeat(300);
    let describe = DescribeTransactionsRequest { transactional_ids: vec![id.as_str().into()] };
    let state = |cluster: &Cluster| {
        send(cluster, 0, &describe, |r| r.transaction_states[0].error_code).transaction_states.remove(0)
    };
    let mut producer = Producer::init(&cluster, &id);
    let (producer_id, producer_epoch) = (state(&cluster).producer_id, state(&cluster).producer_epoch);
    let add = AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: id.as_str().into(),
        v3_and_below_producer_id: producer_id,
        v3_and_below_producer_epoch: producer_epoch,
        v3_and_below_topics: vec![AddPartitionsToTxnTopic { name: "t".into(), partitions: vec![0] }],
        ..Default::default()
    };
    let commit = EndTxnRequest { transactional_id: id.as_str().into(), producer_id, producer_epoch, committed: true };
    for value in ["committed", "never committed"] {
        send(&cluster, 3, &add, |r| r.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code);
        producer.produce_in_version(9, "t", value);
        if value == "committed" {
            send(&cluster, 3, &commit, |r| r.error_code);
            cluster.until("it is complete", || (state(&cluster).transaction_state == "CompleteCommit").then_some(()));
        }
    }
    assert!(cluster.terminate(0).success());
    erase_last(&cluster, &id, 2);

    let report = accept_losses(&cluster);
    assert_eq!(reported(&report, "__transaction_state")["affected"]["transactional_ids"], json!([id]));
    cluster.launch_all();
    cluster
        .until("the markers are written", || state(&cluster).transaction_state.starts_with("Complete").then_some(()));
    assert_eq!(cluster.consume("t"), ["committed"]);
    assert_eq!(call(cluster.nodes[0].kafka, 3, &commit).error_code, ErrorCode::ProducerFenced.code());
    Producer::init(&cluster, &id).produce("t", "next").commit();
    cluster.until("the successor commits", || (cluster.consume("t") == ["committed", "next"]).then_some(()));
}

#[test]
fn the_report_names_the_keys_whose_last_record_precedes_a_hole() {
    let mut cluster = Cluster::start(1);
    create(&cluster, "t", &["--config", "cleanup.policy=compact"]);
    let lost = "x".repeat(300) + &"y".repeat(300);
    for line in ["stale:1", "rewritten:1", &format!("stale:{lost}"), "rewritten:2", "later:1"] {
        cluster.rookery(&["produce", "t", "--key-separator", ":", "--compression", "none"], line);
    }
    assert!(cluster.terminate(0).success());
    erase_last(&cluster, &lost, 1);
    assert_eq!(reported(&accept_losses(&cluster), "t")["affected"]["keys"], json!(["stale"]));
}

#[test]
fn the_report_of_a_directory_without_a_metadata_log_names_topics_and_keys() {
    let mut cluster = Cluster::planned(&[Role::Broker, Role::Controller]);
    cluster.launch_all();
    create(&cluster, "t", &["--config", "cleanup.policy=compact"]);
    let lost = "x".repeat(300) + &"y".repeat(300);
    for line in ["stale:1", &format!("stale:{lost}"), "later:1"] {
        cluster.rookery(&["produce", "t", "--key-separator", ":", "--compression", "none"], line);
    }
    cluster.until("the node has stored the name", || {
        let names = fs::read(cluster.data_dir(0).join("log.topics")).ok()?;
        String::from_utf8_lossy(&names).contains("\"t\"").then_some(())
    });
    assert!(cluster.terminate(0).success());
    erase_last(&cluster, &lost, 1);
    assert_eq!(reported(&accept_losses(&cluster), "t")["affected"]["keys"], json!(["stale"]));
}

#[test]
fn a_salvage_accepts_the_loss_that_a_start_has_found_and_names_groups_queues_and_subjects() {
    let mut cluster = Cluster::start(1);
    create(&cluster, "t", &[]);
    cluster.produce("t", 0..100);
    cluster.until("the offset is committed", || (cluster.commit_offset(0, "t", 7) == "NONE").then_some(()));
    run(&cluster, "queue create jobs --topic t");
    run(&cluster, "queue receive jobs --wait 1m --accept");
    let schema = cluster.data_dir(0).with_extension("avsc");
    fs::write(&schema, r#""string""#).unwrap();
    run(&cluster, &format!("schema register orders {}", schema.display()));
    assert!(cluster.terminate(0).success());
    // Without `sync.mark`, the node cannot tell whether its last commits are lost.
    fs::remove_file(cluster.data_dir(0).join("sync.mark")).unwrap();
    cluster.launch(0);
    cluster.until("the node names the command", || {
        let reasons = cluster.not_ready(0).unwrap_or_default() + &warnings(&cluster, 0);
        reasons.contains("accept the loss with `rookery salvage").then_some(())
    });
    assert!(cluster.terminate(0).success());
    let report = accept_losses(&cluster);
    assert_eq!(report["lacks_commits"], true);
    for (kind, name) in [("groups", "g"), ("queues", "jobs"), ("subjects", "orders")] {
        let logs = report["partitions"].as_array().unwrap();
        let named = logs.iter().filter_map(|log| log["affected"][kind].as_array()).flatten();
        assert_eq!(Vec::from_iter(named), [name], "{report}");
    }
    cluster.launch_all();
    cluster.wait_in_sync(0);
    assert_eq!(cluster.consume("t"), expected(100));
    cluster.until("the loss is over", || (!cluster.data_dir(0).join("log.dropped").exists()).then_some(()));
}

#[test]
fn a_sole_voter_recovers_from_damage_to_any_file_of_its_metadata_log() {
    let mut cluster = Cluster::start(1);
    create(&cluster, "t", &[]);
    cluster.produce("t", 0..100);
    for name in ["CURRENT", "MANIFEST", "sync.mark", "voter.id"] {
        assert!(cluster.terminate(0).success());
        let files = crate::tiering::files(&cluster.data_dir(0).join("quorum"));
        let path = files.iter().find(|path| path.file_name().unwrap().to_str().unwrap().starts_with(name)).unwrap();
        fs::write(path, vec![0; path.metadata().unwrap().len() as usize]).unwrap();
        cluster.launch(0);
        while cluster.is_running(0) {
            assert!(cluster.not_ready(0).is_some(), "it starts without {name}");
        }
        let command = format!("`rookery quorum recover --data-dir {}`", cluster.data_dir(0).display());
        assert!(cluster.tail(0).contains(&command), "{}", cluster.tail(0));
        assert_eq!(recover(&cluster.data_dir(0), &["--dry-run"]).unwrap()["skipped_entries"], 0, "{name}");
        recover(&cluster.data_dir(0), &[]).unwrap();
        cluster.launch_all();
        cluster.wait_in_sync(0);
        assert_eq!(cluster.consume("t"), expected(100), "{name}");
    }
}
