//! The memory budget for the request frames of a node. It is divided into four pools.
//!
//! | share | for | held |
//! |---|---|---|
//! | 1/32 | frames of up to [`TINY_BYTES`], when the next pool is full | as in the next pool |
//! | the rest of one half | small frames: up to [`FRAME_STEP_BYTES`] | while the frame arrives and is handled |
//! | 1/8 | the first step ([`FRAME_STEP_BYTES`]) of each large frame | until the whole frame is reserved |
//! | the rest | whole large frames | while the frame arrives and is handled |
//!
//! Almost all requests that keep a cluster working are small: heartbeats, fetches, commits and most
//! Produce requests. Clients that send large frames, however slowly, cannot take their memory. Nor
//! do heartbeats and Metadata requests queue behind producers that wait for the disk. Each pool
//! serves its waiters in FIFO order. A frame that is larger than its pool reserves all of the pool.
//!
//! Every frame in memory is counted. The pools cannot deadlock: a reader holds only the first step
//! while it waits to reserve a whole large frame, and once it has that it waits for no other pool.

use rookery_base::memory::{MemoryReservation, Pool};

/// A frame above this size is large. This many of its bytes must arrive before the rest is
/// reserved.
pub(super) const FRAME_STEP_BYTES: usize = 1 << 20;

/// A frame up to this size is tiny.
pub(super) const TINY_BYTES: usize = 8 << 10;

/// The memory for request frames, across all connections. Clones share it.
#[derive(Clone, Debug)]
pub struct RequestBudget {
    tiny: Pool,
    small: Pool,
    first_steps: Pool,
    large: Pool,
    /// The results of Produce requests that are written in parts. It overlaps the other pools, and
    /// no reader waits for it.
    part_results: Pool,
    /// The partitions of those requests that wait for followers. It also overlaps the other pools.
    part_waits: Pool,
    frame_max: usize,
}

impl RequestBudget {
    /// Creates a budget of `total` bytes.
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
    pub fn with_frame_max(self, bytes: usize) -> Self {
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
    pub(super) async fn take_large(&self, bytes: usize) -> MemoryReservation {
        self.large.take(bytes).await
    }

    /// Reserves memory for a whole frame of `bytes` bytes. Waits in FIFO order if there is none.
    pub async fn take(&self, bytes: usize) -> MemoryReservation {
        let part = if bytes <= FRAME_STEP_BYTES { &self.small } else { &self.large };
        tokio::select! {
            biased;
            taken = part.take(bytes) => taken,
            taken = self.tiny.take(bytes), if bytes <= TINY_BYTES => taken,
        }
    }

    /// Reserves memory for the first step of a large frame. Waits if there is none.
    pub(super) async fn take_first_step(&self) -> MemoryReservation {
        self.first_steps.take(FRAME_STEP_BYTES).await
    }

    /// The bytes that are currently reserved.
    pub fn in_use(&self) -> usize {
        [&self.tiny, &self.small, &self.first_steps, &self.large].map(Pool::in_use).iter().sum()
    }

    /// The number of frames that currently wait for memory.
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

    fn now(budget: &RequestBudget, bytes: usize) -> Option<MemoryReservation> {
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

    /// Otherwise a thousand clients could each have their first MiB in memory, uncounted.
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
