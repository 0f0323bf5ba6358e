//! One member of a consumer group, and the memory that it uses.

use super::delivery::Delivery;
use crate::group::modern::{Acknowledgement, CurrentAssignment};
use crate::group::types::JoinProtocol;
use rookery_base::state_budget::{allocation_bytes, map_entry_bytes, shared_text_bytes};
use rookery_raft::ids::TopicIdPartition;
use std::sync::Arc;

pub(super) use crate::group::modern::{LEAVE_EPOCH, Partitions, TopicNames, by_topic, of_topic, topic_names_bytes};

pub(super) type Assignment = CurrentAssignment<TopicIdPartition>;

/// The epoch of a static member that left and keeps its partitions until its session expires.
pub(super) const STATIC_LEAVE_EPOCH: i32 = -2;

/// The memory of an assigned or revoking partition: its entries in the member and in the group's
/// index.
pub(super) const HELD_BYTES: usize = 2 * map_entry_bytes::<TopicIdPartition, i32>();
/// The memory of a partition in a target assignment.
pub(super) const TARGET_BYTES: usize = map_entry_bytes::<TopicIdPartition, ()>();

#[derive(Debug, Default)]
pub(super) struct Member {
    pub metadata: MemberMetadata,
    pub current: Assignment,
    pub target: Arc<Partitions>,
    /// Unused for classic members, which apply an assignment before their next request.
    pub acknowledgement: Acknowledgement,
    pub delivery: Delivery,
    /// Not stored.
    pub classic_phase: ClassicPhase,
}

/// The metadata that a member reports in its requests.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct MemberMetadata {
    pub instance_id: Option<Arc<str>>,
    pub rack_id: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    pub topics: Arc<TopicNames>,
    /// Never the empty string.
    pub pattern: Option<Arc<str>>,
    pub rebalance_timeout_ms: i32,
    pub assignor: Option<Arc<str>>,
    /// Set if the member uses the classic protocol.
    pub classic: Option<ClassicMetadata>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ClassicMetadata {
    pub session_timeout_ms: i32,
    /// In order of preference.
    pub protocols: Vec<JoinProtocol>,
}

/// The request that the group expects next from a member of the classic protocol.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum ClassicPhase {
    #[default]
    Heartbeat,
    Join,
    Sync,
}

impl MemberMetadata {
    /// Heap memory outside the struct.
    pub fn memory_bytes(&self) -> usize {
        let optional = [&self.instance_id, &self.rack_id, &self.pattern, &self.assignor];
        let texts = optional.into_iter().flatten().chain([&self.client_id, &self.client_host]);
        let protocol_bytes = |protocol: &JoinProtocol| {
            size_of::<JoinProtocol>() + shared_text_bytes(&protocol.name) + allocation_bytes(protocol.metadata.len())
        };
        texts.map(|text| shared_text_bytes(text)).sum::<usize>()
            + self.protocols().iter().map(protocol_bytes).sum::<usize>()
            + topic_names_bytes(&self.topics)
    }

    /// The protocols of a classic member; empty for others.
    pub fn protocols(&self) -> &[JoinProtocol] {
        self.classic.as_ref().map_or(&[], |classic| &classic.protocols)
    }

    pub fn protocol(&self, name: &str) -> Option<&JoinProtocol> {
        self.protocols().iter().find(|protocol| *protocol.name == *name)
    }
}
