//! Sends the group offsets of one read of the source (a *snapshot*) to the local group
//! coordinators, in one request per broker.
//!
//! It sends all offsets, and the coordinators write those that differ. So nothing here can get out
//! of step with a failover, or with an operator who deletes local offsets.
//!
//! Once a group has committed on this cluster, for any topic, it keeps its copied offsets even if
//! the source deletes or expires them.
//!
//! A *shard* is a partition of `__consumer_offsets`. It accepts a request only with its current
//! *ticket*, a random number that changes with each accepted request and each load. So a delayed
//! request never overwrites a later one.

use super::moved::NEVER_COPIED;
use super::snapshot::Snapshot;
use crate::coordinator::MirrorRun;
use crate::error::MirrorError;
use crate::rpc::{Call, MirrorBroker};
use futures_util::future::join_all;
use rookery_coordinator::group::mirrored::{
    Conflict, CopiedGroup, MirrorScope, ShardOffsets, ShardResult, StoreOffsets, StoredOffsets,
};
use rookery_coordinator::group::{GroupId, partition_of};
use rookery_peer::kind;
use rookery_protocol::topics::GROUP_METADATA_TOPIC;
use rookery_raft::ids::{NodeId, TopicId};
use rookery_raft::image::TopicImage;
use rookery_raft::shell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

impl Call for StoreOffsets {
    const KIND: u16 = kind::MIRROR_STORE_OFFSETS;
    const TIMEOUT: Duration = Duration::from_secs(10);
    type Response = StoredOffsets;

    async fn serve(self, on: Arc<MirrorBroker>) -> Result<Self::Response, MirrorError> {
        Ok(on.groups.store_mirrored_offsets(self).await)
    }
}

/// The result of sending one snapshot.
#[derive(Default)]
pub struct Outcome {
    /// Why some offsets were not stored, worded to follow "waiting for".
    pub failure: Option<String>,
    pub conflicts: Vec<(GroupId, TopicId, Conflict)>,
    /// The selected groups that have copied offsets here but were not sent, or were sent as
    /// deleted, or wait for an offset. The value is true for a share group.
    pub omitted: BTreeMap<String, bool>,
}

#[derive(Default)]
pub struct OffsetWriter {
    /// The ticket from each shard's last response.
    tickets: BTreeMap<i32, u64>,
}

impl OffsetWriter {
    pub async fn store(&mut self, run: &MirrorRun, snapshot: &Snapshot) -> Outcome {
        let mut outcome = Outcome::default();
        if snapshot.topics.is_empty() || !run.selection.has_groups() {
            return outcome;
        }
        let Some(topic) = run.ctx.image().topics.by_name(GROUP_METADATA_TOPIC).cloned() else {
            let first = snapshot.copies().into_iter().find(|group| !group.offsets.is_empty());
            if let Some(group) = first {
                // The lookup creates the topic.
                run.local.coordinators(&[group.id.to_string()]).await;
                outcome.failure = Some(format!("this cluster to create {GROUP_METADATA_TOPIC}"));
            }
            return outcome;
        };
        let mut shards: Vec<i32> = topic.iter().map(|(partition, _)| partition).collect();
        // A shard refuses a missing or stale ticket and returns the current one, so try twice.
        for _ in 0..2 {
            let mut calls = Vec::new();
            for (leader, request) in self.requests(run, snapshot, &topic, &std::mem::take(&mut shards)) {
                calls.push(run.ctx.call(leader, request));
            }
            for response in join_all(calls).await {
                match response {
                    Ok(results) => shards.extend(self.collect(results, &mut outcome)),
                    Err(error) => outcome.fail(error),
                }
            }
            if shards.is_empty() {
                break;
            }
        }
        if !shards.is_empty() {
            outcome.fail("it has changed");
        }
        outcome.omitted.retain(|id, _| run.selection.group(id));
        outcome
    }

    /// Builds one request for each broker that leads any of `shards`.
    ///
    /// A shard without groups is included too. It may have copied offsets to delete, and its ticket
    /// must change so that it refuses a delayed request.
    fn requests(
        &self,
        run: &MirrorRun,
        snapshot: &Snapshot,
        topic: &TopicImage,
        shards: &[i32],
    ) -> BTreeMap<NodeId, StoreOffsets> {
        let mut groups = BTreeMap::<i32, Vec<CopiedGroup>>::new();
        for group in snapshot.copies() {
            groups.entry(partition_of(&group.id, topic.partitions.len() as i32)).or_default().push(group);
        }
        let topics = snapshot.topics.values().map(|topic| (topic.id, topic.mirrored.revision)).collect();
        let log_starts = snapshot.log_starts.clone().unwrap_or_default();
        let scope = MirrorScope { mirror: run.name.clone(), coordinator_epoch: run.epoch, topics, log_starts };
        let mut requests = BTreeMap::new();
        for &shard in shards {
            let leader = topic.partition(shard).filter(|partition| partition.has_leader());
            // A leaderless shard goes to this broker, which reports that it is not the coordinator.
            let request = requests
                .entry(leader.map_or(run.ctx.node, |partition| partition.leader))
                .or_insert_with(|| StoreOffsets { scope: scope.clone(), shards: BTreeMap::new() });
            let ticket = self.tickets.get(&shard).copied();
            let mut offsets = ShardOffsets { ticket, groups: Vec::new(), held: Vec::new() };
            // Held offsets only move a group to the local log start (invariant 7 in `mod.rs`).
            let list = if snapshot.is_held() { &mut offsets.held } else { &mut offsets.groups };
            *list = groups.remove(&shard).unwrap_or_default();
            request.shards.insert(shard, offsets);
        }
        requests
    }

    /// Records one broker's results. Returns the shards to retry because their ticket was stale.
    fn collect(&mut self, results: StoredOffsets, outcome: &mut Outcome) -> Vec<i32> {
        let mut stale = Vec::new();
        for (shard, result) in results {
            match result {
                ShardResult::Stored { ticket, conflicts, omitted } => {
                    self.tickets.insert(shard, ticket);
                    outcome.conflicts.extend(conflicts);
                    outcome.omitted.extend(omitted.into_iter().map(|(id, is_share)| (id.to_string(), is_share)));
                }
                ShardResult::StaleTicket(ticket) => {
                    self.tickets.insert(shard, ticket);
                    stale.push(shard);
                }
                ShardResult::Fenced => outcome.fail("its metadata has another state of the mirror"),
                ShardResult::Unavailable(cause) => outcome.fail(format!("{GROUP_METADATA_TOPIC}-{shard}: {cause}")),
            }
        }
        stale
    }
}

impl Outcome {
    fn fail(&mut self, cause: impl std::fmt::Display) {
        self.failure = Some(format!("a group coordinator of this cluster: {cause}"));
    }
}

/// Tells the operator why a group's offsets for `topic` are not copied, and what to do about it.
pub fn explain(conflict: &Conflict, mirror: &str, topic: &str) -> String {
    let cause = match conflict {
        Conflict::Members => "it has members on both clusters. Stop those on the source",
        Conflict::LocalOffset => {
            "it has committed on this cluster, but has no members here. If it has moved, start it or delete its \
             offsets on the source. Otherwise delete the local offsets"
        }
        Conflict::GroupType => "it has another type on this cluster. Delete the local group",
        Conflict::Refused(cause) if cause == NEVER_COPIED => cause,
        Conflict::Refused(cause) => &format!("{}. Fix that", cause.trim_end_matches('.')),
    };
    let exclude = shell::command("rookery mirror alter {} --exclude-groups REGEX", &[&mirror]);
    format!("its offsets for {topic} are not copied: {cause}, or use `{exclude}`")
}
