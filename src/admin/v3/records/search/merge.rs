//! Fills one page of a record search by merging the partitions on their timestamps.
//!
//! Partitions wait in a queue, ordered by [`UnreadRange::timestamp`]. If the first one has a
//! buffered match, that is the next record. Otherwise the first few without a buffer are read, in
//! one round.
//!
//! Fetch only reads forwards. To read backwards, a fetch starts a window below the unread range's
//! end. If it does not reach that end, it is discarded and the window shrinks.
//!
//! What a page has read but not returned is read again for the next one. So a filter begins with
//! small fetches, and keeps to them while they find enough matches.
//!
//! Invariants:
//!
//! 1. An offset leaves its [`UnreadRange`] only when its record is in the page, or a fetch has
//!    shown that it holds no visible match. So a buffer can be dropped at any time.
//! 2. Each page has at least one round, and each read shrinks a range or a window, or learns a
//!    timestamp. So a search ends, however low its limits are.
//! 3. A partition that fails keeps its range, and takes no further part in this page.

use super::chunk::{Chunk, PageQuery};
use super::cursor::UnreadRange;
use super::found::FoundRecord;
use super::threads::FilterThreads;
use crate::Problem;
use crate::memory::Reservation;
use crate::record_reader::{PlainBatches, decoded};
use crate::v3::schemas::{Decoder, DecodingPass};
use futures_util::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use rookery_protocol::batch::BatchError;
use rookery_protocol::messages::fetch::PartitionData;
use rookery_raft::ids::TopicPartition;
use rookery_replica::Decompressors;
use rookery_storage::blocking;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Instant;

const READS_PER_ROUND: usize = 4;
const SMALL_FETCH_BYTES: usize = 128 << 10;
/// A page ends with the record that exceeds this size.
const PAGE_BYTES_MAX: usize = 1 << 20;
/// Matches kept for later in the page.
const BUFFERED_BYTES_MAX: usize = 2 << 20;
/// A window aims at this part of a fetch, so that somewhat larger records still fit.
const WINDOW_FILL: f64 = 0.85;
const WINDOW_GROWTH_MAX: f64 = 16.0;

/// The logs of the searched partitions.
pub trait RecordSource: Sync {
    fn fetch(&self, id: TopicPartition, offset: i64, max_bytes: usize)
    -> BoxFuture<'_, Result<PartitionData, Problem>>;
}

#[derive(Default)]
pub struct MergedPage {
    pub records: Vec<FoundRecord>,
    pub record_bytes: usize,
    pub scanned_records: usize,
    pub scanned_bytes: usize,
    pub errors: BTreeMap<TopicPartition, Problem>,
}

struct PartitionScan<'a> {
    partition: &'a TopicPartition,
    unread: &'a mut UnreadRange,
    /// Has a match, if present.
    buffer: Option<Chunk>,
}

type Queue<'a> = BTreeMap<(Option<i64>, &'a TopicPartition), PartitionScan<'a>>;

impl<'a> PartitionScan<'a> {
    /// Advances the range to the next buffered match, and queues the partition unless it is done.
    fn enqueue(mut self, queue: &mut Queue<'a>, is_backward: bool) {
        if let Some(chunk) = &self.buffer {
            let next = chunk.matches.front();
            let end = if is_backward { &mut self.unread.high } else { &mut self.unread.low };
            *end = next.map_or(chunk.boundary, |record| record.offset + i64::from(is_backward));
            self.unread.timestamp =
                next.map(|record| record.timestamp_ms).or(chunk.last_timestamp).or(self.unread.timestamp);
        }
        self.buffer.take_if(|chunk| chunk.matches.is_empty());
        if self.unread.count() > 0 {
            let rank = self.unread.timestamp.map(|time| if is_backward { time.saturating_neg() } else { time });
            queue.insert((rank, self.partition), self);
        }
    }
}

/// The memory of one round: what earlier rounds have kept, and what this one reads.
struct RoundMemory<'a> {
    held: Mutex<&'a mut Reservation>,
    bytes: AtomicUsize,
}

impl RoundMemory<'_> {
    fn add(&self, bytes: usize) -> Result<(), Problem> {
        self.held.lock().grow_to(self.bytes.fetch_add(bytes, Relaxed) + bytes)
    }
}

pub struct Merger<'a> {
    pub source: &'a dyn RecordSource,
    pub decompressors: &'a Decompressors,
    pub filter_threads: FilterThreads<'a>,
    pub query: Arc<PageQuery>,
    pub decoder: Option<Arc<Decoder>>,
}

impl Merger<'_> {
    /// Reads all `partitions` but those with `errors`.
    pub async fn page(
        &self,
        partitions: &mut BTreeMap<TopicPartition, UnreadRange>,
        errors: BTreeMap<TopicPartition, Problem>,
        held: &mut Reservation,
    ) -> MergedPage {
        let query = &*self.query;
        let mut page = MergedPage { errors, ..MergedPage::default() };
        let mut queue = Queue::new();
        for (partition, unread) in partitions {
            if !page.errors.contains_key(partition) {
                PartitionScan { partition, unread, buffer: None }.enqueue(&mut queue, query.is_backward);
            }
        }
        let mut read_bytes = 0;
        let mut fetch_divisor = if query.is_filtered() { (query.fetch_bytes / SMALL_FETCH_BYTES).max(1) } else { 1 };
        while !queue.is_empty() {
            let kept_bytes = page.record_bytes + trim_buffers(&mut queue);
            let memory = RoundMemory { held: Mutex::new(&mut *held), bytes: AtomicUsize::new(kept_bytes) };
            let mut round = next_round(&mut queue);
            let mut reads = Vec::new();
            for scan in &mut round {
                reads.push(self.read(scan, fetch_divisor, &memory));
            }
            let results = join_all(reads).await;
            let mut matches = 0;
            for (scan, result) in round.into_iter().zip(results) {
                if let Some(chunk) = &scan.buffer {
                    matches += chunk.matches.len();
                    page.scanned_records += chunk.scanned_records;
                    page.scanned_bytes += chunk.scanned_bytes;
                }
                match result {
                    Ok(bytes) => {
                        read_bytes += bytes;
                        scan.enqueue(&mut queue, query.is_backward);
                    }
                    Err(problem) => {
                        page.errors.insert(scan.partition.clone(), problem);
                    }
                }
            }
            // Small fetches find too few matches, so the next rounds use the full size.
            if matches * READS_PER_ROUND < query.limit {
                fetch_divisor = 1;
            }
            while let Some(mut first) = queue.first_entry() {
                let Some(record) = first.get_mut().buffer.as_mut().and_then(|chunk| chunk.matches.pop_front()) else {
                    break;
                };
                first.remove().enqueue(&mut queue, query.is_backward);
                page.record_bytes += record.size_in_memory();
                page.records.push(record);
                if page.records.len() >= query.limit || page.record_bytes >= PAGE_BYTES_MAX {
                    return page;
                }
            }
            if read_bytes >= query.max_bytes || Instant::now() >= query.deadline {
                break;
            }
        }
        page
    }

    /// Fills the buffer with one fetch, or shrinks the window. Returns the bytes read. The fetch
    /// and its window are divided by `shrink`.
    async fn read(
        &self,
        scan: &mut PartitionScan<'_>,
        shrink: usize,
        memory: &RoundMemory<'_>,
    ) -> Result<usize, Problem> {
        let is_backward = self.query.is_backward;
        let fetch_bytes = self.query.fetch_bytes / shrink;
        let UnreadRange { low, high, window, .. } = *scan.unread;
        let window = (window / shrink as u32).max(1);
        let full_window = |offsets: f64| (offsets as u32).max(1).saturating_mul(shrink as u32);
        let partition = scan.partition;
        let from = if is_backward { low.max(high - i64::from(window)) } else { low };
        let fetched = self.source.fetch(partition.clone(), from, fetch_bytes).await?;
        let plain = match PlainBatches::decompress(self.decompressors, fetched, from..high).await {
            // The records above a batch that cannot be decoded are still readable.
            Err(_) if is_backward && high - from > 1 => {
                scan.unread.window = full_window(((high - from) / 2) as f64);
                return Ok(fetch_bytes);
            }
            plain => plain?,
        };
        memory.add(plain.stored_bytes + plain.plain_bytes)?;
        let read_bytes = plain.stored_bytes.max(plain.plain_bytes);
        let offsets = low.max(plain.offsets.start)..high.min(plain.offsets.end);
        if is_backward {
            let covered = (offsets.end - offsets.start) as f64;
            if offsets.end < high {
                scan.unread.window = full_window((covered * WINDOW_FILL).min((high - offsets.end) as f64));
                return Ok(read_bytes);
            }
            let growth = (WINDOW_FILL / plain.fill(fetch_bytes)).min(WINDOW_GROWTH_MAX);
            // A fetch returns all of the batch in which the window starts, unless it is streamed.
            let one_batch = if plain.batch_count == 0 { 0.0 } else { covered / plain.batch_count as f64 };
            scan.unread.window = full_window(covered * growth - one_batch);
        }
        let plain = Arc::new(plain);
        let chunk = match &self.decoder {
            Some(decoder) => decoder.run(|pass| self.scan(plain.clone(), partition, offsets.clone(), Some(pass))).await,
            None => self.scan(plain, partition, offsets, None).await,
        };
        let chunk = decoded(chunk?, from)?;
        if let Some(reason) = chunk.undecided {
            return Err(Problem::unavailable(reason));
        }
        memory.add(chunk.match_bytes)?;
        scan.buffer = Some(chunk);
        Ok(read_bytes)
    }

    async fn scan(
        &self,
        plain: Arc<PlainBatches>,
        partition: &TopicPartition,
        offsets: Range<i64>,
        mut pass: Option<DecodingPass>,
    ) -> Result<Option<Result<Chunk, BatchError>>, Problem> {
        let query = self.query.clone();
        let id = partition.clone();
        let thread = if query.is_filtered() || pass.is_some() { Some(self.filter_threads.take().await?) } else { None };
        let chunk = blocking(move || {
            let _thread = thread;
            Chunk::scan(&plain, &id, offsets, &query, |record| pass.as_mut()?.record(&id.topic, record))
        });
        Ok(chunk.await)
    }
}

fn next_round<'a>(queue: &mut Queue<'a>) -> Vec<PartitionScan<'a>> {
    let empty = queue.iter().filter(|(_, scan)| scan.buffer.is_none());
    let keys: Vec<_> = empty.map(|(key, _)| *key).take(READS_PER_ROUND).collect();
    keys.iter().filter_map(|key| queue.remove(key)).collect()
}

/// Drops the buffers that are needed last, down to the limit. Returns the size of the others.
fn trim_buffers(queue: &mut Queue<'_>) -> usize {
    let mut bytes = 0;
    for scan in queue.values_mut() {
        scan.buffer.take_if(|_| bytes >= BUFFERED_BYTES_MAX);
        bytes += scan.buffer.as_ref().map_or(0, |chunk| chunk.match_bytes);
    }
    bytes
}
