//! [`RollbackGuard`]: keeps from openraft the messages that a rolled-back disk makes unsafe.
//!
//! A disk is *rolled back* if it was replaced by an older copy. That can *fork* the log, so that
//! voters commit different entries at one index. The guard runs the [`RestartPoll`], and compares
//! this log with the [`Lineage`] in each Raft request, an outline of the sender's log.
//!
//! | the sender's log | a leader's request | a candidate's request |
//! |---|---|---|
//! | covers this one | passes, if the poll allows | passes, if the poll allows |
//! | lags | gets the higher vote if there is one; otherwise refused | denied |
//! | is forked | refused | refused |
//! | is unknown | the sender repeats it with its whole lineage | never: it carries the whole lineage |
//!
//! A request without a lineage comes from a log before `metadata.version` 7.
//!
//! # Invariants
//!
//! 1. **No entry, snapshot, vote or term crosses a fork**, in either direction. So a forked voter
//!    keeps its log, counts for no commit or lease, and cannot depose the others' leader.
//! 2. **No other leader changes the log between a check and its request** (`leader`).

use super::divergence::{Divergence, Fork, Source};
use super::lineage::{Lineage, Relation, TermSpan, continues};
use super::log_store::LogStore;
use super::membership::votes;
use super::network::{CallError, Peers};
use super::restart_poll::{Objection, RestartPoll, VoterPosition};
use super::run::DISK_HUNG_AFTER;
use super::standby::SILENT;
use super::state_machine::offset_of;
use super::status::Leadership;
use super::storage::QuorumStorageError;
use super::types::{LogIndexId, QuorumNode, VoteValue, records_len};
use super::wire::{AppendReply, Refused, Reply, Request};
use crate::history::{Ancestry, Stamp};
use crate::ids::QuorumNodeId;
use crate::image::MetadataImage;
use crate::limits::REPLICATION_BATCH_BYTES;
use crate::mutation::mutation;
use futures_util::future::join_all;
use openraft::AsyncRuntime;
use openraft::async_runtime::Select2;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{RwLock, RwLockReadGuard, watch};
use tokio::time::Instant;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The interval between polls of a voter once it has reported, and after the timeout.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

type Voters = BTreeMap<QuorumNodeId, QuorumNode>;

/// Checks Raft requests and observer fetches for rollbacks and forks. It belongs to one run.
pub(crate) struct RollbackGuard<Rt> {
    pub(super) peers: Arc<Peers>,
    pub(super) log: LogStore<Rt>,
    pub(super) applied: watch::Receiver<Arc<MetadataImage>>,
    pub(super) published: watch::Receiver<Arc<MetadataImage>>,
    pub(super) leadership: watch::Receiver<Leadership>,
    pub(super) poll: Arc<Mutex<RestartPoll>>,
    pub(super) divergence: Arc<Divergence>,
    /// The leader whose requests are in progress. Each holds a read lock until its response.
    pub(super) leader: RwLock<Option<VoteValue>>,
    pub(super) covering: Mutex<Option<CoveringLeader>>,
}

/// The last leader whose log covered this one. Its own entries cannot change that, so a voter
/// that is far behind needs the whole lineage only once.
#[derive(PartialEq)]
pub(super) struct CoveringLeader {
    vote: VoteValue,
    /// The last terms of the leader's lineage, without the end of its log.
    spans: Vec<TermSpan>,
    /// The *stamp* (id of the last decision) of the published image, if this node's standby
    /// observer has fetched it from another voter.
    observed: Option<Stamp>,
}

/// The outcome of [`RollbackGuard::admit`].
pub(super) enum Admission<'a> {
    /// Pass the request to openraft, and keep the lock until it responds.
    Pass(Option<RwLockReadGuard<'a, Option<VoteValue>>>),
    Respond(Reply),
}

/// A vote that moves its receiver to `term`, and supports no candidate in it.
pub(super) fn abstention(term: u64) -> VoteValue {
    VoteValue::new(term, QuorumNodeId::default())
}

/// The vote that makes a leader step down after a voter rejected its `own` in favor of `peer_vote`.
/// openraft cannot handle the two cases that only a rollback causes: a second leader of the same
/// term, and a later vote for this leader, which it has forgotten.
pub(super) fn deposing_vote(own: VoteValue, peer_vote: VoteValue) -> VoteValue {
    if peer_vote.leader_id.term <= own.leader_id.term {
        abstention(own.leader_id.term.saturating_add(1))
    } else if peer_vote.leader_id.voted_for == own.leader_id.voted_for {
        abstention(peer_vote.leader_id.term)
    } else {
        peer_vote
    }
}

impl<Rt: AsyncRuntime> RollbackGuard<Rt> {
    pub(super) fn lineage(&self) -> Lineage {
        let history = self.published.borrow().cluster.history().clone();
        let applied = self.applied.borrow().clone();
        Lineage { history: Some(history), ..self.log.lineage(&applied) }
    }

    fn stamp(&self) -> Option<Stamp> {
        self.published.borrow().cluster.history().stamp()
    }

    /// Decides about a Raft request.
    pub(super) async fn admit(&self, from: QuorumNodeId, request: &Request, lineage: Option<Lineage>) -> Admission<'_> {
        self.poll.lock().start_timeout(Instant::now());
        match *request {
            Request::Vote { vote, last, .. } => self.admit_candidate(from, vote, last, lineage),
            Request::Append { vote, .. } | Request::Snapshot { vote, .. } | Request::Transfer { from: vote, .. } => {
                self.admit_leader(from, vote, request, lineage).await
            }
            _ => Admission::Pass(None),
        }
    }

    fn admit_candidate(
        &self,
        from: QuorumNodeId,
        vote: VoteValue,
        last: Option<LogIndexId>,
        lineage: Option<Lineage>,
    ) -> Admission<'_> {
        let deny = |vote| Reply::Vote { vote, granted: false, last: self.log.last() };
        let polled = self.poll.lock().check_candidate(vote.leader_id.term, last, Instant::now());
        Admission::Respond(match (self.relation(lineage.as_ref()), polled) {
            (Relation::Forked, _) => self.refuse_fork(from, lineage.as_ref()),
            (Relation::Unknown, _) => Reply::LineageNeeded,
            (_, Err(objection @ Objection::Polling)) => refusal(objection),
            (_, Err(Objection::Term(term))) => deny(abstention(term)),
            (Relation::Lags, _) | (_, Err(Objection::Log)) => deny(self.log.vote().unwrap_or(abstention(0))),
            (Relation::Covers, Ok(())) => return Admission::Pass(None),
        })
    }

    async fn admit_leader(
        &self,
        from: QuorumNodeId,
        vote: VoteValue,
        request: &Request,
        lineage: Option<Lineage>,
    ) -> Admission<'_> {
        // openraft rejects a deposed leader, whose requests must not delay the current one's.
        let is_deposed = self.log.vote().is_some_and(|own| own > vote);
        let turn = if is_deposed { None } else { Some(self.wait_for_other_leaders(vote).await) };
        let covering = lineage.clone().map(|lineage| self.covering(vote, lineage));
        let is_known = covering.is_some() && covering == *self.covering.lock();
        let relation = if is_known { Relation::Covers } else { self.relation(lineage.as_ref()) };
        let polled = self.poll.lock().check_leader(vote.leader_id.term);
        Admission::Respond(match (relation, polled) {
            (Relation::Forked, _) => self.refuse_fork(from, lineage.as_ref()),
            (Relation::Unknown, _) => Reply::LineageNeeded,
            _ if is_deposed => return Admission::Pass(None),
            (_, Err(objection)) => match (objection, request) {
                (Objection::Term(term), Request::Append { .. }) => {
                    Reply::Append(AppendReply::HigherVote(abstention(term)))
                }
                _ => refusal(objection),
            },
            (Relation::Lags, _) if lineage.is_none() => self.refuse_fork(from, None),
            (Relation::Lags, _) => refusal("this voter has committed entries that the leader lacks"),
            (Relation::Covers, Ok(())) => {
                *self.covering.lock() = covering;
                self.divergence.clear();
                return Admission::Pass(turn);
            }
        })
    }

    async fn wait_for_other_leaders(&self, vote: VoteValue) -> RwLockReadGuard<'_, Option<VoteValue>> {
        let current = self.leader.read().await;
        if *current == Some(vote) {
            return current;
        }
        drop(current);
        let mut current = self.leader.write().await;
        *current = Some(vote);
        current.downgrade()
    }

    fn covering(&self, vote: VoteValue, lineage: Lineage) -> CoveringLeader {
        let mut spans = lineage.excerpt().spans;
        if let Some(current) = spans.last_mut() {
            current.last = current.first;
        }
        CoveringLeader { vote, spans, observed: self.observed() }
    }

    /// The published stamp, if the standby observer has fetched it and the applied log lacks it.
    fn observed(&self) -> Option<Stamp> {
        self.stamp().filter(|stamp| !continues(self.applied.borrow().cluster.history(), *stamp))
    }

    fn relation(&self, other: Option<&Lineage>) -> Relation {
        match other {
            _ if mutation!(SkipLineageCheck) => Relation::Covers,
            Some(other) => self.lineage().relation(other),
            None if self.stamp().is_some() => Relation::Lags,
            None => Relation::Covers,
        }
    }

    /// Records a fork as this voter's problem, unless its own side has a leader.
    pub(super) fn record_fork(&self, peer: QuorumNodeId, peer_at: Option<Stamp>) -> Fork {
        let fork =
            Fork { node: self.peers.me.node_id, node_at: self.lineage().position(), peer: peer.node_id, peer_at };
        if !self.has_leader() {
            self.divergence.record(fork, Source::Log);
        }
        fork
    }

    fn refuse_fork(&self, peer: QuorumNodeId, lineage: Option<&Lineage>) -> Reply {
        let fork = self.record_fork(peer, lineage.and_then(Lineage::position));
        // A sender without a lineage may be an earlier release.
        if lineage.is_some() { Reply::Forked(fork.node_at) } else { refusal(fork) }
    }

    /// Whether this voter is the active controller, or follows a leader.
    fn has_leader(&self) -> bool {
        let heard = self.peers.backoff.lock().heard();
        heard.is_some_and(|(_, at)| at.elapsed() < SILENT) || self.leadership.borrow().is_controller
    }

    /// Whether this voter may request votes in `term`, with a log that ends at `last`.
    pub(super) fn check_candidacy(&self, term: u64, last: Option<LogIndexId>) -> Result<(), Objection> {
        self.poll.lock().check_candidate(term, last, Instant::now())?;
        let lacks_observed = self.observed().is_some_and(|stamp| !self.lineage().spans_include(stamp));
        if lacks_observed { Err(Objection::Log) } else { Ok(()) }
    }

    /// The response to a fetch from the index `from`, if the observer must get no entries up to
    /// `image`, which is an applied image of this log.
    pub(super) async fn check_observer(
        &self,
        image: &MetadataImage,
        stamp: Option<Stamp>,
        from: u64,
    ) -> Result<Option<Reply>, QuorumStorageError> {
        let history = image.cluster.history();
        let forked = Reply::Forked(history.stamp());
        let end = u64::try_from(image.offset.0 + 1).unwrap_or(0);
        let index = stamp.map_or(from, |stamp| stamp.offset.0.cast_unsigned());
        // After its stamp, the observer has applied only Raft's own entries.
        let between = self.log.entries(index + 1, from.min(end), REPLICATION_BATCH_BYTES).await?;
        let is_active = self.leadership.borrow().active;
        Ok(match stamp.map(|stamp| (stamp, history.ancestry(stamp))) {
            Some((_, Ancestry::Diverged)) => Some(forked),
            Some((stamp, Ancestry::Ahead)) if is_active && !self.lineage().spans_include(stamp) => Some(forked),
            Some((_, Ancestry::Ahead)) => Some(Reply::Fetched { entries: Vec::new(), end: end.min(index) }),
            Some((_, Ancestry::Superseded)) => Some(Reply::SnapshotNeeded),
            _ if between.iter().any(|entry| records_len(entry) > 0) => Some(forked),
            // A new observer would take this side of the fork, and could never follow the quorum.
            _ if self.divergence.suspected().is_some() && !self.has_leader() => {
                Some(refusal("its metadata has forked"))
            }
            _ => None,
        })
    }

    /// Why this voter stays out of the quorum, and the remedy.
    pub(super) fn exclusion(&self) -> Option<String> {
        let fork = self.divergence.confirmed().filter(|_| !self.has_leader());
        fork.map(|fork| fork.to_string()).or_else(|| self.poll.lock().obstacle(Instant::now()))
    }

    /// Responds to a poll. The request is a report too, so that voters that start together do not
    /// wait for each other's next attempt.
    pub(super) fn respond_to_poll(&self, from: QuorumNodeId, position: VoterPosition, lineage: &Lineage) -> Reply {
        if !self.can_report() {
            return refusal("its metadata log has failed or is stalled");
        }
        self.record(from, position, lineage);
        Reply::Polled(self.position(), self.lineage())
    }

    fn position(&self) -> VoterPosition {
        let is_active = self.leadership.borrow().active;
        VoterPosition { term: self.log.vote().map_or(0, |vote| vote.leader_id.term), last: self.log.last(), is_active }
    }

    fn record(&self, from: QuorumNodeId, position: VoterPosition, lineage: &Lineage) {
        let is_forked = self.relation(Some(lineage)) == Relation::Forked;
        if is_forked && position.is_active {
            self.record_fork(from, lineage.position());
        }
        let published = self.published.borrow().clone();
        let mut poll = self.poll.lock();
        if let Some(history) = lineage.history.as_ref().filter(|_| !is_forked) {
            poll.compare_store(self.peers.me.node_id, history, &published);
        }
        poll.record(from, if is_forked { VoterPosition::default() } else { position }, Instant::now());
    }

    /// Polls until the restart poll is finished. `voters` are the other voters in this log.
    pub(super) async fn run_poll(self: Arc<Self>, mut voters: Voters) -> Result<(), String> {
        while !self.poll.lock().is_finished() {
            let polling = join_all(voters.iter().map(|(id, node)| self.poll_voter(*id, node)));
            let Select2::First(Some(newer)) = Rt::select2(Box::pin(self.advance_poll(&voters)), polling).await else {
                break;
            };
            voters = newer;
            self.poll.lock().begin(voters.keys().copied());
        }
        Ok(())
    }

    /// Returns `None` when the poll is finished, or the new voters if `voters` are out of date.
    async fn advance_poll(&self, voters: &Voters) -> Option<Voters> {
        let mut is_logged = false;
        while !self.poll.lock().is_finished() {
            Rt::sleep(POLL_INTERVAL).await;
            if let Some(newer) = self.observed_voters().filter(|newer| newer != voters) {
                return Some(newer);
            }
            let (last, has_leader) = (self.log.last(), self.has_leader());
            let mut poll = self.poll.lock();
            poll.advance(last, has_leader, Instant::now());
            if !is_logged && let Some(obstacle) = poll.obstacle(Instant::now()) {
                tracing::warn!("{obstacle}");
                is_logged = true;
            }
        }
        None
    }

    /// The other voters, if the standby has fetched metadata beyond this log.
    fn observed_voters(&self) -> Option<Voters> {
        let image = self.published.borrow().clone();
        let others = image.cluster.voters().iter().filter(|voter| voter.id != self.peers.me);
        let others = others.map(|voter| (voter.id, QuorumNode { address: voter.address.clone() }));
        (image.offset > offset_of(self.log.last()?.index)).then(|| others.collect())
    }

    /// Whether this voter's log is usable. A voter that cannot write cannot be elected, so its log
    /// must not block other candidates.
    fn can_report(&self) -> bool {
        self.leadership.borrow().failure.is_none() && self.log.storage().stalled_for() <= DISK_HUNG_AFTER
    }

    /// Polls one voter repeatedly. Never returns.
    async fn poll_voter(&self, id: QuorumNodeId, node: &QuorumNode) {
        loop {
            // A removed voter never gets a leader, and would otherwise poll forever.
            let is_removed = self.observed_voters().is_some() && !votes(&self.published.borrow(), self.peers.me);
            if !self.can_report() || (is_removed && !self.poll.lock().is_polling()) {
                Rt::sleep(REFRESH_INTERVAL).await;
                continue;
            }
            let request = Request::Poll(self.position(), self.lineage());
            let mut interval = REFRESH_INTERVAL;
            match self.peers.call::<Rt>(id, node, &request, None, self.peers.timeouts.append).await {
                Ok(Reply::Polled(position, lineage)) => self.record(id, position, &lineage),
                // The node has a new disk, so this voter will never report.
                Err(CallError::Refused(Refused::Identity(found))) if found.node_id == id.node_id => {
                    self.poll.lock().record(id, VoterPosition::default(), Instant::now());
                }
                _ if self.poll.lock().is_polling() => interval = POLL_INTERVAL,
                _ => {}
            }
            Rt::sleep(interval).await;
        }
    }
}

fn refusal(why: impl ToString) -> Reply {
    Reply::Refused(Refused::NotRunning(why.to_string()))
}
