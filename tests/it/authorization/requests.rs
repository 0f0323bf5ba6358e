//! Requests that several tests send. They all address partition 0.

use super::broker::ANY;
use rookery_protocol::batch::RecordBatchBuilder;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::*;
use uuid::Uuid;

/// The name and the id. A request's version decides which of them is sent.
pub type Topic = (SmolStr, Uuid);

pub const TOPIC_CONFIGS: i8 = 2;
pub const BROKER_CONFIGS: i8 = 4;
pub const GROUP_CONFIGS: i8 = 32;

pub fn partition_zero<P: Default>() -> Vec<P> {
    vec![P::default()]
}

pub fn create_topics(names: &[&str]) -> CreateTopicsRequest {
    let topics = names.iter().map(|&name| {
        message!(create_topics::CreatableTopic { name: name.into(), num_partitions: 1, replication_factor: 1 })
    });
    message!(CreateTopicsRequest { topics: topics.collect() })
}

pub fn produce(topics: &[Topic], is_transactional: bool) -> ProduceRequest {
    let topics = topics.iter().cloned().map(|(name, topic_id)| {
        let mut batch = RecordBatchBuilder::new();
        if is_transactional {
            batch = batch.producer(999_999, 0, 0).transactional(true);
        }
        batch.push(rookery_client::now_ms(), None, Some(b"value".as_slice()), &[]);
        let records = Some(batch.build().unwrap().into_bytes().into());
        produce::TopicProduceData {
            name,
            topic_id,
            partition_data: vec![produce::PartitionProduceData { index: 0, records }],
        }
    });
    message!(ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data: topics.collect() })
}

pub fn fetch(topics: &[Topic], fetch_offset: i64) -> FetchRequest {
    let partitions = vec![message!(fetch::FetchPartition { fetch_offset, partition_max_bytes: 1000 })];
    let topics = topics.iter().cloned().map(|(topic, topic_id)| fetch::FetchTopic {
        topic,
        topic_id,
        partitions: partitions.clone(),
    });
    message!(FetchRequest { topics: topics.collect() })
}

pub fn offset_commit(group: &str, topics: &[Topic]) -> OffsetCommitRequest {
    let topics = topics.iter().cloned().map(|(name, topic_id)| offset_commit::OffsetCommitRequestTopic {
        name,
        topic_id,
        partitions: partition_zero(),
    });
    message!(OffsetCommitRequest { group_id: group.into(), topics: topics.collect() })
}

/// Opens a share session for a new member of `sharers`.
pub fn share_fetch(topics: &[Topic]) -> ShareFetchRequest {
    let topics = topics.iter().map(|topic| share_fetch::FetchTopic { topic_id: topic.1, partitions: partition_zero() });
    let member_id = Some(format!("member{:015}A", rand::random::<u32>()).into());
    message!(ShareFetchRequest {
        group_id: Some("sharers".into()),
        member_id,
        max_records: 10,
        batch_size: 10,
        topics: topics.collect()
    })
}

pub fn share_join() -> ShareGroupHeartbeatRequest {
    message!(ShareGroupHeartbeatRequest {
        group_id: "sharers".into(),
        member_id: "member".into(),
        subscribed_topic_names: Some(vec!["t".into()])
    })
}

/// Joins `streams`, which reads `t` and has the internal topic `changelog`.
pub fn streams_join() -> StreamsGroupHeartbeatRequest {
    let subtopology = message!(streams_group_heartbeat::Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec!["t".into()],
        state_changelog_topics: vec![message!(streams_group_heartbeat::TopicInfo { name: "changelog".into() })]
    });
    message!(StreamsGroupHeartbeatRequest {
        group_id: "streams".into(),
        member_id: "member".into(),
        process_id: Some("process".into()),
        rebalance_timeout_ms: 300_000,
        topology: Some(streams_group_heartbeat::Topology { epoch: 0, subtopologies: vec![subtopology] }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new())
    })
}

pub fn delete_acls(user: usize) -> DeleteAclsRequest {
    let filter = delete_acls::DeleteAclsFilter {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: Some(format!("User:u{user}").into()),
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    };
    DeleteAclsRequest { filters: vec![filter] }
}
