//! Applies the decisions of `placement.rs` to the replicas of a broker with several directories. A
//! replica is *suspended* (offline) while it has no log that it may use. `publishing` is the
//! reconciler's lock.

use super::super::local_store::LocalStore;
use super::super::placement::AssignedReplica;
use super::Reconciler;
use crate::partition::{Partition, Role};
use crate::table::Partitions;
use rookery_raft::controller::directory_control::{AssignmentKind, DirectoryAssignment};
use rookery_raft::ids::{BrokerEpoch, TopicIdPartition};
use rookery_raft::image::{MetadataImage, PartitionRegistration};
use rookery_storage::{LogDirectory, PartitionLog};
use std::borrow::Cow;
use std::sync::Arc;

impl Reconciler {
    /// Gives a replica the log that it may use, or suspends it. Returns whether the caller, who
    /// holds `publishing`, must apply its role.
    pub(super) fn place(&self, image: &MetadataImage, id: TopicIdPartition, table: &mut Cow<'_, Partitions>) -> bool {
        let Some(registration) = image.partition(id) else { return false };
        let partition = table.get(&id).cloned();
        let replica =
            AssignedReplica { image, id, registration, log: partition.as_ref().map(|partition| partition.log()) };
        let located = self.placement.lock().locate(&replica);
        let Some(log) = located.inspect_err(|error| self.report("create the log of", id, error)).ok().flatten() else {
            self.suspend(id, partition.as_deref());
            return false;
        };
        let was_suspended = self.placement.lock().suspended.remove(&id);
        match partition.zip(replica.log) {
            Some((_, used)) if Arc::ptr_eq(&used, &log) && !was_suspended => return false,
            Some((partition, used)) => {
                self.streams.unfollow(id, None);
                used.remove_listener();
                partition.store_reopened(log);
            }
            None => drop(table.to_mut().insert(id, self.new_partition(log))),
        }
        true
    }

    fn suspend(&self, id: TopicIdPartition, partition: Option<&Partition>) {
        let is_new = self.placement.lock().suspended.insert(id);
        if let Some(partition) = partition.filter(|_| is_new) {
            self.streams.unfollow(id, None);
            partition.store_failed();
            self.signals.leadership_changed();
        }
    }

    /// Repeats the decision for the suspended replicas. The caller holds `publishing`.
    pub(super) fn place_suspended(&self, image: &MetadataImage) {
        let ids = self.placement.lock().suspended.iter().copied().collect();
        self.place_all(image, ids);
    }

    pub(super) fn place_all(&self, image: &MetadataImage, mut ids: Vec<TopicIdPartition>) {
        let before = self.table.load_full();
        let mut table = Cow::<Partitions>::Borrowed(&before);
        ids.retain(|id| self.place(image, *id, &mut table));
        if let Cow::Owned(table) = table {
            self.table.store(table);
        }
        for (id, registration) in ids.into_iter().filter_map(|id| Some((id, image.partition(id)?))) {
            self.take_over_refusals(image, id);
            self.apply(image, id, registration);
        }
    }

    fn suspend_replicas_in(&self, store: &LocalStore) {
        for (id, partition) in self.table.load().iter() {
            if partition.log().directory_id() == store.id {
                self.suspend(*id, Some(partition));
            }
        }
    }

    /// Suspends the replicas of offline directories, places the suspended ones, and deletes
    /// duplicate logs. The caller holds `publishing`.
    pub(super) fn check_directories(&self) {
        let image = self.table.image.load_full();
        if self.has_own_registration(&image) {
            self.logs
                .stores
                .iter()
                .filter(|store| !store.is_online())
                .for_each(|store| self.suspend_replicas_in(store));
            self.place_suspended(&image);
            self.delete_duplicates(&image);
        }
    }

    /// Switches a directory to its reopened logs, and places its replicas again. The caller holds
    /// `publishing`.
    pub(super) fn directory_reopened(&self, image: &MetadataImage, store: &LocalStore, logs: LogDirectory) {
        self.suspend_replicas_in(store);
        store.logs.store(Arc::new(logs));
        store.failure.send_replace(None);
        self.placement.lock().offline_since.remove(&store.id);
        self.placement.lock().may_have_duplicates = true;
        self.unfinished.lock().strays = true;
        self.place_suspended(image);
    }

    /// The directory assignments to send to the controller. Takes `publishing`, so that no request
    /// leaves before its replica is suspended. **Blocks.**
    pub fn assignments(&self, epoch: BrokerEpoch) -> Vec<DirectoryAssignment> {
        let _publishing = self.publishing.lock();
        self.placement.lock().assignments(epoch)
    }

    pub fn is_suspended(&self, id: TopicIdPartition) -> bool {
        self.placement.lock().suspended.contains(&id)
    }

    /// Suspends the replica that uses `source`, so that its copy in `target` can be finished.
    /// If that returns true, the caller must call [`Self::end_move`]. **Blocks.**
    pub fn suspend_for_move(&self, source: &Arc<PartitionLog>, target: &LocalStore) -> bool {
        let _publishing = self.publishing.lock();
        let id = source.topic_id_partition();
        let Some(partition) = self.table.get(id).filter(|partition| Arc::ptr_eq(&partition.log(), source)) else {
            return false;
        };
        if matches!(partition.role(), (Role::Offline, _)) || !target.is_online() || target.logs().get(&id).is_some() {
            return false;
        }
        self.placement.lock().finishing = Some(id);
        self.suspend(id, Some(&partition));
        true
    }

    /// Requests the directory of the finished `copy`, or else that of `source` again. **Blocks.**
    pub fn end_move(&self, source: &Arc<PartitionLog>, copy: Option<Arc<PartitionLog>>) {
        let _publishing = self.publishing.lock();
        let id = source.topic_id_partition();
        let image = self.table.image.load_full();
        self.placement.lock().finishing = None;
        // The replica may have been removed meanwhile, or even added again.
        let is_current = self.table.get(id).is_some_and(|partition| Arc::ptr_eq(&partition.log(), source));
        let is_named = |state: &&Arc<PartitionRegistration>| {
            is_current && state.directory_of(self.context.node) == Some(source.directory_id())
        };
        let Some(registration) = image.partition(id).filter(is_named) else {
            self.unfinished.lock().strays = true;
            self.placement.lock().may_have_duplicates = true;
            return;
        };
        let copy = copy.filter(|copy| copy.is_store_online() && source.is_store_online());
        let replica = AssignedReplica { image: &image, id, registration, log: Some(source.clone()) };
        self.placement.lock().request(&replica, copy.as_ref().unwrap_or(source).directory_id(), AssignmentKind::Moved);
    }
}
