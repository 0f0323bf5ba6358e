//! Counts the cases that the schema checkers have covered. A run with a count of zero cannot pass.

use super::Event;
use crate::exactly_once::Workload;
use crate::facts::Facts;
use crate::run::NODES;

/// A description and a count for each case. Requests count only during the faults.
pub fn counts(facts: &Facts<'_>) -> Vec<(String, usize)> {
    if !facts.workloads.contains(&Workload::Schema) {
        return Vec::new();
    }
    let faults = facts.fault_period();
    let mut counts = Vec::new();
    let mut count = |what: &str, holds: &dyn Fn(&Event) -> bool| {
        let events = facts.schema.events.iter().filter(|(t, event)| faults.contains(t) && holds(event));
        counts.push((what.to_owned(), events.count()));
    };
    for id in 1..=NODES {
        count(
            &format!("registrations through node {id}"),
            &|e| matches!(e, Event::Register { node, .. } if *node == id),
        );
        count(
            &format!("schemas fetched from node {id}"),
            &|e| matches!(e, Event::Fetch { node, found: Some(_), .. } if *node == id),
        );
    }
    count("versions found by a lookup", &|e| matches!(e, Event::Lookup { found: Some(_), .. }));
    count("lookups of deleted versions", &|e| matches!(e, Event::Lookup { found: None, .. }));
    count("soft deletions", &|e| matches!(e, Event::Delete { is_permanent: false, is_confirmed: true, .. }));
    count("permanent deletions", &|e| matches!(e, Event::Delete { is_permanent: true, is_confirmed: true, .. }));
    counts
}
