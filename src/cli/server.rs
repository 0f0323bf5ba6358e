//! `rookery server`: reads a node's settings, handles signals, and runs the node until it stops.

use super::ephemeral::Ephemeral;
use super::exit::WrongUsage;
use super::output::Results;
use clap::Args;
use futures_util::future::LocalBoxFuture;
use metrics_exporter_prometheus::PrometheusHandle;
use rookery_base::config::listeners::HostPort;
use rookery_base::config::sources::variable_of;
use rookery_base::config::{ServerConfig, Settings, Source, definitions, memory};
use rookery_base::telemetry::{self, LogFormat};
use rookery_raft::image::config_def::Effect;
use rookery_security::Security;
use rookery_storage::{allocator, open_files};
use sd_notify::NotifyState;
use std::ffi::OsString;
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::{Handle, Runtime};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Notify, oneshot};

/// Runs a node. The root crate implements it, so that the commands do not depend on the server.
pub trait NodeRunner {
    /// Builds the runtime for requests and replication.
    fn data_runtime(&self) -> std::io::Result<Runtime>;
    /// Runs the node on `runtime` until it stops or fails.
    fn run(&self, runtime: &Runtime, start: NodeStart) -> anyhow::Result<()>;
}

/// What `rookery server` prepares for a node.
pub struct NodeStart {
    pub config: ServerConfig,
    pub security: Arc<Security>,
    /// The runtime of the quorum and of gossip.
    pub control: Handle,
    pub prometheus: PrometheusHandle,
    /// Resolves when the node should shut down.
    pub stop: LocalBoxFuture<'static, ()>,
    /// Called once the listeners are bound.
    pub on_bound: fn(),
    /// Set for `--ephemeral`. Receives the config with the bound ports once the node is ready.
    pub ephemeral: Option<oneshot::Sender<Arc<ServerConfig>>>,
}

/// The settings, and the flags that `rookery doctor` does not share.
#[derive(Args)]
pub struct ServerCommand {
    /// Run one node for a test, on free ports; its data is not kept. Prints its addresses as one
    /// line of JSON when it is ready, and stops when its parent process ends. Ignores KAFKA_*
    /// variables
    #[arg(long)]
    ephemeral: bool,
    #[command(flatten)]
    arguments: ServerArguments,
}

/// Settings come from flags, `--set NAME=VALUE`, environment variables, the config file or
/// defaults.
#[derive(Args, Default)]
#[command(after_help = "\
Precedence: flags, ROOKERY_* variables (ROOKERY_NODE_ID is node.id), KAFKA_* variables, the file.
`rookery doctor` takes the same settings and checks this machine against them.

  rookery server                                           run a single-node cluster
  rookery server --ephemeral                               run a node for a test, without keeping data
  rookery server --config /etc/rookery/server.properties   use a Kafka broker's config file
  rookery server --node-id 1 --data-dir /data --listen n1:9092 --voters 1@n1:9192,2@n2:9192,3@n3:9192
  rookery server --help-settings                           list all settings")]
pub struct ServerArguments {
    /// Config file: TOML, or Kafka's server.properties
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Unique id of this node [node.id]
    #[arg(long, value_name = "N")]
    node_id: Option<String>,
    /// Data directory [log.dirs]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
    /// Listen address for Kafka clients: HOST:PORT, or NAME://HOST:PORT,... [listeners]
    #[arg(long, value_name = "ADDRESS")]
    listen: Option<String>,
    /// Address advertised to clients, if it differs from --listen [advertised.listeners]
    #[arg(long, value_name = "ADDRESS")]
    advertise: Option<String>,
    /// Listen address for other nodes; defaults to this node's entry in --voters [peer.listener]
    #[arg(long, value_name = "HOST:PORT")]
    peer: Option<String>,
    /// Listen address of the HTTP admin API [http.listener]
    #[arg(long, value_name = "HOST:PORT")]
    http: Option<String>,
    /// The initial voters of the metadata quorum, by their peer addresses: 1@HOST:PORT,2@...
    /// [controller.quorum.voters]
    #[arg(long, value_name = "VOTERS")]
    voters: Option<String>,
    /// broker, controller, or both [process.roles]
    #[arg(long, value_name = "ROLES")]
    roles: Option<String>,
    /// Rack or zone of this broker [broker.rack]
    #[arg(long, value_name = "RACK")]
    rack: Option<String>,
    /// File or directory with topics, users and ACLs to create, as for `rookery apply` (repeatable)
    /// [apply.files]
    #[arg(long, value_name = "FILE")]
    apply: Vec<String>,
    /// Set any setting by name (repeatable)
    #[arg(long = "set", value_name = "NAME=VALUE")]
    set: Vec<String>,
    /// Print every setting with its default and description, then exit
    #[arg(long)]
    help_settings: bool,
}

impl ServerArguments {
    /// The unchecked settings of a node that has only these `--config` and `--set` flags.
    pub fn settings_of(config: Option<PathBuf>, set: Vec<String>) -> anyhow::Result<Settings> {
        let mut settings = Settings::default();
        read_settings(&Self { config, set, ..Self::default() }, &mut settings, "")?;
        Ok(settings)
    }

    /// The validated config that a node would run with.
    pub fn config(&self) -> anyhow::Result<ServerConfig> {
        let mut settings = Settings::default();
        read_settings(self, &mut settings, "")?;
        let config = ServerConfig::new(settings)?;
        Security::new(&config)?;
        Ok(config)
    }

    /// Whether the address of the HTTP admin API is among the arguments.
    pub fn names_http(&self) -> bool {
        self.http.is_some()
    }

    /// Removes and returns the value of `--http` if it is a URL, which is no valid `http.listener`.
    pub(crate) fn take_http_url(&mut self) -> Option<String> {
        self.http.take_if(|http| http.contains("://"))
    }

    /// Whether a configuration file is among the arguments.
    pub(crate) fn names_config(&self) -> bool {
        self.config.is_some()
    }
}

/// Runs a node until it receives a stop signal.
pub fn run(command: ServerCommand, node: &dyn NodeRunner) -> anyhow::Result<()> {
    let arguments = command.arguments;
    if arguments.help_settings {
        return print_settings();
    }
    // Declared before the runtimes, so that the directories are deleted after they have stopped.
    let mut ephemeral = command.ephemeral.then(Ephemeral::new);
    allocator::limit_arenas();
    let runtime = node.data_runtime()?;
    let reload = Arc::new(Notify::new());
    // First, because reading the settings may wait for a name server.
    let stop = {
        let _entered = runtime.enter();
        reload_on_hangup(reload.clone())?;
        stop_signal(ephemeral.is_none())
    };
    let mut settings = Settings::default();
    // In a test's environment, the KAFKA_* variables belong to the application.
    let prefix = if ephemeral.is_some() { "ROOKERY_" } else { "" };
    let unknown_variables = read_settings(&arguments, &mut settings, prefix)?;
    let config = match &mut ephemeral {
        Some(ephemeral) => ephemeral.configure(settings, default_file().as_deref())?,
        None => ServerConfig::new(settings)?,
    };
    let format = match config.settings.text("log.format") {
        "text" => LogFormat::Text,
        "json" => LogFormat::Json,
        _ => return Err(config.settings.invalid("log.format", "`text` or `json`").into()),
    };
    telemetry::init_log(format, config.settings.text("log.level"))?;
    if ephemeral.is_some() {
        tracing::warn!("this node is ephemeral: its data is not kept after it stops");
    }
    if let Some(ignored) = config.settings.without_effect() {
        tracing::warn!("these Kafka broker settings have no effect in Rookery: {ignored}");
    }
    for warning in config.settings.warnings() {
        tracing::warn!("{warning}");
    }
    let budget = config.limits.memory.budget;
    allocator::limit_kept_buffers(budget);
    runtime.spawn(allocator::trim_regularly());
    match memory::machine_bytes().filter(|available| *available < budget) {
        None => tracing::info!(mib = budget >> 20, "memory.budget"),
        Some(available) => tracing::warn!(
            mib = budget >> 20,
            there = available >> 20,
            "memory.budget exceeds the available memory: lower it, or this node may be killed under load"
        ),
    }
    if let Err(error) = open_files::allow_most() {
        tracing::warn!(%error, "cannot raise the open file limit");
    }
    for address in config.unreachable_addresses() {
        tracing::warn!(
            "{address} is reachable only from this machine, but the cluster has remote nodes: set --listen and --peer"
        );
    }
    let prometheus = telemetry::init_server_metrics()?;
    let security = Security::new(&config)?;
    for finding in security.findings() {
        tracing::warn!("{finding}");
    }
    runtime.spawn(security.clone().keep_reloading(reload));
    for variable in unknown_variables {
        tracing::warn!(variable, "ignoring an environment variable that matches no setting");
    }
    let control = rookery_raft::control_runtime::build()?;
    // Waiting for the quorum would make `systemctl start` time out on the first node of a cluster.
    let on_bound = || notify_systemd(NotifyState::Ready);
    let (on_ready, ready) = oneshot::channel();
    let (on_end, mut outcome) = oneshot::channel();
    let supervision = ephemeral.as_ref().map(|ephemeral| ephemeral.supervise(ready, security.tls.http().is_some()));
    let stop = Box::pin(async {
        let Some(supervision) = supervision else { return stop.await };
        tokio::select! {
            () = stop => {}
            result = supervision => drop(on_end.send(result)),
        }
    });
    let on_ready = ephemeral.is_some().then_some(on_ready);
    let start = NodeStart {
        config,
        security,
        control: control.handle().clone(),
        prometheus,
        stop,
        on_bound,
        ephemeral: on_ready,
    };
    let ended = node.run(&runtime, start).and(outcome.try_recv().unwrap_or(Ok(())));
    // A commit that hangs in the kernel must not hold the process.
    for runtime in [control, runtime] {
        runtime.shutdown_timeout(Duration::from_secs(1));
    }
    ended
}

/// Reports the state to systemd. Does nothing unless `NOTIFY_SOCKET` is set.
fn notify_systemd(state: NotifyState) {
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::warn!(%error, "cannot notify systemd");
    }
}

/// Notifies `reload` at each SIGHUP. That also keeps the signal, which log rotation and closing
/// terminals send, from killing the process.
fn reload_on_hangup(reload: Arc<Notify>) -> std::io::Result<()> {
    let mut hangups = signal(SignalKind::hangup())?;
    tokio::spawn(async move {
        while hangups.recv().await.is_some() {
            tracing::info!(
                "SIGHUP reloads only certificates, revocation lists and the cluster secret; other changes need a \
                 restart"
            );
            reload.notify_one();
        }
    });
    Ok(())
}

/// Resolves at the first SIGTERM or Ctrl-C. If `may_abort`, a second signal ends the process at
/// once, even if the node is stopping for another reason.
fn stop_signal(may_abort: bool) -> impl Future<Output = ()> {
    let mut terminate = signal(SignalKind::terminate()).expect("a process can listen to SIGTERM");
    let (sender, first) = oneshot::channel();
    tokio::spawn(async move {
        let mut sender = Some(sender);
        loop {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = tokio::signal::ctrl_c() => {}
            }
            match sender.take() {
                Some(sender) => drop(sender.send(())),
                None if !may_abort => {}
                None => {
                    tracing::warn!("received a second stop signal: exiting immediately without a controlled shutdown");
                    rookery_storage::exit_process(1);
                }
            }
        }
    });
    async {
        let _ = first.await;
        notify_systemd(NotifyState::Stopping);
    }
}

/// Reads the config file, the environment variables that begin with `prefix`, and the flags.
/// Returns the names of the variables that match no setting.
fn read_settings(arguments: &ServerArguments, settings: &mut Settings, prefix: &str) -> anyhow::Result<Vec<String>> {
    let default_file = default_file();
    if let Some(path) = arguments.config.as_ref().or(default_file.as_ref()) {
        settings.read_file(path)?;
    }
    // Invalid UTF-8 becomes U+FFFD, which is refused only in a setting that the node uses.
    let lossy = |text: OsString| text.to_string_lossy().into_owned();
    let variables = std::env::vars_os().map(|(name, value)| (lossy(name), lossy(value)));
    let mut unknown_variables = settings.read_environment(variables.filter(|(name, _)| name.starts_with(prefix)));
    unknown_variables.retain(|variable| {
        ![super::BOOTSTRAP_VARIABLE, super::HTTP_VARIABLE, super::CONFIG_VARIABLE, super::DEFAULT_CONFIG_VARIABLE]
            .contains(&variable.as_str())
            && ![super::schema::PASSWORD_VARIABLE, super::schema::TOKEN_VARIABLE].contains(&variable.as_str())
    });
    let named = |text: &String| if text.contains("://") { text.clone() } else { format!("PLAINTEXT://{text}") };
    for (flag, name, value) in [
        ("--node-id", "node.id", arguments.node_id.clone()),
        ("--data-dir", "log.dirs", arguments.data_dir.clone()),
        ("--listen", "listeners", arguments.listen.as_ref().map(named)),
        ("--advertise", "advertised.listeners", arguments.advertise.as_ref().map(named)),
        ("--peer", "peer.listener", arguments.peer.clone()),
        ("--http", "http.listener", arguments.http.clone()),
        ("--voters", "controller.quorum.voters", arguments.voters.clone()),
        ("--roles", "process.roles", arguments.roles.clone()),
        ("--rack", "broker.rack", arguments.rack.clone()),
        ("--apply", "apply.files", (!arguments.apply.is_empty()).then(|| arguments.apply.join(","))),
    ] {
        if let Some(value) = value {
            settings.set(name, value, Source::Flag(flag.to_owned()))?;
        }
    }
    for item in &arguments.set {
        let (name, value) = item
            .split_once('=')
            .ok_or_else(|| WrongUsage(format!("--set {item}: expected NAME=VALUE, such as --set num.partitions=3")))?;
        settings.set(name.trim(), value.trim(), Source::Flag(format!("--set {name}")))?;
    }
    if let Some(path) = &default_file {
        settings.apply_default_file(path, arguments.config.is_none())?;
    }
    Ok(unknown_variables)
}

fn default_file() -> Option<PathBuf> {
    std::env::var_os(super::DEFAULT_CONFIG_VARIABLE).filter(|path| !path.is_empty()).map(PathBuf::from)
}

/// The `http.listener` of a node that has this process's environment, as in its container.
pub fn http_listener_of_environment() -> Option<HostPort> {
    const NAME: &str = "http.listener";
    let from_file = || {
        let mut settings = Settings::default();
        settings.read_file(&default_file()?).ok()?;
        settings.is_set(NAME).then(|| settings.text(NAME).to_owned())
    };
    HostPort::parse(&std::env::var(variable_of(NAME)).ok().or_else(from_file)?)
}

fn print_settings() -> anyhow::Result<()> {
    let mut out = Results::new();
    let mut settings: Vec<_> = definitions::all().collect();
    settings.sort_by_key(|d| d.name);
    for d in settings {
        let default = if d.default.is_empty() { "not set" } else { d.default };
        if let Effect::Does(what) = d.effect {
            writeln!(out, "{}\n    {what}{} [{default}]", d.name, definitions::remark(d.name))?;
        }
    }
    writeln!(out, "\nAll other Kafka broker configs are accepted but have no effect; see docs/reference/settings.md.")?;
    Ok(())
}
