//! Metadata from outside: how a node that can vote follows while its own log is told nothing.
//!
//! | this node | follows by |
//! |---|---|
//! | votes, and hears a leader or leads | its own log |
//! | votes, and has heard no leader for [`SILENT`], or its disk hangs | its own log, and an observer |
//! | is new to a cluster that is formed, or was removed from its voters | an observer, until it is taken in |
//!
//! The observer asks the other voters, as a broker without a vote does. Both sources tell the same committed log
//! ([`publication`](super::publication)), so it does not matter how long they run side by side.
//!
//! # When it is taken in, and when it is out
//!
//! The metadata themselves say who votes ([`voters`](super::voters)). A node is **out** when the newest image it has, from whichever source, does not name its
//! directory: the entry that removed it was committed, and nobody sends it that entry. It is **taken in** when that image and its own log name it, and the log is known to be up to date: a leader
//! sends it what comes, or it has come as far as the others were when they were asked first. Raft messages alone do not make that sure: the leader that begins to take it in may die before the entry that names it is committed, and the next
//! one may not have that entry and never call here. And the log of a removed voter that starts again still names it: so only a log that is up to date counts.
//!
//! The standing is kept on disk ([`formation`](super::formation)) and decides nothing in Raft: whoever is asked for a vote gives it by Raft's rules alone. (A newcomer that
//! refused could hold up the very change that takes it in.)
//!
//! # Who does not stand for election
//!
//! The log of a node that was removed names it as a voter for ever, and it would ask the others for their votes for ever. So it does not while it is out by metadata that reach at
//! least as far as its own log: whatever that log says of voters is known, and superseded. A log that goes further may hold the entry that takes it in, not known to be
//! committed, and nobody else alive may have that entry: then it has to stand.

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

/// A leader speaks every 40 ms, and another one is elected in less. Whoever has heard none for so long may have been removed, or be cut off from it alone.
pub(crate) const SILENT: Duration = Duration::from_secs(1);
/// Between two looks.
const LOOK: Duration = Duration::from_millis(50);
/// The poll interval while this node's own log is up to date.
const HEALTHY_POLL: Duration = Duration::from_millis(100);

pub(crate) struct Standby {
    pub(crate) formation: FormationHandle,
    /// What to observe with; the cluster is filled in when it is known.
    pub(crate) observer: ObserverConfig,
    pub(crate) transport: Arc<dyn QuorumTransport>,
    pub(crate) snapshots: Arc<dyn SnapshotStore>,
    pub(crate) publication: Arc<Publication>,
    /// What this node's own log has come to.
    pub(crate) applied: watch::Receiver<Arc<MetadataImage>>,
    /// Who is asked has nothing more to tell, and others have.
    pub(crate) another: Arc<AtomicBool>,
    pub(crate) divergence: Arc<Divergence>,
    /// Whether its own log is told what happens.
    pub(crate) is_told: Box<dyn Fn() -> bool + Send + Sync>,
    /// The last entry of its own log, committed or not.
    pub(crate) log_end: Box<dyn Fn() -> MetadataOffset + Send + Sync>,
    /// Lets it stand for election, or not.
    pub(crate) let_stand: Box<dyn Fn(bool) + Send + Sync>,
}

impl Standby {
    /// Follows from outside whenever that is needed, until `stop`; no observer is left when this returns.
    /// An error says why one has failed for good.
    pub(crate) async fn run<Rt: AsyncRuntime>(self, stop: CancellationToken) -> Result<(), String> {
        loop {
            let cluster_id = match Rt::select2(Box::pin(stop.cancelled()), Box::pin(self.until_untold::<Rt>())).await {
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
            let told = Box::pin(self.until_told(&observer));
            let outcome = match Rt::select3(Box::pin(stop.cancelled()), Box::pin(failed), told).await {
                Select3::First(()) => Some(Ok(())),
                Select3::Second(why) => Some(Err(why)),
                Select3::Third(()) => None,
            };
            (self.let_stand)(true);
            observer.stop().await;
            if let Some(outcome) = outcome {
                return outcome;
            }
        }
    }

    /// Until the cluster is known and this node's own log does not tell of it.
    async fn until_untold<Rt: AsyncRuntime>(&self) -> ClusterId {
        loop {
            match self.formation.standing() {
                Standing::Joined(cluster_id) => return cluster_id,
                Standing::Formed(cluster_id) if !(self.is_told)() => return cluster_id,
                Standing::Formed(_) => Rt::sleep(until_tick(HEALTHY_POLL)).await,
                Standing::Empty | Standing::Prepared(_) => Rt::sleep(LOOK).await,
            }
        }
    }

    /// Until this node votes, and its own log tells as much as the others do.
    async fn until_told<Rt: AsyncRuntime>(&self, observer: &MetadataObserver<Rt>) {
        let me = self.observer.me;
        // Where the others' log ended when they were asked first.
        let mut end = None;
        loop {
            Rt::sleep(LOOK).await;
            if self.another.swap(false, Ordering::Relaxed) {
                observer.ask_another();
            }
            let status = observer.status().borrow().clone();
            end = end.or((status.end.0 > 0).then_some(status.end.0));
            let applied = self.applied.borrow().clone();
            let published = self.publication.image().borrow().clone();
            let is_out = !published.cluster.voters().is_empty() && !votes(&published, me);
            (self.let_stand)(!is_out || (self.log_end)() > published.offset);
            match self.formation.standing() {
                Standing::Formed(_) if is_out => {
                    tracing::info!("this node is no longer a voter of the metadata quorum; continuing as an observer");
                    self.formation.settle(false).await;
                }
                Standing::Formed(_) if (self.is_told)() && applied.offset >= observer.image().offset => return,
                Standing::Joined(_)
                    if votes(&published, me)
                        && votes(&applied, me)
                        && ((self.is_told)() || end.is_some_and(|end| applied.offset.0 + 1 >= end)) =>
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

    /// Whoever asks waits for ever, or dies of it.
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
        let (is_told, log_end, let_stand) = (Box::new(|| true), Box::new(|| MetadataOffset(0)), Box::new(|_| ()));
        let another = Arc::default();
        let standby = Standby {
            formation,
            observer,
            transport: silent,
            snapshots,
            publication,
            applied,
            another,
            divergence: Arc::default(),
            is_told,
            log_end,
            let_stand,
        };
        (standby, (formation_tx, applied_tx))
    }

    #[tokio::test(start_paused = true)]
    async fn an_observer_that_panicked_was_taken_for_caught_up() {
        let (standby, _sources) = joined(Arc::new(Silent { deadly: true, waiting: watch::Sender::new(0) }));
        let outcome = standby.run::<TokioRuntime>(CancellationToken::new()).await;
        assert_eq!(outcome, Err("the observer's task has ended".to_owned()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_standby_that_was_stopped_left_its_observer_running() {
        let silent = Arc::new(Silent { deadly: false, waiting: watch::Sender::new(0) });
        let (standby, _sources) = joined(silent.clone());
        let stop = CancellationToken::new();
        let mut waiting = silent.waiting.subscribe();
        let asked = async {
            waiting.wait_for(|waiting| *waiting == 1).await.expect("the sender is here");
            stop.cancel();
        };
        // On one thread: whatever ends only after this must wait for the next await.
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
