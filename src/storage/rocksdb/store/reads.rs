//! Queries of the index, and reads of the batches that it points to. All of them block.
//!
//! An *extent* is one index entry that locates many consecutive batches.

use crate::aborted_index::AbortedTransaction;
use crate::error::StorageError;
use crate::fs::io_error;
use crate::journal::extent::{self, Extent, LocatedBatch};
use crate::log_store::{LocalPartitionId, StoredBatch, StoredPartition};
use crate::partition_meta::PartitionMeta;
use crate::rocksdb::block_repair::BlockRepair;
use crate::rocksdb::database::{Database, class_family, time_index};
use crate::rocksdb::errors::{damaged, store_error};
use crate::rocksdb::keys::{self, LogKey, META_PREFIX, offset_key};
use crate::rocksdb::writer::Engine;
use crate::time_index::TimeIndexEntry;
use ::rocksdb::{AsColumnFamilyRef, DBRawIteratorWithThreadMode, Direction, IteratorMode, ReadOptions};
use bytes::Bytes;
use std::ops::Range;
use std::time::Instant;

/// An iterator over keys of one partition below `end`, which leaves the block cache alone.
pub(super) fn iterator<'a>(
    db: &'a Database,
    family: &impl AsColumnFamilyRef,
    partition: LocalPartitionId,
    end: i64,
) -> DBRawIteratorWithThreadMode<'a, Database> {
    let mut read = ReadOptions::default();
    read.set_iterate_lower_bound(offset_key(partition, 0));
    read.set_iterate_upper_bound(offset_key(partition, end));
    read.fill_cache(false);
    db.raw_iterator_cf_opt(family, read)
}

/// Reads a log's batches, and corrects a flipped bit in a table. Other damage ends the result, or
/// is the error if it is first.
pub(super) fn batches(
    engine: &Engine,
    family: &impl AsColumnFamilyRef,
    partition: LocalPartitionId,
    last_offsets: Range<i64>,
    max_bytes: usize,
) -> Result<Vec<StoredBatch>, StorageError> {
    let begin = Instant::now();
    let reader = engine.segments.reader();
    let mut found = Vec::new();
    // For batches stored in segments: their indexes in `found`, and their locations.
    let (mut places, mut locations) = (Vec::new(), Vec::new());
    // The key of an extent may lie beyond the range.
    let end = if engine.has_extents() { i64::MAX } else { last_offsets.end };
    let collect = || {
        found.clear();
        places.clear();
        locations.clear();
        let mut size = 0;
        let mut at = iterator(engine.index.current()?, family, partition, end);
        at.seek(offset_key(partition, last_offsets.start));
        while let Some((key, value)) = at.item() {
            let key_offset = keys::offset_of(partition, key).ok_or_else(|| damaged("a batch's key"))?;
            let mut takes = |last_offset: i64, bytes: usize, is_first: bool| {
                size += bytes;
                last_offset < last_offsets.end && (is_first || size <= max_bytes)
            };
            match locate(key_offset, value)? {
                Some(batches) => {
                    let requested = extent::starting_at(&batches, last_offsets.start.min(key_offset));
                    for &LocatedBatch { last_offset, location } in requested {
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
    match engine.index.repair.read(collect) {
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
fn locate(last_offset: i64, value: &[u8]) -> Result<Option<Extent>, StorageError> {
    match extent::located(last_offset, value) {
        None if extent::is_extent(value) => Err(damaged("an extent")),
        batches => Ok(batches),
    }
}

/// The extents that have batches both below and from one of the ascending `bounds`.
pub fn extents_across(
    db: &Database,
    log: LogKey,
    bounds: impl Iterator<Item = i64>,
) -> Result<Vec<Extent>, StorageError> {
    let family = class_family(db, log.class);
    let mut at = None;
    let mut found = Vec::new();
    let mut passed = -1;
    for bound in bounds {
        if bound <= passed {
            continue;
        }
        let at = at.get_or_insert_with(|| iterator(db, &family, log.partition, i64::MAX));
        at.seek(offset_key(log.partition, bound));
        at.status().map_err(store_error)?;
        let Some((key, value)) = at.item() else { break };
        let last_offset = keys::offset_of(log.partition, key).ok_or_else(|| damaged("a batch's key"))?;
        let batches = locate(last_offset, value)?;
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
    let mut at = iterator(db, &time_index(db), partition, last_offsets.end);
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
    let mut at = iterator(db, &time_index(db), partition, offset);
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

/// Reads every stored partition. Damage to producer snapshots is no error: it is passed to
/// `on_damage`, and marked in the result.
pub(super) fn partitions(
    db: &Database,
    repair: &BlockRepair,
    on_damage: impl Fn(&str),
) -> Result<Vec<StoredPartition>, StorageError> {
    // Without a bound, an iterator also reads the blocks of the keys that follow.
    let below = |end: &[u8]| {
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(end);
        options
    };
    let mut found = repair.read(|| {
        let mut found = Vec::new();
        for item in db.iterator_opt(IteratorMode::From(&[META_PREFIX], Direction::Forward), below(&[META_PREFIX + 1])) {
            let (key, value) = item.map_err(store_error)?;
            let id = keys::partition_of_meta(&key).ok_or_else(|| damaged("a partition's key"))?;
            found.push(StoredPartition { id, meta: Bytes::from(value), producer_snapshots: Vec::new() });
        }
        Ok(found)
    })?;
    let snapshots_from = |id| {
        let mut at = db.raw_iterator_opt(below(&keys::snapshot_key(LocalPartitionId(u32::MAX), i64::MAX)));
        at.seek(keys::snapshot_key(id, 0));
        at
    };
    let mut snapshots = None;
    for stored in &mut found {
        let read = repair.read(|| {
            stored.producer_snapshots.clear();
            let mut at = snapshots.take().unwrap_or_else(|| snapshots_from(stored.id));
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
            at.status().map_err(store_error)?;
            snapshots = Some(at);
            Ok(())
        });
        match read {
            Err(StorageError::Corrupt(what)) => {
                on_damage(&what);
                stored.producer_snapshots.insert(0, (-1, Bytes::new()));
            }
            read => read?,
        }
    }
    Ok(found)
}
