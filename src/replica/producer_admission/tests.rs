//! Tests the limit on a broker's memory for producer state, on logs with a simulated clock. Near
//! the limit, the broker forgets idle transactional producers early and refuses new producers on
//! the heaviest topics.

use super::*;
use crate::testing::batches::batch;
use crate::testing::{Log, alone, open, start, store, transactional_batch};
use bytes::Bytes;
use rookery_base::state_budget::StateKind;
use rookery_protocol::batch::TransactionMarker;
use rookery_raft::ids::TopicIdPartition;
use rookery_storage::{AppendOrigin, LeaderAppend, LogClass, MemoryStore, PartitionLog, TimestampType};
use uuid::Uuid;

const SINK: TopicId = TopicId(Uuid::from_u128(101));
const LEAK: TopicId = TopicId(Uuid::from_u128(102));
const OTHER: TopicId = TopicId(Uuid::from_u128(103));
/// The default limit, divided by 2,500. So one task on 4 partitions stands for 100 tasks on 100.
const LIMIT: usize = 425_022_805 / 2500;
const MINUTE_MS: i64 = 60_000;

struct Broker {
    store: Arc<MemoryStore>,
    directory: LogDirectory,
    image: Arc<MetadataImage>,
    admission: ProducerAdmission,
    now_ms: i64,
}

impl Broker {
    fn new() -> Self {
        let manager = start(&store());
        let mut metadata = Log::new();
        metadata.register(&manager, 1);
        for (name, id) in [("sink", SINK), ("leak", LEAK), ("other", OTHER)] {
            metadata.append_and_publish(&manager, &alone(name, id));
        }
        let store = store();
        let directory = open(&store);
        let admission = ProducerAdmission::new(&StateBudget::new(StateKind::Producers, LIMIT), &directory);
        Self { store, directory, image: manager.image(), admission, now_ms: 0 }
    }

    fn log(&self, topic_id: TopicId, partition: i32) -> Arc<PartitionLog> {
        self.directory.get_or_create(TopicIdPartition { topic_id, partition }, LogClass::Hours1).unwrap()
    }

    fn admits(&self, topic_id: TopicId, growth: Growth) -> bool {
        self.admission.ledger.lock().reserve(topic_id, growth, 0)
    }

    fn append(&self, topic_id: TopicId, partition: i32, batch: Bytes) {
        let how = LeaderAppend {
            leader_epoch: LeaderEpoch(0),
            timestamp_type: TimestampType::CreateTime,
            origin: AppendOrigin::Client,
            now_ms: self.now_ms,
        };
        self.log(topic_id, partition).append_as_leader(batch, how).unwrap();
        self.store.commit();
    }

    fn transaction(&self, topic_id: TopicId, partition: i32, id: i64, batches: i32) {
        assert!(self.admits(topic_id, Growth::New), "producer {id} is refused");
        (0..batches).for_each(|sequence| self.append(topic_id, partition, transactional_batch(id, 0, sequence)));
        self.append(topic_id, partition, TransactionMarker::new(id, 0, 0, true).to_batch(0).into_bytes());
    }

    /// Advances the clock, and runs the periodic checkpoint, expiry and measurement.
    fn wait(&mut self, ms: i64) {
        self.now_ms += ms;
        self.directory.logs().iter().for_each(|log| log.checkpoint(log.offsets().log_end).unwrap());
        producer_expiry::shrink(&[&self.directory], LIMIT, self.now_ms, true);
        self.store.commit();
        self.admission.ledger.lock().measure(&[&self.directory], &self.image);
    }
}

#[tokio::test]
async fn a_sink_with_a_new_producer_per_checkpoint_is_never_refused_and_costs_other_topics_nothing() {
    let mut broker = Broker::new();
    broker.append(OTHER, 0, batch(1, 0, 0));
    broker.transaction(OTHER, 0, 2, 1);
    for id in 10..400 {
        (0..4).for_each(|partition| broker.transaction(SINK, partition, id, 15));
        broker.wait(10_000);
        assert_eq!(broker.admission.budget.warning(), None);
        assert!(broker.log(SINK, 0).knows_producer((id - 4).max(10)), "idle for less than a minute");
    }
    assert_eq!(broker.log(OTHER, 0).producer_usage().entries, 2);
}

#[tokio::test]
async fn a_topic_far_above_the_limit_is_refused_alone_and_forgets_no_batch_that_may_be_retried() {
    let mut broker = Broker::new();
    broker.append(OTHER, 0, batch(1, 0, 0));
    // As a follower would, without admission.
    (0..1000).for_each(|id| broker.append(LEAK, 0, batch(id, 0, 0)));
    (1..15).for_each(|sequence| broker.append(LEAK, 0, batch(0, 0, sequence)));
    for id in 0..59 {
        broker.wait(MINUTE_MS);
        (0..4).for_each(|partition| broker.transaction(SINK, partition, id, 1));
        assert!(broker.admits(OTHER, Growth::New) && broker.admits(OTHER, Growth::Member));
        assert!(!broker.admits(LEAK, Growth::New));
    }
    assert!(broker.admission.budget.warning().unwrap().contains("most is held by \"leak\""));
    broker.wait(22 * 60 * MINUTE_MS);
    assert!(!broker.admits(LEAK, Growth::New));
    let end = broker.log(LEAK, 0).offsets().log_end;
    (0..1000).for_each(|id| broker.append(LEAK, 0, batch(id, 0, 0)));
    assert_eq!(broker.log(LEAK, 0).offsets().log_end, end, "every retry is a duplicate");
    assert!(broker.log(OTHER, 0).knows_producer(1));
}

#[tokio::test]
async fn transactional_producers_are_forgotten_only_after_finalization() {
    let mut broker = Broker::new();
    broker.transaction(SINK, 0, 1, 1);
    broker.wait(2 * MINUTE_MS);
    for is_finalized in [false, true] {
        producer_expiry::shrink(&[&broker.directory], 0, broker.now_ms, is_finalized);
        assert_eq!(broker.log(SINK, 0).knows_producer(1), !is_finalized);
    }
}

#[test]
fn light_topics_leave_their_unused_share_to_the_others() {
    assert_eq!(fair_share(100, vec![500, 4, 60, 6]), 45);
    assert_eq!(fair_share(100, vec![500; 10]), 10);
}
