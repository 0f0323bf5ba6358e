//! Log targets as users know them. `tracing` names a target after its crate, such as
//! `rookery_replica::leader`, but filters and log lines say `rookery::replica::leader`.

use std::fmt;
use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

/// The crates in `src/` that appear as modules of `rookery`.
const CRATES: &[&str] = &[
    "admin",
    "api",
    "balancer",
    "broker",
    "cli",
    "client",
    "coordinator",
    "declare",
    "gossip",
    "mirror",
    "peer",
    "registry",
    "remote",
    "replica",
    "schema",
    "security",
    "share",
    "storage",
    "tiering",
];
const ROOT: &str = "rookery::";
/// The modules of these crates appear directly below the root.
const FLATTENED: [&str; 2] = ["rookery_base::", "rookery_kafka::"];

/// The public name of `target`, if it differs.
fn public(target: &str) -> Option<String> {
    let of_crate = || {
        let path = target.strip_prefix("rookery")?.strip_prefix('_')?;
        CRATES.contains(&path.split("::").next()?).then_some(path)
    };
    FLATTENED.iter().find_map(|name| target.strip_prefix(name)).or_else(of_crate).map(|path| format!("{ROOT}{path}"))
}

/// `directive`, and the directives that apply it to the internal crates.
///
/// A filter matches targets by prefix, so `rookery=debug` covers all crates as it is.
pub fn with_internal(directive: &str) -> Vec<String> {
    let mut all = vec![directive.to_owned()];
    let Some(rest) = directive.strip_prefix(ROOT) else { return all };
    let (path, conditions) = rest.split_at(rest.find(['=', '[']).unwrap_or(rest.len()));
    all.extend(FLATTENED.map(|name| format!("{name}{rest}")));
    for name in CRATES {
        if path.starts_with(name) {
            all.push(format!("rookery_{rest}"));
        } else if name.starts_with(path) {
            // Three letters exclude `rookery_raft`, and leave a longer directive its precedence.
            all.push(format!("rookery_{}{conditions}", &name[..path.len().max(3)]));
        }
    }
    all
}

/// Writes each event with the public name of its target.
pub struct PublicTarget<F> {
    pub format: F,
    /// The text that precedes the target in a line.
    pub prefix: &'static str,
}

impl<S, N, F> FormatEvent<S, N> for PublicTarget<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(&self, context: &FmtContext<'_, S, N>, mut writer: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        let Self { format, prefix } = self;
        let target = event.metadata().target();
        let Some(public) = public(target) else { return format.format_event(context, writer, event) };
        let mut line = String::new();
        format.format_event(context, Writer::new(&mut line), event)?;
        writer.write_str(&line.replacen(&format!("{prefix}{target}"), &format!("{prefix}{public}"), 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn logged(filter: &str) -> Vec<String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        let builder = tracing_subscriber::fmt().with_ansi(false).without_time().with_level(false);
        let builder = builder.with_env_filter(crate::telemetry::parsed(filter).unwrap());
        let builder = builder.map_event_format(|format| PublicTarget { format, prefix: "" });
        tracing::subscriber::with_default(builder.with_writer(file.reopen().unwrap()).finish(), || {
            tracing::debug!(target: "rookery_replica::leader", "");
            tracing::debug!(target: "rookery_replica::follower", "");
            tracing::debug!(target: "rookery_base::memory", "");
            tracing::debug!(target: "rookery_kafka::net", "");
            tracing::debug!(target: "rookery_raft::quorum", "");
        });
        let log = std::fs::read_to_string(file.path()).unwrap();
        log.lines().map(|line| line.trim_matches([' ', ':']).to_owned()).collect()
    }

    #[test]
    fn filters_and_lines_use_the_public_names() {
        let all = [
            "rookery::replica::leader",
            "rookery::replica::follower",
            "rookery::memory",
            "rookery::net",
            "rookery_raft::quorum",
        ];
        assert_eq!(logged("rookery=debug"), all);
        assert_eq!(logged("rookery::=debug"), all[..4]);
        assert_eq!(logged("info,rookery::replica=debug"), all[..2]);
        assert_eq!(logged("rookery::replica::leader"), all[..1]);
        assert_eq!(logged("info,rookery::net=debug"), all[3..4]);
        assert_eq!(logged("rookery::replica=debug,rookery::replica::follower=off"), all[..1]);
        assert_eq!(logged("rookery::replica=off,rookery::=debug"), all[2..4]);
        assert_eq!(logged("rookery=debug,rookery::replica=info,rookery::memory=off"), all[3..]);
    }

    #[test]
    fn every_internal_crate_has_a_public_name() {
        for entry in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/..")).unwrap().map(Result::unwrap) {
            let name = entry.file_name().into_string().unwrap();
            if entry.path().join("Cargo.toml").exists() && name != "testing" {
                assert!(public(&format!("rookery_{name}::module")).is_some(), "add {name} to CRATES");
            }
        }
    }
}
