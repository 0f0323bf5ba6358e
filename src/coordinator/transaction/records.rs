//! The records of `__transaction_state`: Kafka's `TransactionLogKey` and `TransactionLogValue`.
//!
//! Values are written in version 1 and read in versions 0 and 1.

use super::types::{Producer, TransactionMetadata, TransactionState, TransactionVersion};
use crate::{CoordinatorRecord, DecodeError};
use bytes::{Buf, Bytes};
use rookery_base::mutation::mutation;
use rookery_protocol::codec::{Decoder, Encoder};
use rookery_protocol::messages::Message;
use rookery_protocol::messages::data::transaction_log_value::PartitionsSchema;
use rookery_protocol::messages::data::{TransactionLogKey, TransactionLogValue, Versioned};
use rookery_raft::ids::{TopicName, TopicPartition};
use std::sync::Arc;

const RECORD_TYPE: i16 = 0;
const VALUE_VERSION: i16 = 1;
const BOUNDED: &str = "ids and topic names were checked with the request";
/// The longest transactional id that a key can hold.
pub(super) const ID_BYTES_MAX: usize = i16::MAX as usize;
/// What a key holds besides the id: the record type and the id's length.
pub(super) const KEY_OVERHEAD_BYTES: usize = 4;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionChange {
    pub id: Arc<str>,
    /// `None` if the id has expired.
    pub value: Option<TransactionMetadata>,
}

pub(super) fn encode(change: &TransactionChange) -> CoordinatorRecord {
    CoordinatorRecord { key: encode_key(&change.id), value: change.value.as_ref().map(encode_value) }
}

pub(super) fn encode_key(id: &str) -> Bytes {
    let mut key = Encoder::new();
    key.i16(RECORD_TYPE);
    TransactionLogKey { transactional_id: id.into() }.encode(0, &mut key).expect(BOUNDED);
    key.into_bytes()
}

fn encode_value(metadata: &TransactionMetadata) -> Bytes {
    let topics = metadata.partitions_by_topic().into_iter();
    let topics = topics.map(|(topic, partition_ids)| PartitionsSchema { topic: (&**topic).into(), partition_ids });
    let value = TransactionLogValue {
        producer_id: metadata.producer.id,
        producer_epoch: metadata.producer.epoch,
        transaction_timeout_ms: metadata.timeout_ms,
        transaction_status: metadata.state as i8,
        transaction_partitions: (metadata.state != TransactionState::Empty).then(|| topics.collect()),
        transaction_last_update_timestamp_ms: metadata.update_unix_ms,
        transaction_start_timestamp_ms: metadata.start_unix_ms,
        previous_producer_id: metadata.previous_producer_id.unwrap_or(-1),
        next_producer_id: if mutation!(ForgetNextProducerId) { -1 } else { metadata.next_producer_id.unwrap_or(-1) },
        // Kafka also stores 0 for every client of the old protocol.
        client_transaction_version: if metadata.version == TransactionVersion::V2 { 2 } else { 0 },
        ..Default::default()
    };
    value.to_versioned_bytes(VALUE_VERSION).expect(BOUNDED)
}

/// `None` for a record type that this version does not know.
pub(super) fn decode(record: &CoordinatorRecord) -> Result<Option<TransactionChange>, DecodeError> {
    let mut key = Decoder::new(record.key.clone());
    if key.i16().map_err(malformed)? != RECORD_TYPE {
        return Ok(None);
    }
    let id = TransactionLogKey::decode(0, &mut key).map_err(malformed)?.transactional_id;
    Ok(Some(TransactionChange { id: Arc::from(&*id), value: record.value.clone().map(decode_value).transpose()? }))
}

fn decode_value(bytes: Bytes) -> Result<TransactionMetadata, DecodeError> {
    let version = bytes.clone().try_get_i16().map_err(malformed)?;
    if !TransactionLogValue::VERSIONS.contains(&version) {
        return Err(DecodeError::UnknownVersion { record_type: RECORD_TYPE, version });
    }
    let (_, value) = TransactionLogValue::from_versioned_bytes(bytes).map_err(malformed)?;
    if value.producer_id < 0 || value.producer_epoch < 0 {
        return Err(malformed("negative producer id or epoch"));
    }
    let state = TransactionState::ALL.into_iter().find(|state| *state as i8 == value.transaction_status);
    let partitions = value.transaction_partitions.into_iter().flatten().flat_map(|stored| {
        let topic = TopicName::from(&*stored.topic);
        stored.partition_ids.into_iter().map(move |partition| TopicPartition { topic: topic.clone(), partition })
    });
    Ok(TransactionMetadata {
        producer: Producer { id: value.producer_id, epoch: value.producer_epoch },
        previous_producer_id: Some(value.previous_producer_id).filter(|id| *id >= 0),
        next_producer_id: Some(value.next_producer_id).filter(|id| *id >= 0),
        timeout_ms: value.transaction_timeout_ms,
        state: state.ok_or_else(|| malformed("unknown transaction state"))?,
        partitions: Arc::new(partitions.collect()),
        start_unix_ms: value.transaction_start_timestamp_ms,
        update_unix_ms: value.transaction_last_update_timestamp_ms,
        version: TransactionVersion::new(value.client_transaction_version >= 2),
    })
}

fn malformed(reason: impl ToString) -> DecodeError {
    DecodeError::Malformed { record_type: RECORD_TYPE, reason: reason.to_string() }
}
