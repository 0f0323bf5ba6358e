//! Moves leadership and ISR membership off stalled, slow and full disks.
//!
//! A broker with such a disk looks alive to every failure detector, so its heartbeats report the
//! disk's condition. New partitions prefer other brokers
//! ([`Placement`](crate::controller::Placement)).
//!
//! | disk | leadership | ISR membership |
//! |---|---|---|
//! | low on space ([`DiskSpace::Low`]) | moves to a more suitable in-sync replica | stays |
//! | full ([`DiskSpace::Reserve`]) | the same | ends if `min.insync.replicas` others remain and one can lead |
//! | stalled: one commit takes too long | the same | ends if another in-sync replica can lead |
//! | slow: much slower than its peers | the same | ends if `min.insync.replicas` others, and at least two, remain and one is healthy |
//!
//! A replica cannot rejoin the ISR while its disk is full or stalled. A leader without a
//! replacement keeps leading. A replica on a full disk can even be elected if no other can: it
//! still serves reads, and retention, which frees space, needs a leader.
//!
//! If more than half of the brokers are full, the cause is cluster-wide, and no replica leaves an
//! ISR for it. If more than half have slow commits, none counts as stalled
//! ([`ClusterControl::are_most_commits_slow`]).
//!
//! The controller applies these rules when a disk's condition changes, and every few seconds
//! ([`ClusterControl::relieve_impaired`]). They depend only on the conditions and the image, so it
//! does not matter which event made a change possible.
//!
//! # Slow disks (`metadata.version` 7)
//!
//! A broker compares its disk with its peers' and asks to be marked as slow. The mark is in the
//! image, because leaders need it too: their high watermark would wait for a follower that is about
//! to join. It lasts until the broker reports its recovery or registers again.
//!
//! 1. Safety does not depend on the mark. It causes only clean elections and ordinary ISR changes.
//! 2. It never keeps a replica out of an ISR that needs it. The controller and the leaders evaluate
//!    the same rule, `ClusterImage::excludes_slow_replica`, so rejoining waits for no decision.
//! 3. A second mark is refused if over a third of the active brokers would then have one.

use super::{ClusterControl, DiskCondition};
use crate::control_runtime::blocking;
use crate::controller::{Batch, BrokerHeartbeatRequest, ControllerError, DiskSpace, Suitability};
use crate::ids::{BrokerEpoch, NodeId};
use crate::image::{BrokerRegistration, MetadataImage};
use crate::record::{Cause, DiskReport, Finding, MetadataRecord, Observation};
use std::sync::Arc;
use std::time::Duration;

impl ClusterControl {
    /// Records the disk condition in a heartbeat, and applies the rules if it has changed.
    pub(super) fn watch_disk(
        &mut self,
        batch: &mut Batch,
        request: &BrokerHeartbeatRequest,
        now: Duration,
    ) -> Result<(), ControllerError> {
        let (id, oldest) = (request.id, request.oldest_unfinished_commit);
        if let Some(session) = self.sessions.get_mut(&id) {
            session.commit_age = oldest;
        }
        let stalled = oldest > self.config.commit_stall_max && !self.are_most_commits_slow(batch.image());
        let disk = DiskCondition { stalled, space: request.disk_space };
        let Some(session) = self.sessions.get_mut(&id) else { return Ok(()) };
        let before = std::mem::replace(&mut session.disk, disk);
        if before == disk {
            return Ok(());
        }
        match (before.stalled, disk.stalled) {
            (false, true) => {
                tracing::warn!(broker = id.0, ?oldest, "broker's disk is stalled; moving its partition leadership")
            }
            (true, false) => tracing::info!(broker = id.0, "broker's disk is no longer stalled"),
            _ => {}
        }
        if before.space != disk.space {
            tracing::warn!(broker = id.0, before = ?before.space, now = ?disk.space, "broker's disk space level changed");
        }
        if before.report() != disk.report() {
            let finding = match disk.report() {
                DiskReport::InOrder => Finding::DiskInOrder,
                DiskReport::Low => Finding::DiskLow,
                DiskReport::Full => Finding::DiskFull,
                DiskReport::Stalled => Finding::DiskStalled,
            };
            self.observations.note(Observation { broker: id, epoch: request.epoch, finding, count: 1 }, now);
        }
        blocking(|| self.relieve(batch, Some(id), Cause::DiskReported { broker: id, disk: disk.report() }))
    }

    pub fn mark_slow_disk(
        &self,
        batch: &mut Batch,
        broker: NodeId,
        epoch: BrokerEpoch,
        is_slow: bool,
    ) -> Result<(), ControllerError> {
        Self::check_broker_epoch(batch.image(), broker, epoch)?;
        let cluster = &batch.image().cluster;
        if cluster.has_slow_disk(broker) == is_slow {
            return Ok(());
        }
        let active = || cluster.brokers().filter(|b| b.is_active());
        let marked = active().filter(|b| cluster.has_slow_disk(b.id())).count();
        if is_slow && marked >= (active().count() / 3).max(1) {
            return Err(ControllerError::PolicyViolation("too many other brokers have slow disks".to_owned()));
        }
        batch.push_without_event(MetadataRecord::SlowDisk { broker, is_slow })?;
        self.relieve(batch, Some(broker), Cause::SlowDisk)
    }

    /// Whether most active brokers report a commit older than half of `commit_stall_max`.
    ///
    /// One hung disk does not delay other brokers' commits. The cause is then a shared machine or
    /// storage system, and moving leadership would not help. Each heartbeat checks this again.
    fn are_most_commits_slow(&self, image: &MetadataImage) -> bool {
        let long = self.config.commit_stall_max / 2;
        let waits = |b: &Arc<BrokerRegistration>| self.sessions.get(&b.id()).is_some_and(|s| s.commit_age > long);
        let active = image.cluster.brokers().filter(|b| b.is_active());
        let (all, waiting) = active.fold((0, 0), |(all, waiting), b| (all + 1, waiting + usize::from(waits(b))));
        waiting * 2 > all && all > 1
    }

    /// Moves leadership and ISR membership off impaired disks, where that is possible now.
    pub fn relieve_impaired(&self, batch: &mut Batch) -> Result<(), ControllerError> {
        self.relieve(batch, None, Cause::DisksImpaired)
    }

    /// Applies the rules to the partitions of every impaired broker. Also repeats the elections of
    /// broker `changed`, whose disk may have recovered.
    fn relieve(&self, batch: &mut Batch, changed: Option<NodeId>, cause: Cause) -> Result<(), ControllerError> {
        let impaired = |id: &NodeId| self.is_impaired(batch.image(), *id);
        let affected: Vec<NodeId> = self.sessions.keys().copied().filter(impaired).chain(changed).collect();
        if affected.is_empty() {
            return Ok(());
        }
        let image = batch.image().clone();
        let active = image.cluster.brokers().filter(|b| b.is_active());
        let (all, stalled, full) = active.fold((0, 0, 0), |(all, stalled, full), b| {
            let disk = self.disk(b.id());
            (all + 1, stalled + usize::from(disk.stalled), full + usize::from(disk.space == DiskSpace::Reserve))
        });
        let are_most = |some: usize| some * 2 > all && all > 1;
        let (most_stall, most_are_full) = (are_most(stalled), are_most(full));
        if most_stall || most_are_full {
            tracing::warn!(stalled, full, all, "most brokers' disks are stalled or full; not removing them from ISRs");
        }
        let must_leave_isr =
            |disk: DiskCondition| (disk.stalled && !most_stall) || (disk.space == DiskSpace::Reserve && !most_are_full);
        let records = self.change_partitions(&image, &affected, |_, partition, mut builder| {
            // A slow replica rejoins once the ISR needs it, so it can replace a full one.
            let has_substitute = partition.replicas.iter().any(|r| {
                image.cluster.has_slow_disk(*r)
                    && !partition.isr.contains(r)
                    && self.suitability(&image, partition, *r) >= Suitability::LastResort
            });
            for id in partition.isr.iter().copied().filter(|id| must_leave_isr(self.disk(*id))) {
                // Another ISR member can take over if it accepts appends, or already leads.
                let can_take_over = |r: &NodeId| {
                    let suits = self.suitability(&image, partition, *r);
                    *r != id
                        && (suits >= Suitability::LastResort || (suits > Suitability::Unable && *r == partition.leader))
                };
                let replaceable = partition.isr.iter().any(can_take_over);
                if replaceable && (self.disk(id).stalled || has_substitute || builder.can_spare(id)) {
                    builder = builder.leave_isr(id);
                }
            }
            let is_healthy = |r: &NodeId| self.suitability(&image, partition, *r) == Suitability::Good;
            if partition.isr.iter().any(is_healthy) {
                builder = builder.without_slow_replicas(&image.cluster);
            }
            Some(builder)
        });
        batch.push_required(cause, records)
    }
}
