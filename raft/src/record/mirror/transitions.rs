//! How a mirror's phase, its topics' states and its partitions' histories change. The table is in
//! [`crate::mirror`].
//!
//! The *switch* ends the copying of a topic and makes it writable. A *resync* truncates the topic
//! to the records that the source cluster has too. `Promote` switches once the topic has caught up,
//! and with `fence` first blocks writes on the source. `Failover` switches at once. `Return`
//! produces the records written since the switch back to the source.

use super::limits::{MESSAGE_BYTES_MAX, REPORTED_EPOCHS_MAX, SOURCE_EPOCHS_KEPT, TRUNCATIONS_MAX};
use super::{MirrorHistory, MirrorPhase, MirroredTopic, SourceEpoch, StopCause, SwitchKind, TopicState, Truncation};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// What an operator can do to a mirror or its topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorAction {
    Pause,
    Resume,
    Resync,
    Promote { fence: bool },
    Failover,
    Return { finish: bool },
}

impl MirrorPhase {
    /// The name in the HTTP API.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Paused => "paused",
            Self::Promoting { .. } => "promoting",
            Self::Closed => "closed",
        }
    }

    /// The phase after an action on the whole mirror.
    pub(crate) fn after(self, action: MirrorAction) -> Self {
        match (self, action) {
            (Self::Closed, _) | (_, MirrorAction::Failover) => Self::Closed,
            (_, MirrorAction::Pause) => Self::Paused,
            (_, MirrorAction::Resume) => Self::Active,
            (_, MirrorAction::Resync | MirrorAction::Return { .. }) => self,
            (_, MirrorAction::Promote { fence }) => Self::Promoting { fence },
        }
    }
}

impl TopicState {
    /// The name in the HTTP API.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Mirroring => "mirroring",
            Self::Paused => "paused",
            Self::Stopped { .. } => "stopped",
            Self::Resyncing => "resyncing",
            Self::Promoting { .. } => "promoting",
            Self::Switching(_) => "switching",
            Self::Switched(SwitchKind::Promotion) => "promoted",
            Self::Switched(SwitchKind::Failover) => "failed_over",
            Self::Returning { is_finishing: false, .. } => "returning",
            Self::Returning { is_finishing: true, .. } => "finishing_return",
            Self::Returned => "returned",
        }
    }

    /// Whether the leaders copy records.
    pub fn is_fetching(&self) -> bool {
        matches!(self, Self::Mirroring | Self::Promoting { .. })
    }

    pub fn is_promoting(&self) -> bool {
        matches!(self, Self::Promoting { .. })
    }

    /// Whether the switch has not begun.
    pub fn is_mirrored(&self) -> bool {
        self.is_fetching() || matches!(self, Self::Paused | Self::Stopped { .. } | Self::Resyncing)
    }

    /// Whether the topic no longer needs its mirror.
    pub(crate) fn is_finished(&self) -> bool {
        matches!(self, Self::Switched(_) | Self::Returned)
    }
}

impl StopCause {
    /// Whether the local log can be wrong before its end, where no comparison of the ends looks.
    fn affects_whole_log(self) -> bool {
        matches!(self, Self::TombstonesMissed | Self::TopicDeleted | Self::TopicRecreated)
    }
}

impl MirroredTopic {
    pub fn new(mirror: &str, source_topic_id: Option<Uuid>, state: TopicState) -> Self {
        Self {
            mirror: mirror.to_owned(),
            source_topic_id,
            needs_resync: state == TopicState::Resyncing,
            state,
            revision: 0,
            fence: None,
            caught_up_ms: None,
            stop_cause: None,
            read_limits: Vec::new(),
        }
    }

    /// Applies an operator's action. A repeated action changes nothing, and never takes back
    /// `finish`. The error explains why the current state refuses the action.
    pub fn act(&mut self, action: MirrorAction) -> Result<(), &'static str> {
        use MirrorAction::{Failover, Pause, Promote, Resume, Resync, Return};
        use TopicState::{Mirroring, Paused, Promoting, Resyncing, Returned, Returning, Stopped, Switched, Switching};
        self.state = match (action, &self.state) {
            (Pause, Paused | Stopped { .. } | Switched(_))
            | (Resume | Resync, Resyncing)
            | (Promote { .. } | Failover, Switching(_) | Switched(_))
            | (Return { .. }, Returning { is_finishing: true, .. } | Returned) => return Ok(()),

            (Pause, Mirroring | Promoting { .. }) => Paused,
            (Pause, Resyncing) => self.interrupted("the comparison with the source was paused"),
            (Pause, Returning { kind, .. }) => Switched(*kind),
            (Promote { .. }, Stopped { cause: StopCause::TopicDeleted, .. }) => {
                return Err("the source has deleted it; keep this copy with `rookery mirror failover NAME TOPIC`, or \
                            remove it with `rookery topic delete`");
            }
            (Resume | Promote { .. }, Stopped { .. }) if self.needs_resync => {
                return Err("run `rookery mirror resync` to continue, or `rookery mirror failover` to use it as it is");
            }
            (Resume, Mirroring | Paused | Promoting { .. } | Stopped { .. }) => Mirroring,
            (Resync, Mirroring | Paused | Stopped { .. }) => Resyncing,
            (Resync, Promoting { .. }) => return Err("cancel the promotion with `rookery mirror resume` first"),
            (Promote { fence }, Mirroring | Paused | Promoting { .. }) => Promoting { fence },
            (Promote { .. }, Stopped { .. }) => return Err("run `rookery mirror resume` first"),
            (Promote { .. }, Resyncing) => return Err("wait until it is mirroring"),
            (Failover, Mirroring | Paused | Stopped { .. } | Resyncing | Promoting { .. }) => {
                Switching(SwitchKind::Failover)
            }
            (Return { finish }, Switched(kind) | Returning { kind, .. }) => {
                Returning { kind: *kind, is_finishing: finish }
            }
            (Return { .. }, _) => return Err("only a promoted or failed-over topic can return to the source"),
            (_, Returning { .. }) => return Err("`rookery mirror pause` cancels the return"),
            (_, Returned) => return Err("it becomes writable when the mirror is deleted"),
            (_, Switching(_) | Switched(_)) => return Err("it no longer copies from the source"),
        };
        match self.state {
            Resyncing | Stopped { .. } => self.needs_resync = true,
            _ => self.clear_stop(),
        }
        Ok(())
    }

    pub(crate) fn stop(&mut self, cause: StopCause, message: &str) {
        // `resume` is safe only if a cause that persists stops the topic again. Without topic ids,
        // a recreated source topic would pass for the deleted one.
        let can_resume =
            cause == StopCause::InvalidBatch || (cause == StopCause::TopicDeleted && self.source_topic_id.is_some());
        self.needs_resync |= !can_resume;
        // A cause that affects the whole log is not replaced by a lesser one.
        let is_final = matches!(cause, StopCause::TombstonesMissed | StopCause::TopicRecreated);
        if is_final || !self.stop_cause.is_some_and(StopCause::affects_whole_log) {
            self.stop_cause = Some(cause);
        }
        let message = message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)].to_owned();
        self.state = TopicState::Stopped { cause, message };
    }

    pub(crate) fn clear_stop(&mut self) {
        self.stop_cause = None;
        self.needs_resync = false;
    }

    /// Ends all copying after a quorum recovery. The logs may hold local records by now.
    ///
    /// Invariant: the resync that follows deletes none of those unsaved. Below the source's log
    /// start it cannot compare them, so the topic counts as diverged, unless `local_retention`
    /// keeps them in the log.
    pub(crate) fn halt(&mut self, local_retention: bool) {
        if let TopicState::Returning { kind, .. } = self.state {
            self.state = TopicState::Switched(kind);
        } else if self.state.is_mirrored() {
            self.needs_resync = true;
            if !local_retention && !self.stop_cause.is_some_and(StopCause::affects_whole_log) {
                self.stop_cause = Some(StopCause::Diverged);
            }
            self.state = self.interrupted(
                "the recovered metadata may be outdated: run `rookery mirror failover` if the topic was already \
                 writable, otherwise `rookery mirror resync`",
            );
        }
    }

    fn interrupted(&self, message: &str) -> TopicState {
        TopicState::Stopped { cause: self.stop_cause.unwrap_or(StopCause::Diverged), message: message.to_owned() }
    }
}

impl MirrorHistory {
    /// Whether the partition has not become writable since it was last mirrored.
    pub fn is_open(&self) -> bool {
        self.mirrored_epochs.last().is_some_and(|range| range.end.is_none())
    }

    pub(crate) fn add_source_epochs(&mut self, epochs: &[SourceEpoch]) -> Result<(), String> {
        let ascends = epochs.is_sorted_by(|a, b| a.epoch < b.epoch && a.start_offset < b.start_offset);
        let first = epochs.first().filter(|first| first.epoch >= 0 && first.start_offset >= 0);
        let Some(first) = first.filter(|_| ascends && epochs.len() <= REPORTED_EPOCHS_MAX) else {
            return Err(format!("a report needs 1 to {REPORTED_EPOCHS_MAX} ascending source epochs"));
        };
        // A delayed duplicate must not remove the epochs that were reported after it.
        if epochs.iter().all(|epoch| self.source_epochs.contains(epoch)) {
            return Ok(());
        }
        self.source_epochs.retain(|old| old.start_offset < first.start_offset && old.epoch <= first.epoch);
        self.source_epochs.extend_from_slice(epochs);
        self.source_epochs.dedup_by_key(|entry| entry.epoch);
        let excess = self.source_epochs.len().saturating_sub(SOURCE_EPOCHS_KEPT);
        self.source_epochs.drain(..excess);
        Ok(())
    }

    pub(crate) fn add_truncation(&mut self, truncation: Truncation) -> Result<(), String> {
        self.truncations.retain(|old| old.offset < truncation.offset);
        if self.truncations.len() >= TRUNCATIONS_MAX {
            return Err(format!(
                "it was truncated {TRUNCATIONS_MAX} times: delete it here, so that it is copied whole"
            ));
        }
        self.truncations.push(truncation);
        Ok(())
    }

    /// Records a leader's report that its whole log is committed, during the switch. A later log
    /// end is higher by the abort markers, which are not mirrored records, or lower after an
    /// unclean election.
    pub(crate) fn seal(&mut self, log_end: i64, source_end: Option<i64>, open_transactions: u32) {
        self.switch_offset = Some(self.switch_offset.map_or(log_end, |offset| offset.min(log_end)));
        self.source_end_at_switch = self.source_end_at_switch.max(source_end);
        self.aborted_transactions = self.aborted_transactions.max(open_transactions);
    }
}
