//! OffsetCommit and OffsetFetch as the handlers call them, with the errors of every group type.

use super::offsets::{FetchedOffsets, FetchingMember};
use super::{GroupCoordinator, OffsetCommitRequest, OffsetFetchRequest, PartitionErrors};
use crate::coordinator::{Access, CoordinatorError, CoordinatorLog};
use rookery_protocol::error::ErrorCode;

impl<L: CoordinatorLog> GroupCoordinator<L> {
    /// OffsetCommit. Returns when the offsets are committed in the log.
    pub(crate) async fn offset_commit(
        &self,
        commit: OffsetCommitRequest,
        api_version: i16,
    ) -> Result<PartitionErrors, ErrorCode> {
        let group_id = commit.group_id.clone();
        let access = Access::Write { bytes: commit.record_bytes() };
        self.call(&group_id, access, move |shard, now, out| shard.apply_commit(now, commit, api_version, out)).await?
    }

    /// OffsetFetch for one group.
    pub(crate) async fn offset_fetch(
        &self,
        fetch: OffsetFetchRequest,
        member: FetchingMember,
    ) -> Result<FetchedOffsets, ErrorCode> {
        let group_id = fetch.group_id.clone();
        let access = if fetch.require_stable { Access::StableRead } else { Access::Read };
        let fetched = self.call(&group_id, access, move |shard, _, out| {
            shard
                .validate_fetch(&fetch.group_id, member.id.as_deref(), member.epoch)
                .map(|()| shard.read_offsets(fetch, out))
        });
        match fetched.await {
            // Consumers before 3.9 treat COORDINATOR_NOT_AVAILABLE as fatal here.
            Err(CoordinatorError::CoordinatorNotAvailable) => Err(ErrorCode::NotCoordinator),
            fetched => fetched?,
        }
    }
}
