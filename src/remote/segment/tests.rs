//! Tests the format of uploaded segments. Other tests of this crate share its test data.

use super::*;
use crate::testing::FaultyBucket;
use rookery_protocol::batch::RecordBatchBuilder;
use rookery_raft::ids::TopicId;
use rookery_storage::{AbortedTransaction, OffsetAndEpoch};
use uuid::Uuid;

pub const PARTITION: TopicIdPartition = TopicIdPartition { topic_id: TopicId(Uuid::from_u128(7)), partition: 0 };

/// One record of leader epoch 3.
pub fn batch(offset: i64, timestamp: i64, value_bytes: usize) -> Bytes {
    let value = vec![7; value_bytes];
    let mut builder = RecordBatchBuilder::new().place(offset, 3);
    builder.push(timestamp, None, Some(value.as_slice()), &[]);
    builder.build().unwrap().into_bytes()
}

/// One batch per offset, with its offset as timestamp.
pub fn range(offsets: Range<i64>, value_bytes: usize) -> ExportedRange {
    let batches = offsets.clone().map(|offset| batch(offset, offset, value_bytes)).collect();
    let checkpoint = LogCheckpoint::empty(OffsetAndEpoch { offset: offsets.end, epoch: LeaderEpoch(3) });
    ExportedRange { offsets, batches, aborted: Vec::new(), checkpoint }
}

pub fn aborted(first_offset: i64, marker_offset: i64) -> AbortedTransaction {
    AbortedTransaction::decode(marker_offset, &[1, first_offset, 2].map(i64::to_be_bytes).concat()).unwrap()
}

#[test]
fn an_index_has_its_documented_bytes() {
    let range = ExportedRange { aborted: vec![aborted(4, 9)], ..range(5..6, 1) };
    let (entry, parts) = encode(ObjectId::default(), range, Vec::new()).unwrap();
    let mut extent = b"\xffEX\x01\0\0\0\0\x05\x8a\x01".to_vec();
    extent.extend_from_slice(&parts[0][17..21]);
    extent.extend(rookery_protocol::checksum::crc32c(&extent).to_be_bytes());
    let header = b"RSI\x01\0\0\0\x01\0\0\0\x03\0\0\0\0\0\0\0\x05\0\0\0\x13".to_vec();
    assert_eq!(parts[1], [header, extent, [9, 1, 4, 2].map(i64::to_be_bytes).concat()].concat());
    assert_eq!(Fingerprint::of(b"abc"), Fingerprint { bytes: 3, digest: 0xba78_16bf_8f01_cfea });
    for other in [SegmentEntry { end: 5, ..entry }, SegmentEntry { bytes: 68, ..entry }] {
        assert!(Index::decode(&other, &parts[1]).is_err(), "{other:?}");
    }
}

#[tokio::test]
async fn any_damaged_byte_and_a_swapped_or_truncated_object_are_detected() {
    let faults = FaultyBucket::new(1);
    let bucket = faults.bucket();
    let entry = write(&bucket, PARTITION, 1, range(0..2, 1), Vec::new()).await.unwrap();
    let key = entry.key(PARTITION);
    for position in 0..entry.object_bytes() as usize {
        faults.damage(&key, position).await;
        assert!(matches!(read(&bucket, PARTITION, &entry).await, Err(RemoteError::Damaged { .. })), "{position}");
        faults.damage(&key, position).await;
    }
    assert_eq!(read(&bucket, PARTITION, &entry).await.unwrap(), range(0..2, 1));
    let similar = ExportedRange { batches: vec![batch(0, 1, 1), batch(1, 1, 1)], ..range(0..2, 1) };
    for parts in [encode(entry.id, similar, Vec::new()).unwrap().1, range(0..2, 1).batches] {
        faults.remove(&key).await;
        bucket.put(&key, parts).await.unwrap();
        assert!(matches!(read(&bucket, PARTITION, &entry).await, Err(RemoteError::Damaged { .. })));
    }
}

#[tokio::test]
async fn a_merge_keeps_all_batches_each_transaction_once_and_the_last_checkpoint() {
    let bucket = FaultyBucket::new(1).bucket();
    let with_abort = |offsets| ExportedRange { aborted: vec![aborted(1, 2000)], ..range(offsets, 1) };
    let first = write(&bucket, PARTITION, 1, with_abort(0..3), Vec::new()).await.unwrap();
    let second = write(&bucket, PARTITION, 1, with_abort(3..1500), Vec::new()).await.unwrap();
    let merged = merge(&bucket, PARTITION, 2, &[first, second], Vec::new()).await.unwrap();
    assert_eq!(read(&bucket, PARTITION, &merged).await.unwrap(), with_abort(0..1500));
    assert!(merge(&bucket, PARTITION, 2, &[second, first], Vec::new()).await.is_err());
}

#[test]
fn tiny_batches_are_uploaded_in_few_buffers() {
    let (_, parts) = encode(ObjectId::default(), range(0..2000, 1), Vec::new()).unwrap();
    assert_eq!(parts.len(), 5);
    assert_eq!(parts[..3].concat(), range(0..2000, 1).batches.concat());
}

#[test]
fn an_upload_counts_as_memory_for_as_long_as_its_buffers_exist() {
    let pool = rookery_base::memory::Pool::new("test", 100);
    let (_, parts) = encode(ObjectId::default(), range(0..2, 1), vec![pool.try_take(60).unwrap()]).unwrap();
    assert_eq!(pool.in_use(), 60);
    drop(parts);
    assert_eq!(pool.in_use(), 0);
}
