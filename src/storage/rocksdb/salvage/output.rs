//! Writes the new store of a salvage (the rebuild of a damaged index), swaps it in, and manages the
//! old ones.
//!
//! | `log.partial` | `log.new` | `log` | state |
//! |---|---|---|---|
//! | yes | | old | being written; the next salvage or open removes it |
//! | | yes | old | complete; removed too, because `log` may have changed since |
//! | | yes | | the old store is `log.old-N`; the next salvage or open finishes the swap |
//!
//! Both stores have hard links to the segments. A store never truncates or reuses such a file.

use super::merge::Family;
use crate::error::StorageError;
use crate::fs::{if_present, io_error, remove_durably, sync_parent, write_durably};
use crate::journal::{CommitNumbers, Position, SegmentId, Segments, bad_sectors};
use crate::restore_marker::SALVAGED;
use crate::rocksdb::database::{Database, families, family_names};
use crate::rocksdb::errors::store_error;
use crate::rocksdb::keys::{COMMIT, DEFAULT, JOURNAL_END, SALVAGED_FAMILY};
use crate::rocksdb::options;
use crate::salvage::{OldStore, SalvageReport};
use ::rocksdb::{ColumnFamilyDescriptor, FlushOptions, WriteBatch, WriteBufferManager, WriteOptions};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

const PARTIAL: &str = "log.partial";
const COMPLETE: &str = "log.new";
const OLD_PREFIX: &str = "log.old-";
const REPORT: &str = "salvage.json";
const WRITE_BUFFER_BYTES: usize = 32 << 20;
const WRITE_BYTES: usize = 256 << 10;

/// Whether a file of a data directory is a store that is not in use.
pub fn is_unused_store(name: &str) -> bool {
    [PARTIAL, COMPLETE].contains(&name) || name.starts_with(OLD_PREFIX)
}

/// The directory of a new store. Dropping it removes what has not been swapped in.
pub struct NewStore {
    data_dir: PathBuf,
}

impl NewStore {
    pub fn begin(data_dir: &Path) -> io::Result<Self> {
        fs::create_dir(data_dir.join(PARTIAL))?;
        Ok(Self { data_dir: data_dir.to_owned() })
    }

    fn path(&self) -> PathBuf {
        self.data_dir.join(PARTIAL)
    }

    /// Replaces the old store, and returns its new path. **Blocks.**
    pub fn swap_in(self, report: &SalvageReport) -> io::Result<PathBuf> {
        let store = self.data_dir.join("log");
        let old = (1..).map(|number| self.data_dir.join(format!("{OLD_PREFIX}{number}"))).find(|path| !path.exists());
        let old = old.expect("the range has no end");
        write_durably(&store.join(REPORT), &serde_json::to_vec(report)?)?;
        fs::rename(self.path(), self.data_dir.join(COMPLETE))?;
        sync_parent(&store)?;
        fs::rename(&store, &old)?;
        sync_parent(&store)?;
        // The files of the new index have the same paths.
        for name in fs::read_dir(&old)?.flatten().map(|file| file.file_name()) {
            if name.to_str().and_then(SegmentId::of_name).is_none() {
                bad_sectors::forget(&store.join(name));
            }
        }
        finish_swap(&self.data_dir).map(|()| old)
    }
}

impl Drop for NewStore {
    fn drop(&mut self) {
        // The next open tries again.
        let _ = fs::remove_dir_all(self.path());
    }
}

/// Completes or undoes an interrupted salvage. Changes nothing if there was none. **Blocks.**
pub fn finish_swap(data_dir: &Path) -> io::Result<()> {
    let (store, complete) = (data_dir.join("log"), data_dir.join(COMPLETE));
    if_present(fs::remove_dir_all(data_dir.join(PARTIAL)))?;
    if !complete.try_exists()? {
        return Ok(());
    }
    if store.try_exists()? {
        // It must not be found half removed, and then be taken for complete.
        fs::rename(&complete, data_dir.join(PARTIAL))?;
        sync_parent(&store)?;
        return fs::remove_dir_all(data_dir.join(PARTIAL));
    }
    remove_durably(&data_dir.join("log.damaged"))?;
    fs::rename(&complete, &store)?;
    sync_parent(&store)
}

/// The stores that a salvage has replaced. **Blocks.**
pub fn old_stores(data_dir: &Path) -> io::Result<Vec<OldStore>> {
    let with_report = |path: PathBuf| {
        let report = fs::read(path.join(REPORT)).ok().and_then(|json| serde_json::from_slice(&json).ok());
        OldStore { path, report }
    };
    Ok(old_paths(data_dir)?.into_iter().map(with_report).collect())
}

pub fn old_paths(data_dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(data_dir)? {
        let entry = entry?;
        let number = entry.file_name().to_str().and_then(|name| name.strip_prefix(OLD_PREFIX)?.parse::<u32>().ok());
        found.extend(number.map(|_| entry.path()));
    }
    found.sort();
    Ok(found)
}

/// Deletes an old store, also while the node runs. **Blocks.**
pub fn discard(old: &OldStore) -> io::Result<()> {
    // Evidence that the node has used the new store, and has been in every ISR since a loss.
    if !old.path.with_file_name("log").join("CURRENT").try_exists()?
        || old.path.with_file_name(SALVAGED).try_exists()?
    {
        return Err(io::Error::other("start the node first, and wait until its replicas are in sync"));
    }
    // The report goes last, so that the node resumes after a crash.
    for entry in fs::read_dir(&old.path)? {
        let entry = entry?;
        if entry.file_name() != REPORT && !entry.file_type()?.is_dir() {
            fs::remove_file(entry.path())?;
        }
    }
    fs::remove_dir_all(&old.path)?;
    sync_parent(&old.path)
}

/// Receives the keys of the new index.
#[derive(Default)]
pub struct Output {
    /// `None` in a dry run.
    db: Option<Database>,
    batch: WriteBatch,
}

impl Output {
    pub fn create(store: &NewStore) -> Result<Self, StorageError> {
        let path = store.path();
        let buffers = WriteBufferManager::new_write_buffer_manager(WRITE_BUFFER_BYTES, false);
        let cache = options::block_cache();
        let family = |name| ColumnFamilyDescriptor::new(name, options::index_family(&cache, Default::default()));
        let db = Database::open_cf_descriptors(&options::database(&path, &buffers), &path, family_names().map(family));
        Ok(Self { db: Some(db.map_err(store_error)?), batch: WriteBatch::default() })
    }

    /// Adds a key to the new index. **Blocks.**
    pub fn put(&mut self, family: Family, key: &[u8], value: &[u8]) -> Result<(), StorageError> {
        let Some(db) = &self.db else { return Ok(()) };
        self.batch.put_cf(&db.cf_handle(family).expect("opened with the database"), key, value);
        if self.batch.size_in_bytes() >= WRITE_BYTES { self.write() } else { Ok(()) }
    }

    fn write(&mut self) -> Result<(), StorageError> {
        let Some(db) = &self.db else { return Ok(()) };
        let mut options = WriteOptions::default();
        options.disable_wal(true);
        db.write_opt(std::mem::take(&mut self.batch), &options).map_err(store_error)
    }

    /// Adds the segments of `old`, and a checkpoint at `commit` after them. **Blocks.**
    pub fn finish(mut self, old: &Path, commit: u64, has_loss: bool) -> Result<(), StorageError> {
        let Some(path) = self.db.as_ref().map(|db| db.path().to_owned()) else { return Ok(()) };
        let mut next = SegmentId::FIRST_JOURNAL;
        for segment in Segments::list_in(old).map_err(io_error)? {
            fs::hard_link(old.join(segment.id.name()), path.join(segment.id.name())).map_err(io_error)?;
            if segment.id.is_journal() {
                next = segment.id.next();
            }
        }
        // With a new salt, no replay and no later salvage applies a commit of the old store.
        let end = Position { segment: next, offset: 0, salt: rand::random() };
        File::create_new(path.join(next.name())).and_then(|file| file.sync_all()).map_err(io_error)?;
        self.put(DEFAULT, COMMIT, &CommitNumbers { commit, synced: commit }.encode())?;
        self.put(DEFAULT, JOURNAL_END, &end.encode())?;
        self.write()?;
        if let Some(db) = self.db.take() {
            if has_loss {
                db.create_cf(SALVAGED_FAMILY, &options::column_family(&options::block_cache())).map_err(store_error)?;
            }
            let all: Vec<_> = families(&db).collect();
            db.flush_cfs_opt(&all.iter().collect::<Vec<_>>(), &FlushOptions::default()).map_err(store_error)?;
        }
        sync_parent(&path.join(next.name())).map_err(io_error)?;
        // Evidence for the swap: the tables on disk have the last write.
        let written = crate::rocksdb::inspection::tables(&path)?;
        let written = written.map(|db| db.get(JOURNAL_END)).transpose().map_err(store_error)?.flatten();
        match written.is_some_and(|value| value == end.encode()) {
            true => Ok(()),
            false => Err(StorageError::Offline("the new index was not written completely".into())),
        }
    }
}
