//! Detection and repair of damaged batches, and operations that race with a repair.
//!
//! The log *notes* the damaged batches that a read or the *scrub*, a background read of all
//! batches, has found.

use super::super::LogStore;
use super::super::batch_header::testing::TestBatch;
use super::super::log_directory::{LogConfig, LogDirectory};
use super::super::memory_store::MemoryStore;
use super::super::tail_cache::TailCache;
use super::*;
use rookery_base::mutation::{Mutation, plant};
use rookery_raft::ids::{ClusterId, DirectoryId, TopicId};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const EVERYTHING: ReadLimit = ReadLimit { max_bytes: usize::MAX, at_least_one: true };
/// A byte position after the header.
const PAYLOAD: usize = 70;

struct Rig {
    store: Arc<MemoryStore>,
    log: Arc<PartitionLog>,
    /// The batches before any damage.
    batches: Vec<Bytes>,
}

fn append(log: &Arc<PartitionLog>, epoch: i32) {
    let options = LeaderAppend {
        leader_epoch: LeaderEpoch(epoch),
        timestamp_type: TimestampType::CreateTime,
        origin: AppendOrigin::Client,
        now_ms: 0,
    };
    log.append_as_leader(TestBatch { payload: vec![7; 100], ..TestBatch::default() }.build(), options).unwrap();
}

/// Four batches of one record on disk, offset 2 and 3 of epoch 2; the one at offset 1 is damaged.
fn rig() -> Rig {
    let store = MemoryStore::new(DirectoryId::random(), ClusterId::random(), Arc::new(|| Duration::ZERO));
    let config = LogConfig { tail_cache: Arc::new(TailCache::new(0)), ..LogConfig::default() };
    let directory = LogDirectory::open(store.clone(), config, 0).unwrap();
    let partition = TopicIdPartition { topic_id: TopicId::random(), partition: 0 };
    let log = directory.get_or_create(partition, LogClass::Hours1).unwrap();
    for epoch in [1, 1, 2, 2] {
        append(&log, epoch);
        store.commit();
    }
    let batches = log.read(0, i64::MAX, EVERYTHING).unwrap().batches;
    let rig = Rig { store, log, batches };
    rig.corrupt(1, PAYLOAD);
    rig
}

impl Rig {
    /// Flips a bit in byte `at` of the stored batch that ends at `last_offset`.
    fn corrupt(&self, last_offset: i64, at: usize) {
        self.store.corrupt_batch(LocalPartitionId(0), LogClass::Hours1, last_offset, at);
    }
    fn noted(&self) -> Vec<i64> {
        self.log.damaged().iter().map(|damage| damage.last_offset).collect()
    }
    fn scrub(&self) -> ScrubStep {
        let (mut total, mut at) = (ScrubStep::default(), Some(0));
        while let Some(from) = at {
            let step = self.log.scrub(from, 0).unwrap();
            total.batches += step.batches;
            total.bytes += step.bytes;
            total.damaged += step.damaged;
            at = step.next;
        }
        total
    }
    fn stored(&self) -> Vec<Bytes> {
        let stored = self.store.read_batches(LocalPartitionId(0), LogClass::Hours1, 0..i64::MAX, usize::MAX).unwrap();
        stored.into_iter().map(|stored| stored.batch).collect()
    }
}

#[test]
fn a_read_returns_the_batches_before_a_damaged_one() {
    let rig = rig();
    let read = rig.log.read(0, i64::MAX, EVERYTHING).unwrap();
    assert_eq!((read.batches, read.next_offset), (rig.batches[..1].to_vec(), 1));
    assert!(matches!(rig.log.read(1, i64::MAX, EVERYTHING), Err(StorageError::Corrupt(_))));
    assert_eq!(rig.log.read(2, i64::MAX, EVERYTHING).unwrap().batches, rig.batches[2..]);
    assert_eq!(rig.noted(), [1], "once");
    rig.log.note_no_intact_copy(1, true);
    assert!(matches!(rig.log.read(1, i64::MAX, EVERYTHING), Err(StorageError::NoIntactCopy(_))));
    assert_eq!(rig.log.read(0, i64::MAX, EVERYTHING).unwrap().batches.len(), 1);
}

#[test]
fn a_scrub_reads_everything_that_is_synced_and_notes_what_is_damaged() {
    let rig = rig();
    rig.corrupt(3, 13); // the epoch, which the CRC does not cover
    append(&rig.log, 2); // not synced
    let total = rig.scrub();
    assert_eq!((total.batches, total.damaged), (4, 2));
    assert_eq!(total.bytes, rig.batches.iter().map(|batch| batch.len() as u64).sum::<u64>());
    assert_eq!(rig.noted(), [1, 3]);
    rig.store.commit();
    assert_eq!(rig.scrub().batches, 5);
}

/// At startup, the scrub can check a log before it has a replica. Later scrubs do not report that
/// damage again.
#[test]
fn damage_found_before_a_listener_is_set_is_reported() {
    #[derive(Default)]
    struct DamageListener(AtomicBool);
    impl LogListener for DamageListener {
        fn synced(&self, _: LogOffsets) {}
        fn failed(&self, _: &StorageError) {}
        fn damaged(&self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let rig = rig();
    let is_reported = || {
        let listener = Arc::new(DamageListener::default());
        rig.log.set_listener(listener.clone());
        listener.0.load(Ordering::Relaxed)
    };
    assert!(!is_reported());
    assert_eq!(rig.scrub().damaged, 1);
    assert!(is_reported());
}

#[test]
fn a_repair_accepts_only_an_intact_copy_of_the_damaged_batch() {
    let rig = rig();
    assert_eq!(rig.log.repair(1, 4, &rig.batches[1]), Err(RepairError::NotDamaged), "no read has found the damage yet");
    rig.scrub();
    let other_epoch = {
        let mut bytes = rig.batches[1].to_vec();
        bytes[15] = 2;
        Bytes::from(bytes)
    };
    let bad_checksum = {
        let mut bytes = rig.batches[1].to_vec();
        bytes[PAYLOAD] ^= 1;
        Bytes::from(bytes)
    };
    let swallows_another = TestBatch { base_offset: 0, records: 2, leader_epoch: 1, ..TestBatch::default() }.build();
    let two = Bytes::from([&rig.batches[1][..], &rig.batches[1][..]].concat());
    for wrong in [&rig.batches[0], &rig.batches[2], &other_epoch, &bad_checksum, &swallows_another, &two] {
        let refused = rig.log.repair(1, 4, wrong);
        assert!(matches!(refused, Err(RepairError::WrongCopy(_))), "{refused:?}");
    }
    assert_eq!(rig.log.repair(1, 1, &rig.batches[1]), Err(RepairError::NotDamaged), "not committed");
    assert_eq!(rig.store.queued(), 0);

    rig.log.repair(1, 4, &rig.batches[1]).unwrap();
    assert_eq!(rig.log.repair(1, 4, &rig.batches[1]), Err(RepairError::NotDamaged), "a repair is already queued");
    assert!(rig.log.read(1, i64::MAX, EVERYTHING).is_err(), "the repair is not committed yet");
    rig.store.commit();
    assert_eq!(rig.stored(), rig.batches);
    assert_eq!((rig.noted(), rig.scrub().damaged), (vec![], 0));
    assert_eq!(rig.log.offsets(), LogOffsets { log_start: 0, log_end: 4, synced_end: 4 });
}

#[test]
fn noted_damage_is_forgotten_once_the_batch_reads_intact() {
    let rig = rig();
    rig.scrub();
    assert_eq!(rig.log.is_still_damaged(1), Ok(true));
    rig.corrupt(1, PAYLOAD); // flips the bit back
    assert_eq!(rig.log.is_still_damaged(1), Ok(false));
    assert_eq!(rig.noted(), [0; 0]);
}

#[test]
fn truncation_and_a_new_log_start_leave_nothing_to_repair() {
    let rig = rig();
    rig.scrub();
    // Without its offset delta, the log cannot tell where the damaged batch begins.
    [25, 26].into_iter().for_each(|at| rig.corrupt(1, at));
    rig.log.truncate_to(1, rig.log.end(), 0).unwrap_err();
    rig.log.advance_log_start(2, Default::default()).unwrap();
    assert_eq!(rig.noted(), [0; 0]);
    assert_eq!(rig.log.repair(1, 4, &rig.batches[1]), Err(RepairError::NotDamaged));
    rig.store.commit();
    assert_eq!(rig.stored(), rig.batches[2..]);

    let rig = self::rig();
    rig.scrub();
    // The repair is queued first, so the truncation removes its copy.
    rig.log.repair(1, 4, &rig.batches[1]).unwrap();
    rig.log.truncate_fully_and_start_at(0, rig.log.end()).unwrap();
    append(&rig.log, 5);
    rig.store.commit();
    assert_eq!((rig.stored().len(), rig.log.offsets().log_end), (1, 1));
    assert_eq!((rig.noted(), rig.scrub().damaged), (vec![], 0));
}

#[test]
fn a_deleted_log_and_one_of_an_earlier_open_are_not_repaired() {
    let rig = rig();
    rig.scrub();
    rig.store.crash(0);
    rig.store.reopen().unwrap();
    let refused = rig.log.repair(1, 4, &rig.batches[1]);
    assert!(matches!(refused, Err(RepairError::Storage(StorageError::StaleGeneration { .. }))), "{refused:?}");
    assert_eq!(rig.store.queued(), 0);

    let rig = self::rig();
    rig.scrub();
    rig.log.delete_from_store().unwrap();
    assert_eq!(rig.log.repair(1, 4, &rig.batches[1]), Err(RepairError::Storage(StorageError::Deleted)));
    rig.store.commit();
    assert_eq!(rig.stored(), Vec::<Bytes>::new());
}

#[test]
fn a_damaged_batch_above_the_stored_high_watermark_is_noted_at_open_and_can_be_truncated() {
    let rig = rig();
    rig.store.crash(0);
    rig.store.reopen().unwrap();
    let log = LogDirectory::open(rig.store.clone(), LogConfig::default(), 0).unwrap().logs().remove(0);
    assert_eq!((log.failure(), log.damaged().len()), (None, 1));
    assert_eq!(log.read(2, i64::MAX, EVERYTHING).unwrap().batches, rig.batches[2..]);
    assert_eq!(log.truncate_to(1, log.end(), 0), Ok(1));
    assert_eq!(log.damaged(), []);
}

#[test]
fn implausible_fields_of_a_header_that_cannot_be_verified_are_ignored() {
    // Bytes of the largest timestamp and of the producer epoch.
    for (at, is_timestamp_kept, is_producer_kept) in [(PAYLOAD + 1, true, true), (37, false, true), (52, true, false)] {
        let store = MemoryStore::new(DirectoryId::random(), ClusterId::random(), Arc::new(|| Duration::ZERO));
        let partition = TopicIdPartition { topic_id: TopicId::random(), partition: 0 };
        let open = || LogDirectory::open(store.clone(), LogConfig::default(), 9000).unwrap();
        let log = open().get_or_create(partition, LogClass::Hours1).unwrap();
        let batches = [0, 1].map(|n| {
            let producer = Some((7, 0, n));
            let payload = vec![7; 100];
            TestBatch {
                base_offset: n.into(),
                leader_epoch: 1,
                timestamp: 1000,
                producer,
                payload,
                ..TestBatch::default()
            }
            .build()
        });
        log.append_as_follower(batches.concat().into(), log.end(), 0).unwrap();
        store.commit();
        [PAYLOAD, at].into_iter().for_each(|at| store.corrupt(partition, 1, at));
        store.crash(0);
        store.reopen().unwrap();
        let log = open().get(&partition).unwrap();
        let producer = &log.producers().producers()[&7].clone();
        assert_eq!((producer.epoch, producer.batches.len()), (0, 1 + usize::from(is_producer_kept)), "byte {at}");
        assert_eq!(log.state.lock().chunk.max_timestamp(), if is_timestamp_kept { 1000 } else { 9000 }, "byte {at}");
    }
}

#[test]
fn a_flipped_bit_anywhere_in_a_batch_leaves_its_log_open_with_the_same_state() {
    let store = MemoryStore::new(DirectoryId::random(), ClusterId::random(), Arc::new(|| Duration::ZERO));
    let partition = TopicIdPartition { topic_id: TopicId::random(), partition: 0 };
    let open = || LogDirectory::open(store.clone(), LogConfig::default(), 0).unwrap();
    let log = open().get_or_create(partition, LogClass::Hours1).unwrap();
    let batches = [0, 1, 2].map(|n| {
        let producer = Some((7, 0, n * 2));
        let timestamp = [1000, 9000, 2000][n as usize];
        TestBatch {
            base_offset: i64::from(n) * 2,
            leader_epoch: 1,
            records: 2,
            timestamp,
            producer,
            ..TestBatch::default()
        }
        .build()
    });
    log.append_as_follower(batches.concat().into(), log.end(), 0).unwrap();
    log.checkpoint(6).unwrap();
    store.commit();
    let state_after_open = || {
        store.crash(0);
        store.reopen().unwrap();
        let log = open().get(&partition).unwrap();
        let state = log.state.lock();
        (state.failed.clone(), format!("{:?}", state.chunk))
    };
    let intact = state_after_open();
    assert_eq!(intact.0, None);
    // A second `corrupt` of the same byte restores it.
    for (at, last_offset) in (0..batches[0].len()).flat_map(|at| [1, 3, 5].map(|last_offset| (at, last_offset))) {
        store.corrupt(partition, last_offset, at);
        assert_eq!(state_after_open(), intact, "byte {at} of the batch that ends at {last_offset}");
        store.corrupt(partition, last_offset, at);
    }
    // Two bits of the header: its offsets do not fit its key.
    [25, 26].into_iter().for_each(|at| store.corrupt(partition, 3, at));
    assert!(matches!(state_after_open().0, Some(StorageError::Corrupt(_))));
}

/// Catches the mutation `RepairFromAnotherEpoch`.
#[test]
fn a_batch_of_another_epoch_is_noticed_where_it_is_taken_for_a_repair() {
    let is_repaired = |rig: &Rig| {
        rig.scrub();
        let foreign = TestBatch { base_offset: 1, leader_epoch: 2, ..TestBatch::default() }.build();
        rig.log.repair(1, 4, &foreign).is_ok()
    };
    assert!(!is_repaired(&rig()));
    let _planted = plant(Mutation::RepairFromAnotherEpoch);
    let rig = rig();
    assert!(is_repaired(&rig));
    rig.store.commit();
    assert_eq!(rig.scrub().damaged, 1, "the foreign batch is detected as damage");
}

#[test]
fn appends_commit_while_a_repair_waits_for_the_disk() {
    let rig = rig();
    rig.scrub();
    let (log, store) = (rig.log.clone(), rig.store.clone());
    rig.store.before_next_read(move || {
        assert!(!log.state.is_locked(), "a read under the lock of the state");
        assert!(log.removal.is_locked(), "a truncation could remove the batch");
        append(&log, 2);
        store.commit();
    });
    rig.log.repair(1, 4, &rig.batches[1]).unwrap();
    assert_eq!(rig.log.offsets().synced_end, 5);
    rig.store.commit();
    assert_eq!(rig.stored()[..4], rig.batches);
}

#[test]
fn a_repair_writes_nothing_if_the_log_fails_during_its_read() {
    let rig = rig();
    rig.scrub();
    let damaged = rig.stored();
    let log = rig.log.clone();
    rig.store.before_next_read(move || {
        assert!(!log.state.is_locked(), "a read under the lock of the state");
        log.mark_failed("no intact copy");
    });
    assert!(matches!(rig.log.repair(1, 4, &rig.batches[1]), Err(RepairError::Storage(_))));
    rig.store.commit();
    assert_eq!(rig.stored(), damaged);
}
