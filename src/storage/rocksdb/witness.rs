//! Opening a database under both witnesses: used by the log store and by the metadata log.

use super::super::error::StorageError;
use super::commit::store_error;
use super::data_directory::{DirectoryError, sync_parent};
use super::keys::COMMIT;
use super::sync_mark::{Mark, SyncMark};
use super::wal_scan::{self, CommitNumbers, Flushed, Position, Wal};
use super::write_batch::Database;
use ::rocksdb::{Options, properties};
use std::fs::{self, File};
use std::io;
use std::path::Path;

/// An open database, and what its witnesses said.
pub struct Witnessed {
    pub db: Database,
    pub mark: SyncMark,
    /// The last commit that was recovered.
    pub recovered: u64,
    /// Whether synced data is missing, or may be: the witness itself is gone.
    pub lost: bool,
}

impl Witnessed {
    /// The number after which commits go on: above everything ever named, so that no later commit can hide a loss.
    pub fn last_commit(&self) -> u64 {
        self.recovered.max(self.mark.commit())
    }

    /// The journal names this commit as synced. It goes into the mark, which outlives the evidence.
    pub fn hear(&mut self, synced: u64) -> Result<(), StorageError> {
        if synced > self.mark.commit() {
            self.mark.write(synced).map_err(io_error)?;
        }
        if synced > self.recovered && !std::mem::replace(&mut self.lost, true) {
            tell_loss(self.db.path(), self.recovered, synced, false);
        }
        Ok(())
    }
}

/// Asks the witnesses, then opens. The WAL is read before RocksDB replays and removes it; what it says goes into the mark,
/// which outlives it. `synced_here` is the last commit that this process itself has synced: the third witness of a reopen,
/// and the only one that a failing disk cannot take back.
pub fn open(
    mark: &Path,
    database: &Path,
    synced_here: u64,
    open: impl FnOnce() -> Result<Database, StorageError>,
) -> Result<Witnessed, StorageError> {
    let existed = database.join("CURRENT").try_exists().map_err(io_error)?;
    let (mut mark, found) = SyncMark::open(mark).map_err(io_error)?;
    let wal = Wal::read(database).map_err(io_error)?;
    let synced = wal.synced().max(synced_here);
    if synced > mark.commit() {
        mark.write(synced).map_err(io_error)?;
    }
    if existed {
        check_manifest(database)?;
        leave_what_can_be_replayed(database, &wal)?;
    }
    let db = open()?;
    let recovered = last_commit(&db)?;
    let witness_gone = found == Mark::Damaged || (found == Mark::Absent && existed && recovered > 0);
    if witness_gone && recovered >= mark.commit().max(1) {
        // The new mark must not vouch for what is here at the next open: the old one may have named more.
        mark.write(recovered + 1).map_err(io_error)?;
    }
    let lost = recovered < mark.commit() || witness_gone;
    if lost {
        tell_loss(database, recovered, mark.commit(), witness_gone);
    }
    Ok(Witnessed { db, mark, recovered, lost })
}

fn tell_loss(database: &Path, recovered: u64, must_hold: u64, witness_gone: bool) {
    tracing::error!(path = %database.display(), recovered, must_hold, witness_gone, "synced data is missing");
}

fn check_manifest(database: &Path) -> Result<(), StorageError> {
    // What cannot be read RocksDB tells better.
    let manifest = database.join(fs::read_to_string(database.join("CURRENT")).unwrap_or_default().trim_end());
    match wal_scan::is_endless(&manifest) {
        Ok(true) => Err(damaged(&manifest.display().to_string())),
        _ => Ok(()),
    }
}

/// One history without holes. After a crash in between, the next open finds the same end; what was synced beyond it is in the mark by now.
fn leave_what_can_be_replayed(database: &Path, wal: &Wal) -> Result<(), StorageError> {
    if wal.is_empty() {
        return Ok(());
    }
    // These first: once a file is cut, nothing may show the hole behind it.
    let removed: Vec<&Path> = wal.behind_a_hole(flushed(database)?).collect();
    for path in &removed {
        tracing::warn!(path = %path.display(), "what comes before this write-ahead log is missing: it is removed");
        fs::remove_file(path).and_then(|()| sync_parent(path)).map_err(io_error)?;
    }
    for (path, length) in wal.damaged().filter(|(path, _)| !removed.contains(path)) {
        tracing::warn!(path = %path.display(), length, "this write-ahead log is torn or damaged: it is cut there");
        File::options().write(true).open(path).and_then(|file| file.set_len(length)).map_err(io_error)?;
    }
    Ok(())
}

/// 0 if there was none.
pub fn last_commit(db: &Database) -> Result<u64, StorageError> {
    let Some(value) = db.get(COMMIT).map_err(store_error)? else { return Ok(0) };
    Ok(CommitNumbers::decode(&value).ok_or_else(|| damaged("the commit number"))?.commit)
}

/// Looks at the manifest and the tables of the default column family. Changes nothing of the database.
fn flushed(database: &Path) -> Result<Flushed, StorageError> {
    let mut options = Options::default();
    // A directory of ours in which there is none.
    options.set_wal_dir(database.with_file_name("."));
    let db = Database::open_for_read_only(&options, database, false).map_err(store_error)?;
    let first_file = db.property_int_value(properties::MIN_LOG_NUMBER_TO_KEEP).map_err(store_error)?.unwrap_or(0);
    // A damaged number does not keep the store closed: the WAL has a newer one.
    let end = last_commit(&db).ok().map(|commit| Position { commit, sequence: db.latest_sequence_number() });
    Ok(Flushed { first_file, end })
}

/// An error of the file system, in the words of this room.
pub fn io_error(error: io::Error) -> StorageError {
    if error.kind() == io::ErrorKind::StorageFull {
        return StorageError::DiskFull(error.to_string().into());
    }
    StorageError::Offline(error.to_string().into())
}

/// An error of the data directory, in the words of this room.
pub fn directory_error(error: DirectoryError) -> StorageError {
    match error {
        DirectoryError::Io { path, source } => match io_error(source) {
            StorageError::DiskFull(why) => StorageError::DiskFull(format!("{}: {why}", path.display()).into()),
            other => other,
        },
        other => StorageError::Offline(other.to_string().into()),
    }
}

/// Bytes on disk that mean nothing.
pub fn damaged(what: &str) -> StorageError {
    StorageError::Corrupt(format!("{what} cannot be read").into())
}

#[cfg(test)]
mod tests {
    use super::super::options;
    use super::super::tests::{copy, files_ending};
    use super::*;
    use ::rocksdb::{WriteBatch, WriteBufferManager};
    use std::path::PathBuf;

    /// A database under its witnesses.
    struct Disk(tempfile::TempDir);

    impl Disk {
        fn open(&self) -> Witnessed {
            let path = self.0.path().join("log");
            let options = options::database(&path, &WriteBufferManager::new_write_buffer_manager(64 << 20, false));
            let database = || Database::open(&options, &path).map_err(store_error);
            open(&self.0.path().join("sync.mark"), &path, 0, database).unwrap()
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
        /// While the first file is flushed, ...
        during: Disk,
        /// ... and when that is done.
        after: Disk,
        /// The name of the first file, and what it was before commit 3.
        first: PathBuf,
        short: Vec<u8>,
    }

    impl Crash {
        /// With what each commit names as synced.
        fn new(synced: fn(u64) -> u64) -> Self {
            let [during, after] = [(); 2].map(|()| Disk(tempfile::tempdir().unwrap()));
            let newest = || after.newest().strip_prefix(after.0.path()).unwrap().to_owned();
            let Witnessed { db, mut mark, .. } = after.open();
            commit(&db, 1, 0);
            // Nothing goes while it is copied.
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
    fn recovery_went_over_a_hole_before_the_last_file() {
        for is_synced in [true, false] {
            let with = |damage: fn(PathBuf, Vec<u8>) -> io::Result<()>| {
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
    fn a_file_that_was_half_deleted_cost_the_synced_ones_behind_it() {
        let crash = Crash::new(|commit| if commit == 5 { 4 } else { 1 });
        fs::write(crash.after.0.path().join(crash.first), crash.short).unwrap();
        assert_eq!(crash.after.recovered(), (5, false));
    }

    /// Half a record, of a type that only recycled files have.
    fn tear(file: &Path) {
        fs::write(file, [fs::read(file).unwrap(), vec![5; 50]].concat()).unwrap();
    }

    #[test]
    fn a_torn_write_kept_the_open_from_ever_ending() {
        let Crash { during: disk, first, .. } = Crash::new(|commit| commit - 1);
        tear(&disk.0.path().join(first));
        tear(&disk.newest());
        assert_eq!(disk.recovered(), (5, false));

        let database = disk.0.path().join("log");
        tear(&database.join(fs::read_to_string(database.join("CURRENT")).unwrap().trim_end()));
        let refused = open(&disk.0.path().join("sync.mark"), &database, 0, || panic!("it is not asked"));
        assert!(matches!(refused, Err(StorageError::Corrupt(why)) if why.contains("MANIFEST")));
    }

    #[test]
    fn a_second_start_forgot_that_the_mark_was_gone() {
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
