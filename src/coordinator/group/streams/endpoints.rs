//! Tells each member which host has which partitions, so that it can route interactive queries.
//!
//! The list is as large as the group, and every member needs it after every change. So the event
//! loop only takes a snapshot, and the task of each request builds the list.

use super::group::StreamsGroup;
use super::task::{Role, Task, Tasks, by_subtopology};
use super::topology::inputs;
use crate::group::modern::GroupContext;
use crate::group::types::MemberId;
use rand::RngExt;
use rookery_base::mutation::mutation;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::streams_group_heartbeat::{Endpoint, EndpointToPartitions, TopicPartition};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The endpoint and the assigned tasks of one member.
#[derive(Debug, PartialEq)]
pub(super) struct HostedTasks {
    pub host: SmolStr,
    pub port: u16,
    pub tasks: Vec<Task>,
}

/// Shared with snapshots. A change copies the pointers if a snapshot still exists.
pub(super) type HostedTasksByMember = Arc<BTreeMap<MemberId, Arc<HostedTasks>>>;

/// The endpoints of a group in one endpoint epoch.
#[derive(Debug)]
pub(super) struct EndpointSnapshot {
    members: HostedTasksByMember,
    /// For each subtopology, its input topics and their partition counts.
    inputs: Vec<BTreeMap<SmolStr, i32>>,
}

impl StreamsGroup {
    pub fn endpoints_changed(&mut self) {
        self.endpoint_epoch = self.endpoint_epoch.map(|epoch| epoch.checked_add(1).unwrap_or(1));
    }

    /// The endpoint epoch, which is not stored. It starts at a random value, so that a member's
    /// epoch from an earlier coordinator does not pass for a current one.
    pub fn current_endpoint_epoch(&mut self, cx: &mut GroupContext<'_>) -> i32 {
        let first = || if mutation!(ReuseEndpointEpoch) { 1 } else { cx.random.random_range(1..i32::MAX) };
        *self.endpoint_epoch.get_or_insert_with(first)
    }

    /// Takes a snapshot, in time linear in the topology, whatever the number of members and tasks.
    pub fn endpoints(&self) -> EndpointSnapshot {
        let inputs = self.topology.subtopologies().iter().map(|subtopology| {
            inputs(subtopology).map(|topic| (topic.clone(), self.layout.partition_count(topic))).collect()
        });
        EndpointSnapshot { members: self.members.hosted_tasks().clone(), inputs: inputs.collect() }
    }
}

impl EndpointSnapshot {
    pub fn to_wire(&self) -> Vec<EndpointToPartitions> {
        let mut tasks: BTreeMap<_, Tasks> = BTreeMap::new();
        for member in self.members.values() {
            tasks.entry((&member.host, member.port)).or_default().extend(&member.tasks);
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
            for (topic, count) in &self.inputs[usize::from(subtopology)] {
                // A topic can have fewer partitions than its subtopology has tasks.
                let partitions: Vec<_> = partitions.iter().copied().take_while(|index| index < count).collect();
                if !partitions.is_empty() {
                    result.push(TopicPartition { topic: topic.clone(), partitions });
                }
            }
        }
        result
    }
}
