//! Gets the progress of a queue (a share group) or a consumer group for a partition leader, whose
//! retention stops there.
//!
//! The request is DescribeShareGroupOffsets or OffsetFetch, relayed over the peer port (in an
//! *envelope*), which the coordinators of every release serve.

use super::{ShareRouter, Target};
use futures_util::future::BoxFuture;
use rookery_base::principal::Principal;
use rookery_client::envelope::Origin;
use rookery_client::groups::fetch_offsets;
use rookery_client::share_groups::{WITHOUT_LAG, describe_offsets};
use rookery_client::{ClientConfig, Connections, check};
use rookery_protocol::topics::GROUP_METADATA_TOPIC;
use rookery_raft::ids::{NodeId, TopicId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use rookery_replica::{Reader, ReaderProgress, StartOffsets};
use std::net::Ipv4Addr;
use std::time::Duration;

const LISTENER: &str = "RETENTION";
const CONFIG: ClientConfig = ClientConfig {
    client_id: "rookery-retention",
    request_timeout: Duration::from_secs(10),
    connections_max: 1,
    silence: None,
};
/// The version of OffsetFetch that names topics by id, so that the offsets of a deleted topic never
/// count for a new one of its name.
const WITH_TOPIC_IDS: i16 = 10;

impl ReaderProgress for ShareRouter {
    fn start_offsets<'a>(&'a self, reader: &'a Reader) -> BoxFuture<'a, Option<StartOffsets>> {
        match reader {
            Reader::Queue(queue) => Box::pin(self.progress_of_queue(queue)),
            Reader::ConsumerGroup(group) => Box::pin(self.progress_of_consumer_group(group)),
        }
    }
}

impl ShareRouter {
    fn connect_for_retention(&self, image: &MetadataImage, node: NodeId) -> Option<Connections> {
        // No ACL hides a topic from this principal. A hidden topic would look as if a queue did not
        // hold back its retention.
        let origin =
            Origin { principal: Principal::node(), address: Ipv4Addr::LOCALHOST.into(), listener: LISTENER.into() };
        let relay = self.local().ok()?.envelopes.relay(origin, node, image.cluster.broker(node)?.epoch());
        Some(Connections::relayed(CONFIG, relay))
    }

    async fn progress_of_queue(&self, queue: &str) -> Option<StartOffsets> {
        let image = self.metadata.image();
        // Evidence: no share group exists before the feature is finalized.
        if Self::check_enabled(&image).is_err() {
            return Some(StartOffsets::new());
        }
        let connections = self.connect_for_retention(&image, self.locate(&image, Target::Coordinator(queue)).ok()?)?;
        let response = connections.send("the coordinator", &describe_offsets(queue), WITHOUT_LAG).await.ok()?;
        let group = response.groups.first()?;
        check(group.error_code, None).ok()?;
        let mut offsets = StartOffsets::new();
        for topic in &group.topics {
            for partition in &topic.partitions {
                check(partition.error_code, None).ok()?;
                let id = TopicIdPartition { topic_id: TopicId(topic.topic_id), partition: partition.partition_index };
                // It is -1 until the start is decided.
                offsets.insert(id, partition.start_offset.max(0));
            }
        }
        Some(offsets)
    }

    /// The offsets of open transactions do not count.
    async fn progress_of_consumer_group(&self, group: &str) -> Option<StartOffsets> {
        let image = self.metadata.image();
        if image.topics.by_name(GROUP_METADATA_TOPIC).is_none() {
            return Some(StartOffsets::new());
        }
        let connections = self.connect_for_retention(&image, Target::Coordinator(group).find(&image).ok()?)?;
        let response = connections.send("the coordinator", &fetch_offsets(group), WITH_TOPIC_IDS).await.ok()?;
        let group = response.groups.first()?;
        check(group.error_code, None).ok()?;
        let mut offsets = StartOffsets::new();
        for topic in &group.topics {
            for partition in topic.partitions.iter().filter(|it| it.error_code == 0 && it.committed_offset >= 0) {
                let id = TopicIdPartition { topic_id: TopicId(topic.topic_id), partition: partition.partition_index };
                offsets.insert(id, partition.committed_offset);
            }
        }
        Some(offsets)
    }
}
