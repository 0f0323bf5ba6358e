//! The envelope of a gossip datagram. A *generation* orders the identities of one node id, and
//! *refutations* counts how often a node has denied a suspicion.
//!
//! ```text
//! magic "RG" · version u8 (1) · flags u8 (0) · cluster id 16 · kind u8 · payload ·
//! crc32c of all preceding bytes u32
//!
//! kind 0    a SWIM message: header, members, broadcasts
//! kind 1    superseded: node i32 · generation u64.
//!           Sent to a node whose identity lost to a known one with the same node id.
//! kind 2    accused: node i32 · generation u64 · refutations u16 · accuser i32.
//!           Sent to a suspect, so that it can refute at once.
//! ```

use bytes::{Buf, BufMut, Bytes, BytesMut};
use rookery_protocol::checksum::crc32c;
use rookery_raft::ids::{ClusterId, NodeId};
use uuid::Uuid;

/// Largest datagram sent or read, in bytes: fits one Ethernet frame with any IP header (RFC 8085).
pub const PACKET_MAX: usize = 1400;
const HEAD_LEN: usize = 21;
const CRC_LEN: usize = 4;
/// Maximum size of a SWIM message, in bytes.
pub(super) const PAYLOAD_MAX: usize = PACKET_MAX - HEAD_LEN - CRC_LEN;

const MAGIC: &[u8; 2] = b"RG";
const VERSION: u8 = 1;

/// What a datagram carries.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Packet<'a> {
    Swim(&'a [u8]),
    Superseded { node_id: NodeId, generation: u64 },
    Accused { node_id: NodeId, generation: u64, refutations: u16, accuser: NodeId },
}

/// The reason for dropping a datagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DropReason {
    /// Larger than [`PACKET_MAX`].
    TooLarge,
    /// Not a gossip datagram, or corrupt.
    Malformed,
    /// A different version, or flags that this version does not know.
    Version,
    /// Sent by a node of another cluster.
    ForeignCluster,
    /// It would raise the number of tracked node ids above [`super::MEMBERS_MAX`].
    Members,
    /// A later identity supersedes the sender's, or the datagram names an identity that supersedes
    /// this node's.
    Superseded,
    /// The `foca` library rejected it.
    Protocol,
}

impl DropReason {
    /// Its name as a metric label.
    pub fn as_str(self) -> &'static str {
        match self {
            DropReason::TooLarge => "too_large",
            DropReason::Malformed => "malformed",
            DropReason::Version => "version",
            DropReason::ForeignCluster => "foreign_cluster",
            DropReason::Members => "members",
            DropReason::Superseded => "superseded",
            DropReason::Protocol => "protocol",
        }
    }
}

pub(super) fn encode(cluster_id: ClusterId, packet: &Packet<'_>) -> Bytes {
    let mut bytes = BytesMut::with_capacity(PACKET_MAX);
    bytes.put_slice(MAGIC);
    bytes.put_u8(VERSION);
    bytes.put_u8(0);
    bytes.put_u128(cluster_id.0.as_u128());
    match packet {
        Packet::Swim(payload) => {
            bytes.put_u8(0);
            bytes.put_slice(payload);
        }
        Packet::Superseded { node_id, generation } => {
            bytes.put_u8(1);
            bytes.put_i32(node_id.0);
            bytes.put_u64(*generation);
        }
        Packet::Accused { node_id, generation, refutations, accuser } => {
            bytes.put_u8(2);
            bytes.put_i32(node_id.0);
            bytes.put_u64(*generation);
            bytes.put_u16(*refutations);
            bytes.put_i32(accuser.0);
        }
    }
    bytes.put_u32(crc32c(&bytes));
    bytes.freeze()
}

pub(super) fn decode(cluster_id: ClusterId, bytes: &[u8]) -> Result<Packet<'_>, DropReason> {
    if bytes.len() > PACKET_MAX {
        return Err(DropReason::TooLarge);
    }
    if bytes.len() < HEAD_LEN + CRC_LEN || bytes[..2] != *MAGIC {
        return Err(DropReason::Malformed);
    }
    let (checked, mut crc) = bytes.split_at(bytes.len() - CRC_LEN);
    if crc.get_u32() != crc32c(checked) {
        return Err(DropReason::Malformed);
    }
    let mut rest = &checked[2..];
    if (rest.get_u8(), rest.get_u8()) != (VERSION, 0) {
        return Err(DropReason::Version);
    }
    if ClusterId(Uuid::from_u128(rest.get_u128())) != cluster_id {
        return Err(DropReason::ForeignCluster);
    }
    match rest.get_u8() {
        0 => Ok(Packet::Swim(rest)),
        1 if rest.len() == 12 => Ok(Packet::Superseded { node_id: NodeId(rest.get_i32()), generation: rest.get_u64() }),
        2 if rest.len() == 18 => Ok(Packet::Accused {
            node_id: NodeId(rest.get_i32()),
            generation: rest.get_u64(),
            refutations: rest.get_u16(),
            accuser: NodeId(rest.get_i32()),
        }),
        _ => Err(DropReason::Malformed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_packet_survives_its_bytes_and_a_flipped_bit_does_not() {
        let cluster = ClusterId::random();
        for packet in [
            Packet::Swim(b"payload"),
            Packet::Swim(&[7; PAYLOAD_MAX]),
            Packet::Superseded { node_id: NodeId(3), generation: 1 << 40 },
            Packet::Accused { node_id: NodeId(3), generation: 1 << 40, refutations: 9, accuser: NodeId(4) },
        ] {
            let bytes = encode(cluster, &packet);
            assert!(bytes.len() <= PACKET_MAX);
            assert_eq!(decode(cluster, &bytes), Ok(packet));
            for bit in 0..bytes.len() * 8 {
                let mut flipped = bytes.to_vec();
                flipped[bit / 8] ^= 1 << (bit % 8);
                assert!(decode(cluster, &flipped).is_err(), "bit {bit}");
            }
        }
    }

    #[test]
    fn a_foreign_cluster_is_dropped() {
        let bytes = encode(ClusterId::random(), &Packet::Swim(b"hello"));
        assert_eq!(decode(ClusterId::random(), &bytes), Err(DropReason::ForeignCluster));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..1500)) {
            let _ = decode(ClusterId::NONE, &bytes);
        }
    }
}
