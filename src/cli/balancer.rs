//! `rookery balancer`: the status, mode and plans of the controller's balancer, which replaces lost
//! replicas and evens out load with *moves* (reassignments).

use super::http::{CHANGE_MAX, HttpAddress};
use super::output::{OutputArgument, counted, joined, or_dash, row, say, size, table};
use super::reassign::plan_file;
use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use indicatif::{BinaryBytes, FormattedDuration};
use rookery_api::{BalancerPlan, BalancerStatus, BrokerLoad};
use rookery_base::text::escape;
use serde::Deserialize;
use serde_json::{Value, json};
use std::fs::File;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

const PATH: &str = "/admin/v1/balancer";
/// The moves that a table shows.
const ROWS_MAX: usize = 50;

/// Show and control automatic healing and load balancing
#[derive(Args)]
#[command(after_help = "\
Examples:
  rookery balancer status                    idle, moving or stalled, and why
  rookery balancer mode full                 also even out load, and fill new brokers
  rookery balancer plan --if-dies 2          what would move if broker 2 were lost
  rookery balancer plan --if-joins 4:east    what a new broker in rack east would receive
  rookery balancer plan --save plan.json     review a plan ...
  rookery balancer apply plan.json           ... and run exactly that plan")]
pub struct BalancerArguments {
    #[command(subcommand)]
    command: BalancerCommand,
    #[command(flatten)]
    output: OutputArgument,
    #[command(flatten)]
    address: HttpAddress,
}

#[derive(Subcommand)]
enum BalancerCommand {
    /// Show the mode, the state and the running moves
    Status,
    /// Show or set the mode
    Mode {
        /// `advise` only plans; `heal` fixes dead brokers, racks and full disks; `full` also evens
        /// out load
        #[arg(value_parser = ["off", "advise", "heal", "full"])]
        mode: Option<String>,
    },
    /// Show what mode `full` would move, why, and at what cost; changes nothing
    Plan {
        /// Assume these new brokers
        #[arg(long, value_name = "ID[:RACK],...", value_delimiter = ',', value_parser = new_broker)]
        if_joins: Vec<String>,
        /// Assume that these brokers are lost
        #[arg(long, value_name = "ID,...", value_delimiter = ',')]
        if_dies: Vec<i32>,
        /// Also write the plan to this file, for `rookery balancer apply`
        #[arg(long, value_name = "FILE", conflicts_with_all = ["if_joins", "if_dies"])]
        save: Option<PathBuf>,
    },
    /// Queue the moves of a saved plan; refused if one of its partitions has changed since
    Apply {
        /// The plan, or - for standard input
        file: PathBuf,
    },
    /// Drop the moves of an applied plan that have not started
    Discard,
}

fn new_broker(text: &str) -> Result<String, &'static str> {
    let id = text.split_once(':').map_or(text, |(id, _)| id);
    id.parse::<u32>().map(|_| text.to_owned()).map_err(|_| "expected a node id with an optional rack, such as 4:east")
}

pub fn run(arguments: &BalancerArguments) -> Result<()> {
    let BalancerArguments { command, output, address: http } = arguments;
    match command {
        BalancerCommand::Status => {
            let status = http.get::<BalancerStatus>(PATH)?;
            output.show(&status, || status_text(&status))
        }
        BalancerCommand::Mode { mode: None } => {
            let status = http.get::<BalancerStatus>(PATH)?;
            output.show(&json!({ "mode": status.mode }), || status.mode.clone())
        }
        BalancerCommand::Mode { mode: Some(mode) } => {
            let change = json!({ "mode": mode });
            http.post(&format!("{PATH}/mode"), &change, CHANGE_MAX)?;
            say(format_args!("the balancer is in mode {mode}"));
            output.show_json(&change)
        }
        BalancerCommand::Plan { if_joins, if_dies, save } => {
            let mut parameters = vec![("if_joins", if_joins.join(",")), ("if_dies", joined(if_dies, ","))];
            parameters.retain(|(_, list)| !list.is_empty());
            let plan = http.get_within::<BalancerPlan>(&format!("{PATH}/plan"), &parameters, CHANGE_MAX)?;
            if let Some(file) = save {
                // The file is private, because a plan names topics.
                File::options()
                    .write(true)
                    .create(true)
                    .truncate(true)
                    .mode(0o600)
                    .open(file)
                    .and_then(|mut saved| saved.write_all(format!("{:#}\n", plan.json).as_bytes()))
                    .with_context(|| format!("cannot write {}", file.display()))?;
            }
            output.show(&plan, || plan_text(&plan))
        }
        BalancerCommand::Apply { file } => output.show_json(&json!({ "queued": apply(http, file)? })),
        BalancerCommand::Discard => {
            queue(http, &[])?;
            say("no moves are queued; `rookery reassign cancel` also cancels the running ones");
            output.show_json(&json!({ "queued": 0 }))
        }
    }
}

#[derive(Deserialize)]
#[serde(expecting = "a plan from `rookery balancer plan --save`")]
struct SavedPlan {
    moves: Vec<Value>,
    #[serde(default)]
    move_count: usize,
}

/// Queues the moves of a saved plan, and returns their number.
fn apply(http: &HttpAddress, file: &Path) -> Result<usize> {
    let SavedPlan { moves, move_count } = plan_file::read_as(file)?;
    if moves.is_empty() {
        say("the plan is empty");
        return Ok(0);
    }
    queue(http, &moves)?;
    say(format_args!("queued {}: `rookery balancer status` shows the progress", counted(moves.len(), "move")));
    if move_count > moves.len() {
        say(format_args!("the whole plan has {move_count} moves: plan again when these have finished"));
    }
    Ok(moves.len())
}

fn queue(http: &HttpAddress, moves: &[Value]) -> Result<()> {
    http.post(&format!("{PATH}/apply"), &json!({ "moves": moves }), CHANGE_MAX).map(drop)
}

fn status_text(status: &BalancerStatus) -> String {
    let BalancerStatus { state, mode, reason, running, pending, completed, .. } = status;
    let mut lines = vec![format!("{state} in mode {mode}: {}", escape(reason))];
    lines.extend(status.obstacles.iter().filter(|obstacle| *obstacle != reason).map(|obstacle| note(obstacle)));
    lines.push(format!(
        "moves: {running} running, {pending} pending, {completed} completed ({}); up to {}/s per broker",
        BinaryBytes(status.copied_bytes),
        BinaryBytes(status.bytes_per_second),
    ));
    let moves = status.moves.iter().map(|m| {
        let copy = format!("{} of {}", BinaryBytes(m.copied_bytes), BinaryBytes(m.bytes));
        row(&[&format!("{}-{}", m.topic, m.partition), &joined(&m.from, ","), &joined(&m.to, ","), &copy, &m.goal])
    });
    lines.extend(moves_table(moves.collect(), "goal"));
    lines.join("\n")
}

fn plan_text(plan: &BalancerPlan) -> String {
    let duration = Duration::from_secs(plan.duration_ms.div_ceil(1000));
    let cost = format!("{} to copy, in about {}", BinaryBytes(plan.bytes), FormattedDuration(duration));
    let mut lines = vec![match plan.move_count {
        0 => "nothing to move".to_owned(),
        count => format!("{}: {cost}", counted(count, "move")),
    }];
    lines.extend(plan.obstacles.iter().map(|obstacle| note(obstacle)));
    let moves = plan.moves.iter().map(|m| {
        let copy = BinaryBytes(m.bytes);
        row(&[&format!("{}-{}", m.topic, m.partition), &joined(&m.from, ","), &joined(&m.to, ","), &copy, &m.reason])
    });
    lines.extend(moves_table(moves.collect(), "reason"));
    let mut brokers = table(["broker", "leader traffic/s", "written/s", "stored", "capacity", "replicas", "leaders"]);
    for broker in &plan.brokers {
        let change = |show: fn(&BrokerLoad) -> String| {
            let [before, after] = [&broker.before, &broker.after].map(show);
            if before == after { before } else { format!("{before} -> {after}") }
        };
        brokers.add_row([
            broker.broker_id.to_string(),
            change(|load| size(Some(load.leader_bytes_per_second))),
            change(|load| size(Some(load.written_bytes_per_second))),
            change(|load| size(Some(load.stored_bytes))),
            or_dash(&broker.capacity_bytes.map(BinaryBytes)),
            change(|load| load.replicas.to_string()),
            change(|load| load.leaders.to_string()),
        ]);
    }
    format!("{}\n\n{brokers}", lines.join("\n"))
}

/// Formats the moves as a table; `None` without moves. `why` is the heading of the last column.
fn moves_table(moves: Vec<Vec<String>>, why: &str) -> Option<String> {
    let more = if moves.len() > ROWS_MAX { "\n--output json lists more" } else { "" };
    let mut shown = table(["partition", "from", "to", "copy", why]);
    shown.add_rows(moves.into_iter().take(ROWS_MAX));
    (!shown.is_empty()).then(|| format!("\n{shown}{more}"))
}

fn note(obstacle: &str) -> String {
    format!("note: {}", escape(obstacle))
}
