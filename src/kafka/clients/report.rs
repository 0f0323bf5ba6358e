//! Builds this broker's rows of `rookery clients`, with only what their caller may see.

use super::Clients;
use super::habits::Habits;
use super::meter::Identity;
use super::usage::{Count, RECENT_SECONDS, TopicUse, Usage, rates_since};
use rookery_api::{BrokerClients, ClientCounts, ClientRow, ClientSelection, ClientTopic};
use rookery_raft::ids::{NodeId, TopicId};
use rookery_raft::image::MetadataImage;
use std::sync::atomic::Ordering;

/// Keeps a response within the limit of a message between nodes.
const ROWS_MAX: usize = 20_000;

impl Clients {
    /// The selected clients of broker `node`. Visits every connection, so it may block for a while.
    pub fn report(&self, node: NodeId, selection: &ClientSelection, image: &MetadataImage) -> BrokerClients {
        let now = self.now.load(Ordering::Relaxed);
        let seconds = (self.started.elapsed().as_secs_f64() - f64::from(rates_since(now))).max(1.0);
        let habits = self.habits.lock().clone();
        let report = Report { node, selection, image, habits: &habits, now, seconds };
        let table = self.table.lock();
        let departed = Vec::from_iter(table.departed().cloned());
        let open = Vec::from_iter(table.open.values().cloned());
        drop(table);
        // Older rows are kept to tell who uses a topic.
        let is_shown =
            |usage: &Usage| selection.topic.is_some() || now.saturating_sub(usage.last_active) < RECENT_SECONDS;
        let departed = departed.iter().filter(|(_, usage)| is_shown(usage));
        let departed = departed.filter_map(|(identity, usage)| report.row(identity, usage, 0));
        let open = open.iter().filter_map(|connection| {
            let state = connection.state.lock();
            report.row(&state.identity, &state.usage, u64::from(connection.stop.is_some()))
        });
        let mut clients = ClientRow::merge(departed.chain(open));
        let is_truncated = clients.len() > ROWS_MAX;
        if is_truncated {
            clients.sort_by(|a, b| (b.bytes_in + b.bytes_out).total_cmp(&(a.bytes_in + a.bytes_out)));
            clients.truncate(ROWS_MAX);
        }
        BrokerClients { clients, is_truncated, topic: None }
    }
}

struct Report<'a> {
    node: NodeId,
    selection: &'a ClientSelection,
    image: &'a MetadataImage,
    habits: &'a Habits,
    now: u32,
    /// The length of the period that rates cover.
    seconds: f64,
}

impl Report<'_> {
    /// `None` if the client is not selected, or hidden from the caller.
    fn row(&self, identity: &Identity, usage: &Usage, connections: u64) -> Option<ClientRow> {
        let ClientSelection { user, address, topic, viewer } = self.selection;
        let is_user = |user: &str| *identity.user == *user;
        if !user.as_deref().is_none_or(is_user) || address.is_some_and(|ip| identity.address != Some(ip.to_canonical()))
        {
            return None;
        }
        let topics: Vec<_> = usage.topics.iter().filter_map(|(id, used)| self.topic(*id, used)).collect();
        // The user `*` stands for several, so it is no caller's own.
        let is_own = viewer.as_ref().is_none_or(|viewer| viewer.user.as_deref().is_some_and(is_user) && !is_user("*"));
        if topics.is_empty() && (topic.is_some() || !is_own) {
            return None;
        }
        let recent = usage.recent(self.now);
        let minute = usage.last_minute(self.now);
        let codes = self.habits.codes.get(&identity.of_family()).into_iter().flatten();
        let mut row = ClientRow {
            user: identity.user.to_string(),
            is_logged_in: identity.is_logged_in,
            client_id: identity.client_id.to_string(),
            address: identity.address_text(),
            software: identity.software.to_string(),
            brokers: [self.node.0].into(),
            connections,
            idle_seconds: self.now.saturating_sub(usage.last_active),
            bytes_in: self.rate(recent[Count::BytesIn]),
            bytes_out: self.rate(recent[Count::BytesOut]),
            requests: self.rate(recent[Count::Requests]),
            records_per_batch: None,
            last_minute: ClientCounts {
                batches: minute[Count::Batches],
                records: minute[Count::Records],
                new_producers: minute[Count::NewProducers],
                errors: minute[Count::Errors],
                failed_logins: minute[Count::FailedLogins],
                throttled_ms: minute[Count::ThrottledMicros].div_ceil(1000),
            },
            last_error: usage.last_fault.as_ref().map(ToString::to_string),
            findings: codes.map(|code| code.entry().name.to_owned()).collect(),
            topics,
            has_more_topics: usage.has_more_topics && topic.is_none(),
        };
        if let (Some(_), [only]) = (topic, row.topics.as_slice()) {
            (row.bytes_in, row.bytes_out) = (only.bytes_in, only.bytes_out);
        }
        row.limit_topics();
        Some(row)
    }

    /// `None` if the topic is not selected, hidden from the caller, or deleted.
    fn topic(&self, id: TopicId, used: &TopicUse) -> Option<ClientTopic> {
        let ClientSelection { topic, viewer, .. } = self.selection;
        if topic.is_some_and(|topic| topic != id) || viewer.as_ref().is_some_and(|viewer| !viewer.topics.contains(&id))
        {
            return None;
        }
        let [bytes_in, bytes_out] = used.recent_bytes(self.now).map(|bytes| self.rate(bytes));
        Some(ClientTopic {
            name: self.image.topics.by_id(id)?.name.to_string(),
            writes: used.writes,
            reads: used.reads,
            bytes_in,
            bytes_out,
            idle_seconds: self.now.saturating_sub(used.last_active),
        })
    }

    fn rate(&self, count: u64) -> f64 {
        count as f64 / self.seconds
    }
}
