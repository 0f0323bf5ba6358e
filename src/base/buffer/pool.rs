//! The allocator behind `Buffer`. It tracks the free ranges of all slabs (large memory mappings),
//! and hands out the smallest that fits.
//!
//! | a slab | becomes | when |
//! |---|---|---|
//! | active | retired | too many bytes are free, and it has the most; or a trim finds it mostly free |
//! | retired | unmapped | all of it is free |
//!
//! A retired slab hands out nothing, and its pages return to the kernel as they become free. So a
//! buffer that lives long keeps only its own pages, and the pool holds at most its spare bytes plus
//! an eighth of its active slabs beyond what is in use. That covers the gaps between buffers.
//!
//! One lock guards the lists. It is not held while pages are mapped or discarded.

use super::{BLOCK, Buffer, Mapping, PAGE_MAX};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// Fits a replica fetch response of the default size.
pub(super) const SLAB_BYTES: usize = 12 << 20;
/// With less, one large buffer that comes and goes would map a slab each time.
pub(super) const SPARE_BYTES_MIN: usize = 2 * SLAB_BYTES;

pub(super) struct Pool(Mutex<State>);

struct Slab {
    mapping: Arc<Mapping>,
    free_bytes: usize,
    is_retired: bool,
}

struct State {
    /// By start address.
    slabs: BTreeMap<usize, Slab>,
    /// The end of each free range, by its start. No two are adjacent.
    free: BTreeMap<usize, usize>,
    /// The length and start of each free range of an active slab.
    usable: BTreeSet<(usize, usize)>,
    usable_bytes: usize,
    active_slabs: usize,
    spare_bytes: usize,
}

/// Free ranges of a retired slab, to be discarded without the lock.
struct Discard {
    mapping: Arc<Mapping>,
    ranges: Vec<Range<usize>>,
}

impl Discard {
    fn run(self) {
        if !self.ranges.is_empty() {
            // Otherwise khugepaged would fill the discarded pages again.
            self.mapping.use_huge_pages(false);
        }
        self.ranges.into_iter().for_each(|range| self.mapping.discard(range));
    }
}

impl Pool {
    pub const fn new() -> Self {
        Self(Mutex::new(State {
            slabs: BTreeMap::new(),
            free: BTreeMap::new(),
            usable: BTreeSet::new(),
            usable_bytes: 0,
            active_slabs: 0,
            spare_bytes: SPARE_BYTES_MIN,
        }))
    }

    pub fn set_spare_bytes(&self, bytes: usize) {
        self.0.lock().spare_bytes = bytes.max(SPARE_BYTES_MIN);
    }

    /// Allocates a buffer of exactly `bytes`. `alignment` is at most [`BLOCK`].
    pub fn take(&'static self, bytes: usize, alignment: usize) -> Buffer {
        if bytes == 0 || bytes > SLAB_BYTES {
            return self.take_alone(bytes);
        }
        let reused = self.0.lock().take_smallest(bytes, alignment);
        let is_retired = false;
        let range = reused.unwrap_or_else(|| self.map(SLAB_BYTES, bytes, is_retired));
        Buffer { pool: self, range }
    }

    pub fn take_alone(&'static self, bytes: usize) -> Buffer {
        let is_retired = true;
        let range = if bytes == 0 { BLOCK..BLOCK } else { self.map(bytes, bytes, is_retired) };
        Buffer { pool: self, range }
    }

    /// Adds a slab, and returns its first `taken` bytes.
    fn map(&self, bytes: usize, taken: usize, is_retired: bool) -> Range<usize> {
        let mapping = Arc::new(Mapping::new(bytes));
        let Range { start, end } = mapping.range();
        let mut state = self.0.lock();
        state.slabs.insert(start, Slab { mapping, free_bytes: 0, is_retired });
        state.active_slabs += usize::from(!is_retired);
        state.insert(start + taken..end);
        start..start + taken
    }

    /// Takes `range` if a free range of an active slab begins with it.
    pub fn take_range(&self, range: Range<usize>) -> bool {
        let mut state = self.0.lock();
        let Some(&end) = state.free.get(&range.start) else { return false };
        let fits = range.end <= end && state.usable.contains(&(end - range.start, range.start));
        if fits {
            state.remove(range.start..end);
            state.insert(range.end..end);
        }
        fits
    }

    /// Frees the range of a buffer that is being dropped.
    pub fn release(&self, range: Range<usize>) {
        if range.is_empty() {
            return;
        }
        let mut state = self.0.lock();
        let mut merged = range.clone();
        if let Some((&start, _)) = state.free.range(..range.start).next_back().filter(|(_, end)| **end == range.start) {
            state.remove(start..range.start);
            merged.start = start;
        }
        if let Some(&end) = state.free.get(&range.end) {
            state.remove(range.end..end);
            merged.end = end;
        }
        state.insert(merged.clone());
        let mut discards = Vec::new();
        if state.slab_of(range.start).is_retired {
            // The rest of the merged range has been discarded, except for its partial pages.
            let near = merged.start.max(range.start - PAGE_MAX)..merged.end.min(range.end + PAGE_MAX);
            discards.push(state.discard(range.start, vec![near]));
        }
        while state.usable_bytes > state.spare_bytes + state.active_slabs * (SLAB_BYTES / 8) {
            discards.extend(state.retire_emptiest(0));
        }
        drop(state);
        discards.into_iter().for_each(Discard::run);
    }

    pub fn trim(&self) {
        let retire = || self.0.lock().retire_emptiest(SLAB_BYTES / 2);
        // Buffers that are taken meanwhile can add slabs, so the number of rounds is fixed.
        let slabs = self.0.lock().active_slabs;
        std::iter::from_fn(retire).take(slabs).for_each(Discard::run);
    }

    #[cfg(test)]
    pub fn mapped(&self) -> Vec<Range<usize>> {
        self.0.lock().slabs.values().map(|slab| slab.mapping.range()).collect()
    }
}

impl State {
    fn slab_of(&mut self, address: usize) -> &mut Slab {
        self.slabs.range_mut(..=address).next_back().expect("every range is in a slab").1
    }

    fn insert(&mut self, range: Range<usize>) {
        if range.is_empty() {
            return;
        }
        let slab = self.slab_of(range.start);
        slab.free_bytes += range.len();
        if !slab.is_retired {
            self.usable.insert((range.len(), range.start));
            self.usable_bytes += range.len();
        }
        self.free.insert(range.start, range.end);
    }

    fn remove(&mut self, range: Range<usize>) {
        self.slab_of(range.start).free_bytes -= range.len();
        if self.usable.remove(&(range.len(), range.start)) {
            self.usable_bytes -= range.len();
        }
        self.free.remove(&range.start);
    }

    fn take_smallest(&mut self, bytes: usize, alignment: usize) -> Option<Range<usize>> {
        let smallest = |least: usize| self.usable.range((least, 0)..).next().copied();
        let fits = |(length, start): &(usize, usize)| start.next_multiple_of(alignment) + bytes <= start + length;
        let (length, start) = smallest(bytes).filter(fits).or_else(|| smallest(bytes + alignment - 1))?;
        let first = start.next_multiple_of(alignment);
        self.remove(start..start + length);
        self.insert(start..first);
        self.insert(first + bytes..start + length);
        Some(first..first + bytes)
    }

    /// Retires the active slab with the most free bytes, if it has more than `free_bytes`.
    fn retire_emptiest(&mut self, free_bytes: usize) -> Option<Discard> {
        let active = self.slabs.values_mut().filter(|slab| !slab.is_retired && slab.free_bytes > free_bytes);
        let slab = active.max_by_key(|slab| slab.free_bytes)?;
        slab.is_retired = true;
        self.active_slabs -= 1;
        self.usable_bytes -= slab.free_bytes;
        let whole = slab.mapping.range();
        let ranges: Vec<_> = self.free.range(whole.clone()).map(|(start, end)| *start..*end).collect();
        for range in &ranges {
            self.usable.remove(&(range.len(), range.start));
        }
        Some(self.discard(whole.start, ranges))
    }

    /// Discards `ranges` of the retired slab around `address`, or unmaps it if all of it is free.
    fn discard(&mut self, address: usize, mut ranges: Vec<Range<usize>>) -> Discard {
        let slab = self.slab_of(address);
        let mapping = slab.mapping.clone();
        let whole = mapping.range();
        if slab.free_bytes == whole.len() {
            self.free.remove(&whole.start);
            self.slabs.remove(&whole.start);
            ranges.clear();
        }
        Discard { mapping, ranges }
    }
}
