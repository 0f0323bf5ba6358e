//! Writes batches of several records to one topic, and administers it.

use super::{
    Batch, Confirmation, Deck, Deletion, EXPIRING, Event, KEPT_PARTITION, Mode, Operation, PURGED, Partition,
    ThreadContext,
};
use crate::history::{Clock, Offset};
use anyhow::{Context, Result, ensure};
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use rookery_protocol::messages::metadata::{MetadataResponsePartition, MetadataResponseTopic};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::{Duration, Instant};
use uuid::Uuid;

const PARTITIONS_MAX: i32 = 5;
/// How long writes pause for retention. It needs about three seconds in a healthy cluster.
const EXPIRY_MAX: Duration = Duration::from_secs(10);
const COMPRESSION: &str = "compression.type";
const CODECS: [&str; 4] = ["producer", "lz4", "zstd", "gzip"];

#[derive(Debug, Clone, Copy)]
enum Action {
    DeleteRecords,
    Reassign,
    Elect,
    Configure,
    AddPartition,
    Expire,
    Recreate,
}

fn actions(topic: &str) -> &'static [Action] {
    use Action::{AddPartition, Configure, DeleteRecords, Elect, Expire, Reassign, Recreate};
    match topic {
        PURGED => &[DeleteRecords, DeleteRecords, DeleteRecords, Reassign, Reassign, Elect, Configure, AddPartition],
        EXPIRING => &[DeleteRecords, DeleteRecords, Reassign, Reassign, Elect, Configure, Expire],
        _ => &[DeleteRecords, DeleteRecords, DeleteRecords, Reassign, Reassign, Elect, AddPartition, Recreate],
    }
}

/// An operation of several steps. It is completed in every [`Mode`], and pauses the writes.
#[derive(Debug, Clone, Copy)]
enum Pending {
    /// Retention is short until the logs are empty, or until this time.
    Expiry(Instant),
    /// Retention has to be restored.
    Retention,
    /// The topic with this id has to be deleted.
    Deletion(Uuid),
    /// The topic has to be created.
    Creation,
}

/// What the operator knows about the current incarnation of its topic.
#[derive(Default)]
struct Incarnation {
    id: Uuid,
    partitions: usize,
    /// The replicas that were requested and not seen yet.
    targets: BTreeMap<i32, Vec<i32>>,
    /// The partitions whose log starts inside a batch.
    split: BTreeSet<i32>,
    /// The partitions that had records when retention was shortened.
    expiring: BTreeSet<i32>,
}

pub(super) struct Operator {
    tools: ThreadContext,
    topic: &'static str,
    notice: PathBuf,
    deck: Deck<Action>,
    pending: Option<Pending>,
    current: Incarnation,
    /// A node that lags may still describe these.
    deleted: BTreeSet<Uuid>,
    /// A codec that was requested and not seen yet.
    codec: Option<&'static str>,
}

impl Operator {
    pub fn new(tools: ThreadContext, topic: &'static str, notice: PathBuf) -> Self {
        let deck = Deck::new(actions(topic));
        let current = Incarnation::default();
        Self { tools, topic, notice, deck, pending: None, current, deleted: BTreeSet::new(), codec: None }
    }

    /// Continues a pending operation, or writes to each partition and draws an operation.
    pub fn step(&mut self) -> Result<()> {
        if let Some(pending) = self.pending {
            let next = self.resume(pending);
            self.pending = self.tools.tolerate("resume", next)?.unwrap_or(self.pending);
            return Ok(());
        }
        let observed = self.observe();
        let Some(topic) = self.tools.tolerate("describe", observed)? else { return Ok(()) };
        self.publish(&topic)?;
        for partition in &topic.partitions {
            if !self.tools.control.is(Mode::Idle) {
                self.write(partition)?;
            }
        }
        if self.tools.control.is(Mode::Administering) {
            let action = self.deck.deal(&mut self.tools.random);
            let result = self.perform(action, &topic);
            if self.tools.tolerate(&format!("{action:?}"), result)?.is_none() {
                self.deck.retry(action, &mut self.tools.random);
            }
        }
        Ok(())
    }

    /// Describes the topic, and records the effects of earlier requests.
    fn observe(&mut self) -> Result<MetadataResponseTopic> {
        let topic = self.tools.session.describe(self.topic)?;
        ensure!(!self.deleted.contains(&topic.topic_id), "a node describes a deleted topic");
        if topic.topic_id != self.current.id {
            if self.deleted.contains(&self.current.id) {
                self.tools.took_effect(Operation::Recreate)?;
            }
            self.current = Incarnation { id: topic.topic_id, partitions: topic.partitions.len(), ..Default::default() };
        }
        ensure!(topic.partitions.len() >= self.current.partitions, "a node describes too few partitions");
        if topic.partitions.len() > self.current.partitions {
            self.current.partitions = topic.partitions.len();
            self.tools.took_effect(Operation::AddPartition)?;
        }
        for partition in &topic.partitions {
            let is_in_sync = partition.isr_nodes.len() == partition.replica_nodes.len();
            let target = self.current.targets.get(&partition.partition_index);
            if is_in_sync && target.is_some_and(|target| partition.replica_nodes == *target) {
                self.current.targets.remove(&partition.partition_index);
                self.tools.took_effect(Operation::Reassign)?;
            }
        }
        if let Some(codec) = self.codec
            && self.tools.session.config(self.topic, COMPRESSION).is_ok_and(|value| value == codec)
        {
            self.codec = None;
            self.tools.took_effect(Operation::Configure)?;
        }
        Ok(topic)
    }

    /// Writes the partition count to the topic's [notice](super::notices), a file for the clients.
    fn publish(&self, topic: &MetadataResponseTopic) -> Result<()> {
        let draft = self.notice.with_extension("new");
        std::fs::write(&draft, topic.partitions.len().to_string())?;
        Ok(std::fs::rename(draft, &self.notice)?)
    }

    fn partition(&self, p: i32) -> Partition {
        Partition { topic: self.topic.to_owned(), id: self.current.id, p }
    }

    fn write(&mut self, described: &MetadataResponsePartition) -> Result<()> {
        let partition = self.partition(described.partition_index);
        let values = self.tools.control.take_values(self.tools.random.random_range(2..10));
        let written = self.tools.session.produce(described.leader_id, &partition, values.clone());
        let o = self.tools.tolerate("produce", written)?;
        self.tools.record(Event::Batch(Batch { partition, values, o }))
    }

    fn perform(&mut self, action: Action, topic: &MetadataResponseTopic) -> Result<()> {
        let partition = topic.partitions.choose(&mut self.tools.random).context("there is no partition")?;
        match action {
            Action::DeleteRecords if (self.topic, partition.partition_index) == (PURGED, KEPT_PARTITION) => {
                self.delete_records(&topic.partitions[0])?;
            }
            Action::DeleteRecords => self.delete_records(partition)?,
            Action::Reassign => topic.partitions.iter().try_for_each(|partition| self.reassign(partition))?,
            Action::Elect => self.elect(partition)?,
            Action::Configure => {
                let old = self.tools.session.config(self.topic, COMPRESSION)?;
                let others: Vec<_> = CODECS.into_iter().filter(|codec| *codec != old).collect();
                let codec = *others.choose(&mut self.tools.random).context("there is no other codec")?;
                self.codec = Some(codec);
                self.tools.session.configure(self.topic, COMPRESSION, codec)?;
            }
            Action::AddPartition => {
                let count = i32::try_from(topic.partitions.len())?;
                if count < PARTITIONS_MAX {
                    self.tools.session.add_partition(topic, count)?;
                }
            }
            Action::Expire => self.expire(topic)?,
            Action::Recreate => self.pending = Some(Pending::Deletion(topic.topic_id)),
        }
        Ok(())
    }

    /// Reads a partition into the history. Returns its offsets, and the base offset of each batch.
    fn read(&mut self, described: &MetadataResponsePartition) -> Result<(std::ops::Range<Offset>, Vec<Offset>)> {
        let partition = self.partition(described.partition_index);
        let (log, batches) = self.tools.session.read(described.leader_id, partition, false)?;
        let offsets = log.offsets.clone();
        self.tools.record(Event::Log(log))?;
        Ok((offsets, batches.iter().map(|(base_offset, ..)| *base_offset).collect()))
    }

    /// Reads the partition first, so that the checkers see every record before it is deleted.
    fn delete_records(&mut self, described: &MetadataResponsePartition) -> Result<()> {
        let (offsets, bases) = self.read(described)?;
        // An offset in the last batch is above the log end of a replica that is away.
        let last_batch = bases.last().copied().unwrap_or(offsets.end).max(offsets.start);
        let lowest = if self.tools.random.random() { last_batch } else { offsets.start };
        let o = self.tools.random.random_range(lowest.min(offsets.end)..=offsets.end);
        let p = described.partition_index;
        let partition = self.partition(p);
        let since = Clock::now();
        let session = &mut self.tools.session;
        let after = session
            .at(described.leader_id, |wire, deadline| wire.delete_records(self.topic, p, o, deadline))
            .and_then(|()| session.describe_at(described.leader_id, &partition));
        let confirmed = after.as_ref().ok().map(|p| Confirmation { epoch: p.leader_epoch, in_sync: p.isr_nodes.len() });
        self.tools.record(Event::Deletion(Deletion { partition, since, o, confirmed }))?;
        let after = after?;
        if o == offsets.start {
            return Ok(());
        }
        self.tools.took_effect(Operation::DeleteRecords)?;
        // Unless `o` is at a batch boundary, the log now starts inside a batch.
        if o == offsets.end || bases.contains(&o) {
            self.current.split.remove(&p);
            return Ok(());
        }
        self.current.split.insert(p);
        if after.isr_nodes.len() < after.replica_nodes.len() {
            self.tools.took_effect(Operation::CopySplitBatch)?;
        }
        Ok(())
    }

    /// Moves a partition to two or three random nodes.
    fn reassign(&mut self, described: &MetadataResponsePartition) -> Result<()> {
        let p = described.partition_index;
        let mut target = self.tools.session.nodes().to_vec();
        target.shuffle(&mut self.tools.random);
        let is_everywhere = described.replica_nodes.len() == target.len();
        if self.tools.random.random_bool(if is_everywhere { 0.7 } else { 0.3 }) {
            target.pop();
        }
        self.tools.session.reassign(self.topic, p, &target)?;
        let adds = target.iter().any(|node| !described.replica_nodes.contains(node));
        if adds && self.current.split.contains(&p) {
            self.tools.took_effect(Operation::CopySplitBatch)?;
        }
        if adds || target.len() != described.replica_nodes.len() {
            self.current.targets.insert(p, target);
        }
        Ok(())
    }

    /// Makes an in-sync follower the preferred leader, and elects it.
    fn elect(&mut self, described: &MetadataResponsePartition) -> Result<()> {
        let mut replicas = described.replica_nodes.to_vec();
        let is_candidate = |node: &i32| *node != described.leader_id && described.isr_nodes.contains(node);
        let candidate = replicas.iter().position(is_candidate).context("no follower is in sync")?;
        replicas.rotate_left(candidate);
        self.tools.session.reassign(self.topic, described.partition_index, &replicas)?;
        self.tools.session.elect(self.topic, described.partition_index)?;
        self.tools.took_effect(Operation::Elect)
    }

    fn expire(&mut self, topic: &MetadataResponseTopic) -> Result<()> {
        self.current.expiring.clear();
        for partition in &topic.partitions {
            if self.read(partition).is_ok_and(|(offsets, _)| !offsets.is_empty()) {
                self.current.expiring.insert(partition.partition_index);
            }
        }
        ensure!(!self.current.expiring.is_empty(), "no partition has readable records");
        self.tools.record(Event::Expiry { topic: self.topic.to_owned() })?;
        self.pending = Some(Pending::Retention);
        self.tools.session.configure(self.topic, "retention.ms", "100")?;
        self.pending = Some(Pending::Expiry(Instant::now() + EXPIRY_MAX));
        Ok(())
    }

    /// Takes one step, and returns what is left to do.
    fn resume(&mut self, pending: Pending) -> Result<Option<Pending>> {
        match pending {
            Pending::Expiry(until) if Instant::now() > until || self.current.expiring.is_empty() => {
                self.pending = Some(Pending::Retention);
                self.resume(Pending::Retention)
            }
            Pending::Expiry(_) => {
                for partition in self.observe()?.partitions {
                    let p = partition.partition_index;
                    if self.current.expiring.contains(&p) && self.read(&partition).is_ok_and(|(o, _)| o.is_empty()) {
                        self.current.expiring.remove(&p);
                        self.current.split.remove(&p);
                        self.tools.took_effect(Operation::Expire)?;
                    }
                }
                Ok(Some(pending))
            }
            Pending::Retention => self.tools.session.configure(self.topic, "retention.ms", "-1").map(|()| None),
            Pending::Deletion(id) => {
                let result = self.tools.session.delete_topic(id);
                self.tools.record(Event::TopicDeletion { id, is_confirmed: result.is_ok() })?;
                result?;
                self.deleted.insert(id);
                self.pending = Some(Pending::Creation);
                // Consumers either see that the topic is missing, or only that its id has changed.
                if self.tools.random.random() { self.resume(Pending::Creation) } else { Ok(self.pending) }
            }
            Pending::Creation => self.tools.session.create_topic(self.topic).map(|()| None),
        }
    }
}
