//! [`MirrorRun`]: the handle that all tasks of a mirror's coordinator share during one epoch.
//!
//! A topic has *switched* once a promotion (planned) or a failover has made it writable here.

use super::report::{Observations, TopicNote};
use crate::context::MirrorContext;
use crate::error::MirrorError;
use crate::fetcher::PartitionProgress;
use crate::remote::Remote;
use parking_lot::Mutex;
use rookery_coordinator::group::mirrored::Selection;
use rookery_raft::ids::{TopicId, TopicIdPartition, TopicPartition};
use rookery_raft::image::{MetadataImage, TopicImage};
use rookery_raft::mirror::{CoordinatorChange, Mirror, MirrorCommand, MirroredTopic, Refusals};
use rookery_raft::mirror::{MirrorPhase, TopicChange, TopicState};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Mutex as AsyncMutex;

const CHANGES_PER_COMMAND: usize = 1000;

pub type Progress = BTreeMap<TopicIdPartition, PartitionProgress>;

/// One coordinator's work on one mirror. It ends when the broker stops coordinating, or when the
/// mirror's source or patterns change.
#[derive(Clone)]
pub struct MirrorRun {
    pub ctx: Arc<MirrorContext>,
    pub name: String,
    pub epoch: i64,
    pub source: Remote,
    pub local: Remote,
    pub selection: Arc<Selection>,
    pub observations: Arc<Mutex<Observations>>,
    /// Held while ACLs are copied, so that an older read never replaces a newer one.
    pub acl_lock: Arc<AsyncMutex<()>>,
}

/// A topic of a mirror, as one image shows it.
#[derive(Clone, Debug)]
pub struct LocalTopic {
    pub id: TopicId,
    pub name: String,
    pub image: Arc<TopicImage>,
    pub mirrored: MirroredTopic,
}

impl LocalTopic {
    /// A change of this topic. The controller refuses it if the topic's state has changed since.
    pub fn change(&self, change: TopicChange) -> CoordinatorChange {
        CoordinatorChange::Topic { id: self.id, revision: self.mirrored.revision, change }
    }

    /// The report of the partition's current leader.
    pub fn progress<'a>(&self, id: TopicIdPartition, all: &'a Progress) -> Option<&'a PartitionProgress> {
        let epoch = self.image.partition(id.partition)?.leader_epoch;
        all.get(&id).filter(|progress| progress.leader_epoch >= epoch)
    }

    pub fn partitions(&self) -> Vec<(TopicIdPartition, TopicPartition)> {
        let both = self.image.iter().map(|(partition, _)| {
            let named = TopicPartition { topic: self.image.name.clone(), partition };
            (TopicIdPartition { topic_id: self.id, partition }, named)
        });
        both.collect()
    }
}

/// The mirrored topics among `ids`, sorted by name.
fn local_topics(image: &MetadataImage, ids: impl IntoIterator<Item = TopicId>) -> Vec<LocalTopic> {
    let mut topics = Vec::new();
    for id in ids {
        if let Some((topic, mirrored)) = image.topics.by_id(id).zip(image.mirrors().topic(id)) {
            let name = topic.name.to_string();
            topics.push(LocalTopic { id, name, image: topic.clone(), mirrored: mirrored.clone() });
        }
    }
    topics.sort_by(|a, b| a.name.cmp(&b.name));
    topics
}

pub fn names_of(topics: &[LocalTopic]) -> Vec<String> {
    topics.iter().map(|topic| topic.name.clone()).collect()
}

pub fn partitions_of(topics: &[LocalTopic]) -> Vec<TopicPartition> {
    topics.iter().flat_map(LocalTopic::partitions).map(|(_, named)| named).collect()
}

impl MirrorRun {
    pub fn new(ctx: Arc<MirrorContext>, name: &str, mirror: &Mirror) -> Result<Self, MirrorError> {
        Ok(Self {
            name: name.to_owned(),
            epoch: mirror.coordinator_epoch,
            source: ctx.source(&mirror.spec, Some(&mirror.source_cluster_id))?,
            local: ctx.local(),
            selection: Arc::new(Selection::new(&mirror.spec).map_err(MirrorError::invalid)?),
            observations: Arc::default(),
            acl_lock: Arc::default(),
            ctx,
        })
    }

    /// The mirror's metadata. `None` once it is deleted or has another coordinator epoch.
    pub fn mirror(&self) -> Option<Mirror> {
        self.ctx.image().mirrors().get(&self.name).filter(|mirror| mirror.coordinator_epoch == self.epoch).cloned()
    }

    /// The mirror's topics in the selected states, sorted by name.
    pub fn topics(&self, is_selected: impl Fn(&TopicState) -> bool) -> Vec<LocalTopic> {
        let image = self.ctx.image();
        let selected = image.mirrors().topics_of(&self.name).filter(|(_, topic)| is_selected(&topic.state));
        local_topics(&image, selected.map(|(id, _)| id))
    }

    /// Whether the mirror still depends on its source. False once every topic has switched.
    pub fn needs_source(&self) -> bool {
        let image = self.ctx.image();
        let states: Vec<&TopicState> = image.mirrors().topics_of(&self.name).map(|(_, topic)| &topic.state).collect();
        if states.is_empty() {
            return self.mirror().is_some_and(|mirror| mirror.phase != MirrorPhase::Closed);
        }
        states.iter().any(|state| state.is_mirrored())
    }

    /// The topics of each promotion.
    pub fn promotions(&self) -> Vec<Vec<LocalTopic>> {
        let image = self.ctx.image();
        image.mirrors().promotions(&self.name).into_iter().map(|ids| local_topics(&image, ids)).collect()
    }

    /// Commits the changes in order, and waits for the local image to show them.
    pub async fn change(&self, changes: Vec<CoordinatorChange>) -> Result<Refusals, MirrorError> {
        let mut refusals = Refusals::new();
        for (number, chunk) in changes.chunks(CHANGES_PER_COMMAND).enumerate() {
            let refused = self.command(chunk.to_vec()).await?;
            refusals.extend(refused.into_iter().map(|(index, cause)| (number * CHANGES_PER_COMMAND + index, cause)));
        }
        Ok(refusals)
    }

    /// Sends the changes in one command. Without changes, it only checks the coordinator epoch.
    pub(super) async fn command(&self, changes: Vec<CoordinatorChange>) -> Result<Refusals, MirrorError> {
        let mirror = self.name.clone();
        self.ctx.command(MirrorCommand::Coordinator { mirror, coordinator_epoch: self.epoch, changes }).await
    }

    /// Like [`Self::change`], and returns the first refusal as an error.
    pub async fn change_all(&self, changes: Vec<CoordinatorChange>) -> Result<(), MirrorError> {
        self.change(changes).await?.into_iter().next().map_or(Ok(()), |(_, cause)| Err(MirrorError::Invalid(cause)))
    }

    /// Shows the note in the topic's status until its state changes.
    pub fn set_note(&self, topic: TopicId, note: TopicNote) {
        if let Some(mirrored) = self.ctx.image().mirrors().topic(topic) {
            self.observations.lock().notes.insert(topic, (mirrored.revision, note));
        }
    }
}
