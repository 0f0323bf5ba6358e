//! Memory accounting for decoded requests, and for responses until they are written.
//!
//! [`net`](crate::net) accounts for a request's frame, and the replicas for the records of a fetch.
//!
//! An **entry** is a topic, a partition or a group in a request. It takes a few bytes in the frame,
//! but hundreds while it is decoded, handled and returned in the response. So a request reserves
//! memory by its number of entries. There are four pools, so that one kind of client cannot make
//! another wait:
//!
//! | pool | a request reserves | until |
//! |---|---|---|
//! | produces | the state of each waiting entry, less what the frame's reservation covers | its response is ready |
//! | fetches | its entries, also while it waits for records; that wait is cut short once half of the pool is in use | its response is written |
//! | reads ([`only_reads`]) | its entries; then its response, whose size depends on the state that it describes | its response is written |
//! | others: commits, changes | its entries; then its response if the pool has space, because the request cannot be repeated | its response is written |
//!
//! A request's size is known only after it is decoded, and a response's after it is built. If the
//! pool has no space at that point, the dispatcher drops the result, waits for space, and decodes
//! or builds it again. So memory is uncounted only during that step.
//!
//! These waits cannot deadlock. A *deferred* request reserves memory only when its response is the
//! next one on its connection, and waits for no other request while it holds the memory. JoinGroup
//! and SyncGroup do wait for other requests, so they reserve nothing; their data becomes part of
//! the group's state. An *in-order* request reserves as soon as it is read, so it releases the
//! memory before it queues behind other requests ([`RequestMemory::leave_reader`]).
//!
//! A client that reads slowly holds its memory until it is disconnected, which happens after 30 s
//! if another request waits for the pool. Enough such clients delay the pool's other requests for
//! that long.

use rookery_base::config::memory::MemoryShares;
use rookery_base::memory::{MemoryReservation, Pool};
use rookery_protocol::messages::{ApiKey, RequestKind};

/// The memory of one partition's append until it is acknowledged: its purgatory entry, its timer
/// and its part of the response.
pub(super) const WAITING_BYTES: usize = 640;
/// The memory of one entry of any other request. It is sized for the largest case: Fetch, which
/// keeps the same state for each partition as a fetch session does.
pub(super) const ENTRY_BYTES: usize = 400;
/// A reservation up to this size is not counted, so most requests never wait for a pool. The total
/// stays bounded, because a connection runs one deferred request at a time.
const UNCOUNTED_BYTES: usize = 4 << 10;
/// The memory of a Produce request for one partition of one topic. If possible it is added to the
/// frame's reservation, so that the request does not queue behind ones with many partitions.
const SINGLE_PARTITION_BYTES: usize = 2 * WAITING_BYTES;
/// The longest wait for records of a fetch that holds memory, while over half of the fetch pool is
/// in use.
const CROWDED_WAIT_MS: i32 = 100;
/// A request may have this many entries however small the memory budget is.
const ENTRY_LIMIT_MIN: usize = 1 << 14;

pub struct Memory {
    produces: Pool,
    fetches: Pool,
    reads: Pool,
    others: Pool,
}

impl Memory {
    pub fn new(shares: &MemoryShares) -> Self {
        Self {
            produces: Pool::new("produces", shares.produces),
            fetches: Pool::above(UNCOUNTED_BYTES, "fetches", shares.fetches),
            reads: Pool::above(UNCOUNTED_BYTES, "other_requests", shares.other_requests / 2),
            others: Pool::above(UNCOUNTED_BYTES, "other_requests", shares.other_requests / 2),
        }
    }

    /// The memory of a request that has just been read. `frame` is the reservation for its frame.
    pub fn for_request(&self, key: Option<ApiKey>, frame: MemoryReservation) -> RequestMemory {
        let entries = key.map_or(&self.others, |key| self.pool(key)).nothing();
        RequestMemory { frame, entries, records: None, record_bytes: 0 }
    }

    /// The pool that requests of this API reserve from.
    pub fn pool(&self, key: ApiKey) -> &Pool {
        match key {
            ApiKey::Produce => &self.produces,
            ApiKey::Fetch | ApiKey::ShareFetch => &self.fetches,
            key if only_reads(key) => &self.reads,
            _ => &self.others,
        }
    }

    /// The most entries that a request may have. With more, it would not fit even into an empty
    /// pool.
    pub fn entries_max(&self, key: ApiKey) -> usize {
        (self.pool(key).total() / cost(key, 1, 0, 0).max(ENTRY_BYTES)).max(ENTRY_LIMIT_MIN)
    }

    /// How long a fetch may wait for records, given its reservation `held` and its `max_wait_ms`,
    /// `requested_ms`.
    pub fn wait_ms(&self, held: &MemoryReservation, requested_ms: i32) -> i32 {
        let is_crowded = held.bytes() > 0 && self.fetches.in_use() > self.fetches.total() / 2;
        if is_crowded { requested_ms.min(CROWDED_WAIT_MS) } else { requested_ms }
    }
}

/// The reservations of one request. Dropping it releases them.
pub struct RequestMemory {
    /// For the frame, from the listeners' request budget.
    pub frame: MemoryReservation,
    /// For the decoded request and then for its response, from the API's pool.
    pub entries: MemoryReservation,
    records: Option<MemoryReservation>,
    record_bytes: usize,
}

impl RequestMemory {
    /// The `frame_bytes` for [`cost`]. Produce first tries to reserve at least
    /// [`SINGLE_PARTITION_BYTES`].
    pub fn count_frame(&mut self, key: ApiKey, length: usize) -> usize {
        if key != ApiKey::Produce {
            return length;
        }
        self.frame.try_grow_to(SINGLE_PARTITION_BYTES);
        length.max(self.frame.bytes())
    }

    /// Releases the entries of an in-order request, because an earlier deferred request may need
    /// the same pool. Produce keeps them: no deferred request uses its pool.
    pub fn leave_reader(&mut self, key: ApiKey) {
        if key != ApiKey::Produce {
            self.entries.keep(0);
        }
    }

    /// Keeps `held`, the reservation for `bytes` of records, until the response is written.
    pub fn hold_records(&mut self, held: MemoryReservation, bytes: usize) {
        self.records = Some(held);
        self.record_bytes = bytes;
    }

    /// Releases the frame, and returns what a response of `length` bytes holds until it is written.
    /// Never waits: if the pool is full, the response keeps only what the request had.
    pub fn into_response(mut self, length: usize) -> Box<dyn Send> {
        // Records never count here: one oversized batch would take the pool from all fetches.
        let bytes = length.saturating_sub(self.record_bytes);
        self.entries.try_grow_to(bytes);
        self.entries.keep(bytes);
        Box::new((self.entries, self.records))
    }
}

/// Whether the dispatcher may drop the response and run the request again.
pub fn may_repeat(request: &RequestKind) -> bool {
    only_reads(request.key()) || matches!(request, RequestKind::CreateTopics(create) if create.validate_only)
}

/// Bytes to reserve for a decoded request. `text_growth` is what its strings gained from the
/// replacement of invalid UTF-8.
pub fn cost(key: ApiKey, entries: usize, frame_bytes: usize, text_growth: usize) -> usize {
    match key {
        ApiKey::Produce => (entries * WAITING_BYTES).saturating_sub(frame_bytes) + text_growth,
        ApiKey::JoinGroup | ApiKey::SyncGroup => 0,
        // `frame_bytes` counts because the request's strings are copied.
        _ => entries * ENTRY_BYTES + frame_bytes + text_growth,
    }
}

/// Whether the API only describes state, so that a request can safely run again. Metadata may
/// create topics, but a second run finds that they exist.
fn only_reads(key: ApiKey) -> bool {
    use ApiKey::*;
    matches!(
        key,
        Metadata
            | OffsetFetch
            | DescribeAcls
            | DescribeClientQuotas
            | DescribeCluster
            | DescribeConfigs
            | DescribeDelegationToken
            | DescribeUserScramCredentials
            | DescribeGroups
            | ConsumerGroupDescribe
            | DescribeLogDirs
            | DescribeProducers
            | DescribeQuorum
            | DescribeTopicPartitions
            | DescribeTransactions
            | ListConfigResources
            | ListGroups
            | ShareGroupDescribe
            | DescribeShareGroupOffsets
            | StreamsGroupDescribe
            | ListPartitionReassignments
            | ListTransactions
    )
}
