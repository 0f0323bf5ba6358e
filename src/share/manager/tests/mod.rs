//! The share manager over real replicas and a coordinator that the tests control, in simulated
//! time.
//!
//! A *receiver* is an HTTP consumer. It has no share session and acknowledges records by *receipt*.
//! A *barrier* confirms with the coordinator that a partition's state is not stale. A *redrive*
//! makes finished records available again.

mod backend;
mod delivery;
mod durability;
mod polling;
mod tiered;

use super::*;
use crate::partition::{Ack, AckKind, Holder};
use crate::rpc::RpcError;
use backend::Backend;
use bytes::Bytes;
use parking_lot::Mutex;
use rookery_base::state_budget::{StateBudget, StateKind};
use rookery_protocol::batch::{RecordBatch, RecordBatchBuilder};
use rookery_protocol::compression::Compression;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::{LeaderEpoch, TopicIdPartition};
use rookery_raft::record::{ConfigResource, ConfigResourceType, MetadataRecord};
use rookery_replica::testing::{self, Log, ME, OTHER_TOPIC, P, Q, TOPIC, TestClock, Wire, acks_of_leader, alone};
use rookery_replica::{Partition, ReplicaManager};
use rookery_storage::MemoryStore;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const GROUP: &str = "g";
const NONE: [i64; 0] = [];
const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_hours(1);

/// Runs the test that catches a mutation. In `mutations.tsv`, the seed is its index.
pub(crate) fn run_scenario(seed: u64) {
    let scenarios: [fn(); 7] = [
        durability::acknowledgements_share_a_write_and_wait_for_its_commit,
        durability::a_deposed_leader_does_not_deliver_what_its_successor_finished,
        durability::a_new_session_sees_a_reset_at_once,
        delivery::only_batches_that_fit_the_response_are_acquired,
        durability::a_rejected_record_is_kept_until_its_dead_letter_is_written,
        durability::offsets_that_a_truncated_log_reuses_are_delivered,
        delivery::read_committed_skips_aborted_records_and_stops_at_an_open_transaction,
    ];
    scenarios[seed as usize % scenarios.len()]();
}

/// The only replica of [`P`] and [`Q`]. It caches no batches, so reads go to the store.
struct Leader {
    store: Arc<MemoryStore>,
    clock: Arc<TestClock>,
    metadata: Mutex<Log>,
    replicas: Arc<ReplicaManager>,
    backend: Arc<Backend>,
    budget: StateBudget,
    manager: Arc<ShareManager>,
}

impl Leader {
    fn start() -> Self {
        Self::with(Arc::default(), usize::MAX)
    }

    fn with(backend: Arc<Backend>, memory_bytes: usize) -> Self {
        rookery_storage::inline::turn_on();
        let store = testing::store();
        let clock = Arc::new(TestClock::default());
        let replicas = Wire::default().start(ME, &store, clock.clone());
        let mut metadata = Log::new();
        metadata.register(&replicas, 1);
        metadata.append_and_publish(&replicas, &[alone("t", TOPIC), alone("u", OTHER_TOPIC)].concat());
        let budget = StateBudget::new(StateKind::SharePartitions, memory_bytes);
        let manager = ShareManager::new(ShareManagerParts {
            replicas: replicas.clone(),
            backend: backend.clone(),
            configs: Default::default(),
            clock: clock.clone(),
            budget: budget.clone(),
            stop: Default::default(),
        });
        let leader = Self { store, clock, metadata: Mutex::new(metadata), replicas, backend, budget, manager };
        leader.set("share.auto.offset.reset", "earliest");
        leader
    }

    fn apply(&self, record: MetadataRecord) {
        self.metadata.lock().append_and_publish(&self.replicas, &[record]);
    }

    /// Loses and regains the leadership of [`P`], for the `n`th time.
    fn reelect(&self, n: i32) {
        self.apply(testing::change_of(2 * n - 1, rookery_raft::ids::NodeId::NONE));
        self.apply(testing::change_of(2 * n, ME));
    }

    fn set(&self, name: &str, value: &str) {
        let resource = ConfigResource { kind: ConfigResourceType::Group, name: GROUP.into() };
        self.apply(MetadataRecord::Config { resource, name: name.into(), value: Some(value.into()) });
    }

    fn replica(&self) -> Arc<Partition> {
        self.replicas.partition(P).unwrap()
    }

    fn append(&self, id: TopicIdPartition, batch: Bytes) {
        self.replicas.partition(id).unwrap().append_as_leader(batch, acks_of_leader(LeaderEpoch::NONE)).unwrap();
        self.store.commit();
    }

    /// Appends one batch, with a record for each character of `keys`.
    fn produce(&self, keys: &str) {
        self.append(P, batch(keys, 1, Compression::None));
    }

    /// A fetch from [`P`] that does not wait.
    fn request(&self, member: &str) -> ShareFetch<'static> {
        ShareFetch {
            group: GROUP,
            holder: Holder::Member(member.into()),
            partitions: &[P],
            arrived: self.manager.arrival(),
            max_wait: Duration::ZERO,
            min_bytes: 1,
            max_bytes: 1 << 20,
            max_records: 500,
            strict: true,
            lock: None,
        }
    }

    async fn send(&self, request: ShareFetch<'_>) -> Result<Vec<i64>, ErrorCode> {
        let mut offsets = Vec::new();
        for (_, result) in self.manager.fetch(request).await.partitions {
            offsets.extend(acquired_offsets(&result.map_err(|error| error.code)?));
        }
        Ok(offsets)
    }

    async fn fetch(&self, member: &str) -> Vec<i64> {
        self.send(self.request(member)).await.unwrap()
    }

    /// Waits for one record.
    async fn poll(&self, member: &str) -> Result<Vec<i64>, ErrorCode> {
        self.send(ShareFetch { max_wait: HOUR, max_records: 1, ..self.request(member) }).await
    }

    async fn acquire(&self, request: ShareFetch<'_>) -> AcquiredBatches {
        self.manager.fetch(request).await.partitions.remove(0).1.unwrap()
    }

    async fn acknowledge(&self, member: &str, offsets: &[i64], kind: AckKind) -> Result<(), ErrorCode> {
        let ack = |&offset| Ack { first_offset: offset, last_offset: offset, kind: kind.clone() };
        let acks: Vec<_> = offsets.iter().map(ack).collect();
        self.manager.acknowledge(GROUP, P, Claimant::Member(member), &acks).wait().await.map_err(|error| error.code)
    }

    async fn accept(&self, member: &str, offsets: &[i64]) -> Result<(), ErrorCode> {
        self.acknowledge(member, offsets, AckKind::Accept).await
    }

    /// Fetches and accepts.
    async fn consume(&self, member: &str) -> Vec<i64> {
        let offsets = self.fetch(member).await;
        self.accept(member, &offsets).await.unwrap();
        offsets
    }

    async fn inspect(&self) -> Result<PartitionReport, RpcError> {
        self.manager.inspect(GROUP, P, RecordQuery::default()).await
    }
}

/// A batch with a record for each character of `keys`. The values do not compress.
fn batch(keys: &str, value_bytes: usize, codec: Compression) -> Bytes {
    use rand::{RngExt, SeedableRng};
    let mut rng = rand::rngs::StdRng::seed_from_u64(0);
    let mut builder = RecordBatchBuilder::new().compression(codec);
    for key in keys.bytes() {
        let value: Vec<u8> = (0..value_bytes).map(|_| rng.random()).collect();
        builder.push(0, Some(&[key]), Some(&value), &[]);
    }
    builder.build().unwrap().into_bytes()
}

fn sent_offsets(acquired: &AcquiredBatches) -> Vec<i64> {
    let batches = acquired.batches.iter().map(|bytes| RecordBatch::parse(bytes.clone()).unwrap());
    let records = batches.inspect(|batch| batch.check().unwrap()).flat_map(|batch| batch.records(1 << 24).unwrap());
    records.map(|record| record.unwrap().offset).collect()
}

/// The acquired offsets. Each must be in the response (the manager's invariant 3).
fn acquired_offsets(acquired: &AcquiredBatches) -> Vec<i64> {
    let sent = sent_offsets(acquired);
    let offsets: Vec<_> = acquired.ranges.iter().flat_map(|range| range.first_offset..=range.last_offset).collect();
    assert!(sent.is_sorted_by(|a, b| a < b), "{sent:?}");
    assert!(offsets.iter().all(|offset| sent.binary_search(offset).is_ok()), "acquired {offsets:?}, sent {sent:?}");
    offsets
}

/// Runs `future` until all tasks are idle, and checks that it still waits.
async fn parked<F: Future>(future: F) -> std::pin::Pin<Box<F>> {
    let mut future = Box::pin(future);
    assert!(timeout(Duration::from_millis(5), &mut future).await.is_err(), "it did not wait");
    future
}

/// Fails if `future` needs a timer.
async fn at_once<T>(future: impl Future<Output = T>) -> T {
    timeout(Duration::from_millis(1), future).await.expect("it waited")
}
