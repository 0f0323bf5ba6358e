//! [`Balancer`]: every node's access to the balancer, and the calls between nodes.
//!
//! Changes go to the controller as commands. Polls, status and dry runs can be large, so they have
//! their own connections on the data runtime.

use super::Status;
use super::planner::{Plan, WhatIf};
use super::report::{Poll, Report, Reporter};
use super::task::Active;
use bytes::Bytes;
use parking_lot::Mutex;
use rookery_broker::{ChannelError, ControllerChannel, Metadata};
use rookery_peer::message::{self, refusal, to_bytes};
use rookery_peer::{Lane, PeerError, PeerIdentity, PeerPool, PeerService, ServiceFuture, kind};
use rookery_raft::controller::balancer_control::{BalancerCommand, BalancerResponse, ProposedMove, StopCheck};
use rookery_raft::controller::{
    CommandResponse, ControllerCommand, ControllerError, ControllerRequest, ControllerResponse,
};
use rookery_raft::ids::{MetadataOffset, NodeId};
use rookery_raft::record::FeatureLevel;
use rookery_replica::ReplicaManager;
use rookery_storage::blocking;
use rookery_storage::disk_space::SpaceReading;
use serde::de::DeserializeOwned;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep, timeout};

const REQUEST_BYTES_MAX: usize = 1 << 20;
const POLL_TIMEOUT: Duration = Duration::from_secs(2);
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a status request waits for the loop to see the caller's metadata.
const STATUS_FRESHNESS_WAIT: Duration = Duration::from_millis(500);
const DRY_RUN_TIMEOUT: Duration = Duration::from_secs(25);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// A voter that has been silent for longer does not count towards a majority.
const VOTER_SILENCE_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BalancerError {
    #[error("the balancer is not available yet: upgrade all nodes, then run `rookery cluster finalize-upgrade`")]
    NotFinalized,
    #[error("the balancer is suspended until `rookery quorum recover --finish`")]
    Recovering,
    #[error("broker {0} is not registered")]
    UnknownBroker(NodeId),
    #[error("the plan is stale: {0}")]
    StalePlan(String),
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    Unavailable(String),
}

impl From<ChannelError> for BalancerError {
    fn from(error: ChannelError) -> Self {
        match error {
            ChannelError::Refused(ControllerError::UnsupportedVersion(_)) => Self::NotFinalized,
            ChannelError::Refused(ControllerError::BrokerIdNotRegistered(id)) => Self::UnknownBroker(id),
            ChannelError::Refused(ControllerError::InvalidReplicaAssignment(why)) => Self::StalePlan(why),
            ChannelError::Refused(ControllerError::InvalidRequest(why)) => Self::Invalid(why),
            error => Self::Unavailable(error.to_string()),
        }
    }
}

/// A cheap handle for the balancer's status, dry runs, plans and maintenance, on any node.
#[derive(Clone)]
pub struct Balancer(Arc<Shared>);

struct Shared {
    node: NodeId,
    metadata: Arc<dyn Metadata>,
    channel: ControllerChannel,
    peers: PeerPool,
    reporter: OnceLock<Reporter>,
    /// Held during a report, so that a hanging disk blocks one thread and not one per poll.
    reporting: Mutex<()>,
    active: watch::Sender<Option<Active>>,
}

impl Balancer {
    pub fn new(node: NodeId, metadata: Arc<dyn Metadata>, pool: &PeerPool) -> Self {
        Self(Arc::new(Shared {
            node,
            channel: ControllerChannel::new(node, metadata.clone(), pool.clone()),
            metadata,
            peers: pool.dedicated("balancer"),
            reporter: OnceLock::new(),
            reporting: Mutex::default(),
            active: watch::Sender::new(None),
        }))
    }

    /// Starts to respond to load polls.
    pub fn report_on(&self, replicas: Arc<ReplicaManager>, space: watch::Receiver<SpaceReading>) {
        self.0.reporter.get_or_init(|| Reporter::new(replicas, space));
    }

    /// The active balancer's status. It reflects this node's metadata, unless the balancer is busy
    /// with a long plan.
    pub async fn status(&self) -> Result<Status, BalancerError> {
        self.call_controller(kind::BALANCER_STATUS, to_bytes(&self.0.metadata.image().offset), STATUS_TIMEOUT).await
    }

    /// A dry run for all goals, in any mode.
    pub async fn plan(&self, what_if: WhatIf) -> Result<Plan, BalancerError> {
        self.call_controller(kind::BALANCER_DRY_RUN, to_bytes(&what_if), DRY_RUN_TIMEOUT).await
    }

    /// Queues all of the moves or none, in place of an earlier queue.
    pub async fn apply(&self, moves: Vec<ProposedMove>) -> Result<(), BalancerError> {
        self.command(BalancerCommand::Enqueue(moves)).await.map(drop)
    }

    pub async fn can_stop(&self, broker: NodeId) -> Result<StopCheck, BalancerError> {
        let lagging_voters = self.lagging_voters().await?;
        self.stop_check(BalancerCommand::CanStop { broker, lagging_voters }).await
    }

    /// Puts `broker` into maintenance if `force` is set or the returned check says that it can
    /// stop.
    pub async fn begin_maintenance(
        &self,
        broker: NodeId,
        duration: Duration,
        force: bool,
    ) -> Result<StopCheck, BalancerError> {
        let lagging_voters = self.lagging_voters().await?;
        self.stop_check(BalancerCommand::BeginMaintenance { broker, lagging_voters, duration, force }).await
    }

    pub async fn end_maintenance(&self, broker: NodeId) -> Result<(), BalancerError> {
        self.command(BalancerCommand::EndMaintenance(broker)).await.map(drop)
    }

    pub(super) fn node(&self) -> NodeId {
        self.0.node
    }

    pub(super) fn set_active(&self, active: Option<Active>) {
        self.0.active.send_replace(active);
    }

    pub(super) async fn poll(&self, broker: NodeId, poll: Poll) -> Option<Report> {
        let report = self.request(broker, kind::BALANCER_POLL, to_bytes(&poll), POLL_TIMEOUT).await;
        report.inspect_err(|error| tracing::debug!(broker = broker.0, %error, "no load report")).ok()
    }

    async fn lagging_voters(&self) -> Result<Vec<NodeId>, BalancerError> {
        let applied = self.0.metadata.image().offset;
        // An entry that was committed just now may still be on its way to a healthy voter.
        sleep(RETRY_PAUSE).await;
        let response = self.0.channel.send(ControllerRequest::DescribeQuorum, COMMAND_TIMEOUT).await?;
        let ControllerResponse::DescribeQuorum(quorum) = response else { return Err(unexpected_response()) };
        let voters = quorum.voters.iter();
        let lagging = voters.filter(|v| v.log_end < applied || v.heard.is_some_and(|age| age > VOTER_SILENCE_MAX));
        Ok(lagging.map(|voter| voter.id).collect())
    }

    async fn stop_check(&self, command: BalancerCommand) -> Result<StopCheck, BalancerError> {
        match self.command(command).await? {
            CommandResponse::Balancer(BalancerResponse::StopCheck(check)) => Ok(check),
            _ => Err(unexpected_response()),
        }
    }

    async fn command(&self, command: BalancerCommand) -> Result<CommandResponse, BalancerError> {
        Ok(self.0.channel.command(ControllerCommand::Balancer(command), COMMAND_TIMEOUT).await?)
    }

    /// Repeats a read-only request until the active controller responds, for up to `limit`.
    async fn call_controller<T: DeserializeOwned>(
        &self,
        kind: u16,
        body: Bytes,
        limit: Duration,
    ) -> Result<T, BalancerError> {
        if !self.0.metadata.image().features.is_finalized(FeatureLevel::METADATA_5) {
            return Err(BalancerError::NotFinalized);
        }
        if self.0.metadata.image().cluster.history().is_recovering() {
            return Err(BalancerError::Recovering);
        }
        let began = Instant::now();
        loop {
            let why = match self.0.metadata.controller() {
                Some(node) => match self.request(node, kind, body.clone(), limit.saturating_sub(began.elapsed())).await
                {
                    Ok(response) => return Ok(response),
                    Err(error) => error.to_string(),
                },
                None => "no controller is known".to_owned(),
            };
            if began.elapsed() + RETRY_PAUSE >= limit {
                return Err(BalancerError::Unavailable(format!("no response from the balancer: {why}")));
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn request<T: DeserializeOwned>(
        &self,
        node: NodeId,
        kind: u16,
        body: Bytes,
        limit: Duration,
    ) -> Result<T, PeerError> {
        let response = if node == self.0.node {
            timeout(limit, self.serve(kind, body)).await.map_err(|_| PeerError::TimedOut { node, timeout: limit })??
        } else {
            self.0.peers.call(node, Lane::Replication, kind, vec![body], limit).await?
        };
        decode(&response)
    }

    async fn serve(&self, kind: u16, body: Bytes) -> Result<Bytes, PeerError> {
        if body.len() > REQUEST_BYTES_MAX {
            return Err(PeerError::TooLarge { size: body.len(), limit: REQUEST_BYTES_MAX });
        }
        let inactive = || refusal("the balancer does not run on this node");
        match kind {
            kind::BALANCER_POLL => {
                let poll: Poll = decode(&body)?;
                let shared = self.0.clone();
                let report = blocking(move || {
                    let _reporting = shared.reporting.try_lock()?;
                    Some(to_bytes(&shared.reporter.get()?.report(poll)))
                });
                report.await.flatten().ok_or_else(|| refusal("the broker cannot report its load now"))
            }
            kind::BALANCER_STATUS => {
                let offset: MetadataOffset = decode(&body)?;
                let mut active = self.0.active.subscribe();
                let fresh = active.wait_for(|active| active.as_ref().is_none_or(|active| active.offset >= offset));
                drop(timeout(STATUS_FRESHNESS_WAIT, fresh).await);
                self.0.active.borrow().as_ref().map(|active| to_bytes(&active.status)).ok_or_else(inactive)
            }
            kind::BALANCER_DRY_RUN => {
                let dry_runs = self.0.active.borrow().as_ref().map(|active| active.dry_runs.clone());
                let (responder, plan) = oneshot::channel();
                let request = (decode(&body)?, responder);
                dry_runs.ok_or_else(inactive)?.try_send(request).map_err(|_| PeerError::Overloaded)?;
                plan.await.map(|plan| to_bytes(&plan)).map_err(|_| inactive())
            }
            _ => Err(PeerError::UnknownKind(kind)),
        }
    }
}

impl PeerService for Balancer {
    fn call(&self, _from: PeerIdentity, kind: u16, body: Bytes) -> ServiceFuture<'_> {
        Box::pin(async move { Ok(vec![self.serve(kind, body).await?]) })
    }
}

fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, PeerError> {
    message::decode(body).map_err(|_| refusal("malformed balancer message"))
}

fn unexpected_response() -> BalancerError {
    BalancerError::Unavailable("the controller sent an unexpected response".to_owned())
}
