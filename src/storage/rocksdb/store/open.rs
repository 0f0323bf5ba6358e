//! Opens and closes the store: recovery, the check for lost data, and the threads.

use super::{Open, RocksDbStore, Threads};
use crate::error::StorageError;
use crate::fs::io_error;
use crate::journal::{Segments, bad_sectors};
use crate::log_store::{LogStore, Loss, StoreGeneration};
use crate::restore_marker::SALVAGED;
use crate::rocksdb::catalog::Catalog;
use crate::rocksdb::commit::{CommitQueue, CommitThread};
use crate::rocksdb::data_directory::Part;
use crate::rocksdb::database::{Database, family_names};
use crate::rocksdb::errors::{damaged, directory_error, store_error};
use crate::rocksdb::ffi::flush_pace::FlushPace;
use crate::rocksdb::ffi::tables::CompactionHook;
use crate::rocksdb::index::Index;
use crate::rocksdb::keys::{CONVERSION, NEXT_PARTITION, SALVAGED_FAMILY};
use crate::rocksdb::reclaim::Reclaimer;
use crate::rocksdb::sync_mark::SyncMarkWriter;
use crate::rocksdb::witness::{CheckedDatabase, Evidence};
use crate::rocksdb::writer::{self, Engine, Writer};
use crate::rocksdb::{options, properties, salvage};
use ::rocksdb::ColumnFamilyDescriptor;
use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

impl RocksDbStore {
    /// Opens the database, replays the journal, checks for lost data, and starts the threads.
    pub(super) fn start(&self) -> Result<(), StorageError> {
        let mut directory = self.directory.lock();
        let path = self.database();
        // Registers the metric.
        bad_sectors::count(0);
        bad_sectors::check_count(&path).map_err(io_error)?;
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
        let compaction_hook = Arc::<CompactionHook>::default();
        let mut synced = evidence.synced();
        let mut checked = evidence.open(|| {
            let db = open_database(&path, &pace, &compaction_hook, &damaged_families)?;
            synced = writer::recover(&db, &segments, synced)?;
            Ok(db)
        })?;
        checked.add_journal_witness(synced)?;
        // A replay ends at a lost commit, and the next checkpoint would discard the later ones.
        if synced > checked.recovered
            && self.may_salvage.load(Ordering::Acquire)
            && salvage::can_save_later_commits(&self.path, &checked.db, checked.recovered)?
        {
            return Err(damaged("a synced commit in the journal"));
        }
        if checked.lost {
            // Record the loss first, because the next steps destroy the evidence.
            self.flag_loss()?;
        }
        // This must be durable before the first commit.
        directory.keep_part(Part::PartitionLogs).map_err(directory_error)?;
        let last_commit = checked.last_commit();
        let CheckedDatabase { db, mark, .. } = checked;
        let in_doubt = self.open_mark.begin(self.generation().0 > 0).map_err(io_error)?;
        let loss = match self.lost_flag().exists() {
            true => Loss::Synced,
            false if self.path.join(SALVAGED).exists() => Loss::Salvaged,
            false if in_doubt => Loss::Unsynced,
            false => Loss::Nothing,
        };
        let next_partition = match db.get(NEXT_PARTITION).map_err(store_error)? {
            Some(value) => u32::from_be_bytes(value.as_slice().try_into().map_err(|_| damaged("next partition id"))?),
            None => 0,
        };
        self.next_partition.store(next_partition, Ordering::Release);

        let has_extents = db.get(CONVERSION).map_err(store_error)?.is_some();
        self.load_losses(&db)?;

        let db = Arc::new(db);
        let queue = Arc::new(CommitQueue::new(self.config.queued_bytes_max));
        let reported_pace = pace.clone();
        let reporter =
            properties::reporter("log", Arc::downgrade(&db), move |pending| reported_pace.compactions_pending(pending));
        let mark = SyncMarkWriter::start(mark, self.config.mark_interval, reporter).map_err(io_error)?;
        let failing = Arc::downgrade(&queue);
        let index = Arc::new(Index::new(db, move |error| {
            // A queue that refuses this has failed already, or meets the error when it closes.
            let _ = failing.upgrade().map(|queue| queue.post(|_| Err(error)));
        }));
        let engine = Arc::new(Engine {
            index,
            segments,
            pace,
            budget: self.io_budget.clone(),
            compaction_hook,
            small_written: AtomicU64::new(0),
            bulk_micros: AtomicU64::new(0),
            has_extents: has_extents.into(),
            changes_written: AtomicU64::new(0),
        });
        let writer = Writer::begin(engine.clone(), mark.handle(), last_commit, next_partition)?;
        let catalog = Catalog::begin(engine.index.current()?).into();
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
        *self.open.write() = Some(Open {
            reclaimer: Reclaimer::new(engine.clone(), queue.clone()),
            engine,
            queue: queue.clone(),
            catalog,
        });
        *self.queue.lock() = Some((generation, queue));
        Ok(())
    }

    /// Stops the threads and closes the database. Idempotent.
    pub(super) fn stop(&self) -> Result<(), StorageError> {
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
            drop(threads.mark);
        }
        // Commits have stopped. Let any flush or compaction that holds `open` end quickly.
        if let Some(open) = self.open.read().as_ref() {
            open.engine.pace.lift_limit();
            open.engine.index.abandon_compactions();
        }
        let Some(open) = self.open.write().take() else { return Ok(()) };
        match open.queue.failure() {
            Some(error) if error != StorageError::Closed => {
                if let Some(what) = open.queue.damage() {
                    self.note_damage_met_by_compaction(&open.engine.index, &what);
                }
                Err(error)
            }
            // Keep `log.open` if the last sync is pending, or an earlier loss is unacknowledged.
            _ if !has_ended || matches!(*self.loss.lock(), Loss::Unsynced | Loss::Salvaged) => Ok(()),
            _ => self.open_mark.end().map_err(io_error),
        }
    }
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
    compaction_hook: &Arc<CompactionHook>,
    damaged_families: &BTreeSet<String>,
) -> Result<Database, StorageError> {
    let database_options = options::index(path, pace);
    let cache = options::block_cache();
    let names = Database::list_cf(&database_options, path).unwrap_or_default();
    let marker = names.iter().any(|name| name == SALVAGED_FAMILY).then_some(SALVAGED_FAMILY);
    let families = family_names().chain(marker).map(|name| {
        let mut options = options::index_family(&cache, compaction_hook.clone());
        options.set_disable_auto_compactions(damaged_families.contains(name));
        ColumnFamilyDescriptor::new(name, options)
    });
    Database::open_cf_descriptors(&database_options, path, families).map_err(store_error)
}
