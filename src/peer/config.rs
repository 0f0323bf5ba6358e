//! Limits and timeouts of inter-broker connections. A *lane* is one kind of traffic, such as Raft
//! or replication, with its own connections.

use super::{Lane, VERSION_MAX};
use rookery_raft::image::config_def::MESSAGE_BYTES_MAX;
use rookery_raft::limits::{FORWARDED_FRAME_BYTES, QUORUM_FRAME_BYTES};
use std::time::Duration;
use tokio::runtime::Handle;

const MIB: usize = 1 << 20;
/// A replication frame holds the largest allowed batch (or as many bytes of smaller batches), plus
/// about 60 bytes per partition for more partitions than any broker has. A response that did not
/// fit would stop the replication of its partition permanently.
const REPLICATION_FRAME_BYTES: usize = MESSAGE_BYTES_MAX as usize + 28 * MIB;
// Lengths on the wire are 32 bits wide. This ceiling leaves ample space for headers.
const FRAME_BYTES_CEILING: usize = 1 << 30;

/// The limits of one lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LaneLimits {
    /// Maximum size of a frame's body in either direction, in bytes. A peer that announces a larger
    /// one is disconnected.
    pub frame_bytes_max: usize,
    /// Maximum calls in flight: per (node, lane) at the client, and per connection at the server.
    pub in_flight_max: usize,
}

/// Limits and timeouts. The defaults suit a single data centre.
#[derive(Clone, Debug)]
pub struct PeerConfig {
    /// The newest version in a handshake. Tests lower it to stand in for an earlier release.
    pub version_max: u16,
    /// Timeout of the TCP connect.
    pub connect_timeout: Duration,
    /// Maximum time from the connect to the end of the handshake. Both ends enforce it.
    pub handshake_timeout: Duration,
    /// Maximum time from a request's header to the end of its body. Without it, a peer that stalls
    /// inside a frame would keep holding the lane's memory budget.
    pub body_timeout: Duration,
    /// The connection closes if sent bytes stay unacknowledged this long (TCP_USER_TIMEOUT, RFC
    /// 5482).
    pub unacknowledged_max: Duration,
    /// Idle time before the first TCP keepalive probe. Three unacknowledged probes, one second
    /// apart, close the connection.
    pub keepalive_idle: Duration,
    /// Delay after the first failed connect. It doubles with each further failure.
    pub backoff_initial: Duration,
    /// Longest delay between connects.
    pub backoff_max: Duration,
    /// Maximum open connections per server. Further ones are refused in the handshake.
    pub connections_max: usize,
    /// Maximum unfinished handshakes per server. A further connection evicts the oldest handshake
    /// of the address that has the most.
    pub handshakes_max: usize,
    /// How long a graceful shutdown waits for requests in progress.
    pub shutdown_grace: Duration,
    /// The server's memory budget for requests and responses over all connections, in bytes.
    pub memory_bytes: usize,
    /// The limits of each lane, in the order of [`Lane::ALL`].
    pub lanes: [LaneLimits; Lane::ALL.len()],
    /// The runtimes that connections run on. With `None`, they run on the caller's runtime.
    pub runtimes: Option<Runtimes>,
}

/// The two runtimes of a node. A long run queue on one does not delay the tasks of the other.
#[derive(Clone, Debug)]
pub struct Runtimes {
    /// For small, time-critical traffic: every lane except [`Lane::Replication`].
    pub control: Handle,
    /// For record data: [`Lane::Replication`].
    pub data: Handle,
}

impl PeerConfig {
    /// The runtime for a lane's connections. Must be called inside a tokio runtime.
    pub(super) fn runtime(&self, lane: Lane) -> Handle {
        match &self.runtimes {
            None => Handle::current(),
            Some(runtimes) if lane == Lane::Replication => runtimes.data.clone(),
            Some(runtimes) => runtimes.control.clone(),
        }
    }

    /// The limits of one lane. The frame size is capped at 1 GiB, whatever is configured.
    pub fn lane(&self, lane: Lane) -> LaneLimits {
        let limits = self.lanes[lane as usize];
        LaneLimits {
            frame_bytes_max: limits.frame_bytes_max.min(FRAME_BYTES_CEILING),
            in_flight_max: limits.in_flight_max.max(1),
        }
    }
}

impl Default for PeerConfig {
    fn default() -> Self {
        const KIB: usize = 1024;
        let lane = |frame_bytes_max, in_flight_max| LaneLimits { frame_bytes_max, in_flight_max };
        Self {
            version_max: VERSION_MAX,
            connect_timeout: Duration::from_secs(1),
            handshake_timeout: Duration::from_secs(2),
            body_timeout: Duration::from_secs(20),
            unacknowledged_max: Duration::from_secs(5),
            keepalive_idle: Duration::from_secs(2),
            backoff_initial: Duration::from_millis(20),
            backoff_max: Duration::from_secs(1),
            connections_max: 8192,
            handshakes_max: 256,
            shutdown_grace: Duration::from_secs(2),
            memory_bytes: 32 * MIB,
            lanes: [
                lane(QUORUM_FRAME_BYTES, 64),     // Control: appends and snapshot chunks
                lane(FORWARDED_FRAME_BYTES, 256), // Controller: a large create-topics is a few MiB
                lane(64 * KIB, 16),               // Heartbeat
                // Replication: each transaction that starts or ends has a call in flight.
                lane(REPLICATION_FRAME_BYTES, 1024),
                lane(4 * KIB, 4), // Probe
            ],
            runtimes: None,
        }
    }
}
