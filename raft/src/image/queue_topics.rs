//! Which topics belong to a queue, by the configs of its group.
//!
//! A *queue* is a share group, the topic that it consumes, and usually a dead-letter topic. A queue
//! *holds* a topic if retention by time waits there for the queue's unfinished records.
//!
//! # Invariants
//!
//! 1. Only a recorded id shows that a queue created a topic, and so permits a deletion.
//! 2. A name suffices to keep records, so queues without such ids also hold back retention.
//! 3. A queue holds back a `retention.ms` that is set on the topic only if a mirror has set it, as
//!    the value that the source's topic inherited.

use super::MetadataImage;
use crate::ids::TopicId;
use crate::record::{ConfigResource, ConfigResourceType, DeadLetterOwner};
use std::collections::{BTreeMap, BTreeSet};

/// The group config that lists the ids of the topics that were created for a queue, in Kafka's
/// Base64 form and separated by commas. Needs `metadata.version` 9.
pub const CREATED_TOPIC_IDS: &str = "rookery.share.created.topic.ids";
/// The group config in which a mirror lists the copies of the topics that wait for the queue on the
/// source, as `ID:RETENTION_MS` and separated by commas. Needs `metadata.version` 9.
pub const MIRRORED_TOPICS: &str = "rookery.share.mirrored.topics";
/// The group config that a deleted queue leaves if one of its topics stays: the time of the
/// deletion, in Unix milliseconds. A receive that created the group again would deliver the
/// finished records. Needs `metadata.version` 9.
pub const DELETED: &str = "rookery.share.deleted.at";

/// The value of [`MIRRORED_TOPICS`]: the `retention.ms` that the mirror has given each topic.
pub type MirroredTopics = BTreeMap<TopicId, i64>;

pub(crate) fn parse_mirrored_topic(entry: &str) -> Option<(TopicId, i64)> {
    let (id, retention_ms) = entry.trim().split_once(':')?;
    Some((id.parse().ok()?, retention_ms.parse().ok()?))
}

pub fn format_mirrored(topics: &MirroredTopics) -> String {
    Vec::from_iter(topics.iter().map(|(id, retention_ms)| format!("{id}:{retention_ms}"))).join(",")
}

/// The configs of one group that name its topics. They may be those of another cluster.
pub struct QueueConfigs {
    created: BTreeSet<TopicId>,
    pub mirrored: MirroredTopics,
    /// Whether the group was set up as a queue. In every release, that sets the dead-letter topic,
    /// if only to an empty name.
    is_set_up: bool,
}

impl QueueConfigs {
    /// Reads a group's configs. `config` returns a value that is set on the group.
    pub fn new<'a>(config: impl Fn(&str) -> Option<&'a str>) -> Self {
        let list = |name: &str| config(name).unwrap_or_default().split(',');
        Self {
            created: list(CREATED_TOPIC_IDS).filter_map(|id| id.trim().parse().ok()).collect(),
            mirrored: list(MIRRORED_TOPICS).filter_map(parse_mirrored_topic).collect(),
            is_set_up: config(DeadLetterOwner::TOPIC_CONFIG).is_some(),
        }
    }

    pub fn of(image: &MetadataImage, queue: &str) -> Self {
        let set = image.configs.of(&ConfigResource { kind: ConfigResourceType::Group, name: queue.to_owned() });
        Self::new(|name| set?.get(name).map(String::as_str))
    }

    /// The topics that the queue may hold. `namesake` is the topic that has the queue's name.
    pub fn topics(&self, namesake: Option<TopicId>) -> BTreeSet<TopicId> {
        self.created.iter().chain(self.mirrored.keys()).copied().chain(namesake.filter(|_| self.is_set_up)).collect()
    }

    /// Whether the queue holds back the retention of one of [`Self::topics`], given the
    /// `retention.ms` that is set on it.
    pub fn holds(&self, id: TopicId, retention_ms: Option<&str>) -> bool {
        retention_ms.is_none_or(|set| self.mirrored.get(&id).is_some_and(|copied| set.parse() == Ok(*copied)))
    }
}

/// The topics that were created for a queue. They may have been deleted since.
pub fn created(image: &MetadataImage, queue: &str) -> BTreeSet<TopicId> {
    QueueConfigs::of(image, queue).created
}

/// Whether the queue has been deleted, and not set up since.
pub fn is_deleted(image: &MetadataImage, queue: &str) -> bool {
    deleted_at(image, &ConfigResource { kind: ConfigResourceType::Group, name: queue.to_owned() }).is_some()
}

/// The queues that were deleted before `unix_ms`, and not set up since.
pub fn deleted_before(image: &MetadataImage, unix_ms: i64) -> impl Iterator<Item = &ConfigResource> {
    let groups = image.configs.others.keys().filter(|resource| resource.kind == ConfigResourceType::Group);
    groups.filter(move |group| deleted_at(image, group).is_some_and(|at| at < unix_ms))
}

fn deleted_at(image: &MetadataImage, group: &ConfigResource) -> Option<i64> {
    image.configs.of(group)?.get(DELETED)?.trim().parse().ok().filter(|at| *at > 0)
}

/// The topics whose retention by time waits for the unfinished records of a queue.
pub fn held_by(image: &MetadataImage, queue: &str) -> BTreeSet<TopicId> {
    let configs = QueueConfigs::of(image, queue);
    let mut ids = configs.topics(image.topics.id_of(queue));
    ids.retain(|id| {
        let Some(topic) = image.topics.by_id(*id) else { return false };
        // The mirror changes the topic's value and the entry at different times.
        (configs.mirrored.contains_key(id) && is_mirrored(image, *id))
            || configs.holds(*id, image.configs.topic(&topic.name, "retention.ms"))
    });
    ids
}

/// Whether a mirror still copies the topic. If so, a queue's offsets for it may arrive later.
pub fn is_mirrored(image: &MetadataImage, id: TopicId) -> bool {
    image.mirrors().topic(id).is_some_and(|topic| topic.state.is_mirrored())
}

/// For each topic whose retention by time waits, the queues that it waits for.
pub fn holders(image: &MetadataImage) -> BTreeMap<TopicId, Vec<&str>> {
    let mut holders = BTreeMap::<TopicId, Vec<&str>>::new();
    for group in image.configs.others.keys().filter(|resource| resource.kind == ConfigResourceType::Group) {
        for id in held_by(image, &group.name) {
            holders.entry(id).or_default().push(&group.name);
        }
    }
    holders
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::delta::MetadataDelta;
    use crate::ids::MetadataOffset;
    use crate::record::MetadataRecord;
    use uuid::Uuid;

    #[test]
    fn the_stored_form_of_created_topics_is_read() {
        let record = MetadataRecord::Config {
            resource: ConfigResource { kind: ConfigResourceType::Group, name: "q".into() },
            name: "rookery.share.created.topic.ids".into(),
            value: Some("AAAAAAAAAAAAAAAAAAAABw,ASNFZ4mrze_-3LqYdlQyEA".into()),
        };
        let mut delta = MetadataDelta::new(MetadataImage::empty());
        delta.replay(MetadataOffset(1), &record).unwrap();
        let image = delta.apply();
        let ids = [7, 0x0123_4567_89ab_cdef_fedc_ba98_7654_3210].map(|id| TopicId(Uuid::from_u128(id)));
        assert_eq!(created(&image, "q"), BTreeSet::from(ids));
        assert!(created(&image, "other").is_empty() && holders(&image).is_empty());
    }

    #[test]
    fn a_mirrored_topic_waits_only_with_the_copied_retention_and_was_not_created() {
        let stored = "AAAAAAAAAAAAAAAAAAAABw:604800000";
        let configs = QueueConfigs::new(|name| (name == "rookery.share.mirrored.topics").then_some(stored));
        let id = TopicId(Uuid::from_u128(7));
        assert_eq!((configs.topics(None), format_mirrored(&configs.mirrored)), ([id].into(), stored.to_owned()));
        assert_eq!([None, Some("604800000"), Some("1000")].map(|set| configs.holds(id, set)), [true, true, false]);
        assert!(configs.created.is_empty());
    }
}
