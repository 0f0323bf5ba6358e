//! revived-key and lost-key: a key of the compacted topic lacks its last committed state. It
//! is revived if it has a value that was deleted or replaced, and lost if it has none.
//!
//! A write whose outcome is unknown may also be the last one. Without a transaction it can arrive
//! after later writes. In a transaction it cannot, because its records were acknowledged first.

use super::Finding;
use crate::exactly_once::COMPACTED;
use crate::facts::Facts;
use crate::history::{Value, shown};
use std::collections::BTreeMap;

/// Reports the keys that have an outdated value.
pub fn revived<'a>(facts: &Facts<'a>) -> Vec<Finding<'a>> {
    wrong_keys(facts, Option::is_some)
}

/// Reports the keys that lack their value.
pub fn lost<'a>(facts: &Facts<'a>) -> Vec<Finding<'a>> {
    wrong_keys(facts, Option::is_none)
}

/// Checks every pass (a read of all partitions, each time with another node down), because each
/// replica compacts its own log. Reports each key once.
fn wrong_keys<'a>(facts: &Facts<'a>, is_selected: fn(&Option<Value>) -> bool) -> Vec<Finding<'a>> {
    let show = |value: Option<Value>| value.map_or("no value".to_owned(), shown);
    let mut found = BTreeMap::new();
    // An open transaction hides the end of a log, which `stuck-txn` reports.
    for scan in facts.ledger.scans_of(COMPACTED).filter(|scan| scan.stable == scan.end) {
        let map = scan.key_map();
        for (key, versions) in facts.ledger.versions(COMPACTED, scan.p) {
            let Some(&(last, expected)) = versions.iter().rfind(|(write, _)| write.is_committed()) else { continue };
            let state = map.get(&key).copied();
            let is_possible = versions.iter().any(|(write, value)| {
                let may_be_last = write.id >= last.id || (!write.transactional && write.done.is_none());
                *value == state && write.commit_requested.is_some() && may_be_last
            });
            if !is_possible && is_selected(&state) {
                let what = format!("left key {key} with {}, but {} has {}", show(expected), scan.source(), show(state));
                found.entry(key).or_insert_with(|| Finding::about(last, &what));
            }
        }
    }
    found.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::super::testing::HistoryBuilder;
    use crate::exactly_once::COMPACTED;

    fn written() -> HistoryBuilder {
        HistoryBuilder::default().put(Some(1)).done()
    }

    #[test]
    fn a_deleted_key_stays_deleted_at_every_stage_of_compaction() {
        let deleted = written().put(None).done();
        deleted.scan_key(0, &[Some(1), None]).scan_key(1, &[None]).scan_key(2, &[]).is_clean();
    }

    #[test]
    fn a_replica_that_missed_the_tombstone_revives_the_key() {
        let deleted = written().put(None).done();
        deleted.scan_key(0, &[]).scan_key(1, &[Some(1)]).has(&["replica-divergence", "revived-key"]);
    }

    #[test]
    fn a_replaced_value_must_not_return() {
        written().put(Some(2)).done().scan_key(0, &[Some(1)]).has(&["revived-key"]);
    }

    #[test]
    fn an_aborted_tombstone_deletes_nothing() {
        let aborted = || written().write(COMPACTED, true, &[None]).decide(false).done();
        aborted().scan_key(0, &[Some(1)]).is_clean();
        aborted().scan_key(0, &[]).has(&["lost-key"]);
    }

    #[test]
    fn an_unacknowledged_tombstone_may_or_may_not_apply() {
        written().put(None).scan_key(0, &[]).is_clean();
        written().put(None).scan_key(0, &[Some(1)]).is_clean();
    }

    #[test]
    fn only_an_unacknowledged_write_without_a_transaction_may_arrive_late() {
        let late = |transactional| {
            let unknown = HistoryBuilder::default().write(COMPACTED, transactional, &[Some(1)]).decide(true);
            unknown.put(None).done().scan_key(0, &[Some(1)])
        };
        late(false).is_clean();
        late(true).has(&["revived-key"]);
    }
}
