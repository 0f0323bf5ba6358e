//! Authenticates datagrams with the cluster secret. They are not encrypted.
//!
//! A signed datagram is a complete packet whose flags are then set to 1, followed by an HMAC of all
//! those bytes. The payload limit is unchanged, so nodes with and without signatures interoperate;
//! the largest datagram has 1,432 bytes and still fits an Ethernet frame over IPv6.
//!
//! A replayed datagram is a delayed duplicate, which SWIM tolerates. It can at most raise a
//! suspicion, which the controller checks over an authenticated connection.

use bytes::Bytes;
use rookery_security::PeerMode;
use rookery_security::secret::{ClusterSecret, Purpose, TAG_BYTES};
use std::sync::Arc;

const FLAGS_AT: usize = 3;
const SIGNED: u8 = 1;

/// Signs (`seal`) and verifies (`open`) datagrams as `peer.security` demands.
pub struct Signatures {
    pub secret: Option<Arc<ClusterSecret>>,
    pub mode: PeerMode,
}

impl Signatures {
    pub const OFF: Self = Self { secret: None, mode: PeerMode::Off };

    pub(super) fn seal(&self, packet: Bytes) -> Bytes {
        let Some(secret) = self.secret.as_ref().filter(|_| self.mode >= PeerMode::Send) else { return packet };
        let mut datagram = Vec::from(packet);
        datagram[FLAGS_AT] = SIGNED;
        let tag = secret.sign(Purpose::Gossip, &[&datagram]);
        datagram.extend(tag);
        datagram.into()
    }

    /// The packet in a datagram, or `None` if its signature is invalid, or missing and required.
    pub(super) fn open<'a>(&self, datagram: &'a mut [u8]) -> Option<&'a [u8]> {
        if datagram.get(FLAGS_AT) != Some(&SIGNED) {
            return (self.mode != PeerMode::Require).then_some(datagram);
        }
        let (packet, tag) = datagram.split_last_chunk_mut::<TAG_BYTES>()?;
        if !self.secret.as_ref()?.verify(Purpose::Gossip, &[packet], tag) {
            return None;
        }
        *packet.get_mut(FLAGS_AT)? = 0;
        Some(packet)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::packet::{self, Packet};
    use rookery_raft::ids::ClusterId;

    fn node(mode: PeerMode, key: u8) -> Signatures {
        Signatures { secret: (mode != PeerMode::Off).then(|| ClusterSecret::of(&[key])), mode }
    }

    fn packet() -> Bytes {
        packet::encode(ClusterId::NONE, &Packet::Swim(b"payload"))
    }

    #[test]
    fn exactly_the_adjacent_modes_exchange_datagrams() {
        let modes = [PeerMode::Off, PeerMode::Accept, PeerMode::Send, PeerMode::Require];
        let arrives = |from, to| node(to, 1).open(&mut node(from, 1).seal(packet()).to_vec()) == Some(&packet()[..]);
        for a in modes {
            for b in modes {
                assert_eq!(arrives(a, b) && arrives(b, a), (a as u8).abs_diff(b as u8) <= 1, "{a:?} and {b:?}");
            }
        }
    }

    #[test]
    fn a_changed_truncated_or_foreign_datagram_is_dropped() {
        let member = node(PeerMode::Require, 1);
        let datagram = member.seal(packet());
        assert_eq!(node(PeerMode::Accept, 2).open(&mut datagram.to_vec()), None);
        for at in 0..datagram.len() {
            let mut changed = datagram.to_vec();
            changed[at] ^= 1;
            assert_eq!(member.open(&mut changed[..at]), None);
            assert_eq!(member.open(&mut changed), None);
        }
    }
}
