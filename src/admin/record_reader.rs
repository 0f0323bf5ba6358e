//! Reads records from partition leaders, within the HTTP API's memory.
//!
//! A fetch returns its first batch whatever its size. So it first reserves memory for the topic's
//! largest batch, and keeps what it needs of that until its records are counted as a response.
//! All users share that memory, so a fetch releases it while its leader is slow. Further fetches of
//! the same user from that leader wait for their turn without it.
//!
//! A batch that is too large to decompress into memory is read as a stream, and only the records
//! from the requested offset on are kept. The next read decompresses it from its start again.

use super::kafka::{Kafka, Leader};
use super::leaders::within;
use super::memory::{Reservation, used_up};
use super::{Api, Problem};
use axum::http::StatusCode;
use rookery_base::memory;
use rookery_client::{
    BatchFilter, ClientError, EARLIEST, FetchedRecords, IsolationLevel, NAMED_TOPICS_VERSION_MAX, check,
    decode_fetched, size_in_memory,
};
use rookery_protocol::batch::{BatchError, Record, RecordBatch, RecordBatches, RecordWindow};
use rookery_protocol::codec::Records;
use rookery_protocol::compression::DecompressionLimits;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::FetchRequest;
use rookery_protocol::messages::fetch::{FetchPartition, FetchTopic, PartitionData};
use rookery_raft::ids::{LeaderEpoch, TopicPartition};
use rookery_raft::image::MetadataImage;
use rookery_replica::Decompressors;
use std::ops::Range;
use std::pin::pin;
use std::time::Duration;
use tokio::time::timeout;

/// Stored bytes per fetch. A larger batch is returned alone.
pub const FETCH_BYTES: i32 = 1 << 20;
/// Decompressed bytes per fetch.
const RECORD_BYTES_MAX: usize = 16 << 20;
/// A record is in memory as bytes, as text and as JSON, which takes this multiple of its size.
pub const SHOWN_COST: usize = 4;
/// Stored bytes per fetch of a [`RecordReader`], whose callers often want a single record.
const READER_FETCH_BYTES: i32 = 128 << 10;
/// How long a silent leader holds the memory of a fetch.
const SILENT_LEADER_RESERVATION: Duration = Duration::from_millis(500);
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// [`PlainBatches`] end with the batch that exceeds this size.
const PLAIN_BYTES_MAX: usize = 4 << 20;

/// A fetched batch is in memory as the leader has read it, and as its response.
const FETCHED_COST: usize = 2;

/// The response to a fetch.
pub struct PartitionFetch {
    /// Where the fetch began.
    pub offset: i64,
    pub data: PartitionData,
    /// Must be dropped before the next fetch, which may wait for it.
    pub memory: memory::MemoryReservation,
}

/// The `max.message.bytes` of a topic.
pub fn batch_bytes_max(api: &Api, image: &MetadataImage, topic: &str) -> usize {
    usize::try_from(api.topic_configs.number(image, topic, "max.message.bytes")).unwrap_or(0)
}

/// Fetches from `offset`, or from the log start, without waiting for records.
pub async fn fetch(
    api: &Api,
    kafka: &Kafka,
    id: &TopicPartition,
    offset: Option<i64>,
    max_bytes: i32,
    isolation: IsolationLevel,
) -> Result<PartitionFetch, Problem> {
    let expected = batch_bytes_max(api, &kafka.image(), &id.topic).max(max_bytes as usize);
    let partition = id.partition;
    let fetched = kafka.on_leader(&id.topic, partition, |leader| async move {
        let fetch_offset = match offset {
            Some(offset) => offset,
            None => leader.list_offset(EARLIEST).await?,
        };
        let fetch_partition =
            FetchPartition { partition, fetch_offset, partition_max_bytes: max_bytes, ..Default::default() };
        let request = FetchRequest {
            max_bytes,
            isolation_level: isolation as i8,
            topics: vec![FetchTopic {
                topic: (*id.topic).into(),
                partitions: vec![fetch_partition],
                ..Default::default()
            }],
            ..Default::default()
        };
        let fetched = fetch_within_memory(api, &leader, &request, expected * FETCHED_COST).await?;
        Ok(fetched.map(|(data, memory)| PartitionFetch { offset: fetch_offset, data, memory }))
    });
    within(FETCH_TIMEOUT, fetched).await?.ok_or_else(used_up)
}

/// Fetches after reserving `expected` bytes of memory. `None` means that they did not become free
/// in time.
async fn fetch_within_memory(
    api: &Api,
    leader: &Leader<'_>,
    request: &FetchRequest,
    mut expected: usize,
) -> Result<Option<(PartitionData, memory::MemoryReservation)>, ClientError> {
    loop {
        let Some(_turn) = api.memory.fetch_turn(leader.fetch_source(), expected).await else { return Ok(None) };
        leader.await_quota().await?;
        let Some(mut memory) = api.memory.for_fetch(expected).await else { return Ok(None) };
        let mut response = pin!(leader.send(request, NAMED_TOPICS_VERSION_MAX));
        let response = match timeout(SILENT_LEADER_RESERVATION, &mut response).await {
            Ok(response) => response?,
            Err(_) => {
                memory.keep(0);
                response.await?
            }
        };
        check(response.error_code, None)?;
        let data = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
        let data = data.ok_or_else(|| ClientError::omitted("the partition"))?;
        check(data.error_code, None)?;
        let needed = data.records.as_ref().map_or(0, Records::len) * FETCHED_COST;
        if memory.try_grow_to(needed) {
            memory.keep(needed);
            return Ok(Some((data, memory)));
        }
        if needed <= expected {
            // The response came after its memory was released, and a new fetch might be as late. So
            // wait for the memory; `_turn` bounds the responses that wait here.
            return Ok(api.memory.for_fetch(needed).await.map(|memory| (data, memory)));
        }
        // The batch was written under a higher `max.message.bytes`.
        expected = needed;
    }
}

/// The bytes that JSON adds to keys and values beyond [`SHOWN_COST`]: it writes a control character
/// of a text as `\u00XX`.
pub(super) fn escape_bytes<'a>(fields: impl IntoIterator<Item = &'a (impl AsRef<[u8]> + 'a)>) -> usize {
    let texts = fields.into_iter().filter_map(|field| std::str::from_utf8(field.as_ref()).ok());
    5 * texts.flat_map(str::bytes).filter(|byte| *byte < b' ' && !matches!(byte, b'\t' | b'\n' | b'\r')).count()
}

/// [`escape_bytes`] of whole records, whose header values are shown in base64.
pub(super) fn record_escape_bytes(records: &[Record]) -> usize {
    escape_bytes(records.iter().flat_map(|record| record.key.iter().chain(&record.value)))
}

/// Divides the memory of a decompressor into the bytes of the records that are kept, and the limits
/// of a stream. The codec gets three quarters, which is what it may take when a batch is produced.
/// The records take [`SHOWN_COST`] times their size only after the codec has released its part.
fn divide(limits: DecompressionLimits) -> (usize, DecompressionLimits) {
    let record_bytes = RECORD_BYTES_MAX.min(limits.memory_bytes / 2 / SHOWN_COST);
    (record_bytes, DecompressionLimits { memory_bytes: limits.memory_bytes - limits.memory_bytes / 4, ..limits })
}

/// Up to `records_max` records of a fetch at `offset`. Runs in [`Decompressors::read`].
pub fn decode_page(
    fetched: PartitionData,
    offset: i64,
    records_max: usize,
    limits: DecompressionLimits,
) -> Result<FetchedRecords, BatchError> {
    let (record_bytes, stream) = divide(limits);
    decode_fetched(fetched, offset, records_max, record_bytes, stream)
}

/// The result of decompressing the batches from `offset` on.
pub fn decoded<T>(result: Option<Result<T, BatchError>>, offset: i64) -> Result<T, Problem> {
    result.ok_or_else(shutting_down)?.map_err(|error| {
        let detail = format!("cannot decode the batch at offset {offset}: {error}; try a Kafka client");
        Problem::new(StatusCode::UNPROCESSABLE_ENTITY, detail)
    })
}

fn shutting_down() -> Problem {
    Problem::unavailable("this node is shutting down: use another node")
}

/// The first batches of a fetch, for callers that visit many records and copy few.
#[derive(Default)]
pub struct PlainBatches {
    /// The decompressed records of each batch. Markers and aborted batches are left out.
    pub visible: Vec<RecordWindow>,
    /// `visible` has every record of this range, which contains the fetch offset.
    pub offsets: Range<i64>,
    /// Batches that were read whole.
    pub batch_count: usize,
    /// The [`fill`](Self::fill) of a streamed batch.
    streamed_fill: Option<f64>,
    pub stored_bytes: usize,
    pub plain_bytes: usize,
}

impl PlainBatches {
    /// Decompresses the first batches of `fetched`, the response to a fetch at the start of
    /// `range`.
    pub async fn decompress(
        decompressors: &Decompressors,
        fetched: PartitionData,
        range: Range<i64>,
    ) -> Result<Self, Problem> {
        let offset = range.start;
        let work = move |limits| Self::within(fetched, range, limits);
        let plain = decoded(decompressors.read(work, BatchError::is_beyond_limit).await, offset)?;
        if plain.offsets.end <= offset {
            return Err(Problem::unavailable(format!("the leader does not serve offset {offset} yet: retry")));
        }
        Ok(plain)
    }

    fn within(fetched: PartitionData, range: Range<i64>, limits: DecompressionLimits) -> Result<Self, BatchError> {
        let mut filter = BatchFilter::new(fetched.aborted_transactions);
        let mut plain = Self { offsets: range.start..range.start, ..Self::default() };
        for batch in RecordBatches::new(fetched.records.unwrap_or_default().into_bytes()).map_while(Result::ok) {
            if batch.base_offset() >= range.end {
                plain.offsets.end = batch.base_offset();
                break;
            }
            if filter.is_visible(batch.header()) {
                let window = match batch.whole_window((limits.memory_bytes / 2).saturating_sub(plain.plain_bytes)) {
                    Err(_) if plain.batch_count > 0 => break,
                    Err(error) if error.is_beyond_limit() => return Self::streamed(&batch, range, limits),
                    window => window?,
                };
                plain.plain_bytes += window.plain_bytes();
                plain.visible.push(window);
            }
            plain.offsets = plain.offsets.start.min(batch.base_offset())..batch.next_offset();
            plain.batch_count += 1;
            plain.stored_bytes += batch.size();
            if plain.plain_bytes >= PLAIN_BYTES_MAX {
                break;
            }
        }
        Ok(plain)
    }

    fn streamed(batch: &RecordBatch, range: Range<i64>, limits: DecompressionLimits) -> Result<Self, BatchError> {
        let (record_bytes, stream) = divide(limits);
        let window = batch.window(range.start, record_bytes, stream)?;
        let Range { start, end } = window.offsets();
        // Records after `range` do not count, or a backward search would keep shrinking.
        let share_in_range = (end.min(range.end) - start) as f64 / (end - start).max(1) as f64;
        Ok(Self {
            offsets: range.start..end,
            batch_count: 0,
            streamed_fill: Some(share_in_range * window.plain_bytes() as f64 / record_bytes as f64),
            stored_bytes: batch.size(),
            plain_bytes: window.plain_bytes(),
            visible: vec![window],
        })
    }

    /// The size as a fraction of the most that a fetch of `fetch_bytes` yields.
    pub fn fill(&self, fetch_bytes: usize) -> f64 {
        let stored = self.stored_bytes as f64 / fetch_bytes as f64;
        self.streamed_fill.unwrap_or(stored.max(self.plain_bytes as f64 / PLAIN_BYTES_MAX as f64))
    }
}

/// The records in a range of offsets.
pub struct RecordPage {
    /// Never empty.
    pub offsets: Range<i64>,
    pub records: Vec<Record>,
    /// The leader epoch of the last fetched batch.
    pub last_epoch: Option<LeaderEpoch>,
}

/// Reads records below the high watermark, as `read_uncommitted`.
///
/// The reader holds the memory for the records and their JSON, so it must outlive them. With one
/// reservation, a request that needs more than the API's memory can still have all of it.
pub struct RecordReader<'a> {
    api: &'a Api,
    kafka: &'a Kafka,
    cached: Option<(TopicPartition, RecordPage)>,
    memory: Reservation,
    /// The part of `memory` that is not for `cached`.
    kept_bytes: usize,
}

impl<'a> RecordReader<'a> {
    pub fn new(api: &'a Api, kafka: &'a Kafka) -> Self {
        Self { api, kafka, cached: None, memory: api.memory.hold(), kept_bytes: 0 }
    }

    /// Reserves memory for what the caller copies from the records.
    pub fn reserve(&mut self, bytes: usize) -> Result<(), Problem> {
        self.kept_bytes += bytes;
        self.memory.grow_to(self.kept_bytes)
    }

    /// The records from `offset` on that one fetch returns.
    pub async fn page(&mut self, id: &TopicPartition, offset: i64) -> Result<RecordPage, Problem> {
        self.cached = None;
        let (page, bytes) = self.read(id, offset).await?;
        self.reserve(bytes + record_escape_bytes(&page.records))?;
        Ok(page)
    }

    /// Fetches a page, and also returns the memory that it takes.
    async fn read(&mut self, id: &TopicPartition, offset: i64) -> Result<(RecordPage, usize), Problem> {
        let PartitionFetch { data: fetched, memory: _fetch_memory, .. } =
            fetch(self.api, self.kafka, id, Some(offset), READER_FETCH_BYTES, IsolationLevel::ReadUncommitted).await?;
        // A small record keeps its whole batch in memory.
        let stored_bytes = fetched.records.as_ref().map_or(0, Records::len);
        let decompress = move |limits| {
            let batches = RecordBatches::new(fetched.records.clone().unwrap_or_default().into_bytes());
            let last_epoch =
                batches.map_while(Result::ok).last().map(|batch| LeaderEpoch(batch.header().partition_leader_epoch));
            decode_page(fetched, offset, usize::MAX, limits).map(|records| (records, last_epoch))
        };
        let decompressed = self.api.decompressors.read(decompress, BatchError::is_beyond_limit).await;
        let (FetchedRecords { records, next_offset }, last_epoch) = decoded(decompressed, offset)?;
        if next_offset <= offset {
            // The high watermark of a new leader lags, so this does not show that a record is gone.
            return Err(Problem::unavailable(format!("the leader of {id} does not serve offset {offset} yet: retry")));
        }
        let bytes = stored_bytes.max(records.iter().map(size_in_memory).sum::<usize>() * SHOWN_COST);
        self.memory.grow_to(self.kept_bytes + bytes)?;
        Ok((RecordPage { offsets: offset..next_offset, records, last_epoch }, bytes))
    }

    /// The record at `offset`, unless it was deleted. Neighbouring offsets share one fetch.
    pub async fn record(&mut self, id: &TopicPartition, offset: i64) -> Result<Option<&Record>, Problem> {
        self.cached.take_if(|(cached, page)| *cached != *id || !page.offsets.contains(&offset));
        if self.cached.is_none() {
            match self.read(id, offset).await {
                Err(problem) if problem.is(ErrorCode::OffsetOutOfRange) => {}
                page => self.cached = Some((id.clone(), page?.0)),
            }
        }
        let records = self.cached.as_ref().map_or(&[][..], |(_, page)| &page.records);
        Ok(records.binary_search_by_key(&offset, |record| record.offset).ok().map(|index| &records[index]))
    }
}
