//! [`MetadataQuorum`]: the handle of a voter.
//!
//! # One handle, many runs
//!
//! A **run** is Raft and its tasks, from opening the log to closing it. The handle outlives runs,
//! so watchers of leadership and metadata keep working across a disk failure.
//!
//! | state | behaviour | becomes | by |
//! |---|---|---|---|
//! | running | `failure()` is `None` | failed | a disk error, a stalled disk on the leader, an entry that cannot be applied, a panic |
//! | failed | no requests or votes; `failure()` and `disk_failure()` give the cause | stopped | [`MetadataQuorum::stop`], which ends the tasks and closes the log |
//! | stopped | the same; the last image stays published | running | [`MetadataQuorum::reopen`] |
//!
//! To Raft, a new run is a crash and restart of this voter: only the disk's contents carry over,
//! and a failed or abandoned write has an unknown outcome. **Published** metadata stays valid,
//! because it is committed. The next run replays to the same state, without publishing it twice
//! ([`Publication`]). Between runs, an observer can feed the same publishers
//! ([`MetadataQuorum::observe`]). A run starts only after every task of the previous one has ended,
//! so two runs never respond under one identity.

use super::config::QuorumConfig;
use super::controller_task::{Call, QUEUE, QueuedRequest, Responder, Submission};
use super::description;
use super::error::QuorumError;
use super::formation_task::FormationStatus;
use super::lease::Lease;
use super::observer::{MetadataObserver, ObserverConfig};
use super::publication::Publication;
use super::raft_handle::Raft;
use super::restart_poll::OpenedStore;
use super::run::{EarlyCandidacy, Run, VoterContext, until};
use super::snapshot_store::{MemorySnapshots, SnapshotStore};
use super::stall::ReplicationStall;
use super::status::{Leadership, QuorumStatus};
use super::storage::{QuorumStorage, QuorumStorageError};
use super::transport::QuorumTransport;
use super::types::TokioRuntime;
use super::wire::{Refused, Reply};
use crate::controller::matched_names::MatchedNames;
use crate::controller::{
    CommandResponse, Controller, ControllerCommand, ControllerError, ControllerRequest, ControllerResponse,
};
use crate::delta::MetadataPublisher;
use crate::history::Stamp;
use crate::ids::{BrokerEpoch, ClusterId, DirectoryId, IncarnationId, MetadataOffset, NodeId, QuorumNodeId};
use crate::image::MetadataImage;
use crate::record::Observation;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use openraft::AsyncRuntime;
use openraft::async_runtime::{Instant as _, WatchReceiver as _};
use parking_lot::RwLock;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

/// A peer counts as unreachable after this much silence, which is longer than an election.
pub(super) const UNREACHABLE_AFTER: Duration = Duration::from_secs(2);
/// A new voter must have caught up within this time.
pub(super) const CATCH_UP: Duration = Duration::from_secs(60);
/// The delay between the candidacies of two voters after a leader's death: enough for one election.
const STAGGER: Duration = Duration::from_millis(80);
/// How long before the shortest election timeout the first remaining voter campaigns. openraft
/// checks its timer only every fifth of that timeout. So timeouts fire at few distinct times, and
/// two voters whose checks coincide would split their votes repeatedly.
const HEAD_START: Duration = Duration::from_millis(60);

/// A voter. Cheap to clone.
///
/// A node recovers from a full disk within its process: [`stop`](Self::stop) closes the log, and
/// [`reopen`](Self::reopen) resumes on the same directory.
pub struct MetadataQuorum<Rt: AsyncRuntime = TokioRuntime> {
    inner: Arc<Inner<Rt>>,
}

impl<Rt: AsyncRuntime> Clone for MetadataQuorum<Rt> {
    fn clone(&self) -> Self {
        Self { inner: self.inner.clone() }
    }
}

struct Inner<Rt: AsyncRuntime> {
    context: VoterContext,
    /// The published image, from this node's log or from an observer.
    published: watch::Receiver<Arc<MetadataImage>>,
    /// Locked only briefly, and never across an await.
    run: RwLock<Arc<Run<Rt>>>,
}

/// The inputs for starting a voter.
pub struct QuorumParts {
    /// Its settings.
    pub config: QuorumConfig,
    /// The metadata log's disk, just opened.
    pub storage: Box<dyn QuorumStorage>,
    /// Its snapshot store.
    pub snapshots: Arc<dyn SnapshotStore>,
    /// Its connection to the other voters.
    pub transport: Arc<dyn QuorumTransport>,
    /// The receivers of metadata updates, in calling order.
    pub publishers: Vec<Arc<dyn MetadataPublisher>>,
    /// The controller, which is active while this node leads.
    pub controller: Controller,
}

impl<Rt: AsyncRuntime> MetadataQuorum<Rt> {
    /// Opens the Raft state and joins the quorum. May return before the cluster is formed.
    pub fn start(parts: QuorumParts) -> BoxFuture<'static, Result<Self, QuorumError>> {
        Box::pin(async move {
            let QuorumParts { config, storage, snapshots, transport, publishers, controller } = parts;
            let publication = Publication::new(publishers);
            let published = publication.image();
            let leadership = watch::Sender::new(Leadership::default());
            let context = VoterContext { config, snapshots, transport, publication, leadership, poll: Arc::default() };
            let run = Run::start(context.clone(), storage, controller).await?;
            let inner = Inner { context, published, run: RwLock::new(Arc::new(run)) };
            Ok(Self { inner: Arc::new(inner) })
        })
    }

    /// Starts a new run on the reopened log, with a new controller. Panics unless
    /// [`stop`](Self::stop) was called.
    pub fn reopen(
        &self,
        storage: Box<dyn QuorumStorage>,
        controller: Controller,
    ) -> BoxFuture<'static, Result<(), QuorumError>> {
        assert!(self.run().stop.is_cancelled(), "a run begins after the one before has ended");
        let inner = self.inner.clone();
        async move {
            let next = Run::start(inner.context.clone(), storage, controller).await?;
            *inner.run.write() = Arc::new(next);
            Ok(())
        }
        .boxed()
    }

    /// Starts an observer that feeds the same publishers, from the last image on. Use it while the
    /// disk has failed, until the log has caught up again. `None` if no cluster id is known.
    pub fn observe(&self) -> Option<MetadataObserver<Rt>> {
        let VoterContext { config, transport, publication, .. } = &self.inner.context;
        let cluster_id = self.status().cluster_id?;
        let observer = ObserverConfig { cluster_id: Some(cluster_id), ..config.observer() };
        // Snapshots are downloaded into memory, because the disk has failed.
        let snapshots = Arc::new(MemorySnapshots::default());
        let from = self.image();
        Some(MetadataObserver::start(observer, transport.clone(), snapshots, from, vec![publication.clone()]))
    }

    /// The age of the disk's current operation. During a stall this node's log may not advance,
    /// because a follower receives entries only after it has written the previous ones.
    pub fn disk_stall(&self) -> Duration {
        self.run().service.log.storage().stalled_for()
    }

    pub(super) fn run(&self) -> Arc<Run<Rt>> {
        self.inner.run.read().clone()
    }

    /// Stops Raft and closes the log, which can then be reopened. Waits for the disk without a
    /// timeout. A leader should call [`Self::transfer_leadership`] first.
    pub async fn stop(&self) {
        let run = self.run();
        run.stop.cancel();
        // It fails only if Raft had failed before, which `failure` reports.
        let _ = run.service.raft.try_shutdown().await;
        let tasks = std::mem::take(&mut *run.tasks.lock());
        let early_candidacy = run.early_candidacy.lock().take();
        for task in tasks.into_iter().chain(early_candidacy.map(|candidacy| candidacy.task)) {
            let _ = task.await;
        }
        run.service.snapshots.close::<Rt>().await;
        run.service.log.close().await;
    }

    /// The disk error that stopped Raft on this node, if any.
    pub fn disk_failure(&self) -> Option<QuorumStorageError> {
        self.failure().and_then(|_| self.run().disk.get())
    }

    /// Handles a request from the transport, and returns the response.
    pub fn handle(&self, request: Bytes) -> BoxFuture<'static, Bytes> {
        let run = self.run();
        async move {
            // openraft would log an error for a message that arrives after its shutdown.
            if run.stop.is_cancelled() {
                return Reply::Refused(Refused::NotRunning("it is shutting down".into())).seal();
            }
            run.service.handle(request).await
        }
        .boxed()
    }

    /// The metadata as of the last entry applied here, or observed, while this node has no vote.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.inner.published.borrow().clone()
    }

    /// Every new image; intermediate ones may be skipped.
    pub fn images(&self) -> watch::Receiver<Arc<MetadataImage>> {
        self.inner.published.clone()
    }

    /// Waits until the entry at `offset` is applied here.
    pub async fn wait_for(&self, offset: MetadataOffset) -> Result<(), QuorumError> {
        let mut images = self.images();
        let applied = images.wait_for(|image| image.offset >= offset).await;
        applied.map(|_| ()).map_err(|_| QuorumError::Stopped("it was stopped".into()))
    }

    /// Watches the quorum's leadership.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.context.leadership.subscribe()
    }

    /// Whether this node is the active controller.
    pub fn is_active(&self) -> bool {
        self.inner.context.leadership.borrow().active
    }

    /// The leader that this voter last heard, and when; `None` while it leads itself. All supported
    /// runtimes use tokio's clock, so callers can compare the time with their own.
    pub fn leader_heard(&self) -> Option<(NodeId, Instant)> {
        let run = self.run();
        let leads = self.inner.context.leadership.borrow().leader.as_ref().map(|leader| leader.id);
        run.service.heard().filter(|_| leads != Some(run.service.peers.me))
    }

    /// Reports that the leader's process is dead: all its connections with this node have closed.
    ///
    /// This voter then campaigns as soon as the lease ends. It skips the election timeout, which
    /// only protects a slow leader. Voters campaign one after another, to avoid split votes.
    pub fn leader_is_dead(&self, leader: NodeId) {
        self.run().service.peers.backoff.lock().note_death(leader);
        let config = &self.inner.context.config;
        // Others may have heard it a heartbeat later.
        let after_lease = config.heartbeat + STAGGER * self.voters_before_me(leader);
        self.schedule_candidacy(leader, after_lease);
    }

    /// Reports that the leader neither sends nor responds. The remaining voter with the lowest id
    /// then campaigns shortly before the others' timeouts.
    pub fn leader_is_silent(&self, leader: NodeId) {
        if self.voters_before_me(leader) == 0 {
            self.schedule_candidacy(leader, self.inner.context.config.election_min.saturating_sub(HEAD_START));
        }
    }

    fn voters_before_me(&self, leader: NodeId) -> u32 {
        let (leadership, me) = (self.inner.context.leadership.borrow(), self.inner.context.config.me.node_id);
        let before = leadership.voters.iter().filter(|v| v.id.node_id < me && v.id.node_id != leader).count();
        u32::try_from(before).unwrap_or(u32::MAX)
    }

    /// Schedules a candidacy for `after_lease` past the end of the lease. It is dropped if the
    /// leader is heard meanwhile, and a majority that still hears the leader denies the pre-vote.
    fn schedule_candidacy(&self, leader: NodeId, after_lease: Duration) {
        let run = self.run();
        if !run.may_campaign.load(Ordering::Relaxed) {
            return;
        }
        let term = self.inner.context.leadership.borrow().term;
        let Some((_, heard)) = self.leader_heard().filter(|(id, _)| *id == leader) else { return };
        let lease = Lease::new(&self.inner.context.config).length;
        let now = Instant::now();
        let wait = (lease + after_lease).saturating_sub(now - heard);
        let mut early_candidacy = run.early_candidacy.lock();
        if early_candidacy.as_ref().is_some_and(|pending| now < pending.at) {
            return;
        }
        let before = early_candidacy.take();
        let (this, stop) = (self.clone(), run.stop.clone());
        let campaign = async move {
            Rt::sleep(wait).await;
            let leadership = this.inner.context.leadership.borrow().clone();
            let silent = this.leader_heard().is_some_and(|(id, at)| id == leader && at.elapsed() > lease);
            let run = this.run();
            if silent && leadership.term == term && run.may_campaign.load(Ordering::Relaxed) {
                if run.logged_candidacy_term.swap(term, Ordering::Relaxed) != term {
                    tracing::info!(
                        leader = leader.0,
                        term,
                        "no heartbeat from the quorum leader; starting an election"
                    );
                }
                // If Raft has stopped, its metrics report why.
                let _ = run.service.raft.trigger().elect(true).await;
            }
            Ok(())
        };
        let task = Rt::spawn(async move {
            if let Some(before) = before {
                let _ = before.task.await;
            }
            drop(until::<Rt>(stop, campaign).await);
        });
        *early_candidacy = Some(EarlyCandidacy { at: now + wait, task });
    }

    /// The active controller, for status output: this node, or a leader that it has heard recently.
    pub fn reachable_controller(&self) -> Option<NodeId> {
        let leadership = self.inner.context.leadership.borrow().clone();
        let run = self.run();
        let leader = leadership.leader?.id;
        let is_reachable = if leader == run.service.peers.me {
            leadership.active
        } else {
            let heard = run.service.heard();
            heard.is_some_and(|(id, at)| id == leader.node_id && at.elapsed() < UNREACHABLE_AFTER)
        };
        is_reachable.then_some(leader.node_id)
    }

    /// Why Raft has stopped on this node, if it has: a failed disk, or an entry that cannot be
    /// applied.
    pub fn failure(&self) -> Option<String> {
        self.inner.context.leadership.borrow().failure.clone()
    }

    /// Watches the progress of cluster formation.
    pub fn formation(&self) -> watch::Receiver<FormationStatus> {
        self.run().service.formation.status.clone()
    }

    /// The quorum's state, for status output and metrics.
    pub fn status(&self) -> QuorumStatus {
        let run = self.run();
        let service = &run.service;
        let metrics = service.raft.metrics().borrow_watched().clone();
        let offset = |index: Option<u64>| MetadataOffset(index.and_then(|i| i64::try_from(i).ok()).unwrap_or(-1));
        let cluster_id = *service.peers.cluster_id.read();
        let replicated = metrics.replication.into_iter().flatten();
        let (acknowledged, now) = (metrics.heartbeat.into_iter().flatten(), Rt::Instant::now());
        QuorumStatus {
            me: service.peers.me,
            cluster_id: (cluster_id != ClusterId::NONE).then_some(cluster_id),
            formation: service.formation.status.borrow().clone(),
            leadership: self.inner.context.leadership.borrow().clone(),
            log_end: offset(metrics.last_log_index),
            committed: offset(metrics.local_committed.map(|id| id.index)),
            applied: service.applied(),
            snapshot: offset(metrics.snapshot.map(|id| id.index)),
            replicated: replicated.map(|(id, matched)| (id, offset(matched.map(|id| id.index)))).collect(),
            acknowledged: acknowledged.filter_map(|(id, sent)| Some((id, now - sent?.into_inner()))).collect(),
            observers: service.observers(),
            queued_for_controller: QUEUE - run.submissions.capacity(),
            queued_for_disk: service.log.storage().queued(),
        }
    }

    /// Why this node stays out of the quorum after a rollback of its own or another voter's disk,
    /// and the remedy.
    pub fn exclusion(&self) -> Option<String> {
        self.run().service.guard.exclusion()
    }

    /// Reports that this voter's disk is an older copy. If its restart poll has not ended, it then
    /// waits for all voters or an active controller, without a timeout.
    pub fn note_rollback(&self) {
        self.inner.context.poll.lock().note_rollback();
    }

    /// Reports the stamp (the id of a controller decision) with which this node's broker opened its
    /// store. If a polled voter knows of a later one, that has the effect of
    /// [`Self::note_rollback`].
    pub fn note_store(&self, incarnation: IncarnationId, directory: DirectoryId, stamp: Stamp) {
        self.inner.context.poll.lock().note_store(OpenedStore { incarnation, directory, offset: stamp.offset });
    }

    /// On the leader: the voters that respond to heartbeats, but to which entries or a snapshot
    /// keep failing to replicate.
    pub fn replication_stalls(&self) -> Vec<ReplicationStall> {
        let run = self.run();
        let mut stalls = run.service.peers.stalls.lock().of_voters(Instant::now());
        let metrics = run.service.raft.metrics();
        let metrics = metrics.borrow_watched();
        // Only a leader has replication targets.
        stalls.retain(|stall| metrics.replication.iter().flatten().any(|(id, _)| id.node_id == stall.peer));
        stalls
    }

    /// Submits `request` to this node's controller, which must be active. Returns after its records
    /// are applied here.
    ///
    /// Dropping the future leaves the outcome unknown.
    pub async fn submit(&self, request: ControllerRequest) -> Result<ControllerResponse, QuorumError> {
        self.check_active()?;
        let names = MatchedNames::of_request(&request, || self.image()).await;
        let run = self.run();
        let request =
            QueuedRequest::prepare(request, &run.service.peers, &run.service.raft, &run.voter_change_lock).await;
        match Self::call(&run.submissions, |responder| Call::Request(request, names, responder)).await? {
            // The controller knows the brokers, and Raft the voters.
            ControllerResponse::DescribeQuorum(brokers) => {
                Ok(ControllerResponse::DescribeQuorum(description::complete(brokers, &self.status())))
            }
            response => Ok(response),
        }
    }

    /// [`Self::submit`] for a command.
    pub async fn submit_command(&self, command: ControllerCommand) -> Result<CommandResponse, QuorumError> {
        self.check_active()?;
        let names = MatchedNames::of_command(&command, || self.image()).await;
        Self::call(&self.run().submissions, |responder| Call::Command(Box::new(command), names, responder)).await
    }

    fn check_active(&self) -> Result<(), QuorumError> {
        let leadership = self.inner.context.leadership.borrow().clone();
        if let Some(failure) = leadership.failure {
            return Err(QuorumError::Stopped(failure));
        }
        if !leadership.active {
            return Err(QuorumError::NotController(leadership.leader));
        }
        Ok(())
    }

    async fn call<T>(
        queue: &mpsc::Sender<Submission>,
        call: impl FnOnce(Responder<T>) -> Call,
    ) -> Result<T, QuorumError> {
        let (responder, result) = oneshot::channel();
        queue.try_send(Submission::Call(call(responder))).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => {
                QuorumError::Refused(ControllerError::NotReady("the controller's queue is full".into()))
            }
            mpsc::error::TrySendError::Closed(_) => QuorumError::NotController(None),
        })?;
        result.await.unwrap_or(Err(QuorumError::NotController(None)))
    }

    /// Notifies this node's controller that a broker's heartbeat connection has closed.
    ///
    /// This is only a hint, and is dropped if the queue is full.
    pub fn heartbeat_connection_closed(&self, id: NodeId, epoch: BrokerEpoch) {
        let _ = self.run().submissions.try_send(Submission::HeartbeatConnectionClosed(id, epoch));
    }

    /// Passes observations for the event log to this node's controller, if it is active.
    ///
    /// They are dropped if the queue is full. Callers should batch them to save queue capacity.
    pub fn observed(&self, observations: Vec<Observation>) {
        let _ = self.run().submissions.try_send(Submission::Observed(observations));
    }

    /// Transfers leadership to the voter with the longest log. Returns whether this node is no
    /// longer the leader.
    pub async fn transfer_leadership(&self) -> bool {
        let me = self.run().service.peers.me;
        let metrics = self.run().service.raft.metrics().borrow_watched().clone();
        let voters: BTreeSet<QuorumNodeId> = metrics.membership_config.voter_ids().collect();
        let replicated = metrics.replication.into_iter().flatten();
        let next = replicated.filter(|(id, _)| *id != me && voters.contains(id)).max_by_key(|(_, matched)| *matched);
        let Some((next, _)) = next else { return !self.is_leader() };
        tracing::info!(to = %next, "transferring quorum leadership");
        // From here on, openraft accepts no entry from this leader and sends no heartbeat.
        self.run().transfer_term.send_replace(Some(metrics.current_term));
        if self.run().service.raft.trigger().transfer_leader(next).await.is_err() {
            return !self.is_leader();
        }
        let mut leadership = self.leadership();
        let gone = leadership.wait_for(|l| l.leader.as_ref().is_some_and(|leader| leader.id != me));
        let _ = Rt::timeout(self.inner.context.config.election_max * 5, async move { gone.await.map(|_| ()) }).await;
        !self.is_leader()
    }

    pub(super) fn raft(&self) -> Raft<Rt> {
        self.run().service.raft.clone()
    }

    /// Whether the settings name this node as a voter.
    pub(super) fn lists(&self, id: NodeId) -> bool {
        self.inner.context.config.voters.contains_key(&id)
    }

    #[cfg(test)]
    pub(super) fn tasks(&self) -> usize {
        self.run().tasks.lock().len()
    }

    /// Makes the observer that stands in for this node's log switch voters, because the log is
    /// known to extend further.
    pub fn switch_voter(&self) {
        self.run().should_switch_voter.store(true, Ordering::Relaxed);
    }

    fn is_leader(&self) -> bool {
        self.run().service.raft.is_leader()
    }
}
