//! The controller's side of *healing*: restoring a voter that has lost its metadata log. Needs
//! `metadata.version` 7.
//!
//! | request | sent by | served by |
//! |---|---|---|
//! | [`MAY_REBUILD`] | `log_repair`, before it replaces a damaged log | any controller |
//! | [`REPLACE_VOTER`] | `quorum_membership`, for an empty log | the active controller |
//!
//! An empty log has a new directory id, so it forgets no vote (KIP-853). It replaces the old
//! identity by an ordinary membership change, which a majority of the old voters must commit.
//!
//! Invariants: healing never changes the set of node ids that vote. An empty disk gets a vote only
//! at the voter's recorded or configured address, so a mistyped `node.id` displaces no voter.

use super::addresses::Addresses;
use super::context::NodeContext;
use super::quorum_membership::describe_quorum;
use super::voter_admission::responder;
use rookery_broker::{ControllerChannel, LocalMetadata, Metadata, MetadataCell};
use rookery_peer::rpc::{Raw, Rpc};
use rookery_peer::{Lane, PeerIdentity, PeerPool, PeerServices, kind};
use rookery_raft::ids::{DirectoryId, NodeId, QuorumNodeId};
use rookery_raft::quorum::QuorumNode;
use rookery_raft::record::FeatureLevel;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

pub const MAY_REBUILD: Rpc<Raw, MayRebuild> = Rpc::new(Lane::Controller, kind::MAY_REBUILD);
pub const REPLACE_VOTER: Rpc<ReplaceVoter, Result<(), String>> = Rpc::new(Lane::Controller, kind::REPLACE_VOTER);
/// A healthy voter responds to many heartbeats within this time.
const SILENCE_MAX: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
pub enum MayRebuild {
    /// The other voters are a healthy majority. Lists all voters.
    Yes(Vec<NodeId>),
    NoMajority,
    /// The responder has no metadata at the required level.
    Unsupported,
}

#[derive(Serialize, Deserialize)]
pub struct ReplaceVoter {
    /// The directory ids of the sender's earlier metadata logs.
    pub former_ids: Vec<DirectoryId>,
}

struct HealingService {
    metadata: MetadataCell,
    addresses: Arc<Addresses>,
    channel: ControllerChannel,
    pool: PeerPool,
}

pub fn services(node: &NodeContext) -> PeerServices {
    let service = Arc::new(HealingService {
        metadata: node.metadata.clone(),
        addresses: node.addresses.clone(),
        channel: node.controller_channel(),
        pool: node.pool.clone(),
    });
    MAY_REBUILD
        .serve(service.clone(), |service, from, _| async move { Ok(service.may_rebuild(from.node_id).await) })
        .and(REPLACE_VOTER.serve(service, |service, from, body| async move { Ok(service.replace(from, body?).await) }))
}

impl HealingService {
    async fn may_rebuild(&self, node: NodeId) -> MayRebuild {
        if !self.metadata.image().features.is_finalized(FeatureLevel::METADATA_7) {
            return MayRebuild::Unsupported;
        }
        let Ok(quorum) = describe_quorum(&self.channel).await else { return MayRebuild::NoMajority };
        let others = quorum.voters.iter().filter(|voter| voter.id != node);
        let healthy = others.filter(|voter| voter.heard.is_some_and(|silence| silence < SILENCE_MAX)).count();
        if healthy * 2 <= quorum.voters.len() {
            return MayRebuild::NoMajority;
        }
        MayRebuild::Yes(quorum.voters.iter().map(|voter| voter.id).collect())
    }

    async fn replace(&self, from: PeerIdentity, request: ReplaceVoter) -> Result<(), String> {
        let Some(LocalMetadata::Voter { quorum, .. }) = self.metadata.get() else {
            return Err("the controller changed".to_owned());
        };
        let node = from.node_id;
        let image = quorum.image();
        let old = image.cluster.voters().iter().find(|voter| voter.id.node_id == node);
        let old = old.ok_or_else(|| format!("node {node} is not a voter"))?;
        // A rebuilt log is on the voter's own disk, so its registered address counts too.
        let is_same_disk = request.former_ids.contains(&old.id.directory_id);
        let listed = self.addresses.listed(node);
        let mut is_in_place = false;
        for address in self.pool.book().addresses(node) {
            if !is_in_place && (is_same_disk || address == old.address || Some(&address) == listed.as_ref()) {
                is_in_place = responder(&self.pool, node, &address).await == Some(from.incarnation);
            }
        }
        if !is_in_place {
            return Err(format!(
                "this node does not respond at {}, the address of voter {node}; if it replaces that voter, run \
                 `rookery quorum add {node} --peer HOST:PORT`",
                listed.as_ref().unwrap_or(&old.address)
            ));
        }
        let new = QuorumNodeId { node_id: node, directory_id: from.directory_id };
        let replaced = quorum.replace_voter(new, QuorumNode { address: old.address.clone() }).await;
        replaced.map(drop).map_err(|error| error.to_string())
    }
}
