//! Finds what is readable of a damaged index: its live tables, their intact blocks, and the key
//! ranges that damaged blocks leave in [`Doubt`]. Only reads.

use super::merge::{Doubt, Entry, Family, Key, Merge, Source};
use super::recent::JOURNAL_SEQUENCE;
use super::table::{self, Scan};
use crate::backup::{BackupProgress, OnProgress};
use crate::error::StorageError;
use crate::fs::{if_present, io_error};
use crate::journal::bad_sectors;
use crate::rocksdb::changes::FamilyId;
use crate::rocksdb::database::family_names;
use crate::rocksdb::errors::{read_error, store_error};
use crate::rocksdb::ffi::tables::sequence_numbers;
use crate::rocksdb::inspection;
use crate::rocksdb::keys::DEFAULT;
use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// Above every key of the index.
pub const KEYS_END: &[u8] = &[0xff; 16];

/// What the manifest says of a table.
struct ManifestEntry {
    family: Family,
    keys: Range<Key>,
    sequences: (u64, u64),
}

#[derive(Default)]
pub struct Survey {
    pub sources: Vec<Source>,
    pub doubts: Vec<Doubt>,
    /// The numbers by which the journal names the column families.
    pub families: BTreeMap<usize, Family>,
    pub has_manifest: bool,
    /// One line for each damaged file.
    pub damage: Vec<String>,
}

impl Survey {
    /// Surveys the index in `database`. `has_crashed` means that the store was not closed, so it
    /// may have tables that RocksDB never used.
    pub fn of(database: &Path, has_crashed: bool, progress: OnProgress<'_>) -> Result<Self, StorageError> {
        let mut survey = Self::default();
        let tables = tables(database)?;
        let listed = survey.read_manifest(database)?;
        survey.has_manifest = listed.is_some();
        let live: Vec<(PathBuf, Option<ManifestEntry>)> = match listed {
            Some(listed) => listed.into_iter().map(|(path, listed)| (path, Some(listed))).collect(),
            None => tables.keys().map(|path| (path.clone(), None)).collect(),
        };
        let bytes_of = |path: &PathBuf| tables.get(path).copied().unwrap_or(0);
        let total = live.iter().map(|(path, _)| bytes_of(path)).sum();
        let mut done = 0;
        for (path, listed) in live {
            // Past the page cache, like the merge, which must find the same bytes.
            let file = if_present(bad_sectors::read(&path, 0..u64::MAX)).map_err(io_error)?;
            let state = if file.is_some() { "damaged" } else { "missing" };
            let scan = table::scan(file.unwrap_or_default().bytes);
            done += bytes_of(&path);
            progress(BackupProgress { step: "reading the index", done, total });
            // A flush or compaction that the crash interrupted. The journal or its input remains.
            if listed.is_none() && has_crashed && !scan.is_finished {
                continue;
            }
            survey.damage.extend(scan.is_damaged.then(|| format!("{} is {state}", path.display())));
            survey.add(path, listed, scan)?;
        }
        // A store creates all column families at once, in this order.
        for (number, name) in family_names().enumerate() {
            if !survey.families.values().any(|known| *known == name) {
                survey.families.entry(number).or_insert(name);
            }
        }
        Ok(survey)
    }

    /// The tables that the manifest lists, or `None` if it is missing or damaged.
    fn read_manifest(&mut self, database: &Path) -> Result<Option<BTreeMap<PathBuf, ManifestEntry>>, StorageError> {
        let db = match inspection::manifest(database) {
            Err(StorageError::Corrupt(what)) if !inspection::is_too_new(&what) => {
                self.damage.push(what.to_string());
                return Ok(None);
            }
            db => db?,
        };
        for name in family_names() {
            self.families.extend(db.cf_handle(name).map(|family| (FamilyId::of(&family).number(), name)));
        }
        let sequences = sequence_numbers(&db);
        let mut listed = BTreeMap::new();
        for file in db.live_files().map_err(store_error)? {
            let start = Key::from_vec(file.start_key.unwrap_or_default());
            let end = file.end_key.map_or(KEYS_END.into(), |last| after(&last));
            let sequences = sequences.get(&file.name).copied().unwrap_or((0, JOURNAL_SEQUENCE - 1));
            let table = ManifestEntry { family: known_family(&file.column_family_name)?, keys: start..end, sequences };
            listed.insert(database.join(file.name.trim_start_matches('/')), table);
        }
        Ok(Some(listed))
    }

    fn add(&mut self, path: PathBuf, listed: Option<ManifestEntry>, scan: Scan) -> Result<(), StorageError> {
        let Scan { pieces, tombstones, mut lost, may_lack_tombstones, family, .. } = scan;
        let family = match (&listed, family.filter(|(_, name)| !name.is_empty())) {
            (Some(listed), _) => Some(listed.family),
            (None, Some((number, name))) => Some(*self.families.entry(number).or_insert(known_family(&name)?)),
            (None, None) => None,
        };
        let unknown = (Key::new()..KEYS_END.into(), (0, JOURNAL_SEQUENCE - 1));
        let (bounds, sequences) = listed.map_or(unknown, |listed| (listed.keys, listed.sequences));
        match family {
            Some(family) => {
                self.sources.push(Source { path: path.clone(), family, pieces, tombstones, sequence_min: sequences.0 });
            }
            None => lost = vec![(None, None)],
        }
        let doubt = |keys, hides_entries| Doubt { table: path.clone(), family, keys, sequences, hides_entries };
        for (before, next) in lost {
            let start = before.map_or(bounds.start.clone(), |before| after(&before));
            let keys = start..next.unwrap_or(bounds.end.clone());
            self.doubts.extend((keys.start < keys.end).then(|| doubt(keys, true)));
        }
        self.doubts.extend(may_lack_tombstones.then(|| doubt(bounds, false)));
        Ok(())
    }

    pub fn merge(&self, is_wanted: impl Fn(Family) -> bool, keys: Range<&[u8]>) -> Merge<'_> {
        let sources = self.sources.iter().filter(|source| is_wanted(source.family));
        Merge::new(sources, &self.doubts, keys.start.into()..keys.end.into())
    }

    /// The keys of the default column family that begin with `prefix`.
    pub fn with_prefix(&self, prefix: u8) -> Merge<'_> {
        self.merge(|family| family == DEFAULT, &[prefix][..]..&[prefix + 1][..])
    }

    /// A key of one byte in the default column family. **Blocks.**
    pub fn get(&self, key: &[u8]) -> Result<Option<Entry>, StorageError> {
        self.with_prefix(key[0]).next_below(KEYS_END)
    }

    pub fn has_doubt(&self, family: Family, keys: Range<&[u8]>) -> bool {
        self.doubts.iter().any(|doubt| doubt.overlaps(family, keys.clone()))
    }
}

/// The size of each table file. Fails if the store has other data.
pub fn tables(database: &Path) -> Result<BTreeMap<PathBuf, u64>, StorageError> {
    let mut tables = BTreeMap::new();
    for entry in fs::read_dir(database).map_err(|error| read_error(database, error))? {
        let path = entry.map_err(io_error)?.path();
        let bytes = if_present(path.metadata()).map_err(io_error)?.map_or(0, |file| file.len());
        match path.extension().and_then(|extension| extension.to_str()) {
            Some("sst") => _ = tables.insert(path, bytes),
            Some("blob" | "log") if bytes > 0 => {
                let cause = format!("{} has data of format 1, which cannot be salvaged", path.display());
                return Err(StorageError::corrupt(cause));
            }
            _ => {}
        }
    }
    Ok(tables)
}

/// The least key above `key`.
pub fn after(key: &[u8]) -> Key {
    key.iter().copied().chain([0]).collect()
}

fn known_family(name: &str) -> Result<Family, StorageError> {
    family_names().find(|known| *known == name).ok_or_else(|| inspection::too_new(name))
}
