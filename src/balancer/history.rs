//! Records when brokers went down or returned and when partitions were reassigned, on this
//! controller's monotonic clock. The balancer's delays and cooldowns count from these times.

use super::config::Config;
use super::planner::Conditions;
use rookery_base::mutation::mutation;
use rookery_raft::controller::balancer_control::maintenance_deadline;
use rookery_raft::ids::{NodeId, TopicIdPartition};
use rookery_raft::image::{BrokerRegistration, MetadataImage, TopicsImage};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone, Copy, PartialEq, Eq)]
struct BrokerHistory {
    down_since: Option<Duration>,
    in_maintenance: bool,
    /// When it last joined, restarted or left maintenance.
    returned_at: Option<Duration>,
}

pub(super) struct History {
    brokers: BTreeMap<NodeId, BrokerHistory>,
    /// The assignments at the last plan.
    topics: TopicsImage,
    reassigned_at: BTreeMap<TopicIdPartition, Duration>,
}

impl History {
    pub fn new(image: &MetadataImage, now: Duration) -> Self {
        let mut history =
            Self { brokers: BTreeMap::new(), topics: image.topics.clone(), reassigned_at: BTreeMap::new() };
        history.update_brokers(image, now);
        // Brokers that are already up when this controller starts have not just returned.
        history.brokers.values_mut().for_each(|broker| broker.returned_at = None);
        history
    }

    /// Returns whether the state of a broker has changed.
    pub fn update_brokers(&mut self, image: &MetadataImage, now: Duration) -> bool {
        let updated = image.cluster.brokers().map(|broker| {
            let old = self.brokers.get(&broker.id());
            let down_since = (!is_up(broker)).then(|| old.and_then(|old| old.down_since).unwrap_or(now));
            let in_maintenance = maintenance_deadline(image, broker.id()).is_some();
            let returned_at = match old {
                _ if down_since.is_some() || in_maintenance => None,
                Some(old) if old.down_since.is_none() && !old.in_maintenance => old.returned_at,
                _ => Some(now),
            };
            (broker.id(), BrokerHistory { down_since, in_maintenance, returned_at })
        });
        let updated = updated.collect();
        std::mem::replace(&mut self.brokers, updated) != self.brokers
    }

    /// Starts the cooldown of each partition that the balancer or an operator has reassigned.
    pub fn update_partitions(&mut self, image: &MetadataImage, config: &Config, now: Duration) {
        let before = std::mem::replace(&mut self.topics, image.topics.clone());
        for topic in image.topics.iter() {
            let Some(old) = before.by_id(topic.id).filter(|old| !Arc::ptr_eq(old, topic)) else { continue };
            for ((partition, new), old) in topic.iter().zip(&old.partitions) {
                if !Arc::ptr_eq(new, old) && new.replicas != old.replicas {
                    self.reassigned_at.insert(TopicIdPartition { topic_id: topic.id, partition }, now);
                }
            }
        }
        self.reassigned_at.retain(|_, at| now < *at + config.cooldown);
    }

    pub fn is_down(&self, broker: NodeId) -> bool {
        self.brokers.get(&broker).is_none_or(|broker| broker.down_since.is_some())
    }

    pub fn conditions(&self, config: &Config, now: Duration) -> Conditions {
        let delay = if mutation!(HealWithoutDelay) { Duration::ZERO } else { config.heal_delay };
        Conditions {
            dead: self.select(|broker| broker.down_since.is_some_and(|since| now >= since + delay)),
            maintenance: self.select(|broker| broker.in_maintenance),
            returned: self.select(|broker| broker.returned_at.is_some_and(|at| now < at + config.settle)),
            held: self.reassigned_at.keys().copied().collect(),
            ..Conditions::default()
        }
    }

    /// The next broker to be replaced if it stays down, and the time until then.
    pub fn next_replacement(&self, config: &Config, now: Duration) -> Option<(Duration, NodeId)> {
        let watched = self.brokers.iter().filter(|(_, broker)| !broker.in_maintenance);
        watched.filter_map(|(id, broker)| Some(((broker.down_since? + config.heal_delay).checked_sub(now)?, *id))).min()
    }

    fn select(&self, test: impl Fn(&BrokerHistory) -> bool) -> BTreeSet<NodeId> {
        self.brokers.iter().filter(|(_, broker)| test(broker)).map(|(id, _)| *id).collect()
    }
}

pub(super) fn is_up(broker: &BrokerRegistration) -> bool {
    broker.is_active() && broker.record.directories.iter().any(|directory| directory.state.is_usable())
}
