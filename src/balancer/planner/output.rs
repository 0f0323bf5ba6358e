//! A plan: reassignments with their reasons, a forecast, and what cannot be achieved.

use super::triggers::Imbalances;
use rookery_raft::controller::balancer_control::MoveReason;
use rookery_raft::ids::{NodeId, PartitionEpoch, TopicIdPartition, TopicName, TopicPartition};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// The goals, most important first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Goal {
    ReplicationFactor,
    Racks,
    Disk,
    LeaderTraffic,
    Bytes,
    Counts,
}

impl From<Goal> for MoveReason {
    fn from(goal: Goal) -> Self {
        match goal {
            Goal::ReplicationFactor => Self::Repair,
            Goal::Racks => Self::Racks,
            Goal::Disk => Self::Disk,
            Goal::LeaderTraffic => Self::LeaderTraffic,
            Goal::Bytes => Self::Bytes,
            Goal::Counts => Self::Counts,
        }
    }
}

/// A quantity that load balancing evens out, most important first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Metric {
    /// Bytes per second produced to and consumed from the partitions that a broker leads.
    LeaderTraffic,
    /// Bytes per second written to all replicas of a broker.
    BytesIn,
    StoredBytes,
    Replicas,
    Leaders,
}

impl Metric {
    pub(super) const ALL: [Self; 5] =
        [Self::LeaderTraffic, Self::BytesIn, Self::StoredBytes, Self::Replicas, Self::Leaders];

    pub(super) fn goal(self) -> Goal {
        match self {
            Self::LeaderTraffic => Goal::LeaderTraffic,
            Self::BytesIn | Self::StoredBytes => Goal::Bytes,
            Self::Replicas | Self::Leaders => Goal::Counts,
        }
    }
}

/// The planner's result.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// At most one per partition, most urgent first. Any subset is safe in any order.
    pub moves: Vec<Move>,
    /// The number of moves that a caller has cut off the list.
    pub omitted_moves: usize,
    /// At most one of each kind and metric.
    pub obstacles: Vec<Obstacle>,
    pub forecast: Forecast,
    /// Sorted by broker id.
    pub brokers: Vec<BrokerChange>,
    #[serde(skip)]
    pub(super) imbalances: Imbalances,
}

/// The reassignment of one partition. It keeps the replication factor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    pub partition: TopicIdPartition,
    pub topic: TopicName,
    /// The epoch that the plan assumes. With any other the move is stale.
    pub partition_epoch: PartitionEpoch,
    pub from: Vec<NodeId>,
    /// The target replicas, preferred leader first.
    pub to: Vec<NodeId>,
    pub reason: Reason,
    /// The partition's size times the number of new replicas.
    pub bytes: u64,
}

impl Move {
    /// The brokers that must copy the partition; none if only the preferred leader changes.
    pub(crate) fn adding(&self) -> impl Iterator<Item = NodeId> {
        self.to.iter().copied().filter(|broker| !self.from.contains(broker))
    }
}

/// Why a partition moves. If there are several reasons, this is the most important one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reason {
    DeadBroker(NodeId),
    SharedRack(NodeId),
    FullDisk(NodeId),
    Above(NodeId, Metric),
    Below(NodeId, Metric),
}

impl Reason {
    pub fn goal(self) -> Goal {
        match self {
            Self::DeadBroker(_) => Goal::ReplicationFactor,
            Self::SharedRack(_) => Goal::Racks,
            Self::FullDisk(_) => Goal::Disk,
            Self::Above(_, metric) | Self::Below(_, metric) => metric.goal(),
        }
    }
}

/// The cost of a plan, including the records that are produced while it runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forecast {
    pub bytes: u64,
    pub duration: Duration,
}

/// A broker's load now, and after the plan and all running reassignments.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerChange {
    pub broker: NodeId,
    pub capacity_bytes: Option<u64>,
    pub before: Usage,
    pub after: Usage,
}

/// A value for each [`Metric`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage(pub(super) [i64; Metric::ALL.len()]);

impl std::ops::Index<Metric> for Usage {
    type Output = i64;

    fn index(&self, metric: Metric) -> &i64 {
        &self.0[metric as usize]
    }
}

/// Why a goal is not reached. It has no measurements, so it compares equal while its cause lasts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Obstacle {
    TooManyDown { down: usize, brokers: usize },
    Partitions { cause: Blocker, count: usize, first: TopicPartition },
    FullDisk(NodeId),
    HotPartition(TopicPartition),
    Uneven(Metric),
    Waiting(Metric),
    Paused(NodeId, Pause),
}

/// Why a partition cannot be repaired.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Blocker {
    NoLeader,
    TooFewBrokers,
    NoSpace,
    TooFewInSync,
    OptedOut,
    TooFewRacks,
}

/// The state of a broker that pauses load balancing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Pause {
    Down,
    Maintenance,
    Returned,
    NoReport,
}

impl Obstacle {
    /// Whether an operator must act. The other obstacles pass by themselves, or describe a layout
    /// that may be intended, such as three replicas in two racks.
    pub(crate) fn stalls(&self) -> bool {
        match self {
            Self::TooManyDown { .. } | Self::FullDisk(_) | Self::HotPartition(_) => true,
            Self::Partitions { cause, .. } => *cause != Blocker::TooFewRacks,
            Self::Uneven(_) | Self::Waiting(_) | Self::Paused(..) => false,
        }
    }
}

impl fmt::Display for Metric {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::LeaderTraffic => "leader traffic",
            Self::BytesIn => "bytes written",
            Self::StoredBytes => "bytes stored",
            Self::Replicas => "replicas",
            Self::Leaders => "leaders",
        })
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DeadBroker(id) => write!(f, "broker {id} is dead"),
            Self::SharedRack(id) => write!(f, "broker {id} shares a rack with another replica"),
            Self::FullDisk(id) => write!(f, "the disk of broker {id} is above the limit"),
            Self::Above(id, metric) => write!(f, "broker {id} is above its share of {metric}"),
            Self::Below(id, metric) => write!(f, "broker {id} is below its share of {metric}"),
        }
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooManyDown { down, brokers } => write!(
                f,
                "{down} of {brokers} brokers are down, which is more than a third: start them, or replace their \
                 replicas with `rookery broker drain`"
            ),
            Self::Partitions { cause, count: 1, first } => write!(f, "partition {first} {cause}"),
            Self::Partitions { cause, count, first } => write!(f, "{count} partitions, such as {first}, {cause}"),
            Self::FullDisk(id) => write!(
                f,
                "the disk of broker {id} is above the limit, and no more of its replicas can move: add a broker or \
                 disk space, or lower retention"
            ),
            Self::HotPartition(partition) => write!(
                f,
                "partition {partition} alone has more traffic than a broker's share: add partitions or spread its keys"
            ),
            Self::Uneven(metric) => write!(f, "the brokers differ in {metric}, but no permitted move improves that"),
            Self::Waiting(metric) => write!(f, "the brokers differ in {metric}; balancing starts if that lasts"),
            Self::Paused(id, pause) => {
                let state = match pause {
                    Pause::Down => "is down",
                    Pause::Maintenance => "is in maintenance",
                    Pause::Returned => "has started recently",
                    Pause::NoReport => "has not reported its load",
                };
                write!(f, "load balancing is paused: broker {id} {state}")
            }
        }
    }
}

impl fmt::Display for Blocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoLeader => "cannot be healed without a leader: start a broker that has a replica",
            Self::TooFewBrokers => "cannot be healed, because no other broker can take a replica: add a broker",
            Self::NoSpace => "cannot be healed, because no other broker has the space: add a broker or disk space",
            Self::TooFewInSync => "cannot be healed up to min.insync.replicas: start or add a broker",
            Self::OptedOut => "cannot be healed, because of balancer.enable=false: use `rookery broker drain`",
            Self::TooFewRacks => "must keep several replicas in one rack: no broker in another rack can take one",
        })
    }
}
