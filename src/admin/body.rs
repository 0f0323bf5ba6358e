//! Reads request bodies, plain or gzip, within limits on their size, time and memory.
//!
//! # Invariants
//!
//! 1. The size limit applies before and after decompression.
//! 2. Memory is counted for the bytes that have arrived or been decompressed, not for a length that
//!    the client announces.
//! 3. A route sees nothing of a gzip body until its checksum is verified.

use crate::blocking::off_runtime;
use crate::memory::{BODY_COST, Reservation};
use crate::registry::dialect::is_registry_path;
use crate::{Api, Caller, Problem};
use axum::RequestExt;
use axum::body::{Body, BodyDataStream};
use axum::extract::{DefaultBodyLimit, FromRequest, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::Next;
use axum::response::Response;
use flate2::bufread::MultiGzDecoder;
use futures_util::StreamExt;
use rookery_api::{CREATE_MIRROR_BYTES_MAX, IMPORT_BODY_BYTES_MAX};
use rookery_base::encoding::bom_length;
use rookery_base::untrusted_json::tree_bytes;
use std::io::Read;
use std::time::Duration;
use tokio::time::timeout;

const BODY_BYTES_MAX: usize = 1 << 20;
/// The body limit of the schema registry. A schema of 1 MiB grows when it is quoted in JSON.
const SCHEMA_BODY_BYTES_MAX: usize = 2 << 20;
/// The memory limit of a parsed JSON tree: about 6,000 objects, or 65,000 other values.
const TREE_BYTES_MAX: usize = 4 << 20;
/// The body limit of clients that have not logged in, which must not use up the memory for
/// requests.
const PUBLIC_BODY_BYTES_MAX: usize = 16 << 10;
const GZIP_STEP_BYTES: u64 = 32 << 10;
const DISCARD_TIMEOUT: Duration = Duration::from_secs(2);

/// The middleware. It waits for the whole body, except on produce routes, which read their own.
pub async fn read_ahead(
    State(api): State<Api>,
    caller: Caller,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    if is_produce(&caller) {
        return Ok(next.run(request).await);
    }
    let (head, body) = request.into_parts();
    let WholeBody { bytes, mut memory } = WholeBody::read(&api, &caller, &head.headers, body).await?;
    // Metadata, rules and configs are free-form.
    if is_registry_path(head.uri.path()) && !bytes.is_empty() {
        let tree = tree_bytes(&bytes);
        if tree > TREE_BYTES_MAX {
            return Err(Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "the request body has too many JSON values"));
        }
        memory.grow_to(bytes.len() * BODY_COST + tree)?;
    }
    let mut request = Request::from_parts(head, Body::from(bytes));
    // The extractors would apply a second limit, which is below that of an import.
    DefaultBodyLimit::disable().apply(&mut request);
    Ok(next.run(request).await)
}

fn is_produce(caller: &Caller) -> bool {
    let route = caller.route().strip_prefix("POST ").unwrap_or_default();
    route.starts_with("/topics/") || route.ends_with("/records") || route.ends_with("/records:batch")
}

fn has_schema(caller: &Caller) -> bool {
    let route = caller.route().strip_prefix("POST ").unwrap_or_default();
    is_registry_path(route)
}

/// A decompressed body without its byte-order mark. Produce routes take it as an extractor.
pub struct WholeBody {
    pub bytes: Vec<u8>,
    /// Covers [`BODY_COST`] times the body.
    pub memory: Reservation,
}

impl FromRequest<Api> for WholeBody {
    type Rejection = Problem;

    async fn from_request(mut request: Request, api: &Api) -> Result<Self, Problem> {
        let caller = request.extract_parts::<Caller>().await?;
        let (head, body) = request.into_parts();
        Self::read(api, &caller, &head.headers, body).await
    }
}

impl WholeBody {
    pub async fn read(api: &Api, caller: &Caller, headers: &HeaderMap, body: Body) -> Result<Self, Problem> {
        let bytes_max = match caller.identity().is_admitted {
            false => PUBLIC_BODY_BYTES_MAX,
            true if is_produce(caller) => api.memory.produce_bytes_max(),
            true if caller.route().starts_with("POST /admin/v1/schemas/import") => IMPORT_BODY_BYTES_MAX,
            true if caller.route() == "POST /admin/v1/mirrors" => CREATE_MIRROR_BYTES_MAX,
            true if has_schema(caller) => SCHEMA_BODY_BYTES_MAX,
            true => BODY_BYTES_MAX,
        };
        let mut pieces = body.into_data_stream();
        let empty = Self { bytes: Vec::new(), memory: api.memory.hold_for(caller.into()) };
        let gathered = timeout(api.bounds.body_time, empty.gather(&mut pieces, bytes_max)).await.map_err(|_| {
            let detail = format!("the request body did not arrive within {:?}", api.bounds.body_time);
            Problem::new(StatusCode::REQUEST_TIMEOUT, detail)
        })?;
        let mut whole = match gathered {
            Ok(whole) => whole,
            Err(problem) => return Err(refuse(pieces, problem).await),
        };
        if !whole.bytes.is_empty() && is_gzip(headers)? {
            whole = off_runtime(move || whole.decompress(bytes_max)).await??;
        }
        // RFC 8259, section 8.1: a JSON parser may ignore a byte-order mark.
        whole.bytes.drain(..bom_length(&whole.bytes)?);
        Ok(whole)
    }

    async fn gather(mut self, pieces: &mut BodyDataStream, bytes_max: usize) -> Result<Self, Problem> {
        while let Some(piece) = pieces.next().await {
            let piece =
                piece.map_err(|error| Problem::bad_request(format!("cannot read the request body: {error}")))?;
            // On a Kafka listener, the whole body is one piece.
            if piece.len() > bytes_max {
                return Err(too_large("the request body", bytes_max));
            }
            self.bytes.extend_from_slice(&piece);
            self.count("the request body", bytes_max)?;
        }
        Ok(self)
    }

    fn decompress(mut self, bytes_max: usize) -> Result<Self, Problem> {
        let compressed = std::mem::take(&mut self.bytes);
        let mut decoder = MultiGzDecoder::new(compressed.as_slice());
        let invalid = |error| Problem::bad_request(format!("the request body is not valid gzip: {error}"));
        while decoder.by_ref().take(GZIP_STEP_BYTES).read_to_end(&mut self.bytes).map_err(invalid)? > 0 {
            self.count("the decompressed request body", bytes_max)?;
        }
        Ok(self)
    }

    fn count(&mut self, subject: &str, bytes_max: usize) -> Result<(), Problem> {
        if self.bytes.len() > bytes_max {
            return Err(too_large(subject, bytes_max));
        }
        self.memory.grow_to(self.bytes.len() * BODY_COST)
    }
}

pub fn too_large(subject: &str, bytes_max: usize) -> Problem {
    let hint = if bytes_max > IMPORT_BODY_BYTES_MAX { ", the limit for this node's memory.budget" } else { "" };
    Problem::new(StatusCode::PAYLOAD_TOO_LARGE, format!("{subject} is larger than {bytes_max} bytes{hint}"))
}

/// Whether the `Content-Encoding` is gzip. Fails for another compression. Other values pass,
/// because some clients name a charset here.
pub fn is_gzip(headers: &HeaderMap) -> Result<bool, Problem> {
    let encoding = headers.get(header::CONTENT_ENCODING).and_then(|value| value.to_str().ok());
    match encoding.unwrap_or_default().to_ascii_lowercase().as_str() {
        "gzip" | "x-gzip" => Ok(true),
        other if other.contains(',') || ["br", "compress", "deflate", "lz4", "snappy", "zstd"].contains(&other) => {
            let detail = format!("content-encoding `{other}` is not supported: use gzip, or no compression");
            Err(Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, detail))
        }
        _ => Ok(false),
    }
}

/// Discards the rest of a body that does not fit. Otherwise a client that reads only after it has
/// sent everything gets a connection reset instead of `problem`.
pub async fn refuse(rest: BodyDataStream, problem: Problem) -> Problem {
    if problem.status == StatusCode::PAYLOAD_TOO_LARGE || problem.status == StatusCode::SERVICE_UNAVAILABLE {
        discard(rest).await;
    }
    problem
}

/// Reads the rest of a body, for a limited time.
pub async fn discard(mut rest: BodyDataStream) {
    let _ = timeout(DISCARD_TIMEOUT, async { while let Some(Ok(_)) = rest.next().await {} }).await;
}
