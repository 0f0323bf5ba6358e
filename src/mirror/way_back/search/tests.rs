//! Tests the translation of group offsets for a mirror's return. Each test copies random logs back
//! to their source, translates every offset, and compares the result with the offset at which each
//! record was written.
//!
//! A *return* produces the records that were written since the switch back to the source cluster.

use super::super::checkpoint::{Checkpoint, Lookup};
use super::*;
use crate::reader::test_log::TestLog;
use rookery_protocol::batch::{RecordBatchBuilder, TransactionMarker};
use rookery_protocol::messages::fetch::AbortedTransaction;
use std::sync::atomic::Ordering;

const RETURN_PRODUCER: i64 = 7;
const OTHER_PRODUCER: i64 = 8;

/// A seeded random number generator.
struct Dice(u64);

impl Dice {
    fn below(&mut self, bound: i64) -> i64 {
        self.0 = SipHasher13::new().hash(&self.0.to_le_bytes());
        (self.0 % bound as u64) as i64
    }
}

#[derive(Default)]
struct Writer {
    log: TestLog,
    end: i64,
    /// The percentage of records that compaction removes.
    removed: i64,
    has_append_time: bool,
    present: BTreeSet<i64>,
}

impl Writer {
    /// Writes a batch, and a marker unless `producer` is -1. Returns the records' offsets.
    fn write(&mut self, dice: &mut Dice, producer: i64, values: &[i64], commits: bool) -> Range<i64> {
        let offsets = self.end..self.end + values.len() as i64;
        let mut builder = RecordBatchBuilder::new().producer(producer, 0, 0).transactional(producer >= 0);
        for (value, delta) in values.iter().zip(0..).filter(|_| dice.below(100) >= self.removed) {
            builder.push_at(delta, 1, None, Some(&value.to_be_bytes()), &[]);
            self.present.insert(offsets.start + i64::from(delta));
        }
        if let Ok(batch) = builder.last_offset_delta(values.len() as i32 - 1).build() {
            let batch = if self.has_append_time { batch.assign_append_time(2) } else { batch };
            self.log.batches.push(batch.assign_offsets(offsets.start, 0));
        }
        self.end = offsets.end;
        if producer >= 0 {
            let marker = TransactionMarker::new(producer, 0, 0, commits).to_batch(0);
            self.log.batches.push(marker.assign_offsets(self.end, 0));
            self.end += 1;
        }
        if !commits {
            self.log.aborted.push(AbortedTransaction { producer_id: producer, first_offset: offsets.start });
        }
        offsets
    }

    fn has(&self, offset: i64) -> bool {
        offset >= self.log.start && self.present.contains(&offset)
    }
}

#[derive(Clone, Copy, Default)]
struct Conditions {
    has_equal_records: bool,
    is_compacted: bool,
    has_other_producer_ids: bool,
    has_retention: bool,
    has_little_memory: bool,
}

#[derive(Default)]
struct Totals {
    inexact: usize,
    reread: usize,
}

/// Translates every offset. No group may skip a record, or reread one after an exact translation.
async fn translate_all(seeds: u64, conditions: Conditions) -> Totals {
    let mut totals = Totals::default();
    let decompressors = Decompressors::default();
    for seed in 0..seeds {
        let dice = &mut Dice(seed);
        let [mut local, mut source] = [(); 2].map(|()| Writer {
            removed: if conditions.is_compacted { dice.below(3) * 35 } else { 0 },
            ..Writer::default()
        });
        source.has_append_time = dice.below(2) == 0;
        let value = |offset: i64| if conditions.has_equal_records { offset % 3 } else { offset };
        let mut committed = Vec::new();
        while local.end < 60 {
            let values: Vec<i64> = (local.end..=local.end + dice.below(6)).map(value).collect();
            let producer = dice.below(3) - 1;
            let commits = producer < 0 || dice.below(2) == 0;
            committed.extend(local.write(dice, producer, &values, commits).filter(|_| commits));
        }
        let mut copies = BTreeMap::new();
        for batch in committed.chunks(1 + dice.below(7) as usize) {
            let values: Vec<i64> = batch.iter().copied().map(value).collect();
            match dice.below(6) {
                0 => drop(source.write(dice, RETURN_PRODUCER, &values.repeat(5), false)),
                1 => drop(source.write(dice, -1, &[-1], true)),
                2 if conditions.has_other_producer_ids => drop(source.write(dice, OTHER_PRODUCER, &[-1, -1], true)),
                _ => {}
            }
            let producer =
                if conditions.has_other_producer_ids && batch[0] < 20 { OTHER_PRODUCER } else { RETURN_PRODUCER };
            copies.extend(batch.iter().copied().zip(source.write(dice, producer, &values, true)));
        }
        // Compaction keeps the last record.
        let [last, copy] = [&mut local, &mut source].map(|writer| {
            writer.removed = 0;
            writer.log.start = if conditions.has_retention { dice.below(2) * dice.below(writer.end) } else { 0 };
            writer.write(dice, RETURN_PRODUCER, &[value(1000)], true)
        });
        copies.insert(last.start, copy.start);

        let fingerprints_max = if conditions.has_little_memory { 2 } else { 1000 };
        let search = Search {
            local: &local.log,
            source: &source.log,
            decompressors: &decompressors,
            producer_id: RETURN_PRODUCER,
            fingerprints_max,
        };
        let spans: Vec<_> = (0..local.end).map(|at| Span { unread: at..local.end, source: 0..copy.end }).collect();
        let mut results = Vec::from_iter(search.translate(&spans).await.unwrap());
        for alone in spans.chunks(1).step_by(5) {
            results.extend(search.translate(alone).await.unwrap());
        }
        for (offset, found) in results {
            let is_superseded = |at: i64| offset >= local.log.start && !local.has(at);
            let mut unread = copies.range(offset..).filter(|(at, copy)| !is_superseded(**at) && source.has(**copy));
            assert!(unread.all(|(_, copy)| *copy >= found.offset), "seed {seed}: {offset} skips at {found:?}");
            let reread =
                copies.range(..offset).filter(|(_, copy)| **copy >= found.offset && source.has(**copy)).count();
            assert!(reread == 0 || !found.is_exact, "seed {seed}: {offset} rereads at {found:?}");
            totals.reread += reread;
            totals.inexact += usize::from(!found.is_exact);
        }
    }
    totals
}

#[tokio::test]
async fn intact_logs_translate_exactly_even_if_records_are_equal() {
    assert_eq!(translate_all(40, Conditions { has_equal_records: true, ..Conditions::default() }).await.inexact, 0);
}

#[tokio::test]
async fn distinct_records_are_not_read_again_after_compaction_or_a_new_producer_id() {
    let conditions = Conditions { is_compacted: true, has_other_producer_ids: true, ..Conditions::default() };
    let totals = translate_all(40, conditions).await;
    assert!(totals.inexact > 0);
    assert_eq!(totals.reread, 0);
}

#[tokio::test]
async fn no_group_skips_a_record_whatever_the_logs_have_lost() {
    for bits in 0..32 {
        let conditions = Conditions {
            has_equal_records: bits & 1 != 0,
            is_compacted: bits & 2 != 0,
            has_other_producer_ids: bits & 4 != 0,
            has_retention: bits & 8 != 0,
            has_little_memory: bits & 16 != 0,
        };
        translate_all(10, conditions).await;
    }
}

#[tokio::test]
async fn a_checkpoint_of_version_0_3_translates_a_rewind_without_reading_the_whole_log() {
    let local = TestLog::parse(&"a=1,a=1 ".repeat(500), 0);
    let source = TestLog::parse(&"7:a=1,a=1,a=1,a=1 7:commit ".repeat(250), 0);
    let checkpoint = Checkpoint::decode("id/1/0", "id/1/0 0:0 3e8:4e1").unwrap().unwrap();
    let Lookup::Between(span) = checkpoint.look_up(981) else { panic!("981 has no anchor") };
    let decompressors = &Decompressors::default();
    let search =
        Search { local: &local, source: &source, decompressors, producer_id: RETURN_PRODUCER, fingerprints_max: 1 };
    assert_eq!(search.translate(&[span]).await.unwrap()[&981], Translation { offset: 1226, is_exact: true });
    assert!([local, source].iter().all(|log| log.fetches.load(Ordering::Relaxed) < 10));
}
