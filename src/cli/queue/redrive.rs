//! `rookery queue redrive`: delivers the dead letters of a queue (a share group) again, with as
//! many requests as that takes. The cluster stores the progress, so an interrupted command
//! continues when it is run again.

use super::DualAddress;
use super::inspect::dead_letters;
use crate::confirm::Confirm;
use crate::http::{CHANGE_MAX, Typed, segment};
use crate::output::{OutputArgument, counted};
use anyhow::{Result, bail};
use clap::Args;
use rookery_api::{DeadLetterData, RedriveResponse};
use serde::Serialize;
use serde_json::json;
use std::time::{Duration, Instant};

/// The most dead letters of one request.
const STEP_MAX: u64 = 500;
/// The dead letters that `--dry-run` lists without `-n`.
const LISTED_DEFAULT: usize = 100;

/// Deliver a queue's dead-lettered records again, to this queue only
#[derive(Args)]
pub struct RedriveArguments {
    /// Queue name
    queue: String,
    /// Stop after this many dead letters [default: all that exist at the start]
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    max_records: Option<u64>,
    /// Maximum dead letters per second
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    rate: Option<u64>,
    /// If an original record was deleted, write the dead letter's copy to this topic
    #[arg(long, value_name = "TOPIC")]
    republish_to: Option<String>,
    /// Pass over the dead letters instead of delivering them; they stay in the dead-letter topic
    #[arg(long, conflicts_with = "republish_to")]
    skip: bool,
    /// List the next dead letters in the order of a redrive, 100 without -n, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirm: Confirm,
}

/// The field names are JSON output.
#[derive(Default, Serialize)]
struct Totals {
    redriven: u64,
    republished: u64,
    skipped: u64,
}

impl Totals {
    fn sum(&self) -> u64 {
        self.redriven + self.republished + self.skipped
    }
}

pub fn run(arguments: &RedriveArguments, address: &DualAddress, output: OutputArgument) -> Result<()> {
    if arguments.dry_run {
        let count = arguments.max_records.map_or(LISTED_DEFAULT, |count| usize::try_from(count).unwrap_or(usize::MAX));
        let path = format!("share-groups/{}/dead-letters?page_size={LISTED_DEFAULT}", segment(&arguments.queue));
        let letters = address.http.list_first::<DeadLetterData>(&path, count)?;
        let text = || dead_letters(&letters, count).unwrap_or_else(|| "no dead letter awaits a redrive".to_owned());
        return output.show(&json!({ "dead_letters": letters }), text);
    }
    let path = format!("{}/redrive", address.queue_path(&arguments.queue)?);
    if arguments.skip {
        arguments.confirm.ask(["skipped dead letters are no longer listed or redriven"], "Skip them?")?;
    }
    let mut totals = Totals::default();
    let result = repeat(arguments, address, &path, &mut totals);
    if result.is_err() && totals.sum() == 0 {
        return result;
    }
    let Totals { redriven, republished, skipped } = totals;
    result.and(output.show(&totals, || {
        format!("{} redriven, {republished} republished, {skipped} skipped", counted(redriven, "record"))
    }))
}

fn repeat(arguments: &RedriveArguments, address: &DualAddress, path: &str, totals: &mut Totals) -> Result<()> {
    let records_max = arguments.max_records.unwrap_or(u64::MAX);
    let mut until: Option<String> = None;
    loop {
        let started = Instant::now();
        let before = totals.sum();
        let request = json!({
            "max_records": (records_max - before).min(STEP_MAX).min(arguments.rate.unwrap_or(u64::MAX)),
            "until": until,
            "republish_to": arguments.republish_to,
            "skip": arguments.skip,
        });
        let step: RedriveResponse = Typed::parse(address.http.post(path, &request, CHANGE_MAX)?)?.body;
        totals.redriven += step.redriven as u64;
        totals.republished += step.republished as u64;
        totals.skipped += step.skipped as u64;
        if let Some(problem) = step.blocked {
            let remedy = match problem.status {
                410 => "`--republish-to TOPIC` writes its copy to a topic; `--skip -n 1` passes over it",
                _ => "run the command again to continue",
            };
            bail!("the redrive stopped: {}; {remedy}", problem.detail);
        }
        if step.done || totals.sum() >= records_max {
            return Ok(());
        }
        until = Some(step.until);
        if let Some(rate) = arguments.rate {
            let allowed = Duration::from_micros((totals.sum() - before) * 1_000_000 / rate);
            std::thread::sleep(allowed.saturating_sub(started.elapsed()));
        }
    }
}
