//! Record batches for simulations: one record whose value is a number.

use bytes::{BufMut, Bytes, BytesMut};
use rookery_storage::{PartitionLog, ReadLimit, StorageError};
use rookery_testing::invariants::Record;

const HEADER_BYTES: usize = 61;
const CRC_FROM: usize = 21;

/// A batch of one record from an idempotent producer; the value lies where a real record would.
pub fn batch(producer_id: i64, sequence: i32, value: u64) -> Bytes {
    let mut out = BytesMut::with_capacity(HEADER_BYTES + 16);
    out.put_i64(0); // base offset
    out.put_i32((HEADER_BYTES + 8 - 12) as i32); // length
    out.put_i32(-1); // leader epoch
    out.put_i8(2); // magic
    out.put_u32(0); // CRC, set below
    out.put_i16(0); // attributes
    out.put_i32(0); // last offset delta
    out.put_i64(1); // base timestamp
    out.put_i64(1); // largest timestamp
    out.put_i64(producer_id);
    out.put_i16(0); // producer epoch
    out.put_i32(sequence);
    out.put_i32(1); // record count
    out.put_u64(value);
    let crc = crc32c::crc32c(&out[CRC_FROM..]);
    out[17..21].copy_from_slice(&crc.to_be_bytes());
    out.freeze()
}

/// The offset, leader epoch and value of a stored batch.
pub fn parse(batch: &Bytes) -> Record {
    let offset = i64::from_be_bytes(batch[0..8].try_into().expect("a header"));
    let epoch = i32::from_be_bytes(batch[12..16].try_into().expect("a header"));
    let value = u64::from_be_bytes(batch[HEADER_BYTES..HEADER_BYTES + 8].try_into().expect("a value"));
    (offset, epoch, value)
}

/// The records of a log in this range that can be read.
pub fn read(log: &PartitionLog, from: i64, to: i64) -> Vec<Record> {
    let mut records = Vec::new();
    let mut at = from.max(log.local_start());
    while at < to {
        let limit = ReadLimit { max_bytes: 1 << 20, at_least_one: true };
        let found = match log.read(at, to, limit) {
            Ok(found) => found,
            // Skip a damaged batch: later ones are still readable.
            Err(StorageError::Corrupt(_) | StorageError::NoIntactCopy(_)) => {
                at += 1;
                continue;
            }
            Err(error) => panic!("a read of the in-memory store failed: {error}"),
        };
        if found.batches.is_empty() {
            break;
        }
        records.extend(found.batches.iter().map(parse));
        at = found.next_offset;
    }
    records
}
