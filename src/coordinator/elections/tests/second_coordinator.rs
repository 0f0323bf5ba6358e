//! A minimal second coordinator, a replicated counter, beside the group coordinator.

use super::*;
use crate::{CoordinatorRecord, DecodeError, Now, Output, RequestId, RuntimeConfig};
use bytes::{Buf, Bytes};

const COUNTERS: &str = "__counters";

/// Each request increments the counter and returns the new value.
struct CounterShard(u64);

impl CoordinatorShard for CounterShard {
    type Request = ();
    type Response = u64;
    type Change = u64;

    fn only_reads((): &()) -> bool {
        false
    }

    fn record_bytes((): &()) -> Option<usize> {
        Some(0)
    }

    fn encode(count: &u64) -> CoordinatorRecord {
        CoordinatorRecord { key: Bytes::from_static(&[0, 0]), value: Some(count.to_be_bytes().to_vec().into()) }
    }

    fn decode(record: &CoordinatorRecord) -> Result<Option<u64>, DecodeError> {
        Ok(record.value.clone().map(|mut value| value.get_u64()))
    }

    fn replay(&mut self, count: &u64) {
        self.0 = *count;
    }

    fn handle(&mut self, _: Now, request_id: RequestId, (): (), out: &mut Output<u64, u64>) {
        self.0 += 1;
        out.write(self.0);
        out.respond_written(request_id, self.0);
    }

    fn loaded(&mut self, _: Now, _: &mut Output<u64, u64>) {}
    fn committed(&mut self, _: Now, _: &u64, _: &mut Output<u64, u64>) {}
    fn tick(&mut self, _: Now, _: &mut Output<u64, u64>) {}
    fn resumed(&mut self, _: Now, _: Duration, _: &mut Output<u64, u64>) {}

    fn next_deadline(&self) -> Option<Duration> {
        None
    }
}

struct Counters(CoordinatorRuntime<CounterShard, ReplicaLog>);

impl Coordinator for Counters {
    type Shard = CounterShard;
    const NAME: &'static str = "counters";

    fn runtime(&self) -> &CoordinatorRuntime<CounterShard, ReplicaLog> {
        &self.0
    }
}

/// Repeats `attempt` until it returns a value, while the store commits.
async fn eventually<T>(store: &MemoryStore, attempt: impl AsyncFn() -> Option<T>) -> T {
    let retrying = async {
        loop {
            match attempt().await {
                Some(value) => return value,
                None => tokio::task::yield_now().await,
            }
        }
    };
    let committing = async {
        loop {
            store.commit();
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        value = retrying => value,
        _ = tokio::time::timeout(LONG, committing) => panic!("timed out"),
    }
}

#[tokio::test]
async fn each_coordinator_follows_the_leadership_of_its_own_topic() {
    let mut f = Fixture::start();
    let runtime = CoordinatorRuntime::new(|_| CounterShard(0), RuntimeConfig::new(COUNTERS, 32 << 20));
    let counters = Arc::new(Counters(runtime));
    let elections = Arc::new(Elections::new(f.replicas.clone(), counters.clone()));
    tokio::spawn(elections.clone().run(f.stop.clone()));
    let publish = |f: &mut Fixture, records: &[MetadataRecord]| {
        let delta = f.log.entry(records);
        f.replicas.on_metadata_update(&delta, &f.log.0);
        f.elections.on_metadata_update(&delta, &f.log.0);
        elections.on_metadata_update(&delta, &f.log.0);
    };
    let runtime = counters.runtime();
    let increment = async || runtime.request(0, ()).await.ok();

    publish(&mut f, &alone(OFFSETS, OTHER_TOPIC));
    f.until(Ok(-1)).await;
    assert_eq!(runtime.partition_count(), None);
    assert_eq!(runtime.request(0, ()).await, Err(CoordinatorError::NotCoordinator));

    publish(&mut f, &alone(COUNTERS, TOPIC));
    assert_eq!(eventually(&f.store, &increment).await, 1);
    assert_eq!(runtime.partition_count(), Some(1));

    publish(&mut f, &[change_of(1, NodeId::NONE)]);
    eventually(&f.store, async || runtime.partitions().is_empty().then_some(())).await;
    f.commit(3).await;

    publish(&mut f, &[change_of(2, ME)]);
    assert_eq!(eventually(&f.store, &increment).await, 2, "the new shard replays the log");
    f.until(Ok(3)).await;
}
