//! Stores the cluster secret, with which nodes authenticate each other, that a sole voter has
//! generated.
//!
//! Its settings cannot show that other nodes have joined it. Only the metadata can, so the secret
//! stays in memory until the broker has registered, and a refused start leaves no file. The audit
//! log waits as long, because entries that a lost secret has signed would look like tampering.

use super::addresses::Addresses;
use super::context::NodeContext;
use super::error::StartError;
use super::security_tasks;
use rookery_base::config::SHARE_A_SECRET;
use rookery_broker::Metadata;
use rookery_raft::ids::NodeId;
use rookery_raft::image::MetadataImage;
use rookery_security::secret::ClusterSecret;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const POLL: Duration = Duration::from_millis(100);

/// The generated secret, while it is only in memory.
pub fn unstored(node: &NodeContext) -> Option<Arc<ClusterSecret>> {
    node.security.secret.clone().filter(|secret| !secret.is_stored())
}

fn check_alone(me: NodeId, image: &MetadataImage, addresses: &Addresses) -> Result<(), StartError> {
    let mut nodes = image.cluster.brokers().map(|broker| broker.id()).chain(addresses.voters());
    nodes.find(|id| *id != me).map_or(Ok(()), |id| {
        Err(StartError::Refused(format!(
            "this node secures its clients, and shares no cluster secret with node {id}: {SHARE_A_SECRET}"
        )))
    })
}

/// Resolves with an error if the secret is not stored yet and the cluster has other nodes. They do
/// not share the secret, so the start would otherwise wait for them forever.
pub fn refusal(node: &NodeContext) -> impl Future<Output = StartError> + use<> {
    let (secret, me) = (unstored(node), node.config.node_id);
    let (metadata, addresses) = (node.metadata.clone(), node.addresses.clone());
    async move {
        while secret.as_ref().is_some_and(|secret| !secret.is_stored()) {
            if let Err(error) = check_alone(me, &metadata.image(), &addresses) {
                return error;
            }
            sleep(POLL).await;
        }
        pending().await
    }
}

/// Stores a new secret, and then starts the audit log. Fails if it would lock out another node.
pub async fn store(node: &NodeContext) -> Result<(), StartError> {
    let Some(secret) = unstored(node) else { return Ok(()) };
    check_alone(node.config.node_id, &node.metadata.image(), &node.addresses)?;
    let path = node.config.settings.text("cluster.secret.file");
    match rookery_storage::blocking(move || secret.store()).await {
        None => {}
        Some(Ok(())) => tracing::info!(path, "generated the cluster secret"),
        // The secret in memory still protects the peer port. The audit log retries before its first
        // write, and without one the next start does.
        Some(Err(error)) => tracing::warn!(path, %error, "cannot store the generated cluster secret"),
    }
    security_tasks::start_audit(node)
}
