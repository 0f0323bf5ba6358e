//! A small Kafka client, for rooms that ask brokers as any client does: the command line, its load tool, the HTTP admin API.
//!
//! In: requests of the protocol, and where to send them: an address ([`Connections`]), or a cluster of which some addresses
//! are known ([`Cluster`]). Out: responses, or a [`ClientError`] that says what happened, whether trying again helps and
//! whether something may have been changed. Each API is asked in the highest version that both sides know.
//!
//! Never here: a word to a person, or a second try. Whoever asks decides both.

mod cluster;
pub mod configs;
mod connection;
mod connections;
mod error;
pub(crate) mod groups;
mod partition;
mod partitioner;

pub use cluster::{Bootstrap, Cluster};
pub use connection::{Connection, FRAME_BYTES_MAX, Offered};
pub use connections::{ClientConfig, Connections, Silence};
pub use error::{ClientError, check};
pub use partition::{EARLIEST, LATEST, NAMED_TOPICS_VERSION_MAX, Unpacked, now_ms, unpack};
pub use partitioner::partition_of_key;

/// `HOST:PORT`; an IPv6 address gets its brackets.
pub fn address(host: &str, port: impl std::fmt::Display) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}
