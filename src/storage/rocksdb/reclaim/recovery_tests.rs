//! Tests how a store with a damaged RocksDB table or damaged *lists* (the stored summaries of what
//! each segment holds) returns to normal.
//!
//! A column family with a damaged table is *marked*: it is not compacted, and its small batches are
//! not *sorted* into *extents*, which have one index entry for many batches. `sweep` runs the
//! garbage collector until it has nothing left to do.

use super::super::RocksDbStore;
use super::super::tests::{EVERYTHING, files_ending, leader, logs, new_partition, open, synced};
use super::extent_tests::{assert_runs_match_index, stamp, sweep};
use super::tests::{seal, with_pass};
use super::*;
use crate::batch_header::testing::TestBatch;
use crate::rocksdb::changes::{Changes, FamilyId};
use crate::rocksdb::keys::{DEFAULT, RUN_PREFIX, TIME};
use crate::{LogDirectory, LogStore, PartitionLog, StoreHealth};
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// A class whose tables hold the small batches themselves.
const CLASS: LogClass = LogClass::Compacted;
const SECTOR: [u8; 512] = [0; 512];

struct Node {
    directory: LogDirectory,
    store: Arc<RocksDbStore>,
    temp: tempfile::TempDir,
}

impl Node {
    fn new() -> Self {
        let temp = tempfile::tempdir().unwrap();
        let store = open(temp.path());
        stamp(&store);
        Self { directory: logs(&store), store, temp }
    }

    fn log(&self, class: LogClass) -> Arc<PartitionLog> {
        self.directory.get_or_create(new_partition(), class).unwrap()
    }

    fn delete(&self, log: &PartitionLog) {
        self.directory.delete(&log.topic_id_partition()).unwrap();
        self.store.commit_queue(self.store.generation()).unwrap().settle().unwrap();
    }

    fn restart(&mut self) {
        self.store.reopen().unwrap();
        self.directory = logs(&self.store);
    }

    fn read(&self, log: &PartitionLog) -> Result<Vec<Bytes>, StorageError> {
        let log = self.directory.get(&log.topic_id_partition()).unwrap();
        log.read(log.local_start(), i64::MAX, EVERYTHING).map(|read| read.batches)
    }

    fn checkpoint(&self) {
        self.store.with_engine(Engine::checkpoint).unwrap();
    }

    /// Merges the column family into its last level.
    fn compact(&self, family: &'static str) {
        let job = with_pass(&self.store, |pass| pass.job(family));
        job.compact(::rocksdb::BottommostLevelCompaction::Force).unwrap();
    }

    fn largest_table(&self, family: &str) -> PathBuf {
        let tables = self.store.with_engine(|engine| engine.index.live_files()).unwrap();
        let largest = tables.iter().filter(|table| table.column_family_name == family).max_by_key(|table| table.size);
        self.temp.path().join("log").join(&largest.unwrap().name[1..])
    }

    /// Reads the column family, as the scrub would in time.
    fn find_damage(&self, family: &str) {
        with_pass(&self.store, |pass| pass.count_keys(family)).unwrap();
        assert_eq!(self.marked(), [family]);
    }

    fn marked(&self) -> Vec<String> {
        self.store.table_damage().map_or_else(Vec::new, |damage| damage.families)
    }

    /// Whether new interleaved batches of a class are sorted into one extent per log.
    fn sorts(&self, class: LogClass) -> bool {
        let logs = [self.log(class), self.log(class)];
        (0..20).for_each(|_| logs.iter().for_each(|log| write(log, 1, 1000)));
        let count = || with_pass(&self.store, |pass| pass.walk(class.column_family(), |_, _| {})).unwrap().count;
        let before = count();
        seal(&self.store);
        sweep(&self.store);
        assert!(logs.iter().all(|log| self.read(log).unwrap().len() == 20));
        count() <= before - 38
    }

    fn assert_is_normal(&self) {
        assert_runs_match_index(&self.store);
        assert_eq!((self.marked(), self.store.sorting_problem()), (Vec::new(), None));
        assert!(!self.temp.path().join("log.damaged").exists() && files_ending(self.temp.path(), "rebuild").is_empty());
        assert!(self.sorts(CLASS));
        let options = fs::read_dir(self.temp.path().join("log")).unwrap().map(|entry| entry.unwrap().path());
        let options = options.filter(|path| path.to_string_lossy().contains("/OPTIONS-")).max().unwrap();
        assert!(!fs::read_to_string(options).unwrap().contains("disable_auto_compactions=true"));
        [DEFAULT, TIME, CLASS.column_family()].into_iter().for_each(|family| self.compact(family));
        self.checkpoint();
        assert_eq!(self.store.health(), StoreHealth::Online);
    }
}

fn write(log: &Arc<PartitionLog>, count: usize, payload: usize) {
    for number in 0..count {
        let batch = TestBatch { payload: vec![number as u8; payload], ..TestBatch::default() };
        log.append_as_leader(batch.build(), leader()).unwrap();
    }
    synced(log);
}

fn overwrite(path: &Path, at: usize, bytes: &[u8]) {
    fs::File::options().write(true).open(path).unwrap().write_all_at(bytes, at as u64).unwrap();
}

fn position(path: &Path, bytes: &[u8]) -> usize {
    fs::read(path).unwrap().windows(bytes.len()).position(|window| window == bytes).unwrap()
}

#[test]
fn a_damaged_table_stays_for_its_records_and_stops_only_the_sorting_of_its_class() {
    for is_in_last_level in [false, true] {
        let mut node = Node::new();
        let [before, hit, after] = [(); 3].map(|()| node.log(CLASS));
        [&before, &hit, &after].into_iter().for_each(|log| write(log, 200, 100));
        let written = [&before, &hit, &after].map(|log| node.read(log).unwrap());
        node.checkpoint();
        if is_in_last_level {
            node.compact(CLASS.column_family());
        }
        let table = node.largest_table(CLASS.column_family());
        let intact = fs::read(&table).unwrap();
        let middle = intact.len() / 2;
        overwrite(&table, middle, &SECTOR);
        // The segments so far are pinned.
        sweep(&node.store);
        seal(&node.store);

        assert!(node.sorts(LogClass::Infinite));
        assert!(!node.sorts(CLASS));
        assert_eq!(node.marked(), [CLASS.column_family()]);
        assert!(node.store.sorting_problem().unwrap().contains(CLASS.column_family()));
        overwrite(&table, 0, &intact);
        assert!(node.read(&hit).unwrap() == written[1], "the table was dropped too early");

        overwrite(&table, middle, &SECTOR);
        node.delete(&hit);
        fs::write(node.temp.path().join("log/base.7.rebuild"), "left by a crash").unwrap();
        node.restart();
        assert!(node.store.wants_to_reclaim());
        node.assert_is_normal();
        node.restart();
        assert!(node.marked().is_empty());
        assert!(node.read(&before).unwrap() == written[0] && node.read(&after).unwrap() == written[2]);
    }
}

#[test]
fn keys_that_a_dropped_table_had_deleted_or_replaced_do_not_return() {
    let mut node = Node::new();
    let [truncated, trimmed, hit] = [(); 3].map(|()| node.log(CLASS));
    [&truncated, &trimmed].into_iter().for_each(|log| write(log, 100, 100));
    node.compact(CLASS.column_family());
    truncated.truncate_to(50, truncated.end(), 0).unwrap();
    write(&truncated, 5, 200);
    trimmed.advance_log_start(40, Default::default()).unwrap();
    write(&hit, 300, 100);
    node.checkpoint();
    let written = [&truncated, &trimmed].map(|log| node.read(log).unwrap());
    let table = node.largest_table(CLASS.column_family());
    overwrite(&table, 30_000, &SECTOR);
    node.find_damage(CLASS.column_family());

    hit.advance_log_start(250, Default::default()).unwrap();
    sweep(&node.store);
    assert!(node.marked().is_empty());
    assert_eq!(with_pass(&node.store, |pass| pass.count_keys(CLASS.column_family())).unwrap().count, 55 + 60 + 50);
    node.restart();
    assert!([&truncated, &trimmed].map(|log| node.read(log).unwrap()) == written);
    node.assert_is_normal();
}

#[test]
fn a_log_that_only_a_seek_leads_into_the_damage_is_readable_again() {
    let node = Node::new();
    let [earlier, hit] = [(); 2].map(|()| node.log(CLASS));
    write(&earlier, 10, 100);
    node.compact(CLASS.column_family());
    write(&hit, 100, 100);
    node.checkpoint();
    let written = node.read(&earlier).unwrap();
    overwrite(&node.largest_table(CLASS.column_family()), 0, &SECTOR);
    node.find_damage(CLASS.column_family());
    node.delete(&hit);
    node.assert_is_normal();
    assert!(node.read(&earlier).unwrap() == written);
}

#[test]
fn a_flipped_bit_in_any_block_is_corrected_in_its_table() {
    let node = Node::new();
    let log = node.log(CLASS);
    write(&log, 30, 100);
    sweep(&node.store);
    node.compact(CLASS.column_family());
    let written = node.read(&log).unwrap();
    let table = node.largest_table(CLASS.column_family());
    let intact = fs::read(&table).unwrap();
    // The first key, a batch, and the end of the first block with its checksum.
    let block_end = position(&table, &written[23]);
    for at in (0..24).step_by(3).chain([1000]).chain((block_end - 45..block_end).step_by(2)) {
        overwrite(&table, at, &[intact[at] ^ 1 << (at % 8)]);
        node.find_damage(CLASS.column_family());
        node.store.reclaim().unwrap();
        assert!(node.marked().is_empty() && fs::read(&table).unwrap() == intact, "byte {at}");
    }
    node.assert_is_normal();
    assert!(node.read(&log).unwrap() == written);
}

#[test]
fn a_table_is_not_rebuilt_after_a_read_has_corrected_the_bit_that_marked_it() {
    let node = Node::new();
    let log = node.log(CLASS);
    write(&log, 30, 100);
    sweep(&node.store);
    node.compact(CLASS.column_family());
    let table = node.largest_table(CLASS.column_family());
    let intact = fs::read(&table).unwrap();
    overwrite(&table, 100, &[intact[100] ^ 1]);
    node.find_damage(CLASS.column_family());
    node.store.read_batches(crate::LocalPartitionId(0), CLASS, 0..30, 0).unwrap();
    assert!(fs::read(&table).unwrap() == intact);
    node.store.reclaim().unwrap();
    assert!(node.marked().is_empty() && node.largest_table(CLASS.column_family()) == table);
}

#[test]
fn a_block_with_more_than_a_flipped_bit_stays_unchanged_until_its_records_are_deleted() {
    let node = Node::new();
    let log = node.log(CLASS);
    write(&log, 100, 100);
    node.checkpoint();
    let written = node.read(&log).unwrap();
    let table = node.largest_table(CLASS.column_family());
    overwrite(&table, position(&table, &written[40]) + 100, b"damage");
    let damaged = fs::read(&table).unwrap();
    assert!(matches!(log.scrub(40, usize::MAX), Err(StorageError::Corrupt(_))));
    assert_eq!(node.marked(), [CLASS.column_family()]);
    sweep(&node.store);
    assert_eq!(node.marked(), [CLASS.column_family()]);
    assert!(fs::read(&table).unwrap() == damaged);

    log.advance_log_start(80, Default::default()).unwrap();
    node.assert_is_normal();
    assert!(node.read(&log).unwrap() == written[80..]);
}

#[test]
fn an_unfinished_copy_needs_its_batches_of_an_earlier_class() {
    let (node, other) = (Node::new(), Node::new());
    let source = other.log(CLASS);
    write(&source, 200, 100);
    source.set_class(LogClass::Infinite).unwrap();
    write(&source, 1, 100);
    let mut copy = crate::LogCopy::begin(source, node.store.clone()).unwrap();
    while !copy.step(usize::MAX).unwrap() {}
    node.store.commit_queue(node.store.generation()).unwrap().settle().unwrap();
    node.checkpoint();
    overwrite(&node.largest_table(CLASS.column_family()), 10_000, &SECTOR);
    node.find_damage(CLASS.column_family());
    sweep(&node.store);
    assert_eq!(node.marked(), [CLASS.column_family()]);

    drop(copy);
    node.store.commit_queue(node.store.generation()).unwrap().settle().unwrap();
    node.assert_is_normal();
}

#[test]
fn a_flipped_bit_in_a_segment_number_costs_no_batch() {
    let node = Node::new();
    let log = node.log(CLASS);
    write(&log, 1, 100_000);
    let written = node.read(&log).unwrap();
    let segment = files_ending(node.temp.path(), "journal").pop_last().unwrap();
    let id = SegmentId::of_name(segment.file_name().unwrap().to_str().unwrap()).unwrap();
    let location = crate::journal::Location::of(&written[0], id, position(&segment, &written[0][..21]) as u64);
    seal(&node.store);
    node.checkpoint();
    let table = node.largest_table(CLASS.column_family());
    overwrite(&table, position(&table, &location.encode()), &[0x10]);
    sweep(&node.store);
    node.assert_is_normal();
    assert!(node.read(&log).unwrap() == written);
}

#[test]
fn a_compaction_does_not_meet_damage_under_a_tombstone() {
    let node = Node::new();
    let [hit, kept] = [(); 2].map(|()| node.log(CLASS));
    write(&hit, 1000, 400);
    write(&kept, 10, 100);
    node.checkpoint();
    overwrite(&node.largest_table(CLASS.column_family()), 100_000, &SECTOR);
    node.delete(&hit);
    node.assert_is_normal();
    assert_eq!(node.read(&kept).unwrap().len(), 10);
}

#[test]
fn a_damaged_time_index_stops_no_sorting_and_recovers_with_the_deletion_of_its_log() {
    let node = Node::new();
    let [hit, kept] = [(); 2].map(|()| node.log(LogClass::Infinite));
    write(&hit, 200, 66_000);
    write(&kept, 3, 66_000);
    node.compact(TIME);
    overwrite(&node.largest_table(TIME), 100, &SECTOR);
    node.find_damage(TIME);
    assert!(node.sorts(CLASS));
    node.delete(&hit);
    node.assert_is_normal();
    assert_eq!(node.store.time_entries(crate::LocalPartitionId(1), 0..i64::MAX, 10).unwrap().len(), 3);
}

#[test]
fn lists_in_a_damaged_table_are_derived_again() {
    let mut node = Node::new();
    let logs = Vec::from_iter((0..200).map(|_| node.log(CLASS)));
    logs.iter().for_each(|log| write(log, 1, 1000));
    seal(&node.store);
    sweep(&node.store);
    node.compact(DEFAULT);
    let written = Vec::from_iter(logs.iter().map(|log| node.read(log).unwrap()));
    let table = node.largest_table(DEFAULT);
    // The runs take the last 30 KB.
    overwrite(&table, fs::read(&table).unwrap().len() - 10_000, &SECTOR);
    node.restart();
    node.find_damage(DEFAULT);
    node.assert_is_normal();
    node.restart();
    assert!(logs.iter().map(|log| node.read(log).unwrap()).eq(written));
}

#[test]
fn lists_that_cannot_be_decoded_are_derived_again() {
    let node = Node::new();
    let log = node.log(CLASS);
    write(&log, 10, 1000);
    seal(&node.store);
    sweep(&node.store);
    let mut changes = Changes::default();
    changes.put(FamilyId::DEFAULT, &[RUN_PREFIX, CLASS as u8, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 9], b"damage");
    node.store.commit_queue(node.store.generation()).unwrap().run(|writer| writer.commit_changes(changes)).unwrap();
    write(&log, 10, 1000);
    node.store.reclaim().unwrap();
    assert!(node.store.sorting_problem().is_some());
    node.assert_is_normal();
    assert_eq!(node.read(&log).unwrap().len(), 20);
}
