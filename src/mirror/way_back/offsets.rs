//! The local groups' offsets: how far they let a return go, and their commit on the source.

use super::checkpoint::Checkpoint;
use super::{by_topic, group_coordinator};
use crate::coordinator::{LocalTopic, MirrorRun};
use crate::error::{MirrorError, printable};
use crate::groups::{self, Group, Groups, ReadMode};
use crate::remote::Remote;
use futures_util::future::join_all;
use rookery_client::groups::NAMED_TOPICS_VERSION_MAX;
use rookery_client::{check, share_groups};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use rookery_protocol::messages::{AlterShareGroupOffsetsRequest, OffsetCommitRequest};
use rookery_raft::ids::{TopicName, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};

const CONCURRENT_COMMITS: usize = 16;

pub(super) struct LocalGroups {
    /// With members, and without the offsets that an open transaction may change.
    stable: Groups,
    /// Each partition's committed offsets by group: the stable one if there is one.
    offsets: BTreeMap<TopicPartition, BTreeMap<String, i64>>,
}

impl LocalGroups {
    /// Fails if a group may be missing, because a return must not pass its offsets unknowingly.
    pub async fn read(run: &MirrorRun) -> Result<Self, String> {
        let expected = BTreeMap::new();
        let promoted = BTreeMap::new();
        let read =
            |mode| groups::read_groups(&run.ctx.group_memory, &run.local, &run.selection, mode, &expected, &promoted);
        let latest = read(ReadMode::Committed).await;
        let latest = latest.map_err(|error| error.to_string())?;
        let stable = read(ReadMode::Final).await.map_err(|error| error.to_string())?;
        if let Some(gap) = latest.gap().or_else(|| stable.gap()) {
            return Err(format!("cannot read {gap}"));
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
    pub fn active(&self, topic: &LocalTopic) -> Vec<&str> {
        let is_active = |group: &Group| group.uses(&topic.name) || group.topic_errors.contains_key(&topic.image.name);
        self.stable.groups.iter().filter(|(_, group)| is_active(group)).map(|(id, _)| id.as_str()).collect()
    }

    pub fn offsets(&self, partition: &TopicPartition) -> BTreeSet<i64> {
        self.offsets.get(partition).into_iter().flat_map(BTreeMap::values).copied().collect()
    }

    /// The offset that the copy must not pass yet, and its group. A group below `position` holds
    /// the copy there, since it could stop inside the copied range. It needs no members for that.
    pub fn limit<'a>(
        &'a self,
        partition: &TopicPartition,
        position: i64,
        active: &[&'a str],
    ) -> Option<(i64, &'a str)> {
        let offsets = self.offsets.get(partition);
        if let Some(id) = active.iter().copied().find(|id| offsets.is_none_or(|offsets| !offsets.contains_key(*id))) {
            return Some((position, id));
        }
        offsets?.iter().map(|(id, offset)| (position.max(*offset), id.as_str())).min()
    }

    /// Commits the translated offsets of the partitions that have a checkpoint.
    pub async fn commit(&self, source: &Remote, checkpoints: &BTreeMap<TopicPartition, Checkpoint>) -> CommitOutcome {
        let mut outcome = CommitOutcome::default();
        let mut commits = Vec::new();
        for (id, group) in &self.stable.groups {
            let mut offsets = Vec::new();
            for (partition, committed) in &group.offsets {
                let Some(checkpoint) = checkpoints.get(partition) else { continue };
                let translation = checkpoint.translate(committed.offset);
                if !translation.is_exact {
                    let remark = format!("group {} may read some records again on the source", printable(id));
                    outcome.remarks.insert((partition.topic.clone(), remark));
                }
                let offset = OffsetCommitRequestPartition {
                    partition_index: partition.partition,
                    committed_offset: translation.offset,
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
    pub remarks: BTreeSet<(TopicName, String)>,
}

impl CommitOutcome {
    fn add(&mut self, commit: &Commit, result: Result<bool, MirrorError>) {
        let topic = TopicName::from(commit.topic.name.as_str());
        let group = printable(&commit.group);
        match result {
            Ok(true) => {}
            Ok(false) => {
                self.remarks.insert((topic, format!("the source cannot store the offsets of share group {group}")));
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
    /// False if the source does not support it.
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
            return match share_groups::altered(&source.node(coordinator, &request).await?) {
                Err(error) if error.kafka() == Some(ErrorCode::UnsupportedVersion) => Ok(false),
                result => result.map(|()| true).map_err(MirrorError::from),
            };
        }
        let topics = vec![self.topic.clone()];
        let request = OffsetCommitRequest { group_id: self.group.as_str().into(), topics, ..Default::default() };
        let response = source.node_up_to(coordinator, &request, NAMED_TOPICS_VERSION_MAX).await?;
        for result in response.topics.iter().flat_map(|topic| &topic.partitions) {
            check(result.error_code, None)?;
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_slowest_group_holds_the_copy_even_without_members() {
        let partition = TopicPartition { topic: "orders".into(), partition: 0 };
        let offsets = BTreeMap::from([("old".to_owned(), 5), ("slow".to_owned(), 20), ("fast".to_owned(), 30)]);
        let groups = LocalGroups { stable: Groups::default(), offsets: BTreeMap::from([(partition.clone(), offsets)]) };
        assert_eq!(groups.limit(&partition, 0, &["fast"]), Some((5, "old")));
        assert_eq!(groups.limit(&partition, 10, &[]), Some((10, "old")));
        assert_eq!(groups.limit(&partition, 10, &["new"]), Some((10, "new")));
    }
}
