//! Tracks a listener's connections that have a client certificate, so that a reload can close
//! (*sweep*) those that have lost access.
//!
//! Invariant: none stays open once a certificate in its path is revoked, or the truststore no
//! longer admits its certificate. The acceptor registers a connection before its last check, and
//! publishes a reload before the sweep. As in Kafka, dates count only at the handshake, because
//! Java clients cannot load a renewed certificate while they run.

use super::stream::Closer;
use super::trust::{Purpose, Refusal, Trust, describe};
use super::verifier::VerifiedPath;
use parking_lot::Mutex;
use rustls::CertificateError;
use rustls::pki_types::UnixTime;
use std::sync::{Arc, Weak};

pub(super) struct Connection {
    closer: Weak<Closer>,
    path: VerifiedPath,
    /// Whether the client's own certificate was in the truststore.
    is_pinned: bool,
    accepted_at: UnixTime,
}

impl Connection {
    pub fn check(&self, trust: &Trust) -> Result<(), Refusal> {
        if let Some(leaf) = self.path.first().filter(|leaf| self.is_pinned && trust.entry(leaf).is_none()) {
            let message = format!("{} was removed from the truststore", describe(leaf));
            return Err(Refusal { kind: CertificateError::UnknownIssuer, message });
        }
        // Its CA has left the truststore. A renewed certificate of that CA may still admit it.
        if self.path.iter().all(|link| trust.entry(link).is_none())
            && let Some((leaf, issuers)) = self.path.split_first()
        {
            trust.verify(leaf, issuers, Purpose::Client, None, self.accepted_at)?;
        }
        trust.revocations.as_ref().map_or(Ok(()), |revocations| revocations.check(&self.path))
    }
}

#[derive(Default)]
pub(super) struct Connections(Mutex<Vec<Arc<Connection>>>);

impl Connections {
    /// Tracks a new connection. `trust` is the one that has verified `path`.
    pub fn register(&self, closer: Weak<Closer>, path: VerifiedPath, trust: &Trust) -> Arc<Connection> {
        let is_pinned = path.first().is_some_and(|leaf| trust.entry(leaf).is_some());
        let connection = Arc::new(Connection { closer, path, is_pinned, accepted_at: UnixTime::now() });
        self.0.lock().push(connection.clone());
        connection
    }

    pub fn forget_closed(&self) {
        self.0.lock().retain(|connection| connection.closer.strong_count() > 0);
    }

    /// Closes the connections that `trust` no longer allows.
    pub fn sweep(&self, trust: &Trust) {
        // A copy, so that handshakes do not wait for the checks.
        let connections = self.0.lock().clone();
        for connection in connections {
            if let Some((closer, reason)) = connection.closer.upgrade().zip(connection.check(trust).err()) {
                tracing::warn!(%reason, "closing a connection");
                closer.close();
            }
        }
    }
}
