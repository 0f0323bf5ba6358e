//! Decides which settings and configs may leave the cluster in a support bundle.
//!
//! This is an allow-list, so a new setting of free text is withheld until it is listed here. A
//! value is shown only if it is a valid number, switch or choice, or is one of `SHAREABLE_TEXTS`.
//! No URL is listed: its user, path and query can each hold a token. A value from a config provider
//! (`${provider:key}`) is never shown, because providers exist to keep secrets out of files.

use super::{Settings, Source, definitions};
use rookery_raft::image::config_def::{ConfigDef, ConfigType};

/// The one setting in which `@` does not follow a user and a password.
const VOTERS: &str = "controller.quorum.voters";

/// The settings and configs of free text that hold only addresses, directories, names or keywords.
const SHAREABLE_TEXTS: &[&str] = &[
    "advertised.listeners",
    "advertised.peer.listener",
    "allow.everyone.if.no.acl.found",
    "authorizer.class.name",
    "broker.rack",
    "controller.listener.names",
    "controller.quorum.bootstrap.servers",
    VOTERS,
    "cordoned.log.dirs",
    "errors.deadletterqueue.topic.name",
    "group.consumer.assignors",
    "group.consumer.migration.policy",
    "http.authentication",
    "http.listener",
    "inter.broker.listener.name",
    "listener.security.protocol.map",
    "listeners",
    "log.dir",
    "log.dirs",
    "log.level",
    "metrics.listener",
    "peer.listener",
    "peer.security",
    "process.roles",
    "remote.storage.encryption",
    "remote.storage.region",
    "replica.selector.class",
    "rookery.retention.hold.groups",
    "sasl.enabled.mechanisms",
    "schema.registry.listener",
    "schema.registry.max.bytes",
    "share.auto.offset.reset",
    "ssl.cipher.suites",
    "ssl.enabled.protocols",
];

/// Whether this value of a setting or a config is known to hold no secret.
pub fn is_shareable(definition: &ConfigDef, value: &str) -> bool {
    use ConfigType::*;
    match definition.kind {
        // A setting without effect is not validated at the start, so it may hold any text.
        Boolean | Disabled | Short(..) | Int(..) | GzipLevel | Long(..) | Double(..) | OneOf(_) | ListOf(_)
        | ThrottledReplicas | AddressCounts => definition.kind.check(value).is_ok(),
        Text | List | Class => {
            let may_have_login = value.contains(['?', '$']) || (value.contains('@') && definition.name != VOTERS);
            SHAREABLE_TEXTS.contains(&definition.name) && !may_have_login
        }
        ClientMatch | Password => false,
    }
}

/// A setting that is not at its built-in default.
pub struct SharedSetting<'a> {
    /// With its prefix, such as `listener.name.internal.`.
    pub name: &'a str,
    /// `None` if it is withheld.
    pub value: Option<&'a str>,
    pub source: &'a Source,
}

impl Settings {
    /// The settings that are set, or derived from others. Unknown names are left out with their
    /// values: a line that has lost its continuation mark makes part of a private key a name.
    pub fn shareable(&self) -> impl Iterator<Item = SharedSetting<'_>> {
        let plain = definitions::all()
            .filter(|definition| definition.kind != ConfigType::Password)
            .filter(|definition| self.is_set(definition.name) || self.text(definition.name) != definition.default)
            .map(|definition| (definition.name, definition, self.text(definition.name), self.source(definition.name)));
        let scoped = self
            .scoped
            .iter()
            .map(|(name, entry)| (name.as_str(), entry.definition, entry.value.expose(), &entry.source));
        plain.chain(scoped).map(|(name, definition, value, source)| {
            let is_shown = is_shareable(definition, value) && !self.provided.contains(name);
            SharedSetting { name, value: is_shown.then_some(value), source }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_raft::image::config_def;
    use rookery_raft::record::ConfigResourceType::{Group, Topic};

    #[test]
    fn every_listed_name_has_a_definition() {
        for name in SHAREABLE_TEXTS {
            let is_config = [Topic, Group].into_iter().any(|kind| config_def::definition(kind, name).is_some());
            assert!(is_config || definitions::find(name).is_some(), "{name}");
        }
    }

    #[test]
    fn no_setting_shows_a_login_or_a_reference() {
        for definition in definitions::all() {
            for value in ["SSL://user:hush@host:1", "host:1/?key=hush", "${file:/path:hush}"] {
                let is_voter = definition.name == VOTERS && value.contains('@');
                assert!(is_voter || !is_shareable(definition, value), "{}={value}", definition.name);
            }
        }
    }
}
