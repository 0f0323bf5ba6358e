//! The cost of the log on one core, excluding disk I/O: `make bench-micro`.
//!
//! An append touches the bytes of a batch three times: to verify the checksum, to make the copy
//! that the log keeps, and to write the offset and epoch into that copy. A read from the tail
//! touches none of them. It returns the bytes already in memory, so its cost does not depend on
//! size.

use bytes::Bytes;
use divan::counter::BytesCount;
use divan::{Bencher, black_box};
use rookery_protocol::batch::RecordBatchBuilder;
use rookery_raft::ids::{ClusterId, DirectoryId, LeaderEpoch, TopicId, TopicIdPartition};
use rookery_storage::{
    AppendOrigin, LeaderAppend, LogClass, LogConfig, LogDirectory, MemoryStore, PartitionLog, ReadLimit, TimestampType,
};
use std::sync::Arc;
use std::time::Duration;

const BATCH_BYTES: usize = 64 << 10;
/// Appends between two commits. The committed batches are then deleted, to bound memory use.
const APPENDS: usize = 128;

fn main() {
    divan::main();
}

struct Log {
    store: Arc<MemoryStore>,
    log: Arc<PartitionLog>,
    /// The log lives as long as its directory.
    _directory: LogDirectory,
}

impl Log {
    fn new() -> Self {
        let store = MemoryStore::new(DirectoryId::random(), ClusterId::random(), Arc::new(|| Duration::ZERO));
        let directory = LogDirectory::open(store.clone(), LogConfig::default(), 0).expect("an empty disk");
        let partition = TopicIdPartition { topic_id: TopicId::random(), partition: 0 };
        let log = directory.get_or_create(partition, LogClass::Hours1).expect("a log");
        store.commit();
        Self { store, log, _directory: directory }
    }

    fn append(&self, batch: Bytes) {
        let (leader_epoch, timestamp_type) = (LeaderEpoch(1), TimestampType::CreateTime);
        let options = LeaderAppend { leader_epoch, timestamp_type, origin: AppendOrigin::Client, now_ms: 0 };
        self.log.append_as_leader(batch, options).expect("appended");
    }

    fn commit_and_delete(&self) {
        self.store.commit();
        self.log.advance_log_start(self.log.offsets().log_end, Default::default()).expect("deleted");
        self.store.commit();
    }
}

fn batch(record_bytes: usize) -> Bytes {
    let (mut batch, value) = (RecordBatchBuilder::new(), vec![7; record_bytes]);
    for _ in 0..BATCH_BYTES / record_bytes {
        batch.push(1_000, None, Some(&value), &[]);
    }
    batch.build().expect("a batch").into_bytes()
}

/// Includes the cost of committing the batches to the in-memory store, and of deleting them.
#[divan::bench(args = [100, 1024])]
fn append(bencher: Bencher<'_, '_>, record_bytes: usize) {
    let (log, records) = (Log::new(), batch(record_bytes));
    let mut appended = 0;
    bencher.counter(BytesCount::new(records.len())).bench_local(|| {
        log.append(black_box(records.clone()));
        appended += 1;
        if appended % APPENDS == 0 {
            log.commit_and_delete();
        }
    });
}

/// Reads 1 MiB in batches of 64 KiB from the tail cache.
#[divan::bench]
fn fetch_from_the_tail(bencher: Bencher<'_, '_>) {
    let log = Log::new();
    (0..16).for_each(|_| log.append(batch(1024)));
    log.store.commit();
    let end = log.log.offsets().log_end;
    let limit = ReadLimit { max_bytes: 2 << 20, at_least_one: true };
    let read = || log.log.try_read_cached(black_box(0), end, limit).expect("in range").expect("in memory");
    assert_eq!(read().batches.len(), 16);
    bencher.counter(BytesCount::new(read().size)).bench(read);
}
