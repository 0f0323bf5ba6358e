//! One fetch on one share-partition: reads batches, and locks the records of those that fit.

use super::batches::{Decoded, is_compressed, is_worth_trimming, trim};
use super::fetch::{Acquired, ShareFetch};
use super::reader::Chunk;
use super::slot::{Slot, isolation};
use crate::partition::{Fetch, Holder, LogBatch};
use crate::rpc::RpcError;
use bytes::Bytes;
use rookery_base::planted::planted;
use rookery_protocol::batch::RecordBatch;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::TopicIdPartition;
use rookery_replica::IsolationLevel;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

/// How much a fetch reads without sending it, before it responds or yields to other fetches.
const SKIPPED_BYTES_MAX: usize = 4 << 20;

/// The capacity of one response.
pub(super) struct Space {
    records: usize,
    max_bytes: usize,
    reserved: usize,
    pub used: usize,
    /// The size of the batch that did not fit.
    pub refused: Option<usize>,
}

impl Space {
    pub fn new(max_records: usize, max_bytes: usize, reserved: usize) -> Self {
        Self { records: max_records, max_bytes: max_bytes.min(reserved), reserved, used: 0, refused: None }
    }

    pub fn is_full(&self) -> bool {
        self.records == 0 || self.refused.is_some()
    }

    fn admit(&mut self, bytes: usize) -> bool {
        let limit = if self.used == 0 { self.reserved } else { self.max_bytes };
        self.refused = (self.used + bytes > limit).then_some(bytes);
        self.refused.is_none()
    }
}

/// Locked records on their way into a response. Dropping them before [`Self::send`] unlocks them.
pub(super) struct Acquisition<'a> {
    slot: &'a Slot,
    fetch: Fetch,
    isolation: IsolationLevel,
    needs_plain: bool,
    batches: Vec<Bytes>,
    is_sent: bool,
}

impl Drop for Acquisition<'_> {
    fn drop(&mut self) {
        let _ = self.slot.update(|active, _| {
            if !self.is_sent && self.fetch.count() > 0 {
                active.records.cancel(self.fetch.acquisition());
            }
        });
    }
}

impl<'a> Acquisition<'a> {
    /// `None` if no record was acquired. An error after the first record is left to the next fetch.
    pub async fn run(slot: &'a Slot, request: &ShareFetch<'_>, space: &mut Space) -> Result<Option<Self>, RpcError> {
        let _turn = slot.reader.turn().await;
        let lock_ms = request.lock.map(|lock| i64::try_from(lock.as_millis()).unwrap_or(i64::MAX));
        let (fetch, isolation) = slot.with(|active| {
            slot.refresh(active, slot.context.now())?;
            let fetch = active.records.begin_fetch(request.holder.clone(), space.records, request.strict, lock_ms);
            Ok::<_, RpcError>((fetch, isolation(active.records.policy())))
        })??;
        let needs_plain = matches!(request.holder, Holder::Receiver(_));
        let mut this = Self { slot, fetch, isolation, needs_plain, batches: Vec::new(), is_sent: false };
        let result = this.fill(space).await;
        space.records = space.records.saturating_sub(this.fetch.count());
        note_read_error(slot, result.as_ref().err())?;
        match result {
            _ if this.fetch.count() > 0 => Ok(Some(this)),
            // Retention has overtaken the read. The next attempt sees the new log start.
            Err(error) if error.code == ErrorCode::OffsetOutOfRange => Ok(None),
            result => result.map(|()| None),
        }
    }

    /// Hands the records to the response, unless their locks have ended with the slot.
    pub fn send(mut self) -> Option<(TopicIdPartition, Acquired)> {
        let token = self.slot.with(|active| active.token).ok()?;
        let partition = self.slot.key.partition;
        let replicas = &self.slot.context.parts.replicas;
        replicas.traffic().sent(partition.topic_id, &self.batches);
        if let Some(replica) = replicas.partition(partition) {
            replica.meter.sent(self.batches.iter().map(|batch| batch.len()).sum());
        }
        self.is_sent = true;
        let acquired = Acquired {
            batches: mem::take(&mut self.batches),
            ranges: self.fetch.acquired().to_vec(),
            token,
            acquisition: self.fetch.acquisition(),
            lock: Duration::from_millis(self.fetch.lock_ms().unsigned_abs()),
        };
        Some((partition, acquired))
    }

    async fn fill(&mut self, space: &mut Space) -> Result<(), RpcError> {
        let mut current: Option<Arc<Chunk>> = None;
        let mut read_bytes = 0;
        while space.refused.is_none()
            && let Some(from) = self.next_read()?
        {
            let chunk = match current.take().filter(|chunk| chunk.batch_at(from).is_some()) {
                Some(chunk) => chunk,
                None if read_bytes >= space.used + SKIPPED_BYTES_MAX => break,
                None => {
                    let chunk = self.slot.read(from, self.isolation, space.reserved).await?;
                    read_bytes += chunk.bytes;
                    chunk
                }
            };
            // An empty read is never taken for a gap: only the batch after a gap proves it.
            let batch = chunk.batch_at(from).ok_or(ErrorCode::OffsetNotAvailable)?;
            self.take_batch(from, batch, chunk.hides(batch), space).await?;
            current = Some(chunk);
        }
        Ok(())
    }

    fn next_read(&self) -> Result<Option<i64>, RpcError> {
        self.slot.with(|active| active.records.next_read(&self.fetch).filter(|from| *from < active.offsets.upper_bound))
    }

    async fn take_batch(
        &mut self,
        from: i64,
        batch: &RecordBatch,
        is_hidden: bool,
        space: &mut Space,
    ) -> Result<(), RpcError> {
        let slot = self.slot;
        let header = batch.header();
        let described = LogBatch {
            base_offset: header.base_offset,
            last_offset: header.last_offset(),
            leader_epoch: header.partition_leader_epoch,
            max_timestamp: header.max_timestamp,
            record_count: if is_hidden { 0 } else { header.records_count },
            records: None,
        };
        let needs_plain = self.needs_plain && !is_hidden && is_compressed(batch);
        let needs_decoding = needs_plain || slot.with(|active| active.records.needs_records(&described))?;
        let decoded = if needs_decoding { Some(slot.decode(batch).await?) } else { None };
        let described = LogBatch { records: decoded.as_ref().map(|decoded| &decoded.records[..]), ..described };
        let whole = decoded.as_ref().filter(|_| needs_plain).map_or(batch, |decoded| &decoded.plain);
        let fits = is_hidden || space.admit(whole.size());
        let count = slot.with(|active| {
            let now = slot.context.now();
            active.records.observe(from, &described, now);
            let acquires = fits || planted!(AcquireBeforeTrimming);
            if acquires { active.records.acquire(&mut self.fetch, &described, now) } else { 0 }
        })?;
        if fits && count > 0 {
            let trimmed = if is_worth_trimming(whole, count) { self.trim(whole, decoded.clone()).await } else { None };
            let bytes = trimmed.as_ref().unwrap_or(whole).bytes().clone();
            space.used += bytes.len();
            self.batches.push(bytes);
        }
        Ok(())
    }

    /// The acquired records of a batch, if that is smaller. After an error, all of it is sent.
    async fn trim(&self, whole: &RecordBatch, mut decoded: Option<Arc<Decoded>>) -> Option<RecordBatch> {
        if decoded.is_none() && is_compressed(whole) {
            decoded = Some(self.slot.decode(whole).await.ok()?);
        }
        let plain = decoded.as_ref().map_or(whole, |decoded| &decoded.plain);
        trim(plain, self.fetch.acquired()).ok().filter(|trimmed| trimmed.size() < whole.size())
    }
}

/// Keeps an error that stalls the share-partition, for operators.
fn note_read_error(slot: &Slot, error: Option<&RpcError>) -> Result<(), RpcError> {
    let error = error.filter(|error| matches!(error.code, ErrorCode::KafkaStorageError | ErrorCode::CorruptMessage));
    let previous =
        slot.with(|active| mem::replace(&mut active.read_error, error.map(|error| error.message.clone())))?;
    if let (None, Some(error)) = (previous, error) {
        tracing::warn!(group = %slot.key.group_id, partition = %slot.key.partition, %error, "a share fetch failed");
    }
    Ok(())
}
