//! Drives *promotions*, which make mirrored topics writable here without losing an acknowledged
//! record. A *fence* stops writes on the source, and then all topics of the promotion go from
//! `Promoting` to `Switching` at once.
//!
//! Each round takes each promotion through these steps. If any topic fails one, the round ends for
//! the whole promotion, and that topic's status names what it waits for.
//!
//! 1. The source has the same topics with the same partitions.
//! 2. There is no obstacle (`obstacles`). This is checked once, and again before a later fence.
//! 3. Every source leader confirms the fence, if there is one.
//! 4. The source's log ends have not changed for the quiet period, and the copy is complete. A
//!    topic that cannot be fenced also has no recent write (`recent_writes`).
//! 5. Configs, ACLs, quotas and group offsets are copied a last time.
//! 6. The log ends and the topics' identities are still the same, and the topics will be writable.
//! 7. One command switches all topics.
//!
//! An [`Attempt`] holds what a round needs from earlier ones. It starts again after a crash, and
//! when the promotion's topics change.

use super::fence::{self, Fencer, Step};
use super::obstacles::{self, Obstacles, OlderTransactions, offset_of, offsets_of};
use super::readiness::{QuietPeriod, SourceEnd, complete};
use super::task::MirrorTask;
use super::{LocalTopic, MirrorRun, Origin, listed, names_of, partitions_of, problem};
use crate::remote::OffsetKind;
use futures_util::future::{join, join4};
use rookery_api::MirrorFinding;
use rookery_raft::ids::TopicId;
use rookery_raft::mirror::{MirrorPhase, SourceFence, TopicChange};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// For how long a check without obstacles permits setting fences.
const OBSTACLE_CHECK_VALIDITY: Duration = Duration::from_secs(5);
const CHECK_PAUSE_MAX: Duration = Duration::from_secs(1);
/// A promotion that keeps the source fenced for longer needs an operator.
const FENCED_TIME_MAX: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Promotions {
    /// By the topics and their *revisions*, the versions of their states.
    attempts: BTreeMap<Vec<(TopicId, i64)>, Attempt>,
}

struct Attempt {
    began: Instant,
    not_before: Instant,
    check_passed_at: Option<Instant>,
    fenced_at: Option<Instant>,
    transactions: OlderTransactions,
    quiet: BTreeMap<TopicId, QuietPeriod>,
}

impl Promotions {
    pub async fn round(&mut self, task: &MirrorTask, fencer: &mut Fencer) {
        let mut previous = std::mem::take(&mut self.attempts);
        let mut findings = Vec::new();
        for topics in task.run.promotions() {
            let key: Vec<_> = topics.iter().map(|topic| (topic.id, topic.mirrored.revision)).collect();
            let mut attempt = previous.remove(&key).unwrap_or_else(Attempt::new);
            if Instant::now() >= attempt.not_before
                && let Err(obstacles) = attempt.advance(task, fencer, &topics).await
            {
                obstacles.show(&task.run, &topics);
            }
            findings.extend(attempt.overdue(&topics));
            self.attempts.insert(key, attempt);
        }
        task.run.observations.lock().set_findings(Origin::Promotions, findings);
    }
}

impl Attempt {
    fn new() -> Self {
        Self {
            began: Instant::now(),
            not_before: Instant::now(),
            check_passed_at: None,
            fenced_at: None,
            transactions: OlderTransactions::default(),
            quiet: BTreeMap::new(),
        }
    }

    /// An error for the status once the source has been fenced for `FENCED_TIME_MAX`.
    fn overdue(&self, topics: &[LocalTopic]) -> Option<MirrorFinding> {
        self.fenced_at.filter(|at| at.elapsed() >= FENCED_TIME_MAX)?;
        let message = "neither cluster accepts writes while the promotion waits; remove the cause in the status, or \
                       cancel it with `resume`";
        Some(problem("topic", listed(&names_of(topics)), message))
    }

    /// Runs the steps of the module doc, up to the first that has an obstacle.
    async fn advance(
        &mut self,
        task: &MirrorTask,
        fencer: &mut Fencer,
        topics: &[LocalTopic],
    ) -> Result<(), Obstacles> {
        let run = &task.run;
        let mut previous = std::mem::take(&mut self.quiet);
        let listing = obstacles::same_topics(run, topics).await?;
        let steps = fence::steps(&run.source, &listing, topics).await;
        if steps.values().any(|step| matches!(step, Ok(Step::Proceed(Some(_))))) {
            self.fenced_at.get_or_insert_with(Instant::now);
        }
        let lacks_fence = steps.values().any(|step| matches!(step, Ok(Step::Set(_))));
        if self.check_passed_at.is_none_or(|at| lacks_fence && at.elapsed() >= OBSTACLE_CHECK_VALIDITY) {
            let (checked, quiet) =
                join(self.check_obstacles(task, topics, &steps), begin_quiet(run, topics, &steps)).await;
            previous = quiet;
            // The longer an attempt has been blocked, the less often it is checked.
            if checked.is_err() {
                self.not_before = Instant::now() + (self.began.elapsed() / 10).min(CHECK_PAUSE_MAX);
            }
            checked?;
            self.check_passed_at = Some(Instant::now());
        }
        let fences = fencer.advance(run, topics, &steps).await?;
        self.require_quiet(run, topics, &fences, previous).await?;
        task.writes.obstacles(run, topics, &steps).await.into_result()?;

        obstacles::in_metadata(task, &listing, topics).await.into_result()?;
        let ids: Vec<TopicId> = topics.iter().map(|topic| topic.id).collect();
        let mut finished = task.groups.finish(&ids).await;
        Obstacles::of(topics, |topic| finished.remove(&topic.id).expect("`finish` has a result for each topic"))
            .into_result()?;

        let log_ends = run.source.offsets(&partitions_of(topics), OffsetKind::LogEnd).await;
        Obstacles::of(topics, |topic| {
            let quiet = self.quiet.get(&topic.id).expect("the topic has passed its quiet period");
            if offsets_of(topic, &log_ends)? == quiet.log_ends { Ok(()) } else { Err(quiet.waiting_for()) }
        })
        .into_result()?;
        obstacles::same_topics(run, topics).await?;
        obstacles::in_this_cluster(run, topics).await.into_result()?;
        switch(run, topics).await?;
        self.fenced_at = None;
        Ok(())
    }

    async fn check_obstacles(
        &mut self,
        task: &MirrorTask,
        topics: &[LocalTopic],
        steps: &fence::Steps,
    ) -> Result<(), Obstacles> {
        let is_whole = task.run.mirror().is_some_and(|mirror| matches!(mirror.phase, MirrorPhase::Promoting { .. }));
        let (found, open) =
            join(obstacles::find(task, topics, steps, is_whole), self.transactions.check(&task.run, topics)).await;
        // While another obstacle lasts, a newer transaction may begin to hang.
        found.into_result().inspect_err(|_| self.transactions = OlderTransactions::default())?;
        open.into_result()
    }

    /// Step 4: the source's log ends have stayed the same, and the copy has reached them.
    async fn require_quiet(
        &mut self,
        run: &MirrorRun,
        topics: &[LocalTopic],
        fences: &BTreeMap<TopicId, SourceFence>,
        mut previous: BTreeMap<TopicId, QuietPeriod>,
    ) -> Result<(), Obstacles> {
        let partitions = partitions_of(topics);
        let (log_ends, high_watermarks, last_stables, progress) = join4(
            run.source.offsets_at_known_leaders(&partitions, OffsetKind::LogEnd),
            run.source.offsets_at_known_leaders(&partitions, OffsetKind::HighWatermark),
            run.source.offsets_at_known_leaders(&partitions, OffsetKind::LastStable),
            run.ctx.progress(&run.name),
        )
        .await;
        let now = Instant::now();
        Obstacles::of(topics, |topic| {
            let fence = fences.get(&topic.id).copied();
            let quiet = QuietPeriod::observe(previous.remove(&topic.id), offsets_of(topic, &log_ends)?, fence, now);
            self.quiet.entry(topic.id).or_insert(quiet).check(now)?;
            topic.partitions().iter().try_for_each(|(id, named)| {
                let source = SourceEnd {
                    log_end: offset_of(named, &log_ends)?,
                    high_watermark: offset_of(named, &high_watermarks)?,
                    last_stable: offset_of(named, &last_stables)?,
                };
                complete(id.partition, source, topic.progress(*id, &progress))
            })
        })
        .into_result()
    }
}

/// Starts the quiet period early if no topic gets a fence, because it then need not wait for the
/// check of obstacles.
async fn begin_quiet(run: &MirrorRun, topics: &[LocalTopic], steps: &fence::Steps) -> BTreeMap<TopicId, QuietPeriod> {
    if !steps.values().all(|step| matches!(step, Ok(Step::Proceed(None) | Step::Unfenceable(_)))) {
        return BTreeMap::new();
    }
    let log_ends = run.source.offsets_at_known_leaders(&partitions_of(topics), OffsetKind::LogEnd).await;
    let now = Instant::now();
    let begin = |topic| Some(QuietPeriod::observe(None, offsets_of(topic, &log_ends).ok()?, None, now));
    topics.iter().filter_map(|topic| Some((topic.id, begin(topic)?))).collect()
}

async fn switch(run: &MirrorRun, topics: &[LocalTopic]) -> Result<(), Obstacles> {
    let failure = match run.command(topics.iter().map(|topic| topic.change(TopicChange::Switch)).collect()).await {
        Ok(mut refusals) => refusals.pop().map(|(_, cause)| cause),
        Err(error) => Some(error.to_string()),
    };
    Obstacles::shared(failure.map(|cause| format!("the controller ({cause}); check this cluster's health")))
        .into_result()
}
