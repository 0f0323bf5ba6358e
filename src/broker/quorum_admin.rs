//! Reports the voters' state, and forwards an operator's voter changes to the active controller.

use super::{LocalMetadata, Metadata, MetadataCell, MetadataQuorum};
use arc_swap::ArcSwap;
use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use rookery_peer::{
    Lane, PeerAddress, PeerError, PeerIdentity, PeerPool, PeerService, ProbeOutcome, ServiceFuture, kind,
};
use rookery_raft::ids::{DirectoryId, NodeId, QuorumNodeId};
use rookery_raft::quorum::{QuorumError, QuorumNode, Report, Standing};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The kind of the peer request that changes the voters, on the `Controller` lane (connection).
pub const KIND_CHANGE_VOTERS: u16 = kind::CHANGE_VOTERS;
/// The kind of a request to hand controller leadership to another voter, on the same lane.
pub const KIND_TRANSFER_CONTROLLER: u16 = kind::TRANSFER_CONTROLLER;
const TIMEOUT: Duration = Duration::from_secs(75);
/// How long to wait for a controller. An election takes less, unless the majority is lost.
const ELECTION_MAX: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_millis(200);
/// A voter that responds more slowly cannot take part in an election either.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a voter that is added again may take to report its identity.
const IDENTIFY_MAX: Duration = Duration::from_secs(20);
/// The response body for [`VoterChangeOutcome::NotNeeded`].
const NOT_NEEDED: &[u8] = &[1];

/// A voter's state, from its response to a status request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VoterState {
    /// It has the identity that the quorum lists.
    Votes,
    /// Without a vote: its disk was replaced or its metadata log rebuilt.
    NoVote,
    /// It did not respond.
    Unreachable,
}

impl VoterState {
    /// Whether a majority of the voters can vote; `None` if the voters are unknown.
    pub fn has_majority(voters: &BTreeMap<NodeId, VoterState>) -> Option<bool> {
        let votes = voters.values().filter(|state| **state == VoterState::Votes).count();
        (!voters.is_empty()).then_some(votes * 2 > voters.len())
    }
}

/// An operator's change of the voters. [`DirectoryId::NONE`] matches any directory of the node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum VoterChange {
    /// Adds a voter, replacing an earlier directory id of that node. The peer address is needed
    /// only if the cluster does not know it.
    Add(QuorumNodeId, Option<String>),
    /// Removes a voter.
    Remove(QuorumNodeId),
}

impl VoterChange {
    /// The node to add or remove.
    pub fn node(&self) -> NodeId {
        match self {
            VoterChange::Add(id, _) | VoterChange::Remove(id) => id.node_id,
        }
    }

    /// Whether the change refers to this voter's node id and directory id.
    fn names(&self, voter: QuorumNodeId) -> bool {
        let (VoterChange::Add(id, _) | VoterChange::Remove(id)) = self;
        id.node_id == voter.node_id && (id.directory_id == DirectoryId::NONE || *id == voter)
    }
}

/// The outcome of a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VoterChangeOutcome {
    /// The voters have changed.
    Done,
    /// The voters were already as requested.
    NotNeeded,
}

/// Why the quorum was not changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum QuorumChangeError {
    /// There is no such voter.
    #[error("node {0} is not a voter of the metadata quorum")]
    NoVoter(NodeId),
    /// No active controller is reachable.
    #[error("no active controller can be reached: {0}")]
    NoController(String),
    /// The controller was lost during the request, so the outcome is unknown.
    #[error(
        "lost the active controller during the request ({0}), so the outcome is unknown; `rookery cluster` shows the \
         current voters"
    )]
    Interrupted(String),
    /// The controller attempted the change, and it failed.
    #[error("{0}")]
    Failed(String),
}

impl QuorumChangeError {
    /// The error as it is sent to the calling node. `from_service` reads the same codes.
    fn to_service(&self, node: NodeId) -> PeerError {
        let (code, message) = match self {
            QuorumChangeError::NoVoter(_) => (1, node.to_string()),
            QuorumChangeError::NoController(why) => (2, why.clone()),
            QuorumChangeError::Failed(why) => (3, why.clone()),
            QuorumChangeError::Interrupted(why) => (4, why.clone()),
        };
        PeerError::Service { code, message: message.into() }
    }

    fn from_service(error: &PeerError, node: NodeId) -> Self {
        match error {
            PeerError::Service { code: 1, .. } => QuorumChangeError::NoVoter(node),
            PeerError::Service { code: 2, message } => QuorumChangeError::NoController(message.to_string()),
            PeerError::Service { code: 4, message } => QuorumChangeError::Interrupted(message.to_string()),
            PeerError::Service { message, .. } => QuorumChangeError::Failed(message.to_string()),
            lost if lost.is_outcome_unknown() => QuorumChangeError::Interrupted(lost.to_string()),
            other => QuorumChangeError::NoController(other.to_string()),
        }
    }
}

/// Forwards voter changes to the active controller, and applies them if that is this node.
#[derive(Clone)]
pub struct QuorumAdmin {
    me: NodeId,
    /// The configured voters.
    listed: Arc<ArcSwap<BTreeMap<NodeId, QuorumNode>>>,
    metadata: MetadataCell,
    pool: PeerPool,
}

impl QuorumAdmin {
    /// `listed` are the configured voters.
    pub fn new(me: NodeId, listed: BTreeMap<NodeId, QuorumNode>, metadata: MetadataCell, pool: PeerPool) -> Self {
        Self { me, listed: Arc::new(ArcSwap::from_pointee(listed)), metadata, pool }
    }

    /// Replaces the voters of the settings with those found at the bootstrap servers.
    pub fn set_listed(&self, listed: BTreeMap<NodeId, QuorumNode>) {
        self.listed.store(Arc::new(listed));
    }

    /// Polls every voter for its state.
    pub async fn voters(&self) -> BTreeMap<NodeId, VoterState> {
        if self.metadata.get().is_none() {
            return BTreeMap::new();
        }
        let image = self.metadata.image();
        let known = image.cluster.voters().iter();
        let mut members: Vec<(NodeId, Option<QuorumNodeId>, QuorumNode)> =
            known.map(|v| (v.id.node_id, Some(v.id), QuorumNode { address: v.address.clone() })).collect();
        if members.is_empty() {
            // Without metadata, use the configured voters.
            members = self.listed.load().iter().map(|(id, node)| (*id, None, node.clone())).collect();
        }
        let requested = members.into_iter().map(|(node, expected, address)| async move {
            let report = self.report_of(node, &address).await;
            (node, state(expected, report.as_ref()))
        });
        join_all(requested).await.into_iter().collect()
    }

    fn report_of<'a>(&'a self, node: NodeId, address: &'a QuorumNode) -> BoxFuture<'a, Option<Report>> {
        Box::pin(async move {
            match self.metadata.get()? {
                LocalMetadata::Voter { quorum, .. } if node == self.me => {
                    Some(quorum.formation().borrow().report.clone())
                }
                metadata => timeout(RESPONSE_TIMEOUT, metadata.identify(node, address)).await.ok().flatten(),
            }
        })
    }

    /// Probes `nodes` concurrently and returns those that do not respond.
    pub async fn unreachable(&self, nodes: Vec<NodeId>) -> Vec<NodeId> {
        let probes = nodes.into_iter().map(|node| async move {
            let responded = matches!(self.pool.probe(node, RESPONSE_TIMEOUT).await, ProbeOutcome::Responded { .. });
            (!responded).then_some(node)
        });
        join_all(probes).await.into_iter().flatten().collect()
    }

    /// Changes the voters, retrying across controller failovers.
    pub async fn change_voters(&self, change: VoterChange) -> Result<VoterChangeOutcome, QuorumChangeError> {
        let began = Instant::now();
        let before = self.metadata.image().cluster.voters().iter().find(|voter| change.names(voter.id)).cloned();
        let (mut was_tried, mut without_controller) = (false, began);
        loop {
            match self.try_to_change(&change).await {
                Err(QuorumChangeError::Interrupted(_)) if began.elapsed() < TIMEOUT => {
                    (was_tried, without_controller) = (true, Instant::now());
                    sleep(RETRY).await;
                }
                Err(QuorumChangeError::NoController(_)) if without_controller.elapsed() < ELECTION_MAX => {
                    sleep(RETRY).await;
                }
                // An earlier attempt succeeded and its response was lost, unless the node still has
                // the identity and the address with which it voted before.
                Ok(VoterChangeOutcome::NotNeeded) if was_tried => {
                    let Some(voter) = before else { return Ok(VoterChangeOutcome::Done) };
                    let report = self.report_of(change.node(), &QuorumNode { address: voter.address }).await;
                    let is_same = report.is_some_and(|report| report.id == voter.id);
                    return Ok(if is_same { VoterChangeOutcome::NotNeeded } else { VoterChangeOutcome::Done });
                }
                Err(QuorumChangeError::NoVoter(_)) if was_tried && before.is_some() => {
                    return Ok(VoterChangeOutcome::Done);
                }
                outcome => return outcome,
            }
        }
    }

    async fn try_to_change(&self, change: &VoterChange) -> Result<VoterChangeOutcome, QuorumChangeError> {
        let Some(controller) = self.metadata.controller() else {
            return Err(QuorumChangeError::NoController("none is known".to_owned()));
        };
        if controller == self.me {
            return self.change_here(change).await;
        }
        let body = vec![Bytes::from(serde_json::to_vec(change).expect("a change is JSON"))];
        let response = self.pool.call(controller, Lane::Controller, KIND_CHANGE_VOTERS, body, TIMEOUT).await;
        match response {
            Ok(response) if response == NOT_NEEDED => Ok(VoterChangeOutcome::NotNeeded),
            Ok(_) => Ok(VoterChangeOutcome::Done),
            Err(error) => Err(self.refused_by(controller, &error, change.node())),
        }
    }

    /// Makes the voter with the longest log the active controller, and returns it. Waits for an
    /// election if there is no controller.
    pub async fn transfer_controller(&self) -> Result<NodeId, QuorumChangeError> {
        let began = Instant::now();
        loop {
            match self.try_to_transfer().await {
                Err(QuorumChangeError::NoController(_)) if began.elapsed() < ELECTION_MAX => sleep(RETRY).await,
                outcome => return outcome,
            }
        }
    }

    async fn try_to_transfer(&self) -> Result<NodeId, QuorumChangeError> {
        let Some(controller) = self.metadata.controller() else {
            return Err(QuorumChangeError::NoController("none is known".to_owned()));
        };
        if controller == self.me {
            return self.transfer_here().await;
        }
        let response =
            self.pool.call(controller, Lane::Controller, KIND_TRANSFER_CONTROLLER, Vec::new(), TIMEOUT).await;
        match response.map(|next| node_id(&next)) {
            Ok(Some(next)) => Ok(next),
            Ok(None) => Err(QuorumChangeError::Failed(format!("cannot decode the response of node {controller}"))),
            Err(error) => Err(self.refused_by(controller, &error, controller)),
        }
    }

    /// Converts a failed call's error. The next attempt goes to another node only if this one is
    /// unreachable or not the controller.
    fn refused_by(&self, controller: NodeId, error: &PeerError, node: NodeId) -> QuorumChangeError {
        let refusal = QuorumChangeError::from_service(error, node);
        if matches!(refusal, QuorumChangeError::NoController(_) | QuorumChangeError::Interrupted(_)) {
            self.metadata.controller_was_wrong(controller);
        }
        refusal
    }

    /// Hands over the leadership of this node, which must be the active controller.
    pub(crate) fn transfer_here(&self) -> BoxFuture<'_, Result<NodeId, QuorumChangeError>> {
        Box::pin(async move {
            let quorum = self.active_here()?;
            if quorum.image().cluster.voters().len() < 2 {
                return Err(QuorumChangeError::Failed("there is no other voter".to_owned()));
            }
            let has_resigned = quorum.transfer_leadership().await;
            let leader = quorum.leadership().borrow().leader.as_ref().map(|leader| leader.id.node_id);
            match leader.filter(|leader| has_resigned && *leader != self.me) {
                Some(next) => Ok(next),
                None => Err(QuorumChangeError::Failed(format!(
                    "node {} resigned, but no other voter has been elected yet; `rookery cluster` shows the active \
                 controller",
                    self.me
                ))),
            }
        })
    }

    /// The quorum, if this node is its active controller.
    fn active_here(&self) -> Result<&MetadataQuorum, QuorumChangeError> {
        let Some(LocalMetadata::Voter { quorum, .. }) = self.metadata.get() else {
            return Err(QuorumChangeError::NoController("this node is not a voter".to_owned()));
        };
        if !quorum.is_active() {
            return Err(QuorumChangeError::NoController(format!("node {} is not the active controller", self.me)));
        }
        Ok(quorum)
    }

    /// Applies the change on this controller. It runs in its own task, so that a caller's timeout
    /// cannot interrupt it between two steps.
    fn change_here<'a>(
        &'a self,
        change: &'a VoterChange,
    ) -> BoxFuture<'a, Result<VoterChangeOutcome, QuorumChangeError>> {
        Box::pin(async move {
            let (this, change) = (self.clone(), change.clone());
            let changed = tokio::spawn(async move { this.change_now(&change).await }).await;
            changed.unwrap_or_else(|error| Err(QuorumChangeError::Interrupted(error.to_string())))
        })
    }

    async fn change_now(&self, change: &VoterChange) -> Result<VoterChangeOutcome, QuorumChangeError> {
        let quorum = self.active_here()?;
        let changed = match change {
            VoterChange::Add(requested, address) => self.add_here(quorum, *requested, address.as_deref()).await?,
            VoterChange::Remove(requested) => match quorum.remove_voter(*requested).await.map_err(failed)? {
                true => true,
                false => return Err(QuorumChangeError::NoVoter(requested.node_id)),
            },
        };
        Ok(if changed { VoterChangeOutcome::Done } else { VoterChangeOutcome::NotNeeded })
    }

    /// Finds the peer address of the requested node, and adds it. Returns whether the voters
    /// changed.
    async fn add_here(
        &self,
        quorum: &MetadataQuorum,
        requested: QuorumNodeId,
        address: Option<&str>,
    ) -> Result<bool, QuorumChangeError> {
        let (node, image) = (requested.node_id, quorum.image());
        let voter = image.cluster.voters().iter().find(|voter| voter.id.node_id == node);
        // A broker's registration has its current address.
        let registered = image.cluster.broker(node).map(|broker| broker.record.peer_address.to_string());
        let known = registered.or_else(|| address.map(str::to_owned)).or_else(|| voter.map(|v| v.address.clone()));
        let address = known.ok_or_else(|| {
            let why =
                format!("node {node} is not a broker of this cluster: specify its peer address (--peer HOST:PORT)");
            QuorumChangeError::Failed(why)
        })?;
        let (book, before) = (self.pool.book(), self.pool.book().get(node));
        let is_known = |entry: &PeerAddress| *entry.address == *address || entry.other.as_deref() == Some(&*address);
        if node == self.me || before.as_deref().is_some_and(is_known) {
            return self.add_at(quorum, requested, QuorumNode { address }).await;
        }
        // Probe before changing the address book: a wrong address could cut off a healthy voter.
        let probed = self.pool.probe_at(node, &address, RESPONSE_TIMEOUT).await;
        if !matches!(probed, ProbeOutcome::Responded { identity, .. } if identity.node_id == node) {
            return Err(no_response(node, &address));
        }
        book.set(node, address.as_str(), None);
        let outcome = self.add_at(quorum, requested, QuorumNode { address }).await;
        // If the voter was not added, restore its entry in the address book.
        match before {
            _ if outcome.is_ok() => {}
            Some(before) => book.set_either(node, before.address.clone(), before.other.clone()),
            None => book.remove(node),
        }
        outcome
    }

    async fn add_at(
        &self,
        quorum: &MetadataQuorum,
        requested: QuorumNodeId,
        place: QuorumNode,
    ) -> Result<bool, QuorumChangeError> {
        let node = requested.node_id;
        // Only the node knows whether it still has the listed directory, so even a voter must
        // respond. A busy one may miss a request.
        let change = VoterChange::Add(requested, None);
        let is_listed = quorum.image().cluster.voters().iter().any(|voter| change.names(voter.id));
        let began = Instant::now();
        let report = loop {
            match quorum.identify(node, &place).await {
                Some(report) => break report,
                None if is_listed && began.elapsed() < IDENTIFY_MAX => sleep(RETRY).await,
                None => return Err(no_response(node, &place.address)),
            }
        };
        if requested.directory_id != DirectoryId::NONE && report.id != requested {
            let why = format!("the node at {} is {}, not {requested}", place.address, report.id);
            return Err(QuorumChangeError::Failed(why));
        }
        quorum.add_voter(report.id, place).await.map_err(failed)
    }

    /// A warning if `controller.quorum.voters` would not find the cluster after a disk replacement.
    pub fn outdated_settings(&self) -> Option<String> {
        let image = self.metadata.image();
        let others: Vec<_> = image.cluster.voters().iter().filter(|voter| voter.id.node_id != self.me).collect();
        let listed = self.listed.load();
        if others.is_empty() || listed.is_empty() || others.iter().any(|voter| listed.contains_key(&voter.id.node_id)) {
            return None;
        }
        let voters: Vec<String> =
            others.iter().map(|voter| format!("{}@{}", voter.id.node_id, voter.address)).collect();
        Some(format!(
            "controller.quorum.voters on this node lists none of the other current voters ({}); update it, or after a \
             disk replacement this node will not find the cluster and may form a new one",
            voters.join(",")
        ))
    }
}

fn no_response(node: NodeId, address: &str) -> QuorumChangeError {
    QuorumChangeError::Failed(format!(
        "node {node} does not respond as a controller at {address}: start it first, with `controller` in process.roles"
    ))
}

fn failed(error: QuorumError) -> QuorumChangeError {
    match error {
        QuorumError::NotController(_) => QuorumChangeError::Interrupted("the controller changed".to_owned()),
        other => QuorumChangeError::Failed(other.to_string()),
    }
}

/// A voter's state from its `report`. Without an `expected` identity from the metadata, the node's
/// own report decides.
fn state(expected: Option<QuorumNodeId>, report: Option<&Report>) -> VoterState {
    match report {
        None => VoterState::Unreachable,
        Some(report) => {
            let votes = match expected {
                Some(id) => id == report.id,
                None => matches!(report.standing, Standing::Formed(_)),
            };
            if votes { VoterState::Votes } else { VoterState::NoVote }
        }
    }
}

fn node_id(bytes: &[u8]) -> Option<NodeId> {
    Some(NodeId(i32::from_be_bytes(bytes.try_into().ok()?)))
}

impl PeerService for QuorumAdmin {
    fn call(&self, _from: PeerIdentity, kind: u16, body: Bytes) -> ServiceFuture<'_> {
        Box::pin(async move {
            if kind == KIND_TRANSFER_CONTROLLER {
                let next = self.transfer_here().await.map_err(|error| error.to_service(self.me))?;
                return Ok(vec![Bytes::copy_from_slice(&next.0.to_be_bytes())]);
            }
            let Ok(change) = serde_json::from_slice::<VoterChange>(&body) else {
                let message = "malformed request".into();
                return Err(PeerError::Service { code: 3, message });
            };
            match self.change_here(&change).await {
                Ok(VoterChangeOutcome::Done) => Ok(Vec::new()),
                Ok(VoterChangeOutcome::NotNeeded) => Ok(vec![Bytes::from_static(NOT_NEEDED)]),
                Err(error) => Err(error.to_service(change.node())),
            }
        })
    }
}
