//! The BROKER_LOGGER config resource (KIP-412): the node's log filter as a list of loggers.
//!
//! A logger is `root` or a module path. Its name has dots in place of `::`, because `kafka-configs`
//! allows no colons. As in Kafka, a change applies to one node and lasts until that node restarts.

use super::Handlers;
use super::config_changes::{Refusal, invalid};
use parking_lot::Mutex;
use rookery_base::telemetry::{self, TelemetryError};
use rookery_protocol::error::ErrorCode;
use rookery_raft::controller::{ConfigChange, ConfigOp};
use std::collections::BTreeMap;
use tracing::level_filters::LevelFilter;

/// Kafka's `ConfigResource.Type`.
pub const BROKER_LOGGER: i8 = 8;

const ROOT: &str = "root";

/// The modules that are listed even if the filter does not name them. The empty path is the root.
const MODULES: &[&str] = &[
    "",
    "openraft",
    "rookery",
    "rookery::admin",
    "rookery::broker",
    "rookery::coordinator",
    "rookery::gossip",
    "rookery::handlers",
    "rookery::net",
    "rookery::peer",
    "rookery::replica",
    "rookery::server",
    "rookery::storage",
    "rookery_raft",
    "rookery_raft::controller",
    "rookery_raft::quorum",
];

/// Kafka's levels. No event here is more severe than an error, so FATAL logs nothing.
pub(super) const LEVELS: [(&str, LevelFilter); 6] = [
    ("FATAL", LevelFilter::OFF),
    ("ERROR", LevelFilter::ERROR),
    ("WARN", LevelFilter::WARN),
    ("INFO", LevelFilter::INFO),
    ("DEBUG", LevelFilter::DEBUG),
    ("TRACE", LevelFilter::TRACE),
];

/// Held from reading the filter to replacing it, so that concurrent requests lose no change.
static ALTERING: Mutex<()> = Mutex::new(());

/// The effective level of each logger of `broker`, which must be this broker's id.
pub fn describe(handlers: &Handlers, broker: &str) -> Result<BTreeMap<String, &'static str>, Refusal> {
    Ok(current(handlers, broker)?.loggers())
}

/// Applies all `changes`, or none of them.
pub fn alter(handlers: &Handlers, broker: &str, changes: &[ConfigChange], validate_only: bool) -> Result<(), Refusal> {
    let _altering = ALTERING.lock();
    let mut filter = current(handlers, broker)?;
    changes.iter().try_for_each(|change| filter.apply(change))?;
    if validate_only { Ok(()) } else { telemetry::set_log_level(&filter.text()).map_err(server_error) }
}

fn current(handlers: &Handlers, broker: &str) -> Result<Filter, Refusal> {
    let me = handlers.broker.config.node_id;
    if broker != me.to_string() {
        return invalid(&format!("this is broker {me}, but the request names the loggers of broker `{broker}`"));
    }
    let text = telemetry::log_level().ok_or(TelemetryError::NoLog).map_err(server_error)?;
    Ok(Filter::parse(&text))
}

fn server_error(error: TelemetryError) -> Refusal {
    (ErrorCode::UnknownServerError, error.to_string())
}

/// A value of `log.level`.
#[derive(Default)]
struct Filter {
    /// By module path.
    levels: BTreeMap<String, LevelFilter>,
    /// Directives for spans and fields, which no logger represents.
    others: Vec<String>,
}

impl Filter {
    fn parse(text: &str) -> Self {
        let mut filter = Self::default();
        for directive in text.split(',').map(str::trim).filter(|directive| !directive.is_empty()) {
            let (module, level) = match directive.split_once('=') {
                Some(parts) => parts,
                None if directive.contains(':') => (directive, "trace"),
                None => ("", directive),
            };
            match level.parse() {
                Ok(level) if !directive.contains(['[', ']']) => {
                    filter.levels.insert(module.to_owned(), level);
                }
                _ => filter.others.push(directive.to_owned()),
            }
        }
        filter
    }

    fn text(&self) -> String {
        let levels = self.levels.iter().map(|(module, level)| match module.as_str() {
            "" => level.to_string(),
            _ => format!("{module}={level}"),
        });
        levels.chain(self.others.iter().cloned()).collect::<Vec<_>>().join(",")
    }

    fn modules(&self) -> impl Iterator<Item = &str> {
        MODULES.iter().copied().chain(self.levels.keys().map(String::as_str))
    }

    fn loggers(&self) -> BTreeMap<String, &'static str> {
        let logger = |module: &str| {
            // The longest prefix decides, and it sorts last.
            let nearest = self.levels.iter().rfind(|(prefix, _)| module.starts_with(prefix.as_str()));
            let level = nearest.map_or(LevelFilter::OFF, |(_, level)| *level);
            let (name, _) = LEVELS.iter().find(|(_, known)| *known == level)?;
            Some((logger_name(module), *name))
        };
        self.modules().filter_map(logger).collect()
    }

    fn apply(&mut self, ConfigChange { name, op }: &ConfigChange) -> Result<(), Refusal> {
        let Some(module) = self.modules().find(|module| logger_name(module) == *name).map(str::to_owned) else {
            let known = self.loggers().into_keys().collect::<Vec<_>>().join(", ");
            return Err((ErrorCode::InvalidConfig, format!("there is no logger `{name}`; the loggers are {known}")));
        };
        match op {
            ConfigOp::Set(value) => {
                let Some((_, level)) = LEVELS.iter().find(|(known, _)| known == value) else {
                    let known = LEVELS.map(|(known, _)| known).join(", ");
                    return Err((
                        ErrorCode::InvalidConfig,
                        format!("there is no log level `{value}`; use one of {known}"),
                    ));
                };
                self.levels.insert(module, *level)
            }
            ConfigOp::Delete if name == ROOT => return invalid("the level of the root logger cannot be deleted"),
            ConfigOp::Delete => self.levels.remove(&module),
            ConfigOp::Append(_) | ConfigOp::Subtract(_) => return invalid("a log level can only be set or deleted"),
        };
        Ok(())
    }
}

fn logger_name(module: &str) -> String {
    if module.is_empty() { ROOT.to_owned() } else { module.replace("::", ".") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_logger_inherits_the_level_of_its_nearest_parent() {
        let loggers = Filter::parse("warn, rookery=debug,rookery::net=off,rookery::net::pace").loggers();
        let levels = ["root", "openraft", "rookery.peer", "rookery.net", "rookery.net.pace"].map(|name| loggers[name]);
        assert_eq!(levels, ["WARN", "WARN", "DEBUG", "FATAL", "TRACE"]);
    }

    #[test]
    fn valid_changes_keep_the_other_directives_and_invalid_ones_are_refused() {
        let mut filter = Filter::parse("info,openraft=error,foca=off,rookery[fetch]=trace");
        let set = |level: &str| ConfigOp::Set(level.into());
        for (name, op, expected) in [
            ("root", set("WARN"), Ok(())),
            ("rookery.replica", set("DEBUG"), Ok(())),
            ("openraft", ConfigOp::Delete, Ok(())),
            ("kafka.server", set("INFO"), Err(ErrorCode::InvalidConfig)),
            ("root", set("LOUD"), Err(ErrorCode::InvalidConfig)),
            ("root", ConfigOp::Delete, Err(ErrorCode::InvalidRequest)),
            ("root", ConfigOp::Append("INFO".into()), Err(ErrorCode::InvalidRequest)),
        ] {
            let change = ConfigChange { name: name.into(), op };
            assert_eq!(filter.apply(&change).map_err(|(code, _)| code), expected, "{change:?}");
        }
        assert_eq!(filter.text(), "warn,foca=off,rookery::replica=debug,rookery[fetch]=trace");
    }
}
