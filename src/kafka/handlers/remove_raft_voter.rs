//! RemoveRaftVoter (key 81, KIP-853): removes a voter from the metadata quorum.

use super::Handlers;
use super::context::RequestContext;
use super::errors::quorum_code;
use super::request::is_other_cluster;
use rookery_broker::VoterChange;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::{RemoveRaftVoterRequest, RemoveRaftVoterResponse};
use rookery_raft::ids::{DirectoryId, NodeId, QuorumNodeId};

pub async fn handle(
    handlers: &Handlers,
    _context: &mut RequestContext,
    request: RemoveRaftVoterRequest,
) -> RemoveRaftVoterResponse {
    let refused = |code: ErrorCode, why: String| RemoveRaftVoterResponse {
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
    let id = QuorumNodeId { node_id: NodeId(request.voter_id), directory_id: DirectoryId(request.voter_directory_id) };
    match handlers.broker.quorum.change_voters(VoterChange::Remove(id)).await {
        Ok(_) => RemoveRaftVoterResponse { error_message: None, ..Default::default() },
        Err(error) => refused(quorum_code(&error), error.to_string()),
    }
}
