//! duplicate: one value at two offsets. Every value is sent once, by an idempotent producer.
//!
//! Below, `p` is a partition, `o` an offset, `v` a record's unique value and `t` a time.

use crate::facts::Facts;
use crate::history::{Offset, Time, Value, shown};
use std::collections::HashMap;

/// Checks all acks, polls and reads. A value seen first at one offset and later at another also
/// counts as written twice.
pub fn check(facts: &Facts<'_>) -> Vec<(Time, String)> {
    let mut places_by_value: HashMap<Value, Vec<(i32, Offset)>> = HashMap::new();
    let mut found = Vec::new();
    for (t, who, p, o, v) in facts.observations() {
        // The phantom checker reports values that were never sent.
        if !facts.sent.contains_key(&v) {
            continue;
        }
        let places = places_by_value.entry(v).or_default();
        if !places.contains(&(p, o)) {
            if let Some((q, at)) = places.first() {
                let (value, how) = (shown(v), producers(facts, (*q, *at), (p, o)));
                found
                    .push((t, format!("{value} is at {at} of partition {q} and at {o} of partition {p} ({who}){how}")));
            }
            places.push((p, o));
        }
    }
    found
}

/// Describes the producers of both copies. With one producer epoch, the broker accepted a
/// duplicate. With two, the client sent the value again.
fn producers(facts: &Facts<'_>, one: (i32, Offset), other: (i32, Offset)) -> String {
    let of = |(p, o)| facts.reads.iter().find(|r| r.p == p).and_then(|r| r.producer_of(o));
    match (of(one.min(other)), of(one.max(other))) {
        (Some((id, epoch)), Some(second)) if (id, epoch) == second => {
            format!(": both written by producer {id} in its epoch {epoch}")
        }
        (Some((id, epoch)), Some((second, later))) => {
            format!(
                ": written by producer {id} in epoch {epoch}, then sent again by producer {second} in epoch {later}"
            )
        }
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::HistoryBuilder;
    use super::check;

    #[test]
    fn a_value_is_read_twice() {
        let builder = HistoryBuilder::default().written(1, 0).read(0, &[(0, 1), (1, 1)]);
        assert_eq!(builder.found(check).len(), 1);
    }

    #[test]
    fn an_unknown_value_may_not_be_there_twice_either() {
        let builder = HistoryBuilder::default().send(1).unknown(1).read(0, &[(0, 1), (1, 1)]);
        assert_eq!(builder.found(check).len(), 1);
    }

    #[test]
    fn the_same_place_read_again_is_no_duplicate() {
        let builder = HistoryBuilder::default().written(1, 0).poll(&[(0, 1)]).read(0, &[(0, 1)]).read(1, &[(0, 1)]);
        assert!(builder.found(check).is_empty());
    }
}
