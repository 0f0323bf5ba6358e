//! Checks group offsets and configs for a mirror's dry run, and compares those of both clusters for
//! `rookery mirror verify`.

use super::configs;
use super::reading::{Groups, ReadMode, read_groups};
use crate::coordinator::{MirrorRun, problem};
use crate::error::{MirrorError, printable};
use crate::remote::{OffsetKind, Remote};
use rookery_api::MirrorFinding;
use rookery_base::memory::Pool;
use rookery_client::configs::of_group;
use rookery_coordinator::group::mirrored::{CopiedOffset, Selection};
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::TopicPartition;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long the periodic copy may take to remove a difference.
const COPY_TIME: Duration = Duration::from_secs(15);
const RECHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The result of one read of both clusters.
#[derive(Default)]
struct Comparison {
    groups: usize,
    /// By group and partition.
    offsets: BTreeMap<(String, TopicPartition), OffsetDifference>,
    configs: BTreeSet<MirrorFinding>,
}

struct OffsetDifference {
    source: i64,
    local: Option<i64>,
    message: String,
}

impl OffsetDifference {
    /// Whether the copy has not moved since `first`, or has not reached what the source had then.
    fn lasts_since(&self, first: &Self) -> bool {
        self.local == first.local || self.local < Some(first.source.min(self.source))
    }
}

impl Comparison {
    /// Drops the differences that the periodic copy has removed by the time of `now`.
    fn retain_lasting(&mut self, now: Self) {
        self.groups = now.groups;
        self.offsets.retain(|key, first| now.offsets.get(key).is_some_and(|later| later.lasts_since(first)));
        self.configs.retain(|finding| now.configs.contains(finding));
    }

    fn into_findings(self) -> Vec<MirrorFinding> {
        let offsets = self.offsets.into_iter().map(|((id, _), found)| problem("group", &id, found.message));
        offsets.chain(self.configs).collect()
    }
}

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
/// Groups keep committing, so a difference counts only if it lasts for [`COPY_TIME`].
/// Promoted and failed-over topics are skipped: their groups have moved on.
pub async fn differences(run: &MirrorRun, topics: &[String]) -> Result<(usize, Vec<MirrorFinding>), MirrorError> {
    let mirrored: BTreeSet<String> = run.topics(|state| state.is_mirrored()).into_iter().map(|t| t.name).collect();
    let topics: BTreeSet<&str> = topics.iter().filter(|name| mirrored.contains(*name)).map(String::as_str).collect();
    if topics.is_empty() {
        return Ok((0, Vec::new()));
    }
    let deadline = Instant::now() + COPY_TIME;
    let mut lasting: Option<Comparison> = None;
    loop {
        let is_last = Instant::now() >= deadline;
        match compare(run, &topics).await {
            Ok(mut found) => {
                if let Some(mut first) = lasting.take() {
                    first.retain_lasting(found);
                    found = first;
                }
                if (found.offsets.is_empty() && found.configs.is_empty()) || is_last {
                    return Ok((found.groups, found.into_findings()));
                }
                lasting = Some(found);
            }
            Err(error) if is_last || !error.is_retriable() => return Err(error),
            Err(_) => {}
        }
        sleep(RECHECK_INTERVAL).await;
    }
}

async fn compare(run: &MirrorRun, topics: &BTreeSet<&str>) -> Result<Comparison, MirrorError> {
    let mut source = read_all(run, &run.source, ReadMode::Committed, topics, &BTreeMap::new()).await?;
    let local = read_all(run, &run.local, ReadMode::WithMembers, topics, &BTreeMap::new()).await?;
    // A Kafka broker that is starting lists no groups, without an error.
    let unlisted =
        local.groups.iter().filter(|(id, copy)| !copy.offsets.is_empty() && !source.groups.contains_key(*id));
    let unlisted: BTreeMap<_, _> = unlisted.map(|(id, copy)| (id.clone(), copy.is_share)).collect();
    if !unlisted.is_empty() {
        drop(source);
        source = read_all(run, &run.source, ReadMode::Committed, topics, &unlisted).await?;
    }
    let partitions: BTreeSet<_> = source.groups.values().flat_map(|group| group.offsets.keys().cloned()).collect();
    let ends = run.source.offsets(&Vec::from_iter(partitions), OffsetKind::HighWatermark).await;
    let mut found = Comparison::default();
    for (id, group) in &source.groups {
        let copy = local.groups.get(id).filter(|copy| copy.is_share == group.is_share);
        for (partition, offset) in &group.offsets {
            let local_copy = copy.and_then(|copy| copy.offsets.get(partition));
            let has_moved =
                group.is_empty && local_copy.is_some() && copy.is_some_and(|copy| copy.uses(&partition.topic));
            let end = ends.get(partition).and_then(|end| end.as_ref().ok()).copied();
            let difference = difference(partition, offset, end, local_copy).filter(|_| !has_moved);
            found.offsets.extend(difference.map(|difference| ((id.clone(), partition.clone()), difference)));
        }
    }
    let configs = configs::read(&run.ctx.group_memory, &run.source, &run.selection, &source, BTreeSet::new()).await?;
    let image = run.ctx.image();
    for (id, configs) in &configs.by_group {
        let local_copy = image.configs.of(&of_group(id));
        for (name, value) in
            configs.iter().filter(|(name, value)| local_copy.and_then(|c| c.get(*name)) != Some(*value))
        {
            found.configs.insert(problem("group", id, format!("{name} is {} only on the source", printable(value))));
        }
    }
    found.groups = source.groups.values().filter(|group| !group.offsets.is_empty()).count();
    Ok(found)
}

/// The offsets for `topics`, also of the `unlisted` groups. Fails if any may be missing.
async fn read_all(
    run: &MirrorRun,
    remote: &Remote,
    mode: ReadMode,
    topics: &BTreeSet<&str>,
    unlisted: &BTreeMap<String, bool>,
) -> Result<Groups, MirrorError> {
    let mut groups =
        read_groups(&run.ctx.group_memory, remote, &run.selection, mode, unlisted, &BTreeMap::new()).await?;
    // The mirror's user needs no permission for a group that exists only here.
    let is_denied = |error: &MirrorError| error.kafka() == Some(ErrorCode::GroupAuthorizationFailed);
    groups.groups.retain(|id, group| !(unlisted.contains_key(id) && group.error.as_ref().is_some_and(is_denied)));
    for group in groups.groups.values_mut() {
        group.offsets.retain(|key, _| topics.contains(&*key.topic));
        if let Some((_, error)) = group.topic_errors.iter().find(|(topic, _)| topics.contains(&topic[..])) {
            group.error = Some(error.clone());
        }
    }
    groups.gap().map_or(Ok(groups), |gap| Err(MirrorError::Unavailable(format!("cannot read {gap}"))))
}

/// How the local offset differs from the source's, if it does. An offset above the source's `end`
/// is copied as that end.
fn difference(
    partition: &TopicPartition,
    source: &CopiedOffset,
    end: Option<i64>,
    local: Option<&CopiedOffset>,
) -> Option<OffsetDifference> {
    let expected = source.offset.min(end.unwrap_or(i64::MAX));
    let message = match local {
        None => format!("it has an offset for {partition} only on the source"),
        Some(local) if local.offset != expected => {
            format!("its offset for {partition} is {} on the source and {} here", source.offset, local.offset)
        }
        Some(local) if local.metadata != source.metadata => format!("its metadata for {partition} differs"),
        Some(_) => return None,
    };
    Some(OffsetDifference { source: expected, local: local.map(|local| local.offset), message })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_group_differs_until_the_copy_reaches_its_first_offset() {
        let at = |source, local| OffsetDifference { source, local, message: String::new() };
        let first = at(700, Some(0));
        for (local, lasts) in [(None, true), (Some(0), true), (Some(100), true), (Some(700), false)] {
            assert_eq!(at(900, local).lasts_since(&first), lasts, "{local:?}");
        }
        let rewound = at(10, Some(50));
        assert!(at(20, Some(50)).lasts_since(&rewound));
        assert!(!at(20, Some(15)).lasts_since(&rewound));
    }
}
