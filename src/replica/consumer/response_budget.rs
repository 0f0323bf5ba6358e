//! Bounds the memory of consumers' fetch responses, from before their records are read until they
//! are written to the socket.
//!
//! A response keeps its records in memory until the consumer has received them, even if the tail
//! cache has evicted them. A thousand slow consumers would hold a thousand responses. So each fetch
//! reserves bytes from one node-wide budget before it reads. It releases the unused part after the
//! read, and the rest when the response is written or dropped. A parked fetch holds nothing.
//!
//! The budget has three pools, so that slow readers of large batches cannot delay other consumers.
//! A response takes the first pool that accepts it and has capacity. If none has, it waits for all
//! that accept it; each is first come, first served.
//!
//! | pool | share | accepts a first batch of | size of the response |
//! |---|---|---|---|
//! | general | 3/4 | any size | a sixteenth of the free budget, or [`LEAST`] if that is more |
//! | medium | 3/16 | the default `max.message.bytes` | [`LEAST`] |
//! | small | 1/16 | [`SMALL`] | [`SMALL`] |
//!
//! A response always has its first batch (KIP-74). If that is larger than the reservation, the
//! fetch releases everything, reserves the batch's size and reads again. No fetch waits while it
//! holds bytes, and every wait ends, because a slow client is disconnected when its pool has a
//! waiter. [Read-ahead](super::read_ahead) uses only spare capacity, for a few seconds.

use futures_util::future::select_all;
use rookery_base::memory::{MemoryReservation, Pool};

/// The smallest limit on a response while the general or the medium pool has capacity.
pub const LEAST: usize = 1 << 20;
/// The limit on a response from the small pool. A socket's send buffer usually takes this much at
/// once, so slow readers do not hold that pool.
pub const SMALL: usize = 64 << 10;
/// The largest batch in the medium pool. The default `max.message.bytes` is just above 1 MiB.
const MEDIUM_BATCH_MAX: usize = LEAST + (1 << 10);
/// One response may take `1 / SHARE` of the free bytes.
const SHARE: usize = 16;
/// Read-ahead gets nothing if more than `1 / SPARE_DIVISOR` of the budget would be in use.
const SPARE_DIVISOR: usize = 4;

/// Whether a response with `bytes` of its limit `capacity` should end at a batch that does not fit.
/// Continuing would read a batch from disk for each further partition, mostly in vain. A response
/// that is less than half full does continue, so that one large batch cannot keep it small.
pub(crate) fn is_full(bytes: usize, capacity: usize) -> bool {
    bytes >= capacity / 2
}

/// A node's memory budget for fetch responses. Clones share it.
#[derive(Clone, Debug)]
pub struct ResponseBudget {
    general: Pool,
    medium: Pool,
    small: Pool,
}

impl ResponseBudget {
    /// Creates a budget of `total` bytes.
    pub fn new(total: usize) -> Self {
        let small = total / 16;
        let medium = 3 * small;
        let pool = |bytes| Pool::new("answers", bytes);
        Self { general: pool(total - medium - small), medium: pool(medium), small: pool(small) }
    }

    /// The size of the budget in bytes.
    pub fn total(&self) -> usize {
        self.general.total() + self.medium.total() + self.small.total()
    }

    /// Bytes in use now.
    pub fn in_use(&self) -> usize {
        self.general.in_use() + self.medium.in_use() + self.small.in_use()
    }

    /// Reserves up to `desired` bytes, and at least `least` bytes or a whole pool. Waits if no pool
    /// that accepts `least` bytes has capacity.
    pub async fn reserve(&self, least: usize, desired: usize) -> MemoryReservation {
        let share = (self.total() - self.in_use()) / SHARE;
        let pools = [
            (&self.general, usize::MAX, share.max(LEAST)),
            (&self.medium, MEDIUM_BATCH_MAX, LEAST),
            (&self.small, SMALL, SMALL),
        ];
        let offers =
            pools.map(|(pool, batch_max, limit)| (least <= batch_max).then_some((pool, desired.min(limit).max(least))));
        // Waiters disconnect slow clients, so wait only if no pool has capacity.
        if let Some(held) = offers.iter().flatten().find_map(|(pool, bytes)| pool.try_take(*bytes)) {
            return held;
        }
        let waits: Vec<_> = offers.iter().flatten().map(|(pool, bytes)| Box::pin(pool.take(*bytes))).collect();
        select_all(waits).await.0
    }

    /// Reports a response that leaves records behind because it had only `reserved` of the
    /// `desired` bytes. If it came from the small pool, slow clients in the other pools are
    /// disconnected, so that they cannot keep all responses small.
    pub fn note_backlog(&self, reserved: usize, desired: usize) {
        if reserved <= SMALL && reserved < desired {
            self.general.note_missed();
            self.medium.note_missed();
        }
    }

    /// Reserves `bytes` only if most of the budget stays free. Never waits or overtakes a waiter.
    pub fn spare(&self, bytes: usize) -> Option<MemoryReservation> {
        (self.in_use().saturating_add(bytes) <= self.total() / SPARE_DIVISOR).then(|| self.general.try_take(bytes))?
    }

    /// The most that [`spare`](Self::spare) would grant now.
    pub fn spare_bytes(&self) -> usize {
        (self.total() / SPARE_DIVISOR).saturating_sub(self.in_use())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    const MIB: usize = 1 << 20;

    fn now(budget: &ResponseBudget, least: usize, desired: usize) -> Option<MemoryReservation> {
        Box::pin(budget.reserve(least, desired)).now_or_never()
    }

    #[test]
    fn answers_get_smaller_as_the_budget_is_used_up_and_the_last_ones_wait() {
        let budget = ResponseBudget::new(64 * MIB);
        let mut held = vec![now(&budget, MIB, 50 * MIB).unwrap()];
        assert_eq!(held[0].bytes(), 4 * MIB, "a sixteenth");
        while let Some(more) = now(&budget, MIB, 50 * MIB) {
            assert!((MIB..=held.last().unwrap().bytes()).contains(&more.bytes()));
            held.push(more);
        }
        assert!(budget.general.try_take(MIB).is_none() && budget.medium.try_take(MIB).is_none());
        let mut first = Box::pin(budget.reserve(10 * MIB, 10 * MIB));
        assert!((&mut first).now_or_never().is_none());
        held.swap_remove(0);
        assert!(now(&budget, 2 * MIB, 2 * MIB).is_none(), "first come, first served");
        held.clear();
        assert_eq!(first.now_or_never().unwrap().bytes(), 10 * MIB);
        assert_eq!(budget.in_use(), 0, "a waiter that goes away takes nothing");
    }

    #[tokio::test(start_paused = true)]
    async fn memory_is_awaited_while_a_backlog_gets_only_small_responses() {
        use rookery_base::memory::{holdings_are_awaited, track_holdings};
        let budget = ResponseBudget::new(64 * MIB);
        track_holdings(async {
            let _stalled = budget.reserve(MIB, MIB).await;
            budget.note_backlog(LEAST, 50 * MIB);
            budget.note_backlog(SMALL, SMALL);
            assert!(!holdings_are_awaited(), "these got a full share, or all that they asked for");
            budget.note_backlog(SMALL, 50 * MIB);
            assert!(holdings_are_awaited());
            tokio::time::sleep(std::time::Duration::from_secs(5)).await;
            assert!(!holdings_are_awaited());
        })
        .await;
    }

    #[test]
    fn larger_batches_cannot_take_the_capacity_of_smaller_ones() {
        let budget = ResponseBudget::new(64 * MIB);
        let exhaust =
            |least| -> Vec<MemoryReservation> { std::iter::from_fn(|| now(&budget, least, 50 * MIB)).collect() };
        let large = exhaust(8 * MIB);
        let medium = exhaust(1_048_588);
        let mut small = exhaust(SMALL);
        assert_eq!((large.len(), medium.len(), small.len()), (6, 11, 64));
        assert!(small.iter().all(|held| held.bytes() == SMALL));

        let mut large_waiter = Box::pin(budget.reserve(8 * MIB, 50 * MIB));
        let mut small_waiter = Box::pin(budget.reserve(SMALL, 50 * MIB));
        assert!((&mut large_waiter).now_or_never().is_none() && (&mut small_waiter).now_or_never().is_none());
        small.pop();
        assert_eq!(small_waiter.now_or_never().unwrap().bytes(), SMALL);
    }
}
