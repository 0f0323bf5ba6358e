//! Returns the space of deleted batches to the file system. A pass
//!
//! 1. **counts** the bytes that the index points to in each segment (`walk`), and **removes** the
//!    sealed segments that have none. That is enough if all logs have the same retention time.
//! 2. **compacts the index**, which also holds the small batches (`tables`).
//! 3. **relocates** live batches out of segments that also hold garbage, into files of one
//!    retention class each. `selection` chooses the segments and `relocation` copies. Those that a
//!    busy log cleaner or the balancer is emptying anyway wait (`draining`), unless space is short.
//!
//! A pass tolerates some garbage to avoid copying, and less of it as free space falls. While the
//! disk is short of space ([`SpacePressure`]), it copies much more, in steps that fit.
//!
//! # Invariants
//!
//! 1. **No stored count decides what is removed.** A segment, or its end, goes only if a walk
//!    through the whole index, begun after the segment was sealed, found nothing there that has not
//!    been moved since. Nothing new points into a sealed segment (`writer`, invariant 4). A segment
//!    with staged batches is not sealed until they are committed (`moved_files`).
//! 2. **Removal follows a checkpoint that follows the walk.** So no crash brings back a location in
//!    the segment, and no replay needs it. Removal also waits for reads in progress.
//! 3. **A copy counts only if its batch is still where it was copied from.** The commit thread
//!    checks that. A crash in between leaves files that nothing points into.
//! 4. **A segment that a damaged part of a table may point into is pinned**: it is not removed,
//!    shortened or relocated. All other segments are reclaimed as usual.
//!
//! A damaged batch is copied as it is. A batch that is not found at its location is not copied.
//!
//! A walk reads about 30 bytes per batch, so `schedule` skips it after small deletions. It is CPU
//! bound, and all nodes begin one when a leader applies retention, so it [pauses](Pauses) for
//! appends.

mod draining;
mod illegible;
mod moved_files;
mod relocation;
mod schedule;
mod selection;
mod tables;
mod walk;

use super::super::disk_quota::{discard_scan, space_of};
use super::super::disk_space::SpacePressure;
use super::super::error::StorageError;
use super::super::log_class::LogClass;
use super::super::log_store::StagedBatch;
use super::commit::CommitQueue;
use super::keys;
use super::writer::{Engine, Writer};
use crate::fs::io_error;
use crate::io_budget::IoClass;
use crate::journal::{Location, SegmentId};
use ::rocksdb::BoundColumnFamily;
use bytes::Bytes;
use draining::Draining;
use moved_files::MovedFiles;
use parking_lot::Mutex;
use schedule::Schedule;
pub use schedule::SpaceState;
use selection::{AGE_MIN, FILE_GARBAGE_MIN, File, Files, GARBAGE_MIN, LIVE_PER_GARBAGE, crowds, is_urgent};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use walk::{LiveKeys, Pauses};

const MIB: u64 = 1 << 20;
const TABLE_BYTES: &str = "rocksdb.live-sst-files-size";
/// A pass seals the active segment unless all segments together are this many times as large. So
/// small stores get their space back, and large ones have few small files.
const SEALED_PER_ACTIVE: u64 = 64;
/// Bytes copied in one pass.
const PORTION: u64 = 256 * MIB;
/// Fewer bytes of survivors go through the journal: they are not worth a sync of their own.
const STAGED_BYTES_MIN: u64 = 16 << 10;
/// A pass that only checks again waits this many times as long as the last walk took.
const REST_PER_WALK: u32 = 10;
/// Urgent passes follow each other for this long. The caller would pause between them.
const URGENT_FOR: Duration = Duration::from_secs(5);

/// Column families with a damaged table, which no compaction can read.
pub trait DamagedTables {
    fn contains(&self, family: &str) -> bool;
    /// Records that a read of `family` failed with the corruption message `what`.
    fn note(&self, family: &str, what: &str);
}

/// Reclaims space during one store generation.
pub struct Reclaimer {
    engine: Arc<Engine>,
    queue: Arc<CommitQueue>,
    /// Held only briefly.
    schedule: Mutex<Schedule>,
    /// Held by the pass that is under way.
    history: Mutex<History>,
    /// Held while a segment is created. It may be taken under `history`.
    moved_files: Mutex<MovedFiles>,
    pinned_bytes: AtomicU64,
    failure: Mutex<Option<String>>,
}

/// What one pass leaves for the next.
#[derive(Default)]
struct History {
    /// Segments that could not be relocated, and when to try again.
    retry_at: HashMap<SegmentId, Instant>,
    /// Segments that held garbage when the disk was last short of space.
    backlog: BTreeSet<SegmentId>,
    draining: Draining,
    expects_deletions: bool,
    /// File numbers of the tables that failed a checksum.
    damaged_tables: BTreeSet<u64>,
    /// For each column family, the inputs of recent purges. An output that equals its input is not
    /// purged again.
    purged: HashMap<&'static str, HashSet<tables::Contents>>,
}

impl Reclaimer {
    pub fn new(engine: Arc<Engine>, queue: Arc<CommitQueue>) -> Self {
        Self {
            engine,
            queue,
            schedule: Mutex::new(Schedule::new(Instant::now())),
            history: Mutex::default(),
            moved_files: Mutex::default(),
            pinned_bytes: AtomicU64::new(0),
            failure: Mutex::default(),
        }
    }

    pub fn is_due(&self, space: SpaceState) -> bool {
        self.schedule.lock().is_due(space, self.engine.changes_written.load(Ordering::Relaxed), Instant::now())
    }

    /// Has the next pass leave draining segments alone. **Blocks** during a pass.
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
        let walks = self.is_due(space) || pass.is_worth_a_walk(space);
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
        while pass.is_urgent && outcome == Ok(Some(Duration::ZERO)) && begin.elapsed() < URGENT_FOR {
            pass = Pass::new(self, &mut history, damaged, pressure);
            outcome = pass.run();
        }
        let postponed = pass.history.retry_at.len();
        *self.failure.lock() = match &outcome {
            Err(error) => Some(error.to_string()),
            Ok(_) if postponed == 0 => None,
            Ok(_) => Some(format!("{postponed} segments are unreadable, or there is too little space to copy them")),
        };
        let next = outcome.or_else(|error| {
            pass.go_on()?;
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
    /// Whether that garbage threatens a shortage that has not begun.
    is_urgent: bool,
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
            is_urgent: false,
        }
    }

    fn segment_bytes(&self) -> Result<u64, StorageError> {
        Ok(self.engine.segments.list().map_err(io_error)?.iter().map(|segment| segment.bytes).sum())
    }

    fn is_worth_a_walk(&self, space: SpaceState) -> bool {
        let index = LogClass::ALL.iter().map(|class| self.number(class.column_family(), TABLE_BYTES)).sum();
        // The walk reports the error.
        let Ok(segments) = self.segment_bytes() else { return true };
        self.reclaimer.schedule.lock().is_worth_a_walk(space, index, index + segments)
    }

    /// Returns how soon there is more to do.
    fn run(&mut self) -> Result<Option<Duration>, StorageError> {
        let stored = self.segment_bytes()?;
        let active = self.seal(stored)?;
        let begin = Instant::now();
        let (mut files, keys) = self.count(active)?;
        let walked = begin.elapsed().saturating_sub(self.pauses.taken);
        self.reclaimer.schedule.lock().walked = walked;
        self.reclaimer.schedule.lock().changes = GARBAGE_MIN.max(files.live / LIVE_PER_GARBAGE / 4);
        self.checkpoint()?;

        let pinned = files.set_aside(|file| self.pinned.contains(&file.id));
        self.reclaimer.pinned_bytes.store(pinned, Ordering::Relaxed);
        let dead: Vec<File> = files.sealed.extract_if(.., |file| file.live == 0).collect();
        dead.iter().try_for_each(|dead| self.remove(dead.id))?;
        // In a store that has shrunk this much, the active segment may now be worth sealing.
        let has_shrunk = dead.iter().map(|dead| dead.bytes).sum::<u64>() > GARBAGE_MIN.max(stored / 2);
        self.garbage = files.garbage(Duration::ZERO);
        metrics::gauge!("rookery_storage_garbage_bytes").set((self.garbage + pinned) as f64);

        let mut next = None;
        for (family, live) in keys {
            next = [next, self.compact(family, live)?].into_iter().flatten().min();
        }
        self.merge_tables()?;

        self.history.retry_at.retain(|id, at| *at > Instant::now() && files.sealed.iter().any(|file| file.id == *id));
        let deferred = files.set_aside(|file| self.history.retry_at.contains_key(&file.id));
        // Another link keeps the file's blocks allocated, so a copy would only add to them.
        let linked = files.set_aside(|file| file.is_linked) + self.linked_table_bytes;
        self.history.draining.update(&files.sealed, Instant::now());
        let expects_deletions = std::mem::take(&mut self.history.expects_deletions) && !self.pressure.is_short;
        // The budget must include what this pass has freed: a segment that exceeds it is postponed.
        discard_scan(self.engine.index.path()).map_err(io_error)?;
        let free = self.free()?;
        let usable = self.pressure.usable(free);
        self.is_urgent = !self.pressure.is_short && is_urgent(files.garbage(Duration::ZERO), usable);
        let awaits_draining = (self.is_cleaner_busy || expects_deletions) && !self.is_urgent;
        if awaits_draining {
            files.set_aside(|file| self.history.draining.contains(file.id));
        }
        if let Some(portion) = files.choose(free, self.pressure, &mut self.history.backlog) {
            return Ok(Some(if self.relocate(portion)? { Duration::ZERO } else { AGE_MIN }));
        }
        let is_blocked = self.pressure.is_short && pinned + deferred + linked >= FILE_GARBAGE_MIN;
        if is_blocked {
            tracing::warn!(
                hard_linked_bytes = linked,
                damaged_table_bytes = pinned,
                deferred_bytes = deferred,
                "the disk is low on space, but some deleted records cannot be freed"
            );
        }
        let garbage = files.garbage(Duration::ZERO);
        let awaits_age = files.has_too_much(Duration::ZERO)
            || (crowds(garbage, usable) && garbage - files.garbage(AGE_MIN) >= GARBAGE_MIN);
        let is_waiting = awaits_draining || awaits_age || !self.history.retry_at.is_empty();
        let rest = if self.pressure.is_short { AGE_MIN } else { AGE_MIN.max(walked * REST_PER_WALK) };
        Ok(next.or((has_shrunk || is_waiting || is_blocked).then_some(rest)))
    }

    /// Seals the cleaner's segments, and the active one if it is large enough to matter. Returns
    /// the active one.
    fn seal(&self, stored: u64) -> Result<SegmentId, StorageError> {
        // Only full segments are reused.
        if self.is_cleaner_busy {
            return self.reclaimer.queue.run(|writer| Ok(writer.end().segment));
        }
        let most = if self.pressure.is_short { FILE_GARBAGE_MIN } else { u64::MAX };
        let above = most.min(stored / SEALED_PER_ACTIVE);
        let seal = move |writer: &mut Writer| Ok((writer.seal_above(above)?, writer.end().segment));
        let (sealed, active) = self.reclaimer.queue.run(seal)?;
        let moved = self.reclaimer.moved_files.lock().seal();
        for (id, end) in sealed.map(|end| (end.segment, end.offset)).into_iter().chain(moved) {
            if let Err(error) = self.engine.segments.trim(id, end) {
                tracing::warn!(%error, "failed to trim the unused end of a segment");
            }
        }
        Ok(active)
    }

    /// Counts what is live in each sealed segment and in each column family.
    fn count(&mut self, active: SegmentId) -> Result<(Files, FamilyKeys), StorageError> {
        let mut sealed = self.engine.segments.list().map_err(io_error)?;
        let newest_moved = sealed.iter().map(|segment| segment.id).rfind(|id| !id.is_journal());
        // After the listing, so that no listed segment can get a lease later.
        let leased = self.reclaimer.moved_files.lock().leased();
        sealed.retain(
            |segment| if segment.id.is_journal() { segment.id < active } else { !leased.contains(&segment.id) },
        );
        let mut live = HashMap::<SegmentId, u64>::new();
        let mut keys = FamilyKeys::new();
        for family in LogClass::ALL.map(LogClass::column_family) {
            let add = |_: &[u8], at: Location| *live.entry(at.segment).or_default() += u64::from(at.length);
            keys.insert(family, self.walk(family, add)?);
        }
        self.reclaimer.moved_files.lock().set_taken(newest_moved, live.keys().chain(&self.pinned).copied());
        keys.insert(keys::TIME, self.count_keys(keys::TIME)?);
        let index: u64 = keys.keys().map(|family| self.number(family, TABLE_BYTES)).sum();
        let sealed = sealed.iter().map(|segment| File {
            id: segment.id,
            bytes: segment.bytes,
            live: live.get(&segment.id).copied().unwrap_or(0),
            age: segment.age,
            is_linked: segment.is_linked,
        });
        Ok((Files { sealed: sealed.collect(), live: index + live.values().sum::<u64>(), index }, keys))
    }

    fn free(&self) -> Result<u64, StorageError> {
        space_of(self.engine.index.path()).map(|space| space.available).map_err(io_error)
    }

    fn family(&self, name: &str) -> Arc<BoundColumnFamily<'a>> {
        self.engine.index.family(name)
    }

    fn number(&self, family: &str, property: &str) -> u64 {
        self.engine.index.property(family, property)
    }

    /// Runs `work`, which may flush the index, while every commit is synced (`writer`, invariant
    /// 2).
    fn while_all_is_synced(&self, work: impl FnOnce() -> Result<(), StorageError>) -> Result<(), StorageError> {
        self.reclaimer.queue.run(|writer| writer.sync_all(true))?;
        // Until the next commit, there are no appends for the rate limit to protect.
        self.engine.pace.hurry();
        let done = work();
        self.reclaimer.queue.run(|writer| writer.sync_all(false)).and(done)
    }

    fn checkpoint(&self) -> Result<(), StorageError> {
        self.while_all_is_synced(|| self.engine.checkpoint())
    }

    /// An error if the store is being closed, or has failed.
    fn go_on(&self) -> Result<(), StorageError> {
        self.reclaimer.queue.failure().map_or(Ok(()), Err)
    }

    fn remove(&self, id: SegmentId) -> Result<(), StorageError> {
        self.go_on()?;
        self.engine.segments.remove(id).map_err(io_error)
    }
}

#[cfg(test)]
mod compaction_tests;
#[cfg(test)]
mod damage_tests;
#[cfg(test)]
mod tests;
