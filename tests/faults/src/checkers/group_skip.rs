//! group-skip: a record below a group's committed offset was delivered to no member.

use crate::facts::Facts;
use crate::history::{Offset, Time};
use std::collections::{BTreeMap, HashSet};

/// Members log the records they receive before they commit, so an acknowledged commit must cover
/// only logged records.
pub fn check(facts: &Facts<'_>) -> Vec<(Time, String)> {
    let mut delivered: BTreeMap<(&str, i32), HashSet<Offset>> = BTreeMap::new();
    for (group, poll) in &facts.delivered {
        delivered.entry((group, poll.p)).or_default().extend(poll.rows.iter().map(|(o, _)| *o));
    }
    let mut committed: BTreeMap<(&str, i32), (Offset, Time)> = BTreeMap::new();
    for commit in facts.commits.iter().filter(|c| c.until != crate::facts::NEVER) {
        let (highest, acked_at) = committed.entry((commit.group, commit.p)).or_insert((commit.o, commit.until));
        if commit.o > *highest {
            (*highest, *acked_at) = (commit.o, commit.until);
        }
    }
    let occupied = facts.occupied_offsets();
    let mut found = Vec::new();
    for ((group, p), (to, t)) in committed {
        let none = HashSet::new();
        let received = delivered.get(&(group, p)).unwrap_or(&none);
        let records = occupied.get(&p).unwrap_or(&none);
        let mut missing: Vec<Offset> = records.iter().copied().filter(|o| *o < to && !received.contains(o)).collect();
        missing.sort_unstable();
        if let Some(first) = missing.first() {
            let count = missing.len();
            found.push((t, format!("group {group} committed {to} of partition {p}, {count} records were delivered to no member, the first at {first}")));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::super::testing::HistoryBuilder;
    use super::check;
    use crate::history::Outcome;

    #[test]
    fn a_record_below_the_commit_was_delivered_to_no_member() {
        let builder =
            HistoryBuilder::default().written(1, 0).written(2, 1).deliver("a", &[(1, 2)]).commit(2, Outcome::Ok, 1);
        assert_eq!(builder.found(check).len(), 1);
    }

    #[test]
    fn members_share_the_records() {
        let builder =
            HistoryBuilder::default().written(1, 0).written(2, 1).deliver("a", &[(0, 1)]).deliver("b", &[(1, 2)]);
        assert!(builder.commit(2, Outcome::Ok, 1).found(check).is_empty());
    }

    #[test]
    fn a_commit_of_unknown_outcome_claims_nothing() {
        let builder = HistoryBuilder::default().written(1, 0).commit(1, Outcome::Unknown, 1);
        assert!(builder.found(check).is_empty());
    }

    #[test]
    fn records_above_the_committed_offset_may_be_missing() {
        let builder =
            HistoryBuilder::default().written(1, 0).written(2, 1).deliver("a", &[(0, 1)]).commit(1, Outcome::Ok, 1);
        assert!(builder.found(check).is_empty());
    }
}
