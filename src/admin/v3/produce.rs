//! Produces one record or a stream of records, with one result per record, in order.
//!
//! Records are written in rounds. The records of a round are sent together, in one batch per
//! partition, and their results are returned before the next round begins. So a stream needs memory
//! for only one round, and a fast stream makes large batches.
//!
//! The status of a stream precedes its results, so it is 200. That of a body with a known length
//! waits for the first written record, and is an error if there is none.

use super::super::memory::{BODY_COST, Reservation};
use super::super::{Api, Problem};
use super::objects::Objects;
use super::scope::Scope;
use super::writer::{ProduceRequest, Writer, WrittenRecord, check_formats, fits_round};
use crate::body::{WholeBody, discard, is_gzip, refuse};
use crate::routing::routes;
use axum::Json;
use axum::body::{Body, BodyDataStream};
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use rookery_base::fairness::Slot;
use serde::Serialize;
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use utoipa::openapi::{RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};
use utoipa_axum::router::OpenApiRouter;

/// Bounds the errors that wait for the status of their response.
const HELD_ERROR_BYTES_MAX: usize = 256 << 10;

type Results = Vec<Result<WrittenRecord, Problem>>;

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default().routes(routes!(produce_records))
}

/// The result for one record. Its schema is written by hand, below.
#[derive(Serialize)]
struct ProduceResponse {
    /// 200 if the record is written; otherwise the error, as in a problem document.
    error_code: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<String>,
    #[serde(flatten)]
    written: Option<WrittenRecord>,
}

/// The derived schema would require the flattened fields, which a rejected record lacks.
impl PartialSchema for ProduceResponse {
    fn schema() -> RefOr<Schema> {
        let mut schema = WrittenRecord::schema();
        if let RefOr::T(Schema::Object(object)) = &mut schema {
            let description = "The result for one record. If `error_code` is 200, the other fields describe the \
                               written record. Otherwise there is only `message`, as in a problem document.";
            object.description = Some(description.to_owned());
            object.properties.insert("error_code".to_owned(), u32::schema());
            object.properties.insert("message".to_owned(), String::schema());
            object.required = vec!["error_code".to_owned()];
        }
        schema
    }
}

impl ToSchema for ProduceResponse {
    fn schemas(schemas: &mut Vec<(String, RefOr<Schema>)>) {
        WrittenRecord::schemas(schemas);
    }
}

impl From<Result<WrittenRecord, Problem>> for ProduceResponse {
    fn from(result: Result<WrittenRecord, Problem>) -> Self {
        match result {
            Ok(written) => Self { error_code: StatusCode::OK.as_u16().into(), message: None, written: Some(written) },
            Err(problem) => Self { error_code: problem.error_code, message: Some(problem.message), written: None },
        }
    }
}

/// Produce one record or a stream of records
///
/// The response has one JSON object per record, in request order. Its `error_code` is 200 once all
/// in-sync replicas have the record. If no record of a body with `Content-Length` is written, the
/// response is a problem instead. Otherwise the status is 200, so check the `error_code` of each of
/// several records, and in a chunked stream. A stream is closed after 30 seconds without a record.
/// A record can have 32,768 headers.
#[utoipa::path(
    post,
    path = "/v3/clusters/{cluster_id}/topics/{topic_name}/records",
    request_body = ProduceRequest,
    responses((status = 200, body = ProduceResponse))
)]
async fn produce_records(
    State(api): State<Api>,
    scope: Scope,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    scope.topic()?;
    let busy = || Problem::unavailable("this node has too many open produce streams: retry, or use another node");
    let slot = api.streams.try_take((&scope.caller).into()).ok_or_else(busy)?;
    let mut objects = Objects::new(api.memory.produce_bytes_max());
    let is_compressed = is_gzip(&headers)?;
    let is_stream = !is_compressed && !headers.contains_key(header::CONTENT_LENGTH);
    let (body, memory) = if is_compressed {
        let whole = WholeBody::read(&api, &scope.caller, &headers, body).await?;
        objects.push(&whole.bytes);
        (Body::empty(), whole.memory)
    } else {
        (body, api.memory.hold_for((&scope.caller).into()))
    };
    let mut producing = ProduceStream {
        _slot: slot,
        memory,
        incoming: body.into_data_stream(),
        objects,
        writer: Writer::new(scope),
        record_time: api.bounds.body_time,
        ended: false,
    };
    // A body that does not even begin with a record is an error of its own.
    let mut first = match producing.gather().await {
        (records, Some(problem)) if records.is_empty() => {
            producing.objects.clear();
            producing.memory.release();
            return Err(refuse(producing.incoming, problem).await);
        }
        (records, None) if records.is_empty() => {
            let detail = "the request body is empty: at least one record is needed";
            return Err(Problem::new(StatusCode::UNPROCESSABLE_ENTITY, detail));
        }
        (records, problem) => producing.write(records, problem).await,
    };
    if !is_stream {
        let has_ended = producing.continue_until_written(&mut first).await;
        if let Some(problem) = failure_of(&first) {
            let problem = if has_ended { problem } else { problem.with_note("the rest of the body was not read") };
            producing.objects.clear();
            producing.memory.release();
            if problem.status != StatusCode::REQUEST_TIMEOUT {
                discard(producing.incoming).await;
            }
            return Err(problem);
        }
    }
    let rest = stream::unfold(producing, |mut producing| async { Some((producing.next_round().await?, producing)) });
    let lines = stream::iter([first]).chain(rest).map(|results| Ok::<Bytes, Infallible>(json_lines(results)));
    Ok(([(header::CONTENT_TYPE, "application/json")], Body::from_stream(lines)).into_response())
}

/// The error of the whole request; `None` if a record is written.
pub(super) fn failure_of(results: &[Result<WrittenRecord, Problem>]) -> Option<Problem> {
    let problems: Option<Vec<&Problem>> = results.iter().map(|result| result.as_ref().err()).collect();
    Problem::of_all("records", problems?.into_iter().cloned())
}

fn json_lines(results: Results) -> Bytes {
    let mut out = Vec::new();
    for result in results {
        serde_json::to_writer(&mut out, &ProduceResponse::from(result)).expect("it holds only text and numbers");
        out.push(b'\n');
    }
    out.into()
}

/// The state of one produce request, whose body is read and written in rounds.
struct ProduceStream {
    _slot: Slot,
    /// Covers the bytes that are received and not yet written.
    memory: Reservation,
    incoming: BodyDataStream,
    objects: Objects,
    writer: Writer,
    /// The stream ends if no record arrives within this time.
    record_time: Duration,
    ended: bool,
}

impl ProduceStream {
    /// Adds rounds to `results` while all have failed, up to a limit. Returns whether the body has
    /// ended.
    async fn continue_until_written(&mut self, results: &mut Results) -> bool {
        let error_bytes = |results: &Results| -> Option<usize> {
            let problems = results.iter().map(|result| result.as_ref().err());
            problems.map(|problem| problem.map(|problem| problem.detail.len())).sum()
        };
        while let Some(bytes) = error_bytes(results) {
            let (records, problem) = self.gather().await;
            if records.is_empty() && problem.is_none() {
                return true;
            }
            if bytes > HELD_ERROR_BYTES_MAX {
                break;
            }
            results.extend(self.write(records, problem).await);
        }
        false
    }

    /// Reads and writes one round. `None` at the end of the body.
    async fn next_round(&mut self) -> Option<Results> {
        let (records, problem) = self.gather().await;
        if records.is_empty() && problem.is_none() { None } else { Some(self.write(records, problem).await) }
    }

    /// Writes the records of a round. A `problem` is reported after them, and ends the stream.
    async fn write(&mut self, records: Vec<Bytes>, problem: Option<Problem>) -> Results {
        self.ended |= problem.is_some();
        let records = records.into_iter().map(|record| parse_record(&record)).collect();
        if self.objects.is_at_end() {
            self.objects.clear();
        }
        let mut results = self.writer.write(records, &mut self.memory).await;
        results.extend(problem.map(Err));
        results
    }

    /// Waits for one record, and adds those that have already arrived and fit into the round. Also
    /// returns any error in the stream after them.
    async fn gather(&mut self) -> (Vec<Bytes>, Option<Problem>) {
        let (mut records, mut bytes) = (Vec::new(), 0);
        let deadline = Instant::now() + self.record_time;
        if self.objects.is_at_end() {
            self.memory.release();
        }
        while !self.ended {
            match self.objects.ready() {
                Err(problem) => return (records, Some(problem)),
                Ok(Some(length)) if fits_round(records.len(), bytes + length) => {
                    bytes += length;
                    records.push(self.objects.take());
                    continue;
                }
                Ok(_) if !records.is_empty() => break,
                Ok(_) => {}
            }
            match timeout_at(deadline, self.incoming.next()).await {
                Ok(Some(Ok(piece))) => {
                    self.objects.push(&piece);
                    if let Err(problem) = self.memory.grow_to(self.objects.bytes() * BODY_COST) {
                        return (records, Some(problem));
                    }
                }
                // The client has disconnected, so it would not read an error.
                Ok(Some(Err(_))) => self.ended = true,
                Ok(None) if self.objects.is_at_end() => self.ended = true,
                Ok(None) => return (records, Some(Problem::bad_request("the stream ends inside a record"))),
                Err(_) => {
                    let detail = format!("no record arrived within {:?}", self.record_time);
                    return (records, Some(Problem::new(StatusCode::REQUEST_TIMEOUT, detail)));
                }
            }
        }
        (records, None)
    }
}

fn parse_record(json: &[u8]) -> Result<ProduceRequest, Problem> {
    let parsed = Json::from_bytes(json).map_err(|error| Problem::bad_request(error.body_text()));
    let Json(record): Json<ProduceRequest> = parsed?;
    check_formats(record.key.as_ref(), record.value.as_ref()).map_err(Problem::bad_request)?;
    Ok(record)
}
