//! Ends a restore on a node that is only a controller. On a broker, `broker::log_reports` does.
//!
//! While the marker exists, a restarted voter waits for all others instead of a majority.

use crate::broker::ControllerChannel;
use crate::stalls::{Kind, Work};
use rookery_raft::controller::{ControllerRequest, ControllerResponse};
use rookery_raft::image::MetadataImage;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

const RETRY: Duration = Duration::from_secs(1);
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Removes `marker` once this node has all that an active controller has committed.
pub async fn remove_when_caught_up(
    marker: PathBuf,
    channel: ControllerChannel,
    mut images: watch::Receiver<Arc<MetadataImage>>,
) {
    let committed = loop {
        match channel.ask(ControllerRequest::DescribeQuorum, DESCRIBE_TIMEOUT).await {
            Ok(ControllerResponse::DescribeQuorum(quorum)) => break quorum.committed,
            // Readiness reports that there is no controller.
            _ => sleep(RETRY).await,
        }
    };
    if images.wait_for(|image| image.offset >= committed).await.is_err() {
        return;
    }
    let mut stall = channel.stalls().guard(Work::new(Kind::Storage, format!("remove {}", marker.display())));
    while let Err(error) = tokio::fs::remove_file(&marker).await
        && error.kind() != ErrorKind::NotFound
    {
        stall.failed(error);
        sleep(RETRY).await;
    }
}
