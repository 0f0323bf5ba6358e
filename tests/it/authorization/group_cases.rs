//! The matrix cases for groups and their offsets.
//!
//! `matrix.rs` sends each case with and without the ACLs that it needs.

use super::broker::Client;
use super::matrix::Cases;
use super::requests::{self, partition_zero};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::*;

pub fn run(m: &mut impl Cases) {
    administration(m);
    offsets(m);
    share_groups(m);
    members(m);
}

/// Describe suffices, although Kafka's documentation said Read (CVE-2026-41115).
fn administration(m: &mut impl Cases) {
    let and_hidden = |group: &str| vec![SmolStr::new(group), "hidden".into()];
    for need in ["Describe Group g", "Describe Cluster"] {
        m.case(&[need], |_| ListGroupsRequest::default());
    }
    m.case(&["Describe Group g"], |c| DescribeGroupsRequest {
        groups: and_hidden("g"),
        include_authorized_operations: c.version >= 3,
    });
    m.case(&["Describe Group consumers", "Describe Topic t"], |_| ConsumerGroupDescribeRequest {
        group_ids: and_hidden("consumers"),
        include_authorized_operations: true,
    });
    m.case(&["Describe Group sharers", "Describe Topic t"], |_| ShareGroupDescribeRequest {
        group_ids: and_hidden("sharers"),
        include_authorized_operations: true,
    });
    m.case(&["Describe Group streams", "Describe Topic t", "Describe Topic changelog"], |_| {
        message!(StreamsGroupDescribeRequest { group_ids: and_hidden("streams"), include_authorized_operations: true })
    });
    m.case(&["Delete Group missing"], |_| DeleteGroupsRequest { groups_names: and_hidden("missing") });
    let find = |c: &Client, key_type, key: &str| match c.version {
        ..4 => message!(FindCoordinatorRequest { key_type, key: key.into() }),
        _ => message!(FindCoordinatorRequest { key_type, coordinator_keys: and_hidden(key) }),
    };
    m.case(&["Describe Group g"], |c| find(c, 0, "g"));
    m.variant("of a transaction", 1.., &["Describe TransactionalId x"], |c| find(c, 1, "x"));
    m.variant("of share state", 6.., &["ClusterAction Cluster"], |c| find(c, 2, "g"));
}

fn offsets(m: &mut impl Cases) {
    let fetch = |c: &Client, is_named: bool| {
        if c.version < 8 {
            let topics =
                c.topics().map(|(name, _)| offset_fetch::OffsetFetchRequestTopic { name, partition_indexes: vec![0] });
            return message!(OffsetFetchRequest { group_id: "g".into(), topics: is_named.then(|| topics.into()) });
        }
        let topics = c.topics().map(|(name, topic_id)| offset_fetch::OffsetFetchRequestTopics {
            name,
            topic_id,
            partition_indexes: vec![0],
        });
        let groups = ["g", "hidden"].map(|id| {
            message!(offset_fetch::OffsetFetchRequestGroup {
                group_id: id.into(),
                topics: is_named.then(|| topics.to_vec())
            })
        });
        message!(OffsetFetchRequest { groups: groups.into() })
    };
    m.case(&["Describe Group g", "Describe Topic t"], |c| fetch(c, true));
    m.variant("of all", 2.., &["Describe Group g", "Describe Topic t"], |c| fetch(c, false));
    m.case(&["Read Group g", "Read Topic t"], |c| requests::offset_commit("g", &c.topics()));
    m.case(&["Delete Group g", "Read Topic t"], |c| {
        let topics =
            c.topics().map(|(name, _)| offset_delete::OffsetDeleteRequestTopic { name, partitions: partition_zero() });
        OffsetDeleteRequest { group_id: "g".into(), topics: topics.into() }
    });
}

fn share_groups(m: &mut impl Cases) {
    for (label, is_named) in [("", true), ("of all", false)] {
        m.variant(label, .., &["Describe Group sharers", "Describe Topic t"], |c| {
            let topics = c.topics().map(|(topic_name, _)| {
                describe_share_group_offsets::DescribeShareGroupOffsetsRequestTopic { topic_name, partitions: vec![0] }
            });
            let group = describe_share_group_offsets::DescribeShareGroupOffsetsRequestGroup {
                group_id: "sharers".into(),
                topics: is_named.then(|| topics.into()),
            };
            DescribeShareGroupOffsetsRequest { groups: vec![group] }
        });
    }
    m.case(&["Read Group idle", "Read Topic t"], |c| {
        let topics = c.topics().map(|(topic_name, _)| alter_share_group_offsets::AlterShareGroupOffsetsRequestTopic {
            topic_name,
            partitions: partition_zero(),
        });
        AlterShareGroupOffsetsRequest { group_id: "idle".into(), topics: topics.into() }
    });
    m.case(&["Delete Group idle", "Read Topic t"], |c| {
        let topics = c
            .topics()
            .map(|(topic_name, _)| delete_share_group_offsets::DeleteShareGroupOffsetsRequestTopic { topic_name });
        DeleteShareGroupOffsetsRequest { group_id: "idle".into(), topics: topics.into() }
    });
    m.case(&["Read Group sharers", "Read Topic t"], |c| requests::share_fetch(&c.topics()[..2]));
    m.case(&["Read Group sharers", "Read Topic t"], |c| {
        let topics = [c.topic("t"), c.topic("hidden")];
        let open = requests::share_fetch(&topics);
        c.request(1, &open);
        let topics = topics.map(|(_, topic_id)| {
            let acknowledgement_batches =
                vec![message!(share_acknowledge::AcknowledgementBatch { acknowledge_types: vec![1] })];
            let partition = message!(share_acknowledge::AcknowledgePartition { acknowledgement_batches });
            share_acknowledge::AcknowledgeTopic { topic_id, partitions: vec![partition] }
        });
        message!(ShareAcknowledgeRequest {
            group_id: open.group_id,
            member_id: open.member_id,
            share_session_epoch: 1,
            topics: topics.into()
        })
    });
}

/// Most of these come from an unknown member, so that they change nothing once authorized.
fn members(m: &mut impl Cases) {
    m.case(&["Read Group g"], |_| message!(JoinGroupRequest { group_id: "g".into() }));
    m.case(&["Read Group g"], |_| {
        message!(SyncGroupRequest {
            group_id: "g".into(),
            protocol_type: Some("consumer".into()),
            protocol_name: Some("range".into())
        })
    });
    m.case(&["Read Group g"], |_| message!(HeartbeatRequest { group_id: "g".into() }));
    m.case(&["Read Group g"], |_| message!(LeaveGroupRequest { group_id: "g".into() }));
    m.case(&["Read Group consumers", "Describe Topic t"], |_| {
        message!(ConsumerGroupHeartbeatRequest {
            group_id: "consumers".into(),
            member_id: "unknown".into(),
            member_epoch: 1,
            subscribed_topic_names: Some(vec!["t".into()])
        })
    });
    m.case(&["Read Group sharers", "Describe Topic t"], |_| ShareGroupHeartbeatRequest {
        member_id: "unknown".into(),
        member_epoch: 1,
        ..requests::share_join()
    });
    m.case(&["Read Group streams", "Describe Topic t", "Describe Topic changelog"], |_| requests::streams_join());
}
