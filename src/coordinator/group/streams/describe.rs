//! Builds a group's entry in a StreamsGroupDescribe response.

use super::assignor;
use super::group::StreamsGroup;
use super::layout::Layout;
use super::members::Member;
use super::target::partition_counts;
use super::task::{Role, TaskOffsets, Tasks, by_subtopology};
use crate::group::modern::ModernGroup;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::data::streams_group_topology_value::TopicInfo;
use rookery_protocol::messages::streams_group_describe as wire;
use rookery_raft::image::MetadataImage;

impl StreamsGroup {
    pub fn describe(&self, image: &MetadataImage) -> wire::DescribedGroup {
        wire::DescribedGroup {
            group_id: (&*self.id).into(),
            group_state: self.state_name().into(),
            group_epoch: self.metadata.epoch,
            assignment_epoch: self.assignment_epoch,
            topology: Some(self.describe_topology(image)),
            members: self.members.iter().map(|(id, member)| self.describe_member(id, member)).collect(),
            assignor_name: Some(assignor::NAME.into()),
            ..Default::default()
        }
    }

    fn describe_topology(&self, image: &MetadataImage) -> wire::Topology {
        // Only heartbeats keep the group's own layout current.
        let layout = Layout::new(&self.topology, partition_counts(image));
        let topic = |topic: &TopicInfo| wire::TopicInfo {
            name: topic.name.clone(),
            partitions: if layout.problem.is_none() { layout.partition_count(&topic.name) } else { topic.partitions },
            replication_factor: topic.replication_factor,
            topic_configs: topic.topic_configs.iter().map(|config| key_value(&config.key, &config.value)).collect(),
        };
        let subtopologies = self.topology.subtopologies().iter().map(|subtopology| wire::Subtopology {
            subtopology_id: subtopology.subtopology_id.clone(),
            source_topics: subtopology.source_topics.clone(),
            repartition_sink_topics: subtopology.repartition_sink_topics.clone(),
            state_changelog_topics: subtopology.state_changelog_topics.iter().map(topic).collect(),
            repartition_source_topics: subtopology.repartition_source_topics.iter().map(topic).collect(),
        });
        wire::Topology { epoch: self.topology.epoch(), subtopologies: Some(subtopologies.collect()) }
    }

    fn describe_member(&self, id: &str, member: &Member) -> wire::Member {
        let metadata = member.metadata.clone();
        wire::Member {
            member_id: id.into(),
            member_epoch: member.current.epoch,
            instance_id: metadata.instance_id,
            rack_id: metadata.rack_id,
            client_id: metadata.client_id,
            client_host: metadata.client_host,
            topology_epoch: metadata.topology_epoch,
            process_id: metadata.process_id,
            user_endpoint: metadata.user_endpoint.map(|own| wire::Endpoint { host: own.host, port: own.port }),
            client_tags: metadata.client_tags.iter().map(|tag| key_value(&tag.key, &tag.value)).collect(),
            task_offsets: self.describe_offsets(&member.offsets),
            task_end_offsets: self.describe_offsets(&member.end_offsets),
            assignment: self.describe_tasks(&member.assigned().collect()),
            target_assignment: self.describe_tasks(&member.target),
            is_classic: false,
        }
    }

    fn describe_offsets(&self, offsets: &TaskOffsets) -> Vec<wire::TaskOffset> {
        let offsets = offsets.iter().map(|(task, &offset)| wire::TaskOffset {
            subtopology_id: self.topology.id_of(task.subtopology),
            partition: task.partition,
            offset,
        });
        offsets.collect()
    }

    fn describe_tasks(&self, tasks: &Tasks) -> wire::Assignment {
        let entry = |(index, partitions)| wire::TaskIds { subtopology_id: self.topology.id_of(index), partitions };
        let list = |role| by_subtopology(tasks.iter().copied(), role).into_iter().map(entry).collect();
        wire::Assignment {
            active_tasks: list(Role::Active),
            standby_tasks: list(Role::Standby),
            warmup_tasks: Vec::new(),
        }
    }
}

fn key_value(key: &SmolStr, value: &SmolStr) -> wire::KeyValue {
    wire::KeyValue { key: key.clone(), value: value.clone() }
}
