//! Tracks brokers that have just failed, to give clients useful metadata during a failover.
//!
//! A client that loses its leader requests metadata from another broker at once. The metadata has
//! not changed yet: fencing takes milliseconds, or several hundred if a controller must be elected
//! first. Naming the old leader would send the client back to a dead process, and into a backoff (1
//! s in librdkafka, 5 s in franz-go). So this module tracks two states:
//!
//! - **doubted**: the last connection with the broker's incarnation has just ended abruptly, and
//!   none has opened since. A response that would name it as a leader waits, for at most
//!   [`DELAY_MAX`] from the loss. A broker that returns is not doubted again for
//!   [`REMEMBERED_FOR`], so that a flapping link does not delay every response. The first lost
//!   connection already counts for [`CLOSE_WINDOW`], because a client's request can arrive before
//!   the other connections close.
//! - **just fenced**: fenced within [`LISTED_FOR`]. Metadata responses still list the broker,
//!   though not as a leader. librdkafka 2.10 and later drops an unlisted broker before it reads the
//!   new leaders, which leaves its partitions without a broker until the next refresh, a second
//!   later.
//!
//! This affects only responses to clients, never leadership. One lock protects the tables, and is
//! held only briefly.

use parking_lot::Mutex;
use rookery_peer::{ClosedReason, Lane, PeerEvent};
use rookery_raft::delta::{MetadataDelta, MetadataPublisher};
use rookery_raft::ids::{BrokerEpoch, IncarnationId, NodeId};
use rookery_raft::image::{BrokerRegistration, MetadataImage};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast::{self, error::RecvError};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The longest delay of a response. It exceeds a controller and leader failover on a busy machine.
pub(super) const DELAY_MAX: Duration = Duration::from_secs(2);
/// How long a fenced broker stays listed. Covers a client's first Metadata requests after the
/// failure.
const LISTED_FOR: Duration = Duration::from_secs(10);
/// The time to notice that all connections of a dead process have closed.
const CLOSE_WINDOW: Duration = Duration::from_millis(50);
/// After this time the controller has long decided, so the loss is irrelevant.
const REMEMBERED_FOR: Duration = Duration::from_secs(10);
/// Bounds the table of losses, because node ids come from peers.
const LOST_MAX: usize = 4096;

/// The brokers that have just failed or been fenced.
pub struct Departures {
    tables: Mutex<Tables>,
    /// Changes whenever a doubt arises or ends.
    changed: watch::Sender<()>,
}

#[derive(Default)]
struct Tables {
    /// The number of connections with each incarnation, in either direction.
    open: BTreeMap<(NodeId, IncarnationId), usize>,
    lost: BTreeMap<NodeId, Loss>,
    fenced: BTreeMap<NodeId, (BrokerEpoch, Instant)>,
}

/// A connection with this incarnation ended abruptly.
struct Loss {
    incarnation: IncarnationId,
    at: Instant,
    /// Whether no connection with the incarnation was left.
    complete: bool,
    /// Whether a connection with the incarnation has opened since.
    back: bool,
}

impl Departures {
    /// Starts with no known failures.
    pub fn new() -> Arc<Self> {
        Arc::new(Self { tables: Mutex::default(), changed: watch::Sender::new(()) })
    }

    /// Tracks this node's peer connections until `stop`.
    pub async fn follow(self: Arc<Self>, mut connections: broadcast::Receiver<PeerEvent>, stop: CancellationToken) {
        loop {
            let event = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                event = connections.recv() => event,
            };
            match event {
                Ok(event) => self.on_connection(&event, Instant::now()),
                // Missed events make the counts wrong, so discard them.
                Err(RecvError::Lagged(_)) => self.tables.lock().forget_connections(),
                Err(RecvError::Closed) => return,
            }
        }
    }

    fn on_connection(&self, event: &PeerEvent, now: Instant) {
        let changed = match *event {
            PeerEvent::Opened { lane: Lane::Probe, .. } | PeerEvent::Closed { lane: Lane::Probe, .. } => false,
            PeerEvent::Opened { peer, .. } => self.tables.lock().opened(peer.node_id, peer.incarnation),
            PeerEvent::Closed { peer, reason, .. } => {
                self.tables.lock().closed(peer.node_id, peer.incarnation, reason == ClosedReason::Lost, now)
            }
        };
        if changed {
            self.changed.send_replace(());
        }
    }

    /// The incarnations whose last connection with this node has just ended abruptly.
    pub fn lost(&self) -> Vec<(NodeId, IncarnationId)> {
        let tables = self.tables.lock();
        let recent = tables.lost.iter().filter(|(_, l)| l.complete && !l.back && l.at.elapsed() < REMEMBERED_FOR);
        recent.map(|(id, loss)| (*id, loss.incarnation)).collect()
    }

    /// Signals whenever a doubt arises or ends.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// How long to delay a response that names these `leaders`. `None` if none of them is doubted.
    pub(crate) fn doubted_until(
        &self,
        image: &MetadataImage,
        leaders: impl Fn() -> BTreeSet<NodeId>,
    ) -> Option<Instant> {
        let now = Instant::now();
        let until: BTreeMap<NodeId, Instant> = {
            let tables = self.tables.lock();
            let doubted = tables.lost.iter().filter(|(id, loss)| {
                let named = |b: &BrokerRegistration| !b.fenced && b.record.incarnation == loss.incarnation;
                !loss.back && image.cluster.broker(**id).is_some_and(|b| named(b))
            });
            doubted
                .map(|(id, loss)| (*id, loss.at + if loss.complete { DELAY_MAX } else { CLOSE_WINDOW }))
                .filter(|(_, until)| *until > now)
                .collect()
        };
        if until.is_empty() {
            return None;
        }
        leaders().iter().filter_map(|id| until.get(id)).max().copied()
    }

    /// Whether the broker was fenced a moment ago.
    pub(crate) fn is_just_fenced(&self, broker: &BrokerRegistration) -> bool {
        let fenced = self.tables.lock().fenced.get(&broker.id()).copied();
        broker.fenced && fenced.is_some_and(|(epoch, at)| epoch == broker.epoch() && at.elapsed() < LISTED_FOR)
    }
}

impl Tables {
    /// Discards what the connections have shown. The fences stay: they come from the metadata log,
    /// not from the connections.
    fn forget_connections(&mut self) {
        self.open.clear();
        self.lost.clear();
    }

    /// Counts a new connection. Returns whether a doubt ends.
    fn opened(&mut self, id: NodeId, incarnation: IncarnationId) -> bool {
        *self.open.entry((id, incarnation)).or_default() += 1;
        match self.lost.get_mut(&id) {
            Some(loss) if loss.incarnation == incarnation => !std::mem::replace(&mut loss.back, true),
            _ => false,
        }
    }

    /// Counts a closed connection. Returns whether a doubt arises.
    fn closed(&mut self, id: NodeId, incarnation: IncarnationId, is_abrupt: bool, now: Instant) -> bool {
        let open = self.open.remove(&(id, incarnation)).map_or(0, |open| open - 1);
        if open > 0 {
            self.open.insert((id, incarnation), open);
        }
        self.lost.retain(|_, loss| now.saturating_duration_since(loss.at) < REMEMBERED_FOR);
        if !is_abrupt {
            return false;
        }
        let full = self.lost.len() >= LOST_MAX;
        match self.lost.get_mut(&id) {
            Some(loss) if loss.incarnation == incarnation => {
                let completes = open == 0 && !loss.complete && !loss.back;
                loss.complete |= completes;
                completes
            }
            None if full => false,
            _ => {
                self.lost.insert(id, Loss { incarnation, at: now, complete: open == 0, back: false });
                true
            }
        }
    }
}

impl MetadataPublisher for Departures {
    fn name(&self) -> &str {
        "departures"
    }

    fn on_metadata_update(&self, delta: &MetadataDelta, _: &Arc<MetadataImage>) {
        if delta.cluster.is_empty() {
            return;
        }
        let mut tables = self.tables.lock();
        tables.fenced.retain(|_, (_, at)| at.elapsed() < LISTED_FOR);
        for (id, before, after) in delta.cluster.changed() {
            match (before, after) {
                // This includes a broker that restarted and registered again at once.
                (Some(before), Some(after)) if !before.fenced && after.fenced => {
                    tables.fenced.insert(id, (after.epoch(), Instant::now()));
                }
                (_, None) => {
                    tables.lost.remove(&id);
                }
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_peer::{Direction, PeerIdentity};
    use rookery_raft::ids::{ClusterId, DirectoryId, MetadataOffset};
    use rookery_raft::record::{Address, Formation, MetadataRecord, RegisterBroker};
    use uuid::Uuid;

    const NODE: NodeId = NodeId(2);
    const EPOCH: BrokerEpoch = BrokerEpoch(5);

    fn incarnation(n: u128) -> IncarnationId {
        IncarnationId(Uuid::from_u128(n))
    }

    fn closed(incarnation: IncarnationId, lane: Lane, reason: ClosedReason) -> PeerEvent {
        PeerEvent::Closed { peer: peer(incarnation), lane, direction: Direction::Outbound, reason, at: Instant::now() }
    }

    fn peer(incarnation: IncarnationId) -> PeerIdentity {
        PeerIdentity {
            cluster_id: None,
            node_id: NODE,
            directory_id: DirectoryId::NONE,
            incarnation,
            broker_epoch: BrokerEpoch::UNKNOWN,
        }
    }

    /// Registers incarnation 1 of the broker, then replays and publishes `then`.
    fn replay(departures: &Departures, then: &[MetadataRecord]) -> Arc<MetadataImage> {
        let first = [
            MetadataRecord::Formation(Formation { cluster_id: ClusterId::NONE, voters: vec![] }),
            register(EPOCH, incarnation(1)),
            MetadataRecord::UnfenceBroker { id: NODE, epoch: EPOCH },
        ];
        let mut delta = MetadataDelta::new(MetadataImage::empty());
        first.iter().for_each(|record| delta.replay(MetadataOffset(1), record).expect("sound"));
        let mut image = Arc::new(delta.apply());
        for (index, record) in (2..).zip(then) {
            let mut delta = MetadataDelta::new(image);
            delta.replay(MetadataOffset(index), record).expect("sound");
            image = Arc::new(delta.apply());
            departures.on_metadata_update(&delta, &image);
        }
        image
    }

    fn register(epoch: BrokerEpoch, incarnation: IncarnationId) -> MetadataRecord {
        MetadataRecord::RegisterBroker(RegisterBroker {
            id: NODE,
            epoch,
            incarnation,
            previous_epoch: BrokerEpoch::UNKNOWN,
            listeners: vec![],
            peer_address: Address { host: "h".into(), port: 1 },
            gossip_address: None,
            rack: None,
            features: Default::default(),
            directories: vec![],
            is_controller: false,
        })
    }

    fn is_doubted(departures: &Departures, image: &MetadataImage) -> bool {
        departures.doubted_until(image, || BTreeSet::from([NODE])).is_some()
    }

    #[test]
    fn a_leader_is_doubted_from_its_lost_connection_to_the_next_one() {
        let departures = Departures::new();
        let image = replay(&departures, &[]);
        let now = Instant::now();
        assert!(!is_doubted(&departures, &image));
        departures.on_connection(&closed(incarnation(1), Lane::Probe, ClosedReason::Lost), now);
        departures.on_connection(&closed(incarnation(1), Lane::Control, ClosedReason::Goodbye), now);
        assert!(!is_doubted(&departures, &image), "neither is a sign of anything");
        departures.on_connection(&closed(incarnation(1), Lane::Control, ClosedReason::Lost), now);
        assert!(is_doubted(&departures, &image));
        assert_eq!(departures.lost(), [(NODE, incarnation(1))]);
        assert!(
            departures.doubted_until(&image, || BTreeSet::from([NodeId(1)])).is_none(),
            "an answer that does not name it waits for nothing"
        );
        let opened =
            PeerEvent::Opened { peer: peer(incarnation(1)), lane: Lane::Control, direction: Direction::Inbound };
        departures.on_connection(&opened, now);
        assert!(!is_doubted(&departures, &image), "it is there");
    }

    #[test]
    fn one_connection_of_several_is_no_departure_and_a_flapping_one_is_doubted_once() {
        let departures = Departures::new();
        let image = replay(&departures, &[]);
        let open = |lane| PeerEvent::Opened { peer: peer(incarnation(1)), lane, direction: Direction::Inbound };
        let now = Instant::now();
        departures.on_connection(&open(Lane::Control), now);
        departures.on_connection(&open(Lane::Replication), now);
        departures.on_connection(&closed(incarnation(1), Lane::Replication, ClosedReason::Lost), now);
        let soon = now + CLOSE_WINDOW;
        let until = departures.doubted_until(&image, || BTreeSet::from([NODE])).expect("the other one may follow");
        assert!(until == soon && departures.lost().is_empty(), "it is open yet");
        departures.on_connection(&closed(incarnation(1), Lane::Control, ClosedReason::Lost), now);
        assert!(departures.doubted_until(&image, || BTreeSet::from([NODE])).expect("doubted") > soon);
        assert_eq!(departures.lost(), [(NODE, incarnation(1))]);
        // A connection with another incarnation does not end the doubt.
        let other =
            PeerEvent::Opened { peer: peer(incarnation(2)), lane: Lane::Control, direction: Direction::Inbound };
        departures.on_connection(&other, now);
        assert!(is_doubted(&departures, &image));
        departures.on_connection(&open(Lane::Control), now);
        assert!(!is_doubted(&departures, &image));
        departures.on_connection(&closed(incarnation(1), Lane::Control, ClosedReason::Lost), now);
        assert!(!is_doubted(&departures, &image), "it flaps");
    }

    #[test]
    fn a_doubt_ends_with_the_verdict_with_another_life_and_with_time() {
        let departures = Departures::new();
        departures.on_connection(&closed(incarnation(1), Lane::Control, ClosedReason::Lost), Instant::now());
        let fenced = replay(&departures, &[MetadataRecord::FenceBroker { id: NODE, epoch: EPOCH }]);
        assert!(!is_doubted(&departures, &fenced));
        let again = BrokerEpoch(9);
        let back = [register(again, incarnation(2)), MetadataRecord::UnfenceBroker { id: NODE, epoch: again }];
        assert!(!is_doubted(&departures, &replay(&departures, &back)));
        let late = Departures::new();
        let long_ago = Instant::now().checked_sub(DELAY_MAX).expect("the machine runs longer than that");
        late.on_connection(&closed(incarnation(1), Lane::Control, ClosedReason::Lost), long_ago);
        assert!(!is_doubted(&late, &replay(&late, &[])));
    }

    #[test]
    fn a_broker_stays_listed_for_a_while_after_its_fence() {
        let departures = Departures::new();
        let fence = MetadataRecord::FenceBroker { id: NODE, epoch: EPOCH };
        let image = replay(&departures, std::slice::from_ref(&fence));
        assert!(departures.is_just_fenced(image.cluster.broker(NODE).expect("registered")));
        departures.tables.lock().forget_connections();
        assert!(
            departures.is_just_fenced(image.cluster.broker(NODE).expect("registered")),
            "missed connections are no news of it"
        );
        let strange = Departures::new();
        assert!(!strange.is_just_fenced(image.cluster.broker(NODE).expect("registered")), "fenced long before");
        // Back at once, and fenced until it has caught up.
        let registered = replay(&departures, &[register(BrokerEpoch(9), incarnation(2))]);
        assert!(departures.is_just_fenced(registered.cluster.broker(NODE).expect("registered")));
    }
}
