//! Decides when a pass is due, and whether it walks the index. Does no I/O.
//!
//! | a pass is due when | so that |
//! |---|---|
//! | the time that the last one set has come | unfinished and postponed work is done |
//! | commits have written many index changes | their space returns without any deletion |
//! | free space has fallen too low for the garbage | space returns before writes are refused |
//! | a shortage begins | writes resume |
//!
//! Other passes follow deletions. A walk reads the whole index, so they walk a large one only if
//! enough was deleted, or space is scarce. Otherwise they set a time. The counts are estimates, and
//! never decide what is removed.

use super::selection::{AGE_MIN, GARBAGE_MIN, crowds};
use super::{MIB, SpacePressure};
use std::time::{Duration, Instant};

/// An index of this size is walked after any deletion.
pub(super) const SMALL_INDEX: u64 = 16 * MIB;
/// A larger one is walked once this many times its size is deleted,
const DELETED_PER_INDEX: u64 = 4;
/// or one in this many bytes of the store.
const STORED_PER_DELETED: u64 = 16;
/// Smaller deletions wait for this long, or for [`DELAY_PER_WALK`] times the last walk.
const DELAY_MIN: Duration = Duration::from_secs(300);
const DELAY_PER_WALK: u32 = 100;

/// What a store has been notified of, across its generations.
#[derive(Clone, Copy)]
pub struct SpaceState {
    pub pressure: SpacePressure,
    /// The free bytes at the last measurement.
    pub available: u64,
    /// Bytes of all batches that were ever deleted or replaced.
    pub deleted: u64,
}

impl Default for SpaceState {
    fn default() -> Self {
        Self { pressure: SpacePressure::default(), available: u64::MAX, deleted: 0 }
    }
}

impl SpaceState {
    pub(super) fn usable(self) -> u64 {
        self.pressure.usable(self.available)
    }
}

/// The time for the next pass, and the results of the last one that walked.
pub(super) struct Schedule {
    pub at: Option<Instant>,
    /// A pass is due once `Engine::changes_written` exceeds this.
    pub changes: u64,
    pub was_short: bool,
    /// The part of [`SpaceState::deleted`] that the walk has certainly seen.
    pub deleted: u64,
    /// Bytes that were left in segments and tables.
    pub garbage: u64,
    /// The most bytes that were free above the watermark since then.
    pub usable: u64,
    pub walked: Duration,
}

impl Schedule {
    /// Schedules a first pass, for garbage that earlier generations have left.
    pub fn new(now: Instant) -> Self {
        Self {
            at: Some(now + AGE_MIN),
            changes: GARBAGE_MIN,
            was_short: false,
            deleted: 0,
            garbage: 0,
            usable: 0,
            walked: Duration::ZERO,
        }
    }

    /// `changes` is `Engine::changes_written`.
    pub fn is_due(&mut self, space: SpaceState, changes: u64, now: Instant) -> bool {
        self.usable = self.usable.max(space.usable());
        // Garbage that cannot be freed must not cause one walk after another.
        let has_fallen = space.usable() < self.usable / 4 * 3;
        self.at.is_some_and(|at| at <= now)
            || changes > self.changes
            || (has_fallen && crowds(self.garbage + self.unseen(space) + changes, space.usable()))
            || (space.pressure.is_short && !self.was_short)
    }

    fn unseen(&self, space: SpaceState) -> u64 {
        space.deleted.saturating_sub(self.deleted)
    }

    /// Whether a pass that is not due walks an index of `index` bytes, in a store of `stored`.
    pub fn is_worth_a_walk(&self, space: SpaceState, index: u64, stored: u64) -> bool {
        space.pressure.is_short
            || index <= SMALL_INDEX
            || self.unseen(space) >= (index * DELETED_PER_INDEX).min(stored / STORED_PER_DELETED)
            || crowds(self.unseen(space), space.usable())
    }

    pub fn postpone_walk(&mut self, now: Instant) {
        let latest = now + DELAY_MIN.max(self.walked * DELAY_PER_WALK);
        self.at = Some(self.at.map_or(latest, |at| at.min(latest)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_deletions_wait_until_they_add_up_or_space_or_time_runs_out() {
        let now = Instant::now();
        let mut schedule = Schedule { at: None, ..Schedule::new(now) };
        let space =
            |deleted, free| SpaceState { deleted: deleted * MIB, available: free * MIB, ..SpaceState::default() };
        let walks = |space, index| schedule.is_worth_a_walk(space, index * MIB, 16_000 * MIB);
        assert!(walks(space(0, 9000), 16));
        assert!(!walks(space(399, 9000), 100) && walks(space(400, 9000), 100));
        assert!(!walks(space(999, 9000), 16_000) && walks(space(1000, 9000), 16_000));
        assert!(walks(space(100, 700), 100));

        schedule.postpone_walk(now);
        schedule.postpone_walk(now + DELAY_MIN / 2);
        assert_eq!([9000, 800, 799].map(|free| schedule.is_due(space(100, free), 0, now)), [false, false, true]);
        assert!(schedule.is_due(space(1, 9000), 0, now + DELAY_MIN));
        schedule.usable = 800 * MIB;
        assert_eq!([600, 599].map(|free| schedule.is_due(space(100, free), 0, now)), [false, true]);
    }
}
