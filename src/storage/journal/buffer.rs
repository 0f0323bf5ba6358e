//! Memory for direct I/O, in transparent huge pages where the kernel grants them.
//!
//! A direct read or write pins each page of its buffer and passes the disk one segment for each
//! physically contiguous run: up to 256 for a megabyte of small pages, and one for a huge page.
//!
//! Fresh memory must be faulted in and zeroed, so read buffers are reused. They are slots of slabs,
//! because a read is smaller than a huge page.
//!
//! # Invariants
//!
//! 1. **No two buffers overlap.** A slot is in use until its buffer is dropped, which happens when
//!    the last batch in it has been copied to a socket.
//! 2. **At most one slab is empty.** The others return to the kernel.
#![allow(unsafe_code)]

use parking_lot::Mutex;
use std::alloc::{Layout, handle_alloc_error};
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

/// Direct reads and writes begin and end at multiples of it, in the file and in memory.
pub const BLOCK: usize = 4096;
const HUGE_PAGE: usize = 2 << 20;
/// What a fetch usually takes of a partition, with the ends of its batches' blocks.
const SLOT_BYTES: usize = 9 << 17;
const SLAB_BYTES: usize = 4 * HUGE_PAGE;
const SLOTS: usize = SLAB_BYTES / SLOT_BYTES;

static READ_SLABS: Slabs = Slabs::new();

/// Anonymous memory. The heap will not do: its pages may already be mapped as small ones.
struct Mapping {
    address: usize,
    length: usize,
}

impl Mapping {
    /// Maps `bytes` of zeros from [`start`](Self::start) on. Aborts like any failed allocation.
    fn new(bytes: usize) -> Self {
        let layout = Layout::from_size_align(bytes, HUGE_PAGE).expect("a batch is smaller than 4 GiB");
        let length = bytes + HUGE_PAGE;
        let access = libc::PROT_READ | libc::PROT_WRITE;
        let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
        // SAFETY: the kernel chooses an unused address.
        let mapped = unsafe { libc::mmap(std::ptr::null_mut(), length, access, flags, -1, 0) };
        if mapped == libc::MAP_FAILED {
            handle_alloc_error(layout);
        }
        let mapping = Self { address: mapped.expose_provenance(), length };
        // SAFETY: the range is mapped, and this advice changes no content. If the kernel refuses
        // it, small pages are used.
        unsafe { libc::madvise(mapping.start().cast(), bytes, libc::MADV_HUGEPAGE) };
        mapping
    }

    fn start(&self) -> *mut u8 {
        std::ptr::with_exposed_provenance_mut(self.address.next_multiple_of(HUGE_PAGE))
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: this is the range that `new` mapped, and every buffer in it has been dropped.
        unsafe { libc::munmap(std::ptr::with_exposed_provenance_mut(self.address), self.length) };
    }
}

struct Slab {
    mapping: Arc<Mapping>,
    in_use: [bool; SLOTS],
}

struct Slabs(Mutex<Vec<Slab>>);

impl Slabs {
    const fn new() -> Self {
        Self(Mutex::new(Vec::new()))
    }

    /// Takes the first free slot, so that later slabs drain and later pages stay untouched.
    fn take(&'static self) -> Buffer {
        let mut slabs = self.0.lock();
        loop {
            for slab in slabs.iter_mut() {
                if let Some(slot) = slab.in_use.iter().position(|in_use| !in_use) {
                    slab.in_use[slot] = true;
                    return Buffer { mapping: slab.mapping.clone(), slot, bytes: SLOT_BYTES, slabs: Some(self) };
                }
            }
            slabs.push(Slab { mapping: Arc::new(Mapping::new(SLAB_BYTES)), in_use: [false; SLOTS] });
        }
    }

    fn release(&self, buffer: &Buffer) {
        let mut slabs = self.0.lock();
        let index = slabs.iter().position(|slab| Arc::ptr_eq(&slab.mapping, &buffer.mapping));
        let index = index.expect("only empty slabs are removed");
        slabs[index].in_use[buffer.slot] = false;
        // By invariant 2, a second empty slab is this one. The buffer unmaps it, outside the lock.
        if slabs.iter().filter(|slab| !slab.in_use.contains(&true)).count() > 1 {
            slabs.remove(index);
        }
    }
}

/// Bytes that begin at a multiple of [`BLOCK`]. Their initial content is arbitrary.
pub struct Buffer {
    mapping: Arc<Mapping>,
    slot: usize,
    bytes: usize,
    /// `None` if the buffer has the whole mapping.
    slabs: Option<&'static Slabs>,
}

impl Buffer {
    /// Exactly `bytes` of fresh memory.
    pub fn new(bytes: usize) -> Self {
        Self { mapping: Arc::new(Mapping::new(bytes)), slot: 0, bytes, slabs: None }
    }

    /// At least `bytes`, and at least a slot, which is reused.
    pub fn for_read(bytes: usize) -> Self {
        if bytes <= SLOT_BYTES { READ_SLABS.take() } else { Self::new(bytes) }
    }

    fn start(&self) -> *mut u8 {
        self.mapping.start().wrapping_add(self.slot * SLOT_BYTES)
    }
}

impl Deref for Buffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        // SAFETY: the range lies in `mapping`, which is initialized and lives as long as `self`.
        // No other buffer overlaps it (invariant 1).
        unsafe { std::slice::from_raw_parts(self.start(), self.bytes) }
    }
}

impl DerefMut for Buffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        // SAFETY: as in `deref`, and `self` is borrowed exclusively.
        unsafe { std::slice::from_raw_parts_mut(self.start(), self.bytes) }
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        if let Some(slabs) = self.slabs {
            slabs.release(self);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    #[test]
    fn a_slot_is_reused_only_after_its_last_slice_is_dropped() {
        static SLABS: Slabs = Slabs::new();
        let slice = Bytes::from_owner(SLABS.take()).slice(..1);
        let address = slice.as_ptr();
        assert_ne!(SLABS.take().as_ptr(), address);
        drop(slice);
        assert_eq!(SLABS.take().as_ptr(), address);
    }

    #[test]
    fn buffers_never_overlap_and_only_one_empty_slab_stays_mapped() {
        static SLABS: Slabs = Slabs::new();
        let filled = |mark: usize| {
            let mut buffer = SLABS.take();
            assert!(buffer.as_ptr().addr().is_multiple_of(BLOCK));
            buffer.copy_from_slice(&vec![mark as u8; SLOT_BYTES]);
            (mark, buffer)
        };
        let mut held: Vec<_> = (0..3 * SLOTS).map(filled).collect();
        held.retain(|(mark, _)| mark % 3 == 0);
        held.extend((3 * SLOTS..5 * SLOTS).map(filled));
        assert!(held.iter().all(|(mark, buffer)| **buffer == *vec![*mark as u8; SLOT_BYTES]));

        let mappings: Vec<_> = SLABS.0.lock().iter().map(|slab| Arc::downgrade(&slab.mapping)).collect();
        assert_eq!(mappings.len(), 3);
        drop(held);
        assert_eq!(mappings.iter().filter(|mapping| mapping.strong_count() > 0).count(), 1);
    }

    #[test]
    fn a_buffer_larger_than_a_slot_begins_at_a_huge_page() {
        for bytes in [SLOT_BYTES + 1, HUGE_PAGE, HUGE_PAGE + 1] {
            let mut buffer = Buffer::for_read(bytes);
            buffer[bytes - 1] = 1;
            assert_eq!((buffer.len(), buffer.as_ptr().addr() % HUGE_PAGE), (bytes, 0));
        }
    }
}
