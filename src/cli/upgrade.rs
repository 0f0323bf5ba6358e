//! `rookery cluster finalize-upgrade`, and the upgrade status that `cluster` and `doctor` print.

use super::confirm::{Confirm, abridged};
use super::exit::Failure;
use super::http::{CHANGE_MAX, HttpAddress};
use super::output::{OutputArgument, joined, say};
use anyhow::{Result, bail};
use clap::Args;
use rookery_api::{SecurityStatus, UpgradeState, UpgradeStatus};
use rookery_raft::record::FeatureLevel;
use serde_json::json;

/// Switch to the new version's formats once every node runs it; this cannot be undone
#[derive(Args)]
#[command(after_help = "\
Finalizing metadata.version 3 starts log compaction, which deletes superseded records from compacted topics.")]
pub struct FinalizeArguments {
    /// Only check that the upgrade can be finalized; exits with 1 if a node blocks it
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirm: Confirm,
}

pub fn finalize(arguments: &FinalizeArguments, address: &HttpAddress, output: OutputArgument) -> Result<()> {
    // An older node would call an unfinished upgrade finalized. The first release lacks the route.
    let mut status = match status(address) {
        Ok(status) if !is_older(&status) => status,
        Err(error) if Failure::of(&error) != Failure::Unknown => return Err(error),
        _ => bail!("the node at {address} runs an older version than this command; upgrade every node first"),
    };
    if !status.topics_to_compact.is_empty() {
        say("Finalizing starts log compaction, which permanently deletes superseded records from:");
        abridged(status.topics_to_compact.iter().map(|topic| format!("topic {topic}"))).into_iter().for_each(say);
    }
    if status.state == UpgradeState::Ready {
        let security = address.get::<SecurityStatus>("/admin/v1/security")?;
        let differences = security.authorizer_differences();
        if !differences.is_empty() {
            say("Finalizing applies the strictest authorizer settings to all clients, and they differ:");
            differences.into_iter().for_each(say);
        }
        if !security.unowned_dead_letters.is_empty() && security.nodes.values().any(|node| node.authorizer == "enforce")
        {
            say("After finalizing, dead letters wait if a user may read them but not their source.");
            say("To allow such readers, then set the dead-letter topic again for:");
            abridged(security.unowned_dead_letters.iter().map(|group| format!("queue {group}")))
                .into_iter()
                .for_each(say);
        }
    }
    match status.state {
        UpgradeState::Blocked => {
            // A closed pipe must not turn the failure into success.
            let _ = output.show_json(&status);
            bail!("the upgrade is {}", describe(&status));
        }
        UpgradeState::Ready if !arguments.dry_run => {
            let loss = format!("After finalizing ({}), no node can be rolled back.", levels(&status));
            arguments.confirm.ask_on_terminal([loss], "Finalize the upgrade?")?;
            status = serde_json::from_value(address.post("/admin/v1/upgrade/finalize", &json!({}), CHANGE_MAX)?)?;
        }
        UpgradeState::Ready | UpgradeState::Finalized => {}
    }
    output.show(&status, || format!("the upgrade is {}", describe(&status)))
}

pub fn status(address: &HttpAddress) -> Result<UpgradeStatus> {
    Ok(address.get::<UpgradeStatus>("/admin/v1/upgrade")?.body)
}

/// Whether the responding node lacks a feature level of this command's release.
fn is_older(status: &UpgradeStatus) -> bool {
    FeatureLevel::latest()
        .any(|own| !status.features.iter().any(|feature| feature.name == own.name && feature.latest >= own.level))
}

/// One line with the state and the next step.
pub fn describe(status: &UpgradeStatus) -> String {
    let levels = levels(status);
    match status.state {
        UpgradeState::Finalized => format!("finalized ({levels})"),
        UpgradeState::Ready => format!("ready to be finalized ({levels}): run `rookery cluster finalize-upgrade`"),
        UpgradeState::Blocked => {
            let outdated = clause("nodes on an older version", &status.outdated_nodes);
            let unreachable = clause("unreachable voters", &status.unreachable_voters);
            format!("not ready to be finalized ({levels}){outdated}{unreachable}")
        }
    }
}

fn clause(label: &str, nodes: &[i32]) -> String {
    if nodes.is_empty() { String::new() } else { format!("; {label}: {}", joined(nodes, ", ")) }
}

fn levels(status: &UpgradeStatus) -> String {
    let levels = status.features.iter().map(|feature| match feature.finalized < feature.latest {
        true => format!("{} {} to {}", feature.name, feature.finalized, feature.latest),
        false => format!("{} {}", feature.name, feature.finalized),
    });
    levels.collect::<Vec<_>>().join(", ")
}
