//! ListOffsets and OffsetForLeaderEpoch on a partition's leader.

use super::consumer_read::{IsolationLevel, limited};
use super::offset_spec::{FoundOffset, OffsetSpec, TierBoundary};
use super::{Partition, Role, time_search};
use crate::error::ReplicaError;
use rookery_protocol::compression::DecompressionLimits;
use rookery_raft::ids::LeaderEpoch;
use rookery_storage::{EpochEndOffset, PartitionLog};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// What a leader knows about the end of its committed records.
#[derive(Clone, Copy)]
struct CommittedEnd {
    high_watermark: i64,
    /// The log end at its election.
    epoch_start: i64,
    read_limit: i64,
}

impl CommittedEnd {
    /// Whether the high watermark has reached the start of this leader epoch. Until then, an
    /// earlier leader may have reported a higher high watermark (KIP-207).
    fn is_known(self) -> bool {
        self.high_watermark >= self.epoch_start
    }
}

impl Partition {
    /// ListOffsets: the log's start.
    pub fn earliest_offset(&self, current_leader_epoch: LeaderEpoch) -> Result<FoundOffset, ReplicaError> {
        self.find_offset(current_leader_epoch, |log, _| Ok(found_at(log, log.offsets().log_start)))
    }

    /// ListOffsets: the high watermark.
    pub fn latest_offset(&self, current_leader_epoch: LeaderEpoch) -> Result<FoundOffset, ReplicaError> {
        self.end_offset(current_leader_epoch, IsolationLevel::ReadUncommitted)
    }

    /// ListOffsets: the high watermark, or for `read_committed` the last stable offset.
    pub(crate) fn end_offset(
        &self,
        current_leader_epoch: LeaderEpoch,
        isolation: IsolationLevel,
    ) -> Result<FoundOffset, ReplicaError> {
        self.find_offset(current_leader_epoch, |log, committed| match committed.is_known() {
            true => Ok(found_at(log, visible_end(log, committed, isolation))),
            false => Err(ReplicaError::OffsetNotAvailable),
        })
    }

    /// The wall-clock times between which `offset` was appended. The interval is never empty.
    pub fn appended_ms(&self, offset: i64) -> RangeInclusive<i64> {
        self.log().appended_ms(offset, self.context.clock.wall_ms())
    }

    /// ListOffsets: the last offset in the bucket, if there is one.
    pub fn tiered_offset(&self, current_leader_epoch: LeaderEpoch) -> Result<FoundOffset, ReplicaError> {
        self.tier_boundary(current_leader_epoch, TierBoundary::LatestTiered)
    }

    /// ListOffsets for tiered storage. It does not contact the bucket.
    pub fn tier_boundary(
        &self,
        current_leader_epoch: LeaderEpoch,
        boundary: TierBoundary,
    ) -> Result<FoundOffset, ReplicaError> {
        self.find_offset(current_leader_epoch, |log, _| {
            let is_tiered = self.context.image.load().is_tiered(self.id().topic_id);
            let log_start = log.offsets().log_start;
            Ok(match (boundary, self.remote_pointer().filter(|pointer| pointer.end > 0)) {
                (TierBoundary::EarliestLocal, _) => found_at(log, log.local_start()),
                (TierBoundary::LatestTiered, Some(pointer)) => {
                    FoundOffset { offset: pointer.end - 1, timestamp_ms: -1, leader_epoch: pointer.last_epoch }
                }
                (TierBoundary::EarliestPendingUpload, Some(pointer)) => found_at(log, pointer.end.max(log_start)),
                (TierBoundary::EarliestPendingUpload, None) if is_tiered && self.remote_offsets().is_empty() => {
                    found_at(log, log_start)
                }
                (_, None) => FoundOffset::NONE,
            })
        })
    }

    /// ListOffsets for a timestamp, or the largest, in the local log. **Blocks.**
    pub(crate) fn search_by_time_within(
        &self,
        current_leader_epoch: LeaderEpoch,
        spec: OffsetSpec,
        isolation: IsolationLevel,
        limits: DecompressionLimits,
    ) -> Result<FoundOffset, ReplicaError> {
        self.find_offset(current_leader_epoch, |log, committed| {
            let log_start = log.offsets().log_start;
            let visible = log_start..visible_end(log, committed, isolation);
            if committed.is_known() {
                return time_search::search(log, spec, visible, limits);
            }
            // A visible record is the right result, however many of the others were committed.
            let found = time_search::search(log, spec, log_start..committed.epoch_start, limits)?;
            if visible.contains(&found.offset) { Ok(found) } else { Err(ReplicaError::OffsetNotAvailable) }
        })
    }

    /// Runs `find` on the log, and returns its result if this replica led throughout.
    fn find_offset(
        &self,
        current_leader_epoch: LeaderEpoch,
        find: impl FnOnce(&PartitionLog, CommittedEnd) -> Result<FoundOffset, ReplicaError>,
    ) -> Result<FoundOffset, ReplicaError> {
        let now = self.context.clock.now();
        let (log, leader_epoch, read_limit) = {
            let role = self.role.read();
            self.check_leads(&role, current_leader_epoch, now)?;
            (Arc::clone(&role.log), role.leader_epoch, role.read_limit)
        };
        let epoch_start = self.with_leader(|leader_state| leader_state.epoch_start_offset());
        let epoch_start = epoch_start.ok_or(ReplicaError::NotLeaderOrFollower)?;
        let found =
            find(log.as_ref(), CommittedEnd { high_watermark: self.high_watermark(), epoch_start, read_limit })?;
        // If the role changed meanwhile, the result may be a follower's, and lower than an offset
        // that clients have already seen.
        match self.role() {
            (Role::Leader, epoch) if epoch == leader_epoch => Ok(found),
            _ => Err(ReplicaError::NotLeaderOrFollower),
        }
    }

    /// OffsetForLeaderEpoch (KIP-320): where an epoch ends in this leader's log.
    pub fn epoch_end(
        &self,
        current_leader_epoch: LeaderEpoch,
        epoch: LeaderEpoch,
    ) -> Result<Option<EpochEndOffset>, ReplicaError> {
        let now = self.context.clock.now();
        let role = self.role.read();
        self.check_leads(&role, current_leader_epoch, now)?;
        let log_start = role.log.offsets().log_start;
        let end = self.consumer_epoch_end(&role.log, role.leader_epoch, epoch);
        Ok(end.map(|end| EpochEndOffset { end_offset: end.end_offset.max(log_start), ..end }))
    }
}

fn visible_end(log: &PartitionLog, committed: CommittedEnd, isolation: IsolationLevel) -> i64 {
    let high_watermark = limited(committed.high_watermark, committed.read_limit, log.offsets().log_start);
    isolation.upper_bound(high_watermark, log.last_stable_offset(high_watermark))
}

fn found_at(log: &PartitionLog, offset: i64) -> FoundOffset {
    let epoch = log.epoch_of(offset).or_else(|| log.latest_epoch().map(|e| e.epoch));
    FoundOffset { offset, timestamp_ms: -1, leader_epoch: epoch.unwrap_or(LeaderEpoch::NONE) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::IsolationLevel::ReadUncommitted;
    use crate::message::FetchPartition;
    use crate::testing::*;
    use crate::{AppendOutcome, ConsumerFetch, ReplicaManager};
    use rookery_raft::ids::BrokerEpoch;
    use rookery_storage::{MemoryStore, ReadLimit};

    fn append_at(manager: &ReplicaManager, timestamps: &[i64]) -> AppendOutcome {
        let partition = manager.partition(P).expect("a replica");
        partition.append_as_leader(batch(timestamps), acks_of_leader(LeaderEpoch::NONE)).expect("it leads")
    }

    /// Two batches, offsets 0 to 4, of epoch 0; all of it committed.
    fn five_records() -> (Arc<MemoryStore>, Log, Arc<ReplicaManager>) {
        let (store, mut log) = (store(), Log::new());
        let manager = start(&store);
        log.register(&manager, 1);
        log.append_and_publish(&manager, &alone("t", TOPIC));
        append_at(&manager, &[1000, 3000, 2000]);
        append_at(&manager, &[4000, 2500]);
        store.commit();
        (store, log, manager)
    }

    fn found(offset: i64, timestamp_ms: i64, epoch: i32) -> Result<FoundOffset, ReplicaError> {
        Ok(FoundOffset { offset, timestamp_ms, leader_epoch: LeaderEpoch(epoch) })
    }

    /// A follower that has synced the records of epoch 0 below `offset`.
    fn follower_at(offset: i64, leader_epoch: i32) -> FetchPartition {
        FetchPartition {
            id: P,
            leader_epoch: LeaderEpoch(leader_epoch),
            fetch_offset: offset,
            synced: offset,
            last_fetched_epoch: LeaderEpoch(0),
            log_start: 0,
            max_bytes: 1,
        }
    }

    const ANY: LeaderEpoch = LeaderEpoch::NONE;

    #[tokio::test]
    async fn list_offsets_finds_both_ends_and_records_by_time() {
        let (store, _log, manager) = five_records();
        let find = |spec| manager.find_offset(P, ANY, spec, ReadUncommitted);
        assert_eq!(find(OffsetSpec::Earliest).await, found(0, -1, 0));
        assert_eq!(find(OffsetSpec::Latest).await, found(5, -1, 0));
        assert_eq!(find(OffsetSpec::Timestamp(0)).await, found(0, 1000, 0));
        assert_eq!(find(OffsetSpec::Timestamp(1500)).await, found(1, 3000, 0), "the first by offset, not by time");
        assert_eq!(find(OffsetSpec::Timestamp(3001)).await, found(3, 4000, 0));
        assert_eq!(find(OffsetSpec::Timestamp(4001)).await, Ok(FoundOffset::NONE));
        assert_eq!(find(OffsetSpec::MaxTimestamp).await, found(3, 4000, 0));
        assert_eq!(find(OffsetSpec::Tiered).await, Ok(FoundOffset::NONE));

        // Uncommitted records are invisible.
        append_at(&manager, &[9000]);
        assert_eq!(find(OffsetSpec::Latest).await, found(5, -1, 0));
        assert_eq!(find(OffsetSpec::Timestamp(5000)).await, Ok(FoundOffset::NONE));
        assert_eq!(find(OffsetSpec::MaxTimestamp).await, found(3, 4000, 0));
        store.commit();
        assert_eq!(find(OffsetSpec::Latest).await, found(6, -1, 0));
        assert_eq!(find(OffsetSpec::MaxTimestamp).await, found(5, 9000, 0));
    }

    #[tokio::test]
    async fn searches_that_share_jobs_have_their_own_results_in_order() {
        let (_store, _log, manager) = five_records();
        let cases = [
            (P, ANY, OffsetSpec::Timestamp(1500), Some(found(1, 3000, 0))),
            (Q, ANY, OffsetSpec::Timestamp(0), None),
            (P, LeaderEpoch(2), OffsetSpec::Timestamp(0), Some(Err(ReplicaError::UnknownLeaderEpoch))),
            (P, ANY, OffsetSpec::MaxTimestamp, Some(found(3, 4000, 0))),
            (P, ANY, OffsetSpec::Timestamp(4001), Some(Ok(FoundOffset::NONE))),
        ];
        let (searches, expected): (Vec<_>, Vec<_>) = std::iter::repeat_n(cases, 120)
            .flatten()
            .map(|(id, current_leader_epoch, spec, result)| {
                (crate::TimeSearch { id, current_leader_epoch, spec }, result)
            })
            .unzip();
        assert_eq!(manager.search_local_logs(&searches, ReadUncommitted).await, expected);
    }

    #[tokio::test]
    async fn a_search_by_time_continues_past_the_batch_with_the_log_start() {
        let (store, _log, manager) = five_records();
        manager.partition(P).expect("a replica").delete_records(2, Default::default()).unwrap();
        store.commit();
        let find = |spec| manager.find_offset(P, ANY, spec, ReadUncommitted);
        assert_eq!(find(OffsetSpec::Earliest).await, found(2, -1, 0));
        assert_eq!(find(OffsetSpec::Timestamp(0)).await, found(2, 2000, 0));
        assert_eq!(find(OffsetSpec::Timestamp(2600)).await, found(3, 4000, 0), "3000 is deleted");
    }

    /// KIP-207: the previous leader may have returned a higher end offset, or found records by time
    /// that are not visible here yet.
    #[tokio::test]
    async fn a_new_leader_tells_no_end_before_it_knows_what_is_committed() {
        let (store, mut log) = (store(), Log::new());
        let manager = start(&store);
        log.register(&manager, 1);
        log.append_and_publish(&manager, &topic("t", TOPIC, ME));
        append_at(&manager, &[1000]);
        store.commit();
        log.append_and_publish(&manager, &[change_of(1, ME)]);
        let find = |spec| manager.find_offset(P, ANY, spec, ReadUncommitted);
        // Its only record may be uncommitted.
        for spec in [OffsetSpec::Latest, OffsetSpec::Timestamp(0), OffsetSpec::MaxTimestamp] {
            assert_eq!(find(spec).await, Err(ReplicaError::OffsetNotAvailable), "{spec:?}");
        }
        assert_eq!(find(OffsetSpec::Earliest).await, found(0, -1, 0));
        let requested = follower_at(1, 1);
        manager.partition(P).expect("a replica").follower_fetch(OTHER, BrokerEpoch(2), &requested).expect("it follows");
        assert_eq!(find(OffsetSpec::Latest).await, found(1, -1, 1));
        assert_eq!(find(OffsetSpec::Timestamp(0)).await, found(0, 1000, 0));
    }

    #[tokio::test]
    async fn a_new_leader_finds_committed_records_by_time_before_it_knows_the_high_watermark() {
        for (uncommitted, largest) in [(2000, found(1, 3000, 0)), (4000, Err(ReplicaError::OffsetNotAvailable))] {
            let (store, mut log) = (store(), Log::new());
            let manager = start(&store);
            log.register(&manager, 1);
            log.append_and_publish(&manager, &topic("t", TOPIC, ME));
            append_at(&manager, &[1000, 3000]);
            append_at(&manager, &[uncommitted]);
            store.commit();
            manager.partition(P).unwrap().follower_fetch(OTHER, BrokerEpoch(2), &follower_at(2, 0)).unwrap();
            log.append_and_publish(&manager, &[change_of(1, ME)]);
            let find = |spec| manager.find_offset(P, ANY, spec, ReadUncommitted);
            assert_eq!(find(OffsetSpec::Timestamp(1500)).await, found(1, 3000, 0));
            assert_eq!(find(OffsetSpec::Timestamp(3500)).await, Err(ReplicaError::OffsetNotAvailable));
            assert_eq!(find(OffsetSpec::MaxTimestamp).await, largest);
            assert_eq!(find(OffsetSpec::Latest).await, Err(ReplicaError::OffsetNotAvailable));
        }
    }

    /// Otherwise a consumer would go back to a deleted offset, and from there by its reset policy.
    #[tokio::test]
    async fn no_epoch_ends_below_the_log_start_for_a_consumer() {
        let (store, mut log, manager) = five_records();
        log.append_and_publish(&manager, &[change_of(1, ME)]);
        append_at(&manager, &[5000, 6000, 7000]);
        store.commit();
        let partition = manager.partition(P).unwrap();
        partition.delete_records(7, Default::default()).unwrap();
        let end = partition.epoch_end(ANY, LeaderEpoch(0)).unwrap();
        assert_eq!(end, Some(EpochEndOffset { epoch: LeaderEpoch(0), end_offset: 7 }));
        assert_eq!(partition.epoch_end(ANY, LeaderEpoch::NONE), Ok(None), "an undefined epoch has no end");
        let diverging_end = |offset| {
            let fetch = ConsumerFetch { offset, current_leader_epoch: -1, last_fetched_epoch: 0, max_bytes: 1 };
            let read = partition.consumer_read(&fetch, ReadLimit { max_bytes: 1, at_least_one: true }, true);
            read.map(|read| read.unwrap().diverging.map(|diverging| diverging.end_offset))
        };
        assert!(matches!(diverging_end(6), Err(ReplicaError::OffsetOutOfRange { .. })));
        assert_eq!([7, 8].map(diverging_end), [Ok(None), Ok(Some(7))]);
    }

    #[tokio::test]
    async fn list_offsets_holds_the_leader_epoch_that_it_is_asked_with() {
        let (_store, mut log, manager) = five_records();
        log.append_and_publish(&manager, &[change_of(1, ME)]);
        let find = |epoch| manager.find_offset(P, LeaderEpoch(epoch), OffsetSpec::Earliest, ReadUncommitted);
        assert_eq!(find(1).await, found(0, -1, 0));
        assert_eq!(find(0).await, Err(ReplicaError::FencedLeaderEpoch));
        assert_eq!(find(2).await, Err(ReplicaError::UnknownLeaderEpoch));
        log.append_and_publish(&manager, &[change_of(2, rookery_raft::ids::NodeId::NONE)]);
        assert_eq!(find(2).await, Err(ReplicaError::NotLeaderOrFollower));
        let nowhere = manager.find_offset(Q, ANY, OffsetSpec::Earliest, ReadUncommitted);
        assert_eq!(nowhere.await, Err(ReplicaError::NotLeaderOrFollower));
    }
}
