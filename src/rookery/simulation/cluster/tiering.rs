//! Runs in which every topic is tiered to one shared bucket.
//!
//! | file | job |
//! |---|---|
//! | `audit` | the invariants of pointers, restore points and local starts |
//! | `committed` | the committed batches of a partition, which the bucket must equal |
//! | `faults` | outages, lost responses, and crashes at a request to the bucket |
//! | `clients` | fetches, deletions and requests for a restore point |
//! | `compacted` | a workload with keys, tombstones and transactions |
//! | `losses` | runs that lose replicas, metadata, a topic or the whole cluster |
//!
//! The other invariants apply unchanged, because a replica's records include those that the bucket
//! has below its local start. Every run ends with [`World::settle_bucket`].
//!
//! A partition's *pointer* is the metadata entry that names its manifest in the bucket, and the
//! *remote end* is the offset up to which it is uploaded. A replica's *local start* is the first
//! offset on its disk. A *restore point* is a copy of the metadata and group state in the bucket.

mod audit;
mod clients;
pub(super) mod committed;
mod compacted;
mod faults;
mod losses;

use super::faults::Fault;
use super::tests::{assert_deterministic, assert_seeds_cover};
use super::{Seen, Violation, World, run_world};
use audit::Audit;
use clients::PendingFetch;
use faults::BucketFaults;
use rand::RngExt;
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::image::MetadataImage;
use rookery_remote::testing::FaultyBucket;
use rookery_replica::partition::Partition;
use rookery_testing::seeds;
use std::sync::Arc;

const RESTORE_KEY: &str = "the-restore-key-of-the-simulated-cluster";
pub(super) const SETTINGS: [(&str, &str); 9] = [
    // Never opened: each process gets a handle to the in-memory bucket.
    ("remote.storage.url", "file:///simulated"),
    ("remote.storage.restore.key", RESTORE_KEY),
    ("remote.storage.tier.new.topics", "true"),
    ("remote.storage.upload.interval.ms", "400"),
    ("remote.storage.restore.retention.ms", "1500"),
    // Large enough to merge eight uploads.
    ("remote.storage.segment.bytes", "16384"),
    ("log.retention.ms", "-1"),
    ("log.local.retention.ms", "200"),
    ("log.retention.check.interval.ms", "100"),
];
/// Milliseconds for each step of progress once the faults have ended.
const PROGRESS_WITHIN: u64 = 20_000;

pub(super) struct Tiered {
    pub faults: BucketFaults,
    audit: Audit,
    fetch: Option<PendingFetch>,
}

/// A short run: the bucket is slow during a requested restore point, and then unavailable.
pub(crate) fn outage(seed: u64) -> Result<Seen, Violation> {
    run_world(seed, false, |world| world.run_tiered(0, World::run_bucket_outage)).0
}

fn tiered(seed: u64, schedule: impl FnOnce(&mut World) -> Result<Seen, Violation>) -> Result<Seen, Violation> {
    run_world(seed, false, |world| world.run_tiered(seed, schedule)).0
}

impl World {
    fn run_tiered(
        &mut self,
        variant: u64,
        schedule: impl FnOnce(&mut World) -> Result<Seen, Violation>,
    ) -> Result<Seen, Violation> {
        self.settings.extend(SETTINGS);
        if variant % 2 == 1 {
            // Most uploads then have several segments.
            self.settings.push(("remote.storage.segment.bytes", "1024"));
        }
        // The audit must be able to read every batch from its leader.
        self.fault_kinds.retain(|fault| *fault != Fault::Corrupt);
        if std::env::var_os("ROOKERY_SIM_FAULTS").is_none() {
            self.fault_kinds.push(Fault::LoseDisk);
        }
        let bucket = FaultyBucket::new(self.rng.random());
        let faults = BucketFaults::new(self.machines.iter().map(|m| (m.id, bucket.view(self.rng.random()))).collect());
        self.tiered = Some(Tiered { faults, audit: Audit::new(bucket), fetch: None });
        schedule(self)?;
        self.settle_bucket()?;
        self.heal_and_check()
    }

    fn run_bucket_outage(&mut self) -> Result<Seen, Violation> {
        self.until_seen("merges")?;
        let controller = self.controller_machine().expect("no faults yet");
        for at in (0..self.machines.len()).filter(|at| *at != controller) {
            self.bucket_of(at).set_latency(faults::SLOW);
        }
        self.request_point()?;
        (0..self.machines.len()).for_each(|at| self.bucket_of(at).set_down(true));
        self.pass(1_500)?;
        self.until_writable()?;
        self.delete_uploaded_records();
        self.heal_and_check()
    }

    /// Stops the plain producers. Without any request, uploads must then catch up, a restore point
    /// must appear, and unused objects must be deleted. Consumers must get every record.
    fn settle_bucket(&mut self) -> Result<(), Violation> {
        self.hold_producers(u64::MAX);
        self.until_uploaded()?;
        self.until_seen("complete_points")?;
        self.until(PROGRESS_WITHIN, "a bucket without unused objects", |world| world.audit().unused.is_empty())
            .map_err(|error| Violation { what: format!("{} {:?}", error.what, self.audit().unused), ..error })?;
        for (id, invariants) in &self.partitions {
            invariants.acked.all_in(|| "the bucket".to_owned(), &self.audit().logs[id].uploaded_records())?;
        }
        for id in tiered_partitions(&self.newest_image()) {
            if self.audit().logs[&id].is_compacted { self.check_tables(id)? } else { self.fetch_all(id)? }
        }
        Ok(())
    }

    fn until_uploaded(&mut self) -> Result<(), Violation> {
        self.until(PROGRESS_WITHIN, "uploads up to every log end", |world| {
            let image = world.newest_image();
            let is_uploaded = |id| {
                let end = image.remote_pointer(id).map_or(0, |pointer| pointer.end);
                world.leader_replica(id).is_some_and(|(_, leader)| leader.log().offsets().log_end == end)
            };
            tiered_partitions(&image).into_iter().all(is_uploaded) && world.is_whole()
        })
    }

    /// Waits until `what` is counted once more.
    fn until_seen(&mut self, what: &'static str) -> Result<(), Violation> {
        let before = self.seen.0.get(what).copied();
        self.until(PROGRESS_WITHIN, what, |world| world.seen.0.get(what).copied() > before)
    }

    /// Runs the checks, the consumer and the faults of one millisecond, if there is a bucket.
    pub(super) fn tick_bucket(&mut self) -> Result<(), Violation> {
        let Some(tiered) = &mut self.tiered else { return Ok(()) };
        if let Some(image) = self.history.newest() {
            let audit = &mut tiered.audit;
            for id in tiered_partitions(image) {
                audit.check_pointer(image, id, &mut self.seen)?;
                let log = audit.logs.get_mut(&id).expect("the check has added it");
                log.watch_replicas(&self.machines, self.now, self.unclean_epochs.get(&id).copied())?;
            }
            if self.now.is_multiple_of(100) {
                audit.check_objects(image, &mut self.seen)?;
            }
            self.fetch_at_random()?;
        }
        self.inject_bucket_faults();
        Ok(())
    }

    fn audit(&self) -> &Audit {
        &self.tiered.as_ref().expect("the run has a bucket").audit
    }

    fn tiered_mut(&mut self) -> &mut Tiered {
        self.tiered.as_mut().expect("the run has a bucket")
    }

    fn newest_image(&self) -> Arc<MetadataImage> {
        self.history.newest().cloned().unwrap_or_default()
    }

    fn controller_machine(&self) -> Option<usize> {
        let mut quorums = self.machines.iter().map(|machine| machine.process.as_ref()?.quorum());
        quorums.position(|quorum| quorum.is_some_and(|quorum| quorum.is_active()))
    }

    /// The elected replica, and the index of its machine.
    fn leader_replica(&self, id: TopicIdPartition) -> Option<(usize, Arc<Partition>)> {
        let leader = self.history.newest()?.partition(id)?.leader;
        let at = self.machines.iter().position(|machine| machine.id == leader)?;
        Some((at, self.machines[at].open_replica(id)?))
    }
}

fn tiered_partitions(image: &MetadataImage) -> Vec<TopicIdPartition> {
    image.topics.partitions().map(|(id, _)| id).filter(|id| image.is_tiered(id.topic_id)).collect()
}

#[test]
fn writes_continue_through_an_outage_and_uploads_catch_up() {
    assert_seeds_cover(seeds(1, 20), outage, &["merges", "trims", "deleted_objects", "remote_reads"]);
}

#[test]
fn the_bucket_has_every_acknowledged_record_under_faults() {
    fn run(seed: u64) -> Result<Seen, Violation> {
        tiered(seed, |world| {
            if seed % 3 == 1 {
                world.settings.push(("log.retention.bytes", "8192"));
            }
            world.run()
        })
    }
    let expected = ["bucket_outages", "lossy_buckets", "crashes_at_requests", "trims", "remote_reads"];
    // Few seeds write enough for retention to trim the bucket.
    assert_seeds_cover(seeds(9, 2), run, &expected);
}

#[test]
fn transactions_are_atomic_across_both_tiers() {
    assert_seeds_cover(
        seeds(1, 6),
        |seed| tiered(seed, World::run_transactions),
        &["aborts", "remote_reads", "saved_offsets"],
    );
}

#[test]
fn a_tiered_queue_finishes_every_record_once() {
    let expected = ["accepted", "remote_reads", "saved_offsets"];
    assert_seeds_cover(seeds(1, 6), |seed| tiered(seed, |world| world.run_queue(seed)), &expected);
}

#[test]
fn the_same_seed_gives_the_same_uploads() {
    assert_deterministic(1, |world| world.run_tiered(0, World::run));
}
