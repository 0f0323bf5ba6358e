//! `rookery consume`: prints the records of topics, alone or as a member of a consumer group.

use super::bench::duration;
use super::client_properties::OffsetReset;
use super::consumer::{Consumer, Selection, Start};
use super::dual_address::RecordAddress;
use super::exit::WrongUsage;
use super::member::Member;
use super::output::{reader_gone, say};
use super::position::{Place, place};
use super::record_api::RecordOutput;
use super::record_encoding::Encodings;
use super::record_output::{Layout, Printer, Template};
use super::schema::Decoder;
use anyhow::{Result, bail};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use rookery_client::{ClientError, EARLIEST, IsolationLevel, LATEST};
use std::io::IsTerminal;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;

/// Print records from topics, by default the value of each new record
#[derive(Args)]
#[command(after_help = "\
A POSITION applies to each partition. It is earliest, latest, an offset, a time (2026-03-01T14:00:00Z, or \
@1772373600000 in milliseconds) or an age (15m).

--format takes %t topic, %p partition, %o offset, %T timestamp, %k key, %v value, %K and %V their lengths (-1 for \
null), %h headers, %H headers as Kafka's console consumer prints them, and escapes such as \\n.

With --output jsonl or json each line is an object with topic, partition, offset, timestamp, key, value and headers. \
Bytes that are not UTF-8 appear in key_base64 or value_base64. `rookery produce --input json` reads these lines.

Keys and values go to a pipe or a file unchanged. On a terminal, control characters are escaped.

With --group, the command shares partitions with clients of the classic protocol that use the range or roundrobin \
assignor. It commits records once they are written to standard output. Records in a pipe count as written, so limit \
them with -n, not with `head`. --partition, --offset, --last and --until ignore a group.id in the properties file.

If a topic is recreated, the command warns and continues at the start of the new topic. With an end position it \
stops reading that partition instead, and with auto.offset.reset=none it fails.

  rookery consume orders --from-beginning --max-messages 10 --details
  rookery consume orders --last 5 --format '%p@%o %k %h %v\\n'
  rookery consume orders --offset 2h --until 1h --output json
  rookery consume orders --from-beginning --decode
  rookery consume orders refunds --group billing")]
pub struct ConsumeArguments {
    /// Topics to read
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Read only these partitions
    #[arg(short, long, value_name = "N,...", value_delimiter = ',', conflicts_with = "group")]
    partition: Vec<i32>,
    /// Start at the earliest offset instead of the latest
    #[arg(long, group = "start")]
    from_beginning: bool,
    /// Start at this position; -N means --last N
    #[arg(short, long, group = "start", value_name = "POSITION", value_parser = start, allow_negative_numbers = true)]
    offset: Option<Start>,
    /// Start N offsets before the end of each partition
    #[arg(long, group = "start", value_name = "N")]
    last: Option<u32>,
    /// Stop before this position; implies --exit-at-end
    #[arg(long, value_name = "POSITION", value_parser = place)]
    until: Option<Place>,
    /// Exit at the end offsets that the partitions had at the start
    #[arg(short, long)]
    exit_at_end: bool,
    /// Exit after N records
    #[arg(short = 'n', long, value_name = "N")]
    max_messages: Option<usize>,
    /// Exit once no record has arrived for this long, such as 10s
    #[arg(long, value_name = "TIME", value_parser = duration)]
    idle_timeout: Option<Duration>,
    /// Let the broker create missing topics, if auto.create.topics.enable is on
    #[arg(long)]
    auto_create: bool,
    /// Join this consumer group and commit printed records; committed offsets override the start
    #[arg(short, long, value_parser = NonEmptyStringValueParser::new())]
    group: Option<String>,
    /// How to read transactions [default: read_committed]
    #[arg(long, value_name = "LEVEL")]
    isolation_level: Option<IsolationLevel>,
    /// Also print partition, offset, timestamp and key; JSON always has them
    #[arg(long)]
    details: bool,
    /// Print each record with this template
    #[arg(short, long, value_name = "TEMPLATE", conflicts_with = "details")]
    format: Option<Template>,
    /// Print null keys and values as TEXT, except in JSON
    #[arg(long, value_name = "TEXT")]
    null: Option<String>,
    /// Show keys and values that have a schema id as JSON
    #[arg(long)]
    decode: bool,
    #[command(flatten)]
    encodings: Encodings,
    #[command(flatten)]
    output: RecordOutput,
    #[command(flatten)]
    address: RecordAddress,
}

/// For the last commit and LeaveGroup together.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(10);

impl ConsumeArguments {
    /// The group to join, from `--group` or the properties file. Inspecting a position with an
    /// application's properties file must not move its offsets.
    fn group(&self) -> Option<&str> {
        let mut from_file = self.address.cluster.properties.group.as_deref();
        let inspects =
            !self.partition.is_empty() || self.offset.is_some() || self.last.is_some() || self.until.is_some();
        // `take` discards the group of the file.
        if inspects && self.group.is_none() && from_file.take().is_some() {
            say("ignoring group.id because of --partition, --offset, --last or --until");
        }
        self.group.as_deref().or(from_file)
    }

    fn selection(&self, in_group: bool) -> Selection {
        let default = match self.address.cluster.properties.offset_reset {
            _ if self.from_beginning => Start::At(Place::Time(EARLIEST)),
            Some(OffsetReset::Earliest) => Start::At(Place::Time(EARLIEST)),
            Some(OffsetReset::Fail) if in_group => Start::Committed,
            _ => Start::At(Place::Time(LATEST)),
        };
        Selection {
            topics: self.topics.clone(),
            partitions: self.partition.clone(),
            start: self.offset.or(self.last.map(|count| Start::Last(count.into()))).unwrap_or(default),
            end: self.until.or(self.exit_at_end.then_some(Place::Time(LATEST))),
            isolation: self
                .isolation_level
                .or(self.address.cluster.properties.isolation_level)
                .unwrap_or(IsolationLevel::ReadCommitted),
            records_max: self.max_messages.unwrap_or(usize::MAX),
            idle_timeout: self.idle_timeout,
        }
    }

    fn printer(&self) -> Result<Printer> {
        let layout = match (&self.format, self.output.is_json()) {
            (Some(_), true) => bail!(WrongUsage("--format cannot be used with --output json".to_owned())),
            (Some(template), false) => Layout::Template(template.clone()),
            (None, true) => Layout::Json,
            (None, false) if self.details => Layout::Details,
            (None, false) => Layout::Value,
        };
        let is_terminal = std::io::stdout().is_terminal();
        Ok(Printer { layout, encodings: self.encodings, null: self.null.clone(), is_terminal, decoder: None })
    }
}

fn start(text: &str) -> Result<Start> {
    match text.parse::<i64>() {
        Ok(offset) if offset < 0 => Ok(Start::Last(offset.saturating_neg())),
        _ => place(text).map(Start::At),
    }
}

/// Prints records until the selection ends, standard output is closed or a signal arrives.
pub async fn run(arguments: ConsumeArguments) -> Result<()> {
    let member =
        arguments.group().map(|group| Member::new(&arguments.address.cluster, group, &arguments.topics)).transpose()?;
    let selection = arguments.selection(member.is_some());
    let mut printer = arguments.printer()?;
    let RecordAddress { http, cluster } = arguments.address;
    if arguments.decode {
        printer.decoder =
            Some(Decoder::new(&arguments.topics, &cluster, http, arguments.output.is_json()).await.into());
    }
    let mut client = cluster.client();
    if arguments.auto_create {
        for topic in &arguments.topics {
            client.auto_create(topic).await?;
        }
    }
    let starting = Consumer::start(client, selection, printer);
    if let Some(member) = member {
        return run_in_group(starting.await?, member).await;
    }
    tokio::select! {
        result = async { starting.await?.read(None).await } => result,
        () = reader_gone() => Ok(()),
    }
}

async fn run_in_group(mut consumer: Consumer, mut member: Member) -> Result<()> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let result = tokio::select! {
        result = consumer.read_in_group(&mut member) => result,
        () = reader_gone() => Ok(()),
        _ = interrupt.recv() => Ok(()),
        _ = terminate.recv() => Ok(()),
    };
    let left = timeout(LEAVE_TIMEOUT, consumer.leave(&member)).await;
    result?;
    left.map_err(|_| {
        ClientError::Interrupted("timed out leaving the group; it may read the last records again".into())
    })?
}
