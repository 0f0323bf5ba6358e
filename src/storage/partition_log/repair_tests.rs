//! Tests *runs*, the damaged batches that one write repairs: their discovery, the peer's read, and
//! their repair. The log *notes* each damaged batch that it finds, and a *recheck* reads again to
//! update those notes.

use super::*;
use crate::MemoryStore;
use crate::compaction_model::{EAGER, LIMITS, PARTITION, as_leader, memory_store, open_log, read_all, records_of};
use rookery_protocol::batch::RecordBatchBuilder;

/// A byte position after the header.
const PAYLOAD: usize = 65;

struct Replica {
    store: Arc<MemoryStore>,
    log: Arc<PartitionLog>,
}

fn batch_of(keys: &str) -> RecordBatchBuilder {
    let mut builder = RecordBatchBuilder::new();
    for key in keys.bytes() {
        builder.push(1, Some(&[key]), Some(b"value"), &[]);
    }
    builder
}

impl Replica {
    /// One batch for each word, with a record for each of its letters. None is cached.
    fn new(words: &str) -> Self {
        let store = memory_store();
        let log = open_log(store.clone(), 0);
        for keys in words.split_whitespace() {
            log.append_as_leader(batch_of(keys).build().unwrap().into_bytes(), as_leader(0, 1)).unwrap();
        }
        store.commit();
        log.evict_tail(i64::MAX - 1);
        Self { store, log }
    }

    fn end(&self) -> i64 {
        self.log.offsets().log_end
    }

    fn corrupt(&self, last_offsets: impl IntoIterator<Item = i64>) {
        last_offsets.into_iter().for_each(|last_offset| self.store.corrupt(PARTITION, last_offset, PAYLOAD));
    }

    fn clean(&self) {
        let bounds = CleanerBounds { high_watermark: self.end(), last_stable_offset: self.end() };
        let mut pass = self.log.begin_cleaning(&EAGER, bounds, 1 << 20, 1_000_000).unwrap().unwrap();
        while !pass.step(usize::MAX, LIMITS, 1_000_000).unwrap().is_done {
            self.store.commit();
        }
        self.store.commit();
    }

    fn copies(&self, last_offsets: &[i64]) -> BTreeMap<i64, Option<Bytes>> {
        let versions = self.log.read_for_repair(last_offsets, self.end(), usize::MAX).unwrap();
        last_offsets.iter().copied().zip(versions.into_iter().map(Result::unwrap)).collect()
    }

    /// Finds all damage, and offers the peer's versions.
    fn repair_from(&self, peer: &Replica) -> Vec<RepairOutcome> {
        let copies = peer.copies(&self.log.recheck(0, usize::MAX).unwrap().damaged);
        let results = self.log.repair_run(&copies, self.end(), Some(peer.log.compaction_state())).unwrap();
        results.into_iter().map(Result::unwrap).collect()
    }

    fn record_offsets(&self) -> Vec<i64> {
        read_all(&self.log).iter().flat_map(records_of).map(|record| record.offset).collect()
    }
}

#[test]
fn one_read_finds_a_run_and_forgets_stale_notes() {
    let local = Replica::new("a b cd e f");
    local.corrupt([1]);
    local.log.scrub(0, usize::MAX).unwrap();
    local.corrupt([1, 3, 4]);
    local.store.set_reads_left(Some(1));
    let expected = RecheckOutcome { damaged: vec![3, 4], next: None, is_interrupted: false };
    assert_eq!(local.log.recheck(1, usize::MAX), Ok(expected));
    assert_eq!(local.log.damaged().len(), 2);
}

#[test]
fn a_recheck_reads_nothing_that_it_cannot_note() {
    let local = Replica::new(&"a ".repeat(4000));
    local.corrupt(0..4000);
    let mut from = 0;
    while let RecheckOutcome { next: Some(next), is_interrupted, .. } = local.log.recheck(from, usize::MAX).unwrap() {
        from = next;
        if is_interrupted {
            break;
        }
    }
    assert_eq!((from, local.log.damaged().len()), (2000, 2000));
    local.store.set_reads_left(Some(0));
    assert_eq!(
        local.log.recheck(from, 0),
        Ok(RecheckOutcome { damaged: vec![], next: Some(from), is_interrupted: true })
    );
}

#[test]
fn each_copy_of_a_run_is_checked_and_the_usable_ones_take_one_write() {
    let [local, peer] = [(); 2].map(|()| Replica::new("a bc d e f g hi j k"));
    local.corrupt([0, 2, 3, 4, 6, 8, 9, 10]);
    let damaged = local.log.recheck(0, usize::MAX).unwrap().damaged;
    let mut copies = peer.copies(&damaged);
    let placed =
        |keys, base_offset, epoch| Some(batch_of(keys).place(base_offset, epoch).build().unwrap().into_bytes());
    copies.insert(3, placed("d", 3, 7));
    // It would replace the intact batch at offset 5.
    copies.insert(6, placed("fg", 5, 0));
    copies.insert(9, copies[&8].clone());
    copies.extend(peer.copies(&[5]));

    let results = local.log.repair_run(&copies, 10, None).unwrap();
    let queued = copies.keys().zip(results).filter(|(_, result)| result.is_ok()).map(|(last_offset, _)| *last_offset);
    assert_eq!(queued.collect::<Vec<_>>(), [0, 2, 4, 8]);
    assert_eq!(local.store.commit(), 1);
    assert_eq!(local.repair_from(&peer), [RepairOutcome::Queued; 4]);
    local.store.commit();
    assert_eq!((local.record_offsets(), local.log.damaged()), (peer.record_offsets(), vec![]));
}

#[test]
fn a_peer_returns_a_bounded_prefix_and_skips_its_own_damage() {
    let peer = Replica::new("a b c d efg h");
    peer.log.advance_log_start(1, Default::default()).unwrap();
    peer.corrupt([2]);
    let read = |last_offsets: &[i64], max_bytes| peer.log.read_for_repair(last_offsets, 7, max_bytes).unwrap();
    let versions = read(&[0, 1, 2, 3, 6, 7], usize::MAX);
    assert!(matches!(
        versions[..],
        [
            Err(StorageError::OffsetOutOfRange { .. }),
            Ok(Some(_)),
            Err(StorageError::Corrupt(_)),
            Ok(Some(_)),
            Ok(Some(_))
        ]
    ));
    assert_eq!(peer.log.damaged().len(), 1);
    let size = batch_of("a").build().unwrap().size();
    assert_eq!([0, 2 * size, 3 * size].map(|max_bytes| read(&[1, 3, 6], max_bytes).len()), [1, 1, 2]);
    assert_eq!(read(&[4, 5, 6], usize::MAX).len(), 1, "one batch is not returned for each of its offsets");
}

#[test]
fn a_run_takes_removed_and_rewritten_batches_from_a_peer_that_has_cleaned_more() {
    let [local, peer] = [(); 2].map(|()| Replica::new("a b cd e abc z"));
    peer.clean();
    local.corrupt([0, 1, 3, 4]);
    assert_eq!(local.repair_from(&peer), [RepairOutcome::Queued; 4]);
    assert_eq!(local.store.commit(), 2, "the peer's basis, then the batches");
    assert_eq!(local.record_offsets(), [3, 4, 5, 6, 7, 8]);
    assert_eq!(local.log.compaction_state().basis_offset, peer.log.compaction_state().basis_offset);
}

#[test]
fn a_run_takes_only_identical_batches_from_a_peer_that_has_cleaned_less() {
    let [local, peer] = [(); 2].map(|()| Replica::new("x ab y a z"));
    local.clean();
    local.corrupt([0, 2, 3]);
    assert_eq!(local.repair_from(&peer), [RepairOutcome::Queued, RepairOutcome::Incompatible, RepairOutcome::Queued]);
    assert_eq!(local.store.commit(), 1);
    assert_eq!(local.log.recheck(0, usize::MAX).unwrap().damaged, [2]);
}
