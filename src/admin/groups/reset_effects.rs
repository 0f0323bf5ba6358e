//! The side effects of an offset reset, and what can undo it. A *queue* is a share group, and a
//! *redrive* sends its dead letters back for delivery.

use super::Group;
use crate::Caller;
use crate::positions::group_history;
use crate::previews::words::{counted, duration};
use crate::queues::{self, CONCURRENCY, pending_dead_letters, shares_dead_letter_topic};
use futures_util::{StreamExt, stream};
use rookery_raft::ids::TopicPartition;
use rookery_share::manager::RecordQuery;
use rookery_share::partition::RecordState;
use std::collections::BTreeSet;

/// A consumer that has committed within this time is probably still running.
const RECENT_COMMIT_MS: i64 = 60_000;

/// Warns of a consumer that assigns its own partitions. It is no member, so it shows only in its
/// commits: those that came after the last member had left.
pub(super) async fn recent_commit(
    caller: &Caller,
    group: &Group,
    selected: &BTreeSet<TopicPartition>,
) -> Option<String> {
    if group.is_share() || !group.described.common.members.is_empty() {
        return None;
    }
    let history = group_history(caller, &group.id).await?;
    let committed_ms =
        history.partitions.iter().filter(|at| selected.contains(&at.id)).filter_map(|at| at.committed_ms).max()?;
    let left_ms = history.rebalances.events.last().map_or(0, |event| event.unix_ms);
    let age_ms = history.now_ms.saturating_sub(committed_ms);
    (committed_ms > left_ms && age_ms < RECENT_COMMIT_MS).then(|| {
        format!(
            "the group has no members, but an offset was committed {} ago; unless that was a reset, stop the \
             consumer that assigns its own partitions, or its next commit undoes this reset",
            duration((age_ms / 1000).max(1).cast_unsigned() * 1000)
        )
    })
}

/// Warns that a queue keeps the dead letters of the records that it delivers again.
pub(super) async fn kept_dead_letters(caller: &Caller, queue: &str) -> Option<String> {
    let count = pending_dead_letters(caller, queue).await.filter(|count| *count > 0)?;
    let bound = if shares_dead_letter_topic(&caller.image(), queue) { "up to " } else { "" };
    Some(format!(
        "the queue keeps {bound}{}; a later redrive runs those records again, even if they succeed after this \
         reset, unless you dismiss the dead letters first",
        counted(count, "dead letter")
    ))
}

/// The number of a queue's locked records from each of these offsets on. A reset ends their locks,
/// so they are delivered again. A leader that does not respond has no locks that would last.
pub(super) async fn locked_records(caller: &Caller, queue: &str, starts: &[(TopicPartition, i64)]) -> Vec<i64> {
    let mut requests = Vec::new();
    for (id, from) in starts {
        let query = RecordQuery { from: *from, limit: usize::MAX, state: Some(RecordState::Acquired) };
        requests.push(async move {
            let report = queues::report(caller, queue, id, query).await.ok().flatten();
            report.map_or(0, |report| report.records.len() as i64)
        });
    }
    stream::iter(requests).buffered(CONCURRENCY).collect().await
}
