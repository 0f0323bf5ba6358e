//! Admits a request for the HTTP API that arrives on a Kafka listener (`security/tunnel.rs`).

use super::Handlers;
use crate::net::{ConnectionInfo, Handled, LoginKind, Reply, Session};
use bytes::Bytes;
use rookery_base::memory::Held;
use rookery_raft::record::AclOperation::Alter;
use rookery_security::acl::{Access, Action};
use rookery_security::tunnel::{TunnelRequest, TunnelResponse};

pub fn handle(
    handlers: &Handlers,
    connection: &ConnectionInfo,
    session: &Session,
    frame: Bytes,
    held: Held,
) -> Handled {
    let Some((correlation_id, request)) = TunnelRequest::decode(frame) else {
        return Handled::Close("invalid request for the admin API".to_owned());
    };
    let reply =
        move |response: TunnelResponse| Handled::Reply(Reply { frame: response.encode(correlation_id), held: None });
    // Not a denial for the audit log: every command tries this before the HTTP port.
    let image = handlers.broker.image();
    let address = connection.peer.ip();
    let authorizer = handlers.security.as_ref().and_then(|security| security.cluster_authorizer.current(&image));
    let may_alter = authorizer.is_none_or(|authorizer| {
        let access = Access::new(authorizer, session.principal.clone(), address, connection.listener.clone());
        access.is_granted(&image.acls, Action::cluster(Alter))
    });
    if !may_alter || !matches!(session.login, LoginKind::Sasl | LoginKind::Certificate) {
        return reply(TunnelResponse::error(403, "on a Kafka listener, the admin API needs Alter on the cluster"));
    }
    let Some(routes) = handlers.security.as_ref().and_then(|security| security.http.tunnel.routes()) else {
        return reply(TunnelResponse::error(503, "the admin API is off here: see http.over.kafka.enable"));
    };
    let principal = session.principal.clone();
    Handled::Later(Box::pin(async move {
        let _held = held;
        reply(routes(principal, address, request).await)
    }))
}
