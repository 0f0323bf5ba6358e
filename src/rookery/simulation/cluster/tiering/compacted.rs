//! Transactions write keys and tombstones to a compacted topic under faults. The bucket and every
//! replica must then yield the table of the uncompacted history, also after a cluster restore.
//!
//! A *table* maps each key that is not deleted to its last committed record.

use super::committed::{header, read_batches};
use super::{assert_seeds_cover, tiered};
use crate::simulation::cluster::faults::Fault;
use crate::simulation::cluster::transactions::producer::Producer;
use crate::simulation::cluster::workload::client::{Client, Stop};
use crate::simulation::cluster::workload::{Application, Stage, TOPIC};
use crate::simulation::cluster::{Seen, Violation, World};
use bytes::Bytes;
use futures_util::FutureExt;
use rookery_coordinator::transaction::TransactionVersion;
use rookery_protocol::batch::{ControlRecordType, RecordBatches};
use rookery_protocol::messages::CreateTopicsRequest;
use rookery_protocol::messages::create_topics::{CreatableTopic, CreatableTopicConfig};
use rookery_raft::ids::{NodeId, TopicIdPartition};
use rookery_testing::invariants::{KeyedEntry, KeyedLog, same_table};
use rookery_testing::seeds;
use std::collections::BTreeMap;

const CONFIGS: [(&str, &str); 3] =
    [("cleanup.policy", "compact"), ("max.compaction.lag.ms", "200"), ("delete.retention.ms", "300")];

impl World {
    fn run_compacted(&mut self) -> Result<Seen, Violation> {
        self.producers.clear();
        self.settings.push(("log.cleaner.backoff.ms", "200"));
        // These faults would act on the topic of the plain producers.
        self.fault_kinds.retain(|fault| !matches!(fault, Fault::Unclean | Fault::MinInsync));
        self.until_healthy()?;
        let configs =
            CONFIGS.map(|(name, value)| CreatableTopicConfig { name: name.into(), value: Some(value.into()) });
        let topic = CreatableTopic {
            name: TOPIC.into(),
            num_partitions: 1,
            replication_factor: 3,
            configs: configs.into(),
            ..Default::default()
        };
        self.request(0, 7, &CreateTopicsRequest { topics: vec![topic], ..Default::default() })?;
        self.until(5_000, "a compacted topic", |world| world.newest_image().is_compacted(TOPIC))?;
        self.create_topics()?;
        let mut workload = self.start_workload(|shared| {
            let start = |id: &'static str| {
                let run = keep_writing(Client::new(id.to_owned(), shared.clone()), id).boxed_local();
                Application { name: id.to_owned(), ends_in: Stage::StopWriters, run }
            };
            vec![start("writer1"), start("writer2")]
        });
        self.run_faults(&mut workload)?;
        self.finish_workload(&mut workload, "stuck_transaction")?;
        self.settle_bucket()?;
        self.restore_cluster()?;
        self.heal_and_check()
    }

    /// Call it when no transaction is open, and all is uploaded. The bucket is reported as node -1.
    pub(super) fn check_tables(&self, id: TopicIdPartition) -> Result<(), Violation> {
        let audit = self.audit();
        let log = &audit.logs[&id];
        let history = entries(log.batches.values());
        let mut uploaded = Vec::new();
        for entry in audit.segments(id, &log.pointer)? {
            uploaded.extend(audit.batches(id, &entry)?);
        }
        same_table(NodeId::NONE, &consumed(&uploaded), &history, log.remote_end)?;
        for machine in &self.machines {
            let Some(local) = machine.open_replica(id).map(|replica| replica.log()) else { continue };
            let batches = read_batches(&local, local.local_start()..log.remote_end);
            same_table(machine.id, &consumed(&batches), &history, log.remote_end)?;
        }
        Ok(())
    }
}

async fn keep_writing(client: Client, transactional_id: &'static str) -> Result<(), Violation> {
    loop {
        match write(&client, transactional_id).await {
            Ok(()) => return Ok(()),
            Err(Stop::Restart) => {}
            Err(Stop::Violation(violation)) => return Err(violation),
        }
    }
}

async fn write(client: &Client, transactional_id: &'static str) -> Result<(), Stop> {
    let mut producer = Producer::start(client, transactional_id, TransactionVersion::V2).await?;
    producer.is_keyed = true;
    loop {
        for _ in 0..client.random(1..4) {
            producer.send(0, &[None; 3]).await?;
            client.sleep(1..30).await;
        }
        producer.end(!client.misbehaves(25)).await?;
        if client.stage() > Stage::Faults {
            return Ok(());
        }
    }
}

/// The records and transaction markers of these batches, by offset.
pub(super) fn entries<'a>(batches: impl IntoIterator<Item = &'a Bytes>) -> KeyedLog {
    let mut log = KeyedLog::new();
    for batch in batches.into_iter().cloned().flat_map(RecordBatches::new) {
        let batch = batch.expect("the batch is whole");
        let producer_id = batch.header().producer_id;
        for record in batch.records(1 << 20).expect("the batch is valid") {
            let record = record.expect("the record is valid");
            let key = record.key.expect("the topic is compacted");
            let entry = if batch.header().is_control() {
                let committed = ControlRecordType::from_key(&key) != Some(ControlRecordType::Abort);
                KeyedEntry::Marker { producer_id, committed }
            } else {
                KeyedEntry::Record { key: key[0], is_tombstone: record.value.is_none(), transaction: Some(producer_id) }
            };
            log.insert(record.offset, entry);
        }
    }
    log
}

/// The records outside transactions, and those whose next marker in `batches` is a commit.
fn consumed(batches: &[Bytes]) -> KeyedLog {
    // The cleaner clears the flag of committed batches, and later removes their markers.
    let cleaned = entries(batches.iter().filter(|batch| !header(batch).is_transactional()));
    let mut outcomes = BTreeMap::new();
    let is_visible = |(offset, entry): &(i64, KeyedEntry)| match *entry {
        KeyedEntry::Marker { producer_id, committed } => {
            outcomes.insert(Some(producer_id), committed);
            false
        }
        KeyedEntry::Record { transaction, .. } => {
            cleaned.contains_key(offset) || outcomes.get(&transaction) == Some(&true)
        }
    };
    entries(batches).into_iter().rev().filter(is_visible).collect()
}

#[test]
fn a_compacted_topic_keeps_its_table_in_the_bucket_and_through_a_restore() {
    assert_seeds_cover(
        seeds(3, 6),
        |seed| tiered(seed, World::run_compacted),
        &["replaced_segments", "deleted_objects"],
    );
}
