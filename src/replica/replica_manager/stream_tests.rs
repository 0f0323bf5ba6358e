//! Tests replication between two brokers while something is slow: mostly a disk read for partition
//! [`P`], which must not delay [`Q`].
//!
//! The *fetch stream* serves replicas that are in sync. The *copy stream* serves those that catch
//! up from the leader's disk.

use super::*;
use crate::ReplicaLane;
use crate::leader::replica_service::Collected;
use crate::message::{COPY_REQUIRED, FetchPartition, ReplicaFetchRequest, ReplicaProgress, SessionTurn};
use crate::replicas::Replicas;
use crate::testing::*;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use rookery_base::mutation::{Mutation, plant};
use rookery_peer::{AddressBook, Carrier, Lane, PeerError, PeerEvents, PeerService, ProbeOutcome, kind};
use rookery_protocol::batch::RecordBatchBuilder;
use rookery_raft::record::MetadataRecord;
use rookery_storage::tail_cache::EvictTail;
use rookery_storage::{IoBudget, LogOffsets, MemoryStore};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use tokio::time::{Instant, sleep};

/// The follower's connections to the leader.
#[derive(Default)]
struct Link {
    lane: ReplicaLane,
    /// The number of requests on the copy stream.
    copies: AtomicUsize,
}

impl Carrier for Link {
    fn call(&self, _: NodeId, _: Lane, kind: u16, body: Bytes) -> BoxFuture<'static, Result<Bytes, PeerError>> {
        self.copies.fetch_add(usize::from(kind == kind::COPY), Ordering::Relaxed);
        let lane = self.lane.clone();
        Box::pin(async move {
            match kind {
                kind::COPY => sleep(Duration::from_millis(10)).await,
                _ => tokio::task::yield_now().await,
            }
            Ok(lane.call(peer(OTHER), kind, body).await?.concat().into())
        })
    }

    fn probe(&self, _: NodeId) -> BoxFuture<'static, ProbeOutcome> {
        Box::pin(std::future::pending())
    }
}

struct Pair {
    leader: Arc<ReplicaManager>,
    follower: Arc<ReplicaManager>,
    follower_clock: Arc<TestClock>,
    /// The stores of the leader and of the follower.
    stores: [Arc<MemoryStore>; 2],
    link: Arc<Link>,
}

impl Pair {
    /// The leader has three records of [`P`] on disk. Nothing replicates until a test awaits.
    fn new(topic_of_p: Vec<MetadataRecord>) -> Self {
        let stores = [store(), store()];
        let link = Arc::new(Link::default());
        let pool = PeerPool::carried_by(identity(OTHER), AddressBook::new(), PeerEvents::new(), link.clone());
        let follower_clock = Arc::new(TestClock::default());
        let leader = start(&stores[0]);
        let follower = start_as(OTHER, open(&stores[1]), follower_clock.clone(), pool);
        link.lane.open(leader.clone());
        for manager in [&leader, &follower] {
            let mut log = Log::new();
            log.register(manager, 1);
            log.append_and_publish(
                manager,
                &[registration(OTHER, 1), MetadataRecord::UnfenceBroker { id: OTHER, epoch: BrokerEpoch(1) }],
            );
            log.append_and_publish(manager, &topic_of_p);
            log.append_and_publish(manager, &topic("q", OTHER_TOPIC, ME));
        }
        (0..3).for_each(|offset| assert_eq!(append(&leader, P, 0), Ok(offset)));
        stores[0].commit();
        leader.partition(P).unwrap().log().evict_tail(i64::MAX);
        Self { leader, follower, follower_clock, stores, link }
    }

    async fn until(&self, condition: impl Fn() -> bool) {
        let started = Instant::now();
        while !condition() {
            assert!(started.elapsed() < Duration::from_secs(30), "{:?}", self.copy());
            sleep(Duration::from_millis(1)).await;
            self.follower_clock.advance(Duration::from_millis(1));
            for store in &self.stores {
                store.commit();
            }
        }
    }

    /// Blocks the next read of `store`, and commits a record of [`Q`] meanwhile. The read continues
    /// when the returned sender is dropped.
    async fn commit_during_read(&self, store: &MemoryStore) -> mpsc::Sender<()> {
        let (begin, begun) = mpsc::channel();
        let (end, ended) = mpsc::channel();
        store.before_next_read(move || {
            begin.send(()).unwrap();
            let _dropped = ended.recv();
        });
        self.until(|| begun.try_recv().is_ok()).await;
        append(&self.leader, Q, 0).unwrap();
        self.until(|| self.leader.partition(Q).unwrap().high_watermark() == 1).await;
        end
    }

    /// Appends several large responses' worth of records to [`Q`].
    fn append_large(&self) {
        let mut batch = RecordBatchBuilder::new();
        batch.push(1000, None, Some(&vec![7; 600_000]), &[]);
        let batch = batch.build().unwrap().into_bytes();
        let led = self.leader.partition(Q).unwrap();
        for _ in 0..12 {
            led.append_as_leader(batch.clone(), acks_of_leader(LeaderEpoch(0))).unwrap();
        }
    }

    /// The offsets of the follower's log of [`P`].
    fn copy(&self) -> LogOffsets {
        self.follower.partition(P).unwrap().log().offsets()
    }

    fn has_used_copy_stream(&self) -> bool {
        self.link.copies.load(Ordering::Relaxed) > 0
    }
}

#[tokio::test]
async fn a_copy_does_not_delay_in_sync_partitions() {
    let pair = Pair::new(alone_of_two("p", TOPIC));
    let read = pair.commit_during_read(&pair.stores[0]).await;
    assert_eq!(pair.copy().log_end, 0);
    drop(read);
    pair.until(|| pair.leader.partition(P).unwrap().pending_proposal().is_some()).await;
    assert!(pair.has_used_copy_stream());
}

#[tokio::test]
async fn a_disk_with_producers_grants_one_copy_turn_at_a_time() {
    let budget = IoBudget::for_disk();
    assert!(budget.copy_turn().await.is_none());
    budget.commit(4096, || ());
    let mut first = budget.copy_turn().await.unwrap();
    let mut second = std::pin::pin!(budget.copy_turn());
    assert!(second.as_mut().now_or_never().is_none());
    first.admit_next();
    assert!(second.now_or_never().flatten().is_some());
}

type Hook = Box<dyn FnOnce() + Send>;

/// Runs a hook at the next lookup of [`Q`], which a response reads after [`P`].
struct HookedLookup(Arc<ReplicaManager>, parking_lot::Mutex<Option<Hook>>);

impl Replicas for HookedLookup {
    fn replica(&self, id: TopicIdPartition) -> Option<Arc<Partition>> {
        let hook = self.1.lock().take_if(|_| id == Q);
        hook.into_iter().for_each(|hook| hook());
        self.0.replica(id)
    }
}

#[tokio::test]
async fn a_follower_that_catches_up_does_not_wait_for_its_queued_copy() {
    for is_during_read in [false, true] {
        let pair = Pair::new(alone_of_two("p", TOPIC));
        append(&pair.leader, P, 0).unwrap();
        let replicas = Arc::new(HookedLookup(pair.leader.clone(), None.into()));
        let context = pair.leader.context.clone();
        let service =
            Arc::new(ReplicaService::new(ClusterId::NONE, context, replicas.clone(), 1, (Duration::ZERO, 999)));
        let (leader_epoch, broker_epoch) = (LeaderEpoch(0), BrokerEpoch(1));
        let of_p = FetchPartition {
            id: P,
            leader_epoch,
            fetch_offset: 4,
            synced: 0,
            last_fetched_epoch: leader_epoch,
            log_start: 0,
            max_bytes: 999,
        };
        let of_q = FetchPartition { id: Q, fetch_offset: 0, last_fetched_epoch: LeaderEpoch::NONE, ..of_p };
        let request = ReplicaFetchRequest {
            cluster: ClusterId::NONE,
            broker: OTHER,
            broker_epoch,
            session: SessionTurn::default(),
            max_wait_ms: 0,
            max_bytes: 999,
            changed: vec![of_p, of_q],
            forgotten: Vec::new(),
        };
        let slot = service.begin(&request, &Default::default()).unwrap();
        let response = || match service.collect(&slot, 999, true, true) {
            Collected::Ready(all) => {
                Vec::from_iter(all.iter().filter(|it| it.id == P).map(|it| (it.error, it.batches.len())))
            }
            other => panic!("{other:?}"),
        };
        append(&pair.leader, P, 0).unwrap();
        pair.stores[0].commit();
        pair.leader.partition(P).unwrap().log().evict_tail(i64::MAX);

        let session = SessionTurn { id: slot.session_id(), epoch: 0 };
        let synced = [(P, leader_epoch, 4)].into_iter().collect();
        let progress = ReplicaProgress { broker: OTHER, broker_epoch, session, synced };
        let leader = service.clone();
        let catch_up = move || leader.progress(&progress).unwrap();
        if is_during_read {
            *replicas.1.lock() = Some(Box::new(catch_up));
            assert_eq!(response(), [(COPY_REQUIRED, 0)]);
        } else {
            assert_eq!(response(), [(COPY_REQUIRED, 0)]);
            assert_eq!(response(), []);
            catch_up();
        }
        assert_eq!(response(), [(0, 1)], "during the read: {is_during_read}");
    }
}

#[tokio::test]
async fn the_fetch_stream_serves_an_urgent_replica_from_the_cache() {
    let pair = Pair::new(alone_of_two("p", TOPIC));
    let log = pair.leader.partition(P).unwrap().log();
    log.advance_log_start(3, Default::default()).unwrap();
    append(&pair.leader, P, 0).unwrap();
    pair.until(|| pair.copy().log_end == 4).await;
    assert!(!pair.has_used_copy_stream());
}

#[tokio::test]
async fn the_fetch_stream_serves_in_sync_replicas() {
    let pair = Pair::new(topic("p", TOPIC, ME));
    pair.until(|| pair.copy().synced_end == 3).await;
    assert!(!pair.has_used_copy_stream());
}

#[tokio::test(start_paused = true)]
async fn a_follower_fetches_one_large_response_ahead_of_its_disk() {
    let pair = Pair::new(topic("p", TOPIC, ME));
    pair.append_large();
    let followed = || pair.follower.partition(Q).unwrap().log().offsets();
    sleep(Duration::from_millis(100)).await;
    assert_eq!((followed().log_end, followed().synced_end), (4, 0), "responses of 1 MiB and 2 MiB");
    sleep(Duration::from_millis(200)).await;
    assert_eq!(followed().log_end, 10, "a hung disk does not stop the stream");
    pair.until(|| followed().synced_end == 12).await;
}

#[tokio::test(start_paused = true)]
async fn a_copy_proceeds_while_the_next_fetch_waits_for_the_disk() {
    let pair = Pair::new(alone_of_two("p", TOPIC));
    pair.append_large();
    sleep(Duration::from_millis(100)).await;
    assert_eq!(pair.follower.partition(Q).unwrap().log().offsets().log_end, 4, "the third fetch waits");
    assert_eq!(pair.copy().log_end, 3);
}

#[tokio::test]
async fn a_log_start_delays_only_its_delete_records_request() {
    let pair = Pair::new(topic("p", TOPIC, ME));
    pair.until(|| pair.leader.partition(P).unwrap().high_watermark() == 3).await;
    let leader = pair.leader.clone();
    let deletion = tokio::spawn(async move { leader.delete_records(vec![(P, 2)], Duration::from_secs(60)).await });
    let read = pair.commit_during_read(&pair.stores[1]).await;
    assert!(!deletion.is_finished());
    drop(read);
    pair.until(|| deletion.is_finished()).await;
    assert_eq!(deletion.await.unwrap(), [RecordsDeleted { low_watermark: 2, error: None }]);
    assert_eq!(open(&pair.stores[1].durable_copy()).get(&P).unwrap().offsets().log_start, 2);
}

#[tokio::test]
async fn a_log_start_is_reported_once_it_is_on_disk() {
    let pair = Pair::new(topic("p", TOPIC, ME));
    let follower = pair.follower.partition(P).unwrap();
    pair.until(|| follower.high_watermark() == 3).await;
    let (_, leader_epoch) = follower.role();
    // The writes of an earlier leader's stream, which this stream does not know.
    follower.follow_log_start(leader_epoch, 1, Default::default()).unwrap();
    follower.follow_log_start(leader_epoch, 2, Default::default()).unwrap();
    let reported = || follower.follower_position(leader_epoch).unwrap().log_start;
    assert_eq!(reported(), 0);
    let planted = plant(Mutation::ReportUnsyncedLogStart);
    assert_eq!(reported(), 2);
    drop(planted);
    let deletion = pair.leader.partition(P).unwrap().begin_deletion(2, Default::default()).unwrap();
    pair.until(|| !deletion.is_awaited()).await;
}

/// Holds up the first lookup of a partition, until the test drops the receiver.
struct SlowLookup(Arc<Partition>, parking_lot::Mutex<Option<mpsc::SyncSender<()>>>);

impl Replicas for SlowLookup {
    fn replica(&self, _: TopicIdPartition) -> Option<Arc<Partition>> {
        let gate = self.1.lock().take();
        if let Some(gate) = gate {
            while gate.send(()).is_ok() {}
        }
        Some(self.0.clone())
    }
}

#[tokio::test]
async fn a_slow_fetch_of_a_replaced_session_makes_the_follower_report_its_positions_again() {
    let pair = Pair::new(alone_of_two("p", TOPIC));
    let (gate, waiting) = mpsc::sync_channel(0);
    let replicas = Arc::new(SlowLookup(pair.leader.partition(P).unwrap(), Some(gate).into()));
    let service = ReplicaService::new(ClusterId::NONE, pair.leader.context.clone(), replicas, 1, (Duration::ZERO, 1));
    let fetch = |session, synced: &[i64]| ReplicaFetchRequest {
        cluster: ClusterId::NONE,
        broker: OTHER,
        broker_epoch: BrokerEpoch(1),
        session,
        max_wait_ms: 0,
        max_bytes: 1,
        changed: Vec::from_iter(synced.iter().map(|&synced| FetchPartition {
            id: P,
            leader_epoch: LeaderEpoch(0),
            fetch_offset: 3,
            synced,
            last_fetched_epoch: LeaderEpoch(0),
            log_start: 0,
            max_bytes: 1,
        })),
        forgotten: Vec::new(),
    };
    let id = std::thread::scope(|scope| {
        scope.spawn(|| service.begin(&fetch(SessionTurn::default(), &[2]), &Default::default()).map(drop));
        waiting.recv().unwrap();
        let newer = service.begin(&fetch(SessionTurn::default(), &[3]), &Default::default()).unwrap();
        drop(waiting);
        newer.session_id()
    });
    let next = service.begin(&fetch(SessionTurn { id, epoch: 1 }, &[]), &Default::default());
    assert_eq!(next.err(), Some(ReplicaError::FetchSessionNotFound));
}
