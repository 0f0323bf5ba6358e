//! Decides which log a replica uses, on a broker with several log directories.
//!
//! The metadata names each replica's directory. The controller puts a new replica into any online
//! one, and changes that at the broker's request (`controller::directory_control`).
//!
//! | the named directory | the broker |
//! |---|---|
//! | has a log of the partition | uses it; before an unclean election or in a recovery, prefers a newer one |
//! | has none, but another directory has | requests that one |
//! | has none, nor has any other | creates one where most space is free per replica, and requests that |
//! | is offline | waits; after `replica.lag.time.max.ms`, and once another broker leads, rebuilds the replica elsewhere |
//! | is [`DirectoryId::LOST`] | requests the directory in which the failed log was replaced |
//!
//! # Invariants
//!
//! 1. **A replica uses only the log in the directory that the metadata names.** So the controller
//!    knows which replicas a failed, wiped or rolled-back disk affects, and a duplicate on a disk
//!    that returns never replaces a newer log.
//! 2. **A replica is suspended (offline) while its request can still take effect**: until the image
//!    has another partition epoch or broker epoch. A store that loses data changes the broker
//!    epoch.
//! 3. **A replica changes to a log that may lack records only as [`AssignmentKind::Rebuilt`]**,
//!    which removes it from the ISR and the ELR in the same record.
//! 4. **A duplicate is deleted only while the replica is in sync** and is not suspended, and
//!    after the records that the replica lacks are saved (`retired.rs`).
//!
//! Nothing here is stored. After a crash, the table above applies to whichever logs exist. Every
//! change is made under the reconciler's `publishing` lock.

use super::local_store::LocalStore;
use super::log_mover::SUSPENDED_MAX;
use super::logs::Logs;
use super::signals::Signals;
use crate::context::ReplicaContext;
use rookery_base::mutation::mutation;
use rookery_raft::controller::DiskSpace;
use rookery_raft::controller::directory_control::{AssignmentKind, DirectoryAssignment};
use rookery_raft::ids::{BrokerEpoch, DirectoryId, LeaderEpoch, TopicIdPartition};
use rookery_raft::image::{MetadataImage, PartitionRegistration};
use rookery_storage::{PartitionLog, StorageError};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// A replica in an applied image.
pub(super) struct AssignedReplica<'a> {
    pub image: &'a MetadataImage,
    pub id: TopicIdPartition,
    pub registration: &'a PartitionRegistration,
    /// The log that it has used last in this process.
    pub log: Option<Arc<PartitionLog>>,
}

struct PendingAssignment {
    assignment: DirectoryAssignment,
    broker_epoch: BrokerEpoch,
    leader_epoch: LeaderEpoch,
}

pub(super) struct Placement {
    context: Arc<ReplicaContext>,
    logs: Arc<Logs>,
    signals: Arc<Signals>,
    pending: BTreeMap<TopicIdPartition, PendingAssignment>,
    /// The replicas that are offline because they have no log to use.
    pub suspended: BTreeSet<TopicIdPartition>,
    /// The partition whose move is copying the last records.
    pub finishing: Option<TopicIdPartition>,
    pub offline_since: BTreeMap<DirectoryId, Duration>,
    pub may_have_duplicates: bool,
}

impl Placement {
    pub fn new(context: Arc<ReplicaContext>, logs: Arc<Logs>, signals: Arc<Signals>) -> Self {
        Self {
            context,
            logs,
            signals,
            pending: BTreeMap::new(),
            suspended: BTreeSet::new(),
            finishing: None,
            offline_since: BTreeMap::new(),
            may_have_duplicates: true,
        }
    }

    /// The log that the replica may use now. Without one, the caller suspends it.
    pub fn locate(&mut self, replica: &AssignedReplica<'_>) -> Result<Option<Arc<PartitionLog>>, StorageError> {
        let AssignedReplica { image, id, registration, .. } = *replica;
        let named = registration.directory_of(self.context.node).unwrap_or_default();
        if self.finishing == Some(id) || self.is_pending(replica, named) {
            return Ok(None);
        }
        let is_lost = named == DirectoryId::LOST;
        let current = replica.log.as_ref().filter(|_| is_lost).map_or(named, |log| log.directory_id());
        let Some(store) = self.logs.store(current).filter(|store| store.is_online()).cloned() else {
            return self.rebuild(replica, current).map(|()| None);
        };
        let target = match store.logs().get(&id) {
            // Repair replaces it.
            Some(log) if matches!(log.failure(), Some(StorageError::Corrupt(_))) => return Ok(Some(log)),
            Some(log) if self.prefers_newest(replica) => {
                let rank = |log: &PartitionLog| (log.end().epoch, log.end().offset);
                self.newest(id).filter(|other| other.logs().get(&id).is_some_and(|other| rank(&other) > rank(&log)))
            }
            Some(_) => None,
            None => self.newest(id).or_else(|| self.emptiest(image)),
        };
        let target = target.unwrap_or(store);
        let log = match target.logs().get(&id).zip(replica.log.as_ref()) {
            Some((log, used)) if Arc::ptr_eq(&log, used) => log,
            _ => self.logs.open_in(&target.logs(), image, id)?,
        };
        if target.id == named {
            return Ok(Some(log));
        }
        let kind = match replica.log {
            _ if is_lost => AssignmentKind::Rebuilt,
            Some(_) => AssignmentKind::Moved,
            None => AssignmentKind::Placed,
        };
        if self.is_usable(image, target.id) {
            self.request(replica, target.id, kind);
        }
        Ok(None)
    }

    /// Whether a request is undecided. Renews one that another change has overtaken.
    fn is_pending(&mut self, replica: &AssignedReplica<'_>, named: DirectoryId) -> bool {
        let AssignedReplica { image, id, registration, .. } = *replica;
        let Some(&PendingAssignment { assignment, broker_epoch, leader_epoch }) = self.pending.get(&id) else {
            return false;
        };
        let is_same_broker = broker_epoch == self.broker_epoch(image);
        if is_same_broker && assignment.partition_epoch == registration.partition_epoch {
            // At most one of the two requests counts, and both logs have the same records.
            if assignment.kind == AssignmentKind::Moved
                && self.is_hung(assignment.directory)
                && !self.is_hung(named)
                && self.is_usable(image, named)
            {
                self.request(replica, named, AssignmentKind::Moved);
            }
            return true;
        }
        self.pending.remove(&id);
        // A new replica need not wait for a failed directory in which it never had a log.
        let is_unused =
            self.logs.store(named).is_some_and(|store| !store.is_online() && store.logs().get(&id).is_none());
        if is_same_broker
            && assignment.kind == AssignmentKind::Placed
            && is_unused
            && self.is_usable(image, assignment.directory)
        {
            self.request(replica, assignment.directory, AssignmentKind::Placed);
            return true;
        }
        if !is_same_broker || assignment.kind != AssignmentKind::Moved || named == DirectoryId::LOST {
            return false;
        }
        // Request the move again if it was overtaken. A leader resigned its epoch when it was
        // suspended, so it also needs a request that succeeds to get a new one.
        let has_resigned = registration.leader == self.context.node && registration.leader_epoch == leader_epoch;
        let candidates =
            [(named != assignment.directory).then_some(assignment.directory), has_resigned.then_some(named)];
        let next = candidates.into_iter().flatten().find(|directory| self.is_usable(image, *directory));
        next.inspect(|directory| self.request(replica, *directory, AssignmentKind::Moved)).is_some()
    }

    /// Whether a newer duplicate loses less than the named log: only an unclean election could make
    /// the replica lead, or the metadata was recovered and may lack a move.
    fn prefers_newest(&self, replica: &AssignedReplica<'_>) -> bool {
        let AssignedReplica { image, registration, .. } = *replica;
        let is_eligible = registration.isr.iter().chain(&registration.elr).any(|id| *id == self.context.node);
        (!registration.has_leader() && !is_eligible)
            || (image.cluster.history().is_recovering() && replica.log.is_none())
    }

    /// Requests another directory for a replica whose own has been offline for `lag_max`, if a
    /// leader can refill it.
    fn rebuild(&mut self, replica: &AssignedReplica<'_>, offline: DirectoryId) -> Result<(), StorageError> {
        let AssignedReplica { image, id, registration, .. } = *replica;
        let now = self.context.clock.now();
        let waited = now.saturating_sub(*self.offline_since.entry(offline).or_insert(now));
        let has_source = registration.has_leader() && !registration.isr.contains(&self.context.node);
        let is_held = replica.log.as_ref().is_some_and(|log| log.held_from().is_some());
        if waited < self.context.config.lag_max || !has_source || is_held || image.cluster.history().is_recovering() {
            return Ok(());
        }
        let target = self.newest(id).filter(|store| self.is_usable(image, store.id));
        if let Some(target) = target.or_else(|| self.emptiest(image)) {
            self.logs.open_in(&target.logs(), image, id)?;
            tracing::warn!(partition = %id, from = %offline, to = %target.id, "rebuilding a replica of an offline log directory");
            let kind = if mutation!(RebuildCountsAsMove) { AssignmentKind::Moved } else { AssignmentKind::Rebuilt };
            self.request(replica, target.id, kind);
        }
        Ok(())
    }

    /// The online directory with the newest log of the partition.
    fn newest(&self, id: TopicIdPartition) -> Option<Arc<LocalStore>> {
        let ends = self.logs.in_use().filter_map(|store| Some((store, store.logs().get(&id)?.end())));
        ends.max_by_key(|(_, end)| (end.epoch, end.offset)).map(|(store, _)| store.clone())
    }

    /// The usable directory with the most free space per log. Free space alone would put all
    /// partitions of a new topic on one disk.
    fn emptiest(&self, image: &MetadataImage) -> Option<Arc<LocalStore>> {
        let has_space = |id| self.is_usable(image, id) && self.context.disk_space_in(id) == DiskSpace::Ample;
        let stores = self.logs.stores.iter().rev().filter(|store| has_space(store.id) && !self.is_hung(store.id));
        stores
            .max_by_key(|store| store.available_bytes.load(Ordering::Relaxed) / (store.logs().log_count() as u64 + 1))
            .cloned()
    }

    /// Whether a commit of the directory's store has been running for `SUSPENDED_MAX`.
    fn is_hung(&self, directory: DirectoryId) -> bool {
        let age = self.logs.store(directory).and_then(|store| store.logs().store().oldest_unfinished_commit_age());
        age.is_some_and(|age| age >= SUSPENDED_MAX)
    }

    /// Whether a directory is online, also for the controller.
    fn is_usable(&self, image: &MetadataImage, directory: DirectoryId) -> bool {
        self.logs.store(directory).is_some_and(|store| store.is_online())
            && image.cluster.broker(self.context.node).is_some_and(|broker| broker.can_host(directory))
    }

    fn broker_epoch(&self, image: &MetadataImage) -> BrokerEpoch {
        image.cluster.broker(self.context.node).map_or(BrokerEpoch::UNKNOWN, |broker| broker.epoch())
    }

    pub fn request(&mut self, replica: &AssignedReplica<'_>, directory: DirectoryId, kind: AssignmentKind) {
        let PartitionRegistration { partition_epoch, leader_epoch, .. } = *replica.registration;
        let assignment = DirectoryAssignment {
            partition: replica.id,
            partition_epoch,
            directory,
            kind,
            requested_at: replica.image.offset,
            synced: None,
        };
        let broker_epoch = self.broker_epoch(replica.image);
        self.pending.insert(replica.id, PendingAssignment { assignment, broker_epoch, leader_epoch });
        self.may_have_duplicates = true;
        self.signals.assignments.notify_one();
    }

    /// The undecided requests that were made under `epoch`, each with its target's current stamp
    /// (the last controller decision that the store has synced).
    pub fn assignments(&self, epoch: BrokerEpoch) -> Vec<DirectoryAssignment> {
        let synced = |id: DirectoryId| Some(self.logs.store(id)?.logs().stamp().synced()?.offset);
        self.pending
            .values()
            .filter(|pending| pending.broker_epoch == epoch)
            .map(|pending| DirectoryAssignment { synced: synced(pending.assignment.directory), ..pending.assignment })
            .collect()
    }

    /// The replica was removed from this broker.
    pub fn forget(&mut self, id: TopicIdPartition) {
        self.pending.remove(&id);
        self.suspended.remove(&id);
    }
}
