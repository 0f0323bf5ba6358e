//! Sends ISR proposals to the controller (AlterPartition, KIP-497). One request is in flight at a
//! time, and the proposals made meanwhile are batched into the next.
//!
//! A response never changes the committed ISR; only the metadata does.
//!
//! | response | the proposal |
//! |---|---|
//! | accepted | stays pending until the metadata arrives |
//! | stale partition, leader or broker epoch | stays pending: newer metadata will arrive, and may contain **this same change**, committed by an earlier attempt |
//! | retriable error, or no response | is sent again |
//! | ineligible replica, or invalid request | is rolled back; the leader may make another |
//!
//! A rollback can shrink the set that the high watermark waits for, so it is safe only if no
//! attempt of the proposal can still be committed. That holds because only one request is in
//! flight, a controller processes a broker's attempts in the order sent, and once a newer
//! controller has responded, an older one can commit nothing more.

use crate::partition::Partition;
use crate::replicas::Replicas;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rookery_base::mutation::mutation;
use rookery_base::stalls::{Kind, Stalls, Work};
use rookery_raft::controller::{AlterPartitionRequest, ControllerError, IsrChange};
use rookery_raft::ids::{BrokerEpoch, NodeId, TopicIdPartition};
use rookery_raft::record::LeaderRecoveryState;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// Carries AlterPartition requests to the active controller.
pub trait IsrChannel: Send + Sync + 'static {
    /// Returns one result per partition in request order, or `None` if the outcome is unknown.
    fn alter_partitions(
        &self,
        request: AlterPartitionRequest,
    ) -> BoxFuture<'static, Option<Vec<Result<(), ControllerError>>>>;
}

/// Proposals that wait to be sent.
#[derive(Default)]
pub struct IsrQueue {
    waiting: Mutex<BTreeSet<TopicIdPartition>>,
    wake: Notify,
    stalls: Stalls,
}

/// Partitions in one request.
const BATCH_MAX: usize = 1000;
const RETRY: Duration = Duration::from_millis(100);

impl IsrQueue {
    /// A queue that reports proposals that keep failing to `stalls`.
    pub(crate) fn reporting_to(stalls: Stalls) -> Self {
        Self { stalls, ..Self::default() }
    }

    /// Queues the partition's pending proposal.
    pub fn add(&self, id: TopicIdPartition) {
        self.waiting.lock().insert(id);
        self.wake.notify_one();
    }

    /// Sends proposals until the future is dropped. `broker_epoch` returns the current epoch.
    pub async fn run(
        self: Arc<Self>,
        node: NodeId,
        broker_epoch: impl Fn() -> BrokerEpoch,
        replicas: Arc<dyn Replicas>,
        channel: Arc<dyn IsrChannel>,
    ) {
        let mut stall = self.stalls.guard(Work::new(Kind::Metadata, "change ISRs"));
        let refused = |id| Work::new(Kind::Replication, "change the ISR of").on(id);
        loop {
            let batch = self.take();
            if batch.is_empty() {
                stall.succeeded();
                self.wake.notified().await;
                continue;
            }
            let proposals: Vec<(Arc<Partition>, IsrChange)> = batch
                .into_iter()
                .filter_map(|id| {
                    let partition = replicas.replica(id)?;
                    let proposal = partition.pending_proposal()?;
                    let change = IsrChange {
                        partition: id,
                        leader_epoch: proposal.leader_epoch,
                        partition_epoch: proposal.partition_epoch,
                        isr: proposal.isr,
                        recovery_state: LeaderRecoveryState::Recovered,
                    };
                    Some((partition, change))
                })
                .collect();
            if proposals.is_empty() {
                continue;
            }
            let partitions = proposals.iter().map(|(_, change)| change.clone()).collect();
            let request = AlterPartitionRequest { broker: node, epoch: broker_epoch(), partitions };
            let mut again = Vec::new();
            match channel.alter_partitions(request).await {
                Some(results) if results.len() == proposals.len() => {
                    for ((partition, change), result) in proposals.iter().zip(results) {
                        let Err(error) = result else {
                            self.stalls.clear(refused(partition.id()));
                            continue;
                        };
                        tracing::debug!(partition = %partition.id(), %error, "the controller rejected an ISR change");
                        match consequence(&error) {
                            Consequence::Wait => {}
                            Consequence::Retry => {
                                stall.failed(error);
                                again.push(partition.id());
                            }
                            Consequence::RollBack => {
                                self.stalls.failed(refused(partition.id()), error);
                                partition.proposal_refused(change.leader_epoch, change.partition_epoch);
                            }
                        }
                    }
                }
                _ => {
                    stall.failed("no active controller responds");
                    again.extend(proposals.iter().map(|(partition, _)| partition.id()));
                }
            }
            if again.is_empty() {
                stall.succeeded();
            } else {
                tokio::time::sleep(RETRY).await;
                self.waiting.lock().extend(again);
            }
        }
    }

    fn take(&self) -> Vec<TopicIdPartition> {
        let mut waiting = self.waiting.lock();
        let batch: Vec<_> = waiting.iter().take(BATCH_MAX).copied().collect();
        for id in &batch {
            waiting.remove(id);
        }
        batch
    }
}

/// What the leader does with a proposal that the controller has rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Consequence {
    /// Keep it pending until newer metadata arrives.
    Wait,
    /// Send it again after a backoff.
    Retry,
    /// Roll it back, because it can no longer be committed.
    RollBack,
}

pub(crate) fn consequence(error: &ControllerError) -> Consequence {
    use ControllerError::*;
    match error {
        InvalidUpdateVersion | FencedLeaderEpoch if mutation!(TakeBackStaleProposal) => Consequence::RollBack,
        InvalidUpdateVersion
        | FencedLeaderEpoch
        | StaleBrokerEpoch { .. }
        | UnknownTopicOrPartition
        | UnknownTopicId => Consequence::Wait,
        IneligibleReplica(..) | InvalidRequest(_) => Consequence::RollBack,
        // Mainly NotController, NotReady and UnknownLeaderEpoch (the controller is behind).
        _ => Consequence::Retry,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stale_epoch_takes_nothing_back() {
        // The rejected request may be the retry of one that was committed, so the high watermark
        // must wait for the proposed member until the metadata arrives.
        let stale = ControllerError::StaleBrokerEpoch { id: NodeId(1), current: BrokerEpoch(2), given: BrokerEpoch(1) };
        for error in [ControllerError::InvalidUpdateVersion, ControllerError::FencedLeaderEpoch, stale] {
            assert_eq!(consequence(&error), Consequence::Wait, "{error}");
        }
        let ineligible = ControllerError::IneligibleReplica(NodeId(3), "fenced".into());
        assert_eq!(consequence(&ineligible), Consequence::RollBack);
        for error in [ControllerError::NotController, ControllerError::NotReady("loading".into())] {
            assert_eq!(consequence(&error), Consequence::Retry, "{error}");
        }
    }
}
