//! The error codes that a response may carry, by API and version.
//!
//! A code belongs in the table if a handler needs it, the version knows it, and Java and librdkafka
//! react as intended: they retry a temporary error and report a lasting one. They decide that
//! separately for each API, so read their response handlers before adding a code. These temporary
//! errors are absent because a client would report them to its application:
//!
//! | API | absent | client | sent instead |
//! |---|---|---|---|
//! | JoinGroup | REBALANCE_IN_PROGRESS | librdkafka | NOT_COORDINATOR |
//! | SyncGroup | COORDINATOR_LOAD_IN_PROGRESS | Java | REBALANCE_IN_PROGRESS |
//! | Heartbeat | COORDINATOR_LOAD_IN_PROGRESS | Java | no error |
//! | OffsetFetch | COORDINATOR_NOT_AVAILABLE | Java before 3.9 | NOT_COORDINATOR |
//! | ListOffsets | OFFSET_OUT_OF_RANGE | both | NOT_LEADER_OR_FOLLOWER |
//! | ShareFetch | the coordinator's errors | both | NOT_LEADER_OR_FOLLOWER |
//! | InitProducerId | the controller's errors | Java | COORDINATOR_LOAD_IN_PROGRESS |
//! | ListTransactions | NOT_COORDINATOR | Java | COORDINATOR_LOAD_IN_PROGRESS |
//!
//! `response.rs` applies the table to every response.

use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::ApiKey;

/// A row is `APIs => codes;`, and an API has the codes of all its rows. A range after a code limits
/// it to those versions.
macro_rules! table {
    ($($apis:pat => $($code:ident $(($versions:pat))?),+;)*) => {
        /// Whether `code` may appear anywhere in a response of this API and version.
        pub(super) fn is_allowed(api: ApiKey, version: i16, code: ErrorCode) -> bool {
            use ApiKey::*;
            match (api, code) {
                // `refusal.rs` returns it for a request that is too large.
                (_, ErrorCode::InvalidRequest) => true,
                $($(($apis, ErrorCode::$code) $(if matches!(version, $versions))? => true,)+)*
                _ => false,
            }
        }
    };
}

table! {
    // Connections and metadata.
    ApiVersions => UnsupportedVersion(0), RebootstrapRequired(5..);
    SaslHandshake => IllegalSaslState, UnsupportedSaslMechanism;
    SaslAuthenticate => IllegalSaslState, SaslAuthenticationFailed;
    Metadata | DescribeTopicPartitions =>
        UnknownTopicOrPartition, InvalidTopicException, LeaderNotAvailable, TopicAuthorizationFailed;
    Metadata => InvalidReplicationFactor, ReplicaNotAvailable(0), ListenerNotFound(6..), UnknownTopicId(10..);
    DescribeCluster => MismatchedEndpointType(1..), UnsupportedEndpointType(1..);
    FindCoordinator =>
        CoordinatorNotAvailable, GroupAuthorizationFailed, TransactionalIdAuthorizationFailed(1..),
        ClusterAuthorizationFailed(1..), UnsupportedVersion(4..);

    // Partitions.
    Produce | Fetch | ListOffsets | OffsetForLeaderEpoch | DeleteRecords | DescribeProducers | ShareFetch
    | ShareAcknowledge =>
        UnknownTopicOrPartition, NotLeaderOrFollower, TopicAuthorizationFailed;
    Produce =>
        RequestTimedOut, NotEnoughReplicas, NotEnoughReplicasAfterAppend, KafkaStorageError(4..), UnknownTopicId(13..),
        InvalidTopicException, InvalidRequiredAcks, PolicyViolation, CorruptMessage, InvalidRecord, InvalidTimestamp,
        MessageTooLarge, RecordListTooLarge, UnsupportedCompressionType, OutOfOrderSequenceNumber, InvalidProducerEpoch,
        InvalidProducerIdMapping, InvalidTxnState, TransactionalIdAuthorizationFailed, TransactionAbortable(11..),
        ConcurrentTransactions(12..);
    Fetch =>
        OffsetOutOfRange, CorruptMessage, KafkaStorageError(6..), FetchSessionIdNotFound(7..),
        InvalidFetchSessionEpoch(7..), FetchSessionTopicIdError(7..), FencedLeaderEpoch(9..), UnknownLeaderEpoch(9..),
        OffsetNotAvailable(11..), UnknownTopicId(13..);
    ListOffsets =>
        RequestTimedOut, KafkaStorageError, CorruptMessage, UnsupportedVersion, FencedLeaderEpoch(4..),
        UnknownLeaderEpoch(4..), LeaderNotAvailable(..5), OffsetNotAvailable(5..);
    OffsetForLeaderEpoch => FencedLeaderEpoch, UnknownLeaderEpoch;
    DeleteRecords =>
        RequestTimedOut, KafkaStorageError, CorruptMessage, OffsetOutOfRange, InvalidTopicException, PolicyViolation;
    DescribeProducers => InvalidTopicException;
    DescribeLogDirs | AlterReplicaLogDirs => KafkaStorageError, ClusterAuthorizationFailed;
    AlterReplicaLogDirs => LogDirNotFound, UnknownTopicOrPartition, ReplicaNotAvailable;

    // The group coordinator.
    JoinGroup | LeaveGroup | OffsetCommit | OffsetDelete | DescribeGroups | DeleteGroups | ConsumerGroupHeartbeat
    | ConsumerGroupDescribe | ShareGroupHeartbeat | ShareGroupDescribe | StreamsGroupHeartbeat | StreamsGroupDescribe
    | DescribeShareGroupOffsets | AlterShareGroupOffsets | DeleteShareGroupOffsets =>
        NotCoordinator, CoordinatorNotAvailable, CoordinatorLoadInProgress, GroupAuthorizationFailed;
    ListGroups => CoordinatorNotAvailable, CoordinatorLoadInProgress;
    DescribeGroups => GroupIdNotFound(6..);
    DeleteGroups => GroupIdNotFound, NonEmptyGroup;

    // Classic groups.
    JoinGroup | SyncGroup | Heartbeat | LeaveGroup => InvalidGroupId, UnknownMemberId;
    JoinGroup => InconsistentGroupProtocol, InvalidSessionTimeout, GroupMaxSizeReached, MemberIdRequired(4..);
    SyncGroup | Heartbeat =>
        NotCoordinator, CoordinatorNotAvailable, GroupAuthorizationFailed, IllegalGeneration, RebalanceInProgress;
    // A static member's waiting request is fenced even if its version has no instance id.
    JoinGroup | SyncGroup => FencedInstanceId;
    Heartbeat | LeaveGroup => FencedInstanceId(3..);
    SyncGroup => UnknownServerError, InconsistentGroupProtocol(5..);

    // Offsets. As in Kafka, a share group gives GROUP_ID_NOT_FOUND in every version.
    OffsetCommit | TxnOffsetCommit | OffsetFetch | OffsetDelete => TopicAuthorizationFailed, GroupIdNotFound;
    OffsetCommit | TxnOffsetCommit => UnknownTopicOrPartition, OffsetMetadataTooLarge, InvalidCommitOffsetSize;
    OffsetCommit =>
        UnknownMemberId, IllegalGeneration, RebalanceInProgress, FencedInstanceId(7..), UnsupportedVersion(..9),
        StaleMemberEpoch(9..), UnknownTopicId(10..);
    OffsetFetch =>
        NotCoordinator, CoordinatorLoadInProgress, GroupAuthorizationFailed, UnstableOffsetCommit(7..),
        UnknownMemberId(9..), StaleMemberEpoch(9..), IllegalGeneration(9..), UnknownTopicId(10..);
    OffsetDelete => InvalidGroupId, NonEmptyGroup, GroupSubscribedToTopic, UnknownTopicOrPartition;

    // Consumer, share and streams groups.
    ConsumerGroupHeartbeat | ConsumerGroupDescribe | ShareGroupHeartbeat | ShareGroupDescribe | StreamsGroupHeartbeat
    | StreamsGroupDescribe | DescribeShareGroupOffsets | AlterShareGroupOffsets | DeleteShareGroupOffsets =>
        UnsupportedVersion, InvalidGroupId, GroupIdNotFound, TopicAuthorizationFailed;
    ConsumerGroupHeartbeat | ShareGroupHeartbeat | StreamsGroupHeartbeat =>
        UnknownMemberId, FencedMemberEpoch, GroupMaxSizeReached;
    ConsumerGroupHeartbeat | StreamsGroupHeartbeat => FencedInstanceId, UnreleasedInstanceId;
    ConsumerGroupHeartbeat => UnsupportedAssignor, InvalidRegularExpression(1..);
    StreamsGroupHeartbeat => StreamsInvalidTopology, InvalidRegularExpression;
    AlterShareGroupOffsets | DeleteShareGroupOffsets => NonEmptyGroup, UnknownTopicOrPartition;
    AlterShareGroupOffsets => GroupMaxSizeReached;
    // A partition whose lag is unknown has the error of the call to its leader.
    DescribeShareGroupOffsets =>
        UnknownTopicOrPartition, UnknownTopicId, LeaderNotAvailable, NotLeaderOrFollower, OffsetNotAvailable,
        RequestTimedOut, NetworkException, MessageTooLarge, UnknownServerError;
    ShareFetch | ShareAcknowledge =>
        UnsupportedVersion, GroupAuthorizationFailed, ShareSessionNotFound, InvalidShareSessionEpoch, UnknownTopicId,
        InvalidRecordState;
    ShareFetch =>
        ShareSessionLimitReached, ReplicaNotAvailable, KafkaStorageError, CorruptMessage, FencedLeaderEpoch,
        UnknownLeaderEpoch, OffsetNotAvailable, UnknownServerError;

    // Transactions.
    InitProducerId | AddPartitionsToTxn | AddOffsetsToTxn | EndTxn | DescribeTransactions =>
        NotCoordinator, CoordinatorNotAvailable, CoordinatorLoadInProgress, TransactionalIdAuthorizationFailed;
    InitProducerId =>
        ConcurrentTransactions, InvalidTransactionTimeout, ClusterAuthorizationFailed, InvalidProducerEpoch(..4),
        ProducerFenced(4..);
    AddPartitionsToTxn | AddOffsetsToTxn | EndTxn =>
        ConcurrentTransactions, InvalidProducerIdMapping, InvalidProducerEpoch(..2), ProducerFenced(2..);
    AddPartitionsToTxn =>
        UnknownTopicOrPartition, TopicAuthorizationFailed, OperationNotAttempted, PolicyViolation,
        ClusterAuthorizationFailed(4..), InvalidTxnState(4), TransactionAbortable(5..);
    AddOffsetsToTxn => GroupAuthorizationFailed;
    // InitProducerId returns it only for Rookery's tagged field `must_abort`.
    InitProducerId | EndTxn => InvalidTxnState;
    TxnOffsetCommit =>
        NotCoordinator, CoordinatorNotAvailable, CoordinatorLoadInProgress(2..), GroupAuthorizationFailed,
        TransactionalIdAuthorizationFailed, InvalidGroupId, InvalidProducerEpoch, InvalidProducerIdMapping,
        InvalidTxnState, UnknownMemberId(3..), IllegalGeneration(3..), FencedInstanceId(3..), TransactionAbortable(4..),
        ConcurrentTransactions(5..), StaleMemberEpoch(6..), UnknownTopicId(6..);
    WriteTxnMarkers =>
        UnknownTopicOrPartition, NotLeaderOrFollower, RequestTimedOut, NotEnoughReplicas, NotEnoughReplicasAfterAppend,
        KafkaStorageError, FencedLeaderEpoch, ClusterAuthorizationFailed, UnsupportedVersion, InvalidTopicException,
        PolicyViolation, InvalidRecord, InvalidTxnState, InvalidProducerEpoch, TransactionCoordinatorFenced;
    DescribeTransactions => TransactionalIdNotFound;
    ListTransactions =>
        CoordinatorNotAvailable, CoordinatorLoadInProgress, PolicyViolation, InvalidRegularExpression(2..);

    // Requests that go to the controller. The broker itself retries NOT_CONTROLLER.
    CreateTopics | DeleteTopics | CreatePartitions | AlterConfigs | IncrementalAlterConfigs | ElectLeaders
    | AlterPartitionReassignments | UpdateFeatures | UnregisterBroker | DescribeQuorum | CreateAcls | DeleteAcls
    | AlterClientQuotas | AlterUserScramCredentials | CreateDelegationToken | RenewDelegationToken
    | ExpireDelegationToken =>
        RequestTimedOut, UnsupportedVersion, PolicyViolation, UnknownServerError;

    // Topics and configs.
    CreateTopics | DeleteTopics | CreatePartitions => TopicAuthorizationFailed;
    CreateTopics | CreatePartitions => InvalidPartitions, InvalidReplicationFactor, InvalidReplicaAssignment;
    CreateTopics => TopicAlreadyExists, InvalidTopicException, InvalidConfig, ThrottlingQuotaExceeded(6..);
    CreatePartitions => UnknownTopicOrPartition, ThrottlingQuotaExceeded(3..);
    DeleteTopics =>
        UnknownTopicOrPartition, TopicDeletionDisabled(3..), ThrottlingQuotaExceeded(5..), UnknownTopicId(6..);
    DescribeConfigs | AlterConfigs | IncrementalAlterConfigs =>
        UnknownTopicOrPartition, InvalidTopicException, TopicAuthorizationFailed, GroupAuthorizationFailed,
        ClusterAuthorizationFailed;
    AlterConfigs | IncrementalAlterConfigs => InvalidConfig;
    DescribeConfigs => UnknownServerError;
    ListConfigResources => ClusterAuthorizationFailed, UnsupportedVersion(1..);

    // The cluster.
    ElectLeaders | AlterPartitionReassignments | ListPartitionReassignments | UpdateFeatures | UnregisterBroker
    | DescribeQuorum | AddRaftVoter | RemoveRaftVoter =>
        ClusterAuthorizationFailed;
    ElectLeaders | AlterPartitionReassignments | DescribeQuorum => UnknownTopicOrPartition;
    ElectLeaders => ElectionNotNeeded, PreferredLeaderNotAvailable, EligibleLeadersNotAvailable;
    AlterPartitionReassignments => InvalidReplicaAssignment, NoReassignmentInProgress, InvalidReplicationFactor(1..);
    UpdateFeatures => InvalidUpdateVersion;
    UnregisterBroker => BrokerIdNotRegistered;
    AddRaftVoter | RemoveRaftVoter => InconsistentClusterId, RequestTimedOut, VoterNotFound;
    AddRaftVoter => DuplicateVoter;

    // Security.
    DescribeAcls | CreateAcls | DeleteAcls | DescribeClientQuotas | AlterClientQuotas | DescribeUserScramCredentials
    | AlterUserScramCredentials =>
        ClusterAuthorizationFailed;
    DescribeAcls | CreateAcls | DeleteAcls => SecurityDisabled;
    DescribeAcls => RequestTimedOut;
    DescribeClientQuotas => UnsupportedVersion;
    DescribeUserScramCredentials | AlterUserScramCredentials => ResourceNotFound, DuplicateResource;
    AlterUserScramCredentials => UnacceptableCredential, UnsupportedSaslMechanism;
    CreateDelegationToken | RenewDelegationToken | ExpireDelegationToken | DescribeDelegationToken =>
        DelegationTokenAuthDisabled, DelegationTokenRequestNotAllowed;
    CreateDelegationToken => InvalidPrincipalType, DelegationTokenAuthorizationFailed(3..);
    RenewDelegationToken | ExpireDelegationToken =>
        DelegationTokenNotFound, DelegationTokenOwnerMismatch, DelegationTokenExpired;
}
