//! [`Stalls`]: the work that keeps failing on one node, since when and why.
//!
//! A component that retries without a limit reports each failure here. One that has lasted for
//! [`SHOWN_AFTER`] is a [finding](crate::findings): a problem that the node reports to its
//! operator. The table also holds the [`Source`] of the node's other findings, so one handle
//! returns them all.
//!
//! | the work | report with | ends |
//! |---|---|---|
//! | has a task that retries it | [`Stalls::guard`], [`StallGuard::failed`] | on [`StallGuard::succeeded`], or when the guard is dropped |
//! | is repeated by a client or a peer | [`Stalls::failed`] | on [`Stalls::clear`], or `EXPIRES_AFTER` after the last failure |
//! | is repeated, and fails by a timeout | [`Stalls::timed_out`] | likewise, after `TIMEOUT_EXPIRES_AFTER` |
//!
//! A replica outside the ISR does not count as a `CatchUp` stall while its broker makes progress
//! with other replicas of the same leader, or while it is throttled to a rate above 0. Retention
//! and reclaiming stall with their second failed pass in a row, until a pass succeeds.
//!
//! Each node has one table. `PeerPool::stalls`, `PeerEvents::stalls` and `Admission::stalls` all
//! return it. It holds at most `ENTRIES_MAX` entries of each [`Kind`], and `TEXT_MAX` bytes of
//! each text. Its lock is taken last, and never held during a call.

use crate::clock_guard::ClockGuard;
use crate::findings::{Code, Finding, Source};
use parking_lot::{Mutex, MutexGuard};
use rookery_raft::ids::{NodeId, TopicIdPartition};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::Instant;

/// How long work must fail before it is shown. Longer than an election or a failover, whose
/// failures need no attention.
pub const SHOWN_AFTER: Duration = Duration::from_secs(10);
/// Ends a stall that has no guard. Longer than the retry backoff of the common Kafka clients.
pub(crate) const EXPIRES_AFTER: Duration = Duration::from_secs(20);
/// The same after a timeout. Longer than that backoff plus an attempt, which clients allow 30 to 60
/// s.
const TIMEOUT_EXPIRES_AFTER: Duration = Duration::from_secs(90);
const ENTRIES_MAX: usize = 1000;
const TEXT_MAX: usize = 400;
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// The owner of the entries that have no guard.
const UNGUARDED: u64 = 0;

/// The area of a stall. Causes are listed before the symptoms that they produce.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Replication of the metadata log, and requests to the controller.
    Metadata,
    /// Connections between nodes.
    Peer,
    /// Work on the local logs and on other files.
    Storage,
    /// A replica holds committed records that its leader lacks. Shown at once.
    Diverged,
    /// A follower's fetches.
    Replication,
    /// Loads and writes of the group and transaction coordinators.
    Coordinator,
    /// Connections and requests of clients that are refused again and again.
    Client,
    /// A leader sees no progress of a replica outside the ISR.
    CatchUp,
}

impl Kind {
    pub const ALL: [Kind; 8] = [
        Kind::Metadata,
        Kind::Peer,
        Kind::Storage,
        Kind::Diverged,
        Kind::Replication,
        Kind::Coordinator,
        Kind::Client,
        Kind::CatchUp,
    ];

    /// The name in metrics and between nodes.
    pub fn as_str(self) -> &'static str {
        match self {
            Kind::Metadata => "metadata",
            Kind::Peer => "peer",
            Kind::Storage => "storage",
            Kind::Diverged => "diverged",
            Kind::Replication => "replication",
            Kind::Coordinator => "coordinator",
            Kind::Client => "client",
            Kind::CatchUp => "catch_up",
        }
    }

    pub fn code(self) -> Code {
        match self {
            Kind::Metadata => Code::MetadataStalled,
            Kind::Peer => Code::PeerStalled,
            Kind::Storage => Code::StorageStalled,
            Kind::Diverged => Code::ReplicaDiverged,
            Kind::Replication => Code::ReplicationStalled,
            Kind::Coordinator => Code::CoordinatorStalled,
            Kind::Client => Code::ClientStalled,
            Kind::CatchUp => Code::CatchUpStalled,
        }
    }
}

/// What fails. Equal values name the same stall.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Work {
    pub kind: Kind,
    /// Completes "node 1 has failed to", and is followed by the partition if there is one.
    pub action: Cow<'static, str>,
    pub partition: Option<TopicIdPartition>,
    /// The other node that is involved. `why broker` shows the stall for that node too.
    pub peer: Option<NodeId>,
}

impl Work {
    pub fn new(kind: Kind, action: impl Into<Cow<'static, str>>) -> Self {
        let action = match action.into() {
            Cow::Owned(action) => Cow::Owned(shorten(action, TEXT_MAX)),
            constant => constant,
        };
        Self { kind, action, partition: None, peer: None }
    }

    pub fn on(self, partition: TopicIdPartition) -> Self {
        Self { partition: Some(partition), ..self }
    }

    pub fn with_peer(self, peer: NodeId) -> Self {
        Self { peer: Some(peer), ..self }
    }
}

/// Work that has been failing for at least [`SHOWN_AFTER`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stall {
    pub work: Work,
    /// The time since the first failure.
    pub age: Duration,
    /// The last error. It may contain text from a client.
    pub cause: String,
}

/// Records that a follower saved before it truncated them. This is not a stall, but health and
/// `why` collect it together with the stalls.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SavedTailNote {
    pub partition: TopicIdPartition,
    pub offsets: Range<i64>,
    pub has_committed_records: bool,
    pub expires_ms: i64,
}

impl SavedTailNote {
    /// Sorts those with committed records first, then the newest.
    pub fn rank(&self) -> impl Ord + use<> {
        std::cmp::Reverse((self.has_committed_records, self.expires_ms))
    }
}

/// A handle to one node's stalls.
#[derive(Debug, Clone, Default)]
pub struct Stalls(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    table: Mutex<Table>,
    /// Whether each kind may have entries, so that a success normally takes no lock.
    in_use: [AtomicBool; Kind::ALL.len()],
    guards: AtomicU64,
    clock: ClockGuard,
}

#[derive(Debug, Default)]
struct Table {
    /// By kind. The key includes the guard, because a task may overlap with its successor.
    entries: [BTreeMap<(Work, u64), Entry>; Kind::ALL.len()],
    swept: Option<Instant>,
    saved_tails: Vec<SavedTailNote>,
    /// Weak, because the source owns a handle to this table.
    source: Option<Weak<dyn Source>>,
}

#[derive(Debug)]
struct Entry {
    first: Instant,
    last: Instant,
    /// `None` if a guard ends the stall.
    expires_after: Option<Duration>,
    cause: String,
}

impl Stalls {
    /// Reports one failure of work that no task owns. It is shown once it has recurred for
    /// [`SHOWN_AFTER`].
    pub fn failed(&self, work: Work, cause: impl Display) {
        self.record((work, UNGUARDED), Instant::now(), Some(EXPIRES_AFTER), cause.to_string());
    }

    /// Like [`Self::failed`], for work whose attempts can take longer than `EXPIRES_AFTER`.
    pub fn timed_out(&self, work: Work, cause: impl Display) {
        self.record((work, UNGUARDED), Instant::now(), Some(TIMEOUT_EXPIRES_AFTER), cause.to_string());
    }

    /// Ends a stall that was reported with [`Self::failed`]. Cheap enough to call on each success.
    #[inline]
    pub fn clear(&self, work: Work) {
        if self.0.in_use[work.kind as usize].load(Ordering::Relaxed) {
            self.table().entries[work.kind as usize].remove(&(work, UNGUARDED));
        }
    }

    /// Returns a reporter for a task's retries. Nothing is stored until the first failure.
    pub fn guard(&self, work: Work) -> StallGuard {
        let owner = self.0.guards.fetch_add(1, Ordering::Relaxed) + 1;
        StallGuard { stalls: self.clone(), key: (work, owner), since: None }
    }

    /// Why the last attempt at `work` failed, however recently it began to fail.
    pub fn cause_of(&self, work: Work) -> Option<String> {
        let table = self.table();
        let mut entries = table.entries[work.kind as usize].range((work.clone(), 0)..=(work, u64::MAX));
        entries.next_back().map(|(_, entry)| entry.cause.clone())
    }

    /// The current stalls, in the order of their kinds.
    pub fn list(&self) -> Vec<Stall> {
        let now = Instant::now();
        let table = self.table();
        let lasting = table.entries.iter().flatten().filter(|((work, owner), entry)| {
            let failed_until = if *owner == UNGUARDED { entry.last } else { now };
            work.kind == Kind::Diverged || failed_until.duration_since(entry.first) >= SHOWN_AFTER
        });
        lasting
            .map(|((work, _), entry)| Stall {
                work: work.clone(),
                age: now.duration_since(entry.first),
                cause: entry.cause.clone(),
            })
            .collect()
    }

    /// Replaces the list of this node's saved tails.
    pub fn set_saved_tails(&self, mut tails: Vec<SavedTailNote>) {
        tails.sort_by_key(SavedTailNote::rank);
        tails.truncate(ENTRIES_MAX);
        tails.shrink_to_fit();
        self.table().saved_tails = tails;
    }

    pub fn saved_tails(&self) -> Vec<SavedTailNote> {
        self.table().saved_tails.clone()
    }

    /// Sets what [`Self::states`] checks.
    pub fn set_source(&self, source: Weak<dyn Source>) {
        self.table().source = Some(source);
    }

    /// The findings of this node that are not stalls.
    pub fn states(&self) -> Vec<Finding> {
        let source = self.table().source.as_ref().and_then(Weak::upgrade);
        source.map(|source| source.findings()).unwrap_or_default()
    }

    /// The node's clock guard, kept here because every component that needs it has this handle.
    pub fn clock(&self) -> &ClockGuard {
        &self.0.clock
    }

    /// Brings the gauges up to date.
    pub fn export_metrics(&self) {
        let stalls = self.list();
        for kind in Kind::ALL {
            let count = stalls.iter().filter(|stall| stall.work.kind == kind).count();
            metrics::gauge!("rookery_stalls", "kind" => kind.as_str()).set(count as f64);
        }
        let states = self.states().into_iter().map(|finding| finding.code);
        let found: Vec<Code> = stalls.iter().map(|stall| stall.work.kind.code()).chain(states).collect();
        for code in Code::ALL {
            let count = found.iter().filter(|found| *found == code).count();
            metrics::gauge!("rookery_findings", "code" => code.entry().name).set(count as f64);
        }
    }

    fn record(&self, key: (Work, u64), first: Instant, expires_after: Option<Duration>, cause: String) {
        let kind = key.0.kind as usize;
        let mut table = self.table();
        let entries = &mut table.entries[kind];
        let known = entries.get(&key).map(|entry| entry.first);
        if known.is_some() || entries.len() < ENTRIES_MAX {
            let first = known.unwrap_or(first);
            entries.insert(key, Entry { first, last: Instant::now(), expires_after, cause: shorten(cause, TEXT_MAX) });
            self.0.in_use[kind].store(true, Ordering::Relaxed);
        }
    }

    /// Locks the table, and removes the entries that have expired.
    fn table(&self) -> MutexGuard<'_, Table> {
        let now = Instant::now();
        let mut table = self.0.table.lock();
        if table.swept.is_none_or(|at| now.duration_since(at) >= SWEEP_INTERVAL) {
            table.swept = Some(now);
            for (entries, in_use) in table.entries.iter_mut().zip(&self.0.in_use) {
                entries.retain(|_, entry| entry.expires_after.is_none_or(|time| now < entry.last + time));
                in_use.store(!entries.is_empty(), Ordering::Relaxed);
            }
        }
        table
    }
}

/// Reports the failures of one task. Dropping it ends the stall.
#[derive(Debug)]
pub struct StallGuard {
    stalls: Stalls,
    key: (Work, u64),
    /// Also kept here, because a full table may take the entry only later.
    since: Option<Instant>,
}

impl StallGuard {
    /// Starts the stall, or replaces its cause.
    pub fn failed(&mut self, cause: impl Display) {
        let since = *self.since.get_or_insert_with(Instant::now);
        self.stalls.record(self.key.clone(), since, None, cause.to_string());
    }

    /// Ends the stall. Takes no lock unless there was a failure.
    #[inline]
    pub fn succeeded(&mut self) {
        if self.since.take().is_some() {
            self.stalls.table().entries[self.key.0.kind as usize].remove(&self.key);
        }
    }
}

impl Drop for StallGuard {
    fn drop(&mut self) {
        self.succeeded();
    }
}

/// Limits `text` to `max_bytes`, and marks a cut with an ellipsis.
pub fn shorten(mut text: String, max_bytes: usize) -> String {
    if text.len() > max_bytes {
        text.truncate(text.floor_char_boundary(max_bytes - '…'.len_utf8()));
        text.push('…');
        text.shrink_to_fit();
    }
    text
}

#[cfg(any(test, feature = "testing"))]
impl Stalls {
    /// Waits on a paused clock until exactly these stalls are listed. Each text is the start of
    /// `action: cause`.
    pub async fn until_listed(&self, expected: &[&str]) {
        self.repeat_until_listed(expected, async || {}).await;
    }

    /// [`Self::until_listed`] for work that the test has to retry itself.
    pub async fn repeat_until_listed(&self, expected: &[&str], mut attempt: impl AsyncFnMut()) {
        let deadline = Instant::now() + 3 * EXPIRES_AFTER;
        loop {
            attempt().await;
            let listed = Vec::from_iter(self.list().iter().map(|it| format!("{}: {}", it.work.action, it.cause)));
            if listed.len() == expected.len() && listed.iter().zip(expected).all(|(it, start)| it.starts_with(start)) {
                return;
            }
            assert!(Instant::now() < deadline, "expected the stalls {expected:?}, found {listed:?}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::advance;

    fn work() -> Work {
        Work::new(Kind::Client, "accept a request")
    }

    fn causes(stalls: &Stalls) -> Vec<String> {
        stalls.list().into_iter().map(|stall| stall.cause).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_guard_shows_its_last_cause_from_the_threshold_until_it_succeeds_or_is_dropped() {
        let stalls = Stalls::default();
        let mut guard = stalls.guard(work());
        guard.failed("first");
        advance(SHOWN_AFTER / 2).await;
        guard.failed("second");
        assert_eq!(stalls.list(), []);
        advance(EXPIRES_AFTER * 2).await;
        let age = SHOWN_AFTER / 2 + EXPIRES_AFTER * 2;
        assert_eq!(stalls.list(), [Stall { work: work(), age, cause: "second".to_owned() }]);
        guard.succeeded();
        guard.failed("third");
        assert_eq!(stalls.list(), []);

        let mut successor = stalls.guard(work());
        successor.failed("fourth");
        advance(SHOWN_AFTER).await;
        drop(guard);
        assert_eq!(causes(&stalls), ["fourth"]);
    }

    #[tokio::test(start_paused = true)]
    async fn an_unguarded_failure_is_shown_only_while_it_recurs() {
        let stalls = Stalls::default();
        stalls.failed(work(), "too large");
        advance(SHOWN_AFTER).await;
        assert_eq!(stalls.list(), []);
        stalls.failed(work(), "too large");
        assert_eq!(causes(&stalls), ["too large"]);
        advance(EXPIRES_AFTER).await;
        stalls.failed(work(), "much later");
        assert_eq!(stalls.list(), []);
        advance(SHOWN_AFTER).await;
        stalls.failed(work(), "again");
        assert_eq!(causes(&stalls), ["again"]);
        stalls.clear(work());
        assert_eq!(stalls.list(), []);
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_of_one_kind_is_bounded_and_hides_no_other_kind() {
        let stalls = Stalls::default();
        let long = "é".repeat(TEXT_MAX);
        for _ in 0..2 {
            (0..2 * ENTRIES_MAX).for_each(|n| stalls.failed(Work::new(Kind::Client, format!("{n}{long}")), &long));
            stalls.failed(Work::new(Kind::Peer, "connect"), "refused");
            advance(SHOWN_AFTER).await;
        }
        let listed = stalls.list();
        assert_eq!((listed.len(), listed[0].work.kind), (ENTRIES_MAX + 1, Kind::Peer));
        assert!(listed.iter().all(|stall| stall.cause.len().max(stall.work.action.len()) <= TEXT_MAX));
    }
}
