//! `rookery events`: prints the cluster's event log, which every node has.

use super::http::HttpAddress;
use super::output::OutputArgument;
use anyhow::Result;
use clap::Args;
use rookery_api::{EventPage, EventView};
use rookery_base::text::escape;

/// Show recent cluster events, such as fencing, elections, ISR changes and config changes
#[derive(Args)]
#[command(after_help = "\
The cluster metadata keeps the last 4,096 events, so every node has the same log. \
Times are from the controller's clock. `rookery why` picks out the events that explain a partition, broker or group.

  rookery events --kind leader_lost,unclean_leader_elected
  rookery events --broker 2 --limit 20
  rookery events --after 117          continue after event 117 (`next` in the JSON output)")]
pub struct EventsArguments {
    /// Show the events that follow this event number, instead of the newest
    #[arg(long, value_name = "NUMBER")]
    after: Option<u64>,
    /// Show the events that immediately precede this event number
    #[arg(long, value_name = "NUMBER", conflicts_with = "after")]
    before: Option<u64>,
    /// Maximum number of events to show
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..=1000))]
    limit: u16,
    /// Only events about this broker, including leader and ISR changes that involve it
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
    /// Only events about this topic
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// Only these event kinds, comma-separated; the error for an unknown kind lists the valid ones
    #[arg(long, value_name = "KIND,...")]
    kind: Option<String>,
    #[command(flatten)]
    output: OutputArgument,
    #[command(flatten)]
    address: HttpAddress,
}

/// Runs `rookery events`.
pub fn show(arguments: &EventsArguments) -> Result<()> {
    let mut parameters = vec![("limit", arguments.limit.to_string())];
    let mut add = |name, value: Option<String>| parameters.extend(value.map(|value| (name, value)));
    add("after", arguments.after.map(|n| n.to_string()));
    add("before", arguments.before.map(|n| n.to_string()));
    add("broker", arguments.broker.map(|id| id.to_string()));
    add("topic", arguments.topic.clone());
    add("kind", arguments.kind.clone());
    let page = arguments.address.get_with::<EventPage>("/admin/v1/events", &parameters)?;
    arguments.output.show(&page, || match page.events.iter().map(line).collect::<Vec<_>>() {
        none if none.is_empty() => "no matching events".to_owned(),
        some => some.join("\n"),
    })
}

/// One event in one line.
pub fn line(event: &EventView) -> String {
    let EventView { number, time, what, because, .. } = event;
    let because = if because.is_empty() { String::new() } else { format!(", because {}", escape(because)) };
    format!("{time}  {:>7}  {}{because}", format!("#{number}"), escape(what))
}
