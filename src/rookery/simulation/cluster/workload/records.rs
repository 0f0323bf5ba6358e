//! Decodes fetched batches, and finds the aborted records as Kafka's consumers do.

use rookery_protocol::batch::{ControlRecordType, RecordBatches};
use rookery_protocol::messages::fetch::PartitionData;
use rookery_testing::invariants::Value;
use std::collections::BTreeSet;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::simulation::cluster) enum Content {
    Plain(Value),
    /// A record of a transaction that the response does not list as aborted.
    Transactional(Value),
    Aborted(Value),
    Marker,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::simulation::cluster) struct FetchedRecord {
    pub offset: i64,
    pub leader_epoch: i32,
    pub content: Content,
}

/// All records of the batches. The first ones may lie below the fetch offset.
pub(in crate::simulation::cluster) fn fetched_records(data: PartitionData) -> Vec<FetchedRecord> {
    let mut upcoming = data.aborted_transactions.unwrap_or_default();
    let mut aborting = BTreeSet::new();
    let mut records = Vec::new();
    for batch in RecordBatches::new(data.records.unwrap_or_default().into_bytes()) {
        let batch = batch.expect("the broker returns whole batches");
        let header = batch.header();
        let begun = upcoming.extract_if(.., |aborted| aborted.first_offset <= batch.last_offset());
        aborting.extend(begun.map(|aborted| aborted.producer_id));
        for record in batch.records(1 << 20).expect("the batch is valid") {
            let record = record.expect("the record is valid");
            let content = if header.is_control() {
                if record.key.and_then(|key| ControlRecordType::from_key(&key)) == Some(ControlRecordType::Abort) {
                    aborting.remove(&header.producer_id);
                }
                Content::Marker
            } else {
                let value = Value::from_be_bytes(record.value.unwrap_or_default()[..].try_into().expect("a number"));
                if aborting.contains(&header.producer_id) {
                    Content::Aborted(value)
                } else if header.is_transactional() {
                    Content::Transactional(value)
                } else {
                    Content::Plain(value)
                }
            };
            records.push(FetchedRecord { offset: record.offset, leader_epoch: header.partition_leader_epoch, content });
        }
    }
    records
}
