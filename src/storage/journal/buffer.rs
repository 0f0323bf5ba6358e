//! Memory for direct reads and writes, and for reads that use it again.
//!
//! A megabyte that is allocated for each read is zeroed twice, by the kernel and by us, and faulted in page by page. So the buffers of reads come back when
//! the last batch in them has been sent.

use parking_lot::Mutex;
use std::ops::{Deref, DerefMut};

/// Direct reads and writes begin and end at multiples of it, in the file and in memory.
pub const BLOCK: usize = 4096;
/// What a fetch usually takes of a partition, with the ends of its batches' blocks.
pub const REUSED_BYTES: usize = 9 << 17;
/// Buffers that wait for the next read, in the whole process.
const UNUSED_MAX: usize = 8;

static UNUSED: Mutex<Vec<Vec<u8>>> = Mutex::new(Vec::new());

/// Bytes that begin at a multiple of [`BLOCK`]; what they hold at first means nothing.
pub struct Buffer(Vec<u8>);

impl Buffer {
    /// Of so many bytes, and no fewer than [`REUSED_BYTES`].
    pub fn new(bytes: usize) -> Self {
        let unused = if bytes <= REUSED_BYTES { UNUSED.lock().pop() } else { None };
        Self(unused.unwrap_or_else(|| vec![0; bytes.max(REUSED_BYTES) + BLOCK]))
    }

    fn range(&self) -> std::ops::Range<usize> {
        let start = self.0.as_ptr().addr().wrapping_neg() % BLOCK;
        start..start + self.0.len() - BLOCK
    }
}

impl Deref for Buffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0[self.range()]
    }
}

impl DerefMut for Buffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        let range = self.range();
        &mut self.0[range]
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        let mut unused = UNUSED.lock();
        if self.0.len() == REUSED_BYTES + BLOCK && unused.len() < UNUSED_MAX {
            unused.push(std::mem::take(&mut self.0));
        }
    }
}
