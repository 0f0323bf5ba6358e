//! One log's part of a repair round: which batches to reread, which to fetch, and when to retry.
//!
//! A log *notes* each batch that a read finds damaged. A *recheck* rereads from there, and a *run*
//! is several batches that are fetched together.
//!
//! | a noted batch | becomes | when |
//! |---|---|---|
//! | untried | confirmed | a recheck, which starts at it or before it, finds it damaged |
//! | confirmed | repaired | a source has a usable copy |
//! | confirmed | due in 1 s | it is not committed, a source did not respond, or a version is not safe |
//! | confirmed | due in 30 s | every source has reported that it has no intact copy |
//!
//! Damage often spans many batches, but a read stops at the first, and its caller may wait seconds
//! before it retries. So the first recheck of a batch covers the next 1 MiB, and after a repair
//! another one continues where that ended. The offsets rise, so this ends. Readers wait for these
//! reads, so the I/O budget does not delay them.
//!
//! # Invariants
//!
//! 1. Only a batch that was confirmed in the last 30 s is fetched, reported as lost, or fails its
//!    log. Retries within that time start no recheck: an unreadable sector can take seconds.
//! 2. A round spends at most [`ROUND_STEPS_MAX`] steps and about a second on a log, so that
//!    extensive damage to one does not hold up the others.
//! 3. Untried batches go first, then the continued recheck, then the most overdue retry.

use super::transfer::Copies;
use super::{RETRY_PAUSE, Repair};
use crate::error::{CORRUPT_MESSAGE, OFFSET_OUT_OF_RANGE};
use crate::message::RUN_BATCHES_MAX;
use crate::partition::{Partition, Role};
use rookery_raft::ids::{LeaderEpoch, NodeId, TopicIdPartition};
use rookery_storage::{self as storage, Damage, RecheckOutcome, RepairError, RepairOutcome};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The pause before a retry if no replica has an intact copy, and how long a confirmation lasts.
const RECHECK_INTERVAL: Duration = Duration::from_secs(30);
/// How long a repair waits for a peer whose compacted copy fits.
const INCOMPATIBLE_MAX: Duration = Duration::from_secs(600);
/// How much is checked after a damaged batch.
const LOOKAHEAD_BYTES: usize = 1 << 20;
/// Rechecks and runs of one log in one round.
const ROUND_STEPS_MAX: usize = 100;
/// After this long with one log, a round starts no further step on it.
const ROUND_TIME_MAX: Duration = Duration::from_secs(1);

/// What a log's repair remembers between rounds.
#[derive(Default)]
pub(super) struct LogWaits {
    /// The noted batches without a queued repair, by last offset.
    batches: BTreeMap<i64, Wait>,
    /// Where the latest recheck ended.
    checked_end: Option<i64>,
    /// Where a recheck has to continue.
    unchecked: Option<i64>,
    /// The log could not note more batches in this round.
    is_recheck_blocked: bool,
}

#[derive(Clone, Copy, Default)]
struct Wait {
    since: Duration,
    /// When a recheck last found the batch damaged.
    confirmed_at: Option<Duration>,
    /// Zero until an attempt fails.
    retry_at: Duration,
    /// When an in-sync replica first offered a version that is not safe.
    incompatible_since: Option<Duration>,
    has_no_copy: bool,
}

/// A batch of a run for which no source has had a usable copy so far.
#[derive(Default)]
struct UnrepairedBatch {
    last_offset: i64,
    /// A source has an intact copy, or has not reported otherwise.
    may_exist: bool,
    /// An in-sync replica has offered a version that is not safe.
    is_incompatible: bool,
}

impl Wait {
    fn is_confirmed(&self, now: Duration) -> bool {
        self.confirmed_at.is_some_and(|at| now < at + RECHECK_INTERVAL)
    }
}

impl LogWaits {
    /// The pause before the next round, unless nothing is left to do.
    pub fn pause(&self, now: Duration) -> Option<Duration> {
        let pause = |wait: &Wait| match wait.retry_at {
            Duration::ZERO => Duration::ZERO,
            retry_at => retry_at.saturating_sub(now).max(RETRY_PAUSE),
        };
        let recheck = self.unchecked.map(|_| if self.is_recheck_blocked { RETRY_PAUSE } else { Duration::ZERO });
        self.batches.values().map(pause).chain(recheck).min()
    }

    /// The last offset of a batch whose repair has failed, and the reason.
    pub fn unrepaired(&self) -> Option<(i64, &'static str)> {
        let failed = self.batches.iter().filter(|(_, wait)| !wait.retry_at.is_zero());
        // Prefer a batch without any intact copy.
        let (last_offset, wait) = failed.min_by_key(|(_, wait)| !wait.has_no_copy)?;
        let cause = if wait.has_no_copy { "no replica has an intact copy" } else { "no usable copy is available yet" };
        Some((*last_offset, cause))
    }

    /// Replaces the tracked batches with the log's `damaged` ones, and keeps their retry state.
    fn update(&mut self, damaged: Vec<Damage>, now: Duration) {
        let new = Wait { since: now, ..Wait::default() };
        let with_wait = |damage: Damage| (damage.last_offset, *self.batches.get(&damage.last_offset).unwrap_or(&new));
        self.batches = damaged.into_iter().map(with_wait).collect();
    }

    fn confirm(&mut self, rechecked: &RecheckOutcome, now: Duration) {
        for last_offset in &rechecked.damaged {
            self.batches.entry(*last_offset).or_insert(Wait { since: now, ..Wait::default() }).confirmed_at = Some(now);
        }
        self.checked_end = rechecked.next;
    }

    fn retry_soon(&mut self, last_offset: i64, now: Duration) {
        if let Some(wait) = self.batches.get_mut(&last_offset) {
            wait.retry_at = now + RETRY_PAUSE;
            wait.has_no_copy = false;
        }
    }
}

impl Repair {
    /// Runs one round on a log.
    pub(super) async fn repair_log(&self, partition: &Arc<Partition>, waits: &mut LogWaits) {
        let begun = self.context.clock.now();
        waits.is_recheck_blocked = false;
        waits.update(partition.log().damaged(), begun);
        for _ in 0..ROUND_STEPS_MAX {
            let due = waits.batches.iter().filter(|(_, wait)| wait.retry_at <= begun);
            let due = due.min_by_key(|(_, wait)| wait.retry_at).map(|(last_offset, wait)| (*last_offset, *wait));
            let has_untried = due.is_some_and(|(_, wait)| wait.retry_at.is_zero());
            if let Some(from) = waits.unchecked.take_if(|_| !waits.is_recheck_blocked && !has_untried) {
                // After an error, a later read finds the damage.
                let rechecked = self.recheck(partition, from, LOOKAHEAD_BYTES, waits).await;
                if rechecked.is_interrupted && rechecked.damaged.is_empty() {
                    waits.unchecked = rechecked.next;
                    waits.is_recheck_blocked = true;
                }
            } else if let Some((first, wait)) = due {
                if !wait.is_confirmed(self.context.clock.now()) {
                    let max_bytes = if wait.retry_at.is_zero() { LOOKAHEAD_BYTES } else { 0 };
                    self.recheck(partition, first, max_bytes, waits).await;
                }
                self.attempt(partition, first, begun, waits).await;
            } else {
                break;
            }
            let now = self.context.clock.now();
            waits.update(partition.log().damaged(), now);
            if now >= begun + ROUND_TIME_MAX {
                break;
            }
        }
    }

    /// Rereads the log from `from`, and confirms the damaged batches. Confirms nothing if the read
    /// fails.
    async fn recheck(
        &self,
        partition: &Partition,
        from: i64,
        max_bytes: usize,
        waits: &mut LogWaits,
    ) -> RecheckOutcome {
        let log = partition.log();
        let rechecked = storage::blocking(move || log.recheck(from, max_bytes)).await;
        let rechecked = rechecked.and_then(Result::ok).unwrap_or_default();
        waits.confirm(&rechecked, self.context.clock.now());
        rechecked
    }

    /// Tries to repair the batch at `first`, with the confirmed ones after it that were due when
    /// the round began.
    async fn attempt(&self, partition: &Arc<Partition>, first: i64, begun: Duration, waits: &mut LogWaits) {
        let now = self.context.clock.now();
        let is_ready = |wait: &Wait| wait.is_confirmed(now) && wait.retry_at <= begun;
        let Some(since) = waits.batches.get(&first).filter(|wait| is_ready(wait)).map(|wait| wait.since) else {
            return waits.retry_soon(first, now);
        };
        let ready = waits.batches.range(first..).filter(|(_, wait)| is_ready(wait));
        let mut run: Vec<i64> = ready.map(|(last_offset, _)| *last_offset).take(RUN_BATCHES_MAX).collect();
        let (role, leader_epoch) = partition.role();
        let high_watermark = partition.high_watermark();
        if role == Role::Offline || first >= high_watermark {
            let is_stuck = now.saturating_sub(since) > self.context.config.lag_max;
            // Followers cannot fetch past this batch, so another replica must lead.
            if role == Role::Leader && is_stuck && !partition.log().is_cached(first) && partition.has_successor() {
                partition.mark_failed("an uncommitted batch is damaged");
            }
            return run.into_iter().for_each(|last_offset| waits.retry_soon(last_offset, now));
        }
        run.retain(|last_offset| *last_offset < high_watermark);

        let mut run: Vec<_> =
            run.into_iter().map(|last_offset| UnrepairedBatch { last_offset, ..Default::default() }).collect();
        // `None` is the bucket.
        for source in self.sources(partition.id()).into_iter().map(Some).chain([None]) {
            let last_offsets: Vec<i64> = run.iter().map(|batch| batch.last_offset).collect();
            let copies = match source {
                _ if run.is_empty() => break,
                Some(source) => self.fetch_run(source, partition, leader_epoch, &last_offsets).await,
                None => self.fetch_uploaded(partition, &last_offsets).await,
            };
            let Some(copies) = copies else {
                run.iter_mut().for_each(|batch| batch.may_exist = true);
                continue;
            };
            // The source has not reported on the others. They stay due, and start another run.
            run.truncate(copies.batches.len());
            if self.queue_copies(partition, leader_epoch, source, copies, &mut run).await {
                waits.unchecked = waits.unchecked.max(waits.checked_end.take());
            }
        }
        self.record_failures(partition, &run, waits);
    }

    /// Queues the usable copies, and removes their batches from `run`. Returns whether there were
    /// any.
    async fn queue_copies(
        &self,
        partition: &Arc<Partition>,
        leader_epoch: LeaderEpoch,
        source: Option<NodeId>,
        copies: Copies,
        run: &mut Vec<UnrepairedBatch>,
    ) -> bool {
        let mut offered = BTreeMap::new();
        for (batch, copy) in run.iter_mut().zip(copies.batches) {
            match copy {
                Ok(copy) => drop(offered.insert(batch.last_offset, copy)),
                // That source has no intact copy either.
                Err(CORRUPT_MESSAGE | OFFSET_OUT_OF_RANGE) => {}
                Err(_) => batch.may_exist = true,
            }
        }
        if offered.is_empty() {
            return false;
        }
        let last_offsets: Vec<i64> = offered.keys().copied().collect();
        let owned = Arc::clone(partition);
        let results = storage::blocking(move || owned.repair_run(leader_epoch, &offered, copies.state)).await;
        let results = results.and_then(Result::ok).unwrap_or_default();
        let image = self.table.image.load();
        let is_in_sync = image.partition(partition.id()).zip(source).is_some_and(|(p, node)| p.isr.contains(&node));
        let mut rejected = None;
        let before = run.len();
        run.retain_mut(|batch| {
            let Ok(index) = last_offsets.binary_search(&batch.last_offset) else { return true };
            match results.get(index) {
                Some(Ok(RepairOutcome::Queued)) => return false,
                Some(Ok(RepairOutcome::Incompatible)) => {
                    batch.may_exist = true;
                    batch.is_incompatible |= is_in_sync;
                }
                Some(Err(error @ RepairError::WrongCopy(_))) => rejected = Some((batch.last_offset, error)),
                _ => batch.may_exist = true,
            }
            true
        });
        if let Some((source, (last_offset, error))) = source.zip(rejected) {
            tracing::warn!(source = source.0, last_offset, %error, "rejected another replica's copy of a damaged batch");
        }
        run.len() < before
    }

    /// Schedules the retries of batches about which every source was asked.
    fn record_failures(&self, partition: &Partition, run: &[UnrepairedBatch], waits: &mut LogWaits) {
        let log = partition.log();
        let now = self.context.clock.now();
        let mut lost = Vec::new();
        let mut is_stuck = false;
        for batch in run {
            let Some(wait) = waits.batches.get_mut(&batch.last_offset) else { continue };
            is_stuck |= batch.is_incompatible
                && now.saturating_sub(*wait.incompatible_since.get_or_insert(now)) > INCOMPATIBLE_MAX;
            log.note_no_intact_copy(batch.last_offset, !batch.may_exist);
            if batch.may_exist {
                waits.retry_soon(batch.last_offset, now);
            } else {
                lost.extend((!wait.has_no_copy).then_some(batch.last_offset));
                let retry_at = now + RECHECK_INTERVAL;
                *wait = Wait { since: now, retry_at, has_no_copy: true, ..Wait::default() };
            }
        }
        if let Some(&offset) = lost.first() {
            let what = log.damaged().into_iter().find(|damage| damage.last_offset == offset).map(|damage| damage.what);
            let what = what.as_deref().unwrap_or_default();
            tracing::error!(partition = %partition.id(), offset, batches = lost.len(), %what, "NO REPLICA has an intact copy of a damaged batch");
        }
        if is_stuck && partition.may_mark_failed() {
            partition.mark_failed("a batch is damaged, and the other replicas have compacted it differently");
        }
    }

    /// The replicas to try, in order: the leader, the ISR, the others.
    fn sources(&self, id: TopicIdPartition) -> Vec<NodeId> {
        let image = self.table.image.load();
        let Some(registration) = image.partition(id) else { return Vec::new() };
        let mut sources = Vec::new();
        for node in [registration.leader].iter().chain(&registration.isr).chain(&registration.replicas) {
            if *node != self.context.node && *node != NodeId::NONE && !sources.contains(node) {
                sources.push(*node);
            }
        }
        sources
    }
}
