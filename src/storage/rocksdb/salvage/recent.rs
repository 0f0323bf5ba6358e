//! Adds the journal's commits and the catalog to a survey.
//!
//! A change sets or deletes keys whatever they held. So any **run** of consecutive commits that
//! reaches the last checkpoint can be applied on top of the tables, also if it begins earlier. The
//! further back it goes, the more lost blocks it replaces.
//!
//! # Invariants
//!
//! 1. **The run has one store generation.** An earlier one may have commits that an open discarded.
//! 2. **The run does not end before the checkpoint**, or it would undo later changes.

use super::merge::{Family, Key, Piece, Source, Tombstone, Version};
use super::survey::{Survey, after};
use crate::error::StorageError;
use crate::fs::io_error;
use crate::journal::{self, CommitNumbers, Position, SegmentId, Segments, bad_sectors};
use crate::rocksdb::catalog;
use crate::rocksdb::changes::{self, Operation};
use crate::rocksdb::errors::damaged;
use crate::rocksdb::keys::{COMMIT, CONVERSION, DEFAULT, JOURNAL_END, META_PREFIX};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::path::Path;

/// The first sequence number of these changes. RocksDB's own have 56 bits.
pub const JOURNAL_SEQUENCE: u64 = 1 << 56;
/// Limits on the segments before the checkpoint's, and on the memory for their changes.
const OLDER_SEGMENTS_MAX: u32 = 8;
const CHANGES_BYTES_MAX: usize = 32 << 20;

/// The state of the store once the run is applied.
pub struct Recent {
    pub commit: u64,
    /// The last commit that anything shows to be synced.
    pub synced: u64,
    /// The keys of a catalog that the run does not connect to.
    pub outdated_catalog: Option<BTreeMap<Key, Bytes>>,
    /// The catalog has replaced whatever the tables had lost of its keys.
    pub has_exact_catalog: bool,
}

/// A commit, and where the journal continues after it.
#[derive(Clone, Copy)]
struct Checkpoint {
    commit: u64,
    end: Option<Position>,
}

impl Checkpoint {
    fn decode(commit: Option<&Bytes>, end: Option<&Bytes>) -> Self {
        let commit = commit.and_then(|value| CommitNumbers::decode(value)).map_or(0, |numbers| numbers.commit);
        Self { commit, end: end.and_then(|value| Position::decode(value)) }
    }

    fn age(&self) -> (Option<SegmentId>, u64) {
        (self.end.map(|end| end.segment), self.commit)
    }
}

/// `marked` is the commit in `sync.mark`. **Blocks.**
pub fn add(survey: &mut Survey, database: &Path, marked: u64) -> Result<Recent, StorageError> {
    let (commit, end) = (survey.get(COMMIT)?, survey.get(JOURNAL_END)?);
    let is_certain = [(&commit, COMMIT), (&end, JOURNAL_END)].into_iter().all(|(entry, key)| match entry {
        Some(entry) => !entry.is_suspect,
        None => !survey.has_doubt(DEFAULT, key..&after(key)),
    });
    let mut checkpoint = Checkpoint::decode(commit.as_ref().map(|it| &it.value), end.as_ref().map(|it| &it.value));
    let catalog = catalog::read_file(database).and_then(|keys| decode_catalog(&keys));
    let of_catalog = catalog.as_ref().map(|keys| Checkpoint::decode(keys.get(COMMIT), keys.get(JOURNAL_END)));
    let in_tables = checkpoint.commit;
    if let Some(newer) = of_catalog.filter(|of_catalog| !is_certain && of_catalog.age() > checkpoint.age()) {
        checkpoint = newer;
    }

    let mut commits = read_generation(database, checkpoint, is_certain)?;
    let synced = commits.values().map(|commit| commit.numbers.synced).fold(marked, u64::max);
    // Damaged batches in a commit that is not known to be synced are a torn write.
    commits.retain(|number, commit| commit.has_intact_batches || *number <= synced.max(in_tables));
    // An unknown checkpoint is near the last synced commit.
    let anchor = if is_certain { checkpoint.commit } else { checkpoint.commit.max(synced) };
    let last = (anchor..).find(|number| !commits.contains_key(&(number + 1))).unwrap_or(anchor);
    let first = (0..=last).rev().find(|number| !commits.contains_key(number)).map_or(1, |missing| missing + 1);
    // Without a commit at the anchor, nothing proves that the tables reach it.
    let commit = if first <= last { last } else { checkpoint.commit };

    let is_needed = survey.has_doubt(DEFAULT, COMMIT..&after(CONVERSION));
    let catalog = catalog.filter(|_| is_needed);
    let is_connected = |it: Checkpoint| (first.min(commit + 1)..=commit + 1).contains(&(it.commit + 1));
    let has_exact_catalog = catalog.is_some() && of_catalog.is_some_and(is_connected);
    let mut overlay = Overlay::default();
    if let Some(keys) = catalog.as_ref().filter(|_| has_exact_catalog) {
        overlay.apply(DEFAULT, &Operation::DeleteRange { from: COMMIT, to: &[META_PREFIX + 1] });
        keys.iter().for_each(|(key, value)| overlay.apply(DEFAULT, &Operation::Put { key, value }));
    }
    for commit in commits.into_values().filter(|commit| (first..=last).contains(&commit.numbers.commit)) {
        for (family, operation) in changes::operations(&commit.changes).ok_or_else(|| damaged("a commit"))? {
            let family = survey.families.get(&family.number()).ok_or_else(|| damaged("a commit's column family"))?;
            overlay.apply(family, &operation);
        }
    }
    if first <= last {
        forget_replaced_doubts(survey, first)?;
    }
    survey.sources.extend(overlay.into_sources(database));
    Ok(Recent { commit, synced, outdated_catalog: catalog.filter(|_| !has_exact_catalog), has_exact_catalog })
}

fn decode_catalog(keys: &[u8]) -> Option<BTreeMap<Key, Bytes>> {
    let entry = |(_, operation)| match operation {
        Operation::Put { key, value } => Some((key.into(), Bytes::copy_from_slice(value))),
        _ => None,
    };
    changes::operations(keys)?.into_iter().map(entry).collect()
}

/// The usable commits in the newest segments of the last store generation.
fn read_generation(
    database: &Path,
    checkpoint: Checkpoint,
    is_certain: bool,
) -> Result<BTreeMap<u64, journal::Commit>, StorageError> {
    let mut ids = Vec::from_iter(Segments::list_in(database).map_err(io_error)?.into_iter().map(|it| it.id));
    ids.retain(|id| id.is_journal());
    let mut salt = checkpoint.end.map(|end| end.salt);
    let mut from = checkpoint.end.map(|end| end.segment);
    let mut may_be_newer = !is_certain;
    let mut commits = BTreeMap::new();
    let mut bytes = 0;
    let mut older = 0;
    for id in ids.into_iter().rev() {
        let is_older = from.is_some_and(|from| id < from);
        older += u32::from(is_older);
        if is_older && (older > OLDER_SEGMENTS_MAX || (older > 1 && bytes > CHANGES_BYTES_MAX)) {
            break;
        }
        let content = bad_sectors::read_file(&database.join(id.name())).map_err(io_error)?.bytes;
        if let Some((own_salt, numbers)) = journal::first_record(&content) {
            // A recycled segment may begin with an old commit.
            if may_be_newer && !is_older && numbers.commit > checkpoint.commit {
                salt = Some(own_salt);
                // The real checkpoint is in one of the newest segments.
                from = Some(id);
                may_be_newer = false;
            } else if is_older && salt != Some(own_salt) {
                break;
            }
        }
        for commit in salt.into_iter().flat_map(|salt| journal::commits_in(&content, salt, changes::is_well_formed)) {
            bytes += commit.changes.len();
            commits.insert(commit.numbers.commit, commit);
        }
    }
    Ok(commits)
}

/// Drops the doubts about tables that hold only changes of the commits from `first` on.
fn forget_replaced_doubts(survey: &mut Survey, first: u64) -> Result<(), StorageError> {
    if first == 1 {
        survey.doubts.clear();
    }
    for source in survey.sources.iter().filter(|source| source.family == DEFAULT) {
        // Evidence: this key is written after the changes of its commit. A compaction may have
        // replaced its sequence number by 0.
        for version in source.versions_of(COMMIT)?.into_iter().filter(|version| version.sequence > 0) {
            if Checkpoint::decode(version.value.as_ref(), None).commit + 1 >= first {
                survey.doubts.retain(|doubt| doubt.sequences.0 <= version.sequence);
            }
        }
    }
    Ok(())
}

/// Changes in the form of tables.
#[derive(Default)]
struct Overlay {
    families: BTreeMap<Family, (BTreeMap<Key, Version>, Vec<Tombstone>)>,
    operations: u64,
}

impl Overlay {
    fn apply(&mut self, family: Family, operation: &Operation<'_>) {
        self.operations += 1;
        let sequence = JOURNAL_SEQUENCE + self.operations;
        let (versions, tombstones) = self.families.entry(family).or_default();
        let (key, value) = match *operation {
            Operation::Put { key, value } => (key, Some(Bytes::copy_from_slice(value))),
            Operation::Delete { key } => (key, None),
            Operation::DeleteRange { from, to } => {
                return tombstones.push(Tombstone { keys: from.into()..to.into(), sequence });
            }
        };
        versions.insert(key.into(), Version { key: key.into(), sequence, value });
    }

    fn into_sources(self, database: &Path) -> impl Iterator<Item = Source> {
        self.families.into_iter().map(|(family, (versions, tombstones))| {
            let mut versions = versions.into_values();
            let pieces = std::iter::from_fn(|| Piece::in_memory(versions.by_ref().take(1024).collect())).collect();
            Source { path: database.to_owned(), family, pieces, tombstones, sequence_min: 0 }
        })
    }
}
