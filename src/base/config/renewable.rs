//! The `ssl.*` settings of a listener, with their config provider references (`${provider:key}`)
//! resolved again on each read. Keys and certificates that a provider takes from files can thus be
//! renewed like a keystore.

use super::{Scope, Secret, Settings, definitions, providers};
use rookery_raft::image::config_def::{ConfigDef, Effect};
use std::collections::BTreeMap;

/// Whether this is an `ssl.*` setting that has an effect here.
fn is_renewable(definition: &ConfigDef) -> bool {
    definition.name.starts_with("ssl.") && matches!(definition.effect, Effect::Does(_))
}

/// Saves the text of the `ssl.*` settings that have references, before those are resolved.
pub(super) fn keep_references(s: &mut Settings) {
    let plain = definitions::all().map(|definition| (definition, definition.name, s.text(definition.name)));
    let scoped = s.scoped.iter().map(|(key, entry)| (entry.definition, key.as_str(), entry.value.expose()));
    let found = plain.chain(scoped).filter(|(definition, _, text)| is_renewable(definition) && text.contains("${"));
    let found: Vec<(String, Secret)> = found.map(|(_, key, text)| (key.to_owned(), text.into())).collect();
    s.references.extend(found);
}

pub struct RenewableSettings {
    /// For the options of the providers.
    settings: Settings,
    initial: BTreeMap<&'static str, Secret>,
    references: Vec<(&'static ConfigDef, Secret)>,
}

impl RenewableSettings {
    pub fn new(scope: &Scope<'_>) -> Self {
        let mut this = Self { settings: scope.settings.clone(), initial: BTreeMap::new(), references: Vec::new() };
        for definition in definitions::all().filter(|definition| is_renewable(definition)) {
            let name = definition.name;
            this.initial.insert(name, scope.secret(name).cloned().unwrap_or_else(|| scope.text(name).into()));
            this.references
                .extend(scope.settings.references.get(&scope.key(name)).map(|text| (definition, text.clone())));
        }
        this
    }

    /// The values by their names without a prefix. Blocks on files.
    pub fn read(&self) -> BTreeMap<&'static str, Result<Secret, String>> {
        let mut values: BTreeMap<_, _> = self.initial.iter().map(|(name, value)| (*name, Ok(value.clone()))).collect();
        for (definition, reference) in &self.references {
            let name = definition.name;
            let allows_literals = true;
            let value = match providers::substitute(&self.settings, reference.expose(), allows_literals) {
                Ok(value) => Ok(definition.normalize(&value).into()),
                // A file with passwords may be removed after the start.
                Err(_) if name.ends_with(".password") => continue,
                Err(why) => Err(format!("{name}: {why}")),
            };
            values.insert(name, value);
        }
        values
    }
}
