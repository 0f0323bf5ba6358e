//! This node as a broker: registration, heartbeats, and requests to the controller.
//!
//! This module never makes the controller's decisions. What a broker may do follows from the image.
//!
//! - [`Metadata`]: this node's access to the metadata log, as a voter or an observer
//! - [`ControllerChannel`]: sends requests to the active controller, across failovers
//! - [`ControllerService`]: serves those requests
//! - [`MetadataCell`], [`QuorumLane`]: this node's quorum handle and its transport
//! - [`Departures`]: brokers that have just failed, for Metadata responses during a failover
//! - [`FailureWatch`]: detects dead brokers while this node is the active controller
//! - [`Lifecycle`]: registration, heartbeats and controlled shutdown
//! - `links`, `connectivity`: partial network failures, and what an isolated broker advertises
//! - `slow_disk`: detects that this broker's disk is much slower than its peers'
//! - [`clock_monitor`]: compares this node's wall clock with its peers'
//! - [`ProducerIds`]: blocks of producer ids
//! - [`topics`]: internal topics and automatic topic creation

mod channel;
pub mod clock_monitor;
mod connectivity;
mod departures;
mod failure_watch;
mod internal_growth;
mod lifecycle;
pub mod links;
pub mod log_reports;
mod metadata;
mod producer_ids;
mod quorum_admin;
mod quorum_lane;
mod service;
pub mod slow_disk;
pub mod topics;

pub use channel::{ChannelError, ControllerChannel};
pub use connectivity::Advertising;
pub use departures::Departures;
pub use failure_watch::FailureWatch;
pub use lifecycle::{BrokerHooks, BrokerState, Lifecycle, LifecycleConfig, Registration, RegistrationRefused};
pub use metadata::{
    ControllerCandidates, LocalMetadata, MetadataCell, MetadataObserver, MetadataQuorum, reopen_quorum, start_quorum,
};
pub use producer_ids::ProducerIds;
pub use quorum_admin::{
    KIND_CHANGE_VOTERS, KIND_TRANSFER_CONTROLLER, QuorumAdmin, QuorumChangeError, VoterChange, VoterChangeOutcome,
    VoterState,
};
pub use quorum_lane::{KIND_QUORUM, QuorumLane, QuorumService};
pub use service::{ControllerService, KIND_COMMAND, KIND_CONTROLLER};

use connectivity::Connectivity;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rookery_base::config::ServerConfig;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_raft::controller::{
    CommandResponse, ControllerCommand, ControllerError, ControllerRequest, ControllerResponse,
};
use rookery_raft::ids::{ClusterId, MetadataOffset, NodeId};
use rookery_raft::image::{BrokerRegistration, MetadataImage};
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// The metadata log as this node has it.
pub trait Metadata: Send + Sync + 'static {
    /// The current image.
    fn image(&self) -> Arc<MetadataImage>;
    /// Every new image; intermediate ones may be skipped.
    fn images(&self) -> watch::Receiver<Arc<MetadataImage>>;
    /// Completes when this node has applied `offset`.
    fn applied(&self, offset: MetadataOffset) -> BoxFuture<'static, ()>;
    /// The active controller, as far as this node knows.
    fn controller(&self) -> Option<NodeId>;
    /// Completes when this node learns of a controller other than `than`.
    fn another_controller(&self, than: NodeId) -> BoxFuture<'static, ()>;
    /// Reports that `node` is not the controller, or did not respond.
    fn controller_was_wrong(&self, node: NodeId);
    /// Reports that the image is stuck behind the controller's, so its source may be cut off.
    fn report_stalled_image(&self);
    /// The cluster's id once this node has joined or formed one.
    fn cluster_id(&self) -> Option<ClusterId>;
    /// Submits to this node's controller; [`ControllerError::NotController`] unless it is active.
    fn submit(&self, request: ControllerRequest) -> BoxFuture<'static, Result<ControllerResponse, ControllerError>>;
    /// [`Self::submit`] for a command. By default, this node is not the controller.
    fn submit_command(&self, _: ControllerCommand) -> BoxFuture<'static, Result<CommandResponse, ControllerError>> {
        Box::pin(std::future::ready(Err(ControllerError::NotController)))
    }
}

/// The broker's state and services that the higher layers share.
pub struct Broker {
    /// All settings.
    pub config: Arc<ServerConfig>,
    /// Describes and changes the quorum's voters.
    pub quorum: QuorumAdmin,
    metadata: Arc<dyn Metadata>,
    channel: ControllerChannel,
    producer_ids: Arc<ProducerIds>,
    topic_creator: topics::TopicCreator,
    declared_topics: OnceLock<BTreeSet<String>>,
    departures: Arc<Departures>,
    connectivity: Mutex<Connectivity>,
    /// Followers that this broker cannot reach, although the controller can.
    unreachable: Mutex<Vec<NodeId>>,
}

impl Broker {
    /// Assembles the broker from its parts.
    pub fn new(
        config: Arc<ServerConfig>,
        quorum: QuorumAdmin,
        metadata: Arc<dyn Metadata>,
        channel: ControllerChannel,
        producer_ids: Arc<ProducerIds>,
        departures: Arc<Departures>,
    ) -> Arc<Self> {
        let topic_creator = topics::TopicCreator::new(channel.clone());
        Arc::new(Self {
            config,
            quorum,
            metadata,
            channel,
            producer_ids,
            topic_creator,
            declared_topics: OnceLock::new(),
            departures,
            connectivity: Mutex::default(),
            unreachable: Mutex::default(),
        })
    }

    /// The current image.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.metadata.image()
    }

    /// Every new image; intermediate ones may be skipped.
    pub fn images(&self) -> watch::Receiver<Arc<MetadataImage>> {
        self.metadata.images()
    }

    /// The current image, after a bounded wait for a failover if one of the `leaders` has just
    /// failed ([`Departures`]).
    pub async fn settled_image(&self, leaders: impl Fn(&MetadataImage) -> BTreeSet<NodeId>) -> Arc<MetadataImage> {
        let (mut images, mut doubts) = (self.metadata.images(), self.departures.changes());
        let bound = Instant::now() + departures::DELAY_MAX;
        let mut has_waited = false;
        loop {
            let image = images.borrow_and_update().clone();
            doubts.borrow_and_update();
            // Connections also time out on a cut link, and then no election is about to arrive.
            let may_have_crashed =
                |id: &NodeId| !self.advertising().is_isolated() && !self.unreachable.lock().contains(id);
            let named = || leaders(&image).into_iter().filter(may_have_crashed).collect();
            let Some(until) = self.departures.doubted_until(&image, named) else { return image };
            if !std::mem::replace(&mut has_waited, true) {
                metrics::counter!("rookery_broker_answers_held_total").increment(1);
            }
            // Further failures do not extend the wait.
            let until = until.min(bound);
            tokio::select! {
                changed = images.changed() => if changed.is_err() { return image },
                changed = doubts.changed() => if changed.is_err() { return image },
                () = tokio::time::sleep_until(until) => return images.borrow().clone(),
            }
        }
    }

    /// Whether Metadata responses list the broker, as they still do just after its fencing.
    pub fn is_listed(&self, broker: &BrokerRegistration) -> bool {
        !broker.fenced || self.departures.is_just_fenced(broker)
    }

    /// The active controller, as far as this node knows.
    pub fn controller(&self) -> Option<NodeId> {
        self.metadata.controller()
    }

    /// Sends a request to the active controller.
    pub async fn call_controller(
        &self,
        request: ControllerRequest,
        timeout: Duration,
    ) -> Result<ControllerResponse, ChannelError> {
        self.channel.send(request, timeout).await
    }

    /// See [`ControllerChannel::catch_up`].
    pub async fn catch_up(&self, timeout: Duration) -> bool {
        self.channel.catch_up(timeout).await
    }

    /// Sends a command to the active controller: see [`ControllerChannel::command`].
    pub async fn command(
        &self,
        command: ControllerCommand,
        timeout: Duration,
    ) -> Result<CommandResponse, ChannelError> {
        self.channel.command(command, timeout).await
    }

    /// The next producer id, for an idempotent producer.
    pub async fn next_producer_id(&self) -> Result<i64, ChannelError> {
        self.producer_ids.next().await
    }

    /// Names the topics of this node's `apply.files`. Only the first call counts.
    pub fn declare_topics(&self, names: BTreeSet<String>) {
        self.declared_topics.get_or_init(|| names);
    }

    /// Whether `apply.files` declares the topic. It is then never created automatically, because it
    /// would get other configs.
    pub fn is_declared(&self, topic: &str) -> bool {
        self.declared_topics.get().is_some_and(|names| names.contains(topic))
    }

    /// Creates topics automatically. Returns the client's error code for each.
    pub async fn auto_create_topics(&self, names: Vec<SmolStr>) -> Vec<ErrorCode> {
        self.topic_creator.create(names, &self.config.topics).await
    }

    /// Starts creating `__consumer_offsets` in the background. The client retries meanwhile.
    pub fn create_group_metadata_topic(&self) {
        self.ensure_internal_topic(&topics::InternalTopic::group_metadata(&self.config.groups));
    }

    /// Begins to create an internal topic, or to add its missing replicas. Does not wait.
    pub fn ensure_internal_topic(&self, topic: &topics::InternalTopic) {
        self.topic_creator.ensure_internal(topic);
    }
}
