//! Tests how the controller stores the nodes' authorizer settings and the owners of dead letters.
//!
//! The *owner* is the client that set a share group's dead-letter topic.

use crate::controller::config_control::ConfigControl;
use crate::controller::{AlterConfigsRequest, Author, Batch, Controller, ControllerConfig};
use crate::ids::NodeId;
use crate::image::{MetadataImage, read_snapshot, write_snapshot};
use crate::record::FeatureLevel;
use crate::record::{
    AuthorizerSettings, Cause, ConfigResource, ConfigResourceType, DeadLetterOwner, LoginDemands, MetadataRecord,
    NodePolicy, decode_records,
};

const TOPIC: &str = DeadLetterOwner::TOPIC_CONFIG;
const COPY: &str = DeadLetterOwner::COPY_CONFIG;

fn batch() -> Batch {
    let mut batch = Batch::new(Author { controller: NodeId(1), term: 1, unix_ms: 0 }, MetadataImage::empty());
    batch.push(Cause::Formation, FeatureLevel::latest().map(FeatureLevel::record).collect()).unwrap();
    batch
}

/// Replaces the configs of a group, and returns its owner afterwards.
fn replace(batch: &mut Batch, principal: Option<&str>, configs: &[(&str, &str)]) -> Option<String> {
    let controller = Controller::new(ControllerConfig::default(), [7; 32]);
    let client = principal.map(|principal| DeadLetterOwner::new(principal.to_owned(), "::1".to_owned()));
    let group = ConfigResource { kind: ConfigResourceType::Group, name: "g".to_owned() };
    let configs = configs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    let request = AlterConfigsRequest { resources: vec![(group, configs)], validate_only: false };
    ConfigControl { cluster: &controller.cluster, client: client.as_ref() }.replace(batch, &request);
    batch
        .image()
        .cluster
        .dead_letter_owner("g")
        .map(|owner| if owner.is_suspended() { "suspended".to_owned() } else { owner.principal.clone() })
}

#[test]
fn only_a_new_topic_or_enabling_copies_changes_the_owner() {
    let mut batch = batch();
    // Each row replaces the configs that the row before it set.
    for (client, configs, owner) in [
        (Some("a"), vec![(TOPIC, "dlq.a")], Some("a")),
        (Some("b"), vec![(TOPIC, "dlq.a"), (COPY, "FALSE")], Some("a")),
        (Some("b"), vec![(TOPIC, "dlq.b"), (COPY, "invalid")], Some("a")),
        (Some("a"), vec![(TOPIC, "dlq.a")], Some("a")),
        (Some("a"), vec![(TOPIC, "dlq.a"), (COPY, "false")], Some("a")),
        (Some("b"), vec![(TOPIC, "dlq.a")], Some("suspended")),
        (Some("b"), vec![(TOPIC, "dlq.b")], Some("b")),
        (None, vec![(TOPIC, "dlq.c")], None),
        (Some("a"), vec![(TOPIC, "dlq.a")], Some("a")),
        (Some("a"), vec![], None),
    ] {
        assert_eq!(replace(&mut batch, client, &configs).as_deref(), owner, "{configs:?}");
    }
}

#[test]
fn an_owner_is_in_the_log_entry_of_its_config() {
    let mut batch = batch();
    batch.limits.entry_target = 1;
    replace(&mut batch, Some("a"), &[(TOPIC, "dlq.a")]);
    let records = decode_records(&batch.encoded_entries().last().unwrap()).unwrap();
    assert!(matches!(records[..], [.., MetadataRecord::Config { .. }, MetadataRecord::DeadLetterOwner { .. }]));
}

#[test]
fn a_snapshot_keeps_owners_and_authorizer_settings() {
    let mut batch = batch();
    assert!(replace(&mut batch, Some("a"), &[(TOPIC, "dlq.a")]).is_some());
    let settings = Some(AuthorizerSettings::new(["User:root".to_owned()].into(), true));
    let settings = NodePolicy::new(settings, LoginDemands::new(true, false, false));
    batch.push_without_event(MetadataRecord::Policy { node: NodeId(1), settings }).unwrap();
    let mut bytes = Vec::new();
    write_snapshot(batch.image(), &mut bytes).unwrap();
    let cluster = read_snapshot(&bytes[..]).unwrap().cluster;
    assert_eq!(cluster, batch.image().cluster);
    assert_eq!((cluster.policies.size(), cluster.authorizers().count()), (1, 0), "node 1 is not a member");
}
