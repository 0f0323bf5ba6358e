//! `rookery topic list` and `rookery topic describe`.
//!
//! Names, leaders and replicas come from Kafka's Metadata. Sizes, offsets and clients come from the
//! HTTP API, and both commands still work without it.

use super::ClusterAddress;
use super::client::check;
use super::clients;
use super::http::{HttpAddress, Refusal, Typed, segment};
use super::output::{OutputArgument, counted, joined, or_dash, row, say, size, table};
use anyhow::{Context, Result, anyhow};
use rookery_api::{ClientPage, rfc3339};
use rookery_base::text::escape;
use rookery_raft::ids::TopicId;
use rookery_raft::image::config_def::DURABILITY;
use rookery_raft::image::retention_hold::{self, HOLD_BYTES, HOLD_GROUPS};
use rookery_raft::record::ConfigResource;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// How long `describe` waits for the HTTP API. It must show the leaders while a broker hangs.
const DETAILS_MAX: Duration = Duration::from_secs(3);
/// The largest page of the HTTP API.
const PAGE_SIZE: usize = 10_000;
const CLIENTS_MAX: usize = 20;

/// Runs `rookery topic list`. Scripts read its names, so they get the table only with `is_long`.
pub async fn list(cluster: ClusterAddress, is_long: bool, output: OutputArgument) -> Result<()> {
    let topics = cluster.clone().client().metadata(None).await?.topics;
    let names: Vec<&str> = topics.iter().filter_map(|topic| topic.name.as_deref()).collect();
    if is_long || (!output.is_json() && io::stdout().is_terminal() && !names.is_empty()) {
        match summaries(&HttpAddress::through(cluster)).context("cannot get the sizes of the topics") {
            Ok(summaries) => return output.show(&summaries, || summary_table(&summaries)),
            Err(error) if is_long => return Err(error),
            Err(error) => say(format_args!("warning: {error:#}")),
        }
    }
    output.show(&names, || names.join("\n"))
}

fn summaries(api: &HttpAddress) -> Result<Vec<Value>> {
    let read = |flags: &[&'static str]| Ok(all_pages(api, "/admin/v1/topics", "topics", flags)?.1);
    read(&["internal", "records"]).or_else(|error: anyhow::Error| match error.downcast_ref::<Refusal>() {
        // Release 0.4.0 does not count records.
        Some(refusal) if refusal.status == 400 => read(&["internal"]),
        _ => Err(error),
    })
}

/// The last page of a list of summaries, and the items of all pages. Each of `flags` is set.
fn all_pages(api: &HttpAddress, path: &str, list: &str, flags: &[&'static str]) -> Result<(Value, Vec<Value>)> {
    let mut all = Vec::new();
    loop {
        let mut parameters = vec![("limit", PAGE_SIZE.to_string()), ("offset", all.len().to_string())];
        parameters.extend(flags.iter().map(|flag| (*flag, "true".to_owned())));
        let mut page = api.get_with::<Value>(path, &parameters)?.json;
        let items = page.get_mut(list).and_then(Value::as_array_mut).map(std::mem::take).unwrap_or_default();
        let is_last = items.len() < PAGE_SIZE;
        all.extend(items);
        if is_last {
            return Ok((page, all));
        }
    }
}

fn summary_table(summaries: &[Value]) -> String {
    let mut table = table(["topic", "partitions", "replicas", "health", "records", "size", "in/s", "out/s"]);
    for topic in summaries {
        let rate = |name: &str| or_dash(&topic["rates"][name].as_f64().map(clients::rate));
        table.add_row(row(&[
            &or_dash(&topic["name"].as_str()),
            &topic["partitions"],
            &topic["replication_factor"],
            &or_dash(&topic["health"].as_str()),
            &or_dash(&topic["records"].as_i64()),
            &size(topic["size_bytes"].as_i64()),
            &rate("bytes_in"),
            &rate("bytes_out"),
        ]));
    }
    table.to_string()
}

/// Runs a request of the HTTP API on a thread that the process does not wait for.
async fn within_details_max<T: Send + 'static>(request: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    let (sender, response) = oneshot::channel();
    std::thread::spawn(move || drop(sender.send(request())));
    timeout(DETAILS_MAX, response).await.map_err(|_| anyhow!("no response within {} s", DETAILS_MAX.as_secs()))??
}

/// Runs `rookery topic describe`.
pub async fn describe(cluster: ClusterAddress, name: &str, output: OutputArgument) -> Result<()> {
    let mut client = cluster.clone().client();
    let topic = client.topic(name).await?;
    check(topic.error_code, None).with_context(|| format!("topic {name}"))?;
    let api = HttpAddress::through(cluster);
    let logs = within_details_max({
        let api = api.clone();
        let path = format!("/admin/v1/topics/{}", segment(name));
        move || all_pages(&api, &path, "partitions", &[])
    });
    let parameters = [("topic", name), ("sort", "bytes"), ("order", "desc"), ("limit", &CLIENTS_MAX.to_string())]
        .map(|(name, value)| (name, value.to_owned()));
    let users = within_details_max(move || api.get_with::<ClientPage>(clients::PATH, &parameters));
    let resource = ConfigResource::topic(name);
    let (configs, logs, users) = tokio::join!(client.describe_configs(&resource, None), logs, users);
    let configs = configs.unwrap_or_else(|error| {
        say(format_args!("warning: the durability of {name} is not known, nor its retention: {error:#}"));
        Vec::new()
    });
    let configs: BTreeMap<&str, &str> =
        configs.iter().filter_map(|config| Some((config.name.as_str(), config.value.as_deref()?))).collect();
    let durability = configs.get(DURABILITY).copied();
    let mut gaps = Vec::new();
    let (totals, logs) = logs.map_err(|error| gaps.push(format!("offsets and sizes: {error:#}"))).unwrap_or_default();
    let users = users.map_err(|error| gaps.push(format!("clients: {error:#}"))).ok();
    gaps.extend(users.iter().flat_map(|page| clients::gaps(page)));
    let logs: BTreeMap<_, _> = logs.iter().map(|log| (log["partition"].as_i64(), log)).collect();

    let mut table = table(["partition", "leader", "epoch", "replicas", "in sync", "offline", "start", "end", "size"]);
    let mut partitions = Vec::new();
    for p in &topic.partitions {
        let log = logs.get(&Some(p.partition_index.into()));
        let [start, end, bytes] = ["start_offset", "end_offset", "size_bytes"].map(|field| log?[field].as_i64());
        let leader = (p.leader_id >= 0).then_some(p.leader_id);
        let list = |ids: &[i32]| if ids.is_empty() { "-".to_owned() } else { joined(ids, ",") };
        table.add_row([
            p.partition_index.to_string(),
            leader.map_or_else(|| "none".to_owned(), |leader| leader.to_string()),
            p.leader_epoch.to_string(),
            list(&p.replica_nodes),
            list(&p.isr_nodes),
            list(&p.offline_replicas),
            or_dash(&start),
            or_dash(&end),
            size(bytes),
        ]);
        partitions.push(json!({
            "partition": p.partition_index,
            "leader": leader,
            "leader_epoch": p.leader_epoch,
            "replicas": &*p.replica_nodes,
            "in_sync": &*p.isr_nodes,
            "offline": p.offline_replicas,
            "start_offset": start,
            "end_offset": end,
            "size_bytes": bytes,
        }));
    }
    let id = TopicId(topic.topic_id).to_string();
    let records = totals["records"].as_i64();
    let bytes = totals["topic"]["size_bytes"].as_i64();
    let value = json!({
        "name": name,
        "id": id,
        "durability": durability,
        "retention_hold_groups": configs.contains_key("cleanup.policy").then(|| held_groups(&configs)),
        "records": records,
        "size_bytes": bytes,
        "partitions": partitions,
        "last_used": users.as_ref().map(|page| &page.json["topic"]),
        "clients": users.as_ref().map(|page| &page.json["clients"]),
        "unknown": gaps,
    });
    output.show(&value, || {
        let facts = [
            Some(format!("topic {name}, id {id}")),
            durability.map(|durability| format!("durability {durability}")),
            records.map(|records| counted(records, "record")),
            bytes.map(|bytes| size(Some(bytes))),
        ];
        let mut parts = vec![format!("{}\n{table}", joined(facts.into_iter().flatten(), ", "))];
        parts.extend(retention(&configs));
        parts.extend(users.as_ref().map(usage));
        parts.push(joined(gaps.iter().map(|gap| format!("not known: {}", escape(gap))), "\n"));
        parts.join("\n\n")
    })
}

fn held_groups<'a>(configs: &BTreeMap<&str, &'a str>) -> Vec<&'a str> {
    retention_hold::groups(configs.get(HOLD_GROUPS).copied().unwrap_or_default()).collect()
}

/// The limits of retention, and its *hold*: the groups whose unread records it keeps. `None` if
/// they are unknown or do not apply.
fn retention(configs: &BTreeMap<&str, &str>) -> Option<String> {
    configs.get("cleanup.policy").filter(|policy| policy.contains("delete"))?;
    let setting = |name: &str| format!("{name}={}", escape(configs.get(name).copied().unwrap_or("unknown")));
    let mut lines = vec![format!("retention: {}, {}", setting("retention.ms"), setting("retention.bytes"))];
    let groups = held_groups(configs).join(", ");
    if !groups.is_empty() {
        lines.push(format!("hold: retention waits for {}, up to {}", escape(&groups), setting(HOLD_BYTES)));
    }
    Some(lines.join("\n"))
}

/// When the topic was last used, and by whom.
fn usage(page: &Typed<ClientPage>) -> String {
    let mut lines = Vec::new();
    if let Some(last) = page.topic {
        // The time is precise to a second.
        let time = |unix_ms: i64| rfc3339(unix_ms - unix_ms.rem_euclid(1000)).replace(".000", "");
        let never = format!("not since a broker started at {}", time(last.known_since_ms));
        for (what, at) in [("written", last.written_ms), ("read", last.read_ms)] {
            lines.push(format!("last {what}: {}", at.map_or_else(|| never.clone(), time)));
        }
    }
    let mut table = table([
        "role",
        "user",
        "client id",
        "address",
        "software",
        "conns",
        "in/s",
        "out/s",
        "req/s",
        "rec/batch",
        "idle",
    ]);
    for client in &page.clients {
        let Some(topic) = client.topics.first() else { continue };
        let rates = [topic.bytes_in, topic.bytes_out].map(clients::rate);
        let figures = row(&[
            &client.connections,
            &rates[0],
            &rates[1],
            &or_dash(&topic.writes.then(|| format!("{:.1}", topic.write_requests))),
            &or_dash(&topic.records_per_batch().map(|records| format!("{records:.1}"))),
            &format!("{} s", topic.idle_seconds),
        ]);
        table.add_row([vec![clients::role(topic).to_owned()], clients::names(client), figures].concat());
    }
    lines.push(if page.clients.is_empty() { "no recent writers or readers".to_owned() } else { table.to_string() });
    if page.total > page.clients.len() {
        lines.push(format!("and {} more; `rookery clients` lists them", page.total - page.clients.len()));
    }
    lines.extend(page.advice.iter().map(clients::paragraph));
    lines.join("\n")
}
