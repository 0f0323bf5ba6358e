//! Tests the reclaiming of disk space while a RocksDB table is damaged.
//!
//! The table maps each batch's key to its *location* in a segment file. A segment that a damaged
//! block may point into is *pinned*: it is not removed or relocated. Each retention *class* has its
//! own column family.

use super::super::super::partition_log::PartitionLog;
use super::super::super::{LogDirectory, LogStore, StoreHealth};
use super::super::RocksDbStore;
use super::super::tests::{EVERYTHING, append, logs, new_partition, newest_journal, open, synced};
use super::tables::SMALL_TABLES_MAX;
use super::tests::{SHORT, seal, tables, with_pass};
use super::*;
use crate::LogClass;
use crate::rocksdb::database::class_family;
use bytes::Bytes;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

const CLASS: LogClass = LogClass::Infinite;
/// The first entry of a table: three lengths, then 20 bytes of key and 16 of location.
const FIRST_LENGTH: u64 = 1;
const FIRST_KEY: u64 = 3;
const FIRST_LOCATION: u64 = 23;

/// Three logs of one class, in key order, and the table that holds their keys.
struct Indexed {
    store: Arc<RocksDbStore>,
    directory: LogDirectory,
    /// An empty log, whose keys will fall into the gap of the table's first block.
    later: Arc<PartitionLog>,
    /// A log whose keys fill about four blocks.
    hit: Arc<PartitionLog>,
    written: Vec<Bytes>,
    /// The only log in `old_segment`.
    old: Arc<PartitionLog>,
    old_segment: PathBuf,
    table: PathBuf,
    intact: Vec<u8>,
    temp: tempfile::TempDir,
}

impl Indexed {
    fn new() -> Self {
        let temp = tempfile::tempdir().unwrap();
        let store = open(temp.path());
        let directory = logs(&store);
        let [later, hit, old] = [(); 3].map(|()| directory.get_or_create(new_partition(), CLASS).unwrap());
        for _ in 0..10 {
            append(&hit, 50, 600);
            seal(&store);
        }
        let written = hit.read(0, i64::MAX, EVERYTHING).unwrap().batches;
        append(&old, 10, 100_000);
        let old_segment = newest_journal(temp.path());
        store.reclaim().unwrap();
        let compact = |engine: &Engine| {
            let db = engine.index.current()?;
            db.compact_range_cf(&class_family(db, CLASS), None::<&[u8]>, None::<&[u8]>);
            Ok(())
        };
        store.with_engine(compact).unwrap();
        let [table] = &tables(&store, CLASS)[..] else { panic!("not one table") };
        let table = temp.path().join("log").join(&table.name[1..]);
        let intact = fs::read(&table).unwrap();
        Self { store, directory, later, hit, written, old, old_segment, table, intact, temp }
    }

    fn overwrite(&self, at: u64, bytes: &[u8]) {
        fs::File::options().write(true).open(&self.table).unwrap().write_all_at(bytes, at).unwrap();
    }

    /// Flips two bits, because a reclaim pass would correct one.
    fn flip(&self, at: u64) {
        self.overwrite(at, &[self.intact[at as usize] ^ 0x60]);
    }

    /// Deletes `old`, and a new log that shares a segment with `later`. Checks that the new
    /// segment is freed and that no batch is lost. Returns whether `old_segment` was freed.
    fn reclaim_beside_damage(&self) -> bool {
        self.store.reclaim().unwrap();
        assert_eq!(self.store.table_damage().unwrap().families, [CLASS.column_family()]);
        seal(&self.store);
        let new = self.directory.get_or_create(new_partition(), LogClass::Hours1).unwrap();
        append(&new, 10, 100_000);
        append(&self.later, 5, 1000);
        let new_segment = newest_journal(self.temp.path());
        for log in [&new, &self.old] {
            self.directory.delete(&log.topic_id_partition()).unwrap();
        }
        self.store.set_space_pressure(SHORT);
        self.store.reclaim().unwrap();
        assert!(!new_segment.exists(), "the damage stops reclaiming");
        assert_eq!(self.store.health(), StoreHealth::Online);

        // The repaired table shows whether every batch is still there.
        self.overwrite(0, &self.intact);
        assert!(self.hit.read(0, i64::MAX, EVERYTHING).unwrap().batches == self.written);
        assert_eq!(self.later.read(0, i64::MAX, EVERYTHING).unwrap().batches.len(), 5);
        !self.old_segment.exists()
    }
}

#[test]
fn a_damaged_key_or_location_keeps_every_batch() {
    for at in [FIRST_KEY, FIRST_LOCATION + 3] {
        let indexed = Indexed::new();
        indexed.flip(at);
        assert!(!indexed.reclaim_beside_damage(), "byte {at}");
    }
}

#[test]
fn the_batches_between_and_after_damaged_blocks_are_kept() {
    let indexed = Indexed::new();
    for offset in [0, 330] {
        // A location ends with its batch's CRC, which these batches share with every fiftieth.
        let crc = &indexed.written[offset][17..21];
        let mut places = (0..indexed.intact.len()).filter(|at| indexed.intact[*at..].starts_with(crc));
        indexed.flip(places.nth(offset / 50).unwrap() as u64);
    }
    assert!(!indexed.reclaim_beside_damage());
}

#[test]
fn wherever_bits_flip_each_live_batch_is_visited_once_or_pinned() {
    let indexed = Indexed::new();
    // Tombstones and keys of a newer table, and of the memtable, within the table's range.
    indexed.hit.advance_log_start(60, Default::default()).unwrap();
    indexed.hit.truncate_to(450, indexed.hit.end(), 0).unwrap();
    append(&indexed.hit, 20, 700);
    indexed.store.with_engine(Engine::checkpoint).unwrap();
    append(&indexed.later, 5, 700);
    with_pass(&indexed.store, |pass| {
        let mut walk = || {
            let mut visited = BTreeMap::new();
            *pass.history = History::default();
            pass.walk(CLASS.column_family(), |id, at| {
                assert!(visited.insert((id, at[0].last_offset), at[0].location).is_none())
            })
            .unwrap();
            (visited, std::mem::take(&mut pass.pinned))
        };
        let (live, _) = walk();
        for at in (0..indexed.intact.len()).step_by(53) {
            indexed.flip(at as u64);
            let (visited, pinned) = walk();
            indexed.overwrite(at as u64, &indexed.intact[at..=at]);
            assert!(visited.iter().all(|(key, location)| live.get(key) == Some(location)), "byte {at}");
            assert!(
                live.iter().all(|(key, to)| visited.contains_key(key) || pinned.contains(&to.segment)),
                "byte {at}"
            );
        }
    });
}

#[test]
fn an_illegible_block_pins_the_segments_that_existed_when_it_was_found() {
    for (at, bytes) in [(FIRST_LENGTH, &[23][..]), (0, &[0; 8192])] {
        let indexed = Indexed::new();
        indexed.overwrite(at, bytes);
        assert!(!indexed.reclaim_beside_damage());
        assert!(indexed.store.table_damage().unwrap().pinned_bytes >= 1_000_000);
    }
}

#[test]
fn an_illegible_block_pins_nothing_once_its_records_are_deleted() {
    for is_log_deleted in [false, true] {
        let indexed = Indexed::new();
        indexed.overwrite(0, &[0; 512]);
        indexed.directory.delete(&indexed.old.topic_id_partition()).unwrap();
        indexed.hit.advance_log_start(20, Default::default()).unwrap();
        indexed.store.reclaim().unwrap();
        assert!(indexed.old_segment.exists(), "the block has live keys");
        match is_log_deleted {
            true => indexed.directory.delete(&indexed.hit.topic_id_partition()).unwrap(),
            false => drop(indexed.hit.advance_log_start(300, Default::default()).unwrap()),
        }
        indexed.store.reclaim().unwrap();
        assert!(!indexed.old_segment.exists());
        assert_eq!(indexed.store.table_damage(), None);
        if !is_log_deleted {
            assert!(indexed.hit.read(300, i64::MAX, EVERYTHING).unwrap().batches == indexed.written[300..]);
        }
    }
}

#[test]
fn an_illegible_block_pins_for_a_log_that_has_changed_its_class() {
    let indexed = Indexed::new();
    indexed.hit.set_class(LogClass::Hours1).unwrap();
    indexed.overwrite(0, &[0; 512]);
    assert!(!indexed.reclaim_beside_damage());
}

#[test]
fn a_restart_does_not_extend_the_pin_of_an_illegible_block() {
    let indexed = Indexed::new();
    indexed.overwrite(0, &[0; 512]);
    indexed.store.reclaim().unwrap();
    seal(&indexed.store);
    let new = indexed.directory.get_or_create(new_partition(), LogClass::Hours1).unwrap();
    append(&new, 10, 100_000);
    let new_segment = newest_journal(indexed.temp.path());
    for log in [&new, &indexed.old] {
        indexed.directory.delete(&log.topic_id_partition()).unwrap();
    }
    indexed.store.reopen().unwrap();
    indexed.store.reclaim().unwrap();
    assert!(!new_segment.exists() && indexed.old_segment.exists());
    indexed.overwrite(0, &indexed.intact);
    let hit = logs(&indexed.store).get(&indexed.hit.topic_id_partition()).unwrap();
    assert!(hit.read(0, i64::MAX, EVERYTHING).unwrap().batches == indexed.written);
}

#[test]
fn a_class_with_a_damaged_table_frees_small_batches_and_keeps_few_tables() {
    let indexed = Indexed::new();
    indexed.flip(FIRST_KEY);
    let log = indexed.directory.get_or_create(new_partition(), CLASS).unwrap();
    for _ in 0..3 * SMALL_TABLES_MAX {
        log.advance_log_start(log.offsets().log_end, Default::default()).unwrap();
        synced(&log);
        append(&log, 5, 400);
        indexed.store.reclaim().unwrap();
        assert!(tables(&indexed.store, CLASS).len() <= 1 + SMALL_TABLES_MAX);
    }
    let values: u64 = tables(&indexed.store, CLASS).iter().map(|table| table.num_entries - table.num_deletions).sum();
    assert!(values <= 510 + 5 * SMALL_TABLES_MAX as u64, "{values}");
    assert_eq!(log.read(log.offsets().log_start, i64::MAX, EVERYTHING).unwrap().batches.len(), 5);
    assert_eq!(indexed.store.health(), StoreHealth::Online);
}

#[test]
fn a_merge_leaves_out_a_table_whose_damage_no_read_has_met() {
    let indexed = Indexed::new();
    indexed.flip(FIRST_KEY);
    let log = indexed.directory.get_or_create(new_partition(), CLASS).unwrap();
    for _ in 0..3 * SMALL_TABLES_MAX {
        append(&log, 1, 100);
        indexed.store.with_engine(Engine::checkpoint).unwrap();
        indexed.store.merge_tables().unwrap();
    }
    append(&log, 1, 100);
    assert_eq!((indexed.store.health(), indexed.store.damaged_tables()), (StoreHealth::Online, 1));
}
