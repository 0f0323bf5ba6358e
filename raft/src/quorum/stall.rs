//! Metadata that cannot be replicated: tracks repeated failures, logs them and reports their cause.
//!
//! A transfer is *stalled* once it has failed [`FAILURES_MIN`] times over [`STALLED_AFTER`]
//! without a success. A stall is logged at once, then every [`LOG_INTERVAL`], and when it ends.
//!
//! The leader counts only failures of a voter that still responds to heartbeats. A voter that is
//! down is not a stall: the quorum's status shows it.

use crate::ids::{MetadataOffset, NodeId};
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;
use tokio::time::Instant;

const FAILURES_MIN: u32 = 3;
const STALLED_AFTER: Duration = Duration::from_secs(5);
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// Failures are forgotten after this long without another. Above the timeout of any transfer.
const FORGET_AFTER: Duration = Duration::from_secs(60);

/// What is being replicated.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Transfer {
    /// The leader sends a voter the entries from this offset on.
    Entries(MetadataOffset),
    /// The leader sends a voter its snapshot.
    Snapshot,
    /// The leader sends anything to a voter with another history.
    Forked,
    /// An observer fetches the metadata from this offset on, as entries or as a snapshot.
    Fetch(MetadataOffset),
}

/// A transfer of metadata that keeps failing. Its `Display` names what, where and why.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplicationStall {
    /// The voter that the leader sends to, or that the observer last fetched from.
    pub peer: NodeId,
    /// The time since the first failure.
    pub duration: Duration,
    /// The number of failed attempts.
    pub failures: u32,
    /// The last error.
    pub cause: String,
    transfer: Transfer,
}

impl fmt::Display for ReplicationStall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let peer = self.peer;
        match self.transfer {
            Transfer::Entries(offset) => write!(f, "metadata log entry {offset} cannot be replicated to voter {peer}"),
            Transfer::Snapshot => write!(f, "the metadata snapshot cannot be replicated to voter {peer}"),
            Transfer::Forked => write!(f, "voter {peer} refuses the log"),
            Transfer::Fetch(offset) => write!(f, "metadata from offset {offset} cannot be fetched from voter {peer}"),
        }?;
        write!(f, ": {}", self.cause)
    }
}

/// The failures of one transfer since its last success.
#[derive(Default)]
pub(crate) struct Retries(Option<Failures>);

struct Failures {
    first: Instant,
    last: Instant,
    logged: Option<Instant>,
    stall: ReplicationStall,
}

impl Retries {
    pub(crate) fn failed(&mut self, peer: NodeId, transfer: Transfer, cause: &dyn fmt::Display, now: Instant) {
        let before = self.0.take().filter(|before| now - before.last < FORGET_AFTER);
        let first = before.as_ref().map_or(now, |before| before.first);
        let failures = before.as_ref().map_or(1, |before| before.stall.failures.saturating_add(1));
        let mut logged = before.and_then(|before| before.logged);
        let stall = ReplicationStall { peer, duration: now - first, failures, cause: cause.to_string(), transfer };
        let is_stalled = failures >= FAILURES_MIN && stall.duration >= STALLED_AFTER;
        if is_stalled && logged.is_none_or(|logged| now - logged >= LOG_INTERVAL) {
            tracing::warn!(%stall, failures, duration = ?stall.duration, "metadata replication is stalled; retrying");
            logged = Some(now);
        }
        self.0 = Some(Failures { first, last: now, logged, stall });
    }

    pub(crate) fn succeeded(&mut self) {
        if let Some(Failures { stall, .. }) = self.0.take().filter(|failures| failures.logged.is_some()) {
            tracing::info!(peer = stall.peer.0, failures = stall.failures, "metadata replication has resumed");
        }
    }

    pub(crate) fn stall(&self, now: Instant) -> Option<ReplicationStall> {
        let failures = self.0.as_ref().filter(|f| f.logged.is_some() && now - f.last < FORGET_AFTER)?;
        Some(ReplicationStall { duration: now - failures.first, ..failures.stall.clone() })
    }

    fn transfer(&self) -> Option<Transfer> {
        self.0.as_ref().map(|failures| failures.stall.transfer)
    }
}

/// The failing transfers of this node. A voter is listed only while one fails.
#[derive(Default)]
pub(crate) struct Stalls {
    voters: BTreeMap<NodeId, VoterRetries>,
    /// An observer's fetches, from any voter.
    pub(crate) fetches: Retries,
}

#[derive(Default)]
struct VoterRetries {
    retries: Retries,
    /// Whether it has responded to a heartbeat since the last failure.
    has_responded: bool,
}

impl Stalls {
    /// A transfer to `voter` failed.
    pub(crate) fn failed(&mut self, voter: NodeId, transfer: Transfer, cause: &dyn fmt::Display, now: Instant) {
        let state = self.voters.entry(voter).or_default();
        if std::mem::take(&mut state.has_responded) || transfer == Transfer::Forked {
            state.retries.failed(voter, transfer, cause, now);
        }
    }

    /// `voter` stored entries or a snapshot.
    pub(crate) fn succeeded(&mut self, voter: NodeId) {
        if let Some(mut state) = self.voters.remove(&voter) {
            state.retries.succeeded();
        }
    }

    /// `voter` responded to a heartbeat, and has the log up to `matched`.
    pub(crate) fn responded(&mut self, voter: NodeId, matched: Option<MetadataOffset>) {
        let Some(state) = self.voters.get_mut(&voter) else { return };
        state.has_responded = true;
        match state.retries.transfer() {
            // Another leader may have sent it the entry.
            Some(Transfer::Entries(offset)) if Some(offset) <= matched => self.succeeded(voter),
            Some(Transfer::Forked) => self.succeeded(voter),
            _ => {}
        }
    }

    /// The stalled transfers to voters.
    pub(crate) fn of_voters(&self, now: Instant) -> Vec<ReplicationStall> {
        self.voters.values().filter_map(|state| state.retries.stall(now)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_is_logged_once_a_minute_and_forgotten_when_the_attempts_stop() {
        let (mut retries, start) = (Retries::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut logged = Vec::new();
        for second in 0..130 {
            retries.failed(NodeId(2), Transfer::Snapshot, &"no space", at(second));
            assert_eq!(retries.stall(at(second)).is_some(), second >= 5);
            logged.extend(retries.0.as_ref().and_then(|failures| failures.logged));
        }
        logged.dedup();
        assert_eq!(logged, [at(5), at(65), at(125)]);
        let stall = retries.stall(at(130)).expect("stalled");
        assert_eq!(stall.to_string(), "the metadata snapshot cannot be replicated to voter 2: no space");
        assert_eq!((stall.failures, stall.duration), (130, Duration::from_secs(130)));
        assert_eq!(retries.stall(at(190)), None);
    }
}
