//! Compares a log with its leader's by epochs, without a fetch. It serves the logs that do not
//! fetch: those that no replica uses any more, and diverged ones that are kept.

use super::ReplicaManager;
use super::reused_epochs::ComparisonError;
use crate::message::DivergingEpoch;
use crate::partition::divergence::diverges;
use bytes::Bytes;
use rookery_peer::rpc::Rpc;
use rookery_peer::{Lane, PeerPool, kind, message};
use rookery_raft::ids::{LeaderEpoch, NodeId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use rookery_storage::PartitionLog;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Requests where a position diverges from the leader's log. From `metadata.version` 7.
const DIVERGENCE: Rpc<Request, Response> = Rpc::new(Lane::Replication, kind::DIVERGENCE);
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Serialize, Deserialize)]
struct Request {
    id: TopicIdPartition,
    leader_epoch: LeaderEpoch,
    end_offset: i64,
    last_epoch: LeaderEpoch,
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
}

pub(crate) fn serve(manager: Option<&ReplicaManager>, body: &[u8]) -> Vec<Bytes> {
    let respond = || {
        let request: Request = message::decode(body).ok()?;
        let partition = manager?.partition(request.id)?;
        let log = partition.log_as_leader(request.leader_epoch).ok()?;
        let found = diverges(&log, request.end_offset, request.last_epoch);
        let found = found.filter(|_| request.end_offset >= log.offsets().log_start);
        // The requester would delete what may be the only intact copy.
        let is_damaged = log.unreadable().is_some()
            || log.damaged().first().is_some_and(|damage| damage.last_offset < request.end_offset);
        if is_damaged && found.is_none() && request.end_offset > log.offsets().log_start {
            return None;
        }
        // A former leader may have truncated meanwhile.
        partition.log_as_leader(request.leader_epoch).ok()?;
        Some(found.map_or(Response::Matches, |at| Response::Diverges { epoch: at.epoch, end_offset: at.end_offset }))
    };
    message::encode(&respond().unwrap_or(Response::Refused))
}

/// Sends requests to the leader of one partition, in one leader epoch.
pub(super) struct LeaderEpochs<'a> {
    pool: &'a PeerPool,
    id: TopicIdPartition,
    leader: NodeId,
    leader_epoch: LeaderEpoch,
}

impl<'a> LeaderEpochs<'a> {
    pub fn new(pool: &'a PeerPool, image: &MetadataImage, id: TopicIdPartition) -> Self {
        let state = image.partition(id);
        let leader = state.map_or(NodeId::NONE, |state| state.leader);
        Self { pool, id, leader, leader_epoch: state.map_or(LeaderEpoch::NONE, |state| state.leader_epoch) }
    }

    /// The first offset of `log` that the leader lacks, if there is one (KIP-279).
    pub async fn first_missing(&self, log: &PartitionLog) -> Result<Option<i64>, ComparisonError> {
        let offsets = log.offsets();
        let mut end = offsets.log_end;
        while let Some(last_epoch) = log.epoch_of(end - 1).filter(|_| end > offsets.log_start) {
            let Some(diverging) = self.compare(end, last_epoch).await? else { break };
            let own_end = log.end_offset_for_epoch(diverging.epoch).map_or(end, |own| own.end_offset);
            end = own_end.min(diverging.end_offset).clamp(offsets.log_start, end - 1);
        }
        Ok((end < offsets.log_end).then_some(end))
    }

    /// The end of the leader's current epoch.
    pub async fn log_end(&self) -> Result<i64, ComparisonError> {
        Ok(self.compare(i64::MAX, self.leader_epoch).await?.ok_or(ComparisonError::NoResponse)?.end_offset)
    }

    async fn compare(
        &self,
        end_offset: i64,
        last_epoch: LeaderEpoch,
    ) -> Result<Option<DivergingEpoch>, ComparisonError> {
        if self.leader == NodeId::NONE {
            return Err(ComparisonError::NoLeader);
        }
        let request = Request { id: self.id, leader_epoch: self.leader_epoch, end_offset, last_epoch };
        let response = DIVERGENCE.call(self.pool, self.leader, &request, TIMEOUT).await;
        match response.map_err(|_| ComparisonError::NoResponse)? {
            Response::Matches => Ok(None),
            Response::Diverges { epoch, end_offset } => Ok(Some(DivergingEpoch { epoch, end_offset })),
            Response::Refused => Err(ComparisonError::Unconfirmed),
        }
    }
}
