//! Counts the records that a change can delete, and finds the groups that have not read them.
//!
//! The counts are differences of offsets, so they include markers and compacted records.

use super::words::counted;
use crate::groups::{PARTITION_BYTES, visible_groups};
use crate::positions::{PartialOffsets, partial_offsets};
use crate::{Api, Caller, Problem};
use rookery_api::{ChangePreview, UnreadRecords};
use rookery_client::{EARLIEST, LATEST, now_ms};
use rookery_coordinator::group::summary::{GroupSummary, PartitionProgress};
use rookery_raft::ids::TopicPartition;
use rookery_raft::image::TopicImage;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

const GROUPS_MAX: usize = 100;
const GROUPS_IN_DETAILS_MAX: usize = 10;

/// Up to where a change deletes a partition's records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cutoff {
    Before(i64),
    /// An age in milliseconds.
    OlderThan(u64),
    /// Any record may be among them, as with compaction.
    Unknown,
}

/// The same cutoff in every partition.
pub fn whole(topic: &TopicImage, cutoff: Cutoff) -> impl Iterator<Item = (TopicPartition, Cutoff)> {
    topic.iter().map(move |(partition, _)| (TopicPartition { topic: topic.name.clone(), partition }, cutoff))
}

/// Sets `records` and `unread`, and adds details. The caller may describe the `affected` topics.
pub async fn measure(
    api: &Api,
    caller: &Caller,
    affected: &BTreeMap<TopicPartition, Cutoff>,
    preview: &mut ChangePreview,
) -> Result<(), Problem> {
    caller.await_quota().await?;
    let _memory = api.memory.take(affected.len() * PARTITION_BYTES)?;
    let ranges = ranges(caller, affected).await;
    let unchecked = affected.len() - ranges.len();
    if unchecked == 0 && affected.values().all(|cutoff| *cutoff != Cutoff::Unknown) {
        preview.records = Some(ranges.values().map(|range| range.end - range.start).fold(0, i64::saturating_add));
    }

    let first = affected.keys().next().map(|id| id.topic.clone());
    let only = first.filter(|first| affected.keys().all(|id| id.topic == *first));
    let mut memory = api.memory.hold();
    let (groups, errors) = visible_groups(caller, only, &mut memory).await?;
    let mut behind: Vec<_> = groups.iter().filter_map(|group| unread_by(group, &ranges)).collect();
    behind.sort_by_key(|unread| Reverse(unread.records));
    for UnreadRecords { group, records } in behind.iter().take(GROUPS_IN_DETAILS_MAX) {
        preview.details.push(format!("group {group} has not read up to {records} of the affected records"));
    }
    if behind.len() > GROUPS_IN_DETAILS_MAX {
        preview
            .details
            .push(format!("the same holds for {}", counted(behind.len() - GROUPS_IN_DETAILS_MAX, "more group")));
    }
    behind.truncate(GROUPS_MAX);
    preview.unread = behind;
    if unchecked > 0 {
        preview.details.push(format!("not checked, without a leader: {}", counted(unchecked, "partition")));
    }
    preview.details.extend(errors.first().map(|error| format!("some groups were not checked: {error}")));
    Ok(())
}

/// The affected offsets of each partition whose leader responds.
async fn ranges(caller: &Caller, affected: &BTreeMap<TopicPartition, Cutoff>) -> BTreeMap<TopicPartition, Range<i64>> {
    let at = |timestamp| partial_offsets(caller.kafka(), affected.keys(), timestamp);
    let (starts, ends) = tokio::join!(at(EARLIEST), at(LATEST));
    let mut ages = BTreeSet::new();
    for cutoff in affected.values() {
        if let Cutoff::OlderThan(age) = cutoff {
            ages.insert(*age);
        }
    }
    let mut first_kept = BTreeMap::new();
    for age in ages {
        first_kept.insert(age, at(now_ms().saturating_sub_unsigned(age).max(0)).await);
    }
    let range = |id: &TopicPartition, cutoff: Cutoff| {
        let find = |offsets: &PartialOffsets| offsets.get(id)?.as_ref().ok().copied();
        let start = find(&starts)?;
        let end = find(&ends)?;
        let cut = match cutoff {
            Cutoff::Before(offset) => offset,
            // -1 means that every record is older.
            Cutoff::OlderThan(age) => Some(find(&first_kept[&age])?).filter(|offset| *offset >= 0).unwrap_or(end),
            Cutoff::Unknown => end,
        };
        Some(start..cut.min(end).max(start))
    };
    affected.iter().filter_map(|(id, cutoff)| Some((id.clone(), range(id, *cutoff)?))).collect()
}

fn unread_by(group: &GroupSummary, ranges: &BTreeMap<TopicPartition, Range<i64>>) -> Option<UnreadRecords> {
    let mut records: i64 = 0;
    for (topic, partitions) in &group.topics {
        for progress in partitions {
            let id = TopicPartition { topic: topic.clone(), partition: progress.partition };
            records = records.saturating_add(ranges.get(&id).map_or(0, |range| unread_in(progress, range)));
        }
    }
    (records > 0).then(|| UnreadRecords { group: group.id.to_string(), records })
}

fn unread_in(progress: &PartitionProgress, range: &Range<i64>) -> i64 {
    progress.lag(range.end).min(range.end - range.start)
}
