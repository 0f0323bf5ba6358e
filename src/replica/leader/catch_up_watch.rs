//! Reports replicas on running brokers that stay outside the ISR without progress.
//!
//! A follower reports its own errors. This check on the leader needs no cooperation, so it also
//! finds a follower that sees no error or does not fetch.
//!
//! 1. A replica is watched while this broker leads its partition, its own broker is active, and it
//!    is outside the ISR, not being removed and not throttled. A throttle may pause it for minutes.
//!    A rate of 0 never lets it catch up, so such a replica is watched too. One that is excluded
//!    for its slow disk is not.
//! 2. It makes progress when it reports another synced offset.
//! 3. The replicas of one broker take turns in one stream, so the progress of any of them counts
//!    for all. A stuck one is reported once the others have caught up.
//!
//! The watch only reports; it changes nothing.

use crate::follower::throttle::UNLIMITED;
use crate::table::PartitionTable;
use rookery_base::stalls::{Kind, StallGuard, Stalls, Work};
use rookery_raft::controller::balancer_control::running_move;
use rookery_raft::ids::{MetadataOffset, NodeId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use rookery_raft::image::broker_configs::BrokerConfigs;
use rookery_raft::image::config_def::{FOLLOWER_THROTTLED_RATE, FOLLOWER_THROTTLED_REPLICAS, is_listed_replica};
use std::collections::BTreeMap;

/// Bounds the work of one check.
const REPORTED_PER_BROKER_MAX: usize = 500;

pub(crate) struct CatchUpWatch {
    node: NodeId,
    stalls: Stalls,
    /// The image from which `brokers` was built.
    scanned_at: Option<MetadataOffset>,
    brokers: BTreeMap<NodeId, BTreeMap<TopicIdPartition, WatchedReplica>>,
}

#[derive(Default)]
struct WatchedReplica {
    /// The last synced offset that the replica has reported.
    synced: Option<i64>,
    has_zero_rate: bool,
    stall: Option<StallGuard>,
}

impl CatchUpWatch {
    pub fn new(node: NodeId, stalls: Stalls) -> Self {
        Self { node, stalls, scanned_at: None, brokers: BTreeMap::new() }
    }

    /// Compares each watched replica with the last check.
    pub fn check(&mut self, table: &PartitionTable) {
        let image = table.image.load_full();
        if self.scanned_at.replace(image.offset) != Some(image.offset) {
            self.scan(&image);
        }
        for (broker, replicas) in &mut self.brokers {
            let mut has_progressed = false;
            for (id, watched) in replicas.iter_mut() {
                let synced = table.get(*id).and_then(|partition| {
                    partition.with_leader(|leader| Some(leader.follower(*broker)?.fetched?.synced)).flatten()
                });
                has_progressed |= synced.is_some_and(|synced| watched.synced.replace(synced) != Some(synced));
            }
            if has_progressed {
                replicas.values_mut().for_each(|watched| watched.stall = None);
                continue;
            }
            for (id, watched) in replicas.iter_mut().take(REPORTED_PER_BROKER_MAX) {
                let Some(partition) = table.get(*id) else { continue };
                let stall = watched.stall.get_or_insert_with(|| {
                    let work = Work::new(Kind::CatchUp, format!("bring broker {broker} into the ISR of"));
                    self.stalls.guard(work.on(*id).with_peer(*broker))
                });
                let log_end = partition.log().offsets().log_end;
                match watched.synced {
                    _ if watched.has_zero_rate => stall.failed(format_args!("its {FOLLOWER_THROTTLED_RATE} is 0")),
                    Some(synced) => stall.failed(format_args!("it stays at offset {synced} of {log_end}")),
                    None => stall.failed("no fetch of it has been accepted"),
                }
            }
        }
    }

    fn scan(&mut self, image: &MetadataImage) {
        let mut before = std::mem::take(&mut self.brokers);
        for (id, state) in image.topics.partitions().filter(|(_, state)| state.leader == self.node) {
            for broker in state.replicas.iter().filter(|id| !state.isr.contains(id) && !state.removing.contains(id)) {
                // The balancer throttles its own moves.
                if !image.cluster.is_active(*broker) || running_move(image, id).is_some() {
                    continue;
                }
                let topic = image.topics.by_id(id.topic_id);
                let min_isr = topic.map_or(1, |topic| image.min_isr(&topic.name, state.replication_factor()));
                if image.cluster.excludes_slow_replica(state, *broker, &state.isr, min_isr) {
                    continue;
                }
                let rate = throttled_rate(image, id, *broker);
                if matches!(rate, 0 | UNLIMITED) {
                    let watched = before.get_mut(broker).and_then(|replicas| replicas.remove(&id));
                    let watched = WatchedReplica { has_zero_rate: rate == 0, ..watched.unwrap_or_default() };
                    self.brokers.entry(*broker).or_default().insert(id, watched);
                }
            }
        }
    }
}

/// The bytes per second at which the dynamic configs let `broker` copy the partition.
fn throttled_rate(image: &MetadataImage, id: TopicIdPartition, broker: NodeId) -> u64 {
    let topic = image.topics.by_id(id.topic_id);
    let list = topic.and_then(|topic| image.configs.topic(&topic.name, FOLLOWER_THROTTLED_REPLICAS));
    let Some(list) = list else { return UNLIMITED };
    let rate = BrokerConfigs::new(broker, []).number(image, FOLLOWER_THROTTLED_RATE) as u64;
    if rate != UNLIMITED && is_listed_replica(list, id.partition, broker) { rate } else { UNLIMITED }
}
