//! The cost of applying one metadata log entry, which every node pays: `make bench-micro`.
//!
//! Images share their unchanged parts. The lower bound is therefore one copy of the path to each
//! changed partition, which grows with the logarithm of the number of partitions.

mod cluster;

use cluster::Log;
use divan::Bencher;
use rookery_raft::ids::PartitionEpoch;
use rookery_raft::record::{MetadataRecord, PartitionChange};

fn main() {
    divan::main();
}

/// Changes `CHANGES` partitions, each in a different topic.
#[divan::bench(consts = [1, 100], args = [1_000, 100_000])]
fn delta_applied<const CHANGES: usize>(bencher: Bencher, partitions: usize) {
    let log = Log::with(partitions);
    let change = |id| MetadataRecord::PartitionChange(PartitionChange::new(id, 0, PartitionEpoch(1)));
    let records: Vec<_> = log.0.topics.iter().take(CHANGES).map(|topic| change(topic.id)).collect();
    bencher.bench_local(|| Log(log.0.clone()).entry(&records));
}
