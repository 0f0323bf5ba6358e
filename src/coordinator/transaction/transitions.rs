//! What each request does to one transactional id. The shard applies the returned [`Step`].

use super::types::TransactionState::{CompleteAbort, CompleteCommit, Empty, Ongoing, PrepareAbort, PrepareCommit};
use super::types::TransactionVersion::{self, V1, V2};
use super::types::{
    EPOCH_MAX, Operation, PARTITIONS_MAX, Partitions, Producer, Refusal, TransactionMetadata, TransactionRequest,
};
use rookery_base::mutation::mutation;
use rookery_protocol::error::ErrorCode;
use rookery_raft::controller::PRODUCER_ID_MIN;
use rookery_raft::ids::TopicPartition;
use std::collections::BTreeSet;
use std::sync::Arc;

pub(super) enum Step {
    /// Store this state, and respond.
    Write(TransactionMetadata),
    /// Respond without a change. `missing` is the result of a verification.
    Respond { producer: Producer, missing: BTreeSet<TopicPartition> },
    /// Repeat the request once the transaction is complete.
    Park,
    /// Store this abort, and repeat the request once the transaction is complete.
    Fence(TransactionMetadata),
}

pub(super) fn step(
    current: Option<&TransactionMetadata>,
    request: &TransactionRequest,
    unix_ms: i64,
) -> Result<Step, Refusal> {
    let fresh = request.spare_producer_id.map(|id| Producer { id, epoch: 0 }).ok_or(Refusal::NeedsProducerId);
    let Some(current) = current else {
        return match request.operation {
            Operation::Init { must_abort: true, .. } => Err(ErrorCode::InvalidTxnState.into()),
            Operation::Init { timeout_ms, .. } => Ok(Step::Write(TransactionMetadata::empty(fresh?, timeout_ms))),
            _ => Err(ErrorCode::InvalidProducerIdMapping.into()),
        };
    };
    match &request.operation {
        // These three do not name their transaction. If they waited, they could reach the next one.
        Operation::Verify { producer, partitions } => current.verify(*producer, partitions),
        Operation::End { producer, commit, version: V1, .. } => current.end_v1(*producer, *commit),
        Operation::Abort { producer } => current.abort(*producer),
        _ if current.state.is_prepared() => Ok(Step::Park),
        Operation::End { producer, commit, .. } => current.end_v2(*producer, *commit, fresh, unix_ms),
        // After its own abort, the request is repeated in `CompleteAbort`.
        Operation::Init { must_abort: true, .. } if !matches!(current.state, Ongoing | CompleteAbort) => {
            Err(ErrorCode::InvalidTxnState.into())
        }
        Operation::Init { timeout_ms, expected, .. } => current.init(*timeout_ms, *expected, fresh),
        Operation::Add { producer, partitions, version, .. } => current.add(*producer, partitions, *version, unix_ms),
    }
}

/// Whether this producer id is from before release 0.4.0, so that another cluster may also have
/// issued it. A new producer replaces such an id (invariant 8 in `mod.rs`).
fn may_collide(producer_id: i64) -> bool {
    (0..PRODUCER_ID_MIN).contains(&producer_id)
}

impl TransactionMetadata {
    pub(super) fn empty(producer: Producer, timeout_ms: i32) -> Self {
        Self {
            producer,
            previous_producer_id: None,
            next_producer_id: None,
            timeout_ms,
            state: Empty,
            partitions: Partitions::default(),
            start_unix_ms: -1,
            update_unix_ms: -1,
            version: V1,
        }
    }

    /// The id and epoch of the next transaction.
    pub(super) fn next_producer(&self) -> Producer {
        self.next_producer_id.map_or(self.producer, |id| Producer { id, epoch: 0 })
    }

    /// The coordinator's own abort. It may exhaust the epoch; the next request then rotates the id.
    pub(super) fn aborted(&self) -> Self {
        if mutation!(AbortWithoutEpochBump) {
            return self.prepared(false);
        }
        self.prepared(false).bumped()
    }

    /// The state that follows a possible loss of log records ("Lost records" in `mod.rs`).
    pub(super) fn fenced(&self) -> Self {
        let kept = Self { previous_producer_id: None, next_producer_id: None, ..self.clone() };
        let producer = Producer { epoch: i16::MAX, ..self.producer };
        match (self.state, self.version) {
            (PrepareCommit, V2) => kept,
            (PrepareCommit, V1) if mutation!(CommitBeforeHole) => self.clone(),
            (Ongoing | PrepareCommit | PrepareAbort, _) => Self { producer, state: PrepareAbort, version: V2, ..kept },
            _ if mutation!(TrustIdleBeforeHole) => self.clone(),
            _ => Self { producer, ..kept },
        }
    }

    pub(super) fn completed(&self) -> Self {
        // Only `fenced` leaves a commit of version 2 without the previous producer id.
        let is_fenced = self.state == PrepareCommit && self.version == V2 && self.previous_producer_id.is_none();
        Self {
            producer: if is_fenced { Producer { epoch: i16::MAX, ..self.producer } } else { self.next_producer() },
            next_producer_id: None,
            state: if self.state == PrepareCommit { CompleteCommit } else { CompleteAbort },
            partitions: Partitions::default(),
            ..self.clone()
        }
    }

    fn prepared(&self, commit: bool) -> Self {
        Self { state: if commit { PrepareCommit } else { PrepareAbort }, version: V1, ..self.clone() }
    }

    fn bumped(self) -> Self {
        let producer = Producer { epoch: self.producer.epoch.saturating_add(1), ..self.producer };
        Self { producer, previous_producer_id: Some(producer.id), version: V2, ..self }
    }

    /// Whether `producer` is the owner, and has not learned of the last epoch bump.
    fn is_previous(&self, producer: Producer) -> bool {
        // If the id has changed, the previous one had used up its epochs.
        let epoch = if producer.id == self.producer.id { self.producer.epoch - 1 } else { EPOCH_MAX };
        self.previous_producer_id == Some(producer.id) && producer.epoch == epoch
    }

    fn check_current(&self, producer: Producer) -> Result<(), ErrorCode> {
        if may_collide(producer.id) && !may_collide(self.producer.id) {
            // Its successor got a new id. Applications expect this error when they are replaced.
            Err(ErrorCode::ProducerFenced)
        } else if producer.id != self.producer.id {
            Err(ErrorCode::InvalidProducerIdMapping)
        } else if producer.epoch != self.producer.epoch || producer.epoch > EPOCH_MAX {
            Err(ErrorCode::ProducerFenced)
        } else {
            Ok(())
        }
    }

    fn init(
        &self,
        timeout_ms: i32,
        expected: Option<Producer>,
        fresh: Result<Producer, Refusal>,
    ) -> Result<Step, Refusal> {
        // A retry of a request that has already bumped the epoch must not bump it again.
        let is_bumped = expected.is_some_and(|producer| self.is_previous(producer));
        // Checked before the abort, so that a zombie cannot end its successor's transaction.
        if !is_bumped && expected.is_some_and(|producer| self.check_current(producer).is_err()) {
            return Err(ErrorCode::ProducerFenced.into());
        }
        let previous_producer_id = expected.map(|producer| producer.id);
        if self.state == Ongoing {
            return Ok(Step::Fence(Self { previous_producer_id, ..self.aborted() }));
        }
        let epoch = self.producer.epoch.saturating_add(i16::from(!is_bumped));
        let producer = if epoch > EPOCH_MAX {
            fresh?
        } else if expected.is_none() && may_collide(self.producer.id) && !may_collide(fresh?.id) {
            // The epoch continues, because Flink takes epoch 0 for an unused transactional id.
            Producer { epoch, ..fresh? }
        } else {
            Producer { epoch, ..self.producer }
        };
        Ok(Step::Write(Self { previous_producer_id, ..Self::empty(producer, timeout_ms) }))
    }

    fn add(
        &self,
        producer: Producer,
        partitions: &[TopicPartition],
        version: TransactionVersion,
        unix_ms: i64,
    ) -> Result<Step, Refusal> {
        self.check_current(producer)?;
        if self.state == Ongoing && partitions.iter().all(|partition| self.partitions.contains(partition)) {
            return Ok(Step::Respond { producer, missing: BTreeSet::new() });
        }
        let start_unix_ms = if self.state == Ongoing { self.start_unix_ms } else { unix_ms };
        let mut next = Self { state: Ongoing, previous_producer_id: None, start_unix_ms, version, ..self.clone() };
        Arc::make_mut(&mut next.partitions).extend(partitions.iter().cloned());
        if next.partitions.len() > PARTITIONS_MAX {
            return Err(ErrorCode::InvalidRequest.into());
        }
        Ok(Step::Write(next))
    }

    fn verify(&self, producer: Producer, partitions: &[TopicPartition]) -> Result<Step, Refusal> {
        self.check_current(producer)?;
        if self.state.is_prepared() && !mutation!(VerifyPreparedTransaction) {
            return Err(ErrorCode::ConcurrentTransactions.into());
        }
        let missing = partitions.iter().filter(|partition| !self.partitions.contains(partition)).cloned().collect();
        Ok(Step::Respond { producer, missing })
    }

    fn abort(&self, producer: Producer) -> Result<Step, Refusal> {
        self.check_current(producer)?;
        if self.state == Ongoing {
            return Ok(Step::Write(self.aborted()));
        }
        Ok(Step::Respond { producer, missing: BTreeSet::new() })
    }

    fn end_v1(&self, producer: Producer, commit: bool) -> Result<Step, Refusal> {
        self.check_current(producer)?;
        if self.state == Ongoing {
            Ok(Step::Write(self.prepared(commit)))
        } else if self.state.commits() != Some(commit) {
            Err(ErrorCode::InvalidTxnState.into())
        } else if mutation!(ConfirmEndTxnWithoutWrite) {
            Ok(Step::Respond { producer, missing: BTreeSet::new() })
        } else {
            Ok(Step::Write(self.clone()))
        }
    }

    /// EndTxn in transaction version 2. The previous epoch marks a retry, which must name the same
    /// result. With the current epoch, a producer may also abort while idle: it cannot know whether
    /// a failed write added a partition.
    fn end_v2(
        &self,
        producer: Producer,
        commit: bool,
        fresh: Result<Producer, Refusal>,
        unix_ms: i64,
    ) -> Result<Step, Refusal> {
        if self.is_previous(producer) {
            if self.state.commits().ok_or(ErrorCode::ProducerFenced)? != commit {
                // A commit that lost to the timeout. Kafka Streams recovers from PRODUCER_FENCED,
                // but not from INVALID_TXN_STATE (KAFKA-20785).
                return Err(if commit { ErrorCode::ProducerFenced } else { ErrorCode::InvalidTxnState }.into());
            }
            let is_exhausted = self.producer.epoch > EPOCH_MAX && !mutation!(ReturnExhaustedEpoch);
            let producer = if is_exhausted { fresh? } else { self.producer };
            return Ok(Step::Write(Self { producer, ..self.clone() }));
        }
        self.check_current(producer)?;
        if commit && self.state != Ongoing {
            return Err(ErrorCode::InvalidTxnState.into());
        }
        Ok(Step::Write(Self {
            next_producer_id: if producer.epoch == EPOCH_MAX { Some(fresh?.id) } else { None },
            start_unix_ms: if self.state == Ongoing { self.start_unix_ms } else { unix_ms },
            ..self.prepared(commit).bumped()
        }))
    }
}
