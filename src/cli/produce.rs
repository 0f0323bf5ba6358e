//! `rookery produce`: each line of standard input becomes a record, written once even if it has to be sent twice.

use super::exit::WrongUsage;
use super::lines::{Lines, Separator, resembles_utf16};
use super::output::{OutputArgument, counted, say};
use super::producer::Producer;
use anyhow::{Context, Result, bail};
use bytes::Bytes;
use clap::Args;
use memchr::memmem;
use serde_json::json;
use std::io::IsTerminal;
use tokio::io::AsyncReadExt;

/// Write records: one for each line of standard input
#[derive(Args)]
#[command(after_help = "\
It ends once every in-sync replica has all records. A failure names the line and the number of records written.

Lines may hold any bytes and end with LF, CRLF or CR. A UTF-8 byte-order mark is dropped. Separators take the escapes \
\\t, \\n, \\r, \\0, \\\\, \\001, \\x1f and \\u001f.

Records with a key go where Kafka's own producer puts them, the others to one partition after the other.

  rookery produce orders < lines.txt
  echo 'customer-7=two apples' | rookery produce orders --key-separator =
  rookery produce orders --key-separator '\\t' < orders.tsv
  rookery produce orders --output json < lines.txt")]
pub struct ProduceArguments {
    /// The topic
    topic: String,
    /// Split each line at the first of these into key and value
    #[arg(long, value_name = "TEXT")]
    key_separator: Option<Separator>,
    /// End lines only at this separator; CR and byte-order marks are then data
    #[arg(long, value_name = "TEXT")]
    line_separator: Option<Separator>,
    #[command(flatten)]
    output: OutputArgument,
    #[command(flatten)]
    cluster: super::ClusterAddress,
}

const READ_BYTES: usize = 256 << 10;
/// Bounds the memory of one line, unless the topic accepts more.
const LINE_BYTES_MAX: usize = 100 << 20;
/// Further lines without a key separator are only counted.
const WARNINGS_MAX: u64 = 5;

/// Sends all lines and reports how many were written.
pub async fn run(arguments: ProduceArguments) -> Result<()> {
    check_separators(&arguments)?;
    let ProduceArguments { topic, key_separator, line_separator, output, cluster } = arguments;
    let mut producer = Producer::start(cluster.client(), topic.clone()).await?;
    if std::io::stdin().is_terminal() {
        say(format_args!("each line becomes a record of topic {topic}; end with Ctrl-D"));
    }
    let lines = Lines::new(line_separator, producer.topic_limit().unwrap_or(0).max(LINE_BYTES_MAX));
    let mut keys = KeySplitter { separator: key_separator, missing: 0 };
    let done = send_lines(&mut producer, lines, &mut keys).await;
    if keys.missing > WARNINGS_MAX {
        say(format_args!("warning: {} lines in total have no key separator", keys.missing));
    }
    let records = producer.acknowledged();
    if let Err(error) = done {
        let line = producer.first_unacknowledged_line();
        // The failure takes precedence over a closed standard output.
        let _ = output.tell(&json!({ "topic": topic, "records": records, "first_unacknowledged_line": line }));
        return Err(error.context(progress(records, line - 1)));
    }
    if !output.is_json() {
        say(format_args!("{records} records written and acknowledged by every in-sync replica"));
    }
    output.tell(&json!({ "topic": topic, "records": records }))
}

fn check_separators(arguments: &ProduceArguments) -> Result<()> {
    let key = arguments.key_separator.as_ref().map_or(&[][..], |separator| &separator.0);
    let contains_line_end = match &arguments.line_separator {
        Some(Separator(line)) if line.is_empty() => bail!(WrongUsage("--line-separator is empty".to_owned())),
        Some(Separator(line)) => memmem::find(key, line).is_some(),
        None => key.contains(&b'\n') || key.contains(&b'\r'),
    };
    if contains_line_end {
        bail!(WrongUsage("--key-separator contains a line end, so it cannot occur in a line".to_owned()));
    }
    Ok(())
}

/// Describes `records` written, of which `prefix` are the first lines of the input without a gap.
fn progress(records: u64, prefix: u64) -> String {
    let which = match (prefix, records - prefix) {
        (0, 0) => String::new(),
        (0, _) => " (not line 1)".to_owned(),
        (_, 0) => format!(" (up to line {prefix})"),
        (_, later) => format!(" (up to line {prefix}, and {})", counted(later, "later line")),
    };
    format!("stopped with {} written{which}", counted(records, "record"))
}

async fn send_lines(producer: &mut Producer, mut lines: Lines, keys: &mut KeySplitter) -> Result<()> {
    let mut input = tokio::io::stdin();
    let mut piece = vec![0; READ_BYTES];
    let read = 'input: loop {
        let length = tokio::select! {
            biased;
            () = producer.linger() => {
                producer.flush().await?;
                continue;
            }
            read = input.read(&mut piece) => match read {
                Ok(length) => length,
                Err(error) => break Err(error).context("cannot read standard input"),
            },
        };
        lines.push(&piece[..length]);
        loop {
            let line = match lines.next_line() {
                Ok(Some(line)) => line,
                Ok(None) if length == 0 => break 'input Ok(()),
                Ok(None) => break,
                Err(error) => break 'input Err(error),
            };
            if producer.next_line() == 1 && resembles_utf16(&line) {
                say("warning: line 1 resembles UTF-16; the bytes are written unchanged");
            }
            let (key, value) = keys.split(producer.next_line(), line);
            producer.push(key, value).await?;
        }
    };
    // Also after bad input, so that exactly the lines before it are written.
    producer.flush().await?;
    read.with_context(|| format!("line {}", producer.next_line()))
}

struct KeySplitter {
    separator: Option<Separator>,
    /// The number of lines without the separator.
    missing: u64,
}

impl KeySplitter {
    /// The key and the value of a line. Warns if the separator is missing.
    fn split(&mut self, number: u64, line: Bytes) -> (Option<Bytes>, Bytes) {
        let Some(Separator(separator)) = &self.separator else { return (None, line) };
        if let Some(position) = memmem::find(&line, separator) {
            return (Some(line.slice(..position)), line.slice(position + separator.len()..));
        }
        self.missing += 1;
        if self.missing <= WARNINGS_MAX {
            say(format_args!("warning: line {number} has no key separator; its record has a null key"));
        }
        (None, line)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_reports_lines_written_after_a_gap() {
        assert_eq!(progress(0, 0), "stopped with 0 records written");
        assert_eq!(progress(1, 0), "stopped with 1 record written (not line 1)");
        assert_eq!(progress(7, 4), "stopped with 7 records written (up to line 4, and 3 later lines)");
    }
}
