//! Fills the queue with batches that mix keys, records without a key, and delays.

use super::{Event, GROUP_DELAY_MS, MILLISECOND, PARTITIONS, TOPIC};
use crate::history::{Clock, Journal, Op, Value};
use crate::reader;
use crate::wire::Answer;
use anyhow::{Context, Result, bail};
use rookery_protocol::batch::RecordBatchBuilder;

const BATCH_RECORDS: Value = 6;
/// Keys change after this many values, so that a slow record holds up few others.
const KEY_LIFETIME: Value = 2 * BATCH_RECORDS * PARTITIONS as Value;
/// Long enough to outlast a failover.
const DELAY_MS_MAX: u64 = 6000;

pub(super) struct Producer {
    journal: Journal,
    nodes: Vec<i32>,
    next: Value,
}

impl Producer {
    pub fn new(journal: Journal, nodes: Vec<i32>) -> Self {
        Self { journal, nodes, next: 0 }
    }

    /// Sends one batch, once.
    pub fn step(&mut self) -> Result<()> {
        let p = i32::try_from(self.next / BATCH_RECORDS)? % PARTITIONS;
        let mut values = self.next..self.next + BATCH_RECORDS;
        self.next = values.end;
        self.nodes.rotate_left(1);
        let written = self.leader(p).and_then(|leader| {
            reader::any(&[leader], |wire, deadline| {
                let mut batch = RecordBatchBuilder::new();
                values.clone().try_for_each(|v| self.push(&mut batch, v))?;
                match wire.produce_batch(TOPIC, p, batch, deadline)? {
                    Answer::Written(_) => Ok(()),
                    Answer::Refused(error) => bail!("{error}"),
                }
            })
        });
        match written {
            Ok(()) => values.try_for_each(|v| self.journal.write(Op::Queue(Event::Written { v })).map(drop)),
            Err(error) => self.journal.write(Op::Trouble { error: format!("produce: {error:#}") }).map(drop),
        }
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
