//! Finds what would keep a *promotion* (the planned move of mirrored topics to this cluster) from
//! ending, before its *fence* stops the source's producers.
//!
//! The checks change nothing on the source. On this cluster they run only the copies that the
//! mirror repeats anyway, so that the results are current.

use super::readiness::{nearly_caught_up, open_transaction};
use super::task::MirrorTask;
use super::{LocalTopic, MirrorRun, TopicNote, fence, names_of, partitions_of, problem, schemas, writable};
use crate::error::{MirrorError, printable};
use crate::remote::OffsetKind;
use crate::sync::configs::Omissions;
use crate::sync::listing::{Listing, Presence};
use crate::sync::topics;
use futures_util::future::{join, join4};
use rookery_api::MirrorFinding;
use rookery_raft::ids::TopicPartition;
use std::collections::{BTreeMap, BTreeSet};

/// The reasons why a promotion cannot finish. Each text completes the phrase "waiting for".
#[derive(Default)]
pub struct Obstacles {
    /// Those of the promotion as a whole.
    shared: Vec<String>,
    by_topic: BTreeMap<String, Vec<String>>,
}

impl Obstacles {
    pub fn shared(causes: impl IntoIterator<Item = String>) -> Self {
        Self { shared: causes.into_iter().collect(), ..Self::default() }
    }

    pub fn of(topics: &[LocalTopic], mut check: impl FnMut(&LocalTopic) -> Result<(), String>) -> Self {
        let by_topic = topics.iter().filter_map(|topic| Some((topic.name.clone(), vec![check(topic).err()?])));
        Self { by_topic: by_topic.collect(), ..Self::default() }
    }

    pub fn add(&mut self, topic: &str, cause: String) {
        self.by_topic.entry(topic.to_owned()).or_default().push(cause);
    }

    pub fn and(mut self, other: Self) -> Self {
        self.shared.extend(other.shared);
        for (topic, causes) in other.by_topic {
            self.by_topic.entry(topic).or_default().extend(causes);
        }
        self
    }

    pub fn into_result(self) -> Result<(), Self> {
        if self.shared.is_empty() && self.by_topic.is_empty() { Ok(()) } else { Err(self) }
    }

    /// Puts each topic's first obstacle into its status. One that only waits for others gets none.
    pub fn show(&self, run: &MirrorRun, topics: &[LocalTopic]) {
        let mut observations = run.observations.lock();
        for topic in topics {
            let waiting_for = self.by_topic.get(&topic.name).unwrap_or(&self.shared).first().cloned();
            let note = TopicNote { waiting_for, ..Default::default() };
            // The note is valid only for this version of the topic's state, so a cancelled
            // promotion leaves no note.
            observations.notes.insert(topic.id, (topic.mirrored.revision, note));
        }
    }

    pub fn findings(&self, mirror: &str) -> Vec<MirrorFinding> {
        let finding = |kind, subject: &str, cause: &String| problem(kind, subject, format!("would wait for {cause}"));
        let mut findings: Vec<_> = self.shared.iter().map(|cause| finding("source", mirror, cause)).collect();
        for (topic, causes) in &self.by_topic {
            findings.extend(causes.iter().map(|cause| finding("topic", topic, cause)));
        }
        findings
    }
}

/// All obstacles except those of [`presence`] and [`OlderTransactions`].
pub(super) async fn find(task: &MirrorTask, topics: &[LocalTopic], steps: &fence::Steps, is_whole: bool) -> Obstacles {
    let run = &task.run;
    let metadata = async {
        let listing = match list(run, None).await {
            Ok(listing) => listing,
            Err(unreachable) => return unreachable,
        };
        let found = in_metadata(task, &listing, topics).await;
        let found = if is_whole { found.and(left_out(run, &listing, topics)) } else { found };
        found.and(Obstacles::shared(schemas::check_source(run).await.err()))
    };
    let fences = fence::obstacles(&run.source, topics, steps);
    let writes = task.writes.obstacles(run, topics, steps);
    let (metadata, groups, fences, writes) = join4(metadata, task.groups.obstacles(topics), fences, writes).await;
    // Last, because it depends on the copied ACLs.
    in_this_cluster(run, topics).await.and(metadata).and(groups).and(fences).and(writes)
}

pub(super) async fn list(run: &MirrorRun, names: Option<&[String]>) -> Result<Listing, Obstacles> {
    let listing = Listing::read(&run.source, names).await;
    listing.map_err(|error| Obstacles::shared([format!("the source ({error}); if it is lost, use `failover`")]))
}

/// The topics that the source lacks, has recreated or has given more partitions.
pub(super) fn presence(listing: &Listing, topics: &[LocalTopic]) -> Obstacles {
    Obstacles::of(topics, |topic| match listing.presence(topic) {
        Presence::Same => Ok(()),
        Presence::Grown(_) => Err("the source's new partitions, which the next poll creates here".to_owned()),
        other => Err(format!("the source's topic ({other}); if it is lost, use `failover`")),
    })
}

pub(super) async fn same_topics(run: &MirrorRun, topics: &[LocalTopic]) -> Result<Listing, Obstacles> {
    let listing = list(run, Some(&names_of(topics))).await?;
    presence(&listing, topics).into_result().map(|()| listing)
}

/// The topics that a promotion of the whole mirror lacks.
fn left_out(run: &MirrorRun, listing: &Listing, topics: &[LocalTopic]) -> Obstacles {
    let switched = run.topics(|state| !state.is_mirrored());
    let covered: BTreeSet<_> = topics.iter().chain(&switched).map(|topic| &topic.name).collect();
    let missing = listing.selected(&run.selection).into_iter().filter(|name| !covered.contains(name));
    Obstacles::shared(missing.map(|name| {
        format!(
            "topic {} to join the promotion; see its status, or leave it out with --exclude-topics",
            printable(name)
        )
    }))
}

/// Copies configs, users, ACLs and quotas, and returns the failures that block a promotion.
pub(super) async fn in_metadata(task: &MirrorTask, listing: &Listing, topics: &[LocalTopic]) -> Obstacles {
    let mut omissions = Omissions::default();
    let security = join(task.sync_security(), task.users.sync_all());
    let (errors, (acls, users)) = join(topics::update(&task.run, listing, topics, &mut omissions), security).await;
    let users = Obstacles::shared(users.err().map(|error| {
        format!("the users ({error}); fix that, or stop copying users with `rookery mirror alter NAME --users=false`")
    }));
    let acls = Obstacles::shared(acls.err().map(|error| {
        format!("the ACLs ({error}); fix that, or stop copying ACLs with `rookery mirror alter NAME --acls=false`")
    }));
    acls.and(users).and(match errors {
        Ok(errors) => Obstacles::of(topics, |topic| {
            errors.get(&topic.id).map_or(Ok(()), |error| Err(format!("its configs: {error}")))
        }),
        Err(error) => Obstacles::shared([format!("the topics' configs ({error}); check both clusters' brokers")]),
    })
}

/// The local obstacles: the copy lags, or clients could not use it.
pub(super) async fn in_this_cluster(run: &MirrorRun, topics: &[LocalTopic]) -> Obstacles {
    let progress = run.ctx.progress(&run.name).await;
    let mut found = Obstacles::of(topics, |topic| {
        let mut partitions = topic.partitions().into_iter();
        partitions.try_for_each(|(id, _)| nearly_caught_up(id.partition, topic.progress(id, &progress)))
    });
    let image = run.ctx.image();
    for topic in topics {
        writable::obstacles(&image, &topic.name).into_iter().for_each(|cause| found.add(&topic.name, cause));
    }
    found.and(Obstacles::shared(schemas::check_copy(run, &progress).err()))
}

/// Waits for the transactions that were open at the first check, since one of them may hang. A busy
/// producer always has a newer one, which only the fence prevents.
#[derive(Default)]
pub(super) struct OlderTransactions {
    first_ends: BTreeMap<TopicPartition, i64>,
}

impl OlderTransactions {
    pub async fn check(&mut self, run: &MirrorRun, topics: &[LocalTopic]) -> Obstacles {
        let partitions = partitions_of(topics);
        // In this order, a partition without transactions passes at once, however busy it is.
        let ends = run.source.offsets(&partitions, OffsetKind::HighWatermark).await;
        let last_stables = run.source.offsets_at_known_leaders(&partitions, OffsetKind::LastStable).await;
        for (named, end) in &ends {
            if let Ok(end) = *end {
                self.first_ends.entry(named.clone()).or_insert(end);
            }
        }
        Obstacles::of(topics, |topic| {
            topic.partitions().iter().try_for_each(|(_, named)| {
                let end = offset_of(named, &ends)?;
                let awaited = self.first_ends.get(named).map_or(end, |first| end.min(*first));
                let last_stable = offset_of(named, &last_stables)?;
                if last_stable >= awaited { Ok(()) } else { Err(open_transaction(named.partition, last_stable)) }
            })
        })
    }
}

type Offsets = BTreeMap<TopicPartition, Result<i64, MirrorError>>;

pub(super) fn offset_of(partition: &TopicPartition, offsets: &Offsets) -> Result<i64, String> {
    offsets.get(partition).cloned().expect("each requested partition has a result").map_err(|error| {
        format!("the source's end of partition {} ({error}); repair the source, or use `failover`", partition.partition)
    })
}

pub(super) fn offsets_of(topic: &LocalTopic, offsets: &Offsets) -> Result<Vec<i64>, String> {
    topic.partitions().iter().map(|(_, partition)| offset_of(partition, offsets)).collect()
}
