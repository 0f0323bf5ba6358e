//! Gets the start offsets of a queue (a share group) for a partition leader, whose retention by
//! time stops at them.
//!
//! The request is DescribeShareGroupOffsets, relayed over the peer port (in an *envelope*), which
//! the coordinators of every release serve.

use super::{ShareRouter, Target};
use futures_util::future::BoxFuture;
use rookery_base::principal::Principal;
use rookery_client::envelope::Origin;
use rookery_client::share_groups::{WITHOUT_LAG, describe_offsets};
use rookery_client::{ClientConfig, Connections, check};
use rookery_raft::ids::{TopicId, TopicIdPartition};
use rookery_replica::{QueueProgress, StartOffsets};
use std::net::Ipv4Addr;
use std::time::Duration;

const LISTENER: &str = "RETENTION";
const CONFIG: ClientConfig = ClientConfig {
    client_id: "rookery-retention",
    request_timeout: Duration::from_secs(10),
    connections_max: 1,
    silence: None,
};

impl QueueProgress for ShareRouter {
    fn start_offsets<'a>(&'a self, queue: &'a str) -> BoxFuture<'a, Option<StartOffsets>> {
        Box::pin(async move {
            let image = self.metadata.image();
            // Evidence: no share group exists before the feature is finalized.
            if Self::check_enabled(&image).is_err() {
                return Some(StartOffsets::new());
            }
            let node = self.locate(&image, Target::Coordinator(queue)).ok()?;
            // No ACL hides a topic from this principal. A hidden topic would look as if the queue
            // did not hold back its retention.
            let origin =
                Origin { principal: Principal::node(), address: Ipv4Addr::LOCALHOST.into(), listener: LISTENER.into() };
            let relay = self.local().ok()?.envelopes.relay(origin, node, image.cluster.broker(node)?.epoch());
            let connections = Connections::relayed(CONFIG, relay);
            let response = connections.send("the coordinator", &describe_offsets(queue), WITHOUT_LAG).await.ok()?;
            let group = response.groups.first()?;
            check(group.error_code, None).ok()?;
            let mut offsets = StartOffsets::new();
            for topic in &group.topics {
                for partition in &topic.partitions {
                    check(partition.error_code, None).ok()?;
                    let id =
                        TopicIdPartition { topic_id: TopicId(topic.topic_id), partition: partition.partition_index };
                    // It is -1 until the start is decided.
                    offsets.insert(id, partition.start_offset.max(0));
                }
            }
            Some(offsets)
        })
    }
}
