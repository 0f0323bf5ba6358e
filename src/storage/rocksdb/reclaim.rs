//! How the space of deleted batches comes back. A pass
//!
//! 1. **counts** what the index points to in each segment, and **removes** the sealed ones in which that is nothing. That is all it takes where logs are cut at one
//!    age: no batch is written again.
//! 2. **compacts the index** of a class once a tenth of its keys is dead.
//! 3. **relocates** where that is not enough. A journal holds batches of every log, so one that stays pins the space of those that go early: a shorter retention, a
//!    deleted topic, a replica that moved away, DeleteRecords. While there is more than one byte of garbage for [`LIVE_PER_GARBAGE`] that live, what lives in
//!    the emptiest segments is copied, a [`PORTION`] at a time, log by log, into files of one class each, so that it is not in the way again. No more than that
//!    many bytes are written for one that comes back.
//!
//! # Why nothing is removed that is needed
//!
//! No count is kept that could be wrong: a segment goes when a walk through the whole index, begun after it was sealed, has found nothing in it, or only what was moved since;
//! nothing new ever points there (`writer`, invariant 4). It goes after a checkpoint behind that walk, so no crash brings back a location in it, and no replay needs it. Readers
//! who have asked the index before are waited for. A copy counts only if its batch is still where it was copied from, which the commit thread looks at. A crash in between leaves files
//! that nothing points into. A damaged batch stays so, until it is mended; of one that is not even found at its location nothing is copied.
//!
//! While a damaged table keeps the walk from its end nothing is removed: read without checksums, a damaged key hides those behind it without a word.
//!
//! A walk costs as much as the index is large, some 30 bytes for each batch; where that takes long, passes rest in between. It is all computing, and all nodes of a
//! cluster begin it at once, when a leader has cut its logs: so it [pauses](Pauses), and leaves the processors to appends.

use super::super::disk_space::FileSystemSpace;
use super::super::error::StorageError;
use super::super::log_class::LogClass;
use super::super::log_store::Durability;
use super::commit::{CommitQueue, store_error};
use super::journal::{Appender, Location, SEGMENT_BYTES, SegmentId};
use super::witness::io_error;
use super::writer::{Engine, Move, Writer};
use super::{keys, properties};
use ::rocksdb::{BoundColumnFamily, ReadOptions};
use parking_lot::Mutex;
use std::cmp::Ordering as Order;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

const MIB: u64 = 1 << 20;
const TABLE_BYTES: &str = "rocksdb.live-sst-files-size";
/// The disk holds a quarter more than what lives, at most.
const LIVE_PER_GARBAGE: u64 = 4;
/// Less garbage is not worth copies, nor a pass of its own.
const GARBAGE_MIN: u64 = 16 * MIB;
/// The active segment is sealed for a pass unless the others hold so many times as much: small stores get their space back, large ones have few small files.
const SEALED_PER_ACTIVE: u64 = 64;
/// Bytes relocated at once: retention waits meanwhile. Where the index is large it is as much as that, since each relocation walks through it.
const PORTION: u64 = 256 * MIB;
/// Of the free space, a relocation takes no more than one part in so many.
const FREE_PER_PORTION: u64 = 4;
/// Bytes relocated in a second where there is just too much garbage; with twice as much it is four times as many.
const RATE_MIN: f64 = 16.0 * MIB as f64;
/// Bytes copied with one sync.
const PIECE: u64 = MIB;
/// Locations changed in one commit.
const MOVES: usize = 512;
/// Younger files are left alone: two looks of retention. Leaders cut their logs one after the other: what is half dead now may be all dead in a moment.
const AGE_MIN: Duration = Duration::from_secs(20);
/// After a segment could not be read.
const RETRY_AFTER: Duration = Duration::from_secs(600);
/// After a walk of more than a second the next one waits so many times as long.
const REST_PER_WALK: u32 = 10;
/// Keys walked without a break: some 0.15 ms.
const STRIDE: u64 = 1024;
/// After each stride: a walk takes a fifth of a processor.
const PAUSE: Duration = Duration::from_micros(500);
/// In one pass, which is no later than that for them. They last for some three million keys.
const PAUSES_MAX: Duration = Duration::from_secs(2);

/// Column families with a damaged table, which no compaction can read.
pub trait DamagedTables {
    /// Whether it is one.
    fn contains(&self, family: &str) -> bool;
    /// A read of it has failed so.
    fn note(&self, family: &str, what: &str);
}

/// Of one open of a store.
pub struct Reclaimer {
    engine: Arc<Engine>,
    queue: Arc<CommitQueue>,
    /// Held for a glance.
    due: Mutex<Due>,
    /// Held by the pass that is under way.
    rests: Mutex<Rests>,
}

/// Until when something is not tried.
struct Rests {
    walk: Instant,
    /// Segments that could not be read.
    segments: HashMap<SegmentId, Instant>,
}

/// Of the walks of one pass.
#[derive(Default)]
struct Pauses {
    taken: Duration,
}

impl Pauses {
    /// One more, unless there have been enough.
    fn take(&mut self) {
        if self.taken < PAUSES_MAX {
            let begin = Instant::now();
            std::thread::sleep(PAUSE);
            self.taken += begin.elapsed();
        }
    }
}

/// When a pass is wanted though nothing more is deleted.
struct Due {
    at: Option<Instant>,
    /// Or when so many bytes of changes have been written.
    changes: u64,
}

impl Reclaimer {
    /// It will look at what an earlier open has left.
    pub fn new(engine: Arc<Engine>, queue: Arc<CommitQueue>) -> Self {
        let due = Due { at: Some(Instant::now() + AGE_MIN), changes: GARBAGE_MIN };
        Self {
            engine,
            queue,
            due: Mutex::new(due),
            rests: Mutex::new(Rests { walk: Instant::now(), segments: HashMap::new() }),
        }
    }

    /// Whether another pass is wanted.
    pub fn is_due(&self) -> bool {
        let due = self.due.lock();
        due.at.is_some_and(|at| at <= Instant::now())
            || self.engine.changes_written.load(Ordering::Relaxed) > due.changes
    }

    /// One pass. An error is one of the whole store; whatever else fails is told in the log, and tried again later. **Blocks.**
    pub fn pass(&self, damaged: &impl DamagedTables) -> Result<(), StorageError> {
        let mut rests = self.rests.lock();
        self.engine.changes_written.store(0, Ordering::Relaxed);
        if Instant::now() < rests.walk {
            self.due.lock().at = Some(rests.walk);
            // Range tombstones in a memtable make reads expensive.
            return self.checkpoint();
        }
        let next = self.give_back(&mut rests, damaged).or_else(|error| {
            self.go_on()?;
            tracing::warn!(%error, "space of deleted records stays used for now");
            self.checkpoint().map(|()| Some(AGE_MIN))
        })?;
        self.due.lock().at = next.map(|wait| Instant::now() + wait);
        Ok(())
    }

    /// How soon there is more to do.
    fn give_back(&self, rests: &mut Rests, damaged: &impl DamagedTables) -> Result<Option<Duration>, StorageError> {
        let stored: u64 = self.engine.segments.list().map_err(io_error)?.iter().map(|segment| segment.bytes).sum();
        let seal =
            move |writer: &mut Writer| Ok((writer.seal_above(stored / SEALED_PER_ACTIVE)?, writer.end().segment));
        let (sealed, active) = self.queue.run(seal)?;
        if let Some(Err(error)) = sealed.map(|end| self.engine.segments.trim(end)) {
            tracing::warn!(%error, "the unused end of a segment stays, as garbage");
        }
        let (begin, mut pauses) = (Instant::now(), Pauses::default());
        let (mut files, keys) = self.count(active, damaged, &mut pauses)?;
        let walked = begin.elapsed().saturating_sub(pauses.taken);
        self.due.lock().changes = GARBAGE_MIN.max(files.live / LIVE_PER_GARBAGE / 4);
        self.checkpoint()?;
        let dead: Vec<File> = files.sealed.extract_if(.., |file| file.live == 0).collect();
        dead.iter().try_for_each(|dead| self.remove(dead.id))?;
        // Beside so few, the active one may be worth a look.
        let has_shrunk = dead.iter().map(|dead| dead.bytes).sum::<u64>() > GARBAGE_MIN.max(stored / 2);
        metrics::gauge!("rookery_storage_garbage_bytes").set(files.garbage(Duration::ZERO) as f64);
        keys.iter().try_for_each(|keys| self.compact(keys))?;

        rests.segments.retain(|_, until| *until > Instant::now());
        files.sealed.retain(|file| !rests.segments.contains_key(&file.id));
        let chosen = files.portion(self.free()? / FREE_PER_PORTION);
        if !chosen.is_empty() {
            self.relocate(&chosen, files.rate(), rests, damaged, &mut pauses)?;
            return Ok(Some(Duration::ZERO));
        }
        if walked > Duration::from_secs(1) {
            rests.walk = begin + walked * REST_PER_WALK;
        }
        Ok((has_shrunk || files.has_too_much(Duration::ZERO) || !rests.segments.is_empty()).then_some(AGE_MIN))
    }

    fn free(&self) -> Result<u64, StorageError> {
        FileSystemSpace::of(self.engine.db.path()).map(|space| space.available).map_err(io_error)
    }

    /// What lives in each segment, and how many keys in each column family that can be compacted.
    fn count(
        &self,
        active: SegmentId,
        damaged: &impl DamagedTables,
        pauses: &mut Pauses,
    ) -> Result<(Files, Vec<Keys>), StorageError> {
        let mut sealed = self.engine.segments.list().map_err(io_error)?;
        sealed.retain(|segment| !segment.id.is_journal() || segment.id < active);
        let (mut live, mut keys, mut index) = (HashMap::<SegmentId, u64>::new(), Vec::new(), 0);
        for family in LogClass::ALL.iter().map(|class| class.column_family()).chain([keys::TIME]) {
            let add = |_: &[u8], at: Location| *live.entry(at.segment).or_default() += u64::from(at.length);
            match self.walk(family, damaged, pauses, add) {
                // It points nowhere.
                Err(StorageError::Corrupt(_)) if family == keys::TIME => {}
                walked => keys.push(Keys { family, live: walked? }),
            }
            index += self.number(family, TABLE_BYTES);
        }
        keys.retain(|keys| !damaged.contains(keys.family));
        let of = |id| live.get(&id).copied().unwrap_or(0);
        let sealed =
            sealed.iter().map(|file| File { id: file.id, bytes: file.bytes, live: of(file.id), age: file.age });
        Ok((Files { sealed: sealed.collect(), live: index + live.values().sum::<u64>(), index }, keys))
    }

    /// Shows every location of a column family, with its key, and counts the keys.
    fn walk(
        &self,
        family: &str,
        damaged: &impl DamagedTables,
        pauses: &mut Pauses,
        mut visit: impl FnMut(&[u8], Location),
    ) -> Result<u64, StorageError> {
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        let mut at = self.engine.db.raw_iterator_cf_opt(&self.family(family), options);
        let mut count = 0_u64;
        at.seek_to_first();
        while let Some((key, value)) = at.item() {
            if let Some(location) = Location::decode(value).filter(|_| family != keys::TIME) {
                visit(key, location);
            }
            count += 1;
            if count.is_multiple_of(STRIDE) {
                self.go_on()?;
                pauses.take();
            }
            at.next();
        }
        at.status().map(|()| count).map_err(store_error).inspect_err(|error| {
            if let StorageError::Corrupt(what) = error {
                damaged.note(family, what);
            }
        })
    }

    fn family(&self, name: &str) -> Arc<BoundColumnFamily<'_>> {
        self.engine.db.cf_handle(name).expect("opened with the database")
    }

    fn number(&self, family: &str, property: &str) -> u64 {
        properties::of_family(&self.engine.db, &self.family(family), property)
    }

    /// Something that flushes the index.
    fn while_all_is_synced(&self, work: impl FnOnce() -> Result<(), StorageError>) -> Result<(), StorageError> {
        self.queue.run(|writer| writer.sync_all(true))?;
        // Where nothing else is written there is nobody to leave room for.
        self.engine.pace.hurry();
        let done = work();
        self.queue.run(|writer| writer.sync_all(false)).and(done)
    }

    fn checkpoint(&self) -> Result<(), StorageError> {
        self.while_all_is_synced(|| self.engine.checkpoint())
    }

    /// If many are dead, and the disk has room for the others.
    fn compact(&self, Keys { family, live }: &Keys) -> Result<(), StorageError> {
        let stored = self.number(family, "rocksdb.estimate-num-keys");
        let live_bytes = self.number(family, TABLE_BYTES) as f64 * *live as f64 / stored.max(1) as f64;
        if stored * 9 / 10 <= *live || live_bytes > self.free()? as f64 / 2.0 {
            return Ok(());
        }
        self.while_all_is_synced(|| {
            // An error takes the store offline, which says why.
            self.engine.db.compact_range_cf(&self.family(family), None::<&[u8]>, None::<&[u8]>);
            Ok(())
        })
    }

    /// An error if the store is being closed, or has failed.
    fn go_on(&self) -> Result<(), StorageError> {
        self.queue.failure().map_or(Ok(()), Err)
    }

    fn remove(&self, id: SegmentId) -> Result<(), StorageError> {
        self.go_on()?;
        self.engine.segments.remove(id).map_err(io_error)
    }

    /// Copies what lives in these segments, so many bytes a second, and removes them.
    fn relocate(
        &self,
        chosen: &BTreeSet<SegmentId>,
        rate: f64,
        rests: &mut Rests,
        damaged: &impl DamagedTables,
        pauses: &mut Pauses,
    ) -> Result<(), StorageError> {
        for class in LogClass::ALL {
            let mut moves = Vec::new();
            self.walk(class.column_family(), damaged, pauses, |key, from| {
                if chosen.contains(&from.segment) {
                    moves.push(Move { key: key.into(), from, to: from });
                }
            })?;
            for file in up_to(SEGMENT_BYTES, &mut moves) {
                self.copy(file, rate, rests)?;
                for moves in file.chunks(MOVES).map(<[Move]>::to_vec) {
                    self.queue.run(move |writer| writer.relocate(class, &moves))??;
                }
            }
        }
        self.checkpoint()?;
        chosen.iter().try_for_each(|id| self.remove(*id))
    }

    /// Into one new segment, which is on disk afterwards; notes where.
    fn copy(&self, moves: &mut [Move], rate: f64, rests: &mut Rests) -> Result<(), StorageError> {
        let segments = &self.engine.segments;
        let newest = segments.list().map_err(io_error)?.into_iter().rfind(|segment| !segment.id.is_journal());
        let id = newest.map_or(SegmentId::FIRST_MOVED, |newest| newest.id.next());
        let file = segments.create(id).map_err(io_error)?;
        self.fill(id, file, moves, rate, rests).inspect_err(|_| {
            // It may hold the last free blocks; if it stays, the next pass finds it.
            let _ = segments.remove(id);
        })
    }

    fn fill(
        &self,
        id: SegmentId,
        mut file: Appender,
        moves: &mut [Move],
        rate: f64,
        rests: &mut Rests,
    ) -> Result<(), StorageError> {
        let (segments, begin) = (&self.engine.segments, Instant::now());
        for piece in up_to(PIECE, moves) {
            self.go_on()?;
            let mut batches = Vec::new();
            for of_one in piece.chunk_by(|one, other| one.from.segment == other.from.segment) {
                let from: Vec<Location> = of_one.iter().map(|one| one.from).collect();
                let read = segments.reader().read(&from).inspect_err(|_| {
                    rests.segments.insert(from[0].segment, Instant::now() + RETRY_AFTER);
                });
                batches.extend(read.map_err(io_error)?);
            }
            let mut offset = file.len();
            for (one, batch) in piece.iter_mut().zip(&batches) {
                one.to = Location::of(batch, id, offset);
                offset += batch.len() as u64;
            }
            metrics::counter!("rookery_storage_relocated_bytes_total").increment(offset - file.len());
            file.append(batches.iter().map(|batch| &batch[..]), Durability::Fsync).map_err(io_error)?;
            std::thread::sleep(Duration::from_secs_f64(offset as f64 / rate).saturating_sub(begin.elapsed()));
        }
        Ok(())
    }
}

/// In parts, each of which ends with the batch that brings it to so many bytes.
fn up_to(bytes: u64, moves: &mut [Move]) -> impl Iterator<Item = &mut [Move]> {
    let mut sum = 0;
    moves.chunk_by_mut(move |last, _| {
        sum += u64::from(last.from.length);
        let goes_on = sum < bytes;
        if !goes_on {
            sum = 0;
        }
        goes_on
    })
}

/// Of a column family.
struct Keys {
    family: &'static str,
    live: u64,
}

/// A sealed segment.
#[derive(Clone, Copy)]
struct File {
    id: SegmentId,
    bytes: u64,
    /// Bytes that the index points to.
    live: u64,
    age: Duration,
}

impl File {
    fn garbage(&self) -> u64 {
        self.bytes.saturating_sub(self.live)
    }

    fn by_what_lives(&self, other: &Self) -> Order {
        (u128::from(self.live) * u128::from(other.bytes)).cmp(&(u128::from(other.live) * u128::from(self.bytes)))
    }
}

/// What a store has on the disk.
struct Files {
    sealed: Vec<File>,
    /// Bytes of all batches, and of the index.
    live: u64,
    /// Bytes of its tables: keys, and small batches.
    index: u64,
}

impl Files {
    /// In files that are at least so old.
    fn garbage(&self, age: Duration) -> u64 {
        self.sealed.iter().filter(|file| file.age >= age).map(File::garbage).sum()
    }

    fn has_too_much(&self, age: Duration) -> bool {
        self.garbage(age) >= GARBAGE_MIN && self.garbage(age) * LIVE_PER_GARBAGE > self.live
    }

    /// Bytes a second to relocate.
    fn rate(&self) -> f64 {
        RATE_MIN * ((self.garbage(AGE_MIN) * LIVE_PER_GARBAGE) as f64 / self.live.max(1) as f64).max(1.0).powi(2)
    }

    /// If old files have too much garbage, the emptiest: as many as it takes for a portion of what lives, and as there is `room` for.
    fn portion(&self, room: u64) -> BTreeSet<SegmentId> {
        if !self.has_too_much(AGE_MIN) {
            return BTreeSet::new();
        }
        let is_worth_it = |file: &&File| file.age >= AGE_MIN && file.garbage() * LIVE_PER_GARBAGE > file.live;
        let mut files: Vec<&File> = self.sealed.iter().filter(is_worth_it).collect();
        files.sort_by(|one, other| one.by_what_lives(other));
        let mut live = 0;
        let fits = |file: &&File| {
            let is_taken = live < PORTION.max(self.index) && live + file.live <= room;
            live += if is_taken { file.live } else { 0 };
            is_taken
        };
        let chosen: BTreeSet<_> = files.into_iter().filter(fits).map(|file| file.id).collect();
        if chosen.is_empty() {
            tracing::warn!(
                room,
                "space of deleted records stays used: make room on the disk, for copies of those between them"
            );
        }
        chosen
    }
}

#[cfg(test)]
mod tests;
