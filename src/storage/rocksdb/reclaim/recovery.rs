//! Recovers a column family of the index that has a damaged table. This runs on a background
//! thread (`jobs`), which a pass of the garbage collector starts.
//!
//! | a column family | becomes | when |
//! |---|---|---|
//! | intact | marked: RocksDB does not compact it, and its batches are not sorted | a read meets damage that it does not correct, or a compaction meets any |
//! | marked, blocked | intact | every damaged block has been restored in place (`block_repair`) |
//! | marked, blocked | intact | all needed keys can be read, and copies replace its tables (`rebuild`) |
//! | marked | blocked | a needed key may be in a damaged block. Each pass checks that place again |
//!
//! The **needed** keys are those that a log can read, according to its metadata. So retention, the
//! deletion of a topic, and a replica that copies its log again all unblock a column family. The
//! lists of what each segment holds are never needed, because `census` derives them again.
//!
//! # Invariants
//!
//! 1. **A mark is cleared only after a read of all tables has passed their checksums, or after all
//!    tables were replaced.** The read counts only if this store generation has restored a block,
//!    which may explain the mark. Otherwise damage that only a compaction detects would take the
//!    store offline again and again.
//! 2. **Only keys that are not needed are dropped without being read.**

use super::jobs::{Job, KeyRange, Outcome, Visit, all_keys};
use super::rewrite::RETRY_AFTER;
use super::selection::AGE_MIN;
use super::{Pass, rebuild};
use crate::error::StorageError;
use crate::log_store::LocalPartitionId;
use crate::partition_meta::{PartitionMeta, UNFINISHED_COPY};
use crate::rocksdb::database::{Database, family_names};
use crate::rocksdb::errors::{damaged, store_error};
use crate::rocksdb::keys::{self, EDITS_PREFIX, META_PREFIX, USAGE_PREFIX, offset_key};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Damage at which the read of a needed range stops.
#[derive(Clone)]
pub(super) struct Obstacle {
    /// The first key that could not be read.
    pub key: Vec<u8>,
    /// RocksDB's message.
    pub what: Arc<str>,
}

/// What earlier attempts have left, by column family.
#[derive(Default)]
pub(super) struct Recovery {
    obstacles: HashMap<&'static str, Obstacle>,
    /// Set after a failure, such as a lack of space.
    pub retry_at: HashMap<&'static str, Instant>,
    /// The time until a pass is due for the next attempt. It doubles up to [`RETRY_AFTER`].
    interval: Duration,
}

impl Recovery {
    /// Whether a job on this column family has failed recently.
    pub fn is_postponed(&self, family: &str) -> bool {
        self.retry_at.get(family).is_some_and(|at| *at > Instant::now())
    }
}

impl Pass<'_> {
    /// Collects a finished job, and attempts to recover each marked column family while none runs.
    pub(super) fn recover(&mut self) -> Result<(), StorageError> {
        // The end of a slow attempt makes a pass due, which must not begin the next at once.
        let attempted = self.history.jobs.family();
        self.collect_job(Duration::ZERO);
        let marked = |pass: &Self| Vec::from_iter(family_names().filter(|family| pass.damaged.contains(family)));
        let mut due = marked(self).into_iter().filter(|family| attempted != Some(*family));
        let started = due.try_for_each(|family| self.attempt_recovery(family));
        let is_marked = !marked(self).is_empty();
        let interval = &mut self.history.recovery.interval;
        *interval = if is_marked { (*interval * 2).clamp(AGE_MIN, RETRY_AFTER) } else { Duration::ZERO };
        *self.reclaimer.recovery_at.lock() = Instant::now() + *interval;
        started
    }

    fn attempt_recovery(&mut self, family: &'static str) -> Result<(), StorageError> {
        if self.history.recovery.is_postponed(family) || self.history.jobs.family().is_some() {
            return Ok(());
        }
        if family == keys::DEFAULT && self.engine.has_extents() {
            // A rebuild may drop any part of the lists. No census runs until the mark is cleared.
            self.discard_runs()?;
        }
        let obstacle = self.history.recovery.obstacles.get(family).cloned();
        self.start_job(family, 0, move |job| recover(job, obstacle))
    }

    pub(super) fn end_recovery(&mut self, family: &'static str) {
        if let Err(error) = self.damaged.clear(family) {
            tracing::warn!(family, %error, "failed to enable compaction");
            return self.postpone_recovery(family);
        }
        self.history.recovery.obstacles.remove(family);
        self.history.recovery.retry_at.remove(family);
        // A table keeps its number when its blocks are restored. Reads find the others again.
        self.history.damaged_tables.clear();
        self.reclaimer.schedule.lock().at = Some(Instant::now());
    }

    pub(super) fn block_recovery(&mut self, family: &'static str, obstacle: Obstacle) {
        let what = obstacle.what.clone();
        if self.history.recovery.obstacles.insert(family, obstacle).is_none_or(|earlier| earlier.what != what) {
            tracing::warn!(family, %what, "keeping a damaged table until its records are repaired or deleted");
        }
    }

    pub(super) fn postpone_recovery(&mut self, family: &'static str) {
        let recovery = &mut self.history.recovery;
        recovery.retry_at.insert(family, Instant::now() + recovery.interval.max(AGE_MIN));
    }
}

pub(super) fn recover(job: &Job, obstacle: Option<Obstacle>) -> Result<Outcome, StorageError> {
    rebuild::remove_leftovers(job.engine.index.path())?;
    // While the last obstacle remains, an attempt costs one read.
    if let Some(earlier) = obstacle
        && let Some(obstacle) = job.read_needed(&earlier.key, &mut |_, _| Ok(()))?
    {
        return Ok(Outcome::Blocked(obstacle));
    }
    if job.read(all_keys(), true, &mut |_, _| Ok(()))?.is_none() && job.engine.index.repair.corrections() > 0 {
        return Ok(Outcome::Recovered);
    }
    rebuild::rebuild(job)
}

impl Job {
    /// Like [`scan`](Self::scan), but corrects flipped bits.
    fn read(
        &self,
        mut keys: KeyRange,
        includes_deleted: bool,
        visit: &mut Visit<'_>,
    ) -> Result<Option<Obstacle>, StorageError> {
        let mut retry = self.engine.index.repair.begin_read();
        while let Some(what) = self.scan(&mut keys, includes_deleted, visit)? {
            if !retry.corrects(&what) {
                return Ok(Some(Obstacle { key: keys.start, what }));
            }
        }
        Ok(None)
    }

    /// Visits the entries from `start` on, in order. Without an obstacle, none that is needed was
    /// left out.
    ///
    /// Evidence: RocksDB has read each needed range to its end, with checksums and with the
    /// tombstones of all tables. A key that becomes needed later is written later.
    pub fn read_needed(&self, start: &[u8], visit: &mut Visit<'_>) -> Result<Option<Obstacle>, StorageError> {
        let mut position = start.to_vec();
        for needed in needed_keys(self.engine.index.current()?, self.family)? {
            if needed.end <= position {
                continue;
            }
            let start = needed.start.max(position.clone());
            // Damage between two needed ranges only ends that part.
            self.scan(&mut (position..start.clone()), false, visit)?;
            if let Some(obstacle) = self.read(start..needed.end.clone(), false, visit)? {
                return Ok(Some(obstacle));
            }
            position = needed.end;
        }
        self.scan(&mut (position..all_keys().end), false, visit).map(|_| None)
    }
}

/// The ranges of a column family that can hold needed keys, ascending. For a log those begin at its
/// local start. **Blocks.**
pub(super) fn needed_keys(db: &Database, family: &str) -> Result<Vec<KeyRange>, StorageError> {
    if family == keys::DEFAULT {
        return Ok(vec![Vec::new()..vec![EDITS_PREFIX], vec![USAGE_PREFIX + 1]..all_keys().end]);
    }
    let mut needed = Vec::new();
    for (id, meta) in stored_logs(db)? {
        let keys =
            |start: i64, end: i64| offset_key(id, start.max(meta.local_start)).into()..offset_key(id, end).into();
        // A copy stores its batches in their classes before its metadata lists those.
        if family == keys::TIME || meta.partition == UNFINISHED_COPY {
            needed.push(keys(0, i64::MAX));
            continue;
        }
        let ends = meta.class_ranges.iter().skip(1).map(|next| next.from_offset).chain([i64::MAX]);
        let stored = meta.class_ranges.iter().zip(ends).filter(|(range, _)| range.class.column_family() == family);
        needed.extend(stored.map(|(range, end)| keys(range.from_offset, end)));
    }
    needed.retain(|keys: &KeyRange| keys.start < keys.end);
    Ok(needed)
}

/// The metadata of all logs, ascending by id. **Blocks.**
pub(super) fn stored_logs(db: &Database) -> Result<Vec<(LocalPartitionId, PartitionMeta)>, StorageError> {
    let mut logs = Vec::new();
    let mut at = super::runs::iterator(db, vec![META_PREFIX]..vec![META_PREFIX + 1]);
    at.seek_to_first();
    while let Some((key, value)) = at.item() {
        let log = keys::partition_of_meta(key).zip(PartitionMeta::decode(value));
        logs.push(log.ok_or_else(|| damaged("a partition's metadata"))?);
        at.next();
    }
    at.status().map_err(store_error)?;
    Ok(logs)
}
