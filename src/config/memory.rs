//! One number for memory: `memory.budget`, and what has which part of it.
//!
//! The first 64 MiB are the node's own: what it takes when it is idle (33 MB), the journal's buffers (11 MiB), RocksDB's caches (4 MiB), and the first 1,365 connections. The rest is
//! shared out in the same proportions whatever it is:
//!
//! | what | of 1,280 MiB | when it is used up |
//! |---|---|---|
//! | frames of requests that are read or worked on (`queued.max.request.bytes`) | 224 | sockets are not read |
//! | produces that wait for their answer, where they name many partitions for their size | 64 | they wait to be appended |
//! | fetches, by the partitions that they name, also while they wait for records | 64 | further ones wait |
//! | other requests, by what they name, and their answers until they are read | 64 | those of more than 4 KiB wait; commits and changes have a half of their own |
//! | records that consumers have not taken yet, and what is read ahead for them (`queued.max.response.bytes`) | 96 | fetches wait |
//! | further connections of clients, 12 KiB each (`max.connections`) | 64; at most 10,000 in all | they wait to be accepted |
//! | consumers' fetch sessions | 32 | further ones fetch without |
//! | records between leaders and followers: an equal part for each other broker and direction | 64 | never: the more brokers, the smaller their fetches, down to one batch |
//! | requests of other nodes, and metadata on its way to them | 32 | their sockets are not read |
//! | records of groups that are being read, or are not committed | 32 | reads wait; writes are refused, to be tried again |
//! | the index and small batches, until they are flushed | 96; at most 256 | appends wait |
//! | writes that wait for the disk | 128 | appends are refused, to be tried again |
//! | recent batches for readers at the tail (`log.cache.bytes`) | 64 | the oldest go |
//! | batches that are unpacked; one may unpack to half of it | 128 | they wait |
//! | large requests and answers of the HTTP API | 64 | 503, to be tried again |
//!
//! So one kind of work cannot take the memory of another; and who holds what others wait for does not wait for them ([`crate::memory`]). What has a name of its own and is set by it is what it is
//! set to; the others keep their parts.
//!
//! What the cluster knows is no buffer, and is neither refused nor forgotten: partitions (2 KiB each) and their producers' sequence numbers, groups with their members and offsets, other nodes with the
//! connections to them, and the metadata with the last 20 MiB of its log come on top. So does the excess of one batch, request or answer that is larger than its whole part, and is alone in it.

use super::sources::{Settings, Source};
use super::{ConfigError, definitions};
use std::fs;

const MIB: u64 = 1 << 20;
/// Without a setting, on a machine that has twice as much.
const DEFAULT: u64 = 1280 * MIB;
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
    /// What waits of produces, beyond their frames.
    pub produces: usize,
    /// What is made of consumers' fetches.
    pub fetches: usize,
    /// What is made of other requests, and their answers.
    pub other_requests: usize,
    /// `queued.max.response.bytes`.
    pub answers: usize,
    /// Connections of clients, beyond the first ones.
    pub connections: usize,
    /// What is remembered of consumers' fetches.
    pub fetch_sessions: usize,
    /// Answers to followers, and of leaders.
    pub replication: usize,
    /// Requests of other nodes, and answers to those that observe the metadata.
    pub peers: usize,
    /// Records that coordinators read or write.
    pub coordinators: usize,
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
    fn parts(&self) -> [(&'static str, usize); 15] {
        [
            ("queued.max.request.bytes", self.requests),
            ("produces", self.produces),
            ("fetches", self.fetches),
            ("other requests", self.other_requests),
            ("queued.max.response.bytes", self.answers),
            ("connections", self.connections),
            ("fetch sessions", self.fetch_sessions),
            ("replication", self.replication),
            ("other nodes", self.peers),
            ("coordinators", self.coordinators),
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
        // By its MiB of the default.
        let part = |mib: u64| usize::try_from((budget - OWN) / ((DEFAULT - OWN) / MIB) * mib).unwrap_or(usize::MAX);
        let or_set = |name: &str, mib: u64| match s.source(name) {
            Source::Default => Ok(part(mib)),
            _ => s.number(name),
        };
        let shares = Self {
            requests: or_set("queued.max.request.bytes", 224)?,
            produces: part(64),
            fetches: part(64),
            other_requests: part(64),
            answers: or_set("queued.max.response.bytes", 96)?,
            connections: part(64).min((CONNECTIONS_MAX - OWN_CONNECTIONS) * CONNECTION),
            fetch_sessions: part(32),
            replication: part(64),
            peers: part(32),
            coordinators: part(32),
            write_buffers: part(96).min(WRITE_BUFFERS_MAX),
            commit_queue: part(128),
            log_cache: or_set("log.cache.bytes", 64)?,
            unpacking: part(128),
            http: part(64),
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

    fn mib(shares: MemoryShares) -> [usize; 15] {
        shares.parts().map(|(_, bytes)| bytes >> 20)
    }

    #[test]
    fn a_budget_is_shared_out_and_fits_the_machine() {
        let usual = shares(&[], 64_000).unwrap();
        assert_eq!(
            (mib(usual), usual.connections_max()),
            ([224, 64, 64, 64, 96, 64, 32, 64, 32, 32, 96, 128, 64, 128, 64], 6826)
        );
        assert_eq!(
            mib(shares(&[], 1024).unwrap()),
            [82, 23, 23, 23, 35, 23, 11, 23, 11, 11, 35, 47, 23, 47, 23],
            "half of what there is"
        );
        let large = shares(&[("memory.budget", "4294967296")], 1024).unwrap();
        assert_eq!(
            (mib(large), large.connections_max()),
            ([742, 212, 212, 212, 318, 101, 106, 212, 106, 106, 256, 424, 212, 424, 212], 10_000)
        );
        let named = [("log.cache.bytes", "1048576"), ("queued.max.request.bytes", "2097152")];
        assert_eq!(mib(shares(&named, 64_000).unwrap()), [2, 64, 64, 64, 96, 64, 32, 64, 32, 32, 96, 128, 1, 128, 64]);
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
