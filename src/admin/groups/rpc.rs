//! Reads the groups in one partition of `__consumer_offsets` (a *shard*) from its leader.
//!
//! A response is a small fraction of the shard's own memory. Its fields are encoded by position to
//! keep it so; a change to them needs a new request kind. The service checks no ACL.

use bytes::{Buf, Bytes};
use rookery_client::share_groups::CURSOR_PREFIX;
use rookery_coordinator::group::GroupCoordinator;
use rookery_coordinator::group::summary::GroupSummary;
use rookery_coordinator::{CoordinatorError, ReplicaLog};
use rookery_peer::{Lane, PeerError, PeerIdentity, PeerPool, PeerService, ServiceFuture, kind};
use rookery_raft::ids::{NodeId, TopicName};
use serde::{Deserialize, Serialize};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::time::error::Elapsed;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Serialize, Deserialize)]
pub(super) struct ShardRequest {
    pub partition: i32,
    pub topic: Option<TopicName>,
}

/// Requests the first groups by id, without the internal ones.
#[derive(Serialize, Deserialize)]
struct FirstRequest {
    partition: i32,
    count: usize,
}

/// The groups of a shard, or an error message for the operator.
type ShardResponse = Result<Vec<GroupSummary>, String>;

/// The response to a [`FirstRequest`].
pub(super) struct FirstGroups {
    /// The input of [`decode`].
    pub encoded: Bytes,
    /// How many further groups the shard has.
    pub omitted: usize,
}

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

    /// The first `count` groups by id. An older node returns all of them.
    pub(super) async fn read_first(
        &self,
        peers: &PeerPool,
        leader: NodeId,
        partition: i32,
        count: usize,
    ) -> Result<FirstGroups, String> {
        let request = FirstRequest { partition, count };
        if leader == self.node {
            return Ok(self.serve_first(request).await);
        }
        if leader != NodeId::NONE {
            let body = vec![encode(&request)];
            match peers.call(leader, Lane::Replication, kind::FIRST_GROUP_SUMMARIES, body, TIMEOUT).await {
                Ok(mut encoded) => {
                    let omitted = encoded.try_get_u64().ok().and_then(|omitted| usize::try_from(omitted).ok());
                    return Ok(FirstGroups { omitted: omitted.ok_or("malformed response")?, encoded });
                }
                Err(PeerError::UnknownKind(_)) => {}
                Err(error) => return Err(format!("broker {leader}: {error}")),
            }
        }
        let encoded = self.read(peers, leader, ShardRequest { partition, topic: None }).await?;
        Ok(FirstGroups { encoded, omitted: 0 })
    }

    async fn serve(&self, request: ShardRequest) -> ShardResponse {
        let coordinator = self.coordinator()?;
        self.result(timeout(TIMEOUT, coordinator.summaries(request.partition, request.topic)).await)
    }

    async fn serve_first(&self, FirstRequest { partition, count }: FirstRequest) -> FirstGroups {
        let first = match self.coordinator() {
            Ok(groups) => self.result(timeout(TIMEOUT, groups.first_summaries(partition, count, CURSOR_PREFIX)).await),
            Err(error) => Err(error),
        };
        let omitted = first.as_ref().map_or(0, |(_, omitted)| *omitted);
        FirstGroups { encoded: encode(&first.map(|(groups, _)| groups)), omitted }
    }

    pub(super) fn coordinator(&self) -> Result<Arc<GroupCoordinator<ReplicaLog>>, String> {
        self.coordinator.get().and_then(Weak::upgrade).ok_or_else(|| format!("broker {} is not serving", self.node))
    }

    fn result<T>(&self, result: Result<Result<T, CoordinatorError>, Elapsed>) -> Result<T, String> {
        let node = self.node;
        match result {
            Ok(groups) => groups.map_err(|error| format!("broker {node}: {error}")),
            Err(_) => Err(format!("broker {node} did not respond in time")),
        }
    }
}

impl PeerService for GroupSummaries {
    fn call(&self, _: PeerIdentity, request_kind: u16, body: Bytes) -> ServiceFuture<'_> {
        Box::pin(async move {
            let malformed = || encode(&ShardResponse::Err("malformed request".to_owned()));
            if request_kind == kind::FIRST_GROUP_SUMMARIES {
                let FirstGroups { encoded, omitted } = match rmp_serde::from_slice(&body) {
                    Ok(request) => self.serve_first(request).await,
                    Err(_) => FirstGroups { encoded: malformed(), omitted: 0 },
                };
                return Ok(vec![Bytes::copy_from_slice(&(omitted as u64).to_be_bytes()), encoded]);
            }
            Ok(vec![match rmp_serde::from_slice(&body) {
                Ok(request) => encode(&self.serve(request).await),
                Err(_) => malformed(),
            }])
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
