//! Detects lost synced data while opening the partition store or the metadata log.
//!
//! A **witness** is a record of the last synced commit. There are three: the headers of later
//! commits in the journal or WAL, the `sync.mark` file and, on a reopen, the process's memory. Data
//! is lost if recovery ends below any of them.

use super::super::error::StorageError;
use super::database::Database;
use super::errors::{damaged, store_error};
use super::inspection;
use super::keys::COMMIT;
use super::sync_mark::{Mark, SyncMark};
use super::wal_scan::{FlushedPosition, Position, Wal};
use crate::fs::{io_error, sync_parent};
use crate::journal::CommitNumbers;
use ::rocksdb::properties;
use std::fs::{self, File};
use std::path::Path;

/// An open database, and the result of its check for lost data.
pub struct CheckedDatabase {
    pub db: Database,
    pub mark: SyncMark,
    /// The last commit that was recovered.
    pub recovered: u64,
    /// Whether synced data is missing, or may be because `sync.mark` is missing or damaged.
    pub lost: bool,
}

impl CheckedDatabase {
    /// The number that new commits continue from. It is at least that of every commit known to be
    /// synced, so no new commit reuses the number of a lost one and hides the loss.
    pub fn last_commit(&self) -> u64 {
        self.recovered.max(self.mark.commit())
    }

    /// Adds the journal's last synced commit. Saves it in `sync.mark`, because later replays do not
    /// see that part of the journal.
    pub fn add_journal_witness(&mut self, synced: u64) -> Result<(), StorageError> {
        if synced > self.mark.commit() {
            self.mark.write(synced).map_err(io_error)?;
        }
        if synced > self.recovered && !std::mem::replace(&mut self.lost, true) {
            let witness_gone = false;
            report_loss(self.db.path(), self.recovered, synced, witness_gone);
        }
        Ok(())
    }
}

/// The state of a database's files and witnesses before it is opened.
pub struct Evidence<'a> {
    mark_path: &'a Path,
    database: &'a Path,
    mark: Mark,
    wal: Wal,
    /// `None` for a new database.
    flushed: Option<FlushedPosition>,
    synced: u64,
}

impl<'a> Evidence<'a> {
    /// Inspects the database, runs `check` on its tables, and reads the witnesses. The WAL is read
    /// here because RocksDB removes it when it opens.
    ///
    /// `synced_here` is the last commit that this process has synced: the third witness of a
    /// reopen, and the only one that a failing disk cannot lose. It goes into the mark at once, to
    /// outlive the process. Nothing else is written, so the first open of a process, which passes
    /// 0, changes nothing.
    pub fn gather(
        mark_path: &'a Path,
        database: &'a Path,
        synced_here: u64,
        check: impl FnOnce(&Database) -> Result<(), StorageError>,
    ) -> Result<Self, StorageError> {
        let mark = SyncMark::read(mark_path).map_err(io_error)?;
        let marked = if let Mark::Commit(commit) = mark { commit } else { 0 };
        if synced_here > marked {
            SyncMark::open(mark_path).and_then(|mut mark| mark.write(synced_here)).map_err(io_error)?;
        }
        let tables = inspection::tables(database)?;
        let flushed = tables.map(|tables| check(&tables).and_then(|()| flushed(&tables))).transpose()?;
        let wal = Wal::read(database)?;
        let synced = marked.max(wal.synced()).max(synced_here);
        Ok(Self { mark_path, database, mark, wal, flushed, synced })
    }

    /// Whether the database was never created, or has been removed.
    pub fn is_new(&self) -> bool {
        self.flushed.is_none()
    }

    /// The last commit that any of these witnesses knows to be synced.
    pub fn synced(&self) -> u64 {
        self.synced
    }

    /// Describes any loss that is already certain, for a database that recovers only from its WAL.
    pub fn loss(&self) -> Option<String> {
        let reach = self.flushed.map_or(Some(0), |flushed| self.wal.reach(flushed))?;
        if self.is_mark_gone(reach) {
            let state = if self.mark == Mark::Absent { "missing" } else { "damaged" };
            return Some(format!("{} is {state}", self.mark_path.display()));
        }
        (reach < self.synced).then(|| {
            format!(
                "{}: found {reach} commits, but {} were synced: a write-ahead log (*.log) is missing, truncated or \
                 damaged",
                self.database.display(),
                self.synced
            )
        })
    }

    fn is_mark_gone(&self, recovered: u64) -> bool {
        self.mark == Mark::Damaged || (self.mark == Mark::Absent && !self.is_new() && recovered > 0)
    }

    /// Opens the database. Saves the WAL's last synced commit in `sync.mark` first, because opening
    /// removes the WAL.
    pub fn open(self, open: impl FnOnce() -> Result<Database, StorageError>) -> Result<CheckedDatabase, StorageError> {
        let mut mark = SyncMark::open(self.mark_path).map_err(io_error)?;
        if self.synced > mark.commit() {
            mark.write(self.synced).map_err(io_error)?;
        }
        if let Some(flushed) = self.flushed {
            trim_wal_for_replay(&self.wal, flushed)?;
        }
        let db = open()?;
        // RocksDB syncs the directory that it creates, but not that directory's own entry.
        sync_parent(self.database).map_err(io_error)?;
        let recovered = last_commit(&db)?;
        let witness_gone = self.is_mark_gone(recovered);
        if witness_gone && recovered >= mark.commit().max(1) {
            // The old mark may have named a later commit, so the next open must report a loss too.
            mark.write(recovered + 1).map_err(io_error)?;
        }
        let lost = recovered < mark.commit() || witness_gone;
        if lost {
            report_loss(self.database, recovered, mark.commit(), witness_gone);
        }
        Ok(CheckedDatabase { db, mark, recovered, lost })
    }
}

fn report_loss(database: &Path, recovered: u64, must_hold: u64, witness_gone: bool) {
    tracing::error!(path = %database.display(), recovered, must_hold, witness_gone, "synced data is missing");
}

/// Removes and truncates WAL files so that they hold a history without holes. After a crash partway
/// through, the next open finds the same end. `sync.mark` already covers any synced commits beyond
/// it.
fn trim_wal_for_replay(wal: &Wal, flushed: FlushedPosition) -> Result<(), StorageError> {
    // Remove first: truncating a file can erase the only evidence of the hole after it.
    let removed: Vec<&Path> = wal.files_after_hole(flushed).collect();
    for path in &removed {
        tracing::warn!(path = %path.display(), "removing this write-ahead log, because the data before it is missing");
        fs::remove_file(path).and_then(|()| sync_parent(path)).map_err(io_error)?;
    }
    for (path, length) in wal.damaged().filter(|(path, _)| !removed.contains(path)) {
        tracing::warn!(path = %path.display(), length, "this write-ahead log is torn or damaged; truncating it at the damage");
        File::options().write(true).open(path).and_then(|file| file.set_len(length)).map_err(io_error)?;
    }
    Ok(())
}

/// The number of the database's last commit, or 0 if it has none.
pub fn last_commit(db: &Database) -> Result<u64, StorageError> {
    let Some(value) = db.get(COMMIT).map_err(store_error)? else { return Ok(0) };
    Ok(CommitNumbers::decode(&value).ok_or_else(|| damaged("the commit number"))?.commit)
}

/// The state of a database's tables. `db` must have been opened without its WAL.
fn flushed(db: &Database) -> Result<FlushedPosition, StorageError> {
    let first_file = db.property_int_value(properties::MIN_LOG_NUMBER_TO_KEEP).map_err(store_error)?.unwrap_or(0);
    // A damaged number does not keep the store closed: the WAL has a newer one.
    let end = last_commit(db).ok().map(|commit| Position { commit, sequence: db.latest_sequence_number() });
    Ok(FlushedPosition { first_file, end })
}

#[cfg(test)]
mod tests {
    use super::super::options;
    use super::super::tests::{copy, files_ending};
    use super::*;
    use ::rocksdb::{WriteBatch, WriteBufferManager};
    use std::path::PathBuf;

    /// A directory with a database and its `sync.mark`.
    struct Disk(tempfile::TempDir);

    impl Disk {
        fn open(&self) -> CheckedDatabase {
            let path = self.0.path().join("log");
            let options = options::database(&path, &WriteBufferManager::new_write_buffer_manager(64 << 20, false));
            let database = || Database::open(&options, &path).map_err(store_error);
            let mark = self.0.path().join("sync.mark");
            let evidence = Evidence::gather(&mark, &path, 0, |_| Ok(())).unwrap();
            let predicted = evidence.loss();
            let checked = evidence.open(database).unwrap();
            assert_eq!(predicted.is_some(), checked.lost, "{predicted:?}");
            checked
        }

        fn newest(&self) -> PathBuf {
            files_ending(self.0.path(), "log").pop_last().unwrap()
        }

        fn recovered(&self) -> (u64, bool) {
            let found = self.open();
            (found.recovered, found.lost)
        }
    }

    fn commit(db: &Database, commit: u64, synced: u64) {
        let mut batch = WriteBatch::default();
        batch.put(COMMIT, CommitNumbers { commit, synced }.encode());
        batch.put(commit.to_be_bytes(), b"");
        db.write(batch).unwrap();
    }

    /// Commit 1 is in a table, 2 and 3 are in a first file, 4 and 5 in a second one.
    struct Crash {
        /// The disk during the flush of the first file.
        during: Disk,
        /// The disk after that flush.
        after: Disk,
        /// The name of the first file, and what it was before commit 3.
        first: PathBuf,
        short: Vec<u8>,
    }

    impl Crash {
        /// `synced` maps each commit to the last synced commit in its header.
        fn new(synced: fn(u64) -> u64) -> Self {
            let [during, after] = [(); 2].map(|()| Disk(tempfile::tempdir().unwrap()));
            let newest = || after.newest().strip_prefix(after.0.path()).unwrap().to_owned();
            let CheckedDatabase { db, mut mark, .. } = after.open();
            commit(&db, 1, 0);
            // No file may disappear during the copy.
            db.disable_file_deletions().unwrap();
            db.flush().unwrap();
            mark.write(1).unwrap();
            commit(&db, 2, synced(2));
            let (first, short) = (newest(), fs::read(after.newest()).unwrap());
            commit(&db, 3, synced(3));
            copy(after.0.path(), during.0.path());
            db.flush().unwrap();
            (4..=5).for_each(|number| commit(&db, number, synced(number)));
            fs::copy(after.newest(), during.0.path().join(newest())).unwrap();
            Self { during, after, first, short }
        }
    }

    #[test]
    fn recovery_stops_at_a_hole_before_the_last_file() {
        for is_synced in [true, false] {
            let with = |damage: fn(PathBuf, Vec<u8>) -> std::io::Result<()>| {
                let crash = Crash::new(if is_synced { |commit| commit - 1 } else { |_| 1 });
                damage(crash.during.0.path().join(crash.first), crash.short).unwrap();
                crash.during.recovered()
            };
            assert_eq!(with(|_, _| Ok(())), (5, false), "whole");
            assert_eq!(with(fs::write), (2, is_synced), "cut between two commits");
            assert_eq!(with(|file, short| fs::write(file, [short, vec![0; 50]].concat())), (2, is_synced), "zeros");
            assert_eq!(with(|file, _| fs::write(file, [9; 50])), (1, is_synced), "garbage");
            assert_eq!(with(|file, _| fs::write(file, b"")), (1, is_synced), "empty");
            assert_eq!(with(|file, _| fs::remove_file(file)), (1, is_synced), "gone");
        }
    }

    #[test]
    fn a_half_deleted_file_does_not_lose_later_synced_commits() {
        let crash = Crash::new(|commit| if commit == 5 { 4 } else { 1 });
        fs::write(crash.after.0.path().join(crash.first), crash.short).unwrap();
        assert_eq!(crash.after.recovered(), (5, false));
    }

    /// Half a record, of a type that only recycled files have.
    fn tear(file: &Path) {
        fs::write(file, [fs::read(file).unwrap(), vec![5; 50]].concat()).unwrap();
    }

    #[test]
    fn a_store_opens_after_a_torn_write() {
        let Crash { during: disk, first, .. } = Crash::new(|commit| commit - 1);
        tear(&disk.0.path().join(first));
        tear(&disk.newest());
        assert_eq!(disk.recovered(), (5, false));

        let database = disk.0.path().join("log");
        tear(&database.join(fs::read_to_string(database.join("CURRENT")).unwrap().trim_end()));
        let refused = Evidence::gather(&disk.0.path().join("sync.mark"), &database, 0, |_| Ok(())).map(drop);
        assert!(matches!(refused, Err(StorageError::Corrupt(why)) if why.contains("MANIFEST")));
    }

    #[test]
    fn a_second_start_remembers_that_the_mark_is_missing() {
        let disk = Crash::new(|commit| commit - 1).after;
        fs::remove_file(disk.0.path().join("sync.mark")).unwrap();
        assert_eq!([disk.recovered(), disk.recovered()], [(5, true); 2]);
    }

    #[test]
    fn numbers_that_are_left_out_after_a_loss_are_no_hole() {
        let Crash { during: disk, first, .. } = Crash::new(|commit| commit - 1);
        fs::remove_file(disk.0.path().join(first)).unwrap();
        let found = disk.open();
        assert_eq!((found.recovered, found.last_commit()), (1, 4));
        commit(&found.db, 5, 4);
        drop(found);
        assert_eq!(disk.recovered(), (5, false));
    }
}
