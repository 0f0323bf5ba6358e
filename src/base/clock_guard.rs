//! [`ClockGuard`]: whether a node may delete data by its wall clock (invariants 11 and 16).
//!
//! Each node has one, in its [`Stalls`](crate::stalls::Stalls). The node's clock monitor feeds it
//! with the clocks of its peers, the *witnesses*. A clock is represented by its *offset*, the wall
//! time minus this node's monotonic time, which changes only when the clock jumps.
//!
//! | observation | effect |
//! |---|---|
//! | a majority of this node and its witnesses agree with it | its offset is confirmed |
//! | most witnesses disagree with it | its offset is refuted |
//! | the node starts without any possible witness | its offset is confirmed |
//! | no jump and no contradiction for [`STABLE_PERIOD`] | its offset is confirmed |
//!
//! # Invariants
//!
//! 1. The clock is trusted only within [`TOLERANCE_MS`] of the confirmed offset. Each call checks
//!    that itself, so a jump deletes nothing before the monitor notices it.
//! 2. One witness can pause this node's expiry, but never moves its timestamps.
//!
//! Waking a suspended machine counts as a jump.

use crate::clock;
use crate::mutation::mutation;
use parking_lot::Mutex;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// Clocks that differ by at most this amount agree, and a smaller step does not count as a jump.
pub const TOLERANCE_MS: u64 = 60_000;
/// How long a clock that no peers confirm must run steadily before it is trusted.
pub const STABLE_PERIOD: Duration = Duration::from_secs(10 * 60);
const NO_FLOOR: i64 = i64::MIN;

/// A handle to one node's guard. It trusts every time until [`Self::pause`] is called.
#[derive(Debug, Clone)]
pub struct ClockGuard(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    origin: Instant,
    /// The offset for [`ClockGuard::not_behind`], which every append reads.
    floor: AtomicI64,
    /// `None` while no monitor watches the clock.
    state: Mutex<Option<State>>,
}

#[derive(Debug)]
struct State {
    confirmed: Option<i64>,
    /// The offset that the clock has had, uncontradicted, since `steady_since`.
    steady: i64,
    steady_since: Instant,
    has_jumped: bool,
    was_refuted: bool,
}

/// One reading of the other nodes' clocks.
#[derive(Debug, Default)]
pub struct Witnesses {
    /// No other member of the cluster, running or not, can report its time.
    pub is_alone: bool,
    /// [`ClockGuard::offset_of`] each witness's time; `None` if it did not respond.
    pub offsets: Vec<Option<i64>>,
}

/// Why the clock is not trusted. Prints as a message for the operator, with the remedy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Doubt {
    Unconfirmed,
    Jumped { ahead_ms: i64 },
    Disagrees { ahead_ms: i64 },
}

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Unconfirmed => write!(f, "too few other nodes confirm its clock")?,
            Self::Jumped { ahead_ms } => write!(f, "its clock has jumped by {:+} s", ahead_ms / 1000)?,
            Self::Disagrees { ahead_ms } => {
                let remedy = "synchronize the clocks with NTP; expiry is paused until they agree";
                return write!(f, "its clock differs from most peers by {:+} s; {remedy}", ahead_ms / 1000);
            }
        }
        let minutes = STABLE_PERIOD.as_secs() / 60;
        write!(
            f,
            "; check its time; expiry is paused until most peers agree, or it runs steadily for {minutes} minutes"
        )
    }
}

fn agree(a: i64, b: i64) -> bool {
    a.abs_diff(b) <= TOLERANCE_MS
}

impl Default for ClockGuard {
    fn default() -> Self {
        Self(Arc::new(Shared { origin: Instant::now(), floor: AtomicI64::new(NO_FLOOR), state: Mutex::new(None) }))
    }
}

impl ClockGuard {
    /// Distrusts the clock until [`Self::observe`] confirms it. A node starts in this state.
    pub fn pause(&self) {
        let steady = self.offset_of(clock::unix_ms());
        *self.0.state.lock() = Some(State {
            confirmed: None,
            steady,
            steady_since: Instant::now(),
            has_jumped: false,
            was_refuted: false,
        });
    }

    /// Whether the caller may delete what has expired by `now_ms`, an earlier reading of the clock.
    pub fn trusts(&self, now_ms: i64) -> bool {
        let Some(confirmed) = self.0.state.lock().as_ref().map(|state| state.confirmed) else { return true };
        let is_trusted = confirmed.is_some_and(|confirmed| {
            agree(confirmed, self.offset_of(clock::unix_ms()))
                && self.offset_of(now_ms) <= confirmed.saturating_add_unsigned(TOLERANCE_MS)
        });
        is_trusted || mutation!(TrustOwnClock)
    }

    /// `now_ms`, or the confirmed time if the clock has fallen behind it. Data that gets too early
    /// a timestamp would expire as soon as the clock is right again.
    pub fn not_behind(&self, now_ms: i64) -> i64 {
        let floor = self.0.floor.load(Ordering::Relaxed);
        if floor == NO_FLOOR || mutation!(TrustOwnClock) {
            return now_ms;
        }
        let expected_ms = floor.saturating_add(self.monotonic_ms());
        if agree(now_ms, expected_ms) { now_ms } else { now_ms.max(expected_ms) }
    }

    /// The offset of a clock that shows `unix_ms` now.
    pub fn offset_of(&self, unix_ms: i64) -> i64 {
        unix_ms.saturating_sub(self.monotonic_ms())
    }

    /// Compares the clock with the witnesses and with its own past. `None` if it is trusted.
    pub fn observe(&self, witnesses: &Witnesses) -> Option<Doubt> {
        let own = self.offset_of(clock::unix_ms());
        let responses = witnesses.offsets.iter().flatten().copied();
        let (agreeing, mut others): (Vec<i64>, Vec<i64>) = responses.partition(|offset| agree(own, *offset));
        let mut state = self.0.state.lock();
        let state = state.as_mut()?;
        let has_jumped = !agree(own, state.steady);
        state.has_jumped |= has_jumped;
        if has_jumped || others.len() > agreeing.len() {
            state.steady = own;
            state.steady_since = Instant::now();
        }
        if 2 * others.len() > witnesses.offsets.len() {
            state.was_refuted = true;
            state.confirmed.take_if(|confirmed| agree(own, *confirmed));
            others.sort_unstable();
            // The lower median of several is never the latest clock alone.
            let median = others[(others.len() - 1) / 2];
            if others.len() > 1 {
                self.0.floor.store(median, Ordering::Relaxed);
            }
            return Some(Doubt::Disagrees { ahead_ms: own.saturating_sub(median) });
        }
        // This node agrees with itself, so half of the witnesses complete a majority.
        let has_majority = !agreeing.is_empty() && 2 * agreeing.len() >= witnesses.offsets.len();
        // Such a node cannot distinguish a wrong clock from a long downtime.
        let starts_alone = witnesses.is_alone && state.confirmed.is_none() && !state.has_jumped && !state.was_refuted;
        if has_majority || starts_alone || state.steady_since.elapsed() >= STABLE_PERIOD {
            state.confirmed = Some(own);
            state.steady = own;
            state.steady_since = Instant::now();
            self.0.floor.store(own, Ordering::Relaxed);
        }
        match state.confirmed {
            Some(confirmed) if agree(own, confirmed) => None,
            Some(confirmed) => Some(Doubt::Jumped { ahead_ms: own.saturating_sub(confirmed) }),
            None => Some(Doubt::Unconfirmed),
        }
    }

    fn monotonic_ms(&self) -> i64 {
        i64::try_from(self.0.origin.elapsed().as_millis()).unwrap_or(i64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::SIMULATED_UNIX_MS;

    const DAY: i64 = 86_400_000;
    const RIGHT: i64 = 1000 * DAY;
    const AHEAD: i64 = RIGHT + DAY;
    const BEHIND: i64 = RIGHT - DAY;

    fn started_at(offset: i64) -> ClockGuard {
        let guard = ClockGuard::default();
        set(&guard, offset);
        guard.pause();
        guard
    }

    fn set(guard: &ClockGuard, offset: i64) {
        SIMULATED_UNIX_MS.set(Some(offset + guard.monotonic_ms()));
    }

    /// Without `peers`, the node is alone.
    fn observe(guard: &ClockGuard, offset: i64, peers: &[Option<i64>]) -> Option<Doubt> {
        set(guard, offset);
        let doubt = guard.observe(&Witnesses { is_alone: peers.is_empty(), offsets: peers.to_vec() });
        assert_eq!(guard.trusts(clock::unix_ms()), doubt.is_none());
        doubt
    }

    #[tokio::test(start_paused = true)]
    async fn a_jump_is_distrusted_before_the_monitor_sees_it() {
        let guard = started_at(RIGHT);
        assert!(!guard.trusts(RIGHT));
        assert_eq!(observe(&guard, RIGHT, &[]), None);
        assert!(guard.trusts(BEHIND), "an old reading deletes less");
        assert!(!guard.trusts(AHEAD), "the clock was wrong for this reading only");
        set(&guard, AHEAD);
        assert!(!guard.trusts(AHEAD));
    }

    #[tokio::test(start_paused = true)]
    async fn a_single_node_resumes_when_its_clock_returns_or_stays() {
        let guard = started_at(RIGHT);
        for _ in 0..2 {
            assert_eq!(observe(&guard, RIGHT, &[]), None);
            assert_eq!(observe(&guard, AHEAD, &[]), Some(Doubt::Jumped { ahead_ms: DAY }));
            tokio::time::advance(STABLE_PERIOD / 2).await;
            assert!(observe(&guard, AHEAD, &[]).is_some());
        }
        tokio::time::advance(STABLE_PERIOD / 2).await;
        assert_eq!(observe(&guard, AHEAD, &[]), None);
    }

    #[tokio::test(start_paused = true)]
    async fn small_steps_add_up_to_a_jump() {
        let guard = started_at(RIGHT);
        assert_eq!([0, 40_000, 80_000].map(|ms| observe(&guard, RIGHT + ms, &[]).is_none()), [true, true, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_start_needs_a_majority_or_an_uncontradicted_stable_period() {
        let [same, other] = [Some(RIGHT), Some(BEHIND)];
        for (peers, at_once, later) in [
            (vec![same, other], true, true),
            (vec![same, None], true, true),
            (vec![None, None], false, true),
            (vec![same, None, None, None], false, true),
            (vec![other, None], false, false),
            (vec![other], false, false),
            (vec![same, other, other], false, false),
            (vec![Some(i64::MIN), Some(i64::MAX)], false, false),
        ] {
            let guard = started_at(RIGHT);
            assert_eq!(observe(&guard, RIGHT, &peers).is_none(), at_once, "{peers:?}");
            tokio::time::advance(STABLE_PERIOD).await;
            assert_eq!(observe(&guard, RIGHT, &peers).is_none(), later, "{peers:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn peers_refute_a_confirmed_clock_and_confirm_its_correction() {
        let guard = started_at(AHEAD);
        assert_eq!(observe(&guard, AHEAD, &[]), None);
        assert_eq!(observe(&guard, AHEAD, &[Some(RIGHT); 2]), Some(Doubt::Disagrees { ahead_ms: DAY }));
        assert_eq!(observe(&guard, AHEAD, &[]), Some(Doubt::Unconfirmed));
        assert_eq!(observe(&guard, RIGHT, &[Some(RIGHT); 2]), None);
        assert_eq!(guard.not_behind(RIGHT), RIGHT);
    }

    #[tokio::test(start_paused = true)]
    async fn timestamps_follow_several_peers_but_not_one() {
        let guard = started_at(BEHIND);
        observe(&guard, BEHIND, &[Some(AHEAD)]);
        assert_eq!(guard.not_behind(BEHIND), BEHIND);
        observe(&guard, BEHIND, &[Some(AHEAD), Some(RIGHT)]);
        assert_eq!([BEHIND, RIGHT - 5, AHEAD].map(|ms| guard.not_behind(ms)), [RIGHT, RIGHT - 5, AHEAD]);
    }
}
