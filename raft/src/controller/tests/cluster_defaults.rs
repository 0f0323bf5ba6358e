//! Cluster-wide defaults follow the brokers' settings, and capped topics grow.
//!
//! A topic is *capped* if it got fewer replicas than the default because brokers were missing.

use super::*;
use crate::image::retention_defaults::declare;
use crate::record::StateTable;
use capped_topics::DEFAULT_REPLICATION_FACTOR;
use proptest::prelude::*;

const POLICY: &str = "log.cleanup.policy";

/// Starts or restarts a broker with one setting, which is empty if it is not set.
fn start_with(cluster: &mut Cluster, id: i32, name: &str, value: &str) -> Result<(), ControllerError> {
    if cluster.image.cluster.is_active(NodeId(id)) {
        cluster.fence(id);
    }
    let mut request = cluster.registration(id, &[(directory(id, 0), DirectoryState::Online)]);
    request.features.extend([declare(name, value)]);
    let ControllerResponse::RegisterBroker { epoch } = cluster.request(ControllerRequest::RegisterBroker(request))?
    else {
        panic!("not a registration");
    };
    cluster.epochs.insert(NodeId(id), epoch);
    cluster.heartbeat(id);
    Ok(())
}

fn formed_with(name: &str, value: &str, brokers: i32) -> Cluster {
    let first_configs = BTreeMap::from([(name.to_owned(), value.to_owned())]);
    let mut cluster = Cluster::formed_with(ControllerConfig { first_configs, ..ControllerConfig::default() }, brokers);
    (1..=brokers).for_each(|id| start_with(&mut cluster, id, name, value).unwrap());
    cluster
}

fn set_for_all(cluster: &mut Cluster, name: &str, value: Option<&str>) -> Result<(), ControllerError> {
    let op = value.map_or(ConfigOp::Delete, |value| ConfigOp::Set(value.into()));
    cluster.set_config(ConfigResource::cluster(), name, op)
}

/// Runs the controller's periodic work, which includes the growth of capped topics.
fn tick(cluster: &mut Cluster) {
    cluster.now += RELIEF_INTERVAL;
    cluster.request(ControllerRequest::RebalanceLeaders).unwrap();
}

/// What the controller has stored about the sources of defaults and about capped topics.
fn stored_state(cluster: &Cluster) -> Vec<(&str, &str)> {
    cluster.image.configs.table(StateTable::Bootstrap).iter().collect()
}

proptest! {
    #[test]
    fn min_isr_follows_the_settings_unless_an_operator_has_set_it(
        steps in prop::collection::vec((0..4usize, prop::option::of(1..4usize)), 1..24),
    ) {
        let mut cluster = formed_with(MIN_INSYNC_REPLICAS, "1", 3);
        let mut settings = [Some(1); 3];
        let mut operator = None;
        let mut expected = 1;
        for (actor, value) in steps {
            let text = value.map(|value| value.to_string());
            let safest = |settings: &[Option<usize>]| settings.iter().map(|it| it.unwrap_or(2)).max().unwrap();
            // Actor 3 is the operator. The others are brokers 1 to 3, which restart with the
            // setting.
            if actor == 3 {
                let had_value = cluster.image.configs.cluster(MIN_INSYNC_REPLICAS).is_some();
                set_for_all(&mut cluster, MIN_INSYNC_REPLICAS, text.as_deref()).unwrap();
                operator = value;
                expected = if had_value { safest(&settings) } else { expected };
            } else {
                start_with(&mut cluster, actor as i32 + 1, MIN_INSYNC_REPLICAS, &text.unwrap_or_default()).unwrap();
                settings[actor] = value;
                // A broker without the setting keeps the value from falling.
                let floor = if settings.contains(&None) { expected } else { 1 };
                expected = safest(&settings).max(floor);
            }
            prop_assert_eq!(cluster.image.min_isr("t", 3), operator.unwrap_or(expected));
        }
    }
}

#[test]
fn a_lower_min_isr_waits_for_all_brokers_and_clears_the_elr() {
    let mut cluster = formed_with(MIN_INSYNC_REPLICAS, "2", 3);
    let id = cluster.create_on("t", &[1, 2]);
    (1..=2).for_each(|id| start_with(&mut cluster, id, MIN_INSYNC_REPLICAS, "1").unwrap());
    assert!(!cluster.partition(id).elr.is_empty());
    start_with(&mut cluster, 3, MIN_INSYNC_REPLICAS, "1").unwrap();
    assert_eq!((cluster.image.min_isr("t", 2), cluster.partition(id).elr), (1, list(&[])));
}

#[test]
fn one_broker_without_unclean_elections_ends_them() {
    for safer in ["false", ""] {
        let mut cluster = formed_with(UNCLEAN_LEADER_ELECTION_ENABLE, "true", 3);
        assert_eq!(stored_state(&cluster), [("source:unclean.leader.election.enable", "settings")], "a stored format");
        start_with(&mut cluster, 2, UNCLEAN_LEADER_ELECTION_ENABLE, safer).unwrap();
        assert_eq!(cluster.image.topic_config("t", UNCLEAN_LEADER_ELECTION_ENABLE), Some("false"));
    }
}

#[test]
fn a_dedicated_controllers_setting_stands_in_for_those_of_its_brokers() {
    let first_configs = BTreeMap::from([(MIN_INSYNC_REPLICAS.to_owned(), "1".to_owned())]);
    let config = ControllerConfig { first_configs, is_dedicated: true, ..ControllerConfig::default() };
    let mut cluster = Cluster::formed_with(config, 1);
    start_with(&mut cluster, 2, MIN_INSYNC_REPLICAS, "").unwrap();
    assert_eq!(cluster.image.min_isr("t", 3), 1);
}

#[test]
fn a_value_from_before_the_upgrade_follows_once_the_settings_agree_with_it() {
    for (setting, expected) in [("1", 3), ("2", 1)] {
        let mut cluster = Cluster::at_level(FeatureLevel::METADATA_8, 1);
        set_for_all(&mut cluster, MIN_INSYNC_REPLICAS, Some("1")).unwrap();
        start_with(&mut cluster, 1, MIN_INSYNC_REPLICAS, setting).unwrap();
        cluster.create(named("t", 1, -1)).unwrap();
        assert!(stored_state(&cluster).is_empty());
        cluster.finalize();
        tick(&mut cluster);
        start_with(&mut cluster, 1, MIN_INSYNC_REPLICAS, "3").unwrap();
        assert_eq!(cluster.image.min_isr("t", 3), expected);
    }
}

#[test]
fn another_cleanup_policy_is_refused_unless_an_operator_has_set_one() {
    let mut cluster = formed_with(POLICY, "compact,delete", 2);
    let refusal = start_with(&mut cluster, 1, POLICY, "compact").unwrap_err();
    assert!(matches!(&refusal, ControllerError::InvalidRegistration(why) if why.contains(POLICY)), "{refusal}");
    for accepted in ["", "delete, compact"] {
        start_with(&mut cluster, 1, POLICY, accepted).unwrap();
    }
    set_for_all(&mut cluster, POLICY, Some("delete")).unwrap();
    assert_eq!(stored_state(&cluster), [("source:log.cleanup.policy", "operator")], "a stored format");
    start_with(&mut cluster, 1, POLICY, "compact").unwrap();
    set_for_all(&mut cluster, POLICY, None).expect_err("the brokers differ");
    start_with(&mut cluster, 2, POLICY, "compact").unwrap();
    set_for_all(&mut cluster, POLICY, None).unwrap();
    assert!(!cluster.image.is_retention_bound("t"));
}

#[test]
fn a_cluster_without_a_cleanup_policy_adopts_that_of_its_first_broker() {
    let mut cluster = Cluster::formed(2);
    start_with(&mut cluster, 1, POLICY, "compact").unwrap();
    assert_eq!(cluster.image.configs.cluster(POLICY), Some("compact"));
    start_with(&mut cluster, 2, POLICY, "delete").unwrap_err();
}

#[test]
fn an_explicit_default_factor_is_not_capped() {
    let config = ControllerConfig { default_replication_factor: Some(3), ..ControllerConfig::default() };
    for (config, on_broker) in [(config, ""), (ControllerConfig::default(), "3")] {
        let mut cluster = Cluster::formed_with(config, 1);
        start_with(&mut cluster, 1, DEFAULT_REPLICATION_FACTOR, on_broker).unwrap();
        assert!(matches!(cluster.create(named("t", 1, -1)), Err(ControllerError::InvalidReplicationFactor(_))));
        (2..=3).for_each(|id| cluster.start(id));
        assert_eq!(cluster.create(named("t", 1, -1)).unwrap().replication_factor, 3);
    }
}

fn create(cluster: &mut Cluster, name: &str, factor: i16) -> TopicIdPartition {
    TopicIdPartition { topic_id: cluster.create(named(name, 1, factor)).unwrap().id, partition: 0 }
}

#[test]
fn only_a_capped_topic_grows() {
    let mut cluster = Cluster::with_brokers(1);
    let ids =
        [create(&mut cluster, "capped", -1), create(&mut cluster, "chosen", 1), cluster.create_on("placed", &[1])];
    create(&mut cluster, "deleted", -1);
    cluster.request(ControllerRequest::DeleteTopics { topics: vec![TopicRef::Name("deleted".into())] }).unwrap();
    assert_eq!(stored_state(&cluster), [(&*format!("capped:{}", ids[0].topic_id), "3")], "a stored format");
    for (broker, expected) in [(2, [1, 1, 1]), (3, [3, 1, 1])] {
        cluster.start(broker);
        tick(&mut cluster);
        assert_eq!(ids.map(|id| cluster.partition(id).target().len()), expected);
    }
    cluster.alter_isr(ids[0], &[1, 2, 3]).unwrap();
    tick(&mut cluster);
    assert!(stored_state(&cluster).is_empty());
}

#[test]
fn an_operators_factor_ends_the_growth_but_a_move_does_not() {
    // The operator cancels the growth, picks two replicas, or assigns the single replica again.
    for (target, expected) in [(None, 1), (Some(&[1, 2][..]), 2), (Some(&[1][..]), 3)] {
        let mut cluster = Cluster::with_brokers(1);
        let id = create(&mut cluster, "t", -1);
        (2..=3).for_each(|id| cluster.start(id));
        tick(&mut cluster);
        cluster.move_to(id, target).unwrap();
        if expected == 2 {
            cluster.alter_isr(id, &[1, 2]).unwrap();
        }
        tick(&mut cluster);
        assert_eq!(cluster.partition(id).target().len(), expected, "{target:?}");
    }
}
