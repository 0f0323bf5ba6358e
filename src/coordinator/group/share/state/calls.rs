//! The calls with which partition leaders load and write the state of share-partitions. After a
//! coordinator error, repeat the same request.

use super::ranges;
use super::types::{
    FencingToken, LoadState, LoadedState, RANGES_MAX, SharePartitionKey, StateEnd, StateMemory, StateRange, WriteState,
};
use crate::group::share::group::ShareGroup;
use crate::group::types::GroupId;
use crate::group::{GroupCoordinator, GroupShard};
use crate::{Access, CoordinatorLog, Now, ShardOutput};
use futures_util::future::join_all;
use rookery_base::state_budget::{Growth, Holder};
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::TopicIdPartition;

type Out = ShardOutput<GroupShard>;

/// The access of every write. Even a repeated one waits, because the first attempt may not be
/// committed yet. The size of the records depends on the stored pages, so the event loop counts it
/// afterwards.
pub const WRITE: Access = Access::Write { bytes: 0 };

impl<L: CoordinatorLog> GroupCoordinator<L> {
    /// Commits a new fencing token, and returns it with the state.
    ///
    /// | error | cause |
    /// |---|---|
    /// | FENCED_LEADER_EPOCH | the partition has a later leader epoch |
    /// | GROUP_ID_NOT_FOUND | the group is of another type, or missing without `create_group` |
    /// | GROUP_ID_NOT_FOUND | the partition has no state, and the load no `initial` |
    /// | UNKNOWN_TOPIC_OR_PARTITION | unknown here, or new to the group without `create_group` |
    /// | GROUP_MAX_SIZE_REACHED | there is no memory for a new share-partition |
    /// | UNSTABLE_OFFSET_COMMIT | a mirror may still copy the start offset; retry |
    pub async fn load_share_state(&self, load: LoadState) -> Result<LoadedState, ErrorCode> {
        let id = load.key.group_id.clone();
        self.call(&id, WRITE, move |shard, now, out| shard.load_share_state(now, &load, out)).await?
    }

    /// Commits a change. One without ranges commits too, which proves that the token is current.
    ///
    /// | error | cause |
    /// |---|---|
    /// | FENCED_STATE_EPOCH | a later load, a reset or a deletion |
    /// | INVALID_REQUEST | malformed ranges, or a gap in the sequence |
    /// | GROUP_MAX_SIZE_REACHED | the write, the share-partition or the group is too large |
    pub async fn write_share_state(&self, write: WriteState) -> Result<StateMemory, ErrorCode> {
        let id = write.key.group_id.clone();
        self.call(&id, WRITE, move |shard, now, out| shard.write_share_state(now, &write, out)).await?
    }

    /// Finishes every offset below `end`, and returns how many were unfinished. Unlike a reset it
    /// brings no record back, so the group may have members. It fences the partition's leader.
    pub async fn purge_share_state(&self, key: SharePartitionKey, end: i64) -> Result<i64, ErrorCode> {
        let id = key.group_id.clone();
        self.call(&id, WRITE, move |shard, now, out| shard.purge_share_state(now, key, end, out)).await?
    }

    /// A result for each token: `None` unless it is current. It writes nothing, so a deposed
    /// coordinator may accept an old token until its lease ends.
    pub async fn check_share_states(
        &self,
        group_id: GroupId,
        tokens: Vec<(TopicIdPartition, FencingToken)>,
    ) -> Result<Vec<Option<StateMemory>>, ErrorCode> {
        let id = group_id.clone();
        self.call(&id, Access::Read, move |shard, _, _| Ok(shard.check_share_states(&group_id, &tokens))).await?
    }

    /// The share-partitions with records that await their dead-letter topic, in all of this
    /// broker's `__consumer_offsets` partitions. The flag is set if one did not respond, for
    /// example because it is loading.
    pub async fn archiving_share_partitions(&self) -> (Vec<SharePartitionKey>, bool) {
        let list =
            |partition| self.runtime.call(partition, Access::Read, |shard, _, _| shard.archiving_share_partitions());
        let results = join_all(self.runtime.partitions().into_iter().map(list)).await;
        let is_incomplete = results.iter().any(Result::is_err);
        (results.into_iter().flatten().flatten().collect(), is_incomplete)
    }
}

impl GroupShard {
    /// Fences the leader and writes, in one event.
    fn purge_share_state(
        &mut self,
        now: Now,
        key: SharePartitionKey,
        end: i64,
        out: &mut Out,
    ) -> Result<i64, ErrorCode> {
        let progress = |shard: &Self| shard.modern::<ShareGroup>(&key.group_id).ok()?.state.offset(key.partition);
        let before = progress(self);
        if end <= before.map_or(0, |at| at.start_offset) {
            return Ok(0);
        }
        let known = self.image.topics.partition(key.partition).ok_or(ErrorCode::UnknownTopicOrPartition)?.leader_epoch;
        let leader_epoch = before.map_or(known, |at| at.leader_epoch.max(known));
        let purged = StateEnd { offset: end, epoch: None };
        let load = LoadState { key: key.clone(), leader_epoch, initial: Some(purged), create_group: false };
        let (token, stored_end) = self
            .with_share_group(now, &key.group_id, false, out, |group, cx| group.state.fence(cx, &load))
            .map_err(|error| error.code)?;
        let write = WriteState {
            key: load.key,
            token,
            sequence: 1,
            end: if stored_end.offset < end { purged } else { stored_end },
            changes: vec![StateRange { first: 0, last: end - 1, state: None }],
        };
        self.write_share_state(now, &write, out)?;
        Ok(before.zip(progress(self)).map_or(0, |(before, after)| before.lag(end) - after.lag(end)))
    }

    fn check_share_states(
        &self,
        id: &GroupId,
        tokens: &[(TopicIdPartition, FencingToken)],
    ) -> Vec<Option<StateMemory>> {
        let results = tokens.iter().map(|&(partition, token)| {
            self.check_share_state(&SharePartitionKey { group_id: id.clone(), partition }, token).ok()
        });
        results.collect()
    }

    pub(in crate::group::share) fn archiving_share_partitions(&self) -> Vec<SharePartitionKey> {
        let mut keys = Vec::new();
        for group in self.share_groups() {
            keys.extend(
                group.state.archiving().map(|partition| SharePartitionKey { group_id: group.id.clone(), partition }),
            );
        }
        keys
    }

    pub(in crate::group) fn load_share_state(
        &mut self,
        now: Now,
        load: &LoadState,
        out: &mut Out,
    ) -> Result<LoadedState, ErrorCode> {
        if load.initial.is_some_and(|initial| initial.offset < 0) {
            return Err(ErrorCode::InvalidRequest);
        }
        let SharePartitionKey { group_id, partition } = &load.key;
        // A load that will fail anyway does not wait for a mirror to copy the start offset.
        let is_startable = match self.modern::<ShareGroup>(group_id) {
            Ok(group) => load.initial.is_some() || group.state.offset(*partition).is_some(),
            Err(_) => load.initial.is_some() && load.create_group && !self.groups.contains(group_id),
        };
        if is_startable && self.awaits_start_offset(now, group_id, *partition) {
            return Err(ErrorCode::UnstableOffsetCommit);
        }
        self.with_share_group(now, &load.key.group_id, load.create_group, out, |group, cx| group.state.load(cx, load))
            .map_err(|error| error.code)
    }

    pub(in crate::group) fn write_share_state(
        &mut self,
        now: Now,
        write: &WriteState,
        out: &mut Out,
    ) -> Result<StateMemory, ErrorCode> {
        if write.sequence == 0
            || write.changes.len() > RANGES_MAX
            || !ranges::are_valid(&write.changes, write.end.offset)
        {
            return Err(ErrorCode::InvalidRequest);
        }
        self.with_modern(now, &write.key.group_id, out, |group: &mut ShareGroup, cx| group.state.write(cx, write))
            .map_err(|error| match error.code {
                ErrorCode::GroupIdNotFound => ErrorCode::FencedStateEpoch,
                code => code,
            })?;
        self.report_usage();
        self.check_share_state(&write.key, write.token)
    }

    pub(in crate::group::share) fn check_share_state(
        &self,
        key: &SharePartitionKey,
        token: FencingToken,
    ) -> Result<StateMemory, ErrorCode> {
        let group = self.modern::<ShareGroup>(&key.group_id).ok();
        let group = group.filter(|group| group.state.is_current(key.partition, token));
        let state = &group.ok_or(ErrorCode::FencedStateEpoch)?.state;
        let is_exhausted = state.is_nearly_full(&self.image, key.partition)
            || self.account.budget().headroom_for(&Holder::of_id(&key.group_id), Growth::New) == 0;
        Ok(if is_exhausted { StateMemory::Exhausted } else { StateMemory::Available })
    }
}
