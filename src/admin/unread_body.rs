//! Discards a small request body that no handler has read, before the response is sent.
//!
//! hyper closes a connection whose body has not arrived yet. Its response does not say so, and the
//! client's next request on that connection fails. Closing with an unread body also resets the
//! connection, and the client may miss the response.

use axum::body::{Body, to_bytes};
use bytes::Bytes;
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use hyper::header::{self, HeaderValue};
use hyper::{HeaderMap, Request};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::timeout;

const DISCARDED_BYTES_MAX: usize = 32 << 10;
const DISCARD_TIMEOUT: Duration = Duration::from_secs(1);

/// A request body that passes its rest to an [`UnreadBody`] when it is dropped.
pub(super) struct WatchedBody {
    body: Body,
    /// `None` once the body has ended.
    rest: Option<oneshot::Sender<Body>>,
}

/// What the handlers leave of a request body.
pub(super) struct UnreadBody {
    rest: oneshot::Receiver<Body>,
    /// The client sends the body only once it is read.
    expects_continue: bool,
}

impl UnreadBody {
    pub fn watch(request: Request<Incoming>) -> (Request<WatchedBody>, Self) {
        let (sender, rest) = oneshot::channel();
        let unread = Self { rest, expects_continue: request.headers().contains_key(header::EXPECT) };
        (request.map(|body| WatchedBody { body: Body::new(body), rest: Some(sender) }), unread)
    }

    /// Reads and drops the rest of the body. If the body is too large or too late, the response
    /// announces the end of the connection. A body that a streamed response still reads is left
    /// alone.
    pub async fn discard(mut self, response: &mut HeaderMap) {
        let Ok(rest) = self.rest.try_recv() else { return };
        let is_discarded = !self.expects_continue
            && matches!(timeout(DISCARD_TIMEOUT, to_bytes(rest, DISCARDED_BYTES_MAX)).await, Ok(Ok(_)));
        if !is_discarded {
            response.insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
    }
}

impl HttpBody for WatchedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if frame.is_none() {
            self.rest = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for WatchedBody {
    fn drop(&mut self) {
        if let Some(rest) = self.rest.take().filter(|_| !self.body.is_end_stream()) {
            drop(rest.send(std::mem::take(&mut self.body)));
        }
    }
}
