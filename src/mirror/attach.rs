//! `rookery mirror attach`: makes topics copy their source again after they were *switched* (made
//! writable by a promotion or failover) or *returned* (their new records produced back to the
//! source).
//!
//! This file checks both clusters, counts what each topic loses, and sends the command with the
//! topics' *revisions* (the versions of their states) as it has checked them. `resync` then
//! saves and removes the records since the switch. A *finding* is an error or a notice for the
//! operator.
//!
//! Only a returned topic can be known to lose nothing: it is read-only, and the source has its
//! records unless it has deleted or lost them. A writable one can gain records after any count, so
//! it always needs the operator's `discard`.

use crate::coordinator::{LocalTopic, MirrorRun, bounded, listed, notice, partitions_of, problem};
use crate::error::{MirrorError, printable};
use crate::groups::{ReadMode, read_groups};
use crate::reader::{SourceTopic, offsets, source_topics};
use crate::remote::OffsetKind;
use crate::sync::acl_marks;
use crate::sync::configs::{TOPICS_PER_READ, unreadable};
use crate::way_back::returned_ends;
use futures_util::future::join4;
use rookery_api::{AttachMirror, AttachedMirrorTopic, MirrorAttachPlan, MirrorFinding};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::CreatePartitionsRequest;
use rookery_protocol::messages::create_partitions::CreatePartitionsTopic;
use rookery_raft::controller::{ControllerCommand, ControllerError};
use rookery_raft::image::MetadataImage;
use rookery_raft::image::config_def::words;
use rookery_raft::mirror::{
    GROWTH_REMEDY, Mirror, MirrorCommand, MirrorPhase, MirrorSpec, READ_ONLY, SwitchKind, TopicState,
};
use rookery_raft::schemas::SCHEMAS_TOPIC;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

const RETRY_TIMEOUT: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT_MS: i32 = 10_000;
/// Begins the finding of [`check_direction`] for a topic that the source is known to mirror.
pub const MIRRORED_BACK: &str = "the source mirrors it";

/// Checks the topics and, unless the request is a dry run, attaches them. One finding that is an
/// error refuses all topics.
pub async fn attach(run: &MirrorRun, request: AttachMirror) -> Result<MirrorAttachPlan, MirrorError> {
    let mirror = run.ctx.mirror(&run.name)?;
    let topics = selected(run, &request.topics)?;
    let revisions = topics.iter().map(|topic| (topic.id, topic.mirrored.revision)).collect();
    let command = MirrorCommand::Attach { mirror: run.name.clone(), revisions };
    ControllerCommand::Mirror(command.clone()).check_supported(&run.ctx.image()).map_err(MirrorError::Controller)?;
    // Without revisions, the command would reopen the mirror although only topics were named.
    if topics.is_empty() && (mirror.phase != MirrorPhase::Closed || !request.topics.is_empty()) {
        return Ok(MirrorAttachPlan::new(Vec::new(), false, Vec::new()));
    }
    // An unreachable source, or another cluster at its address, is no finding about a topic.
    run.source.metadata(Some(&[])).await?;
    let (attached_topics, mut findings) = check_topics(run, &mirror.spec, &topics, request.discard).await;
    let names: Vec<String> = attached_topics.iter().map(|topic| topic.name.clone()).collect();
    findings.extend(check_direction(run, &names).await);
    findings.extend(check_groups(run, &topics).await);
    findings.extend(check_mirror(run, &mirror, &topics));
    let plan = MirrorAttachPlan::new(attached_topics, mirror.phase == MirrorPhase::Closed, bounded(findings));
    if request.dry_run {
        return Ok(plan);
    }
    if let Some(obstacle) = plan.findings.iter().find(|finding| finding.is_error) {
        return Err(MirrorError::Controller(ControllerError::InvalidRequest(obstacle.to_string())));
    }
    if mirror.phase == MirrorPhase::Closed {
        acl_marks::keep_revocations(run).await?;
    }
    run.ctx.command(command).await?;
    Ok(plan)
}

/// The topics to attach. Omits those that are mirrored already, so that the request can be
/// repeated.
fn selected(run: &MirrorRun, names: &[String]) -> Result<Vec<LocalTopic>, MirrorError> {
    let mut topics = run.topics(|_| true);
    let known: BTreeSet<&String> = topics.iter().map(|topic| &topic.name).collect();
    if let Some(name) = names.iter().find(|name| !known.contains(name)) {
        return Err(MirrorError::NotFound(format!("mirror {} has no topic {}", run.name, printable(name))));
    }
    let named: BTreeSet<&String> = names.iter().collect();
    topics.retain(|topic| !topic.mirrored.state.is_mirrored() && (named.is_empty() || named.contains(&topic.name)));
    Ok(topics)
}

/// The offsets that an attach affects, summed over a topic's partitions.
#[derive(Debug, Default, PartialEq, Eq)]
struct Difference {
    /// Written here since the switch.
    written: i64,
    /// Copied before the switch, but now beyond the source's log end.
    lost_on_source: i64,
    /// Written on the source since the switch, and deleted there.
    expired: i64,
    /// Deleted only here. The copy continues after them.
    deleted_here: i64,
    /// Copied before the switch, and deleted only on the source.
    retained: i64,
}

impl Difference {
    fn add(&mut self, switch_offset: i64, local: Range<i64>, source: Range<i64>) {
        let count = |start: i64, end: i64| end.saturating_sub(start).max(0);
        self.written = self.written.saturating_add(count(switch_offset.max(local.start), local.end));
        let copied_end = switch_offset.min(local.end);
        self.lost_on_source = self.lost_on_source.saturating_add(count(source.end.max(local.start), copied_end));
        self.expired = self.expired.saturating_add(count(switch_offset, source.start));
        self.retained = self.retained.saturating_add(count(local.start, source.start.min(copied_end)));
        // If no copied record is left, the partition is copied whole.
        if local.start < copied_end.min(source.end) {
            self.deleted_here = self.deleted_here.saturating_add(count(source.start, local.start));
        }
    }

    fn notices(&self, topic: &str) -> impl Iterator<Item = MirrorFinding> {
        let all = [
            (self.lost_on_source, "the source lacks {} from before the switch, so the topic stops until a `resync`"),
            (self.retained, "if it is copied whole, it also loses {} that only this cluster retains"),
            (self.expired, "the source has deleted {} that this cluster has not copied"),
            (
                self.deleted_here,
                "the copy omits {} that only this cluster has deleted; delete it here to copy it whole",
            ),
        ];
        let found = all.into_iter().filter(|(count, _)| *count > 0);
        found.map(move |(count, text)| notice("topic", topic, text.replace("{}", &words::counted(count, "offset"))))
    }
}

async fn check_topics(
    run: &MirrorRun,
    spec: &MirrorSpec,
    topics: &[LocalTopic],
    discard: bool,
) -> (Vec<AttachedMirrorTopic>, Vec<MirrorFinding>) {
    let image = run.ctx.image();
    let mut findings = Vec::new();
    let mut usable = Vec::new();
    for (topic, source) in topics.iter().zip(source_topics(run, topics, RETRY_TIMEOUT).await) {
        match image.check_attachable(topic.id).and_then(|()| check_source(topic, source)) {
            Ok(()) => usable.push(topic.clone()),
            Err(why) => findings.push(problem("topic", &topic.name, why)),
        }
    }
    let partitions = partitions_of(&usable);
    let source = |kind| offsets(&run.source, &partitions, kind, RETRY_TIMEOUT);
    let local = |kind| offsets(&run.local, &partitions, kind, RETRY_TIMEOUT);
    let (source_starts, source_ends, local_starts, local_ends) = join4(
        source(OffsetKind::Start),
        source(OffsetKind::LogEnd),
        local(OffsetKind::Start),
        local(OffsetKind::LogEnd),
    )
    .await;
    let has_returned = usable.iter().any(|topic| topic.mirrored.state == TopicState::Returned);
    let returned = if has_returned { returned_ends(run).await.unwrap_or_default() } else { BTreeMap::new() };
    let mut attached_topics = Vec::new();
    let mut unproven = Vec::new();
    for topic in &usable {
        let mut difference = Difference::default();
        let mut has_lost_returned = false;
        let counted = topic.partitions().into_iter().try_for_each(|(id, named)| -> Result<(), String> {
            let switch_offset = image.mirrors().history(id).and_then(|history| history.switch_offset).unwrap_or(0);
            let local = local_starts.of(&named)?..local_ends.of(&named)?;
            let source = source_starts.of(&named)?..source_ends.of(&named)?;
            let is_kept = keeps_returned(switch_offset, returned.get(&named).copied(), source.end);
            has_lost_returned |= local.end > switch_offset && !is_kept;
            difference.add(switch_offset, local, source);
            Ok(())
        });
        if let Err(why) = counted {
            findings.push(problem("topic", &topic.name, why));
            continue;
        }
        // Otherwise the mirror deletes them anyway, or the resync stops before it removes one.
        if !(spec.local_retention && image.is_compacted(&topic.name)) {
            difference.retained = 0;
        }
        has_lost_returned |= difference.expired > 0 && difference.written > 0;
        if topic.mirrored.state != TopicState::Returned || has_lost_returned || difference.retained > 0 {
            unproven.push(topic.name.clone());
        }
        findings.extend(difference.notices(&topic.name));
        let state = topic.mirrored.state.name().to_owned();
        attached_topics.push(AttachedMirrorTopic::new(topic.name.clone(), state, difference.written));
    }
    if !discard && !unproven.is_empty() {
        let message = "may have records that exist only here; return them with `rookery mirror reverse` first, or \
                       accept their removal with --discard";
        findings.push(problem("topic", listed(&unproven), message));
    }
    findings.extend(consequences(&image, &usable));
    (attached_topics, findings)
}

/// Whether the source still has the returned records: its log reaches the end offset that the
/// return has committed.
fn keeps_returned(switch_offset: i64, returned_end: Option<i64>, source_end: i64) -> bool {
    source_end > switch_offset && returned_end.is_some_and(|end| end <= source_end)
}

fn check_source(topic: &LocalTopic, source: Result<Option<SourceTopic>, MirrorError>) -> Result<(), String> {
    let why = match source.map_err(|error| format!("cannot describe the source's topic: {error}"))? {
        None => "the source no longer has it; delete it here, or name only the other topics",
        Some(source) if source.is_same == Some(false) => {
            "the source's topic was recreated; delete it here, so that it is copied whole"
        }
        Some(source) if source.partitions < topic.image.partitions.len() => {
            "it has fewer partitions on the source; add them there, or delete it here"
        }
        Some(_) => return Ok(()),
    };
    Err(why.to_owned())
}

/// Finds the topics that the source may mirror from this cluster. If two clusters mirrored a topic
/// from each other, neither would accept writes.
pub async fn check_direction(run: &MirrorRun, names: &[String]) -> Vec<MirrorFinding> {
    let own_id = run.ctx.image().cluster.cluster_id().map(|id| id.to_string()).unwrap_or_default();
    let mut findings = Vec::new();
    for chunk in names.chunks(TOPICS_PER_READ) {
        let mut probes = Vec::new();
        for (name, configs) in run.source.topic_configs(chunk).await {
            match configs {
                // Only Rookery has this config. One partition is never an increase.
                Ok(configs) if configs.iter().any(|config| config.name == READ_ONLY) => {
                    probes.push(CreatePartitionsTopic { name: name.into(), count: 1, assignments: None });
                }
                Ok(_) => {}
                Err(error) => findings.push(problem("topic", name, unreadable(&error))),
            }
        }
        if probes.is_empty() {
            continue;
        }
        let request = CreatePartitionsRequest { topics: probes, timeout_ms: PROBE_TIMEOUT_MS, validate_only: true };
        let response = run.source.any(&request).await;
        for probe in &request.topics {
            let checked = response.as_ref().map_err(unknown_direction).and_then(|response| {
                let result = response.results.iter().find(|result| result.name == probe.name);
                let result = result.ok_or_else(|| unknown_direction("the response omits it"))?;
                check_probe(result.error_code, result.error_message.as_deref().unwrap_or_default(), &own_id)
            });
            findings.extend(checked.err().map(|why| problem("topic", &probe.name, why)));
        }
    }
    findings
}

/// Interprets the response to a CreatePartitions probe. Rookery refuses more partitions for a
/// mirrored topic, and names that mirror's source. Release 0.3.0 names none, so its source may be
/// this cluster.
fn check_probe(code: i16, message: &str, own_id: &str) -> Result<(), String> {
    if let Some((_, id)) = message.split_once(GROWTH_REMEDY) {
        let why = format!("{MIRRORED_BACK}, so neither cluster would accept writes; promote it or fail it over there");
        return if id.is_empty() || id.trim() == own_id { Err(why) } else { Ok(()) };
    }
    if code == ErrorCode::TopicAuthorizationFailed.code() {
        return Err(unknown_direction("allow the mirror's user Alter on the source's topic"));
    }
    // The schema registry refuses with a policy of its own.
    let is_decided =
        [ErrorCode::InvalidPartitions, ErrorCode::PolicyViolation].iter().any(|error| error.code() == code);
    if is_decided { Ok(()) } else { Err(unknown_direction(format!("error {code}: {message}"))) }
}

fn unknown_direction(why: impl std::fmt::Display) -> String {
    printable(format!("cannot check whether the source mirrors this cluster: {why}"))
}

fn consequences(image: &MetadataImage, topics: &[LocalTopic]) -> Vec<MirrorFinding> {
    let mut findings = Vec::new();
    let mut add = |applies: &dyn Fn(&LocalTopic) -> bool, message: &str| {
        let names: Vec<String> = topics.iter().filter(|topic| applies(topic)).map(|topic| topic.name.clone()).collect();
        findings.extend((!names.is_empty()).then(|| notice("topic", listed(&names), message)));
    };
    add(
        &|topic| topic.mirrored.state == TopicState::Switched(SwitchKind::Promotion),
        "was promoted, so production may run here; its producers will be refused",
    );
    add(&|topic| topic.mirrored.fence.is_some(), "becomes writable on the source, because the mirror lifts its fence");
    add(
        &|topic| image.is_compacted(&topic.name),
        "is compacted; a partition is removed and copied whole if the cleaner has used a record from after the \
         switch, or if it lacks a tombstone",
    );
    add(
        &|topic| image.schema_registry().is_some_and(|claim| claim.topic == topic.id),
        "this cluster's registry becomes read-only, and loses the schemas that were registered since the switch",
    );
    findings
}

/// Finds the local groups whose members read the topics. A member would keep a position among the
/// removed records, and commit it. A notice names the groups whose offsets may be replaced.
async fn check_groups(run: &MirrorRun, topics: &[LocalTopic]) -> Vec<MirrorFinding> {
    let unknown = |why: String| problem("group", "*", format!("cannot check this cluster's groups: {why}"));
    let (expected, promoted) = (BTreeMap::new(), BTreeMap::new());
    let memory = &run.ctx.group_memory;
    let groups =
        match read_groups(memory, &run.local, &run.selection, ReadMode::WithMembers, &expected, &promoted).await {
            Ok(groups) => groups,
            Err(error) => return vec![unknown(error.to_string())],
        };
    let active = groups.groups.iter().filter_map(|(id, group)| {
        let topic = topics.iter().find(|topic| group.uses(&topic.name))?;
        Some(problem("group", id, format!("has members here that read {}; stop them", topic.name)))
    });
    let names: BTreeSet<&str> = topics.iter().map(|topic| topic.name.as_str()).collect();
    let readers = groups.groups.iter().filter(|(_, group)| group.offsets.keys().any(|key| names.contains(&*key.topic)));
    let readers: Vec<String> = readers.map(|(id, _)| id.clone()).collect();
    let message = "the source's offsets, if it has any, replace those here; a failover before they are copied can \
                   resume at the log start";
    let replaced = (!readers.is_empty()).then(|| notice("group", listed(&readers), message));
    active.chain(groups.gap().map(|gap| unknown(format!("waiting for {gap}")))).chain(replaced).collect()
}

fn check_mirror(run: &MirrorRun, mirror: &Mirror, topics: &[LocalTopic]) -> Vec<MirrorFinding> {
    let mut findings = Vec::new();
    if matches!(mirror.phase, MirrorPhase::Promoting { .. }) {
        findings.push(problem("source", &run.name, "the mirror is being promoted; wait until that has ended"));
    }
    let image = run.ctx.image();
    if image.schema_registry().is_some_and(|claim| topics.iter().any(|topic| topic.id == claim.topic)) {
        let attached: BTreeSet<_> = topics.iter().map(|topic| topic.id).collect();
        let others = run.topics(|state| !state.is_mirrored()).into_iter().filter(|topic| !attached.contains(&topic.id));
        let others: Vec<String> = others.map(|topic| topic.name).collect();
        if !others.is_empty() {
            let message = format!("may have the only schemas for records of {}; attach those too", listed(&others));
            findings.push(problem("topic", SCHEMAS_TOPIC, message));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_source_that_is_known_not_to_mirror_this_cluster_passes() {
        let check = |code: ErrorCode, message: &str| check_probe(code.code(), message, "here");
        let mirrored = |id: &str| check(ErrorCode::PolicyViolation, &format!("topic t: {GROWTH_REMEDY}{id}"));
        assert_eq!([mirrored(" third"), check(ErrorCode::InvalidPartitions, "")], [Ok(()), Ok(())]);
        assert!(mirrored(" here").is_err() && mirrored("").is_err());
        assert!(check(ErrorCode::TopicAuthorizationFailed, "").unwrap_err().contains("Alter"));
        assert!(check(ErrorCode::RequestTimedOut, "").unwrap_err().contains("cannot check"));
    }

    #[test]
    fn returned_records_count_as_kept_only_if_the_source_reaches_their_end() {
        assert!(keeps_returned(100, Some(150), 150));
        assert!(!keeps_returned(100, Some(150), 120));
        assert!(!keeps_returned(100, None, 150));
        assert!(!keeps_returned(100, Some(0), 100));
    }

    #[test]
    fn each_offset_is_counted_by_its_cause() {
        let none = Difference::default;
        for (local, source, expected) in [
            (0..10, 0..30, none()),
            (0..15, 0..30, Difference { written: 5, ..none() }),
            (12..15, 0..30, Difference { written: 3, ..none() }),
            (0..15, 0..8, Difference { written: 5, lost_on_source: 2, ..none() }),
            (0..10, 14..30, Difference { expired: 4, retained: 10, ..none() }),
            (6..10, 2..30, Difference { deleted_here: 4, ..none() }),
        ] {
            let mut difference = none();
            difference.add(10, local.clone(), source.clone());
            assert_eq!(difference, expected, "{local:?} {source:?}");
        }
        let notice = Difference { expired: 1, ..none() }.notices("orders").next().unwrap();
        assert!(notice.message.contains("deleted 1 offset that"), "{notice}");
    }
}
