//! replica-divergence: after the faults have ended, with all writers stopped, a different leader
//! returns a different log. Each replica compacts at its own pace, so for a compacted topic only
//! the key maps must be equal.

use crate::exactly_once::{COMPACTED, Scan};
use crate::facts::{Facts, Read};
use crate::history::Time;
use std::collections::BTreeMap;

/// Compares every read of a partition with the first one.
pub fn check(facts: &Facts<'_>) -> Vec<(Time, String)> {
    let mut first: BTreeMap<i32, &Read<'_>> = BTreeMap::new();
    let mut found = Vec::new();
    for read in &facts.reads {
        let Some(one) = first.get(&read.p) else {
            first.insert(read.p, read);
            continue;
        };
        if one.rows != read.rows {
            let at = one.rows.iter().zip(&read.rows).take_while(|(a, b)| a == b).count();
            let (p, a, b) = (read.p, one.leader, read.leader);
            let (m, n) = (one.rows.len(), read.rows.len());
            found.push((
                read.t,
                format!("partition {p}: {m} records from leader {a}, {n} from leader {b}, different from the {at}. on"),
            ));
        }
    }
    found.extend(diverged_scans(facts));
    found
}

fn diverged_scans(facts: &Facts<'_>) -> Vec<(Time, String)> {
    let mut firsts: BTreeMap<(&str, i32), &Scan> = BTreeMap::new();
    let mut found = Vec::new();
    for &(t, scan) in &facts.ledger.scans {
        let first = *firsts.entry((&scan.topic, scan.p)).or_insert(scan);
        let difference = if scan.topic == COMPACTED {
            let [a, b] = [first, scan].map(Scan::key_map);
            a.keys().chain(b.keys()).find(|key| a.get(key) != b.get(key)).map(|key| format!("key {key}"))
        } else {
            let same = first.rows.iter().zip(&scan.rows).take_while(|(a, b)| a == b).count();
            first.rows.get(same).or(scan.rows.get(same)).map(|(offset, ..)| format!("offset {offset}"))
        };
        found.extend(difference.map(|at| (t, format!("{} and {} differ at {at}", first.source(), scan.source()))));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::super::testing::HistoryBuilder;
    use super::check;

    #[test]
    fn replicas_must_agree_on_a_commit_without_a_response() {
        let visible = || HistoryBuilder::default().begin(&[1]).decide(true).scan(0, &[1]);
        visible().scan(1, &[1]).is_clean();
        visible().scan(1, &[]).has(&["replica-divergence"]);
    }

    #[test]
    fn compacted_replicas_may_differ_in_rows_but_not_in_key_maps() {
        let uncompacted = || HistoryBuilder::default().put(Some(1)).put(Some(2)).scan_key(0, &[Some(1), Some(2)]);
        uncompacted().scan_key(1, &[Some(2)]).is_clean();
        uncompacted().scan_key(1, &[Some(1)]).has(&["replica-divergence"]);
    }

    #[test]
    fn another_leader_has_less() {
        let builder = HistoryBuilder::default().send(1).send(2).read(0, &[(0, 1), (1, 2)]).read(1, &[(0, 1)]);
        assert_eq!(builder.found(check).len(), 1);
    }

    #[test]
    fn another_leader_has_something_else() {
        let builder = HistoryBuilder::default().send(1).send(2).read(0, &[(0, 1)]).read(1, &[(0, 2)]);
        assert_eq!(builder.found(check).len(), 1);
    }
}
