//! Tests *pending* index changes: those that are committed to the journal, but not yet applied to
//! RocksDB.
//!
//! A *checkpoint* flushes RocksDB, so that a restart replays the journal only from there. A
//! *relocation* moves live batches to another file.

use super::RocksDbStore;
use super::changes::{Changes, FamilyId};
use super::database::{Database, family_names};
use super::edits::LogRange;
use super::ffi::unwrapped::set_paused;
use super::index::PENDING_BYTES_MAX;
use super::journal_tests::image_of;
use super::keys::{LogKey, offset_key};
use super::tests::{files_ending, open};
use super::witness::last_commit;
use super::writer::{Swap, Writer};
use crate::batch_header::testing::TestBatch;
use crate::journal::{CommitNumbers, SEGMENT_BYTES, SegmentId};
use crate::log_store::{StoreOp, StoreWrite};
use crate::{Durability, IoClass, LocalPartitionId, LogClass, LogStore, StorageError, StoreHealth};
use ::rocksdb::WriteBatch;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

const PARTITION: LocalPartitionId = LocalPartitionId(0);
const CLASS: LogClass = LogClass::Hours1;

fn put(last_offset: i64, bytes: usize) -> StoreOp {
    let batch = TestBatch { base_offset: last_offset, payload: vec![7; bytes], ..TestBatch::default() }.build();
    StoreOp::PutBatch { class: CLASS, last_offset, batch }
}

fn delete(last_offsets: Range<i64>) -> StoreOp {
    StoreOp::DeleteBatches { class: CLASS, last_offsets }
}

/// Makes one commit of each operation.
fn commit(writer: &mut Writer, ops: impl IntoIterator<Item = StoreOp>) {
    for op in ops {
        let write = StoreWrite::new(PARTITION, Durability::Os, smallvec::SmallVec::from([op]));
        writer.commit([write].iter()).unwrap();
    }
}

fn offsets(store: &RocksDbStore) -> Vec<i64> {
    let batches = store.read_batches(PARTITION, CLASS, 0..i64::MAX, usize::MAX).unwrap();
    assert!(batches.iter().all(|stored| stored.batch.ends_with(&[7])));
    batches.iter().map(|stored| stored.last_offset).collect()
}

/// Runs `test` on the commit thread, so that no deadline applies changes meanwhile. Its database
/// handle shows what RocksDB has, without pending changes.
fn with_writer(store: &Arc<RocksDbStore>, test: impl FnOnce(&mut Writer, &RocksDbStore, &Database) + Send + 'static) {
    let db = store.with_engine(|engine| engine.index.current().cloned()).unwrap();
    let queue = store.commit_queue(store.generation()).unwrap();
    let store = store.clone();
    let chore = move |writer: &mut Writer| {
        test(writer, &store, &db);
        Ok(())
    };
    queue.run(chore).unwrap();
}

#[test]
fn changes_are_encoded_exactly_as_rocksdb_encodes_them() {
    let temp = tempfile::tempdir().unwrap();
    with_writer(&open(temp.path()), |_, _, db| {
        let mut expected = WriteBatch::default();
        let mut joined = Changes::default();
        for (name, length) in family_names().zip([0, 1, 127, 128, 16_383, 16_384].into_iter().cycle()) {
            let family = db.cf_handle(name).unwrap();
            let id = FamilyId::of(&family);
            let value = vec![9; length];
            let mut changes = Changes::default();
            changes.put(id, b"key", &value);
            changes.delete(id, b"other");
            changes.delete_range(id, b"a", b"b");
            joined.append(changes);
            expected.put_cf(&family, b"key", &value);
            expected.delete_cf(&family, b"other");
            expected.delete_range_cf(&family, b"a", b"b");
            assert!(joined.bytes() == expected.data(), "{name}");
        }
    });
}

#[test]
fn a_read_sees_pending_commits_in_their_order() {
    let temp = tempfile::tempdir().unwrap();
    with_writer(&open(temp.path()), |writer, store, db| {
        commit(writer, [put(0, 1000), put(1, 10), put(2, 1000), delete(1..3), put(1, 1000)]);
        assert_eq!(last_commit(db), Ok(0));
        assert_eq!(offsets(store), [0, 1]);
        assert_eq!(last_commit(db), Ok(5));
        commit(writer, [put(2, 10)]);
        assert_eq!(store.last_offset_in(PARTITION, CLASS, 0..9), Ok(Some(2)));
    });
}

#[test]
fn a_read_sees_the_last_commit_while_another_reader_applies_it() {
    let temp = tempfile::tempdir().unwrap();
    with_writer(&open(temp.path()), |writer, store, _| {
        let last = || store.last_offset_in(PARTITION, CLASS, 0..i64::MAX).unwrap();
        std::thread::scope(|scope| {
            let writing = scope.spawn(|| {
                for offset in 0..500 {
                    commit(writer, [put(offset, 10)]);
                    assert_eq!(last(), Some(offset));
                }
            });
            assert!(std::iter::from_fn(|| (!writing.is_finished()).then(last)).is_sorted());
        });
    });
}

#[test]
fn a_crash_keeps_flushed_applied_and_pending_commits() {
    let temp = tempfile::tempdir().unwrap();
    with_writer(&open(temp.path()), |writer, store, db| {
        writer.sync_all(true).unwrap();
        commit(writer, [put(0, 1000), put(1, 10)]);
        store.with_engine(|engine| engine.checkpoint()).unwrap();
        assert_eq!(last_commit(db), Ok(2));
        commit(writer, [put(2, 1000)]);
        assert_eq!(offsets(store), [0, 1, 2]);
        commit(writer, [put(3, 10), delete(0..1)]);
        writer.seal_above(0).unwrap();
        commit(writer, [put(4, 1000)]);
        assert_eq!(last_commit(db), Ok(3));

        let image = image_of(db.path().parent().unwrap());
        let recovered = open(image.path());
        assert!(!recovered.log_lost());
        assert_eq!(offsets(&recovered), [1, 2, 3, 4]);
    });
}

#[test]
fn a_relocation_does_not_restore_a_batch_whose_deletion_is_pending() {
    let temp = tempfile::tempdir().unwrap();
    with_writer(&open(temp.path()), |writer, store, db| {
        commit(writer, [put(0, 1000)]);
        assert_eq!(offsets(store), [0]);
        let key = offset_key(PARTITION, 0);
        let value = db.get_cf(&db.cf_handle(CLASS.column_family()).unwrap(), key).unwrap().unwrap();
        writer.watch();
        commit(writer, [delete(0..1)]);
        let mut changes = Changes::default();
        changes.put(FamilyId::of(&db.cf_handle(CLASS.column_family()).unwrap()), &key, &value);
        let range = LogRange { log: LogKey { class: CLASS, partition: PARTITION }, offsets: 0..1 };
        assert_eq!(writer.swap(vec![Swap { range, changes }]), Ok(vec![false]));
        assert!(offsets(store).is_empty());
    });
}

#[test]
fn pending_changes_are_bounded_in_size_and_become_due_while_commits_go_on() {
    let temp = tempfile::tempdir().unwrap();
    with_writer(&open(temp.path()), |writer, _, db| {
        commit(writer, (0..).take(PENDING_BYTES_MAX / 400).map(|offset| put(offset, 400)));
        let applied = last_commit(db).unwrap();
        assert!(applied > 1);
        writer.sync_all(true).unwrap();
        while writer.next_due().is_some_and(|due| due <= Instant::now()) {
            let before = last_commit(db).unwrap();
            writer.do_what_is_due(Instant::now()).unwrap();
            assert!(last_commit(db).unwrap() - before <= 10, "one piece at a time");
        }
        let begin = Instant::now();
        while writer.next_due().is_none_or(|due| due > Instant::now()) {
            assert!(begin.elapsed() < Duration::from_secs(30), "only the checkpoint is due");
            commit(writer, [put(0, 1000)]);
        }
        let before = last_commit(db).unwrap();
        writer.do_what_is_due(Instant::now()).unwrap();
        assert!(last_commit(db).unwrap() > before);
        assert!(writer.next_due().unwrap() > Instant::now());
    });
}

#[test]
fn a_commit_does_not_wait_for_a_reader_that_applies_changes() {
    let temp = tempfile::tempdir().unwrap();
    with_writer(&open(temp.path()), |writer, store, db| {
        let index = store.with_engine(|engine| Ok(engine.index.clone())).unwrap();
        index.while_applying(|| {
            for offset in 0..30 {
                commit(writer, [put(offset, 400)]);
                writer.do_what_is_due(Instant::now()).unwrap();
            }
        });
        assert_eq!(last_commit(db), Ok(0));
        assert_eq!(offsets(store), Vec::from_iter(0..30));
    });
}

#[test]
fn a_full_segment_rolls_at_once_and_is_checkpointed_later() {
    let temp = tempfile::tempdir().unwrap();
    with_writer(&open(temp.path()), |writer, _, _| {
        // Rules out the other deadlines.
        writer.sync_all(true).unwrap();
        commit(writer, [put(0, 10)]);
        writer.do_what_is_due(Instant::now() + Duration::from_secs(3600)).unwrap();
        commit(writer, [put(1, SEGMENT_BYTES as usize)]);
        assert!(writer.next_due().unwrap() <= Instant::now());
        writer.do_what_is_due(Instant::now()).unwrap();
        assert_eq!(writer.end().segment, SegmentId::FIRST_JOURNAL.next());
        assert!(writer.next_due().unwrap() > Instant::now(), "the checkpoint waits");
    });
    assert_eq!(files_ending(temp.path(), "journal").len(), 2);
}

#[test]
fn changes_that_a_reader_cannot_apply_take_the_store_offline_and_are_replayed() {
    let temp = tempfile::tempdir().unwrap();
    let store = open(temp.path());
    with_writer(&store, |writer, store, _| {
        // RocksDB refuses a range that ends before it begins. The journal does not get this one.
        let mut refused = Changes::default();
        refused.delete_range(FamilyId::DEFAULT, b"z", b"y");
        let index = store.with_engine(|engine| Ok(engine.index.clone())).unwrap();
        let numbers = CommitNumbers { commit: 0, synced: 0 };
        index.record(refused, numbers, writer.end()).unwrap();
        writer.sync_all(true).unwrap();
        commit(writer, [put(0, 1000)]);
        for _ in 0..2 {
            assert!(matches!(store.last_offset_in(PARTITION, CLASS, 0..9), Err(StorageError::Offline(_))));
        }
        assert!(index.record(Changes::default(), numbers, writer.end()).is_err());
    });
    assert!(store.commit_queue(store.generation()).unwrap().run(|_| Ok(())).is_err());
    assert_ne!(store.health(), StoreHealth::Online);
    store.reopen().unwrap();
    assert!(!store.log_lost());
    assert_eq!(offsets(&store), [0]);
}

#[test]
fn a_flush_backlog_postpones_checkpoints_instead_of_blocking_commits() {
    let temp = tempfile::tempdir().unwrap();
    with_writer(&open(temp.path()), |writer, _, db| {
        let backlog = || db.property_int_value("rocksdb.num-immutable-mem-table").unwrap().unwrap();
        let mut now = Instant::now();
        let mut checkpoint = |writer: &mut Writer| {
            now += Duration::from_secs(3600);
            writer.do_what_is_due(now).unwrap();
        };
        set_paused(db, true);
        for offset in 0..4 {
            commit(writer, [put(offset, 10)]);
            checkpoint(writer);
        }
        let pending = backlog();
        set_paused(db, false);
        assert_eq!(pending, 3, "with more, the next checkpoint would block");
        assert!(writer.sync_due().is_none() && writer.next_due().is_some());
        db.wait_for_compact(&Default::default()).unwrap();
        checkpoint(writer);
        assert_eq!(writer.next_due(), None);
    });
}

#[test]
fn a_manual_compaction_calls_its_hook_after_the_flush_and_before_its_result() {
    let temp = tempfile::tempdir().unwrap();
    with_writer(&open(temp.path()), |writer, store, db| {
        let (index, hook) =
            store.with_engine(|engine| Ok((engine.index.clone(), engine.compaction_hook.clone()))).unwrap();
        writer.sync_all(true).unwrap();
        commit(writer, [put(0, 10), put(1, 10)]);
        store.with_engine(|engine| engine.checkpoint()).unwrap();
        commit(writer, [delete(0..1)]);
        index.apply().unwrap();
        let (sender, tables) = std::sync::mpsc::channel();
        let count = move || {
            index.live_files().unwrap().iter().filter(|table| table.column_family_name == CLASS.column_family()).count()
        };
        *hook.lock() = Some(Box::new(move || sender.send(count()).unwrap()));
        db.compact_range_cf(&db.cf_handle(CLASS.column_family()).unwrap(), None::<&[u8]>, None::<&[u8]>);
        assert_eq!(tables.try_recv(), Ok(2));
    });
}

#[test]
fn an_open_table_takes_less_memory_than_a_thousandth_of_its_size() {
    let temp = tempfile::tempdir().unwrap();
    with_writer(&open(temp.path()), |_, _, db| {
        let family = db.cf_handle(CLASS.column_family()).unwrap();
        (0..2000).for_each(|offset| db.put_cf(&family, offset_key(PARTITION, offset), [7; 4096]).unwrap());
        db.flush_cf(&family).unwrap();
        db.wait_for_compact(&Default::default()).unwrap();
        let bytes = db.property_int_value_cf(&family, "rocksdb.estimate-table-readers-mem").unwrap().unwrap();
        assert!((1..8000).contains(&bytes), "{bytes}");
    });
}

#[test]
fn background_steps_are_small_while_there_are_commits_and_each_batch_takes_a_read() {
    let temp = tempfile::tempdir().unwrap();
    with_writer(&open(temp.path()), |writer, store, _| {
        let budget = store.io_budget();
        assert_eq!(budget.step_bytes(IoClass::Copy, 1 << 20), 1 << 20);
        commit(writer, (0..20).flat_map(|offset| [put(offset, 1000), put(100 + offset, 20_000)]));
        let step_after = |class: IoClass, offsets| {
            class.run(|| store.read_batches(PARTITION, CLASS, offsets, usize::MAX)).unwrap();
            budget.commit(1, || {});
            budget.step_bytes(class, 1 << 20)
        };
        assert!(step_after(IoClass::Copy, 0..20) < 32 << 10);
        assert!(step_after(IoClass::Scrub, 100..120) > 256 << 10);
    });
}
