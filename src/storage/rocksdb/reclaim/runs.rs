//! The garbage collector's lists of what each segment holds. Part of the disk format; `keys` has
//! the keys.
//!
//! A **run** is a range of one log whose index entries all point into the same segment, or are
//! batches themselves. It is stored under its log and under its segment, and counts towards that
//! segment's [`Usage`]. A value is its struct's fields in order, each a big-endian `u64`.

use super::MIB;
use crate::error::StorageError;
use crate::journal::extent::{self, Extent};
use crate::journal::{LARGE_BATCH, SegmentId};
use crate::log_class::LogClass;
use crate::rocksdb::changes::{Changes, FamilyId};
use crate::rocksdb::database::Database;
use crate::rocksdb::edits::LogRange;
use crate::rocksdb::errors::{damaged, store_error};
use crate::rocksdb::keys::{LogKey, RUN_PREFIX, SEGMENT_RUN_PREFIX, USAGE_PREFIX};
use ::rocksdb::{DBRawIteratorWithThreadMode, ReadOptions};
use bytes::Buf;
use std::collections::BTreeMap;
use std::ops::Range;

/// A run stops growing at this size. An edit anywhere in a run has all of it counted again, so runs
/// are limited.
const RUN_BYTES_MAX: u64 = 8 * MIB;
const RUN_KEYS_MAX: u64 = 4096;
/// Fewer bytes of consecutive batches stay in the index.
const INLINE_BYTES_MAX: u64 = 64 << 10;
/// The most that a table stores for an entry besides its value.
pub(super) const KEY_BYTES: u64 = 24;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Run {
    /// It ends after its last key. It begins where the previous run ends, so equal bounds mean that
    /// no batch lies between two runs. The value has only the start.
    pub range: LogRange,
    /// [`SegmentId::INDEX`] if all batches are in the index.
    pub segment: SegmentId,
    pub keys: u64,
    /// Of the batches in the segment.
    pub bytes: u64,
    /// Of those among them that are small and have their own keys.
    pub small_bytes: u64,
    /// Of the batches in the index.
    pub inline_bytes: u64,
    /// Of extents' tables. A run has only extents, or none.
    pub table_bytes: u64,
}

impl Run {
    /// The run of one index entry, whose `batches` are given unless the value is one.
    pub fn of_entry(range: LogRange, value: &[u8], batches: Option<&Extent>) -> Self {
        let bytes = batches.map_or(0, |batches| extent::bytes_of(batches));
        let is_extent = extent::is_extent(value);
        Self {
            range,
            segment: batches.map_or(SegmentId::INDEX, |batches| batches[0].location.segment),
            keys: 1,
            bytes,
            small_bytes: if is_extent || bytes >= LARGE_BATCH { 0 } else { bytes },
            inline_bytes: if batches.is_none() { value.len() as u64 } else { 0 },
            table_bytes: if is_extent { value.len() as u64 } else { 0 },
        }
    }

    /// Adds the run that follows this one, unless they have to stay apart.
    pub fn join(&mut self, next: &Self) -> bool {
        // Batches in the index (`INDEX` is the highest id) may join a run of any segment.
        let joins = (self.segment == next.segment || self.segment.max(next.segment) == SegmentId::INDEX)
            && (self.table_bytes > 0) == (next.table_bytes > 0)
            && self.bytes + self.inline_bytes < RUN_BYTES_MAX
            && self.keys < RUN_KEYS_MAX;
        if joins {
            self.range.offsets.end = next.range.offsets.end;
            self.segment = self.segment.min(next.segment);
            self.keys += next.keys;
            self.bytes += next.bytes;
            self.small_bytes += next.small_bytes;
            self.inline_bytes += next.inline_bytes;
            self.table_bytes += next.table_bytes;
        }
        joins
    }

    /// The bytes that the sorter should put into extents (index entries for many adjacent batches).
    /// A few small batches among large ones are not worth it.
    pub fn unsorted_bytes(&self) -> u64 {
        let has_work = self.small_bytes > 0 || self.inline_bytes >= INLINE_BYTES_MAX;
        if has_work && self.bytes < self.keys * LARGE_BATCH { self.small_bytes + self.inline_bytes } else { 0 }
    }

    fn usage(&self) -> Usage {
        let locations = if self.segment == SegmentId::INDEX { 0 } else { self.keys * 16 };
        Usage {
            runs: 1,
            bytes: self.bytes,
            unsorted_bytes: self.unsorted_bytes(),
            index_bytes: self.keys * KEY_BYTES + locations + self.inline_bytes + self.table_bytes,
        }
    }

    /// The run's keys: under its log, and under its segment. A run of batches in the index has the
    /// second only while the sorter needs it.
    fn keys(&self) -> impl Iterator<Item = Vec<u8>> {
        let by_log = log_key(self.range.log, self.range.offsets.end - 1);
        let is_listed = self.segment != SegmentId::INDEX || self.unsorted_bytes() > 0;
        let by_segment = is_listed.then(|| [&segment_prefix(SEGMENT_RUN_PREFIX, self.segment), &by_log[1..]].concat());
        [by_log].into_iter().chain(by_segment)
    }

    fn encode(&self) -> Vec<u8> {
        let Self { keys, bytes, small_bytes, inline_bytes, table_bytes, .. } = *self;
        let start = self.range.offsets.start.cast_unsigned();
        [start, self.segment.0.into(), keys, bytes, small_bytes, inline_bytes, table_bytes]
            .map(u64::to_be_bytes)
            .concat()
    }

    /// Accepts the run's key under its log, or that under its segment.
    fn decode(key: &[u8], value: &[u8]) -> Option<Self> {
        let mut key = &key.last_chunk::<{ LogKey::BYTES + 8 }>()?[..];
        let [start, segment, keys, bytes, small_bytes, inline_bytes, table_bytes] = fields(value)?;
        let range = LogRange { log: LogKey::decode(&mut key)?, offsets: start.cast_signed()..key.get_i64() + 1 };
        let segment = SegmentId(segment.try_into().ok()?);
        Some(Self { range, segment, keys, bytes, small_bytes, inline_bytes, table_bytes })
    }
}

/// The sums over the runs of one segment and retention class.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(super) struct Usage {
    pub runs: u64,
    pub bytes: u64,
    pub unsorted_bytes: u64,
    /// An upper bound on the size of the runs' entries in tables.
    pub index_bytes: u64,
}

pub(super) type Usages = BTreeMap<(SegmentId, LogClass), Usage>;

/// The changes to runs that one commit makes.
#[derive(Default)]
pub(super) struct RunChanges {
    changes: Changes,
    changed_usages: Usages,
}

impl RunChanges {
    pub fn bytes(&self) -> usize {
        self.changes.bytes().len()
    }

    pub fn replace(&mut self, old: &[Run], new: &[Run], usages: &mut Usages) {
        for run in old.iter().filter(|run| !new.contains(run)) {
            run.keys().for_each(|key| self.changes.delete(FamilyId::DEFAULT, &key));
            self.account(run, usages, u64::saturating_sub);
        }
        for run in new.iter().filter(|run| !old.contains(run)) {
            run.keys().for_each(|key| self.changes.put(FamilyId::DEFAULT, &key, &run.encode()));
            self.account(run, usages, u64::saturating_add);
        }
    }

    fn account(&mut self, run: &Run, usages: &mut Usages, apply: fn(u64, u64) -> u64) {
        let key = (run.segment, run.range.log.class);
        let part = run.usage();
        let before = usages.remove(&key).unwrap_or_default();
        let usage = Usage {
            runs: apply(before.runs, part.runs),
            bytes: apply(before.bytes, part.bytes),
            unsorted_bytes: apply(before.unsorted_bytes, part.unsorted_bytes),
            index_bytes: apply(before.index_bytes, part.index_bytes),
        };
        usages.extend((usage.runs > 0).then_some((key, usage)));
        self.changed_usages.insert(key, usage);
    }

    pub fn take(&mut self) -> Changes {
        let Self { mut changes, changed_usages } = std::mem::take(self);
        for ((segment, class), Usage { runs, bytes, unsorted_bytes, index_bytes }) in changed_usages {
            let key = [&segment_prefix(USAGE_PREFIX, segment)[..], &[class as u8]].concat();
            let value = [runs, bytes, unsorted_bytes, index_bytes].map(u64::to_be_bytes);
            match runs {
                0 => changes.delete(FamilyId::DEFAULT, &key),
                _ => changes.put(FamilyId::DEFAULT, &key, value.as_flattened()),
            }
        }
        changes
    }
}

fn fields<const N: usize>(mut value: &[u8]) -> Option<[u64; N]> {
    (value.len() == N * 8).then(|| std::array::from_fn(|_| value.get_u64()))
}

fn log_key(log: LogKey, offset: i64) -> Vec<u8> {
    [&[RUN_PREFIX][..], &log.encode(), &offset.to_be_bytes()].concat()
}

fn segment_prefix(prefix: u8, segment: SegmentId) -> [u8; 5] {
    let mut key = [prefix; 5];
    key[1..].copy_from_slice(&segment.0.to_be_bytes());
    key
}

/// An unpositioned iterator over keys of the default column family.
pub(super) fn iterator(db: &Database, keys: Range<Vec<u8>>) -> DBRawIteratorWithThreadMode<'_, Database> {
    let mut options = ReadOptions::default();
    options.set_iterate_range(keys);
    db.raw_iterator_opt(options)
}

fn current(at: &DBRawIteratorWithThreadMode<'_, Database>) -> Result<Option<Run>, StorageError> {
    at.status().map_err(store_error)?;
    at.item().map(|(key, value)| Run::decode(key, value).ok_or_else(|| damaged("a run of batches"))).transpose()
}

/// The runs under the keys, for as long as `is_selected` holds.
fn read(
    db: &Database,
    keys: Range<Vec<u8>>,
    mut is_selected: impl FnMut(&Run) -> bool,
) -> Result<Vec<Run>, StorageError> {
    let mut at = iterator(db, keys);
    let mut runs = Vec::new();
    at.seek_to_first();
    while let Some(run) = current(&at)?.filter(&mut is_selected) {
        runs.push(run);
        at.next();
    }
    Ok(runs)
}

/// The first runs that overlap a range. **Blocks.**
pub(super) fn overlapping(db: &Database, range: &LogRange, limit: usize) -> Result<Vec<Run>, StorageError> {
    let mut count = 0..limit;
    let keys = log_key(range.log, range.offsets.start)..log_key(range.log, i64::MAX);
    read(db, keys, |run| run.range.offsets.start < range.offsets.end && count.next().is_some())
}

/// The last run whose last key is in a range. **Blocks.**
pub(super) fn last_in(db: &Database, log: LogKey, offsets: Range<i64>) -> Result<Option<Run>, StorageError> {
    if offsets.is_empty() {
        return Ok(None);
    }
    let mut at = iterator(db, log_key(log, offsets.start)..log_key(log, offsets.end));
    at.seek_to_last();
    current(&at)
}

/// The runs of a segment in one class or in all, for as long as `is_selected` holds. **Blocks.**
pub(super) fn of_segment(
    db: &Database,
    segment: SegmentId,
    class: Option<LogClass>,
    is_selected: impl FnMut(&Run) -> bool,
) -> Result<Vec<Run>, StorageError> {
    let key = |class: u8| [&segment_prefix(SEGMENT_RUN_PREFIX, segment)[..], &[class]].concat();
    read(db, class.map_or_else(|| key(0)..key(u8::MAX), |class| key(class as u8)..key(class as u8 + 1)), is_selected)
}

/// **Blocks.**
pub(super) fn read_usages(db: &Database) -> Result<Usages, StorageError> {
    let decode = |mut key: &[u8], value: &[u8]| {
        let [runs, bytes, unsorted_bytes, index_bytes] = fields(value)?;
        let key = (SegmentId(key.try_get_u32().ok()?), LogClass::from_number(key.try_get_u8().ok()?)?);
        Some((key, Usage { runs, bytes, unsorted_bytes, index_bytes }))
    };
    let mut usages = Usages::new();
    let mut at = iterator(db, vec![USAGE_PREFIX]..vec![USAGE_PREFIX + 1]);
    at.seek_to_first();
    while let Some((key, value)) = at.item() {
        usages.extend([decode(&key[1..], value).ok_or_else(|| damaged("the usage of a segment"))?]);
        at.next();
    }
    at.status().map_err(store_error)?;
    Ok(usages)
}
