//! Runs the blocking calls of a [`QuorumStorage`] on one thread or, in simulations, in the caller.
//!
//! [`StorageThread`] is a handle to one bounded FIFO queue. The thread merges adjacent writes into
//! one batch with one fsync, and then runs their completions in order.
//!
//! The storage is *open* until a write fails. From then on it is *failed*: every request returns
//! that error without reaching the engine, because the disk's contents are unknown after a failed
//! fsync. To recover, close the storage and reopen it.
//!
//! A hung disk returns no error, so a watchdog checks [`StorageThread::stalled_for`] and may
//! **abandon** the storage. All waiting and later callers then get an error. What the thread still
//! writes has an unknown outcome, as after a crash. [`StorageThread::close`] waits for the thread
//! even then, because the storage can be reopened only after the thread has released it.
//!
//! Each completion runs exactly once, even if the thread dies: dropping it reports `Closed`.

use super::disk_failure::DiskFailure;
use super::storage::{Durability, LogWrite, QuorumStorage, QuorumStorageError, SavedState};
use bytes::Bytes;
use futures_util::future::{Either, select};
use parking_lot::Mutex;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

/// Requests that may wait for the thread; more make the caller wait.
const QUEUE: usize = 1024;
/// Bytes of entries in one batch; above it the next batch begins.
const BATCH_BYTES: usize = 4 << 20;

/// Where blocking storage calls run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StorageExecution {
    /// On a dedicated thread, as in a server.
    Thread,
    /// In the calling task, which keeps simulations deterministic.
    Inline,
}

pub(crate) type Done<T> = Box<dyn FnOnce(Result<T, QuorumStorageError>) + Send>;

fn closed() -> QuorumStorageError {
    QuorumStorageError::Closed("it was closed".into())
}

/// A callback that runs exactly once.
pub(crate) struct Completion<T>(Option<Done<T>>);

impl<T> Completion<T> {
    fn new(done: impl FnOnce(Result<T, QuorumStorageError>) + Send + 'static) -> Self {
        Self(Some(Box::new(done)))
    }
    fn complete(mut self, result: Result<T, QuorumStorageError>) {
        if let Some(done) = self.0.take() {
            done(result);
        }
    }
}

impl<T> Drop for Completion<T> {
    fn drop(&mut self) {
        if let Some(done) = self.0.take() {
            done(Err(closed()));
        }
    }
}

pub(crate) enum Request {
    Write { batch: Vec<LogWrite>, durability: Durability, done: Completion<()> },
    Read { from: u64, to: u64, max_bytes: usize, done: Completion<Vec<Bytes>> },
    Close { done: Completion<()> },
}

/// The storage, and the error that disabled it.
pub(crate) struct Engine {
    storage: Option<Box<dyn QuorumStorage>>,
    failed: Option<QuorumStorageError>,
    failure: DiskFailure,
}

impl Engine {
    fn new(storage: Box<dyn QuorumStorage>, failure: DiskFailure) -> Self {
        Self { storage: Some(storage), failed: None, failure }
    }

    fn open(&mut self) -> Result<&mut dyn QuorumStorage, QuorumStorageError> {
        if let Some(reason) = &self.failed {
            return Err(QuorumStorageError::Closed(format!("an earlier write failed: {reason}")));
        }
        self.storage.as_deref_mut().ok_or_else(closed)
    }

    fn close(&mut self) {
        self.storage = None;
    }

    fn write(&mut self, batch: &[LogWrite], durability: Durability) -> Result<(), QuorumStorageError> {
        let result = self.open()?.write(batch, durability);
        if let Err(reason) = &result {
            tracing::error!(%reason, "metadata log write failed; rejecting further writes");
            self.failed = Some(reason.clone());
            self.failure.note(reason);
        }
        result
    }

    fn read(&mut self, from: u64, to: u64, max_bytes: usize) -> Result<Vec<Bytes>, QuorumStorageError> {
        let result = self.open()?.read(from, to, max_bytes);
        if let Err(error @ QuorumStorageError::Io(_)) = &result {
            self.failure.note(error);
        }
        result
    }
}

#[derive(Clone)]
enum Route {
    Thread(mpsc::Sender<Request>),
    Inline(Arc<Mutex<Engine>>),
}

/// The start of the current disk operation. Locked only briefly. This tells a hung disk from a slow
/// one, which may have a long queue but still finishes each operation.
#[derive(Default)]
struct OperationTimer(Mutex<Option<Instant>>);

impl OperationTimer {
    fn measure<T>(&self, work: impl FnOnce() -> T) -> T {
        *self.0.lock() = Some(Instant::now());
        let done = work();
        *self.0.lock() = None;
        done
    }
}

/// Handle to the storage; cheap to clone. The storage closes when the last one is dropped.
#[derive(Clone)]
pub(crate) struct StorageThread {
    route: Route,
    timer: Arc<OperationTimer>,
    failure: DiskFailure,
    abandoned: CancellationToken,
}

impl StorageThread {
    /// Takes ownership of the storage, and returns its stored state.
    pub(crate) async fn start(
        mut storage: Box<dyn QuorumStorage>,
        execution: StorageExecution,
        failure: DiskFailure,
    ) -> Result<(Self, SavedState), QuorumStorageError> {
        let (timer, abandoned) = (Arc::new(OperationTimer::default()), CancellationToken::new());
        if execution == StorageExecution::Inline {
            let saved = storage.load()?;
            let engine = Arc::new(Mutex::new(Engine::new(storage, failure.clone())));
            return Ok((Self { route: Route::Inline(engine), timer, failure, abandoned }, saved));
        }
        let (tx, rx) = mpsc::channel(QUEUE);
        let (loaded_tx, loaded_rx) = oneshot::channel();
        let (engine_failure, thread_timer) = (failure.clone(), timer.clone());
        std::thread::Builder::new()
            .name("metadata-log".into())
            .spawn(move || {
                let loaded = storage.load();
                let is_loaded = loaded.is_ok();
                if loaded_tx.send(loaded).is_ok() && is_loaded {
                    run(Engine::new(storage, engine_failure), rx, &thread_timer);
                }
            })
            .map_err(|e| QuorumStorageError::Io(format!("cannot start its thread: {e}")))?;
        let saved = loaded_rx.await.map_err(|_| closed())??;
        Ok((Self { route: Route::Thread(tx), timer, failure, abandoned }, saved))
    }

    /// Reserves a slot in the queue. Its request runs after all that were sent before it.
    pub(crate) async fn reserve(&self) -> Result<QueueSlot<'_>, QuorumStorageError> {
        match &self.route {
            Route::Inline(engine) => Ok(QueueSlot::Inline(engine)),
            Route::Thread(tx) => match self.unless_abandoned(tx.reserve()).await? {
                Ok(permit) => Ok(QueueSlot::Thread(permit)),
                Err(_) => Err(closed()),
            },
        }
    }

    /// The age of the current disk operation; zero if there is none.
    pub(crate) fn stalled_for(&self) -> Duration {
        self.timer.0.lock().map(|since| since.elapsed()).unwrap_or_default()
    }

    /// The number of queued requests.
    pub(crate) fn queued(&self) -> usize {
        match &self.route {
            Route::Inline(_) => 0,
            Route::Thread(tx) => QUEUE - tx.capacity(),
        }
    }

    /// Fails all waiting and later callers, because the disk hangs.
    pub(crate) fn abandon(&self, why: &QuorumStorageError) {
        self.failure.note(why);
        self.abandoned.cancel();
    }

    async fn unless_abandoned<T>(&self, work: impl Future<Output = T>) -> Result<T, QuorumStorageError> {
        if self.abandoned.is_cancelled() {
            return Err(QuorumStorageError::Closed("its disk stalled".into()));
        }
        match select(pin!(work), pin!(self.abandoned.cancelled())).await {
            Either::Left((done, _)) => Ok(done),
            Either::Right(_) => Err(QuorumStorageError::Closed("its disk is stalled".into())),
        }
    }

    /// Writes `batch` and waits for it.
    pub(crate) async fn write(&self, batch: Vec<LogWrite>, durability: Durability) -> Result<(), QuorumStorageError> {
        self.write_reserved(self.reserve().await?, batch, durability).await
    }

    /// Like [`Self::write`], but queues `batch` before it first yields.
    pub(crate) async fn write_reserved(
        &self,
        slot: QueueSlot<'_>,
        batch: Vec<LogWrite>,
        durability: Durability,
    ) -> Result<(), QuorumStorageError> {
        let (tx, rx) = oneshot::channel();
        slot.write(batch, durability, move |result| drop(tx.send(result)));
        self.unless_abandoned(rx).await?.map_err(|_| closed())?
    }

    /// Closes the storage after everything queued before; it can be opened again when this returns.
    pub(crate) async fn close(&self) {
        match &self.route {
            Route::Inline(engine) => engine.lock().close(),
            Route::Thread(tx) => {
                let (done_tx, done_rx) = oneshot::channel();
                let done = Completion::new(move |_| {
                    let _ = done_tx.send(());
                });
                if tx.send(Request::Close { done }).await.is_ok() {
                    let _ = done_rx.await;
                }
            }
        }
    }

    /// Reads entries, after every write queued before.
    pub(crate) async fn read(&self, from: u64, to: u64, max_bytes: usize) -> Result<Vec<Bytes>, QuorumStorageError> {
        match self.reserve().await? {
            QueueSlot::Inline(engine) => engine.lock().read(from, to, max_bytes),
            QueueSlot::Thread(permit) => {
                let (tx, rx) = oneshot::channel();
                let done = Completion::new(move |result| drop(tx.send(result)));
                permit.send(Request::Read { from, to, max_bytes, done });
                self.unless_abandoned(rx).await?.map_err(|_| closed())?
            }
        }
    }
}

/// A queue slot for one request.
pub(crate) enum QueueSlot<'a> {
    Thread(mpsc::Permit<'a, Request>),
    Inline(&'a Mutex<Engine>),
}

impl QueueSlot<'_> {
    /// Queues `batch`; `done` runs when it is on disk, or has failed.
    pub(crate) fn write(
        self,
        batch: Vec<LogWrite>,
        durability: Durability,
        done: impl FnOnce(Result<(), QuorumStorageError>) + Send + 'static,
    ) {
        match self {
            QueueSlot::Inline(engine) => {
                let result = engine.lock().write(&batch, durability);
                done(result);
            }
            QueueSlot::Thread(permit) => permit.send(Request::Write { batch, durability, done: Completion::new(done) }),
        }
    }
}

/// The thread's loop. It ends when every handle is dropped.
fn run(mut engine: Engine, mut rx: mpsc::Receiver<Request>, timer: &OperationTimer) {
    let mut next = rx.blocking_recv();
    while let Some(request) = next.take() {
        match request {
            Request::Close { done } => {
                engine.close();
                done.complete(Ok(()));
            }
            Request::Read { from, to, max_bytes, done } => {
                let result = timer.measure(|| engine.read(from, to, max_bytes));
                done.complete(result);
            }
            Request::Write { mut batch, mut durability, done } => {
                let mut waiting = vec![done];
                let mut bytes = bytes_of(&batch);
                while bytes < BATCH_BYTES && next.is_none() {
                    match rx.try_recv() {
                        Ok(Request::Write { batch: more, durability: stronger, done }) => {
                            bytes += bytes_of(&more);
                            batch.extend(more);
                            if stronger == Durability::Synced {
                                durability = Durability::Synced;
                            }
                            waiting.push(done);
                        }
                        Ok(other) => next = Some(other),
                        Err(_) => break,
                    }
                }
                let result = timer.measure(|| engine.write(&batch, durability));
                waiting.into_iter().for_each(|done| done.complete(result.clone()));
            }
        }
        if next.is_none() {
            next = rx.blocking_recv();
        }
    }
}

fn bytes_of(batch: &[LogWrite]) -> usize {
    let size = |write: &LogWrite| match write {
        LogWrite::Append { entry, .. } => entry.len(),
        LogWrite::Put { value, .. } => value.len(),
        LogWrite::Truncate { .. } | LogWrite::Purge { .. } => 0,
    };
    batch.iter().map(size).sum()
}
