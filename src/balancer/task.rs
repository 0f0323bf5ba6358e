//! The balancer's loop on the active controller.
//!
//! The engine runs on a blocking thread of the data runtime and shares no lock with the controller,
//! so a long plan delays neither a failover nor a client.

use super::engine::{Engine, Polls};
use super::handle::Balancer;
use super::planner::{Plan, WhatIf};
use super::status::{Status, publish_metrics};
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, stream};
use parking_lot::Mutex;
use rookery_broker::MetadataQuorum;
use rookery_raft::controller::{CommandResponse, ControllerCommand};
use rookery_raft::ids::MetadataOffset;
use rookery_raft::image::broker_configs::BrokerConfigs;
use rookery_raft::record::FeatureLevel;
use rookery_storage::blocking;
use std::future::ready;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until};

const DRY_RUNS_MAX: usize = 4;
const CONCURRENT_POLLS: usize = 64;
/// A burst of metadata changes costs one step.
const STEP_PAUSE: Duration = Duration::from_millis(10);
const RESTART_PAUSE: Duration = Duration::from_secs(60);

pub(super) type DryRun = (WhatIf, oneshot::Sender<Plan>);

/// What the handle sees of the running loop.
pub(super) struct Active {
    pub status: Status,
    /// The status reflects the metadata up to this offset.
    pub offset: MetadataOffset,
    pub dry_runs: mpsc::Sender<DryRun>,
}

impl Balancer {
    /// Runs the balancer whenever this voter is the active controller.
    pub fn run(self, quorum: MetadataQuorum, configs: Arc<BrokerConfigs>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut leadership = quorum.leadership();
            let mut images = quorum.images();
            if images.wait_for(|image| image.features.is_finalized(FeatureLevel::METADATA_5)).await.is_err() {
                return;
            }
            loop {
                let Ok(term) = leadership.wait_for(|now| now.active).await.map(|now| now.term) else { return };
                // A recovery begins only while the controllers are stopped.
                if images.wait_for(|image| !image.cluster.history().is_recovering()).await.is_err() {
                    return;
                }
                let engine = Arc::new(Mutex::new(Engine::new(configs.clone(), quorum.image(), Duration::ZERO)));
                let task = Task { balancer: self.clone(), quorum: quorum.clone(), engine, began: Instant::now() };
                // If a panic stopped the node, the same input would stop each controller in turn.
                let result = tokio::select! {
                    biased;
                    () = leadership.wait_for(|now| !now.is_controller || now.term != term).map(drop) => None,
                    result = AssertUnwindSafe(task.run()).catch_unwind() => Some(result.is_err()),
                };
                self.set_active(None);
                publish_metrics(None);
                if result == Some(true) {
                    tracing::error!("the balancer panicked; restarting it in {RESTART_PAUSE:?}");
                }
                sleep(if result.is_some() { RESTART_PAUSE } else { STEP_PAUSE }).await;
            }
        })
    }
}

/// Each method returns `None` if the node is shutting down.
struct Task {
    balancer: Balancer,
    quorum: MetadataQuorum,
    engine: Arc<Mutex<Engine>>,
    began: Instant,
}

impl Task {
    async fn run(self) -> Option<()> {
        let (dry_runs, mut requests) = mpsc::channel::<DryRun>(DRY_RUNS_MAX);
        let mut images = self.quorum.images();
        let node = self.balancer.node();
        let mut last_state = None;
        loop {
            let offset = images.borrow_and_update().offset;
            let has_submitted = self.step().await?;
            let (status, wake_at) =
                self.compute(move |engine, now| (engine.status(node, now), engine.wake_at())).await?;
            if last_state.replace(status.state).is_some_and(|before| before != status.state) {
                tracing::info!("the balancer is {}: {}", status.state.as_str(), status.reason);
            }
            publish_metrics(Some(&status));
            self.balancer.set_active(Some(Active { status, offset, dry_runs: dry_runs.clone() }));
            sleep(STEP_PAUSE).await;
            tokio::select! {
                biased;
                Some((what_if, responder)) = requests.recv() => self.dry_run(what_if, responder).await?,
                changed = images.changed() => changed.ok()?,
                // A refused move frees its slot without changing the image.
                () = ready(()), if has_submitted => {}
                () = sleep_until(self.began + wake_at.unwrap_or_default()), if wake_at.is_some() => {}
            }
        }
    }

    /// Returns whether the controller has handled a command.
    async fn step(&self) -> Option<bool> {
        if let Some(polls) = self.compute(|engine, now| engine.due_polls(now)).await? {
            self.poll(polls).await?;
        }
        let mut has_submitted = false;
        for command in self.compute(Engine::commands).await? {
            match self.quorum.submit_command(ControllerCommand::Balancer(command.clone())).await {
                Ok(CommandResponse::Balancer(response)) => {
                    self.engine.lock().acknowledge(&command, &response);
                    has_submitted = true;
                }
                // The next plan has these moves again, unless they have started.
                result => tracing::debug!(?result, "a balancer command failed"),
            }
        }
        Some(has_submitted)
    }

    async fn poll(&self, polls: Polls) -> Option<()> {
        let calls = polls.by_broker.iter().map(|(&broker, &poll)| {
            let balancer = self.balancer.clone();
            async move { Some((broker, balancer.poll(broker, poll).await?)) }.boxed()
        });
        let calls: Vec<_> = calls.collect();
        let reports: Vec<_> = stream::iter(calls).buffer_unordered(CONCURRENT_POLLS).collect().boxed().await;
        let reports = reports.into_iter().flatten().collect();
        let is_full = polls.is_full;
        let began = Instant::now();
        self.compute(move |engine, now| engine.record(&polls, reports, now)).await?;
        if is_full {
            metrics::gauge!("rookery_balancer_last_plan_seconds").set(began.elapsed().as_secs_f64());
        }
        Some(())
    }

    async fn dry_run(&self, what_if: WhatIf, responder: oneshot::Sender<Plan>) -> Option<()> {
        if !responder.is_closed() {
            let is_full = true;
            self.poll(self.compute(move |engine, _| engine.polls(is_full)).await?).await?;
            let _ = responder.send(self.compute(move |engine, now| engine.dry_run(&what_if, now)).await?);
        }
        Some(())
    }

    /// Runs `work` on a blocking thread, after the engine has observed the newest image.
    async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Engine, Duration) -> T + Send + 'static,
    ) -> Option<T> {
        let engine = self.engine.clone();
        let image = self.quorum.image();
        let now = self.began.elapsed();
        blocking(move || {
            let mut engine = engine.lock();
            engine.observe(image, now);
            work(&mut engine, now)
        })
        .await
    }
}
