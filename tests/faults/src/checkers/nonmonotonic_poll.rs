//! nonmonotonic-poll: a consumer that keeps its partitions moves backwards, or gets an error that
//! its position no longer exists.

use crate::facts::Facts;
use crate::history::{Offset, Time};
use std::collections::HashMap;

/// Client errors that mean the log at the consumer's position is gone. These runs never delete
/// records.
const POSITION_LOST_ERRORS: &[&str] =
    &["_AUTO_OFFSET_RESET", "OFFSET_OUT_OF_RANGE", "_LOG_TRUNCATION", "LogTruncation", "NoOffsetForPartition"];

/// Checks each reader and partition separately.
pub fn check(facts: &Facts<'_>) -> Vec<(Time, String)> {
    let mut last: HashMap<(&str, i32), Offset> = HashMap::new();
    let mut found = Vec::new();
    for poll in &facts.polls {
        for (o, _) in poll.rows {
            if let Some(before) = last.insert((poll.by, poll.p), *o)
                && *o <= before
            {
                found.push((poll.t, format!("{} read {o} of partition {} after {before}", poll.by, poll.p)));
            }
        }
    }
    for (t, by, error) in &facts.troubles {
        if POSITION_LOST_ERRORS.iter().any(|e| error.contains(e)) && facts.polls.iter().any(|p| p.by == *by) {
            found.push((*t, format!("{by} got the error {error}")));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::super::testing::HistoryBuilder;
    use super::check;
    use crate::history::Op;

    #[test]
    fn a_reader_goes_back() {
        let builder = HistoryBuilder::default().written(1, 0).written(2, 1).poll(&[(0, 1), (1, 2)]).poll(&[(0, 1)]);
        assert_eq!(builder.found(check).len(), 1);
    }

    #[test]
    fn a_reader_gets_a_record_twice_in_one_poll() {
        assert_eq!(HistoryBuilder::default().written(1, 0).poll(&[(0, 1), (0, 1)]).found(check).len(), 1);
    }

    #[test]
    fn an_out_of_range_error_is_an_anomaly() {
        let reported = Op::Trouble { error: "_AUTO_OFFSET_RESET 0: out of range".to_owned() };
        assert_eq!(
            HistoryBuilder::default().written(1, 0).poll(&[(0, 1)]).by("consumer", reported).found(check).len(),
            1
        );
    }

    #[test]
    fn other_client_errors_are_not_anomalies() {
        let reported = Op::Trouble { error: "_TRANSPORT: connection refused".to_owned() };
        assert!(
            HistoryBuilder::default().written(1, 0).poll(&[(0, 1)]).by("consumer", reported).found(check).is_empty()
        );
    }
}
