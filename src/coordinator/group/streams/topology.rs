//! A group's topology: which topics each subtopology reads and writes.
//!
//! A [`Topology`] is valid by construction: its indexes are in range, each topic has at most one
//! reading subtopology, and the partition count of every repartition topic can be derived.

use rookery_base::state_budget::{allocation_bytes, map_entry_bytes, shared_text_bytes};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::data::StreamsGroupTopologyValue;
use rookery_protocol::messages::data::streams_group_topology_value::{
    CopartitionGroup, Subtopology, TopicConfig, TopicInfo,
};
use rookery_protocol::messages::streams_group_heartbeat as wire;
use rookery_protocol::topics::{is_legal_topic_name, is_reserved};
use std::collections::{BTreeMap, BTreeSet};

pub(super) const SUBTOPOLOGIES_MAX: usize = 4096;
/// The longest subtopology id, because every assignment record repeats the ids. Kafka Streams uses
/// small numbers.
const SUBTOPOLOGY_ID_BYTES_MAX: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Topology {
    /// With the subtopologies sorted by [`id_order`].
    record: StreamsGroupTopologyValue,
    /// The subtopology that reads each source topic and repartition topic.
    readers: BTreeMap<SmolStr, u16>,
    memory_bytes: usize,
}

impl Topology {
    /// Validates a topology. The error is the message for STREAMS_INVALID_TOPOLOGY.
    pub fn new(mut record: StreamsGroupTopologyValue) -> Result<Self, String> {
        if record.epoch < 0 {
            return Err("the topology epoch is negative".into());
        }
        if record.subtopologies.len() > SUBTOPOLOGIES_MAX {
            return Err(format!("a topology can have at most {SUBTOPOLOGIES_MAX} subtopologies"));
        }
        record.subtopologies.sort_by(|a, b| id_order(&a.subtopology_id).cmp(&id_order(&b.subtopology_id)));
        if record.subtopologies.windows(2).any(|pair| pair[0].subtopology_id == pair[1].subtopology_id) {
            return Err("two subtopologies have the same id".into());
        }
        let mut readers = BTreeMap::new();
        for (index, subtopology) in (0..).zip(&record.subtopologies) {
            validate(subtopology)?;
            for topic in inputs(subtopology) {
                if readers.insert(topic.clone(), index).is_some_and(|other| other != index) {
                    return Err(format!("two subtopologies read topic {topic}"));
                }
            }
        }
        let memory_bytes = vec_bytes(&record.subtopologies, subtopology_bytes);
        let topology = Self { record, readers, memory_bytes };
        let derived = topology.repartition_counts(|_| 1);
        if let Some(topic) = topology.repartition_topics().find(|topic| !derived.contains_key(&topic.name)) {
            return Err(format!("cannot derive the partition count of {}: no source topic leads to it", topic.name));
        }
        Ok(topology)
    }

    pub fn record(&self) -> &StreamsGroupTopologyValue {
        &self.record
    }

    pub fn epoch(&self) -> i32 {
        self.record.epoch
    }

    pub fn subtopologies(&self) -> &[Subtopology] {
        &self.record.subtopologies
    }

    pub fn subtopology(&self, index: u16) -> &Subtopology {
        &self.subtopologies()[usize::from(index)]
    }

    pub fn id_of(&self, index: u16) -> SmolStr {
        self.subtopology(index).subtopology_id.clone()
    }

    pub fn index_of(&self, id: &str) -> Option<u16> {
        let index = self.subtopologies().binary_search_by(|other| id_order(&other.subtopology_id).cmp(&id_order(id)));
        index.ok()?.try_into().ok()
    }

    pub fn reader_of(&self, topic: &str) -> Option<u16> {
        self.readers.get(topic).copied()
    }

    fn repartition_topics(&self) -> impl Iterator<Item = &TopicInfo> {
        self.subtopologies().iter().flat_map(|subtopology| &subtopology.repartition_source_topics)
    }

    /// The repartition topics and changelogs, which the broker creates.
    pub fn internal_topics(&self) -> impl Iterator<Item = &TopicInfo> {
        let changelogs = self.subtopologies().iter().flat_map(|subtopology| &subtopology.state_changelog_topics);
        self.repartition_topics().chain(changelogs)
    }

    /// The topics that must exist before tasks are assigned.
    pub fn required_topics(&self) -> BTreeSet<&str> {
        self.readers.keys().chain(self.internal_topics().map(|topic| &topic.name)).map(SmolStr::as_str).collect()
    }

    /// The partition counts of the repartition topics, before co-partitioning. A topic without a
    /// fixed count gets that of the largest input of its first writer.
    pub fn repartition_counts(&self, source_count: impl Fn(&str) -> i32) -> BTreeMap<SmolStr, i32> {
        let fixed = self.repartition_topics().filter(|topic| topic.partitions > 0);
        let mut counts: BTreeMap<_, _> = fixed.map(|topic| (topic.name.clone(), topic.partitions)).collect();
        let mut queue: BTreeSet<u16> = self.readers.values().copied().collect();
        // Subtopologies that have no input with a known count yet. Each is visited once more.
        let mut waiting = BTreeSet::new();
        while let Some(index) = queue.pop_first() {
            let subtopology = self.subtopology(index);
            let sources = subtopology.source_topics.iter().map(|topic| source_count(topic));
            let derived = subtopology.repartition_source_topics.iter().filter_map(|topic| counts.get(&topic.name));
            let Some(largest) = sources.chain(derived.copied()).max() else {
                waiting.insert(index);
                continue;
            };
            for sink in &subtopology.repartition_sink_topics {
                counts.entry(sink.clone()).or_insert(largest);
                queue.extend(self.reader_of(sink).and_then(|reader| waiting.take(&reader)));
            }
        }
        counts
    }

    /// Estimated memory, with what a group derives from the topology for each topic.
    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }
}

/// The source topics and repartition topics that a subtopology reads.
pub(super) fn inputs(subtopology: &Subtopology) -> impl Iterator<Item = &SmolStr> {
    subtopology.source_topics.iter().chain(subtopology.repartition_source_topics.iter().map(|topic| &topic.name))
}

/// Converts the topology of a request. Regular expressions are refused earlier.
pub(super) fn to_record(topology: wire::Topology) -> StreamsGroupTopologyValue {
    let config = |config: wire::KeyValue| TopicConfig { key: config.key, value: config.value };
    let topic = |topic: wire::TopicInfo| TopicInfo {
        name: topic.name,
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        topic_configs: topic.topic_configs.into_iter().map(config).collect(),
    };
    let copartition_group = |group: wire::CopartitionGroup| CopartitionGroup {
        source_topics: group.source_topics,
        source_topic_regex: Vec::new(),
        repartition_source_topics: group.repartition_source_topics,
    };
    let subtopologies = topology.subtopologies.into_iter().map(|subtopology| Subtopology {
        subtopology_id: subtopology.subtopology_id,
        source_topics: subtopology.source_topics,
        source_topic_regex: Vec::new(),
        state_changelog_topics: subtopology.state_changelog_topics.into_iter().map(topic).collect(),
        repartition_sink_topics: subtopology.repartition_sink_topics,
        repartition_source_topics: subtopology.repartition_source_topics.into_iter().map(topic).collect(),
        copartition_groups: subtopology.copartition_groups.into_iter().map(copartition_group).collect(),
    });
    StreamsGroupTopologyValue { epoch: topology.epoch, subtopologies: subtopologies.collect() }
}

/// Sorts numeric ids by value, which is the order in which data flows through the subtopologies.
fn id_order(id: &str) -> (usize, &str) {
    (id.len(), id)
}

fn validate(subtopology: &Subtopology) -> Result<(), String> {
    let id = &subtopology.subtopology_id;
    if id.len() > SUBTOPOLOGY_ID_BYTES_MAX {
        return Err(format!("a subtopology id can have at most {SUBTOPOLOGY_ID_BYTES_MAX} bytes"));
    }
    if inputs(subtopology).next().is_none() {
        return Err(format!("subtopology {id} reads no topic"));
    }
    let changelogs = subtopology.state_changelog_topics.iter().map(|topic| &topic.name);
    for topic in inputs(subtopology).chain(changelogs).chain(&subtopology.repartition_sink_topics) {
        if !is_legal_topic_name(topic) {
            return Err(format!("'{:.255}' is not a valid topic name", topic.as_str()));
        }
        if is_reserved(topic) {
            return Err(format!("a topology cannot use the broker's internal topic {topic}"));
        }
    }
    if let Some(topic) = subtopology.state_changelog_topics.iter().find(|topic| topic.partitions != 0) {
        return Err(format!("changelog topic {} cannot set a partition count", topic.name));
    }
    if let Some(topic) = subtopology.repartition_source_topics.iter().find(|topic| topic.partitions < 0) {
        return Err(format!("repartition topic {} has a negative partition count", topic.name));
    }
    let in_range = |indexes: &[i16], len| indexes.iter().all(|&index| usize::try_from(index).is_ok_and(|i| i < len));
    for group in &subtopology.copartition_groups {
        if !in_range(&group.source_topics, subtopology.source_topics.len())
            || !in_range(&group.repartition_source_topics, subtopology.repartition_source_topics.len())
        {
            return Err(format!("a copartition group of subtopology {id} has an index out of range"));
        }
    }
    Ok(())
}

fn vec_bytes<T>(items: &Vec<T>, heap_bytes: impl Fn(&T) -> usize) -> usize {
    allocation_bytes(items.capacity() * size_of::<T>()) + items.iter().map(heap_bytes).sum::<usize>()
}

fn subtopology_bytes(subtopology: &Subtopology) -> usize {
    let name = |name: &SmolStr| shared_text_bytes(name) + 2 * map_entry_bytes::<SmolStr, i32>();
    let config = |config: &TopicConfig| shared_text_bytes(&config.key) + shared_text_bytes(&config.value);
    let topic = |topic: &TopicInfo| name(&topic.name) + vec_bytes(&topic.topic_configs, config);
    let indexes = |indexes: &Vec<i16>| vec_bytes(indexes, |_| 0);
    let groups = &subtopology.copartition_groups;
    name(&subtopology.subtopology_id)
        + vec_bytes(&subtopology.source_topics, name)
        + vec_bytes(&subtopology.repartition_sink_topics, name)
        + vec_bytes(&subtopology.state_changelog_topics, topic)
        + vec_bytes(&subtopology.repartition_source_topics, topic)
        + vec_bytes(groups, |group| indexes(&group.source_topics) + indexes(&group.repartition_source_topics))
}
