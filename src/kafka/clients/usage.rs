//! [`Usage`]: what a client has done in the last minute, and which topics it uses.
//!
//! All times are seconds since the node's start. Counts are kept in *slots* of ten seconds, which
//! are reused in turn, so nothing needs to visit an idle connection to make its counts expire.

use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::ApiKey;
use rookery_raft::ids::TopicId;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Index;
use std::sync::Arc;

const SLOT_SECONDS: u32 = 10;
const MINUTE_SLOTS: usize = 6;
/// Rates cover the current slot and the one before it.
const RATE_SLOTS: usize = 2;
/// The topics that are kept for an open connection.
pub const TOPICS_MAX: usize = 256;
/// How long a client that has disconnected, or an unsupported request, is reported.
pub const RECENT_SECONDS: u32 = 600;

/// What is counted for a client.
#[derive(Clone, Copy)]
pub enum Count {
    BytesIn,
    BytesOut,
    Requests,
    ProduceRequests,
    Batches,
    Records,
    NewProducers,
    Errors,
    FailedLogins,
    ThrottledMicros,
}

const COUNTS: usize = Count::ThrottledMicros as usize + 1;

/// A value for each [`Count`].
#[derive(Clone, Copy, Default)]
pub struct Counts([u64; COUNTS]);

impl Counts {
    pub fn add(&mut self, other: Self) {
        add(&mut self.0, other.0);
    }
}

impl Index<Count> for Counts {
    type Output = u64;

    fn index(&self, count: Count) -> &u64 {
        &self.0[count as usize]
    }
}

fn add<const N: usize>(sums: &mut [u64; N], values: [u64; N]) {
    sums.iter_mut().zip(values).for_each(|(sum, value)| *sum = sum.saturating_add(value));
}

/// `N` counters in each of the last `SLOTS` slots.
#[derive(Clone)]
struct Ring<const N: usize, const SLOTS: usize> {
    /// The number of the newest slot that was written.
    newest: usize,
    slots: [[u64; N]; SLOTS],
}

impl<const N: usize, const SLOTS: usize> Default for Ring<N, SLOTS> {
    fn default() -> Self {
        Self { newest: 0, slots: [[0; N]; SLOTS] }
    }
}

impl<const N: usize, const SLOTS: usize> Ring<N, SLOTS> {
    /// Makes `slot` the newest, unless a later one is, and returns the newest.
    fn advance(&mut self, slot: usize) -> &mut [u64; N] {
        for reused in (self.newest + 1..slot + 1).take(SLOTS) {
            self.slots[reused % SLOTS] = [0; N];
        }
        self.newest = self.newest.max(slot);
        &mut self.slots[self.newest % SLOTS]
    }

    fn get(&self, slot: usize) -> [u64; N] {
        if slot <= self.newest && self.newest - slot < SLOTS { self.slots[slot % SLOTS] } else { [0; N] }
    }

    /// The sum of the last `count` slots.
    fn sum(&self, now: u32, count: usize) -> [u64; N] {
        let mut sums = [0; N];
        (0..=slot_of(now)).rev().take(count).for_each(|slot| add(&mut sums, self.get(slot)));
        sums
    }

    fn merge(&mut self, other: &Self) {
        self.advance(other.newest);
        for slot in (0..=self.newest).rev().take(SLOTS) {
            add(&mut self.slots[slot % SLOTS], other.get(slot));
        }
    }
}

fn slot_of(now: u32) -> usize {
    (now / SLOT_SECONDS) as usize
}

/// The start of the period that rates cover.
pub fn rates_since(now: u32) -> u32 {
    (slot_of(now) + 1).saturating_sub(RATE_SLOTS) as u32 * SLOT_SECONDS
}

/// Why a request or a login has failed.
#[derive(Clone)]
pub enum Fault {
    Code(i16),
    Version(ApiKey, i16),
    Login(Arc<str>),
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Code(code) => f.write_str(ErrorCode::from_code(*code).map_or("UNKNOWN", ErrorCode::name)),
            Self::Version(key, version) => write!(f, "{} version {version} is not supported", key.name()),
            Self::Login(reason) => write!(f, "login failed: {reason}"),
        }
    }
}

/// How a client uses one topic.
#[derive(Clone, Default)]
pub struct TopicUse {
    pub writes: bool,
    pub reads: bool,
    /// The last time with records, or else the time of the first fetch.
    pub last_active: u32,
    /// The bytes written and read.
    bytes: Ring<2, RATE_SLOTS>,
    /// The requests that wrote, their batches and their records.
    written: Ring<3, RATE_SLOTS>,
}

impl TopicUse {
    pub fn count(&mut self, now: u32, written_and_read: [u64; 2]) {
        add(self.bytes.advance(slot_of(now)), written_and_read);
        self.last_active = now;
    }

    pub fn count_written(&mut self, now: u32, requests_batches_records: [u64; 3]) {
        add(self.written.advance(slot_of(now)), requests_batches_records);
    }

    /// The requests that wrote, their batches and their records since [`rates_since`].
    pub fn recent_written(&self, now: u32) -> [u64; 3] {
        self.written.sum(now, RATE_SLOTS)
    }

    /// The bytes written and read since [`rates_since`].
    pub fn recent_bytes(&self, now: u32) -> [u64; 2] {
        self.bytes.sum(now, RATE_SLOTS)
    }
}

/// The activity of one open connection, or of several closed ones.
#[derive(Clone, Default)]
pub struct Usage {
    counts: Ring<COUNTS, MINUTE_SLOTS>,
    pub last_active: u32,
    pub last_fault: Option<Fault>,
    /// The time of the last request in an unsupported version, and its [`Fault::Version`].
    pub unsupported: Option<(u32, Fault)>,
    pub topics: BTreeMap<TopicId, TopicUse>,
    /// Whether a topic was left out because of a limit.
    pub has_more_topics: bool,
}

impl Usage {
    pub fn count(&mut self, now: u32, count: Count, amount: u64) {
        let sum = &mut self.counts.advance(slot_of(now))[count as usize];
        *sum = sum.saturating_add(amount);
    }

    pub fn last_minute(&self, now: u32) -> Counts {
        Counts(self.counts.sum(now, MINUTE_SLOTS))
    }

    /// The counts since [`rates_since`].
    pub fn recent(&self, now: u32) -> Counts {
        Counts(self.counts.sum(now, RATE_SLOTS))
    }

    /// The entry of a topic. `None` if it is new and `topics_max` exist.
    pub fn topic(&mut self, id: TopicId, now: u32, topics_max: usize) -> Option<&mut TopicUse> {
        if self.topics.len() >= topics_max && !self.topics.contains_key(&id) {
            self.has_more_topics = true;
            return None;
        }
        Some(self.topics.entry(id).or_insert_with(|| TopicUse { last_active: now, ..TopicUse::default() }))
    }

    /// Frees entries for the topics in use, if a limit has left one out.
    pub fn forget_unused_topics(&mut self, now: u32) {
        if self.has_more_topics {
            self.topics.retain(|_, topic| now.saturating_sub(topic.last_active) < RECENT_SECONDS);
        }
    }

    /// Adds the usage of a connection that has just closed.
    pub fn merge(&mut self, other: &Self, now: u32, topics_max: usize) {
        self.counts.merge(&other.counts);
        self.last_active = now;
        self.last_fault = other.last_fault.clone().or(self.last_fault.take());
        self.unsupported = other.unsupported.clone().or(self.unsupported.take());
        self.has_more_topics |= other.has_more_topics;
        for (id, used) in &other.topics {
            let Some(sum) = self.topic(*id, used.last_active, topics_max) else { continue };
            sum.writes |= used.writes;
            sum.reads |= used.reads;
            sum.last_active = sum.last_active.max(used.last_active);
            sum.bytes.merge(&used.bytes);
            sum.written.merge(&used.written);
        }
    }
}
