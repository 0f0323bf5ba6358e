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
    /// What the machine has left, or this process's control group if that is less.
    pub available: u64,
    /// The size of the machine, or the group's limit if that is less.
    pub total: u64,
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
        let machine = Self { resident, available: field(&text, "MemAvailable:")?, total: field(&text, "MemTotal:")? };
        let limit = control_group::limit("memory", "memory.max", "memory.limit_in_bytes");
        let Some(total) = limit.filter(|limit| *limit < machine.total) else { return Some(machine) };
        // This includes the group's page cache, so it errs towards too little.
        let used = control_group::limit("memory", "memory.current", "memory.usage_in_bytes").unwrap_or(resident);
        Some(Self { resident, available: machine.available.min(total.saturating_sub(used)), total })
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
        let used = MemoryUse::now().unwrap();
        assert!(used.resident >= written.len() as u64 && used.available < used.total);
    }

    #[test]
    fn a_stalled_thread_does_not_reach_its_deadline() {
        let mut deadline = CpuDeadline::after(Duration::from_millis(100));
        std::thread::sleep(Duration::from_millis(150));
        assert!(!deadline.has_passed());
    }
}
