//! A share-partition's packed table of records against a plain map, at sizes where its blocks split
//! and merge.

use super::*;
use crate::partition::block::STATES;
use rand::RngExt;
use std::num::NonZeroU64;

/// `bits` limits the spread of its fields.
fn random_record(rng: &mut StdRng, bits: u32) -> Record {
    let state = STATES[rng.random_range(0..STATES.len())];
    let mut number = |unused: i64| if rng.random() { unused } else { rng.random::<i64>() >> (64 - bits) };
    Record {
        state,
        delivery_count: number(0) as i16,
        redriven: number(0) > 0,
        key: NonZeroU64::new(number(0).unsigned_abs()),
        due_ms: number(0).wrapping_add(1000),
        retry_ms: number(i64::MIN),
    }
}

#[test]
fn the_table_behaves_like_a_map() {
    for (seed, stride) in [(0, 1), (1, 1000), (2, i64::MAX / 2000)] {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut table = Records::default();
        let mut model = BTreeMap::new();
        for round in 0..64 {
            for _ in 0..200 {
                let offset = rng.random_range(0..1200_i64) * stride;
                assert_eq!(table.get(offset), model.remove(&offset));
                if rng.random_bool(if round % 32 < 12 { 0.9 } else { 0.02 }) {
                    let record = random_record(&mut rng, round + 1);
                    table.put(offset, record);
                    model.insert(offset, record);
                } else {
                    table.remove(offset);
                }
            }
            let now = Now { wall_ms: 999, monotonic_ms: 0 };
            while let Some(due) = table.take_due(now) {
                due.into_iter().for_each(|(offset, _)| table.remove(offset));
            }
            model.retain(|_, record| match record.state {
                State::Delayed => record.due_ms > now.wall_ms,
                State::BackingOff => record.retry_ms > now.monotonic_ms,
                _ => true,
            });
            compare(&table, &model, rng.random_range(0..1200_i64) * stride);
        }
        model.keys().for_each(|offset| table.remove(*offset));
        assert_eq!((table.memory_bytes(), table.counts()), (0, Counts::default()));
    }
}

fn compare(table: &Records, model: &BTreeMap<i64, Record>, from: i64) {
    let all = || model.iter().map(|(offset, record)| (*offset, *record));
    let offsets = |selects: fn(State) -> bool| all().filter(move |entry| selects(entry.1.state)).map(|entry| entry.0);
    assert_eq!(table.len(), model.len());
    assert!(table.starting_at(from).eq(all().filter(|entry| entry.0 >= from)));
    assert_eq!(table.first_available(from), offsets(|state| state == State::Available).find(|at| *at >= from));
    assert!(table.archiving().eq(offsets(|state| matches!(state, State::Archiving(_)))));
    let is_blocked = |state: State| state == State::Blocked;
    assert!(table.select(0..from, is_blocked).map(|entry| entry.0).eq(offsets(is_blocked).filter(|at| *at < from)));
    assert_eq!(table.counts().blocked, offsets(is_blocked).count());
    assert_eq!(table.keyed(), all().filter(|entry| entry.1.key.is_some()).count());
}

#[test]
fn records_that_remain_among_finished_ones_share_blocks() {
    let mut table = Records::default();
    (0..50_000).for_each(|offset| table.put(offset, Record::NEW));
    (0..50_000).filter(|offset| offset % 100 != 0).for_each(|offset| table.remove(offset));
    assert!(table.memory_bytes() <= RECORD_BYTES * table.len(), "{}", table.memory_bytes());
}
