//! DescribeLogDirs (key 35): the replicas and the free space in this broker's log directories.
//!
//! A partition's size is that of its batches between the log start and log end offsets, which the
//! log knows without disk I/O. Deleted records within a chunk of the time index (64 KiB, or one
//! larger batch) still count. RocksDB's overhead does not.

use super::Handlers;
use super::context::RequestContext;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::describe_log_dirs::{
    DescribableLogDirTopic, DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use rookery_protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse};
use rookery_raft::ids::{DirectoryId, TopicIdPartition};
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
    let image = handlers.broker.image();
    let replicas = match &request.topics {
        None => handlers.replicas.partitions(),
        Some(topics) => named(handlers, &image, topics),
    };
    let mut logs = by_directory(handlers, &image, replicas);
    let mut results = Vec::new();
    for (path, store) in handlers.broker.config.log_dirs().into_iter().zip(handlers.replicas.stores()) {
        let mut result = DescribeLogDirsResult { log_dir: SmolStr::new(path.to_string_lossy()), ..Default::default() };
        if let Some(store) = store.as_ref().ok().filter(|store| store.is_online()) {
            // A size that cannot be measured stays −1.
            if let Some(Ok(space)) = storage::blocking(move || space_of(&path)).await {
                let bytes = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
                (result.total_bytes, result.usable_bytes) = (bytes(space.total), bytes(space.available));
            }
            result.is_cordoned = image.is_cordoned(handlers.broker.config.node_id);
            let topics = logs.remove(&store.id).into_iter().flatten();
            result.topics = topics.map(|(name, partitions)| DescribeLogDirsTopic { name, partitions }).collect();
        } else {
            result.error_code = ErrorCode::KafkaStorageError.code();
        }
        results.push(result);
    }
    DescribeLogDirsResponse { results, ..Default::default() }
}

/// This broker's replicas of the named partitions, without duplicates.
fn named(handlers: &Handlers, image: &MetadataImage, topics: &[DescribableLogDirTopic]) -> Vec<Arc<Partition>> {
    let ids = topics.iter().filter_map(|topic| Some((image.topics.id_of(&topic.topic)?, &topic.partitions)));
    let ids: BTreeSet<TopicIdPartition> = ids
        .flat_map(|(topic_id, partitions)| {
            partitions.iter().map(move |partition| TopicIdPartition { topic_id, partition: *partition })
        })
        .collect();
    ids.into_iter().filter_map(|id| handlers.replicas.partition(id)).collect()
}

type LogsByTopic = BTreeMap<SmolStr, Vec<DescribeLogDirsPartition>>;

fn by_directory(
    handlers: &Handlers,
    image: &MetadataImage,
    replicas: Vec<Arc<Partition>>,
) -> BTreeMap<DirectoryId, LogsByTopic> {
    let mut directories: BTreeMap<DirectoryId, LogsByTopic> = BTreeMap::new();
    for replica in replicas {
        // The topic may just have been deleted.
        let Some(topic) = image.topics.by_id(replica.id().topic_id) else { continue };
        let mut add = |directory, bytes: u64, offset_lag, is_future_key| {
            let partitions = directories.entry(directory).or_default().entry(SmolStr::new(&topic.name)).or_default();
            partitions.push(DescribeLogDirsPartition {
                partition_index: replica.id().partition,
                partition_size: i64::try_from(bytes).unwrap_or(i64::MAX),
                offset_lag,
                is_future_key,
            });
        };
        // Read the future log first, so that a move that ends in between does not look cancelled.
        let future = handlers.replicas.future_log(replica.id());
        let log = replica.log();
        add(log.directory_id(), log.size_bytes(), replica.lag(), false);
        if let Some(future) = future.filter(|future| future.directory != log.directory_id()) {
            add(future.directory, future.bytes, (log.offsets().log_end - future.end_offset).max(0), true);
        }
    }
    directories
}
