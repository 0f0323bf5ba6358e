//! The handshake between two nodes: one hello and one reply, each a message of limited size. The
//! *lane* is the kind of traffic that the connection will carry.
//!
//! ```text
//! message  magic "ROOKPEER" · length u16 · payload · crc32c(magic, length, payload) u32
//! hello    version min u16 · version max u16 · lane u8 · identity · target node i32 ·
//!          target directory? · auth kind u16 · auth u16+bytes
//! reply    status u16 (0 = accepted) · version u16 · version min u16 · version max u16 ·
//!          identity
//! identity cluster id? · node i32 · directory 16 · incarnation 16 · broker epoch i64
//! x?       0u8, or 1u8 and the 16 bytes
//! ```
//!
//! A later version may append fields, so bytes after the known fields are ignored. These are the
//! only two messages read before the peer is identified, so their size limit is small.

use super::{Lane, PeerError, PeerIdentity, Refusal};
use bytes::{Buf, BufMut, TryGetError};
use rookery_protocol::checksum::{crc32c, crc32c_append};
use rookery_raft::ids::{BrokerEpoch, ClusterId, DirectoryId, IncarnationId, NodeId};
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use uuid::Uuid;

/// Oldest version of the inter-broker protocol that this build supports.
const VERSION_MIN: u16 = 1;
/// Newest version of the inter-broker protocol that this build supports. Version 2 has the messages
/// of version 1, and shows that its sender is newer than 0.4.0 (see `release`).
pub(crate) const VERSION_MAX: u16 = 2;

/// The target of a hello that only requests the responder's identity, which every refusal carries.
pub(super) const ANY_NODE: NodeId = NodeId(-1);

const MAGIC: &[u8; 8] = b"ROOKPEER";
const PAYLOAD_MAX: usize = 2048;

/// Why a handshake message could not be read or was rejected.
#[derive(Debug, thiserror::Error)]
pub(super) enum HelloError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("not the inter-broker protocol (wrong magic bytes)")]
    Magic,
    #[error("a handshake of {0} bytes exceeds the size limit")]
    TooLong(usize),
    #[error("the handshake fails its checksum")]
    Checksum,
    #[error("the handshake is truncated")]
    Truncated,
    #[error("the handshake has an invalid field")]
    Field,
    #[error(
        "the nodes share no cluster secret; check cluster.secret or cluster.secret.file, and peer.security, on both"
    )]
    Unauthenticated,
}

impl From<TryGetError> for HelloError {
    fn from(_: TryGetError) -> Self {
        HelloError::Truncated
    }
}

/// The client's first message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Hello {
    pub version_min: u16,
    pub version_max: u16,
    /// The raw lane number, so that the server can refuse an unknown lane with a reply instead of
    /// disconnecting.
    pub lane: u8,
    pub identity: PeerIdentity,
    pub target_node: NodeId,
    pub target_directory: Option<DirectoryId>,
    /// 0 for none, 1 for the cluster secret (see `secure`).
    pub auth_kind: u16,
}

/// The server's reply to a hello.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct HelloReply {
    /// The negotiated version, or the reason for the refusal.
    pub outcome: Result<u16, Refusal>,
    pub identity: PeerIdentity,
}

impl Hello {
    pub fn new(identity: PeerIdentity, lane: Lane, target_node: NodeId, target_directory: Option<DirectoryId>) -> Self {
        let (version_min, version_max) = (VERSION_MIN, VERSION_MAX);
        Self { version_min, version_max, lane: lane as u8, identity, target_node, target_directory, auth_kind: 0 }
    }

    /// Validates the hello on the server. Returns the version and lane to use, or the reason to
    /// refuse.
    pub fn validate(&self, local: &PeerIdentity) -> Result<(u16, Lane), Refusal> {
        let version = self.version_max.min(VERSION_MAX);
        if version < self.version_min.max(VERSION_MIN) {
            return Err(Refusal::Version);
        }
        // A missing cluster id on either side is not a mismatch. This is how an empty node learns
        // that a cluster exists.
        if let (Some(peer_cluster), Some(own_cluster)) = (self.identity.cluster_id, local.cluster_id)
            && peer_cluster != own_cluster
        {
            return Err(Refusal::Cluster);
        }
        if self.target_node != local.node_id || self.target_directory.is_some_and(|id| id != local.directory_id) {
            return Err(Refusal::Target);
        }
        if self.identity.node_id == local.node_id && self.identity.incarnation != local.incarnation {
            return Err(Refusal::DuplicateNodeId);
        }
        let lane = Lane::from_wire(self.lane).ok_or(Refusal::Lane)?;
        Ok((version, lane))
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut payload = Vec::with_capacity(128);
        payload.put_u16(self.version_min);
        payload.put_u16(self.version_max);
        payload.put_u8(self.lane);
        put_identity(&mut payload, &self.identity);
        payload.put_i32(self.target_node.0);
        put_optional(&mut payload, self.target_directory.map(|id| id.0));
        payload.put_u16(self.auth_kind);
        payload.put_u16(0);
        payload
    }

    fn decode(mut payload: &[u8]) -> Result<Self, HelloError> {
        let buf = &mut payload;
        let hello = Self {
            version_min: buf.try_get_u16()?,
            version_max: buf.try_get_u16()?,
            lane: buf.try_get_u8()?,
            identity: get_identity(buf)?,
            target_node: NodeId(buf.try_get_i32()?),
            target_directory: get_optional(buf)?.map(DirectoryId),
            auth_kind: buf.try_get_u16()?,
        };
        let credentials = usize::from(buf.try_get_u16()?);
        if buf.remaining() < credentials {
            return Err(HelloError::Truncated);
        }
        Ok(hello)
    }
}

impl HelloReply {
    fn encode(&self) -> Vec<u8> {
        let mut payload = Vec::with_capacity(128);
        let (status, version) = match self.outcome {
            Ok(version) => (0, version),
            Err(refusal) => (refusal as u16, 0),
        };
        payload.put_u16(status);
        payload.put_u16(version);
        payload.put_u16(VERSION_MIN);
        payload.put_u16(VERSION_MAX);
        put_identity(&mut payload, &self.identity);
        payload
    }

    fn decode(mut payload: &[u8]) -> Result<Self, HelloError> {
        let buf = &mut payload;
        let status = buf.try_get_u16()?;
        if status == Refusal::Authentication as u16 {
            return Err(HelloError::Unauthenticated);
        }
        let version = buf.try_get_u16()?;
        let _their_range = (buf.try_get_u16()?, buf.try_get_u16()?);
        let identity = get_identity(buf)?;
        let outcome = match status {
            0 if (VERSION_MIN..=VERSION_MAX).contains(&version) => Ok(version),
            0 => return Err(HelloError::Field),
            refusal => Err(Refusal::from_wire(refusal)),
        };
        Ok(Self { outcome, identity })
    }
}

/// Sends the client's hello and reads the reply. The caller applies the timeout and compares the
/// peer's cluster id with its own.
pub(super) async fn greet<S>(stream: &mut S, hello: &Hello) -> Result<HelloReply, HelloError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    stream.write_all(&message(&hello.encode())).await?;
    read_reply(stream).await
}

pub(super) async fn read_reply<S: AsyncRead + Unpin>(stream: &mut S) -> Result<HelloReply, HelloError> {
    HelloReply::decode(&read_message(stream).await?)
}

/// Reads the hello, and also returns its payload. The caller limits the time.
pub(super) async fn read_hello<S: AsyncRead + Unpin>(stream: &mut S) -> Result<(Hello, Vec<u8>), HelloError> {
    let payload = read_message(stream).await?;
    Ok((Hello::decode(&payload)?, payload))
}

/// Sends the server's reply.
pub(super) async fn write_reply<S: AsyncWrite + Unpin>(stream: &mut S, reply: &HelloReply) -> io::Result<()> {
    stream.write_all(&message(&reply.encode())).await?;
    stream.flush().await
}

/// Sends a reply that ends after its status, and so reveals nothing about this node.
pub(super) async fn refuse_unauthenticated<S: AsyncWrite + Unpin>(stream: &mut S) -> io::Result<()> {
    stream.write_all(&message(&(Refusal::Authentication as u16).to_be_bytes())).await
}

/// Validates the reply on the client, and returns the negotiated version.
pub(super) fn check_reply(reply: &HelloReply, local: &PeerIdentity, target: NodeId) -> Result<u16, PeerError> {
    let responder = reply.identity;
    let refused = |refusal| PeerError::Refused { node: target, refusal, responder };
    let version = reply.outcome.map_err(refused)?;
    // The server has already checked this. The client checks again what it can, so that neither end
    // depends on the checks in the other's version.
    if responder.node_id != target {
        return Err(refused(Refusal::Target));
    }
    match (responder.cluster_id, local.cluster_id) {
        (Some(peer_cluster), Some(own_cluster)) if peer_cluster != own_cluster => Err(refused(Refusal::Cluster)),
        _ => Ok(version),
    }
}

pub(super) fn message(payload: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(MAGIC.len() + 2 + payload.len() + 4);
    bytes.put_slice(MAGIC);
    bytes.put_u16(u16::try_from(payload.len()).expect("a handshake message is a few hundred bytes"));
    bytes.put_slice(payload);
    bytes.put_u32(crc32c(&bytes));
    bytes
}

async fn read_message<S: AsyncRead + Unpin>(stream: &mut S) -> Result<Vec<u8>, HelloError> {
    let mut head = [0u8; 10];
    stream.read_exact(&mut head).await?;
    if head[..8] != *MAGIC {
        return Err(HelloError::Magic);
    }
    let length = usize::from(u16::from_be_bytes([head[8], head[9]]));
    if length > PAYLOAD_MAX {
        return Err(HelloError::TooLong(length));
    }
    let mut payload = vec![0u8; length];
    stream.read_exact(&mut payload).await?;
    let checksum = stream.read_u32().await?;
    if checksum != crc32c_append(crc32c(&head), &payload) {
        return Err(HelloError::Checksum);
    }
    Ok(payload)
}

fn put_optional(buf: &mut Vec<u8>, id: Option<Uuid>) {
    buf.put_u8(u8::from(id.is_some()));
    if let Some(id) = id {
        buf.put_u128(id.as_u128());
    }
}

fn get_optional(buf: &mut &[u8]) -> Result<Option<Uuid>, HelloError> {
    match buf.try_get_u8()? {
        0 => Ok(None),
        1 => Ok(Some(Uuid::from_u128(buf.try_get_u128()?))),
        _ => Err(HelloError::Field),
    }
}

fn put_identity(buf: &mut Vec<u8>, identity: &PeerIdentity) {
    put_optional(buf, identity.cluster_id.map(|id| id.0));
    buf.put_i32(identity.node_id.0);
    buf.put_u128(identity.directory_id.0.as_u128());
    buf.put_u128(identity.incarnation.0.as_u128());
    buf.put_i64(identity.broker_epoch.0);
}

fn get_identity(buf: &mut &[u8]) -> Result<PeerIdentity, HelloError> {
    let identity = PeerIdentity {
        cluster_id: get_optional(buf)?.map(ClusterId),
        node_id: NodeId(buf.try_get_i32()?),
        directory_id: DirectoryId(Uuid::from_u128(buf.try_get_u128()?)),
        incarnation: IncarnationId(Uuid::from_u128(buf.try_get_u128()?)),
        broker_epoch: BrokerEpoch(buf.try_get_i64()?),
    };
    if identity.node_id.0 < 0 { Err(HelloError::Field) } else { Ok(identity) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn identity(node: i32, cluster_id: Option<ClusterId>) -> PeerIdentity {
        PeerIdentity {
            cluster_id,
            node_id: NodeId(node),
            directory_id: DirectoryId::random(),
            incarnation: IncarnationId::random(),
            broker_epoch: BrokerEpoch(3),
        }
    }

    #[test]
    fn a_hello_is_judged_by_version_cluster_target_and_duplicate() {
        let cluster = ClusterId::random();
        let local = identity(1, Some(cluster));
        let good = Hello::new(identity(2, Some(cluster)), Lane::Control, NodeId(1), Some(local.directory_id));
        assert_eq!(good.validate(&local), Ok((2, Lane::Control)));
        let with = |edit: fn(&mut Hello)| {
            let mut hello = good;
            edit(&mut hello);
            hello.validate(&local)
        };
        assert_eq!(with(|h| (h.version_min, h.version_max) = (3, 9)), Err(Refusal::Version));
        assert_eq!(with(|h| h.version_max = 1), Ok((1, Lane::Control)));
        assert_eq!(with(|h| (h.version_min, h.version_max) = (0, 0)), Err(Refusal::Version));
        assert_eq!(with(|h| h.version_max = 9), Ok((2, Lane::Control)));
        assert_eq!(with(|h| h.identity.cluster_id = Some(ClusterId::random())), Err(Refusal::Cluster));
        assert_eq!(with(|h| h.identity.cluster_id = None), Ok((2, Lane::Control)));
        assert_eq!(with(|h| h.target_node = NodeId(3)), Err(Refusal::Target));
        assert_eq!(with(|h| h.target_directory = Some(DirectoryId::random())), Err(Refusal::Target));
        assert_eq!(with(|h| h.identity.node_id = NodeId(1)), Err(Refusal::DuplicateNodeId));
        assert_eq!(with(|h| h.lane = 200), Err(Refusal::Lane));
    }

    #[test]
    fn both_messages_survive_their_bytes() {
        for cluster_id in [None, Some(ClusterId::random())] {
            for directory in [None, Some(DirectoryId::random())] {
                let hello = Hello::new(identity(7, cluster_id), Lane::Heartbeat, NodeId(2), directory);
                assert_eq!(Hello::decode(&hello.encode()).expect("decodes"), hello);
            }
            for outcome in [Ok(1), Err(Refusal::Cluster), Err(Refusal::Unknown)] {
                let reply = HelloReply { outcome, identity: identity(2, cluster_id) };
                assert_eq!(HelloReply::decode(&reply.encode()).expect("decodes"), reply);
            }
        }
    }

    #[test]
    fn fields_of_a_later_version_are_ignored() {
        let hello = Hello::new(identity(7, None), Lane::Probe, NodeId(2), None);
        let mut bytes = hello.encode();
        bytes.extend_from_slice(b"something new");
        assert_eq!(Hello::decode(&bytes).expect("decodes"), hello);
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..256)) {
            let _ = Hello::decode(&bytes);
            let _ = HelloReply::decode(&bytes);
        }

        #[test]
        fn every_shorter_hello_is_truncated(cut in 0usize..1000) {
            let bytes = Hello::new(identity(7, Some(ClusterId::random())), Lane::Control, NodeId(2), None).encode();
            let cut = cut % bytes.len();
            prop_assert!(matches!(Hello::decode(&bytes[..cut]), Err(HelloError::Truncated)));
        }
    }
}
