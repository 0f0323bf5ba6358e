use super::super::super::partition_log::{PartitionLog, ReadLimit};
use super::super::super::{LogStore, StorageError, StoreHealth};
use super::super::RocksDbStore;
use super::super::tests::{append, logs, open, synced};
use super::*;
use bytes::Bytes;
use rookery_raft::ids::{TopicId, TopicIdPartition};
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

const MIB: u64 = 1 << 20;
const ALL: ReadLimit = ReadLimit { max_bytes: usize::MAX, at_least_one: true };

fn files_ending(directory: &Path, end: &str) -> BTreeSet<PathBuf> {
    let all = fs::read_dir(directory.join("log")).unwrap().map(|entry| entry.unwrap().path());
    all.filter(|path| path.extension().is_some_and(|found| found == end)).collect()
}

/// Two logs of one class in one blob file, of which the larger was deleted.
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
        let directory = logs(&store);
        let topic_id = TopicId::random();
        let [kept, gone] = [0, 1].map(|partition| TopicIdPartition { topic_id, partition });
        let kept = directory.get_or_create(kept, LogClass::Hours256).unwrap();
        append(&kept, 20, 100_000);
        append(&directory.get_or_create(gone, LogClass::Hours256).unwrap(), 200, 100_000);
        let written = kept.read(0, i64::MAX, ALL).unwrap().batches;
        store.reclaim().unwrap();
        directory.delete(&gone).unwrap();
        store.reclaim().unwrap();
        let mut shared = Self { store, kept, written, temp };
        assert!(shared.megabytes() >= 22, "a young file is left alone");
        assert!(!shared.store.wants_to_reclaim());
        for path in files_ending(shared.temp.path(), "blob") {
            File::open(path).unwrap().set_modified(SystemTime::now() - AGE_MIN).unwrap();
        }
        shared.reopen();
        shared
    }

    /// Nothing is in memory afterwards.
    fn reopen(&mut self) {
        self.store.reopen().unwrap();
        self.kept = logs(&self.store).get(&self.kept.topic_id_partition()).unwrap();
    }

    fn megabytes(&self) -> u64 {
        files_ending(self.temp.path(), "blob").iter().map(|path| path.metadata().unwrap().len()).sum::<u64>()
            / 1_000_000
    }

    fn assert_only_relocation_fails_by_rot_at(&self, at: u64) {
        let path = files_ending(self.temp.path(), "blob").pop_first().unwrap();
        let file = File::options().write(true).open(path).unwrap();
        file.write_all_at(b"rot", at).unwrap();
        file.set_modified(SystemTime::now() - AGE_MIN).unwrap();
        self.store.reclaim().unwrap();
        append(&self.kept, 1, 10);
        assert_eq!((self.store.health(), self.store.damaged_tables()), (StoreHealth::Online, 0));
        assert!(self.megabytes() >= 22 && !self.store.wants_to_reclaim(), "it is not tried without end");
    }

    fn assert_only_the_kept_is_left(&mut self) {
        assert!(self.store.wants_to_reclaim());
        self.store.reclaim().unwrap();
        assert!(!self.store.wants_to_reclaim());
        self.reopen();
        assert_eq!(self.megabytes(), 2);
        assert!(self.kept.read(0, 20, ALL).unwrap().batches == self.written);
    }
}

#[test]
fn a_deleted_log_kept_its_space_as_long_as_another_lived_beside_it() {
    Shared::new().assert_only_the_kept_is_left();
}

#[test]
fn a_damaged_value_holds_up_the_relocation_until_it_is_mended_and_nothing_else() {
    let mut shared = Shared::new();
    // Within the first batch of the first log.
    shared.assert_only_relocation_fails_by_rot_at(50_000);
    assert!(matches!(shared.kept.read(0, 20, ALL), Err(StorageError::Corrupt(_))));
    shared.kept.repair(0, 20, &shared.written[0]).unwrap();
    append(&shared.kept, 1, 10);
    shared.reopen();
    shared.assert_only_the_kept_is_left();
}

#[test]
fn retention_in_one_class_wrote_the_tables_of_all_others_anew() {
    let temp = tempfile::tempdir().unwrap();
    let store = open(temp.path());
    let directory = logs(&store);
    let log_of = |class| directory.get_or_create(TopicIdPartition { topic_id: TopicId::random(), partition: 0 }, class);
    let largest = || files_ending(temp.path(), "sst").into_iter().max_by_key(|path| path.metadata().unwrap().len());
    // Small batches lie in tables; these two have their keys between each other.
    let around = [LogClass::Infinite; 2].map(|class| log_of(class).unwrap());
    let cut = log_of(LogClass::Hours1).unwrap();
    around.iter().for_each(|log| append(log, 100, 100));
    store.reclaim().unwrap();
    let table = largest();
    around.iter().chain([&cut]).for_each(|log| append(log, 2, 100));
    cut.advance_log_start(1).unwrap();
    synced(&cut);
    store.reclaim().unwrap();
    assert_eq!(largest(), table);
}

/// A hundred that are alike; in MiB.
fn files(live: u64, garbage: u64, index: u64) -> Files {
    let file = |number| BlobFile { number, live: live * MIB, garbage: garbage * MIB };
    Files { blobs: (0..100).map(file).collect(), index: index * MIB }
}

#[test]
fn garbage_is_too_much_above_a_quarter_of_all_that_lives() {
    assert!(files(24, 8, 0).has_too_much_in(100) && !files(24, 6, 0).has_too_much_in(100));
    assert!(!files(24, 8, 0).has_too_much_in(50), "young garbage does not count");
    assert!(!files(24, 8, 1000).has_too_much_in(100), "small batches live in tables");
    assert!(!files(0, 1, 0).has_too_much_in(10), "too little to be worth it");
}

#[test]
fn a_portion_is_of_old_files_and_fits_the_disk() {
    let chosen = |files: Files, old, room| files.portion(old, room * MIB).len();
    assert_eq!(chosen(files(24, 8, 0), 100, 9000), 11);
    assert_eq!(chosen(files(24, 8, 480), 100, 9000), 20, "as much as the index");
    assert_eq!(chosen(files(1, 31, 0), 3, 9000), 3, "no young file");
    assert_eq!([50, 20].map(|room| chosen(files(24, 8, 0), 100, room)), [2, 0]);
    assert_eq!(chosen(files(24, 8, 10), 100, 50), 1, "the index is written, too");
}
