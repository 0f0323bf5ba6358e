//! A partition's stored metadata: one small value that each update replaces.

use super::append_times::AppendTimes;
use super::cleaner_meta::CleanerMeta;
use super::leader_epoch_cache::LeaderEpochCache;
use super::log_class::LogClass;
use super::mirror_meta::MirrorMeta;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use rookery_raft::ids::{TopicId, TopicIdPartition};
use uuid::Uuid;

/// The oldest format that is written. Version 1, which is read too, has no `acks_from_cache`.
const FORMAT: u8 = 2;
/// Adds `cleaner`. It is written only if that is not the default, so that a release without
/// compaction can read every other log.
const CLEANER_FORMAT: u8 = 3;
/// Adds `held_from`. It is written only while a log keeps committed records that a leader lacked,
/// and so from `metadata.version` 7.
const HELD_FORMAT: u8 = 4;
/// Adds `mirror`, and has -1 for no `held_from`. It is written only if the log was ever mirrored.
const MIRROR_FORMAT: u8 = 5;
/// Adds `log_start`. It is written only while that is below `local_start`.
const TIERED_FORMAT: u8 = 6;
/// Adds `append_times`. It is written only if there are any, and so from `metadata.version` 9.
const TIMES_FORMAT: u8 = 7;

/// The placeholder partition id of a log that is still being copied from another directory.
pub const UNFINISHED_COPY: TopicIdPartition = TopicIdPartition { topic_id: TopicId(Uuid::nil()), partition: -1 };

/// From this offset on the batches are in this class's column family.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClassRange {
    pub from_offset: i64,
    pub class: LogClass,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionMeta {
    pub partition: TopicIdPartition,
    /// The start that clients see, at most `local_start`.
    pub log_start: i64,
    /// The batches that end below it are not in this store.
    pub local_start: i64,
    /// The byte position of the local start, as the time index counts positions.
    pub start_position: u64,
    /// A lower bound on the log end offset, for when the last batch has been removed.
    pub end_floor: i64,
    pub high_watermark: i64,
    /// Appends may be acknowledged before they are synced
    /// ([`Durability::Os`](super::log_store::Durability::Os)).
    pub acks_from_cache: bool,
    /// Ascending, never empty.
    pub class_ranges: Vec<ClassRange>,
    pub epochs: LeaderEpochCache,
    pub(crate) cleaner: CleanerMeta,
    /// A leader lacked the committed records from this offset on, so the log must be kept.
    pub(crate) held_from: Option<i64>,
    pub(crate) mirror: MirrorMeta,
    pub(crate) append_times: AppendTimes,
}

impl PartitionMeta {
    /// Keeps the leader epochs from the last deleted record on.
    pub fn raise_log_start(&mut self, offset: i64) {
        if offset > self.log_start {
            self.log_start = offset;
            self.epochs.truncate_from_start(offset - 1);
        }
    }

    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(64 + self.class_ranges.len() * 9 + self.epochs.entries().len() * 12);
        let format = match self.held_from {
            _ if !self.append_times.is_empty() => TIMES_FORMAT,
            _ if self.log_start < self.local_start => TIERED_FORMAT,
            _ if self.mirror.was_ever_mirrored() => MIRROR_FORMAT,
            Some(_) => HELD_FORMAT,
            None if self.cleaner != CleanerMeta::default() => CLEANER_FORMAT,
            None => FORMAT,
        };
        out.put_u8(format);
        out.put_u128(self.partition.topic_id.0.as_u128());
        out.put_i32(self.partition.partition);
        out.put_i64(self.local_start);
        out.put_u64(self.start_position);
        out.put_i64(self.end_floor);
        out.put_i64(self.high_watermark);
        out.put_u32(self.class_ranges.len() as u32);
        for class_range in &self.class_ranges {
            out.put_i64(class_range.from_offset);
            out.put_u8(class_range.class as u8);
        }
        self.epochs.encode(&mut out);
        out.put_u8(self.acks_from_cache.into());
        if format >= CLEANER_FORMAT {
            self.cleaner.encode(&mut out);
        }
        if format >= HELD_FORMAT {
            out.put_i64(self.held_from.unwrap_or(-1));
        }
        if format >= MIRROR_FORMAT {
            self.mirror.encode(&mut out);
        }
        if format >= TIERED_FORMAT {
            out.put_i64(self.log_start);
        }
        if format >= TIMES_FORMAT {
            self.append_times.encode(&mut out);
        }
        out.freeze()
    }

    /// Whether encoded metadata names [`UNFINISHED_COPY`].
    pub fn is_unfinished_copy(bytes: &[u8]) -> bool {
        bytes.get(1..17) == Some(&[0; 16]) && Self::decode(bytes).is_some_and(|meta| meta.partition == UNFINISHED_COPY)
    }

    /// `None` if the bytes are not a partition's metadata of this format.
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        let input = &mut bytes;
        let format = input.try_get_u8().ok().filter(|format| (1..=TIMES_FORMAT).contains(format))?;
        let topic_id = TopicId(Uuid::from_u128(input.try_get_u128().ok()?));
        let partition = TopicIdPartition { topic_id, partition: input.try_get_i32().ok()? };
        let local_start = input.try_get_i64().ok()?;
        let start_position = input.try_get_u64().ok()?;
        let end_floor = input.try_get_i64().ok()?;
        let high_watermark = input.try_get_i64().ok()?;
        let mut class_ranges = Vec::new();
        for _ in 0..input.try_get_u32().ok()? {
            let from_offset = input.try_get_i64().ok()?;
            class_ranges.push(ClassRange { from_offset, class: LogClass::from_number(input.try_get_u8().ok()?)? });
        }
        let epochs = LeaderEpochCache::decode(input)?;
        let acks_from_cache = format > 1 && input.try_get_u8().ok()? != 0;
        let cleaner = if format >= CLEANER_FORMAT { CleanerMeta::decode(input)? } else { CleanerMeta::default() };
        let held_from = if format >= HELD_FORMAT { input.try_get_i64().ok()? } else { -1 };
        let mirror = if format >= MIRROR_FORMAT { MirrorMeta::decode(input)? } else { MirrorMeta::default() };
        let log_start = if format >= TIERED_FORMAT { input.try_get_i64().ok()? } else { local_start };
        let append_times = if format >= TIMES_FORMAT { AppendTimes::decode(input)? } else { AppendTimes::default() };
        let ascending = class_ranges.windows(2).all(|w| w[0].from_offset < w[1].from_offset);
        let has_valid_offsets = (0..=local_start).contains(&log_start) && end_floor >= 0;
        let sane = input.is_empty() && !class_ranges.is_empty() && ascending && has_valid_offsets;
        sane.then_some(Self {
            partition,
            log_start,
            local_start,
            start_position,
            end_floor,
            high_watermark,
            acks_from_cache,
            class_ranges,
            epochs,
            cleaner,
            held_from: (held_from >= 0).then_some(held_from),
            mirror,
            append_times,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_raft::ids::LeaderEpoch;
    use rookery_raft::mirror::{EpochRange, MirrorHistory};

    #[test]
    fn metadata_survives_its_bytes_and_damage_is_an_answer() {
        let mut epochs = LeaderEpochCache::default();
        epochs.assign(LeaderEpoch(3), 10);
        epochs.assign(LeaderEpoch(5), 20);
        let partition = TopicIdPartition { topic_id: TopicId::random(), partition: 4 };
        let class_ranges = vec![
            ClassRange { from_offset: 0, class: LogClass::Hours4 },
            ClassRange { from_offset: 15, class: LogClass::Compacted },
        ];
        let start_position = 1 << 40;
        let meta = PartitionMeta {
            partition,
            log_start: 9,
            local_start: 9,
            start_position,
            end_floor: 12,
            high_watermark: 11,
            acks_from_cache: true,
            class_ranges,
            epochs,
            cleaner: CleanerMeta::default(),
            held_from: None,
            mirror: MirrorMeta::default(),
            append_times: AppendTimes::default(),
        };
        let held = PartitionMeta { held_from: Some(10), ..meta.clone() };
        let unused_cleaner = [&[0_u8; 40][..], &[0xff; 8], &[0; 8]].concat();
        let stored = [&[4_u8][..], &meta.encode()[1..], &unused_cleaner, &[0, 0, 0, 0, 0, 0, 0, 10]].concat();
        assert_eq!(held.encode(), stored);
        assert_eq!(PartitionMeta::decode(&held.encode()), Some(held));
        let mirrored_epochs = vec![EpochRange { first: LeaderEpoch(3), end: Some(LeaderEpoch(5)) }];
        let mirror = MirrorMeta::of(&MirrorHistory { mirrored_epochs, ..MirrorHistory::default() });
        let mirrored = PartitionMeta { mirror, ..meta.clone() };
        let ranges = [0, 0, 0, 1, 0, 0, 0, 3, 0, 0, 0, 5];
        let stored = [&[5_u8][..], &meta.encode()[1..], &unused_cleaner, &[0xff; 12], &ranges].concat();
        assert_eq!(mirrored.encode(), stored);
        assert_eq!(PartitionMeta::decode(&stored), Some(mirrored));
        let tiered = PartitionMeta { log_start: 2, ..meta.clone() };
        let stored = [&[6_u8][..], &meta.encode()[1..], &unused_cleaner, &[0xff; 12], &[0; 11], &[2]].concat();
        assert_eq!(tiered.encode(), stored);
        assert_eq!(PartitionMeta::decode(&stored), Some(tiered));
        let mut timed = meta.clone();
        timed.append_times.cover(10, 1000);
        timed.append_times.record(10..12, 4000);
        let spans = [4, 20, 0, 0xd0, 0x0f, 4, 0xf0, 0x2e, 0];
        let stored = [&[7_u8][..], &meta.encode()[1..], &unused_cleaner, &[0xff; 12], &[0; 11], &[9], &spans].concat();
        assert_eq!(timed.encode(), stored);
        assert_eq!(PartitionMeta::decode(&stored), Some(timed));
        let bytes = meta.encode();
        assert_eq!(PartitionMeta::decode(&bytes), Some(meta.clone()));
        assert_eq!(bytes[0], FORMAT);
        let earlier = [&[1], &bytes[1..bytes.len() - 1]].concat();
        assert_eq!(PartitionMeta::decode(&earlier), Some(PartitionMeta { acks_from_cache: false, ..meta }));
        for len in 0..bytes.len() {
            assert_eq!(PartitionMeta::decode(&bytes[..len]), None);
        }
    }
}
