//! `rookery salvage`: builds a new store from all that is readable in a stopped node's damaged log
//! directory, and lists what is lost. It works on the files, not through the node's API.

mod affected;

use super::backup::progress_reporter;
use super::confirm::{Confirm, abridged};
use super::output::{OutputArgument, counted, joined};
use affected::Affected;
use anyhow::{Context, Result};
use clap::Args;
use rookery_base::text::escape;
use rookery_raft::image::MetadataImage;
use rookery_storage::salvage::topic_names::{self, NamedTopic, TopicNames};
use rookery_storage::salvage::{self, SalvageReport, SalvagedLog};
use rookery_storage::{open_files, quorum_recover};
use serde_json::{Value, json};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Build a new store from all that is readable in a stopped node's damaged log directory
#[derive(Args)]
#[command(after_help = "\
Checks every batch, lists what each partition has lost, and keeps the old store in log.old-N.
Consumers then skip the lost offsets. A node with healthy replicas repairs itself without this.

  rookery salvage --data-dir /var/lib/rookery --dry-run
  rookery salvage --data-dir /var/lib/rookery
  rookery salvage --data-dir /var/lib/rookery --discard")]
pub struct SalvageArguments {
    /// The log directory
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Only list what would be lost
    #[arg(long)]
    dry_run: bool,
    /// Delete the old stores instead; the node may be running
    #[arg(long, conflicts_with = "dry_run")]
    discard: bool,
    #[command(flatten)]
    confirm: Confirm,
    #[command(flatten)]
    output: OutputArgument,
}

pub fn run(arguments: &SalvageArguments) -> Result<()> {
    let SalvageArguments { data_dir, dry_run, confirm, output, .. } = arguments;
    if arguments.discard {
        return discard(arguments);
    }
    // RocksDB opens all tables. If the limit stays too low, its error says so.
    let _ = open_files::allow_most();
    let names = Topics::of(data_dir);
    let failed = || format!("cannot salvage {}", data_dir.display());
    let prepared = salvage::salvage(data_dir, *dry_run, &mut progress_reporter(None)).with_context(failed)?;
    let report = &prepared.report;
    let find =
        |log| Affected::find(&prepared.reader, log, report.lacks_commits, names.topic(log), &names.in_bucket(log));
    let affected: Vec<_> = report.logs.iter().map(find).collect::<Result<_, _>>().with_context(failed)?;
    let losses = names.losses(report, &affected);
    if report.has_loss() && prepared.replace.is_some() && !confirm.is_given() {
        confirm.ask(abridged(losses.iter().cloned()), "Accept these losses?")?;
    }
    let old_store = prepared.replace.map(|replace| replace()).transpose().with_context(failed)?;
    let result = json!({
        "damage": report.damage,
        "partitions": Vec::from_iter(report.logs.iter().zip(&affected).map(|(log, it)| names.to_json(log, it))),
        "may_lack_logs": report.may_lack_logs,
        "lacks_commits": report.lacks_commits,
        "old_store": old_store.as_ref().map(|path| path.to_string_lossy()),
    });
    output.show(&result, || {
        let complete = report.logs.iter().filter(|log| log.loss.is_empty()).count();
        let summary = format!("{complete} of {} without loss.", counted(report.logs.len(), "partition"));
        let next = match &old_store {
            Some(old) => format!(
                "Start the node. When you no longer need {}, run this command with --discard: until then, its \
                 records take space, and any in-sync replica replaces the incomplete logs.",
                old.display()
            ),
            None if *dry_run => "This was a dry run: nothing was changed.".to_owned(),
            None => "There is nothing to salvage: nothing was changed.".to_owned(),
        };
        joined(report.damage.iter().chain(&losses).chain([&summary, &next]).map(|line| escape(line)), "\n")
    })
}

fn discard(SalvageArguments { data_dir, confirm, output, .. }: &SalvageArguments) -> Result<()> {
    let stores = salvage::old_stores(data_dir).with_context(|| format!("cannot read {}", data_dir.display()))?;
    let paths: Vec<_> = stores.iter().map(|old| old.path.to_string_lossy()).collect();
    if !stores.is_empty() {
        let losses = paths.iter().map(|path| format!("{path} has the only copy of whatever its salvage left out."));
        confirm.ask(losses, &format!("Delete {}?", counted(stores.len(), "old store")))?;
    }
    for old in &stores {
        salvage::discard(old).with_context(|| format!("cannot delete {}", old.path.display()))?;
    }
    output.show(&json!({ "deleted": paths }), || format!("Deleted {}.", counted(paths.len(), "old store")))
}

/// What the directory knows of its topics.
struct Topics {
    /// Empty unless the directory has a readable metadata log.
    image: Arc<MetadataImage>,
    stored_names: TopicNames,
}

impl Topics {
    fn of(data_dir: &Path) -> Self {
        let stored = quorum_recover::lock(data_dir).and_then(|(directory, _)| quorum_recover::read(&directory));
        Self { image: stored.map(|stored| stored.image).unwrap_or_default(), stored_names: topic_names::read(data_dir) }
    }

    fn topic(&self, log: &SalvagedLog) -> Option<NamedTopic> {
        let id = log.partition.topic_id;
        NamedTopic::of(id, &self.image).or_else(|| self.stored_names.get(&id).cloned())
    }

    fn name(&self, log: &SalvagedLog) -> Option<String> {
        Some(self.topic(log)?.name.to_string())
    }

    /// The lost offsets that the node reads from the tiered storage bucket.
    fn in_bucket(&self, log: &SalvagedLog) -> Vec<Range<i64>> {
        let Some(pointer) = self.image.remote_pointer(log.partition) else { return Vec::new() };
        let uploaded = log.loss.lost.iter().map(|lost| lost.start.max(pointer.log_start)..lost.end.min(pointer.end));
        uploaded.filter(|offsets| !offsets.is_empty()).collect()
    }

    fn losses(&self, report: &SalvageReport, affected: &[Affected]) -> Vec<String> {
        let mut lines = Vec::new();
        for (log, affected) in report.logs.iter().zip(affected) {
            let name = self.name(log).unwrap_or_else(|| log.partition.topic_id.to_string());
            let (partition, end) = (log.partition.partition, log.offsets.end);
            let in_bucket = self.in_bucket(log).into_iter();
            let in_bucket = in_bucket.map(|it| format!("the bucket still has offsets {} to {}", it.start, it.end - 1));
            let clauses = log.loss.clauses().chain(in_bucket).chain(affected.clauses());
            lines.extend(clauses.map(|clause| format!("{name}-{partition} (end offset {end}): {clause}")));
        }
        lines.extend(report.may_lack_logs.then(|| "Whole logs may be lost, because their metadata is.".to_owned()));
        lines.extend(
            report
                .lacks_commits
                .then(|| "Recent changes are lost: any partition may lack records, or have deleted ones.".to_owned()),
        );
        lines
    }

    fn to_json(&self, log: &SalvagedLog, affected: &Affected) -> Value {
        json!({
            "topic": self.name(log),
            "topic_id": log.partition.topic_id.to_string(),
            "partition": log.partition.partition,
            "offsets": log.offsets,
            "lost": log.loss.lost,
            "in_bucket": self.in_bucket(log),
            "uncertain": log.loss.uncertain,
            "affected": affected,
        })
    }
}
