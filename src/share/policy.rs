//! The configs of a share group that govern delivery, parsed.

use rookery_client::share_groups::DEAD_LETTER_TOPIC;
use rookery_coordinator::group::ProtocolConfigs;
use rookery_raft::image::MetadataImage;
pub use rookery_raft::image::config_def::{OFFSET_RESET, OffsetReset};
use rookery_raft::record::{ConfigResource, ConfigResourceType, FeatureLevel};

/// Jitter lengthens a backoff by up to this fraction.
const JITTER: f64 = 0.2;
/// The default and maximum of waiting records in brokers that lack `metadata.version` 7.
const UNPACKED_WAITING_DEFAULT: i64 = 200_000;
const UNPACKED_WAITING_MAX: i64 = 1_000_000;

/// How one share group delivers records.
#[derive(Clone, Debug, PartialEq)]
pub struct SharePolicy {
    pub lock_duration_ms: i64,
    /// The longest lock that an HTTP consumer may request.
    pub max_lock_duration_ms: i64,
    pub max_locks: usize,
    pub max_waiting: usize,
    pub delivery_limit: i16,
    pub renew_enabled: bool,
    pub read_committed: bool,
    /// `None` if the group does not set it.
    pub offset_reset: Option<OffsetReset>,
    pub dead_letter: Option<DeadLetterPolicy>,
    /// Whether the group has chosen to have no dead-letter topic, by setting an empty name.
    pub discards: bool,
    pub key_ordering: bool,
    pub backoff: Backoff,
    /// The delay of every record, from the timestamp of its batch.
    pub delivery_delay_ms: i64,
    /// Whether a record's header can delay it.
    pub header_delays: bool,
}

/// Where rejected records, and those at the delivery limit, are written (KIP-1191).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetterPolicy {
    pub topic: String,
    pub copy_record: bool,
}

/// The wait before a redelivery.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Backoff {
    pub initial_ms: i64,
    pub max_ms: i64,
    pub multiplier: f64,
}

impl SharePolicy {
    /// The group's configs, with this broker's defaults and within its bounds.
    pub fn resolve(configs: &ProtocolConfigs, image: &MetadataImage, group_id: &str) -> Self {
        let text = |name: &str| configs.group_text(image, group_id, name).trim();
        let flag = |name: &str| text(name) == "true";
        // The controller has validated the types and ranges.
        let number = |name: &str| text(name).parse::<i64>().unwrap_or_default();
        let bounded = |name: &str| configs.group_number(image, group_id, name);
        let lock_duration_ms = bounded("share.record.lock.duration.ms");
        let max_lock_duration_ms = configs.broker_number(image, "group.share.max.record.lock.duration.ms");
        let resource = ConfigResource { kind: ConfigResourceType::Group, name: group_id.to_owned() };
        let set = image.configs.of(&resource);
        let offset_reset = set.and_then(|set| set.get(OFFSET_RESET));
        let topic = text(DEAD_LETTER_TOPIC);
        let max_waiting = number("rookery.share.max.waiting.records");
        let all_can_load = max_waiting <= UNPACKED_WAITING_MAX || image.features.is_finalized(FeatureLevel::METADATA_7);
        Self {
            lock_duration_ms,
            max_lock_duration_ms: max_lock_duration_ms.max(lock_duration_ms),
            max_locks: bounded("share.partition.max.record.locks") as usize,
            max_waiting: if all_can_load { max_waiting } else { UNPACKED_WAITING_DEFAULT } as usize,
            delivery_limit: bounded("share.delivery.count.limit") as i16,
            renew_enabled: flag("share.renew.acknowledge.enable"),
            read_committed: text("share.isolation.level") == "read_committed",
            // Releases up to 0.3.0 stored any text. The earliest offset skips no record.
            offset_reset: offset_reset.map(|value| OffsetReset::parse(value).unwrap_or(OffsetReset::Earliest)),
            dead_letter: (!topic.is_empty()).then(|| DeadLetterPolicy {
                topic: topic.to_owned(),
                copy_record: flag("errors.deadletterqueue.copy.record.enable"),
            }),
            discards: topic.is_empty() && set.is_some_and(|set| set.contains_key(DEAD_LETTER_TOPIC)),
            key_ordering: text("rookery.share.ordering") == "key",
            backoff: Backoff {
                initial_ms: number("rookery.share.retry.backoff.ms"),
                max_ms: number("rookery.share.retry.backoff.max.ms"),
                multiplier: text("rookery.share.retry.backoff.multiplier").parse().unwrap_or(1.0),
            },
            delivery_delay_ms: number("rookery.share.delivery.delay.ms"),
            header_delays: flag("rookery.share.delay.header.enable"),
        }
    }

    /// Whether a record with a malformed delay is rejected. Otherwise it waits, because no consumer
    /// has seen it and the user has not agreed to its loss.
    pub(super) fn rejects_malformed_delays(&self) -> bool {
        self.dead_letter.is_some() || self.discards
    }

    /// Whether a first delivery can be delayed.
    pub(super) fn has_delays(&self) -> bool {
        self.delivery_delay_ms > 0 || self.header_delays
    }
}

impl Backoff {
    /// The wait after delivery number `delivery_count`. `random` is in `0.0..1.0`.
    pub(super) fn delay_ms(&self, delivery_count: i16, random: f64) -> i64 {
        let base = self.initial_ms as f64 * self.multiplier.powi(i32::from(delivery_count) - 1);
        ((base * (1.0 + JITTER * random)).ceil() as i64).min(self.max_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_raft::controller::{AlterConfigsRequest, ControllerRequest, ControllerResponse};
    use rookery_raft::ids::NodeId;
    use rookery_raft::record::MetadataRecord;
    use rookery_testing::scenario::Scenario;

    fn cluster_at(level: FeatureLevel) -> Scenario {
        let mut cluster = Scenario::with_brokers(1);
        cluster.replay(&level.as_newest());
        cluster
    }

    fn configure(cluster: &mut Scenario, configs: &[(&str, &str)]) -> Result<(), String> {
        let resource = ConfigResource { kind: ConfigResourceType::Group, name: "g".into() };
        let configs = configs.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
        let request = AlterConfigsRequest { resources: vec![(resource, configs)], validate_only: false };
        match cluster.request(ControllerRequest::AlterConfigs(request)) {
            ControllerResponse::AlterConfigs(mut results) => results.remove(0).map_err(|error| error.to_string()),
            other => panic!("unexpected response {other:?}"),
        }
    }

    #[test]
    fn a_policy_combines_group_configs_with_the_defaults_and_bounds_of_the_broker() {
        let mut cluster = Scenario::with_brokers(1);
        let set = [
            ("errors.deadletterqueue.topic.name", "dlq.g"),
            ("rookery.share.delay.header.enable", "TRUE"),
            ("rookery.share.ordering", "key"),
            ("rookery.share.retry.backoff.ms", "2s"),
            ("share.record.lock.duration.ms", "1000"),
            (OFFSET_RESET, "oldest"),
        ];
        assert!(configure(&mut cluster, &set).unwrap_err().contains(OFFSET_RESET));
        // Once it is stored, the invalid value blocks no other change.
        let resource = ConfigResource { kind: ConfigResourceType::Group, name: "g".into() };
        cluster.replay(&[MetadataRecord::Config { resource, name: OFFSET_RESET.into(), value: Some("oldest".into()) }]);
        configure(&mut cluster, &set).unwrap();
        let broker = ProtocolConfigs::new(NodeId(1), [("group.share.delivery.count.limit", "7")]);
        let expected = SharePolicy {
            lock_duration_ms: 15_000,
            max_lock_duration_ms: 43_200_000,
            max_locks: 2_000,
            max_waiting: 12_000_000,
            delivery_limit: 7,
            renew_enabled: true,
            read_committed: false,
            offset_reset: Some(OffsetReset::Earliest),
            dead_letter: Some(DeadLetterPolicy { topic: "dlq.g".into(), copy_record: true }),
            discards: false,
            key_ordering: true,
            backoff: Backoff { initial_ms: 2_000, max_ms: 900_000, multiplier: 2.0 },
            delivery_delay_ms: 0,
            header_delays: true,
        };
        assert_eq!(SharePolicy::resolve(&broker, &cluster.image, "g"), expected);
    }

    #[test]
    fn delivery_limits_follow_the_broker_and_the_bounded_group_configs() {
        let check = |name: &str, [default, min, max]: [i64; 3], value_of: fn(SharePolicy) -> i64| {
            let settings = [("", default), ("min.", min), ("max.", max)]
                .map(|(bound, value)| (format!("group.share.{bound}{name}"), value.to_string()));
            let settings = settings.iter().map(|(name, value)| (name.as_str(), value.as_str()));
            let broker = ProtocolConfigs::new(NodeId(1), settings);
            let mut cluster = Scenario::with_brokers(1);
            assert_eq!(value_of(SharePolicy::resolve(&broker, &cluster.image, "g")), default, "{name}");
            for (set, expected) in [(min - 1, min), (max + 1, max)] {
                configure(&mut cluster, &[(&format!("share.{name}"), &set.to_string())]).unwrap();
                assert_eq!(value_of(SharePolicy::resolve(&broker, &cluster.image, "g")), expected, "{name}");
            }
        };
        check("delivery.count.limit", [6, 4, 8], |policy| policy.delivery_limit.into());
        check("partition.max.record.locks", [900, 500, 3000], |policy| policy.max_locks.try_into().unwrap());
        check("record.lock.duration.ms", [25_000, 20_000, 40_000], |policy| policy.lock_duration_ms);
    }

    #[test]
    fn queue_configs_are_refused_until_the_upgrade_is_finalized() {
        let mut cluster = cluster_at(FeatureLevel::METADATA_3);
        let error = configure(&mut cluster, &[("rookery.share.ordering", "key")]).unwrap_err();
        assert!(error.contains("finalize-upgrade"), "{error}");
        assert_eq!(configure(&mut cluster, &[(OFFSET_RESET, "earliest")]), Ok(()));
    }

    #[test]
    fn millions_of_records_may_wait_once_every_broker_can_load_them() {
        let resolve = |level| SharePolicy::resolve(&ProtocolConfigs::default(), &cluster_at(level).image, "g");
        assert_eq!(resolve(FeatureLevel::METADATA_4).max_waiting, 200_000);
        assert_eq!(resolve(FeatureLevel::METADATA_7).max_waiting, 12_000_000);
    }

    #[test]
    fn backoff_grows_to_its_maximum_and_jitter_only_lengthens_it() {
        let backoff = Backoff { initial_ms: 100, max_ms: 1_000, multiplier: 3.0 };
        assert_eq!([1, 2, 3, 4, i16::MAX].map(|count| backoff.delay_ms(count, 0.0)), [100, 300, 900, 1_000, 1_000]);
        assert_eq!([1, 3].map(|count| backoff.delay_ms(count, 0.99)), [120, 1_000]);
    }
}
