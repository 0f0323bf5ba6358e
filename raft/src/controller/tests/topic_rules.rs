//! Tests how the controller enforces the `topic.rules.*` configs and `deletion.protection.enable`.

use super::tiering::{CLAIM, send, set};
use super::*;
use crate::controller::topic_rules::*;
use crate::image::retention_defaults;
use crate::tiering::{RestoredPartition, RestoredTopic, TieringCommand, TieringResponse};

pub(super) const PROTECTED: &str = "deletion.protection.enable=true";
const RETENTION: &str = "topic.rules.min.retention.ms=1h topic.rules.max.retention.ms=30d";

fn with_rules(rules: &str) -> Cluster {
    let mut cluster = Cluster::with_brokers(3);
    set(&mut cluster, "", rules).unwrap();
    cluster
}

fn pairs(configs: &str) -> impl Iterator<Item = (String, String)> {
    configs.split(' ').filter_map(|pair| pair.split_once('=')).map(|(name, value)| (name.into(), value.into()))
}

fn configured(name: &str, configs: &str) -> NewTopic {
    NewTopic { configs: pairs(configs).map(|(name, value)| (name, Some(value))).collect(), ..named(name, 1, 3) }
}

/// The rule that refused a request, or nothing if it succeeded.
#[track_caller]
fn refusing_rule<T>(result: Result<T, ControllerError>) -> String {
    let Err(error) = result else { return String::new() };
    assert!(is_refusal(&error), "{error:?}");
    error.to_string().split_once('=').unwrap().0.to_owned()
}

impl Cluster {
    /// Sets one config, or deletes it if `change` has no value.
    fn change_config(&mut self, resource: &ConfigResource, change: &str) -> Result<(), ControllerError> {
        match change.split_once('=') {
            Some((name, value)) => self.set_config(resource.clone(), name, ConfigOp::Set(value.into())),
            None => self.set_config(resource.clone(), change, ConfigOp::Delete),
        }
    }

    fn replace_configs(
        &mut self,
        resource: &ConfigResource,
        configs: &str,
        validate_only: bool,
    ) -> Result<(), ControllerError> {
        let resources = vec![(resource.clone(), pairs(configs).collect())];
        match self.request(ControllerRequest::AlterConfigs(AlterConfigsRequest { resources, validate_only })) {
            Ok(ControllerResponse::AlterConfigs(mut results)) => results.remove(0),
            other => panic!("{other:?}"),
        }
    }

    fn grow_to(&mut self, topic: &str, count: i32, validate_only: bool) -> Result<(), ControllerError> {
        let topics = vec![NewPartitions { topic: topic.into(), count, assignments: None }];
        match self.request(ControllerRequest::CreatePartitions(CreatePartitionsRequest { topics, validate_only })) {
            Ok(ControllerResponse::CreatePartitions(mut results)) => results.remove(0),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_new_topic_must_meet_every_rule_also_in_a_dry_run() {
    let mut cluster = with_rules(&format!(r"{RETENTION} {NAME_PATTERN}=app\.\w+|logs {MIN_RETENTION_BYTES}=1MiB"));
    set(&mut cluster, "", &format!("{MAX_PARTITIONS}=2 {MIN_REPLICATION_FACTOR}=2")).unwrap();
    let manual = |count: i32, replicas: &[i32]| NewTopic {
        assignments: (0..count).map(|partition| (partition, list(replicas).to_vec())).collect(),
        ..named("logs", -1, -1)
    };
    for (topic, expected) in [
        (named("app.a", 2, 2), ""),
        (named("app.defaults", -1, -1), ""),
        (named("my.app.a", 1, 3), NAME_PATTERN),
        (named("app.a-b", 1, 3), NAME_PATTERN),
        (named("catalogs", 1, 3), NAME_PATTERN),
        (named("__mine", 1, 3), NAME_PATTERN),
        (named("logs", 3, 3), MAX_PARTITIONS),
        // The rules come before the placement, which would fail for lack of brokers.
        (named("logs", 3, 4), MAX_PARTITIONS),
        (named("logs", 1, 1), MIN_REPLICATION_FACTOR),
        (manual(3, &[1, 2]), MAX_PARTITIONS),
        (manual(1, &[1]), MIN_REPLICATION_FACTOR),
        (configured("logs", "retention.ms=-1"), MAX_RETENTION_MS),
        (configured("logs", "retention.ms=31d"), MAX_RETENTION_MS),
        (configured("logs", "retention.ms=59m"), MIN_RETENTION_MS),
        (configured("logs", "retention.bytes=1"), MIN_RETENTION_BYTES),
        (configured("logs", "cleanup.policy="), MAX_RETENTION_MS),
        (configured("logs", "cleanup.policy=compact,delete retention.ms=-1"), MAX_RETENTION_MS),
        (configured("app.table", "cleanup.policy=compact retention.ms=-1"), ""),
        (configured("app.longest", "retention.ms=30d retention.bytes=-5"), ""),
        (configured("app.shortest", "retention.ms=1h retention.bytes=1MiB"), ""),
        (named("__consumer_offsets", 50, 1), ""),
        (named("__transaction_state", 50, 1), ""),
        (configured("_schemas", "retention.ms=-1"), ""),
    ] {
        let dry_run = CreateTopicsRequest { topics: vec![topic.clone()], validate_only: true };
        let Ok(ControllerResponse::CreateTopics(mut results)) =
            cluster.request(ControllerRequest::CreateTopics(dry_run))
        else {
            panic!("no results for {topic:?}")
        };
        assert_eq!(refusing_rule(results.remove(0)), expected, "{topic:?}");
        assert_eq!(refusing_rule(cluster.create(topic.clone())), expected, "{topic:?}");
        assert_eq!(cluster.image.topics.by_name(&topic.name).is_some(), expected.is_empty(), "{topic:?}");
    }
    assert!(!is_refusal(&cluster.create(named("logs", i32::MAX, 3)).unwrap_err()), "the limit of one request");
}

#[test]
fn an_older_topic_can_change_unless_it_moves_further_outside_a_rule() {
    let mut cluster = with_rules("");
    let id = cluster.create_on("old", &[1]);
    let old = ConfigResource::topic("old");
    set(&mut cluster, "old", "retention.ms=90d").unwrap();
    let rules = format!("{RETENTION} {NAME_PATTERN}=new {MAX_PARTITIONS}=2 {MIN_REPLICATION_FACTOR}=3");
    set(&mut cluster, "", &rules).unwrap();

    assert!(matches!(cluster.create(named("old", 1, 1)), Err(ControllerError::TopicAlreadyExists(_))));
    cluster.grow_to("old", 2, false).unwrap();
    for validate_only in [true, false] {
        assert_eq!(refusing_rule(cluster.grow_to("old", 3, validate_only)), MAX_PARTITIONS);
        assert_eq!(refusing_rule(cluster.replace_configs(&old, "retention.ms=91d", validate_only)), MAX_RETENTION_MS);
        cluster.replace_configs(&old, "retention.ms=90d compression.type=lz4", validate_only).unwrap();
    }
    for (change, expected) in [
        ("compression.type=zstd", ""),
        ("retention.ms=60d", ""),
        ("retention.ms=61d", MAX_RETENTION_MS),
        ("retention.ms=1s", MIN_RETENTION_MS),
        ("cleanup.policy=compact", ""),
        ("cleanup.policy", MAX_RETENTION_MS),
    ] {
        assert_eq!(refusing_rule(cluster.change_config(&old, change)), expected, "{change}");
    }
    for target in [Some(&[2][..]), Some(&[1, 2][..]), None] {
        cluster.move_to(id, target).unwrap();
    }
}

#[test]
fn a_reassignment_cannot_lower_the_replication_factor_below_the_rule() {
    let mut cluster = with_rules(&format!("{MIN_REPLICATION_FACTOR}=2"));
    let id = cluster.create_on("t", &[1, 2, 3]);
    assert_eq!(refusing_rule(cluster.move_to(id, Some(&[1]))), MIN_REPLICATION_FACTOR);
    cluster.move_to(id, Some(&[1, 2])).unwrap();
    cluster.move_to(id, Some(&[1, 3])).unwrap();
    assert_eq!(refusing_rule(cluster.move_to(id, Some(&[3]))), MIN_REPLICATION_FACTOR, "while a reassignment runs");
    cluster.move_to(id, None).unwrap();
    let internal = cluster.create_on("__consumer_offsets", &[1, 2]);
    cluster.move_to(internal, Some(&[1])).unwrap();
}

#[test]
fn a_topic_cannot_fall_back_to_a_default_that_breaks_a_rule() {
    let mut cluster = with_rules(&format!("{MAX_RETENTION_BYTES}=1GiB"));
    let refusal = cluster.create(named("t", 1, 3)).unwrap_err().to_string();
    assert!(refusal.starts_with(MAX_RETENTION_BYTES) && refusal.contains("must set its own"), "{refusal}");
    cluster.create(configured("t", "retention.bytes=1GiB")).unwrap();
    let topic = ConfigResource::topic("t");
    assert_eq!(refusing_rule(cluster.change_config(&topic, "retention.bytes")), MAX_RETENTION_BYTES);
    assert_eq!(refusing_rule(cluster.replace_configs(&topic, "", false)), MAX_RETENTION_BYTES);
    set(&mut cluster, "", "log.retention.bytes=1MiB").unwrap();
    cluster.change_config(&topic, "retention.bytes").unwrap();
}

#[test]
fn a_default_cannot_move_outside_a_rule() {
    let mut cluster = with_rules(&format!("{RETENTION} log.retention.ms=1d"));
    let mut request = cluster.registration(4, &[(directory(4, 0), DirectoryState::Online)]);
    request.features.extend([retention_defaults::declare("log.retention.ms", -1)]);
    cluster.request(ControllerRequest::RegisterBroker(request)).unwrap();
    cluster.create(named("t", 1, 3)).unwrap();
    let (all_brokers, broker_4) = (ConfigResource::cluster(), ConfigResource::broker(NodeId(4)));
    assert_eq!(refusing_rule(cluster.replace_configs(&all_brokers, RETENTION, true)), MAX_RETENTION_MS);
    for (resource, change, expected) in [
        (&all_brokers, "log.retention.ms=31d", MAX_RETENTION_MS),
        (&all_brokers, "log.retention.ms=1m", MIN_RETENTION_MS),
        (&broker_4, "log.retention.ms=31d", MAX_RETENTION_MS),
        (&broker_4, "log.retention.ms=1m", MIN_RETENTION_MS),
        (&all_brokers, "log.cleanup.policy=", MAX_RETENTION_MS),
        // The static default of broker 4 would apply.
        (&all_brokers, "log.retention.ms", MAX_RETENTION_MS),
        (&broker_4, "log.retention.ms=2d", ""),
        (&all_brokers, "log.retention.ms", ""),
        (&broker_4, "log.retention.ms", MAX_RETENTION_MS),
        (&all_brokers, "log.cleanup.policy=compact", ""),
    ] {
        assert_eq!(refusing_rule(cluster.change_config(resource, change)), expected, "{resource:?} {change}");
    }
    set(&mut cluster, "t", "retention.ms=1").unwrap();
    assert_eq!(refusing_rule(cluster.change_config(&all_brokers, "log.cleanup.policy")), MIN_RETENTION_MS);
    set(&mut cluster, "", &format!("log.retention.ms=90d {MAX_RETENTION_MS}=-1")).unwrap();
}

#[test]
fn invalid_and_contradictory_rules_are_refused() {
    let mut cluster = with_rules(&format!("{RETENTION} {MAX_RETENTION_BYTES}=1GiB"));
    let before = cluster.image.clone();
    for (name, value, cause) in [
        (NAME_PATTERN, "*.orders", "regular expression"),
        (NAME_PATTERN, "a)|(b", "regular expression"),
        (NAME_PATTERN, "(?!test).*", "regular expression"),
        (NAME_PATTERN, "(a{1000}){1000}", "regular expression"),
        (NAME_PATTERN, "a\u{1b}b", "ASCII"),
        (NAME_PATTERN, &"a".repeat(1025), "at most 1024"),
        (MAX_PARTITIONS, "0", "between"),
        (MIN_REPLICATION_FACTOR, "4", "3 broker(s)"),
        (MIN_RETENTION_MS, "-1", "at least 0"),
        (MIN_RETENTION_MS, "31d", "exceeds"),
        (MAX_RETENTION_MS, "1m", "exceeds"),
        (MIN_RETENTION_BYTES, "2GiB", "exceeds"),
    ] {
        let refusal = set(&mut cluster, "", &format!("{name}={value}")).unwrap_err();
        assert!(refusal.contains(name) && refusal.contains(cause), "{refusal}");
    }
    let of_one = cluster.change_config(&ConfigResource::broker(NodeId(1)), &format!("{MAX_PARTITIONS}=1"));
    assert!(of_one.unwrap_err().to_string().contains("whole cluster"));
    assert_eq!(cluster.image, before);
}

#[test]
fn rules_and_protection_need_a_level_that_every_controller_enforces() {
    let mut cluster = Cluster::at_level(FeatureLevel::METADATA_7, 1);
    cluster.create_on("t", &[1]);
    let created = cluster.create(NewTopic { replication_factor: 1, ..configured("u", PROTECTED) });
    assert!(created.unwrap_err().to_string().contains("finalize-upgrade"));
    let changes = [("", "topic.rules.max.partitions=1"), ("t", PROTECTED)];
    for (topic, change) in changes {
        assert!(set(&mut cluster, topic, change).unwrap_err().contains("finalize-upgrade"), "{change}");
    }
    cluster.finalize();
    changes.into_iter().for_each(|(topic, change)| set(&mut cluster, topic, change).unwrap());

    cluster.controller = Controller::new(ControllerConfig::default(), [8; 32]);
    cluster.controller.activate(2, &cluster.image, cluster.now);
    assert_eq!(refusing_rule(cluster.create(named("u", 2, 1))), MAX_PARTITIONS);
}

#[test]
fn a_protected_topic_is_deleted_neither_by_name_nor_by_id() {
    let mut cluster = with_rules("");
    let id = cluster.create(configured("t", "deletion.protection.enable=TRUE")).unwrap().id;
    let delete = |cluster: &mut Cluster, topic: TopicRef| match cluster
        .request(ControllerRequest::DeleteTopics { topics: vec![topic] })
    {
        Ok(ControllerResponse::DeleteTopics(mut results)) => results.remove(0),
        other => panic!("{other:?}"),
    };
    for topic in [TopicRef::Name("t".into()), TopicRef::Id(id)] {
        let result = delete(&mut cluster, topic);
        assert!(matches!(&result, Err(ControllerError::PolicyViolation(why)) if why.contains(PROTECTED)), "{result:?}");
    }
    set(&mut cluster, "t", "deletion.protection.enable=false").unwrap();
    delete(&mut cluster, TopicRef::Id(id)).unwrap();
}

#[test]
fn a_replacement_of_all_configs_changes_only_the_protections_that_it_names() {
    let mut cluster = with_rules(&format!("{RETENTION} log.retention.ms=1d"));
    cluster.create(configured("t", &format!("{PROTECTED} read.only=true compression.type=lz4"))).unwrap();
    let (all, topic) = (ConfigResource::cluster(), ConfigResource::topic("t"));
    let names = |cluster: &Cluster, of| Vec::from_iter(cluster.image.configs.of(of).unwrap().keys().cloned());
    cluster.replace_configs(&all, "log.retention.ms=2d", false).unwrap();
    assert!(names(&cluster, &all).iter().any(|name| name == MAX_RETENTION_MS));
    cluster.replace_configs(&topic, "", false).unwrap();
    assert_eq!(names(&cluster, &topic), [DELETION_PROTECTION, "read.only"]);
    cluster.replace_configs(&topic, "deletion.protection.enable=false", false).unwrap();
    assert!(!is_protected(&cluster.image, "t"));
}

#[test]
fn a_restored_topic_must_meet_the_rules() {
    let mut cluster = with_rules(&format!("{RETENTION} {MAX_PARTITIONS}=1"));
    send(&mut cluster, CLAIM).unwrap();
    let Ok(TieringResponse::Reserved(id)) = send(&mut cluster, TieringCommand::ReserveTopic) else { panic!() };
    let mut restore = |partitions: usize, configs: &str| {
        let partitions = vec![RestoredPartition::default(); partitions];
        let configs = pairs(configs).collect();
        let topic = RestoredTopic { id, name: "t".into(), replication_factor: 3, configs, partitions };
        send(&mut cluster, TieringCommand::RestoreTopic(Box::new(topic)))
    };
    assert!(restore(2, "").unwrap_err().starts_with(MAX_PARTITIONS));
    assert!(restore(1, "retention.ms=-1").unwrap_err().starts_with(MAX_RETENTION_MS));
    restore(1, "").unwrap();
}
