//! `rookery group`: consumer groups, what they have read, and what they should read.

use super::group_offsets;
use super::http::{HttpAddress, rows, segment, text};
use super::output::{OutputArgument, table};
use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

/// List, describe and delete consumer and share groups, and reset their offsets
#[derive(Args)]
#[command(after_help = "\
`list` and `describe` use the admin API, which they find through --bootstrap unless --http is given.

  rookery group describe billing                       show members, offsets and lag
  rookery group reset billing orders --to earliest     rewind to the start; stop the consumers first
  rookery group reset billing orders --to 2026-03-01T14:00:00Z --dry-run")]
pub struct GroupArguments {
    #[command(subcommand)]
    command: GroupCommand,
}

#[derive(Subcommand)]
enum GroupCommand {
    /// List all consumer and share groups
    List {
        #[command(flatten)]
        output: OutputArgument,
        #[command(flatten)]
        address: HttpAddress,
    },
    /// Show a group's members, offsets and lag
    Describe {
        /// Group id
        group: String,
        #[command(flatten)]
        output: OutputArgument,
        #[command(flatten)]
        address: HttpAddress,
    },
    Delete(group_offsets::DeleteArguments),
    Reset(group_offsets::ResetArguments),
}

/// Do what was asked.
pub async fn run(arguments: GroupArguments) -> Result<()> {
    match arguments.command {
        GroupCommand::List { output, address } => {
            let groups = address.list("consumer-groups")?;
            output.show(&groups, || {
                let mut table = table(["group", "state", "assignor", "type"]);
                rows(&groups).for_each(|g| {
                    table.add_row(
                        ["consumer_group_id", "state", "partition_assignor", "type"].map(|field| text(&g[field])),
                    );
                });
                table.to_string()
            })
        }
        GroupCommand::Describe { group, output, address } => {
            let path = format!("consumer-groups/{}", segment(&group));
            let mut found = address.resource(&path)?;
            found["consumers"] = address.list(&format!("{path}/consumers"))?;
            found["lags"] = address.list(&format!("{path}/lags"))?;
            // The members of a share group have the same partitions.
            if found["type"] != "SHARE" {
                add_unread(&address, &path, &mut found)?;
            }
            output.show(&found, || described(&found))
        }
        GroupCommand::Delete(arguments) => group_offsets::delete(arguments).await,
        GroupCommand::Reset(arguments) => group_offsets::reset(arguments).await,
    }
}

/// Partitions that a member reads, and of which nothing is committed yet.
fn add_unread(address: &HttpAddress, path: &str, group: &mut Value) -> Result<()> {
    let mut unread = Vec::new();
    for member in rows(&group["consumers"]) {
        let id = member["consumer_id"].as_str().unwrap_or_default();
        for assigned in rows(&address.list(&format!("{path}/consumers/{}/assignments", segment(id)))?) {
            let is_same =
                |lag: &&Value| ["topic_name", "partition_id"].iter().all(|field| lag[*field] == assigned[*field]);
            if rows(&group["lags"]).find(is_same).is_none() {
                unread.push(json!({
                    "topic_name": assigned["topic_name"],
                    "partition_id": assigned["partition_id"],
                    "consumer_id": assigned["consumer_id"],
                }));
            }
        }
    }
    if let Value::Array(lags) = &mut group["lags"] {
        lags.extend(unread);
    }
    Ok(())
}

fn described(group: &Value) -> String {
    let mut offsets = table(["partition", "offset", "end", "lag", "consumer"]);
    for lag in rows(&group["lags"]) {
        offsets.add_row([
            format!("{}-{}", text(&lag["topic_name"]), text(&lag["partition_id"])),
            text(&lag["current_offset"]),
            text(&lag["log_end_offset"]),
            text(&lag["lag"]),
            text(&lag["consumer_id"]),
        ]);
    }
    let members = rows(&group["consumers"]).count();
    let protocol = match group["type"].as_str() {
        Some("CLASSIC") | None => String::new(),
        Some(_) => format!(", {} protocol", text(&group["type"]).to_lowercase()),
    };
    format!(
        "group {}, {}, {members} members{protocol}\n{offsets}",
        text(&group["consumer_group_id"]),
        text(&group["state"])
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_is_told_with_what_it_has_not_read() {
        let lag = json!({ "topic_name": "t", "partition_id": 0, "current_offset": 9, "log_end_offset": 49, "lag": 40, "consumer_id": "" });
        let said = described(&json!({ "consumer_group_id": "g", "state": "EMPTY", "consumers": [], "lags": [lag] }));
        assert!(said.starts_with("group g, EMPTY, 0 members\n") && said.contains("t-0"), "{said}");
    }
}
