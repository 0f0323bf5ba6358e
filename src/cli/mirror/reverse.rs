//! `rookery mirror reverse`: produces new records back to the source, or makes a Rookery source a
//! mirror of this cluster. The other cluster gets only the credentials of `--to-command-config`.
//!
//! It applies to mirrored topics that have *switched*: a promotion or failover has made them
//! writable here. The new mirror *adopts* the source's existing topics, up to the offsets of that
//! switch.

use super::settings::PLAN_TIMEOUT;
use super::waiting::{self, Goal};
use super::{MirrorScope, PATH};
use crate::client_properties::ClientProperties;
use crate::confirm::{Confirm, abridged};
use crate::exit::Failure;
use crate::http::{CHANGE_MAX, HttpAddress, Typed, checked_url, segment};
use crate::output::{OutputArgument, counted, say};
use anyhow::{Context, Result, ensure};
use clap::Args;
use rookery_api::{
    BrokerData, ClusterData, CreateMirror, List, MirrorActionRequest, MirrorPlan, MirrorSettings, MirrorStatus,
    MirrorTopicStatus, MirroredAccess, TopicData,
};
use rookery_client::{Bootstrap, address};
use rookery_raft::mirror::READ_ONLY;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Copy the records since a promotion or failover back to the source
#[derive(Args)]
pub(super) struct ReverseArguments {
    #[command(flatten)]
    scope: MirrorScope,
    /// Make the topics read-only here, and wait until the source has all records and group offsets
    #[arg(long, conflicts_with = "to_http")]
    finish: bool,
    /// Admin API of a Rookery source, which becomes a mirror of this cluster at the same offsets
    #[arg(long, value_name = "URL", value_parser = checked_url)]
    to_http: Option<String>,
    /// Client properties file for --to-http [default: no credentials]
    #[arg(long, value_name = "FILE", requires = "to_http")]
    #[arg(value_parser = |path: &str| ClientProperties::read(path).map(Arc::new))]
    to_command_config: Option<Arc<ClientProperties>>,
    /// Kafka addresses at which the other cluster reaches this one [default: as advertised]
    #[arg(long, value_name = "HOST:PORT,...", requires = "to_http")]
    source: Option<Bootstrap>,
    #[command(flatten)]
    confirm: Confirm,
}

pub(super) fn run(http: &HttpAddress, arguments: &ReverseArguments, output: OutputArgument) -> Result<()> {
    let Some(url) = &arguments.to_http else { return produce_back(http, &arguments.scope, arguments.finish, output) };
    let other = HttpAddress::new(url, &arguments.to_command_config.clone().unwrap_or_default().security);
    mirror_back(http, &other, arguments, output)
}

fn produce_back(http: &HttpAddress, scope: &MirrorScope, finish: bool, output: OutputArgument) -> Result<()> {
    if scope.topics.is_empty() {
        let mirror = scope.status(http, false)?;
        let switched = mirror.topics.iter().filter(|topic| topic.has_switched());
        ensure!(switched.count() > 0, "mirror {} has no topic that is promoted or failed over", scope.name);
        let mirrored: BTreeSet<_> =
            mirror.topics.iter().filter(|topic| topic.is_created()).map(|topic| &topic.name).collect();
        for topic in http.list::<TopicData>("topics")? {
            if !topic.is_internal && !mirrored.contains(&topic.topic_name) {
                say(format_args!("warning: topic {} is not part of the mirror and does not return", topic.topic_name));
            }
        }
    }
    let request = MirrorActionRequest { topics: scope.topics.clone(), finish, ..Default::default() };
    http.post(&format!("{}/reverse", scope.path()), &request, CHANGE_MAX)?;
    say(format_args!("the return continues without this command; {} cancels it", scope.command("pause")));
    if !finish {
        return scope.report(http, output, "to move the clients, stop them and repeat this command with --finish");
    }
    let with_partitions = false;
    let status = waiting::until(http, scope, Goal::Returned, with_partitions)?;
    status.findings.iter().for_each(say);
    say("the returned records have other offsets on the source: first clear the state directories of Streams \
         applications, and do not use offsets that are stored outside of groups");
    let topics = counted(status.topics.iter().filter(|topic| topic.state == "returned").count(), "topic");
    output.show(&status, || format!("Returned {topics}. Start the clients on the source."))
}

fn mirror_back(
    http: &HttpAddress,
    other: &HttpAddress,
    arguments: &ReverseArguments,
    output: OutputArgument,
) -> Result<()> {
    let scope = &arguments.scope;
    let name = &scope.name;
    let mirror = scope.status(http, true)?;
    scope.check_topics(&mirror)?;
    let at_other = || format!("at {other} (--to-http, which logs in only with --to-command-config)");
    let other_id = cluster_id(other).with_context(at_other)?;
    let source_id = &mirror.source_cluster_id;
    ensure!(other_id == *source_id, "{other} is cluster {other_id}, but the source of mirror {name} is {source_id}");
    let existing = match scope.status(other, false) {
        Err(error) if Failure::of(&error) == Failure::Unknown => None,
        result => Some(result.with_context(at_other)?.body),
    };
    let adopt = switch_offsets(http, &mirror, existing.as_ref())?;
    let settings = reversed_settings(http, arguments, &mirror)?;
    let inherit = inherited_access(http, scope, &mirror)?;
    let mut request = CreateMirror { name: name.clone(), adopt, settings, inherit, dry_run: true };
    let create = |request: &CreateMirror| {
        Typed::<MirrorPlan>::parse(other.post(PATH, request, PLAN_TIMEOUT).with_context(at_other)?)
    };
    let plan = create(&request)?;
    let source = request.settings.source.join(",");
    ensure!(plan.source_cluster_id == cluster_id(http)?, "from {other}, {source} is not this cluster: set --source");

    let loss = |topic: &String| format!("topic {topic} at {other} loses the records that were not copied here");
    let mut losses = abridged(request.adopt.keys().map(loss));
    let further = plan.topics.iter().map(|topic| &topic.name).filter(|topic| !request.adopt.contains_key(*topic));
    losses.extend(abridged(
        further.map(|topic| format!("topic {topic} also matches the patterns, and moves with the others")),
    ));
    losses.extend(abridged(plan.findings.iter().filter(|finding| finding.is_error).map(ToString::to_string)));
    for prefix in [MirroredAccess::REVOKED, "is a local user"] {
        let notes = plan.findings.iter().filter(|finding| !finding.is_error && finding.message.starts_with(prefix));
        losses.extend(abridged(notes.map(|finding| format!("at {other}, {finding}"))));
    }
    losses.push("`rookery saved-tails` on its nodes exports the removed records".to_owned());
    arguments.confirm.ask(losses, &format!("Make {other} a mirror of this cluster?"))?;
    // Before the adoption, because the command cannot be repeated after it.
    if reverses_access(scope, &mirror) && existing.is_some_and(|existing| existing.phase != "closed") {
        extend_settings(other, scope, &request.settings).with_context(at_other)?;
    }
    request.dry_run = false;
    let plan = create(&request)?;
    if scope.topics.is_empty() {
        let failure = || format!("{other} now mirrors this cluster, but {} failed here", scope.command("delete"));
        http.delete(&scope.path()).with_context(failure)?;
    }
    let promote = scope.command("promote");
    output.show(&plan, || format!("Mirror {name} now runs at {other}. To move the clients back, run {promote} there."))
}

/// Turns on the copying of users, ACLs and quotas in the other cluster's mirror, as `desired`. An
/// earlier reversal of named topics may copy none, and an adoption into that open mirror adds only
/// topic patterns.
fn extend_settings(other: &HttpAddress, scope: &MirrorScope, desired: &MirrorSettings) -> Result<()> {
    let mut settings = scope.status(other, false)?.json["settings"].take();
    for (name, is_desired) in
        [("users", desired.users), ("acls", desired.acls == Some(true)), ("quotas", desired.quotas)]
    {
        if is_desired {
            settings[name] = Value::Bool(true);
        }
    }
    other.put(&scope.path(), &settings)?;
    Ok(())
}

/// Whether users, ACLs and quotas are reversed too. They keep the first direction while the mirror
/// still copies them.
fn reverses_access(scope: &MirrorScope, mirror: &MirrorStatus) -> bool {
    scope.topics.is_empty() || mirror.phase == "closed"
}

fn inherited_access(http: &HttpAddress, scope: &MirrorScope, mirror: &MirrorStatus) -> Result<Option<MirroredAccess>> {
    if mirror.settings.acls != Some(true) && !mirror.settings.users {
        return Ok(None);
    }
    let access = http.get::<MirroredAccess>(&format!("{}/access", scope.path()));
    let mut access =
        access.context("cannot read which access this cluster has revoked; that needs release 0.5.0")?.body;
    if !reverses_access(scope, mirror) {
        access = MirroredAccess { own_denies: access.own_denies, ..Default::default() };
    }
    Ok((access != MirroredAccess::default()).then_some(access))
}

/// The switch offset of each partition, by topic to reverse. `existing` is the other cluster's
/// mirror from an earlier `reverse`.
fn switch_offsets(
    http: &HttpAddress,
    mirror: &MirrorStatus,
    existing: Option<&MirrorStatus>,
) -> Result<BTreeMap<String, Vec<i64>>> {
    let reversed = existing.into_iter().flat_map(|existing| &existing.topics).filter(|topic| topic.is_created());
    let reversed: BTreeMap<_, _> = reversed.map(|topic| (&topic.name, topic)).collect();
    let mut offsets = BTreeMap::new();
    for MirrorTopicStatus { name, state, partitions, .. } in mirror.topics.iter().filter(|topic| topic.is_created()) {
        let is_switched = matches!(state.as_str(), "promoted" | "failed_over");
        ensure!(is_switched, "topic {name} is {state}: name only topics that are promoted or failed over");
        if let Some(topic) = reversed.get(name) {
            if !topic.has_switched() {
                continue;
            }
            // Both clusters have switched it. The later promotion made its source read-only.
            let config = http.resource::<Value>(&format!("topics/{}/configs/{READ_ONLY}", segment(name)))?;
            ensure!(config.body["value"] != "true", "topic {name} has already moved back to the other cluster");
        }
        offsets.insert(name.clone(), partitions.iter().map(|partition| partition.switch_offset.unwrap_or(0)).collect());
    }
    ensure!(!offsets.is_empty(), "mirror {} has no topic left to reverse", mirror.name);
    Ok(offsets)
}

fn reversed_settings(
    http: &HttpAddress,
    arguments: &ReverseArguments,
    mirror: &MirrorStatus,
) -> Result<MirrorSettings> {
    let source = match &arguments.source {
        Some(source) => source.addresses().to_vec(),
        None => {
            let brokers = http.list::<BrokerData>("brokers")?;
            brokers.iter().filter_map(|broker| Some(address(broker.host.as_ref()?, broker.port?))).collect()
        }
    };
    let mut settings = MirrorSettings { source, ..mirror.settings.clone() };
    if !arguments.scope.topics.is_empty() {
        // These are patterns, in which a dot would match any character.
        settings.topics = arguments.scope.topics.iter().map(|topic| topic.replace('.', r"\.")).collect();
    }
    if !reverses_access(&arguments.scope, mirror) {
        settings = MirrorSettings { users: false, acls: Some(false), quotas: false, ..settings };
    }
    Ok(settings)
}

fn cluster_id(http: &HttpAddress) -> Result<String> {
    let cluster = http.get::<List<ClusterData>>("/v3/clusters")?.body.data.pop();
    Ok(cluster.context("the node belongs to no cluster yet")?.cluster_id)
}
