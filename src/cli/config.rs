//! `rookery config`: shows and changes the configs of topics, brokers and groups.

use super::client::KafkaClient;
use super::confirm::Confirm;
use super::exit::WrongUsage;
use super::output::{OutputArgument, say, table};
use super::tries::NotThere;
use super::{ClusterAddress, preview};
use anyhow::{Context, Result};
use clap::{Args, Subcommand, ValueEnum};
use rookery_api::{ChangePreview, ParsedConfig, ProposedChange};
use rookery_base::text::escape;
use rookery_client::configs;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::describe_configs::DescribeConfigsResourceResult as Config;
use rookery_raft::record::{ConfigResource, ConfigResourceType};
use serde::Serialize;
use serde_json::json;

/// Kafka's config source `DEFAULT_CONFIG`: the config is not set.
const DEFAULT: i8 = 5;

/// Show and change configs of topics, brokers and groups
#[derive(Args)]
#[command(after_help = "\
Configs use Kafka's names and values; see docs/reference/settings.md. Changes take effect without a restart.

  rookery config get topic orders                      show overrides; --all includes defaults
  rookery config set topic orders retention.ms=3600000 cleanup.policy=delete
  rookery config unset topic orders retention.ms
  rookery config set broker all log.retention.ms=3600000
  rookery config get broker 2 --all")]
pub struct ConfigArguments {
    #[command(subcommand)]
    command: ConfigCommand,
    #[command(flatten)]
    cluster: ClusterAddress,
}

#[derive(Subcommand)]
enum ConfigCommand {
    /// Show configs
    Get {
        #[command(flatten)]
        owner: Owner,
        /// Include configs that have their default value
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        output: OutputArgument,
    },
    /// Set one or more configs atomically
    Set {
        #[command(flatten)]
        owner: Owner,
        /// Configs to set
        #[arg(required = true, value_name = "NAME=VALUE")]
        changes: Vec<String>,
        /// Validate the changes and show what they would lose, without applying them
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        confirm: Confirm,
        #[command(flatten)]
        output: OutputArgument,
    },
    /// Reset configs to their defaults
    Unset {
        #[command(flatten)]
        owner: Owner,
        /// Configs to reset
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
        /// Validate the changes and show what they would lose, without applying them
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        confirm: Confirm,
        #[command(flatten)]
        output: OutputArgument,
    },
}

#[derive(Args)]
struct Owner {
    /// Resource type
    #[arg(value_enum)]
    kind: Kind,
    /// Topic name, broker id (`all` for the cluster-wide default) or group id
    name: String,
}

#[derive(Clone, Copy, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
enum Kind {
    Topic,
    Broker,
    Group,
}

impl Owner {
    fn resource(&self) -> Result<ConfigResource> {
        let (kind, name) = match (self.kind, self.name.as_str()) {
            (Kind::Broker, "all") => (ConfigResourceType::Broker, ""),
            (Kind::Broker, id) if id.parse::<i32>().is_err() => {
                return Err(WrongUsage(format!("broker {id}: expected a node id, or `all`")).into());
            }
            (Kind::Broker, id) => (ConfigResourceType::Broker, id),
            (Kind::Topic, name) => (ConfigResourceType::Topic, name),
            (Kind::Group, id) => (ConfigResourceType::Group, id),
        };
        Ok(ConfigResource { kind, name: name.to_owned() })
    }
}

/// Runs a `rookery config` command.
pub async fn run(arguments: ConfigArguments) -> Result<()> {
    let cluster = arguments.cluster;
    let mut client = cluster.clone().client();
    match arguments.command {
        ConfigCommand::Get { owner, all, output } => {
            let mut found = described(&mut client, &owner).await?;
            found.retain(|config| all || config.config_source != DEFAULT);
            found.sort_by(|a, b| a.name.cmp(&b.name));
            let entry = |c: &Config| json!({ "name": c.name.as_str(), "value": c.value.as_deref(), "is_default": c.config_source == DEFAULT, "documentation": c.documentation.as_deref() });
            let values: Vec<_> = found.iter().map(entry).collect();
            output.show(&values, || shown(&found, &owner.name))
        }
        ConfigCommand::Set { owner, changes, dry_run, confirm, output } => {
            let changes = changes.iter().map(|change| match change.split_once('=') {
                Some((name, value)) => Ok((SmolStr::new(name), Some(SmolStr::new(value)))),
                None => Err(WrongUsage(format!("{change}: expected NAME=VALUE, such as retention.ms=3600000"))),
            });
            let changes = changes.collect::<Result<Vec<_>, _>>()?;
            let names: Vec<SmolStr> = changes.iter().map(|(name, _)| name.clone()).collect();
            change(&cluster, &mut client, &owner, changes, ChangeOptions { dry_run, confirm, output }).await?;
            // The change has succeeded, so a failure here only omits a hint.
            report_no_effect(&mut client, &owner, &names).await.or(Ok(()))
        }
        ConfigCommand::Unset { owner, names, dry_run, confirm, output } => {
            let known = described(&mut client, &owner).await?;
            if let Some(unknown) = names.iter().find(|name| !known.iter().any(|config| config.name == name.as_str())) {
                return Err(NotThere(format!(
                    "unknown config {unknown} for {}: `rookery config get` with --all lists the valid names",
                    owner.name
                ))
                .into());
            }
            let changes = names.iter().map(|name| (SmolStr::new(name), None)).collect();
            change(&cluster, &mut client, &owner, changes, ChangeOptions { dry_run, confirm, output }).await
        }
    }
}

/// Reports configs that have no effect in Rookery, which users who migrate from Kafka may not
/// expect.
async fn report_no_effect(client: &mut KafkaClient, owner: &Owner, names: &[SmolStr]) -> Result<()> {
    for config in described(client, owner).await?.iter().filter(|config| names.contains(&config.name)) {
        if let Some(why) = config.documentation.as_deref().filter(|text| text.starts_with("No effect")) {
            say(format_args!("{}: {why}", config.name));
        }
    }
    Ok(())
}

fn shown(configs: &[Config], owner: &str) -> String {
    if configs.is_empty() {
        return format!("no configs are set for `{}`; --all shows the defaults", escape(owner));
    }
    let mut table = table(["config", "value", "description"]);
    for config in configs {
        let value = if config.is_sensitive { "(secret)" } else { config.value.as_deref().unwrap_or("-") };
        table.add_row([config.name.as_str(), value, config.documentation.as_deref().unwrap_or_default()].map(escape));
    }
    table.to_string()
}

/// All configs that the owner has, set or not.
async fn described(client: &mut KafkaClient, owner: &Owner) -> Result<Vec<Config>> {
    client.describe_configs(&owner.resource()?, None).await
}

/// How `set` and `unset` make a change.
struct ChangeOptions {
    dry_run: bool,
    confirm: Confirm,
    output: OutputArgument,
}

async fn change(
    cluster: &ClusterAddress,
    client: &mut KafkaClient,
    owner: &Owner,
    changes: Vec<(SmolStr, Option<SmolStr>)>,
    ChangeOptions { dry_run, confirm, output }: ChangeOptions,
) -> Result<()> {
    let resource = owner.resource()?;
    let entry =
        |(name, value): &(SmolStr, Option<SmolStr>)| json!({ "name": name.as_str(), "value": value.as_deref() });
    let changed: Vec<_> = changes.iter().map(entry).collect();
    let mut send = async |validate_only: bool| {
        let request = configs::alter(&resource, changes.clone(), validate_only);
        let content = |response| configs::altered(&response).with_context(|| owner.name.clone());
        client.send_to_owner(&resource, &request, content).await
    };
    let values = changes.iter().map(|(name, value)| (name.as_str(), value.as_deref()));
    let proposed = ProposedChange::of_configs(&resource, values);
    let may_lose = proposed.may_lose();
    if dry_run || may_lose {
        // Only validates, so that a refusal comes first, with its own exit code.
        send(true).await?;
        let preview = match preview::of(cluster, proposed, may_lose && !confirm.is_given()).await {
            Ok(preview) => preview,
            Err(error) if may_lose => ChangePreview::missing(format_args!("{error:#}")),
            Err(_) => ChangePreview::default(),
        };
        if dry_run || !preview.losses.is_empty() {
            for ParsedConfig { name, value, meaning } in &preview.values {
                meaning.iter().for_each(|meaning| say(format_args!("{name}={value} means {meaning}")));
            }
        }
        if dry_run || preview.losses.is_empty() {
            preview.lines().for_each(say);
        } else {
            // Evidence: the operator has requested the change, and accepts what it deletes.
            confirm.ask(preview.lines(), &format!("Change the configs of {}?", owner.name))?;
        }
    }
    if !dry_run {
        send(false).await?;
    }
    output.show_json(&json!({ "kind": owner.kind, "name": owner.name, "dry_run": dry_run, "configs": changed }))
}
