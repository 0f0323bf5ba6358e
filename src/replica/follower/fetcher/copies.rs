//! Decides what the *copy stream* requests next: the second connection to a leader, which carries
//! the records of replicas that are catching up. No I/O, no clock.
//!
//! A partition never leaves its fetch session. The leader sends it to the copy stream for one read
//! at a time, and decides again at the next position. So there is no handover that could flap.
//!
//! | a copy is | becomes | when |
//! |---|---|---|
//! | queued | sent | no copy request is in flight; the longest waiting go first |
//! | sent | queued, in its old place | the response was full before it |
//! | sent | done | its records arrive; after any other result the partition rests |
//! | any | cancelled | the fetch stream serves it or loses its session, or the partition is restarted, paused or stopped |
//!
//! # Invariants
//!
//! 1. Whatever else changes a log's end or its compaction state cancels a sent copy, and the
//!    response to a cancelled copy is dropped.
//! 2. A copy only appends. Truncations come from the fetch stream.
//! 3. However a copy ends, the fetch stream continues with the partition.
//! 4. A copy should get three offsets for every two that the leader adds, counted from its start.
//!    One that has fewer is *outpaced*: its requests are large, and neither broker paces them.
//!
//! The caller applies the events of one stream before it uses the other.

use super::{FetchEvent, Fetcher, Pauses};
use crate::error::{CORRUPT_MESSAGE, KAFKA_STORAGE_ERROR};
use crate::message::{
    COPY_PARTITIONS_MAX, FetchedPartition, PACED_COPY_BYTES_MAX, ReplicaFetchRequest, ReplicaFetchResponse, SessionTurn,
};
use rookery_base::mutation::mutation;
use rookery_protocol::batch::RecordBatchHeader;
use rookery_raft::ids::TopicIdPartition;
use std::collections::BTreeSet;
use std::time::Duration;

/// The most bytes per response while a copy is outpaced. It then competes with full responses of
/// the fetch stream.
const OUTPACED_BYTES_MAX: u32 = 8 << 20;
const BYTES_MIN: u32 = 4 << 10;
/// A slower request makes the next one smaller, so that a slow disk does not cause timeouts.
const SLOW: Duration = Duration::from_secs(2);

/// The progress that a partition's copy must make (invariant 4).
#[derive(Debug, Clone, Copy)]
pub(super) struct Schedule {
    /// The leader's high watermark by which the copy should have ended.
    deadline: i64,
    is_outpaced: bool,
}

impl Schedule {
    fn new(log_end: i64, high_watermark: i64) -> Self {
        let lag = high_watermark.saturating_sub(log_end).max(0);
        Self { deadline: high_watermark.saturating_add(lag.saturating_mul(2)), is_outpaced: false }
    }

    fn reached(&mut self, log_end: i64, high_watermark: i64) {
        let lag_max = self.deadline.saturating_sub(high_watermark).max(0) / 2;
        self.is_outpaced = high_watermark.saturating_sub(log_end) > lag_max;
    }
}

#[derive(Debug)]
pub(super) struct Copies {
    /// The queued and the sent copies.
    waiting: Pauses,
    sent: BTreeSet<TopicIdPartition>,
    /// When the request in flight was built.
    in_flight: Option<Duration>,
    max_bytes: u32,
    /// The number of consecutive failed requests.
    failures: u32,
}

impl Default for Copies {
    fn default() -> Self {
        Self {
            waiting: Pauses::default(),
            sent: BTreeSet::new(),
            in_flight: None,
            max_bytes: PACED_COPY_BYTES_MAX / 4,
            failures: 0,
        }
    }
}

impl Copies {
    /// Returns false if the copy has been sent already.
    pub fn queue(&mut self, id: TopicIdPartition, now: Duration) -> bool {
        if !self.waiting.contains(&id) {
            self.waiting.insert(id, now);
        }
        !self.sent.contains(&id)
    }

    pub fn cancel(&mut self, id: TopicIdPartition) {
        self.waiting.remove(&id);
        if !mutation!(ApplyCancelledCopy) {
            self.sent.remove(&id);
        }
    }
}

impl Fetcher {
    pub(crate) fn has_copies(&self) -> bool {
        self.copies.waiting.first_end().is_some()
    }

    /// Whether the copy request in flight has an outpaced partition.
    pub(crate) fn is_copy_outpaced(&self) -> bool {
        let mut schedules = self.copies.sent.iter().filter_map(|id| self.partitions.get(id)?.schedule);
        schedules.any(|schedule| schedule.is_outpaced)
    }

    /// The next copy request. `None` while one is in flight, or with nothing to copy.
    pub(crate) fn next_copy(&mut self, now: Duration) -> Option<ReplicaFetchRequest> {
        if self.copies.in_flight.is_some() || !self.has_copies() {
            return None;
        }
        let ids = self.copies.waiting.ids().take(COPY_PARTITIONS_MAX);
        let changed: Vec<_> = ids.filter_map(|id| Some(self.partitions.get(&id)?.request(id))).collect();
        self.copies.sent = changed.iter().map(|requested| requested.id).collect();
        self.copies.in_flight = Some(now);
        let bytes_max = if self.is_copy_outpaced() { OUTPACED_BYTES_MAX } else { PACED_COPY_BYTES_MAX };
        Some(ReplicaFetchRequest {
            cluster: self.cluster,
            broker: self.broker,
            broker_epoch: self.broker_epoch,
            session: SessionTurn::default(),
            max_wait_ms: 0,
            max_bytes: self.copies.max_bytes.min(bytes_max).min(self.config.max_bytes),
            changed,
            forgotten: Vec::new(),
        })
    }

    /// Handles the response to the copy request in flight, or `None` if the request failed.
    pub(crate) fn on_copy(&mut self, response: Option<ReplicaFetchResponse>, now: Duration) -> Vec<FetchEvent> {
        let is_outpaced = self.is_copy_outpaced();
        let copies = &mut self.copies;
        let Some(began) = copies.in_flight.take() else { return Vec::new() };
        let mut sent = std::mem::take(&mut copies.sent);
        let response = response.filter(|response| response.error == 0 && !response.partitions.is_empty());
        let bytes: usize = response.iter().flat_map(|response| &response.partitions).map(FetchedPartition::size).sum();
        if now.saturating_sub(began) > SLOW {
            copies.max_bytes = (copies.max_bytes.min(PACED_COPY_BYTES_MAX) / 4).max(BYTES_MIN);
        } else if bytes >= copies.max_bytes as usize / 2 || (is_outpaced && bytes > 0) {
            copies.max_bytes = (copies.max_bytes * 2).min(OUTPACED_BYTES_MAX);
        }
        let Some(response) = response else {
            let pause = self.config.new_backoff().delay_after(copies.failures);
            copies.failures = copies.failures.saturating_add(1);
            for id in sent {
                copies.cancel(id);
                if !mutation!(ForgetFailedCopy) {
                    self.resting.insert(id, now + pause);
                }
            }
            return Vec::new();
        };
        copies.failures = 0;
        let partitions = response.partitions.into_iter().filter(|partition| sent.remove(&partition.id));
        partitions.filter_map(|partition| self.on_copied(partition, now)).collect()
    }

    fn on_copied(&mut self, partition: FetchedPartition, now: Duration) -> Option<FetchEvent> {
        let FetchedPartition { id, error, high_watermark, log_start, diverging, batches, .. } = partition;
        self.copies.waiting.remove(&id);
        let state = self.partitions.get_mut(&id)?;
        let leader_epoch = state.leader_epoch;
        if error != 0 || diverging.is_some() || batches.is_empty() || partition.leader_epoch != leader_epoch {
            // The fetch stream resolves everything but damage, and a gap up to the log end.
            let will_repeat = diverging.is_none() && matches!(error, 0 | CORRUPT_MESSAGE | KAFKA_STORAGE_ERROR);
            let pause = if will_repeat { self.config.backoff_max } else { self.config.backoff };
            self.rest_for(id, leader_epoch, now + pause);
            return None;
        }
        if let Some(last) = batches.last().and_then(|batch| RecordBatchHeader::parse(batch).ok()) {
            let schedule = state.schedule.get_or_insert(Schedule::new(state.position.fetch_offset, high_watermark));
            schedule.reached(last.next_offset(), high_watermark);
        }
        state.busy = true;
        state.synced_meanwhile = Some(-1);
        self.overtaken.remove(&id);
        // A fetch in flight may have the old position. Its response is dropped.
        state.sent_end = None;
        Some(FetchEvent::Records {
            id,
            leader_epoch,
            expected_end: state.position.end(),
            batches,
            high_watermark,
            log_start,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::*;
    use super::*;
    use crate::message::COPY_REQUIRED;
    use rookery_base::mutation::{Mutation, plant};

    fn require_copies(fetcher: &mut Fetcher, ids: &[TopicIdPartition], now: Duration) {
        let required =
            |id: &TopicIdPartition| FetchedPartition { error: COPY_REQUIRED, batches: vec![], ..records(*id) };
        fetcher.next_request(now).unwrap();
        fetcher.on_response(answer(ids.iter().map(required).collect()), now);
    }

    #[test]
    fn copies_take_turns() {
        let mut fetcher = fetcher();
        require_copies(&mut fetcher, &[A, B], ms(0));
        for (step, id) in (1..).zip([A, B, A, B]) {
            assert_eq!(fetcher.next_copy(ms(step)).unwrap().changed[0].id, id);
            assert_eq!(fetcher.next_copy(ms(step)), None);
            assert_eq!(fetcher.on_copy(Some(answer(vec![records(id)])), ms(step)).len(), 1);
            fetcher.moved(id, EPOCH, at(20 + step as i64, 10));
            require_copies(&mut fetcher, &[id], ms(step));
        }
    }

    #[test]
    fn a_response_for_an_earlier_position_is_dropped() {
        let events_after = |change: fn(&mut Fetcher)| {
            let mut fetcher = fetcher();
            require_copies(&mut fetcher, &[A], ms(0));
            fetcher.next_copy(ms(0)).unwrap();
            change(&mut fetcher);
            require_copies(&mut fetcher, &[A], ms(0));
            fetcher.on_copy(Some(answer(vec![records(A)])), ms(0)).len()
        };
        let reopen = |fetcher: &mut Fetcher| fetcher.start(A, EPOCH, at(8, 8));
        let fetch = |fetcher: &mut Fetcher| {
            fetcher.next_request(ms(0));
            fetcher.on_response(answer(vec![records(A)]), ms(0));
            fetcher.moved(A, EPOCH, at(15, 10));
        };
        assert_eq!([events_after(|fetcher| fetcher.mention(A)), events_after(reopen), events_after(fetch)], [1, 0, 0]);
        let _planted = plant(Mutation::ApplyCancelledCopy);
        assert_eq!(events_after(reopen), 1);
    }

    #[test]
    fn a_copy_ends_although_the_log_grows_faster_than_paced_requests_copy_it() {
        // A record stands for 64 KiB. The log grows by `growth` records per request.
        let unpaced_requests = |growth: i64| {
            let mut fetcher = fetcher();
            let (mut end, mut high_watermark, mut unpaced) = (0, 1000, 0);
            while end < high_watermark {
                assert!(high_watermark < 3500, "it is {} records behind", high_watermark - end);
                require_copies(&mut fetcher, &[B], ms(0));
                let max_bytes = fetcher.next_copy(ms(0)).unwrap().max_bytes;
                let is_outpaced = fetcher.is_copy_outpaced();
                assert!(is_outpaced || max_bytes <= PACED_COPY_BYTES_MAX);
                unpaced += u32::from(is_outpaced);
                let records_copied = if is_outpaced { max_bytes >> 16 } else { 4 };
                end += i64::from(records_copied);
                high_watermark += growth;
                let mut last = crate::testing::batch(&[1000]).to_vec();
                last[..8].copy_from_slice(&(end - 1).to_be_bytes());
                let batches = vec![vec![0; (records_copied as usize) << 16].into(), last.into()];
                fetcher.on_copy(Some(answer(vec![FetchedPartition { batches, high_watermark, ..records(B) }])), ms(0));
                fetcher.moved(B, EPOCH, at(end, end));
            }
            unpaced
        };
        assert_eq!([0, 2, 4, 40].map(|growth| unpaced_requests(growth) > 0), [false, false, true, true]);
    }

    #[test]
    fn an_outpaced_copy_outgrows_the_pacing_of_a_leader_that_returns_little() {
        let mut fetcher = fetcher();
        let limits = (1..=6).map(|step| {
            require_copies(&mut fetcher, &[B], ms(0));
            let max_bytes = fetcher.next_copy(ms(0)).unwrap().max_bytes;
            let batches = vec![crate::testing::batch(&[1000])];
            let response = FetchedPartition { batches, high_watermark: 100 << step, ..records(B) };
            fetcher.on_copy(Some(answer(vec![response])), ms(0));
            fetcher.moved(B, EPOCH, at(20 + step, 20 + step));
            max_bytes
        });
        assert!(limits.max().unwrap() > PACED_COPY_BYTES_MAX);
    }

    #[test]
    fn requests_shrink_while_they_time_out() {
        let mut fetcher = fetcher();
        for (start, kib) in (0..).step_by(10_000).zip([256, 64, 16, 4, 4]) {
            require_copies(&mut fetcher, &[A], ms(start));
            assert_eq!(fetcher.next_copy(ms(start)).unwrap().max_bytes, kib << 10);
            fetcher.on_copy(None, ms(start + 5000));
        }
    }
}
