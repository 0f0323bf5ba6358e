//! The CPU time and thread limit of this process.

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

/// The CPU time that the calling thread has used.
pub fn thread_cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

/// A deadline in this thread's CPU time, so a stalled machine does not make it expire. Nor does it
/// expire in a simulation, whose clock stands still while it computes.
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
    fn a_stalled_thread_does_not_reach_its_deadline() {
        let mut deadline = CpuDeadline::after(Duration::from_millis(100));
        std::thread::sleep(Duration::from_millis(150));
        assert!(!deadline.has_passed());
    }
}
