//! The replication messages of the inter-broker port.
//!
//! They are a follower's **fetch**, the leader's **response**, and a follower's **progress**
//! message, which reports what it has synced while its fetch is parked at the leader. They
//! correspond to Kafka's Fetch (KIP-227, KIP-320, KIP-595, KIP-903), but add the synced offset and
//! use only topic ids. A [`BatchRequest`] fetches one batch for a repair, and `batch_run` several.
//!
//! Integers are big-endian and of fixed size. A message starts with its format version, and a
//! reader rejects an unknown one; the connection's handshake has already agreed on a range. A
//! response is a list of segments: the header, then the record batches as the log returned them,
//! without a copy. A reader checks every count against the remaining bytes, so a hostile peer
//! cannot force a large allocation.

mod append_times;
mod batch_run;
mod compaction;
mod consumed;
mod producer_ages;

pub(crate) use append_times::FetchedTimes;
pub(crate) use batch_run::{BatchCopy, RUN_BATCHES_MAX, RUN_BYTES_MAX, RunRequest, RunResponse};
pub(crate) use compaction::CompactionStates;
pub(crate) use consumed::ConsumedPartitions;
pub(crate) use producer_ages::FetchedProducers;

use super::error::ReplicaError;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use rookery_raft::ids::{BrokerEpoch, ClusterId, LeaderEpoch, NodeId, TopicId, TopicIdPartition};
use smallvec::SmallVec;
use uuid::Uuid;

/// The format of the messages in this file. Version 1 prefixes them with compaction states.
pub const VERSION: u8 = 0;

/// In place of a partition's error code: its records must be fetched with a copy request, which is
/// a fetch without a session. The other fields are valid.
pub(crate) const COPY_REQUIRED: i16 = i16::MAX;
/// The most partitions in a copy request.
pub(crate) const COPY_PARTITIONS_MAX: usize = 256;
/// The most bytes in a copy response that the leader paces. Producers may wait for the commit that
/// writes them, so a follower requests more only if its copy is falling behind the log.
pub(crate) const PACED_COPY_BYTES_MAX: u32 = 1 << 20;

/// Why a replication message cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MessageError {
    /// The bytes end before the message does.
    #[error("the message is truncated after {0} bytes")]
    Truncated(usize),
    /// Extra bytes follow the message.
    #[error("{0} bytes follow the end of the message")]
    Trailing(usize),
    /// The format version is not supported.
    #[error("format version {0} is not supported")]
    UnknownVersion(u8),
    /// A count, length or offset is invalid.
    #[error("`{field}` has the invalid value {value}")]
    InvalidField {
        /// The field's name.
        field: &'static str,
        /// The invalid value.
        value: i64,
    },
}

/// A fetch session's id and epoch (KIP-227).
///
/// Id 0 with epoch 0 opens a new session. Each further fetch increments the epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SessionTurn {
    /// Chosen by the leader's broker; 0 is none.
    pub id: u64,
    /// Counts the fetches; 0 opens a session.
    pub epoch: u32,
}

/// A follower's position in one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FetchPartition {
    /// The partition.
    pub id: TopicIdPartition,
    /// The leader epoch that the follower knows.
    pub leader_epoch: LeaderEpoch,
    /// The fetch offset: the follower's log end, synced or not.
    pub fetch_offset: i64,
    /// The follower has all records below this offset on disk. Never above `fetch_offset`.
    pub synced: i64,
    /// The epoch of its last batch, `NONE` for an empty log.
    pub last_fetched_epoch: LeaderEpoch,
    /// The follower's log start offset.
    pub log_start: i64,
    /// The byte limit, which the first batch may exceed. For 0, see [`has_space`](Self::has_space).
    pub max_bytes: u32,
}

impl FetchPartition {
    /// Whether the follower accepts records. If its disk is full it does not, and the leader
    /// ignores its position. They still exchange log start offsets, because deletions free space.
    pub fn has_space(&self) -> bool {
        self.max_bytes > 0
    }
}

/// A follower broker's fetch for all partitions that it follows on one leader broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaFetchRequest {
    /// The sender's cluster id, which must match the receiver's.
    pub cluster: ClusterId,
    /// The sender.
    pub broker: NodeId,
    /// The sender's broker epoch.
    pub broker_epoch: BrokerEpoch,
    /// The session id and epoch.
    pub session: SessionTurn,
    /// How long the leader may park the request if it has nothing to return.
    pub max_wait_ms: u32,
    /// The response's byte limit, which the first batch may exceed.
    pub max_bytes: u32,
    /// Partitions that are new to the session, or whose offsets or epochs have changed.
    pub changed: Vec<FetchPartition>,
    /// Partitions to remove from the session.
    pub forgotten: Vec<TopicIdPartition>,
}

/// Where the follower's log diverges from the leader's (KIP-595).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DivergingEpoch {
    /// The largest epoch of the leader's log that is not above the follower's last one.
    pub epoch: LeaderEpoch,
    /// Where that epoch ends in the leader's log.
    pub end_offset: i64,
}

impl DivergingEpoch {
    /// The logs share no epoch: the follower must restart with an empty log at `log_start`.
    pub(crate) fn restart_at(log_start: i64) -> Self {
        Self { epoch: LeaderEpoch::NONE, end_offset: log_start }
    }

    /// The argument of [`restart_at`](Self::restart_at), if this is a restart.
    pub(crate) fn restart_offset(self) -> Option<i64> {
        (self.epoch == LeaderEpoch::NONE).then_some(self.end_offset.max(0))
    }
}

/// The response for one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchedPartition {
    /// The partition.
    pub id: TopicIdPartition,
    /// A Kafka error code; 0 is none. See [`ReplicaError::kafka_code`].
    pub error: i16,
    /// The leader epoch in which the partition was read.
    pub leader_epoch: LeaderEpoch,
    /// The leader's high watermark.
    pub high_watermark: i64,
    /// Where the leader's log starts.
    pub log_start: i64,
    /// If set, there are no batches, and the follower must truncate and fetch again.
    pub diverging: Option<DivergingEpoch>,
    /// Whole batches from the fetch offset on, in order.
    pub batches: Vec<Bytes>,
}

impl FetchedPartition {
    /// The total bytes of the batches.
    pub fn size(&self) -> usize {
        self.batches.iter().map(Bytes::len).sum()
    }
}

/// A leader broker's fetch response. It omits unchanged partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaFetchResponse {
    /// An error for the whole request; the session is lost then.
    pub error: i16,
    /// The session that the next fetch belongs to.
    pub session_id: u64,
    /// Partitions with records, another high watermark or log start, a divergence, or an error.
    pub partitions: Vec<FetchedPartition>,
}

/// The offsets that a follower has synced since its last fetch. Without offsets, it makes the
/// leader respond to that fetch now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaProgress {
    /// The sender.
    pub broker: NodeId,
    /// The sender's broker epoch.
    pub broker_epoch: BrokerEpoch,
    /// The session id and epoch of the parked fetch.
    pub session: SessionTurn,
    /// The leader epoch and synced offset of each partition.
    pub synced: Vec<(TopicIdPartition, LeaderEpoch, i64)>,
}

/// Requests another replica's copy of a committed batch that is damaged locally.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BatchRequest {
    /// The sender's cluster id, which must match the receiver's.
    pub cluster: ClusterId,
    /// The sender.
    pub broker: NodeId,
    /// The sender's broker epoch.
    pub broker_epoch: BrokerEpoch,
    /// The partition.
    pub id: TopicIdPartition,
    /// The leader epoch, which must be the same on both replicas.
    pub leader_epoch: LeaderEpoch,
    /// The last offset of the batch.
    pub last_offset: i64,
}

/// The response to a [`BatchRequest`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BatchResponse {
    /// A Kafka error code, or 0. CORRUPT_MESSAGE means that the peer's copy is damaged too.
    pub error: i16,
    /// The batch.
    pub batch: Bytes,
}

// The buffers have exact sizes, because freezing one with spare capacity allocates again.
const SENDER_LEN: usize = 4 + 8 + 8 + 4;
const FETCH_LEN: usize = 1 + 16 + SENDER_LEN + 4 + 4 + 4 + 4;
const FETCHED_LEN: usize = 1 + 2 + 8 + 4;
const PROGRESS_LEN: usize = 1 + SENDER_LEN + 4;
const PARTITION_LEN: usize = 20;
const FETCH_PARTITION_LEN: usize = PARTITION_LEN + 4 + 8 + 8 + 4 + 8 + 4;
const FETCHED_PARTITION_LEN: usize = PARTITION_LEN + 2 + 4 + 8 + 8 + 1 + 4;
const PROGRESS_PARTITION_LEN: usize = PARTITION_LEN + 4 + 8;

impl ReplicaFetchRequest {
    /// Encodes the message.
    pub fn encode(&self) -> Bytes {
        let size = FETCH_LEN + self.changed.len() * FETCH_PARTITION_LEN + self.forgotten.len() * PARTITION_LEN;
        let mut out = BytesMut::with_capacity(size);
        out.put_u8(VERSION);
        out.put_u128(self.cluster.0.as_u128());
        put_sender(&mut out, self.broker, self.broker_epoch, self.session);
        out.put_u32(self.max_wait_ms);
        out.put_u32(self.max_bytes);
        out.put_u32(count(self.changed.len()));
        for partition in &self.changed {
            put_id(&mut out, partition.id);
            out.put_i32(partition.leader_epoch.0);
            out.put_i64(partition.fetch_offset);
            out.put_i64(partition.synced);
            out.put_i32(partition.last_fetched_epoch.0);
            out.put_i64(partition.log_start);
            out.put_u32(partition.max_bytes);
        }
        out.put_u32(count(self.forgotten.len()));
        for id in &self.forgotten {
            put_id(&mut out, *id);
        }
        out.freeze()
    }

    /// Decodes a request. Rejects negative offsets, and a synced offset above the fetch offset.
    pub fn decode(bytes: Bytes) -> Result<Self, MessageError> {
        let mut reader = Reader::open(bytes)?;
        let cluster = ClusterId(Uuid::from_u128(reader.u128()?));
        let (broker, broker_epoch, session) = reader.sender()?;
        let (max_wait_ms, max_bytes) = (reader.u32()?, reader.u32()?);
        let changed = reader.list("changed partitions", FETCH_PARTITION_LEN, |reader| {
            let id = reader.id()?;
            let leader_epoch = LeaderEpoch(reader.i32()?);
            let fetch_offset = reader.offset("fetch offset")?;
            let synced = reader.offset("synced offset")?;
            let last_fetched_epoch = LeaderEpoch(reader.i32()?);
            let log_start = reader.offset("log start offset")?;
            if synced > fetch_offset {
                return Err(MessageError::InvalidField { field: "synced offset", value: synced });
            }
            let max_bytes = reader.u32()?;
            Ok(FetchPartition { id, leader_epoch, fetch_offset, synced, last_fetched_epoch, log_start, max_bytes })
        })?;
        let forgotten = reader.list("forgotten partitions", PARTITION_LEN, Reader::id)?;
        reader.close()?;
        Ok(Self { cluster, broker, broker_epoch, session, max_wait_ms, max_bytes, changed, forgotten })
    }
}

impl ReplicaFetchResponse {
    /// A response that rejects the whole request.
    pub fn refused(error: &ReplicaError) -> Self {
        Self { error: error.kafka_code(), session_id: 0, partitions: Vec::new() }
    }

    /// Encodes the response as segments: a header, then each batch without a copy.
    pub fn encode(&self) -> Vec<Bytes> {
        let mut head = BytesMut::with_capacity(FETCHED_LEN + self.partitions.len() * FETCHED_PARTITION_LEN);
        head.put_u8(VERSION);
        head.put_i16(self.error);
        head.put_u64(self.session_id);
        head.put_u32(count(self.partitions.len()));
        for partition in &self.partitions {
            put_id(&mut head, partition.id);
            head.put_i16(partition.error);
            head.put_i32(partition.leader_epoch.0);
            head.put_i64(partition.high_watermark);
            head.put_i64(partition.log_start);
            head.put_u8(u8::from(partition.diverging.is_some()));
            if let Some(diverging) = partition.diverging {
                head.put_i32(diverging.epoch.0);
                head.put_i64(diverging.end_offset);
            }
            head.put_u32(count(partition.size()));
        }
        let mut segments = Vec::with_capacity(1 + self.partitions.iter().map(|p| p.batches.len()).sum::<usize>());
        segments.push(head.freeze());
        segments.extend(self.partitions.iter().flat_map(|partition| partition.batches.iter().cloned()));
        segments
    }

    /// Decodes the concatenated segments. Each partition's records are one slice of `bytes`.
    pub fn decode(bytes: Bytes) -> Result<Self, MessageError> {
        let mut reader = Reader::open(bytes)?;
        let error = reader.i16()?;
        let session_id = reader.u64()?;
        let mut lengths = SmallVec::<usize, 8>::new();
        let mut partitions = reader.list("partitions", FETCHED_PARTITION_LEN, |reader| {
            let id = reader.id()?;
            let error = reader.i16()?;
            let leader_epoch = LeaderEpoch(reader.i32()?);
            let high_watermark = reader.i64()?;
            let log_start = reader.i64()?;
            let diverging = match reader.u8()? {
                0 => None,
                1 => Some(DivergingEpoch { epoch: LeaderEpoch(reader.i32()?), end_offset: reader.i64()? }),
                flag => return Err(MessageError::InvalidField { field: "diverging flag", value: i64::from(flag) }),
            };
            lengths.push(reader.u32()? as usize);
            Ok(FetchedPartition { id, error, leader_epoch, high_watermark, log_start, diverging, batches: Vec::new() })
        })?;
        for (partition, length) in partitions.iter_mut().zip(lengths) {
            if length > 0 {
                partition.batches.push(reader.take(length)?);
            }
        }
        reader.close()?;
        Ok(Self { error, session_id, partitions })
    }
}

impl ReplicaProgress {
    /// Encodes the message.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(PROGRESS_LEN + self.synced.len() * PROGRESS_PARTITION_LEN);
        out.put_u8(VERSION);
        put_sender(&mut out, self.broker, self.broker_epoch, self.session);
        out.put_u32(count(self.synced.len()));
        for (id, leader_epoch, synced) in &self.synced {
            put_id(&mut out, *id);
            out.put_i32(leader_epoch.0);
            out.put_i64(*synced);
        }
        out.freeze()
    }

    /// Decodes the message.
    pub fn decode(bytes: Bytes) -> Result<Self, MessageError> {
        let mut reader = Reader::open(bytes)?;
        let (broker, broker_epoch, session) = reader.sender()?;
        let synced = reader.list("synced partitions", PROGRESS_PARTITION_LEN, |reader| {
            Ok((reader.id()?, LeaderEpoch(reader.i32()?), reader.offset("synced offset")?))
        })?;
        reader.close()?;
        Ok(Self { broker, broker_epoch, session, synced })
    }
}

impl BatchRequest {
    /// Encodes the message.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(64);
        out.put_u8(VERSION);
        out.put_u128(self.cluster.0.as_u128());
        out.put_i32(self.broker.0);
        out.put_i64(self.broker_epoch.0);
        put_id(&mut out, self.id);
        out.put_i32(self.leader_epoch.0);
        out.put_i64(self.last_offset);
        out.freeze()
    }

    /// Decodes the message.
    pub fn decode(bytes: Bytes) -> Result<Self, MessageError> {
        let mut reader = Reader::open(bytes)?;
        let cluster = ClusterId(Uuid::from_u128(reader.u128()?));
        let (broker, broker_epoch) = (NodeId(reader.i32()?), BrokerEpoch(reader.i64()?));
        let (id, leader_epoch) = (reader.id()?, LeaderEpoch(reader.i32()?));
        let last_offset = reader.offset("last offset")?;
        reader.close()?;
        Ok(Self { cluster, broker, broker_epoch, id, leader_epoch, last_offset })
    }
}

impl BatchResponse {
    /// An error response.
    pub fn refused(error: &ReplicaError) -> Self {
        Self { error: error.kafka_code(), batch: Bytes::new() }
    }

    /// Encodes the response as segments: a header, then the batch without a copy.
    pub fn encode(&self) -> Vec<Bytes> {
        let mut head = BytesMut::with_capacity(8);
        head.put_u8(VERSION);
        head.put_i16(self.error);
        head.put_u32(count(self.batch.len()));
        vec![head.freeze(), self.batch.clone()]
    }

    /// Decodes the concatenated segments.
    pub fn decode(bytes: Bytes) -> Result<Self, MessageError> {
        let mut reader = Reader::open(bytes)?;
        let error = reader.i16()?;
        let length = reader.u32()? as usize;
        let batch = reader.take(length)?;
        reader.close()?;
        Ok(Self { error, batch })
    }
}

fn count(length: usize) -> u32 {
    u32::try_from(length).expect("a message is bounded far below 4 GiB")
}

fn put_id(out: &mut BytesMut, id: TopicIdPartition) {
    out.put_u128(id.topic_id.0.as_u128());
    out.put_i32(id.partition);
}

fn put_sender(out: &mut BytesMut, broker: NodeId, epoch: BrokerEpoch, session: SessionTurn) {
    out.put_i32(broker.0);
    out.put_i64(epoch.0);
    out.put_u64(session.id);
    out.put_u32(session.epoch);
}

/// A cursor over a message, which checks every read against the remaining bytes.
struct Reader {
    bytes: Bytes,
    length: usize,
}

macro_rules! number {
    ($($name:ident $get:ident),*) => {
        $(fn $name(&mut self) -> Result<$name, MessageError> {
            self.need(size_of::<$name>())?;
            Ok(self.bytes.$get())
        })*
    };
}

impl Reader {
    fn open(bytes: Bytes) -> Result<Self, MessageError> {
        let mut reader = Self { length: bytes.len(), bytes };
        match reader.u8()? {
            VERSION => Ok(reader),
            other => Err(MessageError::UnknownVersion(other)),
        }
    }

    fn need(&self, length: usize) -> Result<(), MessageError> {
        if self.bytes.remaining() < length { Err(MessageError::Truncated(self.length)) } else { Ok(()) }
    }

    number!(u8 get_u8, i16 get_i16, i32 get_i32, i64 get_i64, u32 get_u32, u64 get_u64, u128 get_u128);

    fn offset(&mut self, field: &'static str) -> Result<i64, MessageError> {
        let value = self.i64()?;
        if value < 0 { Err(MessageError::InvalidField { field, value }) } else { Ok(value) }
    }

    fn id(&mut self) -> Result<TopicIdPartition, MessageError> {
        let topic_id = TopicId(Uuid::from_u128(self.u128()?));
        let partition = self.i32()?;
        if partition < 0 {
            return Err(MessageError::InvalidField { field: "partition", value: i64::from(partition) });
        }
        Ok(TopicIdPartition { topic_id, partition })
    }

    fn sender(&mut self) -> Result<(NodeId, BrokerEpoch, SessionTurn), MessageError> {
        let broker = NodeId(self.i32()?);
        let epoch = BrokerEpoch(self.i64()?);
        Ok((broker, epoch, SessionTurn { id: self.u64()?, epoch: self.u32()? }))
    }

    /// Reads a list whose elements take at least `least` bytes each, which bounds its count.
    fn list<T>(
        &mut self,
        field: &'static str,
        least: usize,
        mut read: impl FnMut(&mut Self) -> Result<T, MessageError>,
    ) -> Result<Vec<T>, MessageError> {
        let claimed = self.u32()? as usize;
        if claimed > self.bytes.remaining() / least {
            return Err(MessageError::InvalidField { field, value: claimed as i64 });
        }
        let mut list = Vec::with_capacity(claimed);
        for _ in 0..claimed {
            list.push(read(self)?);
        }
        Ok(list)
    }

    fn take(&mut self, length: usize) -> Result<Bytes, MessageError> {
        self.need(length)?;
        Ok(self.bytes.split_to(length))
    }

    fn close(self) -> Result<(), MessageError> {
        match self.bytes.remaining() {
            0 => Ok(()),
            more => Err(MessageError::Trailing(more)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn id(topic: u128, partition: i32) -> TopicIdPartition {
        TopicIdPartition { topic_id: TopicId(Uuid::from_u128(topic)), partition }
    }

    fn request() -> ReplicaFetchRequest {
        let partition = FetchPartition {
            id: id(7, 3),
            leader_epoch: LeaderEpoch(2),
            fetch_offset: 90,
            synced: 80,
            last_fetched_epoch: LeaderEpoch(1),
            log_start: 5,
            max_bytes: 1 << 20,
        };
        ReplicaFetchRequest {
            cluster: ClusterId(Uuid::from_u128(1)),
            broker: NodeId(2),
            broker_epoch: BrokerEpoch(44),
            session: SessionTurn { id: 9, epoch: 3 },
            max_wait_ms: 500,
            max_bytes: 10 << 20,
            changed: vec![partition, FetchPartition { id: id(7, 4), ..partition }],
            forgotten: vec![id(8, 0)],
        }
    }

    fn response() -> ReplicaFetchResponse {
        let quiet = FetchedPartition {
            id: id(7, 4),
            error: 0,
            leader_epoch: LeaderEpoch(2),
            high_watermark: 88,
            log_start: 0,
            diverging: Some(DivergingEpoch { epoch: LeaderEpoch(1), end_offset: 60 }),
            batches: vec![],
        };
        let full = FetchedPartition {
            id: id(7, 3),
            diverging: None,
            batches: vec![Bytes::from_static(b"one batch"), Bytes::from_static(b"another")],
            ..quiet.clone()
        };
        ReplicaFetchResponse { error: 0, session_id: 9, partitions: vec![full, quiet] }
    }

    #[test]
    fn a_request_and_a_progress_survive_their_bytes() {
        assert_eq!(ReplicaFetchRequest::decode(request().encode()), Ok(request()));
        let progress = ReplicaProgress {
            broker: NodeId(2),
            broker_epoch: BrokerEpoch(44),
            session: SessionTurn { id: 9, epoch: 3 },
            synced: vec![(id(7, 3), LeaderEpoch(2), 90)],
        };
        assert_eq!(ReplicaProgress::decode(progress.encode()), Ok(progress));
    }

    #[test]
    fn batches_are_not_copied_on_the_way_out_and_arrive_joined() {
        let sent = response();
        let segments = sent.encode();
        assert_eq!(segments[1].as_ptr(), sent.partitions[0].batches[0].as_ptr());
        let got = ReplicaFetchResponse::decode(segments.concat().into()).expect("our own bytes");
        assert_eq!(got.partitions[0].batches, [Bytes::from_static(b"one batchanother")]);
        assert_eq!(got.partitions[1], sent.partitions[1]);
    }

    #[test]
    fn a_count_larger_than_the_message_is_refused_before_anything_is_reserved() {
        let mut bytes = request().encode().to_vec();
        let at = 1 + 16 + 24 + 8;
        bytes[at..at + 4].copy_from_slice(&u32::MAX.to_be_bytes());
        assert!(matches!(ReplicaFetchRequest::decode(bytes.into()), Err(MessageError::InvalidField { .. })));
    }

    #[test]
    fn a_synced_offset_beyond_the_log_is_refused() {
        let mut lie = request();
        lie.changed[0].synced = 91;
        assert!(matches!(
            ReplicaFetchRequest::decode(lie.encode()),
            Err(MessageError::InvalidField { field: "synced offset", value: 91 })
        ));
    }

    proptest! {
        #[test]
        fn damaged_bytes_never_panic(cut in 0usize..400, flip in 0usize..400, value: u8) {
            for whole in [request().encode(), response().encode().concat().into()] {
                let mut bytes = whole.to_vec();
                let at = flip % bytes.len();
                bytes[at] = value;
                bytes.truncate(bytes.len().saturating_sub(cut % 64));
                let bytes = Bytes::from(bytes);
                let _ = ReplicaFetchRequest::decode(bytes.clone());
                let _ = ReplicaFetchResponse::decode(bytes.clone());
                let _ = ReplicaProgress::decode(bytes);
            }
        }
    }
}
