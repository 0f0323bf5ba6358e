//! One number for memory: `memory.budget`, and what has which part of it.
//!
//! The first 64 MiB are the node's own: what it takes when it is idle (33 MB), the journal's buffers (11 MiB), RocksDB's caches (4 MiB), and the state of a thousand or two connections. Of the rest:
//!
//! | what | part | when it is used up |
//! |---|---|---|
//! | requests that are read or worked on (`queued.max.request.bytes`) | 7/30 | sockets are not read |
//! | answers that consumers have not taken yet (`queued.max.response.bytes`) | 4/30 | fetches wait |
//! | consumers' fetch sessions | 1/30 | further ones fetch without |
//! | records between leaders and followers: an equal part for each other broker and direction | 2/30 | never: the more brokers, the smaller their fetches, down to one batch |
//! | the index and small batches, until they are flushed | 4/30, at most 256 MiB | appends wait |
//! | writes that wait for the disk | 4/30 | appends are refused, to be tried again |
//! | recent batches for readers at the tail (`log.cache.bytes`) | 2/30 | the oldest go |
//! | batches that are unpacked; one may unpack to half of it | 4/30 | they wait |
//! | large requests and answers of the HTTP API | 2/30 | 503, to be tried again |
//!
//! So no kind of client can take another one's memory; and who holds what others wait for does not wait for them. What has a name of its own and is set by it is what it is
//! set to; the others keep their parts. Nothing is refused for want of the node's own part: many connections (12 KiB each), partitions (2 KiB) and groups come on top of it, as do the metadata
//! and their messages.

use super::ConfigError;
use super::sources::{Settings, Source};
use std::fs;

const MIB: u64 = 1 << 20;
/// Without a setting, on a machine that has twice as much.
const DEFAULT: u64 = 1 << 30;
/// Not shared out.
const OWN: u64 = 64 * MIB;
/// With less, a usual fetch or a few producers would wait for each other.
const LEAST: u64 = OWN + 64 * MIB;
/// More of them would only be written away later, and read again at a start.
const WRITE_BUFFERS_MAX: usize = 256 << 20;
const NAME: &str = "memory.budget";

/// Bytes for each kind of buffer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryShares {
    /// `queued.max.request.bytes`.
    pub requests: usize,
    /// `queued.max.response.bytes`.
    pub answers: usize,
    /// What is remembered of consumers' fetches.
    pub fetch_sessions: usize,
    /// Answers to followers, and of leaders.
    pub replication: usize,
    /// Of the partition store.
    pub write_buffers: usize,
    /// Writes that wait for the disk.
    pub commit_queue: usize,
    /// `log.cache.bytes`.
    pub log_cache: usize,
    /// Batches that are unpacked.
    pub unpacking: usize,
    /// Large requests and answers of the HTTP API.
    pub http: usize,
}

impl MemoryShares {
    /// By the settings, and by the memory there is.
    pub fn new(s: &Settings) -> Result<Self, ConfigError> {
        Self::of_machine(s, machine_bytes())
    }

    /// Bytes of requests that may wait for their answers before connections are muted: twice as much does not fill the disk's queue, and is by default the tail cache.
    pub fn backlog(&self) -> usize {
        self.commit_queue / 4
    }

    fn of_machine(s: &Settings, machine: Option<u64>) -> Result<Self, ConfigError> {
        let budget = match s.number::<u64>(NAME)? {
            0 => machine.map_or(DEFAULT, |bytes| DEFAULT.min(bytes / 2)).max(LEAST),
            set if set < LEAST => return Err(s.invalid(NAME, format!("0, or at least {LEAST} bytes"))),
            set => set,
        };
        let part = |thirtieths: u64| usize::try_from((budget - OWN) / 30 * thirtieths).unwrap_or(usize::MAX);
        let or_set = |name: &str, thirtieths: u64| match s.source(name) {
            Source::Default => Ok(part(thirtieths)),
            _ => s.number(name),
        };
        let shares = Self {
            requests: or_set("queued.max.request.bytes", 7)?,
            answers: or_set("queued.max.response.bytes", 4)?,
            fetch_sessions: part(1),
            replication: part(2),
            write_buffers: part(4).min(WRITE_BUFFERS_MAX),
            commit_queue: part(4),
            log_cache: or_set("log.cache.bytes", 2)?,
            unpacking: part(4),
            http: part(2),
        };
        let Self {
            requests,
            answers,
            fetch_sessions,
            replication,
            write_buffers,
            commit_queue,
            log_cache,
            unpacking,
            http,
        } = shares;
        let all =
            [requests, answers, fetch_sessions, replication, write_buffers, commit_queue, log_cache, unpacking, http]
                .into_iter()
                .fold(OWN as usize, usize::saturating_add);
        if s.number::<u64>(NAME)? != 0 && all as u64 > budget {
            return Err(ConfigError::Conflict(format!(
                "{NAME} ({budget}) is less than what its parts would take ({all}): requests {requests}, answers {answers}, log.cache.bytes {log_cache}, {fetch_sessions} for fetch sessions, {replication} to replicate, {} to write, {unpacking} to unpack, {http} for HTTP, and {OWN} for the node itself: \
                 raise it, or lower what is set by name",
                write_buffers.saturating_add(commit_queue)
            )));
        }
        Ok(shares)
    }
}

/// What this process may use: the machine's memory, or what its container is allowed, if that is less.
fn machine_bytes() -> Option<u64> {
    let machine = fs::read_to_string("/proc/meminfo").ok().and_then(|text| {
        let line = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
        line.trim().strip_suffix("kB")?.trim().parse::<u64>().ok()
    });
    // Version 2 and version 1 of control groups.
    let files = ["/sys/fs/cgroup/memory.max", "/sys/fs/cgroup/memory/memory.limit_in_bytes"];
    let allowed = files.iter().filter_map(|path| fs::read_to_string(path).ok()?.trim().parse::<u64>().ok());
    machine.map(|kib| kib.saturating_mul(1024)).into_iter().chain(allowed).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shares(pairs: &[(&str, &str)], machine: u64) -> Result<MemoryShares, String> {
        let mut settings = Settings::default();
        for (name, value) in pairs {
            settings.set(name, *value, Source::Flag("--set".into())).unwrap();
        }
        MemoryShares::of_machine(&settings, Some(machine * MIB)).map_err(|error| error.to_string())
    }

    fn mib(shares: MemoryShares) -> [usize; 9] {
        let MemoryShares {
            requests,
            answers,
            fetch_sessions,
            replication,
            write_buffers,
            commit_queue,
            log_cache,
            unpacking,
            http,
        } = shares;
        [requests, answers, fetch_sessions, replication, write_buffers, commit_queue, log_cache, unpacking, http]
            .map(|bytes| bytes >> 20)
    }

    #[test]
    fn a_budget_is_shared_out_and_fits_the_machine() {
        assert_eq!(mib(shares(&[], 64_000).unwrap()), [224, 128, 32, 64, 128, 128, 64, 128, 64]);
        assert_eq!(mib(shares(&[], 1024).unwrap()), [104, 59, 14, 29, 59, 59, 29, 59, 29], "half of what there is");
        assert_eq!(
            mib(shares(&[("memory.budget", "4294967296")], 1024).unwrap()),
            [940, 537, 134, 268, 256, 537, 268, 537, 268]
        );
        let named = [("log.cache.bytes", "1048576"), ("queued.max.request.bytes", "2097152")];
        assert_eq!(mib(shares(&named, 64_000).unwrap()), [2, 128, 32, 64, 128, 128, 1, 128, 64]);
    }

    #[test]
    fn a_budget_that_cannot_be_kept_is_refused() {
        let refused = shares(&[("memory.budget", "1000")], 64_000).unwrap_err();
        assert!(refused.contains("memory.budget = `1000`") && refused.contains("at least 134217728"), "{refused}");
        let refused =
            shares(&[("memory.budget", "1073741824"), ("log.cache.bytes", "1073741824")], 64_000).unwrap_err();
        assert!(refused.contains("log.cache.bytes 1073741824"), "{refused}");
        assert!(
            shares(&[("log.cache.bytes", "1073741824")], 64_000).is_ok(),
            "nobody asked for a bound on all of them"
        );
    }
}
