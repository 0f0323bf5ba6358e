//! Looks up partition leaders for `rookery bench`: at the start, and whenever a failed request
//! suggests a change.

use super::super::client::{Bootstrap, KafkaClient};
use crate::ClusterAddress;
use crate::client_properties::ClientProperties;
use anyhow::{Result, anyhow};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Short, so that a hung node that still accepts connections is skipped for the next one.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The leaders in the latest metadata.
#[derive(Clone, Debug, Default)]
pub struct Leaders {
    /// `(partition, leader)` for each partition that has a leader.
    pub of: Vec<(i32, i32)>,
    pub addresses: BTreeMap<i32, String>,
}

/// Finds the leaders of a topic.
#[derive(Clone)]
pub struct Lookup {
    topic: String,
    properties: Arc<ClientProperties>,
    addresses: Vec<String>,
    next: usize,
}

impl Lookup {
    pub fn new(topic: &str, cluster: &ClusterAddress) -> Self {
        Self {
            topic: topic.to_owned(),
            properties: cluster.properties.clone(),
            addresses: cluster.bootstrap.addresses().to_vec(),
            next: 0,
        }
    }

    /// Tries each node once, until one responds.
    pub async fn leaders(&mut self) -> Result<Leaders> {
        let mut last_error = anyhow!("no broker address is known");
        for _ in 0..self.addresses.len() {
            let address = self.addresses[self.next % self.addresses.len()].clone();
            let mut client = KafkaClient::quiet(Bootstrap::one(address.clone()), &self.properties);
            match timeout(REQUEST_TIMEOUT, client.leaders(&self.topic)).await {
                Ok(Ok(of)) => {
                    let addresses = client.brokers().clone();
                    let more = addresses.values().filter(|a| !self.addresses.contains(a));
                    let more: Vec<String> = more.cloned().collect();
                    self.addresses.extend(more);
                    return Ok(Leaders { of, addresses });
                }
                Ok(Err(error)) => last_error = error,
                Err(_) => last_error = anyhow!("{address} did not respond within {} s", REQUEST_TIMEOUT.as_secs()),
            }
            self.next = (self.next + 1) % self.addresses.len();
        }
        Err(last_error)
    }
}
