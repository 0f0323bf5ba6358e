//! AlterReplicaLogDirs (key 34, KIP-113), sent for reassignment plans that name log directories.
//!
//! A broker has one directory, so nothing moves: the request succeeds for a replica that is in it.

use super::Handlers;
use super::context::RequestContext;
use super::request::log_dir;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::alter_replica_log_dirs::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use rookery_protocol::messages::{AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse};
use rookery_raft::ids::TopicIdPartition;
use std::path::Path;

pub async fn handle(
    handlers: &Handlers,
    _context: &mut RequestContext,
    request: AlterReplicaLogDirsRequest,
) -> AlterReplicaLogDirsResponse {
    let image = handlers.broker.image();
    let own_dir = log_dir(handlers);
    let has_failed = handlers.replicas.store_failure().borrow().is_some();
    let mut results = Vec::new();
    for dir in &request.dirs {
        let is_own = Path::new(dir.path.as_str()) == own_dir;
        for topic in &dir.topics {
            let topic_id = image.topics.id_of(&topic.name);
            let partitions = topic.partitions.iter().map(|&partition| {
                let id = topic_id.map(|topic_id| TopicIdPartition { topic_id, partition });
                let error = match id.filter(|id| image.partition(*id).is_some()) {
                    _ if !is_own => ErrorCode::LogDirNotFound,
                    _ if has_failed => ErrorCode::KafkaStorageError,
                    None => ErrorCode::UnknownTopicOrPartition,
                    // kafka-reassign-partitions retries this until the new replica exists.
                    Some(id) if handlers.replicas.partition(id).is_none() => ErrorCode::ReplicaNotAvailable,
                    Some(_) => ErrorCode::None,
                };
                AlterReplicaLogDirPartitionResult { partition_index: partition, error_code: error.code() }
            });
            results.push(AlterReplicaLogDirTopicResult {
                topic_name: topic.name.clone(),
                partitions: partitions.collect(),
            });
        }
    }
    AlterReplicaLogDirsResponse { results, ..Default::default() }
}
