//! `rookery reassign`: moves replicas between brokers.
//!
//! Reassignments continue whether or not a command waits for them. As in Kafka, a throttle does not
//! expire. A command removes it when it has waited for all reassignments, or has cancelled them.
//! Otherwise `rookery reassign status` reports the throttle, and `rookery reassign wait` removes
//! it.

pub(super) mod plan_file;
pub(super) mod waiting;

use super::confirm::{Confirm, abridged};
use super::http::{CHANGE_MAX, HttpAddress, Typed, segment};
use super::output::{OutputArgument, counted, joined, progress, say, table};
use anyhow::Result;
use clap::{Args, Subcommand};
use indicatif::{BinaryBytes, DecimalBytes};
use rookery_api::{Move, MovePage, Moves, TopicData};
use rookery_base::config::size;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::thread::sleep;
use std::time::Duration;
use waiting::{StallNotices, across_restarts, once_available};

const POLL: Duration = Duration::from_millis(500);

/// Balance or move replicas, change replication factors, and follow or cancel reassignments
#[derive(Args)]
#[command(after_help = "\
Examples:
  rookery reassign balance --dry-run             show the plan
  rookery reassign balance --throttle 50MB       run it at up to 50 MB/s per broker, and wait
  rookery reassign move orders:3 --to 4,1,2      move one partition, with preferred leader 4
  rookery reassign move orders --to 1,2,3        move all partitions and spread their leaders evenly
  rookery reassign replication-factor 3          raise every topic that has fewer replicas
  rookery reassign apply plan.json               run a plan file of kafka-reassign-partitions
  rookery reassign status                        show progress
  rookery reassign throttle 20MB                 change the throttle; `none` removes it
  rookery reassign wait                          wait for completion, then remove the throttle
  rookery reassign cancel")]
pub struct ReassignArguments {
    #[command(subcommand)]
    command: ReassignCommand,
    #[command(flatten)]
    address: HttpAddress,
}

#[derive(Subcommand)]
enum ReassignCommand {
    /// Balance replicas and preferred leaders across the brokers, moving only what is needed
    Balance {
        #[command(flatten)]
        course: Course,
    },
    /// Reassign a partition or a whole topic; either all reassignments start or none does
    Move {
        /// Topic or partition to reassign
        #[arg(value_name = "TOPIC[:PARTITION]", value_parser = subject)]
        subject: Subject,
        /// Target broker ids, preferred leader first; their count is the new replication factor
        #[arg(long, required = true, value_delimiter = ',', value_name = "ID,...")]
        to: Vec<i32>,
        #[command(flatten)]
        course: Course,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Raise the replication factor of all topics, or raise or lower that of the named topics
    ReplicationFactor {
        /// Replicas per partition
        #[arg(value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
        factor: u16,
        /// Change only these topics; a topic is lowered only if it is named here
        #[arg(long = "topic", value_name = "TOPIC", num_args = 1.., value_delimiter = ',')]
        topics: Vec<String>,
        #[command(flatten)]
        course: Course,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Run a plan file in the JSON format of kafka-reassign-partitions
    Apply {
        /// The plan, or - for standard input
        file: PathBuf,
        #[command(flatten)]
        course: Course,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Show the reassignments in progress and the bytes copied
    Status {
        #[command(flatten)]
        output: OutputArgument,
    },
    /// Change the throttle of the reassignments in progress
    Throttle {
        /// Bytes per second to each broker, such as 50MB or 800KiB, or `none`
        #[arg(value_name = "BYTES", value_parser = rate_or_none)]
        rate: NewRate,
        #[command(flatten)]
        output: OutputArgument,
    },
    /// Wait for all reassignments to finish, then remove the throttle
    Wait {
        #[command(flatten)]
        output: OutputArgument,
    },
    /// Cancel all reassignments in progress, restore the original replicas and remove the throttle
    Cancel {
        #[command(flatten)]
        output: OutputArgument,
    },
}

/// Options for starting reassignments.
#[derive(Args, Clone, Copy)]
struct Course {
    /// Show the plan without running it
    #[arg(long)]
    dry_run: bool,
    /// Limit replication to each broker, in bytes per second, such as 50MB or 800KiB
    #[arg(long, value_name = "BYTES", value_parser = rate)]
    throttle: Option<u64>,
    /// Return once the reassignments have started; use `rookery reassign wait` to wait later
    #[arg(long)]
    no_wait: bool,
    #[command(flatten)]
    output: OutputArgument,
}

/// A new throttle in bytes per second; `None` removes the throttle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NewRate(pub Option<u64>);

/// A topic, or one partition of it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Subject {
    topic: String,
    partition: Option<i32>,
}

const PATH: &str = "/admin/v1/reassignments";
const FACTOR_PATH: &str = "/admin/v1/reassignments/replication-factor";
const THROTTLE_STAYS: &str = "the throttle stays until `rookery reassign wait` removes it";

/// Runs a `rookery reassign` command.
pub fn run(arguments: &ReassignArguments) -> Result<()> {
    let http = &arguments.address;
    match &arguments.command {
        ReassignCommand::Balance { course } => begin(http, Request::balance(), *course),
        ReassignCommand::Move { subject, to, course, confirm } => {
            begin(http, Request::plan(json!({ "partitions": plan(http, subject, to)? }), *confirm), *course)
        }
        ReassignCommand::ReplicationFactor { factor, topics, course, confirm } => {
            begin(http, Request::replication_factor(*factor, topics, *confirm), *course)
        }
        ReassignCommand::Apply { file, course, confirm } => {
            begin(http, Request::plan(plan_file::read(file)?, *confirm), *course)
        }
        ReassignCommand::Status { output } => {
            let moving = moving(http)?;
            output.show(&moving, || status(&moving))
        }
        ReassignCommand::Throttle { rate: NewRate(rate), output } => {
            let request = json!({ "bytes_per_second": rate });
            if rate.is_some() {
                http.post(&format!("{PATH}/throttle"), &request, CHANGE_MAX)?;
                say(format_args!("{THROTTLE_STAYS}"));
            } else {
                remove_throttle(http)?;
            }
            output.show_json(&request)
        }
        ReassignCommand::Wait { output } => {
            let all = once_available(|| moving(http))?.moves.len();
            wait(http, all, true)?;
            output.show_json(&json!({ "waited_for": all }))
        }
        ReassignCommand::Cancel { output } => {
            let cancelled = Typed::<Moves>::parse(http.delete(PATH)?)?;
            remove_throttle(http)?;
            say(format_args!("cancelled the reassignment of {}", counted(cancelled.moves.len(), "partition")));
            output.show_json(&cancelled)
        }
    }
}

/// A request that starts reassignments.
struct Request {
    path: &'static str,
    /// A JSON object, without the options of [`Course`].
    body: Value,
    /// Printed if the request starts nothing.
    unchanged: &'static str,
    /// Present if the request can lower a replication factor.
    confirm: Option<Confirm>,
    /// Whether to wait for running reassignments even if the request starts nothing.
    always_waits: bool,
}

impl Request {
    fn balance() -> Self {
        let unchanged =
            "nothing to move: replicas and leaders are balanced, or will be when current reassignments finish";
        Self { path: PATH, body: json!({}), unchanged, confirm: None, always_waits: false }
    }

    fn plan(body: Value, confirm: Confirm) -> Self {
        Self { path: PATH, body, unchanged: "the plan is empty", confirm: Some(confirm), always_waits: false }
    }

    fn replication_factor(factor: u16, topics: &[String], confirm: Confirm) -> Self {
        let mut request = Self {
            path: FACTOR_PATH,
            body: json!({ "replication_factor": factor }),
            unchanged: "no partition needs more replicas; only topics named with --topic are lowered",
            confirm: None,
            // Success must mean that the replicas exist, including those already being added.
            always_waits: true,
        };
        if !topics.is_empty() {
            request.body["topics"] = json!(topics);
            request.unchanged = "no partition needs a change";
            request.confirm = Some(confirm);
        }
        request
    }
}

/// What the plan would lose. A node of 0.4.0 reports no losses, but its plan shows whether it
/// removes copies.
fn losses_of(plan: &Moves) -> Vec<String> {
    plan.losses.clone().unwrap_or_else(|| {
        let shrinking = plan.moves.iter().filter(|planned| planned.removing.len() > planned.adding.len());
        let loss =
            |it: &Move| format!("{}-{} loses replicas on {}", it.topic, it.partition, joined(&it.removing, ", "));
        abridged(shrinking.map(loss))
    })
}

fn begin(http: &HttpAddress, request: Request, course: Course) -> Result<()> {
    let Course { dry_run, throttle, no_wait, output } = course;
    let Request { path, mut body, unchanged, confirm, always_waits } = request;
    body["bytes_per_second"] = json!(throttle);
    let mut post = |dry_run: bool| {
        body["dry_run"] = json!(dry_run);
        Typed::<Moves>::parse(http.post(path, &body, CHANGE_MAX)?)
    };
    if let Some(confirm) = confirm {
        let losses = losses_of(&post(true)?.body);
        if dry_run {
            losses.iter().for_each(say);
        } else if !losses.is_empty() {
            confirm.ask(&losses, "Lower the replication factor?")?;
            if confirm.prompts() && losses_of(&post(true)?.body) != losses {
                anyhow::bail!(
                    "the cluster changed during the prompt, so other replicas would be lost; nothing was changed"
                );
            }
        }
    }
    let report_throttle = || {
        if throttle.is_some() && !dry_run {
            say(format_args!("{THROTTLE_STAYS}"));
        }
    };
    let begun = post(dry_run).inspect_err(|_| report_throttle())?;
    let moves = &begun.moves;
    output.show(&begun, || shown(moves, unchanged))?;
    if let Some(rate) = begun.bytes_per_second.filter(|_| throttle.is_none()) {
        let rate = DecimalBytes(rate);
        say(format_args!("the current throttle of {rate} per second applies: `rookery reassign throttle` changes it"));
    }
    let move_count = moves.len();
    if dry_run || (move_count == 0 && (no_wait || !always_waits)) {
        return Ok(());
    }
    if !no_wait {
        if move_count == 0 && throttle.is_some() {
            say("--throttle has no effect on running reassignments: use `rookery reassign throttle`");
        }
        wait(http, move_count, throttle.is_some()).inspect_err(|_| report_throttle())?;
        if always_waits && !post(true)?.moves.is_empty() {
            anyhow::bail!(
                "some partitions lack the replication factor: they are new, or their reassignment was cancelled"
            );
        }
        return Ok(());
    }
    report_throttle();
    Ok(())
}

/// The target replicas of each partition. For a whole topic, the first replica rotates among the
/// brokers, so that each leads its share.
fn plan(http: &HttpAddress, subject: &Subject, to: &[i32]) -> Result<Vec<Value>> {
    let Subject { topic, partition } = subject;
    if let Some(partition) = partition {
        return Ok(vec![json!({ "topic": topic, "partition": partition, "replicas": to })]);
    }
    let found = http.resource::<TopicData>(&format!("topics/{}", segment(topic)))?;
    Ok(rotated_assignments(topic, found.partitions_count, to))
}

fn rotated_assignments(topic: &str, partitions: usize, to: &[i32]) -> Vec<Value> {
    let mut replicas = to.to_vec();
    let turn = |partition: usize| {
        let planned = json!({ "topic": topic, "partition": partition, "replicas": replicas });
        replicas.rotate_left(1);
        planned
    };
    (0..partitions).map(turn).collect()
}

/// All reassignments in progress, from all pages of the list, and the throttle.
pub(super) fn moving(http: &HttpAddress) -> Result<Typed<MovePage>> {
    let (moves, last) = http.pages::<Move>(PATH, "moves")?;
    Typed::parse(json!({ "moves": moves, "bytes_per_second": last["bytes_per_second"] }))
}

fn status(moving: &MovePage) -> String {
    let mut moves = shown(&moving.moves, "no reassignments in progress");
    let stalls = waiting::stalls(&moving.moves);
    if !stalls.is_empty() {
        moves = format!("{moves}\n\n{}", stalls.join("\n"));
    }
    let Some(rate) = moving.bytes_per_second else { return moves };
    let rate = DecimalBytes(rate);
    match moving.moves.first() {
        Some(_) => format!("{moves}\n\nthrottled: {rate} per second to each broker"),
        None => {
            format!("{moves}, but a throttle of {rate} per second is still set: `rookery reassign wait` removes it")
        }
    }
}

fn shown(moves: &[Move], none: &str) -> String {
    if moves.is_empty() {
        return none.to_owned();
    }
    let mut table = table(["partition", "to", "adding", "in sync", "removing", "copied"]);
    let list = |brokers: &[i32]| if brokers.is_empty() { "-".to_owned() } else { joined(brokers, ",") };
    for m in moves {
        let copied = match (m.copied_bytes, m.total_bytes) {
            (Some(copied), Some(total)) => format!("{} of {}", BinaryBytes(copied), BinaryBytes(total)),
            _ => "-".to_owned(),
        };
        table.add_row([
            format!("{}-{}", m.topic, m.partition),
            list(&m.to),
            list(&m.adding),
            list(&m.in_sync),
            list(&m.removing),
            copied,
        ]);
    }
    table.to_string()
}

/// Waits until all reassignments have finished, including those that other clients started. `total`
/// is their initial number.
fn wait(http: &HttpAddress, total: usize, is_throttled: bool) -> Result<()> {
    let bar = progress(total as u64, "partitions moved".to_owned());
    let mut notices = StallNotices::new();
    loop {
        let moving = across_restarts(|| moving(http))?;
        notices.show(&bar, || waiting::stalls(&moving.moves));
        let left = moving.moves.len();
        bar.set_position(total.saturating_sub(left) as u64);
        bar.set_message(format!("partitions moved, {} to copy", BinaryBytes(to_copy(&moving.moves))));
        if left == 0 {
            break;
        }
        sleep(POLL);
    }
    bar.finish_and_clear();
    say(format_args!("all reassignments have finished"));
    if is_throttled { across_restarts(|| remove_throttle(http)) } else { Ok(()) }
}

/// Bytes that are still to be copied, as far as they are known.
fn to_copy(moves: &[Move]) -> u64 {
    moves.iter().map(|m| m.total_bytes.unwrap_or(0).saturating_sub(m.copied_bytes.unwrap_or(0))).sum()
}

/// Removes the replication throttle of reassignments.
pub fn remove_throttle(http: &HttpAddress) -> Result<()> {
    http.delete(&format!("{PATH}/throttle")).map(drop)
}

/// `TOPIC` or `TOPIC:PARTITION`; no topic's name has a colon.
fn subject(text: &str) -> Result<Subject, String> {
    let Some((topic, partition)) = text.split_once(':') else {
        return Ok(Subject { topic: text.to_owned(), partition: None });
    };
    let partition = partition.parse().map_err(|_| "expected TOPIC or TOPIC:PARTITION, such as orders:3".to_owned())?;
    Ok(Subject { topic: topic.to_owned(), partition: Some(partition) })
}

/// Parses a positive rate in bytes per second.
pub fn rate(text: &str) -> Result<u64, String> {
    let rate = size::bytes(text).filter(|rate| *rate > 0);
    rate.ok_or_else(|| "expected bytes per second, such as 50MB or 800KiB".to_owned())
}

pub fn rate_or_none(text: &str) -> Result<NewRate, String> {
    if text == "none" { Ok(NewRate(None)) } else { rate(text).map(|rate| NewRate(Some(rate))) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_and_partitions_as_people_write_them() {
        assert_eq!(["50MB", "800KiB", "1"].map(rate), [Ok(50_000_000), Ok(819_200), Ok(1)]);
        assert_eq!(["50mb", "1.5MB"].map(rate), [Ok(50_000_000), Ok(1_500_000)]);
        assert!(["0", "MB", "-1MB", "1,5MB", "99999999999GB"].map(rate).iter().all(Result::is_err));
        assert_eq!(["none", "1KB"].map(rate_or_none), [Ok(NewRate(None)), Ok(NewRate(Some(1000)))]);
        let one =
            |topic: &str, partition| -> Result<Subject, String> { Ok(Subject { topic: topic.to_owned(), partition }) };
        assert_eq!([subject("orders"), subject("orders:3")], [one("orders", None), one("orders", Some(3))]);
        assert!(subject("orders:").is_err() && subject("orders:x").is_err());
    }

    #[test]
    fn the_brokers_of_a_whole_topic_take_turns_at_leading() {
        let replicas: Vec<Value> =
            rotated_assignments("t", 4, &[1, 2, 3]).into_iter().map(|mut p| p["replicas"].take()).collect();
        assert_eq!(replicas, [json!([1, 2, 3]), json!([2, 3, 1]), json!([3, 1, 2]), json!([1, 2, 3])]);
    }

    #[test]
    fn a_status_tells_what_is_copied_and_which_throttle_is_left() {
        let m = json!({ "topic": "t", "partition": 0, "to": [4, 1], "adding": [4], "in_sync": [], "removing": [2],
            "copied_bytes": 512, "total_bytes": 2048 });
        let page = |moves, bytes_per_second| MovePage { moves, total: 0, next: None, bytes_per_second };
        let moving = page(vec![serde_json::from_value(m).unwrap()], Some(50_000_000));
        let said = status(&moving);
        assert!(said.contains("512 B of 2.00 KiB") && said.contains("throttled: 50.00 MB per second"), "{said}");
        assert_eq!(to_copy(&moving.moves), 1536);
        let said = status(&page(vec![], Some(50_000_000)));
        assert!(
            said.starts_with("no reassignments in progress, but a throttle of 50.00 MB per second is still set"),
            "{said}"
        );
        assert_eq!(status(&page(vec![], None)), "no reassignments in progress");
    }
}
