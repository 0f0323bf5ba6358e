//! Events for inter-broker connections that open and close. Each connection carries one *lane*: one
//! kind of traffic, such as Raft or replication.

use super::{Lane, PeerIdentity};
use rookery_base::stalls::Stalls;
use tokio::sync::broadcast;
use tokio::time::Instant;

/// Which node opened the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// The peer connected to this node.
    Inbound,
    /// This node connected to the peer.
    Outbound,
}

/// How a connection ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClosedReason {
    /// One end sent a goodbye frame first. The close was deliberate and is no evidence of a
    /// failure.
    Goodbye,
    /// The connection closed without a goodbye frame: the peer's process has exited, or closed it
    /// after an error.
    Lost,
    /// The peer violated the protocol, so this node closed the connection.
    Protocol,
    /// This node is stopping.
    LocalShutdown,
}

/// Something that happened to a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerEvent {
    /// A handshake succeeded.
    Opened {
        /// The identity that the peer sent in the handshake.
        peer: PeerIdentity,
        /// The connection's lane.
        lane: Lane,
        /// Which node opened the connection.
        direction: Direction,
    },
    /// A connection that was `Opened` has ended.
    Closed {
        /// The peer's identity when the connection opened. Compare its incarnation and broker epoch
        /// with the current ones before concluding anything about the node.
        peer: PeerIdentity,
        /// The connection's lane.
        lane: Lane,
        /// Which node opened the connection.
        direction: Direction,
        /// How the connection ended.
        reason: ClosedReason,
        /// When this node noticed, on its monotonic clock.
        at: Instant,
    },
}

/// The channel on which a node's server and pool publish connection events. It is bounded: a
/// subscriber that falls more than 1024 events behind gets `RecvError::Lagged`, and must rely on
/// heartbeats for what it missed.
#[derive(Clone)]
pub struct PeerEvents(broadcast::Sender<PeerEvent>, Stalls);

impl PeerEvents {
    const CAPACITY: usize = 1024;

    /// A channel without subscribers yet.
    pub fn new() -> Self {
        Self(broadcast::Sender::new(Self::CAPACITY), Stalls::default())
    }

    /// The node's registry of work that keeps failing. It is kept here because the peer server and
    /// the pool share this value.
    pub(crate) fn stalls(&self) -> &Stalls {
        &self.1
    }

    /// Subscribes to future events.
    pub fn subscribe(&self) -> broadcast::Receiver<PeerEvent> {
        self.0.subscribe()
    }

    pub fn send(&self, event: PeerEvent) {
        // Having no subscriber is normal on a node that is not a controller.
        let _ = self.0.send(event);
    }
}

impl Default for PeerEvents {
    fn default() -> Self {
        Self::new()
    }
}
