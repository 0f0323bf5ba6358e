//! The identity of a process in gossip.

use rookery_raft::ids::{IncarnationId, NodeId};
use std::net::SocketAddr;

/// The highest generation accepted, far above any time in milliseconds since 1970. Without a limit,
/// a forged generation could be too high to supersede.
pub(super) const GENERATION_MAX: u64 = 1 << 62;

/// One run of a node's process, and its gossip address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct GossipIdentity {
    /// Its `node.id`. At most one identity per node id is current.
    pub node_id: NodeId,
    /// Orders the identities of one node id. The caller passes a number that grows with each start.
    /// Milliseconds since 1970 will do: if the clock was set back, one message detects and corrects
    /// it. Each rejoin after the node was wrongly declared down adds one.
    pub generation: u64,
    /// Identifies this run of the process. It stays the same across rejoins.
    pub incarnation: IncarnationId,
    /// The address at which other nodes reach its gossip socket.
    pub address: SocketAddr,
}

impl GossipIdentity {
    /// A placeholder identity for a node that is known only from the seed list.
    pub(super) fn unknown(node_id: NodeId, address: SocketAddr) -> Self {
        Self { node_id, generation: 0, incarnation: IncarnationId::NONE, address }
    }

    /// Whether this identity supersedes `other`. The order is total within one node id.
    pub(super) fn beats(&self, other: &Self) -> bool {
        (self.generation, self.incarnation, self.address) > (other.generation, other.incarnation, other.address)
    }
}

impl foca::Identity for GossipIdentity {
    // One slot per node id: a restarted node replaces its old entry, even from a new address.
    type Addr = NodeId;

    fn renew(&self) -> Option<Self> {
        Some(Self { generation: self.generation.checked_add(1)?, ..*self })
    }

    fn addr(&self) -> NodeId {
        self.node_id
    }

    fn win_addr_conflict(&self, adversary: &Self) -> bool {
        self.beats(adversary)
    }
}
