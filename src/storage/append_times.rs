//! [`AppendTimes`]: when the records of a partition were appended. Their timestamps do not show
//! that, because producers set them.
//!
//! Lag in seconds counts from these wall-clock times. They are stored in the partition's metadata,
//! and a replica that copies old records takes them from its leader. They can delay compaction, but
//! justify no deletion: that counts from the arrival on this replica (`partition_log/arrivals.rs`).
//!
//! # Invariants
//!
//! 1. Spans ascend by offset, and there are at most [`SPANS_MAX`]. Their times follow the clock,
//!    also backwards, so a wrong clock affects only the records that were appended under it.
//! 2. A record's interval contains the time of its append, unless the clock was wrong.
//! 3. The interval of an observed append is at most a second or a quarter of its age long. That of
//!    any other record begins with the interval before it.
//!
//! # Encoding
//!
//! The number of spans, then three numbers for each: its end offset minus the previous span's, its
//! earliest time minus the previous span's latest, and its length in milliseconds. All are
//! zigzag varints. A log that is written all the time has about 70 spans after a week.

use bytes::{Buf, BufMut};
use std::ops::{Range, RangeInclusive};

/// Only a clock that jumps back and forth reaches this.
const SPANS_MAX: usize = 160;
const FINEST_RESOLUTION_MS: i64 = 1000;
/// A time that is further ahead comes from a wrong clock, and bounds nothing.
const CLOCK_SKEW_MAX_MS: i64 = 5 * 60 * 1000;

/// The records from the previous span's end to `end_offset` were appended between these times.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Span {
    end_offset: i64,
    earliest_ms: i64,
    latest_ms: i64,
}

/// Coarse append times of one partition's records, in milliseconds since 1970.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AppendTimes {
    spans: Vec<Span>,
}

/// The largest power of two in seconds that is at most a quarter of the age. Each result is a
/// multiple of the smaller ones, so the errors of successive merges do not add up.
pub(crate) fn resolution_ms(age_ms: i64) -> i64 {
    FINEST_RESOLUTION_MS << (age_ms / 4 / FINEST_RESOLUTION_MS).max(1).ilog2()
}

impl Span {
    fn has_same_times(&self, other: &Self, resolution_ms: i64) -> bool {
        self.earliest_ms / resolution_ms == other.earliest_ms / resolution_ms
            && self.latest_ms / resolution_ms == other.latest_ms / resolution_ms
    }

    fn absorb(&mut self, later: &Self) {
        self.end_offset = later.end_offset;
        self.earliest_ms = self.earliest_ms.min(later.earliest_ms);
        self.latest_ms = self.latest_ms.max(later.latest_ms);
    }
}

impl AppendTimes {
    /// Whether no record has a time.
    pub fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    /// The offset after the last record that has a time.
    pub(crate) fn end_offset(&self) -> i64 {
        self.spans.last().map_or(0, |last| last.end_offset)
    }

    /// The time of the last append.
    pub(crate) fn latest_ms(&self) -> Option<i64> {
        self.spans.last().map(|last| last.latest_ms)
    }

    /// The first offset from `start` on that may have been appended after `time_ms`, among those
    /// whose interval has a known beginning.
    pub(crate) fn first_known_after(&self, time_ms: i64, start: i64) -> Option<i64> {
        let is_later = |span: &Span| span.end_offset > start && span.earliest_ms > 0 && span.latest_ms > time_ms;
        let earlier = &self.spans[..self.spans.iter().position(is_later)?];
        Some(earlier.last().map_or(start, |span| span.end_offset.max(start)))
    }

    /// Records an append. Offsets that already have a time keep it.
    pub(crate) fn record(&mut self, offsets: Range<i64>, now_ms: i64) {
        self.cover(offsets.start, now_ms);
        self.push(Span { end_offset: offsets.end, earliest_ms: now_ms, latest_ms: now_ms });
    }

    /// Records only that the offsets below `end_offset` were appended by `latest_ms`.
    pub(crate) fn cover(&mut self, end_offset: i64, latest_ms: i64) {
        self.push(self.unobserved(end_offset, latest_ms));
    }

    fn unobserved(&self, end_offset: i64, latest_ms: i64) -> Span {
        let earliest_ms = self.spans.last().map_or(0, |last| last.earliest_ms).min(latest_ms);
        Span { end_offset, earliest_ms, latest_ms }
    }

    /// Takes constant time, except once a second.
    fn push(&mut self, span: Span) {
        if span.end_offset <= self.end_offset() {
            return;
        }
        if let Some(last) = self.spans.last_mut().filter(|last| last.has_same_times(&span, FINEST_RESOLUTION_MS)) {
            return last.absorb(&span);
        }
        self.spans.dedup_by(|later, earlier| {
            let is_merged =
                earlier.has_same_times(later, resolution_ms(span.latest_ms.saturating_sub(later.latest_ms)));
            if is_merged {
                earlier.absorb(later);
            }
            is_merged
        });
        if self.spans.len() >= SPANS_MAX {
            let second = self.spans.remove(1);
            self.spans[0].absorb(&second);
        }
        self.spans.push(span);
    }

    /// Forgets the records at and above `end_offset`.
    pub(crate) fn truncate(&mut self, end_offset: i64) {
        let spanning = self.spans.partition_point(|span| span.end_offset < end_offset);
        self.spans.truncate(if end_offset > 0 { spanning + 1 } else { 0 });
        if let Some(span) = self.spans.get_mut(spanning) {
            span.end_offset = end_offset;
        }
    }

    /// The times of `offsets`.
    pub(crate) fn within(&self, offsets: Range<i64>) -> Self {
        let first = self.spans.partition_point(|span| span.end_offset <= offsets.start);
        let mut part = Self { spans: self.spans[first..].to_vec() };
        part.truncate(offsets.end);
        part
    }

    /// Replaces the times from `offset` on with those of another replica.
    pub(crate) fn replace_from(&mut self, offset: i64, other: &Self) {
        let Some(first) = other.spans.first() else { return };
        self.truncate(offset);
        self.cover(offset, first.latest_ms);
        other.spans.iter().for_each(|span| self.push(*span));
    }

    /// The times between which `offset` was appended. The interval is never empty, and ends by
    /// `now_ms`.
    pub(crate) fn interval_of(&self, offset: i64, now_ms: i64) -> RangeInclusive<i64> {
        let found = self.spans.get(self.spans.partition_point(|span| span.end_offset <= offset));
        let span = found.copied().unwrap_or_else(|| self.unobserved(offset, now_ms));
        let is_plausible = span.earliest_ms <= now_ms.saturating_add(CLOCK_SKEW_MAX_MS);
        let earliest_ms = if is_plausible { span.earliest_ms } else { 0 };
        earliest_ms.min(now_ms)..=span.latest_ms.min(now_ms)
    }

    /// Appends the encoding that the module describes.
    pub fn encode(&self, out: &mut impl BufMut) {
        put_varint(out, self.spans.len() as i64);
        let mut previous = Span::default();
        for span in &self.spans {
            put_varint(out, span.end_offset - previous.end_offset);
            put_varint(out, span.earliest_ms.wrapping_sub(previous.latest_ms));
            put_varint(out, span.latest_ms.wrapping_sub(span.earliest_ms));
            previous = *span;
        }
    }

    /// `None` if `input` does not begin with a valid encoding.
    pub fn decode(input: &mut impl Buf) -> Option<Self> {
        let count = usize::try_from(get_varint(input)?).ok().filter(|count| *count <= SPANS_MAX)?;
        let mut spans = Vec::with_capacity(count);
        let mut previous = Span::default();
        for _ in 0..count {
            let end_offset = previous.end_offset.checked_add(get_varint(input)?)?;
            let earliest_ms = previous.latest_ms.wrapping_add(get_varint(input)?);
            let latest_ms = earliest_ms.wrapping_add(get_varint(input)?);
            if end_offset <= previous.end_offset || latest_ms < earliest_ms {
                return None;
            }
            previous = Span { end_offset, earliest_ms, latest_ms };
            spans.push(previous);
        }
        Some(Self { spans })
    }
}

fn put_varint(out: &mut impl BufMut, value: i64) {
    let mut rest = ((value << 1) ^ (value >> 63)).cast_unsigned();
    while rest >= 0x80 {
        out.put_u8(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.put_u8(rest as u8);
}

fn get_varint(input: &mut impl Buf) -> Option<i64> {
    let mut zigzag = 0_u64;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = input.try_get_u8().ok()?;
        zigzag |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed());
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: i64 = 86_400_000;
    const T0: i64 = 20_000 * DAY_MS;

    fn encoded(times: &AppendTimes) -> Vec<u8> {
        let mut bytes = Vec::new();
        times.encode(&mut bytes);
        assert_eq!(AppendTimes::decode(&mut &bytes[..]).as_ref(), Some(times));
        bytes
    }

    #[test]
    fn the_interval_of_a_record_holds_its_append_and_is_a_quarter_of_its_age_at_most() {
        let time_of = |offset: i64| T0 + offset * 130 + offset / 5000 * DAY_MS;
        let mut times = AppendTimes::default();
        (0..20_000).for_each(|offset| times.record(offset..offset + 1, time_of(offset)));
        let now_ms = time_of(19_999);
        for offset in 0..20_000 {
            let interval = times.interval_of(offset, now_ms);
            assert!(interval.contains(&time_of(offset)), "{offset}: {interval:?}");
            assert!(interval.end() - interval.start() <= ((now_ms - time_of(offset)) / 4).max(1000), "{offset}");
        }
    }

    #[test]
    fn a_week_of_appends_takes_a_few_hundred_bytes() {
        let mut times = AppendTimes::default();
        // Appends are denser than the resolution at every age.
        let mut age_ms = 7 * DAY_MS;
        while age_ms > 0 {
            times.record(times.end_offset()..7 * DAY_MS - age_ms + 1, T0 - age_ms);
            age_ms -= (age_ms / 100).max(500);
        }
        assert!((60..90).contains(&times.spans.len()), "{}", times.spans.len());
        assert!(encoded(&times).len() < 800);
    }

    #[test]
    fn an_unobserved_record_lies_between_its_neighbours() {
        let mut times = AppendTimes::default();
        times.cover(1, T0);
        times.record(1..2, T0 + DAY_MS);
        times.cover(3, T0 + 2 * DAY_MS);
        times.record(4..5, T0 + 3 * DAY_MS);
        let day = |day: i64| T0 + day * DAY_MS;
        let expected = [0..=T0, day(1)..=day(1), day(1)..=day(2), day(1)..=day(3), day(3)..=day(3), day(3)..=day(4)];
        assert_eq!([0, 1, 2, 3, 4, 5].map(|offset| times.interval_of(offset, day(4))), expected);
    }

    #[test]
    fn a_wrong_clock_affects_only_its_own_records_and_the_size_stays_bounded() {
        let mut times = AppendTimes::default();
        for (offset, now_ms) in (0..).zip([T0, T0 + 365 * DAY_MS, 5, T0 + DAY_MS]) {
            times.record(offset..offset + 1, now_ms);
        }
        let now_ms = T0 + 2 * DAY_MS;
        let expected = [T0..=T0, 0..=now_ms, 5..=5, T0 + DAY_MS..=T0 + DAY_MS];
        assert_eq!([0, 1, 2, 3].map(|offset| times.interval_of(offset, now_ms)), expected);
        (4..1000).for_each(|offset| times.record(offset..offset + 1, T0 + offset % 2 * DAY_MS));
        assert_eq!(times.spans.len(), SPANS_MAX);
        encoded(&times);
    }

    #[test]
    fn malformed_bytes_are_refused() {
        let too_many = [0xc2, 0x02];
        let (same_offset, negative_length, endless) = ([2, 0, 0, 0], [2, 2, 0, 1], [0xff; 11]);
        for mut bytes in [&[][..], &[1], &[2, 2, 0], &too_many, &same_offset, &negative_length, &endless] {
            assert_eq!(AppendTimes::decode(&mut bytes), None);
        }
    }
}
