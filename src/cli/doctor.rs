//! `rookery doctor`: checks whether this machine and the cluster meet the needs of `rookery server`
//! with the same arguments.
//!
//! It writes only one small file to the data directory and one to the bucket, and deletes both.

mod bucket;
mod privacy;
mod security;
mod upgrade_steps;

use super::exit::{Failure, WrongUsage};
use super::health::cluster_health;
use super::http::{HttpAddress, Refusal, checked_url};
use super::output::{OutputArgument, counted, joined, table};
use super::server::ServerArguments;
use super::upgrade;
use anyhow::{Result, bail};
use clap::Args;
use rookery_api::{
    ClusterStatus, ClusterView, HealthCheck, HealthStatus, PartitionSummary, UpgradeState, UpgradeStatus,
};
use rookery_base::config::ServerConfig;
use rookery_base::config::listeners::HostPort;
use rookery_base::text::escape;
use rookery_storage::{self as storage, disk_space::FileSystemSpace};
use serde::Serialize;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::net::{TcpListener, UdpSocket};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

/// The number of synced writes with which fsync latency is measured.
const SYNCS: usize = 50;
const SYNC_BYTES: usize = 4096;
/// A median fsync latency from this value on is a warning: a record waits for it on every replica.
const SYNC_SLOW: Duration = Duration::from_millis(20);
/// A sync that takes this long can make a broker lose its partition leaderships.
const SYNC_HANGS: Duration = Duration::from_secs(1);
/// Enough for connections and the store's files, with a margin.
const OPEN_FILES_MIN: u64 = 16_384;
/// Less free space is a warning, because a broker rejects produce requests on a nearly full disk.
const FREE_BYTES_MIN: u64 = 2 << 30;
/// The largest clock difference without a warning. NTP keeps clocks within milliseconds.
const CLOCK_AHEAD_MS_MAX: u64 = 1_000;
/// The number of clocks to compare. If this machine's clock is wrong, any of them shows it.
const CLOCKS_MAX: usize = 10;

/// Check this machine, the cluster's health and its fault tolerance; exits with 1 if a check fails
#[derive(Args)]
#[command(after_help = "\
Takes the settings of `rookery server` and checks that a node could run with them.
Before an upgrade is finalized, it also lists the steps of the release notes that apply.
--http also takes the URL of a running node; http.listener then stays as configured.

With --config, ROOKERY_BOOTSTRAP is ignored. Unlike in other commands, the addresses in the client properties file \
always take precedence over ROOKERY_HTTP. The anonymous clients and would-be denials that it lists are those of the \
last ten minutes, and a node forgets them when it restarts.

  rookery doctor --config server.toml
  rookery doctor --data-dir /data --http 127.0.0.1:8090
  rookery doctor --config server.toml --http https://n2:8090")]
pub struct DoctorArguments {
    #[command(flatten)]
    discovery: super::address::DiscoveryFlags,
    #[command(flatten)]
    server: ServerArguments,
    #[command(flatten)]
    output: OutputArgument,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Verdict {
    Ok,
    Warning,
    Failed,
}

/// The result of one check.
#[derive(Debug, Serialize)]
struct Finding {
    what: String,
    verdict: Verdict,
    /// The result of the check and, for a problem, the remedy.
    found: String,
}

impl From<HealthCheck> for Finding {
    fn from(check: HealthCheck) -> Self {
        let verdict = match check.status {
            HealthStatus::Healthy => Verdict::Ok,
            HealthStatus::AtRisk | HealthStatus::Degraded => Verdict::Warning,
            HealthStatus::Unavailable => Verdict::Failed,
        };
        let repair = check.repair.map(|repair| format!("; to repair: {repair}")).unwrap_or_default();
        Self { what: check.name, verdict, found: check.found + &repair }
    }
}

/// Takes a URL in `--http` out of the server's arguments, and returns the node that it names.
fn take_node_url(arguments: &mut DoctorArguments) -> Result<Option<HttpAddress>> {
    let Some(url) = arguments.server.take_http_url() else { return Ok(None) };
    let url = checked_url(&url).map_err(|why| WrongUsage(format!("--http: {why}")))?;
    Ok(Some(HttpAddress::new(&url, &arguments.discovery.properties().security)))
}

/// Runs the checks and prints the findings.
pub fn run(mut arguments: DoctorArguments) -> Result<()> {
    let from_url = take_node_url(&mut arguments)?;
    let has_http_flag = from_url.is_some() || arguments.server.names_http();
    let config = arguments.server.config()?;
    let named = std::env::var(super::HTTP_VARIABLE).ok().filter(|_| !has_http_flag);
    let client = &arguments.discovery.properties().security;
    let named = named.map(|url| checked_url(&url).map(|url| HttpAddress::new(&url, client)));
    let named = named.transpose().map_err(|why| WrongUsage(format!("{}: {why}", super::HTTP_VARIABLE)))?;
    let discovery = arguments.discovery.clone().without_variable_if(arguments.server.names_config());
    let named = discovery.admin_api().filter(|_| !has_http_flag).or(named).or(from_url);
    named.iter().try_for_each(HttpAddress::discover)?;
    let expects_node = named.is_some();
    let is_https = config.settings.node().boolean("http.ssl.enable")?;
    let own = |is_https| config.http.as_ref().map(|listener| HttpAddress::of(listener, is_https, client));
    let mut http = named.or_else(|| own(is_https));
    let mut cluster = http.as_ref().map(cluster_view);
    // Without the node's config file, only the client's settings tell that the port has TLS.
    if !expects_node
        && !is_https
        && client.tls.is_some()
        && !cluster.as_ref().is_some_and(has_responded)
        && let Some(secured) = own(true)
        && let view = cluster_view(&secured)
        && has_responded(&view)
    {
        http = Some(secured);
        cluster = Some(view);
    }
    let is_running = cluster.as_ref().is_some_and(has_responded);
    let mut findings =
        vec![open_files(storage::open_files::most()), free_space(&config.data_dir), syncs(&config.data_dir)];
    findings.extend(config.log_dirs().iter().skip(1).flat_map(|path| [free_space(path), syncs(path)]));
    let warning = |found| Finding { what: "settings".to_owned(), verdict: Verdict::Warning, found };
    findings.extend(config.settings.warnings().into_iter().map(warning));
    if is_running {
        let found = "not checked: a node is already running at the HTTP address".to_owned();
        findings.push(Finding { what: "ports".to_owned(), verdict: Verdict::Ok, found });
    } else {
        findings.push(ports(&config));
    }
    if let Some(remote) = config.remote() {
        findings.extend(bucket::check(&remote, http.as_ref().filter(|_| is_running)));
    }
    findings.extend(privacy::check(&config));
    match (&http, &cluster) {
        (Some(http), Some(Ok(view))) => {
            findings.push(clocks(&query_clocks(http, view)));
            findings.extend(health(http, view));
            let status = upgrade::status(http).ok();
            findings.extend(status.as_ref().and_then(pending_upgrade));
            findings.extend(upgrade_steps::check(&config, http, view, status.as_ref()));
            findings.extend(security::check(&config, http));
        }
        (_, Some(Err(error))) if is_running => {
            findings.push(Finding {
                what: "cluster".to_owned(),
                verdict: Verdict::Warning,
                found: format!("not checked, nor are its upgrade steps: {error:#}"),
            });
        }
        _ => {
            let place = http.map_or_else(|| "this machine".to_owned(), |http| http.to_string());
            let mut finding = Finding {
                what: "cluster".to_owned(),
                verdict: if expects_node { Verdict::Warning } else { Verdict::Ok },
                found: format!("not checked: no node responds at {place}"),
            };
            if config.data_dir.join("directory.json").exists() {
                finding.verdict = Verdict::Warning;
                finding.found +=
                    "; the data directory belongs to an existing node: start it, or point --http at another node";
            }
            findings.push(finding);
        }
    }
    // A failed check takes precedence over a closed standard output.
    let shown = arguments.output.show(&findings, || {
        let mut table = table(["", "what", "found"]);
        for finding in &findings {
            let mark = match finding.verdict {
                Verdict::Ok => "ok",
                Verdict::Warning => "WARNING",
                Verdict::Failed => "FAILED",
            };
            table.add_row([mark, &finding.what, &finding.found].map(|cell| escape(cell).to_string()));
        }
        table.to_string()
    });
    match findings.iter().filter(|finding| finding.verdict == Verdict::Failed).count() {
        0 => shown,
        failed => bail!("{failed} of {} failed", counted(findings.len(), "check")),
    }
}

fn cluster_view(http: &HttpAddress) -> Result<ClusterView> {
    Ok(http.get::<ClusterStatus>("/admin/v1/cluster")?.body.view)
}

fn has_responded(view: &Result<ClusterView>) -> bool {
    view.as_ref().err().is_none_or(is_access_problem)
}

/// Whether a node has responded, but the login or the TLS handshake has failed.
fn is_access_problem(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(ureq::Error::Io(error)) if error.kind() == io::ErrorKind::InvalidData)
        || error.downcast_ref::<Refusal>().is_some_and(|refusal| matches!(refusal.status.as_u16(), 401 | 403))
}

fn open_files(most: Option<u64>) -> Finding {
    let (verdict, found) = match most {
        Some(most) if most < OPEN_FILES_MIN => (
            Verdict::Warning,
            format!("the limit is {most}: raise the hard limit (`ulimit -Hn`) to {OPEN_FILES_MIN} or more"),
        ),
        Some(most) => (Verdict::Ok, format!("the limit is {most}")),
        None => (Verdict::Ok, "unlimited".to_owned()),
    };
    Finding { what: "open files".to_owned(), verdict, found }
}

fn free_space(data: &Path) -> Finding {
    let what = "disk space".to_owned();
    let directory = existing(data);
    let space = match FileSystemSpace::of(directory) {
        Ok(space) => space,
        Err(error) => {
            return Finding { what, verdict: Verdict::Failed, found: format!("{}: {error}", directory.display()) };
        }
    };
    let gib = |bytes: u64| format!("{:.1} GiB", bytes as f64 / f64::from(1 << 30));
    let found = format!("{} of {} are free for {}", gib(space.available), gib(space.total), data.display());
    let verdict = if space.available < FREE_BYTES_MIN { Verdict::Warning } else { Verdict::Ok };
    Finding { what, verdict, found }
}

/// The directory, or the nearest above it that exists.
fn existing(path: &Path) -> &Path {
    path.ancestors().find(|path| path.exists()).filter(|path| !path.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn syncs(data_dir: &Path) -> Finding {
    let what = "synced writes".to_owned();
    let directory = existing(data_dir);
    let mut times = match time_syncs(&directory.join(format!("rookery-doctor-{}", std::process::id()))) {
        Ok(times) => times,
        Err(error) => {
            let found = format!("cannot write to {}: {error}", directory.display());
            return Finding { what, verdict: Verdict::Failed, found };
        }
    };
    times.sort_unstable();
    let (median, worst) = (times[times.len() / 2], times[times.len() - 1]);
    let ms = |time: Duration| format!("{:.1} ms", time.as_secs_f64() * 1000.0);
    let found = format!("fsync latency: median {}, maximum {}", ms(median), ms(worst));
    let (verdict, found) = match () {
        () if worst >= SYNC_HANGS => {
            (Verdict::Failed, format!("{found}; such stalls can make a broker lose partition leadership"))
        }
        () if median >= SYNC_SLOW => (
            Verdict::Warning,
            format!("{found}; this adds to produce latency, so consider a disk with power-loss protection"),
        ),
        () => (Verdict::Ok, found),
    };
    Finding { what, verdict, found }
}

fn time_syncs(path: &Path) -> io::Result<Vec<Duration>> {
    let measured = (|| {
        let mut file = File::create_new(path)?;
        let once = |_| {
            let began = Instant::now();
            file.write_all(&[7; SYNC_BYTES])?;
            file.sync_data()?;
            Ok(began.elapsed())
        };
        (0..SYNCS).map(once).collect()
    })();
    let _ = fs::remove_file(path);
    measured
}

fn ports(config: &ServerConfig) -> Finding {
    let (registry, metrics) = (config.schema_registry_listener(), config.metrics_listener());
    let mut addresses = vec![("peer.listener", &config.peer_bind)];
    addresses.extend(config.listeners.iter().map(|listener| ("listeners", &listener.bind)));
    addresses.extend(config.http.iter().map(|address| ("http.listener", address)));
    addresses.extend(registry.iter().map(|address| ("schema.registry.listener", address)));
    addresses.extend(metrics.iter().map(|address| ("metrics.listener", address)));
    let failure = |(setting, address): &(&str, &HostPort)| {
        let error = TcpListener::bind(address.bind_address()).err()?;
        Some(format!("{setting} {address}: {error}"))
    };
    let mut failures: Vec<String> = addresses.iter().filter_map(failure).collect();
    if let Err(error) = UdpSocket::bind(config.peer_bind.bind_address()) {
        failures.push(format!("peer.listener {} (UDP, gossip): {error}", config.peer_bind));
    }
    match failures.is_empty() {
        true => {
            Finding { what: "ports".to_owned(), verdict: Verdict::Ok, found: format!("{} are free", addresses.len()) }
        }
        false => Finding { what: "ports".to_owned(), verdict: Verdict::Failed, found: failures.join("; ") },
    }
}

/// A lower bound on how far each node's clock is ahead of this machine's, in milliseconds. Queries
/// the node at `http`, and other nodes whose admin API has the same port.
fn query_clocks(http: &HttpAddress, view: &ClusterView) -> Vec<(HttpAddress, i64)> {
    let peers = view.brokers.iter().filter_map(|broker| HostPort::parse(&broker.peer_address));
    let hosts: BTreeSet<String> = peers.map(|peer| peer.host).collect();
    let others = hosts.iter().map(|host| http.on(host)).filter(|other| other.to_string() != http.to_string());
    let query = |node: HttpAddress| {
        thread::spawn(move || {
            let ahead_ms = node.clock_ahead_ms().ok()?;
            Some((node, ahead_ms))
        })
    };
    // In parallel, because an unreachable node takes the whole timeout.
    let queries: Vec<_> = [http.clone()].into_iter().chain(others).take(CLOCKS_MAX).map(query).collect();
    queries.into_iter().filter_map(|handle| handle.join().ok()?).collect()
}

fn clocks(ahead_ms: &[(HttpAddress, i64)]) -> Finding {
    let (in_sync, wrong): (Vec<_>, Vec<_>) =
        ahead_ms.iter().partition(|(_, ahead_ms)| ahead_ms.unsigned_abs() <= CLOCK_AHEAD_MS_MAX);
    let describe = |(node, ahead_ms): &(HttpAddress, i64)| {
        let way = if *ahead_ms > 0 { "ahead" } else { "behind" };
        format!("{node} is {:.1} s {way}", ahead_ms.unsigned_abs() as f64 / 1000.0)
    };
    let (verdict, found) = match () {
        () if !wrong.is_empty() => {
            let wrong = wrong.into_iter().map(describe).collect::<Vec<_>>().join(", ");
            (
                Verdict::Warning,
                format!("{wrong}: record timestamps and retention depend on these clocks; synchronize them with NTP"),
            )
        }
        () if in_sync.is_empty() => (Verdict::Ok, "not compared: no node reported its time".to_owned()),
        () => {
            let nodes = in_sync.into_iter().map(|(node, _)| node.to_string()).collect::<Vec<_>>().join(", ");
            (Verdict::Ok, format!("in sync with {nodes}"))
        }
    };
    Finding { what: "clock".to_owned(), verdict, found }
}

fn health(http: &HttpAddress, view: &ClusterView) -> Vec<Finding> {
    let error = match cluster_health(http) {
        Ok(health) => return health.checks.into_iter().map(Finding::from).collect(),
        Err(error) => error,
    };
    let found = match Failure::of(&error) {
        Failure::Unknown => format!("not checked: the node at {http} runs an older version"),
        _ => format!("not checked: {error:#}"),
    };
    let unchecked = Finding { what: "fault tolerance".to_owned(), verdict: Verdict::Warning, found };
    cluster(view).into_iter().chain([unchecked]).collect()
}

/// Reports an upgrade that is not finalized. It is only a warning: an operator may postpone
/// finalization to be able to roll back.
fn pending_upgrade(status: &UpgradeStatus) -> Option<Finding> {
    let found = (status.state != UpgradeState::Finalized).then(|| upgrade::describe(status))?;
    Some(Finding { what: "upgrade".to_owned(), verdict: Verdict::Warning, found })
}

/// The checks that are possible against a node without `/admin/v1/health`.
fn cluster(view: &ClusterView) -> Vec<Finding> {
    let voters = &view.quorum.voter_states;
    let missing_voters = joined(voters.iter().filter(|voter| voter.state != "votes").map(|voter| voter.node_id), ", ");
    let (verdict, found) = match view.quorum.has_majority {
        _ if voters.is_empty() => (Verdict::Warning, "unknown to this node: point --http at a controller".to_owned()),
        Some(false) => (Verdict::Failed, format!("no majority; start the missing voters: {missing_voters}")),
        _ if !missing_voters.is_empty() => {
            (Verdict::Warning, format!("majority available; missing voters: {missing_voters}"))
        }
        _ => (Verdict::Ok, "all voters are up".to_owned()),
    };
    let voters = Finding { what: "voters".to_owned(), verdict, found };
    let PartitionSummary { total, offline, under_replicated: few, .. } = view.partitions;
    let (verdict, found) = match (offline, few) {
        (0, 0) => (Verdict::Ok, format!("all {total} are in sync")),
        (0, few) => (Verdict::Warning, format!("{few} of {total} are under-replicated: `rookery cluster` lists them")),
        _ => (Verdict::Failed, format!("{offline} of {total} have no leader: `rookery why partition` shows the cause")),
    };
    vec![voters, Finding { what: "partitions".to_owned(), verdict, found }]
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use rookery_api::{QuorumSummary, VoterSummary};

    #[derive(Parser)]
    struct CommandLine {
        #[command(flatten)]
        doctor: DoctorArguments,
    }

    /// The node that `--http` names by a URL, and whether the flag sets `http.listener` instead.
    fn http_flag(value: &str) -> Result<(Option<String>, bool)> {
        let mut arguments = CommandLine::try_parse_from(["doctor", "--http", value])?.doctor;
        let node = take_node_url(&mut arguments)?;
        Ok((node.map(|node| node.to_string()), arguments.server.names_http()))
    }

    #[test]
    fn the_http_flag_takes_a_url_or_a_listener() {
        assert_eq!(http_flag("n1:8090").unwrap(), (None, true));
        assert_eq!(http_flag("http://n1:8090/").unwrap(), (Some("http://n1:8090".to_owned()), false));
        assert_eq!(http_flag("https://n1:8090").unwrap(), (Some("https://n1:8090".to_owned()), false));
        assert!(http_flag("ftp://n1:8090").unwrap_err().is::<WrongUsage>());
    }

    #[test]
    fn a_disk_that_cannot_be_written_is_told_and_nothing_is_left_on_one_that_can() {
        let directory = tempfile::tempdir().unwrap();
        let finding = syncs(&directory.path().join("not/there/yet"));
        assert!(finding.found.starts_with("fsync latency: median"), "{finding:?}");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
        assert_eq!(syncs(Path::new("/proc")).verdict, Verdict::Failed);
    }

    #[test]
    fn a_cluster_in_trouble_fails() {
        let view = |majority: bool, offline: usize| {
            let voters = [(1, "votes"), (2, "unreachable")].map(|(node_id, state)| VoterSummary { node_id, state });
            let quorum =
                QuorumSummary { has_majority: Some(majority), voter_states: voters.into(), ..Default::default() };
            let partitions = PartitionSummary { total: 9, offline, under_replicated: offline, ..Default::default() };
            ClusterView { quorum, partitions, ..Default::default() }
        };
        let verdicts = |view| cluster(&view).iter().map(|finding| finding.verdict).collect::<Vec<_>>();
        assert_eq!(verdicts(view(true, 0)), [Verdict::Warning, Verdict::Ok]);
        assert_eq!(verdicts(view(false, 3)), [Verdict::Failed, Verdict::Failed]);
    }

    #[test]
    fn a_clock_that_is_wrong_is_told_with_its_node() {
        let clock = |node: &str, ahead_ms: i64| (HttpAddress::new(node, &Default::default()), ahead_ms);
        let queries = [clock("n1:8090", -1_000), clock("n2:8090", 0), clock("n3:8090", -90_500)];
        let finding = clocks(&queries);
        assert!(finding.verdict == Verdict::Warning, "{finding:?}");
        assert!(finding.found.starts_with("http://n3:8090 is 90.5 s behind: "), "{finding:?}");
        assert_eq!([clocks(&queries[..2]).verdict, clocks(&[]).verdict], [Verdict::Ok; 2]);
    }

    #[test]
    fn few_open_files_are_worth_a_warning() {
        assert_eq!(
            [Some(1024), Some(1 << 20), None].map(|most| open_files(most).verdict),
            [Verdict::Warning, Verdict::Ok, Verdict::Ok]
        );
    }
}
