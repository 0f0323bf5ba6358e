//! The cost of 100,000 waiting records.

use super::*;
use std::process::Command;

const WAITING: usize = 100_000;

/// The most expensive case: each record has its own key and its own due time.
fn with_delayed_records_in_the_log() -> Fixture {
    let mut f = Fixture::new(|policy| {
        policy.key_ordering = true;
        policy.max_header_delay_ms = Some(86_400_000);
    });
    let due_ms = f.now.wall_ms + 60_000;
    for _ in 0..WAITING / 500 {
        f.append(500, |offset| RecordInfo {
            deliver_at_ms: Some(due_ms + offset),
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
fn a_waiting_record_takes_at_most_200_bytes() {
    const ALONE: &str = "SHARE_MEMORY_TEST_ALONE";
    // Resident memory is per process, so the measurement runs in its own.
    if std::env::var_os(ALONE).is_none() {
        let mut child = Command::new("/proc/self/exe");
        let output = child.arg("a_waiting_record_takes_at_most_200_bytes").env(ALONE, "1").output().unwrap();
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
    let mut f = with_delayed_records_in_the_log();
    let before = resident_bytes();
    admit_all(&mut f);
    let measured = (resident_bytes() - before) / WAITING;
    let accounted = f.partition.memory_bytes() / WAITING;
    println!("bytes per record: {measured} resident, {accounted} accounted");
    assert!(size_of::<Record>() < measured && measured <= accounted && accounted <= 200);
}

#[test]
fn waiting_records_are_neither_read_nor_written_again() {
    let mut f = with_delayed_records_in_the_log();
    admit_all(&mut f);
    let first = f.produce(10).base_offset;
    assert_eq!((f.fetch("a").len(), f.batches_read), (10, 1));
    f.partition.acknowledge(Claim::Member("a"), &[ack(first..=first + 9, AckKind::Accept)], f.now).unwrap();
    assert_eq!(f.partition.take_write().unwrap().changes, [StateRange { first, last: first + 9, state: None }]);
}
