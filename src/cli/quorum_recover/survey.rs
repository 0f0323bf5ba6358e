//! Finds the running nodes of a cluster and the state of their metadata, at their peer ports, for
//! `rookery quorum recover`. Changes nothing.

use super::QuorumRecoverArguments;
use crate::operator_pool::operator_pool;
use anyhow::{Result, bail};
use futures_util::{StreamExt, stream};
use rookery_client::recovery::{self, MetadataState};
use rookery_peer::{PeerIdentity, PeerPool};
use rookery_raft::ids::{ClusterId, NodeId, QuorumNodeId};
use rookery_raft::image::MetadataImage;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(5);
const CONCURRENT_POLLS: usize = 128;

pub struct RunningNode {
    pub id: QuorumNodeId,
    pub state: MetadataState,
}

pub struct Survey {
    pub pool: PeerPool,
    pub running: BTreeMap<NodeId, RunningNode>,
}

impl Survey {
    /// Polls the nodes in `image` and `--nodes`, and then the voters that they know.
    pub async fn take(
        arguments: &QuorumRecoverArguments,
        cluster_id: ClusterId,
        image: &MetadataImage,
    ) -> Result<Self> {
        let mut survey = Self { pool: operator_pool(arguments.secret_file.as_deref())?, running: BTreeMap::new() };
        let mut known: BTreeSet<String> = arguments.nodes.iter().cloned().collect();
        known.extend(image.cluster.voters().iter().map(|voter| voter.address.clone()));
        known.extend(image.cluster.brokers().map(|broker| broker.record.peer_address.to_string()));
        survey.poll(cluster_id, &known).await?;
        let voters = survey.states().flat_map(|(_, state)| &state.voters).map(|voter| voter.address.clone());
        let learned = voters.filter(|address| !known.contains(address)).collect();
        survey.poll(cluster_id, &learned).await?;
        Ok(survey)
    }

    pub fn states(&self) -> impl Iterator<Item = (NodeId, &MetadataState)> {
        self.running.iter().map(|(id, node)| (*id, &node.state))
    }

    async fn poll(&mut self, cluster_id: ClusterId, addresses: &BTreeSet<String>) -> Result<()> {
        let pool = &self.pool;
        let polls = stream::iter(addresses).map(|address| async move { (address, identify(pool, address).await) });
        for (address, identity) in polls.buffered(CONCURRENT_POLLS).collect::<Vec<_>>().await {
            let Some(identity) = identity? else { continue };
            let PeerIdentity { node_id, directory_id, .. } = identity;
            match identity.cluster_id {
                None => continue,
                Some(other) if other != cluster_id => bail!(
                    "this directory belongs to cluster {cluster_id}, but node {node_id} at {address} belongs to \
                     cluster {other}: check --data-dir, or stop that node"
                ),
                Some(_) => pool.book().set(node_id, address.as_str(), None),
            }
            let state = match recovery::state(pool, node_id, TIMEOUT).await {
                Ok(state) => state,
                Err(error) => bail!("node {node_id} is running, but does not report its state: {error}"),
            };
            self.running.insert(node_id, RunningNode { id: QuorumNodeId { node_id, directory_id }, state });
        }
        Ok(())
    }
}

/// The node at `address`; `None` if nothing listens. Fails for a process that does not identify
/// itself, because it may be a voter.
async fn identify(pool: &PeerPool, address: &str) -> Result<Option<PeerIdentity>> {
    let identity = pool.identify(address, TIMEOUT).await;
    if identity.is_none() && matches!(timeout(TIMEOUT, TcpStream::connect(address)).await, Ok(Ok(_))) {
        bail!(
            "a process listens at {address} and does not identify itself, so the quorum may be alive: pass the \
             cluster's --secret-file, or stop that process"
        );
    }
    Ok(identity)
}
