//! Time series of up to an hour, and a bounded table of them. NaN stands for a missing value.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

pub const STEP_MS: i64 = 10_000;
/// The number of samples in one hour.
pub const POINTS: usize = 360;
/// The factor by which a series' weight shrinks per sample. It halves in about six minutes.
const DECAY: f32 = 0.98;
/// A new key replaces a series only if it is this much larger, so that series do not alternate.
const ADMISSION_FACTOR: f32 = 2.0;

/// Unix time divided by [`STEP_MS`].
pub type Slot = i64;

/// Consecutive slots. Whatever a peer sends, there are at most [`POINTS`].
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Span {
    pub first: Slot,
    pub last: Slot,
}

impl Span {
    pub fn slots(self) -> RangeInclusive<Slot> {
        self.first.max(self.last.saturating_sub(POINTS as Slot - 1))..=self.last
    }

    pub fn points(self) -> usize {
        self.slots().count()
    }
}

/// The rows of a series over a [`Span`], one after the other.
#[derive(Default, Serialize, Deserialize)]
pub struct Rows<const N: usize>(Vec<f32>);

impl<const N: usize> Rows<N> {
    pub fn of(span: Span, row: impl Fn(Slot) -> Option<[f32; N]>) -> Self {
        Self(span.slots().flat_map(|slot| row(slot).unwrap_or([f32::NAN; N])).collect())
    }

    /// The row at a position in the span.
    pub fn get(&self, point: usize) -> Option<[f32; N]> {
        self.0.as_chunks::<N>().0.get(point).copied().filter(is_known)
    }
}

fn is_known<const N: usize>(row: &[f32; N]) -> bool {
    !row[0].is_nan()
}

/// The last [`POINTS`] rows of `N` values. It grows with its age, so short-lived keys cost little.
#[derive(Default)]
pub struct Series<const N: usize> {
    newest: Slot,
    /// The newest first.
    rows: Vec<[f32; N]>,
}

impl<const N: usize> Series<N> {
    /// The size of a full series.
    pub const BYTES: usize = POINTS * size_of::<[f32; N]>();

    pub fn newest(&self) -> Slot {
        self.newest
    }

    /// Stores the row of `slot`. A slot before the retained hour means that the clock was set back,
    /// and restarts the series.
    pub fn set(&mut self, slot: Slot, row: [f32; N]) {
        if self.rows.is_empty() || self.is_expired(slot) {
            *self = Self { newest: slot, rows: Vec::new() };
        }
        let added = (slot - self.newest).max(0) as usize;
        self.newest = self.newest.max(slot);
        let age = (self.newest - slot) as usize;
        let length = (self.rows.len() + added).clamp(age + 1, POINTS);
        self.rows.reserve_exact(length.next_power_of_two().min(POINTS) - self.rows.len());
        self.rows.resize(length, [f32::NAN; N]);
        self.rows.rotate_right(added);
        self.rows[..added].fill([f32::NAN; N]);
        self.rows[age] = row;
    }

    pub fn get(&self, slot: Slot) -> Option<[f32; N]> {
        let age = usize::try_from(self.newest.checked_sub(slot)?).ok()?;
        self.rows.get(age).copied().filter(is_known)
    }

    pub fn read(&self, span: Span) -> Rows<N> {
        Rows::of(span, |slot| self.get(slot))
    }

    fn is_expired(&self, slot: Slot) -> bool {
        self.newest.abs_diff(slot) >= POINTS as u64
    }
}

/// At most `capacity` series. When there are more keys, it keeps those with the largest values.
pub struct Table<K, const N: usize> {
    capacity: usize,
    entries: BTreeMap<K, Entry<N>>,
    /// Whether the last sample had keys that did not fit.
    pub is_truncated: bool,
}

#[derive(Default)]
struct Entry<const N: usize> {
    series: Series<N>,
    /// The decayed peak of the rows' sums.
    weight: f32,
}

impl<const N: usize> Entry<N> {
    fn set(&mut self, slot: Slot, row: [f32; N]) {
        self.series.set(slot, row);
        self.weight = self.weight.max(weight(&row));
    }
}

/// The size of a row, by which series compete for the table. It is positive, so that a live series
/// of zeros replaces one that has ended.
fn weight(row: &[f32]) -> f32 {
    1.0 + row.iter().sum::<f32>()
}

impl<K: Ord + Clone, const N: usize> Table<K, N> {
    pub fn new(capacity: usize) -> Self {
        Self { capacity, entries: BTreeMap::new(), is_truncated: false }
    }

    pub fn get(&self, key: &K) -> Option<&Series<N>> {
        self.entries.get(key).map(|entry| &entry.series)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&K, &Series<N>)> {
        self.entries.iter().map(|(key, entry)| (key, &entry.series))
    }

    /// How large each series has been recently.
    pub fn weights(&self) -> Vec<(K, f32)> {
        self.entries.iter().map(|(key, entry)| (key.clone(), entry.weight)).collect()
    }

    pub fn retain(&mut self, keep: impl Fn(&K) -> bool) {
        self.entries.retain(|key, _| keep(key));
    }

    /// Drops the series that hold only zeros and gaps.
    pub fn drop_zeros(&mut self) {
        self.entries.retain(|_, entry| entry.series.rows.as_flattened().iter().any(|value| *value > 0.0));
    }

    /// Adds one sample. The series that it omits get a gap.
    pub fn record(&mut self, slot: Slot, sample: impl IntoIterator<Item = (K, [f32; N])>) {
        self.entries.retain(|_, entry| {
            entry.weight *= DECAY;
            !entry.series.is_expired(slot)
        });
        let mut new = Vec::new();
        for (key, row) in sample {
            match self.entries.get_mut(&key) {
                Some(entry) => entry.set(slot, row),
                None => new.push((key, row)),
            }
        }
        self.is_truncated = self.entries.len() + new.len() > self.capacity;
        let mut heaviest_first = Vec::new();
        if self.is_truncated {
            new.sort_unstable_by(|a, b| weight(&b.1).total_cmp(&weight(&a.1)));
            heaviest_first = self.weights();
            heaviest_first.sort_unstable_by(|a, b| b.1.total_cmp(&a.1));
        }
        for (key, row) in new {
            if self.entries.len() >= self.capacity {
                let lightest = heaviest_first.pop_if(|(_, old)| *old * ADMISSION_FACTOR < weight(&row));
                let Some((evicted, _)) = lightest else { return };
                self.entries.remove(&evicted);
            }
            self.entries.entry(key).or_default().set(slot, row);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_grows_with_the_age_of_a_series_up_to_an_hour() {
        let mut series = Series::default();
        for points in 1..3 * POINTS {
            series.set(points as Slot, [1.0]);
            assert!(series.rows.capacity() <= POINTS.min(2 * points));
        }
    }

    #[test]
    fn rows_can_be_set_in_any_order() {
        let mut series = Series::default();
        let mut expected = BTreeMap::new();
        for slot in [1000, 990, 1003, 644, 1001, 1004, 1350, 991, 1709] {
            series.set(slot, [slot as f32]);
            expected.insert(slot, [slot as f32]);
            expected.retain(|slot, _| series.newest() - slot < POINTS as Slot);
            assert!((0..2000).all(|slot| series.get(slot) == expected.get(&slot).copied()), "after {slot}");
        }
    }
}
