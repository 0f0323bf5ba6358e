//! Finds the rate of background I/O that a disk sustains without delaying commits and readers, the
//! **foreground**. Does no I/O, and reads no clock.
//!
//! Rates are in bytes per second, where an operation counts as at least [`OPERATION_BYTES`]. After
//! each [`WINDOW`], the first row that applies decides:
//!
//! | when | the rate |
//! |---|---|
//! | there is no foreground | does not apply |
//! | there is no background work | stays, and later returns to [`RATE_START`]; the latency counts as normal |
//! | latency was high twice in a row, at the floor | stays; the latency counts as normal |
//! | latency was high twice in a row | halves |
//! | latency is normal, and the rate limited background work | grows: slowly if it was halved before |
//!
//! Background work could keep the latency at an outdated normal. So a short **probe** regularly
//! runs it at the floor, and adopts a much lower latency as normal.
//!
//! # Invariants
//!
//! 1. **No class starves.** The active classes share the rate by their weights, the rate has a
//!    floor, and no pause exceeds [`PAUSE_MAX`].
//! 2. **The floor exceeds the rate of commits**, so that a copy of large batches catches up.
//! 3. **Latency that background work causes above the floor never becomes normal.**
//! 4. **Received copies are not foreground.** Brokers that copy to each other would otherwise raise
//!    each other's floors without end.

use super::{IoClass, IoCost};
use crate::shared_gauge::SharedGauge;
use rookery_base::mutation::mutation;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

pub(super) const MIB: f64 = (1 << 20) as f64;
/// About what an operation is worth on a volume with 3,000 IOPS and 125 MB/s.
const OPERATION_BYTES: u64 = 32 << 10;
/// Each [`IoClass`]'s weight in sharing the rate, in the order of the variants.
const WEIGHTS: [f64; 4] = [4.0, 4.0, 2.0, 1.0];
const WINDOW: Duration = Duration::from_millis(100);
/// Each cycle of this many windows ends with a probe of [`PROBE_WINDOWS`].
const CYCLE_WINDOWS: u32 = 50;
const PROBE_WINDOWS: u32 = 2;
/// Work counts as active for this long after its last I/O or pause.
const ACTIVE_FOR: Duration = Duration::from_secs(1);
/// The rate is kept for this long without background work.
const RATE_KEPT_FOR: Duration = Duration::from_secs(10);
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Time between two requests that counts towards the next pause. It makes up for late timers.
const CREDIT: Duration = Duration::from_millis(5);
const RATE_MIN: f64 = 8.0 * MIB;
const RATE_START: f64 = 32.0 * MIB;
const RATE_MAX: f64 = 16_384.0 * MIB;
const FLOOR_PER_COMMITTED: f64 = 1.5;
/// The factors by which the rate grows in a window.
const FAST_GROWTH: f64 = 1.15;
const SLOW_GROWTH: f64 = 1.02;
/// A commit may queue behind a whole step. So a step costs this many seconds of the rate, and at
/// least [`STEP_MIN`].
const STEP_SECONDS: f64 = 0.005;
const STEP_MIN: f64 = MIB / 2.0;
/// A smaller rise in latency is noise, in seconds.
const MARGIN: f64 = 0.001;

impl IoCost {
    fn weighted(self) -> f64 {
        self.bytes.max(self.operations * OPERATION_BYTES) as f64
    }
}

/// The latency of commits or of reads, in seconds.
#[derive(Default)]
struct Latency {
    /// The total latency of the current window.
    sum: f64,
    count: u32,
    recorded: Option<Instant>,
    /// The moving average of normal windows, and their mean deviation from it (as in RFC 6298).
    normal: Option<f64>,
    deviation: f64,
    /// Whether it was high in the last window that had a request.
    is_high: bool,
}

impl Latency {
    fn record(&mut self, seconds: f64, now: Instant) {
        self.sum += seconds;
        self.count += 1;
        self.recorded = Some(now);
    }

    fn is_active(&self, now: Instant) -> bool {
        self.recorded.is_some_and(|at| now < at + ACTIVE_FOR)
    }

    /// Returns whether the latency was high twice in a row.
    fn end_window(&mut self, counts_as_normal: bool, is_probe: bool) -> bool {
        if self.count == 0 {
            return false;
        }
        let mean = std::mem::take(&mut self.sum) / f64::from(std::mem::take(&mut self.count));
        let normal = self.normal.get_or_insert(mean);
        if is_probe && mean < *normal / 2.0 {
            *normal = mean;
            self.deviation = self.deviation.min(mean / 4.0);
        }
        let limit = *normal + (*normal / 2.0).max(4.0 * self.deviation).max(MARGIN);
        // A limit far above the latency dates from a slow period, and would hide the next one.
        if counts_as_normal || mean < normal.min(limit / 4.0) {
            let error = mean.min(2.0 * limit) - *normal;
            *normal += error / 8.0;
            self.deviation += (error.abs() - self.deviation) / 8.0;
        }
        // High in the previous window, and in this one.
        std::mem::replace(&mut self.is_high, mean > limit) && self.is_high
    }
}

/// The recent I/O of one class.
#[derive(Default)]
struct Account {
    /// When that I/O is within the class's share of the rate.
    paid_until: Option<Instant>,
    /// Decaying sums of what its reads returned, and what they cost.
    batch_bytes: f64,
    read_cost: f64,
}

impl Account {
    fn was_active(&self, within: Duration, now: Instant) -> bool {
        self.paid_until.is_some_and(|until| now < until + within)
    }
}

pub(super) struct Pacer {
    now: Instant,
    rate: f64,
    floor: f64,
    growth: f64,
    accounts: [Account; WEIGHTS.len()],
    commits: Latency,
    reads: Latency,
    /// One for each store on the disk that is committing. Their order does not affect the mean.
    committing_since: VecDeque<Instant>,
    rate_gauge: SharedGauge,
    window_start: Instant,
    window_in_cycle: u32,
    /// The bytes committed in the current window, without copies.
    committed_bytes: usize,
    /// Bytes of copies that the next commits contain, and when the last were announced.
    queued_copy_bytes: usize,
    copy_queued_at: Instant,
    /// When the rate last delayed or shortened a step.
    limited_until: Instant,
}

impl Pacer {
    pub fn new(now: Instant) -> Self {
        Self {
            now,
            rate: RATE_START,
            floor: RATE_MIN,
            growth: FAST_GROWTH,
            accounts: Default::default(),
            commits: Latency::default(),
            reads: Latency::default(),
            committing_since: VecDeque::new(),
            rate_gauge: SharedGauge::sum("budget", metrics::gauge!("rookery_storage_io_budget_bytes_per_second")),
            window_start: now,
            window_in_cycle: 0,
            committed_bytes: 0,
            queued_copy_bytes: 0,
            copy_queued_at: now,
            limited_until: now,
        }
    }

    /// Sets the time for the calls that follow.
    pub fn advance(&mut self, now: Instant) {
        self.now = now;
        if now >= self.window_start + WINDOW {
            self.end_window();
            self.window_start = now;
            self.window_in_cycle = (self.window_in_cycle + 1) % CYCLE_WINDOWS;
        }
    }

    fn end_window(&mut self) {
        let now = self.now;
        // A commit that has run for a whole window counts now, or a stalled disk would seem idle.
        if let Some(age) = self.committing_since.front().map(|since| now - *since).filter(|age| *age >= WINDOW) {
            self.commits.record(age.as_secs_f64(), now);
        }
        // A store that fails drops its queued copies.
        if now >= self.copy_queued_at + ACTIVE_FOR {
            self.queued_copy_bytes = 0;
        }
        let has_background = |within| self.accounts.iter().any(|account| account.was_active(within, now));
        let is_at_floor = self.rate <= self.floor && !mutation!(KeepOldNormalLatency);
        let counts_as_normal = is_at_floor || !has_background(ACTIVE_FOR);
        let is_probe = self.is_probe();
        let is_delayed =
            self.commits.end_window(counts_as_normal, is_probe) | self.reads.end_window(counts_as_normal, is_probe);
        let is_high = [&self.commits, &self.reads].iter().any(|latency| latency.is_high && latency.is_active(now));
        if !has_background(RATE_KEPT_FOR) {
            self.rate = RATE_START;
            self.growth = FAST_GROWTH;
        } else if is_delayed && counts_as_normal {
            self.growth = FAST_GROWTH;
        } else if is_delayed && !mutation!(IgnoreForegroundLatency) {
            self.rate /= 2.0;
            self.growth = SLOW_GROWTH;
        } else if !is_high && !is_probe && self.limited_until >= self.window_start {
            self.rate *= self.growth;
        }
        let committed = std::mem::take(&mut self.committed_bytes) as f64 / (now - self.window_start).as_secs_f64();
        self.floor = RATE_MIN.max(committed * FLOOR_PER_COMMITTED);
        self.rate = self.rate.min(RATE_MAX).max(self.floor);
        self.rate_gauge.set(self.rate);
    }

    fn is_probe(&self) -> bool {
        self.window_in_cycle >= CYCLE_WINDOWS - PROBE_WINDOWS
    }

    fn current_rate(&self) -> f64 {
        if self.is_probe() { self.floor } else { self.rate }
    }

    pub fn has_producers(&self) -> bool {
        self.commits.is_active(self.now)
    }

    fn has_foreground(&self) -> bool {
        self.has_producers() || self.reads.is_active(self.now)
    }

    pub fn begin_commit(&mut self) {
        self.committing_since.push_back(self.now);
    }

    pub fn expect_copy(&mut self, bytes: usize) {
        self.queued_copy_bytes += bytes;
        self.copy_queued_at = self.now;
    }

    pub fn withdraw_copy(&mut self, bytes: usize) {
        self.queued_copy_bytes = self.queued_copy_bytes.saturating_sub(bytes);
    }

    pub fn end_commit(&mut self, bytes: usize) {
        let copied = bytes.min(self.queued_copy_bytes);
        self.queued_copy_bytes -= copied;
        if let Some(since) = self.committing_since.pop_front().filter(|_| bytes > copied) {
            self.commits.record((self.now - since).as_secs_f64(), self.now);
            self.committed_bytes += bytes - copied;
        }
    }

    /// A read without a class is in the foreground.
    pub fn record_read(&mut self, class: Option<IoClass>, cost: IoCost, batch_bytes: usize, took: Duration) {
        let Some(class) = class else {
            // Per MiB, so that a large read does not count as a delayed one.
            return self.reads.record(took.as_secs_f64() / (cost.weighted() / MIB).max(1.0), self.now);
        };
        let account = &mut self.accounts[class as usize];
        account.batch_bytes = account.batch_bytes / 2.0 + batch_bytes as f64;
        account.read_cost = account.read_cost / 2.0 + cost.weighted();
        self.charge(class, cost, took);
    }

    /// Charges I/O that has just ended. The time that it took counts towards its pause.
    pub fn charge(&mut self, class: IoClass, cost: IoCost, took: Duration) {
        let now = self.now;
        let own = class as usize;
        let active = (0..WEIGHTS.len()).filter(|at| *at == own || self.accounts[*at].was_active(ACTIVE_FOR, now));
        let rate = self.current_rate() * WEIGHTS[own] / active.map(|at| WEIGHTS[at]).sum::<f64>();
        let start = self.accounts[own].paid_until.max(now.checked_sub(took + CREDIT)).unwrap_or(now);
        let latest = if self.has_foreground() { now + PAUSE_MAX } else { now };
        self.accounts[own].paid_until = Some(latest.min(start + Duration::from_secs_f64(cost.weighted() / rate)));
    }

    pub fn pause(&mut self, class: IoClass) -> Duration {
        let Some(until) = self.accounts[class as usize].paid_until.filter(|until| *until > self.now) else {
            return Duration::ZERO;
        };
        self.limited_until = self.limited_until.max(until);
        until - self.now
    }

    pub fn step_bytes(&mut self, class: IoClass, max_bytes: usize) -> usize {
        if !self.has_foreground() {
            return max_bytes;
        }
        let account = &self.accounts[class as usize];
        // However scattered the batches are, a step gets 512 bytes per operation.
        let bytes_per_cost = (account.batch_bytes / account.read_cost.max(1.0)).max(512.0 / OPERATION_BYTES as f64);
        let bytes = (STEP_MIN.max(self.current_rate() * STEP_SECONDS) * bytes_per_cost) as usize;
        // Work that waits for a round trip or a sync after each step is limited without any pause.
        if bytes < max_bytes {
            self.limited_until = self.limited_until.max(self.now);
        }
        bytes.min(max_bytes)
    }
}
