//! Version 1 of the replication messages. It prefixes a version 0 message with the sender's
//! *compaction state* of some partitions: how far their logs are cleaned (`partition/horizon.rs`).
//!
//! A partition that is not listed has the default state, and a message that lists none is sent as
//! version 0. Only a cleaner changes a default state, and none runs before `metadata.version` 3 is
//! finalized. So a node that reads only version 0 never receives version 1.

use super::{MessageError, PARTITION_LEN, Reader, count, put_id};
use bytes::{BufMut, Bytes, BytesMut};
use rookery_raft::ids::TopicIdPartition;
use rookery_storage::CompactionState;
use std::collections::BTreeMap;

const VERSION: u8 = 1;
const ENTRY_LEN: usize = PARTITION_LEN + 8 + 8 + 8 + 4 + 4;

/// The compaction states that accompany one message.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct CompactionStates(BTreeMap<TopicIdPartition, CompactionState>);

impl FromIterator<(TopicIdPartition, CompactionState)> for CompactionStates {
    fn from_iter<I: IntoIterator<Item = (TopicIdPartition, CompactionState)>>(states: I) -> Self {
        Self(states.into_iter().filter(|(_, state)| *state != CompactionState::default()).collect())
    }
}

impl CompactionStates {
    pub fn get(&self, id: TopicIdPartition) -> CompactionState {
        self.0.get(&id).copied().unwrap_or_default()
    }

    /// Prefixes the first segment of a version 0 message, which the frame's checksum covers.
    pub fn encode(&self, mut message: Vec<Bytes>) -> Vec<Bytes> {
        let Some(head) = message.first_mut().filter(|_| !self.0.is_empty()) else { return message };
        let mut out = BytesMut::with_capacity(5 + self.0.len() * ENTRY_LEN + head.len());
        out.put_u8(VERSION);
        out.put_u32(count(self.0.len()));
        for (id, state) in &self.0 {
            put_id(&mut out, *id);
            out.put_i64(state.clean_offset);
            out.put_i64(state.horizon);
            out.put_i64(state.basis_offset);
            out.put_i32(state.basis_epoch);
            out.put_i32(state.lineage);
        }
        out.put_slice(head);
        *head = out.freeze();
        message
    }

    /// Reads a message of either version. `inner` reads its version 0 part.
    pub fn decode<M>(bytes: Bytes, inner: fn(Bytes) -> Result<M, MessageError>) -> Result<(M, Self), MessageError> {
        if bytes.first() != Some(&VERSION) {
            return Ok((inner(bytes)?, Self::default()));
        }
        let mut reader = Reader { length: bytes.len(), bytes: bytes.slice(1..) };
        let states = reader.list("compaction states", ENTRY_LEN, |reader| {
            let id = reader.id()?;
            let state = CompactionState {
                clean_offset: reader.offset("clean offset")?,
                horizon: reader.offset("horizon")?,
                basis_offset: reader.offset("basis offset")?,
                basis_epoch: reader.i32()?,
                lineage: reader.i32()?,
            };
            Ok((id, state))
        })?;
        Ok((inner(reader.bytes)?, states.into_iter().collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::BatchResponse;
    use crate::testing::P;

    const MESSAGE: BatchResponse = BatchResponse { error: 0, batch: Bytes::from_static(b"batch") };
    const STATE: CompactionState =
        CompactionState { clean_offset: 7, horizon: 5, basis_offset: 9, basis_epoch: 2, lineage: 1 };

    fn encoded(state: CompactionState) -> Bytes {
        CompactionStates::from_iter([(P, state)]).encode(MESSAGE.encode()).concat().into()
    }

    #[test]
    fn a_message_about_uncompacted_logs_is_version_0() {
        assert_eq!(BatchResponse::decode(encoded(CompactionState::default())), Ok(MESSAGE));
    }

    #[test]
    fn only_batches_follow_the_first_segment() {
        assert_eq!(CompactionStates::from_iter([(P, STATE)]).encode(MESSAGE.encode())[1..], [MESSAGE.batch]);
    }

    #[test]
    fn both_versions_round_trip() {
        for state in [CompactionState::default(), STATE] {
            let (message, states) = CompactionStates::decode(encoded(state), BatchResponse::decode).unwrap();
            assert_eq!((message, states.get(P)), (MESSAGE, state));
        }
    }

    #[test]
    fn truncated_messages_and_negative_offsets_are_refused() {
        let whole = encoded(STATE);
        let truncated = (0..whole.len()).map(|length| whole.slice(..length));
        for bytes in truncated.chain([encoded(CompactionState { horizon: -1, ..STATE })]) {
            assert!(CompactionStates::decode(bytes, BatchResponse::decode).is_err());
        }
    }
}
