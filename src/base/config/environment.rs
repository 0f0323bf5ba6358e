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
    if images::reads(variable) || [CREATE_TOPICS, CREATE_TOPICS_SEPARATOR].contains(&variable) {
        return None;
    }
    let mut name = config_name(rest);
    if variable.starts_with("KAFKA_CFG_") {
        // Bitnami's image has no `__`, but knows these two listener names. `SASL_SSL_CLIENT_AUTH`
        // still belongs to a listener named SASL.
        let joined = name.replacen("sasl.ssl.", "sasl_ssl.", 1).replacen("sasl.plaintext.", "sasl_plaintext.", 1);
        if scope::overridden(&joined).is_some() || scope::overridden(&name).is_none() {
            name = joined;
        }
    }
    if config_def::definition(ConfigResourceType::Broker, &name).is_some()
        || security::is_conditional(&name)
        || name.starts_with("listener.name.")
    {
        return Some(name);
    }
    let is_other = rest.split('_').any(|word| OTHER_PURPOSES.contains(&word)) || definitions::find(&name).is_some();
    (!is_other).then_some(name)
}

/// The restriction among Rookery's own settings that a `KAFKA_*` variable tries to set.
pub(super) fn own_restriction(variable: &str) -> Option<String> {
    let rest = variable.strip_prefix("KAFKA_CFG_").or_else(|| variable.strip_prefix("KAFKA_"))?;
    Some(config_name(rest)).filter(|name| unenforced::is_restriction(name))
}

/// The config name for a variable without its prefix.
pub(super) fn config_name(variable: &str) -> String {
    variable.to_ascii_lowercase().replace('_', ".").replace("...", "-").replace("..", "_")
}
