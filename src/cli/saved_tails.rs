//! `rookery saved-tails`: lists and exports *saved tails*, the records that a replica saved before
//! it truncated its log. It reads files in a data directory, whether or not its node is running.

use super::output::{OutputArgument, Results, counted, say, table};
use super::record_encoding::Encodings;
use super::record_json;
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use clap::{Args, Subcommand};
use rookery_base::text::escape;
use rookery_client::{IsolationLevel, now_ms};
use rookery_protocol::batch::{RecordBatch, TransactionMarker};
use rookery_storage::saved_tails::format::TailReader;
use rookery_storage::saved_tails::{DIRECTORY, SavedTails};
use serde_json::json;
use std::collections::BTreeMap;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};

/// More than a broker lets one batch decompress to.
const PLAIN_BYTES_MAX: usize = 1 << 30;

/// List and export the records that a node saved before it truncated a log
#[derive(Args)]
#[command(after_help = "\
Run it on the node's machine; the node may be running. A saved tail is deleted after
log.saved.tail.retention.ms, by default seven days.

  rookery saved-tails list --data-dir /var/lib/rookery
  rookery saved-tails export FILE | rookery produce orders --input json")]
pub struct SavedTailsArguments {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    output: OutputArgument,
}

#[derive(Subcommand)]
enum Command {
    /// List the saved tails of a node
    List {
        /// The node's data directory
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
    },
    /// Print the records of a saved tail as JSON lines, for `rookery produce --input json`
    Export {
        /// A file that `list` shows
        file: PathBuf,
        /// read_uncommitted includes aborted and unfinished transactions [default: read_committed]
        #[arg(long, value_name = "LEVEL")]
        isolation_level: Option<IsolationLevel>,
    },
}

pub fn run(arguments: &SavedTailsArguments) -> Result<()> {
    match &arguments.command {
        Command::List { data_dir } => list(data_dir, arguments.output),
        Command::Export { file, isolation_level } => {
            let isolation = isolation_level.unwrap_or(IsolationLevel::ReadCommitted);
            export(file, isolation, BufWriter::new(Results::new()))
                .with_context(|| format!("cannot export {}", file.display()))
        }
    }
}

fn list(data_dir: &Path, output: OutputArgument) -> Result<()> {
    let unreadable = || format!("cannot read {}", data_dir.display());
    let is_data_dir = data_dir.join("directory.json").try_exists().with_context(unreadable)?;
    ensure!(is_data_dir, "{} is not a data directory: it has no directory.json", data_dir.display());
    let files = SavedTails::in_data_directory(data_dir);
    let mut rows = table(["TOPIC", "PARTITION", "OFFSETS", "COMMITTED", "EXPIRES", "FILE"]);
    let mut tails = Vec::new();
    for (name, header) in files.list().with_context(unreadable)? {
        let file = data_dir.join(DIRECTORY).join(name).display().to_string();
        let Ok(tail) = header.inspect_err(|error| say(format_args!("cannot read {file}: {error}"))) else { continue };
        tails.push(json!({
            "topic": tail.topic,
            "partition": tail.id.partition,
            "start_offset": tail.start_offset,
            "end_offset": tail.end_offset,
            "high_watermark": tail.high_watermark,
            "saved_ms": tail.saved_ms,
            "expires_ms": tail.expires_ms(),
            "file": file,
        }));
        let offsets_below = |end: i64| format!("{}-{}", tail.start_offset, end.saturating_sub(1));
        rows.add_row([
            tail.topic.clone(),
            tail.id.partition.to_string(),
            offsets_below(tail.end_offset),
            if tail.has_committed_records() { offsets_below(tail.high_watermark) } else { "unknown".to_owned() },
            format!("in {} h", tail.expires_ms().saturating_sub(now_ms()).max(0) / 3_600_000),
            file,
        ]);
    }
    output.show(&tails, || if tails.is_empty() { "No saved tails.".to_owned() } else { rows.to_string() })
}

/// Prints a saved tail's records as JSON lines. Reads the file twice, so a damaged file prints
/// nothing.
fn export(file: &Path, isolation: IsolationLevel, mut out: impl Write) -> Result<()> {
    let outcomes = Outcomes::read(TailReader::open(file)?)?;
    let mut reader = TailReader::open(file)?;
    let mut damaged = 0;
    let mut skipped = 0;
    while let Some(bytes) = reader.next_batch()? {
        let Some(batch) = intact(bytes) else {
            damaged += 1;
            continue;
        };
        if batch.header().is_control() {
            continue;
        }
        if matches!(isolation, IsolationLevel::ReadCommitted) && !outcomes.is_committed(&batch) {
            skipped += i64::from(batch.header().records_count);
            continue;
        }
        let tail = &reader.header;
        for record in batch.records(PLAIN_BYTES_MAX)? {
            let record = record?;
            if record.offset >= tail.start_offset {
                let object = record_json::object(&tail.topic, tail.id.partition, &record, Encodings::default());
                writeln!(out, "{}", escape(&object.to_string()))?;
            }
        }
    }
    out.flush()?;
    if skipped > 0 {
        say(format_args!(
            "skipped {} of aborted or unfinished transactions; see --isolation-level",
            counted(skipped, "record")
        ));
    }
    ensure!(damaged == 0, "{damaged} of its batches had been damaged in the log; all others were printed");
    Ok(())
}

fn intact(bytes: Bytes) -> Option<RecordBatch> {
    RecordBatch::parse(bytes).ok().filter(|batch| batch.check().is_ok())
}

/// Whether each transaction committed, by its producer id and the offset of its marker.
struct Outcomes(BTreeMap<(i64, i64), bool>);

impl Outcomes {
    fn read(mut reader: TailReader) -> Result<Self> {
        let mut outcomes = BTreeMap::new();
        while let Some(bytes) = reader.next_batch()? {
            if let Some(batch) = intact(bytes)
                && let Some(marker) = TransactionMarker::parse(batch.bytes())
            {
                outcomes.insert((marker.producer_id, batch.base_offset()), marker.committed);
            }
        }
        Ok(Self(outcomes))
    }

    /// A transactional batch has the outcome of its producer's next marker; without one, it is not
    /// committed.
    fn is_committed(&self, batch: &RecordBatch) -> bool {
        let producer_id = batch.header().producer_id;
        let marker = self.0.range((producer_id, batch.base_offset())..=(producer_id, i64::MAX)).next();
        !batch.header().is_transactional() || marker.is_some_and(|(_, committed)| *committed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_raft::ids::LeaderEpoch;
    use rookery_replica::testing::{P, batch, transactional_batch};
    use rookery_storage::saved_tails::format::{END, TailHeader, put_frame};

    #[test]
    fn an_export_skips_deleted_records_markers_and_transactions_that_did_not_commit() {
        let marker = |committed| TransactionMarker::new(7, 0, 0, committed).to_batch(1).into_bytes();
        let record = |sequence| transactional_batch(7, 0, sequence);
        let batches = [batch(&[1, 2]), record(0), marker(false), record(1), marker(true), record(2)];
        let header = TailHeader {
            topic: "t".into(),
            id: P,
            start_offset: 1,
            end_offset: 7,
            last_epoch: LeaderEpoch(0),
            high_watermark: 0,
            saved_ms: 0,
            retention_ms: None,
            is_set_aside: false,
        };
        let mut content = header.encode();
        for (offset, batch) in [0, 2, 3, 4, 5, 6].into_iter().zip(batches) {
            put_frame(&mut content, RecordBatch::parse(batch).unwrap().assign_offsets(offset, 0).bytes());
        }
        let file = tempfile::NamedTempFile::new().unwrap();
        let exported = |content: &[u8], isolation| {
            std::fs::write(file.path(), content).unwrap();
            let mut out = Vec::new();
            let is_ok = export(file.path(), isolation, &mut out).is_ok();
            let records = serde_json::Deserializer::from_slice(&out).into_iter::<serde_json::Value>();
            (is_ok, Vec::from_iter(records.map(|record| record.unwrap()["offset"].as_i64().unwrap())))
        };
        assert_eq!(exported(&content, IsolationLevel::ReadCommitted), (false, Vec::<i64>::new()));
        put_frame(&mut content, END);
        assert_eq!(exported(&content, IsolationLevel::ReadCommitted), (true, vec![1, 4]));
        assert_eq!(exported(&content, IsolationLevel::ReadUncommitted), (true, vec![1, 2, 4, 6]));
    }
}
