//! This node's access to the metadata log, as a voter or an observer.
//!
//! Publishers must exist before the log is opened, so the modules that need metadata hold a
//! [`MetadataCell`]. It serves an empty image until [`MetadataCell::open`] is called.

use super::{FailureWatch, Metadata};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, pending, ready};
use rookery_raft::controller::{
    CommandResponse, Controller, ControllerCommand, ControllerError, ControllerRequest, ControllerResponse,
    VoterFeatures,
};
use rookery_raft::history::Stamp;
use rookery_raft::ids::{BrokerEpoch, ClusterId, DirectoryId, IncarnationId, MetadataOffset, NodeId};
use rookery_raft::image::MetadataImage;
use rookery_raft::quorum::{Leadership, QuorumError, QuorumNode, QuorumParts, QuorumStorage, Report};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;

/// A voter's handle.
pub type MetadataQuorum = rookery_raft::quorum::MetadataQuorum;

/// The handle of a node that has no vote.
pub type MetadataObserver = rookery_raft::quorum::MetadataObserver;

/// Calls the generic [`MetadataQuorum::start`], so that Raft is compiled in this crate alone.
#[inline(never)]
pub fn start_quorum(parts: QuorumParts) -> BoxFuture<'static, Result<MetadataQuorum, QuorumError>> {
    MetadataQuorum::start(parts)
}

/// [`MetadataQuorum::reopen`], compiled here like [`start_quorum`].
#[inline(never)]
pub fn reopen_quorum(
    quorum: &MetadataQuorum,
    storage: Box<dyn QuorumStorage>,
    controller: Controller,
) -> BoxFuture<'static, Result<(), QuorumError>> {
    quorum.reopen(storage, controller)
}

/// This node's role in the quorum.
pub enum LocalMetadata {
    /// It votes, and may be the active controller.
    Voter {
        quorum: MetadataQuorum,
        /// Notified of each heartbeat that the controller accepts.
        watch: Arc<FailureWatch>,
        /// Finds the controller while Raft does not name it.
        candidates: ControllerCandidates,
    },
    /// It replicates the log without a vote.
    Observer {
        observer: MetadataObserver,
        /// Finds the controller.
        candidates: ControllerCandidates,
    },
}

/// A voter whose disk is stalled for this long may not learn of a new controller.
const DISK_STALL_MAX: Duration = Duration::from_millis(500);

impl LocalMetadata {
    /// The nodes to try as the controller, if this node has no vote or its Raft state may be stale.
    fn candidates(&self) -> Option<&ControllerCandidates> {
        match self {
            LocalMetadata::Observer { candidates, .. } => Some(candidates),
            LocalMetadata::Voter { quorum, candidates, .. } => {
                let is_cut_off = quorum.disk_stall() > DISK_STALL_MAX && !quorum.is_active();
                let is_unreached =
                    candidates.has_moved.load(Ordering::Relaxed) && quorum.reachable_controller().is_none();
                (quorum.failure().is_some() || is_cut_off || is_unreached || quorum.no_vote().is_some())
                    .then_some(candidates)
            }
        }
    }

    /// Passes on the stamp with which the broker opened its store, as evidence of a rollback. A
    /// stamp identifies a controller decision and the metadata log before it.
    pub fn note_store(&self, incarnation: IncarnationId, directory: DirectoryId, stamp: Stamp) {
        match self {
            LocalMetadata::Voter { quorum, .. } => quorum.note_store(incarnation, directory, stamp),
            LocalMetadata::Observer { observer, .. } => observer.note_store(stamp),
        }
    }

    /// The age of the metadata disk's current operation; zero on an observer.
    pub fn disk_stall(&self) -> Duration {
        match self {
            LocalMetadata::Voter { quorum, .. } => quorum.disk_stall(),
            LocalMetadata::Observer { .. } => Duration::ZERO,
        }
    }

    /// Requests the identity and formation state of the node at this address.
    pub async fn identify(&self, node: NodeId, address: &QuorumNode) -> Option<Report> {
        match self {
            LocalMetadata::Voter { quorum, .. } => quorum.identify(node, address).await,
            LocalMetadata::Observer { observer, .. } => observer.identify(node, address).await,
        }
    }
}

/// The nodes that may be the active controller. One is used until it fails, then the next.
pub struct ControllerCandidates {
    me: NodeId,
    /// The configured voters, used until the metadata lists the voters.
    listed: BTreeSet<NodeId>,
    presumed: AtomicUsize,
    has_moved: AtomicBool,
}

impl ControllerCandidates {
    /// Starts with the first listed node other than `me`.
    pub fn new(me: NodeId, listed: BTreeSet<NodeId>) -> Self {
        Self { me, listed, presumed: AtomicUsize::new(0), has_moved: AtomicBool::new(false) }
    }

    /// Sets whether this voter is registered under another address, where the leader dials it.
    pub fn set_moved(&self, has_moved: bool) {
        self.has_moved.store(has_moved, Ordering::Relaxed);
    }

    /// The candidate for this turn: the other voters in rotation.
    fn at(&self, turn: usize, image: &MetadataImage) -> Option<NodeId> {
        let voters: BTreeSet<NodeId> = image.cluster.voters().iter().map(|voter| voter.id.node_id).collect();
        let nodes = if voters.is_empty() { &self.listed } else { &voters };
        let others: Vec<NodeId> = nodes.iter().copied().filter(|id| *id != self.me).collect();
        others.get(turn % others.len().max(1)).copied()
    }

    fn presumed(&self, image: &MetadataImage) -> Option<NodeId> {
        self.at(self.presumed.load(Ordering::Relaxed), image)
    }

    fn was_wrong(&self, node: NodeId, image: &MetadataImage) {
        let at = self.presumed.load(Ordering::Relaxed);
        if self.at(at, image) == Some(node) {
            let _ = self.presumed.compare_exchange(at, at.wrapping_add(1), Ordering::Relaxed, Ordering::Relaxed);
        }
    }
}

/// A handle to the metadata that can be created before the log is opened.
#[derive(Clone, Default)]
pub struct MetadataCell(Arc<OnceLock<LocalMetadata>>);

impl MetadataCell {
    /// Sets the opened log. Panics if called twice.
    pub fn open(&self, metadata: LocalMetadata) {
        assert!(self.0.set(metadata).is_ok(), "the metadata log is opened once in a node's life");
    }

    /// This node's role in the quorum; `None` until the log is open.
    pub fn get(&self) -> Option<&LocalMetadata> {
        self.0.get()
    }

    /// Polls the voters for the feature levels that they support.
    pub async fn voter_features(&self) -> VoterFeatures {
        match self.get() {
            None => VoterFeatures::default(),
            Some(LocalMetadata::Voter { quorum, .. }) => quorum.voter_features().await,
            Some(LocalMetadata::Observer { observer, .. }) => observer.voter_features().await,
        }
    }
}

impl Metadata for MetadataCell {
    fn image(&self) -> Arc<MetadataImage> {
        match self.get() {
            None => MetadataImage::empty(),
            Some(LocalMetadata::Voter { quorum, .. }) => quorum.image(),
            Some(LocalMetadata::Observer { observer, .. }) => observer.image(),
        }
    }

    fn images(&self) -> watch::Receiver<Arc<MetadataImage>> {
        match self.get() {
            None => watch::channel(MetadataImage::empty()).1,
            Some(LocalMetadata::Voter { quorum, .. }) => quorum.images(),
            Some(LocalMetadata::Observer { observer, .. }) => observer.images(),
        }
    }

    fn applied(&self, offset: MetadataOffset) -> BoxFuture<'static, ()> {
        if self.get().is_none() {
            return pending().boxed();
        }
        let mut images = self.images();
        async move {
            let _ = images.wait_for(|image| image.offset >= offset).await;
        }
        .boxed()
    }

    fn controller(&self) -> Option<NodeId> {
        let metadata = self.get()?;
        match (metadata.candidates(), metadata) {
            (None, LocalMetadata::Voter { quorum, .. }) => {
                quorum.leadership().borrow().leader.as_ref().map(|leader| leader.id.node_id)
            }
            (candidates, _) => candidates?.presumed(&self.image()),
        }
    }

    fn another_controller(&self, than: NodeId) -> BoxFuture<'static, ()> {
        let Some(LocalMetadata::Voter { quorum, .. }) = self.get().filter(|metadata| metadata.candidates().is_none())
        else {
            return pending().boxed(); // candidates are tried in turn
        };
        let mut leadership = quorum.leadership();
        async move {
            let is_another = |l: &Leadership| l.leader.as_ref().is_some_and(|leader| leader.id.node_id != than);
            if leadership.wait_for(is_another).await.is_err() {
                pending().await
            }
        }
        .boxed()
    }

    fn controller_was_wrong(&self, node: NodeId) {
        match self.get() {
            Some(LocalMetadata::Voter { candidates, .. } | LocalMetadata::Observer { candidates, .. }) => {
                candidates.was_wrong(node, &self.image());
            }
            None => {}
        }
    }

    fn report_stalled_image(&self) {
        match self.get() {
            Some(LocalMetadata::Observer { observer, .. }) => observer.switch_voter(),
            // This affects only the standby observer; a voter follows its leader.
            Some(LocalMetadata::Voter { quorum, .. }) => quorum.switch_voter(),
            None => {}
        }
    }

    fn cluster_id(&self) -> Option<ClusterId> {
        match self.get()? {
            LocalMetadata::Voter { quorum, .. } => quorum.status().cluster_id,
            LocalMetadata::Observer { observer, .. } => observer.status().borrow().cluster_id,
        }
    }

    fn submit(&self, request: ControllerRequest) -> BoxFuture<'static, Result<ControllerResponse, ControllerError>> {
        let Some(LocalMetadata::Voter { quorum, watch, .. }) = self.get() else {
            return ready(Err(ControllerError::NotController)).boxed();
        };
        let (quorum, watch) = (quorum.clone(), watch.clone());
        let beat = heartbeat_of(&request);
        async move {
            let response = quorum.submit(request).await.map_err(controller_error)?;
            if let Some((id, epoch)) = beat {
                watch.on_heartbeat(id, epoch);
            }
            Ok(response)
        }
        .boxed()
    }

    fn submit_command(
        &self,
        command: ControllerCommand,
    ) -> BoxFuture<'static, Result<CommandResponse, ControllerError>> {
        let Some(LocalMetadata::Voter { quorum, watch, .. }) = self.get() else {
            return ready(Err(ControllerError::NotController)).boxed();
        };
        let (quorum, watch) = (quorum.clone(), watch.clone());
        let beat = command.request().and_then(heartbeat_of);
        async move {
            let response = quorum.submit_command(command).await.map_err(controller_error)?;
            if let Some((id, epoch)) = beat {
                watch.on_heartbeat(id, epoch);
            }
            Ok(response)
        }
        .boxed()
    }
}

fn heartbeat_of(request: &ControllerRequest) -> Option<(NodeId, BrokerEpoch)> {
    if let ControllerRequest::BrokerHeartbeat(beat) = request { Some((beat.id, beat.epoch)) } else { None }
}

fn controller_error(error: QuorumError) -> ControllerError {
    match error {
        QuorumError::Refused(error) => error,
        QuorumError::NotController(_) | QuorumError::Stopped(_) => ControllerError::NotController,
        other => ControllerError::Internal(other.to_string()),
    }
}
