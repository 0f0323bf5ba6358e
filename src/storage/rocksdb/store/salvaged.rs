//! When a store *salvages* itself (rebuilds its damaged index from what is readable), and how it
//! serves logs that a salvage has left incomplete.

use super::RocksDbStore;
use crate::error::StorageError;
use crate::fs::io_error;
use crate::log_store::{LocalPartitionId, LogStore};
use crate::partition_meta::PartitionMeta;
use crate::rocksdb::block_repair::BlockRepair;
use crate::rocksdb::changes::{Changes, FamilyId};
use crate::rocksdb::data_directory::DataDirectory;
use crate::rocksdb::database::Database;
use crate::rocksdb::errors::{damaged, store_error};
use crate::rocksdb::keys::{self, LOSS_PREFIX, SALVAGED_FAMILY};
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

    /// [`check_complete`](Self::check_complete), without the errors that a salvage can repair.
    /// Blocks.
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
        // Version 0.4.0 has left the keys of ended losses behind, but dropped the column family.
        let is_marked = db.cf_handle(SALVAGED_FAMILY).is_some();
        let mut losses = BTreeMap::new();
        let mut options = ::rocksdb::ReadOptions::default();
        options.set_iterate_upper_bound([LOSS_PREFIX + 1]);
        let mut at = db.raw_iterator_opt(options);
        at.seek([LOSS_PREFIX]);
        while let Some((key, value)) = at.item() {
            let id = keys::partition_of_loss(key).ok_or_else(|| damaged("a partition's key"))?;
            let mut loss = LogLoss::decode(value)?;
            let meta = db.get_pinned(keys::meta_key(id)).map_err(store_error)?;
            match meta.map(|meta| PartitionMeta::decode(&meta).ok_or_else(|| damaged("a partition's metadata"))) {
                None => loss = LogLoss::default(),
                Some(meta) => {
                    // A rebuild from the bucket may have passed the lost offsets, and not ended.
                    let start = meta.map(|meta| if is_marked { meta.log_start } else { meta.local_start })?;
                    loss.lost.retain(|lost| lost.end > start);
                }
            }
            losses.insert(id, loss);
            at.next();
        }
        at.status().map_err(store_error)?;
        if !losses.is_empty() && salvage::old_paths(&self.path).map_err(io_error)?.is_empty() {
            losses.retain(|_, loss| if is_marked { loss.outlasts_old_stores() } else { loss.needs_acceptance() });
        }
        losses.retain(|_, loss| !loss.is_empty());
        if losses.is_empty() && is_marked {
            db.drop_cf(SALVAGED_FAMILY).map_err(store_error)?;
        }
        *self.losses.write() = losses;
        Ok(())
    }

    pub(super) fn reduce_loss(&self, partition: LocalPartitionId, rest: LogLoss) {
        let mut losses = self.losses.write();
        if losses.get(&partition).is_none_or(|loss| *loss == rest) {
            return;
        }
        let (mut changes, key) = (Changes::default(), keys::loss_key(partition));
        if rest.is_empty() {
            changes.delete(FamilyId::DEFAULT, &key);
            losses.remove(&partition);
        } else {
            changes.put(FamilyId::DEFAULT, &key, &rest.encode());
            losses.insert(partition, rest);
        }
        drop(losses);
        // After a failure, the next open loads the loss, and it is reconsidered.
        let queue = self.commit_queue(self.generation());
        let _ = queue.and_then(|queue| queue.post(move |writer| writer.commit_changes(changes)));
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
