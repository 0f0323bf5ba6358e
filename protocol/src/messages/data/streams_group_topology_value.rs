//! The value of the `__consumer_offsets` record that stores a streams group's topology. Generated
//! by `scripts/messages`.

use smol_str::SmolStr;

data! {
    versions 0..=0, flexible 0;

    value StreamsGroupTopologyValue {
        epoch: i32,
        subtopologies: Vec<Subtopology>,
    }
    struct Subtopology {
        subtopology_id: SmolStr,
        source_topics: Vec<SmolStr>,
        source_topic_regex: Vec<SmolStr>,
        state_changelog_topics: Vec<TopicInfo>,
        repartition_sink_topics: Vec<SmolStr>,
        repartition_source_topics: Vec<TopicInfo>,
        copartition_groups: Vec<CopartitionGroup>,
    }
    struct TopicInfo {
        name: SmolStr,
        partitions: i32,
        replication_factor: i16,
        topic_configs: Vec<TopicConfig>,
    }
    struct TopicConfig {
        key: SmolStr,
        value: SmolStr,
    }
    struct CopartitionGroup {
        source_topics: Vec<i16>,
        source_topic_regex: Vec<i16>,
        repartition_source_topics: Vec<i16>,
    }
}
