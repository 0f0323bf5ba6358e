//! Checks on a new connection whether a node's process is alive.

use super::connection::{DialedConnection, dial, goodbye};
use super::frame::{self, Coverage, Outbound, Role};
use super::secure::{PeerSecurity, PeerStream};
use super::service::KIND_PING;
use super::{Lane, PeerAddress, PeerConfig, PeerError, PeerIdentity, Refusal};
use bytes::Bytes;
use rookery_raft::ids::NodeId;
use std::io;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::time::Instant;

/// The result of a probe. The outcomes are evidence of different strength; the caller decides what
/// they mean.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeOutcome {
    /// The process responded to a ping. A different incarnation than expected means that the
    /// earlier process is gone.
    Responded {
        /// The identity of the node that responded.
        identity: PeerIdentity,
        /// Time from the start of the connect to the response.
        elapsed: Duration,
    },
    /// The host's kernel refused the connection: the process is gone.
    ConnectionRefused,
    /// No response in time: the host is down, the network is partitioned, or the process hangs.
    TimedOut,
    /// A process responded but refused the handshake. It is alive, but may not be the intended
    /// node.
    Rejected {
        /// The reason for the refusal.
        refusal: Refusal,
        /// The identity of the node that responded.
        identity: PeerIdentity,
    },
    /// Any other failure: no address, no route, a connection reset, or a different protocol.
    Failed(PeerError),
}

pub(super) async fn probe(
    node: NodeId,
    entry: &PeerAddress,
    local: &PeerIdentity,
    config: &PeerConfig,
    security: Option<&PeerSecurity>,
    timeout: Duration,
) -> ProbeOutcome {
    let started = Instant::now();
    // `timeout` covers the whole probe, so the connect and handshake timeouts must not fire first.
    let within = timeout.saturating_mul(2);
    let config = PeerConfig { connect_timeout: within, handshake_timeout: within, ..config.clone() };
    let attempt = async {
        let DialedConnection { mut stream, peer, .. } =
            dial(node, Lane::Probe, entry, local, &config, security).await?;
        ping(&mut stream, config.lane(Lane::Probe).frame_bytes_max)
            .await
            .map_err(|error| PeerError::Handshake { node, detail: error.to_string().into() })?;
        Ok(peer)
    };
    match tokio::time::timeout(timeout, attempt).await {
        Ok(Ok(identity)) => ProbeOutcome::Responded { identity, elapsed: started.elapsed() },
        Ok(Err(PeerError::Refused { refusal, responder, .. })) => {
            ProbeOutcome::Rejected { refusal, identity: responder }
        }
        Ok(Err(PeerError::Connect { kind: io::ErrorKind::ConnectionRefused, .. })) => ProbeOutcome::ConnectionRefused,
        Ok(Err(PeerError::Connect { kind: io::ErrorKind::TimedOut, .. })) | Err(_) => ProbeOutcome::TimedOut,
        Ok(Err(error)) => ProbeOutcome::Failed(error),
    }
}

async fn ping(stream: &mut PeerStream, limit: usize) -> Result<(), frame::FrameError> {
    match call_once(stream, KIND_PING, limit).await? {
        (Role::Response, _) => Ok(()),
        _ => Err(frame::FrameError::Role),
    }
}

/// Sends an empty request, the only one of this connection. Returns the response or error frame.
pub(super) async fn call_once(
    stream: &mut PeerStream,
    kind: u16,
    limit: usize,
) -> Result<(Role, Bytes), frame::FrameError> {
    let Outbound { header, .. } =
        frame::encode(kind, Role::Request, 1, Vec::new(), Coverage::All, 0).expect("an empty body always fits");
    let (mut read, mut write) = stream.split();
    write.write_all(&header).await?;
    write.flush().await?;
    let response = frame::read_header(&mut read, limit).await?.ok_or(frame::FrameError::Truncated)?;
    let body = frame::read_body(&mut read, &response).await?;
    if (response.kind, response.correlation) != (kind, 1) || response.role == Role::Request {
        return Err(frame::FrameError::Role);
    }
    drop((read, write));
    send_goodbye(stream).await;
    Ok((response.role, body))
}

/// Announces the close of a connection that has no task. A failure does not matter.
pub(super) async fn send_goodbye(stream: &mut PeerStream) {
    let _ = stream.split().1.write_all(&goodbye().header).await;
}
