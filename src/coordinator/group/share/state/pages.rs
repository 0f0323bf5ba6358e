//! The unfinished ranges of one share-partition, divided into pages like the leaves of a B-tree.
//!
//! A page is named by its *bound*, and holds the ranges from the previous bound up to its own. The
//! last page, the *tail*, is part of the share-partition's main (*head*) record, so most writes are
//! one small record. Pages stay encoded in memory.
//!
//! # Invariants
//! - The tail always exists.
//! - A page has at most [`PAGE_RANGES_MAX`] ranges, and except for the tail at least
//!   [`PAGE_RANGES_MIN`]. So scattered records do not cost a page each.

use super::types::{EncodedRanges, StateRange};
use super::{range_codec, ranges};
use rookery_base::state_budget::allocation_bytes;
use std::collections::{BTreeMap, VecDeque};

/// The bound of the tail.
pub(super) const TAIL: i64 = i64::MAX;
const PAGE_RANGES_MAX: usize = 64;
const PAGE_RANGES_MIN: usize = PAGE_RANGES_MAX / 4;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Page {
    encoded: Box<[u8]>,
    range_count: usize,
    offset_count: i64,
    has_dead_letters: bool,
}

impl Page {
    fn new(ranges: &[StateRange]) -> Self {
        Self {
            encoded: range_codec::encode(ranges.iter().copied()).as_slice().into(),
            range_count: ranges.len(),
            offset_count: ranges.iter().map(|range| range.last - range.first + 1).sum(),
            has_dead_letters: ranges.iter().any(|range| range.state.is_some_and(|state| state.dead_letter.is_some())),
        }
    }

    /// `None` unless the bytes are valid unfinished ranges below `end`.
    pub fn decode(encoded: &[u8], end: i64) -> Option<Self> {
        let ranges = range_codec::decode(encoded)?;
        (ranges::are_valid(&ranges, end) && ranges.iter().all(|range| range.state.is_some()))
            .then(|| Self::new(&ranges))
    }

    pub fn encoded(&self) -> &[u8] {
        &self.encoded
    }

    pub fn memory_bytes(&self) -> usize {
        allocation_bytes(self.encoded.len())
    }

    pub fn ranges(&self) -> Vec<StateRange> {
        range_codec::decode(&self.encoded).expect("a page holds its own encoding")
    }
}

/// The new content of pages, by bound. `None` deletes a page.
pub(super) type PageEdits = BTreeMap<i64, Option<Page>>;

/// Sums over pages.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Totals {
    pub pages: usize,
    pub ranges: usize,
    pub encoded_bytes: usize,
    offsets: i64,
    pages_with_dead_letters: usize,
}

impl Totals {
    fn replace(mut self, old: Option<&Page>, new: Option<&Page>) -> Self {
        for (page, sign) in [(old, -1), (new, 1)] {
            let Some(page) = page else { continue };
            let add = |total: &mut usize, part: usize| *total = total.wrapping_add_signed(sign * part as isize);
            add(&mut self.pages, 1);
            add(&mut self.ranges, page.range_count);
            add(&mut self.encoded_bytes, page.encoded.len());
            add(&mut self.pages_with_dead_letters, page.has_dead_letters.into());
            // Between the edits of one write, pages can overlap.
            self.offsets = self.offsets.wrapping_add(sign as i64 * page.offset_count);
        }
        self
    }
}

#[derive(Debug)]
pub(super) struct Pages {
    by_bound: BTreeMap<i64, Page>,
    totals: Totals,
}

impl Default for Pages {
    fn default() -> Self {
        Self { by_bound: BTreeMap::from([(TAIL, Page::default())]), totals: Totals { pages: 1, ..Totals::default() } }
    }
}

impl Pages {
    pub fn by_bound(&self) -> &BTreeMap<i64, Page> {
        &self.by_bound
    }

    pub fn ranges(&self) -> EncodedRanges {
        self.by_bound.values().flat_map(Page::ranges).collect()
    }

    pub fn first_offset(&self) -> Option<i64> {
        self.by_bound.values().flat_map(Page::ranges).next().map(|range| range.first)
    }

    pub fn offset_count(&self) -> i64 {
        self.totals.offsets
    }

    pub fn has_dead_letters(&self) -> bool {
        self.totals.pages_with_dead_letters > 0
    }

    pub fn totals(&self) -> Totals {
        self.totals
    }

    pub fn totals_after(&self, edits: &PageEdits) -> Totals {
        edits.iter().fold(self.totals, |totals, (bound, page)| totals.replace(self.by_bound.get(bound), page.as_ref()))
    }

    /// The edits that apply valid `changes`. Reads only the pages that they touch or merge with.
    pub fn plan(&self, changes: Vec<StateRange>) -> PageEdits {
        let mut edits = PageEdits::new();
        let mut changes = VecDeque::from(changes);
        while let Some(first) = changes.front().map(|change| change.first) {
            let mut content = Vec::new();
            for (&bound, page) in self.by_bound.range(first + 1..) {
                let changed = ranges::overlay(page.ranges(), ranges::take_below(&mut changes, bound));
                ranges::append(&mut content, changed.into_iter().filter(|range| range.state.is_some()));
                if bound == TAIL || content.len() >= PAGE_RANGES_MIN {
                    split(&content, bound, &mut edits);
                    break;
                }
                // The next page takes over these offsets, and any ranges that remain.
                edits.insert(bound, None);
                if content.is_empty() {
                    break;
                }
            }
        }
        edits.retain(|bound, page| page.as_ref() != self.by_bound.get(bound));
        edits
    }

    /// Applies one edit, and returns the page that it replaces.
    pub fn set(&mut self, bound: i64, page: Option<Page>) -> Option<Page> {
        self.totals = self.totals.replace(self.by_bound.get(&bound), page.as_ref());
        match page {
            Some(page) => self.by_bound.insert(bound, page),
            None => self.by_bound.remove(&bound),
        }
    }

    #[cfg(test)]
    pub fn check_invariants(&self) {
        let mut previous_bound = 0;
        for (&bound, page) in &self.by_bound {
            assert!(page.range_count <= PAGE_RANGES_MAX && (bound == TAIL || page.range_count >= PAGE_RANGES_MIN));
            assert!(page.ranges().iter().all(|range| previous_bound <= range.first && range.last < bound));
            previous_bound = bound;
        }
        assert_eq!(previous_bound, TAIL);
        assert_eq!(
            self.totals,
            self.by_bound.values().fold(Totals::default(), |sum, page| sum.replace(None, Some(page)))
        );
    }
}

/// Divides `content` evenly among as few pages as possible. The last one gets `bound`.
fn split(mut content: &[StateRange], bound: i64, edits: &mut PageEdits) {
    while content.len() > PAGE_RANGES_MAX {
        let page_count = content.len().div_ceil(PAGE_RANGES_MAX);
        let (page, rest) = content.split_at(content.len().div_ceil(page_count));
        edits.insert(rest[0].first, Some(Page::new(page)));
        content = rest;
    }
    edits.insert(bound, Some(Page::new(content)));
}
