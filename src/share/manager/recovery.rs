//! Resumes dead-lettering after a failover, even if no consumer fetches.
//!
//! A new leader does not know which groups consume its partition. So after a metadata change, each
//! coordinator has the leaders load its share-partitions that hold Archiving records.
//!
//! A record is *Archiving* while it waits for its dead letter to be written.

use super::admin::RecordQuery;
use crate::rpc::ShareRouter;
use futures_util::future::{BoxFuture, join_all};
use rookery_coordinator::ReplicaLog;
use rookery_coordinator::group::GroupCoordinator;
use rookery_raft::image::MetadataImage;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Lets the elections of one failover finish, and spaces the attempts.
const DELAY: Duration = Duration::from_secs(2);
const CONCURRENT_LOADS: usize = 16;

/// Runs on every broker. It sleeps while the metadata is unchanged and no record is Archiving.
pub fn resume_dead_letters(
    groups: Arc<GroupCoordinator<ReplicaLog>>,
    router: Arc<ShareRouter>,
    mut images: watch::Receiver<Arc<MetadataImage>>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut has_work = true;
        while has_work || images.changed().await.is_ok() {
            images.mark_unchanged();
            tokio::time::sleep(DELAY).await;
            let image = images.borrow().clone();
            let is_used = image.configs.iter().any(|(_, set)| set.contains_key("errors.deadletterqueue.topic.name"));
            let (keys, is_incomplete) =
                if is_used { groups.archiving_share_partitions().await } else { Default::default() };
            has_work = is_incomplete || !keys.is_empty();
            for keys in keys.chunks(CONCURRENT_LOADS) {
                join_all(keys.iter().map(|key| router.inspect(&key.group_id, key.partition, RecordQuery::default())))
                    .await;
            }
        }
    })
}
