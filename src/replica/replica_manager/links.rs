//! The replicas' part in partial network failures: evidence for `broker::links`, and its reactions.

use super::ReplicaManager;
use crate::context::ReplicaContext;
use crate::leader::replica_service::FollowerSessions;
use crate::table::{PartitionTable, Snapshot};
use rookery_raft::ids::{MetadataOffset, NodeId};
use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The link monitor's handle to the replicas.
pub struct ReplicaLinks {
    context: Arc<ReplicaContext>,
    table: Arc<PartitionTable>,
    sessions: Arc<FollowerSessions>,
    /// The unfenced brokers that follow a partition here, as of `scanned_at` and `scanned`.
    followers: BTreeSet<NodeId>,
    scanned_at: MetadataOffset,
    scanned: Weak<Snapshot>,
    last_fetch: Option<Duration>,
}

impl ReplicaManager {
    pub fn links(&self) -> ReplicaLinks {
        ReplicaLinks {
            context: self.context.clone(),
            table: self.table.clone(),
            sessions: self.events.sessions.clone(),
            followers: BTreeSet::new(),
            scanned_at: MetadataOffset(-1),
            scanned: Weak::new(),
            last_fetch: None,
        }
    }
}

impl ReplicaLinks {
    /// The age of the last heartbeat that the controller confirmed.
    pub fn unconfirmed_for(&self) -> Option<Duration> {
        self.context.last_heartbeat().map(|sent| self.context.clock.now().saturating_sub(sent))
    }

    /// Whether a follower has fetched since the last call.
    pub fn take_fetch_received(&mut self) -> bool {
        let last_fetch = self.context.last_fetch();
        std::mem::replace(&mut self.last_fetch, last_fetch) != last_fetch
    }

    /// The follower brokers that have no session, or whose next fetch is more than `overdue` late.
    pub fn silent_followers(&mut self, overdue: Duration) -> Vec<NodeId> {
        self.refresh_followers();
        let since = self.context.clock.now().saturating_sub(overdue);
        self.followers.iter().copied().filter(|follower| self.sessions.is_silent_since(*follower, since)).collect()
    }

    fn refresh_followers(&mut self) {
        let image = self.table.image.load_full();
        let table = self.table.load_full();
        if image.offset == self.scanned_at && self.scanned.as_ptr() == Arc::as_ptr(&table) {
            return;
        }
        let me = self.context.node;
        let led = table.keys().filter_map(|id| image.partition(*id)).filter(|partition| partition.leader == me);
        let others = image.cluster.brokers().filter(|broker| broker.id() != me && broker.is_active()).count();
        self.followers.clear();
        for partition in led {
            self.followers.extend(partition.replicas.iter().filter(|id| **id != me && image.cluster.is_active(**id)));
            if self.followers.len() == others {
                break;
            }
        }
        self.scanned_at = image.offset;
        self.scanned = Arc::downgrade(&table);
    }

    /// Stops waiting for these followers wherever min ISR allows it.
    pub fn drop_followers(&self, unreachable: &[NodeId]) {
        let image = self.table.image.load_full();
        let active = image.cluster.brokers().filter(|broker| broker.is_active()).map(|broker| broker.id());
        let slow: Vec<_> = active.filter(|id| image.cluster.has_slow_disk(*id)).collect();
        for partition in self.table.load_full().values() {
            partition.drop_followers(unreachable, &slow);
        }
        // Last, so that a follower reports every forgotten position again, also of idle partitions.
        unreachable.iter().for_each(|follower| self.sessions.close(*follower));
    }

    /// Suspends or restores the leases of all leaders that have followers.
    pub fn set_isolated(&self, is_isolated: bool) {
        self.context.set_isolated(is_isolated);
    }

    /// Fails the produces and wakes the fetches that wait on a replica that may no longer serve.
    pub fn fail_requests_without_lease(&self) {
        if !self.context.has_lease(self.context.clock.now()) {
            self.table.load_full().values().for_each(|partition| partition.fail_requests_without_lease());
        }
    }
}
