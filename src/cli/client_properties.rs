//! Reads Kafka's client properties file (`--command-config`).
//!
//! The file may hold passwords, even in a malformed line. Messages therefore never quote a value,
//! and quote a name only if it has the form of a Kafka setting.

use super::output::say;
use super::partitioner::Partitioner;
use rookery_base::config::jvm::JvmProperties;
use rookery_base::config::read_text;
use rookery_client::properties::{PropertiesFile, bootstrap};
use rookery_client::{Assignor, Bootstrap, ClientSecurity, IsolationLevel};
use rookery_protocol::compression::Compression;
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
    pub partitioner: Option<Partitioner>,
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
        let file = PropertiesFile::parse(text, jvm, |name, value| Self::default().set(name, value) != Ok(false))?;
        let mut properties = Self { security: file.security()?, ..Self::default() };
        let has_tls = properties.security.tls.is_some();
        let ignored = file.apply_rest(has_tls, |name, value| properties.set(name, value))?;
        Ok((properties, ignored))
    }

    /// Stores one setting, and returns whether it has an effect. Alternative names and values are
    /// librdkafka's.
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
            "partitioner" => {
                self.partitioner = clap::ValueEnum::from_str(value, true).ok();
                return Ok(self.partitioner.is_some());
            }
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
