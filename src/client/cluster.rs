//! Sends requests to a cluster: parses bootstrap addresses, and tracks the brokers in its metadata.

use super::{ClientError, Connections, address};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::metadata::{MetadataRequestTopic, MetadataResponseTopic};
use rookery_protocol::messages::{MetadataRequest, MetadataResponse, Request};
use std::collections::BTreeMap;
use std::str::FromStr;

/// One or more bootstrap addresses, parsed from `HOST:PORT,...`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bootstrap(Vec<String>);

impl FromStr for Bootstrap {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let addresses: Vec<String> =
            text.split(',').map(str::trim).filter(|a| !a.is_empty()).map(str::to_owned).collect();
        let fits = |address: &String| {
            address.rsplit_once(':').is_some_and(|(host, port)| {
                !host.is_empty() && !host.contains('/') && port.parse::<u16>().is_ok_and(|port| port > 0)
            })
        };
        match addresses.iter().find(|a| !fits(a)) {
            Some(wrong) => Err(format!("`{wrong}` is not HOST:PORT, such as 127.0.0.1:9092")),
            None if addresses.is_empty() => Err("expected HOST:PORT, such as 127.0.0.1:9092".to_owned()),
            None => Ok(Self(addresses)),
        }
    }
}

impl Bootstrap {
    pub fn addresses(&self) -> &[String] {
        &self.0
    }

    /// A list with a single address.
    pub fn one(address: String) -> Self {
        Self(vec![address])
    }
}

/// The bootstrap addresses of a cluster, its brokers in the latest metadata, and a connection pool.
pub struct Cluster {
    bootstrap: Bootstrap,
    brokers: BTreeMap<i32, String>,
    connections: Connections,
}

impl Cluster {
    pub fn new(bootstrap: Bootstrap, connections: Connections) -> Self {
        Self { bootstrap, brokers: BTreeMap::new(), connections }
    }

    /// The address of each broker in the latest metadata, by node id.
    pub fn brokers(&self) -> &BTreeMap<i32, String> {
        &self.brokers
    }

    /// The connection pool, for requests to a specific address.
    pub fn connections(&self) -> &Connections {
        &self.connections
    }

    /// The address of a node in the latest metadata.
    pub fn address_of(&self, node: i32) -> Result<&str, ClientError> {
        let known = self.brokers.get(&node).map(String::as_str);
        known.ok_or_else(|| ClientError::Unreachable(format!("the metadata has no address for broker {node}")))
    }

    /// Tries the brokers in turn until one responds.
    pub async fn send_to_any<R: Request>(&self, request: &R) -> Result<R::Response, ClientError> {
        self.connections.send_to_any(&self.addresses(), request).await
    }

    /// The known brokers, and then the other bootstrap addresses.
    pub(crate) fn addresses(&self) -> Vec<String> {
        let mut known: Vec<String> = self.brokers.values().cloned().collect();
        known.extend(self.bootstrap.0.iter().filter(|a| !self.brokers.values().any(|b| b == *a)).cloned());
        known
    }

    /// Sends a request to one node, in at most `version_max`.
    pub async fn send_to_node<R: Request>(
        &self,
        node: i32,
        request: &R,
        version_max: i16,
    ) -> Result<R::Response, ClientError> {
        self.connections.send(self.address_of(node)?, request, version_max).await
    }

    /// Requests the metadata of `topics` (all for `None`), and updates the known brokers.
    pub async fn metadata(&mut self, topics: Option<&[&str]>) -> Result<MetadataResponse, ClientError> {
        let topic = |name: &&str| MetadataRequestTopic { name: Some(SmolStr::new(name)), ..Default::default() };
        let request = MetadataRequest {
            topics: topics.map(|names| names.iter().map(topic).collect()),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let response = self.send_to_any(&request).await?;
        self.brokers = response.brokers.iter().map(|b| (b.node_id, address(&b.host, b.port))).collect();
        Ok(response)
    }

    /// The metadata of one topic.
    pub async fn topic(&mut self, name: &str) -> Result<MetadataResponseTopic, ClientError> {
        let topic = self.metadata(Some(&[name])).await?.topics.into_iter().next();
        topic.ok_or_else(|| ClientError::omitted(format_args!("topic {name}")))
    }
}
