//! The audit entries that wait for the writer thread.
//!
//! Any client can cause logins, denials and failed changes, so these are limited in each window of
//! time. The first of equal events is queued at once, and its repeats become one entry when the
//! window ends. Each kind and outcome has its own limit, so failed logins cannot hide a successful
//! one, and one address can use only a part of it.

use super::entry::{AuditEntry, AuditEvent, AuditKind, AuditOutcome};
use std::collections::BTreeMap;
use std::mem::take;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

const WINDOW: Duration = Duration::from_secs(10);
/// Distinct events of one kind and outcome in a window.
const SUCCESSES_MAX: usize = 4000;
const FAILURES_MAX: usize = 400;
/// The part of those limits that one address may use.
const ADDRESS_SHARES: usize = 4;
/// With this much unwritten, limited events are dropped.
const EVENT_BYTES_MAX: usize = 2 << 20;
/// With this much unwritten or reserved, changes are refused.
pub(super) const CHANGE_BYTES_MAX: usize = 8 << 20;

#[derive(Default)]
pub(super) struct Queue {
    entries: Vec<AuditEntry>,
    /// Of the queued entries and those that the writer holds.
    unwritten: Usage,
    queued: Usage,
    /// For changes that are running.
    reserved_bytes: usize,
    window: Option<Window>,
    /// Notified when the queued entries are on disk.
    pub waiters: Vec<oneshot::Sender<()>>,
    pub is_closed: bool,
}

#[derive(Clone, Copy, Default)]
struct Usage {
    bytes: usize,
    /// The part of `bytes` that belongs to rate-limited events.
    limited_bytes: usize,
}

struct Window {
    end: Instant,
    repeats: BTreeMap<AuditEvent, u64>,
    classes: BTreeMap<(AuditKind, AuditOutcome), ClassCounts>,
}

#[derive(Default)]
struct ClassCounts {
    distinct: usize,
    by_address: BTreeMap<String, usize>,
    dropped: u64,
}

impl Queue {
    /// Queues an event that is never dropped.
    pub fn push(&mut self, event: AuditEvent) {
        self.push_counted(event, 1);
    }

    fn push_counted(&mut self, event: AuditEvent, count: u64) {
        self.queued.bytes += event.bytes();
        self.unwritten.bytes += event.bytes();
        self.entries.push(AuditEntry { count, ..AuditEntry::now(event) });
    }

    /// Queues a limited event, or counts it. Returns whether it was queued.
    pub fn observe(&mut self, event: AuditEvent) -> bool {
        let window = self.window.get_or_insert_with(|| Window {
            end: Instant::now() + WINDOW,
            repeats: BTreeMap::new(),
            classes: BTreeMap::new(),
        });
        if let Some(repeats) = window.repeats.get_mut(&event) {
            *repeats += 1;
            return false;
        }
        let max = if event.outcome == AuditOutcome::Success { SUCCESSES_MAX } else { FAILURES_MAX };
        let class = window.classes.entry((event.kind, event.outcome)).or_default();
        if class.distinct >= max
            || class.by_address.get(&event.address).is_some_and(|count| *count >= max / ADDRESS_SHARES)
            || self.unwritten.limited_bytes >= EVENT_BYTES_MAX
        {
            class.dropped += 1;
            metrics::counter!("rookery_audit_dropped_events_total").increment(1);
            return false;
        }
        class.distinct += 1;
        *class.by_address.entry(event.address.clone()).or_default() += 1;
        window.repeats.insert(event.clone(), 0);
        self.queued.limited_bytes += event.bytes();
        self.unwritten.limited_bytes += event.bytes();
        self.push(event);
        true
    }

    /// Reserves space for a change. The last change that is admitted may exceed the limit.
    pub fn reserve(&mut self, bytes: usize) -> bool {
        let has_space = !self.is_closed && self.unwritten.bytes + self.reserved_bytes < CHANGE_BYTES_MAX;
        self.reserved_bytes += if has_space { bytes } else { 0 };
        has_space
    }

    pub fn release(&mut self, reserved_bytes: usize) {
        self.reserved_bytes -= reserved_bytes;
    }

    pub fn window_end(&self) -> Option<Instant> {
        self.window.as_ref().map(|window| window.end)
    }

    /// Queues the counts of repeated and dropped events.
    pub fn end_window(&mut self) {
        let Some(window) = self.window.take() else { return };
        let dropped = window.classes.into_iter().map(|((kind, outcome), class)| {
            (AuditEvent { kind, ..AuditEvent::of_log("dropped", outcome) }, class.dropped)
        });
        for (event, count) in window.repeats.into_iter().chain(dropped).filter(|(_, count)| *count > 0) {
            self.push_counted(event, count);
        }
    }

    /// Hands the entries to the writer, which has written those that it took before.
    pub fn take(&mut self) -> Vec<AuditEntry> {
        self.unwritten = take(&mut self.queued);
        take(&mut self.entries)
    }
}
