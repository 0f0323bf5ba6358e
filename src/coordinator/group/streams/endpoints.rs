//! Tells each member which host has which partitions, so that it can route interactive queries.

use super::group::StreamsGroup;
use super::task::{Role, Tasks, by_subtopology};
use super::topology::inputs;
use crate::group::modern::GroupContext;
use rand::RngExt;
use rookery_base::planted::planted;
use rookery_protocol::messages::streams_group_heartbeat::{Endpoint, EndpointToPartitions, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};

impl StreamsGroup {
    pub fn endpoints_changed(&mut self) {
        self.endpoint_epoch = self.endpoint_epoch.map(|epoch| epoch.checked_add(1).unwrap_or(1));
    }

    /// The epoch is not stored. It starts at a random value, so that a member's epoch from an
    /// earlier coordinator does not pass for a current one.
    pub fn current_endpoint_epoch(&mut self, cx: &mut GroupContext<'_>) -> i32 {
        let first = || if planted!(ReuseEndpointEpoch) { 1 } else { cx.random.random_range(1..i32::MAX) };
        *self.endpoint_epoch.get_or_insert_with(first)
    }

    pub fn endpoints(&self) -> Vec<EndpointToPartitions> {
        let mut tasks: BTreeMap<_, Tasks> = BTreeMap::new();
        for (_, member) in self.members.iter() {
            if let Some(endpoint) = &member.metadata.user_endpoint {
                tasks.entry((&endpoint.host, endpoint.port)).or_default().extend(member.assigned());
            }
        }
        let endpoints = tasks.into_iter().map(|((host, port), tasks)| EndpointToPartitions {
            user_endpoint: Endpoint { host: host.clone(), port },
            active_partitions: self.input_partitions(&tasks, Role::Active),
            standby_partitions: self.input_partitions(&tasks, Role::Standby),
        });
        endpoints.collect()
    }

    fn input_partitions(&self, tasks: &Tasks, role: Role) -> Vec<TopicPartition> {
        let mut result = Vec::new();
        for (subtopology, partitions) in by_subtopology(tasks.iter().copied(), role) {
            for topic in inputs(self.topology.subtopology(subtopology)).collect::<BTreeSet<_>>() {
                // A topic can have fewer partitions than its subtopology has tasks.
                let count = self.layout.partition_count(topic);
                let partitions: Vec<_> = partitions.iter().copied().take_while(|&index| index < count).collect();
                if !partitions.is_empty() {
                    result.push(TopicPartition { topic: topic.clone(), partitions });
                }
            }
        }
        result
    }
}
