//! Moves topics from `Promoting` to `Switching` without losing an acknowledged record.
//!
//! Each round takes all promoting topics through these steps. A topic that fails one leaves the
//! round, and its status names what it waits for.
//!
//! 1. The source has the same topic with the same partitions, and the copy has nearly caught up.
//!    So has that of `_schemas`.
//! 2. Every source leader confirms the fence, if there is one.
//! 3. The source's log ends have not changed for the quiet period, and the copy is complete.
//! 4. Configs, ACLs, quotas and group offsets are copied a last time.
//! 5. The log ends and the topic's identity are still the same.
//! 6. The topic switches, together with those that share groups with it.
//!
//! A round depends on earlier ones only for the quiet period, which starts again after a crash.

use super::fence::Fencer;
use super::readiness::{Quiet, SourceEnd, complete, held_back, nearly_caught_up};
use super::run::Progress;
use super::task::MirrorTask;
use super::{LocalTopic, MirrorRun, TopicNote, names_of, partitions_of, schemas};
use crate::error::MirrorError;
use crate::remote::OffsetKind;
use crate::sync::configs::Omissions;
use crate::sync::listing::{Listing, Presence};
use crate::sync::topics;
use futures_util::future::{join, join3};
use rookery_raft::ids::{TopicId, TopicPartition};
use rookery_raft::mirror::{CoordinatorChange, TopicChange};
use std::collections::BTreeMap;
use tokio::time::Instant;

#[derive(Default)]
pub(super) struct Promotion {
    fencer: Fencer,
    quiet: BTreeMap<TopicId, Quiet>,
}

struct Round<'a> {
    run: &'a MirrorRun,
    ready: Vec<LocalTopic>,
    /// The names of the topics that have left the round.
    blocked: Vec<String>,
}

impl Promotion {
    pub async fn round(&mut self, task: &MirrorTask) {
        let mut round = Round { run: &task.run, ready: task.run.promoting(), blocked: Vec::new() };
        if round.ready.is_empty() {
            *self = Self::default();
        } else if let Err(waiting_for) = self.advance(task, &mut round).await {
            round.require(|_| Err(waiting_for.clone()));
        }
    }

    /// An error applies to all topics that are still in the round.
    async fn advance(&mut self, task: &MirrorTask, round: &mut Round<'_>) -> Result<(), String> {
        let run = &task.run;
        let previous = std::mem::take(&mut self.quiet);
        let (listing, progress) = join(round.require_same_topics(), run.ctx.progress(&run.name)).await;
        let listing = listing?;
        round.require(|topic| {
            let mut partitions = topic.partitions().into_iter();
            partitions.try_for_each(|(id, _)| nearly_caught_up(id.partition, topic.progress(id, &progress)))
        });
        schemas::check_copy(run, &progress)?;
        // Without these checks, the source would be fenced for a promotion that cannot end.
        round.require(|topic| task.groups.conflict(topic.id).map_or(Ok(()), Err));
        round.keep_groups_together(task);
        let acl_obstacle = run.observations.lock().acl_obstacle.clone();
        acl_obstacle.map_or(Ok(()), |error| Err(for_acls(error)))?;
        self.require_quiet(round, &listing, &progress, previous).await;
        round.keep_groups_together(task);
        if round.ready.is_empty() {
            return Ok(());
        }

        let mut omissions = Omissions::default();
        let (errors, acls) =
            join(topics::update(run, &listing, &round.ready, &mut omissions), task.sync_security()).await;
        let errors = errors.map_err(|error| format!("the topic's configs ({error}); check both clusters' brokers"))?;
        acls.map_err(for_acls)?;
        round.require(|topic| errors.get(&topic.id).map_or(Ok(()), |error| Err(format!("its configs: {error}"))));
        let ids: Vec<TopicId> = round.ready.iter().map(|topic| topic.id).collect();
        let mut finished = task.groups.finish(&ids).await;
        round.require(|topic| finished.remove(&topic.id).expect("`finish` has a result for each topic"));
        if round.ready.is_empty() {
            return Ok(());
        }

        let log_ends = run.source.offsets(&partitions_of(&round.ready), OffsetKind::LogEnd).await;
        round.require(|topic| {
            let quiet = self.quiet.get(&topic.id).expect("the topic has passed its quiet period");
            if offsets_of(topic, &log_ends)? == quiet.log_ends { Ok(()) } else { Err(quiet.waiting_for()) }
        });
        round.require_same_topics().await?;
        round.keep_groups_together(task);
        let switches = round.ready.iter().map(|topic| topic.change(TopicChange::Switch)).collect();
        round.commit(switches).await
    }

    async fn require_quiet(
        &mut self,
        round: &mut Round<'_>,
        listing: &Listing,
        progress: &Progress,
        mut previous: BTreeMap<TopicId, Quiet>,
    ) {
        let run = round.run;
        let fences = self.fencer.advance(run, listing, &round.ready).await;
        let fence_of = |id: TopicId| fences.get(&id).cloned().expect("the fencer has a state for each topic");
        round.require(|topic| fence_of(topic.id).map(|_| ()));
        let partitions = partitions_of(&round.ready);
        let (log_ends, high_watermarks, last_stables) = join3(
            run.source.offsets(&partitions, OffsetKind::LogEnd),
            run.source.offsets(&partitions, OffsetKind::HighWatermark),
            run.source.offsets(&partitions, OffsetKind::LastStable),
        )
        .await;
        let now = Instant::now();
        round.require(|topic| {
            let quiet =
                Quiet::observe(previous.remove(&topic.id), offsets_of(topic, &log_ends)?, fence_of(topic.id)?, now);
            self.quiet.entry(topic.id).or_insert(quiet).check(now)?;
            topic.partitions().iter().try_for_each(|(id, named)| {
                let source = SourceEnd {
                    log_end: offset_of(named, &log_ends)?,
                    high_watermark: offset_of(named, &high_watermarks)?,
                    last_stable: offset_of(named, &last_stables)?,
                };
                complete(id.partition, source, topic.progress(*id, progress))
            })
        });
    }
}

impl Round<'_> {
    fn require(&mut self, mut check: impl FnMut(&LocalTopic) -> Result<(), String>) {
        self.ready.retain(|topic| {
            let Err(waiting_for) = check(topic) else { return true };
            let note = TopicNote { waiting_for: Some(waiting_for), ..Default::default() };
            // With the round's revision, so that a cancelled promotion leaves no note.
            self.run.observations.lock().notes.insert(topic.id, (topic.mirrored.revision, note));
            self.blocked.push(topic.name.clone());
            false
        });
    }

    async fn require_same_topics(&mut self) -> Result<Listing, String> {
        let listing = Listing::read(&self.run.source, Some(&names_of(&self.ready))).await;
        let listing = listing.map_err(|error| format!("the source ({error}); if it is lost, use `failover`"))?;
        self.require(|topic| match listing.presence(topic) {
            Presence::Same => Ok(()),
            Presence::Grown(_) => Err("the source's new partitions, which the next poll creates here".to_owned()),
            other => Err(format!("the source's topic ({other}); if it is lost, use `failover`")),
        });
        Ok(listing)
    }

    fn keep_groups_together(&mut self, task: &MirrorTask) {
        if self.blocked.is_empty() || self.ready.is_empty() {
            return;
        }
        let sets = task.groups.topic_sets();
        let ready = names_of(&self.ready);
        let blocked = self.blocked.clone();
        let blocked: Vec<&str> = blocked.iter().map(String::as_str).collect();
        let held = held_back(&sets, ready.iter().map(String::as_str).collect(), &blocked);
        self.require(|topic| match held.get(topic.name.as_str()) {
            Some(other) => Err(format!("topic {other}, which its groups also read; see that topic's status")),
            None => Ok(()),
        });
    }

    /// A topic with a refused change leaves the round.
    async fn commit(&mut self, changes: Vec<CoordinatorChange>) -> Result<(), String> {
        let for_controller = |cause: String| format!("the controller ({cause}); check this cluster's health");
        let refusals = self.run.change(changes.clone()).await.map_err(|error| for_controller(error.to_string()))?;
        let mut refused = BTreeMap::new();
        for (index, cause) in refusals {
            if let Some(CoordinatorChange::Topic { id, .. }) = changes.get(index) {
                refused.insert(*id, for_controller(cause));
            }
        }
        self.require(|topic| refused.remove(&topic.id).map_or(Ok(()), Err));
        Ok(())
    }
}

type Offsets = BTreeMap<TopicPartition, Result<i64, MirrorError>>;

fn offset_of(partition: &TopicPartition, offsets: &Offsets) -> Result<i64, String> {
    offsets.get(partition).cloned().expect("each requested partition has a result").map_err(|error| {
        format!("the source's end of partition {} ({error}); repair the source, or use `failover`", partition.partition)
    })
}

fn offsets_of(topic: &LocalTopic, offsets: &Offsets) -> Result<Vec<i64>, String> {
    topic.partitions().iter().map(|(_, partition)| offset_of(partition, offsets)).collect()
}

fn for_acls(error: MirrorError) -> String {
    format!("the ACLs ({error}); fix that, or stop copying ACLs with `rookery mirror alter NAME --acls=false`")
}
