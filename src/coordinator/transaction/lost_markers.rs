//! Keeps a commit of transaction version 1 (before KIP-890) from also committing the records of an
//! earlier, aborted transaction.
//!
//! After an unclean election, a partition may lack the marker of a transaction that is open in its
//! log. Version 1 transactions share a producer epoch, so the log cannot tell whether the next
//! commit marker belongs to those records. Before a commit, the coordinator therefore checks the
//! leaders of the partitions that have had such an election.
//!
//! # Invariants
//! - No version 1 commit is decided while one of its partitions holds open records of its producer
//!   from before an unclean election that the coordinator knows. The transaction is aborted.
//! - The commit waits for a leader that does not respond. One of release 0.4.0 cannot, so other
//!   brokers are checked only from `metadata.version` 9.
//! - A partition without such records gets none until its next unclean election, so it is not
//!   checked again before that.

use super::channel::{CALL_TIMEOUT, OPEN_TRANSACTIONS};
use super::transaction_coordinator::TransactionCoordinator;
use super::types::{Producer, TransactionState};
use parking_lot::Mutex;
use rookery_peer::message::error_code;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::{LeaderEpoch, NodeId, TopicIdPartition, TopicPartition};
use rookery_raft::record::FeatureLevel;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Requests the producer ids whose open transactions were last written before `unclean_epoch`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct OpenTransactionsRequest {
    partition: TopicIdPartition,
    leader_epoch: LeaderEpoch,
    unclean_epoch: LeaderEpoch,
}

/// The partitions that have no open transaction from before this unclean epoch.
pub(super) type ClearedPartitions = Mutex<BTreeMap<TopicIdPartition, LeaderEpoch>>;

impl TransactionCoordinator {
    /// A partition on which a commit of the producer's transaction could include aborted records.
    /// Fails with COORDINATOR_LOAD_IN_PROGRESS, which every client retries, if a leader is unknown
    /// or does not respond.
    pub(super) async fn partition_that_may_lack_marker(
        &self,
        id: &str,
        producer: Producer,
    ) -> Result<Option<TopicPartition>, ErrorCode> {
        if self.broker.image().topics.unclean_partition_count() == 0 {
            return Ok(None);
        }
        let transaction = match self.peek(id).await {
            Ok(open) if open.state == TransactionState::Ongoing && open.producer == producer => open,
            Ok(_) | Err(ErrorCode::TransactionalIdNotFound) => return Ok(None),
            Err(error) => return Err(error),
        };
        let image = self.broker.image();
        for name in transaction.partitions.iter() {
            let Some(topic_id) = image.topics.id_of(&name.topic) else { continue };
            let partition = TopicIdPartition { topic_id, partition: name.partition };
            let Some(unclean_epoch) = image.topics.unclean_epoch(partition) else { continue };
            let Some(state) = image.partition(partition) else { continue };
            let is_other_broker = state.leader != self.broker.config.node_id;
            if self.cleared.lock().get(&partition) == Some(&unclean_epoch)
                || (is_other_broker && !image.features.is_finalized(FeatureLevel::METADATA_9))
            {
                continue;
            }
            let request = OpenTransactionsRequest { partition, leader_epoch: state.leader_epoch, unclean_epoch };
            let producer_ids = self.open_transactions_at(state.leader, &request).await.map_err(|error| {
                tracing::debug!(partition = %name, error = error.name(), "cannot check for lost markers");
                ErrorCode::CoordinatorLoadInProgress
            })?;
            if producer_ids.contains(&producer.id) {
                return Ok(Some(name.clone()));
            }
            if producer_ids.is_empty() {
                let mut cleared = self.cleared.lock();
                cleared.insert(partition, unclean_epoch);
                // Bounds the map by dropping partitions that no longer have an unclean epoch.
                if cleared.len() > 2 * image.topics.unclean_partition_count() {
                    cleared.retain(|partition, _| image.topics.unclean_epoch(*partition).is_some());
                }
            }
        }
        Ok(None)
    }

    async fn open_transactions_at(
        &self,
        leader: NodeId,
        request: &OpenTransactionsRequest,
    ) -> Result<Vec<i64>, ErrorCode> {
        if leader == NodeId::NONE {
            return Err(ErrorCode::LeaderNotAvailable);
        }
        if leader == self.broker.config.node_id {
            return self.open_transactions_locally(request);
        }
        let response = OPEN_TRANSACTIONS.call(&self.pool, leader, request, CALL_TIMEOUT).await;
        response.map_err(|_| ErrorCode::LeaderNotAvailable)?.map_err(error_code)
    }

    /// Serves an [`OpenTransactionsRequest`] on the partition's leader.
    pub(super) fn open_transactions_locally(&self, request: &OpenTransactionsRequest) -> Result<Vec<i64>, ErrorCode> {
        let partition = self.markers.replicas.partition(request.partition).ok_or(ErrorCode::NotLeaderOrFollower)?;
        let producer_ids = partition.open_transactions_before(request.unclean_epoch, request.leader_epoch);
        producer_ids.map_err(|error| error_code(error.kafka_code()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_peer::message::{decode, to_bytes};

    #[test]
    fn the_request_keeps_its_bytes() {
        let bytes = b"\x83\xa9partition\x82\xa8topic_id\xc4\x100123456789abcdef\xa9partition\x03\
            \xacleader_epoch\x05\xadunclean_epoch\x04";
        let request: OpenTransactionsRequest = decode(bytes).unwrap();
        assert_eq!((request.partition.partition, request.leader_epoch.0, request.unclean_epoch.0), (3, 5, 4));
        assert_eq!(to_bytes(&request), bytes[..]);
    }
}
