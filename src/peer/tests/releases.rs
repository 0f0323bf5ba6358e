//! Connections to and from nodes of earlier releases.

use super::*;
use crate::rpc::{Raw, Rpc};
use crate::{UPGRADE_PATHS, kind};
use rookery_base::stalls::{Kind, Work};
use rookery_security::PeerMode;
use rookery_security::secret::ClusterSecret;

#[derive(Clone, Copy, PartialEq)]
enum Release {
    Older,
    Previous,
    Current,
}

struct Node {
    id: NodeId,
    server: PeerServer,
    pool: PeerPool,
    events: PeerEvents,
}

impl Node {
    fn start(id: i32, release: Release) -> Self {
        Self::secured(id, release, None)
    }

    fn secured(id: i32, release: Release, security: Option<PeerSecurity>) -> Self {
        let version_max = if release == Release::Current { VERSION_MAX } else { 1 };
        let config = PeerConfig { version_max, ..PeerConfig::default() };
        let mut services = PeerServices::new().with(Lane::Control, ECHO..=ECHO, Arc::new(Service::default()));
        // The stand-ins check node 1 too. A current node 2 must pass on its handshake alone.
        if release == Release::Previous || id == 1 {
            let clock = Rpc::<Raw, i64>::new(Lane::Probe, kind::WALL_CLOCK);
            services = services.and(clock.serve((), |(), _, _| async { Ok(0) }));
        }
        let identity = identity(id, None);
        let events = PeerEvents::new();
        let book = AddressBook::new();
        let jitter = Arc::new(|| 0.5);
        let pool =
            PeerPool::new(identity.clone(), book.clone(), config.clone(), events.clone(), jitter, security.clone());
        let server = PeerServer::bind(loopback(), identity, book, services, config, events.clone(), security).unwrap();
        Self { id: NodeId(id), server, pool, events }
    }

    fn learn(&self, other: &Node) {
        self.pool.book().set(other.id, other.server.local_addr().to_string(), None);
    }

    async fn call(&self, other: &Node) -> Result<Bytes, PeerError> {
        self.learn(other);
        self.pool.call(other.id, Lane::Control, ECHO, Vec::new(), LONG).await
    }
}

fn nodes(release: Release) -> (Node, Node) {
    (Node::start(1, Release::Current), Node::start(2, release))
}

#[tokio::test]
async fn the_previous_and_the_current_release_are_accepted_in_both_directions() {
    for release in [Release::Previous, Release::Current] {
        let (node, peer) = nodes(release);
        node.call(&peer).await.unwrap();
        assert!(!node.pool.finds_older_release(&peer.server.local_addr().to_string(), LONG).await);
        peer.call(&node).await.unwrap();
    }
}

#[tokio::test]
async fn an_older_release_is_refused_in_both_directions_until_it_is_upgraded() {
    let (node, peer) = nodes(Release::Older);
    node.learn(&peer);
    let inbound = peer.call(&node).await.unwrap_err();
    assert!(matches!(inbound, PeerError::Refused { refusal: Refusal::Version, .. }), "{inbound}");
    let work = Work::new(Kind::Peer, "exchange requests with node 2").with_peer(peer.id);
    assert!(node.events.stalls().cause_of(work).unwrap().ends_with(UPGRADE_PATHS));
    let outbound = node.call(&peer).await.unwrap_err();
    assert!(outbound.to_string().ends_with(UPGRADE_PATHS), "{outbound}");
    assert!(node.pool.finds_older_release(&peer.server.local_addr().to_string(), LONG).await);

    node.call(&Node::start(2, Release::Previous)).await.unwrap();
}

#[tokio::test]
async fn a_caller_is_served_until_its_address_shows_an_older_release() {
    let (node, peer) = nodes(Release::Older);
    let mut events = node.events.subscribe();
    peer.call(&node).await.unwrap();
    node.learn(&peer);
    assert_eq!(closed(&mut events, Lane::Control).await.1, ClosedReason::Protocol);
}

#[tokio::test]
async fn an_older_process_at_the_address_of_a_caller_is_no_evidence_against_it() {
    let (node, older) = nodes(Release::Older);
    node.learn(&older);
    Node::start(2, Release::Previous).call(&node).await.unwrap();
}

#[tokio::test]
async fn only_an_older_release_is_refused_on_connections_with_a_cluster_secret() {
    let security = Some(PeerSecurity::new(ClusterSecret::of(&[1]), PeerMode::Require).unwrap());
    for release in [Release::Older, Release::Previous, Release::Current] {
        let node = Node::secured(1, Release::Current, security.clone());
        let peer = Node::secured(2, release, security.clone());
        node.learn(&peer);
        assert_eq!(peer.call(&node).await.is_err(), release == Release::Older);
        let refusal = node.call(&peer).await.err().map(|error| error.to_string().ends_with(UPGRADE_PATHS));
        assert_eq!(refusal, (release == Release::Older).then_some(true));
    }
}
