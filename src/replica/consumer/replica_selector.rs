//! Chooses the replica from which a consumer with `client.rack` reads (KIP-392).
//!
//! A leader in another rack refers the consumer to the most advanced in-sync follower in the
//! consumer's rack, if that follower holds the fetch offset and has the consumer's listener.

use crate::partition::Partition;
use crate::partition::consumer_read::ReadFrom;
use rookery_protocol::codec::SmolStr;
use rookery_raft::ids::NodeId;
use rookery_raft::image::MetadataImage;

/// Where a consumer runs, and through which listener it reaches the brokers.
#[derive(Debug, Clone)]
pub struct ClientLocation {
    pub rack: SmolStr,
    pub listener: SmolStr,
}

impl ClientLocation {
    pub(super) fn select(&self, image: &MetadataImage, partition: &Partition, offset: i64) -> ReadFrom {
        let context = &partition.context;
        // Without a controller, followers have no lease and would send the consumer back.
        if self.is_near(image, context.node) || !context.has_lease(context.clock.now()) {
            return ReadFrom::AnyReplica;
        }
        let nearest = partition.with_leader(|leader_state| {
            leader_state
                .read_replicas(offset)
                .filter(|(id, _)| self.is_near(image, *id))
                .max_by_key(|(_, synced)| *synced)
        });
        nearest.flatten().map_or(ReadFrom::AnyReplica, |(follower, _)| ReadFrom::Preferred(follower))
    }

    fn is_near(&self, image: &MetadataImage, id: NodeId) -> bool {
        image.cluster.broker(id).is_some_and(|broker| {
            broker.record.rack.as_deref() == Some(self.rack.as_str())
                && broker.record.listeners.iter().any(|listener| listener.name == self.listener.as_str())
        })
    }
}
