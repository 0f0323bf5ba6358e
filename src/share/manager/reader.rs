//! Reads the log for one loaded share-partition (a *slot*).
//!
//! Fetches take turns, because concurrent ones would all read the same batches. What came from disk
//! stays for the next fetches for up to a second, and a decoded batch with undelivered records for
//! up to ten, in spare response memory. Both are below the high watermark, so only compaction can
//! outdate them, and a slow consumer may see a compacted record anyway.
//!
//! No fetch waits here for tiered storage. During a download the slot has no backlog, and its task
//! wakes a fetch afterwards. Records are acquired only once read, so an outage counts no delivery.

use super::batches::DecodedBatch;
use super::slot::Slot;
use crate::rpc::RpcError;
use parking_lot::Mutex;
use rookery_base::memory::MemoryReservation;
use rookery_base::mutation::mutation;
use rookery_protocol::batch::RecordBatch;
use rookery_replica::partition::consumer_read::ReadOutcome;
use rookery_replica::{ConsumerFetch, IsolatedRead, IsolationLevel, ReplicaError};
use rookery_storage::{self as storage, AbortedTransaction, ReadLimit, StorageError};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

/// The size of a read at a new position, such as that of a single redelivery.
const READ_BYTES_MIN: usize = 16 << 10;
/// Sequential reads from disk grow to this size.
const READ_BYTES_MAX: usize = 1 << 20;
/// Cached reads: new records, and a few positions of waiting ones.
const CACHED: usize = 4;
/// Decoded batches are dropped after this many ticks of the slot.
const DECODED_TICKS: u32 = 10;
/// A slot's decoded batches take at most this multiple of the spare memory that they leave free.
const DECODED_PER_FREE: usize = 3;

pub(super) struct Reader {
    turn: Semaphore,
    cache: Mutex<Cache>,
    decoded: Mutex<DecodedCache>,
}

#[derive(Default)]
struct Cache {
    chunks: VecDeque<(Arc<Chunk>, MemoryReservation)>,
    /// The end offsets and sizes of the latest reads from disk.
    reads: VecDeque<(i64, usize)>,
}

#[derive(Default)]
struct DecodedCache {
    /// By last offset, with the isolation level under which the batch is visible.
    batches: BTreeMap<i64, (Arc<DecodedBatch>, IsolationLevel, MemoryReservation)>,
    bytes: usize,
    ticks: u32,
    #[cfg(test)]
    misses: usize,
}

impl DecodedCache {
    fn remove(&mut self, last_offset: i64) {
        self.bytes -= self.batches.remove(&last_offset).map_or(0, |(decoded, ..)| decoded.bytes());
    }

    /// The batch to evict. Fetches pass the batches in offset order, so the one just passed is
    /// needed last.
    fn victim(&self, offset: i64) -> Option<i64> {
        self.batches.range(..offset).next_back().or(self.batches.first_key_value()).map(|(last, _)| *last)
    }
}

/// All batches that hold a record in `offsets`.
pub(super) struct Chunk {
    offsets: Range<i64>,
    isolation: IsolationLevel,
    batches: Vec<RecordBatch>,
    /// Sorted by producer and marker.
    aborted: Vec<AbortedTransaction>,
    pub bytes: usize,
}

impl Chunk {
    fn new(from: i64, result: IsolatedRead) -> Result<Arc<Self>, ReplicaError> {
        let IsolatedRead { read, isolation, mut aborted, .. } = result;
        aborted.sort_unstable_by_key(|aborted| (aborted.producer_id, aborted.marker_offset));
        let batches: Result<Vec<_>, _> = read.batches.into_iter().map(RecordBatch::parse).collect();
        let batches = batches.map_err(|error| StorageError::Corrupt(error.to_string().into()))?;
        let offsets = from..batches.last().map_or(from, RecordBatch::next_offset);
        let bytes = read.size + size_of_val(&batches[..]) + size_of_val(&aborted[..]);
        Ok(Arc::new(Self { offsets, isolation, batches, aborted, bytes }))
    }

    /// The first batch of the log that ends at or after `offset`, if this chunk has it.
    pub fn batch_at(&self, offset: i64) -> Option<&RecordBatch> {
        let index = self.batches.partition_point(|batch| batch.last_offset() < offset);
        self.batches.get(index).filter(|_| self.offsets.contains(&offset))
    }

    /// Whether consumers must not get the batch. Share consumers do not filter aborted records.
    pub fn hides(&self, batch: &RecordBatch) -> bool {
        let header = batch.header();
        let covers = |aborted: &AbortedTransaction| {
            aborted.producer_id == header.producer_id
                && (aborted.first_offset..aborted.marker_offset).contains(&header.base_offset)
        };
        let position = (header.producer_id, header.base_offset);
        let next = self.aborted.partition_point(|aborted| (aborted.producer_id, aborted.marker_offset) <= position);
        let is_aborted = header.is_transactional() && self.aborted.get(next).is_some_and(covers);
        header.is_control() || (is_aborted && !mutation!(DeliverAbortedRecords))
    }
}

impl Default for Reader {
    fn default() -> Self {
        Self { turn: Semaphore::new(1), cache: Mutex::default(), decoded: Mutex::default() }
    }
}

impl Reader {
    pub async fn turn(&self) -> SemaphorePermit<'_> {
        self.turn.acquire().await.expect("the semaphore is never closed")
    }

    /// Drops the cached reads, and periodically the decoded batches. Called once a second.
    pub fn expire_cache(&self) {
        *self.cache.lock() = Cache::default();
        let mut decoded = self.decoded.lock();
        decoded.ticks = (decoded.ticks + 1) % DECODED_TICKS;
        if decoded.ticks == 0 {
            decoded.batches.clear();
            decoded.bytes = 0;
        }
    }

    /// The cached batch that spans `offset`.
    pub fn decoded_at(&self, offset: i64, isolation: IsolationLevel) -> Option<Arc<DecodedBatch>> {
        let cache = self.decoded.lock();
        let (_, (decoded, visible_under, _)) = cache.batches.range(offset..).next()?;
        (*visible_under == isolation && decoded.plain.base_offset() <= offset).then(|| decoded.clone())
    }

    pub fn forget_decoded(&self, last_offset: i64) {
        self.decoded.lock().remove(last_offset);
    }

    #[cfg(test)]
    pub fn batches_decoded(&self) -> usize {
        self.decoded.lock().misses
    }
}

impl Cache {
    fn chunk_at(&self, offset: i64, isolation: IsolationLevel) -> Option<Arc<Chunk>> {
        let mut chunks = self.chunks.iter().map(|(chunk, _)| chunk);
        chunks.find(|chunk| chunk.isolation == isolation && chunk.offsets.contains(&offset)).cloned()
    }

    /// The size for a read at `offset`. If it continues an earlier read, that one is dropped.
    fn plan_read(&mut self, offset: i64) -> usize {
        self.chunks.retain(|(chunk, _)| chunk.offsets.end != offset);
        let previous = self.reads.iter().position(|(end, _)| *end == offset).and_then(|index| self.reads.remove(index));
        previous.map_or(0, |(_, bytes)| bytes.saturating_mul(4)).clamp(READ_BYTES_MIN, READ_BYTES_MAX)
    }
}

fn remember<T>(entries: &mut VecDeque<T>, entry: T) {
    entries.truncate(CACHED - 1);
    entries.push_front(entry);
}

impl Slot {
    /// Reads from `offset` on: at most `max_bytes`, or one batch. `None` if that needs a download.
    pub async fn read(
        &self,
        offset: i64,
        isolation: IsolationLevel,
        max_bytes: usize,
    ) -> Result<Option<Arc<Chunk>>, RpcError> {
        let cache = &self.reader.cache;
        if let Some(chunk) = cache.lock().chunk_at(offset, isolation) {
            return Ok(Some(chunk));
        }
        let max_bytes = max_bytes.min(cache.lock().plan_read(offset));
        let fetch =
            ConsumerFetch { offset, current_leader_epoch: self.current_epoch()?.0, last_fetched_epoch: -1, max_bytes };
        let limit = ReadLimit { max_bytes, at_least_one: true };
        match self.replica.try_consumer_read(&fetch, limit, isolation)? {
            ReadOutcome::Ready(read) => return Ok(Some(Chunk::new(offset, read)?)),
            ReadOutcome::NeedsDownload(_, download) => {
                self.with(|active| active.download = Some((download, Instant::now())))?;
                self.signals.download.notify_one();
                return Ok(None);
            }
            ReadOutcome::NeedsDisk(_) => {}
        }
        let replica = self.replica.clone();
        let read = storage::blocking(move || match replica.try_consumer_read(&fetch, limit, isolation)? {
            ReadOutcome::Ready(read) => Ok(read),
            ReadOutcome::NeedsDisk(disk) => disk.run(),
            ReadOutcome::NeedsDownload(..) => Err(ReplicaError::OffsetNotAvailable),
        });
        let chunk = match read.await.ok_or(ReplicaError::NotLeaderOrFollower)? {
            // The local start has overtaken the read. The next attempt uses the bucket.
            Err(_) if self.replica.remote_offsets().contains(&offset) => return Ok(None),
            read => Chunk::new(offset, read?)?,
        };
        let mut cache = cache.lock();
        remember(&mut cache.reads, (chunk.offsets.end, chunk.bytes));
        if let Some(memory) = self.context.parts.replicas.response_budget().spare(chunk.bytes) {
            remember(&mut cache.chunks, (chunk.clone(), memory));
        }
        Ok(Some(chunk))
    }

    /// Decompresses a batch, and reads its keys and headers.
    pub async fn decode(&self, batch: &RecordBatch) -> Result<DecodedBatch, RpcError> {
        #[cfg(test)]
        {
            self.reader.decoded.lock().misses += 1;
        }
        DecodedBatch::new(batch, self.context.parts.replicas.decompressors()).await
    }

    /// Keeps a batch that is visible under `isolation`, if there is spare memory.
    pub fn cache_decoded(&self, decoded: DecodedBatch, isolation: IsolationLevel) {
        let budget = self.context.parts.replicas.response_budget();
        let last_offset = decoded.plain.last_offset();
        let bytes = decoded.bytes();
        let mut cache = self.reader.decoded.lock();
        cache.remove(last_offset);
        while (cache.bytes + bytes) / DECODED_PER_FREE + bytes > budget.spare_bytes()
            && let Some(victim) = cache.victim(last_offset)
        {
            cache.remove(victim);
        }
        if let Some(memory) = budget.spare(bytes) {
            cache.bytes += bytes;
            cache.batches.insert(last_offset, (Arc::new(decoded), isolation, memory));
        }
    }
}
