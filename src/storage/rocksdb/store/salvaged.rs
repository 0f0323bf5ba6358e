//! When a store salvages itself, and how it serves logs that a salvage has left incomplete.

use super::RocksDbStore;
use crate::error::StorageError;
use crate::fs::io_error;
use crate::log_store::LocalPartitionId;
use crate::rocksdb::block_repair::BlockRepair;
use crate::rocksdb::data_directory::DataDirectory;
use crate::rocksdb::database::Database;
use crate::rocksdb::errors::{damaged, store_error};
use crate::rocksdb::keys::{self, LOSS_PREFIX, SALVAGED_FAMILY};
use crate::rocksdb::store::reads;
use crate::rocksdb::{catalog, inspection, salvage, writer};
use crate::salvage::LogLoss;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::Ordering;

/// Fails with `Corrupt` unless the store can open and list its logs. Only reads. **Blocks.**
pub fn check_index(database: &Path) -> Result<(), StorageError> {
    let Some(tables) = inspection::tables(database)? else { return Ok(()) };
    writer::check_journal(&tables)?;
    catalog::read_keys(&tables).map(drop)
}

impl RocksDbStore {
    /// Lets every open salvage an index that is provably corrupt, instead of failing.
    pub fn enable_salvage(&self) {
        self.may_salvage.store(true, Ordering::Release);
    }

    /// [`check_complete`](Self::check_complete), without the errors that a salvage ends. Blocks.
    pub fn check_startable(directory: &DataDirectory) -> Result<(), StorageError> {
        match Self::check_complete(directory) {
            Err(StorageError::Corrupt(what)) if inspection::is_damage(&directory.path().join("log"), &what) => Ok(()),
            checked => checked,
        }
    }

    /// Opens the store, after a salvage if that is needed and enabled.
    pub(super) fn start_or_salvage(&self) -> Result<(), StorageError> {
        salvage::finish_swap(&self.path).map_err(io_error)?;
        if !self.may_salvage.load(Ordering::Acquire) {
            return self.start();
        }
        let database = self.database();
        if self.is_salvage_requested.swap(false, Ordering::AcqRel)
            && let Err(error) = self.salvage()
        {
            tracing::warn!(%error, "failed to rebuild the index");
            // Without `log`, the open would create an empty store.
            salvage::finish_swap(&self.path).map_err(io_error)?;
        }
        // The check comes first, because an open begins a new generation of the journal.
        match BlockRepair::new(&database).read(|| check_index(&database)).and_then(|()| self.start()) {
            Err(StorageError::Corrupt(what)) if inspection::is_damage(&database, &what) => {
                tracing::error!(%what, "the index is damaged; rebuilding it from what is readable");
                self.salvage().map_err(|error| match error {
                    StorageError::Corrupt(why) => StorageError::corrupt(format!("{what}, and {why}")),
                    other => other,
                })?;
                self.start()
            }
            started => started,
        }
    }

    fn salvage(&self) -> Result<(), StorageError> {
        salvage::salvage_automatically(&self.path)?;
        self.forget_damage()
    }

    /// Reads the losses that still count.
    pub(super) fn load_losses(&self, db: &Database) -> Result<(), StorageError> {
        let mut losses = BTreeMap::new();
        let mut options = ::rocksdb::ReadOptions::default();
        options.set_iterate_upper_bound([LOSS_PREFIX + 1]);
        let mut at = db.raw_iterator_opt(options);
        at.seek([LOSS_PREFIX]);
        while let Some((key, value)) = at.item() {
            let id = keys::partition_of_loss(key).ok_or_else(|| damaged("a partition's key"))?;
            let mut loss = LogLoss::decode(value)?;
            if db.get_pinned(keys::meta_key(id)).map_err(store_error)?.is_none() {
                loss = LogLoss::default();
            }
            let local_start = reads::local_start(db, id);
            loss.lost.retain(|lost| lost.end > local_start);
            losses.insert(id, loss);
            at.next();
        }
        at.status().map_err(store_error)?;
        if !losses.is_empty() && salvage::old_paths(&self.path).map_err(io_error)?.is_empty() {
            losses.retain(|_, loss| loss.needs_acceptance());
        }
        losses.retain(|_, loss| !loss.is_empty());
        if losses.is_empty() && db.cf_handle(SALVAGED_FAMILY).is_some() {
            db.drop_cf(SALVAGED_FAMILY).map_err(store_error)?;
        }
        *self.losses.write() = losses;
        Ok(())
    }

    /// Reads up to the first lost offset that no operator has accepted, and fails there.
    pub(super) fn read_up_to_loss<T>(
        &self,
        partition: LocalPartitionId,
        last_offsets: Range<i64>,
        read: impl FnOnce(Range<i64>) -> Result<Vec<T>, StorageError>,
    ) -> Result<Vec<T>, StorageError> {
        let lost = self.losses.read().get(&partition).filter(|loss| !loss.is_accepted).and_then(|loss| {
            loss.lost.iter().find(|lost| last_offsets.start < lost.end && lost.start < last_offsets.end).cloned()
        });
        let Some(lost) = lost else { return read(last_offsets) };
        let found = if last_offsets.start < lost.start { read(last_offsets.start..lost.start)? } else { Vec::new() };
        if found.is_empty() {
            let (first, last) = (lost.start, lost.end - 1);
            return Err(StorageError::corrupt(format!("offsets {first} to {last} were lost with a damaged index")));
        }
        Ok(found)
    }
}
