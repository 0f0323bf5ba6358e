//! A token bucket that can go into debt, because a request's cost is known only once it is read.

use super::QuotaKind;
use super::rule::Rule;
use metrics::Counter;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::OnceLock;
use std::time::Duration;
use tokio::time::Instant;

/// The longest single wait, so that a mistyped quota does not block a connection for days. The rest
/// of the debt stays in the bucket.
const THROTTLE_SECONDS_MAX: f64 = 60.0;
/// Limits the metric series, which the exporter never forgets. Further throttled clients are
/// reported as [`OTHER`].
const SERIES_MAX: usize = 1000;
const LABEL_CHARS_MAX: usize = 100;
pub(super) const OTHER: &str = "(other)";

/// The usage of one quota by the clients that share it.
pub struct Bucket {
    labels: Labels,
    rate: f64,
    burst_seconds: f64,
    balance: Mutex<Balance>,
    throttled: OnceLock<Counter>,
}

struct Balance {
    /// In seconds of the quota. Negative is debt.
    seconds: f64,
    updated: Instant,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Labels {
    kind: QuotaKind,
    user: String,
    client: String,
}

impl Bucket {
    pub(super) fn new(rule: Rule<'_>, burst_seconds: f64) -> Self {
        Self {
            labels: Labels { kind: rule.kind, user: label(rule.user), client: label(rule.client) },
            rate: rule.rate,
            burst_seconds,
            balance: Mutex::new(Balance { seconds: burst_seconds, updated: Instant::now() }),
            throttled: OnceLock::new(),
        }
    }

    /// The amount that a full bucket holds.
    pub fn burst(&self) -> f64 {
        self.rate * self.burst_seconds
    }

    /// Takes `amount`, and returns the time until the debt is paid.
    pub fn charge(&self, amount: f64) -> Duration {
        let balance = self.add(-amount);
        if balance < 0.0 { Duration::from_secs_f64((-balance).min(THROTTLE_SECONDS_MAX)) } else { Duration::ZERO }
    }

    /// Like [`Self::charge`], and reports in the metrics that the client must wait.
    pub fn throttle(&self, amount: f64) -> Duration {
        let delay = self.charge(amount);
        if !delay.is_zero() {
            self.throttled.get_or_init(|| self.labels.counter()).increment(1);
            metrics::histogram!("rookery_quota_throttle_seconds", "quota" => self.labels.kind.key()).record(delay);
        }
        delay
    }

    /// The time until the debt is paid.
    pub fn debt(&self) -> Duration {
        self.charge(0.0)
    }

    /// Returns a charge for work that was not done.
    pub fn refund(&self, amount: f64) {
        self.add(amount);
    }

    /// Whether a new bucket would be in the same state.
    pub(super) fn is_full(&self) -> bool {
        self.add(0.0) >= self.burst_seconds
    }

    fn add(&self, amount: f64) -> f64 {
        // Request time includes stalls of the broker, for which a client must not pay for long.
        let floor = if self.labels.kind == QuotaKind::Request { -self.burst_seconds } else { f64::MIN };
        let mut balance = self.balance.lock();
        let now = Instant::now();
        let refilled = (balance.seconds + (now - balance.updated).as_secs_f64()).min(self.burst_seconds);
        *balance = Balance { seconds: (refilled + amount / self.rate).clamp(floor, self.burst_seconds), updated: now };
        balance.seconds
    }
}

impl Labels {
    fn counter(&self) -> Counter {
        static EXPORTED: Mutex<BTreeSet<Labels>> = Mutex::new(BTreeSet::new());
        let mut exported = EXPORTED.lock();
        if exported.len() < SERIES_MAX {
            exported.insert(self.clone());
        }
        let value = |label: &str| if exported.contains(self) { label } else { OTHER }.to_owned();
        let user = value(&self.user);
        let client = value(&self.client);
        metrics::counter!("rookery_quota_throttled_total", "quota" => self.kind.key(), "user" => user, "client" => client)
    }
}

/// A short label value that needs no escaping.
fn label(name: Option<&str>) -> String {
    let is_plain = |c: char| (c.is_alphanumeric() || c.is_ascii_graphic() || c == ' ') && !matches!(c, '"' | '\\');
    name.unwrap_or_default().chars().take(LABEL_CHARS_MAX).map(|c| if is_plain(c) { c } else { '?' }).collect()
}
