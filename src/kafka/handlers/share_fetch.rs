//! ShareFetch (key 78): acknowledges a member's records, then acquires new ones (KIP-932).
//!
//! Records are acquired only after the acknowledgements are committed, so that no record waits for
//! that commit while another member could take it. The response lists each partition that the
//! request names, and any other of the session that has records or an error.

use super::Handlers;
use super::authorization::in_handler;
use super::context::RequestContext;
use super::memory::ENTRY_BYTES;
use super::share_delivery::{Acknowledgements, NO_LEADER_HINT, ShareDelivery, check_readable, invalid, session_key};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::share_acknowledge::AcknowledgementBatch;
use rookery_protocol::messages::share_fetch::{
    AcquiredRecords, LeaderIdAndEpoch, PartitionData, ShareFetchableTopicResponse,
};
use rookery_protocol::messages::{ShareFetchRequest, ShareFetchResponse};
use rookery_raft::ids::{TopicId, TopicIdPartition};
use rookery_share::manager::{AcquiredBatches, FetchOutcome, ShareFetch};
use rookery_share::partition::Holder;
use rookery_share::rpc::RpcError;
use rookery_share::session::{INITIAL_EPOCH, SessionFetch, SessionKey, SessionUpdate};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The acquire modes of KIP-1206.
const BATCH_OPTIMIZED: i8 = 0;
const RECORD_LIMIT: i8 = 1;
const WAIT_MAX: Duration = Duration::from_secs(300);
const ERROR_DELAY_MAX: Duration = Duration::from_millis(200);

type Partitions = BTreeMap<TopicIdPartition, PartitionData>;

pub async fn handle(
    handlers: &Handlers,
    context: &mut RequestContext,
    request: ShareFetchRequest,
) -> ShareFetchResponse {
    let max_wait = wait_of(request.max_wait_ms);
    match serve(handlers, context, request).await {
        Ok(response) => response,
        Err(RpcError { code, message }) => {
            if code == ErrorCode::ShareSessionLimitReached {
                delay_error(context, max_wait).await;
            }
            ShareFetchResponse { error_code: code.code(), error_message: Some(message.into()), ..Default::default() }
        }
    }
}

async fn serve(
    handlers: &Handlers,
    context: &mut RequestContext,
    mut request: ShareFetchRequest,
) -> Result<ShareFetchResponse, RpcError> {
    let started = Instant::now();
    let share = handlers.share_delivery()?;
    let key = session_key(request.group_id.take(), request.member_id.take())?;
    validate(&request)?;
    let mut acks = take_acknowledgements(&mut request);
    let named: Vec<_> = acks.partitions.keys().copied().collect();
    let session = begin_session(share, context, &key, &mut request, &named)?;
    let mut partitions: Partitions = named.into_iter().map(|id| (id, PartitionData::default())).collect();

    let arrived = share.manager.arrival();
    let image = handlers.broker.image();
    acks.partitions.retain(|_, batches| !batches.is_empty());
    for (id, result) in share.acknowledge(context, &image, &key, acks).await {
        if let Err(error) = result {
            let data = partitions.entry(id).or_default();
            data.acknowledge_error_code = error.code.code();
            data.acknowledge_error_message = Some(error.message.into());
        }
    }
    // The acknowledgements hold no memory while the fetch waits.
    context.memory.entries.keep(partitions.len() * ENTRY_BYTES);

    let mut existing = Vec::with_capacity(session.partitions.len());
    for &id in session.partitions.iter() {
        match check_readable(context, &image, id) {
            Ok(()) => existing.push(id),
            Err(error) => fill(partitions.entry(id).or_default(), Err(error)),
        }
    }
    drop(image);
    let max_wait = wait_of(handlers.memory.wait_ms(&context.memory.entries, request.max_wait_ms));
    let fetch = ShareFetch {
        group: &key.group,
        holder: Holder::Member(key.member.as_str().into()),
        partitions: &existing,
        arrived,
        max_wait: max_wait.saturating_sub(started.elapsed()),
        min_bytes: usize::try_from(request.min_bytes).unwrap_or(0),
        max_bytes: usize::try_from(request.max_bytes).unwrap_or(0).min(handlers.broker.config.limits.fetch_bytes),
        max_records: usize::try_from(request.max_records).unwrap_or(0),
        strict: request.share_acquire_mode == RECORD_LIMIT,
        lock: None,
    };
    if let Some(fetched) = acquire(share, context, &session, fetch).await {
        for (id, result) in fetched.partitions {
            match result {
                // The next fetch reports the denial.
                Ok(acquired) if !in_handler::may_deliver(handlers, context, &key.group, id.topic_id) => {
                    share.manager.cancel(&key.group, id, &acquired);
                }
                result => fill(partitions.entry(id).or_default(), result),
            }
        }
        if let Some(memory) = fetched.memory {
            context.memory.hold_records(memory, partitions.values().map(|data| data.records.len()).sum());
        }
    }
    // Only these have passed the ACLs.
    let sizes = existing.iter().filter_map(|id| Some((id.topic_id, partitions.get(id)?.records.len())));
    context.connection.meter.read(sizes);
    Ok(response(partitions, share.lock_timeout_ms(&key)))
}

/// Delays an error response, because clients retry some errors without a backoff.
async fn delay_error(context: &RequestContext, max_wait: Duration) {
    let _ = timeout(max_wait.min(ERROR_DELAY_MAX), context.session.closing.cancelled()).await;
}

fn wait_of(max_wait_ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(max_wait_ms).unwrap_or(0)).min(WAIT_MAX)
}

fn validate(request: &ShareFetchRequest) -> Result<(), RpcError> {
    if !matches!(request.share_acquire_mode, BATCH_OPTIMIZED | RECORD_LIMIT) {
        return Err(invalid("unknown share acquire mode"));
    }
    if request.is_renew_ack
        && [request.max_wait_ms, request.min_bytes, request.max_bytes, request.max_records] != [0; 4]
    {
        return Err(invalid("with IsRenewAck, MaxWaitMs, MinBytes, MaxBytes and MaxRecords must be 0"));
    }
    let mut partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    if request.share_session_epoch == INITIAL_EPOCH && partitions.any(|p| !p.acknowledgement_batches.is_empty()) {
        return Err(invalid("the request that opens a share session cannot acknowledge records"));
    }
    Ok(())
}

fn take_acknowledgements(request: &mut ShareFetchRequest) -> Acknowledgements {
    let mut partitions = BTreeMap::<_, Vec<_>>::new();
    for topic in std::mem::take(&mut request.topics) {
        for partition in topic.partitions {
            let id = TopicIdPartition { topic_id: TopicId(topic.topic_id), partition: partition.partition_index };
            let batches = partition.acknowledgement_batches.into_iter().map(|batch| AcknowledgementBatch {
                first_offset: batch.first_offset,
                last_offset: batch.last_offset,
                acknowledge_types: batch.acknowledge_types,
            });
            partitions.entry(id).or_default().extend(batches);
        }
    }
    Acknowledgements { session_epoch: request.share_session_epoch, is_renew: request.is_renew_ack, partitions }
}

fn begin_session(
    share: &ShareDelivery,
    context: &RequestContext,
    key: &SessionKey,
    request: &mut ShareFetchRequest,
    added: &[TopicIdPartition],
) -> Result<SessionFetch, ErrorCode> {
    let mut forgotten = Vec::new();
    for topic in std::mem::take(&mut request.forgotten_topics_data) {
        let topic_id = TopicId(topic.topic_id);
        forgotten.extend(topic.partitions.into_iter().map(|partition| TopicIdPartition { topic_id, partition }));
    }
    let connection = context.connection.id;
    let principal = context.session.principal.clone();
    let update =
        SessionUpdate { connection, principal, epoch: request.share_session_epoch, added, forgotten: &forgotten };
    share.sessions.begin_fetch(key, &update)
}

/// Acquires records. `None` if the request wants none, or if its connection or session ends first.
async fn acquire(
    share: &ShareDelivery,
    context: &RequestContext,
    session: &SessionFetch,
    fetch: ShareFetch<'_>,
) -> Option<FetchOutcome> {
    if fetch.max_records == 0 || session.partitions.is_empty() {
        return None;
    }
    if fetch.partitions.is_empty() {
        delay_error(context, fetch.max_wait).await;
        return None;
    }
    let group = fetch.group;
    let fetched = tokio::select! {
        biased;
        () = context.session.closing.cancelled() => return None,
        () = session.interrupted.cancelled() => return None,
        fetched = share.manager.fetch(fetch) => fetched,
    };
    if !session.interrupted.is_cancelled() {
        return Some(fetched);
    }
    // Another connection may have ended the session just before these records were acquired.
    for (id, result) in &fetched.partitions {
        if let Ok(acquired) = result {
            share.manager.cancel(group, *id, acquired);
        }
    }
    None
}

fn fill(data: &mut PartitionData, result: Result<AcquiredBatches, RpcError>) {
    match result {
        Ok(acquired) => {
            let ranges = acquired.ranges.iter().map(|range| AcquiredRecords {
                first_offset: range.first_offset,
                last_offset: range.last_offset,
                delivery_count: range.delivery_count,
            });
            data.acquired_records = ranges.collect();
            data.records = acquired.batches.into_iter().collect();
        }
        Err(error) => {
            data.error_code = fetch_error(error.code).code();
            data.error_message = Some(error.message.into());
        }
    }
}

/// Maps an error to one that the Java client expects. For any other, its `poll` throws
/// `IllegalStateException`.
fn fetch_error(code: ErrorCode) -> ErrorCode {
    use ErrorCode as E;
    match code {
        E::NotLeaderOrFollower
        | E::ReplicaNotAvailable
        | E::KafkaStorageError
        | E::FencedLeaderEpoch
        | E::UnknownLeaderEpoch
        | E::OffsetNotAvailable
        | E::UnknownTopicOrPartition
        | E::UnknownTopicId
        | E::TopicAuthorizationFailed
        | E::CorruptMessage => code,
        _ if code == E::FencedStateEpoch || code.is_retriable() => E::NotLeaderOrFollower,
        _ => E::UnknownServerError,
    }
}

fn response(partitions: Partitions, lock_timeout_ms: i32) -> ShareFetchResponse {
    let mut responses: Vec<ShareFetchableTopicResponse> = Vec::new();
    for (id, mut data) in partitions {
        data.partition_index = id.partition;
        data.current_leader = LeaderIdAndEpoch { leader_id: NO_LEADER_HINT, leader_epoch: NO_LEADER_HINT };
        match responses.last_mut() {
            Some(topic) if topic.topic_id == id.topic_id.0 => topic.partitions.push(data),
            _ => responses.push(ShareFetchableTopicResponse { topic_id: id.topic_id.0, partitions: vec![data] }),
        }
    }
    ShareFetchResponse { acquisition_lock_timeout_ms: lock_timeout_ms, responses, ..Default::default() }
}
