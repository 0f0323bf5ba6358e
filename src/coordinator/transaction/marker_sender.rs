//! Sends a transaction's markers to the partition leaders, and retries until all are replicated.

use super::channel::{CALL_TIMEOUT, MARKER, MarkerRequest};
use super::marker_fence::{Generations, coordinator_epoch};
use super::marker_writer::MarkerWriter;
use super::types::{Marker, Partitions};
use futures_util::future::join_all;
use rookery_base::mutation::mutation;
use rookery_base::stalls::{Kind, Work};
use rookery_broker::Broker;
use rookery_peer::message::error_code;
use rookery_peer::{PeerError, PeerPool, Retry};
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::{LeaderEpoch, NodeId, TopicIdPartition, TopicPartition};
use rookery_raft::image::MetadataImage;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A transaction whose markers take this long is logged, and again each time the delay doubles.
const WARN_AFTER: Duration = Duration::from_secs(30);
/// The longest pause while leaders are at `producer.state.max.bytes`, which can last for hours.
const REFUSED_PAUSE_MAX: Duration = Duration::from_secs(30);

pub(super) struct MarkerSender {
    broker: Arc<Broker>,
    local: Arc<MarkerWriter>,
    pool: PeerPool,
    generations: Generations,
}

/// The pending partitions of one leader, in the same order in both lists.
#[derive(Default)]
struct LeaderBatch {
    names: Vec<TopicPartition>,
    targets: Vec<(TopicIdPartition, LeaderEpoch)>,
}

impl MarkerSender {
    pub fn new(broker: Arc<Broker>, local: Arc<MarkerWriter>, pool: PeerPool) -> Self {
        Self { broker, local, pool, generations: Generations::default() }
    }

    /// Sends the marker until every partition has it, and never fails. The future is dropped when
    /// partition `shard` of `__transaction_state` is unloaded.
    pub async fn send(self: Arc<Self>, shard: i32, marker: Marker, partitions: Partitions) {
        let started = Instant::now();
        let mut retry = Retry::new(self.broker.images());
        // An image from before the election may lack topics that exist (invariant 6 in `mod.rs`).
        while coordinator_epoch(&retry.image(), shard) < Some(marker.coordinator_epoch) {
            retry.pause().await;
        }
        let mut pending: Vec<_> = partitions.iter().cloned().collect();
        let mut warn_after = WARN_AFTER;
        let mut stall = self.pool.stalls().guard(Work::new(Kind::Coordinator, "end a transaction"));
        loop {
            let batches = by_leader(&retry.image(), pending).into_iter();
            let failed = join_all(batches.map(|(leader, batch)| self.attempt(&retry, leader, batch, shard, marker)))
                .await
                .concat();
            let Some((partition, error)) = failed.first() else { break };
            stall.failed(format_args!(
                "the marker of producer {} fails on {partition} with {}",
                marker.producer.id,
                error.name()
            ));
            if started.elapsed() >= warn_after {
                warn_after *= 2;
                let producer_id = marker.producer.id;
                tracing::warn!(producer_id, %partition, error = error.name(), "cannot write a transaction marker; retrying");
            }
            metrics::counter!("rookery_coordinator_transaction_marker_retries_total").increment(failed.len() as u64);
            // A leader at `producer.state.max.bytes` refuses with POLICY_VIOLATION.
            if failed.iter().all(|(_, error)| *error == ErrorCode::PolicyViolation) {
                tokio::time::sleep(started.elapsed().min(REFUSED_PAUSE_MAX)).await;
            }
            pending = failed.into_iter().map(|(partition, _)| partition).collect();
            retry.pause().await;
        }
        metrics::histogram!("rookery_coordinator_transaction_marker_seconds").record(started.elapsed().as_secs_f64());
    }

    /// Sends the marker once, and returns the partitions that need another attempt.
    async fn attempt(
        &self,
        retry: &Retry,
        leader: NodeId,
        batch: LeaderBatch,
        shard: i32,
        marker: Marker,
    ) -> Vec<(TopicPartition, ErrorCode)> {
        let LeaderBatch { names, targets } = batch;
        let has_moved = |image: &MetadataImage| {
            targets.iter().any(|(id, epoch)| image.partition(*id).is_none_or(|now| now.leader_epoch != *epoch))
        };
        let errors = retry.unless(has_moved, self.write_at(leader, &targets, shard, marker)).await.flatten();
        let errors = errors.unwrap_or_else(|| vec![ErrorCode::LeaderNotAvailable; names.len()]);
        let mut failed = Vec::new();
        for (partition, error) in names.into_iter().zip(errors) {
            match error {
                ErrorCode::None => {}
                _ if mutation!(MarkerNotRetried) => {}
                // Epochs never fall, so no retry can succeed, and the id must not stay blocked.
                ErrorCode::InvalidProducerEpoch => {
                    let producer_id = marker.producer.id;
                    tracing::warn!(producer_id, %partition, "skipping a marker: the partition has a newer producer epoch");
                }
                // Also TRANSACTION_COORDINATOR_FENCED: the newer marker may not be replicated yet.
                _ => failed.push((partition, error)),
            }
        }
        failed
    }

    /// The result for each target, or `None` if the leader did not respond.
    async fn write_at(
        &self,
        leader: NodeId,
        targets: &[(TopicIdPartition, LeaderEpoch)],
        shard: i32,
        marker: Marker,
    ) -> Option<Vec<ErrorCode>> {
        let local_id = self.broker.config.node_id;
        if leader == NodeId::NONE {
            return None;
        }
        if leader == local_id {
            return Some(join_all(targets.iter().map(|(id, epoch)| self.local.write(*id, *epoch, marker))).await);
        }
        let broker_epoch = self.broker.image().cluster.broker(local_id)?.epoch();
        let call = self.generations.begin(broker_epoch, leader);
        let marker = if mutation!(RemoteMarkersAbort) { Marker { commit: false, ..marker } } else { marker };
        let request = MarkerRequest { generation: call.generation, marker, partitions: targets.to_vec(), shard };
        let response = MARKER.call(&self.pool, leader, &request, CALL_TIMEOUT).await;
        // After any other error the marker may still arrive. Dropping `call` unfinished makes the
        // leader refuse that copy once it has seen a retry (`marker_fence.rs`).
        if matches!(response, Ok(_) | Err(PeerError::Overloaded)) {
            call.finish();
        }
        let codes = response.inspect_err(|error| tracing::debug!(%error, "marker request failed")).ok()?;
        (codes.len() == targets.len()).then(|| codes.into_iter().map(error_code).collect())
    }
}

/// Groups the partitions by leader. Leaves out those of deleted topics, which need no marker.
fn by_leader(image: &MetadataImage, partitions: Vec<TopicPartition>) -> BTreeMap<NodeId, LeaderBatch> {
    let mut batches = BTreeMap::<NodeId, LeaderBatch>::new();
    for name in partitions {
        let Some(topic) = image.topics.by_name(&name.topic) else { continue };
        let Some(registration) = topic.partition(name.partition) else { continue };
        let batch = batches.entry(registration.leader).or_default();
        let id = TopicIdPartition { topic_id: topic.id, partition: name.partition };
        batch.targets.push((id, registration.leader_epoch));
        batch.names.push(name);
    }
    batches
}
