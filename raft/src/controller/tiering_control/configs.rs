//! The constraints between the configs of tiered storage (KIP-405, KIP-950, KIP-1241).
//!
//! A conflict blocks only the change that introduces it or enables tiering, because earlier
//! releases stored these configs unchecked. The error messages contain the key phrases of Kafka's.

use super::RELEASED;
use crate::controller::ControllerError::{self, InvalidConfig, InvalidRequest};
use crate::controller::cluster_control::ClusterControl;
use crate::ids::NodeId;
use crate::image::tiering_configs::{
    BucketSettings, COPY_DISABLE, DELETE_ON_DISABLE, LimitNames, REMOTE_STORAGE_ENABLE, SIZE_LIMITS, TIME_LIMITS,
};
use crate::image::topic_configs::{ConfigSource, TopicConfigs};
use crate::image::{COORDINATOR_TOPICS, MetadataImage, config_def};
use crate::record::{ConfigResource, ConfigResourceType, FeatureLevel};
use std::collections::BTreeMap;

const CLEANUP_POLICY: &str = "cleanup.policy";

/// All configs that are set on the resource.
type Configs = BTreeMap<String, String>;

/// The rules for one resource.
pub(in crate::controller) struct TieringRules<'a> {
    image: &'a MetadataImage,
    bucket: Option<&'a BucketSettings>,
    resource: &'a ConfigResource,
}

impl<'a> TieringRules<'a> {
    pub fn new(image: &'a MetadataImage, cluster: &'a ClusterControl, resource: &'a ConfigResource) -> Self {
        Self { image, bucket: cluster.bucket.as_ref(), resource }
    }

    /// Applies `remote.storage.tier.new.topics` to a new topic.
    pub fn add_default(&self, configs: &mut Configs) {
        if self.bucket.is_some_and(|bucket| bucket.tiers_new_topics)
            && self.image.features.is_finalized(FeatureLevel::METADATA_7)
            && self.check_bucket().is_ok()
            && !COORDINATOR_TOPICS.contains(&self.resource.name.as_str())
        {
            configs.entry(REMOTE_STORAGE_ENABLE.to_owned()).or_insert_with(|| "true".to_owned());
        }
    }

    pub fn check_change(&self, present: &Configs, desired: &Configs) -> Result<(), ControllerError> {
        match self.resource.kind {
            ConfigResourceType::Topic => self.check_topic(present, desired).map_err(InvalidConfig),
            ConfigResourceType::Broker => self.check_defaults(present, desired).map_err(InvalidRequest),
            _ => Ok(()),
        }
    }

    fn check_topic(&self, present: &Configs, desired: &Configs) -> Result<(), String> {
        match (is_on(present, REMOTE_STORAGE_ENABLE), is_on(desired, REMOTE_STORAGE_ENABLE)) {
            (true, false) if !is_on(desired, DELETE_ON_DISABLE) => Err(format!(
                "It is invalid to disable remote storage without deleting remote data. To keep it and only stop \
                 uploads, set `{REMOTE_STORAGE_ENABLE}=true,{COPY_DISABLE}=true`. To delete it, set \
                 `{REMOTE_STORAGE_ENABLE}=false,{DELETE_ON_DISABLE}=true`."
            )),
            (_, false) => Ok(()),
            (false, true) => self.check_bucket().and_then(|()| self.check_limits(None, desired)),
            (true, true) if self.compacts(present) != self.compacts(desired) => Err(fixed_policy(&self.resource.name)),
            (true, true) => self.check_limits(Some(present), desired),
        }
    }

    fn check_defaults(&self, present: &Configs, desired: &Configs) -> Result<(), String> {
        let mut tiered = self.image.tiered_topics().filter_map(|id| self.image.topics.by_id(id));
        if self.compacts(present) != self.compacts(desired)
            && let Some(topic) = tiered.find(|topic| self.image.configs.topic(&topic.name, CLEANUP_POLICY).is_none())
        {
            return Err(format!("{}: first set its own {CLEANUP_POLICY}", fixed_policy(&topic.name)));
        }
        if self.check_bucket().is_ok() { self.check_limits(Some(present), desired) } else { Ok(()) }
    }

    fn check_bucket(&self) -> Result<(), String> {
        let cause = match (self.image.bucket_claim(), self.bucket, self.image.released_bucket()) {
            (Some(_), ..) | (None, Some(_), None) => return Ok(()),
            (None, Some(_), Some(_)) => RELEASED,
            (None, None, _) => "set remote.storage.url on every node",
        };
        Err(format!("Tiered Storage functionality is disabled in the broker; {cause}"))
    }

    /// Checks the retention and copy lag limits against each other. Accepts a conflict that the
    /// configs in `tolerated` have too.
    fn check_limits(&self, tolerated: Option<&Configs>, desired: &Configs) -> Result<(), String> {
        for names in [SIZE_LIMITS, TIME_LIMITS] {
            let old = tolerated.and_then(|configs| self.conflict(configs, &names));
            if let Some(conflict) = self.conflict(desired, &names).filter(|new| old.as_ref() != Some(new)) {
                return Err(conflict);
            }
        }
        Ok(())
    }

    fn conflict(&self, configs: &Configs, names: &LimitNames) -> Option<String> {
        let number = |name: &str| {
            let (name, value) = self.effective(configs, name)?;
            Some((name, value.trim().parse::<i64>().ok()?))
        };
        let (total_name, total) = number(names.total)?;
        let (local_name, local) = number(names.local)?;
        let (lag_name, lag) = number(names.lag)?;
        // As in Kafka, -1 means no limit, and a local limit of -2 means the same as the total.
        let local = if local == -2 { total } else { local };
        let (name, value, rule) = if total >= 0 && local == -1 {
            (local_name, local, format!("not be -1 as {total_name} value is set as {total}."))
        } else if (0..local).contains(&total) {
            (local_name, local, format!("not be more than {total_name} property value: {total}"))
        } else if (0..lag).contains(&local) {
            (lag_name, lag, format!("not exceed {local_name} (effective value: {local})"))
        } else if is_on(configs, COPY_DISABLE) && local != total {
            return Some(format!(
                "When `{COPY_DISABLE}` is set to true, the `{local_name}` and `{total_name}` must be set to the \
                 identical value, but they are {local} and {total}."
            ));
        } else {
            return None;
        };
        Some(format!("Invalid value {value} for configuration {name}: Value must {rule}"))
    }

    fn compacts(&self, configs: &Configs) -> bool {
        self.effective(configs, CLEANUP_POLICY).is_some_and(|(_, policy)| policy.contains("compact"))
    }

    /// The name that a topic config has on this resource, and its own or inherited value.
    fn effective(&self, configs: &Configs, name: &str) -> Option<(&'static str, String)> {
        let def = config_def::topic_config(name)?;
        let (name, level) = match self.resource.kind {
            ConfigResourceType::Topic => (def.name, ConfigSource::Topic),
            _ if self.resource.name.is_empty() => (def.broker_name, ConfigSource::DynamicCluster),
            _ => (def.broker_name, ConfigSource::DynamicBroker),
        };
        let without_settings = TopicConfigs::new(NodeId::NONE, []);
        let defaults = self.bucket.map_or(&without_settings, |bucket| &*bucket.topic_configs);
        let inherited = defaults.values(self.image, "", def).find(|found| found.source > level)?;
        Some((name, configs.get(name).map_or(inherited.value, String::as_str).to_owned()))
    }
}

fn is_on(configs: &Configs, name: &str) -> bool {
    configs.get(name).is_some_and(|value| value == "true")
}

fn fixed_policy(topic: &str) -> String {
    format!("`compact` cannot be added to or removed from the cleanup policy of the tiered topic {topic}")
}
