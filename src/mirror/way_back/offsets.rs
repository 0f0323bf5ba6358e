//! Moves the local groups' offsets to the mirror's source. This is the last step of a *return*,
//! which produces local records back to the source. They get other offsets there, so each committed
//! offset is translated first.

use super::translation::Translations;
use super::{by_topic, group_coordinator};
use crate::coordinator::{LocalTopic, MirrorRun, partitions_of};
use crate::error::{MirrorError, printable};
use crate::groups::{self, Group, Groups, ReadMode};
use crate::reader;
use crate::remote::{OffsetKind, Remote};
use futures_util::future::join_all;
use rookery_client::groups::NAMED_TOPICS_VERSION_MAX;
use rookery_client::{check, share_groups};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use rookery_protocol::messages::{AlterShareGroupOffsetsRequest, OffsetCommitRequest};
use rookery_raft::ids::{TopicName, TopicPartition};
use rookery_raft::mirror::{SwitchKind, TopicState};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const CONCURRENT_COMMITS: usize = 16;
const RETRY_TIMEOUT: Duration = Duration::from_secs(1);

/// By group and partition.
type SourceOffsets = BTreeMap<(String, TopicPartition), i64>;

pub(super) struct LocalGroups {
    /// The groups with their members, and only the offsets that no open transaction can change.
    stable: Groups,
    /// Each partition's committed offsets by group: the stable one if there is one.
    offsets: BTreeMap<TopicPartition, BTreeMap<String, i64>>,
}

impl LocalGroups {
    /// Reads the local groups. Fails if one may be missing: a return must not finish without it.
    pub async fn read(run: &MirrorRun) -> Result<Self, String> {
        let expected = BTreeMap::new();
        let promoted = BTreeMap::new();
        let read =
            |mode| groups::read_groups(&run.ctx.group_memory, &run.local, &run.selection, mode, &expected, &promoted);
        let latest = read(ReadMode::Committed).await;
        let latest = latest.map_err(|error| error.to_string())?;
        let stable = read(ReadMode::Final).await.map_err(|error| error.to_string())?;
        if let Some(missing) = latest.gap().or_else(|| stable.gap()) {
            return Err(format!("cannot read {missing}"));
        }
        let mut offsets: BTreeMap<TopicPartition, BTreeMap<String, i64>> = BTreeMap::new();
        for (id, group) in latest.groups.iter().chain(&stable.groups) {
            for (partition, committed) in &group.offsets {
                offsets.entry(partition.clone()).or_default().insert(id.clone(), committed.offset);
            }
        }
        Ok(Self { stable, offsets })
    }

    /// The groups that have members on the topic, or offsets in an open transaction.
    pub fn active_groups(&self, topic: &LocalTopic) -> Vec<&str> {
        let is_active = |group: &Group| group.uses(&topic.name) || group.topic_errors.contains_key(&topic.image.name);
        self.stable.groups.iter().filter(|(_, group)| is_active(group)).map(|(id, _)| id.as_str()).collect()
    }

    pub fn offsets(&self, partition: &TopicPartition) -> BTreeSet<i64> {
        self.offsets.get(partition).into_iter().flat_map(BTreeMap::values).copied().collect()
    }

    /// Reads from the source the offsets of the groups that are at the local log start of a
    /// failed-over topic. Such a group may never have run here: the mirror may have held back its
    /// real offset, which the return must not rewind.
    async fn source_offsets_at_log_start(
        &self,
        run: &MirrorRun,
        topics: &[LocalTopic],
    ) -> Result<SourceOffsets, String> {
        let mut topics = topics.to_vec();
        topics.retain(|topic| matches!(topic.mirrored.state, TopicState::Returning { kind: SwitchKind::Failover, .. }));
        let mut at_start = BTreeMap::<&String, Vec<TopicPartition>>::new();
        for (partition, start) in run.local.offsets(&partitions_of(&topics), OffsetKind::Start).await {
            let start = start.map_err(|error| format!("cannot read the log start of {partition}: {error}"))?;
            for (id, _) in self.offsets.get(&partition).into_iter().flatten().filter(|(_, offset)| **offset <= start) {
                at_start.entry(id).or_default().push(partition.clone());
            }
        }
        let mut found = SourceOffsets::new();
        if at_start.is_empty() {
            return Ok(found);
        }
        let is_share = |id: &String| self.stable.groups.get(id).is_some_and(|group| group.is_share);
        let expected = at_start.keys().map(|id| ((*id).clone(), is_share(id))).collect();
        let memory = &run.ctx.group_memory;
        let source =
            groups::read_groups(memory, &run.source, &run.selection, ReadMode::Committed, &expected, &BTreeMap::new())
                .await
                .map_err(|error| format!("cannot read the source's groups: {error}"))?;
        for (id, partitions) in at_start {
            let read_error = || format!("cannot read the offsets of group {} on the source", printable(id));
            let group = source.groups.get(id).filter(|group| group.error.is_none()).ok_or_else(read_error)?;
            for partition in partitions {
                if group.topic_errors.contains_key(&partition.topic) {
                    return Err(read_error());
                }
                found.extend(
                    group.offsets.get(&partition).map(|on_source| ((id.clone(), partition.clone()), on_source.offset)),
                );
            }
        }
        Ok(found)
    }

    /// Commits the offsets of the partitions in `translations`, which covers [`Self::offsets`].
    pub async fn commit(&self, run: &MirrorRun, topics: &[LocalTopic], translations: &Translations) -> CommitOutcome {
        let source = &run.source;
        let mut outcome = CommitOutcome::default();
        let source_offsets = match self.source_offsets_at_log_start(run, topics).await {
            Ok(source_offsets) => source_offsets,
            Err(error) => {
                outcome.errors.extend(topics.iter().map(|topic| (topic.image.name.clone(), error.clone())));
                return outcome;
            }
        };
        let partitions: Vec<TopicPartition> = translations.keys().cloned().collect();
        let starts = reader::offsets(source, &partitions, OffsetKind::Start, RETRY_TIMEOUT).await;
        let mut commits = Vec::new();
        for (id, group) in &self.stable.groups {
            let mut offsets = Vec::new();
            for (partition, committed) in &group.offsets {
                let translation = translations.get(partition).and_then(|by_offset| by_offset.get(&committed.offset));
                let Some(translation) = translation else { continue };
                if source_offsets
                    .get(&(id.clone(), partition.clone()))
                    .is_some_and(|on_source| *on_source > translation.offset)
                {
                    let warning =
                        format!("group {} is at the log start here, and keeps the source's offset", printable(id));
                    outcome.warnings.insert((partition.topic.clone(), warning));
                    continue;
                }
                let start = match starts.of(partition) {
                    Ok(start) => start,
                    Err(error) => {
                        outcome.errors.insert(partition.topic.clone(), error);
                        continue;
                    }
                };
                // Below the log start, `auto.offset.reset` could move the group to the end.
                let is_deleted = (0..start).contains(&translation.offset);
                if is_deleted {
                    let warning = format!("group {} starts at the oldest record that the source has", printable(id));
                    outcome.warnings.insert((partition.topic.clone(), warning));
                } else if !translation.is_exact {
                    let warning = format!("group {} may read some records again on the source", printable(id));
                    outcome.warnings.insert((partition.topic.clone(), warning));
                }
                let offset = OffsetCommitRequestPartition {
                    partition_index: partition.partition,
                    committed_offset: if is_deleted { start } else { translation.offset },
                    committed_metadata: Some(SmolStr::new(&committed.metadata)),
                    ..Default::default()
                };
                offsets.push((partition, offset));
            }
            let topics = by_topic(offsets, |name, partitions| OffsetCommitRequestTopic {
                name,
                partitions,
                ..Default::default()
            });
            commits.extend(topics.into_iter().map(|topic| Commit {
                group: id.clone(),
                is_share: group.is_share,
                topic,
            }));
        }
        let ids: BTreeSet<String> = commits.iter().map(|commit| commit.group.clone()).collect();
        let coordinators = source.coordinators(&Vec::from_iter(ids)).await;
        for chunk in commits.chunks(CONCURRENT_COMMITS) {
            let sends: Vec<_> = chunk.iter().map(|commit| commit.send(source, &coordinators)).collect();
            let results = join_all(sends).await;
            chunk.iter().zip(results).for_each(|(commit, result)| outcome.add(commit, result));
        }
        outcome
    }
}

#[derive(Default)]
pub(super) struct CommitOutcome {
    pub errors: BTreeMap<TopicName, String>,
    pub warnings: BTreeSet<(TopicName, String)>,
}

impl CommitOutcome {
    fn add(&mut self, commit: &Commit, result: Result<bool, MirrorError>) {
        let topic = TopicName::from(commit.topic.name.as_str());
        let group = printable(&commit.group);
        match result {
            Ok(true) => {}
            Ok(false) => {
                self.warnings.insert((topic, format!("the source cannot store the offsets of share group {group}")));
            }
            Err(error) if matches!(error.kafka(), Some(ErrorCode::UnknownMemberId | ErrorCode::NonEmptyGroup)) => {
                self.errors.insert(topic, format!("group {group} has members on the source; stop them"));
            }
            Err(error) => {
                self.errors.insert(topic, format!("cannot commit the offsets of group {group} on the source: {error}"));
            }
        }
    }
}

/// One group's translated offsets of one topic.
struct Commit {
    group: String,
    is_share: bool,
    topic: OffsetCommitRequestTopic,
}

impl Commit {
    /// Commits the offsets on the source. Returns `false` if it cannot store a share group's.
    async fn send(
        &self,
        source: &Remote,
        coordinators: &BTreeMap<String, Result<i32, MirrorError>>,
    ) -> Result<bool, MirrorError> {
        let coordinator = group_coordinator(coordinators, &self.group)?;
        if self.is_share {
            if source.version::<AlterShareGroupOffsetsRequest>(Some(coordinator)).await?.is_none() {
                return Ok(false);
            }
            let offsets: Vec<_> =
                self.topic.partitions.iter().map(|p| (p.partition_index, p.committed_offset)).collect();
            let request = share_groups::alter_offsets(&self.group, &self.topic.name, &offsets);
            return match share_groups::altered(&source.node(coordinator, &request, i16::MAX).await?) {
                Err(error) if error.kafka() == Some(ErrorCode::UnsupportedVersion) => Ok(false),
                result => result.map(|()| true).map_err(MirrorError::from),
            };
        }
        let topics = vec![self.topic.clone()];
        let request = OffsetCommitRequest { group_id: self.group.as_str().into(), topics, ..Default::default() };
        let response = source.node(coordinator, &request, NAMED_TOPICS_VERSION_MAX).await?;
        for result in response.topics.iter().flat_map(|topic| &topic.partitions) {
            check(result.error_code, None)?;
        }
        Ok(true)
    }
}
