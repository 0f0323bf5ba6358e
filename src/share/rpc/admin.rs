//! Operators' calls between nodes for share groups: lag, inspection, purging, health, and
//! *redrive*, which delivers finished records again.

use super::router::by_leader;
use super::{Call, LocalBroker, RpcError, ShareRouter, Target, Traffic, kind};
use crate::manager::{PartitionReport, RecordQuery, Revival, Stalled};
use futures_util::future::join_all;
use rookery_client::envelope::Origin;
use rookery_coordinator::group::share::SharePartitionKey;
use rookery_peer::Retry;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::{LeaderEpoch, NodeId, TopicIdPartition};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

/// For calls that a leader serves from memory. Covers a failover.
pub(crate) const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
/// For calls that may have to load the share-partition.
const LOAD_TIMEOUT: Duration = Duration::from_secs(8);

type Offsets = BTreeMap<TopicIdPartition, Result<i64, RpcError>>;

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct EndOffsets {
    partitions: Vec<TopicIdPartition>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Inspect {
    group: Arc<str>,
    partition: TopicIdPartition,
    query: RecordQuery,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Revive {
    client: Origin,
    group: Arc<str>,
    partition: TopicIdPartition,
    offsets: Vec<i64>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Purge {
    client: Origin,
    key: SharePartitionKey,
    end: i64,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct ListStalled {}

impl ShareRouter {
    /// The high watermark of each partition.
    pub async fn end_offsets(&self, partitions: &[TopicIdPartition]) -> Offsets {
        let deadline = Instant::now() + LOOKUP_TIMEOUT;
        let mut retry = Retry::new(self.metadata.images());
        let mut offsets = Offsets::new();
        let mut pending = partitions.to_vec();
        loop {
            let leaders = by_leader(&retry.image(), pending, |id| *id).into_iter();
            let calls = leaders.map(|(leader, partitions)| self.end_offsets_at(leader, partitions, deadline));
            offsets.extend(join_all(calls).await.into_iter().flatten());
            let is_worth_retrying =
                |error: &RpcError| error.is_transient() && error.code != ErrorCode::UnknownTopicOrPartition;
            pending = offsets
                .iter()
                .filter(|(_, end)| end.as_ref().is_err_and(is_worth_retrying))
                .map(|(id, _)| *id)
                .collect();
            if pending.is_empty() || timeout_at(deadline, retry.pause()).await.is_err() {
                return offsets;
            }
        }
    }

    async fn end_offsets_at(
        &self,
        leader: Result<NodeId, ErrorCode>,
        partitions: Vec<TopicIdPartition>,
        deadline: Instant,
    ) -> Offsets {
        let call = EndOffsets { partitions };
        let response = timeout_at(deadline, async { self.call_once(Target::Broker(leader?), &call).await }).await;
        let response = response.unwrap_or_else(|_| Err(ErrorCode::RequestTimedOut.into()));
        let ends = response.unwrap_or_else(|error| vec![Err(error); call.partitions.len()]);
        call.partitions.into_iter().zip(ends).collect()
    }

    /// The state of a share-partition, and the unfinished records that match `query`.
    pub async fn inspect(
        &self,
        group: &str,
        partition: TopicIdPartition,
        query: RecordQuery,
    ) -> Result<PartitionReport, RpcError> {
        self.call(Target::Leader(partition), &Inspect { group: group.into(), partition, query }, LOAD_TIMEOUT).await
    }

    /// Makes finished records unfinished again, with a result for each offset. It is sent once,
    /// because a repeat could revive a record that a consumer has accepted meanwhile.
    pub async fn revive(
        &self,
        client: &Origin,
        group: &str,
        partition: TopicIdPartition,
        offsets: Vec<i64>,
    ) -> Result<Vec<Revival>, RpcError> {
        let call = Revive { client: client.clone(), group: group.into(), partition, offsets };
        self.call_once(Target::Leader(partition), &call).await
    }

    /// Finishes every offset below `end`, and returns how many were unfinished. Needs
    /// `metadata.version` 7.
    pub async fn purge(
        &self,
        client: Origin,
        group: &str,
        partition: TopicIdPartition,
        end: i64,
    ) -> Result<i64, RpcError> {
        let call = Purge { client, key: SharePartitionKey { group_id: group.into(), partition }, end };
        let purged = self.call(Target::Coordinator(group), &call, LOAD_TIMEOUT).await?;
        // The inspection makes the leader check its fencing token and so notice the purge. The
        // fetches of members do not check it.
        match self.inspect(group, partition, RecordQuery::default()).await {
            Err(error) if error.code != ErrorCode::GroupIdNotFound => Err(error),
            _ => Ok(purged),
        }
    }

    /// The share-partitions of one broker that need an operator.
    pub async fn stalled(&self, broker: NodeId) -> Result<Vec<Stalled>, RpcError> {
        let response = timeout(LOOKUP_TIMEOUT, self.call_once(Target::Broker(broker), &ListStalled {})).await;
        response.map_err(|_| ErrorCode::RequestTimedOut)?
    }
}

impl Call for EndOffsets {
    const KIND: u16 = kind::END_OFFSETS;
    const TRAFFIC: Traffic = Traffic::Commands;
    type Response = Vec<Result<i64, RpcError>>;

    async fn serve(self, local: &LocalBroker) -> Result<Self::Response, RpcError> {
        let end = |id| -> Result<i64, RpcError> {
            let partition = local.replicas.partition(id).ok_or(ErrorCode::NotLeaderOrFollower)?;
            Ok(partition.latest_offset(LeaderEpoch::NONE)?.offset)
        };
        Ok(self.partitions.into_iter().map(end).collect())
    }
}

impl Call for Inspect {
    const KIND: u16 = kind::INSPECT;
    const TRAFFIC: Traffic = Traffic::Commands;
    type Response = PartitionReport;

    async fn serve(self, local: &LocalBroker) -> Result<PartitionReport, RpcError> {
        local.manager()?.inspect(&self.group, self.partition, self.query).await
    }
}

impl Call for Revive {
    const KIND: u16 = kind::REVIVE;
    const TRAFFIC: Traffic = Traffic::Commands;
    type Response = Vec<Revival>;

    async fn serve(self, local: &LocalBroker) -> Result<Vec<Revival>, RpcError> {
        local.authorize(&self.client, "redrive", &self.group, [self.partition])?;
        local.manager()?.revive(&self.group, self.partition, &self.offsets).await
    }
}

impl Call for Purge {
    const KIND: u16 = kind::PURGE;
    const TRAFFIC: Traffic = Traffic::Commands;
    type Response = i64;

    async fn serve(self, local: &LocalBroker) -> Result<i64, RpcError> {
        local.authorize(&self.client, "purge", &self.key.group_id, [self.key.partition])?;
        Ok(local.groups.purge_share_state(self.key, self.end).await?)
    }
}

impl Call for ListStalled {
    const KIND: u16 = kind::LIST_STALLED;
    const TRAFFIC: Traffic = Traffic::Commands;
    type Response = Vec<Stalled>;

    async fn serve(self, local: &LocalBroker) -> Result<Vec<Stalled>, RpcError> {
        Ok(local.manager()?.stalled())
    }
}
