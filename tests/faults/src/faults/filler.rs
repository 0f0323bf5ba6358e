//! Fills the journals of a fault's victims through a topic of unreplicated partitions. No other
//! replica can hide a loss, so every acknowledged record must still be there after the fault.

use super::World;
use super::operator::insist;
use crate::cluster::address;
use crate::history::{Clock, Journal, Offset, Op, Value};
use crate::reader;
use crate::run::create_topic;
use crate::wire::{Answer, Wire};
use anyhow::{Context, Result, anyhow, bail};
use rookery_protocol::batch::RecordBatchBuilder;
use std::collections::BTreeMap;
use std::time::{Duration, Instant, UNIX_EPOCH};

const REQUEST_MAX: Duration = Duration::from_secs(30);

/// One victim's partitions of the filler topic.
pub struct Filler {
    /// The victim.
    pub node: i32,
    /// The number of records that were sent.
    pub sent: Value,
    topic: String,
    wire: Option<Wire>,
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
        Filler { node, sent: 0, topic: topic.clone(), wire: None, acked }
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

impl Filler {
    /// The caller puts the connection back unless it has failed.
    fn take_wire(&mut self, deadline: Instant) -> Result<Wire> {
        self.wire.take().map_or_else(|| Wire::open(address(self.node), deadline), Ok)
    }

    /// Writes a record of `bytes` with a unique key to each partition, in one request.
    pub fn write(&mut self, bytes: usize) -> Result<()> {
        let deadline = Instant::now() + REQUEST_MAX;
        let mut wire = self.take_wire(deadline)?;
        let now = i64::try_from(UNIX_EPOCH.elapsed()?.as_millis())?;
        let first = self.sent;
        let mut batches = Vec::new();
        for &partition in self.acked.keys() {
            let key = self.sent.to_string().into_bytes();
            let mut value = vec![b'.'; bytes];
            value[..key.len()].copy_from_slice(&key);
            let mut batch = RecordBatchBuilder::new();
            batch.push(now, Some(&key), Some(&value), &[]);
            batches.push((partition, batch));
            self.sent += 1;
        }
        let responses = wire.produce_batches(&self.topic, batches, deadline)?;
        self.wire = Some(wire);
        let mut result = Ok(());
        for ((acked, response), value) in self.acked.values_mut().zip(responses).zip(first..) {
            match response {
                Answer::Written(offset) => acked.push((offset, value)),
                Answer::Refused(error) => result = Err(anyhow!(error)),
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
            let whole = insist(&[self.node], &world.stop, |node| reader::whole(&[node], &self.topic, *partition))?;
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
    insist(&world.nodes.ids(), &world.stop, |node| delete_topic(&[node], topic))?;
    // The freed blocks would add up to the full size of the images.
    fillers.iter().try_for_each(|filler| world.disks.of(filler.node)?.trim())
}
