//! Counts repeated changes, to distinguish an operator's occasional request from the same request
//! that a client sends routinely. A *series* is the changes of one resource by one client.
//!
//! Only the first changes of a series are recorded. A series that pauses is forgotten, and so are
//! the oldest ones if there are too many. Forgetting causes more entries, never fewer.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, Hash, RandomState};
use std::mem::take;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

const RECORDED_MAX: u8 = 5;
/// A series survives a pause of one generation, and is forgotten within three.
const GENERATION: Duration = Duration::from_secs(3600);
const GENERATION_SERIES_MAX: usize = 50_000;

/// Identifies the changes of one resource by one client.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SeriesId(u64);

impl SeriesId {
    pub fn of(key: impl Hash) -> Self {
        static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        Self(HASHER.hash_one(key))
    }
}

/// The number of recorded changes in each series.
#[derive(Default)]
pub(super) struct SeriesCounts {
    current: BTreeMap<SeriesId, u8>,
    previous: BTreeMap<SeriesId, u8>,
    current_since: Option<Instant>,
}

impl SeriesCounts {
    pub fn is_routine(&mut self, id: SeriesId, now: Instant) -> bool {
        *self.touch(id, now) >= RECORDED_MAX
    }

    pub fn count(&mut self, id: SeriesId, now: Instant) {
        let count = self.touch(id, now);
        *count = count.saturating_add(1);
    }

    pub fn forget(&mut self, id: SeriesId) {
        self.current.remove(&id);
        self.previous.remove(&id);
    }

    fn touch(&mut self, id: SeriesId, now: Instant) -> &mut u8 {
        let age = now.saturating_duration_since(*self.current_since.get_or_insert(now));
        if age >= GENERATION * 2 {
            self.current.clear();
        }
        if age >= GENERATION || self.current.len() >= GENERATION_SERIES_MAX {
            self.previous = take(&mut self.current);
            self.current_since = Some(now);
        }
        self.current.entry(id).or_insert_with(|| self.previous.remove(&id).unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_series_stays_routine_until_it_pauses_and_memory_is_bounded() {
        let mut counts = SeriesCounts::default();
        let mut now = Instant::now();
        let consumer = SeriesId::of("consumer");
        (0..RECORDED_MAX).for_each(|_| counts.count(consumer, now));
        for _ in 0..1000 {
            now += GENERATION - Duration::from_secs(1);
            assert!(counts.is_routine(consumer, now));
        }
        assert!(!counts.is_routine(consumer, now + GENERATION * 2));
        (0..GENERATION_SERIES_MAX * 3).for_each(|other| counts.count(SeriesId::of(other), now));
        assert!(counts.current.len() + counts.previous.len() <= GENERATION_SERIES_MAX * 2);
    }
}
