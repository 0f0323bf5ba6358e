//! Tests the store on a disk with unreadable sectors. Each test runs again in a process of its own,
//! in which a preloaded library fails the reads.

use super::journal_tests::{end, image_of, put};
use super::tests::{EVERYTHING, append, files_ending, logs, new_partition, newest_journal, open, recovered, try_open};
use super::{DataDirectory, QuorumLog, RocksDbStore, backup};
use crate::disk_space::SpacePressure;
use crate::{LogClass, LogDirectory, LogStore, PartitionLog, StorageError, StoreHealth};
use bytes::Bytes;
use rookery_raft::ids::NodeId;
use rookery_raft::quorum::QuorumStorageError;
use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

const SECTOR: u64 = 4096;
const CONTROL_FILE_VARIABLE: &str = "FAULTS_SECTORS";

/// The file that controls `tests/faults/clients/sectors.c`.
pub(super) struct Disk(File);

impl Disk {
    /// Fails every `stride`th of these sectors, in the files whose paths begin with `prefix`.
    fn fail(&self, prefix: &Path, sectors: Range<u64>, stride: u64) {
        self.heal();
        let numbers = [0, sectors.start, sectors.end, stride].map(u64::to_ne_bytes);
        self.0.write_all_at(&[&numbers.concat(), prefix.as_os_str().as_bytes(), &[0]].concat(), 8).unwrap();
        self.0.write_all_at(&1_u64.to_ne_bytes(), 0).unwrap();
    }

    pub fn fail_byte(&self, path: &Path, position: u64) {
        self.fail(path, position / SECTOR..position / SECTOR + 1, 1);
    }

    pub fn heal(&self) {
        self.0.write_all_at(&[0; 8], 0).unwrap();
    }

    fn failed_reads(&self) -> u64 {
        let mut count = [0; 8];
        self.0.read_exact_at(&mut count, 8).unwrap();
        u64::from_ne_bytes(count)
    }
}

pub(super) fn with_disk(test: impl FnOnce(&Disk)) {
    if let Some(control) = std::env::var_os(CONTROL_FILE_VARIABLE) {
        return test(&Disk(File::options().read(true).write(true).open(control).unwrap()));
    }
    let temp = tempfile::tempdir().unwrap();
    let (library, control) = (temp.path().join("sectors.so"), temp.path().join("sectors"));
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/faults/clients/sectors.c");
    assert!(Command::new("cc").args(["-shared", "-fPIC", source, "-o"]).arg(&library).status().unwrap().success());
    fs::write(&control, [0; 16]).unwrap();
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--show-output", "--exact", std::thread::current().name().unwrap()]);
    let output = command.env("LD_PRELOAD", library).env(CONTROL_FILE_VARIABLE, control).output().unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    println!("{report}{}", String::from_utf8_lossy(&output.stderr));
    assert!(report.contains("ok. 1 passed"));
}

struct Node {
    log: Arc<PartitionLog>,
    written: Vec<Bytes>,
    logs: LogDirectory,
    store: Arc<RocksDbStore>,
    segment: PathBuf,
    temp: tempfile::TempDir,
}

impl Node {
    fn new(batches: usize, bytes: usize) -> Self {
        let temp = tempfile::tempdir().unwrap();
        let store = open(temp.path());
        let logs = logs(&store);
        let log = logs.get_or_create(new_partition(), LogClass::Hours256).unwrap();
        (0..batches).for_each(|n| put(&log, vec![n as u8 | 1; bytes]));
        let written = log.read(0, i64::MAX, EVERYTHING).unwrap().batches;
        Self { log, written, logs, store, segment: newest_journal(temp.path()), temp }
    }

    fn batch_bytes(&self, offset: usize) -> Range<u64> {
        let batch = &self.written[offset];
        let start = super::journal_tests::position_of(&self.segment, &batch[..21]);
        start..start + batch.len() as u64
    }

    fn middle_of(&self, offset: usize) -> u64 {
        let bytes = self.batch_bytes(offset);
        bytes.start.midpoint(bytes.end)
    }

    fn read(&self, from: i64) -> Result<Vec<Bytes>, StorageError> {
        self.log.read(from, i64::MAX, EVERYTHING).map(|read| read.batches)
    }

    fn scrub(&self) -> Result<Vec<i64>, StorageError> {
        let mut next = Some(0);
        while let Some(offset) = next {
            next = self.log.scrub(offset, 1 << 20)?.next;
        }
        Ok(self.log.damaged().iter().map(|damage| damage.last_offset).collect())
    }

    fn repair(&self, offset: usize) {
        let copies = [(offset as i64, Some(self.written[offset].clone()))].into();
        self.log.repair_run(&copies, i64::MAX, Some(self.log.compaction_state())).unwrap().remove(0).unwrap();
        self.settle();
    }

    fn settle(&self) {
        let _ = self.store.commit_queue(self.store.generation()).and_then(|queue| queue.settle());
    }

    fn is_offline(&self) -> bool {
        // A read queues the failure for the commit thread, so this runs after it.
        self.store.commit_queue(self.store.generation()).and_then(|queue| queue.run(|_| Ok(()))).is_err()
    }

    fn await_offline(&self) {
        assert!(self.is_offline());
        while self.store.health() == StoreHealth::Online {
            std::thread::yield_now();
        }
    }
}

#[test]
fn an_unreadable_sector_damages_only_its_batch_until_that_is_repaired() {
    with_disk(|disk| {
        for (bytes, is_sealed) in [(5000, false), (5000, true), (100_000, true)] {
            let node = Node::new(20, bytes);
            if is_sealed {
                node.store.commit_queue(node.store.generation()).unwrap().run(|writer| writer.seal_above(0)).unwrap();
            }
            let sector = node.batch_bytes(7).start.next_multiple_of(SECTOR);
            let position = if bytes > 10_000 { node.middle_of(7) } else { sector };
            let overlaps = |offset: &usize| {
                let batch = node.batch_bytes(*offset);
                (batch.start / SECTOR..batch.end.div_ceil(SECTOR)).contains(&(position / SECTOR))
            };
            let hit: Vec<usize> = (0..20).filter(overlaps).collect();
            disk.fail_byte(&node.segment, position);
            assert!(node.read(0).unwrap() == node.written[..7]);
            let failed_reads = disk.failed_reads();
            assert!(matches!(node.read(7), Err(StorageError::Corrupt(_))));
            assert!(node.read(9).unwrap() == node.written[9..]);
            assert!(node.scrub().unwrap().into_iter().eq(hit.iter().map(|offset| *offset as i64)));
            assert_eq!(disk.failed_reads(), failed_reads, "a failing read is slow, so it is not repeated");
            hit.iter().for_each(|offset| node.repair(*offset));
            assert!(node.read(0).unwrap() == node.written);
            assert!(node.scrub().unwrap().is_empty() && !node.is_offline());
        }
    });
}

#[test]
fn a_disk_that_serves_no_file_goes_offline_without_damage() {
    with_disk(|disk| {
        let node = Node::new(5, 5000);
        disk.fail(node.temp.path(), 0..u64::MAX, 1);
        assert!(matches!(node.read(0), Err(StorageError::Offline(_))));
        node.await_offline();
        assert!(node.log.damaged().is_empty() && node.log.unreadable().is_none());
        disk.heal();
        node.store.reopen().unwrap();
        let log = logs(&node.store).get(&node.log.topic_id_partition()).unwrap();
        assert!(log.read(0, i64::MAX, EVERYTHING).unwrap().batches == node.written);
    });
}

#[test]
fn a_disk_with_many_new_unreadable_sectors_stays_offline() {
    with_disk(|disk| {
        let node = Node::new(80, 1 << 20);
        disk.fail(&node.temp.path().join("log/0"), 100..u64::MAX, 256);
        let error = node.scrub().unwrap_err().to_string();
        assert!(error.contains("keeps failing"), "{error}");
        node.await_offline();
        assert!(node.store.reopen().unwrap_err().to_string().contains("keeps failing"));
    });
}

#[test]
fn replay_continues_behind_an_unreadable_sector_in_a_batch() {
    with_disk(|disk| {
        let node = Node::new(20, 100_000);
        let image = image_of(node.temp.path());
        disk.fail_byte(&newest_journal(image.path()), node.middle_of(7));
        let store = open(image.path());
        let log = logs(&store).get(&node.log.topic_id_partition()).unwrap();
        assert!(!store.log_lost() && log.read(8, i64::MAX, EVERYTHING).unwrap().batches == node.written[8..]);
        assert!(matches!(log.read(7, i64::MAX, EVERYTHING), Err(StorageError::Corrupt(_))));
    });
}

#[test]
fn an_unreadable_last_commit_is_a_loss_and_not_a_torn_write() {
    with_disk(|disk| {
        let node = Node::new(5, 100_000);
        let (header, end) = (node.batch_bytes(4).start - 1, end(&node.store));
        let partition = node.log.topic_id_partition();
        for (position, expected) in [(node.middle_of(4), (true, 4)), (end + 3 * SECTOR, (false, 5))] {
            let image = image_of(node.temp.path());
            let segment = newest_journal(image.path());
            File::options().write(true).open(&segment).unwrap().set_len(end + 10 * SECTOR).unwrap();
            disk.fail_byte(&segment, position);
            assert_eq!(recovered(image.path(), partition), expected);
        }
        let image = image_of(node.temp.path());
        disk.fail_byte(&newest_journal(image.path()), header);
        assert!(open(image.path()).log_lost());
    });
}

#[test]
fn an_unreadable_block_of_a_table_is_damage_and_the_store_stays_online() {
    with_disk(|disk| {
        let node = Node::new(200, 100);
        node.store.reopen().unwrap();
        let log = logs(&node.store).get(&node.log.topic_id_partition()).unwrap();
        let tables = files_ending(node.temp.path(), "sst");
        disk.fail(tables.iter().max_by_key(|path| path.metadata().unwrap().len()).unwrap(), 0..1, 1);
        assert!(matches!(log.read(0, i64::MAX, EVERYTHING), Err(StorageError::Corrupt(_))));
        assert!(log.unreadable().is_some() && node.store.damaged_tables() == 1 && !node.is_offline());
        assert!(log.read(100, i64::MAX, EVERYTHING).unwrap().batches == node.written[100..]);
    });
}

#[test]
fn reclaim_and_backups_need_an_unreadable_sector_only_until_its_batch_is_repaired() {
    with_disk(|disk| {
        for is_repaired in [false, true] {
            let node = Node::new(20, 20_000);
            let gone = new_partition();
            append(&node.logs.get_or_create(gone, LogClass::Hours1).unwrap(), 50, 100_000);
            disk.fail_byte(&node.segment, node.middle_of(7));
            assert_eq!(node.scrub().unwrap(), [7]);
            if is_repaired {
                node.repair(7);
            }
            node.store.close().unwrap();
            let target = tempfile::tempdir().unwrap();
            let backup = backup::create(node.temp.path(), &target.path().join("backup"), false, &mut |_| {});
            assert_eq!(backup.is_ok(), is_repaired, "{:?}", backup.err());

            node.store.reopen().unwrap();
            let logs = logs(&node.store);
            logs.delete(&gone).unwrap();
            node.store.set_space_pressure(SpacePressure { is_short: true, refused_below: 0 });
            (0..3).for_each(|_| node.store.reclaim().unwrap());
            assert_eq!(node.segment.exists(), !is_repaired);
            if is_repaired {
                let log = logs.get(&node.log.topic_id_partition()).unwrap();
                assert!(log.read(0, i64::MAX, EVERYTHING).unwrap().batches == node.written);
            }
        }
    });
}

#[test]
fn a_backup_after_a_crash_fails_if_the_last_commit_is_unreadable() {
    with_disk(|disk| {
        let node = Node::new(5, 100_000);
        let (image, target) = (image_of(node.temp.path()), tempfile::tempdir().unwrap());
        disk.fail_byte(&newest_journal(image.path()), node.middle_of(4));
        let error = backup::create(image.path(), &target.path().join("backup"), false, &mut |_| {}).err().unwrap();
        assert!(error.to_string().contains(".journal"), "{error}");
    });
}

#[test]
fn a_sector_that_fails_only_briefly_is_not_damaged() {
    with_disk(|disk| {
        let node = Node::new(5, 100_000);
        disk.fail_byte(&node.segment, node.middle_of(2));
        std::thread::scope(|scope| {
            let read = scope.spawn(|| node.read(0));
            // The whole read, its piece and the sector fail.
            while disk.failed_reads() < 3 {
                std::thread::yield_now();
            }
            disk.heal();
            let first = read.join().unwrap().unwrap();
            // On a busy machine, the pause may be over before the sector heals.
            assert!(first == node.written || disk.failed_reads() > 3);
        });
    });
}

#[test]
fn an_unreadable_marker_does_not_prevent_a_start() {
    with_disk(|disk| {
        let node = Node::new(3, 5000);
        for (name, position) in [("sync.mark", 0), ("sync.mark", SECTOR), ("log.open", 0)] {
            let image = image_of(node.temp.path());
            disk.fail_byte(&image.path().join(name), position);
            assert_eq!(recovered(image.path(), node.log.topic_id_partition()).1, 3, "{name}");
        }
    });
}

#[test]
fn an_unreadable_manifest_is_named() {
    with_disk(|disk| {
        let image = image_of(Node::new(3, 5000).temp.path());
        disk.fail(&image.path().join("log/MANIFEST"), 0..1, 1);
        let error = try_open(image.path()).err().unwrap().to_string();
        assert!(error.contains("MANIFEST-") && error.contains("unreadable sector"), "{error}");
    });
}

#[test]
fn an_unreadable_metadata_log_is_damaged_unless_the_whole_disk_fails() {
    with_disk(|disk| {
        let temp = tempfile::tempdir().unwrap();
        let mut directory = DataDirectory::open(temp.path(), NodeId(1)).unwrap();
        let mut open = || QuorumLog::open(&mut directory, Duration::from_secs(1)).err();
        assert!(open().is_none());
        disk.fail(&temp.path().join("quorum/log"), 0..u64::MAX, 1);
        assert!(matches!(open(), Some(QuorumStorageError::Io(_))));
        disk.fail(&temp.path().join("quorum/log/MANIFEST"), 0..1, 1);
        assert!(matches!(open(), Some(QuorumStorageError::Corrupt(_))));
    });
}
