//! The brokers and partition leaders of a mirror's source, from its last Metadata responses.

use super::members::MemberReader;
use super::{CONFIG, PartitionLeader, REQUEST_TIMEOUT, SourceConnector};
use crate::error::MirrorError;
use parking_lot::Mutex;
use rookery_client::{ClientError, Connections, address, changes_nothing, check};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::metadata::{MetadataRequestTopic, MetadataResponseTopic};
use rookery_protocol::messages::{MetadataRequest, MetadataResponse, Request};
use rookery_raft::ids::TopicPartition;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::time::Instant;

pub(super) const BROKERS_MAX: usize = 2000;

/// By partition, or the topic's error.
type TopicLeaders = Result<BTreeMap<i32, PartitionLeader>, MirrorError>;

pub(super) struct SourceCluster {
    pub connector: Arc<SourceConnector>,
    pub members: tokio::sync::Mutex<MemberReader>,
    connections: Connections,
    /// Selects the address that [`Self::any`] tries first.
    rotation: AtomicUsize,
    brokers: Mutex<BTreeMap<i32, String>>,
    /// Only of topics that a caller has named, so a source cannot add entries.
    leaders: Mutex<BTreeMap<SmolStr, TopicLeaders>>,
}

impl SourceCluster {
    pub fn new(connector: SourceConnector) -> Self {
        let connector = Arc::new(connector);
        let connections = Connections::with_connector(CONFIG, connector.clone());
        Self {
            connector,
            members: Default::default(),
            connections,
            rotation: AtomicUsize::new(0),
            brokers: Mutex::default(),
            leaders: Mutex::default(),
        }
    }

    pub async fn send<R: Request>(
        &self,
        address: &str,
        request: &R,
        version_max: i16,
    ) -> Result<R::Response, ClientError> {
        let began = Instant::now();
        let response = self.connections.send(address, request, version_max).await;
        if let Err(ClientError::Interrupted(why)) = &response {
            self.connector.back_off(address, began, &ClientError::Unreachable(why.clone()));
        }
        response
    }

    pub async fn version<R: Request>(&self, id: i32) -> Result<Option<i16>, ClientError> {
        self.connections.version::<R>(&self.address_of(id).await?).await
    }

    /// Tries the addresses in turn. A change that may have arrived is not sent again.
    pub async fn any<R: Request>(&self, request: &R) -> Result<R::Response, ClientError> {
        let began = Instant::now();
        let mut failures = Vec::new();
        for address in self.candidates() {
            let error = match self.send(&address, request, i16::MAX).await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            let is_final = match &error {
                ClientError::Refused { .. } => true,
                ClientError::Interrupted(_) => !changes_nothing(R::KEY),
                // The connection works, so the source lacks the API.
                ClientError::Invalid(_) => self.connector.backoff_end(&address).is_none(),
                _ => false,
            };
            if is_final {
                return Err(error);
            }
            failures.push(error);
            if began.elapsed() >= REQUEST_TIMEOUT {
                break;
            }
        }
        // The same cause each time, and one that needs an operator first.
        let cause = failures.into_iter().min_by_key(|error| (error.is_retriable(), error.to_string()));
        Err(cause.expect("a source has a bootstrap address"))
    }

    pub fn rotate(&self) {
        self.rotation.fetch_add(1, Ordering::Relaxed);
    }

    /// The allowed addresses, with the most recent failure last.
    pub fn candidates(&self) -> Vec<String> {
        let SourceConnector { bootstrap, sources, .. } = &*self.connector;
        let is_further = |address: &&String| !bootstrap.contains(address) && sources.check_allowed(address).is_ok();
        let mut addresses = bootstrap.clone();
        addresses.extend(self.brokers.lock().values().filter(is_further).cloned());
        let first = self.rotation.load(Ordering::Relaxed) % addresses.len();
        addresses.rotate_left(first);
        addresses.sort_by_cached_key(|address| self.connector.backoff_end(address));
        addresses
    }

    pub async fn address_of(&self, id: i32) -> Result<String, ClientError> {
        let known = || self.brokers.lock().get(&id).cloned();
        // A broker that has failed may have moved.
        let is_due = |address: String| self.connector.backoff_end(&address).is_some_and(|end| end <= Instant::now());
        if known().is_none_or(is_due) {
            self.metadata(Some(&[])).await?;
        }
        known().ok_or_else(|| ClientError::Unreachable(format!("the source's broker {id} is offline")))
    }

    pub async fn metadata(&self, topics: Option<&[String]>) -> Result<MetadataResponse, ClientError> {
        let response = self.any(&metadata_request(topics)).await?;
        check(response.error_code, None)?;
        if response.brokers.is_empty() {
            // A broker that has just started would also report every topic as unknown.
            return Err(ClientError::Unreachable("the source lists no brokers".to_owned()));
        }
        let brokers = response.brokers.iter().take(BROKERS_MAX);
        *self.brokers.lock() = brokers.map(|broker| (broker.node_id, address(&broker.host, broker.port))).collect();
        let named: BTreeSet<&str> = topics.unwrap_or_default().iter().map(String::as_str).collect();
        let mut leaders = self.leaders.lock();
        for topic in &response.topics {
            let name = topic.name.clone().unwrap_or_default();
            if named.contains(name.as_str()) || leaders.contains_key(&name) {
                leaders.insert(name, leaders_of(topic));
            }
        }
        Ok(response)
    }

    pub fn leader(&self, partition: &TopicPartition) -> Result<PartitionLeader, MirrorError> {
        let leaders = self.leaders.lock();
        let topic = leaders.get(&*partition.topic).ok_or(ErrorCode::LeaderNotAvailable)?;
        match topic.as_ref().map_err(MirrorError::clone)?.get(&partition.partition) {
            Some(leader) if leader.id >= 0 => Ok(*leader),
            Some(_) => Err(ErrorCode::LeaderNotAvailable.into()),
            None => Err(ErrorCode::UnknownTopicOrPartition.into()),
        }
    }

    pub fn forget_leader(&self, partition: &TopicPartition) {
        if let Some(Ok(topic)) = self.leaders.lock().get_mut(&*partition.topic) {
            topic.entry(partition.partition).and_modify(|leader| leader.id = -1);
        }
    }
}

fn leaders_of(topic: &MetadataResponseTopic) -> TopicLeaders {
    check(topic.error_code, None)?;
    let partitions = topic.partitions.iter();
    Ok(partitions.map(|p| (p.partition_index, PartitionLeader { id: p.leader_id, epoch: p.leader_epoch })).collect())
}

pub(super) fn metadata_request(topics: Option<&[String]>) -> MetadataRequest {
    let topic = |name: &String| MetadataRequestTopic { name: Some(SmolStr::new(name)), ..Default::default() };
    MetadataRequest {
        topics: topics.map(|names| names.iter().map(topic).collect()),
        allow_auto_topic_creation: false,
        ..Default::default()
    }
}
