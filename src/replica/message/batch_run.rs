//! The request for another replica's copies of several locally damaged batches (a *run*), and its
//! response.
//!
//! Each is the format version, the length of a MessagePack head, and that head. The batches of a
//! response follow it without a copy. A decoder bounds the head before it parses it.

use super::{MessageError, Reader, VERSION, count};
use crate::error::ReplicaError;
use bytes::{BufMut, Bytes, BytesMut};
use rookery_peer::message;
use rookery_raft::ids::{BrokerEpoch, ClusterId, LeaderEpoch, NodeId, TopicIdPartition};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The most batches in a request or a response.
pub(crate) const RUN_BATCHES_MAX: usize = 1000;
/// The most bytes of batches in a response, unless it has only one.
pub(crate) const RUN_BYTES_MAX: usize = 1 << 20;
const HEAD_BYTES_MAX: usize = 32 * RUN_BATCHES_MAX;

/// A replica's version of one batch, `None` if compaction has removed it, or a Kafka error code.
pub(crate) type BatchCopy = Result<Option<Bytes>, i16>;

/// Like a [`BatchRequest`](super::BatchRequest), for several batches.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RunRequest {
    pub cluster: ClusterId,
    pub broker: NodeId,
    pub broker_epoch: BrokerEpoch,
    pub id: TopicIdPartition,
    pub leader_epoch: LeaderEpoch,
    /// Strictly ascending, and not empty.
    pub last_offsets: Vec<i64>,
}

/// The response to a [`RunRequest`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RunResponse {
    /// A Kafka error code, or 0. An error does not say whether the peer has the batches.
    pub error: i16,
    /// One for each of the first requested offsets; at least one unless there is an error.
    pub batches: Vec<BatchCopy>,
}

#[derive(Serialize, Deserialize)]
struct ResponseHead {
    error: i16,
    lengths: Vec<Result<Option<u32>, i16>>,
}

impl RunRequest {
    pub fn encode(&self) -> Bytes {
        encode_head(self)
    }

    pub fn decode(bytes: Bytes) -> Result<Self, MessageError> {
        let mut reader = Reader::open(bytes)?;
        let request: Self = decode_head(&mut reader)?;
        reader.close()?;
        let offsets = &request.last_offsets;
        let is_ascending = offsets.first().is_some_and(|first| *first >= 0) && offsets.is_sorted_by(|a, b| a < b);
        if !is_ascending || offsets.len() > RUN_BATCHES_MAX {
            return Err(MessageError::InvalidField { field: "last offsets", value: offsets.len() as i64 });
        }
        Ok(request)
    }
}

impl RunResponse {
    pub fn refused(error: &ReplicaError) -> Self {
        Self { error: error.kafka_code(), batches: Vec::new() }
    }

    pub fn encode(&self) -> Vec<Bytes> {
        let length = |copy: &BatchCopy| copy.clone().map(|batch| batch.map(|batch| count(batch.len())));
        let head = ResponseHead { error: self.error, lengths: self.batches.iter().map(length).collect() };
        std::iter::once(encode_head(&head)).chain(self.batches.iter().flatten().flatten().cloned()).collect()
    }

    pub fn decode(bytes: Bytes) -> Result<Self, MessageError> {
        let mut reader = Reader::open(bytes)?;
        let ResponseHead { error, lengths } = decode_head(&mut reader)?;
        let has_several = lengths.iter().flatten().flatten().count() > 1;
        if lengths.len() > RUN_BATCHES_MAX || (has_several && reader.bytes.len() > RUN_BYTES_MAX) {
            return Err(MessageError::InvalidField { field: "batches", value: lengths.len() as i64 });
        }
        let take = |length: Result<Option<u32>, i16>| match length {
            Ok(Some(length)) => reader.take(length as usize).map(|batch| Ok(Some(batch))),
            other => Ok(other.map(|_| None)),
        };
        let batches = lengths.into_iter().map(take).collect::<Result<_, _>>()?;
        reader.close()?;
        Ok(Self { error, batches })
    }
}

fn encode_head(head: &impl Serialize) -> Bytes {
    let head = message::to_bytes(head);
    let mut out = BytesMut::with_capacity(5 + head.len());
    out.put_u8(VERSION);
    out.put_u32(count(head.len()));
    out.put_slice(&head);
    out.freeze()
}

fn decode_head<H: DeserializeOwned>(reader: &mut Reader) -> Result<H, MessageError> {
    let length = reader.u32()? as usize;
    let invalid = MessageError::InvalidField { field: "head", value: length as i64 };
    if length > HEAD_BYTES_MAX {
        return Err(invalid);
    }
    message::decode(&reader.take(length)?).map_err(|_| invalid)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{ME, P};

    fn request(last_offsets: Vec<i64>) -> RunRequest {
        let (cluster, broker_epoch) = (ClusterId::NONE, BrokerEpoch(5));
        RunRequest { cluster, broker: ME, broker_epoch, id: P, leader_epoch: LeaderEpoch(2), last_offsets }
    }

    fn round_trips(batches: Vec<BatchCopy>) -> bool {
        let response = RunResponse { error: 0, batches };
        RunResponse::decode(response.encode().concat().into()) == Ok(response)
    }

    fn batch(length: usize) -> BatchCopy {
        Ok(Some(vec![7; length].into()))
    }

    #[test]
    fn the_largest_messages_round_trip() {
        let largest = request((0..RUN_BATCHES_MAX as i64).rev().map(|n| i64::MAX - n).collect());
        assert_eq!(RunRequest::decode(largest.encode()), Ok(largest));
        assert!(round_trips(vec![batch(RUN_BYTES_MAX / RUN_BATCHES_MAX); RUN_BATCHES_MAX]));
        assert!(round_trips(vec![Err(2), batch(2 * RUN_BYTES_MAX), Ok(None)]));
    }

    #[test]
    fn messages_beyond_the_limits_are_refused() {
        for offsets in [vec![], vec![-1], vec![3, 3], vec![4, 3], (0..=RUN_BATCHES_MAX as i64).collect()] {
            assert!(RunRequest::decode(request(offsets).encode()).is_err());
        }
        assert!(!round_trips(vec![Ok(None); RUN_BATCHES_MAX + 1]));
        assert!(!round_trips(vec![batch(RUN_BYTES_MAX), batch(1)]));
    }

    #[test]
    fn truncated_messages_are_refused_and_damaged_ones_never_panic() {
        let response = RunResponse { error: 0, batches: vec![batch(3), Err(2), Ok(None)] };
        let is_valid = |bytes: Bytes| RunRequest::decode(bytes.clone()).is_ok() || RunResponse::decode(bytes).is_ok();
        for whole in [request(vec![1, 2]).encode(), response.encode().concat().into()] {
            for at in 0..whole.len() {
                assert!(!is_valid(whole.slice(..at)));
                let mut damaged = whole.to_vec();
                damaged[at] ^= 0xff;
                is_valid(damaged.into());
            }
        }
    }
}
