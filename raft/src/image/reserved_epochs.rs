//! Keeps a mirrored partition's leader epochs apart from those in its source cluster, so that
//! running clients can move from the source to this cluster.
//!
//! A client that comes from the source remembers two of the source's epochs (KIP-320). It ignores
//! metadata with an epoch below the last leader's. And it requests the end of its last record's
//! epoch, and moves its position back if that end is lower or unknown.
//!
//! So before a leader copies records, the controller raises the partition's epoch far above the
//! source's, and *reserves* the epochs in between (`metadata.version` 8).
//!
//! # Invariants
//!
//! 1. The partition's leader epoch is above every reserved epoch.
//! 2. For a consumer, a reserved epoch ends where the last mirrored records end. So the consumer
//!    keeps its offset, unless it has read records on the source that were never copied.
//! 3. No stored range has an epoch in which the log has had records. Such an epoch can come from
//!    either cluster. It counts as reserved only until the mirror first truncates the log, because
//!    local consumers must learn of that. Then a consumer from the source may read records again.

use crate::ids::{LeaderEpoch, TopicIdPartition};
use crate::image::MetadataImage;
use crate::record::FeatureLevel;
use crate::record::mirror::limits::RESERVED_RANGES_MAX;
use crate::record::mirror::{EpochRange, MirrorHistory};

/// The epochs that are reserved above the source's. Half of them remain for elections that the
/// mirror never sees, such as those after a failover.
const MARGIN: i32 = 100_000;
/// The highest source epoch to follow. No real source has a higher one, and following such a one
/// would use up the partition's epochs.
const SOURCE_EPOCH_MAX: i32 = i32::MAX / 2;

impl MetadataImage {
    /// Whether a partition's leader must report the source's leader epoch before it copies records.
    pub fn must_reserve_epochs(&self, id: TopicIdPartition, source_epoch: i32) -> bool {
        let reserved_end = self.mirrors().history(id).and_then(|history| history.reserved_epochs.last()?.end);
        self.features.is_finalized(FeatureLevel::METADATA_8)
            && (0..=SOURCE_EPOCH_MAX).contains(&source_epoch)
            && reserved_end.is_none_or(|end| end.0 < source_epoch + MARGIN / 2)
    }
}

impl MirrorHistory {
    /// Reserves epochs up to far above `source_epoch`, and returns the last. The caller starts the
    /// next one in the same entry.
    pub(crate) fn reserve_epochs(&mut self, current: LeaderEpoch, source_epoch: i32, log_end: i64) -> LeaderEpoch {
        let end = LeaderEpoch(source_epoch + MARGIN).max(current.next());
        let is_unused = log_end == 0 && self.truncations.is_empty();
        let first = if is_unused { LeaderEpoch(0) } else { current.next() };
        self.reserved_epochs.retain(|range| range.first < first);
        if self.reserved_epochs.len() >= RESERVED_RANGES_MAX {
            // The first range stays, because it has the epochs of the oldest records.
            self.reserved_epochs.remove(1);
        }
        self.reserved_epochs.push(EpochRange { first, end: Some(end) });
        LeaderEpoch(end.0 - 1)
    }

    /// The last mirrored epoch, given the partition's `current` one.
    pub fn last_mirrored_epoch(&self, current: LeaderEpoch) -> LeaderEpoch {
        let first_writable = self.mirrored_epochs.last().and_then(|range| range.end);
        first_writable.map_or(current, |end| LeaderEpoch(end.0 - 1).min(current))
    }

    /// Whether a consumer has this epoch from a source, or from records that the source shares.
    pub fn is_reserved(&self, epoch: LeaderEpoch) -> bool {
        let first = |range: &EpochRange| if self.truncations.is_empty() { LeaderEpoch(0) } else { range.first };
        self.reserved_epochs.iter().any(|range| first(range) <= epoch && Some(epoch) < range.end)
    }
}
