//! `GET /admin/v1/events`: the cluster's event log. Field names are part of the API.
//!
//! The log is part of the metadata, so nodes that have applied the same offset return the same
//! events. Events are numbered without gaps, and a page ends with the number to continue from.

mod words;

pub use rookery_api::{BrokerPart, ConfigPart, DirectoryPart, EventPage, EventView, PartitionPart};
pub use words::{because, resource, set, transition, what};

use super::Problem;
use axum::http::StatusCode;
use rookery_api::rfc3339;
use rookery_raft::ids::NodeId;
use rookery_raft::image::EventsImage;
use rookery_raft::image::events::{ConfigValue, DirectoryTransition, Event, EventDetail, kinds};
use serde::Deserialize;
use utoipa::IntoParams;

/// Selects events.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct EventQuery {
    /// Return the events that follow this event number. Without `after` and `before`, the newest
    /// events are returned.
    pub after: Option<u64>,
    /// Return the events that immediately precede this event number.
    pub before: Option<u64>,
    /// The maximum number of events to return (default 100).
    pub limit: Option<usize>,
    /// Only events about this broker, including leader and ISR changes that involve it.
    pub broker: Option<i32>,
    /// Only events that list this topic. A large event lists only its first topics.
    pub topic: Option<String>,
    /// Only these kinds, comma-separated.
    pub kind: Option<String>,
}

impl EventQuery {
    /// The default page size.
    pub const LIMIT: usize = 100;
    /// The largest page.
    pub const LIMIT_MAX: usize = 1000;

    fn check(&self) -> Result<(), Problem> {
        let bad = |detail: String| Err(Problem::new(StatusCode::BAD_REQUEST, detail));
        if self.after.is_some() && self.before.is_some() {
            return bad("`after` and `before` cannot be used together".to_owned());
        }
        let known = |kind: &&str| kinds().any(|known| known == *kind);
        if let Some(unknown) = self.kinds().find(|kind| !known(kind)) {
            let all = kinds().collect::<Vec<_>>().join(", ");
            return bad(format!("unknown event kind `{unknown}`; expected one of {all}"));
        }
        Ok(())
    }

    fn kinds(&self) -> impl Iterator<Item = &str> {
        self.kind.iter().flat_map(|kinds| kinds.split(',')).map(str::trim)
    }

    fn matches(&self, event: &Event) -> bool {
        let what = &event.what;
        self.broker.is_none_or(|id| concerns_broker(what, NodeId(id)))
            && self.topic.as_deref().is_none_or(|topic| what.concerns_topic(topic))
            && (self.kind.is_none() || self.kinds().any(|kind| kind == what.kind()))
    }
}

/// Returns the page of the event log that `query` selects.
pub fn page(log: &EventsImage, query: &EventQuery) -> Result<EventPage, Problem> {
    query.check()?;
    let limit = query.limit.unwrap_or(EventQuery::LIMIT).clamp(1, EventQuery::LIMIT_MAX);
    let matching = |(_, event): &(u64, &std::sync::Arc<Event>)| query.matches(event);
    let shown = |(number, event): (u64, &std::sync::Arc<Event>)| view(number, event);
    let end = log.next_number().saturating_sub(1);
    let mut next = end;
    let events: Vec<EventView> = if let Some(after) = query.after {
        let found: Vec<EventView> =
            log.range(after.saturating_add(1)..).filter(matching).take(limit).map(shown).collect();
        if found.len() == limit {
            next = found.last().map_or(end, |event| event.number);
        }
        // The cursor never moves back, except from beyond the end of the log.
        next = next.max(after.min(end));
        found
    } else {
        let mut found: Vec<EventView> =
            log.range(..query.before.unwrap_or(u64::MAX)).rev().filter(matching).take(limit).map(shown).collect();
        found.reverse();
        found
    };
    Ok(EventPage { events, next, oldest: log.iter().next().map(|(number, _)| number) })
}

/// Converts an event to its API form, with descriptions and structured fields.
pub fn view(number: u64, event: &Event) -> EventView {
    let Event { offset, provenance, what: happening } = event;
    let mut view = EventView {
        number,
        offset: offset.0,
        time: rfc3339(provenance.unix_ms),
        controller: provenance.controller.0,
        term: provenance.term,
        kind: happening.kind(),
        what: what(happening),
        because: because(event),
        broker: None,
        partitions: Vec::new(),
        topics: Vec::new(),
        configs: Vec::new(),
        directories: Vec::new(),
        more: 0,
    };
    add_details(&mut view, happening);
    view
}

fn add_details(view: &mut EventView, happening: &EventDetail) {
    let broker = |id: &NodeId, epoch: i64| {
        Some(BrokerPart { id: id.0, epoch: (epoch >= 0).then_some(epoch), incarnation: None })
    };
    match happening {
        EventDetail::BrokerRegistered { id, epoch, incarnation, directories } => {
            view.broker =
                broker(id, epoch.0).map(|part| BrokerPart { incarnation: Some(incarnation.to_string()), ..part });
            view.directories = directories.listed.iter().map(directory).collect();
            view.more = directories.more;
        }
        EventDetail::BrokerFenced { id, epoch }
        | EventDetail::BrokerUnfenced { id, epoch }
        | EventDetail::BrokerShuttingDown { id, epoch }
        | EventDetail::BrokerUnregistered { id, epoch } => view.broker = broker(id, epoch.0),
        EventDetail::DirectoriesChanged { id, epoch, directories } => {
            view.broker = broker(id, epoch.0);
            view.directories = directories.listed.iter().map(directory).collect();
            view.more = directories.more;
        }
        EventDetail::Observed(seen) => view.broker = broker(&seen.broker, seen.epoch.0),
        EventDetail::PartitionsChanged { partitions, .. } => {
            let numbers = |ids: &[NodeId]| ids.iter().map(|id| id.0).collect();
            let leader = |id: NodeId| (id != NodeId::NONE).then_some(id.0);
            let part = |p: &rookery_raft::image::events::PartitionTransition| PartitionPart {
                topic: p.topic.to_string(),
                partition: p.partition,
                leader_before: leader(p.leader_before),
                leader: leader(p.leader),
                leader_epoch: p.leader_epoch.0,
                isr_before: numbers(&p.isr_before),
                isr: numbers(&p.isr),
                elr: numbers(&p.elr),
            };
            view.partitions = partitions.listed.iter().map(part).collect();
            view.more = partitions.more;
        }
        EventDetail::TopicsCreated(topics) | EventDetail::PartitionsAdded(topics) => {
            view.topics = topics.listed.iter().map(|topic| topic.topic.to_string()).collect();
            view.more = topics.more;
        }
        EventDetail::TopicsDeleted(topics) => {
            view.topics = topics.listed.iter().map(ToString::to_string).collect();
            view.more = topics.more;
        }
        EventDetail::ConfigsChanged(changes) if happening.mirror().is_some() => {
            let names = changes.listed.iter().map(|change| &change.resource.name);
            view.topics = names.filter(|name| !name.is_empty()).cloned().collect();
            view.more = changes.more;
        }
        EventDetail::ConfigsChanged(configs) => {
            let part = |c: &rookery_raft::image::events::ConfigTransition| ConfigPart {
                of: words::resource(&c.resource),
                name: c.name.clone(),
                before: value(&c.before),
                after: value(&c.after),
            };
            view.configs = configs.listed.iter().map(part).collect();
            view.more = configs.more;
        }
        EventDetail::ClusterFormed { .. }
        | EventDetail::FeatureChanged { .. }
        | EventDetail::SecurityChanged { .. } => {}
    }
}

fn value(value: &ConfigValue) -> Option<String> {
    match value {
        ConfigValue::Default => None,
        ConfigValue::Set(text) => Some(text.clone()),
        ConfigValue::Hidden => Some("(hidden)".to_owned()),
    }
}

fn directory(directory: &DirectoryTransition) -> DirectoryPart {
    let state = |state: Option<_>| state.map(words::directory_state);
    DirectoryPart { id: directory.id.to_string(), before: state(directory.before), after: state(directory.after) }
}

/// Whether an event is about a broker, or changed its leadership or ISR membership.
pub fn concerns_broker(what: &EventDetail, id: NodeId) -> bool {
    let moved = |p: &rookery_raft::image::events::PartitionTransition| {
        (p.leader_before == id) != (p.leader == id) || p.isr_before.contains(&id) != p.isr.contains(&id)
    };
    match what {
        EventDetail::PartitionsChanged { partitions, .. } => partitions.listed.iter().any(moved),
        _ => what.broker() == Some(id),
    }
}

#[cfg(test)]
mod tests;
