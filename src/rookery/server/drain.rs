//! The first half of a shutdown: hands over leaderships and stops the node's tasks. The cluster
//! simulation runs it too.

use super::broker_role::BrokerRole;
use super::context::NodeContext;
use super::metadata_role::MetadataRole;
use super::tasks::CLOSE_MAX;
use rookery_gossip::Gossip;

/// Hands this node's leaderships to other nodes and stops its tasks. The stores and the peer
/// connections stay open. Every step has a timeout.
pub async fn drain(node: &NodeContext, metadata: &MetadataRole, broker: Option<&BrokerRole>, gossip: Option<&Gossip>) {
    node.tasks.vital.begin_shutdown();
    if let Some(gossip) = gossip {
        gossip.announce_leaving();
    }
    if metadata.quorum().is_some_and(|quorum| quorum.failure().is_some()) {
        // This voter may lead without a working controller, which the controlled shutdown needs.
        metadata.transfer_leadership().await;
    }
    if let Some(broker) = broker {
        broker.controlled_shutdown(node).await;
    }
    metadata.transfer_leadership().await;
    if let Some(broker) = broker {
        broker.stop_coordinators().await;
    }
    node.tasks.group.shut_down(CLOSE_MAX).await;
}
