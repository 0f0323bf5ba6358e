//! The process's limit on file descriptors, which the store's files and all connections share.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::io;

/// The hard limit on open files, or `None` if it is unlimited.
pub fn most() -> Option<u64> {
    getrlimit(Resource::Nofile).maximum
}

/// The soft limit on open files, or `None` if it is unlimited.
pub fn soft_limit() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}

/// Raises the soft limit on open files to the hard limit.
pub fn allow_most() -> io::Result<()> {
    let limit = getrlimit(Resource::Nofile);
    if limit.current != limit.maximum {
        setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })?;
    }
    Ok(())
}

/// How the limit on open files is divided, so that connections never take the store's descriptors.
/// A store that cannot open a file goes offline; a connection can wait.
///
/// The store and the process keep 64 descriptors and a quarter of the limit, at most 2,048. An
/// eighth of the rest is left for outgoing connections. The listeners have the shares below.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListenerShares {
    /// The limit that was divided.
    pub limit: usize,
    /// Connections of all Kafka listeners together.
    pub kafka: usize,
    /// HTTP connections that serve any request.
    pub http: usize,
    /// Further HTTP connections that serve health probes only.
    pub http_probes: usize,
    /// Established connections from other nodes.
    pub peers: usize,
    /// Connections to the peer listener that have not completed their handshake.
    pub peer_handshakes: usize,
}

impl ListenerShares {
    /// The shares of this process's current limit.
    pub fn current() -> Self {
        let limit = getrlimit(Resource::Nofile).current.and_then(|limit| usize::try_from(limit).ok());
        Self::of(limit.unwrap_or(usize::MAX))
    }

    /// The part of [`Self::kafka`] that goes to `schema.registry.listener`, if that is set.
    pub fn schema_registry(self) -> usize {
        (self.kafka / 4).min(8192)
    }

    fn of(limit: usize) -> Self {
        let reserved = (64 + limit / 4).min(2048);
        // Below a limit of 128, the listeners keep the minimum that a node needs to work.
        let sockets = limit.saturating_sub(reserved).max(32);
        let outgoing = sockets / 8;
        let peers = sockets / 8;
        let peer_handshakes = (sockets / 16).min(256);
        let http = (sockets / 16).min(256);
        let http_probes = (sockets / 32).min(16);
        let kafka = sockets - outgoing - peers - peer_handshakes - http - http_probes;
        Self { limit, kafka, http, http_probes, peers, peer_handshakes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_takes_what_it_can_get() {
        allow_most().unwrap();
        assert_eq!(getrlimit(Resource::Nofile).current, most());
    }

    #[test]
    fn all_listeners_together_leave_descriptors_for_the_store() {
        for limit in (128..70_000).chain([1 << 20, usize::MAX]) {
            let shares = ListenerShares::of(limit);
            let listeners = [shares.kafka, shares.http, shares.http_probes, shares.peers, shares.peer_handshakes];
            assert!(!listeners.contains(&0), "{shares:?}");
            assert!(limit - listeners.iter().sum::<usize>() >= (64 + limit / 4).min(2048), "{shares:?}");
        }
        let kafka = [256, 1024, 4096, 16_384].map(|limit| ListenerShares::of(limit).kafka);
        assert_eq!(kafka, [76, 424, 1864, 10_224], "as in docs/operate/memory.md");
    }
}
