//! Serves the requests of other voters and of observers.
//!
//! The `guard` then compares the sender's *lineage* (an outline of its log) or *stamp* (the id of
//! its last controller decision) with this log, to detect a disk rollback. A node's *standing* says
//! whether it has joined a cluster, and whether as a voter (`formation`).
//!
//! openraft trusts its peers, so each request is validated first: it must address this node,
//! directory and cluster, its entries must be consecutive, and its vote must be of the right kind.
//! A request that fails a check is refused, and never reaches openraft.

use super::codec::{DecodeError, Encode};
use super::formation::Standing;
use super::formation_task::FormationHandle;
use super::log_store::LogStore;
use super::membership;
use super::network::{JustStarted, Peers};
use super::raft_handle::Raft;
use super::rollback_guard::{Admission, RollbackGuard};
use super::snapshot_store::{SnapshotBlob, SnapshotSink, VerifiedSnapshot};
use super::state_machine::Snapshots;
use super::types::{LogEntry, LogIndexId, QuorumNode, VoteValue, records_len};
use super::wire::{AppendReply, Envelope, Refused, Reply, Request};
use crate::history::Stamp;
use crate::ids::{ClusterId, DirectoryId, MetadataOffset, NodeId};
use crate::image::{MetadataImage, supported_features};
use crate::limits::{OBSERVED_ENTRY_BYTES_MAX, REPLICATION_BATCH_BYTES, SNAPSHOT_CHUNK_BYTES};
use crate::mutation::mutation;
use crate::record::encode_records;
use bytes::Bytes;
use openraft::raft::{AppendEntriesRequest, AppendError, TransferLeaderRequest, VoteRequest};
use openraft::{AsyncRuntime, EntryPayload, Snapshot, SnapshotMeta};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// The cap on the wait time of an observer's fetch.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// The largest snapshot that is accepted. An image of a million partitions has a few hundred MB.
const SNAPSHOT_BYTES_MAX: u64 = 16 << 30;
/// Observers whose position is remembered.
const OBSERVERS_MAX: usize = 4096;

/// A partly received snapshot.
struct IncomingSnapshot {
    from: Envelope,
    session: u64,
    at: u64,
    sink: Box<dyn SnapshotSink>,
}

pub(crate) struct Service<Rt: AsyncRuntime> {
    pub(crate) peers: Arc<Peers>,
    pub(crate) raft: Raft<Rt>,
    pub(crate) log: LogStore<Rt>,
    pub(crate) snapshots: Arc<Snapshots>,
    pub(crate) formation: FormationHandle,
    pub(crate) image: watch::Receiver<Arc<MetadataImage>>,
    pub(crate) guard: Arc<RollbackGuard<Rt>>,
    receiving: Mutex<Option<IncomingSnapshot>>,
    observers: Mutex<BTreeMap<NodeId, MetadataOffset>>,
}

impl<Rt: AsyncRuntime> Service<Rt> {
    pub(crate) fn new(
        guard: Arc<RollbackGuard<Rt>>,
        raft: Raft<Rt>,
        snapshots: Arc<Snapshots>,
        formation: FormationHandle,
    ) -> Self {
        let (receiving, observers) = (Mutex::new(None), Mutex::new(BTreeMap::new()));
        Self {
            peers: guard.peers.clone(),
            raft,
            log: guard.log.clone(),
            snapshots,
            formation,
            image: guard.applied.clone(),
            guard,
            receiving,
            observers,
        }
    }

    /// Each observer's latest fetch offset.
    pub(crate) fn observers(&self) -> BTreeMap<NodeId, MetadataOffset> {
        self.observers.lock().clone()
    }

    /// The leader that was last heard, and when.
    pub(crate) fn heard(&self) -> Option<(NodeId, Instant)> {
        self.peers.backoff.lock().heard()
    }

    pub(crate) async fn handle(&self, bytes: Bytes) -> Bytes {
        match self.respond(bytes).await {
            Ok(reply) => reply.seal(),
            Err(refused) => {
                tracing::debug!(%refused, "refused a quorum request");
                Reply::Refused(refused).seal()
            }
        }
    }

    async fn respond(&self, bytes: Bytes) -> Result<Reply, Refused> {
        let (envelope, mut reader) = Envelope::open(bytes).map_err(unreadable)?;
        let me = self.peers.me;
        let any_directory = envelope.target.directory_id == DirectoryId::NONE;
        if envelope.target.node_id != me.node_id
            || !(any_directory || envelope.target == me || mutation!(WipedVoterVotes))
        {
            if envelope.target.node_id == me.node_id && envelope.cluster_id != ClusterId::NONE {
                self.formation.claimed(envelope.cluster_id);
            }
            return Err(Refused::Identity(me));
        }
        let request = Request::decode(&mut reader).map_err(unreadable)?;
        let lineage = reader.trailer().map_err(unreadable)?;
        match request {
            Request::Describe => {
                let image = self.guard.published.borrow().clone();
                let voters = image.cluster.voters().iter();
                let voters = voters.map(|v| (v.id, QuorumNode { address: v.address.clone() })).collect();
                Ok(Reply::Report(self.formation.status.borrow().report.clone(), voters))
            }
            Request::Features => Ok(Reply::Features(supported_features().into_iter().collect())),
            Request::Propose(set) if !any_directory => {
                let response = self.formation.propose(set).await;
                response.map(Reply::Proposal).ok_or_else(|| Refused::NotRunning("it is shutting down".into()))
            }
            Request::Fetch { from, wait_ms } => {
                self.check_cluster(&envelope)?;
                self.fetch(envelope.sender.node_id, None, from, Duration::from_millis(wait_ms)).await
            }
            Request::FetchAfter { stamp, from, wait_ms } => {
                self.check_cluster(&envelope)?;
                self.fetch(envelope.sender.node_id, Some(stamp), from, Duration::from_millis(wait_ms)).await
            }
            Request::FetchSnapshot { last, offset } => {
                self.check_cluster(&envelope)?;
                self.fetch_snapshot(last, offset).await
            }
            _ if any_directory => Err(Refused::Identity(me)),
            Request::Poll(position, lineage) => {
                self.check_cluster(&envelope)?;
                Ok(self.guard.respond_to_poll(envelope.sender, position, &lineage))
            }
            raft => {
                self.check_cluster(&envelope)?;
                // Raft requests address only members, so an initial voter's log begins now. A
                // `Joined` node may be named by a membership entry that never commits; it learns
                // from its own log whether it became a voter.
                if let Standing::Prepared(_) = self.formation.standing() {
                    let began = self.formation.began().await;
                    began.ok_or_else(|| Refused::NotRunning("it is shutting down".into()))?;
                }
                match self.guard.admit(envelope.sender, &raft, lineage).await {
                    Admission::Pass(_turn) => self.raft(envelope, raft).await,
                    Admission::Respond(reply) => Ok(reply),
                }
            }
        }
    }

    fn check_cluster(&self, envelope: &Envelope) -> Result<(), Refused> {
        let own_cluster_id = *self.peers.cluster_id.read();
        if own_cluster_id == ClusterId::NONE || own_cluster_id != envelope.cluster_id {
            return Err(Refused::Cluster(own_cluster_id));
        }
        Ok(())
    }

    async fn raft(&self, envelope: Envelope, request: Request) -> Result<Reply, Refused> {
        match request {
            Request::Append { vote, previous, entries, commit } => {
                check_vote(&vote, true)?;
                check_entries(previous, &entries)?;
                let last = entries.last().map(|entry| entry.log_id).or(previous);
                let rpc = AppendEntriesRequest { vote, prev_log_id: previous, entries, leader_commit: commit };
                let reply = match self.raft.append_entries(rpc).await.map_err(not_running)? {
                    Ok(stored) if stored == last => AppendReply::Success,
                    Ok(stored) => AppendReply::Partial(stored),
                    Err(AppendError::Conflict { .. }) => AppendReply::Conflict,
                    Err(AppendError::HigherVote(vote)) => AppendReply::HigherVote(vote),
                };
                if !matches!(reply, AppendReply::HigherVote(_)) {
                    let leader = vote.leader_id;
                    self.peers.backoff.lock().record_message(leader.term, leader.voted_for.node_id, Instant::now());
                }
                Ok(Reply::Append(reply))
            }
            Request::Vote { vote, last, transfer, pre } => {
                check_vote(&vote, false)?;
                if !transfer && !self.peers.may_vote.load(Ordering::Acquire) {
                    return Err(not_running(JustStarted));
                }
                let mut rpc = VoteRequest::new(vote, last);
                if transfer {
                    rpc.leadership_transfer_from = self.transfer_authority(&vote).await?;
                }
                let response = if pre { self.raft.pre_vote(rpc).await } else { self.raft.vote(rpc).await };
                let response = response.map_err(not_running)?;
                Ok(Reply::Vote { vote: response.vote, granted: response.vote_granted, last: response.last_log_id })
            }
            Request::Transfer { from, to, last } => {
                check_vote(&from, true)?;
                let request = TransferLeaderRequest::new(from, to, last);
                let result = self.raft.handle_transfer_leader(request).await.map_err(not_running)?;
                Ok(Reply::Transfer(result.map_err(|e| e.to_string())))
            }
            Request::Snapshot { vote, session, offset, total, part } => {
                check_vote(&vote, true)?;
                self.receive_snapshot(envelope, vote, (session, offset, total), part).await
            }
            Request::Describe
            | Request::Features
            | Request::Propose(_)
            | Request::Poll(..)
            | Request::FetchAfter { .. }
            | Request::Fetch { .. }
            | Request::FetchSnapshot { .. } => Err(Refused::Unreadable("not a Raft request".into())),
        }
    }

    /// The leader that authorized the leadership transfer to `candidate`, if this voter follows it.
    ///
    /// openraft wants that leader's vote, and the message has only a flag. But the target of a
    /// transfer campaigns in the term after that leader's, and a term has one leader. A delayed
    /// request from an older transfer therefore cannot override the lease of a newer leader.
    async fn transfer_authority(&self, candidate: &VoteValue) -> Result<Option<VoteValue>, Refused> {
        let own = self.raft.with_raft_state(|state| *state.vote_ref()).await.map_err(not_running)?;
        let is_authority = own.committed && own.leader_id.term.checked_add(1) == Some(candidate.leader_id.term);
        Ok(is_authority.then_some(own))
    }

    async fn receive_snapshot(
        &self,
        from: Envelope,
        vote: VoteValue,
        (session, offset, total): (u64, u64, u64),
        part: Bytes,
    ) -> Result<Reply, Refused> {
        let end = offset.checked_add(part.len() as u64).filter(|end| *end <= total && total <= SNAPSHOT_BYTES_MAX);
        let end = end.ok_or_else(|| Refused::Unreadable("a chunk is beyond the end of the snapshot".into()))?;
        let earlier = self.receiving.lock().take();
        let earlier = earlier.filter(|r| r.from == from && r.session == session && r.at == offset && offset > 0);
        if earlier.is_none() && offset > 0 {
            return Err(Refused::Unreadable("a snapshot chunk is out of order".into()));
        }
        let written = self.snapshots.blocking::<Rt, _>(move |snapshots| {
            let mut sink = match earlier {
                Some(receiving) => receiving.sink,
                None => snapshots.store().create()?,
            };
            sink.write(&part)?;
            Ok(sink)
        });
        let sink = written.await.map_err(not_running)?;
        if end < total {
            *self.receiving.lock() = Some(IncomingSnapshot { from, session, at: end, sink });
            return Ok(Reply::Snapshot { vote });
        }
        let whole = self.snapshots.blocking::<Rt, _>(move |_| VerifiedSnapshot::verify(sink.finish()?));
        let whole = whole.await.map_err(|e| Refused::Unreadable(e.to_string()))?;
        self.install(vote, whole).await
    }

    async fn install(&self, vote: VoteValue, snapshot: VerifiedSnapshot) -> Result<Reply, Refused> {
        let metadata = snapshot.metadata;
        let foreign = metadata.cluster_id != ClusterId::NONE && metadata.cluster_id != *self.peers.cluster_id.read();
        if foreign || metadata.last.is_none() {
            return Err(Refused::Cluster(*self.peers.cluster_id.read()));
        }
        // openraft would ignore such a snapshot and report success, or panic.
        let committed = self.raft.with_raft_state(|state| state.local_committed().copied()).await;
        if let (Some(last), Some(committed)) = (metadata.last, committed.map_err(not_running)?)
            && last.cmp(&committed) != last.index.cmp(&committed.index)
        {
            return Err(not_running(
                "the snapshot contradicts this voter's committed entries; `rookery quorum rebuild` discards them",
            ));
        }
        let meta = SnapshotMeta { last_log_id: metadata.last, last_membership: metadata.membership };
        let response = self.raft.install_full_snapshot(vote, Snapshot { meta, snapshot: snapshot.blob }).await;
        Ok(Reply::Snapshot { vote: response.map_err(not_running)?.vote })
    }

    /// Serves an observer the applied entries from index `from` on. Waits up to `wait` for one.
    async fn fetch(&self, observer: NodeId, stamp: Option<Stamp>, from: u64, wait: Duration) -> Result<Reply, Refused> {
        if let Standing::Joined(_) = self.formation.standing() {
            return Err(Refused::NotRunning("it is an observer, not a voter".into()));
        }
        let next = i64::try_from(from).map_err(|_| Refused::Unreadable("invalid log index".into()))?;
        {
            let mut observers = self.observers.lock();
            if observers.contains_key(&observer) || observers.len() < OBSERVERS_MAX {
                observers.insert(observer, MetadataOffset(next));
            }
        }
        let mut image = self.image.clone();
        let entry_applied = async move { image.wait_for(|image| image.offset.0 >= next).await.map(|_| ()) };
        // A timeout is not an error: the response is empty.
        let _ = Rt::timeout(wait.min(WAIT_MAX), entry_applied).await;
        let image = self.image.borrow().clone();
        if let Some(reply) = self.guard.check_observer(&image, stamp, from).await.map_err(not_running)? {
            return Ok(reply);
        }
        let end = u64::try_from(image.offset.0 + 1).unwrap_or(0);
        if from >= end {
            return Ok(Reply::Fetched { entries: Vec::new(), end });
        }
        let entries = self.log.entries(from, end, REPLICATION_BATCH_BYTES).await.map_err(not_running)?;
        if entries.first().map(|entry| entry.log_id.index) != Some(from) {
            return Ok(Reply::SnapshotNeeded);
        }
        if entries.first().is_some_and(|entry| records_len(entry) > OBSERVED_ENTRY_BYTES_MAX) {
            return self.snapshot_instead_of(from).await;
        }
        let records = |entry: LogEntry| match entry.payload {
            EntryPayload::Normal(decision) => (entry.log_id.index, decision.0),
            EntryPayload::Membership(membership) => {
                (entry.log_id.index, encode_records(&[membership::record(&membership)]))
            }
            EntryPayload::Blank => (entry.log_id.index, Bytes::new()),
        };
        Ok(Reply::Fetched { entries: entries.into_iter().map(records).collect(), end })
    }

    /// Responds to a fetch of an oversized entry, written by an earlier release. A snapshot travels
    /// in chunks, so it reaches observers of every release.
    async fn snapshot_instead_of(&self, index: u64) -> Result<Reply, Refused> {
        let last = self.snapshots.current().and_then(|snapshot| snapshot.metadata.last);
        if last.is_some_and(|last| last.index >= index) {
            return Ok(Reply::SnapshotNeeded);
        }
        self.raft.trigger().snapshot().await.map_err(not_running)?;
        Err(Refused::NotRunning(format!("it is writing a snapshot, because entry {index} is too large to fetch")))
    }

    async fn fetch_snapshot(&self, last: Option<LogIndexId>, offset: u64) -> Result<Reply, Refused> {
        let Some(current) = self.snapshots.current() else { return Ok(Reply::SnapshotNeeded) };
        let current_last = current.metadata.last;
        if offset > 0 && last != current_last {
            return Ok(Reply::SnapshotNeeded);
        }
        let total = current.blob.size();
        let left = total
            .checked_sub(offset)
            .ok_or_else(|| Refused::Unreadable("the position is beyond the end of the snapshot".into()))?;
        let n = usize::try_from(left).unwrap_or(usize::MAX).min(SNAPSHOT_CHUNK_BYTES);
        let blob: Arc<dyn SnapshotBlob> = current.blob;
        let part = self.snapshots.blocking::<Rt, _>(move |_| blob.read_at(offset, n)).await.map_err(not_running)?;
        Ok(Reply::SnapshotPart { last: current_last, total, part })
    }

    /// The offset of the last entry applied here.
    pub(crate) fn applied(&self) -> MetadataOffset {
        self.image.borrow().offset
    }
}

fn unreadable(error: DecodeError) -> Refused {
    Refused::Unreadable(error.to_string())
}

fn not_running(error: impl std::fmt::Display) -> Refused {
    Refused::NotRunning(error.to_string())
}

/// Checks what openraft assumes: that a leader's vote is committed, and a candidate's is not.
fn check_vote(vote: &VoteValue, committed: bool) -> Result<(), Refused> {
    if vote.committed == committed { Ok(()) } else { Err(Refused::Unreadable("unexpected vote type".into())) }
}

/// Checks that entries have consecutive indexes after `previous`, and terms that do not fall.
fn check_entries(previous: Option<LogIndexId>, entries: &[LogEntry]) -> Result<(), Refused> {
    let mut last = previous;
    for entry in entries {
        let id = entry.log_id;
        let expected = last.map_or(Some(0), |last| last.index.checked_add(1));
        let expected = expected.ok_or_else(|| Refused::Unreadable("an entry exceeds the maximum log index".into()))?;
        if id.index != expected || Some(id.leader_id) < last.map(|last| last.leader_id) {
            return Err(Refused::Unreadable(format!("found entry {}, expected {expected}", id.index)));
        }
        last = Some(id);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::quorum::types::CommittedLeader;

    fn id(term: u64, index: u64) -> LogIndexId {
        LogIndexId { leader_id: CommittedLeader::new(term), index }
    }

    fn blank(term: u64, index: u64) -> LogEntry {
        LogEntry { log_id: id(term, index), payload: EntryPayload::Blank }
    }

    #[test]
    fn an_entry_after_the_last_index_does_not_overflow() {
        for index in [0, u64::MAX] {
            let refused = check_entries(Some(id(1, u64::MAX)), &[blank(1, index)]).expect_err("refused");
            assert!(refused.to_string().contains("exceeds the maximum log index"), "{refused}");
        }
        assert_eq!(check_entries(Some(id(1, u64::MAX - 1)), &[blank(1, u64::MAX)]), Ok(()));
    }

    #[test]
    fn entries_follow_each_other_in_index_and_term() {
        assert_eq!(check_entries(None, &[blank(1, 0), blank(1, 1), blank(2, 2)]), Ok(()));
        assert_eq!(check_entries(Some(id(1, 6)), &[blank(1, 7)]), Ok(()));
        for (previous, entries) in [
            (None, vec![blank(1, 1)]),
            (Some(id(1, 6)), vec![blank(1, 6)]),
            (Some(id(1, 6)), vec![blank(1, 7), blank(1, 9)]),
            (Some(id(2, 6)), vec![blank(1, 7)]),
        ] {
            assert!(check_entries(previous, &entries).is_err(), "{previous:?} {entries:?}");
        }
    }
}
