//! The bytes of all requests that a node works on: a budget of four parts.
//!
//! | part | for | how long |
//! |---|---|---|
//! | a thirty-second | frames of up to [`TINY_BYTES`] that find no room in the next | as those |
//! | the rest of a half | frames of up to [`FRAME_STEP_BYTES`] | while they arrive, and while a handler works on them |
//! | an eighth | the first step of larger ones | until there is room for the whole |
//! | the rest | larger ones | as the small ones |
//!
//! Almost everything that keeps a cluster alive is small (heartbeats, fetches, commits, most produces), and nothing that sends large frames, however
//! slowly, can take it any room; nor do heartbeats and metadata stand in line behind producers who wait for the disk. Each part is first come, first served. A frame that is larger than its part counts as all of it.
//!
//! Whatever is in memory is counted. Who waits for the whole of a large frame holds its first step, and who has the whole waits for nothing: so nobody
//! can wait in a circle.

use rookery_base::memory::{Held, Pool};

/// A frame of more than this is a large one. Of a large one, so much must have arrived before there is room for the rest of it.
pub(super) const FRAME_STEP_BYTES: usize = 1 << 20;

/// A frame of no more than this is a tiny one.
pub(super) const TINY_BYTES: usize = 8 << 10;

/// Bytes that requests may occupy, all connections together. Cloning shares it.
#[derive(Clone, Debug)]
pub struct RequestBudget {
    tiny: Pool,
    small: Pool,
    first_steps: Pool,
    large: Pool,
    /// The results of Produce requests that are written in parts. It overlaps the other pools, and
    /// no reader waits for it.
    part_results: Pool,
    /// Their partitions that wait for followers. It also overlaps the other pools.
    part_waits: Pool,
    frame_max: usize,
}

impl RequestBudget {
    /// A budget of so many bytes.
    pub fn new(total: usize) -> Self {
        let total = total.max(32);
        let (tiny, half, first_steps) = (total / 32, total / 2, total / 8);
        Self::of_parts([tiny, half - tiny, first_steps, total - half - first_steps])
    }

    pub(super) fn of_parts(parts: [usize; 4]) -> Self {
        let [tiny, small, first_steps, large] = parts.map(|bytes| Pool::new("requests", bytes));
        let part_results = Pool::new("requests", large.total());
        let part_waits = Pool::new("requests", large.total());
        Self { tiny, small, first_steps, large, part_results, part_waits, frame_max: usize::MAX }
    }

    /// Keeps frames of more than `bytes` from being held in memory (`oversized.rs`).
    pub(crate) fn with_frame_max(self, bytes: usize) -> Self {
        Self { frame_max: bytes, ..self }
    }

    pub(super) fn frame_max(&self) -> usize {
        self.frame_max
    }

    /// The size of one part of a larger Produce request. With the default shares, it is less than
    /// the backlog's bound.
    pub(super) fn part_bytes(&self) -> usize {
        self.large.total() / 4
    }

    pub(super) fn part_results(&self) -> &Pool {
        &self.part_results
    }

    pub(super) fn part_waits(&self) -> &Pool {
        &self.part_waits
    }

    /// Like [`take`](Self::take), but never from the memory of small frames.
    pub(super) async fn take_large(&self, bytes: usize) -> Held {
        self.large.take(bytes).await
    }

    /// Waits until there is room for a whole frame of so many bytes, and takes it. First come, first served.
    pub async fn take(&self, bytes: usize) -> Held {
        let part = if bytes <= FRAME_STEP_BYTES { &self.small } else { &self.large };
        tokio::select! {
            biased;
            taken = part.take(bytes) => taken,
            taken = self.tiny.take(bytes), if bytes <= TINY_BYTES => taken,
        }
    }

    /// Waits until there is room for the first step of a large frame, and takes it.
    pub(super) async fn take_first_step(&self) -> Held {
        self.first_steps.take(FRAME_STEP_BYTES).await
    }

    /// Bytes in use now.
    pub fn in_use(&self) -> usize {
        [&self.tiny, &self.small, &self.first_steps, &self.large].map(Pool::in_use).iter().sum()
    }

    /// Frames that wait for room now.
    pub fn waiting(&self) -> usize {
        // A frame that waits for `tiny` also waits for `small`.
        [&self.small, &self.first_steps, &self.large].map(Pool::waiting).iter().sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    const MIB: usize = 1 << 20;

    fn now(budget: &RequestBudget, bytes: usize) -> Option<Held> {
        Box::pin(budget.take(bytes)).now_or_never()
    }

    #[test]
    fn large_frames_and_those_that_wait_for_room_take_small_ones_none() {
        let budget = RequestBudget::new(8 * MIB);
        let larger_than_its_half = now(&budget, 100 * MIB).unwrap();
        assert_eq!(budget.in_use(), 3 * MIB);
        let mut waits = Box::pin(budget.take(MIB + 1));
        assert!((&mut waits).now_or_never().is_none());
        let small: Vec<_> = (0..4).map(|_| now(&budget, MIB / 16 * 15).unwrap()).collect();
        assert!(now(&budget, TINY_BYTES + 1).is_none(), "this half is spent as well");
        let tiny: Vec<_> = std::iter::from_fn(|| now(&budget, TINY_BYTES)).collect();
        assert_eq!(tiny.len(), 32, "but for tiny ones");
        drop(larger_than_its_half);
        assert!(waits.now_or_never().is_some() && now(&budget, 1).is_none());
        drop((small, tiny));
        assert_eq!(budget.in_use(), 0);
    }

    /// A thousand clients had their first megabyte in memory and counted nowhere.
    #[test]
    fn the_first_step_of_a_large_frame_is_held_while_it_waits_for_the_rest() {
        let budget = RequestBudget::new(16 * MIB);
        let large = now(&budget, 100 * MIB).unwrap();
        let first = |budget: &RequestBudget| Box::pin(budget.take_first_step()).now_or_never();
        let (one, _two) = (first(&budget).unwrap(), first(&budget).unwrap());
        assert!(first(&budget).is_none() && now(&budget, MIB).is_some(), "small ones are not held up");
        let mut rest = Box::pin(budget.take(2 * MIB));
        assert!((&mut rest).now_or_never().is_none());
        assert_eq!((budget.waiting(), budget.in_use()), (1, 8 * MIB));
        drop(large);
        assert!(rest.now_or_never().is_some());
        drop(one);
        assert!(first(&budget).is_some() && budget.waiting() == 0);
    }
}
