//! Connections between the nodes of one cluster, on a dedicated port.
//!
//! | file | what it holds |
//! |---|---|
//! | [`identity`](LocalIdentity) | the identity a node sends on every connection; changes on cluster formation and registration |
//! | [`lane`](Lane) | separate TCP connections, so that bulk data never delays control traffic |
//! | `hello` | the handshake: magic, versions, cluster, identity, target; typed [`Refusal`]s |
//! | `release` | refuses nodes of releases before 0.4.0 |
//! | `secure` | authentication with the cluster secret, and TLS |
//! | `frame` | the frame header, its checksums, and size-limited reads |
//! | `writer` | writes a connection's frames with vectored I/O, without copying their segments |
//! | `connection` | the client end: matches responses to calls by correlation id |
//! | [`pool`](PeerPool) | one connection per (node, lane), made when first needed; backoff |
//! | `threads` | single-threaded runtimes for connections and their callers |
//! | [`probe`](ProbeOutcome) | checks on a new connection whether a node's process is alive |
//! | [`server`](PeerServer) | the server end: handshake, services, limits, graceful shutdown |
//! | `inline` | requests that run in their connection's task |
//! | `kind`, `rpc` | the table of request kinds; typed calls and their services |
//! | `message`, `retry` | for services: MessagePack bodies, and retries that follow a leader |
//! | `budget` | the server's memory for requests and responses, a share of `memory.budget` |
//! | [`events`](PeerEvent) | connections that opened and closed: the failure watcher's fastest evidence |
//!
//! **In:** calls from higher layers (`node, lane, kind, segments`), and frames from peers. **Out:**
//! calls to registered [`PeerService`]s, responses, [`PeerEvent`]s. **Never:** a decision about a
//! node. This crate reports that a connection closed or was refused; the active controller decides
//! what that means.
//!
//! # The protocol
//!
//! All integers are big-endian. A connection begins with one hello from the client and one reply
//! (see `hello`). Each carries its sender's cluster id (if it has one yet), node id, directory id,
//! incarnation and broker epoch. If the two ends are incompatible, the reply gives the reason and
//! the connection closes. A client that uses a different protocol gets no reply.
//!
//! Frames then flow both ways (see `frame`). The client sends requests, and the server sends
//! responses in order of *completion*. A request may wait at the server indefinitely (long poll)
//! without delaying other requests.
//!
//! # Invariants
//!
//! 1. A connection belongs to one pair of identities: when the local identity or the peer's entry
//!    in the address book changes, the next call uses a new connection. So `from` in
//!    [`PeerService::call`] is never older than the call.
//! 2. A call ends exactly once: with its response, its timeout or the close of its connection,
//!    whichever comes first. Its correlation id is then removed, and a late response is dropped.
//!    The state is one map per connection behind one lock, which is never held across an await.
//! 3. Every queue is bounded: calls in flight per (node, lane), requests in flight per connection,
//!    a server's bytes of requests and of large responses, frames in a writer's queue, connections,
//!    and handshakes. Reaching a limit causes an error for the caller ([`PeerError::Overloaded`])
//!    or back-pressure on that one connection, never memory growth.
//! 4. A closed connection is reported once, with the identity it was opened for and whether the
//!    close was announced ([`ClosedReason::Goodbye`]).
//! 5. A request that has reached its service runs to completion, even if the caller is gone.
//!    Services need not be cancel-safe.
//!
//! Without `peer.security=require`, any process that reaches this port is trusted as a node.

mod address_book;
mod budget;
mod config;
mod connection;
mod error;
mod events;
mod frame;
mod hello;
mod identity;
mod inline;
pub mod kind;
mod lane;
pub mod message;
mod metrics;
mod pool;
mod probe;
mod release;
mod retry;
pub mod rpc;
mod secure;
mod server;
mod service;
mod session;
mod socket;
#[cfg(test)]
mod tests;
mod threads;
mod writer;

pub use address_book::{AddressBook, PeerAddress};
pub use config::{LaneLimits, PeerConfig, Runtimes};
pub use error::{PeerError, Refusal};
pub use events::{ClosedReason, Direction, PeerEvent, PeerEvents};
pub(crate) use hello::VERSION_MAX;
pub use identity::{LocalIdentity, PeerIdentity};
pub use lane::Lane;
#[cfg(any(test, feature = "testing"))]
pub use pool::Carrier;
pub use pool::{Jitter, PeerPool};
pub use probe::ProbeOutcome;
pub use release::UPGRADE_PATHS;
pub use retry::Retry;
pub use secure::PeerSecurity;
pub use server::PeerOverload;
pub use server::PeerServer;
pub use service::{PeerService, PeerServices, ServiceFuture};
