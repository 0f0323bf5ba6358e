//! This node's own health: the local health multiplier of Lifeguard (Dadgar, Phillips, Currey
//! 2018), driven by two signals.
//!
//! The score ranges from 0 (healthy) to [`SCORE_MAX`]. Late timers and being suspected by other
//! nodes raise it. Every probe period that begins on time lowers it. Probe and suspicion timeouts
//! are multiplied by 1 + score, so a slow node gives other nodes more time to respond.

use std::time::Duration;

/// At this score probing runs at a fifth of its normal rate. A node that recovers is back at full
/// rate after 14 base periods.
pub(super) const SCORE_MAX: u8 = 4;

/// The local health score.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct LocalHealth {
    score: u8,
}

impl LocalHealth {
    pub fn score(self) -> u8 {
        self.score
    }

    pub fn is_healthy(self) -> bool {
        self.score == 0
    }

    /// Raises the score after a late timer: by one, plus one for each full `period` of `lag`.
    pub fn late(&mut self, lag: Duration, period: Duration) {
        let periods = (lag.as_millis() / period.as_millis().max(1)).min(u128::from(SCORE_MAX));
        self.raise(1 + periods as u8);
    }

    /// Raises the score after this node had to refute a suspicion.
    pub fn suspected(&mut self) {
        self.raise(1);
    }

    /// Lowers the score after a probe period began on time.
    pub fn on_time(&mut self) {
        self.score = self.score.saturating_sub(1);
    }

    /// Scales `base`, the timeout of a healthy node, by the multiplier.
    pub fn stretch(self, base: Duration) -> Duration {
        base * (1 + u32::from(self.score))
    }

    fn raise(&mut self, by: u8) {
        self.score = self.score.saturating_add(by).min(SCORE_MAX);
    }
}
