//! Why a node does not start, or stops.

use crate::net::ListenerError;

/// Why a node does not start, or cannot go on: one line each.
#[derive(Debug, Clone, thiserror::Error)]
pub enum StartError {
    /// A port.
    #[error(transparent)]
    Listener(#[from] ListenerError),
    /// The data directory.
    #[error("{0}")]
    Directory(String),
    /// An address that means nothing.
    #[error("{setting}: {address} cannot be resolved: {reason}")]
    Address {
        /// Which setting.
        setting: &'static str,
        /// As set.
        address: String,
        /// As the resolver says.
        reason: String,
    },
    /// The metadata log.
    #[error("{0}")]
    Metadata(String),
    /// Something that has to run as long as the node does has ended.
    #[error("{task}: {why}; the node cannot run without it")]
    Vital {
        /// What.
        task: &'static str,
        /// In words.
        why: String,
    },
    /// The cluster does not take this process as this node.
    #[error("{0}")]
    Refused(String),
}
