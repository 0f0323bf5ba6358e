//! `rookery restore --topic`: the running cluster copies the topic from a restore point (a backup
//! in the tiered storage bucket), and the command waits for it.

use super::RestoreArguments;
use crate::exit::Failure;
use crate::http::{HttpAddress, Typed};
use crate::output::{progress, row, say, table};
use crate::tiering::{ROUTE, SLOW_RESPONSE_MAX, time_and_age};
use anyhow::{Result, anyhow, bail};
use indicatif::BinaryBytes;
use rookery_api::{RestoreTopic, RestoredTopic, TieringStatus, TopicRestoreState};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long the status may lack the restore, as during a controller failover.
const UNREPORTED_MAX: Duration = Duration::from_secs(30);

pub fn restore(arguments: &RestoreArguments, topic: &str) -> Result<()> {
    let RestoreArguments { address, new_name, at, dry_run, output, .. } = arguments;
    let request = RestoreTopic { topic: topic.to_owned(), new_name: new_name.clone(), at_ms: *at, dry_run: *dry_run };
    let response = address.post(&format!("{ROUTE}/topic-restores"), &request, SLOW_RESPONSE_MAX)?;
    let plan = Typed::<RestoredTopic>::parse(response)?;
    if !dry_run {
        say("copying the topic within the bucket; that continues if this command is interrupted");
        wait(address, &plan)?;
    }
    output.show(&plan, || {
        let mut table = table(["partition", "start", "end", "size", ""]);
        for it in &plan.partitions {
            let note = if it.incomplete { "incomplete" } else { "" };
            table.add_row(row(&[&it.partition, &it.log_start, &it.end, &BinaryBytes(it.bytes), &note]));
        }
        let verb = if *dry_run { "Would restore" } else { "Restored" };
        let retention = if plan.name == topic {
            "Its retention applies at once; a copy with --as keeps all records."
        } else {
            "It has no retention limits."
        };
        format!("{table}\n\n{verb} topic {} as of {}. {retention}", plan.name, time_and_age(plan.point.time_ms))
    })
}

fn wait(address: &HttpAddress, plan: &RestoredTopic) -> Result<()> {
    let bar = progress(plan.partitions.len() as u64, "partitions".to_owned());
    let bytes: u64 = plan.partitions.iter().map(|partition| partition.bytes).sum();
    let mut last_seen = Instant::now();
    let mut last_error = None;
    loop {
        let cause = match address.get::<TieringStatus>(ROUTE) {
            Ok(Typed { body: status, .. }) => {
                // A producer may have created an empty topic of that name.
                let exists = status.topics.iter().any(|it| it.name == plan.name && it.usage.remote_bytes >= bytes);
                match status.points.and_then(|points| points.topic_restore).filter(|job| job.name == plan.name) {
                    Some(job) if job.state == TopicRestoreState::Failed => {
                        bail!("cannot restore topic {}: {}", plan.name, job.error.unwrap_or_default());
                    }
                    Some(job) if job.state == TopicRestoreState::Copying => {
                        bar.set_position(job.copied_partitions);
                        if let Some(error) = job.error.filter(|error| last_error.as_ref() != Some(error)) {
                            bar.suspend(|| say(format_args!("{error}; retrying")));
                            last_error = Some(error);
                        }
                        last_seen = Instant::now();
                    }
                    None if !exists => {}
                    _ => return Ok(()),
                }
                anyhow!("the active controller does not report it, and a failover abandons it")
            }
            Err(error) if Failure::of(&error) == Failure::Unreached => error,
            Err(error) => return Err(error),
        };
        if last_seen.elapsed() > UNREPORTED_MAX {
            return Err(cause.context(format!("repeat the restore unless topic {} has its records", plan.name)));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
