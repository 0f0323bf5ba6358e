//! Copies the records of the mirrored partitions that this broker leads.
//!
//! A log's position is *validated* once the log is known to be a prefix of the source's. A
//! partition is *switching* while a promotion or a failover makes it writable here.
//!
//! In: metadata images and the source's responses. Out: appends, reports to the controller, and
//! [`PartitionProgress`]. A fetcher never truncates a log, and never writes to the source.
//!
//! | file | job |
//! |---|---|
//! | this one | starts and ends tasks as the metadata changes |
//! | `router` | a task per mirror: assigns partitions to the source's leaders |
//! | `worker`, `probe`, `pacing` | a task per source broker: its requests, their size and timing |
//! | `copier` | applies one partition's responses to its log |
//! | `cursor`, `batches`, `session`, `lag` | the decisions, without I/O |
//! | `switch` | a task per switching partition |
//! | `reporter` | batches the reports of all tasks |
//!
//! # Invariants
//!
//! 1. A log changes only after its position was validated on the current connection, in the current
//!    leader epochs of both clusters.
//! 2. The local image shows a source epoch before its first batch is appended.
//! 3. No task waits while it holds a response. Records that cannot be appended at once are fetched
//!    again, so a stalled partition holds no memory.
//! 4. Each append names the leader epoch and the log end, so a task that is being replaced cannot
//!    duplicate records.
//! 5. A compacted log that has been behind for `delete.retention.ms` stops instead of passing a
//!    gap, so a later leader or coordinator cannot take it for complete.
//! 6. A position is validated only once the source's leader epoch is reserved here. So a promotion
//!    never precedes that reservation.

mod batches;
mod copier;
mod cursor;
mod lag;
mod pacing;
mod probe;
mod progress;
mod reporter;
mod router;
mod session;
mod switch;
#[cfg(test)]
mod tests;
mod worker;

pub use batches::{has_new_header, have_same_origin};
pub use copier::tombstone_grace_ms;
pub use progress::PartitionProgress;

use crate::context::MirrorContext;
use lag::LagTracker;
use parking_lot::Mutex;
use reporter::Reporter;
use rookery_raft::ids::{LeaderEpoch, TopicId, TopicIdPartition, TopicName};
use rookery_raft::image::MetadataImage;
use rookery_raft::mirror::{LeaderEvent, LeaderReport, Mirror, MirroredTopic, TopicState, WriteMode};
use rookery_replica::{Partition, ReplicaManager};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

/// Lets a burst of metadata changes share one scan of the partitions.
const SCAN_INTERVAL: Duration = Duration::from_millis(10);

/// A partition of a mirrored topic that this broker leads.
#[derive(Clone)]
struct LeaderPartition {
    id: TopicIdPartition,
    topic: TopicName,
    source_topic_id: Option<Uuid>,
    leader_epoch: LeaderEpoch,
    /// The version of the topic's state in the mirror.
    revision: i64,
    replica: Arc<Partition>,
    tracker: Arc<Mutex<LagTracker>>,
}

impl LeaderPartition {
    fn report(&self, event: LeaderEvent) -> LeaderReport {
        LeaderReport { partition: self.id, leader_epoch: self.leader_epoch, revision: self.revision, event }
    }

    fn has_same_leader(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.replica, &other.replica) && self.leader_epoch == other.leader_epoch
    }
}

impl PartialEq for LeaderPartition {
    fn eq(&self, other: &Self) -> bool {
        self.has_same_leader(other) && self.revision == other.revision
    }
}

/// A task that follows a list of partitions, and ends when this is dropped.
struct ListTask<T> {
    list: watch::Sender<Vec<T>>,
    _task: AbortOnDropHandle<()>,
}

impl<T: PartialEq> ListTask<T> {
    fn spawn<F: Future<Output = ()> + Send + 'static>(run: impl FnOnce(watch::Receiver<Vec<T>>) -> F) -> Self {
        let (list, receiver) = watch::channel(Vec::new());
        Self { list, _task: AbortOnDropHandle::new(tokio::spawn(run(receiver))) }
    }

    fn assign(&self, list: Vec<T>) {
        if *self.list.borrow() != list {
            self.list.send_replace(list);
        }
    }
}

#[derive(Default)]
struct Tasks {
    routers: BTreeMap<String, (Mirror, ListTask<LeaderPartition>)>,
    switches: BTreeMap<TopicIdPartition, (LeaderPartition, AbortOnDropHandle<()>)>,
}

pub struct Fetchers {
    ctx: Arc<MirrorContext>,
    replicas: Arc<ReplicaManager>,
    /// They outlive the tasks, so that a paused or failed-over partition keeps its last figures.
    trackers: Mutex<BTreeMap<TopicIdPartition, Arc<Mutex<LagTracker>>>>,
}

impl Fetchers {
    pub fn new(ctx: Arc<MirrorContext>, replicas: Arc<ReplicaManager>) -> Arc<Self> {
        Arc::new(Self { ctx, replicas, trackers: Mutex::default() })
    }

    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        let (reporter, reporting) = Reporter::start(self.ctx.clone());
        let _reporting = AbortOnDropHandle::new(tokio::spawn(reporting));
        let mut images = self.ctx.images();
        let mut leaderships = self.replicas.leaderships();
        let mut tasks = Tasks::default();
        loop {
            let image = images.borrow_and_update().clone();
            tasks = self.reconcile(&image, tasks, &reporter);
            if !tasks.routers.is_empty() || !tasks.switches.is_empty() {
                sleep(SCAN_INTERVAL).await;
            }
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                Ok(()) = images.changed() => {}
                Ok(()) = leaderships.changed() => {}
            }
        }
    }

    /// Each partition of the mirror that this broker leads, whatever its topic's state.
    pub fn progress(&self, mirror: &str) -> Vec<PartitionProgress> {
        let image = self.ctx.image();
        let mut all = Vec::new();
        for (topic_id, topic) in image.mirrors().topics_of(mirror) {
            let partitions = self.leader_partitions(&image, topic_id, topic);
            all.extend(
                partitions
                    .iter()
                    .filter_map(|leader_partition| progress::read(leader_partition, topic, &*self.ctx.clock)),
            );
        }
        all
    }

    fn leader_partitions(
        &self,
        image: &MetadataImage,
        topic_id: TopicId,
        mirrored: &MirroredTopic,
    ) -> Vec<LeaderPartition> {
        let Some(topic) = image.topics.by_id(topic_id) else { return Vec::new() };
        let trackers = self.trackers.lock();
        let registrations = topic.iter().filter(|(_, registration)| registration.leader == self.ctx.node);
        registrations
            .filter_map(|(partition, registration)| {
                let id = TopicIdPartition { topic_id, partition };
                Some(LeaderPartition {
                    id,
                    topic: topic.name.clone(),
                    source_topic_id: mirrored.source_topic_id,
                    leader_epoch: registration.leader_epoch,
                    revision: mirrored.revision,
                    replica: self.replicas.partition(id)?,
                    tracker: trackers.get(&id).cloned().unwrap_or_default(),
                })
            })
            .collect()
    }

    /// Returns the tasks that the image needs, and ends the rest of `old`.
    fn reconcile(&self, image: &MetadataImage, mut old: Tasks, reporter: &Reporter) -> Tasks {
        let mut tasks = Tasks::default();
        let mut trackers = BTreeMap::new();
        for (name, mirror) in image.mirrors().iter() {
            let mut fetching = Vec::new();
            // A resync may replace either log, so it discards the tracker.
            let topics = image.mirrors().topics_of(name).filter(|(_, topic)| topic.state != TopicState::Resyncing);
            for leader_partition in topics.flat_map(|(id, topic)| self.leader_partitions(image, id, topic)) {
                trackers.insert(leader_partition.id, leader_partition.tracker.clone());
                match image.write_mode(leader_partition.id) {
                    WriteMode::Mirrored { is_fetching: true, .. } => fetching.push(leader_partition),
                    WriteMode::Switching => {
                        let task = match old.switches.remove(&leader_partition.id) {
                            Some((before, task)) if before == leader_partition => task,
                            _ => AbortOnDropHandle::new(tokio::spawn(switch::run(
                                leader_partition.clone(),
                                reporter.clone(),
                            ))),
                        };
                        tasks.switches.insert(leader_partition.id, (leader_partition, task));
                    }
                    _ => leader_partition.tracker.lock().error = None,
                }
            }
            if fetching.is_empty() {
                continue;
            }
            let task = match old.routers.remove(name) {
                Some((before, task))
                    if before.spec == mirror.spec && before.source_cluster_id == mirror.source_cluster_id =>
                {
                    task
                }
                _ => ListTask::spawn(|leader_partitions| {
                    router::run(self.ctx.clone(), reporter.clone(), mirror.clone(), leader_partitions)
                }),
            };
            task.assign(fetching);
            tasks.routers.insert(name.to_owned(), (mirror.clone(), task));
        }
        *self.trackers.lock() = trackers;
        tasks
    }
}
