//! Adds the journal's commits and the *catalog* (a second copy of the logs' metadata) to a
//! *survey*: what is readable of a damaged index.
//!
//! A change sets or deletes keys whatever they held. So any **run** of consecutive commits that
//! reaches the last checkpoint (flush of the index) can be applied on top of the tables, also if it
//! begins earlier. The further back it goes, the more lost blocks it replaces.
//!
//! An open ends its replay at a lost commit. Salvage can go on, because it checks each log that the
//! later commits touch. What the lost commit had deleted then returns, so that is reported.
//!
//! # Invariants
//!
//! 1. **The run does not end before the checkpoint**, or it would undo later changes.
//! 2. **If a synced commit after the checkpoint may be missing, `lacks_commits` is set.**

use super::generation::{Checkpoint, Generation};
use super::merge::{Family, Key, Piece, Source, Tombstone, Version};
use super::survey::{Survey, after};
use crate::error::StorageError;
use crate::log_store::LocalPartitionId;
use crate::rocksdb::catalog;
use crate::rocksdb::changes::{self, Operation};
use crate::rocksdb::errors::damaged;
use crate::rocksdb::keys::{ABORTED_PREFIX, COMMIT, CONVERSION, DEFAULT, JOURNAL_END, META_PREFIX, SNAPSHOT_PREFIX};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The first sequence number of these changes. RocksDB's own have 56 bits.
pub const JOURNAL_SEQUENCE: u64 = 1 << 56;

/// How the store's last run ended, and what to do about it.
#[derive(Clone, Copy)]
pub struct Replay {
    /// The commit in `sync.mark`.
    pub marked: u64,
    pub has_crashed: bool,
    pub skips_lost_commits: bool,
}

/// The state of the store once the run is applied.
pub struct RecentState {
    /// At least the number of every commit that is applied or known to be synced.
    pub commit: u64,
    pub lacks_commits: bool,
    /// Changes with a higher sequence number follow a lost commit, and `continued` has their logs.
    pub lost_at: u64,
    pub continued: BTreeSet<LocalPartitionId>,
    /// The keys of a catalog that the run does not connect to, or those of `old_metadata`.
    pub outdated_catalog: Option<BTreeMap<Key, Bytes>>,
    /// The catalog has replaced whatever the tables had lost of its keys.
    pub has_exact_catalog: bool,
}

/// The commits to apply, of which some may be lost.
struct Run {
    first: u64,
    /// Below `first` if there are none: then the commit that the tables are at.
    last: u64,
    synced: u64,
    lacks_commits: bool,
}

/// Applies the journal's commits and the catalog on top of the survey's tables. **Blocks.**
pub fn add(survey: &mut Survey, database: &Path, replay: Replay) -> Result<RecentState, StorageError> {
    let catalog = catalog::read_file(database).and_then(|keys| decode_catalog(&keys));
    let of_catalog = catalog.as_ref().map(|keys| Checkpoint::decode(keys.get(COMMIT), keys.get(JOURNAL_END)));
    let (generation, run) = find_run(survey, database, of_catalog, replay)?;
    let first_lost = (run.first..=run.last).find(|number| !generation.commits.contains_key(number));

    let catalog = catalog.filter(|_| survey.has_doubt(DEFAULT, COMMIT..&after(CONVERSION)));
    let is_connected = |it: Checkpoint| (run.first - 1..=run.last).contains(&it.numbers.commit);
    let has_exact_catalog = catalog.is_some() && first_lost.is_none() && of_catalog.is_some_and(is_connected);
    let mut overlay = Overlay::default();
    if let Some(keys) = catalog.as_ref().filter(|_| has_exact_catalog) {
        overlay.apply(DEFAULT, &Operation::DeleteRange { from: COMMIT, to: &[META_PREFIX + 1] });
        keys.iter().for_each(|(key, value)| overlay.apply(DEFAULT, &Operation::Put { key, value }));
    }
    let mut continued = BTreeSet::new();
    let mut lost_at = u64::MAX;
    for (number, (_, commit)) in generation.commits.into_iter().filter(|it| (run.first..=run.last).contains(&it.0)) {
        for (family, operation) in changes::operations(&commit.changes).ok_or_else(|| damaged("a commit"))? {
            let family = *survey.families.get(&family.number()).ok_or_else(|| damaged("a commit's column family"))?;
            overlay.apply(family, &operation);
            let (Operation::Put { key, .. } | Operation::Delete { key } | Operation::DeleteRange { from: key, .. }) =
                operation;
            if first_lost.is_some_and(|lost| lost < number) {
                lost_at = lost_at.min(JOURNAL_SEQUENCE + overlay.operations - 1);
                continued.extend(log_of(family, key));
            }
        }
    }
    if run.first <= run.last && first_lost.is_none() {
        forget_replaced_doubts(survey, run.first)?;
    }
    survey.sources.extend(overlay.into_sources(database));
    Ok(RecentState {
        commit: run.last.max(run.synced),
        lacks_commits: run.lacks_commits || first_lost.is_some(),
        lost_at,
        continued,
        outdated_catalog: catalog.filter(|_| !has_exact_catalog),
        has_exact_catalog,
    })
}

fn find_run(
    survey: &Survey,
    database: &Path,
    of_catalog: Option<Checkpoint>,
    replay: Replay,
) -> Result<(Generation, Run), StorageError> {
    let (numbers, end) = (survey.get(COMMIT)?, survey.get(JOURNAL_END)?);
    let is_certain = [(&numbers, COMMIT), (&end, JOURNAL_END)].into_iter().all(|(entry, key)| match entry {
        Some(entry) => !entry.is_suspect,
        None => !survey.has_doubt(DEFAULT, key..&after(key)),
    });
    let in_tables = Checkpoint::decode(numbers.as_ref().map(|it| &it.value), end.as_ref().map(|it| &it.value));
    let flushed = in_tables.numbers.commit;
    // The catalog shows the generation. Its commit may be neither flushed nor synced.
    let newer = of_catalog.filter(|it| !is_certain && it.is_newer_than(&in_tables));
    let mut generation = Generation::read(database, newer.unwrap_or(in_tables), is_certain)?;
    let named = generation.commits.values().map(|(_, commit)| commit.numbers).chain(newer.map(|it| it.numbers));
    let synced = named.map(|numbers| numbers.synced).fold(replay.marked.max(flushed), u64::max);
    // Damaged batches in a commit that is not known to be synced are a torn write.
    generation.commits.retain(|number, (_, commit)| commit.has_intact_batches || *number <= synced);

    let commits = &generation.commits;
    let end_of_run = |from: u64| (from..).find(|number| !commits.contains_key(&(number + 1))).unwrap_or(from);
    // An unknown checkpoint is near the last synced commit.
    let anchor = if is_certain { flushed } else { synced };
    let mut first = (1..=anchor).rev().find(|number| !commits.contains_key(number)).map_or(1, |missing| missing + 1);
    let mut last = end_of_run(anchor);
    if is_certain && replay.skips_lost_commits {
        let is_usable = |number: &u64| (last..=synced + 1).contains(number);
        last = commits.keys().copied().rfind(is_usable).map_or(last, end_of_run);
    } else if !is_certain && first > last {
        // Evidence that the tables have the catalog's commit: the store had just been opened, or
        // has removed that commit's segment.
        let is_flushed = |it: &Checkpoint| {
            it.end.is_some_and(|end| {
                !generation.sizes.contains_key(&end.segment) || (end.offset == 0 && commits.is_empty())
            })
        };
        last = newer.filter(is_flushed).map_or(flushed, |it| it.numbers.commit);
        first = last + 1;
    }
    // After a clean close, the tables have all commits.
    let may_lack_earlier = !is_certain && first > flushed + 1 && generation.has_damage_before(first);
    let may_lack_later = generation.may_continue(last, in_tables.end.filter(|_| is_certain));
    let lacks_commits = synced > last || (replay.has_crashed && (may_lack_earlier || may_lack_later));
    Ok((generation, Run { first, last, synced, lacks_commits }))
}

/// The log that a key belongs to, if any.
pub fn log_of(family: Family, key: &[u8]) -> Option<LocalPartitionId> {
    let id = match key {
        _ if family != DEFAULT => key,
        [ABORTED_PREFIX | META_PREFIX | SNAPSHOT_PREFIX, id @ ..] => id,
        _ => return None,
    };
    Some(LocalPartitionId(u32::from_be_bytes(*id.first_chunk()?)))
}

fn decode_catalog(keys: &[u8]) -> Option<BTreeMap<Key, Bytes>> {
    let entry = |(_, operation)| match operation {
        Operation::Put { key, value } => Some((key.into(), Bytes::copy_from_slice(value))),
        _ => None,
    };
    changes::operations(keys)?.into_iter().map(entry).collect()
}

/// Drops the doubts (damaged key ranges) about tables that hold only changes of the commits from
/// `first` on.
fn forget_replaced_doubts(survey: &mut Survey, first: u64) -> Result<(), StorageError> {
    if first == 1 {
        survey.doubts.clear();
    }
    for source in survey.sources.iter().filter(|source| source.family == DEFAULT) {
        // Evidence: this key is written after the changes of its commit. A compaction may have
        // replaced its sequence number by 0.
        for version in source.versions_of(COMMIT)?.into_iter().filter(|version| version.sequence > 0) {
            if Checkpoint::decode(version.value.as_ref(), None).numbers.commit + 1 >= first {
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
