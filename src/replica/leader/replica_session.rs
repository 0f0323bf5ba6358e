//! The leader's fetch session for one follower broker: tracks which partitions have something to
//! send. No I/O, no clock.
//!
//! The *copy stream* is a second connection, which carries the records of replicas that are
//! catching up.
//!
//! A follower broker sends one fetch at a time and has one session; opening another replaces it.
//! The session stores the follower's last position in each partition, so an idle partition needs no
//! entry in requests or responses, and no waiter. A change sets one of two marks:
//!
//! * **ready**: the log end or the leader epoch changed, or a request listed the partition. The
//!   leader reads it for the next response, and wakes a parked fetch.
//! * **quiet**: only the high watermark, log start or compaction state changed. The next response
//!   includes it, but a parked fetch is not woken. If the follower has consumers of the partition,
//!   a new high watermark makes it ready instead.
//!
//! After sending a partition's records, the leader skips it until a request lists it again. Appends
//! in between need no mark, because that request makes it ready. The session id and epoch order the
//! requests, so a fetch or progress message that was overtaken is rejected.

use crate::error::ReplicaError;
use crate::message::{
    COPY_REQUIRED, CompactionStates, FetchPartition, FetchedPartition, ReplicaFetchRequest, SessionTurn,
};
use crate::table::PartitionMap;
use rookery_raft::ids::{BrokerEpoch, TopicIdPartition};
use rookery_storage::CompactionState;

#[derive(Debug, Clone)]
struct SessionPartition {
    requested: FetchPartition,
    /// The follower's compaction state at that position.
    reported: CompactionState,
    /// The compaction state that belongs to the last read.
    read_in: CompactionState,
    /// The high watermark, log start and compaction state in the last response.
    last_sent: Option<(i64, i64, CompactionState)>,
    /// Records, a divergence or an error were sent. The follower must send a new position first.
    is_served: bool,
    /// Why the leader rejected this position. It is returned even if a later read would succeed.
    refused: Option<ReplicaError>,
    /// The leader did not count this position, because the follower had to restart its log.
    is_uncounted: bool,
    /// Consumers read this partition from the follower.
    is_consumed: bool,
    /// The follower was sent to the copy stream at this offset. It may advance that way, and drop
    /// a response of this session.
    is_copying: bool,
    /// The last response for this position was `COPY_REQUIRED`.
    awaits_copy: bool,
    is_ready: bool,
    is_quiet: bool,
}

/// The partitions that have one kind of mark. The mark itself is a flag in [`SessionPartition`], so
/// an entry whose flag has been cleared since counts for nothing.
#[derive(Debug, Default)]
struct MarkedPartitions(Vec<TopicIdPartition>);

impl MarkedPartitions {
    /// Sets `flag`, and returns whether it was clear.
    fn add(&mut self, id: TopicIdPartition, flag: &mut bool) -> bool {
        let is_new = !std::mem::replace(flag, true);
        if is_new {
            self.0.push(id);
        }
        is_new
    }

    /// Clears every mark. Returns the marked positions that can be served, in order.
    fn take(
        &mut self,
        known: &mut PartitionMap<SessionPartition>,
        flag: fn(&mut SessionPartition) -> &mut bool,
    ) -> Vec<FetchPartition> {
        self.0.sort_unstable();
        let position = |id| {
            let known = known.get_mut(&id)?;
            (std::mem::take(flag(known)) && !known.is_served).then_some(known.requested)
        };
        self.0.drain(..).filter_map(position).collect()
    }
}

/// The leader's fetch session for one follower broker.
#[derive(Debug)]
pub struct ReplicaSession {
    id: u64,
    broker_epoch: BrokerEpoch,
    /// The session epoch of the latest fetch.
    epoch: u32,
    known: PartitionMap<SessionPartition>,
    ready: MarkedPartitions,
    quiet: MarkedPartitions,
    /// Respond to the current fetch at once, even if the response is empty.
    called_back: bool,
}

impl ReplicaSession {
    /// Opens a session with its first fetch. `id` must not be 0.
    pub(crate) fn open(id: u64, request: &ReplicaFetchRequest, states: &CompactionStates) -> Self {
        let mut session = Self {
            id,
            broker_epoch: request.broker_epoch,
            epoch: 0,
            known: PartitionMap::default(),
            ready: MarkedPartitions::default(),
            quiet: MarkedPartitions::default(),
            // The follower needs the session id from the first response to send progress messages.
            called_back: true,
        };
        session.absorb(request, states);
        session
    }

    /// The session id.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Applies the session's next fetch. Fails if its id, broker epoch or session epoch is wrong.
    pub(crate) fn resume(
        &mut self,
        request: &ReplicaFetchRequest,
        states: &CompactionStates,
    ) -> Result<(), ReplicaError> {
        if request.session.id != self.id || request.broker_epoch != self.broker_epoch {
            return Err(ReplicaError::FetchSessionNotFound);
        }
        if request.session.epoch != self.epoch.wrapping_add(1).max(1) {
            return Err(ReplicaError::InvalidFetchSessionEpoch);
        }
        self.epoch = request.session.epoch;
        self.called_back = false;
        self.absorb(request, states);
        Ok(())
    }

    /// Applies a request's removed and changed partitions, and marks the changed ones as ready.
    fn absorb(&mut self, request: &ReplicaFetchRequest, states: &CompactionStates) {
        for id in &request.forgotten {
            self.known.remove(id);
        }
        for requested in &request.changed {
            let before = self.known.get(&requested.id);
            let last_sent = before.filter(|known| known.requested.leader_epoch == requested.leader_epoch);
            let is_copying = last_sent
                .is_some_and(|known| known.is_copying && known.requested.fetch_offset == requested.fetch_offset);
            // A follower that has not advanced may have truncated, or dropped the last response.
            let progress = |position: &FetchPartition| (position.fetch_offset, position.synced, position.log_start);
            let last_sent =
                last_sent.filter(|known| progress(requested) > progress(&known.requested) && !known.is_copying);
            let last_sent = last_sent.and_then(|known| known.last_sent);
            let mut known = SessionPartition {
                requested: *requested,
                reported: states.get(requested.id),
                read_in: CompactionState::default(),
                last_sent,
                is_served: false,
                refused: None,
                is_uncounted: false,
                is_consumed: false,
                is_copying,
                awaits_copy: false,
                is_ready: before.is_some_and(|known| known.is_ready),
                is_quiet: before.is_some_and(|known| known.is_quiet),
            };
            self.ready.add(requested.id, &mut known.is_ready);
            self.known.insert(requested.id, known);
        }
    }

    /// The compaction state that the follower sent with its position.
    pub(super) fn reported(&self, id: TopicIdPartition) -> CompactionState {
        self.known.get(&id).map(|known| known.reported).unwrap_or_default()
    }

    /// Records the compaction state that must accompany the read that was just made.
    pub(super) fn set_read_in(&mut self, id: TopicIdPartition, state: CompactionState) {
        if let Some(known) = self.known.get_mut(&id) {
            known.read_in = state;
        }
    }

    pub(super) fn states_of(&self, reads: &[FetchedPartition]) -> CompactionStates {
        reads.iter().filter_map(|read| Some((read.id, self.known.get(&read.id)?.read_in))).collect()
    }

    /// Whether a progress message belongs to the fetch that is parked here.
    pub fn is_current(&self, turn: SessionTurn, broker_epoch: BrokerEpoch) -> bool {
        turn == (SessionTurn { id: self.id, epoch: self.epoch }) && broker_epoch == self.broker_epoch
    }

    /// Ends the long poll of the current fetch: the follower has a new request to send, or the
    /// leader needs it to receive an update.
    pub fn call_back(&mut self) {
        self.called_back = true;
    }

    /// Whether to respond to the current fetch even if the response is empty.
    pub fn is_called_back(&self) -> bool {
        self.called_back
    }

    /// Raises the stored synced offset, so that a repeated read does not use an outdated one.
    pub fn progressed(&mut self, id: TopicIdPartition, synced: i64) {
        if let Some(known) = self.known.get_mut(&id) {
            known.requested.synced = known.requested.synced.max(synced.min(known.requested.fetch_offset));
        }
    }

    /// The offset from which the follower was told to get its next records from the copy stream.
    pub(super) fn awaited_copy(&self, id: TopicIdPartition) -> Option<i64> {
        self.known.get(&id).filter(|known| known.awaits_copy).map(|known| known.requested.fetch_offset)
    }

    /// Serves the position again that was sent to the copy stream. The follower takes the records
    /// of whichever stream responds first.
    pub(super) fn withdraw_copy(&mut self, id: TopicIdPartition) {
        if let Some(known) = self.known.get_mut(&id).filter(|known| known.awaits_copy) {
            known.awaits_copy = false;
            known.is_served = false;
            self.ready.add(id, &mut known.is_ready);
        }
    }

    /// Marks the follower's position as rejected. The response carries `error`, which makes the
    /// follower send the position again.
    pub fn refuse(&mut self, id: TopicIdPartition, error: ReplicaError) {
        if let Some(known) = self.known.get_mut(&id) {
            known.refused = Some(error);
        }
    }

    /// The error with which the follower's last position was rejected, if any.
    pub fn refusal(&self, id: TopicIdPartition) -> Option<ReplicaError> {
        self.known.get(&id).and_then(|known| known.refused.clone())
    }

    pub(super) fn set_uncounted(&mut self, id: TopicIdPartition) {
        if let Some(known) = self.known.get_mut(&id) {
            known.is_uncounted = true;
        }
    }

    pub(super) fn is_uncounted(&self, id: TopicIdPartition) -> bool {
        self.known.get(&id).is_some_and(|known| known.is_uncounted)
    }

    /// Marks a change of log end or leadership. Returns whether to wake a parked fetch.
    pub fn mark_ready(&mut self, id: TopicIdPartition) -> bool {
        self.known.get_mut(&id).is_some_and(|known| !known.is_served && self.ready.add(id, &mut known.is_ready))
    }

    /// Marks a change of the high watermark or the log start offset.
    pub fn mark_quiet(&mut self, id: TopicIdPartition) {
        if let Some(known) = self.known.get_mut(&id) {
            self.quiet.add(id, &mut known.is_quiet);
        }
    }

    /// Sends each new high watermark at once, until a request lists the partition again.
    pub(super) fn set_consumed(&mut self, id: TopicIdPartition) {
        if let Some(known) = self.known.get_mut(&id) {
            known.is_consumed = true;
        }
    }

    /// Marks the partition as quiet or ready. Returns whether to wake a parked fetch.
    pub(super) fn high_watermark_moved(&mut self, id: TopicIdPartition) -> bool {
        match self.known.get_mut(&id) {
            Some(known) if known.is_consumed => self.mark_ready(id),
            Some(known) => {
                self.quiet.add(id, &mut known.is_quiet);
                false
            }
            None => false,
        }
    }

    /// Takes the partitions to read now.
    pub fn take_ready(&mut self) -> Vec<FetchPartition> {
        self.ready.take(&mut self.known, |known| &mut known.is_ready)
    }

    /// Marks partitions as ready again, because they did not fit into the response.
    pub fn put_back(&mut self, ids: impl IntoIterator<Item = TopicIdPartition>) {
        for id in ids {
            if let Some(known) = self.known.get_mut(&id) {
                self.ready.add(id, &mut known.is_ready);
            }
        }
    }

    /// Takes the partitions to include only if a response is sent anyway.
    pub fn take_quiet(&mut self) -> Vec<FetchPartition> {
        self.quiet.take(&mut self.known, |known| &mut known.is_quiet)
    }

    /// [`take_quiet`](Self::take_quiet), without the partitions that the response already has.
    pub(super) fn take_quiet_except(&mut self, response: &[FetchedPartition]) -> Vec<FetchPartition> {
        for read in response {
            if let Some(known) = self.known.get_mut(&read.id) {
                known.is_quiet = false;
            }
        }
        self.take_quiet()
    }

    /// Whether this read alone justifies a response. A changed high watermark or log start does
    /// not, and becomes a quiet mark, unless consumers on the follower wait for that high
    /// watermark.
    pub fn triggers_response(&mut self, read: &FetchedPartition) -> bool {
        let Some(known) = self.known.get_mut(&read.id) else { return false };
        let is_awaited = known.is_consumed && known.last_sent.is_none_or(|(sent, ..)| sent != read.high_watermark);
        let is_due = is_awaited || read.error != 0 || read.diverging.is_some() || !read.batches.is_empty();
        if !is_due && known.last_sent != Some((read.high_watermark, read.log_start, known.read_in)) {
            self.quiet.add(read.id, &mut known.is_quiet);
        }
        is_due
    }

    /// Records that the response includes this read.
    pub fn note_sent(&mut self, read: &FetchedPartition) {
        if let Some(known) = self.known.get_mut(&read.id) {
            known.last_sent = Some((read.high_watermark, read.log_start, known.read_in));
            known.awaits_copy = read.error == COPY_REQUIRED;
            known.is_copying |= known.awaits_copy;
            known.is_served = read.error != 0 || read.diverging.is_some() || !read.batches.is_empty();
        }
    }

    /// Whether the follower knows this high watermark and log start already.
    pub fn knows(&self, read: &FetchedPartition) -> bool {
        self.known
            .get(&read.id)
            .is_some_and(|known| known.last_sent == Some((read.high_watermark, read.log_start, known.read_in)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use rookery_raft::ids::{ClusterId, LeaderEpoch, NodeId, TopicId};

    const A: TopicIdPartition = TopicIdPartition { topic_id: TopicId::NONE, partition: 0 };
    const B: TopicIdPartition = TopicIdPartition { topic_id: TopicId::NONE, partition: 1 };

    fn request(epoch: u32, changed: &[(TopicIdPartition, i64)]) -> ReplicaFetchRequest {
        let changed = changed.iter().map(|(id, fetch_offset)| FetchPartition {
            id: *id,
            leader_epoch: LeaderEpoch(0),
            fetch_offset: *fetch_offset,
            synced: *fetch_offset,
            last_fetched_epoch: LeaderEpoch(0),
            log_start: 0,
            max_bytes: 100,
        });
        ReplicaFetchRequest {
            cluster: ClusterId::NONE,
            broker: NodeId(2),
            broker_epoch: BrokerEpoch(5),
            session: SessionTurn { id: if epoch == 0 { 0 } else { 9 }, epoch },
            max_wait_ms: 500,
            max_bytes: 1000,
            changed: changed.collect(),
            forgotten: vec![],
        }
    }

    fn read(id: TopicIdPartition, records: &'static [u8], high_watermark: i64) -> FetchedPartition {
        let batches = if records.is_empty() { vec![] } else { vec![Bytes::from_static(records)] };
        FetchedPartition {
            id,
            error: 0,
            leader_epoch: LeaderEpoch(0),
            high_watermark,
            log_start: 0,
            diverging: None,
            batches,
        }
    }

    fn ids(list: Vec<FetchPartition>) -> Vec<TopicIdPartition> {
        list.into_iter().map(|p| p.id).collect()
    }

    #[test]
    fn idle_partitions_are_read_once_and_then_cost_nothing() {
        let mut session = ReplicaSession::open(9, &request(0, &[(A, 0), (B, 0)]), &CompactionStates::default());
        assert_eq!(ids(session.take_ready()), [A, B]);
        for id in [A, B] {
            let nothing = read(id, b"", 0);
            assert!(!session.triggers_response(&nothing));
            session.note_sent(&nothing);
        }
        session.resume(&request(1, &[]), &CompactionStates::default()).expect("in turn");
        assert!(session.take_ready().is_empty());
        assert!(session.mark_ready(B), "an append wakes the parked fetch");
        assert!(!session.mark_ready(B), "once");
        assert_eq!(ids(session.take_ready()), [B]);
    }

    #[test]
    fn what_was_sent_waits_for_the_follower() {
        let mut session = ReplicaSession::open(9, &request(0, &[(A, 0)]), &CompactionStates::default());
        session.take_ready();
        let sent = read(A, b"records", 0);
        assert!(session.triggers_response(&sent));
        session.note_sent(&sent);
        assert!(!session.mark_ready(A), "the follower must say its new position first");
        session.resume(&request(1, &[(A, 3)]), &CompactionStates::default()).expect("in turn");
        assert_eq!(session.take_ready()[0].fetch_offset, 3);
    }

    #[test]
    fn a_moved_high_watermark_travels_with_the_next_answer() {
        let mut session = ReplicaSession::open(9, &request(0, &[(A, 3)]), &CompactionStates::default());
        session.take_ready();
        session.note_sent(&read(A, b"", 0));
        session.mark_quiet(A);
        assert!(session.take_ready().is_empty());
        assert_eq!(ids(session.take_quiet()), [A]);
        assert!(!session.knows(&read(A, b"", 3)));
        session.note_sent(&read(A, b"", 3));
        assert!(session.knows(&read(A, b"", 3)));
    }

    #[test]
    fn a_high_watermark_causes_a_response_only_while_the_follower_has_consumers() {
        let mut session = ReplicaSession::open(9, &request(0, &[(A, 3), (B, 3)]), &CompactionStates::default());
        session.set_consumed(A);
        session.take_ready();
        [A, B].into_iter().for_each(|id| session.note_sent(&read(id, b"", 0)));
        assert!(!session.triggers_response(&read(A, b"", 0)));
        assert_eq!([A, B].map(|id| session.high_watermark_moved(id)), [true, false]);
        assert_eq!([A, B].map(|id| session.triggers_response(&read(id, b"", 3))), [true, false]);
        session.resume(&request(1, &[(A, 4)]), &CompactionStates::default()).expect("in turn");
        assert!(!session.triggers_response(&read(A, b"", 4)), "the consumers have left");
    }

    #[test]
    fn a_follower_that_truncates_gets_the_high_watermark_again() {
        let mut session = ReplicaSession::open(9, &request(0, &[(A, 5)]), &CompactionStates::default());
        session.note_sent(&read(A, b"", 3));
        session.resume(&request(1, &[(A, 3)]), &CompactionStates::default()).expect("in turn");
        assert!(!session.knows(&read(A, b"", 3)));
    }

    #[test]
    fn a_follower_that_advances_by_a_copy_gets_the_high_watermark_again() {
        let mut session = ReplicaSession::open(9, &request(0, &[(A, 0)]), &CompactionStates::default());
        session.note_sent(&FetchedPartition { error: COPY_REQUIRED, ..read(A, b"", 2) });
        for (epoch, fetch_offset, knows) in [(1, 0, false), (2, 3, false), (3, 4, true)] {
            session.resume(&request(epoch, &[(A, fetch_offset)]), &CompactionStates::default()).expect("in turn");
            assert_eq!(session.knows(&read(A, b"", 3)), knows);
            session.note_sent(&read(A, b"records", 3));
        }
    }

    #[test]
    fn a_quiet_mark_does_not_repeat_a_partition_in_a_response() {
        let mut session = ReplicaSession::open(9, &request(0, &[(A, 3), (B, 3)]), &CompactionStates::default());
        session.mark_quiet(A);
        session.mark_quiet(B);
        assert_eq!(ids(session.take_quiet_except(&[read(A, b"records", 3)])), [B]);
        assert!(session.take_quiet().is_empty());
    }

    #[test]
    fn turns_are_checked() {
        let mut session = ReplicaSession::open(9, &request(0, &[(A, 0)]), &CompactionStates::default());
        assert_eq!(
            session.resume(&request(2, &[]), &CompactionStates::default()),
            Err(ReplicaError::InvalidFetchSessionEpoch)
        );
        session.resume(&request(1, &[]), &CompactionStates::default()).expect("in turn");
        assert!(session.is_current(SessionTurn { id: 9, epoch: 1 }, BrokerEpoch(5)));
        assert!(!session.is_current(SessionTurn { id: 9, epoch: 0 }, BrokerEpoch(5)), "overtaken");
        let mut other = request(2, &[]);
        other.session.id = 8;
        assert_eq!(session.resume(&other, &CompactionStates::default()), Err(ReplicaError::FetchSessionNotFound));
    }
}
