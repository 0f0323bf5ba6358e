//! Reads Kafka's client properties file (`--command-config`).
//!
//! The file may hold passwords, even in a malformed line. Messages therefore never quote a value,
//! and quote a name only if it has the form of a Kafka setting.

use super::output::say;
use rookery_base::config::jvm::{JvmProperties, names_truststore};
use rookery_base::config::{Settings, Source, jaas, properties, providers, read_text, unenforced};
use rookery_client::{Assignor, Bootstrap, ClientSecurity, IsolationLevel};
use rookery_protocol::compression::Compression;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

/// The settings that the file gives. Flags take precedence over them.
#[derive(Clone, Debug, Default)]
pub struct ClientProperties {
    pub bootstrap: Option<Bootstrap>,
    /// `rookery.http.url`.
    pub http_url: Option<String>,
    pub security: ClientSecurity,
    pub client_id: Option<&'static str>,
    pub request_timeout: Option<Duration>,
    pub api_timeout: Option<Duration>,
    pub acks: Option<i16>,
    pub idempotence: Option<bool>,
    pub compression: Option<Compression>,
    pub linger: Option<Duration>,
    pub batch_bytes: Option<usize>,
    pub group: Option<String>,
    pub offset_reset: Option<OffsetReset>,
    pub isolation_level: Option<IsolationLevel>,
    pub auto_commit: Option<bool>,
    pub session_timeout: Option<Duration>,
    pub heartbeat_interval: Option<Duration>,
    pub assignors: Vec<Assignor>,
}

/// `auto.offset.reset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetReset {
    Earliest,
    Latest,
    Fail,
}

impl ClientProperties {
    pub fn names_cluster(&self) -> bool {
        self.bootstrap.is_some() || self.http_url.is_some()
    }

    /// Reads the file and warns about the settings that have no effect.
    pub fn read(path: &str) -> Result<Self, String> {
        if path.is_empty() {
            return Ok(Self::default());
        }
        let jvm = JvmProperties::new(|name| Some(std::env::var_os(name)?.to_string_lossy().into_owned()));
        let (properties, ignored) = Self::parse(&read_text(Path::new(path))?, &jvm)?;
        if !ignored.is_empty() {
            say(format_args!("warning: {path}: ignoring unsupported settings: {}", ignored.join(", ")));
        }
        Ok(properties)
    }

    /// Returns the settings and a description of each ignored line.
    fn parse(text: &str, jvm: &JvmProperties) -> Result<(Self, Vec<String>), String> {
        let entries = resolve_references(properties::parse_numbered(text), jvm)?;
        let defaults = jvm_defaults(&entries, jvm)?;
        let has_protocol = entries.iter().any(|(_, name, _)| name == "security.protocol");
        let last = |name: &str| entries.iter().rfind(|(_, known, _)| known == name);
        let used = RefCell::new(BTreeSet::new());
        let security = ClientSecurity::new(&|name| {
            used.borrow_mut().insert(name.to_owned());
            last(name).map(|(_, _, value)| value.trim().to_owned()).or_else(|| defaults.get(name).cloned())
        });
        let security = security.map_err(|error| {
            match error.split_once(": ").and_then(|(name, why)| Some((last(name)?, why))) {
                Some(((line, name, _), why)) => format!("line {line} ({name}): {why}"),
                None => error.clone(),
            }
        })?;
        let mut properties = Self { security, ..Self::default() };
        let mut ignored = Vec::new();
        for (line, name, value) in &entries {
            let value = value.trim();
            if used.borrow().contains(name) {
                continue;
            }
            let is_setting = name.contains('.') && name.bytes().all(|b| b.is_ascii_lowercase() || b == b'.');
            let place =
                if is_setting && !value.is_empty() { format!("line {line} ({name})") } else { format!("line {line}") };
            if !has_protocol && !value.is_empty() && (name.starts_with("ssl.") || name.starts_with("sasl.")) {
                return Err(format!("{place}: set security.protocol to SSL, SASL_SSL, SASL_PLAINTEXT or PLAINTEXT"));
            }
            let hint = if value.starts_with(['"', '\'']) { "; remove the quotes" } else { "" };
            if !properties.set(name, value).map_err(|why| format!("line {line} ({name}): {why}{hint}"))? {
                if properties.security.tls.is_some() {
                    unenforced::check_client_setting(name, value, &place)?;
                }
                ignored.push(place);
            }
        }
        Ok((properties, ignored))
    }

    /// Returns whether the setting applies. Alternative names and values are librdkafka's.
    fn set(&mut self, name: &str, value: &str) -> Result<bool, String> {
        let lower = value.to_ascii_lowercase();
        let number = |min: i32| {
            let number = value.parse::<i32>().ok().filter(|number| *number >= min).map(i32::unsigned_abs);
            number.ok_or_else(|| format!("expected a whole number from {min} to {}", i32::MAX))
        };
        let millis = |min| number(min).map(|ms| Duration::from_millis(ms.into()));
        let boolean = || lower.parse::<bool>().map_err(|_| "expected true or false");
        let id = || match value {
            _ if value.contains("${") => Err("a reference needs config.providers"),
            "" => Ok(None),
            _ => Ok(Some(value.to_owned())),
        };
        match name {
            // A store's format is detected from its content.
            "ssl.keystore.type" | "ssl.truststore.type" => return Ok(self.security.tls.is_some()),
            "sasl.oauthbearer.method" => return Ok(lower == "oidc"),
            "sasl.login.callback.handler.class" => return Ok(value.ends_with(".OAuthBearerLoginCallbackHandler")),
            "rookery.http.url" if value.contains('@') => return Err("expected a URL without credentials".to_owned()),
            "rookery.http.url" => self.http_url = Some(super::http::checked_url(value)?),
            "bootstrap.servers" | "metadata.broker.list" => self.bootstrap = Some(bootstrap(&lower, &self.security)?),
            // Connections borrow the id for as long as the process runs.
            "client.id" => self.client_id = id()?.map(|id| &*id.leak()),
            "request.timeout.ms" => self.request_timeout = Some(millis(1)?),
            "default.api.timeout.ms" => self.api_timeout = Some(millis(0)?),
            "acks" | "request.required.acks" => self.acks = Some(acks(&lower)?),
            "enable.idempotence" => self.idempotence = Some(boolean()?),
            "compression.type" | "compression.codec" => self.compression = Some(codec(&lower)?),
            "linger.ms" => self.linger = Some(millis(0)?),
            "batch.size" => self.batch_bytes = Some(number(0)? as usize),
            "group.id" => self.group = id()?,
            "enable.auto.commit" => self.auto_commit = Some(boolean()?),
            "session.timeout.ms" => self.session_timeout = Some(millis(1)?),
            "heartbeat.interval.ms" => self.heartbeat_interval = Some(millis(1)?),
            "group.protocol" => return Ok(lower == "classic"),
            "isolation.level" => {
                let level = clap::ValueEnum::from_str(value, true);
                self.isolation_level = Some(level.map_err(|_| "expected read_committed or read_uncommitted")?);
            }
            "auto.offset.reset" => {
                self.offset_reset = Some(match lower.as_str() {
                    "earliest" | "smallest" | "beginning" => OffsetReset::Earliest,
                    "latest" | "largest" | "end" => OffsetReset::Latest,
                    "none" | "error" => OffsetReset::Fail,
                    _ => return Err("expected earliest, latest or none".to_owned()),
                });
            }
            "partition.assignment.strategy" => {
                let names = lower.split(',').filter_map(|class| class.trim().rsplit('.').next());
                self.assignors = names.filter_map(|name| Assignor::named(name.trim_end_matches("assignor"))).collect();
                return Ok(!self.assignors.is_empty());
            }
            _ => return Ok(false),
        }
        Ok(true)
    }
}

/// A line's number, name and value.
type Entry = (usize, String, String);

/// Keeps the last line with each name, as Java does, and applies the file's config providers.
fn resolve_references(mut entries: Vec<Entry>, jvm: &JvmProperties) -> Result<Vec<Entry>, String> {
    let last_lines: BTreeMap<_, _> = entries.iter().map(|(line, name, _)| (name.clone(), *line)).collect();
    entries.retain(|(line, name, _)| last_lines[name] == *line);
    let mut declared = Settings::default();
    entries.retain(|(_, name, value)| {
        !name.starts_with("config.providers") || declared.set(name, value, Source::Default).is_err()
    });
    if declared.text("config.providers").is_empty() {
        return Ok(entries);
    }
    jvm.check_providers(&declared)?;
    for (line, name, value) in &mut entries {
        let is_security = ["ssl.", "sasl.", "https.", "security."].iter().any(|start| name.starts_with(start));
        match providers::substitute(&declared, value, true) {
            Ok(resolved) => *value = resolved,
            Err(_) if !is_security && ClientProperties::default().set(name, value) == Ok(false) => {}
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

fn bootstrap(list: &str, security: &ClientSecurity) -> Result<Bootstrap, String> {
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

/// Parses `compression.type`.
pub fn codec(text: &str) -> Result<Compression, String> {
    let found = Compression::ALL.into_iter().find(|codec| codec.name() == text);
    found.ok_or_else(|| format!("expected one of {}", Compression::ALL.map(Compression::name).join(", ")))
}

/// Parses `acks`.
pub fn acks(text: &str) -> Result<i16, String> {
    match text {
        "all" | "-1" => Ok(-1),
        "1" => Ok(1),
        "0" => Ok(0),
        _ => Err("expected all, 1 or 0".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::prelude::{BASE64_STANDARD, Engine};

    fn parse(text: &str) -> Result<(ClientProperties, Vec<String>), String> {
        ClientProperties::parse(text, &JvmProperties::default())
    }

    #[test]
    fn references_resolve_only_with_declared_providers() {
        let login = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=a\nsasl.password=${e:PATH}";
        let declared = format!("{login}\nconfig.providers=e\nconfig.providers.e.class=a.EnvVarConfigProvider");
        let path = std::env::var("PATH").unwrap();
        for (text, expected) in [(login, "${e:PATH}"), (&declared, &path)] {
            let (properties, ignored) = parse(&format!("schema.registry.url=${{vault:url}}\n{text}")).unwrap();
            let header = properties.security.login.unwrap().http_authorization().unwrap();
            assert!(header.expose().ends_with(&BASE64_STANDARD.encode(format!("a:{expected}"))));
            assert_eq!(ignored, ["line 1 (schema.registry.url)"]);
        }
        let error = parse(&declared.replace("PATH", "secret")).unwrap_err();
        assert!(error.starts_with("line 4:") && !error.contains("secret"), "{error}");
    }

    #[test]
    fn restrictions_of_tls_are_applied_or_refused() {
        for (line, options, cause) in [
            ("ssl.engine.factory.class=a.Pinning", "", "would not be enforced"),
            ("", "-Dcom.sun.net.ssl.checkRevocation=true", "ssl.crl.location"),
            ("", "-Djavax.net.ssl.trustStore=/nonexistent", "ssl.truststore.location"),
        ] {
            let jvm = JvmProperties::new(|_| Some(options.to_owned()));
            let error = ClientProperties::parse(&format!("security.protocol=SSL\n{line}"), &jvm).unwrap_err();
            assert!(error.contains(cause), "{error}");
            assert!(ClientProperties::parse(&format!("security.protocol=PLAINTEXT\n{line}"), &jvm).is_ok());
        }
    }

    #[test]
    fn java_and_librdkafka_spellings_apply_and_the_last_line_wins() {
        let text = "acks=7\nacks = ALL \nmetadata.broker.list=PLAINTEXT://a:1,\\\n b:2\nclient.rack=r\n\
                    partition.assignment.strategy=org.apache.kafka.clients.consumer.RoundRobinAssignor, range";
        let (properties, ignored) = parse(text).unwrap();
        assert_eq!(properties.acks, Some(-1));
        assert_eq!(properties.bootstrap.unwrap().addresses(), ["a:1", "b:2"]);
        assert_eq!(properties.assignors, [Assignor::RoundRobin, Assignor::Range]);
        assert_eq!(ignored, ["line 5 (client.rack)"]);
    }

    #[test]
    fn messages_name_the_line_and_no_secret() {
        for line in [
            "security.protocol=SASL_SSL secret",
            "ssl.key.password=secret",
            "bootstrap.servers=SSL://secret:1",
            "bootstrap.servers=user:secret@host:1",
            "acks=1\\\npassword=secret",
            "linger.ms=secret",
            "sasl.mechanism=secret\nsecurity.protocol=SASL_SSL",
            "sasl.jaas.config=M password=secret\nsecurity.protocol=SASL_SSL\nsasl.mechanism=PLAIN",
            "rookery.http.url=https://user:secret@host",
        ] {
            let error = parse(&format!("# comment\n{line}")).unwrap_err();
            assert!(error.starts_with("line 2 (") && !error.contains("secret"), "{error}");
        }
        let (_, ignored) = parse("sasl.password=secret\nmy.secret\nsecurity.protocol=plaintext").unwrap();
        assert_eq!(ignored, ["line 1 (sasl.password)", "line 2"]);
    }
}
