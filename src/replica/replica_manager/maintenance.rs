//! The background task of a broker's replicas. It drives ISR proposals, repair, the scrub and the
//! cleaner, and schedules the periodic work:
//!
//! | period | work |
//! |---|---|
//! | a fifth of `replica.lag.time.max.ms`, at most 2 s | follower lag, store health, retries, reclaim |
//! | 5 s | checkpoints of high watermarks and producer state |
//! | `log.retention.check.interval.ms` | retention |
//!
//! Lag checks and checkpoints skip idle replicas (`partition/idle.rs`). *Reclaim* returns the space
//! of deleted records to the file system. Retention never waits for reclaim, whose passes can take
//! minutes, and no store waits for the reclaim of another.

use super::backfill::Backfill;
use super::cleaner::Cleaner;
use super::diverged::DivergedLogs;
use super::local_store::LocalStore;
use super::log_mover::LogMover;
use super::open_transactions::OpenTransactions;
use super::reconcile::Reconciler;
use super::repair::Repair;
use super::retention::Retention;
use super::scrub::Scrub;
use super::tiered::TieredLogs;
use crate::activity::ReplicaCounts;
use crate::context::ReplicaContext;
use crate::leader::catch_up_watch::CatchUpWatch;
use crate::leader::isr_task::{IsrChannel, IsrQueue};
use crate::partition::Partition;
use crate::replicas::Replicas;
use crate::table::PartitionTable;
use rookery_raft::controller::DiskSpace;
use rookery_storage as storage;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Interval, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(5);
/// Lag checks per `replica.lag.time.max.ms`.
const LAG_CHECKS: u32 = 5;
/// Replicas that a scan visits before it yields to other work.
const REPLICAS_PER_TURN: usize = 256;

pub(super) struct Maintenance {
    pub context: Arc<ReplicaContext>,
    pub table: Arc<PartitionTable>,
    pub open_transactions: OpenTransactions,
    pub isr: Arc<IsrQueue>,
    pub replicas: Arc<dyn Replicas>,
    pub reconciler: Arc<Reconciler>,
    pub repair: Arc<Repair>,
    pub diverged: DivergedLogs,
    pub tiered: TieredLogs,
    pub backfill: Backfill,
    pub scrub: Scrub,
    pub mover: LogMover,
    pub cleaner: Arc<Cleaner>,
    pub retention: Arc<Retention>,
    pub retention_interval: Duration,
}

impl Maintenance {
    /// Runs until `stop` is cancelled or a fetch task panics.
    pub async fn run(&self, channel: Arc<dyn IsrChannel>, stop: CancellationToken) {
        let broker_epoch = || self.context.broker_epoch();
        let proposing = self.isr.clone().run(self.context.node, broker_epoch, self.replicas.clone(), channel);
        // Store checks and retries share this period, so a long `lag_max` must not slow it down.
        let lag_period = self.context.config.lag_max.min(Duration::from_secs(10)) / LAG_CHECKS;
        let mut health = every(lag_period);
        let mut lag = every(lag_period);
        let mut checkpoints = every(CHECKPOINT_INTERVAL);
        let stores = &self.retention.logs.stores;
        let retained: Vec<Notify> = stores.iter().map(|_| Notify::new()).collect();
        let retaining = async {
            let mut ticks = every(self.retention_interval);
            let mut space_checks = every(lag_period);
            loop {
                tokio::select! {
                    biased;
                    _ = ticks.tick() => {
                        self.retention.request_reports().await;
                        let is_urgent = self.context.disk_space() != DiskSpace::Ample;
                        self.run_pass(move |retention| storage::in_background(is_urgent, || retention.retain())).await;
                        retained.iter().for_each(Notify::notify_one);
                    }
                    _ = space_checks.tick() => {
                        if self.context.relies_on_bucket() && self.context.disk_space() != DiskSpace::Ample {
                            self.run_pass(Retention::free_space).await;
                        }
                    }
                }
            }
        };
        let retaining = futures_util::future::join(retaining, self.retention.offload.run(&retained));
        let reclaiming: Vec<_> =
            stores.iter().zip(&retained).map(|(store, retained)| self.reclaim(store, retained, lag_period)).collect();
        let reclaiming = futures_util::future::join_all(reclaiming);
        let moving = self.mover.run();
        let repairing = self.repair.run();
        let scrubbing = self.scrub.run();
        let cleaning = self.cleaner.run();
        let resolving = futures_util::future::join(self.diverged.run(), self.tiered.run());
        let mut backfilling = Box::pin(self.backfill.run());
        let checking_lag = async {
            let mut catch_up = CatchUpWatch::new(self.context.node, self.context.stalls.clone());
            loop {
                lag.tick().await;
                self.check_lag().await;
                catch_up.check(&self.table);
            }
        };
        let checkpointing = async {
            loop {
                checkpoints.tick().await;
                self.visit_active(checkpoint).await;
            }
        };
        tokio::pin!(checking_lag, checkpointing, proposing, repairing, scrubbing, cleaning, resolving);
        tokio::pin!(retaining, reclaiming, moving);
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = &mut proposing => return,
                () = &mut repairing => return,
                () = &mut scrubbing => return,
                () = &mut cleaning => return,
                _ = &mut resolving => return,
                _ = health.tick() => {
                    if let Some(source) = self.reconciler.streams.broken_stream() {
                        tracing::error!(leader = source.0, "a replica fetcher panicked");
                        return;
                    }
                    self.reconciler.check_store();
                    self.reconciler.retry_unfinished();
                }
                () = &mut checking_lag => return,
                () = &mut checkpointing => return,
                _ = &mut retaining => return,
                _ = &mut reclaiming => return,
                () = &mut moving => return,
                () = &mut backfilling => return,
                () = self.reconciler.signals.write_failed.notified() => self.reconciler.check_store(),
            }
        }
    }

    async fn reclaim(&self, store: &Arc<LocalStore>, retained: &Notify, period: Duration) {
        let mut ticks = every(period);
        loop {
            let follows_retention = tokio::select! {
                biased;
                () = retained.notified() => true,
                _ = ticks.tick() => false,
            };
            let store = store.clone();
            if self.retention.logs.has_several() && !store.is_online() {
                continue;
            }
            if self.retention.take_reclaim_due(&store) {
                self.run_pass(move |retention| retention.reclaim(&store)).await;
            } else if follows_retention {
                self.run_pass(move |retention| retention.reclaim_or_merge(&store)).await;
            }
        }
    }

    /// Runs a pass in a task of its own, so that a panic ends only this pass.
    async fn run_pass(&self, pass: impl FnOnce(&Retention) + Send + 'static) {
        let retention = self.retention.clone();
        if let Err(error) = tokio::spawn(storage::blocking(move || pass(&retention))).await {
            tracing::error!(%error, "a retention or reclaim pass failed");
        }
    }

    /// Visits the replicas that are not idle, and returns the counts of the others.
    async fn visit_active(&self, mut visit: impl FnMut(&Partition)) -> ReplicaCounts {
        let (active, idle) = self.table.activity.snapshot();
        for (turn, ids) in active.chunks(REPLICAS_PER_TURN).enumerate() {
            if turn > 0 {
                tokio::task::yield_now().await;
            }
            let table = self.table.load_full();
            ids.iter().filter_map(|id| table.get(id)).for_each(|partition| visit(partition));
        }
        idle
    }

    pub async fn check_lag(&self) {
        let mut active = ReplicaCounts::default();
        let mut transaction_ages = Vec::new();
        let check = |partition: &Partition| {
            partition.check_lag();
            active = active.plus(partition.counts());
            transaction_ages.extend(partition.oldest_transaction_age());
        };
        let idle = self.visit_active(check).await;
        let counts = active.plus(idle);
        self.open_transactions.update_gauges(&transaction_ages);
        metrics::gauge!("rookery_replica_replicas").set(counts.replicas as f64);
        metrics::gauge!("rookery_replica_leaders").set(counts.leaders as f64);
        metrics::gauge!("rookery_replica_under_replicated").set(counts.under_replicated as f64);
        metrics::gauge!("rookery_replica_under_min_isr").set(counts.under_min_isr as f64);
        metrics::gauge!("rookery_replica_offline").set(counts.offline as f64);
        metrics::gauge!("rookery_replica_answer_bytes").set(self.context.config.response_budget.in_use() as f64);
    }

    pub fn checkpoint(&self) {
        self.table.active().for_each(|partition| checkpoint(&partition));
    }
}

fn every(period: Duration) -> Interval {
    let mut ticks = interval(period.max(Duration::from_millis(10)));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

fn checkpoint(partition: &Partition) {
    if let Err(error) = partition.checkpoint() {
        tracing::debug!(partition = %partition.id(), %error, "failed to checkpoint the log");
    }
}
