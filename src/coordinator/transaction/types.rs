//! The state of a transactional id, and the requests that change it.

use rookery_base::principal::Principal;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::{TopicName, TopicPartition};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

pub(super) type TransactionalId = Arc<str>;
pub(super) type Partitions = Arc<BTreeSet<TopicPartition>>;

/// The highest epoch that a producer receives.
pub(super) const EPOCH_MAX: i16 = i16::MAX - 1;
/// The most partitions in one transaction. It bounds the size of a record.
pub(super) const PARTITIONS_MAX: usize = 100_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Producer {
    pub id: i64,
    pub epoch: i16,
}

impl Producer {
    /// How Kafka's messages say "no producer".
    pub const NONE: Self = Self { id: -1, epoch: -1 };
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransactionVersion {
    /// KIP-98: the producer adds partitions and keeps its epoch.
    V1,
    /// KIP-890: partition leaders add partitions, and each transaction has its own epoch.
    V2,
}

impl TransactionVersion {
    pub fn new(is_v2: bool) -> Self {
        if is_v2 { Self::V2 } else { Self::V1 }
    }
}

/// The state of a transactional id. The discriminants are stored in records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransactionState {
    Empty = 0,
    Ongoing = 1,
    PrepareCommit = 2,
    PrepareAbort = 3,
    CompleteCommit = 4,
    CompleteAbort = 5,
}

impl TransactionState {
    pub const ALL: [Self; 6] = [
        Self::Empty,
        Self::Ongoing,
        Self::PrepareCommit,
        Self::PrepareAbort,
        Self::CompleteCommit,
        Self::CompleteAbort,
    ];

    /// Its name in Kafka's protocol.
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::PrepareCommit => "PrepareCommit",
            Self::PrepareAbort => "PrepareAbort",
            Self::CompleteCommit => "CompleteCommit",
            Self::CompleteAbort => "CompleteAbort",
        }
    }

    /// The states of a transaction that has not ended. In any other, the id is idle.
    pub const RUNNING: [Self; 3] = [Self::Ongoing, Self::PrepareCommit, Self::PrepareAbort];

    pub(super) fn is_running(self) -> bool {
        Self::RUNNING.contains(&self)
    }

    pub(super) fn is_prepared(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }

    /// Whether the transaction commits; `None` if no result has been decided.
    pub(super) fn commits(self) -> Option<bool> {
        match self {
            Self::Empty | Self::Ongoing => None,
            Self::PrepareCommit | Self::CompleteCommit => Some(true),
            Self::PrepareAbort | Self::CompleteAbort => Some(false),
        }
    }
}

/// Everything that is stored about a transactional id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionMetadata {
    pub producer: Producer,
    /// The producer id before the last epoch bump, while its owner may still retry with it. `None`
    /// once the owner has used the new epoch or has been replaced.
    pub previous_producer_id: Option<i64>,
    /// In Prepare, the id that replaces an exhausted one.
    pub next_producer_id: Option<i64>,
    pub timeout_ms: i32,
    pub state: TransactionState,
    pub partitions: Arc<BTreeSet<TopicPartition>>,
    /// When the last transaction began; -1 in Empty.
    pub start_unix_ms: i64,
    pub update_unix_ms: i64,
    pub version: TransactionVersion,
}

impl TransactionMetadata {
    pub fn partitions_by_topic(&self) -> Vec<(&TopicName, Vec<i32>)> {
        let mut topics: Vec<(&TopicName, Vec<i32>)> = Vec::new();
        for TopicPartition { topic, partition } in self.partitions.iter() {
            match topics.last_mut() {
                Some((last, partitions)) if *last == topic => partitions.push(*partition),
                _ => topics.push((topic, vec![*partition])),
            }
        }
        topics
    }
}

/// The end of a transaction, as it is sent to each of its partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marker {
    pub producer: Producer,
    pub commit: bool,
    pub coordinator_epoch: i32,
    pub version: TransactionVersion,
}

#[derive(Debug, Clone)]
pub struct TransactionRequest {
    pub id: Arc<str>,
    pub operation: Operation,
    /// An unused producer id. The caller adds it after [`Refusal::NeedsProducerId`].
    pub spare_producer_id: Option<i64>,
}

/// What a request does to its transactional id. `connection` is the id of the client's connection.
/// Later connections have higher ids.
#[derive(Debug, Clone)]
pub enum Operation {
    /// `expected` is set by a producer that recovers from an error (KIP-360).
    Init {
        timeout_ms: i32,
        expected: Option<Producer>,
        /// The principal that is charged for a new id.
        principal: Principal,
        /// Set by an operator's abort. It gets INVALID_TXN_STATE and changes nothing, unless the
        /// latest transaction is open or aborted.
        must_abort: bool,
    },
    Add {
        producer: Producer,
        partitions: Vec<TopicPartition>,
        version: TransactionVersion,
        /// The coordinator epoch in the image in which the caller found the partitions.
        coordinator_epoch: i32,
        connection: Option<u64>,
    },
    Verify {
        producer: Producer,
        partitions: Vec<TopicPartition>,
    },
    End {
        producer: Producer,
        commit: bool,
        version: TransactionVersion,
        connection: u64,
        /// The client repeats the request if its connection is closed.
        retries: bool,
    },
    /// Aborts the producer's open transaction, if it has one, as its timeout would.
    Abort {
        producer: Producer,
    },
}

/// The response to a successful request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Accepted {
    /// What the producer uses from now on.
    pub producer: Producer,
    pub coordinator_epoch: i32,
    /// The partitions of an [`Operation::Verify`] that are not in the transaction.
    pub missing: BTreeSet<TopicPartition>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    Error(ErrorCode),
    /// The request must be repeated with a spare producer id.
    NeedsProducerId,
    /// An EndTxn arrived on a connection that the producer may have abandoned.
    ReplacedConnection,
}

impl From<ErrorCode> for Refusal {
    fn from(error: ErrorCode) -> Self {
        Self::Error(error)
    }
}

impl From<Refusal> for ErrorCode {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Error(error) => error,
            Refusal::NeedsProducerId | Refusal::ReplacedConnection => Self::CoordinatorLoadInProgress,
        }
    }
}
