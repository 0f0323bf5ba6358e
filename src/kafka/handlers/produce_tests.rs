//! What Produce refuses, corrects and reports, seen through requests and responses.

use super::*;
use rookery_protocol::batch::{HEADER_BYTES, RECORD_ERRORS_MAX, RecordBatchHeader};
use wire::produce::{PartitionProduceData, PartitionProduceResponse, TopicProduceData};

/// A broker whose topic `t` has these configs.
fn topic_with(configs: &[(&str, &str)]) -> Fixture {
    let config = |(name, value): &(&str, &str)| MetadataRecord::Config {
        resource: ConfigResource::topic("t"),
        name: (*name).into(),
        value: Some((*value).into()),
    };
    Fixture::start_with(configs.iter().map(config).collect())
}

fn compressed(codec: Compression, timestamps: &[i64], value_bytes: usize) -> Bytes {
    let mut builder = RecordBatchBuilder::new().compression(codec);
    for timestamp in timestamps {
        builder.push(*timestamp, None, Some(&vec![0; value_bytes]), &[]);
    }
    builder.build().unwrap().into_bytes()
}

fn with_header(batch: Bytes, change: impl FnOnce(&mut RecordBatchHeader)) -> Bytes {
    let mut header = RecordBatchHeader::parse(&batch).unwrap();
    let mut bytes = batch.to_vec();
    change(&mut header);
    header.seal(&mut bytes).unwrap();
    bytes.into()
}

async fn produce_all(f: &Fixture, batches: Vec<Bytes>) -> Vec<PartitionProduceResponse> {
    let data = |batch| PartitionProduceData { index: 0, records: Some(Records::from(batch)) };
    let partition_data = batches.into_iter().map(data).collect();
    let topic_data = vec![TopicProduceData { name: "t".into(), topic_id: TOPIC.0, partition_data }];
    let request = ProduceRequest { acks: -1, timeout_ms: 60_000, topic_data, ..Default::default() };
    f.request(9, &request).await.unwrap().responses.remove(0).partition_responses
}

/// The error's name and the indexes of the records that the response names.
async fn produce(f: &Fixture, batch: Bytes) -> (&'static str, Vec<i32>) {
    let response = produce_all(f, vec![batch]).await.remove(0);
    assert!(response.record_errors.iter().all(|error| error.batch_index_error_message.is_some()));
    let named = response.record_errors.iter().map(|error| error.batch_index).collect();
    (ErrorCode::from_code(response.error_code).unwrap().name(), named)
}

/// ListOffsets for partition 0 of `t`. The timestamp -1 means the latest offset.
async fn offset_at(f: &Fixture, timestamp: i64) -> i64 {
    let partitions = vec![wire::list_offsets::ListOffsetsPartition { timestamp, ..Default::default() }];
    let topics = vec![wire::list_offsets::ListOffsetsTopic { name: "t".into(), partitions }];
    let response = f.request(7, &ListOffsetsRequest { replica_id: -1, topics, ..Default::default() }).await.unwrap();
    assert_eq!(response.topics[0].partitions[0].error_code, OK);
    response.topics[0].partitions[0].offset
}

#[tokio::test]
async fn a_batch_with_fewer_records_than_it_counts_is_not_stored_whatever_its_size() {
    let f = topic_with(&[("max.message.bytes", "10000000")]);
    for codec in Compression::ALL {
        for value_bytes in [1, 3 << 20] {
            let counts_three =
                |header: &mut RecordBatchHeader| (header.records_count, header.last_offset_delta) = (3, 2);
            let batch = with_header(compressed(codec, &[1000], value_bytes), counts_three);
            assert_eq!(produce(&f, batch).await, ("INVALID_RECORD", vec![1]), "{codec}, {value_bytes} bytes");
        }
    }
    assert_eq!(offset_at(&f, -1).await, 0);
}

#[tokio::test]
async fn a_record_from_the_future_is_named_although_the_header_hides_it() {
    let f = topic_with(&[]);
    let batch = with_header(batch(&[1000, i64::MAX / 2, 1000]), |header| header.max_timestamp = 1000);
    assert_eq!(produce(&f, batch).await, ("INVALID_TIMESTAMP", vec![1]));
}

#[tokio::test]
async fn a_record_is_found_by_time_although_the_header_understates_it() {
    let f = topic_with(&[]);
    let batch = with_header(batch(&[1000, 3000, 2000]), |header| header.max_timestamp = 2000);
    assert_eq!(produce(&f, batch).await, ("NONE", vec![]));
    assert_eq!(offset_at(&f, 2500).await, 1);
}

#[tokio::test]
async fn a_producer_may_not_set_the_log_append_time() {
    let f = topic_with(&[("message.timestamp.type", "LogAppendTime")]);
    assert_eq!(produce(&f, with_header(batch(&[1000]), |header| header.attributes |= 8)).await.0, "INVALID_TIMESTAMP");
    assert_eq!(produce(&f, batch(&[i64::MAX])).await.0, "NONE");
}

#[tokio::test]
async fn the_topic_limits_the_size_of_a_compressed_record() {
    let f = topic_with(&[("max.decompressed.message.bytes", "1000")]);
    for value_bytes in [1000, 3 << 20] {
        let batch = compressed(Compression::Zstd, &[1], value_bytes);
        assert_eq!(produce(&f, batch).await, ("INVALID_RECORD", vec![0]));
    }
    assert_eq!(produce(&f, compressed(Compression::Zstd, &[1, 2, 3], 900)).await.0, "NONE");
    assert_eq!(produce(&f, compressed(Compression::None, &[1], 2000)).await.0, "NONE");
}

#[tokio::test]
async fn a_bomb_is_refused_with_the_limit() {
    let f = topic_with(&[]);
    // A record that declares 1.5 GiB.
    let records = Compression::Zstd.compress(&[0x80, 0x80, 0x80, 0x80, 0x0C]).unwrap();
    let bomb = [&compressed(Compression::Zstd, &[1], 1)[..HEADER_BYTES], &records].concat();
    let response = produce_all(&f, vec![with_header(bomb.into(), |_| ())]).await.remove(0);
    assert_eq!(response.error_code, ErrorCode::InvalidRecord.code());
    assert!(response.error_message.unwrap().contains("more than 1073741824 bytes"));
}

#[tokio::test]
async fn a_response_names_a_bounded_number_of_records_and_one_in_every_batch() {
    let f = topic_with(&[("cleanup.policy", "compact")]);
    let keyless = compressed(Compression::Zstd, &[1; RECORD_ERRORS_MAX - 10], 0);
    let named: Vec<_> = produce_all(&f, vec![keyless; 3]).await.iter().map(|p| p.record_errors.len()).collect();
    assert_eq!(named, [RECORD_ERRORS_MAX - 10, 10, 1]);
}

#[tokio::test]
async fn every_fetch_version_returns_zstd_batches() {
    for compression_type in ["producer", "zstd"] {
        let f = topic_with(&[("compression.type", compression_type)]);
        assert_eq!(produce(&f, compressed(Compression::Zstd, &[1000], 10)).await.0, "NONE");
        let partition = wire::fetch::FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() };
        let topic = wire::fetch::FetchTopic { topic: "t".into(), topic_id: TOPIC.0, partitions: vec![partition] };
        let request = FetchRequest { topics: vec![topic], ..Default::default() };
        for version in ApiKey::Fetch.versions() {
            let fetched = f.request(version, &request).await.unwrap().responses.remove(0).partitions.remove(0);
            assert_eq!(fetched.error_code, OK, "{compression_type}, version {version}");
            let batch = RecordBatch::parse(fetched.records.unwrap().into_bytes()).unwrap();
            assert_eq!(batch.header().compression().unwrap(), Compression::Zstd);
        }
    }
}

/// With the clock paused, a timeout of 0 always expires before the store's next commit.
#[tokio::test(start_paused = true)]
async fn the_timeout_limits_only_the_wait_for_followers() {
    let mut more = vec![registration(OTHER, 2), MetadataRecord::UnfenceBroker { id: OTHER, epoch: BrokerEpoch(2) }];
    more.extend(topic("replicated", TopicId(Uuid::from_u128(9)), ME));
    let f = Fixture::start_with(more);
    let timed_out = ErrorCode::RequestTimedOut.code();
    for (name, acks, expected) in [("t", 1, OK), ("t", -1, OK), ("replicated", 1, OK), ("replicated", -1, timed_out)] {
        for timeout_ms in [0, -1] {
            let partition_data = vec![PartitionProduceData { index: 0, records: Some(batch(&[1000]).into()) }];
            let topic_data = vec![TopicProduceData { name: name.into(), partition_data, ..Default::default() }];
            let began = Instant::now();
            let response =
                f.request(9, &ProduceRequest { acks, timeout_ms, topic_data, ..Default::default() }).await.unwrap();
            assert_eq!(response.responses[0].partition_responses[0].error_code, expected, "{name}, acks={acks}");
            assert!(began.elapsed() < Duration::from_secs(1), "{name}, acks={acks}");
        }
    }
}

/// There are more appends than tokio lets a task complete in one poll.
#[tokio::test(start_paused = true)]
async fn appends_that_time_out_share_one_timeout_and_do_not_fail_the_others() {
    let mut more = vec![registration(OTHER, 2), MetadataRecord::UnfenceBroker { id: OTHER, epoch: BrokerEpoch(2) }];
    more.extend(topic("replicated", TopicId(Uuid::from_u128(9)), ME));
    let f = Fixture::start_with(more);
    let data = PartitionProduceData { index: 0, records: Some(batch(&[1000]).into()) };
    let to = |name: &str| TopicProduceData {
        name: name.into(),
        partition_data: vec![data.clone(); 200],
        ..Default::default()
    };
    let topic_data = vec![to("replicated"), to("t")];
    let began = Instant::now();
    let request = ProduceRequest { acks: -1, timeout_ms: 100, topic_data, ..Default::default() };
    let response = f.request(9, &request).await.unwrap();
    assert!((100..200).contains(&began.elapsed().as_millis()), "{:?}", began.elapsed());
    let codes: Vec<_> = response.responses.iter().flat_map(|t| &t.partition_responses).map(|p| p.error_code).collect();
    assert_eq!(codes, [[ErrorCode::RequestTimedOut.code(); 200], [OK; 200]].concat());
}

#[tokio::test]
async fn a_config_change_applies_to_the_next_request() {
    let f = topic_with(&[]);
    assert_eq!(produce(&f, batch(&[1000])).await.0, "NONE");
    for (resource, name, value, error) in [
        (ConfigResource::topic("t"), "max.message.bytes", "10", "MESSAGE_TOO_LARGE"),
        (ConfigResource::broker(ME), "message.max.bytes", "10", "MESSAGE_TOO_LARGE"),
        (ConfigResource::cluster(), "log.message.timestamp.before.max.ms", "1", "INVALID_TIMESTAMP"),
        (ConfigResource::cluster(), "log.cleanup.policy", "compact", "INVALID_RECORD"),
    ] {
        for (value, expected) in [(Some(value), error), (None, "NONE")] {
            f.set_config(resource.clone(), name, value);
            assert_eq!(produce(&f, compressed(Compression::None, &[1000], 1)).await.0, expected, "{name}={value:?}");
        }
    }
}

#[tokio::test]
async fn a_read_only_topic_refuses_a_produce_and_names_the_cause() {
    let f = topic_with(&[("read.only", "true")]);
    let response = produce_all(&f, vec![batch(&[1000])]).await.remove(0);
    assert_eq!(response.error_code, ErrorCode::PolicyViolation.code());
    assert!(response.error_message.unwrap().contains("read.only=true"));
    assert_eq!(offset_at(&f, -1).await, 0);
}
