//! Runs the TLS handshake of a new connection, and prepares its SASL login.

use super::ConnectionInfo;
use super::login::Login;
use rookery_security::Security;
use rookery_security::audit::Actor;
use rookery_security::pending::PendingLogin;
use rookery_security::tls::{Accepted, Acceptor, HandshakeError, TlsStream};
use tokio::net::TcpStream;

pub(super) fn is_secured(security: &Security, listener: &str) -> bool {
    security.tls.listener(listener).is_some() || security.sasl.listener(listener).is_some()
}

pub(super) fn login(security: &Security, listener: &str, pending: PendingLogin) -> Login {
    Login { pending, certificate: None, sasl: security.sasl.listener(listener).cloned(), audit: security.audit.clone() }
}

/// Runs the TLS handshake, and puts the certificate's principal into `login`. Logs a failure.
pub(super) async fn handshake(
    acceptor: &Acceptor,
    tcp: TcpStream,
    info: &ConnectionInfo,
    login: &mut Login,
) -> Option<TlsStream> {
    let ConnectionInfo { peer, listener, .. } = info;
    let actor = Actor { principal: "", address: peer.ip(), listener };
    match login.pending.bound(acceptor.accept(tcp)).await {
        Ok(Ok(Accepted { stream, principal })) => {
            if let Some(principal) = &principal {
                login.audit.login(Actor { principal: principal.as_str(), ..actor }, "SSL", None);
            }
            login.certificate = principal;
            return Some(stream);
        }
        Ok(Err(error)) if HandshakeError::is_refusal(&error) => {
            let reason = error.to_string();
            tracing::warn!(%peer, %listener, reason, "authentication failed");
            info.meter.login_failed(None, &reason);
            login.audit.login(actor, "SSL", Some(&reason));
        }
        Ok(Err(error)) => tracing::debug!(%peer, %error, "connection lost"),
        Err(reason) => tracing::warn!(%peer, %listener, %reason, "connection closed during the TLS handshake"),
    }
    None
}
