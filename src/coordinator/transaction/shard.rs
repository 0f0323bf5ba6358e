//! The shard of one partition of `__transaction_state`.
//!
//! After the load, an id in Prepare has exactly one running marker effect and no timer. Every other
//! id has a timer (its timeout if Ongoing, else its expiry) and no parked request.

use super::records::{self, KEY_OVERHEAD_BYTES, TransactionChange};
use super::transitions::{Step, step};
use super::types::TransactionState::{Ongoing, PrepareCommit};
use super::types::{
    Accepted, Marker, Operation, Partitions, Refusal, TransactionMetadata, TransactionRequest, TransactionVersion,
    TransactionalId,
};
use crate::{CoordinatorRecord, CoordinatorShard, DecodeError, Effects, LiveKeys, Now, RequestId, ShardOutput, Timers};
use futures_util::future::BoxFuture;
use rookery_base::planted::planted;
use rookery_base::state_budget::{
    Growth, StateAccount, StateBudget, StateUsage, allocation_bytes, map_entry_bytes, shared_text_bytes,
};
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::TopicPartition;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long a request waits for the previous transaction before it gets CONCURRENT_TRANSACTIONS.
pub(super) const PARK_TIMEOUT: Duration = Duration::from_secs(1);
/// Parked requests per id. A version 2 producer has one for each partition leader.
pub(super) const PARKED_MAX: usize = 256;

/// Returns a future that starts when polled, and ends when all partitions have the marker.
pub(super) type SendMarkers = Box<dyn Fn(Marker, Partitions) -> BoxFuture<'static, ()> + Send>;
type Out = ShardOutput<TransactionShard>;

struct Entry {
    metadata: TransactionMetadata,
    /// The newest client connection that added partitions. Not stored.
    connection: Option<u64>,
}

pub struct TransactionShard {
    entries: BTreeMap<TransactionalId, Entry>,
    timers: Timers<TransactionalId>,
    /// In order of arrival. The requests of one id share the first one's deadline.
    parked: BTreeMap<TransactionalId, Vec<(RequestId, TransactionRequest)>>,
    park_timers: Timers<TransactionalId>,
    effects: Effects<Self>,
    send_markers: SendMarkers,
    id_expiration: Duration,
    account: StateAccount,
}

impl TransactionShard {
    pub(super) fn new(id_expiration: Duration, budget: &StateBudget, send_markers: SendMarkers) -> Self {
        Self {
            entries: BTreeMap::new(),
            timers: Timers::default(),
            parked: BTreeMap::new(),
            park_timers: Timers::default(),
            effects: Effects::default(),
            send_markers,
            id_expiration,
            account: budget.account(),
        }
    }

    pub(super) fn get(&self, id: &str) -> Option<&TransactionMetadata> {
        self.entries.get(id).map(|entry| &entry.metadata)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&TransactionalId, &TransactionMetadata)> {
        self.entries.iter().map(|(id, entry)| (id, &entry.metadata))
    }

    /// Runs a request. `None` if it has to be parked.
    fn execute(&mut self, now: Now, request: &TransactionRequest, out: &mut Out) -> Result<Option<Accepted>, Refusal> {
        let id = &request.id;
        let step = step(self.get(id), request, now.unix_ms)?;
        self.check_origin(request, out)?;
        let (producer, missing) = match step {
            Step::Park => return Ok(None),
            Step::Fence(aborted) => {
                count_forced_abort("fenced");
                self.transition(now, id, aborted, out);
                return Ok(None);
            }
            Step::Respond { producer, missing } => (producer, missing),
            Step::Write(next) => {
                self.admit(id, &next)?;
                let producer = next.next_producer();
                self.transition(now, id, next, out);
                (producer, BTreeSet::new())
            }
        };
        if let Operation::Add { connection, .. } = request.operation
            && let Some(entry) = self.entries.get_mut(id)
        {
            entry.connection = entry.connection.max(connection);
        }
        Ok(Some(Accepted { producer, coordinator_epoch: out.coordinator_epoch(), missing }))
    }

    /// Invariant 6, and the defence against a delayed EndTxn.
    fn check_origin(&self, request: &TransactionRequest, out: &Out) -> Result<(), Refusal> {
        let is_replaced = |connection| self.entries.get(&request.id).is_some_and(|e| e.connection > Some(connection));
        match request.operation {
            Operation::Add { coordinator_epoch, .. } if coordinator_epoch != out.coordinator_epoch() => {
                Err(ErrorCode::CoordinatorLoadInProgress.into())
            }
            Operation::End { version: TransactionVersion::V1, connection, .. }
                if is_replaced(connection) && !planted!(AcceptDelayedEndTxn) =>
            {
                Err(Refusal::ReplacedConnection)
            }
            _ => Ok(()),
        }
    }

    fn admit(&self, id: &str, next: &TransactionMetadata) -> Result<(), ErrorCode> {
        let current = self.get(id);
        let growth = if current.is_some() { Growth::Existing } else { Growth::New };
        let bytes = entry_bytes(id, Some(next)).saturating_sub(entry_bytes(id, current));
        self.account.budget().admit(growth, bytes, &id).then_some(()).ok_or(ErrorCode::PolicyViolation)
    }

    fn park(&mut self, now: Now, request_id: RequestId, request: TransactionRequest, out: &mut Out) {
        let parked = self.parked.entry(request.id.clone()).or_default();
        if parked.len() >= PARKED_MAX {
            return out.answer(request_id, Err(ErrorCode::ConcurrentTransactions.into()));
        }
        if parked.is_empty() {
            self.park_timers.schedule(request.id.clone(), now.monotonic + PARK_TIMEOUT);
        }
        parked.push((request_id, request));
    }

    fn transition(&mut self, now: Now, id: &TransactionalId, mut next: TransactionMetadata, out: &mut Out) {
        next.update_unix_ms = now.unix_ms;
        let is_running = next.state == Ongoing || next.state.is_prepared();
        let continues = is_running && self.get(id).is_some_and(|current| current.state == next.state);
        if !continues {
            self.enter_state(now, id, &next, out);
        }
        self.write(TransactionChange { id: id.clone(), value: Some(next) }, out);
    }

    /// Starts the state's markers or its timer.
    fn enter_state(&mut self, now: Now, id: &TransactionalId, metadata: &TransactionMetadata, out: &Out) {
        // Timers share the table's copy of the id.
        let id = self.entries.get_key_value(id).map_or(id, |(stored, _)| stored).clone();
        if metadata.state.is_prepared() {
            self.timers.cancel(&id);
            let marker = Marker {
                producer: metadata.producer,
                commit: metadata.state == PrepareCommit && !planted!(CommitWritesAbortMarkers),
                coordinator_epoch: out.coordinator_epoch(),
                version: metadata.version,
            };
            let sending = (self.send_markers)(marker, metadata.partitions.clone());
            self.effects.after_commit(sending, move |shard: &mut Self, now, (), out| shard.complete(now, &id, out));
            return;
        }
        let (since_ms, duration) = match metadata.state {
            Ongoing => (metadata.start_unix_ms, millis(metadata.timeout_ms.into())),
            _ => (metadata.update_unix_ms, self.id_expiration),
        };
        let elapsed = millis(now.unix_ms.saturating_sub(since_ms));
        self.timers.schedule(id, now.monotonic + duration.saturating_sub(elapsed));
    }

    /// All markers are replicated.
    fn complete(&mut self, now: Now, id: &TransactionalId, out: &mut Out) {
        let prepared = self.get(id).expect("an id in Prepare does not expire");
        let result = if prepared.state == PrepareCommit { "commit" } else { "abort" };
        metrics::counter!("rookery_coordinator_transactions_total", "result" => result).increment(1);
        self.transition(now, id, prepared.completed(), out);
        self.park_timers.cancel(id);
        for (request_id, request) in self.parked.remove(id).unwrap_or_default() {
            self.handle(now, request_id, request, out);
            out.allow_split();
        }
    }

    fn write(&mut self, change: TransactionChange, out: &mut Out) {
        let usage = self.apply(&change);
        self.account.set(usage);
        out.write(change);
    }

    /// Changes the table, and returns its new memory usage.
    fn apply(&mut self, TransactionChange { id, value }: &TransactionChange) -> StateUsage {
        let bytes = self.account.usage().bytes - entry_bytes(id, self.get(id)) + entry_bytes(id, value.as_ref());
        let connection = self.entries.get(id).and_then(|entry| entry.connection);
        match value.clone() {
            Some(metadata) => self.entries.insert(id.clone(), Entry { metadata, connection }),
            None => self.entries.remove(id),
        };
        StateUsage::new(bytes, self.entries.len(), 0)
    }
}

impl CoordinatorShard for TransactionShard {
    type Request = TransactionRequest;
    type Response = Result<Accepted, Refusal>;
    type Change = TransactionChange;

    /// Any request may be refused without a write, and most refusals are fatal to the producer.
    fn only_reads(_: &TransactionRequest) -> bool {
        true
    }

    fn record_bytes(request: &TransactionRequest) -> Option<usize> {
        (!matches!(request.operation, Operation::Verify { .. })).then_some(request.id.len())
    }

    fn encode(change: &TransactionChange) -> CoordinatorRecord {
        records::encode(change)
    }

    fn decode(record: &CoordinatorRecord) -> Result<Option<TransactionChange>, DecodeError> {
        records::decode(record)
    }

    fn replay(&mut self, change: &TransactionChange) {
        let usage = self.apply(change);
        self.account.set_loaded(usage);
    }

    fn loaded(&mut self, now: Now, out: &mut Out) {
        for id in self.entries.keys().cloned().collect::<Vec<_>>() {
            let metadata = self.entries[&id].metadata.clone();
            if !planted!(ForgetLoadedTransactions) {
                self.enter_state(now, &id, &metadata, out);
            }
            // Invariant 2.
            if metadata.state.is_prepared() && !planted!(TrustLoadedPrepare) {
                out.write(TransactionChange { id, value: Some(metadata) });
                out.allow_split();
            }
        }
    }

    fn handle(&mut self, now: Now, request_id: RequestId, request: TransactionRequest, out: &mut Out) {
        match self.execute(now, &request, out).transpose() {
            Some(response) if planted!(ConfirmUncommittedTransactionState) => out.answer_written(request_id, response),
            Some(response) => out.answer_stable(request_id, response),
            None => self.park(now, request_id, request, out),
        }
    }

    fn committed(&mut self, _: Now, _: &TransactionChange, _: &mut Out) {}

    fn tick(&mut self, now: Now, out: &mut Out) {
        while let Some(id) = self.park_timers.pop_due(now.monotonic) {
            for (request_id, _) in self.parked.remove(&id).unwrap_or_default() {
                out.answer(request_id, Err(ErrorCode::ConcurrentTransactions.into()));
            }
        }
        while let Some(id) = self.timers.pop_due(now.monotonic) {
            match self.get(&id).filter(|metadata| metadata.state == Ongoing) {
                Some(_) if planted!(IgnoreTransactionTimeout) => {}
                Some(open) => {
                    tracing::info!(transactional_id = ?id, timeout_ms = open.timeout_ms, "transaction timed out; aborting");
                    count_forced_abort("timeout");
                    self.transition(now, &id, open.aborted(), out);
                }
                None => self.write(TransactionChange { id, value: None }, out),
            }
            out.allow_split();
        }
    }

    fn resumed(&mut self, _: Now, stopped: Duration, _: &mut Out) {
        self.timers.postpone(stopped);
    }

    fn next_deadline(&self) -> Option<Duration> {
        self.timers.next_deadline().into_iter().chain(self.park_timers.next_deadline()).min()
    }

    fn effects(&mut self) -> Option<&mut Effects<Self>> {
        Some(&mut self.effects)
    }
}

/// A negative value counts as zero: the previous coordinator's clock may have been ahead.
fn millis(ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

fn count_forced_abort(reason: &'static str) {
    metrics::counter!("rookery_coordinator_transaction_forced_aborts_total", "reason" => reason).increment(1);
}

/// The memory of an id: its entry, timer, live key and partitions.
fn entry_bytes(id: &str, metadata: Option<&TransactionMetadata>) -> usize {
    let Some(metadata) = metadata else { return 0 };
    let partition_bytes = |p: &TopicPartition| map_entry_bytes::<TopicPartition, ()>() + shared_text_bytes(&p.topic);
    map_entry_bytes::<TransactionalId, Entry>()
        + shared_text_bytes(id)
        + 2 * map_entry_bytes::<TransactionalId, Duration>()
        + LiveKeys::entry_bytes(KEY_OVERHEAD_BYTES + id.len())
        + allocation_bytes(2 * size_of::<usize>() + size_of::<BTreeSet<TopicPartition>>())
        + metadata.partitions.iter().map(partition_bytes).sum::<usize>()
}
