//! The coordinator of a mirror: the one broker that polls the source and drives *promotions*. A
//! promotion stops writes on the source with a *fence*, waits for the copy to complete, and makes
//! the topics writable here.
//!
//! | file | job |
//! |---|---|
//! | this one | claims mirrors, and starts and stops their tasks |
//! | `run`, `report` | the handle that the tasks share; what they have seen |
//! | `task` | the loops of one mirror, and the end of a whole-mirror promotion |
//! | `catch_up` | records when each topic last caught up |
//! | `promotion`, `readiness`, `fence` | a promotion's steps; its conditions; the source's fence |
//! | `obstacles`, `preview` | the checks before a fence; the dry run, which lists their results |
//! | `recent_writes` | holds a promotion while a source without a fence may have producers |
//! | `transactional_ids` | the producers that need a restart, for the dry run |
//! | `writable` | holds a promotion while producers could not write here |
//! | `schemas` | holds a promotion while `_schemas` is not copied |
//! | `after_switch` | writes on the source after a promotion or failover |
//!
//! An active broker claims a mirror whose coordinator is missing, fenced or shutting down. A
//! process runs only under an epoch that it has claimed itself, so the controller refuses delayed
//! commands from before a restart. A new coordinator needs nothing but the metadata.

mod after_switch;
mod catch_up;
pub mod fence;
mod obstacles;
mod preview;
mod promotion;
mod readiness;
mod recent_writes;
mod report;
mod run;
mod schemas;
mod task;
mod transactional_ids;
pub mod writable;

pub use obstacles::Obstacles;
pub use report::{CoordinatorReport, Origin, TopicNote, bounded, listed, notice, problem};
pub use run::{LocalTopic, MirrorRun, names_of, partitions_of};

use crate::context::MirrorContext;
use crate::error::MirrorError;
use crate::rpc::{PreviewPromotion, no_coordinator};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rookery_api::MirrorPromotionPreview;
use rookery_raft::ids::NodeId;
use rookery_raft::mirror::{Mirror, MirrorCommand, MirrorPhase, MirrorSpec};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use task::MirrorTask;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The mirrors that this broker coordinates.
pub struct Coordinators {
    ctx: Arc<MirrorContext>,
    running: Mutex<BTreeMap<String, RunningMirror>>,
}

struct RunningMirror {
    task: Arc<MirrorTask>,
    spec: MirrorSpec,
    handle: AbortHandle,
}

#[derive(Debug, PartialEq, Eq)]
enum Duty {
    None,
    Claim,
    Coordinate,
}

impl Coordinators {
    pub fn new(ctx: Arc<MirrorContext>) -> Arc<Self> {
        Arc::new(Self { ctx, running: Mutex::default() })
    }

    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut tasks = JoinSet::new();
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = self.follow_images(&mut tasks) => {}
        }
        self.running.lock().clear();
        tasks.shutdown().await;
    }

    pub fn run_of(&self, mirror: &str) -> Option<MirrorRun> {
        self.running.lock().get(mirror).map(|running| running.task.run.clone())
    }

    pub fn preview(
        &self,
        request: PreviewPromotion,
    ) -> BoxFuture<'static, Result<MirrorPromotionPreview, MirrorError>> {
        let task = self.running.lock().get(&request.mirror).map(|running| running.task.clone());
        Box::pin(async move {
            let task = task.ok_or_else(no_coordinator)?;
            preview::run(&task, &request.topics, request.fence).await
        })
    }

    /// The coordinator's report. `None` while this broker has no task for the mirror, unless its
    /// settings are the cause.
    pub fn report(&self, mirror: &str) -> Option<CoordinatorReport> {
        let task = self.running.lock().get(mirror).map(|running| running.task.clone());
        if let Some(task) = task {
            return Some(task.report());
        }
        let image = self.ctx.image();
        let error = MirrorRun::new(self.ctx.clone(), mirror, image.mirrors().get(mirror)?).err()?;
        let is_needed = image.mirrors().get(mirror)?.phase != MirrorPhase::Closed;
        Some(CoordinatorReport { source_error: is_needed.then(|| error.to_string()), ..Default::default() })
    }

    async fn follow_images(&self, tasks: &mut JoinSet<()>) {
        let mut images = self.ctx.images();
        let mut replaced_epochs = BTreeMap::<String, i64>::new();
        loop {
            let image = images.borrow_and_update().clone();
            while tasks.try_join_next().is_some() {}
            self.running.lock().retain(|name, running| {
                let is_current = image.mirrors().get(name).is_some_and(|mirror| running.serves(mirror));
                if !is_current {
                    running.handle.abort();
                }
                is_current
            });
            replaced_epochs.retain(|name, _| image.mirrors().get(name).is_some());
            let mirrors: Vec<(&str, &Mirror)> = image.mirrors().iter().collect();
            for (name, mirror) in mirrors {
                let replaced_epoch = replaced_epochs.get(name).copied();
                let duty = duty(mirror, self.ctx.node, replaced_epoch, |node| image.cluster.is_active(node));
                if duty == Duty::None || self.running.lock().contains_key(name) {
                    continue;
                }
                // A broker whose settings forbid the source leaves the claim to the others.
                let Ok(run) = MirrorRun::new(self.ctx.clone(), name, mirror) else { continue };
                if duty == Duty::Coordinate {
                    tracing::info!(mirror = name, epoch = run.epoch, "coordinating a mirror");
                    let task = Arc::new(MirrorTask::new(run));
                    let handle = tasks.spawn(task.clone().drive());
                    self.running
                        .lock()
                        .insert(name.to_owned(), RunningMirror { task, spec: mirror.spec.clone(), handle });
                } else if self.claim(name, mirror.coordinator_epoch).await {
                    replaced_epochs.insert(name.to_owned(), mirror.coordinator_epoch);
                }
            }
            if let Ok(Err(_)) = timeout(RETRY_INTERVAL, images.changed()).await {
                return;
            }
        }
    }

    async fn claim(&self, name: &str, coordinator_epoch: i64) -> bool {
        let broker = self.ctx.node;
        let Some(broker_epoch) = self.ctx.image().cluster.broker(broker).map(|own| own.epoch()) else { return false };
        let claim = MirrorCommand::Claim { mirror: name.to_owned(), coordinator_epoch, broker, broker_epoch };
        let result = self.ctx.command(claim).await;
        tracing::debug!(mirror = name, ?result, "sent a claim for a mirror");
        result.is_ok_and(|refusals| refusals.is_empty())
    }
}

impl RunningMirror {
    /// Whether this task may continue: it still has the mirror's epoch, source and patterns.
    fn serves(&self, mirror: &Mirror) -> bool {
        fn restart_settings(spec: &MirrorSpec) -> [&Vec<String>; 5] {
            [&spec.source, &spec.topics, &spec.exclude_topics, &spec.groups, &spec.exclude_groups]
        }
        let run = &self.task.run;
        mirror.coordinator == Some(run.ctx.node)
            && mirror.coordinator_epoch == run.epoch
            && restart_settings(&mirror.spec) == restart_settings(&self.spec)
            && !self.handle.is_finished()
    }
}

/// Whether this broker should claim or coordinate the mirror. `replaced_epoch` is the coordinator
/// epoch before this process's last successful claim.
fn duty(mirror: &Mirror, me: NodeId, replaced_epoch: Option<i64>, is_active: impl Fn(NodeId) -> bool) -> Duty {
    match mirror.coordinator {
        Some(node) if node == me && replaced_epoch.is_some_and(|old| old < mirror.coordinator_epoch) => {
            Duty::Coordinate
        }
        Some(node) if node != me && is_active(node) => Duty::None,
        _ if is_active(me) => Duty::Claim,
        _ => Duty::None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_active_broker_claims_from_a_fenced_one_and_after_its_own_restart() {
        let check = |coordinator: Option<i32>, replaced_epoch, active: &[i32]| {
            let mirror = Mirror {
                spec: MirrorSpec::default(),
                source_cluster_id: String::new(),
                phase: MirrorPhase::Active,
                coordinator: coordinator.map(NodeId),
                coordinator_epoch: 5,
                groups_read_ms: None,
            };
            duty(&mirror, NodeId(1), replaced_epoch, |node| active.contains(&node.0))
        };
        assert_eq!(check(None, None, &[1]), Duty::Claim);
        assert_eq!(check(Some(2), Some(3), &[1, 2]), Duty::None);
        assert_eq!(check(Some(2), None, &[1]), Duty::Claim);
        assert_eq!(check(Some(2), None, &[]), Duty::None);
        assert_eq!(check(Some(1), None, &[1]), Duty::Claim);
        assert_eq!(check(Some(1), Some(4), &[1]), Duty::Coordinate);
    }
}
