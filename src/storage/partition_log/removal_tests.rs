//! Truncations and log start advances during other work: what they read from the store, and what
//! concurrent readers see.

use super::super::batch_header::header_of;
use super::super::batch_header::testing::TestBatch;
use super::tests::{EVERYTHING, Rig, rig_of, rig_with};
use super::*;
use rookery_base::mutation::{Mutation, plant};
use std::sync::atomic::{AtomicUsize, Ordering};

const PRODUCER: i64 = 9;

/// Appends as a follower one batch of 1 KB, whose sequence and timestamp are its offset.
fn follow(log: &Arc<PartitionLog>) {
    let offset = log.offsets().log_end;
    let batch = TestBatch {
        base_offset: offset,
        leader_epoch: 1,
        timestamp: offset,
        producer: Some((PRODUCER, 0, offset as i32)),
        payload: vec![0; 939],
        ..TestBatch::default()
    };
    log.append_as_follower(batch.build(), log.end(), 0).unwrap();
}

/// A follower's log with `batches` on disk and none in memory. Below 4 MiB it has no producer
/// snapshot.
fn follower(batches: usize) -> Rig {
    let rig = rig_of(LogConfig::default());
    for _ in 0..batches {
        follow(&rig.log);
    }
    rig.store.commit();
    rig
}

/// Counts the store's reads, each of which must find the lock of the commit thread free.
fn count_unlocked_reads(rig: &Rig) -> Arc<AtomicUsize> {
    let reads = Arc::new(AtomicUsize::new(0));
    let counter = reads.clone();
    let log = Arc::downgrade(&rig.log);
    rig.store.before_each_read(move || {
        assert!(log.upgrade().is_none_or(|log| !log.state.is_locked()), "a read under the lock of the state");
        counter.fetch_add(1, Ordering::Relaxed);
    });
    reads
}

/// The next read of the store is overtaken by a deletion up to `offset`.
fn delete_before_next_read(rig: &Rig, offset: i64) {
    let (log, store) = (rig.log.clone(), rig.store.clone());
    rig.store.before_next_read(move || {
        log.advance_log_start(offset, Default::default()).unwrap();
        store.commit();
    });
}

fn last_sequence(log: &PartitionLog) -> Option<i32> {
    log.producers().producers().get(&PRODUCER)?.batches.back().map(|batch| batch.last_sequence)
}

#[test]
fn a_new_log_start_takes_a_few_reads_and_none_under_the_lock() {
    let rig = follower(3000);
    let reads = count_unlocked_reads(&rig);
    rig.log.advance_log_start(2990, Default::default()).unwrap();
    assert_eq!(reads.load(Ordering::Relaxed), 4, "one index entry, and 3 MB in three reads");
    rig.log.truncate_to(2990, rig.log.end(), 0).unwrap();
    assert_eq!(last_sequence(&rig.log), Some(2989), "the snapshot holds the deleted batches");
}

#[test]
fn a_log_start_that_was_read_ahead_needs_no_read_although_the_log_has_grown() {
    let [rig, reference] = [follower(200), follower(201)];
    let ahead = rig.log.read_for_log_start(190);
    follow(&rig.log);
    let reads = count_unlocked_reads(&rig);
    assert_eq!(rig.log.advance_log_start(190, ahead), reference.log.advance_log_start(190, Default::default()));
    assert_eq!(reads.load(Ordering::Relaxed), 0);
    rig.log.truncate_to(190, rig.log.end(), 0).unwrap();
    assert_eq!(last_sequence(&rig.log), Some(189));
}

#[test]
fn reads_for_a_log_start_are_repeated_after_a_truncation() {
    let is_size_kept = || {
        let rig = follower(200);
        let ahead = rig.log.read_for_log_start(190);
        rig.log.truncate_fully_and_start_at(189, rig.log.end()).unwrap();
        (0..2).for_each(|_| follow(&rig.log));
        rig.log.advance_log_start(190, ahead).unwrap();
        rig.log.size_bytes() <= 2000
    };
    assert!(is_size_kept());
    let _planted = plant(Mutation::UseStaleLogStartReads);
    assert!(!is_size_kept());
}

#[test]
fn a_new_log_start_reads_no_batch_of_a_log_without_producers() {
    let rig = rig_with(0);
    for _ in 0..100 {
        rig.timed(1, 1000);
        rig.store.commit();
    }
    rig.store.set_reads_left(Some(0));
    rig.log.advance_log_start(90, Default::default()).unwrap();
    assert_eq!(rig.log.offsets().log_start, 90);
}

#[test]
fn a_truncation_takes_a_few_reads_and_none_under_the_lock() {
    let rig = follower(3000);
    let reads = count_unlocked_reads(&rig);
    assert_eq!(rig.log.truncate_to(2990, rig.log.end(), 0), Ok(2990));
    // Without a snapshot it also walks back through the 45 entries of the time index.
    assert_eq!(reads.load(Ordering::Relaxed), 1 + 46 + 3);
    assert_eq!(last_sequence(&rig.log), Some(2989));
}

#[test]
fn appends_checkpoints_and_commits_go_on_while_a_new_log_start_reads() {
    let rig = follower(2000);
    let (log, store) = (Arc::downgrade(&rig.log), Arc::downgrade(&rig.store));
    rig.store.before_each_read(move || {
        let log = log.upgrade().unwrap();
        follow(&log);
        log.checkpoint(1000).unwrap();
        store.upgrade().unwrap().commit();
    });
    rig.log.advance_log_start(1990, Default::default()).unwrap();
    rig.store.before_each_read(|| ());
    assert_eq!(rig.log.offsets(), LogOffsets { log_start: 1990, log_end: 2003, synced_end: 2003 });
    rig.store.commit();
    let rig = rig.restarted(0);
    assert_eq!((rig.log.offsets().log_start, last_sequence(&rig.log)), (1990, Some(2002)));
    rig.log.truncate_to(1990, rig.log.end(), 0).unwrap();
    assert_eq!(last_sequence(&rig.log), Some(1989));
}

#[test]
fn a_truncation_is_refused_if_the_log_grows_while_it_reads() {
    let rig = follower(10);
    let log = rig.log.clone();
    rig.store.before_next_read(move || follow(&log));
    let refused = rig.log.truncate_to(5, rig.log.end(), 0);
    assert!(matches!(refused, Err(StorageError::EndMoved { .. })), "{refused:?}");
    assert_eq!((rig.log.offsets().log_end, last_sequence(&rig.log)), (11, Some(10)));
}

#[test]
fn a_removal_writes_nothing_to_a_log_that_is_deleted_while_it_reads() {
    type Removal = fn(&Arc<PartitionLog>) -> Option<StorageError>;
    let removals: [Removal; 2] =
        [|log| log.advance_log_start(5, Default::default()).err(), |log| log.truncate_to(5, log.end(), 0).err()];
    for remove in removals {
        // Without producers or closed chunks, the deletion meets the last read of a new log start.
        let rig = rig_with(1 << 20);
        for _ in 0..10 {
            rig.timed(1, 10);
        }
        let log = rig.log.clone();
        rig.store.before_next_read(move || log.delete_from_store().unwrap());
        assert_eq!(remove(&rig.log), Some(StorageError::Deleted));
        rig.store.commit();
        assert!(rig.store.partitions().unwrap().is_empty());
    }
}

#[test]
fn removals_and_retention_exclude_each_other_while_they_read() {
    let rig = follower(10);
    let log = Arc::downgrade(&rig.log);
    rig.store.before_each_read(move || assert!(log.upgrade().unwrap().removal.is_locked()));
    assert_eq!(rig.log.retention_candidate(102, 100, -1, 10), Ok(Some(2)));
    rig.log.advance_log_start(2, Default::default()).unwrap();
    assert_eq!(rig.log.truncate_to(5, rig.log.end(), 0), Ok(5));
}

#[test]
fn a_read_that_a_deletion_overtakes_is_out_of_range() {
    for log_start in [3, 10] {
        let rig = follower(10);
        delete_before_next_read(&rig, log_start);
        let read = rig.log.read(2, i64::MAX, EVERYTHING);
        assert_eq!(read, Err(StorageError::OffsetOutOfRange { offset: 2, log_start, log_end: 10 }));
    }
    let rig = follower(10);
    delete_before_next_read(&rig, 2);
    assert_eq!(rig.log.read(2, i64::MAX, EVERYTHING).unwrap().batches.len(), 8, "its own records are still there");
}

#[test]
fn a_read_that_is_overtaken_between_two_classes_ends_before_the_hole() {
    let rig = follower(3);
    rig.log.set_class(LogClass::Hours4).unwrap();
    for _ in 0..3 {
        follow(&rig.log);
    }
    rig.store.commit();
    let (log, store) = (rig.log.clone(), rig.store.clone());
    rig.store.before_next_read(move || {
        store.clone().before_next_read(move || {
            log.advance_log_start(4, Default::default()).unwrap();
            store.commit();
        });
    });
    let read = rig.log.read(0, i64::MAX, EVERYTHING).unwrap();
    assert_eq!((read.batches.len(), read.next_offset, rig.log.offsets().log_start), (3, 3, 4));
}

#[test]
fn a_search_by_time_that_a_deletion_overtakes_goes_on_at_the_new_log_start() {
    let rig = follower(10);
    delete_before_next_read(&rig, 5);
    let found = rig.log.find_batch_by_timestamp(2, 0..10).unwrap().unwrap();
    assert_eq!(header_of(&found).unwrap().base_offset, 5);
}
