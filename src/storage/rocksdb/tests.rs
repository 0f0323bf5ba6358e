//! The RocksDB store on a real disk: the log's model test, crash recovery, data loss and torn
//! tails.
//!
//! A copy of the directory while the store is open is what a kill leaves: everything written so
//! far, nothing flushed or closed cleanly.

use super::super::batch_header::testing::TestBatch;
use super::super::error::StorageError;
use super::super::log_directory::{LogConfig, LogDirectory};
use super::super::log_store::{StoreOp, StoreWrite, WriteCompletion};
use super::super::model_test::{self, TestDisk};
use super::super::partition_log::{AppendOrigin, LeaderAppend, PartitionLog, ReadLimit, TimestampType};
use super::super::tail_cache::TailCache;
use super::super::{Durability, LogClass, LogStore, Loss};
use super::{DataDirectory, OpenError, RocksDbConfig, RocksDbStore};
use bytes::Bytes;
use proptest::prelude::*;
use rookery_raft::ids::{ClusterId, LeaderEpoch, NodeId, TopicId, TopicIdPartition};
use smallvec::SmallVec;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

const NODE: NodeId = NodeId(1);
/// Keeps `sync.mark` from advancing, so that only commit headers can reveal a loss.
const NO_MARK: Duration = Duration::from_secs(3600);
pub(super) const EVERYTHING: ReadLimit = ReadLimit { max_bytes: usize::MAX, at_least_one: true };

pub(super) fn open(path: &Path) -> Arc<RocksDbStore> {
    try_open(path).unwrap()
}

pub(super) fn try_open(path: &Path) -> Result<Arc<RocksDbStore>, OpenError> {
    with_directory(path, RocksDbStore::open)
}

pub(super) fn closed(path: &Path) -> Arc<RocksDbStore> {
    with_directory(path, RocksDbStore::closed).unwrap()
}

fn with_directory<T>(path: &Path, store: fn(DataDirectory, RocksDbConfig) -> T) -> T {
    let mut directory = DataDirectory::open(path, NODE).unwrap();
    let cluster = directory.cluster_id().unwrap_or_else(ClusterId::random);
    directory.bind_cluster(cluster).unwrap();
    let store = store(directory, RocksDbConfig { mark_interval: NO_MARK, ..RocksDbConfig::default() });
    #[cfg(target_env = "gnu")]
    exit_like_a_node();
    store
}

/// Makes the process end through [`exit_process`](super::exit_process), with its own exit code. A
/// commit thread may hold the last handle of a store, and still be closing it when a test ends.
#[cfg(target_env = "gnu")]
#[allow(unsafe_code)]
pub(super) fn exit_like_a_node() {
    use std::ffi::{c_int, c_void};
    unsafe extern "C" {
        fn on_exit(handler: extern "C" fn(c_int, *mut c_void), argument: *mut c_void) -> c_int;
    }
    extern "C" fn exit(code: c_int, _: *mut c_void) {
        super::exit_process(code as u8)
    }
    // SAFETY: the handler ignores its argument. It runs before RocksDB's earlier registrations.
    assert_eq!(unsafe { on_exit(exit, std::ptr::null_mut()) }, 0);
}

pub(super) fn logs(store: &Arc<RocksDbStore>) -> LogDirectory {
    // Without a tail cache, reads go to the disk.
    let config = LogConfig { tail_cache: Arc::new(TailCache::new(0)), producer_snapshot_bytes: 1 << 20 };
    LogDirectory::open(store.clone(), config, 0).unwrap()
}

/// Waits until the whole log is synced.
pub(super) fn synced(log: &Arc<PartitionLog>) {
    log.when_synced(log.offsets().log_end).blocking_recv().unwrap().unwrap();
}

pub(super) fn leader() -> LeaderAppend {
    LeaderAppend {
        leader_epoch: LeaderEpoch(1),
        timestamp_type: TimestampType::CreateTime,
        origin: AppendOrigin::Client,
        now_ms: 0,
    }
}

/// Appends `count` batches with `payload` bytes each, and syncs each one.
pub(super) fn append(log: &Arc<PartitionLog>, count: usize, payload: usize) {
    for i in 0..count {
        let batch = TestBatch { payload: vec![i as u8; payload], ..TestBatch::default() }.build();
        log.append_as_leader(batch, leader()).unwrap();
        synced(log);
    }
}

pub(super) fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &target);
        } else if target.extension().is_none_or(|ending| ending != "deleted") {
            match fs::copy(entry.path(), target) {
                // RocksDB deletes obsolete files in the background, so the listing is out of date.
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                    fs::remove_dir_all(to).unwrap();
                    return copy(from, to);
                }
                copied => drop(copied.unwrap()),
            }
        }
    }
}

/// The partition store's files with the extension `end`.
pub(super) fn files_ending(directory: &Path, end: &str) -> BTreeSet<PathBuf> {
    let all = fs::read_dir(directory.join("log")).unwrap().map(|entry| entry.unwrap().path());
    all.filter(|path| path.extension().is_some_and(|found| found == end)).collect()
}

pub(super) fn newest_journal(directory: &Path) -> PathBuf {
    files_ending(directory, "journal").pop_last().unwrap()
}

/// Bytes of all segments.
pub(super) fn stored(directory: &Path) -> u64 {
    let segments = ["journal", "moved"].into_iter().flat_map(|end| files_ending(directory, end));
    segments.map(|path| path.metadata().unwrap().len()).sum()
}

pub(super) fn new_partition() -> TopicIdPartition {
    TopicIdPartition { topic_id: TopicId::random(), partition: 0 }
}

/// A directory with `count` synced batches, as a kill leaves it.
pub(super) fn killed(count: usize) -> (tempfile::TempDir, TopicIdPartition) {
    let (live, image) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let store = open(live.path());
    let partition = TopicIdPartition { topic_id: TopicId::random(), partition: 3 };
    let log = logs(&store).get_or_create(partition, LogClass::Hours256).unwrap();
    append(&log, count, 2000);
    copy(live.path(), image.path());
    (image, partition)
}

/// Opens `image`, and returns whether the store reports a loss, and the partition's log end.
pub(super) fn recovered(image: &Path, partition: TopicIdPartition) -> (bool, i64) {
    let store = open(image);
    let end = logs(&store).get(&partition).map_or(0, |log| {
        let read = log.read(0, i64::MAX, EVERYTHING).unwrap();
        assert_eq!(read.next_offset, log.offsets().log_end);
        read.next_offset
    });
    (store.log_lost(), end)
}

/// Ignores the result of a write.
pub(super) struct Unobserved;

impl WriteCompletion for Unobserved {
    fn complete(&self, _: u64, _: &Result<(), StorageError>) {}
}

#[test]
fn a_kill_loses_nothing_synced() {
    let (image, partition) = killed(40);
    assert_eq!(recovered(image.path(), partition), (false, 40));
    assert_eq!(recovered(image.path(), partition), (false, 40), "and once more after the clean close");
}

#[test]
fn a_ruined_block_in_the_synced_journal_is_loss_and_stays_loss_until_acknowledged() {
    let (image, partition) = killed(60);
    let journal = newest_journal(image.path());
    let mut bytes = fs::read(&journal).unwrap();
    bytes[40_960..][..4096].fill(0xee);
    fs::write(&journal, bytes).unwrap();
    let (lost, end) = recovered(image.path(), partition);
    assert!(lost && end < 60, "lost {lost}, end {end}");
    assert!(recovered(image.path(), partition).0, "the loss is still reported after a reopen");
    let store = open(image.path());
    store.acknowledge_loss(store.generation()).unwrap();
    append(&logs(&store).get(&partition).unwrap(), 1, 10);
    store.close().unwrap();
    drop(store);
    assert!(!open(image.path()).log_lost());
}

/// A close must flush every column family, not only the one with the commit number.
#[test]
fn a_cleanly_closed_store_has_nothing_to_replay() {
    let temp = tempfile::tempdir().unwrap();
    let store = open(temp.path());
    let partition = new_partition();
    // Batches this small are stored in the index.
    append(&logs(&store).get_or_create(partition, LogClass::Hours256).unwrap(), 60, 100);
    store.close().unwrap();
    drop(store);
    let journal = newest_journal(temp.path());
    fs::write(&journal, vec![0; journal.metadata().unwrap().len() as usize]).unwrap();
    assert_eq!(recovered(temp.path(), partition), (false, 60));
}

#[test]
fn a_log_with_os_durability_is_in_doubt_after_a_reboot_but_not_after_a_kill() {
    let (live, image) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let store = open(live.path());
    let directory = logs(&store);
    let [synced_one, cached_one] = [0, 1].map(|partition| TopicIdPartition { topic_id: TopicId::random(), partition });
    let log = directory.get_or_create(cached_one, LogClass::Hours1).unwrap();
    log.set_durability(Durability::Os).unwrap();
    log.when_written().blocking_recv().unwrap().unwrap();
    for log in [&log, &directory.get_or_create(synced_one, LogClass::Hours1).unwrap()] {
        append(log, 20, 1000);
    }
    copy(live.path(), image.path());
    let mark = image.path().join("log.open");
    let in_doubt = |store: &Arc<RocksDbStore>| (store.loss(), logs(store).in_doubt());

    let killed = open(image.path());
    assert_eq!(in_doubt(&killed), (Loss::Nothing, vec![]), "the page cache survives a kill");
    assert_eq!(logs(&killed).get(&cached_one).unwrap().offsets().log_end, 20);
    killed.close().unwrap();
    drop(killed);
    assert!(!mark.exists(), "a clean close removes the marker");

    fs::write(&mark, "an earlier start of the machine").unwrap();
    for _ in 0..2 {
        let store = open(image.path());
        assert_eq!(in_doubt(&store), (Loss::Unsynced, vec![cached_one]), "until the controller knows");
        store.close().unwrap();
    }
    let store = open(image.path());
    store.acknowledge_loss(store.generation()).unwrap();
    drop(store);
    assert_eq!(in_doubt(&open(image.path())), (Loss::Nothing, vec![]));
}

#[test]
fn a_torn_tail_is_not_loss() {
    let (image, partition) = killed(30);
    let journal = newest_journal(image.path());
    let length = fs::metadata(&journal).unwrap().len();
    // Its last block is filled up with zeros.
    let content = fs::read(&journal).unwrap().iter().rposition(|b| *b != 0).unwrap() as u64 + 1;
    assert!(content <= length);
    fs::File::options().write(true).open(&journal).unwrap().set_len(content - 100).unwrap();
    let (lost, end) = recovered(image.path(), partition);
    assert!(!lost);
    assert_eq!(end, 29);
}

#[test]
fn the_sync_mark_reveals_a_missing_database() {
    let live = tempfile::tempdir().unwrap();
    let image = tempfile::tempdir().unwrap();
    let store = open(live.path());
    let partition = new_partition();
    let log = logs(&store).get_or_create(partition, LogClass::Hours1).unwrap();
    append(&log, 3, 100);
    store.close().unwrap();
    copy(live.path(), image.path());
    // The close wrote `sync.mark`, so a database without those commits counts as a loss.
    fs::remove_dir_all(image.path().join("log")).unwrap();
    assert!(open(image.path()).log_lost());
}

#[test]
fn a_reopened_store_is_another_generation_and_old_logs_are_dead() {
    let temp = tempfile::tempdir().unwrap();
    let store = open(temp.path());
    let partition = new_partition();
    let old = logs(&store).get_or_create(partition, LogClass::Hours1).unwrap();
    append(&old, 5, 10);
    let before = store.generation();
    assert!(store.reopen().unwrap() > before);
    assert!(old.checkpoint(1).is_err());
    let new = logs(&store).get(&partition).unwrap();
    append(&new, 5, 10);
    assert_eq!(new.offsets().log_end, 10);
}

#[test]
fn retention_frees_the_disk() {
    let temp = tempfile::tempdir().unwrap();
    let store = open(temp.path());
    let partition = new_partition();
    let log = logs(&store).get_or_create(partition, LogClass::Hours1).unwrap();
    append(&log, 200, 50_000);
    store.reclaim().unwrap();
    let full = stored(temp.path());
    assert!(full > 9_000_000, "{full} bytes stored");
    let start = log.retention_candidate(0, -1, 0, 200).unwrap().unwrap();
    log.advance_log_start(start, Default::default()).unwrap();
    append(&log, 1, 10);
    store.reclaim().unwrap();
    let left = stored(temp.path());
    assert!(left < full / 10, "{left} of {full} bytes left");
    assert_eq!(log.offsets().log_start, start);
    let begin = std::time::Instant::now();
    while !files_ending(temp.path(), "deleted").is_empty() {
        assert!(begin.elapsed().as_secs() < 60, "the trash is not emptied");
        std::thread::sleep(std::time::Duration::from_millis(5));
    }
}

pub(super) struct RealDisk(pub Arc<RocksDbStore>);

impl TestDisk for RealDisk {
    fn store(&self) -> Arc<dyn LogStore> {
        self.0.clone()
    }
    fn commit(&mut self, log: &Arc<PartitionLog>, _: usize) -> usize {
        synced(log);
        0
    }
    fn queued(&self) -> usize {
        0
    }
    fn crash(&mut self, _: &Arc<PartitionLog>, _: usize) {
        self.0.reopen().unwrap();
    }
}

/// Closes explicitly. Otherwise the commit thread could drop the last handle, and still be closing
/// the database while the exiting process destroys RocksDB's globals.
impl Drop for RealDisk {
    fn drop(&mut self) {
        let _ = self.0.close();
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, max_shrink_iters: 50, ..ProptestConfig::default() })]

    #[test]
    fn the_log_equals_a_vector_over_rocksdb(ops in model_test::ops(40)) {
        let temp = tempfile::tempdir().unwrap();
        model_test::run(&mut RealDisk(open(temp.path())), &ops);
    }

    #[test]
    fn read_committed_equals_the_model_over_rocksdb(ops in model_test::transactions::ops(60)) {
        let temp = tempfile::tempdir().unwrap();
        model_test::run(&mut RealDisk(open(temp.path())), &ops);
    }
}

#[test]
fn batches_are_stored_as_they_came() {
    let temp = tempfile::tempdir().unwrap();
    let store = open(temp.path());
    let partition = new_partition();
    let log = logs(&store).get_or_create(partition, LogClass::Compacted).unwrap();
    let sent: Vec<Bytes> = [10, 511, 512, 100_000]
        .into_iter()
        .zip(0..)
        .map(|(size, base_offset)| {
            TestBatch { base_offset, leader_epoch: 4, payload: vec![7; size], ..TestBatch::default() }.build()
        })
        .collect();
    log.append_as_follower(sent.concat().into(), log.end(), 0).unwrap();
    synced(&log);
    assert_eq!(log.read(0, i64::MAX, EVERYTHING).unwrap().batches, sent);
}

#[test]
fn the_last_handle_may_be_dropped_on_the_commit_thread() {
    let temp = tempfile::tempdir().unwrap();
    let store = open(temp.path());
    let partition = new_partition();
    let directory = logs(&store);
    let log = directory.get_or_create(partition, LogClass::Hours1).unwrap();
    for _ in 0..50 {
        log.append_as_leader(TestBatch::default().build(), leader()).unwrap();
    }
    let survived = log.when_synced(50);
    drop((log, directory, store));
    survived.blocking_recv().unwrap().unwrap();
    // The directory stays locked until the commit thread has closed the database.
    let reopened = loop {
        let directory = match DataDirectory::open(temp.path(), NODE) {
            Ok(directory) => directory,
            Err(_) => continue,
        };
        match RocksDbStore::open(directory, RocksDbConfig::default()) {
            Ok(store) => break store,
            Err(_) => std::thread::yield_now(),
        }
    };
    assert_eq!(logs(&reopened).get(&partition).unwrap().offsets().log_end, 50);
}

#[test]
fn a_panic_of_the_commit_thread_fails_the_store() {
    struct Panics;
    impl WriteCompletion for Panics {
        fn complete(&self, _: u64, _: &Result<(), StorageError>) {
            panic!("planted");
        }
    }
    let temp = tempfile::tempdir().unwrap();
    let store = open(temp.path());
    let broken = store.broken();
    let partition = store.allocate_partition();
    let ops = SmallVec::from([StoreOp::DeleteProducerSnapshot { offset: 0 }]);
    let write = StoreWrite::new(partition, Durability::Fsync, ops);
    store.submit(store.generation(), write, Arc::new(Panics), 0).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(broken.cancelled());
    assert!(store.close().is_err(), "its queue counts as failed");

    let healthy = tempfile::tempdir().unwrap();
    let store = open(healthy.path());
    store.close().unwrap();
    assert!(!store.broken().is_cancelled(), "a clean close does not break the store");
}

#[test]
fn a_missing_database_and_sync_mark_count_as_loss_and_not_as_a_new_store() {
    let temp = tempfile::tempdir().unwrap();
    let store = open(temp.path());
    assert!(!store.log_lost(), "a new one has lost nothing");
    store.close().unwrap();
    drop(store);
    fs::remove_dir_all(temp.path().join("log")).unwrap();
    fs::remove_file(temp.path().join("sync.mark")).unwrap();
    // An open that cannot record the loss leaves the evidence for the next one.
    let in_the_way = temp.path().join("log.lost.tmp");
    fs::create_dir(&in_the_way).unwrap();
    assert!(try_open(temp.path()).is_err());
    fs::remove_dir(&in_the_way).unwrap();
    let store = open(temp.path());
    assert!(store.log_lost());
    store.acknowledge_loss(store.generation()).unwrap();
    store.close().unwrap();
    drop(store);
    assert!(!open(temp.path()).log_lost(), "an acknowledged loss is not reported again");
}
