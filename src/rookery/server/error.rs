//! The errors that prevent a node from starting, or stop it.

use rookery_kafka::net::ListenerError;

/// Why a node cannot start or continue. Each error prints as one line.
#[derive(Debug, Clone, thiserror::Error)]
pub enum StartError {
    /// A port cannot be bound.
    #[error(transparent)]
    Listener(#[from] ListenerError),
    /// The data directory cannot be used.
    #[error("{0}")]
    Directory(String),
    /// An address does not resolve.
    #[error("{setting}: {address} cannot be resolved: {reason}")]
    Address {
        /// The name of the setting.
        setting: &'static str,
        /// The configured address.
        address: String,
        /// The resolver's error.
        reason: String,
    },
    /// The metadata log cannot be opened.
    #[error("{0}")]
    Metadata(String),
    /// A task that the node cannot run without has ended.
    #[error("{task}: {why}; the node cannot run without it")]
    Vital {
        /// The name of the task.
        task: &'static str,
        /// Why it ended.
        why: String,
    },
    /// The cluster refuses this process as this node, or the node refuses its own settings.
    #[error("{0}")]
    Refused(String),
}
