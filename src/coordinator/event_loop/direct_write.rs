//! Writes that reach the log before they change the shard, which is the partition's state in
//! memory: transactional batches and markers.
//!
//! The log can refuse these for a reason that concerns one producer, such as a stale epoch, and a
//! shard cannot undo a change. So the batch is appended first and then replayed, in one event.
//! All earlier records must be in the log by then, so that the shard sees them in log order.

use super::EventLoop;
use crate::batch::LogBatch;
use crate::{Appended, CoordinatorError, CoordinatorShard, Now};
use bytes::Bytes;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::LeaderEpoch;
use tokio::sync::oneshot;

#[derive(Debug)]
pub(crate) enum DirectAppendError {
    /// Nothing was written.
    Refused(ErrorCode),
    /// The outcome is unknown, so the shard must be reloaded.
    Failed(String),
}

/// Validates a request, and returns its batch, if it has one, and its response.
type Prepare<S, T> = Box<dyn FnOnce(&S, Now) -> Result<(Option<Bytes>, T), ErrorCode> + Send>;

/// Appends a batch under the shard's leader epoch, without waiting.
pub(crate) type DirectAppend = Box<dyn FnOnce(Bytes, LeaderEpoch) -> Result<Appended, DirectAppendError> + Send>;

/// One transactional batch or marker to write.
pub(crate) struct DirectWrite<S, T> {
    /// As [`CoordinatorShard::record_bytes`].
    pub record_bytes: Option<usize>,
    pub prepare: Prepare<S, T>,
    pub append: DirectAppend,
}

impl<S: CoordinatorShard> EventLoop<S> {
    /// Appends and applies a batch, and replies once it is committed. After an error the shard may
    /// differ from its log, and the loop must end.
    pub(crate) fn write_directly<T: Send + 'static>(
        &mut self,
        now: Now,
        write: DirectWrite<S, T>,
        reply: oneshot::Sender<Result<Result<T, ErrorCode>, CoordinatorError>>,
    ) -> Result<(), String> {
        // A write that its caller has abandoned could fall into the producer's next transaction.
        if reply.is_closed() {
            return Ok(());
        }
        match self.append_and_replay(now, write) {
            Ok(response) => self.reply_when_committed(now, Ok(response), reply),
            Err(DirectAppendError::Refused(error)) => drop(reply.send(Ok(Err(error)))),
            Err(DirectAppendError::Failed(reason)) => return Err(reason),
        }
        self.advance(now);
        Ok(())
    }

    fn append_and_replay<T>(&mut self, now: Now, write: DirectWrite<S, T>) -> Result<T, DirectAppendError> {
        use DirectAppendError::{Failed, Refused};
        if !self.is_confirmed() {
            return Err(Refused(ErrorCode::NotCoordinator));
        }
        if self.appending.is_some() || !self.unwritten.is_empty() {
            return Err(Refused(ErrorCode::CoordinatorNotAvailable));
        }
        self.admit(write.record_bytes).map_err(|error| Refused(error.into()))?;
        let (batch, response) = (write.prepare)(&self.shard, now).map_err(Refused)?;
        let Some(batch) = batch else { return Ok(response) };
        let decoded = LogBatch::decode_all(&batch).map_err(|error| Failed(error.to_string()))?;
        let appended = (write.append)(batch, LeaderEpoch(self.coordinator_epoch))?;
        for batch in decoded {
            self.replay(batch.placed_at(appended.base_offset)).map_err(|error| Failed(error.to_string()))?;
        }
        Ok(response)
    }
}
