//! Rewrites the newest segments of a manifest: drops the producers that a later *checkpoint* (the
//! log's state, stored with each segment) repeats, and merges small segments. A quiet partition
//! adds one with every flush.

use super::survey::Survey;
use super::transfer::Transfer;
use rookery_raft::ids::TopicIdPartition;
use rookery_remote::RemoteError;
use rookery_remote::manifest::Manifest;
use rookery_remote::segment::SegmentEntry;

/// A smaller checkpoint costs less than the requests of a rewrite, and waits for a merge.
const LARGE_CHECKPOINT_BYTES: u64 = 64 << 10;
/// The most bytes of batches that are rewritten to drop one byte of a checkpoint.
const REWRITE_RATIO: u64 = 4;
/// The fewest segments of a merge.
const RUN_MIN: usize = 8;
/// A merge yields at least this many times its largest input. So the number of times that a byte is
/// rewritten is logarithmic in the segment size.
const GROWTH: u64 = 4;

#[derive(Clone, Copy)]
struct Candidate {
    bytes: u64,
    max_timestamp: i64,
}

/// Drops superseded producers, and merges small segments. After an error, the manifest is still
/// valid.
pub async fn rewrite_tail(
    transfer: &Transfer,
    id: TopicIdPartition,
    survey: &Survey,
    manifest: &mut Manifest,
) -> Result<(), RemoteError> {
    // Evidence: each replacement is made of verified downloads, and the last segment keeps all
    // producers.
    let generation = survey.generation;
    let old_end = survey.pointer.map(|pointer| pointer.end);
    let end = manifest.end();
    let mut superseded = manifest.recent().to_vec();
    superseded.retain(|entry| {
        entry.end < end
            && (Some(entry.end) == old_end || entry.id.generation == generation)
            && has_large_checkpoint(entry)
    });
    for entry in superseded {
        if let Some(copy) = transfer.without_idle_producers(id, generation, &entry).await? {
            manifest.replace(&transfer.bucket, generation, &entry, vec![copy]).await?;
        }
    }

    let recent = manifest.recent();
    let candidate = |entry: &SegmentEntry| {
        // The next upload drops this checkpoint, so it must not prevent the merge.
        let temporary = if entry.end == end && has_large_checkpoint(entry) { entry.checkpoint_bytes() } else { 0 };
        Candidate { bytes: entry.object_bytes() - temporary, max_timestamp: entry.max_timestamp }
    };
    let candidates: Vec<Candidate> = recent.iter().map(candidate).collect();
    let Some(start) = run_start(&candidates, transfer.segment_bytes as u64, survey.merge_span_ms) else {
        return Ok(());
    };
    let mut merged = transfer.merge(id, generation, &recent[start..]).await?;
    merged.max_timestamp = recent[start..].iter().map(|entry| entry.max_timestamp).fold(-1, i64::max);
    manifest.replace_tail(merged)
}

fn has_large_checkpoint(entry: &SegmentEntry) -> bool {
    entry.checkpoint_bytes() > LARGE_CHECKPOINT_BYTES.max(entry.bytes / REWRITE_RATIO)
}

/// The index from which to merge `segments`, if any.
///
/// Retention removes whole segments, so the result spans at most `span_ms`. Only the preceding
/// segment shows when a segment begins, so the first one is never merged.
fn run_start(segments: &[Candidate], bytes_max: u64, span_ms: i64) -> Option<usize> {
    let mut oldest = segments.last()?.max_timestamp;
    let mut newest = oldest;
    let mut total = 0u64;
    let mut largest = 0;
    let mut start = None;
    for index in (1..segments.len()).rev() {
        total = total.saturating_add(segments[index].bytes);
        largest = segments[index].bytes.max(largest);
        oldest = oldest.min(segments[index - 1].max_timestamp);
        newest = newest.max(segments[index - 1].max_timestamp);
        if total > bytes_max || newest.saturating_sub(oldest) > span_ms {
            break;
        }
        if segments.len() - index >= RUN_MIN && largest <= total / GROWTH {
            start = Some(index);
        }
    }
    start
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trickle_is_rewritten_a_few_times_and_within_both_limits() {
        // One byte per millisecond, so a segment's size is also its span.
        for (bytes_max, span_ms, count_max) in [(1 << 20, 1 << 20, 30), (200, 1 << 20, 100), (1 << 20, 200, 100)] {
            let mut segments = Vec::new();
            let mut rewritten = 0;
            for max_timestamp in 0..10_000 {
                segments.push(Candidate { bytes: 1, max_timestamp });
                if let Some(start) = run_start(&segments, bytes_max, span_ms) {
                    let bytes: u64 = segments.drain(start..).map(|segment| segment.bytes).sum();
                    assert!(bytes <= bytes_max.min(span_ms as u64));
                    segments.push(Candidate { bytes, max_timestamp });
                    rewritten += bytes;
                }
            }
            assert!(segments.len() <= count_max, "{} segments", segments.len());
            assert!(rewritten <= 60_000, "{rewritten} bytes");
        }
    }
}
