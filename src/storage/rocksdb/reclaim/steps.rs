//! Runs the steps of a garbage collection pass in order: seals segments, counts their live bytes,
//! removes the unused ones, compacts the index, and then sorts batches by log, or relocates the
//! live ones out of segments with garbage.

use super::schedule::SpaceState;
use super::selection::{
    AGE_MIN, FILE_GARBAGE_MIN, File, Files, GARBAGE_MIN, LIVE_PER_GARBAGE, Portion, is_too_much_garbage, is_urgent,
};
use super::sorter::SortingTurn;
use super::{FamilyKeys, Pass, TABLE_BYTES, census, runs};
use crate::disk_quota::discard_scan;
use crate::error::StorageError;
use crate::fs::io_error;
use crate::journal::{SEGMENT_BYTES, SegmentId, extent};
use crate::log_class::LogClass;
use crate::rocksdb::errors::damaged;
use crate::rocksdb::keys;
use crate::rocksdb::writer::Writer;
use rookery_base::mutation::mutation;
use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// A pass seals the active segment unless all segments together are this many times as large. So
/// small stores get their space back, and large ones have few small files.
const SEALED_PER_ACTIVE: u64 = 64;
/// A pass that only checks again waits this many times as long as the last scan of the index took.
const REST_PER_WALK: u32 = 10;

/// What a pass may copy.
struct RewritePlan {
    /// The segments to relocate.
    portion: Option<Portion>,
    sortable: Vec<File>,
    /// Whether there is garbage that a later pass may be able to free.
    is_waiting: bool,
}

impl Pass<'_> {
    fn segment_bytes(&self) -> Result<u64, StorageError> {
        Ok(self.engine.segments.list().map_err(io_error)?.iter().map(|segment| segment.bytes).sum())
    }

    pub(super) fn is_worth_a_walk(&self, space: SpaceState) -> bool {
        let index = LogClass::ALL.iter().map(|class| self.number(class.column_family(), TABLE_BYTES)).sum();
        // The walk reports the error.
        let Ok(segments) = self.segment_bytes() else { return true };
        self.reclaimer.schedule.lock().is_worth_a_walk(space, index, index + segments)
    }

    /// Runs the steps. Returns how soon there is more to do.
    pub(super) fn run(&mut self) -> Result<Option<Duration>, StorageError> {
        let used_runs = self.uses_runs();
        let mut outcome = self.run_steps();
        self.history.usages = self.usages.take();
        if let (true, Err(error @ StorageError::Corrupt(_))) = (used_runs, &outcome) {
            // The next attempt walks what the damage affects.
            self.note_failed_census(error);
            outcome = self.run_steps();
            self.history.usages = self.usages.take();
        }
        outcome.map(|next| next.into_iter().chain(self.relists_in()).min())
    }

    fn run_steps(&mut self) -> Result<Option<Duration>, StorageError> {
        self.flushes = self.reclaimer.sort_schedule.lock().is_flushing;
        self.history.has_deletions |=
            self.reclaimer.queue.run(|writer| Ok(std::mem::take(&mut writer.edits.has_deletions)))?;
        let (active, seals_later) = self.seal()?;
        let begin = Instant::now();
        let (mut files, keys) = self.count(active)?;
        let walked = begin.elapsed().saturating_sub(self.pauses.taken);
        self.reclaimer.schedule.lock().walked = walked;
        self.reclaimer.schedule.lock().changes = match self.usages {
            Some(_) => SEGMENT_BYTES / 2,
            None => GARBAGE_MIN.max(files.live / LIVE_PER_GARBAGE / 4),
        };
        self.report_backlog(&files.sealed);
        let has_shrunk = self.remove_unused(&mut files)?;
        self.history.seals_next |= seals_later;

        let mut next = None;
        for (family, live) in keys {
            next = [next, self.compact(family, live)?].into_iter().flatten().min();
        }
        self.merge_tables()?;
        self.history.has_deletions = false;

        let RewritePlan { portion, sortable, is_waiting } = self.plan_rewrites(files)?;
        let has_relocated = std::mem::take(&mut self.history.has_relocated);
        // Sorting and relocation take turns, unless the relocation is urgent.
        let may_sort = portion.as_ref().is_none_or(|portion| has_relocated && !portion.is_urgent);
        let turn = if may_sort { self.take_sorting_turn(&sortable, begin.elapsed())? } else { SortingTurn::Idle(None) };
        let SortingTurn::Idle(sorts_next) = turn else {
            self.repeats = true;
            return Ok(Some(Duration::ZERO));
        };
        if let Some(portion) = portion {
            self.history.has_relocated = true;
            return Ok(Some(if self.relocate(portion)? { Duration::ZERO } else { AGE_MIN }));
        }
        let rest = if self.pressure.is_short { AGE_MIN } else { AGE_MIN.max(walked * REST_PER_WALK) };
        let has_more = has_shrunk || seals_later || is_waiting || !self.history.retry_at.is_empty();
        let next = next.or(has_more.then_some(rest));
        Ok(next.into_iter().chain(sorts_next).min())
    }

    /// Removes the segments without live batches, and takes them and the pinned ones, which a
    /// damaged table may point into, off the list. Returns whether the store has lost most of its
    /// size.
    fn remove_unused(&mut self, files: &mut Files) -> Result<bool, StorageError> {
        let stored: u64 = files.sealed.iter().map(|file| file.bytes).sum();
        let frees_space =
            self.usages.is_none() || self.history.has_deletions || files.sealed.iter().any(|file| file.live == 0);
        if frees_space && !mutation!(RemoveBeforeCheckpoint) {
            self.checkpoint()?;
        }
        let pinned = files.set_aside(|file| self.pinned.contains(&file.id));
        self.reclaimer.pinned_bytes.store(pinned, Ordering::Relaxed);
        let dead: Vec<File> = files.sealed.extract_if(.., |file| file.live == 0).collect();
        dead.iter().try_for_each(|dead| self.remove(dead.id))?;
        // In a store that has shrunk this much, the active segment may now be worth sealing.
        let has_shrunk = dead.iter().map(|dead| dead.bytes).sum::<u64>() > GARBAGE_MIN.max(stored / 2);
        self.history.seals_next = self.history.has_deletions && has_shrunk || self.is_cleaner_busy;
        self.garbage = files.garbage(Duration::ZERO);
        self.reclaimer.garbage_bytes.set((self.garbage + pinned) as f64);
        Ok(has_shrunk)
    }

    /// Leaves out the files that must wait, and chooses among the others what to relocate or sort.
    fn plan_rewrites(&mut self, mut files: Files) -> Result<RewritePlan, StorageError> {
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
        let is_urgent = !self.pressure.is_short && is_urgent(files.garbage(Duration::ZERO), usable);
        let awaits_draining = (self.is_cleaner_busy || expects_deletions) && !is_urgent;
        if awaits_draining {
            files.set_aside(|file| self.history.draining.contains(file.id));
        }
        let sortable = files.sealed.clone();
        if !is_urgent && !self.pressure.is_short {
            files.set_aside(|file| self.history.merge.sources.contains(&file.id));
        }
        let remnants = || files.remnants(usable).filter(|_| self.usages.is_some());
        let portion = files.choose(free, self.pressure, &mut self.history.backlog).or_else(remnants);
        self.repeats = portion.is_some() && (is_urgent || (self.usages.is_some() && !self.pressure.is_short));
        let pinned = self.reclaimer.pinned_bytes();
        let is_blocked = portion.is_none() && self.pressure.is_short && pinned + deferred + linked >= FILE_GARBAGE_MIN;
        if is_blocked {
            tracing::warn!(
                hard_linked_bytes = linked,
                damaged_table_bytes = pinned,
                deferred_bytes = deferred,
                "the disk is low on space, but some deleted records cannot be freed"
            );
        }
        let garbage = files.garbage(Duration::ZERO);
        // Garbage that will qualify for a relocation once its files are `AGE_MIN` old.
        let awaits_age = (self.usages.is_some()
            && files.sealed.iter().any(|file| file.is_remnant() && file.age < AGE_MIN))
            || files.has_too_much(Duration::ZERO)
            || (is_too_much_garbage(garbage, usable) && garbage - files.garbage(AGE_MIN) >= GARBAGE_MIN);
        let was_cut = pinned > 0 && self.walked_classes().is_empty();
        Ok(RewritePlan { portion, sortable, is_waiting: was_cut || awaits_draining || awaits_age || is_blocked })
    }

    /// Seals the cleaner's segments, and the active one if it is large enough to matter. Returns
    /// the active one, and whether a later pass has to seal it.
    ///
    /// A recycled segment has its full size from the start, and sealing it frees the blocks that
    /// recycling was meant to keep. So the writer gets [`AGE_MIN`] to fill it, unless space is
    /// short.
    fn seal(&self) -> Result<(SegmentId, bool), StorageError> {
        let flushes = self.begins_flush && self.uses_runs();
        // Without deletions, the sorter frees a segment's padding once it is full.
        let frees_space =
            self.history.has_deletions || self.pressure.is_short || self.history.seals_next || !self.uses_runs();
        // Only full segments are reused.
        if self.is_cleaner_busy || !(flushes || frees_space) {
            return self.reclaimer.queue.run(|writer| Ok((writer.end().segment, false)));
        }
        let is_urgent = self.pressure.is_short || flushes;
        let threshold_max = if is_urgent { FILE_GARBAGE_MIN } else { u64::MAX };
        let above = threshold_max.min(self.segment_bytes()? / SEALED_PER_ACTIVE);
        let (sealed, active, seals_later) = self.reclaimer.queue.run(move |writer: &mut Writer| {
            let seals_later = !is_urgent && writer.has_recycled_within(AGE_MIN);
            let sealed = if seals_later { None } else { writer.seal_above(above)? };
            Ok((sealed, writer.end().segment, seals_later))
        })?;
        let moved = self.reclaimer.moved_files.lock().seal();
        for (id, end) in sealed.map(|end| (end.segment, end.offset)).into_iter().chain(moved) {
            if let Err(error) = self.engine.segments.trim(id, end) {
                tracing::warn!(%error, "failed to trim the unused end of a segment");
            }
        }
        Ok((active, seals_later))
    }

    /// The classes whose batches this pass does not find through `runs`, but by a scan of the
    /// index.
    pub(super) fn walked_classes(&self) -> Vec<LogClass> {
        if self.usages.is_some() { self.damaged_classes.clone() } else { LogClass::ALL.into() }
    }

    /// Counts what is live in each sealed segment and in each column family.
    pub(super) fn count(&mut self, active: SegmentId) -> Result<(Files, FamilyKeys), StorageError> {
        let mut sealed = self.engine.segments.list().map_err(io_error)?;
        let newest_moved = sealed.iter().map(|segment| segment.id).rfind(|id| !id.is_journal());
        // After the listing, so that no listed segment can get a lease later.
        let leased = self.reclaimer.moved_files.lock().leased();
        sealed.retain(
            |segment| if segment.id.is_journal() { segment.id < active } else { !leased.contains(&segment.id) },
        );
        let mut live = HashMap::<SegmentId, u64>::new();
        let mut keys = FamilyKeys::new();
        self.find_damaged_classes();
        // After the leases, so that the edit log has every location in a sealed segment.
        let last_commit = self.watch()?;
        if self.uses_runs() {
            let usages = self.census(last_commit)?;
            for ((segment, class), usage) in usages.iter().filter(|((segment, _), _)| *segment != SegmentId::INDEX) {
                let bytes = if self.damaged_classes.contains(class) { 0 } else { usage.bytes.max(1) };
                *live.entry(*segment).or_default() += bytes;
            }
            for unused in sealed.iter().filter(|segment| !live.contains_key(&segment.id)) {
                if !runs::of_segment(self.engine.index.current()?, unused.id, None, |_| true)?.is_empty() {
                    return Err(damaged("the usage of a segment"));
                }
            }
            keys = census::live_keys(&usages);
            self.usages = Some(usages);
        } else {
            if self.engine.has_extents() && !self.reclaimer.is_converting.load(Ordering::Relaxed) {
                self.discard_runs()?;
            }
            keys.insert(keys::TIME, self.count_keys(keys::TIME)?);
        }
        for family in self.walked_classes().into_iter().map(LogClass::column_family) {
            let add = |_, batches: extent::Extent| {
                *live.entry(batches[0].location.segment).or_default() += extent::bytes_of(&batches);
            };
            keys.insert(family, self.walk(family, add)?);
        }
        self.pin_cut_segments()?;
        self.reclaimer.moved_files.lock().set_taken(newest_moved, live.keys().chain(&self.pinned).copied());
        let index: u64 = keys.keys().map(|family| self.number(family, TABLE_BYTES)).sum();
        let walked = keys.iter().filter(|(_, live)| !live.is_estimate);
        let walked_index = walked.map(|(family, _)| self.number(family, TABLE_BYTES)).sum();
        let sealed = sealed.iter().map(|segment| File {
            id: segment.id,
            bytes: segment.bytes,
            live: live.get(&segment.id).copied().unwrap_or(0),
            age: segment.age,
            is_linked: segment.is_linked,
        });
        Ok((Files { sealed: sealed.collect(), live: index + live.values().sum::<u64>(), index: walked_index }, keys))
    }
}
