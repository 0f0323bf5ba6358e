//! Stores the brokers' reports about their logs of partitions without a leader. The active
//! controller compares them to elect a leader from outside the ISR ([`super::log_election`]).

use super::log_summary::LogSummary;
use crate::ids::{BrokerEpoch, NodeId, PartitionEpoch, TopicIdPartition};
use crate::image::MetadataImage;
use crate::record::{FeatureLevel, PartitionRegistration};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// A broker counts as starting for this long after it last said so.
const STARTING_EXPIRES: Duration = Duration::from_secs(4);

/// A broker's report about its replica of a partition without a leader.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LogReport {
    /// The partition.
    pub partition: TopicIdPartition,
    /// The state of the partition that the replica had applied when it read its log.
    pub partition_epoch: PartitionEpoch,
    /// `None` while the log is offline.
    pub log: Option<LogSummary>,
    /// Whether the replica has been in the ISR since its store was opened.
    pub has_been_in_isr: bool,
    /// Whether `rookery restore` wrote the data directory.
    pub is_restored: bool,
}

impl LogReport {
    /// The report of a replica that has restarted.
    pub fn new(partition: TopicIdPartition, partition_epoch: PartitionEpoch, log: Option<LogSummary>) -> Self {
        Self { partition, partition_epoch, log, has_been_in_isr: false, is_restored: false }
    }

    pub(super) fn is_current(&self, image: &MetadataImage) -> bool {
        image.partition(self.partition).is_some_and(|p| !p.has_leader() && p.partition_epoch == self.partition_epoch)
    }
}

struct ReceivedReport {
    report: LogReport,
    broker_epoch: BrokerEpoch,
    first_at: Duration,
}

impl ReceivedReport {
    fn is_current(&self, image: &MetadataImage, broker: NodeId) -> bool {
        image.cluster.broker(broker).is_some_and(|broker| broker.epoch() == self.broker_epoch)
            && self.report.is_current(image)
    }
}

/// Soft state: at most one report for each replica.
#[derive(Default)]
pub(super) struct LogReports {
    pub(super) is_enabled: bool,
    received: BTreeMap<(TopicIdPartition, NodeId), ReceivedReport>,
    starting: BTreeMap<NodeId, Duration>,
    /// The time for which the controller's lease had lapsed, in which no broker could report.
    /// Stored times exclude it.
    paused: Duration,
}

impl LogReports {
    /// Whether only a comparison may elect a leader from outside the ISR.
    pub fn are_required(&self, image: &MetadataImage, partition: &PartitionRegistration) -> bool {
        self.is_enabled && partition.replicas.len() > 1 && image.features.is_finalized(FeatureLevel::METADATA_7)
    }

    pub fn clear(&mut self) {
        *self = Self { is_enabled: self.is_enabled, ..Self::default() };
    }

    pub fn pause(&mut self, duration: Duration) {
        self.paused += duration;
    }

    fn age(&self, at: Duration, now: Duration) -> Duration {
        now.saturating_sub(self.paused + at)
    }

    /// Drops what no election can use any more.
    pub fn prune(&mut self, image: &MetadataImage, now: Duration) {
        self.received.retain(|(_, broker), received| received.is_current(image, *broker));
        self.starting.retain(|_, at| now < *at + self.paused + STARTING_EXPIRES);
    }

    pub fn note_starting(&mut self, broker: NodeId, now: Duration) {
        self.starting.insert(broker, now.saturating_sub(self.paused));
    }

    pub(super) fn insert(&mut self, broker: NodeId, broker_epoch: BrokerEpoch, report: LogReport, now: Duration) {
        let key = (report.partition, broker);
        let earlier = self.received.get(&key).filter(|earlier| {
            earlier.broker_epoch == broker_epoch && earlier.report.partition_epoch == report.partition_epoch
        });
        let first_at = earlier.map_or(now.saturating_sub(self.paused), |earlier| earlier.first_at);
        self.received.insert(key, ReceivedReport { report, broker_epoch, first_at });
    }

    /// The replica's current report, and the time since it first arrived.
    pub fn get(
        &self,
        image: &MetadataImage,
        id: TopicIdPartition,
        broker: NodeId,
        now: Duration,
    ) -> Option<(&LogReport, Duration)> {
        let received = self.received.get(&(id, broker)).filter(|received| received.is_current(image, broker))?;
        Some((&received.report, self.age(received.first_at, now)))
    }

    pub fn is_running(&self, image: &MetadataImage, broker: NodeId, now: Duration) -> bool {
        image.cluster.is_active(broker)
            || self.starting.get(&broker).is_some_and(|at| self.age(*at, now) < STARTING_EXPIRES)
    }
}
