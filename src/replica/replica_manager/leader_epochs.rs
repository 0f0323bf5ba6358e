//! Compares a log with its leader's by epochs, without a fetch. It serves the logs that do not
//! fetch: those that no replica uses any more, and diverged ones that are kept.
//!
//! Equal epochs do not show that the leader's copy is readable. So a request can also have the
//! leader *scrub* (read and validate) the offsets that both logs have, one step per request. The
//! requester keeps the position. A leader of 0.4.0 ignores that, and checks only for known damage.

use super::ReplicaManager;
use super::reused_epochs::ComparisonError;
use crate::leader::state::LeaderState;
use crate::message::DivergingEpoch;
use crate::partition::Partition;
use crate::partition::divergence::diverges;
use bytes::Bytes;
use rookery_peer::rpc::Rpc;
use rookery_peer::{Lane, PeerPool, kind, message};
use rookery_raft::ids::{LeaderEpoch, NodeId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use rookery_storage::{self as storage, IoBudget, IoClass, PartitionLog, ScrubStep};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Requests where a position diverges from the leader's log. From `metadata.version` 7.
const DIVERGENCE: Rpc<Request, Response> = Rpc::new(Lane::Replication, kind::DIVERGENCE);
const TIMEOUT: Duration = Duration::from_secs(5);
const STEP_BYTES: usize = 1 << 20;
const STEPS_MAX: usize = 4;
/// Leaves time for the pause and the read within [`TIMEOUT`].
const TURN_TIMEOUT: Duration = Duration::from_secs(2);

/// Limits a leader's concurrent steps, however many brokers request them. So they keep to the I/O
/// budget, and retries cannot use up the threads and the response memory while a disk hangs.
pub(super) struct ScrubTurns {
    for_failed: Arc<Semaphore>,
    for_removed: Arc<Semaphore>,
}

impl ScrubTurns {
    pub fn new() -> Self {
        Self { for_failed: Arc::new(Semaphore::new(STEPS_MAX)), for_removed: Arc::new(Semaphore::new(STEPS_MAX)) }
    }
}

#[derive(Serialize, Deserialize)]
struct Request {
    id: TopicIdPartition,
    leader_epoch: LeaderEpoch,
    end_offset: i64,
    last_epoch: LeaderEpoch,
    /// If set, the position matches only once the leader has scrubbed from here up to it.
    scrub_from: Option<i64>,
}

#[derive(Serialize, Deserialize)]
enum Response {
    /// The leader has that position, or its log starts above it.
    Matches,
    Diverges {
        epoch: LeaderEpoch,
        end_offset: i64,
    },
    /// The request is malformed, this broker does not lead in that epoch, or its copy is damaged.
    Refused,
    /// The leader has that position, and has found no damage below `from`. Only for `scrub_from`.
    Unscrubbed {
        from: i64,
    },
}

pub(crate) async fn serve(manager: Option<&ReplicaManager>, requester: NodeId, body: &[u8]) -> Vec<Bytes> {
    message::encode(&respond(manager, requester, body).await.unwrap_or(Response::Refused))
}

async fn respond(manager: Option<&ReplicaManager>, requester: NodeId, body: &[u8]) -> Option<Response> {
    let request: Request = message::decode(body).ok()?;
    let manager = manager?;
    let partition = manager.partition(request.id)?;
    let log = partition.log_as_leader(request.leader_epoch).ok()?;
    let found = diverges(&log, request.end_offset, request.last_epoch);
    let found = found.filter(|_| request.end_offset >= log.offsets().log_start);
    let mut response = Response::Matches;
    if let Some(at) = found {
        response = Response::Diverges { epoch: at.epoch, end_offset: at.end_offset };
    } else if request.end_offset > log.offsets().log_start {
        // The requester would delete what may be the only intact copy.
        if is_damaged_below(&log, request.end_offset) {
            return None;
        }
        if let Some(from) = request.scrub_from {
            let step = scrub_step(manager, &partition, requester, from).await?;
            let next = step.next.filter(|next| *next < request.end_offset);
            // A log notes a limited number of damaged batches, so the step's own count matters too.
            if is_damaged_below(&log, request.end_offset) || (step.damaged > 0 && next.is_some()) {
                return None;
            }
            response = next.map_or(Response::Matches, |from| Response::Unscrubbed { from });
        }
    }
    // A former leader may have truncated meanwhile.
    partition.log_as_leader(request.leader_epoch).ok()?;
    Some(response)
}

fn is_damaged_below(log: &PartitionLog, end_offset: i64) -> bool {
    log.unreadable().is_some() || log.damaged().first().is_some_and(|damage| damage.last_offset < end_offset)
}

/// Validates the next batches, or none if too many steps are running. `None` if the read fails.
async fn scrub_step(
    manager: &ReplicaManager,
    partition: &Partition,
    requester: NodeId,
    from: i64,
) -> Option<ScrubStep> {
    // A requester that is still a replica has a failed log, and cannot rejoin the ISR until that is
    // replaced. A removed one only frees space, so it ranks below the copies of reassignments.
    let is_replica = manager.table.image.load().partition(partition.id())?.replicas.contains(&requester);
    let (class, turns) = match is_replica {
        true => (IoClass::Copy, &manager.scrub_turns.for_failed),
        false => (IoClass::Scrub, &manager.scrub_turns.for_removed),
    };
    let Ok(Ok(turn)) = timeout(TURN_TIMEOUT, Arc::clone(turns).acquire_owned()).await else {
        return Some(ScrubStep { next: Some(from), ..ScrubStep::default() });
    };
    let log = partition.log();
    let is_urgent = is_replica && partition.with_leader(LeaderState::needs_follower_urgently) == Some(true);
    let budget = if is_urgent { IoBudget::default() } else { log.io_budget() };
    budget.turn(class).await;
    let max_bytes = budget.step_bytes(class, STEP_BYTES);
    let _memory = manager.context.config.response_budget.reserve(max_bytes, max_bytes).await;
    let read = move || {
        // The read can outlast its request.
        let _turn = turn;
        class.run(|| log.scrub(from, max_bytes))
    };
    storage::blocking(move || storage::in_background(is_urgent, read)).await?.ok()
}

/// Sends requests to the leader of one partition, in one leader epoch.
pub(super) struct LeaderEpochs<'a> {
    pool: &'a PeerPool,
    id: TopicIdPartition,
    pub leader: NodeId,
    leader_epoch: LeaderEpoch,
}

impl<'a> LeaderEpochs<'a> {
    pub fn new(pool: &'a PeerPool, image: &MetadataImage, id: TopicIdPartition) -> Self {
        let state = image.partition(id);
        let leader = state.map_or(NodeId::NONE, |state| state.leader);
        Self { pool, id, leader, leader_epoch: state.map_or(LeaderEpoch::NONE, |state| state.leader_epoch) }
    }

    /// The first offset of `log` that the leader lacks, if there is one (KIP-279). With
    /// `scrub_from`, it fails with [`ComparisonError::Unscrubbed`] until the leader has validated
    /// its batches from there up to that offset.
    pub async fn first_missing(
        &self,
        log: &PartitionLog,
        scrub_from: Option<i64>,
    ) -> Result<Option<i64>, ComparisonError> {
        let offsets = log.offsets();
        let mut end = offsets.log_end;
        while let Some(last_epoch) = log.epoch_of(end - 1).filter(|_| end > offsets.log_start) {
            let Some(diverging) = self.compare(end, last_epoch, scrub_from).await? else { break };
            let own_end = log.end_offset_for_epoch(diverging.epoch).map_or(end, |own| own.end_offset);
            end = own_end.min(diverging.end_offset).clamp(offsets.log_start, end - 1);
        }
        Ok((end < offsets.log_end).then_some(end))
    }

    /// The end of the leader's current epoch.
    pub async fn log_end(&self) -> Result<i64, ComparisonError> {
        Ok(self.compare(i64::MAX, self.leader_epoch, None).await?.ok_or(ComparisonError::NoResponse)?.end_offset)
    }

    async fn compare(
        &self,
        end_offset: i64,
        last_epoch: LeaderEpoch,
        scrub_from: Option<i64>,
    ) -> Result<Option<DivergingEpoch>, ComparisonError> {
        if self.leader == NodeId::NONE {
            return Err(ComparisonError::NoLeader);
        }
        let request = Request { id: self.id, leader_epoch: self.leader_epoch, end_offset, last_epoch, scrub_from };
        let response = DIVERGENCE.call(self.pool, self.leader, &request, TIMEOUT).await;
        match response.map_err(|_| ComparisonError::NoResponse)? {
            Response::Matches => Ok(None),
            Response::Diverges { epoch, end_offset } => Ok(Some(DivergingEpoch { epoch, end_offset })),
            Response::Refused => Err(ComparisonError::Unconfirmed),
            Response::Unscrubbed { from } => Err(ComparisonError::Unscrubbed(from)),
        }
    }
}
