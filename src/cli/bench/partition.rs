//! The benchmark producer's state for one partition: queued batches, batches in flight, and how
//! responses affect them.
//!
//! A batch gets its sequence number when it is sealed. Retries change neither that nor its bytes. A
//! batch is in exactly one state: queued, in flight or acknowledged. The queue is ordered by age.
//!
//! | state | what is sent | transition |
//! |---|---|---|
//! | flowing | the oldest batch, while fewer than `in_flight_max` are in flight | to *resending* when a batch fails |
//! | resending | once nothing is in flight and the backoff is over: the oldest failed batch, alone | to *flowing* when no failed batch is left |
//!
//! So a retried batch is never reordered with one that is in flight, and the broker sees the
//! sequence numbers in order. Batches that followed the failed one and were refused because of it
//! (OUT_OF_ORDER_SEQUENCE_NUMBER) are retried too. A broker that already has a batch reports a
//! duplicate or acknowledges it again; either way it stores the batch once. But it remembers only
//! the last five batches. That is why a retry goes *alone*: newer batches could push it out of
//! those five before the connection breaks a second time.
//!
//! Only one batch is in flight until the first acknowledgement. A leader without state for a
//! producer accepts any first sequence number (Apache Kafka does). If it accepted the second batch,
//! the first one, refused because the leader did not know the topic yet, could never be written.
//!
//! All batches in flight go to one broker: the first batch for a new leader waits for the old
//! leader's responses. Otherwise it could overtake those batches, or enough batches could follow it
//! that the new leader would no longer recognize an old one as a duplicate.

use super::pace::Nanos;
use super::payload::SealedBatch;
use rookery_protocol::ErrorCode;
use std::collections::VecDeque;

pub const RETRY_PAUSE: Nanos = 50_000_000;

/// What a produce response means for one batch.
pub enum Outcome {
    Acknowledged(SealedBatch),
    /// The batch is queued for a retry.
    Retry,
    /// The batch has failed permanently, with this message.
    Refused(SealedBatch, String),
}

/// A batch with its position in the partition's send order.
pub struct NumberedBatch {
    /// Counts the partition's batches from 0.
    pub ordinal: u64,
    pub batch: SealedBatch,
    /// Whether an earlier attempt to send it has failed.
    is_retry: bool,
}

pub struct Partition {
    pub index: i32,
    /// The offset after the last acknowledged batch, as the broker reports it.
    pub end_offset: i64,
    in_flight_max: usize,
    queue: VecDeque<NumberedBatch>,
    in_flight: usize,
    /// Whether a batch was acknowledged, so that the leader has state for this producer.
    has_acknowledged_batch: bool,
    /// Nothing is sent until no batch is in flight: a batch is being retried, or those in flight
    /// went to another leader.
    draining: bool,
    not_before: Nanos,
    next_sequence: i32,
    next_ordinal: u64,
}

impl Partition {
    pub fn new(index: i32, in_flight_max: usize) -> Self {
        Self {
            index,
            end_offset: 0,
            in_flight_max,
            queue: VecDeque::new(),
            in_flight: 0,
            has_acknowledged_batch: false,
            draining: false,
            not_before: 0,
            next_sequence: 0,
            next_ordinal: 0,
        }
    }

    /// The sequence that the next batch begins with.
    pub fn next_sequence(&self) -> i32 {
        self.next_sequence
    }

    /// Whether nothing waits here and the next batch would be sent at once.
    pub fn is_free(&self, now: Nanos) -> bool {
        self.queue.is_empty() && self.may_send(now)
    }

    /// Queues a new batch, whose base sequence must be [`next_sequence`](Self::next_sequence).
    pub fn push(&mut self, batch: SealedBatch) {
        // Wraps from `i32::MAX` to 0. A batch without a sequence leaves it at 0.
        self.next_sequence = batch.last_sequence.wrapping_add(1) & i32::MAX;
        self.queue.push_back(NumberedBatch { ordinal: self.next_ordinal, batch, is_retry: false });
        self.next_ordinal += 1;
    }

    /// The batch to send now, if any.
    pub fn take(&mut self, now: Nanos) -> Option<NumberedBatch> {
        if !self.may_send(now) {
            return None;
        }
        let next = self.queue.pop_front()?;
        self.draining = next.is_retry;
        self.in_flight += 1;
        Some(next)
    }

    /// Whether [`take`](Self::take) would return a batch.
    pub fn is_ready(&self, now: Nanos) -> bool {
        !self.queue.is_empty() && self.may_send(now)
    }

    /// Whether failed batches wait for a retry.
    pub fn is_resending(&self) -> bool {
        self.queue.front().is_some_and(|oldest| oldest.is_retry)
    }

    /// The queued batches, oldest first.
    pub fn waiting(&self) -> impl Iterator<Item = &NumberedBatch> {
        self.queue.iter()
    }

    fn may_send(&self, now: Nanos) -> bool {
        if self.is_resending() {
            self.in_flight == 0 && now >= self.not_before
        } else {
            self.in_flight < if self.has_acknowledged_batch { self.in_flight_max } else { 1 } && !self.draining
        }
    }

    fn end_in_flight(&mut self) {
        self.in_flight -= 1;
        self.draining &= self.in_flight > 0;
    }

    /// Holds back further batches until those in flight to the old leader have ended.
    pub fn leader_changed(&mut self) {
        self.draining = self.in_flight > 0;
    }

    /// Queues a batch again because it could not be sent, or its outcome is unknown.
    pub fn requeue(&mut self, mut sent: NumberedBatch, now: Nanos) {
        self.end_in_flight();
        sent.is_retry = true;
        self.not_before = now + RETRY_PAUSE;
        let at = self.queue.partition_point(|waiting| waiting.ordinal < sent.ordinal);
        self.queue.insert(at, sent);
    }

    /// Handles the broker's response for a batch.
    pub fn on_response(&mut self, sent: NumberedBatch, code: i16, base_offset: i64, now: Nanos) -> Outcome {
        let error = ErrorCode::from_code(code);
        // A sequence error is expected while an older batch waits for its retry.
        let is_behind = self.queue.front().is_some_and(|oldest| oldest.ordinal < sent.ordinal);
        match error {
            Some(ErrorCode::None | ErrorCode::DuplicateSequenceNumber) => {
                self.end_in_flight();
                self.has_acknowledged_batch = true;
                // The response to a duplicate may have no offset.
                if base_offset >= 0 {
                    self.end_offset = self.end_offset.max(base_offset + i64::from(sent.batch.count));
                }
                Outcome::Acknowledged(sent.batch)
            }
            Some(error) if error.is_retriable() || (error == ErrorCode::OutOfOrderSequenceNumber && is_behind) => {
                self.requeue(sent, now);
                Outcome::Retry
            }
            other => {
                self.end_in_flight();
                let why = other.map_or(format!("error {code}"), |e| format!("{}: {}", e.name(), e.message()));
                Outcome::Refused(sent.batch, format!("partition {}: {why}", self.index))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::payload::{BatchFactory, ProducerIdentity, Shape};
    use super::*;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use rookery_protocol::batch::{RecordBatch, RecordBatchHeader};
    use rookery_protocol::compression::Compression;

    const NONE: i16 = 0;

    fn factory() -> BatchFactory {
        let shape =
            Shape { value_bytes: 24, key_bytes: 0, batch_bytes: 400, codec: Compression::None, compressibility: 0.0 };
        BatchFactory::new(shape, ProducerIdentity { id: Some((1, 0)), number: 0, run: 0 }).unwrap()
    }

    fn add(factory: &mut BatchFactory, partition: &mut Partition, counter: &mut u64, count: usize) {
        let mut batch = factory.open().unwrap();
        for _ in 0..count {
            factory.push(&mut batch, 0, *counter);
            *counter += 1;
        }
        let sealed = factory.seal(batch, 0, partition.next_sequence()).unwrap();
        partition.push(sealed);
    }

    /// A leader as in KIP-98. It accepts the next sequence number, or any from an unknown producer,
    /// recognizes duplicates of the last five batches, and refuses everything else.
    struct Leader {
        next: Option<i32>,
        log: Vec<(RecordBatchHeader, i64)>,
        end: i64,
    }

    impl Leader {
        fn append(&mut self, batch: &SealedBatch) -> (i16, i64) {
            let header = *RecordBatch::parse(batch.bytes.clone()).unwrap().header();
            let same = |(h, _): &&(RecordBatchHeader, i64)| h.base_sequence == header.base_sequence;
            if let Some((_, offset)) = self.log.iter().rev().take(5).find(same) {
                return (NONE, *offset);
            }
            if self.next.is_some_and(|next| header.base_sequence != next) {
                return (ErrorCode::OutOfOrderSequenceNumber.code(), -1);
            }
            let offset = self.end;
            self.log.push((header, offset));
            self.next = Some(header.last_sequence().wrapping_add(1) & i32::MAX);
            self.end += i64::from(header.records_count);
            (NONE, offset)
        }
    }

    type Wire = VecDeque<(NumberedBatch, Option<(i16, i64)>)>;

    /// Requests and responses are lost, refused or late, connections break, leaders change with
    /// batches in flight, and sequence numbers wrap. This fails unless retries go alone.
    #[test]
    fn whatever_is_lost_every_batch_is_there_once_and_in_order() {
        let mut retried = 0;
        for seed in 0..300 {
            let mut random = StdRng::seed_from_u64(seed);
            let (mut factory, mut counter) = (factory(), 0);
            let mut partition = Partition::new(0, 5);
            partition.next_sequence = i32::MAX - 20;
            let mut leader = Leader { next: None, log: Vec::new(), end: 0 };
            // In flight to each of two brokers, in order: the batch, and its response once the
            // broker has processed it.
            let mut wires: [Wire; 2] = Default::default();
            let mut leader_index = 0;
            let (mut now, mut made, mut acknowledged) = (0, 0, 0);
            while acknowledged < 40 {
                now += RETRY_PAUSE / 4;
                let broker = random.random_range(0..2);
                let wire = &mut wires[broker];
                match random.random_range(0..10) {
                    0..3 if made < 40 => {
                        add(&mut factory, &mut partition, &mut counter, random.random_range(1..4));
                        made += 1;
                    }
                    0..5 => {
                        if let Some(next) = partition.take(now) {
                            wires[leader_index].push_back((next, None));
                        }
                    }
                    5..7 => {
                        if let Some((sent, response)) = wire.iter_mut().find(|(_, response)| response.is_none()) {
                            *response = Some(match random.random_range(0..10) {
                                _ if broker != leader_index => (ErrorCode::NotLeaderOrFollower.code(), -1),
                                0 => (ErrorCode::NotLeaderOrFollower.code(), -1),
                                1 => {
                                    leader.append(&sent.batch);
                                    (ErrorCode::RequestTimedOut.code(), -1)
                                }
                                _ => leader.append(&sent.batch),
                            });
                        }
                    }
                    7..9 => {
                        if let Some((_, Some(_))) = wire.front() {
                            let (sent, Some((code, offset))) = wire.pop_front().unwrap() else { unreachable!() };
                            match partition.on_response(sent, code, offset, now) {
                                Outcome::Acknowledged(batch) => {
                                    acknowledged += 1;
                                    factory.reclaim(batch);
                                }
                                Outcome::Retry => retried += 1,
                                Outcome::Refused(_, why) => panic!("seed {seed}: {why}"),
                            }
                        }
                    }
                    _ if random.random_ratio(1, 10) => {
                        // The connection breaks. Any prefix of the batches in flight may have
                        // arrived.
                        let mut arrives = true;
                        for (sent, response) in std::mem::take(wire) {
                            arrives &= broker == leader_index && random.random_bool(0.7);
                            if arrives && response.is_none() {
                                leader.append(&sent.batch);
                            }
                            partition.requeue(sent, now);
                        }
                    }
                    _ if random.random_ratio(1, 5) => {
                        leader_index = 1 - leader_index;
                        partition.leader_changed();
                    }
                    _ => {}
                }
            }
            let sequences: Vec<i32> = leader.log.iter().map(|(h, _)| h.base_sequence).collect();
            assert_eq!(leader.log.len(), 40, "seed {seed}: {sequences:?}");
            assert_eq!(leader.end, i64::try_from(counter).unwrap(), "seed {seed}: as many records as were made");
            assert_eq!(partition.end_offset, leader.end, "seed {seed}");
        }
        assert!(retried > 1000, "{retried}: the mistakes were really made");
    }

    #[test]
    fn acknowledged_records_that_a_leader_has_lost_are_not_passed_over() {
        let (mut factory, mut counter) = (factory(), 0);
        let mut partition = Partition::new(4, 5);
        add(&mut factory, &mut partition, &mut counter, 1);
        let sent = partition.take(0).unwrap();
        // Nothing older waits: the leader should have expected this one.
        let code = ErrorCode::OutOfOrderSequenceNumber.code();
        let Outcome::Refused(_, why) = partition.on_response(sent, code, -1, 0) else { panic!("it is no success") };
        assert!(why.starts_with("partition 4: OUT_OF_ORDER_SEQUENCE_NUMBER"), "{why}");
    }

    #[test]
    fn nothing_is_sent_while_a_failed_batch_has_others_behind_it() {
        let (mut factory, mut counter) = (factory(), 0);
        let mut partition = Partition::new(0, 5);
        (0..4).for_each(|_| add(&mut factory, &mut partition, &mut counter, 1));
        add(&mut factory, &mut partition, &mut counter, 1);
        let first = partition.take(0).unwrap();
        assert!(partition.take(0).is_none(), "the leader does not know this producer yet");
        assert!(matches!(partition.on_response(first, NONE, 0, 0), Outcome::Acknowledged(_)));
        let [a, b, c] = [0, 0, 0].map(|_| partition.take(0).unwrap());
        let not_leader = ErrorCode::NotLeaderOrFollower.code();
        assert!(matches!(partition.on_response(a, not_leader, -1, 0), Outcome::Retry));
        assert!(partition.take(RETRY_PAUSE).is_none() && !partition.is_ready(RETRY_PAUSE));
        assert!(matches!(partition.on_response(b, not_leader, -1, 0), Outcome::Retry));
        partition.requeue(c, 0);
        assert!(partition.take(RETRY_PAUSE - 1).is_none(), "after a pause");
        for expected in 1..4 {
            let next = partition.take(RETRY_PAUSE).unwrap();
            assert_eq!(next.ordinal, expected);
            assert!(partition.take(RETRY_PAUSE).is_none(), "batch {expected} is alone");
            assert!(matches!(partition.on_response(next, NONE, 0, RETRY_PAUSE), Outcome::Acknowledged(_)));
        }
        assert_eq!(partition.take(RETRY_PAUSE).unwrap().ordinal, 4, "it was never sent");
    }
}
