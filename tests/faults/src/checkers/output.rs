//! duplicate-output and lost-output: a pipeline's output holds a value more often, or less often,
//! than its input. A pipeline is a transactional consume-transform-produce loop.

use super::Finding;
use crate::exactly_once::OUTPUT_PREFIX;
use crate::facts::Facts;
use crate::history::{Value, shown};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

/// Reports the values that the output has more often than the input.
pub fn duplicate<'a>(facts: &Facts<'a>) -> Vec<Finding<'a>> {
    differing(facts, Ordering::Greater)
}

/// Reports the values that the output has less often than the input.
pub fn lost<'a>(facts: &Facts<'a>) -> Vec<Finding<'a>> {
    differing(facts, Ordering::Less)
}

fn differing<'a>(facts: &Facts<'a>, difference: Ordering) -> Vec<Finding<'a>> {
    let ledger = &facts.ledger;
    let mut input: BTreeMap<Value, usize> = BTreeMap::new();
    for (_, value) in facts.reads.iter().filter(|read| read.pass == 0).flat_map(|read| &read.rows) {
        *input.entry(*value).or_default() += 1;
    }
    let topics: BTreeMap<_, _> = ledger.scans.iter().map(|&(t, scan)| (scan.topic.as_str(), t)).collect();
    let mut found = Vec::new();
    for (topic, scanned) in topics.into_iter().filter(|(topic, _)| topic.starts_with(OUTPUT_PREFIX)) {
        let Some(output) = ledger.final_counts(topic) else { continue };
        for value in input.keys().chain(output.keys()).collect::<BTreeSet<_>>() {
            let [read, written] = [&input, &output].map(|counts| counts.get(value).copied().unwrap_or(0));
            if written.cmp(&read) == difference {
                let what = format!("{topic} has {written} copies of {}, and the input has {read}", shown(*value));
                let transaction = ledger.first_copies.get(&(topic, *value)).copied();
                found.push(Finding { t: transaction.map_or(scanned, |copy| copy.t), what, transaction });
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::super::exactly_once_testing::scan;
    use super::super::testing::HistoryBuilder;
    use crate::exactly_once::{Event, output_of};

    fn output(values: &[i64]) -> HistoryBuilder {
        let input =
            HistoryBuilder::default().written(1, 0).written(2, 1).read(0, &[(0, 1), (1, 2)]).read(1, &[(0, 1), (1, 2)]);
        let exact = input.event(Event::Scan(scan(&output_of("java"), 0, &[1, 2])));
        exact.event(Event::Scan(scan(&output_of("librdkafka"), 0, values)))
    }

    #[test]
    fn each_pipeline_writes_each_input_once_in_any_order() {
        output(&[2, 1]).is_clean();
    }

    #[test]
    fn extra_output_is_a_duplicate() {
        output(&[1, 2, 2]).has(&["duplicate-output"]);
        output(&[1, 2, 3]).has(&["duplicate-output"]);
    }

    #[test]
    fn missing_output_is_lost_even_if_the_total_is_right() {
        output(&[2]).has(&["lost-output"]);
        output(&[2, 2]).has(&["duplicate-output", "lost-output"]);
    }
}
