//! The validation and the effective values of tiering configs.

use super::*;
use crate::image::topic_configs::TopicConfigs;

/// Whether the new topic is tiered.
fn create(cluster: &mut Cluster, name: &str, configs: &str) -> Result<bool, String> {
    let configs = pairs(configs).map(|(name, value)| (name, Some(value))).collect();
    let created = cluster.create(NewTopic { configs, ..named(name, 1, 1) }).map_err(|error| error.to_string())?;
    Ok(cluster.image.is_tiered(created.id))
}

#[test]
fn tiering_needs_a_finalized_upgrade_a_bucket_and_an_ordinary_topic() {
    let mut cluster = Cluster::at_level(FeatureLevel::METADATA_6, 1);
    let topic_configs = Arc::new(TopicConfigs::new(NodeId(1), [("log.retention.ms", "-1".to_owned())]));
    cluster.controller = cluster.controller.with_bucket(Some(BucketSettings { tiers_new_topics: true, topic_configs }));
    assert!(create(&mut cluster, "old", ON).unwrap_err().contains("finalize-upgrade"));
    assert_eq!(create(&mut cluster, "old", ""), Ok(false));
    cluster.finalize();
    for (name, configs, is_tiered) in [
        ("a", "cleanup.policy=compact", true),
        ("b", OFF, false),
        ("c", "remote.storage.enable=true local.retention.ms=30d", true),
        ("__consumer_offsets", "", false),
    ] {
        assert_eq!(create(&mut cluster, name, configs), Ok(is_tiered), "{name}");
    }
    assert!(set(&mut cluster, "__consumer_offsets", ON).unwrap_err().contains("cannot be tiered"));
    cluster.controller = cluster.controller.with_bucket(None);
    assert!(create(&mut cluster, "d", ON).unwrap_err().contains("remote.storage.url"));
}

#[test]
fn conflicting_changes_are_refused() {
    let (mut cluster, _) = tiered();
    for (topic, configs, expected) in [
        ("t", "remote.storage.enable=false", "without deleting remote data"),
        ("t", "local.retention.ms=-1", "must not be -1 as retention.ms"),
        ("t", "retention.bytes=5 local.retention.bytes=6", "more than retention.bytes property value: 5"),
        ("t", "retention.ms=5 remote.copy.lag.ms=6", "exceed local.retention.ms (effective value: 5)"),
        ("t", "remote.log.copy.disable=true local.retention.ms=5", "identical value"),
        ("t", "cleanup.policy=compact,delete", "tiered topic t"),
        ("", "log.cleanup.policy=compact", "tiered topic t"),
        ("", "log.local.retention.ms=30d", "more than log.retention.ms"),
    ] {
        let refusal = set(&mut cluster, topic, configs).unwrap_err();
        assert!(refusal.contains(expected), "{configs}: {refusal}");
    }
}

#[test]
fn a_stored_conflict_blocks_only_the_start_of_tiering() {
    let (mut cluster, _) = tiered();
    let name = "log.local.retention.ms".to_owned();
    cluster.commit(vec![MetadataRecord::Config {
        resource: ConfigResource::cluster(),
        name,
        value: Some("-1".into()),
    }]);
    create(&mut cluster, "u", "local.retention.ms=30d").unwrap();
    for (topic, configs) in [("", "log.retention.bytes=5"), ("t", "retention.bytes=5"), ("u", "retention.ms=5")] {
        set(&mut cluster, topic, configs).unwrap();
    }
    set(&mut cluster, "u", ON).unwrap_err();
}

#[test]
fn effective_values_follow_the_brokers_defaults_within_the_total_retention() {
    let broker = TopicConfigs::new(NodeId(1), [("log.local.retention.ms", "50".to_owned())]);
    for (configs, expected) in [
        ("", [50, -1, 0, 0]),
        ("retention.ms=9 retention.bytes=7", [9, 7, 0, 0]),
        ("retention.ms=-1 remote.log.copy.disable=true", [-1, -1, 0, 0]),
        ("remote.copy.lag.ms=-1", [50, -1, 50, -1]),
        ("remote.copy.lag.ms=5 remote.copy.lag.bytes=0", [50, -1, 0, 0]),
        ("remote.copy.lag.ms=-1 retention.ms=-1 local.retention.ms=-2", [-1, -1, 0, 0]),
    ] {
        let (mut cluster, id) = tiered();
        set(&mut cluster, "t", configs).unwrap();
        let config = broker.tiering(&cluster.image, id.topic_id).unwrap();
        let values =
            [config.local_retention_ms, config.local_retention_bytes, config.copy_lag_ms, config.copy_lag_bytes];
        assert_eq!(values, expected, "{configs}");
    }
}
