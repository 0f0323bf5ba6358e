//! What is made of a request, and its answer until it is read. (Its frame is [`net`](crate::net)'s to count, the records of a fetch the replicas'.)
//!
//! A few bytes of a frame are an **entry**: a topic, a partition, a group. Decoded, worked on and answered, that is hundreds. So a request takes memory by its entries, from
//! one of four pools, lest one kind of client keep another waiting:
//!
//! | pool | holds | until |
//! |---|---|---|
//! | produces | a place for each entry, as far as what is counted for the frame does not cover that | it is answered |
//! | fetches | its entries, also while it waits for records: not for long, once half of the pool is in use | its answer is written |
//! | reads ([`only_reads`]) | its entries; then its answer, which is as large as what there is to tell | its answer is written |
//! | others: commits, changes | its entries; then its answer, as far as there is room, since that cannot be made again | its answer is written |
//!
//! Sizes are known only afterwards: of a request when it is decoded, of an answer when it is made. Where there is no room then, it is dropped, and decoded or made again
//! when there is. So only what is just being made is not counted.
//!
//! Nobody waits in a circle: a fetch or another request takes its bytes only when it is the next of its connection to be answered, and waits for no request
//! while it has them; JoinGroup and SyncGroup, which do, take none, since what they bring becomes
//! part of their group. An in-order request takes its bytes earlier, so it releases them before it
//! queues behind other requests ([`RequestMemory::leave_reader`]).
//!
//! A client that reads slowly holds its bytes until it is disconnected: after 30 s, if the pool has
//! a waiter. Enough such clients delay requests of the same pool that long.

use rookery_base::config::memory::MemoryShares;
use rookery_base::memory::{Held, Pool};
use rookery_protocol::messages::{ApiKey, RequestKind};

/// What one partition's append takes until it is answered: its place in the purgatory, its timer, its part of the answer.
pub(super) const WAITING_BYTES: usize = 640;
/// An entry of another request. The most is that of a fetch, which remembers each partition as a session does.
pub(super) const ENTRY_BYTES: usize = 400;
/// A connection is answered one request at a time, so this much is its own: most of what clients ask waits for no pool.
const OF_CONNECTION: usize = 4 << 10;
/// Of a produce to one partition of one topic. That is counted with its frame if there is room, so that it does not stand in line behind wide ones.
const NARROW_BYTES: usize = 2 * WAITING_BYTES;
/// The longest wait for records of a fetch that others may be waiting for.
const CROWDED_WAIT_MS: i32 = 100;
/// So many entries a request may have with any budget.
const ENTRIES_LEAST: usize = 1 << 14;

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
            fetches: Pool::above(OF_CONNECTION, "fetches", shares.fetches),
            reads: Pool::above(OF_CONNECTION, "other_requests", shares.other_requests / 2),
            others: Pool::above(OF_CONNECTION, "other_requests", shares.other_requests / 2),
        }
    }

    /// The memory of a request that has just been read. `frame` is the reservation for its frame.
    pub fn for_request(&self, key: Option<ApiKey>, frame: Held) -> RequestMemory {
        let entries = key.map_or(&self.others, |key| self.pool(key)).nothing();
        RequestMemory { frame, entries, records: None, record_bytes: 0 }
    }

    /// Where requests of a kind take theirs.
    pub fn pool(&self, key: ApiKey) -> &Pool {
        match key {
            ApiKey::Produce => &self.produces,
            ApiKey::Fetch | ApiKey::ShareFetch => &self.fetches,
            key if only_reads(key) => &self.reads,
            _ => &self.others,
        }
    }

    /// A request with more would not fit though it were alone.
    pub fn entries_max(&self, key: ApiKey) -> usize {
        (self.pool(key).total() / cost(key, 1, 0, 0).max(ENTRY_BYTES)).max(ENTRIES_LEAST)
    }

    /// How long a fetch that holds so much may wait for records, if it asks for so long.
    pub fn wait_ms(&self, held: &Held, asked: i32) -> i32 {
        let is_crowded = held.bytes() > 0 && self.fetches.in_use() > self.fetches.total() / 2;
        if is_crowded { asked.min(CROWDED_WAIT_MS) } else { asked }
    }
}

/// The reservations of one request. Dropping it releases them.
pub struct RequestMemory {
    /// For the frame, from the listeners' request budget.
    pub frame: Held,
    /// For the decoded request and then for its response, from the API's pool.
    pub entries: Held,
    records: Option<Held>,
    record_bytes: usize,
}

impl RequestMemory {
    /// The `frame_bytes` for [`cost`]. Produce first tries to reserve at least [`NARROW_BYTES`].
    pub fn count_frame(&mut self, key: ApiKey, length: usize) -> usize {
        if key != ApiKey::Produce {
            return length;
        }
        self.frame.try_grow_to(NARROW_BYTES);
        length.max(self.frame.bytes())
    }

    /// Releases the entries of an in-order request, because an earlier deferred request may need
    /// the same pool. Produce keeps them: no deferred request uses its pool.
    pub fn leave_reader(&mut self, key: ApiKey) {
        if key != ApiKey::Produce {
            self.entries.keep(0);
        }
    }

    /// Keeps `held`, which covers `bytes` of records in the response, until that is written.
    pub fn hold_records(&mut self, held: Held, bytes: usize) {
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
        // Its texts are copied.
        _ => entries * ENTRY_BYTES + frame_bytes + text_growth,
    }
}

/// Whether its answer tells what there is, and may be made again. (Topics that Metadata creates are there the second time.)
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
