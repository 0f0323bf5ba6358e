//! Stops a node whose data directory is a copy of a running node's.
//!
//! The original listens where the directory last ran or, if the settings were copied too, at this
//! node's own advertised address. The check only requests an identity, which changes nothing there.

use super::context::NodeContext;
use super::error::StartError;
use crate::config::ServerConfig;
use crate::peer::{PeerIdentity, PeerPool};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const RESPONSE_MAX: Duration = Duration::from_secs(1);
/// A process that is shutting down releases its directory before it closes its peer port.
const EXIT_MAX: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_secs(1);

pub struct CopyCheck {
    me: PeerIdentity,
    config: Arc<ServerConfig>,
    pool: PeerPool,
}

impl CopyCheck {
    /// `None` for a directory that belongs to no cluster yet.
    pub fn new(node: &NodeContext) -> Option<Self> {
        let me = *node.identity.current();
        me.cluster_id.map(|_| Self { me, config: node.config.clone(), pool: node.pool.clone() })
    }

    /// Fails if another process is this node at `address`. Returns whether this process is there.
    pub async fn check(&self, address: &str) -> Result<bool, StartError> {
        let is_my_node = |peer: &PeerIdentity| (peer.cluster_id, peer.node_id) == (self.me.cluster_id, self.me.node_id);
        let Some(found) = self.pool.identify(address, RESPONSE_MAX).await.filter(is_my_node) else { return Ok(false) };
        if found.incarnation == self.me.incarnation {
            return Ok(true);
        }
        sleep(EXIT_MAX).await;
        if self.pool.identify(address, RESPONSE_MAX).await.is_none_or(|again| again.incarnation != found.incarnation) {
            return Ok(false);
        }
        Err(StartError::Refused(format!(
            "node id {node} is used twice: {path} is a copy of the node that runs at {address}. To make it a separate \
             cluster, give it its own addresses and run `rookery restore --new-cluster --data-dir {path} --peer \
             HOST:PORT`; `rookery help restore` covers the other nodes",
            node = self.me.node_id,
            path = self.config.data_dir.display(),
        )))
    }

    /// Waits until this process responds at its advertised address. An original may start there.
    pub async fn watch(self) -> Result<(), StartError> {
        let address = self.config.peer_advertised.to_string();
        while !self.check(&address).await? {
            sleep(PAUSE).await;
        }
        Ok(())
    }
}
