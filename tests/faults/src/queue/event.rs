//! The history lines of the queue workload.
//!
//! A redrive makes a group deliver the records of its dead letters again.

use crate::history::{Offset, Time, Value};
use serde::{Deserialize, Serialize};
use std::ops::Range;

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "kebab-case")]
pub enum Event {
    /// The producer is about to send a value, which the ordered group must not get before `due`.
    Send { v: Value, due: Time, has_delay_header: bool },
    /// The broker acknowledged the write.
    Written { v: Value },
    /// The producer is about to send these values in one transaction.
    Begin { values: Range<Value> },
    /// The producer is about to end that transaction.
    Decide { values: Range<Value>, commit: bool },
    /// The coordinator confirmed the decision.
    Ended { values: Range<Value> },
    /// A redrive request has ended.
    Redrive(Redrive),
    /// A consumer is done with a delivery.
    Delivery(Delivery),
    /// The queue's topic after healing, by partition and offset.
    Log { records: Vec<Stored> },
    /// A group's dead-letter topic after healing.
    DeadLetters { group: String, records: Vec<Stored> },
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Delivery {
    pub group: String,
    /// The partition.
    pub p: i32,
    /// The offset.
    pub o: Offset,
    /// The value.
    pub v: Value,
    /// The delivery count.
    pub count: i16,
    /// A time before the request was sent. Libraries prefetch, so they give the consumer's start.
    pub since: Time,
    /// A time after the response arrived.
    pub until: Time,
    /// Whether the acknowledgement names this very delivery. That of a group member applies to any
    /// lock that the member has on the record, including a later one from a prefetch.
    #[serde(default)]
    pub has_receipt: bool,
    /// `None` unless the broker confirmed a renewal of the lock.
    #[serde(default)]
    pub renewal: Option<Renewal>,
    /// `None` if the consumer abandoned the record.
    pub ack: Option<Acknowledgement>,
}

/// A confirmed renewal of a lock, for the group's lock duration.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Renewal {
    /// A time before the request was sent.
    pub since: Time,
    /// A time after the broker confirmed it.
    pub confirmed: Time,
}

/// One request to redrive the dead letters of [`COMMITTED`](super::COMMITTED).
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Redrive {
    /// A time before the request was sent.
    pub since: Time,
    /// A time after the broker reported it as complete; `None` if any part may happen later.
    pub confirmed: Option<Time>,
    /// For each partition of the dead-letter topic, the offsets from the cursor that was last
    /// confirmed to the end of this redrive.
    pub offsets: Vec<Range<Offset>>,
}

impl Redrive {
    /// Whether the request includes this dead letter.
    pub fn covers(&self, letter: &Stored) -> bool {
        let offsets = usize::try_from(letter.p).ok().and_then(|p| self.offsets.get(p));
        offsets.is_some_and(|offsets| offsets.contains(&letter.o))
    }
}

/// A consumer's decision about a delivery.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Acknowledgement {
    pub action: Action,
    /// A time before the request was sent.
    pub since: Time,
    /// A time after the broker confirmed it; `None` if the outcome is unknown.
    pub confirmed: Option<Time>,
}

/// The type of an acknowledgement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    /// Finishes the record.
    Accept,
    /// Requests another delivery.
    Release,
    /// Sends the record to the dead-letter topic.
    Reject,
}

/// A record in a topic.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Stored {
    /// The partition.
    pub p: i32,
    /// The offset.
    pub o: Offset,
    /// The leader epoch of its batch.
    #[serde(default)]
    pub epoch: i32,
    /// Whether a `read_committed` fetch skips it.
    #[serde(default)]
    pub is_aborted: bool,
    pub key: Option<String>,
    /// The whole value.
    pub value: String,
    /// Names and values, in order.
    pub headers: Vec<(String, Option<String>)>,
}

impl Stored {
    /// The number at the start of the value.
    pub fn v(&self) -> Value {
        crate::reader::value(self.value.as_bytes())
    }

    /// The number in the header `__dlq.errors.NAME` of a dead letter (KIP-1191).
    pub fn origin<T: std::str::FromStr>(&self, name: &str) -> Option<T> {
        let (_, value) = self.headers.iter().find(|(key, _)| key.strip_prefix("__dlq.errors.") == Some(name))?;
        value.as_ref()?.parse().ok()
    }
}
