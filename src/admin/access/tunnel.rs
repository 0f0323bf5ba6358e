//! Runs an HTTP API request that arrived over an authenticated Kafka connection
//! (`security/tunnel.rs`).

use super::ClientConnection;
use axum::Router;
use axum::body::{Body, HttpBody, to_bytes};
use axum::http::{Request, header};
use futures_util::FutureExt;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use rookery_base::principal::Principal;
use rookery_security::Security;
use rookery_security::tunnel::{RESPONSE_BYTES_MAX, Routes, TunnelRequest, TunnelResponse};
use std::net::IpAddr;
use std::sync::Arc;

/// The size limit of a streamed response, which is buffered here outside any memory pool.
const STREAM_BYTES_MAX: usize = 64 << 10;

/// Offers `app` to the Kafka handlers until the result is dropped.
pub fn open(security: &Security, app: Router) -> Arc<Routes> {
    let routes: Arc<Routes> = Arc::new(move |principal, address, listener, request| {
        run(app.clone(), principal, address, listener, request).boxed()
    });
    if security.http.is_tunnel_enabled {
        security.http.tunnel.open(&routes);
    }
    routes
}

pub async fn run(
    app: Router,
    principal: Principal,
    address: IpAddr,
    listener: Arc<str>,
    request: TunnelRequest,
) -> TunnelResponse {
    let connection = ClientConnection {
        kafka_login: Some((principal, listener)),
        ..ClientConnection::plaintext(address.to_canonical())
    };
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
