//! When an idempotent producer's batch fails with a retriable error, gives the same error to the
//! batches that it has pipelined behind that one.
//!
//! Such a producer has up to five batches in flight. If the leader rejects one (no lease, too few
//! in-sync replicas, overload) and recovers a moment later, the next batch has a sequence gap. A
//! gap also appears if the leader appends a batch, loses the leadership and the batch (by a
//! truncation, or with an unsynced tail), and leads again when the next one arrives.
//!
//! `OUT_OF_ORDER_SEQUENCE_NUMBER` would be accurate but harmful. librdkafka concludes that nothing
//! after the gap was written, bumps its producer epoch, and resends all unacknowledged batches.
//! That duplicates those that an earlier leader appended and replicated here. After a retriable
//! error, the client instead resends all batches unchanged and in order, and the log detects the
//! duplicates. (`unknown_producers` handles a log that has no state for the producer, and so sees
//! no gap.)
//!
//! # Only a confirmed leader reports a gap
//!
//! A deposed leader that has not noticed yet lacks the batches that its successor has accepted. A
//! client can still send it the next batch, if a delayed response has left the client with stale
//! metadata. The gap then exists only on this broker, but the client, whose earlier batches are all
//! acknowledged, would treat it as data loss: a fatal error.
//!
//! So a leader reports a gap only if its leadership was confirmed **after the batch first arrived**
//! ([`RefusedProducers::is_gap_confirmed`]). Until then it returns NOT_LEADER_OR_FOLLOWER, and the
//! client refreshes its metadata and retries the same batch. If the batch first arrived at time
//! `s`, a later confirmation proves that no successor had accepted anything by `s`. All earlier
//! batches were sent before `s`, so the gap is real.
//!
//! # Invariant
//!
//! While a producer has an entry, no produce request appends a later sequence of that producer id
//! and epoch here. The entry is removed when:
//!
//! * the rejected batch, or an earlier one, is retried;
//! * the log has every rejected batch that precedes the new one, because they were not lost after
//!   all, or were replicated from another leader;
//! * the producer epoch changes; or
//! * as many batches were rejected as a client can have in flight, so that a producer that has
//!   abandoned a batch learns of its gap instead of being blocked forever.
//!
//! A batch can also arrive before its replica exists, if the topic is new or this broker has just
//! started, and the client's metadata is ahead. [`EarlyRefusals`] keeps such rejections, and the
//! new replica takes them over before it leads.
//!
//! # Locks
//!
//! Each map has its own lock, held for a lookup; the log's lock may be taken inside it. The `any`
//! flag lets appends skip the lock while there are no entries. A producer's batches arrive on one
//! connection and are appended in order, so an entry exists before the next batch is checked.

use crate::error::ReplicaError;
use crate::named_topic::NamedTopic;
use parking_lot::Mutex;
use rookery_base::mutation::mutation;
use rookery_protocol::batch::{NO_PRODUCER_ID, RecordBatchHeader};
use rookery_protocol::topics::is_legal_topic_name;
use rookery_raft::ids::{LeaderEpoch, TopicId};
use rookery_storage::producer_state::{BATCHES_IN_FLIGHT, is_after};
use rookery_storage::{AppendError, PartitionLog};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// The limit on batches in [`EarlyRefusals`]. Beyond it, the oldest is dropped.
const EARLY_MAX: usize = 1000;

/// The limit on entries per partition. Beyond it, the oldest refusal is dropped, and its producer
/// may get a sequence error.
const PRODUCERS_MAX: usize = 1000;

/// Identifies a batch by producer id, producer epoch and first sequence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducerBatch {
    producer_id: i64,
    epoch: i16,
    first_sequence: i32,
}

impl From<&RecordBatchHeader> for ProducerBatch {
    fn from(header: &RecordBatchHeader) -> Self {
        // Markers and a coordinator's batches have no sequence, and so no order to keep.
        let producer_id = if header.base_sequence < 0 { NO_PRODUCER_ID } else { header.producer_id };
        Self { producer_id, epoch: header.producer_epoch, first_sequence: header.base_sequence }
    }
}

impl ProducerBatch {
    fn is_idempotent(self) -> bool {
        self.producer_id >= 0
    }

    /// Whether the batch follows earlier ones of its producer.
    pub fn is_continuation(self) -> bool {
        self.is_idempotent() && self.first_sequence > 0
    }
}

/// One partition's producers that must retry a batch before they can append later ones.
#[derive(Debug, Default)]
pub struct RefusedProducers {
    any: AtomicBool,
    by_id: Mutex<BTreeMap<i64, RefusedBatches>>,
    next_number: AtomicU64,
    /// Gaps that await confirmation, by producer id: batch, leader epoch and first arrival.
    unconfirmed_gaps: Mutex<BTreeMap<i64, (ProducerBatch, LeaderEpoch, Duration)>>,
}

#[derive(Debug)]
struct RefusedBatches {
    /// Orders the entries by age. Producers that give up leave theirs behind.
    number: u64,
    epoch: i16,
    /// The first sequence of the earliest rejected batch.
    first: i32,
    /// The first sequence of the latest one. A log that has this batch has all of them.
    last: i32,
    error: ReplicaError,
    /// How many later batches have been given `error`.
    behind: usize,
}

impl RefusedProducers {
    /// The error for `batch`, if it follows a rejected batch that has not been retried.
    pub fn error_if_held_up(&self, batch: ProducerBatch, log: impl Fn() -> Arc<PartitionLog>) -> Option<ReplicaError> {
        if !self.any.load(Ordering::Acquire) || mutation!(ForgetRefused) {
            return None;
        }
        let mut by_id = self.by_id.lock();
        let refused = by_id.get_mut(&batch.producer_id)?;
        // A rejected batch holds up `batch` if it precedes it, and the log still lacks it.
        let precedes_batch = |sequence| is_after(sequence, batch.first_sequence);
        let is_missing = |sequence| !log().producer_has_reached(batch.producer_id, batch.epoch, sequence);
        let holds_up = |sequence| precedes_batch(sequence) && is_missing(sequence);
        let is_held_up = batch.epoch == refused.epoch && (holds_up(refused.first) || holds_up(refused.last));
        if is_held_up && refused.behind < BATCHES_IN_FLIGHT {
            refused.behind += 1;
            // Track this batch too: its predecessor may be replicated before the next check.
            if is_after(refused.last, batch.first_sequence) {
                refused.last = batch.first_sequence;
            }
            return Some(refused.error.clone());
        }
        by_id.remove(&batch.producer_id);
        self.any.store(!by_id.is_empty(), Ordering::Release);
        None
    }

    /// Whether the sequence gap before `batch` is real, because the leadership was confirmed after
    /// the batch first arrived in `leader_epoch`. `is_confirmed(t)` returns whether there was a
    /// confirmation since `t`.
    pub fn is_gap_confirmed(
        &self,
        batch: ProducerBatch,
        leader_epoch: LeaderEpoch,
        now: Duration,
        is_confirmed: impl Fn(Duration) -> bool,
    ) -> bool {
        if is_confirmed(now) || mutation!(TrustOwnGap) {
            return true;
        }
        let mut unconfirmed_gaps = self.unconfirmed_gaps.lock();
        let known = unconfirmed_gaps
            .get(&batch.producer_id)
            .filter(|(gap_batch, epoch, _)| (*gap_batch, *epoch) == (batch, leader_epoch));
        let since = known.map_or(now, |(.., since)| *since);
        if is_confirmed(since) {
            unconfirmed_gaps.remove(&batch.producer_id);
            return true;
        }
        unconfirmed_gaps.insert(batch.producer_id, (batch, leader_epoch, since));
        if unconfirmed_gaps.len() > PRODUCERS_MAX {
            unconfirmed_gaps.pop_first();
        }
        false
    }

    /// Records that a batch was rejected, or was appended but has an unknown outcome.
    pub fn record(&self, batch: ProducerBatch, error: &ReplicaError) {
        if !batch.is_idempotent() || !is_transient(error) {
            return;
        }
        let ProducerBatch { producer_id, epoch, first_sequence: sequence } = batch;
        let mut by_id = self.by_id.lock();
        match by_id.get_mut(&producer_id).filter(|known| known.epoch == epoch) {
            Some(known) if is_after(known.last, sequence) => known.last = sequence,
            // This batch was appended before the others were rejected, and has failed only now.
            Some(known) if is_after(sequence, known.first) => known.first = sequence,
            Some(_) => {}
            None => {
                let number = self.next_number.fetch_add(1, Ordering::Relaxed);
                let refused =
                    RefusedBatches { number, epoch, first: sequence, last: sequence, error: error.clone(), behind: 0 };
                by_id.insert(producer_id, refused);
            }
        }
        if by_id.len() > PRODUCERS_MAX
            && let Some((&oldest, _)) = by_id.iter().min_by_key(|(_, refused)| refused.number)
        {
            by_id.remove(&oldest);
        }
        self.any.store(true, Ordering::Release);
    }
}

/// Batches that were rejected because their replica did not exist yet.
#[derive(Debug, Default)]
pub struct EarlyRefusals {
    /// Needs `SeqCst`: one thread sets it and reads the replica table, another does the reverse.
    any: AtomicBool,
    batches: Mutex<VecDeque<(NamedTopic, i32, ProducerBatch, ReplicaError)>>,
}

impl EarlyRefusals {
    /// Records a rejected batch. The caller must then check whether the replica was created
    /// meanwhile, and if so call [`hand_over`](Self::hand_over). Either that call or the creator's
    /// sees the entry.
    pub fn record(&self, topic: NamedTopic, partition: i32, batch: ProducerBatch, error: ReplicaError) {
        // An illegal name never gets a replica, and nothing else bounds its length.
        let may_get_replica = !matches!(&topic, NamedTopic::Name(name) if !is_legal_topic_name(name));
        if !batch.is_idempotent() || !may_get_replica {
            return;
        }
        let mut batches = self.batches.lock();
        if batches.len() >= EARLY_MAX {
            batches.pop_front();
        }
        batches.push_back((topic, partition, batch, error));
        self.any.store(true, Ordering::SeqCst);
    }

    #[cfg(test)]
    pub fn len(&self) -> usize {
        self.batches.lock().len()
    }

    /// Moves a partition's entries to its new replica, before that replica leads.
    pub fn hand_over(&self, (id, name): (TopicId, &str), partition: i32, to: &RefusedProducers) {
        if !self.any.load(Ordering::SeqCst) {
            return;
        }
        let mut batches = self.batches.lock();
        batches.retain(|(topic, number, batch, error)| {
            let is_of_topic = match topic {
                NamedTopic::Name(named) => named.as_str() == name,
                NamedTopic::Id(named) => *named == id,
            };
            let is_handed_over = is_of_topic && *number == partition;
            if is_handed_over {
                to.record(*batch, error);
            }
            !is_handed_over
        });
        self.any.store(!batches.is_empty(), Ordering::Release);
    }
}

/// Whether the error is transient, so that a retry of the same batch can succeed.
fn is_transient(error: &ReplicaError) -> bool {
    use ReplicaError as E;
    matches!(
        error,
        E::NotLeaderOrFollower
            | E::UnknownTopicOrPartition
            | E::NotEnoughReplicas
            | E::NotEnoughReplicasAfterAppend
            | E::Overloaded
            | E::ShortOfSpace
            | E::Storage(_)
            | E::Append(AppendError::StaleLeaderEpoch { .. })
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{P, open, store};
    use rookery_protocol::batch::{RecordBatch, RecordBatchBuilder};
    use rookery_raft::ids::LeaderEpoch;
    use rookery_storage::{AppendOrigin, LeaderAppend, LogClass, TimestampType};

    fn record_batch(producer_id: i64, epoch: i16, sequence: i32) -> RecordBatch {
        let mut batch = RecordBatchBuilder::new().producer(producer_id, epoch, sequence);
        batch.push(0, None, Some(b"v"), &[]);
        batch.build().expect("a batch")
    }

    fn batch(producer_id: i64, epoch: i16, sequence: i32) -> ProducerBatch {
        record_batch(producer_id, epoch, sequence).header().into()
    }

    fn log() -> Arc<PartitionLog> {
        open(&store()).get_or_create(P, LogClass::Infinite).expect("a log")
    }

    const WHY: ReplicaError = ReplicaError::NotEnoughReplicas;

    fn append(log: &Arc<PartitionLog>, sequence: i32) {
        let how = LeaderAppend {
            leader_epoch: LeaderEpoch(1),
            timestamp_type: TimestampType::CreateTime,
            origin: AppendOrigin::Client,
            now_ms: 0,
        };
        log.append_as_leader(record_batch(1, 0, sequence).into_bytes(), how).expect("taken up");
    }

    #[test]
    fn what_was_in_flight_behind_a_refused_batch_is_refused_alike() {
        let (refused, log) = (RefusedProducers::default(), log());
        assert_eq!(refused.error_if_held_up(batch(1, 0, 7), || log.clone()), None);
        refused.record(batch(1, 0, 7), &WHY);
        assert_eq!(refused.error_if_held_up(batch(1, 0, 8), || log.clone()), Some(WHY));
        assert_eq!(refused.error_if_held_up(batch(1, 0, 12), || log.clone()), Some(WHY));
        assert_eq!(refused.error_if_held_up(batch(2, 0, 9), || log.clone()), None, "another producer");
        assert_eq!(refused.error_if_held_up(batch(1, 0, 7), || log.clone()), None, "the refused batch again");
        assert_eq!(
            refused.error_if_held_up(batch(1, 0, 8), || log.clone()),
            None,
            "it was taken up: the next may follow"
        );
    }

    #[test]
    fn abandoned_refusals_do_not_displace_a_new_one_with_a_lower_producer_id() {
        let (refused, log) = (RefusedProducers::default(), log());
        (2..).take(PRODUCERS_MAX).for_each(|id| refused.record(batch(id, 0, 0), &WHY));
        refused.record(batch(1, 0, 0), &WHY);
        assert_eq!(refused.error_if_held_up(batch(1, 0, 1), || log.clone()), Some(WHY));
    }

    #[test]
    fn a_new_epoch_and_an_earlier_batch_end_it() {
        let (refused, log) = (RefusedProducers::default(), log());
        refused.record(batch(1, 0, 7), &WHY);
        assert_eq!(refused.error_if_held_up(batch(1, 1, 8), || log.clone()), None);
        assert_eq!(refused.error_if_held_up(batch(1, 0, 8), || log.clone()), None);
        refused.record(batch(1, 0, i32::MAX), &WHY);
        assert_eq!(
            refused.error_if_held_up(batch(1, 0, 0), || log.clone()),
            Some(WHY),
            "sequences begin anew after the largest"
        );
        assert_eq!(refused.error_if_held_up(batch(1, 0, i32::MAX - 1), || log.clone()), None);
    }

    /// The leadership ends while two batches wait. The first is on disk, and the second is lost.
    #[test]
    fn a_batch_lost_with_the_tail_blocks_its_successors() {
        let (refused, log) = (RefusedProducers::default(), log());
        append(&log, 0);
        refused.record(batch(1, 0, 0), &WHY);
        refused.record(batch(1, 0, 1), &WHY);
        assert_eq!(refused.error_if_held_up(batch(1, 0, 2), || log.clone()), Some(WHY));
        assert_eq!(refused.error_if_held_up(batch(1, 0, 1), || log.clone()), None, "tried again");
    }

    /// The second batch is rejected while the first waits. The first then fails, but stays in the
    /// log.
    #[test]
    fn a_refused_batch_is_remembered_when_an_earlier_one_fails_later() {
        let (refused, log) = (RefusedProducers::default(), log());
        append(&log, 0);
        refused.record(batch(1, 0, 1), &WHY);
        refused.record(batch(1, 0, 0), &WHY);
        assert_eq!(refused.error_if_held_up(batch(1, 0, 2), || log.clone()), Some(WHY));
        assert_eq!(refused.error_if_held_up(batch(1, 0, 1), || log.clone()), None, "tried again");
    }

    /// The first of three batches is rejected, and the second with it. The first is then
    /// replicated.
    #[test]
    fn a_batch_that_shares_a_refusal_is_remembered_too() {
        let (refused, log) = (RefusedProducers::default(), log());
        refused.record(batch(1, 0, 0), &WHY);
        assert_eq!(refused.error_if_held_up(batch(1, 0, 1), || log.clone()), Some(WHY));
        append(&log, 0);
        assert_eq!(refused.error_if_held_up(batch(1, 0, 2), || log.clone()), Some(WHY));
        assert_eq!(refused.error_if_held_up(batch(1, 0, 1), || log.clone()), None, "tried again");
    }

    /// Another leader accepts the rejected batch, and this replica leads again.
    #[test]
    fn a_refused_batch_that_arrives_by_replication_unblocks_its_successors() {
        let (refused, log) = (RefusedProducers::default(), log());
        refused.record(batch(1, 0, 0), &WHY);
        assert_eq!(refused.error_if_held_up(batch(1, 0, 1), || log.clone()), Some(WHY));
        append(&log, 0);
        assert_eq!(refused.error_if_held_up(batch(1, 0, 1), || log.clone()), None);
    }

    #[test]
    fn a_producer_that_gave_a_batch_up_is_not_held_for_ever() {
        let (refused, log) = (RefusedProducers::default(), log());
        refused.record(batch(1, 0, 7), &WHY);
        for sequence in 8..8 + BATCHES_IN_FLIGHT as i32 {
            assert_eq!(refused.error_if_held_up(batch(1, 0, sequence), || log.clone()), Some(WHY));
        }
        assert_eq!(refused.error_if_held_up(batch(1, 0, 8), || log.clone()), None, "it may hear of its gap");
    }

    #[test]
    fn what_a_batch_is_refused_for_itself_is_not_shared_and_strangers_are_bounded() {
        let (refused, log) = (RefusedProducers::default(), log());
        refused.record(batch(1, 0, 7), &ReplicaError::InvalidRequiredAcks(9));
        refused.record(batch(-1, -1, -1), &WHY);
        assert_eq!(refused.error_if_held_up(batch(1, 0, 8), || log.clone()), None);
        assert!(refused.by_id.lock().is_empty());
        (0..2000).for_each(|id| refused.record(batch(id, 0, 0), &WHY));
        assert_eq!(refused.by_id.lock().len(), PRODUCERS_MAX);
    }
}
