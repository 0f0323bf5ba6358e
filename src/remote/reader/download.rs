//! The task that loads one offset range from the bucket into the cache. Its *claim* keeps other
//! readers from loading the same range.
//!
//! It reserves memory before it requests any bytes of the segment. A prefetch never waits for
//! memory. Other downloads wait in order of arrival, holding none, and the first in line raises the
//! eviction pressure over time. Memory in flight is released by the bucket's timeouts.

use super::{POLL_INTERVAL, RemoteLog, Shared};
use crate::RemoteError;
use crate::cache::chunk::Chunk;
use crate::cache::ranges::{Claim, Pressure, RANGE_MIN};
use crate::segment::index::Index;
use crate::segment::{SegmentEntry, verify};
use bytes::Bytes;
use rookery_base::memory::MemoryReservation;
use std::ops::Range;
use std::time::Duration;
use tokio::time::{Instant, timeout};

const STALLED_AFTER: Duration = Duration::from_secs(2);
const STARVED_AFTER: Duration = Duration::from_secs(10);
const MEMORY_TIMEOUT: Duration = Duration::from_secs(60);
/// Counted for each range, so that tiny ranges are limited in number.
const RANGE_OVERHEAD: usize = 1 << 10;

/// The result of a download; `None` if a prefetch found no memory.
type Outcome = Result<Option<(Chunk, MemoryReservation)>, RemoteError>;

/// Finishes its claim when dropped, so that not even a panic leaves readers waiting.
struct Task {
    log: RemoteLog,
    claim: Claim,
    /// From the position of the reader that caused the download to its upper bound.
    requested: Range<i64>,
    outcome: Option<Outcome>,
}

impl Drop for Task {
    fn drop(&mut self) {
        let cancelled = || Err(RemoteError::Unavailable("the download was cancelled".into()));
        let outcome = self.outcome.take().unwrap_or_else(cancelled);
        self.log.shared.ranges.lock().finish(&self.claim, outcome);
        self.log.shared.released.notify_one();
    }
}

impl RemoteLog {
    pub(super) fn start(&self, claim: Claim, requested: Range<i64>) {
        tokio::spawn(Task { log: self.clone(), claim, requested, outcome: None }.run());
    }

    /// Starts the next download in the reader's window. Each one starts the one after it.
    pub(super) fn prefetch(&self, requested: Range<i64>) {
        let claim = self.shared.ranges.lock().prefetch(self.key(), &requested);
        if let Some(claim) = claim {
            self.start(claim, requested);
        }
    }
}

impl Task {
    async fn run(mut self) {
        self.outcome = Some(self.load().await);
    }

    async fn load(&self) -> Outcome {
        let shared = &self.log.shared;
        let start = self.claim.start;
        let segment = self.log.segment_at(start).await?;
        let range_limit = shared.ranges.lock().range_limit();
        let whole_bytes = segment.index_range().end as usize;
        // A range is at least as large as the segment's index. The index may be evicted and loaded
        // again for each range, which must not cost more than the range itself.
        let range_bytes = self.claim.range_bytes.min(range_limit).max(segment.index.bytes as usize).min(whole_bytes);
        let Some(memory) = self.reserve(range_bytes.min(RANGE_MIN), range_bytes).await? else { return Ok(None) };
        // Boxed, so that a task is small while it waits for memory.
        let loaded = match whole_bytes + RANGE_OVERHEAD <= memory.bytes() {
            true => Box::pin(self.load_whole(segment, memory)).await?,
            false => Box::pin(self.load_part(segment, memory)).await?,
        };
        if let Some((chunk, _)) = &loaded {
            shared.problems.clear(self.log.partition, &chunk.offsets);
        }
        Ok(loaded)
    }

    /// Reads the batches and the index of a small segment with one request.
    async fn load_whole(&self, segment: SegmentEntry, memory: MemoryReservation) -> Outcome {
        let offsets = self.claim.start..self.publish_end_and_prefetch(segment.end, memory.bytes());
        let decode = move |data: Bytes| {
            let index = Index::decode(&segment, &data[segment.bytes as usize..])?;
            Chunk::verify(index.span(offsets, u64::MAX), &data, 0)
        };
        Ok(Some((self.fetch(segment, 0..segment.index_range().end, decode).await?, memory)))
    }

    async fn load_part(&self, segment: SegmentEntry, mut memory: MemoryReservation) -> Outcome {
        let span = {
            let index = self.log.index(segment).await?;
            let max_bytes = memory.bytes().saturating_sub(RANGE_OVERHEAD) as u64;
            let span = index.span(self.claim.start..segment.end, max_bytes);
            let end = self.publish_end_and_prefetch(span.offsets.end, (span.bytes.end - span.bytes.start) as usize);
            if end == span.offsets.end { span } else { index.span(self.claim.start..end, max_bytes) }
        };
        if self.claim.is_prefetch && self.claim.start == segment.start && segment.end < self.requested.end {
            tokio::spawn(self.log.clone().prefetch_index(segment.end, self.claim.range_bytes));
        }
        let byte_range = span.bytes.clone();
        let bytes = (byte_range.end - byte_range.start) as usize + size_of_val(span.aborted.as_slice());
        // Even a huge batch must not reserve the whole cache. A reader may also need a small range
        // just before that batch, and the two ranges would keep evicting each other.
        let bytes = bytes.min(self.log.shared.memory.total().saturating_sub(2 * RANGE_MIN).max(RANGE_MIN));
        if !memory.try_grow_to(bytes + RANGE_OVERHEAD) {
            // Releases the reservation first, because a download must wait without holding memory.
            memory.keep(0);
            let Some(larger) = self.reserve(bytes, bytes).await? else { return Ok(None) };
            memory = larger;
        }
        memory.keep(bytes + RANGE_OVERHEAD);
        let position = byte_range.start;
        Ok(Some((self.fetch(segment, byte_range, move |data| Chunk::verify(span, &data, position)).await?, memory)))
    }

    /// Publishes the end of this range, and prefetches the next one. Returns the end, which is
    /// below `end` if another range begins earlier.
    fn publish_end_and_prefetch(&self, end: i64, bytes: usize) -> i64 {
        let end = self.log.shared.ranges.lock().extend(&self.claim, end, bytes);
        self.log.prefetch(self.requested.clone());
        end
    }

    async fn fetch(
        &self,
        segment: SegmentEntry,
        byte_range: Range<u64>,
        decode: impl FnOnce(Bytes) -> Result<Chunk, String> + Send + 'static,
    ) -> Result<Chunk, RemoteError> {
        let shared = &self.log.shared;
        let key = segment.key(self.log.partition);
        let load = async move {
            // A missing or truncated object loses more than the first batch.
            let data = shared.bucket.get_range(&key, byte_range).await.inspect_err(|error| {
                shared.problems.record(&self.log, segment.id, self.claim.start..segment.end, Some(error));
            })?;
            let _permit = shared.verifications.acquire().await;
            verify(&key, move || decode(data)).await
        };
        self.log.request(segment.id, self.claim.start..self.claim.start + 1, load).await
    }

    /// Memory for `most` bytes. A reader that waits accepts as few as `least`.
    async fn reserve(&self, least: usize, most: usize) -> Result<Option<MemoryReservation>, RemoteError> {
        let shared = &self.log.shared;
        let least = least + RANGE_OVERHEAD;
        let most = most + RANGE_OVERHEAD;
        if self.claim.is_prefetch {
            let Ok(_turn) = shared.memory_queue.try_lock() else { return Ok(None) };
            // Leaves memory for the first ranges of new readers.
            let needed = most + shared.memory.total() / 16;
            let fits = shared.free_memory(needed, Pressure::Normal) >= needed;
            return Ok(if fits { shared.memory.try_take(most) } else { None });
        }
        match timeout(MEMORY_TIMEOUT, shared.wait_for_memory(least, most)).await {
            Ok(memory) => Ok(Some(memory)),
            Err(_) => Err(RemoteError::Unavailable("the remote read cache is full; raise memory.budget".into())),
        }
    }
}

impl Shared {
    /// Evicts if fewer than `needed` bytes are free. Returns the free bytes.
    fn free_memory(&self, needed: usize, pressure: Pressure) -> usize {
        let total = self.memory.total();
        let missing = needed.saturating_sub(total - self.memory.in_use());
        if missing > 0 {
            // Frees more than is missing, so that few downloads pay for a scan or for a stall.
            let extra = if pressure == Pressure::Stalled { total } else { total / 16 };
            self.ranges.lock().evict(missing + extra, pressure);
        }
        total - self.memory.in_use()
    }

    async fn wait_for_memory(&self, least: usize, most: usize) -> MemoryReservation {
        let _turn = self.memory_queue.lock().await;
        let began = Instant::now();
        loop {
            let pressure = match began.elapsed() {
                waited if waited >= STARVED_AFTER => Pressure::Starved,
                waited if waited >= STALLED_AFTER => Pressure::Stalled,
                _ => Pressure::Normal,
            };
            if let Some(memory) = self.memory.try_take(self.free_memory(most, pressure).clamp(least, most)) {
                return memory;
            }
            // Ranges also become evictable as they age.
            let _ = timeout(POLL_INTERVAL, self.released.notified()).await;
        }
    }
}
