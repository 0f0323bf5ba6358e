//! Kafka listeners: sockets in, frames to the handlers, responses out in request order.
//!
//! This module accepts connections (`listener.rs`), passes whole frames to a [`RequestHandler`] and
//! writes its responses (`connection.rs`). It authenticates clients (`secured.rs`, `login.rs`,
//! `authenticator.rs`). It decodes only SASL's requests and those that are too large to be held in
//! memory (`oversized.rs`). Every response is encoded and checked in `response.rs`.
//!
//! # A connection
//!
//! ```text
//!  stream → reader: length, budget, body → handler        one frame at a time, in order
//!                                              │ Handled (a response, or a future of it)
//!                                              ▼ bounded queue
//!  stream ← writer: awaits each in order, writes vectored, flushes
//! ```
//!
//! - A connection runs over any `AsyncRead + AsyncWrite` stream. Only the listener knows TCP.
//! - It has a fixed [`ConnectionInfo`] and a mutable [`Session`].
//! - The reader awaits [`RequestHandler::handle_in_session`] before it reads the next frame. Work
//!   that must keep its order (an append, a session change) happens in that call. Waits
//!   (replication, a long poll) go into [`Handled::Later`]. So five pipelined Produce requests are
//!   appended in order and replicated together.
//! - Responses leave in request order. The writer polls a future only after it has written all
//!   earlier responses, so a client that does not read makes the node hold one response, not many.
//!
//! # Memory and back-pressure
//!
//! - Frames reserve memory from the node's [`RequestBudget`]: half of it is for frames of up to
//!   1 MiB, half for larger ones. A small frame reserves its size once its length is known. A large
//!   one reserves 1 MiB, and its full size once that has arrived, so a length prefix alone reserves
//!   little. The reader pauses while the budget is exhausted.
//! - The handler receives the reservation with the frame. Produce releases most of it after the
//!   append, which copies the records. Other requests keep it until their response is ready.
//! - The handler accounts for responses. The writer drops [`Reply::held`] after the last flush.
//! - While too many request bytes await a response, a connection may have only one request of more
//!   than 8 KiB in flight, and beyond that it waits for its turn (`backlog.rs`).
//!
//! # What one client can take from others
//!
//! A client that sends a request or reads a response slowly holds memory meanwhile. It is
//! disconnected only when it is behind its pace and another request waits for a pool of which its
//! connection holds bytes, or when it transfers nothing for `connections.max.idle.ms` (`pace.rs`).
//! Large frames that trickle in delay other large frames at most.
//!
//! Bounds: connections of the node, bytes of a frame, bytes of all requests, requests in flight on
//! a connection, the time that a frame waits for memory, and idle time.

mod activity;
mod admission;
mod authenticator;
mod backlog;
mod budget;
mod connection;
mod error_codes;
mod listener;
mod login;
mod oversized;
mod pace;
mod produce_parts;
mod read_pause;
mod refusal;
mod request_clock;
mod response;
mod secured;
mod session;

pub use admission::{Admission, ConnectionBounds};
pub use backlog::Backlog;
pub use budget::RequestBudget;
pub use listener::{BoundListener, ListenerError, NetConfig, listen};
pub use read_pause::ReadPause;
pub(crate) use refusal::refuse;
pub(crate) use request_clock::count_errors;
#[cfg(any(test, feature = "testing"))]
pub use response::UNLISTED_REPORT;
pub(crate) use response::encode_response;
pub use session::{LoginKind, Session};

use crate::clients::Meter;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use rookery_base::memory::MemoryReservation;
use rookery_protocol::codec::Segments;
use std::net::SocketAddr;
use std::sync::Arc;

/// The fixed properties of a connection.
#[derive(Debug)]
pub struct ConnectionInfo {
    /// Unique among the connections of this process.
    pub id: u64,
    /// The client's address.
    pub peer: SocketAddr,
    /// The name of the listener that accepted it. It selects the broker addresses in responses.
    pub listener: Arc<str>,
    /// Counts what its client does.
    pub meter: Meter,
}

/// An encoded response, and the resources that it holds until it is written or discarded.
pub struct Reply {
    /// The whole frame, with its length prefix.
    pub frame: Segments,
    /// Dropped after the last byte is written. Typically a memory reservation.
    pub held: Option<Box<dyn Send>>,
}

/// The result of handling one frame.
pub enum Handled {
    /// The response.
    Reply(Reply),
    /// A future of the result. The work that must keep its order is already done.
    Later(BoxFuture<'static, Handled>),
    /// A request that has no response (Produce with acks=0).
    NoReply,
    /// The connection must close, with this reason for the log.
    Close(String),
}

/// Turns request frames into responses.
pub trait RequestHandler: Send + Sync + 'static {
    /// Handles one frame, without its length prefix. `held` is the frame's reservation from the
    /// request budget. Drop it once neither the frame's bytes nor data decoded from them are in
    /// use.
    fn handle<'a>(
        &'a self,
        connection: &'a Arc<ConnectionInfo>,
        frame: Bytes,
        held: MemoryReservation,
    ) -> BoxFuture<'a, Handled>;

    /// Like [`handle`](Self::handle), with the connection's session, which the handler may replace.
    /// Listeners call this method. The default ignores the session.
    fn handle_in_session<'a>(
        &'a self,
        connection: &'a Arc<ConnectionInfo>,
        _session: &'a mut Arc<Session>,
        frame: Bytes,
        held: MemoryReservation,
    ) -> BoxFuture<'a, Handled> {
        self.handle(connection, frame, held)
    }

    /// Called once before the handler gets a connection's first request. Must not block. The
    /// default does nothing.
    fn connection_opened(&self, _connection: &ConnectionInfo) {}

    /// Called once when a connection has ended, after its last request has completed or been
    /// dropped. Must not block. The default does nothing.
    fn connection_closed(&self, _connection: &ConnectionInfo) {}
}
