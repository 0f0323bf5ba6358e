//! Follows the source's partition leaders for one mirror, and runs a worker for each of them.
//!
//! A missing or recreated source topic only loses its route here. The mirror's coordinator decides
//! whether it stops.

use super::pacing::{BACKOFF, THROTTLE_STEP};
use super::reporter::Reporter;
use super::{LeaderPartition, ListTask, worker};
use crate::context::MirrorContext;
use crate::remote::{PartitionLeader, Remote};
use futures_util::future::join;
use rookery_base::throttle::Throttle;
use rookery_protocol::SmolStr;
use rookery_protocol::messages::MetadataResponse;
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::mirror::{Mirror, MirrorSpec};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

const REFRESH_INTERVAL_MIN: Duration = Duration::from_millis(250);
const REFRESH_INTERVAL_PER_PARTITION: Duration = Duration::from_micros(200);
/// Finds the successor of a leader that hangs instead of returning errors.
const REFRESH_INTERVAL_MAX: Duration = Duration::from_secs(5);

/// What the workers of one mirror share. A change of the spec replaces it, and them.
pub(super) struct SharedState {
    pub ctx: Arc<MirrorContext>,
    pub reporter: Reporter,
    pub spec: MirrorSpec,
    pub source: Remote,
    pub throttle: Throttle,
    /// Notified to request a refresh of the source's metadata.
    pub refresh: Notify,
    pub worker_count: AtomicUsize,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) struct Route {
    pub leader: PartitionLeader,
    /// Nil if the source has no topic ids.
    pub topic_id: Uuid,
}

#[derive(Default)]
struct SourceRoutes {
    /// Each topic's error code, and its partitions that have a leader.
    topics: BTreeMap<SmolStr, (i16, BTreeMap<i32, Route>)>,
    /// Why the last refresh failed. `topics` is then older.
    error: Option<String>,
}

impl SourceRoutes {
    fn of(response: MetadataResponse) -> Self {
        let mut routes = Self::default();
        for topic in response.topics {
            let by_partition = topic.partitions.iter().filter(|partition| partition.leader_id >= 0).map(|partition| {
                let leader = PartitionLeader { id: partition.leader_id, epoch: partition.leader_epoch };
                (partition.partition_index, Route { leader, topic_id: topic.topic_id })
            });
            routes.topics.insert(topic.name.clone().unwrap_or_default(), (topic.error_code, by_partition.collect()));
        }
        routes
    }

    /// The partition's route. Fails without a message until the topic's metadata has been
    /// requested.
    fn find(&self, leader_partition: &LeaderPartition) -> Result<Route, Option<String>> {
        let (code, partitions) = self.topics.get(&*leader_partition.topic).ok_or(None::<String>)?;
        rookery_client::check(*code, None).map_err(|error| Some(format!("the source returned {error}")))?;
        let route = partitions
            .get(&leader_partition.id.partition)
            .ok_or_else(|| Some("the source's partition has no leader".to_owned()))?;
        if !route.topic_id.is_nil() && leader_partition.source_topic_id.is_some_and(|pinned| pinned != route.topic_id) {
            return Err(Some("the source's topic has a different id: it was recreated".to_owned()));
        }
        Ok(*route)
    }
}

pub(super) async fn run(
    ctx: Arc<MirrorContext>,
    reporter: Reporter,
    mirror: Mirror,
    partitions: watch::Receiver<Vec<LeaderPartition>>,
) {
    let mut backoff = BACKOFF;
    let source = loop {
        match ctx.source(&mirror.spec, Some(&mirror.source_cluster_id)) {
            Ok(source) => break source,
            Err(error) => partitions
                .borrow()
                .iter()
                .for_each(|leader_partition| leader_partition.tracker.lock().error = Some(error.to_string())),
        }
        backoff.wait().await;
    };
    let throttle = Throttle::with_credit(THROTTLE_STEP * 10);
    if let Some(rate) = mirror.spec.throttle {
        throttle.set_rate(rate);
    }
    let shared = Arc::new(SharedState {
        ctx,
        reporter,
        spec: mirror.spec,
        source,
        throttle,
        refresh: Notify::new(),
        worker_count: AtomicUsize::new(1),
    });
    let (sender, routes) = watch::channel(SourceRoutes::default());
    join(refresh(&shared, partitions.clone(), sender), assign(&shared, partitions, routes)).await;
}

async fn refresh(
    shared: &SharedState,
    partitions: watch::Receiver<Vec<LeaderPartition>>,
    routes: watch::Sender<SourceRoutes>,
) {
    let mut backoff = BACKOFF;
    loop {
        let _ = timeout(REFRESH_INTERVAL_MAX, shared.refresh.notified()).await;
        let names = topic_names(&partitions.borrow());
        let mut pause = REFRESH_INTERVAL_MIN + REFRESH_INTERVAL_PER_PARTITION * partitions.borrow().len() as u32;
        match shared.source.metadata(Some(&names[..])).await {
            Ok(response) => {
                backoff.reset();
                routes.send_replace(SourceRoutes::of(response));
            }
            Err(error) => {
                pause += backoff.next_delay();
                routes.send_modify(|routes| routes.error = Some(error.to_string()));
            }
        }
        // A broker that has lost its controller keeps listing the old leaders, including itself.
        shared.source.rotate();
        sleep(pause).await;
    }
}

fn topic_names(partitions: &[LeaderPartition]) -> Vec<String> {
    partitions.chunk_by(|a, b| a.id.topic_id == b.id.topic_id).map(|topic| topic[0].topic.to_string()).collect()
}

async fn assign(
    shared: &Arc<SharedState>,
    mut partitions: watch::Receiver<Vec<LeaderPartition>>,
    mut routes: watch::Receiver<SourceRoutes>,
) {
    let mut workers = Workers::default();
    loop {
        workers.assign(shared, &partitions.borrow_and_update(), &routes.borrow_and_update());
        tokio::select! {
            biased;
            Ok(()) = partitions.changed() => {}
            Ok(()) = routes.changed() => {}
            else => return,
        }
    }
}

#[derive(Default)]
struct Workers {
    by_broker: BTreeMap<i32, ListTask<(LeaderPartition, Route)>>,
    routes: BTreeMap<TopicIdPartition, Route>,
}

impl Workers {
    fn assign(&mut self, shared: &Arc<SharedState>, partitions: &[LeaderPartition], routes: &SourceRoutes) {
        let before = std::mem::take(&mut self.routes);
        let mut lists: BTreeMap<i32, Vec<_>> = BTreeMap::new();
        for leader_partition in partitions {
            let mut tracker = leader_partition.tracker.lock();
            let route = match (routes.find(leader_partition), before.get(&leader_partition.id)) {
                // Stale metadata must not replace a route that works.
                (Ok(new), Some(old)) if new.leader.epoch < old.leader.epoch && tracker.is_validated => *old,
                (Ok(new), _) => new,
                (Err(error), _) => {
                    tracker.is_validated = false;
                    tracker.error = routes.error.clone().or(error);
                    shared.refresh.notify_one();
                    continue;
                }
            };
            self.routes.insert(leader_partition.id, route);
            lists.entry(route.leader.id).or_default().push((leader_partition.clone(), route));
        }
        shared.worker_count.store(lists.len().max(1), Ordering::Relaxed);
        self.by_broker.retain(|broker, _| lists.contains_key(broker));
        for (broker, list) in lists {
            let spawn = || ListTask::spawn(|assigned| worker::run(shared.clone(), broker, assigned));
            self.by_broker.entry(broker).or_insert_with(spawn).assign(list);
        }
    }
}
