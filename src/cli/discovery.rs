//! Finds a broker's admin API through its Kafka port.
//!
//! A client with a login tunnels its HTTP requests through the Kafka port (`security/tunnel.rs`).
//! For other clients, and for requests that the broker does not serve there, DescribeConfigs
//! reports `http.listener`. From this machine that address may lead to another node, above all if
//! it is a loopback address, so the cluster id and node id there must match.

use super::ClusterAddress;
use super::client::{CLIENT_ID, KafkaClient};
use super::http::{HttpAddress, Refusal, is_loopback};
use anyhow::{Context, Result, bail, ensure};
use rookery_api::ClusterStatus;
use rookery_base::config::listeners::HostPort;
use rookery_client::tunnel::Tunnel;
use rookery_client::{ClientError, ClientSecurity, check, configs};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::{DescribeConfigsRequest, MetadataRequest, MetadataResponse};
use rookery_raft::ids::NodeId;
use rookery_raft::record::ConfigResource;
use serde::Deserialize;
use std::net::{IpAddr, UdpSocket};
use std::sync::Arc;

pub const PORT_IS_HIDDEN: &str =
    "finding the HTTP port needs DescribeConfigs on the cluster: pass --http, or set rookery.http.url";

/// A part of the response of `/admin/v1/whoami`.
#[derive(Deserialize)]
struct Rights {
    #[serde(default)]
    cluster_operations: Vec<String>,
}

/// The HTTP port that a broker reports.
pub struct HttpPort {
    address: HttpAddress,
    listener: HostPort,
    broker_id: i32,
    broker_host: String,
    cluster_id: Option<String>,
    /// Whether a request would carry a login to a loopback address without TLS.
    exposes_login: bool,
}

/// The admin API of the first bootstrap broker that has a reachable one.
pub fn admin_api(cluster: &ClusterAddress) -> Result<HttpAddress> {
    let search = async {
        let mut failures = Vec::new();
        // An older broker may refuse a login that the next one takes.
        let mut denial = None;
        for broker in cluster.bootstrap.addresses() {
            match of_broker(cluster, broker).await {
                Ok(http) => return Ok(http),
                Err(error) if is_denial(&error) => denial = Some(error),
                Err(error) if matches!(error.downcast_ref(), Some(ClientError::Refused { .. })) => return Err(error),
                Err(error) => failures.push(ClientError::Unreachable(format!("{error:#}"))),
            }
        }
        if let Some(denial) = denial {
            return Err(denial);
        }
        Err(ClientError::All(failures)).context("cannot find the admin API (--http sets its address)")
    };
    // The caller may be inside a runtime, which cannot run a second one on its thread.
    let searched = std::thread::scope(|scope| scope.spawn(|| super::block_on(search)).join());
    searched.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn is_denial(error: &anyhow::Error) -> bool {
    error.downcast_ref().and_then(ClientError::kafka) == Some(ErrorCode::ClusterAuthorizationFailed)
        || error.downcast_ref::<Refusal>().is_some_and(|refusal| matches!(refusal.status.as_u16(), 401 | 403))
}

async fn of_broker(cluster: &ClusterAddress, kafka_address: &str) -> Result<HttpAddress> {
    let client = cluster.clone().client();
    let request = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
    let metadata = client.cluster().connections().send(kafka_address, &request, i16::MAX).await?;
    let security = &cluster.properties.security;
    let find_port = || HttpPort::find(&client, kafka_address, &metadata, security);
    if security.login.is_none() && security.tls.is_none() {
        return find_port().await?.verified();
    }
    let tunnel = Tunnel::new(kafka_address.to_owned(), CLIENT_ID, security.clone())?;
    let without_port = HttpAddress::new(kafka_address, security).tunneled(tunnel.clone(), None);
    // Unlike a DescribeConfigs request, this leaves no denial in the audit log.
    match without_port.get::<Rights>("/admin/v1/whoami") {
        Ok(rights) if rights.cluster_operations.iter().any(|operation| operation == "DESCRIBE_CONFIGS") => {
            let port = Arc::new(find_port().await?);
            Ok(port.address.tunneled(tunnel, Some(port.clone())))
        }
        Ok(_) => Ok(without_port),
        Err(refusal) => match find_port().await {
            Err(error) if is_denial(&error) => Err(error.context(format!("{kafka_address}: {}", refusal.root_cause()))),
            port => port?.verified(),
        },
    }
}

impl HttpPort {
    async fn find(
        client: &KafkaClient,
        kafka_address: &str,
        metadata: &MetadataResponse,
        security: &ClientSecurity,
    ) -> Result<Self> {
        let connections = client.cluster().connections();
        // Metadata does not say which broker responds, but a broker describes only itself.
        let describe = |id| configs::describe(&ConfigResource::broker(NodeId(id)), Some("http.listener")).resources;
        let resources = metadata.brokers.iter().flat_map(|broker| describe(broker.node_id)).collect();
        let request = DescribeConfigsRequest { resources, ..Default::default() };
        let results = connections.send(kafka_address, &request, i16::MAX).await?.results;
        if let Some(denied) =
            results.iter().find(|result| result.error_code == ErrorCode::ClusterAuthorizationFailed.code())
        {
            check(denied.error_code, None).context(PORT_IS_HIDDEN)?;
        }
        let own =
            metadata.brokers.iter().zip(&results).find_map(|(broker, result)| Some((broker, result.configs.first()?)));
        let (broker, config) = own.with_context(|| format!("{kafka_address} is fenced or is not a Rookery broker"))?;
        let id = broker.node_id;
        let Some(listener) = config.value.as_deref().and_then(HostPort::parse) else {
            bail!("broker {id} has its admin API disabled (http.listener is empty)");
        };
        let ip = listener.host.parse::<IpAddr>().ok();
        let is_wildcard = listener.host.is_empty() || ip.is_some_and(|ip| ip.is_unspecified());
        let host = if is_wildcard { broker.host.as_str() } else { &listener.host };
        let request = configs::describe(&ConfigResource::broker(NodeId(id)), Some("http.ssl.enable"));
        let ssl = configs::described(connections.send(kafka_address, &request, i16::MAX).await?)?.pop();
        let is_https = ssl.and_then(|config| config.value).is_some_and(|value| value.eq_ignore_ascii_case("true"));
        Ok(Self {
            address: HttpAddress::of(&HostPort { host: host.to_owned(), port: listener.port }, is_https, security),
            exposes_login: security.login.is_some() && !is_https && is_loopback(host),
            broker_id: id,
            broker_host: broker.host.to_string(),
            cluster_id: metadata.cluster_id.as_deref().map(str::to_owned),
            listener,
        })
    }

    /// The port's address, if it leads to that broker from this machine.
    pub fn verified(&self) -> Result<HttpAddress> {
        let Self { address: http, listener, broker_id: id, .. } = self;
        let hint = match is_loopback(&listener.host) {
            true => "; run the command on the broker's host, or set its http.listener to an external address",
            false => "",
        };
        // On another machine, the password would go to an unrelated process.
        if self.exposes_login {
            let is_broker_on_this_host = UdpSocket::bind((self.broker_host.as_str(), 0)).is_ok();
            ensure!(is_broker_on_this_host, "broker {id} serves HTTP only at {listener}{hint}");
        }
        let problem = match http.get::<ClusterStatus>("/admin/v1/cluster").map(|status| status.body.view) {
            Ok(view) if view.node_id == *id && view.cluster_id.as_deref() == self.cluster_id.as_deref() => {
                return Ok(http.clone());
            }
            Ok(_) => "a different node responds there".to_owned(),
            Err(error) if error.is::<Refusal>() => return Err(error.context(format!("broker {id} at {http}"))),
            Err(error) => error.root_cause().to_string(),
        };
        bail!("cannot reach broker {id} at {http}: {problem}{hint}")
    }
}
