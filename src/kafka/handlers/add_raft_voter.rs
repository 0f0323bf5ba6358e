//! AddRaftVoter (key 80, KIP-853): adds a voter to the metadata quorum.
//!
//! The response is sent when the change is committed, even if `ack_when_committed` is false.

use super::Handlers;
use super::context::RequestContext;
use super::errors::quorum_code;
use super::request::{bounded_timeout, is_other_cluster};
use rookery_broker::{VoterChange, VoterChangeOutcome};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::{AddRaftVoterRequest, AddRaftVoterResponse};
use rookery_raft::ids::{DirectoryId, NodeId, QuorumNodeId};
use rookery_raft::record::Address;

pub async fn handle(
    handlers: &Handlers,
    _context: &mut RequestContext,
    request: AddRaftVoterRequest,
) -> AddRaftVoterResponse {
    let refused = |code: ErrorCode, why: String| AddRaftVoterResponse {
        error_code: code.code(),
        error_message: Some(SmolStr::new(why)),
        ..Default::default()
    };
    if is_other_cluster(handlers, request.cluster_id.as_deref()) {
        return refused(
            ErrorCode::InconsistentClusterId,
            "the cluster id in the request does not match this cluster".to_owned(),
        );
    }
    // A node has a single peer address, so the listener's name is ignored.
    let Some(listener) = request.listeners.first() else {
        return refused(
            ErrorCode::InvalidRequest,
            "the request must include a listener with the voter's peer address".to_owned(),
        );
    };
    let address = Address { host: listener.host.to_string(), port: listener.port }.to_string();
    let id = QuorumNodeId { node_id: NodeId(request.voter_id), directory_id: DirectoryId(request.voter_directory_id) };
    let change = handlers.broker.quorum.change_voters(VoterChange::Add(id, Some(address)));
    match tokio::time::timeout(bounded_timeout(request.timeout_ms), change).await {
        Ok(Ok(VoterChangeOutcome::Done)) => AddRaftVoterResponse { error_message: None, ..Default::default() },
        Ok(Ok(VoterChangeOutcome::NotNeeded)) => refused(ErrorCode::DuplicateVoter, format!("{id} is already a voter")),
        Ok(Err(error)) => refused(quorum_code(&error), error.to_string()),
        Err(_) => refused(
            ErrorCode::RequestTimedOut,
            format!("timed out adding {id} as a voter; the change may still complete"),
        ),
    }
}
