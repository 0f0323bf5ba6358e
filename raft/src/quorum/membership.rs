//! Raft's membership as metadata: the record that lists the voters, and lookups in it.

use super::types::MembershipConfig;
use crate::ids::QuorumNodeId;
use crate::image::MetadataImage;
use crate::record::{MetadataRecord, Voter};

/// The record for a membership entry. During joint consensus it lists both voter sets.
pub(super) fn record(membership: &MembershipConfig) -> MetadataRecord {
    MetadataRecord::Voters(voters(membership))
}

/// The voters with their addresses.
pub(super) fn voters(membership: &MembershipConfig) -> Vec<Voter> {
    let voter = |id| {
        let address = membership.get_node(&id).map(|node| node.address.clone());
        Voter { id, address: address.unwrap_or_default() }
    };
    membership.voter_ids().map(voter).collect()
}

/// Whether the image lists this node and directory as a voter.
pub(super) fn votes(image: &MetadataImage, id: QuorumNodeId) -> bool {
    image.cluster.voters().iter().any(|voter| voter.id == id)
}

/// The operator's message for a node that is not a voter, with the remedy.
pub(super) fn without_vote(me: QuorumNodeId) -> String {
    let node = me.node_id;
    format!(
        "node {node} has no vote in the metadata quorum: its directory, {me}, is new, wiped, rebuilt or removed. \
         It follows as an observer. While the others have a majority, a voter at its old address rejoins by itself \
         (a wiped one needs a finalized upgrade), or `rookery quorum add {node}` makes it a voter. If the majority is \
         lost, run `rookery quorum recover` on an intact voter"
    )
}
