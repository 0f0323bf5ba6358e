//! The queue workload: three share groups consume one topic, and each has a dead-letter topic.
//! [`ORDERED`] uses key ordering, delays and backoff. [`UNORDERED`] behaves as in Kafka.
//! [`COMMITTED`] reads only committed records, and its dead letters are redriven.
//!
//! Each client library has a share consumer in every group. Threads of the harness run two
//! [`producer`]s, one of them with transactions, the HTTP [`receiver`]s and the [`redrive`].
//! All record [`Event`]s, which [`Ledger`] indexes for the checkers. [`admin`] sets up and reads
//! back, and [`coverage`] decides if the run tested enough.
//!
//! The checkers rely on these rules:
//!
//! 1. Every value is written once. A failed write is never repeated.
//! 2. Consumers record every delivery that they acknowledge. Other deliveries may go unseen.
//! 3. An acknowledgement that fails, with whatever error, has an unknown outcome.
//! 4. After an error, the transactional producer raises its epoch. That fences its requests in
//!    flight, so a delayed EndTxn cannot end a later transaction.
//! 5. A redrive request names the offsets at which it ends, so a delayed one reaches no further.
//!
//! A renewal is checked only within one leader epoch, and Java's only between faults, because a
//! member's locks end with its connection. No group combines redrives with key order. The HTTP
//! receivers stop pausing for the final drain, because a last attempt takes one request per record.

pub mod admin;
pub mod coverage;
mod event;
mod http;
mod ledger;
mod producer;
mod receiver;
mod redrive;
pub mod workers;

pub use event::{Acknowledgement, Action, Delivery, Event, Redrive, Renewal, Stored};
pub use ledger::{Ledger, RecordHistory};

use crate::exactly_once::Workload;
use crate::history::Time;

/// The topic that all groups consume.
pub const TOPIC: &str = "faults-queue";
/// The partition count of that topic and of the dead-letter topics.
pub const PARTITIONS: i32 = 3;
/// The group with Rookery's extensions.
pub const ORDERED: &str = "faults-ordered";
/// The group without them.
pub const UNORDERED: &str = "faults-unordered";
/// The group with `read_committed` and redrives. The others also receive aborted records.
pub const COMMITTED: &str = "faults-committed";
pub const GROUPS: [&str; 3] = [ORDERED, UNORDERED, COMMITTED];
/// A node setting that allows [`LOCK_MS`].
pub const LOCK_SETTING: &str = "group.share.min.record.lock.duration.ms=1000";
/// Deliveries after which a record is dead-lettered.
pub const DELIVERY_LIMIT: i16 = 3;
/// The shortest wait of a released record in [`ORDERED`].
pub const BACKOFF_MS: u64 = 1500;
/// A millisecond in the history's unit.
pub const MILLISECOND: Time = 1_000_000;
/// Shorter than most faults, so that locks expire during them.
pub const LOCK_MS: u64 = 4000;
/// The delay of every record in [`ORDERED`].
const GROUP_DELAY_MS: u64 = 500;

fn dead_letter_topic(group: &str) -> String {
    format!("dlq.{group}")
}

/// The options that start the share consumers of a client program.
pub fn options(workloads: &[Workload]) -> Vec<String> {
    if !workloads.contains(&Workload::Queue) {
        return Vec::new();
    }
    ["--queue", TOPIC, "--share-groups", &GROUPS.join(","), "--lock-ms", &LOCK_MS.to_string()].map(str::to_owned).into()
}
