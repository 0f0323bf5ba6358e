//! DescribeLogDirs (key 35): what this broker has on its disk, and how much room there is.
//!
//! A partition's size is that of its batches between log start and log end, which its log knows without a look at the disk; what was deleted
//! inside of a chunk of the time index (64 KiB, or one larger batch) still counts. What RocksDB needs beside it does not.

use super::Handlers;
use super::context::RequestContext;
use super::request::log_dir;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::describe_log_dirs::{
    DescribableLogDirTopic, DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use rookery_protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse};
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::image::MetadataImage;
use rookery_replica::Partition;
use rookery_storage::{self as storage, disk_quota::space_of};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub async fn handle(
    handlers: &Handlers,
    _context: &mut RequestContext,
    request: DescribeLogDirsRequest,
) -> DescribeLogDirsResponse {
    let data_dir = handlers.broker.config.data_dir.clone();
    let path = log_dir(handlers);
    let mut result = DescribeLogDirsResult { log_dir: SmolStr::new(path.to_string_lossy()), ..Default::default() };
    if handlers.replicas.store_failure().borrow().is_some() {
        result.error_code = ErrorCode::KafkaStorageError.code();
    } else {
        // A size that cannot be had stays −1: the logs are there all the same.
        if let Some(Ok(space)) = storage::blocking(move || space_of(&data_dir)).await {
            let bytes = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
            (result.total_bytes, result.usable_bytes) = (bytes(space.total), bytes(space.available));
        }
        let image = handlers.broker.image();
        result.is_cordoned = image.is_cordoned(handlers.broker.config.node_id);
        let replicas = match &request.topics {
            None => handlers.replicas.partitions(),
            Some(topics) => named(handlers, &image, topics),
        };
        result.topics = by_topic(&image, replicas);
    }
    DescribeLogDirsResponse { results: vec![result], ..Default::default() }
}

/// Those of the named partitions that are here, each once.
fn named(handlers: &Handlers, image: &MetadataImage, topics: &[DescribableLogDirTopic]) -> Vec<Arc<Partition>> {
    let ids = topics.iter().filter_map(|topic| Some((image.topics.id_of(&topic.topic)?, &topic.partitions)));
    let ids: BTreeSet<TopicIdPartition> = ids
        .flat_map(|(topic_id, partitions)| {
            partitions.iter().map(move |partition| TopicIdPartition { topic_id, partition: *partition })
        })
        .collect();
    ids.into_iter().filter_map(|id| handlers.replicas.partition(id)).collect()
}

fn by_topic(image: &MetadataImage, replicas: Vec<Arc<Partition>>) -> Vec<DescribeLogDirsTopic> {
    let mut topics: BTreeMap<SmolStr, Vec<DescribeLogDirsPartition>> = BTreeMap::new();
    for replica in replicas {
        // Of a topic that was deleted a moment ago nobody wants to hear.
        let Some(topic) = image.topics.by_id(replica.id().topic_id) else { continue };
        topics.entry(SmolStr::new(&topic.name)).or_default().push(DescribeLogDirsPartition {
            partition_index: replica.id().partition,
            partition_size: i64::try_from(replica.log().size_bytes()).unwrap_or(i64::MAX),
            offset_lag: replica.lag(),
            is_future_key: false,
        });
    }
    topics.into_iter().map(|(name, partitions)| DescribeLogDirsTopic { name, partitions }).collect()
}
