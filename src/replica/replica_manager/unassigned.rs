//! Compares the log of a replica that was reassigned while its broker was down with the leader's.
//!
//! That log may be the only complete one, so it follows the rules of `partition/hold.rs` before it
//! is deleted. It cannot fetch, so it requests the leader's epochs with [`KIND_DIVERGENCE`].

use super::ReplicaManager;
use super::reused_epochs::ComparisonError;
use crate::peer::{Lane, PeerPool};
use crate::replica::partition::divergence::diverges;
use crate::storage::PartitionLog;
use bytes::Bytes;
use rookery_raft::ids::{LeaderEpoch, NodeId, TopicIdPartition};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// On [`Lane::Replication`], from `metadata.version` 7.
pub(crate) const KIND_DIVERGENCE: u16 = 4;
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
    /// The request is malformed, or this broker does not lead in that epoch.
    Refused,
}

pub(in crate::replica) fn serve(manager: Option<&ReplicaManager>, body: &[u8]) -> Bytes {
    let respond = || {
        let request: Request = rmp_serde::from_slice(body).ok()?;
        let partition = manager?.partition(request.id)?;
        let log = partition.log_as_leader(request.leader_epoch).ok()?;
        let found = diverges(&log, request.end_offset, request.last_epoch);
        let found = found.filter(|_| request.end_offset >= log.offsets().log_start);
        // A former leader may have truncated meanwhile.
        partition.log_as_leader(request.leader_epoch).ok()?;
        Some(found.map_or(Response::Matches, |it| Response::Diverges { epoch: it.epoch, end_offset: it.end_offset }))
    };
    encode(&respond().unwrap_or(Response::Refused))
}

/// The first offset of `log` that the leader lacks, if there is one (KIP-279).
pub(super) async fn first_missing(
    pool: &PeerPool,
    log: &PartitionLog,
    leader: NodeId,
    leader_epoch: LeaderEpoch,
) -> Result<Option<i64>, ComparisonError> {
    let offsets = log.offsets();
    let mut end = offsets.log_end;
    while let Some(last_epoch) = log.epoch_of(end - 1).filter(|_| end > offsets.log_start) {
        if leader == NodeId::NONE {
            return Err(ComparisonError::NoLeader);
        }
        let request = Request { id: log.topic_id_partition(), leader_epoch, end_offset: end, last_epoch };
        let body = pool.call(leader, Lane::Replication, KIND_DIVERGENCE, vec![encode(&request)], TIMEOUT).await;
        let response = body.ok().and_then(|body| rmp_serde::from_slice::<Response>(&body).ok());
        match response.ok_or(ComparisonError::NoResponse)? {
            Response::Matches => break,
            Response::Refused => return Err(ComparisonError::Refused("NOT_LEADER_OR_FOLLOWER")),
            Response::Diverges { epoch, end_offset } => {
                let own_end = log.end_offset_for_epoch(epoch).map_or(end, |own| own.end_offset);
                end = own_end.min(end_offset).clamp(offsets.log_start, end - 1);
            }
        }
    }
    Ok((end < offsets.log_end).then_some(end))
}

fn encode(message: &impl Serialize) -> Bytes {
    rmp_serde::to_vec_named(message).expect("a message is plain data").into()
}
