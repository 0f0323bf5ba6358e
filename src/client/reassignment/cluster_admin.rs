//! The requests through which the executor changes a cluster.

use crate::ClientError;
use crate::configs::Change;
use rookery_raft::controller::PartitionReassignment;
use rookery_raft::ids::TopicPartition;
use rookery_raft::record::ConfigResource;
use std::collections::BTreeMap;

/// The partitions that the controller refused, each with its error.
pub type Refusals = BTreeMap<TopicPartition, ClientError>;

/// A change to one config of a broker or a topic.
pub struct ConfigUpdate<'a> {
    pub resource: &'a ConfigResource,
    pub name: &'static str,
    pub change: &'a Change,
}

/// Access to a cluster. The implementation chooses the transport and the principal.
///
/// After an `Err`, any part of the request may have taken effect.
pub trait ClusterAdmin: Send + Sync + 'static {
    /// Starts or cancels reassignments in one request.
    fn alter_reassignments(
        &self,
        reassignments: &[PartitionReassignment],
    ) -> impl Future<Output = Result<Refusals, ClientError>> + Send;

    /// Changes the configs of either one broker or several topics in one request.
    /// Fails if any update is refused.
    fn alter_configs(&self, updates: &[ConfigUpdate<'_>]) -> impl Future<Output = Result<(), ClientError>> + Send;

    /// Waits, without a timeout, until this node has applied all metadata committed so far.
    fn await_metadata(&self) -> impl Future<Output = Result<(), ClientError>> + Send;
}
