//! Rookery's nodes, each in its namespace, and the state that they report over HTTP.

use crate::cluster::{Cluster, KAFKA_PORT};
use crate::http;
use crate::lab::{Lab, Port};
use crate::processes::Processes;
use crate::security;
use anyhow::{Context, Result, bail};
use serde::Deserialize;
use std::fs;
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const PEER_PORT: u16 = 9192;
const HTTP_PORT: u16 = 8090;
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// The timeout of a health check, which a node responds to without waiting.
const HEALTH_TIMEOUT: Duration = Duration::from_millis(500);
/// The timeout for the cluster view. The node queries the voters, and waits for one that hangs.
const VIEW_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout of a controller transfer, which waits for the successor.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(20);
/// Attempts per request, because one may time out on a busy machine.
const ATTEMPTS: usize = 5;

/// The cluster as one node sees it: the part of `GET /admin/v1/cluster` that the test needs.
#[derive(Debug, Clone, Deserialize)]
pub struct View {
    pub quorum: QuorumView,
    pub brokers: Vec<BrokerView>,
    pub partitions: PartitionView,
}

#[derive(Debug, Clone, Deserialize)]
pub struct QuorumView {
    pub controller: Option<ControllerView>,
    /// Raft's term.
    pub term: u64,
}

#[derive(Debug, Clone, Deserialize)]
pub struct ControllerView {
    pub node_id: i32,
}

#[derive(Debug, Clone, Deserialize)]
pub struct BrokerView {
    pub node_id: i32,
    pub fenced: bool,
    /// The number of partitions that it leads.
    pub leads: usize,
}

#[derive(Debug, Clone, Deserialize)]
pub struct PartitionView {
    pub total: usize,
    /// Partitions whose ISR lacks a replica.
    pub under_replicated: usize,
    /// Partitions without a leader.
    pub offline: usize,
}

/// A page of `GET /admin/v1/events`: the part of it that the test needs.
#[derive(Debug, Clone, Default, Deserialize)]
pub struct EventPage {
    /// The events, oldest first.
    #[serde(default)]
    pub events: Vec<EventView>,
    /// The `after` parameter for the next page.
    pub next: u64,
}

/// An entry of the cluster's event log.
#[derive(Debug, Clone, Deserialize, serde::Serialize)]
pub struct EventView {
    pub number: u64,
    /// The time on the controller's wall clock.
    pub time: String,
    /// Such as `broker_fenced`.
    pub kind: String,
    pub what: String,
    #[serde(default)]
    pub because: String,
}

/// A node's `process.roles`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// A broker with a vote in the metadata quorum.
    Both,
    /// A broker without a vote.
    Broker,
    /// A voter of the metadata quorum that is not a broker.
    Controller,
}

impl Role {
    fn setting(self) -> &'static str {
        match self {
            Role::Both => "broker,controller",
            Role::Broker => "broker",
            Role::Controller => "controller",
        }
    }
}

pub struct Nodes {
    pub binary: PathBuf,
    dir: PathBuf,
    settings: Vec<String>,
    /// The role of each node, in the order of their ids.
    roles: Vec<Role>,
    /// Extra environment variables: node id, name and value.
    pub environment: Vec<(i32, String, String)>,
    /// Libraries that every node loads before its own.
    pub preload: Vec<PathBuf>,
    /// The second of `log.dirs`, for nodes that have one. Injected sync errors then hit only it.
    pub second_directories: Vec<(i32, PathBuf)>,
    /// The data directories that are outside `dir`.
    places: Vec<(i32, PathBuf)>,
    processes: Processes,
}

impl Deref for Nodes {
    type Target = Processes;

    fn deref(&self) -> &Processes {
        &self.processes
    }
}

impl DerefMut for Nodes {
    fn deref_mut(&mut self) -> &mut Processes {
        &mut self.processes
    }
}

impl Nodes {
    /// Nodes that are not started yet; their data and logs will be in `dir`.
    pub fn new(binary: &Path, dir: &Path, roles: &[Role], settings: &[String]) -> Result<Nodes> {
        let binary = fs::canonicalize(binary)
            .with_context(|| format!("no binary at {}: `make build`, or say ROOKERY=", binary.display()))?;
        Ok(Nodes {
            binary,
            dir: dir.to_owned(),
            settings: settings.to_vec(),
            roles: roles.to_vec(),
            environment: Vec::new(),
            preload: Vec::new(),
            second_directories: Vec::new(),
            places: Vec::new(),
            processes: Processes::new(dir, "node", i32::try_from(roles.len())?),
        })
    }

    /// A second cluster with the single node `id`. The first cluster has the lower ids.
    pub fn single(binary: &Path, dir: &Path, id: i32) -> Result<Nodes> {
        let processes = Processes::with_ids(dir, "node", id..=id);
        Ok(Nodes { processes, ..Nodes::new(binary, dir, &[Role::Both], &[])? })
    }

    /// Sets the data directories of these nodes. Call it before they start.
    pub fn place(&mut self, places: Vec<(i32, PathBuf)>) {
        self.places = places;
    }

    fn with_roles(&self, selected: &[Role]) -> Vec<i32> {
        let ids = self.ids().into_iter().zip(&self.roles);
        ids.filter(|(_, role)| selected.contains(role)).map(|(id, _)| id).collect()
    }

    /// The newest cluster view that any node returns.
    pub fn view(&self) -> Result<View> {
        let views = || self.ids().into_iter().filter_map(|id| view(id).ok());
        let newest = || views().max_by_key(|v| (v.quorum.controller.is_some(), v.quorum.term));
        (0..ATTEMPTS).find_map(|_| newest()).context("no node responds")
    }

    /// Where a node keeps its data.
    pub fn data_of(&self, id: i32) -> PathBuf {
        let placed = self.places.iter().find(|(node, _)| *node == id);
        placed.map_or_else(|| self.dir.join(format!("node-{id}")), |(_, place)| place.clone())
    }

    /// Sets a topic config with the command line.
    pub fn configure(&self, topic: &str, config: &str) -> Result<()> {
        operate(&self.binary, &["config", "set", "topic", topic, config, "--yes", "--bootstrap", &self.bootstrap()])
    }

    /// The command that runs node `id` on `host`, without `--voters`.
    pub fn command(&self, lab: &Lab, id: i32, host: Port, data: &Path) -> Result<Command> {
        let second = self.second_directories.iter().find(|(node, _)| *node == id).map(|(_, path)| path.as_path());
        let log_dirs: Vec<String> = [data].into_iter().chain(second).map(|path| path.display().to_string()).collect();
        let mut environment: Vec<String> =
            self.environment.iter().filter(|(node, ..)| *node == id).map(|(_, k, v)| format!("{k}={v}")).collect();
        if !self.preload.is_empty() {
            let libraries: Vec<String> = self.preload.iter().map(|l| l.display().to_string()).collect();
            environment.push(format!("LD_PRELOAD={}", libraries.join(":")));
            environment.push(format!("FAULTS_DATA={}", second.unwrap_or(data).display()));
        }
        let role = self.roles[self.ids().iter().position(|node| *node == id).context("there is no such node")?];
        let mut command = lab.command(host, "env");
        command.args(environment).arg(&self.binary).arg("server");
        command.args(["--node-id", &id.to_string(), "--roles", role.setting()]);
        let mut listener = format!("{}:{KAFKA_PORT}", host.address());
        if let Some(credentials) = security::credentials() {
            command.arg("--config").arg(credentials.properties("server"));
            listener.insert_str(0, "SASL_SSL://");
        }
        command
            .args(["--set", &format!("broker.rack={}", rack(id))])
            .args(["--listen", &listener, "--http", &format!("{}:{HTTP_PORT}", host.address())])
            .args(["--peer", &peer(host)])
            .arg("--data-dir")
            .arg(log_dirs.join(","));
        for setting in &self.settings {
            command.args(["--set", setting]);
        }
        Ok(command)
    }

    /// The value of `--voters`, with node `id` on `host`.
    pub fn voter_list(&self, id: i32, host: Port) -> String {
        let entry = |voter| format!("{voter}@{}", peer(if voter == id { host } else { Port::Node(voter) }));
        self.with_roles(&[Role::Both, Role::Controller]).into_iter().map(entry).collect::<Vec<_>>().join(",")
    }

    /// Makes another voter the active controller, with a request to the node `via`.
    pub fn transfer_controller(&self, via: i32) -> Result<()> {
        let (status, body) = http::post(admin(via), "/admin/v1/quorum/transfer", "{}", TRANSFER_TIMEOUT)?;
        if status != 200 {
            bail!("the controller was not handed over: {body}");
        }
        Ok(())
    }

    /// A page of the event log from the cursor `after`. Pass `None` to get the current cursor.
    pub fn events(&self, after: Option<u64>) -> Result<EventPage> {
        let path = match after {
            Some(after) => format!("/admin/v1/events?limit=1000&after={after}"),
            None => "/admin/v1/events?limit=1".to_owned(),
        };
        let read_page = |id: i32| {
            let (_, body) = http::get(admin(id), &path, VIEW_TIMEOUT)?;
            serde_json::from_str::<EventPage>(&body).context("the response of /admin/v1/events")
        };
        // Use the node whose event log is furthest ahead.
        let pages = self.ids().into_iter().filter_map(|id| read_page(id).ok());
        pages.max_by_key(|page| page.next).context("no node serves the event log")
    }
}

impl Cluster for Nodes {
    fn name(&self) -> &'static str {
        "rookery"
    }

    fn version(&self) -> String {
        let out = Command::new(&self.binary).arg("--version").output();
        out.map(|o| String::from_utf8_lossy(&o.stdout).trim().to_owned()).unwrap_or_default()
    }

    fn wait_timeout(&self) -> Duration {
        WAIT_TIMEOUT
    }

    fn brokers(&self) -> Vec<i32> {
        self.with_roles(&[Role::Both, Role::Broker])
    }

    fn start(&mut self, lab: &Lab, id: i32) -> Result<()> {
        let mut command = self.command(lab, id, Port::Node(id), &self.data_of(id))?;
        command.args(["--voters", &self.voter_list(id, Port::Node(id))]);
        self.spawn(id, command)
    }

    fn ready(&self, id: i32) -> Result<()> {
        let (status, body) = readiness(Port::Node(id))?;
        if status != 200 {
            bail!("{body}");
        }
        Ok(())
    }

    fn controller(&self) -> Result<i32> {
        self.view()?.quorum.controller.map(|c| c.node_id).context("no active controller")
    }

    fn problems(&self) -> Vec<String> {
        let mut trouble = Vec::new();
        for id in self.ids() {
            if let Err(error) = self.ready(id) {
                trouble.push(format!("node {id}: {error:#}"));
                continue;
            }
            match view(id) {
                Err(error) => trouble.push(format!("node {id}: {error:#}")),
                Ok(view) => {
                    let p = &view.partitions;
                    if p.under_replicated + p.offline > 0 {
                        let (total, behind, offline) = (p.total, p.under_replicated, p.offline);
                        trouble.push(format!(
                            "node {id} sees {behind} of {total} partitions under-replicated, {offline} offline"
                        ));
                    }
                    for fenced in view.brokers.iter().filter(|b| b.fenced) {
                        trouble.push(format!("node {id} sees broker {} fenced", fenced.node_id));
                    }
                }
            }
        }
        trouble
    }

    fn data(&self) -> Vec<PathBuf> {
        self.ids().iter().map(|id| self.data_of(*id)).collect()
    }
}

/// The address of a node's HTTP API.
pub fn admin(id: i32) -> SocketAddr {
    (Port::Node(id).address(), HTTP_PORT).into()
}

/// The URL of a node's HTTP API, for `--http`.
pub fn admin_url(id: i32) -> String {
    let scheme = if security::credentials().is_some() { "https" } else { "http" };
    format!("{scheme}://{}", admin(id))
}

/// The peer address of a node on `host`.
pub fn peer(host: Port) -> String {
    format!("{}:{PEER_PORT}", host.address())
}

/// The status and body of the readiness check of the node on `host`.
pub fn readiness(host: Port) -> Result<(u16, String)> {
    http::get((host.address(), HTTP_PORT).into(), "/health/ready", HEALTH_TIMEOUT)
}

/// Each node has a rack of its own.
pub fn rack(id: impl std::fmt::Display) -> String {
    format!("rack-{id}")
}

/// A node's counter without labels; 0 until its first increment.
pub fn counter(id: i32, name: &str) -> Result<u64> {
    metrics(id, [name]).map(|[value]| value.unwrap_or(0))
}

/// A node's integer metrics without labels; each is `None` until it is first set.
pub fn metrics<const N: usize>(id: i32, names: [&str; N]) -> Result<[Option<u64>; N]> {
    let (_, text) = http::get(admin(id), "/metrics", VIEW_TIMEOUT)?;
    Ok(names.map(|name| text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok())))
}

/// Runs a `rookery` command as the admin.
pub fn operate(binary: &Path, arguments: &[&str]) -> Result<()> {
    output_of(binary, arguments).map(drop)
}

/// Runs such a command, and returns its standard output.
pub fn output_of(binary: &Path, arguments: &[&str]) -> Result<String> {
    let login = security::credentials().map(|admin| ("ROOKERY_COMMAND_CONFIG", admin.properties("client")));
    let done = Command::new(binary).envs(login).args(arguments).output()?;
    if !done.status.success() {
        bail!("rookery {}: {}", arguments.join(" "), String::from_utf8_lossy(&done.stderr).trim());
    }
    Ok(String::from_utf8_lossy(&done.stdout).into_owned())
}

/// Adds or removes a voter through the node `via`. `verb` is `add` or `remove`.
pub fn change_voters(binary: &Path, verb: &str, id: i32, via: i32) -> Result<()> {
    operate(binary, &["quorum", verb, &id.to_string(), "--http", &admin_url(via)])
}

/// The voters as the active controller reports them, requested through the node `via`.
pub fn voters(via: i32) -> Result<Vec<i32>> {
    #[derive(Deserialize)]
    struct Quorum {
        voters: Vec<ControllerView>,
    }
    let (_, body) = http::get(admin(via), "/admin/v1/quorum", VIEW_TIMEOUT)?;
    let quorum: Quorum = serde_json::from_str(&body).context(body)?;
    Ok(quorum.voters.iter().map(|voter| voter.node_id).collect())
}

/// Whether the node responds over HTTP.
pub fn live(id: i32) -> bool {
    http::get(admin(id), "/health/live", HEALTH_TIMEOUT).is_ok()
}

/// The node's reason for not being ready. `None` if it is ready, or does not respond even after
/// retries. Also works while the node is cut off.
pub fn not_ready_reason(lab: &Lab, id: i32) -> Result<Option<String>> {
    let probe = || (0..ATTEMPTS).find_map(|_| readiness(Port::Node(id)).ok());
    Ok(lab.visit(Port::Node(id), probe)?.and_then(|(status, body)| (status != 200).then_some(body)))
}

/// The state letter in the `/proc` status line of a process or thread.
pub fn state(stat: &str) -> Option<char> {
    stat.rsplit(") ").next().and_then(|rest| rest.chars().next())
}

fn view(id: i32) -> Result<View> {
    let (_, body) = http::get(admin(id), "/admin/v1/cluster", VIEW_TIMEOUT)?;
    serde_json::from_str(&body).context("the response of /admin/v1/cluster")
}
