//! Reads the connection settings in Kafka's client properties file, for commands and mirrors.
//!
//! The file may hold passwords, even in a malformed line. Messages therefore never quote a value,
//! and quote a name only if it has the form of a Kafka setting.

use super::{Bootstrap, ClientSecurity};
use rookery_base::config::jvm::{JvmProperties, names_truststore};
use rookery_base::config::{Settings, Source, jaas, properties, providers, unenforced};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

/// Whether the caller uses a name and value. Other references need not resolve.
type IsNeeded = fn(&str, &str) -> bool;

pub struct PropertiesFile<'a> {
    entries: Vec<Entry>,
    jvm: &'a JvmProperties,
    /// The names that [`Self::security`] has read.
    used: RefCell<BTreeSet<String>>,
}

impl<'a> PropertiesFile<'a> {
    pub fn parse(text: &str, jvm: &'a JvmProperties, is_needed: IsNeeded) -> Result<Self, String> {
        let entries = resolve_references(properties::parse_numbered(text), jvm, is_needed)?;
        Ok(Self { entries, jvm, used: RefCell::default() })
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.entry(name).map(|(_, _, value)| value.trim())
    }

    fn entry(&self, name: &str) -> Option<&Entry> {
        self.entries.iter().rfind(|(_, known, _)| known == name)
    }

    /// Blocks while it reads keys and certificates. Call [`Self::apply_rest`] afterwards.
    pub fn security(&self) -> Result<ClientSecurity, String> {
        let defaults = jvm_defaults(&self.entries, self.jvm)?;
        let security = ClientSecurity::new(&|name| {
            self.used.borrow_mut().insert(name.to_owned());
            self.get(name).map(str::to_owned).or_else(|| defaults.get(name).cloned())
        });
        security.map_err(|error| match error.split_once(": ").and_then(|(name, why)| Some((self.entry(name)?, why))) {
            Some(((line, name, _), why)) => format!("line {line} ({name}): {why}"),
            None => error.clone(),
        })
    }

    /// Passes each other setting to `set`, which returns whether it applies. Refuses security
    /// settings that would have no effect, and returns a description of each ignored line.
    pub fn apply_rest(
        &self,
        has_tls: bool,
        mut set: impl FnMut(&str, &str) -> Result<bool, String>,
    ) -> Result<Vec<String>, String> {
        let has_protocol = self.get("security.protocol").is_some();
        let mut ignored = Vec::new();
        for (line, name, value) in &self.entries {
            let value = value.trim();
            if self.used.borrow().contains(name) {
                continue;
            }
            let is_setting = name.contains('.') && name.bytes().all(|b| b.is_ascii_lowercase() || b == b'.');
            let place =
                if is_setting && !value.is_empty() { format!("line {line} ({name})") } else { format!("line {line}") };
            if !has_protocol && !value.is_empty() && (name.starts_with("ssl.") || name.starts_with("sasl.")) {
                return Err(format!("{place}: set security.protocol to SSL, SASL_SSL, SASL_PLAINTEXT or PLAINTEXT"));
            }
            let hint = if value.starts_with(['"', '\'']) { "; remove the quotes" } else { "" };
            if !set(name, value).map_err(|why| format!("line {line} ({name}): {why}{hint}"))? {
                if has_tls {
                    unenforced::check_client_setting(name, value, &place)?;
                }
                ignored.push(place);
            }
        }
        Ok(ignored)
    }
}

/// A line's number, name and value.
type Entry = (usize, String, String);

/// Keeps the last line with each name, as Java does, and applies the file's config providers.
fn resolve_references(mut entries: Vec<Entry>, jvm: &JvmProperties, is_needed: IsNeeded) -> Result<Vec<Entry>, String> {
    let last_lines: BTreeMap<_, _> = entries.iter().map(|(line, name, _)| (name.clone(), *line)).collect();
    entries.retain(|(line, name, _)| last_lines[name] == *line);
    let mut declared = Settings::default();
    // Moves the valid provider settings from `entries` into `declared`.
    entries.retain(|(_, name, value)| {
        !name.starts_with("config.providers") || declared.set(name, value, Source::Default).is_err()
    });
    if declared.text("config.providers").is_empty() {
        return Ok(entries);
    }
    jvm.check_providers(&declared)?;
    for (line, name, value) in &mut entries {
        let is_security = ["ssl.", "sasl.", "https.", "security."].iter().any(|start| name.starts_with(start));
        let allows_literals = true;
        match providers::substitute(&declared, value, allows_literals) {
            Ok(resolved) => *value = resolved,
            Err(_) if !is_security && !is_needed(name, value) => {}
            // The reason quotes the reference, which may be part of a password.
            Err(_) if is_security && !name.ends_with(".location") => {
                return Err(format!("line {line}: the provider, path or key of a reference is not available"));
            }
            Err(why) => return Err(format!("line {line} ({name}): {why}")),
        }
    }
    Ok(entries)
}

/// The settings that Kafka's tools would take from `KAFKA_OPTS` with this file.
fn jvm_defaults(entries: &[Entry], jvm: &JvmProperties) -> Result<BTreeMap<String, String>, String> {
    const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";
    let get = |name: &str| entries.iter().find(|(_, known, _)| known == name).map(|(_, _, value)| value.trim());
    let protocol = get("security.protocol").unwrap_or_default().to_uppercase();
    let mut defaults = BTreeMap::new();
    if protocol.ends_with("SSL") {
        jvm.check_tls()?;
    }
    if !entries.iter().any(|(_, name, _)| names_truststore(name)) {
        defaults.extend(jvm.truststore().into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())));
    }
    if !protocol.starts_with("SASL") {
        return Ok(defaults);
    }
    if get("sasl.jaas.config").or(get("sasl.username")).is_none() {
        let module = jvm.client_login(get("sasl.mechanism").unwrap_or_default())?;
        defaults.extend(module.map(|text| ("sasl.jaas.config".to_owned(), text.expose().to_owned())));
    }
    if let Some(url) = get(TOKEN_URL) {
        jvm.check_url(TOKEN_URL, url)?;
        let module = get("sasl.jaas.config").or(defaults.get("sasl.jaas.config").map(String::as_str));
        let module = module.and_then(|text| jaas::parse(text).ok()).unwrap_or_default();
        if !module.options.keys().any(|name| names_truststore(name))
            && !entries.iter().any(|(_, name, _)| name.starts_with("https."))
        {
            let truststore = jvm.truststore().into_iter();
            defaults.extend(truststore.map(|(name, value)| (name.replacen("ssl.", "https.", 1), value.to_owned())));
        }
    }
    Ok(defaults)
}

/// Parses `bootstrap.servers`, which must be in lower case.
pub fn bootstrap(list: &str, security: &ClientSecurity) -> Result<Bootstrap, String> {
    let sasl = if security.login.is_some() { "sasl_" } else { "" };
    let scheme = format!("{sasl}{}://", if security.tls.is_some() { "ssl" } else { "plaintext" });
    let list = list.split(',').map(|address| address.trim().trim_start_matches(&scheme)).collect::<Vec<_>>().join(",");
    if list.contains("://") {
        return Err("a protocol before an address must match security.protocol".to_owned());
    }
    // `user:password@host` would appear in connection errors.
    let parsed = list.parse().ok().filter(|_| !list.contains('@'));
    parsed.ok_or_else(|| "expected HOST:PORT, comma-separated".to_owned())
}
