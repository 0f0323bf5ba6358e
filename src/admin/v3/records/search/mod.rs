//! `records:search`: browses, searches and tails topics, one bounded page per request.
//!
//! The node keeps nothing between pages. Each page reports the progress, and a client cancels by
//! not requesting the next. `selection` finds the partitions and `topic` their offsets. `merge`
//! fills the page from `chunk`s that pass the `filter`, `groups` adds who has passed each record,
//! and the `cursor` holds what is left.
//!
//! A search for a key reads every partition. Producers hash keys differently or choose partitions
//! themselves, and added partitions move keys.

mod chunk;
mod cursor;
mod expression;
mod filter;
mod found;
mod groups;
mod merge;
mod selection;
#[cfg(test)]
mod tests;
mod threads;
mod topic;

use super::super::schemas::Decoder;
use super::super::scope::Scope;
use super::partitions::RecordsError;
use crate::blocking::off_runtime;
use crate::extract::JsonBody;
use crate::memory::Reservation;
use crate::named::in_range;
use crate::record_reader::{FETCH_BYTES, SHOWN_COST};
use crate::routing::routes;
use crate::{Api, Problem};
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use chunk::PageQuery;
use cursor::{Cursor, RecordOrder, TopicCursor, UnreadRange};
use filter::{Matcher, RecordFilter};
use found::FoundRecord;
use merge::Merger;
use rookery_client::IsolationLevel;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use threads::FilterThreads;
use topic::{Seek, TopicReader};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default().routes(routes!(search_records)).routes(routes!(search_topics))
}

/// The fetch size without a filter, when a page needs few records of each partition.
const BROWSE_FETCH_BYTES: usize = 256 << 10;
/// The poll interval of a tail. It polls, because a waiting Fetch would hold one of its principal's
/// few requests in flight.
const TAIL_INTERVAL: Duration = Duration::from_millis(500);

/// The default of `look_ahead` for all partitions together, and its minimum for each.
const LOOK_AHEAD_OFFSETS: usize = 20_000;
const LOOK_AHEAD_OFFSETS_MIN: usize = 100;

/// Selects records.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct RecordSearch {
    /// Required unless the path names a topic: up to 100 names, in which `*` stands for any
    /// characters except a leading `_`.
    topics: Option<Vec<String>>,
    /// Default: `NEWEST`.
    order: Option<RecordOrder>,
    /// Default: all.
    partitions: Option<Vec<i32>>,
    /// Starts at this offset, inclusive, in each partition.
    offset: Option<i64>,
    /// Starts at this time, inclusive, in milliseconds since 1970. `NEWEST` omits later records.
    timestamp_ms: Option<i64>,
    /// With `NEWEST` and `timestamp_ms`: timestamps can be out of order, so the search also checks
    /// this many offsets from a partition's first later record on. By default the partitions share
    /// 20,000, and each has at least 100.
    look_ahead: Option<i64>,
    /// Only records with exactly this key. A decoded key also matches by its compact JSON, or by
    /// its content if it is a string.
    key: Option<String>,
    /// A binary key, in place of `key`.
    key_base64: Option<String>,
    filter: Option<RecordFilter>,
    /// Includes the records of open and aborted transactions (default false).
    read_uncommitted: Option<bool>,
    /// Adds `decoded` to records that have a schema id, and applies the filter to that JSON instead
    /// of their bytes. By default, only a `JSON` filter or a key does.
    decode: Option<bool>,
    /// Adds `groups` to each record: those that the caller may describe (default false).
    groups: Option<bool>,
    /// From the previous page. The fields above must be the same as for that page.
    cursor: Option<String>,
    /// The maximum number of records, from 1 to 1000 (default 100).
    limit: Option<usize>,
    /// Returns at most this many bytes each of the key, the value and the headers (default: all).
    /// The filter sees the whole record.
    truncate_bytes: Option<usize>,
    /// Starts no further fetch after reading this many bytes (default 64 MiB, at most 1 GiB).
    max_bytes: Option<usize>,
    /// Stops reading or waiting after this time (default 1000, at most 20000).
    max_time_ms: Option<u32>,
}

/// One page of a search.
#[derive(Serialize, ToSchema)]
struct RecordSearchPage {
    records: Vec<FoundRecord>,
    /// Continues the search. Null once every partition has been read to its end.
    cursor: Option<String>,
    /// The records examined for this page. The next page may examine some of them again.
    scanned_records: usize,
    /// The size of their keys, values and headers.
    scanned_bytes: usize,
    /// The offsets still to read, in the partitions that have responded so far.
    remaining_offsets: i64,
    /// The unread offsets that retention or DeleteRecords has removed since the previous page.
    deleted_offsets: i64,
    /// The offsets beyond `look_ahead`, in the partitions that have first responded for this page.
    unchecked_offsets: i64,
    /// The partitions whose leaders responded.
    partitions: Vec<SearchedPartition>,
    /// The partitions that failed. The next page tries them again from the same position.
    errors: Vec<RecordsError>,
    /// With `groups=true`: why some groups are missing.
    #[serde(skip_serializing_if = "Option::is_none")]
    group_errors: Option<Vec<String>>,
}

#[derive(Serialize, ToSchema)]
struct SearchedPartition {
    topic_name: String,
    partition_id: i32,
    /// The log start offset.
    start_offset: i64,
    /// The last stable offset, or with `read_uncommitted` the high watermark.
    end_offset: i64,
    /// This partition's part of the page's `remaining_offsets`.
    remaining_offsets: i64,
}

/// Browse, search or tail a topic (not part of Confluent's API)
///
/// Each partition is read in offset order, and partitions are merged by timestamp. A page that
/// reaches a limit may be short or empty: repeat the request with `cursor` until that is null. Any
/// node can continue a search, and no record is skipped or repeated. A search covers up to 10,000
/// partitions, and a page ends after about 1 MiB.
///
/// If no partition responds for the first page, the response is a problem, except for a tail.
/// Check `errors`, and pause before the next page tries those partitions again. A search never
/// passes over what it cannot read: seek past a batch that cannot be decoded, and start again after
/// an unclean election has truncated the log.
///
/// A node runs filters on at most two cores, on which principals take turns, and does not interrupt
/// a filter inside a record. One client's waiting tails take at most an eighth of a node's
/// connections, and further ones get 429. A partition that is added or becomes available during a
/// tail starts at the timestamp at which the tail began.
#[utoipa::path(
    post,
    path = "/v3/clusters/{cluster_id}/topics/{topic_name}/records:search",
    request_body = RecordSearch,
    responses((status = 200, body = RecordSearchPage))
)]
async fn search_records(
    State(api): State<Api>,
    scope: Scope,
    JsonBody(request): JsonBody<RecordSearch>,
) -> Result<Response, Problem> {
    search(api, scope, request).await
}

/// Search several topics (not part of Confluent's API)
///
/// Like the search of one topic, for up to 1,000 topics with 10,000 partitions in all. A name
/// without `*` needs Read on that topic. A name with `*` selects the topics that the caller may
/// read when the search starts, and gets 404 if there is none.
#[utoipa::path(
    post,
    path = "/v3/clusters/{cluster_id}/records:search",
    request_body = RecordSearch,
    responses((status = 200, body = RecordSearchPage))
)]
async fn search_topics(
    State(api): State<Api>,
    scope: Scope,
    JsonBody(request): JsonBody<RecordSearch>,
) -> Result<Response, Problem> {
    search(api, scope, request).await
}

async fn search(api: Api, mut scope: Scope, mut request: RecordSearch) -> Result<Response, Problem> {
    let threads = FilterThreads { slots: &api.filter_threads, tenant: (&scope.caller).into() };
    let query = Arc::new(page_query(&mut request, threads).await?);
    let mut memory = api.memory.hold_for((&scope.caller).into());
    let mut tail_permit = None;
    let page = loop {
        let page = read_page(&api, &scope, &request, query.clone(), &mut memory).await?;
        // The first page of a tail returns at once, so that the client knows that it has started.
        let may_wait = request.order == Some(RecordOrder::Tail) && request.cursor.is_some();
        let is_idle = page.scanned_records == 0 && page.deleted_offsets == 0;
        if !may_wait || !is_idle || Instant::now() + TAIL_INTERVAL > query.deadline {
            break page;
        }
        if tail_permit.is_none() {
            tail_permit = Some(api.tails.try_take((&scope.caller).into()).ok_or_else(|| too_many_tails(&api))?);
        }
        request.cursor = page.cursor;
        memory.release();
        tokio::time::sleep(TAIL_INTERVAL).await;
        scope.caller.check_login()?;
        scope.refresh();
    };
    let json = off_runtime(move || serde_json::to_vec(&page).expect("a page holds only text and numbers"));
    let json = json.await?;
    memory.grow_to(json.len())?;
    Ok(([(header::CONTENT_TYPE, "application/json")], memory.into_body(json)).into_response())
}

async fn page_query(request: &mut RecordSearch, threads: FilterThreads<'_>) -> Result<PageQuery, Problem> {
    let max_time_ms = in_range("max_time_ms", request.max_time_ms.unwrap_or(1000), 1..=20_000)?;
    let key = key(request)?;
    request.decode.get_or_insert(key.is_some() || request.filter.as_ref().is_some_and(RecordFilter::compares_fields));
    let matcher = match request.filter.take() {
        Some(filter) => {
            let thread = threads.take().await?;
            let compile = move || {
                let _thread = thread;
                Matcher::new(filter)
            };
            Some(off_runtime(compile).await??)
        }
        None => None,
    };
    let is_backward = request.order.is_none_or(|order| order == RecordOrder::Newest);
    let until_ms = request.timestamp_ms.filter(|_| is_backward);
    let is_filtered = key.is_some() || matcher.is_some() || until_ms.is_some();
    Ok(PageQuery {
        is_backward,
        until_ms,
        limit: in_range("limit", request.limit.unwrap_or(super::LIMIT), 1..=super::LIMIT_MAX)?,
        truncate_bytes: request.truncate_bytes.unwrap_or(usize::MAX),
        fetch_bytes: if is_filtered { FETCH_BYTES as usize } else { BROWSE_FETCH_BYTES },
        max_bytes: in_range("max_bytes", request.max_bytes.unwrap_or(64 << 20), 1..=1 << 30)?,
        deadline: Instant::now() + Duration::from_millis(max_time_ms.into()),
        key,
        matcher,
    })
}

fn key(request: &RecordSearch) -> Result<Option<Vec<u8>>, Problem> {
    let invalid = |error| Problem::bad_request(format!("key_base64: {error}"));
    match (&request.key, &request.key_base64) {
        (Some(_), Some(_)) => Err(Problem::bad_request("key and key_base64 cannot be used together")),
        (None, Some(encoded)) => BASE64.decode(encoded).map(Some).map_err(invalid),
        (text, None) => Ok(text.clone().map(String::into_bytes)),
    }
}

fn seek(request: &RecordSearch, cursor: &Cursor) -> Result<Option<Seek>, Problem> {
    Ok(match (request.offset, request.timestamp_ms) {
        (Some(_), Some(_)) => return Err(Problem::bad_request("offset and timestamp_ms cannot be used together")),
        (Some(offset), None) => Some(Seek::Offset(in_range("offset", offset, 0..=i64::MAX)?)),
        (None, Some(time)) => Some(Seek::Timestamp(in_range("timestamp_ms", time, 0..=i64::MAX)?)),
        // A partition that joins a tail late may already have records that belong to it.
        (None, None) => (cursor.order == RecordOrder::Tail && request.cursor.is_some())
            .then_some(Seek::Timestamp(cursor.started_ms.max(0))),
    })
}

async fn read_page(
    api: &Api,
    scope: &Scope,
    request: &RecordSearch,
    query: Arc<PageQuery>,
    memory: &mut Reservation,
) -> Result<RecordSearchPage, Problem> {
    let order = request.order.unwrap_or(RecordOrder::Newest);
    let previous = request.cursor.as_deref().map(|text| TopicCursor::decode_all(text, order)).transpose()?;
    let topics = selection::topics(scope, request.topics.as_deref(), previous.as_deref())?;
    let partitions = selection::partitions(&topics, request.partitions.as_deref())?;
    let mut cursor = Cursor::new(&topics, order, previous)?;
    if !cursor.partitions.keys().all(|partition| partitions.contains(partition)) {
        return Err(Problem::bad_request("cursor: it comes from a search of other partitions"));
    }
    let isolation = match request.read_uncommitted {
        Some(true) => IsolationLevel::ReadUncommitted,
        _ => IsolationLevel::ReadCommitted,
    };
    let share = (LOOK_AHEAD_OFFSETS / partitions.len().max(1)).max(LOOK_AHEAD_OFFSETS_MIN);
    let look_ahead = in_range("look_ahead", request.look_ahead.unwrap_or(share as i64), 0..=i64::MAX)?;
    let reader = TopicReader { api, kafka: scope.caller.kafka(), image: &scope.image, isolation };
    let offsets = reader.offsets(&partitions, &cursor, seek(request, &cursor)?).await;

    let is_tail = order == RecordOrder::Tail;
    let mut logs = Vec::new();
    let mut errors = BTreeMap::new();
    let mut deleted_offsets = 0_i64;
    let mut unchecked_offsets = 0_i64;
    for (partition, result) in offsets {
        match result {
            Ok(mut log) => {
                if query.until_ms.is_some() {
                    unchecked_offsets = unchecked_offsets.saturating_add(log.look_ahead(look_ahead));
                }
                let unread = cursor.partitions.entry(partition.clone()).or_insert_with(|| log.initial_range(order));
                if is_tail {
                    unread.high = log.end;
                }
                deleted_offsets = deleted_offsets.saturating_add(unread.skip_deleted(log.start));
                logs.push((partition, log));
            }
            // A partition that has been read to its end does not need its leader.
            Err(_) if !is_tail && cursor.partitions.get(&partition).is_some_and(|unread| unread.count() == 0) => {}
            Err(error) => {
                errors.insert(partition, Problem::from(error));
            }
        }
    }
    if logs.is_empty() && !is_tail && request.cursor.is_none() {
        let errors = errors.iter().map(|(id, error)| RecordsError::new(&id.topic, id.partition, error.clone()));
        if let Some(problem) = RecordsError::of_all(&errors.collect::<Vec<_>>()) {
            return Err(problem);
        }
    }
    let merger = Merger {
        source: &reader,
        decompressors: &api.decompressors,
        filter_threads: FilterThreads { slots: &api.filter_threads, tenant: (&scope.caller).into() },
        query,
        decoder: Decoder::new(&scope.caller, request.decode),
    };
    let mut page = merger.page(&mut cursor.partitions, errors, memory).await;
    let group_errors = match request.groups {
        Some(true) => Some(groups::add_groups(api, &scope.caller, &mut page.records).await),
        _ => None,
    };
    memory
        .grow_to(page.records.iter().map(|found| found.size_in_memory() * SHOWN_COST + found.escape_bytes()).sum())?;

    let remaining_offsets = cursor.partitions.values().map(UnreadRange::count).fold(0, i64::saturating_add);
    let searched = logs.into_iter().map(|(id, log)| SearchedPartition {
        topic_name: id.topic.to_string(),
        partition_id: id.partition,
        start_offset: log.start,
        end_offset: log.end,
        remaining_offsets: cursor.partitions.get(&id).map_or(0, UnreadRange::count),
    });
    Ok(RecordSearchPage {
        cursor: (is_tail || remaining_offsets > 0 || !page.errors.is_empty()).then(|| cursor.encode(&topics)),
        records: page.records,
        scanned_records: page.scanned_records,
        scanned_bytes: page.scanned_bytes,
        remaining_offsets,
        deleted_offsets,
        unchecked_offsets,
        partitions: searched.collect(),
        errors: page.errors.into_iter().map(|(id, error)| RecordsError::new(&id.topic, id.partition, error)).collect(),
        group_errors,
    })
}

fn too_many_tails(api: &Api) -> Problem {
    metrics::counter!("rookery_admin_requests_refused_total").increment(1);
    let limit = api.bounds.tails();
    let detail = format!("this node has reached its limit of {limit} waiting tails: retry, or use another node");
    Problem::new(StatusCode::TOO_MANY_REQUESTS, detail)
}
