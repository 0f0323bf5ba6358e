//! Tests the controller's mirror commands. Each passes through the log's encoding and a snapshot.
//!
//! A *mirror* copies topics from a source cluster, and its *coordinator* is the broker that polls
//! the source. A *promotion* lets topics catch up, optionally behind a *fence* that blocks writes
//! on the source. They then *switch* to writable, once each leader has *sealed* (fully committed)
//! its log. `crate::mirror` has the other terms, and all states.

mod attaching;
mod formats;
mod model;
mod promotions;
mod reserved_epochs;
mod topic_rules;
mod users;

use super::stamps::submit;
use super::*;
use crate::controller::recovery_control::RecoveryCommand;
use crate::ids::TopicId;
use crate::mirror::MirrorAction::{Failover, Pause, Promote, Resume, Resync, Return};
use crate::mirror::*;

/// An action that names no topic applies to the whole mirror.
const ALL_TOPICS: &[&str] = &[];
const FETCHING: WriteMode = WriteMode::Mirrored { is_fetching: true, is_promoting: false };

/// Creates the mirror `m`, which takes over the existing topics in `adopt`.
fn creation(adopt: &[&str]) -> MirrorCommand {
    let adoption = |topic: &&str| Adoption { topic: (*topic).into(), source_topic_id: None, switch_offsets: vec![7] };
    let spec = MirrorSpec { source: vec!["source:9092".into()], ..Default::default() };
    let adopt = adopt.iter().map(adoption).collect();
    MirrorCommand::Create { mirror: "m".into(), spec, source_cluster_id: "source".into(), adopt }
}

fn deletion() -> MirrorCommand {
    MirrorCommand::Delete { mirror: "m".into() }
}

fn action(topics: &[&str], action: MirrorAction) -> MirrorCommand {
    MirrorCommand::Act { mirror: "m".into(), topics: topics.iter().map(|topic| (*topic).into()).collect(), action }
}

fn new_topic(name: &str, partitions: i32) -> CoordinatorChange {
    CoordinatorChange::CreateTopic { name: name.into(), source_topic_id: None, partitions, configs: BTreeMap::new() }
}

fn sealed(log_end: i64, open_transactions: u32) -> LeaderEvent {
    LeaderEvent::Sealed { log_end, source_end: None, open_transactions }
}

fn stop(cause: StopCause) -> TopicChange {
    TopicChange::Stop { cause, message: "why".into() }
}

fn resynced(partitions: usize, truncate_to: Option<i64>) -> TopicChange {
    let positions = vec![ResyncPosition { truncate_to, resume_offset: 0 }; partitions];
    TopicChange::Resynced { source_topic_id: None, positions }
}

impl Cluster {
    /// Three brokers, and the mirror `m` with the topic `t`.
    fn mirroring(partitions: i32) -> (Self, TopicIdPartition) {
        Self::with_brokers(3).with_mirror(partitions)
    }

    /// Like [`Self::mirroring`], at the first level that has mirrors.
    fn mirroring_at_level_7() -> (Self, TopicIdPartition) {
        let mut cluster = Self::at_level(FeatureLevel::METADATA_6, 3);
        assert!(cluster.send(creation(&[])).unwrap_err().contains("finalize-upgrade"));
        cluster.commit(FeatureLevel::METADATA_7.as_newest());
        cluster.with_mirror(1)
    }

    fn with_mirror(self, partitions: i32) -> (Self, TopicIdPartition) {
        let mut cluster = self;
        cluster.send(creation(&[])).unwrap();
        cluster.send(cluster.claim(1)).unwrap();
        let id = cluster.copy_topic("t", partitions);
        (cluster, id)
    }

    /// A refused item counts as an error.
    fn send(&mut self, command: MirrorCommand) -> Result<(), String> {
        match submit(self, ControllerCommand::Mirror(command)).map_err(|error| error.to_string())? {
            CommandResponse::Mirror(mut refusals) => refusals.pop().map_or(Ok(()), |(_, why)| Err(why)),
            other => panic!("{other:?}"),
        }
    }

    fn copy_topic(&mut self, name: &str, partitions: i32) -> TopicIdPartition {
        self.send(self.coordinated(new_topic(name, partitions))).unwrap();
        TopicIdPartition { topic_id: self.image.topics.id_of(name).unwrap(), partition: 0 }
    }

    fn coordinator_epoch(&self) -> i64 {
        self.image.mirrors().get("m").map_or(0, |mirror| mirror.coordinator_epoch)
    }

    fn revision(&self, id: TopicIdPartition) -> i64 {
        self.image.mirrors().topic(id.topic_id).map_or(0, |topic| topic.revision)
    }

    /// The command that makes `broker` the mirror's coordinator.
    fn claim(&self, broker: i32) -> MirrorCommand {
        let broker = NodeId(broker);
        let coordinator_epoch = self.coordinator_epoch();
        MirrorCommand::Claim { mirror: "m".into(), coordinator_epoch, broker, broker_epoch: self.epochs[&broker] }
    }

    /// The command by which the current coordinator requests `change`.
    fn coordinated(&self, change: CoordinatorChange) -> MirrorCommand {
        let coordinator_epoch = self.coordinator_epoch();
        MirrorCommand::Coordinator { mirror: "m".into(), coordinator_epoch, changes: vec![change] }
    }

    fn topic_change(&self, id: TopicIdPartition, change: TopicChange) -> MirrorCommand {
        self.coordinated(CoordinatorChange::Topic { id: id.topic_id, revision: self.revision(id), change })
    }

    fn switch(&self, ids: impl IntoIterator<Item = TopicId>) -> MirrorCommand {
        let changes = ids.into_iter().map(|id| {
            let revision = self.revision(TopicIdPartition { topic_id: id, partition: 0 });
            CoordinatorChange::Topic { id, revision, change: TopicChange::Switch }
        });
        let coordinator_epoch = self.coordinator_epoch();
        MirrorCommand::Coordinator { mirror: "m".into(), coordinator_epoch, changes: changes.collect() }
    }

    fn leader_report(&self, id: TopicIdPartition, event: LeaderEvent) -> MirrorCommand {
        let PartitionRegistration { leader, leader_epoch, .. } = self.partition(id);
        let report = LeaderReport { partition: id, leader_epoch, revision: self.revision(id), event };
        MirrorCommand::Leader { broker: leader, reports: vec![report] }
    }

    fn mirror_state(&self, id: TopicIdPartition) -> &'static str {
        self.image.mirrors().topic(id.topic_id).unwrap().state.name()
    }

    fn mirror_history(&self, id: TopicIdPartition) -> &MirrorHistory {
        self.image.mirrors().history(id).unwrap()
    }
}

#[test]
fn a_topic_is_promoted_partition_by_partition_and_returns() {
    let (mut cluster, first) = Cluster::mirroring(1);
    let second = TopicIdPartition { partition: 1, ..first };
    let topics = vec![NewPartitions { topic: "t".into(), count: 2, assignments: None }];
    let grown =
        cluster.request(ControllerRequest::CreatePartitions(CreatePartitionsRequest { topics, validate_only: false }));
    assert!(format!("{grown:?}").contains("PolicyViolation"));
    cluster.send(cluster.topic_change(first, TopicChange::Grow { partitions: 2 })).unwrap();
    assert_eq!(cluster.image.write_mode(second), FETCHING);
    assert!(cluster.send(deletion()).unwrap_err().contains("rookery mirror failover m"));

    cluster.send(action(ALL_TOPICS, Promote { fence: true })).unwrap();
    cluster.send(cluster.topic_change(first, TopicChange::Fence(Some(SourceFence::DenyAcl)))).unwrap();
    cluster.send(cluster.coordinated(CoordinatorChange::Close)).unwrap_err();
    cluster.send(cluster.topic_change(first, TopicChange::Switch)).unwrap();
    cluster.send(cluster.leader_report(first, sealed(5, 0))).unwrap();
    assert_eq!([first, second].map(|id| cluster.image.write_mode(id)), [WriteMode::Writable, WriteMode::Switching]);
    cluster.send(cluster.leader_report(second, sealed(5, 0))).unwrap();
    assert_eq!(cluster.mirror_state(first), "promoted");
    cluster.send(cluster.coordinated(CoordinatorChange::Close)).unwrap();
    cluster.send(cluster.coordinated(new_topic("late", 1))).unwrap_err();

    cluster.send(action(ALL_TOPICS, Return { finish: true })).unwrap();
    cluster.send(cluster.topic_change(first, TopicChange::Returned)).unwrap();
    assert_eq!(cluster.image.write_mode(first), WriteMode::ReadOnly);
    let event = &cluster.image.events.iter().next_back().unwrap().1.what;
    assert_eq!((event.kind(), event.mirror(), event.concerns_topic("t")), ("mirror_changed", Some("m"), true));
    cluster.send(deletion()).unwrap();
    assert_eq!(cluster.image.write_mode(first), WriteMode::Writable);
    assert_eq!(cluster.mirror_history(first).switch_offset, Some(5));
}

#[test]
fn the_switch_offset_ignores_abort_markers_but_follows_a_shorter_log() {
    let (mut cluster, id) = Cluster::mirroring(1);
    cluster.send(action(ALL_TOPICS, Failover)).unwrap();
    for (report, offset) in [(sealed(10, 2), 10), (sealed(8, 1), 8), (sealed(9, 0), 8)] {
        assert_eq!(cluster.image.write_mode(id), WriteMode::Switching);
        cluster.send(cluster.leader_report(id, report)).unwrap();
        assert_eq!(cluster.mirror_history(id).switch_offset, Some(offset));
    }
    assert_eq!((cluster.mirror_state(id), cluster.mirror_history(id).aborted_transactions), ("failed_over", 2));
}

#[test]
fn a_stopped_topic_resumes_only_if_its_cause_would_be_detected_again() {
    let (mut cluster, id) = Cluster::mirroring(1);
    let other = cluster.copy_topic("other", 1);
    cluster.send(cluster.topic_change(id, stop(StopCause::InvalidBatch))).unwrap();
    cluster.send(action(&["t"], Resume)).unwrap();
    for cause in [StopCause::TopicDeleted, StopCause::TombstonesMissed] {
        cluster.send(cluster.topic_change(id, stop(cause))).unwrap();
        cluster.send(action(ALL_TOPICS, Promote { fence: false })).unwrap_err();
        cluster.send(action(ALL_TOPICS, Pause)).unwrap();
        cluster.send(action(ALL_TOPICS, Resume)).unwrap();
        assert!(cluster.send(action(ALL_TOPICS, Resume)).unwrap_err().contains("resync"));
        cluster.send(action(ALL_TOPICS, Resync)).unwrap();
        assert_eq!([id, other].map(|id| cluster.mirror_state(id)), ["resyncing", "mirroring"]);
        cluster.send(cluster.topic_change(id, stop(StopCause::InvalidBatch))).unwrap();
        assert_eq!(cluster.image.mirrors().topic(id.topic_id).unwrap().stop_cause, Some(cause));
        cluster.send(action(&["t"], Resume)).unwrap_err();
        cluster.send(action(&["t"], Resync)).unwrap();
        cluster.send(cluster.topic_change(id, resynced(1, None))).unwrap();
    }
}

#[test]
fn an_adoption_is_atomic_needs_no_leader_and_cannot_skip_its_comparison() {
    let (mut cluster, _) = Cluster::mirroring(1);
    let id = cluster.create_on("old", &[3]);
    cluster.set_config(ConfigResource::topic("old"), READ_ONLY, ConfigOp::Set("TRUE".into())).unwrap();
    cluster.fence(3);
    cluster.send(creation(&["old", "missing"])).unwrap_err();
    assert_eq!(cluster.image.write_mode(id), WriteMode::ReadOnly);
    cluster.send(creation(&["old"])).unwrap();
    assert!(!cluster.image.is_read_only(id.topic_id));
    cluster.send(action(&["old"], Pause)).unwrap();
    cluster.send(action(&["old"], Resume)).unwrap_err();
    cluster.send(action(&["old"], Resync)).unwrap();
    assert_eq!(cluster.mirror_history(id).switch_offset, Some(7));
    cluster.send(cluster.topic_change(id, resynced(1, Some(7)))).unwrap_err();
    cluster.heartbeat(3);
    let leader_epoch = cluster.partition(id).leader_epoch;
    assert_eq!(cluster.mirror_history(id).mirrored_epochs, [EpochRange { first: leader_epoch, end: None }]);
    cluster.send(cluster.topic_change(id, resynced(1, Some(7)))).unwrap();
    assert_eq!(cluster.mirror_history(id).truncations, [Truncation { offset: 7, leader_epoch: leader_epoch.next() }]);
}

#[test]
fn read_only_needs_level_7_spares_internal_topics_and_reaches_the_replicas() {
    let mut cluster = Cluster::at_level(FeatureLevel::METADATA_6, 1);
    let id = cluster.create_on("t", &[1]);
    cluster.create_on("__consumer_offsets", &[1]);
    let set = |cluster: &mut Cluster, topic: &str| {
        cluster.set_config(ConfigResource::topic(topic), READ_ONLY, ConfigOp::Set("true".into()))
    };
    set(&mut cluster, "t").unwrap_err();
    cluster.finalize();
    set(&mut cluster, "__consumer_offsets").unwrap_err();
    let mut delta = MetadataDelta::new(cluster.image.clone());
    set(&mut cluster, "t").unwrap();
    cluster.log.last().unwrap().iter().for_each(|record| delta.replay(cluster.image.offset, record).unwrap());
    assert!(delta.mirror_changes().eq([id.topic_id]));
    assert!(MetadataDelta::between(delta.base().clone(), &cluster.image).mirror_changes().eq([id.topic_id]));
}

#[test]
fn reports_never_displace_the_source_epoch_of_the_log_end() {
    let (mut cluster, id) = Cluster::mirroring(1);
    let epochs = |range: std::ops::Range<i32>| -> Vec<_> {
        range.map(|epoch| SourceEpoch { epoch, start_offset: epoch.into() }).collect()
    };
    for (range, is_valid) in [(0..8, true), (8..17, false), (8..16, true), (16..24, true), (16..17, true)] {
        let report = cluster.leader_report(id, LeaderEvent::SourceEpochs(epochs(range)));
        assert_eq!(cluster.send(report).is_ok(), is_valid);
    }
    assert_eq!(cluster.mirror_history(id).source_epochs, epochs(8..24));
}

#[test]
fn a_quorum_recovery_stops_mirrored_topics_and_adopts_their_logs_as_mirrored() {
    let (mut cluster, id) = Cluster::mirroring(1);
    let image = Arc::make_mut(&mut cluster.image);
    image.offset.0 += 100;
    image.cluster.history.begin_recovery(TermId(9), image.offset);
    image.topics.mirrors.halt(image.offset);
    let holders = BTreeMap::from([(1, [NodeId(1)].into())]);
    let adopt = RecoveryCommand::Adopt { topic_id: id.topic_id, name: "t".into(), holders };
    submit(&mut cluster, ControllerCommand::Recovery(adopt)).unwrap();
    assert!(cluster.mirror_history(TopicIdPartition { partition: 1, ..id }).is_open());
    assert!(cluster.send(action(&["t"], Resume)).unwrap_err().contains("resync"));
    assert_eq!(cluster.image.mirrors().topic(id.topic_id).unwrap().stop_cause, Some(StopCause::Diverged));
}

#[test]
fn a_quorum_recovery_counts_as_a_divergence_if_the_resync_could_delete_records() {
    use StopCause::{Diverged, RecordsLost, TombstonesMissed};
    for (before, local_retention, after) in [
        (None, false, Some(Diverged)),
        (Some(RecordsLost), false, Some(Diverged)),
        (Some(TombstonesMissed), false, Some(TombstonesMissed)),
        (None, true, None),
    ] {
        let mut topic = MirroredTopic { stop_cause: before, ..MirroredTopic::new("m", None, TopicState::Mirroring) };
        topic.halt(local_retention);
        topic.act(Resync).unwrap();
        assert_eq!(topic.stop_cause, after, "{before:?} {local_retention}");
    }
}

#[test]
fn a_mirror_that_takes_over_the_schemas_ends_the_claim() {
    use crate::schemas::{SCHEMAS_TOPIC, SchemasCommand};
    let (mut cluster, _) = Cluster::mirroring(1);
    submit(&mut cluster, ControllerCommand::Schemas(SchemasCommand::Create { replication_factor: 3 })).unwrap();
    cluster.set_config(ConfigResource::topic(SCHEMAS_TOPIC), READ_ONLY, ConfigOp::Set("true".into())).unwrap();
    cluster.send(creation(&[SCHEMAS_TOPIC])).unwrap();
    assert_eq!(cluster.image.schema_registry(), None);
    let refusal = submit(&mut cluster, ControllerCommand::Schemas(SchemasCommand::Adopt)).unwrap_err();
    assert!(refusal.to_string().contains("rookery mirror promote"), "{refusal}");
}

#[test]
fn a_resync_cannot_truncate_uploaded_records() {
    let (mut cluster, id) = Cluster::mirroring(1);
    tiering::send(&mut cluster, tiering::CLAIM).unwrap();
    tiering::set(&mut cluster, "t", tiering::ON).unwrap();
    tiering::upload(&mut cluster, id, 10);
    cluster.send(cluster.topic_change(id, stop(StopCause::Diverged))).unwrap();
    cluster.send(action(&["t"], Resync)).unwrap();
    assert!(cluster.send(cluster.topic_change(id, resynced(1, Some(9)))).unwrap_err().contains("bucket"));
    cluster.send(cluster.topic_change(id, resynced(1, Some(10)))).unwrap();
}
