//! Reused memory for record batches, from the socket to the disk and the cache.
//!
//! Fresh memory must be faulted in and zeroed, which costs more than filling it. And a direct read
//! or write passes the disk one segment for each physically contiguous run: up to 256 for a
//! megabyte of small pages, and one for a huge page. So a [`Buffer`] is a range of a slab of
//! transparent huge pages. Any part of it can be split off and freed alone.
//!
//! The pool sets no limit. Callers count their buffers against their share of the
//! [memory budget](crate::memory).
//!
//! | module | job |
//! |---|---|
//! | this one | all unsafe code: mappings, and access to a buffer's bytes |
//! | `pool` | which ranges are free, and when they return to the kernel |
//! | `shared` | turns the last slices of a buffer back into buffers |
//!
//! # Invariants
//!
//! 1. **A buffer's range is mapped, and overlaps no other buffer and no free range.** Only the pool
//!    and [`Buffer::split_off`] create ranges, and a slab is unmapped only when all of it is free.
//! 2. **Only free ranges of retired slabs are discarded** (returned to the kernel). A slab is
//!    *retired* once the pool takes no more buffers from it.
//!
//! A new buffer has the bytes of earlier ones, which may belong to other clients. Its user must
//! overwrite every byte that it passes on.
#![allow(unsafe_code)]

mod pool;
mod shared;
#[cfg(test)]
mod tests;

pub use shared::{SHARED_BYTES_MIN, separate};

use memmap2::{Advice, MmapMut, MmapRaw, UncheckedAdvice};
use pool::Pool;
use std::alloc::{Layout, handle_alloc_error};
use std::ops::{Deref, DerefMut, Range};

/// The alignment of direct reads and writes, both in the file and in memory.
pub const BLOCK: usize = 4096;
/// The smallest frame that uses the pool. The heap serves smaller ones faster.
pub const POOLED_BYTES_MIN: usize = 16 << 10;
const HUGE_PAGE: usize = 2 << 20;
/// The largest base page of Linux.
const PAGE_MAX: usize = 64 << 10;

static POOL: Pool = Pool::new();

/// Lets the pool keep a sixteenth of `memory.budget` while it is free, and at least two slabs.
pub fn limit_spare_memory(budget: u64) {
    POOL.set_spare_bytes(usize::try_from(budget / 16).unwrap_or(usize::MAX));
}

/// Returns the slabs that are more than half free to the kernel.
pub fn trim() {
    POOL.trim();
}

/// Anonymous memory. The heap will not do: its pages may already be mapped as small ones.
struct Mapping {
    memory: MmapRaw,
    bytes: usize,
}

impl Mapping {
    /// Maps `bytes`, or aborts like any failed allocation. The [`range`](Self::range) is not
    /// adjacent to that of any other mapping.
    fn new(bytes: usize) -> Self {
        let layout = Layout::from_size_align(bytes, HUGE_PAGE).expect("a buffer is smaller than 4 GiB");
        let Ok(memory) = MmapMut::map_anon(bytes + HUGE_PAGE) else { handle_alloc_error(layout) };
        let mapping = Self { memory: memory.into(), bytes };
        mapping.use_huge_pages(true);
        mapping
    }

    fn address(&self) -> usize {
        self.memory.as_mut_ptr().expose_provenance()
    }

    /// The usable addresses, which begin at a huge page.
    fn range(&self) -> Range<usize> {
        let start = self.address().next_multiple_of(HUGE_PAGE);
        start..start + self.bytes
    }

    /// Advises the kernel for or against huge pages. If it refuses, small pages are used.
    fn use_huge_pages(&self, uses: bool) {
        let advice = if uses { Advice::HugePage } else { Advice::NoHugePage };
        let _refused = self.memory.advise_range(advice, self.range().start - self.address(), self.bytes);
    }

    /// Returns a free range of this retired slab to the kernel, in whole units of [`PAGE_MAX`].
    fn discard(&self, free: Range<usize>) {
        assert!(self.range().start <= free.start && free.end <= self.range().end);
        let pages = free.start.next_multiple_of(PAGE_MAX)..free.end / PAGE_MAX * PAGE_MAX;
        // The first advice splits huge pages. Without it, one that is partly in use stays whole.
        for advice in [UncheckedAdvice::Free, UncheckedAdvice::DontNeed].into_iter().filter(|_| !pages.is_empty()) {
            // SAFETY: these are whole pages, and nothing uses them now or later (invariant 2).
            let _refused =
                unsafe { self.memory.unchecked_advise_range(advice, pages.start - self.address(), pages.len()) };
        }
    }
}

fn pointer(address: usize) -> *mut u8 {
    std::ptr::with_exposed_provenance_mut(address)
}

/// Bytes of the pool. Their initial content is arbitrary.
pub struct Buffer {
    pool: &'static Pool,
    range: Range<usize>,
}

impl Buffer {
    /// Exactly `bytes`, at any address.
    pub fn new(bytes: usize) -> Self {
        POOL.take(bytes, 1)
    }

    /// Exactly `bytes`, from a multiple of [`BLOCK`] on.
    pub fn aligned(bytes: usize) -> Self {
        POOL.take(bytes, BLOCK)
    }

    /// Aligned and fresh memory, for a buffer that lives long and would keep a slab from draining.
    pub fn unpooled(bytes: usize) -> Self {
        POOL.take_alone(bytes)
    }

    /// Exactly `bytes`, at a place where it can probably [`grow`](Self::grow) to `capacity`.
    pub fn growable(bytes: usize, capacity: usize) -> Self {
        let mut buffer = Self::new(if capacity <= pool::SLAB_BYTES { capacity.max(bytes) } else { bytes });
        drop(buffer.split_off(bytes));
        buffer
    }

    /// Grows to `bytes` and keeps the content, which is copied only if the following bytes are in
    /// use.
    pub fn grow(&mut self, bytes: usize) {
        let following = self.range.end..self.range.start + bytes.max(self.len());
        if !self.is_empty() && self.pool.take_range(following.clone()) {
            self.range.end = following.end;
        } else if !following.is_empty() {
            let mut larger = self.pool.take(bytes, 1);
            larger[..self.len()].copy_from_slice(self);
            *self = larger;
        }
    }

    /// Keeps the first `at` bytes, and returns the others. Panics if there are fewer.
    #[must_use]
    pub fn split_off(&mut self, at: usize) -> Self {
        assert!(at <= self.len());
        let middle = self.range.start + at;
        Self { pool: self.pool, range: middle..std::mem::replace(&mut self.range.end, middle) }
    }
}

impl Deref for Buffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        // SAFETY: the range is mapped, initialized, and used by nothing else (invariant 1). An
        // empty range does not begin at zero either.
        unsafe { std::slice::from_raw_parts(pointer(self.range.start), self.range.len()) }
    }
}

impl DerefMut for Buffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        // SAFETY: as in `deref`, and `self` is borrowed exclusively.
        unsafe { std::slice::from_raw_parts_mut(pointer(self.range.start), self.range.len()) }
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        self.pool.release(self.range.clone());
    }
}
