//! Turns an [`ExtendedWrite`] into batches of a record of the journal, and changes of the index.

use super::super::log_class::LogClass;
use super::super::log_store::{ExtendedOp, ExtendedWrite, LocalPartitionId, StoreOp};
use super::database::{Database, class_family, time_index};
use super::keys::{aborted_key, meta_key, offset_key, snapshot_key};
use crate::storage::journal::{Location, Record, matches_its_crc};
use ::rocksdb::WriteBatch;
use rookery_protocol::batch::HEADER_BYTES;

/// Adds the operations of a write.
pub fn add<'a>(db: &Database, batch: &mut WriteBatch, record: &mut Record<'a>, extended: &'a ExtendedWrite) {
    let write = &extended.write;
    let id = write.partition;
    for op in &write.ops {
        match op {
            StoreOp::PutBatch { class, last_offset, batch: bytes } => {
                let family = class_family(db, *class);
                match Location::is_for(bytes) {
                    true => batch.put_cf(&family, offset_key(id, *last_offset), record.add(bytes).encode()),
                    false => batch.put_cf(&family, offset_key(id, *last_offset), bytes),
                }
            }
            StoreOp::DeleteBatches { class, last_offsets } => {
                let [from, to] = [last_offsets.start, last_offsets.end].map(|offset| offset_key(id, offset));
                batch.delete_range_cf(&class_family(db, *class), from, to);
            }
            StoreOp::PutTimeEntry(entry) => {
                batch.put_cf(&time_index(db), offset_key(id, entry.last_offset), entry.encode());
            }
            StoreOp::DeleteTimeEntries(range) => {
                batch.delete_range_cf(&time_index(db), offset_key(id, range.start), offset_key(id, range.end));
            }
            StoreOp::PutProducerSnapshot { offset, snapshot } => batch.put(snapshot_key(id, *offset), snapshot),
            StoreOp::DeleteProducerSnapshot { offset } => batch.delete(snapshot_key(id, *offset)),
            StoreOp::PutMeta(meta) => batch.put(meta_key(id), meta),
            StoreOp::DeletePartition { classes } => delete_partition(db, batch, id, classes),
        }
    }
    for op in &extended.ops {
        match op {
            // The store has queued that ahead of this write.
            ExtendedOp::RaiseFormat => {}
            ExtendedOp::PutStaged { class, last_offset, batch: staged } => {
                batch.put_cf(&class_family(db, *class), offset_key(id, *last_offset), staged.location);
            }
            ExtendedOp::DeleteBatch { class, last_offset } => {
                batch.delete_cf(&class_family(db, *class), offset_key(id, *last_offset));
            }
            ExtendedOp::PutAborted(entry) => batch.put(aborted_key(id, entry.marker_offset), entry.encode()),
            // Compaction deletes entries one by one, and range tombstones slow down every read.
            ExtendedOp::DeleteAborted(range) if range.end - range.start == 1 => {
                batch.delete(aborted_key(id, range.start))
            }
            ExtendedOp::DeleteAborted(range) => {
                batch.delete_range(aborted_key(id, range.start), aborted_key(id, range.end))
            }
        }
    }
}

/// Whether bytes are a write batch of the operations that [`add`] uses, in which every small record
/// batch matches its CRC. The format is that of RocksDB's `db/write_batch.cc`: sequence u64,
/// count u32, then for each operation a tag, a column family unless it is the default one, and one
/// or two strings with their lengths.
pub fn is_well_formed(changes: &[u8]) -> bool {
    let Some((header, mut rest)) = changes.split_first_chunk::<12>() else { return false };
    let count = u32::from_le_bytes([header[8], header[9], header[10], header[11]]);
    (0..count).all(|_| skip_operation(&mut rest).is_some()) && rest.is_empty()
}

fn skip_operation(rest: &mut &[u8]) -> Option<()> {
    const DELETE: u8 = 0x0;
    const PUT: u8 = 0x1;
    const FAMILY_DELETE: u8 = 0x4;
    const FAMILY_PUT: u8 = 0x5;
    const FAMILY_DELETE_RANGE: u8 = 0xe;
    const DELETE_RANGE: u8 = 0xf;
    let tag = *rest.split_off_first()?;
    if matches!(tag, FAMILY_DELETE | FAMILY_PUT | FAMILY_DELETE_RANGE) {
        varint(rest)?;
    }
    let mut string = || varint(rest).and_then(|length| rest.split_off(..length));
    string()?;
    match tag {
        DELETE | FAMILY_DELETE => Some(()),
        PUT | DELETE_RANGE | FAMILY_DELETE_RANGE => string().map(drop),
        // Locations and time index entries are shorter than a batch header.
        FAMILY_PUT => string().filter(|value| value.len() < HEADER_BYTES || matches_its_crc(value)).map(drop),
        _ => None,
    }
}

fn varint(rest: &mut &[u8]) -> Option<usize> {
    let length = rest.iter().take(5).position(|byte| *byte < 0x80)? + 1;
    Some(rest.split_off(..length)?.iter().rfold(0, |value, byte| value << 7 | usize::from(byte & 0x7f)))
}

fn delete_partition(db: &Database, batch: &mut WriteBatch, id: LocalPartitionId, classes: &[LogClass]) {
    let (from, to) = (offset_key(id, 0), offset_key(id, i64::MAX));
    for family in classes.iter().map(|class| class_family(db, *class)) {
        batch.delete_range_cf(&family, from, to);
    }
    batch.delete_range_cf(&time_index(db), from, to);
    batch.delete_range(snapshot_key(id, 0), snapshot_key(id, i64::MAX));
    batch.delete_range(aborted_key(id, 0), aborted_key(id, i64::MAX));
    batch.delete(meta_key(id));
}
