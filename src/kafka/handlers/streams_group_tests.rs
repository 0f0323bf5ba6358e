//! The streams group APIs, through their wire formats.

use super::*;
use wire::streams_group_heartbeat::{Subtopology, TopicInfo, Topology};
use wire::{StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest};

fn join(group_id: &str) -> StreamsGroupHeartbeatRequest {
    let subtopology = Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec!["t".into()],
        state_changelog_topics: vec![TopicInfo { name: "changelog".into(), ..Default::default() }],
        ..Default::default()
    };
    StreamsGroupHeartbeatRequest {
        group_id: group_id.into(),
        member_id: "member".into(),
        rebalance_timeout_ms: 60_000,
        topology: Some(Topology { epoch: 0, subtopologies: vec![subtopology] }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..Default::default()
    }
}

/// Returns the API versions that it sent.
pub(super) async fn every_version() -> Vec<(i16, i16)> {
    let f = Fixture::with_transactions().await;
    for (version, group_id) in [(0, "v0"), (1, "v1")] {
        let describe = StreamsGroupDescribeRequest {
            group_ids: vec![group_id.into(), group_id.into(), "".into()],
            include_authorized_operations: true,
            include_topology_description: version >= 1,
        };
        let not_found = ErrorCode::GroupIdNotFound.code();
        transaction_tests::until(async || {
            f.request_after_empty(version, &describe).await.groups[0].error_code == not_found
        })
        .await;

        let joined = f.request_after_empty(version, &join(group_id)).await;
        assert_eq!((joined.error_code, joined.member_epoch), (OK, 1));
        assert_eq!(joined.status.unwrap()[0].status_detail, "missing internal topics: changelog");

        let groups = f.request_after_empty(version, &describe).await.groups;
        let codes: Vec<_> = groups.iter().map(|group| group.error_code).collect();
        assert_eq!(codes, [OK, ErrorCode::InvalidGroupId.code()]);
        assert_eq!((&*groups[0].group_state, &*groups[0].members[0].member_id), ("NotReady", "member"));
        assert_eq!(groups[0].topology_description_status, i8::from(version >= 1));
    }
    f.covered.lock().iter().copied().collect()
}

#[tokio::test]
async fn a_streams_group_heartbeat_before_finalization_names_the_command() {
    let refused = Fixture::unfinalized().request_after_empty(1, &join("g")).await;
    assert_eq!(refused.error_code, ErrorCode::UnsupportedVersion.code());
    assert!(refused.error_message.unwrap().contains("rookery cluster finalize-upgrade"));
}
