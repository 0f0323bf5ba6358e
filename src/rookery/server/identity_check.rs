//! Checks this node's cluster id and node id at startup, by probing the listed voters' peer ports.
//!
//! Two mistakes would otherwise make a node retry forever: a data directory of another cluster, and
//! a voter's node id given to a second process. Only other nodes can reveal either. Peers refuse
//! such a node, so the cluster is safe without this check. The check stops the node and gives the
//! operator a one-line error.
//!
//! A node stops only if **most** listed voters belong to another cluster, so that one voter with a
//! wrong directory does not stop the nodes that contact it. The node also keeps running if a voter
//! in its own metadata still belongs to its cluster. Its settings are then outdated, and the nodes
//! that they list have formed another cluster on new disks.

use futures_util::future::join_all;
use rookery_base::config::Voter;
use rookery_broker::{Metadata, MetadataCell};
use rookery_peer::{PeerPool, ProbeOutcome, Refusal};
use rookery_raft::ids::{ClusterId, IncarnationId, NodeId};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// The timeout of one probe. A voter that misses it is probed again.
const RESPONSE_MAX: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_secs(1);
/// How long another process may respond with this node's id. The previous process may still be
/// shutting down, on the host that this node's name resolved to earlier.
const PREVIOUS_PROCESS_WAIT: Duration = Duration::from_secs(10);
/// How long to wait for the voters in the metadata, which may be starting too.
const OTHER_VOTERS_WAIT: Duration = Duration::from_secs(5);

pub struct IdentityCheck {
    pub me: NodeId,
    pub incarnation: IncarnationId,
    /// The data directory's cluster id; `None` until the node has formed or joined a cluster.
    pub cluster_id: Option<ClusterId>,
    pub data_dir: String,
    pub voters: Vec<Voter>,
    pub metadata: MetadataCell,
    pub pool: PeerPool,
}

impl IdentityCheck {
    /// Returns the reason why this process cannot be this node. Returns `None` once every listed
    /// voter has responded as expected, or the list turns out to be outdated.
    pub async fn run(self) -> Option<String> {
        let mut confirmed = BTreeSet::new();
        // Another process with this node's id, and when it first responded.
        let mut other: Option<(IncarnationId, Instant)> = None;
        let mut foreign_since = None;
        loop {
            let unconfirmed: Vec<&Voter> = self.voters.iter().filter(|v| !confirmed.contains(&v.node_id)).collect();
            let results =
                join_all(unconfirmed.iter().map(|v| self.probe_voter(v.node_id, v.address.to_string()))).await;
            let mut foreign = Vec::new();
            for (voter, result) in unconfirmed.into_iter().zip(results) {
                match result {
                    ProbeResult::Silent => {}
                    ProbeResult::SameCluster => {
                        confirmed.insert(voter.node_id);
                    }
                    ProbeResult::Foreign(cluster) => foreign.push((voter, cluster)),
                    ProbeResult::MyId(incarnation) => {
                        let same_process = other.filter(|(seen, _)| *seen == incarnation);
                        let (_, since) = *other.insert(same_process.unwrap_or((incarnation, Instant::now())));
                        if since.elapsed() < PREVIOUS_PROCESS_WAIT {
                            continue;
                        }
                        return Some(format!(
                            "node id {} is used twice: another process responds at {}, this node's address in \
                             controller.quorum.voters; change this node's node.id, or stop the other process",
                            self.me, voter.address
                        ));
                    }
                }
            }
            if let (Some(mine), Some((_, theirs))) = (self.cluster_id, foreign.first())
                && foreign.len() * 2 > self.voters.len()
                && confirmed.len() * 2 <= self.voters.len()
            {
                let at: Vec<String> = foreign.iter().map(|(v, _)| format!("{}@{}", v.node_id, v.address)).collect();
                let at = at.join(", ");
                match self.other_voters().await {
                    OtherVoters::SameCluster => {
                        tracing::warn!(%mine, %theirs, voters = at, "controller.quorum.voters lists voters of another cluster; update it");
                        return None;
                    }
                    OtherVoters::Silent
                        if foreign_since.get_or_insert_with(Instant::now).elapsed() < OTHER_VOTERS_WAIT => {}
                    OtherVoters::Silent | OtherVoters::None => {
                        return Some(format!(
                            "{} belongs to cluster {mine}, but the voters {at} belong to cluster {theirs}: check \
                             log.dirs and controller.quorum.voters",
                            self.data_dir,
                        ));
                    }
                }
            }
            if confirmed.len() == self.voters.len() {
                return None;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Probes the other voters in this node's own metadata.
    async fn other_voters(&self) -> OtherVoters {
        let image = self.metadata.image();
        let others = image.cluster.voters().iter().filter(|voter| voter.id.node_id != self.me);
        let results = join_all(others.map(|voter| self.probe_voter(voter.id.node_id, voter.address.clone()))).await;
        match results.iter().any(|result| matches!(result, ProbeResult::SameCluster)) {
            true => OtherVoters::SameCluster,
            false if results.is_empty() => OtherVoters::None,
            false => OtherVoters::Silent,
        }
    }

    async fn probe_voter(&self, node: NodeId, address: String) -> ProbeResult {
        let outcome = self.pool.probe_at(node, &address, RESPONSE_MAX).await;
        let identity = match outcome {
            ProbeOutcome::Rejected { refusal: Refusal::ShuttingDown, .. } => return ProbeResult::Silent,
            ProbeOutcome::Responded { identity, .. } | ProbeOutcome::Rejected { identity, .. } => identity,
            ProbeOutcome::ConnectionRefused | ProbeOutcome::TimedOut | ProbeOutcome::Failed(_) => {
                return ProbeResult::Silent;
            }
        };
        match (identity.cluster_id, self.cluster_id) {
            (Some(theirs), Some(mine)) if theirs != mine => ProbeResult::Foreign(theirs),
            _ if node == self.me && identity.node_id == self.me && identity.incarnation != self.incarnation => {
                ProbeResult::MyId(identity.incarnation)
            }
            _ => ProbeResult::SameCluster,
        }
    }
}

enum ProbeResult {
    Silent,
    SameCluster,
    Foreign(ClusterId),
    /// Another process, with this incarnation, has this node's id.
    MyId(IncarnationId),
}

enum OtherVoters {
    /// The metadata names no other voter.
    None,
    Silent,
    /// At least one belongs to this node's cluster.
    SameCluster,
}
