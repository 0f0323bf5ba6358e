//! Routes each event of a partition to the job that acts on it.
//!
//! Every partition holds the router, so nothing in the router may own a partition. It runs on the
//! produce path and on the thread that commits, and must not block.

use super::local_store::LocalStore;
use super::signals::Signals;
use super::store_failure::StoreFailure;
use crate::context::PartitionEvents;
use crate::follower::streams::FetchTasks;
use crate::leader::isr_task::IsrQueue;
use crate::leader::replica_service::FollowerSessions;
use crate::leader::state::IsrProposal;
use crate::table::{AppliedImage, PartitionTable, followers_of};
use rookery_base::stalls::Stalls;
use rookery_raft::ids::{LeaderEpoch, NodeId, TopicIdPartition};
use rookery_storage::StorageError;
use std::sync::Arc;

pub(super) struct EventRouter {
    node: NodeId,
    image: AppliedImage,
    pub sessions: Arc<FollowerSessions>,
    pub fetch_tasks: Arc<FetchTasks>,
    pub isr: Arc<IsrQueue>,
    pub signals: Arc<Signals>,
    pub store_failure: Arc<StoreFailure>,
}

impl EventRouter {
    pub fn new(node: NodeId, table: &Arc<PartitionTable>, stores: Vec<Arc<LocalStore>>, stalls: Stalls) -> Self {
        let signals = Arc::new(Signals::default());
        Self {
            node,
            image: table.image.clone(),
            sessions: Arc::default(),
            fetch_tasks: Arc::default(),
            isr: Arc::new(IsrQueue::reporting_to(stalls)),
            store_failure: Arc::new(StoreFailure::new(table, signals.clone(), stores)),
            signals,
        }
    }
}

impl PartitionEvents for EventRouter {
    fn log_end_moved(&self, id: TopicIdPartition) {
        self.sessions.wake(id, followers_of(&self.image.load(), id, self.node));
    }

    fn high_watermark_moved(&self, id: TopicIdPartition) {
        self.sessions.mark_quiet(id, followers_of(&self.image.load(), id, self.node));
    }

    fn follower_synced(&self, id: TopicIdPartition, leader_epoch: LeaderEpoch, synced: &dyn Fn() -> Option<i64>) {
        let leader = self.image.load().partition(id).map_or(NodeId::NONE, |p| p.leader);
        self.fetch_tasks.synced(leader, id, leader_epoch, synced);
    }

    fn isr_proposed(&self, id: TopicIdPartition, _: IsrProposal) {
        self.isr.add(id);
    }

    fn log_damaged(&self, _: TopicIdPartition) {
        self.signals.damage_found.notify_one();
        self.signals.leadership_changed();
    }

    fn store_failed(&self, _: TopicIdPartition, error: &StorageError) {
        self.store_failure.write_failed(error);
    }
}
