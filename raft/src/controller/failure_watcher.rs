//! The active controller's failure detector: declares a broker dead before its session expires.
//!
//! The watcher does no I/O. It takes [`Evidence`] and the time, and returns [`WatchAction`]s; its
//! owner sends the pings and proposes the fencing. Gossip, a closed connection or missed heartbeats
//! only make a broker *suspected*, and pings then confirm or refute that. The session timeout
//! covers every failure that the watcher leaves undecided.
//!
//! # States of a broker
//!
//! A broker is *silent* after three heartbeat intervals without a heartbeat.
//!
//! | from | to | when |
//! |---|---|---|
//! | trusted | suspected: pinged at 0, 100 and 200 ms | its connection closes, gossip suspects it, it is silent, or it was the previous quorum leader |
//! | suspected | trusted | it sends a heartbeat, or the same incarnation responds to a ping |
//! | suspected | dead | another incarnation responds to a ping |
//! | suspected | dead | a ping is refused, and the broker is silent or its connection has closed |
//! | suspected | dead, unless a guard applies | no ping gets a response within 400 ms, and the broker is silent |
//!
//! A refused ping suggests that no process listens at the registered address, but a firewall can
//! refuse connections too. So it needs a second, independent signal: silence, or the abrupt end of
//! the last connection with that incarnation. That connection may carry any kind of traffic, and
//! may have ended before this node became active. A new controller depends on this to detect the
//! death of its predecessor, which never sent it a heartbeat. It also continues the suspicion that
//! it formed as a follower ([`super::leader_watch`]).
//!
//! A broker that has not found the new controller yet is silent too, but responds to pings. A
//! restarting broker refuses them, but then the fenced incarnation has really ended.
//!
//! # Guards against false positives
//!
//! - **Watcher paused.** A watcher that did not run for three intervals has processed no
//!   heartbeats, so it drops all suspicions. Only [`FailureWatcher::tick`] can detect such a pause,
//!   so only it evaluates silence. A new watcher measures silence from its own start.
//! - **Lease lapsed.** A controller without its lease refuses heartbeats, so that time does not
//!   count as silence ([`FailureWatcher::discount_standby_time`]).
//! - **Controller isolated.** If more than half of the unfenced brokers are silent, this
//!   node is more likely the one that is cut off, and silence alone fences no broker. A refused
//!   ping or another incarnation still does, because the remote host has responded. Brokers that
//!   are cut off together fall silent, and return, up to an interval apart. So for this guard a
//!   broker counts as silent unless it was heard after the suspect's first missed heartbeat, and
//!   when the guard ends, every suspect is pinged again.
//! - **One proposal at a time.** Without a majority, a fencing proposal can stay uncommitted
//!   indefinitely. The watcher repeats it for a broker epoch only after the response and a backoff,
//!   which doubles from 50 ms to one second.
//! - **Flapping.** A broker that was fenced for silence and returned in the same epoch was not
//!   dead. It is not fenced for silence again within ten seconds, so that it does not cause a
//!   failover each time.
//!
//! # The exception to the flapping guard
//!
//! The guard is for a broker whose machine repeatedly stalls for slightly more than the 0.7 s that
//! detection takes. Each such fencing is outdated when it is written, and costs more than it saves.
//! But a broker that hangs, resumes and hangs again should be fenced again. Otherwise its
//! partitions are unavailable until its session expires, for up to three seconds. So the guard does
//! not apply if both of these are true:
//!
//! - The first outage was real: the broker stayed silent for at least one second after it was
//!   declared dead. That is longer than a late response takes, and breaks the cluster's failover
//!   target whatever its cause.
//! - Gossip reports the same incarnation as down. Gossip has its own network paths
//!   (datagrams, and indirect probes through other nodes) and its own guard against a slow
//!   observer, and withdraws a report that the node refutes. So a controller that lags, or is cut
//!   off from one broker, does not repeat its error within ten seconds.
//!
//! Such a broker is silent for at least 1.7 s each time, so it is fenced at most five times in ten
//! seconds. A new broker epoch or a new controller resets the guard.

use crate::ids::{BrokerEpoch, IncarnationId, NodeId};
use crate::image::ClusterImage;
use crate::record::{FenceReason, Finding, Observation};
use std::collections::BTreeMap;
use std::time::Duration;

/// The watcher's intervals and timeouts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailureWatcherConfig {
    /// How often brokers send heartbeats.
    pub heartbeat_interval: Duration,
    /// When pings are sent, measured from the start of a suspicion.
    pub pings_at: [Duration; 3],
    /// How long a suspected broker has to respond to a ping.
    pub ping_timeout: Duration,
    /// The initial backoff between the response to a fencing proposal and the next proposal for
    /// that broker epoch. It doubles each time.
    pub propose_again_after: Duration,
    /// The maximum of that backoff.
    pub propose_again_after_max: Duration,
    /// The minimum time between two fencings for silence in one broker epoch.
    pub refence_after: Duration,
    /// An outage counts as real if the broker stays silent this long after it was declared dead.
    pub real_outage_min: Duration,
}

impl Default for FailureWatcherConfig {
    fn default() -> Self {
        Self {
            heartbeat_interval: Duration::from_millis(100),
            pings_at: [Duration::ZERO, Duration::from_millis(100), Duration::from_millis(200)],
            ping_timeout: Duration::from_millis(400),
            propose_again_after: Duration::from_millis(50),
            propose_again_after_max: Duration::from_secs(1),
            refence_after: Duration::from_secs(10),
            real_outage_min: Duration::from_secs(1),
        }
    }
}

/// A signal that a broker is dead or alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Evidence {
    /// The last open connection with the process, for any kind of traffic, ended without an orderly
    /// close.
    ConnectionClosed {
        /// The broker.
        id: NodeId,
        /// The incarnation at the other end of the connection.
        incarnation: IncarnationId,
    },
    /// Gossip suspects this incarnation.
    GossipSuspects {
        /// The broker.
        id: NodeId,
        /// The suspected incarnation.
        incarnation: IncarnationId,
    },
    /// Gossip has declared this incarnation down, because it did not refute a suspicion in time.
    GossipHoldsDown {
        /// The broker.
        id: NodeId,
        /// The incarnation that is down.
        incarnation: IncarnationId,
    },
    /// The broker's node led the quorum until the voters elected this node.
    WasDeposed {
        /// The broker, in any epoch.
        id: NodeId,
    },
    /// The host refused the connection for a ping.
    PingRefused {
        /// The broker.
        id: NodeId,
        /// The broker epoch from [`WatchAction::Ping`].
        epoch: BrokerEpoch,
    },
    /// A process responded to a ping.
    PingResponse {
        /// The broker.
        id: NodeId,
        /// The incarnation that responded.
        incarnation: IncarnationId,
    },
}

/// An action for the watcher's owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchAction {
    /// Ping the broker now, on a separate connection, and report the result as [`Evidence`].
    Ping {
        /// The broker.
        id: NodeId,
        /// The suspected broker epoch, for [`Evidence::PingRefused`].
        epoch: BrokerEpoch,
    },
    /// The broker is dead: propose [`super::ControllerRequest::FenceBroker`].
    Fence {
        /// The broker.
        id: NodeId,
        /// The broker epoch to fence.
        epoch: BrokerEpoch,
        /// The evidence.
        why: FenceReason,
    },
}

/// The pings to a suspected broker, which has not responded to any of them yet.
#[derive(Clone, Debug)]
pub(super) struct Probe {
    pub(super) opened: Duration,
    pub(super) pings_sent: usize,
    pub(super) refused: bool,
}

impl Probe {
    pub(super) fn open(now: Duration) -> Self {
        Self { opened: now, pings_sent: 0, refused: false }
    }
}

/// When fencing may be proposed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Proposal {
    /// From this time on.
    AllowedFrom(Duration),
    /// Not until the last proposal has its response, or the image shows the broker as fenced.
    InFlight,
}

/// The watcher's state for one broker epoch.
#[derive(Clone, Debug)]
struct WatchedBroker {
    epoch: BrokerEpoch,
    incarnation: IncarnationId,
    /// Whether the broker is unfenced in the image. Fenced brokers are not checked.
    unfenced: bool,
    last_heartbeat: Duration,
    connection_closed: bool,
    probe: Option<Probe>,
    /// Whether it was silent at the last tick.
    silent: bool,
    /// Whether gossip has declared it down since its last heartbeat or ping response.
    is_down_in_gossip: bool,
    fenced_for_silence: Option<Outage>,
    proposal: Proposal,
    /// The backoff after the next response to a proposal.
    backoff: Duration,
}

/// An outage for which a broker was declared dead by silence.
#[derive(Clone, Copy, Debug)]
struct Outage {
    declared_dead: Duration,
    /// The time of its first heartbeat or ping response afterwards.
    back: Option<Duration>,
}

/// Watches the brokers for one active controller.
#[derive(Debug)]
pub struct FailureWatcher {
    config: FailureWatcherConfig,
    own_id: NodeId,
    brokers: BTreeMap<NodeId, WatchedBroker>,
    last_tick: Duration,
    /// Whether most brokers were silent at the last tick.
    was_isolated: bool,
    findings: Findings,
}

/// Observations for the event log and metrics, counted by broker and kind.
#[derive(Debug, Default)]
struct Findings(BTreeMap<(NodeId, Finding), Observation>);

impl Findings {
    fn note(&mut self, broker: NodeId, epoch: BrokerEpoch, finding: Finding) {
        tracing::debug!(broker = broker.0, epoch = epoch.0, finding = finding.name(), "seen");
        let nothing = Observation { broker, epoch, finding, count: 0 };
        let seen = self.0.entry((broker, finding)).or_insert(nothing);
        seen.epoch = epoch;
        seen.count = seen.count.saturating_add(1);
    }
}

impl FailureWatcher {
    /// A watcher for a controller that has just become active. It never suspects `own_id`.
    pub fn new(config: FailureWatcherConfig, own_id: NodeId, now: Duration) -> Self {
        Self {
            config,
            own_id,
            brokers: BTreeMap::new(),
            last_tick: now,
            was_isolated: false,
            findings: Findings::default(),
        }
    }

    /// Updates the watched brokers. Call after every metadata update that changes a broker.
    pub fn on_cluster(&mut self, cluster: &ClusterImage, now: Duration) {
        self.brokers.retain(|id, watched| cluster.broker(*id).is_some_and(|b| b.epoch() == watched.epoch));
        for broker in cluster.brokers() {
            let watched = self.brokers.entry(broker.id()).or_insert_with(|| WatchedBroker {
                epoch: broker.epoch(),
                incarnation: broker.record.incarnation,
                unfenced: false,
                last_heartbeat: now,
                connection_closed: false,
                probe: None,
                silent: false,
                is_down_in_gossip: false,
                fenced_for_silence: None,
                proposal: Proposal::AllowedFrom(now),
                backoff: self.config.propose_again_after,
            });
            let unfenced = !broker.fenced;
            if unfenced && !watched.unfenced {
                watched.last_heartbeat = now;
            }
            watched.unfenced = unfenced;
            if !unfenced {
                watched.probe = None;
                watched.proposal = Proposal::AllowedFrom(now);
                watched.backoff = self.config.propose_again_after;
            }
        }
    }

    /// Resumes a probe that this node began as a follower. `heard` is the time of the broker's last
    /// message.
    pub(super) fn continue_probe(&mut self, id: NodeId, epoch: BrokerEpoch, heard: Duration, probe: Probe) {
        let own_id = self.own_id;
        let watched = self.brokers.get_mut(&id).filter(|w| w.unfenced && w.epoch == epoch && id != own_id);
        if let Some(watched) = watched {
            watched.last_heartbeat = heard;
            watched.probe = Some(probe);
            self.findings.note(id, epoch, Finding::Deposed);
        }
    }

    /// Returns the observations since the last call, with their counts.
    pub fn take_findings(&mut self) -> Vec<Observation> {
        std::mem::take(&mut self.findings.0).into_values().collect()
    }

    /// Records a heartbeat, which ends any suspicion of that broker epoch.
    pub fn on_heartbeat(&mut self, id: NodeId, epoch: BrokerEpoch, now: Duration) {
        if let Some(watched) = self.brokers.get_mut(&id).filter(|w| w.epoch == epoch) {
            watched.last_heartbeat = now;
            watched.connection_closed = false;
            watched.note_alive(now);
            if watched.probe.take().is_some() {
                self.findings.note(id, epoch, Finding::Acquitted);
            }
        }
    }

    /// Excludes `since..now` from all timers. The controller had no lease then, so it refused
    /// heartbeats and did not call [`Self::tick`].
    pub fn discount_standby_time(&mut self, since: Duration, now: Duration) {
        let gap = now.saturating_sub(since);
        let later = |at: Duration| (at + gap).min(now);
        self.last_tick = later(self.last_tick);
        for watched in self.brokers.values_mut() {
            watched.last_heartbeat = later(watched.last_heartbeat);
            if let Some(probe) = &mut watched.probe {
                probe.opened = later(probe.opened);
            }
        }
    }

    /// Records that a fencing proposal was committed or refused, and starts the backoff.
    pub fn on_fence_response(&mut self, id: NodeId, epoch: BrokerEpoch, now: Duration) {
        if let Some(watched) =
            self.brokers.get_mut(&id).filter(|w| w.epoch == epoch && w.proposal == Proposal::InFlight)
        {
            watched.proposal = Proposal::AllowedFrom(now + watched.backoff);
            watched.backoff = (watched.backoff * 2).min(self.config.propose_again_after_max);
        }
    }

    /// Records evidence, and returns the actions that it triggers.
    pub fn on_evidence(&mut self, evidence: Evidence, now: Duration) -> Vec<WatchAction> {
        let (id, is_current) = match evidence {
            Evidence::PingRefused { id, epoch } => (id, self.brokers.get(&id).is_some_and(|w| w.epoch == epoch)),
            Evidence::ConnectionClosed { id, incarnation }
            | Evidence::GossipSuspects { id, incarnation }
            | Evidence::GossipHoldsDown { id, incarnation } => {
                (id, self.brokers.get(&id).is_some_and(|w| w.incarnation == incarnation))
            }
            Evidence::PingResponse { id, .. } | Evidence::WasDeposed { id } => (id, true),
        };
        if !is_current || id == self.own_id {
            return vec![];
        }
        let Some(watched) = self.brokers.get_mut(&id).filter(|w| w.unfenced) else { return vec![] };
        let may_declare_dead = watched.may_be_declared_dead(now);
        match evidence {
            Evidence::ConnectionClosed { .. } => {
                if !std::mem::replace(&mut watched.connection_closed, true) {
                    self.findings.note(id, watched.epoch, Finding::ConnectionClosed);
                }
                if may_declare_dead && watched.probe.as_ref().is_some_and(|probe| probe.refused) {
                    return vec![declare_dead(id, watched, FenceReason::ConnectionClosedAndRefused)];
                }
                start_probe(watched, now);
            }
            Evidence::GossipSuspects { .. } | Evidence::GossipHoldsDown { .. } => {
                watched.is_down_in_gossip |= matches!(evidence, Evidence::GossipHoldsDown { .. });
                start_probe(watched, now);
                self.findings.note(id, watched.epoch, Finding::SuspectedByGossip);
            }
            Evidence::WasDeposed { .. } => {
                start_probe(watched, now);
                self.findings.note(id, watched.epoch, Finding::Deposed);
            }
            Evidence::PingRefused { .. } => {
                if may_declare_dead && watched.connection_closed {
                    return vec![declare_dead(id, watched, FenceReason::ConnectionClosedAndRefused)];
                }
                if let Some(probe) = &mut watched.probe {
                    probe.refused = true;
                }
            }
            Evidence::PingResponse { incarnation, .. } if incarnation != watched.incarnation => {
                if may_declare_dead {
                    return vec![declare_dead(id, watched, FenceReason::OtherIncarnationAnswered)];
                }
            }
            Evidence::PingResponse { .. } => {
                watched.note_alive(now);
                if watched.probe.take().is_some() {
                    self.findings.note(id, watched.epoch, Finding::Acquitted);
                }
            }
        }
        self.due_pings(id, now)
    }

    /// Whether [`Self::tick`] has nothing to do for a heartbeat interval, unless evidence arrives.
    pub fn is_idle(&self, now: Duration) -> bool {
        let mut watched = self.brokers.iter().filter(|(id, broker)| broker.unfenced && **id != self.own_id);
        watched.all(|(_, broker)| {
            broker.probe.is_none() && now.saturating_sub(broker.last_heartbeat) <= self.config.heartbeat_interval * 2
        })
    }

    /// Checks the timers, and returns the actions that are due. Call about every 20 ms, or once per
    /// heartbeat interval while [`Self::is_idle`].
    pub fn tick(&mut self, now: Duration) -> Vec<WatchAction> {
        let silence = self.config.heartbeat_interval * 3;
        let own_lag = now.saturating_sub(self.last_tick);
        self.last_tick = now;
        if own_lag > silence {
            tracing::warn!(?own_lag, "the failure detector was paused or overloaded; discarding all suspicions");
            for watched in self.brokers.values_mut() {
                watched.last_heartbeat = now;
                watched.probe = None;
            }
            self.findings.note(self.own_id, BrokerEpoch::UNKNOWN, Finding::WatcherLagged);
            return vec![];
        }
        let silent = |w: &WatchedBroker| now.saturating_sub(w.last_heartbeat) > silence;
        let is_checked = |id: &NodeId, w: &WatchedBroker| w.unfenced && *id != self.own_id;
        let is_isolated = self.are_most(silent);
        if std::mem::replace(&mut self.was_isolated, is_isolated) && !is_isolated {
            for watched in self.brokers.values_mut() {
                watched.probe.take_if(|probe| !probe.refused);
            }
        }
        let mut actions = Vec::new();
        let ids: Vec<NodeId> = self.brokers.iter().filter(|(id, w)| is_checked(id, w)).map(|(id, _)| *id).collect();
        for id in ids {
            let Some(watched) = self.brokers.get_mut(&id) else { continue };
            let was_silent = watched.silent;
            watched.silent = silent(watched);
            if watched.silent && !was_silent {
                self.findings.note(id, watched.epoch, Finding::Silent);
            }
            if !watched.may_be_declared_dead(now) {
                continue;
            }
            if watched.silent {
                start_probe(watched, now);
                if watched.probe.as_ref().is_some_and(|probe| probe.refused) {
                    actions.push(declare_dead(id, watched, FenceReason::SilentAndRefused));
                    continue;
                }
            }
            let waited = watched.probe.as_ref().map(|probe| now.saturating_sub(probe.opened));
            if waited.is_some_and(|waited| waited >= self.config.ping_timeout) {
                actions.extend(self.on_ping_timeout(id, now, silence, is_isolated));
            } else {
                actions.extend(self.due_pings(id, now));
            }
        }
        actions
    }

    /// Whether more than half of the unfenced brokers are `silent`. This node never is.
    fn are_most(&self, silent: impl Fn(&WatchedBroker) -> bool) -> bool {
        let unfenced = || self.brokers.iter().filter(|(_, watched)| watched.unfenced);
        unfenced().filter(|(id, watched)| **id != self.own_id && silent(watched)).count() * 2 > unfenced().count()
    }

    /// Closes a suspicion whose pings timed out. Fences a silent broker unless a guard applies.
    fn on_ping_timeout(
        &mut self,
        id: NodeId,
        now: Duration,
        silence: Duration,
        is_isolated: bool,
    ) -> Option<WatchAction> {
        let FailureWatcherConfig { refence_after, real_outage_min, heartbeat_interval, .. } = self.config;
        // Half an interval allows for late heartbeats.
        let missed = self.brokers.get(&id)?.last_heartbeat + heartbeat_interval * 3 / 2;
        let silent_before = missed.max(now.saturating_sub(silence));
        let is_isolated = is_isolated || self.are_most(|other| other.last_heartbeat < silent_before);
        let watched = self.brokers.get_mut(&id)?;
        watched.probe = None;
        if now.saturating_sub(watched.last_heartbeat) <= silence {
            return None;
        }
        if is_isolated {
            self.findings.note(id, watched.epoch, Finding::HeldBackLonely);
            return None;
        }
        let recently = |outage: Outage| now.saturating_sub(outage.declared_dead) < refence_after;
        let again = watched.fenced_for_silence.filter(|outage| recently(*outage));
        if again.is_some_and(|outage| !(watched.is_down_in_gossip && outage.was_real(real_outage_min))) {
            self.findings.note(id, watched.epoch, Finding::HeldBackAgain);
            return None;
        }
        watched.fenced_for_silence = Some(Outage { declared_dead: now, back: None });
        Some(declare_dead(id, watched, FenceReason::SilentAndPingsUnanswered))
    }

    fn due_pings(&mut self, id: NodeId, now: Duration) -> Vec<WatchAction> {
        let Some(watched) = self.brokers.get_mut(&id) else { return vec![] };
        let epoch = watched.epoch;
        let Some(probe) = &mut watched.probe else { return vec![] };
        let elapsed = now.saturating_sub(probe.opened);
        let due = self.config.pings_at.iter().filter(|at| **at <= elapsed).count();
        // If several pings are overdue, one replaces them.
        let send = due > probe.pings_sent;
        probe.pings_sent = due.max(probe.pings_sent);
        if send { vec![WatchAction::Ping { id, epoch }] } else { vec![] }
    }
}

impl WatchedBroker {
    fn may_be_declared_dead(&self, now: Duration) -> bool {
        matches!(self.proposal, Proposal::AllowedFrom(from) if now >= from)
    }

    fn note_alive(&mut self, now: Duration) {
        self.is_down_in_gossip = false;
        if let Some(outage) = &mut self.fenced_for_silence {
            outage.back.get_or_insert(now);
        }
    }
}

impl Outage {
    fn was_real(&self, real_outage_min: Duration) -> bool {
        self.back.is_some_and(|back| back.saturating_sub(self.declared_dead) >= real_outage_min)
    }
}

fn start_probe(watched: &mut WatchedBroker, now: Duration) {
    watched.probe.get_or_insert(Probe::open(now));
}

fn declare_dead(id: NodeId, watched: &mut WatchedBroker, why: FenceReason) -> WatchAction {
    tracing::info!(broker = id.0, epoch = watched.epoch.0, %why, "broker declared dead");
    watched.probe = None;
    watched.proposal = Proposal::InFlight;
    WatchAction::Fence { id, epoch: watched.epoch, why }
}

#[cfg(test)]
mod tests {
    use super::super::leader_watch::{FollowedLeader, LeaderWatch};
    use super::*;
    use crate::delta::MetadataDelta;
    use crate::ids::{ClusterId, MetadataOffset};
    use crate::image::MetadataImage;
    use crate::record::{Address, Formation, MetadataRecord, RegisterBroker};
    use uuid::Uuid;

    fn ms(n: u64) -> Duration {
        Duration::from_millis(n)
    }

    fn incarnation(id: i32) -> IncarnationId {
        IncarnationId(Uuid::from_u128(id as u128))
    }

    fn cluster(ids: std::ops::RangeInclusive<i32>, fenced: &[i32]) -> ClusterImage {
        let mut delta = MetadataDelta::new(MetadataImage::empty());
        let mut replay = |record| delta.replay(MetadataOffset(1), &record).expect("sound records");
        replay(MetadataRecord::Formation(Formation { cluster_id: ClusterId::NONE, voters: vec![] }));
        for id in ids {
            replay(MetadataRecord::RegisterBroker(RegisterBroker {
                id: NodeId(id),
                epoch: BrokerEpoch(i64::from(id)),
                incarnation: incarnation(id),
                previous_epoch: BrokerEpoch::UNKNOWN,
                listeners: vec![],
                peer_address: Address { host: "h".into(), port: 1 },
                gossip_address: None,
                rack: None,
                features: Default::default(),
                directories: vec![],
                is_controller: false,
            }));
            if !fenced.contains(&id) {
                replay(MetadataRecord::UnfenceBroker { id: NodeId(id), epoch: BrokerEpoch(i64::from(id)) });
            }
        }
        delta.apply().cluster
    }

    /// Ticks, with heartbeats from all brokers except `silent`. Returns each action with its time.
    fn run(watcher: &mut FailureWatcher, from: u64, to: u64, all: i32, silent: &[i32]) -> Vec<(u64, WatchAction)> {
        let mut actions = Vec::new();
        for at in (from..to).step_by(20) {
            if at % 100 == 0 {
                for id in (1..=all).filter(|id| !silent.contains(id)) {
                    watcher.on_heartbeat(NodeId(id), BrokerEpoch(i64::from(id)), ms(at));
                }
            }
            actions.extend(watcher.tick(ms(at)).into_iter().map(|v| (at, v)));
        }
        actions
    }

    #[test]
    fn a_dead_broker_is_detected_although_the_lease_keeps_lapsing() {
        let mut w = watcher(3);
        assert_eq!(fences(&run(&mut w, 20, 1000, 3, &[])), []);
        let mut found = Vec::new();
        for turn in 0..40 {
            let lapsed = 1000 + turn * 440;
            w.discount_standby_time(ms(lapsed), ms(lapsed + 320));
            found.extend(fences(&run(&mut w, lapsed + 320, lapsed + 440, 3, &[3])));
        }
        assert_eq!(found, [NodeId(3)], "and of the others' silence meanwhile nothing was made");
    }

    #[test]
    fn skipping_ticks_while_idle_delays_no_verdict() {
        for phase in (0..100).step_by(20) {
            let mut every_tick = watcher(3);
            let mut skipping = watcher(3);
            let mut due = phase;
            let mut skipped = 0;
            let mut actions = Vec::new();
            for at in (0..2000).step_by(20) {
                for id in (1..=3).filter(|id| at % 100 == 0 && (*id != 3 || at < 1000)) {
                    for watcher in [&mut every_tick, &mut skipping] {
                        watcher.on_heartbeat(NodeId(id), BrokerEpoch(i64::from(id)), ms(at));
                    }
                }
                let expected = every_tick.tick(ms(at));
                if at < due {
                    assert_eq!(expected, [], "at {at} ms");
                    skipped += 1;
                } else {
                    assert_eq!(skipping.tick(ms(at)), expected, "at {at} ms");
                    due = at + if skipping.is_idle(ms(at)) { 100 } else { 20 };
                }
                actions.extend(expected.into_iter().map(|action| (at, action)));
            }
            assert_eq!(fences(&actions), [NodeId(3)]);
            assert!(skipped >= 40);
        }
    }

    fn fences(actions: &[(u64, WatchAction)]) -> Vec<NodeId> {
        let fence = |(_, v): &(u64, WatchAction)| match v {
            WatchAction::Fence { id, .. } => Some(*id),
            WatchAction::Ping { .. } => None,
        };
        actions.iter().filter_map(fence).collect()
    }

    fn watcher(brokers: i32) -> FailureWatcher {
        let mut watcher = FailureWatcher::new(FailureWatcherConfig::default(), NodeId(1), ms(0));
        watcher.on_cluster(&cluster(1..=brokers, &[]), ms(0));
        watcher
    }

    /// The voters have already timed out on it, so the new controller pings it at once.
    #[test]
    fn a_deposed_controller_is_probed_at_once() {
        let (id, epoch) = (NodeId(2), BrokerEpoch(2));
        let mut w = watcher(3);
        assert_eq!(w.on_evidence(Evidence::WasDeposed { id }, ms(0)), [WatchAction::Ping { id, epoch }]);
        let actions = run(&mut w, 0, 420, 3, &[2]);
        let why = FenceReason::SilentAndPingsUnanswered;
        assert_eq!(actions.last(), Some(&(400, WatchAction::Fence { id, epoch, why })));
        let mut alive = watcher(3);
        alive.on_evidence(Evidence::WasDeposed { id }, ms(0));
        assert_eq!(fences(&run(&mut alive, 0, 1000, 3, &[])), [], "its heartbeats acquit it");
    }

    /// The pings sent during the election count, so the new controller does not wait another 400
    /// ms.
    #[test]
    fn a_new_controller_continues_its_probes_of_the_hung_predecessor() {
        let (id, epoch) = (NodeId(2), BrokerEpoch(2));
        let pinged = |from: u64, to: u64, epoch: BrokerEpoch| {
            let mut voter = LeaderWatch::new(FailureWatcherConfig::default(), ms(0));
            for at in (0..to).step_by(20) {
                voter.tick(Some(FollowedLeader { id, epoch, heard: ms(at.min(from)) }), ms(at));
            }
            let mut w = FailureWatcher::new(FailureWatcherConfig::default(), NodeId(1), ms(to));
            w.on_cluster(&cluster(1..=3, &[]), ms(to));
            w.take_over(voter.take().expect("it says nothing"));
            w
        };
        let why = FenceReason::SilentAndPingsUnanswered;
        assert_eq!(pinged(1000, 1640, epoch).tick(ms(1640)), [WatchAction::Fence { id, epoch, why }]);
        let actions = run(&mut pinged(1000, 1500, epoch), 1500, 1700, 3, &[2]);
        assert_eq!(actions, [(1620, WatchAction::Fence { id, epoch, why })], "400 ms, wherever they began");
        let mut alive = pinged(1000, 1500, epoch);
        alive.on_evidence(Evidence::PingResponse { id, incarnation: incarnation(2) }, ms(1500));
        assert_eq!(fences(&run(&mut alive, 1500, 1800, 3, &[])), [], "an answer that was under way acquits");
        assert_eq!(pinged(1000, 1640, BrokerEpoch(1)).tick(ms(1640)), [], "an earlier life of it");
    }

    #[test]
    fn a_killed_process_is_convicted_by_its_own_kernel() {
        let mut w = watcher(3);
        let (id, epoch) = (NodeId(2), BrokerEpoch(2));
        let ping = w.on_evidence(Evidence::ConnectionClosed { id, incarnation: incarnation(2) }, ms(5));
        assert_eq!(ping, [WatchAction::Ping { id, epoch }]);
        assert_eq!(
            w.on_evidence(Evidence::PingRefused { id, epoch }, ms(6)),
            [WatchAction::Fence { id, epoch, why: FenceReason::ConnectionClosedAndRefused }]
        );
    }

    #[test]
    fn a_restarted_process_convicts_its_earlier_life() {
        let mut w = watcher(3);
        let (id, epoch) = (NodeId(2), BrokerEpoch(2));
        w.on_evidence(Evidence::ConnectionClosed { id, incarnation: incarnation(2) }, ms(5));
        let response = Evidence::PingResponse { id, incarnation: incarnation(99) };
        let why = FenceReason::OtherIncarnationAnswered;
        assert_eq!(w.on_evidence(response, ms(6)), [WatchAction::Fence { id, epoch, why }]);
    }

    #[test]
    fn a_new_controller_convicts_a_silent_broker_whose_host_refuses_connections() {
        // The controller never had a connection to the broker, so none is reported as closed.
        let mut w = watcher(3);
        let (id, epoch) = (NodeId(2), BrokerEpoch(2));
        assert_eq!(run(&mut w, 0, 340, 3, &[2]), [(320, WatchAction::Ping { id, epoch })]);
        assert_eq!(w.on_evidence(Evidence::PingRefused { id, epoch }, ms(321)), []);
        let why = FenceReason::SilentAndRefused;
        assert_eq!(run(&mut w, 340, 360, 3, &[2]), [(340, WatchAction::Fence { id, epoch, why })]);
    }

    #[test]
    fn a_controller_without_a_majority_does_not_repeat_a_fence_at_every_tick() {
        let mut w = watcher(3);
        let (id, epoch) = (NodeId(2), BrokerEpoch(2));
        w.on_evidence(Evidence::ConnectionClosed { id, incarnation: incarnation(2) }, ms(5));
        let why = FenceReason::ConnectionClosedAndRefused;
        assert_eq!(w.on_evidence(Evidence::PingRefused { id, epoch }, ms(6)), [WatchAction::Fence { id, epoch, why }]);
        let refused = |w: &mut FailureWatcher, at: u64| {
            w.on_evidence(Evidence::ConnectionClosed { id, incarnation: incarnation(2) }, ms(at));
            w.on_evidence(Evidence::PingRefused { id, epoch }, ms(at + 1))
        };
        // The proposal is not committed yet.
        assert_eq!(fences(&run(&mut w, 20, 5000, 3, &[2])), []);
        assert_eq!(refused(&mut w, 5000), []);
        // The proposal fails: this controller was deposed, or has no lease.
        w.on_fence_response(id, epoch, ms(5010));
        assert_eq!(refused(&mut w, 5020), []);
        assert_eq!(fences(&run(&mut w, 5040, 5500, 3, &[2])), [id], "it is as dead as before");
        w.on_fence_response(id, epoch, ms(5510));
        assert_eq!(refused(&mut w, 5520), []);
        assert_eq!(fences(&run(&mut w, 5540, 5600, 3, &[2])), [], "later each time");
        assert_eq!(fences(&run(&mut w, 5600, 6000, 3, &[2])), [id]);
        // It is committed, and the broker returns in the same epoch: the backoff is reset.
        w.on_cluster(&cluster(1..=3, &[2]), ms(6050));
        w.on_cluster(&cluster(1..=3, &[]), ms(6060));
        assert_eq!(refused(&mut w, 6070), [WatchAction::Fence { id, epoch, why }]);
    }

    #[test]
    fn a_refused_ping_alone_convicts_nobody() {
        // A firewall refuses new connections, while heartbeats continue.
        let mut w = watcher(3);
        let (id, epoch) = (NodeId(2), BrokerEpoch(2));
        for at in (0..3000).step_by(100) {
            w.on_evidence(Evidence::GossipSuspects { id, incarnation: incarnation(2) }, ms(at + 1));
            assert_eq!(w.on_evidence(Evidence::PingRefused { id, epoch }, ms(at + 2)), []);
            assert_eq!(fences(&run(&mut w, at + 20, at + 120, 3, &[])), []);
        }
    }

    #[test]
    fn a_watcher_that_stood_still_takes_a_refusal_for_no_proof_of_silence() {
        let mut w = watcher(3);
        let (id, epoch) = (NodeId(2), BrokerEpoch(2));
        run(&mut w, 0, 200, 3, &[]);
        w.on_evidence(Evidence::GossipSuspects { id, incarnation: incarnation(2) }, ms(200));
        let ping = w.on_evidence(Evidence::PingRefused { id, epoch }, ms(60_000));
        assert_eq!(ping, [WatchAction::Ping { id, epoch }], "one that is late");
        assert_eq!(w.tick(ms(60_000)), []);
    }

    /// The broker, kind and count of each observation.
    fn findings(watcher: &mut FailureWatcher) -> Vec<(i32, Finding, u32)> {
        watcher.take_findings().into_iter().map(|o| (o.broker.0, o.finding, o.count)).collect()
    }

    #[test]
    fn every_suspicion_and_its_end_are_told() {
        let mut w = watcher(3);
        let (id, incarnation) = (NodeId(2), incarnation(2));
        w.on_evidence(Evidence::GossipSuspects { id, incarnation }, ms(1));
        w.on_evidence(Evidence::ConnectionClosed { id, incarnation }, ms(2));
        w.on_evidence(Evidence::ConnectionClosed { id, incarnation }, ms(3));
        w.on_evidence(Evidence::PingResponse { id, incarnation }, ms(4));
        w.on_evidence(Evidence::PingResponse { id, incarnation }, ms(5));
        let all = [(2, Finding::SuspectedByGossip, 1), (2, Finding::ConnectionClosed, 1), (2, Finding::Acquitted, 1)];
        assert_eq!(findings(&mut w), all);
        w.on_evidence(Evidence::GossipSuspects { id, incarnation }, ms(6));
        w.on_heartbeat(id, BrokerEpoch(2), ms(7));
        assert_eq!(findings(&mut w), [(2, Finding::SuspectedByGossip, 1), (2, Finding::Acquitted, 1)]);
        run(&mut w, 20, 2000, 3, &[]);
        assert_eq!(findings(&mut w), [], "nothing to tell of a quiet cluster");
        run(&mut w, 2000, 3000, 3, &[2, 3]);
        let held = findings(&mut w);
        assert!(held.iter().any(|(id, finding, _)| (*id, *finding) == (2, Finding::HeldBackLonely)), "{held:?}");
        assert!(held.iter().any(|(id, finding, _)| (*id, *finding) == (3, Finding::Silent)), "{held:?}");
        w.tick(ms(60_000));
        assert_eq!(findings(&mut w), [(1, Finding::WatcherLagged, 1)]);
    }

    #[test]
    fn a_closed_connection_of_an_earlier_process_says_nothing() {
        let mut w = watcher(3);
        let closed = Evidence::ConnectionClosed { id: NodeId(2), incarnation: incarnation(99) };
        assert_eq!(w.on_evidence(closed, ms(5)), []);
    }

    #[test]
    fn suspicion_alone_convicts_nobody() {
        let mut w = watcher(3);
        let suspects = Evidence::GossipSuspects { id: NodeId(2), incarnation: incarnation(2) };
        assert_eq!(w.on_evidence(suspects, ms(0)).len(), 1, "it is pinged");
        assert_eq!(fences(&run(&mut w, 20, 2000, 3, &[])), [], "its heartbeats acquit it");
        assert_eq!(
            w.on_evidence(Evidence::GossipSuspects { id: NodeId(2), incarnation: incarnation(7) }, ms(2000)),
            []
        );
    }

    #[test]
    fn silence_and_three_unanswered_pings_convict() {
        let mut w = watcher(3);
        let actions = run(&mut w, 0, 900, 3, &[2]);
        assert_eq!(fences(&actions), [NodeId(2)]);
        assert_eq!(
            findings(&mut w),
            [(2, Finding::Silent, 1)],
            "told once, though it goes on until the fence is in the log"
        );
        let why = FenceReason::SilentAndPingsUnanswered;
        assert!(actions.iter().any(|(_, v)| matches!(v, WatchAction::Fence { why: said, .. } if *said == why)));
        let pings = actions.iter().take_while(|(_, v)| matches!(v, WatchAction::Ping { .. })).count();
        assert_eq!(pings, 3);
        let mut responsive = watcher(3);
        let mut actions = run(&mut responsive, 0, 500, 3, &[2]);
        responsive.on_evidence(Evidence::PingResponse { id: NodeId(2), incarnation: incarnation(2) }, ms(500));
        actions.extend(run(&mut responsive, 500, 800, 3, &[2]));
        assert_eq!(fences(&actions), [], "a response within 400 ms refutes the suspicion");
    }

    #[test]
    fn who_hears_nobody_judges_nobody() {
        let mut w = watcher(5);
        assert_eq!(fences(&run(&mut w, 0, 3000, 5, &[2, 3, 4])), []);
        let mut w = watcher(5);
        assert_eq!(fences(&run(&mut w, 0, 3000, 5, &[2, 3])), [NodeId(2), NodeId(3)]);
    }

    #[test]
    fn brokers_that_are_cut_off_together_are_not_fenced_whatever_their_heartbeat_phases() {
        let fenced = |cut: &[i32], phase: u64| {
            let config = FailureWatcherConfig { heartbeat_interval: ms(2000), ..Default::default() };
            let mut w = FailureWatcher::new(config, NodeId(1), ms(0));
            w.on_cluster(&cluster(1..=3, &[]), ms(0));
            let mut actions = Vec::new();
            for at in (0..14_000).step_by(20) {
                for (id, phase) in [(2, 0), (3, phase)] {
                    if at % 2000 == phase && (at < 4000 || !cut.contains(&id)) {
                        w.on_heartbeat(NodeId(id), BrokerEpoch(i64::from(id)), ms(at));
                    }
                }
                actions.extend(w.tick(ms(at)).into_iter().map(|action| (at, action)));
            }
            fences(&actions)
        };
        for phase in (0..2000).step_by(180) {
            assert_eq!(fenced(&[2, 3], phase), [], "{phase}");
            assert_eq!(fenced(&[2], phase), [NodeId(2)], "{phase}");
        }
    }

    #[test]
    fn the_first_broker_to_return_does_not_get_the_others_fenced() {
        for healed in (1000..2000).step_by(100) {
            let mut w = watcher(3);
            run(&mut w, 0, healed, 3, &[2, 3]);
            assert_eq!(fences(&run(&mut w, healed, healed + 300, 3, &[3])), [], "{healed}");
            assert_eq!(fences(&run(&mut w, healed + 300, healed + 500, 3, &[3])), [NodeId(3)], "it stays away");
        }
    }

    #[test]
    fn a_stopped_controller_judges_nobody_when_it_goes_on() {
        let mut w = watcher(3);
        run(&mut w, 0, 200, 3, &[]);
        assert_eq!(w.tick(ms(60_000)), []);
        assert_eq!(fences(&run(&mut w, 60_000, 60_300, 3, &[])), []);
    }

    /// Node 2 of three is fenced for silence at about 700 ms, and resumes heartbeats at `back`.
    fn fenced_once(back: u64) -> FailureWatcher {
        let mut w = watcher(3);
        assert_eq!(fences(&run(&mut w, 0, 900, 3, &[2])), [NodeId(2)]);
        w.on_cluster(&cluster(1..=3, &[2]), ms(900));
        run(&mut w, 900, back, 3, &[2]);
        run(&mut w, back, back + 200, 3, &[]);
        w.on_cluster(&cluster(1..=3, &[]), ms(back + 200));
        w.take_findings();
        w
    }

    fn down(w: &mut FailureWatcher, at: u64) {
        w.on_evidence(Evidence::GossipHoldsDown { id: NodeId(2), incarnation: incarnation(2) }, ms(at));
    }

    #[test]
    fn a_flapping_broker_is_fenced_for_silence_once_in_ten_seconds() {
        // The broker responds late each time, which misleads gossip too.
        let mut w = fenced_once(1000);
        assert_eq!(fences(&run(&mut w, 1200, 1700, 3, &[2])), []);
        down(&mut w, 1700);
        assert_eq!(fences(&run(&mut w, 1700, 8000, 3, &[2])), [], "the session timeout decides");
        assert!(findings(&mut w).iter().any(|(_, finding, _)| *finding == Finding::HeldBackAgain));
        assert_eq!(fences(&run(&mut w, 8000, 12_000, 3, &[2])), [NodeId(2)]);
    }

    #[test]
    fn a_broker_that_hangs_twice_is_detected_early_both_times() {
        let mut w = fenced_once(3000);
        run(&mut w, 3200, 3600, 3, &[2]);
        down(&mut w, 3600);
        let actions = run(&mut w, 3600, 8000, 3, &[2]);
        assert_eq!(fences(&actions), [NodeId(2)]);
        assert!(actions.last().is_some_and(|(at, _)| *at < 4200), "{actions:?}");
    }

    #[test]
    fn nobody_is_fenced_for_silence_again_without_a_witness() {
        let mut w = fenced_once(3000);
        assert_eq!(fences(&run(&mut w, 3200, 8000, 3, &[2])), [], "this controller alone hears nothing of it");
        // A heartbeat arrives after gossip has declared the broker down.
        let mut w = fenced_once(3000);
        down(&mut w, 3200);
        w.on_heartbeat(NodeId(2), BrokerEpoch(2), ms(3210));
        assert_eq!(fences(&run(&mut w, 3220, 8000, 3, &[2])), []);
    }
}
