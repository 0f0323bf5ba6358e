//! Chooses the segments to *relocate*: to copy their live batches, and then remove them. Does no
//! I/O.
//!
//! A relocation's segments are its *portion*, and its *budget* is the bytes that the copies may
//! take.
//!
//! A journal segment holds batches of every log, so one log that stays keeps the space of those
//! that go early: a shorter retention, a deleted topic, a reassigned replica, DeleteRecords. The
//! first rule that applies decides, and takes the emptiest segments first:
//!
//! | when | segments | why |
//! |---|---|---|
//! | the disk is short of space | those with a byte of garbage for 64 live ones | writes are refused |
//! | the same, and the remaining garbage can end the shortage | all with garbage | nothing else lets writes resume |
//! | garbage exceeds half of the usable space | those with a byte of garbage for 16 live ones; near the watermark, for 64 | writes will soon be refused |
//! | garbage exceeds a quarter of the live data | old ones with that much garbage | at most four bytes are copied for each one freed |
//! | garbage exceeds an eighth of the usable space | old ones, within those limits of 16 and 64 | a replica that leaves a full disk has to free space |
//! | a shortage has ended | those that had garbage then | otherwise writes would soon be refused again |
//! | there are many small files | those | each relocation and each start adds some |
//! | the store is sorted | old journal segments with less than an eighth left | the sorter leaves large batches behind |
//!
//! **Usable** space is the free space above the watermark at which writes are refused. The first
//! three rules are **urgent**: they wait neither for the I/O budget nor for further deletions.
//!
//! Record headers, index changes and padding are garbage too, so nearly every journal segment has
//! some although nothing was deleted. The cost limits keep that from rewriting the whole store.
//!
//! Copies take at most a quarter of the free space. Outside a shortage they also leave enough
//! for writes to go on. If no segment fits, the emptiest is relocated in parts.

use super::super::super::disk_space::SpacePressure;
use super::super::super::log_class::LogClass;
use super::{MIB, PORTION};
use crate::journal::{SEGMENT_BYTES, SegmentId};
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::time::Duration;

/// Garbage is tolerated up to a quarter of the live data.
pub(super) const LIVE_PER_GARBAGE: u64 = 4;
/// Less garbage justifies neither a relocation nor an extra pass.
pub(super) const GARBAGE_MIN: u64 = 16 * MIB;
/// Less garbage in one file is left even on a full disk: a file's padding can be half of this.
pub(super) const FILE_GARBAGE_MIN: u64 = 128 << 10;
/// Younger files are left alone for two retention checks. Leaders apply retention one log at a
/// time, so a file that is half garbage may soon be all garbage.
pub(super) const AGE_MIN: Duration = Duration::from_secs(20);
/// The free space divided by this is the budget of a relocation.
const FREE_PER_BUDGET: u64 = 4;
/// In and near a shortage, at most this many bytes are copied for each one freed.
const SHORT_LIVE_PER_GARBAGE: u64 = 64;
/// The same once the free space is twice the watermark.
pub(super) const RECOVERED_LIVE_PER_GARBAGE: u64 = 16;
/// The number of small files that starts a merge.
pub(super) const SMALL_FILES_MAX: usize = 16;

/// Garbage is tolerated up to an eighth of the usable space.
const USABLE_PER_GARBAGE: u64 = 8;
/// A smaller budget would free space too slowly to prevent a shortage.
const BUDGET_MIN: u64 = 8 * MIB;

/// Whether `garbage` bytes are too many for a disk with `usable` bytes left.
pub(super) fn is_too_much_garbage(garbage: u64, usable: u64) -> bool {
    garbage >= GARBAGE_MIN && garbage > usable / USABLE_PER_GARBAGE
}

/// Whether `garbage` bytes have to be freed at once on such a disk.
pub(super) fn is_urgent(garbage: u64, usable: u64) -> bool {
    garbage >= GARBAGE_MIN && garbage > usable / 2
}

/// A sealed segment.
#[derive(Clone, Copy)]
pub(super) struct File {
    pub id: SegmentId,
    pub bytes: u64,
    /// Bytes that the index points to.
    pub live: u64,
    pub age: Duration,
    /// Whether it has another hard link.
    pub is_linked: bool,
}

impl File {
    fn garbage(&self) -> u64 {
        self.bytes.saturating_sub(self.live)
    }

    /// Whether this is a journal segment with much garbage and less than an eighth of live data.
    pub fn is_remnant(&self) -> bool {
        self.id.is_journal() && self.garbage() >= GARBAGE_MIN && self.live < self.bytes / 8
    }

    fn by_live_share(&self, other: &Self) -> Ordering {
        (u128::from(self.live) * u128::from(other.bytes)).cmp(&(u128::from(other.live) * u128::from(self.bytes)))
    }

    /// Whether the file counts towards a merge of small files. A small store seals its journal
    /// segments early, and they usually expire whole. So only tiny ones count.
    fn is_small(&self) -> bool {
        if self.id.is_journal() { self.bytes < MIB && self.age >= AGE_MIN } else { self.bytes < SEGMENT_BYTES / 4 }
    }
}

/// The work of one relocation.
pub(super) struct Portion {
    pub segments: BTreeSet<SegmentId>,
    /// Bytes that the copies may take. Only a portion of one segment can have more live bytes.
    pub budget: u64,
    /// Whether it ignores the I/O budget, because writes depend on it.
    pub is_urgent: bool,
}

/// A store's disk usage.
pub(super) struct Files {
    pub sealed: Vec<File>,
    /// Bytes of all batches, and of the index.
    pub live: u64,
    /// Bytes of the tables that a relocation has to walk.
    pub index: u64,
}

impl Files {
    /// The bytes of garbage in files that are at least `age` old.
    pub fn garbage(&self, age: Duration) -> u64 {
        self.sealed.iter().filter(|file| file.age >= age).map(File::garbage).sum()
    }

    /// Whether the garbage in files of at least `age` exceeds a quarter of the live data.
    pub fn has_too_much(&self, age: Duration) -> bool {
        self.garbage(age) >= GARBAGE_MIN && self.garbage(age) * LIVE_PER_GARBAGE > self.live
    }

    /// Takes files off the list, and returns their garbage in bytes.
    pub fn set_aside(&mut self, is_excluded: impl Fn(&File) -> bool) -> u64 {
        self.sealed.extract_if(.., |file| is_excluded(file)).map(|file| file.garbage()).sum()
    }

    /// Applies the rules above with `free` bytes available, and updates a shortage's `backlog`.
    pub fn choose(&self, free: u64, pressure: SpacePressure, backlog: &mut BTreeSet<SegmentId>) -> Option<Portion> {
        let has_garbage = |file: &File| file.garbage() >= FILE_GARBAGE_MIN;
        let with_garbage = self.sealed.iter().filter(|file| has_garbage(file));
        let has_recovered = !pressure.is_short && free / 2 >= pressure.refused_below;
        let cost_max = if has_recovered { RECOVERED_LIVE_PER_GARBAGE } else { SHORT_LIVE_PER_GARBAGE };
        let is_worthwhile = |file: &File| has_garbage(file) && file.garbage() * cost_max > file.live;
        let worthwhile = self.sealed.iter().filter(|file| is_worthwhile(file));
        *backlog =
            worthwhile.clone().map(|file| file.id).filter(|id| pressure.is_short || backlog.contains(id)).collect();

        let budget = free / FREE_PER_BUDGET;
        if pressure.is_short {
            // Writes resume a quarter above the watermark.
            let missing = pressure.refused_below.saturating_add(pressure.refused_below / 4).saturating_sub(free);
            let can_end_shortage = (1..=with_garbage.map(File::garbage).sum()).contains(&missing);
            let portion = self.emptiest(|file| backlog.contains(&file.id), budget);
            let portion = portion.or_else(|| self.emptiest(|file| can_end_shortage && has_garbage(file), budget))?;
            return Some(Portion { is_urgent: true, ..portion });
        }
        let usable = pressure.usable(free);
        let budget = budget.min(BUDGET_MIN.max(usable / 2));
        if is_urgent(worthwhile.map(File::garbage).sum(), usable) {
            return self.emptiest(is_worthwhile, budget).map(|portion| Portion { is_urgent: true, ..portion });
        }
        if self.has_too_much(AGE_MIN) {
            let is_wasteful = |file: &File| file.age >= AGE_MIN && file.garbage() * LIVE_PER_GARBAGE > file.live;
            return self.emptiest(is_wasteful, budget);
        }
        if is_too_much_garbage(self.garbage(AGE_MIN), usable)
            && let Some(portion) = self.emptiest(|file| file.age >= AGE_MIN && is_worthwhile(file), budget)
        {
            return Some(portion);
        }
        let budget = Some(usable.min(free / FREE_PER_BUDGET)).filter(|budget| *budget >= MIB)?;
        self.emptiest(|file| backlog.contains(&file.id), budget).or_else(|| self.smallest(budget))
    }

    /// Chooses old journal segments that are nearly empty: the last rule in the module's table.
    pub fn remnants(&self, usable: u64) -> Option<Portion> {
        let budget = Some(usable / FREE_PER_BUDGET).filter(|budget| *budget >= BUDGET_MIN)?;
        self.emptiest(|file| file.age >= AGE_MIN && file.is_remnant(), budget)
    }

    /// The emptiest candidates that fit the budget, or else the emptiest one, to be done in parts.
    fn emptiest(&self, is_candidate: impl Fn(&File) -> bool, budget: u64) -> Option<Portion> {
        let mut files: Vec<&File> = self.sealed.iter().filter(|file| is_candidate(file)).collect();
        files.sort_by(|one, other| one.by_live_share(other));
        let mut portion = self.fitting(&files, budget);
        if portion.segments.is_empty() {
            portion.segments.insert(files.first()?.id);
        }
        Some(portion)
    }

    fn smallest(&self, budget: u64) -> Option<Portion> {
        let mut files: Vec<&File> = self.sealed.iter().filter(|file| file.is_small()).collect();
        files.sort_by_key(|file| file.live);
        let portion = self.fitting(&files, budget);
        // A relocation may write a small file for each class, and has to end with fewer.
        (files.len() >= SMALL_FILES_MAX && portion.segments.len() > LogClass::ALL.len()).then_some(portion)
    }

    /// The first files that fit the budget, up to a [`PORTION`] of live bytes. With a larger index
    /// it is as much as the index, because each relocation walks through that.
    fn fitting(&self, files: &[&File], budget: u64) -> Portion {
        let mut segments = BTreeSet::new();
        let mut live = 0;
        for file in files {
            if live < PORTION.max(self.index) && live + file.live <= budget {
                live += file.live;
                segments.insert(file.id);
            }
        }
        Portion { segments, budget, is_urgent: false }
    }
}
