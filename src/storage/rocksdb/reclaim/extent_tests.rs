//! Tests what the sorter achieves, and how extents behave under damage, backups and a full disk.
//!
//! The *sorter* copies a log's small batches together into an *extent*, which has one index entry.
//! A *cut* deletes or replaces a part of an extent. A *run* is a stored summary of the range that
//! one log has in one segment.

use super::super::RocksDbStore;
use super::super::tests::{EVERYTHING, RealDisk, files_ending, leader, logs, new_partition, open, stored, synced};
use super::extent_model::with_hook;
use super::runs::{Run, RunChanges};
use super::tests::{SHORT, seal, tables};
use super::*;
use crate::LogClass;
use crate::batch_header::testing::TestBatch;
use crate::journal::extent::{self, Extent};
use crate::log_store::{Durability, StoreOp, StoreWrite};
use crate::model_test::{self, TestDisk};
use crate::rocksdb::backup;
use crate::rocksdb::database::class_family;
use crate::rocksdb::edits::LogRange;
use crate::rocksdb::keys::{self, LogKey};
use crate::rocksdb::store::reads;
use crate::rocksdb::tests::Unobserved;
use crate::{LocalPartitionId, LogDirectory, LogStore, PartitionLog, StoreHealth, compaction_model};
use ::rocksdb::IteratorMode;
use proptest::prelude::*;
use rookery_raft::history::Stamp;
use rookery_raft::ids::{MetadataOffset, TermId};
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

const CLASS: LogClass = LogClass::Hours256;

/// Does what finalizing `metadata.version` 7 does to a store.
pub fn stamp(store: &Arc<RocksDbStore>) {
    let stamp = crate::stamp::StoreStamp::load(store.clone(), store.generation()).unwrap();
    stamp.advance(Stamp { term_id: TermId(1), offset: MetadataOffset(1) }).unwrap();
    store.commit_queue(store.generation()).unwrap().settle().unwrap();
}

/// Runs passes until none is due, and has them sort all sealed segments.
pub fn sweep(store: &RocksDbStore) {
    for _ in 0..50 {
        store.with_reclaimer(|reclaimer| reclaimer.sort_schedule.lock().is_flushing = true);
        store.with_reclaimer(|reclaimer| reclaimer.history.lock().flushed.clear());
        store.reclaim().unwrap();
        assert_eq!(store.reclaim_failure(), None);
        if !store.wants_to_reclaim() {
            return;
        }
    }
    panic!("the passes never end");
}

/// Each entry of a class: its partition, its last offset, and what it locates.
fn entries(store: &RocksDbStore, class: LogClass) -> Vec<(LocalPartitionId, i64, Option<Extent>)> {
    let db = store.with_engine(|engine| engine.index.current().cloned()).unwrap();
    let entries = db.iterator_cf(&class_family(&db, class), IteratorMode::Start).map(|entry| {
        let (key, value) = entry.unwrap();
        let partition = LocalPartitionId(u32::from_be_bytes(*key.first_chunk().unwrap()));
        let last_offset = keys::offset_of(partition, &key).unwrap();
        (partition, last_offset, extent::located(last_offset, &value))
    });
    entries.collect()
}

/// Checks the invariants of `census` and `cuts` against the whole index.
pub(super) fn assert_runs_match_index(store: &RocksDbStore) {
    if !store.has_extents() {
        return;
    }
    // A shortage postpones the conversion.
    store.with_reclaimer(|reclaimer| {
        if !reclaimer.history.lock().is_converted {
            store.set_space_pressure(SpacePressure::default());
        }
    });
    sweep(store);
    store.with_reclaimer(|reclaimer| assert!(reclaimer.history.lock().usages.is_some(), "the runs are unused"));
    let db = store.with_engine(|engine| engine.index.current().cloned()).unwrap();
    let mut all = Vec::<Run>::new();
    for class in LogClass::ALL {
        let mut entries = entries(store, class).into_iter().peekable();
        for stored in store.partitions().unwrap() {
            let range = LogRange { log: LogKey { class, partition: stored.id }, offsets: 0..i64::MAX };
            let local_start = reads::local_start(&db, stored.id);
            let mut next_offset = 0;
            for run in runs::overlapping(&db, &range, usize::MAX).unwrap() {
                let mut is_valid = next_offset <= run.range.offsets.start;
                next_offset = run.range.offsets.start;
                let (mut keys, mut bytes) = (0, 0);
                while let Some((_, key, batches)) =
                    entries.next_if(|(id, key, _)| *id == stored.id && run.range.offsets.contains(key))
                {
                    for batch in batches.iter().flatten().filter(|batch| batch.last_offset >= local_start) {
                        is_valid &= batch.location.segment == run.segment && batch.last_offset >= next_offset;
                        bytes += u64::from(batch.location.length);
                    }
                    is_valid &= key >= local_start;
                    next_offset = key + 1;
                    keys += 1;
                }
                let listed = runs::of_segment(&db, run.segment, None, |_| true).unwrap();
                is_valid &= run.segment == SegmentId::INDEX || listed.contains(&run);
                assert!(is_valid && (keys, bytes) == (run.keys, run.bytes), "the store differs from its runs: {run:?}");
                all.push(run);
            }
        }
        assert_eq!(entries.next(), None, "the store differs from its runs");
    }
    let mut sums = Usages::new();
    RunChanges::default().replace(&[], &all, &mut sums);
    assert_eq!(runs::read_usages(&db).unwrap(), sums);
}

struct Node {
    logs: Vec<Arc<PartitionLog>>,
    directory: LogDirectory,
    disk: RealDisk,
    temp: tempfile::TempDir,
}

impl Node {
    fn unfinalized(partitions: usize) -> Self {
        let temp = tempfile::tempdir().unwrap();
        let disk = RealDisk(open(temp.path()));
        let directory = logs(&disk.0);
        let logs = (0..partitions).map(|_| directory.get_or_create(new_partition(), CLASS).unwrap()).collect();
        Self { logs, directory, disk, temp }
    }

    fn new(partitions: usize) -> Self {
        let node = Self::unfinalized(partitions);
        stamp(&node.disk.0);
        node
    }

    /// Appends to each log in turn, and seals the segment.
    fn write(&self, rounds: usize, payload: usize) {
        for (number, log) in self.logs.iter().cycle().take(rounds * self.logs.len()).enumerate() {
            let batch = TestBatch { payload: vec![number as u8; payload], ..TestBatch::default() };
            log.append_as_leader(batch.build(), leader()).unwrap();
        }
        self.logs.iter().for_each(synced);
        seal(&self.disk.0);
    }

    fn contents(&self) -> Vec<Vec<Bytes>> {
        self.logs.iter().map(|log| contents(log)).collect()
    }

    /// Returns the number of keys afterwards.
    fn sort(&self) -> usize {
        let before = self.contents();
        sweep(&self.disk.0);
        assert!(self.contents() == before);
        assert_runs_match_index(&self.disk.0);
        entries(&self.disk.0, CLASS).len()
    }

    /// The newest table, and the position of its first extent.
    fn first_extent(&self) -> (PathBuf, usize) {
        let table = self.temp.path().join("log").join(&tables(&self.disk.0, CLASS)[0].name[1..]);
        let position = fs::read(&table).unwrap().windows(20).position(extent::is_extent).unwrap();
        (table, position)
    }

    fn sorting_problem(&self) -> Option<String> {
        self.disk.0.with_reclaimer(|reclaimer| reclaimer.sorting_problem())
    }

    fn moved(&self) -> BTreeSet<PathBuf> {
        files_ending(self.temp.path(), "moved")
    }
}

fn contents(log: &PartitionLog) -> Vec<Bytes> {
    log.read(log.local_start(), i64::MAX, EVERYTHING).unwrap().batches
}

fn set_age(path: &Path, age: Duration) {
    let file = fs::File::open(path).unwrap();
    file.set_modified(file.metadata().unwrap().modified().unwrap() - age).unwrap();
}

fn overwrite(path: &Path, at: u64, bytes: &[u8]) {
    fs::File::options().write(true).open(path).unwrap().write_all_at(bytes, at).unwrap();
}

#[test]
fn finalization_turns_interleaved_batches_into_one_key_and_one_read_per_log() {
    for payload in [200, 1000] {
        let node = Node::unfinalized(8);
        node.write(300, payload);
        assert_eq!(node.sort(), 2400, "an older release must still open the directory");
        stamp(&node.disk.0);
        assert!(node.disk.0.wants_to_reclaim());
        assert_eq!(node.sort(), 8);
        for (_, _, batches) in entries(&node.disk.0, CLASS) {
            assert!(
                batches.unwrap().windows(2).all(|pair| pair[0].location.range().end == pair[1].location.range().start)
            );
        }
        let index: usize = tables(&node.disk.0, CLASS).iter().map(|table| table.size).sum();
        assert!(
            index as u64 + stored(node.temp.path()) < node.logs[0].size_bytes() * 8 + (300 << 10),
            "the sources are freed"
        );
    }
}

#[test]
fn large_batches_and_contiguous_ones_are_not_copied() {
    for (partitions, rounds, payload, keys) in [(3, 4, 66_000, 12), (1, 100, 5000, 1)] {
        let node = Node::new(partitions);
        node.write(rounds, payload);
        assert_eq!((node.sort(), node.moved().len()), (keys, 0));
    }
}

#[test]
fn only_a_compacted_log_keeps_its_small_batches_in_the_index() {
    let node = Node::new(3);
    let compacted = node.directory.get_or_create(new_partition(), LogClass::Compacted).unwrap();
    super::super::tests::append(&compacted, 50, 100);
    node.write(50, 100);
    let in_index = |class| entries(&node.disk.0, class).iter().filter(|(_, _, batches)| batches.is_none()).count();
    assert_eq!([CLASS, LogClass::Compacted].map(in_index), [0, 50]);
    assert_eq!((node.sort(), in_index(LogClass::Compacted)), (3, 50));
}

#[test]
fn short_extents_are_merged_until_they_are_long() {
    let node = Node::new(3);
    let keys_after = |rounds| {
        node.write(rounds, 1000);
        node.sort() / 3
    };
    assert_eq!([5; 8].map(keys_after), [1, 2, 3, 4, 5, 6, 7, 1]);
    assert_eq!([100, 100, 200, 200].map(keys_after), [2, 1, 2, 3]);
}

#[test]
fn a_deletion_frees_space_without_reading_the_index_of_other_logs() {
    let node = Node::new(1);
    node.write(1, 1000);
    let other = node.directory.get_or_create(new_partition(), LogClass::Compacted).unwrap();
    super::super::tests::append(&other, 20, 100);
    node.sort();
    // A read of the other log's table would now find damage.
    node.disk.0.reopen().unwrap();
    let directory = logs(&node.disk.0);
    for table in tables(&node.disk.0, LogClass::Compacted) {
        overwrite(&node.temp.path().join("log").join(&table.name[1..]), 100, b"damage");
    }
    directory.delete(&node.logs[0].topic_id_partition()).unwrap();
    assert_eq!(node.moved().len(), 1);
    sweep(&node.disk.0);
    assert_eq!((node.moved().len(), node.disk.0.damaged_tables()), (0, 0));
}

#[test]
fn damage_before_or_after_sorting_costs_one_batch_which_is_repaired() {
    for ending in ["journal", "moved"] {
        let node = Node::new(2);
        node.write(50, 1000);
        let written = node.contents();
        if ending == "moved" {
            node.sort();
        }
        let all = entries(&node.disk.0, CLASS).into_iter().flat_map(|(_, _, batches)| batches.unwrap());
        let location = all.map(|batch| batch.location).nth(20).unwrap();
        // Its offset, length and checksum.
        overwrite(files_ending(node.temp.path(), ending).first().unwrap(), location.range().start, &[0xee; 40]);
        sweep(&node.disk.0);
        assert_eq!(node.logs[0].scrub(0, usize::MAX).unwrap().damaged, 1);
        node.logs[0].repair(20, 50, &written[0][20]).unwrap();
        sweep(&node.disk.0);
        assert!(node.contents() == written);
        assert_eq!(node.sort(), 4);
    }
}

#[test]
fn a_zeroed_mebibyte_of_small_batches_is_repaired_in_a_few_writes() {
    const BATCHES: usize = 8000;
    let node = Node::new(1);
    node.write(BATCHES, 100);
    node.sort();
    let written = node.contents();
    let log = &node.logs[0];
    overwrite(node.moved().first().unwrap(), 100_000, &vec![0; 1 << 20]);
    let mut runs = Vec::new();
    let mut next = Some(0);
    while let Some(from) = next {
        let rechecked = log.recheck(from, 1 << 20).unwrap();
        let copies = rechecked.damaged.iter().map(|&at| (at, Some(written[0][at as usize].clone()))).collect();
        runs.push(log.repair_run(&copies, BATCHES as i64, None).unwrap().iter().flatten().count());
        next = rechecked.next;
    }
    log.when_written().blocking_recv().unwrap().unwrap();
    assert!(runs.len() <= 8 && runs.iter().sum::<usize>() > 6000, "{runs:?}");
    assert!(node.contents() == written);
    node.sort();
}

#[test]
fn a_flipped_bit_in_an_extent_is_corrected_by_a_read_or_a_cut() {
    let node = Node::new(2);
    node.write(20, 1000);
    node.sort();
    let written = node.contents();
    let (table, start) = node.first_extent();
    node.disk.0.reopen().unwrap();
    let intact = fs::read(&table).unwrap();
    for at in start - 24..start + 200 {
        overwrite(&table, at as u64, &[intact[at] ^ 1 << (at % 8)]);
        let found = node.disk.0.read_batches(LocalPartitionId(0), CLASS, 5..20, written[0][5].len() * 21 / 2).unwrap();
        assert!(found.iter().map(|stored| &stored.batch).eq(&written[0][5..15]), "byte {at}");
        assert!(fs::read(&table).unwrap() == intact, "byte {at}");
    }

    // A log would read the index first. Here the commit thread meets the damage.
    overwrite(&table, start as u64, &[intact[start] ^ 1]);
    let ops = smallvec::SmallVec::from([StoreOp::DeleteBatches { class: CLASS, last_offsets: 15..i64::MAX }]);
    let write = StoreWrite::new(LocalPartitionId(0), Durability::Fsync, ops);
    node.disk.0.submit(node.disk.0.generation(), write, Arc::new(Unobserved), 0).unwrap();
    node.disk.0.commit_queue(node.disk.0.generation()).unwrap().settle().unwrap();
    assert!(fs::read(&table).unwrap() == intact);
    assert_eq!(node.disk.0.last_offset_in(LocalPartitionId(0), CLASS, 0..i64::MAX), Ok(Some(14)));
    assert_eq!(node.disk.0.damaged_tables(), 0);

    let directory = logs(&node.disk.0);
    let kept = directory.get(&node.logs[0].topic_id_partition()).unwrap();
    kept.truncate_to(10, kept.end(), 0).unwrap();
    sweep(&node.disk.0);
    assert!(contents(&kept) == written[0][..10]);
    assert_eq!(node.sorting_problem(), None);
    node.logs.iter().for_each(|log| directory.delete(&log.topic_id_partition()).unwrap());
    sweep(&node.disk.0);
    assert_eq!(node.moved().len(), 0);
}

#[test]
fn an_unreadable_extent_keeps_its_file_and_a_cut_next_to_it_fails_only_the_log() {
    let node = Node::new(1);
    node.write(20, 1000);
    node.sort();
    node.disk.0.reopen().unwrap();
    let log = logs(&node.disk.0).logs().remove(0);
    let (table, start) = node.first_extent();
    overwrite(&table, start as u64 + 50, b"damage");
    assert!(matches!(log.truncate_to(10, log.end(), 0), Err(StorageError::Corrupt(_))));
    sweep(&node.disk.0);
    assert_eq!((node.moved().len(), node.disk.0.health()), (1, StoreHealth::Online));
}

#[test]
fn a_segment_that_is_being_copied_back_is_not_sorted() {
    let node = Node::new(2);
    node.write(50, 1000);
    node.disk.0.with_engine(Engine::checkpoint).unwrap();
    let segment = files_ending(node.temp.path(), "journal").pop_first().unwrap();
    let content = fs::read(&segment).unwrap();
    fs::write(&segment, &content[..40_960]).unwrap();
    node.disk.0.reclaim().unwrap();
    assert!(node.disk.0.reclaim_failure().unwrap().contains("shorter"));
    fs::write(&segment, content).unwrap();
    node.disk.0.with_reclaimer(|reclaimer| reclaimer.history.lock().retry_at.clear());
    assert_eq!((node.sort(), node.contents()[0].len()), (2, 50));
}

#[test]
fn a_full_disk_stops_the_sorter_and_gets_back_the_deleted_part_of_an_extent() {
    let node = Node::new(2);
    node.sort();
    node.write(400, 1000);
    let refused_below = space_of(node.temp.path()).unwrap().available / 4 * 3;
    node.disk.0.set_space_pressure(SpacePressure { is_short: false, refused_below });
    assert_eq!((node.sort(), node.sorting_problem()), (800, None));
    files_ending(node.temp.path(), "journal").iter().for_each(|path| set_age(path, Duration::from_secs(3601)));
    node.sort();
    assert!(node.sorting_problem().unwrap().contains("over an hour"));
    node.disk.0.set_space_pressure(SpacePressure::default());
    assert_eq!((node.sort(), node.sorting_problem()), (2, None));
    node.logs[0].advance_log_start(390, Default::default()).unwrap();
    node.disk.0.set_space_pressure(SHORT);
    node.sort();
    assert!(node.moved().iter().map(|path| path.metadata().unwrap().len()).sum::<u64>() < 450_000);
    assert_eq!(node.disk.0.health(), StoreHealth::Online);
}

#[test]
fn the_pass_after_a_failed_one_frees_deleted_batches_in_the_active_segment() {
    let node = Node::new(1);
    node.sort();
    super::super::tests::append(&node.logs[0], 20, 100_000);
    node.directory.delete(&node.logs[0].topic_id_partition()).unwrap();
    // The listing of the segments fails.
    let [directory, away] = ["log", "away"].map(|name| node.temp.path().join(name));
    node.disk.0.commit_queue(node.disk.0.generation()).unwrap().settle().unwrap();
    node.disk.0.with_engine(Engine::checkpoint).unwrap();
    fs::rename(&directory, &away).unwrap();
    node.disk.0.reclaim().unwrap();
    fs::rename(&away, &directory).unwrap();
    assert!(node.disk.0.reclaim_failure().is_some());
    node.disk.0.reclaim().unwrap();
    assert!(stored(node.temp.path()) < 1_000_000);
}

#[test]
fn steady_relocation_leaves_the_sorter_its_turns() {
    let node = Node::new(2);
    node.sort();
    node.write(600, 1000);
    let other = node.directory.get_or_create(new_partition(), LogClass::Infinite).unwrap();
    let store = node.disk.0.clone();
    let path = node.temp.path().to_owned();
    // Each relocation is followed by a new segment that is nearly all garbage.
    let add_garbage = move || {
        let older = files_ending(&path, "journal").pop_last().unwrap();
        super::super::tests::append(&other, 90, 200_000);
        other.advance_log_start(other.offsets().log_end - 1, Default::default()).unwrap();
        seal(&store);
        set_age(&older, 2 * AGE_MIN);
    };
    add_garbage();
    let store = node.disk.0.clone();
    let mut copies = 0;
    let hook = move |step| {
        if step == Step::Swapped && entries(&store, CLASS).len() > 2 {
            copies += 1;
            assert!(copies < 3, "the sorter starves");
            add_garbage();
        }
    };
    with_hook(hook, || sweep(&node.disk.0));
    assert_eq!(entries(&node.disk.0, CLASS).len(), 2);
}

#[test]
fn a_backup_at_any_step_of_a_conversion_restores_everything() {
    let node = Node::unfinalized(2);
    node.write(50, 1000);
    stamp(&node.disk.0);
    let expected: Vec<_> = node.logs.iter().map(|log| (log.topic_id_partition(), contents(log))).collect();
    let path = node.temp.path().to_owned();
    let back_up = move |step| {
        let temp = tempfile::tempdir().unwrap();
        let [backup, restored] = ["backup", "restored"].map(|name| temp.path().join(name));
        backup::create(&path, &backup, false, &mut |_| {}).unwrap();
        backup::restore(&backup, &restored, crate::backup::ExpectedOrigin::default(), None, &mut |_| {}).unwrap();
        let store = open(&restored);
        assert_runs_match_index(&store);
        let directory = logs(&store);
        assert!(expected.iter().all(|(id, batches)| contents(&directory.get(id).unwrap()) == *batches), "{step:?}");
    };
    with_hook(back_up, || sweep(&node.disk.0));
    assert_eq!(node.sort(), 2);
}

/// Sorts everything at every third commit.
struct SortedDisk(RealDisk, usize);

impl SortedDisk {
    fn run(model: impl FnOnce(&mut Self)) {
        let temp = tempfile::tempdir().unwrap();
        let store = open(temp.path());
        stamp(&store);
        let mut disk = Self(RealDisk(store.clone()), 0);
        model(&mut disk);
        assert_runs_match_index(&store);
    }
}

impl TestDisk for SortedDisk {
    fn store(&self) -> Arc<dyn LogStore> {
        self.0.store()
    }
    fn commit(&mut self, log: &Arc<PartitionLog>, writes: usize) -> usize {
        self.0.commit(log, writes);
        self.1 += 1;
        if self.1 % 3 == 1 {
            seal(&self.0.0);
            sweep(&self.0.0);
        }
        0
    }
    fn queued(&self) -> usize {
        0
    }
    fn crash(&mut self, log: &Arc<PartitionLog>, kept: usize) {
        self.0.crash(log, kept);
        sweep(&self.0.0);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, max_shrink_iters: 50, ..ProptestConfig::default() })]

    #[test]
    fn a_sorted_log_equals_a_vector(ops in prop_oneof![model_test::ops(60), model_test::transactions::ops(60)]) {
        SortedDisk::run(|disk| model_test::run(disk, &ops));
    }

    #[test]
    fn a_sorted_tiered_log_equals_the_model(ops in model_test::tiering::ops(40)) {
        SortedDisk::run(|disk| model_test::run(disk, &ops));
    }
}

#[test]
fn a_sorted_and_compacted_log_agrees_with_its_history() {
    rookery_testing::every_seed(rookery_testing::seeds(4, 200), |seed| {
        SortedDisk::run(|disk| compaction_model::run(disk, seed).unwrap());
        Ok(())
    });
}
