//! Looks up a security setting for one listener or SASL mechanism. The most specific name wins:
//! `listener.name.LISTENER.MECHANISM.NAME`, then `listener.name.LISTENER.NAME`, then `NAME`.

use super::jaas::LoginModule;
use super::sources::expected_number;
use super::{ConfigError, Secret, Settings, Source, definitions};
use crate::secret::without_url_credentials;
use rookery_raft::image::config_def::{ConfigDef, ConfigType};
use std::str::FromStr;

const LISTENER_PREFIX: &str = "listener.name.";
const JAAS: &str = "sasl.jaas.config";
const HTTP_PREFIX: &str = "http.";
/// The beginnings of the names that can differ between listeners.
const PER_LISTENER: &[&str] = &["ssl.", "sasl.", "connections.max.reauth.ms", "principal.builder.class"];

/// A password, or a value that was set with a prefix. [`Settings::iter`] shows neither.
#[derive(Clone, Debug)]
pub(super) struct ScopedValue {
    pub definition: &'static ConfigDef,
    pub value: Secret,
    pub source: Source,
}

impl ScopedValue {
    pub fn new(definition: &'static ConfigDef, value: &str, source: Source) -> Self {
        Self { definition, value: definition.normalize(value).into(), source }
    }

    pub fn is_password(&self) -> bool {
        self.definition.kind == ConfigType::Password
    }

    pub fn invalid(&self, key: &str, expected: String) -> ConfigError {
        let value = if self.is_password() {
            format!("{:?}", self.value)
        } else {
            without_url_credentials(key, self.value.expose())
        };
        ConfigError::Invalid { name: key.to_owned(), value, source_text: self.source.to_string(), expected }
    }
}

/// The setting that a prefixed `key` overrides, such as `ssl.client.auth` for
/// `listener.name.internal.ssl.client.auth`. Listener names may contain dots.
pub(super) fn unprefixed_setting(key: &str) -> Option<&'static ConfigDef> {
    let rest = key.strip_prefix(LISTENER_PREFIX).or_else(|| key.starts_with(HTTP_PREFIX).then_some(key))?;
    let suffixes = rest.match_indices('.').map(|(at, _)| &rest[at + 1..]);
    suffixes.filter(|name| PER_LISTENER.iter().any(|start| name.starts_with(start))).find_map(definitions::find)
}

impl Settings {
    /// The settings without a prefix, passwords included.
    pub fn node(&self) -> Scope<'_> {
        Scope { settings: self, prefixes: Vec::new() }
    }

    /// The settings of a Kafka listener.
    pub fn listener(&self, name: &str) -> Scope<'_> {
        Scope { settings: self, prefixes: vec![format!("{LISTENER_PREFIX}{}.", name.to_lowercase())] }
    }

    /// The settings of the HTTP API, whose prefix is `http.`.
    pub fn http(&self) -> Scope<'_> {
        Scope { settings: self, prefixes: vec![HTTP_PREFIX.to_owned()] }
    }

    /// The source of a setting by its full name, which may have a prefix or be unknown.
    pub(super) fn source_of(&self, key: &str) -> &Source {
        match self.scoped.get(key) {
            Some(entry) => &entry.source,
            None if self.is_set(key) => self.source(key),
            None => &Source::Default,
        }
    }

    /// The value that was set under this full name.
    pub(super) fn value_of(&self, key: &str) -> Option<&str> {
        self.scoped.get(key).map(|entry| entry.value.expose()).or_else(|| self.is_set(key).then(|| self.text(key)))
    }

    /// A mechanism's `sasl.jaas.config`. As in Kafka, it counts only with a prefix.
    pub(super) fn login_module(&self, listener: &str, mechanism: &str) -> Option<&str> {
        let scope = self.listener(listener).mechanism(mechanism);
        scope.secret(JAAS).filter(|_| scope.is_prefixed(JAAS)).map(Secret::expose)
    }

    pub(super) fn set_login_module(&mut self, listener: &str, mechanism: &str, module: &LoginModule, source: Source) {
        let key = format!("{LISTENER_PREFIX}{listener}.{mechanism}.{JAAS}").to_lowercase();
        self.set(&key, module.text().expose(), source).expect("a login module takes any prefix");
    }
}

/// The settings as one listener or mechanism sees them. Every name must have a definition.
#[derive(Clone)]
pub struct Scope<'a> {
    pub(super) settings: &'a Settings,
    /// The most specific one is last.
    prefixes: Vec<String>,
}

impl<'a> Scope<'a> {
    /// The settings of one SASL mechanism on this listener.
    pub fn mechanism(&self, name: &str) -> Scope<'a> {
        let mut scope = self.clone();
        scope.prefixes.extend(self.prefixes.last().map(|listener| format!("{listener}{}.", name.to_lowercase())));
        scope
    }

    /// The full name from which `name` takes its value.
    pub fn key(&self, name: &str) -> String {
        let mut keys = self.prefixes.iter().rev().map(|prefix| format!("{prefix}{name}"));
        keys.find(|key| self.settings.scoped.contains_key(key)).unwrap_or_else(|| name.to_owned())
    }

    fn scoped(&self, name: &str) -> Option<&'a ScopedValue> {
        self.settings.scoped.get(&self.key(name))
    }

    pub fn is_prefixed(&self, name: &str) -> bool {
        self.key(name) != name
    }

    /// Whether a name with this scope's prefix overrides a setting that begins with `start`.
    pub fn overrides_any(&self, start: &str) -> bool {
        self.settings.scoped.iter().any(|(key, entry)| {
            let is_mine = self.prefixes.iter().any(|prefix| key.starts_with(prefix));
            is_mine && entry.definition.name.starts_with(start) && !entry.value.is_empty()
        })
    }

    /// The text of a setting; empty for a password.
    pub fn text(&self, name: &str) -> &'a str {
        match self.scoped(name) {
            Some(entry) if !entry.is_password() => entry.value.expose(),
            _ => self.settings.text(name),
        }
    }

    pub fn list(&self, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        self.text(name).split(',').map(str::trim).filter(|item| !item.is_empty())
    }

    /// A setting of type password, unless it is empty.
    pub fn secret(&self, name: &str) -> Option<&'a Secret> {
        self.scoped(name).map(|entry| &entry.value).filter(|value| !value.is_empty())
    }

    /// A whole number within the bounds of its definition.
    pub fn number<T: FromStr>(&self, name: &str) -> Result<T, ConfigError> {
        let Some(entry) = self.scoped(name) else { return self.settings.number(name) };
        let kind = entry.definition.kind;
        let number = kind.check(self.text(name)).ok().and_then(|()| self.text(name).parse().ok());
        number.ok_or_else(|| self.invalid(name, expected_number(kind)))
    }

    pub fn boolean(&self, name: &str) -> Result<bool, ConfigError> {
        self.text(name).parse().map_err(|_| self.invalid(name, "`true` or `false`"))
    }

    /// The error for a value that cannot be used. It never shows a password.
    pub fn invalid(&self, name: &str, expected: impl Into<String>) -> ConfigError {
        match self.scoped(name) {
            Some(entry) => entry.invalid(&self.key(name), expected.into()),
            None => self.settings.invalid(name, expected),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_name_wins() {
        const NAME: &str = "connections.max.reauth.ms";
        let settings = Settings::of(&[
            (NAME, "1"),
            ("listener.name.A.ssl.connections.max.reauth.ms", "2"),
            ("listener.name.a.ssl.scram-sha-256.connections.max.reauth.ms", "3s"),
        ]);
        let listener = settings.listener("A.SSL");
        let scopes = [settings.http(), listener.mechanism("PLAIN"), listener.mechanism("SCRAM-SHA-256")];
        assert_eq!(scopes.map(|scope| scope.number::<i64>(NAME).unwrap()), [1, 2, 3000]);
    }

    #[test]
    fn passwords_are_kept_and_never_shown() {
        const NAME: &str = "ssl.key.password";
        let settings = Settings::of(&[(NAME, "hunter2"), ("http.ssl.key.password", "hunter3")]);
        for (scope, password) in [(settings.listener("A"), "hunter2"), (settings.http(), "hunter3")] {
            assert_eq!(scope.secret(NAME), Some(&password.into()));
            assert_ne!(scope.secret(NAME), Some(&"hunter".into()));
            let shown = format!("{settings:?} {} {}", scope.text(NAME), scope.invalid(NAME, "another"));
            assert!(!shown.contains("hunter"));
        }
    }
}
