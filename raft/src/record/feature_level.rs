//! The feature levels that this build supports (KIP-584), and the rules for adding one.

use super::MetadataRecord;
use std::fmt;

/// The feature whose levels version everything that nodes store and send to each other.
pub const METADATA_VERSION_FEATURE: &str = "metadata.version";

/// One level of a feature: formats and behavior that nodes use only once the cluster has finalized
/// it. Check that with [`FeaturesImage::is_finalized`](crate::image::FeaturesImage::is_finalized).
///
/// # Adding a format or a feature
///
/// A format is anything that another build may have to read: a metadata record, a config value, a
/// message between nodes, a record in an internal topic, a key or file in the data directory.
///
/// 1. Declare the next `metadata.version` level and append it to [`Self::ALL`]. Never attach a
///    format to an existing level: binaries that report that level cannot read the format, and
///    clusters have already finalized it. The new level needs a data fixture.
/// 2. For a named feature such as `transaction.version`, also declare its level, and make it
///    require the `metadata.version` of step 1. An older controller-only node never registers, so
///    only an unknown `metadata.version` stops it.
/// 3. Write or send the new format only if the level is finalized. That includes raising the data
///    directory's format version.
/// 4. Always read both formats. Old data stays, and a peer may apply the finalization first.
///
/// Registration, ApiVersions, cluster formation and finalization all follow from the table.
///
/// # When to check a level
///
/// A node runs only beside its own and the previous release, but opens the data of every level. So
/// a check stays only where it decides which bytes are stored, how old records replay, or what a
/// node of the previous release understands. If both releases have a mechanism and it stores
/// nothing, use it at every level. Keep serving an older request as long as the previous release
/// sends it at some level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FeatureLevel {
    /// The feature's name in ApiVersions and UpdateFeatures.
    pub name: &'static str,
    /// Counts from 1, and includes the lower levels. Level 0 means that a feature is off.
    pub level: i16,
    /// Levels of other features that must be finalized before this one, or together with it.
    pub requires: &'static [FeatureLevel],
}

impl FeatureLevel {
    /// The formats of the first release.
    pub(crate) const METADATA_1: Self = Self { name: METADATA_VERSION_FEATURE, level: 1, requires: &[] };
    /// Every node enforces the upgrade gate, and metadata snapshots have version 2.
    pub const METADATA_2: Self = Self { name: METADATA_VERSION_FEATURE, level: 2, requires: &[] };
    /// Log compaction, and the formats for transactions and for consumer and streams groups.
    pub const METADATA_3: Self = Self { name: METADATA_VERSION_FEATURE, level: 3, requires: &[] };
    /// Transactions (KIP-98). Unlike in Kafka, level 0 refuses them.
    pub const TRANSACTION_1: Self = Self { name: "transaction.version", level: 1, requires: &[Self::METADATA_3] };
    /// Producers may use the transaction protocol of KIP-890.
    pub(crate) const TRANSACTION_2: Self = Self { level: 2, ..Self::TRANSACTION_1 };
    /// Consumer groups (KIP-848).
    pub const GROUP_1: Self = Self { name: "group.version", level: 1, requires: &[Self::METADATA_3] };
    /// Streams groups (KIP-1071).
    pub const STREAMS_1: Self = Self { name: "streams.version", level: 1, requires: &[Self::METADATA_3] };
    /// The formats for share groups: their records, configs and requests between nodes.
    pub const METADATA_4: Self = Self { name: METADATA_VERSION_FEATURE, level: 4, requires: &[] };
    /// Share groups (KIP-932).
    pub const SHARE_1: Self = Self { name: "share.version", level: 1, requires: &[Self::METADATA_4] };
    /// Dead-letter topics for share groups (KIP-1191).
    pub const SHARE_2: Self = Self { level: 2, ..Self::SHARE_1 };
    /// The formats for the balancer, maintenance mode, credentials, ACLs, quotas and the audit log.
    pub const METADATA_5: Self = Self { name: METADATA_VERSION_FEATURE, level: 5, requires: &[] };
    /// A recreated topic continues the leader epochs of the deleted one.
    pub const METADATA_6: Self = Self { name: METADATA_VERSION_FEATURE, level: 6, requires: &[] };
    /// Nodes detect rolled-back and copied disks, and a cluster can recover from a lost majority.
    pub const METADATA_7: Self = Self { name: METADATA_VERSION_FEATURE, level: 7, requires: &[] };
    /// The formats for the evidence that nodes need before they delete or adopt data.
    pub const METADATA_8: Self = Self { name: METADATA_VERSION_FEATURE, level: 8, requires: &[] };
    /// The formats of release 0.5.0, such as a mirror's read limits and the append times of logs.
    pub const METADATA_9: Self = Self { name: METADATA_VERSION_FEATURE, level: 9, requires: &[] };

    /// Every level that this build supports, each after its lower levels and those it requires.
    pub const ALL: &[Self] = &[
        Self::METADATA_1,
        Self::METADATA_2,
        Self::METADATA_3,
        Self::TRANSACTION_1,
        Self::TRANSACTION_2,
        Self::GROUP_1,
        Self::STREAMS_1,
        Self::METADATA_4,
        Self::SHARE_1,
        Self::SHARE_2,
        Self::METADATA_5,
        Self::METADATA_6,
        Self::METADATA_7,
        Self::METADATA_8,
        Self::METADATA_9,
    ];

    /// The highest supported level of each feature.
    pub fn latest() -> impl Iterator<Item = Self> {
        Self::ALL.iter().copied().filter(|feature| !Self::exists(feature.name, feature.level + 1))
    }

    /// The record that finalizes this level.
    pub fn record(self) -> MetadataRecord {
        MetadataRecord::FeatureLevel { name: self.name.to_owned(), level: self.level }
    }

    /// The records that give a test's cluster this level and those before it in [`Self::ALL`], and
    /// turn all later ones off.
    #[cfg(any(test, feature = "testing"))]
    pub fn as_newest(self) -> Vec<MetadataRecord> {
        let end = Self::ALL.iter().position(|feature| *feature == self).expect("every level is in the table");
        let lower = |latest: Self| Self::ALL[..=end].iter().copied().rfind(|feature| feature.name == latest.name);
        Self::latest().map(|latest| lower(latest).unwrap_or(Self { level: 0, ..latest }).record()).collect()
    }

    pub(crate) fn exists(name: &str, level: i16) -> bool {
        Self::ALL.iter().any(|feature| feature.name == name && feature.level == level)
    }
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.name, self.level)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_follows_its_rules() {
        for (index, feature) in FeatureLevel::ALL.iter().enumerate() {
            let earlier = &FeatureLevel::ALL[..index];
            let lower = earlier.iter().filter(|other| other.name == feature.name).map(|other| other.level);
            assert!(lower.eq(1..feature.level), "{feature} must follow its lower levels");
            assert!(feature.requires.iter().all(|required| earlier.contains(required)), "{feature}");
            if feature.name != METADATA_VERSION_FEATURE {
                let newest = earlier.iter().rfind(|other| other.name == METADATA_VERSION_FEATURE).unwrap();
                let is_guarded = feature.requires.contains(newest) && *newest != FeatureLevel::METADATA_2;
                assert!(is_guarded, "{feature} must require a new metadata.version");
            }
        }
    }
}
