//! Consumers that catch up on a broker without a tail cache. Failing all disk reads reveals which
//! records were read ahead.

use super::*;
use crate::IsolationLevel::ReadUncommitted;
use crate::consumer::fetch::FetchBounds;
use crate::consumer::fetch_session::{ConsumerFetch, FINAL_EPOCH, FetchSessionCache};
use crate::consumer::read_ahead::UNUSED_TTL;
use crate::testing::*;
use futures_util::FutureExt;
use rookery_protocol::batch::RecordBatchHeader;
use rookery_protocol::compression::DecompressionLimits;
use rookery_storage::MemoryStore;
use std::sync::mpsc;

/// A leader with nine batches of one record each, on disk only.
struct CatchUp {
    store: Arc<MemoryStore>,
    log: Log,
    manager: Arc<ReplicaManager>,
    batch_bytes: usize,
}

impl CatchUp {
    fn new() -> Self {
        let (store, mut log) = (store(), Log::new());
        let manager = Wire::default().start(ME, &store, Arc::default());
        log.register(&manager, 1);
        log.append_and_publish(&manager, &alone("t", TOPIC));
        for _ in 0..9 {
            manager.partition(P).unwrap().append_as_leader(batch(&[1000]), acks_of_leader(LeaderEpoch::NONE)).unwrap();
            store.commit();
        }
        Self { store, log, manager, batch_bytes: batch(&[1000]).len() }
    }

    /// Fetches up to `batches` batches, waits for the read-ahead, and returns their offsets.
    async fn fetch(&self, offset: i64, batches: usize) -> Result<Vec<i64>, ReplicaError> {
        self.fetch_at_least(offset, batches, 1).await
    }

    async fn fetch_at_least(&self, offset: i64, batches: usize, least: usize) -> Result<Vec<i64>, ReplicaError> {
        let (max_bytes, min_bytes) = (batches * self.batch_bytes, least * self.batch_bytes);
        let requested = ConsumerFetch { offset, current_leader_epoch: -1, last_fetched_epoch: -1, max_bytes };
        let requested = vec![(named("t"), requested)];
        let mut sessions = FetchSessionCache::new(1, usize::MAX, Duration::ZERO);
        let fetch = sessions.begin(anonymous_client(), (0, FINAL_EPOCH), requested, &[], Duration::ZERO, || 7).unwrap();
        let bounds = FetchBounds { max_wait: UNUSED_TTL / 2, min_bytes, max_bytes: 1 << 20 };
        let read = self
            .manager
            .fetch(&fetch, bounds, ReadUncommitted, None)
            .await
            .reads
            .remove(0)
            .result
            .map(|found| found.read);
        // A paused clock advances only when no blocking task is running.
        tokio::time::sleep(Duration::from_millis(1)).await;
        Ok(read?.batches.iter().map(|batch| RecordBatchHeader::parse(batch).unwrap().last_offset()).collect())
    }

    /// Batches 2 and 3 have been read ahead, and nothing else can be read.
    async fn read_ahead() -> Self {
        let catch_up = Self::new();
        assert_eq!(catch_up.fetch(0, 2).await, Ok(vec![0, 1]));
        assert_eq!(catch_up.memory_in_use(), 2 * catch_up.batch_bytes);
        catch_up.store.set_reads_left(Some(0));
        catch_up
    }

    fn memory_in_use(&self) -> usize {
        self.manager.context.config.response_budget.in_use()
    }
}

#[tokio::test(start_paused = true)]
async fn the_next_fetch_is_read_before_it_comes_and_an_error_is_not_kept() {
    let catch_up = CatchUp::read_ahead().await;
    assert_eq!(catch_up.fetch(2, 2).await, Ok(vec![2, 3]));
    assert_eq!(catch_up.memory_in_use(), 2 * catch_up.batch_bytes, "the served batches are released");
    catch_up.store.set_reads_left(None);
    assert_eq!(catch_up.fetch(4, 2).await, Ok(vec![4, 5]));
}

#[tokio::test(start_paused = true)]
async fn a_smaller_fetch_gets_no_more_than_it_requests() {
    assert_eq!(CatchUp::read_ahead().await.fetch(2, 1).await, Ok(vec![2]));
}

#[tokio::test(start_paused = true)]
async fn a_short_read_ahead_does_not_make_a_fetch_wait() {
    let catch_up = CatchUp::read_ahead().await;
    catch_up.store.set_reads_left(None);
    let begin = tokio::time::Instant::now();
    assert_eq!(catch_up.fetch_at_least(2, 4, 3).await, Ok(vec![2, 3, 4, 5]));
    assert!(begin.elapsed() < UNUSED_TTL / 2, "by the paused clock, it has not waited");
}

#[tokio::test(start_paused = true)]
async fn a_backlog_is_served_from_the_read_ahead_when_min_bytes_exceeds_the_partition_limit() {
    let catch_up = CatchUp::read_ahead().await;
    let begin = tokio::time::Instant::now();
    assert_eq!(catch_up.fetch_at_least(2, 2, 3).await, Ok(vec![2, 3]));
    assert!(begin.elapsed() < UNUSED_TTL / 2);
}

#[tokio::test(start_paused = true)]
async fn records_deleted_after_the_read_ahead_are_not_served() {
    let catch_up = CatchUp::read_ahead().await;
    catch_up.store.set_reads_left(None);
    catch_up.manager.partition(P).unwrap().delete_records(3, Default::default()).unwrap();
    assert!(matches!(catch_up.fetch(2, 2).await, Err(ReplicaError::OffsetOutOfRange { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_read_ahead_from_an_earlier_leader_epoch_is_not_served() {
    let mut catch_up = CatchUp::read_ahead().await;
    catch_up.store.set_reads_left(None);
    catch_up.log.append_and_publish(&catch_up.manager, &[change_of(1, ME)]);
    catch_up.store.commit();
    assert_eq!(catch_up.fetch(2, 3).await, Ok(vec![2, 3, 4]), "more than was read ahead");
}

#[tokio::test(start_paused = true)]
async fn an_unused_read_ahead_expires_and_releases_its_memory() {
    let catch_up = CatchUp::read_ahead().await;
    tokio::time::sleep(UNUSED_TTL).await;
    assert_eq!(catch_up.memory_in_use(), 0);
}

#[tokio::test(start_paused = true)]
async fn read_aheads_expire_one_by_one_and_again_after_an_idle_period() {
    let catch_up = CatchUp::new();
    for _ in 0..2 {
        catch_up.fetch(0, 2).await.unwrap();
        tokio::time::sleep(UNUSED_TTL / 2).await;
        catch_up.fetch(5, 1).await.unwrap();
        tokio::time::sleep(UNUSED_TTL / 2).await;
        assert_eq!(catch_up.memory_in_use(), catch_up.batch_bytes);
        tokio::time::sleep(UNUSED_TTL / 2).await;
        assert_eq!(catch_up.memory_in_use(), 0);
    }
}

/// Serves batches 2 and 3 without yielding to the runtime, which must start the next read-ahead.
/// That read stalls until it receives a message, and panics if the sender is dropped.
async fn stalled_read_ahead() -> (CatchUp, mpsc::Sender<()>) {
    let catch_up = CatchUp::read_ahead().await;
    let (started, has_started) = mpsc::channel();
    let (resume, resumed) = mpsc::channel();
    catch_up.store.before_next_read(move || {
        started.send(()).unwrap();
        resumed.recv().unwrap();
    });
    catch_up.store.set_reads_left(None);
    let _ = catch_up.fetch(2, 2).now_or_never();
    has_started.recv_timeout(Duration::from_secs(60)).expect("the read starts before the fetch yields");
    (catch_up, resume)
}

#[tokio::test(start_paused = true)]
async fn a_fetch_waits_for_a_slow_read_ahead_and_does_not_read_again() {
    let (catch_up, resume) = stalled_read_ahead().await;
    tokio::time::advance(2 * UNUSED_TTL).await;
    tokio::task::yield_now().await;
    assert_eq!(catch_up.memory_in_use(), 2 * catch_up.batch_bytes);
    let (offsets, ()) = tokio::join!(biased; catch_up.fetch(4, 3), async { resume.send(()).unwrap() });
    assert_eq!(offsets, Ok(vec![4, 5]), "a read of its own would return three batches");
}

#[tokio::test(start_paused = true)]
async fn a_fetch_reads_the_log_itself_if_the_read_ahead_panics() {
    let (catch_up, resume) = stalled_read_ahead().await;
    let (offsets, ()) = tokio::join!(biased; catch_up.fetch(4, 2), async { drop(resume) });
    assert_eq!(offsets, Ok(vec![4, 5]));
}

#[tokio::test(start_paused = true)]
async fn nothing_is_read_ahead_at_the_end_or_while_responses_need_the_memory() {
    let catch_up = CatchUp::new();
    assert_eq!(catch_up.fetch(6, 3).await, Ok(vec![6, 7, 8]));
    assert_eq!(catch_up.memory_in_use(), 0);
    let budget = &catch_up.manager.context.config.response_budget;
    let reserved = budget.reserve(budget.total() / 4, 0).await;
    assert_eq!(catch_up.fetch(0, 2).await, Ok(vec![0, 1]));
    assert_eq!(catch_up.memory_in_use(), reserved.bytes());
}

#[tokio::test(start_paused = true)]
async fn batches_that_were_compacted_since_they_were_read_are_not_served() {
    let catch_up = CatchUp::read_ahead().await;
    catch_up.store.set_reads_left(None);
    let mut pass = catch_up.manager.partition(P).unwrap().begin_cleaning(&EAGER_POLICY, 4096).unwrap().unwrap();
    while !pass.step(1 << 20, DecompressionLimits::of(1 << 20), 0).unwrap().is_done {
        catch_up.store.commit();
    }
    assert_eq!(catch_up.fetch(2, 2).await, Ok(vec![8]), "the fetch crosses the gap to the last batch");
}
