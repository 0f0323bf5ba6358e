//! Previews a config change: applies it to a copy of the metadata, and compares the effective
//! values on every broker.
//!
//! A *hold* makes a topic's retention wait for named consumer groups, up to a cap in bytes. A
//! *cutoff* is the point up to which a change deletes a partition's records.

use super::extent::{self, Cutoff};
use super::{rules, words};
use crate::{Api, Caller, Problem, named};
use rookery_api::{ChangePreview, ParsedConfig, ProposedChange};
use rookery_client::configs;
use rookery_client::share_groups::DEAD_LETTER_TOPIC;
use rookery_protocol::codec::SmolStr;
use rookery_raft::ids::TopicPartition;
use rookery_raft::image::config_def::{self, ConfigDef, ConfigType};
use rookery_raft::image::retention_hold::{self, HOLD_BYTES, HOLD_GROUPS, HoldConfig};
use rookery_raft::image::topic_configs::{ConfigSource, TopicConfigs};
use rookery_raft::image::{MetadataImage, queue_topics, retention_defaults};
use rookery_raft::record::AclOperation::{Describe, DescribeConfigs};
use rookery_raft::record::{ConfigResource, ConfigResourceType};
use rookery_security::acl::Action;
use std::collections::BTreeMap;

pub async fn preview(
    api: &Api,
    caller: &Caller,
    change: &ProposedChange,
    brief: bool,
) -> Result<ChangePreview, Problem> {
    let before = caller.image();
    let resource = resource(caller, &before, change)?;
    let mut preview = ChangePreview::default();
    let mut stored = before.configs.of(&resource).cloned().unwrap_or_default();
    for (name, value) in &change.configs {
        let Some(value) = value else {
            stored.remove(name);
            continue;
        };
        let value = config_def::normalize(resource.kind, name, value);
        preview.values.extend(parsed(&resource, name, &value));
        stored.insert(name.clone(), value);
    }
    let after = before.with_configs(&resource, stored);
    let mut cutoffs = Vec::new();
    if resource.kind == ConfigResourceType::Group {
        let has_dead_letters = |image: &MetadataImage| {
            image.configs.of(&resource).and_then(|set| set.get(DEAD_LETTER_TOPIC)).is_some_and(|name| !name.is_empty())
        };
        if has_dead_letters(&before) && !has_dead_letters(&after) {
            preview.losses.push(format!("without {DEAD_LETTER_TOPIC}, the queue discards the records that fail"));
        }
    } else {
        let others = before.cluster.brokers().map(|broker| broker.id()).filter(|id| *id != caller.node_id());
        let mut brokers = vec![TopicConfigs::clone(&api.topic_configs)];
        brokers.extend(others.map(|id| TopicConfigs::new(id, [])));
        cutoffs = Comparison { before: &before, after: &after, brokers }.describe(change, &mut preview);
    }
    if brief {
        return Ok(preview);
    }

    let edits = change.configs.iter().map(|(name, value)| (SmolStr::new(name), value.as_deref().map(SmolStr::new)));
    let validate_only = true;
    let validation = configs::alter(&resource, edits, validate_only);
    match caller.kafka().alter_configs(&resource, &validation).await {
        Err(error) if error.kafka().is_some() && !error.is_retriable() => preview.obstacles.push(error.to_string()),
        result => result?,
    }
    if preview.obstacles.is_empty() && !cutoffs.is_empty() {
        let affected = affected(caller, &after, change.topic.as_deref(), &cutoffs);
        if !affected.is_empty() {
            extent::measure(api, caller, &affected, &mut preview).await?;
        }
        if let Some(records) = preview.records {
            preview.details.insert(0, format!("that is up to {} now", words::counted(records, "record")));
        }
    }
    Ok(preview)
}

fn resource(caller: &Caller, image: &MetadataImage, change: &ProposedChange) -> Result<ConfigResource, Problem> {
    Ok(match (&change.topic, &change.group, change.broker) {
        (Some(topic), None, None) => {
            caller.authorize(Action::topic(DescribeConfigs, topic))?;
            ConfigResource::topic(&*named::topic(image, topic)?.name)
        }
        (None, Some(group), None) => {
            caller.authorize(Action::group(DescribeConfigs, group))?;
            configs::of_group(named::group_id(group)?)
        }
        (None, None, broker) => {
            caller.authorize(Action::cluster(DescribeConfigs))?;
            match broker {
                Some(id) => ConfigResource::broker(named::broker(image, &id.to_string())?.id()),
                None => ConfigResource::cluster(),
            }
        }
        _ => return Err(Problem::bad_request("changes: expected at most one of topic, group and broker")),
    })
}

fn parsed(resource: &ConfigResource, name: &str, value: &str) -> Option<ParsedConfig> {
    config_def::definition(resource.kind, name).filter(|def| def.kind != ConfigType::Password)?;
    config_def::validate(resource, name, value).ok()?;
    Some(ParsedConfig { name: name.to_owned(), value: value.to_owned(), meaning: words::meaning(name, value) })
}

struct Comparison<'a> {
    before: &'a MetadataImage,
    after: &'a MetadataImage,
    /// The configs of each broker, since any can lead. Of the other brokers' static settings, only
    /// the retention is known.
    brokers: Vec<TopicConfigs>,
}

impl Comparison<'_> {
    /// Adds the losses and warnings. Returns the topic config and the cutoff of each loss.
    ///
    /// A lower default is a loss even if no topic inherits it now: the caller may not see every
    /// topic, and may reset a topic's own value next.
    fn describe(&self, change: &ProposedChange, preview: &mut ChangePreview) -> Vec<(&'static str, Cutoff)> {
        let topic = change.topic.as_deref();
        let scope = if topic.is_some() { "" } else { "; this applies to every topic without its own value" };
        let mut cutoffs = Vec::new();
        for name in change.configs.keys() {
            let def = match topic {
                Some(_) => config_def::topic_config(name),
                None => config_def::topic_config_of_broker_config(name),
            };
            let Some(def) = def else { continue };
            if topic.is_some_and(|topic| !rules::takes_effect(def.name, self.after, topic)) {
                continue;
            }
            // The cap of a new hold replaces no earlier one.
            if def.name == HOLD_BYTES && topic.is_some_and(|topic| HoldConfig::of(self.before, topic).is_none()) {
                continue;
            }
            let on_broker = |broker| [self.before, self.after].map(|image| effective(broker, image, topic, def));
            let values: Vec<[String; 2]> = self.brokers.iter().map(on_broker).collect();
            let loss = values.iter().find_map(|[old, new]| Some((old, new, rules::loss(def.name, old, new)?)));
            if let Some((old, new, loss)) = loss.filter(|_| change.may_lose()) {
                let new = if new.is_empty() { "nothing" } else { new.as_str() };
                preview.losses.push(format!("changing {name} from {old} to {new} deletes {}{scope}", loss.what));
                cutoffs.push((def.name, loss.cutoff));
            } else if let Some(loss) = topic.and_then(|topic| self.ended_wait(topic, def.name)) {
                preview
                    .losses
                    .push(format!("its own {name} deletes {}, even if its queue has not finished them", loss.what));
                cutoffs.push((def.name, loss.cutoff));
            }
            let warning = values.iter().find_map(|[old, new]| rules::warning(def.name, old, new));
            preview.warnings.extend(warning.map(|warning| format!("{warning}{scope}")));
        }
        let shortens_retention = cutoffs.iter().any(|(name, _)| name.starts_with("retention."));
        if let Some(topic) = topic.filter(|_| shortens_retention || change.configs.contains_key(HOLD_GROUPS)) {
            preview.details.extend(self.hold(topic));
        }
        cutoffs
    }

    /// What the topic will keep for consumer groups in spite of its retention.
    fn hold(&self, topic: &str) -> Option<String> {
        let Some(hold) = HoldConfig::of(self.after, topic) else {
            retention_hold::groups(self.after.configs.topic(topic, HOLD_GROUPS)?).next()?;
            return Some(format!("{HOLD_GROUPS} has no effect, because the topic's cleanup.policy lacks delete"));
        };
        let cap = words::size(hold.cap_bytes);
        Some(format!(
            "each partition keeps up to {cap} of expired records until they are read by {}",
            hold.groups.join(", ")
        ))
    }

    /// The loss from setting `retention.ms` on a queue's topic. An inherited value waits for the
    /// share group to finish the records, so even a longer one on the topic keeps less.
    fn ended_wait(&self, topic: &str, name: &str) -> Option<rules::Loss> {
        let own = self.after.configs.topic(topic, name).filter(|_| name == "retention.ms")?;
        let id = self.before.topics.id_of(topic)?;
        rules::loss(name, "-1", own).filter(|_| queue_topics::holders(self.before).contains_key(&id))
    }
}

/// The value on one broker. Without `topic`, that of a topic which sets no config.
fn effective(broker: &TopicConfigs, image: &MetadataImage, topic: Option<&str>, def: &'static ConfigDef) -> String {
    let first = broker.own_values(image, topic.unwrap_or_default(), def).next();
    let is_inherited = first.is_none_or(|first| first.source != ConfigSource::Topic);
    if is_inherited
        && retention_defaults::OF_RECORDS.contains(&def.broker_name)
        && let Some(longest) = retention_defaults::limits(image, def.broker_name).map(|(_, limit)| limit).max()
    {
        return i64::try_from(longest).unwrap_or(-1).to_string();
    }
    first.map_or(def.default, |first| first.value).to_owned()
}

/// The partitions of `only`, or of the topics that inherit a default, which the caller may see.
fn affected(
    caller: &Caller,
    after: &MetadataImage,
    only: Option<&str>,
    cutoffs: &[(&'static str, Cutoff)],
) -> BTreeMap<TopicPartition, Cutoff> {
    let mut affected = BTreeMap::new();
    for topic in after.topics.iter().filter(|topic| only.is_none_or(|only| only == &*topic.name)) {
        let inherits = |name: &str| {
            after.configs.topic(&topic.name, name).is_none() && rules::takes_effect(name, after, &topic.name)
        };
        let applying = cutoffs.iter().filter(|(name, _)| only.is_some() || inherits(name));
        let Some(cutoff) = applying.map(|(_, cutoff)| *cutoff).reduce(|_, _| Cutoff::Unknown) else { continue };
        if caller.may(Action::topic(Describe, &topic.name)) {
            affected.extend(extent::whole(topic, cutoff));
        }
    }
    affected
}
