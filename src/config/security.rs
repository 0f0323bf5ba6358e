//! Refuses settings with which Kafka protects a cluster and which this version cannot enforce.
//!
//! Keys and mechanisms that no listener uses protect nothing in Kafka either; they get a warning.

use super::{ConfigError, Settings, listeners};

const PROTOCOL_MAP: &str = "listener.security.protocol.map";

const PLUGINS: &[(&str, &str)] = &[
    ("authorizer.class.name", "ACLs, so every client could read, write and delete everything"),
    ("create.topic.policy.class.name", "policies, so clients could create any topic"),
    ("alter.config.policy.class.name", "policies, so clients could set any config"),
];

/// Checks authorization and every listener that this node opens or connects to.
pub(super) fn check(s: &Settings) -> Result<(), ConfigError> {
    if let Some((name, what)) = PLUGINS.iter().find(|(name, _)| !s.text(name).is_empty()) {
        let expected = format!("no value: this version does not enforce {what}. Remove the setting to accept that");
        return Err(s.invalid(name, expected));
    }
    let name = "security.inter.broker.protocol";
    if !s.text(name).is_empty() && !s.text(name).eq_ignore_ascii_case("PLAINTEXT") {
        return Err(s.invalid(name, "PLAINTEXT: this version neither encrypts nor authenticates traffic between nodes"));
    }
    let opened = listeners::parse_list(s, "listeners")?.into_iter().map(|(name, _)| name);
    let dialed = s.list("controller.listener.names").chain(s.list("inter.broker.listener.name"));
    opened.chain(dialed.map(str::to_uppercase)).try_for_each(|name| check_listener(s, &name))
}

/// Refuses a listener, named in upper case, whose security protocol is not PLAINTEXT.
pub(super) fn check_listener(s: &Settings, name: &str) -> Result<(), ConfigError> {
    let mut mapped = None;
    for item in s.list(PROTOCOL_MAP) {
        let (listener, protocol) =
            item.split_once(':').ok_or_else(|| s.invalid(PROTOCOL_MAP, "NAME:PROTOCOL, comma-separated"))?;
        if listener.trim().eq_ignore_ascii_case(name) {
            mapped = Some(protocol.trim().to_uppercase());
        }
    }
    let prefix = format!("listener.name.{}.", name.to_lowercase());
    let configures = |kind: &str| s.foreign_names().any(|key| key.starts_with(&prefix) && key.contains(kind));
    let protocol = mapped.as_deref().unwrap_or(match name {
        "PLAINTEXT" | "SSL" | "SASL_PLAINTEXT" | "SASL_SSL" => name,
        _ if configures(".ssl.") => "SSL",
        _ if configures(".sasl.") => "SASL",
        _ => "PLAINTEXT",
    });
    if protocol != "PLAINTEXT" {
        return Err(ConfigError::Conflict(format!(
            "listener {name} has security protocol {protocol}, but this version supports only PLAINTEXT. To run it \
             without protection, put {name}:PLAINTEXT in {PROTOCOL_MAP}"
        )));
    }
    Ok(())
}
