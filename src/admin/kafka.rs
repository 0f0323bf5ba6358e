//! The Kafka client of one request. Routes get it from their [`Caller`](super::Caller).
//!
//! Routes send ordinary Kafka requests, so each check and each error exists once, in the handlers.
//! They name a broker, a partition or a group; addresses and connections stay in this file. Leaders
//! and coordinators come from this node's metadata. Requests travel in envelopes, with the caller's
//! principal. Until `metadata.version` 5 is finalized, other brokers may not know envelopes, so the
//! client connects to their first PLAINTEXT listener, where it is anonymous.

use super::NodeView;
use super::memory::FetchSource;
use bytes::Bytes;
use rookery_client::envelope::{EnvelopeSender, Origin};
use rookery_client::group_description::{GroupDescription, GroupType};
use rookery_client::share_groups::{self, ShareOffsets};
use rookery_client::{ClientConfig, ClientError, Connections, address, ask_in_turn, check};
use rookery_coordinator::group::partition_of;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::describe_log_dirs::DescribeLogDirsResult;
use rookery_protocol::messages::describe_quorum::{RequestPartitionData, RequestTopicData, ResponsePartitionData};
use rookery_protocol::messages::produce::PartitionProduceResponse;
use rookery_protocol::messages::{DescribeLogDirsRequest, DescribeQuorumRequest, Request};
use rookery_protocol::topics::{CLUSTER_METADATA_TOPIC, GROUP_METADATA_TOPIC};
use rookery_raft::ids::NodeId;
use rookery_raft::image::{BrokerRegistration, MetadataImage};
use rookery_raft::record::{FeatureLevel, Listener, SecurityProtocol};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// Above the time-outs inside requests, below that of a whole HTTP request.
const ANSWER_MAX: Duration = Duration::from_secs(15);
const CONNECTIONS_MAX: usize = 16;
/// Of a cluster that does not answer not every broker need be tried.
const BROKERS_TRIED_MAX: usize = 3;
/// A new leader is there sooner, or not soon.
const LEADERLESS_MAX: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(50);
const DISKS_MAX: Duration = Duration::from_secs(5);

/// The client id for quotas.
pub const CLIENT_ID: &str = "rookery-http";
const CONFIG: ClientConfig =
    ClientConfig { client_id: CLIENT_ID, answer_max: ANSWER_MAX, connections_max: CONNECTIONS_MAX, silence: None };

/// The transports from a node to the brokers of its cluster.
pub struct Brokers {
    node: NodeId,
    view: Arc<dyn NodeView>,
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
}

impl Kafka {
    pub fn new(origin: Origin, brokers: Arc<Brokers>) -> Self {
        Self { origin, brokers }
    }

    /// The metadata that this node has applied.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.brokers.view.image()
    }

    /// Ask any broker, first of all that of this node: what it has done is in this node's metadata then.
    pub async fn ask_any<R: Request>(&self, request: &R) -> Result<R::Response, ClientError> {
        let image = self.image();
        let mut brokers: Vec<_> = image.cluster.brokers().filter(|b| !b.fenced).collect();
        brokers.sort_by_key(|broker| broker.id() != self.brokers.node);
        let routes: Vec<_> = brokers.iter().take(BROKERS_TRIED_MAX).filter_map(|b| self.route(b.id()).ok()).collect();
        let targets: Vec<_> = routes.iter().map(|route| (&*route.connections, route.address.as_str())).collect();
        ask_in_turn(&targets, request).await
    }

    /// Ask one broker, at most in that version.
    pub async fn ask<R: Request>(
        &self,
        broker: NodeId,
        request: &R,
        version_max: i16,
    ) -> Result<R::Response, ClientError> {
        let Route { connections, address } = self.route(broker)?;
        connections.ask(&address, request, version_max).await
    }

    fn route(&self, id: NodeId) -> Result<Route, ClientError> {
        let image = self.image();
        let broker = image
            .cluster
            .broker(id)
            .ok_or_else(|| ClientError::Unreachable(format!("broker {id} is not registered")))?;
        let knows_envelopes = id == self.brokers.node || image.features.is_finalized(FeatureLevel::METADATA_5);
        if let Some(envelopes) = self.brokers.envelopes.as_ref().filter(|_| knows_envelopes) {
            let relay = envelopes.relay(self.origin.clone(), id, broker.epoch());
            return Ok(Route {
                connections: Arc::new(Connections::relayed(CONFIG, relay)),
                address: format!("broker {id}"),
            });
        }
        let listener = plaintext_listener(broker).ok_or_else(|| {
            ClientError::Unreachable(format!(
                "broker {id} has no PLAINTEXT listener: run `rookery cluster finalize-upgrade`"
            ))
        })?;
        Ok(Route { connections: self.brokers.anonymous.clone(), address: address(&listener.host, listener.port) })
    }

    /// Ask the broker that alone can answer, or any if there is none such.
    pub async fn ask_owner<R: Request>(&self, owner: Option<NodeId>, request: &R) -> Result<R::Response, ClientError> {
        match owner {
            Some(broker) => self.ask(broker, request, i16::MAX).await,
            None => self.ask_any(request).await,
        }
    }

    /// The metadata log as its leader has it.
    pub async fn metadata_log(&self) -> Result<ResponsePartitionData, ClientError> {
        let partitions = vec![RequestPartitionData { partition_index: 0 }];
        let topics = vec![RequestTopicData { topic_name: CLUSTER_METADATA_TOPIC.into(), partitions }];
        let answer = self.ask_any(&DescribeQuorumRequest { topics }).await?;
        check(answer.error_code, answer.error_message.as_ref())?;
        let log = answer.topics.into_iter().flat_map(|topic| topic.partitions).next();
        let log = log.ok_or_else(|| ClientError::nothing_said_of("the metadata quorum"))?;
        check(log.error_code, log.error_message.as_ref()).map(|()| log)
    }

    /// Until this node knows all that the cluster has decided by now, whoever was asked for it.
    pub async fn catch_up(&self) -> Result<(), ClientError> {
        let decided = self.metadata_log().await?.high_watermark;
        while self.image().offset.0 + 1 < decided {
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }

    /// What a broker has on its disks; one whose disk hangs must not hide the others.
    pub async fn log_dirs(
        &self,
        broker: NodeId,
        request: &DescribeLogDirsRequest,
    ) -> Result<Vec<DescribeLogDirsResult>, ClientError> {
        let silent = |_| Err(ClientError::Interrupted(format!("no response within {} s", DISKS_MAX.as_secs())));
        let answer = timeout(DISKS_MAX, self.ask(broker, request, i16::MAX)).await.unwrap_or_else(silent)?;
        check(answer.error_code, None).map(|()| answer.results)
    }

    /// The coordinator and the description of a group.
    pub async fn describe_group(&self, id: &str) -> Result<(NodeId, GroupDescription), ClientError> {
        let coordinator = coordinator(&self.image(), id)?.ok_or_else(|| refused(ErrorCode::GroupIdNotFound))?;
        let group = self.describe_groups(coordinator, vec![id.into()]).await?.pop();
        Ok((coordinator, group.ok_or_else(|| refused(ErrorCode::GroupIdNotFound))?))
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
        self.ask_coordinator(group, &share_groups::describe_offsets(group), version, share_groups::described).await
    }

    /// Sends an idempotent request to a group's coordinator, and retries while that moves or loads.
    pub async fn ask_coordinator<R: Request, T>(
        &self,
        group: &str,
        request: &R,
        version_max: i16,
        content: fn(R::Response) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let partitions = self.image().topics.by_name(GROUP_METADATA_TOPIC).map(|topic| topic.partitions.len());
        let partitions = partitions.ok_or_else(|| refused(ErrorCode::GroupIdNotFound))?;
        let partition = partition_of(group, i32::try_from(partitions).expect("partition numbers are i32"));
        self.ask_leader(GROUP_METADATA_TOPIC, partition, |leader| async move {
            content(leader.ask(request, version_max).await?)
        })
        .await
    }

    /// Runs `attempt` on the leader of a partition, and after a retriable error again on the
    /// current leader. `attempt` must be idempotent.
    pub async fn ask_leader<'a, T, F: Future<Output = Result<T, ClientError>>>(
        &'a self,
        topic: &'a str,
        partition: i32,
        attempt: impl Fn(Leader<'a>) -> F,
    ) -> Result<T, ClientError> {
        let began = Instant::now();
        loop {
            let error = match leader(&self.image(), topic, partition).and_then(|id| Ok((id, self.route(id)?))) {
                Ok((id, Route { connections, address })) => {
                    match attempt(Leader { kafka: self, id, connections, address, topic, partition }).await {
                        Ok(answer) => return Ok(answer),
                        Err(error) => error,
                    }
                }
                Err(error) => error,
            };
            let is_gone = error.kafka() == Some(ErrorCode::UnknownTopicOrPartition);
            if is_gone || !error.is_retriable() || began.elapsed() > LEADERLESS_MAX {
                return Err(error);
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// The leader of a partition, during one attempt of [`Kafka::ask_leader`].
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
    pub async fn ask<R: Request>(&self, request: &R, version_max: i16) -> Result<R::Response, ClientError> {
        self.connections.ask(&self.address, request, version_max).await
    }

    /// Appends one batch with `acks=all`.
    pub async fn produce(&self, batch: Bytes) -> Result<PartitionProduceResponse, ClientError> {
        self.connections.produce(&self.address, self.topic, self.partition, batch).await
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

/// Who coordinates a group. `None`: there has not been any group yet.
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
