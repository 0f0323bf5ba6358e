//! Tracks when this replica stored its records. Retention and compaction need that, because
//! producers choose the record timestamps.
//!
//! The times are wall-clock times, kept in memory only as *marks*: an end offset and its time.
//! Records that an open finds on disk count as stored at that open.
//!
//! # Invariants
//!
//! 1. Marks ascend by offset and never descend by time. The newest one reaches the log end.
//! 2. A record never counts as older than it is, unless the clock steps forward.
//! 3. A record counts as younger than it is by less than [`resolution_ms`] of its age. Marks are
//!    merged as they age, so a log that is written all the time has about 130 after a year.

use crate::append_times;
use std::ops::RangeInclusive;

/// The age up to which times are kept with a resolution of [`RECENT_RESOLUTION_MS`] or better.
pub(super) const RECENT_MS: i64 = 5 * 60 * 1000;
const RECENT_RESOLUTION_MS: i64 = 8 * FINEST_RESOLUTION_MS;
const FINEST_RESOLUTION_MS: i64 = 1000;

/// Every record below `end_offset` was stored at or before `time_ms`.
#[derive(Clone, Copy, Debug)]
struct Mark {
    end_offset: i64,
    time_ms: i64,
}

/// The arrival times of one log's records.
#[derive(Debug, Default)]
pub(super) struct Arrivals {
    marks: Vec<Mark>,
    found_end: i64,
}

/// Marks of this age are merged if they lie in the same interval of this length: at most a quarter
/// of the age. Each length is a multiple of the shorter ones, so errors do not add up.
fn resolution_ms(age_ms: i64) -> i64 {
    let resolution = append_times::resolution_ms(age_ms);
    if age_ms <= RECENT_MS { resolution.min(RECENT_RESOLUTION_MS) } else { resolution }
}

impl Arrivals {
    /// Records that an open has found the records below `end_offset`.
    pub(super) fn record_found(&mut self, end_offset: i64, now_ms: i64) {
        self.found_end = end_offset;
        self.record(end_offset, now_ms);
    }

    /// The records below the result may have arrived at any time before the open.
    pub(super) fn found_end(&self) -> i64 {
        self.found_end
    }

    /// Records that the log has grown to `end_offset`.
    pub(super) fn record(&mut self, end_offset: i64, now_ms: i64) {
        self.follow_clock(now_ms);
        match self.marks.last_mut() {
            Some(last) if last.time_ms / FINEST_RESOLUTION_MS >= now_ms / FINEST_RESOLUTION_MS => {
                *last = Mark { end_offset, time_ms: last.time_ms.max(now_ms) };
            }
            _ => {
                self.marks.dedup_by(|later, earlier| {
                    let resolution = resolution_ms(now_ms.saturating_sub(later.time_ms));
                    let is_merged = earlier.time_ms / resolution == later.time_ms / resolution;
                    if is_merged {
                        *earlier = *later;
                    }
                    is_merged
                });
                self.marks.push(Mark { end_offset, time_ms: now_ms });
            }
        }
    }

    /// Forgets the records at and above `end_offset`.
    pub(super) fn truncate(&mut self, end_offset: i64) {
        self.found_end = self.found_end.min(end_offset);
        let spanning = self.marks.partition_point(|mark| mark.end_offset < end_offset);
        self.marks.truncate(spanning + 1);
        if let Some(mark) = self.marks.get_mut(spanning) {
            mark.end_offset = end_offset;
        }
    }

    /// The offset below which every record has been stored for at least `age_ms`.
    pub(super) fn stored_for(&mut self, age_ms: i64, now_ms: i64) -> i64 {
        self.follow_clock(now_ms);
        let old = self.marks.partition_point(|mark| now_ms.saturating_sub(mark.time_ms) >= age_ms);
        self.marks[..old].last().map_or(0, |mark| mark.end_offset)
    }

    /// The times between which the record at `offset` arrived. By invariant 3, that was in its
    /// mark's interval, and after the previous mark.
    pub(super) fn interval_of(&self, offset: i64, now_ms: i64) -> RangeInclusive<i64> {
        let (earlier, later) = self.marks.split_at(self.marks.partition_point(|mark| mark.end_offset <= offset));
        let latest = later.first().map_or(now_ms, |mark| mark.time_ms);
        let resolution = resolution_ms(now_ms.saturating_sub(latest));
        let earliest = earlier.last().map_or(0, |mark| mark.time_ms).max(latest / resolution * resolution);
        earliest.min(latest)..=latest
    }

    /// Keeps a clock that was set back from stopping retention for as long. The margin is for
    /// callers that read the clock a while ago.
    fn follow_clock(&mut self, now_ms: i64) {
        let latest = now_ms.saturating_add(RECENT_MS);
        for mark in self.marks.iter_mut().rev().take_while(|mark| mark.time_ms > latest) {
            mark.time_ms = latest;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: i64 = 86_400_000;

    #[test]
    fn ages_are_never_overstated_and_understated_by_less_than_the_resolution() {
        const STEP_MS: i64 = 130;
        let mut arrivals = Arrivals::default();
        for offset in 0..20_000 {
            let now_ms = offset * STEP_MS;
            arrivals.record(offset + 1, now_ms);
            for (age_ms, error_ms) in [(500, 1000), (20_000, 4000), (RECENT_MS, 8000), (1_200_000, 300_000)] {
                let exact = |age_ms: i64| ((now_ms - age_ms).div_euclid(STEP_MS) + 1).max(0);
                let found = arrivals.stored_for(age_ms, now_ms);
                assert!((exact(age_ms + error_ms)..=exact(age_ms)).contains(&found), "{age_ms} at {now_ms}: {found}");
            }
        }
    }

    #[test]
    fn the_interval_of_a_record_holds_its_arrival_and_is_a_quarter_of_its_age_at_most() {
        let time_of = |offset: i64| offset * 130 + offset / 5000 * DAY_MS;
        let mut arrivals = Arrivals::default();
        (0..20_000).for_each(|offset| arrivals.record(offset + 1, time_of(offset)));
        let now_ms = time_of(19_999);
        for offset in 0..20_000 {
            let interval = arrivals.interval_of(offset, now_ms);
            assert!(interval.contains(&time_of(offset)), "{offset}: {interval:?}");
            assert!(interval.end() - interval.start() <= ((now_ms - time_of(offset)) / 4).max(1000), "{offset}");
        }
    }

    #[test]
    fn a_year_of_appends_takes_about_130_marks() {
        let mut arrivals = Arrivals::default();
        // Appends are denser than the resolution at every age.
        let mut age_ms = 365 * DAY_MS;
        let mut end_offset = 0;
        while age_ms > 0 {
            end_offset += 1;
            arrivals.record(end_offset, 365 * DAY_MS - age_ms);
            age_ms -= (age_ms / 100).max(500);
        }
        assert!((120..140).contains(&arrivals.marks.len()), "{}", arrivals.marks.len());
    }

    #[test]
    fn records_that_replace_truncated_ones_have_their_own_time() {
        let mut arrivals = Arrivals::default();
        arrivals.record(10, 0);
        arrivals.record(20, 5000);
        arrivals.truncate(4);
        arrivals.record(30, 9000);
        assert_eq!(arrivals.stored_for(1000, 9000), 4);
        assert_eq!(arrivals.stored_for(1000, 10_000), 30);
    }

    #[test]
    fn a_clock_that_is_set_back_delays_by_five_minutes_at_most() {
        let mut arrivals = Arrivals::default();
        arrivals.record(10, 365 * DAY_MS);
        assert_eq!(arrivals.stored_for(1000, DAY_MS), 0);
        assert_eq!(arrivals.stored_for(1000, DAY_MS + RECENT_MS + 1000), 10);
    }
}
