//! The flags that select a cluster: `--bootstrap` and `--command-config`.
//!
//! A flag takes precedence over the file, and the file over the environment. A file that only the
//! environment names yields to the other variables.

use super::client::KafkaClient;
use super::client_properties::ClientProperties;
use super::http::HttpAddress;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args};
use rookery_client::Bootstrap;
use std::sync::Arc;

/// Implements [`Args`] for a type that has `fn resolve(flags, &ArgMatches) -> Self`. A derived
/// implementation cannot distinguish a flag from an environment variable.
macro_rules! args_from_flags {
    ($resolved:ty, $flags:ty) => {
        impl clap::FromArgMatches for $resolved {
            fn from_arg_matches(matches: &clap::ArgMatches) -> Result<Self, clap::Error> {
                <$flags>::from_arg_matches(matches).map(|flags| Self::resolve(flags, matches))
            }

            fn update_from_arg_matches(&mut self, matches: &clap::ArgMatches) -> Result<(), clap::Error> {
                Self::from_arg_matches(matches).map(|resolved| *self = resolved)
            }
        }

        impl clap::Args for $resolved {
            fn augment_args(command: clap::Command) -> clap::Command {
                <$flags>::augment_args(command)
            }

            fn augment_args_for_update(command: clap::Command) -> clap::Command {
                <$flags>::augment_args_for_update(command)
            }
        }
    };
}
pub(super) use args_from_flags;

/// Whether the argument `id` is on the command line.
pub fn is_flag(matches: &ArgMatches, id: &str) -> bool {
    matches.value_source(id) == Some(ValueSource::CommandLine)
}

#[derive(Args, Clone)]
struct ConfigFlag {
    /// Kafka client properties file, with the TLS and SASL settings; flags take precedence over it
    #[arg(env = super::CONFIG_VARIABLE)]
    #[arg(long, global = true, value_name = "FILE", value_parser = |path: &str| ClientProperties::read(path).map(Arc::new))]
    command_config: Option<Arc<ClientProperties>>,
}

#[derive(Args)]
struct ClusterFlags {
    /// Kafka addresses of one or more brokers, comma-separated
    #[arg(short, long, alias = "bootstrap-server", global = true, value_name = "HOST:PORT,...")]
    #[arg(env = super::BOOTSTRAP_VARIABLE, default_value = "127.0.0.1:9092")]
    bootstrap: Bootstrap,
    #[command(flatten)]
    config: ConfigFlag,
}

/// A cluster's Kafka addresses, and the client settings to use with it.
#[derive(Clone, Debug)]
pub struct ClusterAddress {
    pub bootstrap: Bootstrap,
    pub properties: Arc<ClientProperties>,
}

args_from_flags!(ClusterAddress, ClusterFlags);

impl ClusterAddress {
    fn resolve(flags: ClusterFlags, matches: &ArgMatches) -> Self {
        let properties = flags.config.command_config.unwrap_or_default();
        let is_overridden = match matches.value_source("bootstrap") {
            Some(ValueSource::CommandLine) => true,
            Some(ValueSource::EnvVariable) => !is_flag(matches, "command_config"),
            _ => false,
        };
        let from_file = properties.bootstrap.clone().filter(|_| !is_overridden);
        Self { bootstrap: from_file.unwrap_or(flags.bootstrap), properties }
    }

    /// A client that connects on its first request.
    pub fn client(self) -> KafkaClient {
        KafkaClient::new(self.bootstrap, &self.properties)
    }
}

#[derive(Args)]
struct AdminFlags {
    /// Kafka addresses of brokers; without --http, use the admin API of the first that responds
    #[arg(short, long, alias = "bootstrap-server", global = true, value_name = "HOST:PORT,...")]
    #[arg(env = unless_empty(super::BOOTSTRAP_VARIABLE))]
    bootstrap: Option<Bootstrap>,
    #[command(flatten)]
    config: ConfigFlag,
}

/// Lets an empty variable count as unset.
fn unless_empty(variable: &'static str) -> Option<&'static str> {
    std::env::var_os(variable).is_none_or(|value| !value.is_empty()).then_some(variable)
}

/// The same flags for commands that use the admin API.
#[derive(Clone)]
pub struct DiscoveryFlags {
    bootstrap: Option<Bootstrap>,
    is_bootstrap_flag: bool,
    properties: Arc<ClientProperties>,
}

args_from_flags!(DiscoveryFlags, AdminFlags);

impl DiscoveryFlags {
    fn resolve(flags: AdminFlags, matches: &ArgMatches) -> Self {
        let properties = flags.config.command_config.unwrap_or_default();
        let is_other_cluster = properties.bootstrap.is_some() && properties.bootstrap != flags.bootstrap;
        // `ROOKERY_BOOTSTRAP` is ignored if an admin URL or an explicit file selects the cluster.
        let variable_yields = std::env::var_os(super::HTTP_VARIABLE).is_some()
            || (is_flag(matches, "command_config") && properties.names_cluster())
            || (properties.http_url.is_some() && !is_other_cluster);
        Self { bootstrap: flags.bootstrap, is_bootstrap_flag: is_flag(matches, "bootstrap"), properties }
            .without_variable_if(variable_yields)
    }

    /// Ignores ROOKERY_BOOTSTRAP if `condition` holds.
    pub fn without_variable_if(self, condition: bool) -> Self {
        Self { bootstrap: self.bootstrap.filter(|_| self.is_bootstrap_flag || !condition), ..self }
    }

    pub fn properties(&self) -> Arc<ClientProperties> {
        self.properties.clone()
    }

    /// The admin API that `--bootstrap`, the file or ROOKERY_BOOTSTRAP names.
    pub fn admin_api(&self) -> Option<HttpAddress> {
        let properties = self.properties();
        if let (None, Some(url)) = (&self.bootstrap, &properties.http_url) {
            return Some(HttpAddress::new(url, &properties.security));
        }
        let bootstrap = self.bootstrap.clone().or_else(|| properties.bootstrap.clone())?;
        Some(HttpAddress::through(ClusterAddress { bootstrap, properties }))
    }
}
