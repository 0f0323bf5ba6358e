//! The public names that live in internal crates. Programs depend on these paths.
//!
//! Each name is listed, because the crates also export items that only other crates may use. Inside
//! a module or type that is listed here, such an item is `#[doc(hidden)]` where it is defined:
//! across crates, rustdoc ignores the attribute on a `use`.
//!
//! The hidden modules are the engine. Their names of 0.3.0 keep working, and everything added
//! since is internal, so it needs no attribute. Do not extend their lists.

pub use rookery_base::{config, memory, principal, state_budget, telemetry, text};

/// The HTTP API: Confluent REST v3, health, events and `why`.
pub mod admin {
    pub use rookery_admin::{
        AdminConfig, BrokerSummary, ClusterStatus, ClusterView, ControllerSummary, GossipSummary, HostNames,
        NodeActions, NodeView, PartitionSummary, PartitionTrouble, Problem, QuorumSummary, TopicTrouble, VoterSummary,
        VoterToAdd, VoterToRemove, events, parse_rfc3339, segment, serve, why,
    };
}

/// Broker registration, heartbeats and requests to the controller.
#[doc(hidden)]
pub mod broker {
    pub use rookery_broker::{
        Broker, BrokerHooks, BrokerState, Changed, ChannelError, ControllerCandidates, ControllerChannel,
        ControllerService, Departures, FailureWatch, KIND_CHANGE_VOTERS, KIND_COMMAND, KIND_CONTROLLER, KIND_QUORUM,
        KIND_TRANSFER_CONTROLLER, Lifecycle, LifecycleConfig, LocalMetadata, Metadata, MetadataCell, MetadataObserver,
        MetadataQuorum, ProducerIds, QuorumAdmin, QuorumChangeError, QuorumLane, QuorumService, Registration,
        RegistrationRefused, VoterChange, VoterState, topics,
    };
}

/// A small Kafka client.
pub mod client {
    pub use rookery_client::{
        Bootstrap, ClientConfig, ClientError, Cluster, Connection, Connections, EARLIEST, FRAME_BYTES_MAX, LATEST,
        NAMED_TOPICS_VERSION_MAX, Offered, Silence, Unpacked, address, check, configs, now_ms, partition_of_key,
        unpack,
    };
}

/// The group and transaction coordinators, and their runtime.
#[doc(hidden)]
pub mod coordinator {
    pub use rookery_coordinator::{
        Answer, AppendError, Appended, Coordinator, CoordinatorError, CoordinatorLog, CoordinatorRecord,
        CoordinatorRuntime, CoordinatorShard, DecodeError, DecodedBatch, Effects, Elections, EventLoop, GroupElections,
        LiveKeys, LogBounds, LoopLimits, MemoryLog, Now, Output, ReadError, ReplicaLog, RequestId, RewriteLimits,
        Rewriting, RuntimeConfig, ShardFactory, ShardOutput, Timers, decode_batches, encode_batch, group,
    };
}

/// Failure detection with SWIM.
#[doc(hidden)]
pub mod gossip {
    pub use rookery_gossip::{
        DatagramSocket, Dropped, Gossip, GossipConfig, GossipEvent, GossipIdentity, GossipProfile, Liveness,
        MEMBERS_MAX, MemberStatus, MembershipView, PACKET_MAX, Swim, SwimConfig,
    };
}

/// Connections between nodes.
#[doc(hidden)]
pub mod peer {
    pub use rookery_peer::{
        AddressBook, ClosedReason, Direction, Jitter, KIND_PING, KIND_RESERVED_MIN, Lane, LaneLimits, LocalIdentity,
        PeerAddress, PeerConfig, PeerError, PeerEvent, PeerEvents, PeerIdentity, PeerPool, PeerServer, PeerService,
        PeerServices, ProbeOutcome, Refusal, Runtimes, ServiceFuture, VERSION_MAX, VERSION_MIN,
    };
}

/// Partitions: leaders, followers, the ISR and high watermarks.
#[doc(hidden)]
pub mod replica {
    pub use rookery_replica::{
        AnswerBudget, AppendOutcome, AppendRequest, Clock, ConsumerFetch, ConsumerFetchAnswer, ConsumerRead,
        DamageCounts, FetchBounds, FetchContext, FetchNews, FetchSessionCache, FoundOffset, IsrChannel, KIND_BATCH,
        KIND_FETCH, KIND_PROGRESS, LogNews, NamedPartition, NamedTopic, OffsetSpec, Partition, PartitionRead,
        ProducerAdmission, RecordsDeleted, ReplicaConfig, ReplicaCounts, ReplicaError, ReplicaLane, ReplicaManager,
        ReplicaManagerConfig, RequiredAcks, Role, ScrubConfig, ScrubStatus, Unpackers, answer_budget, consumer,
        consumer_read, error, fetch_session, fetch_task, fetcher, follower, high_watermark, isr, isr_task, leader,
        message, named_topic, partition, partition_leader, purgatory, read_ahead, readers, replica_manager,
        replica_service, replica_session, traffic,
    };
}

/// Partition logs, stored in a journal with a RocksDB index.
#[doc(hidden)]
pub mod storage {
    pub use rookery_storage::{
        AbortedTransaction, AppendError, AppendInfo, AppendOrigin, Damage, Durability, EpochEndOffset, EpochEntry,
        LeaderAppend, LeaderEpochCache, LocalPartitionId, LogClass, LogConfig, LogDirectory, LogListener, LogOffsets,
        LogRead, LogStore, Loss, MemoryStore, OffsetAndEpoch, PartitionLog, ReadLimit, RepairError, RocksDbConfig,
        Scrubbed, StorageError, StoreGeneration, StoreHealth, TimestampType, disk_reserve, disk_space, error,
        leader_epoch_cache, log_class, log_directory, log_store, memory_store, open_files, partition_log,
        producer_state, tail_cache, time_index,
    };
    #[cfg(feature = "rocksdb")]
    pub use rookery_storage::{DataDirectory, QuorumLog, RocksDbStore, SyncedCommit, rocksdb};
}
