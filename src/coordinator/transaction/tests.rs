//! Unit tests of one transaction coordinator shard, on an in-memory log with a manual clock.

mod idle_ids;

use super::records::decode;
use super::shard::{PARK_TIMEOUT, PARKED_MAX};
use super::testing::{Batch, DrivenShard, EXPIRATION_MS, at, partition, record};
use super::types::TransactionState::{self, *};
use super::types::TransactionVersion::{self, V1, V2};
use super::types::{EPOCH_MAX, Operation, Producer, Refusal, TransactionMetadata, TransactionRequest};
use crate::{CoordinatorRecord, DecodeError};
use rookery_base::principal::Principal;
use rookery_base::state_budget::{StateBudget, StateKind};
use rookery_protocol::error::ErrorCode::{
    self, ConcurrentTransactions, InvalidProducerIdMapping, InvalidTxnState, ProducerFenced,
};
use rookery_raft::controller::PRODUCER_ID_MIN;
use std::collections::VecDeque;

const TIMEOUT_MS: i32 = 5_000;
/// The producer that replaces producer 1 once its epochs are used up.
const ROTATED: Producer = Producer { id: 2, epoch: 0 };

type Response = Result<Producer, Refusal>;

struct Fixture {
    shard: DrivenShard,
    budget: StateBudget,
    next_connection: u64,
    log: Batch,
    id: String,
    now: u64,
    requests: u64,
    spare_id: i64,
}

impl Fixture {
    /// The id `x` is Empty at this epoch of producer 1.
    fn new(first_epoch: i16) -> Self {
        let budget = StateBudget::new(StateKind::Transactions, 16 << 10);
        let log = vec![record("x", TransactionMetadata::empty(epoch(first_epoch), TIMEOUT_MS))];
        let shard = DrivenShard::load(at(0), 0, &budget, 0, &log, VecDeque::new());
        Self { shard, budget, next_connection: 0, log, id: "x".into(), now: 0, requests: 0, spare_id: ROTATED.id }
    }

    /// Like `new`, with an open transaction on partition 0.
    fn ongoing(first_epoch: i16) -> Self {
        let mut f = Self::new(first_epoch);
        f.run(add(epoch(first_epoch), 0)).unwrap();
        f
    }

    fn reload(&mut self) {
        self.shard = DrivenShard::load(at(self.now), 0, &self.budget, self.next_connection, &self.log, VecDeque::new());
    }

    fn send(&mut self, operation: Operation) {
        self.requests += 1;
        let request =
            TransactionRequest { id: self.id.as_str().into(), operation, spare_producer_id: Some(self.spare_id) };
        self.shard.events.handle(at(self.now), self.requests, request);
    }

    /// Commits what is written, but writes no markers.
    fn commit(&mut self) -> Vec<Response> {
        self.shard.poll(at(self.now));
        while let Some(batch) = self.shard.commit(at(self.now)) {
            self.log.extend(batch);
            self.shard.poll(at(self.now));
        }
        let responses = self.shard.events.take_responses().into_iter();
        responses.map(|response| response.result.unwrap().map(|accepted| accepted.producer)).collect()
    }

    /// Commits what is written, and completes all markers.
    fn settle(&mut self) -> Vec<Response> {
        let mut responses = self.commit();
        while self.shard.jobs.try_iter().count() > 0 {
            responses.extend(self.commit());
        }
        responses
    }

    /// Runs a request to its end, and checks that a refusal writes nothing.
    fn run(&mut self, operation: Operation) -> Response {
        self.settle();
        let written = self.log.len();
        self.send(operation);
        let response = self.settle().pop().expect("a response");
        assert!(response.is_ok() || self.log.len() == written);
        response
    }

    fn state_at(&mut self, now: u64) -> Option<TransactionState> {
        self.now = now;
        self.settle();
        self.shard.events.shard().get(&self.id).map(|metadata| metadata.state)
    }
}

/// Producer 1 at this epoch.
fn epoch(epoch: i16) -> Producer {
    Producer { id: 1, epoch }
}

fn init(expected: Option<Producer>) -> Operation {
    Operation::Init { timeout_ms: TIMEOUT_MS, expected, principal: Principal::anonymous(), must_abort: false }
}

fn add(producer: Producer, index: i32) -> Operation {
    let partitions = vec![partition(index)];
    Operation::Add { producer, partitions, version: V1, coordinator_epoch: 0, connection: Some(1) }
}

fn end(producer: Producer, commit: bool, version: TransactionVersion) -> Operation {
    Operation::End { producer, commit, version, connection: 1, retries: true }
}

fn refused(error: ErrorCode) -> Response {
    Err(error.into())
}

#[test]
fn version_2_end_txn_tells_retries_from_new_requests_after_a_failover() {
    let invalid = refused(InvalidTxnState);
    let fenced = refused(ProducerFenced);
    // The producer epoch of each EndTxn, and whether it commits. The current epoch is 6.
    let requests = [(5, false), (5, true), (6, false), (6, true), (4, false), (7, false)];
    for (last, expected) in [
        (init(Some(epoch(5))), [fenced, fenced, Ok(epoch(7)), invalid, fenced, fenced]),
        (end(epoch(5), false, V2), [Ok(epoch(6)), fenced, Ok(epoch(7)), invalid, fenced, fenced]),
        (end(epoch(5), true, V2), [invalid, Ok(epoch(6)), Ok(epoch(7)), invalid, fenced, fenced]),
    ] {
        let responses = requests.map(|(sent, commit)| {
            let mut f = Fixture::ongoing(5);
            assert_eq!(f.run(last.clone()), Ok(epoch(6)));
            f.reload();
            f.run(end(epoch(sent), commit, V2))
        });
        assert_eq!(responses, expected, "after {last:?}");
    }
}

#[test]
fn a_commit_after_the_timeout_is_fenced_in_both_versions() {
    for (first_epoch, version) in [(0, V1), (0, V2), (EPOCH_MAX, V2)] {
        let mut f = Fixture::ongoing(first_epoch);
        assert_eq!(f.state_at(TIMEOUT_MS as u64), Some(CompleteAbort));
        assert_eq!(f.run(end(epoch(first_epoch), true, version)), refused(ProducerFenced));
    }
}

#[test]
fn the_coordinators_abort_fences_only_the_producer_of_an_open_transaction() {
    let abort = |producer| Operation::Abort { producer };
    let mut f = Fixture::ongoing(1);
    assert_eq!(f.run(abort(epoch(0))), refused(ProducerFenced));
    f.run(end(epoch(1), true, V1)).unwrap();
    f.run(abort(epoch(1))).unwrap();
    assert_eq!(f.run(end(epoch(1), true, V1)), Ok(epoch(1)), "a decided commit stands");
    f.run(add(epoch(1), 0)).unwrap();
    f.run(abort(epoch(1))).unwrap();
    assert_eq!(f.run(end(epoch(1), true, V1)), refused(ProducerFenced));
    assert_eq!(f.run(init(Some(epoch(1)))), Ok(epoch(2)));
}

#[test]
fn an_operators_abort_fails_if_the_commit_came_first() {
    let abort = Operation::Init { timeout_ms: 1, expected: None, principal: Principal::anonymous(), must_abort: true };
    for version in [V1, V2] {
        let mut f = Fixture::ongoing(0);
        f.run(end(epoch(0), true, version)).unwrap();
        assert_eq!(f.run(abort.clone()), refused(InvalidTxnState));
    }
    assert_eq!(Fixture::ongoing(0).run(abort), Ok(epoch(2)));
}

#[test]
fn version_1_end_txn_needs_a_transaction_and_repeats_only_its_result() {
    assert_eq!(Fixture::new(0).run(end(epoch(0), false, V1)), refused(InvalidTxnState));
    let mut f = Fixture::ongoing(0);
    [true, true, false].into_iter().for_each(|commit| f.send(end(epoch(0), commit, V1)));
    assert_eq!(f.commit(), [Ok(epoch(0)), Ok(epoch(0)), refused(InvalidTxnState)]);
    assert_eq!(f.shard.jobs.try_iter().count(), 1, "the retry sends no further markers");
    assert_eq!(f.run(end(epoch(0), true, V1)), Ok(epoch(0)));
    assert_eq!(f.run(end(ROTATED, true, V1)), refused(InvalidProducerIdMapping));
}

#[test]
fn only_a_new_connection_ends_a_loaded_transaction() {
    let mut f = Fixture::ongoing(0);
    f.next_connection = 2;
    f.reload();
    f.run(add(epoch(0), 1)).expect("this request may be delayed too");
    assert_eq!(f.run(end(epoch(0), true, V1)), Err(Refusal::ReplacedConnection));
    assert_eq!(
        f.run(Operation::End { producer: epoch(0), commit: false, version: V1, connection: 2, retries: true }),
        Ok(epoch(0))
    );
}

#[test]
fn an_old_connection_ends_later_transactions_and_those_of_a_client_that_does_not_retry() {
    let mut f = Fixture::ongoing(0);
    f.next_connection = 2;
    f.reload();
    let commit = Operation::End { producer: epoch(0), commit: true, version: V1, connection: 1, retries: false };
    assert_eq!(f.run(commit), Ok(epoch(0)));
    f.run(add(epoch(0), 0)).unwrap();
    assert_eq!(f.run(end(epoch(0), true, V1)), Ok(epoch(0)));
}

#[test]
fn a_new_producer_may_have_an_older_connection_than_its_predecessor() {
    let mut f = Fixture::new(0);
    let partitions = vec![partition(0)];
    f.run(Operation::Add { producer: epoch(0), partitions, version: V1, coordinator_epoch: 0, connection: Some(2) })
        .unwrap();
    let successor = f.run(init(None)).unwrap();
    f.run(add(successor, 0)).unwrap();
    assert_eq!(f.run(end(successor, true, V1)), Ok(successor));
}

#[test]
fn the_next_transaction_waits_for_the_markers_and_shares_a_batch_with_complete() {
    let mut f = Fixture::ongoing(0);
    f.send(end(epoch(0), true, V2));
    f.shard.poll(at(0));
    assert!(f.shard.jobs.try_recv().is_err(), "Prepare is not committed");
    f.send(add(epoch(1), 1));
    assert_eq!(f.commit(), [Ok(epoch(1))]);
    assert_eq!(f.shard.jobs.try_recv().unwrap().marker.producer, epoch(1));
    f.shard.poll(at(0));
    let states = f.shard.tail[0].iter().map(|record| decode(record).unwrap().unwrap().value.unwrap().state);
    assert_eq!(states.collect::<Vec<_>>(), [CompleteCommit, Ongoing]);
    assert_eq!(f.commit(), [Ok(epoch(1))]);
}

/// A request is *parked* while it waits for the markers of the previous transaction.
#[test]
fn parking_is_bounded_in_number_and_time_and_prepare_never_expires() {
    let mut f = Fixture::ongoing(0);
    f.send(end(epoch(0), true, V1));
    f.commit();
    (0..=PARKED_MAX).for_each(|_| f.send(add(epoch(0), 1)));
    assert_eq!(f.commit(), [refused(ConcurrentTransactions)]);
    f.now = PARK_TIMEOUT.as_millis() as u64;
    assert_eq!(f.commit(), [refused(ConcurrentTransactions); PARKED_MAX]);
    assert_eq!(f.state_at(2 * EXPIRATION_MS), Some(CompleteCommit));
}

#[test]
fn a_replaced_producer_cannot_disturb_its_successor() {
    let mut f = Fixture::ongoing(0);
    assert_eq!(f.run(init(None)), Ok(epoch(2)));
    assert_eq!(f.run(init(Some(epoch(1)))), refused(ProducerFenced));
    f.run(add(epoch(2), 0)).unwrap();
    for stale in [init(Some(epoch(0))), add(epoch(0), 0), end(epoch(0), true, V1), end(epoch(1), false, V2)] {
        assert_eq!(f.run(stale), refused(ProducerFenced));
    }
}

#[test]
fn timeout_and_expiry_count_from_the_stored_times() {
    let mut f = Fixture::ongoing(0);
    f.now = 3_000;
    f.run(add(epoch(0), 1)).unwrap();
    f.reload();
    assert_eq!([4_999, 5_000].map(|now| f.state_at(now)), [Some(Ongoing), Some(CompleteAbort)]);
    assert_eq!(f.run(end(epoch(0), true, V1)), refused(ProducerFenced));
    assert_eq!(f.run(init(Some(epoch(0)))), Ok(epoch(1)), "the owner recovers, after one bump");
    f.now = 9_000;
    f.reload();
    assert_eq!([4_999, 5_000].map(|now| f.state_at(now + EXPIRATION_MS)), [Some(Empty), None]);
    f.reload();
    assert_eq!(f.run(add(epoch(1), 0)), refused(InvalidProducerIdMapping));
    assert_eq!(f.budget.usage().bytes, 0);
}

#[test]
fn an_exhausted_epoch_rotates_the_producer_id_once_on_every_path() {
    let last = epoch(EPOCH_MAX);
    for now in [0, TIMEOUT_MS as u64] {
        for operation in [end(last, false, V2), init(Some(last))] {
            let mut f = Fixture::ongoing(EPOCH_MAX);
            f.now = now;
            assert_eq!(f.run(add(epoch(i16::MAX), 0)), refused(ProducerFenced));
            assert_eq!(f.run(operation.clone()), Ok(ROTATED));
            f.reload();
            let retry = TransactionRequest { id: "x".into(), operation, spare_producer_id: None };
            f.shard.events.handle(at(now), 0, retry);
            assert_eq!(f.settle(), [Ok(ROTATED)]);
            assert_eq!(f.run(add(last, 0)), refused(InvalidProducerIdMapping));
        }
    }
    assert_eq!(Fixture::ongoing(EPOCH_MAX - 1).run(init(None)), Ok(ROTATED));
}

#[test]
fn a_new_producer_replaces_an_id_that_another_cluster_may_have_issued() {
    let mut f = Fixture { spare_id: PRODUCER_ID_MIN, ..Fixture::new(4) };
    assert_eq!(f.run(init(Some(epoch(4)))), Ok(epoch(5)), "a running producer keeps its id");
    f.run(add(epoch(5), 0)).unwrap();
    // Epoch 6 aborts the open transaction.
    assert_eq!(f.run(init(None)), Ok(Producer { id: PRODUCER_ID_MIN, epoch: 7 }));
    f.reload();
    for zombie in [add(epoch(5), 0), end(epoch(5), true, V1), end(epoch(5), true, V2), init(Some(epoch(5)))] {
        assert_eq!(f.run(zombie), refused(ProducerFenced));
    }
    f.spare_id += 1;
    assert_eq!(f.run(init(None)), Ok(Producer { id: PRODUCER_ID_MIN, epoch: 8 }));
}

#[test]
fn partitions_from_an_image_of_another_coordinator_epoch_are_refused() {
    let mut f = Fixture::new(0);
    f.shard = DrivenShard::load(at(0), 1, &f.budget, 0, &f.log, VecDeque::new());
    assert_eq!(f.run(add(epoch(0), 0)), refused(ErrorCode::CoordinatorLoadInProgress));
}

#[test]
fn at_the_memory_limit_new_ids_are_refused_and_existing_ones_commit() {
    let mut f = Fixture::new(0);
    let full = Some(ErrorCode::CoordinatorLoadInProgress.into());
    let refusal = (0..5_000).find_map(|n| {
        f.id = format!("id-{n}");
        f.run(init(None)).err()
    });
    assert_eq!(refusal, full);
    f.id = "x".into();
    assert_eq!((0..100).find_map(|index| f.run(add(epoch(0), index)).err()), full);
    assert_eq!(f.run(end(epoch(0), true, V1)), Ok(epoch(0)));
}

#[test]
fn a_truncated_or_newer_value_stops_the_load_and_an_unknown_type_is_kept() {
    let valid = Fixture::ongoing(0).log.pop().unwrap();
    assert_eq!(&valid.key[..], b"\0\0\0\x01x");
    let value = valid.value.clone().unwrap();
    let with = |value| decode(&CoordinatorRecord { value: Some(value), ..valid.clone() });
    assert!((0..value.len()).all(|length| with(value.slice(..length)).is_err()));
    assert_eq!(with(vec![0, 2].into()), Err(DecodeError::UnknownVersion { record_type: 0, version: 2 }));
    assert_eq!(decode(&CoordinatorRecord { key: vec![0, 9].into(), value: None }), Ok(None));
}

#[test]
fn a_loaded_prepare_is_committed_again_before_its_markers_are_sent() {
    let mut f = Fixture::ongoing(0);
    f.send(end(epoch(0), true, V1));
    f.commit();
    f.reload();
    f.shard.poll(at(0));
    assert!(f.shard.jobs.try_recv().is_err());
    f.commit();
    assert!(f.shard.jobs.try_recv().unwrap().marker.commit);
}
