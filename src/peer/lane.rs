//! Lanes keep different kinds of traffic from delaying each other.

use super::frame::Coverage;

/// One kind of traffic between two nodes. Each lane has its own TCP connection, which avoids
/// head-of-line blocking between lanes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Lane {
    /// Raft: votes, appends, snapshots.
    Control = 0,
    /// Requests to the active controller, and requests from observers.
    Controller = 1,
    /// Broker heartbeats. The close of this connection is itself evidence of a broker failure.
    Heartbeat = 2,
    /// Followers fetching from leaders. Replica copies, transactions and share groups use it too,
    /// on connections of their own.
    Replication = 3,
    /// A new connection made only to check that the node responds. Its close is no evidence of a
    /// failure.
    Probe = 4,
}

impl Lane {
    /// All lanes, in the order of their numbers.
    pub const ALL: [Lane; 5] = [Lane::Control, Lane::Controller, Lane::Heartbeat, Lane::Replication, Lane::Probe];

    /// The lane with this wire number, if there is one.
    pub fn from_wire(number: u8) -> Option<Lane> {
        Lane::ALL.get(usize::from(number)).copied()
    }

    /// Its name in logs and metric labels.
    pub fn as_str(self) -> &'static str {
        match self {
            Lane::Control => "control",
            Lane::Controller => "controller",
            Lane::Heartbeat => "heartbeat",
            Lane::Replication => "replication",
            Lane::Probe => "probe",
        }
    }

    // Record batches carry their own CRC, which the replica checks. So on the replication lane the
    // frame's checksum covers only the structured first segment.
    pub(super) fn coverage(self) -> Coverage {
        match self {
            Lane::Replication => Coverage::FirstSegment,
            _ => Coverage::All,
        }
    }
}

impl std::fmt::Display for Lane {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(self.as_str())
    }
}
