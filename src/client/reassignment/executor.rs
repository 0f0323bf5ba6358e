//! Throttles, starts, rolls back and cancels reassignments.
//!
//! [`Executor::start`] sets the throttle, submits the plan and waits for this node's metadata:
//!
//! | step that fails | reassignments | throttle |
//! |---|---|---|
//! | setting the throttle | none starts | undone |
//! | submitting, with [`OnFailure::KeepStarted`] | accepted ones continue | stays |
//! | submitting, with [`OnFailure::RollBack`] | all but the refused ones are cancelled | undone |
//! | that rollback | some may continue | stays |
//! | waiting for the metadata | all continue | stays |
//!
//! So a throttled plan never runs without its throttle. As in Kafka, the throttle outlives the
//! reassignments, until [`Executor::remove_throttle`].

use super::cluster_admin::{ClusterAdmin, ConfigUpdate, Refusals};
use super::error::ExecutionError;
use super::replica_change::{ReplicaChange, moving};
use super::throttle::{self, Throttle};
use crate::ClientError;
use rookery_protocol::error::ErrorCode;
use rookery_raft::controller::PartitionReassignment;
use rookery_raft::ids::TopicPartition;
use rookery_raft::image::MetadataImage;
use rookery_raft::record::ConfigResourceType;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Bounds the metadata log entry that one request becomes.
pub(super) const PARTITIONS_PER_REQUEST: usize = 1_000;
const TOPICS_PER_REQUEST: usize = 1_000;
const METADATA_TIMEOUT: Duration = Duration::from_secs(10);

/// What happens to the started part of a plan when another part fails to start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnFailure {
    /// It continues.
    KeepStarted,
    /// It is cancelled. A reassignment that has already completed, such as one that only removes
    /// replicas, is not reverted.
    RollBack,
}

/// Runs reassignment operations on a cluster.
pub struct Executor<C> {
    cluster: Arc<C>,
}

impl<C: ClusterAdmin> Executor<C> {
    pub fn new(cluster: &Arc<C>) -> Self {
        Self { cluster: cluster.clone() }
    }

    /// Starts a plan that was made from `image`, and returns when this node's metadata shows it.
    /// `rate` limits each receiving broker, in bytes per second.
    ///
    /// The steps, including a rollback, run to their end even if the caller drops the future.
    pub async fn start(
        &self,
        image: Arc<MetadataImage>,
        plan: Vec<PartitionReassignment>,
        rate: Option<NonZeroU64>,
        on_failure: OnFailure,
    ) -> Result<(), ExecutionError> {
        if plan.is_empty() {
            return Ok(());
        }
        let throttle = rate.map_or_else(Throttle::new, |rate| {
            let changes: Vec<_> = plan.iter().map(|planned| ReplicaChange::planned(&image, planned)).collect();
            throttle::limit(&image, &changes, rate.get())
        });
        let executor = Self::new(&self.cluster);
        tokio::spawn(async move { executor.run(&image, &plan, &throttle, on_failure).await }).await?
    }

    /// Cancels reassignments, and returns when this node's metadata shows it. A reassignment that
    /// has completed, or whose topic is deleted, is not an error. The throttle stays.
    pub async fn cancel(&self, partitions: Vec<TopicPartition>) -> Result<(), ExecutionError> {
        if partitions.is_empty() {
            return Ok(());
        }
        self.submit_cancellations(partitions).await?;
        self.await_metadata().await
    }

    /// Throttles all running reassignments to `rate` bytes per second and receiving broker.
    /// Runs to its end even if the caller drops the future.
    pub async fn change_throttle(&self, image: &MetadataImage, rate: NonZeroU64) -> Result<(), ExecutionError> {
        let changes: Vec<_> = moving(image).map(ReplicaChange::running).collect();
        if changes.is_empty() {
            return Err(ExecutionError::NoneInProgress);
        }
        let throttle = throttle::change(image, &changes, rate.get());
        let executor = Self::new(&self.cluster);
        Ok(tokio::spawn(async move { executor.apply(&throttle).await }).await??)
    }

    /// Removes the throttle from all topics and unfenced brokers, no matter who set it.
    pub async fn remove_throttle(&self, image: &MetadataImage) -> Result<(), ExecutionError> {
        Ok(self.apply(&throttle::none(image)).await?)
    }

    async fn run(
        &self,
        image: &MetadataImage,
        plan: &[PartitionReassignment],
        throttle: &Throttle,
        on_failure: OnFailure,
    ) -> Result<(), ExecutionError> {
        let undo = throttle::undo(image, throttle);
        if let Err(error) = self.apply(throttle).await {
            return Err(self.undo_throttle(&undo, ExecutionError::NotThrottled(error)).await);
        }
        let (started, outcome) = self.submit(plan).await;
        let Err(cause) = outcome else { return self.await_metadata().await };
        if on_failure == OnFailure::KeepStarted {
            return Err(cause);
        }
        if let Err(error) = self.submit_cancellations(started).await {
            return Err(ExecutionError::NotRolledBack { cause: cause.into(), error: error.into() });
        }
        Err(self.undo_throttle(&undo, cause).await)
    }

    /// Applies `undo` after the failure `cause`, and returns the error to report.
    async fn undo_throttle(&self, undo: &Throttle, cause: ExecutionError) -> ExecutionError {
        match self.apply(undo).await {
            Ok(()) => cause,
            Err(error) => ExecutionError::ThrottleLeft { cause: cause.into(), error },
        }
    }

    /// Stops at the first request that fails. Also returns the partitions that may have started.
    async fn submit(&self, plan: &[PartitionReassignment]) -> (Vec<TopicPartition>, Result<(), ExecutionError>) {
        let mut started = Vec::new();
        let mut refusals = Refusals::new();
        for chunk in plan.chunks(PARTITIONS_PER_REQUEST) {
            let outcome = self.cluster.alter_reassignments(chunk).await.map(|refused| refusals.extend(refused));
            started.extend(chunk.iter().map(|r| &r.partition).filter(|p| !refusals.contains_key(p)).cloned());
            if let Err(error) = outcome {
                return (started, Err(error.into()));
            }
        }
        (started, all_accepted(refusals))
    }

    async fn submit_cancellations(&self, partitions: Vec<TopicPartition>) -> Result<(), ExecutionError> {
        let cancellation = |partition| PartitionReassignment { partition, replicas: None };
        let cancellations: Vec<_> = partitions.into_iter().map(cancellation).collect();
        let mut refusals = Refusals::new();
        for chunk in cancellations.chunks(PARTITIONS_PER_REQUEST) {
            refusals.extend(self.cluster.alter_reassignments(chunk).await?);
        }
        let has_ended = [Some(ErrorCode::NoReassignmentInProgress), Some(ErrorCode::UnknownTopicOrPartition)];
        refusals.retain(|_, error| !has_ended.contains(&error.kafka()));
        all_accepted(refusals)
    }

    /// Attempts every config change, and returns the first error.
    async fn apply(&self, throttle: &Throttle) -> Result<(), ClientError> {
        let (brokers, topics): (Vec<_>, Vec<_>) = throttle
            .iter()
            .map(|(resource, change)| ConfigUpdate { resource, name: throttle::name(resource), change })
            .partition(|update| update.resource.kind == ConfigResourceType::Broker);
        let mut outcome = Ok(());
        // Only the broker itself accepts a change to its configs.
        for chunk in brokers.chunks(1).chain(topics.chunks(TOPICS_PER_REQUEST)) {
            outcome = outcome.and(self.cluster.alter_configs(chunk).await);
        }
        outcome
    }

    async fn await_metadata(&self) -> Result<(), ExecutionError> {
        match timeout(METADATA_TIMEOUT, self.cluster.await_metadata()).await {
            Ok(Ok(())) => Ok(()),
            _ => Err(ExecutionError::MetadataLags),
        }
    }
}

fn all_accepted(mut refusals: Refusals) -> Result<(), ExecutionError> {
    let Some((partition, error)) = refusals.pop_first() else { return Ok(()) };
    Err(ExecutionError::Refused { partition, error, others: refusals.len() })
}
