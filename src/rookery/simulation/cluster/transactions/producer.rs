//! A transactional producer of either protocol, with one request in flight.
//!
//! In version 2 every request may arrive late. In version 1 consecutive transactions share an
//! epoch, so no broker can attribute every late request to the right one. There the simulation
//! keeps within the documented limits: TxnOffsetCommit is never late, EndTxn is not late across a
//! coordinator failover, and a producer takes a new epoch after an unacknowledged batch (KIP-360).
//!
//! A request is *late* if it reaches its broker after the client has stopped waiting. A record's
//! *source* is the input record from which a processor made it, if any.

use super::TOPIC;
use super::client::{Call, Client, Stop, Target};
use super::consumer::Member;
use super::delivery::Late;
use rookery_coordinator::transaction::TransactionVersion;
use rookery_protocol::batch::RecordBatchBuilder;
use rookery_protocol::messages::add_partitions_to_txn::AddPartitionsToTxnTopic;
use rookery_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use rookery_protocol::messages::txn_offset_commit::{TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic};
use rookery_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, EndTxnRequest, InitProducerIdRequest, ProduceRequest,
    TxnOffsetCommitRequest,
};
use rookery_testing::invariants::{Outcome, Value};
use std::collections::{BTreeMap, BTreeSet};

pub(super) const TRANSACTION_TIMEOUT_MS: u64 = 1_200;

pub(in crate::simulation::cluster) struct Producer<'a> {
    client: &'a Client,
    transactional_id: &'static str,
    is_v2: bool,
    /// Records get one of a few keys, and every third is a tombstone.
    pub is_keyed: bool,
    id: i64,
    epoch: i16,
    /// The next sequence number, by partition.
    sequences: BTreeMap<i32, i32>,
    /// The open transaction's number in the history, and the partitions that were added to it.
    transaction: Option<usize>,
    added: BTreeSet<i32>,
}

impl<'a> Producer<'a> {
    /// Fences every earlier producer of the id.
    pub async fn start(
        client: &'a Client,
        transactional_id: &'static str,
        version: TransactionVersion,
    ) -> Result<Self, Stop> {
        client.reconnect();
        let is_v2 = version == TransactionVersion::V2;
        let mut producer = Self {
            client,
            transactional_id,
            is_v2,
            is_keyed: false,
            id: -1,
            epoch: -1,
            sequences: BTreeMap::new(),
            transaction: None,
            added: BTreeSet::new(),
        };
        producer.bump_epoch().await?;
        Ok(producer)
    }

    async fn bump_epoch(&mut self) -> Result<(), Stop> {
        let request = InitProducerIdRequest {
            transactional_id: Some(self.transactional_id.into()),
            transaction_timeout_ms: TRANSACTION_TIMEOUT_MS as i32,
            producer_id: self.id,
            producer_epoch: self.epoch,
            ..Default::default()
        };
        let response = self.client.call(&self.to_coordinator(4, request), |response| response.error_code).await?;
        self.adopt(response.producer_id, response.producer_epoch);
        Ok(())
    }

    /// Continues with this id and epoch. A new id means that the old one's epochs were exhausted.
    fn adopt(&mut self, id: i64, epoch: i16) {
        assert!(id >= 0 && (0..i16::MAX).contains(&epoch), "a producer received id {id} and epoch {epoch}");
        if self.id >= 0 && id != self.id {
            self.client.shared().seen.add("exhausted_epochs");
        }
        self.id = id;
        self.epoch = epoch;
        self.sequences.clear();
    }

    fn to_coordinator<R>(&self, version: i16, request: R) -> Call<R> {
        Call { target: Target::Transaction(self.transactional_id), version, late: Late::Always, request }
    }

    /// Writes a batch with one record for each source, and begins a transaction if none is open.
    pub async fn send(&mut self, partition: i32, sources: &[Option<Value>]) -> Result<(), Stop> {
        self.send_and_locate(partition, sources).await.map(drop)
    }

    /// Like [`Self::send`], and returns the offset and value of each record.
    pub async fn send_and_locate(
        &mut self,
        partition: i32,
        sources: &[Option<Value>],
    ) -> Result<Vec<(i64, Value)>, Stop> {
        let (call, values) = self.prepare_batch(partition, sources).await?;
        let response =
            self.client.call(&call, |response| response.responses[0].partition_responses[0].error_code).await?;
        Ok((response.responses[0].partition_responses[0].base_offset..).zip(values).collect())
    }

    /// Aborts while a batch is in flight, as after a delivery timeout.
    pub async fn abort_during_send(&mut self, partition: i32) -> Result<(), Stop> {
        let (call, _) = self.prepare_batch(partition, &[None]).await?;
        self.client.attempt(&call, self.client.random(1..10)).await;
        self.end(false).await?;
        if self.is_v2 { Ok(()) } else { self.bump_epoch().await }
    }

    async fn prepare_batch(
        &mut self,
        partition: i32,
        sources: &[Option<Value>],
    ) -> Result<(Call<ProduceRequest>, Vec<Value>), Stop> {
        let transaction = *self.transaction.get_or_insert_with(|| self.client.shared().history.begin());
        if !self.is_v2 && self.added.insert(partition) {
            self.add_partition(partition).await?;
        }
        let sequence = self.sequences.entry(partition).or_default();
        self.client.note(&format!(
            "transaction {transaction} of {}/{} writes sequence {sequence} to {partition}",
            self.id, self.epoch
        ));
        let mut batch = RecordBatchBuilder::new().producer(self.id, self.epoch, *sequence).transactional(true);
        let mut values = Vec::new();
        for source in sources {
            let value = self.client.shared().history.new_record(transaction, *source);
            // The keys drift, so that later writes do not hide a lost record or tombstone.
            let key = [(value / 20 + value % 4) as u8];
            let has_value = !self.is_keyed || !value.is_multiple_of(3);
            batch.push(1, self.is_keyed.then_some(&key[..]), has_value.then_some(&value.to_be_bytes()[..]), &[]);
            values.push(value);
            *sequence += 1;
        }
        let records = Some(batch.build().expect("it has records").into_bytes().into());
        let partition_data = vec![PartitionProduceData { index: partition, records }];
        let request = ProduceRequest {
            transactional_id: Some(self.transactional_id.into()),
            acks: -1,
            timeout_ms: 1_000,
            topic_data: vec![TopicProduceData { name: TOPIC.into(), partition_data, ..Default::default() }],
        };
        let version = if self.is_v2 { 12 } else { 10 };
        Ok((Call { target: Target::Partition(partition), version, late: Late::Always, request }, values))
    }

    async fn add_partition(&self, partition: i32) -> Result<(), Stop> {
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.transactional_id.into(),
            v3_and_below_producer_id: self.id,
            v3_and_below_producer_epoch: self.epoch,
            v3_and_below_topics: vec![AddPartitionsToTxnTopic { name: TOPIC.into(), partitions: vec![partition] }],
            ..Default::default()
        };
        let call = self.to_coordinator(3, request);
        let added = self.client.call(&call, |response| {
            response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
        });
        added.await.map(drop)
    }

    /// Adds a member's position in `partition` to the open transaction.
    pub async fn send_offset(&self, member: &Member, partition: i32, offset: i64) -> Result<(), Stop> {
        if !self.is_v2 {
            let request = AddOffsetsToTxnRequest {
                transactional_id: self.transactional_id.into(),
                producer_id: self.id,
                producer_epoch: self.epoch,
                group_id: member.group.into(),
            };
            self.client.call(&self.to_coordinator(3, request), |response| response.error_code).await?;
        }
        let partitions = vec![TxnOffsetCommitRequestPartition {
            partition_index: partition,
            committed_offset: offset,
            ..Default::default()
        }];
        let request = TxnOffsetCommitRequest {
            transactional_id: self.transactional_id.into(),
            group_id: member.group.into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            generation_id_or_member_epoch: member.generation,
            member_id: member.id.clone(),
            group_instance_id: Some(member.group.into()),
            topics: vec![TxnOffsetCommitRequestTopic { name: TOPIC.into(), partitions, ..Default::default() }],
        };
        let (version, late) = if self.is_v2 { (5, Late::Always) } else { (3, Late::Never) };
        let call = Call { target: Target::Group(member.group), version, late, request };
        self.client.call(&call, |response| response.topics[0].partitions[0].error_code).await.map(drop)
    }

    /// Commits or aborts the open transaction.
    pub async fn end(&mut self, commit: bool) -> Result<(), Stop> {
        let transaction = self.transaction.take().expect("a transaction is open");
        self.added.clear();
        self.client.shared().ended += 1;
        self.record(transaction, if commit { Outcome::Unknown } else { Outcome::Aborted });
        let request = EndTxnRequest {
            transactional_id: self.transactional_id.into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            committed: commit,
        };
        let (version, late) = if self.is_v2 { (5, Late::Always) } else { (3, Late::UntilFailover) };
        let call = Call { late, ..self.to_coordinator(version, request) };
        let response = self.client.call(&call, |response| response.error_code).await?;
        if commit {
            self.record(transaction, Outcome::Committed);
        }
        if self.is_v2 {
            self.adopt(response.producer_id, response.producer_epoch);
        }
        self.client.shared().seen.add(match (commit, self.is_v2) {
            (true, false) => "commits_v1",
            (true, true) => "commits_v2",
            (false, _) => "aborts",
        });
        Ok(())
    }

    fn record(&self, transaction: usize, outcome: Outcome) {
        self.client.note(&format!("transaction {transaction} is {outcome:?}"));
        self.client.shared().history.set_outcome(transaction, outcome);
    }
}

impl Drop for Producer<'_> {
    fn drop(&mut self) {
        if let Some(abandoned) = self.transaction {
            self.record(abandoned, Outcome::Aborted);
        }
    }
}
