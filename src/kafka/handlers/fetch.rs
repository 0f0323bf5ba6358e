//! Fetch (key 1): records for consumers, with incremental sessions (KIP-227), from the leader or
//! from a follower in the consumer's rack (KIP-392).

use super::Handlers;
use super::authorization::in_handler;
use super::context::RequestContext;
use super::endpoints::{alive_endpoint, leader_of};
use bytes::Bytes;
use rookery_broker::Advertising;
use rookery_protocol::batch::HEADER_BYTES;
use rookery_protocol::codec::{Records, SmolStr};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::fetch::{
    AbortedTransaction, EpochEndOffset, FetchPartition, FetchableTopicResponse, LeaderIdAndEpoch, NodeEndpoint,
    PartitionData,
};
use rookery_protocol::messages::{FetchRequest, FetchResponse};
use rookery_raft::ids::NodeId;
use rookery_raft::image::MetadataImage;
use rookery_raft::record::FeatureLevel;
use rookery_replica::consumer::fetch_session::{RequestedPartition, SessionClient};
use rookery_replica::{
    ClientLocation, ConsumerFetch, FetchBounds, IsolatedRead, IsolationLevel, NamedPartition, NamedTopic,
    PartitionResult, ReadSummary,
};
use std::collections::BTreeSet;
use std::time::Duration;
use uuid::Uuid;

/// The first version with incremental fetch sessions. Older ones get id 0 and epoch -1: no session.
const SESSIONS_FROM: i16 = 7;

/// Older versions do not support KAFKA_STORAGE_ERROR (KIP-112).
const STORAGE_ERROR_FROM: i16 = 6;
/// Version 13 and above names topics by id.
const TOPIC_IDS_FROM: i16 = 13;
/// Version 12 and above can report the epoch at which the consumer's log diverges.
const DIVERGING_FROM: i16 = 12;
/// Version 16 and above names the current leader and its address (KIP-951).
const HINTS_FROM: i16 = 16;
/// The upper limit on a request's `max_wait_ms`.
const WAIT_MAX: Duration = Duration::from_secs(300);
const RACK_AWARE_SELECTOR: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";

pub async fn handle(handlers: &Handlers, context: &mut RequestContext, request: FetchRequest) -> FetchResponse {
    let refused = |error_code| FetchResponse { error_code, ..Default::default() };
    if request.replica_id >= 0 || request.replica_state.replica_id >= 0 {
        // This cluster's followers replicate over peer connections. A broker of another cluster
        // must not count as a follower.
        return refused(ErrorCode::InvalidRequest.code());
    }
    let session_id_and_epoch =
        if context.version >= SESSIONS_FROM { (request.session_id, request.session_epoch) } else { (0, -1) };
    let by_id = context.version >= TOPIC_IDS_FROM;
    let (mut requested, mut forgotten) = (Vec::new(), Vec::new());
    for entry in &request.topics {
        let topic = NamedTopic::new(by_id, &entry.topic, entry.topic_id);
        let named = |partition| NamedPartition { topic: topic.clone(), partition };
        requested.extend(entry.partitions.iter().map(|p| (named(p.partition), consumer_fetch(p))));
    }
    for entry in &request.forgotten_topics_data {
        let topic = NamedTopic::new(by_id, &entry.topic, entry.topic_id);
        forgotten.extend(entry.partitions.iter().map(|p| NamedPartition { topic: topic.clone(), partition: *p }));
    }
    let sessions = &handlers.fetch_sessions;
    let client_id = context.client_id.as_deref().unwrap_or_default();
    let client = SessionClient { principal: &context.session.principal, client_id, uses_topic_ids: by_id };
    let begun = sessions.cache.lock().begin(
        client,
        session_id_and_epoch,
        requested,
        &forgotten,
        sessions.began.elapsed(),
        rand::random,
    );
    let mut fetch = match begun {
        Ok(fetch) => fetch,
        Err(error) => return refused(error.code()),
    };

    let withheld = in_handler::withhold_unreadable(handlers, context, &mut fetch);
    // An authorization error is returned without waiting, like any other error.
    let max_wait_ms = if withheld.is_empty() { request.max_wait_ms } else { 0 };
    let max_wait_ms = handlers.memory.wait_ms(&context.memory.entries, max_wait_ms);
    let bounds = FetchBounds {
        max_wait: Duration::from_millis(u64::try_from(max_wait_ms).unwrap_or(0)).min(WAIT_MAX),
        min_bytes: usize::try_from(request.min_bytes).unwrap_or(0),
        max_bytes: usize::try_from(request.max_bytes).unwrap_or(0).min(handlers.broker.config.limits.fetch_bytes),
    };
    let isolation = IsolationLevel::from_wire(request.isolation_level);
    let location = client_location(handlers, context, &request.rack_id);
    let fetched = handlers.replicas.fetch(&fetch, bounds, isolation, location).await;
    let sizes = fetched.reads.iter().filter_map(|read| Some((read.id?.topic_id, read.result.as_ref().ok()?.read.size)));
    context.connection.meter.read(sizes);
    let advertising = handlers.broker.advertising();
    let image = handlers.broker.image();
    let mut topics: Vec<FetchableTopicResponse> = Vec::new();
    let mut leaders = BTreeSet::new();
    // The ACLs may have changed during the wait.
    let mut denial = in_handler::read_denials(context, &image);
    let version = context.version;
    let metadata = &*image;
    let reads = fetched.reads.into_iter().map(move |read| {
        let requested = read.requested.clone();
        let data = match denial(&requested.name.topic) {
            Some(error_code) => failed(&requested, error_code),
            None => partition_data(metadata, advertising, version, read),
        };
        (data, requested)
    });
    let withheld = withheld.into_iter().map(|(requested, error_code)| (failed(&requested, error_code), requested));
    for (data, requested) in reads.chain(withheld) {
        let summary = ReadSummary {
            high_watermark: data.high_watermark,
            log_start: data.log_start_offset,
            has_records: data.records.as_ref().is_some_and(|r| !r.is_empty()),
            must_report: data.error_code != 0 || data.diverging_epoch.epoch >= 0 || data.preferred_read_replica >= 0,
        };
        if !fetch.must_include(requested.slot, summary, data.last_stable_offset) {
            continue;
        }
        leaders.extend(Some(data.current_leader.leader_id).filter(|l| *l >= 0));
        let (topic, topic_id) = match requested.name.topic {
            NamedTopic::Name(name) => (name, Uuid::nil()),
            NamedTopic::Id(id) => (SmolStr::default(), id.0),
        };
        match topics.last_mut() {
            Some(last) if last.topic == topic && last.topic_id == topic_id => last.partitions.push(data),
            _ => topics.push(FetchableTopicResponse { topic, topic_id, partitions: vec![data] }),
        }
    }
    let response = FetchResponse {
        session_id: fetch.session_id,
        responses: topics,
        node_endpoints: endpoints(&image, context, leaders),
        ..Default::default()
    };
    context.memory.hold_records(fetched.memory, record_bytes(&response));
    response
}

/// The consumer's rack and listener, to choose a preferred read replica. `None` if the consumer
/// must read from leaders.
fn client_location(handlers: &Handlers, context: &RequestContext, rack: &SmolStr) -> Option<ClientLocation> {
    let broker = &handlers.broker;
    let is_rack_aware = !rack.is_empty()
        && matches!(broker.config.settings.text("replica.selector.class").trim(), "" | RACK_AWARE_SELECTOR)
        // Below this level, a follower may run release 0.4.0, which refuses consumers.
        && broker.image().features.is_finalized(FeatureLevel::METADATA_5);
    is_rack_aware.then(|| ClientLocation { rack: rack.clone(), listener: SmolStr::new(&context.connection.listener) })
}

/// The bytes of records in a response.
fn record_bytes(response: &FetchResponse) -> usize {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    partitions.filter_map(|partition| partition.records.as_ref()).map(Records::len).sum()
}

fn consumer_fetch(p: &FetchPartition) -> ConsumerFetch {
    ConsumerFetch {
        offset: p.fetch_offset,
        current_leader_epoch: p.current_leader_epoch,
        last_fetched_epoch: p.last_fetched_epoch,
        max_bytes: usize::try_from(p.partition_max_bytes).unwrap_or(0),
    }
}

fn failed(requested: &RequestedPartition, error_code: i16) -> PartitionData {
    PartitionData {
        partition_index: requested.name.partition,
        error_code,
        high_watermark: -1,
        records: Some(Records::new()),
        ..Default::default()
    }
}

fn partition_data(
    image: &MetadataImage,
    advertising: Advertising,
    version: i16,
    read: PartitionResult,
) -> PartitionData {
    let PartitionResult { requested, id, result, .. } = read;
    let refused = |code: i16| {
        let moved = [ErrorCode::NotLeaderOrFollower, ErrorCode::FencedLeaderEpoch].map(ErrorCode::code).contains(&code);
        let (leader_id, leader_epoch) = match id {
            Some(id) if moved && version >= HINTS_FROM => leader_of(image, advertising, id),
            _ => (-1, -1),
        };
        PartitionData { current_leader: LeaderIdAndEpoch { leader_id, leader_epoch }, ..failed(&requested, code) }
    };
    match result {
        Err(error) if version < STORAGE_ERROR_FROM && error.kafka_code() == ErrorCode::KafkaStorageError.code() => {
            refused(ErrorCode::NotLeaderOrFollower.code())
        }
        Err(error) => refused(error.kafka_code()),
        Ok(IsolatedRead { read, isolation, last_stable_offset, aborted, preferred_replica }) => PartitionData {
            preferred_read_replica: preferred_replica.unwrap_or(NodeId::NONE).0,
            partition_index: requested.name.partition,
            high_watermark: read.high_watermark,
            last_stable_offset,
            log_start_offset: read.log_start,
            aborted_transactions: (isolation == IsolationLevel::ReadCommitted).then(|| {
                aborted
                    .iter()
                    .map(|entry| AbortedTransaction {
                        producer_id: entry.producer_id,
                        first_offset: entry.first_offset,
                    })
                    .collect()
            }),
            diverging_epoch: match read.diverging.filter(|_| version >= DIVERGING_FROM) {
                Some(d) => EpochEndOffset { epoch: d.epoch.0, end_offset: d.end_offset },
                None => EpochEndOffset::default(),
            },
            records: Some(without_empty_batches(read.batches).collect()),
            ..Default::default()
        },
    }
}

/// Drops the empty batches, except a last one, which advances the consumer's position. Compaction
/// keeps them for new replicas, and kafka-go panics on two in a row.
fn without_empty_batches(mut batches: Vec<Bytes>) -> impl Iterator<Item = Bytes> {
    let last = batches.pop();
    batches.into_iter().filter(|batch| batch.len() > HEADER_BYTES).chain(last)
}

fn endpoints(image: &MetadataImage, context: &RequestContext, leaders: BTreeSet<i32>) -> Vec<NodeEndpoint> {
    let found = leaders.into_iter().filter_map(|id| alive_endpoint(image, NodeId(id), &context.connection.listener));
    found.map(|e| NodeEndpoint { node_id: e.node_id, host: e.host, port: e.port, rack: e.rack }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_protocol::batch::{RecordBatchBuilder, RecordBatchHeader};

    #[test]
    fn a_consumer_gets_an_empty_batch_only_at_the_end_of_a_response() {
        let batch = |offset| {
            let mut builder = RecordBatchBuilder::new().place(offset, 0);
            builder.push(0, None, None, &[]);
            let batch = builder.build().unwrap();
            if offset == 2 { batch } else { batch.without_records() }.into_bytes()
        };
        let sent = without_empty_batches((0..5).map(batch).collect());
        let offsets: Vec<i64> = sent.map(|batch| RecordBatchHeader::parse(&batch).unwrap().base_offset).collect();
        assert_eq!(offsets, [2, 4]);
    }
}
