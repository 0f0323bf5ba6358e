//! Tests how reclaim passes free the disk space of deleted records.
//!
//! A pass *relocates* live batches out of segments that also hold garbage, one *portion* of
//! segments at a time. A *walk* scans the whole RocksDB index. A *purge* rewrites a table without
//! its deleted keys. A *shortage* is a lack of disk space (`SHORT`).

use super::super::super::partition_log::PartitionLog;
use super::super::super::{Durability, LogStore, StoreHealth};
use super::super::RocksDbStore;
use super::super::keys::offset_key;
use super::super::tests::{
    EVERYTHING, append, copy, files_ending, logs, new_partition, open, recovered, stored, synced,
};
use super::selection::{File, Files};
use super::selection::{Portion, SMALL_FILES_MAX};
use super::tables::SMALL_TABLES_MAX;
use super::walk::{PAUSE, PAUSES_MAX, STRIDE};
use super::*;
use crate::LogClass;
use crate::disk_quota::DiskQuota;
use crate::journal::Location;
use crate::rocksdb::database::class_family;
use crate::rocksdb::errors::store_error;
use ::rocksdb::LiveFile;
use bytes::Bytes;
use rookery_base::clock;
use std::fs;
use std::os::unix::fs::FileExt;
use std::sync::atomic::AtomicBool;

const AMPLE: SpacePressure = SpacePressure { is_short: false, refused_below: 0 };
pub(super) const SHORT: SpacePressure = SpacePressure { is_short: true, ..AMPLE };

pub fn seal(store: &RocksDbStore) {
    store.commit_queue(store.generation()).unwrap().run(|writer| writer.seal_above(0)).unwrap();
}

pub(super) fn tables(store: &RocksDbStore, class: LogClass) -> Vec<LiveFile> {
    let mut tables = store.with_engine(|engine| engine.index.live_files()).unwrap();
    tables.retain(|table| table.column_family_name == class.column_family());
    tables
}

/// Two logs in one segment, of which the larger was deleted.
struct SharedSegment {
    store: Arc<RocksDbStore>,
    kept: Arc<PartitionLog>,
    written: Vec<Bytes>,
    temp: tempfile::TempDir,
}

impl SharedSegment {
    fn new() -> Self {
        let temp = tempfile::tempdir().unwrap();
        let store = open(temp.path());
        let (directory, gone) = (logs(&store), new_partition());
        let kept = directory.get_or_create(new_partition(), LogClass::Hours256).unwrap();
        append(&kept, 20, 100_000);
        append(&directory.get_or_create(gone, LogClass::Hours1).unwrap(), 200, 100_000);
        let written = kept.read(0, i64::MAX, EVERYTHING).unwrap().batches;
        directory.delete(&gone).unwrap();
        store.reclaim().unwrap();
        let shared = Self { store, kept, written, temp };
        assert!(shared.megabytes() >= 22 && !shared.store.wants_to_reclaim(), "a young file is left alone");
        shared
    }

    /// The segment that they shared.
    fn file(&self) -> fs::File {
        fs::File::options().write(true).open(files_ending(self.temp.path(), "journal").first().unwrap()).unwrap()
    }

    fn relocate(&self) {
        self.file().set_modified(clock::now() - AGE_MIN).unwrap();
        self.store.reclaim().unwrap();
        assert_eq!(self.megabytes(), 2);
    }

    fn megabytes(&self) -> u64 {
        stored(self.temp.path()) / 1_000_000
    }

    fn assert_all_is_kept(&self) {
        assert!(self.kept.read(0, 20, EVERYTHING).unwrap().batches == self.written);
    }
}

#[test]
fn a_deleted_log_frees_its_space_beside_a_live_one() {
    let shared = SharedSegment::new();
    shared.relocate();
    shared.assert_all_is_kept();
    let image = tempfile::tempdir().unwrap();
    shared.store.with_engine(|engine| engine.index.current()?.disable_file_deletions().map_err(store_error)).unwrap();
    copy(shared.temp.path(), image.path());
    assert_eq!(recovered(image.path(), shared.kept.topic_id_partition()), (false, 20));
    assert!(shared.store.wants_to_reclaim(), "there may be another portion");
    shared.store.reclaim().unwrap();
    assert!(!shared.store.wants_to_reclaim());
    shared.assert_all_is_kept();
}

#[test]
fn a_failed_pass_names_its_cause_until_one_succeeds() {
    let shared = SharedSegment::new();
    let segment = files_ending(shared.temp.path(), "journal").pop_first().unwrap();
    let (directory, hidden) = (segment.parent().unwrap(), shared.temp.path().join("hidden"));
    fs::rename(directory, &hidden).unwrap();
    shared.store.reclaim().unwrap();
    assert!(shared.store.reclaim_failure().unwrap().contains("No such file"));
    fs::rename(hidden, directory).unwrap();
    shared.relocate();
    assert_eq!(shared.store.reclaim_failure(), None);
}

#[test]
fn relocation_and_staging_use_only_what_a_quota_leaves() {
    let shared = SharedSegment::new();
    let store = &shared.store;
    let _quota = DiskQuota::leaving(shared.temp.path(), 16 * MIB);
    // Background work may still delete a few small files.
    with_pass(store, |pass| assert!(pass.free().unwrap() < 64 * MIB));
    store.set_space_pressure(SpacePressure { refused_below: 128 * MIB, ..SHORT });
    let staged = store.stage_batches(store.generation(), &[vec![1; 20_000].into()]);
    assert!(matches!(staged, Err(StorageError::DiskFull(_))));
    shared.relocate();
    shared.assert_all_is_kept();
}

#[test]
fn relocation_uses_the_quota_that_was_freed_since_the_last_scan() {
    let shared = SharedSegment::new();
    let removed = shared.temp.path().join("removed");
    fs::write(&removed, vec![1; 32 * MIB as usize]).unwrap();
    let quota = DiskQuota::leaving(shared.temp.path(), 0);
    quota.scan_slowly();
    fs::remove_file(removed).unwrap();
    shared.store.set_space_pressure(SHORT);
    shared.store.reclaim().unwrap();
    assert_eq!(shared.store.reclaim_failure(), None);
    assert_eq!(shared.megabytes(), 2);
    shared.assert_all_is_kept();
}

#[test]
fn expected_deletions_postpone_relocation_for_one_pass_unless_space_is_short() {
    for (pressure, is_postponed) in [(AMPLE, true), (SHORT, false)] {
        let shared = SharedSegment::new();
        shared.file().set_modified(clock::now() - AGE_MIN).unwrap();
        shared.store.set_space_pressure(pressure);
        shared.store.expect_deletions();
        shared.store.reclaim().unwrap();
        assert_eq!(shared.megabytes() >= 22, is_postponed);
        shared.store.reclaim().unwrap();
        assert_eq!(shared.megabytes(), 2);
        shared.assert_all_is_kept();
    }
}

#[test]
fn a_relocated_segment_stays_until_earlier_readers_finish() {
    let shared = SharedSegment::new();
    let is_removed = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let read = shared.store.with_engine(|engine| {
            let reader = engine.segments.reader();
            let before = location(engine, 0).unwrap();
            scope.spawn(|| {
                shared.relocate();
                is_removed.store(true, Ordering::Release);
            });
            while location(engine, 0) == Some(before) {
                std::thread::yield_now();
            }
            // Long enough for the removal to finish, if it wrongly ignored the reader.
            std::thread::sleep(Duration::from_millis(500));
            assert!(!is_removed.load(Ordering::Acquire));
            reader.read(&[before]).map_err(io_error)
        });
        assert!(read.unwrap()[0] == shared.written[0]);
    });
}

/// The location of a batch in the log that is kept.
fn location(engine: &Engine, offset: i64) -> Option<Location> {
    let db = engine.index.current().unwrap();
    let value = db.get_cf(&class_family(db, LogClass::Hours256), key(offset)).unwrap()?;
    Location::decode(&value)
}

fn key(offset: i64) -> [u8; 12] {
    offset_key(super::super::super::LocalPartitionId(0), offset)
}

#[test]
fn a_relocation_restores_no_batch_that_was_deleted_or_replaced_meanwhile() {
    let shared = SharedSegment::new();
    let kept = shared.kept.clone();
    let mut edit = Some(move || {
        kept.truncate_to(18, kept.end(), 0).unwrap();
        append(&kept, 1, 1000);
    });
    shared.file().set_modified(clock::now() - AGE_MIN).unwrap();
    let after_copying = move |step| edit.take_if(|_| step == Step::Copied).map_or((), |edit| edit());
    extent_model::with_hook(after_copying, || shared.store.reclaim().unwrap());
    let at = |offset| shared.store.with_engine(|engine| Ok(location(engine, offset))).unwrap();
    let found = [17, 18, 19].map(|offset| at(offset).map(|at| (at.segment.is_journal(), at.length / 1000)));
    assert_eq!(found, [Some((false, 100)), Some((true, 1)), None]);
}

#[test]
fn a_damaged_batch_is_relocated_as_it_is_and_repaired_afterwards() {
    let shared = SharedSegment::new();
    // Within the first batch of the first log.
    shared.file().write_all_at(b"rot", 50_000).unwrap();
    shared.relocate();
    assert_eq!((shared.store.health(), shared.store.damaged_tables()), (StoreHealth::Online, 0));
    assert!(matches!(shared.kept.read(0, 20, EVERYTHING), Err(StorageError::Corrupt(_))));
    shared.kept.repair(0, 20, &shared.written[0]).unwrap();
    append(&shared.kept, 1, 10);
    shared.assert_all_is_kept();
}

#[test]
fn a_misread_batch_does_not_replace_its_source() {
    let shared = SharedSegment::new();
    let intact = fs::read(files_ending(shared.temp.path(), "journal").first().unwrap()).unwrap()[50_000];
    let file = shared.file();
    file.write_all_at(&[!intact], 50_000).unwrap();
    file.set_modified(clock::now() - AGE_MIN).unwrap();
    let after_first_read = move |step| {
        if matches!(step, Step::FoundDamage | Step::Copied) {
            file.write_all_at(&[intact], 50_000).unwrap();
        }
    };
    extent_model::with_hook(after_first_read, || shared.store.reclaim().unwrap());
    shared.assert_all_is_kept();
    assert!(shared.store.reclaim_failure().unwrap().contains("two reads"));
}

#[test]
fn an_index_is_rewritten_once_a_fifth_of_it_is_deleted() {
    let temp = tempfile::tempdir().unwrap();
    let store = open(temp.path());
    let largest = || files_ending(temp.path(), "sst").into_iter().max_by_key(|path| path.metadata().unwrap().len());
    let log = logs(&store).get_or_create(new_partition(), LogClass::Hours1).unwrap();
    // Small batches are stored in RocksDB's tables.
    append(&log, 200, 100);
    store.reclaim().unwrap();
    assert_eq!(stored(temp.path()), 0, "and no longer in the journal");
    let table = largest().unwrap();
    for (start, stays) in [(10, true), (30, true), (50, false)] {
        log.advance_log_start(start, Default::default()).unwrap();
        synced(&log);
        store.reclaim().unwrap();
        let live = store.with_engine(|engine| engine.index.live_files()).unwrap();
        assert_eq!(live.iter().any(|file| table.ends_with(&file.name[1..])), stays);
    }
}

#[test]
fn segments_are_freed_while_a_compaction_of_the_index_runs() {
    let temp = tempfile::tempdir().unwrap();
    let store = open(temp.path());
    let directory = logs(&store);
    let [small, large] = [(); 2].map(|()| directory.get_or_create(new_partition(), LogClass::Hours1).unwrap());
    append(&small, 200, 100);
    append(&large, 10, 100_000);
    store.reclaim().unwrap();
    let before = table_names(&store);
    small.advance_log_start(100, Default::default()).unwrap();
    store.with_reclaimer(|reclaimer| reclaimer.history.lock().jobs.wait = Duration::ZERO);
    let hook = store.with_engine(|engine| Ok(engine.compaction_hook.clone())).unwrap();
    // The compaction cannot begin without this lock.
    let held = hook.lock();
    store.reclaim().unwrap();
    directory.delete(&large.topic_id_partition()).unwrap();
    store.reclaim().unwrap();
    assert!(stored(temp.path()) < 100_000 && table_names(&store).is_superset(&before));

    drop(held);
    while !store.wants_to_reclaim() {
        std::thread::yield_now();
    }
    assert!(table_names(&store).is_disjoint(&before));
    assert_eq!(small.read(100, 200, EVERYTHING).unwrap().batches.len(), 100);
}

/// A separate reclaimer, for tests that run single steps of a pass.
fn reclaimer(store: &RocksDbStore) -> Reclaimer {
    let queue = store.commit_queue(store.generation()).unwrap();
    let engine = store
        .with_engine(|engine| {
            Ok(Engine {
                small_written: AtomicU64::new(0),
                bulk_micros: AtomicU64::new(0),
                has_extents: engine.has_extents().into(),
                index: engine.index.clone(),
                segments: engine.segments.clone(),
                pace: engine.pace.clone(),
                budget: engine.budget.clone(),
                compaction_hook: engine.compaction_hook.clone(),
                changes_written: 0.into(),
            })
        })
        .unwrap();
    Reclaimer::new(Arc::new(engine), queue)
}

pub(super) fn with_pass<T>(store: &RocksDbStore, step: impl FnOnce(&mut Pass<'_>) -> T) -> T {
    let reclaimer = reclaimer(store);
    step(&mut Pass::new(
        &reclaimer,
        &mut History::default(),
        &(store, &**reclaimer.engine.index.current().unwrap()),
        SHORT,
    ))
}

#[test]
fn a_walk_pauses_up_to_a_limit() {
    let temp = tempfile::tempdir().unwrap();
    let store = open(temp.path());
    let db = store.with_engine(|engine| Ok(engine.index.current()?.clone())).unwrap();
    let family = class_family(&db, LogClass::Hours1);
    (0..3 * STRIDE as i64).for_each(|offset| db.put_cf(&family, key(offset), b"small").unwrap());
    let taken_after = |taken| {
        with_pass(&store, |pass| {
            pass.pauses.taken = taken;
            pass.count(SegmentId::FIRST_JOURNAL).unwrap();
            pass.pauses.taken
        })
    };
    assert!(taken_after(Duration::ZERO) >= 3 * PAUSE);
    assert_eq!(taken_after(PAUSES_MAX), PAUSES_MAX, "a large index does not hold space for longer");
}

#[test]
fn a_shortage_frees_little_and_young_garbage_but_copies_no_hard_linked_segment() {
    let temp = tempfile::tempdir().unwrap();
    let store = open(temp.path());
    let directory = logs(&store);
    let [kept, gone] = [(); 2].map(|()| directory.get_or_create(new_partition(), LogClass::Hours256).unwrap());
    append(&kept, 40, 100_000);
    append(&gone, 2, 100_000);
    let written = kept.read(0, 40, EVERYTHING).unwrap().batches;
    directory.delete(&gone.topic_id_partition()).unwrap();
    store.reclaim().unwrap();
    let before = stored(temp.path());
    assert!(before > 4_200_000 && !store.wants_to_reclaim());

    let backup = temp.path().join("backup");
    fs::hard_link(files_ending(temp.path(), "journal").first().unwrap(), &backup).unwrap();
    store.set_space_pressure(SHORT);
    assert!(store.wants_to_reclaim());
    store.reclaim().unwrap();
    assert!(files_ending(temp.path(), "moved").is_empty() && !store.wants_to_reclaim());

    fs::remove_file(backup).unwrap();
    store.reclaim().unwrap();
    assert!(stored(temp.path()) < before - 190_000);
    store.reclaim().unwrap();
    assert!(!store.wants_to_reclaim(), "nothing is left to copy");
    assert!(kept.read(0, 40, EVERYTHING).unwrap().batches == written);
}

#[test]
fn a_segment_larger_than_the_budget_is_relocated_in_parts_that_each_free_what_they_take() {
    let shared = SharedSegment::new();
    let segment = files_ending(shared.temp.path(), "journal").pop_first().unwrap();
    let relocate = |budget| {
        let portion = Portion { segments: [SegmentId::FIRST_JOURNAL].into(), budget, is_urgent: false };
        with_pass(&shared.store, |pass| pass.relocate(portion)).unwrap()
    };
    with_pass(&shared.store, |pass| {
        let portion = Portion { segments: [SegmentId::FIRST_JOURNAL].into(), budget: 99_000, is_urgent: false };
        assert!(!pass.relocate(portion).unwrap(), "not one batch fits");
        assert!(pass.history.retry_at.contains_key(&SegmentId::FIRST_JOURNAL), "other segments get their turn");
    });
    for batches_left in [13, 6] {
        assert!(relocate(750_000));
        assert_eq!((segment.metadata().unwrap().len() / 100_000, shared.megabytes()), (batches_left, 2));
        shared.assert_all_is_kept();
    }
    let image = tempfile::tempdir().unwrap();
    shared.store.with_engine(|engine| engine.index.current()?.disable_file_deletions().map_err(store_error)).unwrap();
    copy(shared.temp.path(), image.path());
    assert_eq!(recovered(image.path(), shared.kept.topic_id_partition()), (false, 20));
    assert!(relocate(750_000) && !segment.exists());
    shared.assert_all_is_kept();
}

#[test]
fn a_shortage_purges_a_table_of_which_less_than_a_tenth_is_deleted() {
    let temp = tempfile::tempdir().unwrap();
    let store = open(temp.path());
    let log = small_batches(&store);
    let bytes = || tables(&store, LogClass::Hours1).iter().map(|table| table.size).sum::<usize>();
    let (before, written) = (bytes(), log.read(500, 6000, EVERYTHING).unwrap().batches);
    log.advance_log_start(500, Default::default()).unwrap();
    log.when_written().blocking_recv().unwrap().unwrap();
    // A crash could undo a deletion that is not flushed.
    let is_deleted =
        |offset| with_pass(&store, |pass| pass.is_deleted(LogClass::Hours1.column_family()).unwrap()(&key(offset)));
    assert!(!is_deleted(499));
    store.reclaim().unwrap();
    assert!(is_deleted(499) && !is_deleted(500) && bytes() >= before);

    store.set_space_pressure(SHORT);
    store.reclaim().unwrap();
    assert!(bytes() < before - 500 * 400, "{} of {before}", bytes());
    assert!(log.read(500, 6000, EVERYTHING).unwrap().batches == written);
}

#[test]
fn a_purge_frees_what_was_deleted_after_the_checkpoint_of_its_pass() {
    let temp = tempfile::tempdir().unwrap();
    let store = open(temp.path());
    let log = small_batches(&store);
    let bytes = || tables(&store, LogClass::Hours1).iter().map(|table| table.size).sum::<usize>();
    let before = bytes();
    with_pass(&store, |pass| {
        let family = LogClass::Hours1.column_family();
        let live = pass.count_keys(family).unwrap();
        log.advance_log_start(500, Default::default()).unwrap();
        log.when_written().blocking_recv().unwrap().unwrap();
        pass.compact(family, live).unwrap();
    });
    assert!(bytes() < before - 500 * 400, "{} of {before}", bytes());
}

#[test]
fn a_relocation_does_not_reuse_the_name_of_a_missing_segment() {
    let shared = SharedSegment::new();
    shared.relocate();
    let missing = files_ending(shared.temp.path(), "moved").pop_first().unwrap();
    let backup = shared.temp.path().join("backup");
    fs::rename(&missing, &backup).unwrap();
    append(&shared.kept, 10, 100_000);
    shared.kept.truncate_to(22, shared.kept.end(), 0).unwrap();
    synced(&shared.kept);
    let later = shared.kept.read(20, 22, EVERYTHING).unwrap().batches;
    shared.store.set_space_pressure(SHORT);
    shared.store.reclaim().unwrap();
    assert!(files_ending(shared.temp.path(), "moved").len() == 1 && !missing.exists());

    fs::rename(&backup, &missing).unwrap();
    shared.assert_all_is_kept();
    assert!(shared.kept.read(20, 22, EVERYTHING).unwrap().batches == later);
}

#[test]
fn tables_of_tombstones_and_of_live_keys_do_not_accumulate() {
    let temp = tempfile::tempdir().unwrap();
    let store = open(temp.path());
    let directory = logs(&store);
    let count = |class| {
        store
            .with_engine(|engine| engine.index.current()?.wait_for_compact(&Default::default()).map_err(store_error))
            .unwrap();
        tables(&store, class).len()
    };
    let emptied = directory.get_or_create(new_partition(), LogClass::Hours1).unwrap();
    let growing = directory.get_or_create(new_partition(), LogClass::Infinite).unwrap();
    for round in 1..=4 * SMALL_TABLES_MAX {
        append(&emptied, 1, 1000);
        emptied.advance_log_start(round as i64, Default::default()).unwrap();
        store.reclaim().unwrap();
        assert!(count(LogClass::Hours1) <= 2 * SMALL_TABLES_MAX);
    }
    for _ in 0..4 * SMALL_TABLES_MAX {
        append(&growing, 1, 1000);
        store.with_engine(Engine::checkpoint).unwrap();
        store.merge_tables().unwrap();
        assert!(count(LogClass::Infinite) <= 2 * SMALL_TABLES_MAX);
    }
    assert_eq!(growing.read(0, i64::MAX, EVERYTHING).unwrap().batches.len(), 4 * SMALL_TABLES_MAX);
}

#[test]
fn small_files_of_relocated_batches_do_not_accumulate() {
    let temp = tempfile::tempdir().unwrap();
    let store = open(temp.path());
    let directory = logs(&store);
    let fast = directory.get_or_create(new_partition(), LogClass::Hours1).unwrap();
    let slow = [LogClass::Hours256, LogClass::Longer, LogClass::Infinite]
        .map(|class| directory.get_or_create(new_partition(), class).unwrap());
    for round in 1..=12 {
        slow.iter().for_each(|log| append(log, 1, 1000));
        append(&fast, 1, 200_000);
        fast.advance_log_start(round, Default::default()).unwrap();
        for pressure in [SHORT, AMPLE] {
            store.set_space_pressure(pressure);
            store.reclaim().unwrap();
        }
        assert!((1..SMALL_FILES_MAX).contains(&files_ending(temp.path(), "moved").len()));
    }
    assert!(slow.iter().all(|log| log.read(0, 12, EVERYTHING).unwrap().batches.len() == 12));
}

/// Each kind is a number of files, their live and garbage MiB, and whether they are old.
fn files(kinds: &[(usize, u64, u64, bool)], index: u64) -> Files {
    let mut ids = std::iter::successors(Some(SegmentId::FIRST_JOURNAL), |id| Some(id.next()));
    let each = kinds.iter().flat_map(|kind| std::iter::repeat_n(*kind, kind.0));
    let sealed: Vec<File> = each
        .map(|(_, live, garbage, is_old)| {
            let age = if is_old { AGE_MIN } else { Duration::ZERO };
            File { id: ids.next().unwrap(), bytes: (live + garbage) * MIB, live: live * MIB, age, is_linked: false }
        })
        .collect();
    Files { live: index * MIB + sealed.iter().map(|file| file.live).sum::<u64>(), sealed, index: index * MIB }
}

#[test]
fn garbage_is_excessive_above_a_quarter_of_the_live_bytes() {
    let has_too_much = |kinds: &[_], index| files(kinds, index).has_too_much(AGE_MIN);
    assert!(has_too_much(&[(100, 24, 8, true)], 0) && !has_too_much(&[(100, 24, 6, true)], 0));
    assert!(!has_too_much(&[(50, 24, 8, true), (50, 24, 8, false)], 0), "young garbage does not count");
    assert!(!has_too_much(&[(100, 24, 8, true)], 1000), "small batches live in tables");
    assert!(!has_too_much(&[(10, 1, 1, true)], 0), "too little to be worth it");
}

#[test]
fn a_portion_is_of_the_emptiest_old_files_and_fits_the_disk() {
    let chosen = |kinds: &[_], index, budget: u64| {
        files(kinds, index).choose(4 * budget * MIB, AMPLE, &mut BTreeSet::new()).unwrap().segments.len()
    };
    assert_eq!(chosen(&[(100, 24, 8, true)], 0, 9000), 11);
    assert_eq!(chosen(&[(100, 24, 8, true)], 480, 9000), 20, "as much as the index");
    assert_eq!(chosen(&[(3, 1, 31, true), (9, 1, 31, false), (2, 30, 2, true)], 0, 9000), 3, "none young or full");
    assert_eq!(chosen(&[(100, 24, 8, true), (30, 1, 31, true)], 0, 30), 30, "the emptiest first");
    assert_eq!(chosen(&[(9, 12, 52, true), (9, 2, 6, true)], 0, 10), 5, "small ones, where the emptiest do not fit");
    assert_eq!([50, 20].map(|room| chosen(&[(100, 24, 8, true)], 0, room)), [2, 1], "a part of one, where none fits");
}

#[test]
fn the_garbage_of_a_shortage_is_collected_after_it_without_causing_another() {
    let mut backlog = BTreeSet::new();
    let mut chosen = |kinds: &[_], pressure| {
        let portion = files(kinds, 0).choose(1000 * MIB, pressure, &mut backlog);
        portion.map(|portion| (portion.segments.len(), portion.budget / MIB))
    };
    let (two, three) = ([(2, 60, 4, false)], [(3, 60, 4, false)]);
    assert_eq!(chosen(&two, AMPLE), None);
    assert_eq!(chosen(&two, SHORT), Some((2, 250)));
    assert_eq!(chosen(&three, AMPLE), Some((2, 250)), "not the garbage that came later");
    assert_eq!(chosen(&three, SpacePressure { refused_below: 930 * MIB, ..AMPLE }), Some((1, 70)));
    assert_eq!(chosen(&three, SpacePressure { refused_below: 1000 * MIB, ..AMPLE }), None);
    assert_eq!(chosen(&[(2, 60, 0, true)], SHORT), None, "nothing to gain");

    let costly = [(2, 60, 1, false)];
    assert_eq!(chosen(&costly, SHORT), Some((2, 250)));
    assert_eq!(chosen(&costly, SpacePressure { refused_below: 600 * MIB, ..AMPLE }), Some((2, 250)));
    assert_eq!(chosen(&costly, SpacePressure { refused_below: 500 * MIB, ..AMPLE }), None, "far from the watermark");
}

#[test]
fn a_shortage_exceeds_the_cost_limit_only_if_that_can_end_it() {
    // Writes resume at 1000 MiB.
    let pressure = SpacePressure { refused_below: 800 * MIB, ..SHORT };
    let chosen = |kinds: &[_], free: u64| {
        files(kinds, 0).choose(free * MIB, pressure, &mut BTreeSet::new()).map(|portion| portion.segments.len())
    };
    assert_eq!([989, 990, 999, 1000].map(|free| chosen(&[(10, 100, 1, true)], free)), [None, Some(2), Some(2), None]);
    assert_eq!([700, 995].map(|free| chosen(&[(10, 100, 1, true), (1, 60, 1, true)], free)), [Some(1); 2]);
}

/// A log of 6000 small batches in one table.
fn small_batches(store: &Arc<RocksDbStore>) -> Arc<PartitionLog> {
    let log = logs(store).get_or_create(new_partition(), LogClass::Hours1).unwrap();
    log.set_durability(Durability::Os).unwrap();
    append(&log, 6000, 400);
    store.reclaim().unwrap();
    log
}

fn table_names(store: &RocksDbStore) -> BTreeSet<String> {
    tables(store, LogClass::Hours1).into_iter().map(|table| table.name).collect()
}

#[test]
fn a_shortage_rewrites_no_hard_linked_table() {
    // Enough for a purge, and for a compaction of the column family.
    for start in [500, 3000] {
        let temp = tempfile::tempdir().unwrap();
        let store = open(temp.path());
        let log = small_batches(&store);
        let (table, backup) = (table_names(&store).pop_first().unwrap(), temp.path().join("backup"));
        fs::hard_link(temp.path().join("log").join(&table[1..]), &backup).unwrap();
        store.set_space_pressure(SHORT);
        log.advance_log_start(start, Default::default()).unwrap();
        store.reclaim().unwrap();
        assert!(table_names(&store).contains(&table));
        with_pass(&store, |pass| {
            pass.run().unwrap();
            assert!(pass.linked_table_bytes > start as u64 * 400);
        });
        fs::remove_file(backup).unwrap();
        store.reclaim().unwrap();
        assert!(!table_names(&store).contains(&table));
    }
}

#[test]
fn a_shortage_merges_no_hard_linked_table() {
    let temp = tempfile::tempdir().unwrap();
    let store = open(temp.path());
    let log = logs(&store).get_or_create(new_partition(), LogClass::Hours1).unwrap();
    for _ in 0..2 * SMALL_TABLES_MAX {
        append(&log, 1, 100);
        store.with_engine(Engine::checkpoint).unwrap();
    }
    store
        .with_engine(|engine| engine.index.current()?.wait_for_compact(&Default::default()).map_err(store_error))
        .unwrap();
    let linked = table_names(&store);
    for name in &linked {
        fs::hard_link(temp.path().join("log").join(&name[1..]), temp.path().join(&name[1..])).unwrap();
    }
    for pressure in [SHORT, AMPLE] {
        store.set_space_pressure(pressure);
        store.merge_tables().unwrap();
        assert_eq!(table_names(&store) == linked, pressure.is_short);
    }
}

#[test]
fn a_purge_that_drops_nothing_is_repeated_only_after_another_deletion() {
    let temp = tempfile::tempdir().unwrap();
    let store = open(temp.path());
    let log = small_batches(&store);
    log.truncate_to(5500, log.end(), 0).unwrap();
    append(&log, 500, 400);
    store.set_space_pressure(SHORT);
    store.reclaim().unwrap();
    let purged = table_names(&store);
    for _ in 0..2 {
        store.reclaim().unwrap();
        assert_eq!(table_names(&store), purged);
    }
    log.advance_log_start(10, Default::default()).unwrap();
    store.reclaim().unwrap();
    assert!(!table_names(&store).is_superset(&purged));
    assert_eq!(log.read(10, 6000, EVERYTHING).unwrap().batches.len(), 5990);
}

#[test]
fn less_garbage_is_tolerated_as_free_space_falls() {
    let pressure = SpacePressure { refused_below: 1000 * MIB, ..AMPLE };
    let urgency = |kind, free: u64| {
        let portion = files(&[kind], 0).choose(free * MIB, pressure, &mut BTreeSet::new())?;
        assert!(portion.budget <= pressure.usable(free * MIB) / 2, "the copies must not cause a shortage");
        Some(portion.is_urgent)
    };
    let free = [7400, 7399, 2599, 1100];
    assert_eq!(free.map(|free| urgency((100, 56, 8, true), free)), [None, Some(false), Some(true), Some(true)]);
    assert_eq!(free.map(|free| urgency((100, 56, 8, false), free)), [None, None, Some(true), Some(true)], "young");
    assert_eq!(free.map(|free| urgency((400, 62, 2, true), free)), [None, None, None, Some(true)], "expensive");
}

#[test]
fn falling_free_space_frees_garbage_before_a_shortage() {
    let shared = SharedSegment::new();
    let _quota = DiskQuota::leaving(shared.temp.path(), 120 * MIB);
    shared.store.set_space_pressure(SpacePressure { refused_below: 100 * MIB, ..AMPLE });
    shared.store.set_available_bytes(120 * MIB);
    assert!(shared.store.wants_to_reclaim());
    shared.store.expect_deletions();
    shared.store.reclaim().unwrap();
    assert_eq!(shared.megabytes(), 2);
    shared.assert_all_is_kept();
}

#[test]
fn a_large_index_is_walked_only_after_large_deletions() {
    let temp = tempfile::tempdir().unwrap();
    let store = open(temp.path());
    let directory = logs(&store);
    let [small, trimmed, deleted] = [1, 20, 20].map(|batches| {
        let log = directory.get_or_create(new_partition(), LogClass::Hours1).unwrap();
        append(&log, batches, 100_000);
        seal(&store);
        log
    });
    let db = store.with_engine(|engine| Ok(engine.index.current()?.clone())).unwrap();
    db.put_cf(&class_family(&db, LogClass::Infinite), key(0), vec![0; schedule::SMALL_INDEX as usize]).unwrap();
    let batches_left = || {
        store.reclaim().unwrap();
        stored(temp.path()) / 100_000
    };
    let before = batches_left();
    small.advance_log_start(1, Default::default()).unwrap();
    assert!(batches_left() >= before);
    directory.delete(&deleted.topic_id_partition()).unwrap();
    assert!(batches_left() <= before - 21);
    trimmed.advance_log_start(20, Default::default()).unwrap();
    assert_eq!(batches_left(), 0);
}
