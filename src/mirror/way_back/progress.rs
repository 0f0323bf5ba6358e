//! Reads how far the source's logs reached at the last commit of a *return*, which produces local
//! records back to a mirror's source.

use crate::coordinator::MirrorRun;
use rookery_coordinator::group::mirrored::OWN_GROUP_PREFIX;
use rookery_protocol::messages::OffsetFetchRequest;
use rookery_raft::ids::TopicPartition;
use std::collections::BTreeMap;

/// The last version of OffsetFetch for a single group.
const SINGLE_GROUP_VERSION_MAX: i16 = 7;

/// The source offset after each partition's last returned record. `None` if the source cannot say.
pub async fn returned_ends(run: &MirrorRun) -> Option<BTreeMap<TopicPartition, i64>> {
    let group = format!("{OWN_GROUP_PREFIX}{}", run.name);
    let coordinator = run.source.coordinators(std::slice::from_ref(&group)).await.remove(&group)?.ok()?;
    let request = OffsetFetchRequest { group_id: group.into(), topics: None, ..Default::default() };
    let response = run.source.node(coordinator, &request, SINGLE_GROUP_VERSION_MAX).await.ok()?;
    let mut ends = BTreeMap::new();
    for topic in &response.topics {
        for offset in topic.partitions.iter().filter(|offset| offset.committed_offset >= 0) {
            let partition = TopicPartition { topic: topic.name.as_str().into(), partition: offset.partition_index };
            ends.insert(partition, offset.committed_offset);
        }
    }
    Some(ends)
}
