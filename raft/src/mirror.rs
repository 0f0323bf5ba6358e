//! The metadata of mirrors, which copy topics from another cluster at the same offsets.
//!
//! A mirror's *coordinator* is the broker that polls the source cluster. A topic *switches* when it
//! stops copying and becomes writable, and *returns* by producing its local records back to the
//! source. A *resync* finds the records that both clusters have in common, and an *adoption* starts
//! one for an existing topic. A topic's *revision* grows with each change of its state. A *fence*
//! blocks writes on the source. A *mark* records that a mirror has copied a user, ACL or the like.
//!
//! # States of a mirrored topic
//!
//! | from | to | by |
//! |---|---|---|
//! | (new topic) | `Mirroring` | the mirror's coordinator |
//! | (existing topic) | `Resyncing` | operator: adoption, for `reverse` |
//! | `Mirroring`, `Promoting`, `Resyncing` | `Stopped` | a leader or the coordinator |
//! | `Paused`, `Stopped` | `Stopped` | the coordinator |
//! | `Mirroring`, `Promoting`, `Resyncing` | `Paused` (`Stopped` from `Resyncing`) | `pause` |
//! | `Paused`, `Promoting`, `Stopped` unless it needs a resync | `Mirroring` | `resume` |
//! | `Mirroring`, `Paused`, `Stopped` | `Resyncing` | `resync` |
//! | `Resyncing` | `Mirroring` | the coordinator, with the truncations |
//! | `Mirroring`, `Paused`, `Promoting` | `Promoting` | `promote` |
//! | `Promoting` | `Switching` | the coordinator |
//! | any of the above | `Switching` | `failover` |
//! | `Switching` | `Switched` | the controller, when the last leader has reported |
//! | `Switched`, `Returning` | `Returning` | `reverse` |
//! | `Returning` | `Switched` | `pause` |
//! | `Returning` and finishing | `Returned` | the coordinator |
//! | `Switched`, `Returned` | `Resyncing` | `attach`: an adoption by the topic's own mirror |
//!
//! A quorum recovery pauses each mirror, stops its mirrored topics and cancels its returns.
//!
//! # Promotions
//!
//! A *promotion* is the promoting topics that one `promote` has named, which share a revision.
//! Promotions that overlap merge. While the phase is `Promoting`, all promoting topics are one.
//!
//! # Invariants
//!
//! 1. A leader epoch holds either mirrored batches or local ones, never both. A range of
//!    [`MirrorHistory::mirrored_epochs`] begins and ends with a new leader epoch in the same entry.
//!    If the partition has no leader, the range begins with the epoch of the next election.
//! 2. A partition becomes writable only after its current leader has reported that the whole log is
//!    committed and has no open transaction.
//! 3. A [`MirrorHistory`] lives as long as its partition, even if the mirror is deleted.
//! 4. A broker's command takes effect only with the current coordinator epoch or leader epoch, and
//!    changes a topic's state only with the topic's current revision.
//! 5. Only a resync or an adoption removes records from the end of a log.
//! 6. No record here has a secret: a mirror's login is in each node's files.
//! 7. A promotion begins in one entry, and switches in one entry. If one of its topics is resumed,
//!    paused or stopped, the others return to `Mirroring` in the same entry. Only an operator's
//!    failover of a topic takes it out of a promotion that continues. It cannot be deleted.
//! 8. An `attach` applies only to the revision that its sender has checked. It keeps the switch
//!    offsets, the source's topic id and the record of the fence, and leaves no mirror closed.
//! 9. A mirror changes or deletes a user only if it has written that user's last credential record,
//!    or has inherited the user. Any later credential record removes the mark.
//! 10. A mirror removes only the memberships that it has created or inherited. Their marks change
//!     in the same entry.
//! 11. A client's revocation leaves evidence in its own entry: a membership keeps its mark, and a
//!     user gets [`CopiedEntry::RevokedUser`]. A mirror's own removal leaves none.
//! 12. Read limits apply only to a mirrored topic whose mirror copies ACLs. So every switch lifts
//!     them, without the coordinator.

pub use crate::controller::mirror_control::command::*;
pub use crate::image::mirrors::{MirrorsImage, READ_ONLY};
pub use crate::record::mirror::limits::{
    PARTITIONS_MAX, REPORTED_EPOCHS_MAX, USERS_MAX, check_mirror, check_promotion_size,
};
pub use crate::record::mirror::*;
