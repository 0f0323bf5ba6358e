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
//! | this one | all unsafe code: mappings, access to a buffer's bytes, and vectored writes |
//! | `pool` | which ranges are free, and when they return to the kernel |
//! | `shared` | turns the last slices of a buffer back into buffers |
//!
//! # Invariants
//!
//! 1. **A buffer's range is mapped, and overlaps no other buffer and no free range.** Only the pool
//!    and [`Buffer::split_off`] create ranges, and a slab is unmapped only when all of it is free.
//! 2. **Only free ranges of retired slabs are discarded**, and no buffer is taken from those.
//!
//! A new buffer has the bytes of earlier ones, which may belong to other clients. Its user must
//! overwrite every byte that it passes on.
#![allow(unsafe_code)]

mod pool;
mod shared;
#[cfg(test)]
mod tests;

pub use shared::{SHARED_BYTES_MIN, separate};

use pool::Pool;
use std::alloc::{Layout, handle_alloc_error};
use std::fs::File;
use std::io;
use std::marker::PhantomData;
use std::ops::{Deref, DerefMut, Range};
use std::os::fd::AsRawFd;

/// Direct reads and writes begin and end at multiples of it, in the file and in memory.
pub const BLOCK: usize = 4096;
/// The heap serves smaller frames faster.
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
    address: usize,
    bytes: usize,
}

impl Mapping {
    /// Aborts like any failed allocation. The [`range`](Self::range) touches no other mapping's.
    fn new(bytes: usize) -> Self {
        let layout = Layout::from_size_align(bytes, HUGE_PAGE).expect("a buffer is smaller than 4 GiB");
        let access = libc::PROT_READ | libc::PROT_WRITE;
        let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
        // SAFETY: the kernel chooses an unused address.
        let mapped = unsafe { libc::mmap(std::ptr::null_mut(), bytes + HUGE_PAGE, access, flags, -1, 0) };
        if mapped == libc::MAP_FAILED {
            handle_alloc_error(layout);
        }
        let mapping = Self { address: mapped.expose_provenance(), bytes };
        mapping.use_huge_pages(true);
        mapping
    }

    /// The usable addresses, which begin at a huge page.
    fn range(&self) -> Range<usize> {
        let start = self.address.next_multiple_of(HUGE_PAGE);
        start..start + self.bytes
    }

    /// If the kernel refuses, small pages are used.
    fn use_huge_pages(&self, uses: bool) {
        let advice = if uses { libc::MADV_HUGEPAGE } else { libc::MADV_NOHUGEPAGE };
        // SAFETY: the range is mapped, and this advice changes no content.
        unsafe { libc::madvise(pointer(self.range().start).cast(), self.bytes, advice) };
    }

    /// Returns the whole pages of a free range of this retired slab to the kernel.
    fn discard(&self, free: Range<usize>) {
        assert!(self.range().start <= free.start && free.end <= self.range().end);
        // SAFETY: `sysconf` takes no pointers.
        let page = usize::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).unwrap_or(PAGE_MAX);
        let pages = free.start.next_multiple_of(page)..free.end / page * page;
        // The first advice splits huge pages. Without it, one that is partly in use stays whole.
        for advice in [libc::MADV_FREE, libc::MADV_DONTNEED].into_iter().filter(|_| !pages.is_empty()) {
            // SAFETY: the pages are mapped, and nothing uses them now or later (invariant 2).
            unsafe { libc::madvise(pointer(pages.start).cast(), pages.len(), advice) };
        }
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: this is the range that `new` mapped, and no buffer is in it (invariant 1).
        unsafe { libc::munmap(pointer(self.address).cast(), self.bytes + HUGE_PAGE) };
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

/// The slices of one vectored write. Those that are adjacent in memory become one, so only the ends
/// of their union need the alignment of direct I/O.
#[derive(Default)]
pub struct Gather<'a> {
    vectors: Vec<libc::iovec>,
    borrowed: PhantomData<&'a [u8]>,
}

impl<'a> Gather<'a> {
    /// Appends a slice.
    pub fn push(&mut self, slice: &'a [u8]) {
        let address = slice.as_ptr().expose_provenance();
        match self.vectors.last_mut() {
            _ if slice.is_empty() => {}
            Some(last) if last.iov_base.addr() + last.iov_len == address => last.iov_len += slice.len(),
            _ => self.vectors.push(libc::iovec { iov_base: pointer(address).cast(), iov_len: slice.len() }),
        }
    }

    /// Writes all slices, one after another, from byte `offset` of the file on. **Blocks.**
    pub fn write_all_at(mut self, file: &File, mut offset: u64) -> io::Result<()> {
        let mut rest = &mut self.vectors[..];
        while !rest.is_empty() {
            let count = rest.len().min(libc::UIO_MAXIOV as usize) as libc::c_int;
            let position = offset.try_into().map_err(io::Error::other)?;
            // SAFETY: `rest` has `count` vectors. The kernel only reads their bytes, all of which
            // belong to slices that are borrowed for `'a`.
            let result = unsafe { libc::pwritev(file.as_raw_fd(), rest.as_ptr(), count, position) };
            let mut written = match usize::try_from(result).map_err(|_| io::Error::last_os_error()) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => 0,
                written => written?,
            };
            offset += written as u64;
            while let Some(first) = rest.first_mut() {
                if written < first.iov_len {
                    first.iov_base = first.iov_base.wrapping_byte_add(written);
                    first.iov_len -= written;
                    break;
                }
                written -= first.iov_len;
                rest = &mut rest[1..];
            }
        }
        Ok(())
    }
}
