//! Compacts the tables of the store's RocksDB index where RocksDB would not.
//!
//! | when | what |
//! |---|---|
//! | a fifth of a column family's keys is deleted, or a 17th if they exceed an eighth of the usable space | a job compacts the column family |
//! | the same, but the disk has no space for that, or one of its tables is damaged | each table of which a 17th is deleted is purged |
//! | the disk is short of space | each table with deleted keys is purged |
//! | many small tables lie side by side | they are merged |
//!
//! A **purge** rewrites one table without its deleted keys, so it needs space for only that table.
//! The tombstones are in other tables, so a compaction filter looks up each key. It drops a key
//! only if the flushed index does not have it: no crash can undo that deletion.
//!
//! A purge keeps the old value of a key that was deleted and written again, as when a follower
//! truncates and fetches the same offsets. Such a table is not purged again until more is deleted.
//!
//! While the disk is short of space, tables with another hard link are left alone: their blocks
//! would stay allocated beside the copy.
//!
//! Small tables accumulate because RocksDB moves a table that overlaps no other to the next level
//! unchanged, and the keys and tombstones of a log only ascend.
//!
//! A compaction that meets a damaged block takes the store offline, so all of these read their
//! input first and leave damaged tables alone.
//!
//! The batches that the index stores (`write_batch`) are in tables of up to 64 MiB. The node warns
//! if a table's live records exceed three quarters of the free space.

use super::super::super::error::StorageError;
use super::selection::{
    AGE_MIN, FILE_GARBAGE_MIN, GARBAGE_MIN, LIVE_PER_GARBAGE, RECOVERED_LIVE_PER_GARBAGE, is_too_much_garbage,
};
use super::walk::LiveKeys;
use super::{MIB, PORTION, Pass, TABLE_BYTES};
use crate::rocksdb::database::family_names;
use crate::rocksdb::errors::table_number;
use crate::rocksdb::ffi::tables::{DropKey, Scope, TableFilter, compact_tables};
use ::rocksdb::{LiveFile, ReadOptions, ReadTier};
use std::collections::HashSet;
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

/// Smaller tables are merged.
const SMALL_TABLE: u64 = 8 * MIB;
/// The number of adjacent small tables that starts a merge.
pub(super) const SMALL_TABLES_MAX: usize = 8;
/// Bytes of the point tombstone that a purge leaves for a key above the last level.
const TOMBSTONE_BYTES: u64 = 16;

/// Recognizes the output of a purge that dropped nothing, which has new file numbers.
#[derive(PartialEq, Eq, Hash)]
pub(super) struct Contents {
    first_key: Vec<u8>,
    last_key: Vec<u8>,
    values: u64,
    live: u64,
}

/// Adjacent tables of one level.
#[derive(Clone)]
struct TableRun {
    level: i32,
    numbers: Vec<u64>,
    bytes: u64,
    /// Entries that are not tombstones.
    values: u64,
    first_key: Vec<u8>,
    last_key: Vec<u8>,
}

impl TableRun {
    fn of(table: &LiveFile) -> Option<Self> {
        Some(Self {
            level: table.level,
            numbers: vec![table_number(&table.name)?],
            bytes: table.size as u64,
            values: table.num_entries.saturating_sub(table.num_deletions),
            first_key: table.start_key.clone()?,
            last_key: table.end_key.clone()?,
        })
    }

    fn join(mut self, other: Self) -> Self {
        self.numbers.extend(other.numbers);
        Self {
            bytes: self.bytes + other.bytes,
            values: self.values + other.values,
            first_key: self.first_key.min(other.first_key),
            last_key: self.last_key.max(other.last_key),
            ..self
        }
    }

    /// Whether the tables are small, or in level 0. Level 0 grows only where RocksDB's own
    /// compaction is off. There, tables of any size are merged, which brings keys and their
    /// tombstones together.
    fn is_mergeable(&self) -> bool {
        self.level == 0 || self.bytes < SMALL_TABLE * self.numbers.len() as u64
    }

    /// Whether there are enough tables for a merge. The more a merge in level 0 has to write, the
    /// longer it waits.
    fn needs_merge(&self) -> bool {
        let allowance = if self.level == 0 { self.bytes / SMALL_TABLE } else { 0 };
        self.numbers.len() >= SMALL_TABLES_MAX + allowance as usize
    }
}

/// The tables of a column family, in the smallest runs that RocksDB compacts: below level 0, tables
/// that share a boundary key go together. Level 0 is listed newest first, other levels by key.
fn compaction_units(tables: &[LiveFile], family: &str) -> Vec<TableRun> {
    let tables = tables.iter().filter(|table| table.column_family_name == family);
    let tables: Vec<TableRun> = tables.filter_map(TableRun::of).collect();
    let units = tables.chunk_by(|one, next| one.level > 0 && one.level == next.level && one.last_key >= next.first_key);
    units.filter_map(|unit| unit.iter().cloned().reduce(TableRun::join)).collect()
}

impl Pass<'_> {
    /// Frees the space of a column family's deleted keys. Returns how soon there is more to do.
    pub(super) fn compact(&mut self, family: &'static str, live: LiveKeys) -> Result<Option<Duration>, StorageError> {
        let bytes = self.number(family, TABLE_BYTES);
        let was_deferred = self.history.jobs.deferred.remove(family);
        // In bytes or in keys.
        let (stored, kept) = if live.is_estimate {
            // While the sorter or the cleaner keeps writing, RocksDB compacts their garbage soon.
            let tolerated = if (self.history.has_deletions || self.flushes || was_deferred) && !self.is_cleaner_busy {
                FILE_GARBAGE_MIN
            } else {
                GARBAGE_MIN
            };
            (bytes, live.bytes + tolerated)
        } else {
            // RocksDB's estimate already subtracts the keys that log compaction deleted one by one.
            let values =
                compaction_units(&self.engine.index.live_files()?, family).iter().map(|unit| unit.values).sum();
            (self.number(family, "rocksdb.estimate-num-keys").max(values), live.count)
        };
        let deleted = if live.is_partial { 0 } else { stored.saturating_sub(kept) };
        let garbage = (deleted as f64 / stored.max(1) as f64 * bytes as f64) as u64;
        self.garbage += garbage;
        let usable = self.pressure.usable(self.free()?);
        let cost_max = if is_too_much_garbage(garbage, usable) { RECOVERED_LIVE_PER_GARBAGE } else { LIVE_PER_GARBAGE };
        let is_worthwhile = deleted * cost_max > kept;
        let output_bytes = live.bytes.min(bytes);
        let may_begin = output_bytes <= usable / 2 && !self.history.recovery.is_postponed(family);
        if self.history.jobs.family() == Some(family) {
            return Ok(None);
        }
        if is_worthwhile && may_begin && !self.damaged.contains(family) && !self.has_linked_table(family)? {
            if self.history.jobs.family().is_none() {
                self.start_job(family, output_bytes, move |job| job.check_and_compact(output_bytes))?;
                if !self.damaged.contains(family) || self.history.jobs.family().is_some() {
                    return Ok(None);
                }
            } else if !self.pressure.is_short {
                self.history.jobs.deferred.insert(family);
                return Ok(None);
            }
        }
        if is_worthwhile || self.pressure.is_short { self.purge(family) } else { Ok(None) }
    }

    /// Purges a portion of the tables, emptiest first.
    fn purge(&mut self, family: &'static str) -> Result<Option<Duration>, StorageError> {
        let mut candidates = Vec::new();
        let mut purged = HashSet::new();
        for unit in compaction_units(&self.engine.index.live_files()?, family) {
            let includes_deleted = false;
            let Some(live) = self.read_tables(family, &unit, includes_deleted)? else { continue };
            let deleted = unit.values.saturating_sub(live.count);
            let share = deleted as f64 / unit.values.max(1) as f64;
            let garbage = (share * unit.bytes as f64) as u64;
            if garbage < FILE_GARBAGE_MIN
                || (deleted * RECOVERED_LIVE_PER_GARBAGE <= live.count && !self.pressure.is_short)
            {
                continue;
            }
            let (first_key, last_key) = (unit.first_key.clone(), unit.last_key.clone());
            let contents = Contents { first_key, last_key, values: unit.values, live: live.count };
            if self.history.purged.get(family).is_some_and(|earlier| earlier.contains(&contents)) {
                purged.insert(contents);
            } else if self.is_held_by_link(&unit) {
                self.linked_table_bytes += garbage;
            } else {
                candidates.push((share, unit.bytes.min(live.bytes + deleted * TOMBSTONE_BYTES), unit, contents));
            }
        }
        self.history.purged.insert(family, purged);
        if !candidates.is_empty() {
            // The counts include deletions since the last checkpoint; a purge needs them flushed.
            self.checkpoint()?;
        }
        candidates.sort_by(|(share, ..), (other_share, ..)| other_share.total_cmp(share));
        let (mut written, mut next) = (0, None);
        for (_, needed, unit, contents) in candidates {
            if written >= PORTION {
                return Ok(Some(Duration::ZERO));
            }
            // A table cannot be purged in parts, so it may take more of the disk than a relocation.
            let free = self.free()?;
            if needed > self.pressure.usable(free).min(free / 4 * 3) {
                if self.pressure.is_short {
                    tracing::warn!(family, needed, free, "too little free space to purge deleted records from a table");
                    next = Some(AGE_MIN);
                }
            } else if self.rewrite_tables(family, &unit, Some(self.is_deleted(family)?))? {
                written += needed;
                self.history.purged.entry(family).or_default().insert(contents);
            } else {
                next = Some(AGE_MIN);
            }
        }
        Ok(next)
    }

    /// Returns a test for keys that the flushed index does not have.
    pub(super) fn is_deleted(&self, family: &'static str) -> Result<DropKey, StorageError> {
        let db = self.engine.index.current()?.clone();
        let mut flushed = ReadOptions::default();
        flushed.set_read_tier(ReadTier::Persisted);
        Ok(Box::new(move |key| {
            db.cf_handle(family).is_some_and(|family| matches!(db.get_pinned_cf_opt(&family, key, &flushed), Ok(None)))
        }))
    }

    /// Merges each long run of small tables, as far as the free space allows.
    pub(super) fn merge_tables(&mut self) -> Result<(), StorageError> {
        let tables = self.engine.index.live_files()?;
        let busy = self.history.jobs.family();
        for family in family_names().filter(|family| busy != Some(*family)) {
            let units = compaction_units(&tables, family);
            let runs = units.split(|unit| !unit.is_mergeable() || self.is_damaged(unit) || self.is_held_by_link(unit));
            let runs: Vec<&[TableRun]> =
                runs.flat_map(|run| run.chunk_by(|one, next| one.level == next.level)).collect();
            for run in runs {
                let mut budget = self.free()? / 4;
                let fitting =
                    run.iter().take_while(|unit| budget.checked_sub(unit.bytes).map(|left| budget = left).is_some());
                if let Some(run) = fitting.cloned().reduce(TableRun::join).filter(TableRun::needs_merge) {
                    self.rewrite_tables(family, &run, None)?;
                }
            }
        }
        Ok(())
    }

    /// Whether the disk is short of space and a table of the run has another hard link.
    fn is_held_by_link(&self, run: &TableRun) -> bool {
        let metadata = |number| self.engine.index.path().join(format!("{number:06}.sst")).metadata();
        self.pressure.is_short && run.numbers.iter().any(|number| metadata(number).is_ok_and(|file| file.nlink() > 1))
    }

    fn has_linked_table(&self, family: &str) -> Result<bool, StorageError> {
        let units = compaction_units(&self.engine.index.live_files()?, family);
        Ok(units.iter().any(|unit| self.is_held_by_link(unit)))
    }

    fn is_damaged(&self, run: &TableRun) -> bool {
        run.numbers.iter().any(|number| self.history.damaged_tables.contains(number))
    }

    /// Counts the keys of a run. `None` if it is damaged.
    fn read_tables(
        &mut self,
        family: &str,
        run: &TableRun,
        includes_deleted: bool,
    ) -> Result<Option<LiveKeys>, StorageError> {
        if self.is_damaged(run) {
            return Ok(None);
        }
        let end = [&run.last_key[..], &[0]].concat();
        let scope = Scope { tables: TableFilter::Only(&run.numbers), end: Some(&end), includes_deleted };
        let mut keys = LiveKeys::default();
        let damage = self.scan(family, &scope, &run.first_key, |key, value| keys.add(key, value))?;
        Ok(damage.is_none().then_some(keys))
    }

    /// Rewrites the tables of a run, and returns whether it did.
    fn rewrite_tables(
        &mut self,
        family: &str,
        run: &TableRun,
        drop_key: Option<DropKey>,
    ) -> Result<bool, StorageError> {
        self.check_running()?;
        let includes_deleted = true;
        if self.read_tables(family, run, includes_deleted)?.is_none() {
            return Ok(false);
        }
        let rewritten =
            compact_tables(self.engine.index.current()?, &self.family(family), run.level, &run.numbers, drop_key);
        // Either RocksDB's own compaction has the tables, or the store goes offline and logs why.
        Ok(rewritten.inspect_err(|error| tracing::debug!(family, %error, "failed to rewrite index tables")).is_ok())
    }
}
