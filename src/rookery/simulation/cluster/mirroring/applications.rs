//! The clients, which run on one cluster at a time and record their results in a [`Journal`].

use super::{PARTITIONS, TOPIC};
use crate::simulation::cluster::transactions::consumer::{fetch_committed, to_group};
use crate::simulation::cluster::transactions::producer::Producer;
use crate::simulation::cluster::workload::client::{Call, Client, Stop, Target};
use crate::simulation::cluster::workload::delivery::Late;
use crate::simulation::cluster::workload::records::{Content, FetchedRecord, fetched_records};
use crate::simulation::cluster::workload::{Application, Stage};
use futures_util::FutureExt;
use rookery_coordinator::transaction::TransactionVersion;
use rookery_protocol::batch::RecordBatchBuilder;
use rookery_protocol::messages::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use rookery_protocol::messages::offset_fetch::OffsetFetchRequestTopic;
use rookery_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use rookery_protocol::messages::{OffsetCommitRequest, OffsetFetchRequest, ProduceRequest};
use rookery_testing::invariants::{Value, stuck};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

const IDEMPOTENT: &str = "idempotent";
const TRANSACTIONAL: &str = "transactional";
/// The consumer's name, and the id of its group.
pub(super) const CONSUMER: &str = "consumer";
/// Above the ids that the brokers allocate in a run.
const FIRST_PRODUCER_ID: i64 = 1 << 30;

/// The values that `read_committed` returns from a partition, by offset.
pub(super) type VisibleLog = BTreeMap<i64, Value>;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Phase {
    #[default]
    Running,
    /// The consumer stops, and the producers continue until the topic is read-only.
    Fencing,
    Stopping,
}

#[derive(Default)]
pub(super) struct Journal {
    pub phase: Phase,
    /// The records that may be visible.
    pub submitted: BTreeSet<Value>,
    /// The records that must be visible.
    pub acknowledged: BTreeSet<Value>,
    /// The records below the group's offset, by partition.
    pub consumed: [Vec<Value>; PARTITIONS as usize],
    /// Counts idempotent writes, committed transactions and committed offsets, in this order.
    pub successes: [u32; 3],
    /// How often the clients have been started.
    starts: i64,
}

#[derive(Debug)]
pub(super) struct CommittedOffset {
    pub offset: i64,
    pub leader_epoch: i32,
}

pub(super) fn start(client: &Client, journal: &Rc<RefCell<Journal>>) -> Vec<Application> {
    journal.borrow_mut().phase = Phase::Running;
    journal.borrow_mut().starts += 1;
    let application = |name: &'static str| {
        let client = client.sibling(name);
        let journal = journal.clone();
        let run = async move {
            client.reconnect();
            let result = match name {
                IDEMPOTENT => write_idempotently(&client, &journal).await,
                TRANSACTIONAL => write_transactions(&client, &journal).await,
                _ => consume(&client, &journal).await,
            };
            // A promotion makes the source read-only, which ends its producers.
            let may_be_read_only = name != CONSUMER && journal.borrow().phase != Phase::Running;
            match result {
                Ok(()) => Ok(()),
                Err(Stop::Violation(error)) if may_be_read_only && error.what.ends_with("PolicyViolation") => Ok(()),
                Err(Stop::Violation(error)) => Err(error),
                Err(Stop::Restart) => Err(stuck(format!("client {name} was fenced"))),
            }
        };
        Application { name: name.to_owned(), ends_in: Stage::Faults, run: run.boxed_local() }
    };
    [IDEMPOTENT, TRANSACTIONAL, CONSUMER].map(application).into()
}

/// First writes sequence 0 with the id that its successor uses on the other cluster. A log that
/// remembered mirrored producers would drop the successor's first batch as a duplicate.
async fn write_idempotently(client: &Client, journal: &RefCell<Journal>) -> Result<(), Stop> {
    let id = FIRST_PRODUCER_ID + journal.borrow().starts;
    write_round(client, journal, id + 1, 0).await?;
    let mut sequence = 0;
    while journal.borrow().phase != Phase::Stopping {
        write_round(client, journal, id, sequence).await?;
        journal.borrow_mut().successes[0] += 1;
        sequence += 1;
    }
    Ok(())
}

/// Writes one record to each partition.
async fn write_round(client: &Client, journal: &RefCell<Journal>, id: i64, sequence: i32) -> Result<(), Stop> {
    for partition in 0..PARTITIONS {
        let transaction = client.shared().history.begin();
        let value = client.shared().history.new_record(transaction, None);
        let mut batch = RecordBatchBuilder::new().producer(id, 0, sequence);
        batch.push(1, None, Some(&value.to_be_bytes()), &[]);
        let records = Some(batch.build().expect("it has a record").into_bytes().into());
        let partition_data = vec![PartitionProduceData { index: partition, records }];
        let topic_data = vec![TopicProduceData { name: TOPIC.into(), partition_data, ..Default::default() }];
        let request = ProduceRequest { transactional_id: None, acks: -1, timeout_ms: 1_000, topic_data };
        let call = Call { target: Target::Partition(partition), version: 12, late: Late::Always, request };
        journal.borrow_mut().submitted.insert(value);
        client.call(&call, |response| response.responses[0].partition_responses[0].error_code).await?;
        journal.borrow_mut().acknowledged.insert(value);
        client.sleep(1..80).await;
    }
    Ok(())
}

async fn write_transactions(client: &Client, journal: &RefCell<Journal>) -> Result<(), Stop> {
    loop {
        match run_producer(client, journal).await {
            Err(Stop::Restart) => client.sleep(1..50).await,
            ended => return ended,
        }
    }
}

async fn run_producer(client: &Client, journal: &RefCell<Journal>) -> Result<(), Stop> {
    let version = TransactionVersion::new(client.random(0..2) == 0);
    let mut producer = Producer::start(client, TRANSACTIONAL, version).await?;
    while journal.borrow().phase != Phase::Stopping {
        let mut values: Vec<Value> = Vec::new();
        for _ in 0..2 {
            let partition = client.random(0..PARTITIONS as u64) as i32;
            let written = producer.send_and_locate(partition, &[None, None]).await?;
            values.extend(written.into_iter().map(|(_, value)| value));
            client.sleep(1..120).await;
        }
        if client.misbehaves(25) {
            producer.end(false).await?;
            continue;
        }
        journal.borrow_mut().submitted.extend(&values);
        producer.end(true).await?;
        journal.borrow_mut().acknowledged.extend(values);
        journal.borrow_mut().successes[1] += 1;
    }
    Ok(())
}

/// Takes few records at a time, so that its offsets also fall inside batches and transactions.
async fn consume(client: &Client, journal: &RefCell<Journal>) -> Result<(), Stop> {
    let mut offsets = committed_offsets(client).await?;
    while journal.borrow().phase == Phase::Running {
        client.sleep(1..80).await;
        let index = client.random(0..PARTITIONS as u64) as usize;
        let mut records = fetch(client, index as i32, offsets[index].offset.max(0)).await?;
        records.truncate(client.random(1..12) as usize);
        let Some(last) = records.last() else { continue };
        commit(client, index as i32, CommittedOffset { offset: last.offset + 1, leader_epoch: last.leader_epoch })
            .await?;
        offsets[index].offset = last.offset + 1;
        journal.borrow_mut().consumed[index].extend(records.iter().filter_map(visible_value));
        journal.borrow_mut().successes[2] += 1;
    }
    Ok(())
}

pub(super) async fn commit(client: &Client, partition: i32, committed: CommittedOffset) -> Result<(), Stop> {
    let partitions = vec![OffsetCommitRequestPartition {
        partition_index: partition,
        committed_offset: committed.offset,
        committed_leader_epoch: committed.leader_epoch,
        ..Default::default()
    }];
    let request = OffsetCommitRequest {
        group_id: CONSUMER.into(),
        generation_id_or_member_epoch: -1,
        topics: vec![OffsetCommitRequestTopic { name: TOPIC.into(), partitions, ..Default::default() }],
        ..Default::default()
    };
    client.call(&to_group(CONSUMER, 8, request), |response| response.topics[0].partitions[0].error_code).await?;
    Ok(())
}

/// The group's offset for each partition.
pub(super) async fn committed_offsets(client: &Client) -> Result<Vec<CommittedOffset>, Stop> {
    let topics =
        Some(vec![OffsetFetchRequestTopic { name: TOPIC.into(), partition_indexes: (0..PARTITIONS).collect() }]);
    let call = to_group(CONSUMER, 7, OffsetFetchRequest { group_id: CONSUMER.into(), topics, ..Default::default() });
    let response = client.call(&call, |response| response.error_code).await?;
    let partitions = response.topics[0].partitions.iter();
    Ok(partitions
        .map(|p| CommittedOffset { offset: p.committed_offset, leader_epoch: p.committed_leader_epoch })
        .collect())
}

pub(super) async fn read_log(client: &Client, partition: i32, end: i64) -> Result<VisibleLog, Stop> {
    let mut log = VisibleLog::new();
    let mut position = 0;
    while position < end {
        for record in fetch(client, partition, position).await? {
            log.extend(visible_value(&record).map(|value| (record.offset, value)));
            position = record.offset + 1;
        }
    }
    Ok(log)
}

async fn fetch(client: &Client, partition: i32, offset: i64) -> Result<Vec<FetchedRecord>, Stop> {
    let mut records = fetched_records(fetch_committed(client, partition, offset).await?);
    records.retain(|record| record.offset >= offset);
    Ok(records)
}

fn visible_value(record: &FetchedRecord) -> Option<Value> {
    match record.content {
        Content::Plain(value) | Content::Transactional(value) => Some(value),
        Content::Aborted(_) | Content::Marker => None,
    }
}
