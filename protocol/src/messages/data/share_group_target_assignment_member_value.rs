//! `ShareGroupTargetAssignmentMemberValue`.

use uuid::Uuid;

data! {
    versions 0..=0, flexible 0;

    value ShareGroupTargetAssignmentMemberValue {
        topic_partitions: Vec<TopicPartition>,
    }
    struct TopicPartition {
        topic_id: Uuid,
        partitions: Vec<i32>,
    }
}
