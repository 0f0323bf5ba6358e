//! `POST …/receive`: a long poll that locks records for a share group and returns them.
//!
//! Waiting receives hold at most half of the node's HTTP connections, and no memory for records.
//! Beyond that limit a receive still returns available records, so idle queues starve no other.

use super::{
    LOCK_MS, RECORDS_MAX, Scope, authorize_read, authorize_topic_id, duration, existing_group, group_id, in_range,
};
use crate::blocking::off_runtime;
use crate::extract::JsonBody;
use crate::memory::Reservation;
use crate::record_reader::{SHOWN_COST, batch_bytes_max, escape_bytes};
use crate::v3::schemas::{Decoder, Encoded, decoded_bytes, temporary_failure};
use crate::{Api, Problem, named, queues};
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use rookery_api::{Data, DecodedRecord, ReceiveResponse, ReceivedRecord, RecordHeaderData, rfc3339};
use rookery_client::share_groups::{self, CURSOR_PREFIX, WITHOUT_LAG};
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::TopicId;
use rookery_raft::record::AclOperation;
use rookery_security::acl::Action;
use rookery_share::rpc::{DeliveredRecord, OwnedRecord, Receive};
use serde::Deserialize;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use utoipa::ToSchema;

const WAIT_MAX_MS: u32 = 20_000;
const TOPICS_MAX: usize = 100;
const CONSUMER_BYTES_MAX: usize = 128;
/// Bytes of records in one response, unless the first record is larger.
const BYTES_MAX: usize = 1 << 20;
/// With `decode`, this replaces `BYTES_MAX`, so that the JSON nearly always fits the response.
const ENCODED_BYTES_MAX: usize = 256 << 10;
/// Bytes of JSON for a record and for a header, besides their content.
const RECORD_OVERHEAD: usize = 300;
const HEADER_OVERHEAD: usize = 24;
const MEMORY_TIMEOUT: Duration = Duration::from_secs(5);

/// Selects the records to receive.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ReceiveRequest {
    /// Up to 100 topics (default: the group's topics or, if it has none, the topic with its name).
    topics: Option<Vec<String>>,
    /// The maximum number of records, from 1 to 500 (default 1).
    max_records: Option<usize>,
    /// How long to wait for the first record, from 0 to 20000 (default 5000).
    wait_ms: Option<u32>,
    /// The lock duration, from 1000 (default: the group's `share.record.lock.duration.ms`).
    lock_ms: Option<u32>,
    /// The name that operators see as the holder of the locks; up to 128 bytes.
    consumer: Option<String>,
    /// Adds `decoded` to records that have a schema id (default false).
    decode: Option<bool>,
}

/// Receive and lock records
///
/// A record is delivered again unless it is acknowledged before its lock expires. The first receive
/// creates the queue and its dead-letter topic, and starts at the earliest record unless the group
/// sets `share.auto.offset.reset`. If the cluster has an authorizer, or the queue was deleted, it
/// returns 404 instead. Also needs Read on each topic.
#[utoipa::path(
    post,
    path = "/v3/clusters/{cluster_id}/share-groups/{share_group_id}/receive",
    request_body = ReceiveRequest,
    responses((status = 200, body = ReceiveResponse))
)]
pub async fn receive(
    State(api): State<Api>,
    scope: Scope,
    body: Result<JsonBody<ReceiveRequest>, Problem>,
) -> Result<Response, Problem> {
    let body = body?.0;
    let decode = body.decode;
    let mut request = validate(&api, &scope, body).await?;
    scope.caller.await_quota().await?;
    // Refuse while nothing is locked, if slow clients hold the memory for responses.
    api.memory.take(BYTES_MAX / SHOWN_COST)?;
    let permit = (!request.wait.is_zero()).then(|| api.long_polls.try_acquire());
    let is_at_poll_limit = matches!(permit, Some(Err(_)));
    if is_at_poll_limit {
        request.wait = Duration::ZERO;
    }
    let received = match scope.caller.share_router()?.receive(request).await {
        Err(error) if error.code == ErrorCode::GroupIdNotFound => {
            return Err(existing_group(&scope).await.err().unwrap_or_else(|| error.into()));
        }
        received => received?,
    };
    authorize_delivery(&scope, &received)?;
    if is_at_poll_limit && received.is_empty() {
        metrics::counter!("rookery_admin_requests_refused_total").increment(1);
        let detail = format!(
            "no record is available, and this node has reached its limit of {} waiting receives: retry, or use \
             another node",
            api.bounds.long_polls()
        );
        let headers = [(header::CONNECTION, "close"), (header::RETRY_AFTER, "1")];
        return Ok((headers, Problem::new(StatusCode::TOO_MANY_REQUESTS, detail)).into_response());
    }
    let close = is_at_poll_limit.then_some([(header::CONNECTION, "close")]);
    Ok((close, respond(&api, &scope, received, decode).await?).into_response())
}

/// Checks the login and the ACLs again, which may have been revoked during the wait. The records
/// then return when their locks expire.
fn authorize_delivery(scope: &Scope, received: &[DeliveredRecord]) -> Result<(), Problem> {
    scope.caller.check_login()?;
    scope.caller.authorize(Action::group(AclOperation::Read, group_id(scope)?))?;
    received.iter().try_for_each(|received| authorize_topic_id(scope, received.receipt.partition.topic_id))
}

async fn validate(api: &Api, scope: &Scope, request: ReceiveRequest) -> Result<Receive, Problem> {
    let ReceiveRequest { topics, max_records, wait_ms, lock_ms, consumer, decode } = request;
    let group = group_id(scope)?;
    if group.starts_with(CURSOR_PREFIX) {
        let detail = format!("group ids that start with `{CURSOR_PREFIX}` are reserved");
        return Err(Problem::bad_request(detail).kafka(ErrorCode::InvalidGroupId));
    }
    let consumer = consumer.as_deref().unwrap_or("unnamed");
    in_range("the length of consumer", consumer.len(), 1..=CONSUMER_BYTES_MAX)?;
    let mut receive = Receive {
        client: scope.caller.origin(),
        group: group.into(),
        consumer: consumer.into(),
        max_records: in_range("max_records", max_records.unwrap_or(1), 1..=RECORDS_MAX)?,
        max_bytes: if decode == Some(true) { ENCODED_BYTES_MAX } else { BYTES_MAX },
        wait: duration("wait_ms", wait_ms, 0..=WAIT_MAX_MS)?.unwrap_or(Duration::from_secs(5)),
        lock: duration("lock_ms", lock_ms, LOCK_MS)?,
        topics: topic_ids(api, scope, group, topics).await?,
        batch_bytes_max: 0,
    };
    let topics = receive.topics.iter().filter_map(|id| scope.image.topics.by_id(*id));
    receive.batch_bytes_max = topics.map(|topic| batch_bytes_max(api, &scope.image, &topic.name)).max().unwrap_or(0);
    Ok(receive)
}

async fn topic_ids(api: &Api, scope: &Scope, group: &str, names: Option<Vec<String>>) -> Result<Vec<TopicId>, Problem> {
    let names = match names {
        Some(names) => names,
        None => default_topics(scope, group).await?,
    };
    in_range("the number of topics", names.len(), 1..=TOPICS_MAX)?;
    names.iter().try_for_each(|name| authorize_read(&scope.caller, name))?;
    if let Some(dead_letters) = queues::dead_letter_topic(&scope.image, group)
        .filter(|dead_letters| names.iter().any(|name| name == dead_letters))
    {
        return Err(Problem::bad_request(format!(
            "topics: `{dead_letters}` is this group's dead-letter topic: use another group"
        )));
    }
    let ids = names.iter().map(|name| Ok(named::topic(&scope.image, name)?.id)).collect::<Result<_, Problem>>()?;
    super::create::before_receive(api, scope, group, &names).await?;
    Ok(ids)
}

async fn default_topics(scope: &Scope, group: &str) -> Result<Vec<String>, Problem> {
    let topics = share_groups::topics(&scope.caller.kafka().share_offsets(group, WITHOUT_LAG).await?);
    if !topics.is_empty() {
        return Ok(topics);
    }
    authorize_read(&scope.caller, group)?;
    if scope.image.topics.by_name(group).is_none() {
        existing_group(scope).await?;
        return Err(Problem::bad_request(format!("topics: required, because group `{group}` has none yet")));
    }
    Ok(vec![group.to_owned()])
}

/// Builds the response. It waits for memory, because a refusal would cost each record a delivery.
async fn respond(
    api: &Api,
    scope: &Scope,
    received: Vec<DeliveredRecord>,
    decode: Option<bool>,
) -> Result<Response, Problem> {
    let bytes: usize = received.iter().map(|received| size(&received.record)).sum();
    scope.caller.charge_consumed(bytes - RECORD_OVERHEAD * received.len());
    let escapes = escape_bytes(received.iter().flat_map(|one| one.record.key.iter().chain(&one.record.value)));
    let mut memory =
        timeout(MEMORY_TIMEOUT, api.memory.wait_for(bytes * SHOWN_COST + escapes)).await.map_err(|_| {
            Problem::unavailable(
                "this node's HTTP memory is used up (memory.budget); the records return when their locks expire",
            )
        })?;
    let mut records: Vec<_> = received.iter().map(|received| shown(scope, received)).collect();
    let serialize =
        |records| serde_json::to_vec(&ReceiveResponse { records }).expect("the response holds only text and numbers");
    let json = match Decoder::new(&scope.caller, decode) {
        Some(decoder) => {
            let pairs = records.iter().zip(&received);
            let encoded = pairs.map(|(shown, one)| Encoded::of_received(&shown.topic_name, &one.record)).collect();
            let decoded = decode_all(&decoder, encoded, &mut memory).await;
            for (record, decoded) in records.iter_mut().zip(decoded) {
                record.decoded = decoded;
            }
            off_runtime(move || serialize(records)).await?
        }
        None => serialize(records),
    };
    Ok(([(header::CONTENT_TYPE, "application/json")], memory.into_body(json)).into_response())
}

/// Decodes the records. They are locked, so one that cannot be decoded now is returned with the
/// reason.
async fn decode_all(
    decoder: &Arc<Decoder>,
    records: Arc<[Encoded]>,
    memory: &mut Reservation,
) -> Vec<Option<Box<DecodedRecord>>> {
    let page = decoder.page(records.clone(), usize::MAX).await.and_then(|page| {
        let bytes: usize = page.iter().map(decoded_bytes).sum();
        memory.grow_to(memory.bytes() + bytes * SHOWN_COST).map(|()| page)
    });
    let (mut decoded, reason) = match page {
        Ok(page) => (page, "the response has reached its limit for decoding: lower max_records".to_owned()),
        Err(problem) => (Vec::new(), problem.detail),
    };
    let rest = &records[decoded.len()..];
    decoded.extend(rest.iter().map(|record| temporary_failure(record, &reason)));
    decoded
}

fn size(record: &OwnedRecord) -> usize {
    let length = |bytes: &Option<bytes::Bytes>| bytes.as_ref().map_or(0, bytes::Bytes::len);
    let headers: usize = record.headers.iter().map(|(name, value)| HEADER_OVERHEAD + name.len() + length(value)).sum();
    RECORD_OVERHEAD + length(&record.key) + length(&record.value) + headers
}

fn shown(scope: &Scope, received: &DeliveredRecord) -> ReceivedRecord {
    let DeliveredRecord { receipt, record, .. } = received;
    let topic = scope.image.topics.by_id(receipt.partition.topic_id);
    let headers = record
        .headers
        .iter()
        .map(|(name, value)| RecordHeaderData::new(&String::from_utf8_lossy(name), value.as_deref()));
    ReceivedRecord {
        receipt: receipt.to_string(),
        topic_name: topic.map(|topic| topic.name.to_string()).unwrap_or_default(),
        partition_id: receipt.partition.partition,
        offset: record.offset,
        delivery_count: received.delivery_count,
        lock_ms: received.lock.as_millis() as u64,
        timestamp: (record.timestamp >= 0).then(|| rfc3339(record.timestamp)),
        headers: headers.collect(),
        key: record.key.as_deref().map(Data::of),
        value: record.value.as_deref().map(Data::of),
        decoded: None,
    }
}
