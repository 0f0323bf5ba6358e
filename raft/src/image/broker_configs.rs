//! Resolves a dynamic broker config: per broker, then cluster-wide, then static, then the default.

use super::MetadataImage;
use super::config_def::{self, ConfigDef};
use crate::ids::NodeId;
use crate::record::{ConfigResource, ConfigResourceType};
use std::collections::BTreeMap;

/// One broker's view of its own dynamic configs.
#[derive(Clone, Debug)]
pub struct BrokerConfigs {
    broker: ConfigResource,
    settings: BTreeMap<&'static str, String>,
}

impl BrokerConfigs {
    /// Keeps those of the broker's static `settings` that are dynamic configs.
    pub fn new<'s>(node: NodeId, settings: impl IntoIterator<Item = (&'s str, String)>) -> Self {
        let kept = settings.into_iter().filter_map(|(name, value)| {
            let def = definition(name)?;
            def.is_dynamic.then_some((def.name, value))
        });
        Self { broker: ConfigResource::broker(node), settings: kept.collect() }
    }

    /// The value that a config has now.
    ///
    /// # Panics
    /// If the table of broker configs has no such name.
    pub fn text<'a>(&'a self, image: &'a MetadataImage, name: &str) -> &'a str {
        let def = definition(name).expect("callers name constants of the table");
        let of_broker = image.configs.of(&self.broker).and_then(|set| set.get(name));
        let set = of_broker.map(String::as_str).or_else(|| image.configs.cluster(name));
        set.or_else(|| self.settings.get(name).map(String::as_str)).unwrap_or(def.default)
    }

    /// The value of an integer config. Values are validated when set; an invalid one gives the
    /// default.
    ///
    /// # Panics
    /// If the table of broker configs has no whole number of that name.
    pub fn number(&self, image: &MetadataImage, name: &str) -> i64 {
        let parsed = self.text(image, name).trim().parse();
        parsed.unwrap_or_else(|_| {
            let default = definition(name).and_then(|def| def.default.parse().ok());
            default.expect("callers name whole numbers of the table")
        })
    }
}

fn definition(name: &str) -> Option<&'static ConfigDef> {
    config_def::definition(ConfigResourceType::Broker, name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::delta::MetadataDelta;
    use crate::ids::MetadataOffset;
    use crate::record::MetadataRecord;

    #[test]
    fn the_nearest_value_counts() {
        const NAME: &str = "max.connections";
        let mine = BrokerConfigs::new(NodeId(1), [(NAME, "4".to_owned()), ("num.partitions", "7".to_owned())]);
        let mut image = MetadataImage::empty();
        let mut set = |resource: ConfigResource, value: &str| {
            let mut delta = MetadataDelta::new(image.clone());
            let value = Some(value.to_owned());
            let record = MetadataRecord::Config { resource, name: NAME.to_owned(), value };
            delta.replay(MetadataOffset(image.offset.0 + 1), &record).expect("a config");
            image = delta.apply().into();
            mine.number(&image, NAME)
        };
        assert_eq!(set(ConfigResource::broker(NodeId(2)), "9"), 4, "another broker's");
        assert_eq!(set(ConfigResource::cluster(), "3"), 3);
        assert_eq!(set(ConfigResource::broker(NodeId(1)), "2"), 2);
        assert_eq!(mine.text(&image, "num.partitions"), "1", "only a restart changes it: it is no dynamic config");
    }
}
