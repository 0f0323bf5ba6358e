//! `GET /admin/v1/live`: the state of the cluster, cheap enough to poll twice a second.
//!
//! Invariants:
//!
//! 1. A request waits for no other node. It reads the metadata, gossip and the results of earlier
//!    pings, and may start the next pings (`pings`). Without requests, nothing runs.
//! 2. The partitions are scanned (`picture`) only when one of those inputs has changed.
//! 3. The result is for display. No decision depends on it.

mod picture;
mod pings;

use super::why::Scene;
use super::{Api, Caller, Problem};
use crate::blocking::off_runtime;
use crate::routing::routes;
use axum::http::header;
use axum::response::IntoResponse;
use bytes::Bytes;
use picture::LiveCluster;
use pings::Pings;
use rookery_broker::VoterState;
use rookery_gossip::{Liveness, MembershipView};
use rookery_peer::PeerPool;
use rookery_raft::ids::{MetadataOffset, NodeId};
use rookery_raft::image::MetadataImage;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::Mutex;
use utoipa_axum::router::OpenApiRouter;

pub(super) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default().routes(routes!(live_cluster))
}

/// What the route keeps between requests.
pub struct LiveState {
    node: NodeId,
    gossip: Box<dyn Fn() -> Arc<MembershipView> + Send + Sync>,
    pings: Pings,
    last: Arc<Mutex<Option<(Observation, Bytes)>>>,
}

/// Everything that a response depends on.
#[derive(Clone, PartialEq)]
struct Observation {
    offset: MetadataOffset,
    controller: Option<NodeId>,
    gossip: BTreeMap<NodeId, Liveness>,
    /// The nodes that gossip reports down, or whose last ping failed.
    down: BTreeSet<NodeId>,
}

impl LiveState {
    /// `gossip` returns the current membership, which is empty while gossip does not run.
    pub fn new(node: NodeId, gossip: impl Fn() -> Arc<MembershipView> + Send + Sync + 'static) -> Self {
        Self { node, gossip: Box::new(gossip), pings: Pings::default(), last: Arc::default() }
    }

    fn observe(&self, image: &MetadataImage, controller: Option<NodeId>, peers: &PeerPool) -> Observation {
        let membership = (self.gossip)();
        // An isolated node suspects no other node, so its gossip carries no information.
        let members = membership.members.iter().filter(|_| !membership.lonely);
        let mut gossip: BTreeMap<_, _> = members.map(|(id, member)| (*id, member.liveness)).collect();
        if !gossip.is_empty() {
            gossip.insert(self.node, Liveness::Alive);
        }
        let voters = image.cluster.voters().iter().map(|voter| voter.id.node_id);
        let doubtful = image.cluster.brokers().filter(|b| b.fenced || gossip.get(&b.id()) != Some(&Liveness::Alive));
        let pinged = voters.chain(doubtful.map(|broker| broker.id())).filter(|id| *id != self.node).collect();
        let mut down = self.pings.failed(peers, &pinged);
        down.extend(gossip.iter().filter(|(_, liveness)| **liveness == Liveness::Down).map(|(id, _)| *id));
        Observation { offset: image.offset, controller, gossip, down }
    }
}

impl Observation {
    fn scene(&self, node: NodeId, image: Arc<MetadataImage>) -> Scene {
        let state = |id| (id, if self.down.contains(&id) { VoterState::Unreachable } else { VoterState::Votes });
        Scene {
            node,
            controller: self.controller.filter(|id| !self.down.contains(id)),
            voters: image.cluster.voters().iter().map(|voter| state(voter.id.node_id)).collect(),
            liveness: self.down.iter().map(|id| (*id, Liveness::Down)).collect(),
            image,
        }
    }
}

/// Get the state of the nodes and of replication, without waiting for any other node
///
/// Meant for polling. A failure that gossip does not report appears from the second request on.
#[utoipa::path(get, path = "/admin/v1/live", responses((status = 200, body = LiveCluster)))]
async fn live_cluster(caller: Caller) -> Result<impl IntoResponse, Problem> {
    let live = caller.live_state()?;
    // Concurrent requests wait for one scan, which keeps the lock even if its client leaves.
    let mut last = live.last.clone().lock_owned().await;
    let image = caller.image();
    let observation = live.observe(&image, caller.view().controller(), caller.peers()?);
    let json = match (*last).clone().filter(|(before, _)| *before == observation) {
        Some((_, json)) => json,
        None => {
            let scene = observation.scene(live.node, image);
            let scan = off_runtime(move || {
                let json = serde_json::to_vec(&LiveCluster::of(&scene, &observation.gossip));
                last.insert((observation, json.expect("the response is plain data").into())).1.clone()
            });
            scan.await?
        }
    };
    Ok(([(header::CONTENT_TYPE, "application/json")], json))
}

#[cfg(test)]
mod tests;
