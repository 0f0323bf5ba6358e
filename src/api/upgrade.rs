//! The progress of an upgrade: `/admin/v1/upgrade`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The progress of an upgrade to the version of the responding node.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct UpgradeStatus {
    pub state: UpgradeState,
    /// Every feature that the responding node supports.
    pub features: Vec<FeatureStatus>,
    /// Voters that run an older version, and brokers that last registered with one.
    pub outdated_nodes: Vec<i32>,
    /// Voters that did not report their version. They are not polled once the upgrade is finalized.
    pub unreachable_voters: Vec<i32>,
    /// The compacted topics from which finalizing starts to delete superseded records.
    #[serde(default)]
    pub topics_to_compact: Vec<String>,
}

/// `blocked` while a node is outdated or a voter unreachable, then `ready` until it is `finalized`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum UpgradeState {
    Blocked,
    Ready,
    Finalized,
}

/// The levels of one feature (KIP-584).
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct FeatureStatus {
    /// For example `metadata.version`.
    pub name: String,
    /// The level in use; 0 if the feature is off.
    pub finalized: i16,
    /// The highest level that the responding node supports.
    pub latest: i16,
}
