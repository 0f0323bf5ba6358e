//! The [`Call`] trait for share group requests between nodes, and their traffic classes. Kinds and
//! serde names are a format between nodes.

use super::RpcError;
use super::access::ReaderChecks;
use crate::manager::ShareManager;
use bytes::Bytes;
use rookery_broker::Broker;
use rookery_client::envelope::EnvelopeSender;
use rookery_coordinator::ReplicaLog;
use rookery_coordinator::group::GroupCoordinator;
use rookery_protocol::error::ErrorCode;
use rookery_replica::ReplicaManager;
use rookery_security::acl::ClusterAuthorizer;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::sync::{Arc, Weak};

/// A request. The response on the wire is `Result<Self::Response, RpcError>`.
pub(crate) trait Call: Clone + Serialize + DeserializeOwned + Send + Sync {
    const KIND: u16;
    const TRAFFIC: Traffic;
    /// The largest encoded request that a node serves.
    const BYTES_MAX: usize = 4 << 20;

    type Response: Serialize + DeserializeOwned + Send;

    /// Runs at the target. Must be cancel-safe.
    fn serve(self, local: &LocalBroker) -> impl Future<Output = Result<Self::Response, RpcError>> + Send;
}

/// Calls that may delay each other.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Traffic {
    State,
    LongPolls,
    Records,
    /// Acknowledgements by receipt, and operators' requests.
    Commands,
    DeadLetters,
}

impl Traffic {
    /// The purpose of each one's connections, in the order of the variants.
    pub const NAMES: [&'static str; 5] =
        ["share state", "share long polls", "share records", "share commands", "dead letters"];
}

/// The services of this node's broker role.
pub(crate) struct LocalBroker {
    /// Weak, because the manager holds the router.
    pub(super) manager: Weak<ShareManager>,
    pub broker: Arc<Broker>,
    pub groups: Arc<GroupCoordinator<ReplicaLog>>,
    pub replicas: Arc<ReplicaManager>,
    pub(super) envelopes: Arc<EnvelopeSender>,
    pub(super) authorizer: Option<Arc<ClusterAuthorizer>>,
    pub(super) reader_checks: ReaderChecks,
}

impl LocalBroker {
    pub fn manager(&self) -> Result<Arc<ShareManager>, RpcError> {
        self.manager.upgrade().ok_or_else(|| RpcError::new(ErrorCode::NotLeaderOrFollower, "the broker is stopping"))
    }
}

/// Bytes that are encoded as one binary value.
#[derive(Debug, Clone)]
pub(crate) struct Blob(pub Bytes);

impl Serialize for Blob {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Blob {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        <&[u8]>::deserialize(deserializer).map(Bytes::copy_from_slice).map(Self)
    }
}
