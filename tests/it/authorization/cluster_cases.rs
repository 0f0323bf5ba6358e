//! The matrix cases for the administration of the cluster and of its security.
//!
//! `matrix.rs` sends each case with and without the ACLs that it needs.

use super::broker::{acl, acls_of};
use super::matrix::Cases;
use super::requests::{self, partition_zero};
use rookery_protocol::messages::*;

const ALTER: &[&str] = &["Alter Cluster"];
const DESCRIBE: &[&str] = &["Describe Cluster"];
/// A user that no case logs in as.
const BYSTANDER: usize = 999;

pub fn run(m: &mut impl Cases) {
    cluster(m);
    security(m);
}

fn cluster(m: &mut impl Cases) {
    m.case(&[], |_| ApiVersionsRequest::default());
    m.case(&["Describe Cluster", "Create Cluster"], |_| {
        message!(DescribeClusterRequest { include_cluster_authorized_operations: true })
    });
    m.case(DESCRIBE, |_| DescribeLogDirsRequest { topics: None });
    m.case(DESCRIBE, |_| {
        let topic =
            describe_quorum::RequestTopicData { topic_name: "__cluster_metadata".into(), partitions: partition_zero() };
        DescribeQuorumRequest { topics: vec![topic] }
    });
    m.case(&["DescribeConfigs Cluster"], |_| ListConfigResourcesRequest::default());
    m.case(DESCRIBE, |_| {
        let topic = list_partition_reassignments::ListPartitionReassignmentsTopics {
            name: "t".into(),
            partition_indexes: vec![0],
        };
        message!(ListPartitionReassignmentsRequest { topics: Some(vec![topic]) })
    });
    m.case(ALTER, |_| {
        let topic = alter_partition_reassignments::ReassignableTopic { name: "t".into(), partitions: partition_zero() };
        message!(AlterPartitionReassignmentsRequest { topics: vec![topic] })
    });
    m.case(ALTER, |_| {
        let topics = vec![alter_replica_log_dirs::AlterReplicaLogDirTopic { name: "t".into(), partitions: vec![0] }];
        AlterReplicaLogDirsRequest {
            dirs: vec![alter_replica_log_dirs::AlterReplicaLogDir { path: "/missing".into(), topics }],
        }
    });
    m.case(ALTER, |_| {
        let topic = elect_leaders::TopicPartitions { topic: "t".into(), partitions: vec![0] };
        message!(ElectLeadersRequest { topic_partitions: Some(vec![topic]) })
    });
    m.case(ALTER, |_| {
        let update = message!(update_features::FeatureUpdateKey { feature: "unknown".into(), max_version_level: 1 });
        message!(UpdateFeaturesRequest { feature_updates: vec![update] })
    });
    m.case(ALTER, |_| UnregisterBrokerRequest { broker_id: 99 });
    m.case(ALTER, |_| message!(AddRaftVoterRequest { cluster_id: Some("another".into()) }));
    m.case(ALTER, |_| message!(RemoveRaftVoterRequest { cluster_id: Some("another".into()) }));
}

fn security(m: &mut impl Cases) {
    m.case(ALTER, |_| CreateAclsRequest { creations: vec![acl(BYSTANDER, "Read Topic hidden")] });
    m.case(&["DescribeConfigs Cluster"], |_| DescribeClientQuotasRequest::default());
    m.case(&["AlterConfigs Cluster"], |_| {
        let entity =
            vec![alter_client_quotas::EntityData { entity_type: "user".into(), entity_name: Some("u0".into()) }];
        AlterClientQuotasRequest {
            entries: vec![message!(alter_client_quotas::RequestEntryData { entity })],
            validate_only: true,
        }
    });
    m.case(DESCRIBE, |_| DescribeUserScramCredentialsRequest {
        users: Some(vec![describe_user_scram_credentials::UserName { name: "u0".into() }]),
    });
    m.case(ALTER, |_| {
        let deletion = alter_user_scram_credentials::ScramCredentialDeletion { name: "u0".into(), mechanism: 1 };
        message!(AlterUserScramCredentialsRequest { deletions: vec![deletion] })
    });
    m.case(DESCRIBE, |_| acls_of(BYSTANDER));
    m.case(ALTER, |_| requests::delete_acls(BYSTANDER));

    for need in ["DescribeTokens User User:u0", "Describe DelegationToken *"] {
        m.case(&[need], |_| DescribeDelegationTokenRequest { owners: None });
    }
    m.case(&[], |_| message!(CreateDelegationTokenRequest { max_lifetime_ms: -1 }));
    m.variant("for another owner", 3.., &["CreateTokens User User:u0"], |_| {
        message!(CreateDelegationTokenRequest {
            owner_principal_type: Some("User".into()),
            owner_principal_name: Some("u0".into()),
            max_lifetime_ms: -1
        })
    });
    m.case(&[], |_| RenewDelegationTokenRequest::default());
    m.case(&[], |_| ExpireDelegationTokenRequest::default());
}
