//! Configs and modes. Each field falls back from the subject to its context, and then to the
//! global scope.

use super::{State, entry_bytes};
use crate::change::Mode;
use crate::error::{Code, Result, quoted};
use crate::subject::Subject;
use rookery_api::SchemaConfig;
use serde_json::json;

/// A compatibility level.
#[derive(Clone, Copy)]
pub(crate) struct Level(&'static str);

impl Level {
    pub const NAMES: [&str; 7] =
        ["NONE", "BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE"];

    pub fn parse(text: &str) -> Result<Self> {
        Self::NAMES.into_iter().find(|name| name.eq_ignore_ascii_case(text)).map(Self).ok_or_else(|| {
            let message =
                format!("Invalid compatibility level {}: use one of {}", quoted(text), Self::NAMES.join(", "));
            Code::InvalidCompatibility.error(message)
        })
    }

    pub fn name(self) -> &'static str {
        self.0
    }

    /// The new schema must read old data.
    pub fn is_backward(self) -> bool {
        self.0.starts_with("BACKWARD") || self.0.starts_with("FULL")
    }

    /// Old schemas must read new data.
    pub fn is_forward(self) -> bool {
        self.0.starts_with("FORWARD") || self.0.starts_with("FULL")
    }

    pub fn is_transitive(self) -> bool {
        self.0.ends_with("TRANSITIVE")
    }
}

/// Fills the absent fields of `config`, except for the alias.
pub(crate) fn inherit(mut config: SchemaConfig, fallback: &SchemaConfig) -> SchemaConfig {
    fn fill<T: Clone>(field: &mut Option<T>, fallback: &Option<T>) {
        if field.is_none() {
            field.clone_from(fallback);
        }
    }
    fill(&mut config.compatibility_level, &fallback.compatibility_level);
    fill(&mut config.compatibility_policy, &fallback.compatibility_policy);
    fill(&mut config.compatibility_group, &fallback.compatibility_group);
    fill(&mut config.normalize, &fallback.normalize);
    fill(&mut config.default_metadata, &fallback.default_metadata);
    fill(&mut config.override_metadata, &fallback.override_metadata);
    fill(&mut config.default_rule_set, &fallback.default_rule_set);
    fill(&mut config.override_rule_set, &fallback.override_rule_set);
    for (name, value) in &fallback.other {
        config.other.entry(name.clone()).or_insert_with(|| value.clone());
    }
    config
}

/// An estimate of the heap: each object is a tree node, and each element a value.
pub(crate) fn config_bytes(config: &SchemaConfig) -> usize {
    let weight = |byte: u8| match byte {
        b'{' => 640,
        b'[' | b',' => 128,
        _ => 1_usize,
    };
    // Rounded, so that a longer name of a level is normally no growth.
    json!(config).to_string().bytes().map(weight).sum::<usize>().next_multiple_of(128)
}

impl State {
    pub(super) fn set_config(&mut self, scope: Subject, config: Option<Box<SchemaConfig>>) {
        if let Some(previous) = self.configs.remove(&scope) {
            self.account_for(&scope, entry_bytes(&scope) + config_bytes(&previous), false);
        }
        if let Some(config) = config {
            self.account_for(&scope, entry_bytes(&scope) + config_bytes(&config), true);
            self.configs.insert(scope, config);
        }
    }

    pub(super) fn set_mode(&mut self, scope: Subject, mode: Option<Mode>) {
        let scope = self.subjects.get_key_value(&scope).map_or(&scope, |(known, _)| known).clone();
        let had_entry = self.has_entry(&scope);
        self.modes.remove(&scope);
        self.modes.extend(mode.map(|mode| (scope.clone(), mode)));
        if had_entry != self.has_entry(&scope) {
            self.account_for(&scope, entry_bytes(&scope), !had_entry);
        }
    }

    pub(crate) fn own_config(&self, scope: &Subject) -> Option<&SchemaConfig> {
        self.configs.get(scope).map(|config| &**config)
    }

    pub(crate) fn own_mode(&self, scope: &Subject) -> Option<Mode> {
        self.modes.get(scope).copied()
    }

    /// Follows one alias, so aliases cannot loop.
    pub fn resolve_alias(&self, subject: &Subject) -> Subject {
        let alias = self.own_config(subject).and_then(|config| config.alias.as_deref());
        let alias = alias.filter(|alias| !alias.is_empty() && !subject.is_context());
        alias.map_or_else(|| subject.clone(), |alias| Subject::parse_in(subject.context(), alias))
    }

    pub(crate) fn level(&self, subject: &Subject) -> Level {
        let own = |scope: &Subject| Level::parse(self.own_config(scope)?.compatibility_level.as_deref()?).ok();
        subject.scopes().iter().find_map(own).unwrap_or(Level("BACKWARD"))
    }

    /// The config of a scope. It always has the level in effect, because clients require one.
    pub fn config(&self, scope: &Subject, default_to_global: bool) -> Result<SchemaConfig> {
        let own = self.own_config(scope).cloned();
        let config = if default_to_global || scope.is_global() {
            scope.scopes().iter().filter_map(|wider| self.own_config(wider)).fold(own.unwrap_or_default(), inherit)
        } else {
            own.ok_or_else(|| {
                Code::ConfigNotFound.error(format!("Subject {} has no config of its own", scope.quoted()))
            })?
        };
        Ok(SchemaConfig { compatibility_level: Some(self.level(scope).name().to_owned()), ..config })
    }

    pub fn mode(&self, scope: &Subject, default_to_global: bool) -> Result<Mode> {
        let modes = scope.scopes().map(|wider| self.own_mode(&wider));
        if modes.contains(&Some(Mode::ReadOnlyOverride)) {
            Ok(Mode::ReadOnlyOverride)
        } else if default_to_global || scope.is_global() {
            Ok(modes.into_iter().flatten().next().unwrap_or_default())
        } else {
            modes[0]
                .ok_or_else(|| Code::ModeNotFound.error(format!("Subject {} has no mode of its own", scope.quoted())))
        }
    }
}
