//! Sends requests to the active controller, on this node or another.
//!
//! The controller can change, so a request is retried until its timeout. If its outcome is unknown
//! (the connection closed after sending), only an idempotent request is retried. Others time out.
//!
//! A client's change returns only once this node has applied it, or at the timeout, so that the
//! client's next request to this node sees it.
//!
//! A *lane* is a separate peer connection for one kind of traffic. A *stamp* identifies a
//! controller decision and the metadata log before it, so the controller can detect that its log
//! was rolled back.

use super::Metadata;
use super::service::{ControllerResult, KIND_COMMAND, KIND_CONTROLLER};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use rookery_base::backoff::Backoff;
use rookery_base::stalls::Stalls;
use rookery_peer::{Lane, PeerError, PeerPool, message};
use rookery_raft::controller::{
    AlterPartitionRequest, CommandResponse, ControllerCommand, ControllerError, ControllerRequest, ControllerResponse,
    StampedRequest,
};
use rookery_raft::history::Stamp;
use rookery_raft::ids::{MetadataOffset, NodeId};
use rookery_replica::IsrChannel;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// Why a request to the controller failed.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum ChannelError {
    /// The controller refused it.
    #[error(transparent)]
    Refused(#[from] ControllerError),
    /// No controller answered in time, or the outcome is not known.
    #[error(
        "no response from the active controller: {0}; check that a majority of the voters is running (`rookery \
         cluster`)"
    )]
    TimedOut(String),
}

/// A cheap handle for sending requests to the active controller.
#[derive(Clone)]
pub struct ControllerChannel {
    me: NodeId,
    metadata: Arc<dyn Metadata>,
    pool: PeerPool,
}

/// Resolves to the controller's applied offset and its response.
type Sent<'a, Response> = BoxFuture<'a, Result<(MetadataOffset, Response), ChannelError>>;

/// Short compared with an election, which takes a few hundred milliseconds.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(200));
/// The limit of one attempt of an idempotent request, so that a hung controller leaves time to
/// retry.
const TRY_MAX: Duration = Duration::from_secs(2);

impl ControllerChannel {
    /// Creates a channel over this node's metadata and connections.
    pub fn new(me: NodeId, metadata: Arc<dyn Metadata>, pool: PeerPool) -> Self {
        Self { me, metadata, pool }
    }

    /// Where callers report requests that keep failing.
    pub fn stalls(&self) -> &Stalls {
        self.pool.stalls()
    }

    /// Sends a request on the controller lane.
    pub async fn send(
        &self,
        request: ControllerRequest,
        timeout: Duration,
    ) -> Result<ControllerResponse, ChannelError> {
        self.send_on(Lane::Controller, request, timeout).await.map(|(_, response)| response)
    }

    /// Sends a request on `lane`, and also returns the controller's applied offset. Heartbeats use
    /// their own lane, because the end of its connection is evidence of a failure.
    pub(crate) async fn send_on(
        &self,
        lane: Lane,
        request: ControllerRequest,
        timeout: Duration,
    ) -> Result<(MetadataOffset, ControllerResponse), ChannelError> {
        self.send_stamped(lane, request, Vec::new(), timeout).await
    }

    /// Sends a request. If it is about this broker, it carries the [`Stamp`] of the local image and
    /// those that the log directories have `stored`.
    pub(super) async fn send_stamped(
        &self,
        lane: Lane,
        request: ControllerRequest,
        stored: Vec<Option<Stamp>>,
        timeout: Duration,
    ) -> Result<(MetadataOffset, ControllerResponse), ChannelError> {
        let applied = self.metadata.image().cluster.history().stamp();
        if request.required_sender().is_none() || (applied.is_none() && stored.iter().all(Option::is_none)) {
            return self.call_request(lane, request, timeout).await;
        }
        let command = ControllerCommand::Stamped(Box::new(StampedRequest::new(request, applied, stored)));
        match self.call_command(lane, command, timeout).await? {
            (offset, CommandResponse::Stamped(response)) => Ok((offset, *response)),
            _ => Err(ChannelError::TimedOut("unexpected response to a stamped request".to_owned())),
        }
    }

    /// Sends a command, and returns once this node has applied its records. A command is not sent
    /// again after its connection fails or times out. It may be repeated after a controller change.
    pub async fn command(
        &self,
        command: ControllerCommand,
        timeout: Duration,
    ) -> Result<CommandResponse, ChannelError> {
        command.check_supported(&self.metadata.image())?;
        self.call_command(Lane::Controller, command, timeout).await.map(|(_, response)| response)
    }

    /// Waits until this node has applied everything that is committed now. Returns false after
    /// `timeout`, or if the controller refuses.
    pub async fn catch_up(&self, timeout: Duration) -> bool {
        let deadline = Instant::now() + timeout;
        let response = self.send(ControllerRequest::DescribeQuorum, timeout).await;
        let Ok(ControllerResponse::DescribeQuorum(quorum)) = response else { return false };
        timeout_at(deadline, self.metadata.applied(quorum.committed)).await.is_ok()
    }

    /// `call` for a request. Boxed and not generic, like `call_command`, so that only this crate
    /// compiles the decoder.
    fn call_request(&self, lane: Lane, request: ControllerRequest, timeout: Duration) -> Sent<'_, ControllerResponse> {
        Box::pin(self.call(lane, request, timeout))
    }

    fn call_command(&self, lane: Lane, command: ControllerCommand, timeout: Duration) -> Sent<'_, CommandResponse> {
        Box::pin(self.call(lane, command, timeout))
    }

    async fn call<C: Call>(
        &self,
        lane: Lane,
        request: C,
        timeout: Duration,
    ) -> Result<(MetadataOffset, C::Response), ChannelError> {
        let deadline = Instant::now() + timeout;
        let repeatable = request.is_repeatable();
        let mut backoff = BACKOFF;
        let mut last_failure = "no controller is known".to_owned();
        loop {
            let attempt = match self.metadata.controller() {
                None => Attempt::Retry(last_failure),
                Some(node) => {
                    let attempt_deadline = if repeatable { deadline.min(Instant::now() + TRY_MAX) } else { deadline };
                    let attempt = tokio::select! {
                        biased;
                        attempt = self.try_once(lane, node, &request, (attempt_deadline, deadline)) => attempt,
                        // Stop waiting for a hung controller once its successor is known.
                        () = self.metadata.another_controller(node), if repeatable => {
                            Attempt::Retry(format!("node {node} is no longer the controller"))
                        }
                    };
                    if !matches!(attempt, Attempt::Responded(..)) {
                        self.metadata.controller_was_wrong(node);
                    }
                    attempt
                }
            };
            last_failure = match attempt {
                Attempt::Responded(applied, response) => return Ok((applied, response?)),
                Attempt::Unknown(why) if !repeatable => return Err(ChannelError::TimedOut(why)),
                Attempt::Retry(why) | Attempt::Unknown(why) => why,
            };
            let pause = backoff.next_delay();
            if Instant::now() + pause >= deadline {
                return Err(ChannelError::TimedOut(last_failure));
            }
            sleep(pause).await;
        }
    }

    async fn try_once<C: Call>(
        &self,
        lane: Lane,
        node: NodeId,
        request: &C,
        (attempt_deadline, deadline): (Instant, Instant),
    ) -> Attempt<C::Response> {
        if node == self.me {
            return match timeout_at(attempt_deadline, request.submit_locally(&*self.metadata)).await {
                Ok(Err(ControllerError::NotController)) => {
                    Attempt::Retry("this node is no longer the controller".to_owned())
                }
                Ok(response) => Attempt::Responded(self.metadata.image().offset, response),
                Err(_) => Attempt::Unknown("the local controller did not respond".to_owned()),
            };
        }
        let left = attempt_deadline.saturating_duration_since(Instant::now());
        let body = message::to_bytes(request);
        let request_bytes = body.len();
        match self.pool.call(node, lane, C::KIND, vec![body], left).await {
            Ok(body) => match rmp_serde::from_slice::<(MetadataOffset, ControllerResult<C::Response>)>(&body) {
                Ok((_, Err(ControllerError::NotController))) => {
                    Attempt::Retry(format!("node {node} is not the controller"))
                }
                Ok((applied, response)) => {
                    if request.awaits_local_apply() {
                        // The change is committed, so report success even if this node lags.
                        let _ = timeout_at(deadline, self.metadata.applied(applied)).await;
                    }
                    Attempt::Responded(applied, response)
                }
                Err(error) => Attempt::Unknown(format!("cannot decode the response of node {node}: {error}")),
            },
            Err(error @ (PeerError::Closed(_) | PeerError::TimedOut { .. })) => Attempt::Unknown(error.to_string()),
            // The request fitted, so the controller has carried it out.
            Err(PeerError::TooLarge { size, limit }) if request_bytes <= limit => Attempt::Unknown(format!(
                "node {node} handled the request, but its response of {size} bytes exceeds the limit of {limit}"
            )),
            // Another try would be as large.
            Err(error @ PeerError::TooLarge { .. }) => {
                let refusal = ControllerError::InvalidRequest(format!("the request is too large: {error}"));
                Attempt::Responded(self.metadata.image().offset, Err(refusal))
            }
            Err(error) => Attempt::Retry(error.to_string()),
        }
    }
}

/// An ISR that is not changed within this time is proposed again.
const ALTER_PARTITION_MAX: Duration = Duration::from_secs(2);

impl IsrChannel for ControllerChannel {
    fn alter_partitions(
        &self,
        request: AlterPartitionRequest,
    ) -> BoxFuture<'static, Option<Vec<Result<(), ControllerError>>>> {
        let (channel, count) = (self.clone(), request.partitions.len());
        async move {
            match channel.send(ControllerRequest::AlterPartition(request), ALTER_PARTITION_MAX).await {
                Ok(ControllerResponse::AlterPartition(results)) => {
                    Some(results.into_iter().map(|result| result.map(drop)).collect())
                }
                // A refusal of the whole request, such as a stale epoch, applies to each partition.
                Err(ChannelError::Refused(error)) => Some(vec![Err(error); count]),
                _ => None,
            }
        }
        .boxed()
    }
}

/// What the channel carries: a request or a command.
trait Call: Serialize {
    type Response: DeserializeOwned;
    const KIND: u16;
    fn submit_locally(&self, metadata: &dyn Metadata) -> BoxFuture<'static, ControllerResult<Self::Response>>;
    fn is_repeatable(&self) -> bool;
    fn awaits_local_apply(&self) -> bool;
}

impl Call for ControllerRequest {
    type Response = ControllerResponse;
    const KIND: u16 = KIND_CONTROLLER;
    fn submit_locally(&self, metadata: &dyn Metadata) -> BoxFuture<'static, ControllerResult<ControllerResponse>> {
        metadata.submit(self.clone())
    }
    fn is_repeatable(&self) -> bool {
        is_repeatable(self)
    }
    fn awaits_local_apply(&self) -> bool {
        is_client_change(self)
    }
}

impl Call for ControllerCommand {
    type Response = CommandResponse;
    const KIND: u16 = KIND_COMMAND;
    fn submit_locally(&self, metadata: &dyn Metadata) -> BoxFuture<'static, ControllerResult<CommandResponse>> {
        metadata.submit_command(self.clone())
    }
    fn is_repeatable(&self) -> bool {
        self.request().is_some_and(is_repeatable)
    }
    fn awaits_local_apply(&self) -> bool {
        self.request().is_none_or(is_client_change)
    }
}

/// The outcome of one attempt.
enum Attempt<T> {
    /// With the controller's applied offset.
    Responded(MetadataOffset, ControllerResult<T>),
    /// The request had no effect, and can be retried.
    Retry(String),
    /// The request may have taken effect.
    Unknown(String),
}

/// Whether this is a client's change, which the client expects to see afterwards.
fn is_client_change(request: &ControllerRequest) -> bool {
    use ControllerRequest::*;
    match request {
        CreateTopics(_) | DeleteTopics { .. } | CreatePartitions(_) | ElectLeaders(_) | UnregisterBroker { .. } => true,
        IncrementalAlterConfigs(_) | AlterConfigs(_) | UpdateFeatures(_) | EnsureInternalTopic(_) => true,
        AlterPartitionReassignments(_) => true,
        Form(_) | RegisterBroker(_) | BrokerHeartbeat(_) | UpdateDirectories(_) | FenceBroker { .. } => false,
        AlterPartition(_) | AllocateProducerIds { .. } | DescribeQuorum | ExpireSessions | RebalanceLeaders => false,
    }
}

/// Whether the request is idempotent.
fn is_repeatable(request: &ControllerRequest) -> bool {
    use ControllerRequest::*;
    match request {
        Form(_) | RegisterBroker(_) | BrokerHeartbeat(_) | UpdateDirectories(_) | FenceBroker { .. } => true,
        // A repeat fails its epoch check, wastes a block of ids, or finds the topic created.
        AlterPartition(_) | AllocateProducerIds { .. } | EnsureInternalTopic(_) | ExpireSessions | RebalanceLeaders => {
            true
        }
        UpdateFeatures(_) | DescribeQuorum => true,
        UnregisterBroker { .. } | CreateTopics(_) | DeleteTopics { .. } | CreatePartitions(_) | ElectLeaders(_) => {
            false
        }
        IncrementalAlterConfigs(_) | AlterConfigs(_) | AlterPartitionReassignments(_) => false,
    }
}
