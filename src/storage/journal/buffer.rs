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
//! 2. **At most [`FREE_SLOTS_MAX`] free slots hold memory.** Beyond that, the emptiest slab is
//!    *retired*: each of its slots returns to the kernel as soon as it is free, and is never
//!    reused. Its last buffer unmaps it.
#![allow(unsafe_code)]

use parking_lot::{Mutex, MutexGuard};
use std::alloc::{Layout, handle_alloc_error};
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

/// Direct reads and writes begin and end at multiples of it, in the file and in memory.
pub const BLOCK: usize = 4096;
const HUGE_PAGE: usize = 2 << 20;
/// Fits a typical fetch from one partition, plus the block alignment of its batches.
const SLOT_BYTES: usize = 9 << 17;
const SLAB_BYTES: usize = 4 * HUGE_PAGE;
const SLOTS: usize = SLAB_BYTES / SLOT_BYTES;
/// Less than two slabs, so an idle node keeps one.
const FREE_SLOTS_MAX: usize = 2 * SLOTS - 1;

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

    fn slot_start(&self, slot: usize) -> *mut u8 {
        self.start().wrapping_add(slot * SLOT_BYTES)
    }

    /// Returns a slot's pages to the kernel.
    ///
    /// # Safety
    ///
    /// This must be a slab's mapping, and nothing may use the slot now or later.
    unsafe fn discard(&self, slot: usize) {
        let bytes = if slot == SLOTS - 1 { SLAB_BYTES - slot * SLOT_BYTES } else { SLOT_BYTES };
        // The first advice splits huge pages. Without it, one that is partly in use stays whole.
        for advice in [libc::MADV_FREE, libc::MADV_DONTNEED] {
            // SAFETY: the range is mapped, and the caller guarantees that it is not needed.
            unsafe { libc::madvise(self.slot_start(slot).cast(), bytes, advice) };
        }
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

impl Slab {
    fn free_slots(&self) -> impl Iterator<Item = usize> {
        (0..SLOTS).filter(|slot| !self.in_use[*slot])
    }

    /// Releases `lock` before the slow part. From then on, buffers discard their own slots.
    fn retire(self, lock: MutexGuard<'_, Vec<Self>>) {
        if !self.in_use.contains(&true) {
            return;
        }
        // Otherwise khugepaged would fill the discarded slots again.
        // SAFETY: the range is mapped, and this advice changes no content.
        unsafe { libc::madvise(self.mapping.start().cast(), SLAB_BYTES, libc::MADV_NOHUGEPAGE) };
        drop(lock);
        for slot in self.free_slots() {
            // SAFETY: the slot is free, and this call consumes the slab that could hand it out.
            unsafe { self.mapping.discard(slot) };
        }
    }
}

/// The slabs that are not retired.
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

    /// Frees the slot of a buffer that is being dropped. Returns `false` if its slab is retired.
    fn release(&self, buffer: &Buffer) -> bool {
        let mut slabs = self.0.lock();
        let Some(slab) = slabs.iter_mut().find(|slab| Arc::ptr_eq(&slab.mapping, &buffer.mapping)) else {
            return false;
        };
        slab.in_use[buffer.slot] = false;
        let free = slabs.iter().map(|slab| slab.free_slots().count());
        if free.clone().sum::<usize>() > FREE_SLOTS_MAX
            && let Some((emptiest, _)) = free.enumerate().max_by_key(|(_, free)| *free)
        {
            let slab = slabs.remove(emptiest);
            slab.retire(slabs);
        }
        true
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
        self.mapping.slot_start(self.slot)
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
        if self.slabs.is_some_and(|slabs| !slabs.release(self)) {
            // SAFETY: the slot's buffer ends here, and a retired slab hands out no slots.
            unsafe { self.mapping.discard(self.slot) };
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

    fn resident_slots(mapping: &Mapping) -> usize {
        let is_resident = |slot: &usize| {
            let mut pages = [0; SLOT_BYTES / BLOCK];
            // SAFETY: `pages` has a byte for each page of the slot.
            assert_eq!(unsafe { libc::mincore(mapping.slot_start(*slot).cast(), SLOT_BYTES, pages.as_mut_ptr()) }, 0);
            pages.iter().any(|page| page & 1 == 1)
        };
        (0..SLOTS).filter(is_resident).count()
    }

    #[test]
    fn long_lived_buffers_keep_their_content_but_not_the_rest_of_their_slabs() {
        static SLABS: Slabs = Slabs::new();
        let content = vec![1; SLOT_BYTES];
        let mut held: Vec<_> = (0..6 * SLOTS).map(|_| SLABS.take()).collect();
        held.iter_mut().for_each(|buffer| buffer.copy_from_slice(&content));
        let mappings: Vec<_> = SLABS.0.lock().iter().map(|slab| slab.mapping.clone()).collect();
        for slot in [0, 2, 4, 6, 1, 5] {
            held.retain(|buffer| buffer.slot != slot);
            let resident: usize = mappings.iter().map(|mapping| resident_slots(mapping)).sum();
            assert!(resident <= held.len() + FREE_SLOTS_MAX, "{resident} slots for {} buffers", held.len());
            assert!(held.iter().all(|buffer| **buffer == *content));
        }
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
