//! The metadata records of mirrors, which copy topics from another cluster. They are stored in the
//! log and in snapshots (`metadata.version` 7).
//!
//! A record is MessagePack with structs as arrays, so an unknown field or variant is an error.

pub(crate) mod limits;
mod state;
mod transitions;

pub use state::*;
pub use transitions::MirrorAction;

use crate::ids::{TopicId, TopicIdPartition};
use crate::record::{Decoder, Encoder, FeatureLevel, RecordError};
use serde::{Deserialize, Serialize};

/// Sets or removes one value of the [`crate::mirror::MirrorsImage`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorRecord {
    Mirror {
        name: String,
        mirror: Mirror,
    },
    /// Also removes the mirror's topic states and copied entries.
    Removed {
        name: String,
    },
    /// When the source's group offsets were last read. Separate from `Mirror`, because an idle
    /// mirror writes it too.
    GroupsRead {
        name: String,
        at_ms: i64,
    },
    /// Sets or removes the mark that this mirror has on a user, an ACL or the like.
    Copied {
        name: String,
        entry: CopiedEntry,
        exists: bool,
    },
    Topic {
        id: TopicId,
        topic: MirroredTopic,
    },
    /// Which of a partition's leader epochs hold copied batches, and where it was truncated.
    History {
        id: TopicIdPartition,
        history: MirrorHistory,
    },
}

impl MirrorRecord {
    /// The level that must be finalized before the record is written.
    pub(crate) fn level(&self) -> FeatureLevel {
        match self {
            Self::Mirror { mirror, .. } if mirror.spec.users => FeatureLevel::METADATA_8,
            Self::Copied { entry: CopiedEntry::User(_) | CopiedEntry::Member { .. }, .. } => FeatureLevel::METADATA_8,
            Self::History { history, .. } if !history.reserved_epochs.is_empty() => FeatureLevel::METADATA_8,
            Self::Copied { entry, .. } if entry.is_observation() => FeatureLevel::METADATA_9,
            Self::Topic { topic, .. } if !topic.read_limits.is_empty() => FeatureLevel::METADATA_9,
            _ => FeatureLevel::METADATA_7,
        }
    }

    pub(crate) fn encode(&self, out: &mut Encoder) {
        out.bytes(&rmp_serde::to_vec(self).expect("plain data can always be serialized"));
    }

    pub(crate) fn decode(input: &mut Decoder<'_>) -> Result<Self, RecordError> {
        let bytes = input.slice()?;
        rmp_serde::from_slice(bytes)
            .map_err(|_| RecordError::UnknownValue { what: "mirror record of length", value: bytes.len() as u64 })
    }
}
