//! Damages one random place in a random file of a small store: a flipped bit, a zeroed sector or an
//! unreadable one. The store may refuse to open, or report what it lacks. It must never serve an
//! altered record, skip one in silence, or lose more by reclaiming.

use super::extent_tests::{stamp, sweep};
use super::tests::seal;
use crate::batch_header::testing::TestBatch;
use crate::rocksdb::RocksDbStore;
use crate::rocksdb::journal_tests::{image_of, overwrite};
use crate::rocksdb::sector_tests::{Disk, with_disk};
use crate::rocksdb::tests::{EVERYTHING, leader, logs, new_partition, open, synced, try_open};
use crate::tail_cache::TailCache;
use crate::{LogClass, LogConfig, LogDirectory, LogStore, PartitionLog, StoreHealth};
use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rookery_raft::ids::TopicIdPartition;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tempfile::TempDir;

/// The batches of each log, by offset.
type Written = BTreeMap<TopicIdPartition, BTreeMap<i64, Bytes>>;

fn write(logs: &[Arc<PartitionLog>], rounds: usize, random: &mut StdRng) {
    for _ in 0..rounds {
        for log in logs {
            let length = [100, 100, 100, 1000, 1000, 5000, 20_000][random.random_range(0..7)];
            let batch = TestBatch { payload: vec![random.random_range(1..=255); length], ..TestBatch::default() };
            log.append_as_leader(batch.build(), leader()).unwrap();
        }
        logs.iter().for_each(synced);
    }
}

/// A store with truncated, deleted, sorted and recent batches.
fn template(has_extents: bool, is_killed: bool) -> (TempDir, Written) {
    let random = &mut StdRng::seed_from_u64(1);
    let temp = tempfile::tempdir().unwrap();
    let store = open(temp.path());
    if has_extents {
        stamp(&store);
    }
    let directory = logs(&store);
    let create = |class| directory.get_or_create(new_partition(), class).unwrap();
    let all = [LogClass::Hours256, LogClass::Hours256, LogClass::Hours256, LogClass::Infinite].map(create);
    write(&all, 40, random);
    seal(&store);
    sweep(&store);
    all[0].truncate_to(30, all[0].end(), 0).unwrap();
    all[1].advance_log_start(20).unwrap();
    write(&all, 10, random);
    all.iter().for_each(|log| log.checkpoint(log.offsets().log_end).unwrap());
    all.iter().for_each(synced);
    store.with_engine(super::Engine::checkpoint).unwrap();
    write(&all, 10, random);
    // Damage to the last commit looks like a torn write, so that one holds nothing of interest.
    write(&[create(LogClass::Hours1)], 1, random);
    let batches = |log: &Arc<PartitionLog>| {
        let start = log.offsets().log_start;
        (log.topic_id_partition(), (start..).zip(log.read(start, i64::MAX, EVERYTHING).unwrap().batches).collect())
    };
    let written = all.iter().map(batches).collect();
    if !is_killed {
        store.close().unwrap();
    }
    (image_of(temp.path()), written)
}

/// Returns what it has done.
fn damage(directory: &Path, disk: &Disk, random: &mut StdRng) -> String {
    let entries = [directory.to_owned(), directory.join("log")].into_iter().flat_map(|it| fs::read_dir(it).unwrap());
    let is_target =
        |path: &PathBuf| path.is_file() && path.metadata().unwrap().len() > 0 && !path.ends_with("directory.json");
    let files: BTreeSet<PathBuf> = entries.map(|entry| entry.unwrap().path()).filter(is_target).collect();
    let path = files.iter().nth(random.random_range(0..files.len())).unwrap();
    let content = fs::read(path).unwrap();
    let at = random.random_range(0..=content.iter().rposition(|byte| *byte != 0).unwrap_or(0));
    let kind = ["a flipped bit", "zeros", "an unreadable sector"][random.random_range(0..3)];
    match kind {
        "a flipped bit" => overwrite(path, at as u64, &[content[at] ^ 1 << random.random_range(0..8)]),
        "zeros" => overwrite(path, at as u64 / 512 * 512, &vec![0; 512.min(content.len() - at / 512 * 512)]),
        _ => disk.fail_byte(path, at as u64),
    }
    format!("{kind} at byte {at} of {}", path.display())
}

/// The offsets that can be read, or `None` if the logs do not load.
fn readable(store: &Arc<RocksDbStore>, written: &Written, case: &str) -> Option<BTreeSet<(TopicIdPartition, i64)>> {
    // A compaction that meets the damage fails the store, once for each column family.
    for _ in 0..3 {
        let config = LogConfig { tail_cache: Arc::new(TailCache::new(0)), producer_snapshot_bytes: 1 << 20 };
        let found = LogDirectory::open(store.clone(), config, 0).ok().map(|directory| {
            let of_log = |(id, batches)| {
                let log = directory.get(id);
                assert!(log.is_some() || store.log_lost(), "{case}: a log is missing");
                let offsets = log.map(|log| readable_offsets(&log, batches, store.log_lost(), case));
                offsets.into_iter().flatten().map(|offset| (*id, offset))
            };
            written.iter().flat_map(of_log).collect()
        });
        if store.health() == StoreHealth::Online {
            return found;
        }
        store.reopen().ok()?;
    }
    panic!("{case}: the store keeps failing");
}

fn readable_offsets(log: &PartitionLog, batches: &BTreeMap<i64, Bytes>, has_loss: bool, case: &str) -> Vec<i64> {
    if log.failure().is_some() {
        return Vec::new();
    }
    let (first, last) = (*batches.keys().next().unwrap(), *batches.keys().next_back().unwrap());
    let offsets = log.offsets();
    assert!(has_loss || (offsets.log_start, offsets.log_end) == (first, last + 1), "{case}: {offsets:?}");
    let is_read = |(offset, batch): &(&i64, &Bytes)| {
        let read = log.read(**offset, **offset + 1, EVERYTHING);
        read.inspect(|read| assert!(read.batches == [(*batch).clone()], "{case}: offset {offset} differs")).is_ok()
    };
    batches.range(..offsets.log_end).filter(is_read).map(|(offset, _)| *offset).collect()
}

#[test]
fn damage_in_any_file_alters_and_hides_no_record() {
    with_disk(|disk| {
        let templates = [0, 1, 2, 3].map(|kind| template(kind & 1 > 0, kind & 2 > 0));
        let mut outcomes = BTreeMap::<&str, usize>::new();
        for seed in rookery_testing::seeds(24, 1) {
            let (template, written) = &templates[seed as usize % templates.len()];
            let image = image_of(template.path());
            let case = format!("seed {seed}, {}", damage(image.path(), disk, &mut StdRng::seed_from_u64(seed)));
            let opened = try_open(image.path()).inspect_err(|error| println!("{case}: {error}")).ok();
            let outcome = match opened.and_then(|store| Some((readable(&store, written, &case)?, store))) {
                None => "does not open",
                Some((before, store)) => {
                    (0..3).for_each(|_| drop(store.reclaim()));
                    store.reopen().expect(&case);
                    let after = readable(&store, written, &case).expect(&case);
                    assert!(after.is_superset(&before), "{case}: {} of {} remain", after.len(), before.len());
                    if after.len() == written.values().map(BTreeMap::len).sum::<usize>() {
                        "complete"
                    } else {
                        "incomplete"
                    }
                }
            };
            *outcomes.entry(outcome).or_default() += 1;
            disk.heal();
        }
        println!("{outcomes:?}");
        let runs: usize = outcomes.values().sum();
        assert!(runs < 20 || outcomes.contains_key("complete"), "no store opened");
    });
}
