//! OffsetCommit and OffsetFetch as the handlers call them, with the errors of every group type.

use super::offsets::{FetchedOffsets, FetchingMember};
use super::records::{self, GroupChange, OFFSET_BYTES};
use super::{GroupCoordinator, OffsetCommitRequest, OffsetFetchRequest, PartitionErrors};
use crate::{Access, CoordinatorError, CoordinatorLog};
use rookery_protocol::error::ErrorCode;

impl<L: CoordinatorLog> GroupCoordinator<L> {
    /// OffsetCommit. Returns when the offsets are committed in the log.
    pub async fn offset_commit(
        &self,
        commit: OffsetCommitRequest,
        api_version: i16,
    ) -> Result<PartitionErrors, ErrorCode> {
        let group_id = commit.group_id.clone();
        let access = Access::Write { bytes: commit.record_bytes() };
        self.call(&group_id, access, move |shard, now, out| shard.apply_commit(now, commit, api_version, out)).await?
    }

    /// OffsetFetch for one group.
    ///
    /// A deposed coordinator serves reads until its lease ends. A transactional application that
    /// rewound to such a stale offset would duplicate its output. So with `uses_transactions`, a
    /// stable fetch also commits a record, which the followers refuse to a deposed leader.
    pub async fn offset_fetch(
        &self,
        fetch: OffsetFetchRequest,
        member: FetchingMember,
        uses_transactions: bool,
    ) -> Result<FetchedOffsets, ErrorCode> {
        let group_id = fetch.group_id.clone();
        let writes = fetch.require_stable && uses_transactions;
        let access = if writes { Access::Write { bytes: OFFSET_BYTES } } else { Access::Read };
        let fetched = self.call(&group_id, access, move |shard, now, out| {
            if let Err(error) = shard.validate_fetch(&fetch.group_id, member.id.as_deref(), member.epoch) {
                // An uncommitted record may have removed the member.
                if fetch.require_stable && !out.is_read_only() {
                    out.await_commit();
                }
                return Err(error);
            }
            if let Some(consumer) = &member.consumer {
                shard.track_fetch(now, &fetch.group_id, consumer, fetch.topics.as_deref().unwrap_or_default());
            }
            let offsets = shard.read_for_client(now, fetch, out)?;
            if writes {
                // The tombstone of an offset that cannot exist.
                let nothing = GroupChange::Offset { group_id: "".into(), topic: "".into(), partition: -1, value: None };
                out.write_record(records::encode(&nothing));
            }
            Ok(offsets)
        });
        match fetched.await {
            // Consumers before 3.9 treat COORDINATOR_NOT_AVAILABLE as fatal here. A write skips the
            // check of the lease, so its timeout may mean that the coordinator has moved.
            Err(CoordinatorError::CoordinatorNotAvailable) if writes => Err(ErrorCode::NotCoordinator),
            Err(CoordinatorError::CoordinatorNotAvailable) => Err(ErrorCode::CoordinatorLoadInProgress),
            fetched => fetched?,
        }
    }
}
