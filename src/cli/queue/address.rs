//! Derives the Kafka address and the HTTP address from each other, so that `send` and `receive`
//! reach the same cluster whichever of the two is given.

use crate::cli::HTTP_VARIABLE;
use crate::cli::address::{ClusterAddress, args_from_flags, is_flag};
use crate::cli::http::{HttpAddress, rows, segment, text};
use crate::client::address;
use anyhow::{Result, anyhow};
use clap::{ArgMatches, Args};
use std::sync::OnceLock;

#[derive(Args)]
struct QueueFlags {
    /// HTTP API of any node [default: found through --bootstrap]
    #[arg(long, global = true, env = HTTP_VARIABLE, value_name = "URL")]
    http: Option<HttpAddress>,
    #[command(flatten)]
    cluster: ClusterAddress,
}

pub struct QueueAddress {
    pub http: HttpAddress,
    cluster: ClusterAddress,
    /// Whether the brokers are those that the HTTP API lists.
    follows_http: bool,
}

args_from_flags!(QueueAddress, QueueFlags);

impl QueueAddress {
    fn resolve(QueueFlags { http, cluster }: QueueFlags, matches: &ArgMatches) -> Self {
        let has_bootstrap = is_flag(matches, "bootstrap") || cluster.properties.bootstrap.is_some();
        match http.filter(|_| is_flag(matches, "http") || !has_bootstrap) {
            Some(http) => Self { http, cluster, follows_http: !has_bootstrap },
            None => {
                Self { http: HttpAddress::Bootstrap(cluster.clone(), OnceLock::new()), cluster, follows_http: false }
            }
        }
    }

    pub fn kafka(self) -> Result<ClusterAddress> {
        if !self.follows_http {
            return Ok(self.cluster);
        }
        let brokers = self.http.list("brokers")?;
        let addresses: Vec<_> = rows(&brokers).map(|broker| address(&text(&broker["host"]), &broker["port"])).collect();
        let bootstrap = addresses.join(",").parse().map_err(|_| anyhow!("{} lists no broker in service", self.http))?;
        Ok(ClusterAddress { bootstrap, ..self.cluster })
    }

    /// The path of a queue's share group in the HTTP API.
    pub fn path(&self, queue: &str) -> Result<String> {
        Ok(format!("{}/share-groups/{}", self.http.cluster()?, segment(queue)))
    }
}
