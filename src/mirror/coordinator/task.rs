//! The loops that a mirror's coordinator runs: they poll the source and drive *promotions*, which
//! make its topics writable here. They run concurrently, so a slow request delays only its own
//! loop.
//!
//! Each loop runs at once when the mirror's spec, its phase or a topic's state changes, and
//! otherwise at an interval.

use super::after_switch::SourceWatch;
use super::catch_up::CatchUp;
use super::fence::Fencer;
use super::promotion::Promotions;
use super::recent_writes::RecentWrites;
use super::{CoordinatorReport, MirrorRun, Origin, listed, notice, problem};
use crate::error::MirrorError;
use crate::groups::GroupSync;
use crate::sync::topics::TopicSync;
use crate::sync::users::UserSync;
use crate::sync::{acls, quotas};
use crate::{resync, way_back};
use futures_util::FutureExt;
use futures_util::future::{join, join_all};
use rookery_api::MirrorFinding;
use rookery_raft::mirror::{CoordinatorChange, MirrorPhase};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex as AsyncMutex, watch};
use tokio::time::{Instant, timeout};

const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// Extends the interval of a large mirror, because each poll reads all configs.
const POLL_INTERVAL_PER_TOPIC: Duration = Duration::from_millis(2);
const GROUP_INTERVAL: Duration = Duration::from_secs(1);
const FIRST_COPY_INTERVAL: Duration = Duration::from_millis(500);
/// The pause between a promotion's rounds grows from the first value to the second.
const ROUND_PAUSE_MIN: Duration = Duration::from_millis(50);
const ROUND_PAUSE_MAX: Duration = Duration::from_millis(250);

pub(super) struct MirrorTask {
    pub run: MirrorRun,
    pub groups: GroupSync,
    pub users: UserSync,
    pub catch_up: CatchUp,
    pub writes: RecentWrites,
    /// Held while quotas are copied, so that an older read never replaces a newer one.
    quota_lock: AsyncMutex<()>,
}

struct Wakeups(watch::Receiver<()>);

impl Wakeups {
    /// Waits for a change or for `interval`. Returns whether a change ended the wait.
    async fn wait(&mut self, interval: Duration) -> bool {
        timeout(interval, self.0.changed()).await.is_ok()
    }
}

impl MirrorTask {
    pub fn new(run: MirrorRun) -> Self {
        let groups = GroupSync::new(run.clone());
        let users = UserSync::new(run.clone());
        Self {
            run,
            groups,
            users,
            catch_up: CatchUp::default(),
            writes: RecentWrites::default(),
            quota_lock: AsyncMutex::default(),
        }
    }

    pub fn report(&self) -> CoordinatorReport {
        let mut report = self.run.observations.lock().report(&self.run.ctx.image());
        report.groups = self.groups.status();
        report.findings.extend(self.groups.findings());
        if !self.run.needs_source() {
            report.source_error = None;
        }
        report
    }

    /// Runs all loops, until the future is dropped.
    pub async fn drive(self: Arc<Self>) {
        let (changes, _) = watch::channel(());
        let loops = [
            self.publish_changes(&changes).boxed(),
            self.poll_topics(Wakeups(changes.subscribe())).boxed(),
            self.poll_security(Wakeups(changes.subscribe())).boxed(),
            self.poll_users(Wakeups(changes.subscribe())).boxed(),
            self.poll_groups(Wakeups(changes.subscribe())).boxed(),
            self.poll_progress(Wakeups(changes.subscribe())).boxed(),
            self.promote(Wakeups(changes.subscribe())).boxed(),
            self.watch_source(Wakeups(changes.subscribe())).boxed(),
            resync::run(self.run.clone()).boxed(),
            way_back::run(self.run.clone()).boxed(),
        ];
        join_all(loops).await;
    }

    /// Copies ACLs and quotas. Fails only because of ACLs: a missing quota does not delay a
    /// promotion.
    pub async fn sync_security(&self) -> Result<(), MirrorError> {
        let _guard = self.quota_lock.lock().await;
        let (acls_copied, ()) = join(acls::sync(&self.run), quotas::sync(&self.run)).await;
        acls_copied
    }

    /// Wakes the other loops when the mirror's spec, its phase or a topic's state changes.
    async fn publish_changes(&self, changes: &watch::Sender<()>) {
        let name = &self.run.name;
        let mut images = self.run.ctx.images();
        let mut last = None;
        loop {
            let image = images.borrow_and_update().clone();
            let mirror = image.mirrors().get(name).map(|mirror| (mirror.spec.clone(), mirror.phase));
            let revisions: Vec<_> = image.mirrors().topics_of(name).map(|(id, topic)| (id, topic.revision)).collect();
            let current = Some((mirror, revisions));
            if last.is_some() && last != current {
                changes.send_replace(());
            }
            last = current;
            if images.changed().await.is_err() {
                return;
            }
        }
    }

    async fn poll_topics(&self, mut wakeups: Wakeups) {
        let mut topics = TopicSync::default();
        loop {
            // Only a listing from after the last switch shows that no topic is left behind.
            let was_closable = self.is_closable();
            let error = topics.poll(&self.run).await.err().map(|error| error.to_string());
            self.run.observations.lock().source_error.clone_from(&error);
            let obstacle = if was_closable && self.is_closable() { self.close(error).await.err() } else { None };
            self.run.observations.lock().set_findings(Origin::Closing, Vec::from_iter(obstacle));
            let count = self.run.ctx.image().mirrors().topics_of(&self.run.name).count();
            wakeups.wait(POLL_INTERVAL + POLL_INTERVAL_PER_TOPIC * count as u32).await;
        }
    }

    /// Whether a promotion of the whole mirror has made every topic writable.
    fn is_closable(&self) -> bool {
        self.run.mirror().is_some_and(|mirror| matches!(mirror.phase, MirrorPhase::Promoting { .. }))
            && self.run.topics(|state| state.is_mirrored()).is_empty()
    }

    /// Ends such a promotion after a last copy of ACLs and users. The error says what it waits for.
    async fn close(&self, poll_error: Option<String>) -> Result<(), MirrorFinding> {
        let name = &self.run.name;
        let waiting = |what: String| notice("source", name, format!("the promotion waits for {what}"));
        if let Some(error) = poll_error {
            return Err(waiting(format!("a last topic listing ({error}); `failover` ends it without the source")));
        }
        let uncreated = Vec::from_iter(self.run.observations.lock().uncreated.keys().cloned());
        if !uncreated.is_empty() {
            let message = "the promotion waits for these topics, which could not be created; fix the cause in their \
                           status, or leave them out with `rookery mirror alter NAME --exclude-topics REGEX`";
            return Err(problem("topic", listed(&uncreated), message));
        }
        let (acls, users) = join(self.sync_security(), self.users.sync()).await;
        acls.map_err(|error| waiting(format!("the ACLs: {error}")))?;
        users.map_err(|error| waiting(format!("the users: {error}")))?;
        // The mirror's user need not have the right to list the source's users.
        if let Err(error) = self.users.mark_shared().await {
            tracing::debug!(mirror = name, %error, "cannot list the source's users");
        }
        let closed = self.run.change_all(vec![CoordinatorChange::Close]).await;
        closed.map_err(|error| waiting(format!("the controller: {error}")))
    }

    async fn poll_security(&self, mut wakeups: Wakeups) {
        loop {
            if let Err(error) = self.sync_security().await {
                tracing::debug!(mirror = self.run.name, %error, "cannot copy ACLs");
            }
            wakeups.wait(POLL_INTERVAL).await;
        }
    }

    async fn poll_users(&self, mut wakeups: Wakeups) {
        let mut next_listing = None;
        loop {
            self.users.poll(&mut next_listing).await;
            wakeups.wait(POLL_INTERVAL).await;
        }
    }

    async fn poll_groups(&self, mut wakeups: Wakeups) {
        loop {
            self.groups.poll().await;
            wakeups.wait(GROUP_INTERVAL).await;
        }
    }

    async fn poll_progress(&self, mut wakeups: Wakeups) {
        loop {
            let topics = self.run.topics(|state| state.is_mirrored());
            if !topics.is_empty() {
                let progress = self.run.ctx.progress(&self.run.name).await;
                self.writes.observe(&topics, &progress);
                if let Err(error) = self.run.change(self.catch_up.observe(&self.run, &topics, &progress)).await {
                    tracing::debug!(mirror = self.run.name, %error, "cannot record when topics caught up");
                }
            }
            let findings = self.catch_up.retain(&topics);
            self.run.observations.lock().set_findings(Origin::CatchUp, findings);
            let is_first_copy =
                topics.iter().any(|topic| topic.mirrored.state.is_fetching() && topic.mirrored.caught_up_ms.is_none());
            wakeups.wait(if is_first_copy { FIRST_COPY_INTERVAL } else { POLL_INTERVAL }).await;
        }
    }

    /// Drives promotions. One loop sets and lifts their fences, which stop writes on the source, so
    /// that those requests never overlap.
    async fn promote(&self, mut wakeups: Wakeups) {
        let mut promotions = Promotions::default();
        let mut fencer = Fencer::default();
        let mut changed_at = Instant::now();
        let mut next_lift = changed_at;
        loop {
            if Instant::now() >= next_lift {
                let findings = fencer.lift_cancelled(&self.run).await;
                self.run.observations.lock().set_findings(Origin::Fences, findings);
                next_lift = Instant::now() + POLL_INTERVAL;
            }
            promotions.round(self, &mut fencer).await;
            let pause = (changed_at.elapsed() / 20).clamp(ROUND_PAUSE_MIN, ROUND_PAUSE_MAX);
            let pause = if self.run.promotions().is_empty() { POLL_INTERVAL } else { pause };
            if wakeups.wait(pause).await {
                changed_at = Instant::now();
                next_lift = changed_at;
            }
        }
    }

    async fn watch_source(&self, mut wakeups: Wakeups) {
        let mut watch = SourceWatch::default();
        loop {
            watch.poll(&self.run).await;
            wakeups.wait(POLL_INTERVAL).await;
        }
    }
}
