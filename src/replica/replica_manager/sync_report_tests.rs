//! A follower never reports records as synced because of a commit that preceded them.
//!
//! A *commit* here is the store's synced write, and a *report* is its notification of the
//! follower's fetcher.

use super::*;
use crate::follower::fetcher::Fetcher;
use crate::message::DivergingEpoch;
use crate::testing::*;
use rookery_raft::record::MetadataRecord;
use rookery_storage::{LogClass, MemoryStore};

const EPOCH: LeaderEpoch = LeaderEpoch(0);

/// The stream's task does not run, because no test awaits.
struct Follower {
    manager: Arc<ReplicaManager>,
    store: Arc<MemoryStore>,
    log: Log,
    partition: Arc<Partition>,
    fetcher: Arc<parking_lot::Mutex<Fetcher>>,
}

impl Follower {
    /// A follower with three queued records.
    fn new() -> Self {
        let (store, mut log) = (store(), Log::new());
        let manager = start(&store);
        log.register(&manager, 1);
        log.append_and_publish(&manager, &topic("t", TOPIC, OTHER));
        store.commit();
        let partition = manager.partition(P).unwrap();
        let fetcher = manager.reconciler.streams.lock()[&OTHER].fetcher();
        let follower = Self { manager, store, log, partition, fetcher };
        follower.append(3);
        follower
    }

    fn append(&self, count: usize) {
        let (_, epoch) = self.partition.role();
        for _ in 0..count {
            let end = self.partition.log().end();
            let mut record = batch(&[1000]).to_vec();
            record[..8].copy_from_slice(&end.offset.to_be_bytes());
            record[12..16].copy_from_slice(&epoch.0.to_be_bytes());
            self.partition.append_as_follower(epoch, end, &[record.into()], 0).unwrap();
        }
    }

    /// The log end and the synced offset of the next request.
    fn reported(&self) -> (i64, i64) {
        let sent = self.fetcher.lock().next_request(Duration::ZERO).unwrap().changed[0];
        (sent.fetch_offset, sent.synced)
    }
}

#[tokio::test]
async fn a_delayed_report_does_not_cover_the_records_after_a_truncation() {
    let follower = Follower::new();
    let Follower { store, partition, .. } = &follower;
    // Each write has its own report, and only the last is delayed.
    store.commit_some(2);
    std::thread::scope(|scope| {
        let mut fetcher = follower.fetcher.lock();
        scope.spawn(|| store.commit());
        // The report holds the streams while it waits for the fetcher.
        while !follower.manager.reconciler.streams.tasks.is_locked() {
            std::thread::yield_now();
        }
        partition.truncate(EPOCH, partition.log().end(), DivergingEpoch { epoch: EPOCH, end_offset: 1 }).unwrap();
        follower.append(2);
        fetcher.start(P, EPOCH, partition.follower_position(EPOCH).unwrap());
    });
    assert_eq!(follower.reported(), (3, 1));
}

#[tokio::test]
async fn a_commit_of_a_replaced_log_does_not_cover_the_records_of_its_successor() {
    let mut follower = Follower::new();
    let _replaced = follower.partition.log();
    let other = store();
    follower.partition.store_reopened(open(&other).get_or_create(P, LogClass::of(false, -1, -1)).unwrap());
    follower.log.append_and_publish(&follower.manager, &[MetadataRecord::PartitionChange(change(1))]);
    follower.append(2);
    follower.manager.reconciler.streams.follow_from_end(&follower.partition);
    follower.store.commit();
    assert_eq!(follower.reported(), (2, 0));
}
