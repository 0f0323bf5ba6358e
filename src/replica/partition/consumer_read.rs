//! What a leader answers its consumers: records below the high watermark, offsets by time, ends of epochs.

use super::leader_ops::diverges;
use super::{Partition, Role};
use crate::replica::consumer::fetch_session::ConsumerFetch;
use crate::replica::consumer::read_ahead::{FromDisk, Place};
use crate::replica::consumer::readers::Seen;
use crate::replica::error::ReplicaError;
use crate::replica::message::DivergingEpoch;
use crate::storage::ReadLimit;
use bytes::Bytes;
use rookery_raft::ids::LeaderEpoch;
use std::sync::Arc;

pub use super::offset_spec::{FoundOffset, OffsetSpec};

/// One partition's part of a fetch answer.
#[derive(Debug, Clone)]
pub struct ConsumerRead {
    /// Whole batches; the first may begin before the offset asked for.
    pub batches: Vec<Bytes>,
    /// Their bytes.
    pub size: usize,
    /// Nothing at or above it is visible.
    pub high_watermark: i64,
    /// The log's first offset.
    pub log_start: i64,
    /// The reader's log is not a prefix of this one: it has to go back (KIP-320, KIP-595).
    pub diverging: Option<DivergingEpoch>,
    /// Where to go on watching.
    pub seen: Seen,
    /// Its consumer catches up.
    pub from_disk: Option<FromDisk>,
}

impl Partition {
    /// Records for a consumer; `Ok(None)` if they must come from disk and `may_block` is false. With `may_block`:
    /// **blocks.**
    pub fn consumer_read(
        &self,
        asked: &ConsumerFetch,
        limit: ReadLimit,
        may_block: bool,
    ) -> Result<Option<ConsumerRead>, ReplicaError> {
        let (now, seen) = (self.context.clock.now(), self.readers.look());
        let (log, leader_epoch) = {
            let role = self.role.read();
            self.check_leads(&role, LeaderEpoch(asked.current_leader_epoch), now)?;
            (Arc::clone(&role.log), role.leader_epoch)
        };
        // The offsets first: what is below the high watermark read afterwards is in the log for good.
        let offsets = log.offsets();
        let high_watermark = self.high_watermark();
        let mut answer = ConsumerRead {
            batches: Vec::new(),
            size: 0,
            high_watermark,
            log_start: offsets.log_start,
            diverging: diverges(&log, asked.offset, LeaderEpoch(asked.last_fetched_epoch)),
            seen,
            from_disk: None,
        };
        if answer.diverging.is_none() {
            if !(offsets.log_start..=offsets.log_end).contains(&asked.offset) {
                let (log_start, end) = (offsets.log_start, high_watermark);
                return Err(ReplicaError::OffsetOutOfRange { offset: asked.offset, log_start, end });
            }
            if asked.offset < high_watermark && (limit.max_bytes > 0 || limit.at_least_one) {
                let mut read = log.try_read_cached(asked.offset, high_watermark, limit)?;
                if read.is_none() {
                    let place = Place { id: self.id(), leader_epoch, offset: asked.offset };
                    read = self.context.read_ahead.read((place, &*log), high_watermark, limit, may_block)?;
                    answer.from_disk =
                        read.as_ref().map(|read| FromDisk { place, next_offset: read.next_offset, high_watermark });
                }
                let Some(read) = read else { return Ok(None) };
                (answer.batches, answer.size) = (read.batches, read.size);
            }
        }
        // What was read after the check could come from another term's log.
        match self.role() {
            (Role::Leader, epoch) if epoch == leader_epoch => Ok(Some(answer)),
            _ => Err(ReplicaError::NotLeaderOrFollower),
        }
    }
}
