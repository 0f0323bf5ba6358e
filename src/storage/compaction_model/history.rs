//! The log as it would be without compaction, including what lies below its start.

use super::checks::records_of;
use crate::producer_state::ProducerState;
use rookery_protocol::batch::{Record, RecordBatch, TransactionMarker};
use std::rc::Rc;

pub(super) struct Entry {
    pub batch: RecordBatch,
    pub records: Vec<Record>,
    pub marker: Option<TransactionMarker>,
}

#[derive(Clone, Default)]
pub(super) struct History {
    pub batches: Vec<Rc<Entry>>,
    pub producers: ProducerState,
    pub log_start: i64,
    pub log_end: i64,
}

impl History {
    pub fn push(&mut self, batch: RecordBatch) {
        self.log_end = batch.next_offset();
        self.producers.replay(batch.header(), 0);
        let marker = TransactionMarker::parse(batch.bytes());
        self.batches.push(Rc::new(Entry { records: records_of(&batch), marker, batch }));
    }

    pub fn truncate(&mut self, end: i64) {
        self.batches.retain(|entry| entry.batch.last_offset() < end);
        self.log_end = end;
        self.producers = ProducerState::default();
        self.batches.iter().for_each(|entry| self.producers.replay(entry.batch.header(), 0));
    }

    /// A producer's epoch and next sequence.
    pub fn next_of(&self, producer_id: i64) -> (i16, i32) {
        let Some(entry) = self.producers.producers().get(&producer_id) else { return (0, 0) };
        (entry.epoch, entry.batches.back().map_or(0, |batch| batch.last_sequence + 1))
    }

    /// The last stable offset, and the committed records between the log start and it.
    pub fn committed(&self, high_watermark: i64) -> (i64, Vec<&Record>) {
        let replicated = &self.batches[..self.batches.partition_point(|e| e.batch.last_offset() < high_watermark)];
        let mut records = Vec::new();
        for (index, entry) in replicated.iter().enumerate().filter(|(_, entry)| entry.marker.is_none()) {
            let header = entry.batch.header();
            if header.is_transactional() {
                let mut markers = replicated[index..].iter().filter_map(|later| later.marker);
                match markers.find(|marker| marker.producer_id == header.producer_id) {
                    None => return (header.base_offset.max(self.log_start), records),
                    Some(marker) if !marker.committed => continue,
                    Some(_) => {}
                }
            }
            records.extend(entry.records.iter().filter(|record| record.offset >= self.log_start));
        }
        (high_watermark, records)
    }
}
