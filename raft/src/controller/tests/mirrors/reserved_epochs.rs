//! Tests how the controller keeps a mirrored partition's leader epochs apart from its source's.
//!
//! The controller raises the leader epoch far above the source's, and *reserves* those in between.

use super::*;

impl Cluster {
    fn with_reserved_epochs() -> (Self, TopicIdPartition) {
        let (mut cluster, id) = Self::mirroring_at_level_7();
        assert_eq!(cluster.see_source_epoch(id, 300), 0, "a node of 0.3.0 cannot read the record");
        cluster.finalize();
        assert_eq!(cluster.see_source_epoch(id, 300), 100_300);
        (cluster, id)
    }

    /// Returns the partition's leader epoch.
    fn see_source_epoch(&mut self, id: TopicIdPartition, epoch: i32) -> i32 {
        self.report_source_epoch(id, epoch, 0)
    }

    fn report_source_epoch(&mut self, id: TopicIdPartition, epoch: i32, log_end: i64) -> i32 {
        self.send(self.leader_report(id, LeaderEvent::SourceLeaderEpoch { epoch, log_end })).unwrap();
        assert!(!self.image.must_reserve_epochs(id, epoch), "the leader would report it forever");
        self.partition(id).leader_epoch.0
    }

    fn reserved<const N: usize>(&self, id: TopicIdPartition, epochs: [i32; N]) -> [bool; N] {
        epochs.map(|epoch| self.mirror_history(id).is_reserved(LeaderEpoch(epoch)))
    }

    fn truncate_copy(&mut self, id: TopicIdPartition) {
        self.send(action(&["t"], Resync)).unwrap();
        self.send(self.topic_change(id, resynced(1, Some(0)))).unwrap();
    }
}

#[test]
fn the_leader_epoch_rises_again_only_when_the_source_comes_near() {
    let (mut cluster, id) = Cluster::with_reserved_epochs();
    assert_eq!(cluster.reserved(id, [-1, 0, 300, 100_299, 100_300]), [false, true, true, true, false]);
    for harmless in [-1, 0, 50_000, i32::MAX] {
        assert_eq!(cluster.see_source_epoch(id, harmless), 100_300);
    }
    assert_eq!(cluster.see_source_epoch(id, 1_000_000), 1_100_000);
    assert_eq!(cluster.partition(id).isr.len(), 3);
}

#[test]
fn a_reserved_epoch_ends_with_the_mirrored_records() {
    let (mut cluster, id) = Cluster::with_reserved_epochs();
    assert_eq!(cluster.mirror_history(id).last_mirrored_epoch(LeaderEpoch(100_300)), LeaderEpoch(100_300));
    cluster.send(action(ALL_TOPICS, Failover)).unwrap();
    cluster.send(cluster.leader_report(id, sealed(5, 0))).unwrap();
    cluster.send(deletion()).unwrap();
    assert_eq!(cluster.partition(id).leader_epoch, LeaderEpoch(100_301));
    assert_eq!(cluster.mirror_history(id).last_mirrored_epoch(LeaderEpoch(100_305)), LeaderEpoch(100_300));
    cluster.send(creation(&["t"])).unwrap();
    assert_eq!(cluster.reserved(id, [300]), [true], "an adoption keeps the reservation");
}

#[test]
fn an_epoch_from_before_a_truncation_is_never_reserved() {
    let (mut cluster, id) = Cluster::with_reserved_epochs();
    for source_epoch in (1..10).map(|round| round * 200_000) {
        let before = cluster.partition(id).leader_epoch.0;
        cluster.truncate_copy(id);
        cluster.see_source_epoch(id, source_epoch);
        assert_eq!(cluster.reserved(id, [300, before, source_epoch]), [true, false, true]);
    }
}

#[test]
fn an_epoch_with_records_is_reserved_only_until_a_truncation() {
    let (mut cluster, id) = Cluster::with_reserved_epochs();
    cluster.report_source_epoch(id, 200_000, 100);
    assert_eq!(cluster.reserved(id, [0, 100_300, 200_000]), [true, true, true]);
    cluster.truncate_copy(id);
    assert_eq!(cluster.reserved(id, [0, 100_300, 200_000]), [true, false, true]);
}

#[test]
fn copying_a_deleted_topic_again_does_not_use_up_epochs() {
    let mut history = MirrorHistory::default();
    assert_eq!(history.reserve_epochs(LeaderEpoch(100_305), 300, 0), LeaderEpoch(100_305));
    assert!(history.is_reserved(LeaderEpoch(300)));
}
