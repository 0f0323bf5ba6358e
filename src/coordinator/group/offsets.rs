//! How a group shard serves OffsetCommit, OffsetFetch and OffsetDelete.
//!
//! A fetch normally reads the values below the high watermark of the shard's log, and responds at
//! once. A *stable* fetch reads the latest values, and responds when the log has committed them.
//! An offset is *pending* while the transaction that wrote it is open.

use super::offset_rules::Committer;
use super::records::{GroupChange, OFFSET_BYTES, OffsetAndMetadata};
use super::shard::GroupShard;
use super::types::{
    CommittedPartition, CommittedTopic, FetchTopic, FetchedOffset, FetchedTopic, GroupId, GroupResponse, MemberId,
    OffsetCommitRequest, OffsetDeleteRequest, OffsetFetchRequest, PartitionErrors, STRING_BYTES_MAX,
};
use crate::{CoordinatorError, Now, Output, RequestId};
use rookery_base::mutation::mutation;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::{TopicId, TopicName};
use rookery_raft::record::FeatureLevel;
use std::collections::BTreeSet;
use std::sync::Arc;

type Out = Output<GroupChange, GroupResponse>;

/// The member that fetches offsets (OffsetFetch 9+, KIP-848).
#[derive(Debug, Clone)]
pub struct FetchingMember {
    pub id: Option<MemberId>,
    /// -1 if the client is not a member.
    pub epoch: i32,
    /// `None` if the sender lacks Read on the group, so that it cannot be a member.
    pub consumer: Option<FetchingConsumer>,
}

/// The sender of an OffsetFetch, named as in a member's description.
#[derive(Debug, Clone)]
pub struct FetchingConsumer {
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
}

/// The response to an OffsetFetch for one group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchedOffsets {
    pub topics: Vec<FetchedTopic>,
    /// With `require_stable`: the partitions that have an offset in an open transaction, or wait
    /// for a mirror's. They have offset -1 in `topics`.
    pub unstable: BTreeSet<(TopicName, i32)>,
}

impl OffsetCommitRequest {
    /// An upper bound on the size of its records.
    pub(crate) fn record_bytes(&self) -> usize {
        let topic_bytes = |topic: &CommittedTopic| {
            let fixed_bytes = OFFSET_BYTES + self.group_id.len() + topic.name.len();
            topic.partitions.iter().map(|partition| fixed_bytes + partition.metadata.len()).sum::<usize>()
        };
        self.topics.iter().map(topic_bytes).sum()
    }
}

impl GroupShard {
    /// OffsetCommit: by a current member, or by any client while the group is empty.
    pub(crate) fn apply_commit(
        &mut self,
        now: Now,
        commit: OffsetCommitRequest,
        api_version: i16,
        out: &mut Out,
    ) -> Result<PartitionErrors, ErrorCode> {
        self.free_memory_for(now, &commit.group_id, out);
        self.check_committer(&Committer { transactional: false, api_version, commit: &commit })?;
        if !self.groups.contains(&commit.group_id) {
            self.create_simple_group(&commit.group_id, Some(now.unix_ms));
        }
        self.commit_keeps_session(now, &commit, out);
        // Saturates, because a client can send any retention. A negative one counts as zero.
        let expire_unix_ms = commit.retention_ms.map(|ms| now.unix_ms.saturating_add(ms.max(0)));
        // An offset with its own retention is stored in a record version without a topic id. The id
        // may be appended only from `metadata.version` 6 (`records.rs`).
        let stores_topic_id = expire_unix_ms.is_none() || self.image.features.is_finalized(FeatureLevel::METADATA_6);
        let group_id = self.groups.shared_id(&commit.group_id);
        let mut result = Vec::with_capacity(commit.topics.len());
        for topic in commit.topics {
            let mut errors = Vec::with_capacity(topic.partitions.len());
            for partition in topic.partitions {
                let number = partition.partition;
                if self.is_metadata_too_large(&partition.metadata) {
                    errors.push((number, Some(CoordinatorError::OffsetMetadataTooLarge)));
                    continue;
                }
                if !self.admit_offset(&group_id, &topic.name, &partition) {
                    errors.push((number, Some(CoordinatorError::InvalidCommitOffsetSize)));
                    continue;
                }
                let topic_id = if stores_topic_id { topic.topic_id } else { TopicId::NONE };
                let value = offset_of(partition, topic_id, now, expire_unix_ms);
                self.write_offset(&group_id, &topic.name, number, Some(value), out);
                errors.push((number, None));
            }
            result.push((topic.name, errors));
        }
        self.forget_if_never_used(&group_id);
        Ok(result)
    }

    /// Whether the client may commit to the group, or create it by committing.
    pub(super) fn check_committer(&self, committer: &Committer<'_>) -> Result<(), ErrorCode> {
        let commit = committer.commit;
        if !commit.is_well_formed() {
            return Err(ErrorCode::InvalidRequest);
        }
        if commit.topics.iter().any(|topic| self.is_deleted_topic(&topic.name, topic.topic_id)) {
            // A deletion overtook the request. The handler resolves the topics of its retry again.
            return Err(ErrorCode::CoordinatorLoadInProgress);
        }
        if self.groups.contains(&commit.group_id) {
            self.validate_commit(committer)?;
            return self.check_guards(committer);
        }
        // The group does not exist. Only a non-member, whose generation is negative, may create it.
        match commit.generation {
            // A member from a mirror's source treats this as a rebalance, and joins again.
            0.. if self.image.mirrors().has_copies() => Err(ErrorCode::UnknownMemberId),
            0.. if commit.knows_group_id_not_found => Err(ErrorCode::GroupIdNotFound),
            0.. => Err(ErrorCode::IllegalGeneration),
            _ if self.admit_simple_group(&commit.group_id) => Ok(()),
            _ => Err(ErrorCode::InvalidCommitOffsetSize),
        }
    }

    /// Kafka counts UTF-16 units here, and the record's own limit is in bytes.
    pub(super) fn is_metadata_too_large(&self, metadata: &str) -> bool {
        let max = self.config().offset_metadata_bytes_max;
        metadata.len() > STRING_BYTES_MAX || (metadata.len() > max && metadata.encode_utf16().count() > max)
    }

    pub(super) fn write_offset(
        &mut self,
        group_id: &GroupId,
        topic: &TopicName,
        partition: i32,
        value: Option<OffsetAndMetadata>,
        out: &mut Out,
    ) {
        self.offsets.write(group_id, topic, partition, value.clone());
        out.write(GroupChange::Offset { group_id: group_id.clone(), topic: topic.clone(), partition, value });
    }

    /// Writes a tombstone, which also drops the partition's pending offsets. A deletion can cover
    /// any number of offsets, so it may span batches.
    pub(super) fn delete_offset(&mut self, group_id: &GroupId, topic: &TopicName, partition: i32, out: &mut Out) {
        self.write_offset(group_id, topic, partition, None, out);
        out.allow_split();
    }

    /// [`read_offsets`](Self::read_offsets) for a `GroupRequest`. Its response cannot mark unstable
    /// offsets, so the whole request gets a retriable error instead.
    pub(super) fn fetch_offsets(&mut self, request: RequestId, fetch: OffsetFetchRequest, out: &mut Out) {
        let stable = self.needs_commit(&fetch, out);
        let offsets = self.read_offsets(fetch, out);
        if !offsets.unstable.is_empty() || (stable && out.is_read_only()) {
            return out.refuse(request, CoordinatorError::CoordinatorLoadInProgress);
        }
        let response = GroupResponse::FetchOffsets(offsets.topics);
        if stable { out.respond_stable(request, response) } else { out.respond(request, response) }
    }

    /// Whether a fetch is stable: it reads the latest values, and waits for the log to commit them.
    ///
    /// - With `require_stable` (KIP-447) it is. But below min ISR (`is_read_only`) nothing commits,
    ///   so there it is stable only if a requested offset has a record above the high watermark.
    /// - Any other fetch is stable only if a requested offset has such a record soon after a load
    ///   (not `is_settled`). The previous coordinator may have acknowledged that record, so the
    ///   offset would otherwise seem to go back.
    fn needs_commit(&self, fetch: &OffsetFetchRequest, out: &Out) -> bool {
        match (fetch.require_stable, out.is_read_only(), out.is_settled()) {
            (true, false, _) => return true,
            (false, _, true) => return false,
            _ => {}
        }
        // Evidence: this log has every committed record. So an offset without a record above the
        // high watermark has the value that was acknowledged last.
        let Some(topics) = &fetch.topics else { return self.offsets.has_unreplicated(&fetch.group_id) };
        topics.iter().any(|topic| {
            topic.partitions.iter().any(|number| self.offsets.is_unreplicated(&fetch.group_id, &topic.name, *number))
        })
    }

    /// OffsetFetch. With `require_stable`, pending offsets are reported as unstable.
    pub(super) fn read_offsets(&self, fetch: OffsetFetchRequest, out: &mut Out) -> FetchedOffsets {
        let stable = self.needs_commit(&fetch, out);
        if stable {
            out.await_commit();
        }
        let mut topics: Vec<FetchedTopic> = match fetch.topics {
            Some(topics) => topics.into_iter().map(|topic| self.fetch_topic(&fetch.group_id, topic, stable)).collect(),
            None => self.fetch_all(&fetch.group_id, stable),
        };
        let mut unstable = BTreeSet::new();
        if fetch.require_stable && self.offsets.has_pending(&fetch.group_id) && !mutation!(StableFetchIgnoresPending) {
            for topic in &mut topics {
                for offset in &mut topic.partitions {
                    if self.offsets.is_pending(&fetch.group_id, &topic.name, offset.partition) {
                        *offset = fetched(offset.partition, None);
                        unstable.insert((topic.name.clone(), offset.partition));
                    }
                }
            }
        }
        FetchedOffsets { topics, unstable }
    }

    fn fetch_topic(&self, group: &GroupId, topic: FetchTopic, stable: bool) -> FetchedTopic {
        // An offset that was committed to a deleted topic of this name does not count.
        let is_of_topic = |value: &&OffsetAndMetadata| {
            value.topic_id == TopicId::NONE || topic.topic_id == TopicId::NONE || value.topic_id == topic.topic_id
        };
        let fetch = |partition: &i32| {
            let value = self.offsets.get(group, &topic.name, *partition, stable).filter(is_of_topic);
            fetched(*partition, value)
        };
        let partitions = topic.partitions.iter().map(fetch).collect();
        FetchedTopic { name: topic.name, topic_id: topic.topic_id, partitions }
    }

    fn fetch_all(&self, group: &GroupId, stable: bool) -> Vec<FetchedTopic> {
        let mut topics: Vec<FetchedTopic> = Vec::new();
        let offsets = self.offsets.of_group(group, stable);
        for (name, partition, value) in offsets.filter(|(name, _, value)| !self.is_deleted_topic(name, value.topic_id))
        {
            let offset = fetched(partition, Some(value));
            match topics.last_mut() {
                Some(last) if last.name == *name => last.partitions.push(offset),
                _ => {
                    topics.push(FetchedTopic { name: name.clone(), topic_id: value.topic_id, partitions: vec![offset] })
                }
            }
        }
        topics
    }

    /// OffsetDelete (KIP-496). Refuses the topics that members subscribe to.
    pub(super) fn delete_offsets(&mut self, request: RequestId, delete: OffsetDeleteRequest, out: &mut Out) {
        let used = match self.topics_in_use(&delete) {
            Ok(used) => used,
            Err(error) => return out.refuse_stable(request, error),
        };
        let mut result: PartitionErrors = Vec::with_capacity(delete.topics.len());
        for ((topic, partitions), used) in delete.topics.into_iter().zip(used) {
            for partition in &partitions {
                let exists = self.offsets.get(&delete.group_id, &topic, *partition, true).is_some()
                    || self.offsets.is_pending(&delete.group_id, &topic, *partition);
                if exists && !used {
                    self.delete_offset(&delete.group_id, &topic, *partition, out);
                }
            }
            let error = used.then_some(CoordinatorError::GroupSubscribedToTopic);
            result.push((topic, partitions.into_iter().map(|partition| (partition, error)).collect()));
        }
        out.respond_stable(request, GroupResponse::DeleteOffsets(result));
    }

    /// Writes a tombstone for every offset of a group, pending ones included.
    pub(super) fn delete_all_offsets(&mut self, group_id: &GroupId, out: &mut Out) {
        let offsets = self.offsets.of_group(group_id, true).map(|(topic, partition, _)| (topic, partition));
        let offsets = offsets.chain(self.offsets.pending_of_group(group_id));
        let keys: BTreeSet<_> = offsets.map(|(topic, partition)| (topic.clone(), partition)).collect();
        for (topic, partition) in keys {
            self.delete_offset(group_id, &topic, partition, out);
        }
    }
}

pub(super) fn offset_of(
    from: CommittedPartition,
    topic_id: TopicId,
    now: Now,
    expire_unix_ms: Option<i64>,
) -> OffsetAndMetadata {
    OffsetAndMetadata {
        offset: from.offset,
        leader_epoch: from.leader_epoch,
        metadata: from.metadata,
        commit_unix_ms: now.unix_ms,
        expire_unix_ms,
        topic_id,
    }
}

fn fetched(partition: i32, value: Option<&OffsetAndMetadata>) -> FetchedOffset {
    match value {
        Some(value) => FetchedOffset {
            partition,
            offset: value.offset,
            leader_epoch: value.leader_epoch,
            metadata: value.metadata.clone(),
        },
        None => FetchedOffset { partition, offset: -1, leader_epoch: -1, metadata: "".into() },
    }
}
