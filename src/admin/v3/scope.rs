//! [`Scope`]: what a request's path names: the cluster, and a topic, partition or broker in it.

use super::super::kafka::listener;
use super::super::{Api, Caller, Problem, named};
use super::resource::{Link, Metadata};
use axum::extract::{FromRequestParts, RawPathParams};
use axum::http::header;
use axum::http::request::Parts;
use rookery_raft::ids::NodeId;
use rookery_raft::image::{BrokerRegistration, MetadataImage, PartitionRegistration, TopicImage};
use rookery_raft::record::AclOperation;
use rookery_security::acl::Action;
use std::fmt::Display;
use std::sync::Arc;

/// The context of one `/v3` request: its caller, its path parameters, and a metadata image that
/// changes only with [`Self::refresh`].
#[derive(Clone)]
pub struct Scope {
    pub image: Arc<MetadataImage>,
    pub caller: Caller,
    /// The active controller, if this node knows one.
    pub controller: Option<NodeId>,
    /// The cluster's id.
    pub cluster: String,
    /// `http://HOST/v3/clusters/ID`.
    base: String,
    parameters: Vec<(String, String)>,
}

impl FromRequestParts<Api> for Scope {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, api: &Api) -> Result<Self, Problem> {
        let caller = Caller::from_request_parts(parts, api).await?;
        let given = RawPathParams::from_request_parts(parts, api).await;
        let given = given.map_err(|e| Problem::bad_request(e.to_string()))?;
        let parameters: Vec<_> = given.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let image = caller.image();
        let Some(cluster) = image.cluster.cluster_id().map(|id| id.to_string()) else {
            return Err(Problem::unavailable("this node has no cluster metadata yet: see /health/ready"));
        };
        if let Some((_, requested)) =
            parameters.iter().find(|(name, requested)| name == "cluster_id" && *requested != cluster)
        {
            return Err(Problem::not_found(format!("cluster_id: this is cluster {cluster}, not `{requested}`")));
        }
        let host = parts.headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or("localhost");
        let scheme = if caller.identity().remote.is_https { "https" } else { "http" };
        let base = format!("{scheme}://{host}/v3/clusters/{cluster}");
        Ok(Self { controller: caller.view().controller(), caller, image, cluster, base, parameters })
    }
}

impl Scope {
    /// Replaces the image with the node's current metadata.
    pub fn refresh(&mut self) {
        self.image = self.caller.image();
    }

    /// A parameter of the path; empty if the path has none of this name.
    pub fn text(&self, name: &str) -> &str {
        self.parameters.iter().find(|(known, _)| known == name).map_or("", |(_, value)| value)
    }

    /// Whether the path has a parameter of this name.
    pub fn has(&self, name: &str) -> bool {
        self.parameters.iter().any(|(known, _)| known == name)
    }

    /// A parameter of the path, parsed as a number.
    pub fn number(&self, name: &str) -> Result<i32, Problem> {
        named::number(name, self.text(name))
    }

    /// The topic that the path names.
    pub fn topic(&self) -> Result<&Arc<TopicImage>, Problem> {
        named::topic(&self.image, self.text("topic_name"))
    }

    /// The topics on which the caller has `operation`, sorted by name and starting at `from`.
    pub fn topics_from<'a>(
        &'a self,
        from: &'a str,
        operation: AclOperation,
    ) -> impl Iterator<Item = &'a Arc<TopicImage>> {
        self.image
            .topics
            .iter_by_name_from(from)
            .filter(move |topic| self.caller.may(Action::topic(operation, &topic.name)))
    }

    /// The partition that the path names.
    pub fn partition(&self) -> Result<(&Arc<TopicImage>, i32, &Arc<PartitionRegistration>), Problem> {
        let (topic, number) = (self.topic()?, self.number("partition_id")?);
        Ok((topic, number, named::partition(topic, number)?))
    }

    /// The unfenced brokers that have a listener.
    pub fn brokers(&self) -> impl Iterator<Item = &Arc<BrokerRegistration>> {
        self.image.cluster.brokers().filter(|broker| !broker.fenced && listener(broker).is_some())
    }

    /// The broker that the path names.
    pub fn broker(&self) -> Result<&Arc<BrokerRegistration>, Problem> {
        let id = self.number("broker_id")?;
        let found = self.brokers().find(|broker| broker.id().0 == id);
        found.ok_or_else(|| Problem::not_found(format!("broker {id} is not in service: see /admin/v1/brokers")))
    }

    /// The URL of something in the cluster.
    pub fn url(&self, path: impl Display) -> String {
        format!("{}/{path}", self.base)
    }

    /// A link to something in the cluster.
    pub fn link(&self, path: impl Display) -> Link {
        Link { related: self.url(path) }
    }

    /// A resource's URL, and its name in Confluent's notation, such as `topic=orders/partition=3`.
    pub fn metadata(&self, path: impl Display, name: impl Display) -> Metadata {
        Metadata { this: self.url(path), resource_name: format!("crn:///kafka={}/{name}", self.cluster) }
    }

    /// The URL and resource name of the cluster itself.
    pub fn cluster_metadata(&self) -> Metadata {
        Metadata { this: self.base.clone(), resource_name: format!("crn:///kafka={}", self.cluster) }
    }
}
