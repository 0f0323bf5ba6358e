//! Log compaction on a real disk: where the surviving batches are stored, and that space is freed.
//!
//! The cleaner *stages* surviving batches: it writes them to `*.moved` files instead of the
//! journal. `reclaim` runs a pass of the garbage collector. A *shortage* is a lack of disk space.

use super::super::RocksDbStore;
use super::super::tests::{EVERYTHING, RealDisk, copy, files_ending, open, stored, synced};
use super::tests::tables;
use super::*;
use crate::background::testing::at_each_yield;
use crate::compaction_model::{self, EAGER, LIMITS, as_leader, open_log, read_all};
use crate::journal::SEGMENT_BYTES;
use crate::{CleanerBounds, LogStore, PartitionLog, StoreHealth};
use rookery_protocol::batch::RecordBatchBuilder;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// A store that stages batches, as it does after its first reclaim pass.
fn open_for_staging(path: &Path) -> Arc<RocksDbStore> {
    let store = open(path);
    store.reclaim().unwrap();
    store
}

fn put(log: &Arc<PartitionLog>, keys: &[u32], value_bytes: usize) {
    let mut builder = RecordBatchBuilder::new();
    for key in keys {
        builder.push(1, Some(&key.to_be_bytes()), Some(&vec![*key as u8; value_bytes]), &[]);
    }
    log.append_as_leader(builder.build().unwrap().into_bytes(), as_leader(0, 0)).unwrap();
}

fn clean(log: &Arc<PartitionLog>) {
    synced(log);
    let end = log.offsets().log_end;
    let bounds = CleanerBounds { high_watermark: end, last_stable_offset: end };
    let mut pass = log.begin_cleaning(&EAGER, bounds, 1 << 20, 0).unwrap().unwrap();
    while !pass.step(1 << 20, LIMITS, 0).unwrap().is_done {
        log.when_written().blocking_recv().unwrap().unwrap();
    }
}

fn bytes_of(directory: &Path, ending: &str) -> u64 {
    files_ending(directory, ending).iter().map(|path| path.metadata().unwrap().len()).sum()
}

#[test]
fn the_disk_holds_little_more_than_the_live_records_after_each_round_of_updates() {
    const LIVE: u64 = 100 * 10_000;
    let temp = tempfile::tempdir().unwrap();
    let disk = RealDisk(open_for_staging(temp.path()));
    let log = open_log(disk.0.clone(), 0);
    for _ in 0..3 {
        (0..200).for_each(|key| put(&log, &[key % 100; 3], 10_000));
        synced(&log);
        let journal = bytes_of(temp.path(), "journal");
        assert!(journal > 6 * LIVE);
        clean(&log);
        assert!(bytes_of(temp.path(), "journal") < journal + LIVE / 5, "survivors bypass the journal");
        disk.0.reclaim().unwrap();
        assert!((LIVE..LIVE * 5 / 4).contains(&stored(temp.path())), "{} bytes", stored(temp.path()));
        assert_eq!(read_all(&log).iter().map(|batch| batch.header().records_count).sum::<i32>(), 100);
    }
}

#[test]
fn the_space_of_small_batches_in_the_index_comes_back() {
    let temp = tempfile::tempdir().unwrap();
    let disk = RealDisk(open(temp.path()));
    let log = open_log(disk.0.clone(), 0);
    let index_bytes = || {
        disk.0.reclaim().unwrap();
        tables(&disk.0, log.class()).iter().map(|table| table.size).sum::<usize>()
    };
    (0..3000).for_each(|key| put(&log, &[key % 100], 300));
    assert!(index_bytes() > 1_000_000);
    clean(&log);
    assert!(index_bytes() < 60_000);
}

#[test]
fn a_damaged_index_block_of_a_cleaned_range_is_never_read_unchecked() {
    let temp = tempfile::tempdir().unwrap();
    let disk = RealDisk(open(temp.path()));
    let log = open_log(disk.0.clone(), 0);
    (0..200).for_each(|key| put(&log, &[key], 300));
    clean(&log);
    disk.0.reopen().unwrap();
    let log = open_log(disk.0.clone(), 0);
    let table = temp.path().join("log").join(tables(&disk.0, log.class())[0].name.trim_start_matches('/'));
    std::fs::File::options().write(true).open(table).unwrap().write_all_at(b"damage", 1000).unwrap();
    assert!(matches!(log.read(0, 200, EVERYTHING), Err(StorageError::Corrupt(_))));
    assert!(log.unreadable().is_some());
}

#[test]
fn small_staged_survivors_are_recovered_after_a_kill() {
    let temp = tempfile::tempdir().unwrap();
    let disk = RealDisk(open_for_staging(temp.path()));
    let log = open_log(disk.0.clone(), 0);
    (0..400).for_each(|key| put(&log, &[key % 200; 2], 100));
    clean(&log);
    assert!(bytes_of(temp.path(), "moved") > 200 * 100);
    let image = tempfile::tempdir().unwrap();
    copy(temp.path(), image.path());
    let killed = RealDisk(open_for_staging(image.path()));
    let recovered = open_log(killed.0.clone(), 0);
    assert!(!killed.0.log_lost() && read_all(&recovered) == read_all(&log));
    assert_eq!((recovered.compaction_state().clean_offset, recovered.size_bytes()), (800, log.size_bytes()));
}

#[test]
fn staged_batches_keep_their_segment_until_they_are_abandoned() {
    let temp = tempfile::tempdir().unwrap();
    let store = open_for_staging(temp.path());
    let staged = store.stage_batches(store.generation(), &[vec![1; 20_000].into()]).unwrap();
    store.reclaim().unwrap();
    assert_eq!(files_ending(temp.path(), "moved").len(), 1);
    drop(staged);
    store.reclaim().unwrap();
    assert_eq!(files_ending(temp.path(), "moved").len(), 0);
}

#[test]
fn staging_leaves_the_last_free_space_and_the_store_stays_online() {
    let temp = tempfile::tempdir().unwrap();
    let store = open_for_staging(temp.path());
    store.set_space_pressure(SpacePressure { is_short: true, refused_below: u64::MAX });
    let staged = store.stage_batches(store.generation(), &[vec![1; 20_000].into()]);
    assert!(matches!(staged, Err(StorageError::DiskFull(_))));
    assert_eq!(store.health(), StoreHealth::Online);
}

#[test]
fn a_compacted_log_agrees_with_its_history_while_space_is_reclaimed() {
    for seed in 0..2 {
        let temp = tempfile::tempdir().unwrap();
        let store = open_for_staging(temp.path());
        // A shortage relocates batches whatever their age.
        store.set_space_pressure(super::tests::SHORT);
        std::thread::scope(|scope| {
            let model = scope.spawn(|| compaction_model::run(&mut RealDisk(store.clone()), seed));
            while !model.is_finished() {
                // It fails while the model reopens the store.
                let _ = store.reclaim();
                std::thread::sleep(Duration::from_millis(20));
            }
            model.join().unwrap().unwrap();
        });
    }
}

#[test]
fn unchanged_batches_are_moved_only_if_many_around_them_change() {
    for (updates, moved_batches) in [(2, 0), (20, 60)] {
        let temp = tempfile::tempdir().unwrap();
        let disk = RealDisk(open_for_staging(temp.path()));
        let log = open_log(disk.0.clone(), 0);
        (0..60).chain(0..updates).for_each(|key| put(&log, &[key], 10_000));
        clean(&log);
        disk.0.reclaim().unwrap();
        assert_eq!(bytes_of(temp.path(), "moved") / 10_000, moved_batches);
        assert_eq!(bytes_of(temp.path(), "journal") < 200_000, moved_batches > 0);
        assert_eq!(read_all(&log).iter().map(|batch| batch.header().records_count).sum::<i32>(), 60);
    }
}

#[test]
fn a_busy_cleaner_fills_whole_segments_and_a_shortage_seals_them_at_once() {
    let temp = tempfile::tempdir().unwrap();
    let store = open_for_staging(temp.path());
    let mebibyte = Bytes::from(vec![1; MIB as usize]);
    let stage = |count| store.stage_batches(store.generation(), &vec![mebibyte.clone(); count]).unwrap();
    let full = (SEGMENT_BYTES / MIB) as usize;
    stage(full);
    let started = Instant::now();
    stage(1);
    store.reclaim().unwrap();
    assert_eq!(bytes_of(temp.path(), "moved"), MIB, "the full segment is garbage, and the other stays open");
    stage(full - 1);
    let _leased = stage(1);
    // The trash keeps no spare file for long, or on a nearly full disk.
    if started.elapsed() < AGE_MIN / 2 && space_of(temp.path()).unwrap().available > 5 << 30 {
        assert_eq!(bytes_of(temp.path(), "moved"), 2 * SEGMENT_BYTES, "the first file is reused");
    }
    store.set_space_pressure(super::tests::SHORT);
    store.reclaim().unwrap();
    assert_eq!(bytes_of(temp.path(), "moved"), MIB, "a reused file loses its old content");
}

#[test]
fn an_append_commits_wherever_background_work_yields() {
    let temp = tempfile::tempdir().unwrap();
    let store = open_for_staging(temp.path());
    let log = open_log(store.clone(), 0);
    (0..40).for_each(|key| put(&log, &[key % 20], 10_000));
    synced(&log);
    let yields = |work: &dyn Fn()| {
        let appended = log.clone();
        // Another thread appends, so that a lock of this one fails the test instead of hanging it.
        let append = move || {
            let (log, (sender, committed)) = (appended.clone(), std::sync::mpsc::channel());
            std::thread::spawn(move || {
                put(&log, &[99], 1000);
                synced(&log);
                sender.send(())
            });
            committed.recv_timeout(Duration::from_secs(30)).expect("the commit waits for background work");
        };
        at_each_yield(append, work)
    };
    let in_background = |work: &dyn Fn()| yields(&|| crate::in_background(false, work));
    assert!(in_background(&|| assert_eq!(log.scrub(0, 100_000).unwrap().damaged, 0)) > 0);
    assert!(in_background(&|| drop(log.export(0, 10, 100_000, None).unwrap())) > 0);
    assert!(in_background(&|| clean(&log)) > 0);
    assert!(in_background(&|| assert!(log.advance_log_start(25, Default::default()).is_ok())) > 0);
    assert!(yields(&|| store.reclaim().unwrap()) > 0);

    // Writes wait for this pass.
    log.advance_log_start(log.offsets().log_end, Default::default()).unwrap();
    store.set_space_pressure(super::tests::SHORT);
    assert_eq!(yields(&|| store.reclaim().unwrap()), 0);
    assert!(stored(temp.path()) < 20_000, "{} bytes", stored(temp.path()));
}
