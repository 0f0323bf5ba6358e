//! Version 4 of the response to a follower's fetch. It prefixes a response of an earlier version
//! with the times at which the leader appended the returned batches. From `metadata.version` 9.
//!
//! A replica that copies old batches would otherwise report a wrong lag in seconds once it leads. A
//! response that lists no times is sent without this prefix.

use super::{MessageError, PARTITION_LEN, Reader, count, put_id};
use bytes::{BufMut, Bytes, BytesMut};
use rookery_raft::ids::TopicIdPartition;
use rookery_storage::{AppendTimes, CopiedTimes};
use std::collections::BTreeMap;

const VERSION: u8 = 4;

/// The append times that accompany one response.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct FetchedTimes(pub BTreeMap<TopicIdPartition, CopiedTimes>);

impl FetchedTimes {
    /// Prefixes the first segment of a response, which the frame's checksum covers.
    pub fn encode(&self, mut response: Vec<Bytes>) -> Vec<Bytes> {
        let Some(head) = response.first_mut().filter(|_| !self.0.is_empty()) else { return response };
        let mut out = BytesMut::new();
        out.put_u8(VERSION);
        out.put_u32(count(self.0.len()));
        for (id, copied) in &self.0 {
            put_id(&mut out, *id);
            out.put_i64(copied.from_offset);
            copied.times.encode(&mut out);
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
        let partitions = reader.list("partitions with append times", PARTITION_LEN + 8 + 1, |reader| {
            let id = reader.id()?;
            let from_offset = reader.offset("first offset with an append time")?;
            let malformed = MessageError::InvalidField { field: "append times from offset", value: from_offset };
            Ok((id, CopiedTimes { from_offset, times: AppendTimes::decode(&mut reader.bytes).ok_or(malformed)? }))
        })?;
        Ok((Self(partitions.into_iter().collect()), reader.bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::P;

    #[test]
    fn the_prefix_has_fixed_bytes_and_is_sent_only_if_needed() {
        let response = Bytes::from_static(&[0, 7]);
        let encoded = |times: &FetchedTimes| times.encode(vec![response.clone()]).remove(0);
        assert_eq!(encoded(&FetchedTimes::default()), response);
        let spans = [2, 20, 0xd0, 0x0f, 4];
        let copied = CopiedTimes { from_offset: 3, times: AppendTimes::decode(&mut &spans[..]).unwrap() };
        let times = FetchedTimes([(P, copied)].into());
        let bytes = encoded(&times);
        let id = [&P.topic_id.0.as_bytes()[..], &P.partition.to_be_bytes()].concat();
        assert_eq!(bytes, [&[4, 0, 0, 0, 1][..], &id, &3_i64.to_be_bytes(), &spans, &response].concat());
        assert!((1..bytes.len() - response.len()).all(|end| FetchedTimes::decode(bytes.slice(..end)).is_err()));
        assert_eq!(FetchedTimes::decode(bytes), Ok((times, response)));
    }
}
