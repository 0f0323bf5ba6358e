//! Metadata (key 3): the brokers, and each partition's leader and replicas. It also creates missing
//! topics if automatic creation is enabled.

use super::Handlers;
use super::authorization::in_handler;
use super::authorized_operations::{ON_CLUSTER, ON_TOPIC};
use super::context::RequestContext;
use super::endpoints::{endpoint, is_offline};
use super::request::controller;
use rookery_broker::Broker;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::metadata::{
    MetadataRequestTopic, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use rookery_protocol::messages::{MetadataRequest, MetadataResponse};
use rookery_protocol::topics::{GROUP_METADATA_TOPIC, is_internal, is_legal_topic_name, is_reserved};
use rookery_raft::ids::{NodeId, TopicId};
use rookery_raft::image::{BrokerRegistration, MetadataImage, PartitionRegistration, TopicImage};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Older versions cannot return a null name for an unknown topic id.
const NO_NAME_FROM: i16 = 12;
/// Older versions do not know LISTENER_NOT_FOUND.
const LISTENER_ERROR_FROM: i16 = 6;

pub async fn handle(
    handlers: &Handlers,
    context: &mut RequestContext,
    mut request: MetadataRequest,
) -> MetadataResponse {
    let connection = &context.connection;
    let version = context.version;
    if let Some(topics) = &mut request.topics {
        // Java's admin client sends an empty name, not null, with a topic id.
        for topic in topics.iter_mut().filter(|topic| !topic.topic_id.is_nil()) {
            topic.name.take_if(|name| name.is_empty());
        }
        // Skip repeated topics: each costs a few bytes, but adds all its partitions to the
        // response.
        let mut seen = BTreeSet::new();
        topics.retain(|topic| seen.insert(topic.name.clone().ok_or(topic.topic_id)));
    }
    let image = handlers.broker.settled_image(|image| leaders(image, version, &request)).await;
    let brokers = Brokers::new(&image, &connection.listener);
    let mut topics = match &request.topics {
        None => all_topics(&image, &brokers),
        Some(requested) if requested.is_empty() && version == 0 => all_topics(&image, &brokers),
        Some(requested) => {
            let create = request.allow_auto_topic_creation && handlers.broker.config.topics.auto_create;
            let mut results = Vec::with_capacity(requested.len());
            let mut missing = Vec::new();
            for topic in requested {
                let mut result = requested_topic(&image, &brokers, version, topic);
                if result.error_code == ErrorCode::UnknownTopicOrPartition.code() && create {
                    match &topic.name {
                        Some(name) if !in_handler::may_create_topic(handlers, context, name) => {
                            result.error_code = ErrorCode::TopicAuthorizationFailed.code();
                        }
                        // Internal topics are created with their own settings, not the defaults.
                        Some(name) if name == GROUP_METADATA_TOPIC => handlers.broker.create_group_metadata_topic(),
                        Some(name) if is_reserved(name) || handlers.broker.is_declared(name) => {}
                        name => missing.extend(name.clone().map(|name| (results.len(), name))),
                    }
                }
                results.push(result);
            }
            if !missing.is_empty() {
                let names = missing.iter().map(|(_, name)| name.clone()).collect();
                let created = super::auto_creation::create(handlers, context, names).await;
                for ((at, _), error) in missing.into_iter().zip(created) {
                    results[at].error_code = error.code();
                }
            }
            results
        }
    };
    if request.include_topic_authorized_operations {
        let denied = ErrorCode::TopicAuthorizationFailed.code();
        for topic in topics.iter_mut().filter(|t| t.name.is_some() && t.error_code != denied) {
            topic.topic_authorized_operations = ON_TOPIC;
        }
    }
    let mut response = MetadataResponse {
        brokers: image
            .cluster
            .brokers()
            .filter(|b| handlers.broker.is_listed(b))
            .filter_map(|b| endpoint(b, &connection.listener))
            .map(|e| MetadataResponseBroker { node_id: e.node_id, host: e.host, port: e.port, rack: e.rack })
            .collect(),
        cluster_id: image.cluster.cluster_id().map(|id| SmolStr::new(id.to_string())),
        controller_id: controller(handlers, &image),
        topics,
        ..Default::default()
    };
    if request.include_cluster_authorized_operations {
        response.cluster_authorized_operations = ON_CLUSTER;
    }
    withhold_stale_leaders(&handlers.broker, &image, &mut response);
    if version < LISTENER_ERROR_FROM {
        let partitions = response.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
        partitions.for_each(|partition| downgrade(&brokers, version, partition));
    }
    response
}

/// The registered brokers, sorted by id, so that a response checks each one's address once.
struct Brokers<'a>(Vec<KnownBroker<'a>>);

struct KnownBroker<'a> {
    id: NodeId,
    registration: &'a BrokerRegistration,
    /// It is not fenced, and has the client's listener.
    is_reachable: bool,
}

impl<'a> Brokers<'a> {
    fn new(image: &'a MetadataImage, listener: &str) -> Self {
        let brokers = image.cluster.brokers().map(|broker| KnownBroker {
            id: broker.id(),
            registration: broker,
            is_reachable: !broker.fenced && broker.record.listeners.iter().any(|known| known.name == listener),
        });
        Self(brokers.collect())
    }

    fn get(&self, id: NodeId) -> Option<&KnownBroker<'a>> {
        self.0.binary_search_by_key(&id, |broker| broker.id).ok().map(|index| &self.0[index])
    }

    fn registration(&self, id: NodeId) -> Option<&'a BrokerRegistration> {
        self.get(id).map(|broker| broker.registration)
    }

    fn is_reachable(&self, id: NodeId) -> bool {
        self.get(id).is_some_and(|broker| broker.is_reachable)
    }
}

/// Adapts a partition to a version before [`LISTENER_ERROR_FROM`].
fn downgrade(brokers: &Brokers<'_>, version: i16, partition: &mut MetadataResponsePartition) {
    if partition.error_code == ErrorCode::ListenerNotFound.code() {
        partition.error_code = ErrorCode::LeaderNotAvailable.code();
    }
    // Version 0 lists only the replicas that have an address.
    if version == 0 {
        let is_reachable = |id: &i32| brokers.is_reachable(NodeId(*id));
        if partition.error_code == ErrorCode::None.code() && !partition.replica_nodes.iter().all(is_reachable) {
            partition.error_code = ErrorCode::ReplicaNotAvailable.code();
        }
        for ids in [&mut partition.replica_nodes, &mut partition.isr_nodes] {
            ids.retain(is_reachable);
        }
    }
}

/// Reports no leader for the partitions that this broker may have lost while it is cut off from the
/// cluster. Its clients then turn to the other brokers.
fn withhold_stale_leaders(broker: &Broker, image: &MetadataImage, response: &mut MetadataResponse) {
    let advertising = broker.advertising();
    if !advertising.is_isolated() {
        return;
    }
    for topic in &mut response.topics {
        let Some(known) = image.topics.by_id(TopicId(topic.topic_id)) else { continue };
        for partition in &mut topic.partitions {
            if known.partition(partition.partition_index).is_some_and(|p| advertising.leader(p) == NodeId::NONE) {
                partition.error_code = ErrorCode::LeaderNotAvailable.code();
                partition.leader_id = NodeId::NONE.0;
            }
        }
    }
    let leaders = response.topics.iter().flat_map(|topic| &topic.partitions).map(|p| NodeId(p.leader_id));
    if response.brokers.len() > 1 && !advertising.lists_self(leaders) {
        let me = broker.config.node_id.0;
        response.brokers.retain(|listed| listed.node_id != me);
        if response.controller_id == me {
            response.controller_id = response.brokers.first().map_or(NodeId::NONE.0, |other| other.node_id);
        }
    }
}

/// The brokers that the response will name as leaders.
fn leaders(image: &MetadataImage, version: i16, request: &MetadataRequest) -> BTreeSet<NodeId> {
    match &request.topics {
        Some(requested) if version > 0 || !requested.is_empty() => {
            let found = requested.iter().filter_map(|topic| find(image, topic));
            found.flat_map(|t| t.iter()).map(|(_, p)| p.leader).collect()
        }
        _ => image.topics.partitions().map(|(_, p)| p.leader).collect(),
    }
}

fn find<'a>(image: &'a MetadataImage, requested: &MetadataRequestTopic) -> Option<&'a Arc<TopicImage>> {
    match &requested.name {
        Some(name) => image.topics.by_name(name),
        None => image.topics.by_id(TopicId(requested.topic_id)),
    }
}

fn all_topics(image: &MetadataImage, brokers: &Brokers<'_>) -> Vec<MetadataResponseTopic> {
    image.topics.iter_by_name().map(|t| topic(brokers, t)).collect()
}

fn requested_topic(
    image: &MetadataImage,
    brokers: &Brokers<'_>,
    version: i16,
    requested: &MetadataRequestTopic,
) -> MetadataResponseTopic {
    let by_id = requested.name.is_none();
    if let Some(found) = find(image, requested) {
        return topic(brokers, found);
    }
    let error = match &requested.name {
        Some(name) if !is_legal_topic_name(name) => ErrorCode::InvalidTopicException,
        Some(_) => ErrorCode::UnknownTopicOrPartition,
        None => ErrorCode::UnknownTopicId,
    };
    MetadataResponseTopic {
        error_code: error.code(),
        name: requested.name.clone().or_else(|| (version < NO_NAME_FROM).then(SmolStr::default)),
        topic_id: if by_id { requested.topic_id } else { Default::default() },
        ..Default::default()
    }
}

fn topic(brokers: &Brokers<'_>, topic: &TopicImage) -> MetadataResponseTopic {
    MetadataResponseTopic {
        error_code: ErrorCode::None.code(),
        name: Some(SmolStr::new(&topic.name)),
        topic_id: topic.id.0,
        is_internal: is_internal(&topic.name),
        partitions: topic.iter().map(|(number, p)| partition(brokers, number, p)).collect(),
        ..Default::default()
    }
}

fn partition(brokers: &Brokers<'_>, number: i32, partition: &PartitionRegistration) -> MetadataResponsePartition {
    let reachable = brokers.is_reachable(partition.leader);
    let offline = partition.replicas.iter().filter(|id| is_offline(brokers.registration(**id), partition));
    let error = match () {
        () if !partition.has_leader() => ErrorCode::LeaderNotAvailable,
        () if reachable => ErrorCode::None,
        () if brokers.registration(partition.leader).is_some_and(BrokerRegistration::is_active) => {
            ErrorCode::ListenerNotFound
        }
        () => ErrorCode::LeaderNotAvailable,
    };
    MetadataResponsePartition {
        error_code: error.code(),
        partition_index: number,
        leader_id: if reachable { partition.leader.0 } else { -1 },
        leader_epoch: partition.leader_epoch.0,
        replica_nodes: partition.replicas.iter().map(|id| id.0).collect(),
        isr_nodes: partition.isr.iter().map(|id| id.0).collect(),
        offline_replicas: offline.map(|id| id.0).collect(),
    }
}
