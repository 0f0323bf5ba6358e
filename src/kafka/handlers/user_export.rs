//! Sends the users and their credentials, in pages, to another cluster's mirror, which copies them
//! ([`rookery_mirror::user_export`]).
//!
//! # Invariants
//!
//! 1. Only a client that `tunnel` admits gets here, and only a listener with TLS sends a page. No
//!    route of the HTTP API has the credentials.
//! 2. Each page is audited before it is sent.
//! 3. A page has every change that was committed before its request, because a mirror deletes the
//!    users that a page lacks.

use super::Handlers;
use crate::net::{ConnectionInfo, Session};
use bytes::Bytes;
use rookery_mirror::user_export::{self, Export, ExportRequest};
use rookery_security::audit::Actor;
use rookery_security::tunnel::TunnelResponse;
use std::time::Duration;

const ACTION: &str = "ExportUsers";
const RESOURCE: &str = "Cluster:kafka-cluster";
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
const REQUEST_BYTES_MAX: usize = 32 << 10;

pub fn audit_denial(handlers: &Handlers, connection: &ConnectionInfo, session: &Session) {
    if let Some(security) = &handlers.security {
        let actor = Actor {
            principal: session.principal.as_str(),
            address: connection.peer.ip(),
            listener: &connection.listener,
        };
        security.audit.denial(actor, ACTION, "Alter", RESOURCE, None, true);
    }
}

pub fn handle(
    handlers: &Handlers,
    connection: &ConnectionInfo,
    session: &Session,
    body: Bytes,
) -> impl Future<Output = TunnelResponse> + use<> {
    let listener = connection.listener.clone();
    let security = handlers.security.clone().filter(|security| security.tls.listener(&listener).is_some());
    let broker = handlers.broker.clone();
    let principal = session.principal.clone();
    let address = connection.peer.ip();
    async move {
        let Some(security) = security else {
            return TunnelResponse::error(403, "users are exported only on a listener with TLS");
        };
        let request = (body.len() <= REQUEST_BYTES_MAX).then(|| serde_json::from_slice::<ExportRequest>(&body));
        let Some(Ok(request)) = request else { return TunnelResponse::error(422, "invalid request for users") };
        if !broker.catch_up(CATCH_UP_TIMEOUT).await {
            return TunnelResponse::error(503, "the broker cannot confirm that its metadata is current");
        }
        let image = broker.image();
        let Ok(export) = tokio::task::spawn_blocking(move || user_export::read(&image, &request)).await else {
            return TunnelResponse::error(503, "the broker is stopping");
        };
        if let Export::Page(page) = &export {
            let actor = Actor { principal: principal.as_str(), address, listener: &listener };
            let detail = format!("users={}", page.users.len());
            match security.audit.begin_changes(actor, ACTION, [(RESOURCE, detail.as_str())]) {
                Ok(entry) => entry.finish(None),
                Err(error) => return TunnelResponse::error(503, &error.to_string()),
            }
        }
        TunnelResponse::new(200, serde_json::to_vec(&export).expect("a page is plain data").into())
    }
}
