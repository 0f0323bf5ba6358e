//! Reads Kafka's client properties file (`--command-config`).
//!
//! The file may hold passwords, even in a malformed line. Messages therefore never quote a value,
//! and quote a name only if it has the form of a Kafka setting.

use super::output::say;
use crate::client::{Assignor, Bootstrap, IsolationLevel};
use crate::config::{properties, read_text};
use rookery_protocol::compression::Compression;
use std::path::Path;
use std::time::Duration;

/// The settings that the file gives. Flags take precedence over them.
#[derive(Clone, Debug, Default)]
pub struct ClientProperties {
    pub bootstrap: Option<Bootstrap>,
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

const PLAINTEXT_ONLY: &str = "this version supports neither TLS nor SASL";

impl ClientProperties {
    /// Reads the file and warns about the settings that have no effect.
    pub fn read(path: &str) -> Result<Self, String> {
        let (properties, ignored) = Self::parse(&read_text(Path::new(path))?)?;
        if !ignored.is_empty() {
            say(format_args!("warning: {path}: ignoring unsupported settings: {}", ignored.join(", ")));
        }
        Ok(properties)
    }

    /// Returns the settings and a description of each ignored line.
    fn parse(text: &str) -> Result<(Self, Vec<String>), String> {
        let entries = properties::parse_numbered(text);
        // `set` accepts no protocol other than PLAINTEXT.
        let has_protocol = entries.iter().any(|(_, name, _)| name == "security.protocol");
        let mut properties = Self::default();
        let mut ignored = Vec::new();
        for (index, (line, name, value)) in entries.iter().enumerate() {
            let value = value.trim();
            // As in Java, the last line with a name wins.
            if entries[index + 1..].iter().any(|(_, later, _)| later == name) {
                continue;
            }
            let is_setting = name.contains('.') && name.bytes().all(|b| b.is_ascii_lowercase() || b == b'.');
            let place =
                if is_setting && !value.is_empty() { format!("line {line} ({name})") } else { format!("line {line}") };
            if !has_protocol && !value.is_empty() && (name.starts_with("ssl.") || name.starts_with("sasl.")) {
                return Err(format!(
                    "{place}: {PLAINTEXT_ONLY}; set security.protocol=PLAINTEXT to connect without them"
                ));
            }
            let hint = if value.starts_with(['"', '\'']) { "; remove the quotes" } else { "" };
            if !properties.set(name, value).map_err(|why| format!("line {line} ({name}): {why}{hint}"))? {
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
            _ if value.contains("${") => Err("config providers are not supported in a client file"),
            "" => Ok(None),
            _ => Ok(Some(value.to_owned())),
        };
        match name {
            "security.protocol" if lower == "plaintext" => {}
            "security.protocol" => return Err(format!("expected PLAINTEXT: {PLAINTEXT_ONLY}")),
            "bootstrap.servers" | "metadata.broker.list" => self.bootstrap = Some(bootstrap(&lower)?),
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

fn bootstrap(list: &str) -> Result<Bootstrap, String> {
    if list.contains("ssl://") || list.contains("sasl_plaintext://") {
        return Err(PLAINTEXT_ONLY.to_owned());
    }
    // `user:password@host` would appear in connection errors.
    let parsed = list.replace("plaintext://", "").parse().ok().filter(|_| !list.contains('@'));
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

    #[test]
    fn java_and_librdkafka_spellings_apply_and_the_last_line_wins() {
        let text = "acks=7\nacks = ALL \nmetadata.broker.list=PLAINTEXT://a:1,\\\n b:2\nclient.rack=r\n\
                    partition.assignment.strategy=org.apache.kafka.clients.consumer.RoundRobinAssignor, range";
        let (properties, ignored) = ClientProperties::parse(text).unwrap();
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
        ] {
            let error = ClientProperties::parse(&format!("# comment\n{line}")).unwrap_err();
            assert!(error.starts_with("line 2 (") && !error.contains("secret"), "{error}");
        }
        let (_, ignored) =
            ClientProperties::parse("sasl.password=secret\nmy.secret\nsecurity.protocol=plaintext").unwrap();
        assert_eq!(ignored, ["line 1 (sasl.password)", "line 2"]);
    }
}
