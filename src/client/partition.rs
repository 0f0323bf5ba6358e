//! Requests to the leader of a partition, and the records of a fetch response.

use super::isolation::{BatchFilter, IsolationLevel};
use super::{ClientError, Connections, check};
use bytes::Bytes;
use rookery_protocol::batch::{BatchError, Record, RecordBatches, RecordHeader};
use rookery_protocol::codec::{Records, SmolStr};
use rookery_protocol::compression::DecompressionLimits;
use rookery_protocol::messages::fetch::PartitionData;
use rookery_protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use rookery_protocol::messages::produce::{PartitionProduceData, PartitionProduceResponse, TopicProduceData};
use rookery_protocol::messages::{ListOffsetsRequest, ProduceRequest};
use std::collections::BTreeMap;

/// The ListOffsets timestamp that selects the log start offset.
pub const EARLIEST: i64 = -2;
/// The ListOffsets timestamp that selects the offset after the last record.
pub const LATEST: i64 = -1;
/// The last version of Produce and Fetch that names topics; later ones go by id.
pub const NAMED_TOPICS_VERSION_MAX: i16 = 12;
/// The `timeout_ms` of a Produce request: how long the leader waits for the in-sync replicas.
const ACKS_MAX_MS: i32 = 10_000;

impl Connections {
    /// Appends one batch. `acks` is -1 or 1, because the call waits for the response.
    pub async fn produce(
        &self,
        leader: &str,
        topic: &str,
        partition: i32,
        batch: Bytes,
        acks: i16,
    ) -> Result<PartitionProduceResponse, ClientError> {
        let request = produce_request(topic.into(), acks, ACKS_MAX_MS, [(partition, batch)].into_iter());
        let response = self.send(leader, &request, NAMED_TOPICS_VERSION_MAX).await?;
        let result = response.responses.into_iter().flat_map(|t| t.partition_responses).next();
        let result = result.ok_or_else(|| ClientError::omitted("the records"))?;
        check(result.error_code, result.error_message.as_ref())?;
        Ok(result)
    }

    /// The offset at `timestamp`, which is in milliseconds since 1970, [`EARLIEST`] or [`LATEST`].
    /// A new leader may not know the end offset yet (KIP-207), which is a retriable error.
    pub async fn list_offset(
        &self,
        leader: &str,
        topic: &str,
        partition: i32,
        timestamp: i64,
    ) -> Result<i64, ClientError> {
        self.list_offset_with_isolation(leader, topic, partition, timestamp, IsolationLevel::ReadUncommitted).await
    }

    /// `list_offset` with an isolation level. Under `read_committed`, the partition ends at its
    /// last stable offset.
    pub async fn list_offset_with_isolation(
        &self,
        leader: &str,
        topic: &str,
        partition: i32,
        timestamp: i64,
        isolation: IsolationLevel,
    ) -> Result<i64, ClientError> {
        Ok(self.list_offsets(leader, topic, &[partition], timestamp, isolation).await?[&partition])
    }

    /// The same for several partitions of one leader. The result has an offset for each of them.
    pub async fn list_offsets(
        &self,
        leader: &str,
        topic: &str,
        numbers: &[i32],
        timestamp: i64,
        isolation: IsolationLevel,
    ) -> Result<BTreeMap<i32, i64>, ClientError> {
        let partition =
            |&partition_index: &i32| ListOffsetsPartition { partition_index, timestamp, ..Default::default() };
        let topics =
            vec![ListOffsetsTopic { name: SmolStr::new(topic), partitions: numbers.iter().map(partition).collect() }];
        let request =
            ListOffsetsRequest { replica_id: -1, isolation_level: isolation as i8, topics, ..Default::default() };
        let response = self.send(leader, &request, i16::MAX).await?;
        let mut offsets = BTreeMap::new();
        for partition in response.topics.iter().flat_map(|topic| &topic.partitions) {
            check(partition.error_code, None)?;
            offsets.insert(partition.partition_index, partition.offset);
        }
        match numbers.iter().find(|number| !offsets.contains_key(number)) {
            Some(missing) => Err(ClientError::omitted(format_args!("partition {missing}"))),
            None => Ok(offsets),
        }
    }
}

/// A request with one batch for each of some partitions of a topic.
pub fn produce_request(
    name: SmolStr,
    acks: i16,
    timeout_ms: i32,
    batches: impl Iterator<Item = (i32, Bytes)>,
) -> ProduceRequest {
    let data = batches.map(|(index, batch)| PartitionProduceData { index, records: Some(Records::from(batch)) });
    let topic = TopicProduceData { name, partition_data: data.collect(), ..Default::default() };
    ProduceRequest { transactional_id: None, acks, timeout_ms, topic_data: vec![topic] }
}

/// The records decoded from one partition of a fetch response.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct FetchedRecords {
    /// In the order of their offsets.
    pub records: Vec<Record>,
    /// Where the next fetch begins.
    pub next_offset: i64,
}

/// Decodes up to `records_max` records of a fetch that began at `offset`. They take at most
/// `bytes_max` in memory, unless there is only one. Further records, and any error after the first
/// record, are left for the next fetch.
///
/// Skips the aborted transactions that the response lists. A batch of more than `bytes_max` is read
/// as a stream within `limits`.
pub fn decode_fetched(
    fetched: PartitionData,
    offset: i64,
    records_max: usize,
    bytes_max: usize,
    limits: DecompressionLimits,
) -> Result<FetchedRecords, BatchError> {
    let batches = fetched.records.unwrap_or_default().into_bytes();
    let mut filter = BatchFilter::new(fetched.aborted_transactions);
    let (mut decoded, mut bytes_left) = (FetchedRecords { records: Vec::new(), next_offset: offset }, bytes_max);
    for batch in RecordBatches::new(batches) {
        // The last batch may be truncated; the next fetch returns all of it.
        let Ok(batch) = batch else { break };
        if filter.is_visible(batch.header()) {
            let window = match batch.whole_window(bytes_left) {
                Err(_) if !decoded.records.is_empty() => break,
                Err(error) if error.is_beyond_limit() => batch.window(offset, bytes_left, limits)?,
                window => window?,
            };
            for record in window.records() {
                let record = match record {
                    Err(_) if !decoded.records.is_empty() => return Ok(decoded),
                    record => record?,
                };
                // The broker returns whole batches, so the first may begin before `offset`.
                if record.offset < offset {
                    continue;
                }
                let size = size_in_memory(&record);
                if !decoded.records.is_empty() && (size > bytes_left || decoded.records.len() >= records_max) {
                    decoded.next_offset = record.offset;
                    return Ok(decoded);
                }
                bytes_left = bytes_left.saturating_sub(size);
                decoded.next_offset = record.offset + 1;
                decoded.records.push(record);
            }
            if window.offsets().end < batch.next_offset() {
                decoded.next_offset = window.offsets().end;
                break;
            }
        }
        decoded.next_offset = batch.next_offset();
    }
    Ok(decoded)
}

pub fn size_in_memory(record: &Record) -> usize {
    let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let headers = record.headers.iter().map(|h| size_of::<RecordHeader>() + h.key.len() + length(&h.value));
    size_of::<Record>() + length(&record.key) + length(&record.value) + headers.sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_protocol::batch::RecordBatchBuilder;
    use rookery_protocol::compression::Compression;

    fn batch(base_offset: i64, values: &[&[u8]]) -> Bytes {
        let mut batch = RecordBatchBuilder::new().compression(Compression::Zstd).place(base_offset, 0);
        for value in values {
            batch.push(0, None, Some(value), &[]);
        }
        batch.build().unwrap().into_bytes()
    }

    fn decode(batches: Bytes, offset: i64, records_max: usize, bytes_max: usize) -> Result<FetchedRecords, BatchError> {
        let fetched = PartitionData { records: Some(batches.into()), ..Default::default() };
        decode_fetched(fetched, offset, records_max, bytes_max, DecompressionLimits::of(bytes_max))
    }

    #[test]
    fn small_batches_that_decompress_to_much_are_read_one_after_the_other() {
        let large = vec![0; 60_000];
        let batches = [batch(5, &[b"a", b"b"]), batch(7, &[&large]), batch(8, &[&large])].concat();
        assert!(batches.len() < 1000, "they look harmless");
        let first = decode(batches.clone().into(), 6, 100, 100_000).unwrap();
        assert_eq!(first.records.iter().map(|r| r.offset).collect::<Vec<_>>(), [6, 7]);
        assert_eq!(first.next_offset, 8);
        assert!(decode(batch(8, &[&large]), 8, 100, 50_000).is_err(), "nothing would ever come of it");
    }

    /// A few kilobytes of them had become hundreds of megabytes.
    #[test]
    fn records_without_key_and_value_count_towards_the_size() {
        let empty: [&[u8]; 10_000] = [&[]; 10_000];
        let batch = batch(0, &empty);
        let some = decode(batch.clone(), 0, 100, 1 << 20).unwrap();
        assert_eq!((some.records.len(), some.next_offset), (100, 100));
        let fitting = decode(batch, 5, usize::MAX, 300_000).unwrap();
        assert!(fitting.records.len() < 3_000 && fitting.next_offset == 5 + fitting.records.len() as i64);
    }
}
