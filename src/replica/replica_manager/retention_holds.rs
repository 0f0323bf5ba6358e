//! [`RetentionHolds`]: where retention must stop, because a reader has not finished a record.
//!
//! | reader | named by | holds back | bounded by |
//! |---|---|---|---|
//! | a queue (a share group) | [`queue_topics`] | an inherited `retention.ms` | `retention.bytes` |
//! | a consumer group | [`HoldConfig`] | `retention.ms` and `retention.bytes` | [its cap and the disks](super::group_hold) |
//!
//! The readers' coordinators know the progress, and *report* it to the partition's leader.
//!
//! # Invariants
//!
//! 1. Within these bounds, retention deletes no record unless each reader has reported it as
//!    finished. A queue may also report that it does not consume the topic. That counts only after
//!    a mirrored topic has become writable here, because the queue's offsets arrive after the
//!    records. A consumer group without an offset has read nothing.
//! 2. A report serves one pass or one upload attempt, because an offset reset or a redrive of dead
//!    letters lowers it. So no state must survive a restart or a failover. A redrive also
//!    outdates the reports in use ([`claim_expired`](crate::Partition::claim_expired)).
//! 3. DeleteRecords, compaction and local retention never wait for a reader.

use super::ReplicaManager;
use super::group_hold::{GroupHold, HoldFindings, SlowestGroup};
use super::tight_disks::TightDisks;
use crate::context::ReplicaContext;
use futures_util::future::{BoxFuture, join};
use futures_util::{StreamExt, stream};
use rookery_base::findings::Finding;
use rookery_base::mutation::mutation;
use rookery_raft::ids::{NodeId, TopicIdPartition};
use rookery_raft::image::retention_hold::HoldConfig;
use rookery_raft::image::{MetadataImage, queue_topics};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a silent broker delays the retention of all other topics.
pub(super) const REPORTS_TIMEOUT: Duration = Duration::from_secs(3);
const CONCURRENCY: usize = 32;

/// A reader's first unfinished offset in each partition of its topics.
pub type StartOffsets = BTreeMap<TopicIdPartition, i64>;

/// A group that retention waits for, by its name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reader {
    Queue(String),
    ConsumerGroup(String),
}

/// The source of the readers' progress.
pub trait ReaderProgress: Send + Sync {
    /// The committed progress, which is empty for a missing group. `None` if it is unknown.
    fn start_offsets<'a>(&'a self, reader: &'a Reader) -> BoxFuture<'a, Option<StartOffsets>>;
}

pub(super) struct RetentionHolds {
    pub context: Arc<ReplicaContext>,
    /// Weak, because the source holds the replicas.
    pub progress: OnceLock<Weak<dyn ReaderProgress>>,
    pub disks: TightDisks,
    pub findings: Arc<HoldFindings>,
}

/// What the coordinators and replicas that have responded know.
#[derive(Default)]
pub(super) struct Reports {
    pub requested_at: Option<Instant>,
    offsets: BTreeMap<Reader, StartOffsets>,
    /// For each partition, a broker whose disk has no room for a hold.
    tight_disks: BTreeMap<TopicIdPartition, NodeId>,
}

impl RetentionHolds {
    /// Requests the reports for all partitions that this broker leads.
    pub async fn request_for_pass(&self, image: &MetadataImage) -> Reports {
        let led = |topic_id| {
            let partitions = image.topics.by_id(topic_id).into_iter().flat_map(|topic| topic.iter());
            let led = partitions.filter(|(_, state)| state.leader == self.context.node);
            Vec::from_iter(led.map(|(partition, _)| TopicIdPartition { topic_id, partition }))
        };
        let mut readers = BTreeSet::new();
        for (topic_id, queues) in queue_topics::holders(image) {
            if !led(topic_id).is_empty() {
                readers.extend(queue_readers(&queues));
            }
        }
        let mut held = Vec::new();
        for (topic_id, config) in HoldConfig::all(image) {
            let partitions = led(topic_id);
            if !partitions.is_empty() {
                readers.extend(group_readers(&config));
                held.extend(partitions);
            }
        }
        self.request(image, readers, &held).await
    }

    async fn request(&self, image: &MetadataImage, readers: BTreeSet<Reader>, held: &[TopicIdPartition]) -> Reports {
        let requested_at = Some(Instant::now());
        let (offsets, tight_disks) = join(self.request_offsets(readers), self.disks.find(image, held)).await;
        Reports { requested_at, offsets, tight_disks }
    }

    async fn request_offsets(&self, readers: BTreeSet<Reader>) -> BTreeMap<Reader, StartOffsets> {
        let Some(progress) = self.progress.get().and_then(Weak::upgrade) else { return BTreeMap::new() };
        let mut requests = Vec::new();
        for reader in readers {
            let progress = progress.clone();
            requests.push(async move {
                let offsets = progress.start_offsets(&reader).await?;
                Some((reader, offsets))
            });
        }
        let responses = stream::iter(requests).buffer_unordered(CONCURRENCY).take_until(sleep(REPORTS_TIMEOUT));
        responses.collect::<Vec<_>>().await.into_iter().flatten().collect()
    }

    /// The hold of consumer groups on one partition.
    pub fn group_hold(&self, reports: &Reports, config: &HoldConfig<'_>, id: TopicIdPartition) -> GroupHold {
        let progress = |group: &&str| {
            let offsets = reports.offsets.get(&Reader::ConsumerGroup((*group).to_owned()));
            let offset = offsets.and_then(|offsets| offsets.get(&id).copied());
            let offset = offset.or(mutation!(MissingOffsetReleasesHold).then_some(i64::MAX));
            SlowestGroup { name: (*group).to_owned(), offset, has_reported: offsets.is_some() }
        };
        let slowest = config.groups.iter().map(progress).min_by_key(|group| group.offset);
        let is_clock_trusted = self.context.stalls.clock().trusts(self.context.clock.wall_ms());
        GroupHold {
            id,
            slowest: slowest.expect("a hold names a group"),
            cap_bytes: config.cap_bytes,
            rule_ms: if is_clock_trusted { config.rule_ms } else { -1 },
            rule_bytes: config.rule_bytes,
            tight_disk: reports.tight_disks.get(&id).copied(),
            findings: self.findings.clone(),
        }
    }
}

fn queue_readers(queues: &[&str]) -> BTreeSet<Reader> {
    queues.iter().map(|queue| Reader::Queue((*queue).to_owned())).collect()
}

fn group_readers(config: &HoldConfig<'_>) -> BTreeSet<Reader> {
    config.groups.iter().map(|group| Reader::ConsumerGroup((*group).to_owned())).collect()
}

impl Reports {
    /// The offset below which all of `queues` have finished the records of a partition.
    pub fn finished_below(&self, image: &MetadataImage, queues: &[&str], id: TopicIdPartition) -> i64 {
        let of_queue = |queue: &Reader| {
            let Some(offsets) = self.offsets.get(queue) else { return 0 };
            // The coordinator may not know an added partition yet.
            let consumes_topic = || offsets.keys().any(|known| known.topic_id == id.topic_id);
            let may_consume = || consumes_topic() || queue_topics::is_mirrored(image, id.topic_id);
            offsets.get(&id).copied().unwrap_or_else(|| if may_consume() { 0 } else { i64::MAX })
        };
        queue_readers(queues).iter().map(of_queue).min().unwrap_or(i64::MAX)
    }
}

fn config_of(image: &MetadataImage, id: TopicIdPartition) -> Option<HoldConfig<'_>> {
    HoldConfig::of(image, &image.topics.by_id(id.topic_id)?.name)
}

impl ReplicaManager {
    pub(super) fn holds(&self) -> &RetentionHolds {
        &self.maintenance.retention.holds
    }

    /// Sets the source of the progress. Until the first call, every reader's progress is unknown.
    pub fn set_reader_progress(&self, progress: Weak<dyn ReaderProgress>) {
        self.holds().progress.get_or_init(|| progress);
    }

    /// The highest log start that retention by time may now give a partition, given its queues.
    pub async fn age_retention_limit(&self, id: TopicIdPartition) -> i64 {
        let image = self.image();
        let queues = queue_topics::holders(&image).remove(&id.topic_id).unwrap_or_default();
        self.holds().request(&image, queue_readers(&queues), &[]).await.finished_below(&image, &queues, id)
    }

    /// The present hold of consumer groups on a partition, if its topic names any.
    pub async fn group_hold(&self, id: TopicIdPartition) -> Option<GroupHold> {
        let image = self.image();
        let config = config_of(&image, id)?;
        let reports = self.holds().request(&image, group_readers(&config), &[id]).await;
        Some(self.holds().group_hold(&reports, &config, id))
    }

    /// Whether the partition's topic names consumer groups that retention waits for.
    pub fn has_group_hold(&self, id: TopicIdPartition) -> bool {
        config_of(&self.image(), id).is_some()
    }

    /// The topics in which this broker holds records for groups, or has had to delete some.
    pub fn hold_findings(&self) -> Vec<Finding> {
        self.holds().findings.list(&self.image())
    }
}
