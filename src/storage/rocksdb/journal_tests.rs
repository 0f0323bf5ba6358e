//! Simulates crashes by copying the directory, and altering the copy's journal as a power loss or a
//! faulty disk could.
//!
//! The journal is the store's write-ahead log, and also where batches stay. `recovered` opens a
//! copy, and returns whether the store reports a *loss* of synced commits, and the log end.

use super::RocksDbStore;
use super::errors::store_error;
use super::tests::{
    EVERYTHING, append, copy, files_ending, killed, leader, logs, new_partition, newest_journal, open, recovered,
    synced,
};
use super::writer::Writer;
use crate::batch_header::testing::TestBatch;
use crate::journal::*;
use crate::partition_log::PartitionLog;
use crate::{Durability, LogClass, LogStore, StorageError};
use bytes::Bytes;
use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

pub(super) fn image_of(directory: &Path) -> TempDir {
    let image = tempfile::tempdir().unwrap();
    copy(directory, image.path());
    image
}

pub(super) fn overwrite(path: &Path, at: u64, bytes: &[u8]) {
    File::options().write(true).open(path).unwrap().write_all_at(bytes, at).unwrap();
}

/// Where these bytes first occur in a file.
pub(super) fn position_of(path: &Path, bytes: &[u8]) -> u64 {
    fs::read(path).unwrap().windows(bytes.len()).position(|found| found == bytes).unwrap() as u64
}

/// Where the next record begins in the active segment.
pub(super) fn end(store: &RocksDbStore) -> u64 {
    store.commit_queue(store.generation()).unwrap().run(|writer| Ok(writer.end().offset)).unwrap()
}

/// Seals the active segment without the checkpoint that follows a full one.
fn seal(store: &RocksDbStore) {
    store.commit_queue(store.generation()).unwrap().run(|writer| writer.seal_above(0)).unwrap();
}

pub(super) fn put(log: &Arc<PartitionLog>, payload: Vec<u8>) {
    log.append_as_leader(TestBatch { payload, ..TestBatch::default() }.build(), leader()).unwrap();
    synced(log);
}

#[test]
fn batches_of_every_size_are_read_and_replayed_under_either_durability() {
    let temp = tempfile::tempdir().unwrap();
    let store = open(temp.path());
    let directory = logs(&store);
    let partitions = [new_partition(), new_partition()];
    let both = partitions.map(|partition| directory.get_or_create(partition, LogClass::Hours1).unwrap());
    both[1].set_durability(Durability::Os).unwrap();
    let payloads: Vec<Vec<u8>> = [1, 450, 451, 4000, 3, 4096, 20_000, 5 << 20, 700, 2 << 20, 65_536]
        .into_iter()
        .map(|size| (0..size).map(|at: usize| (at % 251) as u8).collect())
        .collect();
    let assert_all = |log: &PartitionLog, count: usize| {
        let batches = log.read(0, i64::MAX, EVERYTHING).unwrap().batches;
        assert_eq!(batches.len(), count);
        assert!(batches.iter().zip(&payloads).all(|(batch, payload)| batch.ends_with(payload)));
    };
    for (payload, count) in payloads.iter().zip(1..) {
        for log in &both {
            put(log, payload.clone());
            assert_all(log, count);
        }
    }
    let image = image_of(temp.path());
    let replayed = logs(&open(image.path()));
    partitions.iter().for_each(|partition| assert_all(&replayed.get(partition).unwrap(), payloads.len()));
}

#[test]
fn small_commits_seldom_make_the_file_longer_and_all_are_replayed() {
    let temp = tempfile::tempdir().unwrap();
    let (store, partition) = (open(temp.path()), new_partition());
    let log = logs(&store).get_or_create(partition, LogClass::Hours1).unwrap();
    let mut sizes = Vec::new();
    // The large batch overwrites the zeros that were written ahead, and extends past them.
    for bytes in [[3000; 100].as_slice(), &[100_000], &[3000; 100]].concat() {
        put(&log, vec![7; bytes]);
        sizes.push(newest_journal(temp.path()).metadata().unwrap().len());
    }
    sizes.dedup();
    assert!(sizes.len() < 50, "{sizes:?}");
    assert_eq!(recovered(image_of(temp.path()).path(), partition), (false, 201));
}

#[test]
fn a_block_that_is_missing_anywhere_leaves_a_prefix_and_is_loss_unless_it_is_the_last_commit() {
    let temp = tempfile::tempdir().unwrap();
    let (store, partition) = (open(temp.path()), new_partition());
    let log = logs(&store).get_or_create(partition, LogClass::Hours1).unwrap();
    for _ in 0..3 {
        seal(&store);
        append(&log, 4, 5000);
    }
    let mut ends = Vec::new();
    for path in files_ending(temp.path(), "journal") {
        for at in (0..path.metadata().unwrap().len()).step_by(4096) {
            let image = image_of(temp.path());
            overwrite(&image.path().join("log").join(path.file_name().unwrap()), at, &[0; 4096]);
            ends.push(recovered(image.path(), partition));
        }
    }
    assert!(ends.is_sorted_by_key(|(_, end)| *end), "{ends:?}");
    assert!(ends.iter().all(|(lost, end)| *end < 12 && (*lost || *end == 11)), "{ends:?}");
    assert_eq!((ends[0], ends[ends.len() - 1]), ((true, 0), (false, 11)));
}

#[test]
fn a_segment_that_is_empty_before_others_is_loss() {
    let temp = tempfile::tempdir().unwrap();
    let (store, partition) = (open(temp.path()), new_partition());
    let log = logs(&store).get_or_create(partition, LogClass::Hours1).unwrap();
    for _ in 0..3 {
        append(&log, 4, 5000);
        seal(&store);
    }
    let image = image_of(temp.path());
    assert_eq!(recovered(image_of(temp.path()).path(), partition), (false, 12));
    fs::write(files_ending(image.path(), "journal").iter().nth(1).unwrap(), b"").unwrap();
    assert_eq!(recovered(image.path(), partition), (true, 4));
}

#[test]
fn a_journal_that_ends_before_its_index_is_loss() {
    let (image, _) = killed(1);
    let store = open(image.path());
    append(&logs(&store).get_or_create(new_partition(), LogClass::Hours1).unwrap(), 10, 2000);
    store.close().unwrap();
    drop(store);
    File::options().write(true).open(newest_journal(image.path())).unwrap().set_len(4096).unwrap();
    assert!(open(image.path()).log_lost());
}

#[test]
fn commits_after_a_hole_in_the_journal_are_never_replayed() {
    let temp = tempfile::tempdir().unwrap();
    let (store, partition) = (open(temp.path()), new_partition());
    let log = logs(&store).get_or_create(partition, LogClass::Hours1).unwrap();
    log.set_durability(Durability::Os).unwrap();
    append(&log, 30, 2000);
    let image = image_of(temp.path());
    let path = newest_journal(image.path());
    overwrite(&path, position_of(&path, &[8; 2000]), &[0; 4096]);
    let store = open(image.path());
    let log = logs(&store).get(&partition).unwrap();
    let end = log.offsets().log_end;
    assert_eq!(end, 8);
    // These commits reuse the numbers of the missing ones.
    append(&log, 5, 1000);
    assert_eq!(recovered(image_of(image.path()).path(), partition).1, end + 5);
}

/// A store whose active segment is recycled and full of old records of the same generation, and a
/// log with one batch in that segment. Requires a disk with ample free space.
fn with_recycled_segment(directory: &Path) -> (Arc<RocksDbStore>, Arc<PartitionLog>) {
    let store = open(directory);
    let (all, gone) = (logs(&store), new_partition());
    let old = File::open(newest_journal(directory)).unwrap();
    // Writes small records where the new ones will go, then fills the segment so that the store
    // keeps spare files for recycling.
    let log = all.get_or_create(gone, LogClass::Hours1).unwrap();
    append(&log, 100, 3000);
    append(&log, 16, 4 << 20);
    all.delete(&gone).unwrap();
    store.reclaim().unwrap();
    append(&all.get_or_create(new_partition(), LogClass::Hours1).unwrap(), 16, 4 << 20);
    // Wait for the full segment's checkpoint, so that the index does not change during a copy.
    let queue = store.commit_queue(store.generation()).unwrap();
    queue.run(|writer| writer.do_what_is_due(std::time::Instant::now() + std::time::Duration::from_secs(5))).unwrap();
    store.with_engine(|engine| engine.checkpoint()).unwrap();
    let log = all.get_or_create(new_partition(), LogClass::Hours1).unwrap();
    append(&log, 1, 5000);
    assert_eq!(newest_journal(directory).metadata().unwrap().ino(), old.metadata().unwrap().ino());
    (store, log)
}

#[test]
fn old_records_of_a_recycled_segment_are_neither_replayed_nor_taken_for_loss() {
    let temp = tempfile::tempdir().unwrap();
    let (store, log) = with_recycled_segment(temp.path());
    store.with_engine(|engine| engine.index.current()?.disable_file_deletions().map_err(store_error)).unwrap();
    let path = newest_journal(temp.path());
    let before = fs::read(&path).unwrap();
    let [first, _, last] = [(); 3].map(|()| {
        let begin = end(&store) as usize;
        append(&log, 1, 70_000);
        begin
    });
    let after_a_crash = |old: Range<usize>| {
        let image = image_of(temp.path());
        overwrite(&newest_journal(image.path()), old.start as u64, &before[old]);
        recovered(image.path(), log.topic_id_partition())
    };
    assert_eq!(after_a_crash(0..0), (false, 4));
    assert_eq!(
        after_a_crash(last + 4096..last + 3 * 4096),
        (false, 3),
        "missing blocks of the last commit are a torn write"
    );
    assert_eq!(after_a_crash(first..first + 2 * 4096), (true, 1), "missing blocks of a synced commit are a loss");
}

#[test]
fn a_recycled_segment_that_is_sealed_early_frees_its_unused_space() {
    let temp = tempfile::tempdir().unwrap();
    let (store, log) = with_recycled_segment(temp.path());
    append(&log, 1, 10);
    let (path, written) = (newest_journal(temp.path()), log.read(0, 1, EVERYTHING).unwrap().batches);
    let used = end(&store);
    store.reclaim().unwrap();
    assert_eq!(newest_journal(temp.path()), path, "the writer may still fill it");
    let age = |writer: &mut Writer| {
        writer.backdate_recycling(Duration::from_secs(20));
        Ok(())
    };
    store.commit_queue(store.generation()).unwrap().run(age).unwrap();
    store.reclaim().unwrap();
    assert!(used <= 16_384 && path.metadata().unwrap().len() == used);
    assert!(log.read(0, 1, EVERYTHING).unwrap().batches == written);
}

#[test]
fn replay_ignores_a_commit_header_inside_a_producers_records() {
    let forged = Record::at(Position { segment: SegmentId::FIRST_JOURNAL, offset: 0, salt: 0 })
        .header(CommitNumbers { commit: 1001, synced: 1000 }, &[]);
    let temp = tempfile::tempdir().unwrap();
    let (store, partition) = (open(temp.path()), new_partition());
    let log = logs(&store).get_or_create(partition, LogClass::Hours1).unwrap();
    append(&log, 1, 1000);
    put(&log, forged.repeat(1000));
    let image = image_of(temp.path());
    File::options().write(true).open(newest_journal(image.path())).unwrap().set_len(20_000).unwrap();
    assert_eq!(recovered(image.path(), partition), (false, 1));
}

#[test]
fn a_full_segment_is_followed_by_a_checkpoint_of_what_is_synced() {
    let temp = tempfile::tempdir().unwrap();
    let (store, partition) = (open(temp.path()), new_partition());
    let log = logs(&store).get_or_create(partition, LogClass::Hours1).unwrap();
    log.set_durability(Durability::Os).unwrap();
    let queue = store.commit_queue(store.generation()).unwrap();
    let is_synced = || queue.run(|writer| Ok(writer.sync_due().is_none())).unwrap();
    let tables = files_ending(temp.path(), "sst");
    append(&log, 16, 4 << 20);
    assert!(is_synced() && files_ending(temp.path(), "journal").len() == 2);
    let begin = std::time::Instant::now();
    while files_ending(temp.path(), "sst") == tables {
        assert!(begin.elapsed().as_secs() < 50, "the index is not flushed");
        std::thread::sleep(std::time::Duration::from_millis(10));
    }
    queue.run(|writer| writer.sync_all(true)).unwrap();
    append(&log, 1, 1000);
    assert!(is_synced(), "while others may flush");
}

#[test]
fn batches_in_a_missing_truncated_or_overwritten_segment_are_damaged_and_repairable() {
    let swap = |path: &Path, written: &[Bytes]| {
        let other = TestBatch { base_offset: 3, leader_epoch: 1, payload: vec![9; 2000], ..TestBatch::default() };
        overwrite(path, position_of(path, &written[3]), &other.build());
    };
    let cut = |path: &Path, written: &[Bytes]| {
        File::options().write(true).open(path).unwrap().set_len(position_of(path, &written[4]) + 100).unwrap();
    };
    type Edit = fn(&Path, &[Bytes]);
    let edits: [(Edit, usize); 3] = [(|path, _| fs::remove_file(path).unwrap(), 10), (cut, 6), (swap, 1)];
    for (edit, expected) in edits {
        let temp = tempfile::tempdir().unwrap();
        let store = open(temp.path());
        let log = logs(&store).get_or_create(new_partition(), LogClass::Hours1).unwrap();
        append(&log, 10, 2000);
        // The last batch is still in memory.
        append(&log, 1, 10);
        let (written, path) = (log.read(0, 10, EVERYTHING).unwrap().batches, newest_journal(temp.path()));
        seal(&store);
        edit(&path, &written);
        assert_eq!(log.scrub(0, usize::MAX).unwrap().damaged as usize, expected);
        for offset in log.damaged().iter().map(|damage| damage.last_offset) {
            assert!(matches!(log.read(offset, 10, EVERYTHING), Err(StorageError::Corrupt(_))));
            log.repair(offset, 10, &written[offset as usize]).unwrap();
        }
        append(&log, 1, 10);
        assert!(log.read(0, 10, EVERYTHING).unwrap().batches == written);
    }
}

#[test]
fn interleaved_logs_read_the_same_with_and_without_the_page_cache() {
    let temp = tempfile::tempdir().unwrap();
    let store = open(temp.path());
    let directory = logs(&store);
    let both = [(); 2].map(|()| directory.get_or_create(new_partition(), LogClass::Hours1).unwrap());
    // More pieces than one AIO submission and more bytes than one buffer holds, in two segments.
    let payload = |n: usize| vec![n as u8; 17_001 + n * 7];
    for n in 0..200 {
        put(&both[n % 2], payload(n));
        if n % 170 == 169 {
            seal(&store);
        }
    }
    both.iter().for_each(|log| append(log, 1, 10));
    for _reader in 0..3 {
        let read = both[1].read(0, 100, EVERYTHING).unwrap().batches;
        assert_eq!(read.len(), 100);
        assert!(read.iter().enumerate().all(|(n, batch)| batch.ends_with(&payload(2 * n + 1))));
    }
}

#[test]
fn a_commit_of_several_uncopied_batches_is_replayed_whole_or_not_at_all() {
    let temp = tempfile::tempdir().unwrap();
    let (store, partition) = (open(temp.path()), new_partition());
    let log = logs(&store).get_or_create(partition, LogClass::Hours1).unwrap();
    append(&log, 1, 1000);
    let begin = end(&store);
    crate::commit_together(|| {
        for bytes in [300_001, 600, 200_003, 100, 150_000] {
            let batch = TestBatch { payload: vec![7; bytes], ..TestBatch::default() }.build();
            log.append_as_leader(batch, leader()).unwrap();
        }
    });
    synced(&log);
    assert_eq!(recovered(image_of(temp.path()).path(), partition), (false, 6));
    for sector in [0, 40, 73, 74, 150] {
        let image = image_of(temp.path());
        overwrite(&newest_journal(image.path()), begin + sector * 4096, &[0xee; 4096]);
        assert_eq!(recovered(image.path(), partition), (false, 1), "sector {sector}");
    }
}
