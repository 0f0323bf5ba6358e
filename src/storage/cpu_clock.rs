//! The CPU clock of any process, for `rookery bench`. All calls into libc are in `storage`.

use std::io;

/// Reads the CPU clock of a process. `/proc` has only ticks of 10 ms, or omits threads that ended.
#[expect(unsafe_code, reason = "rustix cannot name the clock of another process")]
pub(crate) fn cpu_seconds(pid: libc::pid_t) -> io::Result<f64> {
    let mut clock = 0;
    // SAFETY: the call only writes to `clock`, which outlives it.
    let error = unsafe { libc::clock_getcpuclockid(pid, &raw mut clock) };
    if error != 0 {
        return Err(io::Error::from_raw_os_error(error));
    }
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the call only writes to `time`, which outlives it.
    if unsafe { libc::clock_gettime(clock, &raw mut time) } != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(time.tv_sec as f64 + time.tv_nsec as f64 / 1e9)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_process_has_no_cpu_time() {
        let above_pid_max = 1 << 23;
        assert!(cpu_seconds(above_pid_max).is_err());
    }
}
