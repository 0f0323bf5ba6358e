//! Upgrades of three nodes under load, from the released binary in `ROOKERY_OLD`.
//! `make test-upgrade` runs `rolling` for the previous release, and `full_stop` for an older one.

mod full_stop;
mod load;
mod rolling;

use super::{api_versions, command, committed_offset, metadata_version, path_from, planned, start_reclaim_pass};
use super::{try_command, try_command_at};
use crate::harness::{BINARY, Cluster, expected, refused_by, server_args};
use load::{Acknowledged, COMMITTABLE, Load, READ};
use std::path::{Path, PathBuf};

const NODES: usize = 3;
const FINALIZE: &str = "cluster finalize-upgrade --yes --http";

fn old_binary() -> PathBuf {
    path_from("ROOKERY_OLD")
}

fn new_binary() -> PathBuf {
    std::env::var_os("ROOKERY").map_or(BINARY.into(), PathBuf::from)
}

/// The highest `metadata.version` that a node's binary supports.
fn supported_version(cluster: &Cluster, i: usize) -> i16 {
    let features = api_versions(cluster, i).supported_features;
    features.iter().find(|feature| feature.name == "metadata.version").unwrap().max_version
}

fn form_old_cluster() -> Cluster {
    let mut cluster = planned(NODES);
    cluster.binary = old_binary();
    cluster.launch_all();
    cluster
}

struct LoadedCluster {
    cluster: Cluster,
    load: Load,
    acknowledged: Acknowledged,
    /// The highest `metadata.version` of the old binary.
    old_supported: i16,
}

impl LoadedCluster {
    /// Loads a cluster of the old binary with that binary's clients.
    fn start(cluster: Cluster) -> Self {
        command(&cluster, &format!("topic create {READ} --partitions 1 --replication-factor 3 --bootstrap"));
        cluster.produce(READ, 0..COMMITTABLE);
        let mut load = Load::start(&cluster, "old-clients");
        load.wait_for_progress(&cluster);
        let acknowledged = Acknowledged { topics: vec![(READ.into(), COMMITTABLE)], commits: Vec::new() };
        Self { old_supported: supported_version(&cluster, 0), cluster, load, acknowledged }
    }

    fn terminate(&mut self, i: usize) {
        assert!(self.cluster.terminate(i).success(), "{}", self.cluster.tail(i));
    }

    /// Stops a node and lets it fall behind.
    fn stop(&mut self, i: usize) {
        self.terminate(i);
        self.load.wait_for_progress(&self.cluster);
    }

    /// Starts a node, waits until it has caught up, and makes it lead its partitions again.
    fn launch(&mut self, i: usize, binary: &Path) {
        let cluster = &mut self.cluster;
        cluster.binary = binary.into();
        cluster.launch(i);
        cluster.wait_ready(i);
        (0..NODES).for_each(|i| cluster.wait_in_sync(i));
        for topic in [&self.load.topic, "__consumer_offsets"] {
            let elect = format!("topic elect {topic} --bootstrap");
            cluster.until("preferred leaders", || try_command(cluster, &elect).ok());
        }
        self.use_every_node();
        eprintln!("node {} runs {}", i + 1, binary.display());
    }

    /// Writes a new topic, so that every mix of versions has written metadata. Then reads its lag
    /// from the HTTP API of each node, which has to call the other nodes.
    fn use_every_node(&mut self) {
        let cluster = &self.cluster;
        let topic = format!("step-{}", self.acknowledged.topics.len());
        command(cluster, &format!("topic create {topic} --partitions {NODES} --replication-factor 3 --bootstrap"));
        cluster.produce(&topic, 0..COMMITTABLE);
        command(cluster, &format!("group reset {topic} {topic} --to earliest --bootstrap"));
        for i in 0..NODES {
            cluster.until(&format!("node {} reports the lag in {topic}", i + 1), || {
                let group = try_command_at(cluster, i, &format!("group describe {topic} --http")).ok()?;
                let lag: Option<u64> =
                    group["lags"].as_array()?.iter().map(|partition| partition["lag"].as_u64()).sum();
                (lag? == COMMITTABLE as u64).then_some(())
            });
        }
        self.acknowledged.topics.push((topic, COMMITTABLE));
        self.load.wait_for_progress(cluster);
    }

    /// Replaces the clients with those of the new binary, which all nodes run, and reads everything
    /// back. The level must still be `level`.
    fn check_before_finalizing(&mut self, level: i16) {
        let new_clients = Load::start(&self.cluster, "new-clients");
        std::mem::replace(&mut self.load, new_clients).finish(&mut self.acknowledged);
        check(&self.cluster, &self.acknowledged);
        assert!((0..NODES).all(|i| metadata_version(&self.cluster, i) == level));
    }

    /// Finalizes under load. Then reads everything back after a kill -9 of all nodes.
    fn finalize_and_check(mut self) {
        let cluster = &self.cluster;
        let newest = supported_version(cluster, 0);
        command(cluster, FINALIZE);
        cluster.until("every node reports the new version", || {
            (0..NODES).all(|i| metadata_version(cluster, i) == newest).then_some(())
        });
        cluster.until("nothing is left to finalize", || {
            cluster.get(0, "/admin/v1/upgrade").filter(|upgrade| upgrade["state"] == "finalized")
        });
        start_reclaim_pass(cluster);
        // From finalization on, a store sorts small batches by partition, and reports the bytes.
        let has_sorter = |i| {
            let metrics = cluster.metrics(i);
            let is_zero = |name: &&str| metrics.contains(&format!("\nrookery_storage_{name} 0\n"));
            !["unsorted_bytes", "sorted_bytes_total"].iter().all(is_zero)
        };
        cluster.until("every store is converted for sorting", || (0..NODES).all(has_sorter).then_some(()));

        self.stop(2);
        if newest > self.old_supported {
            let node = &self.cluster.nodes[2];
            let ports = [node.kafka, node.peer, node.http];
            let arguments = server_args(3, node.role, &self.cluster.data_dir(2), ports, &self.cluster.voters());
            let (error, _) = refused_by(&old_binary(), &arguments);
            eprintln!("the old binary is refused: {error}");
            assert!(error.contains("version"), "{error}");
        }
        self.launch(2, &new_binary());

        self.load.finish(&mut self.acknowledged);
        (0..NODES).for_each(|i| self.cluster.kill(i));
        self.cluster.launch_all();
        self.cluster.wait_in_sync(0);
        check(&self.cluster, &self.acknowledged);
    }
}

fn check(cluster: &Cluster, Acknowledged { topics, commits }: &Acknowledged) {
    for (topic, records) in topics {
        let read = cluster.consume(topic);
        assert!(read == expected(*records), "the {} records in {topic} are not the {records} acknowledged", read.len());
    }
    for (group, offset) in commits {
        assert_eq!(committed_offset(cluster, group), *offset, "{group}");
    }
    let records: usize = topics.iter().map(|(_, records)| records).sum();
    eprintln!("read back {records} records in {} topics, and {} offsets", topics.len(), commits.len());
}
