//! Version 2 of a follower's fetch. It prefixes a fetch of version 0 or 1 with the partitions that
//! consumers read from that follower.
//!
//! A fetch that lists none is sent without this prefix.

use super::{MessageError, PARTITION_LEN, Reader, count, put_id};
use bytes::{BufMut, Bytes, BytesMut};
use rookery_raft::ids::TopicIdPartition;

const VERSION: u8 = 2;

/// The partitions of a fetch whose high watermark the follower needs without delay.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ConsumedPartitions(pub Vec<TopicIdPartition>);

impl ConsumedPartitions {
    /// Prefixes a fetch. The result is one segment, which the frame's checksum covers.
    pub fn encode(&self, fetch: Vec<Bytes>) -> Vec<Bytes> {
        if self.0.is_empty() {
            return fetch;
        }
        let mut out = BytesMut::new();
        out.put_u8(VERSION);
        out.put_u32(count(self.0.len()));
        self.0.iter().for_each(|id| put_id(&mut out, *id));
        out.extend(fetch);
        vec![out.freeze()]
    }

    /// Splits the prefix, if there is one, from a fetch.
    pub fn decode(bytes: Bytes) -> Result<(Self, Bytes), MessageError> {
        if bytes.first() != Some(&VERSION) {
            return Ok((Self::default(), bytes));
        }
        let mut reader = Reader { length: bytes.len(), bytes: bytes.slice(1..) };
        let partitions = reader.list("consumed partitions", PARTITION_LEN, Reader::id)?;
        Ok((Self(partitions), reader.bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_raft::ids::TopicId;

    #[test]
    fn the_prefix_is_sent_only_if_needed_and_is_refused_if_truncated() {
        let fetch = Bytes::from_static(&[0, 7]);
        assert_eq!(ConsumedPartitions::default().encode(vec![fetch.clone()]).concat(), fetch);
        let consumed = ConsumedPartitions(vec![TopicIdPartition { topic_id: TopicId::NONE, partition: 3 }]);
        let bytes = consumed.encode(vec![fetch.clone()]).remove(0);
        assert!((1..bytes.len() - fetch.len()).all(|end| ConsumedPartitions::decode(bytes.slice(..end)).is_err()));
        assert_eq!(ConsumedPartitions::decode(bytes), Ok((consumed, fetch)));
    }
}
