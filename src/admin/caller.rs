//! [`Caller`]: the handle through which a route acts for the sender of one HTTP request.
//!
//! Invariants:
//!
//! 1. [`access`](super::access) makes the handle, once per request and before the body is read.
//! 2. The router's state holds only resource limits. A route reaches the metadata, the node and the
//!    brokers through its `Caller`.
//! 3. The metadata and most peer services check no ACL. A route that uses them for a resource that
//!    is not in its path calls [`Caller::authorize`] or [`Caller::may`]. Both apply the strictest
//!    settings of all nodes.
//! 4. An idempotent producer serves one principal for as long as it exists.

use super::access::{Authenticator, Identity};
use super::groups::rpc::GroupSummaries;
use super::history::History;
use super::kafka::{Brokers, Kafka};
use super::live::LiveState;
use super::producers::{ProducerLease, Producers};
use super::recovery::rpc::RecoveryService;
use super::support_bundle::reports::Reporter;
use super::{NodeActions, NodeServices, NodeView, Problem};
use axum::extract::FromRequestParts;
use axum::http::StatusCode;
use axum::http::request::Parts;
use parking_lot::Mutex;
use rookery_balancer::Balancer;
use rookery_base::principal::Principal;
use rookery_base::quota::{Client, QuotaKind};
use rookery_base::telemetry::{self, TelemetryError};
use rookery_broker::ControllerChannel;
use rookery_client::ClientError;
use rookery_client::envelope::Origin;
use rookery_mirror::MirrorService;
use rookery_peer::PeerPool;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::Request;
use rookery_raft::ids::NodeId;
use rookery_raft::image::MetadataImage;
use rookery_raft::record::{AclOperation, ResourceType};
use rookery_security::Security;
use rookery_security::acl::{Access, Action, Authorizer};
use rookery_security::http::HttpAuthentication;
use rookery_security::tunnel::Reach;
use rookery_share::rpc::ShareRouter;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The number of principals whose producers are kept between requests.
const PRINCIPALS_MAX: usize = 64;

/// The node and its cluster, as available to one HTTP request. Routes take it as an extractor.
#[derive(Clone)]
pub struct Caller {
    node: Arc<Callers>,
    identity: Identity,
    /// Such as `GET /metrics`.
    route: Arc<str>,
    /// Decides the caller's ACL checks; `None` without an authorizer.
    access: Option<Arc<Access>>,
    kafka: Arc<Kafka>,
}

impl<S: Sync> FromRequestParts<S> for Caller {
    type Rejection = Problem;

    /// Fails for a route that is mounted outside the middleware; it never falls back to anonymous.
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        let missing = || Problem::new(StatusCode::INTERNAL_SERVER_ERROR, "the caller was not identified");
        parts.extensions.get().cloned().ok_or_else(missing)
    }
}

impl Caller {
    /// The metadata that this node has applied.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.node.view.image()
    }

    /// The id of this node.
    pub fn node_id(&self) -> NodeId {
        self.node.id
    }

    /// The state of this node.
    pub fn view(&self) -> &dyn NodeView {
        &*self.node.view
    }

    /// The operations that this node performs without a Kafka request.
    pub fn actions(&self) -> &dyn NodeActions {
        &*self.node.actions
    }

    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// The caller, for another node to authorize.
    pub fn origin(&self) -> Origin {
        self.identity.origin()
    }

    pub fn route(&self) -> &str {
        &self.route
    }

    /// Checks an action that the caller has requested. A denial is logged and audited.
    pub fn authorize(&self, action: Action<'_>) -> Result<(), Problem> {
        if self.access.as_ref().is_none_or(|access| access.allows(&self.image().acls, action, &self.route)) {
            return Ok(());
        }
        let Action { operation, resource_type, name } = action;
        let (error, resource) = match resource_type {
            ResourceType::Topic => (ErrorCode::TopicAuthorizationFailed, format!("topic `{name}`")),
            ResourceType::Group => (ErrorCode::GroupAuthorizationFailed, format!("group `{name}`")),
            ResourceType::TransactionalId => {
                (ErrorCode::TransactionalIdAuthorizationFailed, format!("transactional id `{name}`"))
            }
            _ => (ErrorCode::ClusterAuthorizationFailed, "the cluster".to_owned()),
        };
        Err(Problem::refused(error, format!("{} lacks {operation:?} on {resource}", self.identity.principal)))
    }

    /// The image for a page of a list that Kafka's protocol returns only as a whole. `probe` asks
    /// for none of its items, so that a broker still decides whether the caller may read it.
    pub async fn image_for_page<R: Request<Response: Send> + Sync>(
        &self,
        is_first_page: bool,
        probe: &R,
        check: fn(R::Response) -> Result<(), ClientError>,
    ) -> Result<Arc<MetadataImage>, Problem> {
        const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);
        self.kafka().send_idempotent(probe, check).await?;
        // Then another node has made the caller's changes, and this one may not have them yet.
        let lacks_broker = self.image().cluster.broker(self.node_id()).is_none_or(|broker| broker.fenced);
        if is_first_page
            && lacks_broker
            && let Ok(controller) = self.controller()
        {
            controller.catch_up(CATCH_UP_TIMEOUT).await;
        }
        Ok(self.image())
    }

    /// Whether [`may`](Self::may) is always true, whatever the ACLs are.
    pub fn is_unrestricted(&self) -> bool {
        self.identity.is_admitted && self.access.as_deref().is_none_or(Access::is_unrestricted)
    }

    /// Whether a response may include something. Records nothing.
    pub fn may(&self, action: Action<'_>) -> bool {
        self.identity.is_admitted
            && self.access.as_ref().is_none_or(|access| access.allows_silently(&self.image().acls, action))
    }

    /// Whether a response may include the cluster's diagnostics, which name the resources of all
    /// users. Records nothing.
    pub fn may_diagnose(&self) -> bool {
        self.identity.reach >= Reach::Granted && self.may(Action::cluster(AclOperation::Describe))
    }

    /// Like [`may`](Self::may), but as if the ACLs were enforced. If no alternative is granted, a
    /// route goes on to [`authorize`](Self::authorize), so the log-only mode records the denial.
    pub fn is_granted(&self, action: Action<'_>) -> bool {
        self.identity.is_admitted
            && self.access.as_ref().is_none_or(|access| access.is_granted(&self.image().acls, action))
    }

    /// Like [`may`](Self::may), for at least one resource of a type, which need not exist.
    pub fn may_on_any(&self, operation: AclOperation, resource_type: ResourceType) -> bool {
        let access = self.access.as_ref().filter(|access| access.authorizer().is_enforcing());
        self.identity.is_admitted
            && access.is_none_or(|access| access.is_granted_on_any(&self.image().acls, operation, resource_type))
    }

    /// Fails if the credential has expired or was revoked since the request began.
    pub fn check_login(&self) -> Result<(), Problem> {
        match self.authenticator().is_none_or(|authenticator| authenticator.is_current(&self.identity)) {
            true => Ok(()),
            false => Err(Problem::unauthenticated("the credentials have expired or changed")),
        }
    }

    /// The same caller with a Kafka client that passes every ACL check. A node without an
    /// authorizer has checked nothing, so there the brokers still decide.
    pub fn acting_as_node(&self) -> Self {
        if self.access.is_none() {
            return self.clone();
        }
        let principal = Principal::node_for(self.identity.principal.clone());
        let origin = Origin { principal, ..self.origin() };
        Self { kafka: Arc::new(Kafka::new(origin, self.node.brokers.clone())), ..self.clone() }
    }

    /// The same caller with a Kafka client that retries for this long.
    pub fn with_retry_timeout(&self, timeout: Duration) -> Self {
        Self { kafka: Arc::new(self.kafka.with_retry_timeout(timeout)), ..self.clone() }
    }

    /// The Kafka client of this request.
    pub fn kafka(&self) -> &Arc<Kafka> {
        &self.kafka
    }

    /// Leases an idempotent producer of the caller's principal.
    pub fn producer(&self) -> ProducerLease {
        self.node.producers_of(&self.identity.principal).lease(self.kafka.clone())
    }

    /// Counts records that no Fetch request has read against `consumer_byte_rate` on this node.
    pub fn charge_consumed(&self, bytes: usize) {
        let Some(services) = &self.node.services else { return };
        let principal = &self.identity.principal;
        let client = Client { user: principal.name(), client_id: super::kafka::CLIENT_ID };
        let throttle = services.security.quotas.charge(QuotaKind::Fetch, client, bytes as f64);
        services.envelopes.throttle(self.node.id, principal, throttle);
    }

    /// Waits or fails while this node throttles the caller.
    pub async fn await_quota(&self) -> Result<(), Problem> {
        Ok(self.services()?.envelopes.await_quota(self.node.id, &self.identity.principal).await?)
    }

    /// Reaches the delivery state of share groups on the partition leaders.
    pub fn share_router(&self) -> Result<&Arc<ShareRouter>, Problem> {
        Ok(&self.services()?.share_router)
    }

    /// Reaches the active controller, without checking an ACL.
    pub fn controller(&self) -> Result<&ControllerChannel, Problem> {
        Ok(&self.services()?.controller)
    }

    pub fn balancer(&self) -> Result<&Balancer, Problem> {
        Ok(&self.services()?.balancer)
    }

    /// Acts on mirrors, without checking an ACL.
    pub fn mirrors(&self) -> Result<&Arc<MirrorService>, Problem> {
        Ok(&self.services()?.mirrors)
    }

    /// Reads and changes schemas, without checking an ACL.
    pub fn schemas(&self) -> Result<&Arc<rookery_registry::Registry>, Problem> {
        Ok(&self.services()?.schemas)
    }

    /// Acts on tiered storage, without checking an ACL. Fails on a node without a bucket.
    pub fn tiering(&self) -> Result<&Arc<rookery_tiering::Tiering>, Problem> {
        let missing = || Problem::conflict("tiered storage is off on this node: set remote.storage.url");
        self.services()?.tiering.as_ref().ok_or_else(missing)
    }

    /// Reads the groups of any coordinator, without checking an ACL.
    pub fn group_summaries(&self) -> Result<&GroupSummaries, Problem> {
        Ok(&self.services()?.group_summaries)
    }

    pub fn recovery(&self) -> Result<&RecoveryService, Problem> {
        Ok(&self.services()?.recovery)
    }

    pub fn history(&self) -> Result<&History, Problem> {
        Ok(&self.services()?.history)
    }

    pub fn reporter(&self) -> Result<&Reporter, Problem> {
        Ok(&self.services()?.reporter)
    }

    /// Lists and closes the clients of this node, without checking an ACL.
    pub fn clients(&self) -> Result<&Arc<dyn super::clients::LocalClients>, Problem> {
        Ok(&self.services()?.clients)
    }

    pub fn live_state(&self) -> Result<&LiveState, Problem> {
        Ok(&self.services()?.live)
    }

    pub fn peers(&self) -> Result<&PeerPool, Problem> {
        Ok(&self.services()?.peers)
    }

    pub fn security(&self) -> Result<&Arc<Security>, Problem> {
        Ok(&self.services()?.security)
    }

    pub fn authenticator(&self) -> Option<&Authenticator> {
        self.node.authenticator()
    }

    /// The authorizer. Fails with SECURITY_DISABLED if there is none.
    pub fn authorizer(&self) -> Result<&Arc<Authorizer>, Problem> {
        self.access.as_deref().map(Access::authorizer).ok_or_else(|| {
            Problem::refused(ErrorCode::SecurityDisabled, "no authorizer is configured: set authorizer.class.name")
        })
    }

    fn services(&self) -> Result<&NodeServices, Problem> {
        let missing = || Problem::new(StatusCode::NOT_IMPLEMENTED, "this HTTP API was started outside a node");
        self.node.services.as_ref().ok_or_else(missing)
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

/// What all requests share, and from which each gets its [`Caller`].
pub struct Callers {
    id: NodeId,
    view: Arc<dyn NodeView>,
    actions: Arc<dyn NodeActions>,
    services: Option<NodeServices>,
    authenticator: Option<Authenticator>,
    brokers: Arc<Brokers>,
    has_caught_up: AtomicBool,
    /// Most recently used first.
    producers: Mutex<VecDeque<(Principal, Arc<Producers>)>>,
}

impl Callers {
    pub fn new(
        id: NodeId,
        view: Arc<dyn NodeView>,
        actions: Arc<dyn NodeActions>,
        services: Option<NodeServices>,
    ) -> Self {
        Self {
            authenticator: services.as_ref().and_then(|services| Authenticator::new(&services.security)),
            brokers: Arc::new(Brokers::new(
                id,
                view.clone(),
                services.as_ref().map(|services| services.envelopes.clone()),
            )),
            has_caught_up: AtomicBool::new(false),
            producers: Mutex::default(),
            id,
            view,
            actions,
            services,
        }
    }

    pub fn caller(self: &Arc<Self>, identity: Identity, route: &str) -> Caller {
        let origin = identity.origin();
        let access = self.authorizer().map(|authorizer| {
            Arc::new(Access::new(authorizer, origin.principal.clone(), origin.address, origin.listener.clone()))
        });
        let kafka = Arc::new(Kafka::new(origin, self.brokers.clone()));
        Caller { node: self.clone(), identity, route: route.into(), access, kafka }
    }

    pub fn security(&self) -> Option<&Security> {
        Some(&self.services.as_ref()?.security)
    }

    pub fn authenticator(&self) -> Option<&Authenticator> {
        self.authenticator.as_ref()
    }

    /// Whether this node has not even applied the cluster's first record, its formation.
    pub(crate) fn lacks_metadata(&self) -> bool {
        self.view.image().cluster.formation().is_none()
    }

    /// Whether the node enforces logins or ACLs with metadata from before its start.
    pub fn may_have_outdated_access(&self) -> bool {
        let Some(services) = self.services.as_ref().filter(|_| !self.has_caught_up.load(Ordering::Relaxed)) else {
            return false;
        };
        if services.envelopes.is_local_broker_serving() || self.view.not_ready().is_empty() {
            self.has_caught_up.store(true, Ordering::Relaxed);
            return false;
        }
        // Without metadata, a node of a secured cluster cannot know what the others enforce.
        let is_uninformed = services.security.secret.is_some() && self.lacks_metadata();
        is_uninformed
            || services.security.http.authentication == HttpAuthentication::Required
            || self.authorizer().is_some_and(|authorizer| authorizer.is_enforcing())
    }

    fn authorizer(&self) -> Option<Arc<Authorizer>> {
        self.security()?.cluster_authorizer.current(&self.view.image())
    }

    fn producers_of(&self, principal: &Principal) -> Arc<Producers> {
        let mut recent = self.producers.lock();
        let position = recent.iter().position(|(owner, _)| owner == principal);
        let producers = position.and_then(|at| recent.remove(at)).map_or_else(Arc::default, |(_, producers)| producers);
        recent.push_front((principal.clone(), producers.clone()));
        recent.truncate(PRINCIPALS_MAX);
        producers
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::producers::NewRecord;
    use crate::tests::Fake;
    use rookery_client::mock::respond;
    use rookery_protocol::messages::ApiKey::{self, InitProducerId, Produce};
    use rookery_protocol::messages::produce::TopicProduceResponse;
    use rookery_protocol::messages::{InitProducerIdResponse, ProduceResponse, ResponseKind};
    use rookery_testing::scenario::Scenario;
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
        for connection in 0..usize::MAX {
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
    async fn producers_are_reused_only_by_their_principal() {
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
            callers
                .caller(Identity::of_user(user), "")
                .producer()
                .write(topic, &[(0, record)])
                .await
                .remove(0)
                .unwrap();
            std::mem::take(&mut *received.lock())
        };
        assert_eq!(produce_as("alice").await, [(0, InitProducerId), (0, Produce)]);
        assert_eq!(produce_as("bob").await, [(0, InitProducerId), (0, Produce)]);
        assert_eq!(produce_as("alice").await, [(0, Produce)]);
        assert_eq!(produce_as("bob").await, [(0, Produce)]);
    }

    #[test]
    fn the_producers_of_the_least_recent_principal_are_dropped() {
        let callers = callers(MetadataImage::empty());
        let client_of = |user: usize| Arc::downgrade(&callers.producers_of(&Principal::user(&user.to_string())));
        let clients: Vec<_> = (0..PRINCIPALS_MAX).map(client_of).collect();
        client_of(0);
        client_of(PRINCIPALS_MAX);
        let dropped: Vec<_> = (0..PRINCIPALS_MAX).filter(|user| clients[*user].upgrade().is_none()).collect();
        assert_eq!(dropped, [1]);
    }

    #[tokio::test]
    async fn only_an_identified_request_has_a_caller() {
        let (mut head, ()) = axum::http::Request::new(()).into_parts();
        assert_eq!(Caller::from_request_parts(&mut head, &()).await.err().unwrap().status, 500);
    }
}
