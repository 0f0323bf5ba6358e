//! Indexes the events of the schema workload for the checkers.

use super::{Event, Number, Registered};
use crate::history::Time;
use std::collections::BTreeMap;

/// The deletion of one schema's version. A soft deletion precedes a permanent one.
#[derive(Debug, Default, Clone, Copy)]
pub struct Deletion {
    /// When the soft deletion was requested.
    pub requested: Option<Time>,
    /// When the soft deletion was confirmed.
    pub confirmed: Option<Time>,
    /// When the permanent deletion was requested.
    pub permanent: Option<Time>,
}

/// All events. Each time is when the event's line was written.
#[derive(Debug, Default)]
pub struct Ledger<'a> {
    pub events: Vec<(Time, &'a Event)>,
    /// Every version that a registration or a lookup returned.
    pub versions: Vec<(Time, &'a Registered)>,
    deletions: BTreeMap<Number, Deletion>,
}

impl<'a> Ledger<'a> {
    /// Adds one line. The lines of different clients may come in any order.
    pub fn add(&mut self, t: Time, event: &'a Event) {
        self.events.push((t, event));
        match event {
            Event::Register { registered, .. } | Event::Lookup { found: Some(registered), .. } => {
                self.versions.push((t, registered));
            }
            Event::Delete { schema, since, is_permanent: true, .. } => {
                self.deletions.entry(*schema).or_default().permanent = Some(*since);
            }
            Event::Delete { schema, since, is_confirmed, .. } => {
                let deletion = self.deletions.entry(*schema).or_default();
                deletion.requested = Some(*since);
                deletion.confirmed = is_confirmed.then_some(t);
            }
            Event::Fetch { .. } | Event::Lookup { .. } => {}
        }
    }

    /// Empty if no client tried to delete the schema.
    pub fn deletion(&self, schema: Number) -> Deletion {
        self.deletions.get(&schema).copied().unwrap_or_default()
    }
}
