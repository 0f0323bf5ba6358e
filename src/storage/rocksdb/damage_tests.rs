//! Flips bits in a RocksDB table that holds small batches and their keys. A read must return each
//! batch intact or not at all, and the directory's other logs must keep working.

use super::super::batch_header::testing::TestBatch;
use super::super::error::StorageError;
use super::super::partition_log::{PartitionLog, ReadLimit};
use super::super::{LocalPartitionId, LogClass, LogDirectory, LogStore, StoreHealth};
use super::RocksDbStore;
use super::database::class_family;
use super::tests::{append, copy, files_ending, leader, logs, new_partition, open, stored};
use bytes::Bytes;
use rookery_raft::ids::{TopicId, TopicIdPartition};
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::{Arc, Barrier};

const BATCHES: usize = 200;
const ONE_PASS: ReadLimit = ReadLimit { max_bytes: 1 << 20, at_least_one: true };

/// A closed data directory with two logs, from which each test makes damaged copies.
struct Image {
    temp: tempfile::TempDir,
    /// The partition whose table is damaged.
    hit: TopicIdPartition,
    /// A partition in another column family.
    other: TopicIdPartition,
    written: Vec<Bytes>,
    /// The table that holds the batches of `hit`.
    table: PathBuf,
}

struct Damaged {
    temp: tempfile::TempDir,
    store: Arc<RocksDbStore>,
    directory: LogDirectory,
    log: Arc<PartitionLog>,
}

impl Image {
    fn new() -> Image {
        let temp = tempfile::tempdir().unwrap();
        let partition = |partition| TopicIdPartition { topic_id: TopicId::random(), partition };
        let (hit, other) = (partition(0), partition(1));
        let store = open(temp.path());
        let directory = logs(&store);
        let log = directory.get_or_create(hit, LogClass::Hours1).unwrap();
        append(&log, BATCHES, 100);
        log.checkpoint(BATCHES as i64).unwrap();
        append(&directory.get_or_create(other, LogClass::Hours256).unwrap(), 10, 100);
        let written = log.read(0, i64::MAX, ReadLimit { max_bytes: usize::MAX, at_least_one: true }).unwrap().batches;
        assert_eq!(written.len(), BATCHES);
        store.close().unwrap();
        drop((log, directory, store));
        let files = fs::read_dir(temp.path().join("log")).unwrap().map(|entry| entry.unwrap().path());
        let tables = files.filter(|path| path.extension().is_some_and(|e| e == "sst"));
        let table = tables.max_by_key(|path| path.metadata().unwrap().len()).unwrap();
        let table = table.strip_prefix(temp.path()).unwrap().to_owned();
        Image { temp, hit, other, written, table }
    }

    fn bytes(&self) -> usize {
        fs::metadata(self.temp.path().join(&self.table)).unwrap().len() as usize
    }

    /// Opens a copy, and then flips the bits of `mask` in the table. The order matters: loading
    /// reads the end of every log, and fails the unreadable ones.
    fn flipped(&self, at: usize, mask: u8) -> Damaged {
        let temp = tempfile::tempdir().unwrap();
        copy(self.temp.path(), temp.path());
        let store = open(temp.path());
        let directory = logs(&store);
        let log = directory.get(&self.hit).unwrap();
        let table = File::options().read(true).write(true).open(temp.path().join(&self.table)).unwrap();
        let mut byte = [0];
        table.read_exact_at(&mut byte, at as u64).unwrap();
        table.write_all_at(&[byte[0] ^ mask], at as u64).unwrap();
        Damaged { temp, store, directory, log }
    }

    fn table_in(&self, directory: &tempfile::TempDir) -> Vec<u8> {
        fs::read(directory.path().join(&self.table)).unwrap()
    }

    /// Checks that the directory's other log still works.
    fn assert_other_log_works(&self, store: &Arc<RocksDbStore>, directory: &LogDirectory) {
        let other = directory.get(&self.other).unwrap();
        append(&other, 1, 100);
        store.reclaim().unwrap();
        append(&other, 1, 100);
        assert_eq!(store.health(), StoreHealth::Online);
    }
}

/// Reads like a consumer. Returns the error if the log is unreadable.
fn read_all(log: &PartitionLog, written: &[Bytes]) -> Result<(), StorageError> {
    let mut at = 0;
    while at < BATCHES {
        let read = log.read(at as i64, BATCHES as i64, ONE_PASS);
        let batches = read.inspect_err(|error| assert!(log.unreadable().is_some(), "{error}"))?.batches;
        assert!(!batches.is_empty(), "batches are skipped without an error at {at}");
        assert_eq!(batches, written[at..][..batches.len()], "not what was written");
        at += batches.len();
    }
    Ok(())
}

#[test]
fn a_read_corrects_a_flipped_bit_in_a_table_and_returns_every_batch() {
    let image = Image::new();
    let mut corrected = 0;
    let step = image.bytes() / 30;
    for at in (step / 2..image.bytes()).step_by(step) {
        let Damaged { temp, store, directory, log } = image.flipped(at, 1 << (at % 8));
        assert!(log.read(0, BATCHES as i64, ONE_PASS).unwrap().batches == image.written, "byte {at}");
        assert_eq!((log.damaged(), log.unreadable(), store.damaged_tables()), (vec![], None, 0));
        // RocksDB reads the end of a table only when it opens it.
        corrected += usize::from(image.table_in(&temp) == image.table_in(&image.temp));
        image.assert_other_log_works(&store, &directory);
    }
    assert!(corrected >= 27, "{corrected}");
}

#[test]
fn two_flipped_bits_in_a_table_are_detected_and_spare_the_other_logs() {
    let image = Image::new();
    let mut unreadable = 0;
    let step = image.bytes() / 30;
    for at in (step / 2..image.bytes()).step_by(step) {
        let Damaged { temp, store, directory, log } = image.flipped(at, 3 << (at % 7));
        let damaged = image.table_in(&temp);
        if let Err(error) = read_all(&log, &image.written) {
            assert!(matches!(error, StorageError::Corrupt(_)) && store.damaged_tables() == 1, "{error}");
            unreadable += 1;
        }
        assert!(image.table_in(&temp) == damaged, "byte {at}");
        image.assert_other_log_works(&store, &directory);
    }
    assert!(unreadable >= 27, "{unreadable}");
}

#[test]
fn concurrent_reads_correct_a_bit_once() {
    let image = Image::new();
    let intact = image.table_in(&image.temp);
    let Damaged { temp: _temp, store, .. } = image.flipped(0, 3);
    let read_first = |store: &RocksDbStore| store.read_batches(LocalPartitionId(0), LogClass::Hours1, 0..1, 0);
    let error = read_first(&store).unwrap_err().to_string();
    let size: usize = error.split_once(" size ").unwrap().1.split(',').next().unwrap().parse().unwrap();
    // The block's last bit, and its checksum's. A second correction would flip the latter again.
    for at in [size - 1, size + 4] {
        let Damaged { temp, store, .. } = image.flipped(at, 0x80);
        let barrier = Barrier::new(4);
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    barrier.wait();
                    assert_eq!(read_first(&store).unwrap()[0].batch, image.written[0]);
                });
            }
        });
        assert_eq!(store.with_engine(|engine| Ok(engine.index.repair.corrections())), Ok(1));
        assert!(image.table_in(&temp) == intact);
    }
}

#[test]
fn damage_near_the_last_key_never_moves_the_end_of_a_log_that_stays_online() {
    let image = Image::new();
    let temp = image.temp.path();
    let intact = fs::read(temp.join(&image.table)).unwrap();
    let last = &image.written[BATCHES - 1];
    let value = intact.windows(last.len()).rposition(|bytes| bytes == &last[..]).unwrap();
    let store = open(temp);
    let table = File::options().write(true).open(temp.join(&image.table)).unwrap();
    let mut offline = 0;
    // The last entry's lengths, key and value, and the restart points of its block.
    for (at, &byte) in intact.iter().enumerate().take(value + last.len() + 12).skip(value - 16) {
        for mask in [1 << (at % 8), 3 << (at % 7)] {
            table.write_all_at(&[byte ^ mask], at as u64).unwrap();
            let directory = logs(&store);
            assert_eq!(directory.get(&image.other).unwrap().failure(), None);
            let log = directory.get(&image.hit).unwrap();
            if log.failure().is_some() {
                assert!(mask.count_ones() > 1, "one flipped bit has failed the log");
                offline += 1;
            } else {
                assert_eq!(log.offsets().log_end, BATCHES as i64, "mask {mask} in byte {at}, value at {value}");
            }
        }
        table.write_all_at(&[byte], at as u64).unwrap();
    }
    assert!(offline > 0);
}

#[test]
fn a_table_that_compaction_cannot_read_leaves_the_directory_online() {
    let image = Image::new();
    let Damaged { temp, store, directory, log } = image.flipped(0, 0);
    let table = File::options().write(true).open(temp.path().join(&image.table)).unwrap();
    table.write_all_at(&[0xee; 512], image.bytes() as u64 / 2).unwrap();
    // The deleted batches are in the damaged table, so the compaction is the first to read it.
    log.advance_log_start(10, Default::default()).unwrap();
    log.when_written().blocking_recv().unwrap().unwrap();
    let compacted = store.with_engine(|engine| {
        let db = engine.index.current()?;
        db.compact_range_cf(&class_family(db, LogClass::Hours1), None::<&[u8]>, None::<&[u8]>);
        Ok(())
    });
    compacted.unwrap();
    let other = directory.get(&image.other).unwrap();
    let failed = std::iter::repeat_with(|| {
        // A failed log refuses the append, and reports its failure below.
        let _ = other.append_as_leader(TestBatch::default().build(), leader());
        other.when_synced(other.offsets().log_end).blocking_recv().unwrap()
    });
    let failed = failed.take(10_000).find_map(Result::err).expect("it meets the damage");
    let read = store.partitions().map(drop).unwrap_err();
    for error in [failed, read].into_iter().chain(other.failure()) {
        assert!(matches!(&error, StorageError::Offline(cause) if cause.contains(".sst")), "blames a log: {error}");
    }

    for _ in 0..2 {
        store.reopen().unwrap();
        assert_eq!(store.damaged_tables(), 1);
        image.assert_other_log_works(&store, &logs(&store));
    }
    store.close().unwrap();
    drop((log, directory, other, store));
    let store = open(temp.path());
    assert_eq!(store.damaged_tables(), 1, "also in another process");
    image.assert_other_log_works(&store, &logs(&store));
}

/// Without checksums, a key that damage has made larger hides later keys from the garbage
/// collector's scan, although reads still find them.
#[test]
fn no_segment_is_removed_based_on_a_damaged_table() {
    let temp = tempfile::tempdir().unwrap();
    let store = open(temp.path());
    let log = logs(&store).get_or_create(new_partition(), LogClass::Hours1).unwrap();
    for _ in 0..3 {
        append(&log, 200, 600);
        store.commit_queue(store.generation()).unwrap().run(|writer| writer.seal_above(0)).unwrap();
    }
    store.reclaim().unwrap();
    let table = files_ending(temp.path(), "sst").into_iter().max_by_key(|path| path.metadata().unwrap().len());
    // The first byte of the first key's partition, behind its three lengths.
    File::options().write(true).open(table.unwrap()).unwrap().write_all_at(&[0x40], 3).unwrap();
    let before = stored(temp.path());
    store.reclaim().unwrap();
    assert_eq!((store.health(), store.damaged_tables(), stored(temp.path())), (StoreHealth::Online, 1, before));
    assert_eq!(log.read(400, 600, ONE_PASS).unwrap().batches.len(), 200);
}
