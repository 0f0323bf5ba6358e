//! Inspects, without writing, a RocksDB directory before it is opened.
//!
//! A normal open writes even when it fails: it rotates the info log, creates a missing `CURRENT`,
//! and then deletes every table that the new manifest does not name. So a directory is opened only
//! after this inspection has found it complete. A refused start leaves every file as it was, and
//! putting the missing file back is a full recovery.
//!
//! A missing manifest, table or segment that replay needs refuses the start. If all of `log/` or
//! `sync.mark` (the record of the last synced commit) is missing, the node starts and reports a
//! loss. A missing older segment shows as damaged batches when it is read.

use super::super::error::StorageError;
use super::database::{Database, family_names};
use super::errors::{damaged, read_error, store_error};
use super::keys::SALVAGED_FAMILY;
use super::wal_scan::{self, ManifestScan};
use super::{options, writer};
use crate::fs::{if_present, io_error};
use ::rocksdb::{ColumnFamilyDescriptor, Options};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// Extensions of files that hold data. None exists before the first `CURRENT` is durable.
pub const DATA_FILES: [&str; 5] = ["sst", "blob", "log", "journal", "moved"];
/// In every error for a missing file, also in those of `journal::check_segments`.
const MISSING: &str = "is missing";
const TOO_NEW: &str = "a newer version wrote it";

/// Opens the tables of a database read-only, without its write-ahead log. `None` if the directory
/// is absent or holds no data. Fails with `Corrupt`, naming the file, if `CURRENT`, the manifest or
/// a table is missing.
pub fn tables(database: &Path) -> Result<Option<Database>, StorageError> {
    let Some(manifest) = current_manifest(database)? else { return Ok(None) };
    if scan(&manifest)?.is_endless {
        return Err(damaged(&manifest.display().to_string()));
    }
    open(database, Options::default()).map(Some)
}

/// Opens a database only to list its tables, which may be damaged or missing. Fails with `Corrupt`
/// if the manifest has more damage than a torn write, which an open accepts.
pub fn manifest(database: &Path) -> Result<Database, StorageError> {
    let manifest = current_manifest(database)?.ok_or_else(|| io_error(io::Error::other("there is no store")))?;
    let is_accepted = || tables(database).is_ok_and(|db| db.is_some_and(|db| writer::check_journal(&db).is_ok()));
    if scan(&manifest)?.is_damaged && !is_accepted() {
        return Err(damaged(&manifest.display().to_string()));
    }
    let mut options = Options::default();
    options.set_paranoid_checks(false);
    open(database, options)
}

/// Whether the `Corrupt` error of an open proves that bytes are wrong. A missing file proves that
/// only if a damaged manifest or `CURRENT` names it: otherwise an operator may put it back.
pub fn is_damage(database: &Path, what: &str) -> bool {
    let has_manifest = || {
        let is_manifest = |file: fs::DirEntry| file.file_name().as_encoded_bytes().starts_with(b"MANIFEST-");
        fs::read_dir(database).is_ok_and(|files| files.flatten().any(is_manifest))
    };
    let is_named_by_damage = || match current_manifest(database) {
        Ok(Some(manifest)) => scan(&manifest).map_or_else(|_| has_manifest(), |scan| scan.is_damaged),
        _ => false,
    };
    !is_too_new(what) && (!what.contains(MISSING) || is_named_by_damage())
}

pub fn too_new(family: &str) -> StorageError {
    StorageError::corrupt(format!("unknown column family `{family}`: {TOO_NEW}"))
}

pub fn is_too_new(what: &str) -> bool {
    what.ends_with(TOO_NEW)
}

/// `None` if the directory is absent or holds no data.
fn current_manifest(database: &Path) -> Result<Option<PathBuf>, StorageError> {
    let current = database.join("CURRENT");
    match fs::read(&current) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            if holds_data(database).map_err(io_error)? {
                Err(missing(&current))
            } else {
                Ok(None)
            }
        }
        content => manifest_named(&current, &content.map_err(|error| read_error(&current, error))?).map(Some),
    }
}

fn scan(manifest: &Path) -> Result<ManifestScan, StorageError> {
    wal_scan::scan_manifest(manifest).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => missing(manifest),
        _ => read_error(manifest, error),
    })
}

fn open(database: &Path, mut options: Options) -> Result<Database, StorageError> {
    // The parent directory has no write-ahead log.
    options.set_wal_dir(database.with_file_name("."));
    let names = Database::list_cf(&options, database).map_err(store_error)?;
    if let Some(name) = names.iter().find(|name| family_names().chain([SALVAGED_FAMILY]).all(|known| known != *name)) {
        return Err(too_new(name));
    }
    let cache = options::block_cache();
    let families = names.iter().map(|name| ColumnFamilyDescriptor::new(name, options::column_family(&cache)));
    Database::open_cf_descriptors_read_only(&options, database, families, false).map_err(open_error)
}

/// Converts the error of an open. RocksDB reports a missing table as a manifest that may be
/// corrupt.
fn open_error(error: rocksdb::Error) -> StorageError {
    let text = error.to_string();
    let table = text.split(": ").find(|part| part.ends_with(".sst")).map(Path::new);
    table.filter(|_| text.contains("No such file")).map_or_else(|| store_error(error), missing)
}

fn missing(file: &Path) -> StorageError {
    StorageError::corrupt(format!("{} {MISSING}", file.display()))
}

fn manifest_named(current: &Path, content: &[u8]) -> Result<PathBuf, StorageError> {
    let name = str::from_utf8(content).ok().and_then(|text| text.strip_suffix('\n'));
    let is_manifest = |name: &&str| name.strip_prefix("MANIFEST-").is_some_and(|number| number.parse::<u64>().is_ok());
    let name = name.filter(is_manifest).ok_or_else(|| damaged(&current.display().to_string()))?;
    Ok(current.with_file_name(name))
}

fn holds_data(database: &Path) -> io::Result<bool> {
    let Some(entries) = if_present(fs::read_dir(database))? else { return Ok(false) };
    for entry in entries {
        if entry?.path().extension().is_some_and(|found| DATA_FILES.iter().any(|data| found == *data)) {
            return Ok(true);
        }
    }
    Ok(false)
}
