//! Rewrites the live batches of segments that also hold garbage, and removes the segments.
//!
//! A *portion* is the segments of one such relocation, and its *budget* the bytes that the copies
//! may take. *Runs* list what each segment holds; other entries are found by a *walk* of the index.
//!
//! If a segment holds more than the budget allows, only the batches at its end are copied, and the
//! file is shortened. That returns at least the space that the copies took, so repeated passes
//! empty a segment with any free space that fits a few index entries' batches.

use super::rewrite::{CHUNK_BYTES_PER_KEY, Entries, Entry, RETRY_AFTER, Rewrite};
use super::selection::Portion;
use super::{Pass, runs};
use crate::error::StorageError;
use crate::fs::io_error;
use crate::journal::{SegmentId, extent};
use crate::log_class::LogClass;
use crate::rocksdb::edits::LogRange;
use crate::rocksdb::keys::{LogKey, offset_key};
use std::cmp::Reverse;
use std::time::Instant;

impl Pass<'_> {
    /// Relocates a portion. Returns `false` if the budget does not fit the segment's last entry.
    pub(super) fn relocate(&mut self, mut portion: Portion) -> Result<bool, StorageError> {
        self.watch()?;
        let mut parts = Vec::new();
        // First, because a walk may take segments out of the portion.
        if !self.walked_classes().is_empty() {
            parts.push(self.walked_entries(&mut portion)?);
        }
        let (mut listed, listed_bytes) = self.listed_ranges(&portion)?;
        // Taking the batches in the index along makes longer extents, but frees nothing yet.
        let inline_max =
            if portion.is_urgent { 0 } else { self.chunk_bytes().min(portion.budget) / 4 / listed.len().max(1) as u64 };
        let is_wanted = |batches: &extent::Extent| portion.segments.contains(&batches[0].location.segment);
        let mut kept_end = None;
        if portion.segments.len() == 1 && (listed_bytes > portion.budget || !parts.is_empty()) {
            for ranges in listed.drain(..) {
                parts.push(self.gather(ranges, inline_max, is_wanted)?);
            }
            kept_end = keep_to_budget(&mut parts, portion.budget);
        }
        if kept_end.is_some() && parts.iter().all(|part| part.list.is_empty()) {
            tracing::warn!(budget = portion.budget, "too little free space to relocate records: free some on the disk");
            self.history.retry_at.extend(portion.segments.iter().map(|id| (*id, Instant::now() + RETRY_AFTER)));
            return Ok(false);
        }
        if self.pressure.is_short {
            tracing::info!(segments = portion.segments.len(), "the disk is low on space: relocating live records");
        }
        // At least four times the budget is free now.
        let mut rewrite = Rewrite::new(portion.budget, portion.is_urgent);
        let rewritten = parts.into_iter().try_for_each(|part| self.rewrite(part, &mut rewrite)).and_then(|()| {
            // One part at a time: a portion can have millions of small batches.
            listed.into_iter().try_for_each(|ranges| {
                let part = self.gather(ranges, inline_max, is_wanted)?;
                self.rewrite(part, &mut rewrite)
            })
        });
        metrics::counter!("rookery_storage_relocated_bytes_total").increment(rewrite.copied_bytes);
        rewritten?;
        self.checkpoint()?;
        for &id in portion.segments.difference(&rewrite.refused) {
            match kept_end {
                Some(end) => self.engine.segments.shorten(id, end).map_err(io_error)?,
                None => self.remove(id)?,
            }
        }
        Ok(true)
    }

    /// The ranges of a portion that runs list, in parts of one class and at most a chunk. A larger
    /// part would read each journal segment once per chunk. Also returns their bytes in segments.
    fn listed_ranges(&mut self, portion: &Portion) -> Result<(Vec<Vec<LogRange>>, u64), StorageError> {
        let weight = |run: &runs::Run| run.bytes.max(run.keys * CHUNK_BYTES_PER_KEY).max(1);
        let mut bytes = 0;
        let mut parts: Vec<Vec<LogRange>> = Vec::new();
        let walked = self.walked_classes();
        for class in LogClass::ALL.into_iter().filter(|class| !walked.contains(class)) {
            let mut capacity = 0;
            for &segment in &portion.segments {
                let runs = runs::of_segment(self.engine.index.current()?, segment, Some(class), |_| true)?;
                // A segment that is split between two parts is read twice.
                if runs.iter().map(weight).sum::<u64>() > capacity {
                    capacity = 0;
                }
                for run in runs {
                    if weight(&run) > capacity {
                        parts.push(Vec::new());
                        capacity = self.chunk_bytes().max(weight(&run));
                    }
                    capacity -= weight(&run);
                    bytes += run.bytes;
                    if let Some(part) = parts.last_mut() {
                        part.push(run.range);
                    }
                }
            }
        }
        Ok((parts, bytes))
    }

    /// The other entries of a portion. Drops the segments that a damaged table holds in place.
    fn walked_entries(&mut self, portion: &mut Portion) -> Result<Entries, StorageError> {
        let mut list = Vec::new();
        for class in self.walked_classes() {
            let family = class.column_family();
            let mut found = Vec::new();
            self.walk(family, |partition, batches| {
                if portion.segments.contains(&batches[0].location.segment) {
                    found.push(Entry { log: LogKey { class, partition }, previous: None, batches });
                }
            })?;
            if self.damaged.contains(family) {
                // A walk without the damaged table also visits the values that it has replaced.
                let handle = self.family(family);
                let db = self.engine.index.current()?;
                found.retain(|entry| {
                    let last_offset = entry.last().last_offset;
                    let Ok(value) = db.get_pinned_cf(&handle, offset_key(entry.log.partition, last_offset)) else {
                        portion.segments.remove(&entry.segment());
                        self.history.retry_at.insert(entry.segment(), Instant::now() + RETRY_AFTER);
                        return false;
                    };
                    value.and_then(|value| extent::located(last_offset, &value)).is_some_and(|now| now == entry.batches)
                });
            }
            list.append(&mut found);
        }
        self.pin_cut_segments()?;
        portion.segments.retain(|id| !self.pinned.contains(id));
        list.retain(|entry| portion.segments.contains(&entry.segment()));
        Ok(Entries { list, inline: Vec::new() })
    }
}

/// Of the entries of one segment, keeps the last in the file that fit the budget. Returns where
/// the batches that stay end, if any stay.
fn keep_to_budget(parts: &mut [Entries], mut budget: u64) -> Option<u64> {
    let end_of = |entry: &Entry| (entry.segment() != SegmentId::INDEX).then(|| entry.last().location.range().end);
    let mut entries: Vec<&Entry> = parts.iter().flat_map(|part| &part.list).collect();
    entries.sort_unstable_by_key(|entry| Reverse(end_of(entry)));
    let end = end_of(entries.into_iter().find(|entry| {
        let fits = entry.bytes() <= budget;
        budget = budget.saturating_sub(entry.bytes());
        !fits
    })?)?;
    for part in parts {
        part.list.retain(|entry| end_of(entry) > Some(end));
    }
    Some(end)
}
