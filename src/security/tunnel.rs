//! Carries requests for the HTTP API over an authenticated Kafka connection.
//!
//! The commands then need only the login, certificates and port that Kafka's tools use.
//! `client/tunnel.rs` sends a request, `kafka/handlers/tunnel.rs` admits it, and
//! `admin/access/tunnel.rs` runs it. ApiVersions does not list the key, and an older broker closes
//! the connection.
//!
//! ```text
//! request  := key:i16  version:i16  correlation_id:i32  length:i32  "METHOD PATH"  body
//! response := correlation_id:i32  status:u16  unix_ms:i64  body
//! ```
//!
//! # Invariants
//!
//! 1. Only an authenticated client passes, and its [`Reach`] limits its routes, because the HTTP
//!    port may be hidden from Kafka's clients. A mirror's requests for users and memberships are no
//!    part of the HTTP API, and have their own rules (`kafka/handlers/{user,member}_export.rs`).
//! 2. The request is authorized and audited with the principal, groups and address of its
//!    connection, and counts against that principal's quotas.
//! 3. The one exception to 1 is [`PREVIEW_TARGET`], which an anonymous client may send too. It
//!    changes nothing, and authorizes all that it shows (`admin/previews`).

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rookery_base::clock;
use rookery_base::principal::Principal;
use rookery_protocol::codec::{Decoder, Encoder, Segments};
use std::net::IpAddr;
use std::sync::{Arc, Weak};

/// API key 32000, far above Kafka's, and version 0.
pub const KEY_AND_VERSION: [u8; 4] = [0x7d, 0, 0, 0];
/// The preview of a change that the client is about to make with a Kafka request.
pub const PREVIEW_TARGET: &str = "POST /admin/v1/previews";
/// The status (Misdirected Request) of a request beyond the client's [`Reach`]. It has not run.
pub const ONLY_ON_HTTP_PORT: u16 = 421;
/// The client id under which quotas count the HTTP API's requests.
pub const QUOTA_CLIENT_ID: &str = "rookery-http";
pub const RESPONSE_BYTES_MAX: usize = 255 << 20;
const TARGET_BYTES_MAX: usize = 32 << 10;

/// The routes that a client gets, if its ACLs allow them too. `admin/access/reach.rs` assigns them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reach {
    /// What Kafka's protocol offers for topics, groups and transactions, and reading their schemas.
    Kafka,
    /// Also diagnostics, clients and changes of schemas. For a cluster on which every right
    /// comes from an enforced ACL, so that an operator has granted it.
    Granted,
    /// For a super user, or a principal to which an enforced ACL gives Alter on the cluster.
    Everything,
}

/// The client of a Kafka connection.
#[derive(Clone)]
pub struct KafkaLogin {
    pub principal: Principal,
    pub address: IpAddr,
    pub listener: Arc<str>,
    pub reach: Reach,
}

pub struct TunnelRequest {
    /// Such as `GET /admin/v1/events?limit=5`.
    pub target: String,
    /// JSON, or empty.
    pub body: Bytes,
}

impl TunnelRequest {
    pub fn encode(&self, correlation_id: i32) -> Segments {
        let mut head = Encoder::new();
        head.slice(&KEY_AND_VERSION);
        head.i32(correlation_id);
        head.i32(i32::try_from(self.target.len()).unwrap_or(i32::MAX));
        head.slice(self.target.as_bytes());
        frame(head, &self.body)
    }

    /// Returns the correlation id and the request. `frame` has no length prefix.
    pub fn decode(frame: Bytes) -> Option<(i32, Self)> {
        let mut input = Decoder::new(frame);
        input.slice(KEY_AND_VERSION.len()).ok()?;
        let correlation_id = input.i32().ok()?;
        let length = usize::try_from(input.i32().ok()?).ok().filter(|length| *length <= TARGET_BYTES_MAX)?;
        let target = String::from_utf8(input.slice(length).ok()?.to_vec()).ok()?;
        Some((correlation_id, Self { target, body: input.slice(input.remaining()).ok()? }))
    }
}

pub struct TunnelResponse {
    pub status: u16,
    /// The broker's clock.
    pub unix_ms: i64,
    pub body: Bytes,
}

impl TunnelResponse {
    pub fn new(status: u16, body: Bytes) -> Self {
        Self { status, unix_ms: clock::unix_ms(), body }
    }

    pub fn error(status: u16, detail: &str) -> Self {
        Self::new(status, serde_json::json!({ "detail": detail }).to_string().into())
    }

    pub fn encode(&self, correlation_id: i32) -> Segments {
        let mut head = Encoder::new();
        head.i32(correlation_id);
        head.u16(self.status);
        head.i64(self.unix_ms);
        frame(head, &self.body)
    }

    pub fn decode(frame: Bytes, correlation_id: i32) -> Option<Self> {
        let mut input = Decoder::new(frame);
        input.i32().ok().filter(|id| *id == correlation_id)?;
        Some(Self { status: input.u16().ok()?, unix_ms: input.i64().ok()?, body: input.slice(input.remaining()).ok()? })
    }
}

fn frame(head: Encoder, body: &Bytes) -> Segments {
    let mut out = Encoder::new();
    out.i32(i32::try_from(head.len() + body.len()).unwrap_or(i32::MAX));
    out.slice(&head.into_bytes());
    out.bytes(body);
    out.into_segments()
}

/// Runs a request for a client.
pub type Routes = dyn Fn(KafkaLogin, TunnelRequest) -> BoxFuture<'static, TunnelResponse> + Send + Sync;

/// Where the Kafka handlers find the HTTP API, for as long as it runs.
#[derive(Default)]
pub struct Endpoint(Mutex<Option<Weak<Routes>>>);

impl Endpoint {
    pub fn open(&self, routes: &Arc<Routes>) {
        *self.0.lock() = Some(Arc::downgrade(routes));
    }

    pub fn routes(&self) -> Option<Arc<Routes>> {
        self.0.lock().as_ref()?.upgrade()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_with_a_truncated_or_oversized_target_is_invalid() {
        let frame = |target: &str| {
            TunnelRequest { target: target.to_owned(), body: Bytes::new() }.encode(7).into_bytes().slice(4..)
        };
        let whole = frame("GET /");
        assert!((0..whole.len()).all(|length| TunnelRequest::decode(whole.slice(..length)).is_none()));
        assert!(TunnelRequest::decode(whole).is_some_and(|(id, request)| id == 7 && request.target == "GET /"));
        assert!(TunnelRequest::decode(frame(&"x".repeat(TARGET_BYTES_MAX + 1))).is_none());
    }
}
