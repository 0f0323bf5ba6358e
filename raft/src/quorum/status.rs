//! What a voter reports about the quorum: the current leader and the progress of the log.

use super::error::LeaderHint;
use super::formation_task::FormationStatus;
use crate::ids::{ClusterId, MetadataOffset, NodeId, QuorumNodeId};
use std::collections::BTreeMap;
use std::time::Duration;

/// This node's view of the quorum's leadership.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Leadership {
    /// The term, which is the controller epoch.
    pub term: u64,
    /// The leader, if one is known.
    pub leader: Option<LeaderHint>,
    /// Whether this node is the active controller: it leads, has applied the first entry of its
    /// term, and holds the lease.
    pub active: bool,
    /// Whether this node is the active controller, or its lease has lapsed so recently that it
    /// resumes with its soft state as soon as a majority responds.
    pub is_controller: bool,
    /// The voters.
    pub voters: Vec<LeaderHint>,
    /// Why Raft has stopped here, if it has.
    pub failure: Option<String>,
}

/// The quorum's state, for status output and metrics.
#[derive(Clone, PartialEq, Debug)]
pub struct QuorumStatus {
    /// This node.
    pub me: QuorumNodeId,
    /// The cluster, once it is known.
    pub cluster_id: Option<ClusterId>,
    /// The progress of the first voters' agreement to start the cluster.
    pub formation: FormationStatus,
    /// The leader and the voters.
    pub leadership: Leadership,
    /// The last entry in this node's log; −1 before the first.
    pub log_end: MetadataOffset,
    /// The last entry known here to be committed; −1 before the first.
    pub committed: MetadataOffset,
    /// The last entry applied here; −1 before the first.
    pub applied: MetadataOffset,
    /// The last entry in the current snapshot; −1 without one.
    pub snapshot: MetadataOffset,
    /// On the leader: how far each voter's log is known to agree with its own; −1 when unknown.
    pub replicated: BTreeMap<QuorumNodeId, MetadataOffset>,
    /// On the leader: the age of the last message that each voter acknowledged.
    pub acknowledged: BTreeMap<QuorumNodeId, Duration>,
    /// Each observer's latest fetch offset at this node.
    pub observers: BTreeMap<NodeId, MetadataOffset>,
    /// Requests that wait for the controller on this node.
    pub queued_for_controller: usize,
    /// Reads and writes that wait for the disk of the log.
    pub queued_for_disk: usize,
}
