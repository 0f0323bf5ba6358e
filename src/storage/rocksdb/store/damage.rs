//! The files that record lost data (`log.lost`) and damaged tables (`log.damaged`) across restarts.

use super::RocksDbStore;
use crate::error::StorageError;
use crate::fs::{if_present, io_error, remove_durably, write_durably};
use crate::restore_marker::DROPPED;
use crate::rocksdb::database::{Database, family_names};
use crate::rocksdb::errors::store_error;
use crate::rocksdb::index::Index;
use crate::rocksdb::reclaim::DamagedTables;
use std::path::PathBuf;

impl RocksDbStore {
    pub(super) fn lost_flag(&self) -> PathBuf {
        self.path.join("log.lost")
    }

    pub(super) fn flag_loss(&self) -> Result<(), StorageError> {
        let write = |path: &PathBuf| write_durably(path, b"synced data was missing at an open\n");
        [self.lost_flag(), self.path.join(DROPPED)].iter().try_for_each(write).map_err(io_error)
    }

    pub(super) fn damaged_file(&self) -> PathBuf {
        self.path.join("log.damaged")
    }

    /// Disables RocksDB's compaction of a column family with a damaged table, also across restarts,
    /// until `reclaim` has recovered it. A compaction that read the table would take the whole
    /// store offline.
    pub(super) fn note_damaged_table(&self, db: &Database, family: &str, what: &str) {
        // Only damage in a table makes a compaction fail.
        if !what.contains(".sst") || !self.damaged.lock().insert(family.to_owned()) {
            return;
        }
        tracing::error!(family, %what, "a RocksDB table is damaged; compaction of its column family is disabled");
        if let Err(error) = set_compaction(db, family, false) {
            tracing::warn!(family, %error, "failed to disable compaction");
        }
        self.persist_damaged_families();
    }

    /// Like [`read`](Self::read) for a query of `family`. Records damage that it cannot correct.
    pub(super) fn read_family<T>(
        &self,
        family: &str,
        query: impl Fn(&Database) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        crate::yield_cpu();
        self.with_engine(|engine| {
            let db = engine.index.current()?;
            self.check_read(db, family, engine.index.repair.read(|| query(db)))
        })
    }

    /// Passes on the result of a read of `family`, and records any damaged table that it names.
    pub(super) fn check_read<T>(
        &self,
        db: &Database,
        family: &str,
        read: Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        if let Err(StorageError::Corrupt(what)) = &read {
            self.note_damaged_table(db, family, what);
        }
        read
    }

    /// Persists the damaged column families. If that fails, a compaction finds the damage again.
    fn persist_damaged_families(&self) {
        let names: Vec<String> = self.damaged.lock().iter().cloned().collect();
        let written = match names.is_empty() {
            true => remove_durably(&self.damaged_file()),
            false => write_durably(&self.damaged_file(), names.join("\n").as_bytes()),
        };
        if let Err(error) = written {
            tracing::warn!(%error, "failed to persist the list of damaged tables");
        }
    }

    /// Clears the list after the database, with its damaged tables, was removed.
    pub(super) fn forget_damage(&self) -> Result<(), StorageError> {
        self.damaged.lock().clear();
        if_present(std::fs::remove_file(self.damaged_file())).map(drop).map_err(io_error)
    }

    /// Records the column family whose damaged table failed a compaction, and so the store. Records
    /// all of them if the error names no known table.
    pub(super) fn note_damage_met_by_compaction(&self, index: &Index, what: &str) {
        let files = index.live_files().unwrap_or_default();
        let named_table = files.iter().find(|file| what.contains(file.name.as_str()));
        match named_table {
            Some(file) => drop(self.damaged.lock().insert(file.column_family_name.clone())),
            None => self.damaged.lock().extend(family_names().map(str::to_owned)),
        }
        tracing::error!(%what, families = ?*self.damaged.lock(), "a RocksDB table is damaged; compaction of its column family is disabled");
        self.persist_damaged_families();
    }
}

impl DamagedTables for (&RocksDbStore, &Database) {
    fn contains(&self, family: &str) -> bool {
        self.0.damaged.lock().contains(family)
    }

    fn note(&self, family: &str, what: &str) {
        self.0.note_damaged_table(self.1, family, what);
    }

    fn clear(&self, family: &str) -> Result<(), StorageError> {
        // In this order, a concurrent note cannot leave a marked column family with compaction.
        set_compaction(self.1, family, true)?;
        self.0.damaged.lock().remove(family);
        self.0.persist_damaged_families();
        tracing::info!(family, "the column family has no damaged table any more; compaction is enabled");
        Ok(())
    }
}

fn set_compaction(db: &Database, family: &str, is_enabled: bool) -> Result<(), StorageError> {
    let Some(handle) = db.cf_handle(family) else { return Ok(()) };
    let is_disabled = if is_enabled { "false" } else { "true" };
    db.set_options_cf(&handle, &[("disable_auto_compactions", is_disabled)]).map_err(store_error)
}
