//! Makes the settings of consumer, share and streams groups usable.
//!
//! An unusable value is replaced, with a warning. Earlier releases ignored these settings, and a
//! node that started with them must still start.

use super::{ConfigError, Settings};

const ASSIGNORS: &str = "group.consumer.assignors";

pub(super) fn adjust(s: &mut Settings) -> Result<(), ConfigError> {
    adjust_assignors(s);
    for group_type in ["consumer", "share", "streams"] {
        let heartbeat = format!("group.{group_type}.heartbeat.interval.ms");
        let session: i64 = s.number(&format!("group.{group_type}.session.timeout.ms"))?;
        if s.number::<i64>(&heartbeat)? >= session {
            let used = (session / 3).max(1);
            s.warn(format!("{heartbeat} is not below the session timeout; this node uses {used}"));
            s.replace(&heartbeat, &used.to_string());
        }
    }
    Ok(())
}

/// Replaces the class names of Kafka's assignors by their short names, and drops other classes.
fn adjust_assignors(s: &mut Settings) {
    let short_name = |name: &str| match name.trim_start_matches("org.apache.kafka.coordinator.group.assignor.") {
        "uniform" | "UniformAssignor" => Some("uniform"),
        "range" | "RangeAssignor" => Some("range"),
        _ => None,
    };
    let known: Vec<_> = s.list(ASSIGNORS).filter_map(short_name).collect();
    if known.len() < s.list(ASSIGNORS).count() {
        s.warn(format!("{ASSIGNORS}: only uniform and range exist; the other entries are ignored"));
    }
    if known.is_empty() { s.reset(ASSIGNORS) } else { s.replace(ASSIGNORS, &known.join(",")) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Source, adjustments};

    const POLICY: &str = "group.consumer.migration.policy";

    #[test]
    fn unusable_group_settings_are_replaced_with_a_warning() {
        for (name, given, used, warnings) in [
            (ASSIGNORS, "org.apache.kafka.coordinator.group.assignor.RangeAssignor, uniform", "range,uniform", 0),
            (ASSIGNORS, "com.example.Custom", "uniform,range", 1),
            (POLICY, "UPGRADE", "UPGRADE", 0),
            (POLICY, "sideways", "bidirectional", 1),
            ("group.consumer.max.size", "0", "2147483647", 1),
            ("group.share.delivery.count.limit", "1", "5", 1),
            ("errors.deadletterqueue.auto.create.topics.enable", "yes", "false", 1),
            ("group.streams.heartbeat.interval.ms", "45000", "15000", 1),
        ] {
            let mut settings = Settings::default();
            settings.set(name, given, Source::Flag("--set".to_owned())).unwrap();
            adjustments::apply(&mut settings).unwrap();
            assert_eq!((settings.text(name), settings.warnings().len()), (used, warnings), "{name}={given}");
        }
    }
}
