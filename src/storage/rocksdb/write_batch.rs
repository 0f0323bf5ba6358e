//! Translates an [`ExtendedWrite`] into batches for a journal record and changes to the index.

use super::super::log_class::LogClass;
use super::super::log_store::{ExtendedOp, ExtendedWrite, LocalPartitionId, StoreOp};
use super::changes::{Changes, FamilyId};
use super::index::Index;
use super::keys::{STAMP, aborted_key, encode_stamp, meta_key, offset_key, snapshot_key};
use crate::journal::{Location, Record};

/// Adds the operations of a write.
pub fn add<'a>(index: &Index, batch: &mut Changes, record: &mut Record<'a>, extended: &'a ExtendedWrite) {
    let write = &extended.write;
    let id = write.partition;
    for op in &write.ops {
        match op {
            StoreOp::PutBatch { class, last_offset, batch: bytes } => {
                let family = index.class_id(*class);
                match Location::is_for(bytes) {
                    true => batch.put(family, &offset_key(id, *last_offset), &record.add(bytes).encode()),
                    false => batch.put(family, &offset_key(id, *last_offset), bytes),
                }
            }
            StoreOp::DeleteBatches { class, last_offsets } => {
                let [from, to] = [last_offsets.start, last_offsets.end].map(|offset| offset_key(id, offset));
                batch.delete_range(index.class_id(*class), &from, &to);
            }
            StoreOp::PutTimeEntry(entry) => {
                batch.put(index.time_id(), &offset_key(id, entry.last_offset), &entry.encode());
            }
            StoreOp::DeleteTimeEntries(range) => {
                batch.delete_range(index.time_id(), &offset_key(id, range.start), &offset_key(id, range.end));
            }
            StoreOp::PutProducerSnapshot { offset, snapshot } => {
                batch.put(FamilyId::DEFAULT, &snapshot_key(id, *offset), snapshot)
            }
            StoreOp::DeleteProducerSnapshot { offset } => batch.delete(FamilyId::DEFAULT, &snapshot_key(id, *offset)),
            StoreOp::PutMeta(meta) => batch.put(FamilyId::DEFAULT, &meta_key(id), meta),
            StoreOp::DeletePartition { classes } => delete_partition(index, batch, id, classes),
        }
    }
    for op in &extended.ops {
        match op {
            // The store has handled these when it queued the write.
            ExtendedOp::RaiseFormat | ExtendedOp::IgnoreQueueLimit => {}
            ExtendedOp::PutStamp(stamp) => batch.put(FamilyId::DEFAULT, STAMP, &encode_stamp(*stamp)),
            ExtendedOp::PutStaged { class, last_offset, batch: staged } => {
                batch.put(index.class_id(*class), &offset_key(id, *last_offset), &staged.location);
            }
            ExtendedOp::DeleteBatch { class, last_offset } => {
                batch.delete(index.class_id(*class), &offset_key(id, *last_offset));
            }
            ExtendedOp::PutAborted(entry) => {
                batch.put(FamilyId::DEFAULT, &aborted_key(id, entry.marker_offset), &entry.encode())
            }
            // Compaction deletes entries one by one, and range tombstones slow down every read.
            ExtendedOp::DeleteAborted(range) if range.end - range.start == 1 => {
                batch.delete(FamilyId::DEFAULT, &aborted_key(id, range.start))
            }
            ExtendedOp::DeleteAborted(range) => {
                batch.delete_range(FamilyId::DEFAULT, &aborted_key(id, range.start), &aborted_key(id, range.end))
            }
        }
    }
}

fn delete_partition(index: &Index, batch: &mut Changes, id: LocalPartitionId, classes: &[LogClass]) {
    let (from, to) = (offset_key(id, 0), offset_key(id, i64::MAX));
    for family in classes.iter().map(|class| index.class_id(*class)) {
        batch.delete_range(family, &from, &to);
    }
    batch.delete_range(index.time_id(), &from, &to);
    batch.delete_range(FamilyId::DEFAULT, &snapshot_key(id, 0), &snapshot_key(id, i64::MAX));
    batch.delete_range(FamilyId::DEFAULT, &aborted_key(id, 0), &aborted_key(id, i64::MAX));
    batch.delete(FamilyId::DEFAULT, &meta_key(id));
}
