//! SWIM: who seems to be there, within a few hundred milliseconds.
//!
//! | file | what it holds |
//! |---|---|
//! | `identity` | a process in the eyes of the gossip: node id, incarnation, generation, address |
//! | `codec` | the bytes of SWIM messages, for the `foca` library |
//! | `packet` | the envelope of a datagram: magic, version, cluster id, checksum |
//! | `signature` | authenticates datagrams with the cluster secret |
//! | [`profile`](GossipProfile) | timings, and how they grow with the cluster |
//! | [`membership`](MembershipView) | what is published: liveness by node, and the events |
//! | `leaving` | our broadcast "I am about to leave" |
//! | `health` | how far this node trusts itself (Lifeguard) |
//! | `report` | the guards between what SWIM thinks and what is published |
//! | [`swim`](Swim) | the core: datagrams, timers, time and randomness go in; datagrams and events come out |
//! | [`driver`](Gossip) | a UDP socket and one task around the core |
//!
//! **In:** datagrams of other nodes, seeds. **Out:** a [`MembershipView`] on a watch channel, [`GossipEvent`]s on a bounded channel.
//! **Never:** a decision. The active controller takes an event as a suspicion, verifies it, and alone may fence. With gossip switched
//! off, or lying, the cluster is slower, never wrong.
//!
//! # How it works
//!
//! The protocol is SWIM (Das, Gupta, Motivala 2002) with suspicion, by the library `foca`: each period a node pings one other; no answer
//! within a round trip makes up to three others ping it too; still none by the end of the period makes it *suspect*, and a suspect that does not
//! refute within the suspicion time is *down*. News travel piggybacked. `foca` tells only up and down, so suspicion and refutation are found by
//! comparing its members with what was last published.
//! A suspect is told so directly by everybody who hears of it, and answers who told it (Lifeguard's buddy system, one step further: the library
//! cannot choose what it piggybacks for whom). Measured in the simulation at 30 % loss, ten nodes: 40 % fewer false convictions, 37 % fewer suspicions.
//!
//! # States of a node, as published
//!
//! ```text
//!            ┌──────── heard from again, or refuted ────────┐
//!            ▼                                              │
//! (new) ─▶ Alive ──probes unanswered──▶ Suspect ──not refuted──▶ Down ──▶ (forgotten after an hour)
//!            │                              │               ▲  │
//!            └─its broadcast─▶ Leaving ◀────┘               │  └─ a later generation ─▶ Alive
//!                                 └───── left, or not heard ┘
//! ```
//!
//! Another incarnation of the same node id is two events: Down for the old one, then Alive for the new one.
//!
//! # Invariants
//!
//! 1. One entry per node id; among identities of one node id the higher (generation, incarnation, address) wins everywhere, so all nodes agree
//!    on the survivor in whatever order they hear of both.
//! 2. Suspect and Down are published only while this node trusts itself: its timers run on time, nobody else suspects it, and it has heard
//!    somebody other than the accused since the probe failed. Until then they are held back, and dropped if SWIM changes its mind. Good news
//!    are never held back.
//! 3. Time that this process did not run does not count against anybody: timers that come late are moved by as much, once, before they fire.
//! 4. Memory is bounded: [`MEMBERS_MAX`] node ids, one entry each; datagrams above [`PACKET_MAX`] bytes are dropped unread.
//! 5. The core owns no clock, socket, thread or randomness of its own, and its maps are ordered: the same inputs give the same outputs.
//!
//! In a cluster of two nobody can be heard besides the accused, so nothing is ever reported there: heartbeats decide.
//!
//! A key for HMAC has its place: bit 0 of the envelope's flags will mean "a 32-byte HMAC-SHA-256 of all that precedes it follows". This
//! version sets no flag and drops datagrams with any, so that keyed and keyless nodes cannot half understand each other. Until then the gossip port belongs on a network
//! of its own; forged datagrams can make the cluster slower, and cannot make it lose or fork anything.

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
pub use packet::{Dropped, PACKET_MAX};
pub use profile::GossipProfile;
pub use signature::Signatures;
pub use swim::{MEMBERS_MAX, Swim, SwimConfig};
