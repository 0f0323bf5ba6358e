//! The catalog: a file with a second copy of the index keys that no batch can restore. `salvage`
//! uses it to rebuild a damaged index.
//!
//! One block of the index holds the metadata of dozens of logs, and only that metadata maps their
//! batches to partitions. The file has those keys as of one commit: encoded [`Changes`], and their
//! CRC-32C (u32, big-endian). It is written when the store opens and after reclaim passes, so the
//! journal usually has all later commits. Nothing else reads it, and a store works without it.

use super::changes::{Changes, FamilyId};
use super::database::Database;
use super::errors::store_error;
use super::keys::{COMMIT, CONVERSION, META_PREFIX};
use super::witness;
use crate::error::StorageError;
use crate::fs::{remove_durably, write_durably};
use crate::journal::bad_sectors;
use ::rocksdb::ReadOptions;
use rookery_protocol::checksum::crc32c;
use std::path::Path;
use std::time::{Duration, Instant};

const FILE: &str = "catalog";
/// The average rate at which the file is written at most.
const BYTES_PER_SECOND: f64 = if cfg!(test) { f64::MAX } else { 50e3 };

/// Decides when the file of an open store is written again.
#[derive(Default)]
pub struct Catalog {
    commit: Option<u64>,
    /// Set if the journal may have lost commits that the file lacks.
    pub is_outdated: bool,
    not_before: Option<Instant>,
}

impl Catalog {
    /// Writes the file of a store that has just opened. **Blocks.**
    pub fn begin(db: &Database) -> Self {
        let mut catalog = Self { is_outdated: true, ..Self::default() };
        catalog.refresh(db);
        catalog
    }

    /// Writes the file if that is due. After a failure, the next call tries again. **Blocks.**
    pub fn refresh(&mut self, db: &Database) {
        if !self.is_outdated || self.not_before.is_some_and(|at| at > Instant::now()) {
            return;
        }
        let Ok(commit) = witness::last_commit(db) else { return };
        if self.commit != Some(commit) {
            let Ok(keys) = read_keys(db) else { return };
            let path = db.path().join(FILE);
            let content = [keys.bytes(), &crc32c(keys.bytes()).to_be_bytes()].concat();
            self.not_before = Some(Instant::now() + Duration::from_secs_f64(content.len() as f64 / BYTES_PER_SECOND));
            if let Err(error) = write_durably(&path, &content) {
                tracing::debug!(%error, "failed to write the catalog");
                let _ = std::fs::remove_file(path.with_extension("tmp"));
                // The catalog of an earlier generation may have commits that a power loss has
                // undone.
                if self.commit.is_none() {
                    let _ = remove_durably(&path);
                }
                return;
            }
        }
        self.commit = Some(commit);
        self.is_outdated = false;
    }
}

/// The keys from [`COMMIT`] through the partition metadata (see `keys`), and whether the store has
/// extents. **Blocks.**
pub fn read_keys(db: &Database) -> Result<Changes, StorageError> {
    let mut options = ReadOptions::default();
    options.set_iterate_upper_bound([META_PREFIX + 1]);
    options.fill_cache(false);
    let mut at = db.raw_iterator_opt(options);
    let mut keys = Changes::default();
    at.seek(COMMIT);
    while let Some((key, value)) = at.item() {
        keys.put(FamilyId::DEFAULT, key, value);
        at.next();
    }
    at.status().map_err(store_error)?;
    if db.get(CONVERSION).map_err(store_error)?.is_some() {
        keys.put(FamilyId::DEFAULT, CONVERSION, &[]);
    }
    Ok(keys)
}

/// The encoded [`Changes`] in the file, if it is intact. **Blocks.**
pub fn read_file(database: &Path) -> Option<Vec<u8>> {
    let content = bad_sectors::read_file(&database.join(FILE)).ok()?.bytes;
    let (keys, crc) = content.split_last_chunk()?;
    (crc32c(keys) == u32::from_be_bytes(*crc)).then(|| keys.to_vec())
}
