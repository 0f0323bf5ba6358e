//! [`TransactionCoordinator`]: checks each request and routes it to the *shard* of its id, the
//! state machine of its partition of `__transaction_state`.

use super::config::TransactionConfig;
use super::listing::{ListQuery, Listing};
use super::lost_markers::ClearedPartitions;
use super::marker_sender::MarkerSender;
use super::marker_writer::MarkerWriter;
use super::records::{ID_BYTES_MAX, encode_key};
use super::shard::{SendMarkers, TransactionShard, count_forced_abort};
use super::types::{
    Accepted, Operation, Producer, Refusal, TransactionMetadata, TransactionRequest, TransactionState,
    TransactionVersion,
};
use crate::group::partition_of;
use crate::{Access, Coordinator, CoordinatorRuntime, ReplicaLog, RuntimeConfig};
use futures_util::FutureExt;
use rookery_base::principal::Principal;
use rookery_base::state_budget::StateBudget;
use rookery_broker::Broker;
use rookery_peer::PeerPool;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::topics::TRANSACTION_STATE_TOPIC;
use rookery_raft::ids::{LeaderEpoch, NodeId, TopicPartition};
use rookery_raft::image::MetadataImage;
use rookery_storage::blocking;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Bounds a request that waits for the previous transaction, while the shard's timers are stopped
/// because its lease has expired.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The bytes that a load reads at once. Small, so that the shards of a failed broker load side by
/// side within their share of memory.
const LOAD_BYTES: usize = 256 << 10;
/// A list may take as much memory as `transaction.state.max.bytes`, and at least this.
const LIST_BYTES_MIN: usize = 8 << 20;

/// One broker's part in transactions: as a coordinator, and as a partition leader.
pub struct TransactionCoordinator {
    runtime: CoordinatorRuntime<TransactionShard, ReplicaLog>,
    config: TransactionConfig,
    budget: StateBudget,
    /// Above the ids of all client connections so far.
    next_connection: Arc<AtomicU64>,
    pub(super) cleared: ClearedPartitions,
    pub(super) broker: Arc<Broker>,
    /// For verifications. They may wait for markers, so the two never share a connection.
    pub(super) pool: PeerPool,
    pub markers: Arc<MarkerWriter>,
}

impl TransactionCoordinator {
    pub fn new(config: TransactionConfig, markers: MarkerWriter, pool: &PeerPool, budget: StateBudget) -> Self {
        let broker = markers.broker.clone();
        let markers = Arc::new(markers);
        let sender = Arc::new(MarkerSender::new(broker.clone(), markers.clone(), pool.dedicated("markers")));
        let id_expiration = config.id_expiration;
        let timeout_max_ms = config.timeout_max_ms;
        let shard_budget = budget.clone();
        let next_connection = Arc::new(AtomicU64::new(0));
        let next_at_load = next_connection.clone();
        // The series must exist before the first eviction, or `increase` misses that one.
        metrics::counter!("rookery_coordinator_transactional_ids_evicted_total").increment(0);
        let factory = move |shard| {
            let sender = sender.clone();
            let send: SendMarkers =
                Box::new(move |marker, partitions| sender.clone().send(shard, marker, partitions).boxed());
            TransactionShard::new(
                id_expiration,
                timeout_max_ms,
                &shard_budget,
                send,
                next_at_load.load(Ordering::Relaxed),
            )
        };
        let memory = broker.config.limits.memory.transaction_coordinator();
        let runtime = RuntimeConfig { load_bytes: LOAD_BYTES, ..RuntimeConfig::new(TRANSACTION_STATE_TOPIC, memory) };
        let runtime = CoordinatorRuntime::new(factory, runtime);
        Self {
            runtime,
            config,
            budget,
            next_connection,
            cleared: ClearedPartitions::default(),
            broker,
            pool: pool.dedicated("verifications"),
            markers,
        }
    }

    /// Records a new client connection, before its first EndTxn. Later connections have higher ids.
    pub fn connection_opened(&self, id: u64) {
        self.next_connection.fetch_max(id.saturating_add(1), Ordering::Relaxed);
    }

    /// Begins to create `__transaction_state`. Does not wait.
    pub fn create_topic(&self) {
        self.broker.ensure_internal_topic(&self.config.topic);
    }

    /// Fences the id's previous producer and aborts its open transaction. With `must_abort`, it
    /// fails with INVALID_TXN_STATE if no transaction is open or aborted.
    pub async fn init_producer(
        &self,
        id: &str,
        timeout_ms: i32,
        expected: Option<Producer>,
        principal: Principal,
        must_abort: bool,
    ) -> Result<Producer, ErrorCode> {
        if !(1..=self.config.timeout_max_ms).contains(&timeout_ms) {
            return Err(ErrorCode::InvalidTransactionTimeout);
        }
        Ok(self.request(id, Operation::Init { timeout_ms, expected, principal, must_abort }).await?.producer)
    }

    /// Adds partitions, which the caller has found in `image`.
    pub async fn add_partitions(
        &self,
        image: &MetadataImage,
        id: &str,
        producer: Producer,
        partitions: Vec<TopicPartition>,
        version: TransactionVersion,
        connection: Option<u64>,
    ) -> Result<Accepted, ErrorCode> {
        let (_, LeaderEpoch(coordinator_epoch)) = coordinator_of(image, id).ok_or(ErrorCode::NotCoordinator)?;
        Ok(self.request(id, Operation::Add { producer, partitions, version, coordinator_epoch, connection }).await?)
    }

    /// Finds the partitions that are not in the open transaction.
    pub async fn check_partitions(
        &self,
        id: &str,
        producer: Producer,
        partitions: Vec<TopicPartition>,
    ) -> Result<Accepted, ErrorCode> {
        Ok(self.request(id, Operation::Verify { producer, partitions }).await?)
    }

    /// Commits or aborts. Returns the producer of the next transaction once the result is durable.
    pub async fn end(
        &self,
        id: &str,
        producer: Producer,
        commit: bool,
        version: TransactionVersion,
        connection: u64,
        retries: bool,
    ) -> Result<Producer, Refusal> {
        // If an unclean election has lost an earlier abort marker, this commit would also commit
        // that transaction's records (`lost_markers.rs`). The abort makes the request below fail.
        if commit
            && version == TransactionVersion::V1
            && let Some(partition) = self.partition_that_may_lack_marker(id, producer).await?
        {
            tracing::warn!(transactional_id = ?id, %partition, "aborting: an unclean election may have lost a marker");
            self.request(id, Operation::Abort { producer }).await?;
            count_forced_abort("lost_marker");
        }
        Ok(self.request(id, Operation::End { producer, commit, version, connection, retries }).await?.producer)
    }

    /// The committed state. Below min ISR, it fails at once if a change of the id is in doubt.
    pub async fn describe(&self, id: &str) -> Result<TransactionMetadata, ErrorCode> {
        self.read(id, true).await
    }

    /// Like [`Self::describe`], without waiting for earlier writes to be committed.
    pub async fn peek(&self, id: &str) -> Result<TransactionMetadata, ErrorCode> {
        self.read(id, false).await
    }

    async fn read(&self, id: &str, is_stable: bool) -> Result<TransactionMetadata, ErrorCode> {
        let partition = self.partition_of(id)?;
        let id = id.to_owned();
        let found = self.runtime.call(partition, Access::Read, move |shard, _, out| {
            if is_stable {
                out.await_commit_of([encode_key(&id)]);
            }
            shard.get(&id)
        });
        found.await?.ok_or(ErrorCode::TransactionalIdNotFound)
    }

    /// The producer id and state of this broker's ids that match `query` and `filter`. The filter
    /// runs on a blocking thread, and its error fails the call.
    pub async fn list(
        &self,
        query: ListQuery,
        filter: impl FnMut(&str, &TransactionMetadata) -> Result<bool, ErrorCode> + Send + 'static,
    ) -> Result<BTreeMap<Arc<str>, (i64, TransactionState)>, ErrorCode> {
        let with_idle = query.states.iter().any(|state| !state.is_running());
        let mut listing = Listing::new(query, self.budget.limit().max(LIST_BYTES_MIN), filter);
        // By the metadata, so that a shard that is not loaded yet fails the request.
        let Some(topic) = self.broker.image().topics.by_name(TRANSACTION_STATE_TOPIC).cloned() else {
            return Ok(listing.found);
        };
        let led: Vec<_> = topic.iter().filter(|(_, p)| p.leader == self.broker.config.node_id).collect();
        for (partition, _) in led {
            let snapshot =
                self.runtime.call(partition, Access::StableRead, move |shard, _, _| shard.snapshot(with_idle));
            // The one error on which Kafka's admin client repeats the request.
            let snapshot = snapshot.await.map_err(|_| ErrorCode::CoordinatorLoadInProgress)?;
            listing = blocking(move || listing.with(snapshot)).await.ok_or(ErrorCode::CoordinatorNotAvailable)??;
        }
        Ok(listing.found)
    }

    fn partition_of(&self, id: &str) -> Result<i32, ErrorCode> {
        check_id(id)?;
        Ok(partition_of(id, self.runtime.partition_count().ok_or(ErrorCode::NotCoordinator)?))
    }

    async fn request(&self, id: &str, operation: Operation) -> Result<Accepted, Refusal> {
        let partition = self.partition_of(id)?;
        let request = TransactionRequest { id: id.into(), operation, spare_producer_id: None };
        match self.submit(partition, request.clone()).await {
            Err(Refusal::NeedsProducerId) => {
                let spare = self.broker.next_producer_id().await.map_err(|_| Refusal::NeedsProducerId)?;
                self.submit(partition, TransactionRequest { spare_producer_id: Some(spare), ..request }).await
            }
            response => response,
        }
    }

    async fn submit(&self, partition: i32, request: TransactionRequest) -> Result<Accepted, Refusal> {
        let response = tokio::time::timeout(REQUEST_TIMEOUT, self.runtime.request(partition, request)).await;
        response.map_err(|_| ErrorCode::CoordinatorNotAvailable)?.map_err(ErrorCode::from)?
    }
}

impl Coordinator for TransactionCoordinator {
    type Shard = TransactionShard;

    const NAME: &'static str = "transaction coordinator";

    fn runtime(&self) -> &CoordinatorRuntime<TransactionShard, ReplicaLog> {
        &self.runtime
    }
}

pub(super) fn check_id(id: &str) -> Result<(), ErrorCode> {
    (1..=ID_BYTES_MAX).contains(&id.len()).then_some(()).ok_or(ErrorCode::InvalidRequest)
}

/// The id's coordinator and its epoch, if there is one.
pub(super) fn coordinator_of(image: &MetadataImage, id: &str) -> Option<(NodeId, LeaderEpoch)> {
    let topic = image.topics.by_name(TRANSACTION_STATE_TOPIC)?;
    let partition = topic.partition(partition_of(id, i32::try_from(topic.partitions.len()).ok()?))?;
    partition.has_leader().then_some((partition.leader, partition.leader_epoch))
}
