//! Passes envelopes to the Kafka handlers, each in a session of its own. An *envelope* is a Kafka
//! request that another component, such as the HTTP API, sends on behalf of a principal
//! ([`rookery_client::envelope`]).

use bytes::Bytes;
use futures_util::future::BoxFuture;
use rookery_base::memory::track_holdings;
use rookery_client::envelope::{DispatchedResponse, Dispatcher, HTTP_LISTENER, Origin};
use rookery_kafka::clients::{Clients, OpenConnection};
use rookery_kafka::handlers::Handlers;
use rookery_kafka::net::{ConnectionInfo, Handled, LoginKind, Reply, RequestBudget, RequestHandler, Session};
use rookery_peer::{PeerError, message};
use rookery_protocol::messages::ApiKey;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The longest wait for the request budget. A frame is not counted against it while it waits.
const BUDGET_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest wait for a handler. The sender has timed out by then.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a waiting request may still take once the node stops.
const STOP_GRACE: Duration = Duration::from_secs(1);
/// Collides with no client connection, because listeners count theirs upwards from one.
const CONNECTION_ID: u64 = u64::MAX;

#[derive(Clone)]
pub struct EnvelopeDispatcher {
    /// Weak, because the peer listener outlives the broker role.
    pub handlers: Weak<Handlers>,
    pub budget: RequestBudget,
    pub clients: Arc<Clients>,
    pub frame_bytes_max: usize,
    pub tracker: TaskTracker,
    pub stop: CancellationToken,
}

impl Dispatcher for EnvelopeDispatcher {
    fn dispatch(&self, origin: Origin, frame: Bytes) -> BoxFuture<'static, Result<DispatchedResponse, PeerError>> {
        // A throttled request then stops waiting when others need its memory.
        let task = self.tracker.spawn(track_holdings(self.clone().run(origin, frame)));
        Box::pin(async { task.await.map_err(|_| message::invalid("the request handler failed"))? })
    }
}

impl EnvelopeDispatcher {
    async fn run(self, origin: Origin, frame: Bytes) -> Result<DispatchedResponse, PeerError> {
        if frame.len() > self.frame_bytes_max {
            return Err(message::invalid("the request exceeds socket.request.max.bytes or memory.budget"));
        }
        let held = timeout(BUDGET_TIMEOUT, self.budget.take(frame.len())).await.map_err(|_| PeerError::Overloaded)?;
        let handlers = self.handlers.upgrade().filter(|_| !self.stop.is_cancelled()).ok_or(PeerError::ShuttingDown)?;
        // Only Produce and Fetch are listed among the node's clients. The HTTP API's other requests
        // say nothing about an application. A frame begins with its API key.
        let has_records =
            [ApiKey::Produce, ApiKey::Fetch].iter().any(|key| frame.starts_with(&(*key as i16).to_be_bytes()));
        let listed = (has_records && !origin.principal.is_node()).then(|| self.clients.open(origin.address, None));
        let meter = listed.as_ref().map(OpenConnection::meter).unwrap_or_default();
        meter.logged_in(&origin.principal);
        meter.request(&frame, frame.len());
        let connection = Arc::new(ConnectionInfo {
            id: CONNECTION_ID,
            peer: (origin.address, 0).into(),
            listener: HTTP_LISTENER.into(),
            meter,
        });
        // The login kind matters only for delegation tokens, which envelopes cannot obtain.
        let mut session = Session::new(origin.principal, LoginKind::Anonymous);
        session.origin_listener = Some(origin.listener);
        let mut session = Arc::new(session);
        let reply = async { reply_of(handlers.handle_in_session(&connection, &mut session, frame, held).await).await };
        let Reply { frame, held } = tokio::select! {
            reply = reply => reply?,
            () = self.abandoned() => return Err(message::invalid("the request did not complete in time")),
        };
        connection.meter.response(frame.len(), frame.error_codes());
        Ok(DispatchedResponse { response: frame, held, throttle: session.read_pause.remaining() })
    }

    /// Resolves [`STOP_GRACE`] after the response timeout or the start of a shutdown.
    async fn abandoned(&self) {
        let _ = timeout(RESPONSE_TIMEOUT, self.stop.cancelled()).await;
        tokio::time::sleep(STOP_GRACE).await;
    }
}

async fn reply_of(mut handled: Handled) -> Result<Reply, PeerError> {
    loop {
        match handled {
            Handled::Later(later) => handled = later.await,
            Handled::Reply(reply) => return Ok(reply),
            Handled::NoReply => return Err(message::invalid("the request has no response")),
            Handled::Close(reason) => return Err(message::invalid(&reason)),
        }
    }
}
