//! An in-memory [`LogStore`] with fault injection and no threads.
//!
//! Writes stay queued until the test or simulation commits them. As on a real disk, a crash can
//! lose all queued writes, or keep a prefix of them that was never acknowledged.

use super::aborted_index::AbortedTransaction;
use super::error::StorageError;
use super::log_class::LogClass;
use super::log_store::{
    Durability, LocalPartitionId, LogStore, Loss, StoreGeneration, StoreHealth, StoreIdentity, StoreOp, StoreWrite,
    StoredBatch, StoredPartition, WriteCompletion,
};
use super::partition_meta::PartitionMeta;
use super::saved_tails::SavedTails;
use super::time_index::TimeIndexEntry;
use bytes::Bytes;
use parking_lot::Mutex;
use rookery_raft::history::Stamp;
use rookery_raft::ids::{ClusterId, DirectoryId, TopicIdPartition};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// A failure to inject into the next commit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// The fsync fails, but the first `kept` unsynced writes reach the disk.
    FsyncFails {
        /// Writes that a reopen will find.
        kept: usize,
    },
    /// No space left; nothing of the commit reached the disk.
    DiskFull,
}

/// Monotonic time since any origin.
pub type MonotonicClock = Arc<dyn Fn() -> Duration + Send + Sync>;

type ReadHook = Arc<dyn Fn() + Send + Sync>;

#[derive(Clone, Default)]
struct PartitionData {
    meta: Bytes,
    batches: BTreeMap<(LogClass, i64), Bytes>,
    time: BTreeMap<i64, TimeIndexEntry>,
    snapshots: BTreeMap<i64, Bytes>,
    aborted: BTreeMap<i64, AbortedTransaction>,
    /// Batches with damaged keys. A read cannot get past them.
    lost_keys: BTreeSet<(LogClass, i64)>,
}

struct QueuedWrite {
    write: StoreWrite,
    done: Arc<dyn WriteCompletion>,
    ticket: u64,
    queued_at: Duration,
}

struct Inner {
    generation: StoreGeneration,
    health: StoreHealth,
    loss: Loss,
    next_id: u32,
    durable_next_id: u32,
    /// The newest cluster metadata that the broker has acted on. Always written with a sync.
    stamp: Option<Stamp>,
    /// The state that reads see, including unsynced writes.
    data: BTreeMap<LocalPartitionId, PartitionData>,
    /// Completed writes that are only in the simulated page cache, in order.
    cached: Vec<StoreWrite>,
    /// The synced state of the partitions that `cached` has changed.
    before: BTreeMap<LocalPartitionId, Option<PartitionData>>,
    queue: VecDeque<QueuedWrite>,
    queued_bytes: usize,
    queued_bytes_max: usize,
    fault: Option<Fault>,
    /// How many more batch reads succeed. `None` means all.
    reads_left: Option<usize>,
    saved_tails: SavedTails,
}

/// A disk in memory.
pub struct MemoryStore {
    identity: StoreIdentity,
    clock: MonotonicClock,
    inner: Mutex<Inner>,
    before_read: Mutex<Option<ReadHook>>,
    budget: Mutex<crate::IoBudget>,
}

impl MemoryStore {
    /// An empty disk.
    pub fn new(directory_id: DirectoryId, cluster_id: ClusterId, clock: MonotonicClock) -> Arc<Self> {
        #[cfg(any(test, feature = "testing"))]
        super::aborted_index::HAS_MEMORY_STORE.store(true, std::sync::atomic::Ordering::Relaxed);
        let inner = Inner {
            generation: StoreGeneration(1),
            health: StoreHealth::Online,
            loss: Loss::Nothing,
            next_id: 0,
            durable_next_id: 0,
            stamp: None,
            data: BTreeMap::new(),
            cached: Vec::new(),
            before: BTreeMap::new(),
            queue: VecDeque::new(),
            queued_bytes: 0,
            queued_bytes_max: usize::MAX,
            fault: None,
            reads_left: None,
            saved_tails: SavedTails::in_memory(),
        };
        Arc::new(Self {
            identity: StoreIdentity { directory_id, cluster_id },
            clock,
            inner: Mutex::new(inner),
            before_read: Mutex::new(None),
            budget: Mutex::default(),
        })
    }

    /// Gives the store a budget, which it reports but does not charge.
    pub fn set_io_budget(&self, budget: crate::IoBudget) {
        *self.budget.lock() = budget;
    }

    /// Commits all queued writes, and returns their number. After [`inject`](Self::inject), the
    /// commit fails and the store goes offline.
    pub fn commit(&self) -> usize {
        self.commit_some(usize::MAX)
    }

    /// Commits at most `writes` queued writes, and syncs all earlier ones.
    pub fn commit_some(&self, writes: usize) -> usize {
        let (group, result) = {
            let mut inner = self.inner.lock();
            let count = writes.min(inner.queue.len());
            if count == 0 && inner.cached.is_empty() {
                return 0;
            }
            let error = match inner.fault.take() {
                None => None,
                Some(Fault::FsyncFails { kept }) => {
                    inner.lose_unsynced(kept);
                    Some(StorageError::Offline("fsync failed".into()))
                }
                Some(Fault::DiskFull) => Some(StorageError::DiskFull("injected fault".into())),
            };
            match error {
                None => {
                    inner.apply_queued(count);
                    inner.cached.clear();
                    inner.before.clear();
                    (inner.take(count), Ok(()))
                }
                Some(error) => {
                    inner.health = StoreHealth::Offline(error.clone());
                    let all = inner.queue.len();
                    (inner.take(all), Err(error))
                }
            }
        };
        // Completions run after the whole group is visible, and without the store's lock.
        for queued in &group {
            queued.done.complete(queued.ticket, &result);
        }
        group.len()
    }

    /// Completes all queued writes without a sync. Does nothing if any of them needs one.
    pub fn write(&self) {
        let written = {
            let mut inner = self.inner.lock();
            if inner.queue.iter().any(|queued| queued.write.durability == Durability::Fsync) {
                return;
            }
            let count = inner.queue.len();
            for at in 0..count {
                let write = inner.queue[at].write.clone();
                let id = write.partition;
                if !inner.before.contains_key(&id) {
                    let before = inner.data.get(&id).cloned();
                    inner.before.insert(id, before);
                }
                inner.cached.push(write);
            }
            inner.apply_queued(count);
            inner.take(count)
        };
        for queued in &written {
            queued.done.complete(queued.ticket, &Ok(()));
        }
    }

    /// Writes that wait for a commit.
    pub fn queued(&self) -> usize {
        self.inner.lock().queue.len()
    }

    /// The number of writes that a power loss could lose.
    pub fn unsynced(&self) -> usize {
        let inner = self.inner.lock();
        inner.cached.len() + inner.queue.len()
    }

    /// Makes the next commit fail.
    pub fn inject(&self, fault: Fault) {
        self.inner.lock().fault = Some(fault);
    }

    /// Lets `left` more batch reads succeed, and fails later ones with an I/O error. `None` removes
    /// the limit. Writes are not affected.
    pub fn set_reads_left(&self, left: Option<usize>) {
        self.inner.lock().reads_left = left;
    }

    /// Runs `hook` before every read, with no lock of the store held. Replaces the previous hook.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn before_each_read(&self, hook: impl Fn() + Send + Sync + 'static) {
        *self.before_read.lock() = Some(Arc::new(hook));
    }

    /// Runs `hook` once, before the next read. The hook may use the store.
    #[cfg(any(test, feature = "testing"))]
    pub fn before_next_read(&self, hook: impl FnOnce() + Send + 'static) {
        let hook = Mutex::new(Some(hook));
        self.before_each_read(move || {
            let hook = hook.lock().take();
            if let Some(hook) = hook {
                hook();
            }
        });
    }

    /// A separate store with the same data and all queued writes.
    #[cfg(test)]
    pub(super) fn image(&self) -> Arc<Self> {
        let image = Self::new(self.identity.directory_id, self.identity.cluster_id, self.clock.clone());
        let inner = self.inner.lock();
        image.inner.lock().data = inner.data.clone();
        inner.queue.iter().for_each(|queued| image.inner.lock().apply_write(queued.write.clone()));
        image
    }

    /// A separate store with what a snapshot of the volume would hold: the synced writes.
    #[cfg(any(test, feature = "testing"))]
    pub fn durable_copy(&self) -> Arc<Self> {
        let store = Self::new(self.identity.directory_id, self.identity.cluster_id, self.clock.clone());
        let inner = self.inner.lock();
        let mut copy = store.inner.lock();
        copy.data = inner.data.clone();
        copy.before = inner.before.clone();
        copy.saved_tails = inner.saved_tails.duplicate();
        copy.lose_unsynced(0);
        copy.stamp = inner.stamp;
        copy.loss = inner.loss.max(Loss::Unsynced);
        copy.next_id = inner.durable_next_id;
        copy.durable_next_id = inner.durable_next_id;
        drop(copy);
        store
    }

    /// Bounds the queue.
    pub fn set_queued_bytes_max(&self, bytes: usize) {
        self.inner.lock().queued_bytes_max = bytes;
    }

    /// Simulates a power loss that keeps the first `kept` [unsynced](Self::unsynced) writes.
    /// Completes none of them. Call [`LogStore::reopen`] next.
    pub fn crash(&self, kept: usize) {
        let mut inner = self.inner.lock();
        inner.lose_unsynced(kept);
        inner.loss = inner.loss.max(Loss::Unsynced);
        let all = inner.queue.len();
        inner.take(all);
        inner.next_id = inner.durable_next_id;
        inner.health = StoreHealth::Offline(StorageError::Closed);
    }

    /// Simulates a disk failure that loses all data. After [`LogStore::reopen`], the store reports
    /// [`Loss::Synced`].
    pub fn fail_and_forget(&self) {
        let error = StorageError::Offline("the disk has failed".into());
        let queued = {
            let mut inner = self.inner.lock();
            inner.data.clear();
            inner.stamp = None;
            inner.cached.clear();
            inner.before.clear();
            (inner.loss, inner.health) = (Loss::Synced, StoreHealth::Offline(error.clone()));
            let all = inner.queue.len();
            inner.take(all)
        };
        for queued in queued {
            queued.done.complete(queued.ticket, &Err(error.clone()));
        }
    }

    /// The next open finds that synced data is missing.
    pub fn lose_log(&self) {
        self.inner.lock().loss = Loss::Synced;
    }

    /// Damages a stored batch: flips one bit of its byte at `at`.
    pub fn corrupt_batch(&self, partition: LocalPartitionId, class: LogClass, last_offset: i64, at: usize) {
        let mut inner = self.inner.lock();
        if let Some(batch) = inner.data.get_mut(&partition).and_then(|p| p.batches.get_mut(&(class, last_offset))) {
            let mut bytes = batch.to_vec();
            bytes[at] ^= 1;
            *batch = bytes.into();
        }
    }

    /// Damages the key of a stored batch.
    pub fn corrupt_key(&self, partition: LocalPartitionId, class: LogClass, last_offset: i64) {
        if let Some(data) = self.inner.lock().data.get_mut(&partition) {
            data.lost_keys.insert((class, last_offset));
        }
    }

    /// The stored bytes of the batch at `last_offset`, even if they are damaged.
    pub fn stored_batch(&self, partition: TopicIdPartition, last_offset: i64) -> Option<Bytes> {
        let inner = self.inner.lock();
        let (id, class) = inner.find(partition, last_offset)?;
        inner.data[&id].batches.get(&(class, last_offset)).cloned()
    }

    /// Like [`corrupt_batch`](Self::corrupt_batch), but looks up the local id and the class.
    pub fn corrupt(&self, partition: TopicIdPartition, last_offset: i64, at: usize) {
        let found = self.inner.lock().find(partition, last_offset);
        if let Some((id, class)) = found {
            self.corrupt_batch(id, class, last_offset, at);
        }
    }

    fn read<T>(&self, read: impl FnOnce(&Inner) -> T) -> Result<T, StorageError> {
        let hook = self.before_read.lock().clone();
        if let Some(hook) = hook {
            hook();
        }
        let inner = self.inner.lock();
        match &inner.health {
            StoreHealth::Online => Ok(read(&inner)),
            StoreHealth::Offline(error) => Err(error.clone()),
        }
    }
}

impl Inner {
    fn begin_read(&mut self) -> Result<(), StorageError> {
        match &mut self.reads_left {
            None => Ok(()),
            Some(0) => Err(StorageError::Offline("input/output error".into())),
            Some(left) => {
                *left -= 1;
                Ok(())
            }
        }
    }

    fn find(&self, partition: TopicIdPartition, last_offset: i64) -> Option<(LocalPartitionId, LogClass)> {
        let is_wanted =
            |data: &PartitionData| PartitionMeta::decode(&data.meta).is_some_and(|m| m.partition == partition);
        let (id, data) = self.data.iter().find(|(_, data)| is_wanted(data))?;
        let (class, _) = data.batches.keys().find(|(_, last)| *last == last_offset)?;
        Some((*id, *class))
    }

    fn take(&mut self, count: usize) -> Vec<QueuedWrite> {
        let taken: Vec<QueuedWrite> = self.queue.drain(..count).collect();
        self.queued_bytes -= taken.iter().map(|q| q.write.size()).sum::<usize>();
        taken
    }

    /// Discards all but the first `kept` unsynced writes.
    fn lose_unsynced(&mut self, kept: usize) {
        for (id, before) in std::mem::take(&mut self.before) {
            match before {
                Some(before) => drop(self.data.insert(id, before)),
                None => drop(self.data.remove(&id)),
            }
        }
        let cached = std::mem::take(&mut self.cached);
        if kept < cached.len() {
            self.loss = self.loss.max(Loss::Unsynced);
        }
        let in_queue = kept.saturating_sub(cached.len());
        for write in cached.into_iter().take(kept) {
            self.apply_write(write);
        }
        self.apply_queued(in_queue);
    }

    fn apply_queued(&mut self, count: usize) {
        for i in 0..count.min(self.queue.len()) {
            self.apply_write(self.queue[i].write.clone());
        }
    }

    fn apply_write(&mut self, write: StoreWrite) {
        for op in write.ops {
            match op {
                StoreOp::RaiseFormat | StoreOp::IgnoreQueueLimit => {}
                StoreOp::PutStamp(stamp) => self.stamp = Some(stamp),
                StoreOp::DeletePartition { .. } => drop(self.data.remove(&write.partition)),
                op => self.apply_to_partition(write.partition, op),
            }
        }
    }

    /// Creates the partition if it does not exist.
    fn apply_to_partition(&mut self, id: LocalPartitionId, op: StoreOp) {
        self.durable_next_id = self.durable_next_id.max(id.0 + 1);
        let data = self.data.entry(id).or_default();
        match op {
            StoreOp::PutBatch { class, last_offset, batch } => drop(data.batches.insert((class, last_offset), batch)),
            StoreOp::DeleteBatches { class, last_offsets } => {
                data.batches.retain(|(c, last), _| *c != class || !last_offsets.contains(last));
            }
            StoreOp::PutTimeEntry(entry) => drop(data.time.insert(entry.last_offset, entry)),
            StoreOp::DeleteTimeEntries(range) => data.time.retain(|last, _| !range.contains(last)),
            StoreOp::PutProducerSnapshot { offset, snapshot } => drop(data.snapshots.insert(offset, snapshot)),
            StoreOp::DeleteProducerSnapshot { offset } => drop(data.snapshots.remove(&offset)),
            StoreOp::PutMeta(meta) => data.meta = meta,
            StoreOp::DeleteBatch { class, last_offset } => drop(data.batches.remove(&(class, last_offset))),
            StoreOp::DeleteProducerSnapshots(range) => data.snapshots.retain(|at, _| !range.contains(at)),
            StoreOp::PutAborted(entry) => _ = data.aborted.insert(entry.marker_offset, entry),
            StoreOp::DeleteAborted(range) => data.aborted.retain(|marker, _| !range.contains(marker)),
            StoreOp::PutStaged { .. } => unreachable!("this store stages no batches"),
            StoreOp::RaiseFormat
            | StoreOp::IgnoreQueueLimit
            | StoreOp::PutStamp(_)
            | StoreOp::DeletePartition { .. } => {
                unreachable!("handled by apply_write")
            }
        }
    }
}

fn in_class(class: LogClass, range: &Range<i64>) -> Range<(LogClass, i64)> {
    (class, range.start)..(class, range.end.max(range.start))
}

impl LogStore for MemoryStore {
    fn io_budget(&self) -> crate::IoBudget {
        self.budget.lock().clone()
    }

    fn generation(&self) -> StoreGeneration {
        self.inner.lock().generation
    }

    fn identity(&self) -> StoreIdentity {
        self.identity
    }

    fn saved_tails(&self) -> Option<SavedTails> {
        Some(self.inner.lock().saved_tails.clone())
    }

    fn loss(&self) -> Loss {
        self.inner.lock().loss
    }

    fn acknowledge_loss(&self, generation: StoreGeneration) -> Result<(), StorageError> {
        let mut inner = self.inner.lock();
        if inner.generation == generation {
            inner.loss = Loss::Nothing;
        }
        Ok(())
    }

    fn submit(
        &self,
        generation: StoreGeneration,
        write: StoreWrite,
        done: Arc<dyn WriteCompletion>,
        ticket: u64,
    ) -> Result<(), StorageError> {
        let queued_at = (self.clock)();
        let mut inner = self.inner.lock();
        if generation != inner.generation {
            return Err(StorageError::StaleGeneration { held: generation, current: inner.generation });
        }
        if let StoreHealth::Offline(error) = &inner.health {
            return Err(error.clone());
        }
        if inner.queued_bytes.saturating_add(write.size()) > inner.queued_bytes_max && !write.ignores_queue_limit() {
            return Err(StorageError::QueueFull { queued_bytes: inner.queued_bytes });
        }
        inner.queued_bytes += write.size();
        inner.queue.push_back(QueuedWrite { write, done, ticket, queued_at });
        Ok(())
    }

    fn stamp(&self) -> Result<Option<Stamp>, StorageError> {
        Ok(self.inner.lock().stamp)
    }

    fn allocate_partition(&self) -> LocalPartitionId {
        let mut inner = self.inner.lock();
        inner.next_id += 1;
        LocalPartitionId(inner.next_id - 1)
    }

    fn partitions(&self) -> Result<Vec<StoredPartition>, StorageError> {
        self.read(|inner| {
            let stored = |(id, data): (&LocalPartitionId, &PartitionData)| StoredPartition {
                id: *id,
                meta: data.meta.clone(),
                producer_snapshots: data.snapshots.iter().map(|(offset, bytes)| (*offset, bytes.clone())).collect(),
            };
            inner.data.iter().map(stored).collect()
        })
    }

    fn read_batches(
        &self,
        partition: LocalPartitionId,
        class: LogClass,
        last_offsets: Range<i64>,
        max_bytes: usize,
    ) -> Result<Vec<StoredBatch>, StorageError> {
        self.inner.lock().begin_read()?;
        self.read(|inner| {
            let mut found = Vec::new();
            let mut size = 0;
            let Some(data) = inner.data.get(&partition) else { return Ok(found) };
            for ((_, last_offset), batch) in data.batches.range(in_class(class, &last_offsets)) {
                if data.lost_keys.contains(&(class, *last_offset)) {
                    let nothing = found.is_empty();
                    return if nothing {
                        Err(StorageError::corrupt("a batch's key cannot be read"))
                    } else {
                        Ok(found)
                    };
                }
                size += batch.len();
                if size > max_bytes && !found.is_empty() {
                    break;
                }
                found.push(StoredBatch { last_offset: *last_offset, batch: batch.clone() });
            }
            Ok(found)
        })?
    }

    fn last_offset_in(
        &self,
        partition: LocalPartitionId,
        class: LogClass,
        last_offsets: Range<i64>,
    ) -> Result<Option<i64>, StorageError> {
        self.read(|inner| {
            let data = inner.data.get(&partition)?;
            data.batches.range(in_class(class, &last_offsets)).next_back().map(|((_, last), _)| *last)
        })
    }

    fn time_entries(
        &self,
        partition: LocalPartitionId,
        last_offsets: Range<i64>,
        max_entries: usize,
    ) -> Result<Vec<TimeIndexEntry>, StorageError> {
        self.read(|inner| {
            let Some(data) = inner.data.get(&partition) else { return Vec::new() };
            let range = last_offsets.start..last_offsets.end.max(last_offsets.start);
            data.time.range(range).take(max_entries).map(|(_, entry)| *entry).collect()
        })
    }

    fn last_time_entry_before(
        &self,
        partition: LocalPartitionId,
        offset: i64,
    ) -> Result<Option<TimeIndexEntry>, StorageError> {
        self.read(|inner| {
            let data = inner.data.get(&partition)?;
            data.time.range(..offset).next_back().map(|(_, entry)| *entry)
        })
    }

    fn aborted_transactions(
        &self,
        partition: LocalPartitionId,
        marker_offsets: Range<i64>,
        max_entries: usize,
    ) -> Result<Vec<AbortedTransaction>, StorageError> {
        self.read(|inner| {
            let Some(data) = inner.data.get(&partition) else { return Vec::new() };
            let range = marker_offsets.start..marker_offsets.end.max(marker_offsets.start);
            data.aborted.range(range).take(max_entries).map(|(_, entry)| *entry).collect()
        })
    }

    fn health(&self) -> StoreHealth {
        self.inner.lock().health.clone()
    }

    fn oldest_unfinished_commit_age(&self) -> Option<Duration> {
        let now = (self.clock)();
        self.inner.lock().queue.front().map(|q| now.saturating_sub(q.queued_at))
    }

    fn unflushed_bytes(&self) -> u64 {
        0
    }

    fn reclaim(&self) -> Result<(), StorageError> {
        self.read(|_| ())
    }

    fn close(&self) -> Result<(), StorageError> {
        self.commit();
        let mut inner = self.inner.lock();
        if let StoreHealth::Offline(error) = &inner.health {
            return Err(error.clone());
        }
        inner.health = StoreHealth::Offline(StorageError::Closed);
        Ok(())
    }

    fn reopen(&self) -> Result<StoreGeneration, StorageError> {
        let abandoned = {
            let mut inner = self.inner.lock();
            inner.health = StoreHealth::Offline(StorageError::Closed);
            let all = inner.queue.len();
            inner.take(all)
        };
        for queued in abandoned {
            queued.done.complete(queued.ticket, &Err(StorageError::Closed));
        }
        let mut inner = self.inner.lock();
        // A real store syncs what it recovers.
        inner.cached.clear();
        inner.before.clear();
        inner.generation.0 += 1;
        inner.next_id = inner.durable_next_id;
        inner.health = StoreHealth::Online;
        Ok(inner.generation)
    }
}
