//! Tests the commits that a writer makes on its own thread instead of the commit thread.
//!
//! A *chore* is a closure that the commit thread runs between two commits. `settle` waits until all
//! queued writes are committed.

use super::*;
use crate::log_store::{StoreOp, StoreWrite, WriteCompletion};
use crate::rocksdb::tests::open;
use crate::{Durability, LogStore, RocksDbStore};
use parking_lot::Mutex;
use std::sync::mpsc;
use std::thread::{self, ThreadId};

const TIMEOUT: Duration = Duration::from_secs(30);

struct Callback<F>(F);

impl<F: Fn(&Result<(), StorageError>) + Send + Sync> WriteCompletion for Callback<F> {
    fn complete(&self, _: u64, result: &Result<(), StorageError>) {
        self.0(result);
    }
}

fn submit(store: &RocksDbStore, done: impl Fn(&Result<(), StorageError>) + Send + Sync + 'static) {
    let ops = smallvec::SmallVec::from([StoreOp::DeleteProducerSnapshot { offset: 0 }]);
    let write = StoreWrite::new(store.allocate_partition(), Durability::Fsync, ops);
    store.submit(store.generation(), write, Arc::new(Callback(done)), 0).unwrap();
}

/// The receiver gets the thread that completes the write.
fn write(store: &RocksDbStore) -> mpsc::Receiver<ThreadId> {
    let (sender, receiver) = mpsc::channel();
    submit(store, move |result| {
        assert_eq!(*result, Ok(()));
        let _ = sender.send(thread::current().id());
    });
    receiver
}

fn wait_until(queue: &CommitQueue, condition: impl Fn(&State) -> bool) {
    let started = Instant::now();
    while !condition(&queue.state.lock()) {
        assert!(started.elapsed() < TIMEOUT);
        thread::sleep(Duration::from_millis(1));
    }
}

/// A new store whose commit thread sleeps without a deadline.
fn idle_store() -> (tempfile::TempDir, Arc<RocksDbStore>, Arc<CommitQueue>) {
    let temp = tempfile::tempdir().unwrap();
    let store = open(temp.path());
    let queue = store.commit_queue(store.generation()).unwrap();
    wait_until(&queue, |state| state.committer.is_some() && !state.has_work());
    (temp, store, queue)
}

#[test]
fn the_caller_commits_and_the_commit_thread_schedules_the_checkpoint() {
    let (_temp, store, queue) = idle_store();
    let completed = commit_on_this_thread(|| write(&store));
    assert_eq!(completed.try_recv(), Ok(thread::current().id()));
    wait_until(&queue, |state| state.asleep_until.is_some());
}

#[test]
fn the_writes_of_a_request_share_one_commit() {
    let (_temp, store, queue) = idle_store();
    let last_commit = || queue.run(|writer| Ok(writer.watch())).unwrap();
    let before = last_commit();
    wait_until(&queue, |state| state.committer.is_some());
    let completed: Vec<_> = commit_together(|| (0..1000).map(|_| write(&store)).collect());
    for completed in completed {
        assert_ne!(completed.recv_timeout(TIMEOUT).unwrap(), thread::current().id());
    }
    assert_eq!(last_commit(), before + 1);
}

#[test]
fn a_slow_disk_is_left_to_the_commit_thread_until_it_is_fast_again() {
    let (_temp, store, queue) = idle_store();
    let record = |count: usize, took: Duration| {
        wait_until(&queue, |state| state.committer.is_some());
        let mut state = queue.state.lock();
        let time = &mut state.committer.as_mut().unwrap().small_commit_time;
        (0..count).for_each(|_| time.record(100, took));
        time.is_fast()
    };
    assert!(record(1, Duration::from_secs(1)));
    assert!(!record(2, Duration::from_secs(1)));
    let completed = commit_on_this_thread(|| write(&store));
    assert_ne!(completed.recv_timeout(TIMEOUT).unwrap(), thread::current().id());
    assert!(record(10, FAST / 4));
}

#[test]
fn a_write_that_arrives_during_a_callers_commit_is_committed() {
    let (_temp, store, queue) = idle_store();
    // From now on, no new deadline wakes the commit thread.
    write(&store).recv().unwrap();
    wait_until(&queue, |state| state.committer.is_some());
    let (sender, receiver) = mpsc::channel();
    let inner = store.clone();
    commit_on_this_thread(|| {
        submit(&store, move |_| {
            assert!(queue.oldest_unfinished_age().is_some(), "a hung disk must be detected");
            sender.send(write(&inner)).unwrap();
        });
    });
    receiver.recv_timeout(TIMEOUT).unwrap().recv_timeout(TIMEOUT).unwrap();
}

#[test]
fn a_callers_write_does_not_overtake_a_chore() {
    let (_temp, store, queue) = idle_store();
    let (sender, order) = mpsc::channel();
    let of_chore = sender.clone();
    // As if the commit thread had not woken up yet.
    queue.state.lock().chores.push_back(Box::new(move |_| {
        of_chore.send("chore").unwrap();
        Ok(())
    }));
    commit_on_this_thread(|| submit(&store, move |_| sender.send("write").unwrap()));
    for expected in ["chore", "write"] {
        assert_eq!(order.recv_timeout(TIMEOUT), Ok(expected));
    }
}

#[test]
fn settling_does_not_wait_for_the_caller() {
    let (_temp, store, queue) = idle_store();
    commit_on_this_thread(|| {
        let completed = write(&store);
        thread::spawn(move || queue.settle());
        completed.recv_timeout(TIMEOUT).unwrap();
    });
}

#[test]
fn the_writes_of_a_caller_that_panics_are_committed() {
    let (_temp, store, _) = idle_store();
    let mut completed = None;
    let append = || {
        completed = Some(write(&store));
        panic!("on purpose");
    };
    assert!(catch_unwind(AssertUnwindSafe(|| commit_on_this_thread::<()>(append))).is_err());
    completed.unwrap().recv_timeout(TIMEOUT).unwrap();
}

#[test]
fn a_panic_in_a_callers_commit_breaks_the_store() {
    let (_temp, store, _) = idle_store();
    commit_on_this_thread(|| submit(&store, |_| panic!("on purpose")));
    assert!(store.close().is_err());
    assert!(store.broken().is_cancelled());
}

#[test]
fn no_commit_follows_a_callers_error_and_all_writes_fail() {
    let (_temp, store, queue) = idle_store();
    let error = StorageError::Offline("on purpose".into());
    let (sender, results) = mpsc::channel();
    let report = move |result: &Result<(), StorageError>| sender.send(result.clone()).unwrap();
    commit_on_this_thread(|| {
        submit(&store, report.clone());
        let mut state = queue.state.lock();
        state.caller_failure = Some(Failure::Error(error.clone(), queue.take_group(&mut state)));
        drop(state);
        submit(&store, report);
    });
    for _ in 0..2 {
        assert_eq!(results.recv_timeout(TIMEOUT).unwrap(), Err(error.clone()));
    }
    assert_eq!(queue.failure(), Some(error));
}

#[test]
fn a_write_may_hold_the_last_handle_of_the_store() {
    let (_temp, store, queue) = idle_store();
    commit_on_this_thread(move || {
        let last = store.clone();
        submit(&store, move |_| assert_eq!(Arc::strong_count(&last), 1));
    });
    assert_eq!(queue.failure(), Some(StorageError::Closed));
}

#[test]
fn writes_complete_in_order_whichever_thread_commits() {
    let (_temp, store, queue) = idle_store();
    let next = Mutex::new(0);
    let completed = Arc::new(Mutex::new(Vec::new()));
    let append = || {
        let mut next = next.lock();
        let number = *next;
        *next += 1;
        let completed = completed.clone();
        submit(&store, move |_| completed.lock().push(number));
    };
    thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| {
                for _ in 0..50 {
                    commit_on_this_thread(append);
                    append();
                    queue.settle().unwrap();
                }
            });
        }
    });
    assert_eq!(*completed.lock(), Vec::from_iter(0..300));
}
