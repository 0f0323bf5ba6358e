//! Runs an HTTP API request that arrived over an authenticated Kafka connection
//! (`security/tunnel.rs`).

use super::ClientConnection;
use crate::bounds::Bounds;
use axum::Router;
use axum::body::{Body, Bytes, HttpBody, to_bytes};
use axum::http::{Request, header};
use futures_util::FutureExt;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use rookery_base::fairness::{Slot, Slots, Tenant};
use rookery_security::Security;
use rookery_security::tunnel::{KafkaLogin, RESPONSE_BYTES_MAX, Reach, Routes, TunnelRequest, TunnelResponse};
use std::sync::Arc;

/// The size limit of a streamed response, which is buffered here outside any memory pool.
const STREAM_BYTES_MAX: usize = 64 << 10;

/// Offers `app` to the Kafka handlers until the result is dropped.
pub fn open(security: &Security, app: Router, bounds: Bounds) -> Arc<Routes> {
    let slots = Arc::new(Slots::new(bounds.connections, bounds.kafka_requests_per_user()));
    let routes: Arc<Routes> =
        Arc::new(move |login, request| run_in_slot(app.clone(), slots.clone(), login, request).boxed());
    if security.http.is_tunnel_enabled {
        security.http.tunnel.open(&routes);
    }
    routes
}

/// A response that keeps its slot until it is written.
struct InSlot {
    body: Bytes,
    _slot: Slot,
}

impl AsRef<[u8]> for InSlot {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

/// Bounds the concurrent requests as the HTTP port bounds its connections, on which the API's
/// memory limits rely. An administrator needs no slot, so other users cannot lock it out.
async fn run_in_slot(
    app: Router,
    slots: Arc<Slots<Tenant>>,
    login: KafkaLogin,
    request: TunnelRequest,
) -> TunnelResponse {
    if login.reach == Reach::Everything {
        return run(app, login, request).await;
    }
    let Some(slot) = slots.try_take(Tenant::client(&login.principal, login.address)) else {
        metrics::counter!("rookery_admin_requests_refused_total").increment(1);
        let detail = "this node has reached its limit of API requests, in total or for your user: retry, or use \
                      another node";
        return TunnelResponse::error(503, detail);
    };
    let response = run(app, login, request).await;
    TunnelResponse { body: Bytes::from_owner(InSlot { body: response.body, _slot: slot }), ..response }
}

pub async fn run(app: Router, login: KafkaLogin, request: TunnelRequest) -> TunnelResponse {
    let address = login.address.to_canonical();
    let connection = ClientConnection { kafka_login: Some(login), ..ClientConnection::plaintext(address) };
    let (method, path) = request.target.split_once(' ').unwrap_or_default();
    let head = Request::builder().method(method).uri(path).header(header::CONTENT_TYPE, "application/json");
    let Ok(mut request) = head.extension(Arc::new(connection)).body(Body::from(request.body)) else {
        return TunnelResponse::error(400, "invalid method or path");
    };
    crate::segment::restore_dots(request.uri_mut());
    crate::registry::dialect::normalize_path(&mut request);
    let Ok(response) = TowerToHyperService::new(app).call(request).await;
    let status = response.status().as_u16();
    let limit = if response.body().size_hint().exact().is_some() { RESPONSE_BYTES_MAX } else { STREAM_BYTES_MAX };
    match to_bytes(response.into_body(), limit).await {
        Ok(body) => TunnelResponse::new(status, body),
        Err(error) => TunnelResponse::error(500, &format!("cannot send the response on a Kafka listener: {error}")),
    }
}
