//! A *walk* scans the whole index to find the live batches of each segment, and skips its damaged
//! blocks. A segment that such a block may point into is *pinned*: it is not freed.
//!
//! A block that fails its checksum stops an iterator. It leaves a **gap**: the keys from the last
//! one returned to the first one at which a seek no longer reads that block. Every location in the
//! gap is accounted for:
//!
//! | a location in | is |
//! |---|---|
//! | another table, or a memtable | visited, by walking the gap without the damaged table |
//! | a damaged block that may hold live keys (`illegible`) | pinned with all segments that existed at its discovery; the walk leaves out the rest of that table |
//! | any other damaged block | deleted |
//! | damage that names no table | pinned with all segments |
//!
//! This holds wherever a gap ends, so another thread may correct the block during a walk.

use super::super::super::error::StorageError;
use super::Pass;
use crate::fs::io_error;
use crate::journal::SegmentId;
use crate::journal::extent::{self, Extent};
use crate::log_store::LocalPartitionId;
use crate::rocksdb::errors::table_number;
use crate::rocksdb::ffi::tables::{Cursor, Scope, TableFilter};
use std::ops::Range;
use std::time::{Duration, Instant};

/// Keys visited between two pauses, which takes about 0.15 ms.
pub(super) const STRIDE: u64 = 1024;
/// Keys visited between two chances to yield the CPU, each of which reads the clock.
const KEYS_PER_YIELD: u64 = 16;
/// The pause after each stride. It limits a walk to a fifth of a CPU.
pub(super) const PAUSE: Duration = Duration::from_micros(500);
/// The most that pauses delay one pass. It is enough for about three million keys.
pub(super) const PAUSES_MAX: Duration = Duration::from_secs(2);
/// Finding the end of a gap takes 96 seeks. After this many, a gap takes all remaining keys.
const GAPS_MAX: usize = 64;
/// All keys, read as big-endian numbers.
const ALL_KEYS: Range<u128> = 0..1 << 96;
/// The most that a table stores for an entry besides its key and value.
const ENTRY_OVERHEAD: usize = 12;

/// The time that the walks of one pass have paused.
#[derive(Default)]
pub(super) struct Pauses {
    pub taken: Duration,
    /// Keys visited since the last pause.
    keys: u64,
}

/// The keys that a walk has visited.
#[derive(Clone, Copy, Default)]
pub(super) struct LiveKeys {
    pub count: u64,
    /// An upper bound on their size in a table.
    pub bytes: u64,
    /// Whether damage that names no table ended the walk.
    pub is_partial: bool,
    /// Whether the bytes come from the runs, and there is no count.
    pub is_estimate: bool,
}

impl LiveKeys {
    pub fn add(&mut self, key: &[u8], value: &[u8]) {
        self.count += 1;
        self.bytes += (key.len() + value.len() + ENTRY_OVERHEAD) as u64;
    }
}

impl Pass<'_> {
    /// Counts visited keys, and pauses after each stride until [`PAUSES_MAX`] is used up.
    pub(super) fn pace(&mut self, keys: u64) -> Result<(), StorageError> {
        if self.pauses.keys % KEYS_PER_YIELD + keys >= KEYS_PER_YIELD {
            crate::yield_cpu();
        }
        self.pauses.keys += keys;
        if self.pauses.keys < STRIDE {
            return Ok(());
        }
        self.pauses.keys = 0;
        if self.pauses.taken < PAUSES_MAX {
            let begin = Instant::now();
            std::thread::sleep(PAUSE);
            self.pauses.taken += begin.elapsed();
        }
        self.check_running()
    }

    /// Pins the segments that a count since the last [`watch`](Self::watch) may have missed.
    pub(super) fn pin_cut_segments(&mut self) -> Result<(), StorageError> {
        self.pinned.extend(self.reclaimer.queue.run(|writer| Ok(writer.edits.cut_segments.clone()))?);
        Ok(())
    }

    /// Visits every entry of a retention class that points into a segment, or pins that segment.
    pub(super) fn walk(
        &mut self,
        family: &str,
        mut visit: impl FnMut(LocalPartitionId, Extent),
    ) -> Result<LiveKeys, StorageError> {
        let mut live = LiveKeys::default();
        let mut unreadable = Vec::new();
        let is_complete = self.walk_range(family, ALL_KEYS, &[], &mut |key, value| {
            live.add(key, value);
            if let Some(key) = number_of(key)
                && let Some(batches) = extent::located(key as i64, value)
            {
                visit(LocalPartitionId((key >> 64) as u32), batches);
            } else {
                unreadable.extend(extent::named_segment(value));
            }
        })?;
        self.pinned.extend(unreadable);
        Ok(LiveKeys { is_partial: !is_complete, ..live })
    }

    /// Counts the keys of a column family that holds no locations, up to its first damaged block.
    pub(super) fn count_keys(&mut self, family: &str) -> Result<LiveKeys, StorageError> {
        let mut live = LiveKeys::default();
        let scope = Scope { tables: TableFilter::Except(&[]), end: None, includes_deleted: false };
        let damage = self.scan(family, &scope, &[], |key, value| live.add(key, value))?;
        Ok(LiveKeys { is_partial: damage.is_some_and(|damage| table_number(&damage).is_none()), ..live })
    }

    /// Visits the entries of a scope from `start` on. If damage stops the scan, records the damage
    /// and returns RocksDB's message.
    pub(super) fn scan(
        &mut self,
        family: &str,
        scope: &Scope<'_>,
        start: &[u8],
        mut visit: impl FnMut(&[u8], &[u8]),
    ) -> Result<Option<String>, StorageError> {
        let mut cursor = Cursor::at(self.engine.index.current()?, &self.family(family), scope, start);
        loop {
            match cursor.entry() {
                Ok(Some((key, value))) => visit(key, value),
                Ok(None) => return Ok(None),
                Err(StorageError::Corrupt(damage)) => {
                    self.note_damage(family, &damage);
                    return Ok(Some(damage.to_string()));
                }
                Err(error) => return Err(error),
            }
            self.pace(1)?;
            cursor.advance();
        }
    }

    /// Walks a range of keys without the `skipped` tables. Returns whether it reached the end.
    fn walk_range(
        &mut self,
        family: &str,
        mut keys: Range<u128>,
        skipped: &[u64],
        visit: &mut impl FnMut(&[u8], &[u8]),
    ) -> Result<bool, StorageError> {
        let end = (keys.end < ALL_KEYS.end).then(|| key_of(keys.end));
        let end = end.as_ref().map(|end| &end[..]);
        let scope = Scope { tables: TableFilter::Except(skipped), end, includes_deleted: false };
        let mut gaps = 0;
        while !keys.is_empty() {
            let damage = self.scan(family, &scope, &key_of(keys.start), |key, value| {
                keys.start = number_of(key).map_or(keys.start, |number| number + 1);
                visit(key, value);
            })?;
            let Some(damage) = damage else { break };
            let Some(table) = table_number(&damage).filter(|table| !skipped.contains(table)) else {
                tracing::warn!(family, %damage, "the index is damaged in an unknown place: no segment can be freed");
                let all = self.all_segments()?;
                self.pinned.extend(all);
                return Ok(false);
            };
            gaps += 1;
            let mut gap = keys.clone();
            if gaps <= GAPS_MAX {
                gap.end = self.end_of_gap(family, &scope, keys.clone(), &damage)?;
            }
            if self.may_hold_live_keys(family, table, &gap) {
                let older = self.older_segments(table)?;
                self.pinned.extend(older);
                gap.end = keys.end;
            }
            keys.start = gap.end;
            if !self.walk_range(family, gap, &[skipped, &[table]].concat(), visit)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Bisects `keys`, whose first is in a gap, for the first key at which a seek does not fail
    /// with `damage`. The message includes the block's offset, so it identifies the block.
    fn end_of_gap(
        &self,
        family: &str,
        scope: &Scope<'_>,
        keys: Range<u128>,
        damage: &str,
    ) -> Result<u128, StorageError> {
        let (mut inside, mut outside) = (keys.start, keys.end);
        while inside + 1 < outside {
            let middle = inside.midpoint(outside);
            match Cursor::at(self.engine.index.current()?, &self.family(family), scope, &key_of(middle)).entry() {
                Err(StorageError::Corrupt(found)) if *found == *damage => inside = middle,
                _ => outside = middle,
            }
        }
        Ok(outside)
    }

    /// Every segment that an existing table could point into.
    pub(super) fn all_segments(&self) -> Result<Vec<SegmentId>, StorageError> {
        let segments = self.engine.segments.list().map_err(io_error)?;
        Ok(segments.iter().filter(|segment| segment.bytes > 0).map(|segment| segment.id).collect())
    }
}

/// The 12-byte key that `number` stands for: a partition id, then an offset.
pub(super) fn key_of(number: u128) -> [u8; 12] {
    let [_, _, _, _, key @ ..] = number.to_be_bytes();
    key
}

fn number_of(key: &[u8]) -> Option<u128> {
    let (partition, offset) = key.split_first_chunk::<4>()?;
    Some(u128::from(u32::from_be_bytes(*partition)) << 64 | u128::from(u64::from_be_bytes(offset.try_into().ok()?)))
}
