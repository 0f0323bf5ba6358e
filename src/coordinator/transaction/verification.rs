//! A partition leader's check with the coordinator before a transaction's first write (KIP-890).
//!
//! Partitions are named by topic id. A coordinator whose metadata lacks the id returns a retriable
//! error, because it would send the marker to an older topic of that name, or to none.

use super::channel::{CALL_TIMEOUT, VERIFY};
use super::transaction_coordinator::{TransactionCoordinator, check_id, coordinator_of};
use super::types::{PARTITIONS_MAX, Producer, TransactionVersion};
use rookery_peer::Retry;
use rookery_peer::message::error_code;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::{NodeId, TopicIdPartition, TopicPartition};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How long a verification may take, which covers a failover. The producer's connection is not read
/// meanwhile.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Verification {
    pub transactional_id: Arc<str>,
    pub producer: Producer,
    /// Version 1 checks that the partitions are in the transaction. Version 2 adds them.
    pub version: TransactionVersion,
    pub partitions: Vec<TopicIdPartition>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verified {
    pub coordinator_epoch: i32,
    /// The partitions that are not in the transaction.
    pub missing: Vec<TopicIdPartition>,
}

impl TransactionCoordinator {
    /// Verifies with the id's coordinator, on whichever broker it is. Cancel-safe.
    ///
    /// The retriable errors are CONCURRENT_TRANSACTIONS and COORDINATOR_NOT_AVAILABLE. A fenced
    /// producer gets INVALID_PRODUCER_EPOCH.
    pub async fn verify(&self, verification: Verification) -> Result<Verified, ErrorCode> {
        check_id(&verification.transactional_id)?;
        if verification.partitions.len() > PARTITIONS_MAX {
            return Err(ErrorCode::InvalidRequest);
        }
        let started = Instant::now();
        let result = timeout(VERIFY_TIMEOUT, self.verify_with_retries(&verification)).await;
        metrics::histogram!("rookery_coordinator_transaction_verify_seconds").record(started.elapsed().as_secs_f64());
        result.unwrap_or(Err(ErrorCode::CoordinatorNotAvailable))
    }

    async fn verify_with_retries(&self, verification: &Verification) -> Result<Verified, ErrorCode> {
        let id = &verification.transactional_id;
        let mut retry = Retry::new(self.broker.images());
        loop {
            let coordinator = coordinator_of(&retry.image(), id);
            if let Some((node, _)) = coordinator {
                let attempt = self.verify_at(node, verification);
                match retry.unless(|image| coordinator_of(image, id) != coordinator, attempt).await {
                    None
                    | Some(Err(
                        ErrorCode::NotCoordinator
                        | ErrorCode::CoordinatorLoadInProgress
                        | ErrorCode::CoordinatorNotAvailable,
                    )) => {}
                    Some(Err(ErrorCode::ProducerFenced)) => return Err(ErrorCode::InvalidProducerEpoch),
                    Some(result) => return result,
                }
            }
            retry.pause().await;
        }
    }

    async fn verify_at(&self, node: NodeId, verification: &Verification) -> Result<Verified, ErrorCode> {
        if node == self.broker.config.node_id {
            return self.verify_locally(verification).await;
        }
        let response = VERIFY.call(&self.pool, node, verification, CALL_TIMEOUT).await;
        response.map_err(|_| ErrorCode::CoordinatorNotAvailable)?.map_err(error_code)
    }

    /// Serves a verification on the broker that coordinates the transactional id.
    pub(super) async fn verify_locally(&self, verification: &Verification) -> Result<Verified, ErrorCode> {
        let Verification { transactional_id: id, producer, version, partitions } = verification;
        let image = self.broker.image();
        // This image is older than the leader's. A marker for a mirrored epoch would be skipped.
        if partitions.iter().any(|id| rookery_replica::is_mirrored(image.write_mode(*id))) {
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        let name = |id: &TopicIdPartition| {
            let topic = image.topics.by_id(id.topic_id)?;
            topic.partition(id.partition).map(|_| TopicPartition { topic: topic.name.clone(), partition: id.partition })
        };
        let named = partitions.iter().map(name).collect::<Option<_>>().ok_or(ErrorCode::CoordinatorNotAvailable)?;
        let accepted = match version {
            TransactionVersion::V1 => self.check_partitions(id, *producer, named).await?,
            TransactionVersion::V2 => self.add_partitions(&image, id, *producer, named, *version, None).await?,
        };
        let missing = partitions.iter().filter(|id| name(id).is_some_and(|named| accepted.missing.contains(&named)));
        Ok(Verified { coordinator_epoch: accepted.coordinator_epoch, missing: missing.copied().collect() })
    }
}
