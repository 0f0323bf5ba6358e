//! Estimates how much of the broker's producer and transaction state each principal holds.
//!
//! Stored state does not record its principal. So a principal is charged for the new ids that this
//! broker admits, and all charges shrink in proportion when state is released.
//!
//! # Invariant
//! The sum of the charges exceeds the usage by at most an eighth, apart from the latest charge.

use super::{Holder, Ranking};

/// Beyond this number of principals, the lighter half is forgotten.
const PRINCIPALS_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Charges {
    pub ranking: Ranking,
    principals: usize,
    total_bytes: usize,
}

impl Charges {
    pub fn add(&mut self, principal: &Holder, bytes: usize) {
        self.principals += usize::from(bytes > 0 && self.ranking.of(principal) == 0);
        self.ranking.replace(principal, 0, bytes);
        self.total_bytes += bytes;
        if self.principals > PRINCIPALS_MAX {
            self.rebuild(PRINCIPALS_MAX / 2, self.total_bytes);
        }
    }

    /// Restores the invariant after a change of the usage.
    pub fn fit(&mut self, usage_bytes: usize) {
        if self.total_bytes > usage_bytes.saturating_add(usage_bytes / 8) {
            self.rebuild(PRINCIPALS_MAX, usage_bytes);
        }
    }

    /// Keeps the `count` heaviest principals, in a scale at which all would hold `total_bytes`.
    fn rebuild(&mut self, count: usize, total_bytes: usize) {
        let old = std::mem::take(self);
        for (principal, bytes) in old.ranking.heaviest(count) {
            self.add(&principal, (bytes as u128 * total_bytes as u128 / old.total_bytes as u128) as usize);
        }
    }
}
