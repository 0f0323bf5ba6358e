//! Receives and acknowledges over HTTP. Each request goes to a random node, so deposed leaders get
//! their share. Unlike a client library, a receiver knows exactly when each request was sent.

use super::{Acknowledgement, Action, Delivery, Event, LOCK_MS, TOPIC};
use crate::history::{Clock, Journal, Offset, Op, Value};
use crate::{http, nodes, reader};
use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use serde_json::json;
use std::time::Duration;

const WAIT_MS: u64 = 2000;
const TIMEOUT: Duration = Duration::from_secs(6);

#[derive(Deserialize)]
struct Received {
    records: Vec<Record>,
}

#[derive(Deserialize)]
struct Record {
    receipt: String,
    partition_id: i32,
    offset: Offset,
    delivery_count: i16,
    value: Data,
}

#[derive(Deserialize)]
struct Data {
    data: String,
}

#[derive(Deserialize)]
struct Acknowledged {
    results: Vec<Outcome>,
}

#[derive(Deserialize)]
struct Outcome {
    receipt: String,
    error: Option<serde_json::Value>,
}

pub(super) struct Receiver {
    journal: Journal,
    nodes: Vec<i32>,
    group: &'static str,
    path: String,
}

/// Chooses as the client programs do. Some values always fail, and reach the delivery limit.
fn choose(v: Value) -> Action {
    match rand::random_range(0..10) {
        _ if v % 17 == 0 => Action::Release,
        0 => Action::Release,
        1 => Action::Reject,
        _ => Action::Accept,
    }
}

impl Receiver {
    pub fn new(journal: Journal, nodes: Vec<i32>, group: &'static str) -> Result<Self> {
        let cluster = reader::describe(&nodes, TOPIC)?.0.cluster_id.context("the cluster has no id")?;
        Ok(Self { journal, nodes, group, path: format!("/v3/clusters/{cluster}/share-groups/{group}") })
    }

    /// Receives once, and acknowledges what it got, sometimes after the locks have expired.
    pub fn step(&self) -> Result<()> {
        let since = Clock::now();
        let request = json!({"topics": [TOPIC], "max_records": 3, "wait_ms": WAIT_MS});
        let Some(Received { records }) = self.post("receive", &request)? else { return Ok(()) };
        let until = Clock::now();
        if records.is_empty() {
            return Ok(());
        }
        let longest_ms = if rand::random_bool(0.1) { 2 * LOCK_MS } else { 300 };
        std::thread::sleep(Duration::from_millis(rand::random_range(0..longest_ms)));
        for (record, ack) in records.iter().zip(self.acknowledge(&records)?) {
            self.journal.write(Op::Queue(Event::Delivery(Delivery {
                group: self.group.to_owned(),
                p: record.partition_id,
                o: record.offset,
                v: reader::value(record.value.data.as_bytes()),
                count: record.delivery_count,
                since,
                until,
                has_receipt: true,
                ack: Some(ack),
            })))?;
        }
        Ok(())
    }

    fn acknowledge(&self, records: &[Record]) -> Result<Vec<Acknowledgement>> {
        let choices: Vec<_> =
            records.iter().map(|r| (&r.receipt, choose(reader::value(r.value.data.as_bytes())))).collect();
        let list: Vec<_> =
            choices.iter().map(|(receipt, action)| json!({"receipt": receipt, "action": action})).collect();
        let since = Clock::now();
        let response: Option<Acknowledged> = self.post("acknowledge", &json!({"acknowledgements": list}))?;
        let results = response.map(|response| response.results).unwrap_or_default();
        let acks = choices.into_iter().map(|(receipt, action)| {
            let is_confirmed = results.iter().any(|result| result.receipt == *receipt && result.error.is_none());
            Acknowledgement { action, since, confirmed: is_confirmed.then(Clock::now) }
        });
        Ok(acks.collect())
    }

    /// `None` if the request failed, which the history notes.
    fn post<T: serde::de::DeserializeOwned>(&self, verb: &str, request: &serde_json::Value) -> Result<Option<T>> {
        let node = self.nodes[rand::random_range(0..self.nodes.len())];
        let response = http::post(nodes::admin(node), &format!("{}/{verb}", self.path), &request.to_string(), TIMEOUT);
        let parsed = response.context("without a response").and_then(|(status, body)| {
            ensure!(matches!(status, 200 | 207), "with status {status}: {body}");
            serde_json::from_str::<T>(&body).context("with a malformed response")
        });
        if let Err(error) = &parsed {
            self.journal.write(Op::Trouble { error: format!("{verb} {error:#} (node {node})") })?;
        }
        Ok(parsed.ok())
    }
}
