//! Keeps journal and index in step. All commits go through the one [`Writer`] of a store.
//!
//! A *store generation* lasts from one open to the next. An *extent* is one index entry for many
//! batches, and a *cut* splits one. *Staged* batches are written ahead of their commit.
//!
//! A commit goes to the journal, then to the `index`, in memory, together with its number and where
//! it ends in the journal. A **checkpoint** flushes the index: replay begins there from then on.
//! The writer starts one when the memtables reach their limit, [`CHECKPOINT_WITHIN`] after a
//! commit, and soon after a segment is full or damage is found. That bounds a replay, and what
//! damage in the journal can cost after a crash. An idle store writes nothing. While earlier
//! flushes are backed up, only the memtable limit starts another, because RocksDB would block the
//! commit thread.
//!
//! # Invariants
//!
//! 1. **The index on disk is at one commit**: all column families are flushed together. They are
//!    all created when the store opens, because a flush could miss one that is created meanwhile.
//! 2. **That commit is synced in the journal**, or a power loss could leave the index pointing to
//!    missing batches. So RocksDB never flushes by itself (`options`), the writer syncs before it
//!    requests a flush, and other threads flush, or start a compaction (which flushes), only while
//!    [every commit is synced](Writer::sync_all) before the index gets it.
//! 3. **A store generation commits nothing before its first checkpoint is on disk.** So a replay
//!    covers only one generation, and commits that an earlier replay discarded never return.
//! 4. **New locations point into the active segment, one that `reclaim` has just written, or one
//!    that is leased for staged batches**: any other unreferenced segment stays unreferenced. A
//!    cut or an extent in place only lists existing locations under other keys.

use super::super::error::StorageError;
use super::super::log_store::{Durability, StoreOp, StoreWrite};
use super::changes::{self, Changes, FamilyId};
use super::cuts::Replacement;
use super::database::{Database, families};
use super::edits::{Edits, LogRange};
use super::errors::{damaged, store_error};
use super::ffi::flush_pace::FlushPace;
use super::ffi::tables::CompactionHook;
use super::index::{self, Index};
use super::keys::{CONVERSION, DEFAULT, EDITS_PREFIX, JOURNAL_END, LogKey, NEXT_PARTITION, USAGE_PREFIX};
use super::options::WRITE_BUFFERS;
use super::sync_mark::SyncMarkHandle;
use super::witness::{self};
use super::write_batch::{self};
use crate::fs::io_error;
use crate::io_budget::IoBudget;
use crate::journal::{self, CommitNumbers, Journal, LARGE_BATCH, Position, Record, Segments};
use ::rocksdb::{FlushOptions, ReadOptions, ReadTier};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Writes under [`Durability::Os`] are synced after this long.
const SYNC_EVERY: Duration = Duration::from_secs(1);
/// A commit is covered by a checkpoint after this long. Each checkpoint writes a table per column
/// family, which compaction has to merge.
const CHECKPOINT_WITHIN: Duration = Duration::from_secs(60);
/// The minimum interval before a checkpoint caused by damage. A scrub may find many damaged
/// batches.
const CHECKPOINT_GAP: Duration = Duration::from_secs(1);
/// The same for a full segment. A checkpoint takes ten syncs, and bulk loads fill several segments
/// a second.
const FULL_SEGMENT_GAP: Duration = Duration::from_secs(5);
/// A commit makes the pending index changes due if they were last applied this long ago. So a
/// failure of RocksDB shows soon, and an idle store needs no timer.
const APPLY_EVERY: Duration = Duration::from_millis(100);
/// How often a checkpoint polls for the end of its flush.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The memtable bytes that trigger a checkpoint. A small memory budget lowers the threshold.
const UNFLUSHED_MAX: usize = 32 << 20;
/// Pending flushes that postpone a checkpoint. With one more, a request for a flush blocks.
const FLUSH_BACKLOG: u64 = WRITE_BUFFERS as u64 - 3;
/// How long a backlog postpones a checkpoint.
const BACKLOG_PAUSE: Duration = Duration::from_millis(100);
/// The memtable overhead of a key, in bytes.
const PER_KEY: usize = 32;
/// The time of a commit of this size depends on the disk's bandwidth, not on its latency.
const BULK_COMMIT: usize = 256 << 10;

/// The state that the writer shares with readers and with `reclaim`.
pub struct Engine {
    pub index: Arc<Index>,
    pub segments: Arc<Segments>,
    pub pace: Arc<FlushPace>,
    pub budget: IoBudget,
    pub compaction_hook: Arc<CompactionHook>,
    /// Bytes of index changes and padding in the journal, which a checkpoint turns into garbage.
    /// Each reclaim pass resets it.
    pub changes_written: AtomicU64,
    /// Bytes of small batches that were committed.
    pub small_written: AtomicU64,
    /// The time that large commits have taken.
    pub bulk_micros: AtomicU64,
    /// Set for good by the first metadata stamp (the id of the metadata that the broker has acted
    /// on), which has raised the directory's format.
    pub has_extents: AtomicBool,
}

impl Engine {
    pub fn has_extents(&self) -> bool {
        self.has_extents.load(Ordering::Acquire)
    }

    /// Flushes the index, and waits until it has all earlier commits on disk. The caller must
    /// uphold invariant 2.
    pub fn checkpoint(&self) -> Result<(), StorageError> {
        let db = self.index.current()?;
        let end_in = |tier| journal_end(db, tier).map(|end| end.map(|end| (end.segment, end.offset)));
        let target = end_in(ReadTier::All)?;
        // RocksDB 11.8 confuses the memtables that a flush waits for, and can return several
        // flushes early or late. So poll instead, and use a waiting flush only to get an error.
        self.flush(false)?;
        while end_in(ReadTier::Persisted)? < target {
            if db.property_int_value("rocksdb.background-errors").map_err(store_error)? != Some(0) {
                self.flush(true)?;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    fn flush(&self, wait: bool) -> Result<(), StorageError> {
        let db = self.index.current()?;
        let mut flush = FlushOptions::default();
        flush.set_wait(wait);
        // A manual flush covers only the listed column families, even with atomic flush enabled.
        let families: Vec<_> = families(db).collect();
        db.flush_cfs_opt(&families.iter().collect::<Vec<_>>(), &flush).map_err(store_error)
    }
}

/// Changes that give the batches of a range other keys or locations.
pub struct Swap {
    pub range: LogRange,
    pub changes: Changes,
}

/// Fails if a segment is missing that [`recover`] needs for this index. Only reads.
pub fn check_journal(db: &Database) -> Result<(), StorageError> {
    journal::check_segments(db.path(), journal_end(db, ReadTier::All)?)
}

/// Replays the journal into the memtables of a newly opened index. `synced` is the last synced
/// commit according to the other witnesses. Returns it with the journal's evidence added.
pub fn recover(db: &Database, segments: &Segments, synced: u64) -> Result<u64, StorageError> {
    let Some(from) = journal_end(db, ReadTier::All)? else { return Ok(0) };
    let known = CommitNumbers { commit: witness::last_commit(db)?, synced };
    journal::replay(segments, from, known, changes::is_well_formed, |numbers, changes| {
        // The stale position is never persisted: `Writer::begin` replaces it before the next flush.
        index::write(db, changes, numbers, from)
    })
}

/// Where the last commit of the index ends in the journal.
pub fn journal_end(db: &Database, tier: ReadTier) -> Result<Option<Position>, StorageError> {
    let mut options = ReadOptions::default();
    options.set_read_tier(tier);
    let value = db.get_opt(JOURNAL_END, &options).map_err(store_error)?;
    value.map(|value| Position::decode(&value).ok_or_else(|| damaged("the end of the journal"))).transpose()
}

/// Writes the commits of one store generation. Must not be used after an error.
pub struct Writer {
    engine: Arc<Engine>,
    journal: Journal,
    pub edits: Edits,
    mark: SyncMarkHandle,
    /// The last commit, and the last one that is on disk.
    numbers: CommitNumbers,
    /// When the oldest unsynced commit was written.
    unsynced_since: Option<Instant>,
    /// The number of callers that need every commit synced.
    syncs_all: u32,
    /// The next unused partition id, as on disk.
    next_partition: u32,
    /// Bytes added to the index since the last checkpoint.
    unflushed: usize,
    /// When the last checkpoint was begun.
    checkpointed: Instant,
    /// `None` while nothing was committed since then.
    checkpoint_due: Option<Instant>,
    /// When the writer last applied the pending index changes.
    applied: Instant,
    /// Never in the future.
    apply_due: Option<Instant>,
}

impl Writer {
    /// Continues after commit `last` of a [recovered](recover) index. The caller must first persist
    /// any loss, because this checkpoint discards the evidence.
    pub fn begin(
        engine: Arc<Engine>,
        mark: SyncMarkHandle,
        last: u64,
        next_partition: u32,
    ) -> Result<Self, StorageError> {
        let behind = journal_end(engine.index.current()?, ReadTier::All)?.map(|end| end.segment);
        let journal = Journal::begin(engine.segments.clone(), behind).map_err(io_error)?;
        let numbers = CommitNumbers { commit: last, synced: last };
        engine.index.record(Changes::default(), numbers, journal.end())?;
        // Unlike a read, this reports the damage that a compaction has met since the open.
        engine.index.apply()?;
        engine.checkpoint()?;
        Ok(Self {
            engine,
            journal,
            edits: Edits::default(),
            mark,
            numbers,
            unsynced_since: None,
            syncs_all: 0,
            next_partition,
            unflushed: 0,
            checkpointed: Instant::now(),
            checkpoint_due: None,
            applied: Instant::now(),
            apply_due: None,
        })
    }

    /// The deadline for the next sync, if any commit is unsynced.
    pub fn sync_due(&self) -> Option<Instant> {
        self.unsynced_since.map(|since| since + SYNC_EVERY)
    }

    /// When [`do_what_is_due`](Self::do_what_is_due) has work even if nothing more is committed.
    pub fn next_due(&self) -> Option<Instant> {
        let roll_due = self.journal.is_full().then(Instant::now);
        [self.sync_due(), self.checkpoint_due, self.apply_due, roll_due].into_iter().flatten().min()
    }

    /// Brings the next checkpoint forward, so that no replay depends on a damaged record.
    pub fn checkpoint_soon(&mut self) {
        self.checkpoint_after(CHECKPOINT_GAP);
    }

    /// Makes the next checkpoint due no later than `gap` after the last one.
    fn checkpoint_after(&mut self, gap: Duration) {
        self.checkpoint_due = self.checkpoint_due.map(|due| due.min(self.checkpointed + gap));
    }

    /// Commits the writes together. Returns the time that the journal append took.
    pub fn commit<'a>(
        &mut self,
        writes: impl Iterator<Item = &'a StoreWrite> + Clone,
    ) -> Result<Duration, StorageError> {
        let mut record = self.journal.record();
        if self.journal.is_direct() {
            record.align(writes.clone().flat_map(|write| write_batch::journal_batches(&self.engine, write)));
        }
        let mut changes = Changes::default();
        let mut durability = Durability::Os;
        let mut took = Duration::ZERO;
        let mut appended_bytes = 0;
        let mut small_bytes = 0;
        let mut replaced_in = BTreeSet::new();
        let mut begins_extents = false;
        for write in writes {
            if let Some(replacement) = Replacement::of(write) {
                if self.engine.has_extents() && replacement.needs_cuts() {
                    if replaced_in.contains(&write.partition) {
                        took += self.write(&record, std::mem::take(&mut changes), durability)?;
                        record = self.journal.record();
                        replaced_in.clear();
                    }
                    replacement.cut(&self.engine.index, &mut changes, &mut self.edits)?;
                }
                replacement.note(&mut self.edits);
                replaced_in.insert(write.partition);
            } else {
                for op in &write.ops {
                    let StoreOp::PutBatch { class, last_offset, batch } = op else { continue };
                    self.edits.note(LogKey { class: *class, partition: write.partition }, *last_offset..i64::MAX);
                    appended_bytes += batch.len();
                    small_bytes += Some(batch.len() as u64).filter(|bytes| *bytes < LARGE_BATCH).unwrap_or(0);
                }
            }
            write_batch::add(&self.engine, &mut changes, &mut record, write);
            if write.partition.0 >= self.next_partition {
                self.next_partition = write.partition.0 + 1;
                changes.put(FamilyId::DEFAULT, NEXT_PARTITION, &self.next_partition.to_be_bytes());
            }
            if write.durability == Durability::Fsync {
                durability = Durability::Fsync;
            }
            begins_extents |= write.is_stamp() && !self.engine.has_extents();
        }
        // Background work commits too, and must not slow down for its own sake.
        took += match appended_bytes {
            0 => self.write(&record, changes, durability)?,
            _ => self.engine.budget.clone().commit(appended_bytes, || self.write(&record, changes, durability))?,
        };
        self.engine.small_written.fetch_add(small_bytes, Ordering::Relaxed);
        if appended_bytes >= BULK_COMMIT {
            self.engine.bulk_micros.fetch_add(took.as_micros() as u64, Ordering::Relaxed);
        }
        if begins_extents {
            self.begin_conversion()?;
        }
        Ok(took)
    }

    /// Discards the lists of what each segment holds, and starts an empty edit log. The next census
    /// reads the whole index.
    pub fn begin_conversion(&mut self) -> Result<(), StorageError> {
        let mut changes = Changes::default();
        changes.delete_range(FamilyId::DEFAULT, &[EDITS_PREFIX], &[USAGE_PREFIX + 1]);
        changes.put(FamilyId::DEFAULT, CONVERSION, &[]);
        self.commit_changes(changes)?;
        self.engine.has_extents.store(true, Ordering::Release);
        Ok(())
    }

    /// Resets the notes of `edits`, and returns the number of the last commit.
    pub fn watch(&mut self) -> u64 {
        self.edits.reset();
        self.numbers.commit
    }

    /// Commits the swaps whose ranges have not changed since the last [`watch`](Self::watch), and
    /// returns which those are.
    pub fn swap(&mut self, swaps: Vec<Swap>) -> Result<Vec<bool>, StorageError> {
        let mut changes = Changes::default();
        let are_current: Vec<bool> = swaps.iter().map(|swap| !self.edits.has_changed(&swap.range)).collect();
        for (swap, _) in swaps.into_iter().zip(&are_current).filter(|(_, is_current)| **is_current) {
            self.edits.log_only(&swap.range);
            changes.append(swap.changes);
        }
        self.commit_changes(changes).map(|()| are_current)
    }

    /// Durably commits changes that need no batch.
    pub fn commit_changes(&mut self, changes: Changes) -> Result<(), StorageError> {
        self.write(&self.journal.record(), changes, Durability::Fsync).map(drop)
    }

    fn write(
        &mut self,
        record: &Record<'_>,
        mut changes: Changes,
        requested: Durability,
    ) -> Result<Duration, StorageError> {
        let durability = if self.syncs_all > 0 { Durability::Fsync } else { requested };
        let numbers = CommitNumbers { commit: self.numbers.commit + 1, ..self.numbers };
        self.edits.commit(numbers.commit, &mut changes, self.engine.has_extents());
        let begin = Instant::now();
        self.journal.append(record, numbers, changes.bytes(), durability).map_err(io_error)?;
        let took = begin.elapsed();
        self.unflushed += changes.bytes().len() + (changes.count() + 4) * PER_KEY;
        self.checkpoint_due.get_or_insert_with(|| begin + CHECKPOINT_WITHIN);
        if self.is_memtable_full() {
            self.checkpoint_after(Duration::ZERO);
        } else if self.journal.is_full() {
            self.checkpoint_after(FULL_SEGMENT_GAP);
        }
        let garbage = changes.bytes().len() as u64 + self.journal.take_padding();
        self.engine.changes_written.fetch_add(garbage, Ordering::Relaxed);
        self.engine.index.record(changes, numbers, self.journal.end())?;
        if begin - self.applied >= APPLY_EVERY || self.engine.index.has_full_piece() {
            self.apply_due.get_or_insert(begin);
        }
        self.numbers = numbers;
        match durability {
            Durability::Fsync => self.note_synced(),
            Durability::Os => drop(self.unsynced_since.get_or_insert(begin)),
        }
        self.engine.pace.adjust_rate();
        Ok(took)
    }

    fn is_memtable_full(&self) -> bool {
        self.unflushed >= UNFLUSHED_MAX.min(self.engine.pace.limit() / WRITE_BUFFERS)
    }

    /// Every commit writes to the default column family, so it is part of every flush.
    fn has_flush_backlog(&self) -> bool {
        self.engine.index.property(DEFAULT, "rocksdb.num-immutable-mem-table") >= FLUSH_BACKLOG
    }

    fn note_synced(&mut self) {
        (self.numbers.synced, self.unsynced_since) = (self.numbers.commit, None);
        self.mark.synced(self.numbers.commit);
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        if self.unsynced_since.is_some() {
            self.journal.sync().map_err(io_error)?;
            self.note_synced();
        }
        Ok(())
    }

    /// Syncs the journal. Until each call with `all` is matched by one without, every commit is
    /// synced, whatever its durability.
    pub fn sync_all(&mut self, all: bool) -> Result<(), StorageError> {
        self.syncs_all = self.syncs_all.saturating_add_signed(if all { 1 } else { -1 });
        self.sync()
    }

    /// Where the next commit begins: after the next checkpoint no earlier segment is replayed.
    pub fn end(&self) -> Position {
        self.journal.end()
    }

    /// Whether the active segment is a file that was recycled less than `age` ago.
    pub fn has_recycled_within(&self, age: Duration) -> bool {
        self.journal.recycled_at.is_some_and(|at| at.elapsed() < age)
    }

    #[cfg(test)]
    pub fn backdate_recycling(&mut self, by: Duration) {
        self.journal.recycled_at = self.journal.recycled_at.and_then(|at| at.checked_sub(by));
    }

    /// Seals the active segment if it is larger than `bytes`, and returns where its records end.
    pub fn seal_above(&mut self, bytes: u64) -> Result<Option<Position>, StorageError> {
        if self.journal.active_bytes() <= bytes {
            return Ok(None);
        }
        // A sync moves the end to that of its sector.
        self.sync()?;
        let end = self.journal.end();
        self.seal().map(|()| Some(end))
    }

    fn seal(&mut self) -> Result<(), StorageError> {
        self.sync()?;
        self.journal.seal().map_err(io_error)?;
        self.engine.index.record(Changes::default(), self.numbers, self.journal.end())
    }

    /// Runs any index write, sync, segment roll or checkpoint that is due. Called between commits.
    pub fn do_what_is_due(&mut self, now: Instant) -> Result<(), StorageError> {
        if self.journal.is_full() {
            self.seal()?;
        }
        if self.apply_due.take().is_some() {
            // The next commit returns the error, and its logs report the failure at once. A store
            // that fails between commits is noticed only when its health is polled.
            let has_more = self.engine.index.apply_piece();
            self.applied = now;
            self.apply_due = has_more.then(Instant::now);
        }
        let is_checkpoint_due = self.checkpoint_due.is_some_and(|due| due <= now);
        if is_checkpoint_due && !self.is_memtable_full() && self.has_flush_backlog() {
            self.checkpoint_due = Some(now + BACKLOG_PAUSE);
        } else if is_checkpoint_due {
            self.engine.index.apply()?;
            self.applied = now;
            self.sync()?;
            self.unflushed = 0;
            self.checkpointed = now;
            self.checkpoint_due = None;
            return self.engine.flush(false);
        }
        if self.sync_due().is_some_and(|due| due <= now) { self.sync() } else { Ok(()) }
    }

    /// Syncs and checkpoints, so that the next open has nothing to replay.
    pub fn close(&mut self) -> Result<(), StorageError> {
        self.sync()?;
        self.engine.index.apply()?;
        self.engine.pace.lift_limit();
        self.engine.checkpoint()
    }
}
