//! `rookery quorum rebuild`: works on the data directory of a stopped node, not through its API.

use super::output::OutputArgument;
use anyhow::{Result, anyhow};
use clap::Args;
use rookery_raft::ids::NodeId;
use rookery_storage::quorum_rebuild::{RebuildOutcome, rebuild};
use serde_json::json;
use std::path::PathBuf;

/// Rebuild a stopped voter's damaged metadata log from the other voters; partition data is kept
#[derive(Args)]
#[command(after_help = "\
The old log is moved aside, not deleted. When the node starts, it copies the log and becomes a voter again, \
but only if the other voters form a majority without it. This command cannot check that: first run \
`rookery quorum status` against another voter and see that there is an active controller. Rebuild one voter \
at a time.

  rookery quorum rebuild --data-dir /var/lib/rookery")]
pub struct RebuildArguments {
    /// The node's data directory
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Node ids of all current voters; needed only if the directory does not record them
    #[arg(long, value_name = "ID,...", value_delimiter = ',')]
    voter_ids: Option<Vec<i32>>,
    #[command(flatten)]
    output: OutputArgument,
}

/// Rebuilds the log and prints the next step.
pub fn run(arguments: &RebuildArguments) -> Result<()> {
    let voters = arguments.voter_ids.as_ref().map(|ids| ids.iter().copied().map(NodeId).collect());
    // The message includes its cause; as a source it would be printed twice.
    let RebuildOutcome { voter, old_logs } =
        rebuild(&arguments.data_dir, voters).map_err(|error| anyhow!("{error}"))?;
    let node = voter.node_id;
    let old_logs: Vec<_> = old_logs.iter().map(|path| path.display().to_string()).collect();
    let result = json!({ "node_id": node, "directory_id": voter.directory_id.to_string(), "old_logs": old_logs });
    arguments.output.show(&result, || {
        format!(
            "Node {node} has an empty metadata log; its partition data is unchanged.\n\
             Start it, with at least one other voter in controller.quorum.voters: it copies the log.\n\
             It becomes a voter again only if a majority of all voters is running with intact logs, not counting \
             this node (2 of 3, 3 of 5).\n\
             Do not rebuild another voter until node {node} is ready; check `rookery quorum status` first.\n\
             Once it is ready, delete the old logs and identities (oldest first):\n  {}",
            old_logs.join("\n  ")
        )
    })
}
