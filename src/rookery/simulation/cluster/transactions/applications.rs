//! The applications of a run. Each protocol has a writer and a processor.
//!
//! A writer fills both input partitions. A processor copies one of them to the output partitions,
//! and commits its position in the same transaction. Each has a rival that starts now and then and
//! turns the running instance into a zombie. Writers fence each other by transactional id.
//! Processors often have different ids, and then only their group fences them (KIP-447).

use super::client::{Client, Stop};
use super::consumer::{Consumer, Member};
use super::producer::{Producer, TRANSACTION_TIMEOUT_MS};
use super::{Application, INPUTS, OUTPUTS, Shared, Stage};
use futures_util::FutureExt;
use rookery_coordinator::transaction::TransactionVersion;
use rookery_testing::invariants::Violation;
use std::cell::RefCell;
use std::rc::Rc;

/// For each protocol: the writer's id, then the two ids of the processor.
pub(super) const TRANSACTIONAL_IDS: [[&str; 3]; 2] = [["writer1", "copy1a", "copy1b"], ["writer2", "copy2a", "copy2b"]];
const VERSIONS: [TransactionVersion; 2] = [TransactionVersion::V1, TransactionVersion::V2];
const GROUPS: [&str; 2] = ["group1", "group2"];

/// Writers and processors hold an index into the tables above, and readers their partition.
#[derive(Debug, Clone, Copy)]
enum Role {
    Writer(usize),
    Processor(usize),
    Reader(i32),
}

pub(super) fn all(shared: &Rc<RefCell<Shared>>) -> Vec<Application> {
    let start = |role, is_rival| {
        let name = format!("{role:?}{}", if is_rival { " rival" } else { "" });
        let ends_in = match role {
            Role::Processor(_) if !is_rival => Stage::StopProcessors,
            Role::Processor(_) | Role::Writer(_) => Stage::StopWriters,
            Role::Reader(_) => Stage::StopReaders,
        };
        let run = supervise(Client::new(name.clone(), shared.clone()), role, is_rival).boxed_local();
        Application { name, ends_in, run }
    };
    let producers = (0..VERSIONS.len()).flat_map(|index| [Role::Writer(index), Role::Processor(index)]);
    let readers = INPUTS.into_iter().chain(OUTPUTS).map(|partition| start(Role::Reader(partition), false));
    producers.flat_map(|role| [start(role, false), start(role, true)]).chain(readers).collect()
}

/// Starts instances until one finishes.
async fn supervise(client: Client, role: Role, is_rival: bool) -> Result<(), Violation> {
    loop {
        client.sleep(if is_rival { 100..2_500 } else { 1..200 }).await;
        if is_rival && client.stage() > Stage::Faults {
            return Ok(());
        }
        let ended = match role {
            Role::Writer(index) => write(&client, index).await,
            Role::Processor(index) => process(&client, index, is_rival).await,
            Role::Reader(partition) => read(&client, partition).await,
        };
        match ended {
            Ok(()) => return Ok(()),
            Err(Stop::Restart) => {}
            Err(Stop::Violation(violation)) => return Err(violation),
        }
    }
}

/// Writes transactions to the input partitions, and aborts some of them.
async fn write(client: &Client, index: usize) -> Result<(), Stop> {
    // Sometimes an id changes its protocol, as in an upgrade or rollback of the client.
    let version = VERSIONS[index ^ usize::from(client.misbehaves(10))];
    let mut producer = Producer::start(client, TRANSACTIONAL_IDS[index][0], version).await?;
    let any_input = || INPUTS[client.random(0..2) as usize];
    loop {
        let is_last = client.stage() > Stage::Faults;
        if client.misbehaves(10) {
            producer.abort_during_send(any_input()).await?;
        }
        for _ in 0..client.random(1..4) {
            producer.send(any_input(), &[None]).await?;
        }
        if client.misbehaves(10) {
            producer.abort_during_send(any_input()).await?;
        } else {
            finish(client, &mut producer).await?;
        }
        if is_last {
            // Only its timeout can end this transaction.
            return producer.send(any_input(), &[None]).await;
        }
        if client.misbehaves(50) {
            client.sleep(1..100).await;
        }
    }
}

/// Consumes, transforms and produces until the input is exhausted.
async fn process(client: &Client, index: usize, is_rival: bool) -> Result<(), Stop> {
    let transactional_id = TRANSACTIONAL_IDS[index][client.random(1..3) as usize];
    let mut producer = Producer::start(client, transactional_id, VERSIONS[index]).await?;
    let member = Member::join(client, GROUPS[index]).await?;
    let mut consumer = Consumer::new(client, INPUTS[index]);
    consumer.seek_to_committed(member.group).await?;
    while !consumer.is_done(Stage::StopProcessors) {
        if is_rival && client.stage() > Stage::Faults {
            return Ok(());
        }
        let sources: Vec<_> = consumer.poll().await?.into_iter().map(Some).collect();
        if sources.is_empty() {
            continue;
        }
        for (sources, partition) in sources.chunks(sources.len().div_ceil(OUTPUTS.len())).zip(OUTPUTS) {
            producer.send(partition, sources).await?;
        }
        if client.misbehaves(15) {
            client.sleep(1..400).await;
        }
        producer.send_offset(&member, INPUTS[index], consumer.position).await?;
        // After an abort, the position must return to the committed offset.
        if !finish(client, &mut producer).await? || client.misbehaves(10) {
            consumer.seek_to_committed(member.group).await?;
        }
    }
    // No offset may stay pending.
    consumer.seek_to_committed(member.group).await
}

/// Ends a transaction, unless the application crashes first. Returns whether it committed.
async fn finish(client: &Client, producer: &mut Producer<'_>) -> Result<bool, Stop> {
    if client.misbehaves(3) {
        return Err(Stop::Restart);
    }
    if client.misbehaves(3) {
        client.sleep(1..TRANSACTION_TIMEOUT_MS * 3 / 2).await;
    }
    let commit = !client.misbehaves(20);
    producer.end(commit).await.map(|()| commit)
}

/// Follows a partition through the run, then reads it again from the start.
async fn read(client: &Client, partition: i32) -> Result<(), Stop> {
    let mut counts = [0, 0];
    for count in &mut counts {
        let mut consumer = Consumer::new(client, partition);
        while !consumer.is_done(Stage::StopReaders) {
            *count += consumer.poll().await?.len();
        }
    }
    Ok(counts.into_iter().try_for_each(|count| client.shared().history.read_to_end(partition, count))?)
}
