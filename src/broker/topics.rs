//! Automatic topic creation, and the creation of internal topics.

use super::{ChannelError, ControllerChannel};
use parking_lot::Mutex;
use rookery_base::config::server::{GroupSettings, TopicDefaults};
use rookery_base::config::{ConfigError, Settings};
use rookery_base::stalls::{Kind, Work};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::topics::{GROUP_METADATA_TOPIC, TRANSACTION_STATE_TOPIC};
use rookery_raft::controller::topic_rules;
use rookery_raft::controller::{
    ControllerError, ControllerRequest, ControllerResponse, CreateTopicsRequest, EnsureInternalTopicRequest, NewTopic,
};
use rookery_raft::image::config_def::MIN_INSYNC_REPLICAS;
use rookery_raft::schemas::SCHEMAS_TOPIC;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

const TIMEOUT: Duration = Duration::from_secs(5);
/// Limits the requests for an internal topic while clients wait for enough brokers.
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// Clients repeat a refused creation, so the log gets at most one refusal in this time.
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(1);

/// A topic that holds a coordinator's state. A broker creates it when a client first needs it.
#[derive(Clone)]
pub struct InternalTopic {
    pub name: &'static str,
    pub partitions: i32,
    /// The target. A smaller cluster starts with fewer replicas and adds them as brokers join.
    pub replication_factor: i16,
    pub configs: &'static [(&'static str, &'static str)],
    /// `None` leaves the cluster's `min.insync.replicas` in force.
    pub min_isr: Option<i32>,
}

impl InternalTopic {
    /// `__consumer_offsets`.
    pub fn group_metadata(groups: &GroupSettings) -> Self {
        Self {
            name: GROUP_METADATA_TOPIC,
            partitions: groups.offsets_partitions,
            replication_factor: groups.offsets_replication_factor,
            configs: &[("cleanup.policy", "compact"), ("compression.type", "producer"), ("segment.bytes", "104857600")],
            min_isr: None,
        }
    }

    /// `_schemas`, only for adding replicas. The schema registry creates it.
    pub fn schemas(groups: &GroupSettings) -> Self {
        Self { name: SCHEMAS_TOPIC, partitions: 1, configs: &[], ..Self::group_metadata(groups) }
    }

    /// `__transaction_state`.
    pub fn transaction_state(settings: &Settings) -> Result<Self, ConfigError> {
        const MIN_ISR: &str = "transaction.state.log.min.isr";
        Ok(Self {
            name: TRANSACTION_STATE_TOPIC,
            partitions: settings.number("transaction.state.log.num.partitions")?,
            replication_factor: settings.number("transaction.state.log.replication.factor")?,
            configs: &[("cleanup.policy", "compact"), ("unclean.leader.election.enable", "false")],
            min_isr: settings.is_set(MIN_ISR).then(|| settings.number(MIN_ISR)).transpose()?,
        })
    }
}

/// Creates topics on demand.
pub struct TopicCreator {
    channel: ControllerChannel,
    /// When each internal topic was last requested from the controller.
    last_requested: Mutex<BTreeMap<&'static str, Instant>>,
    refusal_logged_at: Mutex<Option<Instant>>,
}

impl TopicCreator {
    /// Sends its requests through `channel`.
    pub fn new(channel: ControllerChannel) -> Self {
        Self { channel, last_requested: Mutex::default(), refusal_logged_at: Mutex::default() }
    }

    /// Creates topics with the defaults. As in Kafka, success is LEADER_NOT_AVAILABLE: clients
    /// retry.
    pub async fn create(&self, names: Vec<SmolStr>, defaults: &TopicDefaults) -> Vec<ErrorCode> {
        let topics = names
            .iter()
            .map(|name| NewTopic {
                name: name.to_string(),
                partitions: defaults.num_partitions,
                replication_factor: -1,
                ..Default::default()
            })
            .collect();
        let request = ControllerRequest::CreateTopics(CreateTopicsRequest { topics, validate_only: false });
        match self.channel.send(request, TIMEOUT).await {
            Ok(ControllerResponse::CreateTopics(results)) if results.len() == names.len() => results
                .iter()
                .map(|result| match result {
                    Ok(_) | Err(ControllerError::TopicAlreadyExists(_)) => ErrorCode::LeaderNotAvailable,
                    Err(ControllerError::InvalidTopic(_)) => ErrorCode::InvalidTopicException,
                    Err(ControllerError::InvalidReplicationFactor(_)) => ErrorCode::InvalidReplicationFactor,
                    Err(error) if topic_rules::is_refusal(error) => self.refused_by_rule(error),
                    Err(_) => ErrorCode::UnknownTopicOrPartition,
                })
                .collect(),
            outcome => {
                tracing::debug!(?outcome, "automatic topic creation failed");
                vec![ErrorCode::UnknownTopicOrPartition; names.len()]
            }
        }
    }

    /// Logs that a topic rule has refused a creation, and returns the error code. A Metadata
    /// response has no message, so only the log names the rule. Java's clients fail at once on
    /// INVALID_TOPIC_EXCEPTION, but would retry POLICY_VIOLATION until they time out.
    fn refused_by_rule(&self, error: &ControllerError) -> ErrorCode {
        let mut logged_at = self.refusal_logged_at.lock();
        if logged_at.is_none_or(|at| at.elapsed() >= REFUSAL_LOG_INTERVAL) {
            *logged_at = Some(Instant::now());
            tracing::warn!(%error, "cannot create a topic automatically");
        }
        ErrorCode::InvalidTopicException
    }

    /// Starts creating `__consumer_offsets` in the background.
    pub fn create_group_metadata_topic(&self, groups: &GroupSettings) {
        self.ensure_internal(&InternalTopic::group_metadata(groups));
    }

    /// Requests in the background that the controller create the topic or add its missing replicas.
    pub(super) fn ensure_internal(&self, internal: &InternalTopic) {
        let topic = internal.name;
        {
            let mut last_requested = self.last_requested.lock();
            if last_requested.get(topic).is_some_and(|at| at.elapsed() < RETRY_AFTER) {
                return;
            }
            last_requested.insert(topic, Instant::now());
        }
        let configs = internal.configs.iter().map(|&(name, value)| (name, value.to_owned()));
        let configs = configs.chain(internal.min_isr.map(|count| (MIN_INSYNC_REPLICAS, count.to_string())));
        let request = ControllerRequest::EnsureInternalTopic(EnsureInternalTopicRequest {
            name: topic.to_owned(),
            partitions: internal.partitions,
            replication_factor: internal.replication_factor,
            configs: configs.map(|(name, value)| (name.to_owned(), Some(value))).collect(),
        });
        let channel = self.channel.clone();
        tokio::spawn(async move {
            let response = channel.send(request, TIMEOUT).await;
            let work = Work::new(Kind::Metadata, format!("create or add replicas to {topic}"));
            match &response {
                Ok(_) => channel.stalls().clear(work),
                Err(error) => channel.stalls().failed(work, error),
            }
            match response {
                Ok(_) => tracing::info!(topic, "internal topic is ready"),
                Err(ChannelError::Refused(ControllerError::NotReady(why))) => {
                    tracing::info!(topic, why, "cannot create the internal topic yet");
                }
                Err(error) => tracing::warn!(topic, %error, "failed to create the internal topic"),
            }
        });
    }
}
