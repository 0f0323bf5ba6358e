//! Makes the partition table, the logs and the fetch streams match the metadata.
//!
//! # Invariants
//!
//! - **One writer.** Every change to the table, the applied image, the directory or the streams
//!   holds `publishing`, which is taken before any other lock. A new broker epoch and a reopened
//!   store replay the current image through the same code as a metadata update.
//! - **Metadata from before this incarnation is never applied.** Until an image holds this
//!   process's own registration, it is only stored. An older image can name this broker leader in
//!   an epoch whose unsynced tail the previous incarnation lost (architecture, invariant 5). The
//!   first image with the registration applies all missed changes at once.
//! - **An image's stamp is queued before the writes that it causes** (`storage::stamp`). The stamp
//!   identifies the image's last controller decision, so the store records which metadata its logs
//!   depend on.
//! - **An update never blocks on the disk.** Log creation is queued, and fetch tasks truncate.
//! - **A config change visits only the replicas that it can affect**: those of its topic, or all
//!   for a broker's config. No replica depends on a group's configs.
//! - **Work that the store refuses is retried** by the maintenance task ([`RemainingWork`]).
//!   [`super::strays`] and [`super::retired`] explain which logs are deleted, and why that is safe.

mod deletions;
mod directories;

use super::logs::Logs;
use super::placement::Placement;
use super::retired::InSyncRemoval;
use super::signals::Signals;
use super::store_failure::StoreFailure;
use crate::context::ReplicaContext;
use crate::error::ReplicaError;
use crate::follower::streams::FollowerStreams;
use crate::leader::state::{BrokerView, PartitionState};
use crate::named_topic::NamedTopic;
use crate::partition::refused::{EarlyRefusals, ProducerBatch};
use crate::partition::{Applied, Partition, Role};
use crate::replicas::LocalReplicas;
use crate::table::{PartitionTable, Partitions, of_topic};
use parking_lot::Mutex;
use rookery_base::mutation::mutation;
use rookery_base::stalls::{Kind, Work};
use rookery_protocol::batch::RecordBatchHeader;
use rookery_raft::controller::DiskSpace;
use rookery_raft::delta::{LocalReplicaChanges, MetadataDelta, ReplicaChange};
use rookery_raft::ids::{BrokerEpoch, DirectoryId, NodeId, TopicIdPartition};
use rookery_raft::image::{MetadataImage, PartitionRegistration};
use rookery_raft::record::{ConfigResourceType, LeaderRecoveryState};
use rookery_storage::{LogDirectory, PartitionLog, StorageError};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The role changes per signal of new leaderships. Each signal wakes all coordinators, which costs
/// more than a change of role.
const CHANGES_PER_SIGNAL: usize = 512;

/// Where the store does not match the metadata yet.
#[derive(Default)]
pub(super) struct RemainingWork {
    /// Assigned replicas without a log, because the store was busy or offline.
    missing: BTreeSet<TopicIdPartition>,
    /// Some logs may not have their topic's configs.
    configs: bool,
    /// The store may hold stray logs: it was just opened, or it refused a deletion.
    pub strays: bool,
    /// Logs that need no comparison with the leader if an added replica has a new copy.
    pub removed_in_sync: BTreeMap<TopicIdPartition, InSyncRemoval>,
}

pub(super) struct Reconciler {
    context: Arc<ReplicaContext>,
    table: Arc<PartitionTable>,
    pub logs: Arc<Logs>,
    replicas: Arc<LocalReplicas>,
    pub signals: Arc<Signals>,
    /// Used only with several log directories.
    placement: Mutex<Placement>,
    store_failure: Arc<StoreFailure>,
    pub streams: FollowerStreams,
    /// The newest image, whether or not it was applied.
    publishing: Mutex<Arc<MetadataImage>>,
    /// Written while `publishing` is held.
    pub unfinished: Mutex<RemainingWork>,
    pub early_refusals: EarlyRefusals,
}

impl Reconciler {
    pub fn new(
        context: Arc<ReplicaContext>,
        table: Arc<PartitionTable>,
        logs: Arc<Logs>,
        replicas: Arc<LocalReplicas>,
        signals: Arc<Signals>,
        store_failure: Arc<StoreFailure>,
        streams: FollowerStreams,
    ) -> Self {
        Self {
            placement: Mutex::new(Placement::new(context.clone(), logs.clone(), signals.clone())),
            context,
            table,
            logs,
            replicas,
            signals,
            store_failure,
            streams,
            publishing: Mutex::new(MetadataImage::empty()),
            unfinished: Mutex::new(RemainingWork { strays: true, ..RemainingWork::default() }),
            early_refusals: EarlyRefusals::default(),
        }
    }

    /// Takes the next image. One task calls this, in the order of the metadata log.
    pub fn publish(&self, delta: &MetadataDelta, image: &Arc<MetadataImage>) {
        let mut newest = self.publishing.lock();
        newest.clone_from(image);
        self.apply_image(image, Some(delta));
        // Also if the image is not applied: leaders keep serving while the broker re-registers.
        let table = self.table.load();
        for topic_id in delta.mirror_changes() {
            of_topic(&table, topic_id).for_each(|partition| partition.refresh_write_mode(image));
        }
    }

    pub fn registered(&self, epoch: BrokerEpoch) {
        let newest = self.publishing.lock();
        self.context.set_broker_epoch(epoch);
        self.streams.stop_all();
        // First, or each replica that the image starts would be started again while it fetches.
        self.streams.follow_all();
        self.apply_image(&newest, None);
    }

    pub fn set_disk_space(&self, directory: DirectoryId, space: DiskSpace) {
        // Called for every measurement, which must not block a worker behind a large delta.
        if self.context.disk_space_in(directory) == space {
            return;
        }
        let _publishing = self.publishing.lock();
        let before = self.context.set_disk_space_in(directory, space);
        if (before == DiskSpace::Reserve) != (space == DiskSpace::Reserve) {
            self.streams.apply_disk_space();
        }
    }

    /// Resumes fetching for a follower that was compared with its leader, or has restarted at the
    /// end of the uploaded records.
    pub fn resume_fetching(&self, partition: &Partition) {
        let _publishing = self.publishing.lock();
        self.streams.follow_from_end(partition);
    }

    /// Applies the role of a replica that was offline for a truncation or a rebuild. **Blocks.**
    pub fn take_role(&self, partition: &Partition) {
        let newest = self.publishing.lock();
        let image = self.table.image.load_full();
        if let Some(registration) = image.partition(partition.id()) {
            self.apply(&image, partition.id(), registration);
            partition.refresh_write_mode(&newest);
        }
    }

    pub fn stop_fetching(&self) {
        let _publishing = self.publishing.lock();
        self.context.set_broker_epoch(BrokerEpoch::UNKNOWN);
        self.streams.stop_all();
    }

    pub fn store_reopened(&self, directory: LogDirectory) -> Result<(), StorageError> {
        let _publishing = self.publishing.lock();
        let image = self.table.image.load_full();
        stamp(&directory, &image);
        if self.logs.has_several() {
            let store = self.logs.store(directory.store().identity().directory_id).ok_or(StorageError::Closed)?;
            self.directory_reopened(&image, store, directory);
            return Ok(());
        }
        let store = self.logs.first();
        // Cleared before any replica can report a failure of the reopened store.
        let failure = store.failure.send_replace(None);
        for (id, partition) in self.table.load().iter() {
            match self.logs.open_in(&directory, &image, *id) {
                Ok(log) => partition.store_reopened(log),
                Err(error) => {
                    self.table.load().values().for_each(|partition| partition.store_failed());
                    store.failure.send_replace(failure.or_else(|| Some(error.clone())));
                    return Err(error);
                }
            }
        }
        store.logs.store(Arc::new(directory));
        self.unfinished.lock().strays = true;
        for id in self.table.load().keys() {
            if let Some(registration) = image.partition(*id) {
                self.apply(&image, *id, registration);
            }
        }
        self.delete_strays(&image);
        Ok(())
    }

    /// Polls the store's health. No partition reports a failed write of a deleted replica.
    pub fn check_store(&self) {
        // `store_reopened` replaces the failure and the directory under this lock. A large delta
        // holds it for seconds, so leave the check to the next call instead of blocking a worker.
        let Some(_publishing) = self.publishing.try_lock() else { return };
        self.store_failure.poll();
        if self.logs.has_several() {
            self.check_directories();
        }
    }

    pub fn retry_unfinished(&self) {
        {
            let unfinished = self.unfinished.lock();
            if unfinished.missing.is_empty() && !unfinished.configs && !unfinished.strays {
                return;
            }
        }
        let _publishing = self.publishing.lock();
        let image = self.table.image.load_full();
        self.create_missing_logs(&image);
        if std::mem::take(&mut self.unfinished.lock().configs) {
            self.refresh_logs(&image, self.table.load_full().values());
        }
        self.delete_strays(&image);
    }

    pub fn refused_without_replica(&self, topic: NamedTopic, partition: i32, batch: &[u8], error: ReplicaError) {
        let Ok(header) = RecordBatchHeader::parse(batch) else { return };
        self.early_refusals.record(topic.clone(), partition, ProducerBatch::from(&header), error);
        let image = self.table.image.load();
        if let Ok(topic) = topic.find(&image) {
            self.take_over_refusals(&image, TopicIdPartition { topic_id: topic.id, partition });
        }
    }

    /// Passes a new replica the batches that were refused before it existed.
    fn take_over_refusals(&self, image: &MetadataImage, id: TopicIdPartition) {
        if let (Some(partition), Some(topic)) = (self.table.get(id), image.topics.by_id(id.topic_id)) {
            self.early_refusals.hand_over((topic.id, &topic.name), id.partition, &partition.refused);
        }
    }

    /// Applies the changes since the last applied image. The caller holds `publishing`.
    fn apply_image(&self, image: &Arc<MetadataImage>, delta: Option<&MetadataDelta>) {
        if !self.has_own_registration(image) {
            return;
        }
        let last = self.table.image.load_full();
        // Recovered metadata may lack newer replicas, which were never deleted. The node restarts.
        if last.offset.0 >= 0
            && image.cluster.history().recovery().is_some_and(|recovery| last.offset < recovery.offset)
        {
            return;
        }
        let missed;
        let delta = match delta.filter(|delta| delta.base().offset == last.offset) {
            Some(delta) => delta,
            None => {
                missed = MetadataDelta::between(last, image);
                &missed
            }
        };
        self.logs.stores.iter().for_each(|store| stamp(&store.logs(), image));
        self.table.image.store(image.clone());
        let changes = delta.local_changes(self.context.node);
        self.apply_changes(image, &changes);
        self.queue_tiered_steps(image, delta);
        if self.logs.has_several() && !delta.cluster.is_empty() {
            self.place_suspended(image);
        }
        self.delete_strays(image);
        let table = self.table.load_full();
        let changed = || delta.configs.changed();
        let affects_all = delta.changed_features().next().is_some()
            || changed().any(|resource| resource.kind == ConfigResourceType::Broker);
        let topics = changed().filter(|resource| resource.kind == ConfigResourceType::Topic);
        let topics = Vec::from_iter(topics.filter_map(|resource| image.topics.by_name(&resource.name)));
        let configured: Vec<&Arc<Partition>> = match affects_all {
            true => table.values().collect(),
            false => topics.iter().flat_map(|topic| of_topic(&table, topic.id)).collect(),
        };
        match delta.cluster.is_empty() {
            true => refresh_leaders(image, configured.iter().copied(), &changes),
            false => refresh_leaders(image, table.values(), &changes),
        }
        self.refresh_logs(image, configured.iter().copied());
        let is_compacted = |name: &str| image.is_compacted(name) || delta.base().is_compacted(name);
        if affects_all || topics.iter().any(|topic| is_compacted(&topic.name)) {
            self.signals.cleaner_needed.notify_one();
        }
        if affects_all || !topics.is_empty() {
            self.replicas.refresh_throttle(image);
            // A replica that is still throttled pauses again after its next response.
            self.streams.release_throttled();
        }
    }

    fn queue_tiered_steps(&self, image: &MetadataImage, delta: &MetadataDelta) {
        let table = self.table.load_full();
        if delta.base().cluster.history().is_recovering() && !image.cluster.history().is_recovering() {
            table.values().for_each(|partition| partition.queue_tiered_step());
        }
        let moved = delta.pointer_changes().filter_map(|id| table.get(&id));
        let switched = delta.tiering_changes().flat_map(|topic_id| of_topic(&table, topic_id));
        moved.chain(switched).for_each(|partition| partition.queue_tiered_step());
    }

    fn apply_changes(&self, image: &MetadataImage, changes: &LocalReplicaChanges) {
        if changes.is_empty() {
            return;
        }
        let before = self.table.load_full();
        // Most changes are of leaders and ISRs, and need no copy of the table.
        let mut table = Cow::<Partitions>::Borrowed(&before);
        for id in changes.deleted.keys() {
            if self.is_suspended(*id) {
                self.placement.lock().forget(*id);
                self.unfinished.lock().strays = true;
            }
            if let Some(partition) = table.to_mut().remove(id) {
                self.streams.unfollow(*id, None);
                partition.store_failed(); // fails the requests that wait on it
                self.table.activity.remove(*id);
            }
        }
        let kept: Vec<(&TopicIdPartition, &ReplicaChange)> = changes.leaders.iter().chain(&changes.followers).collect();
        for (id, _) in &kept {
            if self.logs.has_several() {
                self.place(image, **id, &mut table);
                continue;
            }
            if table.contains_key(id) {
                continue;
            }
            match self.logs.open_in(&self.logs.first().logs(), image, **id) {
                Ok(log) => {
                    table.to_mut().insert(**id, self.new_partition(log));
                }
                Err(error) => {
                    tracing::error!(partition = %id, %error, "failed to create the log of a new replica; retrying");
                    self.report("create the log of", **id, &error);
                    self.unfinished.lock().missing.insert(**id);
                }
            }
        }
        if let Cow::Owned(table) = table {
            self.table.store(table);
        }
        for (id, removed) in &changes.deleted {
            if let Some(partition) = before.get(id) {
                self.delete_removed(image, partition, &removed.old);
            }
        }
        self.signals.leadership_changed();
        for changes in kept.chunks(CHANGES_PER_SIGNAL) {
            let mut has_new_role = false;
            for (id, change) in changes {
                self.take_over_refusals(image, **id);
                has_new_role |= self.set_role(image, **id, &change.new);
            }
            if has_new_role {
                self.signals.leadership_changed();
            }
        }
    }

    fn new_partition(&self, log: Arc<PartitionLog>) -> Arc<Partition> {
        self.table.activity.add(log.topic_id_partition());
        Partition::new(log, Arc::clone(&self.context))
    }

    /// Creates the logs that the store refused earlier. The caller holds `publishing`.
    fn create_missing_logs(&self, image: &MetadataImage) {
        let missing = std::mem::take(&mut self.unfinished.lock().missing);
        if missing.is_empty() {
            return;
        }
        let mut table = Partitions::clone(&self.table.load());
        let mut created = Vec::new();
        for id in missing {
            let Some(registration) = image.partition(id).filter(|r| r.replicas.contains(&self.context.node)) else {
                continue;
            };
            match self.logs.open_in(&self.logs.first().logs(), image, id) {
                Ok(log) => {
                    table.entry(id).or_insert_with(|| self.new_partition(log));
                    created.push((id, registration));
                }
                Err(error) => {
                    tracing::debug!(partition = %id, %error, "still cannot create the log of a new replica");
                    self.report("create the log of", id, &error);
                    self.unfinished.lock().missing.insert(id);
                }
            }
        }
        self.table.store(table);
        for (id, registration) in created {
            self.take_over_refusals(image, id);
            self.apply(image, id, registration);
        }
    }

    /// Whether `image` holds this process's current broker epoch.
    pub fn has_own_registration(&self, image: &MetadataImage) -> bool {
        if mutation!(ActOnEarlierLifesMetadata) {
            return true;
        }
        let epoch = self.context.broker_epoch();
        epoch != BrokerEpoch::UNKNOWN && image.cluster.broker(self.context.node).map(|b| b.epoch()) == Some(epoch)
    }

    /// Gives one replica the role that its registration names.
    fn apply(&self, image: &MetadataImage, id: TopicIdPartition, registration: &PartitionRegistration) {
        if self.set_role(image, id, registration) {
            self.signals.leadership_changed();
        }
    }

    /// [`apply`](Self::apply) without its signal. Returns whether the role may have changed.
    fn set_role(&self, image: &MetadataImage, id: TopicIdPartition, registration: &PartitionRegistration) -> bool {
        let Some(partition) = self.table.get(id) else { return false };
        let state = partition_state(image, id, registration);
        let brokers =
            if state.leader == self.context.node { broker_views(image, registration, &state) } else { BTreeMap::new() };
        let applied = partition.apply(&state, &registration.elr, &brokers);
        let keeps_role = matches!(applied, Ok(Applied::StillLeader | Applied::Nothing));
        match applied {
            Ok(Applied::BecameLeader) => {
                self.streams.unfollow(id, None);
                tracing::debug!(partition = %id, epoch = state.leader_epoch.0, "leads");
            }
            Ok(Applied::Follows { leader, leader_epoch, position }) => {
                self.streams.unfollow(id, Some(leader));
                self.streams.follow(id, leader, leader_epoch, position);
            }
            Ok(Applied::StaysOffline) if partition.is_rebuilding() => self.streams.unfollow(id, None),
            Ok(Applied::StaysOffline) => {
                self.streams.unfollow(id, None);
                tracing::info!(partition = %id, epoch = state.leader_epoch.0, "replica is waiting for the next leader epoch");
            }
            Ok(Applied::StillLeader | Applied::Nothing) => {}
            Err(error) => tracing::error!(partition = %id, %error, "failed to apply a metadata change to the replica"),
        }
        // The log may have been replaced, or another replica may now be in sync to replace it.
        // Damage that its load has found was signalled before the table had the partition.
        if registration.directory_of(self.context.node) == Some(DirectoryId::LOST)
            || partition.log().unreadable().is_some()
            || !partition.log().damaged().is_empty()
        {
            self.signals.damage_found.notify_one();
        }
        partition.queue_tiered_step();
        !keeps_role
    }

    fn report(&self, action: &'static str, id: TopicIdPartition, error: &StorageError) {
        self.context.stalls.failed(Work::new(Kind::Storage, action).on(id), error);
    }

    fn refresh_logs<'a>(&self, image: &MetadataImage, partitions: impl Iterator<Item = &'a Arc<Partition>>) {
        for partition in partitions {
            let id = partition.id();
            // It is configured when it gets a log again.
            if self.is_suspended(id) && !partition.log().is_store_online() {
                continue;
            }
            if let Err(error) = self.logs.configure(&partition.log(), image) {
                tracing::warn!(partition = %id, %error, "failed to apply topic configs to the log; retrying");
                self.report("apply the topic configs to", id, &error);
                self.unfinished.lock().configs = true;
            }
        }
    }
}

/// Passes changes of broker fencing and of `min.insync.replicas` to the leaders that have not
/// just received them with `applied`.
fn refresh_leaders<'a>(
    image: &MetadataImage,
    partitions: impl Iterator<Item = &'a Arc<Partition>>,
    applied: &LocalReplicaChanges,
) {
    for partition in partitions {
        let id = partition.id();
        if applied.leaders.contains_key(&id) || !matches!(partition.role(), (Role::Leader, _)) {
            continue;
        }
        if let Some(registration) = image.partition(id) {
            let state = partition_state(image, id, registration);
            partition.update_metadata(&broker_views(image, registration, &state), state.min_insync_replicas);
        }
    }
}

/// Queues a record, in the directory's store, of the image's last controller decision.
fn stamp(directory: &LogDirectory, image: &MetadataImage) {
    if let Some(Err(error)) = image.cluster.history().stamp().map(|stamp| directory.stamp().advance(stamp)) {
        // The store refuses all later writes too, and gets the stamp when it is reopened.
        tracing::debug!(%error, "cannot store the metadata stamp");
    }
}

pub(crate) fn partition_state(
    image: &MetadataImage,
    id: TopicIdPartition,
    registration: &PartitionRegistration,
) -> PartitionState {
    let min_insync_replicas =
        image.topics.by_id(id.topic_id).map_or(1, |t| image.min_isr(&t.name, registration.replication_factor()));
    PartitionState {
        leader: registration.leader,
        leader_epoch: registration.leader_epoch,
        partition_epoch: registration.partition_epoch,
        replicas: registration.replicas.to_vec(),
        replication_factor: registration.replication_factor(),
        isr: registration.isr.iter().copied().collect::<BTreeSet<_>>(),
        min_insync_replicas,
        recovering: registration.recovery_state == LeaderRecoveryState::Recovering,
    }
}

pub(crate) fn broker_views(
    image: &MetadataImage,
    registration: &PartitionRegistration,
    state: &PartitionState,
) -> BTreeMap<NodeId, BrokerView> {
    let view = |id: &NodeId| {
        let broker = image.cluster.broker(*id)?;
        let is_excluded = !state.isr.contains(id)
            && image.cluster.excludes_slow_replica(registration, *id, &registration.isr, state.min_insync_replicas);
        Some((*id, BrokerView { epoch: broker.epoch(), eligible: broker.is_active() && !is_excluded }))
    };
    state.replicas.iter().filter_map(view).collect()
}
