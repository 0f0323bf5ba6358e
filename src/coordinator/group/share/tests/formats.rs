//! The bytes of share-partition state, on disk and between nodes. They were derived by hand from
//! the documented formats.

use super::*;
use crate::group::modern::LoadedRecords;
use crate::{CoordinatorRecord, DecodeError};
use bytes::Bytes;
use proptest::prelude::*;

/// The encoding of `ranges()`, in hexadecimal.
const RANGES: &str = "05 0a 04  19 02 02 d00f  0a 04 04  0b 02 0a  31 02 01";

fn ranges() -> Vec<StateRange> {
    let fresh = Unfinished::default();
    let dead = |delivery_count, cause| Unfinished { delivery_count, dead_letter: Some(cause), ..fresh };
    vec![
        unfinished(5..=7, fresh),
        unfinished(8..=8, Unfinished { delivery_count: 1, due_unix_ms: 1000, ..fresh }),
        unfinished(10..=10, dead(2, DeadLetterCause::Rejected)),
        unfinished(11..=11, dead(5, DeadLetterCause::DeliveryLimit)),
        unfinished(12..=12, Unfinished { due_unix_ms: 999, redriven: true, ..fresh }),
    ]
}

fn hex(text: &str) -> Bytes {
    let digits = text.replace(' ', "");
    (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap()).collect()
}

fn record(key: &str, value: &str) -> CoordinatorRecord {
    CoordinatorRecord { key: hex(key), value: Some(hex(value)) }
}

fn topic_id(f: &Fixture) -> String {
    f.state_key(0).partition.topic_id.0.simple().to_string()
}

#[test]
fn state_records_keep_their_bytes() {
    let mut f = Fixture::new(&[]);
    let topic = topic_id(&f);
    let token = f.load_state(0, 13).token;
    f.write_state(token, 1, 13, ranges()).unwrap();
    let records = f.bench.records();
    let seen_at = f.bench.image.offset.0;
    assert_eq!(records[0], record(&format!("4000 000167 {topic}"), &format!("0000 00000004 {seen_at:016x}")));
    let head = format!("0000 {:016x} 0000000000000001 00000003 000000000000000d 00000002 {RANGES}", token.0);
    assert_eq!(records.last(), Some(&record(&format!("4001 000167 {topic} 00000000"), &head)));
    f.bench.fail_over(false);
    assert_eq!(f.load_state(0, 0).unfinished, ranges().into_iter().collect());

    f.reset_offset(0, 200);
    let head = "0000 0000000000000000 0000000000000000 00000003 00000000000000c8 ffffffff";
    assert_eq!(f.bench.records().pop().unwrap().value, Some(hex(head)));
    let token = f.load_state(0, 0).token;
    f.write_state(token, 1, 200, (1..=66).map(|n| unfinished(2 * n..=2 * n, Unfinished::default())).collect()).unwrap();
    let page =
        record(&format!("4002 000167 {topic} 00000000 0000000000000044"), &format!("0000 {}", "0104".repeat(33)));
    assert!(f.bench.records().contains(&page));
}

#[test]
fn membership_records_have_kafkas_types_and_schemas() {
    let mut f = Fixture::new(&[]);
    f.share_heartbeat(&join("m")).unwrap();
    let partitions = format!("02 {} 05 00000000 00000001 00000002 00000003 00", topic_id(&f));
    let records = f.bench.records();
    for expected in [
        record("000a 000167 00016d", "0000 00 07636c69656e74 062f686f7374 02 0261 00"),
        record("000c 000167", "0000 00000002 01 00 08 0000018bcfe56800"),
        record("000d 000167 00016d", &format!("0000 {partitions} 00")),
        record("000e 000167 00016d", &format!("0000 00000002 00000000 00 {partitions} 00")),
    ] {
        assert!(records.contains(&expected), "{expected:?} is not in {records:?}");
    }
    assert_eq!(records[1].key, hex("000b 000167"));
}

#[test]
fn a_loaded_state_keeps_its_bytes_between_nodes() {
    let state = LoadedState { token: FencingToken(7), end: end_at(13), unfinished: ranges().into_iter().collect() };
    let expected =
        [&b"\x83\xa5token\x07\xa3end\x82\xa6offset\x0d\xa5epoch\x02\xaaunfinished\xc4\x11"[..], &hex(RANGES)].concat();
    assert_eq!(rmp_serde::to_vec_named(&state).unwrap(), expected);
    assert_eq!(rmp_serde::from_slice::<LoadedState>(&expected).unwrap(), state);
}

#[test]
fn a_newer_or_malformed_page_stops_the_load() {
    let key = format!("4002 000167 {:032x} 00000000 0000000000000010", 1);
    let replay = |value| LoadedRecords::default().replay(&record(&key, value));
    assert_eq!(replay("0000 0102"), Ok(true));
    assert_eq!(replay("0001 0102"), Err(DecodeError::UnknownVersion { record_type: 0x4002, version: 1 }));
    // Cut short, a reserved flag, a finished range, a repeated offset, an offset at the bound.
    for value in ["0000 01", "0000 4102", "0000 0002", "0000 0102 0100", "0000 0120"] {
        assert!(matches!(replay(value), Err(DecodeError::Malformed { .. })), "{value}");
    }
}

proptest! {
    #[test]
    fn any_ranges_survive_the_peer_encoding(fields: Vec<(i64, i64, bool, i16, i64)>) {
        let ranges = fields.into_iter().map(|(first, last, is_unfinished, delivery_count, due_unix_ms)| {
            let state = Unfinished { delivery_count, due_unix_ms, ..Unfinished::default() };
            StateRange { first, last, state: is_unfinished.then_some(state) }
        });
        let state = LoadedState { token: FencingToken(1), end: end_at(0), unfinished: ranges.collect() };
        let encoded = rmp_serde::to_vec_named(&state).unwrap();
        prop_assert_eq!(rmp_serde::from_slice::<LoadedState>(&encoded).unwrap(), state);
    }

    #[test]
    fn arbitrary_state_records_are_refused_or_restored(record_type in 0u8..3, key: Vec<u8>, value: Vec<u8>) {
        let key = [&[0x40, record_type, 0, 1, b'g'][..], &key].concat().into();
        let value = Some([&[0, 0][..], &value].concat().into());
        let mut records = LoadedRecords::default();
        let is_accepted = records.replay(&CoordinatorRecord { key, value }).is_ok();
        prop_assert_eq!(records.into_groups().count(), usize::from(is_accepted));
    }
}
