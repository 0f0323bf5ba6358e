//! Tests a broker with two log directories: placement, failures, and moves that are interrupted.
//!
//! A replica is *rebuilt* if it starts empty in another directory, and *suspended* while a move
//! waits for the controller. A *duplicate* is a second log of one partition. A *stamp* identifies
//! the newest metadata that a directory has seen.

use super::*;
use crate::Role;
use crate::testing::*;
use futures_util::FutureExt;
use rookery_base::mutation::{Mutation, plant};
use rookery_peer::{AddressBook, PeerConfig, PeerEvents};
use rookery_protocol::batch::{RecordBatchBuilder, TransactionMarker};
use rookery_raft::controller::directory_control::AssignmentKind;
use rookery_raft::history::Stamp;
use rookery_raft::ids::TermId;
use rookery_raft::record::{Directory, DirectoryState, MetadataRecord, PartitionChange};
use rookery_storage::memory_store::Fault;
use rookery_storage::{IoBudget, IoClass, LogCopy, LogStore, MarkerRules, MemoryStore, ReadLimit};

const A: DirectoryId = DirectoryId(uuid::Uuid::from_u128(101));
const B: DirectoryId = DirectoryId(uuid::Uuid::from_u128(102));

struct Broker {
    stores: [Arc<MemoryStore>; 2],
    clock: Arc<TestClock>,
    metadata: Log,
    manager: Arc<ReplicaManager>,
}

impl Broker {
    fn new() -> Self {
        rookery_storage::inline::turn_on();
        Self::start([A, B].map(|id| MemoryStore::new(id, ClusterId::NONE, Arc::new(|| Duration::ZERO))), Log::new())
    }

    fn start(stores: [Arc<MemoryStore>; 2], mut metadata: Log) -> Self {
        let pool = PeerPool::new(
            identity(ME),
            AddressBook::new(),
            PeerConfig::default(),
            PeerEvents::new(),
            Arc::new(|| 0.5),
            None,
        );
        let clock = Arc::new(TestClock::default());
        let others = vec![Ok(open(&stores[1]))];
        let manager =
            ReplicaManager::with_directories(manager_config(ME), open(&stores[0]), others, clock.clone(), pool, 1);
        manager.logs.stores.iter().for_each(|store| manager.set_space_of(store, DiskSpace::Ample, 1 << 30));
        let epoch = BrokerEpoch(metadata.0.offset.0 + 1);
        metadata.register(&manager, epoch.0);
        let directories = [A, B].map(|id| Directory { id, state: DirectoryState::Online }).to_vec();
        metadata.append_and_publish(&manager, &[MetadataRecord::BrokerDirectories { id: ME, epoch, directories }]);
        Self { stores, clock, metadata, manager }
    }

    fn after_power_loss(&self) -> Self {
        Self::start(self.stores.each_ref().map(|store| store.durable_copy()), Log(self.metadata.0.clone()))
    }

    fn create(&mut self, mut records: Vec<MetadataRecord>) {
        let MetadataRecord::Partition { registration, .. } = &mut records[1] else { unreachable!() };
        registration.directories[0] = A;
        self.metadata.append_and_publish(&self.manager, &records);
    }

    fn change(&mut self, id: TopicIdPartition, edit: impl FnOnce(&mut PartitionChange)) {
        let old = self.metadata.0.partition(id).unwrap();
        let mut change = PartitionChange::new(id.topic_id, id.partition, old.partition_epoch.next());
        change.leader_epoch = Some(old.leader_epoch.next());
        change.directories = Some(old.directories.clone());
        edit(&mut change);
        self.metadata.append_and_publish(&self.manager, &[MetadataRecord::PartitionChange(change)]);
    }

    /// Grants the pending assignments, as the controller does.
    fn assign(&mut self) -> Vec<(DirectoryId, AssignmentKind)> {
        let (_, assignments) = self.manager.directory_assignments();
        for assignment in &assignments {
            self.change(assignment.partition, |change| {
                assert_eq!(change.partition_epoch, assignment.partition_epoch.next());
                change.directories.as_mut().unwrap()[0] = assignment.directory;
            });
        }
        assignments.iter().map(|assignment| (assignment.directory, assignment.kind)).collect()
    }

    fn commit(&self) {
        for store in &self.stores {
            store.commit();
        }
    }

    /// Runs the periodic work, and counts the logs in each store, unfinished copies included.
    fn tick(&self) -> [usize; 2] {
        self.manager.reconciler.check_store();
        self.commit();
        self.stores.each_ref().map(|store| store.durable_copy().partitions().unwrap().len())
    }

    /// Makes the store with this index fail, and lets the broker notice.
    fn fail(&self, store: usize) {
        self.stores[store].inject(Fault::FsyncFails { kept: 0 });
        // Any write reveals the fault.
        let other = TopicIdPartition { partition: 9, ..P };
        self.manager.logs.stores[store].logs().get_or_create(other, self.replica().log().class()).unwrap();
        self.commit();
        self.tick();
    }

    fn reopen(&self, store: usize) {
        self.stores[store].reopen().unwrap();
        self.manager.store_reopened(open(&self.stores[store])).unwrap();
    }

    fn replica(&self) -> Arc<Partition> {
        self.manager.partition(P).unwrap()
    }

    /// Appends an aborted transaction and `bytes` of records, if the replica leads.
    fn write(&self, bytes: usize) -> bool {
        let replica = self.replica();
        let producer = replica.log().offsets().log_end;
        let how = || acks_of_leader(LeaderEpoch::NONE);
        if replica.append_as_leader(transactional_batch(producer, 0, 0), how()).is_err() {
            return false;
        }
        let mut batch = RecordBatchBuilder::new();
        batch.push(producer, None, Some(&vec![7; bytes]), &[]);
        replica.append_as_leader(batch.build().unwrap().into_bytes(), how()).unwrap();
        let marker = TransactionMarker::new(producer, 0, 0, false);
        replica.append_marker(marker, MarkerRules::default(), replica.role().1).unwrap();
        self.stores[usize::from(replica.log().directory_id() == B)].commit();
        true
    }

    /// All that a move must preserve.
    fn contents(&self) -> impl PartialEq + use<> {
        let log = self.replica().log();
        let offsets = log.offsets();
        let store = &self.stores[usize::from(log.directory_id() == B)];
        let id = store.partitions().unwrap()[0].id;
        (
            log.read(offsets.log_start, offsets.log_end, ReadLimit { max_bytes: usize::MAX, at_least_one: true })
                .unwrap(),
            store.read_batches(id, log.class(), 0..i64::MAX, usize::MAX).unwrap().len(),
            store.time_entries(id, 0..i64::MAX, usize::MAX).unwrap(),
            store.aborted_transactions(id, 0..i64::MAX, usize::MAX).unwrap(),
            (offsets, log.end(), log.size_bytes(), log.producers().producers().len()),
        )
    }
}

/// Moves `P` to `B` under writes and a deletion, and calls `visit` after each event. Returns the
/// number of events.
async fn run_move(broker: &mut Broker, mut visit: impl FnMut(&mut Broker, usize)) -> usize {
    broker.create(alone("t", TOPIC));
    (0..3).for_each(|_| assert!(broker.write(600_000)));
    let manager = broker.manager.clone();
    manager.move_log(P, B);
    let mut moving = Box::pin(manager.maintenance.mover.run());
    let mut expected = broker.contents();
    for event in 0..500 {
        match event % 5 {
            0 => {
                tokio::time::advance(Duration::from_secs(1)).await;
                assert!(moving.as_mut().now_or_never().is_none());
            }
            1 => {
                if event == 11 {
                    broker.replica().delete_records(3, Default::default()).unwrap();
                }
                if broker.write(100) {
                    expected = broker.contents();
                }
            }
            2 => broker.commit(),
            3 => drop(broker.assign()),
            _ => drop(broker.tick()),
        }
        visit(broker, event);
        assert!(broker.contents() == expected, "after event {event}");
        if manager.future_log(P).is_none() {
            return event;
        }
    }
    panic!("the move does not end");
}

#[tokio::test(start_paused = true)]
async fn a_power_loss_at_any_step_of_a_move_leaves_one_complete_log() {
    let mut broker = Broker::new();
    let mut outcomes = Vec::new();
    run_move(&mut broker, |broker, event| {
        let restarted = broker.after_power_loss();
        assert!(restarted.contents() == broker.contents(), "after event {event}");
        outcomes.push((restarted.manager.logs.all().len(), restarted.tick()));
    })
    .await;
    outcomes.dedup();
    // The logs found at the restart, and those in each store after its cleanup.
    assert_eq!(outcomes, [(1, [1, 0]), (2, [1, 0]), (2, [0, 1]), (1, [0, 1])]);
    assert!(broker.write(1));
}

#[tokio::test(start_paused = true)]
async fn a_move_survives_a_store_failure_or_a_partition_change_at_any_step() {
    for faulty_event in 0..run_move(&mut Broker::new(), |_, _| ()).await {
        for failing in [Some(0), Some(1), None] {
            let mut broker = Broker::new();
            run_move(&mut broker, |broker, event| match failing {
                _ if event != faulty_event => {}
                Some(store) => {
                    broker.fail(store);
                    broker.reopen(store);
                    if broker.metadata.0.partition(P).unwrap().directories[0] == [A, B][store] {
                        broker.change(P, |_| ());
                    }
                }
                None => broker.change(P, |change| change.leader_epoch = None),
            })
            .await;
            assert_eq!((broker.tick(), broker.write(1)), ([0, 1], true), "{failing:?} at {faulty_event}");
        }
    }
}

/// A broker with 2 MB to move, and the budget of its second device.
fn with_second_device() -> (Broker, IoBudget) {
    let mut broker = Broker::new();
    let budget = IoBudget::for_disk();
    broker.stores[1].set_io_budget(budget.clone());
    broker.create(alone("t", TOPIC));
    (0..100).for_each(|_| assert!(broker.write(20_000)));
    (broker, budget)
}

#[tokio::test]
async fn a_refused_step_of_a_move_does_not_hide_the_commits_of_producers() {
    let (broker, budget) = with_second_device();
    let mut copy = LogCopy::begin(broker.replica().log(), broker.stores[1].clone()).unwrap();
    broker.fail(1);
    assert!(copy.step(1 << 20).is_err());
    budget.commit(4096, || ());
    assert!(budget.step_bytes(IoClass::Scrub, 1 << 20) < 1 << 20, "background work yields to the producer");
}

#[tokio::test(start_paused = true)]
async fn a_move_to_a_busy_device_takes_large_steps() {
    let (broker, budget) = with_second_device();
    broker.manager.move_log(P, B);
    let mut moving = Box::pin(broker.manager.maintenance.mover.run());
    let first_step = (0..10).find_map(|_| {
        budget.commit(4096, || ());
        assert!(moving.as_mut().now_or_never().is_none());
        broker.commit();
        Some(broker.manager.future_log(P).unwrap().bytes).filter(|bytes| *bytes > 0)
    });
    assert!(first_step > Some(500_000), "{first_step:?}");
}

#[tokio::test]
async fn a_copy_that_lacks_an_append_or_a_truncation_is_never_sealed() {
    let mut broker = Broker::new();
    broker.create(alone("t", TOPIC));
    broker.write(1);
    let log = broker.replica().log();
    let mut copy = LogCopy::begin(log.clone(), broker.stores[1].clone()).unwrap();
    assert_eq!(copy.step(1 << 20), Ok(true));
    append(&broker.manager, P, 0).unwrap();
    broker.commit();
    assert!(copy.seal().is_err());
    assert_eq!(copy.step(1 << 20), Ok(true));
    log.truncate_to(3, log.end(), 0).unwrap();
    append(&broker.manager, P, 0).unwrap();
    broker.commit();
    assert!(copy.step(1 << 20).is_err() && copy.seal().is_err());
    drop(copy);
    assert_eq!(broker.tick(), [1, 0]);
}

#[tokio::test]
async fn a_full_or_failed_directory_affects_only_its_replicas() {
    let mut broker = Broker::new();
    broker.create(alone("t", TOPIC));
    broker.create(alone("u", OTHER_TOPIC));
    assert!(broker.manager.partition(Q).is_none(), "the metadata does not name its directory yet");
    assert_eq!(broker.assign(), [(B, AssignmentKind::Placed)]);
    broker.manager.set_space_of(broker.manager.logs.first(), DiskSpace::Low, 0);
    assert_eq!([P, Q].map(|id| append(&broker.manager, id, -1)), [Err(ReplicaError::ShortOfSpace), Ok(0)]);
    broker.fail(0);
    assert_eq!([P, Q].map(|id| append(&broker.manager, id, -1)), [Err(ReplicaError::NotLeaderOrFollower), Ok(1)]);
}

fn lead_elsewhere(change: &mut PartitionChange) {
    change.leader = Some(OTHER);
    change.isr = Some([OTHER].into_iter().collect());
}

#[tokio::test(start_paused = true)]
async fn a_replica_is_rebuilt_only_from_a_leader_and_its_old_log_never_returns() {
    let mut broker = Broker::new();
    broker.create(topic("t", TOPIC, ME));
    broker.write(1);
    broker.fail(0);
    broker.clock.advance(Duration::from_secs(60));
    assert_eq!((broker.tick(), broker.assign()), ([1, 0], vec![]), "it is still in the ISR");
    broker.change(P, |change| {
        change.leader = Some(NodeId::NONE);
        change.isr = Some(Default::default());
    });
    assert_eq!((broker.tick(), broker.assign()), ([1, 0], vec![]), "it may be the last copy");
    broker.change(P, lead_elsewhere);
    assert_eq!(broker.after_power_loss().replica().log().offsets().log_end, 3);
    broker.reopen(0);
    assert_eq!(broker.replica().role().0, Role::Offline, "the request can still take effect");
    assert_eq!(broker.assign(), [(B, AssignmentKind::Rebuilt)], "the new log may lack records");
    assert_eq!(broker.tick(), [1, 1]);
    let mut broker = broker.after_power_loss();
    assert_eq!(broker.replica().log().directory_id(), B);
    broker.change(P, |change| change.isr = Some([ME, OTHER].into_iter().collect()));
    assert_eq!(broker.tick(), [1, 1], "records above the stored high watermark may be acknowledged");
    tokio::time::timeout(Duration::from_secs(1), broker.manager.maintenance.diverged.run()).await.unwrap_err();
    assert_eq!((broker.tick(), broker.stores[0].saved_tails().unwrap().batches(P).len()), ([0, 1], 3));
}

#[tokio::test]
async fn a_damaged_log_is_replaced_in_its_directory() {
    let mut broker = Broker::new();
    broker.create(alone("u", OTHER_TOPIC));
    broker.create(topic("t", TOPIC, ME));
    broker.assign();
    broker.write(1);
    broker.replica().mark_failed("test");
    assert_eq!(broker.manager.unreported_logs().lost, [P]);
    broker.change(P, |change| {
        lead_elsewhere(change);
        change.directories.as_mut().unwrap()[0] = DirectoryId::LOST;
    });
    let failed = broker.replica().log();
    assert_eq!(broker.manager.reconciler.delete_retired(&failed, retired::Proof::Replicated(failed.end())), Ok(true));
    assert!(broker.manager.unreported_logs().is_empty());
    assert_eq!(broker.assign(), [(B, AssignmentKind::Rebuilt)]);
    assert!(matches!(broker.replica().role().0, Role::Follower(_)));
    assert_eq!((broker.replica().log().offsets().log_end, broker.tick()), (0, [1, 1]));
}

#[tokio::test]
async fn a_failed_last_copy_requests_its_directory_again() {
    let mut broker = Broker::new();
    broker.create(topic("t", TOPIC, ME));
    broker.write(1);
    broker.replica().mark_failed("test");
    broker.change(P, |change| {
        change.leader = Some(NodeId::NONE);
        change.isr = Some(Default::default());
        change.directories.as_mut().unwrap()[0] = DirectoryId::LOST;
    });
    broker.manager.maintenance.repair.run_round(&mut Default::default()).await;
    assert_eq!(broker.assign(), [(A, AssignmentKind::Rebuilt)]);
    assert!(broker.replica().log_report().unwrap().log.is_some());
    assert_eq!(broker.replica().log().offsets().log_end, 3);
}

#[tokio::test(start_paused = true)]
async fn recovered_metadata_that_lacks_a_move_finds_the_log() {
    let mut broker = Broker::new();
    let mut before = None;
    run_move(&mut broker, |broker, _| {
        before.get_or_insert(broker.metadata.0.clone());
    })
    .await;
    broker.metadata.0 = before.unwrap();
    let mut recovered = broker.after_power_loss();
    assert_eq!(recovered.tick(), [0, 1]);
    assert_eq!(recovered.assign(), [(B, AssignmentKind::Placed)]);
    assert!(recovered.contents() == broker.contents());
}

#[tokio::test(start_paused = true)]
async fn a_complete_log_that_returns_is_kept_and_preferred_to_a_partial_rebuild() {
    let mut broker = Broker::new();
    broker.create(topic("t", TOPIC, ME));
    broker.write(1);
    let old = broker.replica().log();
    let first = old.read(0, 1, ReadLimit { max_bytes: 0, at_least_one: true }).unwrap().batches.remove(0);
    old.checkpoint(3).unwrap();
    broker.commit();
    broker.fail(0);
    broker.clock.advance(Duration::from_secs(60));
    broker.change(P, lead_elsewhere);
    broker.assign();
    let rebuilt = broker.replica().log();
    rebuilt.append_as_follower(first, rebuilt.end(), 0).unwrap();
    broker.reopen(0);
    broker.change(P, |change| change.isr = Some([ME, OTHER].into_iter().collect()));
    assert_eq!(broker.tick(), [1, 1], "only the duplicate is complete");
    tokio::time::timeout(Duration::from_secs(1), broker.manager.maintenance.diverged.run()).await.unwrap_err();
    assert_eq!(broker.manager.directory().get(&P).unwrap().held_from(), Some(1));
    broker.change(P, |change| {
        change.leader = Some(NodeId::NONE);
        change.isr = Some(Default::default());
    });
    assert_eq!(broker.assign(), [(A, AssignmentKind::Moved)]);
}

#[tokio::test(start_paused = true)]
async fn a_target_that_hangs_does_not_keep_the_replica_suspended() {
    let mut broker = Broker::new();
    broker.create(alone("t", TOPIC));
    broker.write(1);
    let manager = broker.manager.clone();
    manager.move_log(P, B);
    let mut moving = Box::pin(manager.maintenance.mover.run());
    while !manager.reconciler.is_suspended(P) {
        broker.commit();
        moving.as_mut().now_or_never();
    }
    tokio::time::timeout(Duration::from_secs(60), moving).await.unwrap_err();
    assert_eq!(broker.assign(), [(A, AssignmentKind::Moved)]);
    assert!(broker.write(1));
}

#[tokio::test(start_paused = true)]
async fn a_move_that_waits_or_times_out_is_a_stall_until_it_is_cancelled() {
    for (has_duplicate, cause) in [(true, "an earlier log"), (false, "timed out")] {
        let mut broker = Broker::new();
        broker.create(alone("t", TOPIC));
        broker.write(1);
        let manager = &broker.manager;
        if has_duplicate {
            manager.logs.stores[1].logs().get_or_create(P, broker.replica().log().class()).unwrap();
        }
        let run_for = |seconds| tokio::time::timeout(Duration::from_secs(seconds), manager.maintenance.mover.run());
        manager.move_log(P, B);
        run_for(150).await.unwrap_err();
        let stalls = manager.stalls().list();
        assert!(stalls.iter().any(|it| it.work.partition == Some(P) && it.cause.contains(cause)), "{stalls:?}");
        manager.move_log(P, A);
        run_for(1).await.unwrap_err();
        assert_eq!(manager.stalls().list(), []);
    }
}

#[tokio::test(start_paused = true)]
async fn a_move_returns_to_its_source_if_the_target_hangs_before_the_assignment() {
    rookery_storage::inline::turn_on();
    let start = tokio::time::Instant::now();
    let stores = [A, B].map(|id| MemoryStore::new(id, ClusterId::NONE, Arc::new(move || start.elapsed())));
    let mut broker = Broker::start(stores, Log::new());
    broker.create(alone("t", TOPIC));
    broker.write(1);
    let manager = broker.manager.clone();
    manager.move_log(P, B);
    let mut moving = Box::pin(manager.maintenance.mover.run());
    while manager.directory_assignments().1.is_empty() {
        broker.commit();
        moving.as_mut().now_or_never();
    }
    broker.stores[0].commit();
    let stamp = Stamp { term_id: TermId(1), offset: broker.metadata.0.offset };
    manager.logs.stores[1].logs().stamp().advance(stamp).unwrap();
    tokio::time::advance(log_mover::SUSPENDED_MAX).await;
    manager.reconciler.check_store();
    assert_eq!(broker.assign(), [(A, AssignmentKind::Moved)]);
    assert!(broker.write(1));
}

#[tokio::test]
async fn a_new_replica_is_placed_although_the_directory_that_the_controller_chose_fails() {
    let mut broker = Broker::new();
    broker.create(alone("t", TOPIC));
    broker.create(alone("u", OTHER_TOPIC));
    broker.commit();
    broker.fail(0);
    broker.change(TopicIdPartition { topic_id: OTHER_TOPIC, ..P }, |_| ());
    assert_eq!(broker.assign(), [(B, AssignmentKind::Placed)]);
}

#[tokio::test]
async fn an_assignment_reports_only_a_stamp_that_its_target_has_synced() {
    let mut broker = Broker::new();
    broker.create(alone("t", TOPIC));
    broker.create(alone("u", OTHER_TOPIC));
    let requested_at = broker.metadata.0.offset;
    broker.change(P, |_| ());
    let offset = broker.metadata.0.offset;
    broker.manager.logs.stores[1].logs().stamp().advance(Stamp { term_id: TermId(1), offset }).unwrap();
    for synced in [None, Some(offset)] {
        let assignment = broker.manager.directory_assignments().1[0];
        assert_eq!((assignment.requested_at, assignment.synced), (requested_at, synced));
        broker.commit();
    }
}

#[tokio::test]
async fn a_full_directory_costs_leadership_only_while_it_is_online_and_has_logs() {
    let mut broker = Broker::new();
    broker.create(alone("t", TOPIC));
    for (store, expected) in [(1, false), (0, true)] {
        broker.manager.set_space_of(&broker.manager.logs.stores[store], DiskSpace::Low, 0);
        assert_eq!(broker.manager.has_full_directory(), expected);
    }
    broker.fail(0);
    assert!(!broker.manager.has_full_directory());
}

#[test]
#[should_panic(expected = "the new log may lack records")]
fn a_rebuild_that_counts_as_a_move_is_caught() {
    let _planted = plant(Mutation::RebuildCountsAsMove);
    a_replica_is_rebuilt_only_from_a_leader_and_its_old_log_never_returns();
}

#[test]
#[should_panic(expected = "only the duplicate is complete")]
fn the_deletion_of_an_uncovered_duplicate_is_caught() {
    let _planted = plant(Mutation::DeleteUncoveredDuplicate);
    a_complete_log_that_returns_is_kept_and_preferred_to_a_partial_rebuild();
}
