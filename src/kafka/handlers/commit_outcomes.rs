//! The error code of each partition of an OffsetCommit or TxnOffsetCommit.

use rookery_coordinator::group::PartitionErrors;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::TopicName;
use rookery_raft::image::TopicImage;
use std::collections::HashMap;
use std::sync::Arc;

pub struct CommitOutcomes {
    by_partition: Result<HashMap<(TopicName, i32), ErrorCode>, ErrorCode>,
    topics_by_id: bool,
}

impl CommitOutcomes {
    /// Indexes the coordinator's `result`, which covers the partitions that exist.
    pub fn new(result: Result<PartitionErrors, ErrorCode>, topics_by_id: bool) -> Self {
        let by_partition = result.map(|topics| {
            let mut codes = HashMap::new();
            for (topic, partitions) in topics {
                for (partition, error) in partitions {
                    codes.insert((topic.clone(), partition), error.map_or(ErrorCode::None, ErrorCode::from));
                }
            }
            codes
        });
        Self { by_partition, topics_by_id }
    }

    /// The error code of one partition. `topic` is `None` if it does not exist.
    pub fn code(&self, topic: Option<&Arc<TopicImage>>, partition: i32) -> i16 {
        let error = match (topic, &self.by_partition) {
            (None, _) if self.topics_by_id => ErrorCode::UnknownTopicId,
            (None, _) => ErrorCode::UnknownTopicOrPartition,
            (Some(topic), _) if topic.partition(partition).is_none() => ErrorCode::UnknownTopicOrPartition,
            (Some(_), Err(error)) => *error,
            (Some(topic), Ok(codes)) => {
                codes.get(&(topic.name.clone(), partition)).copied().unwrap_or(ErrorCode::UnknownServerError)
            }
        };
        error.code()
    }
}
