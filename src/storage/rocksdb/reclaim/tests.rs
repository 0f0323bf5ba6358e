use super::super::super::partition_log::PartitionLog;
use super::super::super::{LogStore, StoreHealth};
use super::super::RocksDbStore;
use super::super::keys::offset_key;
use super::super::tests::{
    EVERYTHING, append, copy, files_ending, logs, new_partition, open, recovered, stored, synced,
};
use super::super::write_batch::class_family;
use super::*;
use bytes::Bytes;
use std::fs;
use std::os::unix::fs::FileExt;
use std::sync::atomic::AtomicBool;
use std::time::SystemTime;

/// Two logs in one segment, of which the larger was deleted.
struct Shared {
    store: Arc<RocksDbStore>,
    kept: Arc<PartitionLog>,
    written: Vec<Bytes>,
    temp: tempfile::TempDir,
}

impl Shared {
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
        self.file().set_modified(SystemTime::now() - AGE_MIN).unwrap();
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
fn a_deleted_log_kept_its_space_as_long_as_another_lived_beside_it() {
    let shared = Shared::new();
    shared.relocate();
    shared.assert_all_is_kept();
    let image = tempfile::tempdir().unwrap();
    shared.store.with_engine(|engine| engine.db.disable_file_deletions().map_err(store_error)).unwrap();
    copy(shared.temp.path(), image.path());
    assert_eq!(recovered(image.path(), shared.kept.topic_id_partition()), (false, 20));
    assert!(shared.store.wants_to_reclaim(), "there may be another portion");
    shared.store.reclaim().unwrap();
    assert!(!shared.store.wants_to_reclaim());
    shared.assert_all_is_kept();
}

#[test]
fn a_segment_stays_for_a_reader_who_has_asked_the_index_before() {
    let shared = Shared::new();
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
            // Time for a removal that does not wait.
            std::thread::sleep(Duration::from_millis(500));
            assert!(!is_removed.load(Ordering::Acquire));
            reader.read(&[before]).map_err(io_error)
        });
        assert!(read.unwrap()[0] == shared.written[0]);
    });
}

/// Of a batch of the log that is kept.
fn location(engine: &Engine, offset: i64) -> Option<Location> {
    let value = engine.db.get_cf(&class_family(&engine.db, LogClass::Hours256), key(offset)).unwrap()?;
    Location::decode(&value)
}

fn key(offset: i64) -> [u8; 12] {
    offset_key(super::super::super::LocalPartitionId(0), offset)
}

#[test]
fn a_copy_brings_back_no_batch_that_was_deleted_or_written_anew_meanwhile() {
    let shared = Shared::new();
    let at = |offset| shared.store.with_engine(|engine| Ok(location(engine, offset))).unwrap();
    let to = at(5).unwrap();
    let moves = [17, 18, 19].map(|offset| Move { key: key(offset)[..].into(), from: at(offset).unwrap(), to });
    shared.kept.truncate_to(18, shared.kept.end(), 0).unwrap();
    append(&shared.kept, 1, 1000);
    let anew = at(18);
    let queue = shared.store.commit_queue(shared.store.generation()).unwrap();
    queue.run(move |writer| writer.relocate(LogClass::Hours256, &moves)).unwrap().unwrap();
    assert_eq!([17, 18, 19].map(at), [Some(to), anew, None]);
}

#[test]
fn a_damaged_batch_is_relocated_as_it_is_and_mended_afterwards() {
    let shared = Shared::new();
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
fn an_index_is_written_anew_once_a_tenth_of_it_is_dead() {
    let temp = tempfile::tempdir().unwrap();
    let store = open(temp.path());
    let largest = || files_ending(temp.path(), "sst").into_iter().max_by_key(|path| path.metadata().unwrap().len());
    let log = logs(&store).get_or_create(new_partition(), LogClass::Hours1).unwrap();
    // Small batches lie in tables.
    append(&log, 200, 100);
    store.reclaim().unwrap();
    assert_eq!(stored(temp.path()), 0, "and no longer in the journal");
    let table = largest().unwrap();
    for (start, stays) in [(10, true), (50, false)] {
        log.advance_log_start(start).unwrap();
        synced(&log);
        store.reclaim().unwrap();
        let live = store.with_engine(|engine| engine.db.live_files().map_err(store_error)).unwrap();
        assert_eq!(live.iter().any(|file| table.ends_with(&file.name[1..])), stays);
    }
}

#[test]
fn a_walk_kept_its_processor_from_the_first_key_to_the_last() {
    let temp = tempfile::tempdir().unwrap();
    let store = open(temp.path());
    let queue = store.commit_queue(store.generation()).unwrap();
    let engine = store
        .with_engine(|engine| {
            Ok(Engine {
                db: engine.db.clone(),
                segments: engine.segments.clone(),
                pace: engine.pace.clone(),
                changes_written: 0.into(),
            })
        })
        .unwrap();
    let (db, reclaimer) = (engine.db.clone(), Reclaimer::new(Arc::new(engine), queue));
    let family = class_family(&db, LogClass::Hours1);
    (0..3 * STRIDE as i64).for_each(|offset| db.put_cf(&family, key(offset), b"small").unwrap());
    let taken_after = |taken| {
        let mut pauses = Pauses { taken };
        reclaimer.count(SegmentId::FIRST_JOURNAL, &(&*store, &*db), &mut pauses).unwrap();
        pauses.taken
    };
    assert!(taken_after(Duration::ZERO) >= 3 * PAUSE);
    assert_eq!(taken_after(PAUSES_MAX), PAUSES_MAX, "a large index does not hold space for longer");
}

/// So many of each: live and garbage in MiB, and whether they are old.
fn files(kinds: &[(usize, u64, u64, bool)], index: u64) -> Files {
    let mut ids = std::iter::successors(Some(SegmentId::FIRST_JOURNAL), |id| Some(id.next()));
    let each = kinds.iter().flat_map(|kind| std::iter::repeat_n(*kind, kind.0));
    let sealed: Vec<File> = each
        .map(|(_, live, garbage, is_old)| {
            let age = if is_old { AGE_MIN } else { Duration::ZERO };
            File { id: ids.next().unwrap(), bytes: (live + garbage) * MIB, live: live * MIB, age }
        })
        .collect();
    Files { live: index * MIB + sealed.iter().map(|file| file.live).sum::<u64>(), sealed, index: index * MIB }
}

#[test]
fn garbage_is_too_much_above_a_quarter_of_all_that_lives() {
    let has_too_much = |kinds: &[_], index| files(kinds, index).has_too_much(AGE_MIN);
    assert!(has_too_much(&[(100, 24, 8, true)], 0) && !has_too_much(&[(100, 24, 6, true)], 0));
    assert!(!has_too_much(&[(50, 24, 8, true), (50, 24, 8, false)], 0), "young garbage does not count");
    assert!(!has_too_much(&[(100, 24, 8, true)], 1000), "small batches live in tables");
    assert!(!has_too_much(&[(10, 1, 1, true)], 0), "too little to be worth it");
    assert_eq!([6, 12].map(|garbage| files(&[(100, 24, garbage, true)], 0).rate() / RATE_MIN), [1.0, 4.0]);
}

#[test]
fn a_portion_is_of_the_emptiest_old_files_and_fits_the_disk() {
    let chosen = |kinds: &[_], index, room| files(kinds, index).portion(room * MIB).len();
    assert_eq!(chosen(&[(100, 24, 8, true)], 0, 9000), 11);
    assert_eq!(chosen(&[(100, 24, 8, true)], 480, 9000), 20, "as much as the index");
    assert_eq!(chosen(&[(3, 1, 31, true), (9, 1, 31, false), (2, 30, 2, true)], 0, 9000), 3, "none young or full");
    assert_eq!(chosen(&[(100, 24, 8, true), (30, 1, 31, true)], 0, 30), 30, "the emptiest first");
    assert_eq!(chosen(&[(9, 12, 52, true), (9, 2, 6, true)], 0, 10), 5, "small ones, where the emptiest do not fit");
    assert_eq!([50, 20].map(|room| chosen(&[(100, 24, 8, true)], 0, room)), [2, 0]);
}
