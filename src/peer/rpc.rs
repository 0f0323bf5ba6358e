//! Typed calls: the caller and the service share one [`Rpc`] constant. A service that admits
//! requests before it decodes them, or has its own encoding, implements [`PeerService`] instead.

use super::{Lane, PeerError, PeerIdentity, PeerPool, PeerService, PeerServices, ServiceFuture, message};
use bytes::Bytes;
use rookery_raft::ids::NodeId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

/// A request or a response. Serde types are encoded as MessagePack.
pub trait Body: Sized {
    /// The segments of the frame.
    fn encode(&self) -> Vec<Bytes>;
    /// Fails if the body is malformed.
    fn decode(body: Bytes) -> Result<Self, PeerError>;
}

impl<M: Serialize + DeserializeOwned> Body for M {
    fn encode(&self) -> Vec<Bytes> {
        message::encode(self)
    }

    fn decode(body: Bytes) -> Result<Self, PeerError> {
        message::decode(&body)
    }
}

/// A body that is sent without encoding.
pub struct Raw(pub Bytes);

/// The request of a call without arguments. MessagePack would encode `()` as one byte.
pub static NO_BODY: Raw = Raw(Bytes::new());

impl Body for Raw {
    fn encode(&self) -> Vec<Bytes> {
        if self.0.is_empty() { Vec::new() } else { vec![self.0.clone()] }
    }

    fn decode(body: Bytes) -> Result<Self, PeerError> {
        Ok(Self(body))
    }
}

/// The lane, kind and message types of one call between nodes.
pub struct Rpc<Request, Response> {
    lane: Lane,
    kind: u16,
    may_repeat: bool,
    messages: PhantomData<fn(Request) -> Response>,
}

impl<Request: Body, Response: Body> Rpc<Request, Response> {
    /// Declares a call. `kind` is from the table in [`super::kind`].
    pub const fn new(lane: Lane, kind: u16) -> Self {
        Self { lane, kind, may_repeat: false, messages: PhantomData }
    }

    /// A call that only reads, and whose response may be large: see [`PeerService::may_repeat`].
    pub const fn repeatable(lane: Lane, kind: u16) -> Self {
        Self { lane, kind, may_repeat: true, messages: PhantomData }
    }

    /// Makes one attempt. Fails as [`PeerPool::call`] does, or if the response is malformed.
    pub async fn call(
        self,
        pool: &PeerPool,
        node: NodeId,
        request: &Request,
        timeout: Duration,
    ) -> Result<Response, PeerError> {
        Response::decode(pool.call(node, self.lane, self.kind, request.encode(), timeout).await?)
    }

    /// Serves the call. `handler` gets a clone of `state`, the sender, and the decoded request or
    /// the error for a malformed one.
    pub fn serve<S, F>(
        self,
        state: S,
        handler: impl Fn(S, PeerIdentity, Result<Request, PeerError>) -> F + Send + Sync + 'static,
    ) -> PeerServices
    where
        Request: 'static,
        Response: 'static,
        S: Clone + Send + Sync + 'static,
        F: Future<Output = Result<Response, PeerError>> + Send + 'static,
    {
        let respond = move |from, body| -> ServiceFuture<'static> {
            let response = handler(state.clone(), from, Request::decode(body));
            Box::pin(async move { Ok(response.await?.encode()) })
        };
        let service = Handler { respond: Box::new(respond), may_repeat: self.may_repeat };
        PeerServices::new().with(self.lane, self.kind..=self.kind, Arc::new(service))
    }
}

struct Handler {
    respond: Box<dyn Fn(PeerIdentity, Bytes) -> ServiceFuture<'static> + Send + Sync>,
    may_repeat: bool,
}

impl PeerService for Handler {
    fn call(&self, from: PeerIdentity, _kind: u16, body: Bytes) -> ServiceFuture<'_> {
        (self.respond)(from, body)
    }

    fn may_repeat(&self) -> bool {
        self.may_repeat
    }
}
