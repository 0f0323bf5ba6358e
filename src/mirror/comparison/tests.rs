//! Tests the comparison of a source log with a local log, either of which may have been compacted.

use super::*;
use crate::reader::test_log::TestLog;
use rookery_protocol::messages::fetch::AbortedTransaction;

/// Compares the logs with memory for one key, so that several keys need several passes.
async fn compare(source: &TestLog, local: &TestLog) -> Option<i64> {
    let end = source.end().min(local.end());
    let comparison = Comparison {
        logs: Logs { source, local, decompressors: &Decompressors::default() },
        start: 0,
        stable_end: end,
        end,
        is_compacted: false,
        will_continue: false,
        key_bytes: 0,
        compared_records: &AtomicU64::new(0),
    };
    comparison.first_difference().await.unwrap().map(|difference| difference.offset)
}

#[tokio::test]
async fn only_what_compaction_cannot_explain_is_a_difference() {
    for (left, right, expected) in [
        ("a=1 b=1,c=1", "a=1 b=1,c=1", None),
        ("a=1 b=1,c=1", "a=1 b=1,c=2", Some(2)),
        ("a=1 b=1,c=1", "a=1 b=1 c=1", Some(1)),
        ("_,b=1,c=1 a=2 b=2", "a=1,_,c=1 a=2 b=2", None),
        ("_ _ z=1", "a=1 a z=1", None),
        ("_ z=1 a=2", "a=1 z=1", None),
        ("_ z=1 _ z=2", "a=1 z=1", None),
        ("_ _ z=1", "a=1 _ z=1", Some(0)),
        ("a=1 a z=1", "a=1 _ z=1", Some(0)),
        ("a=1 b=1 c=1 d=1 e=1 a=2", "_ _ _ _ _ a=2", Some(1)),
    ] {
        let logs = [TestLog::parse(left, 1), TestLog::parse(right, 2)];
        assert_eq!(compare(&logs[0], &logs[1]).await, expected, "{left} | {right}");
        assert_eq!(compare(&logs[1], &logs[0]).await, expected, "{right} | {left}");
    }
}

#[tokio::test]
async fn a_log_start_that_has_moved_is_not_a_difference() {
    let source = TestLog { start: 2, ..TestLog::parse("a=1 b=1 c=1", 0) };
    assert_eq!(compare(&source, &TestLog::parse("a=1 b=1 c=1", 0)).await, None);
}

#[tokio::test]
async fn an_abort_on_one_side_counts_only_if_the_transaction_ends_in_the_range() {
    for (text, expected) in [("a=1 7:b=1 7:commit", Some(1)), ("a=1 7:b=1", None)] {
        let aborted = vec![AbortedTransaction { producer_id: 7, first_offset: 1 }];
        let local = TestLog { aborted, ..TestLog::parse(text, 0) };
        assert_eq!(compare(&TestLog::parse(text, 0), &local).await, expected);
    }
}

#[tokio::test]
async fn a_cleaner_may_clear_the_transactional_flag_only_of_a_committed_batch() {
    let cleaned = |text| {
        let mut log = TestLog::parse(text, 0);
        log.batches[0] = log.batches[0].clone().without_transaction();
        log
    };
    let text = "7:a=1 7:commit z=1";
    assert_eq!(compare(&TestLog::parse(text, 0), &cleaned(text)).await, None);
    assert_eq!(compare(&cleaned("7:a=1 _ z=1"), &TestLog::parse(text, 0)).await, None);
    let aborted = vec![AbortedTransaction { producer_id: 7, first_offset: 0 }];
    let source = TestLog { aborted, ..TestLog::parse("7:a=1 7:a=2", 0) };
    assert_eq!(compare(&source, &cleaned("7:a=1")).await, Some(0));
}
