//! Derives the Kafka address and the HTTP address from each other, so that a command that uses
//! both reaches the same cluster whichever of the two is given.

use crate::HTTP_VARIABLE;
use crate::address::{ClusterAddress, args_from_flags, is_flag};
use crate::http::{HttpAddress, checked_url, segment};
use crate::output::or_dash;
use anyhow::{Result, anyhow};
use clap::{ArgMatches, Args};
use rookery_api::BrokerData;
use rookery_client::address;

#[derive(Args)]
struct DualFlags {
    /// HTTP API of any node [default: found through --bootstrap]
    #[arg(long, global = true, env = HTTP_VARIABLE, value_name = "URL", value_parser = checked_url)]
    http: Option<String>,
    #[command(flatten)]
    cluster: ClusterAddress,
}

pub struct DualAddress {
    pub http: HttpAddress,
    cluster: ClusterAddress,
    /// Whether the brokers are those that the HTTP API lists.
    follows_http: bool,
}

args_from_flags!(DualAddress, DualFlags);

impl DualAddress {
    /// Chooses the HTTP address: `--http`, the environment, the properties file, or else through
    /// the brokers. The environment yields to a flag that names a cluster, and the file to other
    /// bootstrap servers than its own, because those may belong to another cluster.
    fn resolve(DualFlags { http, cluster }: DualFlags, matches: &ArgMatches) -> Self {
        let has_bootstrap = is_flag(matches, "bootstrap") || cluster.properties.bootstrap.is_some();
        let properties = &cluster.properties;
        let flag_names_cluster =
            is_flag(matches, "bootstrap") || (is_flag(matches, "command_config") && properties.names_cluster());
        let url_from_file = properties
            .http_url
            .clone()
            .filter(|_| Some(&cluster.bootstrap) == properties.bootstrap.as_ref() || !has_bootstrap);
        match http.filter(|_| is_flag(matches, "http") || !flag_names_cluster).or(url_from_file) {
            Some(url) => {
                Self { http: HttpAddress::new(&url, &properties.security), cluster, follows_http: !has_bootstrap }
            }
            None => Self { http: HttpAddress::through(cluster.clone()), cluster, follows_http: false },
        }
    }

    pub fn kafka(self) -> Result<ClusterAddress> {
        if !self.follows_http {
            return Ok(self.cluster);
        }
        let brokers = self.http.list::<BrokerData>("brokers")?;
        let addresses: Vec<_> =
            brokers.iter().map(|broker| address(&or_dash(&broker.host), or_dash(&broker.port))).collect();
        let bootstrap = addresses.join(",").parse().map_err(|_| anyhow!("{} lists no broker in service", self.http))?;
        Ok(ClusterAddress { bootstrap, ..self.cluster })
    }

    /// The path of a queue's share group in the HTTP API.
    pub fn queue_path(&self, queue: &str) -> Result<String> {
        Ok(format!("{}/share-groups/{}", self.http.cluster()?, segment(queue)))
    }
}

#[derive(Args)]
struct RecordAddressFlags {
    /// HTTP API of any node, used only to fetch schemas [default: found through --bootstrap]
    #[arg(long, env = HTTP_VARIABLE, value_name = "URL", value_parser = checked_url)]
    http: Option<String>,
    #[command(flatten)]
    cluster: ClusterAddress,
}

/// For `produce` and `consume`, whose brokers never follow the HTTP address.
pub struct RecordAddress {
    pub http: HttpAddress,
    pub cluster: ClusterAddress,
}

args_from_flags!(RecordAddress, RecordAddressFlags);

impl RecordAddress {
    fn resolve(RecordAddressFlags { http, cluster }: RecordAddressFlags, matches: &ArgMatches) -> Self {
        let DualAddress { http, cluster, .. } = DualAddress::resolve(DualFlags { http, cluster }, matches);
        Self { http, cluster }
    }
}
