//! Writing records: one, or a stream of them, each answered in its turn.
//!
//! What has come is written in rounds: the records of a round go out together, one batch for each partition, and are answered before the
//! next round begins. So a stream needs no more room than a round, and a fast one makes large batches.

use super::super::memory::{BODY_COST, Held};
use super::super::{Api, Problem};
use super::objects::Objects;
use super::scope::Scope;
use super::writer::{ProduceRequest, Writer, WrittenRecord};
use axum::Json;
use axum::body::{Body, BodyDataStream};
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use serde::Serialize;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout_at};
use utoipa::openapi::{RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default().routes(routes!(produce_records))
}

/// Of a record, in JSON. What the topic allows is the broker's to say.
const RECORD_BYTES_MAX: usize = 2 << 20;
/// Of a round with more than one record: below what topics take as one batch by default.
const ROUND_BYTES: usize = 512 << 10;
/// The smallest records are much larger in memory, and in the answer.
const ROUND_RECORDS: usize = 1000;

/// What became of a record.
#[derive(Serialize)]
struct ProduceResponse {
    /// 200 if it is written, else what went wrong, as in a problem document.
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
/// in-sync replicas have the record. The HTTP status is 200 even if records fail, so check each
/// `error_code`. A stream is closed after 30 seconds without a record.
#[utoipa::path(
    post,
    path = "/v3/clusters/{cluster_id}/topics/{topic_name}/records",
    request_body = ProduceRequest,
    responses((status = 200, body = ProduceResponse))
)]
async fn produce_records(State(api): State<Api>, scope: Scope, body: Body) -> Result<Response, Problem> {
    scope.topic()?;
    let busy = |_| Problem::unavailable("this node has too many open produce streams: retry, or use another node");
    let mut writing = Writing {
        _place: api.streams.clone().try_acquire_owned().map_err(busy)?,
        memory: api.memory.hold(),
        incoming: body.into_data_stream(),
        objects: Objects::new(RECORD_BYTES_MAX),
        writer: Writer::new(scope),
        record_time: api.bounds.body_time,
        ended: false,
    };
    // A body that does not even begin with a record is an error of its own.
    let first = match writing.gather().await {
        (records, Some(problem)) if records.is_empty() => return Err(problem),
        (records, None) if records.is_empty() => {
            let detail = "the request body is empty: at least one record is needed";
            return Err(Problem::new(StatusCode::UNPROCESSABLE_ENTITY, detail));
        }
        (records, problem) => writing.answer(&records, problem).await,
    };
    let rest = stream::unfold(writing, |mut writing| async {
        let (records, problem) = writing.gather().await;
        let is_over = records.is_empty() && problem.is_none();
        if is_over { None } else { Some((writing.answer(&records, problem).await, writing)) }
    });
    let answers = stream::iter([first]).chain(rest).map(Ok::<Bytes, Infallible>);
    Ok(([(header::CONTENT_TYPE, "application/json")], Body::from_stream(answers)).into_response())
}

/// A stream of records on its way to a topic.
struct Writing {
    _place: OwnedSemaphorePermit,
    /// For what has come and is not written.
    memory: Held,
    incoming: BodyDataStream,
    objects: Objects,
    writer: Writer,
    /// A stream in which no record comes for so long is over.
    record_time: Duration,
    ended: bool,
}

impl Writing {
    /// Write the records of a round: the answers. What is wrong behind them ends the stream.
    async fn answer(&mut self, records: &[Bytes], problem: Option<Problem>) -> Bytes {
        self.ended |= problem.is_some();
        let mut results = self.writer.write(records.iter().map(|record| read(record)).collect()).await;
        results.extend(problem.map(Err));
        let mut out = Vec::new();
        for result in results {
            serde_json::to_writer(&mut out, &ProduceResponse::from(result)).expect("it holds only text and numbers");
            out.push(b'\n');
        }
        out.into()
    }

    /// At least one record, and all that have come with it and fit a round; and what is wrong with the stream behind them.
    async fn gather(&mut self) -> (Vec<Bytes>, Option<Problem>) {
        let (mut records, mut bytes) = (Vec::new(), 0);
        let deadline = Instant::now() + self.record_time;
        if self.objects.is_at_end() {
            // Its buffer goes, too.
            self.objects = Objects::new(RECORD_BYTES_MAX);
            self.memory.release();
        }
        while !self.ended {
            match self.objects.ready() {
                Err(problem) => return (records, Some(problem)),
                Ok(Some(length))
                    if records.is_empty() || (bytes + length <= ROUND_BYTES && records.len() < ROUND_RECORDS) =>
                {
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
                // Whoever has gone reads no answer either.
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

fn read(json: &[u8]) -> Result<ProduceRequest, Problem> {
    let read = Json::from_bytes(json).map_err(|error| Problem::bad_request(error.body_text()));
    read.map(|Json(record)| record)
}
