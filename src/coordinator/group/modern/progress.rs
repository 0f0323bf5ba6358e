//! Decides when a consumer or share group starts an epoch and computes its target assignment.
//!
//! A small group is assigned within the event that changed it. A large one is assigned off the
//! event loop, at most once per assignment interval. A result is stored under the epoch that it was
//! computed for, even if that is outdated: otherwise a group that keeps changing would never get an
//! assignment.

use super::{AssignmentSchedule, GroupContext, GroupTimer, partition_count};
use rookery_base::mutation::mutation;
use rookery_raft::ids::{MetadataOffset, TopicName};
use std::time::Duration;

/// A group is small if its partitions plus its members times its topics do not exceed this.
const SMALL_GROUP_SIZE: usize = 4096;
/// A small group skips an assignment interval up to this length, which is the default.
const SKIPPED_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// The shortest heartbeat interval after a change, unless the configured one is shorter.
const SHORTEST_INTERVAL_MS: u128 = 500;

/// State that is not stored. Times are on the monotonic clock.
#[derive(Debug, Default)]
pub(in crate::group) struct Progress {
    /// The current event changed members or subscriptions.
    pub needs_new_epoch: bool,
    /// When the group epoch or a member's assignment last changed.
    pub changed_at: Option<Duration>,
    /// The image with which the metadata hash was last compared.
    hashed_image: Option<MetadataOffset>,
    schedule: AssignmentSchedule,
}

/// When and where to compute a target assignment.
pub(in crate::group) enum Computation {
    Inline,
    Background,
    /// A timer, or the end of the running computation, leads to the next attempt.
    Later,
}

impl Progress {
    /// Whether members, subscriptions or the image changed since [`Self::starts_epoch`].
    pub fn has_changes(&self, cx: &GroupContext<'_>) -> bool {
        self.needs_new_epoch || (self.hashed_image != Some(cx.image.offset) && !mutation!(IgnoreTopicChanges))
    }

    /// Takes the changes, and returns whether they require a new group epoch.
    pub fn starts_epoch(&mut self, cx: &GroupContext<'_>, is_new_hash: bool) -> bool {
        self.hashed_image = Some(cx.image.offset);
        let starts = std::mem::take(&mut self.needs_new_epoch) || is_new_hash;
        if starts {
            self.changed_at = Some(cx.now.monotonic);
        }
        starts
    }

    /// Unless it returns `Later`, the caller must compute and then call [`Self::assigned`].
    pub fn start_assignment<'t>(
        &mut self,
        cx: &mut GroupContext<'_>,
        interval_config: &str,
        members: usize,
        topics: impl ExactSizeIterator<Item = &'t TopicName>,
    ) -> Computation {
        if self.schedule.is_computing {
            return Computation::Later;
        }
        let interval = cx.group_millis(interval_config);
        let subscriptions = members * topics.len();
        if interval <= SKIPPED_INTERVAL_MAX
            && subscriptions <= SMALL_GROUP_SIZE
            && subscriptions + partition_count(cx.image, topics) <= SMALL_GROUP_SIZE
        {
            return Computation::Inline;
        }
        if let Some(remaining) = self.schedule.remaining(interval, cx.now.monotonic) {
            cx.schedule(GroupTimer::Assignment, remaining);
            return Computation::Later;
        }
        self.schedule.is_computing = true;
        Computation::Background
    }

    pub fn assigned(&mut self, cx: &GroupContext<'_>) {
        self.schedule.is_computing = false;
        self.schedule.assigned_at = Some(cx.now.monotonic);
    }

    /// The heartbeat interval to return, in milliseconds.
    pub fn heartbeat_interval(&self, cx: &GroupContext<'_>, configured: Duration, members: usize) -> i32 {
        let shortest = SHORTEST_INTERVAL_MS.min(configured.as_millis()) as i32;
        cx.heartbeat_interval(configured, self.changed_at, members).max(shortest)
    }
}
