//! Consumers' fetches over partitions whose leaders, records and topics change meanwhile.

use super::*;
use crate::IsolatedRead;
use crate::IsolationLevel::ReadUncommitted;
use crate::consumer::fetch::{FetchBounds, FetchResult};
use crate::consumer::fetch_session::{
    ConsumerFetch, FINAL_EPOCH, FetchContext, FetchSessionCache, INITIAL_EPOCH, ReadSummary,
};
use crate::consumer::response_budget;
use crate::named_topic::NamedPartition;
use crate::testing::*;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rookery_protocol::batch::{RecordBatchBuilder, RecordBatchHeader};
use rookery_raft::ids::PartitionEpoch;
use rookery_raft::record::{MetadataRecord, PartitionChange};
use rookery_storage::MemoryStore;
use std::collections::BTreeSet;

fn from(offset: i64) -> ConsumerFetch {
    ConsumerFetch { offset, current_leader_epoch: -1, last_fetched_epoch: -1, max_bytes: usize::MAX }
}

fn bounds_with_wait(max_wait: Duration) -> FetchBounds {
    FetchBounds { max_wait, min_bytes: 1, max_bytes: 50 << 20 }
}

/// Begins a fetch of these topics at these offsets. `turn` is the session id and epoch; a new
/// session gets the id 7.
fn begin(cache: &mut FetchSessionCache, turn: (i32, i32), requested: &[(&str, i64)]) -> FetchContext {
    let fetches = requested.iter().map(|(name, offset)| (named(name), from(*offset))).collect();
    cache.begin(anonymous_client(), turn, fetches, &[], Duration::ZERO, || 7).expect("in turn")
}

fn sessions() -> FetchSessionCache {
    FetchSessionCache::new(1, usize::MAX, Duration::ZERO)
}

/// A fetch without a session.
fn sessionless(requested: &[(&str, i64)]) -> FetchContext {
    begin(&mut sessions(), (0, FINAL_EPOCH), requested)
}

/// The high watermark and the log start, or a Kafka error code.
type OffsetsOrError = Result<(i64, i64), i16>;

/// The partitions that the Fetch handler would include in its response.
fn included(context: &FetchContext, fetched: &FetchResult) -> Vec<(NamedPartition, OffsetsOrError, Option<i64>)> {
    let mut included = Vec::new();
    for read in &fetched.reads {
        let (offsets_or_error, end, must_report) = match &read.result {
            Err(error) => (Err(error.kafka_code()), None, true),
            Ok(IsolatedRead { read: found, .. }) => {
                let last = found.batches.last().map(|batch| RecordBatchHeader::parse(batch).expect("a batch"));
                let end = last.map(|last| last.last_offset() + 1);
                (Ok((found.high_watermark, found.log_start)), end, false)
            }
        };
        let (high_watermark, log_start) = offsets_or_error.unwrap_or((-1, -1));
        let summary = ReadSummary { high_watermark, log_start, has_records: end.is_some(), must_report };
        if context.must_include(read.requested.slot, summary, summary.high_watermark) {
            included.push((read.requested.name.clone(), offsets_or_error, end));
        }
    }
    included
}

#[tokio::test]
async fn an_idle_session_receives_a_new_log_start() {
    let store = store();
    let manager = start(&store);
    let mut log = Log::new();
    log.register(&manager, 1);
    log.append_and_publish(&manager, &alone("t", TOPIC));
    append(&manager, P, 0).unwrap();
    store.commit();
    let mut cache = sessions();
    let response = async |context: FetchContext| {
        included(&context, &manager.fetch(&context, bounds_with_wait(Duration::ZERO), ReadUncommitted, None).await)
    };
    assert_eq!(response(begin(&mut cache, (0, INITIAL_EPOCH), &[("t", 1)])).await, [(named("t"), Ok((1, 0)), None)]);
    assert!(response(begin(&mut cache, (7, 1), &[])).await.is_empty());
    manager.partition(P).unwrap().delete_records(1, Default::default()).unwrap();
    assert_eq!(response(begin(&mut cache, (7, 2), &[])).await, [(named("t"), Ok((1, 1)), None)]);
}

/// Otherwise memory would grow with the number of slow or waiting consumers.
#[tokio::test]
async fn responses_wait_for_memory_and_a_fetch_that_waits_for_records_holds_none() {
    let (store, mut log) = (store(), Log::new());
    let manager = start(&store);
    log.register(&manager, 1);
    log.append_and_publish(&manager, &alone("t", TOPIC));
    let budget = manager.context.config.response_budget.clone();
    let fetch = |offset, max_wait| {
        let context = sessionless(&[("t", offset)]);
        let manager = manager.clone();
        async move { manager.fetch(&context, bounds_with_wait(max_wait), ReadUncommitted, None).await }
    };
    let size_of = |fetched: &FetchResult| fetched.reads[0].result.as_ref().unwrap().read.size;

    let waiting = tokio::spawn(fetch(0, Duration::from_secs(3600)));
    while manager.context.config.fetch_purgatory.waiting() == 0 {
        tokio::task::yield_now().await;
    }
    assert_eq!(budget.in_use(), 0);
    append(&manager, P, 0).unwrap();
    store.commit();
    let small = waiting.await.unwrap();
    assert!(size_of(&small) > 0);
    assert_eq!((small.memory.bytes(), budget.in_use()), (size_of(&small), size_of(&small)));
    drop(small);

    // Other responses hold all of the budget.
    let mut others = Vec::new();
    while budget.in_use() < budget.total() {
        others.push(budget.reserve(response_budget::SMALL, response_budget::SMALL).await);
    }
    let mut next = Box::pin(fetch(0, Duration::ZERO));
    assert!(futures_util::poll!(&mut next).is_pending());
    others.pop();
    let fetched = next.await;
    assert_eq!(budget.in_use(), others.len() * response_budget::SMALL + size_of(&fetched));
    drop(fetched);

    let mut large = RecordBatchBuilder::new();
    large.push(1000, None, Some(&vec![0; 2 * response_budget::LEAST]), &[]);
    let options = acks_of_leader(LeaderEpoch::NONE);
    manager.partition(P).unwrap().append_as_leader(large.build().unwrap().into_bytes(), options).unwrap();
    store.commit();
    let mut next = Box::pin(fetch(1, Duration::ZERO));
    assert!(futures_util::poll!(&mut next).is_pending(), "its first batch is larger than what there is");
    let overtakes = futures_util::poll!(Box::pin(fetch(0, Duration::ZERO)));
    assert!(overtakes.is_ready(), "a small fetch does not wait behind it");
    drop(overtakes);
    drop(others);
    let fetched = next.await;
    assert!(size_of(&fetched) > 2 * response_budget::LEAST && fetched.memory.bytes() == size_of(&fetched));
}

#[tokio::test(start_paused = true)]
async fn a_fetch_waits_for_min_bytes_only_at_the_end_of_its_partitions() {
    let (store, mut log) = (store(), Log::new());
    let manager = start(&store);
    log.register(&manager, 1);
    log.append_and_publish(&manager, &alone("t", TOPIC));
    log.append_and_publish(&manager, &alone("u", OTHER_TOPIC));
    for _ in 0..5 {
        manager.partition(P).unwrap().append_as_leader(batch(&[1000]), acks_of_leader(LeaderEpoch::NONE)).unwrap();
    }
    store.commit();
    let two_and_a_half = batch(&[1000]).len() * 5 / 2;
    let max_wait = Duration::from_secs(10);
    for (partition_max, response_max) in [(two_and_a_half, 50 << 20), (usize::MAX, two_and_a_half)] {
        for min_bytes in [two_and_a_half, 10 << 20] {
            for (offset, expected_wait) in [(0, Duration::ZERO), (2, Duration::ZERO), (3, max_wait)] {
                let backlog = ConsumerFetch { max_bytes: partition_max, ..from(offset) };
                let requested = vec![(named("u"), from(0)), (named("t"), backlog)];
                let context = sessions()
                    .begin(anonymous_client(), (0, FINAL_EPOCH), requested, &[], Duration::ZERO, || 7)
                    .unwrap();
                let began = tokio::time::Instant::now();
                let bounds = FetchBounds { max_wait, min_bytes, max_bytes: response_max };
                let fetched = manager.fetch(&context, bounds, ReadUncommitted, None).await;
                assert_eq!(fetched.reads[1].result.as_ref().unwrap().read.batches.len(), 2);
                assert_eq!(began.elapsed(), expected_wait, "{bounds:?} from offset {offset}");
            }
        }
    }
}

#[tokio::test]
async fn an_idle_session_reads_nothing_until_a_partition_changes() {
    let (store, mut log) = (store(), Log::new());
    let manager = start(&store);
    log.register(&manager, 1);
    log.append_and_publish(&manager, &alone("t", TOPIC));
    log.append_and_publish(&manager, &alone("u", OTHER_TOPIC));
    let mut cache = sessions();
    let first = begin(&mut cache, (0, INITIAL_EPOCH), &[("t", 0), ("u", 0)]);
    let fetched = manager.fetch(&first, bounds_with_wait(Duration::ZERO), ReadUncommitted, None).await;
    assert_eq!(included(&first, &fetched).len(), 2);

    let idle = begin(&mut cache, (first.session_id, 1), &[]);
    assert!(idle.requested(false).expect("its turn").is_empty());
    let fetcher = manager.clone();
    let waiting = tokio::spawn(async move {
        let fetched = fetcher.fetch(&idle, bounds_with_wait(Duration::from_secs(3600)), ReadUncommitted, None).await;
        included(&idle, &fetched)
    });
    while manager.context.config.fetch_purgatory.waiting() == 0 {
        tokio::task::yield_now().await;
    }
    append(&manager, Q, 0).unwrap();
    store.commit();
    assert_eq!(waiting.await.unwrap(), [(named("u"), Ok((1, 0)), Some(1))]);
}

/// No event signals that a lease has expired.
#[tokio::test]
async fn a_leader_with_an_expired_lease_returns_an_error_for_unchanged_partitions() {
    let (store, mut log, clock) = (store(), Log::new(), Arc::new(TestClock::default()));
    let manager = start_with_clock(&store, clock.clone());
    log.register(&manager, 1);
    log.append_and_publish(&manager, &topic("t", TOPIC, ME));
    let mut cache = sessions();
    let mut turn = (0, INITIAL_EPOCH);
    let mut next = async |requested: &[(&str, i64)]| {
        let context = begin(&mut cache, turn, requested);
        turn = (context.session_id, turn.1 + 1);
        let fetched = manager.fetch(&context, bounds_with_wait(Duration::ZERO), ReadUncommitted, None).await;
        included(&context, &fetched)
    };
    assert_eq!(next(&[("t", 0)]).await, [(named("t"), Ok((0, 0)), None)]);
    assert_eq!(next(&[]).await, []);
    clock.advance(Duration::from_secs(4));
    let refused = [(named("t"), Err(ReplicaError::NotLeaderOrFollower.kafka_code()), None)];
    assert_eq!(next(&[]).await, refused);
    assert_eq!(next(&[]).await, refused);
    manager.heartbeat_acknowledged(clock.now());
    assert_eq!(next(&[]).await, [(named("t"), Ok((0, 0)), None)]);
    assert_eq!(next(&[]).await, []);
}

const TOPICS: [&str; 5] = ["a", "b", "c", "d", "e"];

/// A broker with random appends, deletions and elections, and a consumer with a session.
struct World {
    random: StdRng,
    store: Arc<MemoryStore>,
    log: Log,
    manager: Arc<ReplicaManager>,
    /// The id and the epoch of each topic.
    topics: Vec<(TopicId, i32)>,
    ids: u128,
    cache: FetchSessionCache,
    turn: (i32, i32),
    /// The consumer's position and last response, by topic.
    consumer: BTreeMap<&'static str, (i64, Option<OffsetsOrError>)>,
    /// The topics that the next fetch lists.
    changed: BTreeSet<&'static str>,
}

impl World {
    fn new(seed: u64) -> Self {
        let (store, mut log) = (store(), Log::new());
        let manager = start(&store);
        log.register(&manager, 1);
        let mut world = Self {
            random: StdRng::seed_from_u64(seed),
            store,
            log,
            manager,
            topics: vec![(TopicId::NONE, 0); TOPICS.len()],
            ids: 100,
            cache: sessions(),
            turn: (0, INITIAL_EPOCH),
            consumer: TOPICS.map(|name| (name, (0, None))).into(),
            changed: TOPICS.into(),
        };
        (0..TOPICS.len()).for_each(|at| world.create(at));
        world
    }

    fn create(&mut self, at: usize) {
        self.ids += 1;
        self.topics[at] = (TopicId(uuid::Uuid::from_u128(self.ids)), 0);
        self.log.append_and_publish(&self.manager, &alone(TOPICS[at], self.topics[at].0));
    }

    fn random_event(&mut self) {
        let at = self.random.random_range(0..TOPICS.len());
        let (topic_id, epoch) = self.topics[at];
        let id = TopicIdPartition { topic_id, partition: 0 };
        match self.random.random_range(0..10) {
            0..=3 => drop(append(&self.manager, id, -1)),
            4..=5 => drop(self.store.commit()),
            6 => {
                let partition = self.manager.partition(id).expect("a replica");
                let start = self.random.random_range(0..=partition.high_watermark());
                partition.delete_records(start, Default::default()).expect("below the high watermark");
            }
            7..=8 => {
                let epoch = epoch + 1;
                self.topics[at].1 = epoch;
                let leader = if self.random.random_bool(0.7) { ME } else { NodeId::NONE };
                let change = PartitionChange::new(topic_id, 0, PartitionEpoch(epoch));
                let change = PartitionChange { leader: Some(leader), leader_epoch: Some(LeaderEpoch(epoch)), ..change };
                self.log.append_and_publish(&self.manager, &[MetadataRecord::PartitionChange(change)]);
            }
            _ => {
                self.log.append_and_publish(&self.manager, &[MetadataRecord::RemoveTopic { topic_id }]);
                self.create(at);
            }
        }
    }

    /// Fetches, and advances the positions if `takes`. Returns whether the response was new.
    async fn fetch(&mut self, max_bytes: usize, takes: bool) -> bool {
        let requested: Vec<(&str, i64)> = self.changed.iter().map(|name| (*name, self.consumer[name].0)).collect();
        let context = begin(&mut self.cache, self.turn, &requested);
        self.turn = (context.session_id, self.turn.1 + 1);
        self.changed.clear();
        let bounds = FetchBounds { max_bytes, ..bounds_with_wait(Duration::ZERO) };
        let fetched = self.manager.fetch(&context, bounds, ReadUncommitted, None).await;
        let mut has_changed = false;
        for (name, offsets_or_error, end) in included(&context, &fetched) {
            let name = *TOPICS.iter().find(|topic| named(topic) == name).expect("it was requested");
            let (offset, last) = self.consumer.get_mut(name).expect("it reads them all");
            has_changed |= end.is_some() || *last != Some(offsets_or_error);
            *last = Some(offsets_or_error);
            let reset = (offsets_or_error == Err(crate::error::OFFSET_OUT_OF_RANGE)).then(|| {
                let topic = self.log.0.topics.by_name(name).expect("there");
                let id = TopicIdPartition { topic_id: topic.id, partition: 0 };
                self.manager.partition(id).expect("a replica").log().offsets().log_start
            });
            if let Some(next) = reset.or(end.filter(|_| takes)) {
                *offset = next;
                self.changed.insert(name);
            }
        }
        has_changed
    }

    async fn run(mut self) {
        for _ in 0..60 {
            self.random_event();
            if self.random.random_bool(0.3) {
                let (max_bytes, takes) = (self.random.random_range(1..1000), self.random.random_bool(0.7));
                self.fetch(max_bytes, takes).await;
            }
        }
        // One response may be filled by records that the consumer did not take before.
        while self.fetch(200, true).await || self.fetch(200, true).await {}
        let requested: Vec<(&str, i64)> = self.consumer.iter().map(|(name, (offset, _))| (*name, *offset)).collect();
        let all = sessionless(&requested);
        let fetched = self.manager.fetch(&all, bounds_with_wait(Duration::ZERO), ReadUncommitted, None).await;
        for (name, offsets_or_error, end) in included(&all, &fetched) {
            let (_, last) = self.consumer.iter().find(|(topic, _)| named(topic) == name).expect("it was requested").1;
            // A new log start is reported only with the partition's next change.
            let high_watermark =
                |offsets_or_error: OffsetsOrError| offsets_or_error.map(|(high_watermark, _)| high_watermark);
            assert_eq!((Some(high_watermark(offsets_or_error)), end), (last.map(high_watermark), None), "{name:?}");
        }
    }
}

#[tokio::test]
async fn an_incremental_fetch_leaves_out_only_what_its_client_knows() {
    for seed in 0..500 {
        let run = tokio::spawn(World::new(seed).run());
        assert!(run.await.is_ok(), "seed {seed}");
    }
}

#[tokio::test]
async fn a_full_response_reads_no_further_partitions() {
    let (store, mut log) = (store(), Log::new());
    let manager = start(&store);
    log.register(&manager, 1);
    for (n, (name, bytes)) in (1..).zip([("small", 10), ("large", 6000), ("larger", 11_000), ("last", 10)]) {
        let id = TopicIdPartition { topic_id: TopicId(uuid::Uuid::from_u128(n)), partition: 0 };
        log.append_and_publish(&manager, &alone(name, id.topic_id));
        let mut batch = RecordBatchBuilder::new();
        batch.push(1000, None, Some(&vec![0; bytes]), &[]);
        let options = acks_of_leader(LeaderEpoch::NONE);
        manager.partition(id).unwrap().append_as_leader(batch.build().unwrap().into_bytes(), options).unwrap();
    }
    store.commit();
    for (first, expected) in [("large", [true, false, false]), ("small", [true, false, true])] {
        let bounds = FetchBounds { max_bytes: 10_000, ..bounds_with_wait(Duration::ZERO) };
        let fetched =
            manager.fetch(&sessionless(&[(first, 0), ("larger", 0), ("last", 0)]), bounds, ReadUncommitted, None).await;
        let have_records: Vec<bool> =
            fetched.reads.iter().map(|of| of.result.as_ref().unwrap().read.size > 0).collect();
        assert_eq!(have_records, expected, "behind a {first} batch");
    }
}

#[tokio::test]
async fn a_load_poll_reports_each_produced_and_consumed_byte_once() {
    let store = store();
    let mut log = Log::new();
    let manager = start(&store);
    log.register(&manager, 1);
    log.append_and_publish(&manager, &alone("t", TOPIC));
    append(&manager, P, 0).unwrap();
    store.commit();
    for _ in 0..2 {
        manager.fetch(&sessionless(&[("t", 0)]), bounds_with_wait(Duration::ZERO), ReadUncommitted, None).await;
    }
    let size = manager.take_load(false).live_bytes;
    assert!(size > 0);
    for traffic in [[size, 2 * size], [0, 0]] {
        let load = manager.take_load(true).leaders[0];
        assert_eq!((load.size_bytes, [load.bytes_in, load.bytes_out]), (size, traffic));
    }
}

#[tokio::test]
async fn only_a_reader_of_a_coordinator_topic_continues_at_the_log_start() {
    let out_of_range = Err(rookery_protocol::error::ErrorCode::OffsetOutOfRange.code());
    for (name, below_start) in [("__consumer_offsets", Ok(2)), ("__transaction_state", Ok(2)), ("t", out_of_range)] {
        let (store, mut log) = (store(), Log::new());
        let manager = start(&store);
        log.register(&manager, 1);
        log.append_and_publish(&manager, &alone(name, TOPIC));
        for _ in 0..4 {
            append(&manager, P, 0).unwrap();
        }
        store.commit();
        manager.partition(P).unwrap().delete_records(2, Default::default()).unwrap();
        store.commit();
        for (offset, expected) in [(1, below_start), (3, Ok(3)), (-1, out_of_range), (5, out_of_range)] {
            let fetched = manager
                .fetch(&sessionless(&[(name, offset)]), bounds_with_wait(Duration::ZERO), ReadUncommitted, None)
                .await;
            let read = fetched.reads[0].result.as_ref().map(|found| &found.read).map_err(|error| error.kafka_code());
            let first = read.map(|read| RecordBatchHeader::parse(&read.batches[0]).unwrap().base_offset);
            assert_eq!(first, expected, "{name} at {offset}");
        }
    }
}
