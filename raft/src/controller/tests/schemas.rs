//! Tests how the built-in schema registry claims and releases the `_schemas` topic, and the configs
//! of schema validation. Every command passes through the log's encoding and a snapshot.
//!
//! A claim's *id epoch* changes whenever records may have been lost, so that the registry skips the
//! schema ids that it may already have assigned. Only a cluster's first registry has the nil epoch.

use super::pinned::{assert_frame, assert_snapshot_item};
use super::stamps::submit;
use super::*;
use crate::controller::log_election::{ElectionCommand, LogReport, LogSummary};
use crate::history::Stamp;
use crate::ids::TopicId;
use crate::mirror::{READ_ONLY, WriteMode};
use crate::schemas::SchemasCommand::{self, Adopt, Release, SkipIds};
use crate::schemas::{FORMAT_VALIDATION, PAYLOAD_VALIDATION, PINNED_CONFIGS, RegistryClaim, VALUE_VALIDATION};

const CREATE: SchemasCommand = SchemasCommand::Create { replication_factor: 3 };

/// A cluster with a finalized upgrade and a history, from whose stamps id epochs are taken.
fn finalized(brokers: i32) -> Cluster {
    let mut cluster = Cluster::with_brokers(brokers);
    // The restart only serves as the first stamped decision, which starts the history.
    restart(&mut cluster, 1, DirectoryState::Online);
    cluster
}

fn send(cluster: &mut Cluster, command: SchemasCommand) -> Result<(), String> {
    submit(cluster, ControllerCommand::Schemas(command)).map(drop).map_err(|error| error.to_string())
}

/// Sends a command that must succeed, and returns the claim after it.
fn claimed(cluster: &mut Cluster, command: SchemasCommand) -> RegistryClaim {
    send(cluster, command).unwrap();
    *cluster.image.schema_registry().unwrap()
}

fn set(cluster: &mut Cluster, topic: &str, name: &str, value: &str) -> Result<(), ControllerError> {
    cluster.set_config(ConfigResource::topic(topic), name, ConfigOp::Set(value.into()))
}

fn delete(cluster: &mut Cluster) -> ControllerResult {
    cluster.request(ControllerRequest::DeleteTopics { topics: vec![TopicRef::Name(SCHEMAS_TOPIC.into())] })
}

fn restart(cluster: &mut Cluster, broker: i32, state: DirectoryState) {
    cluster.now += Duration::from_secs(60);
    let request = ControllerRequest::RegisterBroker(cluster.registration(broker, &[(directory(broker, 0), state)]));
    submit(cluster, ControllerCommand::Stamped(Box::new(StampedRequest::new(request, None, Vec::new())))).unwrap();
    cluster.epochs.insert(NodeId(broker), cluster.image.cluster.broker(NodeId(broker)).unwrap().epoch());
    cluster.heartbeat(broker);
}

#[test]
fn creation_waits_for_brokers_instead_of_using_one_replica() {
    let mut unfinalized = Cluster::at_level(FeatureLevel::METADATA_6, 1);
    assert!(send(&mut unfinalized, CREATE).unwrap_err().contains("finalize-upgrade"));
    let mut cluster = finalized(3);
    cluster.fence(2);
    cluster.fence(3);
    assert!(send(&mut cluster, CREATE).unwrap_err().contains("try again"));
    cluster.start(2);
    let claim = claimed(&mut cluster, CREATE);
    assert_eq!((cluster.partition(claim.partition()).replicas.len(), claim.id_epoch), (3, Uuid::nil()));

    cluster.fence(cluster.partition(claim.partition()).leader.0);
    restart(&mut cluster, 3, DirectoryState::LogLost);
    assert_eq!(claimed(&mut cluster, CREATE), claim, "a failover and a restored follower lose nothing");
}

#[test]
fn the_topic_is_protected_until_its_release_and_its_successor_skips_ids() {
    let mut cluster = finalized(1);
    let id = claimed(&mut cluster, CREATE).partition();
    let topics = vec![NewPartitions { topic: SCHEMAS_TOPIC.into(), count: 2, assignments: None }];
    let growth = ControllerRequest::CreatePartitions(CreatePartitionsRequest { topics, validate_only: false });
    for refusal in [
        format!("{:?}", delete(&mut cluster)),
        format!("{:?}", cluster.request(growth)),
        format!("{:?}", set(&mut cluster, SCHEMAS_TOPIC, "cleanup.policy", "compact,delete")),
        format!("{:?}", cluster.set_config(ConfigResource::topic(SCHEMAS_TOPIC), DURABILITY, ConfigOp::Delete)),
    ] {
        assert!(refusal.contains("rookery schema release"), "{refusal}");
    }
    for (value, mode) in [("true", WriteMode::ReadOnly), ("false", WriteMode::Registry)] {
        set(&mut cluster, SCHEMAS_TOPIC, READ_ONLY, value).unwrap();
        assert_eq!(cluster.image.write_mode(id), mode);
    }
    send(&mut cluster, Release).unwrap();
    delete(&mut cluster).unwrap();
    assert!(!claimed(&mut cluster, CREATE).id_epoch.is_nil());
}

#[test]
fn adoption_pins_the_configs_and_each_change_of_the_claim_starts_a_leader_epoch() {
    let mut cluster = finalized(1);
    assert!(send(&mut cluster, Adopt).unwrap_err().contains("does not exist"));
    cluster.create(named(SCHEMAS_TOPIC, 2, 1)).unwrap();
    assert!(send(&mut cluster, Adopt).unwrap_err().contains("2 partitions"));
    delete(&mut cluster).unwrap();
    let id = cluster.create_on(SCHEMAS_TOPIC, &[1]);
    let mut id_epochs = std::collections::BTreeSet::from([Uuid::nil()]);
    for (command, new_leader_epochs, mode) in [
        (CREATE, 0, WriteMode::Writable),
        (Adopt, 1, WriteMode::Registry),
        (Adopt, 0, WriteMode::Registry),
        (SkipIds, 1, WriteMode::Registry),
        (Release, 1, WriteMode::Writable),
        (Release, 0, WriteMode::Writable),
        (Adopt, 1, WriteMode::Registry),
    ] {
        let expected = cluster.partition(id).leader_epoch.0 + new_leader_epochs;
        send(&mut cluster, command).unwrap();
        assert_eq!((cluster.partition(id).leader_epoch.0, cluster.image.write_mode(id)), (expected, mode));
        id_epochs.extend(cluster.image.schema_registry().map(|claim| claim.id_epoch));
    }
    // The nil epoch, and a new one for `SkipIds` and for each `Adopt` of the unclaimed topic.
    assert_eq!(id_epochs.len(), 4);
    for (name, value) in PINNED_CONFIGS {
        assert_eq!(cluster.image.configs.topic(SCHEMAS_TOPIC, name), Some(value));
    }
}

#[test]
fn two_restores_of_one_backup_get_different_id_epochs() {
    for (brokers, has_topic) in [(1, true), (3, true), (1, false)] {
        let [first, second] = [8, 9].map(|seed| {
            let mut cluster = finalized(brokers);
            let backed_up = has_topic.then(|| claimed(&mut cluster, CREATE).partition());
            // The restore: a controller with its own random seed, and brokers with lost logs.
            cluster.controller = Controller::new(ControllerConfig::default(), [seed; 32]).comparing_logs();
            cluster.controller.activate(1, &cluster.image, cluster.now);
            (1..=brokers).for_each(|broker| restart(&mut cluster, broker, DirectoryState::LogLost));
            if let Some(id) = backed_up {
                for (broker, epoch) in cluster.epochs.clone() {
                    let log = LogSummary::new(0..1, 1, [(LeaderEpoch(0), 0)]);
                    let report = LogReport::new(id, cluster.partition(id).partition_epoch, Some(log));
                    let logs = vec![LogReport { is_restored: true, ..report }];
                    let command = ElectionCommand::Report { broker, epoch, logs };
                    submit(&mut cluster, ControllerCommand::Election(command)).unwrap();
                }
                assert!(cluster.partition(id).has_leader());
            }
            claimed(&mut cluster, CREATE).id_epoch
        });
        assert!(first != second && !first.is_nil(), "{brokers} brokers, topic: {has_topic}");
    }
}

#[test]
fn validation_needs_a_finalized_upgrade_and_an_ordinary_topic() {
    let mut cluster = Cluster::at_level(FeatureLevel::METADATA_6, 1);
    cluster.create_on("t", &[1]);
    assert!(set(&mut cluster, "t", VALUE_VALIDATION, "true").is_err());
    cluster.commit(FeatureLevel::METADATA_7.as_newest());
    set(&mut cluster, "t", VALUE_VALIDATION, "true").unwrap();
    assert!(set(&mut cluster, "t", FORMAT_VALIDATION, "true").is_err());
    cluster.finalize();
    set(&mut cluster, "t", FORMAT_VALIDATION, "true").unwrap();
    for topic in [SCHEMAS_TOPIC, "__consumer_offsets"] {
        cluster.create_on(topic, &[1]);
        assert!(set(&mut cluster, topic, PAYLOAD_VALIDATION, "log").is_err());
    }
}

#[test]
fn the_claim_keeps_its_bytes_in_the_log_and_in_snapshots() {
    let topic = Some(TopicId(Uuid::from_bytes(*b"topic-----------")));
    assert_frame(MetadataRecord::SchemaRegistry { topic, skips_ids: false }, b"\x20\x00\x01topic-----------\x00");
    assert_frame(MetadataRecord::SchemaRegistry { topic: None, skips_ids: true }, b"\x20\x00\x00\x01");
    let mut image = MetadataImage::default();
    image.topics.registry.renew_id_epoch(Stamp { term_id: TermId(2), offset: MetadataOffset(3) });
    for (claim, id) in [(topic, *b"topic-----------"), (None, [0; 16])] {
        image.topics.registry.set_claim(claim);
        assert_snapshot_item(&image, &[&[23][..], &id, &2u64.to_be_bytes(), &3u64.to_be_bytes()].concat());
    }
}
