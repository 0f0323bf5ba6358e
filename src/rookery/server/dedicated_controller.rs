//! The tasks of a controller-only node. It reports to the active controller that it has no broker
//! role, so that topic creation does not wait for a broker with its id.

use super::context::NodeContext;
use rookery_broker::{ControllerChannel, Metadata};
use rookery_raft::controller::ControllerCommand;
use rookery_raft::image::MetadataImage;
use std::sync::Arc;
use std::time::Duration;

/// After the first broker has registered, topics wait this long for one broker per voter. Otherwise
/// the first topics of a new cluster would silently get one replica.
const BROKERS_ARRIVE_WITHIN: Duration = Duration::from_secs(30);
const TIMEOUT: Duration = Duration::from_secs(3);
const RETRY: Duration = Duration::from_millis(200);

/// Sends the report whenever the metadata lacks it.
pub(super) fn spawn_report(node: &NodeContext) {
    let me = node.config.node_id;
    let channel = node.controller_channel();
    let mut images = node.metadata.images();
    node.tasks.spawn(async move {
        let _ = images.wait_for(|image| !image.cluster.is_empty()).await;
        tokio::time::sleep(BROKERS_ARRIVE_WITHIN).await;
        let report = ControllerCommand::DedicatedController(me);
        let is_due =
            |image: &Arc<MetadataImage>| image.cluster.expects_broker_on(me) && report.check_supported(image).is_ok();
        while images.wait_for(is_due).await.is_ok() {
            if let Err(error) = channel.command(report.clone(), TIMEOUT).await {
                tracing::debug!(%error, "cannot report that this node is a dedicated controller; retrying");
            }
            tokio::time::sleep(RETRY).await;
        }
    });
}

/// Waits until the local metadata is current. A broker does not need this, because it waits for its
/// own registration.
pub(super) async fn catch_up(channel: ControllerChannel) {
    while !channel.catch_up(TIMEOUT).await {
        tokio::time::sleep(RETRY).await;
    }
}
