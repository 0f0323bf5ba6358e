//! `rookery audit`: lists and verifies the audit logs.

use super::exit::WrongUsage;
use super::http::{CHANGE_MAX, HttpAddress};
use super::output::{OutputArgument, say, table};
use anyhow::{Context, Result, ensure};
use clap::{Args, Subcommand};
use rookery_api::{AuditPage, AuditVerification, ListedAuditEntry, VerifiedAuditLog};
use rookery_base::text::escape;
use rookery_security::audit::{AuditReport, verify_directory};
use rookery_security::secret::ClusterSecret;
use serde_json::json;
use std::path::{Path, PathBuf};

const PAGE_MAX: usize = 1000;

/// List logins, denials and administrative changes, and check their log for tampering
#[derive(Args)]
#[command(after_help = "\
A node keeps an audit log if it has a cluster secret.

  rookery audit list --kind change --resource Topic:orders
  rookery audit list --outcome failure --principal User:alice
  rookery audit verify")]
pub struct AuditArguments {
    #[command(subcommand)]
    command: AuditCommand,
    #[command(flatten)]
    output: OutputArgument,
    #[command(flatten)]
    address: HttpAddress,
}

#[derive(Subcommand)]
enum AuditCommand {
    /// List the latest entries of all nodes, newest first
    List(ListArguments),
    /// Check that no entry was changed or removed; exits with 1 unless every log is intact
    Verify(VerifyArguments),
}

#[derive(Args)]
struct ListArguments {
    /// Only this node's entries
    #[arg(long, value_name = "ID")]
    node: Option<i32>,
    /// Only this kind
    #[arg(long, value_parser = ["login", "denial", "access", "change", "log"])]
    kind: Option<String>,
    /// Only this outcome
    #[arg(long, value_parser = ["success", "failure", "partial", "unknown", "denied", "would_deny"])]
    outcome: Option<String>,
    /// Only this principal, such as alice, User:alice or Group:ops; filters ignore case
    #[arg(long)]
    principal: Option<String>,
    /// Only resources that contain this text
    #[arg(long, value_name = "TEXT")]
    resource: Option<String>,
    /// Only entries with this text in any field, such as the name of a group of users
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// The maximum number of entries
    #[arg(long, default_value_t = 50)]
    limit: usize,
}

#[derive(Args)]
struct VerifyArguments {
    /// Only this node's log
    #[arg(long, value_name = "ID", conflicts_with = "dir")]
    node: Option<i32>,
    /// Check the audit files in this directory, without a cluster; this cannot detect a removed end
    #[arg(long, requires = "secret_file")]
    dir: Option<PathBuf>,
    /// The cluster secret for --dir; repeat it to add earlier secrets
    #[arg(long, value_name = "FILE", requires = "dir")]
    secret_file: Vec<PathBuf>,
}

pub fn run(arguments: AuditArguments) -> Result<()> {
    let AuditArguments { command, output, address } = arguments;
    match command {
        AuditCommand::List(arguments) => list(&arguments, &address, output),
        AuditCommand::Verify(arguments) => verify(&arguments, &address, output),
    }
}

fn list(arguments: &ListArguments, address: &HttpAddress, output: OutputArgument) -> Result<()> {
    let mut all = AuditPage::default();
    loop {
        let parameters = [
            ("node", arguments.node.map(|node| node.to_string())),
            ("kind", arguments.kind.clone()),
            ("outcome", arguments.outcome.clone()),
            ("principal", arguments.principal.clone()),
            ("resource", arguments.resource.clone()),
            ("search", arguments.search.clone()),
            ("after", all.next.take()),
            ("limit", Some((arguments.limit - all.entries.len()).min(PAGE_MAX).to_string())),
        ];
        let parameters: Vec<_> = parameters.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
        let page: AuditPage = address.get_with("/admin/v1/audit", &parameters)?.body;
        all.entries.extend(page.entries);
        all.unavailable.extend(page.unavailable);
        all.next = page.next;
        if all.next.is_none() || all.entries.len() >= arguments.limit {
            break;
        }
    }
    all.unavailable.sort_by_key(|log| log.node);
    all.unavailable.dedup_by_key(|log| log.node);
    all.unavailable.iter().for_each(|log| say(format!("node {} is not included: {}", log.node, log.error)));
    output.show(&all, || {
        let mut rows = table(["TIME", "NODE", "KIND", "OUTCOME", "PRINCIPAL", "ADDRESS", "ACTION", "DETAILS"]);
        rows.add_rows(all.entries.iter().map(row)).to_string()
    })
}

fn row(entry: &ListedAuditEntry) -> [String; 8] {
    let repeats = if entry.count > 1 { format!("({} times)", entry.count) } else { String::new() };
    let group = if entry.group.is_empty() { String::new() } else { format!("as a member of {}", entry.group) };
    let details = [&entry.resource, &entry.detail, &group, &entry.error, &repeats].map(String::as_str);
    let details = details.into_iter().filter(|text| !text.is_empty()).collect::<Vec<_>>().join(" ");
    let node = entry.node.to_string();
    [&entry.time, &node, &entry.kind, &entry.outcome, &entry.principal, &entry.address, &entry.action, &details]
        .map(|text| escape(text).into_owned())
}

fn verify(arguments: &VerifyArguments, address: &HttpAddress, output: OutputArgument) -> Result<()> {
    let result = match &arguments.dir {
        Some(directory) => AuditVerification::new(vec![verify_files(directory, &arguments.secret_file)?], Vec::new()),
        None => {
            let query = arguments.node.map(|node| format!("?node={node}")).unwrap_or_default();
            serde_json::from_value(address.post(&format!("/admin/v1/audit/verify{query}"), &json!({}), CHANGE_MAX)?)?
        }
    };
    let shown = output.show(&result, || {
        let unavailable = result.unavailable.iter().map(|log| format!("node {}: not checked: {}", log.node, log.error));
        result.logs.iter().map(describe).chain(unavailable).collect::<Vec<_>>().join("\n")
    });
    // A closed pipe must not turn a failure into success.
    ensure!(result.logs.iter().all(|log| log.problems.is_empty()), "the audit log was tampered with or is damaged");
    ensure!(result.intact, "not every audit log could be checked");
    shown
}

fn verify_files(directory: &Path, secret_files: &[PathBuf]) -> Result<VerifiedAuditLog> {
    let load = |path: &PathBuf| ClusterSecret::load(path).map_err(|why| WrongUsage(format!("--secret-file: {why}")));
    let secrets = secret_files.iter().map(load).collect::<Result<Vec<_>, _>>()?;
    let report = verify_directory(directory, &secrets, &[]);
    let AuditReport { node, first_sequence, last_sequence, problems } =
        report.with_context(|| format!("cannot read {}", directory.display()))?;
    Ok(VerifiedAuditLog { node, first_sequence, last_sequence, anchored_sequence: None, problems })
}

/// The result for one log. Its anchor is the last entry that the cluster's metadata knows.
fn describe(log: &VerifiedAuditLog) -> String {
    let node = log.node.map_or("unknown node".to_owned(), |node| format!("node {node}"));
    if !log.problems.is_empty() {
        return format!("{node}: NOT INTACT\n  {}", log.problems.join("\n  "));
    }
    let anchor = match log.anchored_sequence {
        Some(sequence) => format!("anchored at {sequence}"),
        None => "not compared with an anchor, so later entries may have been removed".to_owned(),
    };
    let [first, last] = [log.first_sequence, log.last_sequence].map(Option::unwrap_or_default);
    format!("{node}: entries {first} to {last} are intact; {anchor}")
}
