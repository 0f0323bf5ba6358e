//! Maps every API to its authorization rule, which runs before the handler. An API with a handler
//! that is not listed here is a compile error.

use super::caller::Caller;
use super::{Ruling, cluster, configs, group_admin, groups, offsets, partitions, topics, transactions};
use crate::handlers::apis;
use rookery_protocol::messages::{ApiKey, RequestKind, ResponseKind};

macro_rules! rules {
    (
        checked { $($api:ident => $rule:path,)* }
        in_handler { $($in_handler:ident,)* }
        open { $($open:ident,)* }
    ) => {
        const _: () = {
            let mut keys = ApiKey::ALL;
            while let [key, rest @ ..] = keys {
                let has_rule = matches!(key, $(| ApiKey::$api)* $(| ApiKey::$in_handler)* $(| ApiKey::$open)*);
                assert!(has_rule == apis::order(*key).is_some(), "exactly the APIs with a handler have a rule");
                keys = rest;
            }
        };

        pub(super) fn apply(caller: &Caller<'_>, request: &mut RequestKind) -> Ruling<ResponseKind> {
            match request {
                $(RequestKind::$api(request) => match $rule(caller, request) {
                    Ruling::Proceed => Ruling::Proceed,
                    Ruling::Refuse(response) => Ruling::Refuse(ResponseKind::$api(response)),
                    Ruling::Amend(amendment) => Ruling::amend(|caller, response: &mut ResponseKind| {
                        if let ResponseKind::$api(response) = response {
                            amendment(caller, response);
                        }
                    }),
                },)*
                _ => Ruling::Proceed,
            }
        }
    };
}

rules! {
    checked {
        AddOffsetsToTxn => transactions::add_offsets_to_txn,
        AddPartitionsToTxn => transactions::add_partitions_to_txn,
        AddRaftVoter => cluster::add_raft_voter,
        AlterClientQuotas => cluster::alter_client_quotas,
        AlterConfigs => configs::alter_configs,
        AlterPartitionReassignments => cluster::alter_partition_reassignments,
        AlterReplicaLogDirs => cluster::alter_replica_log_dirs,
        AlterShareGroupOffsets => offsets::alter_share_group_offsets,
        AlterUserScramCredentials => cluster::alter_user_scram_credentials,
        ConsumerGroupDescribe => group_admin::consumer_group_describe,
        ConsumerGroupHeartbeat => groups::consumer_group_heartbeat,
        CreateAcls => cluster::create_acls,
        CreateDelegationToken => cluster::create_delegation_token,
        CreatePartitions => topics::create_partitions,
        CreateTopics => topics::create_topics,
        DeleteAcls => cluster::delete_acls,
        DeleteGroups => group_admin::delete_groups,
        DeleteRecords => partitions::delete_records,
        DeleteShareGroupOffsets => offsets::delete_share_group_offsets,
        DeleteTopics => topics::delete_topics,
        DescribeAcls => cluster::describe_acls,
        DescribeClientQuotas => cluster::describe_client_quotas,
        DescribeCluster => cluster::describe_cluster,
        DescribeConfigs => configs::describe_configs,
        DescribeGroups => group_admin::describe_groups,
        DescribeLogDirs => cluster::describe_log_dirs,
        DescribeProducers => partitions::describe_producers,
        DescribeQuorum => cluster::describe_quorum,
        DescribeShareGroupOffsets => offsets::describe_share_group_offsets,
        DescribeTopicPartitions => topics::describe_topic_partitions,
        DescribeTransactions => transactions::describe_transactions,
        DescribeUserScramCredentials => cluster::describe_user_scram_credentials,
        ElectLeaders => cluster::elect_leaders,
        EndTxn => transactions::end_txn,
        FindCoordinator => groups::find_coordinator,
        Heartbeat => groups::heartbeat,
        IncrementalAlterConfigs => configs::incremental_alter_configs,
        InitProducerId => transactions::init_producer_id,
        JoinGroup => groups::join_group,
        LeaveGroup => groups::leave_group,
        ListConfigResources => cluster::list_config_resources,
        ListGroups => group_admin::list_groups,
        ListOffsets => partitions::list_offsets,
        ListPartitionReassignments => cluster::list_partition_reassignments,
        Metadata => topics::metadata,
        OffsetCommit => offsets::offset_commit,
        OffsetDelete => offsets::offset_delete,
        OffsetFetch => offsets::offset_fetch,
        OffsetForLeaderEpoch => partitions::offset_for_leader_epoch,
        RemoveRaftVoter => cluster::remove_raft_voter,
        ShareAcknowledge => groups::share_acknowledge,
        ShareFetch => groups::share_fetch,
        ShareGroupDescribe => group_admin::share_group_describe,
        ShareGroupHeartbeat => groups::share_group_heartbeat,
        StreamsGroupDescribe => group_admin::streams_group_describe,
        StreamsGroupHeartbeat => groups::streams_group_heartbeat,
        SyncGroup => groups::sync_group,
        TxnOffsetCommit => transactions::txn_offset_commit,
        UnregisterBroker => cluster::unregister_broker,
        UpdateFeatures => cluster::update_features,
        WriteTxnMarkers => transactions::write_txn_markers,
    }
    // See `in_handler.rs`.
    in_handler {
        DescribeDelegationToken,
        Fetch,
        ListTransactions,
        Produce,
    }
    // No ACL applies. The controller checks that the caller may renew or expire the token.
    open {
        ApiVersions,
        ExpireDelegationToken,
        RenewDelegationToken,
        SaslAuthenticate,
        SaslHandshake,
    }
}
