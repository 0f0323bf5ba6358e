//! group-commit-lost: an acknowledged committed offset moves backwards.
//!
//! A group's committed offset for a partition is a register: a read may return a commit unless
//! another acknowledged commit lies entirely between that commit and the read. A commit with an
//! unknown outcome may take effect at any time after it started. Moving forward is never an anomaly
//! here.
//!
//! A commit or read of offset `o` in partition `p` lasts from `since` to `until`.

use crate::facts::Facts;
use crate::history::Time;

/// Reports each read below an acknowledged commit that no other commit explains.
pub fn check(facts: &Facts<'_>) -> Vec<(Time, String)> {
    let mut found = Vec::new();
    for read in &facts.committed {
        let commits: Vec<_> = facts.commits.iter().filter(|c| c.group == read.group && c.p == read.p).collect();
        let Some(highest) = commits.iter().filter(|c| c.until < read.since).max_by_key(|c| c.o) else { continue };
        if read.o >= highest.o {
            continue;
        }
        // A lower offset is valid if it was committed too, and no later commit surely replaced it.
        let explained = commits.iter().any(|c| {
            let overwrites = |later: &&&crate::facts::Register<'_>| c.until < later.since && later.until < read.since;
            c.o == read.o && c.since < read.until && !commits.iter().any(|later| overwrites(&later))
        });
        if !explained {
            let (group, p, o) = (read.group, read.p, read.o);
            found.push((
                read.until,
                format!("group {group} had committed {} of partition {p}, now it is {o}", highest.o),
            ));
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
    fn a_commit_goes_back() {
        let builder = HistoryBuilder::default().commit(5, Outcome::Ok, 1).commit(9, Outcome::Ok, 1).committed(5);
        assert_eq!(builder.found(check).len(), 1);
    }

    #[test]
    fn a_commit_is_gone() {
        assert_eq!(HistoryBuilder::default().commit(5, Outcome::Ok, 1).committed(-1).found(check).len(), 1);
    }

    #[test]
    fn a_commit_of_unknown_outcome_may_come_late() {
        let builder = HistoryBuilder::default().commit(5, Outcome::Unknown, 1).commit(9, Outcome::Ok, 1).committed(5);
        assert!(builder.found(check).is_empty());
    }

    #[test]
    fn of_two_commits_at_once_either_may_be_the_last() {
        let builder = HistoryBuilder::default().commit(9, Outcome::Ok, 1).commit(5, Outcome::Ok, 2).committed(5);
        assert!(builder.found(check).is_empty());
    }

    #[test]
    fn a_later_commit_may_lower_the_offset() {
        let builder = HistoryBuilder::default().commit(9, Outcome::Ok, 1).commit(5, Outcome::Ok, 1).committed(5);
        assert!(builder.found(check).is_empty());
    }
}
