//! The steps of a `rookery why` explanation: events in chronological order, then the current state.

use super::{Reason, Scene, Why};
use crate::events::{because, view, what};
use rookery_api::rfc3339;
use rookery_raft::ids::NodeId;
use rookery_raft::image::events::{Event, EventDetail};
use rookery_raft::record::{Cause, Finding};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of suspicions that are listed before a fencing.
const SUSPICIONS_MAX: usize = 4;

/// Collects the events and current conditions of an explanation.
#[derive(Default)]
pub(super) struct Chain {
    events: BTreeMap<u64, String>,
    times: BTreeMap<u64, String>,
    /// The conditions that hold at present.
    now: Vec<String>,
}

/// An event and its number.
pub(super) type NumberedEvent<'s> = (u64, &'s Arc<Event>);

impl Scene {
    /// The newest event for which `test` holds.
    pub(super) fn newest(&self, test: impl Fn(&Event) -> bool) -> Option<NumberedEvent<'_>> {
        self.image.events.iter().rev().find(|(_, event)| test(event))
    }

    /// The event that left a broker fenced: its fencing, or its registration, which starts fenced.
    pub(super) fn fenced_by(&self, id: NodeId) -> Option<NumberedEvent<'_>> {
        let current = self.image.cluster.broker(id)?.epoch();
        self.newest(|event| match &event.what {
            EventDetail::BrokerFenced { id: of, epoch } | EventDetail::BrokerRegistered { id: of, epoch, .. } => {
                (*of, *epoch) == (id, current)
            }
            _ => false,
        })
    }

    /// The latest finding about the broker's disk, if it is a fault. A new controller clears it,
    /// because that controller reports the current faults again.
    pub(crate) fn bad_disk(&self, id: NodeId) -> Option<(NumberedEvent<'_>, Finding)> {
        let disk = |event: &Event| match &event.what {
            EventDetail::Observed(seen) if seen.finding == Finding::ControllerActivated => Some(Finding::DiskInOrder),
            EventDetail::Observed(seen) if seen.broker == id => {
                Some(seen.finding).filter(|finding| is_of_disk(*finding))
            }
            EventDetail::BrokerRegistered { id: of, .. } if *of == id => Some(Finding::DiskInOrder),
            _ => None,
        };
        let found = self.newest(|event| disk(event).is_some())?;
        let (_, event) = found;
        let finding = disk(event).filter(|finding| *finding != Finding::DiskInOrder)?;
        Some((found, finding))
    }
}

fn is_of_disk(finding: Finding) -> bool {
    matches!(finding, Finding::DiskInOrder | Finding::DiskLow | Finding::DiskFull | Finding::DiskStalled)
}

/// An event in one clause, such as `broker 2 fenced 14:02:11 because its connection closed`.
pub(super) fn clause(event: &Event) -> String {
    let time = rfc3339(event.provenance.unix_ms);
    let clock = &time[11..19];
    match (&event.what, event.provenance.cause) {
        (EventDetail::BrokerFenced { id, .. }, cause) => format!("broker {id} fenced at {clock} because {cause}"),
        (EventDetail::BrokerRegistered { id, .. }, _) => {
            format!("broker {id} registered at {clock} and has not caught up yet")
        }
        (happening, Cause::Observed) => format!("{} at {clock}", what(happening)),
        (happening, cause) => format!("{} at {clock} because {cause}", what(happening)),
    }
}

impl Chain {
    /// Adds an event with its standard description and cause.
    pub(super) fn event(&mut self, (number, event): NumberedEvent<'_>) {
        let why = because(event);
        let text = if why.is_empty() { what(&event.what) } else { format!("{}, because {why}", what(&event.what)) };
        self.event_as((number, event), text);
    }

    /// Adds an event with a custom description.
    pub(super) fn event_as(&mut self, (number, event): NumberedEvent<'_>, text: String) {
        self.events.entry(number).or_insert(text);
        self.times.insert(number, rfc3339(event.provenance.unix_ms));
    }

    /// Adds a current condition, unless it is already listed.
    pub(super) fn now(&mut self, text: impl Into<String>) {
        let text = text.into();
        if !self.now.contains(&text) {
            self.now.push(text);
        }
    }

    /// Adds the event that fenced a broker, and the suspicions that preceded it.
    pub(super) fn fence(&mut self, scene: &Scene, id: NodeId) {
        let Some(fence) = scene.fenced_by(id) else {
            self.now(format!("broker {id} is fenced; the event log no longer has the time or cause"));
            return;
        };
        self.event(fence);
        let (fence_number, _) = fence;
        let before = scene.image.events.range(..fence_number).rev().filter(|(_, e)| e.what.broker() == Some(id));
        let suspicions = before.take_while(|(_, e)| matches!(e.what, EventDetail::Observed(_)));
        suspicions.take(SUSPICIONS_MAX).for_each(|suspicion| self.event(suspicion));
    }

    /// Adds what the controller has not acted on yet: evidence that one of `brokers` is down, and
    /// anything that keeps the controller from deciding.
    pub(super) fn undecided(&mut self, scene: &Scene, brokers: impl IntoIterator<Item = NodeId>) {
        for id in brokers {
            if let Some(evidence) = scene.down_evidence(id) {
                self.now(evidence);
            }
        }
        if let Some(why) = scene.controller_outage() {
            self.now(why);
        }
    }

    pub(super) fn into_why(
        self,
        scene: &Scene,
        subject: String,
        summary: String,
        last: Option<NumberedEvent<'_>>,
    ) -> Why {
        let mut times = self.times;
        let events = self.events.into_iter().map(|(number, text)| Reason {
            time: times.remove(&number),
            event: Some(number),
            text,
        });
        let now = self.now.into_iter().map(|text| Reason { time: None, event: None, text });
        Why {
            subject,
            healthy: false,
            summary,
            because: events.chain(now).collect(),
            context: Vec::new(),
            waiting_for: None,
            what_to_do: None,
            last_event: last.map(|(number, event)| view(number, event)),
            node_id: scene.node.0,
            applied_index: scene.image.offset.0,
        }
    }
}
