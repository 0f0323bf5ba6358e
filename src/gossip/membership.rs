//! What gossip publishes: a view of the liveness of the other nodes, and an event for each change.

use rookery_raft::ids::{IncarnationId, NodeId};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Instant;

/// A node's state according to gossip.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Liveness {
    /// The node responds to probes.
    Alive,
    /// The node failed another node's probes and has not refuted the suspicion yet.
    Suspect,
    /// The node did not refute in time, or has left.
    Down,
    /// The node announced that it is about to leave, and still responds.
    Leaving,
}

impl Liveness {
    /// All states.
    pub const ALL: [Liveness; 4] = [Liveness::Alive, Liveness::Suspect, Liveness::Down, Liveness::Leaving];

    /// Its name in logs, metrics and the admin API.
    pub fn as_str(self) -> &'static str {
        match self {
            Liveness::Alive => "alive",
            Liveness::Suspect => "suspect",
            Liveness::Down => "down",
            Liveness::Leaving => "leaving",
        }
    }

    /// Whether this is Suspect or Down, the states whose publication may be held back.
    pub fn is_accusation(self) -> bool {
        matches!(self, Liveness::Suspect | Liveness::Down)
    }
}

/// One other node, as published.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberStatus {
    /// The node's state.
    pub liveness: Liveness,
    /// The run of its process that the state refers to.
    pub incarnation: IncarnationId,
    /// Its gossip address.
    pub address: SocketAddr,
    /// When this state was published, on this node's monotonic clock.
    pub since: Instant,
}

/// A snapshot of this node's view of the other nodes. It does not include this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MembershipView {
    /// The other nodes, ordered by node id.
    pub members: BTreeMap<NodeId, MemberStatus>,
    /// This node knows other nodes but has heard from none for more than two probe periods, so its
    /// view is unreliable.
    pub lonely: bool,
    /// This node's local health score; 0 is healthy. While it is above 0, Suspect and Down are held
    /// back.
    pub distrust: u8,
}

/// A change of a node's liveness. It is only evidence: the receiver must verify it, and compare its
/// incarnation with the node's registration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GossipEvent {
    /// The node whose state changed.
    pub node_id: NodeId,
    /// The run of its process that the event refers to.
    pub incarnation: IncarnationId,
    /// The new state.
    pub liveness: Liveness,
    /// When it was published, on this node's monotonic clock.
    pub at: Instant,
}
