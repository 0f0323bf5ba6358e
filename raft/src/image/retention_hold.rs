//! The topic configs of a *hold*: retention keeps the records that named consumer groups have not
//! read, up to a *cap* in bytes. Partition leaders apply it.
//!
//! Both configs need `metadata.version` 9, so no broker that would ignore a hold can lead.

use super::MetadataImage;
use super::config_def::topic_rules::{MAX_RETENTION_BYTES, MAX_RETENTION_MS};
use crate::ids::TopicId;
use std::collections::BTreeMap;

/// The start of the names of both configs.
pub const PREFIX: &str = "rookery.retention.hold.";
/// The groups that retention waits for, separated by commas.
pub const HOLD_GROUPS: &str = "rookery.retention.hold.groups";
/// The cap: how many bytes a partition may keep beyond its retention.
pub const HOLD_BYTES: &str = "rookery.retention.hold.bytes";

const GROUPS_MAX: usize = 32;
const NAME_BYTES_MAX: usize = 255;

/// The hold of one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HoldConfig<'a> {
    /// Never empty.
    pub groups: Vec<&'a str>,
    /// [`HOLD_BYTES`].
    pub cap_bytes: u64,
    /// `topic.rules.max.retention.ms`, which also bounds a hold; -1 for no limit.
    pub rule_ms: i64,
    /// `topic.rules.max.retention.bytes`, likewise.
    pub rule_bytes: i64,
}

impl<'a> HoldConfig<'a> {
    /// `None` if the topic names no group, or retention does not apply to it.
    pub fn of(image: &'a MetadataImage, topic: &str) -> Option<Self> {
        let groups = Vec::from_iter(groups(image.configs.topic(topic, HOLD_GROUPS)?));
        if groups.is_empty() || !image.is_retention_bound(topic) {
            return None;
        }
        let rule = |name| image.configs.cluster(name).and_then(|value| value.trim().parse().ok()).unwrap_or(-1);
        let cap_bytes = image.topic_config(topic, HOLD_BYTES)?.trim().parse().ok()?;
        Some(Self { groups, cap_bytes, rule_ms: rule(MAX_RETENTION_MS), rule_bytes: rule(MAX_RETENTION_BYTES) })
    }

    /// The holds of all topics.
    pub fn all(image: &'a MetadataImage) -> BTreeMap<TopicId, Self> {
        let named = image.configs.topics.iter().filter(|(_, configs)| configs.contains_key(HOLD_GROUPS));
        named.filter_map(|(topic, _)| Some((image.topics.id_of(topic)?, Self::of(image, topic)?))).collect()
    }
}

/// Whether the retention of `topic` waits for `group`.
pub fn waits_for(image: &MetadataImage, topic: &str, group: &str) -> bool {
    HoldConfig::of(image, topic).is_some_and(|hold| hold.groups.contains(&group))
}

/// The names in a value of [`HOLD_GROUPS`]. They are the same before and after the value is
/// normalized, so the names that are authorized are those that are stored.
pub fn groups(value: &str) -> impl Iterator<Item = &str> {
    value
        .split(',')
        .map(|name| name.trim_matches(|c: char| c <= ' ' || c.is_whitespace()))
        .filter(|name| !name.is_empty())
}

/// Checks a value of [`HOLD_GROUPS`]. A pattern is refused, because it would hold every record for
/// a group that does not exist.
pub(super) fn check_groups(value: &str) -> Result<(), &'static str> {
    let is_valid = |name: &str| name.len() <= NAME_BYTES_MAX && !name.contains(|c: char| c == '*' || c.is_control());
    match groups(value).count() <= GROUPS_MAX && groups(value).all(is_valid) {
        true => Ok(()),
        false => Err("must be a list of at most 32 group names, each of at most 255 bytes and without `*`"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::image::config_def::normalize;
    use crate::record::ConfigResourceType;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn normalizing_a_value_keeps_its_groups(value in "[ab, \\x01\\t\\u{a0}]{0,12}") {
            let stored = normalize(ConfigResourceType::Topic, HOLD_GROUPS, &value);
            prop_assert_eq!(Vec::from_iter(groups(&value)), Vec::from_iter(groups(&stored)));
        }
    }

    #[test]
    fn the_number_and_length_of_names_are_bounded() {
        for (value, is_valid) in [
            ("g,".repeat(32), true),
            ("g,".repeat(33), false),
            ("g".repeat(255), true),
            ("g".repeat(256), false),
            ("a\x1bb".to_owned(), false),
        ] {
            assert_eq!(check_groups(&value).is_ok(), is_valid, "{value}");
        }
    }
}
