//! The task that samples a broker's traffic and lag in each *slot* of 10 s. It also copies the
//! totals of its neighbors in id order, so that they survive a restart.

use super::History;
use super::rpc::{Request, TIMEOUT};
use super::series::{Rows, STEP_MS, Slot, Span};
use super::store::{GroupSample, LagSample, Sample, TOTALS, TrafficRow};
use futures_util::future::{BoxFuture, join_all};
use rookery_broker::{Metadata, MetadataCell};
use rookery_client::now_ms;
use rookery_client::share_groups::CURSOR_PREFIX;
use rookery_coordinator::ReplicaLog;
use rookery_coordinator::group::GroupCoordinator;
use rookery_coordinator::group::summary::{GroupSummary, PartitionProgress};
use rookery_protocol::topics::GROUP_METADATA_TOPIC;
use rookery_raft::ids::{NodeId, TopicId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use rookery_replica::ReplicaManager;
use rookery_replica::traffic::Traffic;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout_at};

/// After this time, every broker normally has its sample of a slot.
pub const SETTLE_MS: i64 = 1000;

impl History {
    /// Samples until the future is dropped.
    pub fn sample(
        self,
        metadata: MetadataCell,
        replicas: Arc<ReplicaManager>,
        groups: Arc<GroupCoordinator<ReplicaLog>>,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.replicas.get_or_init(|| Arc::downgrade(&replicas));
            let mut counters = BTreeMap::new();
            let mut counted_at = Instant::now();
            let mut copied = BTreeMap::new();
            loop {
                sleep(Duration::from_millis(SETTLE_MS.unsigned_abs())).await;
                copied = self.copy_from_neighbors(&metadata.image(), &copied).await;
                sleep(Duration::from_millis((STEP_MS - now_ms() % STEP_MS).unsigned_abs())).await;
                // The timer may fire slightly early by the wall clock.
                let slot = (now_ms() + SETTLE_MS / 2) / STEP_MS;
                let before = std::mem::replace(&mut counters, replicas.traffic().by_topic());
                let traffic = rates(&before, &counters, std::mem::replace(&mut counted_at, Instant::now()).elapsed());
                let latency = replicas.produce_latency().requests_by_time.take();
                let Some(lag) = self.sample_lag(metadata.image(), &groups).await else { continue };
                let store = self.store.clone();
                let image = metadata.image();
                let exists = move |topic| image.topics.by_id(topic).is_some();
                let _ =
                    spawn_blocking(move || store.lock().record(slot, Sample { traffic, latency, lag }, exists)).await;
            }
        })
    }

    /// Measures the lag of the groups that this broker coordinates. `None` if the runtime is
    /// shutting down.
    async fn sample_lag(&self, image: Arc<MetadataImage>, groups: &GroupCoordinator<ReplicaLog>) -> Option<LagSample> {
        let mut sample = LagSample::default();
        let mut summaries = Vec::new();
        let mut partitions = BTreeSet::new();
        let mut offsets = 0;
        let deadline = Instant::now() + TIMEOUT;
        for shard in led_shards(&image, self.node) {
            // Reading further shards would cost much and add little.
            if sample.is_truncated && offsets > self.limits.offsets / 2 {
                break;
            }
            let Ok(Ok(listed)) = timeout_at(deadline, groups.summaries(shard, None)).await else {
                sample.is_incomplete = true;
                continue;
            };
            for group in listed.into_iter().filter(|g| !g.topics.is_empty() && !g.id.starts_with(CURSOR_PREFIX)) {
                let count = group.topics.iter().map(|(_, partitions)| partitions.len()).sum::<usize>();
                if offsets + count > self.limits.offsets {
                    sample.is_truncated = true;
                    continue;
                }
                offsets += count;
                partitions.extend(progress(&group, &image).map(|(id, _)| id));
                summaries.push(group);
            }
        }
        let ends = self.high_watermarks(&image, partitions).await;
        let subtract = move || {
            for group in summaries {
                let lags = progress(&group, &image)
                    .map(|(id, progress)| (id, ends.get(&id).map_or(f32::NAN, |end| progress.lag(*end) as f32)));
                sample.groups.push(GroupSample { partitions: lags.collect(), id: group.id.clone() });
            }
            sample
        };
        spawn_blocking(subtract).await.ok()
    }

    /// Requests the high watermarks from the leaders. Omits the partitions whose leader does not
    /// respond.
    async fn high_watermarks(
        &self,
        image: &MetadataImage,
        partitions: BTreeSet<TopicIdPartition>,
    ) -> BTreeMap<TopicIdPartition, i64> {
        let mut by_leader = BTreeMap::<NodeId, Vec<TopicIdPartition>>::new();
        for id in partitions {
            if let Some(partition) = image.partition(id).filter(|partition| partition.has_leader()) {
                by_leader.entry(partition.leader).or_default().push(id);
            }
        }
        let mut calls = Vec::new();
        for (leader, ids) in &by_leader {
            let request = Request::HighWatermarks(ids.iter().map(|id| (id.topic_id, id.partition)).collect());
            calls.push(self.request::<Vec<Option<i64>>>(*leader, request));
        }
        let mut ends = BTreeMap::new();
        for (response, ids) in join_all(calls).await.into_iter().zip(by_leader.into_values()) {
            let Some((response, _)) = response else { continue };
            ends.extend(ids.into_iter().zip(response.value).filter_map(|(id, end)| Some((id, end?))));
        }
        ends
    }

    /// Copies the neighbors' new totals. `copied` and the result hold the last slot that was
    /// requested from each neighbor.
    async fn copy_from_neighbors(
        &self,
        image: &MetadataImage,
        copied: &BTreeMap<NodeId, Slot>,
    ) -> BTreeMap<NodeId, Slot> {
        let mut now_copied = BTreeMap::new();
        for neighbor in neighbors(image, self.node) {
            // The spans overlap, because the neighbor's last sample may have been late.
            let span = Span { first: copied.get(&neighbor).map_or(0, |slot| slot - 1), last: now_ms() / STEP_MS };
            let request = Request::Totals { others: vec![self.node], span };
            let response = self.request::<BTreeMap<NodeId, Rows<TOTALS>>>(neighbor, request).await;
            let Some((response, _)) = response else { continue };
            let store = self.store.clone();
            let copy = move || response.value.iter().for_each(|(id, rows)| store.lock().copy_totals(*id, span, rows));
            let _ = spawn_blocking(copy).await;
            now_copied.insert(neighbor, span.last);
        }
        now_copied
    }
}

/// The partitions of `__consumer_offsets` that `node` leads.
fn led_shards(image: &MetadataImage, node: NodeId) -> Vec<i32> {
    let partitions = image.topics.by_name(GROUP_METADATA_TOPIC).into_iter().flat_map(|topic| topic.iter());
    partitions.filter(|(_, partition)| partition.leader == node).map(|(number, _)| number).collect()
}

/// A group's progress in the partitions that exist.
fn progress(
    group: &GroupSummary,
    image: &MetadataImage,
) -> impl Iterator<Item = (TopicIdPartition, PartitionProgress)> {
    let topics = group.topics.iter().filter_map(|(name, partitions)| Some((image.topics.by_name(name)?, partitions)));
    topics.flat_map(|(topic, partitions)| {
        let existing = partitions.iter().filter(move |progress| topic.partition(progress.partition).is_some());
        existing
            .map(move |progress| (TopicIdPartition { topic_id: topic.id, partition: progress.partition }, *progress))
    })
}

/// The unfenced brokers before and after `node` in the ring of ids.
pub fn neighbors(image: &MetadataImage, node: NodeId) -> BTreeSet<NodeId> {
    let others = image.cluster.brokers().filter(|broker| !broker.fenced && broker.id() != node);
    let mut ring: Vec<NodeId> = others.map(|broker| broker.id()).collect();
    ring.sort_by_key(|id| (*id < node, *id));
    ring.first().into_iter().chain(ring.last()).copied().collect()
}

/// The rates of the topics whose counters have changed.
pub fn rates(
    before: &BTreeMap<TopicId, Traffic>,
    now: &BTreeMap<TopicId, Traffic>,
    elapsed: Duration,
) -> BTreeMap<TopicId, TrafficRow> {
    let counters = |t: &Traffic| [t.received.bytes, t.sent.bytes, t.received.records, t.sent.records];
    let changed = now.iter().filter_map(|(topic, traffic)| {
        let old = before.get(topic).map(counters).unwrap_or_default();
        let new = counters(traffic);
        let rate = |column: usize| new[column].saturating_sub(old[column]) as f32 / elapsed.as_secs_f32();
        (old != new).then(|| (*topic, std::array::from_fn(rate)))
    });
    changed.collect()
}
