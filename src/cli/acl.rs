//! `rookery acl`: manages ACLs over the Kafka protocol, and explains decisions over HTTP.

use super::client::KafkaClient;
use super::confirm::{Confirm, abridged};
use super::dual_address::DualAddress;
use super::exit::WrongUsage;
use super::http::HttpAddress;
use super::output::{OutputArgument, counted, say, table};
use super::preview::confirm_access;
use super::tries::NotThere;
use super::{ClusterAddress, block_on};
use anyhow::{Result, ensure};
use clap::{Args, Subcommand};
use rookery_api::{AccessDecision, AclBinding, ProposedAccess};
use rookery_base::text::escape;
use rookery_client::acls::{self, Filter, OPERATIONS};
use rookery_client::{ClientError, unmatchable};
use rookery_raft::controller::security_control::CLUSTER_RESOURCE_NAME;
use std::net::IpAddr;

/// ACLs in one DeleteAcls request.
const DELETIONS_MAX: usize = 500;

/// Grant, deny, list and check access
#[derive(Args)]
#[command(after_help = "\
A deny takes precedence over every allow. Allowing read, write, delete or alter also allows describe.

  rookery acl allow alice write --topic orders
  rookery acl allow billing read --topic orders --group billing
  rookery acl allow Group:ops read --topic '*'     see `rookery user add-group`
  rookery acl allow team-a all --topic team-a. --prefixed
  rookery acl check alice read --topic orders      show the decision and the ACL that makes it
  rookery acl delete --principal alice")]
pub struct AclArguments {
    #[command(subcommand)]
    command: AclCommand,
    #[command(flatten)]
    output: OutputArgument,
    #[command(flatten)]
    address: DualAddress,
}

#[derive(Subcommand)]
enum AclCommand {
    /// Allow operations on resources
    Allow(NewAcls),
    /// Deny operations on resources
    Deny {
        #[command(flatten)]
        new: NewAcls,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// List ACLs; for a resource, also the prefixed and wildcard ACLs that cover it
    List(Selection),
    /// Delete the ACLs that match; a resource selects only the ACLs with exactly that name
    Delete {
        #[command(flatten)]
        selection: Selection,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Show whether a principal may perform an operation, and why; exits with 1 if not
    Check(Attempt),
}

#[derive(Args)]
struct NewAcls {
    /// NAME, User:NAME or Group:NAME; `*` is everyone
    #[arg(value_parser = principal)]
    principal: String,
    /// Such as read, write, create, delete, alter, describe, alter-configs or all; comma-separated
    #[arg(required = true, value_delimiter = ',', value_parser = operation)]
    operations: Vec<String>,
    #[command(flatten)]
    resources: Resources,
    /// Apply to every resource whose name starts with the given one
    #[arg(long, conflicts_with = "cluster")]
    prefixed: bool,
    /// Client IP address or CIDR range
    #[arg(long, default_value = "*")]
    host: String,
}

#[derive(Args)]
struct Selection {
    /// NAME, User:NAME or Group:NAME
    #[arg(long, value_parser = principal)]
    principal: Option<String>,
    /// Such as read
    #[arg(long, value_parser = operation)]
    operation: Option<String>,
    /// Only allows, or only denies
    #[arg(long, value_parser = ["allow", "deny"], ignore_case = true)]
    permission: Option<String>,
    #[command(flatten)]
    resources: Resources,
    /// Only prefixed ACLs
    #[arg(long)]
    prefixed: bool,
    /// The host as the ACL names it
    #[arg(long)]
    host: Option<String>,
}

#[derive(Args)]
struct Attempt {
    /// NAME, User:NAME or Group:NAME
    #[arg(value_parser = principal)]
    principal: String,
    /// Such as read
    #[arg(value_parser = operation)]
    operation: String,
    #[command(flatten)]
    resources: Resources,
    /// The client's IP address [default: that of this command]
    #[arg(long)]
    host: Option<IpAddr>,
    /// A group that the user's token claims; its stored groups always count
    #[arg(long, value_name = "GROUP")]
    member_of: Vec<String>,
}

#[derive(Args)]
struct Resources {
    /// A topic; `*` is all topics
    #[arg(long, value_name = "NAME")]
    topic: Vec<String>,
    /// A group of any type
    #[arg(long, value_name = "ID")]
    group: Vec<String>,
    /// A transactional id
    #[arg(long, value_name = "ID")]
    transactional_id: Vec<String>,
    /// A delegation token
    #[arg(long, value_name = "ID")]
    delegation_token: Vec<String>,
    /// An owner of delegation tokens, such as User:alice
    #[arg(long, value_name = "PRINCIPAL")]
    user_principal: Vec<String>,
    /// The cluster
    #[arg(long)]
    cluster: bool,
}

impl Resources {
    /// Each resource's type and name.
    fn all(&self) -> Vec<(&'static str, &str)> {
        let named = [
            ("TOPIC", &self.topic),
            ("GROUP", &self.group),
            ("TRANSACTIONAL_ID", &self.transactional_id),
            ("DELEGATION_TOKEN", &self.delegation_token),
            ("USER", &self.user_principal),
        ];
        let named = named.into_iter().flat_map(|(kind, names)| names.iter().map(move |name| (kind, name.as_str())));
        named.chain(self.cluster.then_some(("CLUSTER", CLUSTER_RESOURCE_NAME))).collect()
    }
}

/// Accepts `alice` for `User:alice`. Any type passes, so that every stored ACL can be selected.
fn principal(text: &str) -> Result<String, &'static str> {
    match text {
        "" => Err("expected NAME or User:NAME, or Group:NAME"),
        _ if text.contains(':') => Ok(text.to_owned()),
        _ => Ok(format!("User:{text}")),
    }
}

fn operation(text: &str) -> Result<String, ClientError> {
    OPERATIONS.concrete_id(text).map(|id| OPERATIONS.name(id))
}

pub fn run(AclArguments { command, output, address }: AclArguments) -> Result<()> {
    let acls = match command {
        AclCommand::Check(attempt) => return check(attempt, &address.http, output),
        AclCommand::Allow(new) => block_on(create(address.kafka()?, bindings(&new, "ALLOW")?, None)),
        AclCommand::Deny { new, confirm } => block_on(create(address.kafka()?, bindings(&new, "DENY")?, Some(confirm))),
        AclCommand::List(selection) => block_on(find(&mut address.kafka()?.client(), &selection, "MATCH")),
        AclCommand::Delete { selection, confirm } => {
            return output.show_json(&block_on(delete(address.kafka()?, &selection, confirm))?);
        }
    }?;
    output.show(&acls, || {
        let mut table = table(["permission", "principal", "operation", "type", "pattern", "resource", "host"]);
        table.add_rows(acls.iter().map(cells)).to_string()
    })
}

fn cells(acl: &AclBinding) -> [String; 7] {
    let AclBinding { resource_type, resource_name, pattern_type, principal, host, operation, permission } = acl;
    [permission, principal, operation, resource_type, pattern_type, resource_name, host]
        .map(|cell| escape(cell).into_owned())
}

fn bindings(new: &NewAcls, permission: &str) -> Result<Vec<AclBinding>> {
    let mut created = Vec::new();
    for (kind, name) in new.resources.all() {
        created.extend(new.operations.iter().map(|operation| AclBinding {
            resource_type: kind.to_owned(),
            resource_name: name.to_owned(),
            pattern_type: if new.prefixed { "PREFIXED" } else { "LITERAL" }.to_owned(),
            principal: new.principal.clone(),
            host: new.host.clone(),
            operation: operation.clone(),
            permission: permission.to_owned(),
        }));
    }
    ensure!(!created.is_empty(), WrongUsage("name a resource, such as --topic NAME or --cluster".to_owned()));
    Ok(created)
}

/// Fails if one of the ACLs is new and can match nothing, so that none of them is created.
async fn check_matchable(cluster: &ClusterAddress, created: &[AclBinding]) -> Result<()> {
    for acl in created {
        let Err(why) = unmatchable::check_acl(acl) else { continue };
        // One attempt, so that a mistake is reported without a cluster too.
        let response = cluster.clone().client().send_to_any(&acls::describe(Filter::exact(acl))?).await;
        let is_stored = response.is_ok_and(|response| acls::described(&response).is_ok_and(|found| !found.is_empty()));
        let is_glob = acl.resource_name.ends_with('*') && acl.resource_name != "*" && acl.pattern_type != "PREFIXED";
        let hint = if is_glob { " (--prefixed)" } else { "" };
        ensure!(is_stored, WrongUsage(format!("{why}{hint}")));
    }
    Ok(())
}

/// `confirm` is set for ACLs that can lock the caller out.
async fn create(
    cluster: ClusterAddress,
    created: Vec<AclBinding>,
    confirm: Option<Confirm>,
) -> Result<Vec<AclBinding>> {
    check_matchable(&cluster, &created).await?;
    if let Some(confirm) = confirm.filter(|_| created.iter().any(|acl| acl.resource_type == "CLUSTER")) {
        let access = ProposedAccess { create_acls: created.clone(), ..Default::default() };
        confirm_access(&cluster, access, confirm).await?;
    }
    let mut client = cluster.client();
    let request = acls::create(&created)?;
    client.patiently(async |client| Ok(acls::created(&client.send_to_any(&request).await?)?)).await?;
    Ok(created)
}

/// The ACLs that match the selection. `pattern` is how a resource name matches without
/// `--prefixed`.
async fn find(client: &mut KafkaClient, selection: &Selection, pattern: &str) -> Result<Vec<AclBinding>> {
    let mut resources: Vec<_> = selection.resources.all().into_iter().map(Some).collect();
    if resources.is_empty() {
        resources.push(None);
    }
    let mut found = Vec::new();
    for resource in resources {
        let (resource_type, resource_name) = resource.unzip();
        let request = acls::describe(Filter {
            resource_type,
            resource_name,
            pattern_type: if selection.prefixed { Some("PREFIXED") } else { resource.and(Some(pattern)) },
            principal: selection.principal.as_deref(),
            host: selection.host.as_deref(),
            operation: selection.operation.as_deref(),
            permission: selection.permission.as_deref(),
        })?;
        found
            .extend(client.patiently(async |client| Ok(acls::described(&client.send_to_any(&request).await?)?)).await?);
    }
    found.sort_unstable();
    found.dedup();
    Ok(found)
}

/// Deletes exactly the ACLs that the user has confirmed.
async fn delete(cluster: ClusterAddress, selection: &Selection, confirm: Confirm) -> Result<Vec<AclBinding>> {
    let mut client = cluster.clone().client();
    let is_narrowed = selection.principal.is_some() || !selection.resources.all().is_empty();
    ensure!(is_narrowed, WrongUsage("name a --principal or a resource, such as --topic NAME".to_owned()));
    let found = find(&mut client, selection, "LITERAL").await?;
    ensure!(!found.is_empty(), NotThere("no ACL matches: see `rookery acl list`".to_owned()));
    let losses = abridged(found.iter().map(|acl| format!("deleting {}", cells(acl).join(" "))));
    confirm.ask_on_terminal(losses, &format!("Delete {}?", counted(found.len(), "ACL")))?;
    let on_cluster = found.iter().filter(|acl| acl.resource_type == "CLUSTER");
    let access = ProposedAccess { delete_acls: on_cluster.cloned().collect(), ..Default::default() };
    if !access.delete_acls.is_empty() {
        confirm_access(&cluster, access, confirm).await?;
    }
    // Deny entries go last, so that a refused request leaves no user with more access.
    let mut ordered = found.clone();
    ordered.sort_by_key(|acl| acl.permission != "ALLOW");
    for (number, part) in ordered.chunks(DELETIONS_MAX).enumerate() {
        let request = acls::delete(part.iter().map(Filter::exact))?;
        let result = client.patiently(async |client| Ok(acls::deleted(client.send_to_any(&request).await?)?)).await;
        if result.is_err() && number > 0 {
            say(format!("the first {} of {} ACLs are deleted", number * DELETIONS_MAX, found.len()));
        }
        result?;
    }
    Ok(found)
}

fn check(attempt: Attempt, http: &HttpAddress, output: OutputArgument) -> Result<()> {
    let [(kind, name)] = attempt.resources.all()[..] else {
        return Err(WrongUsage("name one resource, such as --topic NAME or --cluster".to_owned()).into());
    };
    let mut parameters = vec![
        ("principal", attempt.principal),
        ("operation", attempt.operation),
        ("resource_type", kind.to_owned()),
        ("resource_name", name.to_owned()),
    ];
    parameters.extend(attempt.host.map(|host| ("host", host.to_string())));
    let groups: Vec<_> = attempt.member_of.iter().map(|name| name.strip_prefix("Group:").unwrap_or(name)).collect();
    parameters.extend((!groups.is_empty()).then(|| ("groups", groups.join(";"))));
    let decision = http.get_with::<AccessDecision>("/admin/v1/acls/check", &parameters)?;
    if !decision.enforced {
        say("warning: this node only logs denials (authorizer.mode=log)");
    }
    let result = if decision.allowed { "allowed" } else { "denied" };
    // A closed pipe must not turn a denial into success.
    let shown = output.show(&decision, || format!("{result} from {}: {}", decision.host, escape(&decision.reason)));
    ensure!(decision.allowed, "the operation is denied");
    shown
}
