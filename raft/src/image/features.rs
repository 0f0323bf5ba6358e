//! Feature levels (KIP-584): those that this build supports, and those that the cluster has
//! finalized.

use crate::record::{FeatureLevel, FeatureRange, METADATA_VERSION_FEATURE};
use rpds::RedBlackTreeMapSync;
use std::collections::BTreeMap;

/// The feature levels that this build supports, as reported in registrations and ApiVersions.
pub fn supported_features() -> BTreeMap<String, FeatureRange> {
    let supported = |latest: FeatureLevel| {
        // Every other feature can be off.
        let min = if latest.name == METADATA_VERSION_FEATURE { FeatureLevel::METADATA_1.level } else { 0 };
        (latest.name.to_owned(), FeatureRange { min, max: latest.level })
    };
    FeatureLevel::latest().map(supported).collect()
}

/// The levels that one node supports, by feature name.
pub(crate) type SupportedFeatures = BTreeMap<String, FeatureRange>;

/// Whether a node with the `supported` features can run with `name` at `level`.
pub(crate) fn supports(supported: &SupportedFeatures, name: &str, level: i16) -> bool {
    supported.get(name).map_or(level == 0, |range| (range.min..=range.max).contains(&level))
}

/// What the first release supports.
#[cfg(test)]
pub(crate) fn first_release_features() -> SupportedFeatures {
    let FeatureLevel { name, level, .. } = FeatureLevel::METADATA_1;
    BTreeMap::from([(name.to_owned(), FeatureRange { min: level, max: level })])
}

/// The feature levels in force (KIP-584).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FeaturesImage {
    pub(crate) levels: RedBlackTreeMapSync<String, i16>,
}

impl FeaturesImage {
    /// Whether the cluster has finalized `feature` or a higher level, so that this node may write
    /// and send its formats. Once true, it is true in every later image. While a restarted node
    /// replays the log, it can be false although data in those formats exists.
    pub fn is_finalized(&self, feature: FeatureLevel) -> bool {
        self.level(feature.name) >= feature.level
    }
    /// The latest levels of this build that the cluster has not finalized.
    pub fn pending(&self) -> impl Iterator<Item = FeatureLevel> {
        FeatureLevel::latest().filter(|feature| !self.is_finalized(*feature))
    }
    /// Checks that a node supports every finalized level. `node` names it in the error.
    pub(crate) fn check_node(&self, node: &str, supported: &SupportedFeatures) -> Result<(), String> {
        let Some((name, level)) = self.iter().find(|(name, level)| !supports(supported, name, *level)) else {
            return Ok(());
        };
        Err(match supported.get(name) {
            Some(range) => format!("the cluster runs {name} {level}, {node} supports {} to {}", range.min, range.max),
            None => format!("the cluster runs {name} {level}, {node} does not support that feature"),
        })
    }
    /// The finalized level of a feature; 0 if it is not in force.
    pub fn level(&self, name: &str) -> i16 {
        self.levels.get(name).copied().unwrap_or(0)
    }
    /// All finalized features by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, i16)> {
        self.levels.iter().map(|(name, level)| (name.as_str(), *level))
    }
}
