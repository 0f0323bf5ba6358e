//! Keeps a connection open when a handler responds without reading a small request body.
//!
//! hyper closes the connection if such a body has not arrived yet. Its response does not say so,
//! and the client's next request on that connection fails.

use axum::body::{Body, to_bytes};
use bytes::Bytes;
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use hyper::{Request, header};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::timeout;

/// Closing a connection with an unread body resets it, and the client may miss the response.
pub(super) const DISCARDED_BYTES_MAX: usize = 32 << 10;
pub(super) const DISCARD_TIMEOUT: Duration = Duration::from_secs(1);

/// A request body whose rest is read and discarded after it is dropped.
pub(super) struct DrainedBody {
    body: Body,
    /// The client sends the body only once it is read.
    expects_continue: bool,
}

impl DrainedBody {
    pub fn wrap(request: Request<Incoming>) -> Request<Self> {
        let expects_continue = request.headers().contains_key(header::EXPECT);
        request.map(|body| Self { body: Body::new(body), expects_continue })
    }
}

impl HttpBody for DrainedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for DrainedBody {
    fn drop(&mut self) {
        let left = self.body.size_hint().exact().unwrap_or(0);
        if (1..=DISCARDED_BYTES_MAX as u64).contains(&left)
            && !self.expects_continue
            && let Ok(runtime) = Handle::try_current()
        {
            let rest = std::mem::take(&mut self.body);
            runtime.spawn(async move { drop(timeout(DISCARD_TIMEOUT, to_bytes(rest, DISCARDED_BYTES_MAX)).await) });
        }
    }
}
