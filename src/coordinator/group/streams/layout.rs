//! Applies a topology to the cluster's topics: partition counts, tasks and missing topics.
//!
//! 1. A repartition topic has its fixed count, or that of the largest input of its writer.
//! 2. Co-partitioned topics must have equal counts. Source topics and fixed counts decide; without
//!    those, the largest count does.
//! 3. A subtopology has one task, and its changelogs have one partition, for each partition of its
//!    largest input.
//!
//! Step 2 does not feed back into step 1. Kafka Streams derives the counts in the same way on the
//! classic protocol, so an application keeps its internal topics when it changes the protocol.

use super::assignor::SubtopologySpec;
use super::status::{StatusCode, summarize};
use super::topology::{Topology, inputs};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::data::streams_group_topology_value::{CopartitionGroup, Subtopology};
use rookery_protocol::messages::streams_group_heartbeat::Status;
use rookery_raft::controller::NewTopic;
use rookery_raft::image::config_def::words::counted;
use std::collections::BTreeMap;

/// The most tasks of one group. A member's assignment record takes 8 bytes for each.
pub(super) const TASKS_MAX: usize = 100_000;

#[derive(Debug, Default)]
pub(super) struct Layout {
    /// The partition count that each topic has, or must be created with.
    pub partitions: BTreeMap<SmolStr, i32>,
    /// The tasks of each subtopology; empty while there is a problem.
    pub subtopologies: Vec<SubtopologySpec>,
    /// Why the group is not ready.
    pub problem: Option<Status>,
}

impl Layout {
    /// Computes the layout. `existing` returns the partition count of a topic that exists.
    pub fn new(topology: &Topology, existing: impl Fn(&str) -> Option<i32>) -> Self {
        let mut layout = Self::default();
        if let Err(problem) = layout.derive(topology, &existing) {
            layout.subtopologies.clear();
            layout.problem = Some(problem);
        }
        layout
    }

    pub fn has_problem(&self, code: StatusCode) -> bool {
        self.problem.as_ref().is_some_and(|problem| code.matches(problem))
    }

    pub fn partition_count(&self, topic: &str) -> i32 {
        self.partitions.get(topic).copied().unwrap_or(0)
    }

    /// The number of active and standby tasks, given enough processes.
    pub fn task_copies(&self, standbys: usize) -> usize {
        let copies = |spec: &SubtopologySpec| spec.tasks as usize * if spec.is_stateful { 1 + standbys } else { 1 };
        self.subtopologies.iter().map(copies).sum()
    }

    pub fn missing_topics(&self, topology: &Topology, existing: impl Fn(&str) -> Option<i32>) -> Vec<NewTopic> {
        let missing = topology.internal_topics().filter(|topic| existing(&topic.name).is_none());
        let by_name: BTreeMap<_, _> = missing.map(|topic| (&topic.name, topic)).collect();
        let topics = by_name.into_values().map(|topic| NewTopic {
            name: topic.name.to_string(),
            partitions: self.partition_count(&topic.name),
            replication_factor: if topic.replication_factor == 0 { -1 } else { topic.replication_factor },
            configs: topic.topic_configs.iter().map(|c| (c.key.to_string(), Some(c.value.to_string()))).collect(),
            ..Default::default()
        });
        topics.collect()
    }

    fn derive(&mut self, topology: &Topology, existing: &impl Fn(&str) -> Option<i32>) -> Result<(), Status> {
        let sources = topology.subtopologies().iter().flat_map(|subtopology| &subtopology.source_topics);
        if let Some(missing) = summarize(sources.clone().filter(|topic| existing(topic).is_none())) {
            return Err(StatusCode::MissingSourceTopics.with(format!("missing source topics: {missing}")));
        }
        let source_count = |topic: &str| existing(topic).unwrap_or(0);
        self.partitions = topology.repartition_counts(source_count);
        self.partitions.extend(sources.map(|topic| (topic.clone(), source_count(topic))));
        for subtopology in topology.subtopologies() {
            for group in &subtopology.copartition_groups {
                self.copartition(subtopology, group, existing)?;
            }
            let tasks = inputs(subtopology).map(|topic| self.partition_count(topic)).max().unwrap_or(0);
            let changelogs = &subtopology.state_changelog_topics;
            self.partitions.extend(changelogs.iter().map(|topic| (topic.name.clone(), tasks)));
            self.subtopologies.push(SubtopologySpec { tasks, is_stateful: !changelogs.is_empty() });
        }
        let tasks = self.task_copies(0);
        if tasks > TASKS_MAX {
            let detail = format!("the topology has {tasks} tasks, but a group can have at most {TASKS_MAX}");
            return Err(StatusCode::IncorrectlyPartitionedTopics.with(detail));
        }
        let internal = || topology.internal_topics().map(|topic| &topic.name);
        for topic in internal() {
            let needed = self.partition_count(topic);
            if let Some(found) = existing(topic).filter(|&found| found != needed) {
                let detail = format!("internal topic {topic} has {}, but needs {needed}", counted(found, "partition"));
                return Err(StatusCode::IncorrectlyPartitionedTopics.with(detail));
            }
        }
        match summarize(internal().filter(|topic| existing(topic).is_none())) {
            Some(missing) => Err(StatusCode::MissingInternalTopics.with(format!("missing internal topics: {missing}"))),
            None => Ok(()),
        }
    }

    /// Applies step 2 of the module doc to one group of co-partitioned topics.
    fn copartition(
        &mut self,
        subtopology: &Subtopology,
        group: &CopartitionGroup,
        existing: &impl Fn(&str) -> Option<i32>,
    ) -> Result<(), Status> {
        let sources = group.source_topics.iter().map(|&index| &subtopology.source_topics[index as usize]);
        let repartitioned =
            group.repartition_source_topics.iter().map(|&index| &subtopology.repartition_source_topics[index as usize]);
        let fixed = repartitioned.clone().filter(|topic| topic.partitions > 0).map(|topic| &topic.name);
        let mut binding = sources.chain(fixed).map(|topic| (topic, self.partition_count(topic)));
        let count = match binding.next() {
            Some((first, count)) => {
                if let Some((other, other_count)) = binding.find(|(_, other_count)| *other_count != count) {
                    return Err(StatusCode::IncorrectlyPartitionedTopics.with(format!(
                        "topics {first} and {other} must be co-partitioned, but have {count} and {other_count} partitions"
                    )));
                }
                count
            }
            None => {
                let count = |topic: &str| existing(topic).unwrap_or_else(|| self.partition_count(topic));
                repartitioned.clone().map(|topic| count(&topic.name)).max().unwrap_or(0)
            }
        };
        self.partitions.extend(repartitioned.map(|topic| (topic.name.clone(), count)));
        Ok(())
    }
}
