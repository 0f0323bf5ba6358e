//! Writes batches of several records in bursts, so that a partition is often quiet after its log
//! was emptied.

use super::{Call, Client, Late, LedPartition, REQUEST_TIMEOUT_MS, Stage, TOPIC, Target, Violation, partitions};
use crate::simulation::cluster::transactions::producer::Producer;
use crate::simulation::cluster::workload::client::Stop;
use rookery_coordinator::transaction::TransactionVersion;
use rookery_protocol::batch::RecordBatchBuilder;
use rookery_protocol::messages::ProduceRequest;
use rookery_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use rookery_testing::invariants::{Acknowledged, Outcome, Value};

fn acknowledged(to: LedPartition, sent_at: u64, offset: i64, value: Value) -> Acknowledged {
    Acknowledged { topic: to.topic, id: to.id, offset, value, sent_at, leader_epoch: to.leader_epoch }
}

/// Writes without transactions until the faults end.
pub(super) async fn write_plain(client: Client) -> Result<(), Violation> {
    while client.stage() == Stage::Faults {
        client.sleep(10..150).await;
        let Some(partition) = client.any_partition() else { continue };
        for _ in 0..client.random(1..5) {
            if write_batch(&client, partition, client.random(1..6)).await.is_none() {
                break;
            }
        }
    }
    Ok(())
}

/// Sends new records once, by topic id. Returns the last one if they are acknowledged.
pub(super) async fn write_batch(client: &Client, to: LedPartition, count: u64) -> Option<Acknowledged> {
    let sent_at = client.now();
    let mut batch = RecordBatchBuilder::new();
    let mut values = Vec::new();
    for _ in 0..count {
        let shared = &mut *client.shared();
        // Like a transaction whose commit was requested, the record may appear once or never.
        let transaction = shared.history.begin();
        shared.history.set_outcome(transaction, Outcome::Unknown);
        let value = shared.history.new_record(transaction, None);
        shared.retained.send(value, to.id.topic_id);
        batch.push(1, None, Some(&value.to_be_bytes()), &[]);
        values.push(value);
    }
    let records = Some(batch.build().expect("it has records").into_bytes().into());
    let partition_data = vec![PartitionProduceData { index: to.id.partition, records }];
    let topic_data = vec![TopicProduceData { topic_id: to.id.topic_id.0, partition_data, ..Default::default() }];
    let request = ProduceRequest { transactional_id: None, acks: -1, timeout_ms: 1_000, topic_data };
    let call = Call { target: Target::Broker(to.leader), version: 13, late: Late::Always, request };
    let response = client.attempt(&call, REQUEST_TIMEOUT_MS / 2).await?;
    let written = response.responses[0].partition_responses.first().filter(|written| written.error_code == 0)?;
    client.count("acks");
    let records: Vec<_> =
        (written.base_offset..).zip(values).map(|(offset, value)| acknowledged(to, sent_at, offset, value)).collect();
    records.iter().for_each(|record| client.shared().retained.acknowledge(*record));
    records.last().copied()
}

pub(super) async fn write_transactions(client: Client) -> Result<(), Violation> {
    while client.stage() == Stage::Faults {
        client.sleep(1..100).await;
        if let Err(Stop::Violation(violation)) = run_producer(&client).await {
            return Err(violation);
        }
    }
    Ok(())
}

/// Transactions stay open for a while, so that the log start falls inside them.
async fn run_producer(client: &Client) -> Result<(), Stop> {
    let version = client.choose(&[TransactionVersion::V1, TransactionVersion::V2]);
    let mut producer = Producer::start(client, "writer", version).await?;
    while client.stage() == Stage::Faults {
        client.refresh_metadata();
        let mut choices = partitions(&client.metadata());
        choices.retain(|partition| partition.topic == TOPIC);
        let mut written = Vec::new();
        for _ in 0..client.random(1..5) {
            let to = client.choose(&choices);
            let sent_at = client.now();
            let sources = vec![None; client.random(1..5) as usize];
            let records = producer.send_and_locate(to.id.partition, &sources).await?;
            written.extend(records.into_iter().map(|(offset, value)| acknowledged(to, sent_at, offset, value)));
            client.sleep(1..100).await;
        }
        // The producer crashes, aborts with a batch in flight, aborts, or commits.
        if client.misbehaves(5) {
            return Err(Stop::Restart);
        }
        if client.misbehaves(15) {
            producer.abort_during_send(client.choose(&choices).id.partition).await?;
        } else if client.misbehaves(30) {
            producer.end(false).await?;
        } else {
            producer.end(true).await?;
            written.into_iter().for_each(|record| client.shared().retained.acknowledge(record));
        }
    }
    Ok(())
}
