//! The metadata quorum, its voters and its recovery: `/admin/v1/quorum`.

use rookery_raft::shell;
use serde::{Deserialize, Serialize};
use std::fmt::Display;
use utoipa::ToSchema;

/// The metadata quorum as its leader sees it.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct QuorumInfo {
    /// The node id of the quorum leader, which is the active controller.
    pub leader: i32,
    /// The Raft term (the leader epoch in Kafka).
    pub term: i32,
    /// Entries below this offset are committed.
    pub high_watermark: i64,
    /// The leader's log end offset.
    pub log_end_offset: i64,
    /// The voters, including the leader.
    pub voters: Vec<QuorumReplica>,
    /// The brokers that replicate the metadata log without voting.
    pub observers: Vec<QuorumReplica>,
}

/// A node's position in the metadata log, as last reported to the leader.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct QuorumReplica {
    /// The node id.
    pub node_id: i32,
    /// The directory id, which changes when the node's disk is wiped.
    pub directory_id: String,
    /// The node's log end offset; 0 if it has not reported one.
    pub log_end_offset: i64,
    /// The number of entries by which the node trails the leader.
    pub lag: i64,
    /// When the leader last heard from the node; null if never.
    pub last_fetch_time: Option<String>,
    /// When the node was last caught up with the leader; null if never.
    pub last_caught_up_time: Option<String>,
}

/// A voter to remove from the metadata quorum.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct VoterToRemove {
    /// The node id.
    pub node_id: i32,
}

/// A voter to add to the metadata quorum.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct VoterToAdd {
    /// The node id. The node must be running, with `controller` in its `process.roles`.
    pub node_id: i32,
    /// The node's `advertised.peer.listener` as HOST:PORT; optional for a registered broker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer_address: Option<String>,
}

/// What finishing a quorum recovery would delete or leave undone.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct RecoveryStatus {
    /// Whether a recovery is unfinished. If not, the other fields are empty.
    pub in_progress: bool,
    /// The logs that the metadata does not assign to their brokers, by topic.
    pub unknown_logs: Vec<UnknownLogs>,
    /// The brokers that did not respond, or have an offline log directory.
    pub unchecked_brokers: Vec<i32>,
    /// Identifies the unknown logs, for the request that finishes the recovery.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listing_id: Option<String>,
    /// The number of partitions without a leader.
    pub offline_partitions: usize,
}

/// The unknown logs of one topic.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct UnknownLogs {
    pub topic_id: String,
    /// Null if the metadata lacks the topic.
    pub topic: Option<String>,
    pub partitions: Vec<i32>,
    /// The brokers that have any of the logs.
    pub brokers: Vec<i32>,
    /// False if the metadata has all these partitions, on other brokers.
    pub adoptable: bool,
    /// The size of all copies.
    pub bytes: u64,
}

/// The unknown logs to turn into partitions.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LogsToAdopt {
    pub topic_id: String,
    /// The name of the topic.
    pub topic: String,
}

/// The request to finish a recovery.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FinishRecovery {
    /// The brokers that need not list all their logs. They still delete the unknown ones.
    #[serde(default)]
    pub without_brokers: Vec<i32>,
    /// From the recovery's status. The request fails if the unknown logs have changed since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listing_id: Option<String>,
}

impl FinishRecovery {
    /// Fails unless it names all `unchecked` brokers, which may have the only copy of a topic.
    pub fn check(&self, unchecked: &[i32]) -> Result<(), String> {
        if unchecked.iter().all(|id| self.without_brokers.contains(id)) {
            return Ok(());
        }
        let brokers = unchecked.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        Err(format!(
            "brokers {brokers} did not list all their logs, and would delete those that the metadata lacks: start \
             them with all their log directories online, or accept that with `{}`",
            shell::command("rookery quorum recover --finish --without-brokers {}", &[&brokers])
        ))
    }
}

/// Advice for a quorum without a majority, in which no voter can be added.
pub const REGAIN_MAJORITY: &str = "start more voters with their data directories, or restore the network to \
    them; if most of those directories are lost for good, stop a voter that has one and run `rookery quorum recover \
    --data-dir DIR --dry-run`";

/// Advice for a voter that responds under a new directory id, while the others have a majority.
/// Below `metadata.version` 7, only a rebuilt log rejoins by itself.
pub fn regain_vote(node: impl Display) -> String {
    format!("`rookery quorum add {node}` restores its vote, unless it rejoins by itself first")
}
