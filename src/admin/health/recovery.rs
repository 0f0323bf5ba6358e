//! Reports an unfinished quorum recovery, with which an operator replaces a lost majority of
//! voters.

use super::{HealthCheck, HealthStatus};
use rookery_raft::image::MetadataImage;

/// Reports `at risk` during a recovery, because the disks fill up until it is finished.
pub fn check(image: &MetadataImage) -> Option<HealthCheck> {
    image.cluster.history().is_recovering().then(|| {
        let found = "a quorum recovery is unfinished, so retention, compaction and the balancer are suspended";
        HealthCheck::new("recovery", HealthStatus::AtRisk, found).with_repair(
            "when all surviving nodes are back, `rookery quorum recover --finish --dry-run` lists the logs that \
             `rookery quorum recover --finish` deletes",
        )
    })
}
