//! Lets the cache borrow memory that the node does not use, and takes it back.
//!
//! Fresh memory costs CPU time, in a virtual machine more than a disk read. So the cache borrows
//! only while there is demand: a consumer has needed records from disk within [`DEMAND_LASTS`].
//!
//! The shares of `memory.budget` bound bursts, and stored state overlaps them. So the loan does not
//! depend on their counters, but on the memory that the process really has. The cache gives it back
//! when other uses grow, when the machine or container runs short, and when its batches have been
//! cached for [`KEPT`].

use super::TailCache;
use crate::process::MemoryUse;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long borrowed memory holds a batch, and how long any memory holds one that was read.
pub(crate) const KEPT: Duration = Duration::from_secs(30);
/// Consumers that are served from borrowed memory signal no demand, so it must outlast its cause.
const DEMAND_LASTS: Duration = Duration::from_secs(600);
/// The time between two checks, and the same while the cache is above its own share.
const CHECK_EVERY: Duration = Duration::from_secs(1);
const BORROWER_CHECK_EVERY: Duration = Duration::from_millis(100);
/// The least time between two trims of the allocator, each of which locks its arenas in turn.
const TRIM_GAP: Duration = Duration::from_secs(2);
/// The most that is evicted under one hold of the lock that appends take.
const STEP_BYTES: usize = 256 << 10;

/// What the cache had ever received at some time.
#[derive(Clone, Copy)]
struct Mark {
    at: Instant,
    appended_bytes: u64,
    reads: u64,
}

/// The most that a cache of `cached` bytes may hold until the next check.
fn allowance(budget: u64, cached: u64, used: MemoryUse) -> u64 {
    // A quarter of the budget stays free for bursts.
    let within_budget = (budget / 4 * 3 + cached).saturating_sub(used.resident);
    let within_machine = cached.saturating_add_signed(used.surplus);
    // Other nodes on the machine may be counting on the same free memory.
    let growth = cached + budget / 5;
    within_budget.min(within_machine).min(growth).min(budget / 2)
}

impl TailCache {
    /// Expires old batches, and borrows unused parts of `memory_budget`, if given. Never ends.
    pub async fn manage_memory(self: Arc<Self>, memory_budget: Option<u64>) {
        self.manage_with(|cached| Some(allowance(memory_budget?, cached as u64, MemoryUse::now()?) as usize)).await;
    }

    /// Records that a consumer was served records that the tail did not have.
    pub(crate) fn note_demand(&self) {
        self.has_demand.store(true, Ordering::Relaxed);
    }

    /// `allow` gets the cached bytes, and returns their limit if it has one.
    pub(crate) async fn manage_with(&self, allow: impl Fn(usize) -> Option<usize>) {
        let mut marks = VecDeque::from([self.mark()]);
        let mut trimmed_at = marks[0].at;
        let mut demand_until = marks[0].at;
        loop {
            let now = self.mark();
            while marks.get(1).is_some_and(|next| now.at - next.at >= KEPT) {
                marks.pop_front();
            }
            marks.push_back(now);
            let old = marks[0];
            let recent_bytes = usize::try_from(now.appended_bytes - old.appended_bytes).unwrap_or(usize::MAX);
            let before = self.bytes();
            if self.has_demand.swap(false, Ordering::Relaxed) {
                demand_until = now.at + DEMAND_LASTS;
            }
            let allowed = if now.at < demand_until { allow(before) } else { None };
            let loan = allowed.unwrap_or(0).saturating_sub(self.budget_bytes);
            while self.shrink(loan, recent_bytes, old.reads) {
                tokio::task::yield_now().await;
            }
            // The heap and the buffer pool would keep what the node needs back.
            let is_pressed = before > self.budget_bytes + loan && self.bytes() + STEP_BYTES < before;
            if is_pressed && now.at - trimmed_at >= TRIM_GAP {
                trimmed_at = now.at;
                crate::blocking(crate::allocator::trim).await;
            }
            sleep(if self.bytes() > self.budget_bytes { BORROWER_CHECK_EVERY } else { CHECK_EVERY }).await;
        }
    }

    fn mark(&self) -> Mark {
        let reads = self.reads.lock().added;
        Mark { at: Instant::now(), appended_bytes: self.charges.lock().appended_bytes, reads }
    }

    /// Takes one step towards a cache that borrows at most `loan`, only for the `recent_bytes` that
    /// were appended last, and has no read from before number `first_read`. Returns whether more
    /// steps can follow.
    fn shrink(&self, loan: usize, recent_bytes: usize, first_read: u64) -> bool {
        let has_evicted_read = self.with_reads(|reads| {
            reads.evict_before(if reads.bytes > self.read_bytes_max(loan) { u64::MAX } else { first_read })
        });
        let read_bytes = self.read_bytes.load(Ordering::Relaxed);
        let mut charges = self.charges.lock();
        let before = charges.bytes;
        let wanted = recent_bytes.max(self.budget_bytes).min((self.budget_bytes + loan).saturating_sub(read_bytes));
        self.evict_down_to(&mut charges, wanted.max(before.saturating_sub(STEP_BYTES)));
        let goes_on = has_evicted_read || (charges.bytes < before && charges.bytes > wanted);
        // Lowered in steps too, or the next append would evict all the rest at once.
        let in_use = if goes_on { (charges.bytes + read_bytes).saturating_sub(self.budget_bytes) } else { 0 };
        self.loan.store(loan.max(in_use), Ordering::Relaxed);
        if !goes_on && charges.oldest_first.capacity() / 4 > charges.oldest_first.len() {
            charges.oldest_first.shrink_to_fit();
        }
        goes_on
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::LogConfig;
    use crate::partition_log::tests::{Rig, rig_of};
    use std::sync::atomic::AtomicUsize;

    const MIB: u64 = 1 << 20;

    #[test]
    fn the_cache_takes_only_memory_that_the_node_and_its_machine_can_spare() {
        let mib = |budget: u64, cached: u64, others: u64, surplus: i64| {
            let used = MemoryUse { resident: (cached + others) * MIB, surplus: surplus << 20 };
            allowance(budget * MIB, cached * MIB, used) / MIB
        };
        assert_eq!(mib(1280, 0, 80, 7000), 256);
        assert_eq!(mib(1280, 600, 80, 7000), 640);
        assert_eq!(mib(1280, 600, 700, 7000), 260, "other uses have grown");
        assert_eq!(mib(1280, 600, 80, -500), 100, "the machine is short");
        assert_eq!((mib(1280, 600, 2000, 7000), mib(1280, 600, 80, -2000)), (0, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn memory_is_borrowed_on_demand_and_returns_when_it_is_needed_or_its_batches_are_old() {
        const BATCH: usize = 100_000;
        let cache = Arc::new(TailCache::new(2 * BATCH));
        let rig = rig_of(LogConfig { tail_cache: cache.clone(), ..LogConfig::default() });
        let allowed = Arc::new(AtomicUsize::new(20 * BATCH));
        let (managed, limit) = (cache.clone(), allowed.clone());
        tokio::spawn(async move { managed.manage_with(|_| Some(limit.load(Ordering::Relaxed))).await });
        let append = |rig: &Rig| {
            rig.timed(0, BATCH - 61);
            rig.store.commit();
        };
        let cached_after = async |time: Duration| {
            sleep(time).await;
            let cached = (0..rig.log.offsets().log_end).filter(|offset| rig.log.is_cached(*offset)).count();
            assert_eq!(cached * BATCH, cache.bytes());
            cached
        };
        assert_eq!(cached_after(CHECK_EVERY / 2).await, 0);
        (0..30).for_each(|_| append(&rig));
        assert_eq!(cached_after(CHECK_EVERY).await, 2, "no consumer has missed anything");
        rig.log.note_served(0..1, BATCH, 30);
        assert_eq!(cached_after(CHECK_EVERY).await, 2);
        (0..30).for_each(|_| append(&rig));
        assert_eq!(cached_after(KEPT / 4).await, 20);
        allowed.store(10 * BATCH, Ordering::Relaxed);
        assert_eq!(cached_after(2 * BORROWER_CHECK_EVERY).await, 10);
        (0..5).for_each(|_| append(&rig));
        assert_eq!(cached_after(KEPT / 2).await, 10);
        assert_eq!(cached_after(KEPT / 3).await, 5);
        assert_eq!(cached_after(KEPT).await, 2);
        sleep(DEMAND_LASTS).await;
        (0..5).for_each(|_| append(&rig));
        assert_eq!(cached_after(CHECK_EVERY).await, 2);
    }
}
