//! Version 3 of the response to a follower's fetch. It prefixes a response of version 0 or 1 with
//! how long the producers of the returned batches have been idle on the leader.
//!
//! A replica that copies old batches cannot tell from their timestamps whether their producers have
//! expired. A response that lists none is sent without this prefix.

use super::{MessageError, PARTITION_LEN, Reader, count, put_id};
use bytes::{BufMut, Bytes, BytesMut};
use rookery_raft::ids::TopicIdPartition;
use rookery_storage::partition_log::ProducerAges;
use std::collections::BTreeMap;

const VERSION: u8 = 3;
const EXPIRED: i64 = -1;

/// The producer ages that accompany one response.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct FetchedProducers(pub BTreeMap<TopicIdPartition, ProducerAges>);

impl FetchedProducers {
    /// Prefixes the first segment of a response, which the frame's checksum covers.
    pub fn encode(&self, mut response: Vec<Bytes>) -> Vec<Bytes> {
        let Some(head) = response.first_mut().filter(|_| !self.0.is_empty()) else { return response };
        let mut out = BytesMut::new();
        out.put_u8(VERSION);
        out.put_u32(count(self.0.len()));
        for (id, ages) in &self.0 {
            put_id(&mut out, *id);
            out.put_u32(count(ages.len()));
            for (producer_id, idle_ms) in ages {
                out.put_i64(*producer_id);
                out.put_i64(idle_ms.unwrap_or(EXPIRED));
            }
        }
        out.put_slice(head);
        *head = out.freeze();
        response
    }

    /// Splits the prefix, if there is one, from a response.
    pub fn decode(bytes: Bytes) -> Result<(Self, Bytes), MessageError> {
        if bytes.first() != Some(&VERSION) {
            return Ok((Self::default(), bytes));
        }
        let mut reader = Reader { length: bytes.len(), bytes: bytes.slice(1..) };
        let partitions = reader.list("partitions with producers", PARTITION_LEN + 4, |reader| {
            let id = reader.id()?;
            let ages = reader.list("producers", 8 + 8, |reader| match (reader.i64()?, reader.i64()?) {
                (producer_id, EXPIRED) => Ok((producer_id, None)),
                (producer_id, idle_ms @ 0..) => Ok((producer_id, Some(idle_ms))),
                (_, value) => Err(MessageError::InvalidField { field: "idle time", value }),
            })?;
            Ok((id, ProducerAges::from_iter(ages)))
        })?;
        Ok((Self(partitions.into_iter().collect()), reader.bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::P;

    #[test]
    fn the_prefix_is_sent_only_if_needed_and_is_refused_if_malformed() {
        let response = Bytes::from_static(&[0, 7]);
        let encoded = |producers: &FetchedProducers| producers.encode(vec![response.clone()]).remove(0);
        let idle_for = |ms| FetchedProducers([(P, ProducerAges::from([(1, None), (2, Some(ms))]))].into());
        assert_eq!(encoded(&FetchedProducers::default()), response);
        assert!(FetchedProducers::decode(encoded(&idle_for(-2))).is_err());
        let bytes = encoded(&idle_for(5));
        assert!((1..bytes.len() - response.len()).all(|end| FetchedProducers::decode(bytes.slice(..end)).is_err()));
        assert_eq!(FetchedProducers::decode(bytes), Ok((idle_for(5), response)));
    }
}
