//! What a handler knows about its request besides the body: who sent it, over which connection,
//! with which header, and the memory that it holds.

use super::memory::RequestMemory;
use crate::net::{ConnectionInfo, Session};
use rookery_base::quota::ClientBuckets;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::ApiKey;
use std::sync::Arc;

/// When a handler runs, relative to the other requests of its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// In the connection's reader, before the next request is read. No later request overtakes it,
    /// but it may overtake an earlier deferred one.
    InOrder,
    /// In the connection's writer, after all earlier responses are written.
    Deferred,
}

/// One request, from the dispatcher's entry to its exit.
pub(crate) struct RequestContext {
    pub connection: Arc<ConnectionInfo>,
    /// The connection's session when the request was read. `session.principal` is the caller.
    pub session: Arc<Session>,
    /// `None` if the frame names no known API; such a frame reaches no handler.
    pub api: Option<ApiKey>,
    pub version: i16,
    pub correlation_id: i32,
    pub client_id: Option<SmolStr>,
    pub order: Order,
    pub memory: RequestMemory,
    /// `None` if no quota applies to the request.
    pub quotas: Option<Arc<ClientBuckets>>,
}

impl RequestContext {
    /// The header's client id, or the empty string if it is null.
    pub fn client_id(&self) -> Arc<str> {
        self.client_id.as_deref().unwrap_or_default().into()
    }

    /// Changes the session for this request and all later ones of the connection. Only an in-order
    /// handler may call it: when a deferred handler runs, later requests may already have run.
    pub fn session_mut(&mut self) -> &mut Session {
        debug_assert_eq!(self.order, Order::InOrder, "a deferred handler cannot change the session");
        Arc::make_mut(&mut self.session)
    }
}
