//! A node: its rooms wired together, started in order, stopped in order.
//!
//! # Start
//!
//! 1. The node's own names are resolved and its ports bound (`sockets`); the data directory is
//!    locked and identified. An error here ends the process with one line.
//! 2. The HTTP API answers (`live`, not `ready`, and why). The peer listener answers other nodes.
//!    If the settings name bootstrap servers, the node finds the voters there (`discovery`).
//! 3. The metadata log opens: as a voter, which forms the cluster with the others if none is formed, or as an observer. The listed
//!    voters are asked whether this node can be who it says (`identity_check`).
//! 4. The cluster is known: the directory is bound to it and the store opens. Replicas and groups begin to follow the
//!    metadata ([`LatePublishers`]).
//! 5. The broker registers. When the metadata here includes that, gossip begins and Kafka's listeners are served: a client that is
//!    early is refused and goes elsewhere, and none is told of a cluster older than this start.
//! 6. The broker has caught up and is unfenced.
//!
//! # Two runtimes
//!
//! A thousand busy connections make a task wait for its turn longer than gossip waits for an answer. So whatever says who is there has threads of its own.
//!
//! | runtime | tasks |
//! |---|---|
//! | control | gossip, the metadata log with its controller, the failure watch, the broker's heartbeats, connections between nodes but those of replication |
//! | data | clients, HTTP, replicas and their connections, groups |
//!
//! No record passes from one to the other. A broker whose data runtime stands still answers gossip and probes all the same; so it holds its heartbeats
//! back (`pulse`), and is fenced when its session is over.
//!
//! # What must not end
//!
//! The tasks without which a node would be half alive are watched (`vital`): one that ends before the node stops ends the
//! node, with one line and a non-zero exit code.
//!
//! # Stop
//!
//! Leadership of partitions is handed over ([`crate::broker::Lifecycle`]), then that of the quorum; then listeners, groups, replicas,
//! store, gossip, metadata log, connections close, each after those that use it.

#[cfg(feature = "rocksdb")]
mod broker_role;
mod clock;
#[cfg(feature = "rocksdb")]
mod connection_bounds;
#[cfg(feature = "rocksdb")]
mod controller_watch;
#[cfg(feature = "rocksdb")]
mod discovery;
#[cfg(feature = "rocksdb")]
mod disk;
#[cfg(feature = "rocksdb")]
mod error;
mod hooks;
#[cfg(feature = "rocksdb")]
mod identity_check;
#[cfg(feature = "rocksdb")]
mod metadata_role;
#[cfg(feature = "rocksdb")]
mod node;
#[cfg(feature = "rocksdb")]
mod node_metrics;
mod peer_services;
mod publishers;
#[cfg(feature = "rocksdb")]
mod pulse;
#[cfg(feature = "rocksdb")]
mod quorum_keeper;
#[cfg(feature = "rocksdb")]
mod quorum_membership;
mod room;
#[cfg(feature = "rocksdb")]
mod settings;
#[cfg(feature = "rocksdb")]
mod sockets;
#[cfg(feature = "rocksdb")]
mod space_watch;
mod store_keeper;
#[cfg(feature = "rocksdb")]
mod view;
#[cfg(feature = "rocksdb")]
mod vital;

pub use clock::NodeClock;
#[cfg(feature = "rocksdb")]
pub use error::StartError;
#[cfg(feature = "rocksdb")]
pub use node::Node;
pub use publishers::LatePublishers;

/// What a simulated node is wired from.
#[cfg(test)]
pub(crate) mod simulated {
    pub(crate) use super::hooks::{DirectoryReports, Hooks};
    pub(crate) use super::peer_services::peer_services;
    pub(crate) use super::publishers::Addresses;
    pub(crate) use super::room::Room;
    pub(crate) use super::store_keeper::StoreKeeper;
}
