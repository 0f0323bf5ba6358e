//! The SWIM state machine: datagrams, timers and time go in; datagrams, events and a view come out.
//!
//! An *accusation* tells a suspect directly that it is suspected, so that it can *refute* that by
//! raising its refutation count, which the SWIM library `foca` calls its incarnation. Here an
//! *incarnation* is one run of a process, and a *generation* orders the identities of one node id.
//!
//! It owns no clock and no socket. The caller passes the time with every input, and calls
//! [`Swim::handle_timers`] when [`Swim::next_deadline`] is reached. After every input it collects
//! the outgoing datagrams, the events and the view. When datagrams and timers are due together, the
//! caller must pass the datagrams first, so that an ack that has already arrived does not count as
//! missing.

use super::codec::SwimCodec;
use super::health::LocalHealth;
use super::identity::GENERATION_MAX;
use super::leaving::{self, LeavingNodes};
use super::packet::{self, DropReason, Packet};
use super::report::Reporter;
use super::{GossipEvent, GossipIdentity, GossipProfile, Liveness, MembershipView};
use bytes::{Buf, Bytes};
use foca::{AccumulatingRuntime, Codec, Foca, Header, Incarnation, Member, Message, OwnedNotification, State, Timer};
use rand::SeedableRng;
use rand::rngs::SmallRng;
use rookery_raft::ids::{ClusterId, NodeId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// Node ids one node keeps track of. Datagrams that name more are dropped.
pub const MEMBERS_MAX: usize = 4096;
// A node whose identity was superseded takes a later one at most this often, so that two processes
// with the same node id cannot flood the cluster.
const RENEWAL_PAUSE: Duration = Duration::from_secs(1);

/// The configuration of a [`Swim`] state machine.
#[derive(Clone, Debug)]
pub struct SwimConfig {
    /// This node's identity.
    pub identity: GossipIdentity,
    /// The node's cluster. Datagrams from other clusters are dropped.
    pub cluster_id: ClusterId,
    /// Timings.
    pub profile: GossipProfile,
    /// The seed of the random number generator.
    pub seed: u64,
}

/// One node's SWIM state machine. It performs no I/O.
pub struct Swim {
    cluster_id: ClusterId,
    profile: GossipProfile,
    foca: Foca<GossipIdentity, SwimCodec, SmallRng, LeavingNodes>,
    effects: AccumulatingRuntime<GossipIdentity>,
    timers: Timers,
    outgoing: VecDeque<(SocketAddr, Bytes)>,
    seeds: BTreeMap<NodeId, SocketAddr>,
    leaving: LeavingNodes,
    // SWIM's members and their liveness as of the last input.
    seen: BTreeMap<NodeId, (GossipIdentity, Liveness)>,
    // The same members in the library's order, and whether each is leaving. The library does not
    // report all changes, and comparing two lists is much cheaper than a lookup per member.
    examined: Vec<(Member<GossipIdentity>, bool)>,
    accused: BTreeMap<NodeId, Accusation>,
    accusations: u64,
    health: LocalHealth,
    reporter: Reporter,
    // Late timers were postponed, and none has fired since.
    timers_postponed: bool,
    // Suspicions of this node with a lower refutation count have already been refuted.
    refuted_below: u16,
    renewed: Option<Instant>,
    cluster_size: usize,
    left: bool,
    /// Adjusts the delay of a periodic timer, so that it shares a wake-up with other timers.
    pub(super) align: fn(Duration) -> Duration,
}

enum SwimTimer {
    Foca(Timer<GossipIdentity>),
    /// Announces this node to the seeds that are not live members.
    Join,
    /// Notifies a suspect again, if this round of accusation is still current.
    Accuse {
        node_id: NodeId,
        round: u64,
    },
}

// A suspect that this node keeps notifying, and the refutation count that it is suspected at.
struct Accusation {
    suspect: GossipIdentity,
    refutations: u16,
    round: u64,
}

impl Swim {
    /// Creates a node that knows no members. It announces itself to its seeds once they are set.
    pub fn new(config: SwimConfig, now: Instant) -> Self {
        let SwimConfig { identity, cluster_id, profile, seed } = config;
        let leaving = LeavingNodes::default();
        let foca = Foca::with_custom_broadcast(
            identity,
            profile.config(1),
            SmallRng::seed_from_u64(seed),
            SwimCodec,
            leaving.clone(),
        );
        let mut timers = Timers::default();
        timers.add(now + profile.probe_period, SwimTimer::Join);
        Self {
            cluster_id,
            profile,
            foca,
            effects: AccumulatingRuntime::new(),
            timers,
            outgoing: VecDeque::new(),
            seeds: BTreeMap::new(),
            leaving,
            seen: BTreeMap::new(),
            examined: Vec::new(),
            accused: BTreeMap::new(),
            accusations: 0,
            health: LocalHealth::default(),
            reporter: Reporter::new(&profile, now),
            timers_postponed: false,
            refuted_below: 0,
            renewed: None,
            cluster_size: 1,
            left: false,
            align: |period| period,
        }
    }

    /// Replaces the seeds: the voters and registered brokers. This node announces itself
    /// periodically to each seed that is not a live member.
    pub(crate) fn set_seeds(&mut self, seeds: BTreeMap<NodeId, SocketAddr>, now: Instant) {
        self.seeds = seeds;
        self.announce_to_seeds();
        self.finish_input(now);
    }

    /// Processes a received datagram.
    ///
    /// # Errors
    /// Returns the reason if it drops the datagram.
    pub fn handle_datagram(&mut self, bytes: &[u8], now: Instant) -> Result<(), DropReason> {
        if self.left {
            return Ok(());
        }
        let handled = match packet::decode(self.cluster_id, bytes)? {
            Packet::Swim(payload) => self.handle_swim(payload, now),
            Packet::Superseded { node_id, generation } if node_id == self.node_id() => {
                self.supersede(generation, now);
                Ok(())
            }
            Packet::Accused { node_id, generation, refutations, accuser } => {
                self.refute_accusation(node_id, generation, refutations, accuser);
                Ok(())
            }
            Packet::Superseded { .. } => Err(DropReason::Malformed),
        };
        self.finish_input(now);
        handled
    }

    /// When the next timer is due.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.timers.next()
    }

    /// Fires the timers that are due. If they are late by more than a round trip, they are first
    /// postponed, once, by the lag plus a round trip. This process was paused, so acks may be
    /// waiting in the socket and other nodes must not be suspected.
    pub fn handle_timers(&mut self, now: Instant) {
        let Some(due) = self.timers.next().filter(|due| *due <= now) else { return };
        let lag = now.saturating_duration_since(due);
        let late = lag > self.profile.probe_rtt;
        if late {
            self.health.late(lag, self.profile.probe_period);
            if !self.timers_postponed {
                self.timers_postponed = true;
                self.timers.postpone(lag + self.profile.probe_rtt);
                return self.finish_input(now);
            }
        }
        self.timers_postponed = false;
        while let Some(timer) = self.timers.pop_due(now) {
            self.fire(timer, late, now);
        }
        self.finish_input(now);
    }

    /// Announces that this node is about to leave. It keeps responding to probes.
    pub fn announce_leaving(&mut self, now: Instant) {
        let mark = leaving::encode(self.foca.identity());
        let announced = self.foca.add_broadcast(&mark).and_then(|_| self.foca.gossip(&mut self.effects));
        expect_ok(announced);
        self.finish_input(now);
    }

    /// Notifies a few other nodes that this node is down, and then stops sending and responding
    /// permanently.
    pub fn leave(&mut self, now: Instant) {
        if !self.left {
            expect_ok(self.foca.leave_cluster(&mut self.effects));
            self.finish_input(now);
            self.left = true;
            self.timers = Timers::default();
        }
    }

    /// The next datagram to send, and its destination.
    pub fn pop_datagram(&mut self) -> Option<(SocketAddr, Bytes)> {
        self.outgoing.pop_front()
    }

    /// The next liveness change to report.
    pub fn pop_event(&mut self) -> Option<GossipEvent> {
        self.reporter.pop_event()
    }

    /// The view, if it has changed since the last call.
    pub(crate) fn take_view(&mut self) -> Option<MembershipView> {
        self.reporter.take_view()
    }

    /// The current view.
    pub fn view(&self) -> &MembershipView {
        self.reporter.view()
    }

    /// This node's current identity. Its generation grows when the node has to rejoin.
    pub fn identity(&self) -> &GossipIdentity {
        self.foca.identity()
    }

    /// Adds members without gossiping about them. For simulations; not a supported API.
    pub fn introduce(&mut self, others: impl Iterator<Item = GossipIdentity>, now: Instant) {
        let members = others.map(|identity| Member::new(identity, 0, State::Alive));
        let do_broadcast = false;
        expect_ok(self.foca.apply_many(members, do_broadcast, &mut self.effects));
        self.finish_input(now);
    }

    #[cfg(test)]
    pub(super) fn suspects(&self, node_id: NodeId) -> bool {
        self.accused.contains_key(&node_id)
    }

    fn node_id(&self) -> NodeId {
        self.foca.identity().node_id
    }

    fn handle_swim(&mut self, payload: &[u8], now: Instant) -> Result<(), DropReason> {
        let (sender, message) = self.inspect(payload, now)?;
        let handled = self.foca.handle_data(payload, &mut self.effects);
        if self.foca.iter_members().any(|member| *member.id() == sender) {
            self.reporter.record_contact(sender.node_id, now);
        }
        // After an ack this timer only does bookkeeping, which needs no wake-up of its own. If the
        // ack belongs to an earlier probe, the indirect probes start early, which is harmless.
        if matches!(message, Message::Ack(_))
            && let Some(timer) = self.timers.take_indirect_probe(&sender)
        {
            let late = false;
            self.fire(timer, late, now);
        }
        handled.map_err(|error| {
            tracing::debug!(%error, node = sender.node_id.0, "gossip datagram dropped");
            DropReason::Protocol
        })
    }

    // Checks a message before `foca` handles it, for what `foca` does not cover: the member limit,
    // outdated identities, and suspicions of this node.
    fn inspect(
        &mut self,
        mut payload: &[u8],
        now: Instant,
    ) -> Result<(GossipIdentity, Message<GossipIdentity>), DropReason> {
        let malformed = |_| DropReason::Malformed;
        let buf = &mut payload;
        let Header { src, message, .. } = SwimCodec.decode_header(&mut *buf).map_err(malformed)?;
        let mut new_members = usize::from(self.check_identity(&src, now)?);
        if message != Message::Broadcast && buf.remaining() >= 2 {
            for _ in 0..buf.get_u16() {
                let member = SwimCodec.decode_member(&mut *buf).map_err(malformed)?;
                if *member.id() == *self.foca.identity() {
                    if member.state() == State::Suspect {
                        self.note_suspicion(member.incarnation());
                    }
                } else if member.id().node_id == self.node_id() {
                    self.check_identity(member.id(), now)?;
                } else {
                    new_members += usize::from(!self.seen.contains_key(&member.id().node_id));
                }
            }
        }
        if self.seen.len() + new_members > MEMBERS_MAX { Err(DropReason::Members) } else { Ok((src, message)) }
    }

    // Returns whether the identity belongs to an unknown node. Fails if it is outdated, or if it
    // supersedes this node's own.
    fn check_identity(&mut self, identity: &GossipIdentity, now: Instant) -> Result<bool, DropReason> {
        let own = *self.foca.identity();
        if identity.node_id == own.node_id {
            if identity.incarnation != own.incarnation && identity.beats(&own) {
                // An earlier process of this node whose clock was ahead, or a second process with
                // the same node id.
                self.supersede(identity.generation, now);
                return Err(DropReason::Superseded);
            }
            return Ok(false);
        }
        match self.seen.get(&identity.node_id) {
            Some((known, _)) if known.incarnation != identity.incarnation && known.beats(identity) => {
                let packet = Packet::Superseded { node_id: known.node_id, generation: known.generation };
                self.outgoing.push_back((identity.address, packet::encode(self.cluster_id, &packet)));
                Err(DropReason::Superseded)
            }
            known => Ok(known.is_none()),
        }
    }

    fn supersede(&mut self, generation: u64, now: Instant) {
        let own = *self.foca.identity();
        let too_soon = self.renewed.is_some_and(|renewed| now.saturating_duration_since(renewed) < RENEWAL_PAUSE);
        if generation < own.generation || generation > GENERATION_MAX || too_soon {
            return;
        }
        tracing::warn!(
            node = own.node_id.0,
            generation = own.generation,
            known = generation,
            "gossip reports a newer incarnation of this node: the clock was set back, or the node id is used twice"
        );
        self.renewed = Some(now);
        self.refuted_below = 0;
        let next = GossipIdentity { generation: generation + 1, ..own };
        expect_ok(self.foca.change_identity(next, &mut self.effects));
        self.announce_to_seeds();
    }

    fn note_suspicion(&mut self, refutations: u16) {
        if refutations >= self.refuted_below {
            self.refuted_below = refutations.saturating_add(1);
            self.health.suspected();
        }
    }

    fn refute_accusation(&mut self, node_id: NodeId, generation: u64, refutations: u16, accuser: NodeId) {
        let own = *self.foca.identity();
        if (node_id, generation) != (own.node_id, own.generation) {
            return;
        }
        self.note_suspicion(refutations);
        let suspicion = std::iter::once(Member::new(own, refutations, State::Suspect));
        let do_broadcast = false;
        expect_ok(self.foca.apply_many(suspicion, do_broadcast, &mut self.effects));
        // Any message carries the refutation, but only an announce can be sent to a chosen node.
        if let Some((accuser, _)) = self.seen.get(&accuser) {
            expect_ok(self.foca.announce(*accuser, &mut self.effects));
        }
    }

    fn fire(&mut self, timer: SwimTimer, late: bool, now: Instant) {
        match timer {
            // foca would leave such a member alive, but still notify it that it is down.
            SwimTimer::Foca(Timer::ChangeSuspectToDown { member_id, incarnation, .. })
                if self.has_refuted(&member_id, incarnation) => {}
            SwimTimer::Foca(timer) => {
                if matches!(timer, Timer::ProbeRandomMember(_)) && !late {
                    self.health.on_time();
                }
                if let Err(error) = self.foca.handle_timer(timer, &mut self.effects) {
                    // `foca` recovers by itself. It returns the error in case the caller mishandled
                    // the timers.
                    tracing::debug!(%error, "gossip timer error");
                }
                self.drain_effects(now);
            }
            SwimTimer::Join => {
                self.announce_to_seeds();
                self.timers.add(now + (self.align)(self.profile.probe_period * 5), SwimTimer::Join);
            }
            SwimTimer::Accuse { node_id, round } => self.accuse(node_id, round, now),
        }
    }

    /// Whether `suspect` has refuted the suspicion of this incarnation, or has a new identity.
    fn has_refuted(&self, suspect: &GossipIdentity, incarnation: Incarnation) -> bool {
        !self.foca.iter_membership_state().any(|member| member.id() == suspect && member.incarnation() == incarnation)
    }

    fn announce_to_seeds(&mut self) {
        let absent = self.seeds.iter().filter(|(node_id, _)| {
            !matches!(self.seen.get(node_id), Some((_, Liveness::Alive | Liveness::Suspect | Liveness::Leaving)))
        });
        for (node_id, address) in absent {
            if *node_id != self.foca.identity().node_id {
                let seed = GossipIdentity::unknown(*node_id, *address);
                expect_ok(self.foca.announce(seed, &mut self.effects));
            }
        }
    }

    fn accuse(&mut self, node_id: NodeId, round: u64, now: Instant) {
        let Some(accusation) = self.accused.get(&node_id).filter(|accusation| accusation.round == round) else {
            return;
        };
        let packet = Packet::Accused {
            node_id,
            generation: accusation.suspect.generation,
            refutations: accusation.refutations,
            accuser: self.node_id(),
        };
        self.outgoing.push_back((accusation.suspect.address, packet::encode(self.cluster_id, &packet)));
        self.timers.add(now + self.profile.suspicion / 3, SwimTimer::Accuse { node_id, round });
    }

    // Runs after every input: collects `foca`'s effects and publishes what has changed.
    fn finish_input(&mut self, now: Instant) {
        self.drain_effects(now);
        self.scan_members(now);
        let size = self.foca.num_members() + 1;
        if size != self.cluster_size {
            self.cluster_size = size;
            expect_ok(self.foca.set_config(self.profile.config(size)));
        }
        self.reporter.observe(&self.seen, self.health, now);
    }

    fn drain_effects(&mut self, now: Instant) {
        while let Some((to, payload)) = self.effects.to_send() {
            self.outgoing.push_back((to.address, packet::encode(self.cluster_id, &Packet::Swim(&payload))));
        }
        while let Some((delay, timer)) = self.effects.to_schedule() {
            let delay = match timer {
                Timer::ProbeRandomMember(_) if self.health.is_healthy() => (self.align)(delay),
                Timer::PeriodicGossip(_) | Timer::PeriodicAnnounce(_) | Timer::PeriodicAnnounceDown(_) => {
                    (self.align)(delay)
                }
                Timer::ProbeRandomMember(_) | Timer::SendIndirectProbe { .. } | Timer::ChangeSuspectToDown { .. } => {
                    self.health.stretch(delay)
                }
                _ => delay,
            };
            self.timers.add(now + delay, SwimTimer::Foca(timer));
        }
        while let Some(notification) = self.effects.to_notify() {
            if let OwnedNotification::Rejoin(identity) = notification {
                tracing::info!(
                    generation = identity.generation,
                    "other nodes declared this node down; rejoining gossip"
                );
                self.refuted_below = 0;
            }
        }
    }

    fn scan_members(&mut self, now: Instant) {
        let own = self.node_id();
        let mut suspects = Vec::new();
        let mut count = 0;
        let any_leaves = !self.leaving.is_empty();
        // The library also keeps earlier identities of our own node id, as down.
        for member in self.foca.iter_membership_state().filter(|member| member.id().node_id != own) {
            count += 1;
            let is_leaving = any_leaves && self.leaving.contains(member.id());
            match self.examined.get_mut(count - 1) {
                Some((known, was_leaving)) if known == member && *was_leaving == is_leaving => continue,
                Some(entry) => *entry = (member.clone(), is_leaving),
                None => self.examined.push((member.clone(), is_leaving)),
            }
            let id = *member.id();
            self.reporter.mark_changed(id.node_id);
            let liveness = match member.state() {
                State::Down => Liveness::Down,
                _ if is_leaving => Liveness::Leaving,
                State::Suspect => Liveness::Suspect,
                State::Alive => Liveness::Alive,
            };
            match member.state() {
                State::Suspect => suspects.push((id, member.incarnation())),
                State::Alive | State::Down => drop(self.accused.remove(&id.node_id)),
            }
            self.seen.insert(id.node_id, (id, liveness));
        }
        self.examined.truncate(count);
        if count < self.seen.len() {
            self.drop_removed_members();
        }
        for (suspect, refutations) in suspects {
            self.suspect(suspect, refutations, now);
        }
    }

    // Drops the state of members that `foca` has removed.
    fn drop_removed_members(&mut self) {
        let kept: BTreeSet<NodeId> = self.foca.iter_membership_state().map(|member| member.id().node_id).collect();
        let gone: Vec<NodeId> = self.seen.keys().filter(|node_id| !kept.contains(node_id)).copied().collect();
        for node_id in gone {
            self.seen.remove(&node_id);
            self.accused.remove(&node_id);
            self.leaving.forget(node_id);
        }
    }

    fn suspect(&mut self, suspect: GossipIdentity, refutations: u16, now: Instant) {
        match self.accused.get_mut(&suspect.node_id) {
            Some(known) => (known.suspect, known.refutations) = (suspect, refutations),
            None => {
                self.accusations += 1;
                let round = self.accusations;
                self.accused.insert(suspect.node_id, Accusation { suspect, refutations, round });
                self.accuse(suspect.node_id, round, now);
            }
        }
    }
}

// These calls cannot fail: `foca`'s errors concern received bytes, and this node's own messages
// encode, fit and follow its rules.
fn expect_ok<T>(result: Result<T, foca::Error>) {
    if let Err(error) = result {
        tracing::error!(%error, "the gossip library rejected a valid call");
        debug_assert!(false, "the gossip library refused a sound call: {error}");
    }
}

/// Timers ordered by deadline. Ties follow `foca`'s own order, then insertion order.
#[derive(Default)]
struct Timers {
    queue: BTreeMap<(Instant, u8, u64), SwimTimer>,
    sequence: u64,
}

impl Timers {
    fn add(&mut self, at: Instant, timer: SwimTimer) {
        let rank = match &timer {
            SwimTimer::Foca(Timer::SendIndirectProbe { .. }) => 0,
            SwimTimer::Foca(Timer::ProbeRandomMember(_)) => 1,
            SwimTimer::Foca(Timer::ChangeSuspectToDown { .. }) => 2,
            _ => 3,
        };
        self.sequence += 1;
        self.queue.insert((at, rank, self.sequence), timer);
    }

    fn next(&self) -> Option<Instant> {
        self.queue.first_key_value().map(|((at, ..), _)| *at)
    }

    fn pop_due(&mut self, now: Instant) -> Option<SwimTimer> {
        self.next().filter(|at| *at <= now)?;
        self.queue.pop_first().map(|(_, timer)| timer)
    }

    fn take_indirect_probe(&mut self, member: &GossipIdentity) -> Option<SwimTimer> {
        let (&key, _) = self.queue.iter().find(|(_, timer)| match timer {
            SwimTimer::Foca(Timer::SendIndirectProbe { probed_id, .. }) => probed_id == member,
            _ => false,
        })?;
        self.queue.remove(&key)
    }

    fn postpone(&mut self, by: Duration) {
        self.queue = std::mem::take(&mut self.queue)
            .into_iter()
            .map(|((at, rank, sequence), timer)| ((at + by, rank, sequence), timer))
            .collect();
    }
}
