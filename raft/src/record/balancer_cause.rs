//! The causes of the balancer's decisions, for the event log (`metadata.version` 5).
//!
//! [`Cause`] was released as an exhaustive enum, so it cannot grow. A [`BalancerCause`] is stored
//! as [`Cause::IsrProposed`] with a leader id below -1, which no broker has.

use super::Cause;
use crate::ids::NodeId;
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

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BalancerCause {
    Move(MoveReason),
    AppliedPlan,
    Cancellation,
    Maintenance,
    /// From `metadata.version` 7.
    SlowDisk,
}

impl BalancerCause {
    pub(super) fn of(cause: Cause) -> Option<Self> {
        let moves = MoveReason::ALL.iter().copied().map(Self::Move);
        moves
            .chain([Self::AppliedPlan, Self::Cancellation, Self::Maintenance, Self::SlowDisk])
            .find(|it| Cause::from(*it) == cause)
    }

    /// Follows "because".
    pub(super) fn text(self) -> &'static str {
        match self {
            Self::Move(MoveReason::Repair) => "the balancer is replacing the replicas of a failed broker",
            Self::Move(MoveReason::Racks) => "the balancer is spreading replicas over racks",
            Self::Move(MoveReason::Disk) => "the balancer is relieving a disk that is filling up",
            Self::Move(MoveReason::LeaderTraffic) => "the balancer is evening out leader traffic",
            Self::Move(MoveReason::Bytes) => "the balancer is evening out stored and written bytes",
            Self::Move(MoveReason::Counts) => "the balancer is evening out replica and leader counts",
            Self::AppliedPlan => "an operator applied a balancer plan",
            Self::Cancellation => "the balancer cancelled its reassignment",
            Self::Maintenance => "a broker entered or left maintenance mode",
            Self::SlowDisk => "a broker's disk became much slower than the others, or recovered",
        }
    }
}

impl From<BalancerCause> for Cause {
    fn from(cause: BalancerCause) -> Self {
        let id = match cause {
            BalancerCause::AppliedPlan => -2,
            BalancerCause::Cancellation => -3,
            BalancerCause::Maintenance => -4,
            BalancerCause::SlowDisk => -5,
            BalancerCause::Move(reason) => -16 - reason as i32,
        };
        Self::IsrProposed { leader: NodeId(id) }
    }
}
