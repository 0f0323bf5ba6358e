//! Cuts extents where a write deletes or replaces only some of their batches. An *extent* is one
//! index entry for many consecutive batches, so a cut changes only keys.
//!
//! # Invariants
//!
//! 1. **No key lies inside an extent**: between its first batch and its own key.
//! 2. **From the log start on, an extent holds no deleted or replaced batch.** Retention does not
//!    cut, because it would rewrite an extent of every log every few seconds. No log reads below
//!    its start, and a later cut or rewrite drops those batches.
//!
//! Appends need no lookup. So a write that replaces a batch must also delete or stage one
//! (`StoreOp::PutStaged`), which tells it from an append.

use super::changes::Changes;
use super::edits::Edits;
use super::index::Index;
use super::keys::{LogKey, offset_key};
use super::store::reads;
use crate::error::StorageError;
use crate::journal::extent::{self, LocatedBatch};
use crate::log_class::LogClass;
use crate::log_store::{LocalPartitionId, StoreOp, StoreWrite};
use crate::partition_meta::PartitionMeta;
use std::collections::BTreeMap;
use std::ops::Range;

/// What a write other than an append does to the batches of its log.
pub struct Replacement {
    partition: LocalPartitionId,
    classes: BTreeMap<LogClass, ReplacedBatches>,
    /// The local start that the write stores.
    local_start: Option<i64>,
}

#[derive(Default)]
struct ReplacedBatches {
    /// Deleted or overwritten; ascending and disjoint.
    ranges: Vec<Range<i64>>,
    /// The last offsets of new batches, ascending.
    puts: Vec<i64>,
}

impl ReplacedBatches {
    fn contains(&self, offset: i64) -> bool {
        let next = self.ranges.partition_point(|range| range.end <= offset);
        self.ranges.get(next).is_some_and(|range| range.start <= offset)
    }

    /// The offsets at which an extent may have to be cut, ascending.
    fn bounds(&self, local_start: i64) -> impl Iterator<Item = i64> {
        let bounds = self.ranges.iter().flat_map(|range| [range.start, range.end]);
        bounds.filter(move |bound| local_start < *bound && *bound < i64::MAX)
    }
}

/// Sorts the ranges, and joins those that are at most `gap` apart.
pub fn merge_ranges(ranges: &mut Vec<Range<i64>>, gap: i64) {
    ranges.sort_unstable_by_key(|range| range.start);
    ranges.dedup_by(|next, last| {
        let joins = next.start <= last.end.saturating_add(gap);
        if joins {
            last.end = last.end.max(next.end);
        }
        joins
    });
}

impl Replacement {
    /// `None` if the write neither deletes nor stages a batch.
    pub fn of(write: &StoreWrite) -> Option<Self> {
        let single = |offset: i64| offset..offset.saturating_add(1);
        let mut classes = BTreeMap::<LogClass, ReplacedBatches>::new();
        let mut meta = None;
        for op in &write.ops {
            match op {
                StoreOp::DeleteBatches { class, last_offsets } => {
                    classes.entry(*class).or_default().ranges.push(last_offsets.clone());
                }
                StoreOp::DeletePartition { classes: used } => {
                    used.iter().for_each(|class| classes.entry(*class).or_default().ranges.push(0..i64::MAX));
                }
                StoreOp::PutMeta(encoded) => meta = Some(encoded),
                StoreOp::DeleteBatch { class, last_offset } => {
                    classes.entry(*class).or_default().ranges.push(single(*last_offset));
                }
                StoreOp::PutStaged { class, last_offset, .. } => {
                    classes.entry(*class).or_default().puts.push(*last_offset);
                }
                _ => {}
            }
        }
        if classes.is_empty() {
            return None;
        }
        for op in &write.ops {
            if let StoreOp::PutBatch { class, last_offset, .. } = op {
                classes.entry(*class).or_default().puts.push(*last_offset);
            }
        }
        for replaced in classes.values_mut() {
            replaced.puts.sort_unstable();
            replaced.ranges.extend(replaced.puts.iter().copied().map(single));
            merge_ranges(&mut replaced.ranges, 0);
        }
        let local_start = meta.and_then(|meta| PartitionMeta::decode(meta)).map(|meta| meta.local_start);
        Some(Self { partition: write.partition, classes, local_start })
    }

    pub fn note(&self, edits: &mut Edits) {
        edits.has_deletions = true;
        for (&class, ReplacedBatches { ranges, .. }) in &self.classes {
            edits.note(LogKey { class, partition: self.partition }, ranges[0].start..ranges[ranges.len() - 1].end);
        }
    }

    /// Whether the write has to be preceded by [`cut`](Self::cut).
    pub fn needs_cuts(&self) -> bool {
        self.classes.values().any(|replaced| replaced.bounds(self.local_start.unwrap_or(0)).next().is_some())
    }

    /// Adds the cuts to `changes`. The index must have the log's earlier replacements. **Blocks.**
    pub fn cut(&self, index: &Index, changes: &mut Changes, edits: &mut Edits) -> Result<(), StorageError> {
        index.apply()?;
        let db = index.current()?;
        let local_start = self.local_start.unwrap_or_else(|| reads::local_start(db, self.partition));
        for (&class, replaced) in &self.classes {
            let log = LogKey { class, partition: self.partition };
            let family = index.class_id(class);
            for mut batches in index.repair.read(|| reads::extents_across(db, log, replaced.bounds(local_start)))? {
                let last = batches[batches.len() - 1];
                edits.note(log, batches[0].last_offset..last.last_offset + 1);
                edits.cut_segments.insert(last.location.segment);
                changes.delete(family, &offset_key(log.partition, last.last_offset));
                batches.retain(|batch| batch.last_offset >= local_start && !replaced.contains(batch.last_offset));
                let puts_before = |batch: &LocatedBatch| replaced.puts.partition_point(|put| *put < batch.last_offset);
                for piece in batches.chunk_by(|one, next| puts_before(one) == puts_before(next)) {
                    let key = offset_key(log.partition, piece[piece.len() - 1].last_offset);
                    changes.put(family, &key, &extent::encode(piece));
                }
            }
        }
        Ok(())
    }
}
