//! Decides when an election has waited long enough for log reports.
//!
//! A *member* is a replica in the ELR, or in the ISR of a partition without a leader. It is *in
//! doubt* if it may have lost acknowledged records that it had not synced.
//!
//! An unclean election does not wait for a replica that is down if an operator has requested it, or
//! if the topic enables it and the winner has been in the ISR since it started. Without either, it
//! happens only where the loss was accepted in advance: the last member of a `durability=os`
//! partition has lost records, or the ELR is empty during a quorum recovery or after a restore. It
//! then waits for all replicas without limit after a restore, and if the best log is empty and may
//! have been wiped.

use super::rules::{Comparison, Replica};
use crate::controller::cluster_control::ClusterControl;
use crate::controller::{Election, Winner};
use crate::ids::{DirectoryId, NodeId, TopicIdPartition};
use crate::image::MetadataImage;
use crate::mutation::mutation;
use crate::record::{PartitionRegistration, ReplicaList};
use std::time::Duration;

/// How long an election waits for a replica that is down.
pub const WAIT_FOR_ABSENT: Duration = Duration::from_secs(5);
/// How long it waits for a broker that runs or is starting, but has not reported yet.
pub const WAIT_FOR_RUNNING: Duration = Duration::from_secs(60);

/// The state of one partition's election.
pub(super) struct Poll<'a> {
    comparison: Comparison<'a>,
    /// The running replicas that have not reported.
    pub expected: ReplicaList,
    /// Whether every replica that has a log has reported it and could lead.
    is_complete: bool,
    /// Whether no other replica's broker has started since a restore from the bucket.
    are_others_new: bool,
    is_recovering: bool,
}

impl<'a> Poll<'a> {
    pub fn of(
        cluster: &'a ClusterControl,
        image: &MetadataImage,
        id: TopicIdPartition,
        partition: &'a PartitionRegistration,
        now: Duration,
    ) -> Self {
        let reports = &cluster.log_reports;
        let has_log = |broker: &NodeId| partition.directory_of(*broker) != Some(DirectoryId::LOST);
        let brokers: ReplicaList = partition.replicas.iter().copied().filter(has_log).collect();
        // A broker that started without the directory has no replica that could report.
        let can_report = |id: NodeId| {
            let directory = partition.directory_of(id).unwrap_or_default();
            image.cluster.broker(id).is_none_or(|broker| {
                broker.fenced || broker.record.directories.len() == 1 || broker.can_host(directory)
            })
        };
        let mut replicas = Vec::new();
        let mut expected = ReplicaList::new();
        for &broker in &brokers {
            match reports.get(image, id, broker, now) {
                Some((report, waited)) => replicas.extend(report.log.as_ref().map(|log| Replica {
                    id: broker,
                    log,
                    has_been_in_isr: report.has_been_in_isr,
                    is_restored: report.is_restored && !report.has_been_in_isr,
                    suitability: cluster.suitability(image, partition, broker),
                    waited,
                })),
                None if reports.is_running(image, broker, now) && can_report(broker) => expected.push(broker),
                None => {}
            }
        }
        let comparison = Comparison { partition, unclean_epoch: image.topics.unclean_epoch(id), replicas };
        // A registered broker may have been given a directory in metadata that was lost.
        let is_new = |id: &&NodeId| {
            image.cluster.broker(**id).is_none() && partition.directory_of(**id) == Some(DirectoryId::NONE)
        };
        let accounted = comparison.available().count() + brokers.iter().filter(is_new).count();
        Self {
            are_others_new: image.bucket_claim().is_some() && accounted == brokers.len(),
            is_complete: comparison.available().count() == brokers.len(),
            is_recovering: image.cluster.history().is_recovering(),
            comparison,
            expected,
        }
    }

    /// The members that leave the ELR.
    pub fn rolled_back(&self, winner: Winner) -> ReplicaList {
        // The member in doubt stays until the election: without it, an operator would be needed.
        if winner == Winner::NoLeader && self.comparison.partition.is_in_doubt() {
            return ReplicaList::new();
        }
        self.comparison.rolled_back()
    }

    /// The replica that leads now. [`Election::Any`] is an operator's request.
    pub fn winner(&self, election: Election) -> Winner {
        let comparison = &self.comparison;
        let partition = comparison.partition;
        // Evidence: the reported logs. A silent replica that has more records holds or saves them
        // when it returns.
        if let Some(member) = comparison.trusted() {
            return Winner::Elr(member);
        }
        let is_requested = election == Election::Any;
        if let Some(winner) = comparison.clean_winner() {
            let has_waited = comparison.eligible().any(|member| member.waited >= self.wait(is_requested));
            // A member in doubt may lack acknowledged records of the longer log, so it must leave.
            let is_unclean = partition.is_in_doubt() && !partition.elr.contains(&winner);
            return match () {
                () if !has_waited => Winner::NoLeader,
                () if is_unclean => Winner::Unclean(winner),
                () => Winner::Elr(winner),
            };
        }
        let Some(winner) = comparison.unclean_winner() else { return Winner::NoLeader };
        // A replica that is being added may have copied little, so it starts no election alone.
        let is_settled = |id| !partition.adding.contains(&id) || partition.last_known_elr.contains(&id);
        let is_enabled = election == Election::Unclean && comparison.available().any(|replica| is_settled(replica.id));
        // Such a topic prefers availability, so a failover to a running replica is not delayed.
        let is_failover = is_enabled && winner.has_been_in_isr;
        let has_waited = comparison.available().any(|r| r.waited >= self.wait(is_requested || is_failover));
        match has_waited && (is_requested || is_enabled || self.is_loss_accepted(winner)) {
            true => Winner::Unclean(winner.id),
            false => Winner::NoLeader,
        }
    }

    /// How long the election waits for missing reports. With `skips_absent`, it does not wait for
    /// brokers that are down.
    fn wait(&self, skips_absent: bool) -> Duration {
        match () {
            () if mutation!(ElectionDoesNotWait) => Duration::ZERO,
            () if !self.expected.is_empty() => WAIT_FOR_RUNNING,
            () if self.is_complete || skips_absent => Duration::ZERO,
            () => WAIT_FOR_ABSENT,
        }
    }

    /// Whether no member remains, and the operator has accepted that loss in advance.
    fn is_loss_accepted(&self, winner: &Replica<'_>) -> bool {
        let partition = self.comparison.partition;
        let members = partition.isr.len() + partition.elr.len();
        if self.comparison.rolled_back().len() < members {
            return false;
        }
        // A restore accepts only the loss of records that no replica has.
        if self.comparison.replicas.iter().any(|replica| replica.is_restored) {
            return self.is_complete;
        }
        // With `durability=os`, the last member leads even if it has lost records.
        if partition.is_in_doubt() && members > 0 {
            return true;
        }
        let may_be_wiped = winner.log.end == 0 && partition.last_known_elr.contains(&winner.id);
        self.is_recovering && (self.is_complete || !may_be_wiped || self.are_others_new)
    }
}
