//! Admits a request for the HTTP API that arrives on a Kafka listener (`security/tunnel.rs`).

use super::{Handlers, member_export, user_export};
use crate::net::{ConnectionInfo, Handled, LoginKind, Reply, Session};
use bytes::Bytes;
use rookery_base::memory::MemoryReservation;
use rookery_raft::record::AclOperation::Alter;
use rookery_security::acl::{Action, Decision};
use rookery_security::tunnel::{PREVIEW_TARGET, TunnelRequest, TunnelResponse};

pub fn handle(
    handlers: &Handlers,
    connection: &ConnectionInfo,
    session: &Session,
    frame: Bytes,
    held: MemoryReservation,
) -> Handled {
    let Some((correlation_id, request)) = TunnelRequest::decode(frame) else {
        return Handled::Close("invalid request for the admin API".to_owned());
    };
    let reply =
        move |response: TunnelResponse| Handled::Reply(Reply { frame: response.encode(correlation_id), held: None });
    if request.target == rookery_mirror::member_export::TARGET {
        let response = member_export::handle(handlers, session);
        return Handled::Later(Box::pin(async move {
            let _held = held;
            reply(response.await)
        }));
    }
    // Not a denial for the audit log: every command tries this before the HTTP port.
    let image = handlers.broker.image();
    let address = connection.peer.ip();
    let is_admin = match handlers.authorizer() {
        Some(authorizer) => match authorizer.decide(&image.acls, &session.principal, address, Action::cluster(Alter)) {
            Decision::SuperUser => true,
            // In the log-only mode, any client can create this ACL.
            Decision::Allowed(_) => authorizer.is_enforcing(),
            Decision::NoAclOnResource
            | Decision::Denied(_)
            | Decision::MayBeDenied(_)
            | Decision::NoMatch
            | Decision::SchemasGuarded(_) => false,
        },
        None => handlers.security.as_ref().is_some_and(|security| security.http.is_super_user(&session.principal)),
    };
    let is_export = request.target == rookery_mirror::user_export::TARGET;
    let is_preview = request.target == PREVIEW_TARGET;
    let may_use_api = is_admin && matches!(session.login, LoginKind::Sasl | LoginKind::Certificate);
    if !is_preview && !may_use_api {
        if is_export {
            user_export::audit_denial(handlers, connection, session);
        }
        let detail =
            "on a Kafka listener, the admin API needs a super user or an enforced ACL for Alter on the cluster";
        return reply(TunnelResponse::error(403, detail));
    }
    let Some(routes) = handlers.security.as_ref().and_then(|security| security.http.tunnel.routes()) else {
        // A client retries a preview after 503.
        let status = if is_preview { 501 } else { 503 };
        return reply(TunnelResponse::error(status, "the admin API is off here: see http.over.kafka.enable"));
    };
    if is_export {
        let response = user_export::handle(handlers, connection, session, request.body);
        return Handled::Later(Box::pin(async move {
            let _held = held;
            reply(response.await)
        }));
    }
    let principal = session.principal.clone();
    let listener = connection.listener.clone();
    Handled::Later(Box::pin(async move {
        let _held = held;
        reply(routes(principal, address, listener, request).await)
    }))
}
