//! The metadata quorum as its leader sees it: `GET /admin/v1/quorum`.
//!
//! The data comes from Kafka's DescribeQuorum, which every broker forwards to the active
//! controller, so any node can respond. As in Kafka, a log's end offset is the offset of its next
//! entry.

use super::events::set;
use super::{Api, Caller, Problem};
use crate::routing::routes;
use axum::Json;
use rookery_api::{QuorumInfo, QuorumReplica, rfc3339};
use rookery_broker::VoterState;
use rookery_protocol::messages::describe_quorum::{ReplicaState, ResponsePartitionData};
use rookery_raft::ids::DirectoryId;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use utoipa_axum::router::OpenApiRouter;

/// The wait for DescribeQuorum. Shorter than the time for which a broker waits for a controller.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(5);
/// The voters are probed only if the controller has not responded within this time.
const PROBE_AFTER: Duration = Duration::from_millis(500);

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default().routes(routes!(describe_quorum))
}

fn quorum_info(log: &ResponsePartitionData) -> QuorumInfo {
    let leader = log.current_voters.iter().find(|voter| voter.replica_id == log.leader_id);
    let log_end_offset = leader.map_or(log.high_watermark, |leader| leader.log_end_offset);
    let time = |unix_ms: i64| (unix_ms >= 0).then(|| rfc3339(unix_ms));
    let replica = |replica: &ReplicaState| QuorumReplica {
        node_id: replica.replica_id,
        directory_id: DirectoryId(replica.replica_directory_id).to_string(),
        log_end_offset: replica.log_end_offset,
        lag: log_end_offset.saturating_sub(replica.log_end_offset).max(0),
        last_fetch_time: time(replica.last_fetch_timestamp),
        last_caught_up_time: time(replica.last_caught_up_timestamp),
    };
    QuorumInfo {
        leader: log.leader_id,
        term: log.leader_epoch,
        high_watermark: log.high_watermark,
        log_end_offset,
        voters: log.current_voters.iter().map(replica).collect(),
        observers: log.observers.iter().map(replica).collect(),
    }
}

/// Get the metadata quorum's leader, voters and observers, with their lag
#[utoipa::path(get, path = "/admin/v1/quorum", responses((status = 200, body = QuorumInfo)))]
async fn describe_quorum(caller: Caller) -> Result<Json<QuorumInfo>, Problem> {
    let timed_out = |_| {
        let waited = CONTROLLER_TIMEOUT.as_secs();
        Problem::unavailable(format!(
            "no controller responded within {waited} s: /admin/v1/cluster shows which voters are reachable"
        ))
    };
    let log = tokio::select! {
        log = timeout(CONTROLLER_TIMEOUT, caller.kafka().metadata_log()) => log.map_err(timed_out)??,
        Some(problem) = lost_majority(&caller) => return Err(problem),
    };
    Ok(Json(quorum_info(&log)))
}

/// Ends the wait for a controller if too few voters respond to elect one.
async fn lost_majority(caller: &Caller) -> Option<Problem> {
    sleep(PROBE_AFTER).await;
    let scene = caller.view().scene().await;
    let missing = scene.voters.iter().filter(|(_, state)| **state != VoterState::Votes);
    let missing: Vec<_> = missing.map(|(id, _)| *id).collect();
    scene.has_lost_majority().then(|| {
        let missing = set(&missing);
        Problem::unavailable(format!("the metadata quorum has no majority: voters {missing} are missing"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_lags_is_told_by_how_much_and_who_was_never_heard_of_has_no_times() {
        let state = |replica_id, log_end_offset, heard, caught_up| ReplicaState {
            replica_id,
            log_end_offset,
            last_fetch_timestamp: heard,
            last_caught_up_timestamp: caught_up,
            ..Default::default()
        };
        let log = ResponsePartitionData {
            leader_id: 2,
            leader_epoch: 7,
            high_watermark: 9,
            current_voters: vec![state(1, 4, 1000, 0), state(2, 10, 2000, 2000), state(3, 0, -1, -1)],
            observers: vec![state(4, 12, 1000, 1000)],
            ..Default::default()
        };
        let info = quorum_info(&log);
        assert_eq!((info.leader, info.term, info.high_watermark, info.log_end_offset), (2, 7, 9, 10));
        let lags: Vec<_> = info.voters.iter().chain(&info.observers).map(|r| (r.node_id, r.lag)).collect();
        assert_eq!(lags, [(1, 6), (2, 0), (3, 10), (4, 0)], "one that is ahead of what the leader said lacks nothing");
        let times = |r: &QuorumReplica| (r.last_fetch_time.clone(), r.last_caught_up_time.clone());
        let second = |n: i64| Some(format!("1970-01-01T00:00:0{n}.000Z"));
        assert_eq!(times(&info.voters[0]), (second(1), second(0)));
        assert_eq!(times(&info.voters[2]), (None, None));
    }
}
