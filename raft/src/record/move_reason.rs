//! The goals of the balancer's reassignments.

use serde::{Deserialize, Serialize};

/// The goal that a move serves, most urgent first. Names and numbers are stored in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MoveReason {
    /// Replaces a replica on a failed broker.
    Repair = 0,
    /// Spreads a partition over more racks.
    Racks = 1,
    /// Relieves a disk that is filling up.
    Disk = 2,
    /// Evens out the traffic of leaders.
    LeaderTraffic = 3,
    /// Evens out stored and written bytes.
    Bytes = 4,
    /// Evens out the numbers of replicas and leaders.
    Counts = 5,
}

impl MoveReason {
    /// Every reason, most urgent first.
    pub const ALL: &[Self] = &[Self::Repair, Self::Racks, Self::Disk, Self::LeaderTraffic, Self::Bytes, Self::Counts];

    /// The name in metrics and JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Repair => "repair",
            Self::Racks => "racks",
            Self::Disk => "disk",
            Self::LeaderTraffic => "leader_traffic",
            Self::Bytes => "bytes",
            Self::Counts => "counts",
        }
    }

    /// The inverse of [`Self::name`].
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|reason| reason.name() == name)
    }

    /// Whether `balancer.mode=heal` makes such moves.
    pub fn is_healing(self) -> bool {
        self <= Self::Disk
    }
}
