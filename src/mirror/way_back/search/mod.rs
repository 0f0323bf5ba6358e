//! Translates a group's offset for a *return*, which produces local records back to a mirror's
//! source at other offsets. It reads both logs between two *anchors*: pairs of a local and a source
//! offset that are known to correspond.
//!
//! It counts the unread records up to the next anchor here, and goes back by as many returned
//! records on the source. Every doubt moves the result down: a removed offset counts as a record
//! here and as none on the source, where only the return's current producer id counts.
//!
//! After a doubt, the result moves up again to the first record that equals an unread one. That can
//! pass a record which compaction has removed here, and which the group would not get here either.

#[cfg(test)]
mod tests;

use super::checkpoint::{Span, Translation};
use crate::comparison::Side;
use crate::reader::{BatchReader, Log, decompress, invalid, is_complete};
use rookery_client::IsolationLevel::ReadCommitted;
use rookery_protocol::batch::{RecordBatch, RecordRef, TimestampType};
use rookery_replica::Decompressors;
use siphasher::sip::SipHasher13;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};
use std::ops::Range;

/// A step back covers this many offsets more than it needs records, for markers and aborted ones.
const SLACK_MIN: usize = 16;
const SLACK_MAX: usize = 1 << 16;
/// The memory for one entry of [`UnreadRecords::records`].
pub(super) const FINGERPRINT_BYTES: usize = 32;

pub(super) struct Search<'a> {
    pub local: &'a dyn Log,
    pub source: &'a dyn Log,
    pub decompressors: &'a Decompressors,
    pub producer_id: i64,
    pub fingerprints_max: usize,
}

/// The returned records in a range of the source.
#[derive(Default)]
struct Window {
    count: i64,
    first_offsets: Vec<i64>,
    /// Below this offset, returned records may be missing from the count.
    certain_from: i64,
    log_start: i64,
}

/// The first unread records of a span.
struct UnreadRecords {
    /// The hash and the timestamp of each.
    records: BTreeSet<(u64, i64)>,
    has_more: bool,
}

impl Search<'_> {
    /// Translates the start of each span, and returns the results by local offset. `spans` must be
    /// in ascending order.
    pub async fn translate(&self, spans: &[Span]) -> Result<BTreeMap<i64, Translation>, String> {
        let mut found: BTreeMap<i64, Translation> = BTreeMap::new();
        for span in spans.iter().rev() {
            let mut span = span.clone();
            // An exact translation is a nearer anchor.
            if let Some((&local, above)) = found.range(span.unread.clone()).find(|(_, above)| above.is_exact) {
                span.unread.end = local;
                span.source.end = above.offset;
            }
            found.insert(span.unread.start, self.translate_one(span).await?);
        }
        Ok(found)
    }

    async fn translate_one(&self, span: Span) -> Result<Translation, String> {
        let local_error = |error: String| Side::Local.failed(&error);
        let source_error = |error: String| Side::Source.failed(&error);
        let (count, is_certain) = self.count_unread(&span.unread).await.map_err(local_error)?;
        let mut found = self.go_back(&span.source, count).await.map_err(source_error)?;
        found.is_exact &= is_certain;
        if !found.is_exact
            && let Some(unread) = self.read_unread(&span.unread).await.map_err(local_error)?
        {
            found.offset = self.skip_read(found.offset..span.source.end, &unread).await.map_err(source_error)?;
        }
        Ok(found)
    }

    /// The most records that can have returned from `range`, and whether all are still here.
    async fn count_unread(&self, range: &Range<i64>) -> Result<(i64, bool), String> {
        let mut reader = BatchReader::new(self.local, range.clone(), ReadCommitted);
        let mut count = range.end - range.start;
        while let Some(read) = reader.next().await? {
            if !read.is_visible {
                let offsets = overlap(&read.batch, range);
                count -= offsets.end - offsets.start;
            }
        }
        Ok((count, !reader.has_gaps && reader.log_start <= range.start))
    }

    /// The offset from which `range` has `count` returned records, or its start if it has fewer.
    async fn go_back(&self, range: &Range<i64>, mut count: i64) -> Result<Translation, String> {
        if count == 0 {
            return Ok(Translation { offset: range.end, is_exact: true });
        }
        let mut rest = range.clone();
        let mut slack = SLACK_MIN;
        let mut certain_from = 0;
        while !rest.is_empty() {
            let start = (rest.end - count).saturating_sub(slack as i64).max(rest.start);
            let window = self.read_window(start..rest.end, slack + 1).await?;
            certain_from = window.certain_from.max(certain_from);
            if let Ok(surplus) = usize::try_from(window.count - count) {
                let offset = *window.first_offsets.get(surplus).ok_or("the log has more records than offsets")?;
                return Ok(Translation { offset, is_exact: offset >= certain_from });
            }
            count -= window.count;
            rest = rest.start.max(window.log_start)..start;
            slack = (slack * 4).min(SLACK_MAX);
        }
        Ok(Translation { offset: range.start, is_exact: false })
    }

    async fn read_window(&self, range: Range<i64>, offsets_max: usize) -> Result<Window, String> {
        let mut reader = BatchReader::new(self.source, range.clone(), ReadCommitted);
        let mut window = Window::default();
        let mut position = range.start;
        while let Some(read) = reader.next().await? {
            let offsets = overlap(&read.batch, &(position..range.end));
            if offsets.start > position {
                window.certain_from = offsets.start;
            }
            position = offsets.end;
            if !read.is_visible || !read.batch.header().is_transactional() {
                continue;
            }
            let is_own = read.batch.header().producer_id == self.producer_id;
            let mut add = |offsets: Range<i64>| {
                window.count += offsets.end - offsets.start;
                window.first_offsets.extend(offsets.take(offsets_max - window.first_offsets.len()));
            };
            if is_own && is_complete(&read.batch) {
                add(offsets);
                continue;
            }
            if is_own {
                self.visit(&read.batch, &offsets, |offset, _| add(offset..offset + 1)).await?;
            }
            window.certain_from = position;
        }
        if position < range.end {
            window.certain_from = range.end;
        }
        Ok(Window { log_start: reader.log_start, ..window })
    }

    /// Hashes the first records of `range`. `None` if retention has deleted some of them, which the
    /// source may still have.
    async fn read_unread(&self, range: &Range<i64>) -> Result<Option<UnreadRecords>, String> {
        let mut reader = BatchReader::new(self.local, range.clone(), ReadCommitted);
        let mut unread = UnreadRecords { records: BTreeSet::new(), has_more: false };
        while !unread.has_more
            && let Some(read) = reader.next().await?
        {
            if !read.is_visible {
                continue;
            }
            let add = |_, record: &RecordRef<'_>| {
                unread.has_more = unread.records.len() >= self.fingerprints_max;
                if !unread.has_more {
                    unread.records.insert((hash(record), record.timestamp(read.batch.header())));
                }
            };
            self.visit(&read.batch, range, add).await?;
        }
        Ok((reader.log_start <= range.start).then_some(unread))
    }

    /// The offset after the leading records of `range` that differ from all unread ones.
    async fn skip_read(&self, range: Range<i64>, unread: &UnreadRecords) -> Result<i64, String> {
        let mut reader = BatchReader::new(self.source, range.clone(), ReadCommitted);
        let mut position = range.start;
        let mut absent = 0;
        let mut has_stopped = false;
        while !has_stopped && let Some(read) = reader.next().await? {
            if !read.is_visible {
                continue;
            }
            let header = read.batch.header();
            let skip = |offset: i64, record: &RecordRef<'_>| {
                if has_stopped {
                    return;
                }
                let hash = hash(record);
                let is_unread = if header.timestamp_type() == TimestampType::CreateTime {
                    unread.records.contains(&(hash, record.timestamp(header)))
                } else {
                    unread.records.range((hash, i64::MIN)..=(hash, i64::MAX)).next().is_some()
                };
                // The offsets without a record may have held all the unread ones that are known.
                absent += offset - position;
                has_stopped = is_unread || (unread.has_more && absent >= unread.records.len() as i64);
                if !has_stopped {
                    position = offset + 1;
                }
            };
            self.visit(&read.batch, &range, skip).await?;
        }
        // Unread records that are missing without a gap were changed, so they may have been passed.
        Ok(if has_stopped || unread.records.is_empty() || reader.has_gaps { position } else { range.start })
    }

    /// Calls `visit` for each record in `range`, with its offset.
    async fn visit(
        &self,
        batch: &RecordBatch,
        range: &Range<i64>,
        mut visit: impl FnMut(i64, &RecordRef<'_>),
    ) -> Result<(), String> {
        let plain = decompress(self.decompressors, batch).await?;
        for record in batch.walk(&plain) {
            let record = record.map_err(|error| invalid(batch.base_offset(), &error))?;
            let offset = record.offset(batch.header());
            if range.contains(&offset) {
                visit(offset, &record);
            }
        }
        Ok(())
    }
}

fn overlap(batch: &RecordBatch, range: &Range<i64>) -> Range<i64> {
    batch.base_offset().max(range.start)..batch.next_offset().min(range.end)
}

/// Hashes a record's key, value and headers. A collision only makes a group read records again.
fn hash(record: &RecordRef<'_>) -> u64 {
    let mut hasher = SipHasher13::new();
    (record.key, record.value).hash(&mut hasher);
    record.headers.for_each(|header| header.hash(&mut hasher));
    hasher.finish()
}
