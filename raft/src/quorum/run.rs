//! One run of a voter: Raft and its background tasks, from opening the metadata log to closing it.
//!
//! The *lease* is the time after a majority's response in which no other leader can be elected
//! (`lease`). A node's *standing* says whether it has joined a cluster (`formation`). The *standby*
//! fetches metadata from other voters while this log gets none, and the *guard* refuses the
//! requests that a rolled-back disk makes unsafe (`rollback_guard`).
//!
//! [`Run::start`] builds the parts and spawns each task under a supervisor. A task that fails or
//! panics sets [`Leadership::failure`], and the node stops acting as controller. The states of a
//! run are listed in `quorum`, whose handle outlives it.

use super::config::QuorumConfig;
use super::controller_task::{ControllerState, ControllerTask, QUEUE, Submission};
use super::disk_failure::DiskFailure;
use super::election_backoff::ElectionBackoff;
use super::error::{LeaderHint, QuorumError};
use super::formation::{Formation, Standing};
use super::formation_task::FormationTask;
use super::joint_consensus::{VoterChangeLock, finish_changes};
use super::lease::{Lease, LeaseBasis};
use super::log_store::{LogStore, meta};
use super::network::{Network, Peers};
use super::publication::Publication;
use super::raft_handle::Raft;
use super::restart_poll::RestartPoll;
use super::rollback_guard::RollbackGuard;
use super::service::Service;
use super::snapshot_store::SnapshotStore;
use super::standby::{SILENT, Standby};
use super::state_machine::{Snapshots, StateMachine, offset_of};
use super::status::Leadership;
use super::storage::{MetaKey, QuorumStorage, QuorumStorageError, SavedState};
use super::storage_thread::StorageThread;
use super::transport::QuorumTransport;
use super::types::{QuorumNode, TypeConfig};
use crate::control_runtime::until_tick;
use crate::controller::Controller;
use crate::delta::MetadataLoader;
use crate::ids::{ClusterId, MetadataOffset, QuorumNodeId};
use crate::image::MetadataImage;
use futures_util::FutureExt;
use openraft::async_runtime::{Instant as _, Select2, Select3, WatchReceiver as _};
use openraft::{AsyncRuntime, RaftMetrics, ServerState};
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::future::pending;
use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// A disk counts as hung when one operation takes this long, and the node starts fetching metadata
/// as an observer. It is shorter than the stall that moves partition leaderships, so the node
/// learns of that move at once. If the disk is merely slow, the cost is a few fetches from another
/// voter.
pub(super) const DISK_HUNG_AFTER: Duration = Duration::from_millis(500);
/// The interval between checks of a disk that has a pending operation.
const DISK_CHECK: Duration = Duration::from_millis(50);

/// The state that outlives a run.
#[derive(Clone)]
pub(super) struct VoterContext {
    pub(super) config: QuorumConfig,
    pub(super) snapshots: Arc<dyn SnapshotStore>,
    pub(super) transport: Arc<dyn QuorumTransport>,
    pub(super) publication: Arc<Publication>,
    pub(super) leadership: watch::Sender<Leadership>,
    pub(super) poll: Arc<Mutex<RestartPoll>>,
}

/// Raft and its tasks, from opening the log to closing it.
pub(super) struct Run<Rt: AsyncRuntime> {
    pub(super) service: Service<Rt>,
    pub(super) submissions: mpsc::Sender<Submission>,
    pub(super) disk: DiskFailure,
    pub(super) stop: CancellationToken,
    pub(super) tasks: Mutex<Vec<Rt::JoinHandle<()>>>,
    /// The last term in which this node started a leadership transfer.
    pub(super) transfer_term: watch::Sender<Option<u64>>,
    pub(super) early_candidacy: Mutex<Option<EarlyCandidacy<Rt>>>,
    /// Held during a voter change.
    pub(super) voter_change_lock: VoterChangeLock,
    /// Set to make the standby observer switch voters.
    pub(super) should_switch_voter: Arc<AtomicBool>,
    /// Whether this node may campaign. `standby` clears it after the node's removal.
    pub(super) may_campaign: Arc<AtomicBool>,
    /// The last term in which an early candidacy was logged. An isolated voter repeats it often.
    pub(super) logged_candidacy_term: AtomicU64,
}

/// An early candidacy to replace a failed leader. Its time may have passed.
pub(super) struct EarlyCandidacy<Rt: AsyncRuntime> {
    pub(super) at: Instant,
    pub(super) task: Rt::JoinHandle<()>,
}

impl<Rt: AsyncRuntime> Run<Rt> {
    pub(super) async fn start(
        context: VoterContext,
        storage: Box<dyn QuorumStorage>,
        controller: Controller,
    ) -> Result<Self, QuorumError> {
        let VoterContext { config, snapshots, transport, publication, leadership, poll } = context;
        let raft_config = Arc::new(config.openraft()?);
        let disk = DiskFailure::default();
        let (log, saved) = LogStore::<Rt>::open(storage, config.execution, disk.clone()).await?;
        let standing = standing(&saved)?;
        let run_snapshots =
            Snapshots::open(snapshots.clone(), config.execution, disk.clone()).map_err(|e| match e.kind() {
                // A retry cannot fix this.
                io::ErrorKind::InvalidData => QuorumStorageError::Corrupt(e.to_string()).into(),
                _ => QuorumError::Snapshot(e.to_string()),
            })?;
        let lease = Lease::new(&config);
        let peers = Arc::new(Peers {
            me: config.me,
            transport: transport.clone(),
            cluster_id: RwLock::new(standing.cluster_id().unwrap_or(ClusterId::NONE)),
            timeouts: config.timeouts(),
            sessions: AtomicU64::new(0),
            // A node that has never voted has granted no lease.
            may_vote: AtomicBool::new(!saved.meta.contains_key(&MetaKey::Vote)),
            backoff: Mutex::new(ElectionBackoff::new(lease.length)),
            stalls: Mutex::default(),
        });
        let (image_tx, image) = watch::channel(MetadataImage::empty());
        let mut loader = MetadataLoader::new(MetadataImage::empty());
        loader.add_publisher(publication.clone());
        let machine = StateMachine::<Rt>::new(loader, run_snapshots.clone(), image_tx);
        let stop = CancellationToken::new();
        let guard = Arc::new(RollbackGuard {
            peers: peers.clone(),
            log: log.clone(),
            applied: image.clone(),
            published: publication.image(),
            leadership: leadership.subscribe(),
            poll,
            divergence: Arc::default(),
            leader: Default::default(),
            covering: Mutex::default(),
        });
        let network = Network::<Rt>::new(guard.clone(), stop.clone());
        let raft = Raft::<Rt>::new(config.me, raft_config, network, log.clone(), machine)
            .await
            .map_err(|e| QuorumError::Stopped(e.to_string()))?;
        let polled =
            if guard.lineage().has_term_ids() { other_voters(&raft, config.me).await? } else { BTreeMap::new() };
        guard.poll.lock().begin(polled.keys().copied());
        let formation = Formation::new(config.me, config.voters.clone(), standing, config.new_cluster_id);
        let voters = config.voters.clone();
        let times = (config.formation_retry, config.formation_patience);
        let (forming, formation) =
            FormationTask::new(formation, voters, peers.clone(), log.clone(), raft.clone(), times);
        // There is no other writer, because the previous run's tasks have ended.
        leadership.send_replace(Leadership::default());
        let (voter_change_lock, should_switch_voter) = (VoterChangeLock::default(), Arc::<AtomicBool>::default());
        let may_campaign = Arc::new(AtomicBool::new(true));
        let standby = Standby {
            formation: formation.clone(),
            observer: config.observer(),
            transport,
            snapshots,
            publication,
            applied: image.clone(),
            should_switch_voter: should_switch_voter.clone(),
            divergence: guard.divergence.clone(),
            receives_updates: receives_updates(peers.clone(), raft.clone(), log.storage().clone()),
            log_end: log_end(&raft),
            may_campaign: may_campaign.clone(),
        };
        let (submissions, queue) = mpsc::channel(QUEUE);
        let controller_task = ControllerTask::<Rt> {
            raft: raft.clone(),
            peers: peers.clone(),
            voter_change_lock: voter_change_lock.clone(),
            image,
            leadership: leadership.subscribe(),
            queue,
            deferred: Default::default(),
            controller,
            tick: config.controller_tick,
            wall_clock: config.wall_clock,
            stop: stop.clone(),
            began: openraft::async_runtime::Instant::now(),
            state: ControllerState::Lost,
        };
        let transfer_term = watch::Sender::new(None);
        let watching = watch_leadership(raft.clone(), lease, transfer_term.subscribe(), leadership.clone());
        let voting = vote_after::<Rt>(lease.length, peers.clone());
        let disk_watch = watch_disk::<Rt>(log.storage().clone(), raft.clone(), config.disk_stall_max);
        let finishing = finish_changes::<Rt>(raft.clone(), leadership.subscribe(), voter_change_lock.clone());
        let polling = guard.clone().run_poll(polled);
        let tasks = vec![
            Rt::spawn(supervise("restart poll", until::<Rt>(stop.clone(), polling), leadership.clone())),
            Rt::spawn(supervise("formation", until::<Rt>(stop.clone(), forming.run()), leadership.clone())),
            Rt::spawn(supervise("standby", standby.run::<Rt>(stop.clone()), leadership.clone())),
            Rt::spawn(supervise("leadership", until::<Rt>(stop.clone(), watching), leadership.clone())),
            Rt::spawn(supervise(
                "lease",
                until::<Rt>(stop.clone(), lease.keep(raft.clone(), peers.clone(), may_campaign.clone())),
                leadership.clone(),
            )),
            Rt::spawn(supervise("voting", until::<Rt>(stop.clone(), voting), leadership.clone())),
            Rt::spawn(supervise("disk", until::<Rt>(stop.clone(), disk_watch), leadership.clone())),
            Rt::spawn(supervise("voters", until::<Rt>(stop.clone(), finishing), leadership.clone())),
            Rt::spawn(supervise("controller", controller_task.run().map(Ok), leadership)),
        ];
        let service = Service::new(guard, raft, run_snapshots, formation);
        Ok(Self {
            service,
            submissions,
            disk,
            stop,
            tasks: Mutex::new(tasks),
            transfer_term,
            early_candidacy: Mutex::new(None),
            voter_change_lock,
            should_switch_voter,
            may_campaign,
            logged_candidacy_term: AtomicU64::new(0),
        })
    }
}

/// The latest voters in the log, committed or not, except `me`.
async fn other_voters<Rt: AsyncRuntime>(
    raft: &Raft<Rt>,
    me: QuorumNodeId,
) -> Result<BTreeMap<QuorumNodeId, QuorumNode>, QuorumError> {
    let membership = raft.with_raft_state(|state| state.membership_state.effective().membership().clone()).await;
    let membership = membership.map_err(|e| QuorumError::Stopped(e.to_string()))?;
    let others = membership.voter_ids().filter(|id| *id != me);
    Ok(others.map(|id| (id, membership.get_node(&id).cloned().unwrap_or_default())).collect())
}

/// Whether this node's log receives updates: it leads or has heard a leader recently, and its disk
/// is not hung.
fn receives_updates<Rt: AsyncRuntime>(
    peers: Arc<Peers>,
    raft: Raft<Rt>,
    storage: StorageThread,
) -> Box<dyn Fn() -> bool + Send + Sync> {
    let began = Instant::now();
    Box::new(move || {
        let heard = peers.backoff.lock().heard().map_or(began, |(_, at)| at);
        storage.stalled_for() <= DISK_HUNG_AFTER && (heard.elapsed() < SILENT || raft.is_leader())
    })
}

fn log_end<Rt: AsyncRuntime>(raft: &Raft<Rt>) -> Box<dyn Fn() -> MetadataOffset + Send + Sync> {
    let metrics = raft.metrics();
    Box::new(move || offset_of(metrics.borrow_watched().last_log_index.unwrap_or_default()))
}

/// Enables voting once any lease granted before this run has expired.
async fn vote_after<Rt: AsyncRuntime>(lease: Duration, peers: Arc<Peers>) -> Result<(), String> {
    Rt::sleep(lease).await;
    peers.may_vote.store(true, Ordering::Release);
    Ok(())
}

/// Returns when the leader's disk stalls. Such a leader still commits what a majority of the others
/// has written, but cannot even vote for a successor, so it must step down. A follower's disk
/// delays no other voter (its broker fetches from the others: `MetadataQuorum::disk_stall`), and a
/// single voter has no successor.
async fn watch_disk<Rt: AsyncRuntime>(
    storage: StorageThread,
    raft: Raft<Rt>,
    stall_max: Duration,
) -> Result<(), String> {
    let metrics = raft.metrics();
    drop(raft);
    let mut was_too_long = false;
    loop {
        // A write that starts during the longer sleep cannot exceed the limit before it ends.
        let interval = if storage.stalled_for().is_zero() { DISK_CHECK.max(stall_max * 2 / 3) } else { DISK_CHECK };
        Rt::sleep(until_tick(interval)).await;
        let stalled = storage.stalled_for();
        // Require two checks in a row: after a process pause, a write only appears to be stalled.
        if !std::mem::replace(&mut was_too_long, stalled > stall_max) || stalled <= stall_max {
            continue;
        }
        let leads_others = {
            let metrics = metrics.borrow_watched();
            metrics.state == ServerState::Leader && metrics.membership_config.voter_ids().count() > 1
        };
        if leads_others {
            let why = format!("its disk is stalled: a write has been pending for {stalled:?}");
            let why = QuorumStorageError::Io(why);
            storage.abandon(&why);
            return Err(why.to_string());
        }
    }
}

/// Runs `work` until it ends or the node stops.
pub(super) async fn until<Rt: AsyncRuntime>(
    stop: CancellationToken,
    work: impl Future<Output = Result<(), String>> + Send,
) -> Result<(), String> {
    match Rt::select2(Box::pin(stop.cancelled()), Box::pin(work)).await {
        Select2::First(()) => Ok(()),
        Select2::Second(outcome) => outcome,
    }
}

/// Publishes a task's failure or panic as the quorum's failure on this node. A voter must not
/// remain the active controller after one of its tasks has died.
async fn supervise(
    name: &str,
    work: impl Future<Output = Result<(), String>> + Send,
    leadership: watch::Sender<Leadership>,
) {
    // Unwind safe: nothing of the task is used afterwards.
    match AssertUnwindSafe(work).catch_unwind().await {
        Ok(Ok(())) => {}
        Ok(Err(why)) => fail(&leadership, &why),
        Err(_) => fail(&leadership, &format!("the {name} task panicked")),
    }
}

/// Keeps only the first failure.
fn fail(leadership: &watch::Sender<Leadership>, why: &str) {
    leadership.send_modify(|leadership| {
        (leadership.active, leadership.is_controller) = (false, false);
        leadership.failure.get_or_insert_with(|| why.to_owned());
    });
}

impl SavedState {
    /// Whether this is the log of a voter, which names the other voters.
    pub fn is_of_voter(&self) -> bool {
        matches!(standing(self), Ok(Standing::Formed(_)))
    }
}

/// The stored formation state.
fn standing(saved: &SavedState) -> Result<Standing, QuorumStorageError> {
    let kept: Standing = meta(saved, MetaKey::Formation)?.unwrap_or_default();
    let has_raft_state = saved.log.is_some() || saved.meta.keys().any(|key| *key != MetaKey::Formation);
    match kept {
        // A log without a cluster id: the directory is foreign or incomplete.
        Standing::Empty if has_raft_state => {
            Err(QuorumStorageError::Corrupt("the log exists, but its cluster id is missing".into()))
        }
        // The process ended after Raft's first write, but before it stored `Formed`.
        Standing::Prepared(set) if has_raft_state => Ok(Standing::Formed(set.cluster_id)),
        other => Ok(other),
    }
}

/// Publishes [`Leadership`] from openraft's metrics until Raft stops. Also tracks lease expiry and
/// leadership transfers, which the metrics do not signal.
async fn watch_leadership<Rt: AsyncRuntime>(
    raft: Raft<Rt>,
    lease: Lease,
    mut transfer_term: watch::Receiver<Option<u64>>,
    leadership: watch::Sender<Leadership>,
) -> Result<(), String> {
    let mut metrics = raft.metrics();
    drop(raft);
    // The term in which this leader resigned for lack of a majority, and when. Only for logging.
    let mut waiting: Option<(u64, Rt::Instant)> = None;
    loop {
        let (mut now, basis) = {
            let metrics = metrics.borrow_and_update();
            (leadership_of(&metrics), lease.basis(&metrics))
        };
        let at = Rt::Instant::now();
        let ends = match basis {
            LeaseBasis::Acknowledged(acknowledged) => {
                [lease.length, lease.resign_after()].map(|length| acknowledged + length)
            }
            LeaseBasis::Absent | LeaseBasis::SoleVoter => [at; 2],
        };
        let is_transferring = *transfer_term.borrow_and_update() == Some(now.term);
        // `entitled` is false if this leader cannot be the controller at all. Otherwise it is
        // active until the first of `ends`, and keeps its soft state until the second.
        let entitled = now.active && basis != LeaseBasis::Absent && !is_transferring;
        [now.active, now.is_controller] = ends.map(|end| entitled && (basis == LeaseBasis::SoleVoter || at < end));
        let before = leadership.borrow().clone();
        if before.active && !now.active && now.is_controller {
            tracing::debug!(term = now.term, "the quorum leader's lease expired; pausing the controller");
        }
        match waiting {
            Some((term, since)) if !entitled || now.active || term != now.term => {
                let (waited, again) = (at - since, now.active && term == now.term);
                tracing::info!(term, ?waited, again, "the quorum leader stopped waiting for a majority");
                waiting = None;
            }
            None if entitled && !now.is_controller && before.is_controller && before.term == now.term => {
                let within = lease.resign_after();
                tracing::warn!(
                    term = now.term,
                    ?within,
                    "no response from a majority of the voters within the leader's lease; resigning as active \
                     controller"
                );
                waiting = Some((now.term, at));
            }
            _ => {}
        }
        let next = match basis {
            LeaseBasis::Acknowledged(_) => ends.into_iter().find(|end| entitled && at < *end),
            LeaseBasis::Absent | LeaseBasis::SoleVoter => None,
        };
        leadership.send_if_modified(|old| {
            if old.failure.is_some() {
                // One of our tasks has failed, which openraft does not know.
                now.failure.clone_from(&old.failure);
                (now.active, now.is_controller) = (false, false);
            }
            let changed = *old != now;
            if changed {
                *old = now;
            }
            changed
        });
        let over = async {
            match next {
                Some(end) => Rt::sleep_until(end).await,
                None => pending().await,
            }
        };
        let (metrics, transfer_term) = (Box::pin(metrics.changed()), Box::pin(transfer_term.changed()));
        match Rt::select3(metrics, transfer_term, Box::pin(over)).await {
            Select3::First(Ok(())) | Select3::Second(Ok(())) | Select3::Third(()) => {}
            Select3::First(Err(_)) | Select3::Second(Err(_)) => return Err("it was stopped".to_owned()),
        }
    }
}

/// The leadership according to openraft, without regard to the lease.
fn leadership_of<Rt: AsyncRuntime>(metrics: &RaftMetrics<TypeConfig<Rt>>) -> Leadership {
    let membership = metrics.membership_config.membership();
    let hint = |id: QuorumNodeId| LeaderHint { id, node: membership.get_node(&id).cloned().unwrap_or_default() };
    let applied_term = metrics.last_applied.map(|id| id.leader_id.term);
    let failure = metrics.running_state.as_ref().err().map(ToString::to_string);
    let active =
        failure.is_none() && metrics.state == ServerState::Leader && applied_term == Some(metrics.current_term);
    Leadership {
        term: metrics.current_term,
        leader: metrics.current_leader.map(hint),
        active,
        is_controller: active,
        voters: metrics.membership_config.voter_ids().map(hint).collect(),
        failure,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_voter_resigns_when_its_controller_panics() {
        let (leadership, seen) = watch::channel(Leadership { active: true, ..Leadership::default() });
        let panics = async { panic!("planted") };
        supervise("controller", panics, leadership.clone()).await;
        assert_eq!(seen.borrow().failure.as_deref(), Some("the controller task panicked"));
        assert!(!seen.borrow().active);
        supervise("standby", async { Err("later".to_owned()) }, leadership.clone()).await;
        assert_eq!(seen.borrow().failure.as_deref(), Some("the controller task panicked"), "the first failure stays");
        supervise("formation", async { Ok(()) }, leadership).await;
    }
}
