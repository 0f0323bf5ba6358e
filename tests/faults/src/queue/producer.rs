//! Fills the queue with batches that mix keys, records without a key, and delays.

use super::{Event, GROUP_DELAY_MS, MILLISECOND, PARTITIONS, TOPIC};
use crate::history::{Clock, Journal, Op, Value, WRITER_STEP};
use crate::producer_session::Session;
use crate::reader;
use crate::wire::ProduceResult;
use anyhow::{Context, Result, bail};
use rookery_protocol::batch::RecordBatchBuilder;
use std::ops::Range;
use std::time::Duration;

const TRANSACTIONAL_ID: &str = "faults-queue-writer";
const BATCH_RECORDS: Value = 6;
/// Keys change after this many values, so that a slow record holds up few others.
const KEY_LIFETIME: Value = 2 * BATCH_RECORDS * PARTITIONS as Value;
/// Long enough to outlast a failover.
const DELAY_MS_MAX: u64 = 6000;
const TRANSACTION_BATCHES: Value = 2;
/// How long a transaction stays open, so that a dirty read has time to occur.
const TRANSACTION_OPEN: Duration = Duration::from_millis(300);

pub(super) struct Producer {
    journal: Journal,
    nodes: Vec<i32>,
    next: Value,
    /// `None` before the first transaction, and after an error.
    session: Option<Session>,
    /// Counts only confirmed decisions, so that faults cannot prevent every abort.
    ended: u64,
}

impl Producer {
    /// Each `writer` has its own values.
    pub fn new(journal: Journal, nodes: Vec<i32>, writer: Value) -> Self {
        Self { journal, nodes, next: writer * WRITER_STEP, session: None, ended: 0 }
    }

    /// Sends one batch, once.
    pub fn step(&mut self) -> Result<()> {
        let first = self.take_values(1).start;
        self.send(first, None).or_else(|error| self.record_error("produce", &error))
    }

    /// Runs one transaction. Every third is aborted.
    pub fn transactional_step(&mut self) -> Result<()> {
        self.transact().or_else(|error| self.record_error("transaction", &error))
    }

    fn record_error(&self, what: &str, error: &anyhow::Error) -> Result<()> {
        self.journal.write(Op::Trouble { error: format!("{what}: {error:#}") }).map(drop)
    }

    fn take_values(&mut self, batches: Value) -> Range<Value> {
        self.nodes.rotate_left(1);
        let first = self.next;
        self.next += batches * BATCH_RECORDS;
        first..self.next
    }

    fn transact(&mut self) -> Result<()> {
        let values = self.take_values(TRANSACTION_BATCHES);
        let mut session = self.session.take().map_or_else(|| Session::open(&self.nodes, Some(TRANSACTIONAL_ID)), Ok)?;
        self.journal.write(Op::Queue(Event::Begin { values: values.clone() }))?;
        for first in values.clone().step_by(usize::try_from(BATCH_RECORDS)?) {
            let p = partition_of(first)?;
            self.send(first, Some(session.begin_batch(TOPIC, p)?))?;
            session.advance(TOPIC, p, i32::try_from(BATCH_RECORDS)?);
        }
        std::thread::sleep(TRANSACTION_OPEN);
        let commit = self.ended % 3 != 1;
        self.journal.write(Op::Queue(Event::Decide { values: values.clone(), commit }))?;
        session.end(commit)?;
        self.journal.write(Op::Queue(Event::Ended { values }))?;
        self.ended += 1;
        self.session = Some(session);
        Ok(())
    }

    /// Sends the batch of the values from `first` on. `transactional` is its empty beginning.
    fn send(&self, first: Value, transactional: Option<RecordBatchBuilder>) -> Result<()> {
        let p = partition_of(first)?;
        let mut values = first..first + BATCH_RECORDS;
        let transactional_id = transactional.is_some().then_some(TRANSACTIONAL_ID);
        let leader = self.leader(p)?;
        let mut batch = transactional.unwrap_or_default();
        values.clone().try_for_each(|v| self.push(&mut batch, v))?;
        let batch = batch.build()?;
        reader::any(&[leader], |wire, deadline| {
            match wire.produce_batches(TOPIC, transactional_id, vec![(p, batch.clone())], deadline)?.remove(0) {
                ProduceResult::Written(_) => Ok(()),
                ProduceResult::Refused(error) => bail!("{error}"),
            }
        })?;
        values.try_for_each(|v| self.journal.write(Op::Queue(Event::Written { v })).map(drop))
    }

    fn leader(&self, p: i32) -> Result<i32> {
        let (_, topic) = reader::describe(&self.nodes, TOPIC)?;
        let led = topic.partitions.iter().find(|partition| partition.partition_index == p && partition.leader_id >= 0);
        Ok(led.context("the partition has no leader")?.leader_id)
    }

    fn push(&self, batch: &mut RecordBatchBuilder, v: Value) -> Result<()> {
        // Read before the wall clock, so that the recorded due time is not later than the broker's.
        let now = Clock::now();
        let unix_ms = u64::try_from(std::time::UNIX_EPOCH.elapsed()?.as_millis())?;
        // Every fifth record has a delay of its own, and one in each batch has no key.
        let has_delay_header = v % 5 == 0;
        let delay_ms = if has_delay_header { rand::random_range(GROUP_DELAY_MS..DELAY_MS_MAX) } else { GROUP_DELAY_MS };
        let deliver_at = (unix_ms + delay_ms).to_string();
        let number = v.to_string();
        let mut headers = vec![("trace", Some(number.as_bytes())), ("trace", None)];
        headers.extend(has_delay_header.then_some(("rookery.deliver.at", Some(deliver_at.as_bytes()))));
        let key = (v % BATCH_RECORDS != 0).then(|| format!("{}-{}", v / KEY_LIFETIME, v % 3));
        let value = format!("{v:.<100}");
        batch.push(unix_ms.cast_signed(), key.as_deref().map(str::as_bytes), Some(value.as_bytes()), &headers);
        let due = now + delay_ms * MILLISECOND;
        self.journal.write_at(now, Op::Queue(Event::Send { v, due, has_delay_header }))
    }
}

fn partition_of(v: Value) -> Result<i32> {
    Ok(i32::try_from(v / BATCH_RECORDS)? % PARTITIONS)
}
