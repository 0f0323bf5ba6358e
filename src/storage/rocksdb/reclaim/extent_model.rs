//! Compares a real store with a map, while passes convert, sort, merge and relocate it. Logs are
//! edited, and crash images are checked, in the middle of those passes.
//!
//! A *pass* is one run of the garbage collector. It *sorts* small batches into *extents*, each of
//! which has one index entry, once `stamp` has enabled them. A column family with a damaged table
//! is *marked* until it is rebuilt.

use super::super::RocksDbStore;
use super::super::tests::{copy, files_ending, open};
use super::super::writer::journal_end;
use super::extent_tests::{assert_runs_match_index, stamp, sweep};
use super::tests::{SHORT, seal, with_pass};
use super::*;
use crate::LogClass;
use crate::batch_header::checked;
use crate::batch_header::testing::TestBatch;
use crate::log_store::{StoreOp, StoreWrite, WriteCompletion};
use crate::partition_meta::PartitionMeta;
use crate::rocksdb::keys::DEFAULT;
use crate::rocksdb::tests::{logs, new_partition};
use crate::{Durability, LocalPartitionId, LogStore};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rookery_testing::invariants::Violation;
use rookery_testing::{every_seed, seeds};
use std::cell::RefCell;
use std::fs;
use std::path::{Path, PathBuf};
use std::rc::Rc;

const CLASSES: [LogClass; 3] = [LogClass::Hours256, LogClass::Hours256, LogClass::Compacted];

type Hook = Box<dyn FnMut(Step)>;

thread_local! {
    static HOOK: RefCell<Option<Hook>> = const { RefCell::new(None) };
}

/// Called by a pass at each of its steps, to run this thread's hook.
pub(super) fn reach(step: Step) {
    // The hook may run passes of another store.
    if let Some(mut hook) = HOOK.take() {
        hook(step);
        HOOK.set(Some(hook));
    }
}

/// Calls `hook` at each step of the passes that `work` runs.
pub(super) fn with_hook(hook: impl FnMut(Step) + 'static, work: impl FnOnce()) {
    HOOK.set(Some(Box::new(hook)));
    let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work));
    HOOK.take();
    result.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
}

/// Copies the directory as a kill would leave it. RocksDB may be compacting meanwhile.
pub(super) fn crash_image(path: &Path) -> tempfile::TempDir {
    let version = || {
        let files = fs::read_dir(path.join("log")).unwrap().flatten();
        let manifests = files.filter(|file| file.file_name().to_string_lossy().starts_with("MANIFEST"));
        manifests.filter_map(|file| Some(file.metadata().ok()?.len())).sum::<u64>()
    };
    loop {
        let before = version();
        let image = tempfile::tempdir().unwrap();
        copy(path, image.path());
        if version() == before {
            return image;
        }
    }
}

struct Succeeds;

impl WriteCompletion for Succeeds {
    fn complete(&self, _: u64, result: &Result<(), StorageError>) {
        result.as_ref().unwrap();
    }
}

struct Log {
    meta: PartitionMeta,
    end: i64,
    batches: BTreeMap<i64, Bytes>,
}

struct Model {
    store: Arc<RocksDbStore>,
    path: PathBuf,
    logs: Vec<Log>,
    random: StdRng,
}

fn new_batch(random: &mut StdRng, offset: i64) -> Bytes {
    let bytes = match random.random_range(0..100) {
        0 => 70_000,
        1..30 => 100,
        _ => random.random_range(500..3000),
    };
    TestBatch { base_offset: offset, timestamp: random.random(), payload: vec![7; bytes], ..TestBatch::default() }
        .build()
}

impl Model {
    /// Queues one write of the kinds that logs make.
    fn edit(&mut self) {
        let random = &mut self.random;
        let number = random.random_range(0..CLASSES.len());
        let class = CLASSES[number];
        let log = &mut self.logs[number];
        let at = random.random_range(log.meta.local_start..=log.end);
        let mut deleted = Vec::new();
        let mut put = Vec::new();
        let mut stages = false;
        let mut has_meta = true;
        match random.random_range(0..40) {
            // A restart of the log at another offset.
            0 => {
                deleted.push(0..i64::MAX);
                log.end = random.random_range(0..=at);
                log.meta.local_start = log.end;
            }
            // A truncation.
            1..5 => {
                log.end = at.midpoint(log.end);
                deleted.push(log.end..i64::MAX);
            }
            // Retention.
            5..9 => {
                let start = at.midpoint(log.meta.local_start);
                deleted.push(std::mem::replace(&mut log.meta.local_start, start)..start);
            }
            // A cleaner step that replaces its span.
            9..13 => {
                let span = at..log.end.min(at + 80);
                put.extend(
                    log.batches.range(span.clone()).map(|(offset, _)| *offset).filter(|_| random.random_ratio(4, 5)),
                );
                deleted.push(span);
                stages = true;
            }
            // Repairs, or a cleaner step that changes few batches.
            13..18 => {
                for &offset in
                    log.batches.range(at..).map(|(offset, _)| offset).step_by(random.random_range(1..9)).take(4)
                {
                    deleted.push(offset..offset + 1);
                    put.extend(random.random_bool(0.5).then_some(offset));
                }
                has_meta = false;
            }
            // A backfill.
            18..21 => {
                let span = (log.meta.local_start - 30).max(0)..log.meta.local_start;
                log.meta.local_start = span.start;
                put.extend(span.clone().filter(|_| random.random_ratio(4, 5)));
                deleted.push(span);
            }
            // Appends.
            _ => {
                for _ in 0..random.random_range(1..50) {
                    log.end += random.random_range(1..3);
                    put.push(log.end - 1);
                }
            }
        }
        deleted.retain(|range| !range.is_empty());
        log.batches.retain(|offset, _| !deleted.iter().any(|range| range.contains(offset)));
        let ops = deleted.into_iter().map(|last_offsets| StoreOp::DeleteBatches { class, last_offsets }).collect();
        let partition = LocalPartitionId(number as u32);
        let mut write = StoreWrite::new(partition, Durability::Fsync, ops);
        let batches: Vec<Bytes> = put.iter().map(|offset| new_batch(random, *offset)).collect();
        let generation = self.store.generation();
        let mut staged = self.store.stage_batches(generation, if stages { &batches } else { &[] }).unwrap().into_iter();
        for (last_offset, batch) in put.into_iter().zip(batches) {
            log.batches.insert(last_offset, batch.clone());
            match staged.next() {
                Some(batch) => write.ops.push(StoreOp::PutStaged { class, last_offset, batch }),
                None => write.ops.push(StoreOp::PutBatch { class, last_offset, batch }),
            }
        }
        write.ops.extend(has_meta.then(|| StoreOp::PutMeta(log.meta.encode())));
        self.store.submit(generation, write, Arc::new(Succeeds), 0).unwrap();
    }

    /// Commits several writes as one group.
    fn edit_together(&mut self, count: usize) {
        let queue = self.store.commit_queue(self.store.generation()).unwrap();
        let (release, released) = std::sync::mpsc::channel::<()>();
        queue.post(move |_| released.recv().or(Ok(()))).unwrap();
        (0..count).for_each(|_| self.edit());
        drop(release);
        queue.settle().unwrap();
    }

    fn check(&mut self, store: &RocksDbStore) {
        for (number, log) in self.logs.iter().enumerate() {
            let id = LocalPartitionId(number as u32);
            let from = self.random.random_range(log.meta.local_start..=log.end);
            for range in [log.meta.local_start..i64::MAX, from..from + self.random.random_range(1..30)] {
                let found = store.read_batches(id, CLASSES[number], range.clone(), usize::MAX).unwrap();
                let expected = log.batches.range(range.clone());
                let last = store.last_offset_in(id, CLASSES[number], range.clone()).unwrap();
                let is_equal = last.as_ref() == expected.clone().next_back().map(|(offset, _)| offset)
                    && found.iter().map(|stored| (&stored.last_offset, &stored.batch)).eq(expected);
                assert!(is_equal, "the store differs from the model: log {number}, {range:?}");
            }
        }
    }

    fn check_crash(&mut self) {
        let image = crash_image(&self.path);
        let loses_journal = self.random.random_bool(0.5);
        if loses_journal {
            lose_journal_after_checkpoint(image.path());
        }
        let store = super::super::tests::try_open(image.path()).expect("a crash image opens");
        sweep(&store);
        if loses_journal {
            for (stored, class) in store.partitions().unwrap().iter().zip(CLASSES) {
                let start = PartitionMeta::decode(&stored.meta).unwrap().local_start;
                let batches = store.read_batches(stored.id, class, start..i64::MAX, usize::MAX).unwrap();
                assert!(batches.iter().all(|stored| checked(&stored.batch).is_ok()), "a crash image has a lost batch");
            }
        } else {
            self.check(&store);
        }
        assert_runs_match_index(&store);
    }
}

/// Truncates the journal at the checkpoint. Replay then ends at once, as it does after damage.
fn lose_journal_after_checkpoint(image: &Path) {
    let index = super::super::inspection::tables(&image.join("log")).unwrap().unwrap();
    let end = journal_end(&index, ::rocksdb::ReadTier::All).unwrap().unwrap();
    let first = image.join("log").join(end.segment.name());
    for path in files_ending(image, "journal").range(first.clone()..) {
        let bytes = if *path == first { end.offset } else { 0 };
        fs::File::options().write(true).open(path).unwrap().set_len(bytes).unwrap();
    }
}

fn new_model(path: &Path, seed: u64) -> (Arc<RocksDbStore>, Rc<RefCell<Model>>) {
    let store = open(path);
    let directory = logs(&store);
    for class in CLASSES {
        directory.get_or_create(new_partition(), class).unwrap();
    }
    store.reclaim().unwrap();
    let metas = store.partitions().unwrap().into_iter().map(|stored| PartitionMeta::decode(&stored.meta).unwrap());
    let logs = metas.map(|meta| Log { meta, end: 0, batches: BTreeMap::new() }).collect();
    let model = Model { store: store.clone(), path: path.into(), logs, random: StdRng::seed_from_u64(!seed) };
    (store, Rc::new(RefCell::new(model)))
}

/// A hook that edits logs up to `edits_max` times, and checks crash images.
fn interruption(model: &Rc<RefCell<Model>>, edits_max: usize) -> impl FnMut(Step) + 'static {
    let hooked = model.clone();
    let mut edits = 0..edits_max;
    move |step| {
        let mut model = hooked.borrow_mut();
        if model.random.random_ratio(1, if step == Step::Copied { 2 } else { 6 }) && edits.next().is_some() {
            model.edit_together(3);
        }
        if model.random.random_ratio(1, if step == Step::Removed { 10 } else { 30 }) {
            model.check_crash();
        }
    }
}

pub(crate) fn simulate(seed: u64) -> Result<(), Violation> {
    let temp = tempfile::tempdir().unwrap();
    let (store, model) = new_model(temp.path(), seed);
    let mut random = StdRng::seed_from_u64(seed);
    let finalized_in = random.random_range(0..8);
    for round in 0..16 {
        if round == finalized_in {
            stamp(&store);
        }
        model.borrow_mut().edit_together(random.random_range(1..12));
        seal(&store);
        if random.random_ratio(2, 3) {
            store.reopen().unwrap();
        }
        store.set_space_pressure(if random.random_ratio(1, 4) { SHORT } else { SpacePressure::default() });
        with_hook(interruption(&model, 3), || sweep(&store));
        model.borrow_mut().check(&store);
        assert_runs_match_index(&store);
    }
    Ok(())
}

#[test]
fn the_store_equals_a_map_whatever_interrupts_a_pass() {
    every_seed(seeds(6, 200), simulate);
}

#[test]
fn a_rebuild_keeps_every_change_that_is_committed_during_it() {
    every_seed(seeds(2, 100), |seed| {
        let temp = tempfile::tempdir().unwrap();
        let (store, model) = new_model(temp.path(), seed);
        stamp(&store);
        for family in [CLASSES[0].column_family(), DEFAULT, CLASSES[2].column_family()].repeat(2) {
            model.borrow_mut().edit_together(20);
            let job = with_pass(&store, |pass| pass.job(family));
            // RocksDB's own compaction is off in a marked column family.
            let set_compaction = |is_disabled| {
                let db = job.engine.index.current().unwrap();
                db.set_options_cf(&job.engine.index.family(family), &[("disable_auto_compactions", is_disabled)])
                    .unwrap();
                db.wait_for_compact(&Default::default()).unwrap();
            };
            set_compaction("true");
            let hooked = model.clone();
            let mut edits = 0..8;
            let interrupt = move |step| {
                let mut model = hooked.borrow_mut();
                if step == Step::Swapped {
                    let store = model.store.clone();
                    model.check(&store);
                    model.check_crash();
                } else if step == Step::Copied || edits.next().is_some() {
                    model.edit_together(4);
                }
            };
            with_hook(interrupt, || assert!(matches!(recovery::recover(&job, None), Ok(jobs::Outcome::Recovered))));
            set_compaction("false");
            model.borrow_mut().check(&store);
            seal(&store);
            assert_runs_match_index(&store);
        }
        Ok(())
    });
}

#[test]
fn passes_beside_a_marked_class_lose_no_batch_and_list_it_afterwards() {
    every_seed(seeds(3, 100), |seed| {
        let temp = tempfile::tempdir().unwrap();
        let (store, model) = new_model(temp.path(), seed);
        let family = CLASSES[0].column_family();
        let postpone_recovery = |by| {
            let at = Instant::now() + by;
            store.with_reclaimer(|reclaimer| reclaimer.history.lock().recovery.retry_at.insert(family, at));
        };
        model.borrow_mut().edit_together(20);
        stamp(&store);
        // The first mark precedes the conversion.
        for _ in 0..2 {
            postpone_recovery(Duration::from_secs(3600));
            with_pass(&store, |pass| pass.note_damage(family, "000001.sst"));
            for pressure in [SpacePressure::default(), SHORT, SHORT, SpacePressure::default()] {
                model.borrow_mut().edit_together(10);
                seal(&store);
                store.set_space_pressure(pressure);
                with_hook(interruption(&model, 3), || sweep(&store));
                model.borrow_mut().check(&store);
                store.with_reclaimer(|reclaimer| assert!(reclaimer.history.lock().usages.is_some()));
            }
            postpone_recovery(Duration::ZERO);
            assert_runs_match_index(&store);
            assert_eq!(store.damaged_tables(), 0);
        }
        Ok(())
    });
}
