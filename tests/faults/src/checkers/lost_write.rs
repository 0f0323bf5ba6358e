//! lost-write: an acknowledged value that no reader ever sees, although everything was read after
//! the faults had ended, or that later offsets skip.

use crate::facts::Facts;
use crate::history::{Time, Value, shown};
use std::collections::{HashMap, HashSet};

/// Each final read covers a whole partition, so a value that is in none of them is lost.
pub fn check(facts: &Facts<'_>) -> Vec<(Time, String)> {
    // By partition: the values read, the last offset, and the time of the first read.
    let mut seen: HashMap<i32, (HashSet<Value>, i64, Time)> = HashMap::new();
    for read in &facts.reads {
        let (values, end, since) = seen.entry(read.p).or_insert((HashSet::new(), -1, read.t));
        values.extend(read.rows.iter().map(|(_, v)| *v));
        *end = (*end).max(read.rows.last().map_or(-1, |(o, _)| *o));
        *since = (*since).min(read.t);
    }
    let mut lost = Vec::new();
    for ack in &facts.acks {
        // A value that was acknowledged after the partition's first read may be missing.
        let Some((values, end, _)) = seen.get(&ack.p).filter(|(.., since)| ack.t < *since) else { continue };
        if !values.contains(&ack.v) {
            let place = match ack.o {
                o if o < 0 => "at an unknown offset".to_owned(),
                o if o <= *end => format!("at {o}, which the log, ending at {end}, jumps over or holds otherwise"),
                o => format!("at {o}, but the log ends at {end}"),
            };
            lost.push((ack.t, format!("{} was acknowledged in partition {} {place}", shown(ack.v), ack.p)));
        }
    }
    lost
}

#[cfg(test)]
mod tests {
    use super::super::testing::HistoryBuilder;
    use super::check;

    #[test]
    fn an_acknowledged_value_at_the_end_is_gone() {
        let builder = HistoryBuilder::default().written(1, 0).written(2, 1).read(0, &[(0, 1)]);
        assert_eq!(builder.found(check).len(), 1);
    }

    #[test]
    fn an_acknowledged_value_that_later_offsets_skip_is_lost() {
        let builder = HistoryBuilder::default().written(1, 0).written(2, 1).written(3, 2).read(0, &[(0, 1), (2, 3)]);
        assert!(builder.found(check)[0].contains("jumps over"));
    }

    #[test]
    fn a_value_acknowledged_without_an_offset_must_be_in_the_log() {
        assert_eq!(HistoryBuilder::default().written(1, -1).read(0, &[]).found(check).len(), 1);
    }

    #[test]
    fn nothing_is_lost_in_a_history_without_a_final_read() {
        assert!(HistoryBuilder::default().written(1, 0).found(check).is_empty());
    }
}
