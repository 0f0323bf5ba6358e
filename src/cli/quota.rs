//! `rookery quota`: manages client quotas over the Kafka protocol.

use super::ClusterAddress;
use super::client::KafkaClient;
use super::output::{OutputArgument, table};
use super::tries::NotThere;
use anyhow::{Result, ensure};
use clap::{Args, Subcommand};
use rookery_base::text::escape;
use rookery_client::ClientError;
use rookery_client::quotas::{self, Entity, Limits};
use rookery_protocol::error::ErrorCode;
use rookery_raft::image::config_def::units;
use serde_json::json;
use std::collections::BTreeMap;
use std::net::IpAddr;

const NAMES: [&str; 5] = [
    "producer_byte_rate",
    "consumer_byte_rate",
    "request_percentage",
    "controller_mutation_rate",
    "connection_creation_rate",
];

/// Set, list and delete client quotas
#[derive(Args)]
#[command(after_help = "\
Each broker enforces a quota by itself. The most specific entity applies. Listing needs DescribeConfigs on the \
cluster, and a change needs AlterConfigs on it.

  rookery quota set --user alice producer_byte_rate=10MiB consumer_byte_rate=20MiB
  rookery quota set --default-user request_percentage=50
  rookery quota set --ip 192.0.2.7 connection_creation_rate=20
  rookery quota delete --user alice")]
pub struct QuotaArguments {
    #[command(subcommand)]
    command: QuotaCommand,
    #[command(flatten)]
    output: OutputArgument,
    #[command(flatten)]
    cluster: ClusterAddress,
}

#[derive(Subcommand)]
enum QuotaCommand {
    /// List all quotas
    List,
    /// Set quotas of an entity; its other quotas stay
    Set {
        #[command(flatten)]
        entity: EntityFlags,
        #[arg(required = true, value_name = "NAME=LIMIT", value_parser = limit, help = NAMES.join(", "))]
        limits: Vec<(String, f64)>,
    },
    /// Delete quotas of an entity
    Delete {
        #[command(flatten)]
        entity: EntityFlags,
        /// The quotas to delete [default: all]
        #[arg(value_name = "NAME", value_parser = NAMES)]
        names: Vec<String>,
    },
}

#[derive(Args)]
#[group(required = true, multiple = true)]
struct EntityFlags {
    /// A user
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Each user without a quota of its own
    #[arg(long, conflicts_with = "user")]
    default_user: bool,
    /// A client id
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// Each client id without a quota of its own
    #[arg(long, conflicts_with = "client_id")]
    default_client_id: bool,
    /// A client address, for connection_creation_rate
    #[arg(long, value_name = "ADDRESS")]
    ip: Option<IpAddr>,
    /// Each address without a quota of its own
    #[arg(long, conflicts_with = "ip")]
    default_ip: bool,
}

impl From<EntityFlags> for Entity {
    fn from(flags: EntityFlags) -> Self {
        let parts = [
            ("user", flags.user.map(|name| name.strip_prefix("User:").unwrap_or(&name).to_owned()), flags.default_user),
            ("client-id", flags.client_id, flags.default_client_id),
            ("ip", flags.ip.map(|address| address.to_string()), flags.default_ip),
        ];
        let given = parts.into_iter().filter(|(_, name, is_default)| name.is_some() || *is_default);
        given.map(|(kind, name, _)| (kind.to_owned(), name)).collect()
    }
}

fn limit(text: &str) -> Result<(String, f64), String> {
    let known = text.split_once('=').filter(|(name, _)| NAMES.contains(name));
    let (name, value) = known.ok_or_else(|| format!("expected NAME=LIMIT, with one of {}", NAMES.join(", ")))?;
    let value =
        if name.ends_with("byte_rate") { units::bytes(value).map(|bytes| bytes as f64) } else { value.parse().ok() };
    let value = value.filter(|value| value.is_finite() && *value > 0.0).ok_or("expected a positive limit")?;
    Ok((name.to_owned(), value))
}

pub async fn run(QuotaArguments { command, output, cluster }: QuotaArguments) -> Result<()> {
    let mut client = cluster.client();
    let (entity, changes): (Entity, BTreeMap<_, _>) = match command {
        QuotaCommand::List => return show(&all(&mut client).await?, output),
        QuotaCommand::Set { entity, limits } => {
            (entity.into(), limits.into_iter().map(|(name, limit)| (name, Some(limit))).collect())
        }
        QuotaCommand::Delete { entity, names } => {
            let mut stored = all(&mut client).await?;
            let typed = entity.user.clone();
            let entity = Entity::from(entity);
            // An older release or a mirror can have stored the name with its `User:`.
            let mut literal = entity.clone();
            literal.extend(typed.map(|name| ("user".to_owned(), Some(name))));
            let entity = if stored.contains_key(&literal) { literal } else { entity };
            let mut existing = stored.remove(&entity).unwrap_or_default();
            existing.retain(|name, _| names.is_empty() || names.contains(name));
            ensure!(!existing.is_empty(), NotThere(format!("there is no such quota for {}", describe(&entity))));
            (entity, existing.into_keys().map(|name| (name, None)).collect())
        }
    };
    let request = quotas::alter(&entity, &changes, false);
    let altered = client.patiently(async |client| Ok(quotas::altered(&client.send_to_any(&request).await?)?)).await;
    altered.map_err(|error| explain_denial(error, "changing a quota needs AlterConfigs on the cluster"))?;
    output.show_json(&json!({ "entity": entity, "limits": changes }))
}

async fn all(client: &mut KafkaClient) -> Result<BTreeMap<Entity, Limits>> {
    let request = quotas::describe_all();
    let all = client.patiently(async |client| Ok(quotas::described(client.send_to_any(&request).await?)?)).await;
    all.map_err(|error| explain_denial(error, "reading quotas needs DescribeConfigs on the cluster"))
}

/// Adds `need` to a denial, whose error code does not say which right is missing.
fn explain_denial(error: anyhow::Error, need: &'static str) -> anyhow::Error {
    match error.downcast_ref().and_then(ClientError::kafka) {
        Some(ErrorCode::ClusterAuthorizationFailed) => error.context(need),
        _ => error,
    }
}

fn show(all: &BTreeMap<Entity, Limits>, output: OutputArgument) -> Result<()> {
    let entries: Vec<_> = all.iter().map(|(entity, limits)| json!({ "entity": entity, "limits": limits })).collect();
    output.show(&entries, || {
        let mut table = table(["entity", "quota", "limit"]);
        for (entity, limits) in all {
            table.add_rows(limits.iter().map(|(name, limit)| [describe(entity), name.clone(), limit.to_string()]));
        }
        table.to_string()
    })
}

fn describe(entity: &Entity) -> String {
    let parts = entity.iter().rev().map(|(kind, name)| match name {
        Some(name) => format!("{kind} {}", escape(name)),
        None => format!("default {kind}"),
    });
    parts.collect::<Vec<_>>().join(", ")
}
