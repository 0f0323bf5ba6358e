//! Decides whether the records of a manifest in the bucket, below an offset, are this replica's
//! own, or come from a history that a rollback has abandoned.
//!
//! A partition's *pointer* is its entry in the cluster metadata that names its manifest (its list
//! of segments) in the bucket.
//!
//! After a rollback, offsets and leader epochs are used again, and a rollback to a disk snapshot
//! leaves no trace. So the segment before the offset is downloaded, and compared with each
//! *witness*, which is anything that the replica still knows of those records:
//!
//! | witness | confirms if | refutes if |
//! |---|---|---|
//! | leader epochs | never | a batch has another |
//! | the local batch before the offset | it has the same bytes | it has not |
//! | the local batch at the offset | it has the same bytes | it has not, although it was uploaded |
//! | the producers' last batches | the segment ends with one | one differs |
//! | the lost pointer | its size and highest timestamp match | they cannot be those of its records |
//!
//! Histories never join again, so two that share a batch share all before it.

use super::on_disk;
use super::transfer::Transfer;
use crate::error::TieringError;
use bytes::Bytes;
use rookery_protocol::batch::RecordBatchHeader;
use rookery_raft::ids::LeaderEpoch;
use rookery_raft::tiering::{ObjectId, RemotePointer};
use rookery_remote::intact;
use rookery_remote::manifest::Manifest;
use rookery_remote::segment::{self, SegmentEntry};
use rookery_storage::{ExportedRange, PartitionLog, ReadLimit, StorageError};
use std::collections::BTreeMap;
use std::sync::Arc;

/// What the witnesses show. One that refutes outweighs all that confirm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Evidence {
    /// The leader epochs agree, and no other witness has these offsets.
    Consistent,
    Confirmed,
    Refuted,
}

/// A manifest's records below an offset, which no witness refutes.
pub struct Prefix {
    /// Its last segment may extend beyond `end`.
    pub manifest: Manifest,
    pub end: i64,
    pub evidence: Evidence,
    pub last_batch: RecordBatchHeader,
}

/// One segment, as compared at one offset.
#[derive(Clone, Copy)]
struct Comparison {
    /// Describes the batches below the offset.
    entry: SegmentEntry,
    /// `None` unless a batch ends at the offset.
    last_batch: Option<RecordBatchHeader>,
    /// Whether all batches have timestamps. Without them, a manifest has the time of the upload.
    has_timestamps: bool,
    compaction_basis: i64,
    /// The evidence from the batches below the offset.
    below: Evidence,
    /// The evidence from the batch at the offset.
    at: Evidence,
}

pub struct Lineage<'a> {
    transfer: &'a Transfer,
    log: &'a Arc<PartitionLog>,
    pointer: Option<RemotePointer>,
    compacted: bool,
    /// Most manifests of a folder share their segments. `None` for a lost one.
    compared: BTreeMap<(ObjectId, i64), Option<Comparison>>,
}

impl<'a> Lineage<'a> {
    pub fn new(
        transfer: &'a Transfer,
        log: &'a Arc<PartitionLog>,
        pointer: Option<RemotePointer>,
        compacted: bool,
    ) -> Self {
        Self { transfer, log, pointer, compacted, compared: BTreeMap::new() }
    }

    /// The records of `whole` below `end`, or `None` if they are refuted or unreadable. `whole`
    /// must have the offset before `end`.
    pub async fn prefix(&mut self, whole: &Manifest, end: i64) -> Result<Option<Prefix>, TieringError> {
        let bucket = &self.transfer.bucket;
        let mut manifest = whole.clone();
        let Some(last) = intact(manifest.truncate(bucket, end).await)? else { return Ok(None) };
        let Some(compared) = self.compare(last, end).await? else { return Ok(None) };
        let Some(last_batch) = compared.last_batch else { return Ok(None) };
        let mut evidence = compared.below;
        if let Some(pointer) = self.pointer.filter(|pointer| end <= pointer.end) {
            let mut shortened = manifest.clone();
            shortened.shorten_last(compared.entry)?;
            if intact(shortened.trim(bucket, pointer.log_start).await)?.is_none() {
                return Ok(None);
            }
            let found = shortened.pointer(pointer.manifest);
            // A later upload may lack values that records beyond `end` have superseded.
            if self.compacted && (found.bytes != pointer.bytes || compared.compaction_basis > end) {
                return Ok(None);
            }
            evidence = evidence.max(by_pointer(&pointer, &found, compared.has_timestamps));
        }
        if evidence == Evidence::Consistent
            && end < whole.end()
            && let Some(next) = intact(whole.segment_at(bucket, end).await)?
            && let Some(next) = self.compare(next, end).await?
        {
            // Beyond the pointer, the histories may part exactly here.
            let was_uploaded = self.pointer.is_some_and(|pointer| end < pointer.end);
            if was_uploaded || next.at == Evidence::Confirmed {
                evidence = next.at;
            }
        }
        Ok((evidence != Evidence::Refuted).then_some(Prefix { manifest, end, evidence, last_batch }))
    }

    async fn compare(&mut self, entry: SegmentEntry, end: i64) -> Result<Option<Comparison>, TieringError> {
        if let Some(known) = self.compared.get(&(entry.id, end)) {
            return Ok(*known);
        }
        let log = self.log.clone();
        // A log that lacks the pointer's end is about to be replaced, and may have diverged.
        let lacks_end = self.pointer.is_some_and(|pointer| {
            pointer.end == end && (log.offsets().log_end < end || log.epoch_of(end - 1) != Some(pointer.last_epoch))
        });
        let is_witness = !lacks_end && !self.compacted;
        let _memory = self.transfer.reserve(entry.bytes as usize).await;
        let compared = match intact(segment::read(&self.transfer.bucket, log.topic_id_partition(), &entry).await)? {
            Some(range) => Some(on_disk(move || compare(is_witness.then_some(&*log), entry, &range, end)).await??),
            None => None,
        };
        self.compared.insert((entry.id, end), compared);
        Ok(compared)
    }
}

/// Compares a downloaded segment with the log at offset `end`. **Blocks.**
fn compare(
    log: Option<&PartitionLog>,
    mut entry: SegmentEntry,
    range: &ExportedRange,
    end: i64,
) -> Result<Comparison, StorageError> {
    let headers: Vec<_> = range.batches.iter().map_while(|batch| RecordBatchHeader::parse(batch).ok()).collect();
    let kept = &headers[..headers.partition_point(|header| header.last_offset() < end)];
    let last_batch = kept.last().copied().filter(|last| last.next_offset() == end);
    if let Some(last) = last_batch.filter(|_| end < entry.end) {
        entry.end = end;
        entry.last_epoch = LeaderEpoch(last.partition_leader_epoch);
        entry.bytes = kept.iter().map(|header| header.size() as u64).sum();
        entry.max_timestamp = kept.iter().map(|header| header.max_timestamp).fold(-1, i64::max);
    }
    let mut below = Evidence::Consistent;
    let mut at = Evidence::Consistent;
    if let Some(log) = log {
        if last_batch.is_some() {
            let by_content = by_local_batch(log, end - 1, &range.batches[kept.len() - 1])?;
            below = by_content.max(by_epochs(log, kept, end)).max(by_producers(log, kept, end));
        }
        if let Some(batch) = range.batches.get(kept.len()) {
            at = by_local_batch(log, end, batch)?;
        }
    }
    let has_timestamps = kept.iter().all(|header| header.max_timestamp >= 0);
    let compaction_basis = range.checkpoint.compaction_basis();
    Ok(Comparison { entry, last_batch, has_timestamps, compaction_basis, below, at })
}

fn by_epochs(log: &PartitionLog, headers: &[RecordBatchHeader], end: i64) -> Evidence {
    let epochs = log.epochs();
    let differs = |header: &RecordBatchHeader| {
        epochs.epoch_of(header.last_offset()).is_some_and(|own| own.0 != header.partition_leader_epoch)
    };
    if epochs.epoch_of(end - 1).is_none() || headers.iter().any(differs) {
        return Evidence::Refuted;
    }
    Evidence::Consistent
}

/// What the local batch at `offset` shows about `remote`. **Blocks.**
fn by_local_batch(log: &PartitionLog, offset: i64, remote: &Bytes) -> Result<Evidence, StorageError> {
    let log_end = log.offsets().log_end;
    if !(log.local_start()..log_end).contains(&offset) {
        return Ok(Evidence::Consistent);
    }
    match log.read(offset, log_end, ReadLimit { max_bytes: 0, at_least_one: true }) {
        Ok(read) if read.batches.first() == Some(remote) => Ok(Evidence::Confirmed),
        Ok(_) => Ok(Evidence::Refuted),
        Err(StorageError::Corrupt(_) | StorageError::NoIntactCopy(_)) => Ok(Evidence::Consistent),
        Err(error) => Err(error),
    }
}

fn by_producers(log: &PartitionLog, headers: &[RecordBatchHeader], end: i64) -> Evidence {
    let mut evidence = Evidence::Consistent;
    for (id, producer) in log.producers().producers() {
        for own in &producer.batches {
            let found = headers.get(headers.partition_point(|header| header.last_offset() < own.last_offset));
            // Compaction may have removed the batch, or some of its records.
            let is_whole = |it: &&RecordBatchHeader| i64::from(it.records_count) == it.next_offset() - it.base_offset;
            let Some(found) = found.filter(is_whole).filter(|it| it.base_offset <= own.last_offset) else { continue };
            let remote = (found.producer_id, found.base_sequence, found.last_offset(), found.max_timestamp);
            if remote != (*id, own.first_sequence, own.last_offset, own.timestamp) {
                return Evidence::Refuted;
            }
            if found.next_offset() == end {
                evidence = Evidence::Confirmed;
            }
        }
    }
    evidence
}

/// What the lost pointer `own` shows. `found` describes the offsets of `own`, or some of them.
fn by_pointer(own: &RemotePointer, found: &RemotePointer, has_timestamps: bool) -> Evidence {
    let has_end = found.end == own.end;
    let has_all = has_end && found.log_start == own.log_start;
    let is_same_time = found.max_timestamp == own.max_timestamp;
    let is_other_time = has_timestamps && !is_same_time && (has_all || found.max_timestamp > own.max_timestamp);
    // Otherwise the sizes may count different batches below the log start.
    let is_other_size = has_all && own.log_start == 0 && found.bytes != own.bytes;
    if is_other_time || is_other_size || (has_end && found.last_epoch != own.last_epoch) {
        Evidence::Refuted
    } else if has_all && is_same_time && found.bytes == own.bytes {
        Evidence::Confirmed
    } else {
        Evidence::Consistent
    }
}
