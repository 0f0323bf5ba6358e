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
//! part of their group.
//!
//! A client that reads slowly holds its bytes until it is disconnected: after 30 s, if the pool has
//! a waiter. Enough such clients delay requests of the same pool that long.

use crate::config::memory::MemoryShares;
use crate::memory::{Held, Pool};
use rookery_protocol::messages::ApiKey;

/// What one partition's append takes until it is answered: its place in the purgatory, its timer, its part of the answer.
pub(super) const WAITING_BYTES: usize = 640;
/// An entry of another request. The most is that of a fetch, which remembers each partition as a session does.
const ENTRY_BYTES: usize = 400;
/// A connection is answered one request at a time, so this much is its own: most of what clients ask waits for no pool.
const OF_CONNECTION: usize = 4 << 10;
/// Of a produce to one partition of one topic. That is counted with its frame if there is room, so that it does not stand in line behind wide ones.
pub(super) const NARROW_BYTES: usize = 2 * WAITING_BYTES;
/// The longest wait for records of a fetch that others may be waiting for.
const CROWDED_WAIT_MS: i32 = 100;
/// So many entries a request may have with any budget.
const ENTRIES_LEAST: usize = 1 << 14;

/// Of one node.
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

    /// Where requests of a kind take theirs.
    pub fn pool(&self, key: ApiKey) -> &Pool {
        match key {
            ApiKey::Produce => &self.produces,
            ApiKey::Fetch => &self.fetches,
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
pub fn only_reads(key: ApiKey) -> bool {
    use ApiKey::*;
    matches!(
        key,
        Metadata
            | OffsetFetch
            | DescribeCluster
            | DescribeConfigs
            | DescribeGroups
            | DescribeLogDirs
            | DescribeProducers
            | DescribeQuorum
            | DescribeTopicPartitions
            | ListConfigResources
            | ListGroups
            | ListPartitionReassignments
    )
}
