//! Translates a [`StoreWrite`] into batches for a journal record and changes to the index.

use super::super::log_class::LogClass;
use super::super::log_store::{LocalPartitionId, StoreOp, StoreWrite};
use super::changes::{Changes, FamilyId};
use super::index::Index;
use super::keys::{STAMP, aborted_key, encode_stamp, meta_key, offset_key, snapshot_key};
use super::writer::Engine;
use crate::journal::extent::{self, LocatedBatch};
use crate::journal::{Location, Record};
use std::ops::Range;

/// Smaller batches may be stored in the index itself: see [`is_for_journal`].
const INLINE_BATCH_MAX: usize = 512;

/// Whether a batch goes to the journal, and not into the index itself. The index keeps the batches
/// of one log together and reads them with their keys, but doubles the bytes that are written for
/// them. That pays for compacted logs, which a coordinator or an application loads whole, and in a
/// store without extents (index entries for many batches), whose journal nothing sorts by log.
fn is_for_journal(engine: &Engine, class: LogClass, batch: &[u8]) -> bool {
    let is_inline = batch.len() < INLINE_BATCH_MAX && (class == LogClass::Compacted || !engine.has_extents());
    !is_inline || batch.len() == Location::BYTES || extent::is_extent(batch)
}

/// The batches that [`add`] passes to the record, in order.
pub fn journal_batches<'a>(engine: &Engine, write: &'a StoreWrite) -> impl Iterator<Item = &'a [u8]> {
    write.ops.iter().filter_map(|op| match op {
        StoreOp::PutBatch { class, batch, .. } if is_for_journal(engine, *class, batch) => Some(&batch[..]),
        _ => None,
    })
}

/// Adds the operations of a write.
pub fn add<'a>(engine: &Engine, changes: &mut Changes, record: &mut Record<'a>, write: &'a StoreWrite) {
    let index = &engine.index;
    let id = write.partition;
    let mut before_staged = None;
    let mut rest = &write.ops[..];
    while let Some(op) = rest.split_off_first() {
        match op {
            StoreOp::PutBatch { class, last_offset, batch: bytes } => {
                let family = index.class_id(*class);
                match is_for_journal(engine, *class, bytes) {
                    true => changes.put(
                        family,
                        &offset_key(id, *last_offset),
                        &record.add(bytes, write.has_checked_batches).encode(),
                    ),
                    false => changes.put(family, &offset_key(id, *last_offset), bytes),
                }
            }
            StoreOp::DeleteBatches { class, last_offsets }
                if last_offsets.start.checked_add(1) == Some(last_offsets.end) =>
            {
                changes.delete(index.class_id(*class), &offset_key(id, last_offsets.start));
            }
            StoreOp::DeleteBatches { class, last_offsets } => {
                let [from, to] = [last_offsets.start, last_offsets.end].map(|offset| offset_key(id, offset));
                changes.delete_range(index.class_id(*class), &from, &to);
            }
            StoreOp::PutTimeEntry(entry) => {
                changes.put(index.time_id(), &offset_key(id, entry.last_offset), &entry.encode());
            }
            StoreOp::DeleteTimeEntries(range) => {
                changes.delete_range(index.time_id(), &offset_key(id, range.start), &offset_key(id, range.end));
            }
            StoreOp::PutProducerSnapshot { offset, snapshot } => {
                changes.put(FamilyId::DEFAULT, &snapshot_key(id, *offset), snapshot)
            }
            StoreOp::DeleteProducerSnapshot { offset } => changes.delete(FamilyId::DEFAULT, &snapshot_key(id, *offset)),
            StoreOp::PutMeta(meta) => changes.put(FamilyId::DEFAULT, &meta_key(id), meta),
            StoreOp::DeletePartition { classes } => delete_partition(index, changes, id, classes),
            // The store has handled these when it queued the write.
            StoreOp::RaiseFormat | StoreOp::IgnoreQueueLimit => {}
            StoreOp::PutStamp(stamp) => changes.put(FamilyId::DEFAULT, STAMP, &encode_stamp(*stamp)),
            StoreOp::PutStaged { class, last_offset, batch: staged } => {
                let family = index.class_id(*class);
                // Searching the staged operations too would take quadratic time.
                let earlier = *before_staged.get_or_insert(&write.ops[..write.ops.len() - rest.len() - 1]);
                match emptied_range(earlier, *class, *last_offset).filter(|_| engine.has_extents()) {
                    Some(emptied) => {
                        let mut batches = Vec::from_iter(staged_batch(op, *class));
                        while let Some(next) = rest.first().and_then(|next| staged_batch(next, *class))
                            && emptied.contains(&next.last_offset)
                            && extent::can_join(&batches, &[next])
                        {
                            batches.push(next);
                            rest = &rest[1..];
                        }
                        let key = offset_key(id, batches[batches.len() - 1].last_offset);
                        changes.put(family, &key, &extent::encode(&batches));
                    }
                    None => changes.put(family, &offset_key(id, *last_offset), &staged.location),
                }
            }
            StoreOp::DeleteBatch { class, last_offset } => {
                changes.delete(index.class_id(*class), &offset_key(id, *last_offset));
            }
            StoreOp::DeleteProducerSnapshots(range) => {
                changes.delete_range(FamilyId::DEFAULT, &snapshot_key(id, range.start), &snapshot_key(id, range.end))
            }
            StoreOp::PutAborted(entry) => {
                changes.put(FamilyId::DEFAULT, &aborted_key(id, entry.marker_offset), &entry.encode())
            }
            // Compaction deletes entries one by one, and range tombstones slow down every read.
            StoreOp::DeleteAborted(range) if range.end - range.start == 1 => {
                changes.delete(FamilyId::DEFAULT, &aborted_key(id, range.start))
            }
            StoreOp::DeleteAborted(range) => {
                changes.delete_range(FamilyId::DEFAULT, &aborted_key(id, range.start), &aborted_key(id, range.end))
            }
        }
    }
}

/// The range around `offset` that `ops` delete, if they store no batch. The staged batches that
/// fill it are then consecutive in the index.
fn emptied_range(ops: &[StoreOp], of_class: LogClass, offset: i64) -> Option<&Range<i64>> {
    let range = ops.iter().find_map(|op| match op {
        StoreOp::DeleteBatches { class, last_offsets } if *class == of_class && last_offsets.contains(&offset) => {
            Some(last_offsets)
        }
        _ => None,
    });
    range.filter(|_| !ops.iter().any(|op| matches!(op, StoreOp::PutBatch { .. })))
}

fn staged_batch(op: &StoreOp, of_class: LogClass) -> Option<LocatedBatch> {
    let StoreOp::PutStaged { class, last_offset, batch } = op else { return None };
    let location = Location::decode(&batch.location).filter(|_| *class == of_class)?;
    Some(LocatedBatch { last_offset: *last_offset, location })
}

fn delete_partition(index: &Index, changes: &mut Changes, id: LocalPartitionId, classes: &[LogClass]) {
    let (from, to) = (offset_key(id, 0), offset_key(id, i64::MAX));
    for family in classes.iter().map(|class| index.class_id(*class)) {
        changes.delete_range(family, &from, &to);
    }
    changes.delete_range(index.time_id(), &from, &to);
    changes.delete_range(FamilyId::DEFAULT, &snapshot_key(id, 0), &snapshot_key(id, i64::MAX));
    changes.delete_range(FamilyId::DEFAULT, &aborted_key(id, 0), &aborted_key(id, i64::MAX));
    changes.delete(FamilyId::DEFAULT, &meta_key(id));
}
