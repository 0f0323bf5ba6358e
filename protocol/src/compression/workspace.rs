//! The buffer and the zstd context of a decompression, reused from one batch to the next.
//!
//! Allocating them takes longer than decompressing a small batch. At most one workspace per core is
//! kept, each of about 2 MiB at most.

use std::num::NonZero;
use std::sync::{LazyLock, Mutex, PoisonError};

use zstd::zstd_safe::DCtx;

/// The size of a new buffer.
pub(super) const BUFFER_BYTES: usize = 1 << 20;

static IDLE: Mutex<Vec<Workspace>> = Mutex::new(Vec::new());
static IDLE_MAX: LazyLock<usize> = LazyLock::new(|| std::thread::available_parallelism().map_or(1, NonZero::get));

/// The reusable memory of one decompression. The default value has allocated nothing.
#[derive(Default)]
pub(super) struct Workspace {
    pub buffer: Vec<u8>,
    pub zstd: Option<DCtx<'static>>,
}

impl Workspace {
    /// A workspace whose buffer has [`BUFFER_BYTES`] of arbitrary content.
    pub fn acquire() -> Self {
        let idle = IDLE.lock().unwrap_or_else(PoisonError::into_inner).pop();
        idle.unwrap_or_else(|| Self { buffer: vec![0; BUFFER_BYTES], zstd: None })
    }

    /// Keeps the workspace for the next batch, unless decompressing `plain_bytes` has made it
    /// large.
    pub fn release(mut self, plain_bytes: usize) {
        if self.buffer.len() != BUFFER_BYTES {
            return;
        }
        // A context touches its window only as far as it has produced output.
        if plain_bytes > BUFFER_BYTES {
            self.zstd = None;
        }
        let mut idle = IDLE.lock().unwrap_or_else(PoisonError::into_inner);
        if idle.len() < *IDLE_MAX {
            idle.push(self);
        }
    }
}
