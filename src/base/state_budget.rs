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
//! more than the limit was loaded, or the limit was lowered, they begin at the usage of that time.
//!
//! State is attributed to a *holder*: an application, as far as its names reveal it. The table
//! applies to an application that alone holds the whole limit. For any other, each threshold is
//! higher by an eighth of the limit minus what that application holds. So the heaviest is refused
//! first, and one that grows until it is refused leaves a ninth of its margin free. The heaviest
//! can also fill the reserves. While the others together fit into the limit, those that hold under
//! a sixteenth of it therefore have the last threshold for all growth.
//!
//! A client can evade that by varying its names, but not its principal. So new producer ids and
//! transactional ids are also [charged](StateBudget::charge) to their principal, and those of a
//! light principal may use the first reserve.
//!
//! # Invariants
//! - Usage is the sum of the live accounts, plus the memory that tracks very many holders.
//! - A holder's bytes are the sum of what the live accounts attribute to it.
//! - `loaded_bytes` never exceeds usage, and only a load or a new limit raises it.
//!
//! Admission reserves nothing, so concurrent requests can each exceed a threshold by their own
//! size. No other lock is taken under the one lock here.

mod charges;
mod holders;

pub use holders::{Holder, Ranking};

use crate::principal::Principal;
use charges::Charges;
use holders::Holdings;
use parking_lot::Mutex;
use rookery_raft::image::config_def::words::counted;
use std::sync::Arc;
use std::time::{Duration, Instant};

const WARN_FROM_PERCENT: usize = 80;
const WARN_UNTIL_PERCENT: usize = 75;
/// Minimum time between two log lines about refusals.
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(10);
/// The holders that a warning names.
const NAMED_HOLDERS: usize = 3;
/// The memory that tracks the first few hundred holders is part of the node's fixed overhead.
const UNCOUNTED_TRACKING_BYTES: usize = 64 << 10;

/// The kinds of state. Each has its own limit, so that one cannot crowd out the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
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
pub struct StateUsage {
    /// Estimated heap memory.
    pub bytes: usize,
    /// Groups, transactional ids, share-partitions, or pairs of producer id and partition.
    pub entries: usize,
    /// Committed offsets; 0 for producers.
    pub offsets: usize,
}

impl StateUsage {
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
    totals: Mutex<Totals>,
}

#[derive(Debug, Default)]
struct Totals {
    limit: usize,
    /// The sum of the accounts.
    reported: StateUsage,
    holders: Ranking,
    charges: Charges,
    /// The memory of `holders` and of the accounts' holdings.
    tracking_bytes: usize,
    /// The lowest usage since the last load or change of the limit.
    loaded_bytes: usize,
    is_near_limit: bool,
    refusal_logged_at: Option<Instant>,
}

impl Totals {
    fn usage(&self) -> StateUsage {
        let bytes = self.reported.bytes + self.tracking_bytes.saturating_sub(UNCOUNTED_TRACKING_BYTES);
        StateUsage { bytes, ..self.reported }
    }

    /// The bytes that may be added. Without a holder, the lowest thresholds apply.
    fn headroom(&self, holder: Option<&Holder>, growth: Growth) -> usize {
        let held = holder.map_or(self.limit, |holder| self.holders.of(holder));
        let margin = margin(self.limit, held);
        let full = self.loaded_bytes.max(self.limit);
        let reserves_from = full.saturating_add(margin);
        let threshold = |growth| match growth {
            Growth::New if margin == 0 => self.limit,
            Growth::New => reserves_from,
            Growth::Existing => reserves_from.saturating_add(self.limit / 8),
            Growth::Member => reserves_from.saturating_add(self.limit / 4),
        };
        // A holder of under a sixteenth of the limit gets this threshold for any growth.
        let small_holders = threshold(Growth::Member).min(full.saturating_add(self.holders.largest_bytes()));
        let threshold = threshold(growth).max(if held < self.limit / 16 { small_holders } else { 0 });
        // Otherwise each restart would make space for more new state, without end.
        let ceiling = self.limit.saturating_mul(2).saturating_add(self.holders.largest_bytes());
        let threshold = if growth == Growth::New { threshold.min(ceiling) } else { threshold };
        threshold.saturating_sub(self.usage().bytes)
    }
}

/// One owner's part of the usage. Dropping it releases that part.
#[derive(Debug)]
pub struct StateAccount {
    budget: StateBudget,
    usage: StateUsage,
    /// The holder of all of `usage`, if there is only one.
    sole_holder: Option<Holder>,
    holdings: Holdings,
}

impl StateBudget {
    /// An unused budget of `limit` bytes.
    pub fn new(kind: StateKind, limit: usize) -> Self {
        Self(Arc::new(Shared { kind, totals: Mutex::new(Totals { limit, ..Totals::default() }) }))
    }

    /// A budget that counts and never refuses.
    pub fn unlimited(kind: StateKind) -> Self {
        Self::new(kind, usize::MAX)
    }

    /// Opens an empty account.
    pub fn account(&self) -> StateAccount {
        StateAccount {
            budget: self.clone(),
            usage: StateUsage::default(),
            sole_holder: None,
            holdings: Holdings::default(),
        }
    }

    /// Opens an empty account whose whole usage belongs to `holder`.
    pub fn account_of(&self, holder: Holder) -> StateAccount {
        let mut account = self.account();
        account.sole_holder = Some(holder);
        account
    }

    /// The sum of all accounts.
    pub fn usage(&self) -> StateUsage {
        self.0.totals.lock().usage()
    }

    /// What this budget limits.
    pub fn kind(&self) -> StateKind {
        self.0.kind
    }

    /// The current limit, in bytes.
    pub fn limit(&self) -> usize {
        self.0.totals.lock().limit
    }

    /// Changes the limit. State above it is treated like loaded state: the reserves stay free.
    pub fn set_limit(&self, limit: usize) {
        if limit != self.limit() {
            let frees_reserves = true;
            self.update(frees_reserves, |totals| totals.limit = limit);
        }
    }

    /// The bytes that all accounts attribute to `holder`.
    pub fn held_by(&self, holder: &Holder) -> usize {
        self.0.totals.lock().holders.of(holder)
    }

    /// The `count` largest holders and their bytes, the largest first.
    pub fn heaviest(&self, count: usize) -> Vec<(Holder, usize)> {
        self.0.totals.lock().holders.heaviest(count)
    }

    /// Whether a request may add `bytes`; always true for 0. A refusal is counted, and logged with
    /// `subject`, the group or producer id.
    pub fn admit(&self, growth: Growth, bytes: usize, subject: &dyn std::fmt::Display) -> bool {
        bytes == 0 || bytes <= self.headroom(growth) || self.refuse(growth, subject)
    }

    /// Like [`admit`](Self::admit), with higher thresholds the less `holder` holds.
    pub fn admit_for(&self, holder: &Holder, growth: Growth, bytes: usize, subject: &dyn std::fmt::Display) -> bool {
        bytes == 0 || bytes <= self.headroom_for(holder, growth) || self.refuse(growth, subject)
    }

    /// How to admit a new id of `principal`. It may use the first reserve if the principal holds
    /// less than a sixteenth of the limit, or less than half of what the heaviest one holds.
    pub fn growth_of_new_id(&self, principal: &Principal) -> Growth {
        if principal.is_anonymous() {
            return Growth::New;
        }
        let totals = self.0.totals.lock();
        let charges = &totals.charges.ranking;
        let is_light =
            charges.of(&Holder::named(principal.as_str())) < (totals.limit / 16).max(charges.largest_bytes() / 2);
        // A restart clears the charges and frees the reserves, which must not repeat without end.
        if is_light && totals.usage().bytes < totals.limit.saturating_mul(2) { Growth::Existing } else { Growth::New }
    }

    /// Records that a new id of `principal` has been admitted. The owner still reports its usage.
    pub fn charge(&self, principal: &Principal, bytes: usize) {
        if !principal.is_anonymous() {
            self.0.totals.lock().charges.add(&Holder::named(principal.as_str()), bytes);
        }
    }

    /// Counts and logs a refusal, and returns false.
    fn refuse(&self, growth: Growth, subject: &dyn std::fmt::Display) -> bool {
        metrics::counter!("rookery_memory_state_refused_total", "kind" => self.0.kind.label()).increment(1);
        let mut totals = self.0.totals.lock();
        if totals.refusal_logged_at.is_none_or(|at| at.elapsed() >= REFUSAL_LOG_INTERVAL) {
            totals.refusal_logged_at = Some(Instant::now());
            let heaviest_principal = totals.charges.ranking.heaviest(1).pop().map(|(name, _)| name.to_string());
            drop(totals);
            tracing::warn!(id = %subject, ?growth, heaviest_principal, "request refused: {}", self.describe());
        }
        false
    }

    /// The bytes that [`admit`](Self::admit) would accept now.
    pub fn headroom(&self, growth: Growth) -> usize {
        self.0.totals.lock().headroom(None, growth)
    }

    /// The bytes that [`admit_for`](Self::admit_for) would accept now.
    pub fn headroom_for(&self, holder: &Holder, growth: Growth) -> usize {
        self.0.totals.lock().headroom(Some(holder), growth)
    }

    /// A message for the health check while usage is near or above the limit.
    pub fn warning(&self) -> Option<String> {
        let is_near_limit = self.0.totals.lock().is_near_limit;
        is_near_limit.then(|| self.describe())
    }

    /// Sets the gauges.
    pub fn export(&self) {
        let (kind, usage) = (self.0.kind, self.usage());
        metrics::gauge!("rookery_memory_state_bytes", "kind" => kind.label()).set(usage.bytes as f64);
        metrics::gauge!("rookery_memory_state_limit_bytes", "kind" => kind.label()).set(self.limit() as f64);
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

    fn describe(&self) -> String {
        let (kind, limit, usage) = (self.0.kind, self.limit(), self.usage());
        let held = match kind {
            StateKind::Groups => {
                format!("{} with {}", counted(usage.entries, "group"), counted(usage.offsets, "offset"))
            }
            StateKind::Producers => format!("{} (counted per partition)", counted(usage.entries, "producer id")),
            StateKind::Transactions => counted(usage.entries, "transactional id"),
            StateKind::SharePartitions => format!("the records of {}", counted(usage.entries, "share-partition")),
        };
        let percent = |bytes: usize| bytes.saturating_mul(100) / limit.max(1);
        let mut text = format!(
            "{held} use {}% of {} ({limit}), the limit for new {}: {}, or raise the limit, which needs no restart",
            percent(usage.bytes),
            kind.setting(),
            kind.label(),
            kind.remedy(),
        );
        for (rank, (holder, bytes)) in self.heaviest(NAMED_HOLDERS).into_iter().enumerate() {
            let before = if rank == 0 { "; most is held by" } else { "," };
            text += &format!("{before} {:?} ({}%)", holder.to_string(), percent(bytes));
        }
        text
    }

    /// Applies `change`, and logs if usage crosses the warning level.
    fn update(&self, frees_reserves: bool, change: impl FnOnce(&mut Totals)) {
        let mut totals = self.0.totals.lock();
        change(&mut totals);
        let bytes = totals.usage().bytes;
        totals.loaded_bytes = if frees_reserves { bytes } else { totals.loaded_bytes.min(bytes) };
        totals.charges.fit(bytes);
        let was_near_limit = totals.is_near_limit;
        let percent = if was_near_limit { WARN_UNTIL_PERCENT } else { WARN_FROM_PERCENT };
        let is_near_limit = bytes >= totals.limit / 100 * percent;
        totals.is_near_limit = is_near_limit;
        drop(totals);
        match (was_near_limit, is_near_limit) {
            (false, true) => tracing::warn!("{}", self.describe()),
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

    /// Records that some state of `holder` has changed from `old_bytes` to `new_bytes`. The owner
    /// still reports the sum with [`set`](Self::set).
    pub fn attribute(&mut self, holder: &Holder, old_bytes: usize, new_bytes: usize) {
        if old_bytes != new_bytes {
            let (before, after) = self.holdings.replace(holder, old_bytes, new_bytes);
            self.report_holder(holder, before, after);
        }
    }

    fn report_holder(&self, holder: &Holder, before: usize, after: usize) {
        let tracking = |bytes: usize| if bytes == 0 { 0 } else { holder.tracking_bytes() };
        self.budget.update(false, |totals| {
            totals.holders.replace(holder, before, after);
            totals.tracking_bytes = totals.tracking_bytes - tracking(before) + tracking(after);
        });
    }

    fn report(&mut self, new: StateUsage, is_load: bool) {
        let old = std::mem::replace(&mut self.usage, new);
        if new == old {
            return;
        }
        self.budget.update(is_load, |totals| {
            totals.reported = StateUsage {
                bytes: totals.reported.bytes - old.bytes + new.bytes,
                entries: totals.reported.entries - old.entries + new.entries,
                offsets: totals.reported.offsets - old.offsets + new.offsets,
            };
            if let Some(holder) = &self.sole_holder {
                totals.holders.replace(holder, old.bytes, new.bytes);
            }
        });
    }
}

impl Drop for StateAccount {
    fn drop(&mut self) {
        self.set(StateUsage::default());
        while let Some((holder, bytes)) = self.holdings.pop() {
            self.report_holder(&holder, bytes, 0);
        }
    }
}

/// How far the usage of a shared `limit` may exceed it for an application that holds `held` of it.
pub const fn margin(limit: usize, held: usize) -> usize {
    limit.saturating_sub(held) / 8
}

/// The memory that glibc's allocator uses for an allocation of `bytes`.
pub const fn allocation_bytes(bytes: usize) -> usize {
    match bytes {
        0 => 0,
        1..=24 => 32,
        _ => (bytes + 8).next_multiple_of(16),
    }
}

/// The memory of an `Arc<str>` with this text.
pub const fn shared_text_bytes(text: &str) -> usize {
    allocation_bytes(2 * size_of::<usize>() + text.len())
}

/// The memory of one entry of a large `BTreeMap<K, V>`. Ascending keys fill 6 of a node's 11 slots.
pub const fn map_entry_bytes<K, V>() -> usize {
    (size_of::<K>() + size_of::<V>()) * 11 / 6 + 8
}

#[cfg(test)]
mod tests;
