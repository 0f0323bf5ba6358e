//! Decides when a disk counts as slow, and when it has recovered. A broker that is *marked* as slow
//! in the metadata leads and joins ISRs only if needed.
//!
//! | state | becomes | when |
//! |---|---|---|
//! | normal | suspected | a commit has been running for half of the threshold |
//! | suspected | normal | a second [`Comparison`] does not confirm it |
//! | suspected | marked | [`ROUNDS`] or more comparisons over [`CONFIRMATION`] confirm it |
//! | marked | normal | no two checks in a row have failed for the probation time, or detection is off |
//!
//! # Invariants
//!
//! 1. **A shared cause marks no broker.** All disks of a comparison sync at the same time, busy or
//!    idle. This broker times the peers' responses, so its own lack of CPU slows those too.
//! 2. **One slow sync marks no broker**, however long it takes.
//! 3. **The mark does not flap.** Recovery needs twice the speed that avoids the mark, and the
//!    probation time doubles with each relapse.
//! 4. A broker whose commits are fast starts no probe.

use rookery_raft::control_runtime::until_tick;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const TICK: Duration = Duration::from_millis(200);
/// How many times slower than its peers a slow disk is.
const RATIO: u32 = 5;
const ROUNDS: u32 = 3;
const CONFIRMATION: Duration = Duration::from_secs(1);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// The *probation* is how long a marked disk must stay fast before its mark is removed.
const PROBATION_MIN: Duration = Duration::from_secs(30);
/// A mark within this time after a recovery is a relapse.
const PROBATION_MAX: Duration = Duration::from_secs(16 * 60);
/// Limits the elections if the other voters have slow disks too.
const RESIGNATION_INTERVAL: Duration = Duration::from_secs(60);

/// The node, as the detector uses it.
pub(super) trait Host {
    /// `None` if detection is off.
    fn threshold(&self) -> Option<Duration>;
    fn is_marked(&self) -> bool;
    fn commit_age(&self) -> Option<Duration>;
    async fn compare(&self) -> Comparison;
    async fn report(&self, is_slow: bool);
    /// Returns whether this node was the active controller, and another has taken over.
    async fn resign_as_controller(&self) -> bool;
}

/// The times of one sync on this disk, and on those of some peers.
pub(super) struct Comparison {
    own: Duration,
    /// The time within which more than half of the peers responded.
    peers: Duration,
}

impl Comparison {
    pub fn new(own: Duration, mut peers: Vec<Duration>) -> Self {
        peers.sort_unstable();
        Self { own, peers: peers.get(peers.len() / 2).copied().unwrap_or(Duration::MAX) }
    }

    /// The sync time above which this disk is slow.
    fn limit(&self, threshold: Duration) -> Duration {
        threshold.max(self.peers.saturating_mul(RATIO))
    }
}

pub(super) async fn watch(host: &impl Host) {
    let mut probation = PROBATION_MIN;
    let mut recovered: Option<Instant> = None;
    loop {
        await_mark(host).await;
        let is_relapse = recovered.is_some_and(|at| at.elapsed() < PROBATION_MAX);
        probation = if is_relapse { PROBATION_MAX.min(probation * 2) } else { PROBATION_MIN };
        metrics::gauge!("rookery_broker_slow_disk").set(1);
        tracing::warn!(?probation, "this broker's disk is marked as slow; it leads and joins ISRs only if needed");
        await_recovery(host, probation).await;
        recovered = Some(Instant::now());
        metrics::gauge!("rookery_broker_slow_disk").set(0);
        tracing::info!("this broker's disk is no longer marked as slow");
    }
}

async fn await_mark(host: &impl Host) {
    let mut next_probe = Instant::now();
    while !host.is_marked() {
        sleep(until_tick(TICK)).await;
        let Some(threshold) = host.threshold() else { continue };
        if Instant::now() < next_probe || !has_long_commit(host, threshold).await {
            continue;
        }
        let start = Instant::now();
        if is_confirmed(host, threshold).await {
            host.report(true).await;
        }
        // If all disks are slow, probes must not take much of their capacity.
        next_probe = Instant::now() + (start.elapsed() * 10).clamp(TICK, PAUSE_MAX);
    }
}

/// Whether a commit has run for half of the threshold. Samples twice, because the commits of a
/// throttled disk can begin in step with the ticks.
async fn has_long_commit(host: &impl Host, threshold: Duration) -> bool {
    let long = threshold / 2;
    let Some(age) = host.commit_age() else { return false };
    if age >= long {
        return true;
    }
    sleep(long - age).await;
    host.commit_age().is_some_and(|age| age >= long)
}

async fn is_confirmed(host: &impl Host, threshold: Duration) -> bool {
    let start = Instant::now();
    let mut slow = 0;
    let mut normal = 0;
    while normal < 2 {
        let comparison = host.compare().await;
        if comparison.own <= comparison.limit(threshold) {
            normal += 1;
            continue;
        }
        slow += 1;
        if slow >= ROUNDS && start.elapsed() >= CONFIRMATION {
            let Comparison { own, peers } = comparison;
            tracing::warn!(?own, ?peers, "syncs take much longer on this broker's disk than on its peers'");
            return true;
        }
    }
    false
}

async fn await_recovery(host: &impl Host, probation: Duration) {
    let mut last_slow = Instant::now();
    let mut next_resignation = Instant::now();
    let mut failed_before = true;
    while host.is_marked() {
        if Instant::now() >= next_resignation && host.resign_as_controller().await {
            next_resignation = Instant::now() + RESIGNATION_INTERVAL;
        }
        sleep(CHECK_INTERVAL).await;
        let Some(threshold) = host.threshold() else {
            host.report(false).await;
            continue;
        };
        let failed = !is_fast(host, threshold).await;
        if failed && failed_before {
            last_slow = Instant::now();
        } else if !failed && last_slow.elapsed() >= probation {
            host.report(false).await;
        }
        failed_before = failed;
    }
}

/// Whether the disk is fast enough to recover. Syncs several times, because an idle disk with a
/// rate limit passes a single sync at once.
async fn is_fast(host: &impl Host, threshold: Duration) -> bool {
    for _ in 0..=ROUNDS {
        let comparison = host.compare().await;
        if comparison.own > comparison.limit(threshold) / 2 {
            return false;
        }
    }
    true
}
