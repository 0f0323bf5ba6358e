//! Periodic work skips idle replicas, but still notices every change to them.

use super::*;
use crate::message::FetchPartition;
use crate::testing::*;
use rookery_raft::record::MetadataRecord;
use rookery_storage::MemoryStore;

const BEYOND_LAG_MAX: Duration = Duration::from_secs(11);

struct Broker {
    store: Arc<MemoryStore>,
    clock: Arc<TestClock>,
    metadata: Log,
    manager: Arc<ReplicaManager>,
    partition: Arc<Partition>,
}

impl Broker {
    fn with(topic: &[MetadataRecord]) -> Self {
        let store = store();
        let clock = Arc::new(TestClock::default());
        let manager = start_with_clock(&store, clock.clone());
        let mut metadata = Log::new();
        metadata.register(&manager, 1);
        metadata.append_and_publish(&manager, &[registration(OTHER, 2)]);
        metadata.append_and_publish(&manager, topic);
        Self { store, clock, metadata, partition: manager.partition(P).unwrap(), manager }
    }

    fn idle_leader() -> Self {
        let broker = Self::with(&topic("t", TOPIC, ME));
        assert!(!broker.becomes_idle(), "the follower has not fetched");
        let position = FetchPartition {
            id: P,
            leader_epoch: LeaderEpoch(0),
            fetch_offset: 0,
            synced: 0,
            last_fetched_epoch: LeaderEpoch::NONE,
            log_start: 0,
            max_bytes: 1,
        };
        broker.partition.follower_fetch(OTHER, BrokerEpoch(2), &position).unwrap();
        assert!(broker.becomes_idle());
        broker
    }

    /// Commits and checkpoints, and returns whether no replica needs periodic work any more.
    fn becomes_idle(&self) -> bool {
        self.store.commit();
        self.manager.checkpoint();
        self.store.commit();
        self.manager.table.active().next().is_none()
    }

    /// Whether the leader proposes a smaller ISR once `time` has passed.
    async fn shrinks_after(&self, time: Duration) -> bool {
        self.manager.checkpoint();
        self.clock.advance(time);
        self.manager.heartbeat_acknowledged(self.clock.now());
        self.manager.maintenance.check_lag().await;
        self.partition.pending_proposal().is_some()
    }
}

#[tokio::test]
async fn follower_lag_counts_from_the_append_that_ends_the_idle_time() {
    let broker = Broker::idle_leader();
    assert!(!broker.shrinks_after(Duration::from_hours(1)).await);
    append(&broker.manager, P, 0).unwrap();
    assert!(!broker.shrinks_after(Duration::from_secs(9)).await);
    assert!(broker.shrinks_after(Duration::from_secs(2)).await);
}

#[tokio::test]
async fn an_idle_leader_removes_a_follower_that_left_or_restarted() {
    let broker = Broker::idle_leader();
    broker.partition.follower_left(OTHER);
    assert!(broker.shrinks_after(BEYOND_LAG_MAX).await);

    let mut broker = Broker::idle_leader();
    broker.metadata.append_and_publish(&broker.manager, &[registration(OTHER, 9)]);
    assert!(broker.shrinks_after(BEYOND_LAG_MAX).await);
}

#[tokio::test]
async fn an_idle_follower_checkpoints_a_new_high_watermark() {
    let broker = Broker::with(&topic("t", TOPIC, OTHER));
    let leader = Broker::with(&alone("t", TOPIC));
    append(&leader.manager, P, 0).unwrap();
    leader.store.commit();
    let batch = leader.partition.committed_batch(LeaderEpoch(0), 0).unwrap();
    assert!(broker.becomes_idle());
    for (batches, high_watermark) in [(vec![batch], 0), (vec![], 1)] {
        let end = broker.partition.log().end();
        broker.partition.append_as_follower(LeaderEpoch(0), end, &batches, high_watermark).unwrap();
        assert_eq!(broker.becomes_idle(), high_watermark == 1);
    }
    assert_eq!(open(&broker.store).get(&P).unwrap().recovered_high_watermark(), 1);
}

#[tokio::test]
async fn a_replica_stays_active_until_the_store_accepts_its_checkpoint() {
    let broker = Broker::with(&alone("t", TOPIC));
    append(&broker.manager, P, 0).unwrap();
    broker.store.set_queued_bytes_max(0);
    assert!(!broker.becomes_idle());
    broker.store.set_queued_bytes_max(usize::MAX);
    assert!(broker.becomes_idle());
    assert_eq!(open(&broker.store).get(&P).unwrap().recovered_high_watermark(), 1);
}

#[tokio::test]
async fn a_watcher_or_an_open_transaction_keeps_a_leader_active() {
    let broker = Broker::with(&alone("t", TOPIC));
    assert!(broker.becomes_idle());
    let watcher = broker.partition.watch_high_watermark(LeaderEpoch(0)).unwrap();
    assert!(!broker.becomes_idle());
    drop(watcher);
    assert!(broker.becomes_idle());
    broker.partition.append_as_leader(transactional_batch(1, 0, 0), acks_of_leader(LeaderEpoch(0))).unwrap();
    assert!(!broker.becomes_idle());
}

#[tokio::test]
async fn counts_include_idle_replicas_and_follow_their_changes() {
    let mut broker = Broker::idle_leader();
    let one = ReplicaCounts { replicas: 1, ..ReplicaCounts::default() };
    assert_eq!(broker.manager.counts(), ReplicaCounts { leaders: 1, ..one });
    broker.metadata.append_and_publish(&broker.manager, &[change_of(1, OTHER)]);
    assert!(broker.becomes_idle());
    assert_eq!(broker.manager.counts(), one);
    broker.partition.store_failed();
    assert!(!broker.becomes_idle());
    assert_eq!(broker.manager.counts(), ReplicaCounts { offline: 1, ..one });

    let mut broker = Broker::idle_leader();
    broker.metadata.append_and_publish(&broker.manager, &[MetadataRecord::RemoveTopic { topic_id: TOPIC }]);
    assert_eq!(broker.manager.context.activity.snapshot(), (vec![], ReplicaCounts::default()));
}

#[tokio::test]
async fn the_total_of_producer_memory_follows_appends_restarts_and_deletions() {
    let broker = Broker::with(&alone("t", TOPIC));
    let directory = broker.manager.directory();
    broker.partition.append_as_leader(transactional_batch(1, 0, 0), acks_of_leader(LeaderEpoch(0))).unwrap();
    assert_eq!(directory.producer_usage(), broker.partition.log().producer_usage());
    broker.store.commit();
    assert_eq!(open(&broker.store).producer_usage().entries, 1);
    directory.delete(&P).unwrap();
    broker.store.commit();
    assert_eq!(directory.producer_usage().bytes, 0);
}

#[tokio::test]
async fn retention_takes_idle_replicas_in_turn_unless_they_are_written_or_the_metadata_changes() {
    for (event, expected) in [("none", 1), ("append", 2), ("metadata", 2)] {
        let mut broker = Broker::with(&[alone("t", TOPIC), alone("u", OTHER_TOPIC)].concat());
        let manager = broker.manager.clone();
        let retention = &manager.maintenance.retention;
        retention.rotation.lock().slice_replicas = 1;
        let append_to_both = || [P, Q].map(|id| append(&manager, id, 0).unwrap());
        let expired =
            || [P, Q].iter().filter(|id| manager.partition(**id).unwrap().log().offsets().log_start > 0).count();
        append_to_both();
        assert!(broker.becomes_idle());
        retention.retain();
        broker.clock.advance(Duration::from_hours(8 * 24));
        match event {
            "append" => _ = append_to_both(),
            "metadata" => broker.metadata.append_and_publish(&manager, &[registration(OTHER, 9)]),
            _ => {}
        }
        retention.retain();
        assert_eq!(expired(), expected, "{event}");
        retention.retain();
        assert_eq!(expired(), 2, "{event}");
    }
}
