//! Decides which topic configs give a mirrored topic the same *effective* values as its source.

use crate::context::MirrorContext;
use crate::coordinator::{listed, notice};
use crate::error::{MirrorError, printable};
use crate::remote::Remote;
use rookery_api::MirrorFinding;
use rookery_client::ClientError;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::describe_configs::DescribeConfigsResourceResult;
use rookery_raft::controller::topic_rules::DELETION_PROTECTION;
use rookery_raft::image::MetadataImage;
use rookery_raft::image::config_def::{self, Effect};
use rookery_raft::image::retention_hold::{HOLD_BYTES, HOLD_GROUPS};
use rookery_raft::mirror::READ_ONLY;
use rookery_raft::record::FeatureLevel;
use rookery_raft::schemas::{KEY_VALIDATION, SCHEMAS_TOPIC, VALUE_VALIDATION};
use std::collections::BTreeMap;

/// Bounds the configs that are in memory at once.
pub const TOPICS_PER_READ: usize = 250;
pub const DELETE_RETENTION: &str = "delete.retention.ms";
/// These delete records, so they never depend on a local default.
const ALWAYS_SET: [&str; 4] = ["cleanup.policy", DELETE_RETENTION, "retention.bytes", "retention.ms"];
/// Kafka 3.6 split it into the next two (KIP-937).
const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";
const TIMESTAMP_LIMITS: [&str; 2] = ["message.timestamp.after.max.ms", "message.timestamp.before.max.ms"];
/// Values of Kafka's `ConfigSource`.
pub const SET_ON_TOPIC: i8 = 1;
const BUILT_IN: i8 = 5;
const OMISSIONS_PER_TOPIC_MAX: usize = 64;

#[derive(Debug, Default)]
pub struct DesiredConfigs {
    /// `None` where the local default applies.
    values: BTreeMap<&'static str, Option<String>>,
    omitted: Vec<MirrorFinding>,
}

impl DesiredConfigs {
    pub fn initial(&self) -> BTreeMap<String, String> {
        self.values.iter().filter_map(|(name, value)| Some(((*name).to_owned(), value.clone()?))).collect()
    }

    pub fn changes(&self, image: &MetadataImage, topic: &str) -> BTreeMap<String, Option<String>> {
        let changed = self.values.iter().filter(|(name, value)| image.configs.topic(topic, name) != value.as_deref());
        changed.map(|(name, value)| ((*name).to_owned(), value.clone())).collect()
    }

    fn with_missing_schemas_reported(mut self, image: &MetadataImage) -> Self {
        let is_on = |name| self.values.get(name).and_then(Option::as_deref) == Some("true");
        if (is_on(KEY_VALIDATION) || is_on(VALUE_VALIDATION)) && image.topics.by_name(SCHEMAS_TOPIC).is_none() {
            let message = "validates schema ids, so producers will need the schemas here; mirror _schemas too, or \
                           run `rookery schema import`";
            self.omitted.push(notice("config", "", message));
        }
        self
    }

    /// Leaves out the configs that make retention wait for groups (a *hold*). Before
    /// `metadata.version` 9, this cluster would refuse them, and the topic with them.
    fn without_unavailable_hold(mut self, image: &MetadataImage) -> Self {
        if !image.features.is_finalized(FeatureLevel::METADATA_9) {
            for name in [HOLD_BYTES, HOLD_GROUPS] {
                if self.values.remove(name).flatten().is_some() {
                    self.omitted.push(notice(
                        "config",
                        "",
                        format!("{name} is not copied until the upgrade is finalized"),
                    ));
                }
            }
        }
        self
    }

    fn omit(&mut self, name: &str, value: &str, why: &str, is_error: bool) {
        if self.omitted.len() < OMISSIONS_PER_TOPIC_MAX {
            let finding = notice("config", "", format!("{name}={value} is not copied: {why}"));
            self.omitted.push(MirrorFinding { is_error, ..finding });
        }
    }
}

/// The messages about configs that are not copied, each with the topics that it applies to.
#[derive(Default)]
pub struct Omissions(BTreeMap<MirrorFinding, Vec<String>>);

impl Omissions {
    pub fn add(&mut self, topic: &str, desired: &DesiredConfigs) {
        for finding in &desired.omitted {
            self.0.entry(finding.clone()).or_default().push(topic.to_owned());
        }
    }

    pub fn into_findings(self) -> Vec<MirrorFinding> {
        let merged = self.0.into_iter();
        merged.map(|(finding, topics)| MirrorFinding { subject: printable(listed(&topics)), ..finding }).collect()
    }
}

/// The configs that the copy of each named topic should have.
pub async fn read(
    ctx: &MirrorContext,
    source: &Remote,
    names: &[String],
) -> BTreeMap<String, Result<DesiredConfigs, MirrorError>> {
    let described = source.topic_configs(names).await;
    let image = ctx.image();
    let default = |name: &str| local_default(ctx, &image, name).to_owned();
    let to_desired = |all: Vec<_>| {
        Ok(translate(&all, &default)?.with_missing_schemas_reported(&image).without_unavailable_hold(&image))
    };
    described.into_iter().map(|(name, configs)| (name, configs.and_then(to_desired))).collect()
}

/// This cluster's default for `name`, which must be a known topic config.
pub fn local_default<'a>(ctx: &'a MirrorContext, image: &'a MetadataImage, name: &str) -> &'a str {
    ctx.config.topic_configs.text(image, "", name)
}

pub fn unreadable(error: &MirrorError) -> String {
    let is_denied = error.kafka() == Some(ErrorCode::TopicAuthorizationFailed);
    let remedy = if is_denied { "; allow the mirror's user DescribeConfigs on the source's topic" } else { "" };
    format!("cannot read the topic's configs: {error}{remedy}")
}

/// Whether each cluster chooses its own value, so that the config is never copied.
fn belongs_to_cluster(name: &str) -> bool {
    use config_def::{DURABILITY, MIN_INSYNC_REPLICAS, UNCLEAN_LEADER_ELECTION_ENABLE};
    [MIN_INSYNC_REPLICAS, UNCLEAN_LEADER_ELECTION_ENABLE, DURABILITY, DELETION_PROTECTION].contains(&name)
        || ["remote.", "local.retention.", "balancer."].iter().any(|prefix| name.starts_with(prefix))
        || name.ends_with(".throttled.replicas")
}

/// Turns a source topic's described configs into those to set here.
fn translate(
    source: &[DescribeConfigsResourceResult],
    local_default: &dyn Fn(&str) -> String,
) -> Result<DesiredConfigs, MirrorError> {
    let mut described = BTreeMap::new();
    for config in source.iter().filter(|config| !config.is_sensitive) {
        if let Some(value) = &config.value {
            described.insert(config.name.as_str(), (value.as_str(), config.config_source));
        }
    }
    if !described.contains_key("cleanup.policy") || !described.contains_key("retention.ms") {
        return Err(ClientError::omitted("cleanup.policy or retention.ms").into());
    }
    if let Some(difference) = described.remove(TIMESTAMP_DIFFERENCE) {
        for name in TIMESTAMP_LIMITS {
            if described.get(name).is_none_or(|(_, origin)| *origin == BUILT_IN) {
                described.insert(name, difference);
            }
        }
    }
    let mut desired = DesiredConfigs::default();
    for (name, (value, origin)) in described {
        let Some(def) = config_def::topic_config(name) else {
            if name == "message.format.version" && ["0.8", "0.9", "0.10"].iter().any(|old| value.starts_with(old)) {
                desired.omit(name, value, "the copy stops at a batch in a message format before Kafka 0.11", true);
            } else if origin != BUILT_IN {
                desired.omit(name, value, "Rookery has no such config", false);
            }
            continue;
        };
        let value = def.normalize(value);
        let has_effect = matches!(def.effect, Effect::Does(_));
        let differs = value != local_default(name);
        if name == READ_ONLY || belongs_to_cluster(name) {
            if differs && origin != BUILT_IN {
                desired.omit(name, &value, "each cluster has its own value", false);
            }
            continue;
        }
        // A value that the topic only inherits is set too, unless it is the default both in this
        // cluster and in the config's definition.
        let is_needed = ALWAYS_SET.contains(&name) || (has_effect && (differs || value != def.default));
        if origin != SET_ON_TOPIC && !is_needed {
            desired.values.insert(def.name, None);
        } else if let Err(why) = def.kind.check(&value) {
            // Kafka 3 allows smaller segments. Without the value, compaction only comes later.
            desired.omit(name, &value, &why, has_effect && name != "segment.bytes");
        } else {
            desired.values.insert(def.name, Some(value));
        }
    }
    Ok(desired)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn default(name: &str) -> String {
        let value = if name == "compression.type" { "zstd" } else { config_def::topic_config(name).unwrap().default };
        value.to_owned()
    }

    fn desired(configs: &[(&str, &str, i8)]) -> DesiredConfigs {
        let required = [("cleanup.policy", "delete", BUILT_IN), ("retention.ms", "604800000", BUILT_IN)];
        let all = required.iter().chain(configs).map(|&(name, value, config_source)| DescribeConfigsResourceResult {
            name: name.into(),
            value: Some(value.into()),
            config_source,
            ..Default::default()
        });
        translate(&all.collect::<Vec<_>>(), &default).unwrap()
    }

    #[test]
    fn an_inherited_value_is_set_where_the_local_default_differs() {
        let set = desired(&[
            ("compression.type", "producer", BUILT_IN),
            ("min.compaction.lag.ms", "0", BUILT_IN),
            (TIMESTAMP_DIFFERENCE, "9223372036854775807", BUILT_IN),
        ]);
        let names = Vec::from_iter(set.initial().into_keys());
        assert_eq!(names, ["cleanup.policy", "compression.type", TIMESTAMP_LIMITS[0], "retention.ms"]);
        assert!(set.omitted.is_empty());
    }

    #[test]
    fn an_omitted_config_is_a_finding_and_does_not_block_the_others() {
        let set = desired(&[
            ("min.insync.replicas", "3", SET_ON_TOPIC),
            (READ_ONLY, "true", SET_ON_TOPIC),
            (DELETION_PROTECTION, "true", SET_ON_TOPIC),
            ("remote.storage.enable", "true", SET_ON_TOPIC),
            ("segment.bytes", "100", SET_ON_TOPIC),
            ("vendor.option", "1", SET_ON_TOPIC),
        ]);
        assert_eq!(Vec::from_iter(set.initial().into_keys()), ["cleanup.policy", "retention.ms"]);
        assert_eq!(set.omitted.len(), 6);
    }

    #[test]
    fn a_response_without_retention_is_an_error() {
        assert!(translate(&[], &default).is_err());
    }
}
