//! Carries retention holds over: if a queue (share group) keeps retention from deleting its
//! unfinished records on the source, it does so for the local copy of the topic too.
//!
//! The copy has another id, and its `retention.ms` is always set on the topic. So neither the
//! copied configs of the queue nor its name hold it, and the mirror lists it in the queue's
//! `MIRRORED_TOPICS`. That permits no deletion of the topic, and outlasts the mirror.
//!
//! Invariant: **an entry is removed only if the source shows that its topic no longer waits**, or
//! the copy is deleted.

use super::configs::SourceConfigs;
use super::snapshot::Snapshot;
use crate::coordinator::{LocalTopic, MirrorRun};
use crate::error::MirrorError;
use crate::sync::configs::{SET_ON_TOPIC, TOPICS_PER_READ};
use rookery_raft::ids::TopicId;
use rookery_raft::image::queue_topics::{QueueConfigs, format_mirrored};
use std::collections::{BTreeMap, BTreeSet};

const RETENTION: &str = "retention.ms";

/// The new `MIRRORED_TOPICS` of each group whose value must change. `None` removes it.
pub async fn changes(
    run: &MirrorRun,
    snapshot: &Snapshot,
    configs: &SourceConfigs,
) -> Result<BTreeMap<String, Option<String>>, MirrorError> {
    let topics = run.topics(|state| state.is_fetching());
    let by_source_id: BTreeMap<TopicId, &LocalTopic> =
        topics.iter().filter_map(|topic| Some((TopicId(topic.mirrored.source_topic_id?), topic))).collect();
    let source_ids: BTreeMap<&str, TopicId> = by_source_id.iter().map(|(id, topic)| (&*topic.name, *id)).collect();
    let groups = &snapshot.groups;
    let may_lack_groups = snapshot.is_superseded || groups.incomplete.is_some();
    let mut candidates = BTreeMap::<&str, Vec<(TopicId, &LocalTopic)>>::new();
    for (id, queue) in &configs.queues {
        // The configs of a deleted group stay, and hold nothing. A listing alone does not show a
        // deletion, but the read also includes every group that has copied offsets.
        if may_lack_groups || groups.groups.get(id).is_some_and(|group| group.is_share) {
            let named = queue.topics(source_ids.get(id.as_str()).copied());
            candidates.insert(id, named.into_iter().filter_map(|id| Some((id, *by_source_id.get(&id)?))).collect());
        }
    }
    let names = candidates.values().flatten().map(|(_, topic)| topic.name.clone()).collect();
    let retentions = read_retentions(run, names).await?;

    let image = run.ctx.image();
    let fetching: BTreeSet<TopicId> = by_source_id.values().map(|topic| topic.id).collect();
    let mut changes = BTreeMap::new();
    for (id, queue) in &configs.queues {
        let before = QueueConfigs::of(&image, id).mirrored;
        let mut after = before.clone();
        after.retain(|id, _| !fetching.contains(id) && image.topics.by_id(*id).is_some());
        for (source_id, topic) in candidates.get(id.as_str()).into_iter().flatten() {
            let is_held = match retentions.get(&topic.name) {
                Some(set) => queue.holds(*source_id, set.as_deref()),
                None => before.contains_key(&topic.id),
            };
            let copied = image.configs.topic(&topic.name, RETENTION).and_then(|ms| ms.parse::<i64>().ok());
            after.extend(copied.filter(|_| is_held).map(|ms| (topic.id, ms)));
        }
        if after != before {
            changes.insert(id.clone(), (!after.is_empty()).then(|| format_mirrored(&after)));
        }
    }
    Ok(changes)
}

/// The `retention.ms` that is set on each topic of the source. It omits a topic that the source
/// refuses to describe, which the copy of the topics reports.
async fn read_retentions(
    run: &MirrorRun,
    names: BTreeSet<String>,
) -> Result<BTreeMap<String, Option<String>>, MirrorError> {
    let mut retentions = BTreeMap::new();
    for names in Vec::from_iter(names).chunks(TOPICS_PER_READ) {
        for (name, configs) in run.source.topic_configs(names).await {
            let configs = match configs {
                Ok(configs) => configs,
                Err(error) if error.is_retriable() => return Err(error),
                Err(_) => continue,
            };
            let set = configs.iter().find(|config| config.name == RETENTION && config.config_source == SET_ON_TOPIC);
            retentions.insert(name, set.and_then(|config| config.value.as_deref()).map(str::to_owned));
        }
    }
    Ok(retentions)
}
