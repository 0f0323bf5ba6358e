//! Computes which topics and offsets a restore point (a backup of the metadata and group offsets)
//! would bring back. That needs neither the bucket nor a cluster.

use crate::point::RestorePoint;
use rookery_protocol::topics::is_internal;
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::image::TopicImage;
use serde::Serialize;
use std::collections::BTreeSet;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RestorePlan {
    pub time_ms: i64,
    /// The tiered topics, sorted by name.
    pub topics: Vec<TopicPlan>,
    /// The topics that return empty, except for the coordinators' own.
    pub untiered_topics: Vec<String>,
    pub incomplete_partitions: usize,
    /// The partitions of `__consumer_offsets` whose state is older than the point, or missing.
    pub stale_coordinators: Vec<i32>,
    pub group_offsets: u64,
    pub queue_partitions: u64,
    pub users: usize,
    pub acls: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TopicPlan {
    pub name: String,
    pub partitions: Vec<PartitionPlan>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct PartitionPlan {
    pub partition: i32,
    pub log_start: i64,
    /// The markers of transactions that cross this offset are appended after it.
    pub end: i64,
    pub bytes: u64,
    /// Whether its uploads did not finish in time for the point.
    pub incomplete: bool,
}

pub fn plan(point: &RestorePoint) -> RestorePlan {
    let image = &point.image;
    let tiered = image.topics.iter_by_name().filter(|topic| image.is_tiered(topic.id));
    let untiered = image.topics.iter_by_name().filter(|topic| !image.is_tiered(topic.id) && !is_internal(&topic.name));
    let stale = point.groups.iter().filter(|(_, saved)| saved.is_stale);
    RestorePlan {
        time_ms: point.time_ms,
        topics: tiered.map(|topic| plan_topic(point, topic)).collect(),
        untiered_topics: untiered.map(|topic| topic.name.to_string()).collect(),
        incomplete_partitions: point.incomplete.len(),
        stale_coordinators: stale.map(|(partition, _)| *partition).collect(),
        group_offsets: point.groups.values().map(|saved| saved.offsets).sum(),
        queue_partitions: point.groups.values().map(|saved| saved.queue_partitions).sum(),
        users: image.scram.iter().map(|credential| &credential.user).collect::<BTreeSet<_>>().len(),
        acls: image.acls.iter().count(),
    }
}

/// Plans the restore of one topic, which is from the point's image.
pub fn plan_topic(point: &RestorePoint, topic: &TopicImage) -> TopicPlan {
    let partitions = topic.iter().map(|(partition, _)| {
        let id = TopicIdPartition { topic_id: topic.id, partition };
        let pointer = point.image.remote_pointer(id);
        PartitionPlan {
            partition,
            log_start: pointer.map_or(0, |pointer| pointer.log_start),
            end: pointer.map_or(0, |pointer| pointer.end.max(pointer.log_start)),
            bytes: pointer.map_or(0, |pointer| pointer.bytes),
            incomplete: point.incomplete.contains(&id),
        }
    });
    TopicPlan { name: topic.name.to_string(), partitions: partitions.collect() }
}
