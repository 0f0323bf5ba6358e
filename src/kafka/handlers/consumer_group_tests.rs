//! The consumer group APIs and group configs, through their wire formats.

use super::*;
use wire::{ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest};

fn join(group_id: &str, member_id: &str) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: group_id.into(),
        member_id: member_id.into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec!["t".into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    }
}

/// Returns the API versions that it sent.
pub(super) async fn every_version() -> Vec<(i16, i16)> {
    let f = Fixture::with_transactions().await;
    for (version, group_id, member_id) in [(0, "v0", ""), (1, "v1", "chosen")] {
        let describe = ConsumerGroupDescribeRequest {
            group_ids: vec![group_id.into(), group_id.into(), "".into()],
            include_authorized_operations: true,
        };
        let not_found = ErrorCode::GroupIdNotFound.code();
        transaction_tests::until(async || {
            f.request_after_empty(version, &describe).await.groups[0].error_code == not_found
        })
        .await;

        let joined = f.request_after_empty(version, &join(group_id, member_id)).await;
        assert_eq!((joined.error_code, joined.member_epoch), (OK, 2));
        assert_eq!(joined.heartbeat_interval_ms, 5000, "an unknown client may use it as a timeout");
        assert_eq!(joined.assignment.unwrap().topic_partitions[0].topic_id, TOPIC.0);
        let member_id = joined.member_id.unwrap();
        assert!(!member_id.is_empty());

        let groups = f.request_after_empty(version, &describe).await.groups;
        assert_eq!(
            groups.iter().map(|group| group.error_code).collect::<Vec<_>>(),
            [OK, ErrorCode::InvalidGroupId.code()]
        );
        assert_eq!((&*groups[0].group_state, &*groups[0].assignor_name), ("Stable", "uniform"));
        let member = &groups[0].members[0];
        assert_eq!((&member.member_id, &*member.assignment.topic_partitions[0].topic_name), (&member_id, "t"));
    }
    f.covered.lock().iter().copied().collect()
}

#[tokio::test]
async fn a_consumer_group_heartbeat_before_finalization_names_the_command() {
    let refused = Fixture::unfinalized().request_after_empty(1, &join("g", "m")).await;
    assert_eq!(refused.error_code, ErrorCode::UnsupportedVersion.code());
    assert!(refused.error_message.unwrap().contains("rookery cluster finalize-upgrade"));
}

#[tokio::test]
async fn both_config_apis_refuse_a_group_config_outside_the_brokers_bounds() {
    use wire::{alter_configs as legacy, incremental_alter_configs as incremental};
    const GROUP: i8 = 32;
    const NAME: &str = "consumer.session.timeout.ms";
    let f = Fixture::start();
    for (value, expected) in [("60000", OK), ("60001", ErrorCode::InvalidConfig.code())] {
        let configs =
            vec![incremental::AlterableConfig { name: NAME.into(), config_operation: 0, value: Some(value.into()) }];
        let resources =
            vec![incremental::AlterConfigsResource { resource_type: GROUP, resource_name: "g".into(), configs }];
        let request = wire::IncrementalAlterConfigsRequest { resources, validate_only: false };
        assert_eq!(f.request_after_empty(1, &request).await.responses[0].error_code, expected);

        let configs = vec![legacy::AlterableConfig { name: NAME.into(), value: Some(value.into()) }];
        let resources = vec![legacy::AlterConfigsResource { resource_type: GROUP, resource_name: "g".into(), configs }];
        let request = wire::AlterConfigsRequest { resources, validate_only: false };
        assert_eq!(f.request_after_empty(2, &request).await.responses[0].error_code, expected);
    }
}
