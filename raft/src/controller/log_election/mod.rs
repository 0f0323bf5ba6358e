//! Elections from outside the ISR, which compare the replicas' logs.
//!
//! The *ELR* (eligible leader replicas, KIP-966) are the replicas outside the ISR that still hold
//! every committed record.
//!
//! A restarted broker may have an older state of its disk, so ELR membership alone proves nothing.
//! While a partition has no leader, its brokers repeat a [`LogReport`]. Each report makes the
//! controller decide again, so it needs no timer, and a new controller needs no handover. `rules`
//! picks the leader, and `poll` decides when.
//!
//! | the partition has | it elects |
//! |---|---|
//! | one replica | when the broker is unfenced, without a report |
//! | an ELR member that has not restarted since it was in the ISR | that member, on its report |
//! | reports of all replicas | at once |
//! | a silent replica whose broker runs or is starting | after [`WAIT_FOR_RUNNING`] |
//! | a replica that is down | after [`WAIT_FOR_ABSENT`] |
//! | no ELR member that is available and complete | only uncleanly |
//!
//! # Invariants
//!
//! 1. From `metadata.version` 7, only this module elects one of several replicas from outside the
//!    ISR. `ClusterControl::decide` leaves the partition without a leader instead.
//! 2. A report counts only under its broker epoch and partition epoch. A log without a leader
//!    loses synced records only together with a change of one of them.
//! 3. Unless a disk was rolled back, no member leaves the ELR here, and a clean winner has every
//!    committed record.

mod poll;
mod rules;

pub use super::log_reports::LogReport;
pub use super::log_summary::LogSummary;
pub use poll::{WAIT_FOR_ABSENT, WAIT_FOR_RUNNING};

use super::cluster_control::ClusterControl;
use super::partition_change_builder::TopicRules;
use super::{Batch, Controller, ControllerError, Election, PartitionChangeBuilder, Suitability, Winner};
use crate::ids::{BrokerEpoch, NodeId, TopicIdPartition};
use crate::image::MetadataImage;
use crate::record::{Cause, MetadataRecord, PartitionRegistration};
use poll::Poll;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// The most reports in one command.
pub const REPORTS_MAX: usize = 1000;

/// An input to elections from outside the ISR.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ElectionCommand {
    /// This broker is opening its store, and will report afterwards.
    Starting(NodeId),
    /// A broker's logs. Outdated reports are ignored.
    Report {
        /// The sender.
        broker: NodeId,
        /// Its broker epoch from before it read the logs.
        epoch: BrokerEpoch,
        /// At most [`REPORTS_MAX`].
        logs: Vec<LogReport>,
    },
    /// An operator's unclean election of one replica, even if the partition has a leader.
    Choose {
        /// The partition.
        partition: TopicIdPartition,
        /// The broker whose log becomes the partition's history.
        leader: NodeId,
    },
}

impl ElectionCommand {
    /// The only node that may send this command, if there is one.
    pub fn required_sender(&self) -> Option<NodeId> {
        match self {
            Self::Starting(broker) | Self::Report { broker, .. } => Some(*broker),
            Self::Choose { .. } => None,
        }
    }
}

impl Controller {
    /// Makes elections from outside the ISR wait for log reports, which the brokers must send.
    #[must_use]
    pub fn comparing_logs(mut self) -> Self {
        self.cluster.log_reports.is_enabled = true;
        self
    }

    pub(super) fn election_command(
        &mut self,
        batch: &mut Batch,
        command: ElectionCommand,
        now: Duration,
    ) -> Result<(), ControllerError> {
        match command {
            ElectionCommand::Starting(broker) => {
                self.cluster.log_reports.note_starting(broker, now);
                Ok(())
            }
            ElectionCommand::Report { broker, epoch, logs } => self.take_reports(batch, broker, epoch, logs, now),
            ElectionCommand::Choose { partition, leader } => self.cluster.choose(batch, partition, leader),
        }
    }

    fn take_reports(
        &mut self,
        batch: &mut Batch,
        broker: NodeId,
        epoch: BrokerEpoch,
        logs: Vec<LogReport>,
        now: Duration,
    ) -> Result<(), ControllerError> {
        let image = batch.image().clone();
        ClusterControl::check_broker_epoch(&image, broker, epoch)?;
        if logs.len() > REPORTS_MAX {
            return Err(ControllerError::InvalidRequest(format!("a command can report at most {REPORTS_MAX} logs")));
        }
        if let Some(report) = logs.iter().find(|report| report.log.as_ref().is_some_and(|log| !log.is_valid())) {
            let why = format!("the log report of {} has invalid offsets or leader epochs", report.partition);
            return Err(ControllerError::InvalidRequest(why));
        }
        batch.examined += logs.len();
        let mut reported = BTreeSet::new();
        for report in logs.into_iter().filter(|report| report.is_current(&image)) {
            if image.partition(report.partition).is_some_and(|partition| partition.replicas.contains(&broker)) {
                reported.insert(report.partition);
                self.cluster.log_reports.insert(broker, epoch, report, now);
            }
        }
        let records = reported.into_iter().filter_map(|id| self.cluster.compare_logs(&image, id, now)).collect();
        batch.push_required(Cause::DirectoriesReported { broker, reopened: false }, records)
    }
}

impl ClusterControl {
    fn compare_logs(&self, image: &MetadataImage, id: TopicIdPartition, now: Duration) -> Option<MetadataRecord> {
        let topic = image.topics.by_id(id.topic_id)?;
        let partition = topic.partition(id.partition)?;
        let rules = TopicRules::of(image, &topic.name);
        let poll = Poll::of(self, image, id, partition, now);
        let builder = with_result(rules.builder(id, partition), id, &poll, poll.winner(rules.election));
        self.build(image, id, partition, builder)
    }

    /// Prepares an operator's unclean election, which does not wait for brokers that are down.
    pub(super) fn with_best_log<'p>(
        &self,
        image: &MetadataImage,
        id: TopicIdPartition,
        partition: &PartitionRegistration,
        builder: PartitionChangeBuilder<'p>,
        now: Duration,
    ) -> Result<PartitionChangeBuilder<'p>, ControllerError> {
        let poll = Poll::of(self, image, id, partition, now);
        match (poll.winner(Election::Any), poll.expected.first()) {
            (Winner::NoLeader, Some(broker)) => {
                Err(ControllerError::NotReady(format!("broker {broker} has not reported its log yet")))
            }
            (Winner::NoLeader, None) => Err(ControllerError::EligibleLeadersNotAvailable),
            (winner, _) => Ok(with_result(builder, id, &poll, winner)),
        }
    }

    fn choose(&self, batch: &mut Batch, id: TopicIdPartition, leader: NodeId) -> Result<(), ControllerError> {
        let image = batch.image().clone();
        let topic = image.topics.by_id(id.topic_id).ok_or(ControllerError::UnknownTopicId)?;
        let partition = topic.partition(id.partition).ok_or(ControllerError::UnknownTopicOrPartition)?;
        if !partition.replicas.contains(&leader) {
            let why = format!("broker {leader} has no replica of {}-{}", topic.name, id.partition);
            return Err(ControllerError::InvalidRequest(why));
        }
        if self.suitability(&image, partition, leader) == Suitability::Unable {
            return Err(ControllerError::EligibleLeadersNotAvailable);
        }
        // With an empty ISR, neither the present leader stays nor a reassignment ends.
        let builder = TopicRules::of(&image, &topic.name).builder(id, partition).isr(Default::default());
        let record = self.build(&image, id, partition, builder.outside_isr(Winner::Unclean(leader)));
        batch.push(Cause::ElectionRequested { unclean: true }, record.into_iter().collect())
    }
}

fn with_result<'p>(
    mut builder: PartitionChangeBuilder<'p>,
    id: TopicIdPartition,
    poll: &Poll<'_>,
    winner: Winner,
) -> PartitionChangeBuilder<'p> {
    for member in poll.rolled_back(winner) {
        tracing::warn!(
            partition = %id,
            broker = member.0,
            "replica lacks committed records, as after a disk rollback; removing it from the ELR"
        );
        builder = builder.log_lost(member);
    }
    builder.outside_isr(winner)
}
