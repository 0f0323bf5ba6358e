//! A follower's bounds and errors for consumers. The tests deliver the leader's responses by hand.

use super::*;
use crate::IsolatedRead;
use crate::consumer::fetch_session::{ConsumerFetch, FetchSessionCache, INITIAL_EPOCH, ReadSummary};
use crate::testing::*;
use IsolationLevel::{ReadCommitted, ReadUncommitted};
use bytes::Bytes;
use futures_util::FutureExt;
use rookery_protocol::batch::TransactionMarker;
use rookery_storage::{MarkerRules, ReadLimit};

/// A plain record, a transactional one, and its abort marker, as a leader stores them.
fn leader_batches() -> Vec<Bytes> {
    let manager = start(&store());
    let mut metadata = Log::new();
    metadata.register(&manager, 1);
    metadata.append_and_publish(&manager, &alone("t", TOPIC));
    let leader = manager.partition(P).unwrap();
    for records in [batch(&[1]), transactional_batch(1, 0, 0)] {
        leader.append_as_leader(records, acks_of_leader(LeaderEpoch(0))).unwrap();
    }
    leader.append_marker(TransactionMarker::new(1, 0, 0, false), MarkerRules::default(), LeaderEpoch(0)).unwrap();
    leader.log().read(0, 3, ReadLimit { max_bytes: usize::MAX, at_least_one: true }).unwrap().batches
}

struct Follower {
    clock: Arc<TestClock>,
    metadata: Log,
    manager: Arc<ReplicaManager>,
    partition: Arc<Partition>,
}

impl Follower {
    fn start(high_watermark: i64) -> Self {
        let clock = Arc::new(TestClock::default());
        let manager = start_with_clock(&store(), clock.clone());
        let mut metadata = Log::new();
        metadata.register(&manager, 1);
        metadata.append_and_publish(&manager, &topic("t", TOPIC, OTHER));
        let follower = Self { clock, metadata, partition: manager.partition(P).unwrap(), manager };
        follower.receive(&leader_batches(), high_watermark);
        follower
    }

    fn receive(&self, batches: &[Bytes], high_watermark: i64) {
        let end = self.partition.log().end();
        self.partition.append_as_follower(self.partition.role().1, end, batches, high_watermark).unwrap();
    }

    async fn fetch(
        &self,
        context: &FetchContext,
        isolation: IsolationLevel,
        max_wait: Duration,
    ) -> Result<IsolatedRead, ReplicaError> {
        let bounds = FetchBounds { max_wait, min_bytes: 1, max_bytes: 1 << 20 };
        let location = ClientLocation { rack: "a".into(), listener: "PLAINTEXT".into() };
        self.manager.fetch(context, bounds, isolation, Some(location)).await.reads.remove(0).result
    }

    /// The number of batches, or Kafka's error code.
    async fn read(&self, fetch: ConsumerFetch, isolation: IsolationLevel) -> Result<usize, i16> {
        let result = self.fetch(&session(fetch).1, isolation, Duration::ZERO).await;
        result.map(|result| result.read.batches.len()).map_err(|error| error.kafka_code())
    }
}

fn at(offset: i64) -> ConsumerFetch {
    ConsumerFetch { offset, current_leader_epoch: -1, last_fetched_epoch: -1, max_bytes: 1 << 20 }
}

fn session(fetch: ConsumerFetch) -> (FetchSessionCache, FetchContext) {
    let mut cache = FetchSessionCache::new(1, usize::MAX, Duration::ZERO);
    let first = cache
        .begin(anonymous_client(), (0, INITIAL_EPOCH), vec![(named("t"), fetch)], &[], Duration::ZERO, || 7)
        .unwrap();
    (cache, first)
}

#[tokio::test]
async fn a_follower_stops_at_the_high_watermark_or_the_last_stable_offset() {
    for (high_watermark, stable) in [(0, 0), (1, 1), (2, 1), (3, 3)] {
        let follower = Follower::start(high_watermark as i64);
        assert_eq!(follower.read(at(0), ReadUncommitted).await, Ok(high_watermark));
        assert_eq!(follower.read(at(0), ReadCommitted).await, Ok(stable));
    }
}

#[tokio::test]
async fn an_idle_session_counts_as_a_consumer_and_wakes_with_the_aborted_transaction() {
    let follower = Follower::start(2);
    assert!(!follower.partition.has_follower_consumers());
    let (mut cache, first) = session(at(1));
    follower.fetch(&first, ReadCommitted, Duration::ZERO).await.unwrap();
    first.must_include(0, ReadSummary { high_watermark: 2, log_start: 0, has_records: false, must_report: false }, 1);
    follower.clock.advance(Duration::from_secs(60));
    follower.manager.heartbeat_acknowledged(follower.clock.now());
    let next = cache.begin(anonymous_client(), (7, 1), vec![], &[], Duration::ZERO, || 7).unwrap();
    let mut waiting = Box::pin(follower.fetch(&next, ReadCommitted, Duration::from_hours(1)));
    assert!((&mut waiting).now_or_never().is_none() && follower.partition.has_follower_consumers());
    follower.receive(&[], 3);
    let result = waiting.await.unwrap();
    assert_eq!((result.read.batches.len(), result.aborted[0].first_offset), (2, 1));
    follower.clock.advance(Duration::from_secs(60));
    assert!(!follower.partition.has_follower_consumers());
}

#[tokio::test]
async fn a_follower_returns_kafkas_errors() {
    use rookery_protocol::error::ErrorCode as E;
    let mut follower = Follower::start(3);
    let not_leader = Err(E::NotLeaderOrFollower.code());
    follower.metadata.append_and_publish(&follower.manager, &[change_of(1, OTHER)]);
    assert_eq!(follower.read(at(0), ReadUncommitted).await, not_leader, "its log may diverge from the new leader's");
    follower.receive(&[], 5);
    assert_eq!(follower.read(at(0), ReadUncommitted).await, Ok(3));
    for (fetch, error) in [
        (at(-1), E::OffsetOutOfRange),
        (at(5), E::OffsetNotAvailable),
        (at(6), E::OffsetOutOfRange),
        (ConsumerFetch { current_leader_epoch: 0, ..at(0) }, E::FencedLeaderEpoch),
        (ConsumerFetch { current_leader_epoch: 2, ..at(0) }, E::UnknownLeaderEpoch),
        (ConsumerFetch { last_fetched_epoch: 0, ..at(5) }, E::NotLeaderOrFollower),
    ] {
        assert_eq!(follower.read(fetch, ReadUncommitted).await, Err(error.code()), "{fetch:?}");
    }
    follower.clock.advance(Duration::from_secs(4));
    assert_eq!(follower.read(at(0), ReadUncommitted).await, not_leader, "its lease has ended");
}
