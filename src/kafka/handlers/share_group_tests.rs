//! The coordinator's APIs for share groups, through their wire formats.

use super::*;
use wire::alter_share_group_offsets::{AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic};
use wire::delete_share_group_offsets::DeleteShareGroupOffsetsRequestTopic;
use wire::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
};

fn heartbeat(member_epoch: i32) -> wire::ShareGroupHeartbeatRequest {
    wire::ShareGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        member_epoch,
        rack_id: None,
        subscribed_topic_names: Some(vec!["t".into()]),
    }
}

fn describe() -> wire::ShareGroupDescribeRequest {
    let group_ids = vec!["g".into(), "g".into(), "".into()];
    wire::ShareGroupDescribeRequest { group_ids, include_authorized_operations: true }
}

fn offsets(topic: Option<&str>) -> wire::DescribeShareGroupOffsetsRequest {
    let topics =
        topic.map(|name| vec![DescribeShareGroupOffsetsRequestTopic { topic_name: name.into(), partitions: vec![0] }]);
    wire::DescribeShareGroupOffsetsRequest {
        groups: vec![DescribeShareGroupOffsetsRequestGroup { group_id: "g".into(), topics }],
    }
}

fn reset() -> wire::AlterShareGroupOffsetsRequest {
    let partitions = vec![AlterShareGroupOffsetsRequestPartition { partition_index: 0, start_offset: 7 }];
    let topics = vec![AlterShareGroupOffsetsRequestTopic { topic_name: "t".into(), partitions }];
    wire::AlterShareGroupOffsetsRequest { group_id: "g".into(), topics }
}

fn delete() -> wire::DeleteShareGroupOffsetsRequest {
    let topics = vec![DeleteShareGroupOffsetsRequestTopic { topic_name: "t".into() }];
    wire::DeleteShareGroupOffsetsRequest { group_id: "g".into(), topics }
}

/// Returns the API versions that it sent.
pub(super) async fn every_version() -> Vec<(i16, i16)> {
    let f = Fixture::with_transactions().await;
    let not_found = ErrorCode::GroupIdNotFound.code();
    transaction_tests::until(async || f.request_after_empty(1, &describe()).await.groups[0].error_code == not_found)
        .await;

    let joined = f.request_after_empty(1, &heartbeat(0)).await;
    assert_eq!(joined.assignment.unwrap().topic_partitions[0].topic_id, TOPIC.0);
    let groups = f.request_after_empty(1, &describe()).await.groups;
    assert_eq!(groups.iter().map(|group| group.error_code).collect::<Vec<_>>(), [OK, ErrorCode::InvalidGroupId.code()]);
    assert_eq!((&*groups[0].group_state, &*groups[0].assignor_name), ("Stable", "simple"));
    assert_eq!(groups[0].members[0].assignment.topic_partitions[0].topic_name, "t");
    assert_eq!(f.request_after_empty(0, &reset()).await.error_code, ErrorCode::NonEmptyGroup.code());

    assert_eq!(f.request_after_empty(1, &heartbeat(-1)).await.error_code, OK);
    assert_eq!(f.request_after_empty(0, &reset()).await.responses[0].partitions[0].error_code, OK);
    for version in 0..=1 {
        for (topic, start_offset) in [(None, 7), (Some("t"), 7), (Some("missing"), -1)] {
            let partition = &f.request_after_empty(version, &offsets(topic)).await.groups[0].topics[0].partitions[0];
            assert_eq!((partition.error_code, partition.start_offset), (OK, start_offset));
        }
    }
    assert_eq!(f.request_after_empty(0, &delete()).await.responses[0].error_code, OK);
    assert!(f.request_after_empty(1, &offsets(None)).await.groups[0].topics.is_empty());
    f.covered.lock().iter().copied().collect()
}

#[tokio::test]
async fn share_group_requests_before_finalization_name_the_command() {
    let f = Fixture::unfinalized();
    for message in [
        f.request_after_empty(1, &heartbeat(0)).await.error_message,
        f.request_after_empty(1, &describe()).await.groups.remove(0).error_message,
        f.request_after_empty(1, &offsets(None)).await.groups.remove(0).error_message,
        f.request_after_empty(0, &reset()).await.error_message,
        f.request_after_empty(0, &delete()).await.error_message,
    ] {
        assert!(message.unwrap().contains("rookery cluster finalize-upgrade"));
    }
}
