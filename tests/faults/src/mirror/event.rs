//! The history lines of the mirror workload.
//!
//! The [workload](super) explains promotions, which make mirrored topics writable.

use super::{PARTITIONS, SOURCE};
use crate::history::{Offset, Time, Value};
use crate::run::NODES;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::Range;

/// Identifies a set: two topics that are promoted together.
pub type Set = u32;

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "kebab-case")]
pub enum Event {
    /// A produce request has ended.
    Write(Write),
    /// The producer is about to end a transaction.
    Decide { transaction: Value, commit: bool },
    /// The coordinator confirmed the decision.
    Ended { transaction: Value },
    /// A commit on the source has ended.
    Commit(Commit),
    /// A read of the copied group offset has ended.
    GroupOffset(GroupOffset),
    /// One response of the mirror's status had these states for the topics of a set.
    States { set: Set, states: [String; 2] },
    /// The cluster confirmed a `resume`, which was sent after the source had refused a write.
    Cancelled { set: Set },
    /// The source was killed and started again.
    SourceKilled,
    /// A partition after healing.
    Log(Log),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Side {
    /// The cluster that is mirrored.
    Source,
    /// The cluster under test.
    Local,
}

impl Side {
    /// The cluster's nodes, beginning with a random one.
    pub fn nodes(self) -> Vec<i32> {
        let mut nodes: Vec<i32> = if self == Side::Source { vec![SOURCE] } else { (1..=NODES).collect() };
        let first = rand::random_range(0..nodes.len());
        nodes.rotate_left(first);
        nodes
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Partition {
    pub set: Set,
    /// Its topic in the set: 0 or 1.
    pub topic: usize,
    /// Its index in the topic.
    pub p: i32,
}

impl Partition {
    /// The number of partitions in a set.
    pub const PER_SET: usize = 2 * PARTITIONS as usize;

    /// The partitions of a set, alternating between its topics.
    pub fn all(set: Set) -> impl Iterator<Item = Partition> {
        (0..Self::PER_SET).map(move |n| Self::nth(set, n))
    }

    /// Cycles through [`Partition::all`] as `n` grows.
    pub fn nth(set: Set, n: usize) -> Partition {
        Partition { set, topic: n % 2, p: (n % Self::PER_SET / 2) as i32 }
    }

    pub fn topic_names(set: Set) -> [String; 2] {
        [0, 1].map(|topic| Partition { set, topic, p: 0 }.topic_name())
    }

    pub fn topic_name(self) -> String {
        format!("faults-mirror-{}.{}", self.set, self.topic)
    }
}

impl fmt::Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic_name(), self.p)
    }
}

/// One batch that a producer sent.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Write {
    /// The cluster that it was sent to.
    pub side: Side,
    /// The partition that it was sent to.
    pub partition: Partition,
    pub values: Range<Value>,
    /// The first value of its transaction, if it has one.
    pub transaction: Option<Value>,
    /// A time before the request was sent.
    pub since: Time,
    pub outcome: Outcome,
}

/// How a write ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    /// Acknowledged, with this base offset.
    Written(Offset),
    /// Refused with POLICY_VIOLATION.
    Refused,
    /// Any other error.
    Unknown,
}

impl Outcome {
    /// Whether the write was acknowledged.
    pub fn is_written(self) -> bool {
        matches!(self, Outcome::Written(_))
    }
}

/// One offset that was sent to the source's group coordinator.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Commit {
    pub partition: Partition,
    /// The end of an acknowledged batch.
    pub o: Offset,
    /// A time before the request was sent.
    pub since: Time,
    /// Whether the coordinator confirmed it. Otherwise the outcome is unknown.
    pub is_confirmed: bool,
}

/// The group's stable offset in the cluster under test.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GroupOffset {
    pub partition: Partition,
    /// A time before the request was sent.
    pub since: Time,
    /// -1 if there is none.
    pub o: Offset,
    /// The partition's high watermark in that cluster, which was read later.
    pub end: Offset,
}

/// The result of reading a whole partition.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Log {
    /// The cluster that served it.
    pub side: Side,
    /// The node that served it.
    pub leader: i32,
    pub partition: Partition,
    /// Every record, in offset order.
    pub rows: Vec<(Offset, Value)>,
    /// The offsets of the records that a `read_committed` consumer does not get, in order.
    pub hidden: Vec<Offset>,
}
