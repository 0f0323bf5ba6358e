//! One read of the source's group offsets, and the source's high watermarks after it.
//!
//! The offsets are stored once the local logs reach those watermarks. A snapshot keeps them, so the
//! copy reaches them however fast the source grows. Meanwhile offsets may be sent as *held*: they
//! then only set a missing, adopted or lower local offset to the log start.

use super::reading::{Groups, ReadMode, read_groups};
use crate::coordinator::{LocalTopic, MirrorRun};
use crate::error::MirrorError;
use crate::remote::OffsetKind;
use rookery_coordinator::group::mirrored::{CopiedGroup, CopiedOffset};
use rookery_raft::ids::{TopicId, TopicIdPartition, TopicName, TopicPartition};
use rookery_raft::image::MetadataImage;
use rookery_raft::mirror::{MirrorPhase, TopicState};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// How long a snapshot waits for the mirror to create a new topic of the source.
const NEW_TOPIC_WAIT: Duration = Duration::from_secs(30);

pub struct Snapshot {
    pub began: Instant,
    pub read_ms: i64,
    pub groups: Groups,
    /// The topics whose offsets may be stored, as they were before the read.
    pub topics: BTreeMap<TopicName, LocalTopic>,
    /// The watermarks that the copy has not reached.
    awaited: BTreeMap<TopicPartition, Result<i64, MirrorError>>,
    /// The other watermarks. No higher offset is stored.
    limits: BTreeMap<TopicPartition, i64>,
    /// The local log starts, while the offsets are sent as held ones.
    pub log_starts: Option<BTreeMap<TopicIdPartition, i64>>,
    /// Held offsets have been sent since this read. So an offset that it lacks may exist by now.
    pub is_superseded: bool,
}

impl Snapshot {
    /// Reads the source's groups, then its high watermarks. A final snapshot waits only for
    /// `topics`; any other also for new and resyncing topics.
    pub async fn take(
        run: &MirrorRun,
        topics: Vec<LocalTopic>,
        mode: ReadMode,
        expected: &BTreeMap<String, bool>,
    ) -> Result<Self, MirrorError> {
        let began = Instant::now();
        let read_ms = run.ctx.clock.wall_ms();
        let image = run.ctx.image();
        let sizes = topics.iter().map(|topic| (topic.image.name.clone(), topic.image.partitions.len())).collect();
        let groups = read_groups(&run.ctx.group_memory, &run.source, &run.selection, mode, expected, &sizes).await?;
        let topics = topics.into_iter().map(|topic| (topic.image.name.clone(), topic)).collect();
        let mut snapshot = Self {
            began,
            read_ms,
            groups,
            topics,
            awaited: BTreeMap::new(),
            limits: BTreeMap::new(),
            log_starts: None,
            is_superseded: false,
        };
        if !snapshot.groups.groups.is_empty() {
            let partitions = snapshot.source_partitions(run, &image, mode).await?;
            snapshot.awaited = run.source.offsets(&partitions, OffsetKind::HighWatermark).await;
        }
        Ok(snapshot)
    }

    /// The partitions whose watermarks the snapshot waits for. Also drops the topics that the
    /// source has deleted, recreated or hidden. Their offsets are gone there, and the copies must
    /// stay with the copied records.
    async fn source_partitions(
        &mut self,
        run: &MirrorRun,
        image: &MetadataImage,
        mode: ReadMode,
    ) -> Result<Vec<TopicPartition>, MirrorError> {
        let metadata = run.source.metadata(None).await?;
        let is_active = run.mirror().is_some_and(|mirror| mirror.phase == MirrorPhase::Active);
        let awaits_new = is_active && mode == ReadMode::Committed;
        let mut present = BTreeSet::new();
        let mut partitions = Vec::new();
        for source in metadata.topics.iter().filter(|source| source.error_code == 0 && !source.is_internal) {
            let Some(name) = source.name.as_deref() else { continue };
            let is_awaited = match self.topics.get(name) {
                Some(local) => local.mirrored.source_topic_id.is_none_or(|id| id == source.topic_id),
                None => match image.topics.id_of(name) {
                    Some(id) => mode == ReadMode::Committed && is_followed(run, image, id),
                    None => awaits_new && run.selection.topic(name),
                },
            };
            if is_awaited {
                let topic = TopicName::from(name);
                let numbers = source.partitions.iter().map(|partition| partition.partition_index);
                partitions.extend(numbers.map(|partition| TopicPartition { topic: topic.clone(), partition }));
                present.insert(topic);
            }
        }
        self.topics.retain(|name, _| present.contains(name));
        Ok(partitions)
    }

    /// False once a topic has changed its state, as in a resync.
    pub fn is_current(&self, image: &MetadataImage) -> bool {
        let revision = |topic: &LocalTopic| image.mirrors().topic(topic.id).map(|now| now.revision);
        self.topics.values().all(|topic| revision(topic) == Some(topic.mirrored.revision))
    }

    /// Compares with the local partitions, and returns what each lagging topic waits for.
    pub async fn check(&mut self, run: &MirrorRun) -> BTreeMap<TopicName, String> {
        let mut waits = BTreeMap::new();
        if self.awaited.is_empty() {
            return waits;
        }
        let progress = run.ctx.progress(&run.name).await;
        let image = run.ctx.image();
        self.awaited.retain(|named, watermark| {
            let id = image.topics.id_of(&named.topic);
            let is_awaited = match id {
                Some(id) => is_followed(run, &image, id),
                None => self.began.elapsed() < NEW_TOPIC_WAIT,
            };
            if !is_awaited {
                return false;
            }
            let local =
                id.and_then(|topic_id| progress.get(&TopicIdPartition { topic_id, partition: named.partition }));
            if let Ok(offset) = *watermark
                && local.is_some_and(|local| local.is_validated && local.last_stable_offset >= offset)
            {
                self.limits.insert(named.clone(), offset);
                return false;
            }
            waits.entry(named.topic.clone()).or_insert_with(|| match (watermark, local) {
                (Ok(offset), Some(local)) if local.is_validated && local.high_watermark >= *offset => format!(
                    "the open transaction at offset {} of {named}; let it end, or abort it on the source",
                    local.last_stable_offset
                ),
                (Ok(offset), _) => format!("the copy of {named} to reach offset {offset}"),
                (Err(error), _) => format!("the source's high watermark of {named}: {error}"),
            });
            true
        });
        waits
    }

    /// Reads the awaited watermarks again: one may be unknown, or the source may have truncated it.
    pub async fn refresh(&mut self, run: &MirrorRun) {
        let partitions: Vec<_> = self.awaited.keys().cloned().collect();
        for (partition, new) in run.source.offsets(&partitions, OffsetKind::HighWatermark).await {
            match (self.awaited.get_mut(&partition), new) {
                (Some(Ok(old)), new) => *old = new.unwrap_or(*old).min(*old),
                (Some(unknown), new) => *unknown = new,
                (None, _) => {}
            }
        }
    }

    /// Whether the offsets are sent as held ones (invariant 7 in `mod.rs`).
    pub fn is_held(&self) -> bool {
        self.log_starts.is_some()
    }

    /// The groups that were read, with their offsets for the snapshot's topics.
    pub fn copies(&self) -> Vec<CopiedGroup> {
        let mut copies = Vec::new();
        for (id, group) in self.groups.groups.iter().filter(|(_, group)| group.error.is_none() && !group.is_unsupported)
        {
            let mut is_complete = !self.is_superseded
                && self.groups.incomplete.is_none()
                && !group.topic_errors.keys().any(|topic| self.topics.contains_key(topic));
            let mut offsets = BTreeMap::new();
            for (named, copied) in &group.offsets {
                let Some(topic) = self.topics.get(&named.topic) else { continue };
                let is_held = self.is_held() && topic.image.partition(named.partition).is_some();
                if let Some(limit) = self.limits.get(named).copied().or(is_held.then_some(i64::MAX)) {
                    let key = TopicIdPartition { topic_id: topic.id, partition: named.partition };
                    offsets.insert(key, CopiedOffset { offset: copied.offset.min(limit), ..copied.clone() });
                } else {
                    is_complete = false;
                }
            }
            copies.push(CopiedGroup { id: id.as_str().into(), is_share: group.is_share, offsets, is_complete });
        }
        copies
    }

    /// A measure of the work that a snapshot causes on both clusters.
    pub fn size(&self) -> usize {
        let offsets: usize = self.groups.groups.values().map(|group| group.offsets.len()).sum();
        offsets + 10 * (self.groups.groups.len() + self.awaited.len() + self.limits.len())
    }
}

/// Whether a topic receives records without an operator. One that is resyncing may lose a group's
/// output before it fetches again.
fn is_followed(run: &MirrorRun, image: &MetadataImage, id: TopicId) -> bool {
    let topic = image.mirrors().topic(id).filter(|topic| topic.mirror == run.name);
    topic.is_some_and(|topic| topic.state.is_fetching() || topic.state == TopicState::Resyncing)
}
