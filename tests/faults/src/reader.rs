//! Reads everything back: whole partitions from their current leaders, topics, and the committed
//! offsets of groups.

use crate::cluster::address;
use crate::history::{Batch, Offset, Value};
use crate::wire::{ProduceResult, Wire, explain};
use anyhow::{Context, Result, bail};
use rookery_protocol::SmolStr;
use rookery_protocol::batch::{Record, RecordBatch, RecordBatches};
use rookery_protocol::messages::fetch::{FetchPartition, FetchTopic, PartitionData};
use rookery_protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use rookery_protocol::messages::metadata::MetadataResponseTopic;
use rookery_protocol::messages::offset_fetch::OffsetFetchRequestTopic;
use rookery_protocol::messages::{
    FetchRequest, FindCoordinatorRequest, ListOffsetsRequest, MetadataResponse, OffsetFetchRequest,
};
use std::ops::Range;
use std::time::{Duration, Instant};

const LIST_OFFSETS_VERSION: i16 = 5;
const FETCH_VERSION: i16 = 11;
const FIND_COORDINATOR_VERSION: i16 = 3;
const GROUP_KEY: i8 = 0;
const TRANSACTION_KEY: i8 = 1;
const OFFSET_FETCH_VERSION: i16 = 7;
/// The timestamp that lists the log start offset.
pub const EARLIEST: i64 = -2;
/// The timestamp that lists the high watermark, or the last stable offset.
pub const LATEST: i64 = -1;
/// The limit on a batch's decompressed records.
pub const RECORD_BYTES_MAX: usize = 1 << 20;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The result of reading a whole partition.
pub struct PartitionContents {
    pub leader: i32,
    pub epoch: i32,
    /// The offset and value of every record.
    pub rows: Vec<(Offset, Value)>,
    pub batches: Vec<Batch>,
}

/// Tries `query` on one node after the other until it succeeds.
pub fn any<T>(nodes: &[i32], query: impl Fn(&mut Wire, Instant) -> Result<T>) -> Result<T> {
    let mut last = None;
    for node in nodes {
        let deadline = Instant::now() + RESPONSE_TIMEOUT;
        match Wire::open(address(*node), deadline).and_then(|mut wire| query(&mut wire, deadline)) {
            Ok(reply) => return Ok(reply),
            Err(error) => last = Some(error.context(format!("node {node}"))),
        }
    }
    Err(last.context("there are no nodes")?)
}

/// A topic as any node describes it.
pub fn describe(nodes: &[i32], topic: &str) -> Result<(MetadataResponse, MetadataResponseTopic)> {
    let metadata = any(nodes, |wire, deadline| wire.metadata(Some(topic), deadline))?;
    let described = metadata.topics.first().cloned().context("the response lacks the topic")?;
    if described.error_code != 0 {
        bail!("topic {topic}: {}", explain(described.error_code));
    }
    Ok((metadata, described))
}

pub fn topics(nodes: &[i32]) -> Result<Vec<String>> {
    let metadata = any(nodes, |wire, deadline| wire.metadata(None, deadline))?;
    Ok(metadata.topics.into_iter().filter_map(|t| t.name).map(|n| n.to_string()).collect())
}

#[derive(Clone, Copy)]
pub enum Isolation {
    /// `read_uncommitted`
    Uncommitted = 0,
    /// `read_committed`
    Committed = 1,
}

/// A connection to the leader of one partition.
pub struct Leader {
    /// The leader's node id.
    pub id: i32,
    epoch: i32,
    topic: SmolStr,
    p: i32,
    wire: Wire,
}

impl Leader {
    /// Finds the leader through any of `nodes`.
    pub fn connect(nodes: &[i32], topic: &str, p: i32) -> Result<Leader> {
        let (_, described) = describe(nodes, topic)?;
        let found = described.partitions.iter().find(|d| d.partition_index == p);
        let found = found.with_context(|| format!("partition {p} does not exist"))?;
        if found.leader_id < 0 {
            bail!("partition {p} has no leader");
        }
        let wire = Wire::open(address(found.leader_id), Instant::now() + RESPONSE_TIMEOUT)?;
        Ok(Leader { id: found.leader_id, epoch: found.leader_epoch, topic: SmolStr::new(topic), p, wire })
    }

    pub fn list_offset(&mut self, timestamp: i64, isolation: Isolation) -> Result<Offset> {
        let p = self.p;
        let request = ListOffsetsRequest {
            replica_id: -1,
            isolation_level: isolation as i8,
            topics: vec![ListOffsetsTopic {
                name: self.topic.clone(),
                partitions: vec![ListOffsetsPartition { partition_index: p, timestamp, ..Default::default() }],
            }],
            ..Default::default()
        };
        let response = self.wire.request(&request, LIST_OFFSETS_VERSION, Instant::now() + RESPONSE_TIMEOUT)?;
        let part = response.topics.first().and_then(|t| t.partitions.first());
        let part = part.with_context(|| format!("the response lacks partition {p}"))?;
        if part.error_code != 0 {
            bail!("listing offsets of partition {p}: {}", explain(part.error_code));
        }
        Ok(part.offset)
    }

    /// Writes one batch with acks=all.
    pub fn produce(&mut self, batch: RecordBatch) -> Result<ProduceResult> {
        Ok(self
            .wire
            .produce_batches(&self.topic, None, vec![(self.p, batch)], Instant::now() + RESPONSE_TIMEOUT)?
            .remove(0))
    }

    pub fn fetch(&mut self, offset: Offset, isolation: Isolation) -> Result<PartitionData> {
        let p = self.p;
        let part = self.fetch_unchecked(offset, isolation)?;
        if part.error_code != 0 {
            bail!("reading partition {p} at {offset}: {}", explain(part.error_code));
        }
        Ok(part)
    }

    /// The same, but leaves the error code to the caller.
    pub fn fetch_unchecked(&mut self, offset: Offset, isolation: Isolation) -> Result<PartitionData> {
        let p = self.p;
        let request = FetchRequest {
            max_wait_ms: 500,
            min_bytes: 1,
            max_bytes: 8 << 20,
            isolation_level: isolation as i8,
            topics: vec![FetchTopic {
                topic: self.topic.clone(),
                partitions: vec![FetchPartition {
                    partition: p,
                    fetch_offset: offset,
                    partition_max_bytes: 8 << 20,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = self.wire.request(&request, FETCH_VERSION, Instant::now() + RESPONSE_TIMEOUT)?;
        let part = response.responses.into_iter().flat_map(|t| t.partitions).next();
        part.with_context(|| format!("the response lacks partition {p}"))
    }

    /// The offsets from the log start to the high watermark.
    pub fn offsets(&mut self) -> Result<Range<Offset>> {
        Ok(self.list_offset(EARLIEST, Isolation::Uncommitted)?..self.list_offset(LATEST, Isolation::Uncommitted)?)
    }

    /// Reads at least these offsets, and passes each record to `visitor`.
    pub fn read(&mut self, offsets: Range<Offset>, mut visitor: impl FnMut(&Record)) -> Result<PartitionContents> {
        let p = self.p;
        let Range { start: mut next, end } = offsets;
        let (mut rows, mut batches) = (Vec::new(), Vec::new());
        while next < end {
            let before = next;
            let part = self.fetch(next, Isolation::Uncommitted)?;
            for batch in RecordBatches::new(part.records.unwrap_or_default().into_bytes()) {
                // The last batch may be truncated. The next fetch returns all of it.
                let Ok(batch) = batch else { break };
                batch.check().with_context(|| format!("partition {p} at {}", batch.base_offset()))?;
                let h = batch.header();
                batches.push((
                    h.base_offset,
                    h.records_count,
                    h.partition_leader_epoch,
                    h.producer_id,
                    h.producer_epoch,
                    h.base_sequence,
                ));
                if !h.is_control() {
                    for record in batch.records(RECORD_BYTES_MAX)? {
                        let record = record?;
                        if record.offset >= next {
                            visitor(&record);
                            rows.push((record.offset, value(record.value.as_deref().unwrap_or_default())));
                        }
                    }
                }
                next = batch.next_offset();
            }
            if next == before {
                bail!("partition {p} ends at {end}, but nothing comes from {next}");
            }
        }
        Ok(PartitionContents { leader: self.id, epoch: self.epoch, rows, batches })
    }
}

pub fn read_partition(nodes: &[i32], topic: &str, p: i32) -> Result<PartitionContents> {
    visit(nodes, topic, p, |_| ())
}

/// Reads one partition, and passes each record to `visitor`.
pub fn visit(nodes: &[i32], topic: &str, p: i32, visitor: impl FnMut(&Record)) -> Result<PartitionContents> {
    let mut leader = Leader::connect(nodes, topic, p)?;
    let offsets = leader.offsets()?;
    leader.read(offsets, visitor)
}

/// The number at the start of a record's value, or -1 if no client of this test wrote it.
pub fn value(bytes: &[u8]) -> Value {
    let digits = bytes.iter().take_while(|b| b.is_ascii_digit()).count();
    std::str::from_utf8(&bytes[..digits]).ok().and_then(|d| d.parse().ok()).unwrap_or(-1)
}

pub fn coordinator(nodes: &[i32], group: &str) -> Result<i32> {
    any(nodes, |wire, deadline| find_coordinator(wire, group, deadline))
}

/// The node that coordinates a transactional id. The first request creates `__transaction_state`.
pub fn transaction_coordinator(nodes: &[i32], id: &str) -> Result<i32> {
    any(nodes, |wire, deadline| find_key(wire, TRANSACTION_KEY, id, deadline))
}

pub fn find_coordinator(wire: &mut Wire, group: &str, deadline: Instant) -> Result<i32> {
    find_key(wire, GROUP_KEY, group, deadline)
}

fn find_key(wire: &mut Wire, key_type: i8, key: &str, deadline: Instant) -> Result<i32> {
    let find = FindCoordinatorRequest { key: SmolStr::new(key), key_type, ..Default::default() };
    let found = wire.request(&find, FIND_COORDINATOR_VERSION, deadline)?;
    if found.error_code != 0 {
        bail!("the coordinator of {key}: {}", explain(found.error_code));
    }
    Ok(found.node_id)
}

/// A group's committed offset for each partition, in partition order.
pub fn committed(nodes: &[i32], group: &str, topic: &str, partitions: i32) -> Result<Vec<Offset>> {
    any(&[coordinator(nodes, group)?], |wire, deadline| fetch_offsets(wire, group, topic, partitions, false, deadline))
}

/// Sends one OffsetFetch request, to the group's coordinator.
pub fn fetch_offsets(
    wire: &mut Wire,
    group: &str,
    topic: &str,
    partitions: i32,
    require_stable: bool,
    deadline: Instant,
) -> Result<Vec<Offset>> {
    let requested = OffsetFetchRequestTopic { name: SmolStr::new(topic), partition_indexes: (0..partitions).collect() };
    let request = OffsetFetchRequest {
        group_id: SmolStr::new(group),
        topics: Some(vec![requested]),
        require_stable,
        ..Default::default()
    };
    let reply = wire.request(&request, OFFSET_FETCH_VERSION, deadline)?;
    if reply.error_code != 0 {
        bail!("the offsets of group {group}: {}", explain(reply.error_code));
    }
    let mut offsets = vec![-1; usize::try_from(partitions)?];
    for part in reply.topics.iter().flat_map(|t| &t.partitions) {
        if part.error_code != 0 {
            bail!("the offsets of group {group}: {}", explain(part.error_code));
        }
        if let Some(slot) = usize::try_from(part.partition_index).ok().and_then(|p| offsets.get_mut(p)) {
            *slot = part.committed_offset;
        }
    }
    Ok(offsets)
}
