//! Merges flags, environment variables, the file and the defaults, in falling order of precedence.
//! Each value records its source.

use super::listeners::HostPort;
use super::scope::{self, ScopedValue};
use super::{ConfigError, Secret, definitions, environment, file, jvm, security};
use crate::secret::without_url_credentials;
use rookery_raft::image::config_def::{
    CORDONED_LOG_DIRS, ConfigDef, ConfigType, Effect, topic_config, why_not_a_config,
};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;
use std::str::FromStr;

/// Where a value came from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// The default in the setting's definition.
    Default,
    /// A file.
    File(String),
    /// An environment variable.
    Environment(String),
    /// A flag of the command line.
    Flag(String),
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::Default => f.write_str("default"),
            Source::File(path) => write!(f, "from file {path}"),
            Source::Environment(variable) => write!(f, "from environment variable {variable}"),
            Source::Flag(flag) => write!(f, "from flag {flag}"),
        }
    }
}

/// Every setting's text with its source.
#[derive(Debug, Clone)]
pub struct Settings {
    values: BTreeMap<&'static str, (String, Source)>,
    /// Passwords and prefixed settings by their full names, read through a [`super::Scope`].
    pub(super) scoped: BTreeMap<String, ScopedValue>,
    /// The unresolved text of `ssl.*` settings with provider references, by their full names.
    pub(super) references: BTreeMap<String, super::Secret>,
    /// The full names of the settings whose values came from a config provider.
    pub(super) provided: BTreeSet<String>,
    /// Kafka's names that are not settings here, each with the reason.
    foreign: BTreeMap<String, &'static str>,
    /// Names in a properties file or in `KAFKA_*` variables that neither Kafka nor Rookery knows.
    unknown: BTreeSet<String>,
    /// The values of all names that set nothing, for the checks in `unenforced`.
    pub(super) ignored: BTreeMap<String, (Secret, Source)>,
    /// The variables of Kafka's images and of the JVM, unless they are empty.
    pub(super) variables: BTreeMap<String, Secret>,
    /// Settings whose value came from a properties file or a `KAFKA_*` variable.
    from_kafka: BTreeSet<&'static str>,
    /// The options of config providers that the built-in providers use.
    provider_options: BTreeMap<String, String>,
    warnings: Vec<String>,
}

/// Settings and their aliases in Kafka. An alias applies only if the setting is not set.
const ALIASES: &[(&str, &str)] = &[("node.id", "broker.id"), ("log.dirs", "log.dir")];

/// The options of a config provider that are kept. Others may be secrets.
const PROVIDER_OPTIONS: &[&str] = &[".class", ".param.allowed.paths", ".param.allowlist.pattern"];

impl Default for Settings {
    fn default() -> Self {
        let values = definitions::all().map(|d| (d.name, (d.default.to_owned(), Source::Default))).collect();
        Self {
            values,
            scoped: BTreeMap::new(),
            references: BTreeMap::new(),
            provided: BTreeSet::new(),
            foreign: BTreeMap::new(),
            unknown: BTreeSet::new(),
            ignored: BTreeMap::new(),
            variables: BTreeMap::new(),
            from_kafka: BTreeSet::new(),
            provider_options: BTreeMap::new(),
            warnings: Vec::new(),
        }
    }
}

impl Settings {
    /// Sets one value. Later calls win, so call it in rising order of precedence.
    pub fn set(&mut self, name: &str, value: impl Into<String>, source: Source) -> Result<(), ConfigError> {
        let value: String = value.into();
        let Some(definition) = definitions::find(name) else {
            if name.starts_with("config.providers.") && PROVIDER_OPTIONS.iter().any(|option| name.ends_with(option)) {
                self.provider_options.insert(name.to_owned(), value.trim().to_owned());
                return Ok(());
            }
            if let Some(definition) = scope::unprefixed_setting(name) {
                self.scoped.insert(name.to_lowercase(), ScopedValue::new(definition, &value, source));
                return Ok(());
            }
            self.ignore(name, &value, source.clone());
            if let Some(why) = why_not_a_config(name) {
                if value.trim().is_empty() {
                    self.foreign.remove(name);
                } else {
                    self.foreign.insert(name.to_owned(), why);
                }
                return Ok(());
            }
            let hint = definitions::nearest(name).map(|n| format!("; did you mean `{n}`?")).unwrap_or_default();
            return Err(ConfigError::Unknown { name: name.to_owned(), source_text: source.to_string(), hint });
        };
        self.put(definition, &value, source);
        Ok(())
    }

    fn ignore(&mut self, name: &str, value: &str, source: Source) {
        if value.trim().is_empty() {
            self.ignored.remove(&name.to_lowercase());
        } else {
            self.ignored.insert(name.to_lowercase(), (value.into(), source));
        }
    }

    fn put(&mut self, definition: &'static ConfigDef, value: &str, source: Source) {
        let value = if definition.kind == ConfigType::Password {
            self.scoped.insert(definition.name.to_owned(), ScopedValue::new(definition, value, source.clone()));
            String::new()
        } else {
            definition.normalize(value)
        };
        self.values.insert(definition.name, (value, source));
        self.from_kafka.remove(definition.name);
    }

    /// Like [`Self::set`], but an unknown name is a warning, because Kafka ignores it. Returns
    /// whether the name is known.
    fn set_from_kafka(&mut self, name: &str, value: String, source: Source) -> bool {
        let is_known = self.set(name, value, source).is_ok();
        if !is_known {
            self.unknown.insert(name.to_owned());
        }
        self.from_kafka.extend(definitions::find(name).map(|definition| definition.name));
        is_known
    }

    /// Changes a value and keeps its source.
    pub fn replace(&mut self, name: &str, value: &str) {
        if let (Some(definition), Some(entry)) = (definitions::find(name), self.values.get_mut(name)) {
            entry.0 = definition.normalize(value);
        }
    }

    /// Restores the default.
    pub(super) fn reset(&mut self, name: &str) {
        if let Some(definition) = definitions::find(name) {
            self.put(definition, definition.default, Source::Default);
        }
    }

    /// Sets `name` to a value that follows from the setting `from`.
    pub(super) fn derive(&mut self, name: &'static str, value: String, from: &str) {
        self.values.insert(name, (value, self.source(from).clone()));
        if self.provided.contains(from) {
            self.provided.insert(name.to_owned());
        }
        if self.is_from_kafka(from) {
            self.from_kafka.insert(name);
        }
    }

    pub(super) fn warn(&mut self, warning: String) {
        if !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }

    /// What the operator should know about how the settings were read, one line each. All unknown
    /// names share one line.
    pub fn warnings(&self) -> Vec<String> {
        let mut unknown: Vec<String> = self.unknown.iter().filter_map(|name| describe_unknown(name)).collect();
        if unknown.len() < self.unknown.len() {
            unknown.push(format!("{} with a malformed name", self.unknown.len() - unknown.len()));
        }
        let line = (!unknown.is_empty()).then(|| format!("unknown settings are ignored: {}", unknown.join(", ")));
        line.into_iter().chain(self.warnings.iter().cloned()).collect()
    }

    /// Applies Kafka's aliases, `broker.id` and `log.dir`, unless `node.id` or `log.dirs` is set.
    pub fn apply_aliases(&mut self) {
        for (name, other) in ALIASES {
            if *self.source(name) == Source::Default && *self.source(other) != Source::Default {
                self.derive(name, self.text(other).to_owned(), other);
            }
        }
    }

    /// One line that lists the settings that are set but have no effect, with the reasons. `None`
    /// if there are none.
    pub fn without_effect(&self) -> Option<String> {
        let mut by_reason: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        let plain = self.values.keys().filter(|name| self.is_set(name)).filter_map(|name| definitions::find(name));
        let scoped = self.scoped.iter().map(|(key, entry)| (key.as_str(), entry.definition));
        for (key, def) in plain.map(|def| (def.name, def)).chain(scoped.filter(|(key, def)| *key != def.name)) {
            let why = match def.effect {
                Effect::Nothing(why) => why,
                _ if security::needs_secured_clients(def.name) && !self.secures_clients() => "no listener is secured",
                _ => continue,
            };
            by_reason.entry(why).or_default().push(key);
        }
        if *self.source(CORDONED_LOG_DIRS) != Source::Default {
            let why = "it takes effect only as a dynamic config; use `rookery broker drain`";
            by_reason.entry(why).or_default().push(CORDONED_LOG_DIRS);
        }
        self.foreign.iter().for_each(|(name, why)| by_reason.entry(why).or_default().push(name));
        let text = by_reason.iter().map(|(why, names)| format!("{} ({why})", names.join(", ")));
        Some(text.collect::<Vec<_>>().join("; ")).filter(|text| !text.is_empty())
    }

    /// Reads a `.toml` file, or else a Java properties file. An unknown name is an error in TOML
    /// and one of the [`Self::warnings`] in a properties file.
    pub fn read_file(&mut self, path: &Path) -> Result<(), ConfigError> {
        let source = Source::File(path.display().to_string());
        let failed = |reason| ConfigError::File { path: path.display().to_string(), reason };
        let file = file::read(path).map_err(failed)?;
        if !file.is_properties {
            return file.pairs.into_iter().try_for_each(|(name, value)| self.set(&name, value, source.clone()));
        }
        // Any text parses as properties, so only the names show that this is the wrong file.
        let mut is_config = file.pairs.is_empty();
        for (name, value) in file.pairs {
            is_config |= self.set_from_kafka(&name, value, source.clone());
        }
        if !is_config {
            let example = self.unknown.iter().find_map(|name| describe_unknown(name));
            let example = example.map(|name| format!(", only unknown names such as {name}")).unwrap_or_default();
            return Err(failed(format!("it has no broker setting{example}; expected Java properties or TOML")));
        }
        Ok(())
    }

    /// Decides whether `log.dirs` and `advertised.listeners` come from the file that
    /// `ROOKERY_DEFAULT_CONFIG` names. Call it after all sources have been read. `is_read` is false
    /// if `--config` has named another file.
    pub fn apply_default_file(&mut self, path: &Path, is_read: bool) -> Result<(), ConfigError> {
        let is_from_file = |settings: &Self, name| is_read && matches!(settings.source(name), Source::File(_));
        // The file's advertised addresses are those of its own listeners. A variable keeps them, as
        // it does with the image's default arguments, which name the file with `--config`.
        if is_from_file(self, "advertised.listeners") && matches!(self.source("listeners"), Source::Flag(_)) {
            self.reset("advertised.listeners");
        }
        let is_chosen = |name| self.is_set(name) && !is_from_file(self, name);
        if is_chosen("log.dirs") {
            return Ok(());
        }
        // A node that has data in the built-in default directory must keep using it.
        let built_in = definitions::find("log.dirs").map(|definition| Path::new(definition.default));
        if is_chosen("log.dir") || built_in.is_some_and(|directory| directory.join("directory.json").exists()) {
            self.reset("log.dirs");
        } else if !is_read && path.exists() {
            let mut defaults = Self::default();
            defaults.read_file(path)?;
            defaults.apply_aliases();
            self.set("log.dirs", defaults.text("log.dirs"), defaults.source("log.dirs").clone())?;
        }
        Ok(())
    }

    /// Reads `ROOKERY_NODE_ID` as `node.id`, and so on. Returns the `ROOKERY_*` variables that name
    /// no setting. They deserve only a warning, because container platforms generate such names
    /// (`ROOKERY_SERVICE_HOST`). `KAFKA_*` variables are read as Kafka's container images read
    /// them, with lower precedence.
    pub fn read_environment(&mut self, variables: impl Iterator<Item = (String, String)>) -> Vec<String> {
        let mut unrecognized = Vec::new();
        let mut variables: Vec<(String, String)> = variables.collect();
        variables.sort_by_key(|(variable, _)| (variable.starts_with("ROOKERY_"), variable.starts_with("KAFKA_CFG_")));
        for (variable, value) in variables {
            let is_for_jvm = jvm::VARIABLES.contains(&variable.trim_end_matches("_FILE"));
            if (variable.starts_with("KAFKA_") || is_for_jvm) && !value.is_empty() {
                self.variables.insert(variable.clone(), value.as_str().into());
            }
            if let Some(name) = environment::kafka_config_name(&variable) {
                self.set_from_kafka(&name, value, Source::Environment(variable));
                continue;
            }
            if let Some(name) = environment::attempted_restriction(&variable) {
                self.ignore(&name, &value, Source::Environment(variable.clone()));
            }
            if !variable.starts_with("ROOKERY_") {
                continue;
            }
            match definitions::all().find(|d| variable_of(d.name) == variable) {
                Some(d) => self.put(d, &value, Source::Environment(variable)),
                None => {
                    let name = environment::config_name(&variable["ROOKERY_".len()..]);
                    let source = Source::Environment(variable.clone());
                    if scope::unprefixed_setting(&name).is_none() || self.set(&name, &*value, source.clone()).is_err() {
                        self.ignore(&name, &value, source);
                        unrecognized.push(variable);
                    }
                }
            }
        }
        unrecognized
    }

    /// The text of a setting; empty if it has no value.
    pub fn text(&self, name: &str) -> &str {
        &self.entry(name).0
    }

    /// The items of a comma-separated setting.
    pub(super) fn list(&self, name: &str) -> impl Iterator<Item = &str> + use<'_> {
        self.text(name).split(',').map(str::trim).filter(|item| !item.is_empty())
    }

    pub(super) fn address(&self, name: &str) -> Result<HostPort, ConfigError> {
        HostPort::parse(self.text(name)).ok_or_else(|| self.invalid(name, "HOST:PORT"))
    }

    pub fn is_set(&self, name: &str) -> bool {
        self.values.get(name).is_some_and(|(_, source)| *source != Source::Default)
    }

    /// Whether the value came from a properties file or a `KAFKA_*` variable.
    pub(super) fn is_from_kafka(&self, name: &str) -> bool {
        self.from_kafka.contains(name)
    }

    pub(super) fn has_kafka_source(&self) -> bool {
        !self.from_kafka.is_empty()
    }

    /// Kafka's names that have a value but are not settings here.
    pub(super) fn foreign_names(&self) -> impl Iterator<Item = &str> {
        self.foreign.keys().map(String::as_str)
    }

    pub(super) fn provider_option(&self, name: &str) -> Option<&str> {
        self.provider_options.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// The source of a setting's value.
    pub fn source(&self, name: &str) -> &Source {
        &self.entry(name).1
    }

    fn entry(&self, name: &str) -> &(String, Source) {
        self.values.get(name).expect("every setting that is read is in the table of definitions")
    }

    /// Parses a setting as `T`. The error names `expected` as the valid form.
    pub fn get<T: FromStr>(&self, name: &str, expected: &str) -> Result<T, ConfigError> {
        self.text(name).trim().parse().map_err(|_| self.invalid(name, expected))
    }

    /// Parses a whole number, and checks it against the bounds in its definition.
    pub fn number<T: FromStr>(&self, name: &str) -> Result<T, ConfigError> {
        let kind = definitions::find(name).expect("every setting that is read has a definition").kind;
        let expected = expected_number(kind);
        match kind.check(self.text(name)) {
            Ok(()) => self.get(name, &expected),
            Err(_) => Err(self.invalid(name, expected)),
        }
    }

    /// The error for an invalid value of this setting.
    pub fn invalid(&self, name: &str, expected: impl Into<String>) -> ConfigError {
        let (value, source) = self.entry(name);
        ConfigError::Invalid {
            name: name.to_owned(),
            value: without_url_credentials(name, value),
            source_text: source.to_string(),
            expected: expected.into(),
        }
    }

    /// All settings, by name.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, &str, &Source)> {
        self.values.iter().map(|(name, (value, source))| (*name, value.as_str(), source))
    }
}

pub(super) fn expected_number(kind: ConfigType) -> String {
    match kind {
        ConfigType::Short(min, max) => format!("a whole number from {min} to {max}"),
        ConfigType::GzipLevel => "a whole number from 1 to 9, or -1".to_owned(),
        ConfigType::Int(min, max) => format!("a whole number from {min} to {max}"),
        ConfigType::Long(min, max) => format!("a whole number from {min} to {max}"),
        _ => "a whole number".to_owned(),
    }
}

/// `node.id` → `ROOKERY_NODE_ID`.
pub fn variable_of(name: &str) -> String {
    format!("ROOKERY_{}", name.replace(['.', '-'], "_").to_uppercase())
}

/// An unknown name with a suggestion. `None` if it is not shaped like a setting: a line that lost
/// its continuation mark may be part of a password or a private key.
fn describe_unknown(name: &str) -> Option<String> {
    if name.len() > 100 {
        return None;
    }
    let of_topic = topic_config(name).map(|config| config.broker_name).filter(|name| !name.is_empty());
    if let Some(meant) = of_topic.or_else(|| definitions::nearest(&name.to_lowercase())) {
        return Some(format!("{name} (did you mean `{meant}`?)"));
    }
    let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
    ((is_plain && name.contains('.')) || name == "port").then(|| name.to_owned())
}

#[cfg(any(test, feature = "testing"))]
impl Settings {
    /// The defaults, with `pairs` set as flags.
    pub fn of(pairs: &[(&str, &str)]) -> Self {
        let mut settings = Self::default();
        for (name, value) in pairs {
            settings.set(name, *value, Source::Flag("--set".to_owned())).expect("valid test input");
        }
        settings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_sources_win_and_are_named() {
        let mut settings = Settings::default();
        assert_eq!(settings.source("node.id"), &Source::Default);
        let unrecognized = settings.read_environment(
            [("ROOKERY_NODE_ID", "x"), ("ROOKERY_SERVICE_HOST", "10.0.0.1"), ("HOME", "/")]
                .map(|(k, v)| (k.to_owned(), v.to_owned()))
                .into_iter(),
        );
        assert_eq!(unrecognized, ["ROOKERY_SERVICE_HOST"]);
        let error = settings.number::<i32>("node.id").unwrap_err();
        assert_eq!(
            error.to_string(),
            "node.id = `x` (from environment variable ROOKERY_NODE_ID): expected a whole number from 0 to 2147483647"
        );
        settings.set("node.id", "7", Source::Flag("--node-id".into())).unwrap();
        assert_eq!(settings.number("node.id"), Ok(7));
    }

    #[test]
    fn a_file_may_write_dotted_names_as_toml_does() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("rookery.toml");
        std::fs::write(&path, "node.id = 4\n\"broker.rack\" = \"a\"\nlisteners = [\"A://h:1\", \"B://h:2\"]\n")
            .unwrap();
        let mut settings = Settings::default();
        settings.read_file(&path).unwrap();
        assert_eq!(settings.text("node.id"), "4");
        assert_eq!(settings.text("broker.rack"), "a");
        assert_eq!(settings.text("listeners"), "A://h:1,B://h:2");

        std::fs::write(&path, "node.idd = 4\n").unwrap();
        let error = settings.read_file(&path).unwrap_err().to_string();
        assert!(error.contains("unknown setting `node.idd`") && error.contains("did you mean `node.id`"), "{error}");
    }
}
