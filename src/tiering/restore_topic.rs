//! Restores one topic from a restore point (an earlier copy of the metadata in the bucket), on the
//! active controller's node.
//!
//! A request returns the plan. [`run`] then reserves a topic id, copies the objects into its
//! folder, and creates the topic with its *pointers*, which name each partition's manifest. The
//! topic thus appears whole or not at all. One restore runs at a time, and a controller failover
//! abandons it.

use crate::error::TieringError;
use crate::points;
use crate::service::Tiering;
use futures_util::stream::{self, StreamExt};
use parking_lot::Mutex;
use rookery_api::{self as api, RestoreTopic, TopicRestoreState, TopicRestoreStatus};
use rookery_base::backoff::Backoff;
use rookery_protocol::topics::{is_internal, is_legal_topic_name, is_reserved};
use rookery_raft::controller::CommandResponse;
use rookery_raft::controller::topic_rules::{self, RETENTION_RULES};
use rookery_raft::ids::{MetadataOffset, TopicId, TopicIdPartition};
use rookery_raft::image::events::EventDetail;
use rookery_raft::image::{MetadataImage, TopicImage};
use rookery_raft::record::ConfigResource;
use rookery_raft::tiering::{RemotePointer, RestoredPartition, RestoredTopic, TieringCommand, TieringResponse};
use rookery_remote::manifest::Manifest;
use rookery_remote::plan::{PartitionPlan, plan_topic};
use rookery_remote::point::{self, PointName, RestorePoint};
use rookery_remote::salvage::{Depth, inspect};
use rookery_remote::{Bucket, RemoteError};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

const PARALLEL_PARTITIONS: usize = 8;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(32));
/// A step fails after this number of retries, which take about a minute.
const RETRIES_MAX: u32 = 7;
/// How long one request of a copy is repeated.
const COPY_RETRY_TIMEOUT: Duration = Duration::from_secs(600);
/// The same for the plan, for which a client waits.
const PLAN_RETRY_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct TopicRestores(Mutex<State>);

#[derive(Default)]
struct State {
    /// Closed once this node is no longer the active controller.
    jobs: Option<mpsc::Sender<Job>>,
    last: Option<TopicRestoreStatus>,
}

struct Job {
    name: String,
    /// From the restore point, like `source`.
    image: Arc<MetadataImage>,
    source: Arc<TopicImage>,
}

impl Job {
    /// The configs of the restored topic.
    fn configs(&self, tiering: &Tiering) -> BTreeMap<String, String> {
        let source = &*self.source.name;
        let effective = |config| tiering.config.topic_configs.text(&self.image, source, config);
        let mut configs = self.image.configs.of(&ConfigResource::topic(source)).cloned().unwrap_or_default();
        configs.insert("cleanup.policy".to_owned(), effective("cleanup.policy").to_owned());
        // Otherwise the records that retention has deleted would expire again before they are read.
        // A copy never keeps less than its source did: the controller refuses it instead.
        if self.name != source {
            // The groups for which retention waits read the original topic, not the copy.
            configs.remove(rookery_raft::image::retention_hold::HOLD_GROUPS);
            let current = tiering.image();
            for rule in RETENTION_RULES {
                configs.insert(rule.config.to_owned(), rule.longest(&current, effective(rule.config)).to_owned());
            }
        }
        configs
    }

    fn replicas(&self, current: &MetadataImage) -> usize {
        let replicas = self.source.partition(0).map_or(1, |first| first.replicas.len() - first.removing.len());
        replicas.max(topic_rules::min_replicas(current)).min(current.cluster.len())
    }

    /// Predicts the controller's refusal, which would come only after all objects are copied.
    fn check_rules(&self, tiering: &Tiering) -> Result<(), TieringError> {
        let current = tiering.image();
        let (partitions, replicas) = (self.source.partitions.len(), self.replicas(&current));
        topic_rules::check_new_topic(&current, &self.name, partitions, replicas, &self.configs(tiering))
            .map_err(|refusal| TieringError::Refused(refusal.to_string()))
    }
}

impl TopicRestores {
    pub fn status(&self) -> Option<TopicRestoreStatus> {
        self.0.lock().last.clone()
    }

    fn start(&self, job: Job, status: TopicRestoreStatus) -> Result<(), TieringError> {
        let mut state = self.0.lock();
        if let Some(other) = state.last.as_ref().filter(|last| last.state == TopicRestoreState::Copying) {
            return Err(TieringError::Refused(format!("topic {} is being restored: wait for it", other.name)));
        }
        if state.jobs.as_ref().is_none_or(|jobs| jobs.try_send(job).is_err()) {
            return Err(TieringError::Unavailable("the active controller is changing".to_owned()));
        }
        state.last = Some(status);
        Ok(())
    }

    fn update(&self, change: impl FnOnce(&mut TopicRestoreStatus)) {
        if let Some(status) = &mut self.0.lock().last {
            change(status);
        }
    }
}

/// Returns the plan, and starts the restore unless it is a dry run.
pub async fn restore(tiering: &Arc<Tiering>, request: RestoreTopic) -> Result<api::RestoredTopic, TieringError> {
    let RestoreTopic { topic, new_name, at_ms, dry_run } = request;
    let name = new_name.unwrap_or_else(|| topic.clone());
    if !is_legal_topic_name(&name) || is_internal(&name) || is_reserved(&name) {
        return Err(TieringError::Refused(format!("{name:?} is not a valid name for a restored topic")));
    }
    if tiering.image().topics.by_name(&name).is_some() {
        return Err(TieringError::Refused(format!("topic {name} exists: choose a new name")));
    }
    let _turn = tiering.points.search_turn.lock().await;
    let bucket = tiering.bucket.retrying(PLAN_RETRY_TIMEOUT, |_| ());
    let (point_name, point) = find_point(tiering, &bucket, &topic, at_ms).await?;
    let Some(source) = point.image.topics.by_name(&topic).cloned() else {
        return Err(TieringError::NotFound(format!("topic {topic} did not exist at that restore point")));
    };
    if !point.image.is_tiered(source.id) {
        return Err(TieringError::Refused(format!("topic {topic} was not tiered at restore point {point_name}")));
    }
    let partitions = plan_topic(&point, &source).partitions.into_iter().map(|plan| {
        let PartitionPlan { partition, log_start, end, bytes, incomplete } = plan;
        api::RestoredPartition { partition, log_start, end, bytes, incomplete }
    });
    let info = points::describe(&point_name, Some(point.incomplete.len()));
    let plan = api::RestoredTopic { name: name.clone(), point: info, partitions: partitions.collect() };
    let job = Job { name: name.clone(), image: point.image, source };
    job.check_rules(tiering)?;
    if dry_run {
        expect_intact(&bucket, &job.image, &job.source).await?;
    } else {
        points::check_writable(tiering)?;
        let status = TopicRestoreStatus {
            name,
            partitions: plan.partitions.len() as u64,
            bytes: plan.partitions.iter().map(|partition| partition.bytes).sum(),
            ..Default::default()
        };
        tiering.points.topic_restores.start(job, status)?;
    }
    Ok(plan)
}

/// Lists each partition's folder, and names the first lost object.
async fn expect_intact(bucket: &Bucket, image: &MetadataImage, topic: &TopicImage) -> Result<(), TieringError> {
    let mut checks = stream::iter(0..topic.partitions.len() as i32)
        .map(|partition| damage_of(bucket, image, TopicIdPartition { topic_id: topic.id, partition }))
        .buffered(PARALLEL_PARTITIONS);
    let mut first = None;
    let mut count = 0;
    while let Some(damage) = checks.next().await {
        let damage = damage?;
        count += damage.len();
        first = first.or(damage.into_iter().next());
    }
    let Some(first) = first else { return Ok(()) };
    Err(TieringError::Refused(format!(
        "topic {} lacks {count} of its objects ({first}): put them back, or choose an earlier restore point",
        topic.name
    )))
}

async fn damage_of(
    bucket: &Bucket,
    image: &MetadataImage,
    id: TopicIdPartition,
) -> Result<Vec<RemoteError>, RemoteError> {
    let Some(&pointer) = image.remote_pointer(id) else { return Ok(Vec::new()) };
    match inspect(bucket, id, pointer, Depth::Sizes).await {
        Err(error @ (RemoteError::Missing { .. } | RemoteError::Damaged { .. })) => Ok(vec![error]),
        result => result.map(|inspection| inspection.damage),
    }
}

/// The point for `at_ms`, or else the newest one that has the topic.
async fn find_point(
    tiering: &Arc<Tiering>,
    bucket: &Bucket,
    topic: &str,
    at_ms: Option<i64>,
) -> Result<(PointName, RestorePoint), TieringError> {
    let keys = points::keys(tiering).await?;
    if at_ms.is_some() {
        let chosen = point::choose(bucket, at_ms).await?;
        let name = chosen.ok_or_else(|| TieringError::NotFound("no restore point is that old".to_owned()))?;
        return Ok((name, point::read(bucket, &keys, &name).await?));
    }
    let mut names = point::kept(bucket).await?;
    let mut image = tiering.image();
    loop {
        if let Some(since) = absent_since(&image, topic) {
            names.retain(|name| name.offset < since || !name.is_in_history_of(&image));
        }
        let name = names.pop().ok_or_else(|| TieringError::NotFound(format!("no restore point has topic {topic}")))?;
        let point = point::read(bucket, &keys, &name).await?;
        if point.image.topics.by_name(topic).is_some() {
            return Ok((name, point));
        }
        image = point.image;
    }
}

/// An offset from which, by the image's events, no topic has had this name.
fn absent_since(image: &MetadataImage, topic: &str) -> Option<MetadataOffset> {
    let deletion = image.events.iter().rfind(|(_, event)| match &event.what {
        EventDetail::TopicsDeleted(names) => names.more > 0 || names.listed.iter().any(|name| **name == *topic),
        _ => false,
    });
    let (_, event) = deletion.or_else(|| image.events.iter().next())?;
    image.topics.by_name(topic).is_none().then_some(event.offset)
}

/// Runs the requested restores until it is dropped.
pub async fn run(tiering: &Arc<Tiering>) {
    let restores = &tiering.points.topic_restores;
    let (sender, mut jobs) = mpsc::channel(1);
    *restores.0.lock() = State { jobs: Some(sender), last: None };
    loop {
        // A new reservation lets the sweep delete the copies of a restore that did not finish.
        let is_reserved = tiering.image().bucket_claim().is_some_and(|claim| claim.reserved_topic.is_some());
        if is_reserved && let Err(error) = tiering.command(TieringCommand::ReserveTopic).await {
            tracing::debug!(%error, "the copies of an unfinished topic restore remain until the next one");
        }
        let Some(job) = jobs.recv().await else { return };
        let error = execute(tiering, &job).await.err();
        match &error {
            None => tracing::info!(topic = %job.name, "restored a topic from the bucket"),
            Some(error) => tracing::warn!(topic = %job.name, %error, "the topic restore failed"),
        }
        restores.update(|status| {
            status.state = if error.is_some() { TopicRestoreState::Failed } else { TopicRestoreState::Done };
            status.error = error.map(|error| error.to_string());
        });
    }
}

async fn execute(tiering: &Arc<Tiering>, job: &Job) -> Result<(), TieringError> {
    let reserved = retry(tiering, || tiering.command(TieringCommand::ReserveTopic)).await?;
    let CommandResponse::Tiering(TieringResponse::Reserved(id)) = reserved else {
        return Err(TieringError::Refused("the controller did not reserve a topic id".to_owned()));
    };
    let node = tiering.clone();
    let bucket = tiering.bucket.retrying(COPY_RETRY_TIMEOUT, move |error| {
        node.points.topic_restores.update(|status| status.error = Some(error.to_string()));
    });
    let mut copies = stream::iter(0..job.source.partitions.len() as i32)
        .map(|partition| restore_partition(tiering, &bucket, job, id, partition))
        .buffered(PARALLEL_PARTITIONS);
    let mut partitions = Vec::new();
    while let Some(partition) = copies.next().await {
        partitions.push(partition?);
    }

    let configs = job.configs(tiering);
    let replication_factor = i16::try_from(job.replicas(&tiering.image())).unwrap_or(-1);
    let topic = RestoredTopic { id, name: job.name.clone(), replication_factor, configs, partitions };
    let command = TieringCommand::RestoreTopic(Box::new(topic));
    retry(tiering, || tiering.command(command.clone())).await.map(drop)
}

async fn restore_partition(
    tiering: &Tiering,
    bucket: &Bucket,
    job: &Job,
    topic_id: TopicId,
    partition: i32,
) -> Result<RestoredPartition, TieringError> {
    let source = TopicIdPartition { topic_id: job.source.id, partition };
    let target = TopicIdPartition { topic_id, partition };
    let pointer = match job.image.remote_pointer(source) {
        Some(&pointer) => Some(retry(tiering, || copy(tiering, bucket, source, pointer, target)).await?),
        None => None,
    };
    tiering.points.topic_restores.update(|status| {
        status.copied_partitions += 1;
        status.copied_bytes += pointer.map_or(0, |pointer| pointer.bytes);
        status.error = None;
    });
    Ok(RestoredPartition { pointer, mirror_history: job.image.mirrors().history(source).cloned() })
}

async fn copy(
    tiering: &Tiering,
    bucket: &Bucket,
    source: TopicIdPartition,
    pointer: RemotePointer,
    target: TopicIdPartition,
) -> Result<RemotePointer, TieringError> {
    points::check_writable(tiering)?;
    // The sweep of unused objects spares the copies only while their topic id is reserved.
    let image = tiering.image();
    if image.bucket_claim().and_then(|claim| claim.reserved_topic) != Some(target.topic_id) {
        return Err(TieringError::Unavailable("the new topic's id is not reserved".to_owned()));
    }
    // The request has been repeated already. Another attempt would copy every segment again.
    let failed = |error: RemoteError| TieringError::Refused(error.to_string());
    let manifest = Manifest::read(bucket, source, pointer.manifest).await.map_err(failed)?;
    let copied = manifest.copy_to(bucket, target, image.next_generation(target)).await.map_err(failed)?;
    // A pointer's log start can be above its manifest's.
    Ok(RemotePointer { log_start: pointer.log_start.max(copied.log_start), ..copied })
}

async fn retry<T, F>(tiering: &Tiering, attempt: impl Fn() -> F) -> Result<T, TieringError>
where
    F: Future<Output = Result<T, TieringError>>,
{
    let mut backoff = BACKOFF;
    for _ in 0..RETRIES_MAX {
        match attempt().await {
            Err(TieringError::Unavailable(cause)) => {
                tiering.points.topic_restores.update(|status| status.error = Some(cause));
            }
            result => return result,
        }
        backoff.wait().await;
    }
    attempt().await
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_raft::record::MetadataRecord;
    use rookery_testing::scenario::Scenario;

    #[test]
    fn the_search_skips_only_the_points_after_the_last_deletion() {
        let mut cluster = Scenario::with_brokers(1);
        for other in ["x", "y"] {
            cluster.create("t", &[1]);
            assert_eq!(absent_since(&cluster.image, "t"), None);
            let topic_id = cluster.image.topics.id_of("t").unwrap();
            let cause = cluster.image.events.iter().next().unwrap().1.provenance;
            cluster.replay(&[MetadataRecord::Provenance(cause), MetadataRecord::RemoveTopic { topic_id }]);
            let deleted_at = cluster.image.offset;
            cluster.create(other, &[1]);
            assert_eq!(absent_since(&cluster.image, "t"), Some(deleted_at));
        }
    }
}
