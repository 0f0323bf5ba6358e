//! Runs an observer on a controller node while its own Raft log receives no updates.
//!
//! An *observer* fetches the committed log from a voter, as a broker does. This node's stored
//! *standing* is `Formed` while it is a voter, and `Joined` while it only knows its cluster.
//! `settle` switches between the two.
//!
//! | this node | gets metadata from |
//! |---|---|
//! | votes, and leads or hears a leader | its own log |
//! | votes, but has heard no leader for [`SILENT`], or its disk hangs | its own log and an observer |
//! | is new to a formed cluster, or was removed from the voters | an observer, until it is added |
//!
//! Both sources deliver the same committed log ([`publication`](super::publication)), so they can
//! run side by side for any length of time.
//!
//! # Joining and leaving the voters
//!
//! The metadata lists the voters ([`voters`](super::voters)). A node is **removed** when its newest
//! image, from either source, lacks its directory id. It needs the observer for that, because the
//! leader does not replicate the removal to it.
//!
//! A node is **added** when both that image and its own applied log list it, and the log is up to
//! date: a leader replicates to it, or it has reached the end that the observer's first fetch
//! reported. Receiving Raft messages is not enough. The leader may die before the membership entry
//! commits, and its successor may lack the entry and never contact this node. The log must be up to
//! date because a removed voter's old log still lists it.
//!
//! The result is stored ([`formation`](super::formation)), but votes are granted by Raft's rules
//! alone. A new voter that refused to vote could block the very change that adds it.
//!
//! # When a node does not campaign
//!
//! A removed node's log lists it as a voter forever, so it would request votes forever. So it does
//! not campaign while its image shows it as removed and is at or beyond its log end: that image
//! supersedes every membership in the log. A log that extends past the image may hold an entry that
//! adds the node again and is not known to be committed. This might be the only live node with that
//! entry, so it must campaign.

use super::divergence::Divergence;
use super::formation::Standing;
use super::formation_task::FormationHandle;
use super::membership::votes;
use super::observer::{MetadataObserver, ObserverConfig};
use super::publication::Publication;
use super::snapshot_store::SnapshotStore;
use super::transport::QuorumTransport;
use crate::control_runtime::until_tick;
use crate::ids::{ClusterId, MetadataOffset};
use crate::image::MetadataImage;
use openraft::AsyncRuntime;
use openraft::async_runtime::{Select2, Select3};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// A voter that has heard no leader for this long may have been removed, or be cut off from the
/// leader only. It is longer than a heartbeat interval (40 ms) and an election.
pub(crate) const SILENT: Duration = Duration::from_secs(1);
/// The poll interval while forming or observing.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The poll interval while this node's own log is up to date.
const HEALTHY_POLL: Duration = Duration::from_millis(100);

pub(crate) struct Standby {
    pub(crate) formation: FormationHandle,
    /// The observer's settings. The cluster id is filled in once it is known.
    pub(crate) observer: ObserverConfig,
    pub(crate) transport: Arc<dyn QuorumTransport>,
    pub(crate) snapshots: Arc<dyn SnapshotStore>,
    pub(crate) publication: Arc<Publication>,
    /// The image of this node's own log.
    pub(crate) applied: watch::Receiver<Arc<MetadataImage>>,
    /// Set to make the observer switch voters.
    pub(crate) should_switch_voter: Arc<AtomicBool>,
    pub(crate) divergence: Arc<Divergence>,
    /// Whether this node's log receives updates.
    pub(crate) receives_updates: Box<dyn Fn() -> bool + Send + Sync>,
    /// The last entry of its own log, committed or not.
    pub(crate) log_end: Box<dyn Fn() -> MetadataOffset + Send + Sync>,
    /// Whether this node may campaign, after an election timeout (`lease`) or early.
    pub(crate) may_campaign: Arc<AtomicBool>,
}

impl Standby {
    /// Runs an observer whenever one is needed, until `stop` or until the observer fails. No
    /// observer outlives this call.
    pub(crate) async fn run<Rt: AsyncRuntime>(self, stop: CancellationToken) -> Result<(), String> {
        loop {
            let cluster_id =
                match Rt::select2(Box::pin(stop.cancelled()), Box::pin(self.until_log_gets_no_updates::<Rt>())).await {
                    Select2::First(()) => return Ok(()),
                    Select2::Second(cluster_id) => cluster_id,
                };
            let config = ObserverConfig { cluster_id: Some(cluster_id), ..self.observer.clone() };
            let from = self.publication.image().borrow().clone();
            let publishers = vec![self.publication.clone() as _];
            let observer = MetadataObserver::<Rt>::start_reporting(
                config,
                self.transport.clone(),
                self.snapshots.clone(),
                from,
                publishers,
                self.divergence.clone(),
            );
            let mut status = observer.status();
            let failed = async {
                let failed = status.wait_for(|s| s.failure.is_some()).await;
                let why = failed.ok().and_then(|s| s.failure.clone());
                why.unwrap_or_else(|| "the observer's task has ended".to_owned())
            };
            let updated = Box::pin(self.until_caught_up(&observer));
            let outcome = match Rt::select3(Box::pin(stop.cancelled()), Box::pin(failed), updated).await {
                Select3::First(()) => Some(Ok(())),
                Select3::Second(why) => Some(Err(why)),
                Select3::Third(()) => None,
            };
            self.may_campaign.store(true, Ordering::Relaxed);
            observer.stop().await;
            if let Some(outcome) = outcome {
                return outcome;
            }
        }
    }

    /// Waits until the cluster id is known and this node's log receives no updates.
    async fn until_log_gets_no_updates<Rt: AsyncRuntime>(&self) -> ClusterId {
        loop {
            match self.formation.standing() {
                Standing::Joined(cluster_id) => return cluster_id,
                Standing::Formed(cluster_id) if !(self.receives_updates)() => return cluster_id,
                Standing::Formed(_) => Rt::sleep(until_tick(HEALTHY_POLL)).await,
                Standing::Empty | Standing::Prepared(_) => Rt::sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Waits until this node is a voter and its log has caught up with the observer.
    async fn until_caught_up<Rt: AsyncRuntime>(&self, observer: &MetadataObserver<Rt>) {
        let me = self.observer.me;
        // The end of the log, as the first successful fetch reported it.
        let mut end = None;
        loop {
            Rt::sleep(POLL_INTERVAL).await;
            if self.should_switch_voter.swap(false, Ordering::Relaxed) {
                observer.switch_voter();
            }
            let status = observer.status().borrow().clone();
            end = end.or((status.end.0 > 0).then_some(status.end.0));
            let applied = self.applied.borrow().clone();
            let published = self.publication.image().borrow().clone();
            let is_out = !published.cluster.voters().is_empty() && !votes(&published, me);
            self.may_campaign.store(!is_out || (self.log_end)() > published.offset, Ordering::Relaxed);
            match self.formation.standing() {
                Standing::Formed(_) if is_out => {
                    tracing::info!("this node is no longer a voter of the metadata quorum; continuing as an observer");
                    self.formation.settle(false).await;
                }
                Standing::Formed(_) if (self.receives_updates)() && applied.offset >= observer.image().offset => return,
                Standing::Joined(_)
                    if votes(&published, me)
                        && votes(&applied, me)
                        && ((self.receives_updates)() || end.is_some_and(|end| applied.offset.0 + 1 >= end)) =>
                {
                    tracing::info!("this node has caught up and is a voter of the metadata quorum");
                    self.formation.settle(true).await;
                }
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{ClusterId, DirectoryId, NodeId, QuorumNodeId};
    use crate::quorum::formation::Report;
    use crate::quorum::formation_task::FormationStatus;
    use crate::quorum::{MemorySnapshots, QuorumNode, StorageExecution, TokioRuntime, TransportError};
    use bytes::Bytes;
    use futures_util::FutureExt;
    use futures_util::future::BoxFuture;
    use std::collections::BTreeMap;
    use std::future::pending;

    /// A transport whose calls hang or, if `deadly`, panic.
    struct Silent {
        deadly: bool,
        waiting: watch::Sender<usize>,
    }

    struct Call<'a>(&'a watch::Sender<usize>);

    impl Drop for Call<'_> {
        fn drop(&mut self) {
            self.0.send_modify(|waiting| *waiting -= 1);
        }
    }

    impl QuorumTransport for Silent {
        fn call<'a>(&'a self, _: NodeId, _: &'a QuorumNode, _: Bytes) -> BoxFuture<'a, Result<Bytes, TransportError>> {
            async move {
                assert!(!self.deadly, "planted");
                self.waiting.send_modify(|waiting| *waiting += 1);
                let _call = Call(&self.waiting);
                pending().await
            }
            .boxed()
        }
    }

    /// A standby that knows its cluster, and what must outlive it.
    fn joined(silent: Arc<Silent>) -> (Standby, (watch::Sender<FormationStatus>, watch::Sender<Arc<MetadataImage>>)) {
        let me = QuorumNodeId { node_id: NodeId(1), directory_id: DirectoryId::random() };
        let standing = Standing::Joined(ClusterId::random());
        let status = FormationStatus { report: Report { id: me, standing }, why: String::new() };
        let (formation_tx, formation) = watch::channel(status);
        let (applied_tx, applied) = watch::channel(MetadataImage::empty());
        let voters = BTreeMap::from([(NodeId(2), QuorumNode::default())]);
        let mut observer = ObserverConfig::new(me, voters, None);
        observer.execution = StorageExecution::Inline;
        let snapshots = Arc::new(MemorySnapshots::default());
        let publication = Publication::new(Vec::new());
        let formation = FormationHandle::idle(formation);
        let (receives_updates, log_end) = (Box::new(|| true), Box::new(|| MetadataOffset(0)));
        let should_switch_voter = Arc::default();
        let standby = Standby {
            formation,
            observer,
            transport: silent,
            snapshots,
            publication,
            applied,
            should_switch_voter,
            divergence: Arc::default(),
            receives_updates,
            log_end,
            may_campaign: Arc::default(),
        };
        (standby, (formation_tx, applied_tx))
    }

    #[tokio::test(start_paused = true)]
    async fn a_panicked_observer_does_not_count_as_caught_up() {
        let (standby, _sources) = joined(Arc::new(Silent { deadly: true, waiting: watch::Sender::new(0) }));
        let outcome = standby.run::<TokioRuntime>(CancellationToken::new()).await;
        assert_eq!(outcome, Err("the observer's task has ended".to_owned()));
    }

    #[tokio::test(start_paused = true)]
    async fn stopping_a_standby_stops_its_observer() {
        let silent = Arc::new(Silent { deadly: false, waiting: watch::Sender::new(0) });
        let (standby, _sources) = joined(silent.clone());
        let stop = CancellationToken::new();
        let mut waiting = silent.waiting.subscribe();
        let asked = async {
            waiting.wait_for(|waiting| *waiting == 1).await.expect("the sender is here");
            stop.cancel();
        };
        // On one thread, an observer that was not awaited would still be running at the assertion.
        let (outcome, ()) = tokio::join!(standby.run::<TokioRuntime>(stop.clone()), asked);
        assert_eq!((outcome, *silent.waiting.borrow()), (Ok(()), 0), "the observer still asks");
    }

    #[tokio::test(start_paused = true)]
    async fn a_standby_without_a_cluster_can_be_stopped() {
        let (standby, (formation, _applied)) =
            joined(Arc::new(Silent { deadly: true, waiting: watch::Sender::new(0) }));
        formation.send_modify(|status| status.report.standing = Standing::Empty);
        let stop = CancellationToken::new();
        stop.cancel();
        assert_eq!(standby.run::<TokioRuntime>(stop).await, Ok(()));
    }
}
