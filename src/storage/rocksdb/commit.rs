//! The commit queue and the commit thread, which write all changes of a store to its journal.
//!
//! The thread takes a group of queued writes (at most [`GROUP_BYTES`]), commits them together
//! (`writer`), and completes them in order. The next group accumulates while it waits for the disk.
//! Syncing on a second thread while this one writes is slower: each sync has more to do, which
//! raises the median acknowledgement latency from 6 to 9 ms.
//!
//! A group is not synced if all its writes use
//! [`Durability::Os`](super::super::log_store::Durability::Os). A later group syncs it, or a timer
//! after one second. Other threads change the store through **chores**: closures that the commit
//! thread [runs](CommitQueue::run) between two groups.
//!
//! | queue | becomes | when |
//! |---|---|---|
//! | open | closing | `close` is called: new writes are refused, queued ones are committed, and the thread exits |
//! | open, closing | failed, permanently | a commit fails: every queued write is completed with the error |
//!
//! **The queue never reports damage.** A commit can meet damage in any log, so callers receive only
//! [`StoreFailure::for_callers`].
//!
//! While the thread is idle, a caller that may block can commit in its place: see `by_caller`.
//!
//! The queue's lock guards its state; it is never held during a write or a completion.

pub(super) mod by_caller;

use super::super::error::StorageError;
use super::super::log_store::{StoreWrite, WriteCompletion};
use super::errors::StoreFailure;
use super::open_mark::OpenMark;
use super::writer::Writer;
use crate::shared_gauge::SharedGauge;
use by_caller::{Failure, SmallCommitTime};
use metrics::{Counter, Histogram};
use parking_lot::{Condvar, Mutex, MutexGuard};
use rookery_base::scheduling::coalesce_wakeups;
use rookery_raft::image::config_def::{DURABILITY_FSYNC, DURABILITY_OS};
use std::collections::VecDeque;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

/// The most bytes in one commit, unless a single write is larger.
pub const GROUP_BYTES: usize = 4 << 20;
/// A smaller write counts as this much of a group, because each costs its keys and its completion.
const WRITE_BYTES_MIN: usize = 2 << 10;
/// Slower commits are logged at `debug` level, with their disk time.
const SLOW: Duration = Duration::from_millis(10);

struct QueuedWrite {
    write: StoreWrite,
    done: Arc<dyn WriteCompletion>,
    ticket: u64,
    bytes: usize,
    queued_at: Instant,
}

type Chore = Box<dyn FnOnce(&mut Writer) -> Result<(), StorageError> + Send>;

enum Work {
    Group(Vec<QueuedWrite>),
    Chore(Chore),
    /// A sync or a checkpoint is due.
    Nothing,
    Failed(Failure),
    /// The queue is closing and empty.
    Close,
}

#[derive(Default)]
struct State {
    chores: VecDeque<Chore>,
    writes: VecDeque<QueuedWrite>,
    bytes: usize,
    closing: bool,
    failed: Option<StoreFailure>,
    /// Present while no thread commits.
    committer: Option<Box<Committer>>,
    /// When the sleeping commit thread wakes by itself.
    asleep_until: Option<Instant>,
    caller_failure: Option<Failure>,
    /// When the current commit or chore began.
    committing_since: Option<Instant>,
    /// Writes ever queued, and ever completed.
    queued: u64,
    completed: u64,
}

impl State {
    fn has_work(&self) -> bool {
        !self.writes.is_empty() || !self.chores.is_empty() || self.closing || self.caller_failure.is_some()
    }

    fn failure(&self) -> Option<StorageError> {
        self.failed.as_ref().map(StoreFailure::for_callers).or_else(|| self.closing.then_some(StorageError::Closed))
    }
}

/// The commit queue of one store generation (one open of the store).
pub struct CommitQueue {
    state: Mutex<State>,
    wake: Condvar,
    /// Notified when a group is completed or the queue fails.
    done: Condvar,
    bytes_max: usize,
    queued_bytes: SharedGauge,
}

impl CommitQueue {
    pub fn new(bytes_max: usize) -> Self {
        let queued_bytes = SharedGauge::sum("queued", metrics::gauge!("rookery_storage_queued_bytes"));
        Self { state: Mutex::default(), wake: Condvar::new(), done: Condvar::new(), bytes_max, queued_bytes }
    }

    /// Queues a write. An empty queue accepts even one that exceeds its capacity.
    pub fn push(
        self: &Arc<Self>,
        write: StoreWrite,
        done: Arc<dyn WriteCompletion>,
        ticket: u64,
    ) -> Result<(), StorageError> {
        let bytes = write.size();
        let mut state = self.state.lock();
        if let Some(error) = state.failure() {
            return Err(error);
        }
        if state.bytes > 0 && state.bytes + bytes > self.bytes_max && !write.ignores_queue_limit() {
            rookery_base::memory::was_spent("writes");
            return Err(StorageError::QueueFull { queued_bytes: state.bytes });
        }
        state.bytes += bytes;
        state.queued += 1;
        self.queued_bytes.set(state.bytes as f64);
        state.writes.push_back(QueuedWrite { write, done, ticket, bytes, queued_at: Instant::now() });
        if !self.is_deferred(state.bytes) {
            self.wake_unless_busy(state);
        }
        Ok(())
    }

    /// A thread that is committing checks the queue again when it has finished.
    fn wake_unless_busy(&self, state: MutexGuard<'_, State>) {
        if state.committer.is_some() {
            drop(state);
            self.wake.notify_one();
        }
    }

    /// Runs `chore` on the commit thread before the next group, and waits for its result. An error
    /// fails the store.
    pub fn run<T: Send + 'static>(
        &self,
        chore: impl FnOnce(&mut Writer) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, StorageError> {
        let (result_sender, result_receiver) = mpsc::sync_channel(1);
        self.post(move |writer| {
            let result = chore(writer);
            let failure = result.as_ref().err().cloned();
            // Cannot fail: the caller is waiting.
            let _ = result_sender.send(result.map_err(|cause| StoreFailure::new(cause).for_callers()));
            failure.map_or(Ok(()), Err)
        })?;
        result_receiver.recv().unwrap_or_else(|_| Err(self.failure().unwrap_or(StorageError::Closed)))
    }

    /// Like [`run`](Self::run), but returns at once.
    pub fn post(
        &self,
        chore: impl FnOnce(&mut Writer) -> Result<(), StorageError> + Send + 'static,
    ) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        if let Some(error) = state.failure() {
            return Err(error);
        }
        state.chores.push_back(Box::new(chore));
        drop(state);
        self.wake.notify_one();
        Ok(())
    }

    /// Refuses new writes and chores. Queued ones still run.
    pub fn close(&self) {
        self.state.lock().closing = true;
        self.wake.notify_one();
    }

    /// Why the queue refuses writes, if it does.
    pub fn failure(&self) -> Option<StorageError> {
        self.state.lock().failure()
    }

    /// The damage that has failed the queue, if any has.
    pub fn damage(&self) -> Option<String> {
        self.state.lock().failed.as_ref()?.damage().map(str::to_owned)
    }

    /// Waits until everything that is queued now is on disk.
    pub fn settle(&self) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        let queued = state.queued;
        while state.completed < queued {
            if let Some(failure) = &state.failed {
                return Err(failure.for_callers());
            }
            self.wake.notify_one();
            self.done.wait(&mut state);
        }
        Ok(())
    }

    /// The age of the running commit or chore, or else of the oldest queued write.
    pub fn oldest_unfinished_age(&self) -> Option<Duration> {
        let state = self.state.lock();
        let oldest = state.committing_since.or_else(|| state.writes.front().map(|w| w.queued_at));
        oldest.map(|since| since.elapsed())
    }

    /// Waits for work. Meanwhile callers can borrow the committer.
    fn next_work(&self, committer: Box<Committer>) -> (Box<Committer>, Work) {
        let mut state = self.state.lock();
        state.committing_since = None;
        state.committer = Some(committer);
        let committer = loop {
            let due = state.committer.as_ref().and_then(|committer| committer.writer.next_due());
            if (state.has_work() || due.is_some_and(|due| due <= Instant::now()))
                && let Some(committer) = state.committer.take()
            {
                break committer;
            }
            state.asleep_until = due;
            match due {
                Some(due) => drop(self.wake.wait_until(&mut state, due)),
                None => self.wake.wait(&mut state),
            }
        };
        let work = if let Some(failure) = state.caller_failure.take() {
            Work::Failed(failure)
        } else if let Some(chore) = state.chores.pop_front() {
            Work::Chore(chore)
        } else if !state.writes.is_empty() {
            Work::Group(self.take_group(&mut state))
        } else if state.closing {
            return (committer, Work::Close);
        } else {
            Work::Nothing
        };
        state.committing_since = Some(Instant::now());
        (committer, work)
    }

    /// Takes at least one write.
    fn take_group(&self, state: &mut State) -> Vec<QueuedWrite> {
        let mut bytes = 0;
        let fits = |write: &&QueuedWrite| {
            bytes += write.bytes.max(WRITE_BYTES_MIN);
            bytes <= GROUP_BYTES
        };
        let count = state.writes.iter().take_while(fits).count().max(1);
        let group: Vec<QueuedWrite> = state.writes.drain(..count).collect();
        state.bytes -= group.iter().map(|w| w.bytes).sum::<usize>();
        self.queued_bytes.set(state.bytes as f64);
        group
    }

    /// Marks the queue failed, and returns the writes that were still queued.
    fn fail(&self, failure: StoreFailure) -> Vec<QueuedWrite> {
        let mut state = self.state.lock();
        state.failed.get_or_insert(failure);
        state.bytes = 0;
        state.chores.clear();
        self.done.notify_all();
        state.writes.drain(..).collect()
    }
}

pub struct CommitThread {
    pub writer: Writer,
    pub queue: Arc<CommitQueue>,
    /// Records a failure that occurs while acknowledged writes are unsynced.
    pub open_mark: OpenMark,
}

impl CommitThread {
    /// Runs until the queue is closed and empty, or has failed.
    pub fn run(self) {
        let _guard = FailOnPanic(self.queue.clone());
        let mut committer = Box::new(Committer {
            writer: self.writer,
            metrics: CommitMetrics::new(),
            small_commit_time: SmallCommitTime::default(),
        });
        // `group` has the writes that were taken from the queue and are not completed.
        let (error, group) = loop {
            let work;
            (committer, work) = self.queue.next_work(committer);
            let result = match work {
                Work::Group(group) => match committer.commit(&group, &self.queue) {
                    Ok(()) => Ok(()),
                    Err(error) => break (error, group),
                },
                Work::Chore(chore) => chore(&mut committer.writer),
                Work::Nothing => Ok(()),
                Work::Failed(Failure::Error(error, group)) => break (error, group),
                Work::Failed(Failure::Panic(panic)) => std::panic::resume_unwind(panic),
                Work::Close => match committer.writer.close() {
                    Ok(()) => return,
                    failed => failed,
                },
            };
            if let Err(error) = result.and_then(|()| committer.writer.do_what_is_due(Instant::now())) {
                break (error, Vec::new());
            }
        };
        tracing::error!(%error, "a commit failed: the store is offline until it is reopened");
        let failure = StoreFailure::new(error);
        let result = Err(failure.for_callers());
        // Fail the queue before notifying waiters, so that none of them can queue another write.
        let abandoned = self.queue.fail(failure);
        for queued in group.iter().chain(&abandoned) {
            queued.done.complete(queued.ticket, &result);
        }
        if committer.writer.sync_due().is_some()
            && let Err(error) = self.open_mark.doubt()
        {
            tracing::error!(%error, "failed to persist the marker that records may be missing");
        }
        self.queue.state.lock().committing_since = None;
    }
}

/// What a thread needs to commit. There is one per queue.
struct Committer {
    writer: Writer,
    metrics: CommitMetrics,
    small_commit_time: SmallCommitTime,
}

impl Committer {
    /// Commits the group and completes its writes. After an error, none is completed.
    fn commit(&mut self, group: &[QueuedWrite], queue: &CommitQueue) -> Result<(), StorageError> {
        let started = Instant::now();
        let synced = self.writer.commit(group.iter().map(|queued| &queued.write))?;
        self.metrics.record(group, started, synced, self.writer.sync_due().is_none());
        self.small_commit_time.record(group.iter().map(|queued| queued.bytes).sum(), synced);
        coalesce_wakeups(|| group.iter().for_each(|queued| queued.done.complete(queued.ticket, &Ok(()))));
        queue.state.lock().completed += group.len() as u64;
        queue.done.notify_all();
        Ok(())
    }
}

struct CommitMetrics {
    /// Of commits that were not synced, and of those that were.
    by_durability: [(Histogram, Counter); 2],
    sync_seconds: Histogram,
    writes: Histogram,
}

impl CommitMetrics {
    fn new() -> Self {
        let of = |durability: &'static str| {
            let seconds = metrics::histogram!("rookery_storage_commit_seconds", "durability" => durability);
            (seconds, metrics::counter!("rookery_storage_committed_bytes_total", "durability" => durability))
        };
        Self {
            by_durability: [DURABILITY_OS, DURABILITY_FSYNC].map(of),
            sync_seconds: metrics::histogram!("rookery_storage_sync_seconds"),
            writes: metrics::histogram!("rookery_storage_commit_writes"),
        }
    }

    fn record(&self, group: &[QueuedWrite], started: Instant, synced: Duration, is_synced: bool) {
        let (took, bytes) = (started.elapsed(), group.iter().map(|w| w.bytes).sum::<usize>());
        let (seconds, committed) = &self.by_durability[usize::from(is_synced)];
        seconds.record(took.as_secs_f64());
        committed.increment(bytes as u64);
        self.sync_seconds.record(synced.as_secs_f64());
        self.writes.record(group.len() as f64);
        if took > SLOW {
            let waited = group.first().map(|oldest| started - oldest.queued_at);
            tracing::debug!(?took, ?synced, ?waited, writes = group.len(), bytes, "slow commit");
        }
    }
}

/// Fails the queue if the commit thread panics. Otherwise it would accept writes that never commit.
struct FailOnPanic(Arc<CommitQueue>);

impl Drop for FailOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            // Completing the queued writes could hit the same broken invariant. Their logs see the
            // failure in the store's health instead.
            self.0.fail(StoreFailure::new(StorageError::Offline("the commit thread panicked".into())));
        }
    }
}
