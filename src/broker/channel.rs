//! Brings a request to the active controller.
//!
//! The controller moves; so a request is tried until its time is over: here if this node is active, else at the node
//! that this one believes to be. A request whose outcome became unknown (the connection closed after it was sent) is
//! tried again only if doing it twice is the same as doing it once; otherwise the caller is told that it timed out.
//!
//! What a client changed, the next request to the same node sees: such a request is answered after the change was applied here,
//! or when its time is over.

use super::Metadata;
use super::service::{Answer, KIND_COMMAND, KIND_CONTROLLER, decode_answer, encode_request};
use crate::peer::{Lane, PeerError, PeerPool};
use crate::replica::IsrChannel;
use crate::stalls::Stalls;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use rookery_raft::controller::{
    AlterPartitionRequest, CommandResponse, ControllerCommand, ControllerError, ControllerRequest, ControllerResponse,
    StampedRequest,
};
use rookery_raft::history::Stamp;
use rookery_raft::ids::{MetadataOffset, NodeId};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// Why the controller has not done what was asked.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum ChannelError {
    /// It said no.
    #[error(transparent)]
    Refused(#[from] ControllerError),
    /// No controller answered in time, or the outcome is not known.
    #[error(
        "no response from the active controller: {0}; check that a majority of the voters is running (`rookery \
         cluster`)"
    )]
    TimedOut(String),
}

/// A cheap handle, shared by every room that asks the controller.
#[derive(Clone)]
pub struct ControllerChannel {
    me: NodeId,
    metadata: Arc<dyn Metadata>,
    pool: PeerPool,
}

/// An election takes a few hundred milliseconds: short enough to be there when it is over.
const RETRY_MIN: Duration = Duration::from_millis(20);
const RETRY_MAX: Duration = Duration::from_millis(200);
/// One try of a request that may be repeated: a controller that hangs must not hold it for its whole time.
const TRY_MAX: Duration = Duration::from_secs(2);

impl ControllerChannel {
    /// Over this node's metadata and its connections.
    pub fn new(me: NodeId, metadata: Arc<dyn Metadata>, pool: PeerPool) -> Self {
        Self { me, metadata, pool }
    }

    /// Where callers report requests that keep failing.
    pub(crate) fn stalls(&self) -> &Stalls {
        self.pool.stalls()
    }

    /// Ask on the lane of ordinary requests.
    pub async fn ask(&self, request: ControllerRequest, timeout: Duration) -> Result<ControllerResponse, ChannelError> {
        self.ask_on(Lane::Controller, request, timeout).await.map(|(_, answer)| answer)
    }

    /// Ask on a lane of its own (heartbeats: the end of their connection is evidence), and hear how far whoever answered had applied
    /// the log by then.
    pub async fn ask_on(
        &self,
        lane: Lane,
        request: ControllerRequest,
        timeout: Duration,
    ) -> Result<(MetadataOffset, ControllerResponse), ChannelError> {
        self.send_stamped(lane, request, None, timeout).await
    }

    /// Sends a request. One about this broker carries the stamp of the local image, and `stored`.
    pub(super) async fn send_stamped(
        &self,
        lane: Lane,
        request: ControllerRequest,
        stored: Option<Stamp>,
        timeout: Duration,
    ) -> Result<(MetadataOffset, ControllerResponse), ChannelError> {
        let applied = self.metadata.image().cluster.history().stamp();
        if request.speaker().is_none() || applied.or(stored).is_none() {
            return self.call(lane, request, timeout).await;
        }
        let command = ControllerCommand::Stamped(Box::new(StampedRequest::new(request, applied, stored)));
        match self.call(lane, command, timeout).await? {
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
        self.call(Lane::Controller, command, timeout).await.map(|(_, response)| response)
    }

    async fn call<C: Call>(
        &self,
        lane: Lane,
        request: C,
        timeout: Duration,
    ) -> Result<(MetadataOffset, C::Response), ChannelError> {
        let deadline = Instant::now() + timeout;
        let repeatable = request.is_repeatable();
        let mut pause = RETRY_MIN;
        let mut last = "no controller is known".to_owned();
        loop {
            let tried = match self.metadata.controller() {
                None => Tried::Again(last),
                Some(node) => {
                    let until = if repeatable { deadline.min(Instant::now() + TRY_MAX) } else { deadline };
                    let tried = tokio::select! {
                        biased;
                        tried = self.try_once(lane, node, &request, (until, deadline)) => tried,
                        // A controller that hangs answers nobody, and its successor is known.
                        () = self.metadata.another_controller(node), if repeatable => {
                            Tried::Again(format!("node {node} is no longer the controller"))
                        }
                    };
                    if !matches!(tried, Tried::Answered(..)) {
                        self.metadata.controller_was_wrong(node);
                    }
                    tried
                }
            };
            last = match tried {
                Tried::Answered(applied, answer) => return Ok((applied, answer?)),
                Tried::Unknown(why) if !repeatable => return Err(ChannelError::TimedOut(why)),
                Tried::Again(why) | Tried::Unknown(why) => why,
            };
            if Instant::now() + pause >= deadline {
                return Err(ChannelError::TimedOut(last));
            }
            sleep(pause).await;
            pause = (pause * 2).min(RETRY_MAX);
        }
    }

    async fn try_once<C: Call>(
        &self,
        lane: Lane,
        node: NodeId,
        request: &C,
        (until, deadline): (Instant, Instant),
    ) -> Tried<C::Response> {
        if node == self.me {
            return match timeout_at(until, request.submit_locally(&*self.metadata)).await {
                Ok(Err(ControllerError::NotController)) => {
                    Tried::Again("this node is no longer the controller".to_owned())
                }
                Ok(answer) => Tried::Answered(self.metadata.image().offset, answer),
                Err(_) => Tried::Unknown("the local controller did not respond".to_owned()),
            };
        }
        let left = until.saturating_duration_since(Instant::now());
        let body = encode_request(request);
        let request_bytes = body.len();
        match self.pool.call(node, lane, C::KIND, vec![body], left).await {
            Ok(body) => match decode_answer(&body) {
                Ok((_, Err(ControllerError::NotController))) => {
                    Tried::Again(format!("node {node} is not the controller"))
                }
                Ok((applied, answer)) => {
                    if request.awaits_local_apply() {
                        // A node that lags for longer than the client waits answers all the same: it is done.
                        let _ = timeout_at(deadline, self.metadata.applied(applied)).await;
                    }
                    Tried::Answered(applied, answer)
                }
                Err(error) => Tried::Unknown(format!("cannot decode the response of node {node}: {error}")),
            },
            Err(error @ (PeerError::Closed(_) | PeerError::TimedOut { .. })) => Tried::Unknown(error.to_string()),
            // The request fitted, so the controller has carried it out.
            Err(PeerError::TooLarge { size, limit }) if request_bytes <= limit => Tried::Unknown(format!(
                "node {node} handled the request, but its response of {size} bytes exceeds the limit of {limit}"
            )),
            // Another try would be as large.
            Err(error @ PeerError::TooLarge { .. }) => {
                let refusal = ControllerError::InvalidRequest(format!("the request is too large: {error}"));
                Tried::Answered(self.metadata.image().offset, Err(refusal))
            }
            Err(error) => Tried::Again(error.to_string()),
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
            match channel.ask(ControllerRequest::AlterPartition(request), ALTER_PARTITION_MAX).await {
                Ok(ControllerResponse::AlterPartition(results)) => {
                    Some(results.into_iter().map(|result| result.map(drop)).collect())
                }
                // The whole request was refused, for instance for its broker epoch: that holds for each part.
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
    fn submit_locally(&self, metadata: &dyn Metadata) -> BoxFuture<'static, Answer<Self::Response>>;
    fn is_repeatable(&self) -> bool;
    fn awaits_local_apply(&self) -> bool;
}

impl Call for ControllerRequest {
    type Response = ControllerResponse;
    const KIND: u16 = KIND_CONTROLLER;
    fn submit_locally(&self, metadata: &dyn Metadata) -> BoxFuture<'static, Answer<ControllerResponse>> {
        metadata.submit(self.clone())
    }
    fn is_repeatable(&self) -> bool {
        is_repeatable(self)
    }
    fn awaits_local_apply(&self) -> bool {
        is_change_of_clients(self)
    }
}

impl Call for ControllerCommand {
    type Response = CommandResponse;
    const KIND: u16 = KIND_COMMAND;
    fn submit_locally(&self, metadata: &dyn Metadata) -> BoxFuture<'static, Answer<CommandResponse>> {
        metadata.submit_command(self.clone())
    }
    fn is_repeatable(&self) -> bool {
        self.request().is_some_and(is_repeatable)
    }
    fn awaits_local_apply(&self) -> bool {
        self.request().is_none_or(is_change_of_clients)
    }
}

enum Tried<T> {
    /// By somebody who had applied the log up to there.
    Answered(MetadataOffset, Answer<T>),
    /// Not done; try again.
    Again(String),
    /// Perhaps done.
    Unknown(String),
}

/// Whether a client asked for it, and will look for it.
fn is_change_of_clients(request: &ControllerRequest) -> bool {
    use ControllerRequest::*;
    match request {
        CreateTopics(_) | DeleteTopics { .. } | CreatePartitions(_) | ElectLeaders(_) | UnregisterBroker { .. } => true,
        IncrementalAlterConfigs(_) | AlterConfigs(_) | UpdateFeatures(_) | EnsureInternalTopic(_) => true,
        AlterPartitionReassignments(_) => true,
        Form(_) | RegisterBroker(_) | BrokerHeartbeat(_) | UpdateDirectories(_) | FenceBroker { .. } => false,
        AlterPartition(_) | AllocateProducerIds { .. } | DescribeQuorum | ExpireSessions | RebalanceLeaders => false,
    }
}

/// Whether doing it twice is the same as doing it once.
fn is_repeatable(request: &ControllerRequest) -> bool {
    use ControllerRequest::*;
    match request {
        Form(_) | RegisterBroker(_) | BrokerHeartbeat(_) | UpdateDirectories(_) | FenceBroker { .. } => true,
        // Epochs refuse the second one; a block of ids more or less is nothing; the topic exists or does not.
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
