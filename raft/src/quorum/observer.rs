//! [`MetadataObserver`]: follows the metadata log on a node that is not a voter.
//!
//! The observer long-polls for committed entries. Any voter serves them from what it has applied,
//! so observers put no extra load on the leader. Purged entries arrive as a snapshot, in chunks.
//! The observer uses the same [`MetadataLoader`] as a voter. It stores nothing, and reloads the
//! metadata after a restart.
//!
//! It fetches from the voters in its image and from the configured ones. If those no longer vote,
//! they report the current voters. It moves to the next voter if one fails to respond, belongs to
//! another cluster or is behind. A voter that is cut off from the quorum responds without making
//! progress; the caller detects that and calls [`MetadataObserver::switch_voter`]. An entry that
//! cannot be applied stops the observer permanently.
//!
//! A disk rollback can fork the log. To detect that, each fetch carries the [`Stamp`] of the
//! observer's image, which identifies its last controller decision and the whole log before it. A
//! voter whose history lacks that stamp sends no entries. The observer then keeps its image, tries
//! the other voters and reports the fork (`divergence`). It changes its history only in two cases:
//!
//! - An operator has recovered the quorum. The observer takes that snapshot.
//! - A voter has the stamp with which this node's broker opened its store, and the observer's image
//!   lacks it. The observer has then followed the wrong history, in which the broker cannot have
//!   registered. It reloads from the start, and publishes one delta when it reaches the stamp. Only
//!   then can the offset of its image fall.
//!
//! Brokers are observers and not Raft learners, because many learners would slow the leader.

use super::divergence::{Divergence, Fork, Source};
use super::feature_poll::poll_voters;
use super::formation::{Report, Standing};
use super::lineage::continues;
use super::network::{CallError, Peers, RpcTimeouts, fetch_report};
use super::snapshot_store::{SnapshotStore, VerifiedSnapshot};
use super::stall::{ReplicationStall, Transfer};
use super::state_machine::{Snapshots, offset_of};
use super::storage_thread::StorageExecution;
use super::transport::QuorumTransport;
use super::types::{LogIndexId, QuorumNode, TokioRuntime};
use super::wire::{Refused, Reply, Request};
use crate::control_runtime::blocking;
use crate::controller::VoterFeatures;
use crate::delta::{MetadataLoader, MetadataPublisher};
use crate::history::Stamp;
use crate::ids::{ClusterId, DirectoryId, MetadataOffset, NodeId, QuorumNodeId};
use crate::image::{MetadataImage, read_snapshot};
use crate::mutation::mutation;
use crate::record::{MetadataRecord, decode_records};
use bytes::Bytes;
use openraft::AsyncRuntime;
use openraft::async_runtime::Select2;
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// An observer's settings.
#[derive(Clone, Debug)]
pub struct ObserverConfig {
    /// This node. Its directory id is not checked.
    pub me: QuorumNodeId,
    /// Bootstrap voters, used in addition to those in the metadata.
    pub voters: BTreeMap<NodeId, QuorumNode>,
    /// The cluster id. If `None`, the observer adopts the first that a voter reports.
    pub cluster_id: Option<ClusterId>,
    /// How long a voter may keep a request waiting for the next entry.
    pub wait: Duration,
    /// How long a response may take beyond `wait`.
    pub timeout: Duration,
    /// The pause after all voters failed.
    pub retry: Duration,
    /// Where blocking calls run.
    pub execution: StorageExecution,
}

impl ObserverConfig {
    /// The defaults.
    pub fn new(me: QuorumNodeId, voters: BTreeMap<NodeId, QuorumNode>, cluster_id: Option<ClusterId>) -> Self {
        Self {
            me,
            voters,
            cluster_id,
            wait: Duration::from_millis(500),
            timeout: Duration::from_secs(1),
            retry: Duration::from_millis(200),
            execution: StorageExecution::Thread,
        }
    }
}

/// An observer's progress.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ObserverStatus {
    /// The cluster, once it is known.
    pub cluster_id: Option<ClusterId>,
    /// One past the last entry that the voter had applied at the latest fetch.
    pub end: MetadataOffset,
    /// Why the observer has stopped, if it failed.
    pub failure: Option<String>,
}

/// Follows the metadata log from outside the quorum.
pub struct MetadataObserver<Rt: AsyncRuntime = TokioRuntime> {
    image: watch::Receiver<Arc<MetadataImage>>,
    status: watch::Receiver<ObserverStatus>,
    should_switch_voter: Arc<AtomicBool>,
    peers: Arc<Peers>,
    divergence: Arc<Divergence>,
    stored: Arc<OnceLock<Stamp>>,
    stop: CancellationToken,
    task: Mutex<Option<Rt::JoinHandle<()>>>,
}

/// The background task of a [`MetadataObserver`], which fetches and applies the log.
struct Task {
    peers: Arc<Peers>,
    /// The configured voters, and those that other nodes have reported.
    listed: BTreeMap<NodeId, QuorumNode>,
    wait: Duration,
    retry: Duration,
    loader: MetadataLoader,
    snapshots: Arc<Snapshots>,
    image: watch::Sender<Arc<MetadataImage>>,
    status: watch::Sender<ObserverStatus>,
    should_switch_voter: Arc<AtomicBool>,
    divergence: Arc<Divergence>,
    /// The stamp with which the broker opened its store.
    stored: Arc<OnceLock<Stamp>>,
    /// During a reload, the loader that has the publishers and the last published image.
    suspended: Option<MetadataLoader>,
}

/// Why one fetch from a voter failed.
#[derive(Debug, thiserror::Error)]
enum FetchError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("the voter has not joined a cluster")]
    NoCluster,
    #[error("the voter is behind this observer")]
    Behind,
    #[error("snapshot: {0}")]
    Snapshot(#[from] io::Error),
    #[error("{0}")]
    Fatal(String),
}

impl<Rt: AsyncRuntime> MetadataObserver<Rt> {
    /// Starts fetching after the image `from`, which may be empty. `snapshots` is scratch space for
    /// downloads; its current snapshot is ignored.
    pub fn start(
        config: ObserverConfig,
        transport: Arc<dyn QuorumTransport>,
        snapshots: Arc<dyn SnapshotStore>,
        from: Arc<MetadataImage>,
        publishers: Vec<Arc<dyn MetadataPublisher>>,
    ) -> Self {
        Self::start_reporting(config, transport, snapshots, from, publishers, Arc::default())
    }

    /// [`Self::start`], reporting a fork to `divergence`.
    pub(super) fn start_reporting(
        config: ObserverConfig,
        transport: Arc<dyn QuorumTransport>,
        snapshots: Arc<dyn SnapshotStore>,
        from: Arc<MetadataImage>,
        publishers: Vec<Arc<dyn MetadataPublisher>>,
        divergence: Arc<Divergence>,
    ) -> Self {
        let timeout = config.wait + config.timeout;
        let peers = Arc::new(Peers {
            me: config.me,
            transport,
            cluster_id: RwLock::new(config.cluster_id.unwrap_or(ClusterId::NONE)),
            timeouts: RpcTimeouts { short: config.timeout, append: timeout, snapshot: timeout },
            sessions: AtomicU64::new(0),
            may_vote: AtomicBool::new(false),
            backoff: Mutex::default(),
            stalls: Mutex::default(),
        });
        let mut loader = MetadataLoader::new(from.clone());
        publishers.into_iter().for_each(|publisher| loader.add_publisher(publisher));
        let (image_tx, image) = watch::channel(from);
        let status = ObserverStatus { cluster_id: config.cluster_id, ..ObserverStatus::default() };
        let (status_tx, status) = watch::channel(status);
        let should_switch_voter = Arc::new(AtomicBool::new(false));
        let stored = Arc::new(OnceLock::new());
        let task = Task {
            peers: peers.clone(),
            listed: config.voters,
            wait: config.wait,
            retry: config.retry,
            loader,
            snapshots: Snapshots::empty(snapshots, config.execution),
            image: image_tx,
            status: status_tx,
            should_switch_voter: should_switch_voter.clone(),
            divergence: divergence.clone(),
            stored: stored.clone(),
            suspended: None,
        };
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let task = Rt::spawn(async move {
            let work = Box::pin(task.run::<Rt>());
            match Rt::select2(Box::pin(stopped.cancelled()), work).await {
                Select2::First(()) | Select2::Second(()) => {}
            }
        });
        Self { image, status, should_switch_voter, peers, divergence, stored, stop, task: Mutex::new(Some(task)) }
    }

    /// Stops following.
    pub async fn stop(&self) {
        self.stop.cancel();
        let task = self.task.lock().take();
        if let Some(task) = task {
            let _ = task.await;
        }
    }

    /// Requests the identity and formation state of the node at this address.
    pub async fn identify(&self, node_id: NodeId, node: &QuorumNode) -> Option<Report> {
        fetch_report::<Rt>(&self.peers, node_id, node).await.map(|(report, _)| report)
    }

    /// Polls the voters for the feature levels that they support; takes at most a second.
    pub async fn voter_features(&self) -> VoterFeatures {
        poll_voters::<Rt>(&self.peers, self.image().cluster.voters()).await
    }

    /// Switches to another voter. Call when the log is known to extend beyond what this one serves.
    pub fn switch_voter(&self) {
        self.should_switch_voter.store(true, Ordering::Relaxed);
    }

    /// The metadata as of the last entry applied here.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.image.borrow().clone()
    }

    /// Every new image; intermediate ones may be skipped.
    pub fn images(&self) -> watch::Receiver<Arc<MetadataImage>> {
        self.image.clone()
    }

    /// Why this observer gets no metadata, if its fetches from all voters keep failing.
    pub fn replication_stall(&self) -> Option<ReplicationStall> {
        self.peers.stalls.lock().fetches.stall(Instant::now())
    }

    /// A message for the operator, if the voters' history lacks this observer's metadata. It gives
    /// the positions of both sides of the fork, and the remedy.
    pub fn exclusion(&self) -> Option<String> {
        self.divergence.confirmed().map(|fork| fork.to_string())
    }

    /// Reports the stamp with which this node's broker opened its store. If the observer's image
    /// lacks that stamp, it reloads as soon as it finds a voter that has it.
    pub fn note_store(&self, stamp: Stamp) {
        self.stored.get_or_init(|| stamp);
    }

    /// The observer's progress and failure.
    pub fn status(&self) -> watch::Receiver<ObserverStatus> {
        self.status.clone()
    }
}

impl<Rt: AsyncRuntime> Drop for MetadataObserver<Rt> {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

impl Task {
    async fn run<Rt: AsyncRuntime>(mut self) {
        let mut position = 0usize;
        let mut failed = 0usize;
        loop {
            let voters = self.voters();
            // A voter's standby observer pauses while the voter's log seems forked. If only the
            // uncommitted tail differs, the image's stamp would not keep the other history out.
            let is_paused = self.divergence.suspected() == Some(Source::Log);
            let Some((node_id, node)) = voters.get(position % voters.len().max(1)).filter(|_| !is_paused).cloned()
            else {
                Rt::sleep(self.retry).await;
                continue;
            };
            let followed = self.follow::<Rt>(node_id, &node).await;
            let should_switch = self.should_switch_voter.swap(false, Ordering::Relaxed);
            match followed {
                Ok(()) => {
                    self.peers.stalls.lock().fetches.succeeded();
                    self.divergence.clear();
                    failed = 0;
                    position += usize::from(should_switch);
                }
                Err(FetchError::Fatal(why)) => {
                    tracing::error!(%why, "cannot apply the metadata log; stopping this observer");
                    self.status.send_modify(|status| status.failure = Some(why));
                    return;
                }
                Err(error) => {
                    tracing::debug!(node_id = node_id.0, %error, "metadata fetch from a voter failed");
                    // Before the cluster is formed there is nothing to fetch.
                    if *self.peers.cluster_id.read() != ClusterId::NONE {
                        let transfer = Transfer::Fetch(offset_of(self.next()));
                        self.peers.stalls.lock().fetches.failed(node_id, transfer, &error, Instant::now());
                    }
                    (position, failed) = (position + 1, failed + 1);
                    if failed >= voters.len() {
                        failed = 0;
                        Rt::sleep(self.retry).await;
                    }
                }
            }
        }
    }

    fn voters(&self) -> Vec<(NodeId, QuorumNode)> {
        let image = self.suspended.as_ref().unwrap_or(&self.loader).image();
        let named = image.cluster.voters().iter().map(|v| (v.id.node_id, QuorumNode { address: v.address.clone() }));
        let mut voters: BTreeMap<NodeId, QuorumNode> = self.listed.clone();
        voters.extend(named);
        voters.remove(&self.peers.me.node_id);
        voters.into_iter().collect()
    }

    /// The index of the next entry to fetch.
    fn next(&self) -> u64 {
        u64::try_from(self.loader.image().offset.0 + 1).unwrap_or(0)
    }

    fn stamp(&self) -> Option<Stamp> {
        self.loader.image().cluster.history().stamp().filter(|_| !mutation!(FetchWithoutStamp))
    }

    /// Records that the history of `peer` has forked from the image's, and returns the error.
    fn forked(&self, peer: NodeId, peer_at: Option<Stamp>) -> FetchError {
        let fork = Fork { node: self.peers.me.node_id, node_at: self.stamp(), peer, peer_at };
        self.divergence.record(fork, Source::Image);
        CallError::Forked(fork).into()
    }

    /// Sends one fetch, and applies the response.
    async fn follow<Rt: AsyncRuntime>(&mut self, node_id: NodeId, node: &QuorumNode) -> Result<(), FetchError> {
        if *self.peers.cluster_id.read() == ClusterId::NONE {
            self.learn::<Rt>(node_id, node).await?;
        }
        let from = self.next();
        let wait_ms = u64::try_from(self.wait.as_millis()).unwrap_or(u64::MAX);
        let target = QuorumNodeId { node_id, directory_id: DirectoryId::NONE };
        let request = match self.stamp() {
            Some(stamp) => Request::FetchAfter { stamp, from, wait_ms },
            None => Request::Fetch { from, wait_ms },
        };
        let response = self.peers.call::<Rt>(target, node, &request, None, self.peers.timeouts.append).await;
        if let Err(CallError::Refused(Refused::NotRunning(_))) = response {
            self.learn::<Rt>(node_id, node).await?;
        }
        match response? {
            Reply::Fetched { end, .. } if end < from => Err(FetchError::Behind),
            Reply::Fetched { entries, end } if entries.is_empty() => self.apply(from, entries, end),
            Reply::Fetched { entries, end } => blocking(|| self.apply(from, entries, end)),
            Reply::Forked(_) if self.has_missing_stamp::<Rt>(target, node).await => {
                tracing::info!(voter = node_id.0, "a voter has the metadata of this broker's store again; reloading");
                let loader = std::mem::replace(&mut self.loader, MetadataLoader::new(MetadataImage::empty()));
                self.suspended.get_or_insert(loader);
                Ok(())
            }
            Reply::Forked(peer_at) => Err(self.forked(node_id, peer_at)),
            Reply::SnapshotNeeded => self.fetch_snapshot::<Rt>(target, node).await,
            _ => Err(CallError::Unexpected.into()),
        }
    }

    /// The store's stamp, if the image lacks it.
    fn missing_stamp(&self) -> Option<Stamp> {
        self.stored.get().copied().filter(|stamp| !continues(self.loader.image().cluster.history(), *stamp))
    }

    /// Whether this voter has the store's stamp while the image lacks it.
    async fn has_missing_stamp<Rt: AsyncRuntime>(&self, target: QuorumNodeId, node: &QuorumNode) -> bool {
        let Some(stamp) = self.missing_stamp() else { return false };
        let from = stamp.offset.0.cast_unsigned() + 1;
        let request = Request::FetchAfter { stamp, from, wait_ms: 0 };
        match self.peers.call::<Rt>(target, node, &request, None, self.peers.timeouts.append).await {
            Ok(Reply::Fetched { end, .. }) => end >= from,
            Ok(Reply::SnapshotNeeded) => true,
            Ok(_) | Err(_) => false,
        }
    }

    /// Publishes the loader's image, unless a reload has yet to reach the store's stamp.
    fn publish(&mut self, image: Arc<MetadataImage>) {
        if self.suspended.is_some() && self.missing_stamp().is_some() {
            return;
        }
        if let Some(loader) = self.suspended.take() {
            self.loader = loader;
            self.loader.install_snapshot(image.clone());
        }
        self.image.send_replace(image);
    }

    /// Learns the cluster id and the current voters from a node.
    async fn learn<Rt: AsyncRuntime>(&mut self, node_id: NodeId, node: &QuorumNode) -> Result<(), FetchError> {
        let (report, voters) = fetch_report::<Rt>(&self.peers, node_id, node).await.ok_or(FetchError::NoCluster)?;
        let own_cluster_id = *self.peers.cluster_id.read();
        match report.standing {
            Standing::Formed(cluster_id) | Standing::Joined(cluster_id)
                if own_cluster_id == ClusterId::NONE || own_cluster_id == cluster_id =>
            {
                *self.peers.cluster_id.write() = cluster_id;
                self.status.send_modify(|status| status.cluster_id = Some(cluster_id));
                self.listed.extend(voters.into_iter().map(|(id, node)| (id.node_id, node)));
                Ok(())
            }
            _ => Err(FetchError::NoCluster),
        }
    }

    fn apply(&mut self, from: u64, entries: Vec<(u64, Bytes)>, end: u64) -> Result<(), FetchError> {
        let end = i64::try_from(end).map_err(|_| CallError::Unexpected)?;
        self.status.send_if_modified(|status| std::mem::replace(&mut status.end, MetadataOffset(end)).0 != end);
        if entries.is_empty() {
            return Ok(());
        }
        let mut decoded: Vec<(MetadataOffset, Vec<MetadataRecord>)> = Vec::with_capacity(entries.len());
        for ((index, bytes), expected) in entries.into_iter().zip(from..) {
            if index != expected || end <= 0 || index >= end as u64 {
                return Err(CallError::Unexpected.into());
            }
            let records = if bytes.is_empty() { Ok(Vec::new()) } else { decode_records(&bytes) };
            let records = records.map_err(|e| FetchError::Fatal(format!("entry {index}: {e}")))?;
            decoded.push((offset_of(index), records));
        }
        let entries = decoded.iter().map(|(offset, records)| (*offset, records.as_slice()));
        let image = self.loader.apply(entries).map_err(|e| FetchError::Fatal(e.to_string()))?.clone();
        self.publish(image);
        Ok(())
    }

    async fn fetch_snapshot<Rt: AsyncRuntime>(
        &mut self,
        target: QuorumNodeId,
        node: &QuorumNode,
    ) -> Result<(), FetchError> {
        let mut sink = Some(blocking(|| self.snapshots.store().create())?);
        let (mut last, mut offset): (Option<LogIndexId>, u64) = (None, 0);
        loop {
            let request = Request::FetchSnapshot { last, offset };
            let reply = self.peers.call::<Rt>(target, node, &request, None, self.peers.timeouts.snapshot).await?;
            let Reply::SnapshotPart { last: snapshot_last, total, part } = reply else {
                return Err(CallError::Unexpected.into());
            };
            if part.is_empty() || (offset > 0 && snapshot_last != last) {
                return Err(CallError::Unexpected.into());
            }
            last = snapshot_last;
            offset += part.len() as u64;
            let mut writing = sink.take().expect("the sink is put back after every part but the last");
            writing = self.snapshots.blocking::<Rt, _>(move |_| writing.write(&part).map(|()| writing)).await?;
            if offset < total {
                sink = Some(writing);
                continue;
            }
            let read = self.snapshots.blocking::<Rt, _>(move |_| {
                let snapshot = VerifiedSnapshot::verify(writing.finish()?)?;
                read_snapshot(io::BufReader::new(snapshot.body())).map_err(io::Error::other)
            });
            let image = Arc::new(read.await?);
            if image.offset > self.loader.image().offset {
                // The voter may have restarted with another disk since it checked the stamp.
                let history = image.cluster.history();
                if self.stamp().is_some_and(|stamp| !continues(history, stamp)) {
                    return Err(self.forked(target.node_id, history.stamp()));
                }
                blocking(|| self.loader.install_snapshot(image.clone()));
                blocking(|| self.publish(image));
            }
            return Ok(());
        }
    }
}
