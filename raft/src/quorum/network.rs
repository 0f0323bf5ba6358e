//! openraft's network over a [`QuorumTransport`].
//!
//! openraft expects a replication response within its heartbeat interval, which one fsync on a slow
//! disk can exceed. So replication and votes have their own timeouts ([`RpcTimeouts`]). openraft's
//! timeout still applies to heartbeats (see `lease`).

use super::codec::DecodeError;
use super::divergence::Fork;
use super::election_backoff::ElectionBackoff;
use super::formation::Report;
use super::lineage::Lineage;
use super::restart_poll::Objection;
use super::rollback_guard::{RollbackGuard, abstention, deposing_vote};
use super::snapshot_store::SnapshotBlob;
use super::stall::{Stalls, Transfer};
use super::state_machine::offset_of;
use super::transport::{QuorumTransport, TransportError};
use super::types::{CommittedLeader, MembershipConfig, QuorumNode, TypeConfig, VoteValue, records_len};
use super::wire::{AppendReply, Envelope, Refused, Reply, Request};
use crate::control_runtime::blocking;
use crate::ids::{ClusterId, DirectoryId, NodeId, QuorumNodeId};
use crate::limits::SNAPSHOT_CHUNK_BYTES;
use openraft::async_runtime::Select2;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::{AsyncRuntime, OptionalSend, Snapshot};
use parking_lot::{Mutex, RwLock};
use std::fmt::Display;
use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The extra time that an append gets for each MiB of entries, so that a large one is not sent
/// again and again.
const APPEND_TIME_PER_MIB: Duration = Duration::from_millis(250);

/// The timeouts of requests to peers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RpcTimeouts {
    /// For heartbeats and votes: the shortest election timeout.
    pub(crate) short: Duration,
    /// For entries, which the follower must sync.
    pub(crate) append: Duration,
    /// For one snapshot chunk; the last one includes the installation.
    pub(crate) snapshot: Duration,
}

/// What every client of this node shares.
pub(crate) struct Peers {
    pub(crate) me: QuorumNodeId,
    pub(crate) transport: Arc<dyn QuorumTransport>,
    pub(crate) cluster_id: RwLock<ClusterId>,
    pub(crate) timeouts: RpcTimeouts,
    pub(crate) sessions: AtomicU64,
    /// Whether this node takes part in elections yet (see `lease`).
    pub(crate) may_vote: AtomicBool,
    /// The leader that was last heard, and when. Locked only briefly.
    pub(crate) backoff: Mutex<ElectionBackoff>,
    pub(crate) stalls: Mutex<Stalls>,
}

/// Why a request to a peer failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum CallError {
    #[error(transparent)]
    Transport(#[from] TransportError),
    #[error("the request timed out")]
    Timeout,
    #[error("cannot decode the response: {0}")]
    Unreadable(#[from] DecodeError),
    #[error("unexpected response")]
    Unexpected,
    #[error("refused: {0}")]
    Refused(Refused),
    #[error(transparent)]
    Forked(Fork),
}

impl Peers {
    /// Sends a request to `target`, and waits at most `timeout`.
    pub(crate) async fn call<Rt: AsyncRuntime>(
        &self,
        target: QuorumNodeId,
        node: &QuorumNode,
        request: &Request,
        lineage: Option<&Lineage>,
        timeout: Duration,
    ) -> Result<Reply, CallError> {
        let envelope = Envelope { cluster_id: *self.cluster_id.read(), target, sender: self.me };
        let call = self.transport.call(target.node_id, node, envelope.seal(request, lineage));
        let bytes = Rt::timeout(timeout, call).await.map_err(|_| CallError::Timeout)??;
        match Reply::open(bytes)? {
            Reply::Refused(refused) => Err(CallError::Refused(refused)),
            reply => Ok(reply),
        }
    }
}

/// Requests a node's formation state and the voters that it knows.
pub(crate) async fn fetch_report<Rt: AsyncRuntime>(
    peers: &Peers,
    node_id: NodeId,
    node: &QuorumNode,
) -> Option<(Report, Vec<(QuorumNodeId, QuorumNode)>)> {
    let target = QuorumNodeId { node_id, directory_id: DirectoryId::NONE };
    match peers.call::<Rt>(target, node, &Request::Describe, None, peers.timeouts.append).await {
        Ok(Reply::Report(report, voters)) if report.id.node_id == node_id => Some((report, voters)),
        Ok(_) => None,
        Err(error) => {
            tracing::debug!(node_id = node_id.0, %error, "cannot get a voter's status");
            None
        }
    }
}

/// The error of a restarted voter that may neither vote nor campaign yet. It has forgotten the
/// lease that it granted, so it waits for it to expire.
#[derive(Debug, thiserror::Error)]
#[error("this voter has just started and does not vote until any previous leader's lease has expired")]
pub(crate) struct JustStarted;

/// This voter delays its candidacy; see `election_backoff`.
#[derive(Debug, thiserror::Error)]
#[error("this voter has raised its election timeout after repeated elections")]
struct BackedOff;

/// Creates openraft's peer clients.
pub(crate) struct Network<Rt> {
    peers: Arc<Peers>,
    stop: CancellationToken,
    guard: Arc<RollbackGuard<Rt>>,
}

impl<Rt> Network<Rt> {
    pub(crate) fn new(guard: Arc<RollbackGuard<Rt>>, stop: CancellationToken) -> Self {
        Self { peers: guard.peers.clone(), stop, guard }
    }

    fn client(&self, target: QuorumNodeId, node: &QuorumNode, append: Duration) -> PeerClient<Rt> {
        PeerClient {
            peers: self.peers.clone(),
            stop: self.stop.clone(),
            target,
            node: node.clone(),
            append,
            matched: None,
            guard: self.guard.clone(),
        }
    }
}

impl<Rt: AsyncRuntime> RaftNetworkFactory<TypeConfig<Rt>> for Network<Rt> {
    type Network = PeerClient<Rt>;

    async fn new_client(&mut self, target: QuorumNodeId, node: &QuorumNode) -> PeerClient<Rt> {
        self.client(target, node, self.peers.timeouts.append)
    }

    async fn new_heartbeat_client(&mut self, target: QuorumNodeId, node: &QuorumNode) -> PeerClient<Rt> {
        self.client(target, node, self.peers.timeouts.short)
    }
}

/// The client for one peer, in one term.
pub(crate) struct PeerClient<Rt> {
    peers: Arc<Peers>,
    /// Cancelled when the run ends. openraft leaves requests in flight after its shutdown.
    stop: CancellationToken,
    target: QuorumNodeId,
    node: QuorumNode,
    append: Duration,
    /// The last index that the peer has acknowledged.
    matched: Option<u64>,
    guard: Arc<RollbackGuard<Rt>>,
}

fn rpc_error<Rt: AsyncRuntime>(error: CallError) -> RPCError<TypeConfig<Rt>> {
    match &error {
        // openraft backs off from an unreachable peer, and tries again at once after a network
        // error.
        CallError::Transport(_) | CallError::Refused(_) | CallError::Forked(_) => {
            RPCError::Unreachable(Unreachable::new(&error))
        }
        CallError::Timeout | CallError::Unreadable(_) | CallError::Unexpected => {
            RPCError::Network(NetworkError::new(&error))
        }
    }
}

impl<Rt: AsyncRuntime> PeerClient<Rt> {
    async fn call(&self, request: &Request, timeout: Duration) -> Result<Reply, RPCError<TypeConfig<Rt>>> {
        self.call_until_stopped(request, timeout).await.map_err(rpc_error)
    }

    async fn call_until_stopped(&self, request: &Request, timeout: Duration) -> Result<Reply, CallError> {
        let call = pin!(self.call_with_lineage(request, timeout));
        match Rt::select2(pin!(self.stop.cancelled()), call).await {
            Select2::First(()) => Err(TransportError::Lost("this voter is shutting down".into()).into()),
            Select2::Second(reply) => reply,
        }
    }

    /// Sends a request with as much of this log's *lineage* as the peer needs. That is an outline
    /// of the log's terms, from which the peer detects a disk rollback.
    async fn call_with_lineage(&self, request: &Request, timeout: Duration) -> Result<Reply, CallError> {
        // An election has no time for a second round trip.
        let is_vote = matches!(request, Request::Vote { .. });
        for is_whole in [is_vote, true] {
            let lineage = Some(self.guard.lineage()).filter(Lineage::has_term_ids);
            let lineage = if is_whole { lineage } else { lineage.map(Lineage::excerpt) };
            match self.peers.call::<Rt>(self.target, &self.node, request, lineage.as_ref(), timeout).await? {
                Reply::LineageNeeded => {}
                Reply::Forked(peer_at) => {
                    let fork = self.guard.record_fork(self.target, peer_at);
                    if !is_vote {
                        self.failed(Transfer::Forked, &fork);
                    }
                    return Err(CallError::Forked(fork));
                }
                reply => return Ok(reply),
            }
        }
        Err(CallError::Unexpected)
    }

    /// [`Self::call`] for entries or a snapshot chunk; records a failure.
    async fn replicate(
        &self,
        transfer: Transfer,
        request: &Request,
        timeout: Duration,
    ) -> Result<Reply, RPCError<TypeConfig<Rt>>> {
        let reply = self.call_until_stopped(request, timeout).await;
        reply.inspect_err(|error| self.failed(transfer, error)).map_err(rpc_error)
    }

    fn failed(&self, transfer: Transfer, cause: &dyn Display) {
        self.peers.stalls.lock().failed(self.target.node_id, transfer, cause, Instant::now());
    }

    /// Records that the peer lacks the entry at `index`. Logs an error if it had acknowledged it.
    fn note_missing_entry(&mut self, index: Option<u64>) {
        if let Some(acknowledged) = self.matched.take_if(|matched| index <= Some(*matched)) {
            tracing::error!(
                voter = %self.target,
                acknowledged,
                "this voter has lost synced metadata and is fetching it again; unless its data directory was restored \
                 from a backup, the disk does not honour fsync and should be replaced"
            );
        }
    }

    async fn request_vote(
        &self,
        rpc: VoteRequest<TypeConfig<Rt>>,
        is_pre_vote: bool,
    ) -> Result<VoteResponse<TypeConfig<Rt>>, RPCError<TypeConfig<Rt>>> {
        // The receiver derives the authorizing leader from the term (`transfer_authority`).
        let transfer = rpc.leadership_transfer_from.is_some();
        if !self.peers.may_vote.load(Ordering::Acquire) && !transfer {
            return Err(RPCError::Unreachable(Unreachable::new(&JustStarted)));
        }
        match self.guard.check_candidacy(rpc.vote.leader_id.term, rpc.last_log_id) {
            Ok(()) => {}
            // openraft adopts the term of a denial, and campaigns above it the next time.
            Err(Objection::Term(term)) => return Ok(VoteResponse::new(abstention(term), None, false)),
            Err(objection) => return Err(RPCError::Unreachable(Unreachable::new(&objection))),
        }
        let request = Request::Vote { vote: rpc.vote, last: rpc.last_log_id, transfer, pre: is_pre_vote };
        match self.call(&request, self.peers.timeouts.short).await? {
            Reply::Vote { vote, granted, last } => Ok(VoteResponse::new(vote, last, granted)),
            _ => Err(rpc_error(CallError::Unexpected)),
        }
    }

    #[expect(clippy::result_large_err, reason = "openraft defines the error")]
    async fn send_snapshot(
        &self,
        vote: VoteValue,
        blob: &dyn SnapshotBlob,
    ) -> Result<SnapshotResponse<TypeConfig<Rt>>, StreamingError<TypeConfig<Rt>>> {
        let session = self.peers.sessions.fetch_add(1, Ordering::Relaxed);
        let total = blob.size();
        let mut offset = 0;
        loop {
            let n = usize::try_from(total - offset).unwrap_or(usize::MAX).min(SNAPSHOT_CHUNK_BYTES);
            let part = blocking(|| blob.read_at(offset, n)).map_err(|error| {
                self.failed(Transfer::Snapshot, &error);
                NetworkError::new(&error)
            })?;
            let request = Request::Snapshot { vote, session, offset, total, part };
            let reply = self.replicate(Transfer::Snapshot, &request, self.peers.timeouts.snapshot).await?;
            let Reply::Snapshot { vote: peer_vote } = reply else {
                return Err(rpc_error(CallError::Unexpected).into());
            };
            let peer_vote = if peer_vote == vote { vote } else { deposing_vote(vote, peer_vote) };
            offset += n as u64;
            if offset == total || peer_vote > vote {
                self.peers.stalls.lock().succeeded(self.target.node_id);
                return Ok(SnapshotResponse::new(peer_vote));
            }
        }
    }
}

impl<Rt: AsyncRuntime> RaftNetworkV2<TypeConfig<Rt>> for PeerClient<Rt> {
    type SnapshotData = Arc<dyn SnapshotBlob>;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig<Rt>>,
        _option: RPCOption,
    ) -> Result<AppendResult<TypeConfig<Rt>>, RPCError<TypeConfig<Rt>>> {
        let AppendEntriesRequest { vote, prev_log_id: previous, entries, leader_commit: commit } = rpc;
        let last = entries.last().map(|entry| entry.log_id).or(previous);
        let transfer = entries.first().map(|entry| Transfer::Entries(offset_of(entry.log_id.index)));
        let mebibytes = entries.iter().map(records_len).sum::<usize>() >> 20;
        let timeout = self.append + APPEND_TIME_PER_MIB * u32::try_from(mebibytes).unwrap_or(u32::MAX);
        let request = Request::Append { vote, previous, entries, commit };
        let reply = match transfer {
            Some(transfer) => self.replicate(transfer, &request, timeout).await?,
            None => self.call(&request, timeout).await?,
        };
        match reply {
            Reply::Append(AppendReply::Success) => {
                self.matched = self.matched.max(last.map(|id| id.index));
                let mut stalls = self.peers.stalls.lock();
                match transfer {
                    Some(_) => stalls.succeeded(self.target.node_id),
                    None => stalls.responded(self.target.node_id, last.map(|id| offset_of(id.index))),
                }
                Ok(Ok(last))
            }
            Reply::Append(AppendReply::Partial(stored)) if (previous..=last).contains(&stored) => Ok(Ok(stored)),
            Reply::Append(AppendReply::Conflict) => {
                // A conflict with the beginning of the log is impossible.
                let log_id = previous.ok_or_else(|| rpc_error(CallError::Unexpected))?;
                self.note_missing_entry(Some(log_id.index));
                Ok(Err(AppendError::Conflict { log_id, hint: None }))
            }
            Reply::Append(AppendReply::HigherVote(peer_vote)) => {
                Ok(Err(AppendError::HigherVote(deposing_vote(vote, peer_vote))))
            }
            _ => Err(rpc_error(CallError::Unexpected)),
        }
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig<Rt>>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig<Rt>>, RPCError<TypeConfig<Rt>>> {
        let is_pre_vote = false;
        self.request_vote(rpc, is_pre_vote).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig<Rt>>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig<Rt>>, RPCError<TypeConfig<Rt>>> {
        if self.peers.backoff.lock().delays_candidacy(Instant::now()) {
            return Err(RPCError::Unreachable(Unreachable::new(&BackedOff)));
        }
        let is_pre_vote = true;
        self.request_vote(rpc, is_pre_vote).await
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteValue,
        snapshot: Snapshot<CommittedLeader, MembershipConfig, Self::SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig<Rt>>, StreamingError<TypeConfig<Rt>>> {
        let send = pin!(self.send_snapshot(vote, &*snapshot.snapshot));
        match Rt::select2(pin!(cancel), send).await {
            Select2::First(closed) => Err(StreamingError::Closed(closed)),
            Select2::Second(result) => result,
        }
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig<Rt>>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig<Rt>>, RPCError<TypeConfig<Rt>>> {
        let request =
            Request::Transfer { from: *req.from_leader(), to: *req.to_node_id(), last: req.last_log_id().copied() };
        match self.call(&request, self.peers.timeouts.append).await? {
            Reply::Transfer(Ok(())) => Ok(Ok(())),
            Reply::Transfer(Err(why)) => Err(RPCError::Network(NetworkError::from_string(why))),
            _ => Err(rpc_error(CallError::Unexpected)),
        }
    }
}
