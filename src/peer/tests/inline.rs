//! Tests the peer requests that run in their connection's task instead of their own.

use super::*;
use futures_util::future::join_all;

const PANIC: u16 = 5;
const TASK_ID: u16 = 6;

#[derive(Default)]
struct Inline {
    service: Service,
    finished: Gate,
}

impl PeerService for Inline {
    fn call(&self, from: PeerIdentity, kind: u16, body: Bytes) -> ServiceFuture<'_> {
        Box::pin(async move {
            let result = self.service.call(from, kind, body).await;
            self.finished.open(1);
            assert_ne!(kind, PANIC);
            if kind == TASK_ID { Ok(vec![tokio::task::id().to_string().into()]) } else { result }
        })
    }

    fn runs_inline(&self, _: u16) -> bool {
        true
    }
}

fn start() -> (Pair, Arc<Inline>) {
    let mut pair = pair(PeerConfig::default());
    let inline = Arc::new(Inline::default());
    let services = PeerServices::new().with(Lane::Replication, 1..=9, inline.clone());
    let events = PeerEvents::new();
    pair.server_events = events.subscribe();
    let identity = pair.server_identity.clone();
    pair.server =
        PeerServer::bind(loopback(), identity, AddressBook::new(), services, PeerConfig::default(), events, None)
            .unwrap();
    pair.pool.book().set(NodeId(1), pair.server.local_addr().to_string(), None);
    (pair, inline)
}

/// Sends a request, and abandons the call once `gate` opens.
async fn send_until(pool: &PeerPool, kind: u16, gate: &Gate) {
    tokio::select! {
        result = call(pool, Lane::Replication, kind, b"") => panic!("unexpected response: {result:?}"),
        () = gate.pass(1) => {}
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn parked_requests_do_not_delay_others() {
    let (pair, inline) = start();
    for count in [1, 10] {
        let parked = join_all((0..count).map(|_| call(&pair.pool, Lane::Replication, PARK, b"")));
        let (responses, ()) = tokio::join!(parked, async {
            inline.service.parked.pass(count).await;
            assert_eq!(call(&pair.pool, Lane::Replication, ECHO, b"x").await.unwrap(), "x");
            inline.service.release.open(count as usize);
        });
        assert!(responses.into_iter().all(|response| response.unwrap() == "released"));
    }
}

#[tokio::test]
async fn requests_share_a_task_that_survives_their_panics() {
    let (pair, inline) = start();
    let task = call(&pair.pool, Lane::Replication, TASK_ID, b"").await.unwrap();
    inline.finished.pass(1).await;
    send_until(&pair.pool, PANIC, &inline.finished).await;
    assert_eq!(call(&pair.pool, Lane::Replication, TASK_ID, b"").await.unwrap(), task);
}

#[tokio::test]
async fn a_request_finishes_after_its_connection_has_closed() {
    let (mut pair, inline) = start();
    send_until(&pair.pool, PARK, &inline.service.parked).await;
    pair.pool.shutdown().await;
    closed(&mut pair.server_events, Lane::Replication).await;
    inline.service.release.open(1);
    inline.finished.pass(1).await;
}

#[tokio::test]
async fn a_graceful_shutdown_sends_the_response_of_a_parked_request() {
    let (pair, inline) = start();
    let (response, ()) = tokio::join!(call(&pair.pool, Lane::Replication, PARK, b""), async {
        inline.service.parked.pass(1).await;
        tokio::join!(pair.server.shutdown(), async {
            pair.server.ended().await;
            inline.service.release.open(1);
        });
    });
    assert_eq!(response.unwrap(), "released");
}
