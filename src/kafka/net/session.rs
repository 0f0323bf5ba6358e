//! The mutable state of one client connection.
//!
//! The connection's reader owns the current [`Session`] as an `Arc` and lends it to the handler for
//! one frame at a time. A request keeps a clone of the `Arc`, and a change replaces the reader's.
//! So no lock is needed, and a change applies to exactly the requests that are read after it.

use super::ReadPause;
use rookery_base::principal::Principal;
use rookery_base::quota::QuotaCache;
use rookery_security::acl::Access;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// How the client of a session has proved its identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum LoginKind {
    /// The client has not authenticated, and its listener does not require it.
    Anonymous,
    /// The client has yet to complete SASL. Only its ApiVersions requests reach the handler.
    Pending,
    Certificate,
    /// With a password or a bearer token.
    Sasl,
    DelegationToken,
}

/// What the broker has learned about the client of a connection. It starts anonymous.
#[derive(Clone, Debug)]
pub struct Session {
    /// The identity on whose behalf requests run.
    pub(crate) principal: Principal,
    pub(crate) login: LoginKind,
    /// For a request that another node has forwarded, the listener that its client has connected
    /// to.
    pub origin_listener: Option<Arc<str>>,
    /// The cached ACL decisions for `principal`. The dispatcher sets it, if there is an authorizer.
    pub(crate) access: Option<Arc<Access>>,
    /// Stops the reading of requests, to enforce a quota.
    pub read_pause: Arc<ReadPause>,
    pub(crate) quotas: Arc<QuotaCache>,
    /// `NAME/VERSION` of the client library, from its last valid ApiVersions request (KIP-511).
    pub(crate) client_software: Option<Arc<str>>,
    /// Cancelled when the connection reads no more requests: the client has left, or the listener
    /// stops. Requests that were already read still run for a moment.
    pub(crate) closing: CancellationToken,
    /// Produce returns to the reader only when the local disk has its batches (`produce_parts.rs`).
    pub(crate) awaits_local_writes: bool,
}

impl Session {
    pub fn new(principal: Principal, login: LoginKind) -> Self {
        Self {
            principal,
            login,
            origin_listener: None,
            access: None,
            read_pause: Arc::default(),
            quotas: Arc::default(),
            client_software: None,
            closing: CancellationToken::new(),
            awaits_local_writes: false,
        }
    }

    /// The listener that the audit log names.
    pub(crate) fn listener<'a>(&'a self, connection: &'a super::ConnectionInfo) -> &'a Arc<str> {
        self.origin_listener.as_ref().unwrap_or(&connection.listener)
    }
}

impl Default for Session {
    fn default() -> Self {
        Self::new(Principal::anonymous(), LoginKind::Anonymous)
    }
}
