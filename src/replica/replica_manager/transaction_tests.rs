//! Markers, `read_committed` and the gauges on a broker's replicas.

use super::*;
use crate::consumer::fetch_session::{ConsumerFetch, FINAL_EPOCH, FetchSessionCache, INITIAL_EPOCH, ReadSummary};
use crate::testing::*;
use crate::{AppendOutcome, IsolatedRead};
use IsolationLevel::{ReadCommitted, ReadUncommitted};
use futures_util::FutureExt;
use rookery_protocol::batch::{RecordBatchHeader, TransactionMarker};
use rookery_protocol::compression::DecompressionLimits;
use rookery_raft::record::{LeaderRecoveryState, MetadataRecord, PartitionChange};
use rookery_storage::{CheckedAppendError, MarkerRules, MemoryStore, TransactionCheck};

/// The only replica of `t`. It caches no batches, so reads go to the store.
struct Leader {
    store: Arc<MemoryStore>,
    clock: Arc<TestClock>,
    metadata: Log,
    manager: Arc<ReplicaManager>,
    partition: Arc<Partition>,
}

impl Leader {
    fn start() -> Self {
        let store = store();
        let clock = Arc::new(TestClock::default());
        let manager = Wire::default().start(ME, &store, clock.clone());
        let mut metadata = Log::new();
        metadata.register(&manager, 1);
        metadata.append_and_publish(&manager, &alone("t", TOPIC));
        Self { store, clock, metadata, partition: manager.partition(P).unwrap(), manager }
    }

    fn write(&self, producer_id: i64, sequence: i32) {
        let batch = transactional_batch(producer_id, 0, sequence);
        self.partition.append_as_leader(batch, acks_of_leader(LeaderEpoch::NONE)).unwrap();
        self.store.commit();
    }

    /// Queues a marker without committing it.
    fn end(&self, producer_id: i64, committed: bool) -> Result<AppendOutcome, ReplicaError> {
        let marker = TransactionMarker::new(producer_id, 0, 0, committed);
        self.partition.append_marker(marker, MarkerRules::default(), LeaderEpoch(0))
    }

    async fn fetch(
        &self,
        context: &FetchContext,
        isolation: IsolationLevel,
        max_wait: Duration,
    ) -> Option<IsolatedRead> {
        let bounds = FetchBounds { max_wait, min_bytes: 1, max_bytes: 1 << 20 };
        self.manager.fetch(context, bounds, isolation, None).await.reads.pop().map(|read| read.result.unwrap())
    }

    async fn offset(&self, spec: OffsetSpec, isolation: IsolationLevel) -> i64 {
        self.manager.find_offset(P, LeaderEpoch::NONE, spec, isolation).await.unwrap().offset
    }
}

fn sessions() -> FetchSessionCache {
    FetchSessionCache::new(1, usize::MAX, Duration::ZERO)
}

fn full_fetch(sessions: &mut FetchSessionCache, epoch: i32, offset: i64, max_bytes: usize) -> FetchContext {
    let fetch = ConsumerFetch { offset, current_leader_epoch: -1, last_fetched_epoch: -1, max_bytes };
    sessions.begin(anonymous_client(), (0, epoch), vec![(named("t"), fetch)], &[], Duration::ZERO, || 7).unwrap()
}

#[tokio::test]
async fn a_fetch_waits_until_the_marker_is_below_the_high_watermark() {
    let leader = Leader::start();
    leader.write(1, 0);
    let context = full_fetch(&mut sessions(), FINAL_EPOCH, 0, usize::MAX);
    let mut acknowledged = Box::pin(leader.end(1, false).unwrap().acknowledged());
    let mut fetch = Box::pin(leader.fetch(&context, ReadCommitted, Duration::from_hours(1)));
    assert!((&mut fetch).now_or_never().is_none() && (&mut acknowledged).now_or_never().is_none());
    leader.store.commit();
    assert_eq!(acknowledged.await.unwrap().last_offset, 1);
    let result = fetch.await.unwrap();
    assert_eq!((result.read.batches.len(), result.last_stable_offset, result.aborted.len()), (2, 2, 1));
}

#[tokio::test]
async fn a_session_rests_at_the_last_stable_offset_until_its_isolation_level_changes() {
    let leader = Leader::start();
    leader.write(1, 0);
    let mut sessions = sessions();
    let first = full_fetch(&mut sessions, INITIAL_EPOCH, 0, usize::MAX);
    assert_eq!(leader.fetch(&first, ReadCommitted, Duration::ZERO).await.unwrap().read.size, 0);
    first.must_include(0, ReadSummary { high_watermark: 1, log_start: 0, has_records: false, must_report: false }, 0);
    let mut next = |epoch| sessions.begin(anonymous_client(), (7, epoch), vec![], &[], Duration::ZERO, || 7).unwrap();
    assert!(leader.fetch(&next(1), ReadCommitted, Duration::ZERO).await.is_none());
    let result = leader.fetch(&next(2), ReadUncommitted, Duration::ZERO).await.unwrap();
    assert_eq!((result.read.batches.len(), result.last_stable_offset), (1, 0));
}

#[tokio::test]
async fn a_consumer_that_catches_up_gets_each_abort_and_no_read_ahead_beyond_its_bound() {
    let leader = Leader::start();
    for sequence in 0..6 {
        leader.write(1, sequence);
        leader.end(1, sequence == 2).unwrap();
    }
    (0..4).for_each(|sequence| leader.write(2, sequence));
    let fetch = async |offset, isolation| {
        let two_batches = full_fetch(&mut sessions(), FINAL_EPOCH, offset, 160);
        leader.fetch(&two_batches, isolation, Duration::ZERO).await.unwrap()
    };
    let mut aborted = Vec::new();
    for offset in (0..12).step_by(2) {
        aborted.extend(fetch(offset, ReadCommitted).await.aborted.iter().map(|entry| entry.first_offset));
    }
    assert_eq!(aborted, [0, 2, 6, 8, 10]);
    // This reads ahead offsets 11 and 12, of which 12 is in the open transaction.
    assert_eq!(fetch(9, ReadUncommitted).await.read.from_disk.unwrap().next_offset, 11);
    assert_eq!(fetch(11, ReadCommitted).await.read.batches.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_aborted_batch_that_was_read_ahead_is_not_served_once_compaction_removes_its_index_entry() {
    let leader = Leader::start();
    for sequence in 0..3 {
        leader.write(1, sequence);
        leader.end(1, sequence != 1).unwrap();
    }
    leader.store.commit();
    let fetch = async |offset| {
        let two_batches = full_fetch(&mut sessions(), FINAL_EPOCH, offset, 160);
        leader.fetch(&two_batches, ReadCommitted, Duration::ZERO).await.unwrap()
    };
    assert_eq!(fetch(0).await.read.from_disk.unwrap().next_offset, 2);
    // A paused clock advances only after the read-ahead has finished.
    tokio::time::sleep(Duration::from_millis(1)).await;

    let log = leader.partition.log();
    assert_eq!(log.aborted_transactions(2..4).unwrap().len(), 1);
    // The first pass removes the aborted record, and the second its marker.
    for _ in 0..2 {
        let mut pass = leader.partition.begin_cleaning(&EAGER_POLICY, 4096).unwrap().unwrap();
        while !pass.step(1 << 20, DecompressionLimits::of(1 << 20), 0).unwrap().is_done {
            leader.store.commit();
        }
        log.update_compaction_state(|state, _| state.horizon = state.clean_offset).unwrap();
        leader.partition.start_delete_retention(&EAGER_POLICY).unwrap();
        leader.clock.advance(Duration::from_millis(100));
    }
    assert_eq!(log.aborted_transactions(2..4).unwrap(), []);
    assert!(leader.manager.context.config.response_budget.in_use() > 0, "the read-ahead is still held");
    let batches = fetch(2).await.read.batches;
    let mut headers = batches.iter().map(|batch| RecordBatchHeader::parse(batch).unwrap());
    assert_eq!(headers.find(|header| header.records_count > 0).unwrap().base_offset, 4);
}

#[tokio::test]
async fn list_offsets_ends_at_the_last_stable_offset() {
    let leader = Leader::start();
    leader.write(1, 0);
    for (spec, committed, uncommitted) in
        [(OffsetSpec::Latest, 0, 1), (OffsetSpec::Timestamp(0), -1, 0), (OffsetSpec::MaxTimestamp, -1, 0)]
    {
        assert_eq!(leader.offset(spec, ReadCommitted).await, committed, "{spec:?}");
        assert_eq!(leader.offset(spec, ReadUncommitted).await, uncommitted, "{spec:?}");
    }
    leader.write(1, 1);
    leader.partition.delete_records(1, Default::default()).unwrap();
    assert_eq!(leader.offset(OffsetSpec::Latest, ReadCommitted).await, 1, "the log start");
}

#[tokio::test]
async fn a_marker_for_an_earlier_leader_epoch_is_refused() {
    let mut leader = Leader::start();
    leader.metadata.append_and_publish(&leader.manager, &[change_of(1, ME)]);
    assert_eq!(leader.end(1, true).unwrap_err(), ReplicaError::FencedLeaderEpoch);
}

#[tokio::test]
async fn batches_behind_an_unverified_one_wait_for_its_retry_however_often_it_fails() {
    let leader = Leader::start();
    let first = RecordBatchHeader::parse(&transactional_batch(1, 0, 0)).unwrap();
    for _ in 0..10 {
        leader.partition.record_refusal(&first, &ReplicaError::NotEnoughReplicas);
        leader.end(1, true).unwrap();
        let second = leader.partition.append_as_leader(transactional_batch(1, 0, 1), acks_of_leader(LeaderEpoch::NONE));
        assert_eq!(second.unwrap_err(), ReplicaError::NotEnoughReplicas);
    }
    leader.write(1, 0);
    leader.write(1, 1);
}

#[tokio::test]
async fn a_transaction_is_late_five_minutes_after_the_maximum_timeout() {
    let leader = Leader::start();
    let measure =
        || leader.manager.maintenance.open_transactions.measure(leader.partition.oldest_transaction_age().as_slice());
    leader.write(1, 0);
    leader.clock.advance(Duration::from_mins(20));
    assert_eq!(measure(), (Duration::from_mins(20), 0));
    leader.clock.advance(Duration::from_mins(1));
    assert_eq!(measure(), (Duration::from_mins(21), 1));
    leader.manager.heartbeat_acknowledged(leader.clock.now());
    leader.end(1, false).unwrap();
    assert_eq!(measure(), (Duration::ZERO, 0));
}

#[tokio::test]
async fn a_transaction_whose_marker_may_be_lost_does_not_join_the_next_one() {
    use LeaderRecoveryState::{Recovered, Recovering};
    for (election, producer_epoch, is_refused, is_aborted) in [
        (Recovered, 0, false, false),
        (Recovering, 0, true, false),
        (Recovered, 1, true, true),
        (Recovering, 1, true, true),
    ] {
        let mut leader = Leader::start();
        leader.write(1, 0);
        let elected = PartitionChange { leader: Some(ME), recovery_state: Some(election), ..change(1) };
        leader.metadata.append_and_publish(&leader.manager, &[MetadataRecord::PartitionChange(elected)]);
        let partition = &leader.partition;
        let write = |epoch, sequence| {
            let verification = partition.begin_verification(1, epoch).unwrap().map(|guard| guard.verified(0, true));
            let batch = transactional_batch(1, epoch, sequence);
            partition.append_checked(batch, acks_of_leader(LeaderEpoch(1)), TransactionCheck::Data(verification))
        };
        match write(producer_epoch, i32::from(producer_epoch == 0)) {
            Ok(_) => assert!(!is_refused, "{election:?} {producer_epoch}"),
            Err(error) => assert!(is_refused && matches!(error, CheckedAppendError::InvalidTxnState(_)), "{error}"),
        }
        let commit = TransactionMarker::new(1, producer_epoch + 1, 0, true);
        partition.append_marker(commit, MarkerRules { bumps_epoch: true }, LeaderEpoch(1)).unwrap();
        leader.store.commit();
        assert_eq!(partition.log().aborted_transactions(0..1).unwrap().len(), usize::from(is_aborted));
        write(producer_epoch + 1, 0).unwrap();
        write(producer_epoch + 1, 1).unwrap();
    }
}
