//! Completes a change of voters that stopped between the two entries of joint consensus.
//!
//! `voters` starts such changes. If its caller times out or the leader changes, the active
//! controller writes the second entry from here.

use super::error::QuorumError;
use super::raft_handle::Raft;
use super::status::Leadership;
use super::types::TypeConfig;
use crate::control_runtime::until_tick;
use crate::ids::QuorumNodeId;
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::{AsyncRuntime, ChangeMembers};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The lock that serializes voter changes.
pub(super) type VoterChangeLock = Arc<tokio::sync::Mutex<()>>;

pub(super) const UNCONFIRMED: &str = "waiting for a majority of both the old and the new voters to confirm it; metadata cannot change until then. Make \
     sure that they are running, and the change completes automatically";
/// The interval between checks for an unfinished change.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Completes unfinished changes while this node is the active controller.
pub(super) async fn finish_changes<Rt: AsyncRuntime>(
    raft: Raft<Rt>,
    leadership: watch::Receiver<Leadership>,
    voter_change_lock: VoterChangeLock,
) -> Result<(), String> {
    loop {
        Rt::sleep(until_tick(POLL_INTERVAL)).await;
        let (_, is_settled) = target_voters(&raft);
        if !leadership.borrow().active || is_settled {
            continue;
        }
        let Ok(_one_at_a_time) = voter_change_lock.try_lock() else { continue };
        if let Err(error) = finish(&raft).await {
            tracing::warn!(%error, "the voter change has not completed yet");
        }
    }
}

pub(super) async fn finish<Rt: AsyncRuntime>(raft: &Raft<Rt>) -> Result<(), QuorumError> {
    let (voters, is_settled) = target_voters(raft);
    if is_settled {
        return Ok(());
    }
    tracing::info!(?voters, "resuming an unfinished voter change");
    let finished = raft.change_membership(ChangeMembers::ReplaceAllVoters(voters), false).await;
    finished.map(|_| ()).map_err(|error| change_failed(&error))
}

/// The voters after the latest change, and whether that change has left joint consensus.
pub(super) fn target_voters<Rt: AsyncRuntime>(raft: &Raft<Rt>) -> (BTreeSet<QuorumNodeId>, bool) {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let sets = metrics.membership_config.get_joint_config();
    (sets.last().cloned().unwrap_or_default(), sets.len() == 1)
}

/// Converts openraft's error. A lost leadership becomes `NotController`, so that the caller retries
/// at the next leader.
pub(super) fn change_failed<Rt: AsyncRuntime>(
    error: &RaftError<TypeConfig<Rt>, ClientWriteError<TypeConfig<Rt>>>,
) -> QuorumError {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(_) | ClientWriteError::LogEntryDiscarded(_))
        | RaftError::Fatal(_) => QuorumError::NotController(None),
        RaftError::APIError(ClientWriteError::ChangeMembershipError(ChangeMembershipError::InProgress(_))) => {
            QuorumError::Voters(UNCONFIRMED.into())
        }
        other => QuorumError::Voters(other.to_string()),
    }
}
