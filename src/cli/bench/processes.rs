//! Measures the resource usage of local processes for `rookery bench`: this one, and the brokers if
//! their ids are given.

use super::recorder::round;
use anyhow::{Context, Result};
use nix::time::ClockId;
use nix::unistd::Pid;
use serde::Serialize;
use std::time::Duration;

/// What a process has used since it began.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// User and system CPU time, in seconds.
    pub cpu_s: f64,
    /// Bytes written to the block layer; `None` if `/proc/PID/io` is not readable.
    pub written_bytes: Option<u64>,
    /// Memory that is not backed by files, resident now.
    pub anonymous_bytes: u64,
}

/// The usage of this process.
pub fn own() -> Result<Usage> {
    usage(std::process::id())
}

fn usage(pid: u32) -> Result<Usage> {
    let read = |file: &str| {
        let path = format!("/proc/{pid}/{file}");
        std::fs::read_to_string(&path).with_context(|| path)
    };
    let status = read("status")?;
    Ok(Usage {
        cpu_s: cpu_seconds(pid.try_into()?).context("cannot read the CPU clock")?,
        written_bytes: read("io").ok().and_then(|io| field(&io, "write_bytes:")),
        anonymous_bytes: field(&status, "RssAnon:").unwrap_or(0) * 1024,
    })
}

/// Reads the CPU clock of a process. `/proc` has only ticks of 10 ms, or omits threads that ended.
fn cpu_seconds(pid: i32) -> nix::Result<f64> {
    let clock = ClockId::pid_cpu_clock_id(Pid::from_raw(pid))?;
    Ok(Duration::from(clock.now()?).as_secs_f64())
}

fn field(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_ascii_whitespace().next()?.parse().ok()
}

/// Measures the broker processes from the end of the warm-up on.
pub struct Brokers {
    pids: Vec<u32>,
    before: Vec<Usage>,
    anonymous_bytes_max: u64,
}

#[derive(Clone, Debug, Serialize)]
pub struct BrokersUsage {
    /// The number of broker processes.
    pub count: usize,
    /// Their total CPU time, in seconds.
    pub cpu_s: f64,
    /// CPU seconds per 10^9 bytes of keys and values.
    pub cpu_s_per_gb: f64,
    /// The total of all brokers, according to `/proc`.
    pub written_bytes: Option<u64>,
    /// Bytes written per byte of keys and values; at least N with N replicas.
    pub written_per_user_byte: Option<f64>,
    /// The peak anonymous memory of the largest broker, sampled once a second.
    pub anonymous_mb_max: f64,
}

impl Brokers {
    /// Records the initial usage of the processes. `None` if `pids` is empty.
    pub fn begin(pids: &[u32]) -> Result<Option<Self>> {
        if pids.is_empty() {
            return Ok(None);
        }
        let before = all(pids)?;
        Ok(Some(Self { pids: pids.to_vec(), before, anonymous_bytes_max: 0 }))
    }

    /// Updates the peak memory. Call it once a second.
    pub fn sample(&mut self) {
        // A process that has died is reported by `end`.
        let most = self.pids.iter().filter_map(|pid| usage(*pid).ok()).map(|u| u.anonymous_bytes).max();
        self.anonymous_bytes_max = self.anonymous_bytes_max.max(most.unwrap_or(0));
    }

    /// The usage since [`Self::begin`]. Fails if a process has died.
    pub fn end(&mut self, user_bytes: u64) -> Result<BrokersUsage> {
        self.sample();
        let after = all(&self.pids)?;
        let cpu_s: f64 = after.iter().map(|u| u.cpu_s).sum::<f64>() - self.before.iter().map(|u| u.cpu_s).sum::<f64>();
        let written = |usages: &[Usage]| usages.iter().map(|u| u.written_bytes).sum::<Option<u64>>();
        let written = written(&after).zip(written(&self.before)).map(|(after, before)| after.saturating_sub(before));
        let per_user_byte = |bytes: u64| if user_bytes == 0 { 0.0 } else { bytes as f64 / user_bytes as f64 };
        Ok(BrokersUsage {
            count: self.pids.len(),
            cpu_s: round(cpu_s),
            cpu_s_per_gb: per_gb(cpu_s, user_bytes),
            written_bytes: written,
            written_per_user_byte: written.map(|bytes| round(per_user_byte(bytes))),
            anonymous_mb_max: round(self.anonymous_bytes_max as f64 / 1e6),
        })
    }
}

fn all(pids: &[u32]) -> Result<Vec<Usage>> {
    pids.iter().map(|pid| usage(*pid).with_context(|| format!("--broker-pids: process {pid}"))).collect()
}

/// `amount` per 10^9 of `bytes`.
pub fn per_gb(amount: f64, bytes: u64) -> f64 {
    if bytes == 0 { 0.0 } else { round(amount * 1e9 / bytes as f64) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_advances_between_ticks() {
        let samples: Vec<f64> = (0..10).map(|_| own().unwrap().cpu_s).collect();
        assert!(samples.is_sorted_by(|earlier, later| earlier < later), "{samples:?}");
    }

    #[test]
    fn a_missing_process_has_no_cpu_time() {
        let above_pid_max = 1 << 23;
        assert!(cpu_seconds(above_pid_max).is_err());
    }

    #[test]
    fn this_process_uses_memory() {
        assert!(own().unwrap().anonymous_bytes > 0);
        let mut brokers = Brokers::begin(&[std::process::id()]).unwrap().unwrap();
        let used = brokers.end(0).unwrap();
        assert!(used.anonymous_mb_max > 0.0 && used.cpu_s >= 0.0 && used.cpu_s_per_gb == 0.0, "{used:?}");
        assert!(Brokers::begin(&[u32::MAX]).is_err() && Brokers::begin(&[]).unwrap().is_none());
    }
}
