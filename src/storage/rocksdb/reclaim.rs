//! The store's garbage collector: returns the space of deleted batches to the file system, and
//! sorts the small batches of each log into *extents*: batches that lie together in a file, under
//! one index entry. A pass
//!
//! 1. **counts** the bytes that the index points to in each segment (`census`, or else `walk`), and
//!    **removes** the sealed segments that have none.
//! 2. **compacts the index**, which also holds some small batches (`tables`). It does not wait for
//!    a long compaction (`jobs`).
//! 3. **relocates** live batches out of segments that also hold garbage, into files of one
//!    retention class each. `selection` chooses the segments and `rewrite` copies. Those that a
//!    busy log cleaner or the balancer is emptying anyway wait (`draining`), unless space is short.
//! 4. **sorts** or merges a chunk (`sorter`) instead. The two take turns, unless the relocation is
//!    urgent.
//!
//! A *walk* scans the whole index. A *census* reads only what has changed, and updates the *runs*,
//! which list what each segment holds. A segment is *sealed* once it takes no more batches.
//!
//! Before step 1, a pass tries to return each column family with a damaged table to normal
//! (`recovery`).
//!
//! A pass tolerates some garbage to avoid copying, and less of it as free space falls. While the
//! disk is short of space ([`SpacePressure`]), it copies much more, in steps that fit.
//!
//! # Invariants
//!
//! 1. **No stored count decides what is removed.** A segment, or its end, goes only if a census or
//!    a walk, begun after the segment was sealed, found nothing there that has not been moved
//!    since. Nothing new points into a sealed segment (`writer`, invariant 4). A segment with
//!    staged batches is not sealed until they are committed (`moved_files`).
//! 2. **Removal follows a checkpoint that follows the count.** So no crash brings back a location
//!    in the segment, and no replay needs it. Removal also waits for reads in progress.
//! 3. **A copy counts only if its batch is still where it was copied from** (`rewrite`).
//! 4. **A segment that a damaged part of a table may point into is pinned**: it is not removed,
//!    shortened or relocated. All other segments are reclaimed as usual.
//!
//! A walk reads about 30 bytes per batch, so `schedule` skips it after small deletions. It is CPU
//! bound, and all nodes begin one when a leader applies retention, so it [pauses](Pauses) for
//! appends.

mod census;
mod draining;
mod illegible;
mod jobs;
mod moved_files;
mod rebuild;
mod recovery;
mod relocation;
mod rewrite;
mod runs;
mod schedule;
mod selection;
mod sorter;
mod steps;
mod tables;
mod walk;

use super::super::disk_quota::space_of;
use super::super::disk_space::SpacePressure;
use super::super::error::StorageError;
use super::super::log_store::StagedBatch;
use super::commit::CommitQueue;
use super::errors::table_number;
use super::writer::Engine;
use crate::fs::io_error;
use crate::io_budget::IoClass;
use crate::journal::SegmentId;
use crate::log_class::LogClass;
use crate::shared_gauge::SharedGauge;
use ::rocksdb::BoundColumnFamily;
use bytes::Bytes;
use draining::DrainingSegments;
use moved_files::MovedFiles;
use parking_lot::Mutex;
use rookery_base::buffer::Buffer;
use rookery_raft::image::config_def::words::counted;
use runs::Usages;
pub use schedule::SpaceState;
use schedule::{Schedule, SortSchedule, WriteLoad};
use selection::AGE_MIN;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use walk::{LiveKeys, Pauses};

const MIB: u64 = 1 << 20;
const TABLE_BYTES: &str = "rocksdb.live-sst-files-size";
/// Bytes copied in one pass.
const PORTION: u64 = 256 * MIB;
/// Fewer bytes of survivors go through the journal: they are not worth a sync of their own.
const STAGED_BYTES_MIN: u64 = 16 << 10;
/// Urgent and sorting passes follow each other for this long. The caller would pause between them.
const REPEAT_FOR: Duration = Duration::from_secs(5);
/// How long the buffer of a rewrite is kept for the next. A fresh one costs more than the copy.
const BUFFER_KEPT: Duration = Duration::from_secs(5);

/// Places in a pass at which tests edit logs or take a crash image.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    Counted,
    FoundDamage,
    Copied,
    Swapped,
    Removed,
}

#[cfg(not(test))]
fn reach(_: Step) {}
#[cfg(test)]
use extent_model::reach;

/// Column families with a damaged table, which no compaction can read.
pub trait DamagedTables {
    fn contains(&self, family: &str) -> bool;
    /// Records that a read of `family` failed with the corruption message `what`.
    fn note(&self, family: &str, what: &str);
    /// Records that `family` has no damaged table any more, and enables its compaction.
    fn clear(&self, family: &str) -> Result<(), StorageError>;
}

/// Reclaims space during one store generation.
pub struct Reclaimer {
    engine: Arc<Engine>,
    queue: Arc<CommitQueue>,
    /// Held only briefly.
    schedule: Mutex<Schedule>,
    sort_schedule: Mutex<SortSchedule>,
    /// Held by the pass that is under way.
    history: Mutex<History>,
    /// Held while a segment is created. It may be taken under `history`.
    moved_files: Mutex<MovedFiles>,
    /// The buffer of the last rewrite, and when that ended. Held only briefly.
    idle_buffer: Mutex<Option<(Buffer, Instant)>>,
    /// Whether the next slice of the conversion to extents (`census`) is due, or will be once the
    /// store has its first metadata stamp.
    is_converting: AtomicBool,
    has_finished_job: Arc<AtomicBool>,
    /// When a pass is due if a table is damaged. Held only briefly.
    recovery_at: Mutex<Instant>,
    pinned_bytes: AtomicU64,
    garbage_bytes: SharedGauge,
    unsorted_bytes: SharedGauge,
    failure: Mutex<Option<String>>,
    sorting_problem: Mutex<Option<String>>,
}

/// The state that is kept from one pass to the next.
#[derive(Default)]
struct History {
    /// Segments that could not be relocated, and when to try again.
    retry_at: HashMap<SegmentId, Instant>,
    /// Segments that held garbage when the disk was last short of space.
    backlog: BTreeSet<SegmentId>,
    draining: DrainingSegments,
    /// The result of the last census, which equals the stored usages.
    usages: Option<Usages>,
    /// Whether damage outside the tables' blocks has stopped a census. Passes then walk.
    has_unreadable_entry: bool,
    /// When the runs were last discarded for that reason.
    relisted_at: Option<Instant>,
    is_converted: bool,
    /// The groups that the running flush (see `schedule`) has finished sorting.
    flushed: BTreeSet<sorter::Group>,
    merge: sorter::Merge,
    /// Whether the last pass relocated, so that the sorter is next.
    has_relocated: bool,
    /// Whether deletions that the last pass saw may have left garbage in unsealed segments.
    seals_next: bool,
    /// Whether batches were deleted since a pass last got as far as its copies.
    has_deletions: bool,
    expects_deletions: bool,
    /// File numbers of the tables that failed a checksum.
    damaged_tables: BTreeSet<u64>,
    /// For each column family, the inputs of recent purges. An output that equals its input is not
    /// purged again.
    purged: HashMap<&'static str, HashSet<tables::Contents>>,
    jobs: jobs::Jobs,
    recovery: recovery::Recovery,
}

impl Reclaimer {
    pub fn new(engine: Arc<Engine>, queue: Arc<CommitQueue>) -> Self {
        Self {
            is_converting: AtomicBool::new(!engine.has_extents()),
            sort_schedule: Mutex::new(SortSchedule::new(write_load(&engine))),
            engine,
            queue,
            schedule: Mutex::new(Schedule::new(Instant::now())),
            history: Mutex::default(),
            moved_files: Mutex::default(),
            idle_buffer: Mutex::default(),
            has_finished_job: Arc::default(),
            recovery_at: Mutex::new(Instant::now()),
            pinned_bytes: AtomicU64::new(0),
            garbage_bytes: SharedGauge::sum("garbage", metrics::gauge!("rookery_storage_garbage_bytes")),
            unsorted_bytes: SharedGauge::sum("unsorted", metrics::gauge!("rookery_storage_unsorted_bytes")),
            failure: Mutex::default(),
            sorting_problem: Mutex::default(),
        }
    }

    pub fn is_due(&self, space: SpaceState) -> bool {
        self.schedule.lock().is_due(space, self.engine.changes_written.load(Ordering::Relaxed), Instant::now())
    }

    /// Whether a pass should collect a job, or start one to recover from damage.
    pub fn is_job_due(&self, has_damaged_table: bool) -> bool {
        self.has_finished_job.load(Ordering::Relaxed)
            || (has_damaged_table && *self.recovery_at.lock() <= Instant::now())
    }

    /// Frees the buffer of rewrites if none has used it lately. Call this regularly.
    pub fn release_idle_memory(&self) {
        let idle = self.idle_buffer.lock().take_if(|(_, since)| since.elapsed() >= BUFFER_KEPT);
        drop(idle);
    }

    pub fn is_sorting_due(&self) -> bool {
        self.engine.has_extents()
            && (self.is_converting.load(Ordering::Relaxed) || self.sort_schedule(|schedule| schedule.is_due()))
    }

    fn sort_schedule<T>(&self, work: impl FnOnce(&mut SortSchedule) -> T) -> T {
        work(self.sort_schedule.lock().advance(write_load(&self.engine)))
    }

    /// Makes the next pass leave draining segments alone. **Blocks** during a pass.
    pub fn expect_deletions(&self) {
        self.history.lock().expects_deletions = true;
    }

    /// Bytes of pinned segments that the last pass could neither free nor attribute to a batch.
    pub fn pinned_bytes(&self) -> u64 {
        self.pinned_bytes.load(Ordering::Relaxed)
    }

    /// Why the last pass failed, or had to postpone a segment.
    pub fn failure(&self) -> Option<String> {
        self.failure.lock().clone()
    }

    /// Set while the sorter is far behind or has stopped, as of the last pass.
    pub fn sorting_problem(&self) -> Option<String> {
        self.sorting_problem.lock().clone()
    }

    /// See [`LogStore::stage_batches`](crate::LogStore::stage_batches). Does not wait for
    /// a pass. **Blocks.**
    pub fn stage(&self, batches: &[Bytes], pressure: SpacePressure) -> Result<Vec<StagedBatch>, StorageError> {
        let bytes: u64 = batches.iter().map(|batch| batch.len() as u64).sum();
        if bytes < STAGED_BYTES_MIN {
            return Ok(Vec::new());
        }
        // Compaction has to go on during a shortage, but relocation needs space to finish its work.
        let free = space_of(self.engine.index.path()).map_err(io_error)?.available;
        if free.saturating_sub(bytes) <= pressure.refused_below / 2 {
            return Err(StorageError::DiskFull("too little free space for compacted batches".into()));
        }
        let stage = || MovedFiles::stage(&self.moved_files, &self.engine.segments, batches);
        self.engine.budget.write(IoClass::Cleaner, bytes, stage).map_err(io_error)
    }

    /// Runs one pass, or several urgent ones. Of the deleted bytes, `committed` are in the
    /// index. Returns an error only if the store has failed; other failures are logged and retried
    /// later. **Blocks.**
    pub fn pass(&self, damaged: &impl DamagedTables, space: SpaceState, committed: u64) -> Result<(), StorageError> {
        let mut history = self.history.lock();
        let pressure = space.pressure;
        let mut pass = Pass::new(self, &mut history, damaged, pressure);
        if let Err(error) = pass.recover().and_then(|()| pass.relist_if_due()) {
            pass.check_running()?;
            tracing::warn!(%error, "failed to begin the recovery of a damaged index");
        }
        pass.begins_flush = self.sort_schedule(SortSchedule::begin_pass);
        if pass.begins_flush {
            pass.history.flushed.clear();
        }
        if self.engine.has_extents() {
            let converts = pass.can_have_runs() && !pass.history.is_converted;
            let keeps_converting = converts
                && pass.convert().unwrap_or_else(|error| {
                    tracing::warn!(%error, "failed to list the contents of segments");
                    pass.note_failed_census(&error);
                    pass.can_have_runs() && !matches!(error, StorageError::DiskFull(_))
                });
            self.is_converting.store(keeps_converting, Ordering::Relaxed);
        }
        let walks = pass.uses_runs() || self.is_due(space) || pass.is_worth_a_walk(space);
        let was_short = std::mem::replace(&mut self.schedule.lock().was_short, pressure.is_short);
        if !walks {
            self.schedule.lock().postpone_walk(Instant::now());
            // Range tombstones in a memtable make reads expensive.
            pass.checkpoint()?;
            return pass.merge_tables();
        }
        if pressure.is_short && !was_short {
            // A shortage allows a larger budget.
            pass.history.retry_at.clear();
        }
        self.engine.changes_written.store(0, Ordering::Relaxed);
        let begin = Instant::now();
        let mut outcome = pass.run();
        while pass.repeats && outcome == Ok(Some(Duration::ZERO)) && begin.elapsed() < REPEAT_FOR {
            pass = Pass::new(self, &mut history, damaged, pressure);
            outcome = pass.run();
        }
        let postponed = pass.history.retry_at.len();
        *self.failure.lock() = match &outcome {
            Err(error) => Some(error.to_string()),
            Ok(_) if postponed == 0 => None,
            Ok(_) => {
                Some(format!("cannot copy {}: unreadable data, or too little space", counted(postponed, "segment")))
            }
        };
        let next = outcome.or_else(|error| {
            pass.check_running()?;
            tracing::warn!(%error, "cannot reclaim the space of deleted records yet");
            pass.checkpoint().map(|()| Some(AGE_MIN))
        })?;
        let mut schedule = self.schedule.lock();
        schedule.at = next.map(|wait| Instant::now() + wait);
        schedule.deleted = committed;
        schedule.garbage = pass.garbage;
        schedule.usable = space.usable();
        Ok(())
    }

    /// Merges small tables, as a pass does: checkpoints add them without any deletion. **Blocks.**
    pub fn merge_tables(&self, damaged: &impl DamagedTables, pressure: SpacePressure) -> Result<(), StorageError> {
        Pass::new(self, &mut self.history.lock(), damaged, pressure).merge_tables()
    }
}

fn write_load(engine: &Engine) -> WriteLoad {
    WriteLoad {
        at: Instant::now(),
        small_bytes: engine.small_written.load(Ordering::Relaxed),
        bulk_time: Duration::from_micros(engine.bulk_micros.load(Ordering::Relaxed)),
    }
}

/// By the name of the column family.
type FamilyKeys = BTreeMap<&'static str, LiveKeys>;

/// One pass. The submodules implement its steps.
struct Pass<'a> {
    reclaimer: &'a Reclaimer,
    engine: &'a Engine,
    history: &'a mut History,
    damaged: &'a dyn DamagedTables,
    pressure: SpacePressure,
    /// See `moved_files`. False while the disk is short of space.
    is_cleaner_busy: bool,
    pauses: Pauses,
    /// See invariant 4. Walks add to it.
    pinned: BTreeSet<SegmentId>,
    /// Garbage in tables that were not purged because they have another hard link.
    linked_table_bytes: u64,
    /// Bytes of garbage that were found in tables, and in segments with live batches.
    garbage: u64,
    /// Whether the next pass should follow at once, if there is more to do.
    repeats: bool,
    /// The result of this pass's census. `None` if it walks.
    usages: Option<Usages>,
    /// The classes that its census leaves out because of a damaged table. It walks those.
    damaged_classes: Vec<LogClass>,
    /// Bytes of changes to runs that it has committed.
    counted_bytes: u64,
    /// Whether this pass begins a flush of the sorter (see `schedule`).
    begins_flush: bool,
    /// Whether a flush of the sorter is in progress.
    flushes: bool,
}

impl<'a> Pass<'a> {
    fn new(
        reclaimer: &'a Reclaimer,
        history: &'a mut History,
        damaged: &'a dyn DamagedTables,
        pressure: SpacePressure,
    ) -> Self {
        let engine = &reclaimer.engine;
        let (pauses, pinned) = (Pauses::default(), BTreeSet::new());
        let is_cleaner_busy = !pressure.is_short && reclaimer.moved_files.lock().is_busy();
        Self {
            reclaimer,
            engine,
            history,
            damaged,
            pressure,
            is_cleaner_busy,
            pauses,
            pinned,
            linked_table_bytes: 0,
            garbage: 0,
            repeats: false,
            usages: None,
            damaged_classes: Vec::new(),
            counted_bytes: 0,
            begins_flush: false,
            flushes: false,
        }
    }

    /// Makes the writer track the index changes from now on (`edits`). Returns the last commit's
    /// number.
    fn watch(&self) -> Result<u64, StorageError> {
        self.reclaimer.queue.run(|writer| Ok(writer.watch()))
    }

    /// Records that a read of `family` failed with the corruption message `what`.
    fn note_damage(&mut self, family: &str, what: &str) {
        self.damaged.note(family, what);
        self.history.damaged_tables.extend(table_number(what));
    }

    /// The free bytes that no job needs.
    fn free(&self) -> Result<u64, StorageError> {
        let space = space_of(self.engine.index.path()).map_err(io_error)?;
        Ok(space.available.saturating_sub(self.history.jobs.reserved_bytes()))
    }

    /// The free bytes above twice the watermark.
    fn spare(&self) -> Result<u64, StorageError> {
        let spare = self.pressure.usable(self.free()?).saturating_sub(self.pressure.refused_below);
        Ok(if self.pressure.is_short { 0 } else { spare })
    }

    fn family(&self, name: &str) -> Arc<BoundColumnFamily<'a>> {
        self.engine.index.family(name)
    }

    /// An integer property of a RocksDB column family.
    fn number(&self, family: &str, property: &str) -> u64 {
        self.engine.index.property(family, property)
    }

    /// Flushes the index while every commit is synced (`writer`, invariant 2).
    fn checkpoint(&self) -> Result<(), StorageError> {
        self.reclaimer.queue.run(|writer| writer.sync_all(true))?;
        // Until the next commit, there are no appends for the rate limit to protect.
        self.engine.pace.lift_limit();
        let done = self.engine.checkpoint();
        self.reclaimer.queue.run(|writer| writer.sync_all(false)).and(done)
    }

    /// An error if the store is being closed, or has failed.
    fn check_running(&self) -> Result<(), StorageError> {
        self.reclaimer.queue.failure().map_or(Ok(()), Err)
    }

    fn remove(&self, id: SegmentId) -> Result<(), StorageError> {
        self.check_running()?;
        self.engine.segments.remove(id).map_err(io_error)?;
        reach(Step::Removed);
        Ok(())
    }
}

#[cfg(test)]
mod compaction_tests;
#[cfg(test)]
mod damage_tests;
#[cfg(test)]
pub(super) mod extent_model;
#[cfg(test)]
pub(super) mod extent_tests;
#[cfg(test)]
mod recovery_tests;
#[cfg(test)]
pub(super) mod tests;
