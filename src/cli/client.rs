//! The command line's Kafka client. It retries retriable errors until its timeout, and shows the
//! user what it is waiting for and why.

use super::address::ClusterAddress;
use super::client_properties::ClientProperties;
use super::http::HttpAddress;
use super::output::{counted, say};
use super::tries::{NotThere, Tries};
use anyhow::{Context, Result, bail};
use parking_lot::Mutex;
use rookery_client::queue_setup::DescribedConfigs;
use rookery_client::retry::Repeat;
use rookery_client::{ClientConfig, ClientError, Cluster, Connections, Silence, configs};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::metadata::{MetadataRequestTopic, MetadataResponseTopic};
use rookery_protocol::messages::{MetadataRequest, MetadataResponse, Request};
use rookery_raft::record::{ConfigResource, ConfigResourceType};
use rookery_raft::shell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

pub use rookery_client::{Bootstrap, check};

/// The default `client.id`.
pub const CLIENT_ID: &str = "rookery-cli";
/// The default of `request.timeout.ms` and of `default.api.timeout.ms`.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a broker may lack a new topic that another broker has already reported.
const METADATA_LAG_MAX: Duration = Duration::from_secs(5);

/// The connections to a cluster, with a timeout for retries.
pub struct KafkaClient {
    cluster: Cluster,
    admin_api: HttpAddress,
    retry_timeout: Duration,
    /// When a broker first reported each topic.
    first_seen: BTreeMap<String, Instant>,
}

impl KafkaClient {
    /// A client that reports on standard error when a broker is slow to respond.
    pub fn new(bootstrap: Bootstrap, properties: &ClientProperties) -> KafkaClient {
        Self::with(bootstrap, properties, Some(report_slow_brokers()))
    }

    /// Like [`Self::new`], without those reports, for a command that has many clients.
    pub fn quiet(bootstrap: Bootstrap, properties: &ClientProperties) -> KafkaClient {
        Self::with(bootstrap, properties, None)
    }

    fn with(bootstrap: Bootstrap, properties: &ClientProperties, silence: Option<Silence>) -> KafkaClient {
        let config = ClientConfig {
            client_id: properties.client_id.unwrap_or(CLIENT_ID),
            request_timeout: properties.request_timeout.unwrap_or(DEFAULT_TIMEOUT),
            connections_max: 1,
            silence,
        };
        let address = ClusterAddress { bootstrap: bootstrap.clone(), properties: Arc::new(properties.clone()) };
        KafkaClient {
            admin_api: HttpAddress::through(address),
            cluster: Cluster::new(bootstrap, Connections::secured(config, properties.security.clone())),
            retry_timeout: properties.api_timeout.unwrap_or(DEFAULT_TIMEOUT),
            first_seen: BTreeMap::new(),
        }
    }

    /// The broker addresses in the latest metadata.
    pub fn brokers(&self) -> &BTreeMap<i32, String> {
        self.cluster.brokers()
    }

    /// The underlying client, for requests without retries.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// The HTTP API of the same cluster, which its first request finds.
    pub fn admin_api(&self) -> &HttpAddress {
        &self.admin_api
    }

    /// Retries an idempotent operation, and also waits for a cluster that is not reachable yet.
    pub async fn patiently<T>(&mut self, mut once: impl AsyncFnMut(&mut KafkaClient) -> Result<T>) -> Result<T> {
        let mut tries = self.retries();
        loop {
            match once(self).await {
                Ok(done) => return Ok(done),
                Err(error) => tries.failed(error).await?,
            }
        }
    }

    /// Retries what `repeat` allows. Unlike [`Self::patiently`], fails at once for a missing
    /// `topic`, and if no broker has ever responded, as with a wrong address.
    pub async fn retry<T>(
        &mut self,
        repeat: Repeat,
        topic: Option<&str>,
        mut attempt: impl AsyncFnMut(&mut KafkaClient) -> Result<T>,
    ) -> Result<T> {
        let mut tries = self.retries();
        let mut is_retry = false;
        loop {
            match attempt(self).await {
                Err(error) if self.may_retry(&error, repeat, topic, is_retry) => tries.failed(error).await?,
                result => return result,
            }
            is_retry = true;
        }
    }

    fn may_retry(&self, error: &anyhow::Error, repeat: Repeat, topic: Option<&str>, is_retry: bool) -> bool {
        let Some(error) = error.downcast_ref::<ClientError>() else { return false };
        // If no broker has ever responded, the address is probably wrong.
        let has_responded = is_retry || error.kafka().is_some() || !self.brokers().is_empty();
        has_responded && repeat.allows(error, topic.is_some_and(|topic| self.has_just_seen(topic)))
    }

    /// Whether a broker that does not know `topic` probably has stale metadata.
    fn has_just_seen(&self, topic: &str) -> bool {
        self.first_seen.get(topic).is_some_and(|at| at.elapsed() < METADATA_LAG_MAX)
    }

    /// Starts a retry period of `default.api.timeout.ms`.
    pub fn retries(&self) -> Tries {
        Tries::new(self.retry_timeout)
    }

    /// `default.api.timeout.ms`.
    pub fn retry_timeout(&self) -> Duration {
        self.retry_timeout
    }

    /// Makes one attempt at any broker.
    pub async fn send_to_any<R: Request>(&mut self, request: &R) -> Result<R::Response, ClientError> {
        self.cluster.send_to_any(request).await
    }

    /// Requests the metadata of the brokers and of `topics`; `None` means all topics.
    pub async fn metadata(&mut self, topics: Option<&[&str]>) -> Result<MetadataResponse, ClientError> {
        self.cluster.metadata(topics).await
    }

    /// Lets the broker create a missing topic, as Kafka's clients do. Without
    /// `auto.create.topics.enable`, the topic stays missing, and its next use reports that.
    pub async fn auto_create(&mut self, name: &str) -> Result<()> {
        let topic = MetadataRequestTopic { name: Some(SmolStr::new(name)), ..Default::default() };
        let request =
            MetadataRequest { topics: Some(vec![topic]), allow_auto_topic_creation: true, ..Default::default() };
        let requested = self.patiently(async |client| {
            for topic in client.send_to_any(&request).await?.topics {
                // Kafka also responds with this while it creates the topic.
                if topic.error_code != ErrorCode::UnknownTopicOrPartition.code() {
                    check(topic.error_code, None).with_context(|| format!("topic {name}"))?;
                }
            }
            Ok(())
        });
        requested.await?;
        self.first_seen.insert(name.to_owned(), Instant::now());
        Ok(())
    }

    /// A topic's metadata. Fails unless every partition has a leader.
    pub async fn topic_with_leaders(&mut self, name: &str) -> Result<MetadataResponseTopic> {
        self.partitions_with_leaders(name, &[]).await
    }

    /// A topic with the `requested` partitions, or all if that is empty. Each must have a leader.
    pub async fn partitions_with_leaders(&mut self, name: &str, requested: &[i32]) -> Result<MetadataResponseTopic> {
        let mut topic = self.topic(name).await?;
        if topic.error_code == ErrorCode::UnknownTopicOrPartition.code() && !self.has_just_seen(name) {
            let create = shell::command("rookery topic create {}", &[&name]);
            let why = format!("topic {name} does not exist: create it with `{create}`");
            return Err(NotThere(why).into());
        }
        check(topic.error_code, None).with_context(|| format!("topic {name}"))?;
        for partition in requested {
            partition_index(name, *partition, topic.partitions.len())?;
        }
        topic.partitions.retain(|p| requested.is_empty() || requested.contains(&p.partition_index));
        require_leaders(topic)
    }

    /// The metadata of a new topic, which the responding node may not have yet.
    pub async fn created_topic(&mut self, name: &str) -> Result<MetadataResponseTopic> {
        require_leaders(self.topic(name).await?)
    }

    /// `(partition, leader)` for each partition of the topic that has a leader.
    pub async fn leaders(&mut self, topic: &str) -> Result<Vec<(i32, i32)>> {
        let partitions = self.topic(topic).await?.partitions.into_iter();
        Ok(partitions.filter(|p| p.leader_id >= 0).map(|p| (p.partition_index, p.leader_id)).collect())
    }

    /// The value of one config of a topic; `None` if the broker has no such config.
    pub async fn topic_config(&mut self, topic: &str, name: &str) -> Result<Option<SmolStr>> {
        Ok(self
            .describe_configs(&ConfigResource::topic(topic), Some(name))
            .await?
            .pop()
            .and_then(|config| config.value))
    }

    /// All configs of a resource, or the one that is named.
    pub async fn describe_configs(
        &mut self,
        resource: &ConfigResource,
        name: Option<&str>,
    ) -> Result<DescribedConfigs> {
        self.send_to_owner(resource, &configs::describe(resource, name), |response| Ok(configs::described(response)?))
            .await
    }

    /// Sends an idempotent request to the broker whose configs they are, or else to any. Also
    /// retries the errors that `content` finds.
    pub async fn send_to_owner<R: Request, T>(
        &mut self,
        resource: &ConfigResource,
        request: &R,
        content: impl Fn(R::Response) -> Result<T>,
    ) -> Result<T> {
        let topic = (resource.kind == ConfigResourceType::Topic).then_some(resource.name.as_str());
        self.retry(Repeat::Idempotent, topic, async |client| {
            let Some(broker) = configs::broker_of(resource) else { return content(client.send_to_any(request).await?) };
            client.metadata(Some(&[])).await?;
            if !client.brokers().contains_key(&broker.0) {
                let why =
                    format!("broker {broker} is not in service: `rookery broker list` shows the registered brokers");
                return Err(NotThere(why).into());
            }
            content(client.cluster.send_to_node(broker.0, request, i16::MAX).await?)
        })
        .await
    }

    /// The metadata of one topic. The caller checks its error code.
    pub async fn topic(&mut self, name: &str) -> Result<MetadataResponseTopic, ClientError> {
        let topic = self.cluster.topic(name).await?;
        if topic.error_code == ErrorCode::None.code() {
            self.first_seen.entry(name.to_owned()).or_insert_with(Instant::now);
        }
        Ok(topic)
    }
}

/// Checks that a topic with `count` partitions has this one.
pub fn partition_index(topic: &str, partition: i32, count: usize) -> Result<usize, NotThere> {
    let index = usize::try_from(partition).ok().filter(|index| *index < count);
    index.ok_or_else(|| {
        NotThere(format!("partition {partition} does not exist: topic {topic} has {}", counted(count, "partition")))
    })
}

/// Reports a broker that is slow to respond, but not the same one twice in a row.
fn report_slow_brokers() -> Silence {
    let reported = Mutex::new(None::<String>);
    Arc::new(move |address| {
        let mut reported = reported.lock();
        if reported.as_deref() != Some(address) {
            say(format_args!("waiting for a response from {address}"));
            *reported = Some(address.to_owned());
        }
    })
}

/// Fails if the topic has an error or a partition without a leader.
fn require_leaders(topic: MetadataResponseTopic) -> Result<MetadataResponseTopic> {
    let name = topic.name.as_deref().unwrap_or_default();
    check(topic.error_code, None).with_context(|| format!("topic {name}"))?;
    match topic.partitions.iter().filter(|p| p.leader_id < 0).count() {
        0 => Ok(topic),
        without => {
            bail!("topic {name} has no leader for {without} of {}", counted(topic.partitions.len(), "partition"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tries::is_permanent;
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_wrong_address_a_missing_topic_and_an_unknown_outcome_are_not_retried() {
        let refused = |code: ErrorCode| check(code.code(), None).unwrap_err();
        for (repeat, topic, error, is_retried) in [
            (Repeat::Idempotent, "new", refused(ErrorCode::RequestTimedOut), true),
            (Repeat::IfNotApplied, "new", refused(ErrorCode::RequestTimedOut), false),
            (Repeat::Idempotent, "new", refused(ErrorCode::UnknownTopicOrPartition), true),
            (Repeat::Idempotent, "missing", refused(ErrorCode::UnknownTopicOrPartition), false),
            (Repeat::Idempotent, "new", ClientError::Unreachable(String::new()), false),
        ] {
            let mut client = KafkaClient::quiet(Bootstrap::one(String::new()), &ClientProperties::default());
            client.first_seen.insert("new".to_owned(), Instant::now());
            let mut first = Some(error.clone());
            let result =
                client.retry(repeat, Some(topic), async |_| first.take().map_or(Ok(()), |error| Err(error.into())));
            assert_eq!(result.await.is_ok(), is_retried, "{repeat:?} {topic} {error:?}");
        }
    }

    #[test]
    fn a_new_topic_is_retried_on_a_node_that_does_not_know_it_yet() {
        let unknown = MetadataResponseTopic {
            error_code: ErrorCode::UnknownTopicOrPartition.code(),
            name: Some("t".into()),
            ..Default::default()
        };
        assert!(!is_permanent(&require_leaders(unknown).unwrap_err()), "another try helps");
        let illegal = MetadataResponseTopic {
            error_code: ErrorCode::InvalidTopicException.code(),
            name: Some("t/".into()),
            ..Default::default()
        };
        assert!(
            is_permanent(&require_leaders(illegal).unwrap_err()),
            "the broker's lasting errors are known behind their context"
        );
    }
}
