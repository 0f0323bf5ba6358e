//! [`RocksDbStore`]: the [`LogStore`] of a data directory.
//!
//! | state | becomes | when |
//! |---|---|---|
//! | open | failed | a commit fails (see `commit`) |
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

use super::super::aborted_index::AbortedTransaction;
use super::super::batch_header::checked;
use super::super::disk_space::SpacePressure;
use super::super::error::StorageError;
use super::super::log_class::LogClass;
use super::super::log_store::{
    ExtendedOp, ExtendedWrite, IndexSummary, LocalPartitionId, LogStore, Loss, StagedBatch, StoreGeneration,
    StoreHealth, StoreIdentity, StoreWrite, StoredBatch, StoredPartition, TableDamage, WriteCompletion,
};
use super::super::partition_meta::PartitionMeta;
use super::super::time_index::TimeIndexEntry;
use super::commit::{CommitQueue, CommitThread};
use super::data_directory::{COMPACTION_FORMAT, DataDirectory, DirectoryError, JOURNAL_FORMAT, Part, STAMP_FORMAT};
use super::database::{Database, class_family, family_names, time_index};
use super::errors::{damaged, directory_error, store_error};
use super::ffi::flush_pace::FlushPace;
use super::index::Index;
use super::keys::{self, META_PREFIX, NEXT_PARTITION, offset_key};
use super::open_mark::OpenMark;
use super::reclaim::{DamagedTables, Reclaimer};
use super::sync_mark::SyncMarkWriter;
use super::witness::{Evidence, Witnessed};
use super::writer::{self, Engine, Writer};
use super::{inspection, options, properties};
use crate::RocksDbConfig;
use crate::fs::{io_error, remove_durably, write_durably};
use crate::journal::{Location, Segments};
use crate::saved_tails::SavedTails;
use ::rocksdb::{
    AsColumnFamilyRef, ColumnFamilyDescriptor, DBRawIteratorWithThreadMode, Direction, IteratorMode, ReadOptions,
};
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use rookery_raft::history::Stamp;
use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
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
    generation: AtomicU64,
    next_partition: AtomicU32,
    loss: Mutex<Loss>,
    open_mark: OpenMark,
    /// Column families of which a table is damaged.
    damaged: Mutex<BTreeSet<String>>,
    space_pressure: Mutex<SpacePressure>,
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
        store.start().map_err(refused)?;
        Ok(store)
    }

    /// The store of a directory that is bound to a cluster, not open yet:
    /// [`reopen`](LogStore::reopen) opens it.
    pub fn closed(directory: DataDirectory, config: RocksDbConfig) -> Result<Arc<Self>, OpenError> {
        let cluster_id = directory.cluster_id().ok_or_else(|| OpenError::NoCluster(directory.path().to_owned()))?;
        Ok(Arc::new(Self {
            path: directory.path().to_owned(),
            open_mark: OpenMark::of(directory.path()),
            identity: StoreIdentity { directory_id: directory.directory_id(), cluster_id },
            directory: Arc::new(Mutex::new(directory)),
            raised_format: Arc::default(),
            config,
            generation: AtomicU64::new(0),
            next_partition: AtomicU32::new(0),
            loss: Mutex::new(Loss::Nothing),
            damaged: Mutex::default(),
            space_pressure: Mutex::default(),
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
        *self.space_pressure.lock() = pressure;
    }

    fn space_pressure(&self) -> SpacePressure {
        *self.space_pressure.lock()
    }

    fn database(&self) -> PathBuf {
        self.path.join("log")
    }
    fn lost_flag(&self) -> PathBuf {
        self.path.join("log.lost")
    }

    fn damaged_file(&self) -> PathBuf {
        self.path.join("log.damaged")
    }

    /// Disables RocksDB's compaction of a column family with a damaged table, also across restarts.
    /// A compaction that read the table would take the whole store offline.
    fn note_damaged_table(&self, db: &Database, family: &str, what: &str) {
        // Only damage in a table makes a compaction fail.
        if !what.contains(".sst") || !self.damaged.lock().insert(family.to_owned()) {
            return;
        }
        tracing::error!(family, %what, "a RocksDB table is damaged; compaction of its column family is disabled");
        if let Some(handle) = db.cf_handle(family)
            && let Err(error) = db.set_options_cf(&handle, &[("disable_auto_compactions", "true")])
        {
            tracing::warn!(family, %error, "failed to disable compaction");
        }
        self.write_down_damage();
    }

    /// Converts the status of a read of `family`, and records a damaged table.
    fn checked_index(
        &self,
        db: &Database,
        family: &str,
        status: Result<(), rocksdb::Error>,
    ) -> Result<(), StorageError> {
        status.map_err(store_error).inspect_err(|error| {
            if let StorageError::Corrupt(what) = error {
                self.note_damaged_table(db, family, what);
            }
        })
    }

    /// Persists the damaged column families. If that fails, a compaction finds the damage again.
    fn write_down_damage(&self) {
        let names: Vec<String> = self.damaged.lock().iter().cloned().collect();
        if let Err(error) = write_durably(&self.damaged_file(), names.join("\n").as_bytes()) {
            tracing::warn!(%error, "failed to persist the list of damaged tables");
        }
    }

    /// Clears the list after the database, with its damaged tables, was removed.
    fn forget_damage(&self) -> Result<(), StorageError> {
        self.damaged.lock().clear();
        match std::fs::remove_file(self.damaged_file()) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(io_error(error)),
            _ => Ok(()),
        }
    }

    /// Records the column family whose damaged table failed a compaction, and so the store. Records
    /// all of them if the error names no known table.
    fn note_damage_met_by_compaction(&self, index: &Index, what: &str) {
        let files = index.live_files().unwrap_or_default();
        let of_text = files.iter().find(|file| what.contains(file.name.as_str()));
        match of_text {
            Some(file) => drop(self.damaged.lock().insert(file.column_family_name.clone())),
            None => self.damaged.lock().extend(family_names().map(str::to_owned)),
        }
        tracing::error!(%what, families = ?*self.damaged.lock(), "a RocksDB table is damaged; compaction of its column family is disabled");
        self.write_down_damage();
    }

    fn flag_loss(&self) -> Result<(), StorageError> {
        write_durably(&self.lost_flag(), b"synced data was missing at an open\n").map_err(io_error)
    }

    /// Opens the database, replays the journal, checks for lost data, and starts the threads.
    fn start(&self) -> Result<(), StorageError> {
        let mut directory = self.directory.lock();
        let path = self.database();
        let mark = self.path.join("sync.mark");
        let evidence = Evidence::gather(&mark, &path, self.synced_here.load(Ordering::Acquire), writer::check_journal)?;
        if directory.has_had(Part::PartitionLogs) && evidence.is_new() {
            // Record the loss first: once a new database exists, nothing looks missing.
            self.flag_loss()?;
            self.forget_damage()?;
        }
        let known = std::fs::read_to_string(self.damaged_file());
        self.damaged.lock().extend(known.iter().flat_map(|text| text.lines()).map(str::to_owned));
        let damaged_families = self.damaged.lock().clone();
        let pace = Arc::new(FlushPace::new(self.config.write_buffer_bytes));
        let segments = Arc::new(Segments::new(&path).map_err(io_error)?);
        let mut synced = evidence.synced();
        let mut witnessed = evidence.open(|| {
            let db = open_database(&path, &pace, &damaged_families)?;
            synced = writer::recover(&db, &segments, synced)?;
            Ok(db)
        })?;
        witnessed.hear(synced)?;
        if witnessed.lost {
            // Record the loss first, because the next steps destroy the evidence.
            self.flag_loss()?;
        }
        // Both must be durable before the first commit.
        directory.keep_part(Part::PartitionLogs).map_err(directory_error)?;
        directory.raise_format(JOURNAL_FORMAT).map_err(directory_error)?;
        let last_commit = witnessed.last_commit();
        let Witnessed { db, mark, .. } = witnessed;
        let in_doubt = self.open_mark.begin(self.generation().0 > 0).map_err(io_error)?;
        let loss = match self.lost_flag().exists() {
            true => Loss::Synced,
            false if in_doubt => Loss::Unsynced,
            false => Loss::Nothing,
        };
        let next_partition = match db.get(NEXT_PARTITION).map_err(store_error)? {
            Some(value) => u32::from_be_bytes(value.as_slice().try_into().map_err(|_| damaged("next partition id"))?),
            None => 0,
        };
        self.next_partition.store(next_partition, Ordering::Release);

        let db = Arc::new(db);
        let queue = Arc::new(CommitQueue::new(self.config.queued_bytes_max));
        let told = pace.clone();
        let teller = properties::teller("log", Arc::downgrade(&db), move |pending| told.compactions_pending(pending));
        let mark = SyncMarkWriter::start(mark, self.config.mark_interval, teller).map_err(io_error)?;
        let failing = Arc::downgrade(&queue);
        let index = Arc::new(Index::new(db, move |error| {
            // A queue that refuses this has failed already, or meets the error when it closes.
            let _ = failing.upgrade().map(|queue| queue.post(|_| Err(error)));
        }));
        let engine = Arc::new(Engine { index, segments, pace, changes_written: AtomicU64::new(0) });
        let writer = match Writer::begin(engine.clone(), mark.handle(), last_commit, next_partition) {
            Ok(writer) => writer,
            Err(error) => {
                mark.close();
                return Err(error);
            }
        };
        let thread = CommitThread { writer, queue: queue.clone(), open_mark: self.open_mark.clone() };
        let broken = self.broken.clone();
        let commit = std::thread::Builder::new().name("log-commit".into()).spawn(move || {
            // Unwind safety: the thread's state is not used after a panic.
            if let Err(panic) = catch_unwind(AssertUnwindSafe(|| thread.run())) {
                broken.cancel();
                resume_unwind(panic);
            }
        });
        let commit = commit.map_err(io_error)?;
        *self.threads.lock() = Some(Threads { commit, mark });
        *self.loss.lock() = loss;
        let generation = StoreGeneration(self.generation.fetch_add(1, Ordering::AcqRel) + 1);
        *self.open.write() =
            Some(Open { reclaimer: Reclaimer::new(engine.clone(), queue.clone()), engine, queue: queue.clone() });
        *self.queue.lock() = Some((generation, queue));
        Ok(())
    }

    /// Stops the threads and closes the database. Idempotent.
    fn stop(&self) -> Result<(), StorageError> {
        if let Some((_, queue)) = self.queue.lock().take() {
            queue.close();
        }
        let mut has_ended = false;
        if let Some(threads) = self.threads.lock().take() {
            // If a completed write held the store's last handle, this runs on the commit thread.
            // That thread cannot join itself, and exits once its queue is empty.
            has_ended = threads.commit.thread().id() != std::thread::current().id();
            if has_ended {
                // A panic has already been reported, and has failed the queue.
                let _ = threads.commit.join();
            }
            self.synced_here.fetch_max(threads.mark.synced(), Ordering::AcqRel);
            threads.mark.close();
        }
        // Commits have stopped. Let any flush or compaction that holds `open` end quickly.
        if let Some(open) = self.open.read().as_ref() {
            open.engine.pace.hurry();
            open.engine.index.abandon_compactions();
        }
        let Some(open) = self.open.write().take() else { return Ok(()) };
        match open.queue.failure() {
            Some(error) if error != StorageError::Closed => {
                if let StorageError::Corrupt(what) = &error {
                    self.note_damage_met_by_compaction(&open.engine.index, what);
                }
                Err(error)
            }
            // Keep `log.open` if the last sync is pending, or an earlier loss is unacknowledged.
            _ if !has_ended || *self.loss.lock() == Loss::Unsynced => Ok(()),
            _ => self.open_mark.end().map_err(io_error),
        }
    }

    /// The commit queue, if `generation` is still open.
    pub(super) fn commit_queue(&self, generation: StoreGeneration) -> Result<Arc<CommitQueue>, StorageError> {
        let queue = self.queue.lock();
        let current = queue.as_ref().filter(|(current, _)| *current == generation);
        current.map(|(_, queue)| queue.clone()).ok_or(StorageError::Closed)
    }

    /// Has the commit thread raise the directory's format before it commits any later write.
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
        work(&online(&self.open.read())?.engine)
    }

    fn read<T>(&self, read: impl FnOnce(&Database) -> Result<T, StorageError>) -> Result<T, StorageError> {
        self.with_engine(|engine| read(engine.index.current()?))
    }
}

impl DamagedTables for (&RocksDbStore, &Database) {
    fn contains(&self, family: &str) -> bool {
        self.0.damaged.lock().contains(family)
    }

    fn note(&self, family: &str, what: &str) {
        self.0.note_damaged_table(self.1, family, what);
    }
}

fn online(open: &Option<Open>) -> Result<&Open, StorageError> {
    let open = open.as_ref().ok_or(StorageError::Closed)?;
    open.queue.failure().map_or(Ok(open), Err)
}

impl Drop for RocksDbStore {
    fn drop(&mut self) {
        // A caller that needs the result calls `close`.
        let _ = self.stop();
    }
}

fn open_database(
    path: &std::path::Path,
    pace: &FlushPace,
    damaged_families: &BTreeSet<String>,
) -> Result<Database, StorageError> {
    let database_options = options::index(path, pace);
    let cache = options::block_cache();
    let families = family_names().map(|name| {
        let mut options = options::index_family(&cache);
        options.set_disable_auto_compactions(damaged_families.contains(name));
        ColumnFamilyDescriptor::new(name, options)
    });
    Database::open_cf_descriptors(&database_options, path, families).map_err(store_error)
}

/// Whether RocksDB verifies block checksums.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Blocks {
    Checked,
    /// The caller must validate each batch against its CRC and its key.
    Unchecked,
}

/// An iterator over keys of one partition below `end`, which leaves the block cache alone.
fn iterator<'a>(
    db: &'a Database,
    family: &impl AsColumnFamilyRef,
    partition: LocalPartitionId,
    end: i64,
    blocks: Blocks,
) -> DBRawIteratorWithThreadMode<'a, Database> {
    let mut read = ReadOptions::default();
    read.set_iterate_lower_bound(offset_key(partition, 0));
    read.set_iterate_upper_bound(offset_key(partition, end));
    read.fill_cache(false);
    read.set_verify_checksums(blocks == Blocks::Checked);
    db.raw_iterator_cf_opt(family, read)
}

fn batches(
    engine: &Engine,
    family: &impl AsColumnFamilyRef,
    partition: LocalPartitionId,
    last_offsets: Range<i64>,
    max_bytes: usize,
    blocks: Blocks,
) -> Result<Vec<StoredBatch>, StorageError> {
    let reader = engine.segments.reader();
    let (mut found, mut size) = (Vec::new(), 0);
    // For batches stored in segments: their indexes in `found`, and their locations.
    let (mut places, mut locations) = (Vec::new(), Vec::new());
    let mut at = iterator(engine.index.current()?, family, partition, last_offsets.end, blocks);
    at.seek(offset_key(partition, last_offsets.start));
    while let Some((key, value)) = at.item() {
        let location = Location::decode(value);
        size += location.map_or(value.len(), |location| location.length as usize);
        if size > max_bytes && !found.is_empty() {
            break;
        }
        let Some(last_offset) = keys::offset_of(partition, key) else {
            match blocks {
                Blocks::Unchecked if !found.is_empty() => break,
                _ => return Err(damaged("a batch's key")),
            }
        };
        places.extend(location.map(|_| found.len()));
        locations.extend(location);
        let batch = if location.is_some() { Bytes::new() } else { Bytes::copy_from_slice(value) };
        found.push(StoredBatch { last_offset, batch });
        if size >= max_bytes {
            break;
        }
        at.next();
    }
    match at.status().map_err(store_error) {
        Err(StorageError::Corrupt(_)) if blocks == Blocks::Unchecked && !found.is_empty() => {}
        ended => ended?,
    }
    for (place, batch) in places.into_iter().zip(reader.read(&locations).map_err(io_error)?) {
        found[place].batch = batch;
    }
    Ok(found)
}

/// Validates the keys of batches that were read from `start` on without block checksums. The log
/// detects a damaged value by its CRC, but a damaged key could make a consumer silently skip a
/// batch. So this returns only the batches before the first gap in the offsets.
fn check_alone(mut found: Vec<StoredBatch>, start: i64, what: &Arc<str>) -> Result<Vec<StoredBatch>, StorageError> {
    let mut next = start;
    let hole = found.iter().position(|StoredBatch { last_offset, batch }| {
        // Computed from the key, because the CRC does not cover the base offset.
        let begins = checked(batch).map(|header| last_offset - i64::from(header.last_offset_delta));
        let leaves_a_hole = *last_offset < next || begins.is_ok_and(|begins| begins > next);
        next = last_offset + 1;
        leaves_a_hole
    });
    found.truncate(hole.unwrap_or(found.len()));
    if found.is_empty() { Err(StorageError::Corrupt(what.clone())) } else { Ok(found) }
}

/// Compaction has changed no batch of the partition from this offset on.
fn cleaned_end(db: &Database, partition: LocalPartitionId) -> Result<i64, StorageError> {
    let meta = db.get_pinned(keys::meta_key(partition)).map_err(store_error)?;
    Ok(meta.and_then(|meta| PartitionMeta::decode(&meta)).map_or(0, |meta| meta.cleaner.committed_end))
}

fn decode_time_entry(partition: LocalPartitionId, key: &[u8], value: &[u8]) -> Result<TimeIndexEntry, StorageError> {
    let offset = keys::offset_of(partition, key).ok_or_else(|| damaged("a key of the time index"))?;
    TimeIndexEntry::decode(offset, value).ok_or_else(|| damaged("an entry of the time index"))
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
        self.submit_extended(generation, write.into(), done, ticket)
    }

    fn submit_extended(
        &self,
        generation: StoreGeneration,
        write: ExtendedWrite,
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
        } else if write.ops.contains(&ExtendedOp::RaiseFormat) {
            self.raise_format_first(&queue, COMPACTION_FORMAT)?;
        }
        queue.push(write, done, ticket)
    }

    fn stage_batches(&self, generation: StoreGeneration, batches: &[Bytes]) -> Result<Vec<StagedBatch>, StorageError> {
        let open = self.open.read();
        self.commit_queue(generation)?;
        online(&open)?.reclaimer.stage(batches, self.space_pressure())
    }

    fn allocate_partition(&self) -> LocalPartitionId {
        LocalPartitionId(self.next_partition.fetch_add(1, Ordering::AcqRel))
    }

    fn partitions(&self) -> Result<Vec<StoredPartition>, StorageError> {
        self.read(|db| {
            let mut found = Vec::new();
            for item in db.iterator(IteratorMode::From(&[META_PREFIX], Direction::Forward)) {
                let (key, value) = item.map_err(store_error)?;
                if key.first() != Some(&META_PREFIX) {
                    break;
                }
                let id = keys::partition_of_meta(&key).ok_or_else(|| damaged("a partition's key"))?;
                found.push(StoredPartition { id, meta: Bytes::from(value), producer_snapshots: Vec::new() });
            }
            let mut at = db.raw_iterator();
            at.seek(keys::snapshot_key(LocalPartitionId(0), 0));
            for stored in &mut found {
                let first = keys::snapshot_key(stored.id, 0);
                if at.key().is_some_and(|key| key < &first[..]) {
                    at.seek(first);
                }
                while let Some((key, value)) = at.item()
                    && let Some(offset) = keys::offset_of_snapshot(stored.id, key)
                {
                    stored.producer_snapshots.push((offset, Bytes::copy_from_slice(value)));
                    at.next();
                }
                at.status().map_err(store_error)?;
            }
            Ok(found)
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
        self.with_engine(|engine| {
            let db = engine.index.current()?;
            let family = class_family(db, class);
            let read = |blocks| batches(engine, &family, partition, last_offsets.clone(), max_bytes, blocks);
            match read(Blocks::Checked) {
                Err(StorageError::Corrupt(what)) => {
                    self.note_damaged_table(db, class.column_family(), &what);
                    // In the cleaned range, a damaged key could expose a replaced batch.
                    if last_offsets.start < cleaned_end(db, partition)? {
                        return Err(StorageError::Corrupt(what));
                    }
                    check_alone(read(Blocks::Unchecked)?, last_offsets.start, &what)
                }
                read => read,
            }
        })
    }

    fn last_offset_in(
        &self,
        partition: LocalPartitionId,
        class: LogClass,
        last_offsets: Range<i64>,
    ) -> Result<Option<i64>, StorageError> {
        self.read(|db| {
            let family = class_family(db, class);
            let read = |blocks| -> Result<Option<i64>, StorageError> {
                let mut at = iterator(db, &family, partition, last_offsets.end, blocks);
                at.seek_to_last();
                let last = at.key().and_then(|key| keys::offset_of(partition, key));
                at.status().map_err(store_error)?;
                Ok(last.filter(|offset| *offset >= last_offsets.start))
            };
            match read(Blocks::Checked) {
                Err(StorageError::Corrupt(what)) => {
                    self.note_damaged_table(db, class.column_family(), &what);
                    // A repair needs this lookup to replace a damaged batch in that block. If a key
                    // is damaged, reading the batches detects it.
                    read(Blocks::Unchecked)
                }
                read => read,
            }
        })
    }

    fn time_entries(
        &self,
        partition: LocalPartitionId,
        last_offsets: Range<i64>,
        max_entries: usize,
    ) -> Result<Vec<TimeIndexEntry>, StorageError> {
        self.read(|db| {
            let mut found = Vec::new();
            if last_offsets.is_empty() {
                return Ok(found);
            }
            let mut at = iterator(db, &time_index(db), partition, last_offsets.end, Blocks::Checked);
            at.seek(offset_key(partition, last_offsets.start));
            while found.len() < max_entries
                && let Some((key, value)) = at.item()
            {
                found.push(decode_time_entry(partition, key, value)?);
                at.next();
            }
            self.checked_index(db, keys::TIME, at.status())?;
            Ok(found)
        })
    }

    fn last_time_entry_before(
        &self,
        partition: LocalPartitionId,
        offset: i64,
    ) -> Result<Option<TimeIndexEntry>, StorageError> {
        self.read(|db| {
            let mut at = iterator(db, &time_index(db), partition, offset, Blocks::Checked);
            at.seek_to_last();
            let entry = at.item().map(|(key, value)| decode_time_entry(partition, key, value)).transpose()?;
            self.checked_index(db, keys::TIME, at.status())?;
            Ok(entry)
        })
    }

    fn aborted_transactions(
        &self,
        partition: LocalPartitionId,
        marker_offsets: Range<i64>,
        max_entries: usize,
    ) -> Result<Vec<AbortedTransaction>, StorageError> {
        self.read(|db| {
            let mut found = Vec::new();
            if marker_offsets.is_empty() {
                return Ok(found);
            }
            // Entries have no CRC of their own, so there is no second try without block checksums.
            let mut options = ReadOptions::default();
            options.set_iterate_upper_bound(keys::aborted_key(partition, marker_offsets.end));
            let mut at = db.raw_iterator_opt(options);
            at.seek(keys::aborted_key(partition, marker_offsets.start));
            while found.len() < max_entries
                && let Some((key, value)) = at.item()
            {
                let entry = keys::offset_of_aborted(partition, key)
                    .and_then(|marker| AbortedTransaction::decode(marker, value));
                found.push(entry.ok_or_else(|| damaged("an entry of the aborted-transaction index"))?);
                at.next();
            }
            self.checked_index(db, keys::DEFAULT, at.status())?;
            Ok(found)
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

    fn oldest_unfinished_commit_age(&self) -> Option<Duration> {
        self.queue.lock().as_ref().and_then(|(_, queue)| queue.oldest_unfinished_age())
    }

    fn unflushed_bytes(&self) -> u64 {
        let open = self.open.read();
        let Some(open) = open.as_ref() else { return 0 };
        family_names().map(|family| open.engine.index.property(family, "rocksdb.cur-size-all-mem-tables")).sum()
    }

    fn reclaim(&self) -> Result<(), StorageError> {
        // Wait for queued deletions, so that this pass frees their space. Do not hold `open`
        // meanwhile, because `stop` takes it.
        self.commit_queue(self.generation())?.settle()?;
        let open = self.open.read();
        let open = online(&open)?;
        open.reclaimer.pass(&(self, &**open.engine.index.current()?), self.space_pressure())
    }

    fn reclaim_failure(&self) -> Option<String> {
        online(&self.open.read()).ok()?.reclaimer.failure()
    }

    fn merge_tables(&self) -> Result<(), StorageError> {
        let open = self.open.read();
        let open = online(&open)?;
        open.reclaimer.merge_tables(&(self, &**open.engine.index.current()?), self.space_pressure())
    }

    fn expect_deletions(&self) {
        if let Ok(open) = online(&self.open.read()) {
            open.reclaimer.expect_deletions();
        }
    }

    fn wants_to_reclaim(&self) -> bool {
        // Do not wait for an open or a close, which may be blocked on the disk.
        self.open
            .try_read()
            .is_some_and(|open| online(&open).is_ok_and(|open| open.reclaimer.is_due(self.space_pressure())))
    }

    fn close(&self) -> Result<(), StorageError> {
        self.stop()
    }

    fn reopen(&self) -> Result<StoreGeneration, StorageError> {
        if let Err(error) = self.stop() {
            tracing::warn!(%error, "the store had failed before it was reopened");
        }
        self.start()?;
        Ok(self.generation())
    }
}
