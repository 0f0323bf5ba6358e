//! Flips bits in the RocksDB tables that hold time entries, producer snapshots and aborted
//! transactions. The logs must behave as they did before.
//!
//! A *time entry* describes one *chunk*, about 64 KiB of batches. A *block* is the part of a table
//! that has one checksum.

use super::RocksDbStore;
use super::tests::{EVERYTHING, Unobserved, files_ending, leader, logs, new_partition, open, synced};
use crate::batch_header::header_of;
use crate::batch_header::testing::TestBatch;
use crate::compaction_model::{EAGER, LIMITS, memory_store};
use crate::log_store::{StoreOp, StoreWrite};
use crate::partition_log::LogCopy;
use crate::time_index::CHUNK_BYTES;
use crate::{
    AbortedTransaction, CleanerBounds, Durability, LocalPartitionId, LogClass, LogStore, MemoryStore, PartitionLog,
    ReadLimit, StorageError,
};
use bytes::Bytes;
use rookery_protocol::batch::{RecordBatchBuilder, TransactionMarker};
use rookery_raft::ids::TopicIdPartition;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

/// Two batches close a chunk, so their entries fill four blocks.
const BATCHES: i64 = 600;
const PAYLOAD: usize = 33_000;
const BATCH_BYTES: u64 = PAYLOAD as u64 + 61;
/// Offsets whose entries are in the first, a middle and the last block.
const PLACES: [i64; 3] = [1, BATCHES / 2, BATCHES - 1];
const NOW_MS: i64 = 10_000_000;
const FIRST_LOG: LocalPartitionId = LocalPartitionId(0);

struct Disk {
    store: Arc<RocksDbStore>,
    temp: tempfile::TempDir,
}

impl Disk {
    fn new() -> Self {
        let temp = tempfile::tempdir().unwrap();
        Self { store: open(temp.path()), temp }
    }

    fn create(&self) -> Arc<PartitionLog> {
        logs(&self.store).get_or_create(new_partition(), LogClass::Hours1).unwrap()
    }

    /// Flips two bits, which no read can correct. A second call with the result undoes it.
    fn flip(&self, bytes: &[u8]) -> Vec<u8> {
        self.flip_bits(bytes, 3)
    }

    /// Flips the bits of `mask` wherever a table has `bytes`, while the store is closed.
    fn flip_bits(&self, bytes: &[u8], mask: u8) -> Vec<u8> {
        self.store.close().unwrap();
        let mut flipped = bytes.to_vec();
        flipped[bytes.len() - 1] ^= mask;
        let mut hits = 0;
        for path in files_ending(self.temp.path(), "sst") {
            let table = std::fs::read(&path).unwrap();
            let file = std::fs::File::options().write(true).open(&path).unwrap();
            for (at, _) in table.windows(bytes.len()).enumerate().filter(|(_, found)| *found == bytes) {
                file.write_all_at(&flipped, at as u64).unwrap();
                hits += 1;
            }
        }
        assert!(hits > 0, "no table has the bytes");
        self.store.reopen().unwrap();
        flipped
    }

    fn load(&self, partition: TopicIdPartition) -> Arc<PartitionLog> {
        logs(&self.store).get(&partition).unwrap()
    }

    /// Damages the time entry that covers `offset`, and loads the log again.
    fn damage_time_entry(&self, log: &PartitionLog, offset: i64) -> Arc<PartitionLog> {
        self.flip(&self.store.time_entries(FIRST_LOG, offset..i64::MAX, 1).unwrap()[0].encode());
        assert!(matches!(self.store.time_entries(FIRST_LOG, 0..i64::MAX, usize::MAX), Err(StorageError::Corrupt(_))));
        self.load(log.topic_id_partition())
    }
}

fn put(log: &Arc<PartitionLog>, batch: Bytes) {
    if log.append_as_leader(batch, leader()).unwrap().first_offset % 100 == 99 {
        synced(log);
    }
}

fn await_written(log: &PartitionLog) {
    log.when_written().blocking_recv().unwrap().unwrap();
}

fn assert_serves(log: &PartitionLog) {
    assert_eq!((log.failure(), log.unreadable()), (None, None));
}

fn put_timed(log: &Arc<PartitionLog>, timestamps: impl IntoIterator<Item = i64>) {
    for timestamp in timestamps {
        put(log, TestBatch { timestamp, payload: vec![0; PAYLOAD], ..TestBatch::default() }.build());
    }
    synced(log);
}

/// A log with a damaged time entry at `place`. Each batch's timestamp is its offset, except that
/// the one at `peak` has the largest.
fn timed_log(place: i64, peak: Option<i64>) -> (Disk, Arc<PartitionLog>) {
    let disk = Disk::new();
    let log = disk.create();
    put_timed(&log, (0..BATCHES).map(|offset| if Some(offset) == peak { NOW_MS } else { offset }));
    let log = disk.damage_time_entry(&log, place);
    (disk, log)
}

/// Applies retention until it deletes no more, and returns the log start.
fn retain(log: &Arc<PartitionLog>, retention_ms: i64, retention_bytes: i64) -> i64 {
    for _ in 0..4 {
        let end = log.offsets().log_end;
        if let Some(start) = log.retention_candidate(NOW_MS, retention_ms, retention_bytes, end).unwrap() {
            log.advance_log_start(start, Default::default()).unwrap();
            await_written(log);
        }
    }
    log.offsets().log_start
}

fn copy_of(log: &Arc<PartitionLog>, step_bytes: usize) -> (Arc<MemoryStore>, Arc<PartitionLog>) {
    let target = memory_store();
    let mut copy = LogCopy::begin(log.clone(), target.clone()).unwrap();
    while !copy.step(step_bytes).unwrap() {}
    copy.seal().unwrap();
    target.commit();
    let copied = copy.load(target.generation(), 0).unwrap();
    (target, copied)
}

#[test]
fn all_logs_of_a_damaged_time_block_load_with_their_sizes() {
    let disk = Disk::new();
    let all: Vec<_> = (0..20).map(|_| disk.create()).collect();
    all.iter().for_each(|log| put_timed(log, [1, 2, 3]));
    disk.damage_time_entry(&all[0], 0);
    for log in logs(&disk.store).logs() {
        assert_serves(&log);
        put_timed(&log, [4]);
        assert_eq!((log.read(0, 4, EVERYTHING).unwrap().batches.len(), log.size_bytes()), (4, 4 * BATCH_BYTES));
    }
}

#[test]
fn lookups_and_truncation_are_exact_with_a_damaged_time_block() {
    let offset_of = |batch: Option<Bytes>| header_of(&batch.unwrap()).unwrap().base_offset;
    for place in PLACES {
        let (_disk, log) = timed_log(place, Some(place));
        for timestamp in (0..BATCHES + 50).step_by(59) {
            let found = log.find_batch_by_timestamp(timestamp, 0..BATCHES).unwrap();
            assert_eq!(offset_of(found), timestamp.min(place));
            let size = (BATCHES - timestamp).max(0) as u64 * BATCH_BYTES;
            assert!(log.bytes_from(timestamp).unwrap().abs_diff(size) <= BATCH_BYTES, "from {timestamp}");
        }
        assert_eq!(offset_of(log.find_batch_of_max_timestamp(BATCHES).unwrap()), place);
        assert_eq!(log.truncate_to(place, log.end(), 0), Ok(place));
        assert_eq!(log.size_bytes(), place as u64 * BATCH_BYTES);
        assert_eq!(offset_of(log.find_batch_of_max_timestamp(BATCHES).unwrap()), place - 1);
        assert_serves(&log);
    }
}

#[test]
fn retention_by_time_is_exact_with_a_damaged_time_block() {
    for place in PLACES {
        let (_disk, log) = timed_log(place, None);
        put_timed(&log, [BATCHES]);
        for oldest_kept in (7..=BATCHES).step_by(74).chain([BATCHES + 1]) {
            // Retention deletes single batches only once they are a minute overdue.
            let start = retain(&log, NOW_MS - oldest_kept, -1);
            assert!((oldest_kept - 2..=oldest_kept).contains(&start), "{start} for {oldest_kept}");
        }
        assert_eq!(retain(&log, 1000, -1), BATCHES + 1);
        assert_serves(&log);
    }
}

#[test]
fn an_expired_open_chunk_does_not_delete_the_chunks_of_a_damaged_time_block() {
    let peak = BATCHES - 5;
    let (_disk, log) = timed_log(BATCHES - 1, Some(peak));
    put_timed(&log, [1, 1]);
    assert_eq!(retain(&log, 1000, -1), peak);
}

#[test]
fn retention_by_size_keeps_its_bytes_with_a_damaged_time_block() {
    for place in PLACES {
        let (disk, mut log) = timed_log(place, None);
        log.advance_log_start(1, Default::default()).unwrap();
        for kept in (3..BATCHES as u64 - 10).rev().step_by(73) {
            let keep = kept * BATCH_BYTES + 1;
            let left = (BATCHES - retain(&log, -1, keep as i64)) as u64 * BATCH_BYTES;
            assert!((keep..keep + 3 * CHUNK_BYTES).contains(&left), "{left} for {keep}");
            assert!(log.size_bytes().abs_diff(left) < CHUNK_BYTES);
            assert_serves(&log);
            log = disk.load(log.topic_id_partition());
        }
    }
}

#[test]
fn a_copy_gets_the_entries_of_a_damaged_time_block() {
    for place in PLACES {
        let disk = Disk::new();
        let log = disk.create();
        put_timed(&log, 0..BATCHES);
        let entries = disk.store.time_entries(FIRST_LOG, 0..i64::MAX, usize::MAX);
        let log = disk.damage_time_entry(&log, place);
        assert_eq!(copy_of(&log, 100_000).0.time_entries(FIRST_LOG, 0..i64::MAX, usize::MAX), entries);
        assert_serves(&log);
    }
}

#[test]
fn compaction_keeps_the_size_exact_with_a_damaged_time_block() {
    let disk = Disk::new();
    let log = disk.create();
    for offset in 0..100 {
        let mut builder = RecordBatchBuilder::new();
        builder.push(offset, Some(&[offset as u8 % 60]), Some(&[0; PAYLOAD]), &[]);
        put(&log, builder.build().unwrap().into_bytes());
    }
    let log = disk.damage_time_entry(&log, 0);
    let bounds = CleanerBounds { high_watermark: 100, last_stable_offset: 100 };
    assert!(log.cleaner_backlog(&EAGER, bounds, NOW_MS).unwrap().is_due);
    let mut pass = log.begin_cleaning(&EAGER, bounds, 1 << 20, NOW_MS).unwrap().unwrap();
    while !pass.step(200_000, LIMITS, NOW_MS).unwrap().is_done {
        await_written(&log);
        assert_eq!(log.size_bytes(), log.read(0, 100, EVERYTHING).unwrap().size as u64);
    }
    assert!(log.size_bytes() < 62 * BATCH_BYTES);
    assert_eq!(disk.load(log.topic_id_partition()).size_bytes(), log.size_bytes());
}

/// A producer id whose bytes occur only in the snapshots of the log that a test damages.
const MARKED_PRODUCER: i64 = 0x5a5b_5c5d_5e5f_6061;

fn data(producer_id: i64, sequence: i32) -> Bytes {
    TestBatch { producer: Some((producer_id, 0, sequence)), ..TestBatch::transactional() }.build()
}

fn marker(producer_id: i64, committed: bool) -> Bytes {
    TransactionMarker::new(producer_id, 0, 0, committed).to_batch(0).into_bytes()
}

/// Three logs whose snapshots fill blocks of their own. The second has an open transaction at
/// offset 0, which is further from its end than a replay without transactions reaches.
fn logs_with_snapshots(disk: &Disk) -> [Arc<PartitionLog>; 3] {
    let all = [(); 3].map(|()| disk.create());
    // It is too large to be stored in a table.
    let first =
        TestBatch { producer: Some((MARKED_PRODUCER, 0, 0)), payload: vec![0; 600], ..TestBatch::transactional() };
    put(&all[1], first.build());
    put_timed(&all[1], 0..BATCHES);
    for log in &all {
        (0..100).for_each(|id| put(log, TestBatch { producer: Some((id, 0, 0)), ..TestBatch::default() }.build()));
        synced(log);
        log.checkpoint(log.offsets().log_end).unwrap();
        await_written(log);
    }
    all
}

#[test]
fn a_damaged_snapshot_block_keeps_producers_and_open_transactions() {
    let disk = Disk::new();
    let all = logs_with_snapshots(&disk);
    disk.flip(&MARKED_PRODUCER.to_be_bytes());
    for before in &all {
        let log = disk.load(before.topic_id_partition());
        assert_serves(&log);
        assert_eq!(log.producers(), before.producers());
    }
    assert_eq!(disk.store.damaged_tables(), 1);
    let log = disk.load(all[1].topic_id_partition());
    assert_eq!((log.first_unstable_offset(), copy_of(&log, 1 << 20).1.first_unstable_offset()), (Some(0), Some(0)));
}

#[test]
fn a_truncation_deletes_snapshots_that_become_readable_again() {
    let disk = Disk::new();
    let partition = logs_with_snapshots(&disk)[1].topic_id_partition();
    let flipped = disk.flip(&MARKED_PRODUCER.to_be_bytes());
    let log = disk.load(partition);
    log.truncate_to(BATCHES, log.end(), 0).unwrap();
    (0..101).for_each(|_| put(&log, TestBatch::default().build()));
    synced(&log);
    disk.flip(&flipped);
    let log = disk.load(partition);
    assert_eq!((log.knows_producer(0), log.first_unstable_offset()), (false, Some(0)));
}

#[test]
fn lost_snapshots_fail_only_a_log_with_remote_records() {
    for is_tiered in [false, true] {
        let disk = Disk::new();
        let all = logs_with_snapshots(&disk);
        if is_tiered {
            all[1].advance_local_start(BATCHES, Default::default())
        } else {
            all[1].advance_log_start(BATCHES, Default::default())
        }
        .unwrap();
        await_written(&all[1]);
        disk.flip(&MARKED_PRODUCER.to_be_bytes());
        let failed = all.map(|log| disk.load(log.topic_id_partition()).failure().is_some());
        assert_eq!(failed, [false, is_tiered, false]);
    }
}

#[test]
fn an_undecodable_snapshot_is_replaced_by_an_older_one() {
    let disk = Disk::new();
    let log = disk.create();
    [data(1, 0), data(2, 0), marker(2, true)].into_iter().for_each(|batch| put(&log, batch));
    log.advance_local_start(1, Default::default()).unwrap();
    let ops =
        smallvec::SmallVec::from([StoreOp::PutProducerSnapshot { offset: 3, snapshot: Bytes::from_static(&[2, 9]) }]);
    let write = StoreWrite::new(FIRST_LOG, Durability::Fsync, ops);
    disk.store.submit(disk.store.generation(), write, Arc::new(Unobserved), 0).unwrap();
    disk.store.reopen().unwrap();
    let loaded = disk.load(log.topic_id_partition());
    assert_serves(&loaded);
    assert_eq!(loaded.producers(), log.producers());
}

/// A log whose three producers interleave transactions of different lengths, and its index, of
/// which a middle block is damaged.
fn log_with_damaged_aborted_index(disk: &Disk) -> (Arc<PartitionLog>, Vec<AbortedTransaction>) {
    let log = disk.create();
    for sequence in 0..840 {
        for (producer_id, length) in [(1, 1), (2, 3), (3, 7)] {
            put(&log, data(producer_id, sequence));
            if (sequence + 1) % length == 0 {
                put(&log, marker(producer_id, sequence / length % 3 == 0));
            }
        }
    }
    synced(&log);
    let index = log.aborted_transactions(0..log.offsets().log_end).unwrap();
    disk.flip(&index[index.len() / 2].encode());
    assert!(matches!(
        disk.store.aborted_transactions(FIRST_LOG, 0..i64::MAX, usize::MAX),
        Err(StorageError::Corrupt(_))
    ));
    (disk.load(log.topic_id_partition()), index)
}

#[test]
fn read_committed_drops_exactly_the_aborted_batches_of_a_damaged_index_block() {
    let disk = Disk::new();
    let (log, index) = log_with_damaged_aborted_index(&disk);
    let end = log.offsets().log_end;
    for from in (0..end).step_by(23) {
        let read = log.read(from, end, ReadLimit { max_bytes: 400, at_least_one: true }).unwrap();
        let aborted = log.aborted_in(from, &read, log.aborted_index_version(), true).unwrap().unwrap();
        for header in read.batches.iter().map(|batch| header_of(batch).unwrap()).filter(|header| !header.is_control()) {
            let drops = |entry: &AbortedTransaction| {
                entry.producer_id == header.producer_id
                    && (entry.first_offset..entry.marker_offset).contains(&header.base_offset)
            };
            assert_eq!(aborted.iter().any(drops), index.iter().any(drops), "at {}", header.base_offset);
        }
    }
    assert_eq!(log.scrub(0, usize::MAX).map(|step| step.damaged), Ok(0));
    assert_serves(&log);
}

#[test]
fn exports_and_copies_get_the_entries_of_a_damaged_aborted_index_block() {
    let disk = Disk::new();
    let (log, index) = log_with_damaged_aborted_index(&disk);
    let end = log.offsets().log_end;
    let mut from = 0;
    let mut previous = None;
    while let Some(range) = log.export(from, end, 5000, previous.as_ref()).unwrap() {
        assert_eq!(range.aborted, Vec::from_iter(index.iter().copied().filter(|entry| entry.overlaps(&range.offsets))));
        from = range.offsets.end;
        previous = Some(range.checkpoint);
    }
    assert_eq!(from, end);
    assert_eq!(copy_of(&log, 5000).0.aborted_transactions(FIRST_LOG, 0..i64::MAX, usize::MAX), Ok(index));
    assert_serves(&log);
}

#[test]
fn a_damaged_marker_behind_a_damaged_index_block_fails_read_committed() {
    let disk = Disk::new();
    let (log, index) = log_with_damaged_aborted_index(&disk);
    let entry = index[index.len() / 2];
    let first = ReadLimit { max_bytes: 0, at_least_one: true };
    // This batch shares its block with the marker.
    let read = log.read(entry.first_offset, i64::MAX, first).unwrap();
    disk.flip(&log.read(entry.marker_offset, i64::MAX, first).unwrap().batches[0]);
    let log = disk.load(log.topic_id_partition());
    let aborted = log.aborted_in(entry.first_offset, &read, log.aborted_index_version(), true);
    assert!(matches!(aborted, Err(StorageError::Corrupt(_))), "{aborted:?}");
}

#[test]
fn a_flipped_bit_in_the_time_index_or_in_the_last_batch_is_corrected() {
    let disk = Disk::new();
    let log = disk.create();
    put_timed(&log, 0..4);
    put(&log, data(1, 0));
    await_written(&log);
    let store = &disk.store;
    let times = store.time_entries(FIRST_LOG, 0..i64::MAX, 10).unwrap();
    let last = log.read(4, i64::MAX, EVERYTHING).unwrap().batches.remove(0);

    disk.flip_bits(&times[0].encode(), 1);
    assert_eq!(store.time_entries(FIRST_LOG, 0..i64::MAX, 10).unwrap(), times);
    disk.flip_bits(&times[0].encode(), 1);
    assert_eq!(store.last_time_entry_before(FIRST_LOG, i64::MAX).unwrap().as_ref(), times.last());
    disk.flip_bits(&last, 1);
    assert_eq!(store.last_offset_in(FIRST_LOG, LogClass::Hours1, 0..i64::MAX), Ok(Some(4)));
    assert_eq!(store.damaged_tables(), 0);
}

#[test]
fn a_flipped_bit_in_a_snapshot_or_in_the_aborted_index_is_corrected() {
    let disk = Disk::new();
    let _logs = logs_with_snapshots(&disk);
    let snapshots = || Vec::from_iter(disk.store.partitions().unwrap().into_iter().map(|log| log.producer_snapshots));
    let intact = snapshots();
    disk.flip_bits(&intact[1].last().unwrap().1, 1);
    assert!(snapshots() == intact && disk.store.damaged_tables() == 0);

    let disk = Disk::new();
    let (_log, index) = log_with_damaged_aborted_index(&disk);
    let mut damaged = index[index.len() / 2].encode().to_vec();
    *damaged.last_mut().unwrap() ^= 3;
    // Restores one of the two bits.
    disk.flip_bits(&damaged, 1);
    assert!(disk.store.aborted_transactions(FIRST_LOG, 0..i64::MAX, usize::MAX).unwrap() == index);
}
