//! Identifies stray logs: logs on this disk that belong to no replica of this broker. No I/O.
//!
//! If a topic is deleted or a replica is reassigned while this node is down, no incarnation of the
//! broker sees that delta, and the log remains. So the logs are also compared with the whole image,
//! after the store is opened and after a deletion fails. If the partition still exists, its log is
//! deleted only by the rules of `retired.rs`.
//!
//! # Why a missing partition is a deleted one
//!
//! A log is deleted only according to an image that contains **this process's own broker
//! registration**; [`ReplicaManager`](super::ReplicaManager) acts on no other. A partition cannot
//! be missing from such an image merely because it is not loaded yet:
//!
//! 1. The log of partition `p` is created in one place, and only for an image that assigns `p` to
//!    this broker. That image covers the committed metadata up to some offset `i`. It was seen by
//!    this incarnation, or by an earlier one with the same data directory.
//! 2. The directory is locked, so an earlier incarnation ended before this one registered. Hence
//!    `i` was committed before the registration was proposed, and the registration is above `i`.
//!    (Within one incarnation, images only move forward.)
//! 3. An image covers a prefix of the metadata log without gaps, even if it was loaded from a
//!    snapshot. One that contains the registration covers `i`, and so the creation of `p`.
//! 4. Topic ids are random and never reused. If `p` is missing now, a record above `i` removed it,
//!    and no later record can restore it.
//!
//! Step 2 fails if the quorum was rolled back. So the controller registers a broker only if its
//! history contains the store's *stamp*, the last controller decision that the store has seen,
//! which is at or above `i`. A recovery waives that check, and no log is deleted until the operator
//! finishes it.
//!
//! A record that is not applied here yet may reassign a removed replica back to this broker.
//! Deleting its log is still safe: the ISR and ELR contain only assigned replicas, and an added
//! replica starts outside both, so nothing relies on the old log.
//!
//! The image cannot be another cluster's, because the directory is bound to a cluster id before the
//! store opens. If this broker loses its registration, deletion stops until the image contains the
//! new one.
//!
//! Kafka does the same when its `BrokerMetadataPublisher` loads the first image, which it does only
//! after catching up to the registration; it renames such logs to `-stray` first.

use rookery_raft::ids::{NodeId, TopicIdPartition};
use rookery_raft::image::MetadataImage;

/// Why a log is a stray.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stray {
    TopicDeleted,
    /// The partition is not assigned to this broker.
    NoReplica,
}

/// Why the log of `id` on `node` is a stray according to `image`, or `None` if it is not.
pub(super) fn stray(image: &MetadataImage, node: NodeId, id: TopicIdPartition) -> Option<Stray> {
    match image.partition(id) {
        None => Some(Stray::TopicDeleted),
        Some(partition) if !partition.replicas.contains(&node) => Some(Stray::NoReplica),
        Some(_) => None,
    }
}
