//! A partition leader's calls to the group coordinator, which stores the share-partition's state.
//!
//! Each call is sent at once and alone. Concurrent calls still share socket writes and fsyncs. An
//! abandoned attempt may arrive late; the fencing token and the sequence number make it harmless.

use super::{Call, LocalBroker, RpcError, ShareRouter, Target, Traffic, kind};
use rookery_coordinator::group::share::{
    FencingToken, LoadState, LoadedState, RANGES_MAX, SharePartitionKey, StateMemory, WriteState,
};
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::TopicIdPartition;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// Covers a failover of the coordinator, so that consumers keep their locks through it.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);
/// More than the longest encoding of a range.
const RANGE_BYTES: usize = 40;

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct CheckStates {
    group: Arc<str>,
    tokens: Vec<(TopicIdPartition, FencingToken)>,
}

/// What a node of 0.4.0 sends instead of [`CheckStates`] below `metadata.version` 7.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct CheckState {
    key: SharePartitionKey,
    token: FencingToken,
}

/// For all these calls, COORDINATOR_NOT_AVAILABLE means that the outcome is unknown.
impl ShareRouter {
    pub async fn load_state(&self, request: LoadState) -> Result<LoadedState, RpcError> {
        self.call_coordinator(&request.key.group_id, &request).await.map_err(|error| match error.code {
            // No share consumer expects this code.
            ErrorCode::UnstableOffsetCommit => RpcError { code: ErrorCode::OffsetNotAvailable, ..error },
            _ => error,
        })
    }

    /// Returns once the change is committed.
    pub async fn write_state(&self, request: WriteState) -> Result<StateMemory, RpcError> {
        self.call_coordinator(&request.key.group_id, &request).await
    }

    /// A result for each token: `None` if it is fenced. Changes no state.
    pub async fn check_states(
        &self,
        group: Arc<str>,
        tokens: Vec<(TopicIdPartition, FencingToken)>,
    ) -> Result<Vec<Option<StateMemory>>, RpcError> {
        self.call_coordinator(&group, &CheckStates { group: group.clone(), tokens }).await
    }

    async fn call_coordinator<C: Call>(&self, group: &str, call: &C) -> Result<C::Response, RpcError> {
        self.call(Target::Coordinator(group), call, CALL_TIMEOUT).await.map_err(|error| {
            if !error.is_transient() {
                return error;
            }
            RpcError::new(
                ErrorCode::CoordinatorNotAvailable,
                format!("a call to the group coordinator failed: {error}"),
            )
        })
    }
}

impl Call for LoadState {
    const KIND: u16 = kind::LOAD_STATE;
    const TRAFFIC: Traffic = Traffic::State;
    type Response = LoadedState;

    async fn serve(self, local: &LocalBroker) -> Result<LoadedState, RpcError> {
        local.groups.load_share_state(self).await.map_err(|code| match code {
            ErrorCode::GroupIdNotFound => {
                RpcError::new(code, "the group is not a share group, or has not consumed this partition")
            }
            ErrorCode::GroupMaxSizeReached => RpcError::new(code, "the coordinator has reached group.state.max.bytes"),
            ErrorCode::UnknownTopicOrPartition => RpcError::new(code, "the group does not subscribe to the topic"),
            ErrorCode::UnstableOffsetCommit => RpcError::new(code, "the queue waits for its offsets from a mirror"),
            _ => code.into(),
        })
    }
}

impl Call for WriteState {
    const KIND: u16 = kind::WRITE_STATE;
    const TRAFFIC: Traffic = Traffic::State;
    const BYTES_MAX: usize = RANGES_MAX * RANGE_BYTES;
    type Response = StateMemory;

    async fn serve(self, local: &LocalBroker) -> Result<StateMemory, RpcError> {
        Ok(local.groups.write_share_state(self).await?)
    }
}

impl Call for CheckState {
    const KIND: u16 = kind::CHECK_STATE;
    const TRAFFIC: Traffic = Traffic::State;
    type Response = StateMemory;

    async fn serve(self, local: &LocalBroker) -> Result<StateMemory, RpcError> {
        let mut results =
            local.groups.check_share_states(self.key.group_id, vec![(self.key.partition, self.token)]).await?;
        Ok(results.pop().flatten().ok_or(ErrorCode::FencedStateEpoch)?)
    }
}

impl Call for CheckStates {
    const KIND: u16 = kind::CHECK_STATES;
    const TRAFFIC: Traffic = Traffic::State;
    type Response = Vec<Option<StateMemory>>;

    async fn serve(self, local: &LocalBroker) -> Result<Self::Response, RpcError> {
        Ok(local.groups.check_share_states(self.group, self.tokens).await?)
    }
}
