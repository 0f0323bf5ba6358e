//! Decides which batches from a mirror's source can be appended, and whether two are copies of one.
//! It reads only headers: the log checks each CRC as it appends.

use rookery_protocol::batch::{BatchError, RecordBatchHeader};
use rookery_raft::mirror::{REPORTED_EPOCHS_MAX, SourceEpoch};

/// The leading batches of a response that can be appended now.
#[derive(Debug, Default, PartialEq)]
pub struct Prefix {
    pub bytes: usize,
    pub last: Option<RecordBatchHeader>,
    /// To commit before the batches after the prefix are appended.
    pub new_epochs: Vec<SourceEpoch>,
}

/// The highest source epoch up to `offset`. Only increases are stored, so the batch at `offset` may
/// have a lower one. Entries above `offset` do not count: their batches may never have arrived.
pub fn epoch_at(epochs: &[SourceEpoch], offset: i64) -> Option<i32> {
    epochs.iter().rev().find(|entry| entry.start_offset <= offset).map(|entry| entry.epoch)
}

/// The batches of a response to append now. The prefix ends before a partial or invalid batch,
/// which then comes first in the next response.
pub fn appendable_prefix(mut records: &[u8], high_watermark: i64, epochs: &[SourceEpoch]) -> Prefix {
    let mut prefix = Prefix::default();
    let mut next_offset = 0;
    while prefix.new_epochs.len() < REPORTED_EPOCHS_MAX
        && let Ok(header) = whole_batch(records)
        && header.base_offset >= next_offset
        && header.next_offset() <= high_watermark
    {
        let known = if prefix.new_epochs.is_empty() { epochs } else { &prefix.new_epochs[..] };
        let epoch = header.partition_leader_epoch;
        if epoch > epoch_at(known, header.base_offset).unwrap_or(-1) {
            prefix.new_epochs.push(SourceEpoch { epoch, start_offset: header.base_offset });
        }
        if prefix.new_epochs.is_empty() {
            prefix.bytes += header.size();
            prefix.last = Some(header);
        }
        next_offset = header.next_offset();
        records = &records[header.size()..];
    }
    prefix
}

/// Whether whole batches have a record for every offset from `offset` on. Then no cleaner has
/// removed a tombstone or a marker among them.
pub fn has_no_gap(mut batches: &[u8], mut offset: i64) -> bool {
    while let Ok(header) = whole_batch(batches)
        && header.base_offset == offset
        && header.records_count > header.last_offset_delta
    {
        offset = header.next_offset();
        batches = &batches[header.size()..];
    }
    batches.is_empty()
}

/// The header of the first batch, if `records` has all of its bytes.
pub fn whole_batch(records: &[u8]) -> Result<RecordBatchHeader, BatchError> {
    let header = RecordBatchHeader::parse(records)?;
    if header.size() > records.len() {
        return Err(BatchError::Truncated { needed: header.size(), actual: records.len() });
    }
    Ok(header)
}

/// Whether both can be copies of one batch, after either cluster's cleaner has rewritten its copy.
pub fn have_same_origin(a: &RecordBatchHeader, b: &RecordBatchHeader) -> bool {
    let identity =
        |h: &RecordBatchHeader| (h.base_offset, h.last_offset_delta, h.producer_id, h.producer_epoch, h.base_sequence);
    // Compaction only removes records, so it can lower a batch's greatest timestamp, not raise it.
    let has_all_records = |h: &RecordBatchHeader| h.records_count > h.last_offset_delta;
    identity(a) == identity(b)
        && match (has_all_records(a), has_all_records(b)) {
            (true, true) => a.crc == b.crc || (has_new_header(a, b) && a.max_timestamp == b.max_timestamp),
            (true, false) => b.max_timestamp <= a.max_timestamp,
            (false, true) => a.max_timestamp <= b.max_timestamp,
            (false, false) => true,
        }
}

/// Whether a cleaner has changed a header. Rookery's clears the flag of committed transactions.
pub fn has_new_header(a: &RecordBatchHeader, b: &RecordBatchHeader) -> bool {
    a.is_transactional() != b.is_transactional() || a.has_delete_horizon() || b.has_delete_horizon()
}

/// Whether the batch may be an empty placeholder for a gap, which the other cluster need not have.
pub fn is_filler(header: &RecordBatchHeader) -> bool {
    header.records_count == 0 && !header.has_producer_id()
}
