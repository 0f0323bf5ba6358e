//! This broker's fetch streams: one [`FetchTask`] per leader broker.
//!
//! A stream starts with its first partition, and ends with its last or with the broker epoch. Only
//! the reconciler, which applies the metadata, changes the streams, under its `publishing` lock.
//! The map's own lock is taken before a fetcher's lock, which is taken before a log's `state` and
//! its partition's `replication`. None of them is held during disk I/O.

use super::fetch_task::{FetchTask, FetchTaskContext};
use super::fetcher::FetchPosition;
use crate::context::ReplicaContext;
use crate::partition::{Partition, Role};
use crate::table::PartitionTable;
use parking_lot::{Mutex, MutexGuard};
use rookery_protocol::topics::is_internal;
use rookery_raft::controller::DiskSpace;
use rookery_raft::ids::{BrokerEpoch, LeaderEpoch, NodeId, TopicIdPartition};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The handles of the running streams, by leader. They hold no partition, so partitions can hold
/// them to report syncs.
#[derive(Default)]
pub(crate) struct FetchTasks(Mutex<BTreeMap<NodeId, FetchTask>>);

impl FetchTasks {
    #[cfg(test)]
    pub fn is_locked(&self) -> bool {
        self.0.is_locked()
    }

    /// Has the stream from `leader` report the partition's compaction state again.
    pub fn cleaned(&self, leader: NodeId, id: TopicIdPartition) {
        if let Some(stream) = self.0.lock().get(&leader) {
            stream.mention(id);
        }
    }

    /// Has the stream from `leader` fetch a partition again, whose diverged records are now saved.
    pub fn resume(&self, leader: NodeId, id: TopicIdPartition, leader_epoch: LeaderEpoch) {
        if let Some(stream) = self.0.lock().get(&leader) {
            stream.resume(id, leader_epoch);
        }
    }

    /// Notifies the stream from `leader` of a commit. See [`FetchTask::synced`].
    pub fn synced(&self, leader: NodeId, id: TopicIdPartition, epoch: LeaderEpoch, synced: &dyn Fn() -> Option<i64>) {
        if let Some(stream) = self.0.lock().get(&leader) {
            stream.synced(id, epoch, synced);
        }
    }
}

pub(crate) struct FollowerStreams {
    pub context: Arc<ReplicaContext>,
    pub table: Arc<PartitionTable>,
    pub tasks: Arc<FetchTasks>,
    pub task_context: FetchTaskContext,
}

impl FollowerStreams {
    /// Fetches a partition from `leader`, starting a stream if there is none.
    pub fn follow(&self, id: TopicIdPartition, leader: NodeId, leader_epoch: LeaderEpoch, position: FetchPosition) {
        let broker_epoch = self.context.broker_epoch();
        let Some(cluster) = self.table.image.load().cluster.cluster_id() else { return };
        if leader == NodeId::NONE || broker_epoch == BrokerEpoch::UNKNOWN {
            return; // called again after the election or the registration
        }
        if self.table.get(id).is_some_and(|partition| partition.uncompared_leader().is_some()) {
            self.unfollow(id, None);
            return self.context.diverged.add(id); // called again after the comparison
        }
        let start = || FetchTask::start(leader, (cluster, self.context.node, broker_epoch), self.task_context.clone());
        let has_space = self.has_space_for(id);
        self.lock().entry(leader).or_insert_with(start).follow(id, leader_epoch, position, has_space);
        // A commit that completed after `position` was read had no stream to notify.
        if let Some(partition) = self.table.get(id) {
            partition.repeat_sync_report(leader_epoch, |synced| self.tasks.synced(leader, id, leader_epoch, synced));
        }
    }

    /// Fetches every follower replica from its log end.
    pub fn follow_all(&self) {
        self.table.load_full().values().for_each(|partition| self.follow_from_end(partition));
    }

    /// Fetches a replica from its log end, if it is a follower.
    pub fn follow_from_end(&self, partition: &Partition) {
        if let (Role::Follower(state), leader_epoch) = partition.role()
            && let Ok(position) = partition.follower_position(leader_epoch)
        {
            self.follow(partition.id(), state.leader, leader_epoch, position);
        }
    }

    /// Removes a partition from every stream except the one from `keep`.
    pub fn unfollow(&self, id: TopicIdPartition, keep: Option<NodeId>) {
        self.lock().retain(|leader, stream| Some(*leader) == keep || !stream.leave(id));
    }

    pub fn stop_all(&self) {
        self.lock().clear();
    }

    /// Ends the pauses that the throttle has imposed.
    pub fn release_throttled(&self) {
        self.lock().values().for_each(FetchTask::release_held);
    }

    /// Pauses or resumes the copying of records according to the disk space level.
    pub fn apply_disk_space(&self) {
        for (id, partition) in self.table.load_full().iter() {
            let has_space = self.has_space_for(*id);
            if let (Role::Follower(state), _) = partition.role()
                && let Some(stream) = self.lock().get(&state.leader)
            {
                stream.set_has_space(*id, has_space);
            }
        }
    }

    /// The leader of a stream whose task has panicked, if there is one.
    pub fn broken_stream(&self) -> Option<NodeId> {
        self.lock().iter().find(|(_, stream)| stream.is_broken()).map(|(source, _)| *source)
    }

    /// Whether the disk has space for a partition's records. Only internal topics may use the disk
    /// reserve.
    fn has_space_for(&self, id: TopicIdPartition) -> bool {
        self.context.disk_space() != DiskSpace::Reserve
            || self
                .table
                .get(id)
                .is_some_and(|replica| self.context.disk_space_of(&replica.log()) != DiskSpace::Reserve)
            || self.table.image.load().topics.by_id(id.topic_id).is_some_and(|topic| is_internal(&topic.name))
    }

    /// The running streams, by leader.
    pub fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, FetchTask>> {
        self.tasks.0.lock()
    }
}
