//! Released functions that the broker no longer calls. They keep working; add nothing that is new.

use crate::consumer::fetch::{ConsumerFetchAnswer, FetchBounds};
use crate::consumer::fetch_session::{ConsumerFetch, FetchContext, FetchNews, FetchSessionCache, SessionClient};
use crate::context::ReplicaContext;
use crate::error::ReplicaError;
use crate::leader::replica_session::ReplicaSession;
use crate::message::{CompactionStates, ReplicaFetchRequest};
use crate::named_topic::NamedPartition;
use crate::partition::Partition;
use crate::partition::consumer_read::IsolationLevel;
use crate::partition::leader_ops::Deletion;
use crate::partition::log_starts::LogStartReads;
use crate::partition::offset_spec::{FoundOffset, OffsetSpec};
use crate::partition::remote_read::bucket_error;
use crate::replica_manager::ReplicaManager;
use rookery_base::principal::Principal;
use rookery_protocol::compression::DecompressionLimits;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::{LeaderEpoch, TopicIdPartition};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

impl FetchContext {
    /// Returns whether the response must include a partition's read, and records it as sent.
    #[deprecated(note = "the broker does not use this")]
    pub fn must_mention(&self, slot: usize, news: FetchNews) -> bool {
        self.must_mention_isolated(slot, news, news.high_watermark)
    }
}

impl FetchSessionCache {
    /// Opens, resumes or closes a request's session. Calls `fresh_id` until an id is unused.
    #[deprecated(note = "the broker does not use this")]
    pub fn begin(
        &mut self,
        turn: (i32, i32),
        fetches: Vec<(NamedPartition, ConsumerFetch)>,
        forgotten: &[NamedPartition],
        now: Duration,
        fresh_id: impl FnMut() -> i32,
    ) -> Result<FetchContext, ReplicaError> {
        let client = SessionClient { principal: &Principal::anonymous(), client_id: "", uses_topic_ids: false };
        self.begin_as(client, turn, fetches, forgotten, now, fresh_id).map_err(|error| match error {
            ErrorCode::InvalidFetchSessionEpoch => ReplicaError::InvalidFetchSessionEpoch,
            _ => ReplicaError::FetchSessionNotFound,
        })
    }
}

impl Partition {
    /// Advances the log start to the leader's, at most to the high watermark. **Blocks** (reads).
    #[deprecated(note = "the broker does not use this")]
    pub fn follow_log_start(&self, leader_epoch: LeaderEpoch, leader_log_start: i64) -> Result<(), ReplicaError> {
        self.follow_log_start_with(leader_epoch, leader_log_start, LogStartReads::default()).map(drop)
    }

    /// DeleteRecords: moves the leader's log start up to `offset` (-1: the high watermark). The
    /// result tracks the followers. **Blocks** (reads).
    #[deprecated(note = "the broker does not use this")]
    pub fn delete_records_as_leader(&self, offset: i64) -> Result<Deletion, ReplicaError> {
        self.begin_deletion(offset, LogStartReads::default())
    }

    /// ListOffsets for a timestamp, or the largest; a batch may decompress to `limit` bytes. Fails
    /// if some records are only in the bucket. **Blocks.**
    #[deprecated(note = "the broker does not use this")]
    pub fn search_by_time(
        &self,
        current_leader_epoch: LeaderEpoch,
        spec: OffsetSpec,
        limit: usize,
    ) -> Result<FoundOffset, ReplicaError> {
        let found = self.search_by_time_within(
            current_leader_epoch,
            spec,
            IsolationLevel::ReadUncommitted,
            DecompressionLimits::of(limit),
        )?;
        if self.remote_offsets().is_empty() { Ok(found) } else { Err(bucket_error("use ReplicaManager::find_offset")) }
    }
}

impl ReplicaContext {
    /// Resets the count of deleted bytes, before their space is reclaimed.
    #[deprecated(note = "the broker does not use this")]
    pub fn forget_deleted_bytes(&self) {
        self.deleted_bytes.store(0, Ordering::Relaxed);
    }
}

impl ReplicaManager {
    /// Serves a `read_uncommitted` fetch, waiting for records within `bounds`.
    #[deprecated(note = "the broker does not use this")]
    pub async fn consumer_fetch(self: &Arc<Self>, fetch: &FetchContext, bounds: FetchBounds) -> ConsumerFetchAnswer {
        self.fetch_isolated(fetch, bounds, IsolationLevel::ReadUncommitted, None).await.into()
    }

    /// ListOffsets for one partition, at `read_uncommitted`.
    #[deprecated(note = "the broker does not use this")]
    pub async fn find_offset(
        &self,
        id: TopicIdPartition,
        current_leader_epoch: LeaderEpoch,
        spec: OffsetSpec,
    ) -> Result<FoundOffset, ReplicaError> {
        self.find_offset_isolated(id, current_leader_epoch, spec, IsolationLevel::ReadUncommitted).await
    }
}

impl ReplicaSession {
    /// Opens a session with its first fetch. `id` must not be 0.
    #[deprecated(note = "the broker does not use this")]
    pub fn open(id: u64, request: &ReplicaFetchRequest) -> Self {
        Self::open_with(id, request, &CompactionStates::default())
    }

    /// Applies the session's next fetch. Fails if its id, broker epoch or session epoch is wrong.
    #[deprecated(note = "the broker does not use this")]
    pub fn resume(&mut self, request: &ReplicaFetchRequest) -> Result<(), ReplicaError> {
        self.resume_with(request, &CompactionStates::default())
    }
}
