//! Decides whether compaction explains the records that only one of two logs has: a mirrored
//! partition and its source.
//!
//! The key of such a record is *suspect* until both logs have the same later record for it. The
//! keys that stay suspect are looked up in both logs, and must have the same latest value. If they
//! do not fit in memory, each pass covers one range of key hashes.

use super::{Comparison, Difference, Side};
use crate::reader::{BatchReader, decompress, invalid};
use rookery_client::IsolationLevel;
use siphasher::sip128::SipHasher13;
use std::collections::BTreeMap;
use std::ops::Range;

/// The memory for one suspect key, with the overhead of the map.
const KEY_BYTES: usize = 96;
/// The most times that the search for newer records follows a log end that has moved.
const TAIL_ROUNDS_MAX: usize = 8;

/// The suspect keys of one pass, by hash.
pub(super) struct Suspects {
    /// For each side, the offset of the key's latest value. `None` if the key is absent or deleted.
    latest: BTreeMap<u128, [Option<i64>; 2]>,
    capacity: usize,
    first_hash: u128,
    /// The first hash that is left to the next pass.
    pub next_hash: Option<u128>,
}

fn hash(key: &[u8]) -> u128 {
    SipHasher13::new().hash(key).as_u128()
}

impl Suspects {
    pub fn new(first_hash: u128, bytes: usize) -> Self {
        Self { latest: BTreeMap::new(), capacity: (bytes / KEY_BYTES).max(1), first_hash, next_hash: None }
    }

    pub fn is_empty(&self) -> bool {
        self.latest.is_empty()
    }

    pub fn add(&mut self, key: &[u8]) {
        let hash = hash(key);
        if hash >= self.first_hash && self.next_hash.is_none_or(|next| hash < next) {
            self.latest.insert(hash, [None; 2]);
            if self.latest.len() > self.capacity {
                self.next_hash = self.latest.pop_last().map(|(hash, _)| hash);
            }
        }
    }

    pub fn remove(&mut self, key: &[u8]) {
        self.latest.remove(&hash(key));
    }

    /// The lowest offset at which the logs disagree on the latest value of a suspect key.
    pub async fn first_difference(&mut self, comparison: &Comparison<'_>) -> Result<Option<Difference>, String> {
        let mut last_stable = [0; 2];
        let mut log_start = comparison.start;
        for side in [Side::Source, Side::Local] {
            let reader = self.scan(comparison, side, comparison.start..comparison.stable_end).await?;
            last_stable[side as usize] = reader.last_stable;
            log_start = log_start.max(reader.log_start);
        }
        self.latest.retain(|_, latest| latest[Side::Source as usize] != latest[Side::Local as usize]);
        // A cleaner also uses the records after the compared range.
        for side in [Side::Source, Side::Local] {
            let mut tail = comparison.stable_end..last_stable[side as usize];
            for _ in 0..TAIL_ROUNDS_MAX {
                if tail.is_empty() || (comparison.will_continue && side == Side::Local) {
                    break;
                }
                let reader = self.scan(comparison, side, tail.clone()).await?;
                if reader.has_gaps && !comparison.will_continue {
                    // The gaps may have held the tombstones of the keys that this log lacks.
                    self.latest.retain(|_, latest| latest[side as usize].is_some());
                }
                log_start = log_start.max(reader.log_start);
                tail = tail.end..reader.last_stable;
            }
        }
        let differences = self.latest.values().filter_map(|&[source, local]| {
            let offset = source.max(local).filter(|offset| *offset >= log_start)?;
            let side = if source > local { Side::Source } else { Side::Local };
            Some(Difference { offset, message: side.only("this record as the latest value of its key") })
        });
        Ok(differences.min())
    }

    /// Notes the latest values in the compared range, and drops the keys that have later records.
    async fn scan<'a>(
        &mut self,
        comparison: &Comparison<'a>,
        side: Side,
        range: Range<i64>,
    ) -> Result<BatchReader<'a>, String> {
        let log = if side == Side::Source { comparison.logs.source } else { comparison.logs.local };
        let mut reader = BatchReader::new(log, range, IsolationLevel::ReadCommitted);
        while !self.is_empty() {
            let Some(read) = reader.next().await.map_err(|error| side.failed(&error))? else { break };
            if !read.is_visible {
                continue;
            }
            let plain = decompress(comparison.logs.decompressors, &read.batch).await?;
            for record in read.batch.walk(&plain) {
                let record = record.map_err(|error| invalid(read.batch.base_offset(), &error))?;
                let Some(key) = record.key else { continue };
                let offset = record.offset(read.batch.header());
                if offset >= comparison.stable_end {
                    self.remove(key);
                } else if let Some(latest) = self.latest.get_mut(&hash(key)) {
                    latest[side as usize] = record.value.map(|_| offset);
                }
            }
        }
        Ok(reader)
    }
}
