//! Finds the metadata of logs in old journal commits, for the rebuild of a damaged index. That is
//! needed if the store has no catalog (a second copy of that metadata), as before 0.4.0.
//!
//! An open may have discarded such a commit, and given its log id to another partition. But within
//! one store generation (one open of the store), an id names one log.
//!
//! Invariant: **metadata is used only if its generation has also written a batch of that log which
//! is still live.** That excludes deleted logs too. The metadata may be outdated, so its log is
//! reported as uncertain.

use super::logs::is_class;
use super::merge::Key;
use super::recent::log_of;
use super::survey::{KEYS_END, Survey, after};
use crate::backup::{BackupProgress, OnProgress};
use crate::error::StorageError;
use crate::fs::io_error;
use crate::journal::{self, Segments, bad_sectors};
use crate::log_store::LocalPartitionId;
use crate::rocksdb::changes::{self, Operation};
use crate::rocksdb::keys::{self, DEFAULT, TIME};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The last value that one segment gives each key, by log.
#[derive(Default)]
struct Writes {
    metadata: BTreeMap<LocalPartitionId, Bytes>,
    batches: BTreeMap<LocalPartitionId, BTreeMap<Key, Bytes>>,
}

impl Writes {
    fn of(survey: &Survey, segment: &[u8], salt: u64) -> Self {
        let mut found = Self::default();
        let mut newest = 0;
        for commit in journal::commits_in(segment, salt, changes::is_well_formed) {
            // The old content of a recycled segment follows the new.
            if commit.numbers.commit <= newest {
                continue;
            }
            newest = commit.numbers.commit;
            for (family, operation) in changes::operations(&commit.changes).into_iter().flatten() {
                let Operation::Put { key, value } = operation else { continue };
                let value = || Bytes::copy_from_slice(value);
                match survey.families.get(&family.number()).copied() {
                    None | Some(TIME) => {}
                    Some(DEFAULT) => found.metadata.extend(keys::partition_of_meta(key).map(|id| (id, value()))),
                    Some(class) => {
                        let Some(id) = log_of(class, key) else { continue };
                        found.batches.entry(id).or_default().insert(key.into(), value());
                    }
                }
            }
        }
        found
    }
}

/// Reads the whole journal. Returns the newest metadata that the invariant allows, by its key in
/// the index. **Blocks.**
pub fn find(survey: &Survey, database: &Path, progress: OnProgress<'_>) -> Result<BTreeMap<Key, Bytes>, StorageError> {
    let mut segments = Segments::list_in(database).map_err(io_error)?;
    segments.retain(|segment| segment.id.is_journal());
    let total = segments.iter().map(|segment| segment.bytes).sum();
    let mut done = 0;
    // Both by the generation's salt and the log.
    let mut newest = BTreeMap::new();
    let mut confirmed = BTreeSet::new();
    let mut found = BTreeMap::new();
    for segment in segments.iter().rev() {
        let content = bad_sectors::read_file(&database.join(segment.id.name())).map_err(io_error)?.bytes;
        done += segment.bytes;
        progress(BackupProgress { step: "searching for lost metadata", done, total });
        let Some((salt, _)) = journal::first_record(&content) else { continue };
        let writes = Writes::of(survey, &content, salt);
        let logs: BTreeSet<_> = writes.metadata.keys().chain(writes.batches.keys()).copied().collect();
        for id in logs {
            let meta_key = Key::from(&keys::meta_key(id));
            if found.contains_key(&meta_key) || !survey.has_doubt(DEFAULT, &meta_key[..]..&after(&meta_key)) {
                continue;
            }
            if let Some(metadata) = writes.metadata.get(&id) {
                newest.entry((salt, id)).or_insert_with(|| metadata.clone());
            }
            if let Some(batches) = writes.batches.get(&id)
                && is_any_live(survey, batches)?
            {
                confirmed.insert((salt, id));
            }
            if confirmed.contains(&(salt, id)) {
                found.extend(newest.remove(&(salt, id)).map(|metadata| (meta_key, metadata)));
            }
        }
    }
    Ok(found)
}

fn is_any_live(survey: &Survey, batches: &BTreeMap<Key, Bytes>) -> Result<bool, StorageError> {
    let Some((first, last)) = batches.keys().next().zip(batches.keys().next_back()) else { return Ok(false) };
    let mut live = survey.merge(is_class, &first[..]..&after(last));
    while let Some(entry) = live.next_below(KEYS_END)? {
        if !entry.is_suspect && batches.get(&entry.key) == Some(&entry.value) {
            return Ok(true);
        }
    }
    Ok(false)
}
