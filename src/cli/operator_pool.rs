//! Connects a command to peer ports, for repairs that cannot use the Kafka or HTTP listeners.

use super::exit::WrongUsage;
use anyhow::Result;
use rookery_peer::{AddressBook, LocalIdentity, PeerConfig, PeerEvents, PeerIdentity, PeerPool, PeerSecurity};
use rookery_raft::ids::{BrokerEpoch, DirectoryId, IncarnationId, NodeId};
use rookery_security::PeerMode;
use rookery_security::secret::ClusterSecret;
use std::path::Path;
use std::sync::Arc;

/// The node id that a command presents. The peer handshake needs one that is not negative and
/// differs from the node's.
pub const OPERATOR: NodeId = NodeId(i32::MAX);

/// A pool that authenticates with the cluster secret in `secret_file`, if there is one.
pub fn operator_pool(secret_file: Option<&Path>) -> Result<PeerPool> {
    let secret = secret_file.map(ClusterSecret::load).transpose();
    pool_with_secret(secret.map_err(|why| WrongUsage(format!("--secret-file: {why}")))?)
}

pub fn pool_with_secret(secret: Option<Arc<ClusterSecret>>) -> Result<PeerPool> {
    let security = secret.map(|secret| PeerSecurity::new(secret, PeerMode::Require)).transpose()?;
    let identity = LocalIdentity::new(PeerIdentity {
        cluster_id: None,
        node_id: OPERATOR,
        directory_id: DirectoryId::random(),
        incarnation: IncarnationId::random(),
        broker_epoch: BrokerEpoch::UNKNOWN,
    });
    let jitter = Arc::new(rand::random::<f64>);
    Ok(PeerPool::new(identity, AddressBook::new(), PeerConfig::default(), PeerEvents::new(), jitter, security))
}
