//! The loaded share-partitions (*slots*) of one broker, by group and partition.

use super::checks::{Checks, Unchecked};
use super::context::{Context, PolicyCache};
use super::load::Purpose;
use super::memory::out_of_memory;
use super::slot::{SLOT_BYTES, Slot};
use super::task;
use crate::policy::SharePolicy;
use crate::rpc::RpcError;
use parking_lot::Mutex;
use rookery_base::state_budget::{Growth, Holder};
use rookery_coordinator::group::share::SharePartitionKey;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::{LeaderEpoch, TopicIdPartition};
use rookery_replica::{NamedPartition, NamedTopic, Partition, ReplicaError, Role};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) struct Table {
    context: Arc<Context>,
    groups: Mutex<BTreeMap<Arc<str>, GroupSlots>>,
}

#[derive(Default)]
struct GroupSlots {
    policy: Arc<PolicyCache>,
    checks: Arc<Checks>,
    /// Never empty.
    slots: BTreeMap<TopicIdPartition, Arc<Slot>>,
}

/// Closes and removes a slot when its task ends, also by a panic or a shutdown.
struct Registration {
    table: Arc<Table>,
    slot: Arc<Slot>,
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.slot.close(ErrorCode::NotLeaderOrFollower.into());
        let SharePartitionKey { group_id, partition } = &self.slot.key;
        let mut groups = self.table.groups.lock();
        let Some(GroupSlots { slots, .. }) = groups.get_mut(group_id) else { return };
        if slots.get(partition).is_some_and(|slot| Arc::ptr_eq(slot, &self.slot)) {
            slots.remove(partition);
        }
        if slots.is_empty() {
            groups.remove(group_id);
        }
    }
}

impl Registration {
    async fn run(self) {
        self.table.context.parts.stop.run_until_cancelled(task::run(&self.table, &self.slot)).await;
    }
}

impl Table {
    pub fn new(context: Arc<Context>) -> Self {
        Self { context, groups: Mutex::default() }
    }

    pub fn policy(&self, group: &str) -> Arc<SharePolicy> {
        let cache = self.groups.lock().get(group).map(|group| group.policy.clone());
        cache.unwrap_or_default().get(&self.context, group)
    }

    pub fn get(&self, group: &str, partition: TopicIdPartition) -> Option<Arc<Slot>> {
        self.groups.lock().get(group)?.slots.get(&partition).cloned()
    }

    pub fn of_group(&self, group: &str) -> Vec<Arc<Slot>> {
        self.groups.lock().get(group).into_iter().flat_map(|group| group.slots.values().cloned()).collect()
    }

    pub fn all(&self) -> Vec<Arc<Slot>> {
        self.groups.lock().values().flat_map(|group| group.slots.values().cloned()).collect()
    }

    /// Has the coordinator confirm the tokens of `slots`. The caller holds no slot's state.
    pub fn check(&self, group: &str, slots: Unchecked) {
        if !slots.is_empty() {
            let checks = self.groups.lock().get(group).map(|group| group.checks.clone());
            checks.unwrap_or_default().add(self.context.clone(), group.into(), slots);
        }
    }

    /// Checks all slots of a group, so that their periodic checks share one call.
    pub fn check_group(&self, group: &str) {
        let now = self.context.arrival();
        let mut unchecked = Unchecked::new();
        for slot in self.of_group(group) {
            let _ = slot.with(|active| slot.request_check(active, now, &mut unchecked));
        }
        self.check(group, unchecked);
    }

    /// The local replica and its leader epoch, if this broker leads the partition.
    pub fn leader_replica(&self, id: TopicIdPartition) -> Result<(Arc<Partition>, LeaderEpoch), ReplicaError> {
        let replicas = &self.context.parts.replicas;
        if let Some(replica) = replicas.partition(id)
            && let (Role::Leader, epoch) = replica.role()
        {
            return Ok((replica, epoch));
        }
        NamedPartition { topic: NamedTopic::Id(id.topic_id), partition: id.partition }.find(&replicas.image())?;
        Err(ReplicaError::NotLeaderOrFollower)
    }

    /// The current slot. If there is none, starts to load one.
    pub fn open(
        self: &Arc<Self>,
        group: &str,
        partition: TopicIdPartition,
        purpose: Purpose,
    ) -> Result<Arc<Slot>, RpcError> {
        let (replica, leader_epoch) = self.leader_replica(partition)?;
        let mut groups = self.groups.lock();
        let known = groups.get(group).and_then(|group| group.slots.get(&partition));
        if let Some(slot) = known.filter(|slot| slot.current_epoch().is_ok() && !slot.is_closed()) {
            return Ok(slot.clone());
        }
        if !self.context.parts.budget.admit_for(
            &Holder::named(group),
            Growth::Existing,
            SLOT_BYTES + group.len(),
            &group,
        ) {
            return Err(out_of_memory());
        }
        let key = SharePartitionKey { group_id: group.into(), partition };
        let GroupSlots { policy, slots, .. } = groups.entry(key.group_id.clone()).or_default();
        let slot = Arc::new(Slot::new(self.context.clone(), key, replica, leader_epoch, policy.clone(), purpose));
        slots.insert(partition, slot.clone());
        drop(groups);
        tokio::spawn(Registration { table: self.clone(), slot: slot.clone() }.run());
        Ok(slot)
    }
}
