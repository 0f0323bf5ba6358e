//! A broker's registration, heartbeats and controlled shutdown.
//!
//! | from | to | when |
//! |---|---|---|
//! | `Starting` | `Registering` | the cluster id is known |
//! | `Registering` | `Fenced` | the controller grants an epoch |
//! | registered | `Fenced` or `Running` | a heartbeat response says so |
//! | registered | `Unheard` | no response arrives for a session timeout |
//! | registered | `Registering` | the epoch is refused or void |
//! | registered | `Leaving`, then `Left` | a stop is requested; the shutdown completes or times out |
//!
//! What the broker may *do* follows from the image, never from this state. A heartbeat response
//! also confirms that the broker may act as a leader, but only once the local image has reached the
//! controller's offset at that response ([`Confirmations`]). A broker that receives no metadata
//! cannot know whether it still leads, even if its heartbeats succeed.
//!
//! If the controller refuses its epoch, the broker registers again, which gives every partition
//! that it leads a new leader epoch. It does the same when its reopened store lacks synced data:
//! the fetch positions that leaders recorded are then wrong, and are refused under the old epoch.
//!
//! A permanent refusal ends the process: a wrong cluster, version or directory, or a node id that
//! another live process holds. The previous process may seem alive for a session timeout, so a node
//! id counts as a duplicate only after both [`DUPLICATE_MIN`] and two session timeouts.

use super::{ChannelError, ControllerChannel, Metadata};
use futures_util::future::BoxFuture;
use rookery_base::stalls::{Kind, Work};
use rookery_peer::{Lane, LocalIdentity};
use rookery_raft::control_runtime::{blocking, until_tick};
use rookery_raft::controller::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, ControllerError, ControllerRequest, ControllerResponse, DiskSpace,
    RegisterBrokerRequest,
};
use rookery_raft::history::Stamp;
use rookery_raft::ids::{BrokerEpoch, ClusterId, MetadataOffset, NodeId, TopicIdPartition};
use rookery_raft::record::Directory;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

/// The state of this broker's lifecycle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BrokerState {
    /// Its cluster is not known yet.
    Starting,
    /// It is requesting a broker epoch from the controller.
    Registering,
    /// Registered, but fenced or still catching up.
    Fenced,
    /// It can lead and serve.
    Running,
    /// Registered, but without a heartbeat response for a session timeout.
    Unheard,
    /// Leadership is being handed over.
    Leaving,
    /// The process may exit.
    Left,
}

impl BrokerState {
    /// A description for operators.
    ///
    /// These are the values of `state` in `/admin/v1/cluster`, so they never change.
    pub fn describe(self) -> &'static str {
        match self {
            BrokerState::Starting => "waiting for the cluster to form",
            BrokerState::Registering => "registering with the controller",
            BrokerState::Fenced => "fenced: catching up with the metadata log",
            BrokerState::Running => "running",
            BrokerState::Unheard => {
                "no controller answers heartbeats: it is fenced by now, or the metadata quorum has no majority"
            }
            BrokerState::Leaving => "handing leadership over",
            BrokerState::Left => "left the cluster",
        }
    }
}

/// This broker's node id and the broker epoch under which it is registered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Registration {
    pub id: NodeId,
    pub epoch: BrokerEpoch,
}

/// The lifecycle's intervals and timeouts.
#[derive(Debug, Clone)]
pub struct LifecycleConfig {
    /// `broker.heartbeat.interval.ms`.
    pub heartbeat: Duration,
    /// `broker.session.timeout.ms`.
    pub session: Duration,
    /// `controlled.shutdown.timeout.ms`.
    pub leave_max: Duration,
}

/// Why this process cannot be a broker of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RegistrationRefused {
    /// Another process holds the node id.
    #[error(
        "node id {0} is used twice: another running process is registered with it; change this node's node.id, or \
         stop the other process; if one is a copy, `rookery restore --new-cluster` makes it a separate cluster"
    )]
    NodeIdUsedTwice(NodeId),
    /// The controller rejects the registration permanently.
    #[error("the controller refuses to register this broker: {0}")]
    Refused(ControllerError),
}

/// The lifecycle's calls into the rest of the node. They run in its task, so they must be short.
pub trait BrokerHooks: Send + Sync + 'static {
    /// The age of the oldest running commit on this broker's disks.
    fn oldest_unfinished_commit(&self) -> Duration;
    /// The free space of the data directory.
    fn disk_space(&self) -> DiskSpace;
    /// The state of this broker's directories now, for a registration.
    fn directories(&self) -> Vec<Directory>;
    /// Replicas that may have lost acknowledged, unsynced records. Called after `directories`.
    fn in_doubt(&self) -> Vec<TopicIdPartition>;
    /// The registration with the `reported` directories is committed, under `epoch`.
    fn registered(&self, epoch: BrokerEpoch, reported: &[Directory]);
    /// Completes when the broker has lost data, and so needs a new epoch.
    fn needs_new_epoch(&self) -> BoxFuture<'_, ()>;
    /// The controller accepted the heartbeat **sent** at this time, and its metadata is applied
    /// here.
    fn confirmed(&self, sent: Instant);
    /// The stamp that each of the `directories` has synced. A stamp identifies a controller
    /// decision and the metadata log before it, so the controller can detect that its log was
    /// rolled back.
    fn stamps(&self) -> Vec<Option<Stamp>> {
        Vec::new()
    }
}

/// Heartbeat responses that wait for the local image to reach the controller's offset.
///
/// Offsets and times both increase along the queue, because a response replaces earlier ones with
/// the same or a higher offset. Responses older than a session confirm nothing and are dropped.
#[derive(Debug)]
struct Confirmations {
    session: Duration,
    waiting: VecDeque<(MetadataOffset, Instant)>,
}

impl Confirmations {
    fn new(session: Duration) -> Self {
        Self { session, waiting: VecDeque::new() }
    }

    /// Records the response to the heartbeat sent at `sent`.
    fn responded(&mut self, sent: Instant, controller_offset: MetadataOffset) {
        while self.waiting.pop_front_if(|(_, earlier)| sent.duration_since(*earlier) > self.session).is_some() {}
        while self.waiting.pop_back_if(|(earlier, _)| *earlier >= controller_offset).is_some() {}
        self.waiting.push_back((controller_offset, sent));
    }

    /// The send time of the newest heartbeat that `local_offset` confirms.
    fn covered(&mut self, local_offset: MetadataOffset) -> Option<Instant> {
        let covered = self.waiting.partition_point(|(controller_offset, _)| *controller_offset <= local_offset);
        self.waiting.drain(..covered).next_back().map(|(_, sent)| sent)
    }

    /// Drops the waiting responses, because the broker is fenced.
    fn withdraw(&mut self) {
        self.waiting.clear();
    }
}

/// An image that stays at one offset behind the controller's for this long is stuck, not just late.
/// If an observer's voter is cut off from the controller, the observer's partitions stall
/// meanwhile.
const STALL_TIMEOUT: Duration = Duration::from_millis(500);

/// The offset at which the local image has been stuck behind the controller's, and since when.
#[derive(Debug, Default)]
struct StallDetector(Option<(MetadataOffset, Instant)>);

impl StallDetector {
    /// Returns `true` once per [`STALL_TIMEOUT`] while the local offset is behind and unchanged.
    fn is_stalled(&mut self, now: Instant, local_offset: MetadataOffset, controller_offset: MetadataOffset) -> bool {
        // The timer restarts whenever the local offset moves, and after each report.
        let since = self.0.and_then(|(at, since)| (at == local_offset).then_some(since));
        let is_stalled =
            controller_offset > local_offset && since.is_some_and(|since| now.duration_since(since) >= STALL_TIMEOUT);
        self.0 =
            (controller_offset > local_offset).then(|| (local_offset, since.filter(|_| !is_stalled).unwrap_or(now)));
        is_stalled
    }
}

/// The task that registers a broker, sends its heartbeats and shuts it down.
pub struct Lifecycle {
    config: LifecycleConfig,
    metadata: Arc<dyn Metadata>,
    channel: ControllerChannel,
    identity: LocalIdentity,
    /// The fixed fields of a registration.
    template: RegisterBrokerRequest,
    hooks: Arc<dyn BrokerHooks>,
    state: watch::Sender<BrokerState>,
    registration: watch::Sender<Option<Registration>>,
}

const RETRY: Duration = Duration::from_millis(100);
const WARN_EVERY: Duration = Duration::from_secs(5);
const DUPLICATE_MIN: Duration = Duration::from_secs(8);

impl Lifecycle {
    /// Starts in [`BrokerState::Starting`].
    pub fn new(
        config: LifecycleConfig,
        metadata: Arc<dyn Metadata>,
        channel: ControllerChannel,
        identity: LocalIdentity,
        template: RegisterBrokerRequest,
        registration: watch::Sender<Option<Registration>>,
        hooks: Arc<dyn BrokerHooks>,
    ) -> Self {
        Self {
            config,
            metadata,
            channel,
            identity,
            template,
            hooks,
            state: watch::Sender::new(BrokerState::Starting),
            registration,
        }
    }

    /// The key under which `Stalls`, the table of failing work, has the last registration error.
    pub fn registration_work() -> Work {
        Work::new(Kind::Metadata, "register with the controller")
    }

    /// Watches the broker's state.
    pub fn state(&self) -> watch::Receiver<BrokerState> {
        self.state.subscribe()
    }

    /// Runs until `stop`, then does a controlled shutdown. Fails if registration is refused for
    /// good.
    pub fn run(self, stop: CancellationToken) -> BoxFuture<'static, Result<(), RegistrationRefused>> {
        Box::pin(async move {
            let Some(cluster_id) = self.wait_for_cluster(&stop).await else {
                self.enter(BrokerState::Left);
                return Ok(());
            };
            loop {
                self.enter(BrokerState::Registering);
                let Some(registration) = self.register(cluster_id, &stop).await? else { break };
                self.enter(BrokerState::Fenced);
                if self.heartbeat_until_refused(registration, &stop).await {
                    break;
                }
            }
            self.enter(BrokerState::Left);
            Ok(())
        })
    }

    fn enter(&self, state: BrokerState) {
        let changed = self.state.send_if_modified(|now| std::mem::replace(now, state) != state);
        if changed {
            tracing::info!(node = self.template.id.0, state = state.describe(), "broker state changed");
        }
    }

    async fn wait_for_cluster(&self, stop: &CancellationToken) -> Option<ClusterId> {
        loop {
            // Prefer the id in the image, which shows that the controller has formed the cluster.
            // The quorum's id may be known earlier.
            if let Some(id) = self.metadata.image().cluster.cluster_id().or_else(|| self.metadata.cluster_id()) {
                self.identity.set_cluster_id(id);
                return Some(id);
            }
            tokio::select! {
                biased;
                () = sleep(RETRY / 5) => {}
                () = stop.cancelled() => return None,
            }
        }
    }

    async fn register(
        &self,
        cluster_id: ClusterId,
        stop: &CancellationToken,
    ) -> Result<Option<Registration>, RegistrationRefused> {
        let mut warned: Option<Instant> = None;
        // The controller that reports a duplicate, and since when without interruption. The wait
        // restarts with a new controller, which at first takes the previous process for alive.
        let mut duplicate: Option<(Option<NodeId>, Instant)> = None;
        let mut stall = self.channel.stalls().guard(Self::registration_work());
        loop {
            let previous = *self.registration.borrow();
            let directories = blocking(|| self.hooks.directories());
            let request = RegisterBrokerRequest {
                cluster_id,
                directories: directories.clone(),
                in_doubt: blocking(|| self.hooks.in_doubt()),
                previous_epoch: previous.map_or(BrokerEpoch::UNKNOWN, |r| r.epoch),
                ..self.template.clone()
            };
            let request = ControllerRequest::RegisterBroker(request);
            let call = self.channel.send_stamped(Lane::Controller, request, self.hooks.stamps(), self.config.session);
            let reply = tokio::select! {
                biased;
                reply = call => reply.map(|(_, response)| response),
                () = stop.cancelled() => return Ok(None),
            };
            match reply {
                Ok(ControllerResponse::RegisterBroker { epoch }) => {
                    let registration = Registration { id: self.template.id, epoch };
                    self.identity.set_broker_epoch(epoch);
                    // The replicas learn the epoch first, and before the first heartbeat.
                    blocking(|| self.hooks.registered(epoch, &directories));
                    self.registration.send_replace(Some(registration));
                    tracing::info!(node = registration.id.0, epoch = epoch.0, "registered with the controller");
                    return Ok(Some(registration));
                }
                Ok(other) => {
                    duplicate = None;
                    tracing::warn!(?other, "unexpected response to broker registration");
                }
                Err(ChannelError::Refused(
                    error @ (ControllerError::InconsistentClusterId { .. }
                    | ControllerError::InvalidRegistration(_)
                    | ControllerError::UnsupportedVersion(_)),
                )) => return Err(RegistrationRefused::Refused(error)),
                Err(error) => {
                    if let ChannelError::Refused(ControllerError::DuplicateBrokerRegistration(id)) = error {
                        let controller = self.metadata.controller();
                        let streak = duplicate.filter(|(said_by, _)| *said_by == controller);
                        let (_, since) = *duplicate.insert(streak.unwrap_or((controller, Instant::now())));
                        if since.elapsed() > DUPLICATE_MIN.max(self.config.session * 2) {
                            return Err(RegistrationRefused::NodeIdUsedTwice(id));
                        }
                    } else {
                        duplicate = None;
                    }
                    stall.failed(&error);
                    if warned.is_none_or(|at| at.elapsed() > WARN_EVERY) {
                        tracing::warn!(node = self.template.id.0, %error, "cannot register with the controller; retrying");
                        warned = Some(Instant::now());
                    }
                }
            }
            tokio::select! {
                biased;
                () = sleep(RETRY) => {}
                () = stop.cancelled() => return Ok(None),
            }
        }
    }

    /// Sends heartbeats. Returns true when the broker has left, false when its epoch is no longer
    /// known.
    async fn heartbeat_until_refused(&self, registration: Registration, stop: &CancellationToken) -> bool {
        let mut next_beat = Instant::now();
        let mut leave_by: Option<Instant> = None;
        let mut responded = Instant::now();
        let mut confirmations = Confirmations::new(self.config.session);
        let mut detector = StallDetector::default();
        loop {
            tokio::select! {
                biased;
                () = self.hooks.needs_new_epoch(), if leave_by.is_none() => {
                    tracing::warn!(epoch = registration.epoch.0, "this broker needs a new broker epoch after losing data; registering again");
                    return false;
                }
                // Before the timer, which is always ready while heartbeats are slow.
                () = stop.cancelled(), if leave_by.is_none() => {
                    leave_by = Some(Instant::now() + self.config.leave_max);
                    self.enter(BrokerState::Leaving);
                }
                () = sleep_until(next_beat) => next_beat = Instant::now() + until_tick(self.config.heartbeat),
            }
            if leave_by.is_some_and(|at| Instant::now() >= at) {
                tracing::warn!("controlled shutdown timed out before all partition leadership had moved");
                return true;
            }
            let sent = Instant::now();
            match self.beat(registration, leave_by.is_some()).await {
                Ok((controller_offset, reply)) => {
                    responded = Instant::now();
                    if reply.is_fenced {
                        confirmations.withdraw();
                    } else {
                        confirmations.responded(sent, controller_offset);
                    }
                    let local_offset = self.metadata.image().offset;
                    if let Some(sent) = confirmations.covered(local_offset) {
                        self.hooks.confirmed(sent);
                    }
                    if detector.is_stalled(responded, local_offset, controller_offset) {
                        tracing::warn!(
                            here = local_offset.0,
                            there = controller_offset.0,
                            "this node's metadata is behind the controller's and is not advancing"
                        );
                        self.metadata.report_stalled_image();
                    }
                    match (leave_by, reply) {
                        (Some(_), BrokerHeartbeatResponse { should_shut_down: true, .. }) => return true,
                        (Some(_), _) => {}
                        (None, BrokerHeartbeatResponse { is_fenced: true, .. }) => self.enter(BrokerState::Fenced),
                        (None, _) => self.enter(BrokerState::Running),
                    }
                }
                Err(ChannelError::Refused(
                    error @ (ControllerError::StaleBrokerEpoch { .. } | ControllerError::BrokerIdNotRegistered(_)),
                )) => {
                    if leave_by.is_some() {
                        return true;
                    }
                    tracing::warn!(%error, "this broker's epoch is stale; registering again");
                    return false;
                }
                // The quorum lacks metadata that this broker has. A registration reports that.
                Err(ChannelError::Refused(ControllerError::NotReady(_)))
                    if responded.elapsed() > self.config.session =>
                {
                    return leave_by.is_some();
                }
                Err(error) => {
                    tracing::debug!(%error, "heartbeat");
                    if leave_by.is_none() && responded.elapsed() > self.config.session {
                        self.enter(BrokerState::Unheard);
                    }
                }
            }
        }
    }

    /// Sends one heartbeat. Returns the controller's applied offset and its response.
    async fn beat(
        &self,
        at: Registration,
        leaving: bool,
    ) -> Result<(MetadataOffset, BrokerHeartbeatResponse), ChannelError> {
        let request = ControllerRequest::BrokerHeartbeat(BrokerHeartbeatRequest {
            id: at.id,
            epoch: at.epoch,
            applied_offset: self.metadata.image().offset,
            want_fence: false,
            want_shutdown: leaving,
            oldest_unfinished_commit: self.hooks.oldest_unfinished_commit(),
            disk_space: self.hooks.disk_space(),
        });
        // A heartbeat that is late is worth less than the next one.
        let patience = self.config.session / 3;
        let call = self.channel.send_stamped(Lane::Heartbeat, request, self.hooks.stamps(), patience);
        match timeout(patience, call).await {
            Ok(Ok((controller_offset, ControllerResponse::BrokerHeartbeat(reply)))) => Ok((controller_offset, reply)),
            Ok(Ok((_, other))) => {
                Err(ChannelError::TimedOut(format!("unexpected heartbeat response from the controller: {other:?}")))
            }
            Ok(Err(error)) => Err(error),
            Err(_) => Err(ChannelError::TimedOut("no response to a heartbeat".to_owned())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The broker may have lost its leaderships in entries that it has not received.
    #[test]
    fn heartbeats_do_not_confirm_a_leader_that_receives_no_metadata() {
        let (mut confirmations, began) = (Confirmations::new(Duration::from_secs(3)), Instant::now());
        let at = |n: u64| began + Duration::from_millis(100 * n);
        confirmations.responded(at(1), MetadataOffset(7));
        assert_eq!(confirmations.covered(MetadataOffset(7)), Some(at(1)));
        assert_eq!(confirmations.covered(MetadataOffset(7)), None, "once");
        confirmations.responded(at(2), MetadataOffset(8));
        confirmations.responded(at(3), MetadataOffset(8));
        confirmations.responded(at(4), MetadataOffset(9));
        assert_eq!(confirmations.covered(MetadataOffset(7)), None, "the fence may be entry 8");
        assert_eq!(confirmations.covered(MetadataOffset(8)), Some(at(3)));
        assert_eq!(confirmations.covered(MetadataOffset(12)), Some(at(4)));
        confirmations.responded(at(5), MetadataOffset(13));
        confirmations.withdraw();
        assert_eq!(confirmations.covered(MetadataOffset(13)), None);
    }

    #[test]
    fn an_image_stands_still_only_where_the_controllers_goes_on() {
        let (mut detector, began) = (StallDetector::default(), Instant::now());
        let mut is_stalled = |step: u32, local_offset, controller_offset| {
            detector.is_stalled(
                began + STALL_TIMEOUT / 10 * step,
                MetadataOffset(local_offset),
                MetadataOffset(controller_offset),
            )
        };
        assert!(!(0..50).any(|n| is_stalled(n, 7, 7)), "nothing new");
        assert!(!(50..60).any(|n| is_stalled(n, 7, 8)), "late");
        assert!(!(60..70).any(|n| is_stalled(n, 8, 9)), "late again, at the next entry");
        assert!(is_stalled(70, 8, 9));
        assert!(!(71..80).any(|n| is_stalled(n, 8, 9)), "another voter gets as long");
        assert!(is_stalled(80, 8, 9));
        assert!(!is_stalled(81, 9, 9));
        assert!(!is_stalled(95, 9, 10), "it begins when the controller is seen to be ahead");
    }

    /// A queue of fixed length would drop each response before a lagging image reaches it.
    #[test]
    fn a_leader_that_applies_the_log_late_was_not_confirmed_where_heartbeats_are_frequent() {
        let (mut confirmations, began) = (Confirmations::new(Duration::from_secs(3)), Instant::now());
        let at = |n: i64| began + Duration::from_millis(20 * n as u64);
        for n in 0..1000 {
            confirmations.responded(at(n), MetadataOffset(n));
            let late = n - 125; // 2.5 s
            assert_eq!(confirmations.covered(MetadataOffset(late)), (late >= 0).then(|| at(late)), "{n}");
        }
        (1000..2000).for_each(|n| confirmations.responded(at(n), MetadataOffset(n)));
        assert_eq!(confirmations.waiting.len(), 151, "those of a session");
        (2000..3000).for_each(|n| confirmations.responded(at(n), MetadataOffset(2000)));
        assert_eq!(confirmations.waiting.len(), 1, "where the log stands still, the newest");
        confirmations.responded(at(3000), MetadataOffset(1990)); // a new controller, which has not applied as much yet
        assert_eq!(confirmations.covered(MetadataOffset(1990)), Some(at(3000)));
        assert_eq!(confirmations.covered(MetadataOffset(2000)), None);
    }
}
