//! Admits a request for the HTTP API that arrives on a Kafka listener (`security/tunnel.rs`).

use super::{Handlers, member_export, throttling, user_export};
use crate::net::{ConnectionInfo, Handled, LoginKind, Reply, Session};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use rookery_base::memory::MemoryReservation;
use rookery_raft::record::AclOperation::Alter;
use rookery_security::acl::{Action, Decision};
use rookery_security::tunnel::{KafkaLogin, PREVIEW_TARGET, Reach, TunnelRequest, TunnelResponse};
use std::net::IpAddr;
use std::sync::Arc;

/// Leaves the request to the connection's writer, so a connection runs one at a time.
pub fn handle(
    handlers: &Handlers,
    connection: &Arc<ConnectionInfo>,
    session: &Arc<Session>,
    frame: Bytes,
    held: MemoryReservation,
) -> Handled {
    let Some((correlation_id, request)) = TunnelRequest::decode(frame) else {
        return Handled::Close("invalid request for the admin API".to_owned());
    };
    let handlers = handlers.clone();
    let connection = connection.clone();
    let session = session.clone();
    Handled::Later(Box::pin(async move {
        let _held = held;
        // Admitted after the wait for a quota, during which an ACL may be revoked.
        let run = async { admit(&handlers, &connection, &session, request).await };
        let response = throttling::metered(&handlers, &connection, &session, run).await;
        Handled::Reply(Reply { frame: response.encode(correlation_id), held: None })
    }))
}

fn admit(
    handlers: &Handlers,
    connection: &ConnectionInfo,
    session: &Session,
    request: TunnelRequest,
) -> BoxFuture<'static, TunnelResponse> {
    let refuse = |status: u16, detail: &str| ready(TunnelResponse::error(status, detail)).boxed();
    if request.target == rookery_mirror::member_export::TARGET {
        return member_export::handle(handlers, session).boxed();
    }
    let address = connection.peer.ip();
    let is_export = request.target == rookery_mirror::user_export::TARGET;
    let is_preview = request.target == PREVIEW_TARGET;
    let reach = reach(handlers, session, address);
    if is_export && reach != Some(Reach::Everything) {
        user_export::audit_denial(handlers, connection, session);
        return refuse(403, "exporting users needs a super user or an enforced ACL for Alter on the cluster");
    }
    // Not a denial for the audit log: a command with TLS tries this before the HTTP port.
    let Some(reach) = reach.or(is_preview.then_some(Reach::Kafka)) else {
        return refuse(403, "on a Kafka listener, the admin API needs a login");
    };
    let Some(routes) = handlers.security.as_ref().and_then(|security| security.http.tunnel.routes()) else {
        // A client retries a preview after 503.
        return refuse(if is_preview { 501 } else { 503 }, "the admin API is off here: see http.over.kafka.enable");
    };
    if is_export {
        return user_export::handle(handlers, connection, session, request.body).boxed();
    }
    routes(
        KafkaLogin { principal: session.principal.clone(), address, listener: connection.listener.clone(), reach },
        request,
    )
}

/// Which routes of the HTTP API the client may call. `None` if it has not authenticated.
fn reach(handlers: &Handlers, session: &Session, address: IpAddr) -> Option<Reach> {
    match session.login {
        LoginKind::Anonymous | LoginKind::Pending => return None,
        // The HTTP port takes no delegation token, so its holder has only Kafka's protocol.
        LoginKind::DelegationToken => return Some(Reach::Kafka),
        LoginKind::Sasl | LoginKind::Certificate => {}
    }
    let Some(authorizer) = handlers.authorizer() else {
        let is_super_user =
            handlers.security.as_ref().is_some_and(|security| security.http.is_super_user(&session.principal));
        return Some(if is_super_user { Reach::Everything } else { Reach::Kafka });
    };
    Some(match authorizer.decide(&handlers.broker.image().acls, &session.principal, address, Action::cluster(Alter)) {
        Decision::SuperUser => Reach::Everything,
        // In the log-only mode, any client can create this ACL.
        Decision::Allowed(_) if authorizer.is_enforcing() => Reach::Everything,
        _ if authorizer.denies_by_default() => Reach::Granted,
        _ => Reach::Kafka,
    })
}
