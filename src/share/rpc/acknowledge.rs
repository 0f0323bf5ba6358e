//! Sends the acknowledgements of HTTP consumers (*receivers*) to the partition leaders. Each has a
//! *receipt*, which names one delivery of one record.
//!
//! They are sent once. A repeat of one that was applied would be refused as stale, which the
//! receiver would read as "not applied".

use super::router::by_leader;
use super::{Call, LocalBroker, Receipt, RpcError, ShareRouter, Target, Traffic, kind};
use crate::manager::Claimant;
use crate::partition::{Ack, AckKind};
use futures_util::future::join_all;
use rookery_client::envelope::Origin;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::NodeId;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// What a receiver does with a record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Disposition {
    Accept,
    /// `delay` replaces the group's retry backoff.
    Release {
        delay: Option<Duration>,
    },
    /// `reason` goes into the dead letter.
    Reject {
        reason: Option<String>,
    },
    /// `lock` replaces the lock duration.
    Renew {
        lock: Option<Duration>,
    },
}

impl From<Disposition> for AckKind {
    fn from(disposition: Disposition) -> Self {
        let millis = |duration: Duration| i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
        match disposition {
            Disposition::Accept => Self::Accept,
            Disposition::Release { delay } => Self::Release { delay_ms: delay.map(millis) },
            Disposition::Reject { reason } => Self::Reject { reason },
            Disposition::Renew { lock } => Self::Renew { lock_ms: lock.map(millis) },
        }
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Acknowledge {
    client: Origin,
    group: Arc<str>,
    acks: Vec<(Receipt, Disposition)>,
}

impl ShareRouter {
    /// Returns a result for each receipt, in order. `Ok` is committed, INVALID_RECORD_STATE is a
    /// stale receipt, and a retriable error leaves the outcome unknown.
    pub async fn acknowledge(
        &self,
        client: &Origin,
        group: &str,
        acks: Vec<(Receipt, Disposition)>,
    ) -> Vec<Result<(), RpcError>> {
        let mut results = vec![Err(ErrorCode::UnknownServerError.into()); acks.len()];
        let leaders = by_leader(&self.metadata.image(), 0..acks.len(), |index| acks[*index].0.partition);
        let mut calls = Vec::new();
        for (leader, indexes) in &leaders {
            let acks = indexes.iter().map(|index| acks[*index].clone()).collect();
            calls.push(self.acknowledge_at(*leader, Acknowledge { client: client.clone(), group: group.into(), acks }));
        }
        let responses = join_all(calls).await;
        for (indexes, response) in leaders.into_values().zip(responses) {
            let response = response.unwrap_or_else(|error| vec![Err(error); indexes.len()]);
            for (index, result) in indexes.into_iter().zip(response) {
                results[index] = result;
            }
        }
        results
    }

    async fn acknowledge_at(
        &self,
        leader: Result<NodeId, ErrorCode>,
        call: Acknowledge,
    ) -> Result<Vec<Result<(), RpcError>>, RpcError> {
        self.call_once(Target::Broker(leader?), &call).await
    }
}

impl Call for Acknowledge {
    const KIND: u16 = kind::ACKNOWLEDGE;
    const TRAFFIC: Traffic = Traffic::Commands;
    type Response = Vec<Result<(), RpcError>>;

    async fn serve(self, local: &LocalBroker) -> Result<Self::Response, RpcError> {
        let partitions: Vec<_> = self.acks.iter().map(|(receipt, _)| receipt.partition).collect();
        local.authorize(&self.client, "acknowledge", &self.group, partitions)?;
        let manager = local.manager()?;
        let mut confirmations = Vec::with_capacity(self.acks.len());
        for (Receipt { partition, offset, token, acquisition }, disposition) in self.acks {
            let ack = Ack { first_offset: offset, last_offset: offset, kind: disposition.into() };
            let claimant = Claimant::Receipt { token, acquisition };
            confirmations.push(manager.acknowledge(&self.group, partition, claimant, &[ack]).wait());
        }
        Ok(join_all(confirmations).await)
    }
}
