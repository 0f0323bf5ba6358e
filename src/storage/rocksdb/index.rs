//! The RocksDB index, and the changes that are committed but not yet applied to it.
//!
//! A write to RocksDB costs far more than the one key that a small commit adds. So commits only
//! [record](Index::record) their changes, and one write applies those of many commits: before the
//! next read, at [`PENDING_BYTES_MAX`], or when the writer requests it. A crash loses nothing by
//! that, because the journal has the changes, and replay begins at the last flush in any case.
//!
//! | state | becomes | when |
//! |---|---|---|
//! | current | behind | a commit is recorded |
//! | behind | current | any thread applies the pending changes |
//! | behind | failed, until the store is reopened | RocksDB refuses them |
//!
//! # Invariants
//!
//! 1. **A read sees every commit that was recorded before [`Index::current`] was called.** That is
//!    the only way to the keys. A caller that needs a later commit calls it again.
//! 2. **RocksDB is always at the end of one commit**, and has that commit's number and position:
//!    whole commits are applied in order, atomically with both, under one lock.
//! 3. **A failed index is neither read nor written.** An attempt at either takes the store offline.

use super::changes::{Changes, FamilyId};
use super::database::{Database, class_family, time_index};
use super::errors::{StoreFailure, store_error};
use super::ffi::unwrapped;
use super::keys::{COMMIT, JOURNAL_END};
use super::properties;
use crate::error::StorageError;
use crate::journal::{CommitNumbers, Position};
use crate::log_class::LogClass;
use ::rocksdb::{BoundColumnFamily, LiveFile, WriteBatch, WriteOptions};
use parking_lot::Mutex;
use std::path::Path;
use std::sync::Arc;

/// Bounds the memory of pending changes, and the time that a reader spends to apply them.
pub const PENDING_BYTES_MAX: usize = 64 << 10;

#[derive(Default)]
struct Pending {
    changes: Changes,
    /// The last recorded commit and where it ends in the journal, unless it is applied.
    last: Option<(CommitNumbers, Position)>,
    failure: Option<StorageError>,
}

/// The index of one store generation.
pub struct Index {
    db: Arc<Database>,
    classes: [(LogClass, FamilyId); LogClass::ALL.len()],
    time: FamilyId,
    pending: Mutex<Pending>,
    on_failure: Box<dyn Fn(StorageError) + Send + Sync>,
}

impl Index {
    /// `on_failure` runs when a reader finds the index failed. It has to take the store offline.
    pub fn new(db: Arc<Database>, on_failure: impl Fn(StorageError) + Send + Sync + 'static) -> Self {
        let classes = LogClass::ALL.map(|class| (class, FamilyId::of(&class_family(&db, class))));
        let time = FamilyId::of(&time_index(&db));
        Self { db, classes, time, pending: Mutex::default(), on_failure: Box::new(on_failure) }
    }

    /// The database, with all commits so far. **Blocks.**
    pub fn current(&self) -> Result<&Arc<Database>, StorageError> {
        let Err(error) = self.apply() else { return Ok(&self.db) };
        (self.on_failure)(error.clone());
        Err(StoreFailure::new(error).for_callers())
    }

    /// Adds the changes of the next commit, which the journal has up to `end`. **Blocks.**
    pub fn record(&self, changes: Changes, numbers: CommitNumbers, end: Position) -> Result<(), StorageError> {
        let mut pending = self.pending.lock();
        pending.failure.clone().map_or(Ok(()), Err)?;
        pending.changes.append(changes);
        pending.last = Some((numbers, end));
        let is_full = pending.changes.bytes().len() >= PENDING_BYTES_MAX;
        drop(pending);
        if is_full { self.apply() } else { Ok(()) }
    }

    /// Writes the pending changes to RocksDB's memtables. **Blocks.**
    pub fn apply(&self) -> Result<(), StorageError> {
        let mut pending = self.pending.lock();
        if let Some((numbers, end)) = pending.last.take()
            && let Err(error) = write(&self.db, std::mem::take(&mut pending.changes).bytes(), numbers, end)
        {
            pending.failure = Some(error);
        }
        pending.failure.clone().map_or(Ok(()), Err)
    }

    pub fn class_id(&self, class: LogClass) -> FamilyId {
        self.classes.iter().find(|(known, _)| *known == class).expect("every class is listed").1
    }

    pub fn time_id(&self) -> FamilyId {
        self.time
    }

    pub fn family(&self, name: &str) -> Arc<BoundColumnFamily<'_>> {
        self.db.cf_handle(name).expect("opened with the database")
    }

    /// One of RocksDB's statistics. It does not count pending changes.
    pub fn property(&self, family: &str, property: &str) -> u64 {
        properties::of_family(&self.db, &self.family(family), property)
    }

    pub fn path(&self) -> &Path {
        self.db.path()
    }

    pub fn live_files(&self) -> Result<Vec<LiveFile>, StorageError> {
        self.db.live_files().map_err(store_error)
    }

    pub fn abandon_compactions(&self) {
        unwrapped::abandon_compactions(&self.db);
    }
}

/// Applies encoded [`Changes`] together with the commit that they lead to.
pub fn write(db: &Database, changes: &[u8], numbers: CommitNumbers, end: Position) -> Result<(), StorageError> {
    let mut batch = WriteBatch::from_data(changes);
    batch.put(COMMIT, numbers.encode());
    batch.put(JOURNAL_END, end.encode());
    let mut options = WriteOptions::default();
    options.disable_wal(true);
    db.write_opt(batch, &options).map_err(store_error)
}
