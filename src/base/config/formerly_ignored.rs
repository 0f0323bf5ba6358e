//! Settings that release 0.1.0 accepted with any value, because it ignored them.
//!
//! A node that started with such a value must still start, so an unusable one is replaced by the
//! default, with a warning. A node that secures clients cannot be such a node, and refuses unusable
//! security and quota settings.

use super::{Settings, Source, definitions, security};
use rookery_raft::image::config_def::{ConfigType, Effect, topic_config_of_broker_config};

const MIGRATION_POLICY: &str = "group.consumer.migration.policy";
const PREFIXES: &[&str] = &[
    "errors.deadletterqueue.",
    "group.consumer.",
    "group.coordinator.rebalance.protocols",
    "group.share.",
    "group.streams.",
    "log.cleaner.",
    "log.roll.hours",
    "replica.selector.class",
    "transaction.",
    "transactional.",
];

/// Whether the default replaces an unusable value of this setting.
pub(super) fn falls_back(s: &Settings, name: &str) -> bool {
    // `Effect::Does` marks a setting that has an effect here.
    let Some(def) = definitions::find(name).filter(|def| matches!(def.effect, Effect::Does(_))) else { return false };
    if security::needs_secured_clients(name) || name.contains("quota.window.") {
        return !s.secures_clients() && matches!(def.kind, ConfigType::Int(..) | ConfigType::Long(..));
    }
    PREFIXES.iter().any(|prefix| name.starts_with(prefix)) && topic_config_of_broker_config(name).is_none()
}

pub(super) fn use_default(s: &mut Settings, name: &str, problem: &str) {
    s.reset(name);
    s.warn(format!("{name} has {problem}; this node uses `{}`", s.text(name)));
}

pub(super) fn reset_invalid(s: &mut Settings) {
    let given = s.iter().filter(|(name, _, source)| **source != Source::Default && falls_back(s, name));
    let invalid: Vec<_> = given.filter(|(name, value, _)| !is_valid(name, value)).map(|(name, ..)| name).collect();
    for name in invalid {
        use_default(s, name, "an invalid value");
    }
}

fn is_valid(name: &str, value: &str) -> bool {
    // Kafka ignores the case of policies and protocols.
    let lowercase = value.to_ascii_lowercase();
    if name == MIGRATION_POLICY {
        return ["bidirectional", "upgrade", "downgrade", "disabled"].contains(&lowercase.as_str());
    }
    definitions::find(name).is_some_and(|def| def.kind.check(value).is_ok() || def.kind.check(&lowercase).is_ok())
}

#[cfg(test)]
mod tests {
    use crate::config::{ServerConfig, Settings};

    #[test]
    fn a_node_starts_with_any_value_of_a_setting_that_the_first_release_ignored() {
        for name in [
            "controller.quota.window.num",
            "group.share.max.size",
            "log.cleaner.backoff.ms",
            "log.roll.hours",
            "quota.window.size.seconds",
            "transaction.max.timeout.ms",
            "transaction.state.log.min.isr",
        ] {
            for value in ["${env:UNDECLARED}", "many", "-1"] {
                let settings = ServerConfig::new(Settings::of(&[(name, value)])).unwrap().settings;
                assert_eq!(settings.text(name), Settings::default().text(name), "{name}={value}");
                assert!(settings.warnings().iter().any(|warning| warning.starts_with(name)), "{name}={value}");
            }
        }
    }

    #[test]
    fn a_secured_node_refuses_an_unresolvable_quota_window() {
        let settings = [("quota.window.size.seconds", "${env:UNDECLARED}"), ("authorizer.class.name", "standard")];
        let error = ServerConfig::new(Settings::of(&settings)).unwrap_err();
        assert!(error.to_string().contains("a reference that resolves"), "{error}");
    }
}
