//! A small Kafka client for the command line, the load tool, the HTTP API and mirrors.
//!
//! The caller passes a request and its destination. It gets the response, or a [`ClientError`] that
//! says what happened, whether a retry can help and whether the request may have taken effect.
//! Each request uses the highest version that both sides support.
//!
//! | part | job |
//! |---|---|
//! | `stream` | the stream type, and the one function that connects it |
//! | `security`, `sasl`, `bearer` | TLS and SASL settings, authentication, OAuth tokens |
//! | `properties` | the connection settings in Kafka's client properties file |
//! | `relay` | requests that travel in envelopes instead of connections |
//! | `tunnel` | requests for the HTTP API over a Kafka connection |
//! | [`Connection`] | version negotiation and one request at a time, over any stream type |
//! | `frames`, `pipeline` | encoding and framing; several requests in flight on a connection |
//! | [`Connections`] | a pool of connections by broker address |
//! | [`Cluster`] | requests to a cluster that is known by its bootstrap addresses |
//! | [`configs`], `groups`, `group_description`, `partition` | common requests and responses |
//! | `acls`, `users`, `quotas` | the requests that manage security |
//! | `share_groups` | the start offsets and the lag of a share group |
//! | `queue_setup` | the steps that create and configure a queue |
//! | `offset_reset` | the new offsets of a group that is reset |
//! | `preview` | asks a broker what a change would lose |
//! | `retry` | which errors are retried, and for how long |
//! | `recovery` | reads a node's metadata for a quorum recovery |
//! | `isolation` | hides markers and aborted transactions |
//! | `partitioner`, `assignor` | Kafka's mapping of keys to partitions and of partitions to members |
//!
//! The client never prints. A request is sent once, unless the caller runs it through `retry`.

pub mod acls;
mod assignor;
mod bearer;
mod cluster;
pub mod configs;
mod connection;
mod connections;
pub mod envelope;
mod error;
pub mod frames;
pub mod group_description;
pub mod groups;
mod isolation;
#[cfg(any(test, feature = "testing"))]
pub mod mock;
pub mod offset_reset;
mod partition;
mod partitioner;
mod pipeline;
mod preview;
pub mod properties;
pub mod queue_setup;
pub mod quotas;
pub mod reassignment;
pub mod recovery;
mod relay;
pub mod retry;
mod sasl;
mod security;
pub mod share_groups;
mod stream;
pub mod tunnel;
pub mod unmatchable;
pub mod users;

pub use assignor::Assignor;
pub use cluster::{Bootstrap, Cluster};
pub use connection::{Connection, FRAME_BYTES_MAX, OfferedVersions};
pub use connections::{ClientConfig, Connections, Silence};
pub use connections::{Connecting, Connector, changes_nothing, send_in_turn};
pub use error::{ClientError, check};
pub use isolation::{BatchFilter, IsolationLevel, skip_invisible};
pub use partition::{EARLIEST, FetchedRecords, LATEST, NAMED_TOPICS_VERSION_MAX};
pub use partition::{decode_fetched, produce_request, size_in_memory};
pub use partitioner::partition_of_key;
pub(crate) use relay::Relay;
pub use rookery_base::clock::unix_ms as now_ms;
pub use security::ClientSecurity;
pub use stream::{Dialer, Stream};

/// `HOST:PORT`; an IPv6 address gets its brackets.
pub fn address(host: &str, port: impl std::fmt::Display) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}
