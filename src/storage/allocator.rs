//! Keeps glibc's allocator from holding on to freed memory.
//!
//! glibc keeps freed buffers of up to 32 MiB in each thread's arena. That saves page faults, but
//! with records of 15 MB it tripled the memory of a node, which a small container does not survive.
//!
//! Work moves between threads, so over hours each arena grows to the largest burst that it has
//! seen. A trim returns the free pages inside an arena, but not those at its end, which can be
//! megabytes. So the node also uses fewer arenas than glibc's eight per core of the host.
#![allow(unsafe_code)]

use rookery_base::buffer;
use std::time::{Duration, Instant};

const TRIM_INTERVAL_MIN: Duration = Duration::from_secs(30);
const TRIM_INTERVAL_MAX: Duration = Duration::from_secs(600);
/// A trim locks each arena in turn, so the next waits for this multiple of its duration.
const TRIM_PAUSE_FACTOR: u32 = 1000;
/// The buffer pool is trimmed rarely: it limits its free memory itself, and each burst after a trim
/// must fault it in again.
const POOL_TRIM_INTERVAL: Duration = Duration::from_secs(600);
/// glibc's own limit for a buffer that it keeps.
const KEPT_BYTES_MAX: u64 = 32 << 20;
/// With fewer, threads would wait for each other's allocations.
const ARENAS_PER_CORE: usize = 2;

/// Limits the number of arenas, unless the environment does. Call it before starting threads.
pub fn limit_arenas() {
    let is_tuned = std::env::var("GLIBC_TUNABLES").is_ok_and(|tunables| tunables.contains("glibc.malloc.arena_max"));
    if !is_tuned && std::env::var_os("MALLOC_ARENA_MAX").is_none() {
        set_arenas_max(arenas_max());
    }
}

fn arenas_max() -> usize {
    ARENAS_PER_CORE * std::thread::available_parallelism().map_or(1, usize::from)
}

#[cfg(target_env = "gnu")]
fn set_arenas_max(arenas: usize) {
    // SAFETY: `mallopt` takes no pointers, and this parameter affects only later threads.
    unsafe { libc::mallopt(libc::M_ARENA_MAX, i32::try_from(arenas).unwrap_or(i32::MAX)) };
}

#[cfg(not(target_env = "gnu"))]
fn set_arenas_max(_: usize) {}

/// Limits the free memory of the buffer pool. Below a `memory.budget` of 1 GiB, also returns freed
/// allocations of more than a thirty-second of it to the system.
pub fn limit_kept_buffers(budget: u64) {
    buffer::limit_spare_memory(budget);
    let bytes = budget / 32;
    if bytes < KEPT_BYTES_MAX {
        set_thresholds(bytes as i32);
    }
}

#[cfg(target_env = "gnu")]
fn set_thresholds(bytes: i32) {
    // Setting either ends glibc's adjustment of both, which keeps this ratio.
    for (parameter, value) in [(libc::M_MMAP_THRESHOLD, bytes), (libc::M_TRIM_THRESHOLD, 2 * bytes)] {
        // SAFETY: `mallopt` takes no pointers, and these parameters affect only later calls.
        unsafe { libc::mallopt(parameter, value) };
    }
}

#[cfg(not(target_env = "gnu"))]
fn set_thresholds(_: i32) {}

/// Returns the free pages inside all arenas and the buffer pool to the system. Never ends.
pub async fn trim_regularly() {
    let mut took = Duration::ZERO;
    let mut pool_trimmed_at = Instant::now();
    loop {
        tokio::time::sleep((took * TRIM_PAUSE_FACTOR).clamp(TRIM_INTERVAL_MIN, TRIM_INTERVAL_MAX)).await;
        took = crate::blocking(trim).await.unwrap_or_default();
        if pool_trimmed_at.elapsed() >= POOL_TRIM_INTERVAL {
            pool_trimmed_at = Instant::now();
            crate::blocking(buffer::trim).await;
        }
    }
}

/// Returns how long it took. **Blocks.**
fn trim() -> Duration {
    let began = Instant::now();
    // SAFETY: `malloc_trim` takes no pointers, and discards only pages that are free.
    #[cfg(target_env = "gnu")]
    unsafe {
        libc::malloc_trim(0);
    }
    began.elapsed()
}

#[cfg(all(test, target_env = "gnu"))]
mod tests {
    use super::*;

    fn is_resident(address: usize) -> bool {
        let mut state = 0;
        // SAFETY: `state` holds the result for one page, and an unmapped address is only an error.
        let result = unsafe { libc::mincore(std::ptr::without_provenance_mut(address & !0xffff), 1, &raw mut state) };
        result == 0 && state & 1 == 1
    }

    #[test]
    fn freed_pages_between_live_allocations_are_returned() {
        let blocks: Vec<Vec<u8>> = (0..512).map(|_| vec![1; 96 << 10]).collect();
        let (live, freed): (Vec<_>, Vec<_>) = blocks.into_iter().enumerate().partition(|(index, _)| index % 4 == 3);
        let inside: Vec<usize> = freed.iter().skip(1).step_by(3).map(|(_, block)| block.as_ptr().addr()).collect();
        drop(freed);
        trim();
        // Other tests may reuse some of the space.
        let resident = inside.iter().filter(|address| is_resident(**address)).count();
        assert!(resident < inside.len() / 2, "{resident} of {}", inside.len());
        assert!(live.iter().all(|(_, block)| block.iter().all(|byte| *byte == 1)));
    }
}
