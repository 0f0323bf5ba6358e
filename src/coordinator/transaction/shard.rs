//! The shard (state machine) of one partition of `__transaction_state`.
//!
//! After the load, an id in Prepare has exactly one running effect (background work) that sends its
//! markers, and no timer. An Ongoing id has a timer for its timeout. Both kinds are in `running`,
//! and all other ids are in `idle`. Only an id in Prepare has *parked* requests, which wait for its
//! transaction to complete.

mod expiry;

use super::idle_ids::IdleIds;
use super::listing::Snapshot;
use super::records::{self, KEY_OVERHEAD_BYTES, TransactionChange};
use super::transitions::{Step, step};
use super::types::TransactionState::{Ongoing, PrepareCommit};
use super::types::{
    Accepted, EPOCH_MAX, Marker, Operation, Partitions, Refusal, TransactionMetadata, TransactionRequest,
    TransactionVersion, TransactionalId,
};
use crate::{CoordinatorRecord, CoordinatorShard, DecodeError, Effects, LiveKeys, Now, RequestId, ShardOutput, Timers};
use expiry::Expiry;
use futures_util::future::BoxFuture;
use rookery_base::mutation::mutation;
use rookery_base::state_budget::{
    Growth, Holder, StateAccount, StateBudget, StateUsage, allocation_bytes, map_entry_bytes, shared_text_bytes,
};
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::TopicPartition;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::Duration;

/// How long a request waits for the previous transaction before it gets CONCURRENT_TRANSACTIONS.
pub(super) const PARK_TIMEOUT: Duration = Duration::from_secs(1);
/// Parked requests per id. A version 2 producer has one for each partition leader.
pub(super) const PARKED_MAX: usize = 256;

/// Returns a future that starts when polled, and ends when all partitions have the marker.
pub(super) type SendMarkers = Box<dyn Fn(Marker, Partitions) -> BoxFuture<'static, ()> + Send>;
type Out = ShardOutput<TransactionShard>;

#[derive(Clone)]
pub(super) struct Entry {
    pub metadata: TransactionMetadata,
    /// The newest client connection that added partitions in this producer epoch. Not stored.
    pub connection: Option<u64>,
}

pub struct TransactionShard {
    running: BTreeMap<TransactionalId, Entry>,
    idle: IdleIds,
    /// The ids that have been Ongoing since the load.
    loaded_open: BTreeSet<TransactionalId>,
    /// During the load of a log with a *hole* (where an unclean election may have lost records),
    /// the ids that have a record after it.
    after_hole: Option<BTreeSet<TransactionalId>>,
    /// Client connections with lower ids were opened before the load.
    first_new_connection: u64,
    timers: Timers<TransactionalId>,
    /// In order of arrival. The requests of one id share the first one's deadline.
    parked: BTreeMap<TransactionalId, Vec<(RequestId, TransactionRequest)>>,
    park_timers: Timers<TransactionalId>,
    effects: Effects<Self>,
    send_markers: SendMarkers,
    expiry: Expiry,
    account: StateAccount,
}

impl TransactionShard {
    pub(super) fn new(
        id_expiration: Duration,
        timeout_max_ms: i32,
        budget: &StateBudget,
        send_markers: SendMarkers,
        first_new_connection: u64,
    ) -> Self {
        Self {
            running: BTreeMap::new(),
            idle: IdleIds::default(),
            loaded_open: BTreeSet::new(),
            after_hole: None,
            first_new_connection,
            timers: Timers::default(),
            parked: BTreeMap::new(),
            park_timers: Timers::default(),
            effects: Effects::default(),
            send_markers,
            expiry: Expiry::new(id_expiration, timeout_max_ms),
            account: budget.account(),
        }
    }

    pub(super) fn get(&self, id: &str) -> Option<TransactionMetadata> {
        self.entry(id).map(|entry| entry.metadata)
    }

    fn entry(&self, id: &str) -> Option<Entry> {
        self.running.get(id).cloned().or_else(|| self.idle.get(&Holder::of_id(id), id))
    }

    pub(super) fn snapshot(&self, with_idle: bool) -> Snapshot {
        Snapshot {
            running: self.running.iter().map(|(id, entry)| (id.clone(), entry.metadata.clone())).collect(),
            idle: if with_idle { self.idle.snapshot() } else { Vec::new() },
        }
    }

    /// Runs a request. `None` if it has to be parked.
    fn execute(&mut self, now: Now, request: &TransactionRequest, out: &mut Out) -> Result<Option<Accepted>, Refusal> {
        let id = &request.id;
        let current = self.entry(id);
        let step = step(current.as_ref().map(|entry| &entry.metadata), request, now.unix_ms)?;
        self.check_origin(current.as_ref(), request, out)?;
        let (producer, missing) = match step {
            Step::Park => return Ok(None),
            Step::Fence(aborted) => {
                count_forced_abort("fenced");
                self.transition(now, id, aborted, out);
                return Ok(None);
            }
            Step::Respond { producer, missing } => (producer, missing),
            Step::Write(next) => {
                let creator = match (&current, &request.operation) {
                    (None, Operation::Init { principal, .. }) => Some(principal),
                    _ => None,
                };
                let (growth, bytes) = match &current {
                    None => {
                        let growth = creator.map(|principal| self.account.budget().growth_of_new_id(principal));
                        (growth.unwrap_or(Growth::New), IdleIds::new_id_bytes(id))
                    }
                    Some(Entry { metadata, .. }) => {
                        (Growth::Existing, running_bytes(id, &next).saturating_sub(running_bytes(id, metadata)))
                    }
                };
                // An abort while idle also grows, but EndTxn is never refused.
                if !next.state.is_prepared() && !self.reserve(now, id, growth, bytes, out) {
                    // Every client retries on this code.
                    return Err(ErrorCode::CoordinatorLoadInProgress.into());
                }
                if let Some(principal) = creator {
                    self.account.budget().charge(principal, bytes);
                }
                let producer = next.next_producer();
                self.transition(now, id, next, out);
                (producer, BTreeSet::new())
            }
        };
        if let Operation::Add { connection, .. } = request.operation
            && let Some(entry) = self.running.get_mut(id)
        {
            entry.connection = entry.connection.max(connection);
        }
        Ok(Some(Accepted { producer, coordinator_epoch: out.coordinator_epoch(), missing }))
    }

    /// Refuses an `Add` from another coordinator epoch, and an EndTxn that may be delayed. See
    /// invariant 6 and "Delayed EndTxn" in the docs of the parent module.
    fn check_origin(&self, current: Option<&Entry>, request: &TransactionRequest, out: &Out) -> Result<(), Refusal> {
        let is_replaced = |connection| current.is_some_and(|e| e.connection > Some(connection));
        let precedes_load =
            |connection| connection < self.first_new_connection && self.loaded_open.contains(&request.id);
        match request.operation {
            Operation::Add { coordinator_epoch, .. } if coordinator_epoch != out.coordinator_epoch() => {
                Err(ErrorCode::CoordinatorLoadInProgress.into())
            }
            Operation::End { version: TransactionVersion::V1, connection, retries, .. }
                if (is_replaced(connection) || (retries && precedes_load(connection)))
                    && !mutation!(AcceptDelayedEndTxn) =>
            {
                Err(Refusal::ReplacedConnection)
            }
            _ => Ok(()),
        }
    }

    fn park(&mut self, now: Now, request_id: RequestId, request: TransactionRequest, out: &mut Out) {
        let parked = self.parked.entry(request.id.clone()).or_default();
        if parked.len() >= PARKED_MAX {
            return out.respond(request_id, Err(ErrorCode::ConcurrentTransactions.into()));
        }
        if parked.is_empty() {
            self.park_timers.schedule(request.id.clone(), now.monotonic + PARK_TIMEOUT);
        }
        parked.push((request_id, request));
    }

    fn transition(&mut self, now: Now, id: &TransactionalId, mut next: TransactionMetadata, out: &mut Out) {
        next.update_unix_ms = now.unix_ms;
        let continues = self.running.get(id).is_some_and(|current| current.metadata.state == next.state);
        if !continues {
            self.loaded_open.remove(id);
            self.enter_state(now, id, &next, out);
        }
        self.write(now, TransactionChange { id: id.clone(), value: Some(next) }, out);
    }

    /// Starts the state's markers or its timer.
    fn enter_state(&mut self, now: Now, id: &TransactionalId, metadata: &TransactionMetadata, out: &Out) {
        // Timers share the table's copy of the id.
        let id = self.running.get_key_value(id).map_or(id, |(stored, _)| stored).clone();
        if metadata.state.is_prepared() {
            self.timers.cancel(&id);
            let marker = Marker {
                producer: metadata.producer,
                commit: metadata.state == PrepareCommit && !mutation!(CommitWritesAbortMarkers),
                coordinator_epoch: out.coordinator_epoch(),
                version: metadata.version,
            };
            let sending = (self.send_markers)(marker, metadata.partitions.clone());
            self.effects.after_commit(sending, move |shard: &mut Self, now, (), out| shard.complete(now, &id, out));
        } else if metadata.state == Ongoing {
            let elapsed = millis(now.unix_ms.saturating_sub(metadata.start_unix_ms));
            self.timers.schedule(id, now.monotonic + millis(metadata.timeout_ms.into()).saturating_sub(elapsed));
        }
    }

    /// Fences the ids whose last record precedes a hole. Their markers start with the others'.
    fn fence_before_hole(&mut self, now: Now, out: &mut Out) {
        let Some(after_hole) = self.after_hole.take() else { return };
        let mut fenced = Vec::new();
        let mut check = |id: &str, metadata: &TransactionMetadata| {
            // An idle id with an exhausted epoch is fenced already.
            if !after_hole.contains(id) && (metadata.state.is_running() || metadata.producer.epoch <= EPOCH_MAX) {
                fenced.push(TransactionChange { id: id.into(), value: Some(metadata.fenced()) });
            }
            ControlFlow::Continue(())
        };
        self.idle.snapshot().iter().for_each(|ids| ids.scan("", &mut check));
        let _ = self.running.iter().try_for_each(|(id, entry)| check(id, &entry.metadata));
        if !fenced.is_empty() {
            tracing::warn!(transactional_ids = fenced.len(), "transaction state may be lost; fencing its producers");
        }
        for change in fenced {
            self.write(now, change, out);
            out.allow_split();
        }
    }

    /// Completes a transaction whose markers are all replicated, and runs its parked requests.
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

    fn write(&mut self, now: Now, change: TransactionChange, out: &mut Out) {
        let usage = self.apply(&change, Some(self.expiry.clock_ms(now)));
        self.account.set(usage);
        self.expiry.uncommitted_tombstones += usize::from(change.value.is_none());
        out.write(change);
    }

    /// Changes the tables, and returns their new memory usage. For an idle id, `idle_since_ms`
    /// replaces the time in the record.
    fn apply(&mut self, TransactionChange { id, value }: &TransactionChange, idle_since_ms: Option<i64>) -> StateUsage {
        let holder = Holder::of_id(id);
        let held = |shard: &Self| {
            shard.idle.bytes_of(&holder) + shard.running.get(id).map_or(0, |entry| running_bytes(id, &entry.metadata))
        };
        let before = held(self);
        let (stored_id, previous) = self.running.remove_entry(id).unzip();
        // A new epoch fences delayed requests, and its producer may have an older connection.
        let connection = previous
            .or_else(|| self.idle.remove(&holder, id))
            .filter(|entry| value.as_ref().is_some_and(|next| next.producer == entry.metadata.producer))
            .and_then(|entry| entry.connection);
        match value.clone() {
            Some(metadata) if metadata.state.is_running() => {
                self.running.insert(stored_id.unwrap_or_else(|| id.clone()), Entry { metadata, connection });
            }
            Some(mut metadata) => {
                metadata.update_unix_ms = idle_since_ms.unwrap_or(metadata.update_unix_ms);
                self.idle.insert(&holder, id, &Entry { metadata, connection });
            }
            None => {}
        }
        let after = held(self);
        self.account.attribute(&holder, before, after);
        StateUsage::new(self.account.usage().bytes - before + after, self.running.len() + self.idle.count(), 0)
    }
}

impl CoordinatorShard for TransactionShard {
    type Request = TransactionRequest;
    type Response = Result<Accepted, Refusal>;
    type Change = TransactionChange;

    /// Every request needs the lease: any may be refused without a write, and most refusals are
    /// fatal to the producer.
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
        let usage = self.apply(change, None);
        self.account.set_loaded(usage);
        if let Some(ids) = &mut self.after_hole {
            ids.insert(change.id.clone());
        }
    }

    fn replay_hole(&mut self) {
        self.after_hole = Some(BTreeSet::new());
    }

    fn loaded(&mut self, now: Now, out: &mut Out) {
        self.start_expiry(now);
        self.fence_before_hole(now, out);
        for id in self.running.keys().cloned().collect::<Vec<_>>() {
            let metadata = self.running[&id].metadata.clone();
            if !mutation!(ForgetLoadedTransactions) {
                self.enter_state(now, &id, &metadata, out);
            }
            if metadata.state == Ongoing {
                self.loaded_open.insert(id.clone());
            }
            // Invariant 2: markers follow a Prepare that was committed in this coordinator epoch.
            if metadata.state.is_prepared() && !mutation!(TrustLoadedPrepare) {
                out.write(TransactionChange { id, value: Some(metadata) });
                out.allow_split();
            }
        }
    }

    fn handle(&mut self, now: Now, request_id: RequestId, request: TransactionRequest, out: &mut Out) {
        match self.execute(now, &request, out).transpose() {
            Some(response) if mutation!(ConfirmUncommittedTransactionState) => {
                out.respond_written(request_id, response)
            }
            Some(response) => out.respond_stable(request_id, response),
            None => self.park(now, request_id, request, out),
        }
    }

    fn committed(&mut self, _: Now, change: &TransactionChange, _: &mut Out) {
        if change.value.is_none() {
            // Loaded tombstones were not counted.
            self.expiry.uncommitted_tombstones = self.expiry.uncommitted_tombstones.saturating_sub(1);
        }
    }

    fn tick(&mut self, now: Now, out: &mut Out) {
        while let Some(id) = self.park_timers.pop_due(now.monotonic) {
            for (request_id, _) in self.parked.remove(&id).unwrap_or_default() {
                out.respond(request_id, Err(ErrorCode::ConcurrentTransactions.into()));
            }
        }
        while let Some(id) = self.timers.pop_due(now.monotonic) {
            let Some(open) = self.get(&id).filter(|_| !mutation!(IgnoreTransactionTimeout)) else { continue };
            tracing::info!(transactional_id = ?id, timeout_ms = open.timeout_ms, "transaction timed out; aborting");
            count_forced_abort("timeout");
            self.transition(now, &id, open.aborted(), out);
            out.allow_split();
        }
        self.expire_due(now, out);
    }

    fn resumed(&mut self, _: Now, stopped: Duration, _: &mut Out) {
        self.timers.postpone(stopped);
        self.expiry.postpone(stopped);
    }

    fn next_deadline(&self) -> Option<Duration> {
        [self.timers.next_deadline(), self.park_timers.next_deadline(), self.next_expiry()].into_iter().flatten().min()
    }

    fn effects(&mut self) -> Option<&mut Effects<Self>> {
        Some(&mut self.effects)
    }
}

/// Converts milliseconds. A negative value counts as zero: the previous coordinator's clock may
/// have been ahead.
pub(super) fn millis(ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

pub(super) fn count_forced_abort(reason: &'static str) {
    metrics::counter!("rookery_coordinator_transaction_forced_aborts_total", "reason" => reason).increment(1);
}

/// The memory of a running id: its entry, timer, live key and partitions. 0 for an idle id.
fn running_bytes(id: &str, metadata: &TransactionMetadata) -> usize {
    if !metadata.state.is_running() {
        return 0;
    }
    let partition_bytes = |p: &TopicPartition| map_entry_bytes::<TopicPartition, ()>() + shared_text_bytes(&p.topic);
    map_entry_bytes::<TransactionalId, Entry>()
        + shared_text_bytes(id)
        + 2 * map_entry_bytes::<TransactionalId, Duration>()
        + LiveKeys::entry_bytes(KEY_OVERHEAD_BYTES + id.len())
        + allocation_bytes(2 * size_of::<usize>() + size_of::<BTreeSet<TopicPartition>>())
        + metadata.partitions.iter().map(partition_bytes).sum::<usize>()
}
