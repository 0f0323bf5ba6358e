//! A randomized test of salvage, the rebuild of a damaged index. It damages one random place in a
//! random file of a small store: a flipped bit, a zeroed sector or an unreadable one. The store
//! must open, and never serve an altered record or skip one in silence. After one
//! `rookery salvage`, all that it lacks is in the report.

use super::history::{
    Content, Contents, Ending, RELEASES, assert_as_reported, assert_has_all_logs, open_like_a_node, released,
    run_command, template,
};
use crate::batch_header::header_of;
use crate::journal::bad_sectors;
use crate::rocksdb::RocksDbStore;
use crate::rocksdb::journal_tests::{image_of, overwrite};
use crate::rocksdb::sector_tests::{Disk, with_disk};
use crate::tail_cache::TailCache;
use crate::{LogConfig, LogDirectory, LogStore, PartitionLog, ReadLimit, StoreHealth};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rookery_raft::ids::TopicIdPartition;
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tempfile::TempDir;

/// Three endings with and without extents, then the two `RELEASES`.
const KINDS: usize = 8;

fn store_of_kind(kind: usize) -> (TempDir, Contents) {
    match kind {
        6.. => released(RELEASES[kind - 6]),
        _ => template(kind % 2 == 1, [Ending::Killed, Ending::Closed, Ending::Restarted][kind / 2]),
    }
}

/// Damages one place, and returns a description of that.
fn damage(directory: &Path, disk: &Disk, random: &mut StdRng) -> String {
    let entries =
        [directory.to_owned(), directory.join("log")].into_iter().flat_map(|path| fs::read_dir(path).unwrap());
    let is_target = |path: &PathBuf| {
        let is_other = path.extension().is_some_and(|extension| extension == "trash");
        // A release has written no copy of it.
        let is_only_identity = path.ends_with("directory.json") && !directory.join(".directory.json").exists();
        path.is_file() && path.metadata().unwrap().len() > 0 && !is_other && !is_only_identity
    };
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

/// The batches that can be read without an operator.
fn readable(store: &Arc<RocksDbStore>, written: &Contents, case: &str) -> BTreeSet<(TopicIdPartition, i64)> {
    // A compaction that meets the damage fails the store, once for each column family.
    for _ in 0..3 {
        let config = LogConfig { tail_cache: Arc::new(TailCache::new(0)), producer_snapshot_bytes: 1 << 20 };
        let found = LogDirectory::open(store.clone(), config, 0).map(|directory| {
            let of_log = |(id, written)| {
                let log = directory.get(id);
                assert!(log.is_some() || store.log_lost(), "{case}: a log is missing");
                let offsets = log.map(|log| readable_offsets(&log, written, store.log_lost(), case));
                offsets.into_iter().flatten().map(|offset| (*id, offset))
            };
            written.iter().flat_map(of_log).collect()
        });
        if store.health() == StoreHealth::Online {
            return found.expect(case);
        }
        store.reopen().expect(case);
    }
    panic!("{case}: the store keeps failing");
}

fn readable_offsets(log: &PartitionLog, written: &Content, has_loss: bool, case: &str) -> Vec<i64> {
    if log.failure().is_some() {
        return Vec::new();
    }
    let end = log.offsets().log_end;
    assert!(has_loss || end == written.end, "{case}: {:?}", log.offsets());
    assert!(has_loss || log.unreadable().is_some() || log.local_start() == written.start, "{case}");
    let is_read = |offset: &i64| {
        let read = log.read(*offset, i64::MAX, ReadLimit { max_bytes: 0, at_least_one: true });
        let Ok(read) = read else { return false };
        let found = read.batches.first().map(|batch| header_of(batch).unwrap());
        assert!(read.batches.first() == written.batches.get(offset), "{case}: offset {offset} is {found:?}");
        true
    };
    written.batches.range(..end).map(|(offset, _)| *offset).filter(is_read).collect()
}

#[test]
fn damage_in_any_file_alters_and_hides_no_record() {
    with_disk(|disk| {
        let stores: [OnceCell<_>; KINDS] = Default::default();
        let mut outcomes = BTreeMap::<&str, usize>::new();
        for seed in rookery_testing::seeds(32, 1) {
            let kind = seed as usize % KINDS;
            let (template, written) = stores[kind].get_or_init(|| store_of_kind(kind));
            let image = image_of(template.path());
            let case = format!("seed {seed}, {}", damage(image.path(), disk, &mut StdRng::seed_from_u64(seed)));
            // The sector belongs to a path, which names another file once the index is replaced.
            let follow_swap = || {
                let is_segment = case.ends_with(".journal") || case.ends_with(".moved");
                let is_replaced =
                    case.ends_with("/directory.json") || (!is_segment && image.path().join("log.old-1").exists());
                if is_replaced {
                    disk.heal();
                    bad_sectors::forget(Path::new(case.rsplit(' ').next().unwrap()));
                }
                is_replaced
            };
            let opened = open_like_a_node(image.path());
            let store = if follow_swap() { opened.or_else(|_| open_like_a_node(image.path())) } else { opened };
            let store = store.expect(&case);
            let before = readable(&store, written, &case);
            (0..3).for_each(|_| drop(store.reclaim()));
            store.reopen().expect(&case);
            let after = readable(&store, written, &case);
            assert!(after.is_superset(&before), "{case}: {} of {} remain", after.len(), before.len());
            store.close().ok();
            drop(store);

            let all: usize = written.values().map(|log| log.batches.len()).sum();
            let report = run_command(image.path());
            follow_swap();
            let lacking = assert_as_reported(image.path(), written, &report, &case);
            assert!(all - lacking >= after.len(), "{case}: the salvage has lost readable batches");
            assert_has_all_logs(written, &report, &case);
            let outcome = match lacking {
                0 if after.len() == all => "complete",
                0 => "complete after the command",
                _ => "lost what the report names",
            };
            if lacking > 0 {
                println!("{case}: {outcome}, {lacking} of {all} batches");
            }
            *outcomes.entry(outcome).or_default() += 1;
            disk.heal();
        }
        println!("{outcomes:?}");
    });
}
