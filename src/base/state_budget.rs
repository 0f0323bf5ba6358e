//! Counts the memory of state that clients create, such as groups and producer ids.
//!
//! A buffer can wait for a [`Pool`](crate::memory::Pool). State cannot: what a log holds must load
//! after a restart, after a failover and on a follower, whatever its size. So owners report what
//! they hold through a [`StateAccount`], which never fails, and call [`StateBudget::admit`] before
//! a client's request adds to it.
//!
//! | usage | effect |
//! |---|---|
//! | from 80% of the limit, until it is below 75% again | a warning in the log and in the health check |
//! | the limit | [`Growth::New`] is refused |
//! | an eighth of the limit more | [`Growth::Existing`] is refused |
//! | a quarter of the limit more | [`Growth::Member`] is refused |
//!
//! The two reserves keep existing clients working while a faulty one holds usage at the limit. If
//! more than the limit was loaded, they begin at the loaded size.
//!
//! # Invariants
//! - Usage is the sum of the live accounts.
//! - `loaded_bytes` never exceeds usage, and only a load raises it.
//!
//! Admission reserves nothing, so concurrent requests can each exceed a threshold by their own
//! size. The one lock is a leaf.

use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};

const WARN_FROM_PERCENT: usize = 80;
const WARN_UNTIL_PERCENT: usize = 75;
/// Minimum time between two log lines about refusals.
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The kinds of state. Each has its own limit, so that one cannot crowd out the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum StateKind {
    /// Groups, their members and their committed offsets.
    Groups,
    /// The sequence numbers of idempotent producers, per partition.
    Producers,
    /// Transactional ids, and the partitions of their open transactions.
    Transactions,
    /// The unfinished records of share groups, on the leaders of their partitions.
    SharePartitions,
}

impl StateKind {
    /// The setting that holds the limit.
    pub const fn setting(self) -> &'static str {
        match self {
            Self::Groups => "group.state.max.bytes",
            Self::Producers => "producer.state.max.bytes",
            Self::Transactions => "transaction.state.max.bytes",
            Self::SharePartitions => "share.state.max.bytes",
        }
    }

    fn label(self) -> &'static str {
        match self {
            Self::Groups => "groups",
            Self::Producers => "producers",
            Self::Transactions => "transactions",
            Self::SharePartitions => "share-partitions",
        }
    }

    fn remedy(self) -> &'static str {
        match self {
            Self::Groups => "delete unused groups or lower offsets.retention.minutes",
            Self::Producers => "reuse producer instances or lower producer.id.expiration.ms",
            Self::Transactions => "reuse transactional ids or lower transactional.id.expiration.ms",
            Self::SharePartitions => "shorten delays or lower rookery.share.max.waiting.records",
        }
    }
}

/// What a request would add.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Growth {
    /// A new group or transactional id, or a producer that is new to this broker.
    New,
    /// A new or larger offset of an existing group; an active producer on another partition.
    Existing,
    /// A member of an existing group, or more metadata or assignment for one; a transaction marker.
    Member,
}

/// An amount of state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct StateUsage {
    /// Estimated heap memory.
    pub bytes: usize,
    /// Groups, transactional ids, share-partitions, or pairs of producer id and partition.
    pub entries: usize,
    /// Committed offsets; 0 for producers.
    pub offsets: usize,
}

impl StateUsage {
    #[doc(hidden)]
    pub fn new(bytes: usize, entries: usize, offsets: usize) -> Self {
        Self { bytes, entries, offsets }
    }
}

/// The limit and the usage of one kind of state on one broker. Clones share them.
#[derive(Debug, Clone)]
pub struct StateBudget(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    kind: StateKind,
    limit: usize,
    totals: Mutex<Totals>,
}

// Keeps `GroupShard` unwind safe, as released. The lock guards only counters.
impl std::panic::RefUnwindSafe for Shared {}

#[derive(Debug, Default)]
struct Totals {
    usage: StateUsage,
    /// The lowest usage since the last load.
    loaded_bytes: usize,
    is_near_limit: bool,
    refusal_logged_at: Option<Instant>,
}

impl Totals {
    /// The usage up to which `growth` is admitted.
    fn threshold(&self, limit: usize, growth: Growth) -> usize {
        let reserves_from = self.loaded_bytes.max(limit);
        match growth {
            Growth::New => limit,
            Growth::Existing => reserves_from.saturating_add(limit / 8),
            Growth::Member => reserves_from.saturating_add(limit / 4),
        }
    }
}

/// One owner's part of the usage. Dropping it releases that part.
#[derive(Debug)]
pub struct StateAccount {
    budget: StateBudget,
    usage: StateUsage,
}

impl StateBudget {
    /// An unused budget of `limit` bytes.
    pub fn new(kind: StateKind, limit: usize) -> Self {
        Self(Arc::new(Shared { kind, limit, totals: Mutex::default() }))
    }

    /// A budget that counts and never refuses.
    pub fn unlimited(kind: StateKind) -> Self {
        Self::new(kind, usize::MAX)
    }

    /// Opens an empty account.
    pub fn account(&self) -> StateAccount {
        StateAccount { budget: self.clone(), usage: StateUsage::default() }
    }

    /// The sum of all accounts.
    pub fn usage(&self) -> StateUsage {
        self.0.totals.lock().usage
    }

    /// Whether a request may add `bytes`; always true for 0. A refusal is counted, and logged with
    /// `subject`, the group or producer id.
    pub fn admit(&self, growth: Growth, bytes: usize, subject: &dyn std::fmt::Display) -> bool {
        if bytes == 0 {
            return true;
        }
        let Shared { kind, limit, totals } = &*self.0;
        let mut totals = totals.lock();
        let threshold = totals.threshold(*limit, growth);
        let usage = totals.usage;
        if usage.bytes.saturating_add(bytes) <= threshold {
            return true;
        }
        let logs = totals.refusal_logged_at.is_none_or(|at| at.elapsed() >= REFUSAL_LOG_INTERVAL);
        if logs {
            totals.refusal_logged_at = Some(Instant::now());
        }
        drop(totals);
        metrics::counter!("rookery_memory_state_refused_total", "kind" => kind.label()).increment(1);
        if logs {
            tracing::warn!(id = %subject, ?growth, "request refused: {}", self.describe(usage));
        }
        false
    }

    /// The bytes that [`admit`](Self::admit) would accept now.
    #[doc(hidden)]
    pub fn headroom(&self, growth: Growth) -> usize {
        let totals = self.0.totals.lock();
        totals.threshold(self.0.limit, growth).saturating_sub(totals.usage.bytes)
    }

    /// A message for the health check while usage is near or above the limit.
    pub fn warning(&self) -> Option<String> {
        let totals = self.0.totals.lock();
        totals.is_near_limit.then(|| self.describe(totals.usage))
    }

    /// Sets the gauges.
    pub fn export(&self) {
        let (kind, usage) = (self.0.kind, self.usage());
        metrics::gauge!("rookery_memory_state_bytes", "kind" => kind.label()).set(usage.bytes as f64);
        metrics::gauge!("rookery_memory_state_limit_bytes", "kind" => kind.label()).set(self.0.limit as f64);
        // The series must exist before the first refusal, or `increase` misses that one.
        metrics::counter!("rookery_memory_state_refused_total", "kind" => kind.label()).increment(0);
        match kind {
            StateKind::Groups => {
                metrics::gauge!("rookery_coordinator_groups").set(usage.entries as f64);
                metrics::gauge!("rookery_coordinator_offsets").set(usage.offsets as f64);
            }
            StateKind::Producers => metrics::gauge!("rookery_replica_producer_ids").set(usage.entries as f64),
            StateKind::SharePartitions => metrics::gauge!("rookery_share_partitions").set(usage.entries as f64),
            StateKind::Transactions => {
                metrics::gauge!("rookery_coordinator_transactional_ids").set(usage.entries as f64);
            }
        }
    }

    fn describe(&self, usage: StateUsage) -> String {
        let Shared { kind, limit, .. } = &*self.0;
        let held = match kind {
            StateKind::Groups => format!("{} groups with {} offsets", usage.entries, usage.offsets),
            StateKind::Producers => format!("{} producer ids (counted per partition)", usage.entries),
            StateKind::Transactions => format!("{} transactional ids", usage.entries),
            StateKind::SharePartitions => format!("the records of {} share-partitions", usage.entries),
        };
        let percent = usage.bytes.saturating_mul(100) / (*limit).max(1);
        format!(
            "{held} use {percent}% of {} ({limit}), the limit for new {}: {}, or raise the limit \
             (its default grows with memory.budget)",
            kind.setting(),
            kind.label(),
            kind.remedy(),
        )
    }

    fn replace(&self, old: StateUsage, new: StateUsage, is_load: bool) {
        let mut totals = self.0.totals.lock();
        let usage = StateUsage {
            bytes: totals.usage.bytes - old.bytes + new.bytes,
            entries: totals.usage.entries - old.entries + new.entries,
            offsets: totals.usage.offsets - old.offsets + new.offsets,
        };
        totals.usage = usage;
        totals.loaded_bytes = if is_load { usage.bytes } else { totals.loaded_bytes.min(usage.bytes) };
        let was_near_limit = totals.is_near_limit;
        let percent = if was_near_limit { WARN_UNTIL_PERCENT } else { WARN_FROM_PERCENT };
        let is_near_limit = usage.bytes >= self.0.limit / 100 * percent;
        totals.is_near_limit = is_near_limit;
        drop(totals);
        match (was_near_limit, is_near_limit) {
            (false, true) => tracing::warn!("{}", self.describe(usage)),
            (true, false) => tracing::info!("usage is below {percent}% of {} again", self.0.kind.setting()),
            _ => {}
        }
    }
}

impl StateAccount {
    /// The budget that this account belongs to.
    pub fn budget(&self) -> &StateBudget {
        &self.budget
    }

    /// What the owner last reported.
    pub fn usage(&self) -> StateUsage {
        self.usage
    }

    /// Reports what the owner holds. Takes no lock if that is unchanged.
    pub fn set(&mut self, usage: StateUsage) {
        self.report(usage, false);
    }

    /// Like [`set`](Self::set), for state that was read from a log: it leaves the reserves free.
    pub fn set_loaded(&mut self, usage: StateUsage) {
        self.report(usage, true);
    }

    fn report(&mut self, usage: StateUsage, is_load: bool) {
        if usage != self.usage {
            self.budget.replace(std::mem::replace(&mut self.usage, usage), usage, is_load);
        }
    }
}

impl Drop for StateAccount {
    fn drop(&mut self) {
        self.set(StateUsage::default());
    }
}

/// The memory that glibc's allocator uses for an allocation of `bytes`.
#[doc(hidden)]
pub const fn allocation_bytes(bytes: usize) -> usize {
    match bytes {
        0 => 0,
        1..=24 => 32,
        _ => (bytes + 8).next_multiple_of(16),
    }
}

/// The memory of an `Arc<str>` with this text.
#[doc(hidden)]
pub const fn shared_text_bytes(text: &str) -> usize {
    allocation_bytes(2 * size_of::<usize>() + text.len())
}

/// The memory of one entry of a large `BTreeMap<K, V>`. Ascending keys fill 6 of a node's 11 slots.
#[doc(hidden)]
pub const fn map_entry_bytes<K, V>() -> usize {
    (size_of::<K>() + size_of::<V>()) * 11 / 6 + 8
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(bytes: usize) -> StateUsage {
        StateUsage { bytes, entries: 1, offsets: 2 }
    }

    fn admitted(budget: &StateBudget, bytes: usize) -> [bool; 3] {
        [Growth::New, Growth::Existing, Growth::Member].map(|growth| budget.admit(growth, bytes, &"g"))
    }

    #[test]
    fn new_state_is_refused_first_and_members_last() {
        let budget = StateBudget::new(StateKind::Groups, 8000);
        let (mut first, mut second) = (budget.account(), budget.account());
        first.set(bytes(7000));
        second.set(bytes(900));
        assert_eq!(budget.usage(), StateUsage { bytes: 7900, entries: 2, offsets: 4 });
        assert_eq!(admitted(&budget, 100), [true, true, true]);
        assert_eq!(admitted(&budget, 101), [false, true, true]);
        assert_eq!(admitted(&budget, 1101), [false, false, true]);
        assert_eq!(admitted(&budget, 2101), [false, false, false]);
        second.set(bytes(50_000));
        assert_eq!(admitted(&budget, 0), [true, true, true]);
        drop(second);
        assert_eq!(budget.usage(), bytes(7000));
    }

    #[test]
    fn the_reserves_begin_above_loaded_state_and_follow_it_down() {
        let budget = StateBudget::new(StateKind::Groups, 8000);
        let mut account = budget.account();
        account.set_loaded(bytes(20_000));
        assert_eq!(admitted(&budget, 1000), [false, true, true]);
        account.set(bytes(12_000));
        account.set(bytes(13_000));
        assert_eq!(admitted(&budget, 1), [false, false, true]);
    }

    #[test]
    fn the_warning_comes_before_the_limit_names_the_setting_and_does_not_flap() {
        let budget = StateBudget::new(StateKind::Producers, 1000);
        let mut account = budget.account();
        let warns = [799, 800, 750, 749, 799].map(|used| {
            account.set(bytes(used));
            budget.warning().is_some()
        });
        assert_eq!(warns, [false, true, true, false, false]);
        account.set(bytes(900));
        let warning = budget.warning().unwrap();
        assert!(warning.contains("90% of producer.state.max.bytes (1000)"), "{warning}");
    }
}
