//! Stops a node whose data directory is a copy of another node's.
//!
//! The original listens where the directory last ran or, if the settings were copied too, at this
//! node's own advertised address. The check only requests an identity, which changes nothing there.

use super::context::NodeContext;
use super::error::StartError;
use rookery_base::config::ServerConfig;
use rookery_peer::{PeerIdentity, PeerPool};
use rookery_raft::shell;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const RESPONSE_MAX: Duration = Duration::from_secs(1);
/// A process that is shutting down releases its directory before it closes its peer port.
const EXIT_MAX: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_secs(1);
const FORMER_ADDRESS_ATTEMPTS: usize = 5;

/// Looks for another process with this node's cluster id and node id.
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

    /// Fails if another process with this node's identity responds at `address`. Returns whether
    /// this process itself responds there.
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
            "node id {} is used twice: {} is a copy of the node that runs at {address}. {}",
            self.me.node_id,
            self.config.data_dir.display(),
            self.remedy(),
        )))
    }

    /// Fails if this controller last ran at the address `former`, and `controller.quorum.voters`
    /// still lists it there. An operator who moves a node updates that list, so this node is a copy
    /// that would replace a stopped original. The peer listener must be running, because `former`
    /// may be another name for the same port.
    pub async fn check_voter_list(&self, former: &str) -> Result<(), StartError> {
        let ServerConfig { node_id, voters, peer_advertised, data_dir, .. } = &*self.config;
        let is_listed_there =
            voters.iter().any(|voter| voter.node_id == *node_id && voter.address.to_string() == former);
        if !is_listed_there || voters.len() == 1 || peer_advertised.to_string() == former {
            return Ok(());
        }
        for _ in 0..FORMER_ADDRESS_ATTEMPTS {
            if self.check(former).await? {
                return Ok(());
            }
            sleep(PAUSE).await;
        }
        Err(StartError::Refused(format!(
            "{} last ran at {former}, and controller.quorum.voters still lists node {node_id} there. If the node has \
             moved, list it at {peer_advertised}. Otherwise it is a copy. {}",
            data_dir.display(),
            self.remedy(),
        )))
    }

    fn remedy(&self) -> String {
        format!(
            "To make it a separate cluster, give it its own addresses and run `{}`; `rookery help restore` \
             covers the other nodes",
            shell::command(
                "rookery restore --new-cluster --data-dir {} --peer HOST:PORT",
                &[&self.config.data_dir.display()]
            )
        )
    }

    /// Waits until this process responds at its advertised address. Fails if the original responds
    /// there instead.
    pub async fn watch(self) -> Result<(), StartError> {
        let address = self.config.peer_advertised.to_string();
        while !self.check(&address).await? {
            sleep(PAUSE).await;
        }
        Ok(())
    }
}
