//! The CPU time, memory and thread limit of this process.

use rookery_base::config::control_group;
use rustix::process::{Resource, getrlimit, getuid};
use rustix::time::{ClockId, clock_gettime};
use std::time::Duration;
use tokio::time::Instant;

/// The user and system CPU time of this process.
pub fn process_cpu_time() -> Duration {
    clock_gettime(ClockId::ProcessCPUTime).try_into().unwrap_or_default()
}

/// The limit on the processes and threads of this user; `None` if none applies.
pub fn user_processes_max() -> Option<u64> {
    getrlimit(Resource::Nproc).current.filter(|_| !getuid().is_root())
}

/// Bytes of memory.
#[derive(Clone, Copy)]
pub(crate) struct MemoryUse {
    /// The anonymous memory of this process.
    pub resident: u64,
    /// What this process can still take before the machine, or one of its control groups, has less
    /// than a quarter of its memory available. Negative once one has.
    pub surplus: i64,
}

impl MemoryUse {
    /// `None` without `/proc`.
    pub fn now() -> Option<Self> {
        let field = |text: &str, name: &str| {
            let kib = text.lines().find_map(|line| line.strip_prefix(name))?.trim().strip_suffix("kB")?;
            kib.trim().parse::<u64>().ok()?.checked_mul(1024)
        };
        let resident = field(&std::fs::read_to_string("/proc/self/status").ok()?, "RssAnon:")?;
        let text = std::fs::read_to_string("/proc/meminfo").ok()?;
        let machine = (field(&text, "MemTotal:")?, field(&text, "MemAvailable:")?);
        let limits = control_group::memory_limits().into_iter().chain([machine]);
        let surplus = limits.map(|(total, available)| available.cast_signed() - (total / 4).cast_signed()).min()?;
        Some(Self { resident, surplus })
    }
}

/// The CPU time that the calling thread has used.
pub fn thread_cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

/// A limit on this thread's CPU time, which a stalled machine does not use up. Nor does a
/// simulation, whose clock stands still while it computes.
#[derive(Clone)]
pub struct CpuDeadline {
    /// Spares the system call until the limit can have been reached.
    earliest: Instant,
    cpu_time: Duration,
}

impl CpuDeadline {
    pub fn after(limit: Duration) -> Self {
        Self { earliest: Instant::now() + limit, cpu_time: thread_cpu_time() + limit }
    }

    pub fn has_passed(&mut self) -> bool {
        let now = Instant::now();
        if now < self.earliest {
            return false;
        }
        let left = self.cpu_time.saturating_sub(thread_cpu_time());
        self.earliest = now + left;
        left.is_zero()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resident_memory_counts_what_the_process_has_written() {
        let written = std::hint::black_box(vec![1_u8; 32 << 20]);
        assert!(MemoryUse::now().unwrap().resident >= written.len() as u64);
    }

    #[test]
    fn a_stalled_thread_does_not_reach_its_deadline() {
        let mut deadline = CpuDeadline::after(Duration::from_millis(100));
        std::thread::sleep(Duration::from_millis(150));
        assert!(!deadline.has_passed());
    }
}
