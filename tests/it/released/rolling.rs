//! A rolling upgrade, rollback and second upgrade of three nodes under load: `make test-upgrade`.
//!
//! The clients are those of the released binary. One producer writes throughout and must see no
//! error. Each offset commit goes to a group of its own, so that no later commit can hide its loss.

use super::{command, committed_offset, metadata_version, path_from, start_reclaim_pass, try_command};
use crate::harness::{BINARY, Cluster, Role, Stream, ask, expected, refused_by, run, server_args};
use rookery_protocol::ErrorCode;
use rookery_protocol::messages::UpdateFeaturesRequest;
use rookery_protocol::messages::update_features::FeatureUpdateKey;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

const NODES: usize = 3;
const FINALIZE: &str = "cluster finalize-upgrade --yes --http";
/// The number of records in the topic that the groups commit offsets for.
const COMMITTABLE: usize = 1000;

#[test]
#[ignore = "needs the released binary: make test-upgrade"]
fn an_upgrade_a_rollback_and_a_finalized_upgrade_lose_nothing() {
    let old = path_from("ROOKERY_OLD");
    let new = std::env::var_os("ROOKERY").map_or(BINARY.into(), PathBuf::from);
    let mut test = LoadedCluster::start(&old);
    let released = metadata_version(&test.cluster, 0);

    for binary in [&new, &old] {
        (0..NODES).for_each(|i| test.restart(i, binary));
    }
    test.restart(0, &new);
    test.restart(1, &new);
    let has_newer_version = rookery_raft::image::supported_features()["metadata.version"].max > released;
    // The controller moves in both directions between the versions.
    for old_node_leads in [true, false, true] {
        test.move_controller(|i| (i == 2) == old_node_leads);
        if has_newer_version {
            check_finalizing_is_refused(&test.cluster, released);
        }
    }
    test.restart(2, &new);
    assert!((0..NODES).all(|i| metadata_version(&test.cluster, i) == released));

    if has_newer_version {
        command(&test.cluster, FINALIZE);
        let is_finalized = |i| metadata_version(&test.cluster, i) > released;
        test.cluster.until("every node reports the new version", || (0..NODES).all(is_finalized).then_some(()));
        start_reclaim_pass(&test.cluster);
        let has_sorter = |i| {
            let metrics = test.cluster.metrics(i);
            let is_zero = |name: &&str| metrics.contains(&format!("\nrookery_storage_{name} 0\n"));
            !["unsorted_bytes", "sorted_bytes_total"].iter().all(is_zero)
        };
        test.cluster.until("every store is converted for sorting", || (0..NODES).all(has_sorter).then_some(()));

        test.stop(2);
        let node = &test.cluster.nodes[2];
        let ports = [node.kafka, node.peer, node.http];
        let (error, _) =
            refused_by(&old, &server_args(3, node.role, &test.cluster.data_dir(2), ports, &test.cluster.voters()));
        eprintln!("the old binary is refused: {error}");
        assert!(error.contains("version"), "{error}");
        test.launch(2, &new);
    }
    test.cluster.until("nothing is left to finalize", || {
        test.cluster.get(0, "/admin/v1/upgrade").filter(|upgrade| upgrade["state"] == "finalized")
    });
    test.check();
}

/// Node 3 runs the released binary.
fn check_finalizing_is_refused(cluster: &Cluster, released: i16) {
    let error = try_command(cluster, FINALIZE).expect_err("finalized beside an old node");
    eprintln!("finalizing is refused: {}", error.trim());
    assert!(error.contains("older version: 3"), "{error}");
    // The command checks before it asks the controller; Kafka's tools do not.
    let update =
        FeatureUpdateKey { feature: "metadata.version".into(), max_version_level: released + 1, ..Default::default() };
    let request = UpdateFeaturesRequest { feature_updates: vec![update], ..Default::default() };
    let response = ask(cluster.nodes[0].kafka, 2, &request);
    assert_eq!(response.error_code, ErrorCode::InvalidUpdateVersion.code(), "{response:?}");
}

struct LoadedCluster {
    cluster: Cluster,
    producer: Stream,
    committer: Committer,
    /// One topic for each restart, so that every mix of versions has written metadata.
    topics: Vec<String>,
}

impl LoadedCluster {
    fn start(binary: &Path) -> Self {
        let mut cluster = Cluster::planned(&[Role::Both; NODES]);
        cluster.binary = binary.into();
        cluster.launch_all();
        command(&cluster, "topic create load --partitions 6 --bootstrap");
        command(&cluster, "topic create read --partitions 1 --bootstrap");
        cluster.produce("read", 0..COMMITTABLE);
        let (producer, committer) = (cluster.stream("load"), Committer::start(&cluster));
        let mut started = Self { cluster, producer, committer, topics: Vec::new() };
        started.wait_for_load();
        started
    }

    fn wait_for_load(&mut self) {
        let records = self.producer.written() + 500;
        let commits = self.committer.count() + 3;
        self.cluster.until("the clients make progress", || {
            (self.producer.written() >= records && self.committer.count() >= commits).then_some(())
        });
    }

    fn restart(&mut self, i: usize, binary: &Path) {
        self.stop(i);
        self.launch(i, binary);
    }

    /// Stops a node and lets it fall behind.
    fn stop(&mut self, i: usize) {
        assert!(self.cluster.terminate(i).success(), "{}", self.cluster.tail(i));
        self.wait_for_load();
    }

    /// Starts a node, waits until it has caught up, and makes it lead its partitions again.
    fn launch(&mut self, i: usize, binary: &Path) {
        let cluster = &mut self.cluster;
        cluster.binary = binary.into();
        cluster.launch(i);
        cluster.wait_ready(i);
        (0..NODES).for_each(|i| cluster.wait_in_sync(i));
        for topic in ["load", "__consumer_offsets"] {
            cluster
                .until("preferred leaders", || try_command(cluster, &format!("topic elect {topic} --bootstrap")).ok());
        }
        let topic = format!("restart-{}", self.topics.len());
        command(cluster, &format!("topic create {topic} --partitions 3 --bootstrap"));
        cluster.produce(&topic, 0..COMMITTABLE);
        self.topics.push(topic);
        self.wait_for_load();
        eprintln!("node {} runs {}", i + 1, binary.display());
    }

    fn move_controller(&self, is_wanted: impl Fn(usize) -> bool) {
        self.cluster.until("the controller moves", || {
            let controller = self.cluster.controller(0)?;
            if !is_wanted(controller) {
                self.cluster.quorum(&["transfer"], controller);
            }
            is_wanted(controller).then_some(())
        });
        (0..NODES).for_each(|i| self.cluster.wait_in_sync(i));
    }

    /// Ends the load, then reads everything back after a kill -9 of all nodes.
    fn check(mut self) {
        let records = self.producer.finish();
        let commits = self.committer.finish();
        (0..NODES).for_each(|i| self.cluster.kill(i));
        self.cluster.launch_all();
        self.cluster.wait_in_sync(0);
        let read = self.cluster.consume("load");
        assert!(read == expected(records), "the {} records read are not the {records} acknowledged", read.len());
        for topic in &self.topics {
            assert_eq!(self.cluster.consume(topic), expected(COMMITTABLE), "{topic}");
        }
        for (group, offset) in &commits {
            assert_eq!(committed_offset(&self.cluster, group), *offset, "{group}");
        }
        eprintln!("read back {records} records, {} offsets and {} topics", commits.len(), self.topics.len());
    }
}

/// Commits offsets in a thread until it is finished or dropped.
struct Committer {
    running: mpsc::Sender<()>,
    thread: JoinHandle<()>,
    receiver: mpsc::Receiver<(String, i64)>,
    acknowledged: Vec<(String, i64)>,
}

impl Committer {
    fn start(cluster: &Cluster) -> Self {
        let binary = cluster.binary.clone();
        let bootstrap = cluster.bootstrap();
        let (running, stopped) = mpsc::channel();
        let (sender, receiver) = mpsc::channel();
        let thread = thread::spawn(move || {
            let is_running = || stopped.recv_timeout(Duration::from_millis(100)) == Err(RecvTimeoutError::Timeout);
            for number in (0..).take_while(|_| is_running()) {
                let group = format!("group-{number}");
                let offset = number % COMMITTABLE as i64;
                let args = ["group", "reset", &group, "read", "--to", &offset.to_string(), "--bootstrap", &bootstrap];
                if run(&binary, &args, "").status.success() {
                    sender.send((group, offset)).unwrap();
                }
            }
        });
        Self { running, thread, receiver, acknowledged: Vec::new() }
    }

    fn count(&mut self) -> usize {
        self.acknowledged.extend(self.receiver.try_iter());
        self.acknowledged.len()
    }

    /// Returns the group and offset of every acknowledged commit.
    fn finish(self) -> Vec<(String, i64)> {
        drop(self.running);
        self.thread.join().unwrap();
        self.acknowledged.into_iter().chain(self.receiver).collect()
    }
}
