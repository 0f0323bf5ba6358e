//! Replaces all tables of a column family with a copy of its keys, while commits go on.
//!
//! RocksDB cannot drop one table of level 0, and older keys would return without that table's
//! tombstones. So a rebuild writes what reads return into new tables: the **base**. The changes
//! that are committed meanwhile go into further tables on top of it: the **deltas**. One edit of
//! RocksDB's manifest then replaces the old tables with these.
//!
//! A rebuild needs twice the size of the live keys as free space. Commits wait only for one
//! checkpoint and the replacement.
//!
//! # Invariants
//!
//! 1. **The deltas have every change since before the base was read, in order.** So it does not
//!    matter whether the base has seen a change.
//! 2. **The replacement runs on the commit thread, directly after a checkpoint.** The old tables
//!    and the new ones are then at the same commit as all other column families.
//! 3. **Before the replacement, nothing refers to the new files.** A failure or a crash leaves the
//!    column family as it was, and the next attempt removes them.

use super::jobs::{Job, KeyRange, Outcome};
use super::walk::LiveKeys;
use super::{MIB, Step, reach};
use crate::error::StorageError;
use crate::fs::{if_present, io_error};
use crate::io_budget::IoClass;
use crate::rocksdb::changes::{self, FamilyId, Operation};
use crate::rocksdb::database::Database;
use crate::rocksdb::errors::{damaged, store_error};
use crate::rocksdb::ffi::tables::replace_tables;
use crate::rocksdb::keys::{COMMIT, JOURNAL_END};
use crate::rocksdb::options;
use ::rocksdb::{BottommostLevelCompaction, Options, SstFileWriter};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::mpsc;

/// The extension of the new files. RocksDB and backups ignore it.
const EXTENSION: &str = "rebuild";
/// The size of a table of the base. Commits may have to wait for its sync.
const TABLE_BYTES: u64 = if cfg!(test) { 4 << 10 } else { 16 * MIB };
/// Changes are held in memory until they have this size.
const DELTA_BYTES: usize = if cfg!(test) { 1 << 10 } else { 4 << 20 };
/// Bytes of the base between two checks of the I/O budget, the free space and the changes.
const PIECE_BYTES: u64 = if cfg!(test) { 1 << 10 } else { 256 << 10 };

/// Removes the files of an interrupted rebuild.
pub(super) fn remove_leftovers(directory: &Path) -> Result<(), StorageError> {
    for entry in fs::read_dir(directory).map_err(io_error)? {
        let path = entry.map_err(io_error)?.path();
        if path.extension().is_some_and(|extension| extension == EXTENSION) {
            if_present(fs::remove_file(path)).map_err(io_error)?;
        }
    }
    Ok(())
}

pub(super) fn rebuild(job: &Job) -> Result<Outcome, StorageError> {
    let mut live = LiveKeys::default();
    let mut count = |key: &[u8], value: &[u8]| {
        live.add(key, value);
        Ok(())
    };
    if let Some(obstacle) = job.read_needed(&[], &mut count)? {
        return Ok(Outcome::Blocked(obstacle));
    }
    if live.bytes > job.usable()? / 2 {
        return Err(StorageError::DiskFull(format!("too little free space to copy {} bytes", live.bytes).into()));
    }

    let options = options::column_family(&options::block_cache());
    let mut deltas = Deltas::begin(job)?;
    let mut base = Base { job, options: &options, files: NewFiles::new(job, "base"), table: None, piece_bytes: 0 };
    let mut copy = |key: &[u8], value: &[u8]| if base.add(key, value)? { deltas.receive() } else { Ok(()) };
    if let Some(obstacle) = job.read_needed(&[], &mut copy)? {
        return Ok(Outcome::Blocked(obstacle));
    }
    let base = base.finish()?;
    reach(Step::Copied);
    replace(job, base, deltas)?;
    reach(Step::Swapped);
    // `TableFilter` cannot skip a table that was written outside RocksDB. If the store stops first,
    // the column family is still marked, and is recovered again.
    job.compact(BottommostLevelCompaction::ForceOptimized)?;
    Ok(Outcome::Recovered)
}

fn replace(job: &Job, base: NewFiles, mut deltas: Deltas) -> Result<(), StorageError> {
    let _synced = job.sync_commits()?;
    // These leave little for the commit thread to do.
    job.engine.checkpoint()?;
    deltas.receive()?;
    let (engine, family) = (job.engine.clone(), job.family);
    // Only a failed checkpoint fails the store.
    job.on_commit_thread(move |_| {
        engine.pace.lift_limit();
        engine.checkpoint()?;
        // RocksDB itself checks only the active memtable.
        if engine.index.property(family, "rocksdb.num-immutable-mem-table") > 0 {
            return Ok(Err(StorageError::Offline("a flush of the index has not finished".into())));
        }
        let db = engine.index.current()?;
        Ok(deltas.finish(db).and_then(|deltas| {
            let paths: Vec<&Path> = base.paths.iter().chain(&deltas.paths).map(PathBuf::as_path).collect();
            replace_tables(db, &engine.index.family(family), &paths)
        }))
    })?
}

/// Tables that are not part of the database. Dropping this removes them.
struct NewFiles {
    prefix: PathBuf,
    paths: Vec<PathBuf>,
}

impl NewFiles {
    fn new(job: &Job, kind: &str) -> Self {
        Self { prefix: job.engine.index.path().join(kind), paths: Vec::new() }
    }

    fn create<'a>(&mut self, options: &'a Options) -> Result<SstFileWriter<'a>, StorageError> {
        let path = self.prefix.with_extension(format!("{}.{EXTENSION}", self.paths.len()));
        self.paths.push(path.clone());
        let table = SstFileWriter::create(options);
        table.open(path).map_err(store_error)?;
        Ok(table)
    }
}

impl Drop for NewFiles {
    fn drop(&mut self) {
        // RocksDB has its own links to those that it took. The next attempt removes any that stay.
        self.paths.iter().for_each(|path| drop(fs::remove_file(path)));
    }
}

struct Base<'a> {
    job: &'a Job,
    options: &'a Options,
    files: NewFiles,
    table: Option<SstFileWriter<'a>>,
    piece_bytes: u64,
}

impl Base<'_> {
    /// Adds an entry after all earlier ones. Returns whether that completed a piece.
    fn add(&mut self, key: &[u8], value: &[u8]) -> Result<bool, StorageError> {
        let mut table = self.table.take().map_or_else(|| self.files.create(self.options), Ok)?;
        table.put(key, value).map_err(store_error)?;
        self.piece_bytes += (key.len() + value.len()) as u64;
        if self.piece_bytes < PIECE_BYTES {
            self.table = Some(table);
            return Ok(false);
        }
        let budget = &self.job.engine.budget;
        let is_full = table.file_size() >= TABLE_BYTES;
        let finish = || if is_full { table.finish() } else { Ok(()) };
        budget.write(IoClass::Reclaim, std::mem::take(&mut self.piece_bytes), finish).map_err(store_error)?;
        self.table = (!is_full).then_some(table);
        if self.job.usable()? < TABLE_BYTES {
            return Err(StorageError::DiskFull("the disk filled up while the index was copied".into()));
        }
        reach(Step::Counted);
        std::thread::sleep(budget.pause(IoClass::Reclaim));
        self.job.check_running().map(|()| true)
    }

    fn finish(mut self) -> Result<NewFiles, StorageError> {
        if self.files.paths.is_empty() {
            // RocksDB needs a table with an entry. Nothing lies below this tombstone.
            self.table.insert(self.files.create(self.options)?).delete([0; 12]).map_err(store_error)?;
        }
        self.table.map_or(Ok(()), |mut table| table.finish()).map_err(store_error)?;
        Ok(self.files)
    }
}

/// The changes to one column family since [`begin`](Self::begin).
struct Deltas {
    family: FamilyId,
    commits: mpsc::Receiver<Vec<u8>>,
    files: NewFiles,
    /// The entries of the next table. `None` is a tombstone.
    entries: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    /// The range deletions of the next table. RocksDB applies them only to earlier tables.
    deleted: Vec<KeyRange>,
    bytes: usize,
}

impl Deltas {
    fn begin(job: &Job) -> Result<Self, StorageError> {
        Ok(Self {
            family: FamilyId::of(&job.engine.index.family(job.family)),
            commits: job.on_commit_thread(|writer| Ok(writer.edits.subscribe()))?,
            files: NewFiles::new(job, "delta"),
            entries: BTreeMap::new(),
            deleted: Vec::new(),
            bytes: 0,
        })
    }

    /// Adds the commits so far.
    fn receive(&mut self) -> Result<(), StorageError> {
        for commit in Vec::from_iter(self.commits.try_iter()) {
            let operations = changes::operations(&commit).ok_or_else(|| damaged("a commit in memory"))?;
            for (family, operation) in operations {
                if family == self.family {
                    self.apply(operation);
                }
            }
            if self.bytes >= DELTA_BYTES {
                self.write_table()?;
            }
        }
        Ok(())
    }

    fn apply(&mut self, operation: Operation<'_>) {
        let (key, value) = match operation {
            Operation::Put { key, value } => (key, Some(value)),
            Operation::Delete { key } => (key, None),
            Operation::DeleteRange { from, to } if from < to => {
                let keys = from.to_vec()..to.to_vec();
                for key in Vec::from_iter(self.entries.range(keys.clone()).map(|(key, _)| key.clone())) {
                    self.entries.remove(&key);
                }
                self.bytes += from.len() + to.len();
                return self.deleted.push(keys);
            }
            Operation::DeleteRange { .. } => return,
        };
        self.bytes += key.len() + value.map_or(0, <[u8]>::len);
        self.entries.insert(key.to_vec(), value.map(<[u8]>::to_vec));
    }

    fn write_table(&mut self) -> Result<(), StorageError> {
        if std::mem::take(&mut self.bytes) == 0 {
            return Ok(());
        }
        let options = options::column_family(&options::block_cache());
        let mut table = self.files.create(&options)?;
        for (key, value) in std::mem::take(&mut self.entries) {
            match value {
                Some(value) => table.put(key, value).map_err(store_error)?,
                None => table.delete(key).map_err(store_error)?,
            }
        }
        for keys in self.deleted.drain(..) {
            table.delete_range(keys.start, keys.end).map_err(store_error)?;
        }
        table.finish().map_err(store_error)
    }

    /// Must run on the commit thread, so that no commit follows.
    fn finish(mut self, db: &Database) -> Result<NewFiles, StorageError> {
        self.receive()?;
        // The index adds these keys to the changes of a commit.
        for key in [COMMIT, JOURNAL_END] {
            if self.family == FamilyId::DEFAULT
                && let Some(value) = db.get(key).map_err(store_error)?
            {
                self.apply(Operation::Put { key, value: &value });
            }
        }
        self.write_table()?;
        Ok(self.files)
    }
}
