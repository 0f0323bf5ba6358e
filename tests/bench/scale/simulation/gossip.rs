//! The gossip of every node, on virtual time. A datagram takes one millisecond.
//!
//! An accusation is a gossip event that reports a node as suspected or down.

use super::{CONTROLLER, fails, incarnation};
use rookery_gossip::{GossipEvent, GossipIdentity, GossipProfile, Swim, SwimConfig};
use rookery_raft::ids::{ClusterId, NodeId};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

const STEP: Duration = Duration::from_millis(1);
const WARM_UP_STEPS: u32 = 1_000;
/// A session has expired by then, so later reports change nothing.
const FAILURE_STEPS: u32 = 3_000;

pub struct Network {
    /// Ordered by node id, from 1.
    nodes: Vec<Swim>,
    now: Instant,
}

/// The port is the node id. Nothing is sent to the address.
fn identity(id: i32) -> GossipIdentity {
    let address = SocketAddr::from(([127, 0, 0, 1], id as u16));
    GossipIdentity { node_id: NodeId(id), generation: 1, incarnation: incarnation(NodeId(id)), address }
}

impl Network {
    pub fn new(brokers: i32) -> Self {
        let start = Instant::now();
        let node = |id: i32| {
            let profile = GossipProfile::LAN;
            let config = SwimConfig { identity: identity(id), cluster_id: ClusterId::NONE, profile, seed: id as u64 };
            let mut swim = Swim::new(config, start);
            swim.introduce((1..=brokers).filter(|other| *other != id).map(identity), start);
            swim
        };
        let mut network = Self { nodes: (1..=brokers).map(node).collect(), now: start };
        for _ in 0..WARM_UP_STEPS {
            network.step(|_| false);
        }
        network
    }

    /// The accusations on the controller's node, with the time since the failure.
    pub fn fail_rack(&mut self) -> Vec<(Duration, GossipEvent)> {
        let ids = self.nodes.iter().map(|node| node.identity().node_id);
        let mut unreported: BTreeSet<NodeId> = ids.filter(|id| fails(*id)).collect();
        let mut accusations = Vec::new();
        for step in 1..=FAILURE_STEPS {
            for event in self.step(fails).into_iter().filter(|event| event.liveness.is_accusation()) {
                unreported.remove(&event.node_id);
                accusations.push((STEP * step, event));
            }
            if unreported.is_empty() {
                break;
            }
        }
        accusations
    }

    /// Returns the events on the controller's node.
    fn step(&mut self, is_dead: fn(NodeId) -> bool) -> Vec<GossipEvent> {
        self.now += STEP;
        let mut datagrams = Vec::new();
        let mut events = Vec::new();
        for node in self.nodes.iter_mut().filter(|node| !is_dead(node.identity().node_id)) {
            if node.next_deadline().is_some_and(|at| at <= self.now) {
                node.handle_timers(self.now);
            }
            let is_controller = node.identity().node_id == CONTROLLER;
            datagrams.extend(std::iter::from_fn(|| node.pop_datagram()));
            events.extend(std::iter::from_fn(|| node.pop_event()).filter(|_| is_controller));
        }
        for (to, datagram) in datagrams.into_iter().filter(|(to, _)| !is_dead(NodeId(to.port().into()))) {
            let _ = self.nodes[usize::from(to.port()) - 1].handle_datagram(&datagram, self.now);
        }
        events
    }
}
