//! Queries of the index, and reads of the batches that it points to. All of them block.

use crate::aborted_index::AbortedTransaction;
use crate::batch_header::checked;
use crate::error::StorageError;
use crate::fs::io_error;
use crate::journal::extent::{self, Extent, LocatedBatch};
use crate::journal::matches_its_crc;
use crate::log_store::{LocalPartitionId, StoredBatch, StoredPartition};
use crate::partition_meta::PartitionMeta;
use crate::rocksdb::damaged_block::is_well_formed;
use crate::rocksdb::database::{Database, class_family, time_index};
use crate::rocksdb::errors::{damaged, store_error};
use crate::rocksdb::keys::{self, LogKey, META_PREFIX, offset_key};
use crate::rocksdb::writer::Engine;
use crate::time_index::TimeIndexEntry;
use ::rocksdb::{AsColumnFamilyRef, DBRawIteratorWithThreadMode, Direction, IteratorMode, ReadOptions};
use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long one read collects batches from damaged blocks.
const SALVAGE_TIME_MAX: Duration = Duration::from_millis(250);

/// Whether RocksDB verifies block checksums.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Blocks {
    Checked,
    /// The block must be well formed. The caller validates each batch against its CRC and its key.
    Unchecked,
}

/// An iterator over keys of one partition below `end`, which leaves the block cache alone.
pub(super) fn iterator<'a>(
    db: &'a Database,
    family: &impl AsColumnFamilyRef,
    partition: LocalPartitionId,
    end: i64,
    blocks: Blocks,
) -> DBRawIteratorWithThreadMode<'a, Database> {
    let mut read = ReadOptions::default();
    read.set_iterate_lower_bound(offset_key(partition, 0));
    read.set_iterate_upper_bound(offset_key(partition, end));
    read.fill_cache(false);
    read.set_verify_checksums(blocks == Blocks::Checked);
    db.raw_iterator_cf_opt(family, read)
}

pub(super) fn batches(
    engine: &Engine,
    family: &impl AsColumnFamilyRef,
    partition: LocalPartitionId,
    last_offsets: Range<i64>,
    max_bytes: usize,
    blocks: Blocks,
) -> Result<Vec<StoredBatch>, StorageError> {
    let begin = Instant::now();
    let reader = engine.segments.reader();
    let (mut found, mut size) = (Vec::new(), 0);
    // For batches stored in segments: their indexes in `found`, and their locations.
    let (mut places, mut locations) = (Vec::new(), Vec::new());
    // The key of an extent may lie beyond the range.
    let end = if engine.has_extents() { i64::MAX } else { last_offsets.end };
    let mut at = iterator(engine.index.current()?, family, partition, end, blocks);
    at.seek(offset_key(partition, last_offsets.start));
    let mut collect = || {
        while let Some((key, value)) = at.item() {
            let key_offset = keys::offset_of(partition, key).ok_or_else(|| damaged("a batch's key"))?;
            let mut takes = |last_offset: i64, bytes: usize, is_first: bool| {
                size += bytes;
                last_offset < last_offsets.end && (is_first || size <= max_bytes)
            };
            match locate(key_offset, value, blocks == Blocks::Unchecked && engine.has_extents())? {
                Some(batches) => {
                    let wanted = extent::starting_at(&batches, last_offsets.start.min(key_offset));
                    for &LocatedBatch { last_offset, location } in wanted {
                        if !takes(last_offset, location.length as usize, found.is_empty()) {
                            return Ok(());
                        }
                        places.push(found.len());
                        locations.push(location);
                        found.push(StoredBatch { last_offset, batch: Bytes::new() });
                    }
                }
                None if takes(key_offset, value.len(), found.is_empty()) => {
                    found.push(StoredBatch { last_offset: key_offset, batch: Bytes::copy_from_slice(value) });
                }
                None => break,
            }
            if size >= max_bytes || key_offset + 1 >= last_offsets.end {
                break;
            }
            at.next();
        }
        at.status().map_err(store_error)
    };
    match collect() {
        // The next read begins at the damaged block, and reports it.
        Err(StorageError::Corrupt(_)) if !found.is_empty() => {}
        ended => ended?,
    }
    let batch_bytes = |found: &[StoredBatch]| found.iter().map(|stored| stored.batch.len()).sum::<usize>();
    let mut cost = reader.cost(&locations);
    // So far, only the batches that are stored in the index.
    cost.bytes += batch_bytes(&found) as u64;
    for (place, batch) in places.into_iter().zip(reader.read(&locations).map_err(io_error)?) {
        found[place].batch = batch;
    }
    engine.budget.record_read(cost, batch_bytes(&found), begin.elapsed());
    Ok(found)
}

/// The batches that an index entry locates, or `None` if its value is a batch. A damaged extent
/// must not pass for a damaged batch, because a repair would then restore only the last of its
/// batches.
fn locate(last_offset: i64, value: &[u8], may_be_damaged: bool) -> Result<Option<Extent>, StorageError> {
    let corrected = || extent::located(last_offset, &extent::corrected(value)?);
    let batches = extent::located(last_offset, value).or_else(|| may_be_damaged.then(corrected).flatten());
    let has_batch_length = || value.get(8..12).is_some_and(|field| field == (value.len() as u32 - 12).to_be_bytes());
    if batches.is_none()
        && (extent::is_extent(value) || (may_be_damaged && !has_batch_length() && !matches_its_crc(value)))
    {
        return Err(damaged("an extent"));
    }
    Ok(batches)
}

/// The extents that have batches both below and from one of the ascending `bounds`.
pub fn extents_across(
    db: &Database,
    log: LogKey,
    bounds: impl Iterator<Item = i64>,
) -> Result<Vec<Extent>, StorageError> {
    let family = class_family(db, log.class);
    let mut checked = None;
    let mut found = Vec::new();
    let mut passed = -1;
    for bound in bounds {
        if bound <= passed {
            continue;
        }
        let key = offset_key(log.partition, bound);
        let mut at = checked.get_or_insert_with(|| iterator(db, &family, log.partition, i64::MAX, Blocks::Checked));
        at.seek(key);
        let mut unchecked = None;
        let is_legible =
            |error: &StorageError| matches!(error, StorageError::Corrupt(what) if is_well_formed(db.path(), what));
        let damage = at.status().map_err(store_error).err().filter(is_legible);
        if damage.is_some() {
            checked = None;
            at = unchecked.insert(iterator(db, &family, log.partition, i64::MAX, Blocks::Unchecked));
            at.seek(key);
        }
        at.status().map_err(store_error)?;
        let Some((key, value)) = at.item() else { break };
        let last_offset = keys::offset_of(log.partition, key).ok_or_else(|| damaged("a batch's key"))?;
        // RocksDB's message names the table.
        let batches = locate(last_offset, value, damage.is_some()).map_err(|error| damage.unwrap_or(error))?;
        passed = batches.as_ref().map_or(last_offset, |batches| batches[0].last_offset);
        if passed < bound {
            found.extend(batches);
            passed = last_offset;
        }
    }
    Ok(found)
}

/// The stored local start, or 0 if it cannot be read.
pub fn local_start(db: &Database, partition: LocalPartitionId) -> i64 {
    let meta = db.get_pinned(keys::meta_key(partition)).ok().flatten();
    meta.and_then(|meta| PartitionMeta::decode(&meta)).map_or(0, |meta| meta.local_start)
}

/// Validates the key of the one batch that was read at `start` without block checksums. The log
/// detects a damaged value by its CRC, but a damaged key could make a consumer skip a batch.
pub(super) fn check_alone(
    found: Vec<StoredBatch>,
    start: i64,
    what: &Arc<str>,
) -> Result<Vec<StoredBatch>, StorageError> {
    let leaves_a_gap = found.first().is_none_or(|StoredBatch { last_offset, batch }| {
        // Computed from the key, because the CRC does not cover the base offset.
        let begins = checked(batch).map(|header| last_offset - i64::from(header.last_offset_delta));
        *last_offset < start || begins.is_ok_and(|begins| begins > start)
    });
    if leaves_a_gap { Err(StorageError::Corrupt(what.clone())) } else { Ok(found) }
}

/// Appends the batch that `next` finds at each following offset below `end`, within `max_bytes`.
/// A block can locate hundreds of batches, and readers would fall behind with a request for each.
pub(super) fn extend_singly(
    mut found: Vec<StoredBatch>,
    end: i64,
    max_bytes: usize,
    next: impl Fn(i64) -> Option<StoredBatch>,
) -> Vec<StoredBatch> {
    let begin = Instant::now();
    let mut size: usize = found.iter().map(|stored| stored.batch.len()).sum();
    while size < max_bytes
        && begin.elapsed() < SALVAGE_TIME_MAX
        && let Some(start) = found.last().map(|last| last.last_offset + 1).filter(|start| *start < end)
        && let Some(stored) = next(start).filter(|stored| stored.batch.len() <= max_bytes - size)
    {
        size += stored.batch.len();
        found.push(stored);
    }
    found
}

/// Compaction has changed no batch of the partition from this offset on.
pub(super) fn cleaned_end(db: &Database, partition: LocalPartitionId) -> Result<i64, StorageError> {
    let meta = db.get_pinned(keys::meta_key(partition)).map_err(store_error)?;
    Ok(meta.and_then(|meta| PartitionMeta::decode(&meta)).map_or(0, |meta| meta.cleaner.committed_end))
}

fn decode_time_entry(partition: LocalPartitionId, key: &[u8], value: &[u8]) -> Result<TimeIndexEntry, StorageError> {
    let offset = keys::offset_of(partition, key).ok_or_else(|| damaged("a key of the time index"))?;
    TimeIndexEntry::decode(offset, value).ok_or_else(|| damaged("an entry of the time index"))
}

pub(super) fn time_entries(
    db: &Database,
    partition: LocalPartitionId,
    last_offsets: Range<i64>,
    max_entries: usize,
) -> Result<Vec<TimeIndexEntry>, StorageError> {
    let mut found = Vec::new();
    if last_offsets.is_empty() {
        return Ok(found);
    }
    let mut at = iterator(db, &time_index(db), partition, last_offsets.end, Blocks::Checked);
    at.seek(offset_key(partition, last_offsets.start));
    while found.len() < max_entries
        && let Some((key, value)) = at.item()
    {
        found.push(decode_time_entry(partition, key, value)?);
        at.next();
    }
    at.status().map_err(store_error)?;
    Ok(found)
}

pub(super) fn last_time_entry_before(
    db: &Database,
    partition: LocalPartitionId,
    offset: i64,
) -> Result<Option<TimeIndexEntry>, StorageError> {
    let mut at = iterator(db, &time_index(db), partition, offset, Blocks::Checked);
    at.seek_to_last();
    let entry = at.item().map(|(key, value)| decode_time_entry(partition, key, value)).transpose()?;
    at.status().map_err(store_error)?;
    Ok(entry)
}

pub(super) fn aborted_transactions(
    db: &Database,
    partition: LocalPartitionId,
    marker_offsets: Range<i64>,
    max_entries: usize,
) -> Result<Vec<AbortedTransaction>, StorageError> {
    let mut found = Vec::new();
    if marker_offsets.is_empty() {
        return Ok(found);
    }
    // Entries have no CRC of their own, so there is no second try without block checksums.
    let mut options = ReadOptions::default();
    options.set_iterate_upper_bound(keys::aborted_key(partition, marker_offsets.end));
    let mut at = db.raw_iterator_opt(options);
    at.seek(keys::aborted_key(partition, marker_offsets.start));
    while found.len() < max_entries
        && let Some((key, value)) = at.item()
    {
        let entry =
            keys::offset_of_aborted(partition, key).and_then(|marker| AbortedTransaction::decode(marker, value));
        found.push(entry.ok_or_else(|| damaged("an entry of the aborted-transaction index"))?);
        at.next();
    }
    at.status().map_err(store_error)?;
    Ok(found)
}

/// Damage to producer snapshots is no error: it is passed to `on_damage`, and marked in the result.
pub(super) fn partitions(db: &Database, on_damage: impl Fn(&str)) -> Result<Vec<StoredPartition>, StorageError> {
    // Without a bound, an iterator also reads the blocks of the keys that follow.
    let below = |end: &[u8]| {
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(end);
        options
    };
    let mut found = Vec::new();
    for item in db.iterator_opt(IteratorMode::From(&[META_PREFIX], Direction::Forward), below(&[META_PREFIX + 1])) {
        let (key, value) = item.map_err(store_error)?;
        let id = keys::partition_of_meta(&key).ok_or_else(|| damaged("a partition's key"))?;
        found.push(StoredPartition { id, meta: Bytes::from(value), producer_snapshots: Vec::new() });
    }
    let snapshots_from = |id| {
        let mut at = db.raw_iterator_opt(below(&keys::snapshot_key(LocalPartitionId(u32::MAX), i64::MAX)));
        at.seek(keys::snapshot_key(id, 0));
        at
    };
    let mut snapshots = None;
    for stored in &mut found {
        let at = snapshots.get_or_insert_with(|| snapshots_from(stored.id));
        let first = keys::snapshot_key(stored.id, 0);
        if at.key().is_some_and(|key| key < &first[..]) {
            at.seek(first);
        }
        while let Some((key, value)) = at.item()
            && let Some(offset) = keys::offset_of_snapshot(stored.id, key)
        {
            stored.producer_snapshots.push((offset, Bytes::copy_from_slice(value)));
            at.next();
        }
        match at.status().map_err(store_error) {
            Err(StorageError::Corrupt(what)) => {
                on_damage(&what);
                stored.producer_snapshots.insert(0, (-1, Bytes::new()));
                snapshots = None;
            }
            status => status?,
        }
    }
    Ok(found)
}
