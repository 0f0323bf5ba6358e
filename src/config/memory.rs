//! One number for memory: `memory.budget`, and what has which part of it.
//!
//! The first 64 MiB are the node's own: what it takes when it is idle (33 MB), the journal's buffers (11 MiB), RocksDB's caches (4 MiB), and the first 1,365 connections. Of the rest:
//!
//! | what | part | when it is used up |
//! |---|---|---|
//! | requests that are read or worked on (`queued.max.request.bytes`) | 7/30 | sockets are not read |
//! | answers that consumers have not taken yet, and what is read ahead for them (`queued.max.response.bytes`) | 3/30 | fetches wait |
//! | further connections of clients, 12 KiB each (`max.connections`) | 2/30, at most 10,000 in all | they wait to be accepted |
//! | consumers' fetch sessions | 1/30 | further ones fetch without |
//! | records between leaders and followers: an equal part for each other broker and direction | 2/30 | never: the more brokers, the smaller their fetches, down to one batch |
//! | the index and small batches, until they are flushed | 3/30, at most 256 MiB | appends wait |
//! | writes that wait for the disk | 4/30 | appends are refused, to be tried again |
//! | recent batches for readers at the tail (`log.cache.bytes`) | 2/30 | the oldest go |
//! | batches that are unpacked; one may unpack to half of it | 4/30 | they wait |
//! | large requests and answers of the HTTP API | 2/30 | 503, to be tried again |
//!
//! So no kind of client can take another one's memory; and who holds what others wait for does not wait for them. What has a name of its own and is set by it is what it is
//! set to; the others keep their parts. What the cluster knows is no buffer, and is not refused: partitions (2 KiB each), groups and the metadata come on
//! top of it, and so do the messages that carry them between nodes, which have bounds of their own (`peer::PeerConfig`).

use super::sources::{Settings, Source};
use super::{ConfigError, definitions};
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
/// What a connection takes beside its requests and answers.
const CONNECTION: usize = 12 << 10;
/// Those that the node's own part has room for.
const OWN_CONNECTIONS: usize = (16 << 20) / CONNECTION;
/// Unless more are asked for: each takes a file descriptor, too.
const CONNECTIONS_MAX: usize = 10_000;
const NAME: &str = "memory.budget";

/// Bytes for each kind of buffer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryShares {
    /// `queued.max.request.bytes`.
    pub requests: usize,
    /// `queued.max.response.bytes`.
    pub answers: usize,
    /// Connections of clients, beyond the first ones.
    pub connections: usize,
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

    /// Makes the settings that are not set say what they are with these shares.
    pub(super) fn set_defaults(&self, s: &mut Settings) -> Result<(), ConfigError> {
        let named = self.parts().into_iter().chain([("max.connections", self.connections_max())]);
        for (name, value) in named.filter(|(name, _)| definitions::find(name).is_some()) {
            if *s.source(name) == Source::Default {
                s.set(name, value.to_string(), Source::Default)?;
            }
        }
        Ok(())
    }

    fn connections_max(&self) -> usize {
        OWN_CONNECTIONS + self.connections / CONNECTION
    }

    /// Each with its setting, or what it is for.
    fn parts(&self) -> [(&'static str, usize); 10] {
        [
            ("queued.max.request.bytes", self.requests),
            ("queued.max.response.bytes", self.answers),
            ("connections", self.connections),
            ("fetch sessions", self.fetch_sessions),
            ("replication", self.replication),
            ("the index", self.write_buffers),
            ("writes that wait", self.commit_queue),
            ("log.cache.bytes", self.log_cache),
            ("unpacking", self.unpacking),
            ("HTTP", self.http),
        ]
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
            answers: or_set("queued.max.response.bytes", 3)?,
            connections: part(2).min((CONNECTIONS_MAX - OWN_CONNECTIONS) * CONNECTION),
            fetch_sessions: part(1),
            replication: part(2),
            write_buffers: part(3).min(WRITE_BUFFERS_MAX),
            commit_queue: part(4),
            log_cache: or_set("log.cache.bytes", 2)?,
            unpacking: part(4),
            http: part(2),
        };
        let all = shares.parts().iter().fold(OWN as usize, |all, (_, bytes)| all.saturating_add(*bytes));
        if s.number::<u64>(NAME)? != 0 && all as u64 > budget {
            let parts = shares.parts().map(|(name, bytes)| format!("{name} {bytes}")).join(", ");
            return Err(ConfigError::Conflict(format!(
                "{NAME} ({budget}) is less than what its parts would take ({all}): {parts}, the node itself {OWN}: raise it, or lower what is set by name"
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

    fn mib(shares: MemoryShares) -> [usize; 10] {
        shares.parts().map(|(_, bytes)| bytes >> 20)
    }

    #[test]
    fn a_budget_is_shared_out_and_fits_the_machine() {
        let usual = shares(&[], 64_000).unwrap();
        assert_eq!((mib(usual), usual.connections_max()), ([224, 96, 64, 32, 64, 96, 128, 64, 128, 64], 6826));
        assert_eq!(mib(shares(&[], 1024).unwrap()), [104, 44, 29, 14, 29, 44, 59, 29, 59, 29], "half of what there is");
        let large = shares(&[("memory.budget", "4294967296")], 1024).unwrap();
        assert_eq!((mib(large), large.connections_max()), ([940, 403, 101, 134, 268, 256, 537, 268, 537, 268], 10_000));
        let named = [("log.cache.bytes", "1048576"), ("queued.max.request.bytes", "2097152")];
        assert_eq!(mib(shares(&named, 64_000).unwrap()), [2, 96, 64, 32, 64, 96, 128, 1, 128, 64]);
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
