//! The records of tiered storage, in the log and in snapshots (`metadata.version` 7).
//!
//! A cluster *claims* a bucket to become its only writer. Each partition then has a *pointer* to
//! the manifest, an object that lists its uploaded segments.
//!
//! A record is MessagePack with structs as arrays. So field order is a stored format, and an
//! unknown field or variant is an error.

use super::{Decoder, Encoder, RecordError};
use crate::ids::{LeaderEpoch, MetadataOffset, TopicId, TopicIdPartition};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TieringRecord {
    Claim(BucketClaim),
    Released(Uuid),
    /// The metadata offset since which a topic is tiered. Only in snapshots: replay derives it from
    /// the record that makes the topic tiered.
    Topic {
        id: TopicId,
        since: MetadataOffset,
    },
    Pointer {
        id: TopicIdPartition,
        pointer: RemotePointer,
    },
}

impl TieringRecord {
    pub(crate) fn encode(&self, out: &mut Encoder) {
        out.bytes(&rmp_serde::to_vec(self).expect("plain data can always be serialized"));
    }

    pub(crate) fn decode(input: &mut Decoder<'_>) -> Result<Self, RecordError> {
        let bytes = input.slice()?;
        rmp_serde::from_slice(bytes)
            .map_err(|_| RecordError::UnknownValue { what: "tiering record of length", value: bytes.len() as u64 })
    }
}

/// Names an object within its partition's folder.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ObjectId {
    /// See `MetadataImage::next_generation`.
    pub generation: u64,
    /// Distinguishes the objects of one generation.
    pub unique: u64,
}

/// The part of a partition's log that is in the bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemotePointer {
    pub manifest: ObjectId,
    pub log_start: i64,
    /// The next offset to upload.
    pub end: i64,
    /// The leader epoch at `end - 1`.
    pub last_epoch: LeaderEpoch,
    pub bytes: u64,
    /// The largest timestamp of the first segment.
    pub oldest_segment_ms: i64,
    /// No record has a larger timestamp, so a search for a later time needs no bucket.
    pub max_timestamp: i64,
}

/// The bucket that the pointers refer to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketClaim {
    /// The bucket id in the owner object.
    pub id: Uuid,
    /// This cluster was restored without a takeover, and only reads the bucket.
    pub rehearsal: bool,
    /// The name of the restore point whose groups the coordinators have yet to load.
    pub pending_groups: Option<String>,
    /// The id of a future topic, whose folder a topic restore fills.
    pub reserved_topic: Option<TopicId>,
}
