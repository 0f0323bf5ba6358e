//! [`RestartPoll`]: what a restarted voter learns from the others before it takes part in Raft.
//!
//! Its disk may be an older copy, which lacks votes and entries that the voter has acknowledged.
//! The other voters report their terms and logs, and these stand in for what it may have forgotten.
//! This file holds the state and the rules; `rollback_guard` sends the requests and applies them.
//!
//! # States
//!
//! | state | rules | ends |
//! |---|---|---|
//! | polling | 1, 2, 3 | when all voters or the active controller have reported, or [`TIMEOUT`] after a majority has |
//! | catching up | 2, 3; late reports count | when it has a leader, and a log as new as every reported one |
//! | finished | 2 | with the process: reopening the log after a disk failure is no rollback |
//!
//! A voter that knows of its rollback polls without the timeout: it was restored from a backup, or
//! its broker's store lacks a *stamp* (the id of a controller decision) that it had synced. A
//! single voter, and a log before `metadata.version` 7, begin as finished.
//!
//! # Rules
//!
//! 1. The voter neither votes nor accepts entries.
//! 2. It adopts the highest reported term: it follows no leader of an earlier term, and casts no
//!    vote in that term. Only a voter's first report counts, or no election could succeed.
//! 3. It supports only candidates, itself included, whose log is as new as every reported one. A
//!    report expires after [`TIMEOUT`], so that a voter that fails again blocks no election.

use super::types::LogIndexId;
use crate::history::History;
use crate::ids::{DirectoryId, IncarnationId, MetadataOffset, NodeId, QuorumNodeId};
use crate::image::MetadataImage;
use crate::mutation::mutation;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

const TIMEOUT: Duration = Duration::from_secs(5);

/// What a voter reports. The default constrains nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct VoterPosition {
    pub(super) term: u64,
    pub(super) last: Option<LogIndexId>,
    /// Whether it is the active controller. While its lease holds, no later term has a leader, so
    /// its log has every committed entry.
    pub(super) is_active: bool,
}

/// Why this voter does not support a leader or a candidate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Objection {
    #[error("this voter has restarted and is polling the other voters")]
    Polling,
    #[error("another voter has reported term {0}")]
    Term(u64),
    #[error("another voter has a newer log than the candidate")]
    Log,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Polling,
    CatchingUp,
    Finished,
}

/// The store of this node's broker at startup.
pub(super) struct OpenedStore {
    pub(super) incarnation: IncarnationId,
    pub(super) directory: DirectoryId,
    /// The offset of its stamp.
    pub(super) offset: MetadataOffset,
}

/// The reports that a restarted voter has collected, and the state of its poll.
#[derive(Default)]
pub(crate) struct RestartPoll {
    phase: Phase,
    /// The other voters, each with its last report and the time of that.
    reports: BTreeMap<QuorumNodeId, Option<(VoterPosition, Instant)>>,
    term: u64,
    deadline: Option<Instant>,
    is_rolled_back: bool,
    store: Option<OpenedStore>,
    /// Since when this voter has had no leader, and an older log than a reported one.
    behind_since: Option<Instant>,
}

impl RestartPoll {
    /// Sets the other voters. Their earlier reports remain.
    pub(super) fn begin(&mut self, voters: impl Iterator<Item = QuorumNodeId>) {
        self.reports = voters.map(|id| (id, self.reports.get(&id).copied().flatten())).collect();
        if self.reports.is_empty() {
            self.phase = Phase::Finished;
        }
    }

    pub(super) fn note_rollback(&mut self) {
        self.is_rolled_back = true;
    }

    pub(super) fn note_store(&mut self, store: OpenedStore) {
        self.store = Some(store);
    }

    /// Detects a rollback from another voter's record of what this node's broker had synced.
    pub(super) fn compare_store(&mut self, me: NodeId, history: &History, published: &MetadataImage) {
        // Once this process has registered, it advances that record itself.
        let registered = published.cluster.broker(me).map(|broker| broker.record.incarnation);
        let store = self.store.as_ref().filter(|store| registered != Some(store.incarnation));
        self.is_rolled_back |=
            store.is_some_and(|store| Some(store.offset) < history.synced_offset(me, store.directory));
    }

    pub(super) fn is_polling(&self) -> bool {
        self.phase == Phase::Polling
    }

    pub(super) fn is_finished(&self) -> bool {
        self.phase == Phase::Finished
    }

    pub(super) fn record(&mut self, voter: QuorumNodeId, position: VoterPosition, now: Instant) {
        let Some(report) = self.reports.get_mut(&voter).filter(|_| self.phase != Phase::Finished) else { return };
        if report.replace((position, now)).is_none() && !mutation!(PollIgnoresTerms) {
            self.term = self.term.max(position.term);
        }
        let missing = self.missing().len();
        if missing == 0 || position.is_active {
            self.phase = Phase::CatchingUp;
        } else if missing * 2 <= self.reports.len() {
            self.start_timeout(now);
        }
    }

    /// Starts the poll's timeout, unless it is running. A request of a leader or a candidate starts
    /// it too: the voters may have changed, so that a majority of those in this voter's log never
    /// responds.
    pub(super) fn start_timeout(&mut self, now: Instant) {
        self.deadline.get_or_insert(now + TIMEOUT);
    }

    /// Moves to the next state if it is due. `last` is the end of this voter's log.
    pub(super) fn advance(&mut self, last: Option<LogIndexId>, has_leader: bool, now: Instant) {
        if self.is_overdue(now) && !self.is_rolled_back {
            tracing::info!(missing = ?self.missing(), "not all voters responded after the restart; continuing");
            self.phase = Phase::CatchingUp;
        }
        if self.phase == Phase::CatchingUp && has_leader && last >= self.newest_log(now) {
            self.phase = Phase::Finished;
        }
        let is_behind = self.phase == Phase::CatchingUp && !has_leader && last < self.newest_log(now);
        self.behind_since = is_behind.then(|| self.behind_since.unwrap_or(now));
    }

    /// Why the poll continues beyond its timeout, and the remedy.
    pub(super) fn obstacle(&self, now: Instant) -> Option<String> {
        if self.behind_since.is_some_and(|since| now - since >= TIMEOUT * 2) {
            let (_, voter) = self.newest_report(now)?;
            return Some(format!(
                "this voter has restarted, and supports only a leader that has the newer metadata log of voter \
                 {voter}. Check that node's disk, and the network between the voters"
            ));
        }
        (self.is_rolled_back && self.is_overdue(now)).then(|| {
            let missing: Vec<String> = self.missing().iter().map(ToString::to_string).collect();
            format!(
                "this voter's data directory is an older copy, so it does not vote until voter {} responds, which may \
                 have newer metadata. Start that node. If its disk is lost, start it with an empty data directory, or \
                 run `rookery quorum recover`",
                missing.join(", ")
            )
        })
    }

    pub(super) fn check_leader(&self, term: u64) -> Result<(), Objection> {
        if self.phase == Phase::Polling && !mutation!(VoteDuringPoll) {
            return Err(Objection::Polling);
        }
        if term < self.term { Err(Objection::Term(self.term)) } else { Ok(()) }
    }

    pub(super) fn check_candidate(&self, term: u64, last: Option<LogIndexId>, now: Instant) -> Result<(), Objection> {
        // The candidate must have reached the adopted term before it began its own.
        self.check_leader(term.saturating_sub(1))?;
        let is_behind = !self.is_finished() && last < self.newest_log(now);
        if is_behind && !mutation!(PollIgnoresLogs) { Err(Objection::Log) } else { Ok(()) }
    }

    fn is_overdue(&self, now: Instant) -> bool {
        self.phase == Phase::Polling && self.deadline.is_some_and(|deadline| now >= deadline)
    }

    fn missing(&self) -> Vec<NodeId> {
        self.reports.iter().filter(|(_, report)| report.is_none()).map(|(id, _)| id.node_id).collect()
    }

    fn newest_log(&self, now: Instant) -> Option<LogIndexId> {
        self.newest_report(now).map(|(last, _)| last)
    }

    fn newest_report(&self, now: Instant) -> Option<(LogIndexId, NodeId)> {
        let current = self.reports.iter().filter_map(|(id, report)| {
            let (position, _) = report.filter(|(_, at)| now - *at < TIMEOUT)?;
            Some((position.last?, id.node_id))
        });
        current.max()
    }
}
