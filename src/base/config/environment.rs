//! Maps the `KAFKA_*` variables of Kafka's container images to config names.

use super::{Settings, definitions, images, scope, security, unenforced};
use rookery_raft::image::config_def;
use rookery_raft::record::ConfigResourceType;

/// Words in variables that Kubernetes sets for a service, or that configure the JVM or the image.
const OTHER_PURPOSES: &[&str] = &["PORT", "SERVICE", "OPTS", "HEAP", "JMX", "LOG4J", "HOME", "VERSION"];
const CREATE_TOPICS: &str = "KAFKA_CREATE_TOPICS";
const CREATE_TOPICS_SEPARATOR: &str = "KAFKA_CREATE_TOPICS_SEPARATOR";

impl Settings {
    /// The value of `KAFKA_CREATE_TOPICS`, and the separator of its items.
    pub fn topics_to_create(&self) -> Option<(&str, &str)> {
        let variable = |name: &str| Some(self.variables.get(name)?.expose());
        Some((variable(CREATE_TOPICS)?, variable(CREATE_TOPICS_SEPARATOR).unwrap_or(",")))
    }
}

/// The config that a variable names, which may be unknown; `None` if it has another purpose.
///
/// `_` stands for a dot, `__` for an underscore and `___` for a hyphen. Bitnami's images use the
/// prefix `KAFKA_CFG_`. Rookery's own settings have no such variable: `KAFKA_LOG_LEVEL` was not
/// written for `log.level`.
pub(super) fn kafka_config_name(variable: &str) -> Option<String> {
    let rest = variable.strip_prefix("KAFKA_CFG_").or_else(|| variable.strip_prefix("KAFKA_"))?;
    if images::is_image_variable(variable) || [CREATE_TOPICS, CREATE_TOPICS_SEPARATOR].contains(&variable) {
        return None;
    }
    let mut name = config_name(rest);
    if variable.starts_with("KAFKA_CFG_") {
        // Bitnami's image has no `__` for an underscore, but knows the listener names SASL_SSL and
        // SASL_PLAINTEXT. Join those words, unless only the split name is a listener's setting:
        // `SASL_SSL_CLIENT_AUTH` is `ssl.client.auth` of a listener named SASL.
        let joined = name.replacen("sasl.ssl.", "sasl_ssl.", 1).replacen("sasl.plaintext.", "sasl_plaintext.", 1);
        if scope::unprefixed_setting(&joined).is_some() || scope::unprefixed_setting(&name).is_none() {
            name = joined;
        }
    }
    if config_def::definition(ConfigResourceType::Broker, &name).is_some()
        || security::needs_secured_clients(&name)
        || name.starts_with("listener.name.")
    {
        return Some(name);
    }
    let has_other_purpose =
        rest.split('_').any(|word| OTHER_PURPOSES.contains(&word)) || definitions::find(&name).is_some();
    (!has_other_purpose).then_some(name)
}

/// The *restriction* that a `KAFKA_*` variable tries to set: a setting such as `cluster.secret`,
/// without which the node is less protected. Rookery's own settings have no such variable, so the
/// node must refuse it rather than start unprotected.
pub(super) fn attempted_restriction(variable: &str) -> Option<String> {
    let rest = variable.strip_prefix("KAFKA_CFG_").or_else(|| variable.strip_prefix("KAFKA_"))?;
    Some(config_name(rest)).filter(|name| unenforced::is_restriction(name))
}

/// The config name for a variable without its prefix.
pub(super) fn config_name(variable: &str) -> String {
    variable.to_ascii_lowercase().replace('_', ".").replace("...", "-").replace("..", "_")
}
