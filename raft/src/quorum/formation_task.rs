//! The task that owns the [`Formation`] state machine and performs its I/O.
//!
//! *Formation* is how the configured voters agree to start a new cluster, exactly once. A node's
//! `Standing` is the state of that agreement that it has stored.
//!
//! Proposals from peers arrive through a bounded mailbox. A watch channel publishes the stored
//! state and the reason for waiting.

use super::codec::Encode;
use super::formation::{FirstVoters, Formation, ProposalRefusal, Report, Standing, Step};
use super::log_store::LogStore;
use super::network::{Peers, fetch_report};
use super::raft_handle::Raft;
use super::storage::{MetaKey, QuorumStorageError};
use super::types::QuorumNode;
use super::wire::{Reply, Request};
use crate::ids::{ClusterId, NodeId, QuorumNodeId};
use futures_util::future::join_all;
use openraft::AsyncRuntime;
use openraft::async_runtime::Select2;
use openraft::errors::{InitializeError, RaftError};
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};

/// The mailbox's capacity. A peer repeats a proposal that fails.
const MAILBOX: usize = 16;

/// The progress of cluster formation on this node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FormationStatus {
    /// The report that it sends to peers.
    pub report: Report,
    /// A description for operators.
    pub why: String,
}

pub(crate) enum FormationMessage {
    /// A peer's proposal.
    Propose(FirstVoters, oneshot::Sender<Result<(), ProposalRefusal>>),
    /// A Raft message of the prepared cluster has arrived for this directory, so its log begins.
    Began(oneshot::Sender<()>),
    /// A cluster has addressed this node by a former directory id.
    Claimed(ClusterId),
    /// This node has become a voter (`true`), or was removed (`standby`).
    Settle(bool, oneshot::Sender<()>),
}

/// A handle to the task; cheap to clone.
#[derive(Clone)]
pub(crate) struct FormationHandle {
    mailbox: mpsc::Sender<FormationMessage>,
    pub(crate) status: watch::Receiver<FormationStatus>,
}

impl FormationHandle {
    /// A handle without a task.
    #[cfg(test)]
    pub(crate) fn idle(status: watch::Receiver<FormationStatus>) -> Self {
        Self { mailbox: mpsc::channel(1).0, status }
    }

    pub(crate) fn standing(&self) -> Standing {
        self.status.borrow().report.standing.clone()
    }

    /// Hands a proposal to the task; `None` when it has stopped.
    pub(crate) async fn propose(&self, set: FirstVoters) -> Option<Result<(), ProposalRefusal>> {
        let (tx, rx) = oneshot::channel();
        self.mailbox.send(FormationMessage::Propose(set, tx)).await.ok()?;
        rx.await.ok()
    }

    /// Stores whether this node is a voter. Returns once that is synced, or the task has stopped.
    pub(crate) async fn settle(&self, is_member: bool) {
        let (tx, rx) = oneshot::channel();
        if self.mailbox.send(FormationMessage::Settle(is_member, tx)).await.is_ok() {
            let _ = rx.await;
        }
    }

    /// Reports a request to a former directory id. A full mailbox drops it; the leader retries.
    pub(crate) fn claimed(&self, cluster_id: ClusterId) {
        if self.standing() == Standing::Empty {
            let _ = self.mailbox.try_send(FormationMessage::Claimed(cluster_id));
        }
    }

    /// Stores that the Raft log has begun. `None` if the task has stopped.
    pub(crate) async fn began(&self) -> Option<()> {
        let (tx, rx) = oneshot::channel();
        self.mailbox.send(FormationMessage::Began(tx)).await.ok()?;
        rx.await.ok()
    }
}

pub(crate) struct FormationTask<Rt: AsyncRuntime> {
    formation: Formation,
    listed: BTreeMap<NodeId, QuorumNode>,
    peers: Arc<Peers>,
    log: LogStore<Rt>,
    raft: Raft<Rt>,
    retry: Duration,
    /// How long to wait for a request from an existing cluster before forming one.
    patience: Duration,
    mailbox: mpsc::Receiver<FormationMessage>,
    status: watch::Sender<FormationStatus>,
}

/// The responses to one round of requests.
enum Round {
    Reports(Vec<(NodeId, Option<Report>)>),
    Responses(FirstVoters, Vec<(QuorumNodeId, Option<Result<(), ProposalRefusal>>)>),
}

impl<Rt: AsyncRuntime> FormationTask<Rt> {
    pub(crate) fn new(
        formation: Formation,
        listed: BTreeMap<NodeId, QuorumNode>,
        peers: Arc<Peers>,
        log: LogStore<Rt>,
        raft: Raft<Rt>,
        (retry, patience): (Duration, Duration),
    ) -> (Self, FormationHandle) {
        let (tx, mailbox) = mpsc::channel(MAILBOX);
        let status = FormationStatus { report: formation.report(), why: formation.why() };
        let (status, status_rx) = watch::channel(status);
        let task = Self { formation, listed, peers, log, raft, retry, patience, mailbox, status };
        (task, FormationHandle { mailbox: tx, status: status_rx })
    }

    /// Runs until every handle is dropped, or the disk or Raft fails.
    pub(crate) async fn run(mut self) -> Result<(), String> {
        let formed = self.form().await;
        formed.map_err(|error| {
            let why = format!("cannot form the cluster: {error}");
            let report = self.formation.report();
            self.status.send_replace(FormationStatus { report, why: why.clone() });
            why
        })
    }

    async fn form(&mut self) -> Result<(), QuorumStorageError> {
        if self.formation.is_coordinator() && *self.formation.standing() == Standing::Empty {
            self.publish();
            self.pause(self.patience).await?;
        }
        loop {
            self.publish();
            match self.formation.next() {
                Step::Store(standing) => self.store(standing).await?,
                Step::Initialize(set) => {
                    self.initialize(&set).await?;
                    self.store(Standing::Formed(set.cluster_id)).await?;
                }
                Step::Done(_) => match self.mailbox.recv().await {
                    Some(message) => self.respond(message).await?,
                    None => return Ok(()),
                },
                Step::Poll(nodes) => {
                    let round = poll_nodes::<Rt>(self.peers.clone(), self.listed.clone(), nodes);
                    self.run_round(round).await?;
                }
                Step::Propose(set, to) => {
                    let round = propose::<Rt>(self.peers.clone(), set, to);
                    self.run_round(round).await?;
                }
            }
        }
    }

    fn publish(&self) {
        let status = FormationStatus { report: self.formation.report(), why: self.formation.why() };
        self.status.send_if_modified(|old| {
            let changed = *old != status;
            if changed {
                match status.report.standing {
                    Standing::Joined(_) => tracing::warn!(why = %status.why, "metadata quorum status"),
                    _ => tracing::info!(why = %status.why, "metadata quorum status"),
                }
                *old = status;
            }
            changed
        });
    }

    /// Runs a round of requests, and pauses if it made no progress. Serves the mailbox meanwhile.
    async fn run_round(&mut self, round: impl Future<Output = Round> + Send) -> Result<(), QuorumStorageError> {
        let mut round = pin!(round);
        let before = self.formation.next();
        loop {
            match Rt::select2(&mut round, self.mailbox.recv()).await {
                Select2::First(result) => {
                    self.record_round(result);
                    break;
                }
                Select2::Second(Some(message)) => self.respond(message).await?,
                Select2::Second(None) => return Ok(()),
            }
        }
        if self.formation.next() == before {
            self.publish();
            self.pause(self.retry).await?;
        }
        Ok(())
    }

    /// Waits for `length`, or until one message has been handled.
    async fn pause(&mut self, length: Duration) -> Result<(), QuorumStorageError> {
        let mut pause = Box::pin(Rt::sleep(length));
        if let Select2::Second(Some(message)) = Rt::select2(&mut pause, self.mailbox.recv()).await {
            self.respond(message).await?;
        }
        Ok(())
    }

    fn record_round(&mut self, round: Round) {
        match round {
            Round::Reports(reports) => {
                reports.into_iter().for_each(|(from, report)| self.formation.on_report(from, report));
            }
            Round::Responses(set, responses) => {
                for (from, response) in responses {
                    if let Some(response) = response {
                        self.formation.on_response(&set, from, response);
                    }
                }
            }
        }
    }

    async fn respond(&mut self, message: FormationMessage) -> Result<(), QuorumStorageError> {
        match message {
            FormationMessage::Propose(set, tx) => {
                let response = self.formation.on_proposal(&set);
                if let Ok(Some(standing)) = &response {
                    self.store(standing.clone()).await?;
                }
                let _ = tx.send(response.map(|_| ()));
            }
            FormationMessage::Began(tx) => {
                if let Standing::Prepared(set) = self.formation.standing() {
                    let cluster_id = set.cluster_id;
                    self.store(Standing::Formed(cluster_id)).await?;
                }
                let _ = tx.send(());
            }
            FormationMessage::Claimed(cluster_id) => {
                if let Some(standing) = self.formation.on_claim(cluster_id) {
                    self.store(standing).await?;
                }
            }
            FormationMessage::Settle(is_member, tx) => {
                match self.formation.standing() {
                    Standing::Joined(id) if is_member => self.store(Standing::Formed(*id)).await?,
                    Standing::Formed(id) if !is_member => self.store(Standing::Joined(*id)).await?,
                    _ => {}
                }
                self.publish();
                let _ = tx.send(());
            }
        }
        self.publish();
        Ok(())
    }

    async fn store(&mut self, standing: Standing) -> Result<(), QuorumStorageError> {
        self.log.put(MetaKey::Formation, standing.to_sealed()).await?;
        if let Some(cluster_id) = standing.cluster_id() {
            *self.peers.cluster_id.write() = cluster_id;
        }
        self.formation.on_stored(standing);
        Ok(())
    }

    async fn initialize(&mut self, set: &FirstVoters) -> Result<(), QuorumStorageError> {
        match self.raft.initialize(set.voters.clone()).await {
            Ok(()) => {
                tracing::info!(cluster_id = %set.cluster_id, voters = set.voters.len(), "formed a cluster");
                Ok(())
            }
            // The node crashed after writing the first entry, but before storing `Formed`.
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(error) => Err(QuorumStorageError::Closed(error.to_string())),
        }
    }
}

async fn poll_nodes<Rt: AsyncRuntime>(
    peers: Arc<Peers>,
    listed: BTreeMap<NodeId, QuorumNode>,
    nodes: Vec<NodeId>,
) -> Round {
    let calls = nodes.into_iter().map(|node_id| {
        let (peers, node) = (peers.clone(), listed.get(&node_id).cloned().unwrap_or_default());
        async move { (node_id, fetch_report::<Rt>(&peers, node_id, &node).await.map(|(report, _)| report)) }
    });
    Round::Reports(join_all(calls).await)
}

async fn propose<Rt: AsyncRuntime>(peers: Arc<Peers>, set: FirstVoters, to: Vec<QuorumNodeId>) -> Round {
    let request = Request::Propose(set.clone());
    let calls = to.into_iter().map(|id| {
        let (peers, request) = (peers.clone(), request.clone());
        let node = set.voters.get(&id).cloned().unwrap_or_default();
        async move {
            match peers.call::<Rt>(id, &node, &request, None, peers.timeouts.append).await {
                Ok(Reply::Proposal(response)) => (id, Some(response)),
                _ => (id, None),
            }
        }
    });
    let responses = join_all(calls).await;
    Round::Responses(set, responses)
}
