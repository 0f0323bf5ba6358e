//! The groups' part of a dry run and of a verification.

use super::configs;
use super::reading::{Groups, ReadMode, read_groups};
use crate::coordinator::{MirrorRun, problem};
use crate::error::{MirrorError, printable};
use crate::remote::{OffsetKind, Remote};
use crate::selection::Selection;
use rookery_api::MirrorFinding;
use rookery_base::memory::Pool;
use rookery_client::configs::of_group;
use rookery_coordinator::group::mirrored::CopiedOffset;
use rookery_raft::ids::TopicPartition;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long the periodic copy may take to remove a difference.
const COPY_TIME: Duration = Duration::from_secs(15);
const RECHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The groups that a new mirror copies, and what does not carry over.
pub async fn plan(memory: &Pool, source: &Remote, selection: &Selection) -> (Vec<String>, Vec<MirrorFinding>) {
    let groups =
        match read_groups(memory, source, selection, ReadMode::Committed, &BTreeMap::new(), &BTreeMap::new()).await {
            Ok(groups) => groups,
            Err(error) => return (Vec::new(), vec![problem("group", "*", format!("cannot list the groups: {error}"))]),
        };
    let mut findings = groups.findings();
    if !findings.iter().any(|finding| finding.is_error) {
        findings.extend(groups.gap().map(|gap| problem("group", "*", format!("cannot read {gap}"))));
    }
    match configs::read(memory, source, selection, &groups, BTreeSet::new()).await {
        Ok(configs) => findings.extend(configs.findings),
        Err(error) => findings.push(configs::failure("*", &error)),
    }
    let copied = groups.groups.iter().filter(|(_, group)| group.offsets.keys().any(|key| selection.topic(&key.topic)));
    (copied.map(|(id, _)| printable(id)).collect(), findings)
}

/// The number of compared groups, and the source's offsets and configs that differ here.
///
/// Groups keep committing, so a difference counts only if it stays the same for [`COPY_TIME`].
/// Switched topics are skipped, because their groups have moved on.
pub async fn differences(run: &MirrorRun, topics: &[String]) -> Result<(usize, Vec<MirrorFinding>), MirrorError> {
    let mirrored: BTreeSet<String> = run.topics(|state| state.is_mirrored()).into_iter().map(|t| t.name).collect();
    let topics: BTreeSet<&str> = topics.iter().filter(|name| mirrored.contains(*name)).map(String::as_str).collect();
    if topics.is_empty() {
        return Ok((0, Vec::new()));
    }
    let deadline = Instant::now() + COPY_TIME;
    let mut lasting: Option<BTreeSet<MirrorFinding>> = None;
    loop {
        let is_last = Instant::now() >= deadline;
        match compare(run, &topics).await {
            Ok((count, mut found)) => {
                found.retain(|finding| lasting.as_ref().is_none_or(|lasting| lasting.contains(finding)));
                if found.is_empty() || is_last {
                    return Ok((count, found.into_iter().collect()));
                }
                lasting = Some(found);
            }
            Err(error) if is_last || !error.is_retriable() => return Err(error),
            Err(_) => {}
        }
        sleep(RECHECK_INTERVAL).await;
    }
}

async fn compare(run: &MirrorRun, topics: &BTreeSet<&str>) -> Result<(usize, BTreeSet<MirrorFinding>), MirrorError> {
    let source = read_all(run, &run.source, ReadMode::Committed, topics).await?;
    let local = read_all(run, &run.local, ReadMode::WithMembers, topics).await?;
    let partitions: BTreeSet<_> = source.groups.values().flat_map(|group| group.offsets.keys().cloned()).collect();
    let ends = run.source.offsets(&Vec::from_iter(partitions), OffsetKind::HighWatermark).await;
    let mut found = BTreeSet::new();
    for (id, group) in &source.groups {
        let copy = local.groups.get(id).filter(|copy| copy.is_share == group.is_share);
        for (partition, offset) in &group.offsets {
            let here = copy.and_then(|copy| copy.offsets.get(partition));
            let has_moved = group.is_empty && here.is_some() && copy.is_some_and(|copy| copy.uses(&partition.topic));
            let end = ends.get(partition).and_then(|end| end.as_ref().ok()).copied();
            let message = difference(partition, offset, end, here).filter(|_| !has_moved);
            found.extend(message.map(|message| problem("group", id, message)));
        }
    }
    let configs = configs::read(&run.ctx.group_memory, &run.source, &run.selection, &source, BTreeSet::new()).await?;
    let image = run.ctx.image();
    for (id, configs) in &configs.by_group {
        let here = image.configs.of(&of_group(id));
        for (name, value) in configs.iter().filter(|(name, value)| here.and_then(|c| c.get(*name)) != Some(*value)) {
            found.insert(problem("group", id, format!("{name} is {} only on the source", printable(value))));
        }
    }
    Ok((source.groups.values().filter(|group| !group.offsets.is_empty()).count(), found))
}

/// The offsets for `topics`. Fails if any may be missing.
async fn read_all(
    run: &MirrorRun,
    remote: &Remote,
    mode: ReadMode,
    topics: &BTreeSet<&str>,
) -> Result<Groups, MirrorError> {
    let mut groups =
        read_groups(&run.ctx.group_memory, remote, &run.selection, mode, &BTreeMap::new(), &BTreeMap::new()).await?;
    for group in groups.groups.values_mut() {
        group.offsets.retain(|key, _| topics.contains(&*key.topic));
        if let Some((_, error)) = group.topic_errors.iter().find(|(topic, _)| topics.contains(&topic[..])) {
            group.error = Some(error.clone());
        }
    }
    groups.gap().map_or(Ok(groups), |gap| Err(MirrorError::Unavailable(format!("cannot read {gap}"))))
}

/// An offset above the source's `end` is copied as that end.
fn difference(
    partition: &TopicPartition,
    source: &CopiedOffset,
    end: Option<i64>,
    local: Option<&CopiedOffset>,
) -> Option<String> {
    match local {
        // Without the source's offset, so that the finding also lasts for a busy group.
        None => Some(format!("it has an offset for {partition} only on the source")),
        Some(local) if local.offset != source.offset.min(end.unwrap_or(i64::MAX)) => {
            Some(format!("its offset for {partition} is {} on the source and {} here", source.offset, local.offset))
        }
        Some(local) => (local.metadata != source.metadata).then(|| format!("its metadata for {partition} differs")),
    }
}
