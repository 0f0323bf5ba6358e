//! Who may write to a partition, and the error that other writers get.
//!
//! A mirrored partition is copied from another cluster, its *source*, until a *promotion* or a
//! failover makes it writable.
//!
//! # Invariants
//!
//! 1. The mode changes under the `role` write lock, in one step with a new leader epoch. So an
//!    append that the previous mode allowed is in the log by then.
//! 2. It changes before the broker publishes the image. Once DescribeConfigs shows `read.only`,
//!    the leaders on that broker append no more records.
//! 3. Under the lock, every refused append is retriable. The retry gets the [`WriteRefusal`].

use super::Partition;
use crate::error::ReplicaError;
use rookery_protocol::batch::NO_PRODUCER_ID;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::LeaderEpoch;
use rookery_raft::image::MetadataImage;
use rookery_raft::mirror::WriteMode;
use rookery_raft::shell;
use rookery_storage::AppendOrigin;

/// Why clients cannot write to a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WriteRefusal {
    /// POLICY_VIOLATION, or NOT_ENOUGH_REPLICAS if the producer should wait for a promotion. Every
    /// producer retries that with the same sequence, and knows that nothing was written.
    pub code: ErrorCode,
    /// The cause and the remedy.
    pub message: String,
}

/// Whether the partition's open transactions belong to a mirror's source.
pub fn is_mirrored(mode: WriteMode) -> bool {
    matches!(mode, WriteMode::Mirrored { .. } | WriteMode::Switching)
}

/// Fails unless `mode` allows this append. The schema registry appends as a coordinator.
pub(super) fn check_append(mode: WriteMode, origin: AppendOrigin) -> Result<(), ReplicaError> {
    match (mode, origin) {
        (WriteMode::Writable, _) | (WriteMode::Registry, AppendOrigin::Coordinator) => Ok(()),
        _ => Err(ReplicaError::NotEnoughReplicas),
    }
}

/// Fails if the partition is mirrored. A read-only partition still takes markers, so that its open
/// transactions can end.
pub(super) fn check_marker(mode: WriteMode) -> Result<(), ReplicaError> {
    if is_mirrored(mode) { Err(ReplicaError::NotEnoughReplicas) } else { Ok(()) }
}

impl Partition {
    /// `None` if clients may write, or if this replica does not lead and its mode may be stale.
    pub fn write_refusal(&self) -> Option<WriteRefusal> {
        self.write_refusal_for(NO_PRODUCER_ID)
    }

    /// Like [`Self::write_refusal`], for one producer. One that was started on a mirror's source
    /// has followed the bootstrap name here, and waits for the promotion or failover.
    pub fn write_refusal_for(&self, producer_id: i64) -> Option<WriteRefusal> {
        let mode = self.role.read().write_mode;
        if mode == WriteMode::Writable || !self.leads_with_lease(LeaderEpoch::NONE) {
            return None;
        }
        let image = self.context.image.load();
        let mirror = image.mirrors().topic(self.id.topic_id).map(|topic| topic.mirror.as_str());
        let (code, message) = match (mode, mirror) {
            (WriteMode::Registry, _) => (
                ErrorCode::PolicyViolation,
                "the topic belongs to the built-in schema registry: use its API, or run `rookery schema release`"
                    .into(),
            ),
            (WriteMode::ReadOnly, None) => {
                (ErrorCode::PolicyViolation, "the topic is read-only: its config has read.only=true".to_owned())
            }
            (WriteMode::ReadOnly, Some(mirror)) => (
                ErrorCode::PolicyViolation,
                format!("the topic has read.only=true, or mirror `{mirror}` has moved it back to its source"),
            ),
            (WriteMode::Mirrored { is_promoting: false, .. }, Some(mirror)) => (
                if image.is_foreign_producer(producer_id) {
                    ErrorCode::NotEnoughReplicas
                } else {
                    ErrorCode::PolicyViolation
                },
                format!(
                    "the topic is mirrored: write to its source, or run `{}`",
                    shell::command("rookery mirror promote {}", &[&mirror])
                ),
            ),
            _ => (ErrorCode::NotEnoughReplicas, "the topic is mirrored until its promotion completes".to_owned()),
        };
        Some(WriteRefusal { code, message })
    }

    /// Whether this replica leads a mirrored partition in `leader_epoch` (`NONE`: in any).
    pub fn leads_mirrored(&self, leader_epoch: LeaderEpoch) -> bool {
        self.leads_with(leader_epoch, is_mirrored).is_ok()
    }

    /// Whether the log start follows a mirror's source instead of the topic's retention.
    pub fn follows_source_retention(&self) -> bool {
        if !is_mirrored(self.role.read().write_mode) {
            return false;
        }
        let image = self.context.image.load();
        let mirror = image.mirrors().topic(self.id.topic_id).and_then(|topic| image.mirrors().get(&topic.mirror));
        mirror.is_none_or(|mirror| !mirror.spec.local_retention)
    }

    /// Applies a change within a leader epoch. An image of a later epoch can only forbid writes.
    pub(crate) fn refresh_write_mode(&self, image: &MetadataImage) {
        self.refresh_read_limit(image);
        let mode = image.write_mode(self.id);
        if self.role.read().write_mode == mode {
            return;
        }
        let mut role = self.role.write();
        if image.partition(self.id).is_some_and(|state| state.leader_epoch == role.leader_epoch) {
            role.write_mode = mode;
        } else if !is_mirrored(role.write_mode) {
            role.write_mode = WriteMode::ReadOnly;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_stops_clients_and_a_fence_also_stops_the_registry() {
        for (mode, expected) in
            [(WriteMode::Registry, [false, true, true]), (WriteMode::ReadOnly, [false, false, true])]
        {
            let client = check_append(mode, AppendOrigin::Client);
            let registry = check_append(mode, AppendOrigin::Coordinator);
            assert_eq!([client, registry, check_marker(mode)].map(|allowed| allowed.is_ok()), expected, "{mode:?}");
        }
    }
}
