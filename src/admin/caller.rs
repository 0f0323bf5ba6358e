//! [`Caller`]: the handle through which a route acts for the sender of one HTTP request.
//!
//! Invariants:
//!
//! 1. [`identify`] makes the handle, once per request and before the body is read. It alone decides
//!    the principal, so authentication belongs there.
//! 2. The router's state holds only resource limits. A route reaches the metadata, the node and the
//!    brokers through its `Caller`, so authorization belongs in the methods of that type.
//! 3. Pooled connections and idempotent producers serve one principal for as long as they exist.

use super::kafka::Kafka;
use super::producers::{ProducerLease, Producers};
use super::{NodeActions, NodeView, Problem};
use crate::principal::Principal;
use crate::share::rpc::ShareRouter;
use crate::telemetry::{self, TelemetryError};
use axum::extract::{FromRequestParts, Request, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use parking_lot::Mutex;
use rookery_raft::ids::NodeId;
use rookery_raft::image::MetadataImage;
use std::collections::VecDeque;
use std::sync::Arc;

/// The number of principals whose connections and producers are kept between requests.
const PRINCIPALS_MAX: usize = 16;

/// Middleware that attaches a [`Caller`] to the request. Every caller is anonymous.
pub async fn identify(State(callers): State<Arc<Callers>>, mut request: Request) -> Request {
    request.extensions_mut().insert(callers.caller(Principal::anonymous()));
    request
}

/// The node and its cluster, as available to one HTTP request. Routes take it as an extractor.
#[derive(Clone)]
pub struct Caller {
    view: Arc<dyn NodeView>,
    actions: Arc<dyn NodeActions>,
    share_router: Option<Arc<ShareRouter>>,
    clients: Clients,
}

impl<S: Sync> FromRequestParts<S> for Caller {
    type Rejection = Problem;

    /// Fails for a route that is mounted outside [`identify`]; it never falls back to anonymous.
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        let missing = || Problem::new(StatusCode::INTERNAL_SERVER_ERROR, "the caller was not identified");
        parts.extensions.get().cloned().ok_or_else(missing)
    }
}

impl Caller {
    /// The metadata that this node has applied.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.view.image()
    }

    /// The state of this node.
    pub fn view(&self) -> &dyn NodeView {
        &*self.view
    }

    /// The operations that this node performs without a Kafka request.
    pub fn actions(&self) -> &dyn NodeActions {
        &*self.actions
    }

    /// The Kafka client of the caller's principal.
    pub fn kafka(&self) -> &Arc<Kafka> {
        &self.clients.kafka
    }

    /// Reaches the delivery state of share groups on the partition leaders.
    pub fn share_router(&self) -> Result<&Arc<ShareRouter>, Problem> {
        let missing = || Problem::new(StatusCode::NOT_IMPLEMENTED, "this HTTP API was started without share groups");
        self.share_router.as_ref().ok_or_else(missing)
    }

    /// Leases an idempotent producer of the caller's principal.
    pub fn producer(&self) -> ProducerLease {
        self.clients.producers.lease()
    }

    /// The log filter of this process, if it has installed a logger.
    pub fn log_level(&self) -> Option<String> {
        telemetry::log_level()
    }

    /// Replaces the log filter of this process.
    pub fn set_log_level(&self, level: &str) -> Result<(), TelemetryError> {
        telemetry::set_log_level(level)
    }
}

/// What the requests of one principal share.
#[derive(Clone)]
struct Clients {
    kafka: Arc<Kafka>,
    producers: Arc<Producers>,
}

/// The state of [`identify`], from which it makes each [`Caller`].
pub struct Callers {
    node: NodeId,
    view: Arc<dyn NodeView>,
    actions: Arc<dyn NodeActions>,
    share_router: Option<Arc<ShareRouter>>,
    /// Most recently used first. Evicted clients stay open until their last request ends.
    recent: Mutex<VecDeque<Clients>>,
}

impl Callers {
    pub fn new(
        node: NodeId,
        view: Arc<dyn NodeView>,
        actions: Arc<dyn NodeActions>,
        share_router: Option<Arc<ShareRouter>>,
    ) -> Self {
        Self { node, view, actions, share_router, recent: Mutex::default() }
    }

    fn caller(&self, principal: Principal) -> Caller {
        let mut recent = self.recent.lock();
        let position = recent.iter().position(|clients| *clients.kafka.principal() == principal);
        let clients = position.and_then(|at| recent.remove(at)).unwrap_or_else(|| {
            let kafka = Arc::new(Kafka::new(principal, self.node, self.view.clone()));
            Clients { producers: Arc::new(Producers::new(kafka.clone())), kafka }
        });
        recent.push_front(clients.clone());
        recent.truncate(PRINCIPALS_MAX);
        Caller {
            view: self.view.clone(),
            actions: self.actions.clone(),
            share_router: self.share_router.clone(),
            clients,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::producers::NewRecord;
    use crate::admin::tests::Fake;
    use crate::client::mock::respond;
    use crate::scenario::Scenario;
    use rookery_protocol::messages::ApiKey::{self, InitProducerId, Produce};
    use rookery_protocol::messages::produce::TopicProduceResponse;
    use rookery_protocol::messages::{InitProducerIdResponse, ProduceResponse, ResponseKind};
    use tokio::net::TcpListener;

    /// The requests that the mock broker has received, each with the number of its connection.
    type Received = Arc<Mutex<Vec<(usize, ApiKey)>>>;

    fn success(key: ApiKey) -> ResponseKind {
        if key == InitProducerId {
            return InitProducerIdResponse { producer_id: 1, ..Default::default() }.into();
        }
        let topic = TopicProduceResponse { partition_responses: vec![Default::default()], ..Default::default() };
        ProduceResponse { responses: vec![topic], ..Default::default() }.into()
    }

    async fn mock_broker(listener: TcpListener, received: Received) {
        for connection in 0.. {
            let (mut stream, _) = listener.accept().await.unwrap();
            let received = received.clone();
            let handler = move |key| {
                received.lock().push((connection, key));
                success(key)
            };
            tokio::spawn(async move { while respond(&mut stream, &handler).await.is_ok() {} });
        }
    }

    fn callers(image: Arc<MetadataImage>) -> Arc<Callers> {
        let node = Arc::new(Fake { image, ..Fake::default() });
        Arc::new(Callers::new(NodeId(1), node.clone(), node, None))
    }

    #[tokio::test]
    async fn connections_and_producers_are_reused_only_by_their_principal() {
        let listener = TcpListener::bind("localhost:0").await.unwrap();
        let mut scenario = Scenario::with_brokers(1);
        scenario.kill(1);
        scenario.port = listener.local_addr().unwrap().port();
        scenario.start(1);
        scenario.create("t", &[1]);
        let received = Received::default();
        tokio::spawn(mock_broker(listener, received.clone()));
        let callers = callers(scenario.image.clone());
        let topic = scenario.image.topics.by_name("t").unwrap();
        let produce_as = async |user: &str| {
            let record = NewRecord { timestamp: 0, key: None, value: None, headers: Vec::new() };
            callers.caller(Principal::user(user)).producer().write(topic, &[(0, record)]).await.remove(0).unwrap();
            std::mem::take(&mut *received.lock())
        };
        assert_eq!(produce_as("alice").await, [(0, InitProducerId), (0, Produce)]);
        assert_eq!(produce_as("bob").await, [(1, InitProducerId), (1, Produce)]);
        assert_eq!(produce_as("alice").await, [(0, Produce)]);
        assert_eq!(produce_as("bob").await, [(1, Produce)]);
    }

    #[test]
    fn the_clients_of_the_least_recent_principal_are_dropped() {
        let callers = callers(MetadataImage::empty());
        let client_of = |user: usize| Arc::downgrade(callers.caller(Principal::user(&user.to_string())).kafka());
        let clients: Vec<_> = (0..PRINCIPALS_MAX).map(client_of).collect();
        client_of(0);
        client_of(PRINCIPALS_MAX);
        let dropped: Vec<_> = (0..PRINCIPALS_MAX).filter(|user| clients[*user].upgrade().is_none()).collect();
        assert_eq!(dropped, [1]);
    }

    #[tokio::test]
    async fn only_an_identified_request_has_a_caller() {
        let extract = async |request: Request| Caller::from_request_parts(&mut request.into_parts().0, &()).await;
        assert_eq!(extract(Request::default()).await.err().unwrap().status, 500);
        let identified = identify(State(callers(MetadataImage::empty())), Request::default()).await;
        assert_eq!(*extract(identified).await.unwrap().kafka().principal(), Principal::anonymous());
    }
}
