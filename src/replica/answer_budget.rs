//! What answers to consumers may hold: the bytes of records from before they are read until the last of them is written to the
//! socket.
//!
//! A record that a consumer is sent stays in memory until that consumer has taken it, whatever the tail cache has let go of
//! meanwhile. A thousand consumers that read slowly would hold a thousand answers. So every answer takes its bytes from one
//! budget of the node before it reads, gives back what it did not need, and the rest when it has been written or given up.
//! A fetch that waits for records holds nothing.
//!
//! How much an answer may take: what it asks for, but no more than [`SHARE`] of what is free, and never less than [`LEAST`],
//! for which it waits, first come, first served. So answers get smaller as the budget is used up, and one consumer cannot take it all.
//! An answer always has its first batch (KIP-74); where that is larger than what was taken, it lets go of everything, waits for
//! as much, and reads again. Nobody waits while holding a part, and who holds one is being written: that ends by itself, since a
//! client that reads too slowly is cut off. What is [read ahead](super::read_ahead) gets only what can be spared, and gives it back within seconds.

use crate::memory::{Held, Pool};

/// What an answer can always have, once it is its turn.
pub const LEAST: usize = 1 << 20;
/// The part of what is free that one answer may take.
const SHARE: usize = 16;
/// Nothing is spared where more than this part of the budget would be in use.
const SPARED: usize = 4;

/// Whether an answer with so many bytes of its room ends at a batch that does not fit. Else every further partition would have a batch read from the disk, most of
/// them to find the same; but one that is less than half full goes on, so that a large batch does not keep it so.
pub(super) fn is_full(bytes: usize, room: usize) -> bool {
    bytes >= room / 2
}

/// One for a node; cloning shares it.
#[derive(Clone, Debug)]
pub struct AnswerBudget(Pool);

impl AnswerBudget {
    /// So many bytes.
    pub fn new(total: usize) -> Self {
        Self(Pool::new("answers", total))
    }

    /// All of it.
    pub fn total(&self) -> usize {
        self.0.total()
    }

    /// Bytes in use now.
    pub fn in_use(&self) -> usize {
        self.0.in_use()
    }

    /// Takes room for an answer of at most `wanted` bytes, and of at least `least` or everything there is; waits where there is none.
    pub async fn reserve(&self, least: usize, wanted: usize) -> Held {
        let share = (self.total() - self.in_use()) / SHARE;
        self.0.take(wanted.min(share).max(least)).await
    }

    /// Takes so many bytes if answers have plenty without them. Never waits, nor goes before one that does.
    pub fn spare(&self, bytes: usize) -> Option<Held> {
        (self.in_use().saturating_add(bytes) <= self.total() / SPARED).then(|| self.0.try_take(bytes))?
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    const MIB: usize = 1 << 20;

    fn now(budget: &AnswerBudget, least: usize, wanted: usize) -> Option<Held> {
        Box::pin(budget.reserve(least, wanted)).now_or_never()
    }

    #[test]
    fn answers_get_smaller_as_the_budget_is_used_up_and_the_last_ones_wait() {
        let budget = AnswerBudget::new(64 * MIB);
        let mut held = vec![now(&budget, MIB, 50 * MIB).unwrap()];
        assert_eq!(held[0].bytes(), 4 * MIB, "a sixteenth");
        while let Some(more) = now(&budget, MIB, 50 * MIB) {
            assert!((MIB..=held.last().unwrap().bytes()).contains(&more.bytes()));
            held.push(more);
        }
        assert!(budget.total() - budget.in_use() < MIB);
        held.pop();
        let mut first = Box::pin(budget.reserve(10 * MIB, 10 * MIB));
        assert!((&mut first).now_or_never().is_none());
        assert!(now(&budget, 10, 10).is_none(), "first come, first served");
        held.clear();
        assert_eq!(first.now_or_never().unwrap().bytes(), 10 * MIB);
        assert_eq!(budget.in_use(), 0, "a waiter that goes away takes nothing");
    }
}
