//! `rookery server --ephemeral`: one node for a test, which leaves nothing behind.
//!
//! This module supplies the node's defaults and its directory, prints its addresses, and stops it
//! when the parent process ends. The node is otherwise an ordinary one.

mod directory;

use super::exit::WrongUsage;
use super::output::Results;
use anyhow::{Context, anyhow};
use directory::Directories;
use rookery_base::config::listeners::HostPort;
use rookery_base::config::{ServerConfig, Settings, Source};
use serde::Serialize;
use std::io::Write;
use std::os::unix::process::parent_id;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

const PARENT_POLL: Duration = Duration::from_millis(50);
/// How long the node may take to become ready. An ordinary node waits without a limit, which would
/// hang a test.
const READY_MAX: Duration = Duration::from_secs(60);

/// `(setting, default, conflicting settings)`. The default applies unless the setting or a
/// conflicting one is set.
const DEFAULTS: &[(&str, &str, &[&str])] = &[
    ("listeners", "PLAINTEXT://127.0.0.1:0", &["advertised.listeners"]),
    ("peer.listener", "127.0.0.1:0", &["advertised.peer.listener", "controller.quorum.voters"]),
    ("http.listener", "127.0.0.1:0", &[]),
    ("log.dirs.allow.empty", "true", &[]),
    ("log.dirs.reserve.bytes", "0", &[]),
    ("log.dirs.free.bytes.soft", "16777216", &[]),
    ("log.dirs.free.bytes.hard", "8388608", &[]),
    ("group.initial.rebalance.delay.ms", "0", &[]),
    ("group.streams.initial.rebalance.delay.ms", "0", &[]),
    ("group.share.min.record.lock.duration.ms", "1000", &[]),
    ("offsets.topic.num.partitions", "1", &[]),
    ("transaction.state.log.num.partitions", "1", &[]),
    // A parent that never reads standard error would block the node on a full pipe.
    ("log.level", "warn,openraft=error", &[]),
];

/// An ephemeral node's directories and its parent. Dropping it deletes the directories.
pub struct Ephemeral {
    parent: u32,
    directories: Directories,
}

/// The line on standard output.
#[derive(Serialize)]
struct Addresses<'a> {
    bootstrap: String,
    http: Option<String>,
    console: Option<String>,
    schema_registry: Option<String>,
    data_dir: &'a Path,
    pid: u32,
}

impl Ephemeral {
    /// Records the parent process. Call it first: a parent that has already ended cannot be
    /// detected.
    pub fn new() -> Self {
        // A huge page takes 2 MiB for the first byte of each buffer. Failure costs only that.
        let _ = nix::sys::prctl::set_thp_disable(true);
        Self { parent: parent_id(), directories: Directories::default() }
    }

    /// Applies the defaults, checks the result and creates the directories. `default_file` holds
    /// the container image's defaults, whose data directory belongs to a lasting node.
    pub fn configure(&mut self, mut settings: Settings, default_file: Option<&Path>) -> anyhow::Result<ServerConfig> {
        let source = || Source::Flag("--ephemeral".to_owned());
        let is_free = |name: &str, related: &[&str]| !related.iter().chain([&name]).any(|name| settings.is_set(name));
        let unset: Vec<_> = DEFAULTS.iter().filter(|(name, _, related)| is_free(name, related)).collect();
        for (name, value, _) in unset {
            settings.set(name, *value, source())?;
        }
        let is_chosen = |name: &str| match settings.source(name) {
            Source::Default => false,
            Source::File(path) => default_file != Some(Path::new(path)),
            Source::Environment(_) | Source::Flag(_) => true,
        };
        let mut temporary: Option<PathBuf> = None;
        if !is_chosen("log.dirs") && !is_chosen("log.dir") {
            let path = temporary.insert(self.directories.create_temporary(&std::env::temp_dir())?);
            settings.set("log.dirs", path.to_string_lossy(), source())?;
        }
        let config = ServerConfig::new(settings)?;
        if !config.is_broker || !config.is_single_node() {
            let why = "--ephemeral runs one node as broker and controller: remove process.roles, \
                       controller.quorum.voters and controller.quorum.bootstrap.servers";
            return Err(WrongUsage(why.to_owned()).into());
        }
        match temporary {
            Some(path) if config.log_dirs() == [path.as_path()] => {}
            Some(path) => {
                let why = "has a comma, `${` or invalid UTF-8, which log.dirs cannot hold: set TMPDIR to another";
                return Err(WrongUsage(format!("the temporary directory {} {why}", path.display())).into());
            }
            None => config.log_dirs().iter().try_for_each(|path| self.directories.create_named(path))?,
        }
        Ok(config)
    }

    /// Prints the addresses once `ready` delivers them. Resolves when the node should stop: its
    /// parent has ended, it is not ready in time, or the addresses could not be printed.
    pub fn supervise(
        &self,
        ready: oneshot::Receiver<Arc<ServerConfig>>,
        has_https: bool,
    ) -> impl Future<Output = anyhow::Result<()>> + use<> {
        let parent = self.parent;
        // PR_SET_PDEATHSIG would also fire when only the parent's starting thread ends.
        let orphaned = async move {
            while parent_id() == parent {
                tokio::time::sleep(PARENT_POLL).await;
            }
        };
        let announcing = async move {
            let ready = tokio::time::timeout(READY_MAX, ready).await;
            let ready = ready.map_err(|_| anyhow!("the node is not ready after {READY_MAX:?}"))?;
            ready.map_or(Ok(()), |config| announce(&config, has_https))
        };
        async move {
            tokio::select! {
                () = orphaned => Ok(()),
                Err(error) = announcing => Err(error),
            }
        }
    }
}

fn announce(config: &ServerConfig, has_https: bool) -> anyhow::Result<()> {
    let url = |address: &HostPort| {
        let host = if address.is_wildcard() { "localhost" } else { &address.host };
        let address = HostPort { host: host.to_owned(), port: address.port };
        format!("{}://{address}", if has_https { "https" } else { "http" })
    };
    let http = config.http.as_ref().map(url);
    let addresses = Addresses {
        bootstrap: config.listeners.first().context("the node has no listener")?.advertised.to_string(),
        console: http.as_ref().map(|http| format!("{http}/console/")),
        schema_registry: config.schema_registry_listener().as_ref().map(url).or_else(|| http.clone()),
        http,
        data_dir: &config.data_dir,
        pid: std::process::id(),
    };
    let line = serde_json::to_string(&addresses)?;
    writeln!(Results::new(), "{line}").context("cannot print the node's addresses")
}
