//! The cost of 100,000 waiting records in one share-partition.

use super::*;
use std::process::Command;
use std::time::Duration;

const WAITING: usize = 100_000;
const DAY_MS: i64 = 86_400_000;

/// Each record has its own key, and its own due time within a day.
fn with_delayed_records_in_the_log(key_ordering: bool) -> Fixture {
    let mut f = Fixture::new(|policy| {
        policy.key_ordering = key_ordering;
        policy.header_delays = true;
    });
    let due_ms = f.now.wall_ms + 60_000;
    for _ in 0..WAITING / 500 {
        f.append(500, |offset| RecordInfo {
            deliver_at_ms: Some(due_ms + offset * 7_654_321 % DAY_MS),
            ..RecordInfo::new(offset, Some(&offset.to_be_bytes()), [])
        });
    }
    f
}

fn admit_all(f: &mut Fixture) {
    for (&last_offset, stored) in &f.log {
        let batch = stored.describe(last_offset, &f.partition);
        f.partition.observe(batch.base_offset, &batch, f.now);
        f.partition.take_write().unwrap();
        f.partition.write_committed(f.now);
    }
    assert_eq!(f.partition.counts().delayed, WAITING);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn a_waiting_record_takes_at_most_9_bytes_and_48_more_with_a_key() {
    const ALONE: &str = "SHARE_MEMORY_TEST_ALONE";
    // Resident memory is per process, so the measurement runs in its own.
    if std::env::var_os(ALONE).is_none() {
        let mut child = Command::new("/proc/self/exe");
        let output = child
            .arg("a_waiting_record_takes_at_most_9_bytes_and_48_more_with_a_key")
            .env(ALONE, "1")
            .output()
            .unwrap();
        let report = String::from_utf8_lossy(&output.stdout);
        assert!(report.contains(" 1 passed"), "{report}");
        return;
    }
    // Anonymous memory only: the rest is the code of the test binary.
    let resident_bytes = || {
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let kib = status.split_whitespace().skip_while(|word| *word != "RssAnon:").nth(1).unwrap();
        kib.parse::<usize>().unwrap() << 10
    };
    let mut fixtures = [false, true].map(with_delayed_records_in_the_log);
    for (f, most) in fixtures.iter_mut().zip([9, 57]) {
        let before = resident_bytes();
        admit_all(f);
        let measured = (resident_bytes() - before) / WAITING;
        let accounted = f.partition.memory_bytes().div_ceil(WAITING);
        println!("bytes per record: {measured} resident, {accounted} accounted");
        assert!(most / 2 < measured && measured <= accounted && accounted <= most);
    }
}

#[test]
fn a_backlog_becomes_due_and_is_deleted_in_bounded_steps() {
    let mut f = with_delayed_records_in_the_log(false);
    admit_all(&mut f);
    f.advance(2 * DAY_MS);
    assert_eq!((f.partition.counts().available, f.partition.next_timer(f.now)), (4096, Some(Duration::ZERO)));
    while f.partition.next_timer(f.now).is_some() {
        f.advance(0);
    }
    assert_eq!(f.partition.counts().available, WAITING);

    let last = WAITING as i64 - 1;
    f.partition.set_log_start(last);
    assert_eq!(f.fetch("a"), [last]);
    while let Some(write) = f.partition.take_write() {
        assert!(write.changes.iter().map(|range| range.last - range.first + 1).sum::<i64>() <= 16_384);
        f.partition.write_committed(f.now);
    }
    assert_eq!((f.partition.records.len(), f.partition.take_counters().removed), (1, last as u64));
}

#[test]
fn waiting_records_are_neither_read_nor_written_again() {
    let mut f = with_delayed_records_in_the_log(true);
    admit_all(&mut f);
    let first = f.produce(10).base_offset;
    assert_eq!((f.fetch("a").len(), f.batches_read), (10, 1));
    f.partition.acknowledge(Claim::Member("a"), &[ack(first..=first + 9, AckKind::Accept)], f.now).unwrap();
    assert_eq!(f.partition.take_write().unwrap().changes, [StateRange { first, last: first + 9, state: None }]);
}
