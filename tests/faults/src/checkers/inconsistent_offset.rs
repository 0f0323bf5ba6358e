//! inconsistent-offset: one offset of a partition held two values, over all acks, polls and reads.
//!
//! Below, `p` is a partition, `o` an offset, `v` a record's unique value and `t` a time.

use crate::facts::Facts;
use crate::history::{Offset, Time, Value, shown};
use std::collections::HashMap;

/// Reports each conflicting value of an offset once.
pub fn check(facts: &Facts<'_>) -> Vec<(Time, String)> {
    let mut first: HashMap<(i32, Offset), (Value, String)> = HashMap::new();
    let mut reported = std::collections::HashSet::new();
    let mut found = Vec::new();
    for (t, who, p, o, v) in facts.observations() {
        match first.get(&(p, o)) {
            None => {
                first.insert((p, o), (v, who));
            }
            Some((other, by)) if *other != v => {
                if reported.insert((p, o, v)) {
                    let (one, two) = (shown(*other), shown(v));
                    found.push((t, format!("offset {o} of partition {p} is {one} for {by} and {two} for {who}")));
                }
            }
            Some(_) => {}
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::super::testing::HistoryBuilder;
    use super::check;

    #[test]
    fn an_ack_and_a_poll_disagree() {
        assert_eq!(HistoryBuilder::default().written(1, 0).send(2).poll(&[(0, 2)]).found(check).len(), 1);
    }

    #[test]
    fn two_reads_disagree() {
        let builder = HistoryBuilder::default().send(1).send(2).read(0, &[(0, 1)]).read(1, &[(0, 2)]);
        assert_eq!(builder.found(check).len(), 1);
    }

    #[test]
    fn two_acks_disagree() {
        assert_eq!(HistoryBuilder::default().written(1, 0).written(2, 0).found(check).len(), 1);
    }
}
