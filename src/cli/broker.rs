//! `rookery broker`: lists, drains and unregisters brokers, and shows their disk usage.

use super::confirm::Confirm;
use super::http::{HttpAddress, Refusal, Typed};
use super::maintenance::{self, MaintenanceArguments};
use super::output::{OutputArgument, counted, or_dash, progress, row, say, size, table};
use super::reassign::moving;
use super::reassign::waiting::{StallNotices, across_restarts, stalls};
use anyhow::{Context, Result, ensure};
use clap::{Args, Subcommand};
use rookery_api::{
    BrokerState, BrokerSummary, ChangePreview, ChangePreviews, ClusterHealth, Drain, PreviewRequest, ProposedAction,
    ProposedChange, QuorumInfo, StorageView,
};
use rookery_raft::shell;
use serde_json::json;
use std::thread::sleep;
use std::time::{Duration, Instant};

const POLL: Duration = Duration::from_millis(500);
/// A drain does not mention the logs that the broker compares and deletes within this time.
const USUAL_DELETION_TIME: Duration = Duration::from_secs(10);

/// List, drain and remove brokers, and show their disk usage
#[derive(Args)]
#[command(after_help = "\
To add a broker, start it with the cluster's voters and an unused node id.

  rookery server --node-id 4 --roles broker --voters 1@n1:9192,2@n2:9192,3@n3:9192 --listen n4:9092 --peer n4:9192 --data-dir /data
  rookery reassign balance            move replicas onto the new broker

  rookery broker storage              show disk usage and the largest replicas
  rookery broker storage --topic orders

  rookery broker can-stop 2           exit with 1 if stopping it would block writes
  rookery broker maintenance 2        move leadership away before a restart; --end afterwards

  rookery broker drain 2              cordon broker 2 and move all its replicas away
  rookery broker remove 2             unregister it after it has stopped")]
pub struct BrokerArguments {
    #[command(subcommand)]
    command: BrokerCommand,
    #[command(flatten)]
    address: HttpAddress,
}

#[derive(Subcommand)]
enum BrokerCommand {
    /// List the registered brokers and their problems
    List {
        #[command(flatten)]
        output: OutputArgument,
    },
    /// Show disk usage and the largest replicas
    Storage {
        /// Only replicas of this topic
        #[arg(long, value_name = "NAME")]
        topic: Option<String>,
        /// Only this broker
        #[arg(long, value_name = "ID")]
        broker: Option<i32>,
        /// Maximum number of replicas to list
        #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..=10_000))]
        limit: u16,
        /// Continue from the token printed at the end of the previous page
        #[arg(long, value_name = "NEXT")]
        after: Option<String>,
        #[command(flatten)]
        output: OutputArgument,
    },
    /// Check that stopping a broker keeps min.insync.replicas and the quorum's majority
    CanStop {
        /// Node id
        id: i32,
        #[command(flatten)]
        output: OutputArgument,
    },
    Maintenance(MaintenanceArguments),
    /// Move all replicas off a broker and cordon it, so that it gets no new ones
    Drain {
        /// Node id
        id: i32,
        /// Return without waiting for the drain to finish; `rookery broker list` shows its progress
        #[arg(long)]
        no_wait: bool,
        /// Limit replication to each broker, in bytes per second, such as 50MB or 800KiB
        #[arg(long, value_name = "BYTES", value_parser = super::reassign::rate)]
        throttle: Option<u64>,
        #[command(flatten)]
        output: OutputArgument,
    },
    /// Uncordon a drained broker, so that it accepts new replicas
    Restore {
        /// Node id
        id: i32,
        #[command(flatten)]
        output: OutputArgument,
    },
    /// Unregister a stopped broker that has no replicas
    Remove {
        /// Node id
        id: i32,
        #[command(flatten)]
        output: OutputArgument,
        #[command(flatten)]
        confirm: Confirm,
    },
}

/// Runs a `rookery broker` command.
pub fn run(arguments: &BrokerArguments) -> Result<()> {
    let http = &arguments.address;
    match arguments.command {
        BrokerCommand::List { output } => {
            let (brokers, _) = http.pages::<BrokerState>("/admin/v1/brokers", "brokers")?;
            output.show(&brokers, || list(&brokers))
        }
        BrokerCommand::Storage { ref topic, broker, limit, ref after, output } => {
            let mut parameters = vec![("limit", limit.to_string())];
            parameters.extend(topic.clone().map(|name| ("topic", name)));
            parameters.extend(broker.map(|id| ("broker", id.to_string())));
            parameters.extend(after.clone().map(|next| ("after", next)));
            let found = http.get_with::<StorageView>("/admin/v1/storage", &parameters)?;
            output.show(&found, || storage(&found))
        }
        BrokerCommand::CanStop { id, output } => maintenance::can_stop(http, id, output),
        BrokerCommand::Maintenance(ref arguments) => maintenance::run(http, arguments),
        BrokerCommand::Drain { id, no_wait, throttle, output } => {
            let Drain { replicas, warnings, .. } = drain(http, id, throttle, !no_wait)?;
            let status = if replicas > 0 { "draining" } else { "drained" };
            output.show_json(&json!({ "node_id": id, "status": status, "replicas": replicas, "warnings": warnings }))
        }
        BrokerCommand::Restore { id, output } => {
            http.post(&format!("/admin/v1/brokers/{id}/restore"), &json!({}), super::http::REQUEST_TIMEOUT)?;
            say(format_args!("broker {id} accepts new replicas again"));
            output.show_json(&json!({ "node_id": id, "status": "restored" }))
        }
        BrokerCommand::Remove { id, output, confirm } => {
            confirm_removal(http, id, confirm)?;
            http.delete(&format!("/admin/v1/brokers/{id}"))?;
            say(format_args!("broker {id} is unregistered"));
            report_vote(http, id);
            output.show_json(&json!({ "node_id": id, "status": "removed" }))
        }
    }
}

/// Prints what a removal loses, and prompts if needed. Fails if the node would refuse it.
fn confirm_removal(http: &HttpAddress, id: i32, confirm: Confirm) -> Result<()> {
    let change = ProposedChange { broker: Some(id), ..ProposedChange::new(ProposedAction::UnregisterBroker) };
    let request = PreviewRequest { changes: vec![change], ..Default::default() };
    let lacks_route = |refusal: &Refusal| refusal.detail.starts_with("no such resource");
    let preview = match http.post("/admin/v1/previews", &request, super::http::CHANGE_MAX) {
        Err(error) if error.downcast_ref::<Refusal>().is_some_and(lacks_route) => removal_by_health(http, id),
        response => {
            Typed::<ChangePreviews>::parse(response?)?.body.previews.pop().context("the response has no preview")?
        }
    };
    ensure!(preview.obstacles.is_empty(), "{}", preview.obstacles.join("; "));
    confirm.ask_if(!preview.losses.is_empty(), preview.lines(), &format!("Remove broker {id}?"))
}

/// Stands in for the preview on a node of 0.4.0, whose health names differing retention defaults.
fn removal_by_health(http: &HttpAddress, id: i32) -> ChangePreview {
    let retention = match http.get::<ClusterHealth>("/admin/v1/health") {
        Ok(health) => health.body.checks.into_iter().find(|check| check.name == "retention").map(|check| check.found),
        Err(error) => Some(format!("cannot compare the brokers' retention defaults: {error}")),
    };
    let loss =
        retention.map(|found| format!("{found}; if only broker {id} has the longest, removing it deletes older data"));
    let warning = format!(
        "the disks of broker {id} are not checked, and may hold records that the leaders lack: keep them unless \
         `rookery broker drain {id}` finished without a warning"
    );
    ChangePreview { losses: Vec::from_iter(loss), warnings: vec![warning], ..Default::default() }
}

fn list(brokers: &[Typed<BrokerState>]) -> String {
    let mut table = table(["node", "state", "leads", "replicas", "rack", "listeners", "troubles"]);
    for listed in brokers {
        let BrokerSummary { node_id, leads, replicas, rack, listeners, .. } = &listed.broker;
        let state = state(&listed.broker, listed.unreachable, listed.maintenance_until.is_some());
        let troubles = listed.troubles.join("; ");
        table.add_row(row(&[node_id, &state, leads, replicas, &or_dash(rack), &listeners.join("; "), &troubles]));
    }
    table.to_string()
}

fn storage(found: &StorageView) -> String {
    let mut directories = table(["broker", "total", "free", "replicas", "size", "directory", "error"]);
    for directory in &found.directories {
        let [total, free, used] =
            [directory.total_bytes, directory.usable_bytes, Some(directory.replica_bytes)].map(size);
        let [path, error] = [&directory.path, &directory.error].map(or_dash);
        directories.add_row(row(&[&directory.broker_id, &total, &free, &directory.replicas, &used, &path, &error]));
    }
    let mut replicas = table(["replica", "broker", "size", "lag"]);
    for replica in &found.replicas {
        let future = if replica.is_future { " (future)" } else { "" };
        let name = format!("{}-{}{future}", replica.topic, replica.partition);
        replicas.add_row(row(&[&name, &replica.broker_id, &size(Some(replica.size_bytes)), &replica.offset_lag]));
    }
    let more = match found.more {
        0 => String::new(),
        more => {
            let after = shell::command("--after {}", &[&or_dash(&found.next)]);
            format!("\nand {more} smaller ones ({after}; or --limit, --topic, --broker)")
        }
    };
    format!("{directories}\n\n{replicas}{more}")
}

/// A broker's state as tables show it.
pub fn state(broker: &BrokerSummary, is_unreachable: bool, in_maintenance: bool) -> &'static str {
    match () {
        () if broker.fenced => "fenced",
        () if is_unreachable => "unreachable",
        () if broker.shutting_down => "leaving",
        () if in_maintenance => "maintenance",
        () if broker.cordoned && broker.replicas == 0 => "drained",
        () if broker.cordoned => "draining",
        () => "in service",
    }
}

/// Suggests removing the broker from the quorum: a voter that never returns lowers the number of
/// failures that the quorum tolerates.
fn report_vote(http: &HttpAddress, id: i32) {
    // The command has succeeded, so a failure here only omits a hint.
    let Ok(quorum) = http.get::<QuorumInfo>("/admin/v1/quorum") else { return };
    if quorum.voters.iter().any(|voter| voter.node_id == id) {
        say(format_args!(
            "node {id} is also a voter in the metadata quorum; remove it with `rookery quorum remove {id}`"
        ));
    }
}

/// Starts a drain and, with `wait`, repeats the request until no replica is left. Returns the last
/// response.
fn drain(http: &HttpAddress, id: i32, throttle: Option<u64>, wait: bool) -> Result<Drain> {
    let body = json!({ "bytes_per_second": throttle });
    let path = format!("/admin/v1/brokers/{id}/drain");
    let request = || Typed::<Drain>::parse(http.post(&path, &body, super::http::CHANGE_MAX)?);
    let mut drain = request()?.body;
    let all = drain.replicas as u64;
    if !wait && all > 0 {
        say(format_args!(
            "moving {} off broker {id}: `rookery broker list` shows how many are left",
            counted(all, "replica")
        ));
        say("repeat this command before you stop the broker, to check its disks");
        if throttle.is_some() {
            say(format_args!("the throttle stays until `rookery reassign wait` removes it"));
        }
        return Ok(drain);
    }
    let bar = progress(all, format!("replicas of broker {id} moved"));
    let mut notices = StallNotices::new();
    let mut last_without_warnings = Instant::now();
    while drain.replicas > 0 {
        sleep(POLL);
        if drain.warnings.is_empty() {
            last_without_warnings = Instant::now();
            notices.show(&bar, || moving(http).map(|moving| stalls(&moving.moves)).unwrap_or_default());
        } else if last_without_warnings.elapsed() > USUAL_DELETION_TIME {
            notices.show(&bar, || vec![drain.warnings.join("; ")]);
        }
        // Repeating the request also moves replicas that were created just before the cordon.
        drain = across_restarts(request)?.body;
        bar.set_position(all.saturating_sub(drain.replicas as u64));
    }
    bar.finish_and_clear();
    if throttle.is_some() {
        super::reassign::remove_throttle(http)?;
    }
    say(format_args!("broker {id} has no replicas left: stop it if it is running, then `rookery broker remove {id}`"));
    drain.warnings.iter().for_each(|warning| say(format_args!("warning: {warning}")));
    report_vote(http, id);
    Ok(drain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disks_come_first_then_the_largest_replicas_and_how_many_more_there_are() {
        let found = json!({
            "directories": [
                { "broker_id": 1, "path": "/data", "total_bytes": 4096, "usable_bytes": 1024, "replicas": 2, "replica_bytes": 2048, "error": null },
                { "broker_id": 2, "path": null, "total_bytes": null, "usable_bytes": null, "replicas": 0, "replica_bytes": 0, "error": "it is gone" },
            ],
            "replicas": [{ "topic": "t", "partition": 3, "broker_id": 1, "size_bytes": 1536, "offset_lag": 0, "is_future": false }],
            "next": "t:3:1",
            "more": 1,
        });
        let said = storage(&serde_json::from_value(found).unwrap());
        let line = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
        let lines: Vec<String> = said.lines().map(line).collect();
        let expected = [
            "broker total free replicas size directory error",
            "1 4.00 KiB 1.00 KiB 2 2.00 KiB /data -",
            "2 - - 0 0 B - it is gone",
            "",
            "replica broker size lag",
            "t-3 1 1.50 KiB 0",
            "and 1 smaller ones (--after t:3:1; or --limit, --topic, --broker)",
        ];
        assert_eq!(lines, expected);
    }
}
