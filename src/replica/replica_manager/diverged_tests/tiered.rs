//! Tests diverged replicas of a tiered topic. The tests do the leader's uploads themselves.
//!
//! The *remote end* is the offset at which the uploaded records end. A *backfill* downloads
//! uploaded records into the local log again. The parent module describes the fixture and its
//! notation.

use super::*;
use crate::partition::Role;
use rookery_base::mutation::{Mutation, plant};
use rookery_protocol::batch::TransactionMarker;
use rookery_raft::ids::MetadataOffset;
use rookery_raft::tiering::TieringRecord;
use rookery_remote::manifest::Manifest;
use rookery_remote::testing::FaultyBucket;
use rookery_remote::{RemoteLogs, segment};
use rookery_storage::MarkerRules;

impl Pair {
    async fn tiered(policy: &str) -> (Self, FaultyBucket) {
        let mut pair = Self::new().await;
        pair.apply(&[config("cleanup.policy", policy), config("remote.storage.enable", "true")]);
        let bucket = FaultyBucket::new(1);
        pair.connect(ME, &bucket);
        pair.connect(OTHER, &bucket);
        (pair, bucket)
    }

    fn connect(&self, node: NodeId, bucket: &FaultyBucket) {
        self.manager(node)
            .set_remote(Arc::new(RemoteLogs::new(bucket.bucket(), rookery_base::memory::Pool::new("test", 64 << 20))));
    }

    /// Uploads the log of [`ME`] below `end`, with one batch per segment.
    async fn upload(&mut self, bucket: &FaultyBucket, end: i64) {
        let bucket = bucket.bucket();
        let leader = self.partition(ME);
        let mut manifest = Manifest::new(P, 0);
        let mut previous = None;
        for from in 0..end {
            let range = leader.log().export(from, leader.high_watermark(), 1, previous.as_ref()).unwrap().unwrap();
            manifest.append(segment::write(&bucket, P, 1, range.clone(), Vec::new()).await.unwrap()).unwrap();
            previous = Some(range.checkpoint);
        }
        let record = TieringRecord::Pointer { id: P, pointer: manifest.write(&bucket, 1).await.unwrap() };
        let mut delta = MetadataDelta::new(self.metadata.0.clone());
        delta.replay(MetadataOffset(self.metadata.0.offset.0 + 1), &MetadataRecord::Tiering(record)).unwrap();
        self.metadata.0 = Arc::new(delta.apply());
        self.brokers.values().for_each(|broker| broker.manager.on_metadata_update(&delta, &self.metadata.0));
    }

    /// Commits a transaction at offset 2, and uploads all but its marker.
    async fn upload_without_marker(&mut self, bucket: &FaultyBucket) {
        let leader = self.partition(ME);
        leader.append_as_leader(transactional_batch(7, 0, 0), acks_of_leader(LeaderEpoch::NONE)).unwrap();
        leader.append_marker(TransactionMarker::new(7, 0, 0, true), MarkerRules::default(), LeaderEpoch::NONE).unwrap();
        self.run_for(Duration::from_secs(1)).await;
        self.upload(bucket, 3).await;
    }

    fn replace_disk(&mut self, node: NodeId, bucket: &FaultyBucket) {
        self.crash(node);
        self.start(node, store());
        self.connect(node, bucket);
    }

    /// Both lose their disks and stay in the ISR, and [`ME`] is elected.
    fn restore(&mut self, bucket: &FaultyBucket) {
        self.replace_disk(ME, bucket);
        self.replace_disk(OTHER, bucket);
        self.change(|change| change.isr = Some([ME, OTHER].into_iter().collect()));
    }

    /// Applies a local retention that every record has passed.
    fn offload(&mut self, node: NodeId) {
        self.apply(&[config("local.retention.ms", "1")]);
        self.time.wall_ms.fetch_add(3_600_000, Ordering::Relaxed);
        let retention = self.manager(node).maintenance.retention.clone();
        retention.retain();
        futures_util::FutureExt::now_or_never(retention.offload.round());
    }

    /// The log start, the local start and the log end.
    fn bounds(&self, node: NodeId) -> [i64; 3] {
        let log = self.partition(node).log();
        [log.offsets().log_start, log.local_start(), log.offsets().log_end]
    }

    fn leads(&self, node: NodeId) -> bool {
        self.partition(node).role().0 == Role::Leader
    }
}

#[tokio::test(start_paused = true)]
async fn local_retention_needs_a_bucket_and_its_start_becomes_the_log_start_without_tiering() {
    let (mut pair, bucket) = Pair::tiered("delete").await;
    pair.upload(&bucket, 2).await;
    pair.restart(OTHER);
    pair.run_for(Duration::from_secs(2)).await;
    pair.offload(OTHER);
    assert_eq!(pair.bounds(OTHER), [0, 0, 2]);
    pair.connect(OTHER, &bucket);
    pair.offload(OTHER);
    assert_eq!(pair.bounds(OTHER), [0, 2, 2]);

    pair.apply(&[config("remote.storage.enable", "false")]);
    pair.produce(ME, "c", 1);
    pair.until(|pair| pair.bounds(OTHER) == [2, 2, 3]).await;
    assert_eq!(pair.bounds(ME), [0, 0, 3]);
}

#[tokio::test(start_paused = true)]
async fn every_replica_keeps_the_records_of_a_lost_object_until_it_is_back() {
    let (mut pair, faults) = Pair::tiered("delete").await;
    pair.upload(&faults, 2).await;
    let bucket = faults.bucket();
    let manifest = pair.partition(ME).remote_pointer().unwrap().manifest;
    let last = Manifest::read(&bucket, P, manifest).await.unwrap().recent()[1].id;
    let key = rookery_remote::keys::object(P, last, rookery_remote::keys::ObjectKind::Segment);
    let object = bucket.get(&key, 1 << 20).await.unwrap();
    faults.remove(&key).await;
    pair.run_for(Duration::from_secs(2)).await;
    pair.offload(OTHER);
    pair.manager(ME).set_disk_space(DiskSpace::Reserve);
    pair.run_for(Duration::from_secs(6)).await;
    for node in [ME, OTHER] {
        assert_eq!(pair.log(node), "b", "the bucket lacks b");
        assert!(pair.manager(node).held_by_lost_objects()[&P].contains(&key));
    }
    bucket.put(&key, vec![object]).await.unwrap();
    pair.run_for(Duration::from_secs(6)).await;
    for node in [ME, OTHER] {
        assert_eq!(pair.log(node), "");
        assert!(pair.manager(node).held_by_lost_objects().is_empty());
    }
}

#[test]
#[should_panic(expected = "the bucket lacks b")]
fn local_retention_without_a_check_of_the_bucket_is_caught() {
    let _planted = plant(Mutation::TrustUploadedObjects);
    every_replica_keeps_the_records_of_a_lost_object_until_it_is_back();
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_deletes_uploaded_records_unless_they_are_compacted() {
    for (policy, kept) in [("delete", "b"), ("compact", "ab")] {
        let (mut pair, bucket) = Pair::tiered(policy).await;
        pair.upload(&bucket, 1).await;
        pair.manager(ME).set_disk_space(DiskSpace::Reserve);
        pair.run_for(Duration::from_secs(3)).await;
        assert_eq!([pair.log(ME), pair.log(OTHER)], [kept, "ab"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_follower_starts_at_the_remote_end_or_copies_if_the_bucket_is_down() {
    for (is_down, local_start) in [(false, 2), (true, 0)] {
        let (mut pair, bucket) = Pair::tiered("delete").await;
        pair.upload(&bucket, 2).await;
        pair.produce(ME, "c", 1);
        bucket.set_down(is_down);
        pair.replace_disk(OTHER, &bucket);
        pair.until(|pair| pair.bounds(OTHER) == [0, local_start, 3]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_has_caught_up_keeps_its_records_when_an_upload_passes_it() {
    let (mut pair, bucket) = Pair::tiered("delete").await;
    pair.upload(&bucket, 2).await;
    pair.produce(ME, "c", 1);
    pair.replace_disk(OTHER, &bucket);
    pair.until(|pair| pair.log(OTHER) == "c").await;
    pair.lanes.lock().remove(&ME);
    pair.run_for(Duration::from_secs(2)).await;
    pair.produce(ME, "d", 1);
    pair.upload(&bucket, 4).await;
    pair.run_for(Duration::from_secs(2)).await;
    assert_eq!(pair.log(OTHER), "c");
}

#[tokio::test(start_paused = true)]
async fn a_follower_continues_from_a_checkpoint_with_an_older_compaction_state() {
    for changed in [(1, 0), (0, 1)] {
        let (mut pair, bucket) = Pair::tiered("delete").await;
        pair.upload(&bucket, 2).await;
        pair.partition(ME).log().update_compaction_state(|it, _| (it.horizon, it.lineage) = changed).unwrap();
        pair.offload(ME);
        pair.produce(ME, "c", 1);
        pair.replace_disk(OTHER, &bucket);
        pair.until(|pair| pair.log(OTHER) == "c").await;
    }
}

#[tokio::test(start_paused = true)]
async fn replicas_keep_and_copy_all_records_while_the_bucket_is_foreign() {
    let (mut pair, bucket) = Pair::tiered("delete").await;
    pair.upload(&bucket, 2).await;
    pair.replace_disk(OTHER, &bucket);
    pair.brokers.values().for_each(|broker| broker.manager.set_bucket_foreign(true));
    pair.offload(ME);
    pair.until(|pair| pair.log(OTHER) == "ab").await;
    pair.manager(ME).set_bucket_foreign(false);
    pair.offload(ME);
    assert_eq!(pair.log(ME), "");
}

#[tokio::test(start_paused = true)]
async fn a_damaged_batch_that_no_other_disk_has_is_repaired_from_the_bucket() {
    let (mut pair, bucket) = Pair::tiered("delete").await;
    pair.upload(&bucket, 2).await;
    pair.partition(OTHER).log().advance_local_start(2, Default::default()).unwrap();
    for class in LogClass::ALL {
        pair.brokers[&ME].store.corrupt_batch(LocalPartitionId(0), class, 1, 62);
    }
    let log = pair.partition(ME).log();
    log.scrub(0, 1 << 20).unwrap();
    assert_eq!(log.is_still_damaged(1), Ok(true));
    pair.until(|_| log.is_still_damaged(1) == Ok(false)).await;
    assert_eq!(pair.log(ME), "ab");
}

#[tokio::test(start_paused = true)]
async fn a_failover_needs_no_bucket() {
    let (mut pair, bucket) = Pair::tiered("delete").await;
    pair.upload(&bucket, 2).await;
    pair.restart(OTHER);
    pair.elect(OTHER, LeaderRecoveryState::Recovered);
    assert!(pair.leads(OTHER));
}

/// The bucket and [`ME`] have `abcd`. [`OTHER`] has just started with `abXY`.
async fn diverged_from_the_bucket() -> (Pair, FaultyBucket) {
    let (mut pair, bucket) = Pair::tiered("delete").await;
    pair.elect(OTHER, LeaderRecoveryState::Recovering);
    pair.produce(OTHER, "XY", 1);
    pair.manager(OTHER).checkpoint();
    pair.brokers[&OTHER].store.commit();
    let disk = pair.crash(OTHER);
    pair.elect(ME, LeaderRecoveryState::Recovering);
    pair.produce(ME, "cd", 1);
    pair.upload(&bucket, 4).await;
    pair.start(OTHER, disk);
    pair.connect(OTHER, &bucket);
    (pair, bucket)
}

#[tokio::test(start_paused = true)]
async fn a_diverged_follower_saves_its_records_before_it_restarts_at_the_remote_end() {
    let (mut pair, _bucket) = diverged_from_the_bucket().await;
    pair.offload(ME);
    pair.offload(OTHER);
    assert_eq!([pair.log(ME), pair.log(OTHER)], ["", "abXY"], "the bucket lacks XY");
    pair.until(|pair| pair.bounds(OTHER) == [0, 4, 4]).await;
    assert_eq!(pair.saved(OTHER), "XY");
}

#[tokio::test(start_paused = true)]
async fn an_unclean_leader_saves_its_records_and_takes_those_of_the_bucket() {
    let (mut pair, bucket) = diverged_from_the_bucket().await;
    bucket.set_down(true);
    pair.elect(OTHER, LeaderRecoveryState::Recovering);
    pair.run_for(Duration::from_secs(120)).await;
    assert!(!pair.leads(OTHER), "it must rebuild first");
    assert!(pair.manager(OTHER).rebuilding()[0].1.is_some());
    bucket.set_down(false);
    pair.until(|pair| pair.leads(OTHER)).await;
    pair.produce(OTHER, "e", 1);
    pair.until(|pair| pair.log(ME) == "abcde").await;
    assert_eq!([pair.saved(OTHER), pair.saved(ME)], ["XY", ""]);
}

#[tokio::test(start_paused = true)]
async fn restored_replicas_converge_and_commit_a_transaction_that_crosses_the_remote_end() {
    for (policy, local_start) in [("delete", 3), ("compact", 0)] {
        let (mut pair, bucket) = Pair::tiered(policy).await;
        pair.upload_without_marker(&bucket).await;
        pair.restore(&bucket);
        assert!(!pair.leads(ME));
        pair.run_for(Duration::from_secs(2)).await;
        assert_eq!([ME, OTHER].map(|node| pair.bounds(node)), [[0, local_start, 4]; 2], "the marker is at 3");
        assert_eq!(pair.partition(ME).high_watermark(), 4);
        let marker = pair.partition(ME).committed_batch(LeaderEpoch::NONE, 3).unwrap();
        assert_eq!(TransactionMarker::parse(&marker), Some(TransactionMarker::new(7, 0, 0, true)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_is_elected_between_its_restart_and_the_markers_appends_them() {
    let (mut pair, bucket) = Pair::tiered("delete").await;
    pair.upload_without_marker(&bucket).await;
    let pointer = pair.partition(ME).remote_pointer().unwrap();
    let checkpoint = pair.manager(ME).context.remote().unwrap().checkpoint(P, &pointer).await.unwrap().unwrap();
    pair.restore(&bucket);
    let follower = pair.partition(OTHER);
    follower.restart_at_remote_end(follower.role().1, &pointer, &checkpoint).unwrap();
    pair.elect(OTHER, LeaderRecoveryState::Recovered);
    pair.until(|pair| pair.bounds(ME) == [0, 3, 4] && follower.high_watermark() == 4).await;
    let marker = follower.committed_batch(LeaderEpoch::NONE, 3).unwrap();
    assert_eq!(TransactionMarker::parse(&marker), Some(TransactionMarker::new(7, 0, 0, true)));
}

#[tokio::test(start_paused = true)]
async fn half_a_download_never_leads() {
    let (mut pair, bucket) = Pair::tiered("compact").await;
    pair.produce(ME, "cdef", 600 << 10);
    pair.upload(&bucket, 6).await;
    pair.restore(&bucket);
    pair.until(|pair| !pair.log(ME).is_empty()).await;
    pair.restart(ME);
    pair.elect(ME, LeaderRecoveryState::Recovered);
    assert!(!pair.leads(ME));
    pair.connect(ME, &bucket);
    pair.until(|pair| pair.log(OTHER) == "abcdef").await;
    assert_eq!(pair.saved(ME), "");
}

#[tokio::test(start_paused = true)]
async fn the_cleaner_stops_at_the_remote_end_unless_copies_are_disabled() {
    let (mut pair, bucket) = Pair::tiered("compact").await;
    let can_clean = |pair: &Pair| pair.partition(ME).begin_cleaning(&EAGER_POLICY, 1 << 20).unwrap().is_some();
    pair.time.wall_ms.store(1000, Ordering::Relaxed);
    assert!(!can_clean(&pair), "nothing is uploaded");
    pair.apply(&[config("remote.log.copy.disable", "true")]);
    assert!(can_clean(&pair));
    pair.apply(&[config("remote.log.copy.disable", "false")]);
    pair.upload(&bucket, 2).await;
    assert!(can_clean(&pair));
}

#[test]
#[should_panic(expected = "it must rebuild first")]
fn a_leader_without_the_remote_end_is_caught() {
    let _planted = plant(Mutation::LeadWithoutRemoteEnd);
    an_unclean_leader_saves_its_records_and_takes_those_of_the_bucket();
}

#[test]
#[should_panic(expected = "the marker is at 3")]
fn a_leader_without_the_markers_is_caught() {
    let _planted = plant(Mutation::LeadWithoutRemoteMarkers);
    restored_replicas_converge_and_commit_a_transaction_that_crosses_the_remote_end();
}

#[test]
#[should_panic(expected = "the bucket lacks XY")]
fn local_retention_of_a_diverged_log_is_caught() {
    let _planted = plant(Mutation::OffloadDivergedLog);
    a_diverged_follower_saves_its_records_before_it_restarts_at_the_remote_end();
}

#[test]
#[should_panic(expected = "nothing is uploaded")]
fn cleaning_above_the_remote_end_is_caught() {
    let _planted = plant(Mutation::CleanAboveRemoteEnd);
    the_cleaner_stops_at_the_remote_end_unless_copies_are_disabled();
}

#[tokio::test(start_paused = true)]
async fn a_new_follower_copies_from_its_leader_if_it_may_not_skip() {
    let (mut pair, bucket) = Pair::tiered("delete").await;
    pair.upload(&bucket, 2).await;
    let resource = ConfigResource::cluster();
    let name = "follower.fetch.last.tiered.offset.enable".to_owned();
    pair.apply(&[MetadataRecord::Config { resource, name, value: Some("false".to_owned()) }]);
    pair.replace_disk(OTHER, &bucket);
    pair.until(|pair| pair.log(OTHER) == "ab").await;
}

#[tokio::test(start_paused = true)]
async fn a_backfill_waits_for_the_isr() {
    let (mut pair, bucket) = Pair::tiered("delete").await;
    pair.upload(&bucket, 2).await;
    pair.replace_disk(OTHER, &bucket);
    pair.manager(OTHER).logs.first().set_spare_bytes(Some(1 << 30));
    pair.run_for(Duration::from_secs(5)).await;
    assert_eq!(pair.bounds(OTHER), [0, 2, 2]);
    pair.change(|change| change.isr = Some([ME, OTHER].into_iter().collect()));
    pair.until(|pair| pair.log(OTHER) == "ab").await;
}

#[tokio::test(start_paused = true)]
async fn a_backfill_follows_both_limits_and_reports_a_lack_of_space_or_an_outage() {
    let (mut pair, bucket) = Pair::tiered("delete").await;
    pair.produce(ME, "cde", 100_000);
    pair.upload(&bucket, 5).await;
    pair.offload(ME);
    let set_spare = |pair: &Pair, bytes| pair.manager(ME).logs.first().set_spare_bytes(Some(bytes));
    set_spare(&pair, 100_000);
    pair.apply(&[config("local.retention.ms", "60000")]);
    pair.run_for(Duration::from_secs(15)).await;
    assert_eq!((pair.log(ME).as_str(), pair.reports(Kind::Storage)), ("", false), "all have expired");

    pair.apply(&[config("local.retention.ms", "86400000"), config("local.retention.bytes", "150000")]);
    pair.until(|pair| pair.reports(Kind::Storage)).await;
    assert_eq!(pair.log(ME), "");
    set_spare(&pair, 1 << 30);
    pair.run_for(Duration::from_secs(15)).await;
    assert_eq!((pair.log(ME).as_str(), pair.reports(Kind::Storage)), ("de", false));

    bucket.set_down(true);
    pair.apply(&[config("local.retention.bytes", "-2")]);
    pair.until(|pair| pair.reports(Kind::Storage)).await;
    bucket.set_down(false);
    pair.until(|pair| pair.log(ME) == "abcde" && !pair.reports(Kind::Storage)).await;
}
