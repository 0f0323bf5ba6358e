//! A *salvage* builds a new index from all that is readable of a damaged one, and keeps the old
//! store.
//!
//! A *doubt* is a key range that damage may hide, and a key is *suspect* if something lost may have
//! deleted or replaced it. The *catalog* is a second copy of the logs' metadata.
//!
//! Segments still hold batches that were truncated, deleted or compacted, and only the index says
//! which are live. So salvage never searches segments for batches. It reads the tables block by
//! block, and applies the journal's recent commits on top. That works for every released format.
//!
//! | module | job |
//! |---|---|
//! | `survey`, `table` | the live tables, their intact blocks, and the doubts that damage leaves |
//! | `generation`, `recent`, `old_metadata` | the journal's commits and the catalog |
//! | `merge` | the live keys, and which of them are suspect |
//! | `logs`, `candidates`, `log`, `transactions` | each log's batches, derived data and loss |
//! | `output` | the new store, the swap, and the old stores |
//! | `reader`, `topic_names` | the batches and the name of one old log, for the report |
//! | `metadata_log` | what is readable of a damaged metadata log, for `quorum recover` |
//!
//! | run by | reads the batches of | lost offsets then |
//! |---|---|---|
//! | the node, when the index is provably corrupt | the logs that the damage touches | fail every read |
//! | `rookery salvage` | all logs | are skipped |
//!
//! Either way, a log with a loss counts as unreadable, so a replica copies it again if another is
//! in sync. An accepted loss stops counting once the old stores are deleted, and the replica has
//! taken what the bucket has.
//!
//! Segments do not list their contents: such a list could not say which batches are live, and
//! released stores would lack it. So the batches of a lost block stay unattributed.
//!
//! # Invariants
//!
//! 1. **Only the trash of the old store is changed**, and it is deleted only by [`discard`].
//! 2. **The new store has no batch that was truncated, deleted or compacted**, unless its log is
//!    reported as uncertain (`log`).
//! 3. **A crash leaves the old store or the new one** (`output`), and a loss that no log can name
//!    is in `log.lost` before the swap.
//! 4. **A log that lacks records leads only after an unclean election** (`Loss::Salvaged`). That
//!    tells the coordinators, the registry and the other replicas that its history has a hole.
//! 5. **A start before the salvage hides no loss.** It leaves `log.dropped`.

#[cfg(test)]
mod campaign;
mod candidates;
mod generation;
#[cfg(test)]
mod history;
mod log;
mod logs;
mod merge;
pub(super) mod metadata_log;
mod old_metadata;
mod output;
mod reader;
mod recent;
mod survey;
mod table;
#[cfg(test)]
mod tests;
pub mod topic_names;
mod transactions;

pub use output::{discard, finish_swap, is_unused_store, old_paths, old_stores};
pub use reader::OldStoreReader;

use super::data_directory::PROPERTIES;
use super::database::Database;
use super::keys::{DEFAULT, META_PREFIX};
use super::sync_mark::{Mark, SyncMark};
use super::{quorum_rebuild, writer};
use crate::backup::OnProgress;
use crate::disk_space::FileSystemSpace;
use crate::error::StorageError;
use crate::fs::{io_error, remove_durably, write_durably};
use crate::journal::CommitNumbers;
use crate::restore_marker::{DROPPED, SALVAGED};
use crate::salvage::{PreparedSalvage, SalvageReport};
use ::rocksdb::ReadTier;
use generation::{Checkpoint, Generation};
use logs::Logs;
use output::{NewStore, Output};
use recent::Replay;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};
use survey::Survey;

/// With this many old stores, the disk needs an operator.
const OLD_STORES_MAX: usize = 3;
/// Present while other replicas can supply the commits after a lost one. That is much faster than
/// a salvage, after which the logs with a gap are copied whole.
const REPLICATED: &str = "log.replicated";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Automatic,
    Operator,
    DryRun,
}

/// Prepares the salvage of a stopped node's log directory, which stays locked until the result is
/// dropped. **Blocks.**
pub fn salvage(data_dir: &Path, is_dry_run: bool, progress: OnProgress<'_>) -> io::Result<PreparedSalvage> {
    let directory = quorum_rebuild::lock(data_dir).map_err(|error| io::Error::other(error.to_string()))?;
    let mode = if is_dry_run { Mode::DryRun } else { Mode::Operator };
    let (prepared, reader) = prepare(data_dir, mode, progress).map_err(|error| io::Error::other(error.to_string()))?;
    let report = prepared.report.clone();
    let is_needed = prepared.has_changes && !is_dry_run;
    let replace = move || {
        let _lock = directory;
        prepared.swap_in()
    };
    Ok(PreparedSalvage { report, replace: is_needed.then(|| Box::new(replace) as _), reader })
}

/// Fails if the node should not try a salvage by itself. **Blocks.**
pub fn check_automatic(data_dir: &Path) -> Result<(), StorageError> {
    if old_paths(data_dir).map_err(io_error)?.len() >= OLD_STORES_MAX {
        return Err(StorageError::corrupt(format!("it was salvaged {OLD_STORES_MAX} times already")));
    }
    survey::tables(&data_dir.join("log")).and_then(|tables| check_space(data_dir, tables.values().sum()))
}

/// Whether a start has lost synced data that no replica has replaced and no operator has accepted.
pub fn has_unaccepted_loss(data_dir: &Path) -> bool {
    data_dir.join(DROPPED).exists() && !data_dir.join(SALVAGED).exists()
}

/// Records whether every log of a directory has another replica in sync. **Blocks.**
pub fn note_replicated(data_dir: &Path, is_replicated: bool) -> io::Result<()> {
    let marker = data_dir.join(REPLICATED);
    match (marker.try_exists()?, is_replicated) {
        // A file would make the mount point of an unmounted disk look like a foreign directory.
        (false, true) if data_dir.join(PROPERTIES).exists() => {
            write_durably(&marker, b"every log has another replica in sync\n")
        }
        (true, false) => remove_durably(&marker),
        _ => Ok(()),
    }
}

/// Whether a salvage should keep the commits after the lost one that follows `recovered`.
/// **Blocks.**
pub fn can_save_later_commits(data_dir: &Path, db: &Database, recovered: u64) -> Result<bool, StorageError> {
    // No salvage can read format 1. Any other obstacle keeps the store closed until it is removed.
    let is_unsupported = matches!(survey::tables(db.path()), Err(StorageError::Corrupt(_)));
    if data_dir.join(REPLICATED).exists() || is_unsupported {
        return Ok(false);
    }
    let numbers = CommitNumbers { commit: recovered, synced: recovered };
    let checkpoint = Checkpoint { numbers, end: writer::journal_end(db, ReadTier::All)? };
    let is_certain = true;
    // Commit `recovered + 1` is the lost one.
    Ok(Generation::read(db.path(), checkpoint, is_certain)?.commits.range(recovered + 2..).next().is_some())
}

/// Salvages the closed store of a directory that this process has locked. **Blocks.**
pub fn salvage_automatically(data_dir: &Path) -> Result<(), StorageError> {
    check_automatic(data_dir)?;
    let (prepared, _) = prepare(data_dir, Mode::Automatic, &mut |_| {})?;
    let report = prepared.report.clone();
    let old = prepared.swap_in().map_err(io_error)?;
    for log in report.logs.iter().filter(|log| !log.loss.is_empty()) {
        let loss = Vec::from_iter(log.loss.clauses()).join("; ");
        tracing::error!(partition = %log.partition, %loss, "the salvaged log is incomplete");
    }
    let SalvageReport { damage, may_lack_logs, lacks_commits, .. } = report;
    tracing::warn!(old_store = %old.display(), ?damage, may_lack_logs, lacks_commits, "rebuilt the index; check the disk");
    Ok(())
}

struct StagedStore {
    data_dir: PathBuf,
    report: SalvageReport,
    /// `None` in a dry run.
    store: Option<NewStore>,
    has_changes: bool,
    /// This salvage has found a loss that no log can name, which the controller must learn.
    is_directory_lost: bool,
}

impl StagedStore {
    fn swap_in(self) -> io::Result<PathBuf> {
        let store = self.store.ok_or_else(|| io::Error::other("a dry run writes no store"))?;
        if self.is_directory_lost {
            write_durably(&self.data_dir.join("log.lost"), b"salvaged with a loss\n")?;
            write_durably(&self.data_dir.join(DROPPED), b"salvaged with a loss\n")?;
        }
        if !self.report.is_automatic && self.report.has_loss() {
            write_durably(&self.data_dir.join(SALVAGED), b"an operator has accepted the loss\n")?;
        }
        store.swap_in(&self.report)
    }
}

fn prepare(
    data_dir: &Path,
    mode: Mode,
    progress: OnProgress<'_>,
) -> Result<(StagedStore, OldStoreReader), StorageError> {
    let database = data_dir.join("log");
    if mode != Mode::DryRun {
        finish_swap(data_dir).map_err(io_error)?;
        check_space(data_dir, survey::tables(&database)?.values().sum())?;
    }
    let is_automatic = mode == Mode::Automatic;
    let has_crashed = data_dir.join("log.open").try_exists().map_err(io_error)?;
    let mut survey = Survey::of(&database, has_crashed, progress)?;
    let marked = match SyncMark::read(&data_dir.join("sync.mark")).map_err(io_error)? {
        Mark::Commit(commit) => commit,
        Mark::Absent | Mark::Damaged => 0,
    };
    let skips_lost_commits = !is_automatic || !data_dir.join(REPLICATED).exists();
    let mut recent = recent::add(&mut survey, &database, Replay { marked, has_crashed, skips_lost_commits })?;
    let mut report = SalvageReport {
        is_automatic,
        damage: survey.damage.clone(),
        lacks_commits: recent.lacks_commits,
        ..SalvageReport::default()
    };
    let has_catalog = recent.has_exact_catalog || recent.outdated_catalog.is_some();
    if !has_catalog && survey.has_doubt(DEFAULT, &[META_PREFIX][..]..&[META_PREFIX + 1][..]) {
        // The journal need not name every log.
        report.may_lack_logs = true;
        recent.outdated_catalog = Some(old_metadata::find(&survey, &database, progress)?);
    }
    // Damage that only RocksDB's own reads meet, such as in a footer.
    if report.damage.is_empty()
        && let Err(StorageError::Corrupt(what)) = super::store::check_index(&database)
    {
        report.damage.push(what.to_string());
    }

    let store = (mode != Mode::DryRun).then(|| NewStore::begin(data_dir)).transpose().map_err(io_error)?;
    let mut output = store.as_ref().map_or_else(|| Ok(Output::default()), Output::create)?;
    let logs = Logs {
        database: &database,
        survey: &survey,
        recent: &recent,
        is_by_operator: !is_automatic,
        may_have_obsolete_tables: has_crashed && !survey.has_manifest,
        keeps_accepted: !old_paths(data_dir).map_err(io_error)?.is_empty(),
        now_ms: now_ms(),
    };
    let has_new_loss = logs.write(&mut output, &mut report, progress)?;
    output.finish(&database, recent.commit, report.logs.iter().any(|log| !log.loss.is_empty()))?;
    let reader_logs = logs.starts()?;
    let is_directory_lost = report.may_lack_logs || report.lacks_commits;
    report.lacks_commits |= !is_automatic && has_unaccepted_loss(data_dir);
    let is_marked = data_dir.join("log.damaged").exists();
    let has_changes = has_new_loss || report.lacks_commits || !report.damage.is_empty() || is_marked;
    let prepared = StagedStore { data_dir: data_dir.to_owned(), report, store, has_changes, is_directory_lost };
    Ok((prepared, OldStoreReader { database, survey, logs: reader_logs }))
}

/// Fails unless `needed` bytes are free. The new index needs at most the bytes of the old tables,
/// apart from recent commits.
fn check_space(data_dir: &Path, needed: u64) -> Result<(), StorageError> {
    let available = FileSystemSpace::of(data_dir).map_err(io_error)?.available;
    if available >= needed {
        return Ok(());
    }
    let cause = format!(
        "rebuilding the damaged index needs {needed} bytes, but {available} are free; `rookery salvage --dry-run` \
         shows what the store has"
    );
    Err(StorageError::DiskFull(cause.into()))
}

#[expect(clippy::disallowed_methods, reason = "a real store is never simulated")]
fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_millis() as i64)
}
