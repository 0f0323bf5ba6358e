//! One fetch on one loaded share-partition (a `Slot`): reads batches, and locks the records of
//! those that fit.

use super::batches::{DecodedBatch, is_compressed, is_worth_trimming};
use super::fetch::{AcquiredBatches, ShareFetch};
use super::reader::Chunk;
use super::slot::{Slot, isolation};
use crate::partition::{Fetch, Holder, LogBatch};
use crate::rpc::RpcError;
use bytes::Bytes;
use rookery_base::mutation::mutation;
use rookery_protocol::batch::RecordBatch;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::TopicIdPartition;
use rookery_replica::IsolationLevel;
use std::mem;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How much a fetch reads without sending it, before it responds or yields to other fetches.
const SKIPPED_BYTES_MAX: usize = 4 << 20;
/// The same limit as a duration: on a busy broker, decoding many small batches can outlast the
/// request.
const READ_TIME_MAX: Duration = Duration::from_secs(1);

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
        // The first batch may exceed `max_bytes` (KIP-74), up to the reserved memory.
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
    /// Acquires the records that fit into `space`. `None` if no record was acquired. An error after
    /// the first record is left to the next fetch.
    pub async fn run(slot: &'a Slot, request: &ShareFetch<'_>, space: &mut Space) -> Result<Option<Self>, RpcError> {
        let _turn = slot.reader.turn().await;
        let lock_ms = request.lock.map(|lock| i64::try_from(lock.as_millis()).unwrap_or(i64::MAX));
        let (fetch, isolation) = slot.with(|active| {
            slot.refresh(active, slot.context.now())?;
            slot.limit_memory(&mut active.records, active.coordinator_memory);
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
    pub fn send(mut self) -> Option<(TopicIdPartition, AcquiredBatches)> {
        let token = self.slot.with(|active| active.token).ok()?;
        let partition = self.slot.key.partition;
        let replicas = &self.slot.context.parts.replicas;
        replicas.traffic().sent(partition.topic_id, &self.batches);
        if let Some(replica) = replicas.partition(partition) {
            replica.meter.sent(self.batches.iter().map(|batch| batch.len()).sum());
        }
        self.is_sent = true;
        let acquired = AcquiredBatches {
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
        let began = Instant::now();
        while space.refused.is_none()
            && began.elapsed() < READ_TIME_MAX
            && let Some(from) = self.next_read()?
        {
            if let Some(cached) = self.slot.reader.decoded_at(from, self.isolation) {
                let batch = cached.compressed.as_ref().unwrap_or(&cached.plain);
                let is_hidden = false;
                self.take_batch(from, batch, Some(&cached), is_hidden, space).await?;
                continue;
            }
            let chunk = match current.take().filter(|chunk| chunk.batch_at(from).is_some()) {
                Some(chunk) => chunk,
                None if read_bytes >= space.used + SKIPPED_BYTES_MAX => break,
                None => {
                    let Some(chunk) = self.slot.read(from, self.isolation, space.reserved).await? else { break };
                    read_bytes += chunk.bytes;
                    chunk
                }
            };
            // Evidence: only the batch after a gap proves it. An empty read proves nothing.
            let batch = chunk.batch_at(from).ok_or(ErrorCode::OffsetNotAvailable)?;
            self.take_batch(from, batch, None, chunk.hides(batch), space).await?;
            current = Some(chunk);
        }
        Ok(())
    }

    fn next_read(&self) -> Result<Option<i64>, RpcError> {
        self.slot.with(|active| active.records.next_read(&self.fetch).filter(|from| *from < active.offsets.upper_bound))
    }

    /// Locks the available records of one batch and adds it to the response, trimmed to them if the
    /// whole batch does not fit or is mostly unused. A hidden batch (a marker or an aborted one)
    /// only advances the share-partition.
    async fn take_batch(
        &mut self,
        from: i64,
        batch: &RecordBatch,
        cached: Option<&DecodedBatch>,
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
        let mut fresh = if needs_decoding && cached.is_none() { Some(slot.decode(batch).await?) } else { None };
        let decoded = cached.or(fresh.as_ref());
        let described = LogBatch { records: decoded.map(|decoded| &decoded.records[..]), ..described };
        let whole = decoded.filter(|_| needs_plain).map_or(batch, |decoded| &decoded.plain).clone();
        let fits_whole = is_hidden || space.admit(whole.size());
        let (count, will_reread) = slot.with(|active| {
            let now = slot.context.now();
            let records = &mut active.records;
            records.observe(from, &described, now);
            let trimmed_bytes = decoded.map(|decoded| decoded.trimmed_bytes_max(records.most_acquirable(&self.fetch)));
            let fits = fits_whole || trimmed_bytes.is_some_and(|bytes| space.admit(bytes.min(whole.size())));
            let acquires = fits || mutation!(AcquireBeforeTrimming);
            let count = if acquires { records.acquire(&mut self.fetch, &described, now) } else { 0 };
            let has_more = described.record_count > count.max(1) as i32;
            (if fits { count } else { 0 }, has_more && records.will_reread(&described, count > 0))
        })?;
        if count > 0 {
            let trims = !fits_whole || is_worth_trimming(&whole, count);
            if trims && decoded.is_none() {
                // If decoding fails, the whole batch is sent.
                fresh = slot.decode(batch).await.ok();
            }
            let trimmed =
                cached.or(fresh.as_ref()).filter(|_| trims).map(|decoded| decoded.trim(self.fetch.acquired()));
            let bytes = trimmed.filter(|trimmed| trimmed.len() < whole.size()).unwrap_or_else(|| whole.into_bytes());
            space.used += bytes.len();
            self.batches.push(bytes);
        }
        if let Some(fresh) = fresh.filter(|_| will_reread) {
            slot.cache_decoded(fresh.detach(!needs_plain)?, self.isolation);
        } else if cached.is_some() && !will_reread {
            slot.reader.forget_decoded(header.last_offset());
        }
        Ok(())
    }
}

/// Keeps an error that stalls the share-partition, for operators.
fn note_read_error(slot: &Slot, error: Option<&RpcError>) -> Result<(), RpcError> {
    let error = error.filter(|error| matches!(error.code, ErrorCode::KafkaStorageError | ErrorCode::CorruptMessage));
    let previous = slot.with(|active| match error {
        Some(error) => active.read_error.replace(error.message.clone()),
        // The retry has not succeeded yet.
        None if active.download.is_some() => None,
        None => active.read_error.take(),
    })?;
    if let (None, Some(error)) = (previous, error) {
        tracing::warn!(group = %slot.key.group_id, partition = %slot.key.partition, %error, "a share fetch failed");
    }
    Ok(())
}
