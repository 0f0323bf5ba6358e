//! Detects dead brokers before their sessions expire. It drives the pure [`FailureWatcher`]: feeds
//! it evidence, sends its pings and proposes fencing.
//!
//! Brokers are watched only while this node is the active controller. Each activation starts a new
//! watcher, because earlier heartbeat times are stale; a brief lapse of the lease only pauses it. A
//! new watcher starts with the connections that have ended ([`Departures`]), gossip's suspects, and
//! the previous quorum leader. A standby node watches its leader instead ([`LeaderWatch`]).
//!
//! One lock protects both watchers. It is never held across a ping or a proposal.
//!
//! *Findings*, the signs of failure that a watcher has seen, are counted
//! (`rookery_broker_failure_findings_total`) and passed to the event log, in at most one submission
//! per tick and per fencing. Only the active controller counts cluster events
//! (`rookery_cluster_events_total`), so the sum over all nodes is the cluster's total.

use super::{Departures, MetadataQuorum};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rookery_gossip::{GossipEvent, Liveness};
use rookery_peer::{ClosedReason, Direction, Lane, PeerError, PeerEvent, PeerPool, ProbeOutcome};
use rookery_raft::control_runtime::until_tick;
use rookery_raft::controller::ControllerRequest;
use rookery_raft::controller::failure_watcher::{Evidence, FailureWatcher, FailureWatcherConfig, WatchAction};
use rookery_raft::controller::leader_watch::{FollowedLeader, LeaderWatch};
use rookery_raft::ids::{BrokerEpoch, IncarnationId, NodeId};
use rookery_raft::image::EventsImage;
use rookery_raft::quorum::Leadership;
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{broadcast, mpsc};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// Shorter than every timeout of a suspicion.
const TICK: Duration = Duration::from_millis(20);
/// While no node is overdue, one tick per heartbeat interval is enough. But the watchers measure
/// their own pauses from tick to tick, so after a late tick they get every [`TICK`] for this long.
const ALERT_AFTER_PAUSE: Duration = Duration::from_secs(2);

/// The delay before repeating a ping: a dying process briefly accepts and then drops connections.
const PING_RETRY_DELAY: Duration = Duration::from_millis(5);
const PING_RETRIES_MAX: u32 = 10;

/// Watches brokers while this node is the active controller, and the controller while it is not.
pub struct FailureWatch {
    me: NodeId,
    config: FailureWatcherConfig,
    pool: PeerPool,
    departures: Arc<Departures>,
    began: Instant,
    watching: Mutex<WatchState>,
}

struct WatchState {
    leader: LeaderWatch,
    /// Set while this node is the active controller, or paused without its lease.
    brokers: Option<FailureWatcher>,
    term: u64,
    /// When the lease lapsed. The controller then refuses heartbeats, so the watcher is not ticked.
    paused_since: Option<Duration>,
}

impl FailureWatch {
    /// Creates the watch. [`Self::run`] drives it.
    pub fn new(me: NodeId, heartbeat_interval: Duration, pool: PeerPool, departures: Arc<Departures>) -> Arc<Self> {
        let config = FailureWatcherConfig { heartbeat_interval, ..Default::default() };
        let leader = LeaderWatch::new(config.clone(), Duration::ZERO);
        let watching = Mutex::new(WatchState { leader, brokers: None, term: 0, paused_since: None });
        Arc::new(Self { me, config, pool, departures, began: Instant::now(), watching })
    }

    /// Records that the controller has accepted a broker's heartbeat.
    pub fn on_heartbeat(&self, id: NodeId, epoch: BrokerEpoch) {
        if let Some(watcher) = &mut self.watching.lock().brokers {
            watcher.on_heartbeat(id, epoch, self.began.elapsed());
        }
    }

    /// Watches until `stop`.
    pub fn run(
        self: Arc<Self>,
        quorum: MetadataQuorum,
        mut connections: broadcast::Receiver<PeerEvent>,
        mut gossip: mpsc::Receiver<GossipEvent>,
        stop: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            for kind in rookery_raft::image::events::kinds() {
                metrics::counter!("rookery_cluster_events_total", "kind" => kind).increment(0);
            }
            let mut tick = pin!(sleep(Duration::ZERO));
            let mut alert_until = Instant::now();
            let mut images = quorum.images();
            let mut leadership = quorum.leadership();
            let mut departures = self.departures.changes();
            let mut gossip_open = true;
            let mut before = PriorEvidence::default();
            let mut counted = images.borrow().events.next_number();
            loop {
                let actions = tokio::select! {
                    // The timer comes first, so that frequent events cannot starve it.
                    biased;
                    () = stop.cancelled() => return,
                    () = &mut tick => {
                        let now = Instant::now();
                        if now > tick.deadline() + self.config.heartbeat_interval {
                            alert_until = now + ALERT_AFTER_PAUSE;
                        }
                        let (actions, is_idle) = self.tick(&quorum);
                        self.report_findings(&quorum);
                        actions.into_iter().for_each(|action| self.carry_out(action, &quorum));
                        let period = if is_idle && now >= alert_until { self.config.heartbeat_interval } else { TICK };
                        tick.as_mut().reset(Instant::now() + until_tick(period.max(TICK)));
                        continue;
                    }
                    changed = leadership.changed() => {
                        if changed.is_err() {
                            return;
                        }
                        let leadership = leadership.borrow_and_update().clone();
                        let actions = self.follow_leadership(&leadership, &before, &quorum);
                        let leader = leadership.leader.map(|leader| leader.id.node_id);
                        before.leader = leader.filter(|leader| *leader != self.me).or(before.leader);
                        actions
                    }
                    changed = images.changed() => {
                        if changed.is_err() {
                            return;
                        }
                        let image = images.borrow_and_update().clone();
                        self.count_events(&image.events, &mut counted);
                        self.with(|watcher, now| { watcher.on_cluster(&image.cluster, now); Vec::new() })
                    }
                    event = connections.recv() => match event {
                        Ok(event) => {
                            report_lost_heartbeat_connection(&quorum, &event);
                            Vec::new()
                        }
                        Err(RecvError::Lagged(missed)) => {
                            tracing::debug!(missed, "missed connection events; relying on heartbeats");
                            Vec::new()
                        }
                        Err(RecvError::Closed) => return,
                    },
                    changed = departures.changed() => {
                        if changed.is_err() {
                            return;
                        }
                        departures.borrow_and_update();
                        self.on_departures(&quorum)
                    }
                    event = gossip.recv(), if gossip_open => match event {
                        Some(event) => {
                            before.record_gossip(&event);
                            self.on_gossip(event)
                        }
                        None => { gossip_open = false; Vec::new() }
                    },
                };
                // The event may have started a suspicion.
                let next_tick = tick.deadline().min(Instant::now() + TICK);
                tick.as_mut().reset(next_tick);
                for action in actions {
                    self.carry_out(action, &quorum);
                }
            }
        })
    }

    /// Runs `act` on the brokers' watcher. Does nothing unless this node is the controller.
    fn with(&self, act: impl FnOnce(&mut FailureWatcher, Duration) -> Vec<WatchAction>) -> Vec<WatchAction> {
        let now = self.began.elapsed();
        self.watching.lock().brokers.as_mut().map_or_else(Vec::new, |watcher| act(watcher, now))
    }

    /// Ticks the current watcher. Returns its actions, and whether the next tick can wait for a
    /// heartbeat interval.
    fn tick(&self, quorum: &MetadataQuorum) -> (Vec<WatchAction>, bool) {
        let (heard, image) = (quorum.leader_heard(), quorum.image());
        let now = self.began.elapsed();
        let mut watching = self.watching.lock();
        let is_paused = watching.paused_since.is_some();
        if let Some(watcher) = &mut watching.brokers {
            return if is_paused { (Vec::new(), false) } else { (watcher.tick(now), watcher.is_idle(now)) };
        }
        let followed = heard.and_then(|(id, at)| {
            let broker = image.cluster.broker(id)?;
            // Independent of `now`, so that one message has the same time at every tick.
            Some(FollowedLeader { id, epoch: broker.epoch(), heard: at.saturating_duration_since(self.began) })
        });
        let ping = watching.leader.tick(followed, now);
        let is_idle = watching.leader.is_idle(followed, now);
        drop(watching);
        if let Some(WatchAction::Ping { id, .. }) = ping {
            quorum.leader_is_silent(id);
        }
        (ping.into_iter().collect(), is_idle)
    }

    /// Records the result of a ping.
    fn on_ping(&self, evidence: Evidence) -> Vec<WatchAction> {
        let now = self.began.elapsed();
        let mut watching = self.watching.lock();
        match &mut watching.brokers {
            Some(watcher) => watcher.on_evidence(evidence, now),
            None => {
                watching.leader.on_evidence(evidence, now);
                Vec::new()
            }
        }
    }

    fn report_findings(&self, quorum: &MetadataQuorum) {
        let findings = self.watching.lock().brokers.as_mut().map(FailureWatcher::take_findings).unwrap_or_default();
        for seen in &findings {
            let count = u64::from(seen.count);
            metrics::counter!("rookery_broker_failure_findings_total", "finding" => seen.finding.name())
                .increment(count);
        }
        if !findings.is_empty() {
            quorum.observed(findings);
        }
    }

    /// Every node has the same events, so only the active controller counts them.
    fn count_events(&self, events: &EventsImage, counted: &mut u64) {
        let before = std::mem::replace(counted, events.next_number());
        if self.watching.lock().brokers.is_none() {
            return;
        }
        for (_, event) in events.range(before..) {
            metrics::counter!("rookery_cluster_events_total", "kind" => event.what.kind()).increment(1);
        }
    }

    /// Starts, pauses, resumes or drops the brokers' watcher as this node's role changes.
    fn follow_leadership(
        &self,
        leadership: &Leadership,
        before: &PriorEvidence,
        quorum: &MetadataQuorum,
    ) -> Vec<WatchAction> {
        let mut watching = self.watching.lock();
        let now = self.began.elapsed();
        if !leadership.is_controller || leadership.term != watching.term {
            (watching.brokers, watching.paused_since, watching.term) = (None, None, leadership.term);
        }
        if !leadership.active {
            if watching.brokers.is_some() {
                watching.paused_since.get_or_insert(now);
            }
            return Vec::new();
        }
        let paused_since = watching.paused_since.take();
        if let Some(watcher) = &mut watching.brokers {
            if let Some(since) = paused_since {
                watcher.discount_standby_time(since, now);
            }
            return Vec::new();
        }
        let suspicion = watching.leader.take();
        let fresh = watching.brokers.insert(FailureWatcher::new(self.config.clone(), self.me, now));
        fresh.on_cluster(&quorum.image().cluster, now);
        if let Some(suspicion) = suspicion {
            fresh.take_over(suspicion);
        }
        let mut known: Vec<_> = before.evidence().flat_map(|evidence| fresh.on_evidence(evidence, now)).collect();
        known.extend(fresh.tick(now));
        drop(watching);
        known.into_iter().chain(self.on_departures(quorum)).collect()
    }

    /// Reports the incarnations whose connections have all ended abruptly, as when a process dies.
    fn on_departures(&self, quorum: &MetadataQuorum) -> Vec<WatchAction> {
        let (lost, image) = (self.departures.lost(), quorum.image());
        if let Some((leader, _)) = quorum.leader_heard()
            && let Some(broker) = image.cluster.broker(leader)
            && lost.contains(&(leader, broker.record.incarnation))
        {
            quorum.leader_is_dead(leader);
        }
        let closed = |(id, incarnation)| Evidence::ConnectionClosed { id, incarnation };
        self.with(|watcher, now| {
            lost.into_iter().map(closed).flat_map(|closed| watcher.on_evidence(closed, now)).collect()
        })
    }

    fn on_gossip(&self, event: GossipEvent) -> Vec<WatchAction> {
        if !event.liveness.is_accusation() {
            return Vec::new();
        }
        let evidence = accusation(event.node_id, event.incarnation, event.liveness);
        self.with(|watcher, now| watcher.on_evidence(evidence, now))
    }

    fn carry_out(self: &Arc<Self>, action: WatchAction, quorum: &MetadataQuorum) {
        let (this, quorum) = (Arc::clone(self), quorum.clone());
        match action {
            WatchAction::Ping { id, epoch } => {
                metrics::counter!("rookery_broker_failure_pings_total").increment(1);
                tokio::spawn(async move {
                    let mut outcome = this.pool.probe(id, this.config.ping_timeout).await;
                    for _ in 0..PING_RETRIES_MAX {
                        if !matches!(outcome, ProbeOutcome::Failed(PeerError::Handshake { .. })) {
                            break;
                        }
                        sleep(PING_RETRY_DELAY).await;
                        outcome = this.pool.probe(id, this.config.ping_timeout).await;
                    }
                    let evidence = match outcome {
                        ProbeOutcome::ConnectionRefused => Some(Evidence::PingRefused { id, epoch }),
                        ProbeOutcome::Responded { identity, .. } | ProbeOutcome::Rejected { identity, .. }
                            if identity.node_id == id =>
                        {
                            Some(Evidence::PingResponse { id, incarnation: identity.incarnation })
                        }
                        // The watcher's timeout covers silence and local errors.
                        _ => None,
                    };
                    let Some(evidence) = evidence else { return };
                    for action in this.on_ping(evidence) {
                        this.carry_out(action, &quorum);
                    }
                });
            }
            WatchAction::Fence { id, epoch, why } => {
                // The event log shows the evidence before the fencing.
                self.report_findings(&quorum);
                metrics::counter!("rookery_broker_failure_verdicts_total", "why" => why.name()).increment(1);
                tracing::warn!(node = id.0, epoch = epoch.0, %why, "broker declared dead; fencing it");
                tokio::spawn(async move {
                    if let Err(error) = quorum.submit(ControllerRequest::FenceBroker { id, epoch, why }).await {
                        tracing::warn!(node = id.0, epoch = epoch.0, %error, "failed to fence the broker");
                    }
                    this.with(|watcher, now| {
                        watcher.on_fence_response(id, epoch, now);
                        Vec::new()
                    });
                });
            }
        }
    }
}

fn accusation(id: NodeId, incarnation: IncarnationId, liveness: Liveness) -> Evidence {
    match liveness {
        Liveness::Down => Evidence::GossipHoldsDown { id, incarnation },
        _ => Evidence::GossipSuspects { id, incarnation },
    }
}

/// The evidence gathered before this node becomes the active controller.
#[derive(Default)]
struct PriorEvidence {
    /// The last quorum leader other than this node.
    leader: Option<NodeId>,
    /// The nodes that gossip reports as suspect or down.
    suspects: BTreeMap<NodeId, (IncarnationId, Liveness)>,
}

impl PriorEvidence {
    fn record_gossip(&mut self, event: &GossipEvent) {
        if event.liveness.is_accusation() {
            self.suspects.insert(event.node_id, (event.incarnation, event.liveness));
        } else {
            self.suspects.remove(&event.node_id);
        }
    }

    fn evidence(&self) -> impl Iterator<Item = Evidence> + '_ {
        let suspects =
            self.suspects.iter().map(|(id, (incarnation, liveness))| accusation(*id, *incarnation, *liveness));
        self.leader.map(|id| Evidence::WasDeposed { id }).into_iter().chain(suspects)
    }
}

/// Reports a lost heartbeat connection, so that a restarted broker need not wait for its old
/// session.
fn report_lost_heartbeat_connection(quorum: &MetadataQuorum, event: &PeerEvent) {
    if let PeerEvent::Closed {
        peer,
        lane: Lane::Heartbeat,
        direction: Direction::Inbound,
        reason: ClosedReason::Lost,
        ..
    } = event
    {
        quorum.heartbeat_connection_closed(peer.node_id, peer.broker_epoch);
    }
}
