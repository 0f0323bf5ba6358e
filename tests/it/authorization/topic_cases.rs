//! The matrix cases for records, topics and configs.
//!
//! `matrix.rs` sends each case with and without the ACLs that it needs.

use super::matrix::Cases;
use super::requests::{self, BROKER_CONFIGS, GROUP_CONFIGS, TOPIC_CONFIGS, partition_zero};
use rookery_protocol::messages::*;

pub fn run(m: &mut impl Cases) {
    partitions(m);
    descriptions(m);
    changes(m);
    configs(m);
}

fn partitions(m: &mut impl Cases) {
    m.case(&["Write Topic t"], |c| requests::produce(&c.topics(), false));
    m.case(&["Read Topic t"], |c| requests::fetch(&c.topics(), 0));
    m.case(&["Describe Topic t"], |c| {
        let topics = c.topics().map(|(name, _)| list_offsets::ListOffsetsTopic { name, partitions: partition_zero() });
        message!(ListOffsetsRequest { replica_id: -1, topics: topics.into() })
    });
    for need in ["Describe Topic t", "ClusterAction Cluster"] {
        m.case(&[need], |c| {
            let topics = c.topics().map(|(topic, _)| offset_for_leader_epoch::OffsetForLeaderTopic {
                topic,
                partitions: partition_zero(),
            });
            message!(OffsetForLeaderEpochRequest { topics: topics.into() })
        });
    }
    m.case(&["Read Topic t"], |c| {
        let topics = c.topics().map(|(name, _)| describe_producers::TopicRequest { name, partition_indexes: vec![0] });
        DescribeProducersRequest { topics: topics.into() }
    });
    m.case(&["Delete Topic t"], |c| {
        let topics =
            c.topics().map(|(name, _)| delete_records::DeleteRecordsTopic { name, partitions: partition_zero() });
        DeleteRecordsRequest { topics: topics.into(), timeout_ms: 30_000 }
    });
}

fn descriptions(m: &mut impl Cases) {
    let by_name = |name| message!(metadata::MetadataRequestTopic { name: Some(name) });
    let request = |version: i16, topics| {
        message!(MetadataRequest {
            topics,
            include_topic_authorized_operations: version >= 8,
            include_cluster_authorized_operations: (8..=10).contains(&version)
        })
    };
    m.variant("of all", .., &["Write Topic t", "Alter Cluster"], |c| {
        request(c.version, (c.version == 0).then(Vec::new))
    });
    m.case(&["Describe Topic t"], |c| request(c.version, Some(c.topics().map(|(name, _)| by_name(name)).into())));
    m.variant("of another", .., &["Describe Topic t"], |c| request(c.version, Some(vec![by_name("hidden".into())])));
    m.variant("by id", 12.., &["Describe Topic t"], |c| {
        let topics = c.topics().map(|(_, topic_id)| metadata::MetadataRequestTopic { name: None, topic_id });
        request(c.version, Some(topics.into()))
    });
    m.variant("without Create", .., &["Describe Topic missing"], |c| {
        request(c.version, Some(vec![by_name("missing".into())]))
    });
    m.case(&["Describe Topic t"], |c| {
        let topics = c.topics().map(|(name, _)| describe_topic_partitions::TopicRequest { name });
        message!(DescribeTopicPartitionsRequest { topics: topics.into() })
    });
    // `hidden` follows `changelog`, and must not appear in the cursor.
    m.variant("of all", .., &["Describe Topic changelog", "Describe Topic t"], |_| {
        message!(DescribeTopicPartitionsRequest { response_partition_limit: 1 })
    });
}

fn changes(m: &mut impl Cases) {
    for need in ["Create Topic missing", "Create Cluster"] {
        m.case(&[need, "DescribeConfigs Topic missing"], |_| CreateTopicsRequest {
            validate_only: true,
            ..requests::create_topics(&["missing", "hidden"])
        });
    }
    m.case(&["Alter Topic t"], |c| {
        let topics =
            c.topics().map(|(name, _)| create_partitions::CreatePartitionsTopic { name, count: 2, assignments: None });
        CreatePartitionsRequest { topics: topics.into(), timeout_ms: 30_000, validate_only: true }
    });
    let delete = |names: &[&str], version: i16| {
        let topics = names.iter().map(|&name| message!(delete_topics::DeleteTopicState { name: Some(name.into()) }));
        let topic_names = names.iter().map(|&name| name.into()).collect();
        DeleteTopicsRequest { topics: topics.filter(|_| version >= 6).collect(), topic_names, timeout_ms: 30_000 }
    };
    for need in ["Delete Topic missing", "Delete Cluster"] {
        m.case(&[need], |c| delete(&["missing"], c.version));
    }
    m.variant("without Delete", .., &["Describe Topic *"], |c| delete(&["t", "missing"], c.version));
    m.variant("by id", 6.., &["Describe Topic t"], |c| {
        let topics = c.topics().map(|(_, topic_id)| delete_topics::DeleteTopicState { name: None, topic_id });
        message!(DeleteTopicsRequest { topics: topics.into(), timeout_ms: 30_000 })
    });
}

fn configs(m: &mut impl Cases) {
    let resources = [(TOPIC_CONFIGS, "t"), (TOPIC_CONFIGS, "missing"), (GROUP_CONFIGS, "g"), (BROKER_CONFIGS, "")];
    m.case(&["DescribeConfigs Topic t", "DescribeConfigs Group g", "DescribeConfigs Cluster"], |_| {
        let resources = resources.map(|(resource_type, name)| {
            message!(describe_configs::DescribeConfigsResource { resource_type, resource_name: name.into() })
        });
        message!(DescribeConfigsRequest { resources: resources.into() })
    });
    let needs = ["AlterConfigs Topic t", "AlterConfigs Group g", "AlterConfigs Cluster"];
    m.case(&needs, |_| {
        let resources = resources.map(|(resource_type, name)| {
            message!(alter_configs::AlterConfigsResource { resource_type, resource_name: name.into() })
        });
        AlterConfigsRequest { resources: resources.into(), validate_only: true }
    });
    m.case(&needs, |_| {
        let resources = resources.map(|(resource_type, name)| {
            message!(incremental_alter_configs::AlterConfigsResource { resource_type, resource_name: name.into() })
        });
        IncrementalAlterConfigsRequest { resources: resources.into(), validate_only: true }
    });
    const BROKER_LOGGERS: i8 = 8;
    m.variant("of loggers", .., &["AlterConfigs Cluster"], |_| {
        let resource = message!(incremental_alter_configs::AlterConfigsResource {
            resource_type: BROKER_LOGGERS,
            resource_name: "1".into()
        });
        IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: true }
    });
}
