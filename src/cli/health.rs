//! `rookery health`: the readiness of a node, or the health of the whole cluster.

use super::confirm::abridged;
use super::exit::{Failure, WrongUsage};
use super::http::{HttpAddress, HttpAddresses};
use super::output::{OutputArgument, say, table};
use anyhow::{Context, Result, bail};
use clap::{Args, ValueEnum};
use rookery_api::{ClusterHealth, Health, HealthStatus};
use rookery_base::findings::Severity;
use rookery_base::text::escape;
use serde::Deserialize;

/// Check whether a node is ready or, with --cluster, whether the cluster is healthy
#[derive(Args)]
#[command(after_help = "\
Exits with 0 if the check passes, 1 if it fails, and 4 if the node does not respond. Warnings do not fail the check.

Without --cluster it checks one node, so it refuses a list in --bootstrap and ignores one in ROOKERY_BOOTSTRAP.

  rookery health
  rookery health --http n2:8090 --output json
  until rookery health 2>/dev/null; do sleep 1; done    wait until a node serves
  rookery health --in-sync                              for a readiness probe
  rookery health --cluster                              fails if a node is down or a replica is out of sync
  rookery health --cluster --fail-on at-risk            also if something would not survive the loss of a node")]
pub struct HealthArguments {
    /// Also require that the node's replicas have rejoined their ISRs since it started
    #[arg(long, conflicts_with = "cluster")]
    in_sync: bool,
    /// Check the quorum, all brokers and all partitions
    #[arg(long)]
    cluster: bool,
    /// Exit with 1 if the cluster has this status or a worse one
    #[arg(long, requires = "cluster", default_value = "degraded", value_name = "STATUS")]
    fail_on: FailOn,
    #[command(flatten)]
    output: OutputArgument,
    #[command(flatten)]
    addresses: HttpAddresses,
    /// Ignore ROOKERY_BOOTSTRAP, to check the node on this machine
    #[arg(long)]
    local: bool,
}

impl HealthArguments {
    /// The node to query. A list in ROOKERY_BOOTSTRAP names no single node, so a check of one node
    /// ignores it.
    fn address(&self) -> &HttpAddress {
        let HttpAddresses { usual, local } = &self.addresses;
        if self.local || (!self.cluster && usual.is_ambiguous()) { local } else { usual }
    }
}

#[derive(Clone, Copy, ValueEnum)]
enum FailOn {
    /// Something would not survive the loss of one node
    AtRisk,
    /// A node is down or a replica is out of sync
    Degraded,
    /// Some reads, writes or metadata changes fail
    Unavailable,
}

/// Runs `rookery health`.
pub fn show(arguments: &HealthArguments) -> Result<()> {
    if arguments.cluster {
        return show_cluster(arguments);
    }
    // Falling back to the next address would report another node as ready while this one is down.
    if arguments.address().is_ambiguous() {
        bail!(WrongUsage(
            "health checks one node, but there are several bootstrap addresses: pass one --bootstrap address, \
             --http or --cluster"
                .to_owned()
        ));
    }
    if !arguments.local && arguments.addresses.usual.is_ambiguous() {
        say(format!("ROOKERY_BOOTSTRAP names several nodes; checking {} instead", arguments.address()));
    }
    let path = if arguments.in_sync { "/health/in-sync" } else { "/health/ready" };
    let (is_ready, json) = arguments.address().status(path).map_err(explain_missing_route)?;
    // A refused request returns a problem document, whose status is the HTTP status code.
    let health = Health::deserialize(&json).unwrap_or_else(|_| Health::of(&json["status"].to_string()));
    arguments.output.show(&json, || health.status.clone())?;
    health.warnings.iter().for_each(say);
    if !is_ready {
        let reasons = health.reasons.join("; ");
        bail!("{}", if reasons.is_empty() { "the reasons need Describe on the cluster" } else { &reasons });
    }
    Ok(())
}

/// Requests the cluster's health from one node.
pub fn cluster_health(http: &HttpAddress) -> Result<ClusterHealth> {
    Ok(http.get("/admin/v1/health").context("cannot get the cluster's health")?.body)
}

fn explain_missing_route(error: anyhow::Error) -> anyhow::Error {
    match Failure::of(&error) {
        Failure::Unknown => error.context("the node lacks this check; it may run an older version"),
        _ => error,
    }
}

fn show_cluster(arguments: &HealthArguments) -> Result<()> {
    let health = cluster_health(arguments.address()).map_err(explain_missing_route)?;
    // A closed pipe (`| head -1`) must not turn a failed check into success.
    let shown = arguments.output.show(&health, || report(&health));
    let threshold = match arguments.fail_on {
        FailOn::AtRisk => HealthStatus::AtRisk,
        FailOn::Degraded => HealthStatus::Degraded,
        FailOn::Unavailable => HealthStatus::Unavailable,
    };
    if health.status >= threshold {
        bail!("the cluster is {}", label(health.status));
    }
    shown
}

fn report(health: &ClusterHealth) -> String {
    let mut table = table(["check", "status", "found"]);
    for check in &health.checks {
        table.add_row([&check.name, label(check.status), &check.found].map(|cell| escape(cell).to_string()));
        if let Some(repair) = &check.repair {
            table.add_row(["", "", &format!("to repair: {}", escape(repair))]);
        }
    }
    // No check quotes them, because they do not change the status.
    let notices =
        health.findings.iter().filter(|finding| finding.severity == Severity::Notice.as_str()).map(|notice| {
            escape(&format!("notice: on node {}, {}; {}", notice.node_id, notice.cause, notice.remedy)).into_owned()
        });
    format!("{}\n\n{table}\n\n{}", label(health.status), abridged(notices).join("\n"))
}

fn label(status: HealthStatus) -> &'static str {
    match status {
        HealthStatus::Healthy => "healthy",
        HealthStatus::AtRisk => "at risk",
        HealthStatus::Degraded => "degraded",
        HealthStatus::Unavailable => "unavailable",
    }
}
