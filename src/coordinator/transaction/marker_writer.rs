//! Writes a marker to a partition that this broker leads.

use super::types::{Marker, TransactionVersion};
use crate::ReplicaLog;
use crate::group::GroupCoordinator;
use rookery_broker::Broker;
use rookery_peer::message::error_code;
use rookery_protocol::batch::TransactionMarker;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::topics::{GROUP_METADATA_TOPIC, is_internal};
use rookery_raft::ids::{LeaderEpoch, TopicIdPartition};
use rookery_replica::{ProducerAdmission, ReplicaError, ReplicaManager};
use rookery_storage::MarkerRules;
use std::sync::Arc;
use std::time::Duration;

const REPLICATION_TIMEOUT: Duration = Duration::from_secs(5);

pub struct MarkerWriter {
    pub broker: Arc<Broker>,
    pub replicas: Arc<ReplicaManager>,
    pub groups: Arc<GroupCoordinator<ReplicaLog>>,
    pub producers: Arc<ProducerAdmission>,
}

impl MarkerWriter {
    /// Appends the marker, and returns [`ErrorCode::None`] once it is below the high watermark. The
    /// partition must be in `leader_epoch`, unless that is [`LeaderEpoch::NONE`], as for an
    /// operator's marker.
    ///
    /// On a partition that a mirror copies, the source cluster or the end of mirroring ends all
    /// transactions. A coordinator's marker succeeds there without a write, and an operator's is
    /// refused.
    pub async fn write(&self, id: TopicIdPartition, leader_epoch: LeaderEpoch, marker: Marker) -> ErrorCode {
        match tokio::time::timeout(REPLICATION_TIMEOUT, self.append(id, leader_epoch, marker)).await {
            Ok(Ok(())) => ErrorCode::None,
            Ok(Err(error)) => error,
            Err(_) => ErrorCode::RequestTimedOut,
        }
    }

    async fn append(&self, id: TopicIdPartition, leader_epoch: LeaderEpoch, marker: Marker) -> Result<(), ErrorCode> {
        let Marker { producer, commit, coordinator_epoch, version } = marker;
        if producer.id < 0 || producer.epoch < 0 {
            return Err(ErrorCode::InvalidRequest);
        }
        let marker = TransactionMarker::new(producer.id, producer.epoch, coordinator_epoch, commit);
        let rules = MarkerRules { bumps_epoch: version == TransactionVersion::V2 };
        let topic =
            self.broker.image().topics.by_id(id.topic_id).ok_or(ErrorCode::UnknownTopicOrPartition)?.name.clone();
        let partition = self.replicas.partition(id).ok_or(ErrorCode::NotLeaderOrFollower)?;
        if partition.leads_mirrored(leader_epoch) {
            return if leader_epoch == LeaderEpoch::NONE { Err(ErrorCode::PolicyViolation) } else { Ok(()) };
        }
        if !self.producers.admit_marker(&partition, producer.id) {
            return Err(ErrorCode::PolicyViolation);
        }
        if &*topic == GROUP_METADATA_TOPIC {
            return self.groups.write_marker(id.partition, marker, rules, leader_epoch).await;
        }
        if is_internal(&topic) {
            return Err(ErrorCode::InvalidTopicException);
        }
        let code = |error: ReplicaError| error_code(error.kafka_code());
        partition.append_marker(marker, rules, leader_epoch).map_err(code)?.acknowledged().await.map_err(code)?;
        Ok(())
    }
}
