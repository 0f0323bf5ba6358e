//! Deletes and replaces *retired* logs, which no replica uses any more. Each needs a *proof* that
//! deleting it is safe (`retired.rs`). A log without a local proof is queued for `diverged.rs`,
//! which retries for as long as the log is retired.

use super::super::retired::{InSyncRemoval, Proof, RetireReason, is_replaceable};
use super::super::strays::{Stray, stray};
use super::super::uploaded::uploaded_offsets;
use super::Reconciler;
use crate::partition::Partition;
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::image::{MetadataImage, PartitionRegistration};
use rookery_storage::{PartitionLog, StorageError};
use std::sync::Arc;

impl Reconciler {
    /// Why `log` is retired, if it is. The result is stable only under `publishing`.
    pub fn retired(&self, image: &MetadataImage, log: &Arc<PartitionLog>) -> Option<RetireReason> {
        let node = self.context.node;
        let id = log.topic_id_partition();
        let state = image.partition(id).filter(|_| self.logs.contains(log))?;
        let is_recovering = image.cluster.history().is_recovering();
        let Some(partition) = self.table.get(id) else {
            return (!state.replicas.contains(&node) && !is_recovering).then_some(RetireReason::Unassigned);
        };
        if self.is_suspended(id) {
            return None;
        }
        let used = partition.log();
        if Arc::ptr_eq(&used, log) {
            let is_failed = is_replaceable(state, node, partition.failed_in()?);
            return is_failed.then(|| RetireReason::Failed { high_watermark: partition.high_watermark() });
        }
        let is_named = state.directory_of(node) == Some(used.directory_id());
        let is_intact = used.failure().is_none() && used.unreadable().is_none() && used.damaged().is_empty();
        let is_in_sync = is_named && is_intact && state.isr.contains(&node) && !is_recovering;
        (is_in_sync && used.directory_id() != log.directory_id()).then_some(RetireReason::Duplicate { used })
    }

    /// Deletes a compared log if it is still retired, and returns whether it did. **Blocks.**
    pub fn delete_retired(&self, log: &Arc<PartitionLog>, proof: Proof) -> Result<bool, StorageError> {
        let _publishing = self.publishing.lock();
        let image = self.table.image.load_full();
        let Some(why) = self.retired(&image, log).filter(|_| self.has_own_registration(&image)) else {
            return Ok(false);
        };
        self.logs.delete(log, proof)?;
        if let (RetireReason::Failed { .. }, Some(partition)) = (why, self.table.get(log.topic_id_partition())) {
            self.renew(&image, &partition)?;
        }
        Ok(true)
    }

    /// Deletes a retired log that has a local proof, and queues one that has none.
    fn delete_or_compare(&self, image: &MetadataImage, log: &Arc<PartitionLog>) -> Result<(), StorageError> {
        let awaits_bucket =
            |why: &RetireReason| why.needs_bucket(log) && uploaded_offsets(&self.context, log).is_some();
        match self.retired(image, log).map(|why| why.local_proof(image, log).filter(|_| !awaits_bucket(&why))) {
            // The outer option is whether the log is retired, the inner one whether it has a proof.
            Some(Some(proof)) => self.logs.delete(log, proof)?,
            Some(None) => self.context.diverged.add(log.topic_id_partition()),
            None => {}
        }
        Ok(())
    }

    /// Handles the logs of a replica that has just left the table. `old` is its last state. The
    /// caller holds `publishing`.
    pub(super) fn delete_removed(&self, image: &MetadataImage, partition: &Partition, old: &PartitionRegistration) {
        let id = partition.id();
        let new = image.partition(id);
        let is_deferred = new.is_some() && image.cluster.history().is_recovering();
        let removal = new.and_then(|new| InSyncRemoval::between(old, new, self.context.node));
        let mut removal = removal.filter(|_| !is_deferred && !partition.is_diverged());
        self.unfinished.lock().strays |= is_deferred;
        for log in self.logs.copies(id) {
            let is_used = Arc::ptr_eq(&log, &partition.log());
            let result = if new.is_none() {
                // Evidence: this broker has applied the topic's deletion.
                self.logs.delete(&log, Proof::TopicDeleted)
            } else {
                if is_used && partition.high_watermark() > log.stored_high_watermark() {
                    // If this is refused, the newest records are saved instead of held.
                    let _refused = log.checkpoint(partition.high_watermark());
                }
                if let Some(removal) = removal.take_if(|removal| is_used && !removal.added.is_empty()) {
                    self.unfinished.lock().removed_in_sync.insert(id, removal);
                    self.context.diverged.add(id);
                    continue;
                }
                self.delete_or_compare(image, &log)
            };
            self.retry_if_refused(id, result);
        }
    }

    /// Handles the logs that belong to no local replica. `image` has been applied, and the caller
    /// holds `publishing`.
    pub(super) fn delete_strays(&self, image: &MetadataImage) {
        let may_delete = self.has_own_registration(image) && !image.cluster.history().is_recovering();
        if may_delete && std::mem::take(&mut self.unfinished.lock().strays) {
            self.logs.all().iter().for_each(|log| self.delete_if_stray(image, log));
        }
    }

    fn delete_if_stray(&self, image: &MetadataImage, log: &Arc<PartitionLog>) {
        let id = log.topic_id_partition();
        let result = match stray(image, self.context.node, id) {
            // Evidence: an image with this broker's registration and stamp lacks the topic.
            Some(Stray::TopicDeleted) => self.logs.delete(log, Proof::TopicDeleted),
            Some(Stray::NoReplica) => self.delete_or_compare(image, log),
            None => Ok(()),
        };
        self.retry_if_refused(id, result);
    }

    fn retry_if_refused(&self, id: TopicIdPartition, result: Result<(), StorageError>) {
        if let Err(error) = result {
            tracing::debug!(partition = %id, %error, "failed to delete a stray log");
            self.report("delete the log of", id, &error);
            self.unfinished.lock().strays = true;
        }
    }

    /// Handles the logs of local replicas that lie in other directories than the named one. The
    /// caller holds `publishing`.
    pub(super) fn delete_duplicates(&self, image: &MetadataImage) {
        if image.cluster.history().is_recovering() || !std::mem::take(&mut self.placement.lock().may_have_duplicates) {
            return;
        }
        for log in self.logs.all() {
            let id = log.topic_id_partition();
            let named = image.partition(id).and_then(|state| state.directory_of(self.context.node));
            if named.is_none_or(|named| named == log.directory_id()) {
                continue;
            }
            self.placement.lock().may_have_duplicates = true;
            if matches!(self.retired(image, &log), Some(RetireReason::Duplicate { .. }))
                && let Err(error) = self.delete_or_compare(image, &log)
            {
                self.report("delete the log of", id, &error);
            }
        }
    }

    /// Resumes the failed logs that may be last copies, and replaces the retired ones.
    pub fn resume_or_replace_failed_logs(&self) {
        if self.table.load().values().all(|partition| partition.failed_in().is_none()) {
            return;
        }
        let _publishing = self.publishing.lock();
        let image = self.table.image.load_full();
        for (id, partition) in self.table.load_full().iter().filter(|(_, replica)| replica.failed_in().is_some()) {
            // It may still be in a session, and report its position there.
            self.streams.unfollow(*id, None);
            if self.is_suspended(*id) {
                continue;
            }
            let log = partition.log();
            if partition.resume_last_copy() {
                tracing::warn!(partition = %id, "a damaged log is online again, because it may be the last copy");
                let is_refused = self.logs.configure(&log, &image).is_err();
                self.unfinished.lock().configs |= is_refused;
                self.restart_replica(&image, *id);
            } else if let Err(error) = self.delete_or_compare(&image, &log).and_then(|()| self.renew(&image, partition))
            {
                tracing::warn!(partition = %id, %error, "failed to replace a damaged log; retrying");
                self.report("replace the damaged log of", *id, &error);
            }
        }
    }

    /// Gives a replica an empty log, if its failed one is deleted.
    fn renew(&self, image: &MetadataImage, partition: &Arc<Partition>) -> Result<(), StorageError> {
        let id = partition.id();
        let failed = partition.log();
        if self.logs.contains(&failed) {
            return Ok(());
        }
        let store = self.logs.store(failed.directory_id()).ok_or(StorageError::Closed)?;
        let log = self.logs.open_in(&store.logs(), image, id)?;
        tracing::warn!(partition = %id, "replicating a damaged log again from the leader");
        metrics::counter!("rookery_replica_copied_anew_total").increment(1);
        self.streams.unfollow(id, None);
        if !self.logs.has_several() {
            partition.store_reopened(log);
        }
        self.restart_replica(image, id);
        Ok(())
    }

    fn restart_replica(&self, image: &MetadataImage, id: TopicIdPartition) {
        if self.logs.has_several() {
            self.place_all(image, vec![id]);
        }
        if let Some(registration) = image.partition(id) {
            self.apply(image, id, registration);
        }
    }
}
