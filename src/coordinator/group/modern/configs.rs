//! Resolves the configs of consumer, share and streams groups on one broker.
//!
//! A group config such as `consumer.session.timeout.ms` defaults to the broker's
//! `group.consumer.session.timeout.ms`. The broker's `group.consumer.min.session.timeout.ms` and
//! `group.consumer.max.session.timeout.ms` bound it: a new value outside them is refused, and a
//! stored one is clamped, because the bounds can change with a restart.

use super::{GroupError, GroupType};
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::NodeId;
use rookery_raft::image::MetadataImage;
use rookery_raft::image::broker_configs::BrokerConfigs;
use rookery_raft::image::config_def::{self, ConfigDef};
use rookery_raft::record::{ConfigResource, ConfigResourceType, FeatureLevel};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

const PROTOCOLS_SETTING: &str = "group.coordinator.rebalance.protocols";

/// A broker's `group.*` settings.
#[derive(Debug)]
pub struct ProtocolConfigs {
    /// The settings that only a restart changes.
    fixed: BTreeMap<String, String>,
    dynamic: BrokerConfigs,
}

impl Default for ProtocolConfigs {
    fn default() -> Self {
        Self::new(NodeId(0), [])
    }
}

impl ProtocolConfigs {
    /// Takes the `group.*` entries of a node's validated settings.
    pub fn new<'s>(node: NodeId, settings: impl IntoIterator<Item = (&'s str, &'s str)>) -> Self {
        let settings = settings.into_iter().filter(|(name, _)| name.starts_with("group."));
        let (dynamic, fixed): (Vec<_>, Vec<_>) =
            settings.partition(|(name, _)| definition(name).is_some_and(|def| def.is_dynamic));
        Self {
            fixed: fixed.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            dynamic: BrokerConfigs::new(node, dynamic.into_iter().map(|(name, value)| (name, value.to_owned()))),
        }
    }

    /// The value of a broker config. Panics if there is no config of that name.
    pub fn broker_text<'a>(&'a self, image: &'a MetadataImage, name: &str) -> &'a str {
        self.fixed.get(name).map_or_else(|| self.dynamic.text(image, name), String::as_str)
    }

    /// Like [`broker_text`](Self::broker_text), for a whole number.
    pub fn broker_number(&self, image: &MetadataImage, name: &str) -> i64 {
        self.broker_text(image, name).parse().unwrap_or_else(|_| self.dynamic.number(image, name))
    }

    /// The value of the group config `name` for groups that do not set it.
    pub fn group_default<'a>(&'a self, image: &'a MetadataImage, name: &str) -> &'a str {
        match definition(&format!("group.{name}")) {
            Some(def) => self.broker_text(image, def.name),
            None => config_def::definition(ConfigResourceType::Group, name).map_or("", |def| def.default),
        }
    }

    /// The value of a group config.
    pub fn group_text<'a>(&'a self, image: &'a MetadataImage, group_id: &str, name: &str) -> &'a str {
        set_on_group(image, group_id, name).unwrap_or_else(|| self.group_default(image, name))
    }

    /// The value of a group config that is a whole number. A value that the group sets is clamped
    /// to the broker's bounds, and its heartbeat interval is kept below its session timeout.
    pub fn group_number(&self, image: &MetadataImage, group_id: &str, name: &str) -> i64 {
        match set_on_group(image, group_id, name).and_then(|value| value.parse::<i64>().ok()) {
            Some(value) => {
                let bounds = self.bounds(image, name);
                let value = value.max(*bounds.start()).min(*bounds.end());
                let session_timeout = name
                    .strip_suffix(".heartbeat.interval.ms")
                    .map(|group_type| self.group_number(image, group_id, &format!("{group_type}.session.timeout.ms")));
                match session_timeout {
                    // A broker's default or bound can change after the interval was validated.
                    // Sessions would then expire between heartbeats, so send three per session.
                    Some(timeout) if value >= timeout => (timeout / 3).max(1),
                    _ => value,
                }
            }
            None => {
                let default = self.group_default(image, name).parse();
                default.unwrap_or_else(|_| self.broker_number(image, &format!("group.{name}")))
            }
        }
    }

    /// The range that the broker's `group.TYPE.min.*` and `group.TYPE.max.*` allow for `name`.
    fn bounds(&self, image: &MetadataImage, name: &str) -> RangeInclusive<i64> {
        let bound = |which: &str| {
            let (group_type, rest) = name.split_once('.')?;
            // Kafka drops `num.` from the name of a bound: `streams.num.standby.replicas` is
            // limited by `group.streams.max.standby.replicas`.
            let def = definition(&format!("group.{group_type}.{which}.{}", rest.trim_start_matches("num.")))?;
            Some(self.broker_number(image, def.name))
        };
        match (bound("min"), bound("max")) {
            // The broker has no bounds for this config, so only the controller checks it.
            (None, None) => i64::MIN..=i64::MAX,
            (min, max) => min.unwrap_or(0)..=max.unwrap_or(i32::MAX.into()),
        }
    }

    /// Checks new values of a group's configs against this broker's bounds. `None` deletes a value.
    /// The controller checks the names and types.
    pub fn validate_changes(
        &self,
        image: &MetadataImage,
        group_id: &str,
        changes: &[(&str, Option<&str>)],
    ) -> Result<(), String> {
        let mut numbers = BTreeMap::new();
        let mut has_new_value = false;
        for &(name, value) in changes {
            let Some(def) = config_def::definition(ConfigResourceType::Group, name) else { continue };
            let text = def.normalize(value.unwrap_or_else(|| self.group_default(image, name)));
            // Bounds apply only to numbers, and not to configs that are accepted but ignored.
            let (config_def::Effect::Does(_), Ok(number)) = (def.effect, text.parse::<i64>()) else { continue };
            let bounds = self.bounds(image, name);
            has_new_value |= value.is_some();
            if value.is_some() && !bounds.contains(&number) {
                return Err(format!("{name} must be between {} and {}", bounds.start(), bounds.end()));
            }
            numbers.insert(name, number);
        }
        for group_type in [GroupType::Consumer, GroupType::Streams, GroupType::Share] {
            let heartbeat = format!("{}.heartbeat.interval.ms", group_type.name());
            let session = format!("{}.session.timeout.ms", group_type.name());
            let value =
                |name: &str| numbers.get(name).copied().unwrap_or_else(|| self.group_number(image, group_id, name));
            let is_changed = numbers.contains_key(&*heartbeat) || numbers.contains_key(&*session);
            // A request that only deletes values always passes, so that defaults can be restored.
            if is_changed && has_new_value && value(&heartbeat) >= value(&session) {
                return Err(format!("{session} must be greater than {heartbeat}"));
            }
        }
        Ok(())
    }

    /// UNSUPPORTED_VERSION unless the protocol is finalized in the cluster and enabled here.
    pub fn check_enabled(&self, image: &MetadataImage, group_type: GroupType) -> Result<(), GroupError> {
        let name = group_type.name();
        let feature = match group_type {
            GroupType::Consumer => FeatureLevel::GROUP_1,
            GroupType::Streams => FeatureLevel::STREAMS_1,
            GroupType::Share => FeatureLevel::SHARE_1,
        };
        // As in Kafka, the setting does not apply to share groups.
        let is_listed = || {
            group_type == GroupType::Share
                || self
                    .broker_text(image, PROTOCOLS_SETTING)
                    .split(',')
                    .any(|item| item.trim().eq_ignore_ascii_case(name))
        };
        let remedy = if !image.features.is_finalized(feature) {
            "upgrade all nodes, then run `rookery cluster finalize-upgrade`".to_owned()
        } else if !is_listed() {
            format!("add it to {PROTOCOLS_SETTING}")
        } else {
            return Ok(());
        };
        Err(GroupError::new(ErrorCode::UnsupportedVersion, format!("The {name} group protocol is disabled: {remedy}.")))
    }
}

fn definition(name: &str) -> Option<&'static ConfigDef> {
    config_def::definition(ConfigResourceType::Broker, name)
}

fn set_on_group<'a>(image: &'a MetadataImage, group_id: &str, name: &str) -> Option<&'a str> {
    let resource = ConfigResource { kind: ConfigResourceType::Group, name: group_id.to_owned() };
    image.configs.of(&resource)?.get(name).map(String::as_str)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_raft::record::MetadataRecord;
    use rookery_testing::scenario::Scenario;

    #[test]
    fn a_value_outside_the_bounds_is_refused_but_clamped_if_it_is_stored() {
        let settings = [
            ("group.consumer.session.timeout.ms", "6000"),
            ("group.share.max.delivery.count.limit", "5"),
            ("group.streams.max.standby.replicas", "1"),
        ];
        let configs = ProtocolConfigs::new(NodeId(1), settings);
        let mut cluster = Scenario::with_brokers(1);
        for (name, value, effective) in [
            ("consumer.heartbeat.interval.ms", "15000", 2000),
            ("share.delivery.count.limit", "10", 5),
            ("streams.num.standby.replicas", "2", 1),
        ] {
            assert!(configs.validate_changes(&cluster.image, "g", &[(name, Some(value))]).is_err(), "{name}");
            let resource = ConfigResource { kind: ConfigResourceType::Group, name: "g".into() };
            cluster.replay(&[MetadataRecord::Config { resource, name: name.into(), value: Some(value.into()) }]);
            assert_eq!(configs.group_number(&cluster.image, "g", name), effective, "{name}");
            assert_eq!(configs.validate_changes(&cluster.image, "g", &[(name, None)]), Ok(()));
        }
        assert_eq!(configs.validate_changes(&cluster.image, "g", &[("streams.assignor.name", Some("other"))]), Ok(()));
    }
}
