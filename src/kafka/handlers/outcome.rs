//! What a handler returns to the dispatcher. Most return their response, which converts into it.

use futures_util::future::BoxFuture;
use rookery_protocol::codec::Segments;
use rookery_protocol::messages::{Response, ResponseKind};

#[allow(clippy::large_enum_variant, reason = "a box would add an allocation to every response")]
pub enum Outcome {
    Done(Completion),
    /// The work that must keep its order is done. The connection's writer polls this future after
    /// it has written all earlier responses.
    Pending(BoxFuture<'static, ResponseKind>),
}

/// How a request ends.
#[allow(clippy::large_enum_variant, reason = "a box would add an allocation to every response")]
pub enum Completion {
    Response {
        body: ResponseKind,
        /// The frame of `body`, if the dispatcher has already encoded it to learn its size. Code
        /// that changes `body` must clear it.
        encoded: Option<Segments>,
    },
    /// The client expects no response: Produce with `acks=0`.
    NoResponse,
    /// The connection closes, and the broker logs this reason.
    Close(String),
}

impl Completion {
    pub fn response(body: impl Into<ResponseKind>) -> Self {
        Self::Response { body: body.into(), encoded: None }
    }
}

impl<R: Response> From<R> for Outcome {
    fn from(response: R) -> Self {
        Self::Done(Completion::response(response))
    }
}
