//! Reads the groups in one partition of `__consumer_offsets` from its leader.
//!
//! A response is a small fraction of the shard's own memory. Its fields are encoded by position to
//! keep it so; a change to them needs a new request kind. The service checks no ACL.

use bytes::Bytes;
use rookery_coordinator::ReplicaLog;
use rookery_coordinator::group::GroupCoordinator;
use rookery_coordinator::group::summary::GroupSummary;
use rookery_peer::{Lane, PeerIdentity, PeerPool, PeerService, ServiceFuture, kind};
use rookery_raft::ids::{NodeId, TopicName};
use serde::{Deserialize, Serialize};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Serialize, Deserialize)]
pub(super) struct ShardRequest {
    pub partition: i32,
    pub topic: Option<TopicName>,
}

/// The error is a message for the operator.
type ShardResponse = Result<Vec<GroupSummary>, String>;

/// Serves the groups of this node's coordinator, and requests those of the others.
pub struct GroupSummaries {
    node: NodeId,
    coordinator: OnceLock<Weak<GroupCoordinator<ReplicaLog>>>,
}

impl GroupSummaries {
    pub fn new(node: NodeId) -> Arc<Self> {
        Arc::new(Self { node, coordinator: OnceLock::new() })
    }

    /// Called when the broker role starts.
    pub fn open(&self, coordinator: &Arc<GroupCoordinator<ReplicaLog>>) {
        self.coordinator.get_or_init(|| Arc::downgrade(coordinator));
    }

    /// Returns the input of [`decode`], so that the caller can reserve memory first.
    pub(super) async fn read(&self, peers: &PeerPool, leader: NodeId, request: ShardRequest) -> Result<Bytes, String> {
        if leader == NodeId::NONE {
            return Err("a partition of __consumer_offsets has no leader".to_owned());
        }
        if leader == self.node {
            return Ok(encode(&self.serve(request).await));
        }
        let call = peers.call(leader, Lane::Replication, kind::GROUP_SUMMARIES, vec![encode(&request)], TIMEOUT);
        call.await.map_err(|error| format!("broker {leader}: {error}"))
    }

    async fn serve(&self, request: ShardRequest) -> ShardResponse {
        let node = self.node;
        let coordinator = self.coordinator.get().and_then(Weak::upgrade);
        let coordinator = coordinator.ok_or_else(|| format!("broker {node} is not serving"))?;
        match timeout(TIMEOUT, coordinator.summaries(request.partition, request.topic)).await {
            Ok(groups) => groups.map_err(|error| format!("broker {node}: {error}")),
            Err(_) => Err(format!("broker {node} did not respond in time")),
        }
    }
}

impl PeerService for GroupSummaries {
    fn call(&self, _: PeerIdentity, _: u16, body: Bytes) -> ServiceFuture<'_> {
        Box::pin(async move {
            let response = match rmp_serde::from_slice(&body) {
                Ok(request) => self.serve(request).await,
                Err(_) => Err("malformed request".to_owned()),
            };
            Ok(vec![encode(&response)])
        })
    }

    fn may_repeat(&self) -> bool {
        true
    }
}

pub(super) fn decode(response: &[u8]) -> ShardResponse {
    rmp_serde::from_slice::<ShardResponse>(response).map_err(|error| format!("malformed response: {error}"))?
}

fn encode(value: &impl Serialize) -> Bytes {
    rmp_serde::to_vec(value).expect("a message is plain data").into()
}
