//! Keeps glibc's allocator from holding on to large freed buffers. It is here because only this
//! module may call libc.
//!
//! glibc keeps freed buffers of up to 32 MiB in each thread's arena. That saves page faults, but
//! with records of 15 MB it tripled the memory of a node, which a small container does not survive.
#![allow(unsafe_code)]

/// glibc's own limit for a buffer that it keeps.
const KEPT_BYTES_MAX: u64 = 32 << 20;

/// Returns freed buffers of more than a thirty-second of `memory.budget` to the system. Changes
/// nothing from a budget of 1 GiB up.
pub fn limit_kept_buffers(budget: u64) {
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
