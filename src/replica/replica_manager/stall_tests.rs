//! Tests *stalls*: work on replicas that keeps failing is reported with its cause, until it
//! succeeds.

use super::*;
use crate::KIND_FETCH;
use crate::error::CORRUPT_MESSAGE;
use crate::leader::catch_up_watch::CatchUpWatch;
use crate::message::{FetchPartition, FetchedPartition, ReplicaFetchResponse};
use crate::testing::*;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rookery_base::stalls::SHOWN_AFTER;
use rookery_peer::{AddressBook, Carrier, Lane, PeerError, PeerEvents, ProbeOutcome};
use rookery_raft::controller::{AlterPartitionRequest, ControllerError};
use rookery_raft::image::config_def::{FOLLOWER_THROTTLED_RATE, FOLLOWER_THROTTLED_REPLICAS};
use rookery_raft::record::{ConfigResource, MetadataRecord};
use tokio::time::sleep;

const TICK: Duration = Duration::from_millis(500);

fn causes(manager: &ReplicaManager) -> Vec<String> {
    manager.stalls().list().into_iter().map(|stall| format!("{}: {}", stall.work.action, stall.cause)).collect()
}

fn config(resource: ConfigResource, name: &str, value: &str) -> MetadataRecord {
    MetadataRecord::Config { resource, name: name.into(), value: Some(value.into()) }
}

/// The other broker's fetch at `offset`.
fn fetch(manager: &ReplicaManager, offset: i64) {
    let position = FetchPartition {
        id: P,
        leader_epoch: LeaderEpoch(0),
        fetch_offset: offset,
        synced: offset,
        last_fetched_epoch: LeaderEpoch(0),
        log_start: 0,
        max_bytes: 1,
    };
    manager.partition(P).unwrap().follower_fetch(OTHER, BrokerEpoch(2), &position).unwrap();
}

/// A leader with 100 records. The other broker is running, and outside the ISR.
fn leader_without_followers() -> (Arc<ReplicaManager>, Log) {
    let (store, mut log) = (store(), Log::new());
    let clock = Arc::new(TokioClock(tokio::time::Instant::now()));
    let manager = start_with_clock(&store, clock);
    log.register(&manager, 1);
    log.append_and_publish(&manager, &[registration(OTHER, 2)]);
    log.append_and_publish(&manager, &[MetadataRecord::UnfenceBroker { id: OTHER, epoch: BrokerEpoch(2) }]);
    log.append_and_publish(&manager, &alone_of_two("t", TOPIC));
    (0..100).for_each(|_| assert!(append(&manager, P, 0).is_ok()));
    store.commit();
    (manager, log)
}

/// A leader that gives the same response to every fetch; `None` is a failed connection.
#[derive(Default)]
struct MockLeader(Mutex<Option<FetchedPartition>>);

impl Carrier for MockLeader {
    fn call(&self, node: NodeId, _: Lane, kind: u16, _: Bytes) -> BoxFuture<'static, Result<Bytes, PeerError>> {
        let partition = self.0.lock().clone().filter(|_| kind == KIND_FETCH);
        Box::pin(async move {
            sleep(TICK).await;
            let partitions = vec![partition.ok_or(PeerError::Closed(node))?];
            Ok(ReplicaFetchResponse { error: 0, session_id: 1, partitions }.encode().concat().into())
        })
    }

    fn probe(&self, _: NodeId) -> BoxFuture<'static, ProbeOutcome> {
        Box::pin(std::future::pending())
    }
}

struct TokioClock(tokio::time::Instant);

impl Clock for TokioClock {
    fn now(&self) -> Duration {
        self.0.elapsed()
    }

    fn wall_ms(&self) -> i64 {
        0
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_reports_why_it_cannot_replicate_until_it_can() {
    let leader = Arc::new(MockLeader::default());
    let pool = PeerPool::carried_by(identity(ME), AddressBook::new(), PeerEvents::new(), leader.clone());
    let manager = start_as(ME, open(&store()), Arc::new(TokioClock(tokio::time::Instant::now())), pool);
    let mut log = Log::new();
    log.register(&manager, 1);
    log.append_and_publish(&manager, &[registration(OTHER, 2)]);
    log.append_and_publish(&manager, &topic("t", TOPIC, OTHER));
    let response = |error, high_watermark, batches| FetchedPartition {
        id: P,
        error,
        leader_epoch: LeaderEpoch(0),
        high_watermark,
        log_start: 0,
        diverging: None,
        batches,
    };
    let mut damaged = batch(&[1000]).to_vec();
    *damaged.last_mut().unwrap() ^= 1;
    for (response, expected) in [
        (None, Some(format!("fetch from broker {OTHER}: the connection to node {OTHER} closed"))),
        (Some(response(CORRUPT_MESSAGE, -1, vec![])), Some(format!("leader {OTHER} responds with CORRUPT_MESSAGE"))),
        (Some(response(0, 0, vec![])), None),
        (Some(response(0, 1, vec![damaged.into()])), Some(format!("cannot apply the response of leader {OTHER}: "))),
    ] {
        *leader.0.lock() = response;
        sleep(SHOWN_AFTER + 10 * TICK).await;
        let causes = causes(&manager);
        assert_eq!(causes.len(), expected.iter().len(), "{causes:?}");
        assert!(expected.is_none_or(|expected| causes[0].contains(&expected)), "{causes:?}");
    }
    log.append_and_publish(&manager, &[MetadataRecord::RemoveTopic { topic_id: TOPIC }]);
    assert_eq!(manager.stalls().list(), []);
}

#[tokio::test(start_paused = true)]
async fn a_leader_reports_a_replica_without_progress_unless_it_is_throttled() {
    let (manager, mut log) = leader_without_followers();
    let mut watch = CatchUpWatch::new(ME, manager.stalls().clone());
    // Runs the check for longer than the threshold, while the follower fetches at these offsets.
    let mut observe = async |offset_at: fn(i64) -> Option<i64>| {
        for tick in 0..30 {
            if let Some(offset) = offset_at(tick) {
                fetch(&manager, offset);
            }
            watch.check(&manager.table);
            sleep(TICK).await;
        }
        causes(&manager).concat()
    };
    let stalled = |cause| format!("bring broker {OTHER} into the ISR of: {cause}");
    assert_eq!(observe(|_| None).await, stalled("no fetch of it has been accepted"));
    assert_eq!(observe(|tick| Some(1 + tick / 10)).await, "");
    assert_eq!(observe(|_| Some(3)).await, stalled("it stays at offset 3 of 100"));

    log.append_and_publish(&manager, &[config(ConfigResource::topic("t"), FOLLOWER_THROTTLED_REPLICAS, "*")]);
    assert_eq!(observe(|_| Some(3)).await, stalled("it stays at offset 3 of 100"), "no rate is set");
    log.append_and_publish(&manager, &[config(ConfigResource::broker(OTHER), FOLLOWER_THROTTLED_RATE, "0")]);
    assert_eq!(observe(|_| Some(3)).await, stalled("its follower.replication.throttled.rate is 0"));
    log.append_and_publish(&manager, &[config(ConfigResource::broker(OTHER), FOLLOWER_THROTTLED_RATE, "1")]);
    assert_eq!(observe(|_| Some(3)).await, "");
}

/// A controller that gives the same result for every proposal; `None` is a timeout.
#[derive(Default)]
struct MockController(Mutex<Option<Result<(), ControllerError>>>);

impl IsrChannel for MockController {
    fn alter_partitions(
        &self,
        _: AlterPartitionRequest,
    ) -> BoxFuture<'static, Option<Vec<Result<(), ControllerError>>>> {
        Box::pin(std::future::ready(self.0.lock().clone().map(|result| vec![result])))
    }
}

#[tokio::test(start_paused = true)]
async fn a_failing_isr_proposal_is_reported_until_the_controller_accepts_it() {
    let (manager, _) = leader_without_followers();
    let controller = Arc::new(MockController::default());
    let Maintenance { isr, replicas, .. } = &manager.maintenance;
    tokio::spawn(isr.clone().run(ME, || BrokerEpoch(1), replicas.clone(), controller.clone()));
    let ineligible = ControllerError::IneligibleReplica(OTHER, "fenced".into());
    for (result, expected) in [
        (None, Some("change ISRs: no active controller responds")),
        (Some(Err(ControllerError::NotReady("busy".into()))), Some("change ISRs: try again: busy")),
        (Some(Err(ineligible)), Some("change the ISR of: replica 2 is not eligible for the ISR: fenced")),
        (Some(Ok(())), None),
    ] {
        *controller.0.lock() = result;
        manager.stalls().repeat_until_listed(expected.as_slice(), async || fetch(&manager, 100)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn failing_retention_and_log_deletion_are_reported_until_the_store_accepts_them() {
    let (store, mut log) = (store(), Log::new());
    let clock = Arc::new(TestClock::default());
    let manager = start_with_clock(&store, clock.clone());
    log.register(&manager, 1);
    log.append_and_publish(&manager, &[alone("t", TOPIC), alone("deleted", OTHER_TOPIC)].concat());
    log.append_and_publish(&manager, &[config(ConfigResource::topic("t"), "retention.ms", "1")]);
    append(&manager, P, 0).unwrap();
    store.commit();
    store.set_queued_bytes_max(0);
    log.append_and_publish(&manager, &[MetadataRecord::RemoveTopic { topic_id: OTHER_TOPIC }]);
    let retry = async || {
        clock.advance(TICK);
        manager.maintenance.retention.retain();
        manager.retry_unfinished();
    };
    let expected = ["apply retention to: the disk cannot keep up", "delete the log of: the disk cannot keep up"];
    manager.stalls().repeat_until_listed(&expected, &retry).await;
    store.set_queued_bytes_max(usize::MAX);
    manager.stalls().repeat_until_listed(&[], &retry).await;
}

#[tokio::test(start_paused = true)]
async fn failing_space_reclamation_is_reported_until_a_pass_succeeds() {
    use rookery_storage::{LogStore, StorageError};
    let store = store();
    let manager = start_with_clock(&store, Arc::new(TestClock::default()));
    let retry = async || manager.maintenance.retention.reclaim(manager.logs.first());
    store.crash(0);
    let expected = format!("reclaim disk space: {}", StorageError::Closed);
    manager.stalls().repeat_until_listed(&[expected.as_str()], &retry).await;
    store.reopen().unwrap();
    manager.stalls().repeat_until_listed(&[], &retry).await;
}
