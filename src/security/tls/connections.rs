//! Tracks a listener's connections that have a client certificate, so that a reload can close
//! (*sweep*) those that have lost access.
//!
//! Invariant: none stays open once a certificate in its path is revoked, or its own certificate is
//! removed from the truststore. The acceptor registers a connection before its last check, and
//! publishes a reload before the sweep. Removing a CA closes nothing, so that CAs can be rotated.

use super::stream::Closer;
use super::trust::{Refusal, Trust, describe};
use super::verifier::VerifiedPath;
use parking_lot::Mutex;
use rustls::CertificateError;
use std::sync::{Arc, Weak};

pub(super) struct Connection {
    closer: Weak<Closer>,
    path: VerifiedPath,
    /// Whether the client's own certificate was in the truststore.
    is_pinned: bool,
}

impl Connection {
    pub fn check(&self, trust: &Trust) -> Result<(), Refusal> {
        if let Some(leaf) = self.path.first().filter(|leaf| self.is_pinned && trust.entry(leaf).is_none()) {
            let message = format!("{} was removed from the truststore", describe(leaf));
            return Err(Refusal { kind: CertificateError::UnknownIssuer, message });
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
        let connection = Arc::new(Connection { closer, path, is_pinned });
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
