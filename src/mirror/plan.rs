//! The dry run: what a new mirror would copy, and everything that would not carry over.
//!
//! Only a source that cannot be listed fails the dry run. Each other failed check is a *finding*:
//! an error or a notice in the plan.

use crate::context::MirrorContext;
use crate::coordinator::{bounded, listed, notice, problem};
use crate::error::{MirrorError, read_remedy};
use crate::groups;
use crate::remote::{OffsetKind, Remote};
use crate::sync::configs::{self, DesiredConfigs, Omissions, TOPICS_PER_READ};
use crate::sync::handover::Handover;
use crate::sync::hidden_schemas::HiddenSchemas;
use crate::sync::listing::{Listing, Presence, metadata_request, partition_count, topic_id};
use crate::sync::members::SourceGroups;
use crate::sync::{self, acls, quotas, topics};
use futures_util::future::{join, join_all, join4};
use rookery_api::{MirrorFinding, MirrorPlan, PlannedMirrorTopic};
use rookery_client::{IsolationLevel, users};
use rookery_coordinator::group::mirrored::{Selection, unmatched_patterns};
use rookery_protocol::batch::{BatchError, RecordBatchHeader};
use rookery_protocol::messages::{DescribeDelegationTokenRequest, MetadataRequest};
use rookery_raft::controller::capped_topics::default_factor;
use rookery_raft::controller::topic_rules;
use rookery_raft::ids::TopicPartition;
use rookery_raft::image::MetadataImage;
use rookery_raft::mirror::MirrorSpec;
use rookery_raft::record::AclOperation;
use rookery_raft::schemas::SCHEMAS_TOPIC;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// The time for reading the oldest batch of each topic.
const FORMAT_CHECK_TIME: Duration = Duration::from_secs(3);
/// The authorized operations of a broker that does not report them.
const OPERATIONS_UNKNOWN: i32 = i32::MIN;

/// Checks what a new mirror would copy. The `adopted` topics are expected to exist here.
pub async fn plan(
    ctx: &MirrorContext,
    mirror: &str,
    spec: &MirrorSpec,
    adopted: &[String],
    handover: &Handover,
) -> Result<MirrorPlan, MirrorError> {
    let selection = Selection::new(spec).map_err(MirrorError::invalid)?;
    let source = ctx.source(spec, None)?;
    let metadata = source.metadata(None).await?;
    let source_cluster_id = metadata.cluster_id.as_ref().map(ToString::to_string);
    let source_cluster_id =
        source_cluster_id.ok_or_else(|| MirrorError::Invalid("the source reports no cluster id".to_owned()))?;
    let listing = Listing::from(metadata);
    let image = ctx.image();
    let mut findings = Vec::new();
    let mut names: BTreeSet<String> = adopted.iter().cloned().collect();
    for name in listing.selected(&selection) {
        if let Some(cause) = topics::clash(&image, &name).filter(|_| !names.contains(&name)) {
            findings.push(problem("topic", name, cause));
        } else {
            names.insert(name);
        }
    }
    let names = Vec::from_iter(names);
    let (topics, broker_findings, (groups, group_findings), security) = join4(
        check_topics(ctx, &source, &listing, &names, &mut findings),
        check_brokers(&source, &listing),
        groups::plan(&ctx.group_memory, &source, &selection),
        check_security(ctx, mirror, &source, spec, handover),
    )
    .await;
    findings.extend(broker_findings.into_iter().chain(group_findings).chain(security.findings));
    findings.extend(check_layout(ctx, &listing, &names));
    findings.extend(HiddenSchemas::default().check(&image, &source, &listing, &selection).await);
    let visible = Vec::from_iter(listing.topics.keys().cloned());
    let selected = listing.selected(&selection);
    for pattern in unmatched_patterns(&spec.topics, &selected)
        .into_iter()
        .chain(unmatched_patterns(&spec.exclude_topics, &visible))
    {
        findings.push(notice("topic", pattern, "this pattern matches no topic that the mirror's user may describe"));
    }
    for pattern in unmatched_patterns(&spec.groups, &groups) {
        findings.push(notice("group", pattern, "this pattern matches no group that the mirror's user may describe"));
    }
    let findings = bounded(findings);
    let MirrorPlan { acls, quotas, users, .. } = security;
    Ok(MirrorPlan { source_cluster_id, topics, groups, acls, quotas, users, findings })
}

/// Whether the source enforces ACLs. Fails if that is unknown, or if the copy would be open to
/// clients that the source denies.
pub async fn copies_acls_by_default(ctx: &MirrorContext, spec: &MirrorSpec) -> Result<bool, MirrorError> {
    let source = ctx.source(spec, None)?;
    let cause = match acls::read(&source).await {
        Ok(None) => return Ok(false),
        Ok(Some(_)) => match ctx.image().cluster.authorizers().map(|(_, settings)| settings.allows_without_acl).min() {
            Some(false) => return Ok(true),
            Some(true) => {
                "this cluster has allow.everyone.if.no.acl.found: pass --acls if the source has it too".into()
            }
            None => "this cluster enforces none: set authorizer.class.name".into(),
        },
        Err(MirrorError::Invalid(why)) if why == acls::MAY_NOT_DESCRIBE => why,
        Err(error) => return Err(error),
    };
    Err(MirrorError::Invalid(format!(
        "the source enforces ACLs, which may not protect the copy ({cause}); fix that, or pass --acls=false to protect \
         the copy yourself"
    )))
}

/// Reports the source's unreachable brokers. That includes the advertised addresses that
/// `mirror.sources` forbids, which are not contacted.
async fn check_brokers(source: &Remote, listing: &Listing) -> Vec<MirrorFinding> {
    let requests: Vec<_> = listing.brokers.iter().map(|id| source.version::<MetadataRequest>(Some(*id))).collect();
    let results = join_all(requests).await.into_iter().zip(&listing.brokers);
    results.filter_map(|(result, id)| Some(problem("source", format!("broker {id}"), result.err()?))).collect()
}

/// The replication factor of the topics that a mirror creates.
fn replication_factor(ctx: &MirrorContext, image: &MetadataImage) -> usize {
    default_factor(image, ctx.config.topics.replication_factor)
}

/// Predicts whether a rule for topics would refuse the copy.
fn check_rules(ctx: &MirrorContext, listing: &Listing, name: &str, desired: &DesiredConfigs) -> Option<MirrorFinding> {
    let image = ctx.image();
    let partitions = listing.topics.get(name).filter(|_| image.topics.id_of(name).is_none())?.partitions.len();
    let replicas = replication_factor(ctx, &image);
    let refusal = topic_rules::check_new_topic(&image, name, partitions, replicas, &desired.initial()).err()?;
    Some(problem("topic", name, refusal))
}

fn check_layout(ctx: &MirrorContext, listing: &Listing, names: &[String]) -> Vec<MirrorFinding> {
    let image = ctx.image();
    let factor = replication_factor(ctx, &image);
    let mut weaker = Vec::new();
    let mut without_id = Vec::new();
    for name in names {
        let Some(topic) = listing.topics.get(name) else { continue };
        let is_new = image.topics.id_of(name).is_none();
        if is_new && topic.partitions.iter().any(|partition| partition.replica_nodes.len() > factor) {
            weaker.push(name.clone());
        }
        if topic_id(topic).is_none() {
            without_id.push(name.clone());
        }
    }
    let checks = [
        (weaker, format!("the replication factor here is {factor}, which is lower than on the source")),
        (without_id, "the source has no topic ids, so a recreated topic is recognized only by its log".to_owned()),
    ];
    let found = checks.into_iter().filter(|(names, _)| !names.is_empty());
    found.map(|(names, message)| notice("topic", listed(&names), message)).collect()
}

async fn check_topics(
    ctx: &MirrorContext,
    source: &Remote,
    listing: &Listing,
    names: &[String],
    findings: &mut Vec<MirrorFinding>,
) -> Vec<PlannedMirrorTopic> {
    let mut omissions = Omissions::default();
    for chunk in names.chunks(TOPICS_PER_READ) {
        for (name, desired) in configs::read(ctx, source, chunk).await {
            match desired {
                Ok(desired) => {
                    omissions.add(&name, &desired);
                    findings.extend(check_rules(ctx, listing, &name, &desired));
                }
                Err(error) => findings.push(problem("topic", name, configs::unreadable(&error))),
            }
        }
        findings.extend(check_read_permission(source, chunk).await);
    }
    findings.extend(omissions.into_findings());
    let mut planned = BTreeMap::new();
    let mut all = Vec::new();
    for name in names {
        match listing.topics.get(name).map(partition_count) {
            Some(Ok(partitions)) => {
                all.extend((0..partitions).map(|partition| TopicPartition { topic: name.as_str().into(), partition }));
                planned.insert(name.clone(), PlannedMirrorTopic { name: name.clone(), partitions, records: 0 });
            }
            Some(Err(error)) => findings.push(problem("topic", name, Presence::Unknown(error))),
            None => findings.push(problem("topic", name, Presence::Missing)),
        }
    }
    let (starts, ends) =
        join(source.offsets(&all, OffsetKind::Start), source.offsets(&all, OffsetKind::HighWatermark)).await;
    let mut oldest = Vec::new();
    for ((partition, start), end) in starts.into_iter().zip(ends.into_values()) {
        let Some(topic) = planned.get_mut(&*partition.topic) else { continue };
        match (start, end) {
            (Ok(start), Ok(end)) => {
                if topic.records == 0 && end > start {
                    oldest.push((partition, start));
                }
                topic.records = topic.records.saturating_add((end - start).max(0));
            }
            (Err(error), _) | (_, Err(error)) => {
                findings.push(notice("topic", &topic.name, format!("cannot count all of its records: {error}")));
            }
        }
    }
    findings.extend(check_formats(source, oldest).await);
    planned.into_values().collect()
}

/// Whether a broker has reported authorized operations (KIP-430) without this one.
pub fn lacks_operation(operations: i32, operation: AclOperation) -> bool {
    operations != OPERATIONS_UNKNOWN && operations & (1 << (operation as i32)) == 0
}

async fn check_read_permission(source: &Remote, names: &[String]) -> Vec<MirrorFinding> {
    let request = MetadataRequest { include_topic_authorized_operations: true, ..metadata_request(names) };
    let topics = match source.any(&request).await {
        Ok(response) => Listing::from(response).topics,
        Err(error) => return vec![notice("topic", listed(names), format!("cannot check permissions: {error}"))],
    };
    let mut findings = Vec::new();
    for (name, topic) in &topics {
        let lacks = |operation| lacks_operation(topic.topic_authorized_operations, operation);
        if lacks(AclOperation::Read) {
            findings.push(problem("topic", name, format!("cannot be fetched; {}", read_remedy(name))));
        }
        if name == SCHEMAS_TOPIC && lacks(AclOperation::AlterConfigs) {
            findings.push(notice(
                "topic",
                name,
                "to promote it from Rookery, allow the mirror's user AlterConfigs in a literal ACL",
            ));
        }
    }
    findings
}

/// Finds the topics in a message format before Kafka 0.11. `oldest` has one partition of each
/// topic, with its log start.
async fn check_formats(source: &Remote, oldest: Vec<(TopicPartition, i64)>) -> Vec<MirrorFinding> {
    let deadline = Instant::now() + FORMAT_CHECK_TIME;
    let mut findings = Vec::new();
    let mut unchecked = Vec::new();
    for (partition, start) in oldest {
        if Instant::now() < deadline
            && let Ok(Ok(data)) =
                timeout_at(deadline, source.fetch(&partition, start, IsolationLevel::ReadUncommitted)).await
        {
            let header = RecordBatchHeader::parse(&data.records.unwrap_or_default().into_bytes());
            if matches!(header, Err(BatchError::UnsupportedMagic(_))) {
                let message = "has records in a message format before Kafka 0.11, at which the copy stops";
                findings.push(problem("topic", &partition.topic, message));
            }
        } else {
            unchecked.push(partition.topic.to_string());
        }
    }
    if !unchecked.is_empty() {
        findings.push(notice("topic", listed(&unchecked), "the message format of the oldest records was not checked"));
    }
    findings
}

/// Fills in the ACLs, the quotas, the users and the findings about them.
async fn check_security(
    ctx: &MirrorContext,
    mirror: &str,
    source: &Remote,
    spec: &MirrorSpec,
    handover: &Handover,
) -> MirrorPlan {
    let image = ctx.image();
    let mut plan = MirrorPlan { findings: handover.findings.clone(), ..MirrorPlan::default() };
    let mut principals = BTreeSet::new();
    match acls::read(source).await {
        Ok(Some(found)) => {
            let allowed = found.iter().filter(|acl| !acls::is_deny(acl));
            principals.extend(allowed.filter_map(|acl| acl.principal.strip_prefix("User:")).map(str::to_owned));
            plan.acls = if spec.acls { found.len() } else { 0 };
            let groups = if spec.acls { Some(SourceGroups::read(ctx, source, &found).await) } else { None };
            plan.findings.extend(check_acls(&image, found, groups));
        }
        Ok(None) => plan.findings.extend(spec.acls.then(acls::no_source_authorizer)),
        Err(error) => plan.findings.push(failed_check("acl", "ACLs", &error, spec.acls)),
    }
    match quotas::read(source).await {
        Ok(Some(found)) if found.is_empty() => {}
        Ok(Some(found)) if spec.quotas => {
            plan.quotas = found.len();
            let checked = quotas::plan(&ctx.local(), &image, &found).await;
            plan.findings.extend(checked.unwrap_or_else(|error| vec![failed_check("quota", "quotas", &error, true)]));
        }
        Ok(Some(found)) => {
            let message = format!("the source has {}, which only --quotas copies", found.len());
            plan.findings.push(notice("quota", "*", message));
        }
        Ok(None) => plan.findings.push(quotas::no_source_api()),
        Err(error) => plan.findings.push(failed_check("quota", "quotas", &error, spec.quotas)),
    }
    if spec.users {
        let (count, findings) = sync::users::plan(ctx, mirror, source, &handover.deleted_users).await;
        plan.users = count;
        plan.findings.extend(findings);
    }
    plan.findings.extend(check_users(source, &image, principals, spec.users).await);
    plan
}

/// The findings about the source's ACLs. `groups` is `None` if the ACLs are not copied.
fn check_acls(image: &MetadataImage, source: acls::Acls, groups: Option<SourceGroups>) -> Vec<MirrorFinding> {
    let mut findings = Vec::new();
    if image.cluster.authorizers().next().is_none() {
        let message = "the source enforces ACLs, but this cluster has no authorizer: every client may read the copy";
        findings.push(notice("acl", "*", message));
    }
    if let Some(groups) = groups {
        let changes = acls::changes(image, source, &acls::Acls::new(), &groups);
        findings.extend(changes.findings);
        findings.extend(changes.obstacle.map(|why| problem("acl", "*", format!("cannot copy the ACLs: {why}"))));
    } else if !source.is_empty() {
        findings.push(notice("acl", "*", format!("the source has {}, which only --acls copies", source.len())));
    }
    findings
}

async fn check_users(
    source: &Remote,
    image: &MetadataImage,
    mut names: BTreeSet<String>,
    are_copied: bool,
) -> Vec<MirrorFinding> {
    let mut findings = Vec::new();
    // A source without delegation tokens refuses the request.
    if let Ok(response) = source.any(&DescribeDelegationTokenRequest { owners: None }).await {
        let message = "has delegation tokens, which are not valid here";
        findings.extend(response.tokens.iter().map(|token| notice("user", &token.principal_name, message)));
    }
    let response = source.any(&users::describe_all()).await;
    let scram = response.and_then(|response| users::described(response).map_err(MirrorError::from));
    let scram = scram.unwrap_or_else(|error| {
        let is_error = false;
        findings.push(failed_check("user", "SCRAM users", &error, is_error));
        BTreeMap::new()
    });
    names.extend(scram.keys().cloned());
    for known in image.scram.iter().map(|credential| credential.user.as_str()).chain(["*", "ANONYMOUS"]) {
        names.remove(known);
    }
    names.retain(|name| !(are_copied && scram.contains_key(name)));
    for name in names {
        let message = if scram.contains_key(&name) {
            sync::users::MISSING
        } else {
            "has ACLs but no SCRAM credentials here; create it with `rookery user` unless it logs in another way"
        };
        findings.push(notice("user", name, message));
    }
    findings
}

fn failed_check(kind: &str, subject: &str, error: &MirrorError, is_error: bool) -> MirrorFinding {
    MirrorFinding { is_error, ..notice(kind, "*", format!("cannot check the source's {subject}: {error}")) }
}
