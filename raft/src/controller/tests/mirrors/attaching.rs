//! Tests the attach command, which makes a topic that has switched mirror its source again.
//!
//! A mirrored topic *switches* when it stops copying from the source cluster and becomes writable.

use super::*;
use crate::record::mirror::limits::EPOCH_RANGES_MAX;

const SOURCE_TOPIC_ID: Option<Uuid> = Some(Uuid::from_u128(7));
const SOURCE_EPOCHS: [SourceEpoch; 1] = [SourceEpoch { epoch: 0, start_offset: 0 }];

impl Cluster {
    pub(super) fn attachment(&self, ids: &[TopicIdPartition]) -> MirrorCommand {
        let revisions = ids.iter().map(|id| (id.topic_id, self.revision(*id))).collect();
        MirrorCommand::Attach { mirror: "m".into(), revisions }
    }

    fn fail_over_at(&mut self, ids: &[TopicIdPartition], offset: i64) {
        self.send(action(ALL_TOPICS, Failover)).unwrap();
        ids.iter().for_each(|id| self.send(self.leader_report(*id, sealed(offset, 0))).unwrap());
    }

    fn mirror_phase(&self) -> MirrorPhase {
        self.image.mirrors().get("m").unwrap().phase
    }
}

/// A level 7 cluster whose topic has been fenced and has switched at offset 5. The mirror is still
/// being promoted.
fn switched_at_level_7() -> (Cluster, TopicIdPartition) {
    let (mut cluster, id) = Cluster::mirroring_at_level_7();
    let positions = vec![ResyncPosition { truncate_to: None, resume_offset: 0 }];
    cluster.send(action(&["t"], Resync)).unwrap();
    cluster
        .send(cluster.topic_change(id, TopicChange::Resynced { source_topic_id: SOURCE_TOPIC_ID, positions }))
        .unwrap();
    cluster.send(cluster.leader_report(id, LeaderEvent::SourceEpochs(SOURCE_EPOCHS.to_vec()))).unwrap();
    cluster.send(cluster.coordinated(CoordinatorChange::GroupsRead { at_ms: 1 })).unwrap();
    cluster.send(action(ALL_TOPICS, Promote { fence: true })).unwrap();
    cluster.send(cluster.topic_change(id, TopicChange::Fence(Some(SourceFence::DenyAcl)))).unwrap();
    cluster.send(cluster.topic_change(id, TopicChange::Switch)).unwrap();
    cluster.send(cluster.leader_report(id, sealed(5, 0))).unwrap();
    (cluster, id)
}

/// [`switched_at_level_7`], upgraded, with the mirror closed and the topic read-only.
fn promoted() -> (Cluster, TopicIdPartition) {
    let (mut cluster, id) = switched_at_level_7();
    cluster.finalize();
    cluster.send(cluster.coordinated(CoordinatorChange::Close)).unwrap();
    cluster.set_config(ConfigResource::topic("t"), READ_ONLY, ConfigOp::Set("true".into())).unwrap();
    (cluster, id)
}

#[test]
fn attaching_needs_level_8_and_a_finished_promotion() {
    let (mut cluster, id) = switched_at_level_7();
    assert!(cluster.send(cluster.attachment(&[id])).unwrap_err().contains("finalize-upgrade"));
    cluster.finalize();
    assert!(cluster.send(cluster.attachment(&[id])).unwrap_err().contains("being promoted"));
}

#[test]
fn attaching_reopens_the_mirror_and_fences_its_old_coordinator() {
    let (mut cluster, id) = promoted();
    let of_old_coordinator = cluster.coordinated(new_topic("late", 1));
    cluster.send(cluster.attachment(&[id])).unwrap();
    cluster.send(of_old_coordinator).unwrap_err();
    let mirror = cluster.image.mirrors().get("m").unwrap();
    assert_eq!((mirror.phase, mirror.groups_read_ms), (MirrorPhase::Active, None));
}

#[test]
fn an_attached_topic_resyncs_with_its_source_id_fence_and_history() {
    let (mut cluster, id) = promoted();
    cluster.send(cluster.attachment(&[id])).unwrap();
    let topic = cluster.image.mirrors().topic(id.topic_id).unwrap();
    assert_eq!((topic.source_topic_id, topic.fence), (SOURCE_TOPIC_ID, Some(SourceFence::DenyAcl)));
    let history = cluster.mirror_history(id);
    assert_eq!((history.switch_offset, &history.source_epochs), (Some(5), &SOURCE_EPOCHS.to_vec()));
    assert_eq!(cluster.mirror_state(id), "resyncing");
    assert!(!cluster.image.is_read_only(id.topic_id));
}

#[test]
fn a_failover_before_the_resync_forgets_the_source_epochs() {
    let (mut cluster, id) = promoted();
    cluster.send(cluster.attachment(&[id])).unwrap();
    // The local records from offset 5 on are still in the log, and are not copies.
    cluster.fail_over_at(&[id], 9);
    let history = cluster.mirror_history(id);
    assert_eq!((history.switch_offset, history.source_epochs.len()), (Some(9), 0));
}

#[test]
fn a_delayed_attach_does_not_rewind_a_later_switch() {
    let (mut cluster, id) = Cluster::mirroring(1);
    cluster.fail_over_at(&[id], 5);
    let delayed = cluster.attachment(&[id]);
    cluster.send(delayed.clone()).unwrap();
    cluster.send(delayed.clone()).unwrap();
    cluster.fail_over_at(&[id], 5);
    assert!(cluster.send(delayed).unwrap_err().contains("its state has changed"));
    assert_eq!((cluster.mirror_state(id), cluster.mirror_phase()), ("failed_over", MirrorPhase::Closed));
}

#[test]
fn one_topic_that_cannot_attach_refuses_the_command() {
    let (mut cluster, t) = Cluster::mirroring(1);
    let u = cluster.copy_topic("u", 1);
    tiering::send(&mut cluster, tiering::CLAIM).unwrap();
    tiering::set(&mut cluster, "u", tiering::ON).unwrap();
    cluster.fail_over_at(&[t, u], 5);
    tiering::upload(&mut cluster, u, 6);
    assert!(cluster.send(cluster.attachment(&[t, u])).unwrap_err().contains("bucket"));
    cluster.send(action(&["t"], Return { finish: true })).unwrap();
    assert!(cluster.send(cluster.attachment(&[t])).unwrap_err().contains("finish the return"));
    assert_eq!(cluster.mirror_phase(), MirrorPhase::Closed);

    cluster.send(cluster.topic_change(t, TopicChange::Returned)).unwrap();
    cluster.send(cluster.attachment(&[t])).unwrap();
    assert_eq!([t, u].map(|id| cluster.mirror_state(id)), ["resyncing", "failed_over"]);
}

#[test]
fn a_topic_attaches_until_its_history_is_full_and_an_empty_mirror_reopens() {
    let (mut cluster, id) = Cluster::mirroring(1);
    for offset in 1..EPOCH_RANGES_MAX as i64 {
        cluster.fail_over_at(&[id], offset);
        cluster.send(cluster.attachment(&[id])).unwrap();
        cluster.send(cluster.claim(1)).unwrap();
        cluster.send(cluster.topic_change(id, resynced(1, Some(offset)))).unwrap();
        assert_eq!(cluster.image.write_mode(id), FETCHING);
    }
    cluster.fail_over_at(&[id], 100);
    assert!(cluster.send(cluster.attachment(&[id])).unwrap_err().contains("copied whole"));
    cluster.request(ControllerRequest::DeleteTopics { topics: vec![TopicRef::Name("t".into())] }).unwrap();
    cluster.send(cluster.attachment(&[])).unwrap();
    cluster.send(cluster.claim(1)).unwrap();
    let id = cluster.copy_topic("t", 1);
    assert_eq!(cluster.image.write_mode(id), FETCHING);
}
