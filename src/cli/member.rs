//! The group membership of `rookery consume --group`: the classic protocol with eager rebalancing.
//!
//! The consumer calls [`Member::join`], reads its partitions while it polls [`Member::heartbeats`],
//! and joins again when that returns. Commits carry the generation, so the coordinator rejects
//! those of a member that has lost its partitions. Every method may be cancelled.

use super::ClusterAddress;
use super::client::{CLIENT_ID, KafkaClient, check};
use super::exit::WrongUsage;
use super::output::say;
use super::tries::{NotRetriable, Tries};
use anyhow::{Context, Result, bail, ensure};
use rookery_client::{Assignor, ClientConfig, ClientError, Connections, address, groups};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::data::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};
use rookery_protocol::messages::join_group::JoinGroupRequestProtocol;
use rookery_protocol::messages::metadata::MetadataRequestTopic;
use rookery_protocol::messages::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use rookery_protocol::messages::offset_fetch::OffsetFetchRequestTopics;
use rookery_protocol::messages::sync_group::SyncGroupRequestAssignment;
use rookery_protocol::messages::{
    FindCoordinatorRequest, HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, MetadataRequest,
    OffsetCommitRequest, Request, SyncGroupRequest,
};
use rookery_raft::ids::TopicPartition;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::sleep;

// The defaults of Kafka's consumer.
const SESSION_TIMEOUT: Duration = Duration::from_secs(45);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(300);
/// The last version of LeaveGroup that is for one member.
const LEAVE_VERSION: i16 = 2;

/// The assigned partitions, each with its committed offset.
pub type Assignment = BTreeMap<TopicPartition, Option<i64>>;

/// One member of a group.
pub struct Member {
    /// Separate from the consumer's, so that heartbeats do not wait behind fetches.
    client: KafkaClient,
    /// For JoinGroup and SyncGroup, whose responses wait for the other members.
    rebalancing: Connections,
    coordinator: RefCell<Option<String>>,
    /// Holds the group id and the member id.
    join: JoinGroupRequest,
    generation: i32,
    heartbeat_interval: Duration,
    commits: bool,
    /// What the assignment is based on; empty unless this member is the leader.
    partition_counts: BTreeMap<SmolStr, usize>,
}

impl Member {
    /// A member that has not joined yet.
    pub fn new(cluster: &ClusterAddress, group: &str, topics: &[String]) -> Result<Self> {
        let properties = &cluster.properties;
        let session_timeout = properties.session_timeout.unwrap_or(SESSION_TIMEOUT);
        let heartbeat_interval = properties.heartbeat_interval.unwrap_or(HEARTBEAT_INTERVAL.min(session_timeout / 3));
        ensure!(
            heartbeat_interval < session_timeout,
            WrongUsage("heartbeat.interval.ms must be less than session.timeout.ms".to_owned())
        );
        let topics = topics.iter().map(SmolStr::new).collect();
        let metadata = ConsumerProtocolSubscription { topics, ..Default::default() }.to_bytes(0)?;
        let assignors = if properties.assignors.is_empty() { &Assignor::ALL[..] } else { &properties.assignors };
        let protocol = |a: &Assignor| JoinGroupRequestProtocol { name: a.name().into(), metadata: metadata.clone() };
        Ok(Self {
            client: cluster.clone().client(),
            rebalancing: Connections::secured(
                ClientConfig {
                    client_id: properties.client_id.unwrap_or(CLIENT_ID),
                    request_timeout: REBALANCE_TIMEOUT + Duration::from_secs(5),
                    connections_max: 1,
                    silence: None,
                },
                properties.security.clone(),
            ),
            coordinator: RefCell::default(),
            join: JoinGroupRequest {
                group_id: group.into(),
                session_timeout_ms: session_timeout.as_millis().try_into()?,
                rebalance_timeout_ms: REBALANCE_TIMEOUT.as_millis().try_into()?,
                protocol_type: "consumer".into(),
                protocols: assignors.iter().map(protocol).collect(),
                ..Default::default()
            },
            generation: -1,
            heartbeat_interval,
            commits: properties.auto_commit.unwrap_or(true),
            partition_counts: BTreeMap::new(),
        })
    }

    /// Joins the next generation of the group.
    pub async fn join(&mut self) -> Result<Assignment> {
        let group = self.join.group_id.clone();
        let mut tries: Option<Tries> = None;
        loop {
            match self.try_join().await {
                Ok(assignment) => {
                    let names: Vec<String> = assignment.keys().map(ToString::to_string).collect();
                    let names = if names.is_empty() { "no partitions".to_owned() } else { names.join(", ") };
                    say(format_args!("group {group}: assigned {names}"));
                    return Ok(assignment);
                }
                Err(error) if code_of(&error) == Some(ErrorCode::UnknownMemberId) => {
                    self.join.member_id = SmolStr::default()
                }
                Err(error) if must_rejoin(&error) => tries = None,
                Err(error) => {
                    self.coordinator.take();
                    let error = error.context(format!("cannot join group {group}"));
                    tries.get_or_insert_with(|| self.client.retries()).failed(error).await?;
                }
            }
        }
    }

    async fn try_join(&mut self) -> Result<Assignment> {
        // Any broker can then name the next coordinator, even if the bootstrap broker is down.
        self.client.metadata(Some(&[])).await?;
        let coordinator = self.coordinator().await?;
        let joined = self.rebalancing.send(&coordinator, &self.join, i16::MAX).await?;
        match ErrorCode::from_code(joined.error_code) {
            // MEMBER_ID_REQUIRED carries the id for the next attempt (KIP-394).
            Some(ErrorCode::None | ErrorCode::MemberIdRequired) => self.join.member_id = joined.member_id.clone(),
            Some(ErrorCode::InconsistentGroupProtocol) => {
                let offered: Vec<&str> = self.join.protocols.iter().map(|protocol| protocol.name.as_str()).collect();
                bail!(NotRetriable(format!("its members do not support the {} assignor", offered.join(" or "))));
            }
            _ => {}
        }
        check(joined.error_code, None)?;
        self.generation = joined.generation_id;
        self.partition_counts.clear();
        let request = SyncGroupRequest {
            group_id: self.join.group_id.clone(),
            generation_id: self.generation,
            member_id: joined.member_id.clone(),
            group_instance_id: None,
            protocol_type: joined.protocol_type.clone(),
            protocol_name: joined.protocol_name.clone(),
            assignments: if joined.leader == joined.member_id { self.assign(joined).await? } else { Vec::new() },
        };
        let synced = self.rebalancing.send(&coordinator, &request, i16::MAX).await?;
        check(synced.error_code, None)?;
        let mut assignment = Assignment::new();
        if synced.assignment.is_empty() {
            return Ok(assignment);
        }
        let topics = ConsumerProtocolAssignment::from_bytes(synced.assignment)?.assigned_partitions;
        let named = topics.iter().map(|topic| OffsetFetchRequestTopics {
            name: topic.topic.clone(),
            partition_indexes: topic.partitions.clone(),
            ..Default::default()
        });
        // The previous owner may have offsets in an open transaction (KIP-447). A request for all
        // offsets would miss a partition's first one, and wait for those of other members.
        let mut request = groups::fetch_offsets(&self.join.group_id);
        request.groups[0].topics = Some(named.collect());
        request.require_stable = true;
        let committed = self.request(&request, groups::NAMED_TOPICS_VERSION_MAX, groups::committed).await?;
        for topic in topics {
            for partition in topic.partitions {
                let id = TopicPartition { topic: topic.topic.as_str().into(), partition };
                let offset = committed.get(&id).copied();
                assignment.insert(id, offset);
            }
        }
        Ok(assignment)
    }

    /// The leader's part: assigns the topics of all members, whatever client they run.
    async fn assign(&mut self, joined: JoinGroupResponse) -> Result<Vec<SyncGroupRequestAssignment>> {
        let assignor = joined.protocol_name.as_deref().and_then(Assignor::named);
        let assignor = assignor.context("the coordinator chose an unknown assignor")?;
        let mut members = joined.members;
        // Static members come first, so that they keep their partitions across restarts (KIP-345).
        members.sort_by_key(|m| (m.group_instance_id.is_none(), m.group_instance_id.clone(), m.member_id.clone()));
        let subscriptions = members.iter().map(|member| {
            let subscription = ConsumerProtocolSubscription::from_bytes(member.metadata.clone());
            Ok(subscription.with_context(|| format!("invalid subscription of member {}", member.member_id))?.topics)
        });
        let subscriptions = subscriptions.collect::<Result<Vec<_>>>()?;
        self.partition_counts = self.count_partitions(subscriptions.iter().flatten().collect()).await?;
        let assignments = members.into_iter().zip(assignor.assign(&subscriptions, &self.partition_counts));
        let encoded = assignments.map(|(member, assigned_partitions)| {
            let assignment = ConsumerProtocolAssignment { assigned_partitions, user_data: None }.to_bytes(0)?;
            Ok(SyncGroupRequestAssignment { member_id: member.member_id, assignment })
        });
        encoded.collect()
    }

    /// The partition count of each topic; 0 if it does not exist.
    async fn count_partitions(&self, topics: BTreeSet<&SmolStr>) -> Result<BTreeMap<SmolStr, usize>> {
        let named = |name: &SmolStr| MetadataRequestTopic { name: Some(name.clone()), ..Default::default() };
        let topics = Some(topics.into_iter().map(named).collect());
        let request = MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() };
        let topics = self.request(&request, i16::MAX, Ok).await?.topics;
        Ok(topics.into_iter().filter_map(|topic| Some((topic.name?, topic.partitions.len()))).collect())
    }

    /// Sends heartbeats until the member must join again.
    pub async fn heartbeats(&self) -> Result<()> {
        let request = HeartbeatRequest {
            group_id: self.join.group_id.clone(),
            generation_id: self.generation,
            member_id: self.join.member_id.clone(),
            group_instance_id: None,
        };
        loop {
            sleep(self.heartbeat_interval).await;
            match self.request(&request, i16::MAX, |response| check(response.error_code, None)).await {
                Err(error) if must_rejoin(&error) => return Ok(()),
                result => result.context("the group heartbeat failed")?,
            }
            // The coordinator does not watch topics: the leader starts the rebalance.
            let counts = &self.partition_counts;
            if !counts.is_empty() && self.count_partitions(counts.keys().collect()).await? != *counts {
                return Ok(());
            }
        }
    }

    /// Commits the offsets of the next records to read. Returns false if the member must rejoin.
    pub async fn commit(&self, offsets: &BTreeMap<TopicPartition, i64>) -> Result<bool> {
        if offsets.is_empty() || !self.commits {
            return Ok(true);
        }
        let mut topics = BTreeMap::<&str, Vec<_>>::new();
        for (id, &committed_offset) in offsets {
            let partition =
                OffsetCommitRequestPartition { partition_index: id.partition, committed_offset, ..Default::default() };
            topics.entry(&id.topic).or_default().push(partition);
        }
        let topic = |(name, partitions)| OffsetCommitRequestTopic {
            name: SmolStr::new(name),
            partitions,
            ..Default::default()
        };
        let request = OffsetCommitRequest {
            group_id: self.join.group_id.clone(),
            generation_id_or_member_epoch: self.generation,
            member_id: self.join.member_id.clone(),
            topics: topics.into_iter().map(topic).collect(),
            ..Default::default()
        };
        let committed = self.request(&request, groups::NAMED_TOPICS_VERSION_MAX, |response| {
            response.topics.iter().flat_map(|topic| &topic.partitions).try_for_each(|p| check(p.error_code, None))
        });
        match committed.await {
            Err(error) if must_rejoin(&error) => {
                say("warning: the group rebalanced before the commit; it will read the last records again");
                Ok(false)
            }
            result => result.map(|()| true).context("cannot commit offsets"),
        }
    }

    /// Leaves, so that the group rebalances without waiting for the session timeout.
    pub async fn leave(&self) -> Result<()> {
        if self.join.member_id.is_empty() {
            return Ok(());
        }
        let request = LeaveGroupRequest {
            group_id: self.join.group_id.clone(),
            member_id: self.join.member_id.clone(),
            members: Vec::new(),
        };
        match self.request(&request, LEAVE_VERSION, |response| check(response.error_code, None)).await {
            Err(error) if must_rejoin(&error) => Ok(()),
            result => result.context("cannot leave the group"),
        }
    }

    /// Sends a request to the coordinator, which it looks up again before each retry.
    async fn request<R: Request, T>(
        &self,
        request: &R,
        version_max: i16,
        read: impl Fn(R::Response) -> Result<T, ClientError>,
    ) -> Result<T> {
        let connections = self.client.cluster().connections();
        let mut tries: Option<Tries> = None;
        loop {
            let attempt = async { read(connections.send(&self.coordinator().await?, request, version_max).await?) };
            match attempt.await {
                Ok(result) => return Ok(result),
                Err(error) => tries.get_or_insert_with(|| self.client.retries()).failed(error.into()).await?,
            }
            self.coordinator.take();
        }
    }

    async fn coordinator(&self) -> Result<String, ClientError> {
        if let Some(known) = self.coordinator.borrow().clone() {
            return Ok(known);
        }
        let request =
            FindCoordinatorRequest { coordinator_keys: vec![self.join.group_id.clone()], ..Default::default() };
        let found = self.client.cluster().send_to_any(&request).await?.coordinators.pop();
        let found = found.ok_or_else(|| ClientError::omitted("the coordinator"))?;
        check(found.error_code, found.error_message.as_ref())?;
        Ok(self.coordinator.borrow_mut().insert(address(&found.host, found.port)).clone())
    }
}

fn code_of(error: &anyhow::Error) -> Option<ErrorCode> {
    error.downcast_ref::<ClientError>()?.kafka()
}

fn must_rejoin(error: &anyhow::Error) -> bool {
    use ErrorCode as E;
    matches!(
        code_of(error),
        Some(E::RebalanceInProgress | E::IllegalGeneration | E::UnknownMemberId | E::MemberIdRequired)
    )
}
