//! Watches a mirror's source after the *switch*: the promotion or failover that made its topics
//! writable here. Reports the source's records beyond the offsets of the switch, and its new topics
//! after the mirror has closed. An unreachable source is expected, and leaves the last *findings*
//! (errors and notices in the mirror's status) in place.
//!
//! Records that came from this cluster do not count: those that the source mirrors after `reverse`,
//! and those of a paused *return*, which produces local records back to the source.

use super::{LocalTopic, MirrorRun, Origin, listed, notice, problem};
use crate::error::MirrorError;
use crate::fetcher::have_same_origin;
use crate::remote::{OffsetKind, Remote};
use crate::sync::listing::{Listing, Presence};
use crate::way_back::returned_ends;
use rookery_api::MirrorFinding;
use rookery_client::IsolationLevel;
use rookery_protocol::batch::RecordBatchHeader;
use rookery_raft::ids::{TopicId, TopicIdPartition, TopicPartition};
use rookery_raft::image::config_def::words::counted;
use rookery_raft::mirror::{MirrorPhase, READ_ONLY, SwitchKind, TopicState};
use std::collections::BTreeMap;

/// The partitions of a topic whose last batches are compared. Compaction may have changed some.
const COMPARED_MAX: usize = 3;

#[derive(Default)]
pub(super) struct SourceWatch {
    /// By topic and *revision*, the version of the topic's state in the mirror.
    topics: BTreeMap<(TopicId, i64), ExtraRecords>,
}

/// The records of one topic that the source has beyond the switch offsets.
#[derive(Clone, Default)]
struct ExtraRecords {
    /// The source's offsets from the switch offset on, for each partition that has any.
    ranges: BTreeMap<i32, std::ops::Range<i64>>,
    came_from_here: bool,
}

impl SourceWatch {
    pub async fn poll(&mut self, run: &MirrorRun) {
        let image = run.ctx.image();
        let mut topics = run.topics(|state| matches!(state, TopicState::Switched(_)));
        // The promotion of a reversed mirror has moved such a topic back.
        topics.retain(|topic| image.configs.topic(&topic.name, READ_ONLY) != Some("true"));
        self.topics = topics.iter().filter_map(|topic| self.topics.remove_entry(&revision_key(topic))).collect();
        if let Err(error) = self.read(run, &topics).await {
            tracing::debug!(mirror = run.name, %error, "cannot check the source after the switch");
        }
        let mut findings = Vec::new();
        let mut written = BTreeMap::new();
        for topic in &topics {
            let (Some(extra), TopicState::Switched(kind)) =
                (self.topics.get(&revision_key(topic)), &topic.mirrored.state)
            else {
                continue;
            };
            let Some(finding) = extra.finding(&topic.name, *kind) else { continue };
            findings.push(finding);
            if *kind == SwitchKind::Promotion {
                written.insert(topic.name.clone(), extra.count());
            }
        }
        let mut observations = run.observations.lock();
        observations.set_findings(Origin::AfterSwitch, findings);
        observations.written_after_promotion = written;
    }

    async fn read(&mut self, run: &MirrorRun, topics: &[LocalTopic]) -> Result<(), MirrorError> {
        let is_closed = run.mirror().is_some_and(|mirror| mirror.phase == MirrorPhase::Closed);
        if !is_closed {
            run.observations.lock().set_findings(Origin::AfterClose, Vec::new());
            if topics.is_empty() {
                return Ok(());
            }
        }
        let listing = Listing::read(&run.source, None).await?;
        let image = run.ctx.image();
        if is_closed {
            let message = "exists only on the source, and the mirror is closed; create another mirror to copy it";
            let new = listing.selected(&run.selection).into_iter().filter(|name| image.topics.id_of(name).is_none());
            let findings = new.map(|name| notice("topic", name, message)).collect();
            run.observations.lock().set_findings(Origin::AfterClose, findings);
        }
        let mut watched = Vec::new();
        let mut all = Vec::new();
        for topic in topics {
            let presence = listing.presence(topic);
            let Some(listed) = listing.topics.get(&topic.name) else { continue };
            // Partitions that were added here do not make it another topic.
            let has_other_id = topic.mirrored.source_topic_id.is_some_and(|id| id != listed.topic_id);
            if presence == Presence::Recreated && has_other_id {
                self.topics.remove(&revision_key(topic));
            } else if !self.topics.get(&revision_key(topic)).is_some_and(|extra| extra.came_from_here) {
                let partitions: Vec<_> = listed.partitions.iter().map(|p| named(topic, p.partition_index)).collect();
                all.extend_from_slice(&partitions);
                watched.push((topic, partitions));
            }
        }
        let ends = run.source.offsets(&all, OffsetKind::HighWatermark).await;
        // Only a closed mirror can still be watching after the source has mirrored this cluster
        // (`reverse`) and deleted those records. See `drop_emptied`.
        let probed: &[TopicPartition] = if is_closed { &all } else { &[] };
        let starts = run.source.offsets(probed, OffsetKind::Start).await;
        let mut empty = probed.to_vec();
        empty
            .retain(|key| matches!((starts.get(key), ends.get(key)), (Some(Ok(start)), Some(Ok(end))) if start == end));
        let local_ends = run.local.offsets(&empty, OffsetKind::LogEnd).await;
        for (topic, partitions) in watched {
            let known = self.topics.entry(revision_key(topic)).or_default();
            let mut extra = known.clone();
            for named in &partitions {
                let Some(Ok(end)) = ends.get(named) else { continue };
                let history =
                    image.mirrors().history(TopicIdPartition { topic_id: topic.id, partition: named.partition });
                extra.update(named.partition, history.and_then(|history| history.switch_offset), *end);
                if let Some(Ok(local_end)) = local_ends.get(named) {
                    extra.drop_emptied(named.partition, *local_end);
                }
            }
            if extra.ranges != known.ranges
                && let Ok(came_from_here) = came_from_here(run, topic, &extra).await
            {
                *known = ExtraRecords { came_from_here, ..extra };
            }
        }
        Ok(())
    }
}

impl ExtraRecords {
    /// Records the source's end. A partition that was added after the switch has no switch offset.
    fn update(&mut self, partition: i32, switch_offset: Option<i64>, source_end: i64) {
        let range = switch_offset.unwrap_or(0)..source_end;
        if range.is_empty() {
            self.ranges.remove(&partition);
        } else {
            self.ranges.insert(partition, range);
        }
    }

    /// Forgets a partition that is empty on the source if both logs end at the same offset. No
    /// batch can be compared, but equal ends show that the source has mirrored this cluster.
    fn drop_emptied(&mut self, partition: i32, local_end: i64) {
        if self.ranges.get(&partition).is_some_and(|range| range.end == local_end) {
            self.ranges.remove(&partition);
        }
    }

    fn count(&self) -> i64 {
        self.ranges.values().map(|range| range.end - range.start).fold(0, i64::saturating_add)
    }

    fn finding(&self, topic: &str, kind: SwitchKind) -> Option<MirrorFinding> {
        if self.came_from_here || self.ranges.is_empty() {
            return None;
        }
        let places = self.ranges.iter().map(|(partition, range)| format!("partition {partition} from {}", range.start));
        let what = format!(
            "{} that this cluster lacks ({})",
            counted(self.count(), "offset"),
            listed(&places.collect::<Vec<_>>())
        );
        let message = match kind {
            SwitchKind::Promotion => {
                format!("was written on the source after the promotion: {what}; move its producers and those records")
            }
            SwitchKind::Failover => {
                format!("since the failover, the source has {what}; read them there to recover them")
            }
        };
        Some(problem("topic", topic, message))
    }
}

fn revision_key(topic: &LocalTopic) -> (TopicId, i64) {
    (topic.id, topic.mirrored.revision)
}

fn named(topic: &LocalTopic, partition: i32) -> TopicPartition {
    TopicPartition { topic: topic.image.name.clone(), partition }
}

/// Whether the source's new records came from this cluster. Fails only if a retry may help.
async fn came_from_here(run: &MirrorRun, topic: &LocalTopic, extra: &ExtraRecords) -> Result<bool, MirrorError> {
    for (&partition, range) in extra.ranges.iter().take(COMPARED_MAX) {
        let named = named(topic, partition);
        if topic.image.partition(partition).is_some()
            && let Some(here) = batch_at(&run.local, &named, range.end - 1).await?
            && batch_at(&run.source, &named, range.end - 1)
                .await?
                .is_some_and(|on_source| have_same_origin(&on_source, &here))
        {
            return Ok(true);
        }
    }
    Ok(was_returned(run, topic, extra).await.unwrap_or(false))
}

/// Whether a return has produced some of these records. It commits their end offsets to a group on
/// the source.
async fn was_returned(run: &MirrorRun, topic: &LocalTopic, extra: &ExtraRecords) -> Option<bool> {
    let ends = returned_ends(run).await?;
    let is_returned = |partition: i32, start: i64| ends.get(&named(topic, partition)).is_some_and(|end| *end > start);
    Some(extra.ranges.iter().any(|(partition, range)| is_returned(*partition, range.start)))
}

async fn batch_at(
    cluster: &Remote,
    partition: &TopicPartition,
    offset: i64,
) -> Result<Option<RecordBatchHeader>, MirrorError> {
    match cluster.fetch(partition, offset, IsolationLevel::ReadUncommitted).await {
        Ok(data) => Ok(RecordBatchHeader::parse(&data.records.unwrap_or_default().into_bytes()).ok()),
        Err(error) if error.is_retriable() => Err(error),
        Err(_) => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_foreign_offsets_beyond_the_switch_are_reported() {
        let mut extra = ExtraRecords::default();
        extra.update(0, Some(10), 10);
        extra.update(1, Some(10), 7);
        assert_eq!(extra.finding("orders", SwitchKind::Promotion), None);
        extra.update(0, Some(10), 13);
        extra.update(2, None, 2);
        let finding = extra.finding("orders", SwitchKind::Promotion).unwrap();
        assert!(
            finding.message.contains("5 offsets that this cluster lacks (partition 0 from 10, partition 2 from 0)")
        );
        assert_eq!(ExtraRecords { came_from_here: true, ..extra }.finding("orders", SwitchKind::Failover), None);
    }

    #[test]
    fn an_emptied_source_is_reported_only_if_it_ends_elsewhere() {
        let mut extra = ExtraRecords::default();
        extra.update(0, Some(10), 13);
        extra.drop_emptied(0, 12);
        assert_eq!(extra.count(), 3);
        extra.drop_emptied(0, 13);
        assert_eq!(extra.finding("orders", SwitchKind::Promotion), None);
    }
}
