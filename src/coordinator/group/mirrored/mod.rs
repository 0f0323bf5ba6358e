//! Stores the group offsets that a mirror copies from another cluster, its *source*.
//!
//! A topic's *switch* ends its mirroring and makes it writable here. An *adoption* starts to mirror
//! into an existing topic. A *shard* is a partition of `__consumer_offsets`.
//!
//! | file | job |
//! |---|---|
//! | `types` | the request of a mirror's coordinator, and its response |
//! | `selection` | the names that a mirror's patterns select |
//! | `store` | fences that request, and writes what differs |
//! | `waits` | makes OffsetFetch and the load of a share-partition retriable while the source's offset may still be copied |
//! | `history` | adjusts the stored offsets after an adoption or a truncation |
//!
//! # Invariants
//!
//! 1. A request takes effect only with the mirror's coordinator epoch, each topic's revision (which
//!    rises with each change of its mirror state) and the shard's *ticket*. The ticket is random,
//!    and changes with each accepted request and each load. So a delayed request never overwrites a
//!    later one.
//! 2. A mirror never changes a local offset, or one that a local member may have fetched.
//! 3. A copied offset has no leader epoch, because the source's epochs mean nothing here.
//! 4. An offset that is not local does not expire. The first retention pass after the switch makes
//!    it local, with a new commit timestamp.
//! 5. A group with a local offset keeps its copied ones. It may have moved here, so that the source
//!    expires its offsets, and some clients never commit an idle partition.
//! 6. A *held* offset, which may be ahead of the copied records, never moves a group past a record
//!    that is here, and never rewinds a copied offset. It causes the same conflicts as any other.
//!    The log start is stored in its place, as a *placeholder*.
//! 7. Until the switch, a selected group begins without an offset, at a placeholder or at an
//!    adopted offset only if the source had none in a read that began after the group's
//!    OffsetFetch, or the load of its share-partition.

mod history;
mod selection;
mod store;
#[cfg(test)]
mod tests;
mod types;
mod waits;

pub use selection::{OWN_GROUP_PREFIX, Selection, unmatched_patterns};
pub use types::*;

use super::records::OffsetAndMetadata;
use rookery_raft::ids::{LeaderEpoch, TopicId};
pub(super) use rookery_raft::image::queue_topics::is_mirrored;
use std::collections::BTreeMap;
use waits::OffsetWaits;

/// What a shard keeps about mirrors.
#[derive(Debug, Default)]
pub(super) struct MirrorState {
    /// By mirror. Not stored.
    tickets: BTreeMap<String, u64>,
    /// By partition: the leader epoch of the last adoption or truncation that the offsets reflect.
    applied_epochs: BTreeMap<TopicId, Vec<LeaderEpoch>>,
    waits: OffsetWaits,
}

/// Where an offset or the state of a share-partition comes from.
///
/// The numbers replace an offset's commit timestamp, and the end epoch of a share-partition. Both
/// are otherwise at least -1, so the record formats need no further field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Local = -1,
    /// A mirror may replace or delete it.
    Copied = -2,
    /// It was here before a mirror adopted the topic. The mirror may replace it.
    Adopted = -3,
    /// The log start, which keeps a group from skipping records if a failover precedes the copy of
    /// its offset. Below `metadata.version` 9, it is stored as `Copied`.
    Placeholder = -4,
}

impl Origin {
    pub fn decode(field: i64) -> Self {
        let mirrored = [Self::Copied, Self::Adopted, Self::Placeholder];
        mirrored.into_iter().find(|origin| *origin as i64 == field).unwrap_or(Self::Local)
    }

    /// Whether the source's offset has yet to replace it.
    pub fn is_provisional(self) -> bool {
        matches!(self, Self::Adopted | Self::Placeholder)
    }

    pub fn of(value: &OffsetAndMetadata) -> Self {
        Self::decode(value.commit_unix_ms)
    }
}

/// What has happened to a partition since a shard last adjusted its offsets.
#[derive(Debug, Clone, Copy)]
pub(super) struct LogChange {
    pub is_adopted: bool,
    /// The lowest truncation, or `i64::MAX`.
    pub valid_end: i64,
}
