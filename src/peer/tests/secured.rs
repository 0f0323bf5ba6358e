//! Peer connections with a cluster secret.

use super::*;
use crate::secure::AUTH_SECRET;
use rookery_security::PeerMode::{self, Accept, Off, Require};
use rookery_security::secret::ClusterSecret;
use rookery_security::tls::UnverifiedTls;

fn security(mode: PeerMode, secret: &Arc<ClusterSecret>) -> Option<PeerSecurity> {
    (mode != Off).then(|| PeerSecurity::new(secret.clone(), mode).unwrap())
}

fn serve(mode: PeerMode, secret: &Arc<ClusterSecret>) -> (PeerServer, broadcast::Receiver<PeerEvent>) {
    let events = PeerEvents::new();
    let receiver = events.subscribe();
    let services = PeerServices::new().with(Lane::Replication, 1..=9, Arc::new(Service::default()));
    let config = PeerConfig { handshakes_max: 4, handshake_timeout: LONG, ..PeerConfig::default() };
    let server = PeerServer::bind(
        loopback(),
        identity(1, None),
        AddressBook::new(),
        services,
        config,
        events,
        security(mode, secret),
    );
    (server.unwrap(), receiver)
}

fn client(mode: PeerMode, secret: &Arc<ClusterSecret>, server: SocketAddr) -> PeerPool {
    let book = AddressBook::new();
    book.set(NodeId(1), server.to_string(), None);
    let config = PeerConfig { handshake_timeout: LONG, ..PeerConfig::default() };
    PeerPool::new(identity(2, None), book, config, PeerEvents::new(), Arc::new(|| 0.5), security(mode, secret))
}

/// A failed authentication must not yield an identity, which would count as a sign of life.
async fn connects(pool: &PeerPool) -> bool {
    match pool.probe(NodeId(1), LONG).await {
        ProbeOutcome::Responded { .. } => true,
        ProbeOutcome::Failed(PeerError::Handshake { .. }) => false,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn each_mode_accepts_only_what_it_should() {
    let secret = ClusterSecret::of(&[1]);
    for (mode, takes_plain, takes_secured) in
        [(Off, true, false), (Accept, true, true), (PeerMode::Send, true, true), (Require, false, true)]
    {
        let (server, mut events) = serve(mode, &secret);
        assert!(!connects(&client(Require, &ClusterSecret::of(&[2]), server.local_addr())).await);
        assert!(events.try_recv().is_err());
        for (from, expected) in
            [(Off, takes_plain), (Accept, takes_plain), (PeerMode::Send, takes_secured), (Require, takes_secured)]
        {
            let pool = client(from, &secret, server.local_addr());
            assert_eq!(connects(&pool).await, expected, "{from:?} to {mode:?}");
            assert_eq!(pool.identify(&server.local_addr().to_string(), LONG).await.is_some(), expected);
        }
    }
}

#[tokio::test]
async fn the_client_also_checks_the_server() {
    let (server, _) = serve(Require, &ClusterSecret::of(&[2, 1]));
    assert!(!connects(&client(Require, &ClusterSecret::of(&[1]), server.local_addr())).await);
    assert!(connects(&client(Require, &ClusterSecret::of(&[1, 2]), server.local_addr())).await);
}

#[tokio::test]
async fn a_connection_carries_large_frames_until_its_key_is_retired() {
    let secret = ClusterSecret::of(&[1]);
    let (server, mut events) = serve(Require, &secret);
    let pool = client(Require, &ClusterSecret::of(&[1]), server.local_addr());
    let body: Bytes = (0..=250).collect::<Vec<u8>>().repeat(30_000).into();
    for keys in [[1, 2], [2, 1]] {
        secret.change_to(&keys);
        assert!(pool.call(NodeId(1), Lane::Replication, ECHO, vec![body.clone()], LONG).await.unwrap() == body);
    }
    secret.change_to(&[2]);
    assert_eq!(closed(&mut events, Lane::Replication).await.1, ClosedReason::Lost);
}

#[tokio::test]
async fn a_proxy_that_terminates_tls_invalidates_the_proof() {
    let secret = ClusterSecret::of(&[1]);
    let (server, mut events) = serve(Require, &secret);
    let listener = TcpListener::bind(loopback()).await.unwrap();
    let pool = client(Require, &secret, listener.local_addr().unwrap());
    let proxy = async {
        let (mut front, _) = listener.accept().await.unwrap();
        let mut back = TcpStream::connect(server.local_addr()).await.unwrap();
        let (greeting, payload) = hello::read_hello(&mut front).await.unwrap();
        assert_eq!(greeting.auth_kind, AUTH_SECRET);
        back.write_all(&hello::message(&payload)).await.unwrap();
        tokio::io::copy(&mut (&mut front).take(32), &mut back).await.unwrap();
        let tls = UnverifiedTls::new().unwrap();
        let (mut front, mut back) = tokio::try_join!(tls.accept(front), tls.connect(back)).unwrap();
        let _ = tokio::io::copy_bidirectional(&mut front, &mut back).await;
    };
    assert!(!tokio::join!(connects(&pool), proxy).0);
    assert!(events.try_recv().is_err());
}

#[tokio::test]
async fn a_burst_of_connections_waits_until_evicted_handshakes_have_closed() {
    let (server, _) = serve(Require, &ClusterSecret::of(&[1]));
    let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    let idle = tasks();
    // Blocking calls, so that all connections are in the backlog when the server first runs.
    let burst: Vec<_> = (0..100).map(|_| std::net::TcpStream::connect(server.local_addr()).unwrap()).collect();
    burst[90].set_nonblocking(true).unwrap();
    while burst[90].peek(&mut [0]).is_err() {
        assert!(tasks() <= idle + 5, "{} handshakes hold a socket", tasks() - idle);
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn stalled_handshakes_do_not_lock_out_a_node() {
    let secret = ClusterSecret::of(&[1]);
    let (server, _) = serve(Require, &secret);
    let stalled = futures_util::future::try_join_all((0..50).map(|_| TcpStream::connect(server.local_addr())));
    let _stalled = stalled.await.unwrap();
    assert!(connects(&client(Require, &secret, server.local_addr())).await);
}
