//! SWIM failure detection: notices within a few hundred milliseconds that a node may be down.
//!
//! | file | what it holds |
//! |---|---|
//! | `identity` | the identity of a process: node id, incarnation, generation, address |
//! | `codec` | the wire format of SWIM messages, for the `foca` library |
//! | `packet` | the envelope of a datagram: magic, version, cluster id, checksum |
//! | `signature` | authenticates datagrams with the cluster secret |
//! | [`profile`](GossipProfile) | timings, and how they grow with the cluster |
//! | [`membership`](MembershipView) | what is published: liveness by node, and the events |
//! | `leaving` | the broadcast that announces a node's shutdown |
//! | `health` | this node's own health score (Lifeguard) |
//! | `report` | the checks that a SWIM state change must pass before it is published |
//! | [`swim`](Swim) | the state machine: datagrams, timers, time and randomness go in; datagrams and events come out |
//! | [`driver`](Gossip) | runs the state machine in one task over a UDP socket |
//!
//! **In:** datagrams from other nodes, and seeds. **Out:** a [`MembershipView`] on a watch channel,
//! and [`GossipEvent`]s on a bounded channel. **Never:** a decision. The active controller treats
//! an event as a suspicion and verifies it; only the controller may fence a broker. If gossip is
//! off or wrong, the cluster reacts more slowly but stays correct.
//!
//! # How it works
//!
//! The protocol is SWIM (Das, Gupta, Motivala 2002) with suspicion, implemented by the `foca`
//! library. In each period a node pings one other node. If no ack arrives within a round trip, it
//! has up to three other nodes ping the target too. If there is still no ack at the end of the
//! period, the target becomes *suspect*. A suspect that does not refute within the suspicion time
//! is *down*. Updates are piggybacked on other messages.
//!
//! `foca` reports only up and down, so this crate detects suspicions and refutations by comparing
//! `foca`'s members with what it last published. Every node that learns of a suspicion notifies the
//! suspect directly, and the suspect responds to that node. This extends Lifeguard's buddy system,
//! because `foca` cannot choose which updates it piggybacks for which recipient. In the simulation,
//! with ten nodes and 30 % packet loss, it gives 40 % fewer nodes wrongly declared down and 37 %
//! fewer suspicions.
//!
//! # States of a node, as published
//!
//! ```text
//!            ┌──────── heard from again, or refuted ────────┐
//!            ▼                                              │
//! (new) ─▶ Alive ──probes unanswered──▶ Suspect ──not refuted──▶ Down ──▶ (removed after an hour)
//!            │                              │               ▲  │
//!            └─its broadcast─▶ Leaving ◀────┘               │  └─ a later generation ─▶ Alive
//!                                 └───── left, or not heard ┘
//! ```
//!
//! A new incarnation of a node id causes two events: Down for the old one, then Alive for the new
//! one.
//!
//! # Invariants
//!
//! 1. There is one entry per node id. Of two identities with the same node id, the higher
//!    (generation, incarnation, address) wins on every node, so all nodes agree regardless of the
//!    order in which they learn of the two.
//! 2. Suspect and Down are published only while this node is healthy (its timers run on time and no
//!    other node suspects it), and only if it has heard from a node other than the suspect since
//!    the probe failed. Until then they are held back, and they are dropped if SWIM withdraws them.
//!    Alive and Leaving are never held back.
//! 3. Time during which this process was paused does not count against other nodes: late timers are
//!    postponed by the lag, once, before they fire.
//! 4. Memory is bounded: [`MEMBERS_MAX`] node ids, one entry each; datagrams above [`PACKET_MAX`]
//!    bytes are dropped unread.
//! 5. The state machine has no clock, socket, thread or entropy source of its own, and its maps are
//!    ordered. The same inputs give the same outputs.
//!
//! In a cluster of two, no third node can be heard from, so no failure is ever reported. Heartbeats
//! detect failures there.
//!
//! Bit 0 of the envelope's flags means that a 32-byte HMAC-SHA-256 of all preceding bytes follows
//! (see `signature`). Datagrams with any other flag are dropped. Without `peer.security=require`,
//! unsigned datagrams are accepted, so the gossip port belongs on a private network. Forged
//! datagrams can slow the cluster down, but cannot make it lose data or diverge.

mod codec;
mod driver;
mod health;
mod identity;
mod leaving;
mod membership;
mod packet;
mod profile;
mod report;
mod signature;
#[cfg(test)]
mod simulation;
mod swim;

pub use driver::{DatagramSocket, Gossip, GossipConfig};
pub use identity::GossipIdentity;
pub use membership::{GossipEvent, Liveness, MemberStatus, MembershipView};
pub use packet::{DropReason, PACKET_MAX};
pub use profile::GossipProfile;
pub use signature::Signatures;
pub use swim::{MEMBERS_MAX, Swim, SwimConfig};
