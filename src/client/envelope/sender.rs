//! Sends envelopes (Kafka requests that a node forwards for a client, as in KIP-590), and holds
//! back the principals that a broker has throttled.
//!
//! A listener enforces a quota by not reading from a connection. Envelopes share a connection, so
//! the sender delays the principal's next requests to that broker instead.

use super::{EnvelopeService, Origin, RequestHeader, ResponseHeader, seal, unseal};
use crate::{ClientError, OfferedVersions, Relay};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rookery_base::principal::Principal;
use rookery_peer::{Lane, PeerError, PeerPool, kind};
use rookery_protocol::codec::Segments;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::{BrokerEpoch, NodeId};
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until};

/// Requests in flight from one principal to one broker.
const IN_FLIGHT_MAX: usize = 16;
/// A request that would be throttled for longer is refused.
const THROTTLE_WAIT_MAX: Duration = Duration::from_secs(3);
/// The timeout of one envelope. Callers have shorter ones.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);

pub struct EnvelopeSender {
    node: NodeId,
    local: Arc<EnvelopeService>,
    pool: PeerPool,
    brokers: Mutex<BTreeMap<NodeId, Arc<Destination>>>,
    /// When each principal's throttle time at a broker ends. Each insertion removes the expired
    /// entries.
    throttled_until: Mutex<BTreeMap<(NodeId, Principal), Instant>>,
}

/// One incarnation of a broker.
struct Destination {
    id: NodeId,
    epoch: BrokerEpoch,
    offered: OnceLock<OfferedVersions>,
    /// By principal, because a broker holds back the requests of one that it throttles.
    in_flight: Mutex<BTreeMap<Principal, Weak<Semaphore>>>,
}

impl Destination {
    fn permits_of(&self, principal: &Principal) -> Arc<Semaphore> {
        let mut all = self.in_flight.lock();
        if let Some(permits) = all.get(principal).and_then(Weak::upgrade) {
            return permits;
        }
        all.retain(|_, permits| permits.strong_count() > 0);
        let permits = Arc::new(Semaphore::new(IN_FLIGHT_MAX));
        all.insert(principal.clone(), Arc::downgrade(&permits));
        permits
    }
}

struct EnvelopeRelay {
    sender: Arc<EnvelopeSender>,
    origin: Origin,
    destination: Arc<Destination>,
}

impl EnvelopeSender {
    pub fn new(node: NodeId, local: Arc<EnvelopeService>, pool: &PeerPool) -> Arc<Self> {
        Arc::new(Self {
            node,
            local,
            pool: pool.dedicated("envelopes"),
            brokers: Mutex::default(),
            throttled_until: Mutex::default(),
        })
    }

    /// Whether this node is a broker that has caught up with the metadata since it started.
    pub fn is_local_broker_serving(&self) -> bool {
        self.local.is_open()
    }

    /// The transport for the requests of `origin` to one broker.
    pub fn relay(self: &Arc<Self>, origin: Origin, id: NodeId, epoch: BrokerEpoch) -> Box<dyn Relay> {
        let new = || Arc::new(Destination { id, epoch, offered: OnceLock::new(), in_flight: Mutex::default() });
        let mut brokers = self.brokers.lock();
        let destination = brokers.entry(id).or_insert_with(new);
        if destination.epoch != epoch {
            *destination = new();
        }
        Box::new(EnvelopeRelay { sender: self.clone(), origin, destination: destination.clone() })
    }

    pub fn throttle(&self, broker: NodeId, principal: &Principal, time: Duration) {
        let now = Instant::now();
        let Some(end) = now.checked_add(time).filter(|_| !time.is_zero()) else { return };
        let mut throttled = self.throttled_until.lock();
        throttled.retain(|_, until| *until > now);
        let until = throttled.entry((broker, principal.clone())).or_insert(end);
        *until = end.max(*until);
    }

    /// Waits for the end of a short throttle time; a long one is THROTTLING_QUOTA_EXCEEDED.
    pub async fn await_quota(&self, broker: NodeId, principal: &Principal) -> Result<(), ClientError> {
        let deadline = Instant::now() + THROTTLE_WAIT_MAX;
        loop {
            let now = Instant::now();
            let until = self.throttled_until.lock().get(&(broker, principal.clone())).copied();
            let Some(until) = until.filter(|until| *until > now) else { return Ok(()) };
            if until > deadline {
                let message = format!(
                    "{principal} has exceeded a quota on node {broker}: retry in {} ms",
                    (until - now).as_millis()
                );
                return Err(ClientError::Refused {
                    code: ErrorCode::ThrottlingQuotaExceeded.code(),
                    message: Some(message.into()),
                });
            }
            sleep_until(until).await;
        }
    }

    async fn call(&self, broker: NodeId, envelope: Bytes) -> Result<Bytes, PeerError> {
        if broker == self.node {
            return Ok(self.local.serve(envelope).await?.envelope.into());
        }
        self.pool.call(broker, Lane::Replication, kind::ENVELOPE, vec![envelope], CALL_TIMEOUT).await
    }
}

impl Relay for EnvelopeRelay {
    fn exchange(&self, frame: Segments) -> BoxFuture<'_, Result<Bytes, ClientError>> {
        Box::pin(async move {
            let Self { sender, origin, destination } = self;
            let broker = destination.id;
            sender.await_quota(broker, &origin.principal).await?;
            let _permit =
                destination.permits_of(&origin.principal).acquire_owned().await.expect("the semaphore is never closed");
            let response = sender.call(broker, seal(&RequestHeader::from(origin), &frame).into()).await;
            let (ResponseHeader { throttle }, response) =
                response.and_then(unseal).map_err(|error| client_error(broker, &error))?;
            sender.throttle(broker, &origin.principal, throttle);
            Ok(response)
        })
    }

    fn offered(&self) -> &OnceLock<OfferedVersions> {
        &self.destination.offered
    }
}

fn client_error(broker: NodeId, error: &PeerError) -> ClientError {
    match error {
        PeerError::ShuttingDown => {
            ClientError::Unreachable(format!("node {broker} is starting, stopping or not a broker"))
        }
        PeerError::Closed(_) | PeerError::TimedOut { .. } | PeerError::Service { .. } | PeerError::TooLarge { .. } => {
            ClientError::Interrupted(format!("the request to broker {broker} failed: {error}"))
        }
        _ => ClientError::Unreachable(format!("cannot reach broker {broker}: {error}")),
    }
}
