//! Computes the config changes of a replication throttle, as `kafka-reassign-partitions` makes them
//! with `--throttle` and removes them with `--verify`.
//!
//! The rate is a config of each receiving broker; the list of throttled replicas is a topic config.
//! Only the follower configs are set, because the leader configs have no effect here. Internal
//! topics are not throttled, because older brokers refuse changes to their configs.
//!
//! A plan appends its replicas to a topic's list and a rollback subtracts them, so the entries of a
//! concurrent plan stay.

use super::replica_change::ReplicaChange;
use crate::configs::{self, Change};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::topics::is_internal;
use rookery_raft::ids::NodeId;
use rookery_raft::image::MetadataImage;
use rookery_raft::image::config_def::{FOLLOWER_THROTTLED_RATE, FOLLOWER_THROTTLED_REPLICAS, is_listed_replica};
use rookery_raft::record::{ConfigResource, ConfigResourceType};
use std::collections::{BTreeMap, BTreeSet};

/// A longer list of replicas is replaced by [`ALL`]; the metadata log takes no value above 64 KiB.
const LIST_BYTES_MAX: usize = 60_000;
/// Stands for all replicas of a topic; those in sync are never throttled.
const ALL: &str = "*";

/// The change to the throttle config of each broker and topic.
pub(super) type Throttle = BTreeMap<ConfigResource, Change>;

/// Limits each broker that gains replicas in these reassignments to `bytes_per_second`.
pub(super) fn limit(image: &MetadataImage, moves: &[ReplicaChange], bytes_per_second: u64) -> Throttle {
    let mut throttle = Throttle::new();
    let mut replicas: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    for reassignment in moves {
        for broker in &reassignment.adding {
            let rate = Change::Set(SmolStr::new(bytes_per_second.to_string()));
            throttle.insert(ConfigResource::broker(*broker), rate);
            replicas
                .entry(&reassignment.partition.topic)
                .or_default()
                .insert(format!("{}:{broker}", reassignment.partition.partition));
        }
    }
    for (topic, mut arriving) in replicas.into_iter().filter(|(topic, _)| !is_internal(topic)) {
        let topic = ConfigResource::topic(topic);
        let before = value(image, &topic).unwrap_or_default().trim();
        let listed: BTreeSet<&str> = before.split(',').map(str::trim).collect();
        arriving.retain(|replica| !listed.contains(replica.as_str()));
        if before == ALL || arriving.is_empty() {
            continue; // they are throttled already
        }
        let list = arriving.into_iter().collect::<Vec<_>>().join(",");
        let is_short = before.len() + list.len() < LIST_BYTES_MAX;
        let change = if is_short { Change::Append(SmolStr::new(list)) } else { Change::Set(SmolStr::new(ALL)) };
        throttle.insert(topic, change);
    }
    throttle
}

/// Changes the rate of running reassignments. Brokers that have finished copying but still have the
/// old rate get the new one too, so that there is one rate to report. Brokers that are down are
/// skipped: they copy nothing, and cannot change their configs.
pub(super) fn change(image: &MetadataImage, moves: &[ReplicaChange], bytes_per_second: u64) -> Throttle {
    let mut throttle = limit(image, moves, bytes_per_second);
    let throttled_brokers =
        image.cluster.brokers().map(|b| ConfigResource::broker(b.id())).filter(|b| value(image, b).is_some());
    let rate = Change::Set(SmolStr::new(bytes_per_second.to_string()));
    throttle.extend(throttled_brokers.map(|broker| (broker, rate.clone())));
    throttle.retain(|resource, _| can_change(image, resource));
    throttle
}

/// Removes all replication throttles. Brokers that are down cannot change their configs, so they
/// keep their rates, which then apply to no replica.
pub(super) fn none(image: &MetadataImage) -> Throttle {
    let is_set = |resource: &ConfigResource, set: &BTreeMap<String, String>| {
        set.contains_key(name(resource)) && can_change(image, resource)
    };
    let set = image.configs.iter().filter(|(resource, set)| is_set(resource, set));
    set.map(|(resource, _)| (resource, Change::Delete)).collect()
}

fn can_change(image: &MetadataImage, resource: &ConfigResource) -> bool {
    match configs::broker_of(resource) {
        Some(id) => image.cluster.broker(id).is_some_and(|broker| !broker.fenced),
        None => resource.kind == ConfigResourceType::Topic,
    }
}

/// The changes that revert `throttle`. `image` is the metadata from before it was applied.
pub(super) fn undo(image: &MetadataImage, throttle: &Throttle) -> Throttle {
    let undo = |(resource, change): (&ConfigResource, &Change)| {
        let change = match change {
            Change::Append(items) => Change::Subtract(items.clone()),
            _ => value(image, resource).map(SmolStr::new).into(),
        };
        (resource.clone(), change)
    };
    throttle.iter().map(undo).collect()
}

/// The lowest rate of any unfenced broker, in bytes per second. A fenced broker cannot remove its
/// rate, and copies nothing.
pub fn rate(image: &MetadataImage) -> Option<u64> {
    image.cluster.brokers().filter(|broker| !broker.fenced).filter_map(|broker| broker_rate(image, broker.id())).min()
}

/// The lowest rate among the throttled new replicas of a reassignment, in bytes per second.
pub fn rate_of(image: &MetadataImage, change: &ReplicaChange) -> Option<u64> {
    let topic: &str = &change.partition.topic;
    let partition = change.partition.partition;
    let list = value(image, &ConfigResource::topic(topic))?;
    let is_listed = |broker: &NodeId| is_listed_replica(list, partition, *broker);
    change.adding.iter().copied().filter(is_listed).filter_map(|broker| broker_rate(image, broker)).min()
}

fn broker_rate(image: &MetadataImage, id: NodeId) -> Option<u64> {
    value(image, &ConfigResource::broker(id))?.trim().parse().ok()
}

/// The name of the throttle config of a topic or a broker.
pub(super) fn name(resource: &ConfigResource) -> &'static str {
    match resource.kind {
        ConfigResourceType::Topic => FOLLOWER_THROTTLED_REPLICAS,
        _ => FOLLOWER_THROTTLED_RATE,
    }
}

fn value<'i>(image: &'i MetadataImage, resource: &ConfigResource) -> Option<&'i str> {
    image.configs.of(resource)?.get(name(resource)).map(String::as_str)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_raft::ids::TopicPartition;
    use rookery_raft::record::MetadataRecord;
    use rookery_testing::scenario::Scenario;

    fn config(resource: &ConfigResource, value: Option<&str>) -> MetadataRecord {
        MetadataRecord::Config {
            resource: resource.clone(),
            name: name(resource).to_owned(),
            value: value.map(str::to_owned),
        }
    }

    fn arriving(partition: i32, broker: i32) -> ReplicaChange {
        let partition = TopicPartition { topic: "t".into(), partition };
        ReplicaChange { partition, target: vec![NodeId(broker)], adding: vec![NodeId(broker)], removing: Vec::new() }
    }

    #[test]
    fn a_throttle_holds_where_replicas_arrive_and_leaves_nothing_behind() {
        let mut scenario = Scenario::with_brokers(3);
        scenario.create("t", &[1, 2]);
        let (topic, broker) = (ConfigResource::topic("t"), ConfigResource::broker(NodeId(3)));
        scenario.replay(&[config(&topic, Some("1:2"))]);
        let throttle = limit(&scenario.image, &[arriving(0, 3), arriving(1, 2)], 1000);
        let [rate, list] = ["1000", "0:3"].map(SmolStr::new);
        let changes = |of_topic, of_broker| Throttle::from([(topic.clone(), of_topic), (broker.clone(), of_broker)]);
        let mut expected = changes(Change::Append(list.clone()), Change::Set(rate.clone()));
        expected.insert(ConfigResource::broker(NodeId(2)), Change::Set(rate));
        assert_eq!(throttle, expected, "another move stays throttled");
        expected = changes(Change::Subtract(list), Change::Delete);
        expected.insert(ConfigResource::broker(NodeId(2)), Change::Delete);
        assert_eq!(undo(&scenario.image, &throttle), expected);
        scenario.replay(&[config(&broker, Some("1000")), config(&ConfigResource::cluster(), Some("7"))]);
        assert_eq!(super::rate(&scenario.image), Some(1000));
        let none_set = changes(Change::Delete, Change::Delete);
        assert_eq!(none(&scenario.image), none_set, "what holds for all brokers is not part of it");
        let of_brokers = |ids: &[i32]| -> Throttle {
            let rate = |id: &i32| (ConfigResource::broker(NodeId(*id)), Change::Set("5".into()));
            ids.iter().map(rate).collect()
        };
        let changed = change(&scenario.image, &[arriving(1, 2)], 5);
        assert_eq!(changed, of_brokers(&[2, 3]), "broker 3 has the old one, and nothing to copy any more");
        scenario.kill(3);
        assert_eq!(change(&scenario.image, &[arriving(1, 2), arriving(0, 3)], 5).len(), 2, "broker 3 is gone");
        let of_topic = Throttle::from([(topic.clone(), Change::Delete)]);
        assert_eq!(none(&scenario.image), of_topic, "it cannot change its configs");
    }

    #[test]
    fn a_list_that_no_config_could_hold_names_all_replicas() {
        let moves: Vec<_> = (0..10_000).map(|partition| arriving(partition, 1)).collect();
        let throttle = limit(&MetadataImage::empty(), &moves, 1000);
        assert_eq!(throttle[&ConfigResource::topic("t")], Change::Set("*".into()));
    }
}
