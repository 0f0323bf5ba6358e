//! Expires idle transactional ids: after `transactional.id.expiration.ms`, or early at the memory
//! limit.
//!
//! Both write the same tombstone. The id's producers can then neither write nor commit, and the
//! next InitProducerId gets a new producer id. So an id never has two producers that can commit.
//!
//! A request that would exceed the limit expires the oldest ids of one *holder* (the application
//! that an id is attributed to) in its own shard (partition of `__transaction_state`). A large
//! holder has ids in every shard. The candidates are, in this order:
//!
//! 1. The heaviest holders that are large, down to half the size of the first.
//! 2. The request's own holder, if it is large and would otherwise be refused.
//!
//! # Invariants
//! - An id with an open or prepared transaction never expires.
//! - An id expires early only if its holder has begun and committed a transaction after the id had
//!   been idle for longer than any transaction can last. So a stopped application with a holder of
//!   its own keeps its last ids, and can repeat their commits when it is restored, as Flink does.

use super::{Out, TransactionChange, TransactionShard, millis};
use crate::Now;
use rookery_base::state_budget::{Growth, Holder};
use std::ops::ControlFlow;
use std::time::Duration;

/// The most ids that expire at once.
const BATCH_MAX: usize = 256;
/// An early expiry takes one in `BATCH_MAX` of the holder's ids, and at least this many. Requests
/// thus share the cost of finding the oldest.
const BATCH_MIN: usize = 16;
const CANDIDATES_MAX: usize = 8;
/// A holder is large from this fraction of the limit.
const LARGE_DIVISOR: usize = 256;
/// Regular expiry runs at most this often per expiration time: every 9 s by default.
const SCANS_MAX: i64 = 1 << 16;
const LOG_INTERVAL: Duration = Duration::from_secs(3600);

#[derive(Default)]
pub(super) struct Expiry {
    expiration_ms: i64,
    /// `transaction.max.timeout.ms`.
    timeout_max_ms: i32,
    /// See [`clock_ms`](Self::clock_ms).
    clock_offset_ms: i64,
    next_scan_ms: i64,
    next_log: Duration,
    /// Regular expiry waits for these, so that a backlog does not fill the memory for records.
    pub uncommitted_tombstones: usize,
}

impl Expiry {
    pub fn new(expiration: Duration, timeout_max_ms: i32) -> Self {
        Self { expiration_ms: expiration.as_millis().try_into().unwrap_or(i64::MAX), timeout_max_ms, ..Self::default() }
    }

    /// The clock of idle ids: the Unix time of the load plus the monotonic time since. A step of
    /// the wall clock therefore expires nothing.
    pub fn clock_ms(&self, now: Now) -> i64 {
        self.clock_offset_ms + now.monotonic.as_millis() as i64
    }

    pub fn postpone(&mut self, by: Duration) {
        self.clock_offset_ms -= by.as_millis() as i64;
    }
}

impl TransactionShard {
    /// Starts the clock. Ids that a coordinator with a fast clock wrote count as idle from now.
    pub(super) fn start_expiry(&mut self, now: Now) {
        self.expiry.clock_offset_ms = now.unix_ms - now.monotonic.as_millis() as i64;
        for ids in self.idle.snapshot() {
            ids.scan("", |id, metadata| {
                if metadata.update_unix_ms > now.unix_ms {
                    let change = TransactionChange { id: id.into(), value: Some(metadata.clone()) };
                    let usage = self.apply(&change, Some(now.unix_ms));
                    self.account.set_loaded(usage);
                }
                ControlFlow::Continue(())
            });
        }
    }

    pub(super) fn next_expiry(&self) -> Option<Duration> {
        let (updated_ms, _) = self.idle.holders_by_age().next()?;
        let due_ms = updated_ms.saturating_add(self.expiry.expiration_ms).max(self.expiry.next_scan_ms);
        let due = millis(due_ms.saturating_sub(self.expiry.clock_offset_ms));
        (self.expiry.uncommitted_tombstones < BATCH_MAX).then_some(due)
    }

    pub(super) fn expire_due(&mut self, now: Now, out: &mut Out) {
        // Evidence: the id is idle, and since the load its age has grown by the monotonic clock.
        let clock_ms = self.expiry.clock_ms(now);
        let cutoff_ms = clock_ms.saturating_sub(self.expiry.expiration_ms);
        let is_due = |shard: &Self| shard.next_expiry().is_some_and(|due| due <= now.monotonic);
        if !is_due(self) {
            return;
        }
        while is_due(self) {
            let Some(holder) = self.idle.holders_by_age().next().map(|(_, holder)| holder.clone()) else { break };
            let count = BATCH_MAX - self.expiry.uncommitted_tombstones;
            for id in self.idle.oldest_of(&holder, count, |metadata| metadata.update_unix_ms <= cutoff_ms) {
                self.write(now, TransactionChange { id, value: None }, out);
                out.allow_split();
            }
        }
        if self.expiry.uncommitted_tombstones < BATCH_MAX {
            self.expiry.next_scan_ms = clock_ms + self.expiry.expiration_ms / SCANS_MAX;
        }
    }

    /// Whether `id` may grow by `bytes`. At the limit, other ids expire first.
    pub(super) fn reserve(&mut self, now: Now, id: &str, growth: Growth, bytes: usize, out: &mut Out) -> bool {
        let budget = self.account.budget().clone();
        if bytes <= budget.headroom(Growth::New) {
            return true;
        }
        let own_holder = Holder::of_id(id);
        let large_bytes = budget.limit() / LARGE_DIVISOR;
        let heaviest = budget.heaviest(CANDIDATES_MAX);
        let heaviest_bytes = heaviest.first().map_or(0, |(_, held)| *held);
        let heavy = heaviest.into_iter().filter(|(_, held)| *held >= large_bytes.max(heaviest_bytes / 2));
        let mut candidates: Vec<Holder> = heavy.map(|(holder, _)| holder).collect();
        if bytes > budget.headroom_for(&own_holder, growth) && budget.held_by(&own_holder) >= large_bytes {
            candidates.push(own_holder.clone());
        }
        let before = self.account.usage().bytes;
        for holder in &candidates {
            while out.written() < BATCH_MAX && self.expire_early(now, holder, id, out) {
                if self.account.usage().bytes + bytes <= before {
                    return true;
                }
            }
        }
        budget.admit_for(&own_holder, growth, bytes, &id)
    }

    /// Expires a batch of the holder's oldest ids, except `kept`. False if none is old enough.
    fn expire_early(&mut self, now: Now, holder: &Holder, kept: &str, out: &mut Out) -> bool {
        let clock_ms = self.expiry.clock_ms(now);
        let Some(last_commit_ms) = self.idle.last_commit_ms(holder) else { return false };
        let timeout_max_ms = self.expiry.timeout_max_ms;
        let count = (self.idle.count_of(holder) / BATCH_MAX).clamp(BATCH_MIN, BATCH_MAX);
        // Evidence: the application has gone on without the id for longer than a transaction lasts.
        let mut ids = self.idle.oldest_of(holder, count, |metadata| {
            let unused_ms = last_commit_ms.min(clock_ms).saturating_sub(metadata.update_unix_ms);
            unused_ms > i64::from(metadata.timeout_ms.max(timeout_max_ms))
        });
        ids.retain(|id| &**id != kept);
        let Some(youngest) = ids.last().and_then(|id| self.get(id)) else { return false };
        metrics::counter!("rookery_coordinator_transactional_ids_evicted_total").increment(ids.len() as u64);
        if self.expiry.next_log <= now.monotonic {
            self.expiry.next_log = now.monotonic + LOG_INTERVAL;
            tracing::warn!(
                holder = ?holder.to_string(),
                idle_ms = clock_ms.saturating_sub(youngest.update_unix_ms),
                "transaction.state.max.bytes is reached; expiring idle transactional ids early"
            );
        }
        for id in ids {
            self.write(now, TransactionChange { id, value: None }, out);
            out.allow_split();
        }
        true
    }
}
