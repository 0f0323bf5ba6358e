//! Produce (key 0): appends each partition's batch, then waits for the replication that `acks`
//! requires.
//!
//! [`handle`] makes all appends of a request, in request order, before it returns. So the batches
//! of one connection keep their order. They share one wake-up of the commit thread and of each
//! follower's fetch. The future that it returns waits for the acknowledgements and builds the
//! response.
//!
//! # Memory of a waiting request
//!
//! An append moves or copies the records into the log's cache, so the rest of the frame is dropped
//! and all its bytes return to the request budget before the wait. Partitions that cannot be
//! acknowledged at the moment (for example, the metadata quorum is lost and a follower in the ISR
//! is dead) therefore do not use up the budget that other requests need.
//!
//! A waiting request holds about [`WAITING_BYTES`] for each partition. It keeps that much of the
//! frame's reservation, and takes any shortfall from the [Produce pool](super::memory).

use super::Handlers;
use super::authorization::in_handler;
use super::context::RequestContext;
use super::endpoints::{alive_endpoint, leader_of};
use super::memory::WAITING_BYTES;
use super::outcome::{Completion, Outcome};
use super::produce_config::ProduceConfig;
use super::produce_verification::{VerificationFailure, Verifications};
use super::record_validation::{RecordRules, RecordValidator};
use super::schema_validation::{BatchCheck, CaughtUp, SchemaRefusal, SchemaRules};
use crate::clients::Meter;
use crate::net::count_errors;
use futures_util::FutureExt;
use futures_util::future::join_all;
use rookery_base::buffer::{self, SHARED_BYTES_MIN};
use rookery_base::principal::Principal;
use rookery_base::scheduling::coalesce_wakeups;
use rookery_base::telemetry::cached;
use rookery_broker::Broker;
use rookery_protocol::batch::{
    BatchError, InvalidRecords, ProduceRules, RECORD_ERRORS_MAX, RecordBatch, TimestampType,
};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::compression::{Compression, CompressionError};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::produce::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceData, PartitionProduceResponse,
    TopicProduceResponse,
};
use rookery_protocol::messages::{ApiKey, ProduceRequest, ProduceResponse};
use rookery_protocol::topics::is_internal;
use rookery_raft::ids::{LeaderEpoch, NodeId, TopicId, TopicIdPartition};
use rookery_raft::image::{MetadataImage, TopicImage};
use rookery_replica::{
    AppendOutcome, AppendRequest, NamedTopic, PLAIN_BYTES_MAX, Partition, ReplicaError, RequiredAcks,
};
use rookery_security::acl::Access;
use rookery_storage::{AppendInfo, AppendOrigin, CheckedAppendError, LeaderRecords, StorageError, commit_together};
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::pin::pin;
use std::time::Duration;
use tokio::sync::oneshot;

/// Version 13 and above names topics by id.
const TOPIC_IDS_FROM: i16 = 13;
/// Version 4 and above supports KAFKA_STORAGE_ERROR (KIP-112).
const STORAGE_ERROR_FROM: i16 = 4;
/// Version 7 and above supports zstd (KIP-110).
const ZSTD_FROM: i16 = 7;
/// Version 10 and above can name the current leader in an error response (KIP-951).
const HINTS_FROM: i16 = 10;

/// The upper limit on a request's `timeout_ms`.
const TIMEOUT_MAX: Duration = Duration::from_secs(300);

/// The shortest timeout of a write that waits for no follower. In Kafka `timeout_ms` limits only
/// the wait for replication, so clients may send 0 for such a write.
const LOCAL_TIMEOUT_MIN: Duration = Duration::from_secs(30);

/// A request that takes longer is logged at level `debug`, the level that also shows what the disks
/// did meanwhile.
const SLOW: Duration = Duration::from_millis(50);

/// The result of one partition's append.
type AppendResult = Result<AppendOutcome, Refusal>;

/// Why one partition's batch was not appended, or not acknowledged.
struct Refusal {
    code: i16,
    message: Option<String>,
    /// The records that caused the error (KIP-467).
    records: Vec<BatchIndexAndErrorMessage>,
}

impl Refusal {
    fn new(code: ErrorCode, message: impl ToString) -> Self {
        Self { message: Some(message.to_string()), ..code.into() }
    }
}

fn record_error(index: usize, message: String) -> BatchIndexAndErrorMessage {
    BatchIndexAndErrorMessage {
        batch_index: i32::try_from(index).unwrap_or(i32::MAX),
        batch_index_error_message: Some(message.into()),
    }
}

impl From<ErrorCode> for Refusal {
    fn from(code: ErrorCode) -> Self {
        Self { code: code.code(), message: None, records: Vec::new() }
    }
}

impl From<BatchError> for Refusal {
    fn from(error: BatchError) -> Self {
        let message = match error {
            BatchError::Compression(CompressionError::TooLarge { limit: PLAIN_BYTES_MAX, .. }) => {
                format!("the batch decompresses to more than {PLAIN_BYTES_MAX} bytes, the most that a broker accepts")
            }
            BatchError::Compression(CompressionError::TooLarge { compression, limit }) => format!(
                "{compression}: the batch needs more than {limit} bytes of memory; \
                 send smaller batches, lower the compression level, or raise the broker's memory.budget"
            ),
            _ => error.to_string(),
        };
        Self::new(error.code(), message)
    }
}

impl From<InvalidRecords> for Refusal {
    fn from(invalid: InvalidRecords) -> Self {
        let named = invalid.records.into_iter().map(|(index, error)| record_error(index, error.to_string()));
        Self { records: named.collect(), ..invalid.error.into() }
    }
}

impl From<ReplicaError> for Refusal {
    fn from(error: ReplicaError) -> Self {
        Self { code: error.kafka_code(), message: Some(error.to_string()), records: Vec::new() }
    }
}

impl From<CheckedAppendError<ReplicaError>> for Refusal {
    fn from(error: CheckedAppendError<ReplicaError>) -> Self {
        match error {
            CheckedAppendError::Other(error) => error.into(),
            CheckedAppendError::InvalidTxnState(why) => Self::new(ErrorCode::InvalidTxnState, why),
            CheckedAppendError::StaleVerification => Self::new(ErrorCode::NotEnoughReplicas, error),
        }
    }
}

impl From<VerificationFailure> for Refusal {
    fn from(unverified: VerificationFailure) -> Self {
        match unverified {
            VerificationFailure::Partition(error) => error.into(),
            VerificationFailure::Transaction(code, why) => Self::new(code, why),
        }
    }
}

/// State shared by all appends of one request.
struct RequestState<'a> {
    version: i16,
    image: &'a MetadataImage,
    validator: RecordValidator<'a>,
    verifications: Verifications,
    caught_up: CaughtUp,
    access: Option<&'a Access>,
    principal: &'a Principal,
    meter: &'a Meter,
    /// Each completes when one append is written locally. `None` unless the session has
    /// `awaits_local_writes`.
    local_writes: Option<Vec<oneshot::Receiver<Result<(), StorageError>>>>,
}

/// A histogram with the label `durability`.
macro_rules! by_durability {
    ($name:literal, $fsync:expr) => {
        if $fsync {
            cached!(Histogram, metrics::histogram!($name, "durability" => "fsync"))
        } else {
            cached!(Histogram, metrics::histogram!($name, "durability" => "os"))
        }
    };
}

pub async fn handle(handlers: &Handlers, context: &mut RequestContext, mut request: ProduceRequest) -> Outcome {
    let version = context.version;
    let began = tokio::time::Instant::now();
    let image = handlers.broker.image();
    let acks = RequiredAcks::try_from(request.acks);
    let by_id = version >= TOPIC_IDS_FROM;
    let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0)).min(TIMEOUT_MAX);
    let denied = in_handler::produce(context, &image, &mut request, by_id);
    let denied_partitions = denied.iter().flat_map(|topic| &topic.partition_responses);
    let mut topics = Vec::with_capacity(request.topic_data.len());
    // For the metrics' `durability` label: true if any topic of the request uses `fsync`.
    let mut fsync = false;
    let verifications = Verifications::of(handlers, &image, &request, version, by_id).await;
    let validator = RecordValidator::new(handlers.replicas.decompressors());
    let local_writes = context.session.awaits_local_writes.then(Vec::new);
    let access = context.session.access.as_deref();
    let principal = &context.session.principal;
    let mut shared = RequestState {
        version,
        image: &image,
        validator,
        verifications,
        caught_up: None,
        access,
        principal,
        meter: &context.connection.meter,
        local_writes,
    };
    let mut record_errors_left = RECORD_ERRORS_MAX;
    separate_batches(&mut request);
    let append_all = async {
        for topic in request.topic_data {
            let named = NamedTopic::new(by_id, &topic.name, topic.topic_id);
            let found = named.find(&image).map(|topic| (topic, handlers.produce_configs.get(&image, topic)));
            fsync |= found.as_ref().is_ok_and(|(_, config)| config.fsync);
            let mut partitions = Vec::with_capacity(topic.partition_data.len());
            for data in topic.partition_data {
                let index = data.index;
                let mut appended = match (&acks, &found) {
                    (Err(error), _) => Err(Refusal::from(error.clone())),
                    (_, Err(unknown)) => {
                        without_replica(handlers, &named, &data, ReplicaError::UnknownTopicOrPartition);
                        Err(unknown.clone().into())
                    }
                    (Ok(acks), Ok((known, config))) => {
                        append(handlers, config, &mut shared, (known, &named), *acks, data).await
                    }
                };
                if let Err(Refusal { records, .. }) = &mut appended {
                    // A few compressed bytes can hold thousands of invalid records.
                    records.truncate(record_errors_left.max(1));
                    records.shrink_to_fit();
                    record_errors_left = record_errors_left.saturating_sub(records.len());
                }
                let state = found.as_ref().ok().and_then(|(topic, _)| topic.partition(index));
                let awaits_followers =
                    matches!(acks, Ok(RequiredAcks::All)) && state.is_some_and(|state| state.isr.len() > 1);
                let timeout = if awaits_followers { timeout } else { timeout.max(LOCAL_TIMEOUT_MIN) };
                partitions.push((index, timeout, appended));
            }
            if let Ok((known, _)) = &found
                && partitions.iter().any(|(.., appended)| appended.is_ok())
            {
                shared.meter.count_produce_request(known.id);
            }
            topics.push((topic.name, topic.topic_id, found.ok().map(|(topic, _)| topic.id), partitions));
        }
    };
    {
        let mut append_all = pin!(append_all);
        poll_fn(|context| coalesce_wakeups(|| commit_together(|| append_all.as_mut().poll(context)))).await;
    }
    let appended = tokio::time::Instant::now();
    by_durability!("rookery_produce_append_seconds", fsync).record((appended - began).as_secs_f64());
    if let Some(writes) = shared.local_writes.take() {
        // The results are ignored here, because the acknowledgements report any failure.
        let _ = tokio::time::timeout(LOCAL_TIMEOUT_MIN, join_all(writes)).boxed().await;
    }
    if request.acks == 0 {
        let partitions = topics.into_iter().flat_map(|(.., partitions)| partitions);
        let errors = partitions.filter_map(|(.., appended)| appended.err()).map(|refusal| refusal.code);
        let errors = errors.chain(denied_partitions.map(|partition| partition.error_code));
        return Outcome::Done(without_response(&context.connection.meter, errors));
    }
    let waiting = topics.iter().map(|(.., partitions)| partitions.len()).sum::<usize>() + denied_partitions.count();
    context.memory.frame.keep(WAITING_BYTES * waiting);
    let broker = handlers.broker.clone();
    let connection = context.connection.clone();
    let latency = handlers.replicas.produce_latency().clone();
    Outcome::Pending(
        async move {
            let waiting_since = tokio::time::Instant::now();
            let mut responses = Vec::with_capacity(topics.len());
            // The appends proceed whether or not they are awaited, and the deadlines are absolute.
            // So waiting for one at a time takes no longer, and needs fewer timers and wake-ups.
            for (name, topic_id, id, partitions) in topics {
                let mut partition_responses = Vec::with_capacity(partitions.len());
                for (index, timeout, appended) in partitions {
                    let outcome = acknowledged(appended, waiting_since + timeout).await;
                    partition_responses.push(partition_response(&broker, version, id, index, outcome));
                }
                responses.push(TopicProduceResponse {
                    name: if by_id { SmolStr::default() } else { name },
                    topic_id: if by_id { topic_id } else { Default::default() },
                    partition_responses,
                });
            }
            let finished = tokio::time::Instant::now();
            let waited = finished - appended;
            latency.record(waited);
            by_durability!("rookery_produce_acknowledge_seconds", fsync).record(waited.as_secs_f64());
            let took = finished - began;
            latency.requests_by_time.record(took);
            if took > SLOW {
                tracing::debug!(?took, appended = ?(appended - began), "slow produce");
            }
            responses.extend(denied);
            let node_endpoints = endpoints(&broker, &connection.listener, &responses);
            ProduceResponse { responses, node_endpoints, ..Default::default() }.into()
        }
        .boxed(),
    )
}

/// Makes each batch the only owner of its part of the frame, so that its log need not copy it.
fn separate_batches(request: &mut ProduceRequest) {
    let partitions = || request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    let is_large =
        |data: &PartitionProduceData| data.records.as_ref().is_some_and(|batch| batch.len() >= SHARED_BYTES_MIN);
    if partitions().nth(1).is_none() || !partitions().any(is_large) {
        return;
    }
    let partitions = request.topic_data.iter_mut().flat_map(|topic| &mut topic.partition_data);
    let mut fields: Vec<_> =
        partitions.filter_map(|data| data.records.as_mut().filter(|batch| !batch.is_empty())).collect();
    let mut batches: Vec<_> = fields.iter_mut().map(|field| std::mem::take(*field).into_bytes()).collect();
    buffer::separate(&mut batches);
    fields.into_iter().zip(batches).for_each(|(field, batch)| *field = batch.into());
}

/// Waits until the append is acknowledged. One that already is succeeds even after `deadline`.
async fn acknowledged(appended: AppendResult, deadline: tokio::time::Instant) -> Result<AppendInfo, Refusal> {
    let waiting = tokio::time::timeout_at(deadline, appended?.acknowledged());
    Ok(waiting.await.map_err(|_| ErrorCode::RequestTimedOut)??)
}

/// Refuses a batch for a partition that has no replica on this broker, because the client's
/// metadata is newer or older than the broker's. The refusal is recorded: if the replica is created
/// next, it refuses the producer's later batches until this one is sent again.
fn without_replica(
    handlers: &Handlers,
    topic: &NamedTopic,
    data: &PartitionProduceData,
    error: ReplicaError,
) -> Refusal {
    if let Some(records) = &data.records {
        let batch = records.clone().into_bytes();
        handlers.replicas.refused_without_replica(topic.clone(), data.index, &batch, error.clone());
    }
    error.into()
}

async fn append(
    handlers: &Handlers,
    config: &ProduceConfig,
    shared: &mut RequestState<'_>,
    (topic, named): (&TopicImage, &NamedTopic),
    acks: RequiredAcks,
    data: PartitionProduceData,
) -> AppendResult {
    // Only coordinators write to internal topics. A client's records could make groups unreadable,
    // or forge their offsets.
    if is_internal(&topic.name) {
        return Err(ErrorCode::InvalidTopicException.into());
    }
    if topic.partition(data.index).is_none() {
        return Err(without_replica(handlers, named, &data, ReplicaError::UnknownTopicOrPartition));
    }
    let id = TopicIdPartition { topic_id: topic.id, partition: data.index };
    let Some(partition) = handlers.replicas.partition(id) else {
        return Err(without_replica(handlers, named, &data, ReplicaError::NotLeaderOrFollower));
    };
    let timestamp_type = config.timestamp_type;
    let records = data.records.map(|r| r.into_bytes()).unwrap_or_default();
    let header_rules = ProduceRules { batch_bytes_max: config.batch_bytes_max, ..Default::default() };
    let batch = RecordBatch::from_produce(records, &header_rules)?;
    if let Some(refusal) = partition.write_refusal_for(batch.header().producer_id) {
        if refusal.code == ErrorCode::NotEnoughReplicas {
            partition.record_refusal(batch.header(), &ReplicaError::NotEnoughReplicas);
        }
        return Err(Refusal::new(refusal.code, refusal.message));
    }
    // A retry of a batch that a mirror has copied is acknowledged, and not appended again.
    if partition.may_have_copy(shared.image, batch.header())
        && let Some(copied) = Box::pin(partition.acknowledge_copy(&batch, timestamp_type)).await
    {
        return Ok(copied?);
    }
    let check = shared.verifications.check_for(&partition, batch.header())?;
    if shared.version < ZSTD_FROM && matches!(batch.header().compression(), Ok(Compression::Zstd)) {
        return Err(ErrorCode::UnsupportedCompressionType.into());
    }
    if timestamp_type == TimestampType::LogAppendTime && batch.header().timestamp_type() == timestamp_type {
        return Err(Refusal::new(
            ErrorCode::InvalidTimestamp,
            "a producer may not set the timestamp type LogAppendTime",
        ));
    }
    let batch = if let Some(rules) = config.schemas {
        // Boxed, so that it does not enlarge the future of every request.
        Box::pin(validate_schemas(handlers, config, rules, shared, topic, &partition, batch)).await?
    } else {
        let validated = shared.validator.validate(batch, RecordRules::new(config), ()).await;
        validated.ok_or(ErrorCode::NotLeaderOrFollower)??.0
    };
    let append_request =
        AppendRequest { acks, timestamp_type, origin: AppendOrigin::Client, leader_epoch: LeaderEpoch::NONE };
    let header = *batch.header();
    if handlers
        .producers
        .as_ref()
        .is_some_and(|producers| !producers.admit(&partition, header.producer_id, shared.principal))
    {
        // Every client retries this error with the same sequence, as after a failed verification.
        partition.record_refusal(&header, &ReplicaError::NotEnoughReplicas);
        let message = "the topic accepts no new producer ids for now: the broker has reached producer.state.max.bytes";
        return Err(Refusal::new(ErrorCode::NotEnoughReplicas, message));
    }
    let appended = partition.append_checked(LeaderRecords::Checked(batch), append_request, check)?;
    handlers.replicas.traffic().received(id.topic_id, &header);
    shared.meter.count_batch(id.topic_id, &header);
    if let Some(writes) = &mut shared.local_writes {
        writes.push(partition.log().when_written());
    }
    Ok(appended)
}

/// Validates the records and their schemas, and returns the batch as the log stores it.
async fn validate_schemas(
    handlers: &Handlers,
    config: &ProduceConfig,
    rules: SchemaRules,
    shared: &mut RequestState<'_>,
    topic: &TopicImage,
    partition: &Partition,
    batch: RecordBatch,
) -> Result<RecordBatch, Refusal> {
    let Some(validator) = &handlers.schemas else {
        return Err(Refusal::new(ErrorCode::PolicyViolation, "this broker has no schema registry"));
    };
    let header = *batch.header();
    // Only the leader knows whether the batch is already stored.
    if !partition.leads_with_lease(LeaderEpoch::NONE) {
        partition.record_refusal(&header, &ReplicaError::NotLeaderOrFollower);
        return Err(ReplicaError::NotLeaderOrFollower.into());
    }
    let image = handlers.broker.image();
    let context = image.schema_context(&topic.name);
    let check = BatchCheck {
        validator,
        topic,
        partition,
        context,
        rules,
        caught_up: &mut shared.caught_up,
        access: shared.access,
        acls: &image.acls,
        quoted: Vec::new(),
    };
    check.run(&mut shared.validator, RecordRules::new(config), batch).await.map_err(|refusal| match refusal {
        SchemaRefusal::Batch(invalid) => invalid.into(),
        SchemaRefusal::Records(records) => {
            let message = records.first().map(|(_, why)| why.clone());
            let records = records.into_iter().map(|(index, why)| record_error(index, why)).collect();
            Refusal { code: ErrorCode::InvalidRecord.code(), message, records }
        }
        SchemaRefusal::Unavailable(why) => {
            // Every client retries this error with the same sequence.
            partition.record_refusal(&header, &ReplicaError::NotEnoughReplicas);
            Refusal::new(ErrorCode::NotEnoughReplicas, format!("cannot validate schemas now: {why}"))
        }
    })
}

/// Completes a request with `acks=0`, which gets no response. If a partition failed, the broker
/// closes the connection, so that the client refreshes its metadata.
fn without_response(meter: &Meter, error_codes: impl Iterator<Item = i16>) -> Completion {
    let errors: BTreeSet<i16> = error_codes.collect();
    count_errors(ApiKey::Produce as i16, &errors);
    match errors.first().copied() {
        None => Completion::NoResponse,
        Some(code) => {
            meter.response(0, &[code]);
            let name = ErrorCode::from_code(code).map_or("an error", ErrorCode::name);
            Completion::Close(format!("a produce request with acks=0 failed with {name}"))
        }
    }
}

fn partition_response(
    broker: &Broker,
    version: i16,
    id: Option<TopicId>,
    index: i32,
    outcome: Result<AppendInfo, Refusal>,
) -> PartitionProduceResponse {
    match outcome {
        Ok(info) => PartitionProduceResponse {
            index,
            base_offset: info.first_offset,
            log_append_time_ms: info.log_append_time_ms,
            log_start_offset: info.log_start_offset,
            error_message: None,
            ..Default::default()
        },
        Err(refusal) => PartitionProduceResponse {
            index,
            error_code: if version < STORAGE_ERROR_FROM && refusal.code == ErrorCode::KafkaStorageError.code() {
                ErrorCode::NotLeaderOrFollower.code()
            } else {
                refusal.code
            },
            base_offset: -1,
            record_errors: refusal.records,
            error_message: refusal.message.map(SmolStr::new),
            current_leader: leader_hint(broker, version, id, index, refusal.code),
            ..Default::default()
        },
    }
}

/// The current leader, for a client that sent its batch to the wrong broker (KIP-951).
fn leader_hint(broker: &Broker, version: i16, id: Option<TopicId>, index: i32, code: i16) -> LeaderIdAndEpoch {
    let is_wrong_leader =
        [ErrorCode::NotLeaderOrFollower, ErrorCode::FencedLeaderEpoch].map(ErrorCode::code).contains(&code);
    match id {
        Some(topic_id) if is_wrong_leader && version >= HINTS_FROM => {
            let (leader_id, leader_epoch) =
                leader_of(&broker.image(), broker.advertising(), TopicIdPartition { topic_id, partition: index });
            LeaderIdAndEpoch { leader_id, leader_epoch }
        }
        _ => LeaderIdAndEpoch::default(),
    }
}

fn endpoints(broker: &Broker, listener: &str, responses: &[TopicProduceResponse]) -> Vec<NodeEndpoint> {
    let hinted: BTreeSet<i32> = responses
        .iter()
        .flat_map(|t| &t.partition_responses)
        .map(|p| p.current_leader.leader_id)
        .filter(|id| *id >= 0)
        .collect();
    if hinted.is_empty() {
        return Vec::new();
    }
    let image = broker.image();
    let found = hinted.into_iter().filter_map(|id| alive_endpoint(&image, NodeId(id), listener));
    found.map(|e| NodeEndpoint { node_id: e.node_id, host: e.host, port: e.port, rack: e.rack }).collect()
}
