//! Refuses the nodes of releases before 0.4.0, which lack requests that this build relies on.
//!
//! Every release up to 0.4.0 has version 1 of the handshake, so the handshake cannot separate them.
//! This module opens a further connection to such a peer, and requests [`kind::WALL_CLOCK`]. A node
//! of 0.4.0 serves that from the moment it listens, and an older one responds with `UnknownKind`.
//!
//! # Invariants
//!
//! 1. Only that response, from the same incarnation, refuses a peer. A failed check refuses none.
//! 2. The check does not use this node's id, so that the peer draws no conclusion about this node.

use super::connection::dial;
use super::frame::{self, Role};
use super::{Lane, PeerAddress, PeerConfig, PeerError, PeerIdentity, PeerSecurity, kind, probe};
use parking_lot::Mutex;
use rookery_base::stalls::{Kind, Stalls, Work};
use rookery_raft::ids::{BrokerEpoch, DirectoryId, IncarnationId, NodeId};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::timeout;

/// The remedy for a node of a release before 0.4.0.
pub const UPGRADE_PATHS: &str =
    "upgrade every node to 0.4.0 first, or stop all nodes and then start them with the new binary";

/// The first version of the handshake that only later releases than 0.4.0 have.
pub(super) const UNAMBIGUOUS_VERSION: u16 = 2;
/// The timeout of a check, well within the handshake timeout of a peer that waits for the result.
const TIMEOUT: Duration = Duration::from_millis(500);

pub(super) struct ReleaseCheck {
    config: PeerConfig,
    security: Option<PeerSecurity>,
    stalls: Stalls,
    /// The last incarnation of each node that has responded, and whether it is older.
    known: Mutex<BTreeMap<NodeId, (IncarnationId, bool)>>,
}

impl ReleaseCheck {
    pub fn new(config: PeerConfig, security: Option<PeerSecurity>, stalls: Stalls) -> Self {
        Self { config, security, stalls, known: Mutex::default() }
    }

    /// Whether `peer` is older than 0.4.0; `None` if it does not respond at `entry`. Logs an older
    /// peer once, and reports a stall each time.
    pub async fn is_older(&self, peer: &PeerIdentity, entry: &PeerAddress) -> Option<bool> {
        let node = peer.node_id;
        let known = self.known.lock().get(&node).copied().filter(|(incarnation, _)| *incarnation == peer.incarnation);
        let is_older = match known {
            Some((_, is_older)) => is_older,
            None => {
                let is_older = timeout(TIMEOUT, Box::pin(self.lacks_request(peer, entry))).await.ok()??;
                let result = (peer.incarnation, is_older);
                if self.known.lock().insert(node, result) != Some(result) && is_older {
                    tracing::error!("{}", refusal(node));
                }
                is_older
            }
        };
        if is_older {
            let work = Work::new(Kind::Peer, format!("exchange requests with node {node}")).with_peer(node);
            self.stalls.failed(work, refusal(node));
        }
        Some(is_older)
    }

    async fn lacks_request(&self, peer: &PeerIdentity, entry: &PeerAddress) -> Option<bool> {
        let anonymous = PeerIdentity {
            cluster_id: None,
            node_id: NodeId(i32::MAX),
            directory_id: DirectoryId::NONE,
            incarnation: IncarnationId::NONE,
            broker_epoch: BrokerEpoch::UNKNOWN,
        };
        let dialed = dial(peer.node_id, Lane::Probe, entry, &anonymous, &self.config, self.security.as_ref()).await;
        let mut dialed = dialed.ok().filter(|dialed| dialed.peer.incarnation == peer.incarnation)?;
        if dialed.version >= UNAMBIGUOUS_VERSION {
            probe::send_goodbye(&mut dialed.stream).await;
            return Some(false);
        }
        let limit = self.config.lane(Lane::Probe).frame_bytes_max;
        match probe::call_once(&mut dialed.stream, kind::WALL_CLOCK, limit).await.ok()? {
            (Role::Response, _) => Some(false),
            (_, error) => matches!(frame::decode_error(error)?, PeerError::UnknownKind(_)).then_some(true),
        }
    }
}

pub(super) fn refusal(node: NodeId) -> String {
    format!("node {node} is refused, because it runs a release before 0.4.0: {UPGRADE_PATHS}")
}
