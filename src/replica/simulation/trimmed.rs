//! Tests that a follower converges with its leader wherever DeleteRecords has moved their log
//! starts, by enumerating all short histories of two replicas.

use super::controller::Controller;
use super::world::{PARTITION, SingleReplica};
use crate::follower::fetcher::{FetchEvent, Fetcher, FetcherConfig};
use crate::leader::replica_service::Collected;
use crate::leader::state::{BrokerView, PartitionState};
use crate::partition::Applied;
use bytes::Bytes;
use rookery_protocol::batch::RecordBatchBuilder;
use rookery_raft::ids::{BrokerEpoch, ClusterId, LeaderEpoch, NodeId, PartitionEpoch};
use rookery_storage::ReadLimit;
use std::collections::BTreeMap;
use std::time::Duration;

const OLD: NodeId = NodeId(1);
const NEW: NodeId = NodeId(2);
const RECORDS_PER_BATCH: i64 = 2;

/// `OLD` leads, then `NEW` is elected, perhaps uncleanly, and `OLD` returns as its follower.
#[derive(Debug, Clone, Copy)]
struct History {
    /// Batches that `NEW` copies from `OLD`.
    shared: i64,
    /// The log start of `OLD` during that copy.
    copied_from: i64,
    /// Further batches of `OLD`. They belong to a transaction that never ends.
    lost: i64,
    /// The log start of `OLD` when it loses the leadership.
    old_start: i64,
    /// Batches that `NEW` writes.
    written: i64,
    /// The log start of `NEW` when `OLD` returns.
    new_start: i64,
    /// Whether logs lack the epochs of deleted records, as in the directories of earlier releases.
    forgets_epochs: bool,
    crashes: bool,
}

fn histories() -> Vec<History> {
    let mut all = Vec::new();
    for (shared, lost, written) in (0..27).map(|n| (n % 3, n / 3 % 3, n / 9)) {
        for copied_from in 0..=shared * RECORDS_PER_BATCH {
            for old_start in copied_from..=(shared + lost) * RECORDS_PER_BATCH {
                for new_start in copied_from..=(shared + written) * RECORDS_PER_BATCH {
                    all.extend([(false, false), (false, true), (true, true)].map(|(forgets_epochs, crashes)| {
                        History { shared, copied_from, lost, old_start, written, new_start, forgets_epochs, crashes }
                    }));
                }
            }
        }
    }
    all
}

struct Metadata {
    state: PartitionState,
    brokers: BTreeMap<NodeId, BrokerView>,
}

impl Metadata {
    /// Elects `leader` as the only member of the ISR.
    fn elect(&mut self, leader: NodeId, replica: &SingleReplica) {
        let epoch = self.state.leader_epoch.0 + 1;
        self.state.leader = leader;
        self.state.leader_epoch = LeaderEpoch(epoch);
        self.state.partition_epoch = PartitionEpoch(epoch);
        self.state.isr = [leader].into();
        self.state.min_insync_replicas = 1;
        assert_eq!(replica.partition.apply(&self.state, &[], &self.brokers), Ok(Applied::BecameLeader));
    }

    fn fetcher(&self, id: NodeId, follower: &SingleReplica) -> Fetcher {
        let partition = &follower.partition;
        let epoch = self.state.leader_epoch;
        partition.apply(&self.state, &[], &self.brokers).unwrap();
        let mut fetcher = Fetcher::new(ClusterId::NONE, id, BrokerEpoch(id.0.into()), FetcherConfig::default());
        fetcher.start(PARTITION, epoch, partition.follower_position(epoch).unwrap());
        fetcher
    }

    /// Lets `follower` fetch until the leader has nothing more for it.
    fn replicate(&self, leader: &SingleReplica, id: NodeId, follower: &SingleReplica) -> Result<(), String> {
        let partition = &follower.partition;
        let epoch = self.state.leader_epoch;
        let mut fetcher = self.fetcher(id, follower);
        for fetch in 1..=10 {
            let slot =
                leader.service.begin(&fetcher.next_request(Duration::ZERO).unwrap(), &Default::default()).unwrap();
            // Once proposed, it can join the ISR and be elected without handling any response.
            if leader.partition.pending_proposal().is_some() && has_transaction(follower) && !has_transaction(leader) {
                return Err(format!("fetch {fetch} counts with a transaction that the leader does not have"));
            }
            let Collected::Ready(partitions) = leader.service.collect(&slot, usize::MAX, true, true) else {
                unreachable!("a forced response");
            };
            let mut events = fetcher.on_response(slot.response(partitions).0, Duration::ZERO);
            if let Some(request) = fetcher.next_copy(Duration::ZERO) {
                let (response, _) = leader.service.read_copies(&request, &Default::default(), usize::MAX).unwrap();
                events = fetcher.on_copy(Some(response), Duration::ZERO);
            }
            let Some(event) = events.pop() else { return Ok(()) };
            match event {
                FetchEvent::Records { expected_end, batches, high_watermark, log_start, .. } => partition
                    .append_fetched(epoch, expected_end, &batches, high_watermark, Default::default())
                    .and_then(|_| partition.follow_log_start(epoch, log_start, Default::default()).map(drop)),
                FetchEvent::Diverged { expected_end, diverging, .. } => {
                    partition.resolve_divergence(epoch, expected_end, diverging, Default::default()).map(drop)
                }
                FetchEvent::OutOfRange { expected_end, log_start, .. } => {
                    partition.restart(epoch, expected_end, log_start).map(drop)
                }
            }
            .map_err(|error| format!("the follower is stuck: {error}"))?;
            follower.store.commit();
            fetcher.moved(PARTITION, epoch, partition.follower_position(epoch).unwrap());
        }
        Err("the follower repeats its fetch".into())
    }
}

fn has_transaction(replica: &SingleReplica) -> bool {
    replica.partition.log().oldest_transaction_started_ms().is_some()
}

fn write(leader: &SingleReplica, batches: i64, is_transactional: bool) {
    for index in 0..batches {
        let mut batch = RecordBatchBuilder::new();
        if is_transactional {
            batch = batch.producer(7, 0, (index * RECORDS_PER_BATCH) as i32).transactional(true);
        }
        for _ in 0..RECORDS_PER_BATCH {
            batch.push(0, None, None, &[]);
        }
        leader.append(batch.build().unwrap().into_bytes());
    }
    leader.store.commit();
}

fn trim(leader: &SingleReplica, log_start: i64) {
    leader.partition.delete_records(log_start, Default::default()).unwrap();
    leader.store.commit();
}

fn restart(id: NodeId, replica: SingleReplica, history: History) -> SingleReplica {
    let replica = if history.crashes { replica.crashed(id) } else { replica };
    if history.forgets_epochs {
        replica.partition.log().forget_deleted_epoch();
    }
    replica
}

fn batches(replica: &SingleReplica, from: i64) -> Vec<Bytes> {
    let limit = ReadLimit { max_bytes: usize::MAX, at_least_one: true };
    replica.partition.log().read(from, i64::MAX, limit).unwrap().batches
}

fn run(history: History, mut metadata: Metadata) -> Result<(), String> {
    let (old, new) = (SingleReplica::new(OLD), SingleReplica::new(NEW));
    metadata.elect(OLD, &old);
    write(&old, history.shared, false);
    trim(&old, history.copied_from);
    metadata.replicate(&old, NEW, &new)?;
    // A new leader epoch withdraws the proposal to add the follower to the ISR.
    metadata.elect(OLD, &old);
    write(&old, history.lost, true);
    trim(&old, history.old_start);

    metadata.elect(NEW, &new);
    write(&new, history.written, false);
    trim(&new, history.new_start);
    let (old, new) = (restart(OLD, old, history), restart(NEW, new, history));
    metadata.elect(NEW, &new);
    metadata.replicate(&new, OLD, &old)?;
    if new.partition.pending_proposal().is_none() {
        return Err("the follower does not join the ISR".into());
    }
    write(&new, 1, false);
    metadata.replicate(&new, OLD, &old)?;

    let old = restart(OLD, old, history);
    let log = old.partition.log();
    let offsets = log.offsets();
    // Only a deletion of shared records applies to the new leader's log too.
    let deleted = history.new_start.max(history.old_start.min(history.shared * RECORDS_PER_BATCH));
    if !(history.new_start..=deleted).contains(&offsets.log_start) {
        return Err(format!("the follower's log starts at {}", offsets.log_start));
    }
    if batches(&old, offsets.log_start) != batches(&new, offsets.log_start) {
        return Err("the logs differ".into());
    }
    if log.last_stable_offset(offsets.log_end) != offsets.log_end {
        return Err("the follower keeps a transaction that the leader does not have".into());
    }
    Ok(())
}

#[test]
fn a_follower_converges_wherever_the_logs_start() {
    let entry = Controller::new(&[OLD, NEW]).now().clone();
    let mut failures = BTreeMap::new();
    for history in histories() {
        if let Err(what) = run(history, Metadata { state: entry.state.clone(), brokers: entry.brokers.clone() }) {
            failures.entry(what).or_insert(history);
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

/// A leader with offsets 0 to 3, and a follower outside the ISR whose empty log starts at 4.
fn follower_above_the_leaders_start() -> (Metadata, SingleReplica, SingleReplica) {
    let entry = Controller::new(&[OLD, NEW]).now().clone();
    let mut metadata = Metadata { state: entry.state, brokers: entry.brokers };
    let (leader, follower) = (SingleReplica::new(OLD), SingleReplica::new(NEW));
    metadata.elect(OLD, &leader);
    write(&leader, 2, false);
    let log = follower.partition.log();
    log.truncate_fully_and_start_at(4, log.end()).unwrap();
    follower.store.commit();
    (metadata, leader, follower)
}

#[test]
fn a_follower_that_could_be_elected_keeps_an_empty_log_that_starts_above_the_leaders() {
    let in_isr = (&[OLD, NEW][..], &[][..]);
    let in_elr = (&[OLD][..], &[NEW][..]);
    // The leader can propose it again at any time, for the position that it has already counted.
    let removed = (&[OLD][..], &[][..]);
    let log_starts = [&[in_isr][..], &[in_elr], &[in_isr, removed], &[removed]].map(|steps| {
        let (mut metadata, leader, follower) = follower_above_the_leaders_start();
        metadata.brokers.get_mut(&NEW).unwrap().eligible = false;
        for (isr, elr) in steps {
            metadata.state.isr = isr.iter().copied().collect();
            metadata.state.partition_epoch.0 += 1;
            leader.partition.apply(&metadata.state, elr, &metadata.brokers).unwrap();
            metadata.replicate(&leader, NEW, &follower).unwrap();
        }
        follower.partition.log().offsets().log_start
    });
    assert_eq!(log_starts, [4, 4, 4, 0]);
}

#[test]
fn a_position_that_becomes_valid_during_its_fetch_must_be_sent_again() {
    let (metadata, leader, follower) = follower_above_the_leaders_start();
    let mut fetcher = metadata.fetcher(NEW, &follower);
    let slot = leader.service.begin(&fetcher.next_request(Duration::ZERO).unwrap(), &Default::default()).unwrap();
    trim(&leader, 4);
    let Collected::Ready(partitions) = leader.service.collect(&slot, usize::MAX, true, true) else {
        unreachable!("a forced response");
    };
    assert!(fetcher.on_response(slot.response(partitions).0, Duration::ZERO).is_empty());
    leader.service.begin(&fetcher.next_request(Duration::from_secs(60)).unwrap(), &Default::default()).unwrap();
    assert!(leader.partition.pending_proposal().is_some());
}
