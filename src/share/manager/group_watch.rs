//! What a coordinator remembers of each committed offset between the rounds of `group_lag`: since
//! when it has not moved, and how many offsets were deleted before the group had read them.
//!
//! A deletion counts as a loss on either of two kinds of evidence:
//!
//! - The committed offset is below the log start. It is read again after the leader's sample,
//!   because an application such as Kafka Streams deletes records right after its commit.
//! - The commit has jumped over the deleted offsets between two rounds, and the leader has refused
//!   a consumer's fetch of one of them. That is how `auto.offset.reset` shows.
//!
//! # Invariants
//!
//! 1. An offset is counted once: only if it is above the log start of all earlier samples.
//! 2. Everything is in memory. A new coordinator counts only the gaps that still exist.

use crate::rpc::{BacklogStart, LogSample};
use rookery_raft::ids::TopicIdPartition;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The committed offsets that the current or the last round has seen.
#[derive(Default)]
pub(super) struct Watch {
    tracks: BTreeMap<(Arc<str>, TopicIdPartition), Track>,
    round: u64,
}

/// One group's progress in one partition. Times are in milliseconds since 1970.
#[derive(Debug, Clone, Default)]
pub(super) struct Track {
    offset: i64,
    /// When `offset` was first seen.
    pub since_ms: i64,
    pub has_moved: bool,
    /// How long `offset` has had an unread record, as of the last sample.
    waited_ms: i64,
    /// The same for the last two offsets before it.
    earlier_waits_ms: [Option<i64>; 2],
    /// The committed offset and the log start at the last sample.
    sampled_offset: i64,
    log_start: i64,
    /// The number of offsets that were deleted unread, and when it last grew.
    pub deleted: i64,
    pub deleted_ms: i64,
    round: u64,
}

impl Watch {
    pub fn get(&self, group: &Arc<str>, partition: TopicIdPartition) -> Option<&Track> {
        self.tracks.get(&(group.clone(), partition))
    }

    /// Records a committed offset. Call it right after reading that.
    pub fn note_offset(&mut self, group: &Arc<str>, BacklogStart { partition, offset }: BacklogStart, now_ms: i64) {
        let first = || Track { offset, sampled_offset: offset, since_ms: now_ms, ..Track::default() };
        let track = self.tracks.entry((group.clone(), partition)).or_insert_with(first);
        track.round = self.round;
        if track.offset != offset {
            track.earlier_waits_ms = [Some(std::mem::take(&mut track.waited_ms)), track.earlier_waits_ms[0]];
            track.offset = offset;
            track.since_ms = now_ms;
            track.has_moved = true;
        }
    }

    /// Whether [`Self::note_sample`] needs an offset that was read after `sample`.
    pub fn has_new_gap(&self, group: &Arc<str>, partition: TopicIdPartition, sample: &LogSample) -> bool {
        sample.deleted.is_some() && self.get(group, partition).is_some_and(|track| track.log_start < sample.log_start)
    }

    /// Counts the losses that `sample` shows. `committed` is the latest known offset.
    pub fn note_sample(&mut self, group: &Arc<str>, committed: BacklogStart, sample: &LogSample, now_ms: i64) {
        let Some(track) = self.tracks.get_mut(&(group.clone(), committed.partition)) else { return };
        let first_lost = if committed.offset < sample.log_start {
            sample.deleted.map(|deleted| deleted.offset.max(committed.offset).max(track.log_start))
        } else {
            sample.missed_offset.filter(|missed| *missed >= track.sampled_offset.max(track.log_start))
        };
        if let Some(first) = first_lost.filter(|first| *first < sample.log_start) {
            track.deleted = track.deleted.saturating_add(sample.log_start - first);
            track.deleted_ms = now_ms;
        }
        track.log_start = track.log_start.max(sample.log_start);
        track.sampled_offset = committed.offset;
        track.waited_ms = sample.age_ms(now_ms).unwrap_or(0).min(now_ms.saturating_sub(track.since_ms));
    }

    /// Forgets the offsets that this round has not seen, unless it could not read their group.
    pub fn end_round(&mut self, is_unread: impl Fn(&str) -> bool) {
        self.tracks.retain(|(group, _), track| track.round == self.round || is_unread(group));
        self.round += 1;
    }
}

impl Track {
    /// How long the group usually takes to commit a record. The shorter of two waits, so that one
    /// incident does not become the norm.
    pub fn usual_wait_ms(&self) -> i64 {
        self.earlier_waits_ms.into_iter().flatten().min().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpc::Deleted;
    use rookery_replica::testing::P;

    /// The loss after rounds of: the offset before and after the sample, the log start, and the
    /// offset of a refused fetch.
    fn loss(rounds: &[(i64, i64, i64, Option<i64>)]) -> i64 {
        let mut watch = Watch::default();
        let group = &"g".into();
        for &(before, after, log_start, missed_offset) in rounds {
            let deleted = (before < log_start).then_some(Deleted { offset: before, appended_ms: 0 });
            let sample = LogSample { log_start, deleted, missed_offset, ..LogSample::default() };
            watch.note_offset(group, BacklogStart { partition: P, offset: before }, 0);
            watch.note_sample(group, BacklogStart { partition: P, offset: after }, &sample, 0);
            watch.end_round(|_| false);
        }
        watch.get(group, P).unwrap().deleted
    }

    #[test]
    fn a_gap_counts_once_and_stays_counted_after_a_commit_or_a_rewind() {
        let rounds = [(10, 10, 30, None), (10, 10, 50, None), (60, 60, 55, Some(10)), (0, 0, 55, Some(10))];
        assert_eq!([1, 2, 3, 4].map(|count| loss(&rounds[..count])), [20, 40, 40, 40]);
    }

    #[test]
    fn a_commit_past_a_deletion_is_a_loss_only_after_a_refused_fetch() {
        for before in [10, 50] {
            for (missed, expected) in [(None, 0), (Some(5), 0), (Some(10), 40), (Some(30), 20)] {
                assert_eq!(loss(&[(10, 10, 0, None), (before, 50, 50, missed)]), expected, "{before} {missed:?}");
            }
        }
    }
}
