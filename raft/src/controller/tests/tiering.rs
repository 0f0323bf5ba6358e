//! Tests the controller's tiering commands. Each passes through the log's encoding and a snapshot.
//!
//! The *claim* says which bucket the cluster uses. A partition's *pointer* describes the part of
//! its log that is there, and names the *manifest*, the object that lists its segments. A
//! *rehearsal* is a restored cluster that only reads the bucket.

mod configs;
mod formats;

use super::stamps::submit;
use super::*;
use crate::ids::TopicId;
use crate::mirror::{EpochRange, MirrorHistory, WriteMode};
use crate::mutation::Mutation;
use crate::schemas::SchemasCommand;
use crate::tiering::*;

const BUCKET: Uuid = Uuid::from_bytes(*b"bucket----------");
pub(super) const CLAIM: TieringCommand = TieringCommand::Claim { id: BUCKET, takes_over: false };
const TAKE_OVER: TieringCommand = TieringCommand::Claim { id: BUCKET, takes_over: true };
pub(super) const ON: &str = "remote.storage.enable=true";
const OFF: &str = "remote.storage.enable=false remote.log.delete.on.disable=true";

/// A cluster with one broker, a claimed bucket and the tiered topic `t`.
fn tiered() -> (Cluster, TopicIdPartition) {
    let mut cluster = Cluster::with_brokers(1);
    send(&mut cluster, CLAIM).unwrap();
    let id = cluster.create_on("t", &[1]);
    set(&mut cluster, "t", ON).unwrap();
    (cluster, id)
}

pub(super) fn send(cluster: &mut Cluster, command: TieringCommand) -> Result<TieringResponse, String> {
    match submit(cluster, ControllerCommand::Tiering(command)).map_err(|error| error.to_string())? {
        CommandResponse::Tiering(response) => Ok(response),
        other => panic!("{other:?}"),
    }
}

fn pairs(configs: &str) -> impl Iterator<Item = (String, String)> {
    configs.split(' ').filter_map(|pair| pair.split_once('=')).map(|(name, value)| (name.to_owned(), value.to_owned()))
}

/// Sets the configs of a topic, or the cluster's if `topic` is empty.
pub(super) fn set(cluster: &mut Cluster, topic: &str, configs: &str) -> Result<(), String> {
    let resource = if topic.is_empty() { ConfigResource::cluster() } else { ConfigResource::topic(topic) };
    let changes = pairs(configs).map(|(name, value)| ConfigChange { name, op: ConfigOp::Set(value) }).collect();
    let request = IncrementalAlterConfigsRequest { resources: vec![(resource, changes)], validate_only: false };
    match cluster.request(ControllerRequest::IncrementalAlterConfigs(request)) {
        Ok(ControllerResponse::AlterConfigs(mut results)) => results.remove(0).map_err(|error| error.to_string()),
        other => panic!("{other:?}"),
    }
}

/// A valid commit that advances the partition's pointer to the offset `end`.
fn prepare(cluster: &Cluster, partition: TopicIdPartition, end: i64) -> PointerCommit {
    let manifest = ObjectId { generation: cluster.image.next_generation(partition), unique: end.cast_unsigned() };
    PointerCommit {
        partition,
        leader_epoch: cluster.partition(partition).leader_epoch,
        read_at: cluster.image.offset,
        previous: cluster.image.remote_pointer(partition).map(|pointer| pointer.manifest),
        pointer: RemotePointer { manifest, log_start: 1, end, ..RemotePointer::default() },
    }
}

/// Whether each commit succeeds.
fn commit(cluster: &mut Cluster, commits: &[PointerCommit]) -> Vec<bool> {
    let broker = cluster.partition(commits[0].partition).leader;
    let command = TieringCommand::Commit { broker, epoch: cluster.epochs[&broker], commits: commits.to_vec() };
    match send(cluster, command) {
        Ok(TieringResponse::Committed(results)) => results.iter().map(Result::is_ok).collect(),
        other => panic!("{other:?}"),
    }
}

pub(super) fn upload(cluster: &mut Cluster, id: TopicIdPartition, end: i64) {
    let prepared = prepare(cluster, id, end);
    assert_eq!(commit(cluster, &[prepared]), [true]);
}

#[test]
fn every_check_of_a_commit_is_needed() {
    type Edit = fn(&mut PointerCommit);
    let cases: [(Mutation, Edit); 7] = [
        (Mutation::PointerFromDeposedLeader, |it| it.leader_epoch.0 -= 1),
        (Mutation::PointerReplacesUnread, |it| it.previous = None),
        (Mutation::PointerFromEarlierTiering, |it| it.read_at.0 = 0),
        (Mutation::PointerMovesBack, |it| it.pointer.log_start = 0),
        (Mutation::PointerMovesBack, |it| it.pointer.end = 9),
        (Mutation::PointerMovesBack, |it| it.pointer.manifest.generation = it.previous.unwrap().generation),
        (Mutation::PointerMovesBack, |it| it.pointer.manifest = it.previous.unwrap()),
    ];
    // Each edit makes the commit invalid, and its mutation disables the check that refuses it.
    for (mutation, edit) in cases {
        let (mut cluster, id) = tiered();
        upload(&mut cluster, id, 10);
        let mut wrong = prepare(&cluster, id, 20);
        edit(&mut wrong);
        assert_eq!(commit(&mut cluster, &[wrong]), [false], "{wrong:?}");
        let _planted = crate::mutation::plant(mutation);
        assert_eq!(commit(&mut cluster, &[wrong]), [true], "{wrong:?}");
    }
}

#[test]
fn one_of_two_competing_commits_wins_and_changes_only_its_pointer() {
    let (mut cluster, id) = tiered();
    let before = cluster.image.clone();
    let rivals = [10, 20].map(|end| prepare(&cluster, id, end));
    let stale = TieringCommand::Commit { broker: NodeId(1), epoch: BrokerEpoch(99), commits: rivals.to_vec() };
    assert!(send(&mut cluster, stale).unwrap_err().contains("epoch 99"));
    for _ in 0..2 {
        assert_eq!(commit(&mut cluster, &rivals), [true, false]);
        assert_eq!((cluster.image.offset.0, &cluster.image.events), (before.offset.0 + 1, &before.events));
    }
    let mut replayed = MetadataDelta::new(before.clone());
    let record = MetadataRecord::Tiering(TieringRecord::Pointer { id, pointer: rivals[0].pointer });
    replayed.replay(cluster.image.offset, &record).unwrap();
    for delta in [replayed, MetadataDelta::between(before, &cluster.image)] {
        assert!(delta.pointer_changes().eq([id]));
        assert!(delta.topics.is_empty() && delta.configs.is_empty() && delta.tiering_changes().next().is_none());
    }
}

#[test]
fn an_adopted_manifest_raises_the_leader_epoch_once() {
    let (mut cluster, id) = tiered();
    let mut adopted = prepare(&cluster, id, 10);
    for (last_epoch, succeeds, leader_epoch) in [(i32::MAX, false, 0), (7, true, 8), (7, true, 8)] {
        adopted.pointer.last_epoch = LeaderEpoch(last_epoch);
        assert_eq!(commit(&mut cluster, &[adopted]), [succeeds]);
        assert_eq!(cluster.partition(id).leader_epoch.0, leader_epoch);
    }
}

/// The tiering of a topic is interrupted when it is turned off, or the topic is deleted and
/// recreated.
#[test]
fn an_interruption_removes_pointers_and_fences_earlier_commits() {
    for is_recreated in [false, true] {
        let (mut cluster, id) = tiered();
        let mut late = prepare(&cluster, id, 5);
        late.pointer.manifest.generation += 1000;
        upload(&mut cluster, id, 10);
        if is_recreated {
            let registration = cluster.partition(id);
            cluster.commit(vec![MetadataRecord::RemoveTopic { topic_id: id.topic_id }]);
            cluster.commit(vec![
                MetadataRecord::Topic { name: "t".into(), id: id.topic_id },
                MetadataRecord::Partition { topic_id: id.topic_id, partition: 0, registration },
            ]);
        } else {
            set(&mut cluster, "t", OFF).unwrap();
        }
        assert_eq!((cluster.image.remote_pointer(id), cluster.image.tiering_config(id.topic_id)), (None, None));
        set(&mut cluster, "t", ON).unwrap();
        assert_eq!(commit(&mut cluster, &[late]), [false]);
        upload(&mut cluster, id, 5);
    }
}

#[test]
fn a_release_ends_the_tiering_of_schemas_and_lasts_until_a_takeover() {
    let (mut cluster, _) = tiered();
    submit(&mut cluster, ControllerCommand::Schemas(SchemasCommand::Create { replication_factor: 1 })).unwrap();
    let schemas = cluster.image.schema_registry().unwrap().partition();
    upload(&mut cluster, schemas, 10);
    let other = TieringCommand::Claim { id: Uuid::nil(), takes_over: true };
    assert!(send(&mut cluster, other).unwrap_err().contains("another bucket"));
    assert!(send(&mut cluster, TieringCommand::Release).unwrap_err().contains("topic t is tiered"));
    set(&mut cluster, "t", OFF).unwrap();
    send(&mut cluster, TieringCommand::Release).unwrap();
    assert_eq!(cluster.image.remote_pointer(schemas), None);
    assert!(send(&mut cluster, CLAIM).unwrap_err().contains("was released"));
    send(&mut cluster, TAKE_OVER).unwrap();
    assert!(cluster.image.tiered_topics().eq([schemas.topic_id]));
}

#[test]
fn schemas_stay_in_the_bucket_when_the_registry_releases_them() {
    let (mut cluster, _) = tiered();
    submit(&mut cluster, ControllerCommand::Schemas(SchemasCommand::Create { replication_factor: 1 })).unwrap();
    let schemas = cluster.image.schema_registry().unwrap().partition();
    upload(&mut cluster, schemas, 10);
    submit(&mut cluster, ControllerCommand::Schemas(SchemasCommand::Release)).unwrap();
    assert!(cluster.image.remote_pointer(schemas).is_some());
}

#[test]
fn a_rehearsal_restores_groups_but_writes_only_after_a_takeover() {
    let (mut cluster, id) = tiered();
    let claim = BucketClaim { id: BUCKET, rehearsal: true, pending_groups: Some("p".into()), reserved_topic: None };
    Arc::make_mut(&mut cluster.image).topics.tiering.claim = Some(claim.clone());
    send(&mut cluster, CLAIM).unwrap();
    send(&mut cluster, TieringCommand::GroupsRestored).unwrap();
    assert_eq!(cluster.image.bucket_claim(), Some(&BucketClaim { pending_groups: None, ..claim }));
    assert!(send(&mut cluster, TieringCommand::ReserveTopic).unwrap_err().contains("rehearsal"));
    send(&mut cluster, TAKE_OVER).unwrap();
    upload(&mut cluster, id, 10);
}

/// A restore from the bucket first *reserves* a topic id. A later reservation replaces it.
#[test]
fn the_last_reservation_is_restored_above_the_epochs_of_its_source() {
    let (mut cluster, _) = tiered();
    let [superseded, topic_id] = [(); 2].map(|()| match send(&mut cluster, TieringCommand::ReserveTopic) {
        Ok(TieringResponse::Reserved(id)) => id,
        other => panic!("{other:?}"),
    });
    let pointer = Some(RemotePointer { end: 10, last_epoch: LeaderEpoch(4), ..RemotePointer::default() });
    let mirrored_epochs = vec![EpochRange { first: LeaderEpoch(6), end: None }];
    let partitions = vec![
        RestoredPartition::default(),
        RestoredPartition { pointer, mirror_history: None },
        RestoredPartition { pointer, mirror_history: Some(MirrorHistory { mirrored_epochs, ..Default::default() }) },
    ];
    let restore = |id: TopicId, name: &str| {
        let configs = pairs("cleanup.policy=compact").collect();
        let partitions = partitions.clone();
        let topic = RestoredTopic { id, name: name.into(), replication_factor: -1, configs, partitions };
        TieringCommand::RestoreTopic(Box::new(topic))
    };
    assert!(send(&mut cluster, restore(superseded, "u")).unwrap_err().contains("superseded"));
    assert!(send(&mut cluster, restore(topic_id, "t")).unwrap_err().contains("already exists"));
    for _ in 0..2 {
        send(&mut cluster, restore(topic_id, "u")).unwrap();
    }
    let ids = [0, 1, 2].map(|partition| TopicIdPartition { topic_id, partition });
    assert_eq!(ids.map(|id| cluster.partition(id).leader_epoch.0), [0, 5, 7]);
    assert_eq!(ids.map(|id| cluster.image.remote_pointer(id).copied()), [None, pointer, pointer]);
    assert_eq!(cluster.image.mirrors().history(ids[2]).unwrap().mirrored_epochs[0].end, Some(LeaderEpoch(7)));
    assert_eq!(cluster.image.write_mode(ids[2]), WriteMode::Writable);
    assert!(cluster.image.tiering_config(topic_id).unwrap().compacted);
    assert_eq!(cluster.image.bucket_claim().unwrap().reserved_topic, None);
}
