//! What a broker advertises to clients while it is isolated: cut off from all other nodes, or
//! fenced without receiving that metadata. `links` decides whether it is isolated.
//!
//! It reports its own partitions as leaderless. That is not enough for a client with no other
//! connection, which would request metadata here forever. So it also omits itself from the broker
//! list, and the client connects to another broker. It still names the other leaders, which correct
//! the client if they are stale.

use super::Broker;
use rookery_base::mutation::mutation;
use rookery_raft::ids::NodeId;
use rookery_raft::image::PartitionRegistration;

/// Whether this broker can trust its metadata about its own leaderships.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Connectivity {
    #[default]
    Connected,
    /// No other node responds. The rest of the cluster may also be down.
    CutOff,
    /// The controller has fenced this broker, and that metadata does not arrive.
    Deposed,
}

impl Connectivity {
    pub fn is_isolated(self) -> bool {
        self != Self::Connected
    }
}

/// This broker's connectivity, fixed for one response.
#[derive(Debug, Clone, Copy)]
pub struct Advertising {
    me: NodeId,
    connectivity: Connectivity,
}

impl Advertising {
    pub fn is_isolated(self) -> bool {
        self.connectivity.is_isolated()
    }

    /// The leader to name to clients, or `NodeId::NONE`.
    pub fn leader(self, partition: &PartitionRegistration) -> NodeId {
        // No other broker can take over a partition with one replica.
        let may_have_moved = partition.replicas.len() > 1 || self.connectivity == Connectivity::Deposed;
        let is_stale = self.is_isolated() && partition.leader == self.me && may_have_moved;
        if is_stale && !mutation!(AdvertiseStaleLeader) { NodeId::NONE } else { partition.leader }
    }

    /// Whether a Metadata response with these leaders lists this broker. One that may be the last
    /// running broker stays listed for the clients that it can still serve.
    pub fn lists_self(self, mut leaders: impl Iterator<Item = NodeId> + Clone) -> bool {
        match self.connectivity {
            _ if mutation!(ListIsolatedBroker) => true,
            Connectivity::Connected => true,
            // Listed if it is still named as a leader, or if no partition is leaderless.
            Connectivity::CutOff => leaders.clone().any(|id| id == self.me) || leaders.all(|id| id != NodeId::NONE),
            Connectivity::Deposed => false,
        }
    }
}

impl Broker {
    pub fn advertising(&self) -> Advertising {
        Advertising { me: self.config.node_id, connectivity: *self.connectivity.lock() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_that_is_cut_off_stays_listed_for_clients_that_it_can_serve() {
        let lists = |connectivity, leaders: &[i32]| {
            Advertising { me: NodeId(1), connectivity }.lists_self(leaders.iter().copied().map(NodeId))
        };
        assert!(lists(Connectivity::Connected, &[-1]));
        assert!(lists(Connectivity::CutOff, &[]));
        assert!(lists(Connectivity::CutOff, &[-1, 1]));
        assert!(!lists(Connectivity::CutOff, &[-1, 2]));
        assert!(!lists(Connectivity::Deposed, &[]));
    }
}
