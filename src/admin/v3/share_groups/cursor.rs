//! The redrive cursor of one group in one partition of its dead-letter topic. A *redrive* delivers
//! dead letters again, and the cursor is the offset up to which it has done so.
//!
//! It is the start offset of the share group `__redrive.GROUP`, which nothing consumes. Unlike a
//! committed offset, that does not expire. The node reads and writes it, so callers need no ACL for
//! that group.
//!
//! After an unclean election, new dead letters can reuse offsets below the cursor. So the cursor
//! has a leader epoch, like a consumer's position (KIP-320). One that an operator has reset has
//! none until it moves again.

use crate::{Caller, Problem, named};
use rookery_client::share_groups::{self, CURSOR_PREFIX, WITHOUT_LAG};
use rookery_client::{ClientError, LATEST, check};
use rookery_coordinator::group::share::{LoadState, LoadedState, SharePartitionKey, StateEnd, WriteState};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::OffsetForLeaderEpochRequest;
use rookery_protocol::messages::offset_for_leader_epoch::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use rookery_raft::ids::{LeaderEpoch, TopicIdPartition, TopicPartition};
use std::collections::BTreeMap;

/// The attempts to store a cursor. If another request loads the cursor meanwhile, the write of its
/// leader epoch fails with `FENCED_STATE_EPOCH`.
const WRITE_ATTEMPTS: usize = 5;

/// The cursors of one group.
pub struct Cursors {
    /// The caller, with the node's rights.
    node: Caller,
    /// The id of the share group that stores the cursors.
    owner: String,
    stored: BTreeMap<TopicPartition, i64>,
}

impl Cursors {
    pub async fn read(caller: &Caller, group: &str) -> Result<Self, Problem> {
        let node = caller.acting_as_node();
        let owner = format!("{CURSOR_PREFIX}{group}");
        let stored = share_groups::start_offsets(node.kafka().share_offsets(&owner, WITHOUT_LAG).await?)?;
        Ok(Self { node, owner, stored })
    }

    /// The first offset from `start` on that the cursor has not passed.
    ///
    /// Evidence: the leader's log has the cursor's epoch up to that offset. A log that lacks the
    /// epoch, or ends below a cursor without one, can differ anywhere, so nothing is skipped.
    pub async fn next_offset(&self, id: &TopicPartition, start: i64) -> Result<i64, Problem> {
        if self.stored.get(id).is_none_or(|stored| *stored <= start) {
            return Ok(start);
        }
        let (_, LoadedState { end: cursor, .. }) = self.load(id).await?;
        let valid_end = self.node.kafka().on_leader(&id.topic, id.partition, |leader| async move {
            let Some(LeaderEpoch(leader_epoch)) = cursor.epoch else {
                return Ok(Some(leader.list_offset(LATEST).await?).filter(|end| *end >= cursor.offset));
            };
            let partitions =
                vec![OffsetForLeaderPartition { partition: id.partition, current_leader_epoch: -1, leader_epoch }];
            let topics = vec![OffsetForLeaderTopic { topic: (*id.topic).into(), partitions }];
            let response = leader.send(&OffsetForLeaderEpochRequest { replica_id: -1, topics }, i16::MAX).await?;
            let found = response.topics.into_iter().flat_map(|topic| topic.partitions).next();
            let found = found.ok_or_else(|| ClientError::omitted("the partition"))?;
            check(found.error_code, None)?;
            Ok((found.leader_epoch == leader_epoch).then_some(found.end_offset))
        });
        Ok(valid_end.await?.map_or(start, |end| end.min(cursor.offset).max(start)))
    }

    /// Moves the cursor to `end`, unless a redrive on another node is ahead.
    pub async fn store(&self, id: &TopicPartition, end: StateEnd) -> Result<(), Problem> {
        if self.next_offset(id, end.offset - 1).await? >= end.offset {
            return Ok(());
        }
        // This request creates the group and is audited, but has no field for the epoch.
        let request = share_groups::alter_offsets(&self.owner, &id.topic, &[(id.partition, end.offset)]);
        let kafka = self.node.kafka();
        kafka.send_to_coordinator(&self.owner, &request, i16::MAX, |response| share_groups::altered(&response)).await?;
        for _ in 0..WRITE_ATTEMPTS {
            let (key, loaded) = self.load(id).await?;
            if loaded.end.offset != end.offset {
                return Ok(());
            }
            let write = WriteState { key, token: loaded.token, sequence: 1, end, changes: Vec::new() };
            match self.node.share_router()?.write_state(write).await {
                Err(error) if error.code == ErrorCode::FencedStateEpoch => {}
                written => return Ok(written.map(drop)?),
            }
        }
        Err(Problem::unavailable("other requests use the redrive's cursor: retry"))
    }

    async fn load(&self, id: &TopicPartition) -> Result<(SharePartitionKey, LoadedState), Problem> {
        let unavailable = |cause: String| Problem::unavailable(format!("cannot read the redrive's cursor: {cause}"));
        let image = self.node.image();
        let partition = TopicIdPartition { topic_id: named::topic(&image, &id.topic)?.id, partition: id.partition };
        let registration = image.partition(partition).ok_or_else(|| unavailable(format!("{id} was deleted")))?;
        let key = SharePartitionKey { group_id: self.owner.as_str().into(), partition };
        let load =
            LoadState { key: key.clone(), leader_epoch: registration.leader_epoch, initial: None, create_group: false };
        let loaded = self.node.share_router()?.load_state(load).await;
        Ok((key, loaded.map_err(|error| unavailable(error.to_string()))?))
    }
}
