//! `rookery clients`: one table of the cluster's clients, and closing a user's connections.

use super::confirm::Confirm;
use super::exit::{Failure, WrongUsage};
use super::http::{CHANGE_MAX, HttpAddress, Typed};
use super::output::{OutputArgument, Results, counted, joined, or_dash, row, say, size, table};
use anyhow::{Result, bail};
use clap::{Args, Subcommand, ValueEnum};
use rookery_api::{ClientAdvice, ClientPage, ClientRow, ClientTopic, CloseConnections, ClosedConnections};
use rookery_client::ClientError;
use rookery_raft::image::config_def::units;
use std::io::{self, IsTerminal, Write};
use std::net::IpAddr;
use std::time::Duration;

pub const PATH: &str = "/admin/v1/clients";
/// The topics that a row of the table names.
const NAMED_TOPICS_MAX: usize = 3;
/// Stands for a count of another user's client that the caller may not see.
const WITHHELD: &str = "?";
const CLEAR_SCREEN: &[u8] = b"\x1b[H\x1b[2J";

/// Show the clients of all brokers with their traffic and errors, or close a user's connections
#[derive(Args)]
#[command(after_help = "\
Rates cover the last 10 to 20 s; records per batch and errors the last minute. `throttled` adds up the pauses that \
quotas imposed on all of a client's connections in that minute, so it can exceed 60 s. A client stays for 10 minutes \
after it disconnects. Without Describe on the cluster, you see your own clients and those of the topics that you may \
describe. `rookery quota set` slows a client down.

  rookery clients                                the busiest first
  rookery clients --topic orders --sort in       find the producer that floods a topic
  rookery clients --sort errors --watch
  rookery clients --search librdkafka/1.         find old libraries
  rookery clients close --user billing")]
pub struct ClientsArguments {
    #[command(subcommand)]
    command: Option<ClientsCommand>,
    /// Only this user
    #[arg(long, global = true, value_name = "NAME")]
    user: Option<String>,
    /// Only this IP address
    #[arg(long, global = true, value_name = "IP")]
    address: Option<IpAddr>,
    #[command(flatten)]
    list: ListFlags,
    #[command(flatten)]
    output: OutputArgument,
    #[command(flatten)]
    api: HttpAddress,
}

#[derive(Args)]
struct ListFlags {
    /// Only the writers and readers of this topic, with the bytes of its records
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// Only the current members of this group
    #[arg(long, value_name = "ID")]
    group: Option<String>,
    /// Only clients whose user, id, address or software contains this text
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// Column to sort by: names and `batch` ascend, the others descend
    #[arg(long, default_value = "bytes", value_name = "COLUMN")]
    sort: Column,
    /// Maximum number of clients to show
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    limit: u16,
    /// Refresh at this interval until interrupted
    #[arg(long, value_name = "TIME", num_args = 0..=1, default_missing_value = "2s", value_parser = interval)]
    watch: Option<Duration>,
}

#[derive(Subcommand)]
enum ClientsCommand {
    /// Close the connections of --user; its clients reconnect unless you change its password
    Close {
        /// Only connections with exactly this client id
        #[arg(long, value_name = "ID")]
        client_id: Option<String>,
        #[command(flatten)]
        confirm: Confirm,
    },
}

#[derive(Clone, Copy, ValueEnum)]
enum Column {
    Bytes,
    In,
    Out,
    Requests,
    Batch,
    Errors,
    Throttled,
    Connections,
    User,
    ClientId,
    Address,
}

impl Column {
    /// The route's `sort` and `order`.
    fn parameters(self) -> [&'static str; 2] {
        match self {
            Self::Bytes => ["bytes", "desc"],
            Self::In => ["bytes_in", "desc"],
            Self::Out => ["bytes_out", "desc"],
            Self::Requests => ["requests", "desc"],
            Self::Batch => ["records_per_batch", "asc"],
            Self::Errors => ["errors", "desc"],
            Self::Throttled => ["throttled", "desc"],
            Self::Connections => ["connections", "desc"],
            Self::User => ["user", "asc"],
            Self::ClientId => ["client_id", "asc"],
            Self::Address => ["address", "asc"],
        }
    }
}

fn interval(text: &str) -> Result<Duration, &'static str> {
    units::duration(text).filter(|interval| interval.as_secs() >= 1).ok_or("expected a duration of at least 1s")
}

/// Runs `rookery clients`.
pub fn run(arguments: &ClientsArguments) -> Result<()> {
    // ACLs spell a user with this prefix.
    let user = arguments.user.as_deref().map(|user| user.strip_prefix("User:").unwrap_or(user).to_owned());
    let Some(ClientsCommand::Close { client_id, confirm }) = &arguments.command else { return list(arguments, user) };
    let ListFlags { topic, group, search, .. } = &arguments.list;
    let Some(user) = user.filter(|_| topic.is_none() && group.is_none() && search.is_none()) else {
        bail!(WrongUsage("close needs --user, and narrows it only by --client-id and --address".to_owned()));
    };
    close(arguments, &CloseConnections { user, client_id: client_id.clone(), address: arguments.address }, *confirm)
}

fn list(arguments: &ClientsArguments, user: Option<String>) -> Result<()> {
    let ClientsArguments { list: flags, address, output, api, .. } = arguments;
    let [sort, order] = flags.sort.parameters().map(str::to_owned);
    let mut parameters = vec![("sort", sort), ("order", order), ("limit", flags.limit.to_string())];
    let filters = [
        ("user", user),
        ("address", address.map(|address| address.to_string())),
        ("topic", flags.topic.clone()),
        ("group", flags.group.clone()),
        ("search", flags.search.clone()),
    ];
    parameters.extend(filters.into_iter().filter_map(|(name, value)| Some((name, value?))));
    let mut is_refresh = false;
    loop {
        match api.get_with::<ClientPage>(PATH, &parameters) {
            Ok(page) => {
                if flags.watch.is_some() && !output.is_json() && io::stdout().is_terminal() {
                    Results::new().write_all(CLEAR_SCREEN)?;
                }
                output.show(&page, || render(&page))?;
                gaps(&page).into_iter().for_each(|gap| say(format_args!("warning: {gap}")));
            }
            Err(error) if is_refresh && Failure::of(&error) == Failure::Unreached => say(format_args!("{error:#}")),
            // Without a topic or a group, "not found" can only refer to the route itself.
            Err(error) if flags.topic.is_none() && flags.group.is_none() && Failure::of(&error) == Failure::Unknown => {
                return Err(error.context("the node cannot list clients; it may run an older version"));
            }
            Err(error) => return Err(error),
        }
        let Some(interval) = flags.watch else { return Ok(()) };
        std::thread::sleep(interval);
        is_refresh = true;
    }
}

/// Why the page may lack clients.
pub fn gaps(page: &ClientPage) -> Vec<String> {
    let unreached = (!page.unreached.is_empty()).then(|| {
        let brokers = joined(&page.unreached, ", ");
        format!("the clients of these brokers are missing, as they are down or run an older version: {brokers}")
    });
    let truncated = page.is_truncated.then(|| "a broker has left out its least active clients".to_owned());
    unreached.into_iter().chain(truncated).collect()
}

fn render(page: &ClientPage) -> String {
    if page.clients.is_empty() {
        return "no matching clients".to_owned();
    }
    let mut table = table([
        "user",
        "client id",
        "address",
        "software",
        "conns",
        "in/s",
        "out/s",
        "req/s",
        "rec/batch",
        "errors",
        "throttled",
        "topics",
        "notes",
    ]);
    for client in &page.clients {
        let throttled_ms = client.last_minute.throttled_ms;
        // An error that the client has recovered from would mislead.
        let errors = client.last_minute.errors;
        let error = client.last_error.as_ref().filter(|_| errors > Some(0) || client.connections == 0);
        let mut cells = names(client);
        cells.extend(row(&[
            &client.connections,
            &rate(client.bytes_in),
            &rate(client.bytes_out),
            &client.requests.map_or(WITHHELD.to_owned(), |rate| or_dash(&(rate > 0.0).then(|| format!("{rate:.1}")))),
            &or_dash(&client.records_per_batch.map(|records| format!("{records:.1}"))),
            &errors.map_or(WITHHELD.to_owned(), |count| or_dash(&(count > 0).then_some(count))),
            &or_dash(&(throttled_ms > 0).then(|| format!("{:.1} s", throttled_ms as f64 / 1000.0))),
            &topics(client),
            &joined(client.findings.iter().chain(error), "; "),
        ]));
        table.add_row(cells);
    }
    let mut lines = vec![table.to_string()];
    if page.total > page.clients.len() {
        lines.push(format!("{} of {} clients; --limit shows more", page.clients.len(), page.total));
    }
    lines.extend(page.advice.iter().map(paragraph));
    lines.join("\n")
}

/// The advice about one client, after an empty line.
pub fn paragraph(advice: &ClientAdvice) -> String {
    let quota = advice.quota.as_ref().map(|quota| {
        let whom = if quota.client_id.is_some() { "it" } else { "all clients of that user" };
        let more = if quota.is_throttled { " more than its quota does" } else { "" };
        let command = &quota.command;
        format!(
            "to slow {whom} down{more}, per broker and in all topics: `{command}` (needs AlterConfigs on the cluster)"
        )
    });
    format!("\n{}", joined([&advice.problem].into_iter().chain(&advice.remedy).chain(&quota), "\n"))
}

/// The escaped cells for the user, the client id, the address and the software.
pub fn names(client: &ClientRow) -> Vec<String> {
    let user = match client.is_logged_in {
        true => client.user.clone(),
        false => format!("{} (no login)", client.user).trim_start().to_owned(),
    };
    let cells = [&user, &client.client_id, &client.address, &client.software];
    cells.map(|text| or_dash(&Some(text).filter(|text| !text.is_empty()))).into()
}

/// Bytes per second as a size.
pub fn rate(bytes: f64) -> String {
    size(Some(bytes.ceil() as i64))
}

/// Whether the client writes or reads the topic.
pub fn role(topic: &ClientTopic) -> &'static str {
    match (topic.writes, topic.reads) {
        (true, true) => "writes and reads",
        (true, false) => "writes",
        (false, _) => "reads",
    }
}

fn topics(client: &ClientRow) -> String {
    let named = client.topics.iter().take(NAMED_TOPICS_MAX).map(|topic| format!("{} {}", role(topic), topic.name));
    let has_more = client.has_more_topics || client.topics.len() > NAMED_TOPICS_MAX;
    joined(named.chain(has_more.then(|| "and more".to_owned())), ", ")
}

fn close(arguments: &ClientsArguments, request: &CloseConnections, confirm: Confirm) -> Result<()> {
    confirm.ask_on_terminal(None::<&str>, &format!("Close the connections of user {}?", request.user))?;
    let response = arguments.api.post("/admin/v1/clients/close", request, CHANGE_MAX)?;
    let result = Typed::<ClosedConnections>::parse(response)?;
    // A closed pipe must not turn a partial result into success.
    let shown = arguments.output.show(&result, || format!("closed {}", counted(result.closed, "connection")));
    if !result.unreached.is_empty() {
        let brokers = joined(&result.unreached, ", ");
        bail!(ClientError::Unreachable(format!(
            "these brokers may keep their connections, as they did not respond or run an older version: {brokers}"
        )));
    }
    shown
}
