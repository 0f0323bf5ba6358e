//! Decides and appends changes on the leader of `_schemas`, one at a time.
//!
//! A change is queued, waits for the catalog (this node's copy of the schemas), is decided (turned
//! into records), is appended, and waits for its commit. The writer keeps no state between changes:
//! its records reach the catalog through the reader.
//!
//! # Invariants
//!
//! 1. **A decision sees the log up to its end**, not only up to the high watermark. The records of
//!    an earlier leader, of an external registry or of a timed-out append may still be committed.
//! 2. **An append carries the leader epoch of its decision.** The registry's ownership of the topic
//!    begins and ends with a leader epoch, so no other writer's record comes in between.
//! 3. **The response follows the commit.**
//! 4. A change runs in the writer's task, so a cancelled caller cannot interrupt it.
//! 5. A tenant (a principal, or an address without a login) has at most one job queued or running,
//!    from all nodes together.

use crate::change::{Change, Conditions, Outcome, Record};
use crate::context::{MOVED, RegistryParts, Route, STOPPING, isolated};
use crate::error::{Code, Result};
use crate::rpc::Call;
use crate::service::Registry;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use rookery_base::fairness::{Slot, Slots, Tenant};
use rookery_base::mutation::mutation;
use rookery_base::stalls::{Kind, Work};
use rookery_peer::message::refusal;
use rookery_peer::rpc::Rpc;
use rookery_peer::{Lane, PeerError, kind};
use rookery_protocol::batch::{RecordBatchBuilder, TimestampType};
use rookery_raft::mirror::WriteMode;
use rookery_replica::{AppendRequest, IsolationLevel, RequiredAcks};
use rookery_storage::AppendOrigin;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

pub(crate) const QUEUE: usize = 128;
const WAITING_PER_TENANT: usize = QUEUE / 8;
/// The longest wait for the catalog to reach the log end, and again for each commit.
const WAIT_MAX: Duration = Duration::from_secs(4);
/// The size of a batch, below Kafka's default `max.message.bytes`. Only a single record exceeds it.
const BATCH_BYTES: usize = 1_000_000;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct WriteChange {
    pub route: Route,
    pub change: Arc<Change>,
    pub tenant: Tenant,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Written {
    pub outcome: Outcome,
    /// A catalog that has reached this offset shows the change.
    pub end: i64,
}

pub(crate) struct Job {
    request: WriteChange,
    response: oneshot::Sender<Result<Result<Written>, PeerError>>,
    turn: Slot,
}

impl Call for WriteChange {
    type Response = Result<Written>;
    const RPC: Rpc<Self, Self::Response> = Rpc::new(Lane::Replication, kind::SCHEMAS_WRITE);
    const TIMEOUT: Duration = Duration::from_secs(15);

    fn serve(self, registry: &Registry) -> BoxFuture<'_, Result<Self::Response, PeerError>> {
        Box::pin(registry.jobs.submit(self))
    }
}

pub(crate) struct JobQueue {
    sender: mpsc::Sender<Job>,
    /// Each waiting change holds its body, and one of its node's calls in flight.
    waiting: Slots<Tenant>,
    /// One slot for each tenant, held while its job is queued or running (invariant 5).
    turns: Slots<Tenant>,
}

impl JobQueue {
    pub fn new() -> (Self, mpsc::Receiver<Job>) {
        let (sender, jobs) = mpsc::channel(QUEUE);
        (Self { sender, waiting: Slots::new(QUEUE, WAITING_PER_TENANT), turns: Slots::new(QUEUE, 1) }, jobs)
    }

    async fn submit(&self, request: WriteChange) -> Result<Result<Written>, PeerError> {
        let _waiting =
            self.waiting.try_take(request.tenant.clone()).ok_or_else(|| refusal("too many changes are waiting"))?;
        loop {
            let turn = self.turns.take(request.tenant.clone()).await;
            let (response, done) = oneshot::channel();
            // The channel has capacity for every turn.
            self.sender.try_send(Job { request: request.clone(), response, turn }).map_err(|_| refusal(STOPPING))?;
            match done.await.map_err(|_| refusal(STOPPING))? {
                // The decision has used up its time slice, and continues after the others.
                Ok(Err(error)) if error.code == Code::Unavailable => {}
                written => return written,
            }
        }
    }
}

pub(crate) async fn run(registry: &Registry, mut jobs: mpsc::Receiver<Job>) {
    let stalls = registry.parts.pool.stalls();
    while let Some(Job { request, response, turn }) = jobs.recv().await {
        if response.is_closed() {
            continue;
        }
        let route = request.route;
        let written = write(registry, request).await;
        let work = Work::new(Kind::Coordinator, "write to the schema registry's topic");
        match &written {
            Err(PeerError::Service { message, .. }) if registry.parts.route() == Some(route) => {
                stalls.failed(work, message);
            }
            _ => stalls.clear(work),
        }
        let _ = response.send(written);
        drop(turn);
    }
}

async fn write(registry: &Registry, request: WriteChange) -> Result<Result<Written>, PeerError> {
    let WriteChange { route, change, .. } = request;
    let parts = &registry.parts;
    let id_epoch = route.id_epoch.ok_or_else(|| refusal(MOVED))?;
    // The decision must see the log up to its end (invariant 1).
    let offsets = parts.replica(route)?.visible_offsets(route.leader_epoch, IsolationLevel::ReadCommitted);
    let offsets = offsets.map_err(refusal)?;
    if parts.image().write_mode(route.partition) == WriteMode::ReadOnly {
        return Ok(Err(Code::NotPermitted.error("The registry is read-only, because the topic _schemas is")));
    }
    let mut end = offsets.log_end;
    let Ok(reached) = timeout(WAIT_MAX, parts.while_on(route, registry.reader.reach(route, end))).await else {
        return Err(refusal(match offsets.upper_bound < offsets.high_watermark {
            true => "_schemas has an open transaction",
            false => "earlier records of _schemas are not committed and loaded yet",
        }));
    };
    let catalog = reached.ok_or_else(|| refusal(MOVED))?.map_err(refusal)?;
    let image = parts.image();
    let registered_at = image.cluster.broker(parts.node).ok_or_else(|| refusal(MOVED))?.registered_at;
    let conditions = Conditions {
        id_epoch,
        metadata_offset: image.offset.0,
        registered_at: registered_at.0,
        has_run_since_formation: image.cluster.history().is_in_first_term(registered_at),
        now_ms: parts.clock.wall_ms(),
        bytes_max: parts.bytes_max,
        has_topic: change.growing_topic().is_some_and(|topic| image.topics.id_of(topic).is_some()),
    };
    let decide = move || {
        catalog.decide(&change, &conditions).map(|(records, outcome)| (batches(records, conditions.now_ms), outcome))
    };
    let (batches, outcome) = match isolated(decide).await {
        Ok(Ok(decision)) => decision,
        Ok(Err(error)) | Err(error) => return Ok(Err(error)),
    };
    for batch in batches {
        end = append(parts, route, batch).await?;
    }
    Ok(Ok(Written { outcome, end }))
}

/// Returns the offset after the batch, once it is committed.
async fn append(parts: &RegistryParts, route: Route, batch: Bytes) -> Result<i64, PeerError> {
    let append_request = AppendRequest {
        acks: RequiredAcks::All,
        timestamp_type: TimestampType::CreateTime,
        origin: AppendOrigin::Coordinator,
        leader_epoch: route.leader_epoch,
    };
    let appended = parts.replica(route)?.append_as_leader(batch, append_request).map_err(refusal)?;
    if mutation!(RegisterBeforeCommit) {
        return Ok(appended.info.first_offset);
    }
    let committed = timeout(WAIT_MAX, appended.acknowledged()).await;
    let committed = committed.map_err(|_| refusal("the replicas of _schemas have not acknowledged the write"))?;
    Ok(committed.map_err(refusal)?.last_offset + 1)
}

/// Splits records into batches. Every prefix of a decision is valid, so a failover between two
/// batches does no harm.
fn batches(records: Vec<Record>, now_ms: i64) -> Vec<Bytes> {
    let size = |record: &Record| record.key.len() + record.value.as_ref().map_or(0, Bytes::len);
    let mut records = records.into_iter().peekable();
    let mut batches = Vec::new();
    while records.peek().is_some() {
        let mut batch = RecordBatchBuilder::new();
        while let Some(record) =
            records.next_if(|next| batch.is_empty() || batch.plain_size() + size(next) <= BATCH_BYTES)
        {
            batch.push(now_ms, Some(&record.key), record.value.as_deref(), &[]);
        }
        batches.push(batch.build().expect("the batch has records of a limited size").into_bytes());
    }
    batches
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use rookery_raft::ids::{LeaderEpoch, TopicId, TopicIdPartition};

    fn request(tenant: &str) -> WriteChange {
        let partition = TopicIdPartition { topic_id: TopicId(uuid::Uuid::nil()), partition: 0 };
        let route = Route { partition, id_epoch: None, leader: None, leader_epoch: LeaderEpoch(0) };
        WriteChange { route, change: Arc::new(Change::WriteMarker), tenant: Tenant::topic(tenant) }
    }

    #[test]
    fn a_tenant_has_one_job_in_the_queue_even_if_its_callers_cancel() {
        let (queue, mut jobs) = JobQueue::new();
        let mut busy: Vec<_> = (0..QUEUE).map(|_| Box::pin(queue.submit(request("busy")))).collect();
        busy.retain_mut(|change| change.now_or_never().is_none());
        assert_eq!(busy.len(), WAITING_PER_TENANT);
        assert!(queue.submit(request("other")).now_or_never().is_none());
        drop(busy);
        let mut next = Box::pin(queue.submit(request("busy")));
        let mut queued = || {
            assert!(next.as_mut().now_or_never().is_none());
            std::iter::from_fn(|| jobs.try_recv().ok()).map(|job| job.request.tenant).collect::<Vec<_>>()
        };
        assert_eq!(queued(), ["busy", "other"].map(Tenant::topic));
        assert_eq!(queued(), [Tenant::topic("busy")]);
    }
}
