//! Creates the topics that a mirror selects on its source, and follows their partition counts,
//! configs and deletion.

use super::configs::{self, Omissions, TOPICS_PER_READ};
use super::followed_spec;
use super::hidden_schemas::HiddenSchemas;
use super::listing::{Listing, Presence, partition_count, topic_id};
use super::protection::Protection;
use crate::coordinator::{LocalTopic, MirrorRun, Origin, names_of};
use crate::error::{MirrorError, printable};
use rookery_raft::ids::TopicId;
use rookery_raft::image::MetadataImage;
use rookery_raft::mirror::{CoordinatorChange, MirrorPhase, StopCause, TopicChange};
use rookery_raft::schemas::SCHEMAS_TOPIC;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// For how long all source brokers must report that a topic is gone. It spans at least two polls.
const GONE_FOR: Duration = Duration::from_secs(2);

#[derive(Default)]
pub struct TopicSync {
    gone_since: BTreeMap<TopicId, Instant>,
    hidden_schemas: HiddenSchemas,
    /// The selected topics of the last listing.
    selected: Option<Vec<String>>,
    /// Those that the last attempt could not create although their names were free, with the cause.
    refused: BTreeMap<String, String>,
}

/// The selected topics that a poll could not create.
#[derive(Default)]
struct UncreatedTopics {
    /// Those that need an operator, with the cause.
    stopped: BTreeMap<String, String>,
    /// The error of one that the next poll may create.
    delay: Option<MirrorError>,
    has_schemas: bool,
}

impl UncreatedTopics {
    fn add(&mut self, name: String, is_retriable: bool, cause: String) {
        self.has_schemas |= name == SCHEMAS_TOPIC;
        if is_retriable {
            self.delay = Some(MirrorError::Unavailable(format!("cannot create {} yet: {cause}", printable(name))));
        } else {
            self.stopped.insert(name, cause);
        }
    }
}

impl TopicSync {
    /// Stores the errors of single topics in the run's observations. Fails if a retry is needed.
    pub async fn poll(&mut self, run: &MirrorRun) -> Result<(), MirrorError> {
        let gone_since = std::mem::take(&mut self.gone_since);
        let topics = run.topics(|state| state.is_fetching());
        let creates_topics = followed_spec(run).is_some();
        let mut omissions = Omissions::default();
        let mut uncreated = UncreatedTopics::default();
        let mut errors = BTreeMap::new();
        let mut hidden = None;
        if creates_topics || !topics.is_empty() {
            let listing = Listing::read(&run.source, None).await?;
            if creates_topics {
                let selected = self.selected.insert(listing.selected(&run.selection));
                let (clashes, new) = missing(run, selected);
                uncreated = create(run, &listing, new, &mut omissions).await?;
                self.refused.clone_from(&uncreated.stopped);
                for (name, cause) in clashes {
                    let is_retriable = false;
                    uncreated.add(name, is_retriable, cause);
                }
                hidden = self.hidden_schemas.check(&run.ctx.image(), &run.source, &listing, &run.selection).await;
            }
            // One broker's listing may be stale, so every broker is asked about the doubtful ones.
            let (present, doubtful): (Vec<_>, Vec<_>) = topics
                .into_iter()
                .partition(|topic| matches!(listing.presence(topic), Presence::Same | Presence::Grown(_)));
            errors = update(run, &listing, &present, &mut omissions).await?;
            let confirmed = listing.confirm(&run.source, &doubtful).await;
            let mut stops = Vec::new();
            for (topic, presence) in doubtful.iter().zip(confirmed) {
                if !matches!(presence, Presence::Same | Presence::Grown(_)) {
                    errors.insert(topic.id, presence.to_string());
                }
                let Some(stop) = stop_if_gone(&presence) else { continue };
                let since = gone_since.get(&topic.id).copied().unwrap_or_else(Instant::now);
                self.gone_since.insert(topic.id, since);
                if since.elapsed() >= GONE_FOR {
                    stops.push(topic.change(stop));
                }
            }
            run.change(stops).await?;
        }
        if run.mirror().is_some_and(|mirror| mirror.phase == MirrorPhase::Paused) {
            uncreated.stopped = self.stopped_while_paused(run).await;
        }
        let mut observations = run.observations.lock();
        observations.has_polled = uncreated.delay.is_none();
        observations.are_schemas_settled = !uncreated.has_schemas;
        observations.uncreated = uncreated.stopped;
        observations.topic_errors = errors;
        observations.set_findings(Origin::Topics, omissions.into_findings().into_iter().chain(hidden).collect());
        uncreated.delay.map_or(Ok(()), Err)
    }

    /// The topics that a resume could not create, as of the last listing. A paused mirror does not
    /// need its source, so only a coordinator without a listing asks for one, and ignores an error.
    async fn stopped_while_paused(&mut self, run: &MirrorRun) -> BTreeMap<String, String> {
        if self.selected.is_none() {
            let listing = Listing::read(&run.source, None).await;
            self.selected = listing.ok().map(|listing| listing.selected(&run.selection));
        }
        let (mut stopped, new) = missing(run, self.selected.as_deref().unwrap_or_default());
        stopped.extend(new.into_iter().filter_map(|name| self.refused.get(&name).cloned().map(|cause| (name, cause))));
        stopped
    }
}

fn stop_if_gone(presence: &Presence) -> Option<TopicChange> {
    let (cause, message) = match presence {
        Presence::Missing => (
            StopCause::TopicDeleted,
            "the source's topic was deleted; make this copy writable with `failover`, or delete it",
        ),
        Presence::Recreated => (
            StopCause::TopicRecreated,
            "the source's topic was deleted and recreated; keep this copy with `failover`, or replace it with `resync`",
        ),
        _ => return None,
    };
    Some(TopicChange::Stop { cause, message: message.to_owned() })
}

/// Why the name is not free here.
pub fn clash(image: &MetadataImage, name: &str) -> Option<String> {
    let id = image.topics.id_of(name)?;
    if image.schema_registry().is_some_and(|claim| claim.topic == id) {
        let remedy = "leave it out with --exclude-topics, and copy the schemas with `rookery schema import`";
        return Some(format!("this cluster's schema registry uses the topic; {remedy}"));
    }
    let owner = image.mirrors().topic(id);
    let owner = owner.map(|topic| format!(" in mirror {}", topic.mirror)).unwrap_or_default();
    Some(format!("a topic of this name already exists here{owner}; delete it, or leave it out with --exclude-topics"))
}

/// The selected topics that the mirror lacks: those whose names are taken here, with the cause, and
/// the others.
fn missing(run: &MirrorRun, selected: &[String]) -> (BTreeMap<String, String>, Vec<String>) {
    let image = run.ctx.image();
    let mut clashes = BTreeMap::new();
    let mut new = Vec::new();
    for name in selected {
        let mirrored = image.topics.id_of(name).and_then(|id| image.mirrors().topic(id));
        if mirrored.is_some_and(|topic| topic.mirror == run.name) {
            continue;
        }
        if let Some(cause) = clash(&image, name) {
            clashes.insert(name.clone(), cause);
        } else {
            new.push(name.clone());
        }
    }
    (clashes, new)
}

async fn create(
    run: &MirrorRun,
    listing: &Listing,
    mut new: Vec<String>,
    omissions: &mut Omissions,
) -> Result<UncreatedTopics, MirrorError> {
    let mut uncreated = UncreatedTopics::default();
    if !new.is_empty() {
        let protection = Protection::establish(run).await;
        let image = run.ctx.image();
        new.retain(|name| {
            let Err(error) = protection.check(&image, name) else { return true };
            uncreated.add(name.clone(), error.is_retriable(), error.to_string());
            false
        });
    }
    for chunk in new.chunks(TOPICS_PER_READ) {
        let mut names = Vec::new();
        let mut changes = Vec::new();
        for (name, desired) in configs::read(&run.ctx, &run.source, chunk).await {
            let Some(topic) = listing.topics.get(&name) else { continue };
            match (partition_count(topic), desired) {
                (Ok(partitions), Ok(desired)) => {
                    omissions.add(&name, &desired);
                    names.push(name.clone());
                    let source_topic_id = topic_id(topic);
                    let configs = desired.initial();
                    changes.push(CoordinatorChange::CreateTopic { name, source_topic_id, partitions, configs });
                }
                (Err(error), _) => uncreated.add(name, error.is_retriable(), Presence::Unknown(error).to_string()),
                (_, Err(error)) => uncreated.add(name, error.is_retriable(), configs::unreadable(&error)),
            }
        }
        let refusals = run.change(changes).await?;
        // The accepted topics may have used up the command's limit on new partitions.
        let is_retriable = refusals.len() < names.len();
        for (name, cause) in refusals.into_iter().filter_map(|(index, cause)| Some((names.get(index)?, cause))) {
            uncreated.add(name.clone(), is_retriable, cause);
        }
    }
    Ok(uncreated)
}

/// Copies partition counts and configs. Returns the topics for which that failed, with the cause.
pub async fn update(
    run: &MirrorRun,
    listing: &Listing,
    topics: &[LocalTopic],
    omissions: &mut Omissions,
) -> Result<BTreeMap<TopicId, String>, MirrorError> {
    let mut errors = BTreeMap::new();
    let mut changes = Vec::new();
    for chunk in topics.chunks(TOPICS_PER_READ) {
        let described = configs::read(&run.ctx, &run.source, &names_of(chunk)).await;
        let image = run.ctx.image();
        for topic in chunk {
            if let Presence::Grown(partitions) = listing.presence(topic) {
                changes.push((topic, TopicChange::Grow { partitions }));
            }
            match described.get(&topic.name) {
                Some(Ok(desired)) => {
                    omissions.add(&topic.name, desired);
                    let changed = desired.changes(&image, &topic.name);
                    if !changed.is_empty() {
                        changes.push((topic, TopicChange::Configs(changed)));
                    }
                }
                Some(Err(error)) => {
                    errors.insert(topic.id, configs::unreadable(error));
                }
                None => {}
            }
        }
    }
    if changes.is_empty() {
        return Ok(errors);
    }
    // Configs are read by name. Those of a topic that was just recreated could delete records here.
    let current = Listing::read(&run.source, None).await?;
    let mut ids = Vec::new();
    let mut confirmed = Vec::new();
    for (topic, change) in changes {
        let presence = current.presence(topic);
        if matches!(presence, Presence::Same | Presence::Grown(_)) {
            ids.push(topic.id);
            confirmed.push(topic.change(change));
        } else {
            errors.insert(topic.id, presence.to_string());
        }
    }
    let refusals = run.change(confirmed).await?;
    errors.extend(refusals.into_iter().filter_map(|(index, cause)| Some((*ids.get(index)?, cause))));
    Ok(errors)
}
