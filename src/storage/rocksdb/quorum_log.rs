//! The metadata quorum's log on a RocksDB of its own, beside the partition logs: `DIR/quorum/`.
//!
//! One owner makes every call (see `QuorumStorage`), so there is no lock and no thread except that
//! of `sync_mark`. Every synced write is one write batch with one fsync. Commit numbers and
//! `sync.mark`, the file that records the last synced commit, work as in the partition store, so
//! loss of synced data is [`QuorumStorageError::Lost`] at open, never a shorter log. RocksDB
//! replays its WAL in order, so a buffered write is lost only with everything after it.
//!
//! Keys, in the default column family: `c` commit numbers; `f` the format byte; `m`, key u8: a
//! single value; `e`, index u64 BE: an entry.
//!
//! A log that `quorum_rebuild` created names its directory id in the file `voter.id`. A log without
//! that file belongs to the directory's first id. A log opens only under the id it belongs to.

use super::super::error::StorageError;
use super::data_directory::{DataDirectory, Part};
use super::database::Database;
use super::errors::{directory_error, store_error};
use super::keys::COMMIT;
use super::salvage::metadata_log;
use super::sync_mark::{SyncMarkHandle, SyncMarkWriter};
use super::witness::{CheckedDatabase, Evidence};
use super::{options, properties};
use crate::fs::io_error;
use crate::journal::CommitNumbers;
use ::rocksdb::{
    ColumnFamilyDescriptor, DBRawIteratorWithThreadMode, ReadOptions, WriteBatch, WriteBufferManager, WriteOptions,
};
use bytes::Bytes;
use rookery_raft::quorum::{Durability, LogWrite, MetaKey, QuorumStorage, QuorumStorageError, SavedState};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

const FORMAT: u8 = 1;
const FORMAT_KEY: &[u8] = b"f";
pub(super) const VOTER_ID: &str = "voter.id";
/// Where `quorum_recover` prepares the next log.
pub(super) const RECOVERED: &str = "quorum.recovered";
const WRITE_BUFFER_BYTES: usize = 16 << 20;

/// The number of the last commit of a metadata log that was synced by this process.
#[derive(Clone, Debug, Default)]
pub struct SyncedCommit(Arc<AtomicU64>);

/// Fails unless the database that was once created in `quorum` is still there.
pub(super) fn expect_database(quorum: &Path) -> Result<(), QuorumStorageError> {
    let current = quorum.join("log").join("CURRENT");
    match current.try_exists() {
        Ok(true) => Ok(()),
        // Not `Lost`, which a node repairs by rebuilding its log.
        Ok(false) if !quorum.exists() && quorum.with_file_name(RECOVERED).exists() => Err(QuorumStorageError::Closed(
            "a recovery was interrupted; run `rookery quorum recover` again to complete it".to_owned(),
        )),
        Ok(false) => Err(QuorumStorageError::Lost(format!("{} is missing", current.display()))),
        Err(error) => Err(QuorumStorageError::Io(format!("{}: {error}", current.display()))),
    }
}

/// Fails unless the log in `quorum` belongs to the voter that `directory.json` names. With another
/// log, that voter would forget its votes and the entries it has acknowledged.
pub(super) fn expect_own_log(quorum: &Path, directory: &DataDirectory) -> Result<(), QuorumStorageError> {
    let file = quorum.join(VOTER_ID);
    let owner = match std::fs::read(&file) {
        Ok(text) => String::from_utf8_lossy(&text)
            .parse()
            .map_err(|_| QuorumStorageError::Corrupt(format!("{} holds no directory id", file.display())))?,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => directory.directory_id(),
        Err(error) => return Err(QuorumStorageError::Io(format!("{}: {error}", file.display()))),
    };
    let expected = directory.voter_id().directory_id;
    if owner == expected {
        return Ok(());
    }
    Err(QuorumStorageError::Corrupt(format!(
        "{} belongs to directory id {owner}, but directory.json names {expected}; if you were undoing a rebuild, \
         restore both the old log and the old directory.json",
        quorum.display()
    )))
}

/// The entries that are intact in the damaged log in `quorum`, by index. Only reads. Blocks.
pub(super) fn intact_entries(quorum: &Path) -> Result<BTreeMap<u64, Bytes>, QuorumStorageError> {
    let mut entries = BTreeMap::new();
    for (key, value) in metadata_log::read(&quorum.join("log")).map_err(quorum_error)? {
        if *key == *FORMAT_KEY {
            check_format(Some(&value))?;
        }
        entries.extend(index_of(&key).ok().map(|index| (index, value)));
    }
    Ok(entries)
}

fn check_format(stored: Option<&[u8]>) -> Result<(), QuorumStorageError> {
    match stored {
        None | Some([FORMAT]) => Ok(()),
        Some([found, ..]) if *found > FORMAT => Err(QuorumStorageError::TooNew { found: *found, supported: FORMAT }),
        Some(_) => Err(QuorumStorageError::Corrupt("the format byte".into())),
    }
}

/// The metadata log of one node. Dropping it closes it.
pub struct QuorumLog {
    db: Arc<Database>,
    commit: u64,
    synced: u64,
    marked: SyncMarkHandle,
    mark: Option<SyncMarkWriter>,
    known: SyncedCommit,
    /// After a failed write the disk's state is unknown, so writes are refused until a reopen.
    failed: Option<QuorumStorageError>,
}

impl QuorumLog {
    /// Opens or creates a node's log. Fails with `Lost` if synced data or the whole log is missing.
    /// Blocks. Fails with `Corrupt`, and changes nothing, if the log belongs to another directory
    /// id.
    pub fn open(directory: &mut DataDirectory, mark_interval: Duration) -> Result<Self, QuorumStorageError> {
        let path = directory.path().join("quorum");
        if directory.has_had(Part::MetadataLog) {
            expect_database(&path)?;
        }
        expect_own_log(&path, directory)?;
        let log = Self::open_at(&path, mark_interval, SyncedCommit::default())?;
        directory.keep_part(Part::MetadataLog).map_err(|error| quorum_error(directory_error(error)))?;
        Ok(log)
    }

    /// Reopens the log in a process that still holds the directory's lock. Fails with `Lost` if the
    /// `known` commit is missing, even if the disk has no trace of it. Blocks.
    pub fn reopen(
        data_directory: &Path,
        mark_interval: Duration,
        known: SyncedCommit,
    ) -> Result<Self, QuorumStorageError> {
        let path = data_directory.join("quorum");
        expect_database(&path)?;
        Self::open_at(&path, mark_interval, known)
    }

    /// A handle to the last commit that this process has synced. Reopened logs keep updating it.
    pub fn synced_commit(&self) -> SyncedCommit {
        self.known.clone()
    }

    pub(super) fn open_at(
        directory: &Path,
        mark_interval: Duration,
        known: SyncedCommit,
    ) -> Result<Self, QuorumStorageError> {
        let io = |error| quorum_error(io_error(error));
        std::fs::create_dir_all(directory).map_err(io)?;
        let database = directory.join("log");
        let synced_here = known.0.load(Ordering::Acquire);
        let mark = directory.join("sync.mark");
        let evidence = Evidence::gather(&mark, &database, synced_here, |_| Ok(())).map_err(quorum_error)?;
        // Before the open, which cuts and removes WAL files: a refused start changes nothing.
        if let Some(what) = evidence.loss() {
            return Err(QuorumStorageError::Lost(what));
        }
        let checked = evidence.open(|| open_database(&database)).map_err(quorum_error)?;
        if checked.lost {
            let (found, named) = (checked.recovered, checked.mark.commit());
            let text = format!("{}: found {found} commits, but {named} were synced", database.display());
            return Err(QuorumStorageError::Lost(text));
        }
        let commit = checked.last_commit();
        let CheckedDatabase { db, mark, .. } = checked;
        check_format(db.get(FORMAT_KEY).map_err(|e| quorum_error(store_error(e)))?.as_deref())?;
        let db = Arc::new(db);
        let reporter = properties::reporter("quorum", Arc::downgrade(&db), |_| {});
        let mark = SyncMarkWriter::start(mark, mark_interval, reporter).map_err(io)?;
        let marked = mark.handle();
        known.0.fetch_max(commit, Ordering::AcqRel);
        Ok(Self { db, commit, synced: commit, marked, mark: Some(mark), known, failed: None })
    }

    fn write_batch(&self, writes: &[LogWrite]) -> WriteBatch {
        let mut batch = WriteBatch::default();
        // Must be the first operation, where `wal_scan` expects it.
        batch.put(COMMIT, CommitNumbers { commit: self.commit + 1, synced: self.synced }.encode());
        if self.commit == 0 {
            batch.put(FORMAT_KEY, [FORMAT]);
        }
        for write in writes {
            match write {
                LogWrite::Put { key, value } => batch.put([b'm', key.as_u8()], value),
                LogWrite::Append { index, entry } => batch.put(entry_key(*index), entry),
                LogWrite::Truncate { from } => batch.delete_range(&entry_key(*from)[..], &AFTER_ENTRIES[..]),
                LogWrite::Purge { upto: u64::MAX } => batch.delete_range(&entry_key(0)[..], &AFTER_ENTRIES[..]),
                LogWrite::Purge { upto } => batch.delete_range(entry_key(0), entry_key(upto + 1)),
            }
        }
        batch
    }

    fn entries(&self, from: u64) -> DBRawIteratorWithThreadMode<'_, Database> {
        let mut read = ReadOptions::default();
        read.set_iterate_lower_bound(entry_key(0));
        read.set_iterate_upper_bound(AFTER_ENTRIES);
        let mut iterator = self.db.raw_iterator_opt(read);
        iterator.seek(entry_key(from));
        iterator
    }
}

/// Sorts after every entry's key, and before the next other key, which is `FORMAT_KEY`.
const AFTER_ENTRIES: [u8; 10] = [b'e', 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff];

fn entry_key(index: u64) -> [u8; 9] {
    let mut key = [b'e'; 9];
    key[1..].copy_from_slice(&index.to_be_bytes());
    key
}

fn index_of(key: &[u8]) -> Result<u64, QuorumStorageError> {
    let index = key.strip_prefix(b"e").and_then(|index| index.try_into().ok());
    index.map(u64::from_be_bytes).ok_or_else(|| QuorumStorageError::Corrupt("an entry's key".into()))
}

fn open_database(path: &Path) -> Result<Database, StorageError> {
    let write_buffers = WriteBufferManager::new_write_buffer_manager(WRITE_BUFFER_BYTES, false);
    let mut family = options::column_family(&options::block_cache());
    family.set_write_buffer_size(WRITE_BUFFER_BYTES / 2);
    let families = [ColumnFamilyDescriptor::new(super::keys::DEFAULT, family)];
    Database::open_cf_descriptors(&options::database(path, &write_buffers), path, families).map_err(store_error)
}

fn quorum_error(error: StorageError) -> QuorumStorageError {
    match error {
        StorageError::DiskFull(what) => QuorumStorageError::DiskFull(what.to_string()),
        StorageError::Corrupt(what) => QuorumStorageError::Corrupt(what.to_string()),
        other => QuorumStorageError::Io(other.to_string()),
    }
}

impl QuorumStorage for QuorumLog {
    fn load(&mut self) -> Result<SavedState, QuorumStorageError> {
        let mut saved = SavedState::default();
        for key in MetaKey::ALL {
            let value = self.db.get([b'm', key.as_u8()]).map_err(|e| quorum_error(store_error(e)))?;
            saved.meta.extend(value.map(|value| (key, Bytes::from(value))));
        }
        let mut at = self.entries(0);
        let mut expected = None;
        while let Some(key) = at.key() {
            let index = index_of(key)?;
            if expected.is_some_and(|expected| expected != index) {
                return Err(QuorumStorageError::Corrupt(format!("a gap before entry {index}")));
            }
            saved.log = Some((saved.log.map_or(index, |(first, _)| first), index));
            expected = index.checked_add(1);
            at.next();
        }
        at.status().map_err(|e| quorum_error(store_error(e)))?;
        Ok(saved)
    }

    fn write(&mut self, batch: &[LogWrite], durability: Durability) -> Result<(), QuorumStorageError> {
        if let Some(error) = &self.failed {
            return Err(QuorumStorageError::Closed(error.to_string()));
        }
        let began = Instant::now();
        let mut options = WriteOptions::default();
        options.set_sync(durability == Durability::Synced);
        if let Err(error) = self.db.write_opt(self.write_batch(batch), &options) {
            let error = quorum_error(store_error(error));
            self.failed = Some(error.clone());
            return Err(error);
        }
        self.commit += 1;
        if durability == Durability::Synced {
            metrics::histogram!("rookery_quorum_write_seconds").record(began.elapsed().as_secs_f64());
            self.synced = self.commit;
            self.marked.synced(self.synced);
            self.known.0.fetch_max(self.synced, Ordering::AcqRel);
        }
        Ok(())
    }

    fn read(&mut self, from: u64, to: u64, max_bytes: usize) -> Result<Vec<Bytes>, QuorumStorageError> {
        let mut entries = Vec::new();
        if from >= to {
            return Ok(entries);
        }
        let mut bytes = 0;
        let mut at = self.entries(from);
        for index in from..to {
            let missing = || QuorumStorageError::Corrupt(format!("entry {index} is missing"));
            let (key, value) = match at.item() {
                Some(item) => item,
                None => {
                    at.status().map_err(|e| quorum_error(store_error(e)))?;
                    return Err(missing());
                }
            };
            if index_of(key)? != index {
                return Err(missing());
            }
            bytes += value.len();
            if bytes > max_bytes && !entries.is_empty() {
                break;
            }
            entries.push(Bytes::copy_from_slice(value));
            at.next();
        }
        Ok(entries)
    }
}

impl Drop for QuorumLog {
    fn drop(&mut self) {
        // Before the database, whose handle the thread uses.
        drop(self.mark.take());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_raft::quorum::SnapshotFiles;
    use rookery_raft::quorum::testing::{conformance_with_snapshots, contract};

    const NO_MARK: Duration = Duration::from_secs(3600);

    fn open(path: &Path) -> QuorumLog {
        QuorumLog::open_at(path, NO_MARK, SyncedCommit::default()).unwrap()
    }
    fn append(index: u64) -> LogWrite {
        LogWrite::Append { index, entry: Bytes::from(vec![1; 1000]) }
    }

    #[test]
    fn openrafts_suite_passes() {
        conformance_with_snapshots(|| {
            let temp = tempfile::tempdir().unwrap();
            let log = open(temp.path());
            let snapshot_directory = tempfile::tempdir().unwrap();
            let snapshots = SnapshotFiles::open(snapshot_directory.path()).unwrap();
            ((temp, snapshot_directory), Box::new(log), Arc::new(snapshots))
        });
    }

    #[test]
    fn the_contract_holds() {
        let temp = tempfile::tempdir().unwrap();
        contract(|| Box::new(open(temp.path())));
    }

    #[test]
    fn lost_synced_entries_are_an_error_and_never_a_shorter_log() {
        let temp = tempfile::tempdir().unwrap();
        let mut log = open(temp.path());
        for index in 1..=80 {
            log.write(&[append(index)], Durability::Synced).unwrap();
        }
        // Killed, not closed: the log is never dropped, and its lock is left behind in the copy.
        let image = tempfile::tempdir().unwrap();
        std::fs::create_dir(image.path().join("log")).unwrap();
        std::fs::copy(temp.path().join("sync.mark"), image.path().join("sync.mark")).unwrap();
        for entry in std::fs::read_dir(temp.path().join("log")).unwrap() {
            let path = entry.unwrap().path();
            let mut bytes = std::fs::read(&path).unwrap();
            if path.extension().is_some_and(|e| e == "log") {
                bytes[40_000] ^= 1;
            }
            std::fs::write(image.path().join("log").join(path.file_name().unwrap()), bytes).unwrap();
        }
        for _ in 0..2 {
            let refused = QuorumLog::open_at(image.path(), NO_MARK, SyncedCommit::default()).err().expect("refused");
            assert!(matches!(refused, QuorumStorageError::Lost(_)), "{refused}");
        }
    }

    #[test]
    fn a_directory_that_has_voted_and_lost_its_log_is_refused() {
        let temp = tempfile::tempdir().unwrap();
        let mut directory = DataDirectory::open(temp.path(), rookery_raft::ids::NodeId(1)).unwrap();
        for _ in 0..2 {
            drop(QuorumLog::open(&mut directory, NO_MARK).unwrap());
        }
        std::fs::remove_dir_all(temp.path().join("quorum")).unwrap();
        let refused = QuorumLog::open(&mut directory, NO_MARK).err().expect("refused");
        assert!(matches!(refused, QuorumStorageError::Lost(_)), "{refused}");
        assert!(!temp.path().join("quorum").exists(), "nothing was made");
    }

    #[test]
    fn a_log_opens_again_in_the_same_process_and_one_that_is_gone_is_lost() {
        let temp = tempfile::tempdir().unwrap();
        let mut directory = DataDirectory::open(temp.path(), rookery_raft::ids::NodeId(1)).unwrap();
        let mut log = QuorumLog::open(&mut directory, NO_MARK).unwrap();
        log.write(&[append(0)], Durability::Synced).unwrap();
        let synced = log.synced_commit();
        assert!(QuorumLog::reopen(temp.path(), NO_MARK, synced.clone()).is_err(), "it is still open");
        drop(log);
        let mut log = QuorumLog::reopen(temp.path(), NO_MARK, synced.clone()).unwrap();
        assert_eq!(log.load().unwrap().log, Some((0, 0)));
        drop(log);
        std::fs::remove_dir_all(temp.path().join("quorum")).unwrap();
        let refused = QuorumLog::reopen(temp.path(), NO_MARK, synced).err().expect("refused");
        assert!(matches!(refused, QuorumStorageError::Lost(_)), "{refused}");
    }

    /// `sync.mark` lags by up to its interval, and a WAL with an unreadable tail looks like a
    /// shorter one.
    #[test]
    fn a_log_that_lost_synced_writes_refuses_to_reopen() {
        let temp = tempfile::tempdir().unwrap();
        let mut directory = DataDirectory::open(temp.path(), rookery_raft::ids::NodeId(1)).unwrap();
        let mut log = QuorumLog::open(&mut directory, NO_MARK).unwrap();
        log.write(&[append(0)], Durability::Synced).unwrap();
        let synced = log.synced_commit();
        drop(log);
        synced.0.fetch_add(1, Ordering::AcqRel); // a synced commit that the disk lost
        let refused = QuorumLog::reopen(temp.path(), NO_MARK, synced).err().expect("refused");
        assert!(matches!(refused, QuorumStorageError::Lost(_)), "{refused}");
    }

    #[test]
    fn a_log_that_was_never_truncated_opens_again() {
        let temp = tempfile::tempdir().unwrap();
        open(temp.path()).write(&[append(0), append(1)], Durability::Synced).unwrap();
        let mut log = open(temp.path());
        assert_eq!(log.load().unwrap().log, Some((0, 1)));
        log.write(&[LogWrite::Truncate { from: 1 }], Durability::Synced).unwrap();
        drop(log);
        let mut log = open(temp.path());
        assert_eq!(log.load().unwrap().log, Some((0, 0)));
        assert_eq!(log.db.get(FORMAT_KEY).unwrap().as_deref(), Some(&[FORMAT][..]));
    }
}
