//! Tests damage in the part of the journal that is replayed after a crash.
//!
//! Each commit is one *record* of the journal: a header, the batches, and the *changes* to the
//! RocksDB index. Replay starts at the last *checkpoint*, the last flush of that index.

use super::RocksDbStore;
use super::changes::is_well_formed;
use super::errors::store_error;
use super::journal_tests::{end, image_of, overwrite, position_of, put};
use super::keys::COMMIT;
use super::tests::{EVERYTHING, append, killed, logs, new_partition, newest_journal, open, recovered};
use super::witness::last_commit;
use crate::Durability;
use crate::batch_header::testing::TestBatch;
use crate::journal::*;
use crate::partition_log::PartitionLog;
use crate::{LogClass, LogStore, StorageError};
use ::rocksdb::{ReadOptions, ReadTier, WriteBatch};
use bytes::Bytes;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

const RECORD_HEADER_BYTES: usize = 40;

fn flip(path: &Path, bit: usize) {
    overwrite(path, bit as u64 / 8, &[fs::read(path).unwrap()[bit / 8] ^ (1 << (bit % 8))]);
}

fn batch(payload: Vec<u8>) -> Bytes {
    TestBatch { payload, ..TestBatch::default() }.build()
}

fn changes(value: &[u8]) -> Vec<u8> {
    let mut changes = WriteBatch::default();
    changes.put(b"key", value);
    changes.data().to_vec()
}

#[test]
fn one_flipped_bit_anywhere_in_the_last_record_is_corrected() {
    let temp = tempfile::tempdir().unwrap();
    let directory = temp.path().join("log");
    fs::create_dir(&directory).unwrap();
    let segments = Arc::new(Segments::new(&directory).unwrap());
    let mut journal = Journal::begin(segments.clone(), None).unwrap();
    let (from, mut record) = (journal.end(), journal.record());
    let batches = [batch(vec![1; 10]), batch(vec![2; 20])];
    for batch in &batches {
        record.add(batch, true);
    }
    let (numbers, changes) = (CommitNumbers { commit: 1, synced: 0 }, changes(b"value"));
    journal.append(&record, numbers, &changes, Durability::Fsync).unwrap();
    let path = newest_journal(temp.path());
    let written = fs::read(&path).unwrap();
    for byte in 0..RECORD_HEADER_BYTES + batches.concat().len() + changes.len() {
        overwrite(&path, 0, &written);
        flip(&path, byte * 8 + byte % 8);
        let mut applied = Vec::new();
        let apply = |numbers, changes: &[u8]| {
            applied.push((numbers, changes.to_vec()));
            Ok(())
        };
        let synced = replay(&segments, from, CommitNumbers { commit: 0, synced: 0 }, is_well_formed, apply);
        assert_eq!((synced, applied), (Ok(0), vec![(numbers, changes.clone())]), "byte {byte}");
        assert!(
            fs::read(&path).unwrap()[RECORD_HEADER_BYTES..] == written[RECORD_HEADER_BYTES..],
            "byte {byte} is restored on disk"
        );
    }
}

#[test]
fn a_flipped_bit_in_each_record_costs_nothing_after_a_kill() {
    let temp = tempfile::tempdir().unwrap();
    let store = open(temp.path());
    let (directory, kept, deleted) = (logs(&store), new_partition(), new_partition());
    let log = directory.get_or_create(kept, LogClass::Hours1).unwrap();
    // Every kind of change: small and large batches, time index, snapshots, and their deletion.
    for bytes in [100, 70_000, 100, 3000, 70_000, 3000] {
        append(&log, 1, bytes);
        log.checkpoint(0).unwrap();
    }
    log.truncate_to(5, log.end(), 0).unwrap();
    log.advance_log_start(2, Default::default()).unwrap();
    append(&directory.get_or_create(deleted, LogClass::Hours256).unwrap(), 1, 1000);
    directory.delete(&deleted).unwrap();
    append(&log, 2, 1000);
    let batches = log.read(2, i64::MAX, EVERYTHING).unwrap().batches;
    let content = fs::read(newest_journal(temp.path())).unwrap();
    let length = |at: usize| u32::from_be_bytes(*content[at..].first_chunk().unwrap()) as usize;
    // All records of a segment begin with the same eight bytes.
    let begins = (0..content.len()).filter(|at| content[*at..].starts_with(&content[..8]));
    let records: Vec<_> = begins.map(|at| (at, RECORD_HEADER_BYTES + length(at + 24) + length(at + 28))).collect();
    assert!(records.len() > 8);
    let places: [fn(usize) -> usize; 4] = [|_| 27, |_| RECORD_HEADER_BYTES + 3, |bytes| bytes / 2, |bytes| bytes - 1];
    for place in places {
        let image = image_of(temp.path());
        records.iter().for_each(|(at, bytes)| flip(&newest_journal(image.path()), (at + place(*bytes)) * 8 + 4));
        for _ in 0..2 {
            let store = open(image.path());
            let found = logs(&store);
            assert!(!store.log_lost() && found.get(&deleted).is_none());
            assert!(found.get(&kept).unwrap().read(2, i64::MAX, EVERYTHING).unwrap().batches == batches);
            store.close().unwrap();
        }
    }
}

#[test]
fn a_torn_write_with_the_syndrome_of_one_bit_is_not_corrected() {
    let small = batch(vec![3; 300]);
    // A put into column family 1 with a key of one byte; the value's length is a varint.
    let header = [0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 5, 1, 1, b'k', 0x80 | (small.len() % 128) as u8, 2];
    let batches = batch(vec![1; 2000]);
    let written = [&batches[..], &header, &small].concat();
    let is_corrected = |zeroed: std::ops::Range<usize>| {
        let mut read = written.clone();
        read[zeroed].fill(0);
        // As if the CRC of the written bytes were that of the torn ones with one bit flipped.
        let crc = crc32c::crc32c(&read);
        read[batches.len()] ^= 1;
        Body { bytes: &read, batches_end: batches.len(), crc }.without_flipped_bit(is_well_formed).is_some()
    };
    assert!(is_corrected(0..0));
    assert!(!is_corrected(512..1024), "in a batch");
    assert!(!is_corrected(batches.len() + 12..written.len()), "in the operations");
    assert!(!is_corrected(written.len() - 100..written.len()), "in a small batch");
}

#[test]
fn a_synced_commit_with_a_ruined_batch_costs_that_batch_and_an_unsynced_one_is_dropped() {
    let temp = tempfile::tempdir().unwrap();
    let store = open(temp.path());
    let (directory, hit, other) = (logs(&store), new_partition(), new_partition());
    let log = directory.get_or_create(hit, LogClass::Hours1).unwrap();
    append(&log, 3, 5000);
    log.checkpoint(3).unwrap();
    let written = log.read(0, 3, EVERYTHING).unwrap().batches;
    let later = directory.get_or_create(other, LogClass::Hours1).unwrap();
    append(&later, 4, 1000);
    put(&later, vec![9; 5000]);

    let image = image_of(temp.path());
    let path = newest_journal(image.path());
    overwrite(&path, position_of(&path, &written[1]) + 1000, &[0xee; 512]);
    overwrite(&path, position_of(&path, &[9; 5000]) + 1000, &[0xee; 512]);
    let store = open(image.path());
    let directory = logs(&store);
    assert!(!store.log_lost());
    assert_eq!(directory.get(&other).unwrap().offsets().log_end, 4, "nothing says that the last one was synced");
    let log = directory.get(&hit).unwrap();
    assert!(matches!(log.read(1, 3, EVERYTHING), Err(StorageError::Corrupt(_))));
    assert!(log.read(2, 3, EVERYTHING).unwrap().batches == written[2..]);
    log.repair(1, 3, &written[1]).unwrap();
    append(&log, 1, 10);
    assert!(log.read(0, 3, EVERYTHING).unwrap().batches == written);
}

#[test]
fn ruined_changes_are_loss_even_where_the_batches_are_intact() {
    let (image, partition) = killed(10);
    let path = newest_journal(image.path());
    overwrite(&path, position_of(&path, &[4; 2000]) + 2000 + 20, &[0xee; 8]);
    assert_eq!(recovered(image.path(), partition), (true, 4));
}

#[test]
fn one_flipped_bit_in_a_checkpointed_batch_at_the_end_of_a_log_costs_that_batch() {
    let temp = tempfile::tempdir().unwrap();
    let (store, partition) = (open(temp.path()), new_partition());
    let log = logs(&store).get_or_create(partition, LogClass::Hours1).unwrap();
    append(&log, 3, 1000);
    log.checkpoint(3).unwrap();
    let written = log.read(0, 3, EVERYTHING).unwrap().batches;
    store.close().unwrap();
    // In the CRC field, which the index has a copy of, and in the records.
    for byte in [18, 500] {
        let image = image_of(temp.path());
        let path = newest_journal(image.path());
        flip(&path, (position_of(&path, &written[1]) as usize + byte) * 8);
        let store = open(image.path());
        let log = logs(&store).get(&partition).unwrap();
        append(&log, 1, 10);
        assert_eq!(log.scrub(0, usize::MAX).unwrap().damaged, 1);
        assert!(log.read(2, 3, EVERYTHING).unwrap().batches == written[2..]);
    }
}

#[test]
fn a_write_that_ruins_its_sectors_takes_no_synced_commit_with_it() {
    for durability in [Durability::Fsync, Durability::Os] {
        let temp = tempfile::tempdir().unwrap();
        let (store, partition) = (open(temp.path()), new_partition());
        let log = logs(&store).get_or_create(partition, LogClass::Hours1).unwrap();
        log.set_durability(durability).unwrap();
        append(&log, 12, 100);
        store.commit_queue(store.generation()).unwrap().run(|writer| writer.sync_all(false)).unwrap();
        let path = newest_journal(temp.path());
        let before = fs::read(&path).unwrap();
        append(&log, 1, 100);
        let after = fs::read(&path).unwrap();
        let first_written = (0..).find(|at| before.get(*at) != after.get(*at)).unwrap();
        let image = image_of(temp.path());
        overwrite(&newest_journal(image.path()), first_written as u64 / 4096 * 4096, &[0xee; 4096]);
        assert_eq!(recovered(image.path(), partition), (false, 12), "{durability:?}");
    }
}

#[test]
fn padding_counts_as_garbage_that_a_reclaim_pass_is_due_for() {
    let (_temp, store, log) = with_three_batches();
    append(&log, 1, 10);
    let garbage = store.with_engine(|engine| Ok(engine.changes_written.load(std::sync::atomic::Ordering::Relaxed)));
    assert!(garbage.unwrap() > end(&store) - 4 * 1200 - 1000);
}

fn with_three_batches() -> (tempfile::TempDir, Arc<RocksDbStore>, Arc<PartitionLog>) {
    let temp = tempfile::tempdir().unwrap();
    let store = open(temp.path());
    let log = logs(&store).get_or_create(new_partition(), LogClass::Hours1).unwrap();
    append(&log, 3, 1000);
    (temp, store, log)
}

/// Waits for less time than a checkpoint takes to become due by itself.
fn wait_for_checkpoint(store: &RocksDbStore) {
    let mut on_disk = ReadOptions::default();
    on_disk.set_read_tier(ReadTier::Persisted);
    let is_flushed = || {
        store.with_engine(|engine| {
            let flushed = engine.index.current()?.get_opt(COMMIT, &on_disk).map_err(store_error)?.unwrap();
            Ok(CommitNumbers::decode(&flushed).unwrap().commit == last_commit(engine.index.current()?)?)
        })
    };
    let begin = Instant::now();
    while !is_flushed().unwrap() {
        assert!(begin.elapsed() < Duration::from_secs(30), "no checkpoint");
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn damage_that_is_found_is_followed_by_a_checkpoint() {
    let (temp, store, log) = with_three_batches();
    let path = newest_journal(temp.path());
    // The damage includes the record's header, so that no replay would get past it.
    overwrite(&path, position_of(&path, &[1; 1000]) - 101, &[0xee; 200]);
    assert_eq!(log.scrub(0, usize::MAX).unwrap().damaged, 1);
    wait_for_checkpoint(&store);
}

#[test]
fn a_commit_is_checkpointed_within_a_minute_and_then_an_idle_store_has_nothing_due() {
    let (_temp, store, _log) = with_three_batches();
    let queue = store.commit_queue(store.generation()).unwrap();
    let due = queue.run(|writer| Ok(writer.next_due())).unwrap().unwrap();
    assert!(due <= Instant::now() + Duration::from_secs(60));
    queue.run(move |writer| writer.do_what_is_due(due)).unwrap();
    wait_for_checkpoint(&store);
    store.note_damaged_batch();
    assert_eq!(queue.run(|writer| Ok(writer.next_due())), Ok(None));
}
