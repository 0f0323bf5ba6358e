//! Finds the throttle time field of any response.

use rookery_protocol::messages::ResponseKind;

macro_rules! throttle_field {
    (with { $($with:ident)* } without { $($without:ident)* }) => {
        /// The response's throttle time field, if its API has one. A version that lacks it ignores
        /// it.
        pub fn throttle_time_ms(response: &mut ResponseKind) -> Option<&mut i32> {
            match response {
                $(ResponseKind::$with(response) => Some(&mut response.throttle_time_ms),)*
                $(ResponseKind::$without(_))|* => None,
            }
        }
    };
}

throttle_field! {
    with {
        AddOffsetsToTxn AddPartitionsToTxn AddRaftVoter AlterClientQuotas AlterConfigs AlterPartitionReassignments
        AlterReplicaLogDirs AlterShareGroupOffsets AlterUserScramCredentials ApiVersions ConsumerGroupDescribe
        ConsumerGroupHeartbeat CreateAcls CreateDelegationToken CreatePartitions CreateTopics DeleteAcls
        DeleteGroups DeleteRecords DeleteShareGroupOffsets DeleteTopics DescribeAcls DescribeClientQuotas
        DescribeCluster DescribeConfigs DescribeDelegationToken DescribeGroups DescribeLogDirs DescribeProducers
        DescribeShareGroupOffsets DescribeTopicPartitions DescribeTransactions DescribeUserScramCredentials
        ElectLeaders EndTxn ExpireDelegationToken Fetch FindCoordinator GetTelemetrySubscriptions Heartbeat
        IncrementalAlterConfigs InitProducerId JoinGroup LeaveGroup ListConfigResources ListGroups ListOffsets
        ListPartitionReassignments ListTransactions Metadata OffsetCommit OffsetDelete OffsetFetch
        OffsetForLeaderEpoch Produce PushTelemetry RemoveRaftVoter RenewDelegationToken ShareAcknowledge ShareFetch
        ShareGroupDescribe ShareGroupHeartbeat StreamsGroupDescribe StreamsGroupHeartbeat
        StreamsGroupTopologyDescriptionUpdate SyncGroup TxnOffsetCommit UnregisterBroker UnregisterController
        UpdateFeatures
    }
    without {
        DeleteShareGroupState DescribeQuorum InitializeShareGroupState ReadShareGroupState
        ReadShareGroupStateSummary SaslAuthenticate SaslHandshake WriteShareGroupState WriteTxnMarkers
    }
}
