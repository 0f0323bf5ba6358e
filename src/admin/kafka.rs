//! The Kafka client of one request. Routes get it from their [`Caller`](super::Caller).
//!
//! Routes send ordinary Kafka requests, so each check and each error exists once, in the handlers.
//! They name a broker, a partition or a group; addresses and connections stay in this file. Leaders
//! and coordinators come from this node's metadata. Requests travel in envelopes, which add the
//! caller's principal.
//!
//! [`Kafka::send_once`], [`Kafka::describe_groups`] and [`Kafka::log_dirs`] make one attempt at a
//! given broker. The other requests are retried until the client's retry timeout. Requests for
//! many partitions go through [`leaders`](super::leaders).

use super::NodeView;
use super::memory::FetchSource;
use bytes::Bytes;
use rookery_client::envelope::{EnvelopeSender, Origin};
use rookery_client::group_description::{GroupDescription, GroupType};
use rookery_client::queue_setup::DescribedConfigs;
use rookery_client::retry::{Attempt, Repeat, Retries};
use rookery_client::share_groups::{self, ShareOffsets};
use rookery_client::{ClientConfig, ClientError, Connections, address, check, configs, send_in_turn};
use rookery_coordinator::group::partition_of;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::describe_log_dirs::DescribeLogDirsResult;
use rookery_protocol::messages::describe_quorum::{RequestPartitionData, RequestTopicData, ResponsePartitionData};
use rookery_protocol::messages::produce::PartitionProduceResponse;
use rookery_protocol::messages::{
    DescribeLogDirsRequest, DescribeQuorumRequest, IncrementalAlterConfigsRequest, Request,
};
use rookery_protocol::topics::{CLUSTER_METADATA_TOPIC, GROUP_METADATA_TOPIC};
use rookery_raft::ids::NodeId;
use rookery_raft::image::{BrokerRegistration, MetadataImage};
use rookery_raft::record::{ConfigResource, ConfigResourceType, Listener, SecurityProtocol};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The wait for one response. Longer than the timeouts inside Kafka requests, and shorter than that
/// of a whole HTTP request.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
const CONNECTIONS_MAX: usize = 16;
/// Bounds the brokers that one attempt tries, in case the whole cluster is down.
const BROKERS_TRIED_MAX: usize = 3;
/// How long an operation is retried. With several log directories, a new leader serves only after a
/// few controller round trips. Commands wait 10 s for a response.
const RETRY_TIMEOUT: Duration = Duration::from_secs(8);
/// How long a missing or unreachable leader is retried. That covers a failover; a leader that is
/// gone for longer will not be back soon.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(3);
const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(50);
const LOG_DIRS_TIMEOUT: Duration = Duration::from_secs(5);

/// The client id for quotas.
pub const CLIENT_ID: &str = rookery_security::tunnel::QUOTA_CLIENT_ID;
const CONFIG: ClientConfig = ClientConfig {
    client_id: CLIENT_ID,
    request_timeout: RESPONSE_TIMEOUT,
    connections_max: CONNECTIONS_MAX,
    silence: None,
};

/// The transports from a node to the brokers of its cluster.
pub struct Brokers {
    node: NodeId,
    view: Arc<dyn NodeView>,
    /// `None` in tests without a node, which reach their mock broker through `anonymous`.
    envelopes: Option<Arc<EnvelopeSender>>,
    anonymous: Arc<Connections>,
}

impl Brokers {
    pub fn new(node: NodeId, view: Arc<dyn NodeView>, envelopes: Option<Arc<EnvelopeSender>>) -> Self {
        Self { node, view, envelopes, anonymous: Arc::new(Connections::new(CONFIG)) }
    }
}

/// How to reach one broker.
struct Route {
    connections: Arc<Connections>,
    address: String,
}

/// A client of the cluster that a node belongs to.
pub struct Kafka {
    origin: Origin,
    brokers: Arc<Brokers>,
    retry_timeout: Duration,
    outage_timeout: Duration,
}

impl Kafka {
    pub fn new(origin: Origin, brokers: Arc<Brokers>) -> Self {
        Self { origin, brokers, retry_timeout: RETRY_TIMEOUT, outage_timeout: OUTAGE_TIMEOUT }
    }

    pub fn with_retry_timeout(&self, retry_timeout: Duration) -> Self {
        Self {
            origin: self.origin.clone(),
            brokers: self.brokers.clone(),
            retry_timeout,
            outage_timeout: retry_timeout,
        }
    }

    /// A client that makes one attempt, for diagnostics, which report a failure instead of waiting
    /// for its end.
    pub fn without_retries(&self) -> Self {
        self.with_retry_timeout(Duration::ZERO)
    }

    /// Starts the retry timeout of one operation.
    pub fn retries(&self) -> Retries {
        Retries::new(self.retry_timeout)
    }

    /// Repeats `attempt`, which must find its broker in the current metadata. A broker that does
    /// not know `topic` is retried while this node knows it.
    pub async fn retry<T>(
        &self,
        repeat: Repeat,
        topic: Option<&str>,
        attempt: &Attempt<'_, T>,
    ) -> Result<T, ClientError> {
        let began = Instant::now();
        let allows = |error: &ClientError| {
            self.keeps_waiting(error, began) && may_retry(repeat, error, topic.is_some_and(|topic| self.knows(topic)))
        };
        self.retries().run(&allows, attempt).await
    }

    /// Whether the outage timeout still allows a retry after `error`. Only a leader or a
    /// coordinator that is getting ready gets the whole retry timeout.
    pub fn keeps_waiting(&self, error: &ClientError, began: Instant) -> bool {
        began.elapsed() < self.outage_timeout
            || Repeat::IfLeaderChanges.allows(error, true)
            || matches!(error.kafka(), Some(ErrorCode::NotCoordinator | ErrorCode::CoordinatorLoadInProgress))
    }

    fn knows(&self, topic: &str) -> bool {
        self.image().topics.by_name(topic).is_some()
    }

    /// The metadata that this node has applied.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.brokers.view.image()
    }

    /// Sends a change that must not be applied twice to any broker. Retries only while it is
    /// unsent; the broker itself follows a controller failover.
    pub async fn send_to_any<R: Request<Response: Send> + Sync>(
        &self,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        self.retry(Repeat::IfNotApplied, None, &|| Box::pin(self.send_to_any_once(request))).await
    }

    /// Sends an idempotent request to any broker. Also retries the errors that `content` finds.
    pub async fn send_idempotent<R: Request<Response: Send> + Sync, T>(
        &self,
        request: &R,
        content: fn(R::Response) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        self.retry(Repeat::Idempotent, None, &|| Box::pin(async { content(self.send_to_any_once(request).await?) }))
            .await
    }

    /// Prefers the broker of this node, whose changes are then in this node's metadata.
    async fn send_to_any_once<R: Request>(&self, request: &R) -> Result<R::Response, ClientError> {
        let image = self.image();
        let mut brokers: Vec<_> = image.cluster.brokers().filter(|b| !b.fenced).collect();
        brokers.sort_by_key(|broker| broker.id() != self.brokers.node);
        let routes: Vec<_> = brokers.iter().take(BROKERS_TRIED_MAX).filter_map(|b| self.route(b.id()).ok()).collect();
        let targets: Vec<_> = routes.iter().map(|route| (&*route.connections, route.address.as_str())).collect();
        send_in_turn(&targets, request).await
    }

    /// Makes one attempt, in a version no higher than `version_max`.
    pub async fn send_once<R: Request>(
        &self,
        broker: NodeId,
        request: &R,
        version_max: i16,
    ) -> Result<R::Response, ClientError> {
        let Route { connections, address } = self.route(broker)?;
        connections.send(&address, request, version_max).await
    }

    fn route(&self, id: NodeId) -> Result<Route, ClientError> {
        let image = self.image();
        let broker = image
            .cluster
            .broker(id)
            .ok_or_else(|| ClientError::Unreachable(format!("broker {id} is not registered")))?;
        if let Some(envelopes) = &self.brokers.envelopes {
            let relay = envelopes.relay(self.origin.clone(), id, broker.epoch());
            return Ok(Route {
                connections: Arc::new(Connections::relayed(CONFIG, relay)),
                address: format!("broker {id}"),
            });
        }
        let listener = plaintext_listener(broker)
            .ok_or_else(|| ClientError::Unreachable(format!("broker {id} has no PLAINTEXT listener")))?;
        Ok(Route { connections: self.brokers.anonymous.clone(), address: address(&listener.host, listener.port) })
    }

    /// All configs of a resource, or the one that is named.
    pub async fn describe_configs(
        &self,
        resource: &ConfigResource,
        name: Option<&str>,
    ) -> Result<DescribedConfigs, ClientError> {
        self.send_to_owner(resource, &configs::describe(resource, name), configs::described).await
    }

    /// Changes the configs of `resource`, and of any further topics in `request`.
    pub async fn alter_configs(
        &self,
        resource: &ConfigResource,
        request: &IncrementalAlterConfigsRequest,
    ) -> Result<(), ClientError> {
        self.send_to_owner(resource, request, |response| {
            configs::altered(&response)?;
            response.responses.iter().try_for_each(|result| check(result.error_code, result.error_message.as_ref()))
        })
        .await
    }

    /// Sends an idempotent request to the broker whose configs they are, or else to any.
    async fn send_to_owner<R: Request<Response: Send> + Sync, T>(
        &self,
        resource: &ConfigResource,
        request: &R,
        content: fn(R::Response) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let owner = configs::broker_of(resource);
        let attempt: &Attempt<'_, T> = &|| {
            Box::pin(async {
                content(match owner {
                    Some(broker) => self.send_once(broker, request, i16::MAX).await?,
                    None => self.send_to_any_once(request).await?,
                })
            })
        };
        // No failover replaces a broker that is down.
        if owner.is_some_and(|id| self.image().cluster.broker(id).is_none_or(|broker| broker.fenced)) {
            return attempt().await;
        }
        let topic = (resource.kind == ConfigResourceType::Topic).then_some(resource.name.as_str());
        self.retry(Repeat::Idempotent, topic, attempt).await
    }

    /// The state of the metadata log according to its leader (DescribeQuorum).
    pub async fn metadata_log(&self) -> Result<ResponsePartitionData, ClientError> {
        let partitions = vec![RequestPartitionData { partition_index: 0 }];
        let topics = vec![RequestTopicData { topic_name: CLUSTER_METADATA_TOPIC.into(), partitions }];
        self.send_idempotent(&DescribeQuorumRequest { topics }, |response| {
            check(response.error_code, response.error_message.as_ref())?;
            let log = response.topics.into_iter().flat_map(|topic| topic.partitions).next();
            let log = log.ok_or_else(|| ClientError::omitted("the metadata quorum"))?;
            check(log.error_code, log.error_message.as_ref()).map(|()| log)
        })
        .await
    }

    /// Waits until this node has applied all metadata committed so far, including changes that were
    /// requested through other nodes.
    pub async fn catch_up(&self) -> Result<(), ClientError> {
        let committed_end = self.metadata_log().await?.high_watermark;
        while self.image().offset.0 + 1 < committed_end {
            tokio::time::sleep(CATCH_UP_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Sends DescribeLogDirs to a broker. The timeout keeps a hung disk from blocking the caller.
    pub async fn log_dirs(
        &self,
        broker: NodeId,
        request: &DescribeLogDirsRequest,
    ) -> Result<Vec<DescribeLogDirsResult>, ClientError> {
        let silent = |_| Err(ClientError::Interrupted(format!("no response within {} s", LOG_DIRS_TIMEOUT.as_secs())));
        let response =
            timeout(LOG_DIRS_TIMEOUT, self.send_once(broker, request, i16::MAX)).await.unwrap_or_else(silent)?;
        check(response.error_code, None).map(|()| response.results)
    }

    /// The coordinator and the description of a group.
    pub async fn describe_group(&self, id: &str) -> Result<(NodeId, GroupDescription), ClientError> {
        self.retry(Repeat::Idempotent, None, &|| {
            Box::pin(async {
                let coordinator = self.coordinator(id)?;
                let group = self.describe_groups(coordinator, vec![id.into()]).await?.pop();
                Ok((coordinator, group.ok_or_else(|| refused(ErrorCode::GroupIdNotFound))?))
            })
        })
        .await
    }

    /// The current coordinator; GROUP_ID_NOT_FOUND if the cluster has never had a group.
    pub fn coordinator(&self, group: &str) -> Result<NodeId, ClientError> {
        coordinator(&self.image(), group)?.ok_or_else(|| refused(ErrorCode::GroupIdNotFound))
    }

    /// Describes those of a coordinator's groups that exist.
    pub async fn describe_groups(
        &self,
        coordinator: NodeId,
        ids: Vec<SmolStr>,
    ) -> Result<Vec<GroupDescription>, ClientError> {
        let Route { connections, address } = self.route(coordinator)?;
        let mut groups = connections.describe_groups(&address, ids).await?;
        let image = self.image();
        let streams = groups.iter_mut().filter(|group| group.group_type == GroupType::Streams);
        for assigned in streams.flat_map(|group| group.assignments.values_mut()) {
            assigned.retain(|id| image.topics.by_name(&id.topic).is_some_and(|t| t.partition(id.partition).is_some()));
        }
        Ok(groups)
    }

    /// The offsets of a share group, in a `version` of [`share_groups`]; empty if it is unknown.
    pub async fn share_offsets(&self, group: &str, version: i16) -> Result<ShareOffsets, ClientError> {
        if self.image().topics.by_name(GROUP_METADATA_TOPIC).is_none() {
            return Ok(ShareOffsets::new());
        }
        self.send_to_coordinator(group, &share_groups::describe_offsets(group), version, share_groups::described).await
    }

    /// Sends an idempotent request to a group's coordinator, and retries while that moves or loads.
    pub async fn send_to_coordinator<R: Request<Response: Send> + Sync, T>(
        &self,
        group: &str,
        request: &R,
        version_max: i16,
        content: fn(R::Response) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let partitions = self.image().topics.by_name(GROUP_METADATA_TOPIC).map(|topic| topic.partitions.len());
        let partitions = partitions.ok_or_else(|| refused(ErrorCode::GroupIdNotFound))?;
        let partition = partition_of(group, i32::try_from(partitions).expect("partition numbers are i32"));
        self.on_leader(GROUP_METADATA_TOPIC, partition, |leader| async move {
            content(leader.send(request, version_max).await?)
        })
        .await
    }

    /// Runs `attempt` on the leader of a partition, and after a retriable error again on the
    /// current leader. `attempt` must be idempotent. Also retries an exceeded quota, so that a
    /// stream of records slows down instead of failing.
    pub async fn on_leader<'a, T, F: Future<Output = Result<T, ClientError>> + Send>(
        &'a self,
        topic: &'a str,
        partition: i32,
        attempt: impl Fn(Leader<'a>) -> F + Sync,
    ) -> Result<T, ClientError> {
        let exists = || self.image().topics.by_name(topic).is_some_and(|topic| topic.partition(partition).is_some());
        let began = Instant::now();
        let allows =
            |error: &ClientError| self.keeps_waiting(error, began) && Repeat::Idempotent.allows(error, exists());
        self.retries()
            .run(&allows, &|| {
                Box::pin(async {
                    let id = leader(&self.image(), topic, partition)?;
                    let Route { connections, address } = self.route(id)?;
                    attempt(Leader { kafka: self, id, connections, address, topic, partition }).await
                })
            })
            .await
    }
}

/// [`Repeat::allows`], except that an exceeded quota reaches the client as status 429.
pub fn may_retry(repeat: Repeat, error: &ClientError, topic_exists: bool) -> bool {
    error.kafka() != Some(ErrorCode::ThrottlingQuotaExceeded) && repeat.allows(error, topic_exists)
}

/// The leader of a partition, during one attempt of [`Kafka::on_leader`].
pub struct Leader<'a> {
    kafka: &'a Kafka,
    id: NodeId,
    connections: Arc<Connections>,
    address: String,
    topic: &'a str,
    partition: i32,
}

impl Leader<'_> {
    pub(super) fn fetch_source(&self) -> FetchSource {
        FetchSource { leader: self.id, principal: self.kafka.origin.principal.clone() }
    }

    /// Waits while the leader throttles the caller, as a request would.
    pub(super) async fn await_quota(&self) -> Result<(), ClientError> {
        let Some(envelopes) = &self.kafka.brokers.envelopes else { return Ok(()) };
        envelopes.await_quota(self.id, &self.kafka.origin.principal).await
    }

    /// Sends a request in a version no higher than `version_max`.
    pub async fn send<R: Request>(&self, request: &R, version_max: i16) -> Result<R::Response, ClientError> {
        self.connections.send(&self.address, request, version_max).await
    }

    /// Appends one batch with `acks=all`.
    pub async fn produce(&self, batch: Bytes) -> Result<PartitionProduceResponse, ClientError> {
        self.connections.produce(&self.address, self.topic, self.partition, batch, -1).await
    }

    /// Returns the partition's offset at a ListOffsets timestamp.
    pub async fn list_offset(&self, timestamp: i64) -> Result<i64, ClientError> {
        self.connections.list_offset(&self.address, self.topic, self.partition, timestamp).await
    }
}

/// The listener that `/v3` shows for a broker.
pub fn listener(broker: &BrokerRegistration) -> Option<&Listener> {
    plaintext_listener(broker).or(broker.record.listeners.first())
}

fn plaintext_listener(broker: &BrokerRegistration) -> Option<&Listener> {
    broker.record.listeners.iter().find(|l| l.security_protocol == SecurityProtocol::Plaintext)
}

/// The coordinator of a group, or `None` if `__consumer_offsets` does not exist yet.
pub fn coordinator(image: &MetadataImage, group: &str) -> Result<Option<NodeId>, ClientError> {
    coordinator_in(image, GROUP_METADATA_TOPIC, group)
}

/// The leader of the partition that `key` hashes to; `None` if the internal topic does not exist.
pub fn coordinator_in(image: &MetadataImage, topic: &str, key: &str) -> Result<Option<NodeId>, ClientError> {
    let Some(topic) = image.topics.by_name(topic) else { return Ok(None) };
    let partitions = i32::try_from(topic.partitions.len()).expect("partition numbers are i32");
    let partition = topic.partition(partition_of(key, partitions)).filter(|p| p.has_leader());
    partition.map(|p| Some(p.leader)).ok_or_else(|| refused(ErrorCode::CoordinatorNotAvailable))
}

fn leader(image: &MetadataImage, topic: &str, partition: i32) -> Result<NodeId, ClientError> {
    let found = image.topics.by_name(topic).and_then(|topic| topic.partition(partition));
    let found = found.ok_or_else(|| refused(ErrorCode::UnknownTopicOrPartition))?;
    let leader = image.cluster.broker(found.leader).map(|broker| broker.id());
    leader.ok_or_else(|| refused(ErrorCode::LeaderNotAvailable))
}

/// The error as if a broker had returned it.
pub fn refused(error: ErrorCode) -> ClientError {
    ClientError::Refused { code: error.code(), message: None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::Identity;
    use crate::tests::Fake;
    use rookery_client::mock::respond;
    use rookery_protocol::messages::{DeleteTopicsRequest, InitProducerIdRequest, InitProducerIdResponse};
    use rookery_testing::scenario::Scenario;
    use tokio::io::AsyncReadExt;
    use tokio::net::TcpListener;

    /// Its broker closes the first connection during a request. On the second one, it responds to
    /// InitProducerId with each of `codes`.
    async fn client_of_flaky_broker(codes: &'static [ErrorCode]) -> Kafka {
        let listener = TcpListener::bind("localhost:0").await.unwrap();
        let mut scenario = Scenario::with_brokers(1);
        scenario.kill(1);
        scenario.port = listener.local_addr().unwrap().port();
        scenario.start(1);
        tokio::spawn(async move {
            for codes in [&[], codes] {
                let (mut stream, _) = listener.accept().await.unwrap();
                respond(&mut stream, |key| panic!("{key:?} before ApiVersions")).await.unwrap();
                for code in codes {
                    let response = InitProducerIdResponse { error_code: code.code(), ..Default::default() };
                    respond(&mut stream, |_| response.into()).await.unwrap();
                }
                let _ = stream.read_u8().await;
            }
        });
        let node = Arc::new(Fake { image: scenario.image.clone(), ..Fake::default() });
        Kafka::new(Identity::of_user("alice").origin(), Arc::new(Brokers::new(NodeId(1), node, None)))
    }

    #[tokio::test]
    async fn an_idempotent_request_outlasts_a_lost_response_and_a_loading_coordinator() {
        let kafka = client_of_flaky_broker(&[ErrorCode::CoordinatorLoadInProgress, ErrorCode::None]).await;
        let request = InitProducerIdRequest::default();
        assert_eq!(kafka.send_idempotent(&request, |response| check(response.error_code, None)).await, Ok(()));
    }

    #[tokio::test]
    async fn a_deletion_is_not_repeated_after_a_lost_response() {
        let kafka = client_of_flaky_broker(&[ErrorCode::None]).await;
        let result = kafka.send_to_any(&DeleteTopicsRequest::default()).await;
        assert!(matches!(result, Err(ClientError::Interrupted(_))), "{result:?}");
        // A retry would have used up this response.
        assert!(kafka.send_once(NodeId(1), &InitProducerIdRequest::default(), i16::MAX).await.is_ok());
    }
}
