//! The clients of a cluster: who is connected, what each does, and which topics it uses.

use rookery_raft::ids::TopicId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Add;
use utoipa::ToSchema;

/// The most topics that a row lists.
const ROW_TOPICS_MAX: usize = 20;

/// A page of the clients that the caller may see.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ClientPage {
    pub clients: Vec<ClientRow>,
    /// The number of matching clients on all pages.
    pub total: usize,
    /// Whether a broker had more clients than it reports, and left out the least active.
    pub is_truncated: bool,
    /// The brokers whose clients are missing: they did not respond, or run an older version.
    pub unreached: Vec<i32>,
    /// Only with the parameter `topic`.
    pub topic: Option<TopicLastUse>,
    /// The matching clients that are in trouble, also those on other pages.
    pub advice: Vec<ClientAdvice>,
}

/// A client that floods the selected topic, or the busiest one that has a certain finding.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ClientAdvice {
    pub user: String,
    pub client_id: String,
    /// A sentence that names the client.
    pub problem: String,
    /// What to change in the application.
    pub remedy: Option<String>,
    pub quota: Option<SuggestedQuota>,
}

/// A quota that halves a client's writes.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct SuggestedQuota {
    /// Null if the quota must apply to all clients of the user.
    pub client_id: Option<String>,
    /// Per broker.
    pub producer_byte_rate: u64,
    /// Whether a quota already slows the client.
    pub is_throttled: bool,
    /// The command that sets it.
    pub command: String,
}

/// When clients last used a topic, in Unix milliseconds. Brokers keep this in memory.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, ToSchema)]
pub struct TopicLastUse {
    pub written_ms: Option<i64>,
    /// A fetch counts only if it has returned records.
    pub read_ms: Option<i64>,
    /// The latest start of a broker. A use before it may be forgotten.
    pub known_since_ms: i64,
}

/// The connections that agree in user, client id, address and software. Rates are per second, over
/// the last 10 to 20 s. A `*` in a name stands for several clients that have disconnected.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ClientRow {
    /// Without `User:`. Unless `is_logged_in`, it is only the name that the client has claimed.
    pub user: String,
    /// False during a login, and after it has failed.
    pub is_logged_in: bool,
    /// From the first request of a connection.
    pub client_id: String,
    pub address: String,
    /// `NAME/VERSION` of the library; empty if it does not report them.
    pub software: String,
    pub brokers: BTreeSet<i32>,
    /// The open connections.
    pub connections: u64,
    /// The time since the last request or disconnect.
    pub idle_seconds: u32,
    pub bytes_in: f64,
    pub bytes_out: f64,
    /// Null for another user's client, without Describe on the cluster. The row then has no error
    /// or finding, and only the bytes of the topics that the caller may describe.
    pub requests: Option<f64>,
    /// Of the last minute; null without a write.
    pub records_per_batch: Option<f64>,
    pub last_minute: ClientCounts,
    /// An error code, an unsupported request version, or why a login has failed.
    pub last_error: Option<String>,
    /// The codes of the findings about this client.
    pub findings: BTreeSet<String>,
    /// The busiest first.
    pub topics: Vec<ClientTopic>,
    /// Whether the client uses topics that are not listed, because there are too many.
    pub has_more_topics: bool,
}

/// What a client has done in the last 50 to 60 s. A count is null if the row's `requests` is.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ClientCounts {
    /// The batches that were appended.
    pub batches: Option<u64>,
    pub records: Option<u64>,
    /// The producers that wrote for the first time, counted once on each broker.
    pub new_producers: Option<u64>,
    /// The requests that failed, as a whole or for a partition.
    pub errors: Option<u64>,
    pub failed_logins: Option<u64>,
    /// The pauses that quotas imposed, added up over its connections, so it can exceed a minute.
    pub throttled_ms: u64,
}

/// How a client uses one topic.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ClientTopic {
    pub name: String,
    pub writes: bool,
    /// Whether it has fetched, also without getting a record.
    pub reads: bool,
    pub bytes_in: f64,
    pub bytes_out: f64,
    /// The requests that wrote to this topic, their batches and their records, each per second.
    pub write_requests: f64,
    pub batches_in: f64,
    pub records_in: f64,
    /// The time since it last wrote or got a record, or else since its first fetch.
    pub idle_seconds: u32,
}

impl ClientTopic {
    /// `None` without a recent write.
    pub fn records_per_batch(&self) -> Option<f64> {
        (self.batches_in > 0.0).then(|| self.records_in / self.batches_in)
    }
}

impl ClientRow {
    /// Adds up the rows of each client. The result is sorted by user and client id.
    pub fn merge(rows: impl IntoIterator<Item = Self>) -> Vec<Self> {
        let mut rows = Vec::from_iter(rows);
        rows.sort_by(|a, b| a.key().cmp(&b.key()));
        rows.dedup_by(|next, sum| {
            let is_same = next.key() == sum.key();
            if is_same {
                sum.add(next);
                sum.limit_topics();
            }
            is_same
        });
        for row in &mut rows {
            let ClientCounts { records, batches, .. } = row.last_minute;
            let written = records.zip(batches).filter(|(_, batches)| *batches > 0);
            // The row of another user has only the counts of its visible topics.
            let of_topics = || row.topics.iter().find_map(ClientTopic::records_per_batch);
            let ratio = written.map(|(records, batches)| records as f64 / batches as f64).or_else(of_topics);
            row.records_per_batch = ratio;
        }
        rows
    }

    /// What the connections of one client agree in.
    pub fn key(&self) -> ([&str; 4], bool) {
        ([&self.user, &self.client_id, &self.address, &self.software].map(String::as_str), self.is_logged_in)
    }

    fn add(&mut self, other: &Self) {
        // An error of the last minute takes precedence over an older one.
        if other.last_error.is_some() && (self.last_error.is_none() || other.last_minute.errors > Some(0)) {
            self.last_error.clone_from(&other.last_error);
        }
        self.brokers.extend(&other.brokers);
        self.findings.extend(other.findings.iter().cloned());
        self.connections += other.connections;
        self.idle_seconds = self.idle_seconds.min(other.idle_seconds);
        self.bytes_in += other.bytes_in;
        self.bytes_out += other.bytes_out;
        self.requests = total(self.requests, other.requests);
        let counts = &mut self.last_minute;
        counts.batches = total(counts.batches, other.last_minute.batches);
        counts.records = total(counts.records, other.last_minute.records);
        counts.new_producers = total(counts.new_producers, other.last_minute.new_producers);
        counts.errors = total(counts.errors, other.last_minute.errors);
        counts.failed_logins = total(counts.failed_logins, other.last_minute.failed_logins);
        counts.throttled_ms += other.last_minute.throttled_ms;
        self.has_more_topics |= other.has_more_topics;
        for topic in &other.topics {
            let Some(sum) = self.topics.iter_mut().find(|sum| sum.name == topic.name) else {
                self.topics.push(topic.clone());
                continue;
            };
            sum.writes |= topic.writes;
            sum.reads |= topic.reads;
            sum.bytes_in += topic.bytes_in;
            sum.bytes_out += topic.bytes_out;
            sum.write_requests += topic.write_requests;
            sum.batches_in += topic.batches_in;
            sum.records_in += topic.records_in;
            sum.idle_seconds = sum.idle_seconds.min(topic.idle_seconds);
        }
    }

    /// Sorts the topics, and keeps the busiest.
    pub fn limit_topics(&mut self) {
        let bytes = |topic: &ClientTopic| topic.bytes_in + topic.bytes_out;
        self.topics.sort_by(|a, b| bytes(b).total_cmp(&bytes(a)).then_with(|| a.name.cmp(&b.name)));
        self.has_more_topics |= self.topics.len() > ROW_TOPICS_MAX;
        self.topics.truncate(ROW_TOPICS_MAX);
    }
}

/// A sum is withheld if one of its parts is.
fn total<T: Add<Output = T>>(a: Option<T>, b: Option<T>) -> Option<T> {
    Some(a? + b?)
}

/// The connections to close: those that have logged in as `user`, and match the other fields.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CloseConnections {
    /// Without `User:`; `ANONYMOUS` on a listener without logins.
    pub user: String,
    pub client_id: Option<String>,
    #[schema(value_type = Option<String>)]
    pub address: Option<IpAddr>,
}

/// The result of closing connections.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ClosedConnections {
    /// These read no further request, and end within 2 s.
    pub closed: usize,
    /// The brokers that may still have such connections: they did not respond, or run an older
    /// version.
    pub unreached: Vec<i32>,
}

/// The clients that one node requests from another. Each field that is set must match.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ClientSelection {
    pub user: Option<String>,
    pub address: Option<IpAddr>,
    /// Also leaves the other topics out of each row.
    pub topic: Option<TopicId>,
    /// Set for a caller that may not see all clients.
    pub viewer: Option<ClientViewer>,
    /// Only these client ids, each from its addresses.
    pub clients: Option<BTreeMap<String, BTreeSet<String>>>,
    /// Leaves out the rows' topics, which are most of their bytes. Not with `topic` or `viewer`,
    /// whose rows are computed from the topics.
    #[serde(default)]
    pub omits_topics: bool,
}

/// A caller that sees only its own clients, and those of the topics that it may describe.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ClientViewer {
    /// `None` if the caller may not even see its own.
    pub user: Option<String>,
    pub topics: BTreeSet<TopicId>,
}

/// One broker's response to a [`ClientSelection`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct BrokerClients {
    pub clients: Vec<ClientRow>,
    pub is_truncated: bool,
    /// Of the selected topic.
    pub topic: Option<TopicLastUse>,
}
