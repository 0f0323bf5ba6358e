//! AlterReplicaLogDirs (key 34, KIP-113), sent for reassignment plans that name log directories.
//!
//! The response means that the move is queued. DescribeLogDirs shows its progress.

use super::Handlers;
use super::context::RequestContext;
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
    let paths = handlers.broker.config.log_dirs();
    let mut results = Vec::new();
    for dir in &request.dirs {
        let store =
            paths.iter().zip(handlers.replicas.stores()).find(|(path, _)| *path == Path::new(dir.path.as_str()));
        let target = match store {
            Some((_, Ok(store))) if store.is_online() => Ok(store.id),
            Some(_) => Err(ErrorCode::KafkaStorageError),
            None => Err(ErrorCode::LogDirNotFound),
        };
        for topic in &dir.topics {
            let topic_id = image.topics.id_of(&topic.name);
            let partitions = topic.partitions.iter().map(|&partition| {
                let id = topic_id.map(|topic_id| TopicIdPartition { topic_id, partition });
                let queued = target.and_then(|target| {
                    let id =
                        id.filter(|id| image.partition(*id).is_some()).ok_or(ErrorCode::UnknownTopicOrPartition)?;
                    // kafka-reassign-partitions retries this until the new replica exists.
                    let replica = handlers.replicas.partition(id).ok_or(ErrorCode::ReplicaNotAvailable)?;
                    if !replica.log().is_store_online() {
                        return Err(ErrorCode::KafkaStorageError);
                    }
                    handlers.replicas.move_log(id, target);
                    Ok(())
                });
                let error = queued.err().unwrap_or(ErrorCode::None);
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
