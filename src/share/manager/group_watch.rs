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
//! A gap in the first sample of an offset is *unconfirmed*: it may have held only transaction
//! markers and aborted records, which a consumer need not commit. It is shown, but raises no alert.
//!
//! # Invariants
//!
//! 1. An offset is counted once: only if it is above the log start of all earlier samples.
//! 2. Everything is in memory. A new coordinator counts only the gaps that still exist.

use crate::rpc::{BacklogStart, LogSample, Oldest};
use rookery_raft::ids::TopicIdPartition;
use std::collections::BTreeMap;
use std::sync::Arc;

/// How many moves of an offset show the group's pace.
const MOVES_MAX: usize = 8;
/// A larger unconfirmed gap has probably held records.
const MARKERS_MAX: i64 = 16;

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
    /// The latest moves, the oldest first.
    moves: Vec<Move>,
    is_sampled: bool,
    /// The committed offset and the log start at the last sample.
    sampled_offset: i64,
    log_start: i64,
    /// The last sample found no record from `sampled_offset` up to this offset.
    searched_end: i64,
    /// The number of offsets that were deleted unread, and when it last grew.
    pub deleted: i64,
    pub deleted_ms: i64,
    /// The unconfirmed part of `deleted`, and the end of the other offsets.
    unconfirmed: i64,
    lost_end: i64,
    round: u64,
}

/// A change of a committed offset.
#[derive(Debug, Clone, Copy)]
struct Move {
    /// How long the earlier offset had an unread record.
    waited_ms: i64,
    /// The time since the previous move, if that was seen.
    interval_ms: Option<i64>,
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
            // The first wait may include the start of the consumers, so any later one replaces it.
            track.moves.retain(|earlier| earlier.interval_ms.is_some());
            if track.moves.len() == MOVES_MAX {
                track.moves.remove(0);
            }
            let interval_ms = track.has_moved.then_some(now_ms.saturating_sub(track.since_ms));
            track.moves.push(Move { waited_ms: std::mem::take(&mut track.waited_ms), interval_ms });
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
        // The first branch finds a commit below the log start, and the second a jump over deleted
        // offsets. Both skip what an earlier sample has counted.
        let first_lost = if committed.offset < sample.log_start {
            let unread = if committed.offset < track.sampled_offset {
                committed.offset
            } else {
                committed.offset.max(track.searched_end)
            };
            sample.deleted.map(|deleted| deleted.offset.max(unread).max(track.log_start))
        } else {
            sample.missed_offset.filter(|missed| *missed >= track.sampled_offset.max(track.log_start))
        };
        if let Some(first) = first_lost.filter(|first| *first < sample.log_start) {
            track.deleted = track.deleted.saturating_add(sample.log_start - first);
            track.deleted_ms = now_ms;
            if track.is_sampled {
                track.lost_end = sample.log_start;
            } else {
                track.unconfirmed = track.deleted;
            }
        }
        track.is_sampled = true;
        track.searched_end = sample.oldest.map_or(0, Oldest::offset);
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
    /// The longest time that the group has recently taken to commit a record.
    pub fn usual_wait_ms(&self) -> i64 {
        self.moves.iter().map(|it| it.waited_ms).max().unwrap_or(0)
    }

    /// The shortest recent time between two moves.
    pub fn commit_interval_ms(&self) -> Option<i64> {
        self.moves.iter().filter_map(|it| it.interval_ms).min()
    }

    /// The deleted offsets, without an unconfirmed gap.
    pub fn lost(&self) -> i64 {
        self.deleted - self.unconfirmed
    }

    /// Whether the group has yet to commit past [lost](Self::lost) offsets.
    pub fn is_before_loss(&self) -> bool {
        self.sampled_offset < self.lost_end
    }

    /// The distance from the committed offset to the log start, if a deletion was counted.
    pub fn gap(&self) -> Option<u64> {
        (self.deleted > 0 && self.sampled_offset < self.log_start).then(|| self.log_start.abs_diff(self.sampled_offset))
    }

    pub fn may_be_markers(&self) -> bool {
        self.lost() == 0 && (1..=MARKERS_MAX).contains(&self.unconfirmed)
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
        track(rounds, None).deleted
    }

    fn track(rounds: &[(i64, i64, i64, Option<i64>)], oldest: Option<Oldest>) -> Track {
        let mut watch = Watch::default();
        let group = &"g".into();
        for &(before, after, log_start, missed_offset) in rounds {
            let deleted = (before < log_start).then_some(Deleted { offset: before, appended_ms: 0 });
            let sample = LogSample { log_start, deleted, missed_offset, oldest, ..LogSample::default() };
            watch.note_offset(group, BacklogStart { partition: P, offset: before }, 0);
            watch.note_sample(group, BacklogStart { partition: P, offset: after }, &sample, 0);
            watch.end_round(|_| false);
        }
        watch.get(group, P).unwrap().clone()
    }

    #[test]
    fn a_gap_in_the_first_sample_is_shown_but_is_no_confirmed_loss() {
        let state = |it: Track| (it.deleted, it.lost(), it.is_before_loss(), it.may_be_markers());
        let rounds = [(10, 10, 13, None), (10, 10, 13, Some(10)), (10, 10, 20, None)];
        assert_eq!(state(track(&rounds[..2], None)), (3, 0, false, true));
        assert_eq!(state(track(&rounds, None)), (10, 7, true, false));
        assert_eq!(state(track(&rounds, Some(Oldest::None { next: 20 }))), (3, 0, false, true), "only markers");
        assert_eq!(state(track(&[(10, 10, 500, None)], None)), (490, 0, false, false));
    }

    #[test]
    fn a_purge_right_after_a_commit_leaves_no_gap() {
        let purged = track(&[(10, 10, 0, None), (10, 50, 50, None)], None);
        assert_eq!((purged.is_before_loss(), purged.gap()), (false, None));
    }

    #[test]
    fn the_pace_is_the_longest_recent_wait_and_needs_two_moves() {
        let mut watch = Watch::default();
        let group = &"g".into();
        let mut commit = |offset: i64, now_ms: i64, next_waits_ms: i64| {
            watch.note_offset(group, BacklogStart { partition: P, offset }, now_ms);
            let track = watch.tracks.values_mut().next().unwrap();
            track.waited_ms = next_waits_ms;
            (track.usual_wait_ms(), track.commit_interval_ms())
        };
        assert_eq!(commit(0, 0, 90), (0, None));
        assert_eq!(commit(1, 100, 55), (90, None));
        assert_eq!(commit(2, 160, 1), (55, Some(60)));
        let later = Vec::from_iter((1..=8).map(|count| commit(2 + count, 160 + 5 * count, 1)));
        assert_eq!(later[6..], [(55, Some(5)), (1, Some(5))]);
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
