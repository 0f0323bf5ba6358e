//! Decides when a pass of the garbage collector is due, and whether it *walks* (scans) the index.
//! Does no I/O. A pass also *sorts* small batches by log. A *shortage* is a lack of disk space.
//!
//! | a pass is due when | so that |
//! |---|---|
//! | the time that the last one set has come | unfinished and postponed work is done |
//! | commits have written many index changes | their space returns without any deletion |
//! | free space has fallen too low for the garbage | space returns before writes are refused |
//! | a shortage begins | writes resume |
//! | a segment's worth of small batches is written | they are sorted |
//! | small batches have stopped coming, or ten minutes have passed | a **flush** seals the journal and sorts the rest |
//!
//! Other passes follow deletions. In a store without runs (lists of what each segment holds) they
//! have to walk the whole index, so they walk a large one only if enough was deleted, or space is
//! scarce. Otherwise they set a time. The counts are estimates, and never decide what is removed.

use super::selection::{AGE_MIN, GARBAGE_MIN, is_too_much_garbage};
use super::sorter::{SORTED_MIN, WAIT_MAX};
use super::{MIB, SpacePressure};
use crate::journal::SEGMENT_BYTES;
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

/// The disk space and deletions that were reported to a store, across its generations.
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

    /// Whether a pass is due. `changes` is `Engine::changes_written`.
    pub fn is_due(&mut self, space: SpaceState, changes: u64, now: Instant) -> bool {
        self.usable = self.usable.max(space.usable());
        // Garbage that cannot be freed must not cause one walk after another.
        let has_fallen = space.usable() < self.usable / 4 * 3;
        self.at.is_some_and(|at| at <= now)
            || changes > self.changes
            || (has_fallen && is_too_much_garbage(self.garbage + self.unseen(space) + changes, space.usable()))
            || (space.pressure.is_short && !self.was_short)
    }

    /// The bytes deleted since the last walk.
    fn unseen(&self, space: SpaceState) -> u64 {
        space.deleted.saturating_sub(self.deleted)
    }

    /// Whether a pass that is not due walks an index of `index` bytes, in a store of `stored`.
    pub fn is_worth_a_walk(&self, space: SpaceState, index: u64, stored: u64) -> bool {
        space.pressure.is_short
            || index <= SMALL_INDEX
            || self.unseen(space) >= (index * DELETED_PER_INDEX).min(stored / STORED_PER_DELETED)
            || is_too_much_garbage(self.unseen(space), space.usable())
    }

    pub fn postpone_walk(&mut self, now: Instant) {
        let latest = now + DELAY_MIN.max(self.walked * DELAY_PER_WALK);
        self.at = Some(self.at.map_or(latest, |at| at.min(latest)));
    }
}

/// A flush follows once at least [`IDLE_FLUSH_MIN`] bytes were written, and then almost nothing for
/// this long.
const IDLE_FOR: Duration = Duration::from_secs(5);
const IDLE_FLUSH_MIN: u64 = 4 * MIB;
const IDLE_BYTES_MAX: u64 = 256 << 10;
/// While producers need the disk's bandwidth, the sorter takes one chunk in this time.
const YIELD_FOR: Duration = Duration::from_secs(60);

/// The writer's counters at one time.
#[derive(Clone, Copy)]
pub(super) struct WriteLoad {
    pub at: Instant,
    pub small_bytes: u64,
    pub bulk_time: Duration,
}

/// When the sorter runs.
pub(super) struct SortSchedule {
    now: WriteLoad,
    last_pass: WriteLoad,
    last_flush: WriteLoad,
    /// Almost nothing was written since.
    last_write: WriteLoad,
    /// The start of the interval that decides `saturated_since` next.
    sample: WriteLoad,
    /// Set while large commits take most of the time.
    saturated_since: Option<Instant>,
    /// Set until a flush has left nothing to sort. A store begins with one.
    pub is_flushing: bool,
}

impl SortSchedule {
    pub fn new(now: WriteLoad) -> Self {
        Self {
            now,
            last_pass: now,
            last_flush: now,
            last_write: now,
            sample: now,
            saturated_since: None,
            is_flushing: true,
        }
    }

    /// Sets the time and the counters for the calls that follow.
    pub fn advance(&mut self, now: WriteLoad) -> &mut Self {
        self.now = now;
        if now.small_bytes - self.last_write.small_bytes > IDLE_BYTES_MAX {
            self.last_write = now;
        }
        let interval = now.at - self.sample.at;
        if interval >= Duration::from_secs(1) {
            let is_saturated = now.bulk_time - self.sample.bulk_time > interval / 2;
            self.saturated_since = is_saturated.then(|| self.saturated_since.unwrap_or(now.at));
            self.sample = now;
        }
        self
    }

    /// Whether the sorter waits, because producers need the disk's bandwidth.
    pub fn yields(&self) -> bool {
        self.saturated_since.is_some_and(|since| self.now.at < since + YIELD_FOR)
    }

    fn is_flush_due(&self) -> bool {
        let written = self.now.small_bytes - self.last_flush.small_bytes;
        (written >= IDLE_FLUSH_MIN && self.now.at >= self.last_write.at + IDLE_FOR)
            || (written >= SORTED_MIN && self.now.at >= self.last_flush.at + WAIT_MAX)
    }

    pub fn is_due(&self) -> bool {
        !self.yields() && (self.is_flush_due() || self.now.small_bytes - self.last_pass.small_bytes >= SEGMENT_BYTES)
    }

    /// Returns whether the pass begins a flush.
    pub fn begin_pass(&mut self) -> bool {
        let begins_flush = self.is_flush_due();
        self.last_pass = self.now;
        if begins_flush {
            self.last_flush = self.now;
            self.is_flushing = true;
        }
        begins_flush
    }

    /// Records a turn of the sorter.
    pub fn end_turn(&mut self, had_work: bool) {
        self.is_flushing &= had_work;
        self.saturated_since = self.saturated_since.map(|_| self.now.at);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sorter_yields_to_saturating_producers_but_never_starves_and_flushes_after_them() {
        let start = Instant::now();
        let load = |second: u64| WriteLoad {
            at: start + Duration::from_secs(second),
            small_bytes: second.min(130) * 100 * MIB,
            bulk_time: Duration::from_millis(second.min(130) * 900),
        };
        let mut schedule = SortSchedule::new(load(0));
        let mut passes = Vec::new();
        for second in 1..2000 {
            if schedule.advance(load(second)).is_due() {
                passes.push((second, schedule.begin_pass()));
                schedule.end_turn(true);
            }
        }
        assert_eq!(passes, [(61, false), (121, false), (131, false), (135, true)]);
    }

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
