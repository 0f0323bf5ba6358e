//! The table of APIs: which module handles each one, and in which [`Order`].
//!
//! The table is exhaustive: an [`ApiKey`] that it does not list is a compile error.

use super::Handlers;
use super::context::{Order, RequestContext};
use super::outcome::{Completion, Outcome};
use rookery_protocol::messages::{ApiKey, RequestKind};

macro_rules! apis {
    (
        in_order { $($in_order:ident => $in_order_module:ident,)* }
        deferred { $($deferred:ident => $deferred_module:ident,)* }
        unsupported { $($unsupported:ident,)* }
    ) => {
        /// When the API's handler runs, or `None` if it has no handler.
        pub const fn order(key: ApiKey) -> Option<Order> {
            match key {
                $(ApiKey::$in_order)|* => Some(Order::InOrder),
                $(ApiKey::$deferred)|* => Some(Order::Deferred),
                $(ApiKey::$unsupported)|* => None,
            }
        }

        /// A pattern for the requests that have no handler.
        macro_rules! unsupported_request {
            () => { $(RequestKind::$unsupported(_))|* };
        }
        pub(super) use unsupported_request;

        /// Runs the request's handler.
        pub async fn call(handlers: &Handlers, context: &mut RequestContext, request: RequestKind) -> Outcome {
            match request {
                $(RequestKind::$in_order(request) => {
                    super::$in_order_module::handle(handlers, context, request).await.into()
                })*
                // Boxed, so that the largest of these futures does not enlarge that of Produce.
                $(RequestKind::$deferred(request) => {
                    Box::pin(super::$deferred_module::handle(handlers, context, request)).await.into()
                })*
                $(RequestKind::$unsupported(_))|* => {
                    Outcome::Done(Completion::Close(format!("{} has no handler", request.key().name())))
                }
            }
        }
    };
}

apis! {
    in_order {
        ApiVersions => api_versions,
        Produce => produce,
    }
    deferred {
        AddOffsetsToTxn => add_offsets_to_txn,
        AddPartitionsToTxn => add_partitions_to_txn,
        AddRaftVoter => add_raft_voter,
        AlterClientQuotas => alter_client_quotas,
        AlterConfigs => alter_configs,
        AlterPartitionReassignments => alter_partition_reassignments,
        AlterReplicaLogDirs => alter_replica_log_dirs,
        AlterShareGroupOffsets => alter_share_group_offsets,
        AlterUserScramCredentials => alter_user_scram_credentials,
        ConsumerGroupDescribe => consumer_group_describe,
        ConsumerGroupHeartbeat => consumer_group_heartbeat,
        CreateAcls => create_acls,
        CreateDelegationToken => create_delegation_token,
        CreatePartitions => create_partitions,
        CreateTopics => create_topics,
        DeleteAcls => delete_acls,
        DeleteGroups => delete_groups,
        DeleteRecords => delete_records,
        DeleteShareGroupOffsets => delete_share_group_offsets,
        DeleteTopics => delete_topics,
        DescribeAcls => describe_acls,
        DescribeClientQuotas => describe_client_quotas,
        DescribeCluster => describe_cluster,
        DescribeConfigs => describe_configs,
        DescribeDelegationToken => describe_delegation_token,
        DescribeGroups => describe_groups,
        DescribeLogDirs => describe_log_dirs,
        DescribeProducers => describe_producers,
        DescribeQuorum => describe_quorum,
        DescribeShareGroupOffsets => describe_share_group_offsets,
        DescribeTopicPartitions => describe_topic_partitions,
        DescribeTransactions => describe_transactions,
        DescribeUserScramCredentials => describe_user_scram_credentials,
        ElectLeaders => elect_leaders,
        EndTxn => end_txn,
        ExpireDelegationToken => expire_delegation_token,
        Fetch => fetch,
        FindCoordinator => find_coordinator,
        Heartbeat => heartbeat,
        IncrementalAlterConfigs => incremental_alter_configs,
        InitProducerId => init_producer_id,
        JoinGroup => join_group,
        LeaveGroup => leave_group,
        ListConfigResources => list_config_resources,
        ListGroups => list_groups,
        ListOffsets => list_offsets,
        ListPartitionReassignments => list_partition_reassignments,
        ListTransactions => list_transactions,
        Metadata => metadata,
        OffsetCommit => offset_commit,
        OffsetDelete => offset_delete,
        OffsetFetch => offset_fetch,
        OffsetForLeaderEpoch => offset_for_leader_epoch,
        RemoveRaftVoter => remove_raft_voter,
        RenewDelegationToken => renew_delegation_token,
        SaslAuthenticate => sasl_authenticate,
        SaslHandshake => sasl_handshake,
        ShareAcknowledge => share_acknowledge,
        ShareFetch => share_fetch,
        ShareGroupDescribe => share_group_describe,
        ShareGroupHeartbeat => share_group_heartbeat,
        StreamsGroupDescribe => streams_group_describe,
        StreamsGroupHeartbeat => streams_group_heartbeat,
        SyncGroup => sync_group,
        TxnOffsetCommit => txn_offset_commit,
        UnregisterBroker => unregister_broker,
        UpdateFeatures => update_features,
        WriteTxnMarkers => write_txn_markers,
    }
    unsupported {
        DeleteShareGroupState,
        GetTelemetrySubscriptions,
        InitializeShareGroupState,
        PushTelemetry,
        ReadShareGroupState,
        ReadShareGroupStateSummary,
        StreamsGroupTopologyDescriptionUpdate,
        UnregisterController,
        WriteShareGroupState,
    }
}
