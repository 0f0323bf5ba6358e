//! `ShareGroupCurrentMemberAssignmentValue`.

use uuid::Uuid;

data! {
    versions 0..=0, flexible 0;

    value ShareGroupCurrentMemberAssignmentValue {
        member_epoch: i32,
        previous_member_epoch: i32,
        state: i8,
        assigned_partitions: Vec<TopicPartitions>,
    }
    struct TopicPartitions {
        topic_id: Uuid,
        partitions: Vec<i32>,
    }
}
