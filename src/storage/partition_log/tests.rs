//! Tests the behaviour of `PartitionLog` that the model test omits: producer errors, notifications,
//! timestamps, failures and the tail cache.
//!
//! The *tail* cache holds the newest batches in memory. A *chunk* is the batches under one entry of
//! the time index, about 64 KiB. A *commit* is the store's synced write.

use super::super::batch_header::testing::TestBatch;
use super::super::batch_header::{checked, header_of};
use super::super::log_directory::{LogConfig, LogDirectory};
use super::super::memory_store::{Fault, MemoryStore};
use super::super::tail_cache::TailCache;
use super::super::{LocalPartitionId, LogStore};
use super::*;
use crate::RepairError;
use bytes::Bytes;
use parking_lot::Mutex as TestMutex;
use rookery_raft::ids::{ClusterId, DirectoryId, TopicId};
use std::time::Duration;

pub(super) const EVERYTHING: ReadLimit = ReadLimit { max_bytes: usize::MAX, at_least_one: true };

/// One log on a store in memory, which commits only when the test calls `store.commit()`.
pub(crate) struct Rig {
    pub(crate) store: Arc<MemoryStore>,
    directory: LogDirectory,
    pub(crate) log: Arc<PartitionLog>,
}

pub(super) fn rig_with(tail_bytes: usize) -> Rig {
    rig_of(LogConfig { tail_cache: Arc::new(TailCache::new(tail_bytes)), producer_snapshot_bytes: 1 << 20 })
}
pub(crate) fn rig_of(config: LogConfig) -> Rig {
    let store = MemoryStore::new(DirectoryId::random(), ClusterId::random(), Arc::new(|| Duration::ZERO));
    let directory = LogDirectory::open(store.clone(), config, 0).unwrap();
    let partition = TopicIdPartition { topic_id: TopicId::random(), partition: 0 };
    let log = directory.get_or_create(partition, LogClass::Hours1).unwrap();
    store.commit();
    Rig { store, directory, log }
}
fn rig() -> Rig {
    rig_with(1 << 20)
}

pub(super) fn append_options(timestamp_type: TimestampType, now_ms: i64) -> LeaderAppend {
    LeaderAppend { leader_epoch: LeaderEpoch(1), timestamp_type, origin: AppendOrigin::Client, now_ms }
}

impl Rig {
    /// The same log after a crash and a start at `now_ms`.
    pub(super) fn restarted(&self, now_ms: i64) -> Rig {
        self.store.crash(0);
        self.store.reopen().unwrap();
        let directory = LogDirectory::open(self.store.clone(), self.log.config.clone(), now_ms).unwrap();
        let log = directory.get(&self.log.topic_id_partition()).unwrap();
        Rig { store: self.store.clone(), directory, log }
    }
    fn append(&self, batch: &TestBatch) -> Result<AppendInfo, AppendError> {
        self.log.append_as_leader(batch.build(), append_options(TimestampType::CreateTime, 0))
    }
    /// Appends one record with this timestamp and `payload` bytes, and returns its offset.
    pub(crate) fn timed(&self, timestamp: i64, payload: usize) -> i64 {
        let batch = TestBatch { timestamp, payload: vec![0; payload], ..TestBatch::default() };
        self.append(&batch).unwrap().last_offset
    }
    fn offset_for_timestamp(&self, timestamp: i64) -> Option<i64> {
        let found = self.log.find_batch_by_timestamp(timestamp, 0..i64::MAX).unwrap();
        found.map(|batch| header_of(&batch).unwrap().base_offset)
    }
    fn offset_of_max_timestamp(&self) -> Option<i64> {
        let found = self.log.find_batch_of_max_timestamp(i64::MAX).unwrap();
        found.map(|batch| header_of(&batch).unwrap().base_offset)
    }
}

impl PartitionLog {
    /// Repairs one batch from a copy of the original.
    pub(crate) fn repair(self: &Arc<Self>, offset: i64, committed_end: i64, copy: &Bytes) -> Result<(), RepairError> {
        self.repair_run(&[(offset, Some(copy.clone()))].into(), committed_end, None)?.remove(0).map(drop)
    }
}

/// Records each synced end offset, and each failure.
#[derive(Default)]
struct RecordingListener(TestMutex<Vec<Result<i64, StorageError>>>);

impl LogListener for RecordingListener {
    fn synced(&self, offsets: LogOffsets) {
        self.0.lock().push(Ok(offsets.synced_end));
    }
    fn failed(&self, error: &StorageError) {
        self.0.lock().push(Err(error.clone()));
    }
}

#[test]
fn expired_producers_release_their_memory_and_the_others_survive_a_truncation() {
    let rig = rig();
    let write = |id, sequence, now_ms| {
        let batch = TestBatch { producer: Some((id, 0, sequence)), ..TestBatch::default() };
        let info = rig.log.append_as_leader(batch.build(), append_options(TimestampType::CreateTime, now_ms)).unwrap();
        rig.log.checkpoint(info.last_offset).unwrap();
        rig.store.commit();
        info
    };
    for id in 0..100 {
        write(id, 0, 0);
    }
    let full = rig.log.producer_usage();
    assert_eq!(full.entries, 100);
    assert_eq!(full.bytes / 100, super::super::producer_state::NEW_PRODUCER_BYTES);
    write(7, 1, 5000);
    assert_eq!(rig.log.expire_producers(5000, 1000), 99);
    rig.log.checkpoint(101).unwrap();
    rig.log.checkpoint_producers().unwrap();
    let left = rig.log.producer_usage();
    assert!(left.entries == 1 && left.bytes < full.bytes / 50, "{left:?}");
    // Replays the batches of the expired producers.
    assert_eq!(rig.log.truncate_to(100, rig.log.end(), 5000), Ok(100));
    assert_eq!(rig.log.producer_usage().entries, 1);
    assert!(write(7, 0, 5000).duplicate);
}

#[test]
fn an_append_is_readable_at_once_and_durable_after_its_commit() {
    let rig = rig();
    let listener = Arc::new(RecordingListener::default());
    rig.log.set_listener(listener.clone());
    let info = rig.append(&TestBatch { records: 3, ..TestBatch::default() }).unwrap();
    assert_eq!((info.first_offset, info.last_offset), (0, 2));
    assert_eq!(rig.log.offsets(), LogOffsets { log_start: 0, log_end: 3, synced_end: 0 });
    assert_eq!(rig.log.try_read_cached(0, 3, EVERYTHING).unwrap().unwrap().next_offset, 3);
    let mut waiter = rig.log.when_synced(3);
    assert!(waiter.try_recv().is_err());
    rig.store.commit();
    assert_eq!(waiter.try_recv(), Ok(Ok(())));
    assert_eq!(*listener.0.lock(), [Ok(3)]);
    assert_eq!(rig.log.offsets().synced_end, 3);
}

#[test]
fn a_retry_gets_the_offsets_of_the_original_and_queues_nothing() {
    let rig = rig();
    let batch = TestBatch { producer: Some((9, 0, 0)), records: 2, ..TestBatch::default() };
    rig.append(&batch).unwrap();
    let queued = rig.store.queued();
    let again = rig.append(&batch).unwrap();
    assert!(again.duplicate && again.last_offset == 1);
    assert_eq!(rig.store.queued(), queued);
    let gap = TestBatch { producer: Some((9, 0, 5)), ..TestBatch::default() };
    assert!(matches!(rig.append(&gap), Err(AppendError::OutOfOrderSequence { expected: 2, .. })));
}

#[test]
fn a_refused_append_changes_nothing() {
    let rig = rig();
    rig.store.set_queued_bytes_max(0);
    let batch = TestBatch { producer: Some((9, 0, 0)), ..TestBatch::default() };
    assert!(matches!(rig.append(&batch), Err(AppendError::Storage(StorageError::QueueFull { .. }))));
    assert_eq!((rig.log.offsets().log_end, rig.log.latest_epoch()), (0, None));
    rig.store.set_queued_bytes_max(usize::MAX);
    assert!(!rig.append(&batch).unwrap().duplicate);
    let mut second_damaged = TestBatch::default().build().repeat(2);
    *second_damaged.last_mut().unwrap() ^= 1;
    assert!(matches!(
        rig.log.append_as_leader(second_damaged.into(), append_options(TimestampType::CreateTime, 0)),
        Err(AppendError::CorruptBatch(_))
    ));
    assert_eq!(rig.log.offsets().log_end, 1, "the intact first batch was not appended either");
}

#[test]
fn log_append_time_comes_from_the_broker_clock() {
    let rig = rig();
    let info = rig
        .log
        .append_as_leader(TestBatch::default().build(), append_options(TimestampType::LogAppendTime, 777))
        .unwrap();
    assert_eq!(info.log_append_time_ms, 777);
    let read = rig.log.read(0, 1, EVERYTHING).unwrap();
    assert_eq!(checked(&read.batches[0]).unwrap().max_timestamp, 777);
}

#[test]
fn a_failed_commit_fails_the_log_permanently_even_if_the_store_reopens() {
    let rig = rig();
    let listener = Arc::new(RecordingListener::default());
    rig.log.set_listener(listener.clone());
    rig.append(&TestBatch::default()).unwrap();
    rig.append(&TestBatch::default()).unwrap();
    let mut waiter = rig.log.when_synced(2);
    rig.store.inject(Fault::FsyncFails { kept: 1 });
    rig.store.commit();
    assert!(matches!(waiter.try_recv(), Ok(Err(StorageError::Offline(_)))));
    assert_eq!(listener.0.lock().len(), 2);
    assert!(rig.append(&TestBatch::default()).is_err());
    assert!(rig.log.try_read_cached(0, 2, EVERYTHING).is_err());
    rig.store.reopen().unwrap();
    assert!(rig.append(&TestBatch::default()).is_err(), "the old log stays failed");
    let directory = LogDirectory::open(rig.store.clone(), LogConfig::default(), 0).unwrap();
    let log = directory.get(&rig.log.topic_id_partition()).unwrap();
    assert_eq!(log.offsets().log_end, 1, "the disk kept one batch, which was never acknowledged");
}

#[test]
fn an_append_in_flight_does_not_raise_the_synced_end_over_a_truncation() {
    let rig = rig();
    for _ in 0..5 {
        rig.append(&TestBatch::default()).unwrap();
    }
    let mut lost = rig.log.when_synced(5);
    assert_eq!(rig.log.truncate_to(2, rig.log.end(), 0), Ok(2));
    assert_eq!(lost.try_recv(), Ok(Err(StorageError::Truncated { new_end: 2 })));
    rig.store.commit_some(5);
    assert_eq!(rig.log.offsets().synced_end, 2);
    rig.store.commit();
    assert_eq!(rig.log.read(0, i64::MAX, EVERYTHING).unwrap().next_offset, 2);
}

/// A delayed truncation must be refused if the log end has changed since it was decided.
#[test]
fn a_late_truncation_keeps_records_appended_since() {
    let rig = rig();
    let follow = |epoch: i32, base_offset| {
        let batch = TestBatch { base_offset, leader_epoch: epoch, ..TestBatch::default() }.build();
        rig.log.append_as_follower(batch, rig.log.end(), 0).unwrap()
    };
    let [.., decided_for] = [0, 1, 2].map(|offset| follow(1, offset));
    assert_eq!(decided_for, OffsetAndEpoch { offset: 3, epoch: LeaderEpoch(1) });
    assert_eq!(rig.log.truncate_to(1, decided_for, 0), Ok(1));
    follow(2, 1);
    // The log first returns to the same end offset with different records, and then grows.
    for end in [follow(2, 2), follow(2, 3)] {
        rig.store.commit();
        let refused = StorageError::EndMoved { expected: decided_for, end: rig.log.end() };
        assert_eq!(rig.log.truncate_to(1, decided_for, 0), Err(refused.clone()));
        assert_eq!(rig.log.truncate_fully_and_start_at(9, decided_for), Err(refused.clone()));
        let late = TestBatch { base_offset: 9, leader_epoch: 2, ..TestBatch::default() }.build();
        assert_eq!(rig.log.append_as_follower(late, decided_for, 0), Err(refused.into()));
        assert_eq!((rig.store.queued(), rig.log.offsets().synced_end), (0, rig.log.end().offset), "{end}");
    }
}

/// The store stays online and is not reopened. If the log failed, its replica could not fetch, lead
/// or be deleted until a restart.
#[test]
fn a_read_error_during_a_truncation_does_not_fail_the_log() {
    let rig = rig_with(0);
    for sequence in 0..4 {
        rig.append(&TestBatch { producer: Some((9, 0, sequence)), ..TestBatch::default() }).unwrap();
        rig.store.commit();
    }
    let mut failed = 0;
    for reads in 0.. {
        let (end, producers) = (rig.log.end(), rig.log.producers());
        rig.store.set_reads_left(Some(reads));
        let truncated = rig.log.truncate_to(2, end, 0);
        rig.store.set_reads_left(None);
        if truncated.is_ok() {
            break;
        }
        failed += 1;
        assert!(matches!(truncated, Err(StorageError::Offline(_))));
        assert!(rig.log.is_store_online());
        assert_eq!((rig.log.failure(), rig.store.queued()), (None, 0));
        assert_eq!((rig.log.end(), rig.log.producers()), (end, producers));
        assert_eq!(rig.log.read(0, 4, EVERYTHING).unwrap().next_offset, 4);
    }
    assert!(failed > 1, "it reads more than the batch that it cuts at");
    let next = TestBatch { producer: Some((9, 0, 2)), ..TestBatch::default() };
    assert_eq!(rig.append(&next).unwrap().first_offset, 2, "the failed truncations left the producer state intact");
    rig.store.set_reads_left(Some(0));
    rig.log.truncate_to(1, rig.log.end(), 0).unwrap_err();
    rig.directory.delete(&rig.log.topic_id_partition()).unwrap();
    rig.store.commit();
    assert_eq!(rig.store.partitions().unwrap().len(), 0);
    assert_eq!(rig.log.failure(), Some(StorageError::Deleted));
}

#[test]
fn the_tail_keeps_to_its_budget_and_never_drops_what_is_not_synced() {
    let rig = rig_with(3000);
    for _ in 0..10 {
        rig.timed(0, 1000);
    }
    assert!(rig.log.try_read_cached(0, i64::MAX, EVERYTHING).unwrap().is_some(), "unsynced batches are nowhere else");
    rig.store.commit();
    rig.timed(0, 1000);
    assert!(rig.log.try_read_cached(0, i64::MAX, EVERYTHING).unwrap().is_none());
    assert!(rig.log.try_read_cached(10, i64::MAX, EVERYTHING).unwrap().is_some());
    assert_eq!(rig.log.read(0, i64::MAX, EVERYTHING).unwrap().next_offset, 11, "disk and tail together");
    let is_cached = |offset| rig.log.try_read_cached(offset, i64::MAX, EVERYTHING).unwrap().is_some();
    assert_eq!([0, 10].map(is_cached), [false, true], "a reader who catches up leaves the tail as it is");
}

#[test]
fn small_batches_are_charged_with_their_bookkeeping() {
    let rig = rig_with(10 * (100 + crate::tail_cache::APPEND_BYTES));
    for _ in 0..30 {
        rig.timed(0, 100 - 61);
        rig.store.commit();
    }
    assert_eq!((0..30).filter(|offset| rig.log.is_cached(*offset)).count(), 10);
}

#[test]
fn reads_return_whole_batches_within_their_bounds() {
    let rig = rig();
    for _ in 0..3 {
        rig.append(&TestBatch { records: 10, ..TestBatch::default() }).unwrap();
    }
    let size = TestBatch::default().build().len();
    let limit = |max_bytes, at_least_one| ReadLimit { max_bytes, at_least_one };
    let read = |from, upper, limit| rig.log.read(from, upper, limit).map(|r| (r.batches.len(), r.next_offset));
    assert_eq!(read(5, 30, EVERYTHING), Ok((3, 30)), "the first batch begins before the offset");
    assert_eq!(read(0, 29, EVERYTHING), Ok((2, 20)), "no batch over the bound");
    assert_eq!(read(0, 30, limit(2 * size, false)), Ok((2, 20)));
    assert_eq!(read(0, 30, limit(1, true)), Ok((1, 10)));
    assert_eq!(read(0, 30, limit(1, false)), Ok((0, 0)));
    assert_eq!(read(30, 99, EVERYTHING), Ok((0, 30)));
    assert!(matches!(read(31, 99, EVERYTHING), Err(StorageError::OffsetOutOfRange { log_end: 30, .. })));
}

#[test]
fn timestamps_are_found_in_any_order_and_after_their_neighbours_are_gone() {
    for commit in [true, false] {
        let rig = rig_with(0);
        // Chunks of two batches; one timestamp from the future early on.
        for timestamp in [10, 20, 9000, 30, 40, 50, 60, 70, 80] {
            rig.timed(timestamp, 40_000);
        }
        if commit {
            rig.store.commit();
        }
        assert_eq!(
            (
                rig.offset_for_timestamp(5),
                rig.offset_for_timestamp(15),
                rig.offset_for_timestamp(45),
                rig.offset_for_timestamp(9000),
                rig.offset_for_timestamp(9001)
            ),
            (Some(0), Some(1), Some(2), Some(2), None)
        );
        assert_eq!(rig.offset_of_max_timestamp(), Some(2));
        rig.store.commit();
        rig.log.advance_log_start(4, Default::default()).unwrap();
        rig.store.commit();
        assert_eq!(
            (
                rig.offset_for_timestamp(5),
                rig.offset_for_timestamp(45),
                rig.offset_for_timestamp(75),
                rig.offset_for_timestamp(81)
            ),
            (Some(4), Some(5), Some(8), None)
        );
        assert_eq!(rig.offset_of_max_timestamp(), Some(8), "the deleted batch with the highest timestamp is ignored");
        assert_eq!(rig.log.find_batch_by_timestamp(75, 0..8).unwrap(), None, "not above the bound");
    }
}

#[test]
fn retention_by_time_stops_at_the_first_chunk_that_stays_and_at_the_high_watermark() {
    let rig = rig();
    for timestamp in [10, 20, 30, 40, 9000, 50, 60, 70] {
        rig.timed(timestamp, 40_000);
    }
    rig.store.commit();
    let candidate = |now, high_watermark| rig.log.retention_candidate(now, 100, -1, high_watermark).unwrap();
    assert_eq!(candidate(110, 8), None, "nothing is older than 100 ms");
    assert_eq!(candidate(150, 8), Some(4), "the chunk with the future timestamp is retained");
    assert_eq!(candidate(150, 3), Some(2), "never above the high watermark");
    assert_eq!(candidate(10_000, 8), Some(8), "all of it is old: the log may be empty");
    rig.log.advance_log_start(8, Default::default()).unwrap();
    rig.store.commit();
    assert_eq!(rig.log.size_bytes(), 0);
    rig.log.set_class(LogClass::Compacted).unwrap();
    rig.timed(1, 100_000);
    rig.store.commit();
    assert_eq!(rig.log.retention_candidate(10_000, 1, 0, 9).unwrap(), None, "a compacted log is never shortened");
}

#[test]
fn an_emptied_log_keeps_its_end_over_a_reopen() {
    let rig = rig();
    for _ in 0..3 {
        rig.timed(1, 100);
    }
    rig.log.advance_log_start(3, Default::default()).unwrap();
    rig.store.commit();
    rig.store.crash(0);
    rig.store.reopen().unwrap();
    let directory = LogDirectory::open(rig.store.clone(), LogConfig::default(), 0).unwrap();
    let log = directory.get(&rig.log.topic_id_partition()).unwrap();
    assert_eq!(log.offsets(), LogOffsets { log_start: 3, log_end: 3, synced_end: 3 });
}

/// The replica leads without appending, and then fetches more records of the previous epoch.
#[test]
fn a_leader_epoch_without_records_does_not_invalidate_later_batches() {
    let rig = rig();
    rig.timed(1, 100);
    rig.log.assign_leader_epoch(LeaderEpoch(4)).unwrap();
    rig.log.checkpoint(1).unwrap();
    rig.store.commit();
    let reopened = || {
        rig.store.crash(0);
        rig.store.reopen().unwrap();
        let directory = LogDirectory::open(rig.store.clone(), LogConfig::default(), 0).unwrap();
        directory.get(&rig.log.topic_id_partition()).unwrap()
    };
    let log = reopened();
    let batch = TestBatch { base_offset: 1, leader_epoch: 1, ..TestBatch::default() }.build();
    log.append_as_follower(batch, log.end(), 0).unwrap();
    rig.store.commit();
    let log = reopened();
    assert_eq!(log.end(), OffsetAndEpoch { offset: 2, epoch: LeaderEpoch(1) });
    assert_eq!(log.read(1, i64::MAX, EVERYTHING).unwrap().next_offset, 2);
}

#[test]
fn advancing_the_log_start_frees_whole_chunks_and_is_durable_after_a_commit() {
    let rig = rig();
    for _ in 0..8 {
        rig.timed(1, 40_000);
    }
    rig.store.commit();
    let (size, batch) = (rig.log.size_bytes(), rig.log.size_bytes() / 8);
    assert_eq!(rig.log.advance_log_start(4, Default::default()).unwrap(), 4 * batch);
    let mut written = rig.log.when_written();
    assert!(written.try_recv().is_err(), "the write is pending although it changes no end offset");
    rig.store.commit();
    assert_eq!(written.try_recv(), Ok(Ok(())));
    assert_eq!(rig.log.size_bytes(), size - 4 * batch);
    // The log starts inside a chunk of two batches, so the deleted one still counts.
    rig.log.advance_log_start(5, Default::default()).unwrap();
    assert_eq!(rig.log.size_bytes(), 4 * batch);
    rig.store.commit();
    rig.timed(1, 100);
    let mut lost = rig.log.when_written();
    rig.store.inject(Fault::FsyncFails { kept: 0 });
    rig.store.commit();
    assert!(matches!(lost.try_recv(), Ok(Err(_))));
    assert!(matches!(rig.log.when_written().try_recv(), Ok(Err(_))), "a failed log reports its error at once");
}

#[test]
fn corruption_is_detected_also_in_header_fields_outside_the_crc() {
    // Bytes of the base offset, the leader epoch, the base timestamp and the records.
    for at in [3, 13, 30, 65] {
        let rig = rig_with(0);
        rig.timed(1, 100);
        rig.store.commit();
        rig.timed(1, 100);
        rig.store.commit();
        rig.store.corrupt_batch(LocalPartitionId(0), LogClass::Hours1, 0, at);
        let read = rig.log.read(0, i64::MAX, EVERYTHING);
        assert!(matches!(read, Err(StorageError::Corrupt(_))), "byte {at}: {read:?}");
    }
}

#[test]
fn a_deleted_log_refuses_everything_and_its_id_is_not_used_again() {
    let rig = rig();
    rig.timed(1, 100);
    let mut waiter = rig.log.when_synced(1);
    rig.directory.delete(&rig.log.topic_id_partition()).unwrap();
    assert_eq!(waiter.try_recv(), Ok(Err(StorageError::Deleted)));
    assert_eq!(rig.append(&TestBatch::default()), Err(StorageError::Deleted.into()));
    rig.store.commit();
    let again = rig.directory.get_or_create(rig.log.topic_id_partition(), LogClass::Hours1).unwrap();
    assert_eq!(again.offsets().log_end, 0);
    rig.store.commit();
    let ids: Vec<u32> = rig.store.partitions().unwrap().iter().map(|p| p.id.0).collect();
    assert_eq!(ids, [1]);
}

#[test]
fn unsynced_appends_advance_the_synced_end_only_after_os_durability_is_stored() {
    let rig = rig();
    let ends = || (rig.log.offsets().synced_end, rig.log.offsets().log_end);
    rig.log.set_durability(Durability::Os).unwrap();
    rig.timed(1, 100);
    rig.store.write();
    assert_eq!(ends(), (0, 1), "the new durability is not on disk yet");
    rig.store.commit();
    rig.timed(1, 100);
    rig.store.write();
    assert_eq!(ends(), (2, 2));
    rig.log.set_durability(Durability::Fsync).unwrap();
    rig.timed(1, 100);
    rig.store.write();
    assert_eq!(ends(), (2, 3));
    rig.store.commit();
    assert_eq!(ends(), (3, 3));
}

#[test]
fn a_power_loss_with_os_durability_loses_unsynced_appends_and_marks_the_log_in_doubt() {
    let rig = rig();
    rig.log.set_durability(Durability::Os).unwrap();
    rig.store.commit();
    for _ in 0..5 {
        rig.timed(1, 100);
    }
    rig.store.write();
    assert_eq!(rig.log.offsets().synced_end, 5);
    rig.store.crash(3);
    rig.store.reopen().unwrap();
    let directory = LogDirectory::open(rig.store.clone(), LogConfig::default(), 0).unwrap();
    let partition = rig.log.topic_id_partition();
    assert_eq!(directory.get(&partition).unwrap().offsets().log_end, 3);
    assert_eq!(directory.in_doubt(), [partition]);
    rig.store.acknowledge_loss(rig.store.generation()).unwrap();
    assert!(directory.in_doubt().is_empty());
}

/// A *hold* keeps a diverged log from being truncated, and lasts across restarts.
#[test]
fn the_end_of_a_hold_is_stored_although_the_queue_is_full() {
    let rig = rig();
    rig.timed(0, 10);
    rig.log.hold(0, 1).unwrap();
    rig.store.commit();
    let rig = rig.restarted(0);
    assert_eq!(rig.log.held_from(), Some(0));
    rig.store.set_queued_bytes_max(0);
    rig.log.release();
    rig.store.commit();
    assert_eq!(rig.restarted(0).log.held_from(), None);
}

/// *Stamping* writes the offset and the leader epoch into the header, in place if no one shares the
/// buffer.
#[test]
fn a_large_batch_is_stamped_and_cached_where_it_was_received() {
    let rig = rig();
    rig.timed(0, 10);
    let sent = TestBatch { payload: vec![7; 20_000], ..TestBatch::default() }.build();
    for (offset, is_last_slice) in [(1, true), (2, false)] {
        let mut frame = rookery_base::buffer::Buffer::new(50 + sent.len());
        frame[50..].copy_from_slice(&sent);
        let received = frame.share().slice(50..);
        let (address, other) = (received.as_ptr(), (!is_last_slice).then(|| received.clone()));
        rig.log.append_as_leader(received, append_options(TimestampType::CreateTime, 0)).unwrap();
        let cached = rig.log.try_read_cached(offset, i64::MAX, EVERYTHING).unwrap().unwrap().batches.remove(0);
        assert!(cached == crate::batch_header::stamped(sent.clone(), offset, 1, None).unwrap());
        assert_eq!(cached.as_ptr() == address, is_last_slice);
        assert!(other.is_none_or(|other| other == sent));
    }
}
