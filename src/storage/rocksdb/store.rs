//! [`RocksDbStore`]: the [`LogStore`] of a data directory.
//!
//! Each open begins a *generation*, and the store refuses writes from logs of an earlier one.
//!
//! | state | becomes | when |
//! |---|---|---|
//! | open | failed | a commit fails (see `commit`), or reads keep failing (`bad_sectors`) |
//! | open, failed | closed | `close` is called, or `reopen` begins |
//! | closed (the initial state) | open, in the next generation | `reopen` succeeds |
//!
//! # Locks
//!
//! `open` guards the database handle. Reads hold it shared, and opening and closing hold it
//! exclusively. The commit thread never takes it, so closing joins that thread first and locks
//! afterwards.
//!
//! `queue` guards the current commit queue and its generation. It is never held during I/O, so a
//! hung disk blocks neither submissions nor health checks. A caller that obtained the queue just
//! before a close finds that it refuses writes.

mod damage;
mod open;
pub(super) mod reads;
mod salvaged;

pub(super) use salvaged::check_index;

use super::catalog::Catalog;
use super::commit::CommitQueue;
use super::data_directory::{COMPACTION_FORMAT, DataDirectory, DirectoryError, STAMP_FORMAT};
use super::database::{Database, class_family, family_names};
use super::errors::{damaged, directory_error, store_error};
use super::inspection;
use super::keys;
use super::open_mark::OpenMark;
use super::reclaim::{Reclaimer, SpaceState};
use super::sync_mark::SyncMarkWriter;
use super::writer::{self, Engine, Writer};
use crate::RocksDbConfig;
use crate::aborted_index::AbortedTransaction;
use crate::disk_space::SpacePressure;
use crate::error::StorageError;
use crate::fs::{io_error, remove_durably};
use crate::io_budget::IoBudget;
use crate::journal::bad_sectors;
use crate::log_class::LogClass;
use crate::log_store::{
    IndexSummary, LocalPartitionId, LogStore, Loss, StagedBatch, StoreGeneration, StoreHealth, StoreIdentity, StoreOp,
    StoreWrite, StoredBatch, StoredPartition, TableDamage, WriteCompletion,
};
use crate::salvage::LogLoss;
use crate::saved_tails::SavedTails;
use crate::time_index::TimeIndexEntry;
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use rookery_raft::history::Stamp;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Why a store cannot be opened. Each message is one line.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The directory is not usable.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// It was never bound to a cluster.
    #[error("{0} does not belong to a cluster yet")]
    NoCluster(PathBuf),
    /// Opening or recovering the database failed.
    #[error("{path}: {reason}")]
    Store {
        /// The database.
        path: PathBuf,
        /// The cause.
        reason: String,
    },
}

/// The state of one store generation.
struct Open {
    engine: Arc<Engine>,
    queue: Arc<CommitQueue>,
    reclaimer: Reclaimer,
    catalog: Mutex<Catalog>,
}

struct Threads {
    commit: JoinHandle<()>,
    mark: SyncMarkWriter,
}

/// The log store of one data directory.
pub struct RocksDbStore {
    path: PathBuf,
    /// Held while the store starts, while a loss is acknowledged, and while the format is raised.
    directory: Arc<Mutex<DataDirectory>>,
    /// The directory is known to have at least this format on disk.
    raised_format: Arc<AtomicU32>,
    identity: StoreIdentity,
    config: RocksDbConfig,
    io_budget: IoBudget,
    generation: AtomicU64,
    next_partition: AtomicU32,
    loss: Mutex<Loss>,
    open_mark: OpenMark,
    /// Column families of which a table is damaged.
    damaged: Mutex<BTreeSet<String>>,
    /// What a salvage (the rebuild of a damaged index) could not restore.
    losses: RwLock<BTreeMap<LocalPartitionId, LogLoss>>,
    may_salvage: AtomicBool,
    is_salvage_requested: AtomicBool,
    space: Mutex<SpaceState>,
    /// The last commit that an earlier open in this process has synced.
    synced_here: AtomicU64,
    open: RwLock<Option<Open>>,
    queue: Mutex<Option<(StoreGeneration, Arc<CommitQueue>)>>,
    threads: Mutex<Option<Threads>>,
    /// Cancelled when a commit thread has panicked.
    broken: CancellationToken,
}

impl RocksDbStore {
    /// Opens the store of a directory that is bound to a cluster. Blocks: replays the journal.
    pub fn open(directory: DataDirectory, config: RocksDbConfig) -> Result<Arc<Self>, OpenError> {
        let store = Self::closed(directory, config)?;
        let refused = |error: StorageError| OpenError::Store { path: store.database(), reason: error.to_string() };
        store.start_or_salvage().map_err(refused)?;
        Ok(store)
    }

    /// The store of a directory that is bound to a cluster, not open yet:
    /// [`reopen`](LogStore::reopen) opens it.
    pub fn closed(directory: DataDirectory, config: RocksDbConfig) -> Result<Arc<Self>, OpenError> {
        Self::closed_on(directory, config, IoBudget::for_disk())
    }

    /// Like [`closed`](Self::closed), with a budget that other stores on the device may share.
    pub fn closed_on(
        directory: DataDirectory,
        config: RocksDbConfig,
        io_budget: IoBudget,
    ) -> Result<Arc<Self>, OpenError> {
        let cluster_id = directory.cluster_id().ok_or_else(|| OpenError::NoCluster(directory.path().to_owned()))?;
        Ok(Arc::new(Self {
            path: directory.path().to_owned(),
            open_mark: OpenMark::of(directory.path()),
            identity: StoreIdentity { directory_id: directory.directory_id(), cluster_id },
            directory: Arc::new(Mutex::new(directory)),
            raised_format: Arc::default(),
            config,
            io_budget,
            generation: AtomicU64::new(0),
            next_partition: AtomicU32::new(0),
            loss: Mutex::new(Loss::Nothing),
            damaged: Mutex::default(),
            losses: RwLock::default(),
            may_salvage: false.into(),
            is_salvage_requested: false.into(),
            space: Mutex::default(),
            synced_here: AtomicU64::new(0),
            open: RwLock::new(None),
            queue: Mutex::new(None),
            threads: Mutex::new(None),
            broken: CancellationToken::new(),
        }))
    }

    /// Fails with [`StorageError::Corrupt`], naming the file, if the store of a directory lacks one
    /// that an open needs. Only reads; every open makes the same check. Blocks.
    pub fn check_complete(directory: &DataDirectory) -> Result<(), StorageError> {
        inspection::tables(&directory.path().join("log"))?.map_or(Ok(()), |tables| writer::check_journal(&tables))
    }

    /// Cancelled if the commit thread panics. Its writes are then never completed, so their waiters
    /// get no other notification.
    pub fn broken(&self) -> CancellationToken {
        self.broken.clone()
    }

    /// Sets how urgently [`reclaim`](LogStore::reclaim) frees space.
    pub fn set_space_pressure(&self, pressure: SpacePressure) {
        self.space.lock().pressure = pressure;
    }

    /// Reports the disk's free bytes. The store tolerates less garbage as they fall.
    pub fn set_available_bytes(&self, bytes: u64) {
        self.space.lock().available = bytes;
    }

    fn space(&self) -> SpaceState {
        *self.space.lock()
    }

    fn database(&self) -> PathBuf {
        self.path.join("log")
    }
    /// The commit queue, if `generation` is still open.
    pub(super) fn commit_queue(&self, generation: StoreGeneration) -> Result<Arc<CommitQueue>, StorageError> {
        let queue = self.queue.lock();
        let current = queue.as_ref().filter(|(current, _)| *current == generation);
        current.map(|(_, queue)| queue.clone()).ok_or(StorageError::Closed)
    }

    /// Makes the commit thread raise the directory's format before it commits any later write.
    fn raise_format_first(&self, queue: &CommitQueue, format: u32) -> Result<(), StorageError> {
        if self.raised_format.load(Ordering::Acquire) >= format {
            return Ok(());
        }
        let directory = self.directory.clone();
        let raised = self.raised_format.clone();
        queue.post(move |_| {
            directory.lock().raise_format(format).map_err(directory_error)?;
            raised.fetch_max(format, Ordering::AcqRel);
            Ok(())
        })
    }

    pub(super) fn with_engine<T>(
        &self,
        work: impl FnOnce(&Engine) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        let open = self.open.read();
        let open = online(&open)?;
        work(&open.engine).inspect_err(|error| {
            if matches!(error, StorageError::Offline(_))
                && let Err(cause) = bad_sectors::check_disk(&self.database())
            {
                // Only a store that is offline already refuses this.
                let _ = open.queue.post(move |_| Err(io_error(cause)));
            }
        })
    }

    #[cfg(test)]
    pub(super) fn with_reclaimer<T>(&self, work: impl FnOnce(&Reclaimer) -> T) -> T {
        work(&online(&self.open.read()).unwrap().reclaimer)
    }

    /// Runs a query, and repeats it if a flipped bit in a table stops it.
    fn read<T>(&self, query: impl Fn(&Database) -> Result<T, StorageError>) -> Result<T, StorageError> {
        crate::yield_cpu();
        self.with_engine(|engine| engine.index.repair.read(|| query(engine.index.current()?)))
    }
}

fn online(open: &Option<Open>) -> Result<&Open, StorageError> {
    let open = open.as_ref().ok_or(StorageError::Closed)?;
    open.queue.failure().map_or(Ok(open), Err)
}

impl LogStore for RocksDbStore {
    fn generation(&self) -> StoreGeneration {
        StoreGeneration(self.generation.load(Ordering::Acquire))
    }

    fn identity(&self) -> StoreIdentity {
        self.identity
    }

    fn saved_tails(&self) -> Option<SavedTails> {
        Some(SavedTails::in_data_directory(&self.path))
    }

    fn loss(&self) -> Loss {
        *self.loss.lock()
    }

    fn acknowledge_loss(&self, generation: StoreGeneration) -> Result<(), StorageError> {
        let _directory = self.directory.lock();
        if self.commit_queue(generation).is_err() {
            return Ok(());
        }
        remove_durably(&self.lost_flag()).map_err(io_error)?;
        self.open_mark.trust().map_err(io_error)?;
        *self.loss.lock() = Loss::Nothing;
        Ok(())
    }

    fn submit(
        &self,
        generation: StoreGeneration,
        write: StoreWrite,
        done: Arc<dyn WriteCompletion>,
        ticket: u64,
    ) -> Result<(), StorageError> {
        let current = self.generation();
        if generation != current {
            return Err(StorageError::StaleGeneration { held: generation, current });
        }
        let queue = self.commit_queue(generation)?;
        if write.is_stamp() {
            self.raise_format_first(&queue, STAMP_FORMAT)?;
        } else if write.ops.iter().any(|op| matches!(op, StoreOp::RaiseFormat)) {
            self.raise_format_first(&queue, COMPACTION_FORMAT)?;
        }
        queue.push(write, done, ticket)
    }

    fn stage_batches(&self, generation: StoreGeneration, batches: &[Bytes]) -> Result<Vec<StagedBatch>, StorageError> {
        let open = self.open.read();
        self.commit_queue(generation)?;
        online(&open)?.reclaimer.stage(batches, self.space().pressure)
    }

    fn has_extents(&self) -> bool {
        self.with_engine(|engine| Ok(engine.has_extents())) == Ok(true)
    }

    fn allocate_partition(&self) -> LocalPartitionId {
        LocalPartitionId(self.next_partition.fetch_add(1, Ordering::AcqRel))
    }

    fn partitions(&self) -> Result<Vec<StoredPartition>, StorageError> {
        self.with_engine(|engine| {
            let db = engine.index.current()?;
            reads::partitions(db, &engine.index.repair, |what| self.note_damaged_table(db, keys::DEFAULT, what))
        })
    }

    fn stamp(&self) -> Result<Option<Stamp>, StorageError> {
        let value = self.read(|db| db.get(keys::STAMP).map_err(store_error))?;
        value.map(|value| keys::decode_stamp(&value).ok_or_else(|| damaged("the metadata stamp"))).transpose()
    }

    fn index_summary(&self) -> Option<IndexSummary> {
        self.read(|db| Ok(super::summary::summarize(db))).ok().flatten()
    }

    fn read_batches(
        &self,
        partition: LocalPartitionId,
        class: LogClass,
        last_offsets: Range<i64>,
        max_bytes: usize,
    ) -> Result<Vec<StoredBatch>, StorageError> {
        crate::yield_cpu();
        self.with_engine(|engine| {
            let db = engine.index.current()?;
            self.read_up_to_loss(partition, last_offsets, |last_offsets| {
                let found = reads::batches(engine, &class_family(db, class), partition, last_offsets, max_bytes);
                self.check_read(db, class.column_family(), found)
            })
        })
    }

    fn last_offset_in(
        &self,
        partition: LocalPartitionId,
        class: LogClass,
        last_offsets: Range<i64>,
    ) -> Result<Option<i64>, StorageError> {
        let has_extents = self.has_extents();
        self.read_family(class.column_family(), |db| {
            let mut at = reads::iterator(db, &class_family(db, class), partition, last_offsets.end);
            if !last_offsets.is_empty() {
                at.seek_to_last();
            }
            let last = at.key().and_then(|key| keys::offset_of(partition, key));
            at.status().map_err(store_error)?;
            let bound = (has_extents && last_offsets.end < i64::MAX).then_some(last_offsets.end);
            let across = reads::extents_across(db, keys::LogKey { class, partition }, bound.into_iter())?;
            let inside = across.iter().flatten().map(|batch| batch.last_offset);
            Ok(inside.chain(last).filter(|offset| last_offsets.contains(offset)).max())
        })
    }

    fn time_entries(
        &self,
        partition: LocalPartitionId,
        last_offsets: Range<i64>,
        max_entries: usize,
    ) -> Result<Vec<TimeIndexEntry>, StorageError> {
        self.read_family(keys::TIME, |db| reads::time_entries(db, partition, last_offsets.clone(), max_entries))
    }

    fn last_time_entry_before(
        &self,
        partition: LocalPartitionId,
        offset: i64,
    ) -> Result<Option<TimeIndexEntry>, StorageError> {
        self.read_family(keys::TIME, |db| reads::last_time_entry_before(db, partition, offset))
    }

    fn aborted_transactions(
        &self,
        partition: LocalPartitionId,
        marker_offsets: Range<i64>,
        max_entries: usize,
    ) -> Result<Vec<AbortedTransaction>, StorageError> {
        self.read_family(keys::DEFAULT, |db| {
            reads::aborted_transactions(db, partition, marker_offsets.clone(), max_entries)
        })
    }

    fn damaged_tables(&self) -> usize {
        self.damaged.lock().len()
    }

    fn table_damage(&self) -> Option<TableDamage> {
        let families: Vec<String> = self.damaged.lock().iter().cloned().collect();
        let open = self.open.try_read();
        let pinned_bytes = open.and_then(|open| open.as_ref().map(|open| open.reclaimer.pinned_bytes())).unwrap_or(0);
        (!families.is_empty()).then_some(TableDamage { families, pinned_bytes })
    }

    fn reduce_salvage_loss(&self, partition: LocalPartitionId, rest: LogLoss) {
        self.reduce_loss(partition, rest);
    }

    fn salvage_loss(&self, partition: LocalPartitionId) -> Option<LogLoss> {
        self.losses.read().get(&partition).cloned()
    }

    fn request_salvage(&self) -> Result<(), StorageError> {
        super::salvage::check_automatic(&self.path)?;
        self.is_salvage_requested.store(true, Ordering::Release);
        let failure = StorageError::Offline("the damaged index is being rebuilt".into());
        self.commit_queue(self.generation())?.post(move |_| Err(failure))
    }

    fn note_damaged_batch(&self) {
        let checkpoint = |writer: &mut Writer| {
            writer.checkpoint_soon();
            Ok(())
        };
        // A store that is closed or has failed makes a checkpoint when it opens again.
        let _ = self.commit_queue(self.generation()).and_then(|queue| queue.post(checkpoint));
    }

    fn health(&self) -> StoreHealth {
        let queue = self.queue.lock();
        let failure = queue.as_ref().map_or(Some(StorageError::Closed), |(_, queue)| queue.failure());
        failure.map_or(StoreHealth::Online, StoreHealth::Offline)
    }

    fn check_mounted(&self) -> Result<(), StorageError> {
        let queue = self.commit_queue(self.generation());
        if !DataDirectory::is_missing(&self.path, self.identity.directory_id) {
            return Ok(());
        }
        let error = StorageError::Offline("directory.json is missing or has another id; mount the disk".into());
        let failure = error.clone();
        // Only a store that is offline already refuses this.
        let _ = queue.and_then(|queue| queue.post(move |_| Err(failure)));
        Err(error)
    }

    fn oldest_unfinished_commit_age(&self) -> Option<Duration> {
        self.queue.lock().as_ref().and_then(|(_, queue)| queue.oldest_unfinished_age())
    }

    fn io_budget(&self) -> IoBudget {
        self.io_budget.clone()
    }

    fn unflushed_bytes(&self) -> u64 {
        let open = self.open.read();
        let Some(open) = open.as_ref() else { return 0 };
        family_names().map(|family| open.engine.index.property(family, "rocksdb.cur-size-all-mem-tables")).sum()
    }

    fn reclaim(&self) -> Result<(), StorageError> {
        let committed = self.space().deleted;
        // Wait for queued deletions, so that this pass frees their space. Do not hold `open`
        // meanwhile, because `stop` takes it.
        self.commit_queue(self.generation())?.settle()?;
        let open = self.open.read();
        let open = online(&open)?;
        let (damaged, space) = ((self, &**open.engine.index.current()?), self.space());
        let passed = crate::in_background(space.pressure.is_short, || open.reclaimer.pass(&damaged, space, committed));
        let mut catalog = open.catalog.lock();
        catalog.is_outdated = true;
        catalog.refresh(open.engine.index.current()?);
        passed
    }

    fn reclaim_failure(&self) -> Option<String> {
        online(&self.open.read()).ok()?.reclaimer.failure()
    }

    fn sorting_problem(&self) -> Option<String> {
        let open = self.open.try_read()?;
        online(&open).ok()?.reclaimer.sorting_problem()
    }

    fn merge_tables(&self) -> Result<(), StorageError> {
        let open = self.open.read();
        let open = online(&open)?;
        let (damaged, pressure) = ((self, &**open.engine.index.current()?), self.space().pressure);
        open.catalog.lock().refresh(damaged.1);
        crate::in_background(pressure.is_short, || open.reclaimer.merge_tables(&damaged, pressure))
    }

    fn note_deleted(&self, bytes: u64) {
        self.space.lock().deleted += bytes;
    }

    fn expect_deletions(&self) {
        if let Ok(open) = online(&self.open.read()) {
            open.reclaimer.expect_deletions();
        }
    }

    fn wants_to_reclaim(&self) -> bool {
        // Do not wait for an open or a close, which may be blocked on the disk.
        self.open.try_read().is_some_and(|open| {
            online(&open).is_ok_and(|open| {
                open.reclaimer.release_idle_memory();
                open.reclaimer.is_sorting_due()
                    || open.reclaimer.is_due(self.space())
                    || open.reclaimer.is_job_due(self.damaged_tables() > 0)
            })
        })
    }

    fn close(&self) -> Result<(), StorageError> {
        self.stop()
    }

    fn reopen(&self) -> Result<StoreGeneration, StorageError> {
        if let Err(error) = self.stop() {
            tracing::warn!(%error, "the store had failed before it was reopened");
        }
        self.start_or_salvage()?;
        Ok(self.generation())
    }
}
