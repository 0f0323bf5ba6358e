//! The single writer of the metadata log: the task of the active controller.
//!
//! The *lease* is the time after a majority's response in which no other leader can be elected.
//! *Soft state* is what the controller keeps only in memory, such as the brokers' sessions.
//!
//! # States
//!
//! | state | what it does |
//! |---|---|
//! | `Standby` | refuses every request with `NotController` |
//! | `Active(term)` | runs the [`Controller`]: this node leads, has applied the first entry of its term, and holds the lease |
//! | `Paused(term)` | the lease has lapsed (`lease`): refuses requests but records evidence, until a majority responds |
//!
//! The controller resigns when the term or leader changes, the lease stays lapsed for too long, or
//! a batch with records fails. It then drops its soft state and refuses the queued requests.
//!
//! The task waits for a batch that it proposed before the lease lapsed, because a returning
//! majority may still commit it. It refuses new requests meanwhile. Periodic work waits until the
//! controller is active again. Sessions age only while it is active, because no heartbeat is
//! accepted otherwise.
//!
//! # Why decisions are consistent
//!
//! One batch is in flight. It is decided on the image that holds all that this task ever proposed,
//! plus the batch's earlier records, and written under the term in which it was decided
//! (`with_leader`). A large batch has several entries. Each is proposed only after the one before
//! was applied: otherwise openraft could refuse the first and take the second, if a quorum comes
//! back in between. So the log gets a prefix of the batch, right where it was decided. A request is
//! answered after the last entry was applied here. A batch without records is answered only while
//! the leader's lease holds, so that a deposed controller does not confirm a broker's session.
//!
//! # Heartbeats do not wait behind large decisions
//!
//! When a rack fails, fencing it fills many batches. If heartbeats waited behind all of them, the
//! sessions of the healthy brokers would expire. So a full batch still takes routine heartbeats,
//! and defers the other calls in their order.

use super::error::QuorumError;
use super::feature_poll::FeaturePoll;
use super::joint_consensus::VoterChangeLock;
use super::network::Peers;
use super::raft_handle::Raft;
use super::status::Leadership;
use super::types::Decision;
use crate::control_runtime::{blocking, until_tick};
use crate::controller::matched_names::MatchedNames;
use crate::controller::{
    Author, Batch, CommandResponse, Controller, ControllerCommand, ControllerError, ControllerRequest,
    ControllerResponse, FormRequest,
};
use crate::ids::{BrokerEpoch, NodeId};
use crate::image::MetadataImage;
use crate::mutation::mutation;
use crate::record::{Finding, MAX_ENTRY_BYTES, Observation};
use bytes::Bytes;
use openraft::async_runtime::{Instant, Select3, Select4};
use openraft::impls::OneshotResponder;
use openraft::{AsyncRuntime, ReadPolicy};
use std::collections::VecDeque;
use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

/// Requests that may wait for the batch in flight.
pub(crate) const QUEUE: usize = 4096;
/// The most requests in one batch.
const BATCH_REQUESTS: usize = 1024;
/// A batch with this many records takes no heartbeat either: a disk report can add records.
const BATCH_RECORDS: usize = 100_000;
/// The delay before reactivating, after a batch failed while this node remained the leader.
const PAUSE: Duration = Duration::from_millis(50);

/// Where the outcome of a [`Call`] goes.
pub(crate) type Responder<T> = oneshot::Sender<Result<T, QuorumError>>;

/// Sends the outcome of a call, given the result of writing its batch.
type PendingResponse = Box<dyn FnOnce(Result<(), QuorumError>) + Send>;

/// Defers a response until its batch is written. A refusal waits too, because it may depend on
/// earlier records of the batch.
fn after_write<T: Send + 'static>(responder: Responder<T>, outcome: Result<T, ControllerError>) -> PendingResponse {
    Box::new(|written| drop(responder.send(written.and(outcome.map_err(QuorumError::Refused)))))
}

/// A request, with the poll of the voters that it needs.
pub(crate) struct QueuedRequest {
    request: ControllerRequest,
    poll: FeaturePoll,
}

impl QueuedRequest {
    /// Polls the voters if `request` sets feature levels; otherwise returns without waiting.
    pub(super) async fn prepare<Rt: AsyncRuntime>(
        request: ControllerRequest,
        peers: &Peers,
        raft: &Raft<Rt>,
        voter_change_lock: &VoterChangeLock,
    ) -> Box<Self> {
        let poll = match &request {
            ControllerRequest::UpdateFeatures(update) if update.validate_only => {
                FeaturePoll::take(peers, raft, None).await
            }
            // The controller task submits this itself, so it must not wait for a lock that a queued
            // request may hold. `add_voter` promotes no learner before the cluster is formed.
            ControllerRequest::Form(_) => FeaturePoll::take(peers, raft, None).await,
            ControllerRequest::UpdateFeatures(_) => {
                FeaturePoll::take(peers, raft, Some(voter_change_lock.clone().lock_owned().await)).await
            }
            _ => FeaturePoll::default(),
        };
        Box::new(Self { request, poll })
    }
}

/// A submission that gets a response.
pub(crate) enum Call {
    Request(Box<QueuedRequest>, MatchedNames, Responder<ControllerResponse>),
    Command(Box<ControllerCommand>, MatchedNames, Responder<CommandResponse>),
}

impl Call {
    /// Whether this is a heartbeat that neither fences nor unfences its broker.
    fn is_routine_heartbeat(&self, image: &MetadataImage) -> bool {
        let request = match self {
            Self::Request(queued, ..) => Some(&queued.request),
            Self::Command(command, ..) => command.request(),
        };
        request.is_some_and(|request| {
            matches!(request, ControllerRequest::BrokerHeartbeat(_)) && is_periodic(request, image)
        })
    }
}

/// Whether an idle cluster sends this request. If such a request finds work to do, the controller
/// calls [`blocking`] itself.
fn is_periodic(request: &ControllerRequest, image: &MetadataImage) -> bool {
    match request {
        ControllerRequest::BrokerHeartbeat(beat) => {
            !beat.want_fence && !beat.want_shutdown && image.cluster.is_active(beat.id)
        }
        ControllerRequest::ExpireSessions | ControllerRequest::RebalanceLeaders | ControllerRequest::DescribeQuorum => {
            true
        }
        _ => false,
    }
}

/// An item in the task's queue.
pub(crate) enum Submission {
    Call(Call),
    /// The connection a broker sends its heartbeats on has closed.
    HeartbeatConnectionClosed(NodeId, BrokerEpoch),
    /// Observations for the event log.
    Observed(Vec<Observation>),
}

pub(crate) struct ControllerTask<Rt: AsyncRuntime> {
    pub(crate) raft: Raft<Rt>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) voter_change_lock: VoterChangeLock,
    pub(crate) image: watch::Receiver<Arc<MetadataImage>>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) queue: mpsc::Receiver<Submission>,
    /// Calls that did not fit into a batch, oldest first. At most [`QUEUE`].
    pub(crate) deferred: VecDeque<Call>,
    pub(crate) controller: Controller,
    pub(crate) tick: Duration,
    pub(crate) wall_clock: fn() -> i64,
    pub(crate) stop: CancellationToken,
    pub(crate) began: Rt::Instant,
    pub(crate) state: ControllerState,
}

/// The controller's state in the current term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ControllerState {
    Active,
    Paused {
        since: Duration,
    },
    /// The controller must resign, and needs a new activation.
    Lost,
}

/// The controller must resign.
struct LeadershipLost;

impl<Rt: AsyncRuntime> ControllerTask<Rt> {
    pub(crate) async fn run(mut self) {
        while !self.stop.is_cancelled() {
            let leadership = self.leadership.borrow_and_update().clone();
            if leadership.active {
                self.serve(leadership.term).await;
                self.controller.resign();
                self.refuse_waiting();
                if self.is_active_in(leadership.term) {
                    // A write failed although this node still leads. Avoid a busy loop.
                    let _ = Rt::timeout(PAUSE, self.stop.cancelled()).await;
                }
                continue;
            }
            let (stop, changed, submission) = (self.stop.cancelled(), self.leadership.changed(), self.queue.recv());
            match Rt::select3(Box::pin(stop), Box::pin(changed), Box::pin(submission)).await {
                Select3::Second(Ok(())) => {}
                Select3::Third(Some(submission)) => self.refuse(submission),
                Select3::First(()) | Select3::Second(Err(_)) | Select3::Third(None) => break,
            }
        }
        self.queue.close();
        self.refuse_waiting();
    }

    fn not_controller(&self) -> QuorumError {
        let leadership = self.leadership.borrow();
        // Never redirect the caller to this node.
        QuorumError::NotController(leadership.leader.clone().filter(|leader| leader.id != self.peers.me))
    }

    /// Passes evidence to the controller, and returns only calls.
    fn extract_call(&mut self, submission: Submission) -> Option<Call> {
        match submission {
            Submission::Call(call) => return Some(call),
            Submission::HeartbeatConnectionClosed(id, epoch) => self.controller.heartbeat_connection_closed(id, epoch),
            Submission::Observed(observations) => self.controller.observed(&observations, self.now()),
        }
        None
    }

    fn refuse(&mut self, submission: Submission) {
        match self.extract_call(submission) {
            Some(Call::Request(.., responder)) => drop(responder.send(Err(self.not_controller()))),
            Some(Call::Command(.., responder)) => drop(responder.send(Err(self.not_controller()))),
            None => {}
        }
    }

    fn refuse_waiting(&mut self) {
        while let Some(submission) = self.next_waiting() {
            self.refuse(submission);
        }
    }

    fn next_waiting(&mut self) -> Option<Submission> {
        self.deferred.pop_front().map(Submission::Call).or_else(|| self.queue.try_recv().ok())
    }

    /// The next routine heartbeat in the queue. Defers the calls before it.
    fn next_heartbeat(&mut self, image: &MetadataImage) -> Option<Submission> {
        while self.deferred.len() < QUEUE {
            match self.queue.try_recv().ok()? {
                Submission::Call(call) if !call.is_routine_heartbeat(image) => self.deferred.push_back(call),
                submission => return Some(submission),
            }
        }
        None
    }

    fn is_active_in(&self, term: u64) -> bool {
        let leadership = self.leadership.borrow();
        leadership.active && leadership.term == term
    }

    /// Updates the controller's state in `term` from the current leadership.
    fn update_state(&mut self, term: u64) -> ControllerState {
        let [active, is_controller] = {
            let leadership = self.leadership.borrow();
            [leadership.active, leadership.is_controller].map(|flag| flag && leadership.term == term)
        };
        let now = self.now();
        self.state = match self.state {
            ControllerState::Active | ControllerState::Paused { .. } if !is_controller => ControllerState::Lost,
            ControllerState::Paused { since } if active => {
                self.controller.discount_standby_time(since, now);
                ControllerState::Active
            }
            ControllerState::Active if !active => ControllerState::Paused { since: now },
            state => state,
        };
        self.state
    }

    fn now(&self) -> Duration {
        Rt::Instant::now() - self.began
    }

    /// Activates the controller, and serves requests until it must resign.
    async fn serve(&mut self, term: u64) {
        let image = self.image.borrow().clone();
        self.controller.activate(term, &image, self.now());
        let (broker, epoch) = (self.peers.me.node_id, BrokerEpoch::UNKNOWN);
        let activated = Observation { broker, epoch, finding: Finding::ControllerActivated, count: 1 };
        self.controller.observed(&[activated], self.now());
        self.state = ControllerState::Active;
        let mut tick = Rt::Instant::now() + self.tick;
        loop {
            let active = match self.update_state(term) {
                ControllerState::Active => true,
                ControllerState::Paused { .. } => false,
                ControllerState::Lost => return,
            };
            let is_formed = self.image.borrow().cluster.formation().is_some();
            if active && !is_formed && self.own_request(self.form_request()).await.is_err() {
                return;
            }
            let due = async {
                match active {
                    true => Rt::sleep_until(tick).await,
                    false => pending().await,
                }
            };
            let stop = Box::pin(self.stop.cancelled());
            let changed = Box::pin(self.leadership.changed());
            let submission = Box::pin(async {
                match self.deferred.pop_front() {
                    Some(call) => Some(Submission::Call(call)),
                    None => self.queue.recv().await,
                }
            });
            let served = match Rt::select4(stop, changed, Box::pin(due), submission).await {
                Select4::Second(Ok(())) => Ok(()),
                Select4::Third(()) => {
                    tick = Rt::Instant::now() + until_tick(self.tick);
                    self.tick().await
                }
                Select4::Fourth(Some(first)) => self.batch(Some(first)).await,
                Select4::First(()) | Select4::Second(Err(_)) | Select4::Fourth(None) => Err(LeadershipLost),
            };
            if served.is_err() {
                return;
            }
        }
    }

    fn form_request(&self) -> ControllerRequest {
        let leadership = self.leadership.borrow();
        let voters = leadership.voters.iter().map(|voter| voter.id).collect();
        ControllerRequest::Form(FormRequest { cluster_id: *self.peers.cluster_id.read(), voters })
    }

    async fn tick(&mut self) -> Result<(), LeadershipLost> {
        self.own_request(ControllerRequest::ExpireSessions).await?;
        self.own_request(ControllerRequest::RebalanceLeaders).await
    }

    /// Submits a request of the task itself. Queued requests join its batch.
    async fn own_request(&mut self, request: ControllerRequest) -> Result<(), LeadershipLost> {
        let (response, result) = oneshot::channel();
        let request = QueuedRequest::prepare(request, &self.peers, &self.raft, &self.voter_change_lock).await;
        self.batch(Some(Submission::Call(Call::Request(request, MatchedNames::default(), response)))).await?;
        match result.await {
            // Without the lease, the next tick repeats the request.
            Ok(Ok(_) | Err(QuorumError::NotController(_))) => Ok(()),
            Ok(Err(error)) => {
                tracing::warn!(%error, "an internal controller request failed");
                Ok(())
            }
            Err(_) => Err(LeadershipLost),
        }
    }

    /// Decides `next` and the queued requests, writes the batch and responds. Without the lease,
    /// refuses `next`.
    async fn batch(&mut self, mut next: Option<Submission>) -> Result<(), LeadershipLost> {
        let term = self.controller.active_term().ok_or(LeadershipLost)?;
        if self.update_state(term) != ControllerState::Active {
            next.into_iter().for_each(|submission| self.refuse(submission));
            return Ok(());
        }
        let now = self.now();
        let author = Author { controller: self.peers.me.node_id, term, unix_ms: (self.wall_clock)() };
        let mut batch = Batch::new(author, self.image.borrow().clone());
        let mut responders = Vec::new();
        // Released when this function returns, after the write.
        let mut voter_change_locks = Vec::new();
        while let Some(submission) = next.take() {
            match self.extract_call(submission) {
                Some(Call::Request(queued, names, responder)) => {
                    batch.names = names;
                    let QueuedRequest { request, poll } = *queued;
                    let is_periodic = is_periodic(&request, batch.image());
                    let mut decide = || self.controller.handle_polled(&mut batch, &request, &poll.voters, now);
                    let outcome = if is_periodic { decide() } else { blocking(decide) };
                    voter_change_locks.extend(poll.voter_changes);
                    responders.push(after_write(responder, outcome));
                }
                Some(Call::Command(command, names, responder)) => {
                    batch.names = names;
                    let is_periodic = command.request().is_some_and(|request| is_periodic(request, batch.image()));
                    let decide = || self.controller.handle_command(&mut batch, *command, now);
                    responders.push(after_write(responder, if is_periodic { decide() } else { blocking(decide) }));
                }
                None => {}
            }
            if responders.len() < BATCH_REQUESTS && batch.records().len() < BATCH_RECORDS {
                next = if batch.is_full() { self.next_heartbeat(batch.image()) } else { self.next_waiting() };
            }
        }
        self.controller.add_observations(&mut batch, now);
        self.controller.identify_term(&mut batch);
        match self.write(term, &batch).await {
            Ok(()) => {
                responders.into_iter().for_each(|respond| respond(Ok(())));
                Ok(())
            }
            // Only the lease check failed. No records were lost, so the soft state stays valid.
            Err(error) if batch.records().is_empty() => {
                responders.into_iter().for_each(|respond| respond(Err(error.clone())));
                Ok(())
            }
            Err(error) => {
                // The controller's soft state may depend on what was not written.
                if matches!(error, QuorumError::NotController(_)) {
                    tracing::info!(
                        requests = responders.len(),
                        "metadata write failed; this node is no longer the active controller"
                    );
                } else {
                    tracing::warn!(%error, requests = responders.len(), "metadata write failed");
                }
                responders.into_iter().for_each(|respond| respond(Err(error.clone())));
                Err(LeadershipLost)
            }
        }
    }

    async fn write(&mut self, term: u64, batch: &Batch) -> Result<(), QuorumError> {
        if batch.records().is_empty() {
            if mutation!(AnswerWithoutLease) {
                return Ok(());
            }
            let lease = self.raft.get_read_linearizer(ReadPolicy::LeaseRead).await;
            return lease.map(|_| ()).map_err(|_| self.not_controller());
        }
        let mut entries = batch.encoded_entries();
        while let Some(bytes) = blocking(|| entries.next()) {
            self.write_entry(term, bytes).await?;
        }
        Ok(())
    }

    async fn write_entry(&mut self, term: u64, bytes: Bytes) -> Result<(), QuorumError> {
        if bytes.len() > MAX_ENTRY_BYTES {
            let what = format!("the metadata entry has {} bytes, but the limit is {MAX_ENTRY_BYTES}", bytes.len());
            return Err(QuorumError::Refused(ControllerError::Internal(what)));
        }
        let (responder, applied) = OneshotResponder::new_pair();
        let write = self.raft.write(Decision(bytes)).with_leader(term).responder(responder);
        write.await.map_err(|e| QuorumError::Stopped(e.to_string()))?;
        let mut applied = pin!(applied);
        let outcome = loop {
            let active = self.update_state(term) == ControllerState::Active;
            if !active {
                self.refuse_waiting();
            }
            let queue = &mut self.queue;
            let refused = async {
                match active {
                    true => pending().await,
                    false => queue.recv().await,
                }
            };
            match Rt::select3(&mut applied, Box::pin(self.leadership.changed()), Box::pin(refused)).await {
                Select3::First(outcome) => break outcome,
                Select3::Second(Ok(())) => {}
                Select3::Third(Some(submission)) => self.refuse(submission),
                Select3::Second(Err(_)) | Select3::Third(None) => break applied.await,
            }
        };
        match outcome {
            Ok(Ok(_)) => Ok(()),
            // The entry was refused, or the next leader discards it or, rarely, commits it. The
            // outcome is unknown, so the caller must retry.
            Ok(Err(_)) | Err(_) => Err(self.not_controller()),
        }
    }
}
