//! Requests more replicas for an internal topic as brokers join. The controller decides; see
//! [`rookery_raft::controller::internal_growth`].

use super::Broker;
use super::topics::InternalTopic;
use rookery_raft::controller::internal_growth::Growth;
use rookery_raft::image::MetadataImage;
use rookery_raft::schemas::SCHEMAS_TOPIC;
use std::sync::Arc;
use std::time::Duration;

/// A request may be lost in a controller change, so it is repeated until it has taken effect.
const RETRY: Duration = Duration::from_secs(5);

impl Broker {
    /// Requests the topic's missing replicas, for as long as the node receives metadata.
    pub async fn grow_internal_topic(self: Arc<Self>, topic: InternalTopic) {
        let mut images = self.metadata.images();
        while images.wait_for(|image| self.leads_partition_to_grow(image, &topic)).await.is_ok() {
            self.ensure_internal_topic(&topic);
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Whether this broker leads a partition that needs more replicas. Only leaders send the
    /// request, so that a broker that joins with the default setting does not override an explicit
    /// one.
    fn leads_partition_to_grow(&self, image: &MetadataImage, internal: &InternalTopic) -> bool {
        if internal.name == SCHEMAS_TOPIC && image.schema_registry().is_none() {
            return false;
        }
        let Some(topic) = image.topics.by_name(internal.name) else { return false };
        Growth::of(image, internal.name, internal.replication_factor)
            .is_some_and(|growth| topic.iter().any(|(_, p)| p.leader == self.config.node_id && growth.applies_to(p)))
    }
}
