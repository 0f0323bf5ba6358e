//! A mirror's requests to this cluster. They travel in *envelopes*, Kafka requests that one
//! component sends on behalf of a principal. Here that is the node principal, which no login yields
//! and no ACL or quota limits. Envelopes have no listener, so routing comes from the local image.

use super::{CONFIG, PartitionLeader};
use crate::error::MirrorError;
use rookery_base::principal::Principal;
use rookery_broker::Metadata;
use rookery_client::envelope::{EnvelopeSender, Origin};
use rookery_client::{ClientError, Connections};
use rookery_coordinator::group::coordinator_of;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::metadata::{MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic};
use rookery_protocol::messages::{FindCoordinatorRequest, MetadataResponse, Request};
use rookery_protocol::topics::{GROUP_METADATA_TOPIC, is_internal};
use rookery_raft::ids::{NodeId, TopicPartition};
use rookery_raft::image::MetadataImage;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

/// Identifies a mirror's changes in the audit log.
const LISTENER: &str = "MIRROR";

pub(super) struct LocalCluster {
    pub node: NodeId,
    pub metadata: Arc<dyn Metadata>,
    pub envelopes: Arc<EnvelopeSender>,
}

impl LocalCluster {
    /// An active broker. It prefers this node, whose image then shows a change when the response
    /// arrives.
    pub fn any_broker(&self) -> NodeId {
        if self.envelopes.is_local_broker_serving() {
            return self.node;
        }
        let image = self.metadata.image();
        image.cluster.brokers().find(|broker| broker.is_active()).map_or(self.node, |broker| broker.id())
    }

    pub async fn send<R: Request>(
        &self,
        id: NodeId,
        request: &R,
        version_max: i16,
    ) -> Result<R::Response, ClientError> {
        let epoch = self.metadata.image().cluster.broker(id).map(|broker| broker.epoch());
        let epoch = epoch.ok_or_else(|| ClientError::Unreachable(format!("broker {id} is not registered")))?;
        let origin =
            Origin { principal: Principal::node(), address: Ipv4Addr::LOCALHOST.into(), listener: LISTENER.into() };
        let connections = Connections::relayed(CONFIG, self.envelopes.relay(origin, id, epoch));
        let name = format!("broker {id}");
        connections.send(&name, request, version_max).await
    }

    /// A Metadata response from the local image, without addresses and replica lists.
    pub fn metadata(&self, topics: Option<&[String]>) -> MetadataResponse {
        let image = self.metadata.image();
        let brokers = image.cluster.brokers().filter(|broker| !broker.fenced);
        let brokers = brokers.map(|broker| MetadataResponseBroker { node_id: broker.id().0, ..Default::default() });
        MetadataResponse {
            brokers: brokers.collect(),
            cluster_id: image.cluster.cluster_id().map(|id| id.to_string().into()),
            topics: match topics {
                Some(names) => names.iter().map(|name| describe(&image, name)).collect(),
                None => image.topics.iter_by_name().map(|topic| describe(&image, &topic.name)).collect(),
            },
            ..Default::default()
        }
    }

    pub fn leader(&self, partition: &TopicPartition) -> Result<PartitionLeader, MirrorError> {
        let image = self.metadata.image();
        match image.topics.by_name(&partition.topic).and_then(|topic| topic.partition(partition.partition)) {
            Some(state) if state.has_leader() => {
                Ok(PartitionLeader { id: state.leader.0, epoch: state.leader_epoch.0 })
            }
            Some(_) => Err(ErrorCode::LeaderNotAvailable.into()),
            None => Err(ErrorCode::UnknownTopicOrPartition.into()),
        }
    }

    pub async fn coordinators(&self, groups: &[String]) -> BTreeMap<String, Result<i32, MirrorError>> {
        if self.metadata.image().topics.by_name(GROUP_METADATA_TOPIC).is_none() {
            // The handler starts to create the topic, and the caller retries.
            let coordinator_keys = groups.iter().take(1).map(SmolStr::new).collect();
            let request = FindCoordinatorRequest { coordinator_keys, ..Default::default() };
            let _ = self.send(self.any_broker(), &request, i16::MAX).await;
        }
        let image = self.metadata.image();
        let unavailable = || MirrorError::from(ErrorCode::CoordinatorNotAvailable);
        let find = |group: &str| coordinator_of(&image, group).map(|node| node.0).ok_or_else(unavailable);
        groups.iter().map(|group| (group.clone(), find(group))).collect()
    }
}

fn describe(image: &MetadataImage, name: &str) -> MetadataResponseTopic {
    let named = MetadataResponseTopic { name: Some(name.into()), is_internal: is_internal(name), ..Default::default() };
    let Some(topic) = image.topics.by_name(name) else {
        return MetadataResponseTopic { error_code: ErrorCode::UnknownTopicOrPartition.code(), ..named };
    };
    let partitions = topic.iter().map(|(partition_index, state)| MetadataResponsePartition {
        partition_index,
        leader_id: state.leader.0,
        leader_epoch: state.leader_epoch.0,
        ..Default::default()
    });
    MetadataResponseTopic { topic_id: topic.id.0, partitions: partitions.collect(), ..named }
}
