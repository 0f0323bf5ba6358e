//! Operations on ascending, disjoint lists of [`StateRange`].

use super::types::StateRange;
use std::collections::VecDeque;
use std::iter::from_fn;

/// Whether the ranges are ascending, disjoint, not empty and within `0..end`.
pub(super) fn are_valid(ranges: &[StateRange], end: i64) -> bool {
    let last = ranges
        .iter()
        .try_fold(-1, |previous, range| (previous < range.first && range.first <= range.last).then_some(range.last));
    last.is_some_and(|last| last < end)
}

/// Appends ranges, and joins neighbours that have the same state.
pub(super) fn append(ranges: &mut Vec<StateRange>, more: impl IntoIterator<Item = StateRange>) {
    for range in more {
        match ranges.last_mut() {
            Some(previous) if previous.last + 1 == range.first && previous.state == range.state => {
                previous.last = range.last
            }
            _ => ranges.push(range),
        }
    }
}

/// Removes the offsets below `bound` as it yields them, which may split a range.
pub(super) fn take_below(ranges: &mut VecDeque<StateRange>, bound: i64) -> impl Iterator<Item = StateRange> {
    from_fn(move || {
        let front = ranges.front_mut().filter(|front| front.first < bound)?;
        if front.last < bound {
            return ranges.pop_front();
        }
        let below = StateRange { last: bound - 1, ..*front };
        front.first = bound;
        Some(below)
    })
}

/// The ranges of both lists. Where they overlap, `changes` wins.
pub(super) fn overlay(base: Vec<StateRange>, changes: impl Iterator<Item = StateRange>) -> Vec<StateRange> {
    let mut result = Vec::with_capacity(base.len());
    let mut base = VecDeque::from(base);
    for change in changes {
        result.extend(take_below(&mut base, change.first));
        take_below(&mut base, change.last + 1).for_each(drop);
        result.push(change);
    }
    result.extend(base);
    result
}
