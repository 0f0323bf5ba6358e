//! Support for a replica whose log has diverged from its leader's: an outline of the log for
//! comparison, a durable *hold* that marks committed records which the leader lacks, and a copy of
//! the tail to a file before it is truncated. `replica/partition/hold.rs` has the rules.

use super::super::error::StorageError;
use super::super::leader_epoch_cache::{EpochEntry, OffsetAndEpoch};
use super::super::log_store::{Durability, StoreOp, StoreWrite};
use super::super::partition_meta::PartitionMeta;
use super::super::saved_tails::SavedTails;
use super::super::saved_tails::format::{END, TailHeader, UNREADABLE, put_frame};
use super::{LogState, PartitionLog};
use bytes::Bytes;
use smallvec::SmallVec;
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// The synced part of a log, at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogOutline {
    /// Ascending. The first may begin at the last deleted record.
    pub epochs: Vec<EpochEntry>,
    pub log_start: i64,
    pub synced_end: i64,
    /// The stored high watermark, at most `synced_end`.
    pub high_watermark: i64,
}

impl PartitionLog {
    pub fn outline(&self) -> LogOutline {
        let state = self.state.lock();
        let synced_end = state.synced_end;
        LogOutline {
            epochs: state.epochs.entries().iter().copied().filter(|entry| entry.start_offset < synced_end).collect(),
            log_start: state.log_start.min(synced_end),
            synced_end,
            high_watermark: state.high_watermark.min(synced_end),
        }
    }

    /// The high watermark that is on disk or queued.
    pub fn stored_high_watermark(&self) -> i64 {
        self.state.lock().high_watermark
    }

    /// If the log is held, the offset from which a leader lacked its records.
    pub fn held_from(&self) -> Option<i64> {
        self.state.lock().held_from
    }

    /// Queues the hold, with the high watermark that justifies it. A truncation to `from` or below
    /// ends it. A failed log keeps it only in memory. Needs `metadata.version` 7.
    pub fn hold(self: &Arc<Self>, from: i64, high_watermark: i64) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        let meta = PartitionMeta { held_from: Some(from), high_watermark, ..self.meta(&state) };
        if !state.has_failed_by_damage() {
            self.sync_meta(&mut state, &meta, None)?;
        }
        state.held_from = meta.held_from;
        state.high_watermark = high_watermark;
        Ok(())
    }

    /// Ends the hold, if there is one.
    pub fn release(self: &Arc<Self>) {
        let mut state = self.state.lock();
        if state.held_from.take().is_some() {
            let meta = self.meta(&state);
            // An idle log would never repeat the write. Only an offline log or store refuses it.
            let _offline = self.sync_meta(&mut state, &meta, Some(StoreOp::IgnoreQueueLimit));
        }
    }

    pub(super) fn sync_meta(
        self: &Arc<Self>,
        state: &mut LogState,
        meta: &PartitionMeta,
        extra_op: Option<StoreOp>,
    ) -> Result<(), StorageError> {
        state.check_online()?;
        let mut ops: SmallVec<StoreOp, 4> = SmallVec::from([StoreOp::PutMeta(meta.encode())]);
        ops.extend(extra_op);
        let write = StoreWrite::new(self.id, Durability::Fsync, ops);
        self.submit_write(state, write, None, None)
    }
}

#[derive(Debug, thiserror::Error)]
pub enum TailCopyError {
    #[error("cannot read the log: {0}")]
    Log(#[from] StorageError),
    #[error("cannot write the file: {0}")]
    File(#[from] io::Error),
}

/// Copies the end of a log to a file, the *saved tail*. It holds no lock and no open file between
/// its steps.
pub struct TailCopy {
    log: Arc<PartitionLog>,
    files: SavedTails,
    header: TailHeader,
    rest: Range<i64>,
    written_bytes: usize,
}

impl TailCopy {
    /// The directory that holds the log and the file.
    pub fn directory_id(&self) -> rookery_raft::ids::DirectoryId {
        self.log.directory_id()
    }

    pub fn new(log: Arc<PartitionLog>, header: TailHeader) -> Result<Self, TailCopyError> {
        let files = log.store.saved_tails().ok_or_else(|| io::Error::from(io::ErrorKind::Unsupported))?;
        Ok(Self { rest: header.start_offset..header.end_offset, written_bytes: 0, log, files, header })
    }

    pub fn written_bytes(&self) -> usize {
        self.written_bytes
    }

    /// Copies `max_bytes` or one batch, and needs twice that memory. Returns whether the file is
    /// complete and durable. Fails if the log's end has moved. After an error, call only
    /// [`abandon`](Self::abandon). **Blocks.**
    pub fn step(&mut self, max_bytes: usize) -> Result<bool, TailCopyError> {
        let batches = {
            let _removal = self.log.removal.lock();
            let end = OffsetAndEpoch { offset: self.header.end_offset, epoch: self.header.last_epoch };
            self.log.state.lock().check_end(end)?;
            self.rest.start = self.rest.start.max(self.log.local_start());
            match self.log.salvage_batches(&mut self.rest, max_bytes) {
                Err(error) if self.is_damage(&error) => {
                    self.rest.start = self.end_of_damage()?;
                    vec![Bytes::from_static(UNREADABLE)]
                }
                read => read?.into_iter().map(|stored| stored.batch).collect(),
            }
        };
        let is_first = self.written_bytes == 0;
        let is_last = self.rest.is_empty();
        let mut bytes = if is_first { self.header.encode() } else { Vec::new() };
        batches.iter().for_each(|batch| put_frame(&mut bytes, batch));
        if is_last {
            put_frame(&mut bytes, END);
        }
        self.files.append(&self.header, &bytes, is_first)?;
        self.written_bytes += bytes.len();
        if is_last {
            self.files.complete(&self.header)?;
        }
        Ok(is_last)
    }

    /// Whether the copy skips what it could not read. An I/O error can be transient, so it counts
    /// only once the replica has marked the log failed.
    fn is_damage(&self, error: &StorageError) -> bool {
        let is_permanent = match error {
            StorageError::Corrupt(_) => true,
            StorageError::Offline(_) => self.log.state.lock().has_failed_by_damage(),
            _ => false,
        };
        is_permanent && self.log.is_store_online()
    }

    /// The offset from which the store can read again. The damage can span millions of offsets, so
    /// the search doubles its steps. It can pass a short readable stretch between two damaged ones.
    fn end_of_damage(&self) -> Result<i64, StorageError> {
        let mut unreadable = self.rest.start;
        let mut readable = self.rest.end;
        while readable - unreadable > 1 {
            let from = unreadable + (unreadable - self.rest.start).clamp(1, (readable - unreadable) / 2);
            match self.log.salvage_batches(&mut (from..self.rest.end), 1) {
                Ok(_) => readable = from,
                Err(error) if self.is_damage(&error) => unreadable = from,
                Err(error) => return Err(error),
            }
        }
        Ok(readable)
    }

    /// Deletes the partial file. **Blocks.**
    pub fn abandon(&self) {
        if let Err(error) = self.files.abandon(&self.header) {
            tracing::debug!(partition = %self.header.id, %error, "failed to delete a partial saved tail");
        }
    }
}
