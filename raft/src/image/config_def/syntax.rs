//! The syntax of configs whose Kafka type is a plain string.

use super::{APPLY_CREATED, APPLY_PASSWORDS, OFFSET_RESET, OffsetReset};
use crate::ids::TopicId;
use crate::image::queue_topics::{CREATED_TOPIC_IDS, MIRRORED_TOPICS, parse_mirrored_topic};
use crate::image::retention_hold::{HOLD_GROUPS, check_groups};
use crate::image::schema_configs::CONTEXT_NAME;
use crate::record::DeadLetterOwner;

const DEAD_LETTER_PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";

/// Checks a normalized value. The error says what it must be.
pub(super) fn check(name: &str, value: &str) -> Result<(), &'static str> {
    match name {
        OFFSET_RESET if OffsetReset::parse(value).is_none() => {
            Err("must be earliest, latest, or by_duration: with an ISO 8601 duration, such as by_duration:PT1H")
        }
        DeadLetterOwner::TOPIC_CONFIG if !starts_user_topic(value) || matches!(value, "." | "..") => {
            Err("must be a legal topic name that does not start with `__`")
        }
        DEAD_LETTER_PREFIX if !starts_user_topic(value) => {
            Err("must be the start of a legal topic name that does not start with `__`")
        }
        CONTEXT_NAME if value.len() > 255 || value.trim_matches(':').contains([':', '*', '\n']) => {
            Err("must be the name of one context, of at most 255 bytes")
        }
        APPLY_CREATED | APPLY_PASSWORDS
            if !value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/".contains(&byte)) =>
        {
            Err("must be Base64 without padding")
        }
        CREATED_TOPIC_IDS if value.split_terminator(',').any(|id| id.trim().parse::<TopicId>().is_err()) => {
            Err("must be a list of topic ids")
        }
        MIRRORED_TOPICS if value.split_terminator(',').any(|entry| parse_mirrored_topic(entry).is_none()) => {
            Err("must be a list of TOPIC_ID:RETENTION_MS")
        }
        HOLD_GROUPS => check_groups(value),
        _ => Ok(()),
    }
}

fn starts_user_topic(text: &str) -> bool {
    let is_legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    text.len() <= 249 && text.chars().all(is_legal) && !text.starts_with("__")
}

#[cfg(test)]
mod tests {
    use super::super::{CORDONED_LOG_DIRS, ConfigType, Effect, GROUP_CONFIGS, TOPIC_CONFIGS, broker_configs};
    use super::*;

    #[test]
    fn every_dynamic_config_with_an_effect_refuses_nonsense() {
        // A broker checks its own directories, clients choose their tags freely, and `a*b` is a
        // regular expression.
        let exempt = [
            CORDONED_LOG_DIRS,
            "streams.rack.aware.assignment.tags",
            crate::image::config_def::topic_rules::NAME_PATTERN,
        ];
        let all = TOPIC_CONFIGS.iter().chain(GROUP_CONFIGS).chain(broker_configs());
        for def in all.filter(|def| def.is_dynamic && matches!(def.effect, Effect::Does(_))) {
            let is_refused = match def.kind {
                ConfigType::Text | ConfigType::List | ConfigType::Password => check(def.name, "a*b").is_err(),
                kind => kind.check("a*b").is_err(),
            };
            assert_ne!(is_refused, exempt.contains(&def.name), "{}", def.name);
            assert_eq!(check(def.name, def.default), Ok(()), "{}", def.name);
        }
    }
}
