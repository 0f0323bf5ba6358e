//! Finds which groups have *passed* the records of a search.
//!
//! A consumer group has passed a record if its committed offset is beyond it. A share group has if
//! it has finished the record. Only groups that the caller may describe are shown.

use super::found::FoundRecord;
use crate::groups::visible_groups;
use crate::{Api, Caller, Problem};
use rookery_client::share_groups::{WITHOUT_LAG, start_offsets};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use utoipa::ToSchema;

/// For all topics of a page together.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Limits the groups of one record. Each counts with its name and [`GROUP_BYTES`].
const GROUPS_BYTES_MAX: usize = 4 << 10;
const GROUP_BYTES: usize = size_of::<RecordGroup>();

/// A group that subscribes to the record's topic, or has offsets in it.
#[derive(Serialize, ToSchema)]
pub struct RecordGroup {
    pub name: String,
    /// Whether the group has committed a later offset, or a share group has finished the record.
    /// Null if a share group is working on records around it.
    has_passed: Option<bool>,
}

/// A group's progress in one topic.
struct Reader {
    name: String,
    partitions: BTreeMap<i32, Progress>,
}

struct Progress {
    /// The group has passed every offset below this one, and not this one.
    first_unfinished: Option<i64>,
    /// The group has passed no offset from this one on.
    next: i64,
}

impl Reader {
    fn has_passed(&self, record: &FoundRecord) -> Option<bool> {
        match self.partitions.get(&record.partition_id).filter(|progress| record.offset < progress.next) {
            // Between `first_unfinished` and `next`, it is unknown which records are finished.
            Some(progress) => progress.first_unfinished.filter(|at| record.offset <= *at).map(|at| record.offset < at),
            None => Some(false),
        }
    }
}

/// Sets the `groups` of each record. Returns why some groups are missing.
pub async fn add_groups(api: &Api, caller: &Caller, records: &mut [FoundRecord]) -> Vec<String> {
    let deadline = Instant::now() + TIMEOUT;
    let topics: BTreeSet<_> = records.iter().map(|record| record.topic_name.clone()).collect();
    let mut errors = BTreeSet::new();
    for topic in topics {
        let Ok(readers) = timeout_at(deadline, readers_of(api, caller, &topic, &mut errors)).await else {
            errors.insert(format!("the coordinators did not respond within {} s", TIMEOUT.as_secs()));
            break;
        };
        let readers = match readers {
            Ok(readers) => readers,
            Err(problem) => {
                errors.insert(problem.detail);
                continue;
            }
        };
        for record in records.iter_mut().filter(|record| record.topic_name == topic) {
            let group =
                |reader: &Reader| RecordGroup { name: reader.name.clone(), has_passed: reader.has_passed(record) };
            record.groups = Some(readers.iter().map(group).collect());
        }
    }
    Vec::from_iter(errors)
}

async fn readers_of(
    api: &Api,
    caller: &Caller,
    topic: &str,
    errors: &mut BTreeSet<String>,
) -> Result<Vec<Reader>, Problem> {
    let mut memory = api.memory.hold();
    let (groups, mut failures) = visible_groups(caller, Some(topic.into()), &mut memory).await?;
    errors.append(&mut failures);
    let mut readers = Vec::new();
    let mut free_bytes = GROUPS_BYTES_MAX;
    for group in groups {
        let Some(remaining) = free_bytes.checked_sub(GROUP_BYTES + group.id.len()) else {
            errors.insert(format!("topic {topic} has more groups than a record can list"));
            continue;
        };
        free_bytes = remaining;
        let stored = group.topics.into_iter().next().map(|(_, partitions)| partitions).unwrap_or_default();
        // Against an empty log, the lag is what a share group has left unfinished below `next`.
        let mut starts = BTreeMap::new();
        if stored.iter().any(|at| at.lag(0) > 0) {
            let offsets = caller.kafka().share_offsets(&group.id, WITHOUT_LAG).await;
            let all = offsets.and_then(start_offsets).unwrap_or_default();
            starts
                .extend(all.into_iter().filter(|(id, _)| *id.topic == *topic).map(|(id, start)| (id.partition, start)));
        }
        let partitions = stored.iter().map(|at| {
            let first_unfinished = if at.lag(0) > 0 { starts.get(&at.partition).copied() } else { Some(at.next) };
            (at.partition, Progress { first_unfinished, next: at.next })
        });
        readers.push(Reader { name: group.id.to_string(), partitions: partitions.collect() });
    }
    Ok(readers)
}
