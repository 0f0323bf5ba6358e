//! `rookery quorum recover`: continues a cluster that has lost the majority of its voters.
//!
//! | form | needs | file |
//! |---|---|---|
//! | `--data-dir` | the stopped controller that becomes the only voter | `offline` |
//! | `--data-dir --join` | any other stopped controller with an old log | `offline` |
//! | `--adopt`, `--finish` | the running, recovered cluster | `online` |
//!
//! `survey` polls the nodes that still run, and `plan` describes what is lost.

mod offline;
mod online;
mod plan;
mod survey;

use super::block_on;
use super::confirm::Confirm;
use super::http::HttpAddress;
use super::output::OutputArgument;
use anyhow::Result;
use clap::{ArgGroup, Args};
use rookery_api::LogsToAdopt;
use rookery_base::config::listeners::HostPort;
use rookery_raft::ids::TopicId;
use std::path::PathBuf;

/// The flags that act on the running cluster.
const ONLINE: [&str; 2] = ["adopt", "finish"];

/// Recover a cluster that has lost a majority of its voters for good; this can lose data
#[derive(Args)]
#[command(group(ArgGroup::new("step").required(true).args(["data_dir", "adopt", "finish"])))]
#[command(after_help = "\
Steps:
  rookery quorum recover --data-dir DIR --dry-run   on each stopped controller: compare what is lost
  rookery quorum recover --data-dir DIR             on ONE of them, which becomes the only voter
  rookery quorum recover --data-dir DIR --join      on each other controller that kept its disk; then start all
  rookery quorum add ID                             for each controller that should vote again
  rookery quorum recover --finish --dry-run         list the logs that the recovered metadata lacks
  rookery quorum recover --adopt TOPIC_ID=NAME      keep such logs as a topic
  rookery quorum recover --finish                   delete the others; resume retention and the balancer")]
pub struct QuorumRecoverArguments {
    /// The data directory of a stopped controller
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Give up this node's metadata log for that of the recovered cluster; partition data is kept
    #[arg(long, conflicts_with_all = ONLINE, conflicts_with_all = ["from", "peer", "finalize_upgrade"])]
    join: bool,
    /// Keep the metadata of this running node, or with the directory's node id, its own
    #[arg(long, value_name = "ID", conflicts_with_all = ONLINE)]
    from: Option<i32>,
    /// This node's advertised.peer.listener, if the metadata does not have it
    #[arg(long, value_name = "HOST:PORT", value_parser = peer_address, conflicts_with_all = ONLINE)]
    peer: Option<String>,
    /// Peer addresses of running nodes that are missing from the metadata
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', value_parser = peer_address)]
    #[arg(conflicts_with_all = ONLINE)]
    nodes: Vec<String>,
    /// The cluster secret (cluster.secret.file), if the peer ports require it
    #[arg(long, value_name = "FILE", conflicts_with_all = ONLINE)]
    secret_file: Option<PathBuf>,
    /// Accept that the recovery raises metadata.version to 7, so that no node can be rolled back
    #[arg(long, conflicts_with_all = ONLINE)]
    finalize_upgrade: bool,
    /// Create a topic from logs that the recovered metadata lacks
    #[arg(long, value_name = "TOPIC_ID=NAME", value_parser = adoption, conflicts_with = "dry_run")]
    adopt: Option<LogsToAdopt>,
    /// End the recovery, and delete the logs that the recovered metadata lacks
    #[arg(long)]
    finish: bool,
    /// Finish although these brokers or their disks are offline; they delete such logs on return
    #[arg(long, value_name = "ID,...", value_delimiter = ',', conflicts_with_all = ["data_dir", "adopt"])]
    without_brokers: Vec<i32>,
    /// Only show what would be lost
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirm: Confirm,
    #[command(flatten)]
    output: OutputArgument,
    #[command(flatten)]
    address: HttpAddress,
}

pub(super) fn peer_address(text: &str) -> Result<String, &'static str> {
    let address = HostPort::parse(text).filter(|address| !address.is_wildcard() && address.port != 0);
    address.map(|address| address.to_string()).ok_or("expected the HOST:PORT at which other nodes reach it")
}

fn adoption(text: &str) -> Result<LogsToAdopt, &'static str> {
    let parts = text.split_once('=').filter(|(id, _)| id.parse::<TopicId>().is_ok());
    let (id, name) =
        parts.ok_or("expected TOPIC_ID=NAME; `rookery quorum recover --finish --dry-run` lists the ids")?;
    Ok(LogsToAdopt { topic_id: id.to_owned(), topic: name.to_owned() })
}

pub fn run(arguments: &QuorumRecoverArguments) -> Result<()> {
    match (&arguments.data_dir, &arguments.adopt) {
        (Some(path), _) if arguments.join => block_on(offline::join(arguments, path)),
        (Some(path), _) => block_on(offline::recover(arguments, path)),
        (None, Some(logs)) => online::adopt(arguments, logs),
        (None, None) => online::finish(arguments),
    }
}
