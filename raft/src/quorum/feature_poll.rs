//! Polls voters for the feature levels that they support, so that the controller finalizes only
//! levels that all of them can read.
//!
//! Reports are never cached, because a voter can be rolled back at any time.
//!
//! # Invariant
//!
//! No node becomes a voter between a poll and the finalization that relies on it. The finalization
//! holds the lock on voter changes from before the poll until its entry is applied, and `add_voter`
//! checks a learner under the same lock before it promotes it. So learners need not be polled.

use super::membership;
use super::network::Peers;
use super::raft_handle::Raft;
use super::types::QuorumNode;
use super::wire::{Reply, Request};
use crate::controller::VoterFeatures;
use crate::ids::QuorumNodeId;
use crate::image::{SupportedFeatures, supported_features};
use crate::record::Voter;
use futures_util::future::join_all;
use openraft::AsyncRuntime;
use openraft::async_runtime::WatchReceiver as _;
use std::time::Duration;
use tokio::sync::OwnedMutexGuard;

/// How long a poll waits for a node. Less than the two seconds that a broker waits for the
/// controller, so that it gets the error.
const TIMEOUT: Duration = Duration::from_secs(1);

/// A poll that accompanies a request to the controller task. Empty for most requests.
#[derive(Default)]
pub(crate) struct FeaturePoll {
    pub(super) voters: VoterFeatures,
    /// The lock on voter changes. It travels with the request, so that a caller that times out does
    /// not release it early.
    pub(super) voter_changes: Option<OwnedMutexGuard<()>>,
}

impl FeaturePoll {
    /// Polls Raft's latest voters, committed or not; during joint consensus, both sets.
    pub(super) async fn take<Rt: AsyncRuntime>(
        peers: &Peers,
        raft: &Raft<Rt>,
        voter_changes: Option<OwnedMutexGuard<()>>,
    ) -> Self {
        let voters = membership::voters(raft.metrics().borrow_watched().membership_config.membership());
        Self { voters: poll_voters::<Rt>(peers, &voters).await, voter_changes }
    }
}

/// Polls `voters` concurrently.
pub(super) async fn poll_voters<Rt: AsyncRuntime>(peers: &Peers, voters: &[Voter]) -> VoterFeatures {
    let polls = voters.iter().map(|voter| async move {
        let node = QuorumNode { address: voter.address.clone() };
        (voter.id, poll_node::<Rt>(peers, voter.id, &node).await)
    });
    VoterFeatures(join_all(polls).await.into_iter().collect())
}

/// What one node supports; `None` if it does not respond in time under that identity.
pub(super) async fn poll_node<Rt: AsyncRuntime>(
    peers: &Peers,
    id: QuorumNodeId,
    node: &QuorumNode,
) -> Option<SupportedFeatures> {
    if id == peers.me {
        return Some(supported_features());
    }
    match peers.call::<Rt>(id, node, &Request::Features, None, TIMEOUT).await {
        Ok(Reply::Features(features)) => Some(features.into_iter().collect()),
        Ok(_) | Err(_) => None,
    }
}
