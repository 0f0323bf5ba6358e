//! Receives, renews and acknowledges over HTTP. Unlike a client library, a receiver knows exactly
//! when each request was sent.

use super::http::GroupApi;
use super::{Acknowledgement, Action, Delivery, Event, LOCK_MS, Renewal, TOPIC};
use crate::history::{Clock, Offset, Op, Time, Value};
use crate::reader;
use anyhow::Result;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const WAIT_MS: u64 = 2000;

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
    pub api: GroupApi,
    pub is_draining: Arc<AtomicBool>,
}

/// Chooses as the client programs do. Some values usually fail, and reach the delivery limit.
fn choose(v: Value) -> Action {
    match rand::random_range(0..10) {
        // Every 17th value is released eight times out of ten.
        2..9 if v % 17 == 0 => Action::Release,
        0 => Action::Release,
        1 => Action::Reject,
        _ => Action::Accept,
    }
}

impl Receiver {
    /// Receives once, and acknowledges what it got, sometimes after the locks have expired.
    pub fn step(&self) -> Result<()> {
        let since = Clock::now();
        let request = json!({"topics": [TOPIC], "max_records": 3, "wait_ms": WAIT_MS});
        let Some(Received { records }) = self.api.post("receive", &request)? else { return Ok(()) };
        let until = Clock::now();
        if records.is_empty() {
            return Ok(());
        }
        let renewals = if self.is_draining.load(Ordering::Relaxed) {
            vec![None; records.len()]
        } else if rand::random_bool(0.15) {
            self.work_and_renew(&records)?
        } else {
            let longest_ms = if rand::random_bool(0.1) { 2 * LOCK_MS } else { 300 };
            std::thread::sleep(Duration::from_millis(rand::random_range(0..longest_ms)));
            vec![None; records.len()]
        };
        let actions: Vec<_> = records.iter().map(|r| choose(reader::value(r.value.data.as_bytes()))).collect();
        let acknowledged = Clock::now();
        let confirmations = self.acknowledge(&records, &actions)?;
        for (i, record) in records.iter().enumerate() {
            self.api.journal.write(Op::Queue(Event::Delivery(Delivery {
                group: self.api.group.to_owned(),
                p: record.partition_id,
                o: record.offset,
                v: reader::value(record.value.data.as_bytes()),
                count: record.delivery_count,
                since,
                until,
                has_receipt: true,
                renewal: renewals[i],
                ack: Some(Acknowledgement { action: actions[i], since: acknowledged, confirmed: confirmations[i] }),
            })))?;
        }
        Ok(())
    }

    /// Works for longer than a lock lasts, and renews in between.
    fn work_and_renew(&self, records: &[Record]) -> Result<Vec<Option<Renewal>>> {
        std::thread::sleep(Duration::from_millis(LOCK_MS / 2));
        let since = Clock::now();
        let confirmations = self.acknowledge(records, &vec!["renew"; records.len()])?;
        std::thread::sleep(Duration::from_millis(LOCK_MS * 4 / 5));
        Ok(confirmations.into_iter().map(|confirmed| Some(Renewal { since, confirmed: confirmed? })).collect())
    }

    /// Returns when the action on each record was confirmed.
    fn acknowledge(&self, records: &[Record], actions: &[impl Serialize]) -> Result<Vec<Option<Time>>> {
        let list: Vec<_> =
            records.iter().zip(actions).map(|(r, action)| json!({"receipt": r.receipt, "action": action})).collect();
        let response: Option<Acknowledged> = self.api.post("acknowledge", &json!({"acknowledgements": list}))?;
        let results = response.map(|response| response.results).unwrap_or_default();
        let is_confirmed = |r: &Record| results.iter().any(|it| it.receipt == r.receipt && it.error.is_none());
        Ok(records.iter().map(|record| is_confirmed(record).then(Clock::now)).collect())
    }
}
