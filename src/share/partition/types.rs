//! The inputs and outputs of a share-partition. The serde names are sent between nodes.

use rookery_api::parse_rfc3339;
use rookery_base::DELIVER_AT_HEADER;
use rookery_coordinator::group::share::{DeadLetterCause, StateEnd, StateRange};
use rookery_protocol::error::ErrorCode;
use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;
use std::num::NonZeroU64;
use std::ops::Range;
use std::sync::Arc;

/// The header that replaces a record's key for ordering.
pub const ORDERING_KEY_HEADER: &str = "rookery.ordering.key";
/// The longest reason for a rejection.
pub const REASON_BYTES_MAX: usize = 256;
/// The end of the year 9999. A larger number is in microseconds or nanoseconds.
pub(super) const DUE_MS_MAX: i64 = 253_402_300_799_999;
/// The stored due time of a record whose header is malformed. Any real time could be too early.
pub(super) const DUE_MALFORMED: i64 = DUE_MS_MAX + 1;
/// Unix seconds from 2001 on. As milliseconds they would be in the 1970s, and so due at once.
const UNIX_SECONDS: Range<i64> = 1_000_000_000..100_000_000_000;

/// A reading of both clocks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Now {
    /// From any fixed origin. Measures locks and backoff.
    pub monotonic_ms: i64,
    /// Unix time. Measures delays, and carries a backoff to the next leader.
    pub wall_ms: i64,
}

impl Now {
    /// The first reading by which `ms` have certainly passed, given that readings round down.
    pub(super) fn after(self, ms: i64) -> Self {
        Self { monotonic_ms: self.monotonic_ms + ms + 1, wall_ms: self.wall_ms + ms + 1 }
    }
}

/// The owner of a lock.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Holder {
    /// A member of the group, by member id.
    Member(Arc<str>),
    /// A consumer over HTTP. Its name is only a label: it acknowledges with the *receipt* that came
    /// with the record.
    Receiver(Arc<str>),
}

/// How the sender of an acknowledgement identifies its locks.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Claim<'a> {
    Member(&'a str),
    /// The number of an acquisition, which is unique within one load.
    Receipt(u64),
}

/// A batch of the log, below the high watermark or the last stable offset.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogBatch<'a> {
    pub base_offset: i64,
    pub last_offset: i64,
    /// Negative if unknown.
    pub leader_epoch: i32,
    pub max_timestamp: i64,
    /// 0 for a control batch, and for an aborted one under `read_committed`.
    pub record_count: i32,
    /// All its records, ascending, if the share-partition needs them.
    pub records: Option<&'a [RecordInfo]>,
}

/// The parts of a record that affect its delivery.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecordInfo {
    pub offset: i64,
    /// A hash. Keys that collide are ordered together, which is safe.
    pub(super) key: Option<NonZeroU64>,
    /// 0 without a delay header; `None` if the header is malformed.
    pub(super) deliver_at_ms: Option<i64>,
}

impl RecordInfo {
    /// Reads the ordering key and the delay. Of several headers with one name, the last counts.
    pub fn new<'h>(
        offset: i64,
        key: Option<&[u8]>,
        headers: impl IntoIterator<Item = (&'h [u8], Option<&'h [u8]>)>,
    ) -> Self {
        let mut ordering_key = None;
        let mut deliver_at_ms = Some(0);
        for (name, value) in headers {
            if name == ORDERING_KEY_HEADER.as_bytes() {
                ordering_key = value;
            } else if name == DELIVER_AT_HEADER.as_bytes() {
                deliver_at_ms = parse_due_ms(value.unwrap_or_default());
            }
        }
        let hash = |key: &[u8]| NonZeroU64::MIN | SipHasher13::new().hash(key);
        Self { offset, key: ordering_key.or(key).map(hash), deliver_at_ms }
    }
}

/// Parses Unix milliseconds or an RFC 3339 time. An empty value is no delay.
fn parse_due_ms(value: &[u8]) -> Option<i64> {
    let text = std::str::from_utf8(value).ok()?.trim();
    match text.parse::<i64>() {
        Ok(ms) => (ms <= DUE_MS_MAX && !UNIX_SECONDS.contains(&ms)).then_some(ms),
        Err(_) if text.is_empty() => Some(0),
        Err(_) => parse_rfc3339(text),
    }
}

/// Consecutive records that one fetch has locked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcquiredRange {
    pub first_offset: i64,
    pub last_offset: i64,
    pub delivery_count: i16,
}

/// One acknowledgement of consecutive records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ack {
    pub first_offset: i64,
    pub last_offset: i64,
    pub kind: AckKind,
}

/// Kafka's acknowledge types. Only HTTP receivers can set the options.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AckKind {
    /// The consumer found no record at the offset.
    Gap,
    Accept,
    /// The delay replaces the group's backoff.
    Release {
        delay_ms: Option<i64>,
    },
    Reject {
        reason: Option<String>,
    },
    /// By default a receiver's lock is renewed for its previous duration.
    Renew {
        lock_ms: Option<i64>,
    },
}

/// Why none of a request's acknowledgements was applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub code: ErrorCode,
    pub message: &'static str,
}

/// Identifies the write that makes a change durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ticket(pub(super) u64);

/// The changes since the previous write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StateWrite {
    pub end: StateEnd,
    /// Ascending, disjoint and below the end.
    pub changes: Vec<StateRange>,
}

/// A record that must be written to the dead-letter topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetter {
    pub offset: i64,
    pub delivery_count: i16,
    pub cause: DeadLetterCause,
    pub reason: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReviveError {
    /// It is below the log start.
    Deleted,
    /// It is about to be finished. Retry.
    Busy,
    /// The limit of waiting records or of memory is reached. Retry.
    Full,
}

/// Numbers of records, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counters {
    pub acquired: u64,
    pub accepted: u64,
    /// By an acknowledgement or by the end of a session.
    pub released: u64,
    pub rejected: u64,
    pub renewed: u64,
    pub expired: u64,
    /// Reached the delivery limit.
    pub exhausted: u64,
    pub dead_lettered: u64,
    /// Deleted from the log while unfinished, or Archiving when the dead-letter topic was unset.
    pub removed: u64,
    pub malformed_delays: u64,
}
