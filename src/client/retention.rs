//! Detects config changes after which retention or compaction deletes records that are kept now.

use rookery_protocol::messages::describe_configs::DescribeConfigsResourceResult as Config;
use rookery_raft::image::config_def::units;

/// Describes the loss if config `name` changes from `old` to `new`. `None` stands for a default
/// that the broker does not report, and is assumed to be the worst case.
pub fn loss(name: &str, old: Option<&str>, new: Option<&str>) -> Option<String> {
    let lowers = |parse: fn(&str) -> Option<u128>| {
        let limit = |text: &str| match text.trim().parse::<i64>() {
            // A negative limit means no limit.
            Ok(number) => Some(u128::try_from(number).unwrap_or(u128::MAX)),
            Err(_) => parse(text),
        };
        new.map_or(Some(0), limit).is_some_and(|new| new < old.and_then(limit).unwrap_or(u128::MAX))
    };
    let is_true = |value: &str| value.trim().eq_ignore_ascii_case("true");
    let lost = match name.strip_prefix("log.").unwrap_or(name) {
        "retention.ms" if lowers(|text| Some(units::duration(text)?.as_millis())) => "records older than that",
        "retention.bytes" if lowers(|text| units::bytes(text).map(u128::from)) => {
            "the oldest records of larger partitions"
        }
        "cleanup.policy" if !old.is_some_and(compacts) && new.is_some_and(compacts) => {
            "all but the latest record of each key"
        }
        "cleanup.policy" if !old.is_some_and(deletes) && new.is_none_or(deletes) => {
            "records beyond the retention limits"
        }
        "remote.storage.enable" if old.is_some_and(is_true) && !new.is_some_and(is_true) => "the uploaded records",
        _ => return None,
    };
    let verb = if old.is_some() && new.is_some() { "deletes" } else { "may delete" };
    let [old, new] = [old, new].map(|value| value.unwrap_or("the default"));
    Some(format!("changing {name} from {old} to {new} {verb} {lost}"))
}

/// Whether retention applies under a `cleanup.policy`.
pub fn deletes(policy: &str) -> bool {
    policy.split(',').any(|item| item.trim().eq_ignore_ascii_case("delete"))
}

fn compacts(policy: &str) -> bool {
    policy.split(',').any(|item| item.trim().eq_ignore_ascii_case("compact"))
}

/// The value that applies once the config's current value is unset, in the config's own unit.
pub fn fallback(config: &Config) -> Option<String> {
    let synonym = config.synonyms.iter().find(|synonym| synonym.source != config.config_source)?;
    let value = synonym.value.as_deref()?;
    let unit_ms = match synonym.name.as_str() {
        "log.retention.hours" => 3_600_000,
        "log.retention.minutes" => 60_000,
        _ => return Some(value.to_owned()),
    };
    Some(value.parse::<i64>().ok()?.saturating_mul(unit_ms).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changes_that_may_keep_less_are_losses() {
        for (name, old, new, is_loss) in [
            ("retention.ms", Some("7200000"), Some("1h"), true),
            ("retention.ms", Some("3600000"), Some("1h"), false),
            ("retention.ms", Some("1000"), Some("-1"), false),
            ("retention.ms", Some("1000"), Some("soon"), false),
            ("retention.bytes", Some("-1"), Some("1GiB"), true),
            ("log.retention.ms", None, Some("1000"), true),
            ("log.retention.ms", None, Some("-1"), false),
            ("log.retention.bytes", Some("-1"), None, true),
            ("cleanup.policy", Some("compact"), Some("compact, delete"), true),
            ("cleanup.policy", Some("delete"), Some("compact"), true),
            ("cleanup.policy", Some("compact,delete"), Some("compact"), false),
            ("cleanup.policy", Some("delete"), None, false),
            ("remote.storage.enable", Some("true"), None, true),
            ("remote.storage.enable", Some("false"), Some("true"), false),
            ("segment.ms", Some("2000"), Some("1000"), false),
        ] {
            assert_eq!(loss(name, old, new).is_some(), is_loss, "{name}: {old:?} to {new:?}");
        }
    }
}
