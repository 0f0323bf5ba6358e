//! Builds this broker's rows of `rookery clients`, with only what their caller may see.

use super::Clients;
use super::meter::Identity;
use super::problems::ClientProblems;
use super::usage::{Count, Fault, RECENT_SECONDS, TopicUse, Usage, rates_since};
use rookery_api::{BrokerClients, ClientCounts, ClientRow, ClientSelection, ClientTopic};
use rookery_raft::ids::{NodeId, TopicId};
use rookery_raft::image::MetadataImage;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

/// Keeps a response within the limit of a message between nodes.
const ROWS_MAX: usize = 20_000;

impl Clients {
    /// The selected clients of broker `node`. Visits every connection, so it may block for a while.
    pub fn report(&self, node: NodeId, selection: &ClientSelection, image: &MetadataImage) -> BrokerClients {
        let now = self.now.load(Ordering::Relaxed);
        let seconds = (self.started.elapsed().as_secs_f64() - f64::from(rates_since(now))).max(1.0);
        let problems = self.problems.lock().clone();
        let report = Report { node, selection, image, problems: &problems, now, seconds };
        // Older rows are kept to tell who uses a topic.
        let is_shown =
            |usage: &Usage| selection.topic.is_some() || now.saturating_sub(usage.last_active) < RECENT_SECONDS;
        let table = self.table.lock();
        let departed = table.departed().filter(|(identity, usage)| is_shown(usage) && report.selects(identity, usage));
        let departed = Vec::from_iter(departed.cloned());
        let open = Vec::from_iter(table.open.values().cloned());
        drop(table);
        let departed = departed.iter().filter_map(|(identity, usage)| report.row(identity, usage, 0));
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
    problems: &'a ClientProblems,
    now: u32,
    /// The length of the period that rates cover.
    seconds: f64,
}

impl Report<'_> {
    /// Whether the client is selected, and visible to the caller.
    fn selects(&self, identity: &Identity, usage: &Usage) -> bool {
        let ClientSelection { user, address, topic, clients, .. } = self.selection;
        let is_among = |clients: &BTreeMap<String, BTreeSet<String>>| {
            clients.get(&*identity.client_id).is_some_and(|addresses| addresses.contains(&identity.address_text()))
        };
        user.as_deref().is_none_or(|user| *identity.user == *user)
            && address.is_none_or(|ip| identity.address == Some(ip.to_canonical()))
            && clients.as_ref().is_none_or(is_among)
            && ((topic.is_none() && self.sees_totals(identity)) || usage.topics.keys().any(|id| self.shows_topic(*id)))
    }

    /// Whether the caller may see what the client does beyond the topics that it may describe.
    fn sees_totals(&self, identity: &Identity) -> bool {
        let user = &*identity.user;
        // The user `*` stands for several, so it is no caller's own.
        self.selection.viewer.as_ref().is_none_or(|viewer| viewer.user.as_deref() == Some(user) && user != "*")
    }

    /// False if the topic is not selected, hidden from the caller, or deleted.
    fn shows_topic(&self, id: TopicId) -> bool {
        let ClientSelection { topic, viewer, .. } = self.selection;
        topic.is_none_or(|topic| topic == id)
            && viewer.as_ref().is_none_or(|viewer| viewer.topics.contains(&id))
            && self.image.topics.by_id(id).is_some()
    }

    /// `None` if the client is not selected, or hidden from the caller.
    fn row(&self, identity: &Identity, usage: &Usage, connections: u64) -> Option<ClientRow> {
        if !self.selects(identity, usage) {
            return None;
        }
        let topics: Vec<_> = match self.selection.omits_topics {
            true => Vec::new(),
            false => usage.topics.iter().filter_map(|(id, used)| self.topic(*id, used)).collect(),
        };
        let mut row = ClientRow {
            user: identity.user.to_string(),
            is_logged_in: identity.is_logged_in,
            client_id: identity.client_id.to_string(),
            address: identity.address_text(),
            software: identity.software.to_string(),
            brokers: [self.node.0].into(),
            connections,
            idle_seconds: topics.iter().map(|topic| topic.idle_seconds).min().unwrap_or_default(),
            bytes_in: topics.iter().map(|topic| topic.bytes_in).sum(),
            bytes_out: topics.iter().map(|topic| topic.bytes_out).sum(),
            topics,
            // A team must see whether a quota slows the client that floods its topic.
            last_minute: ClientCounts {
                throttled_ms: usage.last_minute(self.now)[Count::ThrottledMicros].div_ceil(1000),
                ..ClientCounts::default()
            },
            ..ClientRow::default()
        };
        if self.sees_totals(identity) {
            row = self.with_totals(row, identity, usage);
        }
        row.limit_topics();
        Some(row)
    }

    /// Adds what the client has done in all topics.
    fn with_totals(&self, row: ClientRow, identity: &Identity, usage: &Usage) -> ClientRow {
        let ClientSelection { topic, viewer, .. } = self.selection;
        let recent = usage.recent(self.now);
        let minute = usage.last_minute(self.now);
        let codes = self.problems.codes.get(&identity.of_family()).into_iter().flatten();
        let last_error = usage.last_fault.as_ref().map(|fault| match fault {
            // A re-authentication can claim any name, and the reason tells whether it exists.
            Fault::Login(_) if viewer.is_some() => "login failed".to_owned(),
            _ => fault.to_string(),
        });
        ClientRow {
            idle_seconds: self.now.saturating_sub(usage.last_active),
            bytes_in: if topic.is_some() { row.bytes_in } else { self.rate(recent[Count::BytesIn]) },
            bytes_out: if topic.is_some() { row.bytes_out } else { self.rate(recent[Count::BytesOut]) },
            requests: Some(self.rate(recent[Count::Requests])),
            last_minute: ClientCounts {
                batches: Some(minute[Count::Batches]),
                records: Some(minute[Count::Records]),
                new_producers: Some(minute[Count::NewProducers]),
                errors: Some(minute[Count::Errors]),
                failed_logins: Some(minute[Count::FailedLogins]),
                throttled_ms: row.last_minute.throttled_ms,
            },
            last_error,
            findings: codes.map(|code| code.entry().name.to_owned()).collect(),
            has_more_topics: usage.has_more_topics && topic.is_none(),
            ..row
        }
    }

    /// `None` if the topic is not selected, hidden from the caller, or deleted.
    fn topic(&self, id: TopicId, used: &TopicUse) -> Option<ClientTopic> {
        if !self.shows_topic(id) {
            return None;
        }
        let [bytes_in, bytes_out] = used.recent_bytes(self.now).map(|bytes| self.rate(bytes));
        let [write_requests, batches_in, records_in] = used.recent_written(self.now).map(|count| self.rate(count));
        Some(ClientTopic {
            name: self.image.topics.by_id(id)?.name.to_string(),
            writes: used.writes,
            reads: used.reads,
            bytes_in,
            bytes_out,
            write_requests,
            batches_in,
            records_in,
            idle_seconds: self.now.saturating_sub(used.last_active),
        })
    }

    fn rate(&self, count: u64) -> f64 {
        count as f64 / self.seconds
    }
}
