//! DescribeShareGroupOffsets (key 90, KIP-932). Version 1 adds the lag (KIP-1226).

use super::Handlers;
use super::context::RequestContext;
use rookery_coordinator::group::share::ShareOffset;
use rookery_coordinator::group::{GroupError, GroupType};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequestGroup as RequestedGroup, DescribeShareGroupOffsetsRequestTopic as RequestedTopic,
    DescribeShareGroupOffsetsResponseGroup as Group, DescribeShareGroupOffsetsResponsePartition as Partition,
    DescribeShareGroupOffsetsResponseTopic as Topic,
};
use rookery_protocol::messages::{DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse};
use rookery_raft::ids::{TopicId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use std::collections::{BTreeMap, BTreeSet};

const LAG_VERSION: i16 = 1;

type Offsets = BTreeMap<TopicIdPartition, Option<ShareOffset>>;

pub async fn handle(
    handlers: &Handlers,
    context: &mut RequestContext,
    request: DescribeShareGroupOffsetsRequest,
) -> DescribeShareGroupOffsetsResponse {
    let mut seen = BTreeSet::new();
    let mut described = Vec::new();
    for requested in request.groups {
        let group_id = requested.group_id.clone();
        // A repeated id would multiply the size of the response.
        if !seen.insert(group_id.clone()) {
            continue;
        }
        described.push(describe(handlers, requested).await.unwrap_or_else(|error| {
            let error_message = error.message.map(Into::into);
            (Group { group_id, topics: Vec::new(), error_code: error.code.code(), error_message }, Offsets::new())
        }));
    }
    if context.version >= LAG_VERSION {
        add_lag(handlers, &mut described).await;
    }
    let groups = described.into_iter().map(|(group, _)| group).collect();
    DescribeShareGroupOffsetsResponse { groups, ..Default::default() }
}

/// One group's start offsets. A partition that is unknown or has no state gets -1, and no error.
async fn describe(handlers: &Handlers, requested: RequestedGroup) -> Result<(Group, Offsets), GroupError> {
    handlers.groups.check_enabled(&handlers.broker.image(), GroupType::Share)?;
    let offsets = handlers.groups.share_offsets(&requested.group_id).await?;
    let image = handlers.broker.image();
    let topics = requested.topics.unwrap_or_else(|| all_topics(&image, &offsets)).into_iter().map(|topic| {
        let topic_id = image.topics.id_of(&topic.topic_name).unwrap_or(TopicId::NONE);
        let partitions = topic.partitions.iter().map(|&partition| {
            let offset = offsets.get(&TopicIdPartition { topic_id, partition }).copied().flatten();
            Partition {
                partition_index: partition,
                start_offset: offset.map_or(-1, |offset| offset.start_offset),
                leader_epoch: offset.map_or(0, |offset| offset.leader_epoch.0),
                ..Default::default()
            }
        });
        Topic { partitions: partitions.collect(), topic_name: topic.topic_name, topic_id: topic_id.0 }
    });
    let group = Group { group_id: requested.group_id, topics: topics.collect(), ..Default::default() };
    Ok((group, offsets))
}

fn all_topics(image: &MetadataImage, offsets: &Offsets) -> Vec<RequestedTopic> {
    let topic_ids: BTreeSet<_> = offsets.keys().map(|partition| partition.topic_id).collect();
    let topics = topic_ids.into_iter().filter_map(|topic_id| image.topics.by_id(topic_id));
    topics
        .map(|topic| RequestedTopic {
            topic_name: SmolStr::new(&topic.name),
            partitions: topic.iter().map(|(partition, _)| partition).collect(),
        })
        .collect()
}

/// Reads the high watermarks for all groups at once. As in Kafka, a failure is a partition's error.
async fn add_lag(handlers: &Handlers, described: &mut [(Group, Offsets)]) {
    let Some(router) = handlers.share_router() else { return };
    let mut started = Vec::new();
    for (group, offsets) in described {
        for topic in &mut group.topics {
            for partition in &mut topic.partitions {
                let id = TopicIdPartition { topic_id: TopicId(topic.topic_id), partition: partition.partition_index };
                if let Some(&Some(offset)) = offsets.get(&id) {
                    started.push((id, offset, partition));
                }
            }
        }
    }
    let ids: BTreeSet<_> = started.iter().map(|(id, ..)| *id).collect();
    let high_watermarks = router.end_offsets(&Vec::from_iter(ids)).await;
    for (id, offset, partition) in started {
        match high_watermarks.get(&id) {
            Some(Ok(high_watermark)) => partition.lag = offset.lag(*high_watermark),
            Some(Err(error)) => {
                partition.error_code = error.code.code();
                partition.error_message = Some(SmolStr::new(&error.message));
            }
            None => {}
        }
    }
}
