//! Kafka listeners: sockets in, frames to the handlers, responses out in request order.
//!
//! In: TCP connections. Out: whole frames to a [`RequestHandler`]; its responses back on the wire. This room knows
//! lengths and bytes, never what a request means; only which kind it is, to time it.
//!
//! # A connection
//!
//! ```text
//!  socket → reader: length, budget, body → handler.handle(frame, held)    one at a time, in order
//!                                              │ Handled (a response, or a future of it)
//!                                              ▼ bounded queue
//!  socket ← writer: awaits each in order, writes vectored
//! ```
//!
//! - [`RequestHandler::handle`] is called for one frame after the other: what must happen in order (an append) happens
//!   before it returns; what takes time (replication, a long poll) goes into the returned future. So a producer with five
//!   requests in flight has them appended in order and waits for them together.
//! - Responses leave in request order; a future is not polled before those ahead of it are written, so a client that
//!   does not read makes this node hold one response, not many.
//! - Bytes of responses are their makers' to account for: what a [`Reply`] holds is dropped when it has been written.
//! - Bytes of requests are taken from one [`RequestBudget`] for the whole node, half of it for frames of up to 1 MiB and half for
//!   larger ones. A small frame takes all its bytes when its length is known. A large one takes its first MiB, and when that has arrived
//!   all of itself. So a length prefix alone takes little. Where there is no room, a frame is not read on.
//! - What a frame has taken goes to the handler with it, which holds it as long as it holds the frame's bytes or what it made of
//!   them: an append has its own copy when it returns, and then waits for replication at nobody's cost; everything else
//!   holds it until there is an answer.
//! - While too much waits for its answer, a connection has one request of more than 8 KiB at a time, and then waits for its turn (`backlog.rs`).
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
mod backlog;
mod budget;
mod connection;
mod listener;
mod outgoing;
mod pace;
mod request_clock;

pub use admission::{Admission, ConnectionBounds};
pub use backlog::Backlog;
pub use budget::RequestBudget;
pub use listener::{BoundListener, ListenerError, NetConfig, listen};
#[cfg(feature = "rocksdb")] // for the command line
pub(crate) use outgoing::Outgoing;

use crate::memory::Held;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use rookery_protocol::codec::Segments;
use std::net::SocketAddr;
use std::sync::Arc;

/// What a handler may know about a connection.
#[derive(Debug)]
pub struct ConnectionInfo {
    /// Counts connections of this process.
    pub id: u64,
    /// The client's address.
    pub peer: SocketAddr,
    /// Name of the listener it came through: decides which addresses it is told.
    pub listener: Arc<str>,
}

/// A response, and what is given back when it has been written or given up.
pub struct Reply {
    /// A whole frame, with its length.
    pub frame: Segments,
    /// Anything; dropped behind the last byte.
    pub held: Option<Box<dyn Send>>,
}

/// What became of a frame.
pub enum Handled {
    /// The response.
    Reply(Reply),
    /// The response comes later; what had to happen in order has happened.
    Later(BoxFuture<'static, Handled>),
    /// A request that has no response (Produce with acks=0).
    NoReply,
    /// The connection must end; why, for the log.
    Close(String),
}

/// Understands frames.
pub trait RequestHandler: Send + Sync + 'static {
    /// Work on one frame (without its length prefix). `held` is what the budget counts for it: to be dropped when nothing refers to
    /// the frame's bytes, or to what was made of them, any more.
    fn handle<'a>(&'a self, connection: &'a Arc<ConnectionInfo>, frame: Bytes, held: Held) -> BoxFuture<'a, Handled>;
}
