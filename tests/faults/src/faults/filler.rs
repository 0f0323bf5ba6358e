//! Fills the journals of a fault's victims through a topic of unreplicated partitions. No other
//! replica can hide a loss, so every acknowledged record must still be there after the fault.
//!
//! A victim is a node that a fault hits. Its journal is the log that all its partitions share.

use super::World;
use super::operator::retry_on_nodes;
use crate::cluster::address;
use crate::history::{Clock, Journal, Offset, Op, Value};
use crate::reader;
use crate::run::create_topic;
use crate::wire::{ProduceResult, Wire};
use anyhow::{Context, Result, anyhow, bail};
use rookery_protocol::batch::{RecordBatch, RecordBatchBuilder};
use std::collections::BTreeMap;
use std::time::{Duration, Instant, UNIX_EPOCH};

const REQUEST_MAX: Duration = Duration::from_secs(30);

/// One victim's partitions of the filler topic.
pub struct Filler {
    pub node: i32,
    /// The number of records that were sent.
    pub sent: Value,
    topic: String,
    wire: Option<Wire>,
    /// What [`Self::pad`] writes.
    padding: Option<(Value, RecordBatch)>,
    /// For each partition, the records that are acknowledged and not purged.
    acked: BTreeMap<i32, Vec<(Offset, Value)>>,
}

/// Creates the topic with `partitions` on each node and calls `inject`. Deletes it after an error.
pub fn with_topic<T>(
    world: &mut World,
    nodes: &[i32],
    tag: &str,
    partitions: i32,
    configs: &[&str],
    inject: impl FnOnce(&mut World, Vec<Filler>) -> Result<T>,
) -> Result<T> {
    let topic = format!("filler-{tag}");
    let replicas: Vec<Vec<i32>> = nodes.iter().flat_map(|node| (0..partitions).map(|_| vec![*node])).collect();
    let fillers = (0..).zip(nodes).map(|(i, &node)| {
        let acked = (i * partitions..(i + 1) * partitions).map(|partition| (partition, Vec::new())).collect();
        Filler { node, sent: 0, topic: topic.clone(), wire: None, padding: None, acked }
    });
    nodes.iter().for_each(|node| world.nodes.mark(*node, "filling the journal"));
    create_topic(nodes, &topic, &replicas, REQUEST_MAX, &world.stop)
        .and_then(|()| configs.iter().try_for_each(|config| world.nodes.configure(&topic, config)))
        .and_then(|()| inject(world, fillers.collect()))
        .inspect_err(|_| {
            // The first error is the one to report.
            let _ = delete_topic(&world.nodes.ids(), &topic);
        })
}

fn delete_topic(nodes: &[i32], topic: &str) -> Result<()> {
    reader::any(nodes, |wire, deadline| wire.delete_topic(topic, deadline))
}

fn record(value: Value, bytes: usize) -> Result<(Value, RecordBatch)> {
    let key = value.to_string().into_bytes();
    let mut padded = vec![b'.'; bytes];
    padded[..key.len()].copy_from_slice(&key);
    let mut batch = RecordBatchBuilder::new();
    batch.push(i64::try_from(UNIX_EPOCH.elapsed()?.as_millis())?, Some(&key), Some(&padded), &[]);
    Ok((value, batch.build()?))
}

impl Filler {
    /// Takes or opens the connection to the node. The caller puts it back unless it has failed.
    fn take_wire(&mut self, deadline: Instant) -> Result<Wire> {
        self.wire.take().map_or_else(|| Wire::open(address(self.node), deadline), Ok)
    }

    /// Writes a record of `bytes` with a unique key to each partition, in one request.
    pub fn write(&mut self, bytes: usize) -> Result<()> {
        let records = (self.sent..).take(self.acked.len()).map(|value| record(value, bytes));
        self.send(&records.collect::<Result<Vec<_>>>()?)
    }

    /// Writes the record of the first call again, because building a large one takes a second.
    pub fn pad(&mut self, bytes: usize) -> Result<()> {
        let padding = self.padding.take().map_or_else(|| record(self.sent, bytes), Ok)?;
        self.padding = Some(padding.clone());
        self.send(&vec![padding; self.acked.len()])
    }

    fn send(&mut self, records: &[(Value, RecordBatch)]) -> Result<()> {
        let deadline = Instant::now() + REQUEST_MAX;
        let mut wire = self.take_wire(deadline)?;
        self.sent += Value::try_from(records.len())?;
        let batches =
            self.acked.keys().zip(records).map(|(partition, (_, batch))| (*partition, batch.clone())).collect();
        let responses = wire.produce_batches(&self.topic, None, batches, deadline)?;
        self.wire = Some(wire);
        let mut result = Ok(());
        for ((acked, response), &(value, _)) in self.acked.values_mut().zip(responses).zip(records) {
            match response {
                ProduceResult::Written(offset) => acked.push((offset, value)),
                ProduceResult::Refused(error) => result = Err(anyhow!(error)),
            }
        }
        result
    }

    /// Deletes the acknowledged records.
    pub fn purge(&mut self) -> Result<()> {
        let deadline = Instant::now() + REQUEST_MAX;
        let mut wire = self.take_wire(deadline)?;
        for (partition, acked) in &mut self.acked {
            if let Some((last, _)) = std::mem::take(acked).pop() {
                wire.delete_records(&self.topic, *partition, last + 1, deadline)?;
            }
        }
        self.wire = Some(wire);
        Ok(())
    }

    fn read_back(&self, world: &World) -> Result<()> {
        for (partition, acked) in &self.acked {
            let whole = retry_on_nodes(&[self.node], &world.stop, |node| {
                reader::read_partition(&[node], &self.topic, *partition)
            })?;
            if let Some((offset, _)) = acked.iter().find(|record| !whole.rows.contains(record)) {
                bail!("offset {offset} of partition {partition} is lost");
            }
        }
        Ok(())
    }
}

/// Records in the history whether each node passes `wait` and then has all its acknowledged
/// records. Deletes the topic afterwards.
pub fn check_and_delete(world: &World, fillers: &[Filler], wait: impl Fn(i32) -> Result<()>) -> Result<()> {
    let topic = &fillers.first().context("the fault has no victim")?.topic;
    let journal = Journal::create(&world.scratch, topic)?;
    let since = Clock::now();
    for filler in fillers {
        let detail = wait(filler.node).and_then(|()| filler.read_back(world)).err().map(|error| format!("{error:#}"));
        world.stop.check()?;
        let count: usize = filler.acked.values().map(Vec::len).sum();
        let what = format!("node {} has its {count} acknowledged records of {topic}", filler.node);
        journal.write(Op::Awaited { what, since, reached: detail.is_none(), detail: detail.unwrap_or_default() })?;
    }
    retry_on_nodes(&world.nodes.ids(), &world.stop, |node| delete_topic(&[node], topic))?;
    // The freed blocks would add up to the full size of the images.
    fillers.iter().try_for_each(|filler| world.disks.of(filler.node)?.trim())
}
