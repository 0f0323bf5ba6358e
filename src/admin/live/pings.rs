//! Pings other nodes in the background, for as long as requests need the results.

use parking_lot::Mutex;
use rookery_peer::{Lane, PeerError, PeerPool};
use rookery_raft::ids::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The pause between two pings of a node, however many clients poll.
const PAUSE: Duration = Duration::from_millis(400);
const TIMEOUT: Duration = Duration::from_secs(1);
/// How long a failed ping counts. An older failure says nothing about the present.
const RESULT_AGE_MAX: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct Pings(Arc<Mutex<BTreeMap<NodeId, Ping>>>);

#[derive(Default)]
struct Ping {
    is_in_flight: bool,
    ended: Option<Instant>,
    failed: bool,
}

impl Pings {
    /// Returns those of `nodes` whose last ping failed, and starts the pings that are due.
    pub fn failed(&self, peers: &PeerPool, nodes: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let mut pings = self.0.lock();
        pings.retain(|node, _| nodes.contains(node));
        let mut failed = BTreeSet::new();
        for &node in nodes {
            let ping = pings.entry(node).or_default();
            let age = ping.ended.map_or(Duration::MAX, |ended| ended.elapsed());
            if ping.failed && age < RESULT_AGE_MAX {
                failed.insert(node);
            }
            if !ping.is_in_flight && age >= PAUSE {
                ping.is_in_flight = true;
                let peers = peers.clone();
                let results = self.0.clone();
                tokio::spawn(async move {
                    let result = peers.ping(node, Lane::Replication, TIMEOUT).await;
                    let failed = !matches!(result, Ok(()) | Err(PeerError::Overloaded | PeerError::ShuttingDown));
                    results.lock().insert(node, Ping { is_in_flight: false, ended: Some(Instant::now()), failed });
                });
            }
        }
        failed
    }
}
