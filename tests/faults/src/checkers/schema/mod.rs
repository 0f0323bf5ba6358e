//! The safety anomalies of the [schema workload](crate::schema). A node that registers nothing
//! after healing is [`stuck`](super::stuck).

#[cfg(test)]
mod tests;

use crate::facts::Facts;
use crate::history::{Time, shown};
use crate::schema::{Event, Number, Registered};
use std::collections::BTreeMap;

fn is_before(event: Option<Time>, t: Time) -> bool {
    event.is_some_and(|event| event < t)
}

/// schema-id: an id has two schemas, even after a permanent deletion, or a schema has two ids.
pub fn id(facts: &Facts<'_>) -> Vec<(Time, String)> {
    let ledger = &facts.schema;
    let fetched = ledger.events.iter().filter_map(|(t, event)| match event {
        Event::Fetch { id, found: Some(schema), .. } => Some((*t, *id, *schema)),
        _ => None,
    });
    let mut schemas = BTreeMap::new();
    let mut ids = BTreeMap::new();
    let mut found = Vec::new();
    for (t, id, schema) in ledger.versions.iter().map(|(t, version)| (*t, version.id, version.schema)).chain(fetched) {
        let known_schema = *schemas.entry(id).or_insert(schema);
        let known_id = *ids.entry(schema).or_insert(id);
        if known_schema != schema {
            found.push((t, format!("id {id} has the schemas {} and {}", shown(known_schema), shown(schema))));
        } else if known_id != id {
            found.push((t, format!("schema {} has the ids {known_id} and {id}", shown(schema))));
        }
    }
    found
}

/// schema-version: a schema has two versions, or a version has a second schema although its first
/// was not permanently deleted.
pub fn version(facts: &Facts<'_>) -> Vec<(Time, String)> {
    let ledger = &facts.schema;
    let mut in_order = ledger.versions.clone();
    in_order.sort_by_key(|(t, _)| *t);
    let mut versions: BTreeMap<Number, i32> = BTreeMap::new();
    let mut schemas: BTreeMap<(&str, i32), Number> = BTreeMap::new();
    let mut found = Vec::new();
    for (t, Registered { schema, subject, version, .. }) in in_order {
        let name = shown(*schema);
        match versions.insert(*schema, *version) {
            // A slow lookup may return a version after its number has been used again.
            Some(known) if known == *version => continue,
            Some(known) => {
                found.push((t, format!("schema {name} has the versions {known} and {version} of {subject}")))
            }
            None => {}
        }
        if let Some(known) = schemas.insert((subject, *version), *schema)
            && !is_before(ledger.deletion(known).permanent, t)
        {
            found.push((t, format!("version {version} of {subject} has the schemas {} and {name}", shown(known))));
        }
    }
    found
}

/// schema-lost: a node returned 404 for an acknowledged id that was not permanently deleted, or for
/// an acknowledged version that was not deleted.
pub fn lost(facts: &Facts<'_>) -> Vec<(Time, String)> {
    let ledger = &facts.schema;
    let schemas: BTreeMap<i32, Number> =
        ledger.versions.iter().map(|(_, version)| (version.id, version.schema)).collect();
    let missing = |(t, event): &(Time, &Event)| match event {
        Event::Fetch { node, id, found: None, .. } if !is_before(ledger.deletion(*schemas.get(id)?).permanent, *t) => {
            Some((*t, format!("node {node} lacks id {id}")))
        }
        Event::Lookup { node, schema, found: None, .. } if !is_before(ledger.deletion(*schema).requested, *t) => {
            Some((*t, format!("node {node} lacks the version of schema {}", shown(*schema))))
        }
        _ => None,
    };
    ledger.events.iter().filter_map(missing).collect()
}

/// schema-returned: a lookup found a version after its deletion was confirmed. A fetch by id is not
/// judged, because a node serves the ids that it knows from memory.
pub fn returned(facts: &Facts<'_>) -> Vec<(Time, String)> {
    let ledger = &facts.schema;
    let found = |(t, event): &(Time, &Event)| match event {
        Event::Lookup { node, since, schema, found: Some(Registered { subject, version, .. }) }
            if is_before(ledger.deletion(*schema).confirmed, *since) =>
        {
            Some((*t, format!("node {node} has the deleted version {version} of {subject}")))
        }
        _ => None,
    };
    ledger.events.iter().filter_map(found).collect()
}
