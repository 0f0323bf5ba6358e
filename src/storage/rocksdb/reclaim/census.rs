//! The *census* is the garbage collector's count of live batches. It updates the `runs`, which list
//! what each segment holds, and their sums, the *usages*. It reads only the changed ranges in the
//! edit log (`edits`), so its cost follows what has changed, not what is stored.
//!
//! An *extent* is one index entry for many batches. A store may have them once it has a *metadata
//! stamp*, which a broker writes from `metadata.version` 7.
//!
//! | a store | becomes | when |
//! |---|---|---|
//! | without extents | converting | its first metadata stamp is committed |
//! | converting: the runs exist up to a stored position | listed | passes have read the rest of the index, a slice each |
//! | converting, listed | converting, from the start | the disk has no space for the changes to runs |
//! | converting, listed | damaged: the runs are discarded | a table of the default column family is damaged, or an entry cannot be decoded |
//! | damaged | converting, from the start | `recovery` has cleared that table; for an entry at once, but at most every ten minutes |
//!
//! Only a listed store is sorted. In all others, passes `walk` the index to free space.
//!
//! A retention class with a damaged table is left out: it is walked and not sorted, and its ranges
//! stay in the edit log. So its runs are outdated until a census follows its recovery.
//!
//! # Invariants
//!
//! 1. **Every index entry lies in a run of its segment, in a range of the edit log, or beyond the
//!    conversion's position.** Each commit keeps this true, so a crash only repeats work.
//! 2. **A run is replaced only by what a read of its whole range finds.**
//! 3. The runs of a log do not overlap, and the usages are their sums.

use super::recovery::stored_logs;
use super::rewrite::RETRY_AFTER;
use super::runs::{self, KEY_BYTES, Run, RunChanges, Usages};
use super::walk::LiveKeys;
use super::{FamilyKeys, MIB, Pass, REPEAT_FOR, Step, reach};
use crate::error::StorageError;
use crate::journal::extent::{self, Extent};
use crate::log_class::LogClass;
use crate::log_store::LocalPartitionId;
use crate::rocksdb::changes::{Changes, FamilyId};
use crate::rocksdb::cuts::merge_ranges;
use crate::rocksdb::database::{class_family, family_names};
use crate::rocksdb::edits::LogRange;
use crate::rocksdb::errors::{damaged, store_error};
use crate::rocksdb::keys::{self, CONVERSION, CONVERTED, LogKey, edits_key, offset_key};
use crate::rocksdb::store::reads;
use crate::rocksdb::writer::Writer;
use crate::time_index::{CHUNK_BYTES, ENCODED};
use ::rocksdb::ReadOptions;
use rookery_base::mutation::mutation;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

/// Runs that one step replaces or adds. Tests take few, so that ranges need several steps.
const STEP_RUNS: usize = if cfg!(test) { 3 } else { 128 };
/// Bytes of index changes that fill a commit. Producers wait for it.
pub(super) const COMMIT_BYTES: usize = 64 << 10;
/// Ranges of the edit log that are in memory at once.
const EDITS_MAX: usize = 256 << 10;
/// Edited ranges with fewer offsets between them are read as one.
const NEAR_OFFSETS: i64 = if cfg!(test) { 4 } else { 4096 };
/// A seek costs about as much as visiting this many keys.
const KEYS_PER_SEEK: u64 = 64;

impl Pass<'_> {
    pub(super) fn can_have_runs(&self) -> bool {
        self.engine.has_extents() && !self.history.has_unreadable_entry && !self.damaged.contains(keys::DEFAULT)
    }

    /// Fixes the classes that the following steps leave out.
    pub(super) fn find_damaged_classes(&mut self) {
        self.damaged_classes = LogClass::ALL.into();
        self.damaged_classes.retain(|class| self.damaged.contains(class.column_family()));
    }

    /// Records the damage that has stopped a step that uses the runs.
    pub(super) fn note_failed_census(&mut self, error: &StorageError) {
        let StorageError::Corrupt(cause) = error else { return };
        let tables = self.engine.index.live_files().unwrap_or_default();
        let is_left_out = |family: &str| self.damaged_classes.iter().any(|class| class.column_family() == family);
        match tables.iter().find(|table| cause.contains(&table.name) && !is_left_out(&table.column_family_name)) {
            Some(table) => self.note_damage(&table.column_family_name, cause),
            None => {
                tracing::warn!(%cause, "the index is damaged; sorting stops until the segments are listed again");
                self.history.has_unreadable_entry = true;
            }
        }
    }

    /// How soon the runs are derived again, after an entry could not be decoded.
    pub(super) fn relists_in(&self) -> Option<Duration> {
        let wait = self.history.relisted_at.map_or(Duration::ZERO, |at| RETRY_AFTER.saturating_sub(at.elapsed()));
        self.history.has_unreadable_entry.then_some(wait)
    }

    pub(super) fn relist_if_due(&mut self) -> Result<(), StorageError> {
        if self.relists_in() == Some(Duration::ZERO) {
            self.discard_runs()?;
            self.history.has_unreadable_entry = false;
            self.history.relisted_at = Some(Instant::now());
        }
        Ok(())
    }

    pub(super) fn uses_runs(&self) -> bool {
        self.history.is_converted && self.can_have_runs()
    }

    /// Takes the usages from memory, or else reads them. After a failure, those in memory may be
    /// ahead of the index, so they are not put back.
    fn take_usages(&mut self) -> Result<Usages, StorageError> {
        self.history.usages.take().map_or_else(|| runs::read_usages(self.engine.index.current()?), Ok)
    }

    /// Discards the runs and the edit log, which would grow while no census reads it.
    pub(super) fn discard_runs(&mut self) -> Result<(), StorageError> {
        self.history.usages = None;
        self.history.is_converted = false;
        self.history.merge = Default::default();
        self.reclaimer.queue.run(Writer::begin_conversion)
    }

    /// Makes the runs cover everything up to commit `last`, and returns the usages.
    pub(super) fn census(&mut self, last: u64) -> Result<Usages, StorageError> {
        let mut usages = self.take_usages()?;
        while self.count_edits(last, &mut usages)? {}
        Ok(usages)
    }

    fn commit(&mut self, changes: Changes) -> Result<(), StorageError> {
        // A huge deletion must not use up the last space before it has freed any.
        self.counted_bytes += changes.bytes().len() as u64;
        if self.counted_bytes > MIB && self.counted_bytes > self.free()? / 8 {
            self.discard_runs()?;
            return Err(StorageError::DiskFull("too little free space to list the contents of segments".into()));
        }
        if changes.count() > 0 {
            self.reclaimer.queue.run(|writer| writer.commit_changes(changes))?;
            reach(Step::Counted);
        }
        Ok(())
    }

    /// Counts a slice of the entries from before the edit log began. Returns whether another slice
    /// should follow.
    pub(super) fn convert(&mut self) -> Result<bool, StorageError> {
        let db = self.engine.index.current()?;
        let mut position = db.get(CONVERSION).map_err(store_error)?.unwrap_or_default();
        if position != CONVERTED && self.spare()? == 0 {
            return Ok(false);
        }
        // Notes from before the edit log began would keep later appends out of it.
        self.watch()?;
        self.find_damaged_classes();
        if position != CONVERTED {
            self.defer_damaged_classes()?;
        }
        let mut usages = self.take_usages()?;
        let mut pending = RunChanges::default();
        let deadline = Instant::now() + REPEAT_FOR;
        while position != CONVERTED {
            let mut continues_log = false;
            position = match self.first_log_from(&position)? {
                Some(range) => {
                    let end = self.count_range(&range, &mut pending, &mut usages)?;
                    continues_log = end < i64::MAX;
                    [&range.log.encode()[..], &end.to_be_bytes()].concat()
                }
                None => CONVERTED.into(),
            };
            if continues_log || position == CONVERTED || pending.bytes() >= COMMIT_BYTES {
                let mut changes = pending.take();
                changes.put(FamilyId::DEFAULT, CONVERSION, &position);
                self.commit(changes)?;
                if Instant::now() > deadline {
                    tracing::info!(
                        segments = usages.len(),
                        "listing the contents of segments; sorting begins afterwards"
                    );
                    break;
                }
            }
        }
        self.history.usages = Some(usages);
        self.history.is_converted = position == CONVERTED;
        Ok(!self.history.is_converted)
    }

    /// Puts all logs of the damaged classes into the edit log, so that a conversion can pass them.
    fn defer_damaged_classes(&self) -> Result<(), StorageError> {
        if self.damaged_classes.is_empty() {
            return Ok(());
        }
        let (logs, classes) = (stored_logs(self.engine.index.current()?)?, self.damaged_classes.clone());
        self.reclaimer.queue.run(move |writer| {
            for log in
                logs.iter().flat_map(|&(partition, _)| classes.iter().map(move |&class| LogKey { class, partition }))
            {
                writer.edits.log_only(&LogRange { log, offsets: 0..i64::MAX });
            }
            writer.commit_changes(Changes::default())
        })
    }

    /// The rest of the first log that has entries at or after a position of the conversion.
    fn first_log_from(&self, position: &[u8]) -> Result<Option<LogRange>, StorageError> {
        let db = self.engine.index.current()?;
        let (&first_class, first_key) = position.split_first().unwrap_or((&0, &[]));
        let is_due = |class: &LogClass| *class as u8 >= first_class && !self.damaged_classes.contains(class);
        for class in LogClass::ALL.into_iter().filter(is_due) {
            let from = if class as u8 == first_class { first_key } else { &[] };
            let mut at = db.raw_iterator_cf(&class_family(db, class));
            at.seek(from);
            at.status().map_err(store_error)?;
            if let Some(id) = at.key().and_then(<[u8]>::first_chunk) {
                let partition = LocalPartitionId(u32::from_be_bytes(*id));
                let offsets = keys::offset_of(partition, from).unwrap_or(0)..i64::MAX;
                return Ok(Some(LogRange { log: LogKey { class, partition }, offsets }));
            }
        }
        Ok(None)
    }

    /// Counts the oldest ranges of the edit log, and removes them. Returns whether more may follow.
    fn count_edits(&mut self, last: u64, usages: &mut Usages) -> Result<bool, StorageError> {
        let mut edited = BTreeMap::<LogKey, Vec<Range<i64>>>::new();
        let mut deferred = BTreeMap::<LogKey, Range<i64>>::new();
        let mut count = 0;
        let end_of_log = edits_key(last + 1).to_vec();
        let mut at = runs::iterator(self.engine.index.current()?, edits_key(0).to_vec()..end_of_log.clone());
        at.seek_to_first();
        let first = at.key().map(<[u8]>::to_vec);
        while let Some(mut value) = at.value().filter(|_| count < EDITS_MAX) {
            while !value.is_empty() {
                let range = LogRange::decode(&mut value).ok_or_else(|| damaged("the edit log"))?;
                if self.damaged_classes.contains(&range.log.class) {
                    let hull = deferred.entry(range.log).or_insert(range.offsets.clone());
                    *hull = hull.start.min(range.offsets.start)..hull.end.max(range.offsets.end);
                } else {
                    edited.entry(range.log).or_default().push(range.offsets);
                    count += 1;
                }
            }
            at.next();
        }
        at.status().map_err(store_error)?;
        let Some(first) = first else { return Ok(false) };
        let end = at.key().map_or(end_of_log, <[u8]>::to_vec);
        drop(at);
        edited.values_mut().for_each(|ranges| merge_ranges(ranges, NEAR_OFFSETS));

        // A round takes one step in each log, because the next step has to read its result.
        loop {
            let mut pending = RunChanges::default();
            for (&log, ranges) in &mut edited {
                let counted = self.count_range(&LogRange { log, offsets: ranges[0].clone() }, &mut pending, usages)?;
                ranges.retain_mut(|range| {
                    range.start = range.start.max(counted);
                    !Range::is_empty(range)
                });
                if pending.bytes() >= COMMIT_BYTES {
                    self.commit(pending.take())?;
                }
            }
            edited.retain(|_, ranges| !ranges.is_empty());
            let mut changes = pending.take();
            if edited.is_empty() {
                changes.delete_range(FamilyId::DEFAULT, &first, &end);
                let mut value = Vec::new();
                deferred.into_iter().for_each(|(log, offsets)| LogRange { log, offsets }.encode(&mut value));
                if !value.is_empty() {
                    changes.put(FamilyId::DEFAULT, &first, &value);
                }
                return self.commit(changes).map(|()| count >= EDITS_MAX);
            }
            self.commit(changes)?;
        }
    }

    /// Replaces the runs at the start of a range. Returns the offset up to which they are current.
    fn count_range(
        &mut self,
        range: &LogRange,
        pending: &mut RunChanges,
        usages: &mut Usages,
    ) -> Result<i64, StorageError> {
        let db = self.engine.index.current()?;
        let LogRange { log, mut offsets } = range.clone();
        let mut old = runs::overlapping(db, range, STEP_RUNS)?;
        if let Some((first, last)) = old.first().zip(old.last()).filter(|_| !mutation!(CountOnlyEditedRange)) {
            let end = last.range.offsets.end;
            offsets.start = offsets.start.min(first.range.offsets.start);
            offsets.end = if old.len() == STEP_RUNS { end } else { offsets.end.max(end) };
        }
        let local_start = reads::local_start(db, log.partition);
        // The preceding run is included, so that the first entries can join it.
        let previous = runs::last_in(db, log, local_start..offsets.start)?;
        let mut new = Vec::from_iter(previous.clone());
        let mut end = offsets.end;
        self.pace(2 * KEYS_PER_SEEK)?;
        self.read_range(&LogRange { log, offsets: offsets.clone() }, local_start, |last_offset, value, batches| {
            let start = new.last().map_or(offsets.start.min(local_start), |run| run.range.offsets.end);
            let entry = Run::of_entry(LogRange { log, offsets: start..last_offset + 1 }, value, batches.as_ref());
            if new.last_mut().is_some_and(|run| run.join(&entry)) {
                return true;
            }
            let splits = |run: &Run| run.range.offsets.start < start && start < run.range.offsets.end;
            // A step ends only between two old runs, because each is replaced whole (invariant 2).
            if new.len() > STEP_RUNS && !old.iter().any(splits) {
                end = start;
                return false;
            }
            new.push(entry);
            true
        })?;
        old.retain(|run| run.range.offsets.start < end);
        old.extend(previous);
        pending.replace(&old, &new, usages);
        Ok(end)
    }

    /// Visits the index entries of a range until `visit` returns `false`: each with its last
    /// offset, its value, and the batches from the log start on that it locates.
    pub(super) fn read_range(
        &mut self,
        range: &LogRange,
        local_start: i64,
        mut visit: impl FnMut(i64, &[u8], Option<Extent>) -> bool,
    ) -> Result<(), StorageError> {
        let LogKey { class, partition } = range.log;
        let db = self.engine.index.current()?;
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(offset_key(partition, range.offsets.end));
        let mut at = db.raw_iterator_cf_opt(&class_family(db, class), options);
        at.seek(offset_key(partition, range.offsets.start));
        self.pace(KEYS_PER_SEEK)?;
        while let Some((key, value)) = at.item() {
            let last_offset = keys::offset_of(partition, key).ok_or_else(|| damaged("a batch's key"))?;
            let mut batches = extent::located(last_offset, value);
            if extent::is_extent(value) {
                let batches = batches.as_mut().ok_or_else(|| damaged("an extent"))?;
                batches.retain(|batch| batch.last_offset >= local_start.min(last_offset));
            }
            if !visit(last_offset, value, batches) {
                break;
            }
            self.pace(1 + value.len() as u64 / 256)?;
            at.next();
        }
        at.status().map_err(store_error)
    }
}

/// Upper bounds on the live bytes of each column family.
pub(super) fn live_keys(usages: &Usages) -> FamilyKeys {
    let families = family_names().filter(|family| *family != keys::DEFAULT);
    let mut live: FamilyKeys =
        families.map(|name| (name, LiveKeys { is_estimate: true, ..LiveKeys::default() })).collect();
    for ((_, class), usage) in usages {
        live.entry(class.column_family()).or_default().bytes += usage.index_bytes;
        let chunks = usage.runs + (usage.bytes + usage.index_bytes) / CHUNK_BYTES;
        live.entry(keys::TIME).or_default().bytes += chunks * (KEY_BYTES + ENCODED as u64);
    }
    live
}
