//! Runs long work on the index on a thread of its own, so that the garbage collector's passes keep
//! freeing space meanwhile.
//!
//! A **job** compacts one column family, or recovers a damaged one (`recovery`).
//!
//! | a store | becomes | when |
//! |---|---|---|
//! | idle | busy | a pass starts a job; it waits a moment, which is enough for a small index |
//! | busy | finished, which makes a pass due | the job ends; it does so early if the store closes or fails |
//! | finished | idle | a pass collects the outcome |
//!
//! # Invariants
//!
//! 1. **A job never changes what a read of a live key returns**, so passes need not wait for it.
//! 2. **At most one job runs**, and passes rewrite no table of its column family.
//! 3. **No job outlives its store generation**: dropping [`Jobs`] joins the thread.

use super::Pass;
use super::recovery::Obstacle;
use crate::disk_quota::space_of;
use crate::disk_space::SpacePressure;
use crate::error::StorageError;
use crate::fs::io_error;
use crate::rocksdb::commit::CommitQueue;
use crate::rocksdb::errors::table_number;
use crate::rocksdb::ffi::tables::{Cursor, Scope, TableFilter};
use crate::rocksdb::writer::{Engine, Writer};
use ::rocksdb::{BottommostLevelCompaction, CompactOptions};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// How long a pass waits for the job that it starts. Tests expect the result, also on a busy host.
const WAIT: Duration = Duration::from_secs(if cfg!(test) { 60 } else { 1 });
/// How often a job that waits for the commit thread checks whether the store is closing.
const POLL_EVERY: Duration = Duration::from_millis(100);
/// The keys after which a scan takes a new cursor, because a cursor keeps memtables and obsolete
/// tables alive.
const KEYS_PER_CURSOR: usize = if cfg!(test) { 100 } else { 4096 };
/// Keys visited between two chances to yield the CPU.
const KEYS_PER_YIELD: usize = 16;

pub(super) type KeyRange = Range<Vec<u8>>;
/// Receives a key and its value.
pub(super) type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> Result<(), StorageError> + 'a;

/// All keys of any column family.
pub(super) fn all_keys() -> KeyRange {
    Vec::new()..vec![u8::MAX; 13]
}

pub(super) enum Outcome {
    Compacted,
    /// A compaction did not begin, because a read failed with this message.
    FoundDamage(Arc<str>),
    /// The column family has no damaged table any more.
    Recovered,
    Blocked(Obstacle),
}

struct RunningJob {
    family: &'static str,
    /// The disk space that passes leave to it.
    reserved_bytes: u64,
    thread: JoinHandle<()>,
    outcome: mpsc::Receiver<Result<Outcome, StorageError>>,
}

/// The job of a store, if it has one.
pub(super) struct Jobs {
    running: Option<RunningJob>,
    pub wait: Duration,
    /// The column families whose compaction waits for the running job.
    pub deferred: BTreeSet<&'static str>,
}

impl Default for Jobs {
    fn default() -> Self {
        Self { running: None, wait: WAIT, deferred: BTreeSet::new() }
    }
}

impl Jobs {
    /// The column family of the job that no pass has collected.
    pub fn family(&self) -> Option<&'static str> {
        self.running.as_ref().map(|running| running.family)
    }

    pub fn reserved_bytes(&self) -> u64 {
        self.running.as_ref().map_or(0, |running| running.reserved_bytes)
    }
}

impl Drop for Jobs {
    fn drop(&mut self) {
        // A panic has been reported.
        let _ = self.running.take().map(|running| running.thread.join());
    }
}

impl Pass<'_> {
    pub(super) fn job(&self, family: &'static str) -> Job {
        let engine = self.reclaimer.engine.clone();
        Job { engine, queue: self.reclaimer.queue.clone(), family, pressure: self.pressure }
    }

    /// Starts a job in an idle store, and collects it if it ends soon.
    pub(super) fn start_job(
        &mut self,
        family: &'static str,
        reserved_bytes: u64,
        work: impl FnOnce(&Job) -> Result<Outcome, StorageError> + Send + 'static,
    ) -> Result<(), StorageError> {
        let job = self.job(family);
        let has_finished = self.reclaimer.has_finished_job.clone();
        let (sender, outcome) = mpsc::channel();
        let thread = std::thread::Builder::new().name("index-job".into()).spawn(move || {
            // Fails only if the store is closing.
            let _ = sender.send(crate::in_background(job.pressure.is_short, || work(&job)));
            has_finished.store(true, Ordering::Relaxed);
        });
        self.history.jobs.running =
            Some(RunningJob { family, reserved_bytes, thread: thread.map_err(io_error)?, outcome });
        self.collect_job(self.history.jobs.wait);
        Ok(())
    }

    /// Applies the outcome of a job that ends within `wait`.
    pub(super) fn collect_job(&mut self, wait: Duration) {
        let Some(running) = &self.history.jobs.running else { return };
        let family = running.family;
        let outcome = match running.outcome.recv_timeout(wait) {
            Err(RecvTimeoutError::Timeout) => return,
            Err(RecvTimeoutError::Disconnected) => Err(StorageError::Offline("the job panicked".into())),
            Ok(outcome) => outcome,
        };
        // A panic has been reported.
        let _ = self.history.jobs.running.take().map(|running| running.thread.join());
        self.reclaimer.has_finished_job.store(false, Ordering::Relaxed);
        if !self.history.jobs.deferred.is_empty() {
            self.reclaimer.schedule.lock().at = Some(Instant::now());
        }
        match outcome {
            Ok(Outcome::Compacted) | Err(StorageError::Closed) => {}
            Ok(Outcome::FoundDamage(what)) => self.note_damage(family, &what),
            Ok(Outcome::Recovered) => self.end_recovery(family),
            Ok(Outcome::Blocked(obstacle)) => self.block_recovery(family, obstacle),
            Err(error) => {
                tracing::warn!(family, %error, "failed to rewrite a column family of the index");
                self.postpone_recovery(family);
            }
        }
    }
}

/// While this exists, every commit is synced, so the index may be flushed (`writer`, invariant 2).
pub(super) struct SyncedCommits(Arc<CommitQueue>);

impl Drop for SyncedCommits {
    fn drop(&mut self) {
        // A queue that refuses this takes no more commits.
        let _ = self.0.post(|writer| writer.sync_all(false));
    }
}

/// What the thread of a job works with. All methods **block**.
pub(super) struct Job {
    pub engine: Arc<Engine>,
    queue: Arc<CommitQueue>,
    pub family: &'static str,
    pressure: SpacePressure,
}

impl Job {
    /// An error if the store is being closed, or has failed.
    pub fn check_running(&self) -> Result<(), StorageError> {
        self.queue.failure().map_or(Ok(()), Err)
    }

    /// The free bytes that background work may use.
    pub fn usable(&self) -> Result<u64, StorageError> {
        Ok(self.pressure.usable(space_of(self.engine.index.path()).map_err(io_error)?.available))
    }

    /// Like [`CommitQueue::run`], but stops waiting when the store closes. The commit thread itself
    /// may be closing it, and then waits for this thread.
    pub fn on_commit_thread<T: Send + 'static>(
        &self,
        chore: impl FnOnce(&mut Writer) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, StorageError> {
        let (sender, result) = mpsc::channel();
        self.queue.post(move |writer| chore(writer).map(|value| drop(sender.send(value))))?;
        loop {
            match result.recv_timeout(POLL_EVERY) {
                Ok(value) => return Ok(value),
                Err(RecvTimeoutError::Timeout) => self.check_running()?,
                Err(RecvTimeoutError::Disconnected) => return self.check_running().and(Err(StorageError::Closed)),
            }
        }
    }

    pub fn sync_commits(&self) -> Result<SyncedCommits, StorageError> {
        self.on_commit_thread(|writer| writer.sync_all(true))?;
        // Until the next commit, there are no appends for the rate limit to protect.
        self.engine.pace.lift_limit();
        Ok(SyncedCommits(self.queue.clone()))
    }

    /// Visits the entries of a range, and moves its start past each. Returns RocksDB's message if
    /// damage stops it. With `includes_deleted`, it reads every block that has keys of the range.
    pub fn scan(
        &self,
        keys: &mut KeyRange,
        includes_deleted: bool,
        visit: &mut Visit<'_>,
    ) -> Result<Option<Arc<str>>, StorageError> {
        let family = self.engine.index.family(self.family);
        let mut skipped = Vec::new();
        while keys.start < keys.end {
            self.check_running()?;
            let scope = Scope { tables: TableFilter::Except(&skipped), end: Some(&keys.end), includes_deleted };
            let mut cursor = Cursor::at(self.engine.index.current()?, &family, &scope, &keys.start);
            let mut damage = None;
            for visited in 0..KEYS_PER_CURSOR {
                match cursor.entry() {
                    Ok(Some((key, value))) => {
                        visit(key, value)?;
                        keys.start.clear();
                        keys.start.extend(key.iter().chain(&[0]));
                    }
                    Ok(None) => return Ok(None),
                    Err(StorageError::Corrupt(what)) => {
                        damage = Some(what);
                        break;
                    }
                    Err(error) => return Err(error),
                }
                if visited % KEYS_PER_YIELD == 0 {
                    crate::yield_cpu();
                }
                cursor.advance();
            }
            drop(cursor);
            let Some(what) = damage else { continue };
            match table_number(&what) {
                Some(table) if !skipped.contains(&table) && self.begins_after(table, keys)? => skipped.push(table),
                _ => return Ok(Some(what)),
            }
        }
        Ok(None)
    }

    /// Whether a table begins after `keys`, by its smallest key in RocksDB's manifest. It can then
    /// be skipped: a seek reads the first block of a table even if all its keys are larger.
    fn begins_after(&self, table: u64, keys: &KeyRange) -> Result<bool, StorageError> {
        let tables = self.engine.index.live_files()?;
        let found = tables.into_iter().find(|file| table_number(&file.name) == Some(table));
        Ok(found.and_then(|file| file.start_key).is_some_and(|first| first >= keys.end))
    }

    /// Compacts the column family unless a table is damaged, which would take the store offline.
    /// So would a disk that has filled up meanwhile, and cannot take the `output_bytes`.
    pub fn check_and_compact(&self, output_bytes: u64) -> Result<Outcome, StorageError> {
        let includes_deleted = true;
        if let Some(what) = self.scan(&mut all_keys(), includes_deleted, &mut |_, _| Ok(()))? {
            return Ok(Outcome::FoundDamage(what));
        }
        if output_bytes > self.usable()? / 2 {
            return Err(StorageError::DiskFull("the disk filled up before the index was compacted".into()));
        }
        // With a compaction filter, the default is to rewrite the whole last level.
        self.compact(BottommostLevelCompaction::Skip).map(|()| Outcome::Compacted)
    }

    pub fn compact(&self, last_level: BottommostLevelCompaction) -> Result<(), StorageError> {
        let mut options = CompactOptions::default();
        options.set_bottommost_level_compaction(last_level);
        let db = self.engine.index.current()?;
        // Only the flush at the start needs synced commits.
        let synced = self.sync_commits()?;
        *self.engine.compaction_hook.lock() = Some(Box::new(move || drop(synced)));
        // An error takes the store offline, and is logged then.
        db.compact_range_cf_opt(&self.engine.index.family(self.family), None::<&[u8]>, None::<&[u8]>, &options);
        *self.engine.compaction_hook.lock() = None;
        self.check_running()
    }
}
