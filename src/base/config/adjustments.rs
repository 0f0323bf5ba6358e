//! Adjusts the values that Kafka accepts and that this node cannot use as they are.
//!
//! A tuning value outside the usable range is replaced by the nearest usable one, with a warning.
//! No valid value that decides durability, retention or placement is adjusted.

use super::{ConfigError, Settings, Source, host};
use rookery_raft::image::config_def::{MESSAGE_BYTES_MAX, address_counts};
use std::ops::RangeInclusive;

const MIN_LAG: &str = "log.cleaner.min.compaction.lag.ms";
const MAX_LAG: &str = "log.cleaner.max.compaction.lag.ms";
const SELECTOR: &str = "replica.selector.class";
const RACK_AWARE_SELECTOR: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";

const USABLE: &[(&str, RangeInclusive<i64>)] = &[
    ("broker.session.timeout.ms", 100..=i64::MAX),
    ("log.retention.check.interval.ms", 100..=i64::MAX),
    ("max.incremental.fetch.session.cache.slots", 0..=1_000_000),
    ("message.max.bytes", 0..=MESSAGE_BYTES_MAX as i64),
    ("offset.metadata.max.bytes", 0..=1 << 20),
    ("queued.max.request.bytes", 1 << 20..=1 << 40),
    ("replica.fetch.max.bytes", 1024..=i64::MAX),
    ("replica.fetch.response.max.bytes", 1024..=MESSAGE_BYTES_MAX as i64),
    ("replica.fetch.wait.max.ms", 1..=60_000),
    ("replica.lag.time.max.ms", 100..=i64::MAX),
    ("socket.request.max.bytes", 1024..=i64::MAX),
    ("group.initial.rebalance.delay.ms", 0..=i64::MAX),
    ("group.min.session.timeout.ms", 1..=i64::MAX),
];

pub(super) fn apply(s: &mut Settings) -> Result<(), ConfigError> {
    // In Kafka this means that there is no separate limit. `memory.budget` still applies.
    if s.number::<i64>("queued.max.request.bytes")? <= 0 {
        s.reset("queued.max.request.bytes");
    }
    for (name, range) in USABLE {
        clamp(s, name, range)?;
    }
    if s.number::<i64>("connections.max.idle.ms")? >= 0 {
        clamp(s, "connections.max.idle.ms", &(1_000..=i64::MAX))?;
    }
    resolve_connection_overrides(s)?;
    super::formerly_ignored::reset_invalid(s);
    super::group_protocols::adjust(s)?;
    check_compaction_lags(s);
    check_replica_selector(s);
    // A session must survive two lost heartbeats.
    let session: i64 = s.number("broker.session.timeout.ms")?;
    clamp(s, "broker.heartbeat.interval.ms", &(10..=session / 3))
}

/// Warns if the minimum lag exceeds the maximum. It is no error, because release 0.1.0 started with
/// such values. Neither is replaced, because a topic may override the other one.
fn check_compaction_lags(s: &mut Settings) {
    if let (Ok(min), Ok(max)) = (s.number::<i64>(MIN_LAG), s.number::<i64>(MAX_LAG))
        && min > max
    {
        s.warn(format!("{MIN_LAG} ({min}) exceeds {MAX_LAG} ({max}); the minimum takes precedence"));
    }
}

/// Replaces an unknown selector class by `leader`, which turns follower fetching off. It is no
/// error, because earlier releases started with it.
fn check_replica_selector(s: &mut Settings) {
    if !matches!(s.text(SELECTOR), "" | "leader" | RACK_AWARE_SELECTOR) {
        s.warn(format!("{SELECTOR} is neither `leader` nor {RACK_AWARE_SELECTOR}; this node uses `leader`"));
        s.replace(SELECTOR, "leader");
    }
}

/// Replaces host names by their addresses. Kafka also resolves them once.
fn resolve_connection_overrides(s: &mut Settings) -> Result<(), ConfigError> {
    const NAME: &str = "max.connections.per.ip.overrides";
    let mut resolved = Vec::new();
    for item in s.list(NAME) {
        match item.rsplit_once(':').filter(|_| address_counts(item).any(|parsed| parsed.is_none())) {
            None => resolved.push(item.to_owned()),
            Some((name, count)) => match &host::addresses(name.trim())[..] {
                [] => return Err(s.invalid(NAME, format!("HOST:COUNT, comma-separated; `{name}` does not resolve"))),
                addresses => resolved.extend(addresses.iter().map(|address| format!("{address}:{}", count.trim()))),
            },
        }
    }
    s.replace(NAME, &resolved.join(","));
    Ok(())
}

fn clamp(s: &mut Settings, name: &str, range: &RangeInclusive<i64>) -> Result<(), ConfigError> {
    let given: i64 = s.number(name)?;
    let used = given.clamp(*range.start(), *range.end());
    if used != given && *s.source(name) != Source::Default {
        s.warn(format!("{name} = {given} is outside the range that this node can use; it uses {used}"));
    }
    s.replace(name, &used.to_string());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_quota_or_token_number_is_reset_only_on_an_unsecured_node() {
        for name in ["quota.window.size.seconds", "delegation.token.expiry.check.interval.ms"] {
            for (authorizer, is_reset) in [("", true), ("standard", false)] {
                let mut settings = Settings::of(&[(name, "0"), ("authorizer.class.name", authorizer)]);
                apply(&mut settings).unwrap();
                assert_eq!(settings.number::<i64>(name).is_ok(), is_reset, "{name}");
            }
        }
    }

    #[test]
    fn a_mistyped_replica_selector_gets_a_warning() {
        for (given, used, warnings) in [("RackAware", "leader", 1), ("leader", "leader", 0), ("", "", 0)] {
            let mut settings = Settings::of(&[(SELECTOR, given)]);
            apply(&mut settings).unwrap();
            assert_eq!((settings.text(SELECTOR), settings.warnings().len()), (used, warnings));
        }
    }

    #[test]
    fn a_minimum_compaction_lag_above_the_maximum_is_kept_with_a_warning() {
        for (min, warnings) in [("1000", 0), ("1001", 1)] {
            let mut settings = Settings::default();
            settings.set(MIN_LAG, min, Source::Flag("--set".to_owned())).unwrap();
            settings.set(MAX_LAG, "1000", Source::Flag("--set".to_owned())).unwrap();
            apply(&mut settings).unwrap();
            assert_eq!((settings.text(MIN_LAG), settings.warnings().len()), (min, warnings));
        }
    }
}
