//! Detects the network failures that the controller cannot see, or cannot report to this broker.
//!
//! | failure | detected by | reaction |
//! |---|---|---|
//! | this broker is cut off from the cluster | `isolation` | it sends its clients away |
//! | a follower is cut off from this leader | `followers` | it proposes a smaller ISR |
//!
//! Both detectors are pure. [`LinkMonitor`] ticks them and sends their probes ([`probe`]).
//! `isolation` probes the *witnesses*: the voters and a few other brokers.
//!
//! # Invariants
//!
//! 1. Safety does not depend on either detector. One only refuses requests, and the other only
//!    proposes ISR changes, which the controller checks as usual.
//! 2. Silence alone decides nothing: it starts probes, which peers serve on their control runtime.
//!    A healthy cluster sends none.
//! 3. Timeouts are counted in ticks, so a pause of this process counts as one tick at most.
//! 4. Only a *confirmed* broker, whose heartbeats the controller has recently accepted, removes
//!    followers. Otherwise the fault may be its own, and its proposal would take effect after the
//!    network has healed.

mod followers;
mod isolation;
pub mod probe;

use super::{Broker, Connectivity};
use followers::FollowerDetector;
use futures_util::future::BoxFuture;
use isolation::IsolationDetector;
use probe::{ProbeOutcome, Prober};
use rookery_base::mutation::mutation;
use rookery_peer::PeerPool;
use rookery_raft::control_runtime::until_tick;
use rookery_raft::ids::NodeId;
use rookery_raft::image::MetadataImage;
use rookery_replica::ReplicaLinks;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

const TICK: Duration = Duration::from_millis(100);
/// How many brokers an unconfirmed broker probes in addition to the voters.
const NEIGHBOURS: usize = 3;

/// The task that watches a broker's links to other nodes.
pub struct LinkMonitor {
    broker: Arc<Broker>,
    replicas: ReplicaLinks,
    prober: Prober,
    isolation: IsolationDetector,
    followers: FollowerDetector,
    /// Silence after which probes start. It is the same as the controller's.
    suspect_after: Duration,
}

impl LinkMonitor {
    pub fn new(broker: Arc<Broker>, replicas: ReplicaLinks, pool: PeerPool) -> Self {
        Self {
            suspect_after: broker.config.timing.broker_heartbeat.max(TICK) * 3,
            prober: Prober::new(pool),
            isolation: IsolationDetector::default(),
            followers: FollowerDetector::default(),
            broker,
            replicas,
        }
    }

    pub fn run(self, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            stop.run_until_cancelled(self.watch()).await;
        })
    }

    async fn watch(mut self) {
        let me = self.broker.config.node_id;
        metrics::gauge!("rookery_broker_isolated").set(0);
        metrics::gauge!("rookery_broker_unreachable_followers").set(0);
        // A single node needs no timer.
        let _ = self.broker.images().wait_for(|image| witnesses(image, me).next().is_some()).await;
        let mut next_tick = Instant::now();
        loop {
            tokio::select! {
                biased;
                (node, probed) = self.prober.next() => {
                    self.isolation.on_probe(probed);
                    if matches!(probed, ProbeOutcome::Responded { .. }) {
                        self.followers.on_response(node);
                    }
                }
                () = sleep_until(next_tick) => {
                    self.tick();
                    next_tick = Instant::now() + if self.can_skip_tick() { until_tick(TICK * 2) } else { TICK };
                }
            }
        }
    }

    /// Whether neither the controller nor a follower can be overdue at the next tick.
    fn can_skip_tick(&mut self) -> bool {
        let limit = self.suspect_after - TICK;
        self.replicas.unconfirmed_for().is_some_and(|age| age < limit)
            && self.replicas.silent_followers(limit).is_empty()
    }

    fn tick(&mut self) {
        // A broker leads nothing before its first confirmation.
        let Some(unconfirmed_for) = self.replicas.unconfirmed_for() else { return };
        let is_confirmed = unconfirmed_for <= self.suspect_after;
        let image = self.broker.image();
        self.check_isolation(&image, is_confirmed);
        self.check_followers(is_confirmed);
        self.replicas.fail_requests_without_lease();
    }

    fn check_isolation(&mut self, image: &MetadataImage, is_confirmed: bool) {
        if self.replicas.take_fetch_received() {
            self.isolation.on_contact();
        }
        let mut witnesses = witnesses(image, self.broker.config.node_id).peekable();
        let connectivity = if is_confirmed || witnesses.peek().is_none() {
            self.isolation = IsolationDetector::default();
            Connectivity::Connected
        } else {
            witnesses.for_each(|node| self.prober.start(node));
            self.isolation.tick(image.offset)
        };
        if std::mem::replace(&mut *self.broker.connectivity.lock(), connectivity) == connectivity {
            return;
        }
        self.replicas.set_isolated(connectivity.is_isolated());
        metrics::gauge!("rookery_broker_isolated").set(u8::from(connectivity.is_isolated()));
        let cause = match connectivity {
            Connectivity::Connected => return tracing::info!("this broker is no longer isolated"),
            Connectivity::CutOff => "no other node responds",
            Connectivity::Deposed => "it was fenced and receives no metadata",
        };
        metrics::counter!("rookery_broker_isolations_total").increment(1);
        tracing::warn!("this broker is isolated: {cause}; sending clients to other brokers");
    }

    fn check_followers(&mut self, is_confirmed: bool) {
        let may_remove = is_confirmed || mutation!(ShrinkWhileUnconfirmed);
        let silent = if may_remove { self.replicas.silent_followers(self.suspect_after) } else { Vec::new() };
        silent.iter().for_each(|node| self.prober.start(*node));
        let unreachable = self.followers.tick(&silent);
        metrics::gauge!("rookery_broker_unreachable_followers").set(unreachable.len() as f64);
        if !unreachable.is_empty() && !mutation!(KeepUnreachableFollower) {
            self.replicas.drop_followers(&unreachable);
        }
        *self.broker.unreachable.lock() = unreachable;
    }
}

/// The nodes that an unconfirmed broker probes: the voters, and the next brokers by id. So a lost
/// quorum causes a constant number of probes per broker.
fn witnesses(image: &MetadataImage, me: NodeId) -> impl Iterator<Item = NodeId> {
    let brokers = || image.cluster.brokers().filter(|broker| !broker.fenced).map(|broker| broker.id());
    let ring = brokers().filter(move |id| *id > me).chain(brokers().filter(move |id| *id < me));
    let voters = image.cluster.voters().iter().map(|voter| voter.id.node_id);
    voters.filter(move |id| *id != me).chain(ring.take(NEIGHBOURS))
}
