//! The dynamic configs that are set. [`super::config_def`] has the defaults.

use crate::image::config_def::topic_rules::NAME_PATTERN;
use crate::name_pattern::NamePattern;
use crate::record::{ConfigResource, ConfigResourceType};
use rpds::RedBlackTreeMapSync;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The configs of one resource, by Kafka's names.
pub(crate) type ResourceConfigs = Arc<BTreeMap<String, String>>;

/// All dynamic configs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfigsImage {
    pub(crate) topics: RedBlackTreeMapSync<String, ResourceConfigs>,
    pub(crate) others: RedBlackTreeMapSync<ConfigResource, ResourceConfigs>,
    /// The state tables (maps in which the controller keeps a feature's state) that have entries,
    /// by resource name.
    pub(crate) tables: RedBlackTreeMapSync<String, super::TableImage>,
    /// Derived from `others`.
    name_pattern: Option<Arc<NamePattern>>,
}

impl ConfigsImage {
    /// What was set on a resource itself, without anything inherited.
    pub fn of(&self, resource: &ConfigResource) -> Option<&BTreeMap<String, String>> {
        match resource.kind {
            ConfigResourceType::Topic => self.topics.get(resource.name.as_str()).map(Arc::as_ref),
            _ => self.others.get(resource).map(Arc::as_ref),
        }
    }
    /// One config of a topic, if it was set on the topic.
    pub fn topic(&self, topic: &str, name: &str) -> Option<&str> {
        self.topics.get(topic)?.get(name).map(String::as_str)
    }
    /// One cluster-wide broker config, if it was set.
    pub fn cluster(&self, name: &str) -> Option<&str> {
        self.others.get(&ConfigResource::cluster())?.get(name).map(String::as_str)
    }
    /// Every resource with configs: topics by name, then the others.
    pub fn iter(&self) -> impl Iterator<Item = (ConfigResource, &BTreeMap<String, String>)> {
        let topics = self.topics.iter().map(|(name, configs)| (ConfigResource::topic(name), configs.as_ref()));
        topics.chain(self.others.iter().map(|(resource, configs)| (resource.clone(), configs.as_ref())))
    }

    /// The rule for topic names, unless it allows every name.
    pub(crate) fn name_pattern(&self) -> Option<&Arc<NamePattern>> {
        self.name_pattern.as_ref()
    }

    pub(crate) fn replace(&mut self, resource: &ConfigResource, configs: BTreeMap<String, String>) {
        if *resource == ConfigResource::cluster() {
            let text = configs.get(NAME_PATTERN).map(String::as_str).filter(|text| !text.is_empty());
            if text != self.name_pattern.as_deref().map(NamePattern::text) {
                self.name_pattern = text.map(|text| Arc::new(NamePattern::new(text)));
            }
        }
        let empty = configs.is_empty();
        match resource.kind {
            ConfigResourceType::Topic if empty => {
                self.topics.remove_mut(resource.name.as_str());
            }
            ConfigResourceType::Topic => self.topics.insert_mut(resource.name.clone(), Arc::new(configs)),
            _ if empty => {
                self.others.remove_mut(resource);
            }
            _ => self.others.insert_mut(resource.clone(), Arc::new(configs)),
        }
    }
}
