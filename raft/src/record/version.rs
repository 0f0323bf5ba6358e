//! `metadata.version`: which records may be written.

use super::feature_level::{FeatureLevel, METADATA_VERSION_FEATURE};
use serde::{Deserialize, Serialize};
use std::fmt;

/// An encoding of metadata records, named after the `metadata.version` level that introduced it.
/// Several levels can share one; [`FeatureLevel`] lists the levels themselves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[repr(i16)]
pub enum MetadataVersion {
    /// The first format: every record in version 0.
    V1 = 1,
}

impl MetadataVersion {
    /// The oldest encoding this build can read.
    pub const MINIMUM: MetadataVersion = MetadataVersion::V1;
    /// The newest encoding this build can read and write.
    pub const LATEST: MetadataVersion = MetadataVersion::V1;

    /// The `metadata.version` level that introduced this encoding.
    pub fn level(self) -> i16 {
        self as i16
    }

    /// The encoding in use at a finalized level; `None` if this build does not support the level.
    pub fn from_level(level: i16) -> Option<Self> {
        FeatureLevel::exists(METADATA_VERSION_FEATURE, level).then_some(Self::V1)
    }
}

impl fmt::Display for MetadataVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.level())
    }
}
